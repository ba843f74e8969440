//! What the answer to `INFO` says: fields in sections, each a line.

use std::collections::{BTreeMap, BTreeSet};

use protos::prometheus::MetricKind;

use super::{metrics::Metrics, names};

/// The answer to `INFO`, or to `CLUSTER INFO`, which has no sections.
pub(super) struct Info(String);

/// Calls of a command, and microseconds that they took.
type Calls = (f64, f64);

impl Info {
    pub(super) fn new(text: String) -> Self {
        Self(text)
    }

    /// Section, name and value of each field.
    fn fields(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        let mut section = "";
        self.0.lines().filter_map(move |line| {
            let line = line.trim();
            if let Some(name) = line.strip_prefix("# ") {
                section = name;
                return None;
            }
            let (name, value) = line.split_once(':')?;
            Some((section, name, value))
        })
    }

    /// The value of a field; nothing if it is not there.
    pub(super) fn get(&self, name: &str) -> &str {
        let mut fields = self.fields();
        let found = fields.find_map(|(_, found, value)| (found == name).then_some(value));
        found.unwrap_or_default()
    }

    pub(super) fn has_section(&self, name: &str) -> bool {
        self.fields().any(|(section, ..)| section == name)
    }

    /// Microseconds that were spent on a command and on those that are a part of it: `config` has
    /// `config|get`.
    pub(super) fn microseconds_of(&self, command: &str) -> f64 {
        let fields = self.fields();
        let spent = fields.filter_map(|(_, name, value)| {
            let rest = name.strip_prefix("cmdstat_")?.strip_prefix(command)?;
            let is_it = rest.is_empty() || rest.starts_with('|');
            is_it.then(|| numbers(value).get("usec").copied())?
        });
        spent.sum()
    }

    /// Writes what is shown of the fields. `now` is in seconds since 1970.
    pub(super) fn write(&self, now: u64, with_system: bool, metrics: &mut Metrics) {
        let mut calls: BTreeMap<&str, Calls> = BTreeMap::new();
        // KeyDB has several masters; each one's host and port stand before the rest of it.
        let mut master = ("", "");
        // Some hosted servers say a thing twice, and a series must stand once.
        let mut seen = BTreeSet::new();
        for (section, name, value) in self.fields() {
            match of_master(name) {
                Some("host") => master.0 = value,
                Some("port") => master.1 = value,
                _ => {}
            }
            let is_done = match section {
                "Replication" => replication(name, value, master, metrics),
                "Server" => server(name, value, now, metrics),
                "Commandstats" => {
                    if let Some((command, of_command)) = command(name, value, metrics) {
                        calls.insert(command, of_command);
                    }
                    true
                }
                "Errorstats" => {
                    let kind = name.strip_prefix("errorstat_").unwrap_or(name);
                    if let Some(count) = numbers(value).get("count") {
                        let help = "Errors that were answered, by their first word.";
                        metrics.counter("errors_total", help, &[("err", kind)], *count);
                    }
                    true
                }
                "Keyspace" => database(name, value, metrics),
                "Latencystats" => true,
                "Sentinel" => super::sentinel::field(name, value, metrics),
                _ => false,
            };
            if !is_done && seen.insert(name) {
                field(name, value, with_system, metrics);
            }
        }
        self.percentiles(&calls, metrics);
        self.instance(metrics);
    }

    fn percentiles(&self, calls: &BTreeMap<&str, Calls>, metrics: &mut Metrics) {
        let fields = self.fields();
        for (_, name, value) in fields.filter(|(section, ..)| *section == "Latencystats") {
            let command = name.strip_prefix("latency_percentiles_usec_");
            let Some((command, (count, sum))) =
                command.and_then(|command| Some((command, *calls.get(command)?)))
            else {
                continue;
            };
            let quantiles = numbers(value);
            let quantiles = quantiles.iter().filter_map(|(name, value)| {
                let percent = name.strip_prefix('p')?.parse().ok()?;
                Some((percent, *value))
            });
            let mut quantiles: Vec<(f64, f64)> = quantiles.collect();
            quantiles.sort_by(|a, b| a.0.total_cmp(&b.0));
            metrics.summary(
                "latency_percentiles_usec",
                "Microseconds that a command takes.",
                &[("cmd", command)],
                &quantiles,
                (sum, count),
            );
        }
    }

    fn instance(&self, metrics: &mut Metrics) {
        let always = [
            "role",
            "redis_version",
            "redis_build_id",
            "redis_mode",
            "os",
            "maxmemory_policy",
            "tcp_port",
            "run_id",
            "process_id",
            "master_replid",
        ];
        let mut labels: Vec<_> = always.map(|name| (name, self.get(name))).into();
        let of_valkey = ["valkey_version", "valkey_release_stage"];
        let of_valkey = of_valkey.map(|name| (name, self.get(name)));
        labels.extend(of_valkey.into_iter().filter(|(_, value)| !value.is_empty()));
        metrics.gauge("instance_info", "What the server is.", &labels, 1.0);
        if self.get("role") == "slave" {
            let labels = [
                ("master_host", self.get("master_host")),
                ("master_port", self.get("master_port")),
                ("read_only", self.get("slave_read_only")),
            ];
            metrics.gauge("slave_info", "Whose replica the server is.", &labels, 1.0);
        }
    }

    /// Writes the fields of `CLUSTER INFO`, except those in `written`: Valkey 9.1 repeats them in `INFO`.
    pub(super) fn write_plain(&self, written: &Self, metrics: &mut Metrics) {
        for (_, name, value) in self
            .fields()
            .filter(|(_, name, _)| written.get(name).is_empty())
        {
            field(name, value, false, metrics);
        }
    }
}

/// A field that is one number.
pub(super) fn field(name: &str, value: &str, with_system: bool, metrics: &mut Metrics) {
    let (metric, kind) = match name {
        "total_system_memory" if with_system => ("total_system_memory_bytes", MetricKind::Gauge),
        name => match names::metric(name) {
            Some(known) => known,
            None => return,
        },
    };
    let value = match value {
        "ok" | "true" => 1.0,
        "err" | "fail" | "false" => 0.0,
        value => match value.parse() {
            Ok(value) => value,
            Err(_) => return,
        },
    };
    let (metric, value) = match metric {
        "latest_fork_usec" => ("latest_fork_seconds", value / 1e6),
        metric => (metric, value),
    };
    let help = format!("The field {name} of the server's own report.");
    metrics.sample(metric, &help, kind, &[], value);
}

/// The numbers of a value such as `calls=21,usec=175`, by name.
fn numbers(value: &str) -> BTreeMap<&str, f64> {
    let pairs = value.split(',').filter_map(|pair| pair.split_once('='));
    let numbers = pairs.filter_map(|(name, number)| Some((name, number.parse().ok()?)));
    numbers.collect()
}

/// The rest of the name of a field that says something of a master: `master_host`, or with several
/// `master_1_host`.
fn of_master(name: &str) -> Option<&str> {
    let rest = name.strip_prefix("master_")?;
    let behind_number = rest.trim_start_matches(|letter: char| letter.is_ascii_digit());
    match behind_number.len() == rest.len() {
        true => Some(rest),
        false => behind_number.strip_prefix('_'),
    }
}

fn server(name: &str, value: &str, now: u64, metrics: &mut Metrics) -> bool {
    let Ok(number) = value.parse::<f64>() else {
        return false;
    };
    match name {
        "uptime_in_seconds" => {
            let help = "When the server started, in seconds since 1970.";
            metrics.gauge("start_time_seconds", help, &[], now as f64 - number);
        }
        "configured_hz" => {
            let help = "How often in a second the server is to do its own work.";
            metrics.gauge("configured_hz", help, &[], number);
        }
        "hz" => {
            let help = "How often in a second the server does its own work.";
            metrics.gauge("hz", help, &[], number);
        }
        _ => {}
    }
    false
}

fn replication(name: &str, value: &str, master: (&str, &str), metrics: &mut Metrics) -> bool {
    let labels = [("master_host", master.0), ("master_port", master.1)];
    let number = || value.parse().unwrap_or_default();
    let (metric, help, value) = match (name, of_master(name)) {
        (_, Some("link_status")) => (
            "master_link_up",
            "Whether the replica is connected to its master.",
            f64::from(u8::from(value == "up")),
        ),
        (_, Some("last_io_seconds_ago")) => (
            "master_last_io_seconds_ago",
            "Seconds since the master was last heard of.",
            number(),
        ),
        (_, Some("sync_in_progress")) => (
            "master_sync_in_progress",
            "Whether the master is sending all that it has.",
            number(),
        ),
        ("slave_repl_offset", _) => (
            "slave_repl_offset",
            "How far the replica has read what its master sends.",
            number(),
        ),
        _ => return replica(name, value, metrics),
    };
    metrics.gauge(metric, help, &labels, value);
    true
}

/// A replica that the server has: `slave0:ip=10.0.0.1,port=6379,state=online,offset=7,lag=0`.
fn replica(name: &str, value: &str, metrics: &mut Metrics) -> bool {
    let is_one = name
        .strip_prefix("slave")
        .is_some_and(|rest| rest.starts_with(|letter: char| letter.is_ascii_digit()));
    let numbers = numbers(value);
    let (true, Some(offset)) = (is_one, numbers.get("offset")) else {
        return false;
    };
    let text = |name: &str| {
        let mut pairs = value.split(',').filter_map(|pair| pair.split_once('='));
        pairs
            .find(|(found, _)| *found == name)
            .map_or("", |(_, text)| text)
    };
    let labels = [
        ("slave_ip", text("ip")),
        ("slave_port", text("port")),
        ("slave_state", text("state")),
    ];
    let help = "How far a replica has read what the server sends.";
    metrics.gauge("connected_slave_offset_bytes", help, &labels, *offset);
    if let Some(lag) = numbers.get("lag") {
        let help = "Seconds since a replica was last heard of.";
        metrics.gauge("connected_slave_lag_seconds", help, &labels, *lag);
    }
    true
}

/// A command: `cmdstat_get:calls=21,usec=175,usec_per_call=8.33,rejected_calls=0,failed_calls=0`.
fn command<'a>(name: &'a str, value: &str, metrics: &mut Metrics) -> Option<(&'a str, Calls)> {
    let command = name.strip_prefix("cmdstat_")?;
    let numbers = numbers(value);
    let (calls, spent) = (*numbers.get("calls")?, *numbers.get("usec")?);
    let labels = [("cmd", command)];
    let mut write =
        |name: &str, help: &str, value: f64| metrics.counter(name, help, &labels, value);
    write("commands_total", "Calls of a command.", calls);
    let help = "Seconds that were spent on a command.";
    write("commands_duration_seconds_total", help, spent / 1e6);
    // There since Redis 6.2.
    if let Some(rejected) = numbers.get("rejected_calls") {
        let help = "Calls of a command that were refused before it ran.";
        write("commands_rejected_calls_total", help, *rejected);
    }
    if let Some(failed) = numbers.get("failed_calls") {
        let help = "Calls of a command that failed while it ran.";
        write("commands_failed_calls_total", help, *failed);
    }
    Some((command, (calls, spent)))
}

/// A database: `db0:keys=1,expires=0,avg_ttl=0`.
fn database(name: &str, value: &str, metrics: &mut Metrics) -> bool {
    let numbers = numbers(value);
    let (Some(keys), Some(expiring)) = (numbers.get("keys"), numbers.get("expires")) else {
        return false;
    };
    let labels = [("db", name)];
    metrics.gauge("db_keys", "Keys of a database.", &labels, *keys);
    let help = "Keys of a database that expire.";
    metrics.gauge("db_keys_expiring", help, &labels, *expiring);
    if let Some(milliseconds) = numbers.get("avg_ttl") {
        let help = "Seconds that expiring keys have left, on average.";
        metrics.gauge("db_avg_ttl_seconds", help, &labels, milliseconds / 1e3);
    }
    // Redis 7.4 and Valkey 9, in this order.
    let partly = numbers
        .get("subexpiry")
        .or_else(|| numbers.get("keys_with_volatile_items"));
    if let Some(partly) = partly {
        let help = "Keys of a database with fields that expire.";
        metrics.gauge("db_keys_with_expiring_items", help, &labels, *partly);
    }
    // KeyDB.
    if let Some(cached) = numbers.get("cached_keys") {
        let help = "Keys of a database that are in memory.";
        metrics.gauge("db_keys_cached", help, &labels, *cached);
    }
    true
}
