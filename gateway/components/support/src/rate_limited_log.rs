//! Rate limits the logging of errors that can occur for every item.

use std::{collections::HashMap, fmt, sync::Arc, time::Duration};

use engine::graph::{ComponentContext, StateList};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Minimum time between log messages with the same key.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Tracks when each kind of error was last logged.
#[derive(Debug, Default)]
pub struct RateLimitedLog {
    logged: Mutex<HashMap<String, LastLogged>>,
    states: StateList,
    component: Arc<str>,
}

#[derive(Debug)]
struct LastLogged {
    at: Instant,
    /// The number of occurrences since then.
    since: u64,
}

impl RateLimitedLog {
    /// Creates a log that also publishes its errors to a component's states.
    pub fn for_component(ctx: &ComponentContext) -> Self {
        Self {
            logged: Mutex::default(),
            states: ctx.states().clone(),
            component: ctx.id().clone(),
        }
    }

    /// Logs and publishes an error, unless one with the same `key` was logged recently.
    pub fn warn(&self, component: &str, key: &str, message: impl fmt::Display) {
        if let Some(times) = self.count(key, Instant::now()) {
            tracing::warn!(component, times, "{message}");
            self.publish(key, message);
        }
    }

    /// Publishes an error that the caller has logged.
    pub fn publish(&self, key: &str, message: impl fmt::Display) {
        self.states.bad_input(key, message);
    }

    /// Records an occurrence. If it should be logged, returns the number of occurrences since the
    /// last message.
    pub fn count(&self, message: &str, now: Instant) -> Option<u64> {
        let mut logged = self.logged.lock();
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

    /// Logs and publishes that a limit has truncated, split or skipped data, so that `corten status`
    /// shows it. `limit` identifies the limit within the component.
    pub fn limit_reached(&self, limit: &str, message: impl fmt::Display) {
        self.warn(&self.component, limit, message);
    }

    /// Reports that a message was truncated at the limit set by `argument`.
    pub fn cut_off(&self, bytes_max: usize, argument: &str) {
        self.limit_reached(
            "length",
            format_args!("message truncated to {bytes_max} bytes; see {argument}"),
        );
    }

    /// Reports that a line was split at the limit set by `argument`, or else at a fixed one.
    pub fn line_split(&self, bytes_max: usize, argument: Option<&str>) {
        let advice = argument.map_or_else(String::new, |argument| format!("; see {argument}"));
        self.limit_reached(
            "length",
            format_args!("an entry above {bytes_max} bytes was split into several{advice}"),
        );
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
