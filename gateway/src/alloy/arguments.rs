//! The arguments of Alloy's blocks, and which of them Corten does not support.

use syntax::{
    Diagnostic, Diagnostics, FieldKind, Schema, SourceFile, Span,
    ast::{Body, Statement},
};

use crate::{graph::Definition, registry::REGISTRY};

/// Each line holds a component name, a block path and that block's attribute names.
const TABLE: &str = include_str!("arguments.txt");

/// Blocks whose bodies are nested configurations.
pub(super) const NESTING: &[&str] = &["declare", "foreach", "template"];

/// An Alloy block.
struct AlloyBlock {
    /// The block's path within the component; empty for the component itself.
    path: Vec<&'static str>,
    attributes: Vec<&'static str>,
}

fn rows(component: &str) -> impl Iterator<Item = AlloyBlock> {
    TABLE.lines().filter_map(move |line| {
        let mut words = line.split(' ');
        if words.next() != Some(component) {
            return None;
        }
        let path = match words.next()? {
            "-" => Vec::new(),
            path => path.split('/').collect(),
        };
        let attributes = words.collect();
        Some(AlloyBlock { path, attributes })
    })
}

/// Lists the arguments and blocks that Alloy supports for this component and Corten does not, such
/// as `client > tls`. Returns `None` if the component is not in the table.
pub fn missing(definition: &Definition) -> Option<Vec<String>> {
    let mut rows = rows(definition.name).peekable();
    rows.peek()?;
    let mut missing = Vec::new();
    for AlloyBlock { path, attributes } in rows {
        match descend((definition.arguments)(), &path) {
            Some(schema) => {
                let unknown = |name: &&str| schema.field(name).is_none();
                let unknown = attributes.into_iter().filter(unknown);
                missing.extend(unknown.map(|name| join(&path, name)));
            }
            // Report only the outermost missing block, not its contents.
            None => {
                let (last, above) = path.split_last()?;
                if descend((definition.arguments)(), above).is_some() {
                    missing.push(join(above, last));
                }
            }
        }
    }
    Some(missing)
}

fn join(path: &[&str], name: &str) -> String {
    let mut steps = path.to_vec();
    steps.push(name);
    steps.join(" > ")
}

fn descend(schema: &'static Schema, path: &[&str]) -> Option<&'static Schema> {
    path.iter()
        .try_fold(schema, |schema, name| match &schema.field(name)?.kind {
            FieldKind::Block { schema, .. } => Some(schema()),
            _ => None,
        })
}

/// For unknown names that exist in Alloy, replaces the spelling suggestion with a note that they
/// are not supported yet.
pub fn annotate(files: &[SourceFile], diagnostics: Diagnostics) -> Diagnostics {
    if diagnostics.is_empty() {
        return diagnostics;
    }
    let mut places = Vec::new();
    for source in files {
        let (file, _) = syntax::parse(source);
        components(source, &file.body, &mut places);
    }
    let noted = |mut found: Diagnostic| {
        let here =
            |(file, span): &(&SourceFile, Span)| found.file.same(file) && found.span == *span;
        if found.message.starts_with("unknown ") && places.iter().any(here) {
            found.notes =
                vec!["note: this setting exists in Alloy; Corten does not have it yet".to_owned()];
        }
        found
    };
    diagnostics.into_iter().map(noted).collect()
}

fn components<'f>(source: &'f SourceFile, body: &Body, places: &mut Vec<(&'f SourceFile, Span)>) {
    for block in body.blocks() {
        let name = block.name.dotted();
        if NESTING.contains(&name.as_str()) {
            components(source, &block.body, places);
        } else if let Some(definition) = REGISTRY.definition(&name) {
            let rows: Vec<AlloyBlock> = rows(&name).collect();
            let unknown = unknown(
                &block.body,
                (definition.arguments)(),
                &rows,
                &mut Vec::new(),
            );
            places.extend(unknown.into_iter().map(|span| (source, span)));
        }
    }
}

/// Finds the names in a body that are valid in Alloy but missing from the schema.
fn unknown(body: &Body, schema: &Schema, rows: &[AlloyBlock], path: &mut Vec<String>) -> Vec<Span> {
    let mut found = Vec::new();
    for statement in &body.statements {
        match statement {
            Statement::Attribute(attribute) => {
                let name = &attribute.name;
                let here = rows.iter().filter(|row| row.path.iter().eq(path.iter()));
                let is_known = schema.field(&name.text).is_some();
                let mut there = here.flat_map(|row| &row.attributes);
                if !is_known && there.any(|other| *other == name.text) {
                    found.push(name.span);
                }
            }
            Statement::Block(block) => {
                let name = block.name.dotted();
                path.push(name.clone());
                match schema.field(&name).map(|field| &field.kind) {
                    Some(FieldKind::Block { schema, .. }) => {
                        found.extend(unknown(&block.body, schema(), rows, path));
                    }
                    Some(_) => {}
                    None => {
                        if rows.iter().any(|row| row.path.iter().eq(path.iter())) {
                            found.push(block.name.span());
                        }
                    }
                }
                path.pop();
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_sorted_and_lists_only_alloy_blocks() {
        let lines: Vec<(&str, &str)> = TABLE
            .lines()
            .filter(|line| !line.starts_with('#'))
            .map(|line| {
                let mut words = line.split(' ');
                let (name, path) = (words.next().unwrap(), words.next().unwrap());
                assert!(REGISTRY.known(name).is_some(), "{line}");
                (name, path.strip_prefix('-').unwrap_or(path))
            })
            .collect();
        assert!(lines.is_sorted_by(|a, b| a < b));
        assert!(lines.len() > 500);
    }

    #[test]
    fn missing_arguments_are_found_by_path() {
        #[derive(syntax::Arguments)]
        struct Arguments {
            #[attr]
            #[expect(dead_code, reason = "only the field name is used")]
            filename: Option<String>,
        }
        let file = REGISTRY.definition("local.file").unwrap();
        assert_eq!(missing(file), Some(Vec::new()));
        let schema = <Arguments as syntax::Arguments>::schema();
        let text = "filename = 1\nis_secret = true\nnonsense = 2\nblock { }\n";
        let source = SourceFile::new("t", text);
        let (parsed, _) = syntax::parse(&source);
        let rows: Vec<AlloyBlock> = rows("local.file").collect();
        let found = unknown(&parsed.body, schema, &rows, &mut Vec::new());
        let found: Vec<_> = found.iter().map(|span| source.slice(*span)).collect();
        assert_eq!(found, ["is_secret"]);
        let otlp = REGISTRY.definition("otelcol.exporter.otlp").unwrap();
        let arguments = (otlp.arguments)();
        assert!(descend(arguments, &["client", "tls", "tpm"]).is_some());
        assert!(descend(arguments, &["client", "endpoint"]).is_none());
    }
}
