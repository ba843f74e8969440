//! Compares span metrics with independently computed counts.

use std::{collections::BTreeMap, time::Duration};

use protos::otlp::{
    metrics::v1::{NumberDataPoint, metric::Data, number_data_point},
    trace,
};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::*;
use crate::{
    BucketLayout, Dimension,
    testing::{
        SECOND, build_span, decode_metrics, encode_spans, format_labels, last_values,
        string_attribute,
    },
};

fn test_settings() -> SpanMetricsSettings {
    SpanMetricsSettings {
        namespace: "traces.span.metrics".to_owned(),
        temporality: AggregationTemporality::Cumulative,
        dimensions: Vec::new(),
        calls_dimensions: Vec::new(),
        duration_dimensions: Vec::new(),
        events_dimensions: None,
        exclude_dimensions: Vec::new(),
        scopes: Vec::new(),
        instance: None,
        labels_sampling_method: false,
        resource_keys: Vec::new(),
        resources_max: 1000,
        series_max: 0,
        resource_expiration: Duration::ZERO,
        series_expiration: Duration::ZERO,
        unit: TimeUnit::Milliseconds,
        buckets: Some(BucketLayout::Explicit(vec![2.0, 10.0, 100.0])),
        exemplars_max: 0,
    }
}

fn named_dimension(name: &str, default: Option<&str>) -> Dimension {
    Dimension::Named {
        name: name.to_owned(),
        default: default.map(str::to_owned),
    }
}

fn ingest_all(settings: SpanMetricsSettings, bodies: &[Vec<u8>]) -> SpanMetrics {
    let mut metrics = SpanMetrics::new(Arc::new(settings), SECOND);
    for body in bodies {
        metrics.ingest(body, 2 * SECOND);
    }
    metrics
}

#[test]
fn spans_are_counted_and_measured() {
    let mut failed = build_span("GET /", 10, &[]);
    failed.status = Some(trace::v1::Status {
        code: 2,
        ..trace::v1::Status::default()
    });
    let spans = vec![
        build_span("GET /", 1, &[]),
        failed,
        build_span("GET /", 2000, &[]),
    ];
    let shop = [("service.name", "shop")];
    // A resource without a service name is ignored.
    let nameless = encode_spans(&[], vec![build_span("GET /", 1, &[])]);

    let mut metrics = ingest_all(test_settings(), &[encode_spans(&shop, spans), nameless]);

    let expected = |status: &str, metric: &str, value: &[u64]| {
        let labels = "service.name=shop span.kind=SPAN_KIND_SERVER span.name=GET /";
        let name = format!("service.name=shop | traces.span.metrics.{metric} | ");
        (
            format!("{name}{labels} status.code=STATUS_CODE_{status}"),
            value.to_vec(),
        )
    };
    assert_eq!(
        last_values(&metrics.flush(3 * SECOND)),
        BTreeMap::from([
            expected("UNSET", "calls", &[2]),
            expected("ERROR", "calls", &[1]),
            expected("UNSET", "duration", &[2, 1, 0, 0, 1]),
            expected("ERROR", "duration", &[1, 0, 1, 0, 0]),
        ])
    );
}

#[test]
fn labels_follow_configured_dimensions() {
    let settings = SpanMetricsSettings {
        namespace: String::new(),
        dimensions: vec![
            named_dimension("region", None),
            named_dimension("http.method", Some("GET")),
            named_dimension("absent", None),
            Dimension::Glob("app.*".to_owned()),
        ],
        calls_dimensions: vec![named_dimension("user", None)],
        duration_dimensions: vec![named_dimension("disk", Some("ssd"))],
        events_dimensions: Some(vec![named_dimension("exception.type", None)]),
        exclude_dimensions: vec!["span.kind".to_owned(), "status.code".to_owned()],
        scopes: vec!["tracer".to_owned()],
        instance: Some("me".to_owned()),
        resource_keys: vec!["service.name".to_owned()],
        ..test_settings()
    };

    let mut one = build_span(
        "a",
        1,
        &[
            ("user", "u"),
            ("region", "eu"),
            ("app.b", "2"),
            ("app.a", "1"),
        ],
    );
    one.events = vec![trace::v1::span::Event {
        attributes: vec![string_attribute("exception.type", "E")],
        ..trace::v1::span::Event::default()
    }];
    let resource_for = |pod| [("service.name", "s"), ("pod", pod), ("region", "us")];
    let bodies = [
        encode_spans(&resource_for("1"), vec![one]),
        encode_spans(
            &resource_for("2"),
            vec![build_span(
                "a",
                1,
                &[("app.a", "1"), ("app.b", "2"), ("user", "u")],
            )],
        ),
    ];

    let series = last_values(&ingest_all(settings, &bodies).flush(3 * SECOND));

    let resource = "pod=1 region=us service.name=s";
    let scope = "span.instrumentation.scope.name=tracer span.instrumentation.scope.version=1.2";
    let key = |metric: &str, more: [&str; 2], region: &str| {
        let [front, end] = more;
        format!(
            "{resource} | {metric} | app.a=1 app.b=2 collector.instance.id=me {front}http.method=GET \
             region={region} service.name=s {scope} span.name=a{end}"
        )
    };
    assert_eq!(
        series,
        BTreeMap::from([
            (key("calls", ["", " user=u"], "eu"), vec![1]),
            (key("calls", ["", " user=u"], "us"), vec![1]),
            (
                key("duration", ["disk=ssd ", ""], "eu"),
                vec![1, 1, 0, 0, 0]
            ),
            (
                key("duration", ["disk=ssd ", ""], "us"),
                vec![1, 1, 0, 0, 0]
            ),
            (key("events", ["exception.type=E ", ""], "eu"), vec![1]),
        ])
    );
}

#[test]
fn series_over_limit_go_to_overflow() {
    let settings = SpanMetricsSettings {
        series_max: 2,
        buckets: None,
        ..test_settings()
    };
    let spans = ["a", "b", "c", "d", "a"].map(|name| build_span(name, 1, &[]));
    let body = encode_spans(&[("service.name", "s")], spans.to_vec());
    let series = last_values(&ingest_all(settings, &[body]).flush(3 * SECOND));
    let counts: Vec<_> = series
        .iter()
        .map(|(key, value)| {
            (
                key.contains("otel.metric.overflow=Some(BoolValue(true))"),
                value[0],
            )
        })
        .collect();
    assert_eq!(counts, [(true, 2), (false, 2), (false, 1)]);
}

#[test]
fn new_counter_starts_at_zero() {
    let body = encode_spans(&[("service.name", "s")], vec![build_span("a", 1, &[])]);
    let mut metrics = ingest_all(test_settings(), &[body]);
    let mut calls = |now| {
        let metrics = decode_metrics(&metrics.flush(now));
        let metric = metrics[0].scope_metrics[0].metrics[0].clone();
        let Some(Data::Sum(sum)) = metric.data else {
            panic!("{metric:?}");
        };
        assert!(sum.is_monotonic);
        let points = sum.data_points.into_iter();
        let point = |point: NumberDataPoint| {
            (
                point.start_time_unix_nano,
                point.time_unix_nano,
                point.value,
            )
        };
        points.map(point).collect::<Vec<_>>()
    };
    let count = |count| Some(number_data_point::Value::AsInt(count));
    let start = 2 * SECOND;
    let now = 3 * SECOND;
    assert_eq!(
        calls(now),
        [(start, start, count(0)), (start, now, count(1))]
    );
    assert_eq!(calls(now + 1), [(start, now + 1, count(1))]);
}

#[test]
fn exemplars_are_sent_once() {
    let settings = SpanMetricsSettings {
        exemplars_max: 2,
        buckets: Some(BucketLayout::Exponential(160)),
        ..test_settings()
    };
    let spans = (1..5).map(|time| build_span("a", time, &[])).collect();
    let mut metrics = ingest_all(settings, &[encode_spans(&[("service.name", "s")], spans)]);
    let mut exemplars = || {
        let metrics = decode_metrics(&metrics.flush(3 * SECOND));
        let metric = metrics[0].scope_metrics[0].metrics[1].clone();
        let Some(Data::ExponentialHistogram(data)) = metric.data else {
            panic!("{metric:?}");
        };
        assert_eq!(data.data_points[0].count, 4);
        assert_eq!(
            (data.data_points[0].min, data.data_points[0].max),
            (Some(1.0), Some(4.0))
        );
        data.data_points[0].exemplars.len()
    };
    assert_eq!([exemplars(), exemplars()], [2, 0]);
}

#[test]
fn clock_step_expires_no_series() {
    const DAY: u64 = 86_400 * SECOND;
    let settings = SpanMetricsSettings {
        resource_expiration: Duration::from_secs(10),
        series_expiration: Duration::from_secs(10),
        ..test_settings()
    };
    let mut metrics = SpanMetrics::new(Arc::new(settings), 0);
    let body = encode_spans(&[("service.name", "a")], vec![build_span("a", 1, &[])]);
    metrics.ingest(&body, SECOND);
    metrics.follow_clock_step(DAY.cast_signed());
    for (second, resources) in [(2, 1), (3, 1), (12, 1), (13, 0)] {
        let flushed = decode_metrics(&metrics.flush(DAY + second * SECOND));
        assert_eq!(flushed.len(), resources, "{second}");
    }
}

#[test]
fn idle_series_expire() {
    let body =
        |service: &str| encode_spans(&[("service.name", service)], vec![build_span("a", 1, &[])]);
    let expiring = [
        SpanMetricsSettings {
            resource_expiration: Duration::from_secs(10),
            ..test_settings()
        },
        SpanMetricsSettings {
            series_expiration: Duration::from_secs(10),
            ..test_settings()
        },
        SpanMetricsSettings {
            resources_max: 1,
            ..test_settings()
        },
    ];
    for settings in expiring {
        let mut metrics = SpanMetrics::new(Arc::new(settings), 0);
        metrics.ingest(&body("old"), SECOND);
        metrics.ingest(&body("new"), 9 * SECOND);
        // Each resource is flushed at least once.
        assert_eq!(decode_metrics(&metrics.flush(11 * SECOND)).len(), 2);
        let left = decode_metrics(&metrics.flush(12 * SECOND));
        assert_eq!(left.len(), 1);
        assert_eq!(
            format_labels(&left[0].resource.as_ref().unwrap().attributes),
            "service.name=new"
        );
    }
}

#[test]
fn each_span_is_counted_once_in_any_order() {
    for seed in 0..50 {
        let mut rng = StdRng::seed_from_u64(seed);
        let is_delta = rng.random();
        let settings = SpanMetricsSettings {
            temporality: if is_delta {
                AggregationTemporality::Delta
            } else {
                AggregationTemporality::Cumulative
            },
            namespace: String::new(),
            dimensions: vec![named_dimension("user", Some("nobody"))],
            ..test_settings()
        };
        let bounds = [2, 10, 100];

        let mut expected: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        let mut bodies = Vec::new();
        for _ in 0..rng.random_range(1..30) {
            let service = ["a", "b", "c"][rng.random_range(0..3)];
            let mut spans = Vec::new();
            for _ in 0..rng.random_range(0..5) {
                let name = ["GET", "PUT"][rng.random_range(0..2)];
                let user = ["", "x", "y"][rng.random_range(0..3)];
                let duration = rng.random_range(0..200);
                let attributes = [("user", user)];
                spans.push(build_span(
                    name,
                    duration,
                    &attributes[usize::from(user.is_empty())..],
                ));
                let user = if user.is_empty() { "nobody" } else { user };
                let mut count = |metric: &str, bucket: Option<usize>| {
                    let key = format!(
                        "service.name={service} | {metric} | service.name={service} \
                         span.kind=SPAN_KIND_SERVER span.name={name} \
                         status.code=STATUS_CODE_UNSET user={user}"
                    );
                    let length = if bucket.is_some() { 5 } else { 1 };
                    let counts = expected.entry(key).or_insert_with(|| vec![0; length]);
                    counts[0] += 1;
                    if let Some(bucket) = bucket {
                        counts[bucket + 1] += 1;
                    }
                };
                count("calls", None);
                let bucket = bounds.iter().position(|bound| duration <= *bound);
                count("duration", Some(bucket.unwrap_or(bounds.len())));
            }
            bodies.push(encode_spans(&[("service.name", service)], spans));
        }
        bodies.shuffle(&mut rng);

        let mut metrics = SpanMetrics::new(Arc::new(settings), 0);
        let mut series: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        let mut flush = |metrics: &mut SpanMetrics, now| {
            for (key, counts) in last_values(&metrics.flush(now)) {
                match series.get_mut(&key).filter(|_| is_delta) {
                    Some(sum) => sum
                        .iter_mut()
                        .zip(counts)
                        .for_each(|(sum, more)| *sum += more),
                    None => _ = series.insert(key, counts),
                }
            }
        };
        for (now, body) in (1..).zip(&bodies) {
            metrics.ingest(body, now * SECOND);
            if rng.random_bool(0.2) {
                flush(&mut metrics, now * SECOND + 1);
            }
        }
        flush(&mut metrics, 1000 * SECOND);

        assert_eq!(series, expected, "seed {seed}");
    }
}

#[test]
fn cached_series_keys_do_not_change_the_metrics() {
    let mut rng = StdRng::seed_from_u64(1);
    let bodies = [("a", 3_u32), ("b", 3), ("a", 200)].map(|(service, names)| {
        let spans = (0..500).map(|milliseconds| trace::v1::Span {
            kind: rng.random_range(4..8),
            status: Some(trace::v1::Status {
                code: rng.random_range(0..3),
                ..trace::v1::Status::default()
            }),
            ..build_span(&rng.random_range(0..names).to_string(), milliseconds, &[])
        });
        encode_spans(&[("service.name", service)], spans.collect())
    });
    for series_max in [0, 5] {
        // A dimension bypasses the cache, and an absent one adds no label.
        let [cached, uncached] =
            [vec![], vec![named_dimension("absent", None)]].map(|dimensions| {
                let settings = SpanMetricsSettings {
                    dimensions,
                    series_max,
                    ..test_settings()
                };
                last_values(&ingest_all(settings, &[bodies.concat()]).flush(3 * SECOND))
            });
        assert_eq!(cached, uncached);
    }
}

#[test]
fn equal_spans_of_different_resources_keep_their_series() {
    let settings = SpanMetricsSettings {
        dimensions: vec![named_dimension("region", None)],
        resource_keys: vec!["team".to_owned()],
        buckets: None,
        ..test_settings()
    };
    let bodies = [("a", "eu"), ("a", "us"), ("b", "eu"), ("a", "us")].map(|(service, region)| {
        let resource = [("service.name", service), ("region", region)];
        encode_spans(&resource, vec![build_span("GET /", 1, &[])])
    });

    let values = last_values(&ingest_all(settings, &bodies).flush(3 * SECOND));
    let calls: Vec<u64> = values.into_values().flatten().collect();
    assert_eq!(calls, [1, 1, 2]);
}

#[test]
fn large_resource_is_flushed_in_parts_with_all_its_series() {
    let count = 2 * resource::FLUSH_SERIES + 1;
    let spans = (0..count).map(|id| build_span(&id.to_string(), 1, &[]));
    let body = encode_spans(&[("service.name", "shop")], spans.collect());
    let flushed = ingest_all(test_settings(), &[body]).flush(3 * SECOND);
    let request = ExportMetricsServiceRequest::decode(&flushed[..]).unwrap();
    assert_eq!(request.resource_metrics.len(), 3);
    assert_eq!(last_values(&flushed).len(), 2 * count);
}

#[test]
fn sampling_method_separates_counted_and_extrapolated_spans() {
    let settings = SpanMetricsSettings {
        labels_sampling_method: true,
        buckets: None,
        ..test_settings()
    };
    let spans = ["", "ot=th:c", "other=1"].map(|trace_state| trace::v1::Span {
        trace_state: trace_state.to_owned(),
        ..build_span("GET /", 1, &[])
    });
    let body = encode_spans(&[("service.name", "shop")], spans.to_vec());

    let values = last_values(&ingest_all(settings, &[body]).flush(3 * SECOND));

    for (method, calls) in [("counted", 2), ("extrapolated", 4)] {
        let label = format!("sampling.method={method}");
        let series = values.iter().find(|(labels, _)| labels.contains(&label));
        assert_eq!(series.unwrap().1[0], calls, "{values:?}");
    }
}

#[test]
fn series_follows_a_new_revision_only_after_new_input() {
    let request = |name| encode_spans(&[("service.name", "shop")], vec![build_span(name, 1, &[])]);
    let settings = SpanMetricsSettings {
        buckets: None,
        ..test_settings()
    };
    let mut metrics = ingest_all(settings, &[request("secret"), request("public")]);
    assert_eq!(last_values(&metrics.flush(3 * SECOND)).len(), 2);

    metrics.select_revision(1, 3 * SECOND);
    assert!(metrics.flush(4 * SECOND).is_empty());
    metrics.ingest(&request("public"), 4 * SECOND);
    let flushed = Vec::from_iter(last_values(&metrics.flush(5 * SECOND)));
    let [(series, values)] = &flushed[..] else {
        panic!("{flushed:?}");
    };
    assert!(series.contains("public"), "{series}");
    assert_eq!(values, &[2]);
}
