//! Where the spans of traces went lately, for people who miss one.
//!
//! ```text
//! ports --(while somebody asks)--> a few batches at most --> one task: ids --> Memory
//! ```
//!
//! Until somebody asks, a port looks at one flag and that is all. What passes from then on is read beside the flow; what
//! comes too fast is left out, and counted. Components that decide about whole traces are asked themselves.

mod memory;

use std::{
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use arc_swap::ArcSwapOption;
use futures::future::join_all;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout, timeout_at},
};

use self::memory::Memory;
pub use self::memory::Observation;
use crate::batch::{Batch, Payload, Refusal};

/// A trace, by its id: 16 bytes, filled with zeros where the sender has less.
pub type TraceId = [u8; 16];

/// The trace of a span.
pub fn trace_id(span: protos::Span<'_>) -> TraceId {
    let (mut id, found) = (TraceId::default(), span.trace_id());
    let length = found.len().min(id.len());
    id[..length].copy_from_slice(&found[..length]);
    id
}

/// For how long after the last question it is noted what passes: who looks for something asks again.
const NOTED_FOR: Duration = Duration::from_secs(3600);

/// Batches that wait to be read. Nobody's request is to wait for it, and they are not part of the memory budget.
const WAITING_MAX: usize = 64;

/// How long a component may take to answer: one that waits for its outputs cannot do it.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

/// What is known of where traces went. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Trail {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    is_on: AtomicBool,
    /// Where batches go while it is on.
    to: ArcSwapOption<mpsc::Sender<Passing>>,
    /// Until when it is on. Held while that changes.
    until: Mutex<Option<Instant>>,
    /// The order in which batches came to components.
    sequence: AtomicU64,
    /// Batches that were left out.
    missed: AtomicU64,
    memory: Mutex<Memory>,
    deciders: Mutex<Vec<(Arc<str>, mpsc::Sender<Question>)>>,
}

/// Spans that come to a component, or leave it.
struct Passing {
    course: Course,
    batch: Batch,
}

/// What happens to spans.
struct Course {
    component: Arc<str>,
    at: SystemTime,
    /// The place among all that is noted.
    sequence: u64,
    what: What,
}

/// What became of a batch.
enum What {
    Taken,
    Refused(String),
    HandedOn,
}

/// A batch on its way into a component.
pub(crate) struct Watched {
    batch: Batch,
    at: SystemTime,
    sequence: u64,
}

/// What somebody knows who decides about traces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It is not decided yet.
    Waits(String),
    /// It was handed on.
    Kept(String),
    /// It was not.
    Dropped(String),
}

/// Asks a component for a trace. Who knows nothing of it gives none.
pub struct Question {
    /// The trace.
    pub trace: TraceId,
    /// Where the answer goes.
    pub answer: oneshot::Sender<Option<Decision>>,
}

/// What was noted of a trace.
#[derive(Debug)]
pub struct Trace {
    /// Since when it is noted what passes.
    pub since: SystemTime,
    /// Batches that came too fast to be noted.
    pub missed: u64,
    /// The components that saw it, in their order.
    pub observations: Vec<Observation>,
    /// What components say that decide about traces; none of those that have not answered.
    pub decisions: Vec<(Arc<str>, Option<Decision>)>,
}

impl Trail {
    /// What is known of a trace. From now on what passes is noted.
    pub async fn ask(&self, trace: &TraceId) -> Trace {
        self.turn_on();
        let decisions = self.question(trace).await;
        let shared = &self.shared;
        let memory = shared.memory();
        Trace {
            since: memory.since().unwrap_or_else(SystemTime::now),
            missed: shared.missed.load(Ordering::Relaxed),
            observations: memory.observations(trace),
            decisions,
        }
    }

    /// Where a component that decides about traces is asked, as long as it keeps this.
    pub fn decider(&self, component: &Arc<str>) -> mpsc::Receiver<Question> {
        let (sender, receiver) = mpsc::channel(1);
        let mut deciders = self.shared.deciders();
        deciders.retain(|(_, known)| !known.is_closed());
        deciders.push((component.clone(), sender));
        receiver
    }

    async fn question(&self, trace: &TraceId) -> Vec<(Arc<str>, Option<Decision>)> {
        let deciders = self.shared.deciders().clone();
        let asked = deciders.into_iter().map(|(component, decider)| async move {
            let (answer, answered) = oneshot::channel();
            let question = Question {
                trace: *trace,
                answer,
            };
            let answer = async {
                decider.send(question).await.ok()?;
                answered.await.ok()
            };
            match timeout(ANSWER_WAIT, answer).await {
                Ok(Some(decision)) => decision.map(|known| (component, Some(known))),
                // It has ended.
                Ok(None) => None,
                Err(_) => Some((component, None)),
            }
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    fn turn_on(&self) {
        let shared = &self.shared;
        let mut until = shared.until();
        let was_on = until.replace(Instant::now() + NOTED_FOR).is_some();
        if was_on {
            return;
        }
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        shared.memory().begin(SystemTime::now());
        shared.missed.store(0, Ordering::Relaxed);
        shared.to.store(Some(Arc::new(sender)));
        shared.is_on.store(true, Ordering::Relaxed);
        tokio::spawn(shared.clone().note(receiver));
    }

    /// Spans that come to a component, if anybody wants to know.
    pub(crate) fn watch(&self, batch: &Batch) -> Option<Watched> {
        let is_wanted = self.shared.is_on.load(Ordering::Relaxed)
            && matches!(&batch.payload, Payload::Otlp(otlp) if otlp.signal() == protos::Signal::Traces);
        is_wanted.then(|| {
            let mut batch = batch.clone();
            batch.context.reservation = None;
            Watched {
                batch,
                at: SystemTime::now(),
                sequence: self.shared.sequence.fetch_add(1, Ordering::Relaxed),
            }
        })
    }

    /// Notes what a component did with spans that came to it.
    pub(crate) fn took(&self, component: &Arc<str>, watched: Watched, refusal: Option<&Refusal>) {
        let what = match refusal {
            None => What::Taken,
            Some(refusal) => What::Refused(refusal.message.to_string()),
        };
        self.pass(component, watched, what);
    }

    /// Notes spans that a component hands on.
    pub(crate) fn hands_on(&self, component: &Arc<str>, batch: &Batch) {
        if let Some(watched) = self.watch(batch) {
            self.pass(component, watched, What::HandedOn);
        }
    }

    fn pass(&self, component: &Arc<str>, watched: Watched, what: What) {
        let passing = Passing {
            course: Course {
                component: component.clone(),
                at: watched.at,
                sequence: watched.sequence,
                what,
            },
            batch: watched.batch,
        };
        let to = self.shared.to.load();
        if let Some(to) = &*to
            && to.try_send(passing).is_err()
        {
            self.shared.missed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Shared {
    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn until(&self) -> MutexGuard<'_, Option<Instant>> {
        self.until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn deciders(&self) -> MutexGuard<'_, Vec<(Arc<str>, mpsc::Sender<Question>)>> {
        self.deciders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes what passes until nobody has asked for long.
    async fn note(self: Arc<Self>, mut passing: mpsc::Receiver<Passing>) {
        loop {
            let until = self.until().unwrap_or_else(Instant::now);
            if let Ok(Some(passing)) = timeout_at(until, passing.recv()).await {
                let shared = self.clone();
                // To inflate and read a large batch takes milliseconds, which others would wait.
                let _ = tokio::task::spawn_blocking(move || shared.read(&passing)).await;
            }
            let mut until = self.until();
            if until.is_none_or(|until| until <= Instant::now()) {
                self.is_on.store(false, Ordering::Relaxed);
                self.to.store(None);
                *self.memory() = Memory::default();
                *until = None;
                return;
            }
        }
    }

    fn read(&self, passing: &Passing) {
        if let Some(spans) = memory::traces(&passing.batch) {
            self.memory().add(&passing.course, spans);
        }
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Shared({:?})", self.is_on)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::batch::{Context, Otlp};

    /// Spans of traces with these numbers.
    fn batch(traces: &[u8]) -> Batch {
        let spans = traces.iter().map(|trace| {
            serde_json::json!({ "traceId": format!("{trace:02x}").repeat(16), "spanId": "0b".repeat(8), "name": "x" })
        });
        let spans: Vec<_> = spans.collect();
        let text = serde_json::json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] })
            .to_string();
        let budget = protos::Budget::for_bodies(text.len() as u64);
        let signal = protos::Signal::Traces;
        let body: Bytes = protos::json::to_protobuf(signal, text.as_bytes(), &budget)
            .unwrap()
            .into();
        Batch {
            context: Context::default(),
            payload: Payload::Otlp(Otlp::plain(signal, traces.len() as u64, body)),
        }
    }

    #[tokio::test]
    async fn nothing_is_noted_until_somebody_asks() {
        let (trail, component) = (Trail::default(), Arc::from("a.b.c"));
        assert!(trail.watch(&batch(&[1])).is_none());
        assert!(trail.ask(&[1; 16]).await.observations.is_empty());
        for traces in [&[1, 1, 2][..], &[3]] {
            let watched = trail.watch(&batch(traces)).unwrap();
            trail.hands_on(&component, &batch(&traces[..1]));
            trail.took(&component, watched, None);
        }
        let watched = trail.watch(&batch(&[1])).unwrap();
        let refusal = Refusal::unavailable("full", "no room");
        trail.took(&Arc::from("d"), watched, Some(&refusal));
        let seen = loop {
            let trace = trail.ask(&[1; 16]).await;
            if trace.observations.len() == 2 {
                break trace.observations;
            }
            tokio::task::yield_now().await;
        };
        let counts = |seen: &Observation| (seen.taken, seen.handed_on, seen.refused);
        assert_eq!(
            (&*seen[0].component, counts(&seen[0])),
            ("a.b.c", (2, 1, 0))
        );
        assert_eq!((&*seen[1].component, counts(&seen[1])), ("d", (0, 0, 1)));
        assert_eq!(seen[1].refusal.as_deref(), Some("no room"));
    }

    #[tokio::test(start_paused = true)]
    async fn it_ends_when_nobody_asks_any_more() {
        let trail = Trail::default();
        trail.ask(&[1; 16]).await;
        assert!(trail.watch(&batch(&[1])).is_some());
        tokio::time::sleep(NOTED_FOR + Duration::from_secs(1)).await;
        assert!(trail.watch(&batch(&[1])).is_none());
        trail.ask(&[1; 16]).await;
        assert!(trail.watch(&batch(&[1])).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn who_decides_about_traces_is_asked() {
        let trail = Trail::default();
        let mut knows = trail.decider(&Arc::from("knows"));
        let _silent = trail.decider(&Arc::from("silent"));
        drop(trail.decider(&Arc::from("gone")));
        let kept = Decision::Kept("policy x".to_owned());
        let answer = async {
            let question = knows.recv().await.unwrap();
            assert_eq!(question.trace, [7; 16]);
            question.answer.send(Some(kept.clone())).unwrap();
        };
        let (trace, ()) = tokio::join!(trail.ask(&[7; 16]), answer);
        let expected: [(Arc<str>, Option<Decision>); 2] = [
            ("knows".into(), Some(kept.clone())),
            ("silent".into(), None),
        ];
        assert_eq!(trace.decisions, expected);
    }
}
