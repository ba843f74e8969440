//! Collects from commands other than `INFO`: configuration, slow log, latency and clients.

use super::{
    client::RedisClient,
    info::{InfoReply, write_field},
    metrics::RedisMetrics,
    resp::{RespError, RespReply},
};

/// Exposes selected configuration parameters and returns the number of databases, if the server
/// reports it.
pub(super) async fn collect_settings(
    client: &mut RedisClient,
    command: &str,
    metrics: &mut RedisMetrics<'_>,
) -> Result<Option<i64>, RespError> {
    let settings = client.execute(&[command.as_bytes(), b"GET", b"*"]).await?;
    for name in ["io-threads", "maxclients", "maxmemory", "repl-backlog-size"] {
        if let Some(value) = settings.get(name).and_then(RespReply::number) {
            let metric = format!("config_{}", name.replace('-', "_"));
            metrics.gauge(
                &metric,
                &format!("Value of the {name} configuration parameter."),
                &[],
                value,
            );
        }
    }

    let limits = settings.get("client-output-buffer-limit");
    let limits = limits.and_then(RespReply::text).unwrap_or_default();
    let limits: Vec<&str> = limits.split(' ').collect();
    // "normal 0 0 0 slave 268435456 67108864 60": class, hard limit, soft limit, soft limit
    // duration.
    for of_class in limits.chunks_exact(4) {
        let [class, hard, soft, seconds] = *of_class else {
            continue;
        };
        let bytes = "config_client_output_buffer_limit_bytes";
        let overcome = "config_client_output_buffer_limit_overcome_seconds";
        let help = "Output buffer limit for this client class in bytes.";
        let help_seconds = "How long a client of this class may exceed the soft output buffer limit, in \
             seconds.";
        for (metric, help, limit, value) in [
            (bytes, help, "hard", hard),
            (bytes, help, "soft", soft),
            (overcome, help_seconds, "soft", seconds),
        ] {
            if let Ok(value) = value.parse() {
                metrics.gauge(metric, help, &[("class", class), ("limit", limit)], value);
            }
        }
    }

    Ok(settings
        .get("databases")
        .and_then(RespReply::number)
        .map(|count| count as i64))
}

/// Exposes the length of the slow log and its latest entry.
pub(super) async fn slow_log(
    client: &mut RedisClient,
    metrics: &mut RedisMetrics<'_>,
) -> Result<(), RespError> {
    if let RespReply::Number(length) = client.execute(&[b"SLOWLOG", b"LEN"]).await? {
        let help = "Number of entries in the slow log.";
        metrics.gauge("slowlog_length", help, &[], length as f64);
    }
    let last = client.execute(&[b"SLOWLOG", b"GET", b"1"]).await?;
    let last = last.list().first().map_or(&[][..], RespReply::list);
    let number = |index: usize| {
        last.get(index)
            .and_then(RespReply::number)
            .unwrap_or_default()
    };
    let help = "ID of the latest slow log entry.";
    metrics.gauge("slowlog_last_id", help, &[], number(0));
    let help = "Execution time of the latest slow command in seconds.";
    metrics.gauge(
        "last_slow_execution_duration_seconds",
        help,
        &[],
        number(2) / 1e6,
    );
    Ok(())
}

/// Exposes the latest latency spike of each event.
pub(super) async fn collect_spikes(
    client: &mut RedisClient,
    metrics: &mut RedisMetrics<'_>,
) -> Result<(), RespError> {
    let latest = client.execute(&[b"LATENCY", b"LATEST"]).await?;
    for event in latest.list() {
        let [name, at, milliseconds, ..] = event.list() else {
            continue;
        };
        let (Some(name), Some(at), Some(milliseconds)) =
            (name.text(), at.number(), milliseconds.number())
        else {
            continue;
        };
        let labels = [("event_name", &*name)];
        let help = "Unix time at which the latest latency spike occurred.";
        metrics.gauge("latency_spike_last", help, &labels, at);
        let help = "Duration of the latest latency spike in seconds.";
        metrics.gauge(
            "latency_spike_duration_seconds",
            help,
            &labels,
            milliseconds / 1e3,
        );
    }
    Ok(())
}

/// Exposes a latency histogram per command.
pub(super) async fn collect_latencies(
    client: &mut RedisClient,
    info: &InfoReply,
    metrics: &mut RedisMetrics<'_>,
) -> Result<(), RespError> {
    let all = client.execute(&[b"LATENCY", b"HISTOGRAM"]).await?;
    for (command, about) in all.pairs() {
        let Some(calls) = about.get("calls").and_then(RespReply::number) else {
            continue;
        };
        let buckets = about.get("histogram_usec").map_or(&[][..], RespReply::list);
        let buckets = buckets.chunks_exact(2).filter_map(|pair| {
            let bound = pair[0].number()?;
            let count = pair[1].number()?;
            Some((bound, count))
        });
        metrics.histogram(
            "commands_latencies_usec",
            "Command latency in microseconds.",
            &[("cmd", &command)],
            &buckets.collect::<Vec<_>>(),
            (info.microseconds_of(&command), calls),
        );
    }
    Ok(())
}

/// Exposes the output of `CLUSTER INFO`.
pub(super) async fn collect_cluster(
    client: &mut RedisClient,
    info: &InfoReply,
    metrics: &mut RedisMetrics<'_>,
) -> Result<(), RespError> {
    let state = client.execute(&[b"CLUSTER", b"INFO"]).await?;
    InfoReply::new(state.text().unwrap_or_default()).write_plain(info, metrics);
    Ok(())
}

/// Exposes Tile38's extended server statistics.
pub(super) async fn collect_tile38(
    client: &mut RedisClient,
    metrics: &mut RedisMetrics<'_>,
) -> Result<(), RespError> {
    let server = client.execute(&[b"SERVER", b"EXT"]).await?;
    for (name, value) in server.pairs() {
        let name = if name.starts_with("tile38_") {
            name
        } else {
            format!("tile38_{name}")
        };
        write_field(&name, &value.text().unwrap_or_default(), false, metrics);
    }
    Ok(())
}

/// Exposes metrics for each connected client. `now` is in Unix seconds.
pub(super) async fn collect_clients(
    client: &mut RedisClient,
    with_port: bool,
    now: u64,
    metrics: &mut RedisMetrics<'_>,
) -> Result<(), RespError> {
    let list = client.execute(&[b"CLIENT", b"LIST"]).await?;
    for line in list.text().unwrap_or_default().lines() {
        one_client(line, with_port, now, metrics);
    }
    Ok(())
}

/// Parses a line such as `id=11 addr=127.0.0.1:63508 name= age=6321 idle=6320 flags=N db=0 resp=2`.
fn one_client(line: &str, with_port: bool, now: u64, metrics: &mut RedisMetrics) {
    let get = |name: &str| {
        let mut pairs = line.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.find_map(|(found, value)| (found == name).then_some(value))
    };
    let (Some(id), Some((host, port))) =
        (get("id"), get("addr").and_then(|at| at.rsplit_once(':')))
    else {
        return;
    };
    let text = |name: &str| get(name).unwrap_or_default();
    let mut labels = vec![
        ("id", id),
        ("name", text("name")),
        ("flags", text("flags")),
        ("db", text("db")),
        ("host", host),
    ];
    if with_port {
        labels.push(("port", port));
    }
    let newer = ["user", "resp"].map(|name| (name, text(name)));
    labels.extend(newer.into_iter().filter(|(_, value)| !value.is_empty()));
    metrics.gauge(
        "connected_client_info",
        "Attributes of a connected client.",
        &labels,
        1.0,
    );

    let number = |name: &str| get(name)?.parse::<f64>().ok();
    let since = |name: &str| Some(now as f64 - number(name)?);
    let or_zero = |value: Option<f64>| Some(value.unwrap_or_default());
    for (name, help, value) in [
        (
            "output_buffer_memory_usage_bytes",
            "Memory used by the client's output buffer in bytes.",
            or_zero(number("omem")),
        ),
        (
            "total_memory_consumed_bytes",
            "Total memory used by the client in bytes.",
            or_zero(number("tot-mem")),
        ),
        (
            "created_at_timestamp",
            "Unix time at which the client connected.",
            or_zero(since("age")),
        ),
        (
            "idle_since_timestamp",
            "Unix time of the client's last command.",
            or_zero(since("idle")),
        ),
        (
            "channel_subscriptions_count",
            "Number of channels the client is subscribed to.",
            or_zero(number("sub")),
        ),
        (
            "pattern_matching_subscriptions_count",
            "Number of channel patterns the client is subscribed to.",
            or_zero(number("psub")),
        ),
        (
            "query_buffer_length_bytes",
            "Length of the client's query buffer in bytes.",
            or_zero(number("qbuf")),
        ),
        (
            "query_buffer_free_space_bytes",
            "Free space in the client's query buffer in bytes.",
            or_zero(number("qbuf-free")),
        ),
        (
            "output_buffer_length_bytes",
            "Length of the client's output buffer in bytes.",
            or_zero(number("obl")),
        ),
        (
            "output_list_length",
            "Number of replies queued for the client.",
            or_zero(number("oll")),
        ),
        (
            "shard_channel_subscriptions_count",
            "Number of shard channels the client is subscribed to.",
            number("ssub"),
        ),
        (
            "shard_channel_watched_keys",
            "Number of keys the client is watching.",
            number("watch"),
        ),
    ] {
        if let Some(value) = value {
            let labels = [("id", id), ("name", text("name"))];
            metrics.gauge(&format!("connected_client_{name}"), help, &labels, value);
        }
    }
}
