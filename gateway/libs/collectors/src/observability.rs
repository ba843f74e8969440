//! Database observability: collects statements, wait events, query plans and table schemas as log
//! lines for Loki. Field names match Alloy's `database_observability.*` components, so the same
//! consumers work.

mod error;
#[cfg(feature = "postgres")]
mod fingerprint;
#[cfg(feature = "mysql")]
pub mod mysql;
mod plan;
#[cfg(feature = "postgres")]
pub mod postgres;
mod provider;
mod statement;
mod table;
mod text;

use std::{
    collections::HashMap,
    fmt::Debug,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use data_encoding::HEXLOWER;
use futures::future::BoxFuture;
use protos::prometheus::exposition::Exposition;
use sanitize::lexer;
use sha2::{Digest, Sha256};
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval},
};

pub use error::ObserveError;
pub use provider::ProviderInfo;
use text::LogfmtBuilder;

use crate::{
    page::ExpositionWriter,
    sql::{self, ConnectionPool},
};

/// Minimum interval between repeats of large, rarely changing data such as schemas and plans.
const REPEAT: Duration = Duration::from_secs(30 * 60);

/// Approximate maximum number of lines per batch.
const LINES: usize = 1000;

/// Connections per server: one can be stuck while two serve the other collectors.
const CONNECTIONS: usize = 3;

/// Name of the collector that checks connectivity.
pub const CONNECTION_INFO: &str = "connection_info";

/// Interval between pings, and the number of consecutive failures after which the server counts as
/// down.
const PING_INTERVAL: Duration = Duration::from_secs(60);
const MISSES: u32 = 3;

/// Administrative databases and schemas of cloud providers.
pub const EXCLUDED: [&str; 6] = [
    "alloydbadmin",
    "alloydbmetadata",
    "azure_maintenance",
    "azure_sys",
    "cloudsqladmin",
    "rdsadmin",
];

/// The identity of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerIdentity {
    /// Stable for the lifetime of the server's data.
    pub id: String,
    /// The version, as the server reports it.
    pub version: String,
}

impl ServerIdentity {
    /// Hashes `parts`, so that the ID does not reveal them.
    fn new(parts: &str, version: String) -> Self {
        let digest = Sha256::digest(parts);
        Self {
            id: HEXLOWER.encode(&digest),
            version,
        }
    }
}

/// A log line for Loki.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// Value of the `op` label.
    pub op: &'static str,
    /// Timestamp in Unix nanoseconds. `None` means now.
    pub time: Option<i64>,
    /// The line in logfmt.
    pub text: String,
}

/// Output of an observer.
#[derive(Debug)]
pub enum ObserverEvent {
    /// Log lines to forward.
    Lines(Vec<LogLine>),
    /// The outcome of a collector run.
    Looked {
        /// The collector's name.
        collector: &'static str,
        /// The error, if the run failed.
        error: Option<String>,
    },
}

/// Observes one database server.
pub trait DatabaseObserver: Debug + Send + Sync + 'static {
    /// Queries the server's identity.
    ///
    /// # Errors
    /// Fails if the query fails.
    fn identify(&self) -> impl Future<Output = Result<ServerIdentity, ObserveError>> + Send;

    /// Runs the collectors periodically until the receiver is dropped.
    fn run(
        &self,
        identity: &ServerIdentity,
        events: EventSender,
    ) -> impl Future<Output = ()> + Send;

    /// Writes the observer's metrics. Connection information is included once the identity is
    /// known.
    fn write(
        &self,
        identity: Option<&ServerIdentity>,
        page: &mut Exposition,
    ) -> impl Future<Output = ()> + Send;

    /// Writes the metrics of the embedded exporter.
    fn write_exporter_metrics(&self, page: &mut Exposition) -> impl Future<Output = ()> + Send;
}

/// Sends an observer's output, with backpressure.
#[derive(Clone, Debug)]
pub struct EventSender(mpsc::Sender<ObserverEvent>);

impl EventSender {
    /// Creates a sink and its receiver.
    pub fn new() -> (Self, mpsc::Receiver<ObserverEvent>) {
        let (sender, receiver) = mpsc::channel(1);
        (Self(sender), receiver)
    }

    /// Sends lines. A closed receiver is ignored, because it means the run is ending.
    async fn send_lines(&self, lines: Vec<LogLine>) {
        if !lines.is_empty() {
            let _ = self.0.send(ObserverEvent::Lines(lines)).await;
        }
    }

    /// Sends and clears `lines` if the batch is full.
    async fn send_if_full(&self, lines: &mut Vec<LogLine>) {
        if lines.len() >= LINES {
            self.send_lines(std::mem::take(lines)).await;
        }
    }
}

/// Collects one kind of data from a database.
trait DatabaseCollector: Send {
    /// The name used in logs and health reports.
    const NAME: &'static str;

    /// Interval between runs.
    fn interval(&self) -> Duration;

    /// Runs once and sends the results.
    ///
    /// # Errors
    /// Fails if any part could not be collected.
    fn collect(
        &mut self,
        events: &EventSender,
    ) -> impl Future<Output = Result<(), ObserveError>> + Send;
}

/// Runs a collector immediately and then at its interval, until the receiver is dropped.
fn run_periodically<'c, C: DatabaseCollector + 'c>(
    mut collector: C,
    events: &EventSender,
) -> BoxFuture<'c, ()> {
    let events = events.clone();
    Box::pin(async move {
        let mut timer = interval(collector.interval().max(Duration::from_millis(1)));
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            timer.tick().await;
            let error = collector
                .collect(&events)
                .await
                .err()
                .map(|error| error.to_string());
            let collector = C::NAME;
            let send = events.0.send(ObserverEvent::Looked { collector, error });
            if send.await.is_err() {
                return;
            }
        }
    })
}

/// Tracks whether a server is reachable.
#[derive(Debug, Default)]
struct Reachability {
    /// Number of consecutive failed pings.
    misses: AtomicU32,
}

impl Reachability {
    /// Writes the connection info metric, unless the server is down.
    fn write(
        &self,
        engine: &str,
        version: &str,
        provider: Option<&ProviderInfo>,
        page: &mut ExpositionWriter<'_>,
    ) {
        if self.misses.load(Ordering::Relaxed) >= MISSES {
            return;
        }
        let unknown = ProviderInfo {
            name: "unknown",
            region: "unknown".to_owned(),
            account: "unknown".to_owned(),
            instance: "unknown".to_owned(),
        };
        let provider = provider.unwrap_or(&unknown);
        let labels = [
            ("provider_name", provider.name),
            ("provider_region", &provider.region),
            ("provider_account", &provider.account),
            ("db_instance_identifier", &provider.instance),
            ("engine", engine),
            ("engine_version", version),
        ];
        let help = "Provider, engine and version of the observed database.";
        page.info("database_observability_connection_info", help, &labels);
    }
}

/// Pings a server periodically.
struct PingCollector<'o, C: sql::SqlConnection> {
    server: &'o ConnectionPool<C>,
    presence: &'o Reachability,
}

impl<C: sql::SqlConnection> DatabaseCollector for PingCollector<'_, C> {
    const NAME: &'static str = CONNECTION_INFO;

    fn interval(&self) -> Duration {
        PING_INTERVAL
    }

    async fn collect(&mut self, _: &EventSender) -> Result<(), ObserveError> {
        let result = self.server.lease().await.map(drop);
        match &result {
            Ok(()) => self.presence.misses.store(0, Ordering::Relaxed),
            Err(_) => {
                self.presence.misses.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(result?)
    }
}

/// Records when each key was last sent.
#[derive(Debug, Default)]
struct KeyThrottle(HashMap<String, Instant>);

impl KeyThrottle {
    /// Whether a key is due to be sent again.
    fn is_due(&self, key: &str) -> bool {
        self.0
            .get(key)
            .is_none_or(|sent_at| sent_at.elapsed() >= REPEAT)
    }

    fn record(&mut self, key: String) {
        self.0.insert(key, Instant::now());
    }

    /// Evicts keys that no longer exist.
    fn keep(&mut self, is_present: impl Fn(&str) -> bool) {
        self.0.retain(|key, _| is_present(key));
    }
}

/// The result of a health check: whether it passed, and the observed value.
type CheckResult = Result<(bool, String), ObserveError>;

/// Sends the results of health checks.
///
/// # Errors
/// Lists the checks that could not run.
async fn send_checks<const N: usize>(
    checks: [(&'static str, CheckResult); N],
    events: &EventSender,
) -> Result<(), ObserveError> {
    let mut lines = Vec::new();
    let mut failed = Vec::new();
    for (check, result) in checks {
        match result {
            Ok((is_good, value)) => lines.push(LogLine {
                op: "health_status",
                time: None,
                text: LogfmtBuilder::new()
                    .pair("check", check)
                    .pair("result", is_good)
                    .pair("value", value)
                    .finish(),
            }),
            Err(error) => failed.push(ObserveError::within(check, error)),
        }
    }
    events.send_lines(lines).await;
    if failed.is_empty() {
        Ok(())
    } else {
        Err(ObserveError::Several(failed))
    }
}

/// Formats a non-empty SQL list.
fn format_list<'n>(
    names: impl IntoIterator<Item = &'n str>,
    quoted: impl Fn(&str) -> String,
) -> String {
    let names: Vec<String> = names.into_iter().map(quoted).collect();
    format!("({})", names.join(", "))
}

/// Reads the columns of a row in order.
struct SqlRowReader<'r>(std::slice::Iter<'r, Option<String>>);

impl<'r> SqlRowReader<'r> {
    fn new(row: &'r [Option<String>]) -> Self {
        Self(row.iter())
    }

    /// Returns the next column, or `None` if it is NULL.
    fn next(&mut self) -> Option<&'r str> {
        self.0.next()?.as_deref()
    }

    fn text(&mut self) -> String {
        self.next().unwrap_or_default().to_owned()
    }

    fn number<N: std::str::FromStr>(&mut self) -> Option<N> {
        self.next()?.parse().ok()
    }

    fn flag(&mut self) -> bool {
        matches!(self.next(), Some("t" | "1" | "YES"))
    }
}
