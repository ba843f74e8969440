//! Observability for PostgreSQL 14 or later. Older versions do not report the query ID of a
//! session.

mod checks;
pub mod errors;
mod failures;
mod plans;
mod samples;
mod schema;
mod statements;
mod waits;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;

use super::{
    CONNECTIONS, DatabaseObserver, EventSender, ProviderInfo, ServerIdentity, SqlRowReader,
    format_list, run_periodically,
};
use crate::{
    observability::ObserveError,
    page::ExpositionWriter,
    postgres::{DataSource, PostgresCollector, PostgresConnection},
    sql::{ConnectionPool, ResultSet, quote_literal},
};

/// Administrative users of cloud providers, and the monitoring user that Grafana recommends.
pub const EXCLUDED_USERS: [&str; 4] = ["azuresu", "cloudsqladmin", "db-o11y", "rdsadmin"];

/// The enabled collectors and their intervals.
#[derive(Clone, Debug)]
pub struct PostgresObserverOptions {
    /// The server, and the database that has `pg_stat_statements`.
    pub source: DataSource,
    /// The cloud provider. If unset, it is inferred from the host name.
    pub provider: Option<ProviderInfo>,
    /// Databases to exclude.
    pub excluded_databases: Vec<String>,
    /// Users whose statements are excluded.
    pub excluded_users: Vec<String>,
    /// Whether to exclude the monitoring user.
    pub excludes_self: bool,
    /// Query samples.
    pub samples: Option<QuerySampleOptions>,
    /// Query details: interval and maximum number of statements.
    pub statements: Option<(Duration, u64)>,
    /// Interval for schema details.
    pub schema: Option<Duration>,
    /// Explain plans: interval and the fraction of statements per run.
    pub plans: Option<(Duration, f64)>,
    /// Interval for health checks.
    pub checks: Duration,
    /// Whether to report logged errors with their statements, in addition to counting them.
    pub tells_errors: bool,
}

/// Options for query samples.
#[derive(Clone, Debug)]
pub struct QuerySampleOptions {
    /// Interval between collections.
    pub interval: Duration,
    /// Whether to include unredacted statement text.
    pub shows_texts: bool,
    /// Overrides [`PostgresObserverOptions::excludes_self`] for query samples.
    pub excludes_self: Option<bool>,
    /// Whether to classify wait events.
    pub sorts_waits: bool,
}

type Server = ConnectionPool<PostgresConnection>;

/// The known tables of each database, as schema and name.
type Tables = Arc<Mutex<BTreeMap<String, BTreeSet<(String, String)>>>>;

/// Observes a PostgreSQL server.
#[derive(Debug)]
pub struct ObservedServer {
    options: PostgresObserverOptions,
    server: Server,
    tables: Tables,
    presence: super::Reachability,
    errors: Arc<errors::ErrorCounts>,
    exporter: PostgresCollector,
}

impl ObservedServer {
    /// Creates the observer. It connects when it runs.
    pub fn new(options: PostgresObserverOptions, exporter: PostgresCollector) -> Self {
        Self {
            server: ConnectionPool::new(options.source.clone(), CONNECTIONS),
            errors: Arc::new(errors::ErrorCounts::new(
                options.excluded_databases.clone(),
                options.excluded_users.clone(),
                options.tells_errors,
            )),
            options,
            tables: Tables::default(),
            presence: super::Reachability::default(),
            exporter,
        }
    }

    /// The cloud provider, if configured or inferred.
    pub fn provider(&self) -> Option<ProviderInfo> {
        let given = self.options.provider.clone();
        given.or_else(|| {
            let host = self.options.source.host()?;
            ProviderInfo::of_host(host, "postgres.database.azure.com")
        })
    }

    /// The processor for the server's log.
    pub fn errors(&self) -> &Arc<errors::ErrorCounts> {
        &self.errors
    }

    /// Returns the names of the excluded users.
    async fn excluded_users(&self) -> Result<Vec<String>, ObserveError> {
        let query = "SELECT current_user, current_setting('log_timezone')";
        let rows = self.server.run_query(|_| query.to_owned()).await?;
        let mut fields = SqlRowReader::new(
            rows.rows
                .first()
                .ok_or(ObserveError::NoRows("current_user"))?,
        );
        let own = fields.text();
        let zone = fields.text();
        let mut users = self.options.excluded_users.clone();
        if self.options.excludes_self && !users.contains(&own) {
            users.push(own);
        }
        self.errors.know(users.clone(), &zone);
        Ok(users)
    }
}

impl DatabaseObserver for ObservedServer {
    async fn identify(&self) -> Result<ServerIdentity, ObserveError> {
        let query = self.server.run_query(|_| {
            "SELECT (pg_control_system()).system_identifier, inet_server_addr(), inet_server_port(), \
             current_setting('server_version')"
                .to_owned()
        });
        let rows = query.await?;
        let row = rows.rows.first().ok_or(ObserveError::NoRows("identity"))?;
        let mut fields = SqlRowReader::new(row);
        let [system, address, port, version] = std::array::from_fn(|_| fields.text());
        Ok(ServerIdentity::new(
            &format!("{system}:{address}:{port}"),
            version,
        ))
    }

    async fn run(&self, identity: &ServerIdentity, events: EventSender) {
        let users = match self.excluded_users().await {
            Ok(users) => users,
            // The server is down, and the caller reconnects.
            Err(_) => return,
        };
        let options = &self.options;
        let server = &self.server;
        let excluded = Exclusions {
            databases: &options.excluded_databases,
            users: &users,
        };

        let mut collectors: Vec<BoxFuture<'_, ()>> = Vec::new();
        if let Some(interval) = options.schema {
            let collector =
                schema::SchemaCollector::new(interval, server, excluded, self.tables.clone());
            collectors.push(run_periodically(collector, &events));
        }
        if let Some((interval, limit)) = options.statements {
            let collector = statements::QueryDetailsCollector {
                interval,
                limit,
                server,
                excluded,
                tables: options.schema.map(|_| self.tables.clone()),
                with_fingerprints: options.tells_errors,
            };
            collectors.push(run_periodically(collector, &events));
        }
        if let Some(samples) = &options.samples {
            let own = Exclusions {
                users: match samples.excludes_self {
                    Some(_) => &options.excluded_users,
                    None => &users,
                },
                ..excluded
            };
            let collector = samples::QuerySampleCollector::new(samples, server, own);
            collectors.push(run_periodically(collector, &events));
        }
        if let Some((interval, ratio)) = options.plans {
            let collector = plans::ExplainPlanCollector::new(
                interval,
                ratio,
                server,
                excluded,
                &identity.version,
            );
            collectors.push(run_periodically(collector, &events));
        }
        if options.tells_errors {
            let collector = failures::ErrorLogCollector(self.errors.clone());
            collectors.push(run_periodically(collector, &events));
        }

        let checks = checks::HealthChecks {
            interval: options.checks,
            server,
            excluded,
        };
        collectors.push(run_periodically(checks, &events));
        let ping = super::PingCollector {
            server,
            presence: &self.presence,
        };
        collectors.push(run_periodically(ping, &events));

        join_all(collectors).await;
    }

    async fn write(&self, identity: Option<&ServerIdentity>, page: &mut Exposition) {
        if let Some(identity) = identity {
            let version = identity.version.split(' ').next().unwrap_or_default();
            let provider = self.provider();
            self.presence.write(
                "postgres",
                version,
                provider.as_ref(),
                &mut ExpositionWriter::new(page),
            );
        }
        self.errors.write(&mut ExpositionWriter::new(page));
    }

    async fn write_exporter_metrics(&self, page: &mut Exposition) {
        self.exporter.collect(page).await;
    }
}

/// The excluded databases and users.
#[derive(Clone, Copy, Debug)]
struct Exclusions<'o> {
    databases: &'o [String],
    users: &'o [String],
}

impl Exclusions<'_> {
    /// SQL condition that `column` is not an excluded database.
    fn database(&self, column: &str) -> String {
        let always = std::iter::once("azure_maintenance");
        let names = always.chain(self.databases.iter().map(String::as_str));
        format!("{column} NOT IN {}", format_list(names, quote_literal))
    }

    /// SQL condition that `name` is not an excluded user.
    fn user(&self, name: &str) -> String {
        match self.users {
            [] => "true".to_owned(),
            users => {
                let users = format_list(users.iter().map(String::as_str), quote_literal);
                format!("{name} NOT IN {users}")
            }
        }
    }
}

/// Returns the only value of a result.
fn single_value(rows: &ResultSet) -> &str {
    let value = rows.rows.first().and_then(|row| row.first()?.as_deref());
    value.unwrap_or_default()
}
