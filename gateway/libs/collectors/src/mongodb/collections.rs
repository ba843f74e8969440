//! Size and usage metrics of databases, collections and indexes.

use std::time::{Duration, SystemTime};

use mongodb::bson::{Bson, DateTime, Document, doc};

use super::{
    ScrapeContext, build_command,
    client::build_stage,
    error::MongoError,
    fields::{BsonExt, DocumentExt},
};

/// System databases, whose collections are skipped.
const OWN: [&str; 3] = ["admin", "config", "local"];

/// Time window for counting slow operations.
const PROFILED: Duration = Duration::from_secs(30);

/// Lists the databases that the user can access.
async fn list_databases(context: &mut ScrapeContext<'_, '_>) -> Result<Vec<String>, MongoError> {
    let command = doc! { "listDatabases": 1, "nameOnly": true, "authorizedDatabases": true };
    let response = context.server.run("admin", command).await?;
    let found = response.documents(&["databases"]).into_iter();
    Ok(found.map(|it| it.text(&["name"]).to_owned()).collect())
}

/// Lists all collections with their databases. Views are skipped because they have no size.
async fn list_collections(
    context: &mut ScrapeContext<'_, '_>,
) -> Result<Vec<(String, String)>, MongoError> {
    let mut all = Vec::new();
    for database in list_databases(context).await? {
        if OWN.contains(&&*database) {
            continue;
        }
        let kinds = vec!["collection", "timeseries"];
        let kinds = doc! { "$in": kinds };
        let command = doc! {
            "listCollections": 1,
            "filter": { "type": kinds },
            "nameOnly": true,
            "authorizedCollections": true,
        };
        let found = context.server.all(&database, command).await?;
        let found = found.iter().map(|it| it.text(&["name"]).to_owned());
        let found = found.filter(|name| !name.starts_with("system."));
        all.extend(found.map(|name| (database.clone(), name)));
    }
    Ok(all)
}

/// Writes database sizes.
pub(super) async fn collect_databases(
    context: &mut ScrapeContext<'_, '_>,
) -> Result<(), MongoError> {
    let mut failed = None;
    for database in list_databases(context).await? {
        let mut command = doc! { "dbStats": 1, "scale": 1 };
        if context.options.free_storage {
            command.insert("freeStorage", 1);
        }
        match context.server.run(&database, command).await {
            Ok(stats) => {
                let labels = context.labels_with(&[("database", &database)]);
                context.samples.document("dbstats", &stats, &labels);
            }
            Err(error) => {
                failed = Some(MongoError::Namespace {
                    name: database,
                    source: Box::new(error),
                })
            }
        }
    }
    failed.map_or(Ok(()), Err)
}

/// Writes the size and latency of each collection.
pub(super) async fn collect_sizes(context: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let latency = doc! { "histograms": false };
    let specification = doc! { "latencyStats": latency, "storageStats": { "scale": 1 } };
    // These fields have hundreds of values per collection and index.
    let without = doc! { "storageStats.wiredTiger": 0, "storageStats.indexDetails": 0 };
    let steps = vec![
        build_stage("$collStats", specification),
        build_stage("$project", without),
    ];
    aggregate_each(context, &steps, |context, labels, found| {
        let mut labels = context.labels_with(&labels);
        if let Some(shard) = found.get("shard").and_then(Bson::as_str) {
            labels.push(("shard", shard.to_owned()));
        }
        context.samples.new_document("collstats", found, &labels);
    })
    .await
}

/// Writes index usage.
pub(super) async fn collect_indexes(context: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let steps = vec![build_stage("$indexStats", Document::new())];
    aggregate_each(context, &steps, |context, labels, found| {
        let uses = doc! { "ops": found.number(&["accesses", "ops"]) };
        let mut fields = doc! { "accesses": uses };
        if let Some(is_building) = found.get("building").and_then(Bson::number) {
            fields.insert("building", is_building);
        }
        let [database, collection] = labels;
        let key = ("key_name", found.text(&["name"]));
        let labels = context.labels_with(&[database, collection, key]);
        context.samples.new_document("indexstats", &fields, &labels);
    })
    .await
}

/// Runs an aggregation on each collection and writes the results.
async fn aggregate_each(
    context: &mut ScrapeContext<'_, '_>,
    steps: &[Bson],
    write: impl Fn(&mut ScrapeContext<'_, '_>, [(&'static str, &str); 2], &Document),
) -> Result<(), MongoError> {
    let mut failed = None;
    for (database, collection) in list_collections(context).await? {
        let namespace = (&*database, &*collection);
        match context.server.aggregate(namespace, steps.to_vec()).await {
            Ok(found) => {
                let labels = [("database", &*database), ("collection", &*collection)];
                for found in &found {
                    write(context, labels, found);
                }
            }
            Err(error) => {
                failed = Some(MongoError::Namespace {
                    name: format!("{database}.{collection}"),
                    source: Box::new(error),
                })
            }
        }
    }
    failed.map_or(Ok(()), Err)
}

/// Writes the time spent on each collection.
pub(super) async fn collect_top(context: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let response = context.server.run("admin", build_command("top")).await?;
    let totals = response.get("totals").and_then(Bson::as_document);
    for (namespace, usage) in totals.into_iter().flat_map(Document::iter) {
        // Skip the `note` field.
        let Some(usage) = usage.as_document() else {
            continue;
        };
        let (database, collection) = namespace.split_once('.').unwrap_or((namespace, ""));
        let labels = context.labels_with(&[("database", database), ("collection", collection)]);
        context.samples.new_document("top", usage, &labels);
    }
    Ok(())
}

/// Writes the number of profiled slow operations in each database.
pub(super) async fn collect_profile(context: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let since = DateTime::from_system_time(SystemTime::now() - PROFILED);
    for database in list_databases(context).await? {
        let recent = doc! { "$gte": since };
        let recent = doc! { "ts": recent };
        let namespace = (&*database, "system.profile");
        let count = context.server.count(namespace, recent).await?;
        let labels = context.labels_with(&[("database", &database)]);
        let count = doc! { "count": count };
        context
            .samples
            .document("profile_slow_query", &count, &labels);
    }
    Ok(())
}
