//! Any node can look up the owner and the outcome of a trace.

use std::net::SocketAddr;

use loadtest::{
    client::{ClientTarget, OtlpClient, OtlpProtocol, SendOutcome},
    ports,
};
use test_support::until;
use tokio::{task::JoinSet, time::sleep};

use crate::cluster::{
    nodes::{TestCluster, TestNode},
    traces::{self, PAUSE},
};

/// A trace ID in hexadecimal.
fn format_trace_id(trace: u64) -> String {
    let number = trace + 1;
    format!("{:016x}{number:016x}", number.swap_bytes())
}

/// The owner of a trace according to `node`, or an empty string if it knows none.
async fn fetch_owner(node: &TestNode, trace: u64) -> String {
    let page = node
        .get(&format!("/clustering?q={}", format_trace_id(trace)))
        .await;
    let owned = page.split_once("</b> owns this trace");
    owned.map_or_else(String::new, |(before, _)| {
        before.rsplit_once("<b>").unwrap().1.to_owned()
    })
}

async fn send_span(to: SocketAddr, trace: u64, number: u64) {
    let target = ClientTarget::new(OtlpProtocol::Grpc, to.to_string()).as_tenant(Some("team-a"));
    let client = OtlpClient::new(target);
    while !matches!(
        client.send(&traces::request(trace, number)).await,
        SendOutcome::Acked { .. }
    ) {
        sleep(PAUSE).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_reports_a_traces_owner_and_outcome() {
    let free = ports::free(4).unwrap();
    let (out, grpc) = free.split_first().unwrap();
    let mut tasks = JoinSet::new();
    let _arrived = traces::backend(*out, &mut tasks).await;
    let configuration = traces::CONFIGURATION.replacen("\tgrpc {", "\ttenant { }\n\n\tgrpc {", 1);
    let cluster = TestCluster::new(3, &configuration);
    let launch = |index: usize| {
        let environment = [("GRPC", grpc[index]), ("BACKEND", *out)]
            .map(|(name, address)| (name.to_owned(), address.to_string().into()));
        cluster.launch_with(index, &format!("node-{index}"), &[], environment.into())
    };
    let mut nodes = vec![launch(0), launch(1)];
    for node in &mut nodes {
        node.ready().await;
    }
    let agree = async |nodes: &[TestNode], trace: u64| {
        let first = fetch_owner(&nodes[0], trace).await;
        for node in nodes {
            if fetch_owner(node, trace).await != first {
                return None;
            }
        }
        Some(first)
    };
    until("both nodes own something", async || {
        let mut owners = Vec::new();
        for trace in 0..20 {
            owners.push(agree(&nodes, trace).await);
        }
        ["node-0", "node-1"]
            .iter()
            .all(|name| owners.contains(&Some((*name).to_owned())))
    })
    .await;
    let mut before = Vec::new();
    for trace in 0..20 {
        before.push(fetch_owner(&nodes[0], trace).await);
    }

    nodes.push(launch(2));
    nodes[2].ready().await;
    let mut moved = 0;
    until("the third node owns a trace", async || {
        for trace in 0..20 {
            if agree(&nodes, trace).await.as_deref() == Some("node-2") {
                moved = trace;
                return true;
            }
        }
        false
    })
    .await;
    let page = nodes[1]
        .get(&format!("/clustering?q={}", format_trace_id(moved)))
        .await;
    let expected = format!("<b>{}</b> did.", before[moved as usize]);
    assert!(page.contains(&expected), "{expected}: {page}");

    // One trace has no error, and the other has an error in its last span.
    send_span(grpc[0], 1, 0).await;
    send_span(grpc[1], 3, 3).await;
    for (trace, expected) in [(1, "no policy matched"), (3, "the policy errors")] {
        for node in &nodes {
            until(expected, async || {
                node.get(&format!("/missing?q={}", format_trace_id(trace)))
                    .await
                    .contains(expected)
            })
            .await;
        }
    }
    for path in [
        "/",
        "/?node=node-0",
        "/cost",
        "/graph",
        "/queues?node=node-0",
    ] {
        until("every member reports its totals", async || {
            let page = nodes[2].get(path).await;
            page.contains("Whole cluster") && !page.contains("did not respond")
        })
        .await;
    }
    let components = async |path: &str| {
        let status: serde_json::Value = serde_json::from_str(&nodes[2].get(path).await).unwrap();
        status["components"].as_u64().unwrap() as usize
    };
    let expected = nodes.len() * components("/api/v0/status").await;
    until("the status covers every member", async || {
        components("/api/v0/status?cluster=true").await == expected
    })
    .await;
    until("every member is searched", async || {
        let page = nodes[2].get("/missing?q=shop").await;
        page.contains("searched") && !page.contains("did not respond")
    })
    .await;
    let page = nodes[2].get("/clustering?q=team-a").await;
    assert!(page.contains("id=\"holders\""), "{page}");
}
