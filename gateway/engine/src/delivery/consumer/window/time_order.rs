//! Detects that merging records would put the samples of a series out of order.

use hashbrown::{HashMap, HashSet};

use crate::{
    batch::{index_cache, otlp_series},
    delivery::{
        payload_format::{PayloadFormat, Sample},
        record::StoredRecord,
    },
};

/// The newest timestamps of a request. Series are identified only once records overlap in time.
#[derive(Debug, Default)]
pub(super) struct TimeOrderCheck {
    newest_by_series: HashMap<u64, i64>,
    /// For OTLP, in nanoseconds.
    newest_by_resource: HashMap<u64, u64>,
    /// For Prometheus.
    newest: Option<i64>,
    /// For Prometheus: the series of the first `indexed_records` records.
    series: HashSet<u64>,
    indexed_records: usize,
}

impl TimeOrderCheck {
    /// Whether no sample of `next` is older than one of its series in the `merged` records. It must
    /// be called for every record but the first.
    pub(super) fn stays_ordered(
        &mut self,
        format: PayloadFormat,
        merged: &[StoredRecord],
        next: &StoredRecord,
    ) -> bool {
        if !format.has_series() {
            return true;
        }

        if self.newest_by_series.is_empty() {
            if let [first] = merged {
                self.add_time_ranges(format, first);
            }
            if self.add_time_ranges(format, next)
                || format == PayloadFormat::Prometheus && self.has_only_new_series(merged, next)
            {
                return true;
            }
            for earlier in merged {
                self.add_samples(format, earlier);
            }
        }
        self.add_samples(format, next)
    }

    /// Returns whether the record's time ranges follow those that were added before.
    fn add_time_ranges(&mut self, format: PayloadFormat, record: &StoredRecord) -> bool {
        if format == PayloadFormat::Prometheus {
            let read = || Some(index_cache::get_or_read(&record.frame)?.summary);
            let Some(summary) = index_cache::summary(&record.frame).or_else(read) else {
                return false;
            };
            let follows = summary.earliest.is_none() || summary.earliest >= self.newest;
            self.newest = self.newest.max(summary.latest);
            return follows;
        }

        let mut follows = true;
        for (resource, times) in otlp_series::time_ranges(&record.plain().unwrap_or_default()) {
            let newest = self.newest_by_resource.entry(resource).or_default();
            follows &= *times.start() >= *newest;
            *newest = (*times.end()).max(*newest);
        }
        follows
    }

    /// Whether a write request shares no series with the `merged` ones. Records of different clients
    /// or targets overlap in time, and this clears them without decompression.
    fn has_only_new_series(&mut self, merged: &[StoredRecord], next: &StoredRecord) -> bool {
        let index_of = |record: &StoredRecord| index_cache::get_or_read(&record.frame);
        for index in merged[self.indexed_records..].iter().filter_map(index_of) {
            self.series.extend(&index.hashes);
        }
        self.indexed_records = merged.len();
        index_of(next)
            .is_some_and(|index| !index.hashes.iter().any(|hash| self.series.contains(hash)))
    }

    /// Returns whether each of the record's samples follows those of its series in earlier records.
    fn add_samples(&mut self, format: PayloadFormat, record: &StoredRecord) -> bool {
        let samples = format.samples(&record.plain().unwrap_or_default());
        let follows = samples.iter().all(|sample| {
            let newest = self.newest_by_series.get(&sample.series);
            newest.is_none_or(|newest| sample.time >= *newest)
        });

        self.newest_by_series.reserve(samples.len());
        for Sample { series, time, .. } in samples {
            let newest = self.newest_by_series.entry(series).or_insert(time);
            *newest = time.max(*newest);
        }
        follows
    }
}

#[cfg(test)]
mod tests {
    use protos::{Signal, prometheus::SeriesWriter};

    use super::*;
    use crate::{
        batch::{BatchContext, Codec, OtlpFrame, RequestMetadata},
        delivery::record,
    };

    fn sample_record(format: PayloadFormat, (name, time): (u8, u32)) -> StoredRecord {
        let body = if format == PayloadFormat::Prometheus {
            let mut writer = SeriesWriter::new();
            writer.sample(&[0x0a, 3, 0x0a, 1, name], 1.0, time.into(), None);
            writer.bytes().to_vec()
        } else {
            otlp_series::tests::gauge(
                &[],
                &[("name", &name.to_string())],
                u64::from(time) * 1_000_000,
                1.0,
            )
        };

        let frame = OtlpFrame {
            codec: Codec::Snappy,
            bytes: Codec::Snappy.compress(&body),
            plain_length: body.len() as u64,
        };
        let metadata = RequestMetadata::default();
        let context = BatchContext::default();
        record::decode(&record::encode(&frame, 1, &metadata, &context)).unwrap()
    }

    #[test]
    fn late_sample_is_found_whichever_record_has_the_newer_one() {
        for (samples, is_in_order) in [
            ([(b'a', 1), (b'b', 2), (b'a', 3), (b'b', 3)], true),
            ([(b'a', 1), (b'b', 5), (b'a', 2), (b'a', 3)], true),
            ([(b'a', 1), (b'b', 5), (b'a', 6), (b'b', 4)], false),
            ([(b'a', 5), (b'b', 1), (b'b', 9), (b'b', 8)], false),
            ([(b'a', 5), (b'b', 1), (b'b', 2), (b'a', 3)], false),
            ([(b'a', 5), (b'b', 4), (b'c', 3), (b'd', 2)], true),
            ([(b'a', 5), (b'b', 4), (b'c', 6), (b'c', 2)], false),
        ] {
            for format in [
                PayloadFormat::Prometheus,
                PayloadFormat::Otlp(Signal::Metrics),
            ] {
                let records = samples.map(|sample| sample_record(format, sample));
                let mut check = TimeOrderCheck::default();
                let found = [1, 2, 3]
                    .map(|next| check.stays_ordered(format, &records[..next], &records[next]));
                assert_eq!(found, [true, true, is_in_order], "{format:?} {samples:?}");
            }
        }
    }
}
