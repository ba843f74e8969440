//! Runs one tenant's encoded spans through the samplers of a cluster, in simulated time.

use std::{
    ops::Range,
    time::{Duration, UNIX_EPOCH},
};

use engine::{batch::RequestMetadata, trace_tracker::TraceId};
use hashbrown::HashMap;
use prost::Message;
use protos::{
    StateCharge,
    otlp::{
        ExportTraceServiceRequest,
        common::v1::{AnyValue, KeyValue, any_value},
        resource::v1::Resource,
        trace::v1::{ResourceSpans, ScopeSpans, Span, Status},
    },
};
use rand::{Rng, SeedableRng, rngs::SmallRng};
use support::testing::decode;
use tokio::time::Instant;

use super::{
    super::{
        Arguments,
        arrival::SpanArrival,
        decision::decide_traces,
        policies::SamplingPolicies,
        probability::{ThresholdUpdate, write_thresholds},
        traces::{DecisionSettings, RecoveredDecisions, SpanOutcome, TraceTable},
    },
    AdaptiveSampler, BudgetContext, RatesSnapshot,
};

const START_SECOND: u64 = 1_800_000_000;

struct SimulatedNode {
    traces: TraceTable,
    sampler: AdaptiveSampler,
}

/// A span that was sent.
pub(super) struct SpanResult {
    pub(super) second: u64,
    pub(super) name: String,
    /// The outgoing trace state, if the span was sampled.
    pub(super) trace_state: Option<String>,
}

impl SpanResult {
    /// The number of spans that a backend counts for this one.
    pub(super) fn weight(&self) -> f64 {
        self.trace_state.as_ref().map_or(0.0, |state| {
            let (_, digits) = state.split_once("th:").unwrap();
            let rejected = u64::from_str_radix(digits, 16).unwrap() as f64;
            1.0 / (1.0 - rejected / 16_f64.powi(digits.len() as i32))
        })
    }
}

pub(super) struct Simulation {
    pub(super) random: SmallRng,
    pub(super) second: u64,
    /// The service name of the spans that are sent next.
    pub(super) service: &'static str,
    pub(super) results: Vec<SpanResult>,
    settings: DecisionSettings,
    policies: SamplingPolicies,
    nodes: Vec<SimulatedNode>,
    now: Instant,
    undecided: Vec<(u64, Span)>,
}

impl Simulation {
    pub(super) fn new(blocks: &str) -> Self {
        let arguments: Arguments =
            decode(&format!("decision_wait = \"1s\"\n{blocks}\noutput {{ }}")).unwrap();
        let (conditions, policies) = arguments.policies().unwrap();
        let mut simulation = Self {
            random: SmallRng::seed_from_u64(1),
            second: 0,
            service: "shop",
            results: Vec::new(),
            settings: arguments.rules(conditions),
            policies,
            nodes: Vec::new(),
            now: Instant::now(),
            undecided: Vec::new(),
        };
        simulation.resize(1);
        simulation
    }

    pub(super) fn resize(&mut self, nodes: usize) {
        self.nodes.resize_with(nodes, || SimulatedNode {
            traces: TraceTable::new(
                self.settings.clone(),
                RecoveredDecisions::default(),
                self.now,
            ),
            sampler: AdaptiveSampler::new(
                &self.settings,
                &RatesSnapshot::default(),
                StateCharge::default,
            ),
        });
    }

    pub(super) fn restart(&mut self) {
        for node in &mut self.nodes {
            let stored = node.sampler.snapshot().encode_to_vec();
            let snapshot = RatesSnapshot::decode(&*stored).unwrap();
            node.sampler = AdaptiveSampler::new(&self.settings, &snapshot, StateCharge::default);
        }
    }

    /// The first node's sampler.
    pub(super) fn sampler(&mut self) -> &mut AdaptiveSampler {
        &mut self.nodes[0].sampler
    }

    /// Returns root spans, `count` on average. Those named `error` have that status.
    pub(super) fn new_traces(&mut self, name: &str, count: f64) -> Vec<Span> {
        let count = (count + self.random.random::<f64>()) as usize;
        let new_span = |_| Span {
            trace_id: self.random.random::<u128>().to_be_bytes().to_vec(),
            name: name.to_owned(),
            trace_state: "ot=th:0".to_owned(),
            status: (name == "error").then(|| Status {
                code: 2,
                ..Status::default()
            }),
            ..Span::default()
        };
        (0..count).map(new_span).collect()
    }

    pub(super) fn send_traces(&mut self, name: &str, count: f64) {
        let spans = self.new_traces(name, count);
        self.send(spans);
    }

    pub(super) fn send(&mut self, spans: Vec<Span>) {
        let accepted_at = UNIX_EPOCH + Duration::from_secs(START_SECOND + self.second);
        let arrival = SpanArrival::new(accepted_at, &RequestMetadata::default());

        let mut shards = vec![Vec::new(); self.nodes.len()];
        for span in spans {
            shards[usize::from(span.trace_id[0]) % self.nodes.len()].push(span.clone());
            self.undecided.push((self.second, span));
        }
        for (node, shard) in self.nodes.iter_mut().zip(shards) {
            node.traces.ingest(
                wal::Position::from_sequence(1),
                &encode_spans(self.service, shard),
                arrival,
                self.now,
            );
        }
    }

    /// Advances by a second, and decides all traces.
    pub(super) fn tick(&mut self) {
        self.second += 1;
        self.now += Duration::from_secs(1);
        let context = BudgetContext {
            spans_per_second: None,
            nodes: self.nodes.len(),
            now: Duration::from_secs(START_SECOND + self.second),
        };

        let mut sampled = HashMap::new();
        for node in &mut self.nodes {
            node.sampler.set_context(context);
            node.traces.report_late_spans(&mut node.sampler);

            loop {
                let mut due = node.traces.due(self.now);
                if due.is_empty() {
                    break;
                }
                for (id, decision) in decide_traces(
                    &mut due,
                    &mut self.policies,
                    Some(&mut node.sampler),
                    self.now,
                ) {
                    node.traces
                        .remember(id, decision, context.now.as_secs() as u32);
                }
                due.retain(|(_, trace)| trace.end == Some(SpanOutcome::Forwarded));
                sampled.extend(due.iter().map(|(id, trace)| (*id, trace.threshold)));
            }
        }
        self.collect_results(&sampled);
    }

    fn collect_results(&mut self, sampled: &HashMap<TraceId, ThresholdUpdate>) {
        for (second, span) in self.undecided.drain(..) {
            let trace_state = sampled.contains_key(&span.trace_id[..]).then(|| {
                let body = encode_spans(self.service, vec![span.clone()]);
                let body = write_thresholds(&body, sampled).unwrap_or(body);
                let request = ExportTraceServiceRequest::decode(&*body).unwrap();
                request.resource_spans[0].scope_spans[0].spans[0]
                    .trace_state
                    .clone()
            });
            self.results.push(SpanResult {
                second,
                name: span.name,
                trace_state,
            });
        }
    }

    /// The spans whose name starts with `prefix`.
    pub(super) fn results_of(&self, prefix: &str) -> impl Iterator<Item = &SpanResult> {
        self.results
            .iter()
            .filter(move |span| span.name.starts_with(prefix))
    }

    pub(super) fn sampled_fraction(&self, prefix: &str) -> f64 {
        let sampled = self
            .results_of(prefix)
            .filter(|span| span.trace_state.is_some());
        sampled.count() as f64 / self.results_of(prefix).count() as f64
    }

    /// Checks every window of 60 seconds.
    #[track_caller]
    pub(super) fn assert_budget(&self, prefix: &str, seconds: Range<usize>, budget: f64) {
        let mut sampled = vec![0.0; seconds.end];
        for span in self.results_of(prefix) {
            sampled[span.second as usize] += f64::from(span.trace_state.is_some());
        }
        assert_each_minute(&sampled[seconds], budget);
    }

    #[track_caller]
    pub(super) fn assert_weighted_count(&self, prefix: &str, expected: usize) {
        let weights = || self.results_of(prefix).map(SpanResult::weight);
        let estimate: f64 = weights().sum();
        let variance: f64 = weights().map(|weight| weight * (weight - 1.0)).sum();
        let tolerance = 3.0 * variance.sqrt();
        assert!(
            (estimate - expected as f64).abs() <= tolerance,
            "{prefix}: {estimate} ± {tolerance}, not {expected}"
        );
    }
}

#[track_caller]
pub(super) fn assert_each_minute(sampled_per_second: &[f64], budget: f64) {
    assert!(sampled_per_second.len() >= 60);
    for (start, minute) in sampled_per_second.windows(60).enumerate() {
        let ratio = minute.iter().sum::<f64>() / (60.0 * budget);
        assert!(
            (0.9..=1.1).contains(&ratio),
            "{ratio} times the budget from second {start}: {minute:?}"
        );
    }
}

fn encode_spans(service: &str, spans: Vec<Span>) -> Vec<u8> {
    let attributes = vec![KeyValue {
        key: "service.name".to_owned(),
        value: Some(AnyValue {
            value: Some(any_value::Value::StringValue(service.to_owned())),
        }),
        ..KeyValue::default()
    }];
    let scope_spans = vec![ScopeSpans {
        spans,
        ..ScopeSpans::default()
    }];
    let resource_spans = vec![ResourceSpans {
        resource: Some(Resource {
            attributes,
            ..Resource::default()
        }),
        scope_spans,
        ..ResourceSpans::default()
    }];
    ExportTraceServiceRequest { resource_spans }.encode_to_vec()
}
