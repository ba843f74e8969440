//! `corten cost report`, compared with what the backends have counted.

use std::{
    collections::{BTreeMap, HashSet},
    net::SocketAddr,
    sync::Arc,
    time::SystemTime,
};

use axum::{
    Router,
    body::Bytes,
    extract::{Path, State},
    http::{HeaderMap, Method, StatusCode},
    routing::{get, post},
};
use loadtest::ports;
use parking_lot::Mutex;
use protos::prometheus::{self, LabelSet, SeriesWriter};
use serde_json::{Value, json};
use test_support::{capture, corten, http_request, until};
use tokio::net::TcpListener;

use crate::cluster::nodes::{TestCluster, TestNode, command, until_active};

/// The receiver does not route, so every node sees every series.
const CONFIGURATION: &str = r#"
tenancy { }

prometheus.receive_http "in" {
	forward_to = [prometheus.remote_write.all.receiver, prometheus.remote_write.reduced.receiver]

	http {
		listen_address = "127.0.0.1"
		listen_port    = encoding.from_json(sys.env("METRICS_PORT"))
	}

	clustering {
		enabled = false
	}
}

prometheus.remote_write "all" {
	endpoint {
		url = "http://" + sys.env("BACKEND") + "/prometheus.remote_write.all"
	}
}

prometheus.remote_write "reduced" {
	endpoint {
		url = "http://" + sys.env("BACKEND") + "/prometheus.remote_write.reduced"

		write_relabel_config {
			source_labels = ["pod"]
			regex         = ".*0"
			action        = "keep"
		}
	}
}

loki.source.api "in" {
	forward_to = [loki.write.out.receiver]

	http {
		listen_address = "127.0.0.1"
		listen_port    = encoding.from_json(sys.env("LOGS_PORT"))
	}
}

loki.write "out" {
	endpoint {
		url                = "http://" + sys.env("BACKEND") + "/loki.write.out"
		batch_wait         = "100ms"
		min_backoff_period = "100ms"
	}
}
"#;

const TENANTS: [(&str, u64); 2] = [("shop", 3000), ("web", 500)];

#[derive(Debug, Default)]
struct StoredData {
    requests: u64,
    items: u64,
    bytes: u64,
    series: HashSet<String>,
}

/// The data by tenant and destination.
type Backends = Arc<Mutex<BTreeMap<(String, String), StoredData>>>;

/// Stores a request, except the first of each tenant, which must be retried.
async fn store(
    State(backends): State<Backends>,
    Path(destination): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> StatusCode {
    let body = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
    let tenant = headers["x-scope-orgid"].to_str().unwrap().to_owned();
    let is_loki = destination.starts_with("loki");
    let mut backends = backends.lock();
    let stored = backends.entry((tenant, destination)).or_default();
    stored.requests += 1;
    if stored.requests == 1 {
        return StatusCode::SERVICE_UNAVAILABLE;
    }

    if is_loki {
        for entry in protos::loki::streams(&body).flat_map(|stream| stream.entries()) {
            stored.items += 1;
            stored.bytes += entry.line().len() as u64;
        }
    } else {
        stored.bytes += body.len() as u64;
        for series in prometheus::series(&body) {
            stored.items += series.items();
            stored.series.insert(series.labels().to_string());
        }
    }
    StatusCode::NO_CONTENT
}

/// Sends one sample of every series, and one log line, of each tenant to a node.
async fn push(ports: &[SocketAddr]) {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    for (tenant, series) in TENANTS {
        let mut writer = SeriesWriter::new();
        for pod in 0..series {
            let (mut set, mut labels) = (LabelSet::new(), Vec::new());
            set.push("__name__", "load");
            set.push("pod", &pod.to_string());
            set.encode(&mut labels).unwrap();
            writer.sample(&labels, 1.0, now.as_millis() as i64, None);
        }
        let samples = snap::raw::Encoder::new().compress_vec(&writer.take().0);
        let stream = json!({"stream": {"app": "api"}, "values": [["1", "a line"]]});
        let lines = json!({"streams": [stream]}).to_string().into_bytes();

        for (address, (path, kind, body)) in ports.iter().zip([
            ("/api/v1/metrics/write", "x-protobuf", samples.unwrap()),
            ("/loki/api/v1/push", "json", lines),
        ]) {
            let (address, kind) = (address.to_string(), format!("application/{kind}"));
            let headers = [("content-type", &*kind), ("x-scope-orgid", tenant)];
            until("the request is accepted", async || {
                let response = http_request(&address, Method::POST, path, &headers, body.clone());
                response.await.unwrap().0 == 204
            })
            .await;
        }
    }
}

async fn change_queues(node: &TestNode, operation: &str) {
    for destination in [
        "loki.write.out",
        "prometheus.remote_write.all",
        "prometheus.remote_write.reduced",
    ] {
        command(node, &["queue", operation, destination])
            .await
            .unwrap();
    }
}

fn run_report(node: &TestNode, format: &str) -> (bool, String) {
    let server = format!("--server={}", node.admin);
    let (status, text) = capture(corten().args(["cost", "report", "--format", format, &server]));
    (status.success(), text)
}

/// Waits until the report has exactly the backends' totals of this many pushes. Returns its rows.
async fn until_reported(node: &TestNode, backends: &Backends, pushes: u64) -> Vec<Value> {
    let mut rows = Vec::new();
    until(&format!("{pushes} pushes are reported"), async || {
        let report: Value = serde_json::from_str(&node.get("/api/v0/cost/report").await).unwrap();
        rows.clone_from(report["rows"].as_array().unwrap());
        let is_complete = |row: &Value| {
            let (_, series) = TENANTS.iter().find(|it| row["tenant"] == it.0).unwrap();
            let (received, sent) = match row["destination"].as_str() {
                Some("loki.write.out") => (1, 1),
                Some("prometheus.remote_write.all") => (*series, *series),
                _ => (*series, series / 10),
            };
            row["received_items"] == pushes * received && row["sent_items"] == pushes * sent
        };
        rows.len() == 6 && rows.iter().all(is_complete) && report["unreachable_nodes"] == json!([])
    })
    .await;

    let backends = backends.lock();
    for (row, ((tenant, destination), stored)) in rows.iter().zip(&*backends) {
        assert_eq!(row["tenant"], **tenant);
        assert_eq!(row["destination"], **destination);
        assert_eq!(row["sent_items"], stored.items, "{row}");
        assert_eq!(row["sent_bytes"], stored.bytes, "{row}");
        if !destination.ends_with("reduced") {
            assert_eq!(row["received_bytes"], stored.bytes, "{row}");
        }
    }
    rows
}

fn assert_close(reported: &Value, actual: u64) {
    let difference = reported.as_u64().unwrap().abs_diff(actual);
    assert!(difference <= actual / 50, "{reported} instead of {actual}");
}

#[tokio::test(flavor = "multi_thread")]
async fn report_matches_the_backends_through_a_crash_and_a_decommission() {
    let backends = Backends::default();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let backend = listener.local_addr().unwrap();
    let router = Router::new().route("/{destination}", post(store));
    let router = router.with_state(backends.clone());
    tokio::spawn(async move { axum::serve(listener, router).await });

    let ports = ports::free(6).unwrap();
    let ports = Vec::from_iter(ports.chunks(2));
    let cluster = TestCluster::new(3, CONFIGURATION);
    let launch = |index: usize| {
        let environment = [
            ("METRICS_PORT", ports[index][0].port().to_string()),
            ("LOGS_PORT", ports[index][1].port().to_string()),
            ("BACKEND", backend.to_string()),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.into()));
        cluster.launch_with(index, &format!("node-{index}"), &[], environment.into())
    };
    let mut nodes = [0, 1, 2].map(launch);
    for node in &mut nodes {
        node.ready().await;
    }
    until_active(&nodes).await;
    for node in &ports {
        push(node).await;
    }
    until_reported(&nodes[0], &backends, 3).await;

    // The node crashes just after it has accepted a push, which it delivers when it has returned.
    change_queues(&nodes[1], "pause").await;
    push(ports[1]).await;
    nodes[1].process.kill().await.unwrap();
    let (is_complete, text) = run_report(&nodes[0], "csv");
    assert!(!is_complete && text.contains("respond: node-1"), "{text}");
    assert!(!text.contains("shop"), "{text}");

    nodes[1] = launch(1);
    nodes[1].ready().await;
    until_active(&nodes).await;
    change_queues(&nodes[1], "resume").await;
    push(ports[1]).await;
    let rows = until_reported(&nodes[2], &backends, 5).await;
    let usage: Value = serde_json::from_str(&nodes[0].get("/api/v0/tenants").await).unwrap();
    for (tenant, series) in TENANTS {
        assert_close(&usage["tenants"][tenant]["peak_series"], series);
        let is_metrics = |row: &&Value| row["tenant"] == tenant && row["signal"] == "metrics";
        for row in rows.iter().filter(is_metrics) {
            let key = (tenant.into(), row["destination"].as_str().unwrap().into());
            assert_close(&row["received_series"], series);
            let stored = backends.lock()[&key].series.len();
            assert_close(&row["sent_series"], stored as u64);
        }
    }

    let (is_complete, text) = run_report(&nodes[1], "csv");
    assert!(is_complete, "{text}");
    assert!(
        text.contains("\nshop,logs,loki.write.out,5,5,30,30,,\n"),
        "{text}"
    );
    let page = nodes[1].get("/tenants").await;
    assert!(page.contains("data-label=\"Items sent\">1,500 "), "{page}");
    let series = "corten_tenant_sent_items_total{tenant=\"web\",\
                  component=\"prometheus.remote_write.reduced\",signal=\"metrics\"} 150\n";
    assert!(nodes[1].get("/metrics").await.contains(series));

    // The node's totals must not return when it starts again with the same storage.
    let admin = nodes[1].admin.to_string();
    let path = "/api/v0/cluster/decommission";
    let response = http_request(&admin, Method::POST, path, &[], "").await;
    assert_eq!(response.unwrap().0, 200);
    nodes[1].process.kill().await.unwrap();
    until_reported(&nodes[0], &backends, 5).await;
    nodes[1] = launch(1);
    nodes[1].ready().await;
    until_active(&nodes).await;
    until_reported(&nodes[1], &backends, 5).await;
}

/// Each way of assigning a tenant, with its own tenants. `BACKEND` serves [`EXPOSITION`].
const ASSIGNING_CONFIGURATION: &str = r#"
prometheus.scrape "in" {
	targets         = [{"__address__" = sys.env("BACKEND")}]
	scrape_interval = "1s"
	scrape_timeout  = "1s"
	forward_to      = [prometheus.relabel.in.receiver]
}

prometheus.relabel "in" {
	forward_to = [prometheus.tenant.all.receiver, prometheus.tenant.reduced.receiver]

	rule {
		target_label = "cluster"
		replacement  = "a"
	}
}

prometheus.tenant "all" {
	from_label = "namespace"
	forward_to = [prometheus.remote_write.all.receiver]
}

prometheus.tenant "reduced" {
	from_label = "namespace"
	forward_to = [prometheus.remote_write.reduced.receiver]
}

prometheus.remote_write "all" {
	endpoint {
		url = "http://" + sys.env("BACKEND") + "/write"
	}
}

prometheus.remote_write "reduced" {
	endpoint {
		url = "http://" + sys.env("BACKEND") + "/write"

		write_relabel_config {
			source_labels = ["pod"]
			regex         = "b"
			action        = "drop"
		}
	}
}

loki.source.api "in" {
	forward_to = [loki.process.direct.receiver]

	http {
		listen_address = "127.0.0.1"
		listen_port    = encoding.from_json(sys.env("LOGS_PORT"))
	}
}

loki.process "direct" {
	forward_to = [loki.write.out.receiver]

	stage.tenant {
		label = "team"
	}

	stage.drop {
		expression = "debug"
	}
}

loki.source.api "queued" {
	forward_to = [loki.process.queued.receiver]

	http {
		listen_address = "127.0.0.1"
		listen_port    = encoding.from_json(sys.env("QUEUED_PORT"))
	}
}

loki.process "queued" {
	forward_to = [loki.write.out.receiver]

	stage.multiline {
		firstline     = "."
		max_wait_time = "100ms"
	}

	stage.tenant {
		value = "queued"
	}

	stage.drop {
		expression = "debug"
	}
}

loki.write "out" {
	endpoint {
		url        = "http://" + sys.env("BACKEND") + "/write"
		tenant_id  = "fallback"
		batch_wait = "100ms"
	}
}

otelcol.receiver.otlp "in" {
	http {
		endpoint = "127.0.0.1:" + sys.env("OTLP_PORT")
	}

	output {
		metrics = [otelcol.processor.tenant.in.input]
		traces  = [otelcol.processor.tenant.in.input, otelcol.exporter.otlphttp.copy.input]
	}
}

otelcol.processor.tenant "in" {
	from_resource = "team"

	output {
		metrics = [otelcol.exporter.otlphttp.out.input]
		traces  = [otelcol.exporter.otlphttp.out.input]
	}
}

otelcol.exporter.otlphttp "out" {
	client {
		endpoint = "http://" + sys.env("BACKEND")
	}
}

otelcol.exporter.otlphttp "copy" {
	client {
		endpoint = "http://" + sys.env("BACKEND")
	}
}
"#;

const EXPOSITION: &str = "load{namespace=\"shop\",pod=\"a\"} 1\n\
                          load{namespace=\"shop\",pod=\"b\"} 1\n\
                          load 1\n";

/// Starts a node whose destinations accept everything. Returns it with its three receivers' ports.
async fn start_accepting(configuration: &str) -> (TestCluster, TestNode, Vec<SocketAddr>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let backend = listener.local_addr().unwrap();
    let router = Router::new().route("/metrics", get(async || EXPOSITION));
    let router = router.fallback(async |_: Bytes| StatusCode::OK);
    tokio::spawn(async move { axum::serve(listener, router).await });

    let ports = ports::free(3).unwrap();
    let names = ["LOGS_PORT", "QUEUED_PORT", "OTLP_PORT"].into_iter();
    let environment = names
        .zip(ports.iter().map(|address| address.port().to_string()))
        .chain([("BACKEND", backend.to_string())])
        .map(|(name, value)| (name.to_owned(), value.into()));
    let cluster = TestCluster::new(1, configuration);
    let mut node = cluster.launch_with(0, "node", &[], environment.collect());
    node.ready().await;
    (cluster, node, ports)
}

async fn post_json(address: SocketAddr, path: &str, body: Value) {
    let (address, headers) = (address.to_string(), [("content-type", "application/json")]);
    until("the request is accepted", async || {
        let response = http_request(&address, Method::POST, path, &headers, body.to_string());
        response.await.is_ok_and(|response| response.0 < 300)
    })
    .await;
}

/// Waits until the CSV report has these lines. `*` matches any field, and `N*` a multiple of the
/// number of scrapes.
async fn until_rows(node: &TestNode, expected: &[&str]) {
    until(&format!("the report is {expected:#?}"), async || {
        let (_, text) = run_report(node, "csv");
        eprintln!("{text}");
        let rows = Vec::from_iter(text.lines().skip(1));
        let mut scrapes = None;
        let mut matches = |(actual, expected): (&str, &str)| match expected.strip_suffix('*') {
            None => actual == expected,
            Some("") => true,
            Some(factor) => {
                let (actual, factor): (u64, u64) =
                    (actual.parse().unwrap(), factor.parse().unwrap());
                actual == factor * *scrapes.get_or_insert(actual / factor)
            }
        };
        let mut fields = rows
            .iter()
            .zip(expected)
            .flat_map(|(row, expected)| row.split(',').zip(expected.split(',')));
        rows.len() == expected.len() && fields.all(&mut matches)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scraped_series_count_as_received_and_unknown_tenant_is_an_error() {
    let configuration = r#"
        tenancy { }

        prometheus.scrape "in" {
            targets         = [{"__address__" = sys.env("BACKEND")}]
            scrape_interval = "1s"
            scrape_timeout  = "1s"
            forward_to      = [prometheus.remote_write.all.receiver]
        }

        prometheus.remote_write "all" {
            endpoint {
                url = "http://" + sys.env("BACKEND") + "/write"
            }
        }
    "#;
    let (_cluster, node, _) = start_accepting(configuration).await;
    until_rows(
        &node,
        &[",metrics,prometheus.remote_write.all,8*,8*,*,*,8,8"],
    )
    .await;

    let server = format!("--server={}", node.admin);
    let report = |tenant| capture(corten().args(["cost", "report", tenant, &server]));
    assert!(report("--tenant=").0.success());
    let (status, text) = report("--tenant=nope");
    assert_eq!(status.code(), Some(1));
    assert!(text.starts_with("unknown tenant \"nope\""), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn received_data_counts_for_its_assigned_tenant() {
    for tenancy in ["tenancy { }", ""] {
        let configuration = format!("{tenancy}{ASSIGNING_CONFIGURATION}");
        let (_cluster, node, ports) = start_accepting(&configuration).await;

        let values = json!([["1", "error"], ["2", "debug"]]);
        let streams = json!({"streams": [
            {"stream": {"team": "web"}, "values": values},
            {"stream": {"app": "api"}, "values": [["1", "error"]]},
        ]});
        post_json(ports[0], "/loki/api/v1/push", streams.clone()).await;
        post_json(ports[1], "/loki/api/v1/push", streams).await;
        let resource = json!({"attributes": [{"key": "team", "value": {"stringValue": "otel"}}]});
        let gauge = json!({"name": "load", "gauge": {"dataPoints": [{"asDouble": 1}]}});
        let metrics = json!([{"resource": resource, "scopeMetrics": [{"metrics": [gauge]}]}]);
        post_json(ports[2], "/v1/metrics", json!({"resourceMetrics": metrics})).await;
        let span = json!({"traceId": "1".repeat(32), "spanId": "1".repeat(16), "name": "get"});
        let spans = json!([{"resource": resource, "scopeSpans": [{"spans": [span]}]}]);
        post_json(ports[2], "/v1/traces", json!({"resourceSpans": spans})).await;

        let rows = [
            (",metrics,prometheus.remote_write.all,6*,6*,*,*", "6,6"),
            (",metrics,prometheus.remote_write.reduced,6*,6*,*,*", "6,6"),
            (",traces,otelcol.exporter.otlphttp.copy,1,1,*,*", ","),
            ("fallback,logs,loki.write.out,1,1,5,5", ","),
            ("otel,metrics,otelcol.exporter.otlphttp.out,1,1,*,*", "1,1"),
            ("otel,traces,otelcol.exporter.otlphttp.out,1,1,*,*", ","),
            ("queued,logs,loki.write.out,3,2,15,10", ","),
            ("shop,metrics,prometheus.remote_write.all,2*,2*,*,*", "2,2"),
            (
                "shop,metrics,prometheus.remote_write.reduced,2*,1*,*,*",
                "2,1",
            ),
            ("web,logs,loki.write.out,2,1,10,5", ","),
        ];
        let rows = rows.map(|(totals, series)| match tenancy {
            "" => format!("{totals},,"),
            _ => format!("{totals},{series}"),
        });
        until_rows(&node, &rows.each_ref().map(String::as_str)).await;

        let metrics = node.get("/metrics").await;
        for series in [
            r#"accepted_items_total{tenant="",signal="logs"} 6"#,
            r#"reassigned_items_total{tenant="",direction="out",signal="logs"} 6"#,
            r#"reassigned_items_total{tenant="web",direction="in",signal="logs"} 2"#,
        ] {
            assert!(
                metrics.contains(&format!("corten_tenant_{series}\n")),
                "{metrics}"
            );
        }
        assert!(!metrics.contains(r#"corten_tenant_accepted_items_total{tenant="web""#));
    }
}

/// Sends logs to `OUTPUTS`. The filter keeps the records with the body `error`.
const COPYING_CONFIGURATION: &str = r#"
otelcol.receiver.otlp "in" {
	http {
		endpoint = "127.0.0.1:" + sys.env("OTLP_PORT")
	}

	output {
		logs = [OUTPUTS]
	}
}

otelcol.connector.routing "assigned" {
	route {
		condition = "true"
		action    = "copy"

		output {
			logs = [otelcol.processor.tenant.copy.input]
		}
	}

	output {
		logs = [otelcol.processor.tenant.out.input]
	}
}

otelcol.connector.routing "errors" {
	route {
		context   = "log"
		condition = "body == \"error\""
		action    = "copy"

		output {
			logs = [otelcol.processor.tenant.copy.input]
		}
	}

	output {
		logs = [otelcol.exporter.otlphttp.out.input]
	}
}

otelcol.processor.filter "unassigned" {
	logs {
		log_record = ["body != \"error\""]
	}

	output {
		logs = [otelcol.exporter.otlphttp.copy.input]
	}
}

otelcol.processor.filter "assigned" {
	logs {
		log_record = ["body != \"error\""]
	}

	output {
		logs = [otelcol.processor.tenant.copy.input]
	}
}

otelcol.processor.tenant "copy" {
	from_resource = "team"

	output {
		logs = [otelcol.exporter.otlphttp.copy.input]
	}
}

otelcol.processor.tenant "out" {
	from_resource = "team"

	output {
		logs = [otelcol.exporter.otlphttp.out.input]
	}
}

otelcol.exporter.otlphttp "copy" {
	client {
		endpoint = "http://" + sys.env("BACKEND")
	}
}

otelcol.exporter.otlphttp "out" {
	client {
		endpoint = "http://" + sys.env("BACKEND")
		headers  = {"X-Scope-OrgID" = "fixed"}
	}
}

otelcol.exporter.debug "out" { }
"#;

/// Sends four records of the team `shop`, of which one is an error, and one without a team. The
/// filters drop all of the second request.
async fn assert_copies(outputs: &[&str], rows: &[&str]) {
    let outputs = Vec::from_iter(outputs.iter().map(|id| format!("otelcol.{id}.input")));
    let configuration = COPYING_CONFIGURATION.replace("OUTPUTS", &outputs.join(", "));
    let (_cluster, node, ports) = start_accepting(&configuration).await;

    let logs = |attributes: &Value, bodies: &[&str]| {
        let records = bodies.iter().map(|it| json!({"body": {"stringValue": it}}));
        let scopes = json!([{"logRecords": Vec::from_iter(records)}]);
        json!({"resource": {"attributes": attributes}, "scopeLogs": scopes})
    };
    let shop = json!([{"key": "team", "value": {"stringValue": "shop"}}]);
    for resources in [
        json!([logs(&shop, &["error", "a"]), logs(&json!([]), &["b"])]),
        json!([logs(&shop, &["c", "d"])]),
    ] {
        post_json(ports[2], "/v1/logs", json!({"resourceLogs": resources})).await;
    }
    until_rows(&node, rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_a_route_count_once_for_each_tenant() {
    let rows = [
        ",logs,otelcol.exporter.otlphttp.copy,1,1",
        ",logs,otelcol.exporter.otlphttp.out,1,1",
        "shop,logs,otelcol.exporter.otlphttp.copy,4,4",
        "shop,logs,otelcol.exporter.otlphttp.out,4,4",
    ];
    assert_copies(&["connector.routing.assigned"], &rows).await;

    let rows = [
        ",logs,otelcol.exporter.otlphttp.out,5,5",
        "shop,logs,otelcol.exporter.otlphttp.copy,1,1",
    ];
    assert_copies(&["connector.routing.errors"], &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn filtered_copy_without_an_assignment_is_compared_with_its_input() {
    let rows = [
        ",logs,otelcol.exporter.otlphttp.copy,5,1",
        ",logs,otelcol.exporter.otlphttp.out,5,1",
        "shop,logs,otelcol.exporter.otlphttp.out,4,4",
    ];
    let outputs = ["processor.tenant.out", "processor.filter.unassigned"];
    assert_copies(&outputs, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_that_are_assigned_later_or_never_sent_do_not_keep_the_tenant() {
    let rows = [
        ",logs,otelcol.exporter.otlphttp.out,1,1",
        "shop,logs,otelcol.exporter.otlphttp.copy,4,1",
        "shop,logs,otelcol.exporter.otlphttp.out,4,4",
    ];
    let outputs = [
        "processor.tenant.out",
        "processor.filter.assigned",
        "exporter.debug.out",
    ];
    assert_copies(&outputs, &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fixed_tenant_header_changes_neither_side_of_the_report() {
    let rows = [",logs,otelcol.exporter.otlphttp.out,5,5"];
    assert_copies(&["exporter.otlphttp.out"], &rows).await;
}
