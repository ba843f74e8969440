//! An adaptive idle timeout for log streams.
//!
//! Connections can die silently, and kubelets before Kubernetes 1.29 stop sending after a log
//! rotation. Both look like a quiet container, and rotated logs cannot be fetched later. A stream
//! is therefore reopened when it has been idle for longer than usual, which costs two requests and
//! loses no lines.

use std::time::Duration;

use tokio::time::Instant;

/// Minimum and maximum idle timeout.
const LIMITS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(300));

/// Minimum time for which gaps between lines are remembered.
const WINDOW: Duration = Duration::from_secs(600);

/// Tracks the gaps between the lines of a log.
#[derive(Debug)]
pub(super) struct IdleTimeout {
    last: Instant,
    /// Start of the current window.
    since: Instant,
    /// The longest gap in the current and the previous window.
    longest: [Duration; 2],
}

impl IdleTimeout {
    /// Starts with the maximum timeout, assuming a quiet log.
    pub(super) fn new(now: Instant) -> Self {
        Self {
            last: now,
            since: now,
            longest: [LIMITS.1, Duration::ZERO],
        }
    }

    /// Records the arrival of a line.
    pub(super) fn record_line(&mut self, now: Instant) {
        if now - self.since > WINDOW {
            self.longest = [Duration::ZERO, self.longest[0]];
            self.since = now;
        }
        self.longest[0] = self.longest[0].max(now - self.last);
        self.last = now;
    }

    /// Returns when to reopen a stream that was opened at `opened`: after twice the longest recent
    /// gap.
    pub(super) fn deadline(&self, opened: Instant) -> Instant {
        let silent = opened.saturating_duration_since(self.last);
        let longest = self.longest[0].max(self.longest[1]).max(silent);
        let (least, most) = LIMITS;
        opened.max(self.last) + (2 * longest).clamp(least, most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_adapts_to_gaps_between_lines() {
        let second = Duration::from_secs(1);
        let start = Instant::now();
        let mut idle_timeout = IdleTimeout::new(start);
        assert_eq!(
            idle_timeout.deadline(start) - start,
            300 * second,
            "unknown"
        );

        let mut now = start;
        let record_lines =
            |idle_timeout: &mut IdleTimeout, now: &mut Instant, times: u32, pause: Duration| {
                for _ in 0..times {
                    *now += pause;
                    idle_timeout.record_line(*now);
                }
            };
        record_lines(&mut idle_timeout, &mut now, 1300, second);
        assert_eq!(idle_timeout.deadline(start) - now, 10 * second, "busy");

        // The timeout grows with each reconnect that yields no lines.
        let mut opened = now + 10 * second;
        for expected in [20, 60, 180, 300, 300] {
            let deadline = idle_timeout.deadline(opened);
            assert_eq!(deadline - opened, expected * second);
            opened = deadline;
        }

        record_lines(&mut idle_timeout, &mut now, 1, 100 * second);
        record_lines(&mut idle_timeout, &mut now, 500, second);
        assert_eq!(
            idle_timeout.deadline(start) - now,
            200 * second,
            "recent gap"
        );
        record_lines(&mut idle_timeout, &mut now, 1300, second);
        assert_eq!(
            idle_timeout.deadline(start) - now,
            10 * second,
            "expired gap"
        );
    }
}
