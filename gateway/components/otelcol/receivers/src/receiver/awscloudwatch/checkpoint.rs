//! The read position in a sequence of log events.

const COUNT_BITS: u32 = 20;
const COUNT_MAX: u64 = (1 << COUNT_BITS) - 1;

/// A Unix millisecond, and in the low bits the number of its events that were read.
///
/// CloudWatch sorts events by timestamp and then by arrival, so the count is stable, and a page may
/// end within a millisecond. Both parts are one number so that they always change together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Checkpoint(pub(super) u64);

impl Checkpoint {
    pub(super) fn before(time: u64) -> Self {
        Self(time.min(u64::MAX >> COUNT_BITS) << COUNT_BITS)
    }

    pub(super) fn time(self) -> u64 {
        self.0 >> COUNT_BITS
    }

    /// Moves past an event, and returns a position that is after every checkpoint that may not
    /// include the event. Events that are too many to count are thus repeated instead of lost.
    pub(super) fn advance(&mut self, time: u64) -> Self {
        *self = Self::before(time).max(*self);
        let after = Self(self.0.saturating_add(1));
        if time == self.time() && self.0 & COUNT_MAX < COUNT_MAX {
            *self = after;
        }
        after
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_after_any_event_reads_exactly_the_rest() {
        let times = [0, 5, 5, 5, 6, 9, 9];
        let mut stored = Checkpoint::before(0);
        for (index, time) in times.into_iter().enumerate() {
            stored.advance(time);
            let mut current = Checkpoint::before(stored.time());
            let mut rest = times.to_vec();
            rest.retain(|time| *time >= stored.time() && current.advance(*time) > stored);
            assert_eq!(rest, times[index + 1..]);
        }
    }

    #[test]
    fn uncountable_events_are_read_without_moving_the_checkpoint() {
        for (count, time) in [(COUNT_MAX, 5), (1, 4)] {
            let stored = Checkpoint(Checkpoint::before(5).0 + count);
            let mut current = stored;
            assert!(current.advance(time) > stored);
            assert_eq!(current, stored);
        }
    }
}
