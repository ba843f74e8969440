//! Replica set metrics.

use mongodb::bson::{Bson, Document, doc};

use super::{
    ScrapeContext,
    client::{ConnectedServer, ServerRole},
    command,
    error::MongoError,
    fields::{BsonExt, DocumentExt},
    samples::Labels,
};

/// The state number of `UNKNOWN`.
const UNKNOWN: f64 = 6.0;

/// The state number of `ARBITER`.
const ARBITER: f64 = 7.0;

/// Builds the labels that identify a server's cluster and replica set.
pub(super) async fn place(server: &ConnectedServer) -> Labels {
    let options = server.run("admin", command("getCmdLineOpts")).await;
    let options = options.unwrap_or_default();
    let role = match options.at(&["parsed", "sharding", "configDB"]) {
        Some(_) => "mongos",
        None => options.text(&["parsed", "sharding", "clusterRole"]),
    };
    let mut labels = vec![("cl_role", role.to_owned())];
    let config = server.run("admin", command("replSetGetConfig")).await;
    let config = config.unwrap_or_default();
    if config.get("config").is_some() {
        labels.push(("rs_nm", config.text(&["config", "_id"]).to_owned()));
    }
    labels.push(("cl_id", cluster(server, &config).await));
    let status = server.run("admin", command("replSetGetStatus")).await;
    if let Ok(status) = status {
        labels.push(("rs_state", status.number(&["myState"]).to_string()));
    }
    labels
}

/// Returns the ID of the server's sharded cluster, or else of its replica set.
async fn cluster(server: &ConnectedServer, config: &Document) -> String {
    let shard = doc! { "_id": "shardIdentity" };
    for (place, filter) in [
        (("config", "version"), Document::new()),
        (("admin", "system.version"), shard),
    ] {
        let (database, collection) = place;
        let find = doc! { "find": collection, "filter": filter, "limit": 1, "singleBatch": true };
        let found = server.all(database, find).await.unwrap_or_default();
        if let Some(found) = found.first() {
            // A missing ID is reported as all zeros.
            return id(found.get("clusterId")).unwrap_or_else(|| "0".repeat(24));
        }
    }
    id(config.at(&["config", "settings", "replicaSetId"])).unwrap_or_default()
}

fn id(value: Option<&Bson>) -> Option<String> {
    Some(value?.as_object_id()?.to_hex())
}

/// Whether an error only means that the server is not in a replica set.
fn is_alone(error: &MongoError) -> bool {
    matches!(error, MongoError::Command { code_name, .. } if code_name == "NoReplicationEnabled" || code_name == "NotYetInitialized")
}

/// Writes the status of the replica set members.
pub(super) async fn status(look: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    match look.server.run("admin", command("replSetGetStatus")).await {
        Ok(status) => {
            let labels = look.labels.clone();
            look.samples.document("", &status, &labels);
            Ok(())
        }
        Err(why) if is_alone(&why) => Ok(()),
        Err(why) => Err(why),
    }
}

/// Writes the replica set configuration.
pub(super) async fn config(look: &mut ScrapeContext<'_, '_>) -> Result<(), MongoError> {
    match look.server.run("admin", command("replSetGetConfig")).await {
        Ok(answer) => {
            let labels = look.labels.clone();
            let config = answer.get("config").and_then(Bson::as_document);
            let config = config.cloned().unwrap_or_default();
            look.samples.document("rs_cfg", &config, &labels);
            Ok(())
        }
        // Arbiters reject the command without authentication.
        Err(why) if is_alone(&why) || look.server.role() == ServerRole::Arbiter => Ok(()),
        Err(why) => Err(why),
    }
}

/// Writes the legacy replica set metrics of an arbiter.
pub(super) fn arbiter(look: &mut ScrapeContext<'_, '_>) {
    let hello = &look.server.hello;
    let set = vec![("set", hello.text(&["setName"]).to_owned())];
    let count = |name| match hello.get(name) {
        Some(Bson::Array(members)) => members.len(),
        _ => 0,
    };
    let members = (count("hosts") + count("arbiters")) as f64;
    let (state, number) = STATE_AND_NUMBER;
    look.samples
        .gauge("mongod_replset_my_state", state, set.clone(), ARBITER);
    look.samples
        .gauge("mongod_replset_number_of_members", number, set, members);
}

const STATE_AND_NUMBER: (&str, &str) = (
    "Replica set state of this member: 1 primary, 2 secondary, 7 arbiter.",
    "Number of replica set members.",
);

/// Writes the legacy metrics for replica set state and the oplog window.
pub(super) async fn state(look: &mut ScrapeContext<'_, '_>, told: &Document) {
    let own = look.server.run("admin", command("replSetGetStatus")).await;
    let own = own.unwrap_or_default();
    let state = own.get("myState").and_then(Bson::number);
    let set = vec![("set", own.text(&["set"]).to_owned())];
    let (help, number) = STATE_AND_NUMBER;
    let name = "mongod_replset_my_state";
    look.samples
        .gauge(name, help, set, state.unwrap_or(UNKNOWN));

    if let Some(status) = told.get("replSetGetStatus").and_then(Bson::as_document) {
        members(look, status, number);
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
        let found = look.server.all("local", find).await.unwrap_or_default();
        if let Some(change) = found.first() {
            let name = format!("mongod_replset_oplog_{name}_timestamp");
            let at = change.number(&["ts"]);
            look.samples.gauge(&name, help, Vec::new(), at);
        }
    }
}

fn members(look: &mut ScrapeContext<'_, '_>, status: &Document, help: &str) {
    let set = status.text(&["set"]);
    let members = status.documents(&["members"]);
    let mut gauge = |name: &str, help: &str, labels: &Labels, value: f64| {
        let name = format!("mongod_replset_{name}");
        look.samples.gauge(&name, help, labels.clone(), value);
    };
    let count = members.len() as f64;
    let of_set = vec![("set", set.to_owned())];
    gauge("number_of_members", help, &of_set, count);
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
