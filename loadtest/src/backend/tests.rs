//! Checks each backend fault from a client's point of view, and that it is counted.

use std::time::Duration;

use super::*;
use crate::{
    BodyEncoding, DeliveryOracle, ItemNumber, Signal,
    client::{ClientTarget, OtlpClient, PreparedBody, SendOutcome},
    generate::{HEADROOM, RequestGenerator, RequestProfile},
    oracle::OutcomeCounts,
};

const ITEMS: u64 = 10;

const PROTOCOLS: [OtlpProtocol; 2] = [OtlpProtocol::Grpc, OtlpProtocol::Http];

/// A backend, a client and an oracle.
struct BackendFixture {
    backend: MockBackend,
    client: OtlpClient,
    oracle: Arc<DeliveryOracle>,
    stream: crate::oracle::NumberStream,
    generator: RequestGenerator,
}

impl BackendFixture {
    async fn new(protocol: OtlpProtocol) -> Self {
        let oracle = DeliveryOracle::new(1, &["backend"]);
        let address = crate::ports::free(1).unwrap()[0];
        let options = BackendOptions {
            protocol,
            address,
            check: CheckLevel::Store,
            destination: oracle.destination("backend"),
        };
        let target = ClientTarget {
            timeout: Duration::from_secs(2),
            ..ClientTarget::new(protocol, address.to_string())
        };
        Self {
            backend: MockBackend::start(options).await.unwrap(),
            client: OtlpClient::new(target.as_tenant(Some("red"))),
            stream: oracle.open_stream(Signal::Logs, Some("red")),
            generator: RequestGenerator::new(RequestProfile::new(Signal::Logs, ITEMS as usize)),
            oracle,
        }
    }

    fn request(&self) -> (ItemNumber, PreparedBody) {
        let first = self.stream.claim(ITEMS);
        let body = self.generator.request(first, 1_800_000_000_000_000_000);
        (
            first,
            PreparedBody::new(Signal::Logs, BodyEncoding::Identity, body).unwrap(),
        )
    }

    /// Sends a new request. If it is fully acknowledged, the oracle expects its items.
    async fn send(&self) -> SendOutcome {
        let (first, request) = self.request();
        let outcome = self.client.send(&request).await;
        if outcome == (SendOutcome::Acked { rejected: 0 }) {
            self.stream
                .acknowledged(self.stream.sending(), first, ITEMS);
        }
        outcome
    }

    fn total(&self) -> OutcomeCounts {
        self.oracle.verdicts()[0].total()
    }
}

fn acked() -> SendOutcome {
    SendOutcome::Acked { rejected: 0 }
}

#[tokio::test]
async fn every_signal_and_encoding_arrives_whole() {
    for protocol in PROTOCOLS {
        let fixture = BackendFixture::new(protocol).await;
        for signal in Signal::ALL {
            let generator = RequestGenerator::new(RequestProfile::new(signal, 20));
            let stream = fixture.oracle.open_stream(signal, Some("red"));
            for encoding in [
                BodyEncoding::Identity,
                BodyEncoding::Gzip,
                BodyEncoding::Zstd,
            ] {
                let first = stream.claim(20);
                let body = generator.request(first, 0);
                let request = PreparedBody::new(signal, encoding, body).unwrap();
                assert_eq!(
                    fixture.client.send(&request).await,
                    acked(),
                    "{protocol} {encoding}"
                );
                stream.acknowledged(stream.sending(), first, 20);
            }
        }
        let total = fixture.total();
        assert_eq!((total.acked, total.delivered, total.missing), (180, 180, 0));
        assert!(fixture.oracle.verdicts()[0].clean());
        assert_eq!(fixture.backend.counts().compressed, 6);
    }
}

#[tokio::test]
async fn overtaken_samples_are_rejected_and_missing() {
    for protocol in PROTOCOLS {
        let fixture = BackendFixture::new(protocol).await;
        let shared = RequestGenerator::new(RequestProfile {
            continues_series: true,
            ..RequestProfile::new(Signal::Metrics, 20)
        });
        // Acknowledges requests on a new stream, and delivers them in this order.
        let deliver = async |order: &[usize]| {
            let stream = fixture.oracle.open_stream(Signal::Metrics, Some("red"));
            let generator = shared.for_stream(stream.index()).unwrap();
            let request = |turn: u64| {
                let first = stream.claim(20);
                stream.acknowledged(stream.sending(), first, 20);
                let body = generator.request(first, turn * 1_000_000);
                PreparedBody::new(Signal::Metrics, BodyEncoding::Identity, body).unwrap()
            };
            let requests: Vec<PreparedBody> = (0..5).map(request).collect();
            let mut rejected = Vec::new();
            for index in order {
                if fixture.client.send(&requests[*index]).await != acked() {
                    rejected.push(*index);
                }
            }
            rejected
        };

        // Requests 0 and 4 have the same series.
        assert!(deliver(&[0, 0, 1, 2, 3, 4]).await.is_empty());
        let total = fixture.total();
        assert_eq!((total.missing, total.duplicates), (0, 0), "{protocol}");

        assert_eq!(deliver(&[4, 0, 1, 2, 3]).await, [0]);
        let total = fixture.total();
        assert_eq!((total.missing, total.corrupted), (20, 0), "{protocol}");
        assert_eq!(fixture.backend.counts().out_of_order, 20);
    }
}

#[tokio::test]
async fn errors_carry_retry_delays_and_are_counted() {
    let second = Some(Duration::from_secs(1));
    let cases = [
        (
            ErrorStatus::unavailable(RetryHint::None),
            (true, None),
            (true, None),
        ),
        (
            ErrorStatus::unavailable(RetryHint::Seconds(0.5)),
            (true, second),
            (true, Some(Duration::from_millis(500))),
        ),
        (
            ErrorStatus::throttled(RetryHint::Seconds(1.0)),
            (true, second),
            (true, second),
        ),
        (
            ErrorStatus::throttled(RetryHint::None),
            (true, None),
            (false, None),
        ),
        (
            ErrorStatus::unavailable(RetryHint::Seconds(1e10)),
            (true, Some(Duration::from_secs(3600))),
            (true, Some(Duration::from_secs(3600))),
        ),
        (
            ErrorStatus::unavailable(RetryHint::Text("soon".into())),
            (true, None),
            (true, None),
        ),
        (
            ErrorStatus::of_http(400, RetryHint::None),
            (false, None),
            (false, None),
        ),
        (
            ErrorStatus::of_http(401, RetryHint::None),
            (false, None),
            (false, None),
        ),
        (
            ErrorStatus::of_http(404, RetryHint::None),
            (false, None),
            (false, None),
        ),
        (
            ErrorStatus::of_http(413, RetryHint::None),
            (false, None),
            (false, None),
        ),
        (
            ErrorStatus::of_http(500, RetryHint::None),
            (false, None),
            (false, None),
        ),
    ];
    for protocol in PROTOCOLS {
        let fixture = BackendFixture::new(protocol).await;
        for (index, (refusal, http, grpc)) in cases.iter().enumerate() {
            let expected = if protocol == OtlpProtocol::Http {
                http
            } else {
                grpc
            };
            fixture
                .backend
                .inject_times(BackendFault::Refuse(refusal.clone()), 1)
                .await
                .unwrap();

            let actual = match fixture.send().await {
                SendOutcome::Retryable {
                    delay, sent: true, ..
                } => (true, delay),
                SendOutcome::Refused { .. } => (false, None),
                other => panic!("{protocol} {refusal:?}: {other:?}"),
            };

            assert_eq!(actual, *expected, "{protocol} {refusal:?}");
            assert_eq!(fixture.backend.counts().refused, index as u64 + 1);
            assert_eq!(fixture.send().await, acked(), "healthy after one request");
        }
    }
}

#[tokio::test]
async fn retry_after_date_is_parsed() {
    let fixture = BackendFixture::new(OtlpProtocol::Http).await;
    let hint = RetryHint::Date(Duration::from_secs(100));
    fixture
        .backend
        .inject(BackendFault::Refuse(ErrorStatus::unavailable(hint)))
        .await
        .unwrap();
    let SendOutcome::Retryable {
        delay: Some(delay), ..
    } = fixture.send().await
    else {
        panic!()
    };
    assert!((95..=100).contains(&delay.as_secs()), "{delay:?}");
}

#[tokio::test]
async fn down_backend_is_unreachable_and_recovers() {
    for protocol in PROTOCOLS {
        let fixture = BackendFixture::new(protocol).await;
        assert_eq!(fixture.send().await, acked());
        fixture.backend.inject(BackendFault::Down).await.unwrap();
        let mut outcomes = [fixture.send().await, fixture.send().await];
        outcomes.sort_by_key(|outcome| matches!(outcome, SendOutcome::Lost { .. }));
        assert!(
            matches!(outcomes[0], SendOutcome::Retryable { sent: false, .. }),
            "{outcomes:?}"
        );
        assert_eq!(fixture.backend.counts().connections_reset, 1);

        fixture
            .backend
            .inject(BackendFault::RefuseConnections)
            .await
            .unwrap();
        assert_ne!(fixture.send().await, acked());
        assert!(fixture.backend.counts().connections_refused >= 1);

        fixture.backend.inject(BackendFault::Healthy).await.unwrap();
        while fixture.send().await != acked() {}
        let total = fixture.total();
        assert_eq!((total.acked, total.delivered, total.missing), (20, 20, 0));
    }
}

#[tokio::test]
async fn lost_responses_keep_accepted_items() {
    for protocol in PROTOCOLS {
        for (fault, accepted) in [
            (BackendFault::Reset, 0),
            (BackendFault::LoseResponse, ITEMS),
            (BackendFault::ResetMidResponse, ITEMS),
        ] {
            let fixture = BackendFixture::new(protocol).await;
            fixture
                .backend
                .inject_times(fault.clone(), 1)
                .await
                .unwrap();
            let (first, request) = fixture.request();
            let outcome = fixture.client.send(&request).await;
            assert!(
                matches!(outcome, SendOutcome::Lost { .. }),
                "{protocol} {fault:?}: {outcome:?}"
            );
            assert_eq!(fixture.total().delivered, accepted, "{protocol} {fault:?}");
            assert_eq!(fixture.total().missing, 0, "nothing was acknowledged");

            assert_eq!(
                fixture.client.send(&request).await,
                acked(),
                "{protocol} {fault:?}"
            );
            fixture
                .stream
                .acknowledged(fixture.stream.sending(), first, ITEMS);
            let total = fixture.total();
            assert_eq!((total.delivered, total.duplicates), (ITEMS, accepted));
            let counts = fixture.backend.counts();
            assert_eq!((counts.connections_reset, counts.connections), (1, 2));
            assert_eq!(counts.responses_lost, u64::from(accepted > 0));
        }
    }
}

#[tokio::test]
async fn hanging_and_slow_backends_delay_responses() {
    for protocol in PROTOCOLS {
        let mut fixture = BackendFixture::new(protocol).await;
        fixture.client = OtlpClient::new(ClientTarget {
            timeout: Duration::from_secs(1),
            ..ClientTarget::new(protocol, fixture.backend.address().to_string())
        });
        fixture.stream = fixture.oracle.open_stream(Signal::Logs, None);
        fixture
            .backend
            .inject_times(BackendFault::Hang, 1)
            .await
            .unwrap();
        assert!(matches!(fixture.send().await, SendOutcome::Lost { .. }));
        assert_eq!(fixture.backend.counts().hung, 1);

        let before = tokio::time::Instant::now();
        fixture
            .backend
            .inject_times(BackendFault::Slow(Duration::from_millis(60)), 1)
            .await
            .unwrap();
        assert_eq!(fixture.send().await, acked());
        assert!(before.elapsed() >= Duration::from_millis(60));
        assert_eq!(fixture.backend.counts().slowed, 1);
        // The client's timeout started before its first request arrived.
        let times = fixture.backend.recent_requests();
        assert!(times.len() == 2 && times[1] - times[0] >= Duration::from_millis(150));
    }
}

#[tokio::test]
async fn a_partial_success_excuses_only_what_it_rejects() {
    for protocol in PROTOCOLS {
        let fixture = BackendFixture::new(protocol).await;
        fixture
            .backend
            .inject_times(BackendFault::PartialSuccess { rejected: 3 }, 1)
            .await
            .unwrap();
        let (first, request) = fixture.request();
        assert_eq!(
            fixture.client.send(&request).await,
            SendOutcome::Acked { rejected: 3 }
        );
        // A gateway would already have acknowledged the whole request.
        fixture
            .stream
            .acknowledged(fixture.stream.sending(), first, ITEMS);
        let total = fixture.total();
        assert_eq!((total.delivered, total.excused, total.missing), (7, 3, 0));
        assert_eq!(fixture.backend.counts().partial, 1);
    }
}

#[tokio::test]
async fn undecodable_request_is_rejected_and_reported() {
    for protocol in PROTOCOLS {
        let fixture = BackendFixture::new(protocol).await;
        let (_, request) = fixture.request();
        let mut damaged = vec![0; HEADROOM];
        damaged.extend_from_slice(b"\x0a\xff\xff\xff\x7fnot a request");
        let damaged = PreparedBody::new(Signal::Logs, BodyEncoding::Identity, damaged).unwrap();
        assert!(matches!(
            fixture.client.send(&damaged).await,
            SendOutcome::Refused { .. }
        ));
        assert_eq!(fixture.client.send(&request).await, acked(), "{protocol}");
        assert!(!fixture.oracle.verdicts()[0].clean());
        assert_eq!(fixture.backend.counts().undecodable, 1);
    }
}
