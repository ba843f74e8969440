//! Limits and usage across the nodes of a cluster.

use axum::http::Method;
use loadtest::ports;
use serde_json::{Value, json};
use test_support::{TIMEOUT, capture, corten, http_request, until};

use crate::cluster::nodes::{TestCluster, TestNode, command, until_active};

const CONFIGURATION: &str = r#"
tenancy {
	limits {
		active_streams = 1000
	}
}

loki.source.api "in" {
	forward_to = [loki.echo.out.receiver]

	http {
		listen_address = "127.0.0.1"
		listen_port    = encoding.from_json(sys.env("PORT"))
	}

	clustering {
		enabled = true
	}
}

loki.echo "out" { }
"#;

#[tokio::test(flavor = "multi_thread")]
async fn stream_limit_covers_all_nodes_and_usage_survives_a_decommission() {
    let ports = ports::free(2).unwrap();
    let cluster = TestCluster::new(2, CONFIGURATION);
    let mut nodes = [0, 1].map(|index| {
        let port = ("PORT".to_owned(), ports[index].port().to_string().into());
        cluster.launch_with(index, &format!("node-{index}"), &[], [port].into())
    });
    for node in &mut nodes {
        node.ready().await;
    }
    until_active(&nodes).await;
    let push = async |pods: std::ops::Range<u32>| {
        let stream = |pod: u32| json!({"stream": {"pod": pod.to_string()}, "values": [["1", "x"]]});
        let body = json!({"streams": pods.map(stream).collect::<Value>()}).to_string();
        let headers = [("content-type", "application/json"), ("x-scope-orgid", "a")];
        let address = ports[0].to_string();
        let response = http_request(&address, Method::POST, "/loki/api/v1/push", &headers, body);
        response.await.unwrap().0
    };
    let mut accepted = 0;
    until("both nodes own streams", async || {
        assert_eq!(push(accepted..accepted + 1).await, 204);
        accepted += 1;
        nodes[1]
            .get("/metrics")
            .await
            .contains("corten_tenant_active_series{")
    })
    .await;
    assert_eq!(push(accepted..1200).await, 204);
    accepted = 1200;
    // Each node alone is below the limit, and stays below it until this wait times out.
    until(
        "gossip has reported the streams on the other node",
        async || {
            let is_rejected = push(accepted..accepted + 1).await == 400;
            accepted += u32::from(!is_rejected);
            is_rejected
        },
    )
    .await;
    let usage: Value = serde_json::from_str(&nodes[1].get("/api/v0/tenants").await).unwrap();
    assert_eq!(usage["tenants"]["a"]["logs"]["items"], accepted);
    assert_eq!(usage["tenants"]["a"]["active_streams"], accepted);
    until("the page has the tenant's rate", async || {
        let page = nodes[1].get("/tenants").await;
        page.contains("data-label=\"Rate\">") && !page.contains("data-label=\"Rate\">0 B/s")
    })
    .await;

    // A repeated decommission must not count the usage again.
    for _ in 0..2 {
        let path = "/api/v0/cluster/decommission";
        let (status, body) = http_request(&nodes[1].admin.to_string(), Method::POST, path, &[], "")
            .await
            .unwrap();
        assert_eq!(status, 200, "{body}");
    }
    nodes[1].process.kill().await.unwrap();
    until_members(&nodes[0], 1, &[]).await;
    assert_usage_lacks(&nodes[0], None).await;
    let usage: Value = serde_json::from_str(&nodes[0].get("/api/v0/tenants").await).unwrap();
    assert_eq!(usage["tenants"]["a"]["logs"]["items"], accepted);
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_count_once_after_a_restart() {
    let ports = ports::free(2).unwrap();
    let cluster = TestCluster::new(2, CONFIGURATION);
    let launch = |index: usize| {
        let port = ("PORT".to_owned(), ports[index].port().to_string().into());
        cluster.launch_with(index, &format!("node-{index}"), &[], [port].into())
    };
    let push = async || {
        let stream = |pod: u32| json!({"stream": {"pod": pod.to_string()}, "values": [["1", "x"]]});
        let body = json!({"streams": (0..900).map(stream).collect::<Value>()}).to_string();
        let headers = [("content-type", "application/json"), ("x-scope-orgid", "a")];
        let address = ports[0].to_string();
        let response = http_request(&address, Method::POST, "/loki/api/v1/push", &headers, body);
        let (status, text) = response.await.unwrap();
        assert_ne!(status, 400, "{text}");
        status == 204
    };
    let name = "corten_tenant_active_series";

    let mut nodes = [0, 1].map(launch);
    for is_restart in [false, true] {
        if is_restart {
            nodes[1].process.terminate(TIMEOUT).await.unwrap();
            until("the remaining node counts all streams", async || {
                push().await && nodes[0].metric(name).await == 900.0
            })
            .await;
            nodes[1] = launch(1);
        }
        for node in &mut nodes {
            node.ready().await;
        }
        until_active(&nodes).await;
        until("each stream counts on one node", async || {
            let is_accepted = push().await;
            let moved = nodes[1].metric(name).await;
            is_accepted && moved > 0.0 && nodes[0].metric(name).await + moved == 900.0
        })
        .await;
    }
}

/// Checks that the page, the JSON and the CSV all name `absent`, or that none names a node.
async fn assert_usage_lacks(node: &TestNode, absent: Option<&str>) {
    until(&format!("the usage lacks {absent:?}"), async || {
        let usage: Value = serde_json::from_str(&node.get("/api/v0/tenants").await).unwrap();
        usage["unreachable_nodes"] == json!(Vec::from_iter(absent))
    })
    .await;

    let page = node.get("/tenants").await;
    let note = format!("their usage is missing: {}", absent.unwrap_or_default());
    assert_eq!(page.contains(&note), absent.is_some(), "{page}");

    let admin = node.admin.to_string();
    let csv = http_request(&admin, Method::GET, "/api/v0/tenants.csv", &[], "");
    let (status, text) = csv.await.unwrap();
    assert_eq!(status, if absent.is_some() { 503 } else { 200 }, "{text}");
    assert!(text.contains(absent.unwrap_or("tenant,")), "{text}");
}

/// Waits until a node has this many live members, and lists these as missing.
async fn until_members(node: &TestNode, live: usize, missing: &[&str]) {
    until("the node has noticed the change", async || {
        let status = node.cluster_status().await;
        status["peers"].as_array().unwrap().len() == live && status["missing"] == json!(missing)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn totals_name_an_absent_node_until_it_returns_or_is_forgotten() {
    let ports = ports::free(4).unwrap();
    let cluster = TestCluster::new(4, CONFIGURATION);
    let launch = |index: usize| {
        let port = ("PORT".to_owned(), ports[index].port().to_string().into());
        cluster.launch_with(index, &format!("node-{index}"), &[], [port].into())
    };
    let mut nodes = [0, 1, 2].map(launch);
    for node in &mut nodes {
        node.ready().await;
    }
    until_active(&nodes).await;
    assert_usage_lacks(&nodes[0], None).await;

    // A node that shuts down keeps its usage.
    nodes[2].process.terminate(TIMEOUT).await.unwrap();
    until_members(&nodes[0], 2, &[]).await;
    assert_usage_lacks(&nodes[0], Some("node-2")).await;
    nodes[2] = launch(2);
    nodes[2].ready().await;
    until_active(&nodes).await;
    assert_usage_lacks(&nodes[0], None).await;

    nodes[2].process.kill().await.unwrap();
    for node in &nodes[..2] {
        until_members(node, 2, &["node-2"]).await;
    }
    assert_usage_lacks(&nodes[0], Some("node-2")).await;
    let members = nodes[0].get("/clustering").await;
    assert!(members.contains(">node-2</td>"), "{members}");
    for path in ["/", "/graph", "/queues", "/?node=node-2"] {
        let page = nodes[0].get(path).await;
        assert!(page.contains("did not respond: node-2"), "{path}: {page}");
        assert!(!page.contains("Healthy"), "{path}: {page}");
    }

    // A new node has never seen the dead one.
    let mut new = launch(3);
    new.ready().await;
    until("the new node has joined", async || {
        new.metric("corten_cluster_ring_members").await == 3.0
    })
    .await;
    assert_usage_lacks(&new, Some("node-2")).await;
    let server = format!("--server={}", new.admin);
    let (_, status) = capture(corten().args(["status", "--cluster", &server]));
    assert!(status.contains("totals without node-2."), "{status}");

    command(&new, &["cluster", "forget"]).await.unwrap();
    assert_usage_lacks(&new, None).await;
    assert_usage_lacks(&nodes[0], None).await;
}
