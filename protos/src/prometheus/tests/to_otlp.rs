//! Golden tests from expositions and series to OTLP/JSON metrics.

use std::sync::Arc;

use proptest::prelude::*;

use super::arbitrary;
use super::from_otlp::render;
use super::requests::write as write_request;
use crate::json::from_protobuf;
use crate::otlp::Message;
use crate::prometheus::exposition::{Entry, Format, Options, Parser};
use crate::prometheus::from_otlp::{self, Converter};
use crate::prometheus::to_otlp::{Converted, Dropped, Origin, convert};
use crate::prometheus::{
    Families, LabelSet, MetricKind, STALE_NAN, SeriesWriter, messages as write,
};
use crate::{Budget, Signal, check};

const VERSION: &str = "9";

fn encode_labels(labels: &[(&str, &str)]) -> Vec<u8> {
    let mut set: LabelSet = labels.iter().copied().collect();
    let mut encoded = Vec::new();
    set.encode(&mut encoded).unwrap();
    encoded
}

/// Scrapes an exposition as job `j` and instance `h:1` at 5 ms. Returns the series and their
/// metadata.
fn scrape(text: &str) -> (Vec<u8>, Origin) {
    let mut parser = Parser::new(Format::OpenMetrics, Options::default());
    parser.feed(text.as_bytes());
    parser.finish();

    let mut families = Families::new();
    let mut writer = SeriesWriter::new();
    let mut set = LabelSet::new();
    while let Some(entry) = parser.next().unwrap() {
        match entry {
            Entry::Kind { family, kind } => _ = families.set_kind(&family.plain(), kind),
            Entry::Help { family, help } => _ = families.set_help(&family.plain(), &help.plain()),
            Entry::Unit { family, unit } => _ = families.set_unit(&family.plain(), &unit.plain()),
            Entry::Histogram(_) => unreachable!("text has none"),
            Entry::Sample(sample) => {
                sample.series.labels(&mut set).unwrap();
                set.set("job", "j");
                set.set("instance", "h:1");
                let mut labels = Vec::new();
                set.encode(&mut labels).unwrap();
                let mut parts = writer.begin(&labels).sample(sample.value, 5, None);
                if let Some(exemplar) = sample.exemplar {
                    exemplar.labels(&mut set).unwrap();
                    let mut labels = Vec::new();
                    set.encode(&mut labels).unwrap();
                    parts = parts.exemplar(&labels, exemplar.value, 4);
                }
                parts.finish();
            }
        }
    }

    let origin = Origin {
        labels: Arc::from([("__scheme__".to_owned(), "https".to_owned())]),
        families: Arc::new(families),
    };
    (writer.take().0, origin)
}

/// Formats the metrics as compact JSON, omitting the default resource of [`scrape`].
fn json(converted: &Converted) -> String {
    let counts = check(Signal::Metrics, &converted.body, &Budget::default()).unwrap();
    assert_eq!(counts.items, converted.points);
    let text = from_protobuf(Signal::Metrics, &converted.body).unwrap();
    let text = text
        .replace(".0,", ",")
        .replace(".0}", "}")
        .replace(".0]", "]");
    let head = r#"{"resourceMetrics":[{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":"j"}},{"key":"net.host.name","value":{"stringValue":"h"}},{"key":"server.address","value":{"stringValue":"h"}},{"key":"service.instance.id","value":{"stringValue":"h:1"}},{"key":"net.host.port","value":{"stringValue":"1"}},{"key":"http.scheme","value":{"stringValue":"https"}},{"key":"server.port","value":{"stringValue":"1"}},{"key":"url.scheme","value":{"stringValue":"https"}}]},"scopeMetrics":[{"scope":{"name":"otelcol/prometheusreceiver","version":"9"},"metrics":["#;
    match text.strip_prefix(head) {
        Some(rest) => rest.strip_suffix("]}]}]}").unwrap().to_owned(),
        None => text,
    }
}

#[track_caller]
fn assert_converted(exposition: &str, expected: &str) {
    let (body, origin) = scrape(exposition);
    let converted = convert(&body, &origin, VERSION);
    let expected: String = expected.lines().map(str::trim).collect();
    assert_eq!(json(&converted), expected);
    assert_eq!(converted.dropped, Dropped::default());
}

#[test]
fn gauges_and_counters() {
    assert_converted(
        "# TYPE g gauge\n# UNIT g_seconds seconds\n# HELP g It \\\"is\\\".\ng{a=\"b\"} 0\nu 1\nscrape_duration_seconds 2\n# EOF\n",
        r#"{"name":"g","description":"It \"is\".","gauge":{"dataPoints":[{"timeUnixNano":"5000000","asDouble":0,"attributes":[{"key":"a","value":{"stringValue":"b"}}]}]},"metadata":[{"key":"prometheus.type","value":{"stringValue":"gauge"}}]},
           {"name":"u","gauge":{"dataPoints":[{"timeUnixNano":"5000000","asDouble":1}]},"metadata":[{"key":"prometheus.type","value":{"stringValue":"unknown"}}]},
           {"name":"scrape_duration_seconds","description":"Time that the scrape took.","unit":"s","gauge":{"dataPoints":[{"timeUnixNano":"5000000","asDouble":2}]},"metadata":[{"key":"prometheus.type","value":{"stringValue":"gauge"}}]}"#,
    );
    assert_converted(
        "# TYPE c_seconds counter\n# UNIT c_seconds seconds\n\
         c_seconds_total 3 # {trace_id=\"0102\",x=\"y\"} 2\nc_seconds_created 2\n# EOF\n",
        r#"{"name":"c_seconds_total","unit":"s","sum":{"dataPoints":[{"startTimeUnixNano":"2000000000","timeUnixNano":"5000000","asDouble":3,"exemplars":[{"timeUnixNano":"4000000","asDouble":2,"traceId":"00000000000000000000000000000102","filteredAttributes":[{"key":"x","value":{"stringValue":"y"}}]}]}],"aggregationTemporality":2,"isMonotonic":true},"metadata":[{"key":"prometheus.type","value":{"stringValue":"counter"}}]}"#,
    );
}

#[test]
fn metric_named_created_is_not_a_start_time() {
    for (first, kind, is_metric) in [
        ("counter\njobs 3", "counter", true),
        ("counter\njobs 3", "gauge", true),
        ("summary\njobs_count 3\njobs_sum 1", "counter", true),
        ("summary\njobs_count 3\njobs_sum 1", "gauge", false),
    ] {
        let page =
            format!("# TYPE jobs {first}\n# TYPE jobs_created {kind}\njobs_created 2\n# EOF\n");
        let (body, origin) = scrape(&page);
        let text = json(&convert(&body, &origin, VERSION));
        assert_eq!(text.contains("jobs_created"), is_metric, "{text}");
        assert_eq!(text.contains("2000000000"), !is_metric, "{text}");
    }
}

#[test]
fn histograms_and_summaries_are_assembled() {
    assert_converted(
        "# TYPE h histogram\nh_bucket{le=\"2.0\",a=\"b\"} 3\nh_bucket{le=\"1.0\",a=\"b\"} 1 # {} 0.5\n\
         h_bucket{le=\"+Inf\",a=\"b\"} 4\nh_count{a=\"b\"} 4\nh_sum{a=\"b\"} 9\nh_created{a=\"b\"} 2\n# EOF\n",
        r#"{"name":"h","histogram":{"dataPoints":[{"startTimeUnixNano":"2000000000","timeUnixNano":"5000000","count":"4","sum":9,"bucketCounts":["1","2","1"],"explicitBounds":[1,2],"exemplars":[{"timeUnixNano":"4000000","asDouble":0.5}],"attributes":[{"key":"a","value":{"stringValue":"b"}}]}],"aggregationTemporality":2},"metadata":[{"key":"prometheus.type","value":{"stringValue":"histogram"}}]}"#,
    );
    assert_converted(
        "# TYPE s summary\ns{quantile=\"0.9\"} 2\ns{quantile=\"0.5\"} 1\ns_count 2\ns_sum 3\n# EOF\n",
        r#"{"name":"s","summary":{"dataPoints":[{"timeUnixNano":"5000000","count":"2","sum":3,"quantileValues":[{"quantile":0.5,"value":1},{"quantile":0.9,"value":2}]}]},"metadata":[{"key":"prometheus.type","value":{"stringValue":"summary"}}]}"#,
    );
}

#[test]
fn info_series_become_resource_and_scope_attributes() {
    let (body, origin) = scrape(
        "# TYPE g gauge\ng{otel_scope_name=\"lib\",otel_scope_version=\"1\"} 1\n\
         # TYPE target info\ntarget_info{zone=\"eu\",url_x=\"\"} 1\n\
         # TYPE otel_scope info\notel_scope_info{otel_scope_name=\"lib\",otel_scope_version=\"1\",k=\"v\"} 1\n# EOF\n",
    );
    let text = json(&convert(&body, &origin, VERSION));
    assert!(
        text.contains(r#"{"key":"zone","value":{"stringValue":"eu"}}"#),
        "{text}"
    );
    let scope = r#""scope":{"name":"lib","version":"1","attributes":[{"key":"k","value":{"stringValue":"v"}}]}"#;
    assert!(text.contains(scope), "{text}");
    assert_eq!(text.matches("\"name\":\"g\"").count(), 1, "{text}");
    assert!(!text.contains("info"), "{text}");
}

#[test]
fn staleness_markers_become_flags() {
    let mut writer = SeriesWriter::new();
    let mut families = Families::new();
    families.set_kind("h", MetricKind::Histogram);
    families.set_kind("n", MetricKind::Histogram);
    let stale = f64::from_bits(STALE_NAN);
    for name in ["g", "h_count", "h_sum", "n"] {
        let labels = encode_labels(&[("__name__", name), ("job", "j"), ("instance", "h:1")]);
        writer.sample(&labels, stale, 5, None);
    }
    let origin = Origin {
        families: Arc::new(families),
        ..Origin::default()
    };
    let converted = convert(&writer.take().0, &origin, VERSION);
    let text = json(&converted);
    assert_eq!(converted.points, 3);
    assert!(
        text.contains(r#""gauge":{"dataPoints":[{"timeUnixNano":"5000000","flags":1}]}"#),
        "{text}"
    );
    let ended =
        r#""histogram":{"dataPoints":[{"timeUnixNano":"5000000","bucketCounts":["0"],"flags":1}]"#;
    assert!(text.contains(ended), "{text}");
    let native = r#""exponentialHistogram":{"dataPoints":[{"timeUnixNano":"5000000","flags":1}]"#;
    assert!(text.contains(native), "{text}");
}

#[test]
fn unconvertible_series_are_counted() {
    let mut writer = SeriesWriter::new();
    let mut families = Families::new();
    families.set_kind("h", MetricKind::Histogram);
    for labels in [
        &[("job", "j"), ("instance", "i")][..],
        &[("__name__", "h_sum"), ("job", "j"), ("instance", "i")],
        &[("__name__", "h_bucket"), ("job", "j"), ("instance", "i")],
    ] {
        writer.sample(&encode_labels(labels), 1.0, 5, None);
    }
    let (body, _) = writer.take();
    let origin = Origin {
        families: Arc::new(families),
        ..Origin::default()
    };
    let dropped = Dropped {
        unnamed: 1,
        incomplete: 2,
    };
    let converted = convert(&body, &origin, VERSION);
    assert_eq!((converted.points, converted.dropped), (0, dropped));
    assert_eq!((converted.body.len(), dropped.total()), (0, 3));
}

/// Pushed series may lack `job` and `instance`.
#[test]
fn job_and_instance_are_optional() {
    let resource = |labels: &[(&str, &str)], origin: &Origin| {
        let mut writer = SeriesWriter::new();
        writer.sample(&encode_labels(labels), 1.0, 5, None);
        let converted = convert(&writer.take().0, origin, VERSION);
        assert_eq!((converted.points, converted.dropped.total()), (1, 0));
        let text = json(&converted);
        let end = text.find(r#","scopeMetrics""#).unwrap();
        text[..end].to_owned()
    };
    let mut origin = Origin::default();
    let text = resource(&[("__name__", "lonely")], &origin);
    assert_eq!(text, r#"{"resourceMetrics":[{"resource":{}"#);
    let text = resource(&[("__name__", "lonely"), ("job", "j")], &origin);
    assert!(
        text.contains("service.name") && !text.contains("instance"),
        "{text}"
    );
    // The target's labels are the fallback.
    let own = [("instance", "x"), ("job", "y")];
    origin.labels = own
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
    let text = resource(&[("__name__", "lonely")], &origin);
    assert!(text.contains("service.instance.id"), "{text}");
}

#[test]
fn native_histograms_keep_their_buckets() {
    let histogram = |schema, custom_values: Vec<f64>| write::Histogram {
        count: Some(write::Count::Int(7)),
        zero_count: (schema >= 0).then_some(write::ZeroCount::Int(1)),
        zero_threshold: if schema >= 0 { 0.25 } else { 0.0 },
        sum: 3.5,
        schema,
        positive_spans: vec![
            write::BucketSpan {
                offset: 0,
                length: 2,
            },
            write::BucketSpan {
                offset: 3,
                length: 1,
            },
        ],
        positive_deltas: if schema >= 0 {
            vec![1, 1, 1]
        } else {
            vec![2, 0, 1]
        },
        custom_values,
        ..write::Histogram::default()
    };

    let labels = encode_labels(&[("__name__", "n"), ("instance", "h:1"), ("job", "j")]);
    for (histogram, form) in [
        (histogram(2, Vec::new()), "exponentialHistogram"),
        (
            histogram(-53, vec![1.0, 2.0, 3.0, 4.0, 5.0, 6.0]),
            "histogram",
        ),
    ] {
        let mut writer = SeriesWriter::new();
        let encoded = histogram.encode_to_vec();
        writer
            .begin(&labels)
            .histogram(&encoded, 5, Some(2))
            .finish();
        let (body, _) = writer.take();
        let otlp = convert(&body, &Origin::default(), VERSION);
        let text = json(&otlp);
        assert!(text.contains(&format!("\"{form}\":{{")), "{text}");

        let options = from_otlp::Options {
            custom_buckets: true,
            target_info: false,
            scope_labels: false,
            ..from_otlp::Options::default()
        };
        let round_trip = Converter::new()
            .convert(&otlp.body, options, 0, &mut ())
            .unwrap();
        assert_eq!(render(&round_trip.body), render(&body));
    }
}

proptest! {
    /// The output is valid OTLP, and the counts are consistent.
    #[test]
    fn output_is_always_valid(request in arbitrary::request()) {
        let (body, written) = write_request(&request);
        let own = [("instance", "x:1"), ("job", "y")];
        let origin = Origin {
            labels: own.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            families: Arc::new(Families::new()),
        };
        let converted = convert(&body, &origin, VERSION);
        let counts = check(Signal::Metrics, &converted.body, &Budget::UNLIMITED).unwrap();
        prop_assert_eq!(counts.items, converted.points);
        prop_assert!(converted.points + converted.dropped.total() <= written.items());
    }
}
