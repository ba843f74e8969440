//! Collector files that receive and send the protocols of Prometheus and Loki.

use corten::batch::Codec;
use http::Method;
use protos::{
    otlp::{ExportMetricsServiceRequest, Message, metrics::v1::metric::Data},
    prometheus::{
        MetricKind, Translator,
        messages::v1::{Label, MetricMetadata, Sample, TimeSeries, WriteRequest},
        series,
    },
    write,
};
use serde_json::json;
use test_support::http_request;

use crate::configuration::{
    collector::{TestCollector, bare_resource},
    recording_backend::{RecordingBackend, format_points},
};

/// A series of the target `shop/cart`, with one sample.
fn target_series(name: &str, label: (&str, &str)) -> TimeSeries {
    let mut labels = [
        ("__name__", name),
        ("instance", "a:80"),
        ("job", "shop/cart"),
        label,
    ];
    labels.sort_unstable();
    let labels = labels.map(|(name, value)| Label {
        name: name.to_owned(),
        value: value.to_owned(),
    });
    TimeSeries {
        labels: labels.into(),
        samples: vec![Sample {
            value: 5.0,
            timestamp: 1_700_000_000_000,
            start_timestamp: 0,
        }],
        ..TimeSeries::default()
    }
}

/// Sends one series with remote write 2.0.
async fn write_series(address: &str, tenant: &str, series: TimeSeries) {
    let families = [
        ("orders_total", MetricKind::Counter),
        ("latency", MetricKind::Histogram),
    ];
    let metadata = families.map(|(name, kind)| MetricMetadata {
        kind: kind as i32,
        metric_family_name: name.to_owned(),
        ..MetricMetadata::default()
    });
    let request = WriteRequest {
        timeseries: vec![series],
        metadata: metadata.into(),
    };
    let body = Codec::Snappy.compress(&Translator::new().translate(&request.encode_to_vec()));
    let kind = "application/x-protobuf;proto=io.prometheus.write.v2.Request";
    let headers = [("content-type", kind), ("x-scope-orgid", tenant)];
    let response = http_request(address, Method::POST, "/api/v1/write", &headers, body);
    assert_eq!(response.await.unwrap(), (204, String::new()));
}

#[tokio::test]
async fn remote_write_receiver_keeps_types_and_target_info_per_tenant() {
    const SERVICE: &str = "service.instance.id=a:80,service.name=cart,service.namespace=shop";
    let mut backend = RecordingBackend::start().await;
    let yaml = format!(
        "receivers: {{prometheus_remote_write: {{endpoint: '$A', include_metadata: true}}}}
{}
service: {{pipelines: {{metrics: {{receivers: [prometheus_remote_write], exporters: [otlphttp]}}}}}}",
        backend.exporters()
    );
    let collector = TestCollector::start("otelcol", &yaml).await;

    let info = target_series("target_info", ("region", "eu"));
    write_series(&collector.a, "one", info).await;
    let counter = target_series("orders_total", ("code", "200"));
    write_series(&collector.a, "one", counter).await;
    let (_, body) = backend.next_request().await;
    assert_eq!(
        format_points(&body),
        [format!(
            "orders_total{{code=200}} 5 {{region=eu,{SERVICE}}}"
        )]
    );
    let request = ExportMetricsServiceRequest::decode(body).unwrap();
    let data = &request.resource_metrics[0].scope_metrics[0].metrics[0].data;
    assert!(matches!(data, Some(Data::Sum(sum)) if sum.is_monotonic));

    // The other series of this histogram would arrive in other requests.
    let bucket = target_series("latency_bucket", ("le", "1"));
    write_series(&collector.a, "two", bucket).await;
    assert_eq!(
        backend.next_points().await,
        [format!("latency_bucket{{le=1}} 5 {{{SERVICE}}}")]
    );

    let invalid = http_request(&collector.a, Method::POST, "/api/v1/write", &[], "invalid");
    assert_eq!(invalid.await.unwrap().0, 400);
}

#[tokio::test]
async fn both_remote_write_receivers_remember_types_across_a_reload() {
    let mut backend = RecordingBackend::start().await;
    let output = "output { metrics = [otelcol.exporter.otlphttp.out.input] }";
    let port = test_support::free_address().port();
    let config = format!(
        r#"otelcol.receiver.prometheus_remote_write "in" {{
            endpoint = "$A"
            {output}
        }}
        prometheus.receive_http "in" {{
            http {{
                listen_address = "127.0.0.1"
                listen_port    = {port}
            }}
            forward_to = [otelcol.receiver.prometheus.in.receiver]
        }}
        otelcol.receiver.prometheus "in" {{
            {output}
        }}
        otelcol.exporter.otlphttp "out" {{
            client {{
                endpoint    = "{}"
                compression = "none"
            }}
        }}"#,
        backend.url
    );
    let collector = TestCollector::start("alloy", &config).await;
    let receivers = [
        (collector.a.clone(), "/api/v1/write"),
        (format!("127.0.0.1:{port}"), "/api/v1/metrics/write"),
    ];
    let write = async |(address, path): &(String, &str), request: WriteRequest| {
        let body = Codec::Snappy.compress(&request.encode_to_vec());
        let headers = [("content-type", "application/x-protobuf")];
        let response = http_request(address, Method::POST, path, &headers, body);
        assert_eq!(response.await.unwrap().0, 204);
    };

    for receiver in &receivers {
        let metadata = vec![MetricMetadata {
            kind: MetricKind::Counter as i32,
            metric_family_name: "sent_bytes".to_owned(),
            ..MetricMetadata::default()
        }];
        let request = WriteRequest {
            timeseries: Vec::new(),
            metadata,
        };
        write(receiver, request).await;
    }
    let changed = output.replace("input]", "input, otelcol.exporter.debug.new.input]");
    collector
        .reload(|text| text.replace(output, &changed) + "\notelcol.exporter.debug \"new\" { }")
        .await;

    for receiver in &receivers {
        let request = WriteRequest {
            timeseries: vec![
                target_series("sent_bytes", ("code", "200")),
                target_series("orders_total", ("code", "200")),
                target_series("errors", ("__type__", "counter")),
                target_series("memory", ("code", "200")),
            ],
            metadata: Vec::new(),
        };
        write(receiver, request).await;

        let (_, body) = backend.next_request().await;
        assert!(!format_points(&body).concat().contains("__type__"));
        let request = ExportMetricsServiceRequest::decode(body).unwrap();
        let metrics = request.resource_metrics[0].scope_metrics[0].metrics.iter();
        let is_sum: Vec<_> = metrics
            .map(|metric| matches!(metric.data, Some(Data::Sum(_))))
            .collect();
        assert_eq!(is_sum, [true, true, true, false], "{receiver:?}");
    }
}

fn protobuf_push(line: &str) -> Vec<u8> {
    let [mut entry, mut stream, mut request] = [(); 3].map(|()| Vec::new());
    write::bytes(&mut entry, 2, line.as_bytes());
    write::bytes(&mut stream, 1, br#"{app="cart"}"#);
    write::bytes(&mut stream, 2, &entry);
    write::bytes(&mut request, 1, &stream);
    request
}

#[tokio::test]
async fn loki_receiver_accepts_each_encoding() {
    const PROTOBUF: &str = "application/x-protobuf";
    let mut backend = RecordingBackend::start().await;
    let yaml = format!(
        "receivers: {{loki: {{protocols: {{http: {{endpoint: '$A'}}, grpc: {{endpoint: '$B'}}}}}}}}
{}
service: {{pipelines: {{logs: {{receivers: [loki], exporters: [otlphttp]}}}}}}",
        backend.exporters()
    );
    let collector = TestCollector::start("otelcol", &yaml).await;

    let snappy = |line| Codec::Snappy.compress(&protobuf_push(line));
    let json = |line: &str, other_label: &str| {
        let stream = |label: &str| json!({"stream": {label: "cart"}, "values": [["1", line]]});
        let streams = [stream("app"), stream(other_label)];
        json!({ "streams": streams }).to_string().into()
    };
    for (kind, encoding, body, expected) in [
        (PROTOBUF, "", snappy("a"), 204),
        (PROTOBUF, "snappy", snappy("b"), 204),
        (PROTOBUF, "gzip", Codec::Gzip.compress(&snappy("c")), 204),
        ("application/json", "", json("d", "app"), 204),
        ("application/json", "", json("e", "not valid"), 400),
        (PROTOBUF, "", "invalid".into(), 400),
    ] {
        let headers = [("content-type", kind), ("content-encoding", encoding)];
        let path = "/loki/api/v1/push";
        let response = http_request(&collector.a, Method::POST, path, &headers, body);
        let (status, text) = response.await.unwrap();
        assert_eq!(status, expected, "{text}");
    }
    assert_eq!(
        backend.log_records(6).await,
        ["a", "b", "c", "d", "d", "e"].map(|line| format!("{line} {{app=cart}} {{}}"))
    );
}

#[tokio::test]
async fn remote_write_forwards_the_listed_headers_of_each_client() {
    let mut backend = RecordingBackend::start().await;
    let yaml = format!(
        "
exporters:
  prometheus_remote_write:
    endpoint: {}
    headers: {{x-fixed: own}}
    include_metadata_keys: [X-Team, x-fixed]
service: {{pipelines: {{metrics: {{receivers: [otlp], exporters: [prometheus_remote_write]}}}}}}",
        backend.url
    );
    let collector = TestCollector::with_pipelines(&yaml).await;

    for team in ["blue", "red"] {
        let point = json!({"asInt": 1, "timeUnixNano": "1700000000000000000"});
        let metric = json!({"name": team, "gauge": {"dataPoints": [point]}});
        let body = json!({ "resourceMetrics": [bare_resource(&[metric])] }).to_string();
        let headers = [
            ("content-type", "application/json"),
            ("x-team", team),
            ("x-fixed", "client"),
            ("x-unlisted", "client"),
        ];
        let response = http_request(&collector.otlp, Method::POST, "/v1/metrics", &headers, body);
        assert_eq!(response.await.unwrap().0, 200);
    }

    let mut teams = Vec::new();
    while teams.len() < 2 {
        let (headers, body) = backend.next_request().await;
        assert_eq!(Vec::from_iter(headers.get_all("x-fixed")), ["own"]);
        assert!(!headers.contains_key("x-unlisted"));
        let body = Codec::Snappy.decompress(&body, u64::MAX).unwrap();
        for series in series(&body) {
            let name = series.labels().get("__name__");
            assert_eq!(headers["x-team"], name);
            teams.push(name.to_owned());
        }
    }
    teams.sort();
    assert_eq!(teams, ["blue", "red"]);
}

#[test]
fn remote_write_refuses_to_forward_the_headers_that_it_sets() {
    for (arguments, expected) in [
        (
            r#"["Content-Type"]"#,
            "which the remote write protocol sets",
        ),
        (r#"[":replica"]"#, "not a valid HTTP header name"),
        (
            "[\"Authorization\"]\nbearer_token = \"t\"",
            "keep one of them",
        ),
    ] {
        let text = format!(
            "prometheus.remote_write \"a\" {{\nendpoint {{\nurl = \"http://backend\"\n\
             include_metadata_keys = {arguments}\n}}\n}}"
        );
        let files = [syntax::SourceFile::new("config.alloy", text)];
        let stability = corten::graph::Stability::GenerallyAvailable;
        let found = corten::app::check(stability, &files).render();
        assert!(found.contains(expected), "{found}");
    }
}
