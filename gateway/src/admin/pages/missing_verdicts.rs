//! Follows the label sets that components have received to each destination, for the "Why missing?"
//! page.
//!
//! Relabeling and aggregation depend only on labels, so their results are computed. After any other
//! component, only a label set that was seen again counts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use prometheus_pipeline::aggregate::find_consuming_rule;
use protos::prometheus::{self, LabelSet, NAME};
use tokio::time::Instant;
use ui::{DataOutcome, DataVerdict};

use super::missing_routes::{DataRoutes, EndpointRoute, RouteStep};
use crate::{
    admin::details::redacted_labels,
    batch::Labels,
    label_sets::{DataSearch, SeenLabelSet},
    relabel::{RelabelRules, RelabelScratch},
};

/// The ID of a destination, and the index of one of its endpoints.
type EndpointKey<'a> = (&'a str, usize);

/// The key for data that can reach no destination.
const NO_DESTINATION: EndpointKey<'static> = ("", 0);

/// The outcome of one path. If several lead to an endpoint, the greatest finding applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PathFinding<'a> {
    outcome: DataOutcome,
    /// The component that has the rule, or else the last one that received the label set.
    component: &'a str,
    /// The index of the rule.
    rule: Option<usize>,
}

impl<'a> PathFinding<'a> {
    fn of_rule(outcome: DataOutcome, component: &'a str, rule: usize) -> Self {
        Self {
            outcome,
            component,
            rule: Some(rule),
        }
    }
}

/// A label set on its way to a component.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PathState<'a> {
    labels: Labels,
    /// The rule since which the labels no longer match the search.
    mismatch: Option<PathFinding<'a>>,
}

/// The result of a list of relabeling rules.
enum RelabelResult<'a> {
    /// The labels match the search neither before nor after the rules.
    Unrelated,
    Dropped(PathFinding<'a>),
    Kept(PathState<'a>),
}

/// Returns the outcomes of the matching label sets, by signal and destination.
pub(super) fn find_verdicts(
    routes: &DataRoutes,
    search: &DataSearch,
    seen: &[(Arc<str>, Vec<SeenLabelSet>)],
) -> Vec<DataVerdict> {
    let mut tracers = BTreeMap::new();
    for (component, sets) in seen {
        for set in sets {
            let tracer = tracers
                .entry((set.signal, &set.labels, &set.tenant))
                .or_insert_with(|| PathTracer::new(routes, search, set));
            tracer.seen_at.insert(&**component);
            tracer.last_seen = tracer.last_seen.max(set.last_seen);
        }
    }

    let mut verdicts = BTreeMap::new();
    for mut tracer in tracers.into_values() {
        tracer.follow_all();
        for (&endpoint, &finding) in &tracer.findings {
            let verdict = verdicts
                .entry((tracer.set.signal, endpoint, finding))
                .or_insert_with(|| tracer.describe(endpoint, finding));
            let age_seconds = tracer.last_seen.elapsed().as_secs();
            verdict.add_evidence([tracer.set.tenant.to_string()], age_seconds);
        }
    }
    verdicts.into_values().collect()
}

/// Follows one label set of one tenant from every component that has received it.
struct PathTracer<'a> {
    routes: &'a DataRoutes,
    search: &'a DataSearch,
    set: &'a SeenLabelSet,
    seen_at: BTreeSet<&'a str>,
    last_seen: Instant,
    findings: BTreeMap<EndpointKey<'a>, PathFinding<'a>>,
}

impl<'a> PathTracer<'a> {
    fn new(routes: &'a DataRoutes, search: &'a DataSearch, set: &'a SeenLabelSet) -> Self {
        Self {
            routes,
            search,
            set,
            seen_at: BTreeSet::new(),
            last_seen: set.last_seen,
            findings: BTreeMap::new(),
        }
    }

    fn labels(&self) -> Labels {
        prometheus::Labels::new(&self.set.labels).iter().collect()
    }

    fn follow_all(&mut self) {
        let start = PathState {
            labels: self.labels(),
            mismatch: None,
        };
        for origin in self.seen_at.clone() {
            let mut visited = BTreeSet::new();
            let mut pending = vec![(origin, start.clone())];
            while let Some((id, state)) = pending.pop() {
                // Such a component is an origin itself.
                let is_seen_again = id != origin && state == start && self.seen_at.contains(id);
                if !is_seen_again && visited.insert((id, state.clone())) {
                    pending.extend(self.pass(origin, id, state));
                }
            }
        }
    }

    /// Applies one component, and returns its consumers with their input.
    fn pass(
        &mut self,
        origin: &'a str,
        id: &'a str,
        mut state: PathState<'a>,
    ) -> Vec<(&'a str, PathState<'a>)> {
        let routes = self.routes;
        let Some(route) = routes.get(id) else {
            return Vec::new();
        };
        let consumers = Vec::from_iter(route.consumers(self.set.signal));
        let unknown = PathFinding {
            outcome: DataOutcome::Unknown,
            component: origin,
            rule: None,
        };

        match &route.step {
            RouteStep::Destination {
                external_labels,
                endpoints,
            } => {
                for (name, value) in external_labels {
                    if state.labels.get(name).is_none() {
                        state.labels.set(name, value);
                    }
                }
                self.deliver(origin, id, endpoints, &state);
                return Vec::new();
            }
            RouteStep::Relabel(rules) => match self.relabel(id, rules, &state) {
                RelabelResult::Unrelated => return Vec::new(),
                RelabelResult::Dropped(finding) => {
                    self.record_after(id, finding);
                    return Vec::new();
                }
                RelabelResult::Kept(output) => state = output,
            },
            _ if !self.is_related(&state) => return Vec::new(),
            RouteStep::Aggregate(port) => {
                let (tenant, is_native) = (self.set.tenant.as_str(), self.set.is_native_histogram);
                if let Some((rule, labels)) =
                    find_consuming_rule(port, tenant, &state.labels, is_native)
                {
                    let finding = PathFinding::of_rule(DataOutcome::Aggregated, id, rule);
                    let is_match = self.search.matches(labels.iter());
                    let mismatch = state.mismatch.or(Some(finding)).filter(|_| !is_match);
                    state = PathState { labels, mismatch };
                }
            }
            RouteStep::Unpredictable if consumers.is_empty() => {}
            RouteStep::Unpredictable => {
                for consumer in consumers {
                    if id != origin || !self.seen_at.contains(consumer) {
                        self.record_after(consumer, state.mismatch.unwrap_or(unknown));
                    }
                }
                return Vec::new();
            }
        }

        if consumers.is_empty() {
            self.record(NO_DESTINATION, state.mismatch.unwrap_or(unknown));
        }
        consumers
            .into_iter()
            .map(|id| (id, state.clone()))
            .collect()
    }

    fn deliver(
        &mut self,
        origin: &'a str,
        id: &'a str,
        endpoints: &[EndpointRoute],
        state: &PathState<'a>,
    ) {
        let passed = PathFinding {
            outcome: if id == origin {
                DataOutcome::Arrives
            } else {
                DataOutcome::Expected
            },
            component: origin,
            rule: None,
        };
        for (index, endpoint) in endpoints.iter().enumerate() {
            match self.relabel(id, &endpoint.rules, state) {
                RelabelResult::Unrelated => {}
                RelabelResult::Dropped(finding) => self.record((id, index), finding),
                RelabelResult::Kept(output) => {
                    self.record((id, index), output.mismatch.unwrap_or(passed))
                }
            }
        }
    }

    /// Whether the labels match the search, or did so earlier.
    fn is_related(&self, state: &PathState<'a>) -> bool {
        state.mismatch.is_some() || self.search.matches(state.labels.iter())
    }

    fn relabel(
        &self,
        id: &'a str,
        rules: &RelabelRules,
        input: &PathState<'a>,
    ) -> RelabelResult<'a> {
        let mut scratch = RelabelScratch::default();
        let mut set = LabelSet::from_iter(input.labels.iter());
        // The search may name a label that the rules add.
        if !self.is_related(input) {
            let mut output = set.clone();
            rules.apply(&mut output, &mut scratch);
            if !self.search.matches(output.iter()) {
                return RelabelResult::Unrelated;
            }
        }

        let mut mismatch = input.mismatch;
        for (index, rule) in rules.iter().enumerate() {
            if !rule.apply(&mut set, &mut scratch) {
                return RelabelResult::Dropped(PathFinding::of_rule(
                    DataOutcome::Dropped,
                    id,
                    index,
                ));
            }
            let finding = PathFinding::of_rule(DataOutcome::Relabeled, id, index);
            mismatch = mismatch
                .or(Some(finding))
                .filter(|_| !self.search.matches(set.iter()));
        }
        let labels: Labels = set.iter().filter(|(_, value)| !value.is_empty()).collect();
        match rules.iter().count().checked_sub(1) {
            Some(last) if labels.is_empty() => {
                RelabelResult::Dropped(PathFinding::of_rule(DataOutcome::Dropped, id, last))
            }
            _ => RelabelResult::Kept(PathState { labels, mismatch }),
        }
    }

    /// Records a finding for every endpoint that a component leads to.
    fn record_after(&mut self, id: &'a str, finding: PathFinding<'a>) {
        let routes = self.routes;
        let endpoints = routes.endpoints_after(id, self.set.signal);
        if endpoints.is_empty() {
            self.record(NO_DESTINATION, finding);
        }
        for endpoint in endpoints {
            self.record(endpoint, finding);
        }
    }

    fn record(&mut self, endpoint: EndpointKey<'a>, finding: PathFinding<'a>) {
        let best = self.findings.entry(endpoint).or_insert(finding);
        *best = finding.max(*best);
    }

    fn describe(
        &self,
        (destination, index): EndpointKey<'a>,
        finding: PathFinding<'a>,
    ) -> DataVerdict {
        let endpoint = self
            .routes
            .get(destination)
            .and_then(|route| route.endpoints().get(index));
        let rule_texts = if finding.component == destination {
            endpoint.map(|endpoint| &endpoint.rule_texts)
        } else {
            self.routes
                .get(finding.component)
                .map(|route| &route.rule_texts)
        };
        let rule = finding
            .rule
            .zip(rule_texts)
            .and_then(|(rule, texts)| texts.get(rule));

        // Other values are telemetry, which only live debugging may show.
        let labels = self.labels();
        let service = labels.service().map_or("service.name", |(name, _)| name);
        let example = labels.iter().filter(|(name, value)| {
            let mut selectors = self.search.selectors.iter();
            [NAME, "service.name", service].contains(name)
                || selectors.any(|selector| selector.requires(name, value))
        });
        DataVerdict {
            signal: self.set.signal.to_string(),
            destination: destination.to_owned(),
            endpoint: endpoint.map(|it| it.name.clone()).unwrap_or_default(),
            outcome: finding.outcome,
            component: finding.component.to_owned(),
            rule_number: finding.rule.map_or(0, |rule| rule + 1),
            rule: Vec::from_iter(rule.cloned()),
            example: redacted_labels(example),
            tenants: BTreeSet::new(),
            age_seconds: u64::MAX,
        }
    }
}
