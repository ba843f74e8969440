//! What the members of a replica set know of each other.

use super::{
    Look,
    bson::{Document, Value},
    client::{Role, Server},
    command,
    samples::Labels,
};

/// What a member without a known state is.
const UNKNOWN: f64 = 6.0;

/// What an arbiter is.
const ARBITER: f64 = 7.0;

/// Labels that say where a server belongs.
pub(super) async fn place(server: &mut Server) -> Labels {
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

/// The id of the sharded cluster that a server belongs to, or of its set.
async fn cluster(server: &mut Server, config: &Document) -> String {
    let shard = Document::default().with("_id", "shardIdentity");
    for (place, filter) in [
        (("config", "version"), Document::default()),
        (("admin", "system.version"), shard),
    ] {
        let (database, collection) = place;
        let find = Document::default()
            .with("find", collection)
            .with("filter", filter)
            .with("limit", 1)
            .with("singleBatch", true);
        let found = server.all(database, find).await.unwrap_or_default();
        if let Some(found) = found.first() {
            // One without an id belongs to no cluster, as far as anybody knows.
            return id(found.get("clusterId")).unwrap_or_else(|| "0".repeat(24));
        }
    }
    id(config.at(&["config", "settings", "replicaSetId"])).unwrap_or_default()
}

fn id(value: Option<&Value>) -> Option<String> {
    match value {
        Some(Value::Id(id)) => Some(id.iter().map(|byte| format!("{byte:02x}")).collect()),
        _ => None,
    }
}

/// Whether a server has no set, which is nothing to complain of.
fn is_alone(why: &str) -> bool {
    why.ends_with("(NoReplicationEnabled)") || why.ends_with("(NotYetInitialized)")
}

/// Shows how the members of the set are.
pub(super) async fn status(look: &mut Look<'_, '_>) -> Result<(), String> {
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

/// Shows how the set is set up.
pub(super) async fn config(look: &mut Look<'_, '_>) -> Result<(), String> {
    match look.server.run("admin", command("replSetGetConfig")).await {
        Ok(answer) => {
            let labels = look.labels.clone();
            let config = answer.get("config").and_then(Value::document);
            let config = config.cloned().unwrap_or_default();
            look.samples.document("rs_cfg", &config, &labels);
            Ok(())
        }
        // Arbiters do not tell it to everybody.
        Err(why) if is_alone(&why) || look.server.role() == Role::Arbiter => Ok(()),
        Err(why) => Err(why),
    }
}

/// Shows by their old names what an arbiter knows.
pub(super) fn arbiter(look: &mut Look<'_, '_>) {
    let hello = &look.server.hello;
    let set = vec![("set", hello.text(&["setName"]).to_owned())];
    let count = |name| match hello.get(name) {
        Some(Value::Array(members)) => members.len(),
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
    "What the member is: 1 primary, 2 secondary, 7 arbiter.",
    "Members of the set.",
);

/// Shows by their old names how the set is, and how far its log goes back.
pub(super) async fn state(look: &mut Look<'_, '_>, told: &Document) {
    let own = look.server.run("admin", command("replSetGetStatus")).await;
    let own = own.unwrap_or_default();
    let state = own.get("myState").and_then(Value::number);
    let set = vec![("set", own.text(&["set"]).to_owned())];
    let (help, number) = STATE_AND_NUMBER;
    let name = "mongod_replset_my_state";
    look.samples
        .gauge(name, help, set, state.unwrap_or(UNKNOWN));

    if let Some(status) = told.get("replSetGetStatus").and_then(Value::document) {
        members(look, status, number);
    }
    for (order, name, help) in [
        (-1, "head", "When the newest change in the log was made."),
        (1, "tail", "When the oldest change in the log was made."),
    ] {
        let find = Document::default()
            .with("find", "oplog.rs")
            .with("sort", Document::default().with("$natural", order))
            .with("projection", Document::default().with("ts", 1))
            .with("limit", 1)
            .with("singleBatch", true);
        let found = look.server.all("local", find).await.unwrap_or_default();
        if let Some(change) = found.first() {
            let name = format!("mongod_replset_oplog_{name}_timestamp");
            let at = change.number(&["ts"]);
            look.samples.gauge(&name, help, Vec::new(), at);
        }
    }
}

fn members(look: &mut Look<'_, '_>, status: &Document, help: &str) {
    let set = status.text(&["set"]);
    let members: Vec<_> = status.documents(&["members"]).collect();
    let mut gauge = |name: &str, help: &str, labels: &Labels, value: f64| {
        let name = format!("mongod_replset_{name}");
        look.samples.gauge(&name, help, labels.clone(), value);
    };
    let count = members.len() as f64;
    let of_set = vec![("set", set.to_owned())];
    gauge("number_of_members", help, &of_set, count);
    let state = |member: &Document| member.text(&["stateStr"]).to_owned();
    // Seconds since 1970; none if the member never said it.
    let seconds = |member: &Document, name: &str| {
        let at = (member.get(name)?.number()? / 1e3).floor();
        (at != 0.0).then_some(at)
    };
    let primary = members.iter().find(|member| state(member) == "PRIMARY");
    let newest = primary.and_then(|primary| seconds(primary, "optimeDate"));
    for member in &members {
        let is_self = member.get("self") == Some(&Value::Bool(true));
        let labels = vec![
            ("name", member.text(&["name"]).to_owned()),
            ("state", state(member)),
            ("set", set.to_owned()),
            ("self", u8::from(is_self).to_string()),
        ];
        if is_self {
            gauge("my_name", "The member that is asked.", &labels, 1.0);
        }
        let elected = member.number(&["electionTime"]);
        if elected > 0.0 {
            let help = "When the member became the primary.";
            gauge("member_election_date", help, &labels, elected);
        }
        if let (Some(newest), Some(own)) = (newest, seconds(member, "optimeDate"))
            && state(member) != "PRIMARY"
        {
            let help = "Seconds that the member lags behind the primary.";
            let lag = (newest - own).abs();
            gauge("member_replication_lag", help, &labels, lag);
        }
        if let Some(ping) = member.get("pingMs").and_then(Value::number) {
            let help = "Milliseconds that the member takes to answer this one.";
            gauge("member_ping_ms", help, &labels, ping);
        }
        for (field, name, help) in [
            (
                "lastHeartbeat",
                "member_last_heartbeat",
                "When the member last answered this one.",
            ),
            (
                "lastHeartbeatRecv",
                "member_last_heartbeat_recv",
                "When the member last asked this one.",
            ),
        ] {
            if let Some(at) = seconds(member, field) {
                gauge(name, help, &labels, at);
            }
        }
        let version = member.number(&["configVersion"]);
        if version > 0.0 {
            let help = "The version of the set's configuration that the member has.";
            gauge("member_config_version", help, &labels, version);
        }
    }
}
