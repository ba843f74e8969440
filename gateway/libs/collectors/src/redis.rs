//! Collects metrics from Redis, Valkey, KeyDB, Dragonfly and Tile38, named as in `redis_exporter`.
//!
//! The protocol is small and only a few commands are needed, so no client library is used. One
//! connection is reused across collections.

mod address;
mod client;
mod groups;
mod info;
mod keys;
mod metrics;
mod names;
mod resp;
mod sentinel;
mod server;
mod streams;
#[cfg(test)]
mod tests;

pub use address::{AddressError, PasswordError, PasswordSource, RedisAddress, account};
pub use client::query_info;
pub use info::write_info;
pub use keys::{KeyListError, KeyPattern};
pub use resp::RespError;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use protos::prometheus::exposition::Exposition;
use tokio::time::{Instant, timeout};

use crate::{
    dial::{Dialer, cap_timeout},
    log_once::LogOnce,
};
use client::{ConnectionSettings, RedisClient};
use info::InfoReply;
use metrics::RedisMetrics;
use resp::RespReply;

/// Timeout for checking a reused connection, which a firewall or NAT may have dropped silently.
const PING_TIMEOUT: Duration = Duration::from_secs(1);

/// Redis's default number of databases, used if the server does not report it.
const DATABASES: i64 = 16;

/// The client name, the same as that of `redis_exporter`.
const NAME: &str = "redis_exporter";

/// Options of the Redis collector.
#[derive(Clone, Debug)]
pub struct RedisOptions {
    /// Opens connections.
    pub dialer: Dialer,
    /// The server's address.
    pub address: RedisAddress,
    /// The username, unless the address has one.
    pub user: String,
    /// The password, unless the address has one.
    pub password: PasswordSource,
    /// Prefix of all metric names.
    pub namespace: String,
    /// Name of the `CONFIG` command, or `None` to skip it.
    pub config_command: Option<String>,
    /// Keys or key patterns whose size and value to expose.
    pub check_keys: Vec<KeyPattern>,
    /// Literal key names whose size and value to expose.
    pub check_single_keys: Vec<KeyPattern>,
    /// Streams or stream patterns to expose.
    pub check_streams: Vec<KeyPattern>,
    /// Literal stream names to expose.
    pub check_single_streams: Vec<KeyPattern>,
    /// Patterns whose keys are counted.
    pub count_keys: Vec<KeyPattern>,
    /// Lua patterns whose captures define key groups.
    pub key_groups: Vec<String>,
    /// Maximum number of key groups to expose.
    pub key_groups_max: usize,
    /// Number of keys per `SCAN`.
    pub page: i64,
    /// Whether to expose key values.
    pub key_values: bool,
    /// Name and source of each Lua script, which returns names and values.
    pub scripts: Vec<(String, String)>,
    /// Timeout for connecting and for each command.
    pub timeout: Duration,
    /// Whether to set the client name.
    pub set_name: bool,
    /// Whether the server is Tile38.
    pub is_tile38: bool,
    /// Whether to look up keys across the cluster.
    pub is_cluster: bool,
    /// Whether to expose connected clients.
    pub clients: bool,
    /// Whether to include client ports.
    pub client_ports: bool,
    /// Whether to measure `PING` latency.
    pub ping: bool,
    /// Whether to expose the host's total memory.
    pub system: bool,
}

/// The Redis collector.
#[derive(Debug)]
pub struct RedisCollector {
    options: RedisOptions,
    access: ConnectionSettings,
    key_groups: Vec<String>,
    idle_client: Mutex<Option<RedisClient>>,
    counters: Mutex<ScrapeCounters>,
    error_log: LogOnce,
}

/// Number and total duration of scrapes.
#[derive(Debug, Default)]
struct ScrapeCounters {
    scrapes: f64,
    seconds: f64,
}

impl RedisCollector {
    /// Creates the collector.
    pub fn new(options: RedisOptions) -> Self {
        let access = ConnectionSettings {
            dialer: options.dialer.clone(),
            address: options.address.clone(),
            user: options.user.clone(),
            password: options.password.clone(),
            name: options.set_name.then_some(NAME),
            limit: cap_timeout(options.timeout),
        };
        Self {
            key_groups: groups::split_patterns(&options.key_groups),
            options,
            access,
            idle_client: Mutex::default(),
            counters: Mutex::default(),
            error_log: LogOnce::default(),
        }
    }

    /// Collects and writes all metrics. If the server is down, only the status metrics are written.
    pub async fn collect(&self, page: &mut Exposition) {
        let started_at = Instant::now();
        let mut metrics = RedisMetrics::new(page, &self.options.namespace);
        let connected = self.connect_with_info(&mut metrics).await;
        let is_up = connected.is_ok();
        let result = match connected {
            Ok((mut client, info)) => {
                let result = self.collect_from(&mut client, &info, &mut metrics).await;
                *self.idle_client.lock() = Some(client);
                result
            }
            Err(error) => Err(error),
        };
        let error = result.err().map(|error| error.to_string());
        if self.error_log.should_log("server", error.as_deref()) {
            let address = &self.options.address;
            let reason = error.as_deref().unwrap_or_default();
            tracing::warn!("failed to collect metrics from Redis at {address}: {reason}");
        }
        let labels = [("err", error.as_deref().unwrap_or_default())];
        let help = "Whether the last scrape had an error, which is in the err label.";
        let has_failed = f64::from(u8::from(error.is_some()));
        metrics.gauge("exporter_last_scrape_error", help, &labels, has_failed);
        let help = "Whether the server responded.";
        metrics.gauge("up", help, &[], f64::from(u8::from(is_up)));
        self.write_scrape_status(started_at.elapsed().as_secs_f64(), &mut metrics);
    }

    /// Writes the exporter's own scrape metrics.
    fn write_scrape_status(&self, seconds: f64, metrics: &mut RedisMetrics) {
        let (scrapes, all_seconds) = {
            let mut counters = self.counters.lock();
            counters.scrapes += 1.0;
            counters.seconds += seconds;
            (counters.scrapes, counters.seconds)
        };
        let help = "Duration of the last scrape, in seconds.";
        metrics.gauge("exporter_last_scrape_duration_seconds", help, &[], seconds);
        metrics.counter("exporter_scrapes_total", "Number of scrapes.", &[], scrapes);
        let help = "Duration of scrapes, in seconds.";
        let name = "exporter_scrape_duration_seconds";
        metrics.summary(name, help, &[], &[], (all_seconds, scrapes));
        let help = "Number of scrapes with an invalid target.";
        metrics.counter("target_scrape_request_errors_total", help, &[], 0.0);
    }

    /// Returns a working connection and the server's `INFO`.
    async fn connect_with_info(
        &self,
        metrics: &mut RedisMetrics<'_>,
    ) -> Result<(RedisClient, InfoReply), RespError> {
        let started_at = Instant::now();
        let connected = |metrics: &mut RedisMetrics<'_>| {
            let help = "Time to connect, or to check the reused connection, in seconds.";
            let name = "exporter_last_scrape_connect_time_seconds";
            metrics.gauge(name, help, &[], started_at.elapsed().as_secs_f64());
        };
        let idle = self.idle_client.lock().take();
        if let Some(mut client) = idle
            && let Ok(Ok(_)) = timeout(PING_TIMEOUT, client.execute(&[b"PING"])).await
        {
            connected(metrics);
            let info = self.info(&mut client, metrics).await?;
            return Ok((client, info));
        }
        let client = RedisClient::connect(self.access.clone(), self.options.is_cluster).await;
        connected(metrics);
        let mut client = client?;
        let info = self.info(&mut client, metrics).await?;
        Ok((client, info))
    }

    async fn info(
        &self,
        client: &mut RedisClient,
        metrics: &mut RedisMetrics<'_>,
    ) -> Result<InfoReply, RespError> {
        if self.options.ping {
            let started_at = Instant::now();
            client.execute(&[b"PING"]).await?;
            let help = "Latency of a PING, in seconds.";
            let name = "exporter_last_scrape_ping_time_seconds";
            metrics.gauge(name, help, &[], started_at.elapsed().as_secs_f64());
        }
        // Servers without INFO sections reject `INFO ALL` or return nothing.
        let all = match client.execute(&[b"INFO", b"ALL"]).await {
            Err(RespError::Broken(reason)) => return Err(RespError::Broken(reason)),
            all => all.ok().and_then(|reply| reply.text()),
        };
        let text = match all.filter(|text| !text.is_empty()) {
            Some(text) => text,
            None => client.execute(&[b"INFO"]).await?.text().unwrap_or_default(),
        };
        Ok(InfoReply::new(text))
    }

    /// Writes all enabled metrics. A rejected command omits only its own.
    async fn collect_from(
        &self,
        client: &mut RedisClient,
        info: &InfoReply,
        metrics: &mut RedisMetrics<'_>,
    ) -> Result<(), RespError> {
        let options = &self.options;
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default().as_secs();
        info.write(now, options.system, metrics);

        let databases = match &options.config_command {
            Some(command) => {
                let settings = server::collect_settings(client, command, metrics).await;
                self.log_refusal("settings", settings)?.flatten()
            }
            None => None,
        };
        let databases = if info.get("cluster_enabled") == "1" {
            self.log_refusal(
                "cluster",
                server::collect_cluster(client, info, metrics).await,
            )?;
            1
        } else {
            databases.unwrap_or(DATABASES)
        };

        self.log_refusal(
            "latency spikes",
            server::collect_spikes(client, metrics).await,
        )?;
        let latencies = server::collect_latencies(client, info, metrics).await;
        self.log_refusal("latencies", latencies)?;
        self.log_refusal("keys", self.keys(client, metrics).await)?;
        self.log_refusal("slow log", server::slow_log(client, metrics).await)?;
        let groups = &self.key_groups;
        let max = options.key_groups_max;
        let groups =
            groups::collect_groups(client, groups, databases, options.page, max, metrics).await;
        self.log_refusal("key groups", groups)?;

        if info.has_section("Sentinel") {
            self.log_refusal("sentinel", sentinel::collect_masters(client, metrics).await)?;
        }
        if options.clients {
            let clients = server::collect_clients(client, options.client_ports, now, metrics).await;
            self.log_refusal("clients", clients)?;
        }
        if options.is_tile38 {
            self.log_refusal("Tile38", server::collect_tile38(client, metrics).await)?;
        }
        self.scripts(client, metrics).await
    }

    async fn keys(
        &self,
        client: &mut RedisClient,
        metrics: &mut RedisMetrics<'_>,
    ) -> Result<(), RespError> {
        let options = &self.options;
        let patterns = &options.check_keys;
        let single = &options.check_single_keys;
        let keys = keys::expand_patterns(client, patterns, single, options.page).await?;
        keys::collect_keys(client, &keys, options.key_values, metrics).await?;
        keys::count_keys(client, &options.count_keys, options.page, metrics).await?;
        let patterns = &options.check_streams;
        let single = &options.check_single_streams;
        let streams = keys::expand_patterns(client, patterns, single, options.page).await?;
        streams::collect_streams(client, &streams, metrics).await
    }

    async fn scripts(
        &self,
        client: &mut RedisClient,
        metrics: &mut RedisMetrics<'_>,
    ) -> Result<(), RespError> {
        if self.options.scripts.is_empty() {
            return Ok(());
        }

        client.select(self.options.address.database()).await?;
        let mut failed = Ok(());

        for (name, script) in &self.options.scripts {
            let reply = client
                .execute(&[b"EVAL", script.as_bytes(), b"0", b"0"])
                .await;
            let values = reply.and_then(|reply| parse_script_values(name, &reply));
            let result = match &values {
                Ok(values) if values.is_empty() => 2.0,
                Ok(_) => 1.0,
                Err(_) => 0.0,
            };
            let help = "Result of the script: 0 error, 1 success, 2 no values.";
            metrics.gauge("script_result", help, &[("filename", name)], result);
            match values {
                Ok(values) => {
                    for (key, value) in values {
                        let labels = [("key", &*key), ("filename", name)];
                        metrics.gauge(
                            "script_values",
                            "Value returned by the script.",
                            &labels,
                            value,
                        );
                    }
                }
                Err(RespError::Broken(reason)) => return Err(RespError::Broken(reason)),
                Err(refused) => failed = Err(refused),
            }
        }
        failed
    }

    /// Logs a rejected command once and returns `None`. Connection errors are propagated.
    fn log_refusal<T>(
        &self,
        name: &'static str,
        result: Result<T, RespError>,
    ) -> Result<Option<T>, RespError> {
        let (result, reason) = match result {
            Ok(value) => (Some(value), None),
            Err(RespError::Refused(reason)) => (None, Some(reason)),
            Err(broken) => return Err(broken),
        };
        if self.error_log.should_log(name, reason.as_deref()) {
            let address = &self.options.address;
            let reason = reason.unwrap_or_default();
            tracing::warn!("failed to collect {name} from Redis at {address}: {reason}");
        }
        Ok(result)
    }
}

/// Parses the names and values that a script returned.
fn parse_script_values(script: &str, reply: &RespReply) -> Result<Vec<(String, f64)>, RespError> {
    let values = reply.pairs().map(|(key, value)| match value.number() {
        Some(number) => Ok((key, number)),
        None => {
            let message = format!("the script {script} returned a non-numeric value for {key}");
            Err(RespError::Refused(message))
        }
    });
    values.collect()
}
