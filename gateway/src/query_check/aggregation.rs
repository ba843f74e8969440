//! Checks the rules of `prometheus.aggregate`.

use aggregate::Aggregation;
use prometheus_pipeline::aggregate::{AggregationSettings, decode_rule};
use query_needs::{AggregationChange, MetricNameIndex, QuerySet, SeriesChange, SeriesSelector};
use syntax::Diagnostics;

use super::{LocatedRule, RuleEffect};
use crate::graph::InspectedComponent;

/// The rules that can match, each with its number.
#[derive(Default)]
struct EarlierRules {
    rules: Vec<(usize, AggregationChange)>,
    positions: MetricNameIndex<usize>,
}

impl EarlierRules {
    fn push(&mut self, number: usize, change: AggregationChange) {
        self.positions
            .insert(change.selector.names(), self.rules.len());
        self.rules.push((number, change));
    }
}

pub(super) fn check(
    component: &InspectedComponent<'_>,
    rules: &[LocatedRule<'_>],
    queries: Option<&QuerySet>,
    diagnostics: &mut Diagnostics,
) {
    let settings = AggregationSettings::decode(component);
    let mut earlier_rules = EarlierRules::default();
    for located in rules {
        let decoded = decode_rule(component, located.block).zip(settings.as_ref());
        let change = decoded.map(|(rule, settings)| AggregationChange {
            selector: SeriesSelector::from_iter(rule.matchers.iter().cloned()),
            rule,
            interval: settings.interval,
            delay: settings.delay,
            replica_label: settings.replica_label.clone(),
        });

        if let Some(change) = &change {
            if let Some(reason) = explain_unreachable(change, &earlier_rules) {
                let message = format!("{} can never match, because {reason}", located.name());
                diagnostics.push(located.warning(message));
                continue;
            }
            earlier_rules.push(located.number, change.clone());
        }
        if let Some(queries) = queries {
            let change = change.map(|it| RuleEffect::Change(SeriesChange::Aggregate(it).into()));
            let effect = change.unwrap_or_else(RuleEffect::of_unknown_value);
            located.report(&effect, queries, diagnostics);
        }
    }
}

fn explain_unreachable(later: &AggregationChange, earlier_rules: &EarlierRules) -> Option<String> {
    if later.selector.is_empty() {
        return Some("its matchers contradict each other".to_owned());
    }
    if later.selector.requires("quantile") {
        return Some("quantiles cannot be combined".to_owned());
    }

    // A histogram rule and any other rule each skip some series that the other one consumes.
    let is_histogram = |it: &AggregationChange| it.rule.aggregation == Aggregation::Histogram;
    let positions = earlier_rules
        .positions
        .find_candidates(later.selector.names());
    let mut candidates = positions.into_iter().map(|at| &earlier_rules.rules[at]);
    let (number, _) = candidates.find(|(_, earlier)| {
        !earlier.rule.keep_input
            && is_histogram(earlier) == is_histogram(later)
            && earlier.rule.covers_tenants_of(&later.rule)
            && earlier.selector.covers(&later.selector)
    })?;
    Some(format!(
        "rule {number} consumes all of its series; merge the two, or set keep_input in the first"
    ))
}
