//! Holds the samples of a scrape until they are forwarded, and encodes them one batch at a time.
//!
//! A scrape fails as a whole, so nothing is forwarded before its end. To keep that cheap, samples
//! are held without their labels, and a plain value is stored in its series' cache entry.

use protos::prometheus::{
    Labels, Parts, SeriesIndex, SeriesParts, SeriesView, SeriesWriter, series,
};

use super::{batches::BatchPlan, cache::SeriesCache};

/// The most that a series with one plain sample takes in a batch, without its labels.
const SAMPLE_BYTES: usize = 28;

/// The samples of one scrape.
#[derive(Debug, Default)]
pub(super) struct ScrapeSamples {
    /// Time of the scrape, in Unix milliseconds.
    time: i64,
    /// Series without labels, for histograms and samples with timestamps or exemplars.
    encoded: SeriesWriter,
    /// The slot of each of those series, and its offset in `encoded`.
    offsets: Vec<(u32, u32)>,
    /// The number of cache entries with a value.
    values: u64,
    /// The encoded labels and values of the report series.
    reports: Vec<(Vec<u8>, f64)>,
    /// The size of all batches, without `encoded`.
    bytes: usize,
}

impl ScrapeSamples {
    /// Discards all samples. Later ones belong to the scrape at `time`.
    pub(super) fn reset(&mut self, cache: &mut SeriesCache, time: i64) {
        if self.values > 0 {
            cache
                .entries_mut()
                .for_each(|entry| entry.has_value = false);
        }
        *self = Self {
            time,
            ..Self::default()
        };
    }

    /// The number of float and histogram samples.
    pub(super) fn items(&self) -> u64 {
        self.values + self.encoded.written().items() + self.reports.len() as u64
    }

    /// An upper bound on the size of all batches.
    pub(super) fn encoded_size(&self) -> usize {
        self.bytes + self.encoded.len()
    }

    /// The memory outside the cache, with the copy that a growing buffer needs.
    pub(super) fn memory_size(&self) -> usize {
        2 * (self.encoded.len() + size_of_val(&self.offsets[..]))
    }

    /// Adds a float sample at the time of the scrape.
    pub(super) fn add_value(&mut self, cache: &mut SeriesCache, slot: u32, value: f64) {
        self.prepare_slot(cache, slot);
        let entry = &mut cache[slot];
        entry.value = value;
        entry.has_value = true;
        self.values += 1;
    }

    /// Adds any other samples, which the caller appends to the result.
    pub(super) fn add_parts(&mut self, cache: &mut SeriesCache, slot: u32) -> SeriesParts<'_> {
        self.prepare_slot(cache, slot);
        self.begin_encoded(slot)
    }

    /// Counts a new series in the batch size. An earlier value of its slot moves to `encoded`, which
    /// keeps the samples of a series in order.
    #[inline]
    fn prepare_slot(&mut self, cache: &mut SeriesCache, slot: u32) {
        let entry = &mut cache[slot];
        self.bytes += entry.labels_len as usize + SAMPLE_BYTES;
        if std::mem::take(&mut entry.has_value) {
            self.values -= 1;
            let time = self.time;
            self.begin_encoded(slot)
                .sample(entry.value, time, None)
                .finish();
        }
    }

    fn begin_encoded(&mut self, slot: u32) -> SeriesParts<'_> {
        self.offsets.push((slot, self.encoded.len() as u32));
        self.encoded.begin(&[])
    }

    /// Adds a report series. They are in the last batch, so `up` never precedes its samples.
    pub(super) fn add_report(&mut self, labels: Vec<u8>, value: f64) {
        self.bytes += labels.len() + SAMPLE_BYTES;
        self.reports.push((labels, value));
    }

    /// Must be called after the last sample of a slot is added, and before the first batch.
    pub(super) fn sort(&mut self) {
        self.offsets.sort_unstable();
    }

    /// The encoded samples of a slot, which precede its value.
    fn encoded_parts(&self, slot: u32) -> impl Iterator<Item = SeriesView<'_>> {
        let first = self.offsets.partition_point(|(other, _)| *other < slot);
        self.offsets[first..]
            .iter()
            .take_while(move |(other, _)| *other == slot)
            .filter_map(|(_, offset)| series(&self.encoded.bytes()[*offset as usize..]).next())
    }

    /// The slots that have samples, each with an upper bound on its encoded size.
    pub(super) fn sizes(&self, cache: &SeriesCache) -> impl Iterator<Item = (u32, usize)> {
        cache.entries().filter_map(move |(slot, entry)| {
            let series_bytes = entry.labels_len as usize + SAMPLE_BYTES;
            let mut bytes = if entry.has_value { series_bytes } else { 0 };
            for parts in self.encoded_parts(slot) {
                bytes += series_bytes + parts.bytes().len();
            }
            (bytes > 0).then_some((slot, bytes))
        })
    }

    /// Adds the report series to the last batch.
    pub(super) fn plan_reports(&self, plans: &mut Vec<BatchPlan>) {
        if self.reports.is_empty() {
            return;
        }
        let mut last = plans.pop().unwrap_or_default();
        last.has_reports = true;
        for (labels, _) in &self.reports {
            last.bytes += labels.len() + SAMPLE_BYTES;
        }
        plans.push(last);
    }

    /// Writes the series of a batch, and returns their index.
    pub(super) fn write_batch(
        &self,
        cache: &SeriesCache,
        plan: &BatchPlan,
        writer: &mut SeriesWriter,
    ) -> SeriesIndex {
        let reports = if plan.has_reports {
            &self.reports[..]
        } else {
            &[]
        };
        let mut index = SeriesIndex::default();
        index.hashes.reserve_exact(plan.slots.len() + reports.len());

        let mut reader = cache.label_reader();
        for &slot in &plan.slots {
            let entry = &cache[slot];
            let labels = reader.read(slot);
            for parts in self.encoded_parts(slot) {
                writer.copy(labels, parts, Parts::ALL);
                index.add_series(entry.labels_hash, parts);
            }
            if entry.has_value {
                writer.sample(labels, entry.value, self.time, None);
                index.add_sample(entry.labels_hash, self.time, false);
            }
        }

        for (labels, value) in reports {
            writer.sample(labels, *value, self.time, None);
            index.add_sample(SeriesIndex::hash_of(Labels::new(labels)), self.time, false);
        }
        index
    }
}
