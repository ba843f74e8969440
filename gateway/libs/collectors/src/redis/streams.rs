//! Collects metrics about Redis streams, their consumer groups and consumers.

use std::collections::BTreeSet;

use super::{
    client::RedisClient,
    metrics::RedisMetrics,
    resp::{RespError, RespReply},
};

/// Collects metrics for each `(database, key)` in `streams`.
pub(super) async fn collect_streams(
    client: &mut RedisClient,
    streams: &BTreeSet<(i64, Vec<u8>)>,
    metrics: &mut RedisMetrics<'_>,
) -> Result<(), RespError> {
    for (database, stream) in streams {
        client.select(*database).await?;
        let Some(info) = run_xinfo(client, &[b"STREAM", stream]).await? else {
            continue;
        };

        let database = format!("db{database}");
        let scrape = String::from_utf8_lossy(stream);
        let labels = [("db", &*database), ("stream", &*scrape)];
        let entry =
            |name: &str| parse_id_time(info.get(name).and_then(|entry| entry.list().first()));

        for (name, help, value) in [
            (
                "stream_length",
                "Number of entries in the stream.",
                read_number(&info, "length"),
            ),
            (
                "stream_radix_tree_keys",
                "Number of keys in the stream's radix tree.",
                read_number(&info, "radix-tree-keys"),
            ),
            (
                "stream_radix_tree_nodes",
                "Number of nodes in the stream's radix tree.",
                read_number(&info, "radix-tree-nodes"),
            ),
            (
                "stream_last_generated_id",
                "Timestamp of the stream's last generated ID in Unix milliseconds.",
                parse_id_time(info.get("last-generated-id")),
            ),
            (
                "stream_groups",
                "Number of consumer groups of the stream.",
                read_number(&info, "groups"),
            ),
            (
                "stream_max_deleted_entry_id",
                "Timestamp of the highest deleted entry ID in Unix milliseconds.",
                parse_id_time(info.get("max-deleted-entry-id")),
            ),
            (
                "stream_first_entry_id",
                "Timestamp of the stream's first entry in Unix milliseconds.",
                entry("first-entry"),
            ),
            (
                "stream_last_entry_id",
                "Timestamp of the stream's last entry in Unix milliseconds.",
                entry("last-entry"),
            ),
        ] {
            metrics.gauge(name, help, &labels, value);
        }
        metrics.counter(
            "stream_entries_added_total",
            "Number of entries added to the stream since its creation.",
            &labels,
            read_number(&info, "entries-added"),
        );

        let groups = run_xinfo(client, &[b"GROUPS", stream]).await?;
        for info in groups.iter().flat_map(RespReply::list) {
            collect_group(client, stream, info, labels, metrics).await?;
        }
    }
    Ok(())
}

async fn collect_group(
    client: &mut RedisClient,
    stream: &[u8],
    info: &RespReply,
    [database, scrape]: [(&str, &str); 2],
    metrics: &mut RedisMetrics<'_>,
) -> Result<(), RespError> {
    let group = info
        .get("name")
        .and_then(RespReply::text)
        .unwrap_or_default();
    let labels = [database, scrape, ("group", &*group)];
    for (name, help, value) in [
        (
            "stream_group_consumers",
            "Number of consumers in the group.",
            read_number(info, "consumers"),
        ),
        (
            "stream_group_messages_pending",
            "Number of entries delivered to the group but not yet acknowledged.",
            read_number(info, "pending"),
        ),
        (
            "stream_group_last_delivered_id",
            "Timestamp of the last entry delivered to the group in Unix milliseconds.",
            parse_id_time(info.get("last-delivered-id")),
        ),
        (
            "stream_group_entries_read",
            "Number of entries the group has read.",
            read_number(info, "entries-read"),
        ),
        (
            "stream_group_lag",
            "Number of entries not yet delivered to the group.",
            read_number(info, "lag"),
        ),
    ] {
        metrics.gauge(name, help, &labels, value);
    }

    let consumers = run_xinfo(client, &[b"CONSUMERS", stream, group.as_bytes()]).await?;
    for info in consumers.iter().flat_map(RespReply::list) {
        let consumer = info
            .get("name")
            .and_then(RespReply::text)
            .unwrap_or_default();
        let labels = [
            database,
            scrape,
            ("group", &*group),
            ("consumer", &*consumer),
        ];
        metrics.gauge(
            "stream_group_consumer_messages_pending",
            "Number of entries delivered to the consumer but not yet acknowledged.",
            &labels,
            read_number(info, "pending"),
        );
        metrics.gauge(
            "stream_group_consumer_idle_seconds",
            "Time since the consumer last attempted a read, in seconds.",
            &labels,
            read_number(info, "idle") / 1e3,
        );
    }
    Ok(())
}

/// Runs an `XINFO` subcommand. Returns `None` if the stream does not exist.
async fn run_xinfo(
    client: &mut RedisClient,
    words: &[&[u8]],
) -> Result<Option<RespReply>, RespError> {
    // The key follows the subcommand, which is where cluster routing expects it.
    let words = [b"XINFO" as &[u8]].into_iter().chain(words.iter().copied());
    let command = words.map(<[u8]>::to_vec).collect();
    let mut replies = client.execute_for_keys(&[command]).await?;
    let reply = replies.pop();
    Ok(reply.filter(|reply| matches!(reply, RespReply::List(_))))
}

fn read_number(info: &RespReply, name: &str) -> f64 {
    info.get(name)
        .and_then(RespReply::number)
        .unwrap_or_default()
}

/// Extracts the timestamp from an ID such as `1638006862416-0`.
fn parse_id_time(reply: Option<&RespReply>) -> f64 {
    let text = reply.and_then(RespReply::text).unwrap_or_default();
    let time = text.split('-').next().unwrap_or_default();
    time.parse().unwrap_or_default()
}
