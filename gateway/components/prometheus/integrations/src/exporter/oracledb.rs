//! Collects session, wait and tablespace metrics and the results of custom queries from Oracle
//! Database 12 and later.
//!
//! ```alloy
//! prometheus.exporter.oracledb "shop" {
//!     database {
//!         name              = "primary"
//!         connection_string = "127.0.0.1:1521/SHOP"
//!         username          = "corten"
//!         password          = "secret"
//!     }
//! }
//!
//! prometheus.scrape "shop" {
//!     targets    = prometheus.exporter.oracledb.shop.targets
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
//! Oracle Instant Client is not required. The exporter uses Oracle's own Rust driver, which is in
//! beta, and has been tested only against a mock server. The user needs only these privileges:
//!
//! ```sql
//! CREATE USER corten IDENTIFIED BY "...";
//! GRANT CREATE SESSION, SELECT_CATALOG_ROLE TO corten;
//! ```
//!
//! A connection string is `[tcps://]host[:port]/service`, a connect descriptor, or an alias from
//! `tnsnames.ora` in the `TNS_ADMIN` directory. It can start with `oracle://user:password@`. The
//! supported options are `as=sysdba`, `sid`, `ssl=true`, `wallet_location` (a directory with
//! `ewallet.pem`; defaults to `TNS_ADMIN`) and `wallet_password`. The server certificate must have
//! the host as a subject alternative name, and be signed by a public CA or a CA in the wallet.
//! Because of a driver limitation, a wallet that contains a client key works only with public CAs.
//!
//! Metrics files use the format of Oracle's exporter, either in TOML or in YAML with a `metrics`
//! list. Changes take effect at the next scrape. This example defines `oracledb_shop_orders`:
//!
//! ```toml
//! [[metric]]
//! context = "shop"
//! request = "SELECT country, COUNT(*) AS orders FROM shop.orders WHERE sent IS NULL GROUP BY country"
//! labels = ["country"]
//! metricsdesc = { orders = "Orders that are not sent yet." }
//! ignorezeroresult = true
//! scrapeinterval = "5m"
//! ```
//!
//! If a query fails, the error is logged and only its metrics are omitted. `oracledb_up` is 0 while
//! a database is down. After a password is rejected, the next login attempt waits five minutes or
//! until the arguments change.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use collectors::oracledb::{
    DataSource, DatabaseConfig, LoginCredentials, OracleCollector, OracleOptions, SourceError,
};
use engine::{
    graph::{ComponentContext, ComponentError},
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use support::{ArgumentError, ArgumentWarning};
use syntax::Secret;

use super::MetricsSource;

/// Scrape timeout to assume if the scraper does not send one.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);

/// Fraction of the scrape timeout available to queries. The rest is for returning the response.
const QUERIES_PART: f64 = 0.9;

/// Arguments of `prometheus.exporter.oracledb`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Connection string of a single database, which is named `default`. An alternative to
    /// `database` blocks.
    #[attr(default)]
    connection_string: Secret,
    /// Username, unless `connection_string` contains one.
    #[attr(default)]
    username: String,
    /// Password of the user.
    #[attr(default)]
    password: Secret,
    /// Path to a metrics file that replaces the default metrics.
    #[attr(default)]
    default_metrics: String,
    /// Paths to files with additional metrics.
    #[attr(default)]
    custom_metrics: Vec<String>,
    /// Timeout in seconds for queries without their own `querytimeout`. Capped at half of the
    /// remaining scrape timeout.
    #[attr(default = 5)]
    query_timeout: u32,
    /// Maximum number of idle connections.
    #[attr(default = 0, unused = "a single connection per database is kept open")]
    max_idle_conns: i64,
    /// Maximum number of open connections.
    #[attr(default = 10, unused = "a single connection per database is used")]
    max_open_conns: i64,
    /// A database to collect metrics from.
    #[block(name = "database")]
    databases: Vec<DatabaseBlock>,
}

/// A database to collect metrics from.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DatabaseBlock {
    /// Value of the `database` label.
    #[attr]
    name: String,
    /// Connection string of the database.
    #[attr]
    connection_string: Secret,
    /// Username, unless `connection_string` contains one.
    #[attr(default)]
    username: String,
    /// Password of the user.
    #[attr(default)]
    password: Secret,
    /// Labels to add to the database's metrics.
    #[attr(default)]
    labels: BTreeMap<String, String>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.query_timeout == 0 {
            return Err(ArgumentError::new("query_timeout", "must be at least 1"));
        }
        self.databases().map(drop)
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let has_blocks = !self.databases.is_empty();
        let argument = if has_blocks {
            "database"
        } else {
            "connection_string"
        };
        let mut warnings = Vec::new();
        for database in self.databases().unwrap_or_default() {
            let options = database.source.ignored().iter();
            warnings.extend(options.map(|option| {
                let why = format!("has the unsupported option {option}, which is ignored");
                (argument, why)
            }));
        }
        for (name, value) in [
            ("username", &*self.username),
            ("password", self.password.expose()),
        ] {
            if has_blocks && !value.is_empty() {
                warnings.push((
                    name,
                    "has no effect with database blocks; set it in each block".to_owned(),
                ));
            }
        }
        warnings
    }

    fn databases(&self) -> Result<Vec<DatabaseConfig>, ArgumentError> {
        let invalid = |why: &str| Err(ArgumentError::new("connection_string", why));

        match (self.connection_string.expose(), &*self.databases) {
            ("", []) => invalid("is required if there is no database block"),
            ("", blocks) => {
                let mut names = HashSet::new();
                let database = |block: &DatabaseBlock| {
                    let name = block.name.clone();
                    if name.trim().is_empty() {
                        return Err("needs a name that is not empty".to_owned());
                    }
                    if !names.insert(name.clone()) {
                        return Err(format!("{name:?} is defined twice"));
                    }
                    let database = block.database();
                    database.map_err(|why| format!("{name:?}: connection_string {why}"))
                };

                let databases: Result<_, _> = blocks.iter().map(database).collect();
                databases.map_err(|why| ArgumentError::new("database", why))
            }
            (_, []) => {
                let block = DatabaseBlock {
                    name: "default".to_owned(),
                    connection_string: self.connection_string.clone(),
                    username: self.username.clone(),
                    password: self.password.clone(),
                    labels: BTreeMap::new(),
                };
                let database = block.database();
                Ok(vec![database.map_err(|error| {
                    ArgumentError::new("connection_string", error)
                })?])
            }
            _ => invalid("and database blocks are mutually exclusive"),
        }
    }
}

impl DatabaseBlock {
    fn database(&self) -> Result<DatabaseConfig, SourceError> {
        let login = LoginCredentials {
            user: &self.username,
            password: self.password.expose(),
        };
        Ok(DatabaseConfig {
            name: self.name.clone(),
            labels: self.labels.clone(),
            source: DataSource::parse(self.connection_string.expose(), login)?,
        })
    }
}

/// Collects metrics from the configured Oracle databases.
#[derive(Debug)]
pub struct OracleSource {
    instance: String,
    oracle: OracleCollector,
}

impl MetricsSource for OracleSource {
    type Arguments = Arguments;

    const JOB: &'static str = "oracledb";

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let databases = arguments.databases()?;
        let instance = match &*databases {
            [only] if !only.source.hosts().is_empty() => only.source.hosts().to_owned(),
            _ => ctx.id().to_string(),
        };
        let path = |path: String| (!path.is_empty()).then(|| path.into());
        let custom = arguments.custom_metrics.into_iter();
        let oracle = OracleCollector::new(OracleOptions {
            databases,
            default_metrics: path(arguments.default_metrics),
            custom_metrics: custom.filter_map(path).collect(),
            query_timeout: Duration::from_secs(arguments.query_timeout.into()),
        });
        Ok(Self { instance, oracle })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(
        &self,
        query: &ScrapeQuery,
        page: &mut Exposition,
    ) -> Result<(), ComponentError> {
        let scrape_timeout = query
            .scrape_timeout
            .filter(|scrape_timeout| !scrape_timeout.is_zero());
        let scrape_timeout = scrape_timeout
            .unwrap_or(SCRAPE_TIMEOUT)
            .min(Duration::from_secs(3600));
        self.oracle
            .collect(scrape_timeout.mul_f64(QUERIES_PART), page)
            .await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: &str = "database {\nname = \"a\"\nconnection_string = \"oracle://me:x@db/s\"\n}\n";

    fn decode_arguments(text: &str) -> Result<Arguments, String> {
        support::testing::decode(text)
    }

    #[test]
    fn rejects_invalid_arguments() {
        for (text, words) in [
            (String::new(), "is required"),
            (
                format!("connection_string = \"db/s\"\n{BLOCK}"),
                "mutually exclusive",
            ),
            (BLOCK.repeat(2), "twice"),
            (BLOCK.replace("\"a\"", "\" \""), "needs a name"),
            (BLOCK.replace("/s", ":1"), "has no service"),
            (format!("query_timeout = 0\n{BLOCK}"), "at least 1"),
        ] {
            let error = decode_arguments(&text).unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }
    }

    #[test]
    fn warns_about_ignored_arguments() {
        let text = format!(
            "username = \"me\"\n{}",
            BLOCK.replace("/s", "/s?lob+fetch=pre")
        );
        let warnings = decode_arguments(&text).unwrap().warnings();
        let [("database", option), ("username", _)] = &warnings[..] else {
            panic!("{warnings:?}")
        };
        assert!(option.contains("lob_fetch"), "{option}");
    }
}
