//! Checks the request writer, reader and 2.0 translator against decoded requests.

use proptest::prelude::*;

use super::arbitrary;
use crate::otlp::Message;
use crate::prometheus::messages::{Count, Histogram, v1, v2};
use crate::prometheus::{
    Accepted, LabelSet, MetricKind, STALE_NAN, SeriesWriter, Translator, Version, Written, accept,
    check_histogram, check_write, is_stale,
};
use crate::{Budget, WireErrorKind};

fn label_set(labels: &[v1::Label]) -> LabelSet {
    labels
        .iter()
        .map(|label| (&label.name, &label.value))
        .collect()
}

/// Encodes a decoded request with `SeriesWriter`.
pub(super) fn write(request: &v1::WriteRequest) -> (Vec<u8>, Written) {
    let mut writer = SeriesWriter::new();
    for metadata in &request.metadata {
        writer.metadata(&crate::prometheus::Metadata {
            family: &metadata.metric_family_name,
            kind: MetricKind::from_number(metadata.kind as u64),
            help: &metadata.help,
            unit: &metadata.unit,
        });
    }

    let start = |start: i64| (start != 0).then_some(start);
    for series in &request.timeseries {
        let mut labels = Vec::new();
        label_set(&series.labels).encode(&mut labels).unwrap();
        if let ([sample], [], []) = (
            &series.samples[..],
            &series.exemplars[..],
            &series.histograms[..],
        ) {
            writer.sample(
                &labels,
                sample.value,
                sample.timestamp,
                start(sample.start_timestamp),
            );
            continue;
        }

        let mut parts = writer.begin(&labels);
        for sample in &series.samples {
            parts = parts.sample(
                sample.value,
                sample.timestamp,
                start(sample.start_timestamp),
            );
        }
        for histogram in &series.histograms {
            let bare = Histogram {
                timestamp: 0,
                start_timestamp: 0,
                ..histogram.clone()
            };
            parts = parts.histogram(
                &bare.encode_to_vec(),
                histogram.timestamp,
                start(histogram.start_timestamp),
            );
        }
        for exemplar in &series.exemplars {
            let mut labels = Vec::new();
            label_set(&exemplar.labels).encode(&mut labels).unwrap();
            parts = parts.exemplar(&labels, exemplar.value, exemplar.timestamp);
        }
        parts.finish();
    }
    writer.take()
}

pub(super) fn count_written(request: &v1::WriteRequest) -> Written {
    let sum = |count: fn(&v1::TimeSeries) -> usize| {
        request.timeseries.iter().map(count).sum::<usize>() as u64
    };
    let has_start = |start: i64| usize::from(start != 0);
    let starts = |series: &v1::TimeSeries| {
        let samples = series.samples.iter().map(|sample| sample.start_timestamp);
        let histograms = series.histograms.iter().map(|one| one.start_timestamp);
        samples.chain(histograms).map(has_start).sum::<usize>()
    };
    Written {
        samples: sum(|series| series.samples.len()),
        starts: request.timeseries.iter().map(starts).sum::<usize>() as u64,
        histograms: sum(|series| series.histograms.len()),
        exemplars: sum(|series| series.exemplars.len()),
        metadata: request.metadata.len() as u64,
    }
}

proptest! {
    #[test]
    fn written_request_decodes_and_is_accepted(request in arbitrary::request()) {
        let (body, written) = write(&request);
        prop_assert_eq!(written, count_written(&request));
        prop_assert_eq!(&v1::WriteRequest::decode(&body[..]).unwrap(), &request);
        let accepted = accept(Version::V1, &body, &Budget::default()).unwrap();
        prop_assert_eq!(accepted, Accepted { written, ..Accepted::default() });
        for (view, series) in crate::prometheus::series(&body).zip(&request.timeseries) {
            let labels: Vec<(&str, &str)> = view.labels().iter().collect();
            let expected = series.labels.iter().map(|label| (&*label.name, &*label.value));
            prop_assert_eq!(labels, expected.collect::<Vec<_>>());
            let samples: Vec<(u64, i64, i64)> = view
                .samples()
                .map(|sample| (sample.value.to_bits(), sample.timestamp, sample.start))
                .collect();
            let expected = series.samples.iter().map(|sample| {
                (sample.value.to_bits(), sample.timestamp, sample.start_timestamp)
            });
            prop_assert_eq!(samples, expected.collect::<Vec<_>>());
            for (view, histogram) in view.histograms().zip(&series.histograms) {
                prop_assert_eq!(view.timestamp(), histogram.timestamp);
                prop_assert_eq!(view.sum(), histogram.sum);
                let count = match histogram.count {
                    Some(Count::Int(count)) => count as f64,
                    Some(Count::Float(count)) => count,
                    None => 0.0,
                };
                prop_assert_eq!(view.count(), count);
                prop_assert_eq!(&Histogram::decode(view.encoded()).unwrap(), histogram);
            }
            for (view, exemplar) in view.exemplars().zip(&series.exemplars) {
                prop_assert_eq!(view.timestamp(), exemplar.timestamp);
                prop_assert_eq!(view.value(), exemplar.value);
                prop_assert_eq!(view.labels().count(), exemplar.labels.len());
            }
        }
    }

    #[test]
    fn v2_translation_round_trips(request in arbitrary::request()) {
        let (body, written) = write(&request);
        let mut translator = Translator::new();
        translator.translate(&body);
        let translated = translator.translate(&body);
        let decoded = v2::Request::decode(&translated[..]).unwrap();
        prop_assert_eq!(&decoded.symbols[0], "");
        let mut symbols = decoded.symbols.clone();
        symbols.sort();
        symbols.dedup();
        prop_assert_eq!(symbols.len(), decoded.symbols.len(), "each symbol once");
        let symbol = |symbol_ref: &u32| decoded.symbols[*symbol_ref as usize].clone();
        for (series, old) in decoded.timeseries.iter().zip(&request.timeseries) {
            let labels: Vec<String> = series.labels_refs.iter().map(symbol).collect();
            let expected: Vec<String> = old
                .labels
                .iter()
                .flat_map(|label| [label.name.clone(), label.value.clone()])
                .collect();
            prop_assert_eq!(labels, expected);
            prop_assert_eq!(&series.samples, &old.samples);
            prop_assert_eq!(&series.histograms, &old.histograms);
            let kind = request.metadata.first().map(|metadata| metadata.kind);
            prop_assert_eq!(series.metadata.as_ref().map(|metadata| metadata.kind), kind);
        }
        let accepted = accept(Version::V2, &translated, &Budget::default()).unwrap();
        let back = v1::WriteRequest::decode(&accepted.body.clone().unwrap()[..]).unwrap();
        prop_assert_eq!(&back.timeseries, &request.timeseries);
        let metadata = if request.timeseries.is_empty() { 0 } else { written.metadata };
        prop_assert_eq!(back.metadata.len() as u64, metadata);
        prop_assert_eq!(accepted.written, Written { metadata, ..written });
        prop_assert_eq!(accepted.rejected, 0);
    }

    #[test]
    fn validation_matches_decoders(
        request in arbitrary::request(),
        damage in prop::collection::vec((0.0..1.0, any::<u8>()), 0..3),
    ) {
        let mut translator = Translator::new();
        let (body, _) = write(&request);
        let translated = translator.translate(&body);
        for mut body in [body, translated] {
            for (at, byte) in &damage {
                let at = (body.len() as f64 * at) as usize;
                if let Some(old) = body.get_mut(at) {
                    *old = *byte;
                }
            }
            let checked = [Version::V1, Version::V2]
                .map(|version| check_write(version, &body, &Budget::UNLIMITED).is_ok());
            let decoded = [
                v1::WriteRequest::decode(&body[..]).is_ok(),
                v2::Request::decode(&body[..]).is_ok(),
            ];
            prop_assert_eq!(checked, decoded);
            for (version, is_good) in [Version::V1, Version::V2].into_iter().zip(checked) {
                let accepted = accept(version, &body, &Budget::UNLIMITED);
                // Invalid UTF-8 rejects only its series.
                prop_assert!(accepted.is_ok() || !is_good);
                // The accepted part is always valid.
                if let Ok(Accepted { body: Some(valid), written, .. }) = accepted {
                    let again = accept(Version::V1, &valid, &Budget::UNLIMITED).unwrap();
                    prop_assert_eq!(again, Accepted { written, ..Accepted::default() });
                }
            }
        }
    }
}

fn label(name: &str, value: &str) -> v1::Label {
    v1::Label {
        name: name.to_owned(),
        value: value.to_owned(),
    }
}

fn series(labels: &[(&str, &str)]) -> v1::TimeSeries {
    v1::TimeSeries {
        labels: labels
            .iter()
            .map(|(name, value)| label(name, value))
            .collect(),
        samples: vec![v1::Sample {
            value: 1.0,
            timestamp: 1,
            start_timestamp: 0,
        }],
        ..v1::TimeSeries::default()
    }
}

#[test]
fn series_are_repaired_or_rejected() {
    let good = series(&[("__name__", "up"), ("job", "a")]);
    let table = [
        (
            series(&[("job", "a"), ("__name__", "up")]),
            Ok(good.clone()),
        ),
        (
            series(&[("__name__", "up"), ("empty", ""), ("job", "a")]),
            Ok(good.clone()),
        ),
        (series(&[("job", "a")]), Err("has no name: {job=\"a\"}")),
        (series(&[("__name__", "")]), Err("has no name")),
        (series(&[]), Err("has no name")),
        (
            series(&[("", "a"), ("__name__", "up")]),
            Err("a label has no name"),
        ),
        (
            series(&[("__name__", "up"), ("a", "1"), ("a", "2")]),
            Err("duplicate label \"a\""),
        ),
        (
            series(&[("a", "1"), ("__name__", "up"), ("a", "2")]),
            Err("duplicate label \"a\""),
        ),
        (
            v1::TimeSeries {
                samples: Vec::new(),
                histograms: vec![Histogram {
                    schema: 99,
                    ..Histogram::default()
                }],
                ..good.clone()
            },
            Err("unknown schema"),
        ),
    ];

    for (case, expected) in table {
        let request = v1::WriteRequest {
            timeseries: vec![good.clone(), case, good.clone()],
            metadata: Vec::new(),
        };
        let accepted = accept(Version::V1, &request.encode_to_vec(), &Budget::default()).unwrap();
        let valid = v1::WriteRequest::decode(&accepted.body.unwrap()[..])
            .unwrap()
            .timeseries;
        match expected {
            Ok(right) => {
                assert_eq!(valid, [good.clone(), right, good.clone()]);
                assert_eq!((accepted.written.samples, accepted.rejected), (3, 0));
            }
            Err(message) => {
                assert_eq!(valid, [good.clone(), good.clone()]);
                let reason = accepted.reason.unwrap();
                assert!(reason.contains(message), "{reason}");
                assert_eq!(accepted.written.samples, 2);
            }
        }
    }
}

/// Protobuf allows fields in any order.
#[test]
fn labels_after_samples_are_moved_first() {
    let good = series(&[("__name__", "up"), ("job", "a")]);
    let right = v1::WriteRequest {
        timeseries: vec![good.clone()],
        metadata: Vec::new(),
    };
    let labels = v1::TimeSeries {
        samples: Vec::new(),
        ..good.clone()
    };
    let samples = v1::TimeSeries {
        labels: Vec::new(),
        ..good
    };
    let behind = [samples.encode_to_vec(), labels.encode_to_vec()].concat();
    let mut body = vec![0x0a, u8::try_from(behind.len()).unwrap()];
    body.extend(behind);
    let accepted = accept(Version::V1, &body, &Budget::default()).unwrap();
    assert_eq!(accepted.body, Some(right.encode_to_vec()));
    assert_eq!((accepted.written.samples, accepted.rejected), (1, 0));
}

#[test]
fn v2_rules_are_enforced() {
    let symbols = ["", "__name__", "up", "job", "a"]
        .map(str::to_owned)
        .to_vec();
    let sample = v1::Sample {
        value: 1.0,
        timestamp: 1,
        start_timestamp: 7,
    };
    let one = |labels_refs: &[u32]| v2::TimeSeries {
        labels_refs: labels_refs.to_vec(),
        samples: vec![sample],
        ..v2::TimeSeries::default()
    };
    let good = one(&[1, 2, 3, 4]);
    let table = [
        (one(&[3, 4, 1, 2]), None),
        (one(&[1, 2, 3]), Some("symbol reference")),
        (one(&[1, 2, 3, 5]), Some("symbol reference")),
        (one(&[3, 4]), Some("has no name")),
        (one(&[1, 2, 3, 4, 3, 2]), Some("duplicate label")),
        (
            v2::TimeSeries {
                samples: Vec::new(),
                ..good.clone()
            },
            Some("neither"),
        ),
        (
            v2::TimeSeries {
                metadata: Some(v2::Metadata {
                    kind: 1,
                    help_ref: 9,
                    unit_ref: 0,
                }),
                ..good.clone()
            },
            Some("symbol reference"),
        ),
        (
            v2::TimeSeries {
                exemplars: vec![v2::Exemplar {
                    labels_refs: vec![3],
                    ..v2::Exemplar::default()
                }],
                ..good.clone()
            },
            Some("symbol reference"),
        ),
    ];

    for (case, expected) in table {
        let request = v2::Request {
            symbols: symbols.clone(),
            timeseries: vec![good.clone(), case],
        };
        let accepted = accept(Version::V2, &request.encode_to_vec(), &Budget::default()).unwrap();
        let valid = v1::WriteRequest::decode(&accepted.body.unwrap()[..])
            .unwrap()
            .timeseries;
        let right = v1::TimeSeries {
            samples: vec![sample],
            ..series(&[("__name__", "up"), ("job", "a")])
        };
        match expected {
            None => assert_eq!(valid, [right.clone(), right]),
            Some(message) => {
                assert_eq!(valid, [right]);
                let reason = accepted.reason.unwrap();
                assert!(reason.contains(message), "{reason}");
            }
        }
    }
}

/// Prometheus sends exemplars as separate series in both versions.
#[test]
fn exemplars_are_joined_with_their_series() {
    let exemplar = |value, timestamp| v1::Exemplar {
        labels: vec![label("trace_id", "x")],
        value,
        timestamp,
    };
    let up = series(&[("__name__", "up")]);
    let bare = |timestamp| v1::TimeSeries {
        samples: Vec::new(),
        exemplars: vec![exemplar(2.0, timestamp)],
        ..up.clone()
    };
    let lonely = v1::TimeSeries {
        labels: vec![label("__name__", "lonely")],
        ..bare(1)
    };
    let request = v1::WriteRequest {
        timeseries: vec![
            bare(4),
            v1::TimeSeries {
                exemplars: vec![exemplar(1.0, 5)],
                ..up.clone()
            },
            lonely.clone(),
            bare(3),
            up.clone(),
            bare(6),
        ],
        metadata: Vec::new(),
    };

    let accepted = accept(Version::V1, &request.encode_to_vec(), &Budget::default()).unwrap();
    assert_eq!((accepted.written.exemplars, accepted.rejected), (5, 0));
    let valid = accepted.body.unwrap();
    let with = |exemplars| v1::TimeSeries {
        exemplars,
        ..up.clone()
    };
    let first = with(vec![exemplar(2.0, 3), exemplar(2.0, 4), exemplar(1.0, 5)]);
    let second = with(vec![exemplar(2.0, 6)]);
    assert_eq!(
        v1::WriteRequest::decode(&valid[..]).unwrap().timeseries,
        [first.clone(), second.clone(), lonely]
    );

    // In 2.0 every series needs a sample; those that have one round-trip.
    let translated = Translator::new().translate(&valid);
    let accepted = accept(Version::V2, &translated, &Budget::default()).unwrap();
    let back = v1::WriteRequest::decode(&accepted.body.unwrap()[..]).unwrap();
    assert_eq!(back.timeseries, [first, second]);

    // An incoming 2.0 series without samples is still accepted.
    let request = v2::Request {
        symbols: ["", "__name__", "up"].map(str::to_owned).to_vec(),
        timeseries: vec![v2::TimeSeries {
            labels_refs: vec![1, 2],
            exemplars: vec![v2::Exemplar::default()],
            ..v2::TimeSeries::default()
        }],
    };
    let accepted = accept(Version::V2, &request.encode_to_vec(), &Budget::default()).unwrap();
    assert_eq!((accepted.written.exemplars, accepted.reason), (1, None));
}

/// Prometheus accepts series with both, but never sends them.
#[test]
fn v2_separates_samples_from_histograms() {
    let both = v1::TimeSeries {
        histograms: vec![Histogram {
            count: Some(Count::Int(0)),
            ..Histogram::default()
        }],
        ..series(&[("__name__", "up")])
    };
    let request = v1::WriteRequest {
        timeseries: vec![both],
        metadata: Vec::new(),
    };
    let translated = Translator::new().translate(&request.encode_to_vec());
    let decoded = v2::Request::decode(&translated[..]).unwrap();
    let parts = decoded.timeseries.iter();
    let parts: Vec<_> = parts
        .map(|series| (series.samples.len(), series.histograms.len()))
        .collect();
    assert_eq!(parts, [(1, 0), (0, 1)]);
}

#[test]
fn empty_series_is_valid_in_v1() {
    let empty = v1::TimeSeries {
        samples: Vec::new(),
        ..series(&[("__name__", "up")])
    };
    let request = v1::WriteRequest {
        timeseries: vec![empty],
        metadata: Vec::new(),
    };
    let accepted = accept(Version::V1, &request.encode_to_vec(), &Budget::default()).unwrap();
    assert_eq!((accepted.reason, accepted.body), (None, Some(Vec::new())));
}

#[test]
fn invalid_utf8_rejects_only_its_series() {
    let request = v1::WriteRequest {
        timeseries: vec![
            series(&[("__name__", "up"), ("job", "good")]),
            series(&[("__name__", "up"), ("job", "baad")]),
        ],
        metadata: Vec::new(),
    };
    let first = request.encode_to_vec();
    let second = Translator::new().translate(&first);
    for (version, mut body) in [(Version::V1, first), (Version::V2, second)] {
        let at = body.windows(4).position(|part| part == b"baad").unwrap();
        body[at + 1] = 0xff;
        let accepted = accept(version, &body, &Budget::default()).unwrap();
        assert_eq!((accepted.written.samples, accepted.rejected), (1, 1));
        assert!(accepted.reason.unwrap().contains("not UTF-8"));
        let valid = v1::WriteRequest::decode(&accepted.body.unwrap()[..]).unwrap();
        assert_eq!(valid.timeseries, request.timeseries[..1]);
    }
}

#[test]
fn long_reasons_are_truncated() {
    let value = "é".repeat(1000);
    let request = v1::WriteRequest {
        timeseries: vec![series(&[("a", &value)])],
        metadata: Vec::new(),
    };
    let accepted = accept(Version::V1, &request.encode_to_vec(), &Budget::default()).unwrap();
    assert!(accepted.reason.unwrap().len() < 310);
}

#[test]
fn element_limit_is_enforced() {
    let bomb = [0x0a, 0x02, 0x0a, 0x00].repeat(1000);
    let budget = Budget {
        elements: 1000,
        ..Budget::default()
    };
    let error = accept(Version::V1, &bomb, &budget).unwrap_err();
    assert_eq!(error.reason(), WireErrorKind::Elements(1000));
    assert_eq!(error.field(), "timeseries");
}

#[test]
fn inconsistent_histograms_are_rejected() {
    use crate::prometheus::HistogramError;
    use crate::prometheus::messages::{BucketSpan, ZeroCount};
    let span = |offset, length| BucketSpan { offset, length };
    let good = Histogram {
        count: Some(Count::Int(3)),
        positive_spans: vec![span(-3, 2)],
        positive_deltas: vec![1, 1],
        ..Histogram::default()
    };
    let custom = Histogram {
        schema: -53,
        positive_spans: vec![span(0, 2)],
        custom_values: vec![0.5],
        ..good.clone()
    };
    let table = [
        (good.clone(), None),
        (custom.clone(), None),
        (
            Histogram {
                schema: 9,
                ..good.clone()
            },
            Some(HistogramError::Schema),
        ),
        (
            Histogram {
                count: Some(Count::Int(4)),
                ..good.clone()
            },
            Some(HistogramError::Count),
        ),
        (
            Histogram {
                count: Some(Count::Int(4)),
                sum: f64::NAN,
                ..good.clone()
            },
            None,
        ),
        (
            Histogram {
                zero_count: Some(ZeroCount::Int(1)),
                ..good.clone()
            },
            Some(HistogramError::Count),
        ),
        (
            Histogram {
                positive_deltas: vec![3],
                ..good.clone()
            },
            Some(HistogramError::Spans),
        ),
        (
            Histogram {
                positive_spans: vec![span(0, 1), span(-1, 1)],
                ..good.clone()
            },
            Some(HistogramError::Offset),
        ),
        (
            Histogram {
                positive_deltas: vec![1, -2],
                ..good.clone()
            },
            Some(HistogramError::Negative),
        ),
        (
            Histogram {
                custom_values: vec![1.0],
                ..good.clone()
            },
            Some(HistogramError::Mixed),
        ),
        (
            Histogram {
                custom_values: vec![],
                ..custom.clone()
            },
            Some(HistogramError::Bounds),
        ),
        (
            Histogram {
                custom_values: vec![2.0, 1.0],
                ..custom.clone()
            },
            Some(HistogramError::Bounds),
        ),
        (
            Histogram {
                custom_values: vec![f64::INFINITY],
                ..custom.clone()
            },
            Some(HistogramError::Bounds),
        ),
        (
            Histogram {
                zero_threshold: 0.1,
                ..custom
            },
            Some(HistogramError::Mixed),
        ),
        (
            Histogram {
                count: Some(Count::Float(1.0)),
                positive_deltas: vec![],
                positive_counts: vec![0.5, -0.5],
                ..good
            },
            Some(HistogramError::Negative),
        ),
    ];

    for (histogram, fault) in table {
        assert_eq!(
            check_histogram(&histogram.encode_to_vec()).err(),
            fault,
            "{histogram:?}"
        );
    }
    assert_eq!(check_histogram(&[0xff]), Err(HistogramError::Malformed));
}

#[test]
fn staleness_marker_bits_are_preserved() {
    let mut writer = SeriesWriter::new();
    let mut labels = Vec::new();
    label_set(&[label("__name__", "up")])
        .encode(&mut labels)
        .unwrap();
    writer.sample(&labels, f64::from_bits(STALE_NAN), 1, None);
    let translated = Translator::new().translate(&writer.take().0);
    let accepted = accept(Version::V2, &translated, &Budget::default()).unwrap();
    let request = v1::WriteRequest::decode(&accepted.body.unwrap()[..]).unwrap();
    let value = request.timeseries[0].samples[0].value;
    assert!(is_stale(value) && !is_stale(f64::NAN));
}
