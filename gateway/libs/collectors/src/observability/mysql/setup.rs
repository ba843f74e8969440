//! Checks the `performance_schema` setup tables, and changes them only if configured to.

use std::time::Duration;

use super::{
    super::{DatabaseCollector, EventSender, SqlRowReader},
    MetricState, Server, quote_string,
};
use crate::observability::ObserveError;

/// Reports which `setup_consumers` are enabled.
pub(super) struct SetupConsumers<'o> {
    pub(super) interval: Duration,
    pub(super) server: &'o Server,
    pub(super) seen: &'o MetricState,
}

impl DatabaseCollector for SetupConsumers<'_> {
    const NAME: &'static str = "setup_consumers";

    fn interval(&self) -> Duration {
        self.interval
    }

    async fn collect(&mut self, _: &EventSender) -> Result<(), ObserveError> {
        let query = "SELECT name, enabled FROM performance_schema.setup_consumers";
        let rows = self.server.run_query(|_| query.to_owned()).await?;
        let consumers = rows.rows.iter().map(|row| {
            let mut fields = SqlRowReader::new(row);
            (fields.text(), fields.flag())
        });
        *self.seen.consumers.lock() = consumers.collect();
        Ok(())
    }
}

/// Enables the consumers that query samples need.
pub(super) struct ConsumerEnabler<'o> {
    pub(super) interval: Duration,
    pub(super) server: &'o Server,
}

impl DatabaseCollector for ConsumerEnabler<'_> {
    const NAME: &'static str = "query_samples.auto_enable_setup_consumers";

    fn interval(&self) -> Duration {
        self.interval
    }

    async fn collect(&mut self, _: &EventSender) -> Result<(), ObserveError> {
        // The statement consumers are enabled by default in MySQL, but not in MariaDB.
        let query = "UPDATE performance_schema.setup_consumers SET enabled = 'YES' \
                     WHERE name IN ('events_statements_cpu', 'events_statements_current', \
                        'events_statements_history', 'events_waits_current', 'events_waits_history')";
        self.server.run_query(|_| query.to_owned()).await?;
        Ok(())
    }
}

/// Checks whether the monitoring user is instrumented, which pushes other statements out of the
/// history.
pub(super) struct SetupActors<'o> {
    pub(super) interval: Duration,
    /// Whether to disable that instrumentation.
    pub(super) updates: bool,
    pub(super) server: &'o Server,
}

impl DatabaseCollector for SetupActors<'_> {
    const NAME: &'static str = "setup_actors";

    fn interval(&self) -> Duration {
        self.interval
    }

    async fn collect(&mut self, _: &EventSender) -> Result<(), ObserveError> {
        let query = "SELECT substring_index(current_user(), '@', 1)";
        let rows = self.server.run_query(|_| query.to_owned()).await?;
        let user = quote_string(
            rows.rows
                .first()
                .map_or("", |row| row[0].as_deref().unwrap_or_default()),
        );
        let table = "performance_schema.setup_actors";
        let query = format!("SELECT enabled, history FROM {table} WHERE user = {user}");
        let rows = self.server.run_query(|_| query).await?;
        let off = Some("NO");
        let change = match &rows.rows[..] {
            [] => format!(
                "INSERT INTO {table} (host, user, role, enabled, history) VALUES ('%', {user}, '%', 'NO', 'NO')"
            ),
            rows if rows.iter().flatten().all(|is_on| is_on.as_deref() == off) => return Ok(()),
            _ => format!("UPDATE {table} SET enabled = 'NO', history = 'NO' WHERE user = {user}"),
        };
        if !self.updates {
            tracing::debug!(
                "the monitoring user's statements are instrumented; disable that with: {change}"
            );
            return Ok(());
        }
        self.server.run_query(|_| change).await?;
        Ok(())
    }
}
