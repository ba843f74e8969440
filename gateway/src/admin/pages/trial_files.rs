//! Keeps "Try a change" from opening files that the running configuration does not name.

use syntax::{
    FieldKind, Schema, SourceFile,
    ast::{Body, Statement},
};
use ui::BlockDiagnostic;

use crate::app::App;

/// An attribute whose value is the path of a file.
struct FileAttribute {
    name: String,
    line: u32,
    /// The source text of the value. Expressions are pure, so equal text means an equal path.
    value: String,
}

/// Checks that the changed block `after` names no files other than those in the running block
/// `before`.
///
/// # Errors
/// The line of the first new file, and a message.
pub(super) fn check(before: &str, after: &str) -> Result<(), BlockDiagnostic> {
    let running = file_attributes(before);
    let is_new = |changed: &FileAttribute| {
        changed.value != "\"\"" && !running.iter().any(|file| file.value == changed.value)
    };
    match file_attributes(after).into_iter().find(is_new) {
        None => Ok(()),
        Some(FileAttribute { name, line, .. }) => Err(BlockDiagnostic {
            line,
            is_error: true,
            message: format!(
                "{name} cannot be changed here: only files in the running configuration are read"
            ),
        }),
    }
}

fn file_attributes(text: &str) -> Vec<FileAttribute> {
    let source = SourceFile::new("block", text);
    let (file, _) = syntax::parse(&source);
    let mut found = Vec::new();
    for block in file.body.blocks() {
        if let Some(definition) = App::definition(&block.name.dotted()) {
            collect_file_attributes(&source, &block.body, (definition.arguments)(), &mut found);
        }
    }
    found
}

fn collect_file_attributes(
    source: &SourceFile,
    body: &Body,
    schema: &Schema,
    found: &mut Vec<FileAttribute>,
) {
    for statement in &body.statements {
        match statement {
            Statement::Attribute(attribute) => {
                let name = &attribute.name.text;
                let span = attribute.value.span();
                if schema.field(name).is_some_and(|field| field.names_file) {
                    found.push(FileAttribute {
                        name: name.clone(),
                        line: source.line_of(span.start),
                        value: source.slice(span).to_owned(),
                    });
                }
            }
            Statement::Block(block) => {
                let field = schema.field(&block.name.dotted());
                if let Some(FieldKind::Block { schema, .. }) = field.map(|field| &field.kind) {
                    collect_file_attributes(source, &block.body, schema(), found);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_of_the_running_block_are_allowed() {
        for (template, line) in [
            ("loki.secretfilter \"a\" {\ngitleaks_config = PATH\n}", 2),
            (
                "loki.process \"a\" {\nstage.match {\nstage.geoip {\ndb = PATH\n}\n}\n}",
                4,
            ),
        ] {
            let block = |path: &str| template.replace("PATH", path);
            for (path, expected) in [
                ("\"/known\"", Ok(())),
                ("\"\"", Ok(())),
                ("\"/other\"", Err(line)),
                ("\"/known\" + \"/../other\"", Err(line)),
            ] {
                let checked = check(&block("\"/known\""), &block(path));
                assert_eq!(checked.map_err(|found| found.line), expected, "{path}");
            }
        }
    }
}
