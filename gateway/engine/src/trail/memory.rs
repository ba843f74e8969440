//! Which components saw which traces, in bounded memory.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use protos::Span;

use super::{Course, TraceId, What, trace_id};
use crate::batch::{Batch, Payload};

/// Traces that are remembered at least, those that came last; twice as many at most, which are about 20 MB.
const TRACES_MAX: usize = 50_000;

/// Components that are remembered of a trace: more than stand behind each other anywhere.
const STEPS_MAX: usize = 16;

/// A component that saw spans of a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// Its id.
    pub component: Arc<str>,
    /// When it saw one last.
    pub at: SystemTime,
    /// Spans that it took.
    pub taken: u32,
    /// Spans that it handed on.
    pub handed_on: u32,
    /// Spans that it refused.
    pub refused: u32,
    /// Why it refused something last, if it has refused any of these.
    pub refusal: Option<String>,
}

#[derive(Clone, Copy, Debug)]
struct Step {
    /// The number of the component.
    component: u32,
    /// Seconds since 1970.
    at: u32,
    taken: u32,
    handed_on: u32,
    refused: u32,
    /// When the first came, among all that is noted.
    first: u64,
}

type Traces = HashMap<TraceId, Vec<Step>>;

/// What was noted. Of two halves the older is forgotten as a whole, so that there is no list to keep in order.
#[derive(Debug, Default)]
pub(super) struct Memory {
    since: Option<SystemTime>,
    components: Vec<Arc<str>>,
    /// Why each of them refused something last.
    refusals: HashMap<u32, String>,
    young: Traces,
    old: Traces,
}

impl Memory {
    pub(super) fn begin(&mut self, now: SystemTime) {
        self.since = Some(now);
    }

    pub(super) fn since(&self) -> Option<SystemTime> {
        self.since
    }

    pub(super) fn add(&mut self, passing: &Course, spans: HashMap<TraceId, u32>) {
        let known = self.components.iter();
        let mut known = known.map(|known| **known == *passing.component);
        let component = known.position(|is_it| is_it).unwrap_or_else(|| {
            self.components.push(passing.component.clone());
            self.components.len() - 1
        }) as u32;
        if let What::Refused(why) = &passing.what {
            self.refusals.insert(component, why.clone());
        }
        let at = passing.at.duration_since(UNIX_EPOCH).unwrap_or_default();
        for (id, spans) in spans {
            let steps = self.steps(id);
            let place = steps.iter().position(|step| step.component == component);
            let place = match place {
                Some(place) => place,
                None if steps.len() >= STEPS_MAX => continue,
                None => {
                    steps.push(Step {
                        component,
                        at: 0,
                        taken: 0,
                        handed_on: 0,
                        refused: 0,
                        first: u64::MAX,
                    });
                    steps.len() - 1
                }
            };
            let step = &mut steps[place];
            step.at = step.at.max(at.as_secs() as u32);
            step.first = step.first.min(passing.sequence);
            let count = match passing.what {
                What::Taken => &mut step.taken,
                What::HandedOn => &mut step.handed_on,
                What::Refused(_) => &mut step.refused,
            };
            *count = count.saturating_add(spans);
        }
    }

    fn steps(&mut self, id: TraceId) -> &mut Vec<Step> {
        if !self.young.contains_key(&id) {
            let known = self.old.remove(&id).unwrap_or_default();
            if self.young.len() >= TRACES_MAX {
                self.old = std::mem::take(&mut self.young);
            }
            self.young.insert(id, known);
        }
        self.young.entry(id).or_default()
    }

    /// The components that saw a trace, in the order in which it came to them.
    pub(super) fn observations(&self, id: &TraceId) -> Vec<Observation> {
        let steps = self.young.get(id).or_else(|| self.old.get(id));
        let mut steps = steps.cloned().unwrap_or_default();
        steps.sort_by_key(|step| step.first);
        let observation = |step: Step| Observation {
            component: self.components[step.component as usize].clone(),
            at: UNIX_EPOCH + Duration::from_secs(step.at.into()),
            taken: step.taken,
            handed_on: step.handed_on,
            refused: step.refused,
            refusal: self
                .refusals
                .get(&step.component)
                .filter(|_| step.refused > 0)
                .cloned(),
        };
        steps.into_iter().map(observation).collect()
    }
}

/// How many spans a batch has of each trace; none if it cannot be read.
pub(super) fn traces(batch: &Batch) -> Option<HashMap<TraceId, u32>> {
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
    fn the_last_traces_are_remembered_and_not_many_more() {
        let mut memory = Memory::default();
        let id = |number: usize| (number as u128).to_be_bytes();
        let passing = Course {
            component: Arc::from("a"),
            at: SystemTime::now(),
            sequence: 0,
            what: What::Taken,
        };
        for number in 0..3 * TRACES_MAX {
            memory.add(&passing, HashMap::from([(id(number), 1)]));
        }
        assert!(memory.young.len() + memory.old.len() <= 2 * TRACES_MAX);
        assert_eq!(memory.observations(&id(2 * TRACES_MAX + 1)).len(), 1);
        assert!(memory.observations(&id(0)).is_empty());
    }
}
