//! Shows the metrics of Microsoft SQL Server: connections, locks, memory, files, and what own queries find.
//!
//! ```alloy
//! prometheus.exporter.mssql "shop" {
//!     connection_string = "sqlserver://corten:secret@127.0.0.1:1433"
//! }
//!
//! prometheus.scrape "shop" {
//!     targets    = prometheus.exporter.mssql.shop.targets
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
//! The login needs no more than this:
//!
//! ```sql
//! CREATE LOGIN corten WITH PASSWORD = '...';
//! GRANT VIEW SERVER STATE TO corten;
//! GRANT VIEW ANY DEFINITION TO corten;
//! ```
//!
//! `query_config` has queries and their metrics, in the form of `sql_exporter`. They come in place of the usual ones:
//!
//! ```yaml
//! collector_name: shop
//! metrics:
//!   - metric_name: shop_orders_open
//!     type: gauge
//!     help: Orders that are not sent yet.
//!     key_labels: [country]
//!     values: [orders]
//!     query: SELECT country, COUNT(*) AS orders FROM shop.dbo.orders WHERE sent IS NULL GROUP BY country
//! ```
//!
//! A query that fails is missing by itself, with a line in the log. While nobody lets us in, the scrape fails.

use std::time::Duration;

use collectors::mssql::{Encryption, Options, Queries, Source, SqlServer};
use common::blocks::http_client::TlsConfig;
use engine::{graph::ComponentContext, telemetry::Query};
use protos::prometheus::exposition::Exposition;
use syntax::{OptionalSecret, Secret};

use super::{MetricsSource, dial::dialer};

/// What is kept of `timeout` for the way to the scraper.
const RESERVE: Duration = Duration::from_millis(500);

/// Which server is asked, and for what.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The server, `sqlserver://user:password@host:1433?database=master&encrypt=true`, with special letters encoded as
    /// in URLs.
    #[attr]
    connection_string: Secret,
    /// What the server is called in the label `target` of `up` and `scrape_duration_seconds`, which are there only with
    /// it.
    #[attr(default)]
    connection_name: String,
    /// Connections that are kept.
    #[attr(default = 3, unused = "there is one, which is kept")]
    max_idle_connections: i64,
    /// Connections that are used.
    #[attr(default = 3, unused = "there is one")]
    max_open_connections: i64,
    /// For how long a connection is used; 0 for as long as it holds.
    #[attr(default = "0s")]
    max_connection_lifetime: Duration,
    /// How long all queries of a scrape may take.
    #[attr(default = "10s")]
    timeout: Duration,
    /// Queries and their metrics, in place of the usual ones.
    #[attr(default)]
    query_config: OptionalSecret,
}

type Wrong = (&'static str, String);

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        if self.timeout.is_zero() {
            return Err(("timeout", "must be more than 0".to_owned()));
        }
        for (name, count) in [
            ("max_idle_connections", self.max_idle_connections),
            ("max_open_connections", self.max_open_connections),
        ] {
            if count < 1 {
                return Err((name, "must be at least 1".to_owned()));
            }
        }
        self.queries()?;
        let source = Source::parse(self.connection_string.expose());
        source.map(drop).map_err(|why| ("connection_string", why))
    }

    fn queries(&self) -> Result<Queries, Wrong> {
        match self.query_config.expose().trim() {
            "" => Ok(Queries::default()),
            text => Queries::parse(text).map_err(|why| ("query_config", why)),
        }
    }
}

/// A server.
#[derive(Debug)]
pub struct Server {
    instance: String,
    server: SqlServer,
}

impl MetricsSource for Server {
    type Arguments = Arguments;

    const JOB: &'static str = "mssql";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        let said = |(name, why): Wrong| format!("{name} {why}");
        let text = arguments.connection_string.expose();
        let source = Source::parse(text).map_err(|why| said(("connection_string", why)))?;
        let tls = TlsConfig {
            ca_file: source.certificate_file.clone(),
            insecure_skip_verify: source.trusts_all,
            ..TlsConfig::default()
        };
        // The protocol is named only where encryption comes first.
        let tls = match source.encryption {
            Encryption::Never => None,
            Encryption::Strict => Some(tls.client(&["tds/8.0"])?),
            Encryption::Preferred | Encryption::Required => Some(tls.client(&[])?),
        };
        Ok(Self {
            instance: Source::place(text),
            server: SqlServer::new(Options {
                source,
                dialer: dialer(None)?,
                tls: tls.map(|tls| tls.config()).transpose()?,
                lifetime: arguments.max_connection_lifetime,
                queries: arguments.queries().map_err(said)?,
                name: arguments.connection_name,
                limit: arguments.timeout.saturating_sub(RESERVE).max(RESERVE),
            }),
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        self.server.collect(page).await
    }
}
