//! Server statistics from `getDiagnosticData` and related commands.

use std::ops::Add;

use mongodb::bson::{Bson, Document, doc};

use super::{
    ScrapeContext,
    client::ServerRole,
    command,
    error::MongoError,
    fields::{BsonExt, DocumentExt},
    replicas,
    samples::FlattenedSample,
    shards,
};
use protos::prometheus::MetricKind;

/// Lock metrics: metric name, resource, lock mode, and the field that holds the value.
const LOCKS: [(&str, &str, &str, &str); 8] = [
    (
        "acquireCount",
        "ParallelBatchWriterMode",
        "r",
        "acquireCount",
    ),
    (
        "acquireCount",
        "ReplicationStateTransition",
        "w",
        "acquireCount",
    ),
    (
        "acquireWaitCount",
        "ReplicationStateTransition",
        "W",
        "acquireCount",
    ),
    (
        "timeAcquiringMicros",
        "ReplicationStateTransition",
        "w",
        "timeAcquiringMicros",
    ),
    ("acquireCount", "Global", "r", "acquireCount"),
    ("acquireCount", "Global", "w", "acquireCount"),
    ("acquireCount", "Global", "W", "acquireCount"),
    (
        "acquireCount",
        "ParallelBatchWriterMode",
        "w",
        "acquireCount",
    ),
];

/// Legacy metrics that are the sum of two current fields.
const SUMS: [(&str, &str, [&[&str]; 2]); 2] = [
    (
        "mongod_locks_time_acquiring_global_microseconds_total",
        "Time spent waiting for the global lock, in microseconds.",
        [
            &["locks", "Global", "timeAcquiringMicros", "r"],
            &["locks", "Global", "timeAcquiringMicros", "w"],
        ],
    ),
    (
        "mongod_wiredtiger_cache_evicted_total",
        "Number of pages evicted from the cache.",
        [
            &["wiredTiger", "cache", "modified pages evicted"],
            &["wiredTiger", "cache", "unmodified pages evicted"],
        ],
    ),
];

/// Writes all server statistics. Falls back to `serverStatus` if diagnostic data is disabled or not
/// permitted.
pub(super) async fn all(look: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let role = look.server.role();
    let told = match look.server.run("admin", command("getDiagnosticData")).await {
        Ok(mut answer) => Ok(data(&mut answer)),
        Err(why) => {
            let status = look.server.run("admin", command("serverStatus")).await;
            let status = status.map(|status| doc! { "serverStatus": status });
            status.map_err(|_| why)
        }
    };
    // Arbiters reject both commands.
    let told = match (told, role) {
        (Err(_), ServerRole::Arbiter) => Ok(Document::new()),
        (told, _) => told,
    };
    if let Ok(told) = &told {
        counts(look, told).await;
    }
    version(look).await;
    if look.options.has_old_names {
        match role {
            ServerRole::Arbiter => replicas::arbiter(look),
            ServerRole::Mongos => shards::summary(look).await,
            ServerRole::Mongod => {}
        }
    }
    told.map(drop)
}

/// Extracts the data from a `getDiagnosticData` response.
fn data(answer: &mut Document) -> Document {
    let Some(Bson::Document(data)) = answer.remove("data") else {
        return Document::new();
    };
    if !data.contains_key("common") {
        return data;
    }
    // Since version 8, the data is split into sections.
    let mut merged = Document::new();
    for (_, section) in data {
        if let Bson::Document(section) = section {
            merge(&mut merged, section);
        }
    }
    merged
}

/// Adds the fields that `target` lacks, at any depth.
fn merge(target: &mut Document, source: Document) {
    for (name, value) in source {
        match (target.get_mut(&name), value) {
            (Some(Bson::Document(target)), Bson::Document(source)) => merge(target, source),
            (Some(_), _) => {}
            (None, value) => {
                target.insert(name, value);
            }
        }
    }
}

async fn counts(look: &mut ScrapeContext<'_, '_>, told: &Document) {
    let labels = look.labels.clone();
    look.samples.document("", told, &labels);
    let status = |path: &[&str]| told.at(&[&["serverStatus"], path].concat());
    for (metric, resource, mode, place) in LOCKS {
        let found = status(&["locks", resource, place, mode]);
        if let Some(value) = found.and_then(Bson::number) {
            look.samples.write(FlattenedSample {
                name: format!("mongodb_ss_locks_{metric}"),
                help: format!("serverStatus.locks, {metric}"),
                kind: MetricKind::Unknown,
                labels: vec![
                    ("lock_mode", mode.to_owned()),
                    ("resource", resource.to_owned()),
                ],
                value,
            });
        }
    }
    encryption(look).await;
    if !look.options.has_old_names {
        return;
    }
    for (name, help, paths) in SUMS {
        let found = paths.map(|path| status(path)?.number());
        // Arbiters do not report these fields.
        if let Some(sum) = found.into_iter().flatten().reduce(Add::add) {
            look.samples.gauge(name, help, Vec::new(), sum);
        }
    }
    if look.server.role() == ServerRole::Mongos {
        return;
    }
    if let Some(engine) = status(&["storageEngine", "name"]).and_then(Bson::as_str) {
        let labels = vec![("engine", engine.to_owned())];
        let help = "Storage engine of the server.";
        look.samples
            .gauge("mongod_storage_engine", help, labels, 1.0);
    }
    if look.server.role() == ServerRole::Mongod {
        replicas::state(look, told).await;
    }
}

/// Writes whether encryption at rest is enabled, a feature of Percona Server.
async fn encryption(look: &mut ScrapeContext<'_, '_>) {
    let options = look.server.run("admin", command("getCmdLineOpts")).await;
    let options = options.unwrap_or_default();
    let security = |name| options.at(&["parsed", "security", name]);
    if security("enableEncryption").is_none() {
        return;
    }
    let kinds = [
        ("encryptionKeyFile", "localKeyFile"),
        ("vault", "vault"),
        ("kmip", "kmip"),
    ];
    let kind = kinds
        .into_iter()
        .find_map(|(name, kind)| security(name).map(|_| kind));
    let labels = vec![("type", kind.unwrap_or_default().to_owned())];
    let help = "Whether encryption at rest is enabled, and its key source.";
    look.samples
        .gauge("security_encryption_enabled", help, labels, 1.0);
}

async fn version(look: &mut ScrapeContext<'_, '_>) {
    let built = look.server.run("admin", command("buildInfo")).await;
    let Ok(built) = built else {
        return;
    };
    let is_enterprise = match built.get("modules") {
        Some(Bson::Array(modules)) => modules.first().and_then(Bson::as_str) == Some("enterprise"),
        _ => false,
    };
    let labels = vec![
        ("mongodb", built.text(&["version"]).to_owned()),
        (
            "edition",
            if is_enterprise {
                "Enterprise"
            } else {
                "Community"
            }
            .to_owned(),
        ),
        (
            "vendor",
            match built.text(&["psmdbVersion"]) {
                "" => "MongoDB",
                _ => "Percona",
            }
            .to_owned(),
        ),
    ];
    look.samples.gauge(
        "version_info",
        "Version and edition of the server.",
        labels,
        1.0,
    );
}

/// Writes the feature compatibility version.
pub(super) async fn compatibility(look: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let command = doc! { "getParameter": 1, "featureCompatibilityVersion": 1 };
    let answer = look.server.run("admin", command).await?;
    let version = answer.text(&["featureCompatibilityVersion", "version"]);
    if let Ok(number) = version.parse() {
        let labels = vec![("version", version.to_owned())];
        let help = "Feature compatibility version.";
        let name = "fcv_feature_compatibility_version";
        look.samples.gauge(name, help, labels, number);
    }
    Ok(())
}

/// Writes long-running operations.
pub(super) async fn operations(look: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    let slow = look.options.slow_operations.unwrap_or_default();
    let slow = i64::try_from(slow.as_micros()).unwrap_or(i64::MAX);
    let command = doc! {
        "currentOp": true,
        "active": true,
        "microsecs_running": { "$exists": true, "$gte": slow },
        "op": { "$ne": "" },
        "ns": { "$ne": "", "$not": { "$regex": "^admin.*|^local.*" } },
    };
    let answer = look.server.run("admin", command).await?;
    for operation in answer.documents(&["inprog"]) {
        let text = |name: &str| operation.text(&[name]).to_owned();
        let place = text("ns");
        let (database, collection) = place.split_once('.').unwrap_or((&place, ""));
        let id = match operation.get("opid") {
            // In a sharded cluster, the ID is a string prefixed with the shard name.
            Some(Bson::String(id)) => id.clone(),
            id => id.and_then(Bson::number).unwrap_or_default().to_string(),
        };
        let more = [
            ("opid", &*id),
            ("op", operation.text(&["op"])),
            ("desc", operation.text(&["desc"])),
            ("database", database),
            ("collection", collection),
            ("ns", &place),
        ];
        let labels = look.labels_with(&more);
        let help = "Running time of the operation, in microseconds.";
        let running = operation.number(&["microsecs_running"]);
        look.samples
            .gauge("currentop_query_uptime", help, labels, running);
    }
    Ok(())
}
