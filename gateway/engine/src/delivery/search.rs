//! Looks through the queues of a log for a trace that somebody misses.

use std::time::SystemTime;

use super::{DeadLetters, Selection, batch_of};
use crate::{
    batch::{QueueKey, Signal},
    trail::{TraceId, trace_id},
};

/// Bytes of queues that are looked through, as stored: a second's work. Who owes more has other worries.
const BYTES_MAX: usize = 64 << 20;

/// Bytes that are read at once.
const STEP_BYTES: usize = 4 << 20;

/// A destination that is owed spans of a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingSpans {
    /// Its component, with the endpoint behind a `#` if it has several.
    pub component: String,
    /// How many spans.
    pub spans: usize,
    /// When the first of them came.
    pub since: SystemTime,
}

/// What was found in the queues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// Who is owed something.
    pub owing: Vec<PendingSpans>,
    /// Whether all was looked through.
    pub is_whole: bool,
}

/// A request with spans of a trace that a destination has refused for good.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLettered {
    /// The destination.
    pub component: String,
    /// How many spans.
    pub spans: usize,
    /// The destination's words.
    pub words: String,
    /// When it said them.
    pub at: SystemTime,
}

/// Looks for spans of a trace in what destinations are owed. Blocks.
///
/// # Errors
/// A sentence, if the log cannot be read.
pub fn owed(log: &wal::Log, trace: &TraceId) -> Result<Found, String> {
    let (mut left, mut found) = (BYTES_MAX, Found::default());
    for stats in log.queues() {
        let Some((component, key)) = QueueKey::parse(&stats.name) else {
            continue;
        };
        if key.signal != Signal::Traces || stats.items == 0 {
            continue;
        }
        let Some(queue) = log.find_queue(&stats.name) else {
            continue;
        };
        let mut next = Some(wal::Position::default());
        while let Some(from) = next {
            if left == 0 {
                return Ok(found);
            }
            let step = queue.peek(from, STEP_BYTES.min(left));
            let (records, after) = step.map_err(|error| error.to_string())?;
            next = after;
            for record in records {
                left = left.saturating_sub(record.payload.len());
                let batch = batch_of(&key, &record)?;
                let body = batch.payload.otlp().ok().and_then(|otlp| otlp.bytes().ok());
                let spans = body.map_or(0, |body| count(&body, trace));
                if spans > 0 {
                    add(&mut found.owing, component, spans, record.accepted_at);
                }
            }
        }
    }
    found.is_whole = true;
    Ok(found)
}

fn add(owing: &mut Vec<PendingSpans>, component: &str, spans: usize, since: SystemTime) {
    match owing.iter_mut().find(|known| known.component == component) {
        Some(known) => {
            known.spans += spans;
            known.since = known.since.min(since);
        }
        None => owing.push(PendingSpans {
            component: component.to_owned(),
            spans,
            since,
        }),
    }
}

/// Looks for spans of a trace in what destinations have refused for good.
///
/// # Errors
/// A sentence, if it cannot be read at the moment.
pub async fn dead_lettered(log: &wal::Log, trace: &TraceId) -> Result<Vec<DeadLettered>, String> {
    let selection = Selection {
        signal: Some(Signal::Traces),
        ..Selection::default()
    };
    let mut found = Vec::new();
    for kept in DeadLetters::new(log.clone()).list(&selection).await? {
        for letter in kept.letters {
            let spans = letter.plain().map_or(0, |body| count(&body, trace));
            if spans > 0 {
                found.push(DeadLettered {
                    component: kept.component.clone(),
                    spans,
                    words: letter.words,
                    at: letter.refused_at,
                });
            }
        }
    }
    Ok(found)
}

/// The spans of a trace in a request.
fn count(body: &[u8], trace: &TraceId) -> usize {
    let scopes = protos::resources(body).flat_map(|resource| resource.scopes());
    let spans = scopes
        .flat_map(|scope| scope.entries())
        .map(protos::Span::new);
    spans.filter(|span| trace_id(*span) == *trace).count()
}
