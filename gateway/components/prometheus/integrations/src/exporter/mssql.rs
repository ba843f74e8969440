//! Collects connection, lock, memory and file metrics from Microsoft SQL Server, or the results of
//! custom queries.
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
//! The login needs only these permissions:
//!
//! ```sql
//! CREATE LOGIN corten WITH PASSWORD = '...';
//! GRANT VIEW SERVER STATE TO corten;
//! GRANT VIEW ANY DEFINITION TO corten;
//! ```
//!
//! `query_config` replaces the default queries. It uses the collector format of `sql_exporter`:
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
//! If a query fails, the error is logged and only its metrics are omitted. If the login fails, the
//! scrape fails.

use std::time::Duration;

use collectors::mssql::{DataSource, EncryptionMode, QuerySet, SqlServer, SqlServerOptions};
use engine::{
    graph::{ComponentContext, ComponentError},
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use support::{ArgumentError, blocks::http_client::TlsConfig};
use syntax::{OptionalSecret, Secret};

use super::{MetricsSource, dial::build_dialer};

/// Part of `timeout` reserved for returning the response to the scraper.
const RESERVE: Duration = Duration::from_millis(500);

/// Arguments of `prometheus.exporter.mssql`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Connection string, such as
    /// `sqlserver://user:password@host:1433?database=master&encrypt=true`. Special characters must
    /// be URL-encoded.
    #[attr]
    connection_string: Secret,
    /// If set, adds the metrics `up` and `scrape_duration_seconds` with this value in their
    /// `target` label.
    #[attr(default)]
    connection_name: String,
    /// Maximum number of idle connections.
    #[attr(default = 3, unused = "a single connection is kept open")]
    max_idle_connections: i64,
    /// Maximum number of open connections.
    #[attr(default = 3, unused = "a single connection is used")]
    max_open_connections: i64,
    /// Maximum time to reuse a connection. 0 means no limit.
    #[attr(default = "0s")]
    max_connection_lifetime: Duration,
    /// Timeout for all queries of a scrape.
    #[attr(default = "10s")]
    timeout: Duration,
    /// Custom queries and metrics in YAML. Replaces the default queries.
    #[attr(default)]
    query_config: OptionalSecret,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.timeout.is_zero() {
            return Err(ArgumentError::new("timeout", "must be greater than 0"));
        }
        for (name, count) in [
            ("max_idle_connections", self.max_idle_connections),
            ("max_open_connections", self.max_open_connections),
        ] {
            if count < 1 {
                return Err(ArgumentError::new(name, "must be at least 1"));
            }
        }
        self.queries()?;
        let source = DataSource::parse(self.connection_string.expose());
        source
            .map(drop)
            .map_err(|error| ArgumentError::new("connection_string", error))
    }

    fn queries(&self) -> Result<QuerySet, ArgumentError> {
        match self.query_config.expose().trim() {
            "" => Ok(QuerySet::default()),
            text => {
                QuerySet::parse(text).map_err(|error| ArgumentError::new("query_config", error))
            }
        }
    }
}

/// Collects metrics from one SQL Server instance.
#[derive(Debug)]
pub struct SqlServerSource {
    instance: String,
    server: SqlServer,
}

impl MetricsSource for SqlServerSource {
    type Arguments = Arguments;

    const JOB: &'static str = "mssql";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let text = arguments.connection_string.expose();
        let source =
            DataSource::parse(text).map_err(|why| ArgumentError::new("connection_string", why))?;
        let tls = TlsConfig {
            ca_file: source.certificate_file.clone(),
            insecure_skip_verify: source.trusts_all,
            ..TlsConfig::default()
        };
        // ALPN applies only in strict mode, where TLS starts before TDS.
        let tls = match source.encryption {
            EncryptionMode::Never => None,
            EncryptionMode::Strict => Some(tls.client(&["tds/8.0"])?),
            EncryptionMode::Preferred | EncryptionMode::Required => Some(tls.client(&[])?),
        };
        Ok(Self {
            instance: DataSource::address(text),
            server: SqlServer::new(SqlServerOptions {
                source,
                dialer: build_dialer(None)?,
                tls,
                lifetime: arguments.max_connection_lifetime,
                queries: arguments.queries()?,
                name: arguments.connection_name,
                limit: arguments.timeout.saturating_sub(RESERVE).max(RESERVE),
            }),
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        Ok(self.server.collect(page).await?)
    }
}
