//! Shows metrics of a MySQL or MariaDB server, as mysqld_exporter does: connections, statements, InnoDB,
//! replication, variables.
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
//! The user needs no more than this for the usual collectors:
//!
//! ```sql
//! CREATE USER corten@'127.0.0.1' IDENTIFIED BY '...' WITH MAX_USER_CONNECTIONS 3;
//! GRANT PROCESS, REPLICATION CLIENT ON *.* TO corten@'127.0.0.1';
//! GRANT SLAVE MONITOR ON *.* TO corten@'127.0.0.1'; -- MariaDB only
//! ```
//!
//! Those of `info_schema.tables`, `perf_schema.*`, `heartbeat`, `mysql.user` and `sys.user_summary` need `SELECT` on
//! what they read.

use std::{collections::BTreeSet, env};

use collectors::mysql::{Mysql, Options, Source, collectors, default_collectors};
use engine::{graph::ComponentContext, telemetry::Query};
use protos::prometheus::exposition::Exposition;
use syntax::Secret;

use super::MetricsSource;

/// Has the data source where the configuration has none.
const VARIABLE: &str = "MYSQLD_EXPORTER_DATA_SOURCE_NAME";

/// What is shown of which server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// The server, as Go's driver has it: `user:password@tcp(host:3306)/`, or `user@unix(/run/mysqld/mysqld.sock)/`.
    /// Without it, that of the environment variable `MYSQLD_EXPORTER_DATA_SOURCE_NAME`.
    #[attr(default)]
    data_source_name: Secret,
    /// Collectors that run beside the usual ones, or beside those of `set_collectors`.
    #[attr(default)]
    enable_collectors: Vec<String>,
    /// Collectors that do not run, unless `enable_collectors` has them.
    #[attr(default)]
    disable_collectors: Vec<String>,
    /// The collectors that run in place of the usual ones.
    #[attr(default)]
    set_collectors: Vec<String>,
    /// Whether `lock_wait_timeout` is set.
    #[attr(default = true)]
    enable_lock_wait_timeout: bool,
    /// Seconds that a query waits while somebody changes a table's structure.
    #[attr(default = 2)]
    lock_wait_timeout: i64,
    /// Whether these queries are kept out of the log of slow ones, which only MariaDB can.
    #[attr(default)]
    log_slow_filter: bool,
    /// The collector `heartbeat`.
    #[block(default)]
    heartbeat: Heartbeat,
    /// The collector `info_schema.processlist`.
    #[block(name = "info_schema.processlist", default)]
    processlist: Processlist,
    /// The collector `info_schema.tables`.
    #[block(name = "info_schema.tables", default)]
    tables: Tables,
    /// The collector `mysql.user`.
    #[block(name = "mysql.user", default)]
    user: User,
    /// The collector `perf_schema.eventsstatements`.
    #[block(name = "perf_schema.eventsstatements", default)]
    statements: Statements,
    /// The collector `perf_schema.file_instances`.
    #[block(name = "perf_schema.file_instances", default)]
    file_instances: FileInstances,
    /// The collector `perf_schema.memory_events`.
    #[block(name = "perf_schema.memory_events", default)]
    memory_events: MemoryEvents,
}

/// A table that somebody writes the time to, as pt-heartbeat does.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Heartbeat {
    /// Its database.
    #[attr(default = "heartbeat")]
    database: String,
    /// Its name.
    #[attr(default = "heartbeat")]
    table: String,
    /// Whether the times are UTC.
    #[attr(default)]
    utc: bool,
}

/// Threads and what they do.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Processlist {
    /// Seconds for which a thread has done the same, at least.
    #[attr(default)]
    min_time: i64,
    /// Whether they are counted by users.
    #[attr(default = true)]
    processes_by_user: bool,
    /// Whether they are counted by hosts.
    #[attr(default = true)]
    processes_by_host: bool,
}

/// Sizes of tables.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Tables {
    /// Their databases, with commas between them, or `*` for all.
    #[attr(default = "*")]
    databases: String,
}

/// Users and their limits.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct User {
    /// Whether their privileges are shown.
    #[attr(default)]
    privileges: bool,
}

/// Statements and what they cost.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Statements {
    /// How many are shown: those that took the most time.
    #[attr(default = 250)]
    limit: i64,
    /// Seconds since when one has run.
    #[attr(default = 86400)]
    time_limit: i64,
    /// How many letters of a statement are shown.
    #[attr(default = 120)]
    text_limit: i64,
    /// Databases whose statements are left out, beside the server's own.
    #[attr(default)]
    exclude_schemas: Vec<String>,
}

/// Files and how they are used.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct FileInstances {
    /// The files that are shown, as a pattern of the server's.
    #[attr(default = ".*")]
    filter: String,
    /// What is left out of their names, at the beginning.
    #[attr(default = "/var/lib/mysql")]
    remove_prefix: String,
}

/// Memory by what it is for.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct MemoryEvents {
    /// What is left out of the events' names, at the beginning.
    #[attr(default = "memory/")]
    remove_prefix: String,
}

type Wrong = (&'static str, String);

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        self.source().map(drop)
    }

    fn warnings(&self) -> Vec<Wrong> {
        let lists = [
            ("enable_collectors", &self.enable_collectors),
            ("disable_collectors", &self.disable_collectors),
            ("set_collectors", &self.set_collectors),
        ];
        let unknown = lists.into_iter().flat_map(|(list, names)| {
            let names = names.iter().filter(|name| named(name).is_none());
            names.map(move |name| {
                (
                    list,
                    format!("has {name:?}, which is no collector and has no effect"),
                )
            })
        });
        unknown.collect()
    }

    fn source(&self) -> Result<Source, Wrong> {
        Source::parse(self.data_source_name.expose()).map_err(|why| ("data_source_name", why))
    }

    /// As Alloy has it, what is enabled goes before what is disabled.
    fn collectors(&self) -> BTreeSet<&'static str> {
        let all = |names: &[String]| -> Vec<&'static str> {
            names.iter().filter_map(|name| named(name)).collect()
        };
        let mut chosen: BTreeSet<&'static str> = match self.set_collectors.is_empty() {
            true => default_collectors().collect(),
            false => all(&self.set_collectors).into_iter().collect(),
        };
        for name in all(&self.disable_collectors) {
            chosen.remove(name);
        }
        chosen.extend(all(&self.enable_collectors));
        chosen
    }

    fn options(self, source: Source) -> Options {
        let databases = self.tables.databases.split(',').map(str::trim);
        Options {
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

/// For components that show the metrics of a server beside other things.
impl Arguments {
    /// Whether they name a server of their own.
    pub fn has_source(&self) -> bool {
        !self.data_source_name.expose().is_empty()
    }

    /// An exporter of this server, whichever they name.
    pub fn of(self, source: Source) -> Mysql {
        Mysql::new(self.options(source))
    }
}

/// An exporter of a server where nobody has chosen anything.
pub fn usual(source: Source) -> Mysql {
    Mysql::new(Options {
        source,
        ..Options::default()
    })
}

fn named(name: &str) -> Option<&'static str> {
    collectors().find(|known| *known == name)
}

/// A MySQL server.
#[derive(Debug)]
pub struct Server {
    mysql: Mysql,
    instance: String,
}

impl MetricsSource for Server {
    type Arguments = Arguments;

    const JOB: &'static str = "mysql";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        let said = |(name, why): Wrong| format!("{name} {why}");
        let mut source = arguments.source().map_err(said)?;
        // As in Alloy, the environment has nothing to say here.
        let instance = source.instance();
        if arguments.data_source_name.expose().is_empty() {
            let name = env::var(VARIABLE).ok().filter(|name| !name.is_empty());
            let name = name.ok_or_else(|| {
                format!("data_source_name is not set, nor is the environment variable {VARIABLE}")
            })?;
            source = Source::parse(&name)
                .map_err(|why| format!("the environment variable {VARIABLE} {why}"))?;
        }
        Ok(Self {
            mysql: Mysql::new(arguments.options(source)),
            instance,
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        self.mysql.collect(page).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use common::testing::{decode, warnings};

    use super::*;

    #[test]
    fn arguments_are_those_of_alloy() {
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
    fn what_is_wrong_is_named_without_its_secret() {
        let error = decode::<Arguments>("data_source_name = \"root:secret@tcp(db)\"").unwrap_err();
        assert!(
            error.contains("has no slash before the database"),
            "{error}"
        );
        let found = warnings::<Arguments>("enable_collectors = [\"users\"]");
        assert!(
            found[0].contains("\"users\", which is no collector"),
            "{found:?}"
        );
    }
}
