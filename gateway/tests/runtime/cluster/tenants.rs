//! Limits and usage across the nodes of a cluster.

use axum::http::Method;
use loadtest::ports;
use serde_json::{Value, json};
use test_support::{http_request, until};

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
