//! Skips already ingested lines of a container log, which can be resumed only by time.

use support::clock;

/// Tracks the position in a log. A line is identified by its timestamp and its index among
/// consecutive lines with that timestamp.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ResumeFilter {
    /// The last ingested line. `None` once it has been passed.
    taken: Option<[u64; 2]>,
    /// The last received line.
    read: [u64; 2],
}

impl ResumeFilter {
    /// Skips all lines up to and including `taken`.
    pub(super) fn up_to(taken: [u64; 2]) -> Self {
        Self {
            taken: Some(taken),
            read: [0; 2],
        }
    }

    /// The last received line.
    pub(super) fn last(&self) -> [u64; 2] {
        self.read
    }

    /// Advances by one line. Returns whether it is new.
    pub(super) fn is_new(&mut self, time: u64) -> bool {
        self.read = match self.read {
            [last, lines] if last == time => [time, lines + 1],
            _ => [time, 1],
        };
        let Some(taken) = self.taken else {
            return true;
        };
        // Everything after the position is new regardless of its timestamp: two streams share a
        // log, and clocks can go backwards.
        if self.read >= taken {
            self.taken = None;
        }
        self.read > taken
    }
}

/// Returns the time to request a log from. The clock may have gone backwards since the position was
/// saved.
pub(super) fn resume_time(time: u64) -> u64 {
    time.min(clock::nanoseconds())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_only_lines_up_to_the_position() {
        let new = |taken: [u64; 2], times: &[u64]| {
            let mut seen = ResumeFilter::up_to(taken);
            let times = times.iter().copied();
            times.filter(|time| seen.is_new(*time)).collect::<Vec<_>>()
        };
        assert_eq!(new([5, 2], &[3, 5, 5, 5, 6]), [5, 6]);
        // Interleaved streams and clock changes can put lines out of order.
        assert_eq!(new([5, 1], &[3, 5, 4, 6]), [4, 6]);
        // The last line was rotated away.
        assert_eq!(new([5, 1], &[6, 7]), [6, 7]);
        // Nothing was ingested yet, and reading starts at a time.
        assert_eq!(new([5, 0], &[4, 5, 6]), [5, 6]);
    }

    #[test]
    fn start_time_is_never_in_the_future() {
        assert_eq!(resume_time(5), 5);
        assert!(resume_time(u64::MAX) <= clock::nanoseconds());
    }
}
