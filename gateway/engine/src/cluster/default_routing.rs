//! Decides for the whole cluster whether a component without a `clustering` block routes a signal.
//!
//! Each member gossips what its own configuration needs. The result is part of the ring, so routing
//! starts and ends with a handover. A signal is routed if some member needs that, and no member
//! processes it in a way that is particular to the node.
//!
//! Files that differ can be a rollout, or one file per node. They are a rollout while two members
//! have the same values, or while a member still has those that all members had.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Not,
    sync::Arc,
};

use ring::{DefaultRoutes, Feature, RingLayout, View};
use serde::{Deserialize, Serialize};

use crate::batch::Signal;

/// How many values of a route are gossiped one by one.
const VALUES_MAX: usize = 8;

/// Beyond this many values in all, each route combines its own, so that more routes fit the report.
const REPORT_VALUES_MAX: usize = 128;

/// The routes beyond this size are reported and decided together, as [`REMAINING`].
const REPORT_BYTES_MAX: usize = 16 << 10;

/// Stands for the component and signal of all routes that a report does not name.
const REMAINING: &str = "*";

/// What this node's configuration needs for one signal of one component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RoutePlan {
    pub(crate) component: Arc<str>,
    pub(crate) signal: Signal,
    pub(crate) need: RouteNeed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RouteNeed {
    /// The component routes without an agreement, as with `enabled = true`.
    Always,
    /// The signal is routed if the members have the same values.
    ByDefault {
        values: Vec<LocalValue>,
        /// A hash of all values that later components add or filter by, including literals.
        digest: u64,
    },
    /// This node has no use for routing, for this reason.
    Unneeded(String),
    /// The signal must stay on the node that received it, for this reason.
    NodeSpecific(String),
}

/// A value that a later component adds or filters by, and that another node may evaluate differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalValue {
    /// A hash of the expression and its place. Values are compared only if it is equal, so that the
    /// edits of a rollout do not count.
    pub(crate) expression: u64,
    pub(crate) value: u64,
    /// The argument and its component, for the status.
    pub(crate) argument: Arc<str>,
}

/// The gossiped part of a [`RoutePlan`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RouteReport {
    #[serde(skip_serializing_if = "Not::not")]
    is_node_specific: bool,
    /// See [`LocalValue`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    values: Vec<(u64, u64)>,
    /// See [`RouteNeed::ByDefault`].
    digest: u64,
    /// Whether all members have had this digest at the same time.
    #[serde(skip_serializing_if = "Not::not")]
    was_shared: bool,
}

/// One member's reports, by component ID and signal.
pub(super) type RouteReports = BTreeMap<String, BTreeMap<String, RouteReport>>;

/// The state of default routing for one signal of one component, in one ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultRoute {
    /// The signal is routed.
    On,
    /// The members' configurations keep it on the node that received it.
    Off,
    /// A member does not announce [`Feature::DefaultRouting`].
    Unsupported,
    /// This node needs routing, but its report is not part of the ring yet.
    Undecided,
}

/// Whether a component routes a signal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteStatus {
    /// The component ID.
    pub component: String,
    /// The signal.
    pub signal: &'static str,
    /// Whether the signal goes to the nodes that own it.
    pub routed: bool,
    /// Why it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// What keeps the members from routing a signal.
enum RouteConflict<'a> {
    NodeSpecific {
        member: &'a str,
    },
    DifferentValues {
        expression: u64,
        members: [&'a str; 2],
    },
    /// Each member has values of its own.
    DifferentFiles {
        members: [&'a str; 2],
    },
}

/// The reports of all members, with their names.
pub(super) struct MemberRoutes<'a>(pub(super) Vec<(&'a str, &'a RouteReports)>);

pub(super) fn report_routes<'a>(plans: impl Iterator<Item = &'a RoutePlan>) -> RouteReports {
    let plans: Vec<&RoutePlan> = plans.collect();
    let counts = plans.iter().map(|plan| match &plan.need {
        RouteNeed::ByDefault { values, .. } => values.len().min(VALUES_MAX),
        _ => 0,
    });
    let is_small = counts.sum::<usize>() <= REPORT_VALUES_MAX;
    let separate = if is_small { VALUES_MAX } else { 0 };

    let mut reports = RouteReports::new();
    let mut bytes = 0;
    for plan in plans {
        let report = match &plan.need {
            RouteNeed::ByDefault { values, digest } => RouteReport {
                values: combine_values(values.iter().map(|it| (it.expression, it.value)), separate),
                digest: *digest,
                ..RouteReport::default()
            },
            RouteNeed::NodeSpecific(_) => RouteReport {
                is_node_specific: true,
                ..RouteReport::default()
            },
            RouteNeed::Always | RouteNeed::Unneeded(_) => continue,
        };

        // The fields count with their longest form, so that equal plans are cut at the same route.
        let longest = RouteReport {
            values: vec![(u64::MAX, u64::MAX); report.values.len()],
            digest: u64::MAX,
            was_shared: true,
            ..report
        };
        bytes += json_size(&(&*plan.component, [(plan.signal.as_str(), longest)]));
        if bytes <= REPORT_BYTES_MAX {
            let signals = reports.entry(plan.component.to_string()).or_default();
            signals.insert(plan.signal.to_string(), report);
        } else {
            let signals = reports.entry(REMAINING.to_owned()).or_default();
            signals.entry(REMAINING.to_owned()).or_default().add(report);
        }
    }
    reports
}

pub(super) fn json_size(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

/// Combines the values beyond the first `separate`, which are then compared together.
fn combine_values(mut pairs: impl Iterator<Item = (u64, u64)>, separate: usize) -> Vec<(u64, u64)> {
    let mut reported: Vec<_> = pairs.by_ref().take(separate).collect();
    reported.extend(pairs.reduce(|sum, next| (combine(sum.0, next.0), combine(sum.1, next.1))));
    reported
}

fn combine(sum: u64, hash: u64) -> u64 {
    // With an odd factor, no number of equal hashes cancels out.
    sum.wrapping_mul(31).wrapping_add(hash)
}

/// A member's report on a route, which may be among its remaining ones.
fn find_report<'r>(
    reports: &'r RouteReports,
    component: &str,
    signal: &str,
) -> Option<&'r RouteReport> {
    let find = |component: &str, signal: &str| reports.get(component)?.get(signal);
    find(component, signal).or_else(|| find(REMAINING, REMAINING))
}

impl RouteReport {
    /// Makes this report stand for another route too.
    fn add(&mut self, other: Self) {
        self.is_node_specific |= other.is_node_specific;
        self.values = combine_values(self.values.iter().copied().chain(other.values), 0);
        self.digest = combine(self.digest, other.digest);
    }
}

impl DefaultRoute {
    /// `is_needed` returns whether this node's own configuration needs the route.
    pub(super) fn in_layout(
        layout: &RingLayout,
        component: &str,
        signal: Signal,
        is_needed: impl FnOnce() -> bool,
    ) -> Self {
        let is_named = layout.default_route(component, signal.as_str()).is_some();
        match Self::decision(layout, component, signal) {
            _ if !is_named && !is_needed() => Self::Off,
            Some(true) => Self::On,
            Some(false) => Self::Off,
            None if layout.supports(Feature::DefaultRouting) => Self::Undecided,
            None => Self::Unsupported,
        }
    }

    /// Whether the members have decided to route a signal, or `None` if none has reported a need.
    pub(crate) fn decision(layout: &RingLayout, component: &str, signal: Signal) -> Option<bool> {
        let named = layout.default_route(component, signal.as_str());
        named.or_else(|| layout.default_route(REMAINING, REMAINING))
    }
}

impl<'a> MemberRoutes<'a> {
    /// The decision for each route that some member needs.
    pub(super) fn decide(&self) -> DefaultRoutes {
        // Any route may be among the remaining ones of another member.
        let has_remaining = self.0.iter().any(|(_, it)| it.contains_key(REMAINING));
        let mut routes = DefaultRoutes::new();
        for (component, signals) in self.0.iter().flat_map(|(_, reports)| *reports) {
            for (signal, _) in signals
                .iter()
                .filter(|(_, it)| has_remaining || !it.is_node_specific)
            {
                let decided = routes.entry(component.clone()).or_default();
                decided
                    .entry(signal.clone())
                    .or_insert_with(|| self.find_conflict(component, signal).is_none());
            }
        }
        routes
    }

    /// Sets [`RouteReport::was_shared`] in the next reports of the member `me`.
    pub(super) fn mark_shared(&self, me: &str, next: &mut RouteReports, published: &RouteReports) {
        for (component, signals) in next {
            for (signal, report) in signals {
                let digest = report.digest;
                let is_same =
                    |other: &RouteReport| !other.is_node_specific && other.digest == digest;
                let mut others = self.reports_on(component, signal);
                others.retain(|(member, _)| *member != me);
                let earlier = find_report(published, component, signal);
                report.was_shared = earlier.is_some_and(|it| it.was_shared && is_same(it))
                    || !others.is_empty() && others.iter().all(|(_, it)| is_same(it));
            }
        }
    }

    fn reports_on(&self, component: &str, signal: &str) -> Vec<(&'a str, &'a RouteReport)> {
        let members = self.0.iter();
        members
            .filter_map(|&(member, it)| Some((member, find_report(it, component, signal)?)))
            .collect()
    }

    fn find_conflict(&self, component: &str, signal: &str) -> Option<RouteConflict<'a>> {
        let reports = self.reports_on(component, signal);
        let mut first_values = BTreeMap::new();
        for &(member, report) in &reports {
            if report.is_node_specific {
                return Some(RouteConflict::NodeSpecific { member });
            }
            for &(expression, value) in &report.values {
                let (first, first_value) =
                    *first_values.entry(expression).or_insert((member, value));
                if first_value != value {
                    return Some(RouteConflict::DifferentValues {
                        expression,
                        members: [first, member],
                    });
                }
            }
        }

        let mut digests = BTreeSet::new();
        let is_shared = reports
            .iter()
            .any(|(_, it)| it.was_shared || !digests.insert(it.digest));
        match reports[..] {
            [(first, _), (second, _), ..] if !is_shared => Some(RouteConflict::DifferentFiles {
                members: [first, second],
            }),
            _ => None,
        }
    }

    /// The outcome of one of this node's plans in the ring that it uses.
    pub(super) fn status(&self, plan: &RoutePlan, layout: &RingLayout, view: &View) -> RouteStatus {
        let signal = plan.signal.as_str();
        let is_needed = || matches!(plan.need, RouteNeed::ByDefault { .. });
        let state = DefaultRoute::in_layout(layout, &plan.component, plan.signal, is_needed);
        let reason = match &plan.need {
            RouteNeed::Always => None,
            _ if state == DefaultRoute::On => None,
            RouteNeed::Unneeded(reason) | RouteNeed::NodeSpecific(reason) => Some(reason.clone()),
            RouteNeed::ByDefault { values, .. } => {
                let is_remaining = state == DefaultRoute::Off
                    && layout.default_route(&plan.component, signal).is_none();
                let scope = if is_remaining {
                    "there are too many routes to decide one by one, and for one of the remaining ones, "
                } else {
                    ""
                };
                Some(format!("{scope}{}", self.explain(plan, values, view)))
            }
        };
        RouteStatus {
            component: plan.component.to_string(),
            signal,
            routed: reason.is_none(),
            reason,
        }
    }

    fn explain(&self, plan: &RoutePlan, values: &[LocalValue], view: &View) -> String {
        let silent: Vec<_> = view.members_without(Feature::DefaultRouting).collect();
        match self.find_conflict(&plan.component, plan.signal.as_str()) {
            Some(RouteConflict::NodeSpecific { member }) => {
                format!("on {member}, a later component depends on the node's identity")
            }
            Some(RouteConflict::DifferentValues {
                expression,
                members: [first, second],
            }) => {
                let own = values.iter().find(|it| it.expression == expression);
                let argument = own.map_or("an argument of a later component", |it| &*it.argument);
                format!(
                    "{argument} is particular to the node: it differs between {first} and {second}"
                )
            }
            Some(RouteConflict::DifferentFiles {
                members: [first, second],
            }) => format!(
                "a label or rule of a later component is particular to the node: it differs \
                 between the files of {first} and {second}"
            ),
            None if silent.is_empty() => "the members have not agreed yet".to_owned(),
            None => format!(
                "these members do not announce support for default routing; upgrade them: {}",
                silent.join(", ")
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by_default(values: &[(u64, u64)]) -> RouteNeed {
        let values = values.iter().map(|&(expression, value)| LocalValue {
            expression,
            value,
            argument: "".into(),
        });
        RouteNeed::ByDefault {
            values: values.collect(),
            digest: 0,
        }
    }

    fn literal(digest: u64) -> RouteNeed {
        RouteNeed::ByDefault {
            values: Vec::new(),
            digest,
        }
    }

    fn report(needs: impl IntoIterator<Item = RouteNeed>) -> RouteReports {
        let plans = needs
            .into_iter()
            .enumerate()
            .map(|(number, need)| RoutePlan {
                component: format!("otelcol.receiver.otlp.team_{number}").into(),
                signal: Signal::Metrics,
                need,
            });
        report_routes(Vec::from_iter(plans).iter())
    }

    fn members(reports: &[RouteReports]) -> MemberRoutes<'_> {
        MemberRoutes(["a", "b", "c"].into_iter().zip(reports).collect())
    }

    fn state(reports: &[RouteReports], number: usize) -> DefaultRoute {
        let layout = RingLayout::new([], ring::Pins::default())
            .with_features(Feature::ALL.into())
            .with_default_routes(members(reports).decide());
        let component = format!("otelcol.receiver.otlp.team_{number}");
        DefaultRoute::in_layout(&layout, &component, Signal::Metrics, || true)
    }

    #[test]
    fn routes_beyond_the_size_limit_are_decided_together() {
        use DefaultRoute::{Off, On};
        let usual = || by_default(&Vec::from_iter((1..10).map(|it| (it, u64::MAX / it))));
        let with = |number: usize, need: RouteNeed| {
            let mut needs = vec![usual(); 2000];
            needs[number] = need;
            report(needs)
        };
        let specific = || RouteNeed::NodeSpecific(String::new());
        for (number, needs, expected) in [
            (1500, [usual(), usual()], [On, On]),
            (0, [by_default(&[(1, 7)]), by_default(&[(1, 8)])], [Off, On]),
            (
                1500,
                [by_default(&[(1, 7)]), by_default(&[(1, 8)])],
                [On, Off],
            ),
            (1500, [literal(1), literal(2)], [On, Off]),
            (1500, [usual(), specific()], [On, Off]),
            (1500, [specific(), specific()], [On, Off]),
        ] {
            let reports = needs.map(|need| with(number, need));
            assert!(json_size(&reports[0]) < REPORT_BYTES_MAX + 256);
            assert_eq!([0, 1999].map(|it| state(&reports, it)), expected);
        }
    }

    #[test]
    fn different_files_count_unless_they_are_a_rollout() {
        // Each step has the members' literals, and whether they route.
        for history in [
            &[("1", true), ("12", false), ("123", false), ("423", false)][..],
            &[("11", true), ("1", true), ("12", true), ("22", true)],
            &[("111", true), ("211", true), ("231", true), ("234", false)],
            &[("11", true), ("21", true), ("23", false), ("33", true)],
            &[("12", false), ("121", true), ("12", false)],
        ] {
            let mut reports = Vec::new();
            for (literals, is_routed) in history {
                let files = Vec::from_iter(literals.bytes().map(|it| report([literal(it.into())])));
                let mut next = files.clone();
                reports.resize(files.len(), RouteReports::new());
                for (index, me) in ["a", "b", "c"].into_iter().take(files.len()).enumerate() {
                    members(&files).mark_shared(me, &mut next[index], &reports[index]);
                }
                reports = next;
                let is_on = state(&reports, 0) == DefaultRoute::On;
                assert_eq!(is_on, *is_routed, "{literals} in {history:?}");
            }
        }
    }

    #[test]
    fn signal_is_routed_if_a_member_needs_it_and_none_is_particular() {
        let specific = || RouteNeed::NodeSpecific(String::new());
        let unneeded = || RouteNeed::Unneeded(String::new());
        let many = |last| {
            by_default(&Vec::from_iter(
                (0..100).map(|it| (it, it)).chain([(100, last)]),
            ))
        };
        for (needs, expected) in [
            ([many(1), many(1)], Some(true)),
            ([many(1), many(2)], Some(false)),
            ([by_default(&[]), by_default(&[])], Some(true)),
            ([by_default(&[]), unneeded()], Some(true)),
            ([by_default(&[]), RouteNeed::Always], Some(true)),
            ([by_default(&[(1, 7)]), by_default(&[(1, 7)])], Some(true)),
            // A rollout has edited the expression.
            ([by_default(&[(1, 7)]), by_default(&[(2, 8)])], Some(true)),
            ([by_default(&[(1, 7)]), by_default(&[(1, 8)])], Some(false)),
            ([by_default(&[]), specific()], Some(false)),
            ([specific(), specific()], None),
            ([unneeded(), unneeded()], None),
        ] {
            let reports = needs.clone().map(|need| {
                let plan = RoutePlan {
                    component: "receiver".into(),
                    signal: Signal::Logs,
                    need,
                };
                report_routes([&plan].into_iter())
            });
            let routes = MemberRoutes(vec![("a", &reports[0]), ("b", &reports[1])]).decide();
            let decided = routes.get("receiver").map(|signals| signals["logs"]);
            assert_eq!(decided, expected, "{needs:?}");
        }
    }
}
