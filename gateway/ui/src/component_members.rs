//! The state of one component on each cluster member.

use maud::{Markup, html};

use crate::{
    DisplayState, PageContext,
    frame::{NavigationTab, inline_code, verdict},
};

/// A component on one member.
#[derive(Clone, Debug)]
pub struct MemberHealth {
    /// The member's name.
    pub node: String,
    /// The state, or `None` if the member lacks the component or did not respond.
    pub state: Option<DisplayState>,
    /// The health message, or why there is no state.
    pub message: String,
}

/// The members of a cluster, and the one that a component's page shows.
#[derive(Clone, Debug, Default)]
pub struct ComponentMembers {
    all: Vec<MemberHealth>,
    shown: Option<MemberHealth>,
}

impl ComponentMembers {
    /// Shows the `selected` member, or else the worst. The `own` node is preferred among equals.
    pub fn new(all: Vec<MemberHealth>, selected: Option<&str>, own: &str) -> Self {
        let running = all.iter().filter(|member| member.state.is_some());
        let worst = running.max_by_key(|member| (member.state, member.node == own));
        let selected = all
            .iter()
            .find(|member| Some(member.node.as_str()) == selected);
        Self {
            shown: selected.or(worst).cloned(),
            all,
        }
    }

    /// The member to show, or `None` if there is no cluster or no member has the component.
    pub fn shown(&self) -> Option<&str> {
        self.shown.as_ref().map(|member| member.node.as_str())
    }

    /// Renders the page for a member that sent no details.
    pub fn render_summary(&self, frame: &PageContext, id: &str) -> String {
        let content = html! {
            @if let Some(member) = &self.shown {
                @let more = html! {
                    p { (member.node) ": " (inline_code(&member.message)) }
                    @if member.state.is_some() {
                        p { "This node sent no details, as happens if it runs an earlier version. Open the page at its own address." }
                    }
                };
                (verdict(member.state.unwrap_or(DisplayState::Unknown), id, &more))
            }
            (self.table(frame, id))
        };
        frame.page(NavigationTab::Pipeline, id, &content)
    }

    /// Renders a sentence that names the shown member, if there are several.
    pub(crate) fn note(&self, frame: &PageContext) -> Markup {
        html! {
            @if let Some(node) = self.shown().filter(|_| self.all.len() > 1) {
                p {
                    "This page shows " b { (node) } "."
                    @if node != frame.node { " Its buttons use the data of " (frame.node) "." }
                }
            }
        }
    }

    /// Renders a link to each member, with its state.
    pub(crate) fn table(&self, frame: &PageContext, id: &str) -> Markup {
        html! {
            @if self.all.len() > 1 {
                section {
                    h2 { "Nodes" }
                    div.scroll {
                        table.history.cards #members {
                            tbody { @for member in &self.all { (self.row(frame, id, member)) } }
                        }
                    }
                }
            }
        }
    }

    fn row(&self, frame: &PageContext, id: &str, member: &MemberHealth) -> Markup {
        let node = Some(member.node.as_str());
        let current = (node == self.shown()).then_some("true");
        html! {
            tr {
                td.id.nowrap { a href=(frame.component_on(id, node)) aria-current=[current] { (member.node) } }
                td { (member.state.unwrap_or(DisplayState::Unknown).mark()) " " (inline_code(&member.message)) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::tests::frame;

    fn members(states: &[Option<DisplayState>], selected: Option<&str>) -> ComponentMembers {
        let all = ["a", "b", "c"].into_iter().zip(states);
        let all = all.map(|(node, state)| MemberHealth {
            node: node.to_owned(),
            state: *state,
            message: format!("message of {node}"),
        });
        ComponentMembers::new(all.collect(), selected, "a")
    }

    #[test]
    fn worst_member_is_shown_unless_another_is_selected() {
        let [good, bad] = [DisplayState::Good, DisplayState::Bad].map(Some);
        assert_eq!(members(&[good, bad, None], None).shown(), Some("b"));
        assert_eq!(members(&[good, bad, None], Some("c")).shown(), Some("c"));
        assert_eq!(members(&[good, good, good], Some("x")).shown(), Some("a"));
        assert_eq!(members(&[None, good, None], None).shown(), Some("b"));
        assert_eq!(members(&[None, None], None).shown(), None);
    }

    #[test]
    fn member_without_details_keeps_its_state() {
        let states = [DisplayState::Good, DisplayState::Bad].map(Some);
        let page = members(&states, None).render_summary(&frame(), "x.y");
        for expected in ["verdict bad", "b: message of b", "/ui/component/x.y?node=a"] {
            assert!(page.contains(expected), "{expected}: {page}");
        }
    }
}
