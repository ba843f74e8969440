//! Tests of successive scrapes of one target.

use protos::{
    otlp::Message,
    prometheus::{
        exposition::{Format, Options, Parser},
        is_stale,
        messages::{self, Count, client, v1::WriteRequest},
        series,
    },
};

use super::{
    super::limits::{NameValidation, SCHEMA_MAX},
    *,
};

fn default_settings() -> CollectorSettings {
    let label = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    CollectorSettings {
        target: Arc::from([label("instance", "h:1"), label("job", "test")]),
        discovered: Arc::from([]),
        honor_labels: false,
        rules: RelabelRules::default(),
        honor_metadata: false,
        type_labels: false,
        to_native: false,
        keeps_classic: false,
        zeros_since: None,
        honor_timestamps: true,
        track_timestamps: false,
        families: Arc::default(),
        limits: ScrapeLimits {
            samples: 0,
            labels: 0,
            name_bytes: 0,
            value_bytes: 0,
            validation: NameValidation::Legacy,
            buckets: 0,
            schema: SCHEMA_MAX,
        },
    }
}

/// Processes a response, and returns the resulting series as sorted lines.
fn scrape_text(
    collector: &mut ScrapeCollector,
    time: i64,
    text: &str,
) -> (Result<(), String>, ScrapeCounts, Vec<String>) {
    collect_response(collector, time, text, Format::OpenMetrics)
}

fn collect_response(
    collector: &mut ScrapeCollector,
    time: i64,
    text: &str,
    format: Format,
) -> (Result<(), String>, ScrapeCounts, Vec<String>) {
    collector.begin(time);
    let mut parser = Parser::new(format, Options::default());
    parser.feed(text.as_bytes());
    if format == Format::OpenMetrics {
        parser.feed(b"# EOF\n");
    }
    parser.finish();
    let result: Result<(), ScrapeError> = (|| {
        while collector.add_next(&mut parser)? {}
        Ok(())
    })();
    let (result, counts) = match result.and_then(|()| collector.succeed()) {
        Ok(counts) => (Ok(()), counts),
        Err(failure) => (Err(failure.message), collector.fail()),
    };
    (result, counts, format_series(&take_output(collector)))
}

/// Finishes a scrape and returns its output. Also checks that smaller batches have the same series,
/// and that each batch has a correct index.
fn take_output(collector: &mut ScrapeCollector) -> Vec<u8> {
    let plan = collector
        .plan_batches(usize::MAX, false)
        .pop()
        .unwrap_or_default();
    let whole = collector.build_batch(&plan);
    assert_eq!(whole.items(), collector.samples().items());

    let mut expected = series(whole.body());
    for plan in collector.plan_batches(whole.body().len() / 7, false) {
        let batch = collector.build_batch(&plan);
        assert!(batch.body().len() <= plan.bytes);
        for series in series(batch.body()) {
            assert_eq!(series.bytes(), expected.next().unwrap().bytes());
        }
        let unindexed = PrometheusPayload::new(batch.body().clone(), batch.written());
        assert_eq!(batch.index(), unindexed.index());
        assert_eq!(batch.written().metadata, whole.written().metadata);
    }
    assert!(expected.next().is_none());

    collector.finish();
    whole.body().to_vec()
}

fn format_series(body: &[u8]) -> Vec<String> {
    let request = WriteRequest::decode(body).unwrap();
    let mut lines = Vec::new();
    for series in request.timeseries {
        let labels: Vec<String> = series
            .labels
            .iter()
            .filter(|label| !matches!(label.name.as_str(), "instance" | "job"))
            .map(|label| match label.name.as_str() {
                NAME => label.value.clone(),
                name => format!("{name}={}", label.value),
            })
            .collect();

        let mut line = labels.join(",");
        for sample in &series.samples {
            let value = if is_stale(sample.value) {
                "stale".to_owned()
            } else {
                sample.value.to_string()
            };
            line.push_str(&format!(" {value}@{}", sample.timestamp));
        }
        for histogram in &series.histograms {
            let value = match (is_stale(histogram.sum), &histogram.count) {
                (true, _) => "stale".to_owned(),
                (false, Some(Count::Int(count))) => count.to_string(),
                (false, other) => panic!("{other:?}"),
            };
            let bounds = &histogram.custom_values;
            let deltas = &histogram.positive_deltas;
            let schema = histogram.schema;
            let at = histogram.timestamp;
            line.push_str(&format!(" [{value} {schema} {bounds:?} {deltas:?}]@{at}"));
        }
        for exemplar in &series.exemplars {
            line.push_str(&format!(" # {}@{}", exemplar.value, exemplar.timestamp));
        }
        lines.push(line);
    }

    lines.sort();
    lines
}

#[test]
fn missing_series_go_stale_and_can_return() {
    let mut collector = ScrapeCollector::new(default_settings());
    let (_, counts, lines) = scrape_text(&mut collector, 1000, "a 1\nb 2\n");
    assert_eq!(lines, ["a 1@1000", "b 2@1000"]);
    assert_eq!((counts.scraped, counts.relabelled, counts.added), (2, 2, 2));
    let (_, counts, lines) = scrape_text(&mut collector, 2000, "b 3\n");
    assert_eq!(lines, ["a stale@2000", "b 3@2000"]);
    assert_eq!((counts.scraped, counts.added), (1, 0));
    let (_, _, lines) = scrape_text(&mut collector, 3000, "b 3\n");
    assert_eq!(lines, ["b 3@3000"], "a staleness marker is written once");
    let (_, counts, lines) = scrape_text(&mut collector, 4000, "c 1\nb 3\na 5\n");
    assert_eq!(lines, ["a 5@4000", "b 3@4000", "c 1@4000"]);
    assert_eq!(counts.added, 2);
}

#[test]
fn relabeling_skips_report_series() {
    use engine::relabel::{RelabelAction, RelabelRule};

    let rule = |action, source: &str, regex: &str, target: &str| {
        let settings = engine::relabel::RuleSettings {
            action,
            source_labels: vec![source.to_owned()],
            regex: regex.to_owned(),
            target_label: target.to_owned(),
            ..Default::default()
        };
        RelabelRule::new(settings).unwrap()
    };
    let rules = RelabelRules::new([
        rule(RelabelAction::Drop, NAME, "b|up", ""),
        rule(RelabelAction::Replace, "job", "(.*)", "from"),
    ]);
    let with = CollectorSettings {
        rules,
        ..default_settings()
    };
    assert!(!ScrapeCollector::new(default_settings()).writes_as(&with));
    let mut collector = ScrapeCollector::new(with);
    for time in [1000, 2000] {
        let (_, counts, lines) = scrape_text(&mut collector, time, "a 1\nb 2\n");
        assert_eq!(lines, [format!("a,from=test 1@{time}")]);
        assert_eq!((counts.scraped, counts.relabelled), (2, 1));
    }
    let (_, _, ended) = scrape_text(&mut collector, 3000, "");
    assert_eq!(ended, ["a,from=test stale@3000"]);
    collector.begin(4000);
    collector.report(&ScrapeReport::default(), &ScrapeCounts::default());
    let reported = format_series(&take_output(&mut collector));
    assert_eq!(reported.last().unwrap(), "up 0@4000");
}

#[test]
fn failed_scrape_marks_all_series_stale() {
    let mut collector = ScrapeCollector::new(default_settings());
    let _ = scrape_text(&mut collector, 1000, "a 1\nb 2\n");
    let (result, counts, lines) = scrape_text(&mut collector, 2000, "a 5\nb x\n");
    assert!(result.unwrap_err().contains("line 2, column 3"));
    assert_eq!(lines, ["a stale@2000", "b stale@2000"]);
    assert_eq!((counts.scraped, counts.relabelled), (1, 1));
    let (_, _, lines) = scrape_text(&mut collector, 3000, "b x\n");
    assert_eq!(lines, [""; 0], "the series are already stale");
    let (_, counts, lines) = scrape_text(&mut collector, 4000, "a 7\n");
    assert_eq!(lines, ["a 7@4000"]);
    assert_eq!(counts.added, 0, "it was in the last successful scrape");
}

#[test]
fn handoff_marks_only_missing_series_stale() {
    let mut old = ScrapeCollector::new(default_settings());
    let _ = scrape_text(&mut old, 1000, "a 1\nb 1\ngone 1\n");
    let left = old.hand_off();
    assert_eq!(left.len(), 3);

    let mut new = ScrapeCollector::new(default_settings());
    new.inherit(left.clone());
    assert_eq!(
        new.hand_off(),
        left,
        "a target can move again before its first scrape"
    );
    new.inherit(left.clone());
    let (_, _, lines) = scrape_text(&mut new, 2000, "a 2\nb 2\nc 2\n");
    assert_eq!(
        lines,
        ["a 2@2000", "b 2@2000", "c 2@2000", "gone stale@2000"]
    );
    let (_, _, lines) = scrape_text(&mut new, 3000, "a 3\nc 3\n");
    assert_eq!(lines, ["a 3@3000", "b stale@3000", "c 3@3000"]);

    // The handoff arrives after the first scrape.
    let mut late = ScrapeCollector::new(default_settings());
    let _ = scrape_text(&mut late, 2000, "a 2\nb 2\n");
    late.inherit(left.clone());
    let (_, _, lines) = scrape_text(&mut late, 3000, "b 3\n");
    assert_eq!(lines, ["a stale@3000", "b 3@3000", "gone stale@3000"]);

    // The target moves again before the next scrape: each series is handed off once.
    let mut passing = ScrapeCollector::new(default_settings());
    let _ = scrape_text(&mut passing, 2000, "a 2\nb 2\n");
    passing.inherit(left.clone());
    assert_eq!(passing.hand_off().len(), left.len());

    // The first scrape fails.
    let mut failed = ScrapeCollector::new(default_settings());
    failed.inherit(left);
    let (_, _, lines) = scrape_text(&mut failed, 2000, "a x\n");
    assert_eq!(lines, ["a stale@2000", "b stale@2000", "gone stale@2000"]);
}

#[test]
fn honor_timestamps_and_their_staleness() {
    let with = |honor_timestamps, track_timestamps| {
        let mut collector = ScrapeCollector::new(CollectorSettings {
            honor_timestamps,
            track_timestamps,
            ..default_settings()
        });
        let (_, _, first) = scrape_text(&mut collector, 10_000, "a 1 5\n");
        let (_, _, second) = scrape_text(&mut collector, 20_000, "");
        (first, second)
    };

    let stamped = vec!["a 1@5000".to_owned()];
    assert_eq!(with(true, false), (stamped.clone(), vec![]));
    assert_eq!(
        with(true, true),
        (stamped, vec!["a stale@20000".to_owned()])
    );
    let (first, second) = with(false, false);
    assert_eq!(
        (first, second),
        (
            vec!["a 1@10000".to_owned()],
            vec!["a stale@20000".to_owned()]
        )
    );

    let mut collector = ScrapeCollector::new(default_settings());
    let (_, counts, lines) = scrape_text(&mut collector, 1000, "a 1 602\na 2\na 3\n");
    assert_eq!(
        lines,
        ["a 2@1000"],
        "future and duplicate samples are dropped"
    );
    assert_eq!((counts.scraped, counts.relabelled), (3, 3));
    assert_eq!((counts.ahead, counts.duplicate), (1, 1));
}

#[test]
fn honor_labels_resolves_conflicts() {
    let text = "a{job=\"own\",exported_job=\"x\",b=\"\"} 1\n";
    let labels = |honor_labels| {
        let mut collector = ScrapeCollector::new(CollectorSettings {
            honor_labels,
            ..default_settings()
        });
        collector.begin(1);
        let mut parser = Parser::new(Format::Text, Options::default());
        parser.feed(text.as_bytes());
        let entry = parser.next().unwrap().unwrap();
        collector.add_entry(&entry).unwrap();
        collector.succeed().unwrap();
        let request = WriteRequest::decode(&take_output(&mut collector)[..]).unwrap();
        let labels = request.timeseries[0].labels.iter();
        labels
            .map(|label| format!("{}={}", label.name, label.value))
            .collect::<Vec<_>>()
    };

    assert_eq!(
        labels(false),
        [
            "__name__=a",
            "exported_exported_job=own",
            "exported_job=x",
            "instance=h:1",
            "job=test"
        ]
    );
    assert_eq!(
        labels(true),
        ["__name__=a", "exported_job=x", "instance=h:1", "job=own"]
    );
}

#[test]
fn exceeded_limit_fails_the_scrape() {
    let with = |change: fn(&mut ScrapeLimits), text: &str| {
        let mut settings = default_settings();
        change(&mut settings.limits);
        let mut collector = ScrapeCollector::new(settings);
        scrape_text(&mut collector, 1000, text).0.unwrap_err()
    };
    assert!(with(|limits| limits.samples = 1, "a 1\nb 1\n").contains("sample_limit = 1"));
    assert!(with(|limits| limits.labels = 3, "a{b=\"c\"} 1\n").contains("label_limit is 3"));
    assert!(with(|_| {}, "{\"a.b\"} 1\n").contains("metric_name_validation_scheme"));
    assert!(with(|_| {}, "a{b=\"1\",b=\"2\"} 1\n").contains("duplicate label"));
}

#[test]
fn lowered_limit_applies_to_cached_series() {
    let mut collector = ScrapeCollector::new(default_settings());
    scrape_text(&mut collector, 1000, "a{b=\"c\"} 1\n")
        .0
        .unwrap();
    let mut lower = default_settings();
    lower.limits.labels = 3;
    collector.resume(lower);
    let (result, _, lines) = scrape_text(&mut collector, 2000, "a{b=\"c\"} 2\n");
    assert!(result.unwrap_err().contains("label_limit is 3"));
    assert_eq!(lines, ["a,b=c stale@2000"]);
}

#[test]
fn exemplars_are_forwarded_once() {
    let mut collector = ScrapeCollector::new(default_settings());
    let text = "a_total 1 # {t=\"x\"} 0.5 1\n";
    let (_, _, lines) = scrape_text(&mut collector, 1000, text);
    assert_eq!(lines, ["a_total 1@1000 # 0.5@1000"]);
    let (_, _, lines) = scrape_text(&mut collector, 2000, text);
    assert_eq!(lines, ["a_total 1@2000"]);
    let (_, _, lines) = scrape_text(&mut collector, 3000, "a_total 1 # {t=\"y\"} 0.7 2.5\n");
    assert_eq!(lines, ["a_total 1@3000 # 0.7@2500"]);
    let (_, _, lines) = scrape_text(&mut collector, 4000, "a_total 1 # {t=\"z\"} 0.7\n");
    assert_eq!(lines, ["a_total 1@4000 # 0.7@4000"]);
    let (_, _, lines) = scrape_text(&mut collector, 5000, "a_total 1 # {t=\"z\"} 0.7\n");
    assert_eq!(lines, ["a_total 1@5000"]);
}

#[test]
fn report_series_go_stale_with_the_target() {
    let mut collector = ScrapeCollector::new(default_settings());
    let (_, counts, _) = scrape_text(&mut collector, 1000, "a 1\n");
    let report = ScrapeReport {
        is_up: true,
        seconds: 0.25,
        extra: Some(ExtraMetrics {
            timeout_seconds: 10.0,
            sample_limit: 5,
            body_bytes: 4.0,
        }),
    };

    collector.report(&report, &counts);
    assert_eq!(
        format_series(&take_output(&mut collector)),
        [
            "scrape_body_size_bytes 4@1000",
            "scrape_duration_seconds 0.25@1000",
            "scrape_sample_limit 5@1000",
            "scrape_samples_post_metric_relabeling 1@1000",
            "scrape_samples_scraped 1@1000",
            "scrape_series_added 1@1000",
            "scrape_timeout_seconds 10@1000",
            "up 1@1000",
        ]
    );

    collector.leave(2000);
    let ends = format_series(&take_output(&mut collector));
    assert_eq!(ends.len(), 9);
    assert!(
        ends.iter().all(|line| line.ends_with(" stale@2000")),
        "{ends:?}"
    );
}

#[test]
fn native_histogram_staleness_marker_is_valid() {
    protos::prometheus::check_histogram(&STALE_HISTOGRAM).unwrap();
    let histogram = protos::prometheus::messages::Histogram::decode(&STALE_HISTOGRAM[..]).unwrap();
    assert!(is_stale(histogram.sum));
}

const HISTOGRAM: &str = "# TYPE h histogram\nh_bucket{le=\"1\"} 1 # {t=\"x\"} 0.5 1\n\
                         h_bucket{le=\"+Inf\"} 3\nh_count 3\nh_sum 9\n# TYPE g gauge\ng 1\n";

#[test]
fn classic_histograms_become_native_ones() {
    let with = |keeps_classic| {
        ScrapeCollector::new(CollectorSettings {
            to_native: true,
            keeps_classic,
            ..default_settings()
        })
    };
    let mut collector = with(false);
    for time in [1000, 2000] {
        let (_, counts, lines) = scrape_text(&mut collector, time, HISTOGRAM);
        let exemplar = if time == 1000 { " # 0.5@1000" } else { "" };
        assert_eq!(
            lines,
            [
                format!("g 1@{time}"),
                format!("h [3 -53 [1.0] [1, 1]]@{time}{exemplar}")
            ]
        );
        let added = if time == 1000 { 2 } else { 0 };
        assert_eq!(
            (counts.scraped, counts.relabelled, counts.added),
            (2, 2, added)
        );
    }
    let (_, _, lines) = scrape_text(&mut collector, 3000, "# TYPE g gauge\ng 1\n");
    assert_eq!(lines, ["g 1@3000", "h [stale 0 [] []]@3000"]);
    // An inconsistent histogram is dropped, and unrelated series are kept.
    let inconsistent = HISTOGRAM.replace("h_count 3", "h_count 4");
    let inconsistent = inconsistent.replace("h_sum 9", "h_sum 9\nh_other 5");
    let (_, _, lines) = scrape_text(&mut collector, 4000, &inconsistent);
    assert_eq!(lines, ["g 1@4000", "h_other 5@4000"]);

    let (_, counts, lines) = scrape_text(&mut with(true), 1000, HISTOGRAM);
    assert_eq!(counts.relabelled, 6);
    assert_eq!(lines.len(), 6);
    assert_eq!(lines[1], "h [3 -53 [1.0] [1, 1]]@1000 # 0.5@1000");
}

/// The target exposes a histogram in both classic and native form.
#[test]
fn native_histogram_takes_precedence_over_conversion() {
    let histogram = client::Histogram {
        sample_count: 3,
        schema: 8,
        zero_threshold: 0.1,
        positive_span: vec![messages::BucketSpan {
            offset: 1,
            length: 3,
        }],
        positive_delta: vec![1, 0, 0],
        bucket: vec![client::Bucket {
            cumulative_count: 3,
            upper_bound: 1.0,
            ..client::Bucket::default()
        }],
        ..client::Histogram::default()
    };
    let family = client::MetricFamily {
        name: "h".to_owned(),
        kind: Some(4),
        metric: vec![client::Metric {
            histogram: Some(histogram),
            ..client::Metric::default()
        }],
        ..client::MetricFamily::default()
    };
    let read = |settings: CollectorSettings, classic_histograms| {
        let mut collector = ScrapeCollector::new(settings);
        collector.begin(1000);
        let options = Options {
            classic_histograms,
            ..Options::default()
        };
        let mut parser = Parser::new(Format::Protobuf, options);
        parser.feed(&family.encode_length_delimited_to_vec());
        parser.finish();
        while let Some(entry) = parser.next().unwrap() {
            collector
                .add_entry(&entry)
                .map_err(|failure| failure.message)?;
        }
        let succeeded = collector.succeed();
        succeeded.map_err(|failure| failure.message)?;
        Ok::<_, String>(format_series(&take_output(&mut collector)))
    };
    let both = CollectorSettings {
        to_native: true,
        keeps_classic: true,
        ..default_settings()
    };
    let given = read(both, true).unwrap();
    let native: Vec<_> = given
        .iter()
        .filter(|line| line.starts_with("h ["))
        .collect();
    assert_eq!(native, ["h [3 8 [] [1, 0, 0]]@1000"]);
    assert!(given.len() > 2, "{given:?}");

    let mut coarse = default_settings();
    coarse.limits.schema = 7;
    assert_eq!(
        read(coarse.clone(), false).unwrap(),
        ["h [3 7 [] [2, -1]]@1000"]
    );
    coarse.limits.schema = SCHEMA_MAX;
    coarse.limits.buckets = 1;
    assert_eq!(read(coarse, false).unwrap(), ["h [3 6 [] [3]]@1000"]);
}

#[test]
fn a_histogram_with_too_many_buckets_fails_the_scrape() {
    let mut settings = CollectorSettings {
        to_native: true,
        ..default_settings()
    };
    settings.limits.buckets = 1;
    let (result, _, lines) = scrape_text(&mut ScrapeCollector::new(settings), 1000, HISTOGRAM);
    assert!(
        result
            .unwrap_err()
            .contains("native_histogram_bucket_limit is 1")
    );
    assert_eq!(lines, [""; 0]);
}

#[test]
fn types_and_units_become_labels() {
    let mut collector = ScrapeCollector::new(CollectorSettings {
        type_labels: true,
        ..default_settings()
    });
    let text = "# TYPE a_seconds gauge\n# UNIT a_seconds seconds\na_seconds{__type__=\"x\"} 1\n\
                # TYPE b unknown\nb 2\n";
    let (_, _, lines) = scrape_text(&mut collector, 1000, text);
    let expected = [
        "b 2@1000",
        "a_seconds,__type__=gauge,__unit__=seconds 1@1000",
    ];
    let mut lines: Vec<_> = lines.iter().map(String::as_str).collect();
    lines.sort_by_key(|line| line.len());
    // Labels sort bytewise, so __name__ precedes __type__.
    assert_eq!(lines, expected);
}

#[test]
fn metadata_is_always_tracked_and_optionally_forwarded() {
    let text = "# TYPE a counter\n# HELP a It counts.\na_total 1\n";
    for honor_metadata in [false, true] {
        let mut collector = ScrapeCollector::new(CollectorSettings {
            honor_metadata,
            ..default_settings()
        });
        collector.begin(1000);
        let mut parser = Parser::new(Format::OpenMetrics, Options::default());
        parser.feed(text.as_bytes());
        while let Some(entry) = parser.next().unwrap() {
            collector.add_entry(&entry).unwrap();
        }
        collector.succeed().unwrap();

        let request = WriteRequest::decode(&take_output(&mut collector)[..]).unwrap();
        let origin = collector.origin();
        let family = origin.families.get("a").unwrap();
        assert_eq!(
            (family.kind, &*family.help),
            (MetricKind::Counter, "It counts.")
        );
        assert_eq!(request.metadata.len(), usize::from(honor_metadata));
        if let Some(metadata) = request.metadata.first() {
            assert_eq!((&*metadata.metric_family_name, metadata.kind), ("a", 1));
        }
        assert!(
            Arc::ptr_eq(&origin, &collector.origin()),
            "the origin is cached"
        );
    }
}

#[test]
fn zero_sample_is_inserted_at_start_timestamp() {
    let mut collector = ScrapeCollector::new(CollectorSettings {
        zeros_since: Some(500),
        ..default_settings()
    });
    let text = "# TYPE a counter\na_total 5\na_created 0.8\n# TYPE h histogram\n\
                h_bucket{le=\"+Inf\"} 1\nh_count 1\nh_sum 2\nh_created 0.2\n\
                # TYPE b counter\nb_total 1\n# TYPE g gauge\ng 1\n";
    let (_, counts, lines) = scrape_text(&mut collector, 1000, text);
    assert_eq!(
        lines,
        [
            "a_total 0@800 5@1000",
            "b_total 1@1000",
            "g 1@1000",
            "h_bucket,le=+Inf 1@1000",
            "h_count 1@1000",
            "h_sum 2@1000",
        ],
        "series that started earlier get no zero sample"
    );
    assert_eq!(counts.scraped, 6);
    let (_, _, lines) = scrape_text(&mut collector, 2000, text);
    assert_eq!(lines[0], "a_total 5@2000", "a start is marked once");
    let reset = text.replace("h_created 0.2", "h_created 2.5");
    let (_, _, lines) = scrape_text(&mut collector, 3000, &reset);
    assert_eq!(lines[4], "h_count 0@2500 1@3000");
}

#[test]
fn failing_scrapes_do_not_accumulate_series() {
    let mut collector = ScrapeCollector::new(default_settings());
    let value = "v".repeat(100_000);
    for time in 1..=40 {
        let text = format!("m{time}{{a=\"{value}\"}} 1\ninvalid\n");
        assert!(scrape_text(&mut collector, time, &text).0.is_err());
        assert!(collector.memory_size() <= FAILED_GROWTH_BYTES);
    }
    assert_eq!(scrape_text(&mut collector, 41, "m 1\n").0, Ok(()));
}

#[test]
fn converted_histograms_keep_their_start_timestamp() {
    let mut collector = ScrapeCollector::new(CollectorSettings {
        to_native: true,
        zeros_since: Some(0),
        ..default_settings()
    });
    let text = "# TYPE h histogram\nh_bucket{le=\"+Inf\"} 2\nh_count 2\nh_sum 3\nh_created 4\n";

    let (_, _, lines) = scrape_text(&mut collector, 9000, text);
    assert!(
        lines[0].contains("@4000") && lines[0].contains("@9000"),
        "{lines:?}"
    );
}

#[test]
fn series_continues_when_only_its_text_changes() {
    let mut collector = ScrapeCollector::new(default_settings());
    let _ = scrape_text(&mut collector, 1000, "m{a=\"1\",b=\"2\"} 1\n");
    let (_, _, lines) = scrape_text(&mut collector, 2000, "m{b=\"2\",a=\"1\"} 2\n");
    assert_eq!(lines, ["m,a=1,b=2 2@2000"]);
    let (_, _, lines) = scrape_text(&mut collector, 3000, "");
    assert_eq!(lines, ["m,a=1,b=2 stale@3000"]);
}

#[test]
fn samples_of_a_series_keep_their_order() {
    let mut collector = ScrapeCollector::new(default_settings());
    collector.begin(2000);
    let mut parser = Parser::new(Format::Text, Options::default());
    parser.feed(b"a 1 1000\nb 4 1000\na 2\nb 5\na 3 3000\n");
    while collector.add_next(&mut parser).unwrap() {}
    collector.succeed().unwrap();

    let body = take_output(&mut collector);
    let samples = series(&body).flat_map(|series| series.samples());
    let values: Vec<f64> = samples.map(|sample| sample.value).collect();
    assert_eq!(values, [1.0, 2.0, 3.0, 4.0, 5.0]);
}

#[test]
fn scrape_that_is_not_forwarded_leaves_no_samples_or_active_series() {
    let mut collector = ScrapeCollector::new(default_settings());
    let _ = scrape_text(&mut collector, 1000, "a 1\n");
    collector.begin(2000);
    let mut parser = Parser::new(Format::Text, Options::default());
    parser.feed(b"b 1\nc 1 5\n");
    while collector.add_next(&mut parser).unwrap() {}
    collector.succeed().unwrap();

    let (_, _, lines) = scrape_text(&mut collector, 3000, "d 1\n");
    assert_eq!(lines, ["a stale@3000", "d 1@3000"]);
}

#[test]
fn changing_series_are_forwarded_exactly_and_take_little_memory() {
    const SERIES: usize = 701;
    let mut collector = ScrapeCollector::new(default_settings());
    let name = "kube_pod_container_status_last_terminated_reason";
    let mut previous = 0..0;
    for (time, first) in (1_i64..).zip([0, 0, 30, 300, 2000, 1900, 0]) {
        let current = first..first + SERIES;
        // SERIES is prime, so each scrape has all series in another order.
        let ids = (0..SERIES).map(|step| first + step * time as usize % SERIES);
        let text: Vec<_> = ids
            .map(|id| format!("{name}{{pod=\"{id}\"}} {id}\n"))
            .collect();

        let samples = current
            .clone()
            .map(|id| format!("{name},pod={id} {id}@{time}"));
        let gone = previous.filter(|id| !current.contains(id));
        let markers = gone.map(|id| format!("{name},pod={id} stale@{time}"));
        let mut expected: Vec<_> = samples.chain(markers).collect();
        expected.sort();

        assert_eq!(
            scrape_text(&mut collector, time, &text.concat()).2,
            expected
        );
        assert!(collector.memory_size() < 100 * SERIES);
        previous = current;
    }
}

#[test]
fn too_many_series_are_not_handed_off() {
    let mut collector = ScrapeCollector::new(default_settings());
    let series = (0..17).map(|id| ActiveSeries {
        labels: vec![id; staleness_handoff::BYTES_MAX / 16].into(),
        histogram: false,
    });
    collector.inherit(series.collect());
    assert!(collector.hand_off().is_empty());
}

#[test]
fn batches_for_otlp_have_whole_points_and_the_info_series() {
    let mut collector = ScrapeCollector::new(default_settings());
    collector.begin(1);
    let mut parser = Parser::new(Format::Text, Options::default());
    parser.feed(
        b"h_bucket{a=\"1\",le=\"+Inf\"} 1\nh_count{a=\"2\"} 2\ns{quantile=\"0.5\"} 3\ng 4\n\
          target_info 5\ns_sum 6\nh_created{a=\"1\"} 7\n",
    );
    while collector.add_next(&mut parser).unwrap() {}
    collector.succeed().unwrap();

    let plans = collector.plan_batches(1, true);
    let batches: Vec<_> = plans
        .iter()
        .map(|plan| format_series(collector.build_batch(plan).body()).join("; "))
        .collect();
    assert_eq!(
        batches,
        [
            "h_bucket,a=1,le=+Inf 1@1; h_created,a=1 7@1; target_info 5@1",
            "h_count,a=2 2@1; target_info 5@1",
            "s,quantile=0.5 3@1; s_sum 6@1; target_info 5@1",
            "g 4@1; target_info 5@1",
        ]
    );
}

#[test]
fn series_that_starts_with_the_expected_one_is_distinct() {
    let mut collector = ScrapeCollector::new(default_settings());
    let mut scrape = |time, text| collect_response(&mut collector, time, text, Format::Text).2;
    assert_eq!(scrape(1, "a 1\n"), ["a 1@1"]);
    assert_eq!(scrape(2, "a 2\n"), ["a 2@2"]);
    assert_eq!(scrape(3, "a {b=\"c\"} 3\n"), ["a stale@3", "a,b=c 3@3"]);
}
