//! A bounded index of which components saw which traces.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use protos::Span;

use super::{BatchEvent, BatchOutcome, TraceId, trace_id};
use crate::batch::{Batch, Payload};

/// At least this many of the most recent traces are retained, and at most twice as many (about 30
/// MB).
const TRACES_MAX: usize = 50_000;

/// Maximum components recorded per trace, which exceeds any realistic pipeline.
const STEPS_MAX: usize = 16;

/// A component that saw spans of a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpanObservation {
    /// The component ID.
    pub component: Arc<str>,
    /// When it last saw a span.
    pub at: SystemTime,
    /// The number of spans that it accepted.
    pub taken: u32,
    /// The number of spans that it forwarded.
    pub forwarded: u32,
    /// The number of spans that it refused.
    pub refused: u32,
    /// The component's most recent refusal, if it refused any of these spans.
    pub refusal: Option<String>,
    /// The number of spans that its backend accepted.
    pub delivered: u32,
    /// The number of spans that it dropped as a destination.
    pub dropped: u32,
    /// Why it last dropped spans from a request that contained this trace.
    pub drop_reason: Option<String>,
}

#[derive(Clone, Copy, Debug)]
struct TraceStep {
    /// The component's index.
    component: u32,
    /// Seconds since the Unix epoch.
    at: u32,
    taken: u32,
    forwarded: u32,
    refused: u32,
    delivered: u32,
    dropped: u32,
    /// An index into the drop reasons.
    drop_reason: Option<u16>,
    /// The sequence number of the first event.
    first: u64,
}

type Traces = HashMap<TraceId, Vec<TraceStep>>;

/// Two generations of traces. The older one is dropped as a whole, which avoids an LRU list.
#[derive(Debug, Default)]
pub(super) struct TraceIndex {
    since: Option<SystemTime>,
    components: Vec<Arc<str>>,
    /// Each component's most recent refusal.
    refusals: HashMap<u32, String>,
    drop_reasons: indexmap::IndexSet<String>,
    young: Traces,
    old: Traces,
}

impl TraceIndex {
    pub(super) fn begin(&mut self, now: SystemTime) {
        self.since = Some(now);
    }

    pub(super) fn since(&self) -> Option<SystemTime> {
        self.since
    }

    pub(super) fn add(&mut self, event: &BatchEvent, spans: HashMap<TraceId, u32>) {
        let known = self.components.iter();
        let mut known = known.map(|known| **known == *event.component);
        let component = known.position(|is_match| is_match).unwrap_or_else(|| {
            self.components.push(event.component.clone());
            self.components.len() - 1
        }) as u32;

        if let BatchOutcome::Refused(refusal) = &event.outcome {
            self.refusals.insert(component, refusal.clone());
        }
        let drop_reason = match &event.outcome {
            BatchOutcome::Dropped(reason) | BatchOutcome::PartlyDropped(reason) => {
                u16::try_from(self.drop_reasons.insert_full(reason.clone()).0).ok()
            }
            _ => None,
        };

        let at = event.at.duration_since(UNIX_EPOCH).unwrap_or_default();
        for (id, spans) in spans {
            let steps = self.steps(id);
            let index = steps.iter().position(|step| step.component == component);
            let index = match index {
                Some(index) => index,
                None if steps.len() >= STEPS_MAX => continue,
                None => {
                    steps.push(TraceStep {
                        component,
                        at: 0,
                        taken: 0,
                        forwarded: 0,
                        refused: 0,
                        delivered: 0,
                        dropped: 0,
                        drop_reason: None,
                        first: u64::MAX,
                    });
                    steps.len() - 1
                }
            };

            let step = &mut steps[index];
            step.at = step.at.max(at.as_secs() as u32);
            step.first = step.first.min(event.sequence);
            step.drop_reason = drop_reason.or(step.drop_reason);
            let count = match event.outcome {
                BatchOutcome::Taken => &mut step.taken,
                BatchOutcome::HandedOn => &mut step.forwarded,
                BatchOutcome::Refused(_) => &mut step.refused,
                BatchOutcome::Delivered => &mut step.delivered,
                BatchOutcome::Dropped(_) => &mut step.dropped,
                BatchOutcome::PartlyDropped(_) => continue,
            };
            *count = count.saturating_add(spans);
        }
    }

    fn steps(&mut self, id: TraceId) -> &mut Vec<TraceStep> {
        if !self.young.contains_key(&id) {
            let known = self.old.remove(&id).unwrap_or_default();
            if self.young.len() >= TRACES_MAX {
                self.old = std::mem::take(&mut self.young);
            }
            self.young.insert(id, known);
        }
        self.young.entry(id).or_default()
    }

    /// The components that saw a trace, in order of arrival.
    pub(super) fn observations(&self, id: &TraceId) -> Vec<SpanObservation> {
        let steps = self.young.get(id).or_else(|| self.old.get(id));
        let mut steps = steps.cloned().unwrap_or_default();
        steps.sort_by_key(|step| step.first);
        let observation = |step: TraceStep| SpanObservation {
            component: self.components[step.component as usize].clone(),
            at: UNIX_EPOCH + Duration::from_secs(step.at.into()),
            taken: step.taken,
            forwarded: step.forwarded,
            refused: step.refused,
            delivered: step.delivered,
            dropped: step.dropped,
            drop_reason: step
                .drop_reason
                .map(|index| self.drop_reasons[usize::from(index)].clone()),
            refusal: self
                .refusals
                .get(&step.component)
                .filter(|_| step.refused > 0)
                .cloned(),
        };
        steps.into_iter().map(observation).collect()
    }
}

/// Counts a batch's spans per trace. Returns `None` if it cannot be read.
pub(super) fn count_spans_by_trace(batch: &Batch) -> Option<HashMap<TraceId, u32>> {
    let Payload::Otlp(otlp) = &batch.payload else {
        return None;
    };
    let body = otlp.bytes().ok()?;
    let mut spans: HashMap<TraceId, u32> = HashMap::new();
    for resource in protos::resources(&body) {
        for entry in resource.scopes().flat_map(|scope| scope.entries()) {
            *spans.entry(trace_id(Span::new(entry))).or_default() += 1;
        }
    }
    Some(spans)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retains_recent_traces_within_the_bound() {
        let mut memory = TraceIndex::default();
        let id = |number: usize| (number as u128).to_be_bytes();
        let event = BatchEvent {
            component: Arc::from("a"),
            at: SystemTime::now(),
            sequence: 0,
            outcome: BatchOutcome::Taken,
        };
        for number in 0..3 * TRACES_MAX {
            memory.add(&event, HashMap::from([(id(number), 1)]));
        }
        assert!(memory.young.len() + memory.old.len() <= 2 * TRACES_MAX);
        assert_eq!(memory.observations(&id(2 * TRACES_MAX + 1)).len(), 1);
        assert!(memory.observations(&id(0)).is_empty());
    }
}
