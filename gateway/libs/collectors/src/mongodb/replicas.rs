//! Replica set metrics.

use mongodb::bson::{Bson, Document, doc};

use super::{
    ScrapeContext, build_command,
    client::{ConnectedServer, ServerRole},
    error::MongoError,
    fields::{BsonExt, DocumentExt},
    samples::Labels,
};

/// The state number of `UNKNOWN`.
const UNKNOWN: f64 = 6.0;

/// The state number of `ARBITER`.
const ARBITER: f64 = 7.0;

/// Builds the labels that identify a server's cluster and replica set.
pub(super) async fn fetch_topology_labels(server: &ConnectedServer) -> Labels {
    let options = server.run("admin", build_command("getCmdLineOpts")).await;
    let options = options.unwrap_or_default();
    let role = match options.at(&["parsed", "sharding", "configDB"]) {
        Some(_) => "mongos",
        None => options.text(&["parsed", "sharding", "clusterRole"]),
    };
    let mut labels = vec![("cl_role", role.to_owned())];
    let config = server.run("admin", build_command("replSetGetConfig")).await;
    let config = config.unwrap_or_default();
    if config.get("config").is_some() {
        labels.push(("rs_nm", config.text(&["config", "_id"]).to_owned()));
    }
    labels.push(("cl_id", fetch_cluster_id(server, &config).await));
    let status = server.run("admin", build_command("replSetGetStatus")).await;
    if let Ok(status) = status {
        labels.push(("rs_state", status.number(&["myState"]).to_string()));
    }
    labels
}

/// Returns the ID of the server's sharded cluster, or else of its replica set.
async fn fetch_cluster_id(server: &ConnectedServer, config: &Document) -> String {
    let shard = doc! { "_id": "shardIdentity" };
    for (namespace, filter) in [
        (("config", "version"), Document::new()),
        (("admin", "system.version"), shard),
    ] {
        let (database, collection) = namespace;
        let find = doc! { "find": collection, "filter": filter, "limit": 1, "singleBatch": true };
        let documents = server.all(database, find).await.unwrap_or_default();
        if let Some(documents) = documents.first() {
            // A missing ID is reported as all zeros.
            return format_object_id(documents.get("clusterId")).unwrap_or_else(|| "0".repeat(24));
        }
    }
    format_object_id(config.at(&["config", "settings", "replicaSetId"])).unwrap_or_default()
}

fn format_object_id(value: Option<&Bson>) -> Option<String> {
    Some(value?.as_object_id()?.to_hex())
}

/// Whether an error only means that the server is not in a replica set.
fn is_alone(error: &MongoError) -> bool {
    matches!(error, MongoError::Command { code_name, .. } if code_name == "NoReplicationEnabled" || code_name == "NotYetInitialized")
}

/// Writes the status of the replica set members.
pub(super) async fn collect_status(context: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    match context
        .server
        .run("admin", build_command("replSetGetStatus"))
        .await
    {
        Ok(status) => {
            let labels = context.labels.clone();
            context.samples.document("", &status, &labels);
            Ok(())
        }
        Err(error) if is_alone(&error) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Writes the replica set configuration.
pub(super) async fn collect_config(context: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    match context
        .server
        .run("admin", build_command("replSetGetConfig"))
        .await
    {
        Ok(response) => {
            let labels = context.labels.clone();
            let config = response.get("config").and_then(Bson::as_document);
            let config = config.cloned().unwrap_or_default();
            context.samples.document("rs_cfg", &config, &labels);
            Ok(())
        }
        // Arbiters reject the command without authentication.
        Err(error) if is_alone(&error) || context.server.role() == ServerRole::Arbiter => Ok(()),
        Err(error) => Err(error),
    }
}

/// Writes the legacy replica set metrics of an arbiter.
pub(super) fn write_arbiter(context: &mut ScrapeContext<'_, '_>) {
    let hello = &context.server.hello;
    let set = vec![("set", hello.text(&["setName"]).to_owned())];
    let count = |name| match hello.get(name) {
        Some(Bson::Array(members)) => members.len(),
        _ => 0,
    };
    let members = (count("hosts") + count("arbiters")) as f64;
    let (state, number) = STATE_AND_NUMBER;
    context
        .samples
        .gauge("mongod_replset_my_state", state, set.clone(), ARBITER);
    context
        .samples
        .gauge("mongod_replset_number_of_members", number, set, members);
}

const STATE_AND_NUMBER: (&str, &str) = (
    "Replica set state of this member: 1 primary, 2 secondary, 7 arbiter.",
    "Number of replica set members.",
);

/// Writes the legacy metrics for replica set state and the oplog window.
pub(super) async fn collect_state(context: &mut ScrapeContext<'_, '_>, diagnostics: &Document) {
    let own_status = context
        .server
        .run("admin", build_command("replSetGetStatus"))
        .await;
    let own_status = own_status.unwrap_or_default();
    let state = own_status.get("myState").and_then(Bson::number);
    let set = vec![("set", own_status.text(&["set"]).to_owned())];
    let (help, number) = STATE_AND_NUMBER;
    let name = "mongod_replset_my_state";
    context
        .samples
        .gauge(name, help, set, state.unwrap_or(UNKNOWN));

    if let Some(status) = diagnostics
        .get("replSetGetStatus")
        .and_then(Bson::as_document)
    {
        write_members(context, status, number);
    }
    for (order, name, help) in [
        (-1, "head", "Unix time of the newest oplog entry."),
        (1, "tail", "Unix time of the oldest oplog entry."),
    ] {
        let find = doc! {
            "find": "oplog.rs",
            "sort": { "$natural": order },
            "projection": { "ts": 1 },
            "limit": 1,
            "singleBatch": true,
        };
        let documents = context.server.all("local", find).await.unwrap_or_default();
        if let Some(change) = documents.first() {
            let name = format!("mongod_replset_oplog_{name}_timestamp");
            let at = change.number(&["ts"]);
            context.samples.gauge(&name, help, Vec::new(), at);
        }
    }
}

fn write_members(context: &mut ScrapeContext<'_, '_>, status: &Document, help: &str) {
    let set = status.text(&["set"]);
    let members = status.documents(&["members"]);
    let mut gauge = |name: &str, help: &str, labels: &Labels, value: f64| {
        let name = format!("mongod_replset_{name}");
        context.samples.gauge(&name, help, labels.clone(), value);
    };
    let count = members.len() as f64;
    let set_labels = vec![("set", set.to_owned())];
    gauge("number_of_members", help, &set_labels, count);

    let state = |member: &Document| member.text(&["stateStr"]).to_owned();
    // Returns a Unix time, or `None` if the member never reported it.
    let seconds = |member: &Document, name: &str| {
        let at = (member.get(name)?.number()? / 1e3).floor();
        (at != 0.0).then_some(at)
    };
    let primary = members.iter().find(|member| state(member) == "PRIMARY");
    let newest = primary.and_then(|primary| seconds(primary, "optimeDate"));

    for member in &members {
        let is_self = member.get("self") == Some(&Bson::Boolean(true));
        let labels = vec![
            ("name", member.text(&["name"]).to_owned()),
            ("state", state(member)),
            ("set", set.to_owned()),
            ("self", u8::from(is_self).to_string()),
        ];
        if is_self {
            gauge("my_name", "Name of this member.", &labels, 1.0);
        }
        let elected = member.number(&["electionTime"]);
        if elected > 0.0 {
            let help = "Unix time at which the member was elected primary.";
            gauge("member_election_date", help, &labels, elected);
        }
        if let (Some(newest), Some(own)) = (newest, seconds(member, "optimeDate"))
            && state(member) != "PRIMARY"
        {
            let help = "Replication lag behind the primary, in seconds.";
            let lag = (newest - own).abs();
            gauge("member_replication_lag", help, &labels, lag);
        }
        if let Some(ping) = member.get("pingMs").and_then(Bson::number) {
            let help = "Round-trip time to the member, in milliseconds.";
            gauge("member_ping_ms", help, &labels, ping);
        }
        for (field, name, help) in [
            (
                "lastHeartbeat",
                "member_last_heartbeat",
                "Unix time of the last heartbeat response from the member.",
            ),
            (
                "lastHeartbeatRecv",
                "member_last_heartbeat_recv",
                "Unix time of the last heartbeat request from the member.",
            ),
        ] {
            if let Some(at) = seconds(member, field) {
                gauge(name, help, &labels, at);
            }
        }
        let version = member.number(&["configVersion"]);
        if version > 0.0 {
            let help = "Replica set configuration version of the member.";
            gauge("member_config_version", help, &labels, version);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standalone_server_is_recognised_by_the_error_code() {
        let error = |code_name: &str| MongoError::Command {
            code_name: code_name.to_owned(),
            message: "failed".to_owned(),
        };
        assert!(is_alone(&error("NoReplicationEnabled")));
        assert!(is_alone(&error("NotYetInitialized")));
        assert!(!is_alone(&error("Unauthorized")));
        assert_eq!(error("Unauthorized").to_string(), "failed (Unauthorized)");
        assert_eq!(error("").to_string(), "failed");
    }
}
