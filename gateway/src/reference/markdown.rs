//! Converts doc comments to Markdown for the reference.

use crate::graph::Definition;

include!(concat!(env!("OUT_DIR"), "/comments.rs"));
include!(concat!(env!("OUT_DIR"), "/details.rs"));

/// Returns the module comment of a component's file or, if it has no file of its own, the comment
/// on its arguments.
pub(super) fn comment(definition: &Definition) -> &'static str {
    let found = COMMENTS.iter().find(|(name, _)| *name == definition.name);
    found.map_or((definition.arguments)().doc, |(_, comment)| comment)
}

/// Returns the sections of a component's page that are written in `gateway/reference`.
pub(super) fn find_details(definition: &Definition) -> Option<&'static str> {
    let row = DETAILS.iter().find(|(name, _)| *name == definition.name);
    row.map(|(_, details)| *details)
}

/// Returns a one-sentence description of a component.
pub fn summary(definition: &Definition) -> String {
    first_sentence(comment(definition))
}

/// The first paragraph, on one line.
pub(super) fn first_sentence(comment: &str) -> String {
    let paragraph = comment.split("\n\n").next().unwrap_or_default();
    one_line(paragraph)
}

/// Converts a comment to Markdown. Intra-doc links become plain code, because they only resolve in
/// rustdoc.
pub(super) fn markdown(comment: &str) -> String {
    // Odd pieces are code blocks, which must stay unchanged.
    let pieces = comment
        .split("```")
        .enumerate()
        .map(|(at, piece)| match at % 2 {
            0 => piece.replace("[`", "`").replace("`]", "`"),
            _ => piece.to_owned(),
        });
    pieces.collect::<Vec<_>>().join("```").trim().to_owned()
}

/// Formats a comment as a single-line table cell.
pub(super) fn cell(comment: &str) -> String {
    one_line(&markdown(comment)).replace('|', "\\|")
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns a heading's anchor, as GitHub generates it.
pub(super) fn heading_anchor(heading: &str) -> String {
    let is_allowed = |character: &char| character.is_alphanumeric() || " -_".contains(*character);
    let text = heading
        .to_lowercase()
        .chars()
        .filter(is_allowed)
        .collect::<String>();
    text.replace(' ', "-")
}
