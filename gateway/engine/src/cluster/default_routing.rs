//! Decides for the whole cluster whether a component without a `clustering` block routes a signal.
//!
//! Each member gossips what its own configuration needs. The result is part of the ring, so routing
//! starts and ends with a handover. A signal is routed if some member needs that, and no member
//! processes it in a way that is particular to the node.

use std::{collections::BTreeMap, ops::Not, sync::Arc};

use ring::{DefaultRoutes, Feature, RingLayout, View};
use serde::{Deserialize, Serialize};

use crate::batch::Signal;

/// How many values of a route are gossiped one by one.
const VALUES_MAX: usize = 8;

/// Beyond this many values in all, each route combines its own, because a report that does not fit a
/// gossip message blocks the member's other keys too.
const REPORT_VALUES_MAX: usize = 256;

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
    ByDefault(Vec<LocalValue>),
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
    pub(crate) argument: String,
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
}

/// The reports of all members, with their names.
pub(super) struct MemberRoutes<'a>(pub(super) Vec<(&'a str, &'a RouteReports)>);

pub(super) fn report_routes<'a>(plans: impl Iterator<Item = &'a RoutePlan>) -> RouteReports {
    let plans: Vec<&RoutePlan> = plans.collect();
    let counts = plans.iter().map(|plan| match &plan.need {
        RouteNeed::ByDefault(values) => values.len().min(VALUES_MAX),
        _ => 0,
    });
    let is_small = counts.sum::<usize>() <= REPORT_VALUES_MAX;
    let separate = if is_small { VALUES_MAX } else { 0 };

    let mut reports = RouteReports::new();
    for plan in plans {
        let report = match &plan.need {
            RouteNeed::ByDefault(values) => RouteReport {
                is_node_specific: false,
                values: report_values(values, separate),
            },
            RouteNeed::NodeSpecific(_) => RouteReport {
                is_node_specific: true,
                values: Vec::new(),
            },
            RouteNeed::Always | RouteNeed::Unneeded(_) => continue,
        };
        let signals = reports.entry(plan.component.to_string()).or_default();
        signals.insert(plan.signal.to_string(), report);
    }
    reports
}

/// Combines the values beyond the first `separate`, which are then compared together.
fn report_values(values: &[LocalValue], separate: usize) -> Vec<(u64, u64)> {
    let mut pairs = values.iter().map(|it| (it.expression, it.value));
    let mut reported: Vec<_> = pairs.by_ref().take(separate).collect();
    let combine = |sum: u64, hash: u64| sum.rotate_left(1).wrapping_add(hash);
    reported.extend(pairs.reduce(|sum, next| (combine(sum.0, next.0), combine(sum.1, next.1))));
    reported
}

impl DefaultRoute {
    /// `is_needed` returns whether this node's own configuration needs the route.
    pub(super) fn in_layout(
        layout: &RingLayout,
        component: &str,
        signal: Signal,
        is_needed: impl FnOnce() -> bool,
    ) -> Self {
        match layout.default_route(component, signal.as_str()) {
            Some(true) => Self::On,
            Some(false) => Self::Off,
            None if !is_needed() => Self::Off,
            None if layout.supports(Feature::DefaultRouting) => Self::Undecided,
            None => Self::Unsupported,
        }
    }
}

impl<'a> MemberRoutes<'a> {
    /// The decision for each route that some member needs.
    pub(super) fn decide(&self) -> DefaultRoutes {
        let mut routes = DefaultRoutes::new();
        for (component, signals) in self.0.iter().flat_map(|(_, reports)| *reports) {
            for (signal, _) in signals.iter().filter(|(_, it)| !it.is_node_specific) {
                let decided = routes.entry(component.clone()).or_default();
                decided
                    .entry(signal.clone())
                    .or_insert_with(|| self.find_conflict(component, signal).is_none());
            }
        }
        routes
    }

    fn find_conflict(&self, component: &str, signal: &str) -> Option<RouteConflict<'a>> {
        let mut first_values = BTreeMap::new();
        for &(member, reports) in &self.0 {
            let Some(report) = reports.get(component).and_then(|it| it.get(signal)) else {
                continue;
            };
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
        None
    }

    /// The outcome of one of this node's plans in the ring that it uses.
    pub(super) fn status(&self, plan: &RoutePlan, layout: &RingLayout, view: &View) -> RouteStatus {
        let signal = plan.signal.as_str();
        let reason = match &plan.need {
            RouteNeed::Always => None,
            _ if layout.default_route(&plan.component, signal) == Some(true) => None,
            RouteNeed::Unneeded(reason) | RouteNeed::NodeSpecific(reason) => Some(reason.clone()),
            RouteNeed::ByDefault(values) => Some(self.explain(plan, values, view)),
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
                let argument = own.map_or("an argument of a later component", |it| &it.argument);
                format!(
                    "{argument} is particular to the node: it differs between {first} and {second}"
                )
            }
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
            argument: String::new(),
        });
        RouteNeed::ByDefault(values.collect())
    }

    #[test]
    fn report_of_many_receivers_is_small_and_still_compares_values() {
        let report = |last| {
            let values = (1..10).map(|it| (u64::MAX - it, u64::MAX / it));
            let values = Vec::from_iter(values.chain([(10, last)]));
            let plans = Vec::from_iter((0..200).map(|number| RoutePlan {
                component: format!("otelcol.receiver.otlp.team_{number}").into(),
                signal: Signal::Metrics,
                need: by_default(&values),
            }));
            report_routes(plans.iter())
        };
        let (first, other) = (report(1), report(2));
        let size = serde_json::to_string(&first).unwrap().len();
        assert!(size < 24 << 10, "{size}");

        for (second, expected) in [(&first, true), (&other, false)] {
            let routes = MemberRoutes(vec![("a", &first), ("b", second)]).decide();
            assert_eq!(routes["otelcol.receiver.otlp.team_0"]["metrics"], expected);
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
