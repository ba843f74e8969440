//! Golden tests from OTLP/JSON metrics to series.

use std::fmt::Write;

use proptest::prelude::*;

use crate::json::to_protobuf;
use crate::otlp::Message;
use crate::prometheus::from_otlp::{Converted, Converter, Dropped, Options, SeriesState};
use crate::prometheus::{MetricKind, Version, accept, is_stale, messages, series};
use crate::{Budget, Signal, field};

const NOW: i64 = 99;

/// Builds a request with one resource and scope.
fn request(resource: &str, metrics: &str) -> Vec<u8> {
    let text = format!(
        r#"{{"resourceMetrics": [{{"resource": {{"attributes": [{resource}]}}, "scopeMetrics": [{{
            "scope": {{"name": "lib", "version": "1", "attributes": [{}]}},
            "metrics": [{metrics}]}}]}}]}}"#,
        attribute("a.b", "c"),
    );
    to_protobuf(Signal::Metrics, text.as_bytes(), &Budget::default()).unwrap()
}

fn attribute(key: &str, value: &str) -> String {
    format!(r#"{{"key": "{key}", "value": {{"stringValue": "{value}"}}}}"#)
}

fn shop() -> String {
    [
        ("service.name", "shop"),
        ("service.namespace", "eu"),
        ("service.instance.id", "1"),
        ("host.name", "h"),
    ]
    .map(|(key, value)| attribute(key, value))
    .join(",")
}

/// Options that produce only the metrics' own series.
const BARE: Options = Options {
    suffixes: true,
    target_info: false,
    scope_info: false,
    scope_labels: false,
    identifying_attributes: false,
    resource_labels: false,
    custom_buckets: false,
    metadata: false,
};

fn convert(body: &[u8], options: Options) -> Converted {
    let mut converter = Converter::new();
    // Convert twice to check that no state leaks.
    converter.convert(body, options, NOW, &mut ()).unwrap();
    let converted = converter.convert(body, options, NOW, &mut ()).unwrap();
    let accepted = accept(Version::V1, &converted.body, &Budget::default()).unwrap();
    assert_eq!(accepted.rejected, 0, "{:?}", accepted.reason);
    assert_eq!(accepted.body, None);
    assert_eq!(accepted.written, converted.written);
    converted
}

/// Formats one series per line as `name{labels} value@time`, followed by `>start`, exemplars and
/// histograms.
pub(super) fn render(body: &[u8]) -> String {
    let mut text = String::new();
    let number = |value: f64| {
        if is_stale(value) {
            "stale".to_owned()
        } else {
            value.to_string()
        }
    };

    for series in series(body) {
        write!(text, "{}", series.labels()).unwrap();
        for sample in series.samples() {
            write!(text, " {}@{}", number(sample.value), sample.timestamp).unwrap();
            if sample.start != 0 {
                write!(text, ">{}", sample.start).unwrap();
            }
        }
        for view in series.histograms() {
            let decoded = messages::Histogram::decode(view.encoded()).unwrap();
            write!(
                text,
                " [{} sum {} schema {} zero {:?}<{:e} +{:?}{:?} -{:?}{:?} {:?}]@{}",
                view.count(),
                number(view.sum()),
                decoded.schema,
                decoded.zero_count,
                decoded.zero_threshold,
                spans(&decoded.positive_spans),
                decoded.positive_deltas,
                spans(&decoded.negative_spans),
                decoded.negative_deltas,
                decoded.custom_values,
                view.timestamp(),
            )
            .unwrap();
        }
        for exemplar in series.exemplars() {
            let labels: Vec<_> = exemplar.labels().collect();
            write!(
                text,
                " #{labels:?} {}@{}",
                exemplar.value(),
                exemplar.timestamp()
            )
            .unwrap();
        }
        text.push('\n');
    }

    for metadata in field::all(body, 3) {
        let kind = MetricKind::from_number(field::varint(metadata, 1));
        let [family, help, unit] = [2, 4, 5].map(|number| field::text(metadata, number));
        writeln!(text, "# {family} {kind} {unit:?} {help:?}").unwrap();
    }
    text
}

fn spans(spans: &[messages::BucketSpan]) -> Vec<(i32, u32)> {
    spans
        .iter()
        .map(|span| (span.offset, span.length))
        .collect()
}

#[track_caller]
fn assert_converted(metrics: &str, options: Options, expected: &str) {
    let converted = convert(&request(&shop(), metrics), options);
    let expected: String = expected
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(|line| line.to_owned() + "\n")
        .collect();
    assert_eq!(render(&converted.body), expected);
}

const GAUGE: &str = r#"{"name": "queue.length", "unit": "{items}", "description": "How long",
    "gauge": {"dataPoints": [
        {"timeUnixNano": "2000000", "startTimeUnixNano": "1000000", "asInt": "-3",
         "attributes": [{"key": "queue.name", "value": {"stringValue": "q"}},
                        {"key": "n", "value": {"intValue": "7"}}]},
        {"timeUnixNano": "3000000", "asDouble": 0.5, "flags": 1}]}}"#;

const COUNTER: &str = r#"{"name": "requests", "unit": "1", "sum": {"aggregationTemporality": 2,
    "isMonotonic": true, "dataPoints": [
        {"timeUnixNano": "5000000", "startTimeUnixNano": "1000000", "asDouble": 4,
         "exemplars": [{"timeUnixNano": "4000000", "asInt": "2", "spanId": "0102030405060708",
            "traceId": "000102030405060708090a0b0c0d0e0f",
            "filteredAttributes": [{"key": "user.id", "value": {"stringValue": "u"}}]}]}]}}"#;

#[test]
fn numbers_become_gauges_and_counters() {
    assert_converted(
        GAUGE,
        BARE,
        r#"{__name__="queue_length", instance="1", job="eu/shop", n="7", queue_name="q"} -3@2
           {__name__="queue_length", instance="1", job="eu/shop"} stale@3"#,
    );
    assert_converted(
        COUNTER,
        BARE,
        r#"{__name__="requests_total", instance="1", job="eu/shop"} 4@5>1 #[("span_id", "0102030405060708"), ("trace_id", "000102030405060708090a0b0c0d0e0f"), ("user_id", "u")] 2@4"#,
    );
    let falls = COUNTER.replace("\"isMonotonic\": true,", "");
    assert_converted(
        &falls,
        BARE,
        r#"{__name__="requests", instance="1", job="eu/shop"} 4@5"#,
    );
}

#[test]
fn resources_and_scopes_become_series_and_labels() {
    let everything = Options {
        target_info: true,
        scope_info: true,
        scope_labels: true,
        identifying_attributes: true,
        resource_labels: true,
        metadata: true,
        suffixes: false,
        ..BARE
    };
    let plain = COUNTER
        .split("\"exemplars\"")
        .next()
        .unwrap()
        .trim_end()
        .trim_end_matches(',');
    let plain = format!("{plain}}}]}}}}");

    assert_converted(
        &plain,
        everything,
        r##"{__name__="target_info", host_name="h", instance="1", job="eu/shop", service_instance_id="1", service_name="shop", service_namespace="eu"} 1@99
            {__name__="otel_scope_info", a_b="c", instance="1", job="eu/shop", otel_scope_name="lib", otel_scope_version="1"} 1@99
            {__name__="requests", host_name="h", instance="1", job="eu/shop", otel_scope_name="lib", otel_scope_version="1", service_instance_id="1", service_name="shop", service_namespace="eu"} 4@5>1
            # target_info gauge "" "Target metadata"
            # otel_scope_info gauge "" ""
            # requests counter "1" """##,
    );
    assert_converted(
        &plain,
        Options::default(),
        r#"{__name__="target_info", host_name="h", instance="1", job="eu/shop"} 1@99
           {__name__="requests_total", instance="1", job="eu/shop", otel_scope_name="lib", otel_scope_version="1"} 4@5>1"#,
    );
}

#[test]
fn point_attributes_override_derived_labels() {
    let metric = r#"{"name": "x", "gauge": {"dataPoints": [{"timeUnixNano": "1000000", "asInt": "1",
        "attributes": [{"key": "job", "value": {"stringValue": "own"}},
                       {"key": "a.b", "value": {"stringValue": "1"}},
                       {"key": "a_b", "value": {"stringValue": "2"}},
                       {"key": "instance", "value": {"stringValue": ""}}]}]}}"#;
    assert_converted(metric, BARE, r#"{__name__="x", a_b="1;2", job="own"} 1@1"#);
}

const HISTOGRAM: &str = r#"{"name": "latency", "unit": "s", "histogram": {"aggregationTemporality": 2,
    "dataPoints": [{"timeUnixNano": "5000000", "startTimeUnixNano": "1000000", "count": "6", "sum": 7.5,
        "bucketCounts": ["1", "0", "2", "3"], "explicitBounds": [0.5, 1, 2.5],
        "exemplars": [{"timeUnixNano": "4000000", "asDouble": 9},
                      {"timeUnixNano": "3000000", "asDouble": 1}]}]}}"#;

#[test]
fn histograms_become_classic_series() {
    assert_converted(
        HISTOGRAM,
        BARE,
        r#"{__name__="latency_seconds_sum", instance="1", job="eu/shop"} 7.5@5>1
           {__name__="latency_seconds_count", instance="1", job="eu/shop"} 6@5>1
           {__name__="latency_seconds_bucket", instance="1", job="eu/shop", le="0.5"} 1@5>1
           {__name__="latency_seconds_bucket", instance="1", job="eu/shop", le="1"} 1@5>1 #[] 1@3
           {__name__="latency_seconds_bucket", instance="1", job="eu/shop", le="2.5"} 3@5>1
           {__name__="latency_seconds_bucket", instance="1", job="eu/shop", le="+Inf"} 6@5>1 #[] 9@4"#,
    );
    let ended = r#"{"name": "h", "histogram": {"aggregationTemporality": 2, "dataPoints": [
        {"timeUnixNano": "5000000", "flags": 1, "bucketCounts": ["0", "0"], "explicitBounds": [1]}]}}"#;
    assert_converted(
        ended,
        BARE,
        r#"{__name__="h_count", instance="1", job="eu/shop"} stale@5
           {__name__="h_bucket", instance="1", job="eu/shop", le="1"} stale@5
           {__name__="h_bucket", instance="1", job="eu/shop", le="+Inf"} stale@5"#,
    );
}

#[test]
fn bucket_series_have_one_sample_and_exemplars_in_time_order() {
    let metric = r#"{"name": "h", "histogram": {"aggregationTemporality": 2, "dataPoints": [
        {"timeUnixNano": "5000000", "count": "6", "bucketCounts": ["1", "2", "3"], "explicitBounds": [5, 5],
         "exemplars": [{"timeUnixNano": "1000000", "asInt": "2"}, {"timeUnixNano": "2000000", "asInt": "1"},
                       {"timeUnixNano": "3000000", "asInt": "9"}, {"timeUnixNano": "4000000", "asInt": "8"}]}]}}"#;
    assert_converted(
        metric,
        BARE,
        r#"{__name__="h_count", instance="1", job="eu/shop"} 6@5
           {__name__="h_bucket", instance="1", job="eu/shop", le="5"} 3@5 #[] 2@1 #[] 1@2
           {__name__="h_bucket", instance="1", job="eu/shop", le="+Inf"} 6@5 #[] 9@3 #[] 8@4"#,
    );
}

#[test]
fn histograms_become_custom_buckets() {
    let native = Options {
        custom_buckets: true,
        ..BARE
    };
    assert_converted(
        HISTOGRAM,
        native,
        r#"{__name__="latency_seconds", instance="1", job="eu/shop"} [6 sum 7.5 schema -53 zero None<0e0 +[(0, 4)][1, -1, 2, 1] -[][] [0.5, 1.0, 2.5]]@5 #[] 1@3 #[] 9@4"#,
    );
    let gaps = HISTOGRAM
        .replace(r#"["1", "0", "2", "3"]"#, r#"["0", "0", "0", "0", "6"]"#)
        .replace("[0.5, 1, 2.5]", "[1, 2, 3, 4]");
    let gaps = gaps
        .split("\"exemplars\"")
        .next()
        .unwrap()
        .trim_end()
        .trim_end_matches(',');
    assert_converted(
        &format!("{gaps}}}]}}}}"),
        native,
        r#"{__name__="latency_seconds", instance="1", job="eu/shop"} [6 sum 7.5 schema -53 zero None<0e0 +[(4, 1)][6] -[][] [1.0, 2.0, 3.0, 4.0]]@5"#,
    );
}

fn exponential(scale: i32, positive: &str, count: u64) -> String {
    format!(
        r#"{{"name": "e", "exponentialHistogram": {{"aggregationTemporality": 2, "dataPoints": [
            {{"timeUnixNano": "5000000", "count": "{count}", "sum": 7, "scale": {scale},
              "zeroCount": "1", "positive": {positive},
              "negative": {{"offset": -2, "bucketCounts": ["2"]}}}}]}}}}"#
    )
}

#[test]
fn exponential_histograms_become_native_ones() {
    // Prometheus indexes by upper bound, so indexes are one higher than in OTLP.
    let dense = r#"{"offset": -1, "bucketCounts": ["1", "0", "0", "3", "0", "0", "0", "2", "0"]}"#;
    assert_converted(
        &exponential(1, dense, 9),
        BARE,
        r#"{__name__="e", instance="1", job="eu/shop"} [9 sum 7 schema 1 zero Some(Int(1))<1e-128 +[(0, 4), (3, 1)][1, -1, 0, 3, -1] -[(-1, 1)][2] []]@5"#,
    );
    // Scale 10 is two steps above the highest schema, so four buckets merge into one.
    let fine = r#"{"offset": 2, "bucketCounts": ["1", "1", "1", "1", "1", "1", "1"]}"#;
    let coarse = render(&convert(&request(&shop(), &exponential(10, fine, 10)), BARE).body);
    assert!(coarse.contains("schema 8 "), "{coarse}");
    assert!(
        coarse.contains("+[(1, 3)][2, 2, -3] -[(0, 1)][2]"),
        "{coarse}"
    );
    let ended = exponential(1, dense, 9).replace("\"sum\"", "\"flags\": 1, \"sum\"");
    assert_converted(
        &ended,
        BARE,
        r#"{__name__="e", instance="1", job="eu/shop"} [0 sum stale schema 0 zero Some(Int(0))<0e0 +[][] -[][] []]@5"#,
    );
}

#[test]
fn summaries_have_quantiles() {
    let summary = r#"{"name": "s", "unit": "ms", "summary": {"dataPoints": [{"timeUnixNano": "5000000",
        "startTimeUnixNano": "1000000", "count": "2", "sum": 3,
        "quantileValues": [{"quantile": 0.5, "value": 1}, {"quantile": 1, "value": 2}]}]}}"#;
    assert_converted(
        summary,
        BARE,
        r#"{__name__="s_milliseconds_sum", instance="1", job="eu/shop"} 3@5>1
           {__name__="s_milliseconds_count", instance="1", job="eu/shop"} 2@5>1
           {__name__="s_milliseconds", instance="1", job="eu/shop", quantile="0.5"} 1@5
           {__name__="s_milliseconds", instance="1", job="eu/shop", quantile="1"} 2@5"#,
    );
}

#[test]
fn unrepresentable_points_are_counted() {
    let delta = COUNTER.replace(
        "\"aggregationTemporality\": 2",
        "\"aggregationTemporality\": 1",
    );
    let unnamed = GAUGE.replace("queue.length", "...");
    let inconsistent = exponential(0, r#"{"offset": 0, "bucketCounts": ["1"]}"#, 9);
    let coarse = exponential(-5, r#"{"offset": 0, "bucketCounts": ["6"]}"#, 9);
    let metrics = [
        delta,
        unnamed,
        inconsistent,
        coarse,
        "{\"name\": \"empty\"}".to_owned(),
    ]
    .join(",");
    let converted = convert(&request("", &metrics), BARE);
    assert_eq!(render(&converted.body), "");
    let dropped = Dropped {
        delta: 1,
        histogram: 2,
        unnamed: 2,
    };
    assert_eq!((converted.dropped, dropped.total()), (dropped, 5));
}

#[test]
fn zero_samples_are_written_at_start_time() {
    let body = request(&shop(), &format!("{COUNTER},{GAUGE}"));
    let mut all = RecordingState::default();
    let mut converter = Converter::new();
    let converted = converter.convert(&body, BARE, NOW, &mut all).unwrap();
    let text = render(&converted.body);
    assert!(
        text.starts_with(r#"{__name__="requests_total", instance="1", job="eu/shop"} 0@1 4@5>1 #"#),
        "{text}"
    );
    let expected = r#"{__name__="requests_total", instance="1", job="eu/shop"}"#;
    assert_eq!(all.calls, [(expected.to_owned(), 1)]);
}

/// Treats every start time as new and records the calls.
#[derive(Default)]
struct RecordingState {
    calls: Vec<(String, i64)>,
    describes_nothing: bool,
}

impl SeriesState for RecordingState {
    fn begins(&mut self, labels: &[u8], start: i64) -> bool {
        let labels = crate::prometheus::Labels::new(labels).to_string();
        self.calls.push((labels, start));
        true
    }

    fn is_due(&mut self, _: &[u8]) -> bool {
        !self.describes_nothing
    }
}

#[test]
fn info_series_are_written_only_when_due() {
    let options = Options {
        target_info: true,
        scope_info: true,
        metadata: true,
        ..BARE
    };
    let mut state = RecordingState {
        describes_nothing: true,
        ..RecordingState::default()
    };
    let body = request(&shop(), GAUGE);
    let converted = Converter::new().convert(&body, options, NOW, &mut state);
    let text = render(&converted.unwrap().body);
    assert!(!text.contains("_info"), "{text}");
}

#[test]
fn colliding_attributes_are_joined() {
    let metric = |attributes: &[(&str, &str)]| {
        let all = attributes.iter().map(|(key, value)| attribute(key, value));
        let all = all.collect::<Vec<_>>().join(",");
        format!(
            r#"{{"name": "x", "gauge": {{"dataPoints": [{{"timeUnixNano": "1000000", "asInt": "1",
                "attributes": [{all}]}}]}}}}"#
        )
    };
    let labels = |attributes: &[(&str, &str)], options| {
        let body = request(&attribute("host.name", "h"), &metric(attributes));
        render(&convert(&body, options).body)
    };

    for (attributes, expected) in [
        // Joined in key order, not wire order.
        (&[("a_b", "3"), ("a.b", "2"), ("a-b", "1")][..], "1;2;3"),
        (&[("a.b", "x"), ("a_b", "x"), ("a-b", "")], "x"),
        // For duplicate keys the last value wins.
        (&[("a.b", "1"), ("a.b", "2")], "2"),
    ] {
        let expected = format!("{{__name__=\"x\", a_b=\"{expected}\"}} 1@1\n");
        assert_eq!(labels(attributes, BARE), expected);
    }

    let with_resource = Options {
        resource_labels: true,
        ..BARE
    };
    for (attributes, expected) in [
        (&[("host-name", "p")][..], "p;h"),
        (&[("host.name", "p")], "h"),
        (&[("host_name", "h")], "h"),
    ] {
        let expected = format!("{{__name__=\"x\", host_name=\"{expected}\"}} 1@1\n");
        assert_eq!(labels(attributes, with_resource), expected);
    }
}

#[test]
fn output_size_is_limited() {
    let long = "x".repeat(1 << 20);
    let points = vec![r#"{"asInt": "1"}"#; 1000].join(",");
    let metric = format!(r#"{{"name": "x", "gauge": {{"dataPoints": [{points}]}}}}"#);
    let body = request(&attribute("long", &long), &metric);
    let options = Options {
        resource_labels: true,
        ..BARE
    };
    let refused = Converter::new().convert(&body, options, NOW, &mut ());
    assert!(
        refused
            .unwrap_err()
            .to_string()
            .contains("send fewer data points")
    );
}

#[test]
fn points_that_may_be_out_of_order_are_reported() {
    let gauge = |name: &str, key: &str, milliseconds: u64| {
        let attribute = attribute(key, "1");
        format!(
            r#"{{"name": "{name}", "gauge": {{"dataPoints": [
            {{"timeUnixNano": "{milliseconds}000000", "asInt": "1", "attributes": [{attribute}]}}]}}}}"#
        )
    };
    let mut converter = Converter::new();
    for (metrics, expected) in [
        ([gauge("x", "a", 9), gauge("x", "a", 8)], true),
        ([gauge("x", "a", 1), gauge("x", "a", 2)], false),
        ([gauge("x", "a", 9), gauge("x", "b", 8)], false),
        (
            [
                gauge("latency_seconds_bucket", "le", 9),
                HISTOGRAM.to_owned(),
            ],
            true,
        ),
    ] {
        let body = request(&shop(), &metrics.join(","));
        converter.convert(&body, BARE, NOW, &mut ()).unwrap();
        assert_eq!(converter.may_be_out_of_order(), expected, "{metrics:?}");
    }
}

#[test]
fn points_with_equal_attributes_convert_as_they_do_alone() {
    let options = Options {
        scope_labels: true,
        ..BARE
    };
    let with_attribute = |value| {
        let attributes = format!(r#""attributes": [{}], "count""#, attribute("a", value));
        HISTOGRAM.replace(r#""count""#, &attributes)
    };
    let [first, second] = ["1", "2"].map(with_attribute);
    let metrics = [
        &*first, &*first, &*second, HISTOGRAM, COUNTER, COUNTER, &*first,
    ];
    let alone = metrics.map(|metric| convert(&request(&shop(), metric), options).body);
    let body = request(&shop(), &metrics.join(","));
    let expected = render(&alone.concat());
    assert_eq!(render(&convert(&body, options).body), expected);

    // The last point of one scope equals the first of the next.
    let mut decoded = crate::otlp::ExportMetricsServiceRequest::decode(&*body).unwrap();
    let scopes = &mut decoded.resource_metrics[0].scope_metrics;
    scopes.push(scopes[0].clone());
    scopes[1].scope.as_mut().unwrap().name = "other".to_owned();
    let both = render(&convert(&decoded.encode_to_vec(), options).body);
    assert_eq!(
        both,
        format!("{expected}{}", expected.replace("lib", "other"))
    );
}

/// Takes the path for zero samples, but requests none.
struct NoNewStarts;

impl SeriesState for NoNewStarts {}

proptest! {
    #[test]
    fn fast_paths_do_not_change_the_output(mut request in crate::arbitrary::metrics()) {
        for resource in &mut request.resource_metrics {
            resource.resource = None;
        }
        let body = request.encode_to_vec();
        let fast = Converter::new().convert(&body, Options::default(), NOW, &mut ());
        let uncached = Options { resource_labels: true, ..Options::default() };
        prop_assert_eq!(fast, Converter::new().convert(&body, uncached, NOW, &mut NoNewStarts));
    }

    /// `resource_labels` bypasses the cache, and adds no labels for an empty resource.
    #[test]
    fn cached_label_orders_do_not_change_the_output(
        points in prop::collection::vec(
            prop::collection::vec(("|__name__|le|job|a[._]b|[A_z1é]", "[xé]?|x{126,129}"), 0..3),
            1..24,
        ),
    ) {
        let metrics: Vec<String> = points.iter().map(|pairs| {
            let pairs: Vec<_> = pairs.iter().map(|(key, value)| attribute(key, value)).collect();
            HISTOGRAM.replace(r#""count""#, &format!(r#""attributes": [{}], "count""#, pairs.join(",")))
        }).collect();
        let body = request("", &metrics.join(","));
        let [cached, sorted] = [false, true].map(|resource_labels| {
            let options = Options { resource_labels, ..Options::default() };
            Converter::new().convert(&body, options, NOW, &mut ()).unwrap()
        });
        prop_assert_eq!(cached, sorted);
    }

    /// The output is valid remote write, and every point is written or counted as dropped.
    #[test]
    fn output_is_always_valid(request in crate::arbitrary::metrics()) {
        let body = request.encode_to_vec();
        for custom_buckets in [false, true] {
            let options = Options { custom_buckets, metadata: true, scope_info: true, ..Options::default() };
            let converted = Converter::new()
                .convert(&body, options, NOW, &mut RecordingState::default())
                .unwrap();
            let accepted = accept(Version::V1, &converted.body, &Budget::UNLIMITED).unwrap();
            prop_assert_eq!(accepted.rejected, 0, "{:?}", accepted.reason);
            prop_assert_eq!(accepted.written, converted.written);
            let points = crate::count_items(Signal::Metrics, &body);
            prop_assert!(converted.written.items() + converted.dropped.total() >= points);
        }
    }
}
