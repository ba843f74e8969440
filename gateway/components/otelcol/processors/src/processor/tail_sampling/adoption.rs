//! Removes the spans that a sampler has finished from the records of a WAL that is adopted.

use std::collections::HashSet;

use engine::{
    batch::QueueKey,
    delivery::{body_of, remainder_of},
    graph::StoredQueue,
    stateful::read_progress_counter,
    trace_tracker::{TraceId, trace_id},
};
use protos::{Signal, Span, SplitGranularity};
use wal::offline::{FindRemainder, Remainder};

use super::{journal::peek_journal, routing::is_outgoing, traces::RecoveredDecisions};

/// The key of finished spans in a split.
const FINISHED: u64 = 1;

/// The spans that a restart would not forward or decide again.
struct FinishedSpans {
    key: QueueKey,
    recovered: RecoveredDecisions,
    /// The traces whose last decision is to sample.
    sampled: HashSet<TraceId>,
}

/// Reads the journal that belongs to a sampler's spans, or the progress of its logs.
pub(crate) fn read_progress(stored: &StoredQueue<'_>) -> Result<FindRemainder, wal::Error> {
    if stored.key.signal.otlp() == Some(Signal::Logs) {
        return read_progress_counter(stored);
    }
    let mut recovered = peek_journal(stored.wal, &stored.key.journal_name(stored.component))?;
    let mut sampled = HashSet::new();
    for (id, decision) in std::mem::take(&mut recovered.decisions) {
        if decision.is_sampled {
            recovered.evaluated.remove(&id);
            sampled.insert(id);
        } else {
            sampled.remove(&id);
        }
    }

    let finished = FinishedSpans {
        key: stored.key.clone(),
        recovered,
        sampled,
    };
    Ok(Box::new(move |position, record| {
        finished.remainder(position, record)
    }))
}

impl FinishedSpans {
    fn remainder(&self, position: wal::Position, record: &wal::Record) -> Remainder {
        // A record without spans has the decisions of a previous owner.
        let spans = body_of(&self.key, record).ok().filter(|_| record.items > 0);
        let Some((_, body)) = spans else {
            return Remainder::Whole;
        };
        if is_outgoing(record) && self.recovered.outgoing.is_acknowledged(position) {
            return Remainder::Nothing;
        }

        let key = |span: &[u8]| u64::from(self.is_finished(position, trace_id(Span::new(span))));
        let mut parts = protos::split_except(
            Signal::Traces,
            &body,
            SplitGranularity::Entry,
            FINISHED,
            key,
        );
        let part = parts.pop();
        part.map_or(Remainder::Nothing, |part| {
            remainder_of(record, part.body, part.items)
        })
    }

    fn is_finished(&self, position: wal::Position, id: TraceId) -> bool {
        let recovered = &self.recovered;
        if recovered.sent.contains(&(position, id)) {
            true
        } else if self.sampled.contains(&id) {
            position <= recovered.done && !recovered.undone.contains(&id)
        } else {
            let evaluated = recovered.evaluated.get(&id);
            evaluated.is_some_and(|(read, _)| position <= *read)
        }
    }
}
