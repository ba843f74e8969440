//! Discovery protocols with pagination, sessions or long polling, against mock servers.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use serde_json::json as value;
use test_support::eventually;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    task::JoinSet,
};

use crate::discovery::{
    graph::{MockServer, ReceivedRequest, TestGraph, given, json, status},
    sources::{find, labels},
};

/// Waits until a component reports an error that contains `message`.
async fn fails_with(kind: &str, arguments: &str, message: &str) {
    let graph = TestGraph::run(&format!("discovery.{kind} \"x\" {{\n{arguments}\n}}")).await;
    let id = format!("discovery.{kind}.x");
    eventually(async || {
        let (is_healthy, reported) = graph.health(&id).await;
        !is_healthy && reported.contains(message)
    })
    .await;
}

#[tokio::test]
async fn scaleway_reads_every_page_and_retries_throttled_requests() {
    let is_throttled = Arc::new(AtomicBool::new(true));
    let server = MockServer::start(move |request: &ReceivedRequest| {
        assert_eq!(request.header("x-auth-token"), "key");
        let body = if request.path.starts_with("/ipam/v1/regions/fr-par/ips?") {
            assert!(request.path.contains("&resource_ids=nic&"));
            value!({ "ips": [{ "address": "10.0.0.2/22", "resource": { "id": "nic" } }] })
        } else if request.path.ends_with("&page=1") {
            let ip = value!({ "address": "2001:db8::1", "family": "inet6" });
            value!({ "total_count": 2, "servers": [{ "public_ip": ip, "public_ips": [ip] }] })
        } else if is_throttled.swap(false, Ordering::Relaxed) {
            let mut response = status(429);
            response
                .headers_mut()
                .insert("retry-after", "0".parse().unwrap());
            return response;
        } else {
            value!({ "total_count": 2, "servers": [{ "private_nics": [{ "id": "nic" }] }] })
        };
        json(body.to_string())
    })
    .await;

    let arguments = format!(
        "api_url = {:?}\nrole = \"instance\"\nproject_id = \"p\"\naccess_key = \"a\"\n\
         secret_key = \"key\"\nrefresh_interval = \"1h\"",
        server.url
    );
    let found = find("scaleway", &arguments, &["10.0.0.2:80", "[2001:db8::1]:80"]).await;
    assert_eq!(
        labels(&found[1], "__meta_scaleway_instance_"),
        "public_ipv6_addresses=,2001:db8::1, region=fr-par"
    );
}

#[tokio::test]
async fn kuma_keeps_unmodified_assignments() {
    let assignments = value!({
        "typeUrl": "type.googleapis.com/kuma.observability.v1.MonitoringAssignment",
        "versionInfo": "first",
        "resources": [{ "mesh": "m", "service": "s", "targets": [{ "name": "p", "address": "a:1" }] }],
    });
    let server = MockServer::start(move |request: &ReceivedRequest| {
        if request.body.contains(r#""version_info":"first""#) {
            return status(304);
        }
        json(assignments.to_string())
    })
    .await;
    let _graph = TestGraph::run(&format!(
        "discovery.kuma \"x\" {{\nserver = {:?}\nrefresh_interval = \"10ms\"\n}}\n\
         test.sink \"kuma\" {{ targets = discovery.kuma.x.targets }}",
        server.url
    ))
    .await;
    eventually(async || server.requests().len() > 2 && !given("kuma").is_empty()).await;
    assert!(
        server.requests()[2]
            .body
            .contains(r#""version_info":"first""#)
    );
    assert_eq!(
        labels(&given("kuma")[0], "__meta_kuma_"),
        "dataplane=p mesh=m service=s"
    );
}

#[tokio::test]
async fn uyuni_joins_endpoints_to_systems_and_reports_faults() {
    let server = MockServer::start(|request: &ReceivedRequest| {
        // One record has the fields of a system, an endpoint, a network and a fault.
        let members = [
            ("id", "<i4>7</i4>"),
            ("system_id", "<int>7</int>"),
            ("port", "<i4>9100</i4>"),
            ("hostname", "<string>a</string>"),
            ("tls_enabled", "<boolean>1</boolean>"),
            ("faultString", "wrong password"),
        ]
        .map(|(name, value)| format!("<member><name>{name}</name><value>{value}</value></member>"));
        let record = format!("<value><struct>{}</struct></value>", members.concat());
        let result =
            |value: &str| format!("<params><param><value>{value}</value></param></params>");
        let content = if request.body.contains("p&amp;w") {
            result("session")
        } else if request.body.contains("<string>session</string>") {
            result(&format!("<array><data>{record}</data></array>"))
        } else {
            format!("<fault>{record}</fault>")
        };
        json(format!("<methodResponse>{content}</methodResponse>"))
    })
    .await;

    let login = format!("server = {:?}\nusername = \"u\"\npassword", server.url);
    let found = find("uyuni", &format!("{login} = \"p&w\""), &["a:9100"]).await;
    assert_eq!(found[0]["__meta_uyuni_scheme"], "https");

    let message = "auth.login failed: wrong password";
    fails_with("uyuni", &format!("{login} = \"other\""), message).await;
}

fn length_prefixed(content: &[u8]) -> Vec<u8> {
    [&(content.len() as u32).to_be_bytes()[..], content].concat()
}

/// Serves one ZooKeeper session, in which `/s` has one child with the contents `member`.
async fn serve_zookeeper(listener: TcpListener, member: &str) -> std::io::Result<()> {
    let (mut stream, _) = listener.accept().await?;
    loop {
        let mut request = vec![0_u8; stream.read_u32().await? as usize];
        stream.read_exact(&mut request).await?;
        // Operation 4 reads a node's data, and 8 lists its children.
        let body = match (request[7], request.ends_with(b"/s/m\x01")) {
            (4, true) => length_prefixed(member.as_bytes()),
            (4, false) => vec![0xff; 4],
            (8, false) => [vec![0, 0, 0, 1], length_prefixed(b"m")].concat(),
            _ => vec![0; 4],
        };
        let response = [request[..4].to_vec(), vec![0; 12], body].concat();
        stream.write_all(&length_prefixed(&response)).await?;
    }
}

#[tokio::test]
async fn zookeeper_members_become_targets() {
    let mut servers = JoinSet::new();
    for (kind, member, expected) in [
        (
            "nerve",
            r#"{"host": "a", "port": 1, "name": "n"}"#,
            "endpoint_host=a endpoint_name=n endpoint_port=1 path=/s/m",
        ),
        (
            "serverset",
            r#"{"serviceEndpoint": {"Host": "a", "port": 1}, "status": "ALIVE"}"#,
            "endpoint_host=a endpoint_port=1 path=/s/m shard=0 status=ALIVE",
        ),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        servers.spawn(serve_zookeeper(listener, member));
        let arguments = format!("servers = [\"{address}\"]\npaths = [\"/s/\"]\ntimeout = \"1h\"");
        let found = find(kind, &arguments, &["a:1"]).await;
        assert_eq!(labels(&found[0], &format!("__meta_{kind}_")), expected);
    }
}

#[tokio::test]
async fn zookeeper_reports_an_http_port() {
    let server = MockServer::start(|_: &ReceivedRequest| status(400)).await;
    let address = server.url.strip_prefix("http://").unwrap();
    let arguments = format!("servers = [{address:?}]\npaths = [\"/\"]");
    fails_with("nerve", &arguments, "ZooKeeper's plaintext client port").await;
}

#[tokio::test]
async fn unrelated_json_is_an_error_instead_of_an_empty_list() {
    let server = MockServer::start(|_: &ReceivedRequest| json(r#"{"error": "down"}"#)).await;
    let url = &server.url;
    for (kind, arguments) in [
        ("dockerswarm", format!("host = {url:?}\nrole = \"nodes\"")),
        ("eureka", format!("server = {url:?}")),
        ("marathon", format!("servers = [{url:?}]")),
        ("nomad", format!("server = {url:?}")),
        ("puppetdb", format!("url = {url:?}\nquery = \"q\"")),
    ] {
        fails_with(kind, &arguments, "the response has no list of").await;
    }
}

#[test]
fn cloud_arguments_without_an_effect_are_reported() {
    for (component, arguments, ignored) in [
        (
            "discovery.scaleway",
            "role = 'instance';secret_key = 'k';project_id = 'p';access_key = 'a'",
            "project_id access_key",
        ),
        (
            "discovery.triton",
            "dns_suffix = 'd';endpoint = 'e';account = 'a'",
            "account",
        ),
        (
            "discovery.stackit",
            "project = 'p';private_key = 'k';endpoint = 'http://e';region = 'r'",
            "private_key region",
        ),
        (
            "discovery.openstack",
            "role = 'loadbalancer';region = 'r';all_tenants = true;port = 1",
            "all_tenants port",
        ),
        (
            "discovery.openstack",
            "role = 'instance';region = 'r';identity_endpoint = 'http://e';password = 'p';\
             userid = 'u';username = 'n';application_credential_id = 'a'",
            "username application_credential_id",
        ),
        (
            "loki.source.azure_event_hubs",
            "event_hubs = ['h'];forward_to = [];fully_qualified_namespace = 'n:1';\
             authentication {;mechanism = 'oauth';connection_string = 'c';}",
            "connection_string",
        ),
        (
            "otelcol.receiver.googlecloudpubsub",
            "subscription = 'projects/p/subscriptions/s';insecure = true;output { }",
            "insecure",
        ),
    ] {
        let text = format!("{component} 'x' {{;{arguments};}}")
            .replace(';', "\n")
            .replace('\'', "\"");
        let files = [syntax::SourceFile::new("test.alloy", &text)];
        let report = corten::app::check(corten::graph::Stability::Experimental, &files).render();
        for name in ignored.split(' ') {
            let warns = |line: &str| line.contains(name) && line.contains("no effect");
            assert!(report.lines().any(warns), "{name}: {report}");
        }
    }
}
