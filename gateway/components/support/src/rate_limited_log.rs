//! Rate limits the logging of errors that can occur for every item.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// Minimum time between log messages with the same key.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Tracks when each kind of error was last logged.
#[derive(Debug, Default)]
pub struct RateLimitedLog(Mutex<HashMap<String, LastLogged>>);

#[derive(Debug)]
struct LastLogged {
    at: Instant,
    /// The number of occurrences since then.
    since: u64,
}

impl RateLimitedLog {
    /// Records an occurrence. If it should be logged, returns the number of occurrences since the
    /// last message.
    pub fn count(&self, message: &str, now: Instant) -> Option<u64> {
        let mut logged = self.0.lock();
        if let Some(last) = logged.get_mut(message) {
            last.since += 1;
            if now.saturating_duration_since(last.at) < LOG_INTERVAL {
                return None;
            }
            last.at = now;
            return Some(std::mem::take(&mut last.since));
        }
        logged.insert(message.to_owned(), LastLogged { at: now, since: 0 });
        Some(1)
    }

    /// Logs that a message was truncated at the limit set by `argument`.
    pub fn cut_off(&self, component: &str, bytes_max: usize, argument: &str) {
        if let Some(times) = self.count("length", Instant::now()) {
            tracing::warn!(
                component,
                times,
                "message truncated to {bytes_max} bytes; see {argument}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_errors_are_logged_every_30_seconds() {
        let failures = RateLimitedLog::default();
        let now = Instant::now();
        let counts: Vec<_> = [0, 1, 29, 30, 31]
            .into_iter()
            .map(|seconds| failures.count("a", now + Duration::from_secs(seconds)))
            .collect();
        assert_eq!(counts, [Some(1), None, None, Some(3), None]);
        assert_eq!(failures.count("b", now), Some(1));
    }
}
