//! Hover documentation for the name under the cursor.

use lsp_types::{Hover, HoverContents, MarkupContent, MarkupKind};
use syntax::Field;

use super::{context::CursorContext, definition::resolve, documents::ConfigurationFiles, position};
use crate::{graph::Definition, reference, registry::REGISTRY};

/// Returns the hover text at an offset.
pub(super) fn describe_at(unit: &ConfigurationFiles, offset: u32) -> Option<Hover> {
    let document = unit.document()?;
    let context = CursorContext::at(document, offset);
    let word = document.slice(context.word);
    let value = match (context.attribute.is_some(), context.owner().is_none()) {
        _ if context.in_string || word.is_empty() => return None,
        (true, _) => reference_to(unit, &context, word)?,
        (false, true) => top_level(word)?,
        (false, false) => describe_field(context.schema()?.field(word)?),
    };
    let kind = MarkupKind::Markdown;
    Some(Hover {
        contents: HoverContents::Markup(MarkupContent { kind, value }),
        range: Some(position::range(document, context.word)),
    })
}

/// Returns a component's reference page up to its nested blocks.
fn top_level(name: &str) -> Option<String> {
    if let Some(definition) = REGISTRY.definition(name) {
        let page = reference::component(definition);
        let end = page
            .find("\n## Blocks")
            .or_else(|| page.find("\n## Exports"));
        return Some(page[..end.unwrap_or(page.len())].to_owned());
    }
    if let Some(message) = REGISTRY.explain_missing_feature(name) {
        return Some(message);
    }

    let known = REGISTRY.known(name)?;
    if REGISTRY.has(name) {
        return Some(format!("`{name}` is part of the language."));
    }
    let stability = known.stability();
    Some(format!(
        "`{name}` exists in Alloy ({stability}). Corten does not have it yet."
    ))
}

pub(super) fn describe_field(field: &Field) -> String {
    let summary = reference::field_summary(field);
    let doc = reference::describe(field);
    format!("`{}` ({summary})\n\n{doc}", field.name)
}

/// Describes the component and export that a path refers to.
fn reference_to(unit: &ConfigurationFiles, context: &CursorContext, path: &str) -> Option<String> {
    let (_, block, rest) = resolve(unit, context, path)?;
    let definition = REGISTRY.definition(&block.name.dotted())?;
    let export = rest
        .split('.')
        .next()
        .and_then(|name| find_export(definition, name));
    let export = export.map(|export| format!("{}\n\n", describe_field(export)));
    let summary = reference::summary(definition);
    let export = export.unwrap_or_default();
    let id = block.id();
    Some(format!("{export}`{id}`: {summary}"))
}

fn find_export(definition: &Definition, name: &str) -> Option<&'static Field> {
    (definition.exports)().field(name)
}
