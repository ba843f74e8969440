//! Why is a trace missing? What is known of it, on all nodes.

use std::time::SystemTime;

use maud::{Markup, html};

use crate::{
    Frame, Owned, State,
    frame::{name, verdict},
};

/// What is known of a trace.
#[derive(Clone, Debug, Default)]
pub struct Traced {
    /// Node by node, in the order in which it happened.
    pub findings: Vec<Finding>,
    /// Whose it is in the cluster; none without one.
    pub owner: Option<Owned>,
    /// Members that have not answered.
    pub silent: Vec<String>,
}

/// Something that is known.
#[derive(Clone, Debug, Default)]
pub struct Finding {
    /// The other node that knows it; empty for this one.
    pub node: String,
    /// The component that it is about; empty if it is about none.
    pub component: String,
    /// Good where the trace went on, waiting where it waits, bad where it got no further; unknown for a remark.
    pub state: State,
    /// What it did with it.
    pub text: String,
    /// When.
    pub at: Option<SystemTime>,
}

impl Traced {
    pub(crate) fn draw(&self, frame: &Frame) -> Markup {
        let (state, sentence) = self.sentence();
        let remarks = self
            .findings
            .iter()
            .filter(|finding| finding.component.is_empty());
        let more = html! {
            @for remark in remarks {
                p { @if !remark.node.is_empty() { "On " (remark.node) ": " } (remark.text) }
            }
            @if !self.silent.is_empty() { p { "No answer from " (self.silent.join(", ")) "." } }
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
                h2 { "What is known" }
                ul #findings .ways { @for finding in known() { li { (finding.draw(frame)) } } }
            }
        }
    }

    /// The answer in a sentence: what is worst, and of that the last.
    fn sentence(&self) -> (State, String) {
        let known = self.findings.iter();
        let known = known
            .filter(|finding| !finding.component.is_empty() && finding.state != State::Unknown);
        match known.max_by_key(|finding| finding.state) {
            None => {
                let text = "No node knows anything of this trace. If it comes again, or one like it, its way is noted now.";
                (State::Unknown, text.to_owned())
            }
            Some(finding) if finding.state == State::Good => {
                let text = "Nothing has kept it. If it is missing, look at its destination.";
                (State::Good, text.to_owned())
            }
            Some(finding) => (
                finding.state,
                format!("{} {}.", finding.component, finding.text),
            ),
        }
    }
}

impl Finding {
    fn draw(&self, frame: &Frame) -> Markup {
        let id = self.component.split('#').next().unwrap_or_default();
        html! {
            (self.state.mark()) " "
            @if self.node.is_empty() {
                a.id href=(frame.component(id)) { (name(&self.component)) }
            } @else {
                span.id { (name(&self.component)) } " on the node " b { (self.node) }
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
    fn the_worst_that_has_happened_is_the_answer() {
        let finding = |component: &str, state: State, text: &str| Finding {
            component: component.into(),
            state,
            text: text.into(),
            ..Finding::default()
        };
        let mut traced = Traced::default();
        assert!(traced.sentence().1.starts_with("No node knows"));
        traced.findings.push(finding("", State::Unknown, "remark"));
        assert!(traced.sentence().1.starts_with("No node knows"));
        traced
            .findings
            .push(finding("a", State::Good, "took 1 span"));
        assert!(traced.sentence().1.starts_with("Nothing has kept it"));
        traced
            .findings
            .push(finding("b", State::Bad, "has refused <i>"));
        traced
            .findings
            .push(finding("c", State::Waiting, "has 1 span queued"));
        assert_eq!(
            traced.sentence(),
            (State::Bad, "b has refused <i>.".to_owned())
        );
        traced.findings[2].node = "node-2".into();
        let page = traced.draw(&crate::frame::tests::frame()).into_string();
        assert!(page.contains("on the node <b>node-2</b>"), "{page}");
        assert!(!page.contains("<i>") && page.contains("/ui/component/a"));
    }
}
