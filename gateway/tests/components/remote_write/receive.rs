//! The receiver's responses and the data that it forwards.

use protos::{
    otlp::Message,
    prometheus::messages::{v1, v2},
};

use crate::remote_write::{
    endpoint::MockEndpoint,
    gateway::{Gateway, PATH, THEN, complaint, everything, label, request, scrape, series},
};

const V2: (&str, &str) = (
    "content-type",
    "application/x-protobuf;proto=io.prometheus.write.v2.Request",
);

async fn start(directory: &std::path::Path, backend: &MockEndpoint, receiver: &str) -> Gateway {
    let text = format!(
        "endpoint {{
            url = \"{}\"
            send_native_histograms = true
            queue_config {{ batch_send_deadline = \"10ms\" }}
        }}",
        backend.url()
    );
    Gateway::with(directory, &text, receiver).await
}

fn written_counts(response: &crate::remote_write::gateway::WriteResponse) -> [&str; 3] {
    ["samples", "histograms", "exemplars"].map(|kind| {
        let name = format!("x-prometheus-remote-write-{kind}-written");
        response.headers.get(&name).map_or("", String::as_str)
    })
}

#[tokio::test]
async fn written_counts_are_returned_in_both_versions() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    let gateway = start(directory.path(), &backend, "append_metadata = true").await;
    let body = everything().encode_to_vec();
    let response = gateway.post(&body, &[]).await;
    assert_eq!(
        (response.status, written_counts(&response)),
        (204, ["2", "1", "1"])
    );
    let first = backend.until(4).await;
    let body = protos::prometheus::Translator::new().translate(&body);
    let response = gateway.post(&body, &[V2]).await;
    assert_eq!(
        (response.status, written_counts(&response)),
        (204, ["2", "1", "1"])
    );
    let both = backend.until(8).await;
    assert_eq!(both[4..], first);
    gateway.stop().await;
}

#[tokio::test]
async fn valid_series_are_accepted_and_invalid_ones_reported() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    let gateway = start(directory.path(), &backend, "").await;

    let good = |moment| series(&[("__name__", "up"), ("n", "1")], &[(1.0, THEN + moment)]);
    let mut arrived = 0;
    for (moment, bad, expected) in [
        (1, series(&[("job", "x")], &[(1.0, THEN)]), "no name"),
        (
            2,
            series(&[("__name__", "a"), ("b", "1"), ("b", "2")], &[(1.0, THEN)]),
            "duplicate label",
        ),
        (
            3,
            series(&[("__name__", "a"), ("", "1")], &[(1.0, THEN)]),
            "no name",
        ),
        (
            4,
            series(&[("__name__", "empty")], &[]),
            "neither samples nor histograms",
        ),
        (
            5,
            series(&[("__name__", "in_microseconds")], &[(1.0, 1000 * THEN)]),
            "in the future",
        ),
    ] {
        let rejected = bad.samples.len();
        let body = request(vec![bad, good(moment)]).encode_to_vec();
        let response = gateway.post(&body, &[]).await;
        arrived += 1;
        backend.until(arrived).await;
        assert_eq!(written_counts(&response), ["1", "0", "0"]);
        if rejected > 0 {
            assert_eq!(response.status, 400, "{response:?}");
            assert!(response.body.contains(expected), "{response:?}");
        }
    }

    // Unsorted and empty labels are normalised.
    let mut careless = series(
        &[("z", "1"), ("empty", ""), ("__name__", "up")],
        &[(1.0, THEN)],
    );
    careless.labels.push(label("a", "2"));
    gateway.send(&request(vec![careless])).await;
    let labels = format!("{:?}", backend.until(arrived + 1).await[arrived].labels);
    assert_eq!(labels, r#"{"__name__": "up", "a": "2", "z": "1"}"#);
    gateway.stop().await;
}

#[tokio::test]
async fn invalid_v2_series_are_refused_individually() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    let gateway = start(directory.path(), &backend, "").await;

    let sample = v1::Sample {
        value: 1.0,
        timestamp: THEN,
        start_timestamp: 0,
    };
    let one = |refs: &[u32]| v2::TimeSeries {
        labels_refs: refs.to_vec(),
        samples: vec![sample],
        ..v2::TimeSeries::default()
    };
    let symbols = ["", "__name__", "up"].map(String::from).to_vec();
    let request = v2::Request {
        symbols,
        timeseries: vec![one(&[1, 2]), one(&[1, 9]), one(&[1]), one(&[2, 1])],
    };

    let response = gateway.post(&request.encode_to_vec(), &[V2]).await;
    assert_eq!(
        (response.status, written_counts(&response)),
        (400, ["1", "0", "0"])
    );
    assert!(
        response.body.starts_with("3 samples were not written: "),
        "{response:?}"
    );
    backend.until(1).await;
    gateway.stop().await;
}

#[tokio::test]
async fn invalid_requests_are_refused_with_reason() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    let only = "accepted_remote_write_protobuf_messages = [\"prometheus.WriteRequest\"]";
    let gateway = start(
        directory.path(),
        &backend,
        &format!("{only}\n tenant {{ }}"),
    )
    .await;

    let good = snap::raw::Encoder::new()
        .compress_vec(&scrape(1, 1).encode_to_vec())
        .unwrap();
    // A snappy block that declares a length of 4 GiB.
    let bomb = [0xff, 0xff, 0xff, 0xff, 0x0f, 0x00];
    let cut = &scrape(3, 1).encode_to_vec()[..50];
    let truncated = snap::raw::Encoder::new().compress_vec(cut).unwrap();

    for (method, path, body, header, status, expected) in [
        ("POST", "/api/v1/push", &good[..], ("x", "x"), 404, PATH),
        ("PUT", PATH, &good, ("x", "x"), 405, "POST"),
        (
            "POST",
            PATH,
            &good,
            ("content-type", "text/plain"),
            415,
            "x-protobuf",
        ),
        (
            "POST",
            PATH,
            &good,
            ("content-encoding", "gzip"),
            415,
            "snappy",
        ),
        ("POST", PATH, &good, V2, 415, "v2.Request"),
        ("POST", PATH, b"nonsense", ("x", "x"), 400, "snappy"),
        ("POST", PATH, &bomb, ("x", "x"), 413, "larger"),
        ("POST", PATH, &truncated, ("x", "x"), 400, ""),
        ("POST", PATH, &good, ("x-scope-orgid", "a|b"), 400, "tenant"),
    ] {
        let response = gateway.post_raw(method, path, body, &[header]).await;
        assert_eq!(
            response.status, status,
            "{method} {path} {header:?}: {response:?}"
        );
        assert!(response.body.contains(expected), "{response:?}");
    }
    assert!(backend.seen().is_empty());

    let empty = gateway.post(&[], &[]).await;
    assert_eq!(
        (empty.status, written_counts(&empty)),
        (204, ["0", "0", "0"])
    );
    gateway.stop().await;
}

#[tokio::test]
async fn backpressure_uses_503() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    let gateway = start(directory.path(), &backend, "").await;
    gateway.services.memory().set_limit(200);
    let response = gateway.post(&scrape(3, 1).encode_to_vec(), &[]).await;
    // Prometheus drops the data after a 413 or 429 response.
    assert!(matches!(response.status, 413 | 503), "{response:?}");
    gateway.services.memory().set_limit(64 << 20);
    let held = gateway.services.memory().reserve(64 << 20).unwrap();
    let response = gateway.post(&scrape(3, 1).encode_to_vec(), &[]).await;
    assert_eq!(
        (response.status, &*response.headers["retry-after"]),
        (503, "1")
    );
    drop(held);
    gateway.send(&scrape(3, 1)).await;
    backend.until(3).await;
    gateway.stop().await;
}

#[test]
fn invalid_receiver_arguments_are_rejected() {
    for (arguments, expected) in [
        (
            "accepted_remote_write_protobuf_messages = []",
            "at least one",
        ),
        (
            "accepted_remote_write_protobuf_messages = [\"x\"]",
            "accepted_remote_write",
        ),
        ("http { listen_port = 70000 }", "listen_port"),
        ("grpc { listen_port = 70000 }", "listen_port"),
        ("http { tls { } }", "cert_pem"),
        ("tenant { header = \"a b\" }", "header"),
    ] {
        let diagnostics = complaint(&format!(
            "prometheus.receive_http \"x\" {{ forward_to = []\n {arguments} }}"
        ));
        assert!(diagnostics.contains(expected), "{arguments}: {diagnostics}");
    }
}
