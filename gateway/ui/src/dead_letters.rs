//! The dead letters on the queues page.

use std::{collections::BTreeMap, time::SystemTime};

use maud::{Markup, html};
use serde::{Deserialize, Serialize};

use crate::{
    PageContext, PageSelection,
    frame::{name, nothing},
    queues::{action_form, component, exact_name, percent_encoded},
    units,
};

/// The dead letters of the selected cluster members.
#[derive(Clone, Debug, Default)]
pub struct DeadLetterSection {
    /// The lists by member name. A node without a cluster has an empty name.
    pub nodes: BTreeMap<String, Vec<DeadLetterList>>,
    /// The members that were queried.
    pub selection: PageSelection,
    /// Whether this is a later page of one list.
    pub is_continued: bool,
}

/// A page of the dead letters of one destination on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DeadLetterList {
    /// The destination that rejected them.
    pub destination: String,
    /// The number of dead-lettered items on all pages.
    pub items: u64,
    /// The letters, newest first.
    pub letters: Vec<DeadLetterRow>,
    /// The WAL position after the newest of these letters.
    pub end: Option<u64>,
    /// The `end` of the next page, if there is one.
    pub next_end: Option<u64>,
    /// Why the letters could not be read.
    pub error: Option<String>,
}

/// A request, or part of one, that a destination permanently rejected.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DeadLetterRow {
    /// The dead letter's ID.
    pub id: String,
    /// The checksum of its payload, which distinguishes letters that share an ID.
    pub checksum: u64,
    /// Its signal.
    pub signal: String,
    /// The tenant.
    pub tenant: String,
    /// The number of dead-lettered items.
    pub items: u64,
    /// The number of items in the request, if the destination stored a part of it.
    pub request_items: Option<u64>,
    /// The stored size in bytes.
    pub bytes: u64,
    /// The reason code.
    pub reason: String,
    /// The destination's error message.
    pub words: String,
    /// When it was rejected.
    pub refused: SystemTime,
}

impl DeadLetterSection {
    pub(crate) fn render(&self, frame: &PageContext) -> Markup {
        let unreachable = &self.selection.unreachable;
        // This node comes first, because only its letters have buttons.
        let mut nodes: Vec<_> = self.nodes.iter().collect();
        nodes.sort_by_key(|(node, _)| !is_local(frame, node));
        html! {
            h2 #dead-letters { "Dead letters" }
            @if !unreachable.is_empty() {
                p.error { "This list omits nodes that did not respond: " (unreachable.join(", ")) }
            }
            @if self.is_continued {
                p.note { "This is a later page of one list. " a href=(frame.link("/queues#dead-letters")) { "Newest dead letters" } }
            } @else if self.nodes.values().any(|lists| !lists.is_empty()) {
                p.note {
                    "The destination permanently rejected this data. Fix the cause and replay \
                     it, or delete it. A partly stored request counts in full, unless the \
                     destination reported how many items it rejected."
                }
            } @else if !self.nodes.is_empty() {
                (nothing(&match &self.selection.node {
                    Some(node) => format!("No dead letters are stored on {node}."),
                    None if unreachable.is_empty() => "No dead letters are stored.".to_owned(),
                    None => "The nodes that responded have no dead letters.".to_owned(),
                }))
            }
            @for (node, lists) in nodes {
                @for list in lists { (list.render(frame, node, self.is_continued)) }
            }
        }
    }
}

fn is_local(frame: &PageContext, node: &str) -> bool {
    node.is_empty() || node == frame.node
}

/// Returns the end of a query string that selects a member.
fn node_parameter(node: &str) -> String {
    match node {
        "" => String::new(),
        node => format!("&node={}", percent_encoded(node)),
    }
}

impl DeadLetterList {
    fn render(&self, frame: &PageContext, node: &str, is_continued: bool) -> Markup {
        let has_buttons = is_local(frame, node);
        // The ID of a letter is unique only within its destination.
        let destination = format!(
            "component={}",
            percent_encoded(&exact_name(&self.destination))
        );
        html! {
            section.letters {
                div.head {
                    h3 {
                        a.id href=(frame.component(component(&self.destination))) { (name(&self.destination)) }
                        " rejected " (units::items(self.items, ""))
                        @if !node.is_empty() { " on " (node) }
                    }
                    @if let Some(end) = self.end.filter(|_| has_buttons && !is_continued) {
                        (render_actions(frame, &format!("{destination}&before={end}"), "all"))
                    }
                }
                @if !has_buttons { p.note { "To replay or delete them, open this page on " (node) "." } }
                @if let Some(error) = &self.error { p.error { "Failed to read the dead letters: " (error) } }
                div.scroll {
                    table.cards {
                        thead { tr { th { "Response" } th { "Content" } th { "Rejected" } th { span.hidden { "Actions" } } } }
                        tbody { @for letter in &self.letters { (letter.row(frame, node, &destination)) } }
                    }
                }
                @if let Some(end) = self.next_end {
                    p.note {
                        "Showing " (self.letters.len()) " dead letters. "
                        a href={ (frame.link("/queues")) "?destination=" (percent_encoded(&self.destination)) "&before=" (end) (node_parameter(node)) "#dead-letters" } { "Next page" }
                    }
                }
            }
        }
    }
}

/// Renders the buttons for the dead letters that a query selects. Deleting needs a second click.
fn render_actions(frame: &PageContext, query: &str, what: &str) -> Markup {
    let replay = html! { button { "Replay " (what) } };
    let delete = html! { button.danger { "Delete permanently" } };
    html! {
        div.actions {
            (action_form(frame, &format!("/queues/replay?{query}"), &replay))
            // The ID keeps a refresh from opening the confirmation for other letters.
            details id={ "delete-" (query) } {
                summary { "Delete " (what) }
                (action_form(frame, &format!("/queues/remove?{query}"), &delete))
            }
        }
    }
}

impl DeadLetterRow {
    /// `destination` is the query parameter that selects the letter's destination.
    fn row(&self, frame: &PageContext, node: &str, destination: &str) -> Markup {
        let query = format!(
            "id={}&{destination}&tenant={}&checksum={}",
            percent_encoded(&self.id),
            percent_encoded(&self.tenant),
            self.checksum
        );
        html! {
            tr {
                td { (self.words) " " span.label { (self.reason) } }
                td {
                    a href={ (frame.link("/queues/dead-letter")) "?" (query) (node_parameter(node)) } {
                        (units::items(self.items, &self.signal))
                    }
                    ", " (units::bytes(self.bytes))
                    @if let Some(all) = self.request_items { p.note { (describe_partly_stored(self.items, all)) } }
                    @if !self.tenant.is_empty() { p.note { "of " (self.tenant) } }
                }
                td.nowrap { (frame.ago(self.refused)) " ago" }
                td { @if is_local(frame, node) { (render_actions(frame, &query, "it")) } }
            }
        }
    }
}

/// Describes a dead letter that holds a partly stored request. If the backend gave no count, `items`
/// equals `request_items`.
pub fn describe_partly_stored(items: u64, request_items: u64) -> String {
    if items < request_items {
        format!("partly stored, {items} of {request_items} items rejected")
    } else {
        format!("partly stored, up to {request_items} items rejected")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn backend_messages_and_names_are_escaped() {
        let hostile = "\"><script>alert(1)</script>";
        let list = DeadLetterList {
            destination: hostile.into(),
            items: 1,
            letters: vec![DeadLetterRow {
                id: hostile.into(),
                checksum: 1,
                signal: "logs".into(),
                tenant: hostile.into(),
                items: 1,
                request_items: Some(4),
                bytes: 10,
                reason: hostile.into(),
                words: hostile.into(),
                refused: SystemTime::UNIX_EPOCH,
            }],
            end: Some(9),
            next_end: Some(5),
            error: Some(hostile.into()),
        };
        for (node, has_buttons) in [("", true), (hostile, false)] {
            let page = list.render(&frame(), node, false).into_string();
            assert!(!page.contains("<script>"), "{page}");
            assert!(page.contains("partly stored, 1 of 4 items rejected"));
            assert_eq!(page.contains("<form"), has_buttons, "{page}");
        }
    }

    #[test]
    fn unreachable_node_is_not_reported_as_empty() {
        let section = DeadLetterSection {
            nodes: [("a".to_owned(), Vec::new())].into(),
            selection: PageSelection {
                unreachable: vec!["b".to_owned()],
                ..PageSelection::default()
            },
            is_continued: false,
        };
        let page = section.render(&frame()).into_string();
        assert!(page.contains("did not respond: b"), "{page}");
        assert!(!page.contains("No dead letters are stored"), "{page}");
    }
}
