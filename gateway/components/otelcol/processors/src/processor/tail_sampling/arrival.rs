//! The time at which the cluster accepted spans. It moves with a trace that is handed off, because
//! adaptive policies would otherwise mistake the handoff for a burst.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use engine::batch::RequestMetadata;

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
        }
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
