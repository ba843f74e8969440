//! Detects statements and conditions whose result for a data point depends on other points.

use super::infer::ContextHints;
use crate::context::ContextLevel;
use crate::parser;
use crate::path::level_of;
use crate::tree::{Expression, PathSegment, SyntaxNode};

/// The functions that read several data points for one result.
const COMBINING_FUNCTIONS: [&str; 4] = [
    "aggregate_on_attributes",
    "aggregate_on_attribute_value",
    "HasAttrKeyOnDatapoint",
    "HasAttrOnDatapoint",
];

/// Whether splitting a resource's metrics can change the result. All texts must have compiled.
pub(crate) fn combines_points<'t>(
    level: ContextLevel,
    statements: impl Iterator<Item = &'t str>,
    conditions: impl Iterator<Item = &'t str>,
) -> bool {
    let conditions: Vec<_> = conditions.flat_map(parser::expression).collect();
    reads_all_points(&gather_hints(&conditions))
        || statements.flat_map(parser::statement).any(|statement| {
            let hints = gather_hints(
                conditions
                    .iter()
                    .chain(&statement.condition)
                    .chain([&statement.editor]),
            );
            // A value that a point writes to its metric or resource applies to the other points too.
            let writes_outwards = edited_path(&statement.editor).is_some_and(|edited| {
                hints
                    .paths
                    .iter()
                    .any(|read| path_depth(level, read) > path_depth(level, edited))
            });
            writes_outwards || reads_all_points(&hints)
        })
}

fn gather_hints<'t>(trees: impl IntoIterator<Item = &'t Expression>) -> ContextHints<'t> {
    let mut hints = ContextHints::default();
    for tree in trees {
        hints.gather(tree);
    }
    hints
}

fn reads_all_points(hints: &ContextHints<'_>) -> bool {
    let mut segments = hints.paths.iter().copied().flatten();
    segments.any(|segment| segment.name == "data_points")
        || COMBINING_FUNCTIONS
            .iter()
            .any(|name| hints.functions.contains(name))
}

fn edited_path(editor: &Expression) -> Option<&[PathSegment]> {
    let SyntaxNode::Call(call) = &editor.node else {
        return None;
    };
    let named = call
        .arguments
        .iter()
        .find(|(name, _)| name.as_deref() == Some("target"));
    match &named.or(call.arguments.first())?.1.node {
        SyntaxNode::Path(segments) => Some(segments),
        _ => None,
    }
}

/// How deep in a request the field is. An exemplar always stays with its data point.
fn path_depth(level: ContextLevel, path: &[PathSegment]) -> u8 {
    let named = level_of(&path[0].name).filter(|_| path.len() > 1);
    match named.unwrap_or(level) {
        ContextLevel::Resource => 0,
        ContextLevel::Scope => 1,
        ContextLevel::Metric => 2,
        _ => 3,
    }
}
