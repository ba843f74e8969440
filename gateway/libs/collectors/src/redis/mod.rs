//! What a server of Redis tells of itself, as `redis_exporter` shows it; Valkey, KeyDB, Dragonfly and Tile38
//! speak the same protocol.
//!
//! The protocol is small, and what is asked for is a handful of commands, so it is spoken here and not by a
//! client library. One connection is kept from one look to the next.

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

pub use address::{Address, Password, account};
pub use keys::Key;

use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use protos::prometheus::exposition::Exposition;
use tokio::time::{Instant, timeout};

use crate::{
    dial::{Dialer, limited},
    said::Said,
};
use client::{Access, Client};
use info::Info;
use metrics::Metrics;
use resp::{Error, Reply};

/// How long a connection of an earlier look may be silent before a new one is tried: what lies between may have
/// forgotten it.
const KEPT: Duration = Duration::from_secs(1);

/// Databases of a server that does not say how many it has: Redis's default.
const DATABASES: i64 = 16;

/// What the server's list of clients calls the connection, as people know it.
const NAME: &str = "redis_exporter";

/// Who is asked, and for what.
#[derive(Clone, Debug)]
pub struct Options {
    /// Makes the connections.
    pub dialer: Dialer,
    /// The server.
    pub address: Address,
    /// In whose name it is asked, where the address does not say it.
    pub user: String,
    /// The password, where the address does not say it.
    pub password: Password,
    /// What the names of all metrics begin with.
    pub namespace: String,
    /// What `CONFIG` is called there; none to leave it alone.
    pub config_command: Option<String>,
    /// Keys, or patterns for them, whose size and value are shown.
    pub check_keys: Vec<Key>,
    /// The same for keys only, whose names may have the letters of patterns.
    pub check_single_keys: Vec<Key>,
    /// Streams, or patterns for them.
    pub check_streams: Vec<Key>,
    /// The same for streams only.
    pub check_single_streams: Vec<Key>,
    /// Patterns whose keys are counted.
    pub count_keys: Vec<Key>,
    /// Patterns of Lua, by whose captures keys are put in groups.
    pub key_groups: Vec<String>,
    /// Groups that are shown, at most.
    pub key_groups_max: usize,
    /// Keys that are looked at at once.
    pub page: i64,
    /// Whether the values of keys are shown.
    pub key_values: bool,
    /// Scripts of Lua that return names and numbers, each with what it is called.
    pub scripts: Vec<(String, String)>,
    /// How long a connection, and each command, may take.
    pub timeout: Duration,
    /// Whether the connection gets a name.
    pub set_name: bool,
    /// Whether it is Tile38.
    pub is_tile38: bool,
    /// Whether keys are looked for in the whole cluster.
    pub is_cluster: bool,
    /// Whether the server's clients are shown.
    pub clients: bool,
    /// Whether they are shown with their ports.
    pub client_ports: bool,
    /// Whether the time of a `PING` is shown.
    pub ping: bool,
    /// Whether the machine's memory is shown.
    pub system: bool,
}

/// Looks at a server.
#[derive(Debug)]
pub struct Redis {
    options: Options,
    access: Access,
    key_groups: Vec<String>,
    kept: Mutex<Option<Client>>,
    past: Mutex<Past>,
    said: Said,
}

/// The looks so far.
#[derive(Debug, Default)]
struct Past {
    looks: f64,
    seconds: f64,
}

impl Redis {
    /// For these settings.
    pub fn new(options: Options) -> Self {
        let access = Access {
            dialer: options.dialer.clone(),
            address: options.address.clone(),
            user: options.user.clone(),
            password: options.password.clone(),
            name: options.set_name.then_some(NAME),
            limit: limited(options.timeout),
        };
        Self {
            key_groups: groups::patterns(&options.key_groups),
            options,
            access,
            kept: Mutex::default(),
            past: Mutex::default(),
            said: Said::default(),
        }
    }

    /// Writes what there is to be seen now; if the server does not answer, that.
    pub async fn collect(&self, page: &mut Exposition) {
        let begun = Instant::now();
        let mut metrics = Metrics::new(page, &self.options.namespace);
        let reached = self.reach(&mut metrics).await;
        let is_up = reached.is_ok();
        let looked = match reached {
            Ok((mut client, info)) => {
                let looked = self.look(&mut client, &info, &mut metrics).await;
                *self.kept.lock().unwrap_or_else(PoisonError::into_inner) = Some(client);
                looked
            }
            Err(error) => Err(error),
        };
        let error = looked.err().map(Error::sentence);
        if self.said.is_news("server", error.as_deref()) {
            let (address, why) = (&self.options.address, error.as_deref().unwrap_or_default());
            tracing::warn!("metrics of Redis at {address} are missing: {why}");
        }
        let labels = [("err", error.as_deref().unwrap_or_default())];
        let help = "Whether something went wrong in the last look, and what.";
        let has_failed = f64::from(u8::from(error.is_some()));
        metrics.gauge("exporter_last_scrape_error", help, &labels, has_failed);
        let help = "Whether the server answers.";
        metrics.gauge("up", help, &[], f64::from(u8::from(is_up)));
        self.account_for(begun.elapsed().as_secs_f64(), &mut metrics);
    }

    /// Writes how the looks went.
    fn account_for(&self, seconds: f64, metrics: &mut Metrics) {
        let (looks, all_seconds) = {
            let mut past = self.past.lock().unwrap_or_else(PoisonError::into_inner);
            past.looks += 1.0;
            past.seconds += seconds;
            (past.looks, past.seconds)
        };
        let help = "Seconds that the last look took.";
        metrics.gauge("exporter_last_scrape_duration_seconds", help, &[], seconds);
        metrics.counter("exporter_scrapes_total", "Looks so far.", &[], looks);
        let help = "Seconds that looks took.";
        let name = "exporter_scrape_duration_seconds";
        metrics.summary(name, help, &[], &[], (all_seconds, looks));
        let help = "Scrapes that asked for something that cannot be.";
        metrics.counter("target_scrape_request_errors_total", help, &[], 0.0);
    }

    /// A connection over which the server answers, and what it says.
    async fn reach(&self, metrics: &mut Metrics<'_>) -> Result<(Client, Info), Error> {
        let begun = Instant::now();
        let connected = |metrics: &mut Metrics<'_>| {
            let help = "Seconds until there was a connection; a moment where one was kept.";
            let name = "exporter_last_scrape_connect_time_seconds";
            metrics.gauge(name, help, &[], begun.elapsed().as_secs_f64());
        };
        let kept = self
            .kept
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(mut client) = kept
            && let Ok(Ok(_)) = timeout(KEPT, client.ask(&[b"PING"])).await
        {
            connected(metrics);
            let info = self.info(&mut client, metrics).await?;
            return Ok((client, info));
        }
        let client = Client::connect(self.access.clone(), self.options.is_cluster).await;
        connected(metrics);
        let mut client = client?;
        let info = self.info(&mut client, metrics).await?;
        Ok((client, info))
    }

    async fn info(&self, client: &mut Client, metrics: &mut Metrics<'_>) -> Result<Info, Error> {
        if self.options.ping {
            let begun = Instant::now();
            client.ask(&[b"PING"]).await?;
            let help = "Seconds that the server took to answer a PING.";
            let name = "exporter_last_scrape_ping_time_seconds";
            metrics.gauge(name, help, &[], begun.elapsed().as_secs_f64());
        }
        // Servers that know no sections refuse the first, or say nothing.
        let all = match client.ask(&[b"INFO", b"ALL"]).await {
            Err(Error::Broken(why)) => return Err(Error::Broken(why)),
            all => all.ok().and_then(|reply| reply.text()),
        };
        let text = match all.filter(|text| !text.is_empty()) {
            Some(text) => text,
            None => client.ask(&[b"INFO"]).await?.text().unwrap_or_default(),
        };
        Ok(Info::new(text))
    }

    /// Writes all that was asked for. A part that the server refuses is missing by itself.
    async fn look(
        &self,
        client: &mut Client,
        info: &Info,
        metrics: &mut Metrics<'_>,
    ) -> Result<(), Error> {
        let options = &self.options;
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default().as_secs();
        info.write(now, options.system, metrics);
        let databases = match &options.config_command {
            Some(command) => {
                let settings = server::settings(client, command, metrics).await;
                self.part("settings", settings)?.flatten()
            }
            None => None,
        };
        let databases = if info.get("cluster_enabled") == "1" {
            self.part("cluster", server::cluster(client, info, metrics).await)?;
            1
        } else {
            databases.unwrap_or(DATABASES)
        };
        self.part("latency spikes", server::spikes(client, metrics).await)?;
        let latencies = server::latencies(client, info, metrics).await;
        self.part("latencies", latencies)?;
        self.part("keys", self.keys(client, metrics).await)?;
        self.part("slow log", server::slow_log(client, metrics).await)?;
        let (groups, max) = (&self.key_groups, options.key_groups_max);
        let groups = groups::collect(client, groups, databases, options.page, max, metrics).await;
        self.part("key groups", groups)?;
        if info.has_section("Sentinel") {
            self.part("sentinel", sentinel::collect(client, metrics).await)?;
        }
        if options.clients {
            let clients = server::clients(client, options.client_ports, now, metrics).await;
            self.part("clients", clients)?;
        }
        if options.is_tile38 {
            self.part("Tile38", server::tile38(client, metrics).await)?;
        }
        self.scripts(client, metrics).await
    }

    async fn keys(&self, client: &mut Client, metrics: &mut Metrics<'_>) -> Result<(), Error> {
        let options = &self.options;
        let (patterns, single) = (&options.check_keys, &options.check_single_keys);
        let keys = keys::expand(client, patterns, single, options.page).await?;
        keys::collect(client, &keys, options.key_values, metrics).await?;
        keys::count(client, &options.count_keys, options.page, metrics).await?;
        let (patterns, single) = (&options.check_streams, &options.check_single_streams);
        let streams = keys::expand(client, patterns, single, options.page).await?;
        streams::collect(client, &streams, metrics).await
    }

    async fn scripts(&self, client: &mut Client, metrics: &mut Metrics<'_>) -> Result<(), Error> {
        if self.options.scripts.is_empty() {
            return Ok(());
        }
        client.select(self.options.address.database()).await?;
        let mut failed = Ok(());
        for (name, script) in &self.options.scripts {
            let answer = client.ask(&[b"EVAL", script.as_bytes(), b"0", b"0"]).await;
            let values = answer.and_then(|answer| values(name, &answer));
            let result = match &values {
                Ok(values) if values.is_empty() => 2.0,
                Ok(_) => 1.0,
                Err(_) => 0.0,
            };
            let help = "How a script went: 1 well, 2 without an answer, 0 not at all.";
            metrics.gauge("script_result", help, &[("filename", name)], result);
            match values {
                Ok(values) => {
                    for (key, value) in values {
                        let labels = [("key", &*key), ("filename", name)];
                        metrics.gauge("script_values", "What a script says.", &labels, value);
                    }
                }
                Err(Error::Broken(why)) => return Err(Error::Broken(why)),
                Err(refused) => failed = Err(refused),
            }
        }
        failed
    }

    /// What a part gave; nothing if the server refuses it.
    fn part<T>(&self, name: &'static str, result: Result<T, Error>) -> Result<Option<T>, Error> {
        let (result, why) = match result {
            Ok(value) => (Some(value), None),
            Err(Error::Refused(why)) => (None, Some(why)),
            Err(broken) => return Err(broken),
        };
        if self.said.is_news(name, why.as_deref()) {
            let (address, why) = (&self.options.address, why.unwrap_or_default());
            tracing::warn!("a part of the metrics of Redis at {address} is missing, {name}: {why}");
        }
        Ok(result)
    }
}

/// The names and numbers that a script returned.
fn values(script: &str, answer: &Reply) -> Result<Vec<(String, f64)>, Error> {
    let values = answer.pairs().map(|(key, value)| match value.number() {
        Some(number) => Ok((key, number)),
        None => {
            let why = format!("the script {script} says something of {key} that is no number");
            Err(Error::Refused(why))
        }
    });
    values.collect()
}
