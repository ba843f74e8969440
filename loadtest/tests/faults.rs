//! Tests the harness itself: sends load directly to a backend that goes through every fault. No
//! acknowledged item may be missing.

use std::{sync::Arc, time::Duration};

use loadtest::{
    BodyEncoding, CheckLevel, DeliveryOracle, Signal,
    backend::{BackendFault, BackendOptions, ErrorStatus, MockBackend, RetryHint},
    client::{ClientTarget, OtlpProtocol},
    generate::{RequestGenerator, RequestProfile},
    load::{LoadConfig, LoadCounters, RetryPolicy},
    ports,
};
use tokio::{sync::watch, task::JoinSet, time::sleep};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn harness_loses_no_acknowledged_items() {
    for protocol in [OtlpProtocol::Grpc, OtlpProtocol::Http] {
        let oracle = DeliveryOracle::new(9, &["backend"]);
        let address = ports::free(1).unwrap()[0];
        let destination = oracle.destination("backend");
        let options = BackendOptions {
            protocol,
            address,
            check: CheckLevel::Verify,
            destination,
        };
        let backend = MockBackend::start(options).await.unwrap();
        let gauge = Arc::new(LoadCounters::default());
        let stop = watch::Sender::new(false);
        let mut loads = JoinSet::new();
        for signal in Signal::ALL {
            for (tenant, encoding) in [
                (Some("red"), BodyEncoding::Identity),
                (Some("blue"), BodyEncoding::Gzip),
                (None, BodyEncoding::Zstd),
            ] {
                let target = ClientTarget {
                    timeout: Duration::from_millis(250),
                    ..ClientTarget::new(protocol, address.to_string()).as_tenant(tenant)
                };
                let load = LoadConfig {
                    encoding,
                    in_flight: 2,
                    pace: Some(2000.0),
                    retry: RetryPolicy {
                        initial: Duration::from_millis(10),
                        max: Duration::from_millis(50),
                        ..RetryPolicy::default()
                    },
                    ..LoadConfig::new(target)
                };
                let generator = Arc::new(RequestGenerator::new(RequestProfile::new(signal, 20)));
                let oracle = Arc::clone(&oracle);
                let gauge = Arc::clone(&gauge);
                let stop = stop.subscribe();
                loads.spawn(async move { load.run(&generator, &oracle, &gauge, &stop).await });
            }
        }
        let soon = RetryHint::Seconds(0.02);
        for fault in [
            BackendFault::Healthy,
            BackendFault::Refuse(ErrorStatus::unavailable(RetryHint::None)),
            BackendFault::LoseResponse,
            BackendFault::Down,
            BackendFault::ResetMidResponse,
            BackendFault::Hang,
            BackendFault::RefuseConnections,
            BackendFault::Slow(Duration::from_millis(20)),
            BackendFault::Reset,
            // HTTP delays are whole seconds, which would outlast this test.
            BackendFault::Refuse(ErrorStatus::throttled(if protocol == OtlpProtocol::Grpc {
                soon
            } else {
                RetryHint::None
            })),
            BackendFault::Healthy,
        ] {
            backend.inject(fault.clone()).await.unwrap();
            sleep(Duration::from_millis(150)).await;
            // On a busy host, or while all clients hang, no request may have met the fault yet.
            for _ in 0..6000 {
                let counts = backend.counts();
                let has_happened = match fault {
                    BackendFault::Refuse(_) => counts.refused > 0,
                    BackendFault::LoseResponse => counts.responses_lost > 0,
                    BackendFault::Down => gauge.sent().unreachable > 0,
                    BackendFault::Hang => counts.hung > 0,
                    BackendFault::RefuseConnections => counts.connections_refused > 0,
                    BackendFault::Slow(_) => counts.slowed > 0,
                    _ => true,
                };
                if has_happened {
                    break;
                }
                sleep(Duration::from_millis(10)).await;
            }
        }
        stop.send_replace(true);
        while let Some(load) = loads.join_next().await {
            load.unwrap().unwrap();
        }

        let verdict = &oracle.verdicts()[0];
        let total = verdict.total();
        assert!(verdict.clean(), "{protocol}\n{verdict}");
        assert_eq!(verdict.vacuous(), None);
        assert_eq!(
            verdict.rows.len(),
            9,
            "three signals of three tenants\n{verdict}"
        );
        assert!(
            total.duplicates > 0,
            "lost responses must cause duplicates\n{verdict}"
        );
        let sent = gauge.sent();
        assert_eq!(
            (sent.acked, sent.refused, sent.abandoned),
            (total.acked, 0, 0)
        );
        assert_eq!(
            sent.acked, sent.items,
            "every request got through in the end"
        );
        let counts = backend.counts();
        for (name, count) in [
            ("refused", counts.refused),
            ("responses_lost", counts.responses_lost),
            ("connections_reset", counts.connections_reset),
            ("connections_refused", counts.connections_refused),
            ("hung", counts.hung),
            ("slowed", counts.slowed),
            ("compressed", counts.compressed),
            ("unreachable", sent.unreachable),
        ] {
            assert!(count > 0, "{protocol}: {name} never happened");
        }
    }
}
