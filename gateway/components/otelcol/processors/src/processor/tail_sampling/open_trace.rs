//! The compact form in which a trace waits until it is due. It is most of a sampler's memory.

use std::{num::NonZeroU64, ops::Range, time::Duration};

use protos::Span;
use smallvec::SmallVec;

use super::{
    conditions::PolicyConditions,
    policies::TraceSummary,
    traces::{DecisionReason, HEADER_BYTES, PendingTrace, SpanOutcome, TraceDecision},
};

#[derive(Debug)]
pub(super) struct OpenTrace {
    pub(super) summary: TraceSummary,
    /// Set if the spans are late ones of a decided trace, or the trace is too large.
    decision: Option<Box<TraceDecision>>,
    /// When its first span arrived, in Unix nanoseconds.
    arrival: u64,
    /// The second in which the trace is due.
    pub(super) due: u32,
    /// The sequence number of the last scope in which it had a span.
    pub(super) scope: u32,
    /// The number of the last record that contains its spans, and their count.
    last_piece: (u32, u32),
    earlier_pieces: Option<Box<EarlierPieces>>,
}

#[derive(Debug, Default)]
struct EarlierPieces(SmallVec<[(u32, u32); 1]>);

impl OpenTrace {
    pub(super) fn new(
        conditions: &PolicyConditions,
        decision: Option<TraceDecision>,
        arrival: Duration,
        due: u32,
    ) -> Self {
        Self {
            summary: TraceSummary {
                met_conditions: conditions.none(),
                ..TraceSummary::default()
            },
            decision: decision.map(Box::new),
            arrival: arrival.as_nanos() as u64,
            due,
            scope: 0,
            last_piece: (0, 0),
            earlier_pieces: None,
        }
    }

    pub(super) fn from_undecided(mut trace: PendingTrace) -> Self {
        let last_piece = trace.pieces.pop().unwrap_or_default();
        Self {
            summary: trace.summary,
            decision: None,
            arrival: trace.arrival.as_nanos() as u64,
            due: trace.due,
            scope: 0,
            last_piece,
            earlier_pieces: Some(Box::new(EarlierPieces(trace.pieces))),
        }
    }

    pub(super) fn into_pending(self) -> Box<PendingTrace> {
        let arrival = self.arrival();
        let mut pieces = self
            .earlier_pieces
            .map(|earlier| earlier.0)
            .unwrap_or_default();
        pieces.push(self.last_piece);

        let end = self.decision.as_ref().map(|decision| {
            if decision.is_sampled {
                SpanOutcome::Forwarded
            } else if decision.reason == DecisionReason::TooLarge {
                SpanOutcome::TooLarge
            } else {
                SpanOutcome::NotSampled
            }
        });
        Box::new(PendingTrace {
            summary: self.summary,
            end,
            threshold: self
                .decision
                .map(|decision| decision.threshold)
                .unwrap_or_default(),
            arrival,
            due: self.due,
            pieces,
        })
    }

    pub(super) fn arrival(&self) -> Duration {
        Duration::from_nanos(self.arrival)
    }

    pub(super) fn is_undecided(&self) -> bool {
        self.decision.is_none()
    }

    /// The adaptive key under which the spans count, if they are late, and whether they are sampled.
    pub(super) fn late_key(&self) -> Option<(NonZeroU64, bool)> {
        let decision = self.decision.as_ref()?;
        Some((decision.late_key?, decision.is_sampled))
    }

    /// Makes the spans late ones of a decided trace.
    pub(super) fn mark_decided(&mut self, decision: TraceDecision) {
        self.decision = Some(Box::new(decision));
    }

    pub(super) fn mark_too_large(&mut self) {
        self.decision = Some(Box::new(TraceDecision::new(
            false,
            DecisionReason::TooLarge,
        )));
    }

    pub(super) fn add_span(&mut self, record: u32, span: Span<'_>, times: Range<u64>) {
        let (last_record, spans) = self.last_piece;
        if spans == 0 || last_record == record {
            self.last_piece = (record, spans + 1);
        } else {
            self.earlier_pieces
                .get_or_insert_default()
                .0
                .push(self.last_piece);
            self.last_piece = (record, 1);
        }

        let summary = &mut self.summary;
        summary.spans += 1;
        summary.bytes += (span.bytes().len() + HEADER_BYTES) as u64;
        if summary.began == 0 || times.start < summary.began {
            summary.began = times.start;
        }
        summary.ended = summary.ended.max(times.end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_in_one_record_takes_at_most_96_bytes() {
        let mut trace = OpenTrace::new(&PolicyConditions::new(), None, Duration::ZERO, 1);
        trace.add_span(7, Span::new(&[]), 1..2);
        trace.add_span(7, Span::new(&[]), 1..2);
        assert!(size_of_val(&trace) <= 96 && trace.earlier_pieces.is_none());

        trace.add_span(9, Span::new(&[]), 1..2);
        assert_eq!(trace.into_pending().pieces[..], [(7, 2), (9, 1)]);
    }
}
