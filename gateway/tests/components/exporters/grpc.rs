//! `otelcol.exporter.otlp`.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use corten::{
    batch::Codec,
    delivery::{DeliveryVerdict, Destination},
};
use http::Version;
use otelcol_exporters::exporter::otlp;
use protos::{Signal, response::PartialSuccess, status};
use test_support::free_address;
use tonic::{Code, Status};

use super::{
    backend::{MockBackend, grpc, grpc_ok, http},
    decode, request, word,
};

/// An exporter for a plaintext backend, with additional `client` arguments.
fn exporter(backend: &MockBackend, client: &str) -> otlp::GrpcBackend {
    let address = backend.address;
    arguments(&format!(
        "client {{ endpoint = \"{address}\"\n tls {{ insecure = true }}\n{client} }}"
    ))
    .unwrap()
}

fn arguments(text: &str) -> Result<otlp::GrpcBackend, String> {
    otlp::GrpcBackend::new(&decode(text)?).map_err(|error| error.to_string())
}

fn framed(compressed: bool, message: &[u8]) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_u8(compressed.into());
    frame.put_u32(message.len() as u32);
    frame.put_slice(message);
    frame.freeze()
}

#[tokio::test]
async fn frame_is_sent_unchanged() {
    for (codec, encoding) in [
        (Codec::Identity, ""),
        (Codec::Gzip, "gzip"),
        (Codec::Zstd, "zstd"),
        (Codec::SnappyFramed, "snappy"),
    ] {
        let backend = MockBackend::start(grpc_ok).await;
        let exporter = exporter(&backend, "headers = { \"X-Scope-OrgID\" = \"team\" }");
        let request = request(Signal::Traces, codec);

        assert_eq!(
            exporter.send(request.clone()).await,
            DeliveryVerdict::Delivered
        );

        let seen = backend.only();
        let compressed = codec != Codec::Identity;
        assert_eq!(
            seen.body,
            framed(compressed, &request.frame.bytes),
            "{codec}"
        );
        assert_eq!(
            seen.uri.path(),
            "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
        );
        assert_eq!(
            (seen.version, seen.method.as_str()),
            (Version::HTTP_2, "POST")
        );
        for (name, value) in [
            ("grpc-encoding", encoding),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
            ("grpc-timeout", "5000m"),
            ("x-scope-orgid", "team"),
            ("user-agent", concat!("Corten/", env!("CARGO_PKG_VERSION"))),
        ] {
            assert_eq!(seen.header(name), value, "{name} with {codec}");
        }
    }
}

#[tokio::test]
async fn each_signal_has_its_service() {
    let backend = MockBackend::start(grpc_ok).await;
    let exporter = exporter(&backend, "");
    for signal in Signal::ALL {
        exporter.send(request(signal, Codec::Gzip)).await;
    }
    let seen = backend.seen();
    let paths: Vec<_> = seen.iter().map(|seen| seen.uri.path()).collect();
    assert_eq!(
        paths,
        [
            "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
            "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
            "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        ]
    );
    assert_eq!(backend.connections(), 1);
}

/// The verdicts for a status sent in trailers, and in a trailers-only response.
async fn verdicts(status: Status) -> [DeliveryVerdict; 2] {
    let trailers = status.clone();
    let with_trailers = MockBackend::start(move |_| grpc(None, &trailers)).await;
    let only_headers =
        MockBackend::start(move |_| status.clone().into_http().map(|()| Default::default())).await;
    let attempt = async |backend| {
        exporter(backend, "")
            .send(request(Signal::Logs, Codec::Gzip))
            .await
    };
    [attempt(&with_trailers).await, attempt(&only_headers).await]
}

#[tokio::test]
async fn status_determines_verdict() {
    for (code, text, expected) in [
        (Code::Unavailable, "come back", "retry"),
        (Code::DeadlineExceeded, "", "retry"),
        (Code::ResourceExhausted, "rate limit", "retry"),
        (
            Code::ResourceExhausted,
            "grpc: received message larger than max (9 vs. 4)",
            "too large",
        ),
        (
            Code::OutOfRange,
            "decoded message length too large: found 9",
            "too large",
        ),
        (Code::InvalidArgument, "bad span", "invalid"),
        (Code::Unauthenticated, "who are you", "denied"),
        (Code::PermissionDenied, "", "forbidden"),
        (Code::Unimplemented, "unknown service", "denied"),
        (Code::Internal, "oops", "failed"),
        (Code::FailedPrecondition, "", "refused"),
    ] {
        for verdict in verdicts(Status::new(code, text)).await {
            assert_eq!(word(&verdict), expected, "{code:?} {text}");
            assert!(verdict.message().contains(text));
        }
    }
    let details = status::Status::new(8, "")
        .retry_after(Duration::from_millis(1500))
        .encode();
    for verdict in verdicts(Status::with_details(Code::ResourceExhausted, "", details)).await {
        let DeliveryVerdict::Retry { after, .. } = verdict else {
            panic!("{verdict:?}")
        };
        assert_eq!(after, Some(Duration::from_millis(1500)));
    }
}

#[tokio::test]
async fn partial_success_is_counted_even_if_compressed() {
    let partial = PartialSuccess {
        rejected: 2,
        message: "too old".to_owned(),
    }
    .encode();
    for codec in [Codec::Identity, Codec::Gzip] {
        let body = framed(codec != Codec::Identity, &codec.compress(&partial));
        let backend = MockBackend::start(move |_| {
            let mut response = grpc(Some(body.clone()), &Status::ok(""));
            response
                .headers_mut()
                .insert("grpc-encoding", codec.as_str().parse().unwrap());
            response
        })
        .await;
        let verdict = exporter(&backend, "")
            .send(request(Signal::Logs, Codec::Gzip))
            .await;
        assert_eq!(verdict, DeliveryVerdict::partial_success(2, "too old"));
    }
}

#[tokio::test]
async fn non_grpc_response_is_classified_by_http_status() {
    for (status, expected) in [
        (503, "retry"),
        (401, "denied"),
        (404, "denied"),
        (413, "too large"),
        (200, "retry"),
    ] {
        let backend = MockBackend::start(move |_| http(status, &[], "<html>")).await;
        let verdict = exporter(&backend, "")
            .send(request(Signal::Logs, Codec::Gzip))
            .await;
        assert_eq!(word(&verdict), expected, "{status}: {verdict:?}");
    }
}

#[tokio::test]
async fn connection_failure_and_timeout_are_retried() {
    let address = free_address();
    let client = format!("client {{ endpoint = \"http://{address}\" }}");
    let verdict = arguments(&client)
        .unwrap()
        .send(request(Signal::Logs, Codec::Gzip))
        .await;
    assert_eq!(word(&verdict), "retry");
    assert!(
        verdict
            .message()
            .starts_with(&format!("cannot connect to {address}: ")),
        "{verdict:?}"
    );

    let backend = MockBackend::slow(Duration::from_secs(30), grpc_ok).await;
    let client = format!(
        "timeout = \"900ms\"\nclient {{ endpoint = \"http://{}\" }}",
        backend.address
    );
    let verdict = arguments(&client)
        .unwrap()
        .send(request(Signal::Logs, Codec::Gzip))
        .await;
    assert_eq!(word(&verdict), "retry");
    assert!(
        verdict.message().contains("did not respond within 900ms"),
        "{verdict:?}"
    );
    assert_eq!(backend.only().header("grpc-timeout"), "900m");
}

#[tokio::test]
async fn wait_for_ready_waits_for_backend_to_start() {
    let address = free_address();
    let client = format!("client {{ endpoint = \"http://{address}\"\n wait_for_ready = true }}");
    let exporter = arguments(&client).unwrap();
    let attempt =
        tokio::spawn(async move { exporter.send(request(Signal::Logs, Codec::Gzip)).await });
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(!attempt.is_finished());
    let listener = tokio::net::TcpListener::bind(address).await.unwrap();
    let accepted = tokio::time::timeout(Duration::from_secs(60), listener.accept()).await;
    assert!(accepted.is_ok());
    attempt.abort();
}

#[tokio::test]
async fn busy_connection_opens_a_second_one() {
    let backend = MockBackend::slow(Duration::from_millis(300), grpc_ok).await;
    let exporter = exporter(&backend, "");
    let attempts = (0..10).map(|_| exporter.send(request(Signal::Logs, Codec::Gzip)));
    for verdict in futures::future::join_all(attempts).await {
        assert_eq!(verdict, DeliveryVerdict::Delivered);
    }
    assert_eq!((backend.seen().len(), backend.connections()), (10, 2));
}

#[tokio::test]
async fn authority_can_differ_from_address() {
    let backend = MockBackend::start(grpc_ok).await;
    let exporter = exporter(&backend, "authority = \"tempo.internal\"");
    assert_eq!(
        exporter.send(request(Signal::Logs, Codec::Gzip)).await,
        DeliveryVerdict::Delivered
    );
    assert_eq!(backend.only().uri.authority().unwrap(), "tempo.internal");
}

#[test]
fn unsupported_grpc_arguments_are_rejected() {
    let client = |text: &str| {
        arguments(&format!("client {{ endpoint = \"a:1\"\n{text} }}"))
            .err()
            .unwrap_or_default()
    };
    for (text, expected) in [
        ("compression = \"lz4\"", "\"snappy\""),
        ("balancer_name = \"ring\"", "\"pick_first\""),
        ("headers = { \"a b\" = \"c\" }", "the name of \"a b\""),
        ("headers = { \"a\" = \"\\n\" }", "the value of \"a\""),
        (
            "headers = { \"Connection\" = \"close\" }",
            "set by the protocol itself",
        ),
        (
            "headers = { \"grpc-timeout\" = \"1S\" }",
            "set by the protocol itself",
        ),
        ("authority = \"a b\"", "\"a b\" is not a valid host name"),
        (
            "tls { max_version = \"1.1\" }",
            "TLS 1.0 and 1.1 are insecure",
        ),
        (
            "tls { ca_file = \"x\"\n ca_pem = \"y\" }",
            "mutually exclusive",
        ),
        ("tls { tpm { enabled = true } }", "trusted platform module"),
        ("unknown = 1", "unknown"),
    ] {
        assert!(client(text).contains(expected), "{text}: {}", client(text));
    }

    let block = |text: &str| {
        let text = format!("client {{ endpoint = \"a:1\"\n tls {{ insecure = true }} }}\n{text}");
        arguments(&text).err().unwrap_or_default()
    };
    for (text, expected) in [
        (
            "sending_queue { batch { sizer = \"requests\" } }",
            "must be \"items\"",
        ),
        (
            "sending_queue { batch { min_size = 5\n max_size = 4 } }",
            "must not be less",
        ),
        (
            "sending_queue { batch { flush_timeout = \"0s\" } }",
            "must be greater than 0",
        ),
        ("sending_queue { queue_size = 0 }", "must be greater than 0"),
        ("sending_queue { budget_bytes = \"0\" }", "budget_bytes"),
        ("sending_queue { budget_age = \"10ms\" }", "at least \"1s\""),
        ("sending_queue { on_full = \"forget\" }", "drop_oldest"),
        (
            "sending_queue { on_full = \"drop_oldest\"\n block_on_overflow = true }",
            "never blocks",
        ),
        (
            "retry_on_failure { multiplier = 1 }",
            "must be greater than 1.0",
        ),
        (
            "retry_on_failure { randomization_factor = -1 }",
            "must be between 0 and 1",
        ),
        ("", ""),
    ] {
        assert!(block(text).contains(expected), "{text}: {}", block(text));
    }
    assert_eq!(block(""), "");
}

#[test]
fn defaults_never_drop_acknowledged_data() {
    let text = "client { endpoint = \"a:1\" }";
    let arguments = decode::<otlp::Arguments>(text).unwrap();
    let retry = arguments.retry_on_failure.settings();
    assert!(retry.enabled && retry.max_elapsed.is_none());
    assert_eq!(
        (
            retry.initial.as_secs(),
            retry.max.as_secs(),
            retry.multiplier
        ),
        (5, 30, 1.5)
    );
    let queue = arguments.sending_queue.settings().unwrap();
    assert_eq!((queue.consumers, queue.block_on_overflow), (10, false));
    assert_eq!(queue.size, corten::delivery::QueueSize::Unbounded);
    assert!(queue.merging.is_none());
    assert_eq!(queue.budget, corten::delivery::QueueBudget::default());
    assert_eq!(queue.catch_up, corten::delivery::CatchUp::Auto);
    for text in ["enabled = false", "wait_for_result = true"] {
        let text = format!("client {{ endpoint = \"a:1\" }}\nsending_queue {{ {text} }}");
        let arguments = decode::<otlp::Arguments>(&text).unwrap();
        assert!(arguments.sending_queue.settings().is_none(), "{text}");
    }
}

#[test]
fn accepts_all_alloy_grpc_arguments() {
    let text = r#"
        timeout = "1s"
        client {
            endpoint          = "tempo:4317"
            authority         = "tempo"
            balancer_name     = "pick_first"
            compression       = "zstd"
            headers           = { "a" = "b" }
            read_buffer_size  = "32KiB"
            wait_for_ready    = true
            write_buffer_size = "1MiB"
            keepalive {
                ping_wait             = "30s"
                ping_response_timeout = "5s"
                ping_without_stream   = true
            }
            tls {
                ca_file                        = ""
                ca_pem                         = ""
                cert_file                      = ""
                cert_pem                       = ""
                cipher_suites                  = ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"]
                curve_preferences              = ["P256"]
                include_insecure_cipher_suites = false
                include_system_ca_certs_pool   = true
                insecure_skip_verify           = true
                insecure                       = true
                key_file                       = ""
                key_pem                        = ""
                max_version                    = "1.3"
                min_version                    = "1.2"
                reload_interval                = "1m"
                server_name                    = "tempo"
                tpm {
                    enabled    = false
                    path       = ""
                    owner_auth = ""
                    auth       = ""
                }
            }
        }
        debug_metrics {
            disable_high_cardinality_metrics = true
        }
        retry_on_failure {
            enabled              = false
            initial_interval     = "1s"
            max_elapsed_time     = "5m"
            max_interval         = "9s"
            multiplier           = 2
            randomization_factor = 0
        }
        sending_queue {
            block_on_overflow = true
            enabled           = true
            num_consumers     = 3
            queue_size        = 5000
            sizer             = "items"
            wait_for_result   = false
            batch {
                flush_timeout = "1s"
                min_size      = 100
                max_size      = 0
                sizer         = "items"
            }
        }"#;

    let arguments = decode::<otlp::Arguments>(text).unwrap();
    let retry = arguments.retry_on_failure.settings();
    assert_eq!(
        (retry.enabled, retry.max_elapsed),
        (false, Some(Duration::from_secs(300)))
    );

    let queue = arguments.sending_queue.settings().unwrap();
    assert_eq!(queue.size, corten::delivery::QueueSize::Items(5000));
    assert!(queue.block_on_overflow && queue.consumers == 3);
    let merging = queue.merging.unwrap();
    assert_eq!(
        (merging.items, merging.items_max, merging.wait_milliseconds),
        (100, 0, 1000)
    );
    assert!(otlp::GrpcBackend::new(&arguments).is_ok());
}

#[tokio::test]
async fn zero_timeout_sends_no_deadline() {
    let backend = MockBackend::start(grpc_ok).await;
    let text = format!(
        "timeout = \"0s\"\nclient {{ endpoint = \"http://{}\" }}",
        backend.address
    );
    let verdict = arguments(&text)
        .unwrap()
        .send(request(Signal::Logs, Codec::Gzip))
        .await;
    assert_eq!(verdict, DeliveryVerdict::Delivered);
    assert_eq!(backend.only().header("grpc-timeout"), "");
}
