//! Stores the samples of remote write 1.0 requests by Mimir's rules, and counts them.

use std::{
    cmp::Ordering,
    collections::HashMap,
    hash::{BuildHasher, RandomState},
};

use parking_lot::Mutex;

use crate::{
    protocols::remote_write::{Series, WriteRequest},
    sink::RequestCounts,
};

/// The prefix of the targets' metric names. Series that a system adds are not counted.
pub(crate) const TARGET_PREFIX: &str = "load_";

/// The Prometheus staleness marker.
const ENDED: u64 = 0x7ff0_0000_0000_0002;

/// The newest sample of each series of the targets.
#[derive(Default)]
pub(crate) struct SeriesStorage {
    /// Whether samples are accepted in any order, as with `out_of_order_time_window`.
    accepts_late_samples: bool,
    hasher: RandomState,
    /// The timestamp and the value's bits, by the hash of the labels.
    newest: Mutex<HashMap<u64, (i64, u64)>>,
}

impl SeriesStorage {
    pub(crate) fn new(accepts_late_samples: bool) -> Self {
        Self {
            accepts_late_samples,
            ..Self::default()
        }
    }

    /// Stores the samples that are newer than the last of their series. A repeat of the last sample
    /// is ignored. Returns `None` if the request is malformed.
    pub(crate) fn append(&self, body: &[u8]) -> Option<RequestCounts> {
        let request = WriteRequest::read(body)?;
        let of_targets = |series: &&Series| {
            let name = series.label("__name__");
            name.is_some_and(|name| name.starts_with(TARGET_PREFIX))
        };
        let mut newest = self.newest.lock();
        let mut counts = RequestCounts::default();
        for series in request.series.iter().filter(of_targets) {
            let hash = self.hasher.hash_one(&series.labels);
            let (time, bits) = newest.entry(hash).or_insert((i64::MIN, 0));
            for sample in &series.samples {
                match sample.timestamp.cmp(time) {
                    Ordering::Greater => {
                        *time = sample.timestamp;
                        *bits = sample.value.to_bits();
                    }
                    Ordering::Equal if sample.value.to_bits() == *bits => continue,
                    Ordering::Less if self.accepts_late_samples => {}
                    _ => {
                        counts.rejected += 1;
                        continue;
                    }
                }
                counts.items += u64::from(!sample.value.is_nan());
                counts.ends += u64::from(sample.value.to_bits() == ENDED);
            }
        }
        Some(counts)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::protocols::{Label, remote_write::Sample};

    /// Returns the numbers of stored samples, staleness markers and rejected samples.
    fn append_series(storage: &SeriesStorage, series: &[(&str, &[(i64, f64)])]) -> (u64, u64, u64) {
        let series = series.iter().map(|(name, samples)| Series {
            labels: vec![Label {
                name: "__name__".to_owned(),
                value: (*name).to_owned(),
            }],
            samples: samples
                .iter()
                .map(|&(timestamp, value)| Sample { value, timestamp })
                .collect(),
        });
        let request = WriteRequest {
            series: series.collect(),
        };
        let body = snap::raw::Encoder::new().compress_vec(&request.encode_to_vec());
        let counts = storage.append(&body.unwrap()).unwrap();
        (counts.items, counts.ends, counts.rejected)
    }

    #[test]
    fn only_target_samples_are_counted() {
        let storage = SeriesStorage::default();
        let ended = f64::from_bits(ENDED);
        let counts = append_series(
            &storage,
            &[
                ("load_a", &[(1, 1.0), (2, f64::NAN), (3, 2.0)]),
                ("load_b", &[(1, ended)]),
                ("up", &[(1, 1.0), (2, ended)]),
            ],
        );
        assert_eq!(counts, (2, 1, 0));
        assert_eq!(storage.append(b"rubbish"), None);
    }

    #[test]
    fn late_samples_need_an_out_of_order_window() {
        for (has_window, expected) in [(false, (2, 0, 2)), (true, (3, 0, 1))] {
            let storage = SeriesStorage::new(has_window);
            let samples = [(5, 1.0), (5, 1.0), (5, 2.0), (4, 1.0), (6, 1.0)];
            assert_eq!(append_series(&storage, &[("load_a", &samples)]), expected);
        }
    }
}
