//! Shows metrics of PostgreSQL servers, as postgres_exporter does: connections, transactions, locks, tables,
//! replication, WAL, settings.
//!
//! ```alloy
//! prometheus.exporter.postgres "default" {
//!     data_source_names = ["postgresql://corten:" + encoding.url_encode("p@ss") + "@127.0.0.1:5432/app?sslmode=disable"]
//! }
//!
//! prometheus.scrape "databases" {
//!     targets    = prometheus.exporter.postgres.default.targets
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
//! The user needs no more than this:
//!
//! ```sql
//! CREATE ROLE corten LOGIN PASSWORD '...' CONNECTION LIMIT 5;
//! GRANT pg_monitor TO corten;
//! ```
//!
//! A data source is a URL or pairs such as `host=/run/postgresql user=corten dbname=app`, with libpq's settings
//! (`sslmode`, `sslrootcert`, `passfile`, ...) and environment. With one data source, `instance` says its host
//! and database; with several, the component's id. Metrics of tables are those of the first data source's
//! database: to see those of another, write another component.

use std::{collections::BTreeSet, env, path::PathBuf};

use collectors::postgres::{Options, Postgres, Source, Statements, collector, default_collectors};
use engine::{graph::ComponentContext, telemetry::Query};
use protos::prometheus::exposition::Exposition;
use syntax::Secret;

use super::MetricsSource;

/// Has the data sources where the configuration has none, with commas between them.
const VARIABLE: &str = "POSTGRES_EXPORTER_DATA_SOURCE_NAME";

/// What is shown of which servers.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// The servers: URLs, or pairs such as `host=db dbname=app`. Without any, those of the environment variable
    /// `POSTGRES_EXPORTER_DATA_SOURCE_NAME`.
    #[attr(default)]
    data_source_names: Vec<Secret>,
    /// Whether settings of the servers are left out.
    #[attr(default)]
    disable_settings_metrics: bool,
    /// Whether there is nothing but the queries of `custom_queries_config_path`.
    #[attr(default)]
    disable_default_metrics: bool,
    /// File with queries of your own, in YAML, as postgres_exporter has them. It is read again when it changes.
    #[attr(file, default)]
    custom_queries_config_path: String,
    /// The collectors that run, in place of the usual ones. They look at the first data source.
    #[attr(default)]
    enabled_collectors: Vec<String>,
    /// The other databases of the servers, in which the queries of your own run as well.
    #[block(default)]
    autodiscovery: Autodiscovery,
    /// The collector `stat_statements`.
    #[block(default)]
    stat_statements: StatStatements,
}

/// Which databases are looked for.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct Autodiscovery {
    /// Whether any are looked for.
    #[attr(default)]
    enabled: bool,
    /// The only databases that are taken.
    #[attr(default)]
    database_allowlist: Vec<String>,
    /// Databases that are not taken; the collector `database` leaves them out, too.
    #[attr(default)]
    database_denylist: Vec<String>,
}

/// What is shown of statements.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct StatStatements {
    /// Whether their texts are shown.
    #[attr(default)]
    include_query: bool,
    /// How many letters of a text are shown; 0 for the usual 120.
    #[attr(default)]
    query_length: u64,
    /// How many statements are shown; 0 for the usual 100.
    #[attr(default)]
    limit: u64,
    /// Databases whose statements are left out.
    #[attr(default)]
    exclude_databases: Vec<String>,
    /// Users whose statements are left out.
    #[attr(default)]
    exclude_users: Vec<String>,
}

type Wrong = (&'static str, String);

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        if self.disable_default_metrics && self.custom_queries_config_path.is_empty() {
            let why = "must be set when disable_default_metrics is true: nothing would be shown";
            return Err(("custom_queries_config_path", why.to_owned()));
        }
        if self.disable_default_metrics && !self.enabled_collectors.is_empty() {
            let why = "cannot be set when disable_default_metrics is true";
            return Err(("enabled_collectors", why.to_owned()));
        }
        self.collectors()?;
        sources(self.data_source_names.iter().map(Secret::expose)).map(drop)
    }

    fn warnings(&self) -> Vec<Wrong> {
        let mut found = Vec::new();
        if self.autodiscovery.enabled && self.custom_queries_config_path.is_empty() {
            let why = "finds databases for the queries of custom_queries_config_path, which is not \
                       set; for the tables \
                       of another database, write another component";
            found.push(("autodiscovery", why.to_owned()));
        }
        let texts = self.stat_statements != StatStatements::default();
        if texts
            && !self
                .enabled_collectors
                .iter()
                .any(|name| name == "stat_statements")
        {
            let why = "has no effect: stat_statements is not in enabled_collectors";
            found.push(("stat_statements", why.to_owned()));
        }
        found
    }

    fn collectors(&self) -> Result<BTreeSet<&'static str>, Wrong> {
        if self.enabled_collectors.is_empty() {
            return Ok(default_collectors().collect());
        }
        let known = |name: &String| {
            collector(name).ok_or_else(|| {
                let why = format!("has {name:?}, which is no collector");
                ("enabled_collectors", why)
            })
        };
        self.enabled_collectors.iter().map(known).collect()
    }

    fn options(self) -> Result<Options, Wrong> {
        let mut found = sources(self.data_source_names.iter().map(Secret::expose))?;
        if found.is_empty() {
            let names = env::var(VARIABLE).unwrap_or_default();
            found = sources(names.split(',').filter(|name| !name.is_empty()))?;
        }
        if found.is_empty() {
            let why = format!("is not set, and neither is the environment variable {VARIABLE}");
            return Err(("data_source_names", why));
        }
        self.about(found)
    }

    /// What is shown of these servers.
    fn about(self, sources: Vec<Source>) -> Result<Options, Wrong> {
        let usual = Statements::default();
        let or = |value, usual| if value == 0 { usual } else { value };
        Ok(Options {
            sources,
            collectors: self.collectors()?,
            defaults: !self.disable_default_metrics,
            settings: !self.disable_settings_metrics,
            queries: Some(PathBuf::from(self.custom_queries_config_path))
                .filter(|path| !path.as_os_str().is_empty()),
            discovery: self.autodiscovery.enabled,
            included_databases: self.autodiscovery.database_allowlist,
            excluded_databases: self.autodiscovery.database_denylist,
            statements: Statements {
                texts: self.stat_statements.include_query,
                length: or(self.stat_statements.query_length, usual.length),
                limit: or(self.stat_statements.limit, usual.limit),
                excluded_databases: self.stat_statements.exclude_databases,
                excluded_users: self.stat_statements.exclude_users,
            },
        })
    }
}

/// For components that show the metrics of a server beside other things.
impl Arguments {
    /// Whether they name a server of their own.
    pub fn has_source(&self) -> bool {
        !self.data_source_names.is_empty()
    }

    /// An exporter of this server, whichever they name.
    ///
    /// # Errors
    /// A sentence that says what is wrong with the arguments.
    pub fn of(self, source: Source, excluded_databases: &[String]) -> Result<Postgres, String> {
        let options = self.about(vec![source]);
        let mut options = options.map_err(|(name, why)| format!("{name} {why}"))?;
        options
            .excluded_databases
            .extend_from_slice(excluded_databases);
        Ok(Postgres::new(options))
    }
}

/// An exporter of a server where nobody has chosen anything.
pub fn usual(source: Source, excluded_databases: &[String]) -> Postgres {
    Postgres::new(Options {
        sources: vec![source],
        collectors: default_collectors().collect(),
        defaults: true,
        settings: true,
        excluded_databases: excluded_databases.to_vec(),
        ..Options::default()
    })
}

fn sources<'a>(names: impl Iterator<Item = &'a str>) -> Result<Vec<Source>, Wrong> {
    let read = |(at, name)| {
        Source::parse(name).map_err(|why| {
            (
                "data_source_names",
                format!("has a name, number {}, that {why}", at + 1),
            )
        })
    };
    names.enumerate().map(read).collect()
}

/// PostgreSQL servers.
#[derive(Debug)]
pub struct Servers {
    postgres: Postgres,
    instance: String,
}

impl MetricsSource for Servers {
    type Arguments = Arguments;

    const JOB: &'static str = "postgres";

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, String> {
        let options = arguments
            .options()
            .map_err(|(name, why)| format!("{name} {why}"))?;
        let instance = match &options.sources[..] {
            [source] => source.instance(),
            _ => ctx.id().to_string(),
        };
        Ok(Self {
            postgres: Postgres::new(options),
            instance,
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        self.postgres.collect(page).await;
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
            data_source_names = ["postgresql://linus:42secret@localhost:5432/app?sslmode=disable"]
            disable_settings_metrics = true
            custom_queries_config_path = "/tmp/queries.yaml"
            enabled_collectors = ["stat_statements", "replication_slots"]

            autodiscovery {
                enabled = true
                database_denylist = ["secret"]
            }

            stat_statements {
                include_query = true
                limit = 5
            }"#;
        assert_eq!(warnings::<Arguments>(text), [""; 0]);
        let options = decode::<Arguments>(text).unwrap().options().unwrap();
        assert_eq!(
            options.sources[0].instance(),
            "postgresql://localhost:5432/app"
        );
        assert_eq!(
            options.collectors,
            BTreeSet::from(["stat_statements", "replication_slot"])
        );
        assert_eq!(
            (options.statements.length, options.statements.limit),
            (120, 5)
        );
    }

    #[test]
    fn what_is_wrong_is_named_without_its_secret() {
        for (text, named) in [
            (
                "disable_default_metrics = true",
                "custom_queries_config_path must be set when",
            ),
            (
                "enabled_collectors = [\"lock\"]",
                "\"lock\", which is no collector",
            ),
            (
                "data_source_names = [\"host=db password=my secret\"]",
                "number 1, that is neither",
            ),
        ] {
            let error = decode::<Arguments>(text).unwrap_err();
            assert!(error.contains(named), "{error}");
        }
        let found = warnings::<Arguments>("autodiscovery { enabled = true }");
        assert!(
            found[0].contains("queries of custom_queries_config_path"),
            "{found:?}"
        );
    }
}
