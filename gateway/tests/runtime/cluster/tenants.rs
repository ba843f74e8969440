//! Limits and usage across the nodes of a cluster.

use axum::http::Method;
use loadtest::ports;
use serde_json::{Value, json};
use test_support::{TIMEOUT, http_request, until};

use crate::cluster::nodes::{TestCluster, until_active};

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

    // A repeated decommission must not count the usage again.
    for _ in 0..2 {
        let path = "/api/v0/cluster/decommission";
        let (status, body) = http_request(&nodes[1].admin.to_string(), Method::POST, path, &[], "")
            .await
            .unwrap();
        assert_eq!(status, 200, "{body}");
    }
    nodes[1].process.kill().await.unwrap();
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
