//! Observability for MySQL 5.7 or later and MariaDB, within the limits of their
//! `performance_schema`.

mod checks;
mod locks;
mod plan;
mod plans;
mod samples;
mod schema;
mod setup;
mod statements;

use std::{collections::BTreeMap, time::Duration};

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;

use super::{
    CONNECTIONS, DatabaseObserver, EventSender, ProviderInfo, ServerIdentity, SqlRowReader,
    format_list, run_periodically,
};
use crate::{
    mysql::{DataSource, LoginSettings, MARIADB, MysqlCollector, MysqlConnection},
    observability::ObserveError,
    page::ExpositionWriter,
    sql::{ConnectionPool, quote_literal},
};

/// The system schemas.
const OWN: [&str; 4] = ["mysql", "performance_schema", "sys", "information_schema"];

/// Maximum number of statements with a wait time counter.
const COUNTED: usize = 10_000;

/// Server-side statement timeout, in seconds.
const STATEMENT_SECONDS: u32 = 30;

/// The enabled collectors and their intervals.
#[derive(Clone, Debug)]
pub struct MysqlObserverOptions {
    /// The server.
    pub source: DataSource,
    /// The cloud provider. If unset, it is inferred from the host name.
    pub provider: Option<ProviderInfo>,
    /// Schemas to exclude in addition to the system schemas.
    pub excluded_schemas: Vec<String>,
    /// Query samples.
    pub samples: Option<QuerySampleOptions>,
    /// Query details: interval and maximum number of statements.
    pub statements: Option<(Duration, u64)>,
    /// Interval for schema details.
    pub schema: Option<Duration>,
    /// Explain plans.
    pub plans: Option<ExplainPlanOptions>,
    /// Lock waits: interval and minimum wait.
    pub locks: Option<(Duration, Duration)>,
    /// Interval for checking `setup_consumers`.
    pub consumers: Option<Duration>,
    /// Interval for checking `setup_actors`, and whether to disable instrumentation of the
    /// monitoring user.
    pub actors: Option<(Duration, bool)>,
    /// Interval for health checks.
    pub checks: Duration,
}

/// Options for query samples.
#[derive(Clone, Debug)]
pub struct QuerySampleOptions {
    /// Interval between collections.
    pub interval: Duration,
    /// Whether to include unredacted statement text.
    pub shows_texts: bool,
    /// Minimum statement duration.
    pub statement_min: Duration,
    /// Minimum wait event duration.
    pub wait_min: Duration,
    /// Whether to classify and count wait events.
    pub sorts_waits: bool,
    /// Interval for enabling the required `setup_consumers`. `None` disables this.
    pub sets_up: Option<Duration>,
}

/// Options for explain plans.
#[derive(Clone, Debug)]
pub struct ExplainPlanOptions {
    /// Interval between collections.
    pub interval: Duration,
    /// Fraction of the pending statements to explain per run.
    pub ratio: f64,
    /// How far back the first run looks for statements.
    pub lookback: Duration,
}

type Server = ConnectionPool<MysqlConnection>;

/// State that is exposed as metrics.
#[derive(Debug, Default)]
struct MetricState {
    /// Whether each entry of `setup_consumers` is enabled.
    consumers: Mutex<BTreeMap<String, bool>>,
    /// Wait time in picoseconds, by digest and schema.
    waits: Mutex<BTreeMap<(String, String), u64>>,
}

/// Observes a MySQL server.
#[derive(Debug)]
pub struct ObservedServer {
    options: MysqlObserverOptions,
    server: Server,
    presence: super::Reachability,
    seen: MetricState,
    exporter: MysqlCollector,
}

impl ObservedServer {
    /// Creates the observer. It connects when it runs.
    pub fn new(options: MysqlObserverOptions, exporter: MysqlCollector) -> Self {
        Self {
            server: ConnectionPool::new(Self::login(options.source.clone()), CONNECTIONS),
            options,
            presence: super::Reachability::default(),
            seen: MetricState::default(),
            exporter,
        }
    }

    fn login(source: DataSource) -> LoginSettings {
        LoginSettings {
            source,
            lock_wait_timeout: Some(2),
            is_not_logged: false,
            statement_seconds: STATEMENT_SECONDS,
        }
    }

    /// The cloud provider, if configured or inferred.
    pub fn provider(&self) -> Option<ProviderInfo> {
        let given = self.options.provider.clone();
        given.or_else(|| {
            let host = self.options.source.host()?;
            ProviderInfo::of_host(host, "mysql.database.azure.com")
        })
    }
}

impl DatabaseObserver for ObservedServer {
    async fn identify(&self) -> Result<ServerIdentity, ObserveError> {
        let query = self.server.run_query(|connection| {
            let id = if is_mariadb(connection) {
                // MariaDB has no server UUID.
                "concat(@@server_id, '-', @@port)"
            } else {
                "@@server_uuid"
            };
            format!("SELECT {id}, @@hostname, version()")
        });
        let rows = query.await?;
        let mut fields =
            SqlRowReader::new(rows.rows.first().ok_or(ObserveError::NoRows("identity"))?);
        let [id, host, version] = std::array::from_fn(|_| fields.text());
        Ok(ServerIdentity::new(&format!("{id}:{host}"), version))
    }

    async fn run(&self, identity: &ServerIdentity, events: EventSender) {
        let options = &self.options;
        let server = &self.server;
        let own = OWN.into_iter();
        let excluded = own.chain(options.excluded_schemas.iter().map(String::as_str));
        let excluded = &*format_list(excluded, quote_string);

        let mut collectors: Vec<BoxFuture<'_, ()>> = Vec::new();
        if let Some((interval, limit)) = options.statements {
            let collector = statements::QueryDetailsCollector {
                interval,
                limit,
                server,
                excluded,
            };
            collectors.push(run_periodically(collector, &events));
        }
        if let Some(interval) = options.schema {
            let collector = schema::SchemaCollector::new(interval, server, excluded);
            collectors.push(run_periodically(collector, &events));
        }
        if let Some(samples) = &options.samples {
            let collector =
                samples::QuerySampleCollector::new(samples, server, excluded, &self.seen);
            collectors.push(run_periodically(collector, &events));
            if let Some(interval) = samples.sets_up {
                let collector = setup::ConsumerEnabler { interval, server };
                collectors.push(run_periodically(collector, &events));
            }
        }
        if let Some(interval) = options.consumers {
            let collector = setup::SetupConsumers {
                interval,
                server,
                seen: &self.seen,
            };
            collectors.push(run_periodically(collector, &events));
        }
        if let Some((interval, updates)) = options.actors {
            let collector = setup::SetupActors {
                interval,
                updates,
                server,
            };
            collectors.push(run_periodically(collector, &events));
        }
        if let Some((interval, threshold)) = options.locks {
            let collector = locks::LocksCollector {
                interval,
                threshold,
                server,
            };
            collectors.push(run_periodically(collector, &events));
        }
        if let Some(plans) = &options.plans {
            let collector =
                plans::ExplainPlanCollector::new(plans, server, excluded, &identity.version);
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
            let version = &identity.version;
            let provider = self.provider();
            self.presence.write(
                "mysql",
                version,
                provider.as_ref(),
                &mut ExpositionWriter::new(page),
            );
        }
        self.seen.write(&mut ExpositionWriter::new(page));
    }

    async fn write_exporter_metrics(&self, page: &mut Exposition) {
        self.exporter.collect(page).await;
    }
}

impl MetricState {
    fn write(&self, page: &mut ExpositionWriter<'_>) {
        for (name, is_on) in &*self.consumers.lock() {
            page.gauge(
                "database_observability_setup_consumers_enabled",
                "Whether the performance schema consumer is enabled.",
                &[("consumer_name", name)],
                f64::from(u8::from(*is_on)),
            );
        }
        for ((digest, schema), picoseconds) in &*self.waits.lock() {
            page.counter(
                "database_observability_wait_event_seconds_total",
                "Time that statements spent in wait events, in seconds.",
                &[("digest", digest), ("schema", schema)],
                *picoseconds as f64 / 1e12,
            );
        }
    }

    /// Adds to a statement's wait time.
    fn add_wait_time(&self, digest: &str, schema: &str, picoseconds: u64) {
        let mut waits = self.waits.lock();
        let key = (digest.to_owned(), schema.to_owned());
        if waits.len() < COUNTED || waits.contains_key(&key) {
            *waits.entry(key).or_default() += picoseconds;
        }
    }
}

fn is_mariadb(connection: &MysqlConnection) -> bool {
    connection.version[0] >= MARIADB
}

/// Quotes a string literal.
fn quote_string(text: &str) -> String {
    quote_literal(&text.replace('\\', r"\\"))
}

/// Quotes an identifier.
fn quote_identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Formats picoseconds as milliseconds for a log line.
fn format_milliseconds(picoseconds: u64) -> String {
    format!("{:.6}ms", picoseconds as f64 / 1e9)
}
