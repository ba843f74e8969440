//! Tests of item size, entropy, determinism and corruption detection.

use opentelemetry_proto::tonic::collector::{
    logs::v1::ExportLogsServiceRequest, metrics::v1::ExportMetricsServiceRequest,
    trace::v1::ExportTraceServiceRequest,
};
use prost::Message;

use super::*;
use crate::{
    BodyEncoding, DeliveryOracle,
    delivery::{CheckLevel, DeliveredItems},
};

const FIRST: ItemNumber = ItemNumber {
    run: 3,
    stream: 9,
    sequence: 1000,
};

fn round_trip(signal: Signal, body: &[u8]) -> Vec<u8> {
    match signal {
        Signal::Logs => ExportLogsServiceRequest::decode(body)
            .unwrap()
            .encode_to_vec(),
        Signal::Metrics => ExportMetricsServiceRequest::decode(body)
            .unwrap()
            .encode_to_vec(),
        Signal::Traces => ExportTraceServiceRequest::decode(body)
            .unwrap()
            .encode_to_vec(),
    }
}

#[test]
fn items_have_realistic_size_and_entropy() {
    for signal in Signal::ALL {
        let profile = RequestProfile::new(signal, 512);
        let generator = RequestGenerator::new(profile);
        let mut bytes = 0;
        let mut compressed = 0;
        for turn in 0..8 {
            let first = ItemNumber {
                sequence: turn * 512,
                ..FIRST
            };
            let request = generator.request(first, BASE_TIME);
            bytes += request.len() - HEADROOM;
            compressed += BodyEncoding::Gzip
                .compress(&request[HEADROOM..])
                .unwrap()
                .len();
        }
        let size = bytes as f64 / (8.0 * 512.0);
        let nominal = profile.item_bytes as f64;
        assert!(
            (0.95 * nominal..1.08 * nominal).contains(&size),
            "{signal}: {size} bytes per item"
        );
        let ratio = bytes as f64 / compressed as f64;
        assert!((3.0..5.0).contains(&ratio), "{signal}: gzip ratio {ratio}");
    }
}

#[test]
fn bodies_are_deterministic_distinct_and_canonical() {
    for signal in Signal::ALL {
        let profile = RequestProfile::new(signal, 10);
        let one = RequestGenerator::new(profile);
        let other = RequestGenerator::new(profile);
        let mut seen = std::collections::HashSet::new();
        for turn in 0..BODIES as u64 {
            let first = ItemNumber {
                sequence: turn * 10,
                ..FIRST
            };
            let request = one.request(first, BASE_TIME + 5);
            assert_eq!(request, other.request(first, BASE_TIME + 5));
            let body = &request[HEADROOM..];
            assert_eq!(
                round_trip(signal, body),
                body,
                "{signal}: differs from prost's encoding"
            );
            let BodySource::Templates(templates) = &one.source else {
                panic!("the generator has no templates");
            };
            assert!(seen.insert(templates[((turn + 9) % 64) as usize].bytes.clone()));
        }
    }
}

#[test]
fn numbers_are_consecutive_and_checksums_verify() {
    for signal in Signal::ALL {
        let generator = RequestGenerator::new(RequestProfile::new(signal, 300));
        let request = generator.request(FIRST, BASE_TIME);
        let delivery =
            DeliveredItems::read(signal, &request[HEADROOM..], CheckLevel::Verify).unwrap();
        assert_eq!(
            (delivery.items, delivery.corrupted, delivery.strangers),
            (300, 0, 0)
        );
        assert_eq!(delivery.runs.len(), 1, "{signal}: {:?}", delivery.runs);
        assert_eq!(
            (delivery.runs[0].first, delivery.runs[0].count),
            (FIRST, 300)
        );
    }
}

/// After any single bit flip, the request fails to decode or the item is reported as corrupted or
/// missing.
#[test]
fn every_bit_flip_is_detected() {
    for signal in Signal::ALL {
        let generator = RequestGenerator::new(RequestProfile {
            item_bytes: 150,
            ..RequestProfile::new(signal, 2)
        });
        let oracle = DeliveryOracle::new(3, &["backend"]);
        let stream = oracle.open_stream(signal, None);
        let first = stream.claim(2);
        let request = generator.request(first, BASE_TIME);
        let body = &request[HEADROOM..];
        let whole = DeliveredItems::read(signal, body, CheckLevel::Verify).unwrap();
        assert_eq!((whole.items, whole.corrupted), (2, 0));

        for at in 0..body.len() {
            for bit in 0..8 {
                let mut damaged = body.to_vec();
                damaged[at] ^= 1 << bit;
                let Ok(delivery) = DeliveredItems::read(signal, &damaged, CheckLevel::Verify)
                else {
                    continue;
                };
                let good = delivery.corrupted == 0
                    && delivery.strangers == 0
                    && delivery.items == 2
                    && delivery.runs == whole.runs;
                assert!(
                    !good,
                    "{signal}: flip of byte {at} bit {bit} was not detected"
                );
            }
        }
    }
}
