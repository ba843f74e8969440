//! Completion of component names, block fields, keywords and references.

use lsp_types::{
    CompletionItem, CompletionItemKind, CompletionTextEdit, Documentation, InsertTextFormat,
    MarkupContent, MarkupKind, TextEdit,
};
use syntax::{Field, FieldKind, Schema, Value, ast::Block, stdlib::Library};

use super::{
    context::{CursorContext, TEMPLATE},
    documents::ConfigurationFiles,
    hover, position,
    scope::{self, ScopeNames},
};
use crate::{
    graph::{Definition, LabelRequirement, STRUCTURAL, standard_library},
    reference,
    registry::{REGISTRY, TABLE},
};

/// Returns the LSP completion items at an offset.
pub(super) fn items_at(
    unit: &ConfigurationFiles,
    offset: u32,
    snippets: bool,
) -> Vec<CompletionItem> {
    let (Some(document), Some((context, suggestions))) =
        (unit.document(), suggestions(unit, offset))
    else {
        return Vec::new();
    };
    let range = position::range(document, context.word);
    suggestions
        .into_iter()
        .map(|suggestion| suggestion.item(range, snippets))
        .collect()
}

/// Returns the completions at an offset, with its context.
pub(super) fn suggestions(
    unit: &ConfigurationFiles,
    offset: u32,
) -> Option<(CursorContext, Vec<Suggestion>)> {
    let context = CursorContext::at(unit.document()?, offset);
    let suggestions = match &context.attribute {
        _ if context.in_comment => Vec::new(),
        None if context.in_string => Vec::new(),
        None if context.owner().is_none() => suggest_blocks(unit, &context),
        None => suggest_statements(&context),
        Some(name) => {
            let field = context.schema().and_then(|schema| schema.field(name));
            field
                .map(|field| suggest_values(unit, &context, field))
                .unwrap_or_default()
        }
    };
    Some((context, suggestions))
}

/// One completion.
pub(super) struct Suggestion {
    pub(super) label: String,
    kind: CompletionItemKind,
    pub(super) detail: String,
    pub(super) documentation: String,
    /// The snippet, with `$0` at the final cursor position.
    pub(super) text: String,
}

impl Suggestion {
    fn item(self, range: lsp_types::Range, snippets: bool) -> CompletionItem {
        let (new_text, format) = if snippets {
            (self.text, InsertTextFormat::SNIPPET)
        } else {
            // Without snippet support, truncate the text at the first placeholder.
            let plain = self.text.split(['$', '{']).next().unwrap_or_default();
            (plain.to_owned(), InsertTextFormat::PLAIN_TEXT)
        };
        let kind = MarkupKind::Markdown;
        CompletionItem {
            label: self.label,
            kind: Some(self.kind),
            detail: Some(self.detail),
            documentation: Some(Documentation::MarkupContent(MarkupContent {
                kind,
                value: self.documentation,
            })),
            insert_text_format: Some(format),
            text_edit: Some(CompletionTextEdit::Edit(TextEdit { range, new_text })),
            ..CompletionItem::default()
        }
    }
}

/// Returns the blocks allowed at the top level, in a `declare` or in a template.
fn suggest_blocks(unit: &ConfigurationFiles, context: &CursorContext) -> Vec<Suggestion> {
    let (spaces, _) = context.split();
    let innermost = spaces.last().map(|space| space.name.as_str());
    let fits = |definition: &&Definition| {
        innermost.is_none() || matches!(definition.label, LabelRequirement::Required)
    };
    let is_allowed =
        |name: &&&str| innermost == Some("declare") || !matches!(**name, "argument" | "export");
    let structural = STRUCTURAL.iter().filter(is_allowed);
    let structural = structural.map(|name| suggest_labelled(name, "part of the language"));
    let names = ScopeNames::at(unit, context);
    let around: Vec<&str> = spaces.iter().map(|space| space.id.as_str()).collect();
    // A custom component cannot instantiate itself.
    let usable = |block: &&Block| !around.contains(&block.id().as_str());
    let custom = names.declares.iter().filter(usable);
    let custom = custom.map(|block| suggest_labelled(scope::label(block), "custom component"));
    let components = TABLE.iter().filter(fits).map(suggest_component);
    components.chain(structural).chain(custom).collect()
}

fn suggest_labelled(name: &str, detail: &str) -> Suggestion {
    Suggestion {
        label: name.to_owned(),
        kind: CompletionItemKind::MODULE,
        detail: detail.to_owned(),
        documentation: String::new(),
        text: format!("{name} \"${{1:name}}\" {{\n\t$0\n}}"),
    }
}

/// Returns the attributes and blocks allowed in the innermost block.
fn suggest_statements(context: &CursorContext) -> Vec<Suggestion> {
    let mut suggestions = context.schema().map(suggest_fields).unwrap_or_default();
    if let [.., last] = context.blocks.as_slice()
        && last.name == "foreach"
    {
        suggestions.push(Suggestion {
            label: TEMPLATE.to_owned(),
            kind: CompletionItemKind::STRUCT,
            detail: "block, required".to_owned(),
            documentation: "The components to create for each item of the collection.".to_owned(),
            text: format!("{TEMPLATE} {{\n\t$0\n}}"),
        });
    }
    suggestions
}

fn suggest_component(definition: &Definition) -> Suggestion {
    let name = definition.name;
    let text = match definition.label {
        LabelRequirement::Required => format!("{name} \"${{1:default}}\" {{\n\t$0\n}}"),
        LabelRequirement::None => format!("{name} {{\n\t$0\n}}"),
    };
    Suggestion {
        label: name.to_owned(),
        kind: CompletionItemKind::CLASS,
        detail: definition.stability.as_str().to_owned(),
        documentation: reference::summary(definition),
        text,
    }
}

fn suggest_fields(schema: &'static Schema) -> Vec<Suggestion> {
    let named = |field: &&Field| !matches!(field.kind, FieldKind::Label);
    schema
        .fields
        .iter()
        .filter(named)
        .map(suggest_field)
        .collect()
}

fn suggest_field(field: &Field) -> Suggestion {
    let name = &field.name;
    let (kind, text) = match &field.kind {
        FieldKind::Block { schema, .. } if schema().has_label() => (
            CompletionItemKind::STRUCT,
            format!("{name} \"${{1:default}}\" {{\n\t$0\n}}"),
        ),
        FieldKind::Block { .. } => (CompletionItemKind::STRUCT, format!("{name} {{\n\t$0\n}}")),
        _ => (CompletionItemKind::PROPERTY, format!("{name} = $0")),
    };
    Suggestion {
        label: name.clone(),
        kind,
        detail: reference::field_summary(field),
        documentation: reference::describe(field),
        text,
    }
}

/// Returns the possible values of an attribute.
fn suggest_values(
    unit: &ConfigurationFiles,
    context: &CursorContext,
    field: &Field,
) -> Vec<Suggestion> {
    let quote = if context.in_string { "" } else { "\"" };
    let mut suggestions: Vec<Suggestion> = field
        .keywords
        .iter()
        .map(|word| word_choice(word, &format!("{quote}{word}{quote}"), field))
        .collect();
    if context.in_string {
        return suggestions;
    }

    let wanted = element_type(&field.type_name);
    if wanted == "bool" {
        suggestions.extend(["true", "false"].map(|word| word_choice(word, word, field)));
    }
    suggestions.extend(suggest_references(unit, context, wanted));
    if !wanted.starts_with("capsule(") {
        let typed = unit.document().map(|document| document.slice(context.word));
        suggestions.extend(library_names(typed.unwrap_or_default()));
    }
    suggestions
}

fn word_choice(word: &str, text: &str, field: &Field) -> Suggestion {
    Suggestion {
        label: word.to_owned(),
        kind: CompletionItemKind::ENUM_MEMBER,
        detail: field.name.clone(),
        documentation: reference::describe(field),
        text: text.to_owned(),
    }
}

/// Returns the element type of a list type.
fn element_type(type_name: &str) -> &str {
    let inner = type_name.strip_prefix("list(");
    inner
        .and_then(|inner| inner.strip_suffix(')'))
        .unwrap_or(type_name)
}

/// Returns the exports of other components that have a compatible type.
fn suggest_references(
    unit: &ConfigurationFiles,
    context: &CursorContext,
    wanted: &str,
) -> Vec<Suggestion> {
    let own = context.owner().map(|block| block.id.as_str());
    let names = ScopeNames::at(unit, context);

    let mut suggestions = Vec::new();
    for (_, block) in &names.blocks {
        let id = block.id();
        let name = block.name.dotted();
        if own == Some(&id) {
            continue;
        }
        if name == "argument" {
            suggestions.push(suggest_reference(
                format!("{id}.value"),
                "argument",
                String::new(),
            ));
        } else if let Some(declare) = names.declare(&name) {
            // The type of a custom component's export is not known until evaluation.
            let exports = declare.body.blocks();
            let exports = exports.filter(|block| block.name.dotted() == "export");
            let export = |block: &Block| format!("{id}.{}", scope::label(block));
            suggestions.extend(
                exports.map(|block| suggest_reference(export(block), "export", String::new())),
            );
        } else if let Some(definition) = REGISTRY.definition(&name) {
            let fits = |field: &&Field| {
                if wanted.starts_with("capsule(") {
                    field.type_name == wanted
                } else {
                    !field.type_name.starts_with("capsule(")
                }
            };
            let exports = (definition.exports)().fields.iter().filter(fits);
            suggestions.extend(exports.map(|export| {
                let label = format!("{id}.{}", export.name);
                suggest_reference(label, &export.type_name, hover::describe_field(export))
            }));
        }
    }

    let variables = names.variables.into_iter();
    suggestions.extend(variables.map(|name| suggest_reference(name, "item", String::new())));
    suggestions
}

fn suggest_reference(label: String, detail: &str, documentation: String) -> Suggestion {
    Suggestion {
        kind: CompletionItemKind::REFERENCE,
        detail: detail.to_owned(),
        documentation,
        text: label.clone(),
        label,
    }
}

/// Returns the standard library's non-deprecated names, or the members of a namespace once its dot
/// is typed.
fn library_names(typed: &str) -> Vec<Suggestion> {
    let library = standard_library();
    let current = library
        .names()
        .filter(|name| Library::replacement(name).is_none());
    let names = current.flat_map(|name| {
        let inside = library.get(name).and_then(Value::as_object);
        let is_inside = typed
            .split_once('.')
            .is_some_and(|(prefix, _)| prefix == name);
        match inside.filter(|_| is_inside) {
            Some(inside) => inside.keys().map(|key| format!("{name}.{key}")).collect(),
            None => vec![name.to_owned()],
        }
    });
    names
        .map(|name| Suggestion {
            kind: CompletionItemKind::MODULE,
            detail: "standard library".to_owned(),
            documentation: String::new(),
            text: name.clone(),
            label: name,
        })
        .collect()
}
