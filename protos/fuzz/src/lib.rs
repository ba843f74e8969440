//! Properties that hold for every input of a decoder. The fuzz targets and `tests/decoders` share them.
//!
//! Each function panics on a violation, and returns the number of items that it decoded.

use protos::{Budget, Signal, datadog, fluent, influx, jaeger, loki, profiles, splunk, zipkin};

const NOW: u64 = 1_700_000_000_000_000_000;

/// Asserts that a decoder's output is valid OTLP, and returns its number of items.
fn count_valid_items(signal: Signal, request: &[u8]) -> u64 {
    protos::check(signal, request, &Budget::UNLIMITED)
        .expect("the output is valid OTLP")
        .items
}

/// Asserts that a decoder failed or produced valid OTLP, and returns the number of items.
fn count_decoded_items<E>(signal: Signal, decoded: Result<Vec<u8>, E>) -> u64 {
    decoded.map_or(0, |request| count_valid_items(signal, &request))
}

/// An event ends at the same offset however it arrives, and its records are counted exactly.
pub fn check_fluent(input: &[u8]) -> u64 {
    let mut scan = fluent::Scan::default();
    let bytewise_end = (0..=input.len()).find_map(|length| scan.end(&input[..length]).transpose());
    assert_eq!(bytewise_end.transpose(), fluent::Scan::default().end(input));

    let mut items = 0;
    for body in [fluent::RecordBody::Message, fluent::RecordBody::Record] {
        let decompress = |_: &str, entries: &[u8]| Ok(entries.to_vec());
        if let Ok(event) = fluent::event_with_body(input, NOW, body, &Budget::default(), decompress)
        {
            assert_eq!(count_valid_items(Signal::Logs, &event.body), event.records);
            assert!(event.dropped == 0 || event.reason.is_some());
            items += event.records;
        }
    }
    items
}

/// The output is valid at every precision, and dropped lines have a reason.
pub fn check_influx(input: &[u8]) -> u64 {
    let mut items = 0;
    for unit in [1, 3_600_000_000_000] {
        let times = influx::Times {
            unit,
            now: NOW,
            date: |text| text.parse().ok(),
        };
        if let Ok(translated) = influx::translate(input, times, &Budget::default()) {
            assert_eq!(translated.dropped > 0, translated.reason.is_some());
            items += count_valid_items(Signal::Metrics, &translated.body);
        }
    }
    items
}

/// The output of the raw and event endpoints is valid, and dropped events have a reason.
pub fn check_splunk(input: &[u8]) -> u64 {
    let budget = Budget::default();
    let options = splunk::Options {
        names: ["a", "b", "c", "d"].map(str::to_owned),
        added: Vec::new(),
        now: NOW,
    };
    for by_line in [false, true] {
        count_decoded_items(
            Signal::Logs,
            splunk::raw(input, by_line, Default::default(), &options, &budget),
        );
    }

    let mut items = 0;
    for signal in [Signal::Logs, Signal::Metrics] {
        if let Ok(events) = splunk::events(signal, input, &options, &budget) {
            assert!(events.dropped == 0 || events.reason.is_some());
            items += count_valid_items(signal, &events.body);
        }
    }
    items
}

/// The output of every Datadog format is valid.
pub fn check_datadog(input: &[u8]) -> u64 {
    use datadog::{Metrics, Traces};

    let budget = Budget::default();
    let options = datadog::LogOptions {
        decode_json_message: true,
        now: NOW,
        date: |text| text.parse().ok(),
    };
    let mut items = count_decoded_items(Signal::Logs, datadog::logs(input, options, &budget));

    let tracer = datadog::Tracer::default();
    let ids = datadog::TraceIds::new(4);
    for format in [
        Traces::Lists,
        Traces::Dictionary,
        Traces::Payload,
        Traces::Agent,
    ] {
        items += count_decoded_items(
            Signal::Traces,
            datadog::traces(format, input, &tracer, &ids, &budget),
        );
    }

    for format in [
        Metrics::Series1,
        Metrics::Series2Json,
        Metrics::Series2Proto,
        Metrics::Series3,
        Metrics::Checks,
        Metrics::Sketches,
    ] {
        items += count_decoded_items(
            Signal::Metrics,
            datadog::metrics(format, input, NOW, &budget),
        );
    }
    items
}

/// The output of every Jaeger format is valid.
pub fn check_jaeger(input: &[u8]) -> u64 {
    let budget = Budget::default();
    let results = [
        jaeger::from_proto(input, &budget),
        jaeger::from_thrift(input, &budget),
        jaeger::from_agent(jaeger::Protocol::Binary, input, &budget),
        jaeger::from_agent(jaeger::Protocol::Compact, input, &budget),
    ];
    results
        .into_iter()
        .map(|decoded| count_decoded_items(Signal::Traces, decoded))
        .sum()
}

/// The output of every Zipkin format is valid.
pub fn check_zipkin(input: &[u8]) -> u64 {
    use zipkin::Format;

    let options = zipkin::Options {
        parse_string_tags: true,
        now: NOW,
    };
    [
        Format::V1Json,
        Format::V1Thrift,
        Format::V2Json,
        Format::V2Proto,
    ]
    .into_iter()
    .map(|format| zipkin::to_otlp(format, input, options, &Budget::default()))
    .map(|decoded| count_decoded_items(Signal::Traces, decoded))
    .sum()
}

/// Selecting and merging preserve the entries of a valid push request.
pub fn check_loki(input: &[u8]) -> u64 {
    let Ok(counts) = loki::check(input) else {
        return 0;
    };
    assert_eq!(read_sorted_entries(input).len() as u64, counts.entries);

    let halves = [0, 1].map(|parity| loki::select(input, |index| index % 2 == parity));
    let merged = loki::merge(&halves);
    loki::check(&merged).expect("the merged request is valid");
    assert_eq!(read_sorted_entries(&merged), read_sorted_entries(input));
    counts.entries
}

fn read_sorted_entries(request: &[u8]) -> Vec<(&[u8], i64, &[u8], usize)> {
    let mut entries = Vec::new();
    for stream in loki::streams(request) {
        entries.extend(stream.entries().map(|entry| {
            (
                stream.labels(),
                entry.timestamp_nanoseconds(),
                entry.line(),
                entry.metadata().count(),
            )
        }));
    }
    entries.sort_unstable();
    entries
}

/// Selecting and inlining strings preserve the number of OTLP profiles.
pub fn check_profiles(input: &[u8]) -> u64 {
    let Ok(counts) = profiles::check(input, &Budget::default()) else {
        return 0;
    };

    let selected = profiles::select(input, |index| index % 2 == 1);
    assert_eq!(profiles::count(&selected), counts.items / 2);
    if let Ok(inlined) = profiles::inline_strings(input, &Budget::default()) {
        assert_eq!(profiles::count(&inlined), counts.items);
    }
    counts.items
}
