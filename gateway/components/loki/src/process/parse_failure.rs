//! Logs why a stage could not parse a line.

use std::{fmt, sync::LazyLock};

use support::rate_limited_log::RateLimitedLog;
use tokio::time::Instant;
use tracing::Level;

/// Logs a failure at the debug level, because many pipelines receive lines in several formats.
/// Each type of stage has its own rate limit.
pub(super) fn log_parse_failure(stage: &'static str, cause: impl fmt::Display) {
    static LOG: LazyLock<RateLimitedLog> = LazyLock::new(RateLimitedLog::default);

    if tracing::event_enabled!(Level::DEBUG)
        && let Some(lines) = LOG.count(stage, Instant::now())
    {
        tracing::debug!(lines, "{stage} failed to parse a line: {cause}");
    }
}
