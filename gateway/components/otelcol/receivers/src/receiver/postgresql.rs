//! Reads the statistics views of PostgreSQL 10 or later, every 10 seconds by default.
//!
//! The server and each database, table and index is a resource of its own. The user needs the
//! `pg_monitor` role. A database that fails does not affect the metrics of the others.
//!
//! ```alloy
//! otelcol.receiver.postgresql "default" {
//!     endpoint = "postgres:5432"
//!     username = "monitoring"
//!     password = sys.env("POSTGRES_PASSWORD")
//!
//!     output {
//!         metrics = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod queries;

use collectors::{
    QueryError,
    postgres::{DataSource, NamedRow, PostgresSession},
};
use engine::graph::{ComponentError, ErrorContext};
use support::{ArgumentError, sharding::ClusteringBlock};
use syntax::Secret;
use tokio::time::Instant;

use self::queries::StatisticsQuery;
use crate::polling::{
    endpoint::{SocketTransport, host_and_port},
    ownership::Ownership,
    scrape::{PointValue, Scrape},
    scraper::{MetricsScraper, PodScraper, ScrapeArguments},
};

/// Arguments of `otelcol.receiver.postgresql`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct Arguments {
    /// The `host:port` of the server. For a Unix socket, the host is its directory.
    #[attr(default = "localhost:5432")]
    endpoint: String,
    /// How to connect to `endpoint`.
    #[attr(default = SocketTransport::Tcp)]
    transport: SocketTransport,
    /// The user to log in as.
    #[attr]
    username: String,
    /// The user's password.
    #[attr]
    password: Secret,
    /// Databases to read. If empty, all databases except templates are read. The first one is also
    /// used for server statistics if the user cannot connect to `postgres`.
    #[attr(default)]
    databases: Vec<String>,
    /// Databases to skip.
    #[attr(default)]
    exclude_databases: Vec<String>,
    #[squash]
    scrape: ScrapeArguments,
    /// Configures TLS, which TCP connections require by default.
    #[block(default)]
    tls: PostgresTlsBlock,
    /// Runs the receiver on only one node of a Corten cluster.
    #[block]
    clustering: Option<ClusteringBlock>,
}

/// TLS settings for the connection to the server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct PostgresTlsBlock {
    /// Disables TLS.
    #[attr(default = false)]
    insecure: bool,
    /// Disables verification of the server certificate. This allows man-in-the-middle attacks.
    #[attr(default = true)]
    insecure_skip_verify: bool,
    /// Path of the CA certificates that verify the server.
    #[attr(default, file)]
    ca_file: String,
    /// Path of the client certificate.
    #[attr(default, file)]
    cert_file: String,
    /// Path of the client certificate's private key.
    #[attr(default, file)]
    key_file: String,
}

pub(crate) struct PostgresScraper {
    arguments: Arguments,
    source: DataSource,
    /// The value of `service.instance.id`.
    instance: String,
}

impl PodScraper for PostgresScraper {
    fn for_pod(arguments: Arguments) -> Result<Self, ComponentError> {
        // The driver's default is the name of Corten's user.
        if arguments.username.is_empty() {
            return Err(ArgumentError::new("username", "must not be empty").into());
        }
        let mut scraper = Self::new(arguments)?;
        scraper.source = scraper.source.isolated();
        Ok(scraper)
    }
}

impl MetricsScraper for PostgresScraper {
    type Arguments = Arguments;
    type State = ();

    const CATALOG: &'static str = include_str!("../../catalog/postgresql.txt");
    const SCOPE: &'static str = "postgresqlreceiver";
    const MONITORS_SERVICE: bool = true;

    fn scrape_arguments(arguments: &Arguments) -> &ScrapeArguments {
        &arguments.scrape
    }

    fn scrape_arguments_mut(arguments: &mut Arguments) -> &mut ScrapeArguments {
        &mut arguments.scrape
    }

    fn ownership(arguments: &Arguments) -> Ownership {
        Ownership::from_clustering(arguments.clustering.as_ref())
    }

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        let (host, port) = host_and_port(&arguments.endpoint)?;
        let tls = &arguments.tls;
        let is_unix = arguments.transport == SocketTransport::Unix;
        let directory = format!("/{}", host.trim_start_matches('/'));
        let mode = match (tls.insecure || is_unix, tls.insecure_skip_verify) {
            (true, _) => "disable",
            (false, true) => "require",
            (false, false) => "verify-full",
        };

        let source = DataSource::from_settings(&[
            ("host", if is_unix { directory.as_str() } else { host }),
            ("port", port),
            ("user", arguments.username.as_str()),
            ("password", arguments.password.expose()),
            ("sslmode", mode),
            ("sslrootcert", tls.ca_file.as_str()),
            ("sslcert", tls.cert_file.as_str()),
            ("sslkey", tls.key_file.as_str()),
        ])?;

        // A local address would be the same on every host.
        let instance = if is_unix || matches!(host, "localhost" | "127.0.0.1" | "::1") {
            format!("{}:{port}", hostname::get()?.to_string_lossy())
        } else {
            arguments.endpoint.clone()
        };
        Ok(Self {
            arguments,
            source,
            instance,
        })
    }

    async fn scrape(&self, _: &mut (), scrape: &mut Scrape) -> Result<(), ComponentError> {
        let deadline = Instant::now() + scrape.timeout;
        let databases = self
            .scrape_server(deadline, scrape)
            .await
            .context("failed to query PostgreSQL")?;
        for database in &databases {
            let result = self.scrape_database(database, deadline, scrape).await;
            scrape
                .errors
                .extend(result.context(format!("database {database:?}")).err());
        }
        Ok(())
    }
}

impl PostgresScraper {
    /// Returns the databases to scrape.
    async fn scrape_server(
        &self,
        deadline: Instant,
        scrape: &mut Scrape,
    ) -> Result<Vec<String>, QueryError> {
        let mut databases = self.arguments.databases.clone();
        // Managed services can deny access to `postgres`, and any database has the server's views.
        let mut session = PostgresSession::open(&self.source, "postgres", deadline).await;
        if session.is_err()
            && let Some(name) = databases.first()
        {
            session = PostgresSession::open(&self.source, name, deadline).await;
        }
        let mut session = session?;
        if databases.is_empty() {
            let rows = session.query(queries::DATABASE_NAMES).await?;
            databases.extend(rows.into_iter().flat_map(NamedRow::into_values));
        }
        databases.retain(|name| !self.arguments.exclude_databases.contains(name));
        let identity = [("service.instance.id", self.instance.as_str())];
        scrape
            .resource(&identity)
            .record("postgresql.database.count", databases.len(), &[]);
        let queries = queries::for_server(session.major_version());
        run_queries(&mut session, &queries, &identity, scrape).await?;
        Ok(databases)
    }

    async fn scrape_database(
        &self,
        name: &str,
        deadline: Instant,
        scrape: &mut Scrape,
    ) -> Result<(), QueryError> {
        let mut session = PostgresSession::open(&self.source, name, deadline).await?;
        let identity = [
            ("service.instance.id", self.instance.as_str()),
            ("postgresql.database.name", name),
        ];
        run_queries(&mut session, &queries::FOR_DATABASE, &identity, scrape).await
    }
}

async fn run_queries(
    session: &mut PostgresSession,
    queries: &[StatisticsQuery],
    identity: &[(&str, &str)],
    scrape: &mut Scrape,
) -> Result<(), QueryError> {
    for query in queries {
        if scrape.catalog.fields(query.group).next().is_none() {
            continue;
        }
        match session.query(query.sql).await {
            Ok(rows) => rows
                .iter()
                .for_each(|row| record_row(query.group, row, identity, scrape)),
            Err(error @ QueryError::Rejected(_)) => {
                let context = format!("failed to read {} statistics", query.group);
                scrape
                    .errors
                    .push(ComponentError::from(error).context(context));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn record_row(group: &str, row: &NamedRow, identity: &[(&str, &str)], scrape: &mut Scrape) {
    let resource = scrape.resource(identity);
    let mut attributes = Vec::new();
    for (column, value) in row {
        match column.split_once(':') {
            Some(("resource", name)) => resource.set(name, value),
            Some((_, name)) => attributes.push((name, value.as_str())),
            None => {}
        }
    }
    resource.record_group(group, &attributes, |column| match row.get(column) {
        Some(value) => PointValue::parse(value),
        // The block counts are null for a table without indexes or TOAST.
        None => (group == "table" && column != "size").then_some(PointValue::Int(0)),
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::polling::testing::{assert_lines, build_scraper, format_scrape};

    #[test]
    fn columns_become_attributes_and_points() {
        let (_, mut scrape) =
            build_scraper::<PostgresScraper>("username = \"a\"\npassword = \"b\"").unwrap();
        for (group, row) in [
            (
                "table",
                [
                    ("resource:postgresql.table.name", "public.a"),
                    ("n_live_tup", "3"),
                ],
            ),
            (
                "replication",
                [("point:replication_client", "unix"), ("flush_lag", "2.5")],
            ),
        ] {
            let row = row.map(|(column, value)| (column.to_owned(), value.to_owned()));
            record_row(group, &row.into(), &[], &mut scrape);
        }
        assert_lines(
            &format_scrape(scrape),
            &[
                "{postgresql.table.name=public.a} postgresql.rows{state=live} 3",
                "postgresql.blocks_read{source=toast_hit} 0",
                "postgresql.wal.lag{replication_client=unix,operation=flush} 2",
            ],
        );
    }
}
