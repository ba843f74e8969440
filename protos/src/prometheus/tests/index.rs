//! Checks the single pass over a 1.0 request against prost and the table-driven validator.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use super::arbitrary;
use super::requests::count_written;
use crate::otlp::Message;
use crate::prometheus::messages::v1;
use crate::prometheus::{
    Labels, NAME, SeriesIndex, SeriesSummary, Version, accept_indexed, check_write, series,
};
use crate::{Budget, WireErrorKind};

/// Float series whose labels may be unsorted, duplicated, empty, long or not ASCII.
fn careless_request() -> impl Strategy<Value = v1::WriteRequest> {
    let name = prop_oneof![9 => "[Aabé][ab]{0,2}", 1 => "a{0,1}", 1 => "a{126,129}"];
    let value = prop_oneof![9 => "[a-z]{1,40}", 2 => "[aé]{0,2}", 2 => "a{115,130}"];
    let sample = (0..3u8, any::<i64>(), 0..64u32, 0..2i64).prop_map(
        |(value, time, shift, start_timestamp)| v1::Sample {
            value: f64::from(value),
            timestamp: time >> shift,
            start_timestamp,
        },
    );
    let usually = || prop::bool::weighted(0.9);
    let one = (
        vec((name, value), 0..4),
        vec(sample, 0..3),
        usually(),
        usually(),
    );
    let one = one.prop_map(|(mut pairs, samples, is_named, is_sorted)| {
        if is_named {
            pairs.push((NAME.to_owned(), "up".to_owned()));
        }
        if is_sorted {
            pairs.sort();
        }
        let labels = pairs
            .into_iter()
            .map(|(name, value)| v1::Label { name, value });
        v1::TimeSeries {
            labels: labels.collect(),
            samples,
            ..v1::TimeSeries::default()
        }
    });
    vec(one, 1..4).prop_map(|timeseries| v1::WriteRequest {
        timeseries,
        metadata: Vec::new(),
    })
}

fn any_request() -> impl Strategy<Value = v1::WriteRequest> {
    prop_oneof![careless_request(), arbitrary::request()]
}

/// Applies the rules of the specification to a decoded float series.
fn repair(mut series: v1::TimeSeries) -> Option<v1::TimeSeries> {
    let labels = &mut series.labels;
    labels.sort_by(|a, b| a.name.cmp(&b.name));
    let has_valid_names = labels.iter().all(|label| !label.name.is_empty())
        && labels.is_sorted_by(|a, b| a.name < b.name);
    labels.retain(|label| !label.value.is_empty());
    let is_named = labels.iter().any(|label| label.name == NAME);
    (has_valid_names && is_named && !series.samples.is_empty()).then_some(series)
}

fn summarize(request: &v1::WriteRequest) -> SeriesSummary {
    let all = request.timeseries.iter();
    let samples = all.clone().flat_map(|series| &series.samples);
    let mut histograms = all.flat_map(|series| &series.histograms);
    let mut times: Vec<i64> = samples.map(|sample| sample.timestamp).collect();
    times.extend(histograms.clone().map(|histogram| histogram.timestamp));
    SeriesSummary {
        written: count_written(request),
        earliest: times.iter().copied().min(),
        latest: times.iter().copied().max(),
        has_custom_buckets: histograms.any(|histogram| histogram.schema == -53),
    }
}

fn hash_labels(series: &v1::TimeSeries) -> u64 {
    let bare = v1::TimeSeries {
        labels: series.labels.clone(),
        ..v1::TimeSeries::default()
    };
    SeriesIndex::hash_of(Labels::new(&bare.encode_to_vec()))
}

proptest! {
    #[test]
    fn accepted_series_match_the_decoded_rules(request in careless_request()) {
        let body = request.encode_to_vec();
        let (accepted, index) = accept_indexed(Version::V1, &body, &Budget::default()).unwrap();
        let expected = v1::WriteRequest {
            timeseries: request.timeseries.iter().cloned().filter_map(repair).collect(),
            metadata: Vec::new(),
        };

        prop_assert_eq!(accepted.body, (expected != request).then(|| expected.encode_to_vec()));
        prop_assert_eq!(accepted.written, count_written(&expected));
        let received = count_written(&request).items();
        prop_assert_eq!(accepted.rejected, received - accepted.written.items());
        prop_assert_eq!(index.summary, summarize(&expected));
        prop_assert_eq!(index.hashes, Vec::from_iter(expected.timeseries.iter().map(hash_labels)));
    }

    #[test]
    fn corrupt_request_is_read_as_prost_reads_it(
        request in any_request(),
        corruptions in vec((any::<Index>(), prop_oneof![any::<u8>(), 0..0x24u8]), 16),
    ) {
        let intact = request.encode_to_vec();
        for (at, byte) in corruptions {
            let mut body = intact.clone();
            match body.get_mut(at.index(intact.len() + 1)) {
                Some(old) => *old = byte,
                None => body.push(byte),
            }

            let result = accept_indexed(Version::V1, &body, &Budget::UNLIMITED);
            let error = check_write(Version::V1, &body, &Budget::UNLIMITED).err();
            prop_assert_eq!(error.is_some(), v1::WriteRequest::decode(&body[..]).is_err());
            // Invalid UTF-8 rejects only its series.
            if error.as_ref().is_none_or(|error| error.reason() != WireErrorKind::Utf8) {
                prop_assert_eq!(result.as_ref().err(), error.as_ref());
            }

            let Ok((accepted, index)) = result else { continue };
            let valid = accepted.body.unwrap_or(body);
            let decoded = v1::WriteRequest::decode(&valid[..]).unwrap();
            prop_assert_eq!(index.summary, summarize(&decoded));
            prop_assert_eq!(accepted.written, index.summary.written);
            prop_assert_eq!(index, SeriesIndex::new(&valid));
            for (view, decoded) in series(&valid).zip(&decoded.timeseries) {
                let pairs = decoded.labels.iter().map(|label| (&*label.name, &*label.value));
                prop_assert!(view.labels().iter().eq(pairs));
                prop_assert!(decoded.labels.is_sorted_by(|a, b| a.name < b.name));
                prop_assert_ne!(view.labels().get(NAME), "");
            }
        }
    }

    #[test]
    fn budget_is_enforced_exactly(request in any_request()) {
        let body = request.encode_to_vec();
        let counts = check_write(Version::V1, &body, &Budget::UNLIMITED).unwrap();
        let exact = Budget { elements: counts.elements, heap: counts.heap_estimate, depth: 3 };
        for budget in [
            exact,
            Budget { elements: exact.elements.saturating_sub(1), ..exact },
            Budget { heap: exact.heap.saturating_sub(1), ..exact },
            Budget { depth: 2, ..exact },
            Budget { depth: 1, ..exact },
        ] {
            prop_assert_eq!(
                accept_indexed(Version::V1, &body, &budget).err(),
                check_write(Version::V1, &body, &budget).err()
            );
        }
    }

    #[test]
    fn prefix_is_the_longest_that_fits(request in arbitrary::request(), items_max in 0..8u64) {
        let body = request.encode_to_vec();
        let (index, length) = SeriesIndex::of_prefix(&body, items_max);
        let (prefix, rest) = body.split_at(length);
        let items = index.summary.written.items();
        prop_assert_eq!(index.summary, summarize(&v1::WriteRequest::decode(prefix).unwrap()));
        prop_assert!(items <= items_max);
        prop_assert!(rest.is_empty() || items + series(rest).next().unwrap().items() > items_max);

        let mut joined = index.summary;
        joined.append(&SeriesIndex::new(rest).summary);
        prop_assert_eq!(joined, summarize(&request));
    }
}
