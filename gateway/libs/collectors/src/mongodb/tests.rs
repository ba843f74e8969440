//! Tests against mock servers.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use mongodb::bson::{Bson, DateTime, Document, Timestamp, doc, oid::ObjectId};
use protos::prometheus::exposition::Exposition;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::{
    ConnectionString, MongoDb, MongoDbOptions, client::ConnectedServer, fields::DocumentExt,
};
use crate::dial::{DialFuture, Dialer, Stream};

/// Returns a mock server's response, given the command's name and document.
type Responder = Arc<dyn Fn(&str, &Document) -> Option<Document> + Send + Sync>;

/// Responds to commands until the client disconnects.
async fn serve_commands(mut stream: DuplexStream, respond: Responder) {
    let mut head = [0; 21];
    while stream.read_exact(&mut head).await.is_ok() {
        let length = i32::from_le_bytes(head[..4].try_into().unwrap());
        let mut body = vec![0; usize::try_from(length).unwrap() - head.len()];
        stream.read_exact(&mut body).await.unwrap();
        let request = Document::from_reader(&body[..]).unwrap();
        let name = request.iter().next().unwrap().0.to_owned();
        let mut response = doc! { "ok": 1.0 };
        if name == "isMaster" {
            response.extend(doc! { "minWireVersion": 0, "maxWireVersion": 21 });
            response.extend(doc! { "maxBsonObjectSize": 1 << 24, "maxMessageSizeBytes": 1 << 25 });
        }
        response.extend(respond(&name, &request).unwrap_or_else(
            || doc! { "ok": 0.0, "code": 59, "codeName": "CommandNotFound", "errmsg": "not here" },
        ));
        // The response refers to the request's ID.
        head.copy_within(4..8, 8);
        let body = response.to_vec().unwrap();
        let length = i32::try_from(head.len() + body.len()).unwrap();
        head[..4].copy_from_slice(&length.to_le_bytes());
        if stream
            .write_all(&[&head[..], &body].concat())
            .await
            .is_err()
        {
            break;
        }
    }
}

/// Returns a dialer for mock servers by address, and a counter of connections to `a:1`.
fn mock_dialer(servers: &[(&str, Responder)]) -> (Dialer, Arc<AtomicUsize>) {
    let servers: BTreeMap<String, Responder> = servers
        .iter()
        .map(|(address, respond)| ((*address).to_owned(), respond.clone()))
        .collect();
    let connections = Arc::new(AtomicUsize::new(0));
    let count = connections.clone();
    let dialer = Dialer::new(move |address| -> DialFuture {
        let respond = servers.get(address).cloned();
        count.fetch_add(usize::from(address == "a:1"), Ordering::Relaxed);
        Box::pin(async move {
            let respond = respond.ok_or_else(|| "connection refused".to_owned())?;
            let (server, client) = duplex(1 << 12);
            tokio::spawn(serve_commands(server, respond));
            Ok(Box::new(client) as Stream)
        })
    });
    (dialer, connections)
}

fn test_options() -> MongoDbOptions {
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
        limit: Duration::from_secs(60),
    }
}

async fn scrape_page(mongo: &MongoDb) -> String {
    let mut page = Exposition::new();
    mongo.collect(&mut page).await;
    page.finish()
}

fn build_cursor(documents: Vec<Bson>) -> Document {
    doc! { "cursor": { "id": 0_i64, "ns": "x.y", "firstBatch": documents } }
}

fn build_member(name: &str, state: &str, at: i64) -> Bson {
    let at = DateTime::from_millis(at * 1000);
    doc! { "name": name, "stateStr": state, "optimeDate": at, "self": state == "PRIMARY" }.into()
}

/// A primary with one database, `shop`.
fn respond_as_primary(name: &str, request: &Document) -> Option<Document> {
    let status = || {
        let members = vec![
            build_member("a", "PRIMARY", 100),
            build_member("b", "SECONDARY", 90),
        ];
        doc! { "set": "rs0", "myState": 1, "members": members }
    };
    Some(match name {
        "isMaster" => doc! { "ismaster": true, "setName": "rs0" },
        "getCmdLineOpts" => doc! { "parsed": {} },
        "replSetGetConfig" => {
            let settings = doc! { "replicaSetId": ObjectId::from_bytes([0xab; 12]) };
            let config = doc! { "_id": "rs0", "version": 3, "settings": settings };
            doc! { "config": config }
        }
        "replSetGetStatus" => status(),
        "getDiagnosticData" => {
            let counted = doc! { "insert": 4_i64, "query": 9_i64 };
            let latency = doc! { "reads": { "ops": 7_i64 } };
            let cache = doc! { "bytes read into cache": 55 };
            let status = doc! {
                "uptime": 12.5,
                "opcounters": counted,
                "opLatencies": latency,
                "mem": { "resident": 80, "bits": 64 },
                "storageEngine": { "name": "wiredTiger" },
                "wiredTiger": { "cache": cache },
            };
            let common = doc! { "start": DateTime::from_millis(1000), "serverStatus": status };
            // The format since version 8.
            let router = doc! { "connPoolStats": {} };
            doc! { "data": { "common": common, "router": router } }
        }
        "buildInfo" => doc! { "version": "8.0.1" },
        "getParameter" => {
            let version = doc! { "version": "8.0" };
            doc! { "featureCompatibilityVersion": version }
        }
        "listDatabases" => {
            let names = ["admin", "shop"].map(|name| doc! { "name": name });
            doc! { "databases": names.to_vec() }
        }
        "dbStats" => doc! { "dataSize": 1000.0, "db": "x" },
        "listCollections" => build_cursor(vec![
            doc! { "name": "things.of.all" }.into(),
            doc! { "name": "system.views" }.into(),
        ]),
        "aggregate" => match request.text(&["aggregate"]) {
            "things.of.all" => {
                let steps = request.documents(&["pipeline"]);
                match steps[0].get("$indexStats") {
                    Some(_) => {
                        let uses = doc! { "ops": 3_i64 };
                        let index = doc! { "name": "_id_", "accesses": uses };
                        build_cursor(vec![index.into()])
                    }
                    None => {
                        let sizes = doc! { "storageStats": { "count": 6 } };
                        build_cursor(vec![sizes.into()])
                    }
                }
            }
            _ => build_cursor(Vec::new()),
        },
        "top" => {
            let used = doc! { "total": { "time": 40, "count": 2 } };
            let totals = doc! { "note": "all times in microseconds", "shop.things": used };
            doc! { "totals": totals }
        }
        "currentOp" => {
            let operation = doc! {
                "opid": 5,
                "op": "query",
                "ns": "shop.things",
                "desc": "conn1",
                "microsecs_running": 70_000_000_i64,
            };
            doc! { "inprog": vec![operation] }
        }
        // Only the oplog has entries.
        "find" if request.text(&["find"]) == "oplog.rs" => build_cursor(vec![
            doc! { "ts": Timestamp { time: 1234, increment: 0 } }.into(),
        ]),
        "find" => build_cursor(Vec::new()),
        _ => return None,
    })
}

#[tokio::test]
async fn primary_metrics_match_mongodb_exporter() {
    let secondary = |name: &str, _: &Document| {
        let hello = doc! { "ismaster": false, "primary": "a:1" };
        (name == "isMaster").then_some(hello)
    };
    let (dialer, connections) = mock_dialer(&[
        ("b:1", Arc::new(secondary)),
        ("a:1", Arc::new(respond_as_primary)),
    ]);
    let address = ConnectionString::parse("mongodb://gone:1,b:1/").unwrap();
    let mongo = MongoDb::new(address, dialer, test_options());

    let cluster = format!("cl_id=\"{}\",cl_role=\"\"", "ab".repeat(12));
    let set = "rs_nm=\"rs0\",rs_state=\"1\"";
    let mut first_count = None;

    for _ in 0..2 {
        let text = scrape_page(&mongo).await;
        for line in [
            "up{cluster_role=\"mongod\"} 1",
            "version_info{edition=\"Community\",mongodb=\"8.0.1\",vendor=\"MongoDB\"} 1",
            &format!("start{{{cluster},{set}}} 1000"),
            &format!("ss_uptime{{{cluster},{set}}} 12.5"),
            &format!("instance_uptime_seconds{{{cluster},{set}}} 12.5"),
            &format!("ss_opcounters{{{cluster},legacy_op_type=\"insert\",{set}}} 4"),
            &format!("op_counters_total{{{cluster},{set},type=\"query\"}} 9"),
            "ss_opLatencies_ops{op_type=\"reads\"} 7",
            "mongod_op_latencies_ops_total{type=\"read\"} 7",
            "memory{type=\"resident\"} 80",
            "mongod_wiredtiger_cache_bytes_total{type=\"read\"} 55",
            "mongod_storage_engine{engine=\"wiredTiger\"} 1",
            "mongod_replset_my_state{set=\"rs0\"} 1",
            "mongod_replset_oplog_head_timestamp 1234",
            &format!(
                "members_optimeDate{{{cluster},member_idx=\"b\",member_state=\"SECONDARY\",{set}}} 90000"
            ),
            &format!("rs_cfg_version{{{cluster},{set}}} 3"),
            &format!("dbstats_dataSize{{{cluster},database=\"shop\",{set}}} 1000"),
            &format!("mongod_db_data_size_bytes{{{cluster},database=\"shop\",{set}}} 1000"),
            "fcv_feature_compatibility_version{version=\"8.0\"} 8",
            &format!(
                "top_total_count{{{cluster},collection=\"things\",database=\"shop\",{set}}} 2"
            ),
            &format!(
                "currentop_query_uptime{{{cluster},collection=\"things\",database=\"shop\",desc=\"conn1\",\
                 ns=\"shop.things\",op=\"query\",opid=\"5\",{set}}} 70000000"
            ),
            &format!("profile_slow_query_count{{{cluster},database=\"shop\",{set}}} 0"),
            "pbm_cluster_backup_configured 0",
            &format!(
                "collstats_storageStats_count{{{cluster},collection=\"things.of.all\",database=\"shop\",{set}}} 6"
            ),
            &format!(
                "indexstats_accesses_ops{{{cluster},collection=\"things.of.all\",database=\"shop\",key_name=\"_id_\",{set}}} 3"
            ),
        ] {
            let line = format!("\nmongodb_{line}\n");
            assert!(text.contains(&line), "{line} is missing in {text}");
        }
        // The second scrape reuses the connections.
        let count = connections.load(Ordering::Relaxed);
        assert_eq!(*first_count.get_or_insert(count), count);
    }
}

#[tokio::test]
async fn falls_back_to_server_status() {
    let respond = |name: &str, _: &Document| match name {
        "isMaster" => Some(doc! { "ismaster": true }),
        "serverStatus" => Some(doc! { "uptime": 3 }),
        _ => None,
    };
    let (dialer, _) = mock_dialer(&[("a:27017", Arc::new(respond))]);
    let address = ConnectionString::parse("mongodb://a").unwrap();
    let text = scrape_page(&MongoDb::new(address, dialer, test_options())).await;
    let line = "\nmongodb_ss_uptime{cl_id=\"\",cl_role=\"\"} 3\n";
    assert!(text.contains(line), "{text}");
}

#[tokio::test]
async fn unreachable_server_or_failed_login_is_down() {
    let respond =
        |name: &str, _: &Document| (name == "isMaster").then(|| doc! { "ismaster": true });
    let (dialer, _) = mock_dialer(&[("a:27017", Arc::new(respond))]);
    for uri in ["mongodb://b", "mongodb://me:secret@a"] {
        let address = ConnectionString::parse(uri).unwrap();
        let text = scrape_page(&MongoDb::new(address, dialer.clone(), test_options())).await;
        let line = "\nmongodb_up{cluster_role=\"\"} 0\n";
        assert!(text.contains(line), "{text}");
    }
}

#[tokio::test]
async fn connection_errors_name_the_server_and_the_cause() {
    let old = |_: &str, _: &Document| Some(doc! { "ismaster": true, "maxWireVersion": 5 });
    let (dialer, _) = mock_dialer(&[("old:1", Arc::new(old))]);
    for (host, cause) in [("gone:1", "connection refused"), ("old:1", "3.6 or later")] {
        let address = ConnectionString::parse(&format!("mongodb://{host}")).unwrap();
        let documents =
            ConnectedServer::find(&address, &dialer, false, tokio::time::Instant::now()).await;
        let error = documents.unwrap_err().to_string();
        assert!(error.starts_with(host) && error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn scrapes_mongodb_3_6_to_4_4() {
    for version in 6..=9_i32 {
        let respond = move |name: &str, _: &Document| match name {
            "isMaster" => Some(doc! { "ismaster": true, "maxWireVersion": version }),
            "serverStatus" => Some(doc! { "uptime": 3 }),
            _ => None,
        };
        let (dialer, _) = mock_dialer(&[("a:27017", Arc::new(respond))]);
        let address = ConnectionString::parse("mongodb://a").unwrap();
        let text = scrape_page(&MongoDb::new(address, dialer, test_options())).await;
        assert!(text.contains("\nmongodb_ss_uptime{"), "{version}: {text}");
    }
}
