//! Checks that the validator and the generated decoder agree on every body.

use std::mem::size_of_val;

use proptest::prelude::*;

use super::*;
use crate::arbitrary;
use crate::otlp::{
    ExportLogsServiceRequest, ExportMetricsServiceRequest, ExportTraceServiceRequest, Message,
};

/// Whether the generated decoder accepts the body.
fn decodes(signal: Signal, body: &[u8]) -> bool {
    match signal {
        Signal::Logs => ExportLogsServiceRequest::decode(body).is_ok(),
        Signal::Metrics => ExportMetricsServiceRequest::decode(body).is_ok(),
        Signal::Traces => ExportTraceServiceRequest::decode(body).is_ok(),
    }
}

/// Appends an unknown field, because attributes near the end of a body skip the fast path.
fn padded(body: &[u8]) -> Vec<u8> {
    [body, &wrap_field(15, &[0; 150])].concat()
}

fn assert_decoders_agree(body: &[u8]) -> Result<(), TestCaseError> {
    agree_on(body)?;
    agree_on(&padded(body))
}

fn agree_on(body: &[u8]) -> Result<(), TestCaseError> {
    for signal in Signal::ALL {
        let checked = check(signal, body, &Budget::UNLIMITED);
        prop_assert_eq!(
            checked.is_ok(),
            decodes(signal, body),
            "{}: {:?}",
            signal,
            checked
        );
        if let Err(error) = checked {
            prop_assert!(error.offset() <= body.len());
            prop_assert!(error.to_string().len() < 300, "{}", error);
        }
    }
    Ok(())
}

/// A mutation of a body, at a position given as a fraction of its length.
#[derive(Clone, Debug)]
enum Mutation {
    Cut(f64),
    Set(f64, u8),
    Insert(f64, Vec<u8>),
    Remove(f64, usize),
    Repeat(f64, usize),
}

fn mutation() -> impl Strategy<Value = Mutation> {
    let position = 0.0..1.0;
    prop_oneof![
        position.clone().prop_map(Mutation::Cut),
        (position.clone(), any::<u8>()).prop_map(|(at, byte)| Mutation::Set(at, byte)),
        (position.clone(), prop::collection::vec(any::<u8>(), 1..12))
            .prop_map(|(at, bytes)| Mutation::Insert(at, bytes)),
        (position.clone(), 1usize..12).prop_map(|(at, len)| Mutation::Remove(at, len)),
        (position, 1usize..200).prop_map(|(at, len)| Mutation::Repeat(at, len)),
    ]
}

fn mutate(mut body: Vec<u8>, mutation: &[Mutation]) -> Vec<u8> {
    for one in mutation {
        let offset = |fraction: f64| (body.len() as f64 * fraction) as usize;
        match one {
            Mutation::Cut(at) => body.truncate(offset(*at)),
            Mutation::Set(at, byte) => {
                let at = offset(*at);
                if let Some(old) = body.get_mut(at) {
                    *old = *byte;
                }
            }
            Mutation::Insert(at, bytes) => {
                let at = offset(*at);
                body.splice(at..at, bytes.iter().copied());
            }
            Mutation::Remove(at, len) => {
                let at = offset(*at);
                body.drain(at..body.len().min(at + len));
            }
            Mutation::Repeat(at, len) => {
                let at = offset(*at);
                let copy = body[at..body.len().min(at + len)].to_vec();
                body.splice(at..at, copy);
            }
        }
    }
    body
}

/// Generates plausible fields, which random bytes rarely are.
fn fields() -> impl Strategy<Value = Vec<u8>> {
    let leaf = (
        1u8..18,
        prop::sample::select(vec![0u8, 1, 2, 3, 4, 5, 6, 7]),
        any::<[u8; 8]>(),
    )
        .prop_map(|(number, wire_type, value)| {
            let mut field = Vec::new();
            varint::write(&mut field, u64::from(number) << 3 | u64::from(wire_type));
            match wire_type {
                0 => varint::write(&mut field, u64::from_le_bytes(value)),
                1 => field.extend(value),
                2 => field.extend([2, value[0] & 0x7f, value[1] & 0x7f]),
                3 => field.extend([0x08, 1, number << 3 | 4]),
                5 => field.extend(&value[..4]),
                _ => {}
            }
            field
        });
    leaf.prop_recursive(12, 64, 6, |inner| {
        (1u8..13, prop::collection::vec(inner, 0..6)).prop_map(|(number, content)| {
            let content = content.concat();
            let mut field = vec![number << 3 | 2];
            varint::write(&mut field, content.len() as u64);
            field.extend(content);
            field
        })
    })
}

proptest! {
    #[test]
    fn encoded_requests_are_accepted_and_counted(request in arbitrary::traces()) {
        let counts = check(Signal::Traces, &request.encode_to_vec(), &Budget::UNLIMITED).unwrap();
        let spans = request.resource_spans.iter().flat_map(|resource| &resource.scope_spans)
            .map(|scope| scope.spans.len() as u64);
        prop_assert_eq!(counts.items, spans.sum::<u64>());
        prop_assert_eq!(counts.resources as usize, request.resource_spans.len());
        prop_assert_eq!(counts.items, crate::count_items(Signal::Traces, &request.encode_to_vec()));
        let floor = request.resource_spans.iter()
            .map(|resource| size_of_val(resource) + size_of_val(&resource.scope_spans[..])).sum::<usize>();
        prop_assert!(counts.heap_estimate >= floor as u64);
    }

    #[test]
    fn all_data_point_types_are_counted(request in arbitrary::metrics()) {
        let body = request.encode_to_vec();
        let counts = check(Signal::Metrics, &body, &Budget::UNLIMITED).unwrap();
        prop_assert_eq!(counts.items, arbitrary::count_points(&request));
        prop_assert_eq!(counts.items, crate::count_items(Signal::Metrics, &body));
    }

    #[test]
    fn corrupt_logs_match_decoder(request in arbitrary::logs(), mutation in prop::collection::vec(mutation(), 0..4)) {
        assert_decoders_agree(&mutate(request.encode_to_vec(), &mutation))?;
    }

    #[test]
    fn corrupt_metrics_match_decoder(request in arbitrary::metrics(), mutation in prop::collection::vec(mutation(), 0..4)) {
        assert_decoders_agree(&mutate(request.encode_to_vec(), &mutation))?;
    }

    #[test]
    fn corrupt_traces_match_decoder(request in arbitrary::traces(), mutation in prop::collection::vec(mutation(), 0..4)) {
        assert_decoders_agree(&mutate(request.encode_to_vec(), &mutation))?;
    }

    #[test]
    fn random_bytes_match_decoder(body in prop::collection::vec(any::<u8>(), 0..64)) {
        assert_decoders_agree(&body)?;
    }

    #[test]
    fn random_fields_match_decoder(fields in prop::collection::vec(fields(), 0..4)) {
        assert_decoders_agree(&fields.concat())?;
    }
}

/// Encodes `content` as field `number`.
fn wrap_field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut field = vec![number << 3 | 2];
    varint::write(&mut field, content.len() as u64);
    field.extend_from_slice(content);
    field
}

/// Builds a request with one log record of these bytes.
fn record_request(content: &[u8]) -> Vec<u8> {
    wrap_field(1, &wrap_field(2, &wrap_field(2, content)))
}

/// Builds a log record whose body nests `core` inside `levels` values.
fn nested_record(levels: usize, core: &[u8]) -> Vec<u8> {
    let value = (0..levels).fold(core.to_vec(), |value, _| {
        wrap_field(5, &wrap_field(1, &value))
    });
    record_request(&wrap_field(5, &value))
}

#[test]
fn nesting_limit_matches_decoder() {
    // The innermost value is at level 4 + 2 * levels.
    for core in [
        &b""[..],
        b"\x10\x01",
        b"\x0a\x01a",
        b"\x78\x01",
        b"\x7b\x7c",
        b"\x7b\x08\x01\x7c",
    ] {
        for levels in 44..52 {
            let body = nested_record(levels, core);
            assert_decoders_agree(&body).unwrap();
        }
    }
    let error = check(Signal::Logs, &nested_record(49, b""), &Budget::default()).unwrap_err();
    assert_eq!(error.reason(), WireErrorKind::Depth(100));
    assert_eq!(
        error.to_string(),
        "more than 100 levels of nesting in resource_logs.scope_logs.log_records.body.array_value.\
         values.... at byte 238"
    );
}

#[test]
fn depth_limit_applies_to_fast_path() {
    let attribute = wrap_field(6, b"\x0a\x01k\x12\x03\x0a\x01v");
    let body = record_request(&attribute);
    for (depth, accepted) in [(5, true), (4, false), (3, false), (0, false)] {
        let budget = Budget {
            depth,
            ..Budget::default()
        };
        let checked = check(Signal::Logs, &body, &budget);
        assert_eq!(checked.is_ok(), accepted, "{depth}");
        if let Err(error) = checked {
            assert_eq!(error.reason(), WireErrorKind::Depth(depth));
        }
    }
}

#[test]
fn element_limit_stops_validation_early() {
    let spans = [0x12, 0].repeat(1000);
    let body = wrap_field(1, &wrap_field(2, &spans));
    let counts = check(Signal::Traces, &body, &Budget::default()).unwrap();
    assert_eq!(
        (counts.items, counts.elements, counts.resources),
        (1000, 1002, 1)
    );
    assert!(counts.heap_estimate > 1000 * 264 && counts.heap_estimate < 3 * 1000 * 264);

    let budget = Budget {
        elements: 100,
        ..Budget::default()
    };
    let error = check(Signal::Traces, &body, &budget).unwrap_err();
    assert!(error.reason().is_limit());
    assert_eq!(
        error.to_string(),
        "more than 100 elements in resource_spans.scope_spans.spans at byte 202"
    );

    let budget = Budget {
        heap: 100_000,
        ..Budget::default()
    };
    let error = check(Signal::Traces, &body, &budget).unwrap_err();
    assert_eq!(error.reason(), WireErrorKind::Heap(100_000));
    assert!(error.reason().is_limit());
}

#[test]
fn mutated_attributes_match_decoder() {
    let short = wrap_field(1, &[b'v'; 55]);
    let long = wrap_field(1, &[b'v'; 56]);
    let double = b"\x21\0\0\0\0\0\0\xf0\x3f";
    for value in [
        &b"\x0a\x00"[..],
        b"\x10\x01",
        b"\x18\xc8\x01",
        double,
        &short,
        &long,
    ] {
        let attribute = wrap_field(6, &[wrap_field(1, b"k"), wrap_field(2, value)].concat());
        // The second copy is outside the record, so it is not an attribute.
        let body = wrap_field(
            1,
            &wrap_field(2, &[wrap_field(2, &attribute), attribute].concat()),
        );
        for at in 0..body.len() {
            for byte in [0, 1, 2, 0x0a, 0x12, 0x18, 0x21, 0x7f, 0x80, 0xb2, 0xff] {
                let mut changed = body.clone();
                changed[at] = byte;
                assert_decoders_agree(&changed).unwrap();
            }
        }
        let counts = check(Signal::Logs, &padded(&body), &Budget::default()).unwrap();
        assert_eq!(counts.elements, 5);
    }
}

#[test]
fn fast_and_slow_paths_count_attributes_equally() {
    let plain = padded(&record_request(&wrap_field(
        6,
        b"\x0a\x01k\x12\x03\x0a\x01v",
    )));
    let plain = check(Signal::Logs, &plain, &Budget::default()).unwrap();
    assert_eq!((plain.items, plain.elements), (1, 5));
    for other in [
        &b"\x12\x03\x0a\x01v\x0a\x01k"[..],
        b"\x0a\x81\x00k\x12\x03\x0a\x01v",
        b"\x0a\x01k\x12\x83\x00\x0a\x01v",
        b"\x0a\x01k\x12\x04\x0a\x81\x00v",
        b"\x0a\x01k\x12\x03\x0a\x01v\x18\x00",
        b"\x0a\x01k\x12\x05\x0a\x01v\x10\x01",
    ] {
        let body = padded(&record_request(&wrap_field(6, other)));
        let counts = check(Signal::Logs, &body, &Budget::default()).unwrap();
        let heap = plain.heap_estimate + (other.len() - 8) as u64;
        assert_eq!(
            counts,
            Counts {
                heap_estimate: heap,
                ..plain
            },
            "{other:x?}"
        );
    }
}

#[test]
fn repeated_strings_and_numbers_are_counted() {
    let keys = [0x1a, 0].repeat(1000);
    let resource = wrap_field(1, &wrap_field(1, &wrap_field(3, &keys)));
    let counts = check(Signal::Logs, &resource, &Budget::default()).unwrap();
    assert_eq!(counts.elements, 1003);
    assert!(counts.heap_estimate > 24_000);

    let buckets = wrap_field(8, &wrap_field(2, &[0; 1000]));
    let points = wrap_field(
        1,
        &wrap_field(2, &wrap_field(2, &wrap_field(10, &wrap_field(1, &buckets)))),
    );
    let counts = check(Signal::Metrics, &points, &Budget::default()).unwrap();
    assert_eq!(counts.elements, 6);
    assert!(counts.heap_estimate > 8000);
}

#[test]
fn errors_name_field_and_offset() {
    let name = record_request(&wrap_field(12, b"ab\xff"));
    for (body, message) in [
        (
            &name[..],
            "invalid utf-8 in resource_logs.scope_logs.log_records.event_name at byte 10",
        ),
        (
            &record_request(b"\x0a\x01a"),
            "wrong wire type in resource_logs.scope_logs.log_records.time_unix_nano at byte 6",
        ),
        (
            &record_request(b"\x09\x01"),
            "truncated value in resource_logs.scope_logs.log_records.time_unix_nano at byte 6",
        ),
        (b"\x0a\x05", "truncated value in resource_logs at byte 0"),
        (
            b"\x0a\x01\x0a",
            "truncated or oversized varint in resource_logs.resource at byte 2",
        ),
        (b"\x00", "invalid field key at byte 0"),
        (b"\x0c", "misplaced end of group in resource_logs at byte 0"),
        (b"\x13\x1c", "misplaced end of group at byte 1"),
    ] {
        let error = check(Signal::Logs, body, &Budget::default()).unwrap_err();
        assert_eq!(error.to_string(), message);
        assert!(!error.reason().is_limit());
    }
}

#[test]
fn empty_request_is_valid() {
    for signal in Signal::ALL {
        assert_eq!(
            check(signal, b"", &Budget::default()),
            Ok(Counts::default())
        );
    }
}
