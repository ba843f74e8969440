//! Which signals a component without a `clustering` block routes, and how the status explains it.

use std::time::Duration;

use axum::http::Method;
use loadtest::ports;
use serde_json::{Value, json};
use test_support::{TIMEOUT, corten, http_request, until};
use tokio::time::{Instant, sleep};

use crate::cluster::nodes::{TestCluster, TestNode, until_active};

/// The components that every pipeline can end in. Nothing listens on their addresses.
const DESTINATIONS: &str = r#"
otelcol.exporter.otlphttp "ordered" {
	client {
		endpoint = "http://127.0.0.1:1/" + sys.env("NODE")
		headers  = {"X-Node" = sys.env("NODE")}
	}
}

otelcol.exporter.otlphttp "unordered" {
	client { endpoint = "http://127.0.0.1:1" }

	sending_queue { accepts_out_of_order = true }
}

otelcol.exporter.debug "out" { }

otelcol.connector.servicegraph "graph" {
	output { metrics = [otelcol.exporter.otlphttp.ordered.input] }
}

declare "labelled" {
	argument "value" { }

	prometheus.remote_write "out" {
		external_labels = {origin = argument.value.value}

		endpoint { url = "http://127.0.0.1:1" }
	}

	export "receiver" { value = prometheus.remote_write.out.receiver }
}
"#;

const ORDERED: &str = "otelcol.exporter.otlphttp.ordered.input";
const UNORDERED: &str = "otelcol.exporter.otlphttp.unordered.input";
const GRAPH: &str = "otelcol.connector.servicegraph.graph.input";
const DISABLED: &str = "clustering { enabled = false }";

const ANY_ORDER: Option<&str> = Some("accept any order");
const NO_WHOLE_TRACES: Option<&str> = Some("needs whole traces");

/// Builds one configuration with a pipeline for each expectation.
#[derive(Default)]
struct RoutingTable {
    text: String,
    /// The component, the signal, and a part of the reason if it is not routed.
    expected: Vec<(String, &'static str, Option<&'static str>)>,
}

impl RoutingTable {
    /// Adds a component, and returns its ID.
    fn add(&mut self, name: &str, body: &str) -> String {
        let label = format!("c{}", self.text.len());
        self.text += &format!("{name} \"{label}\" {{\n{body}\n}}\n");
        format!("{name}.{label}")
    }

    /// Adds an OTLP processor or connector, and returns its input.
    fn processor(&mut self, name: &str, body: &str, signal: &str, to: &str) -> String {
        let body = format!("{body}\noutput {{ {signal} = [{to}] }}");
        self.add(&format!("otelcol.{name}"), &body) + ".input"
    }

    fn sampler(&mut self, body: &str, to: &str, reason: Option<&'static str>) -> String {
        let body = format!("{body}\npolicy {{\nname = \"all\"\ntype = \"always_sample\"\n}}");
        let input = self.processor("processor.tail_sampling", &body, "traces", to);
        self.expected
            .push((input.replace(".input", ""), "traces", reason));
        input
    }

    fn receiver(
        &mut self,
        name: &str,
        signal: &'static str,
        to: &str,
        reason: Option<&'static str>,
    ) {
        let listen = "endpoint = \"127.0.0.1:0\"";
        let http = "http {\nlisten_address = \"127.0.0.1\"\nlisten_port = 0\n}";
        let body = match name {
            "otelcol.receiver.otlp" => {
                format!("http {{ {listen} }}\noutput {{ {signal} = [{to}] }}")
            }
            "prometheus.receive_http" | "loki.source.api" => format!("forward_to = [{to}]\n{http}"),
            _ => format!("{listen}\noutput {{ {signal} = [{to}] }}"),
        };
        let id = self.add(name, &body);
        self.expected.push((id, signal, reason));
    }

    fn otlp(&mut self, signal: &'static str, to: &str, reason: Option<&'static str>) {
        self.receiver("otelcol.receiver.otlp", signal, to, reason);
    }

    fn remote_write(&mut self, labels: &str, endpoint: &str, reason: Option<&'static str>) {
        let body = format!(
            "external_labels = {{{labels}}}\nendpoint {{\nurl = \"http://127.0.0.1:1\"\n{endpoint}\n}}"
        );
        let to = self.add("prometheus.remote_write", &body) + ".receiver";
        self.receiver("prometheus.receive_http", "metrics", &to, reason);
    }

    fn add_order_cases(&mut self) {
        for signal in ["metrics", "logs"] {
            self.otlp(signal, ORDERED, None);
            self.otlp(signal, UNORDERED, ANY_ORDER);
            self.otlp(signal, "otelcol.exporter.debug.out.input", ANY_ORDER);
            self.otlp(signal, &format!("{UNORDERED}, {ORDERED}"), None);
        }
        for name in [
            "datadog",
            "influxdb",
            "prometheus_remote_write",
            "splunkhec",
        ] {
            self.receiver(
                &format!("otelcol.receiver.{name}"),
                "metrics",
                ORDERED,
                None,
            );
        }
        for name in ["cumulativetodelta", "deltatocumulative", "interval"] {
            let to = self.processor(&format!("processor.{name}"), "", "metrics", UNORDERED);
            self.otlp("metrics", &to, None);
        }
        let count = self.processor("connector.count", "", "metrics", ORDERED);
        self.otlp("logs", &count, ANY_ORDER);
        self.remote_write("", "", None);
        self.remote_write("", "accepts_out_of_order = true", ANY_ORDER);

        let endpoint = "endpoint {\nurl = \"http://127.0.0.1:1\"\naccepts_out_of_order = true\n}";
        let loki = self.add("loki.write", endpoint) + ".receiver";
        self.receiver("loki.source.api", "logs", &loki, ANY_ORDER);
        let body = format!("forward_to = [{loki}]\nstage.multiline {{ firstline = \"^x\" }}");
        let multiline = self.add("loki.process", &body) + ".receiver";
        self.receiver("loki.source.api", "logs", &multiline, None);
    }

    fn add_trace_cases(&mut self) {
        self.otlp("traces", ORDERED, NO_WHOLE_TRACES);
        self.otlp("traces", GRAPH, None);
        let sampler = self.sampler("", GRAPH, None);
        self.otlp("traces", &sampler, NO_WHOLE_TRACES);
        let sampler = self.sampler(DISABLED, ORDERED, Some("enabled = false"));
        self.otlp("traces", &sampler, None);
    }

    fn add_identity_cases(&mut self) {
        let detection = "processor.resourcedetection";
        let host = self.processor(detection, "detectors = [\"system\"]", "traces", ORDERED);
        self.sampler("", &host, Some("detects the node's host"));
        let host = self.processor(detection, "detectors = [\"system\"]", "logs", ORDERED);
        self.otlp("logs", &host, Some("detects the node's host"));
        let environment = self.processor(detection, "", "logs", ORDERED);
        self.otlp("logs", &environment, None);

        let filter = "passthrough = true\nfilter { node = \"worker\" }";
        let pods = self.processor("processor.k8sattributes", filter, "logs", ORDERED);
        self.otlp("logs", &pods, Some("filters by the node"));

        let differs = Some("differs between");
        let action = "action {\nkey = \"node\"\naction = \"insert\"\nvalue = sys.env(\"NODE\")\n}";
        let attributes = self.processor("processor.attributes", action, "logs", ORDERED);
        self.otlp("logs", &attributes, differs);
        self.remote_write("node = sys.env(\"NODE\")", "", differs);
        self.remote_write("node = constants.hostname", "", Some("host name"));
        self.remote_write("region = sys.env(\"REGION\")", "", None);
        self.remote_write("replica = \"r-INDEX\"", "", differs);
        self.remote_write("replica = INDEX", "", differs);
        self.remote_write("node = \"node-0\"", "", None);
        self.remote_write("", "bearer_token = sys.env(\"NODE\")", None);
        self.remote_write("", "bearer_token = \"t-INDEX\"", None);
        for (value, reason) in [
            ("sys.env(\"NODE\")", differs),
            ("\"r-INDEX\"", differs),
            ("\"east\"", None),
        ] {
            let to = self.add("labelled", &format!("value = {value}")) + ".receiver";
            self.receiver("prometheus.receive_http", "metrics", &to, reason);
        }
    }

    /// The expectations that a status does not meet.
    fn mismatches(&self, status: &Value) -> Vec<String> {
        let routes = status["routing"].as_array().unwrap();
        let mut mismatches = Vec::new();
        for (component, signal, reason) in &self.expected {
            let is_same = |it: &&Value| it["component"] == *component && it["signal"] == *signal;
            let route = routes.iter().find(is_same).unwrap_or(&Value::Null);
            let given = route["reason"].as_str().unwrap_or_default();
            if route["routed"] != reason.is_none() || !given.contains(reason.unwrap_or_default()) {
                mismatches.push(format!("{component}: expected {reason:?}, got {route}"));
            }
        }
        mismatches
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn default_follows_the_later_components() {
    let mut table = RoutingTable::default();
    table.add_order_cases();
    table.add_trace_cases();
    table.add_identity_cases();

    let cluster = TestCluster::new(2, "");
    let mut nodes = Vec::new();
    for (index, name) in ["node-0", "node-1"].into_iter().enumerate() {
        let text = table.text.replace("INDEX", &index.to_string());
        cluster.set_configuration(&(text + DESTINATIONS));
        let environment = vec![("REGION".to_owned(), "east".into())];
        let flags = ["--stability.level=experimental"];
        let mut node = cluster.launch_with(index, name, &flags, environment);
        node.ready().await;
        nodes.push(node);
    }
    until_active(&nodes).await;

    for node in &nodes {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let mismatches = table.mismatches(&node.cluster_status().await);
            if mismatches.is_empty() {
                break;
            }
            assert!(Instant::now() < deadline, "{mismatches:#?}");
            sleep(Duration::from_millis(100)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn variables_of_a_collector_file_count_if_they_differ() {
    let documents = r#"
receivers:
  otlp: {protocols: {http: {endpoint: "127.0.0.1:0"}}}
processors:
  resource/node: {attributes: [{key: node, value: "${env:NODE}", action: insert}]}
  resource/region: {attributes: [{key: region, value: "${env:REGION:-east}", action: insert}]}
exporters:
  otlphttp: {endpoint: "http://127.0.0.1:1", headers: {X-Node: "${env:NODE}"}}
service:
  telemetry: {metrics: {level: none}}
  pipelines:
    logs: {receivers: [otlp], processors: [resource/node], exporters: [otlphttp]}
    metrics: {receivers: [otlp], processors: [resource/region], exporters: [otlphttp]}
"#;
    let cluster = TestCluster::new(2, documents);
    let nodes = cluster.start(&["--config.format=otelcol"]).await;
    until_active(&nodes).await;

    until_status_has(
        &nodes[0],
        "does not route logs: a setting of otelcol.processor.",
    )
    .await;
    until_status_has(&nodes[0], "routes metrics").await;
}

const PIPELINE: &str = r#"
otelcol.receiver.otlp "in" {
	http { endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }

	output {
		logs   = [otelcol.processor.resourcedetection.host.input]
		traces = [otelcol.exporter.otlphttp.out.input]
	}
}

otelcol.processor.resourcedetection "host" {
	detectors = ["DETECTOR"]

	output { logs = [otelcol.exporter.otlphttp.out.input] }
}

otelcol.exporter.otlphttp "out" {
	client { endpoint = "http://127.0.0.1:1" }
}
"#;

/// Sends the logs of many resources, and returns how many items the node has forwarded so far.
async fn send_logs(node: &TestNode, address: &str) -> f64 {
    let resource = |number: u32| {
        let name = json!({"key": "service.name", "value": {"stringValue": number.to_string()}});
        json!({"resource": {"attributes": [name]}, "scopeLogs": [{"logRecords": [{"body": {"stringValue": "x"}}]}]})
    };
    let body = json!({"resourceLogs": (0..50).map(resource).collect::<Value>()}).to_string();
    let headers = [("content-type", "application/json")];
    let response = http_request(
        address,
        Method::POST,
        "/v1/logs",
        &headers,
        body.into_bytes(),
    )
    .await;
    assert_eq!(response.unwrap().0, 200);
    node.metric("corten_cluster_forwarded_items_total").await
}

async fn until_status_has(node: &TestNode, line: &str) {
    until(line, async || {
        let mut command = corten();
        command.args(["cluster", "status", &format!("--server={}", node.admin)]);
        let output = tokio::task::spawn_blocking(move || command.output().unwrap());
        String::from_utf8_lossy(&output.await.unwrap().stdout).contains(line)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_of_a_later_component_starts_and_ends_routing() {
    let cluster = TestCluster::new(2, &PIPELINE.replace("DETECTOR", "system"));
    let addresses = ports::free(2).unwrap();
    let mut nodes = Vec::new();
    for (index, address) in addresses.iter().enumerate() {
        let environment = vec![("OTLP_PORT".to_owned(), address.port().to_string().into())];
        nodes.push(cluster.launch_with(index, &format!("node-{index}"), &[], environment));
    }
    for node in &mut nodes {
        node.ready().await;
    }
    until_active(&nodes).await;
    let (first, address) = (&nodes[0], addresses[0].to_string());

    until_status_has(
        first,
        "otlp.in does not route traces: no later component needs",
    )
    .await;
    until_status_has(
        first,
        "otlp.in does not route logs: otelcol.processor.resourcedetection.host",
    )
    .await;
    assert_eq!(send_logs(first, &address).await, 0.0);

    cluster.set_configuration(&PIPELINE.replace("DETECTOR", "env"));
    first.get("/-/reload").await;
    until_status_has(first, "otlp.in does not route logs: on node-1").await;
    assert_eq!(send_logs(first, &address).await, 0.0);

    nodes[1].get("/-/reload").await;
    until_status_has(first, "otelcol.receiver.otlp.in routes logs").await;
    let forwarded = send_logs(first, &address).await;
    assert!(forwarded > 0.0);

    cluster.set_configuration(&PIPELINE.replace("DETECTOR", "system"));
    nodes[1].get("/-/reload").await;
    until_status_has(first, "otlp.in does not route logs: on node-1").await;
    assert_eq!(send_logs(first, &address).await, forwarded);
}
