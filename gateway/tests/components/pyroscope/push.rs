//! `pyroscope.receive_http`, `pyroscope.relabel` and `pyroscope.write` together.

use base64::Engine;
use bytes::Bytes;
use corten::net::grpc::{self, GrpcMessage};
use http::{Request, StatusCode};
use http_body_util::Full;
use hyper_util::rt::{TokioExecutor, TokioIo};
use test_support::{
    ReceiverGateway, free_port,
    pyroscope::{BAD, PprofProfile, Pyroscope, ReceivedProfile, ResponseMode, gzip},
};
use tonic::{Code, Status};

const PUSH: &str = "/push.v1.PusherService/Push";
const PROTO: (&str, &str) = ("content-type", "application/proto");
const JSON: (&str, &str) = ("content-type", "application/json");

fn endpoint(address: &str, more: &str) -> String {
    format!(
        "endpoint {{
            url = \"http://{address}\"
            min_backoff_period = \"50ms\"
            max_backoff_period = \"200ms\"
            {more}
        }}
        "
    )
}

fn config(endpoints: &str) -> String {
    format!(
        "pyroscope.receive_http \"in\" {{
            http {{
                listen_address = \"127.0.0.1\"
                listen_port = PORT
            }}
            tenant {{ }}
            forward_to = [pyroscope.relabel.some.receiver]
        }}
        pyroscope.relabel \"some\" {{
            forward_to = [pyroscope.write.out.receiver]
            rule {{
                source_labels = [\"env\"]
                regex = \"test\"
                action = \"drop\"
            }}
            rule {{
                regex = \"pod\"
                action = \"labeldrop\"
            }}
        }}
        pyroscope.write \"out\" {{
            {endpoints}
            external_labels = {{ cluster = \"eu\" }}
        }}"
    )
}

/// A push request with one profile per timestamp.
fn request(labels: &[(&str, &str)], times: impl IntoIterator<Item = i64>) -> Vec<u8> {
    let mut request = Vec::new();
    for time in times {
        let bytes = PprofProfile::allocations(time, 1, 2).packed();
        let profile = protos::pyroscope::Profile {
            id: "",
            bytes: &bytes,
        };
        request.extend(protos::pyroscope::write(labels.iter().copied(), &profile));
    }
    request
}

const CPU: [(&str, &str); 3] = [
    ("__name__", "process_cpu"),
    ("pod", "x"),
    ("service_name", "shop"),
];

/// The expected labels after relabeling, including those that Alloy adds.
const SHOP: &str = "__name__=process_cpu,app_name=process_cpu,cluster=eu,service_name=shop";

#[tokio::test]
async fn pushed_profiles_reach_every_endpoint() {
    let directory = tempfile::tempdir().unwrap();
    let (one, first) = Pyroscope::start().await;
    let (two, second) = Pyroscope::start().await;
    let own = "headers = {\"X-Scope-OrgID\" = \"own\"}";
    let endpoints = endpoint(&first, "") + &endpoint(&second, own);
    let gateway = ReceiverGateway::start(directory.path(), &config(&endpoints), free_port()).await;

    let headers = [
        PROTO,
        ("content-encoding", "gzip"),
        ("x-scope-orgid", "team"),
    ];
    let response = gateway
        .post(PUSH, &headers, gzip(&request(&CPU, [1])))
        .await;
    assert_eq!(response, (StatusCode::OK, String::new()));

    let bytes = PprofProfile::allocations(2, 3, 4).packed();
    let text = base64::engine::general_purpose::STANDARD.encode(&bytes);
    let json = format!(
        r#"{{"series": [
            {{"labels": [{{"name": "service_name", "value": "json"}}], "samples": [{{"rawProfile": "{text}"}}]}},
            {{"labels": [{{"name": "env", "value": "test"}}], "samples": [{{"rawProfile": "{text}"}}]}}
        ]}}"#
    );
    let response = gateway.post(PUSH, &[JSON], json).await;
    assert_eq!(response, (StatusCode::OK, "{}".to_owned()));

    let path = "/ingest?name=folded%7Bpod%3Dx%2Cregion%3Dus%7D&format=folded&sampleRate=99";
    let response = gateway
        .post(path, &[("content-type", "text/plain")], "main;work 7\n")
        .await;
    assert_eq!(response, (StatusCode::OK, String::new()));

    for (pyroscope, team, default_tenant) in [(&one, "team", ""), (&two, "own", "own")] {
        pyroscope.until(|pyroscope| pyroscope.count() >= 3).await;
        let pushed = ReceivedProfile::Pushed(PprofProfile::allocations(1, 1, 2));
        assert_eq!(pyroscope.stream(team, SHOP), [pushed]);
        let json = pyroscope.stream(default_tenant, "cluster=eu,service_name=json");
        assert_eq!(
            json,
            [ReceivedProfile::Pushed(PprofProfile::allocations(2, 3, 4))]
        );
        let folded = "folded{cluster=eu,region=us,service_name=folded}";
        let ingested = ReceivedProfile::Ingested(
            "format=folded&sampleRate=99".to_owned(),
            "text/plain".to_owned(),
            b"main;work 7\n".to_vec(),
        );
        assert_eq!(
            pyroscope.stream(default_tenant, folded),
            [ingested],
            "{:?}",
            pyroscope.names()
        );
    }
    let sent = format!(
        "pyroscope_write_sent_profiles_total{{component_id=\"pyroscope.write.out\",component_path=\"/\",endpoint=\"http://{second}\"}} 3"
    );
    assert!(gateway.wait_for_text("/metrics", &sent).await, "{sent}");
    let dropped = "pyroscope_relabel_profiles_dropped_total{component_id=\"pyroscope.relabel.some\",component_path=\"/\"} 1";
    assert!(gateway.wait_for_text("/metrics", dropped).await);
}

/// Calls the push API over gRPC.
async fn call_grpc(
    gateway: &ReceiverGateway,
    compressed: bool,
    bytes: Vec<u8>,
) -> Result<GrpcMessage, Status> {
    let stream = tokio::net::TcpStream::connect(&gateway.api).await.unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
            .await
            .unwrap();
    tokio::spawn(connection);
    let request = Request::post(format!("http://{}{PUSH}", gateway.api))
        .header("content-type", "application/grpc")
        .header("grpc-encoding", "gzip");
    let message = frame_message(compressed, bytes);
    let request = request.body(Full::new(message)).unwrap();
    let response = sender.send_request(request).await.unwrap();
    grpc::read_response(response, 1024, None).await
}

fn frame_message(compressed: bool, bytes: Vec<u8>) -> Bytes {
    let bytes = bytes.into();
    grpc::frame(&GrpcMessage { compressed, bytes })
}

#[tokio::test]
async fn push_api_supports_grpc() {
    let directory = tempfile::tempdir().unwrap();
    let (pyroscope, address) = Pyroscope::start().await;
    let gateway = ReceiverGateway::start(
        directory.path(),
        &config(&endpoint(&address, "")),
        free_port(),
    )
    .await;
    for (time, compressed) in [(1, false), (2, true)] {
        let request = request(&CPU, [time]);
        let message = if compressed { gzip(&request) } else { request };
        let response = call_grpc(&gateway, compressed, message).await.unwrap();
        assert!(response.bytes.is_empty());
    }
    let refused = call_grpc(&gateway, false, Vec::new()).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains("no profiles"), "{refused}");

    let web = ("content-type", "application/grpc-web+proto");
    let body = frame_message(false, request(&CPU, [3]));
    let (status, text) = gateway.post(PUSH, &[web], body).await;
    assert_eq!(status, StatusCode::OK);
    assert!(text.ends_with("grpc-status: 0\r\n"), "{text:?}");
    pyroscope
        .until(|pyroscope| pyroscope.times(SHOP) == [1, 2, 3])
        .await;
}

#[tokio::test]
async fn acknowledged_profiles_survive_kills_and_outages() {
    let directory = tempfile::tempdir().unwrap();
    let (pyroscope, address) = Pyroscope::start().await;
    pyroscope.set(ResponseMode::Down);
    let configuration = config(&endpoint(&address, ""));
    let ports = free_port();
    let mut gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;

    for round in 0..3 {
        for part in 0..10 {
            let start = (round * 10 + part) * 10;
            let body = request(&CPU, start..start + 10);
            let response = gateway.post(PUSH, &[PROTO], body).await;
            assert_eq!(response.0, StatusCode::OK);
        }
        let path = format!("/ingest?name=app.{round}&format=jfr");
        let response = gateway.post(&path, &[], format!("jfr {round}")).await;
        assert_eq!(response.0, StatusCode::OK);
        gateway.kill().await;
        gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;
    }

    pyroscope
        .until(|pyroscope| pyroscope.answered(503) > 0)
        .await;
    pyroscope.set(ResponseMode::Well);
    pyroscope
        .until(|pyroscope| pyroscope.times(SHOP).len() == 300 && pyroscope.names().len() == 4)
        .await;
    assert_eq!(pyroscope.times(SHOP), (0..300).collect::<Vec<_>>());

    for round in 0..3 {
        let name = format!("app.{round}{{cluster=eu,service_name=app.{round}}}");
        let expected = format!("jfr {round}").into_bytes();
        let found = pyroscope.stream("", &name);
        let is_expected = |arrived: &ReceivedProfile| matches!(arrived, ReceivedProfile::Ingested(_, _, body) if *body == expected);
        assert!(
            !found.is_empty() && found.iter().all(is_expected),
            "{found:?}"
        );
    }
}

/// Pyroscope returns 422 for every error on `/ingest`.
#[tokio::test]
async fn failing_profile_is_parked_when_others_succeed() {
    let directory = tempfile::tempdir().unwrap();
    let (pyroscope, address) = Pyroscope::start().await;
    pyroscope.set(ResponseMode::Down);
    let gateway = ReceiverGateway::start(
        directory.path(),
        &config(&endpoint(&address, "")),
        free_port(),
    )
    .await;
    let ingest = async |body: Vec<u8>| {
        let response = gateway.post("/ingest?name=a&format=jfr", &[], body).await;
        assert_eq!(response.0, StatusCode::OK);
    };
    ingest(b"0".to_vec()).await;
    pyroscope
        .until(|pyroscope| pyroscope.answered(422) >= 2)
        .await;
    pyroscope.set(ResponseMode::Strict);
    pyroscope.until(|pyroscope| pyroscope.count() == 1).await;

    let outage = pyroscope.answered(422);
    ingest(BAD.to_vec()).await;
    pyroscope
        .until(|pyroscope| pyroscope.answered(422) >= outage + 5)
        .await;
    for number in 1..10 {
        ingest(number.to_string().into_bytes()).await;
        pyroscope
            .until(|pyroscope| pyroscope.count() > number)
            .await;
    }
    assert!(
        gateway
            .wait_for_text("/api/v0/queues?parked=true", "\"items\":1,")
            .await
    );
    let dead_letters = gateway.page("/api/v0/dead-letters").await;
    assert!(
        !dead_letters.contains("cannot make a profile of it"),
        "{dead_letters}"
    );
    let arrived = pyroscope.stream("", "a{cluster=eu,service_name=a}");
    let bodies = arrived.into_iter().map(|arrived| match arrived {
        ReceivedProfile::Ingested(.., body) => String::from_utf8(body).unwrap(),
        ReceivedProfile::Pushed(_) => panic!("nothing was pushed"),
    });
    let expected = (0..10).map(|number| number.to_string());
    assert!(bodies.eq(expected), "each profile must arrive once");
}

#[tokio::test]
async fn rejected_profile_is_dead_lettered_alone() {
    let directory = tempfile::tempdir().unwrap();
    let (pyroscope, address) = Pyroscope::start().await;
    pyroscope.set(ResponseMode::Strict);
    let gateway = ReceiverGateway::start(
        directory.path(),
        &config(&endpoint(&address, "")),
        free_port(),
    )
    .await;
    let response = gateway
        .post(PUSH, &[PROTO], request(&CPU, [1, -5, 2]))
        .await;
    assert_eq!(response.0, StatusCode::OK);
    pyroscope
        .until(|pyroscope| pyroscope.times(SHOP) == [1, 2])
        .await;
    let lost = "outcome=\"dead_lettered\",reason=\"not_in_ingestion_window\"} 1";
    assert!(
        gateway.wait_for_text("/metrics", lost).await,
        "{}",
        gateway.page("/metrics").await
    );
    let dead_letters = gateway.page("/api/v0/dead-letters").await;
    assert!(
        dead_letters.contains("outside of ingestion window"),
        "{dead_letters}"
    );
    assert_eq!(pyroscope.count(), 2, "no profile may be duplicated");
}

#[tokio::test]
async fn expired_backlog_does_not_pause_delivery() {
    let directory = tempfile::tempdir().unwrap();
    let (pyroscope, address) = Pyroscope::start().await;
    pyroscope.set(ResponseMode::Strict);
    let gateway = ReceiverGateway::start(
        directory.path(),
        &config(&endpoint(&address, "")),
        free_port(),
    )
    .await;
    for time in -40..0 {
        let response = gateway.post(PUSH, &[PROTO], request(&CPU, [time])).await;
        assert_eq!(response.0, StatusCode::OK);
    }
    let lost = "outcome=\"dead_lettered\",reason=\"not_in_ingestion_window\"} 40";
    assert!(
        gateway.wait_for_text("/metrics", lost).await,
        "{}",
        gateway.page("/metrics").await
    );
}

#[tokio::test]
async fn retried_push_is_deduplicated() {
    let directory = tempfile::tempdir().unwrap();
    let (pyroscope, address) = Pyroscope::start().await;
    let gateway = ReceiverGateway::start(
        directory.path(),
        &config(&endpoint(&address, "")),
        free_port(),
    )
    .await;
    for _ in 0..3 {
        let response = gateway.post(PUSH, &[PROTO], request(&CPU, [1])).await;
        assert_eq!(response.0, StatusCode::OK);
    }
    let repeated = "outcome=\"repeated\",reason=\"\"} 2";
    assert!(gateway.wait_for_text("/metrics", repeated).await);
    // Profiles without timestamps can be identical by coincidence, so they are not deduplicated.
    for _ in 0..2 {
        let response = gateway
            .post("/ingest?name=a&format=lines", &[], "main\n")
            .await;
        assert_eq!(response.0, StatusCode::OK);
    }
    pyroscope.until(|pyroscope| pyroscope.count() == 3).await;
    assert_eq!(pyroscope.times(SHOP), [1]);
}

#[tokio::test]
async fn rate_limited_profiles_are_retried_unless_disabled() {
    let directory = tempfile::tempdir().unwrap();
    let (retrying, first) = Pyroscope::start().await;
    let (dropping, second) = Pyroscope::start().await;
    for pyroscope in [&retrying, &dropping] {
        pyroscope.set(ResponseMode::Busy);
    }
    let endpoints = endpoint(&first, "") + &endpoint(&second, "retry_on_http_429 = false");
    let gateway = ReceiverGateway::start(directory.path(), &config(&endpoints), free_port()).await;
    let response = gateway.post(PUSH, &[PROTO], request(&CPU, [1, 2])).await;
    assert_eq!(response.0, StatusCode::OK);
    assert!(
        gateway
            .wait_for_text("/metrics", "reason=\"rate_limited\"} 2")
            .await
    );
    retrying.set(ResponseMode::Well);
    retrying
        .until(|retrying| retrying.times(SHOP) == [1, 2])
        .await;
    assert!(retrying.answered(429) > 0);
    assert_eq!((dropping.count(), dropping.answered(429)), (0, 2));
}

#[tokio::test]
async fn invalid_profiles_are_refused_and_counted() {
    let directory = tempfile::tempdir().unwrap();
    let (pyroscope, address) = Pyroscope::start().await;
    let gateway = ReceiverGateway::start(
        directory.path(),
        &config(&endpoint(&address, "")),
        free_port(),
    )
    .await;

    let push = |profile: &[u8], labels: &[(&str, &str)]| {
        let profile = protos::pyroscope::Profile {
            id: "",
            bytes: profile,
        };
        protos::pyroscope::write(labels.iter().copied(), &profile)
    };
    let good = PprofProfile::allocations(1, 1, 1).packed();
    let names: Vec<String> = (0..300).map(|number| format!("l{number}")).collect();
    let many: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "x")).collect();
    let bomb = gzip(&vec![0; 100 << 20]);

    for (path, headers, body, status, words) in [
        (
            PUSH,
            &[PROTO][..],
            push(b"main;work 1", &CPU),
            400,
            "the profile is truncated",
        ),
        (PUSH, &[PROTO], push(&bomb, &CPU), 400, "larger than"),
        (
            PUSH,
            &[PROTO],
            push(&good, &many),
            400,
            "more than 256 labels",
        ),
        (
            PUSH,
            &[PROTO],
            push(&good, &[("a b", "c")]),
            400,
            "not a valid label name",
        ),
        (PUSH, &[PROTO], push(&good, &[]), 400, "no labels"),
        (
            PUSH,
            &[PROTO],
            b"\x0a\x09x".to_vec(),
            400,
            "invalid_argument",
        ),
        (PUSH, &[PROTO], Vec::new(), 400, "no profiles"),
        (
            PUSH,
            &[JSON],
            b"{".to_vec(),
            400,
            "not valid Pyroscope JSON",
        ),
        (
            PUSH,
            &[("content-type", "text/plain")],
            Vec::new(),
            415,
            "application/proto",
        ),
        (
            PUSH,
            &[PROTO, ("content-encoding", "br")],
            Vec::new(),
            400,
            "use gzip",
        ),
        (
            PUSH,
            &[PROTO, ("x-scope-orgid", "a/b")],
            Vec::new(),
            400,
            "tenant",
        ),
        (
            "/ingest",
            &[],
            b"x".to_vec(),
            400,
            "service name is missing",
        ),
        (
            "/ingest?name=a%20b",
            &[],
            b"x".to_vec(),
            400,
            "not a valid service name",
        ),
        ("/nowhere", &[], Vec::new(), 404, "not found"),
        (
            "/debuginfo.v1alpha1.DebuginfoService/ShouldInitiateUpload",
            &[PROTO],
            Vec::new(),
            404,
            "debug information",
        ),
        (
            PUSH,
            &[("content-type", "application/grpc")],
            Vec::new(),
            505,
            "HTTP/2",
        ),
    ] {
        let (found, text) = gateway.post(path, headers, body).await;
        assert_eq!(found.as_u16(), status, "{words}: {text}");
        assert!(text.contains(words), "{words}: {text}");
    }

    for counted in [
        "outcome=\"refused\",reason=\"malformed\"} 3",
        "outcome=\"refused\",reason=\"too_large\"} 1",
        "outcome=\"refused\",reason=\"invalid_labels\"} 3",
    ] {
        assert!(
            gateway.wait_for_text("/metrics", counted).await,
            "{}",
            gateway.page("/metrics").await
        );
    }

    // Valid profiles in the same request are accepted.
    let body = [push(b"bad", &CPU), push(&good, &CPU)].concat();
    let (status, _) = gateway.post(PUSH, &[PROTO], body).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    pyroscope
        .until(|pyroscope| pyroscope.times(SHOP) == [1])
        .await;
}
