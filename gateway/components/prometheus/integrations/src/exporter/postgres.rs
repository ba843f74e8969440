//! Collects connection, transaction, lock, table, replication, WAL and settings metrics from
//! PostgreSQL. Compatible with `postgres_exporter`.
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
//! The user needs only these privileges:
//!
//! ```sql
//! CREATE ROLE corten LOGIN PASSWORD '...' CONNECTION LIMIT 5;
//! GRANT pg_monitor TO corten;
//! ```
//!
//! A data source is a URL or a list of pairs such as `host=/run/postgresql user=corten dbname=app`.
//! libpq's parameters (`sslmode`, `sslrootcert`, `passfile` and others) and environment variables
//! are supported. With one data source, the `instance` label is its host and database; with
//! several, it is the component ID. Table metrics cover only the database of the first data source.
//! Add another component for each further database.
//!
//! With `sslmode=prefer` (the default) or `allow`, Corten tries TLS first, and falls back to plain
//! text if the handshake fails or `pg_hba.conf` rejects the connection. X.509 version 1
//! certificates are accepted. For `verify-ca`, such a server certificate must be signed directly by
//! a CA in `sslrootcert`; it cannot pass `verify-full`, because it has no subject alternative name.

use std::{collections::BTreeSet, env, path::PathBuf};

use collectors::postgres::{
    DataSource, PostgresCollector, PostgresOptions, StatStatementsOptions, collector,
    default_collectors,
};
use engine::{
    graph::{ComponentContext, ComponentError},
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use support::{ArgumentError, ArgumentWarning};
use syntax::Secret;

use super::MetricsSource;

/// Environment variable with comma-separated data sources, used if `data_source_names` is empty.
const VARIABLE: &str = "POSTGRES_EXPORTER_DATA_SOURCE_NAME";

/// Arguments of `prometheus.exporter.postgres`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Data sources to connect to, as URLs or pairs such as `host=db dbname=app`. Defaults to the
    /// environment variable `POSTGRES_EXPORTER_DATA_SOURCE_NAME`.
    #[attr(default)]
    data_source_names: Vec<Secret>,
    /// Omits the metrics from `pg_settings`.
    #[attr(default)]
    disable_settings_metrics: bool,
    /// Runs only the queries in `custom_queries_config_path`.
    #[attr(default)]
    disable_default_metrics: bool,
    /// Path to a YAML file with custom queries, in the format of `postgres_exporter`. The file is
    /// reloaded when it changes.
    #[attr(file, default)]
    custom_queries_config_path: String,
    /// Collectors to run instead of the defaults. Collectors query only the first data source.
    #[attr(default)]
    enabled_collectors: Vec<String>,
    /// Discovers the other databases on each server and runs the custom queries in them.
    #[block(default)]
    autodiscovery: AutodiscoveryBlock,
    /// Configures the `stat_statements` collector.
    #[block(default)]
    stat_statements: StatStatements,
}

/// Settings for database discovery.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct AutodiscoveryBlock {
    /// Enables database discovery.
    #[attr(default)]
    enabled: bool,
    /// If set, only these databases are discovered.
    #[attr(default)]
    database_allowlist: Vec<String>,
    /// Databases to exclude from discovery and from the `database` collector.
    #[attr(default)]
    database_denylist: Vec<String>,
}

/// Settings for statement metrics.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
pub struct StatStatements {
    /// Exposes the text of each statement.
    #[attr(default)]
    include_query: bool,
    /// Maximum length of the statement text, in characters. 0 means 120.
    #[attr(default)]
    query_length: u64,
    /// Maximum number of statements to expose. 0 means 100.
    #[attr(default)]
    limit: u64,
    /// Databases whose statements are excluded.
    #[attr(default)]
    exclude_databases: Vec<String>,
    /// Users whose statements are excluded.
    #[attr(default)]
    exclude_users: Vec<String>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.disable_default_metrics && self.custom_queries_config_path.is_empty() {
            let why = "must be set when disable_default_metrics is true";
            return Err(ArgumentError::new("custom_queries_config_path", why));
        }
        if self.disable_default_metrics && !self.enabled_collectors.is_empty() {
            let why = "cannot be set when disable_default_metrics is true";
            return Err(ArgumentError::new("enabled_collectors", why));
        }
        self.collectors()?;
        parse_sources(self.data_source_names.iter().map(Secret::expose)).map(drop)
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let mut found = Vec::new();
        if self.autodiscovery.enabled && self.custom_queries_config_path.is_empty() {
            let why = "applies only to the queries of custom_queries_config_path, which is not set; \
                 for table metrics of another database, add another component";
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

    fn collectors(&self) -> Result<BTreeSet<&'static str>, ArgumentError> {
        if self.enabled_collectors.is_empty() {
            return Ok(default_collectors().collect());
        }
        let known = |name: &String| {
            collector(name).ok_or_else(|| {
                let why = format!("contains the unknown collector {name:?}");
                ArgumentError::new("enabled_collectors", why)
            })
        };
        self.enabled_collectors.iter().map(known).collect()
    }

    fn options(self) -> Result<PostgresOptions, ArgumentError> {
        let mut found = parse_sources(self.data_source_names.iter().map(Secret::expose))?;
        if found.is_empty() {
            let names = env::var(VARIABLE).unwrap_or_default();
            found = parse_sources(names.split(',').filter(|name| !name.is_empty()))?;
        }
        if found.is_empty() {
            let why = format!("is not set, and neither is the environment variable {VARIABLE}");
            return Err(ArgumentError::new("data_source_names", why));
        }
        self.about(found)
    }

    /// Builds the exporter options for `sources`.
    fn about(self, sources: Vec<DataSource>) -> Result<PostgresOptions, ArgumentError> {
        let usual = StatStatementsOptions::default();
        let or = |value, usual| if value == 0 { usual } else { value };
        Ok(PostgresOptions {
            sources,
            collectors: self.collectors()?,
            defaults: !self.disable_default_metrics,
            settings: !self.disable_settings_metrics,
            queries: Some(PathBuf::from(self.custom_queries_config_path))
                .filter(|path| !path.as_os_str().is_empty()),
            discovery: self.autodiscovery.enabled,
            included_databases: self.autodiscovery.database_allowlist,
            excluded_databases: self.autodiscovery.database_denylist,
            statements: StatStatementsOptions {
                texts: self.stat_statements.include_query,
                length: or(self.stat_statements.query_length, usual.length),
                limit: or(self.stat_statements.limit, usual.limit),
                excluded_databases: self.stat_statements.exclude_databases,
                excluded_users: self.stat_statements.exclude_users,
            },
        })
    }
}

/// Support for components that embed this exporter.
impl Arguments {
    /// Whether `data_source_names` is set.
    pub fn has_source(&self) -> bool {
        !self.data_source_names.is_empty()
    }

    /// Creates an exporter for `source`, ignoring `data_source_names`.
    ///
    /// # Errors
    /// Fails if the arguments are invalid.
    pub fn into_collector(
        self,
        source: DataSource,
        excluded_databases: &[String],
    ) -> Result<PostgresCollector, ArgumentError> {
        let mut options = self.about(vec![source])?;
        options
            .excluded_databases
            .extend_from_slice(excluded_databases);
        Ok(PostgresCollector::new(options))
    }
}

/// Creates an exporter with the default options.
pub fn default_collector(source: DataSource, excluded_databases: &[String]) -> PostgresCollector {
    PostgresCollector::new(PostgresOptions {
        sources: vec![source],
        collectors: default_collectors().collect(),
        defaults: true,
        settings: true,
        excluded_databases: excluded_databases.to_vec(),
        ..PostgresOptions::default()
    })
}

fn parse_sources<'a>(
    names: impl Iterator<Item = &'a str>,
) -> Result<Vec<DataSource>, ArgumentError> {
    let read = |(at, name)| {
        DataSource::parse(name).map_err(|why| {
            ArgumentError::new("data_source_names", format!("entry {} {why}", at + 1))
        })
    };
    names.enumerate().map(read).collect()
}

/// Collects metrics from PostgreSQL servers.
#[derive(Debug)]
pub struct PostgresSource {
    postgres: PostgresCollector,
    instance: String,
}

impl MetricsSource for PostgresSource {
    type Arguments = Arguments;

    const JOB: &'static str = "postgres";

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let options = arguments.options()?;
        let instance = match &options.sources[..] {
            [source] => source.instance(),
            _ => ctx.id().to_string(),
        };
        Ok(Self {
            postgres: PostgresCollector::new(options),
            instance,
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        self.postgres.collect(page).await;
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
    fn errors_do_not_reveal_secrets() {
        for (text, named) in [
            (
                "disable_default_metrics = true",
                "custom_queries_config_path must be set when",
            ),
            (
                "enabled_collectors = [\"lock\"]",
                "unknown collector \"lock\"",
            ),
            (
                "data_source_names = [\"host=db password=my secret\"]",
                "entry 1 is neither",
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
