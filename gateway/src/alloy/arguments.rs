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

fn alloy_blocks(component: &str) -> impl Iterator<Item = AlloyBlock> {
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
    let mut rows = alloy_blocks(definition.name).peekable();
    rows.peek()?;
    let mut missing = Vec::new();
    for AlloyBlock { path, attributes } in rows {
        match nested_schema((definition.arguments)(), &path) {
            Some(schema) => {
                let unknown = |name: &&str| schema.field(name).is_none();
                let unknown = attributes.into_iter().filter(unknown);
                missing.extend(unknown.map(|name| join_path(&path, name)));
            }
            // Report only the outermost missing block, not its contents.
            None => {
                let (last, above) = path.split_last()?;
                if nested_schema((definition.arguments)(), above).is_some() {
                    missing.push(join_path(above, last));
                }
            }
        }
    }
    Some(missing)
}

fn join_path(path: &[&str], name: &str) -> String {
    let mut steps = path.to_vec();
    steps.push(name);
    steps.join(" > ")
}

fn nested_schema(schema: &'static Schema, path: &[&str]) -> Option<&'static Schema> {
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
    let mut locations = Vec::new();
    for source in files {
        let (file, _) = syntax::parse(source);
        collect_unsupported(source, &file.body, &mut locations);
    }
    let with_note = |mut diagnostic: Diagnostic| {
        let is_at = |(file, span): &(&SourceFile, Span)| {
            diagnostic.file.same(file) && diagnostic.span == *span
        };
        if diagnostic.message.starts_with("unknown ") && locations.iter().any(is_at) {
            diagnostic.notes =
                vec!["note: this setting exists in Alloy; Corten does not have it yet".to_owned()];
        }
        diagnostic
            .notes
            .extend(suggest_converter(&diagnostic.message));
        diagnostic
    };
    diagnostics.into_iter().map(with_note).collect()
}

/// Names the component that converts data, if the error is about a receiver of another family.
fn suggest_converter(message: &str) -> Option<String> {
    let (_, types) = message.split_once("should be capsule(")?;
    let converter = match types.strip_suffix(')')?.split_once("), got capsule(")? {
        ("otelcol.Consumer", "loki.LogsReceiver") => "otelcol.exporter.loki",
        ("otelcol.Consumer", "MetricsReceiver") => "otelcol.exporter.prometheus",
        ("loki.LogsReceiver", "otelcol.Consumer") => "otelcol.receiver.loki",
        ("MetricsReceiver", "otelcol.Consumer") => "otelcol.receiver.prometheus",
        _ => return None,
    };
    Some(format!("help: connect them through {converter}"))
}

fn collect_unsupported<'f>(
    source: &'f SourceFile,
    body: &Body,
    locations: &mut Vec<(&'f SourceFile, Span)>,
) {
    for block in body.blocks() {
        let name = block.name.dotted();
        if NESTING.contains(&name.as_str()) {
            collect_unsupported(source, &block.body, locations);
        } else if let Some(definition) = REGISTRY.definition(&name) {
            let rows: Vec<AlloyBlock> = alloy_blocks(&name).collect();
            let unknown = unsupported_spans(
                &block.body,
                (definition.arguments)(),
                &rows,
                &mut Vec::new(),
            );
            locations.extend(unknown.into_iter().map(|span| (source, span)));
        }
    }
}

/// Finds the names in a body that are valid in Alloy but missing from the schema.
fn unsupported_spans(
    body: &Body,
    schema: &Schema,
    rows: &[AlloyBlock],
    path: &mut Vec<String>,
) -> Vec<Span> {
    let mut spans = Vec::new();
    for statement in &body.statements {
        match statement {
            Statement::Attribute(attribute) => {
                let name = &attribute.name;
                let block_rows = rows.iter().filter(|row| row.path.iter().eq(path.iter()));
                let is_known = schema.field(&name.text).is_some();
                let mut alloy_attributes = block_rows.flat_map(|row| &row.attributes);
                if !is_known && alloy_attributes.any(|other| *other == name.text) {
                    spans.push(name.span);
                }
            }
            Statement::Block(block) => {
                let name = block.name.dotted();
                path.push(name.clone());
                match schema.field(&name).map(|field| &field.kind) {
                    Some(FieldKind::Block { schema, .. }) => {
                        spans.extend(unsupported_spans(&block.body, schema(), rows, path));
                    }
                    Some(_) => {}
                    None => {
                        if rows.iter().any(|row| row.path.iter().eq(path.iter())) {
                            spans.push(block.name.span());
                        }
                    }
                }
                path.pop();
            }
        }
    }
    spans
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
                let name = words.next().unwrap();
                let path = words.next().unwrap();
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
        let rows: Vec<AlloyBlock> = alloy_blocks("local.file").collect();
        let found = unsupported_spans(&parsed.body, schema, &rows, &mut Vec::new());
        let found: Vec<_> = found.iter().map(|span| source.slice(*span)).collect();
        assert_eq!(found, ["is_secret"]);
        let otlp = REGISTRY.definition("otelcol.exporter.otlp").unwrap();
        let arguments = (otlp.arguments)();
        assert!(nested_schema(arguments, &["client", "tls", "tpm"]).is_some());
        assert!(nested_schema(arguments, &["client", "endpoint"]).is_none());
    }
}
