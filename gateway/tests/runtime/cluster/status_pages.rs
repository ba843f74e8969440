//! The pages and `corten status` of any node show each problem with its own node, endpoint and
//! tenant.

use axum::http::Method;
use loadtest::ports;
use serde_json::{Value, json};
use test_support::{
    capture, corten, http_request,
    loki::{Loki, ResponseMode},
    wait_until,
};

use crate::cluster::nodes::{TestCluster, TestNode, command, until_active};

const CONFIGURATION: &str = r#"
loki.source.api "in" {
	forward_to = [loki.write.out.receiver]

	http {
		listen_address = "127.0.0.1"
		listen_port    = encoding.from_json(sys.env("PORT"))
	}

	clustering {
		enabled = false
	}
}

loki.write "out" {
	endpoint {
		name       = "east"
		url        = "http://EAST/loki/api/v1/push"
		batch_wait = "100ms"
	}

	endpoint {
		name       = "west"
		url        = "http://WEST/loki/api/v1/push"
		batch_wait = "100ms"
	}
}

loki.source.file "app" {
	targets    = [{__path__ = "DIRECTORY/" + sys.env("NODE") + ".log"}]
	forward_to = [loki.write.out.receiver]
}
"#;

async fn push(address: String, tenant: &str, lines: u32) {
    let values: Value = (1..=lines).map(|it| json!([it.to_string(), "x"])).collect();
    let body = json!({"streams": [{"stream": {"app": "shop"}, "values": values}]}).to_string();
    let headers = [
        ("content-type", "application/json"),
        ("x-scope-orgid", tenant),
    ];
    let response = http_request(&address, Method::POST, "/loki/api/v1/push", &headers, body);
    assert_eq!(response.await.unwrap().0, 204);
}

/// Waits until a page has all of `texts`, and returns it.
async fn expect_page(node: &TestNode, path: &str, texts: &[&str]) -> String {
    let mut page = String::new();
    let is_expected = wait_until(async || {
        page = node.get(path).await;
        texts.iter().all(|text| page.contains(text))
    })
    .await;
    assert!(is_expected, "{path}: expected {texts:?}:\n{page}");
    page
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_shows_each_problem_with_its_node_endpoint_and_tenant() {
    let (east, east_address) = Loki::start().await;
    let (west, west_address) = Loki::start().await;
    east.set(ResponseMode::Down);
    west.lock().blocked_tenant = Some("bank".to_owned());
    let directory = tempfile::tempdir().unwrap();
    let unreadable = directory.path().join("node-1.log");
    // Unlike missing permissions, a cycle is an error for root too.
    std::os::unix::fs::symlink(&unreadable, &unreadable).unwrap();
    let configuration = CONFIGURATION
        .replace("EAST", &east_address)
        .replace("WEST", &west_address)
        .replace("DIRECTORY", directory.path().to_str().unwrap());

    let ports = ports::free(3).unwrap();
    let cluster = TestCluster::new(3, &configuration);
    let mut nodes = [0, 1, 2].map(|index| {
        let port = ("PORT".to_owned(), ports[index].port().to_string().into());
        cluster.launch_with(index, &format!("node-{index}"), &[], [port].into())
    });
    for node in &mut nodes {
        node.ready().await;
    }
    until_active(&nodes).await;
    for (index, tenant, lines) in [(0, "shop", 3), (1, "bank", 2), (2, "shop", 4)] {
        push(ports[index].to_string(), tenant, lines).await;
    }
    west.until_lines(4).await;
    let pause = ["queue", "pause", "loki.write.out#east"];
    command(&nodes[2], &pause).await.unwrap();

    let outages = [
        (
            "node-0: endpoint east, tenant shop: ",
            "empty ring (3 items",
        ),
        (
            "node-1: endpoint east, tenant bank: ",
            "empty ring (2 items",
        ),
        (
            "node-1: endpoint west, tenant bank: ",
            "is blocked (2 items",
        ),
    ];
    let scopes = outages.map(|(scope, _)| scope);
    let server = format!("--server={}", nodes[2].admin);
    let overview = expect_page(&nodes[2], "/", &scopes).await;
    let (_, status) = capture(corten().args(["status", "--cluster", &server]));
    for (text, end) in [(&overview, "</p>"), (&status, "\n")] {
        assert_eq!(text.matches(": endpoint ").count(), 3, "{text}");
        for (scope, error) in outages {
            let (_, rest) = text.split_once(scope).unwrap();
            let (message, _) = rest.split_once(end).unwrap();
            assert!(message.contains(error), "{scope}{message}");
        }
    }
    assert!(!overview.contains('`'), "{overview}");
    assert!(overview.contains("/component/loki.source.file.app?node=node-1"));

    // The pause on one node does not hide the failures on the others.
    assert!(status.contains(" s; paused on node-2\n"), "{status}");
    expect_page(&nodes[2], "/queues", &["paused on node-2", "empty ring"]).await;

    // The graph and the page agree, whichever node serves them.
    let path = "/component/loki.source.file.app";
    for node in &nodes {
        let texts = ["<p>1 of ", "symbolic links"];
        expect_page(node, "/graph?q=unhealthy", &texts).await;
        let texts = ["verdict bad", "shows <b>node-1</b>", "/node-1.log&quot;"];
        expect_page(node, path, &texts).await;
        let texts = ["verdict good", "shows <b>node-2</b>", "/node-2.log&quot;"];
        expect_page(node, &format!("{path}?node=node-2"), &texts).await;
    }
}
