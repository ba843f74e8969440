//! Logs why a stage could not parse a line.

use std::fmt;

use support::rate_limited_log::RateLimitedLog;
use tokio::time::Instant;
use tracing::Level;

/// Each stage has its own rate limit, so that it cannot hide the failures of another.
#[derive(Default)]
pub(super) struct ParseFailureLog {
    component_id: String,
    rate_limit: RateLimitedLog,
}

impl ParseFailureLog {
    pub(super) fn new(component_id: String) -> Self {
        Self {
            component_id,
            rate_limit: RateLimitedLog::default(),
        }
    }

    /// Logs at the debug level, because many pipelines receive lines in several formats.
    pub(super) fn log(&self, stage: &'static str, cause: impl fmt::Display) {
        if tracing::event_enabled!(Level::DEBUG)
            && let Some(lines) = self.rate_limit.count(stage, Instant::now())
        {
            let component = self.component_id.as_str();
            tracing::debug!(component, lines, "{stage} failed to parse a line: {cause}");
        }
    }
}
