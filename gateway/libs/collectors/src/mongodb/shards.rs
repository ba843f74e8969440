//! Sharding metrics, collected from mongos.

use std::time::{Duration, SystemTime};

use mongodb::bson::{Bson, DateTime, Document, doc};

use super::{
    ScrapeContext, build_command, client::build_stage, error::MongoError, fields::DocumentExt,
};

/// Time window for counting changelog events.
const CHANGES: Duration = Duration::from_secs(600);

fn count_by(key: impl Into<Bson>) -> Bson {
    let one = doc! { "$sum": 1 };
    let group = doc! { "_id": key.into(), "count": one };
    build_stage("$group", group)
}

/// Writes the chunk distribution.
pub(super) async fn collect_chunks(context: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let chunks = ("config", "chunks");
    let all = context.server.count(chunks, Document::new()).await?;
    let help = "Number of chunks in the cluster.";
    context
        .samples
        .gauge("mongos_sharding_chunks_total", help, Vec::new(), all);
    let by_shard = vec![count_by("$shard")];
    for document in context.server.aggregate(chunks, by_shard).await? {
        let labels = vec![("shard", document.text(&["_id"]).to_owned())];
        let help = "Number of chunks on the shard.";
        let name = "mongos_sharding_shard_chunks_total";
        context
            .samples
            .gauge(name, help, labels, document.number(&["count"]));
    }

    let find = doc! { "find": "collections", "filter": {} };
    for collection in context.server.all("config", find).await? {
        // Since version 5, chunks refer to their collection by UUID.
        let key = match (collection.get("timestamp"), collection.get("uuid")) {
            (Some(_), Some(id)) => doc! { "uuid": id.clone() },
            _ => doc! { "ns": collection.text(&["_id"]) },
        };
        let namespace = collection.text(&["_id"]);
        let (database, name) = namespace.split_once('.').unwrap_or((namespace, ""));
        let steps = vec![build_stage("$match", key), count_by("$shard")];
        for document in context.server.aggregate(chunks, steps).await? {
            let labels = vec![
                ("database", database.to_owned()),
                ("collection", name.to_owned()),
                ("shard", document.text(&["_id"]).to_owned()),
            ];
            let count = doc! { "count": document.number(&["count"]) };
            context
                .samples
                .document("shards collection chunks", &count, &labels);
        }
    }
    Ok(())
}

/// Writes the legacy sharding metrics that the user is permitted to read.
pub(super) async fn collect_summary(context: &mut ScrapeContext<'_, '_>) {
    let is = |name: &str, value: bool| doc! { name: value };
    let kind = |kind: &str| vec![("type", kind.to_owned())];
    for (name, help, labels, collection, filter) in [
        (
            "databases_total",
            "Number of databases, by whether sharding is enabled.",
            kind("partitioned"),
            "databases",
            is("partitioned", true),
        ),
        (
            "databases_total",
            "Number of databases, by whether sharding is enabled.",
            kind("unpartitioned"),
            "databases",
            is("partitioned", false),
        ),
        (
            "collections_total",
            "Number of sharded collections.",
            Vec::new(),
            "collections",
            // Since version 5, dropped collections are not listed at all.
            doc! { "dropped": { "$ne": true } },
        ),
        (
            "shards_total",
            "Shards.",
            Vec::new(),
            "shards",
            Document::new(),
        ),
        (
            "shards_draining_total",
            "Number of draining shards.",
            Vec::new(),
            "shards",
            is("draining", true),
        ),
    ] {
        if let Ok(count) = context.server.count(("config", collection), filter).await {
            let name = format!("mongos_sharding_{name}");
            context.samples.gauge(&name, help, labels, count);
        }
    }

    if let Ok(balancer) = context
        .server
        .run("admin", build_command("balancerStatus"))
        .await
    {
        let is_on = f64::from(u8::from(balancer.text(&["mode"]) == "full"));
        let help = "Whether the balancer is enabled.";
        context
            .samples
            .gauge("mongos_sharding_balancer_enabled", help, Vec::new(), is_on);
        // Upstream reports 1 while the balancer is idle, and alerts rely on that.
        let rests = balancer.get("inBalancerRound") != Some(&Bson::Boolean(true));
        let help = "0 during a balancer round, otherwise 1.";
        let name = "mongos_sharding_chunks_is_balancer_running";
        context
            .samples
            .gauge(name, help, Vec::new(), f64::from(u8::from(rests)));
    }

    collect_changes(context).await;
    collect_databases(context).await;
}

async fn collect_changes(context: &mut ScrapeContext<'_, '_>) {
    let since = DateTime::from_system_time(SystemTime::now() - CHANGES);
    let recent = doc! { "$gt": since };
    let key = doc! { "event": "$what", "note": "$details.note" };
    let steps = vec![
        build_stage("$match", doc! { "time": recent }),
        count_by(key),
    ];
    let document = context
        .server
        .aggregate(("config", "changelog"), steps)
        .await;
    for change in document.unwrap_or_default() {
        let event = match change.text(&["_id", "note"]) {
            "" => change.text(&["_id", "event"]).to_owned(),
            note => format!("{}.{note}", change.text(&["_id", "event"])),
        };
        let help = "Number of changelog events in the last ten minutes.";
        let name = "mongos_sharding_changelog_10min_total";
        let count = change.number(&["count"]);
        context
            .samples
            .gauge(name, help, vec![("event", event)], count);
    }
}

/// Writes the size of each database on each shard.
async fn collect_databases(context: &mut ScrapeContext<'_, '_>) {
    let listed = doc! { "listDatabases": 1, "nameOnly": true };
    let listed = context
        .server
        .run("admin", listed)
        .await
        .unwrap_or_default();
    for database in listed.documents(&["databases"]) {
        let command = doc! { "dbStats": 1, "scale": 1 };
        let stats = context.server.run(database.text(&["name"]), command).await;
        let stats = stats.unwrap_or_default();
        let shards = stats.get("raw").and_then(Bson::as_document);

        for (shard, stats) in shards.into_iter().flat_map(Document::iter) {
            let Some(stats) = stats.as_document() else {
                continue;
            };
            let shard = shard.split('/').next().unwrap_or_default();
            let labels = vec![
                ("db", stats.text(&["db"]).to_owned()),
                ("shard", shard.to_owned()),
            ];
            for (field, name, help) in [
                (
                    "dataSize",
                    "data_size_bytes",
                    "Data size of the database on the shard, in bytes.",
                ),
                (
                    "indexes",
                    "indexes_total",
                    "Number of indexes of the database on the shard.",
                ),
                (
                    "indexSize",
                    "index_size_bytes",
                    "Index size of the database on the shard, in bytes.",
                ),
                (
                    "collections",
                    "collections_total",
                    "Number of collections of the database on the shard.",
                ),
            ] {
                let name = format!("mongos_db_{name}");
                let value = stats.number(&[field]);
                context.samples.gauge(&name, help, labels.clone(), value);
            }
        }
    }
}
