//! The result of a trace lookup across all nodes.

use std::time::SystemTime;

use maud::{Markup, html};

use crate::{
    DisplayState, PageContext, TraceOwner,
    frame::{name, verdict},
};

/// The recorded events of a trace.
#[derive(Clone, Debug, Default)]
pub struct TraceReport {
    /// The events, grouped by node and in chronological order.
    pub findings: Vec<TraceFinding>,
    /// The trace's owner, or `None` without a cluster.
    pub owner: Option<TraceOwner>,
    /// Members that did not respond.
    pub silent: Vec<String>,
}

/// An event or note about a trace.
#[derive(Clone, Debug, Default)]
pub struct TraceFinding {
    /// The node that recorded it, or empty for this node.
    pub node: String,
    /// The component ID, if any.
    pub component: String,
    /// `Good` if the trace was forwarded, `Waiting` if it is queued, `Bad` if it was stopped, and
    /// `Unknown` for a note or an unknown outcome.
    pub state: DisplayState,
    /// A description of the event.
    pub text: String,
    /// The time of the event.
    pub at: Option<SystemTime>,
}

impl TraceReport {
    pub(crate) fn draw(&self, frame: &PageContext) -> Markup {
        let (state, sentence) = self.sentence();
        let remarks = self
            .findings
            .iter()
            .filter(|finding| finding.component.is_empty());
        let more = html! {
            @for remark in remarks {
                p { @if !remark.node.is_empty() { "On " (remark.node) ": " } (remark.text) }
            }
            @if !self.silent.is_empty() { p { "No response from " (self.silent.join(", ")) "." } }
        };
        let known = || {
            self.findings
                .iter()
                .filter(|finding| !finding.component.is_empty())
        };
        html! {
            (verdict(state, &sentence, &more))
            @if let Some(owner) = &self.owner { h2 { "Owner" } (owner.draw(frame)) }
            @if known().next().is_some() {
                h2 { "Events" }
                ul #findings .ways { @for finding in known() { li { (finding.draw(frame)) } } }
            }
        }
    }

    /// Returns the headline, which is the latest of the most severe events.
    fn sentence(&self) -> (DisplayState, String) {
        let known = self.findings.iter();
        let known = known.filter(|finding| !finding.component.is_empty());
        match known.max_by_key(|finding| finding.state) {
            None => {
                let text = "No node has a record of this trace. Tracking is now enabled, so send it \
                     or a similar trace again.";
                (DisplayState::Unknown, text.to_owned())
            }
            Some(finding) if finding.state == DisplayState::Good && !self.silent.is_empty() => {
                let text =
                    "The outcome of this trace is unknown, because some nodes did not respond.";
                (DisplayState::Unknown, text.to_owned())
            }
            Some(finding) if finding.state == DisplayState::Good => {
                let text = "No component dropped or held this trace. If it is missing, check its \
                     destination.";
                (DisplayState::Good, text.to_owned())
            }
            Some(finding) => (
                finding.state,
                format!("{} {}.", finding.component, finding.text),
            ),
        }
    }
}

impl TraceFinding {
    fn draw(&self, frame: &PageContext) -> Markup {
        let id = self.component.split('#').next().unwrap_or_default();
        html! {
            (self.state.mark()) " "
            @if self.node.is_empty() {
                a.id href=(frame.component(id)) { (name(&self.component)) }
            } @else {
                span.id { (name(&self.component)) } " on node " b { (self.node) }
            }
            " " (self.text)
            @if let Some(at) = self.at { ", " (frame.ago(at)) " ago" }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headline_is_the_most_severe_event() {
        let finding = |component: &str, state: DisplayState, text: &str| TraceFinding {
            component: component.into(),
            state,
            text: text.into(),
            ..TraceFinding::default()
        };
        let mut traced = TraceReport::default();
        assert!(traced.sentence().1.starts_with("No node has"));
        traced
            .findings
            .push(finding("", DisplayState::Unknown, "remark"));
        assert!(traced.sentence().1.starts_with("No node has"));
        traced
            .findings
            .push(finding("a", DisplayState::Good, "received 1 span"));
        assert!(traced.sentence().1.starts_with("No component dropped"));
        traced
            .findings
            .push(finding("b", DisplayState::Bad, "has refused <i>"));
        traced
            .findings
            .push(finding("c", DisplayState::Waiting, "has 1 span queued"));
        assert_eq!(
            traced.sentence(),
            (DisplayState::Bad, "b has refused <i>.".to_owned())
        );
        traced.findings[2].node = "node-2".into();
        let page = traced.draw(&crate::frame::tests::frame()).into_string();
        assert!(page.contains("on node <b>node-2</b>"), "{page}");
        assert!(!page.contains("<i>") && page.contains("/ui/component/a"));
    }
}
