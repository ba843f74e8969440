//! Temporality state and unpaired spans follow their keys when nodes join and leave.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use axum::{Router, body::Bytes, routing::post};
use jiff::Timestamp;
use loadtest::{
    BodyEncoding, Signal,
    client::{ClientTarget, OtlpClient, OtlpProtocol, PreparedBody, SendOutcome},
    ports,
};
use parking_lot::Mutex;
use protos::otlp::{
    ExportMetricsServiceRequest, ExportTraceServiceRequest, Message,
    common::v1::{AnyValue, KeyValue, any_value},
    metrics::v1::{
        AggregationTemporality, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum,
        metric::Data, number_data_point,
    },
    resource::v1::Resource,
    trace::v1::{ResourceSpans, ScopeSpans, Span, span::SpanKind},
};
use test_support::{TIMEOUT, until};
use tokio::net::TcpListener;

use crate::cluster::nodes::{TestCluster, until_active};

/// The transform hides the attributes by which the receiver shards from the later processors.
const CONFIGURATION: &str = r#"
otelcol.receiver.otlp "in" {
	grpc { endpoint = sys.env("GRPC") }
	clustering { enabled = true }

	output {
		metrics = [otelcol.processor.transform.all.input]
		traces  = [otelcol.connector.servicegraph.all.input]
	}
}

otelcol.processor.transform "all" {
	metric_statements {
		context    = "resource"
		statements = [`set(attributes["service.name"], "renamed")`]
	}

	output { metrics = [otelcol.processor.cumulativetodelta.all.input] }
}

otelcol.processor.cumulativetodelta "all" {
	output { metrics = [otelcol.processor.deltatocumulative.all.input] }
}

otelcol.processor.deltatocumulative "all" {
	output { metrics = [otelcol.exporter.otlphttp.out.input] }
}

otelcol.connector.servicegraph "all" {
	metrics_flush_interval = "0s"

	store { ttl = "1h" }
	output { metrics = [otelcol.exporter.otlphttp.out.input] }
}

otelcol.exporter.otlphttp "out" {
	client {
		endpoint    = "http://" + sys.env("BACKEND")
		compression = "none"
	}
}
"#;

/// The number of services, and of traces.
const KEYS: u8 = 40;

/// Enough for a transfer to need several chunks.
const SERIES_PER_SERVICE: usize = 200;

/// The highest value of each series, by metric name and encoded attributes.
type Totals = Arc<Mutex<BTreeMap<(String, Vec<Vec<u8>>), i64>>>;

async fn start_backend(address: SocketAddr) -> Totals {
    let totals = Totals::default();
    let shared = totals.clone();
    let receive = move |body: Bytes| async move {
        let request = ExportMetricsServiceRequest::decode(body).unwrap();
        let resources = request.resource_metrics.into_iter();
        let scopes = resources.flat_map(|resource| resource.scope_metrics);
        for metric in scopes.flat_map(|scope| scope.metrics) {
            record_sum(&shared, metric);
        }
    };

    let router = Router::new()
        .route("/v1/metrics", post(receive))
        .layer(axum::extract::DefaultBodyLimit::disable());
    let listener = TcpListener::bind(address).await.unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    totals
}

fn record_sum(totals: &Totals, metric: Metric) {
    let Some(Data::Sum(sum)) = metric.data else {
        return;
    };

    let mut totals = totals.lock();
    for point in sum.data_points {
        let attributes = point
            .attributes
            .iter()
            .map(Message::encode_to_vec)
            .collect();
        let total = totals.entry((metric.name.clone(), attributes)).or_default();
        if let Some(number_data_point::Value::AsInt(value)) = point.value {
            *total = value.max(*total);
        }
    }
}

fn values_of(totals: &Totals, metric: &str) -> Vec<i64> {
    let totals = totals.lock();
    let series = totals.iter().filter(|((name, _), _)| name == metric);
    series.map(|(_, total)| *total).collect()
}

fn attributes(key: &str, value: String) -> Vec<KeyValue> {
    vec![KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue {
            value: Some(any_value::Value::StringValue(value)),
        }),
        ..KeyValue::default()
    }]
}

fn service(name: String) -> Resource {
    Resource {
        attributes: attributes("service.name", name),
        ..Resource::default()
    }
}

fn counters(value: i64) -> PreparedBody {
    let of_service = |number: u8| {
        let point = |series| NumberDataPoint {
            attributes: attributes("id", format!("{number}-{series:0200}")),
            time_unix_nano: Timestamp::now().as_nanosecond() as u64,
            value: Some(number_data_point::Value::AsInt(value)),
            ..NumberDataPoint::default()
        };
        let metrics = vec![Metric {
            name: "orders".to_owned(),
            data: Some(Data::Sum(Sum {
                data_points: (0..SERIES_PER_SERVICE).map(point).collect(),
                aggregation_temporality: AggregationTemporality::Cumulative.into(),
                is_monotonic: true,
            })),
            ..Metric::default()
        }];
        ResourceMetrics {
            resource: Some(service(number.to_string())),
            scope_metrics: vec![ScopeMetrics {
                metrics,
                ..ScopeMetrics::default()
            }],
            ..ResourceMetrics::default()
        }
    };

    let resource_metrics = (0..KEYS).map(of_service).collect();
    let body = ExportMetricsServiceRequest { resource_metrics }.encode_to_vec();
    PreparedBody::encoded(Signal::Metrics, BodyEncoding::Identity, &body).unwrap()
}

fn spans(kind: SpanKind, id: u8) -> PreparedBody {
    let span = |trace: u8| Span {
        trace_id: vec![trace; 16],
        span_id: vec![id; 8],
        parent_span_id: vec![id - 1; 8],
        kind: kind.into(),
        ..Span::default()
    };
    let resource_spans = vec![ResourceSpans {
        resource: Some(service(format!("{kind:?}"))),
        scope_spans: vec![ScopeSpans {
            spans: (1..=KEYS).map(span).collect(),
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    }];

    let body = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
    PreparedBody::encoded(Signal::Traces, BodyEncoding::Identity, &body).unwrap()
}

async fn send(address: SocketAddr, request: PreparedBody) {
    let client = OtlpClient::new(ClientTarget::new(OtlpProtocol::Grpc, address.to_string()));
    until("the request is accepted", async || {
        matches!(client.send(&request).await, SendOutcome::Acked { .. })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn totals_and_unpaired_spans_survive_the_replacement_of_their_node() {
    let free = ports::free(3).unwrap();
    let (backend, grpc) = free.split_first().unwrap();
    let totals = start_backend(*backend).await;
    let cluster = TestCluster::new(2, CONFIGURATION);
    let start = async |index: usize| {
        let environment = [("GRPC", grpc[index]), ("BACKEND", *backend)]
            .map(|(name, address)| (name.to_owned(), address.to_string().into()));
        let flags = ["--stability.level=experimental"];
        let mut node =
            cluster.launch_with(index, &format!("node-{index}"), &flags, environment.into());
        node.ready().await;
        node
    };

    let mut nodes = vec![start(0).await];
    until_active(&nodes).await;
    send(grpc[0], counters(1000)).await;
    send(grpc[0], counters(1001)).await;
    send(grpc[0], spans(SpanKind::Client, 1)).await;

    nodes.push(start(1).await);
    until_active(&nodes).await;
    send(grpc[1], counters(1011)).await;

    nodes[0].process.terminate(TIMEOUT).await.unwrap();
    send(grpc[1], counters(1111)).await;
    send(grpc[1], spans(SpanKind::Server, 2)).await;

    let expected = vec![111; usize::from(KEYS) * SERIES_PER_SERVICE];
    until("every total includes all increases", async || {
        values_of(&totals, "orders") == expected
    })
    .await;
    until("every span is paired", async || {
        values_of(&totals, "traces_service_graph_request_total") == [i64::from(KEYS)]
    })
    .await;
}
