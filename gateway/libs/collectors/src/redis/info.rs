//! Parses the reply to `INFO`, which has one field per line, grouped in sections.

use std::collections::{BTreeMap, BTreeSet};

use protos::prometheus::{MetricKind, exposition::Exposition};

use super::{metrics::RedisMetrics, names};

/// The reply to `INFO`, or to `CLUSTER INFO`, which has no sections.
pub(super) struct InfoReply(String);

/// Call count and total microseconds of a command.
type Calls = (f64, f64);

impl InfoReply {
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

    /// The value of a field, or an empty string.
    pub(super) fn get(&self, name: &str) -> &str {
        let mut fields = self.fields();
        let found = fields.find_map(|(_, found, value)| (found == name).then_some(value));
        found.unwrap_or_default()
    }

    pub(super) fn has_section(&self, name: &str) -> bool {
        self.fields().any(|(section, ..)| section == name)
    }

    /// Microseconds spent on a command and its subcommands, such as `config` and `config|get`.
    pub(super) fn microseconds_of(&self, command: &str) -> f64 {
        let fields = self.fields();
        let spent = fields.filter_map(|(_, name, value)| {
            let rest = name.strip_prefix("cmdstat_")?.strip_prefix(command)?;
            let is_it = rest.is_empty() || rest.starts_with('|');
            is_it.then(|| parse_numbers(value).get("usec").copied())?
        });
        spent.sum()
    }

    /// Writes the metrics of all fields. `now` is a Unix time.
    pub(super) fn write(&self, now: u64, with_system: bool, metrics: &mut RedisMetrics) {
        let mut calls: BTreeMap<&str, Calls> = BTreeMap::new();
        // KeyDB can have several masters, each with its host and port before its other fields.
        let mut master = ("", "");
        // Some managed services repeat fields, which would give duplicate series.
        let mut seen = BTreeSet::new();

        for (section, name, value) in self.fields() {
            match of_master(name) {
                Some("host") => master.0 = value,
                Some("port") => master.1 = value,
                _ => {}
            }
            let is_done = match section {
                "Replication" => write_replication(name, value, master, metrics),
                "Server" => write_server(name, value, now, metrics),
                "Commandstats" => {
                    if let Some((command, of_command)) = write_command(name, value, metrics) {
                        calls.insert(command, of_command);
                    }
                    true
                }
                "Errorstats" => {
                    let kind = name.strip_prefix("errorstat_").unwrap_or(name);
                    if let Some(count) = parse_numbers(value).get("count") {
                        let help = "Number of error replies, by error prefix.";
                        metrics.counter("errors_total", help, &[("err", kind)], *count);
                    }
                    true
                }
                "Keyspace" => write_database(name, value, metrics),
                "Latencystats" => true,
                "Sentinel" => super::sentinel::write_field(name, value, metrics),
                _ => false,
            };
            if !is_done && seen.insert(name) {
                write_field(name, value, with_system, metrics);
            }
        }

        self.percentiles(&calls, metrics);
        self.instance(metrics);
    }

    fn percentiles(&self, calls: &BTreeMap<&str, Calls>, metrics: &mut RedisMetrics) {
        let fields = self.fields();
        for (_, name, value) in fields.filter(|(section, ..)| *section == "Latencystats") {
            let command = name.strip_prefix("latency_percentiles_usec_");
            let Some((command, (count, sum))) =
                command.and_then(|command| Some((command, *calls.get(command)?)))
            else {
                continue;
            };
            let quantiles = parse_numbers(value);
            let quantiles = quantiles.iter().filter_map(|(name, value)| {
                let percent = name.strip_prefix('p')?.parse().ok()?;
                Some((percent, *value))
            });
            let mut quantiles: Vec<(f64, f64)> = quantiles.collect();
            quantiles.sort_by(|a, b| a.0.total_cmp(&b.0));
            metrics.summary(
                "latency_percentiles_usec",
                "Command latency, in microseconds.",
                &[("cmd", command)],
                &quantiles,
                (sum, count),
            );
        }
    }

    fn instance(&self, metrics: &mut RedisMetrics) {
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
        let valkey_labels = ["valkey_version", "valkey_release_stage"];
        let valkey_labels = valkey_labels.map(|name| (name, self.get(name)));
        labels.extend(
            valkey_labels
                .into_iter()
                .filter(|(_, value)| !value.is_empty()),
        );
        metrics.gauge(
            "instance_info",
            "Version, mode and role of the server.",
            &labels,
            1.0,
        );

        if self.get("role") == "slave" {
            let labels = [
                ("master_host", self.get("master_host")),
                ("master_port", self.get("master_port")),
                ("read_only", self.get("slave_read_only")),
            ];
            metrics.gauge(
                "slave_info",
                "Master that this server replicates.",
                &labels,
                1.0,
            );
        }
    }

    /// Writes the fields of `CLUSTER INFO`, except those in `written`: Valkey 9.1 repeats them in `INFO`.
    pub(super) fn write_plain(&self, written: &Self, metrics: &mut RedisMetrics) {
        for (_, name, value) in self
            .fields()
            .filter(|(_, name, _)| written.get(name).is_empty())
        {
            write_field(name, value, false, metrics);
        }
    }
}

/// Writes the metrics of an `INFO` reply without a connection, for the fuzz target.
pub fn write_info(reply: &str, exposition: &mut Exposition) {
    InfoReply::new(reply.to_owned()).write(0, true, &mut RedisMetrics::new(exposition, "redis"));
}

/// Writes a field with a single numeric value.
pub(super) fn write_field(name: &str, value: &str, with_system: bool, metrics: &mut RedisMetrics) {
    let (metric, kind) = match name {
        "total_system_memory" if with_system => ("total_system_memory_bytes", MetricKind::Gauge),
        name => match names::find_metric(name) {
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
    let help = format!("Value of the INFO field {name}.");
    metrics.sample(metric, &help, kind, &[], value);
}

/// Parses the numbers of a value such as `calls=21,usec=175`.
fn parse_numbers(value: &str) -> BTreeMap<&str, f64> {
    let pairs = value.split(',').filter_map(|pair| pair.split_once('='));
    let numbers = pairs.filter_map(|(name, number)| Some((name, number.parse().ok()?)));
    numbers.collect()
}

/// Strips the prefix from a field about a master: `master_host`, or `master_1_host` if there are
/// several.
fn of_master(name: &str) -> Option<&str> {
    let rest = name.strip_prefix("master_")?;
    let after_number = rest.trim_start_matches(|character: char| character.is_ascii_digit());
    if after_number.len() == rest.len() {
        Some(rest)
    } else {
        after_number.strip_prefix('_')
    }
}

fn write_server(name: &str, value: &str, now: u64, metrics: &mut RedisMetrics) -> bool {
    let Ok(number) = value.parse::<f64>() else {
        return false;
    };
    match name {
        "uptime_in_seconds" => {
            let help = "Unix time at which the server started.";
            metrics.gauge("start_time_seconds", help, &[], now as f64 - number);
        }
        "configured_hz" => {
            let help = "Configured frequency of background tasks, per second.";
            metrics.gauge("configured_hz", help, &[], number);
        }
        "hz" => {
            let help = "Current frequency of background tasks, per second.";
            metrics.gauge("hz", help, &[], number);
        }
        _ => {}
    }
    false
}

fn write_replication(
    name: &str,
    value: &str,
    master: (&str, &str),
    metrics: &mut RedisMetrics,
) -> bool {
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
            "Seconds since the last interaction with the master.",
            number(),
        ),
        (_, Some("sync_in_progress")) => (
            "master_sync_in_progress",
            "Whether a full sync from the master is in progress.",
            number(),
        ),
        ("slave_repl_offset", _) => (
            "slave_repl_offset",
            "Replication offset of this replica.",
            number(),
        ),
        _ => return write_replica(name, value, metrics),
    };

    metrics.gauge(metric, help, &labels, value);
    true
}

/// Writes a connected replica: `slave0:ip=10.0.0.1,port=6379,state=online,offset=7,lag=0`.
fn write_replica(name: &str, value: &str, metrics: &mut RedisMetrics) -> bool {
    let is_one = name
        .strip_prefix("slave")
        .is_some_and(|rest| rest.starts_with(|character: char| character.is_ascii_digit()));
    let numbers = parse_numbers(value);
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
    let help = "Replication offset of the connected replica.";
    metrics.gauge("connected_slave_offset_bytes", help, &labels, *offset);
    if let Some(lag) = numbers.get("lag") {
        let help = "Seconds since the replica's last acknowledgement.";
        metrics.gauge("connected_slave_lag_seconds", help, &labels, *lag);
    }
    true
}

/// Writes command statistics:
/// `cmdstat_get:calls=21,usec=175,usec_per_call=8.33,rejected_calls=0,failed_calls=0`.
fn write_command<'a>(
    name: &'a str,
    value: &str,
    metrics: &mut RedisMetrics,
) -> Option<(&'a str, Calls)> {
    let command = name.strip_prefix("cmdstat_")?;
    let numbers = parse_numbers(value);
    let calls = *numbers.get("calls")?;
    let spent = *numbers.get("usec")?;
    let labels = [("cmd", command)];
    let mut write =
        |name: &str, help: &str, value: f64| metrics.counter(name, help, &labels, value);
    write("commands_total", "Number of calls of the command.", calls);
    let help = "Time spent on the command, in seconds.";
    write("commands_duration_seconds_total", help, spent / 1e6);
    // Available since Redis 6.2.
    if let Some(rejected) = numbers.get("rejected_calls") {
        let help = "Number of calls rejected before execution.";
        write("commands_rejected_calls_total", help, *rejected);
    }
    if let Some(failed) = numbers.get("failed_calls") {
        let help = "Number of calls that failed during execution.";
        write("commands_failed_calls_total", help, *failed);
    }
    Some((command, (calls, spent)))
}

/// Writes keyspace statistics: `db0:keys=1,expires=0,avg_ttl=0`.
fn write_database(name: &str, value: &str, metrics: &mut RedisMetrics) -> bool {
    let numbers = parse_numbers(value);
    let (Some(keys), Some(expiring)) = (numbers.get("keys"), numbers.get("expires")) else {
        return false;
    };
    let labels = [("db", name)];
    metrics.gauge("db_keys", "Number of keys in the database.", &labels, *keys);
    let help = "Number of keys with an expiry.";
    metrics.gauge("db_keys_expiring", help, &labels, *expiring);
    if let Some(milliseconds) = numbers.get("avg_ttl") {
        let help = "Average TTL of keys with an expiry, in seconds.";
        metrics.gauge("db_avg_ttl_seconds", help, &labels, milliseconds / 1e3);
    }
    // The field names of Redis 7.4 and Valkey 9, respectively.
    let partly = numbers
        .get("subexpiry")
        .or_else(|| numbers.get("keys_with_volatile_items"));
    if let Some(partly) = partly {
        let help = "Number of keys that have expiring fields.";
        metrics.gauge("db_keys_with_expiring_items", help, &labels, *partly);
    }
    // KeyDB.
    if let Some(cached) = numbers.get("cached_keys") {
        let help = "Number of keys cached in memory.";
        metrics.gauge("db_keys_cached", help, &labels, *cached);
    }
    true
}
