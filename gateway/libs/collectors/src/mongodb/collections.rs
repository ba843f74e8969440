//! Size and usage metrics of databases, collections and indexes.

use std::time::{Duration, SystemTime};

use mongodb::bson::{Bson, DateTime, Document, doc};

use super::{
    ScrapeContext,
    client::step,
    command,
    error::MongoError,
    fields::{BsonExt, DocumentExt},
};

/// System databases, whose collections are skipped.
const OWN: [&str; 3] = ["admin", "config", "local"];

/// Time window for counting slow operations.
const PROFILED: Duration = Duration::from_secs(30);

/// Lists the databases that the user can access.
async fn names(look: &mut ScrapeContext<'_, '_>) -> Result<Vec<String>, MongoError> {
    let command = doc! { "listDatabases": 1, "nameOnly": true, "authorizedDatabases": true };
    let answer = look.server.run("admin", command).await?;
    let found = answer.documents(&["databases"]).into_iter();
    Ok(found.map(|it| it.text(&["name"]).to_owned()).collect())
}

/// Lists all collections with their databases. Views are skipped because they have no size.
async fn all(look: &mut ScrapeContext<'_, '_>) -> Result<Vec<(String, String)>, MongoError> {
    let mut all = Vec::new();
    for database in names(look).await? {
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
        let found = look.server.all(&database, command).await?;
        let found = found.iter().map(|it| it.text(&["name"]).to_owned());
        let found = found.filter(|name| !name.starts_with("system."));
        all.extend(found.map(|name| (database.clone(), name)));
    }
    Ok(all)
}

/// Writes database sizes.
pub(super) async fn databases(look: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let mut failed = None;
    for database in names(look).await? {
        let mut command = doc! { "dbStats": 1, "scale": 1 };
        if look.options.free_storage {
            command.insert("freeStorage", 1);
        }
        match look.server.run(&database, command).await {
            Ok(stats) => {
                let labels = look.labels_with(&[("database", &database)]);
                look.samples.document("dbstats", &stats, &labels);
            }
            Err(why) => {
                failed = Some(MongoError::Namespace {
                    name: database,
                    source: Box::new(why),
                })
            }
        }
    }
    failed.map_or(Ok(()), Err)
}

/// Writes the size and latency of each collection.
pub(super) async fn sizes(look: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let latency = doc! { "histograms": false };
    let what = doc! { "latencyStats": latency, "storageStats": { "scale": 1 } };
    // These fields have hundreds of values per collection and index.
    let without = doc! { "storageStats.wiredTiger": 0, "storageStats.indexDetails": 0 };
    let steps = vec![step("$collStats", what), step("$project", without)];
    each(look, &steps, |look, labels, found| {
        let mut labels = look.labels_with(&labels);
        if let Some(shard) = found.get("shard").and_then(Bson::as_str) {
            labels.push(("shard", shard.to_owned()));
        }
        look.samples.new_document("collstats", found, &labels);
    })
    .await
}

/// Writes index usage.
pub(super) async fn indexes(look: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let steps = vec![step("$indexStats", Document::new())];
    each(look, &steps, |look, labels, found| {
        let uses = doc! { "ops": found.number(&["accesses", "ops"]) };
        let mut shown = doc! { "accesses": uses };
        if let Some(is_building) = found.get("building").and_then(Bson::number) {
            shown.insert("building", is_building);
        }
        let [database, collection] = labels;
        let key = ("key_name", found.text(&["name"]));
        let labels = look.labels_with(&[database, collection, key]);
        look.samples.new_document("indexstats", &shown, &labels);
    })
    .await
}

/// Runs an aggregation on each collection and writes the results.
async fn each(
    look: &mut ScrapeContext<'_, '_>,
    steps: &[Bson],
    show: impl Fn(&mut ScrapeContext<'_, '_>, [(&'static str, &str); 2], &Document),
) -> Result<(), MongoError> {
    let mut failed = None;
    for (database, collection) in all(look).await? {
        let place = (&*database, &*collection);
        match look.server.aggregate(place, steps.to_vec()).await {
            Ok(found) => {
                let labels = [("database", &*database), ("collection", &*collection)];
                for found in &found {
                    show(look, labels, found);
                }
            }
            Err(why) => {
                failed = Some(MongoError::Namespace {
                    name: format!("{database}.{collection}"),
                    source: Box::new(why),
                })
            }
        }
    }
    failed.map_or(Ok(()), Err)
}

/// Writes the time spent on each collection.
pub(super) async fn top(look: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let answer = look.server.run("admin", command("top")).await?;
    let totals = answer.get("totals").and_then(Bson::as_document);
    for (place, used) in totals.into_iter().flat_map(Document::iter) {
        // Skip the `note` field.
        let Some(used) = used.as_document() else {
            continue;
        };
        let (database, collection) = place.split_once('.').unwrap_or((place, ""));
        let labels = look.labels_with(&[("database", database), ("collection", collection)]);
        look.samples.new_document("top", used, &labels);
    }
    Ok(())
}

/// Writes the number of profiled slow operations in each database.
pub(super) async fn profile(look: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let since = DateTime::from_system_time(SystemTime::now() - PROFILED);
    for database in names(look).await? {
        let recent = doc! { "$gte": since };
        let recent = doc! { "ts": recent };
        let place = (&*database, "system.profile");
        let count = look.server.count(place, recent).await?;
        let labels = look.labels_with(&[("database", &database)]);
        let count = doc! { "count": count };
        look.samples.document("profile_slow_query", &count, &labels);
    }
    Ok(())
}
