//! Tracks which components recently handled each trace, to troubleshoot missing traces.
//!
//! Tracking starts with the first query; until then a port only checks a flag. Batches are read off
//! the request path, and are skipped and counted if they arrive too fast. Components that sample
//! whole traces are queried directly.
//!
//! ```text
//! ports --(while tracking)--> bounded queue --> one task extracts trace IDs --> TraceIndex
//! ```

mod memory;

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use arc_swap::ArcSwapOption;
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout, timeout_at},
};

pub use self::memory::SpanObservation;
use self::memory::TraceIndex;
use crate::{
    batch::{Batch, Payload, Refusal, Signal, component_of},
    ledger::is_transfer,
};

/// A 16-byte trace ID. Shorter IDs are padded with zeros.
pub type TraceId = [u8; 16];

/// The trace ID of a span.
pub fn trace_id(span: protos::Span<'_>) -> TraceId {
    pad_id(span.trace_id())
}

/// The trace ID of a log record, unless it is missing or consists of zeros.
pub fn log_trace_id(record: protos::LogRecord<'_>) -> Option<TraceId> {
    let found = record.trace_id();
    let id = TraceId::try_from(found).unwrap_or_else(|_| pad_id(found));
    (id != TraceId::default()).then_some(id)
}

fn pad_id(found: &[u8]) -> TraceId {
    let mut id = TraceId::default();
    let length = found.len().min(id.len());
    id[..length].copy_from_slice(&found[..length]);
    id
}

/// How long tracking continues after the last query.
const TRACKING_PERIOD: Duration = Duration::from_secs(3600);

/// Maximum batches waiting to be read. They never block a request and are outside the memory
/// budget.
const WAITING_MAX: usize = 64;

/// How long a component may take to answer a query. It cannot answer while it is blocked on its
/// outputs.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Tracks recent traces. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct TraceTracker {
    shared: Arc<TrackerState>,
}

#[derive(Default)]
struct TrackerState {
    is_on: AtomicBool,
    /// The queue of batches, while tracking is on.
    to: ArcSwapOption<mpsc::Sender<QueuedBatch>>,
    /// When tracking ends. Locked while it is switched on or off.
    until: Mutex<Option<Instant>>,
    /// Orders the arrivals of batches at components.
    sequence: AtomicU64,
    /// The number of skipped batches.
    missed: AtomicU64,
    memory: Mutex<TraceIndex>,
    deciders: Mutex<Vec<(Arc<str>, mpsc::Sender<SamplerQuery>)>>,
}

/// A batch entering or leaving a component.
struct QueuedBatch {
    event: BatchEvent,
    batch: Batch,
}

/// What happened to a batch at a component.
struct BatchEvent {
    component: Arc<str>,
    at: SystemTime,
    /// The position among all events.
    sequence: u64,
    outcome: BatchOutcome,
}

/// The outcome of a batch.
enum BatchOutcome {
    Taken,
    Refused(String),
    HandedOn,
    /// The backend accepted all spans.
    Delivered,
    /// A destination dropped all spans, for this reason.
    Dropped(String),
    /// A destination dropped some spans, which may belong to any trace of the batch.
    PartlyDropped(String),
}

/// A batch that is entering a component.
pub(crate) struct TrackedBatch {
    batch: Batch,
    at: SystemTime,
    sequence: u64,
}

/// A sampler's decision about a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SamplingDecision {
    /// The decision is pending.
    Waits(String),
    /// The trace was sampled and forwarded.
    Kept(String),
    /// The trace was dropped.
    Dropped(String),
    /// Logs of the trace have left this node, which need not know the decision.
    Logs {
        /// Where they went.
        text: String,
        /// Whether all went to the output for sampled traces.
        are_kept: bool,
    },
}

/// A query to a sampler, which responds with `None` if it does not know the trace.
pub struct SamplerQuery {
    /// The trace ID.
    pub trace: TraceId,
    /// The channel for the response.
    pub reply: oneshot::Sender<Option<SamplingDecision>>,
}

/// What is known about a trace.
#[derive(Debug)]
pub struct TraceHistory {
    /// When tracking started.
    pub since: SystemTime,
    /// The number of batches that were skipped because they arrived too fast.
    pub missed: u64,
    /// The components that saw the trace, in order.
    pub observations: Vec<SpanObservation>,
    /// The samplers' decisions; `None` for a sampler that did not respond.
    pub decisions: Vec<(Arc<str>, Option<SamplingDecision>)>,
}

impl TraceTracker {
    /// Looks up a trace, and starts or extends tracking.
    pub async fn search(&self, trace: &TraceId) -> TraceHistory {
        self.turn_on();
        let decisions = self.query_samplers(trace).await;
        let shared = &self.shared;
        let memory = shared.memory();
        TraceHistory {
            since: memory.since().unwrap_or_else(SystemTime::now),
            missed: shared.missed.load(Ordering::Relaxed),
            observations: memory.observations(trace),
            decisions,
        }
    }

    /// Registers a sampler, which receives queries until it drops the receiver.
    pub fn register_sampler(&self, component: &Arc<str>) -> mpsc::Receiver<SamplerQuery> {
        let (sender, receiver) = mpsc::channel(1);
        let mut deciders = self.shared.deciders();
        // Pruning only before the list grows keeps the cost per tenant constant.
        if deciders.len() == deciders.capacity() {
            deciders.retain(|(_, known)| !known.is_closed());
        }
        deciders.push((component.clone(), sender));
        receiver
    }

    async fn query_samplers(&self, trace: &TraceId) -> Vec<(Arc<str>, Option<SamplingDecision>)> {
        let deciders = self.shared.deciders().clone();
        let queries = deciders.into_iter().map(|(component, decider)| async move {
            let (reply, response) = oneshot::channel();
            let query = SamplerQuery {
                trace: *trace,
                reply,
            };
            let exchange = async {
                decider.send(query).await.ok()?;
                response.await.ok()
            };
            match timeout(QUERY_TIMEOUT, exchange).await {
                Ok(Some(decision)) => decision.map(|known| (component, Some(known))),
                // The component has stopped.
                Ok(None) => None,
                Err(_) => Some((component, None)),
            }
        });
        join_all(queries).await.into_iter().flatten().collect()
    }

    fn turn_on(&self) {
        let shared = &self.shared;
        let mut until = shared.until();
        let was_on = until.replace(Instant::now() + TRACKING_PERIOD).is_some();
        if was_on {
            return;
        }
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        shared.memory().begin(SystemTime::now());
        shared.missed.store(0, Ordering::Relaxed);
        shared.to.store(Some(Arc::new(sender)));
        shared.is_on.store(true, Ordering::Relaxed);
        crate::task::spawn(shared.clone().record(receiver));
    }

    /// Captures an incoming batch of spans if tracking is on.
    pub(crate) fn watch(&self, batch: &Batch) -> Option<TrackedBatch> {
        let is_wanted = self.shared.is_on.load(Ordering::Relaxed)
            && matches!(&batch.payload, Payload::Otlp(otlp) if otlp.signal() == protos::Signal::Traces);
        is_wanted.then(|| {
            let mut batch = batch.clone();
            batch.context.reservation = None;
            TrackedBatch {
                batch,
                at: SystemTime::now(),
                sequence: self.shared.sequence.fetch_add(1, Ordering::Relaxed),
            }
        })
    }

    /// Records whether a component accepted a batch.
    pub(crate) fn record_consumed(
        &self,
        component: &Arc<str>,
        watched: TrackedBatch,
        refusal: Option<&Refusal>,
    ) {
        let outcome = match refusal {
            None => BatchOutcome::Taken,
            Some(refusal) => BatchOutcome::Refused(refusal.message.to_string()),
        };
        self.pass(component, watched, outcome);
    }

    /// Records a batch that a component forwards.
    pub(crate) fn record_forwarded(&self, component: &Arc<str>, batch: &Batch) {
        if let Some(watched) = self.watch(batch) {
            self.pass(component, watched, BatchOutcome::HandedOn);
        }
    }

    /// Whether outcomes of this signal are being recorded.
    pub(crate) fn is_tracking(&self, signal: Signal) -> bool {
        signal == Signal::Traces && self.shared.is_on.load(Ordering::Relaxed)
    }

    /// Records that a destination delivered a batch, except for the items in `dropped`, which are
    /// counted by ledger reason.
    pub fn record_outcome(&self, destination: &str, batch: &Batch, dropped: &[(&str, u64)]) {
        let Some(tracked) = self.watch(batch) else {
            return;
        };

        let losses = dropped.iter().filter(|(reason, _)| !is_transfer(reason));
        let lost: u64 = losses.clone().map(|(_, items)| items).sum();
        let reasons = losses
            .map(|(reason, _)| *reason)
            .collect::<Vec<_>>()
            .join(", ");
        let outcome = match lost {
            0 if dropped.is_empty() => BatchOutcome::Delivered,
            // The queue that has the items now records their outcome.
            0 => return,
            lost if lost >= batch.items() => BatchOutcome::Dropped(reasons),
            _ => BatchOutcome::PartlyDropped(reasons),
        };
        self.pass(&component_of(destination).into(), tracked, outcome);
    }

    fn pass(&self, component: &Arc<str>, watched: TrackedBatch, outcome: BatchOutcome) {
        let queued = QueuedBatch {
            event: BatchEvent {
                component: component.clone(),
                at: watched.at,
                sequence: watched.sequence,
                outcome,
            },
            batch: watched.batch,
        };
        let to = self.shared.to.load();
        if let Some(to) = &*to
            && to.try_send(queued).is_err()
        {
            self.shared.missed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl TrackerState {
    fn memory(&self) -> MutexGuard<'_, TraceIndex> {
        self.memory.lock()
    }

    fn until(&self) -> MutexGuard<'_, Option<Instant>> {
        self.until.lock()
    }

    fn deciders(&self) -> MutexGuard<'_, Vec<(Arc<str>, mpsc::Sender<SamplerQuery>)>> {
        self.deciders.lock()
    }

    /// Records batches until tracking expires.
    async fn record(self: Arc<Self>, mut batches: mpsc::Receiver<QueuedBatch>) {
        loop {
            let until = self.until().unwrap_or_else(Instant::now);
            if let Ok(Some(batches)) = timeout_at(until, batches.recv()).await {
                let shared = self.clone();
                // Decompressing and parsing a large batch would block the runtime for milliseconds.
                let _ = crate::task::run_blocking(move || shared.read(&batches)).await;
            }
            let mut until = self.until();
            if until.is_none_or(|until| until <= Instant::now()) {
                self.is_on.store(false, Ordering::Relaxed);
                self.to.store(None);
                *self.memory() = TraceIndex::default();
                *until = None;
                return;
            }
        }
    }

    fn read(&self, queued: &QueuedBatch) {
        if let Some(spans) = memory::count_spans_by_trace(&queued.batch) {
            self.memory().add(&queued.event, spans);
        }
    }
}

impl fmt::Debug for TrackerState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "TrackerState({:?})", self.is_on)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::batch::{BatchContext, OtlpPayload};

    /// A batch with one span for each of these trace IDs.
    fn spans_batch(traces: &[u8]) -> Batch {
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
            context: BatchContext::default(),
            payload: Payload::Otlp(OtlpPayload::plain(signal, traces.len() as u64, body)),
        }
    }

    #[tokio::test]
    async fn tracking_starts_with_the_first_query() {
        let tracker = TraceTracker::default();
        let component = Arc::from("a.b.c");
        assert!(tracker.watch(&spans_batch(&[1])).is_none());
        assert!(tracker.search(&[1; 16]).await.observations.is_empty());
        for traces in [&[1, 1, 2][..], &[3]] {
            let watched = tracker.watch(&spans_batch(traces)).unwrap();
            tracker.record_forwarded(&component, &spans_batch(&traces[..1]));
            tracker.record_consumed(&component, watched, None);
        }
        let watched = tracker.watch(&spans_batch(&[1])).unwrap();
        let refusal = Refusal::unavailable("full", "no room");
        tracker.record_consumed(&Arc::from("d"), watched, Some(&refusal));
        let seen = loop {
            let trace = tracker.search(&[1; 16]).await;
            if trace.observations.len() == 2 {
                break trace.observations;
            }
            tokio::task::yield_now().await;
        };
        let counts = |seen: &SpanObservation| (seen.taken, seen.forwarded, seen.refused);
        assert_eq!(
            (&*seen[0].component, counts(&seen[0])),
            ("a.b.c", (2, 1, 0))
        );
        assert_eq!((&*seen[1].component, counts(&seen[1])), ("d", (0, 0, 1)));
        assert_eq!(seen[1].refusal.as_deref(), Some("no room"));
    }

    #[tokio::test(start_paused = true)]
    async fn tracking_expires_without_queries() {
        let tracker = TraceTracker::default();
        tracker.search(&[1; 16]).await;
        assert!(tracker.watch(&spans_batch(&[1])).is_some());
        tokio::time::sleep(TRACKING_PERIOD + Duration::from_secs(1)).await;
        assert!(tracker.watch(&spans_batch(&[1])).is_none());
        tracker.search(&[1; 16]).await;
        assert!(tracker.watch(&spans_batch(&[1])).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn samplers_are_queried() {
        let tracker = TraceTracker::default();
        let mut knows = tracker.register_sampler(&Arc::from("knows"));
        let _silent = tracker.register_sampler(&Arc::from("silent"));
        drop(tracker.register_sampler(&Arc::from("gone")));
        let decision = SamplingDecision::Kept("policy x".to_owned());
        let respond = async {
            let query = knows.recv().await.unwrap();
            assert_eq!(query.trace, [7; 16]);
            query.reply.send(Some(decision.clone())).unwrap();
        };
        let (trace, ()) = tokio::join!(tracker.search(&[7; 16]), respond);
        let expected: [(Arc<str>, Option<SamplingDecision>); 2] = [
            ("knows".into(), Some(decision.clone())),
            ("silent".into(), None),
        ];
        assert_eq!(trace.decisions, expected);
    }
}
