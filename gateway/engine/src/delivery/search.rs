//! Searches the queues and dead letters for the spans of a trace, and for its logs that wait in a
//! tail sampler.

use std::time::SystemTime;

use super::{DeadLetterSelection, DeadLetters, batch_of, record::StoredRecord};
use crate::{
    batch::{Batch, BatchContext, OtlpPayload, Payload, QueueKey, Signal, is_sampler_logs},
    trace_tracker::{TraceId, log_trace_id, trace_id},
};

/// The most stored bytes that one search reads, which takes about a second.
const BYTES_MAX: usize = 64 << 20;

/// Bytes read in one step.
const STEP_BYTES: usize = 4 << 20;

/// The spans of a trace that are queued for one destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingSpans {
    /// The component ID, followed by `#NAME` if it has several endpoints.
    pub component: String,
    /// The number of spans, or of log records.
    pub spans: usize,
    /// When the first of them was accepted.
    pub since: SystemTime,
}

/// The result of a search of the queues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueSearchResult {
    /// The destinations that have matching spans queued.
    pub pending: Vec<PendingSpans>,
    /// The tail samplers in which logs of the trace wait.
    pub waiting_logs: Vec<PendingSpans>,
    /// Whether the search covered all queued data.
    pub is_whole: bool,
}

/// A dead letter that contains spans of the trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLettered {
    /// The destination.
    pub component: String,
    /// The number of spans.
    pub spans: usize,
    /// The backend's error message.
    pub message: String,
    /// When the backend rejected the spans.
    pub at: SystemTime,
}

/// Why the queues cannot be searched.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    /// The WAL cannot be read.
    #[error(transparent)]
    Wal(#[from] wal::Error),
    /// A record cannot be decoded.
    #[error(transparent)]
    Record(#[from] super::RecordError),
}

/// Searches the queues for the spans of a trace. Blocks.
///
/// # Errors
/// If the WAL cannot be read.
pub fn search_queues(wal: &wal::Wal, trace: &TraceId) -> Result<QueueSearchResult, SearchError> {
    let mut remaining_bytes = BYTES_MAX;
    let mut result = QueueSearchResult::default();
    let mut queues = wal.queues();
    // Logs must not use up the bytes for the search of spans.
    queues.sort_by_cached_key(|stats| is_sampler_logs(&stats.name));
    for stats in queues {
        let has_logs = is_sampler_logs(&stats.name);
        let Some((component, key)) = QueueKey::parse(&stats.name) else {
            continue;
        };
        if (key.signal != Signal::Traces && !has_logs) || stats.items == 0 {
            continue;
        }
        let Some(queue) = wal.find_queue(&stats.name) else {
            continue;
        };

        let mut next = Some(wal::Position::default());
        while let Some(from) = next {
            if remaining_bytes == 0 {
                return Ok(result);
            }
            let (records, after) = queue.peek(from, STEP_BYTES.min(remaining_bytes))?;
            next = after;
            for record in records {
                remaining_bytes = remaining_bytes.saturating_sub(record.payload.len());
                let batch = batch_of(&key, &record)?;
                let body = batch.payload.otlp().ok().and_then(|otlp| otlp.bytes().ok());
                let body = body.unwrap_or_default();
                let (found, items) = if has_logs {
                    (&mut result.waiting_logs, count_logs(&body, trace))
                } else {
                    (&mut result.pending, count_spans(&body, trace))
                };
                if items > 0 {
                    add_pending_spans(found, component, items, record.accepted_at);
                }
            }
        }
    }

    result.is_whole = true;
    Ok(result)
}

fn add_pending_spans(
    pending: &mut Vec<PendingSpans>,
    component: &str,
    spans: usize,
    since: SystemTime,
) {
    match pending
        .iter_mut()
        .find(|known| known.component == component)
    {
        Some(known) => {
            known.spans += spans;
            known.since = known.since.min(since);
        }
        None => pending.push(PendingSpans {
            component: component.to_owned(),
            spans,
            since,
        }),
    }
}

/// Searches the dead letters for the spans of a trace.
///
/// # Errors
/// If the dead letters cannot be read at the moment.
pub async fn dead_lettered(
    wal: &wal::Wal,
    trace: &TraceId,
) -> Result<Vec<DeadLettered>, super::DeadLetterError> {
    let selection = DeadLetterSelection {
        signal: Some(Signal::Traces),
        ..DeadLetterSelection::default()
    };
    let mut found = Vec::new();
    let mut scan = DeadLetters::new(wal.clone()).scan(&selection);
    while let Some((component, letter)) = scan.next_letter().await? {
        let spans = letter.plain().map_or(0, |body| count_spans(&body, trace));
        if spans > 0 {
            let message = match letter.request_items {
                Some(_) => format!("{} (the request was partly stored)", letter.message),
                None => letter.message,
            };
            found.push(DeadLettered {
                component,
                spans,
                message,
                at: letter.refused_at,
            });
        }
    }
    Ok(found)
}

impl StoredRecord {
    /// A record of traces as a batch for the trace tracker.
    pub(super) fn to_spans(&self) -> Batch {
        let spans = OtlpPayload::new(protos::Signal::Traces, self.items, self.frame.clone(), None);
        Batch {
            context: BatchContext::default(),
            payload: Payload::Otlp(spans),
        }
    }
}

/// Counts the spans of a trace in an OTLP request.
fn count_spans(body: &[u8], trace: &TraceId) -> usize {
    let scopes = protos::resources(body).flat_map(|resource| resource.scopes());
    let spans = scopes
        .flat_map(|scope| scope.entries())
        .map(protos::Span::new);
    spans.filter(|span| trace_id(*span) == *trace).count()
}

fn count_logs(body: &[u8], trace: &TraceId) -> usize {
    let scopes = protos::resources(body).flat_map(|resource| resource.scopes());
    let records = scopes.flat_map(|scope| scope.entries());
    let ids = records.filter_map(|record| log_trace_id(protos::LogRecord::new(record)));
    ids.filter(|id| id == trace).count()
}
