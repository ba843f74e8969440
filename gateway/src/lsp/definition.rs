//! Go-to-definition for component references.

use lsp_types::Location;
use syntax::ast::Block;

use super::{
    context::CursorContext,
    documents::{ConfigFile, ConfigurationFiles},
    position,
    scope::ScopeNames,
};

/// Returns the header of the block that the name at an offset refers to.
pub(super) fn find_at(unit: &ConfigurationFiles, offset: u32) -> Option<Location> {
    let document = unit.document()?;
    let context = CursorContext::at(document, offset);
    context.attribute.as_ref()?;
    let (file, block, _) = resolve(unit, &context, document.slice(context.word))?;
    Some(Location {
        uri: file.uri.clone(),
        range: position::range(&file.source, block.header()),
    })
}

/// Resolves a path to a block. Returns its file, the block and the rest of the path.
pub(super) fn resolve<'a>(
    unit: &'a ConfigurationFiles,
    context: &CursorContext,
    path: &'a str,
) -> Option<(&'a ConfigFile, Block, &'a str)> {
    let blocks = ScopeNames::at(unit, context).blocks.into_iter();
    // Inner scopes shadow outer ones.
    let mut inner_first = blocks.rev();
    inner_first.find_map(|(file, block)| {
        let rest = strip_id(path, &block.id())?;
        Some((file, block, rest))
    })
}

fn strip_id<'a>(path: &'a str, id: &str) -> Option<&'a str> {
    match path.strip_prefix(id)? {
        "" => Some(""),
        rest => rest.strip_prefix('.'),
    }
}
