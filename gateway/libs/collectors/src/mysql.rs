//! Collects metrics from MySQL 5.7 or later and MariaDB 10.5 or later, named as in
//! `mysqld_exporter`.
//!
//! Queries run in sequence on one persistent connection. A query that times out is cancelled and
//! runs last from then on, so that it does not starve the others.

mod connection;
mod performance;
mod replicas;
mod source;
mod statistics;
mod status;
mod tables;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use protos::prometheus::exposition::Exposition;
use tokio::time::Instant;

pub(crate) use self::connection::{LoginSettings, MARIADB, MysqlConnection};
pub use self::source::{DataSource, SourceError};
use self::{
    performance::PERFORMANCE,
    tables::{PRIVILEGES, TABLES, USERS},
};
use crate::{
    page::ExpositionWriter,
    sql::{
        DatabaseServer, LogOnce, MetricQuery, PlannedQuery, QueryResult, ResultSet, SqlQuery,
        Version, quote_literal,
    },
};

/// Timeout for a whole collection, just below the default scrape timeout of ten seconds.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(9);

/// Server-side statement timeout in seconds. The client has timed out by then.
const STATEMENT_SECONDS: u32 = 5;

/// Options of the MySQL collector.
#[derive(Clone, Debug)]
pub struct MysqlOptions {
    /// The server.
    pub source: DataSource,
    /// The enabled collectors.
    pub collectors: BTreeSet<&'static str>,
    /// Timeout for metadata locks, in seconds. `None` keeps the server's setting.
    pub lock_wait_timeout: Option<i64>,
    /// Whether to keep the exporter's queries out of the slow query log (MariaDB only).
    pub log_slow_filter: bool,
    /// `info_schema.processlist`: minimum time in the current state, in seconds.
    pub process_seconds: i64,
    /// Whether to count threads by user.
    pub processes_by_user: bool,
    /// Whether to count threads by host.
    pub processes_by_host: bool,
    /// `info_schema.tables`: the databases to include. Empty means all non-system databases.
    pub databases: Vec<String>,
    /// `perf_schema.eventsstatements`: number of statements to expose, by total time.
    pub statements: i64,
    /// Maximum time since a statement last ran, in seconds.
    pub statement_seconds: i64,
    /// Maximum length of the statement text, in characters.
    pub statement_letters: i64,
    /// Databases to exclude in addition to the system databases.
    pub excluded_schemas: Vec<String>,
    /// `perf_schema.file_instances`: regular expression that selects files.
    pub files: String,
    /// Prefix to remove from file names.
    pub file_prefix: String,
    /// `perf_schema.memory_events`: prefix to remove from event names.
    pub memory_prefix: String,
    /// `heartbeat`: the database and the table.
    pub heartbeat: [String; 2],
    /// Whether the heartbeat timestamps are UTC.
    pub heartbeat_utc: bool,
    /// `mysql.user`: whether to collect privileges.
    pub privileges: bool,
}

impl Default for MysqlOptions {
    fn default() -> Self {
        Self {
            source: DataSource::default(),
            collectors: default_collectors().collect(),
            lock_wait_timeout: Some(2),
            log_slow_filter: false,
            process_seconds: 0,
            processes_by_user: true,
            processes_by_host: true,
            databases: Vec::new(),
            statements: 250,
            statement_seconds: 86400,
            statement_letters: 120,
            excluded_schemas: Vec::new(),
            files: ".*".to_owned(),
            file_prefix: "/var/lib/mysql".to_owned(),
            memory_prefix: "memory/".to_owned(),
            heartbeat: ["heartbeat", "heartbeat"].map(str::to_owned),
            heartbeat_utc: false,
            privileges: false,
        }
    }
}

type Write = fn(&MysqlOptions, &ResultSet, &mut Exposition);

/// A collector whose result needs custom code: its name, its SQL, and the function that writes its
/// rows.
struct CustomCollector {
    collector: &'static str,
    sql: fn(Version) -> &'static str,
    write: Write,
}

const fn statement(
    collector: &'static str,
    sql: fn(Version) -> &'static str,
    write: Write,
) -> CustomCollector {
    CustomCollector {
        collector,
        sql,
        write,
    }
}

const STATEMENTS: &[CustomCollector] = &[
    statement(
        "binlog_size",
        |_| "SHOW BINARY LOGS",
        |_, rows, page| replicas::binary_logs(rows, page),
    ),
    statement(
        "engine_innodb_status",
        |_| "SHOW ENGINE INNODB STATUS",
        |_, rows, page| status::write_innodb(rows, page),
    ),
    statement(
        "engine_tokudb_status",
        |_| "SHOW ENGINE TOKUDB STATUS",
        |_, rows, page| status::write_tokudb(rows, page),
    ),
    statement(
        "global_status",
        |_| "SHOW GLOBAL STATUS",
        |_, rows, page| status::write_status(rows, page),
    ),
    statement(
        "global_variables",
        |_| "SHOW GLOBAL VARIABLES",
        |_, rows, page| status::write_variables(rows, page),
    ),
    statement(
        "info_schema.clientstats",
        |_| "SELECT * FROM information_schema.client_statistics",
        |_, rows, page| statistics::write_clients(rows, page),
    ),
    statement(
        "info_schema.innodb_metrics",
        |_| "SELECT * FROM information_schema.innodb_metrics",
        |_, rows, page| statistics::innodb_metrics(rows, page),
    ),
    statement(
        "info_schema.processlist",
        |_| {
            "SELECT user, substring_index(host, ':', 1), command, state, count(*), sum(time)
                FROM information_schema.processlist
                WHERE id <> connection_id() AND time >= {process_seconds} GROUP BY 1, 2, 3, 4"
        },
        |options, rows, page| {
            statistics::write_processes(
                rows,
                options.processes_by_user,
                options.processes_by_host,
                page,
            );
        },
    ),
    // These table names must be uppercase. Otherwise some servers return the first table for all
    // three.
    statement(
        "info_schema.query_response_time",
        |_| {
            "SELECT time, count, total FROM information_schema.QUERY_RESPONSE_TIME
                WHERE @@query_response_time_stats"
        },
        |_, rows, page| statistics::response_times(rows, "", page),
    ),
    statement(
        "info_schema.query_response_time",
        |_| {
            "SELECT time, count, total FROM information_schema.QUERY_RESPONSE_TIME_READ
                WHERE @@query_response_time_stats"
        },
        |_, rows, page| statistics::response_times(rows, "read_", page),
    ),
    statement(
        "info_schema.query_response_time",
        |_| {
            "SELECT time, count, total FROM information_schema.QUERY_RESPONSE_TIME_WRITE
                WHERE @@query_response_time_stats"
        },
        |_, rows, page| statistics::response_times(rows, "write_", page),
    ),
    statement(
        "info_schema.rocksdb_perf_context",
        |_| {
            "SELECT table_schema, table_name, partition_name, stat_type, value
                FROM information_schema.rocksdb_perf_context"
        },
        |_, rows, page| statistics::write_rocksdb(rows, page),
    ),
    statement(
        "info_schema.userstats",
        |_| "SELECT * FROM information_schema.user_statistics",
        |_, rows, page| statistics::write_users(rows, page),
    ),
    statement(
        "perf_schema.replication_group_members",
        |_| "SELECT * FROM performance_schema.replication_group_members",
        |_, rows, page| replicas::write_members(rows, page),
    ),
    statement(
        "slave_hosts",
        |version| match version {
            _ if is_renamed(version) => "SHOW REPLICAS",
            _ => "SHOW SLAVE HOSTS",
        },
        |_, rows, page| replicas::write_hosts(rows, page),
    ),
    statement(
        "slave_status",
        |version| match version {
            _ if version[0] >= MARIADB => "SHOW ALL SLAVES STATUS",
            _ if is_renamed(version) => "SHOW REPLICA STATUS",
            _ => "SHOW SLAVE STATUS",
        },
        |_, rows, page| replicas::write_sources(rows, page),
    ),
];

/// Whether the server has removed the master/slave commands.
fn is_renamed(version: Version) -> bool {
    ([8, 4, 0]..[MARIADB, 0, 0]).contains(&version)
}

fn all_tables() -> impl Iterator<Item = &'static MetricQuery> {
    TABLES.iter().chain(PERFORMANCE)
}

/// The names of all collectors.
pub fn collectors() -> impl Iterator<Item = &'static str> {
    let tables = all_tables().map(|table| table.collector);
    let statements = STATEMENTS.iter().map(|statement| statement.collector);
    let all: BTreeSet<&str> = tables
        .chain(statements)
        .filter(|name| *name != PRIVILEGES)
        .collect();
    all.into_iter()
}

/// The names of the default collectors.
pub fn default_collectors() -> impl Iterator<Item = &'static str> {
    let names = [
        "global_status",
        "global_variables",
        "info_schema.innodb_cmp",
        "info_schema.innodb_cmpmem",
        "info_schema.query_response_time",
        "slave_status",
    ];
    names.into_iter()
}

/// The collector that a query belongs to.
#[derive(Debug)]
enum CollectorId {
    Table(&'static MetricQuery),
    Statement(&'static str, Write),
}

/// The MySQL collector.
#[derive(Debug)]
pub struct MysqlCollector {
    options: MysqlOptions,
    server: DatabaseServer<MysqlConnection>,
    error_log: LogOnce,
}

impl MysqlCollector {
    /// Creates the collector. It connects on first use.
    pub fn new(options: MysqlOptions) -> Self {
        let login = LoginSettings {
            source: options.source.clone(),
            lock_wait_timeout: options.lock_wait_timeout,
            is_not_logged: options.log_slow_filter,
            statement_seconds: STATEMENT_SECONDS,
        };
        Self {
            options,
            server: DatabaseServer::new(login),
            error_log: LogOnce::default(),
        }
    }

    /// Collects and writes all metrics.
    pub async fn collect(&self, page: &mut Exposition) {
        let started_at = Instant::now();
        let plan = |connection: &MysqlConnection| {
            (
                (connection.version, started_at.elapsed()),
                self.plan(connection.version),
            )
        };
        let outcome = self
            .server
            .run_queries(plan, started_at + SCRAPE_TIMEOUT)
            .await;
        self.error_log.failed(
            &format!("{:?}", self.options.source),
            outcome.as_ref().err(),
        );
        let is_up = f64::from(u8::from(outcome.is_ok()));
        ExpositionWriter::new(page).gauge("mysql_up", "Whether the login succeeded.", &[], is_up);
        if let Ok(((version, connect_time), results)) = outcome {
            self.write(version, connect_time, &results, page);
        }
    }

    fn plan(&self, version: Version) -> Vec<PlannedQuery<CollectorId>> {
        let values = self.values();
        let is_chosen = |collector| match collector {
            PRIVILEGES => self.options.privileges && self.options.collectors.contains("mysql.user"),
            collector => self.options.collectors.contains(collector),
        };
        let plan_query = |part, name: &str, sql| PlannedQuery {
            part,
            name: name.to_owned(),
            query: SqlQuery {
                sql,
                ..SqlQuery::default()
            },
        };

        let statements = STATEMENTS
            .iter()
            .filter(|statement| is_chosen(statement.collector));
        let statements = statements.map(
            |CustomCollector {
                 collector,
                 sql,
                 write,
             }| {
                let sql = sql(version).replace(
                    "{process_seconds}",
                    &self.options.process_seconds.to_string(),
                );
                plan_query(CollectorId::Statement(collector, *write), collector, sql)
            },
        );

        let tables =
            all_tables().filter(|table| is_chosen(table.collector) && table.is_in(version));
        let tables = tables.map(|table| {
            plan_query(
                CollectorId::Table(table),
                table.collector,
                table.query(version, &values),
            )
        });
        statements.chain(tables).collect()
    }

    /// Values for the `{placeholders}` in table queries.
    fn values(&self) -> [(&'static str, String); 10] {
        let options = &self.options;
        let text = |text: &str| quote_literal(&text.replace('\\', r"\\"));
        let list = |names: &[String]| {
            names
                .iter()
                .map(|name| text(name))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let system_schemas =
            ["mysql", "performance_schema", "information_schema"].map(str::to_owned);
        let name = |name: &String| format!("`{}`", name.replace('`', "``"));
        let now = if options.heartbeat_utc {
            "utc_timestamp(6)"
        } else {
            "now(6)"
        };
        let tables = if options.databases.is_empty() {
            USERS.to_owned()
        } else {
            format!("table_schema IN ({})", list(&options.databases))
        };

        [
            ("now", now.to_owned()),
            (
                "heartbeat",
                options.heartbeat.each_ref().map(name).join("."),
            ),
            ("tables", tables),
            ("text_limit", options.statement_letters.to_string()),
            (
                "excluded_schemas",
                list(&[&system_schemas, &options.excluded_schemas[..]].concat()),
            ),
            ("time_limit", options.statement_seconds.to_string()),
            ("limit", options.statements.to_string()),
            ("file_prefix", text(&options.file_prefix)),
            ("files", text(&options.files)),
            ("memory_prefix", text(&options.memory_prefix)),
        ]
    }

    fn write(
        &self,
        version: Version,
        connect_time: Duration,
        results: &[QueryResult<CollectorId>],
        page: &mut Exposition,
    ) {
        let mut collectors: BTreeMap<&str, (bool, Duration)> = BTreeMap::new();
        for query in results {
            let part = format!("{} of {:?}", query.name, self.options.source);
            self.error_log.failed(&part, query.result.as_ref().err());
            let collector = match &query.part {
                CollectorId::Table(table) if table.collector == PRIVILEGES => "mysql.user",
                CollectorId::Table(table) => table.collector,
                CollectorId::Statement(collector, _) => collector,
            };
            let (succeeded, elapsed) = collectors
                .entry(collector)
                .or_insert((true, Duration::ZERO));
            *succeeded &= query.result.is_ok();
            *elapsed += query.elapsed;
            match (&query.part, &query.result) {
                (CollectorId::Table(table), Ok(rows)) => table.write(version, rows, &[], page),
                (CollectorId::Statement(_, write), Ok(rows)) => write(&self.options, rows, page),
                (_, Err(_)) => {}
            }
        }

        let mut page = ExpositionWriter::new(page);
        let mut elapsed = |collector: &str, elapsed: Duration| {
            page.gauge(
                "mysql_exporter_collector_duration_seconds",
                "Duration of the collector, in seconds.",
                &[("collector", collector)],
                elapsed.as_secs_f64(),
            );
        };
        elapsed("connection", connect_time);
        for (collector, (_, duration)) in &collectors {
            elapsed(&format!("collect.{collector}"), *duration);
        }

        for (collector, (succeeded, _)) in &collectors {
            page.gauge(
                "mysql_exporter_collector_success",
                "Whether the collector succeeded.",
                &[("collector", &format!("collect.{collector}"))],
                f64::from(u8::from(*succeeded)),
            );
        }
    }
}
