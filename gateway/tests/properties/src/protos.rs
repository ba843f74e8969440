//! Properties of the `protos` crate.

use protos::{
    Budget, Fields, Signal, Value, datadog, fluent, influx, jaeger, loki,
    otlp::{ExportLogsServiceResponse, Message},
    pprof, profiles, pyroscope,
    response::PartialSuccess,
    splunk,
    status::{Detail, Status},
    write, zipkin,
};

const NOW: u64 = 1_700_000_000_000_000_000;

/// Field numbers of a pprof profile.
const PPROF_SAMPLE_TYPE: u32 = 1;
const PPROF_SAMPLE: u32 = 2;
const PPROF_STRING: u32 = 6;

/// The sample types that the delta properties treat as cumulative.
const CUMULATIVE_TYPES: &[(&str, &str)] = &[("alloc_space", "bytes")];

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
        if let Ok(event) =
            fluent::event_with_body(input, || NOW, body, &Budget::default(), decompress)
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
        observed_time: || NOW,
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
        observed_time: || NOW,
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

/// A delta profile is valid, has a bounded size, and subtracts only the cumulative sample types.
pub fn check_pprof(input: &[u8]) -> u64 {
    check_delta_after_other_profile(input);

    let mut delta = pprof::Delta::new(&[]);
    let Ok(first) = delta.since_last(input) else {
        return 0;
    };
    assert_eq!(first, None);
    let Ok(Some(copy)) = delta.since_last(input) else {
        return 0;
    };
    let totals = sum_sample_values(input);
    assert_eq!(sum_sample_values(&copy), totals);
    assert!(copy.len() <= 2 * input.len() + 16);
    if let Ok(time) = pprof::check(input) {
        assert_eq!(pprof::check(&copy), Ok(time));
        assert!(pprof::check(&input[..input.len() - 1]).is_err());
    }

    // Negative and overflowing totals can look like a restart.
    let samples = read_sample_values(input);
    if samples.iter().flatten().all(|value| *value < 1 << 32) {
        check_delta_of_doubled_samples(input, &totals);
        if let Ok(before) = pprof::flame_graph(input) {
            let after = pprof::flame_graph(&copy).expect("the delta has no dangling reference");
            assert_eq!(
                (after.kind, after.unit, after.whole.value),
                (before.kind, before.unit, before.whole.value)
            );
        }
    }
    samples.len() as u64
}

/// The baseline may have other sample types, and a rejected profile does not replace it.
fn check_delta_after_other_profile(input: &[u8]) {
    let mut builder = pprof::ProfileBuilder::new("alloc_space", "bytes");
    let function = builder.function("main");
    let location = builder.location(0, 0, Some(function));
    builder.sample(&[location], 7, &[]);
    let other = builder.finish(pprof::Times::default());

    let mut delta = pprof::Delta::new(CUMULATIVE_TYPES);
    assert_eq!(delta.since_last(&other), Ok(None));
    let is_rejected = match delta.since_last(input) {
        Ok(difference) => {
            let difference = difference.expect("there is a baseline");
            assert!(pprof::check(input).is_err() || pprof::check(&difference).is_ok());
            false
        }
        Err(_) => true,
    };
    let next = delta.since_last(&other).expect("the profile is valid");
    let next = next.expect("there is a baseline");
    assert!(!is_rejected || read_sample_values(&next).is_empty());
}

fn check_delta_of_doubled_samples(input: &[u8], totals: &[u64]) {
    let mut doubled = input.to_vec();
    for sample in read_messages(input, PPROF_SAMPLE) {
        write::bytes(&mut doubled, PPROF_SAMPLE, sample);
    }
    let mut delta = pprof::Delta::new(CUMULATIVE_TYPES);
    assert_eq!(delta.since_last(input), Ok(None));
    let difference = delta.since_last(&doubled).expect("the tables are the same");
    let difference = difference.expect("there is a baseline");

    let mut expected = totals.to_vec();
    for (total, sample_type) in expected.iter_mut().zip(read_sample_types(input)) {
        if !CUMULATIVE_TYPES.contains(&sample_type) {
            *total *= 2;
        }
    }
    assert_eq!(sum_sample_values(&difference), expected);
}

/// The root of a flame graph has the total of its sample type, and callees never exceed their
/// caller.
pub fn check_flame_graph(input: &[u8]) -> u64 {
    let Ok(graph) = pprof::flame_graph(input) else {
        return 0;
    };
    let samples = read_sample_values(input);
    let total = |index: usize| {
        let values = samples
            .iter()
            .filter_map(|values| values.get(index).copied());
        values
            .filter(|value| value.cast_signed() >= 0)
            .fold(0, u64::saturating_add)
    };
    let mut types = read_sample_types(input).into_iter().enumerate();
    assert!(types.any(|(index, sample_type)| {
        sample_type == (graph.kind, graph.unit) && total(index) == graph.whole.value
    }));
    count_flame_nodes(&graph.whole, graph.whole.value, 0)
}

/// Asserts the limits on depth and value, and returns the number of nodes below `node`.
fn count_flame_nodes(node: &pprof::FlameNode<'_>, total: u64, depth: usize) -> u64 {
    assert!(depth <= 128);
    let values = node.calls.iter().map(|call| call.value);
    assert!(values.fold(0, u64::saturating_add) <= node.value);

    let mut nodes = 0;
    for call in &node.calls {
        assert!(call.value > total / 1000);
        nodes += 1 + count_flame_nodes(call, total, depth + 1);
    }
    nodes
}

fn read_messages(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    Fields::new(message)
        .filter(move |field| field.number == number)
        .filter_map(|field| field.value.bytes())
}

/// Returns the name and unit of each sample type. Missing and invalid strings are empty.
fn read_sample_types(profile: &[u8]) -> Vec<(&str, &str)> {
    let strings: Vec<&str> = read_messages(profile, PPROF_STRING)
        .map(|bytes| std::str::from_utf8(bytes).unwrap_or_default())
        .collect();
    let mut types = Vec::new();
    for message in read_messages(profile, PPROF_SAMPLE_TYPE) {
        let (mut name, mut unit) = (0, 0);
        for field in Fields::new(message) {
            match (field.number, field.value) {
                (1, Value::Varint(index)) => name = index,
                (2, Value::Varint(index)) => unit = index,
                _ => {}
            }
        }
        let string = |index: u64| strings.get(index as usize).copied().unwrap_or_default();
        types.push((string(name), string(unit)));
    }
    types
}

fn read_sample_values(profile: &[u8]) -> Vec<Vec<u64>> {
    let mut samples = Vec::new();
    for sample in read_messages(profile, PPROF_SAMPLE) {
        let mut values = Vec::new();
        for field in Fields::new(sample) {
            match (field.number, field.value) {
                (2, Value::Varint(value)) => values.push(value),
                (2, Value::Bytes(packed)) => {
                    let mut offset = 0;
                    while let Some((value, end)) = write::read_number(packed, offset) {
                        values.push(value);
                        offset = end;
                    }
                }
                _ => {}
            }
        }
        samples.push(values);
    }
    samples
}

/// Returns the wrapping total of each sample type.
fn sum_sample_values(profile: &[u8]) -> Vec<u64> {
    let mut totals = vec![0_u64; read_messages(profile, PPROF_SAMPLE_TYPE).count()];
    for values in read_sample_values(profile) {
        assert_eq!(values.len(), totals.len());
        for (total, value) in totals.iter_mut().zip(values) {
            *total = total.wrapping_add(value);
        }
    }
    totals
}

/// Each profile of a valid push request round-trips with its labels, and truncation is detected.
pub fn check_pyroscope(input: &[u8]) -> u64 {
    if pyroscope::check(input).is_err() {
        return 0;
    }
    if let Some((_, truncated)) = input.split_last() {
        assert!(pyroscope::check(truncated).is_err());
    }

    let mut items = 0;
    for series in pyroscope::series(input) {
        for profile in series.profiles() {
            let request = pyroscope::write(series.labels(), &profile);
            assert_eq!(pyroscope::check(&request), Ok(()));
            let written: Vec<_> = pyroscope::series(&request).collect();
            assert_eq!(written.len(), 1);
            assert!(written[0].labels().eq(series.labels()));
            let profiles = written[0].profiles().map(|copy| (copy.id, copy.bytes));
            assert!(profiles.eq([(profile.id, profile.bytes)]));
            items += 1;
        }
    }
    items
}

/// An export response round-trips, and equals the result of the generated decoder.
pub fn check_partial_success(input: &[u8]) -> u64 {
    let decoded = PartialSuccess::decode(input);
    if let Ok(response) = ExportLogsServiceResponse::decode(input) {
        let partial = response.partial_success.unwrap_or_default();
        let expected = PartialSuccess {
            rejected: partial.rejected_log_records,
            message: partial.error_message,
        };
        assert_eq!(decoded, Ok(expected));
    }
    let Ok(partial) = decoded else {
        return 0;
    };
    if let Some((_, truncated)) = input.split_last() {
        assert!(PartialSuccess::decode(truncated).is_err());
    }

    let encoded = partial.encode();
    // An invalid byte becomes a replacement character of three bytes.
    assert!(encoded.len() <= 3 * input.len());
    assert_eq!(encoded.is_empty(), partial.is_empty());
    assert_eq!(PartialSuccess::decode(&encoded), Ok(partial));
    1
}

/// A status and its retry delay round-trip, and truncation is detected.
pub fn check_status(input: &[u8]) -> u64 {
    let Ok(status) = Status::decode(input) else {
        return 0;
    };
    if let Some((_, truncated)) = input.split_last() {
        assert!(Status::decode(truncated).is_err());
    }
    assert_eq!(status.details.len(), read_messages(input, 3).count());
    // Encoding clamps delays to about 10,000 years.
    if let Some(delay) = status.delay().filter(|delay| delay.as_secs() < 1 << 38) {
        assert_eq!(Detail::retry_after(delay).delay(), Some(delay));
    }

    let encoded = status.encode();
    // An invalid byte becomes a replacement character of three bytes.
    assert!(encoded.len() <= 3 * input.len());
    assert_eq!(Status::decode(&encoded), Ok(status));
    1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::check_mutated_seeds;

    #[test]
    fn mutated_datadog_input_is_decoded_or_rejected() {
        check_mutated_seeds("datadog", check_datadog);
    }

    #[test]
    fn mutated_fluent_input_is_decoded_or_rejected() {
        check_mutated_seeds("fluent", check_fluent);
    }

    #[test]
    fn mutated_influx_input_is_decoded_or_rejected() {
        check_mutated_seeds("influx", check_influx);
    }

    #[test]
    fn mutated_jaeger_input_is_decoded_or_rejected() {
        check_mutated_seeds("jaeger", check_jaeger);
    }

    #[test]
    fn mutated_loki_input_is_decoded_or_rejected() {
        check_mutated_seeds("loki", check_loki);
    }

    #[test]
    fn mutated_profiles_input_is_decoded_or_rejected() {
        check_mutated_seeds("profiles", check_profiles);
    }

    #[test]
    fn mutated_splunk_input_is_decoded_or_rejected() {
        check_mutated_seeds("splunk", check_splunk);
    }

    #[test]
    fn mutated_zipkin_input_is_decoded_or_rejected() {
        check_mutated_seeds("zipkin", check_zipkin);
    }

    #[test]
    fn mutated_pprof_input_is_decoded_or_rejected() {
        check_mutated_seeds("pprof", check_pprof);
    }

    #[test]
    fn mutated_flame_graph_input_is_decoded_or_rejected() {
        check_mutated_seeds("flame_graph", check_flame_graph);
    }

    #[test]
    fn mutated_pyroscope_input_is_decoded_or_rejected() {
        check_mutated_seeds("pyroscope", check_pyroscope);
    }

    #[test]
    fn mutated_partial_success_input_is_decoded_or_rejected() {
        check_mutated_seeds("partial_success", check_partial_success);
    }

    #[test]
    fn mutated_status_input_is_decoded_or_rejected() {
        check_mutated_seeds("status", check_status);
    }

    #[test]
    fn deeply_nested_events_become_valid_otlp() {
        for depth in 1..=50 {
            let mut fluent = b"\x93\xa1t\x01".to_vec();
            fluent.extend(b"\x81\xa1a".repeat(depth));
            fluent.push(1);
            assert_eq!(check_fluent(&fluent), 2, "{depth}");

            let splunk = format!("{}1{}", r#"{"event":"#.repeat(depth), "}".repeat(depth));
            assert!(check_splunk(splunk.as_bytes()) > 0, "{depth}");
        }
    }
}
