//! Tests against mock servers.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use protos::prometheus::exposition::Exposition;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::{
    ConnectionString, MongoDb, MongoDbOptions,
    bson::{BsonDocument, BsonValue},
};
use crate::dial::{DialFuture, Dialer, Stream};

/// Returns a mock server's response, given the command's name and document.
type Answers = Arc<dyn Fn(&str, &BsonDocument) -> Option<BsonDocument> + Send + Sync>;

fn empty() -> BsonDocument {
    BsonDocument::default()
}

/// Responds to commands until the client disconnects.
async fn serve(mut stream: DuplexStream, answers: Answers) {
    let mut head = [0; 21];
    while stream.read_exact(&mut head).await.is_ok() {
        let length = i32::from_le_bytes(head[..4].try_into().unwrap());
        let mut body = vec![0; usize::try_from(length).unwrap() - head.len()];
        stream.read_exact(&mut body).await.unwrap();
        let asked = BsonDocument::decode(&body).unwrap();
        let name = asked.iter().next().unwrap().0.to_owned();
        let answer = answers(&name, &asked).map(|answer| answer.with("ok", 1.0));
        let answer = answer.unwrap_or_else(|| {
            let why = empty().with("ok", 0.0).with("errmsg", "not here");
            why.with("codeName", "CommandNotFound")
        });
        let body = answer.encode();
        let length = i32::try_from(head.len() + body.len()).unwrap();
        head[..4].copy_from_slice(&length.to_le_bytes());
        stream.write_all(&head).await.unwrap();
        stream.write_all(&body).await.unwrap();
    }
}

/// Returns a dialer for mock servers by address, and a counter of connections.
fn dialer(servers: &[(&str, Answers)]) -> (Dialer, Arc<AtomicUsize>) {
    let servers: BTreeMap<String, Answers> = servers
        .iter()
        .map(|(place, answers)| ((*place).to_owned(), answers.clone()))
        .collect();
    let made = Arc::new(AtomicUsize::new(0));
    let count = made.clone();
    let dialer = Dialer::new(move |place| -> DialFuture {
        let answers = servers.get(place).cloned();
        count.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            let answers = answers.ok_or_else(|| "connection refused".to_owned())?;
            let (server, client) = duplex(1 << 12);
            tokio::spawn(serve(server, answers));
            Ok(Box::new(client) as Stream)
        })
    });
    (dialer, made)
}

fn options() -> MongoDbOptions {
    MongoDbOptions {
        is_direct: false,
        has_old_names: true,
        databases: true,
        free_storage: true,
        diagnostics: true,
        replica_status: true,
        replica_config: true,
        slow_operations: Some(Duration::from_secs(60)),
        top: true,
        indexes: true,
        collections: true,
        profile: true,
        shards: true,
        compatibility: true,
        backups: true,
        limit: Duration::from_secs(5),
    }
}

async fn shown(mongo: &MongoDb) -> String {
    let mut page = Exposition::new();
    mongo.collect(&mut page).await;
    page.finish()
}

fn cursor(found: Vec<BsonValue>) -> BsonDocument {
    let cursor = empty().with("id", 0_i64).with("ns", "x.y");
    empty().with("cursor", cursor.with("firstBatch", found))
}

fn member(name: &str, state: &str, at: i64) -> BsonValue {
    let member = empty().with("name", name).with("stateStr", state);
    let member = member.with("optimeDate", BsonValue::Date(at * 1000));
    member.with("self", state == "PRIMARY").into()
}

/// A primary with one database, `shop`.
fn primary(name: &str, asked: &BsonDocument) -> Option<BsonDocument> {
    let status = || {
        let members = vec![member("a", "PRIMARY", 100), member("b", "SECONDARY", 90)];
        empty()
            .with("set", "rs0")
            .with("myState", 1)
            .with("members", members)
    };
    Some(match name {
        "isMaster" => empty().with("ismaster", true).with("setName", "rs0"),
        "getCmdLineOpts" => empty().with("parsed", empty()),
        "replSetGetConfig" => {
            let settings = empty().with("replicaSetId", [0xab; 12]);
            let config = empty().with("_id", "rs0").with("version", 3);
            empty().with("config", config.with("settings", settings))
        }
        "replSetGetStatus" => status(),
        "getDiagnosticData" => {
            let counted = empty().with("insert", 4_i64).with("query", 9_i64);
            let latency = empty().with("reads", empty().with("ops", 7_i64));
            let cache = empty().with("bytes read into cache", 55);
            let status = empty()
                .with("uptime", 12.5)
                .with("opcounters", counted)
                .with("opLatencies", latency)
                .with("mem", empty().with("resident", 80).with("bits", 64))
                .with("storageEngine", empty().with("name", "wiredTiger"))
                .with("wiredTiger", empty().with("cache", cache));
            let common = empty().with("start", BsonValue::Date(1000));
            let common = common.with("serverStatus", status);
            // The format since version 8.
            let router = empty().with("connPoolStats", empty());
            empty().with(
                "data",
                empty().with("common", common).with("router", router),
            )
        }
        "buildInfo" => empty().with("version", "8.0.1"),
        "getParameter" => {
            let version = empty().with("version", "8.0");
            empty().with("featureCompatibilityVersion", version)
        }
        "listDatabases" => {
            let names = ["admin", "shop"].map(|name| empty().with("name", name).into());
            empty().with("databases", names.to_vec())
        }
        "dbStats" => empty().with("dataSize", 1000.0).with("db", "x"),
        "listCollections" => cursor(vec![
            empty().with("name", "things.of.all").into(),
            empty().with("name", "system.views").into(),
        ]),
        "aggregate" => match asked.text(&["aggregate"]) {
            "things.of.all" => {
                let steps: Vec<_> = asked.documents(&["pipeline"]).collect();
                match steps[0].get("$indexStats") {
                    Some(_) => {
                        let uses = empty().with("ops", 3_i64);
                        let index = empty().with("name", "_id_").with("accesses", uses);
                        cursor(vec![index.into()])
                    }
                    None => {
                        let sizes = empty().with("storageStats", empty().with("count", 6));
                        cursor(vec![sizes.into()])
                    }
                }
            }
            _ => cursor(Vec::new()),
        },
        "top" => {
            let used = empty().with("total", empty().with("time", 40).with("count", 2));
            let totals = empty().with("note", "all times in microseconds");
            empty().with("totals", totals.with("shop.things", used))
        }
        "currentOp" => {
            let operation = empty().with("opid", 5).with("op", "query");
            let operation = operation.with("ns", "shop.things").with("desc", "conn1");
            let operation = operation.with("microsecs_running", 70_000_000_i64);
            empty().with("inprog", vec![operation.into()])
        }
        // Only the oplog has entries.
        "find" if asked.text(&["find"]) == "oplog.rs" => {
            cursor(vec![empty().with("ts", BsonValue::Timestamp(1234)).into()])
        }
        "find" => cursor(Vec::new()),
        _ => return None,
    })
}

#[tokio::test]
async fn primary_metrics_match_mongodb_exporter() {
    let secondary = |name: &str, _: &BsonDocument| {
        let hello = empty().with("ismaster", false).with("primary", "a:1");
        (name == "isMaster").then_some(hello)
    };
    let (dialer, made) = dialer(&[("b:1", Arc::new(secondary)), ("a:1", Arc::new(primary))]);
    let address = ConnectionString::parse("mongodb://gone:1,b:1/").unwrap();
    let mongo = MongoDb::new(address, dialer, options());
    let own = format!("cl_id=\"{}\",cl_role=\"\"", "ab".repeat(12));
    let set = "rs_nm=\"rs0\",rs_state=\"1\"";
    for _ in 0..2 {
        let text = shown(&mongo).await;
        for line in [
            "up{cluster_role=\"mongod\"} 1",
            "version_info{edition=\"Community\",mongodb=\"8.0.1\",vendor=\"MongoDB\"} 1",
            &format!("start{{{own},{set}}} 1000"),
            &format!("ss_uptime{{{own},{set}}} 12.5"),
            &format!("instance_uptime_seconds{{{own},{set}}} 12.5"),
            &format!("ss_opcounters{{{own},legacy_op_type=\"insert\",{set}}} 4"),
            &format!("op_counters_total{{{own},{set},type=\"query\"}} 9"),
            "ss_opLatencies_ops{op_type=\"reads\"} 7",
            "mongod_op_latencies_ops_total{type=\"read\"} 7",
            "memory{type=\"resident\"} 80",
            "mongod_wiredtiger_cache_bytes_total{type=\"read\"} 55",
            "mongod_storage_engine{engine=\"wiredTiger\"} 1",
            "mongod_replset_my_state{set=\"rs0\"} 1",
            "mongod_replset_oplog_head_timestamp 1234",
            &format!(
                "members_optimeDate{{{own},member_idx=\"b\",member_state=\"SECONDARY\",{set}}} 90000"
            ),
            &format!("rs_cfg_version{{{own},{set}}} 3"),
            &format!("dbstats_dataSize{{{own},database=\"shop\",{set}}} 1000"),
            &format!("mongod_db_data_size_bytes{{{own},database=\"shop\",{set}}} 1000"),
            "fcv_feature_compatibility_version{version=\"8.0\"} 8",
            &format!("top_total_count{{{own},collection=\"things\",database=\"shop\",{set}}} 2"),
            &format!(
                "currentop_query_uptime{{{own},collection=\"things\",database=\"shop\",desc=\"conn1\",\
                 ns=\"shop.things\",op=\"query\",opid=\"5\",{set}}} 70000000"
            ),
            &format!("profile_slow_query_count{{{own},database=\"shop\",{set}}} 0"),
            "pbm_cluster_backup_configured 0",
            &format!(
                "collstats_storageStats_count{{{own},collection=\"things.of.all\",database=\"shop\",{set}}} 6"
            ),
            &format!(
                "indexstats_accesses_ops{{{own},collection=\"things.of.all\",database=\"shop\",key_name=\"_id_\",{set}}} 3"
            ),
        ] {
            let line = format!("\nmongodb_{line}\n");
            assert!(text.contains(&line), "{line} is missing in {text}");
        }
        // One failed connection, then the secondary, then the primary, which is reused.
        assert_eq!(made.load(Ordering::Relaxed), 3);
    }
}

#[tokio::test]
async fn falls_back_to_server_status() {
    let answers = |name: &str, _: &BsonDocument| match name {
        "isMaster" => Some(empty().with("ismaster", true)),
        "serverStatus" => Some(empty().with("uptime", 3)),
        _ => None,
    };
    let (dialer, _) = dialer(&[("a:27017", Arc::new(answers))]);
    let address = ConnectionString::parse("mongodb://a").unwrap();
    let text = shown(&MongoDb::new(address, dialer, options())).await;
    let line = "\nmongodb_ss_uptime{cl_id=\"\",cl_role=\"\"} 3\n";
    assert!(text.contains(line), "{text}");
}

#[tokio::test]
async fn unreachable_server_or_failed_login_is_down() {
    let answers =
        |name: &str, _: &BsonDocument| (name == "isMaster").then(|| empty().with("ismaster", true));
    let (dialer, _) = dialer(&[("a:27017", Arc::new(answers))]);
    for place in ["mongodb://b", "mongodb://me:secret@a"] {
        let address = ConnectionString::parse(place).unwrap();
        let text = shown(&MongoDb::new(address, dialer.clone(), options())).await;
        let line = "\nmongodb_up{cluster_role=\"\"} 0\n";
        assert!(text.contains(line), "{text}");
    }
}
