//! Collects Oracle Database metrics, named as in Oracle's exporter, and the results of custom
//! queries.

mod connection;
mod files;
mod metric;
mod source;
#[cfg(test)]
mod tests;
mod tnsnames;

pub use source::{DataSource, LoginCredentials, SourceError};
pub use tnsnames::AliasError;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use futures::future::join_all;
use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;
use tokio::time::Instant;

use crate::{
    page::ExpositionWriter,
    sql::{ConnectError, DatabaseServer, LogOnce, PlannedQuery, QueryResult, SqlQuery},
};
use connection::{OracleConnection, SessionDialer};
use files::MetricsFiles;
use metric::{MetricQuery, SeenSeries};

const UP: &str = "oracledb_up";

/// Options of the Oracle collector.
pub struct OracleOptions {
    /// The databases, with unique names.
    pub databases: Vec<DatabaseConfig>,
    /// A metrics file that replaces the defaults.
    pub default_metrics: Option<PathBuf>,
    /// Files with additional metrics.
    pub custom_metrics: Vec<PathBuf>,
    /// Timeout for queries that do not set their own.
    pub query_timeout: Duration,
}

/// A database to collect from.
pub struct DatabaseConfig {
    /// Value of the `database` label.
    pub name: String,
    /// Additional labels for its metrics.
    pub labels: BTreeMap<String, String>,
    /// Its address and credentials.
    pub source: DataSource,
}

/// The Oracle collector, which queries all databases concurrently.
#[derive(Debug)]
pub struct OracleCollector {
    targets: Vec<DatabaseTarget>,
    files: MetricsFiles,
    query_timeout: Duration,
    counts: Mutex<ScrapeCounts>,
    error_log: LogOnce,
}

#[derive(Debug)]
struct DatabaseTarget {
    name: String,
    labels: BTreeMap<String, String>,
    server: DatabaseServer<OracleConnection>,
}

#[derive(Debug, Default)]
struct ScrapeCounts {
    scrapes: u64,
    /// By context and database.
    errors: BTreeMap<(String, String), u64>,
}

/// The query results of a database, or its login error.
type DatabaseResults = Result<Vec<QueryResult<Arc<MetricQuery>>>, ConnectError>;

impl OracleCollector {
    /// Creates the collector.
    pub fn new(options: OracleOptions) -> Self {
        let target = |database: DatabaseConfig| DatabaseTarget {
            name: database.name,
            labels: database.labels,
            server: DatabaseServer::new(SessionDialer::new(database.source)),
        };
        Self {
            targets: options.databases.into_iter().map(target).collect(),
            files: MetricsFiles::new(options.default_metrics, options.custom_metrics),
            query_timeout: options.query_timeout,
            counts: Mutex::default(),
            error_log: LogOnce::default(),
        }
    }

    /// Runs all queries, and writes the results that arrive within `limit`.
    pub async fn collect(&self, limit: Duration, exposition: &mut Exposition) {
        let started_at = Instant::now();
        let metrics = self.files.metrics().await;
        let scrapes = self.targets.iter().map(async |target| {
            let results = self
                .query_database(target, &metrics, started_at + limit)
                .await;
            (results, started_at.elapsed())
        });
        let scrapes = join_all(scrapes).await;

        let mut page = ExpositionWriter::new(exposition);
        let mut counts = self.counts.lock();
        let mut errors = 0;
        for (target, (results, elapsed)) in self.targets.iter().zip(scrapes) {
            errors += self.write_metrics(target, results, &mut counts, &mut page);
            page.gauge(
                "oracledb_exporter_last_database_scrape_duration_seconds",
                "Duration of the database's queries, in seconds.",
                &[("database", &target.name)],
                elapsed.as_secs_f64(),
            );
        }
        counts.scrapes += 1;
        counts.write_metrics(&mut page);
        page.gauge(
            "oracledb_exporter_last_scrape_error",
            "Number of logins and queries that failed in this scrape.",
            &[],
            f64::from(errors),
        );
        page.gauge(
            "oracledb_exporter_last_scrape_duration_seconds",
            "Duration of this scrape, in seconds.",
            &[],
            started_at.elapsed().as_secs_f64(),
        );
    }

    async fn query_database(
        &self,
        target: &DatabaseTarget,
        metrics: &[Arc<MetricQuery>],
        deadline: Instant,
    ) -> DatabaseResults {
        let wanted = metrics.iter().filter(|metric| metric.is_for(&target.name));
        let planned_queries = wanted.map(|metric| PlannedQuery {
            part: metric.clone(),
            name: metric.id(),
            query: SqlQuery {
                sql: metric.sql().to_owned(),
                cache: metric.interval.unwrap_or_default(),
                timeout: Some(metric.timeout.unwrap_or(self.query_timeout)),
                ..SqlQuery::default()
            },
        });
        let planned_queries = planned_queries.collect();
        let outcome = target
            .server
            .run_queries(|_| ((), planned_queries), deadline)
            .await;
        outcome.map(|((), results)| results)
    }

    /// Writes the results of a database, and returns the number of failures.
    fn write_metrics(
        &self,
        target: &DatabaseTarget,
        results: DatabaseResults,
        counts: &mut ScrapeCounts,
        page: &mut ExpositionWriter,
    ) -> u32 {
        let target_labels = target.labels.iter().filter(|(name, _)| *name != "database");
        let target_labels = target_labels.map(|(name, value)| (&**name, &**value));
        let labels: Vec<_> = target_labels.chain([("database", &*target.name)]).collect();
        let help = "Whether the login succeeded.";
        page.gauge(UP, help, &labels, f64::from(results.is_ok()));

        let database = format!("{:?} ({})", target.server, target.name);
        self.error_log.failed(&database, results.as_ref().err());
        let Ok(results) = results else {
            return 1;
        };

        let mut errors = 0;
        let mut written = SeenSeries::default();
        written.is_first(UP, &labels);
        for QueryResult {
            part, name, result, ..
        } in results
        {
            let outcome = result
                .map_err(metric::ResultError::Query)
                .and_then(|rows| part.write(&rows, &labels, &mut written, page));
            self.error_log
                .failed(&format!("{database}, {name}"), outcome.as_ref().err());
            if outcome.is_err() {
                errors += 1;
                let key = (part.context.clone(), target.name.clone());
                *counts.errors.entry(key).or_default() += 1;
            }
        }
        errors
    }
}

impl ScrapeCounts {
    fn write_metrics(&self, page: &mut ExpositionWriter) {
        let name = "oracledb_exporter_scrapes_total";
        page.counter(name, "Number of scrapes.", &[], self.scrapes as f64);
        for ((context, database), errors) in &self.errors {
            page.counter(
                "oracledb_exporter_scrape_errors_total",
                "Number of failed queries, by context.",
                &[("collector", context), ("database", database)],
                *errors as f64,
            );
        }
    }
}
