//! Health checks for the MySQL configuration that observability needs.

use std::time::Duration;

use super::{
    super::{CheckResult, DatabaseCollector, EventSender, send_checks},
    Server,
};
use crate::observability::ObserveError;

/// Checks privileges and that statement digests are recorded.
pub(super) struct HealthChecks<'o> {
    pub(super) interval: Duration,
    pub(super) server: &'o Server,
    pub(super) excluded: &'o str,
}

impl HealthChecks<'_> {
    async fn grants(&self) -> CheckResult {
        let rows = self.server.run_query(|_| "SHOW GRANTS".to_owned()).await?;
        let grants = rows.rows.iter().flatten().flatten();
        let missing = find_missing_grants(grants.map(|grant| grant.to_uppercase()));
        let value = if missing.is_empty() {
            String::new()
        } else {
            format!("missing grants: {}", missing.join(", "))
        };
        Ok((missing.is_empty(), value))
    }

    async fn digests(&self) -> CheckResult {
        let query = format!(
            "SELECT 1 FROM performance_schema.events_statements_summary_by_digest \
             WHERE schema_name NOT IN {} LIMIT 1",
            self.excluded
        );
        let rows = self.server.run_query(|_| query).await?;
        Ok((!rows.rows.is_empty(), String::new()))
    }
}

impl DatabaseCollector for HealthChecks<'_> {
    const NAME: &'static str = "health_check";

    fn interval(&self) -> Duration {
        self.interval
    }

    async fn collect(&mut self, events: &EventSender) -> Result<(), ObserveError> {
        let checks = [
            (
                "AlloyVersion",
                Ok((true, env!("CARGO_PKG_VERSION").to_owned())),
            ),
            ("RequiredGrantsPresent", self.grants().await),
            ("PerformanceSchemaHasRows", self.digests().await),
        ];
        send_checks(checks, events).await
    }
}

/// Returns the privileges that are missing from the uppercase `grants`.
fn find_missing_grants(grants: impl Iterator<Item = String>) -> Vec<&'static str> {
    let grants: Vec<String> = grants.collect();
    let has = |names: &[&str], scopes: &[&str]| {
        grants.iter().any(|grant| {
            let is_granted = |name: &&str| grant.contains(*name);
            let is_all = grant.contains("ALL PRIVILEGES");
            (is_all || names.iter().any(is_granted))
                && scopes
                    .iter()
                    .any(|scope| grant.contains(&format!(" ON {scope}")))
        })
    };

    let wanted = [
        ("PROCESS", has(&["PROCESS"], &["*.*"])),
        // MariaDB uses a different name.
        (
            "REPLICATION CLIENT",
            has(&["REPLICATION CLIENT", "BINLOG MONITOR"], &["*.*"]),
        ),
        (
            "SELECT on performance_schema.*",
            has(
                &["SELECT"],
                &["*.*", "PERFORMANCE_SCHEMA.", "`PERFORMANCE_SCHEMA`."],
            ),
        ),
        ("SHOW VIEW", has(&["SHOW VIEW"], &[""])),
    ];

    let missing = wanted.into_iter().filter(|(_, is_present)| !is_present);
    missing.map(|(name, _)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_missing_grants() {
        let missing =
            |grants: &[&str]| find_missing_grants(grants.iter().map(|grant| grant.to_uppercase()));
        assert!(missing(&["GRANT ALL PRIVILEGES ON *.* TO `root`@`localhost`"]).is_empty());
        let some = [
            "GRANT PROCESS, BINLOG MONITOR ON *.* TO `corten`@`127.0.0.1`",
            "GRANT SELECT, SHOW VIEW ON `shop`.* TO `corten`@`127.0.0.1`",
        ];
        assert_eq!(missing(&some), ["SELECT on performance_schema.*"]);
    }
}
