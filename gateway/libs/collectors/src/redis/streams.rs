//! Streams, their groups, and who reads them.

use std::collections::BTreeSet;

use super::{
    client::Client,
    metrics::Metrics,
    resp::{Error, Reply},
};

/// Looks at streams.
pub(super) async fn collect(
    client: &mut Client,
    streams: &BTreeSet<(i64, Vec<u8>)>,
    metrics: &mut Metrics<'_>,
) -> Result<(), Error> {
    for (database, stream) in streams {
        client.select(*database).await?;
        let Some(about) = xinfo(client, &[b"STREAM", stream]).await? else {
            continue;
        };
        let (database, shown) = (format!("db{database}"), String::from_utf8_lossy(stream));
        let labels = [("db", &*database), ("stream", &*shown)];
        let entry = |name: &str| id(about.get(name).and_then(|entry| entry.list().first()));
        for (name, help, value) in [
            (
                "stream_length",
                "Entries of a stream.",
                number(&about, "length"),
            ),
            (
                "stream_radix_tree_keys",
                "Keys of the tree that a stream is.",
                number(&about, "radix-tree-keys"),
            ),
            (
                "stream_radix_tree_nodes",
                "Nodes of the tree that a stream is.",
                number(&about, "radix-tree-nodes"),
            ),
            (
                "stream_last_generated_id",
                "When a stream last got an entry, in milliseconds since 1970.",
                id(about.get("last-generated-id")),
            ),
            (
                "stream_groups",
                "Groups that read a stream.",
                number(&about, "groups"),
            ),
            (
                "stream_max_deleted_entry_id",
                "When the youngest entry came that was deleted, in milliseconds since 1970.",
                id(about.get("max-deleted-entry-id")),
            ),
            (
                "stream_first_entry_id",
                "When a stream's first entry came, in milliseconds since 1970.",
                entry("first-entry"),
            ),
            (
                "stream_last_entry_id",
                "When a stream's last entry came, in milliseconds since 1970.",
                entry("last-entry"),
            ),
        ] {
            metrics.gauge(name, help, &labels, value);
        }
        let groups = xinfo(client, &[b"GROUPS", stream]).await?;
        for about in groups.iter().flat_map(Reply::list) {
            group(client, stream, about, labels, metrics).await?;
        }
    }
    Ok(())
}

async fn group(
    client: &mut Client,
    stream: &[u8],
    about: &Reply,
    [database, shown]: [(&str, &str); 2],
    metrics: &mut Metrics<'_>,
) -> Result<(), Error> {
    let group = about.get("name").and_then(Reply::text).unwrap_or_default();
    let labels = [database, shown, ("group", &*group)];
    for (name, help, value) in [
        (
            "stream_group_consumers",
            "Who reads for a group.",
            number(about, "consumers"),
        ),
        (
            "stream_group_messages_pending",
            "Entries that a group has got and not acknowledged.",
            number(about, "pending"),
        ),
        (
            "stream_group_last_delivered_id",
            "When the entry came that a group got last, in milliseconds since 1970.",
            id(about.get("last-delivered-id")),
        ),
        (
            "stream_group_entries_read",
            "Entries that a group has got so far.",
            number(about, "entries-read"),
        ),
        (
            "stream_group_lag",
            "Entries that a group has still to get.",
            number(about, "lag"),
        ),
    ] {
        metrics.gauge(name, help, &labels, value);
    }
    let consumers = xinfo(client, &[b"CONSUMERS", stream, group.as_bytes()]).await?;
    for about in consumers.iter().flat_map(Reply::list) {
        let consumer = about.get("name").and_then(Reply::text).unwrap_or_default();
        let labels = [
            database,
            shown,
            ("group", &*group),
            ("consumer", &*consumer),
        ];
        metrics.gauge(
            "stream_group_consumer_messages_pending",
            "Entries that a consumer has got and not acknowledged.",
            &labels,
            number(about, "pending"),
        );
        metrics.gauge(
            "stream_group_consumer_idle_seconds",
            "Seconds since a consumer last tried to read.",
            &labels,
            number(about, "idle") / 1e3,
        );
    }
    Ok(())
}

/// What is known of a stream; nothing if there is none.
async fn xinfo(client: &mut Client, words: &[&[u8]]) -> Result<Option<Reply>, Error> {
    // The key stands behind the name of the part, where a cluster looks for it, too.
    let words = [b"XINFO" as &[u8]].into_iter().chain(words.iter().copied());
    let command = words.map(<[u8]>::to_vec).collect();
    let mut replies = client.ask_for_keys(&[command]).await?;
    let reply = replies.pop();
    Ok(reply.filter(|reply| matches!(reply, Reply::List(_))))
}

fn number(about: &Reply, name: &str) -> f64 {
    about.get(name).and_then(Reply::number).unwrap_or_default()
}

/// The time in an id such as `1638006862416-0`.
fn id(reply: Option<&Reply>) -> f64 {
    let text = reply.and_then(Reply::text).unwrap_or_default();
    let time = text.split('-').next().unwrap_or_default();
    time.parse().unwrap_or_default()
}
