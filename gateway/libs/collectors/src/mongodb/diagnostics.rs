//! Server statistics from `getDiagnosticData` and related commands.

use std::ops::Add;

use mongodb::bson::{Bson, Document, doc};

use super::{
    ScrapeContext, build_command,
    client::ServerRole,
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
pub(super) async fn collect_diagnostics(
    context: &mut ScrapeContext<'_, '_>,
) -> Result<(), MongoError> {
    let role = context.server.role();
    let diagnostics = match context
        .server
        .run("admin", build_command("getDiagnosticData"))
        .await
    {
        Ok(mut response) => Ok(take_diagnostics(&mut response)),
        Err(error) => {
            let status = context
                .server
                .run("admin", build_command("serverStatus"))
                .await;
            let status = status.map(|status| doc! { "serverStatus": status });
            status.map_err(|_| error)
        }
    };
    // Arbiters reject both commands.
    let diagnostics = match (diagnostics, role) {
        (Err(_), ServerRole::Arbiter) => Ok(Document::new()),
        (diagnostics, _) => diagnostics,
    };

    if let Ok(diagnostics) = &diagnostics {
        write_diagnostics(context, diagnostics).await;
    }
    collect_version(context).await;

    if context.options.has_old_names {
        match role {
            ServerRole::Arbiter => replicas::write_arbiter(context),
            ServerRole::Mongos => shards::collect_summary(context).await,
            ServerRole::Mongod => {}
        }
    }
    diagnostics.map(drop)
}

/// Extracts the data from a `getDiagnosticData` response.
fn take_diagnostics(response: &mut Document) -> Document {
    let Some(Bson::Document(data)) = response.remove("data") else {
        return Document::new();
    };
    if !data.contains_key("common") {
        return data;
    }
    // Since version 8, the data is split into sections.
    let mut merged = Document::new();
    for (_, section) in data {
        if let Bson::Document(section) = section {
            merge_missing(&mut merged, section);
        }
    }
    merged
}

/// Adds the fields that `target` lacks, at any depth.
fn merge_missing(target: &mut Document, source: Document) {
    for (name, value) in source {
        match (target.get_mut(&name), value) {
            (Some(Bson::Document(target)), Bson::Document(source)) => merge_missing(target, source),
            (Some(_), _) => {}
            (None, value) => {
                target.insert(name, value);
            }
        }
    }
}

async fn write_diagnostics(context: &mut ScrapeContext<'_, '_>, diagnostics: &Document) {
    let labels = context.labels.clone();
    context.samples.document("", diagnostics, &labels);
    let status = |path: &[&str]| diagnostics.at(&[&["serverStatus"], path].concat());

    for (metric, resource, mode, statistic) in LOCKS {
        let found = status(&["locks", resource, statistic, mode]);
        if let Some(value) = found.and_then(Bson::number) {
            context.samples.write(FlattenedSample {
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

    collect_encryption(context).await;

    if !context.options.has_old_names {
        return;
    }
    for (name, help, paths) in SUMS {
        let found = paths.map(|path| status(path)?.number());
        // Arbiters do not report these fields.
        if let Some(sum) = found.into_iter().flatten().reduce(Add::add) {
            context.samples.gauge(name, help, Vec::new(), sum);
        }
    }

    if context.server.role() == ServerRole::Mongos {
        return;
    }
    if let Some(engine) = status(&["storageEngine", "name"]).and_then(Bson::as_str) {
        let labels = vec![("engine", engine.to_owned())];
        let help = "Storage engine of the server.";
        context
            .samples
            .gauge("mongod_storage_engine", help, labels, 1.0);
    }
    if context.server.role() == ServerRole::Mongod {
        replicas::collect_state(context, diagnostics).await;
    }
}

/// Writes whether encryption at rest is enabled, a feature of Percona Server.
async fn collect_encryption(context: &mut ScrapeContext<'_, '_>) {
    let options = context
        .server
        .run("admin", build_command("getCmdLineOpts"))
        .await;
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
    context
        .samples
        .gauge("security_encryption_enabled", help, labels, 1.0);
}

async fn collect_version(context: &mut ScrapeContext<'_, '_>) {
    let build_info = context
        .server
        .run("admin", build_command("buildInfo"))
        .await;
    let Ok(build_info) = build_info else {
        return;
    };

    let is_enterprise = match build_info.get("modules") {
        Some(Bson::Array(modules)) => modules.first().and_then(Bson::as_str) == Some("enterprise"),
        _ => false,
    };
    let labels = vec![
        ("mongodb", build_info.text(&["version"]).to_owned()),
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
            match build_info.text(&["psmdbVersion"]) {
                "" => "MongoDB",
                _ => "Percona",
            }
            .to_owned(),
        ),
    ];

    context.samples.gauge(
        "version_info",
        "Version and edition of the server.",
        labels,
        1.0,
    );
}

/// Writes the feature compatibility version.
pub(super) async fn collect_compatibility(
    context: &mut ScrapeContext<'_, '_>,
) -> Result<(), MongoError> {
    let command = doc! { "getParameter": 1, "featureCompatibilityVersion": 1 };
    let response = context.server.run("admin", command).await?;
    let version = response.text(&["featureCompatibilityVersion", "version"]);
    if let Ok(number) = version.parse() {
        let labels = vec![("version", version.to_owned())];
        let help = "Feature compatibility version.";
        let name = "fcv_feature_compatibility_version";
        context.samples.gauge(name, help, labels, number);
    }
    Ok(())
}

/// Writes long-running operations.
pub(super) async fn collect_operations(
    context: &mut ScrapeContext<'_, '_>,
) -> Result<(), MongoError> {
    let slow = context.options.slow_operations.unwrap_or_default();
    let slow = i64::try_from(slow.as_micros()).unwrap_or(i64::MAX);
    let command = doc! {
        "currentOp": true,
        "active": true,
        "microsecs_running": { "$exists": true, "$gte": slow },
        "op": { "$ne": "" },
        "ns": { "$ne": "", "$not": { "$regex": "^admin.*|^local.*" } },
    };

    let response = context.server.run("admin", command).await?;
    for operation in response.documents(&["inprog"]) {
        let text = |name: &str| operation.text(&[name]).to_owned();
        let namespace = text("ns");
        let (database, collection) = namespace.split_once('.').unwrap_or((&namespace, ""));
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
            ("ns", &namespace),
        ];
        let labels = context.labels_with(&more);
        let help = "Running time of the operation, in microseconds.";
        let running = operation.number(&["microsecs_running"]);
        context
            .samples
            .gauge("currentop_query_uptime", help, labels, running);
    }
    Ok(())
}
