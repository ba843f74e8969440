//! Collects connection, statement, InnoDB, replication and variable metrics from MySQL or MariaDB.
//! Compatible with `mysqld_exporter`.
//!
//! ```alloy
//! prometheus.exporter.mysql "default" {
//!     data_source_name = "corten:p@ss@tcp(127.0.0.1:3306)/"
//! }
//!
//! prometheus.scrape "databases" {
//!     targets    = prometheus.exporter.mysql.default.targets
//!     forward_to = [prometheus.remote_write.mimir.receiver]
//! }
//!
//! prometheus.remote_write "mimir" {
//!     endpoint {
//!         url = "http://127.0.0.1:9009/api/v1/push"
//!     }
//! }
//! ```
//!
//! The default collectors need only these privileges:
//!
//! ```sql
//! CREATE USER corten@'127.0.0.1' IDENTIFIED BY '...' WITH MAX_USER_CONNECTIONS 3;
//! GRANT PROCESS, REPLICATION CLIENT ON *.* TO corten@'127.0.0.1';
//! GRANT SLAVE MONITOR ON *.* TO corten@'127.0.0.1'; -- MariaDB only
//! ```
//!
//! The collectors `info_schema.tables`, `perf_schema.*`, `heartbeat`, `mysql.user` and
//! `sys.user_summary` also need `SELECT` on the tables they read.

use std::{collections::BTreeSet, env};

use collectors::mysql::{DataSource, MysqlCollector, MysqlOptions, collectors, default_collectors};
use engine::{
    graph::{ComponentContext, ComponentError},
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use support::{ArgumentError, ArgumentWarning};
use syntax::Secret;

use super::MetricsSource;

/// Environment variable used if `data_source_name` is not set.
const VARIABLE: &str = "MYSQLD_EXPORTER_DATA_SOURCE_NAME";

/// Arguments of `prometheus.exporter.mysql`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Data source name in the format of the Go MySQL driver: `user:password@tcp(host:3306)/` or
    /// `user@unix(/run/mysqld/mysqld.sock)/`. Defaults to the environment variable
    /// `MYSQLD_EXPORTER_DATA_SOURCE_NAME`.
    #[attr(default)]
    data_source_name: Secret,
    /// Collectors to enable in addition to the defaults or to `set_collectors`.
    #[attr(default)]
    enable_collectors: Vec<String>,
    /// Collectors to disable. `enable_collectors` takes precedence.
    #[attr(default)]
    disable_collectors: Vec<String>,
    /// Collectors to run instead of the defaults.
    #[attr(default)]
    set_collectors: Vec<String>,
    /// Applies `lock_wait_timeout` to the session.
    #[attr(default = true)]
    enable_lock_wait_timeout: bool,
    /// Maximum time a query waits for a metadata lock, in seconds.
    #[attr(default = 2)]
    lock_wait_timeout: i64,
    /// Keeps the exporter's queries out of the slow query log. Supported only by MariaDB.
    #[attr(default)]
    log_slow_filter: bool,
    /// Configures the `heartbeat` collector.
    #[block(default)]
    heartbeat: HeartbeatBlock,
    /// Configures the `info_schema.processlist` collector.
    #[block(name = "info_schema.processlist", default)]
    processlist: ProcesslistBlock,
    /// Configures the `info_schema.tables` collector.
    #[block(name = "info_schema.tables", default)]
    tables: TablesBlock,
    /// Configures the `mysql.user` collector.
    #[block(name = "mysql.user", default)]
    user: UserBlock,
    /// Configures the `perf_schema.eventsstatements` collector.
    #[block(name = "perf_schema.eventsstatements", default)]
    statements: StatementsBlock,
    /// Configures the `perf_schema.file_instances` collector.
    #[block(name = "perf_schema.file_instances", default)]
    file_instances: FileInstances,
    /// Configures the `perf_schema.memory_events` collector.
    #[block(name = "perf_schema.memory_events", default)]
    memory_events: MemoryEvents,
}

/// The table that a tool such as pt-heartbeat writes timestamps to.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct HeartbeatBlock {
    /// Database of the heartbeat table.
    #[attr(default = "heartbeat")]
    database: String,
    /// Name of the heartbeat table.
    #[attr(default = "heartbeat")]
    table: String,
    /// Treats the timestamps as UTC.
    #[attr(default)]
    utc: bool,
}

/// Settings for thread state metrics.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct ProcesslistBlock {
    /// Minimum time a thread must be in its state to be counted, in seconds.
    #[attr(default)]
    min_time: i64,
    /// Counts processes by user.
    #[attr(default = true)]
    processes_by_user: bool,
    /// Counts processes by host.
    #[attr(default = true)]
    processes_by_host: bool,
}

/// Settings for table size metrics.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct TablesBlock {
    /// Comma-separated databases to collect table metrics for, or `*` for all.
    #[attr(default = "*")]
    databases: String,
}

/// Settings for user limit metrics.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct UserBlock {
    /// Also collects user privileges.
    #[attr(default)]
    privileges: bool,
}

/// Settings for statement digest metrics.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct StatementsBlock {
    /// Maximum number of statements to expose, ordered by total time.
    #[attr(default = 250)]
    limit: i64,
    /// Exposes only statements that ran within this many seconds.
    #[attr(default = 86400)]
    time_limit: i64,
    /// Maximum length of the statement text, in characters.
    #[attr(default = 120)]
    text_limit: i64,
    /// Databases to exclude in addition to the system databases.
    #[attr(default)]
    exclude_schemas: Vec<String>,
}

/// Settings for file I/O metrics.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct FileInstances {
    /// MySQL regular expression that selects the files.
    #[attr(default = ".*")]
    filter: String,
    /// Prefix to remove from file names.
    #[attr(default = "/var/lib/mysql")]
    remove_prefix: String,
}

/// Settings for memory allocation metrics.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct MemoryEvents {
    /// Prefix to remove from event names.
    #[attr(default = "memory/")]
    remove_prefix: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        self.source().map(drop)
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let lists = [
            ("enable_collectors", &self.enable_collectors),
            ("disable_collectors", &self.disable_collectors),
            ("set_collectors", &self.set_collectors),
        ];
        let unknown = lists.into_iter().flat_map(|(list, names)| {
            let names = names.iter().filter(|name| find_collector(name).is_none());
            names.map(move |name| {
                (
                    list,
                    format!("contains the unknown collector {name:?}, which is ignored"),
                )
            })
        });
        unknown.collect()
    }

    fn source(&self) -> Result<DataSource, ArgumentError> {
        DataSource::parse(self.data_source_name.expose())
            .map_err(|error| ArgumentError::new("data_source_name", error))
    }

    /// As in Alloy, `enable_collectors` takes precedence over `disable_collectors`.
    fn collectors(&self) -> BTreeSet<&'static str> {
        let all = |names: &[String]| -> Vec<&'static str> {
            names
                .iter()
                .filter_map(|name| find_collector(name))
                .collect()
        };
        let mut chosen: BTreeSet<&'static str> = if self.set_collectors.is_empty() {
            default_collectors().collect()
        } else {
            all(&self.set_collectors).into_iter().collect()
        };
        for name in all(&self.disable_collectors) {
            chosen.remove(name);
        }
        chosen.extend(all(&self.enable_collectors));
        chosen
    }

    fn options(self, source: DataSource) -> MysqlOptions {
        let databases = self.tables.databases.split(',').map(str::trim);
        MysqlOptions {
            source,
            collectors: self.collectors(),
            lock_wait_timeout: self
                .enable_lock_wait_timeout
                .then_some(self.lock_wait_timeout),
            log_slow_filter: self.log_slow_filter,
            process_seconds: self.processlist.min_time,
            processes_by_user: self.processlist.processes_by_user,
            processes_by_host: self.processlist.processes_by_host,
            databases: databases
                .filter(|name| *name != "*")
                .map(str::to_owned)
                .collect(),
            statements: self.statements.limit,
            statement_seconds: self.statements.time_limit,
            statement_letters: self.statements.text_limit,
            excluded_schemas: self.statements.exclude_schemas,
            files: self.file_instances.filter,
            file_prefix: self.file_instances.remove_prefix,
            memory_prefix: self.memory_events.remove_prefix,
            heartbeat: [self.heartbeat.database, self.heartbeat.table],
            heartbeat_utc: self.heartbeat.utc,
            privileges: self.user.privileges,
        }
    }
}

/// Support for components that embed this exporter.
impl Arguments {
    /// Whether `data_source_name` is set.
    pub fn has_source(&self) -> bool {
        !self.data_source_name.expose().is_empty()
    }

    /// Creates an exporter for `source`, ignoring `data_source_name`.
    pub fn into_collector(self, source: DataSource) -> MysqlCollector {
        MysqlCollector::new(self.options(source))
    }
}

/// Creates an exporter with the default options.
pub fn default_collector(source: DataSource) -> MysqlCollector {
    MysqlCollector::new(MysqlOptions {
        source,
        ..MysqlOptions::default()
    })
}

fn find_collector(name: &str) -> Option<&'static str> {
    collectors().find(|known| *known == name)
}

/// Collects metrics from one MySQL server.
#[derive(Debug)]
pub struct MysqlSource {
    mysql: MysqlCollector,
    instance: String,
}

impl MetricsSource for MysqlSource {
    type Arguments = Arguments;

    const JOB: &'static str = "mysql";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let mut source = arguments.source()?;
        // As in Alloy, the environment variable does not affect the `instance` label.
        let instance = source.instance();
        if arguments.data_source_name.expose().is_empty() {
            let name = env::var(VARIABLE).ok().filter(|name| !name.is_empty());
            let name = name.ok_or_else(|| {
                format!("set data_source_name or the environment variable {VARIABLE}")
            })?;
            source = DataSource::parse(&name)
                .map_err(|why| format!("the environment variable {VARIABLE} {why}"))?;
        }
        Ok(Self {
            mysql: MysqlCollector::new(arguments.options(source)),
            instance,
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        self.mysql.collect(page).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use support::testing::{decode, warnings};

    use super::*;

    #[test]
    fn decodes_alloy_arguments() {
        let text = r#"
            data_source_name = "root:secret@tcp(localhost:3306)/mydb"
            enable_collectors = ["heartbeat", "mysql.user"]
            disable_collectors = ["slave_status", "heartbeat"]

            info_schema.tables {
                databases = "a, b"
            }

            perf_schema.eventsstatements {
                limit = 5
            }

            mysql.user {
                privileges = true
            }"#;
        assert_eq!(warnings::<Arguments>(text), [""; 0]);
        let arguments = decode::<Arguments>(text).unwrap();
        let source = arguments.source().unwrap();
        assert_eq!(source.instance(), "tcp(localhost:3306)/mydb");
        let options = arguments.options(source);
        assert!(
            options.collectors.contains("heartbeat")
                && !options.collectors.contains("slave_status")
        );
        assert_eq!(options.databases, ["a", "b"]);
        assert_eq!((options.statements, options.statement_letters), (5, 120));
        assert_eq!(options.lock_wait_timeout, Some(2));
    }

    #[test]
    fn errors_do_not_reveal_secrets() {
        let error = decode::<Arguments>("data_source_name = \"root:secret@tcp(db)\"").unwrap_err();
        assert!(
            error.contains("has no slash before the database"),
            "{error}"
        );
        let found = warnings::<Arguments>("enable_collectors = [\"users\"]");
        assert!(
            found[0].contains("unknown collector \"users\""),
            "{found:?}"
        );
    }
}
