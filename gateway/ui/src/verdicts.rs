//! The outcome of the searched data at each destination, on the "Why missing?" page.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use maud::{Markup, html};

use crate::{
    DisplayState, DisplayStatement, Labels, PageContext,
    frame::{inline_code, name},
    units,
    value::{code, labels},
};

/// Maximum number of tenants that a verdict names.
const TENANTS_MAX: usize = 10;

/// What happens to a label set on its way to a destination, from worst to best.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub enum DataOutcome {
    /// A relabeling rule drops it.
    Dropped,
    /// An aggregation rule replaces it with a series that does not match the search.
    Aggregated,
    /// A relabeling rule changes it, so that it no longer matches the search.
    Relabeled,
    /// It enters a component whose result does not follow from the labels.
    Unknown,
    /// No rule removes it, but it was not seen at the destination.
    Expected,
    /// It was seen at the destination.
    Arrives,
}

impl DataOutcome {
    /// Whether it has evidence.
    pub fn is_known(self) -> bool {
        !matches!(self, Self::Unknown | Self::Expected)
    }

    /// What the rule does, if a rule removes the data.
    fn verb(self) -> Option<&'static str> {
        match self {
            Self::Dropped => Some("drops"),
            Self::Aggregated => Some("aggregates"),
            Self::Relabeled => Some("relabels"),
            Self::Unknown | Self::Expected | Self::Arrives => None,
        }
    }
}

/// The outcome of some matching label sets, for one signal and destination. Cluster members
/// exchange it as JSON, so field names must stay.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct DataVerdict {
    /// `logs`, `metrics`, `profiles` or `traces`.
    pub signal: String,
    /// The ID of the destination, or empty if the data can reach none.
    pub destination: String,
    /// The endpoint, if the destination has several.
    pub endpoint: String,
    /// The outcome.
    pub outcome: DataOutcome,
    /// The ID of the component that has the rule, or else of the last one that received the data.
    pub component: String,
    /// The one-based number of the rule, or 0.
    pub rule_number: usize,
    /// The rule.
    pub rule: Vec<DisplayStatement>,
    /// The identifying labels of one of the label sets.
    pub example: Labels,
    /// The first of their tenants.
    pub tenants: BTreeSet<String>,
    /// The time since one of them was last seen.
    pub age_seconds: u64,
}

impl DataVerdict {
    /// Adds more label sets with the same outcome.
    pub fn add_evidence(&mut self, tenants: impl IntoIterator<Item = String>, age_seconds: u64) {
        let space = TENANTS_MAX.saturating_sub(self.tenants.len());
        self.tenants.extend(tenants.into_iter().take(space));
        self.age_seconds = self.age_seconds.min(age_seconds);
    }

    /// Combines the verdicts of all members, with the worst first. An open question is omitted if
    /// another verdict settles it.
    pub fn merge(all: Vec<Self>) -> Vec<Self> {
        let mut distinct: BTreeMap<_, Self> = BTreeMap::new();
        for verdict in all {
            let target = (
                verdict.signal.clone(),
                verdict.destination.clone(),
                verdict.endpoint.clone(),
            );
            let key = (
                verdict.outcome,
                target,
                verdict.component.clone(),
                verdict.rule_number,
            );
            match distinct.get_mut(&key) {
                Some(known) => known.add_evidence(verdict.tenants, verdict.age_seconds),
                None => drop(distinct.insert(key, verdict)),
            }
        }

        let is_settled = |open: &Self| distinct.values().any(|other| other.settles(open));
        let remaining = distinct
            .values()
            .filter(|it| it.outcome.is_known() || !is_settled(it));
        remaining.cloned().collect()
    }

    fn settles(&self, open: &Self) -> bool {
        if self.signal != open.signal {
            return false;
        }
        if open.destination.is_empty() {
            return !self.destination.is_empty();
        }
        let is_stronger = match open.outcome {
            DataOutcome::Expected => self.outcome == DataOutcome::Arrives,
            _ => self.outcome != DataOutcome::Unknown,
        };
        is_stronger && self.destination == open.destination && self.endpoint == open.endpoint
    }

    fn sentence(&self) -> (DisplayState, String) {
        let (number, component) = (self.rule_number, &self.component);
        match (self.outcome, self.outcome.verb()) {
            (DataOutcome::Dropped, _) => (
                DisplayState::Bad,
                format!("Rule {number} of {component} drops it."),
            ),
            (_, Some(verb)) => (
                DisplayState::Bad,
                format!(
                    "Rule {number} of {component} {verb} it, and the result does not match the search."
                ),
            ),
            (DataOutcome::Arrives, _) => (
                DisplayState::Good,
                "It was seen at this destination.".to_owned(),
            ),
            (DataOutcome::Expected, _) => (
                DisplayState::Unknown,
                format!(
                    "Not known. No rule removes it after {component}, but it has not been seen at this destination."
                ),
            ),
            _ => (
                DisplayState::Unknown,
                format!("Not known. It was last seen in the input of {component}."),
            ),
        }
    }

    fn draw(&self, frame: &PageContext) -> Markup {
        let (state, sentence) = self.sentence();
        let tenants = self.tenants.iter().map(String::as_str);
        let tenants = Vec::from_iter(tenants.filter(|tenant| !tenant.is_empty()));
        html! {
            li {
                (state.mark()) " " b { (self.signal) } " to "
                @if self.destination.is_empty() { "no destination" } @else {
                    a.id href=(frame.component(&self.destination)) { (name(&self.destination)) }
                }
                @if !self.endpoint.is_empty() { ", " (self.endpoint) }
                p { (sentence) }
                @if !self.rule.is_empty() { (code(&self.rule)) }
                div { (labels(&self.example)) }
                p.note {
                    "Last seen " (units::duration(Duration::from_secs(self.age_seconds.max(1)))) " ago"
                    @if !tenants.is_empty() { ", from " (tenants.join(", ")) }
                    @if self.tenants.len() == TENANTS_MAX { " and possibly other tenants" }
                }
            }
        }
    }
}

/// The verdicts of a search, and the delays of the queues that receive its data.
#[derive(Clone, Copy)]
pub(crate) struct VerdictList<'a> {
    pub(crate) verdicts: &'a [DataVerdict],
    pub(crate) delays: &'a BTreeSet<(String, String)>,
}

impl VerdictList<'_> {
    /// The headline, if a rule removes matching data.
    pub(crate) fn describe_removal(self) -> Option<(DisplayState, String)> {
        let (first, verb) = self
            .verdicts
            .iter()
            .find_map(|it| Some((it, it.outcome.verb()?)))?;
        if self.verdicts.iter().all(|it| it.outcome.verb().is_some()) {
            return Some(first.sentence());
        }
        let (number, component, signal) = (first.rule_number, &first.component, &first.signal);
        let sentence =
            format!("Rule {number} of {component} {verb} some of the matching {signal}.");
        Some((DisplayState::Waiting, sentence))
    }

    /// The headline if no rule does, and matching data was seen.
    pub(crate) fn describe_arrival(self) -> Option<(DisplayState, String)> {
        if self.verdicts.is_empty() {
            return None;
        }
        let arriving = self
            .verdicts
            .iter()
            .filter(|it| it.outcome == DataOutcome::Arrives);
        let signals: BTreeSet<&str> = arriving.map(|it| it.signal.as_str()).collect();
        let signals = Vec::from_iter(signals).join(", ");
        Some(if let Some((queue, _)) = self.delays.first() {
            (
                DisplayState::Waiting,
                format!("Delivery of matching data to {queue} is delayed."),
            )
        } else if signals.is_empty() {
            (
                DisplayState::Unknown,
                "It is not known whether matching data arrives.".to_owned(),
            )
        } else if self.verdicts.iter().all(|it| it.outcome.is_known()) {
            (
                DisplayState::Good,
                format!("Matching data reaches a destination ({signals})."),
            )
        } else {
            (
                DisplayState::Unknown,
                format!("Matching {signals} were seen at a destination. The rest is not known."),
            )
        })
    }

    pub(crate) fn draw(self, frame: &PageContext) -> Markup {
        html! {
            @if !self.verdicts.is_empty() {
                h2 { "By signal and destination" }
                ul.ways #verdicts { @for verdict in self.verdicts { (verdict.draw(frame)) } }
                @for (queue, reason) in self.delays {
                    p.error { "Delivery to " (queue) " is delayed: " (inline_code(reason)) }
                }
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn verdict(signal: &str, destination: &str, outcome: DataOutcome) -> DataVerdict {
        DataVerdict {
            signal: signal.into(),
            destination: destination.into(),
            endpoint: String::new(),
            outcome,
            component: "relabel.r".into(),
            rule_number: 2,
            rule: Vec::new(),
            example: Vec::new(),
            tenants: BTreeSet::new(),
            age_seconds: 1,
        }
    }

    #[test]
    fn only_evidence_for_the_same_signal_and_destination_settles_a_question() {
        use DataOutcome::{Arrives, Dropped, Expected, Unknown};
        let remaining = [
            verdict("logs", "a", Dropped),
            verdict("metrics", "a", Unknown),
            verdict("logs", "a", Expected),
            verdict("metrics", "b", Arrives),
        ];
        let settled = [
            verdict("logs", "", Unknown),
            verdict("logs", "a", Unknown),
            verdict("metrics", "b", Expected),
            verdict("metrics", "b", Arrives),
        ];
        let all = settled.into_iter().chain(remaining.clone()).collect();
        assert_eq!(DataVerdict::merge(all), remaining);
    }
}
