//! Loki's ingester, which reports only the result of a request's last stream.

use std::{
    collections::{BTreeSet, HashMap},
    ops::Range,
    time::Duration,
};

use tokio::time::Instant;

use super::{
    backend::{BackendProtocol, BackendState, ModelBackend, SimulatedItem},
    response::ModelResponse,
};

/// The series whose lines have [`BULKY_BYTES`]. The others are too small for the rate limit.
pub(super) const BULKY_SERIES: Range<u32> = 500_000..501_000;
pub(super) const BULKY_BYTES: usize = 64 << 10;

/// Loki's default limit for a stream, in bulky lines: 3 MiB a second, with a burst of 15.
const STREAM_RATE: f64 = 48.0;
const STREAM_BURST: f64 = 240.0;

/// A tenant and a stream.
type StreamId = (usize, u32);

#[derive(Default)]
pub(super) struct IngesterState {
    /// Whether the operator has lifted the rate limit of streams.
    pub(super) is_unlimited: bool,
    /// The used part of each stream's burst, and when it was computed.
    bursts: HashMap<StreamId, (f64, Instant)>,
    /// When each stream was first named in an error to the running sender.
    pub(super) named: HashMap<StreamId, Instant>,
    /// Lines that the limit on streams discarded with a 204 before their stream had been named. No sender
    /// that merges streams can know of them.
    pub(super) unreported: BTreeSet<u32>,
}

impl IngesterState {
    fn admits(&mut self, stream: StreamId, lines: usize) -> bool {
        let (used, since) = self.bursts.entry(stream).or_insert((0.0, Instant::now()));
        let needed = (*used - STREAM_RATE * since.elapsed().as_secs_f64()).max(0.0) + lines as f64;
        if needed <= STREAM_BURST {
            (*used, *since) = (needed, Instant::now());
        }
        self.is_unlimited || needed <= STREAM_BURST
    }
}

impl ModelBackend {
    /// Stores the lines of each stream, and returns the response for the last, unless it `is_lost`.
    pub(super) fn push_streams(
        &self,
        state: &mut BackendState,
        items: &[SimulatedItem],
        is_lost: bool,
    ) -> ModelResponse {
        let mut result = None;
        let mut unreported = Vec::new();
        for lines in
            items.chunk_by(|one, other| self.protocol.origin(one) == self.protocol.origin(other))
        {
            let stream = self.protocol.origin(&lines[0]);
            let error = if BULKY_SERIES.contains(&lines[0].series)
                && !state.ingester.admits(stream, lines.len())
            {
                Some((
                    429,
                    "Per stream rate limit exceeded while attempting to ingest",
                ))
            } else {
                self.store(state, lines).first().copied()
            };
            // The request may have left before the response that named the stream arrived.
            let round_trips = 2 * self.behaviour.latency + Duration::from_millis(5);
            let named_at = state.ingester.named.get(&stream);
            if self.limit(state, &lines[0]).is_some()
                && named_at.is_none_or(|at| at.elapsed() <= round_trips)
            {
                unreported.extend(lines.iter().map(|line| line.id));
            }
            result = error.map(|error| (error, stream));
        }

        if is_lost {
            return ModelResponse::ConnectionReset;
        }
        let Some(((status, message), stream)) = result else {
            state.ingester.unreported.extend(unreported);
            return ModelResponse::new(204, "");
        };
        state.has_failed |= status == 429;
        state
            .ingester
            .named
            .entry(stream)
            .or_insert_with(Instant::now);
        let label = match self.protocol {
            BackendProtocol::Loki => "job",
            _ => "service_name",
        };
        ModelResponse::new(
            status,
            format!("{message} for stream {{{label}=\"{}\"}}", stream.1),
        )
    }
}
