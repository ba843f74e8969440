//! Collects metrics from PostgreSQL 10 or later, named as in `postgres_exporter`.
//!
//! Queries run in sequence on one persistent connection per server. A query that times out is
//! cancelled and runs last from then on, so that it does not starve the others.

mod collectors;
mod connection;
mod plan;
mod queries;
mod relations;
mod session;
mod settings;
mod source;
mod tables;
mod tls;

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use data_encoding::HEXLOWER;
use futures::{StreamExt, future::join_all, stream};
use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

pub(crate) use self::connection::PostgresConnection;
pub use self::session::{NamedRow, PostgresSession};
pub use self::source::{DataSource, SourceError};
use self::{
    collectors::{DEFAULT, STATEMENT_QUERIES},
    plan::QueryPurpose,
    queries::CustomQuery,
};
use crate::{
    page::ExpositionWriter,
    sql::{self, LogOnce, Version},
};

type Server = sql::DatabaseServer<PostgresConnection>;
type QueryResult = sql::QueryResult<QueryPurpose>;

/// Timeout for a whole collection, just below the default scrape timeout of ten seconds.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(9);

/// Number of discovered databases to query concurrently. They have no persistent connection.
const DISCOVERY_CONCURRENCY: usize = 4;

/// Other accepted collector names: aliases from newer exporters, and collectors that are always
/// enabled.
const OTHER_NAMES: [(&str, &str); 5] = [
    ("replication_slots", "replication_slot"),
    ("settings", ""),
    ("stat_activity", ""),
    ("stat_archiver", ""),
    ("stat_replication", ""),
];

/// Options of the PostgreSQL collector.
#[derive(Clone, Debug, Default)]
pub struct PostgresOptions {
    /// The data sources. The optional collectors run only on the first.
    pub sources: Vec<DataSource>,
    /// The enabled collectors.
    pub collectors: BTreeSet<&'static str>,
    /// Whether to collect the built-in metrics in addition to custom queries.
    pub defaults: bool,
    /// Whether to collect `pg_settings`.
    pub settings: bool,
    /// Path to the custom queries file.
    pub queries: Option<PathBuf>,
    /// Whether to also run custom queries in each server's other databases.
    pub discovery: bool,
    /// Databases to discover. Empty means all.
    pub included_databases: Vec<String>,
    /// Databases to exclude.
    pub excluded_databases: Vec<String>,
    /// Options of the `stat_statements` collector.
    pub statements: StatStatementsOptions,
}

/// Options of the `stat_statements` collector.
#[derive(Clone, Debug)]
pub struct StatStatementsOptions {
    /// Whether to expose statement texts.
    pub texts: bool,
    /// Maximum length of a statement text, in characters.
    pub length: u64,
    /// Number of statements to expose, by total time.
    pub limit: u64,
    /// Databases whose statements are excluded.
    pub excluded_databases: Vec<String>,
    /// Users whose statements are excluded.
    pub excluded_users: Vec<String>,
}

impl Default for StatStatementsOptions {
    fn default() -> Self {
        Self {
            texts: false,
            length: 120,
            limit: 100,
            excluded_databases: Vec::new(),
            excluded_users: Vec::new(),
        }
    }
}

/// Resolves a collector name. Returns an empty name for a collector that is always enabled.
pub fn collector(name: &str) -> Option<&'static str> {
    let mut names = collectors::all_tables().map(|table| table.collector);
    let table = names.find(|known| *known == name && name != STATEMENT_QUERIES);
    let other = OTHER_NAMES.iter().find(|(known, _)| *known == name);
    table.or(other.map(|(_, collector)| *collector))
}

/// The names of the default collectors.
pub fn default_collectors() -> impl Iterator<Item = &'static str> {
    DEFAULT.iter().copied()
}

/// The PostgreSQL collector.
#[derive(Debug)]
pub struct PostgresCollector {
    options: PostgresOptions,
    servers: Vec<Server>,
    scrapes: AtomicU64,
    file: Mutex<QueriesFile>,
    error_log: LogOnce,
}

/// The most recently loaded custom queries file.
#[derive(Clone, Debug)]
struct QueriesFile {
    hash: String,
    queries: Result<Arc<[CustomQuery]>, Arc<queries::QueriesError>>,
}

impl Default for QueriesFile {
    fn default() -> Self {
        Self {
            hash: String::new(),
            queries: Ok(Arc::default()),
        }
    }
}

impl PostgresCollector {
    /// Creates the collector. It connects on first use.
    pub fn new(options: PostgresOptions) -> Self {
        Self {
            servers: options.sources.iter().cloned().map(Server::new).collect(),
            options,
            scrapes: AtomicU64::default(),
            file: Mutex::default(),
            error_log: LogOnce::default(),
        }
    }

    /// Collects and writes all metrics.
    pub async fn collect(&self, page: &mut Exposition) {
        let started_at = Instant::now();
        let deadline = started_at + SCRAPE_TIMEOUT;
        let file = self.read().await;
        let queries = file.queries.clone().unwrap_or_default();
        let scrapes = self.servers.iter().enumerate().map(async |(at, server)| {
            let plan = |connection: &PostgresConnection| {
                let server_info = (connection.banner.clone(), connection.version);
                (server_info, self.plan(at, connection.version, &queries))
            };
            let mut outcome = server.run_queries(plan, deadline).await;
            if let Ok((_, results)) = &mut outcome {
                let others = self
                    .query_discovered(server, results, &queries, deadline)
                    .await;
                results.extend(others);
            }
            outcome
        });
        let scrapes = join_all(scrapes).await;

        let mut is_up = false;
        let mut has_error = false;
        let mut seen = HashSet::new();
        for (server, outcome) in self.servers.iter().zip(&scrapes) {
            self.error_log
                .failed(&format!("{server:?}"), outcome.as_ref().err());
            is_up |= outcome.is_ok();
            has_error |= match outcome {
                Ok((server_info, results)) => {
                    self.write(server, server_info, results, &mut seen, page)
                }
                Err(_) => true,
            };
        }
        if let Some(Ok((_, results))) = scrapes.first() {
            self.write_collector_status(results, page);
        }
        if let Some(path) = &self.options.queries {
            ExpositionWriter::new(page).gauge(
                "pg_exporter_user_queries_load_error",
                "Whether loading the custom queries file failed.",
                &[
                    ("filename", &path.to_string_lossy()),
                    ("hashsum", &file.hash),
                ],
                f64::from(u8::from(file.queries.is_err())),
            );
        }
        self.write_scrape_status(started_at, is_up, has_error, page);
    }

    /// Writes a server's results. Returns whether a query failed that has no collector status
    /// metric.
    fn write(
        &self,
        server: &Server,
        (banner, version): &(String, Version),
        results: &[QueryResult],
        seen: &mut HashSet<String>,
        page: &mut Exposition,
    ) -> bool {
        let name = server.source.server();
        if self.options.defaults && seen.insert(name.clone()) {
            let short = version.map(|part| part.to_string()).join(".");
            let labels = [
                ("server", &*name),
                ("version", banner),
                ("short_version", &short),
            ];
            ExpositionWriter::new(page).untyped(
                "pg_static",
                "Version of the server.",
                &labels,
                1.0,
            );
        }

        let mut has_error = false;
        for executed in results {
            let part = format!("{} of {server:?}", executed.name);
            self.error_log.failed(&part, executed.result.as_ref().err());
            let Ok(rows) = &executed.result else {
                has_error |= !matches!(executed.part, QueryPurpose::Collector(_));
                continue;
            };
            match &executed.part {
                QueryPurpose::Server(table) => {
                    table.write(*version, rows, &[("server", &name)], page)
                }
                QueryPurpose::Settings => settings::write_settings(rows, &name, page),
                QueryPurpose::Collector(table) => table.write(*version, rows, &[], page),
                QueryPurpose::Databases => {}
                QueryPurpose::Own(query) => query.write(rows, &name, seen, page),
            }
        }
        has_error
    }

    fn write_scrape_status(
        &self,
        started_at: Instant,
        is_up: bool,
        has_error: bool,
        page: &mut Exposition,
    ) {
        let scrapes = self.scrapes.fetch_add(1, Ordering::Relaxed) + 1;
        let flag = |is: bool| f64::from(u8::from(is));

        let mut page = ExpositionWriter::new(page);
        page.gauge(
            "pg_up",
            "Whether logging in to a server succeeded.",
            &[],
            flag(is_up),
        );
        page.counter(
            "pg_exporter_scrapes_total",
            "Number of scrapes.",
            &[],
            scrapes as f64,
        );
        page.gauge(
            "pg_exporter_last_scrape_duration_seconds",
            "Duration of this scrape, in seconds.",
            &[],
            started_at.elapsed().as_secs_f64(),
        );
        page.gauge(
            "pg_exporter_last_scrape_error",
            "Whether this scrape had an error.",
            &[],
            flag(has_error),
        );
    }

    /// Loads the custom queries, reparsing the file if it changed.
    async fn read(&self) -> QueriesFile {
        let Some(path) = &self.options.queries else {
            return QueriesFile::default();
        };
        let read = tokio::fs::read_to_string(path).await;
        let mut file = self.file.lock();
        match read {
            Ok(text) => {
                let hash = HEXLOWER.encode(&Sha256::digest(&text));
                if hash != file.hash {
                    let queries = queries::parse_queries(&text)
                        .map(Arc::from)
                        .map_err(Arc::new);
                    *file = QueriesFile { hash, queries };
                }
            }
            Err(error) => {
                *file = QueriesFile {
                    hash: String::new(),
                    queries: Err(Arc::new(queries::QueriesError::Read(error))),
                }
            }
        }
        self.error_log.failed(
            &format!("the file {}", path.display()),
            file.queries.as_ref().err(),
        );
        file.clone()
    }

    /// Runs the custom queries in a server's discovered databases.
    async fn query_discovered(
        &self,
        server: &Server,
        results: &[QueryResult],
        queries: &[CustomQuery],
        deadline: Instant,
    ) -> Vec<QueryResult> {
        let shared_queries = queries.iter().filter(|query| !query.is_for_named);
        let shared_queries: Vec<CustomQuery> = shared_queries.cloned().collect();
        let databases = results
            .iter()
            .find(|executed| matches!(executed.part, QueryPurpose::Databases));
        let Some(Ok(databases)) = databases
            .map(|executed| &executed.result)
            .filter(|_| !shared_queries.is_empty())
        else {
            return Vec::new();
        };

        let included = &self.options.included_databases;
        let excluded = &self.options.excluded_databases;
        let names = databases.rows.iter().flatten().flatten();
        let names = names.filter(|name| {
            (included.is_empty() || included.contains(name)) && !excluded.contains(name)
        });

        let scrapes = names.map(|name| {
            let other = Server::new(server.source.database(name));
            let shared_queries = &shared_queries;
            async move {
                let plan = |connection: &PostgresConnection| {
                    (
                        (),
                        plan::plan_custom_queries(shared_queries, connection.version).collect(),
                    )
                };
                let outcome = other.run_queries(plan, deadline).await;
                self.error_log
                    .failed(&format!("{other:?}"), outcome.as_ref().err());
                outcome.map(|((), results)| results).unwrap_or_default()
            }
        });
        let scrapes: Vec<_> = scrapes.collect();
        stream::iter(scrapes)
            .buffer_unordered(DISCOVERY_CONCURRENCY)
            .concat()
            .await
    }

    fn write_collector_status(&self, results: &[QueryResult], page: &mut Exposition) {
        if !self.options.defaults {
            return;
        }

        // A collector with no query for this version counts as successful.
        let chosen = self
            .options
            .collectors
            .iter()
            .filter(|name| !name.is_empty());
        let mut collectors: BTreeMap<&str, (bool, Duration)> =
            chosen.map(|name| (*name, (true, Duration::ZERO))).collect();
        for executed in results {
            let QueryPurpose::Collector(table) = &executed.part else {
                continue;
            };
            let name = match table.collector {
                STATEMENT_QUERIES => "stat_statements",
                name => name,
            };
            if let Some((succeeded, elapsed)) = collectors.get_mut(name) {
                *succeeded &= executed.result.is_ok();
                *elapsed += executed.elapsed;
            }
        }

        let mut page = ExpositionWriter::new(page);
        for (collector, (succeeded, elapsed)) in collectors {
            let labels = [("collector", collector)];
            page.gauge(
                "pg_scrape_collector_duration_seconds",
                "Duration of the collector, in seconds.",
                &labels,
                elapsed.as_secs_f64(),
            );
            page.gauge(
                "pg_scrape_collector_success",
                "Whether the collector succeeded.",
                &labels,
                f64::from(u8::from(succeeded)),
            );
        }
    }
}
