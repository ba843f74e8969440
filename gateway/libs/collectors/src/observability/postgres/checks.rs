//! Health checks for the PostgreSQL configuration that observability needs.

use std::time::Duration;

use super::{
    super::{CheckResult, DatabaseCollector, EventSender, SqlRowReader, send_checks},
    Exclusions, Server, single_value,
};
use crate::observability::ObserveError;

/// Recommended `track_activity_query_size`, at which almost no statement is truncated.
const STATEMENT_BYTES: u64 = 4096;

/// Checks settings and privileges.
pub(super) struct HealthChecks<'o> {
    pub(super) interval: Duration,
    pub(super) server: &'o Server,
    pub(super) excluded: Exclusions<'o>,
}

/// Checks whether other users' statements are readable.
const PRIVILEGES: &str = "SELECT has_table_privilege('pg_stat_statements', 'SELECT'), \
    pg_has_role('pg_monitor', 'MEMBER'), pg_has_role('pg_read_all_stats', 'MEMBER'), \
    EXISTS (SELECT FROM pg_stat_statements WHERE query = '<insufficient privilege>')";

impl HealthChecks<'_> {
    async fn run_query(&self, sql: String) -> Result<String, ObserveError> {
        let rows = self.server.run_query(|_| sql).await?;
        Ok(single_value(&rows).to_owned())
    }

    async fn extension(&self) -> CheckResult {
        let sql = "SELECT count(*) FROM pg_extension WHERE extname = 'pg_stat_statements'";
        let count = self.run_query(sql.to_owned()).await?;
        Ok((count != "0", String::new()))
    }

    async fn size(&self) -> CheckResult {
        let sql = "SELECT setting FROM pg_settings WHERE name = 'track_activity_query_size'";
        let bytes = self.run_query(sql.to_owned()).await?;
        Ok((
            bytes
                .parse()
                .is_ok_and(|bytes: u64| bytes >= STATEMENT_BYTES),
            bytes,
        ))
    }

    async fn ids(&self) -> CheckResult {
        let sql = "SELECT setting FROM pg_settings WHERE name = 'compute_query_id'";
        let setting = self.run_query(sql.to_owned()).await?;
        Ok((setting != "off", setting))
    }

    async fn privileges(&self) -> CheckResult {
        let rows = self.server.run_query(|_| PRIVILEGES.to_owned()).await?;
        let row = rows
            .rows
            .first()
            .ok_or(ObserveError::NoRows("privileges"))?;
        let mut fields = SqlRowReader::new(row);
        let [selects, monitors, reads, is_hidden] = std::array::from_fn(|_| fields.flag());
        let value = format!(
            "can_select_view={selects},has_pg_monitor_role={monitors},has_pg_read_all_stats_role={reads},\
             sees_insufficient_privilege={is_hidden}"
        );
        Ok((selects && !is_hidden, value))
    }

    async fn statements(&self) -> CheckResult {
        let sql = format!(
            "SELECT EXISTS (SELECT FROM pg_stat_statements s JOIN pg_database d ON d.oid = s.dbid \
             WHERE s.queryid <> 0 AND {} AND {})",
            self.excluded.database("d.datname"),
            self.excluded.user("pg_get_userbyid(s.userid)"),
        );
        Ok((self.run_query(sql).await? == "t", String::new()))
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
            ("PgStatStatementsEnabled", self.extension().await),
            ("TrackActivityQuerySize", self.size().await),
            ("ComputeQueryIdEnabled", self.ids().await),
            ("MonitoringUserPrivileges", self.privileges().await),
            ("PgStatStatementsHasRows", self.statements().await),
        ];
        send_checks(checks, events).await
    }
}
