//! The time at which the cluster accepted spans. It moves with a trace that is handed off, because
//! adaptive policies would otherwise mistake the handoff for a burst.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use engine::{
    batch::{Batch, ConsumeFuture, Consumer, RequestMetadata},
    stateful::InputBacklog,
};
use support::clock;

/// The metadata entry with the Unix second of the arrival. Clients cannot send a header of this name.
const ARRIVAL_KEY: &str = ":sampling.arrival";

/// Time for the remaining spans of an overdue trace to follow its first ones to the new owner.
const HANDOFF_WAIT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SpanArrival {
    /// When the first node's WAL accepted the spans, since the Unix epoch.
    pub(super) time: Duration,
    /// How long they were on other nodes.
    waited: Duration,
    is_handed_off: bool,
}

impl SpanArrival {
    /// Reads the arrival of a record that this node accepted at `accepted_at`.
    pub(super) fn new(accepted_at: SystemTime, metadata: &RequestMetadata) -> Self {
        let local = accepted_at.duration_since(UNIX_EPOCH).unwrap_or_default();
        let second = metadata
            .values(ARRIVAL_KEY)
            .find_map(|value| value.parse().ok());
        let time = second.map_or(local, |second| Duration::from_secs(second).min(local));
        Self {
            time,
            waited: local - time,
            is_handed_off: second.is_some(),
        }
    }

    /// Whether the spans may have been accepted before this Unix second. That holds for all that
    /// were handed off, because their time is from another node's clock, or unknown.
    pub(super) fn may_precede(self, second: u32) -> bool {
        self.is_handed_off || self.time.as_secs() < u64::from(second)
    }

    /// The part of `wait` that is left on this node.
    pub(super) fn remaining_wait(self, wait: Duration) -> Duration {
        wait.saturating_sub(self.waited).max(HANDOFF_WAIT).min(wait)
    }

    /// Adds the arrival to metadata that has none. It is rounded up to a second, so that records can
    /// still be merged and no wait is shortened.
    pub(super) fn attach(self, metadata: &RequestMetadata) -> RequestMetadata {
        let second = self.time.as_millis().div_ceil(1000);
        let pairs = metadata
            .iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        RequestMetadata::new(pairs.chain([(ARRIVAL_KEY.to_owned(), second.to_string())]))
    }

    /// Returns the metadata without an arrival.
    pub(super) fn detach(metadata: &RequestMetadata) -> RequestMetadata {
        metadata.filter(|name, _| name != ARRIVAL_KEY)
    }
}

pub(super) fn unix_second(time: SystemTime) -> u32 {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u32::try_from(since_epoch.as_secs()).unwrap_or(u32::MAX)
}

/// Queues the spans that other nodes hand off. Each gets an arrival, which marks it as handed off.
pub(super) struct HandoffInput(pub(super) Arc<InputBacklog>);

impl Consumer for HandoffInput {
    fn consume(&self, mut batch: Batch) -> ConsumeFuture<'_> {
        let arrival = SpanArrival::new(clock::now(), &batch.context.metadata);
        if !arrival.is_handed_off {
            batch.context.metadata = arrival.attach(&batch.context.metadata);
        }
        self.0.consume(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handoff_keeps_the_arrival_and_the_decision_time() {
        let at = |second| UNIX_EPOCH + Duration::from_secs(second);
        let headers = RequestMetadata::new([("x-team".to_owned(), "a".to_owned())]);
        let metadata = SpanArrival::new(at(100), &headers).attach(&headers);
        assert_eq!(SpanArrival::detach(&metadata), headers);

        // In the last row, the new owner's clock is behind.
        for (handed_off, time, wait) in [(110, 100, 20), (500, 100, 2), (90, 90, 30)] {
            let arrival = SpanArrival::new(at(handed_off), &metadata);
            assert_eq!(arrival.time.as_secs(), time);
            assert_eq!(
                arrival.remaining_wait(Duration::from_secs(30)).as_secs(),
                wait
            );
        }
    }
}
