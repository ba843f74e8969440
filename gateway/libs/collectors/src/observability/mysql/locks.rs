//! Collects lock waits.

use std::time::Duration;

use super::{
    super::{DatabaseCollector, EventSender, LogLine, SqlRowReader, text::LogfmtBuilder},
    Server, format_milliseconds,
};
use crate::observability::ObserveError;

/// Joins each lock wait with the waiting and the blocking statement. The blocking session may be
/// idle.
const WAITS: &str = "SELECT w.digest, w.digest_text, b.digest, b.digest_text, w.timer_wait, w.lock_time, \
        b.timer_wait, b.lock_time \
     FROM performance_schema.data_lock_waits l \
        JOIN performance_schema.data_locks wl \
            ON wl.engine_lock_id = l.requesting_engine_lock_id AND wl.engine = l.engine \
        JOIN performance_schema.events_statements_current w \
            ON w.thread_id = wl.thread_id AND w.event_id < wl.event_id \
        JOIN performance_schema.data_locks bl \
            ON bl.engine_lock_id = l.blocking_engine_lock_id AND bl.engine = l.engine \
        JOIN performance_schema.events_statements_current b \
            ON b.thread_id = bl.thread_id AND b.event_id < bl.event_id";

/// The `locks` collector.
pub(super) struct LocksCollector<'o> {
    pub(super) interval: Duration,
    /// Minimum lock wait to report.
    pub(super) threshold: Duration,
    pub(super) server: &'o Server,
}

impl DatabaseCollector for LocksCollector<'_> {
    const NAME: &'static str = "locks";

    fn interval(&self) -> Duration {
        self.interval
    }

    async fn collect(&mut self, events: &EventSender) -> Result<(), ObserveError> {
        let threshold = self.threshold.as_nanos() * 1000;
        let query = format!("{WAITS} WHERE w.lock_time > {threshold}");
        let rows = self.server.run_query(|_| query).await?;
        events
            .send_lines(rows.rows.iter().map(|row| format_lock(row)).collect())
            .await;
        Ok(())
    }
}

fn format_lock(row: &[Option<String>]) -> LogLine {
    let mut fields = SqlRowReader::new(row);
    let mut text = LogfmtBuilder::new();
    for name in [
        "waiting_digest",
        "waiting_digest_text",
        "blocking_digest",
        "blocking_digest_text",
    ] {
        text = text.pair(name, fields.text());
    }
    for name in [
        "waiting_timer_wait",
        "waiting_lock_time",
        "blocking_timer_wait",
        "blocking_lock_time",
    ] {
        text = text.pair(
            name,
            format_milliseconds(fields.number().unwrap_or_default()),
        );
    }
    LogLine {
        op: "query_data_locks",
        time: None,
        text: text.finish(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::ResultSet;

    #[test]
    fn reports_waiting_and_blocking_statements() {
        let rows = ResultSet::from_table(
            &[],
            &[&[
                "a",
                "UPDATE `t`",
                "b",
                "-",
                "3000000000",
                "2000000000",
                "9000000000",
                "0",
            ]],
        );
        assert_eq!(
            format_lock(&rows.rows[0]).text,
            "level=\"info\" waiting_digest=\"a\" waiting_digest_text=\"UPDATE `t`\" blocking_digest=\"b\" \
             blocking_digest_text=\"\" waiting_timer_wait=\"3.000000ms\" waiting_lock_time=\"2.000000ms\" \
             blocking_timer_wait=\"9.000000ms\" blocking_lock_time=\"0.000000ms\""
        );
    }
}
