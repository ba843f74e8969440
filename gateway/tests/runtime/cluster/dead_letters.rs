//! The dead letters of one member open from the others.

use http::Method;
use serde_json::json;
use test_support::{free_address, http_request, until};

use crate::{
    cluster::nodes::{TestCluster, until_active},
    graph::server::serve,
};

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_open_from_another_member() {
    let backend = serve(|_| (400, Vec::new(), b"too old".to_vec()));
    let configuration = format!(
        r#"livedebugging {{ enabled = true }}
        otelcol.receiver.otlp "in" {{
            http {{ endpoint = sys.env("RECEIVER") }}
            clustering {{ enabled = false }}
            output {{ logs = [otelcol.exporter.otlphttp.out.input] }}
        }}
        otelcol.exporter.otlphttp "out" {{
            client {{ endpoint = "http://{backend}" }}
        }}"#
    );
    let cluster = TestCluster::new(2, &configuration);
    let receivers = [free_address(), free_address()].map(|address| address.to_string());
    let mut nodes = [0, 1].map(|index| {
        let environment = vec![("RECEIVER".to_owned(), receivers[index].as_str().into())];
        cluster.launch_with(index, &format!("node-{index}"), &[], environment)
    });
    for node in &mut nodes {
        node.ready().await;
    }
    until_active(&nodes).await;

    let record = json!({ "body": { "stringValue": "the rejected line" } });
    let body = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [record] }] }] });
    let headers = [("content-type", "application/json")];
    let sent = http_request(
        &receivers[0],
        Method::POST,
        "/v1/logs",
        &headers,
        body.to_string(),
    );
    assert_eq!(sent.await.unwrap().0, 200);

    let mut page = String::new();
    until("the other member lists the dead letter", async || {
        page = nodes[1].get("/queues").await;
        page.contains("/queues/dead-letter?")
    })
    .await;
    assert!(
        page.contains("too old") && page.contains(" on node-0"),
        "{page}"
    );
    assert!(
        !page.contains("No dead letters") && !page.contains("Delete it"),
        "{page}"
    );
    assert!(nodes[0].get("/queues").await.contains("Delete it"));

    let link = page
        .split('"')
        .find(|part| part.starts_with("/queues/dead-letter?"));
    let payload = nodes[1].get(&link.unwrap().replace("&amp;", "&")).await;
    assert!(payload.contains("the rejected line"), "{payload}");
}
