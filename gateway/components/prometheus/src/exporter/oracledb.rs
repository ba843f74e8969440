//! Shows the metrics of Oracle Database 12 and later: sessions, waits, tablespaces, and what own queries find.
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
//! No Instant Client is needed. The driver is Oracle's own, and a beta; it has been run here against a stand-in only.
//! The user needs no more than this:
//!
//! ```sql
//! CREATE USER corten IDENTIFIED BY "...";
//! GRANT CREATE SESSION, SELECT_CATALOG_ROLE TO corten;
//! ```
//!
//! A connection string is `[tcps://]host[:port]/service`, a descriptor, or a name in the `tnsnames.ora` of the folder
//! `TNS_ADMIN`; `oracle://user:password@` may stand before it. Its options are `as=sysdba`, `sid`, `ssl=true`,
//! `wallet_location` (a folder with `ewallet.pem`, which is `TNS_ADMIN` otherwise) and `wallet_password`. A server's
//! certificate needs its name as a subject alternative name, and a public authority or one in the wallet; a wallet that also
//! has a client's key is good for public authorities alone, which is a limit of the driver.
//!
//! Files with metrics have the form of Oracle's exporter, in TOML, or in YAML as a list `metrics`. What changes in them
//! counts from the next scrape on. This one gives `oracledb_shop_orders`:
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
//! A query that fails is missing by itself, with a line in the log; a database that is down is `oracledb_up 0`. After a
//! wrong password the next login is five minutes later, or when the arguments change.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use collectors::oracledb::{Database, Login, Options, Oracle, Source};
use engine::{graph::ComponentContext, telemetry::Query};
use protos::prometheus::exposition::Exposition;
use syntax::Secret;

use super::MetricsSource;

/// How long a scraper waits that does not say so.
const PATIENCE: Duration = Duration::from_secs(10);

/// The part of that time which queries may take; the rest is for the way to the scraper.
const QUERIES_PART: f64 = 0.9;

/// Which databases are asked, and for what.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// One database, which is called `default`, in place of blocks.
    #[attr(default)]
    connection_string: Secret,
    /// Who logs in there, unless the string says so.
    #[attr(default)]
    username: String,
    /// That user's password.
    #[attr(default)]
    password: Secret,
    /// Path of a file with metrics, in place of the usual ones.
    #[attr(default)]
    default_metrics: String,
    /// Paths of files with further metrics.
    #[attr(default)]
    custom_metrics: Vec<String>,
    /// Seconds that a query may take, unless it has a `querytimeout`; at most half of what is left of the scrape's
    /// timeout.
    #[attr(default = 5)]
    query_timeout: u32,
    /// Connections that are kept.
    #[attr(default = 0, unused = "a database has one, which is kept")]
    max_idle_conns: i64,
    /// Connections that are used.
    #[attr(default = 10, unused = "a database has one")]
    max_open_conns: i64,
    /// A database.
    #[block(name = "database")]
    databases: Vec<DatabaseBlock>,
}

/// A database.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct DatabaseBlock {
    /// Its label `database`.
    #[attr]
    name: String,
    /// Where it is.
    #[attr]
    connection_string: Secret,
    /// Who logs in, unless the string says so.
    #[attr(default)]
    username: String,
    /// That user's password.
    #[attr(default)]
    password: Secret,
    /// Further labels of its metrics.
    #[attr(default)]
    labels: BTreeMap<String, String>,
}

type Wrong = (&'static str, String);

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        if self.query_timeout == 0 {
            return Err(("query_timeout", "must be at least 1".to_owned()));
        }
        self.databases().map(drop)
    }

    fn warnings(&self) -> Vec<Wrong> {
        let has_blocks = !self.databases.is_empty();
        let argument = match has_blocks {
            true => "database",
            false => "connection_string",
        };
        let mut warnings = Vec::new();
        for database in self.databases().unwrap_or_default() {
            let options = database.source.ignored().iter();
            warnings.extend(options.map(|option| {
                let why = format!("has the option {option}, which has no effect here");
                (argument, why)
            }));
        }
        for (name, value) in [
            ("username", &*self.username),
            ("password", self.password.expose()),
        ] {
            if has_blocks && !value.is_empty() {
                warnings.push((name, "has no effect: each database has its own".to_owned()));
            }
        }
        warnings
    }

    fn databases(&self) -> Result<Vec<Database>, Wrong> {
        let wrong = |why: &str| Err(("connection_string", why.to_owned()));
        match (self.connection_string.expose(), &*self.databases) {
            ("", []) => wrong("is needed where there is no block database"),
            ("", blocks) => {
                let mut names = HashSet::new();
                let database = |block: &DatabaseBlock| {
                    let name = block.name.clone();
                    if name.trim().is_empty() {
                        return Err("needs a name that is not empty".to_owned());
                    }
                    if !names.insert(name.clone()) {
                        return Err(format!("{name:?} is there twice"));
                    }
                    let database = block.database();
                    database.map_err(|why| format!("{name:?}: connection_string {why}"))
                };
                let databases: Result<_, _> = blocks.iter().map(database).collect();
                databases.map_err(|why| ("database", why))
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
                Ok(vec![database.map_err(|why| ("connection_string", why))?])
            }
            _ => wrong("cannot stand beside blocks database: keep one or the other"),
        }
    }
}

impl DatabaseBlock {
    fn database(&self) -> Result<Database, String> {
        let login = Login {
            user: &self.username,
            password: self.password.expose(),
        };
        Ok(Database {
            name: self.name.clone(),
            labels: self.labels.clone(),
            source: Source::parse(self.connection_string.expose(), login)?,
        })
    }
}

/// The databases of a component.
#[derive(Debug)]
pub struct Databases {
    instance: String,
    oracle: Oracle,
}

impl MetricsSource for Databases {
    type Arguments = Arguments;

    const JOB: &'static str = "oracledb";

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, String> {
        let databases = arguments.databases();
        let databases = databases.map_err(|(name, why)| format!("{name} {why}"))?;
        let instance = match &*databases {
            [only] if !only.source.place().is_empty() => only.source.place().to_owned(),
            _ => ctx.id().to_string(),
        };
        let path = |path: String| (!path.is_empty()).then(|| path.into());
        let custom = arguments.custom_metrics.into_iter();
        let oracle = Oracle::new(Options {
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

    async fn collect(&self, query: &Query, page: &mut Exposition) -> Result<(), String> {
        let patience = query.patience.filter(|patience| !patience.is_zero());
        let patience = patience.unwrap_or(PATIENCE).min(Duration::from_secs(3600));
        self.oracle
            .collect(patience.mul_f64(QUERIES_PART), page)
            .await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: &str = "database {\nname = \"a\"\nconnection_string = \"oracle://me:x@db/s\"\n}\n";

    fn arguments(text: &str) -> Result<Arguments, String> {
        common::testing::decode(text)
    }

    #[test]
    fn arguments_that_cannot_be_used_are_refused_by_name() {
        for (text, words) in [
            (String::new(), "is needed"),
            (format!("connection_string = \"db/s\"\n{BLOCK}"), "beside"),
            (BLOCK.repeat(2), "twice"),
            (BLOCK.replace("\"a\"", "\" \""), "needs a name"),
            (BLOCK.replace("/s", ":1"), "lacks the service"),
            (format!("query_timeout = 0\n{BLOCK}"), "at least 1"),
        ] {
            let error = arguments(&text).unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }
    }

    #[test]
    fn what_has_no_effect_is_a_warning() {
        let text = format!(
            "username = \"me\"\n{}",
            BLOCK.replace("/s", "/s?lob+fetch=pre")
        );
        let warnings = arguments(&text).unwrap().warnings();
        let [("database", option), ("username", _)] = &warnings[..] else {
            panic!("{warnings:?}")
        };
        assert!(option.contains("lob_fetch"), "{option}");
    }
}
