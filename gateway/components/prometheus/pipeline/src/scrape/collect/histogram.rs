//! Handles native histograms, and classic histograms that are converted to native ones.

use protos::prometheus::{
    MetricKind, NAME,
    exposition::{Histogram, Sample, Series},
};

use super::super::{
    classic::{HistogramRole, PendingHistogram},
    limits::ScrapeError,
};
use super::{EncodedExemplar, ScrapeCollector};

/// First byte of the cache key of a converted histogram. It is invalid in UTF-8, so it cannot
/// collide with a scraped series.
const GATHERED: u8 = 0xfe;

impl ScrapeCollector {
    pub(super) fn histogram(&mut self, histogram: &Histogram<'_>) -> Result<(), ScrapeError> {
        self.end_classic()?;
        self.release(None);
        self.counts.scraped += 1;
        let slot = self.locate(histogram.series)?;
        self.native = Some(slot);
        let Some(time) = self.admit(slot, histogram.timestamp)? else {
            return Ok(());
        };
        let mut fresh = Vec::new();
        for exemplar in histogram.exemplars.clone() {
            fresh.extend(self.encode(exemplar, time));
        }
        self.write_histogram(slot, histogram.encoded, time, histogram.start, fresh)
    }

    fn write_histogram(
        &mut self,
        slot: u32,
        encoded: &[u8],
        time: i64,
        start: Option<i64>,
        mut exemplars: Vec<EncodedExemplar>,
    ) -> Result<(), ScrapeError> {
        let fit = self.settings.limits.fit(encoded)?;
        let encoded = fit.as_deref().unwrap_or(encoded);
        // Backends accept exemplars only in timestamp order.
        exemplars.sort_by_key(|exemplar| exemplar.time);
        exemplars.retain(|exemplar| self.is_new(slot, exemplar));
        let zero = self.zero(slot, start, time);
        self.cache[slot].histogram = true;
        let mut parts = self.samples.add_parts(&mut self.cache, slot);
        if let Some(zero) = zero {
            let empty = protos::prometheus::without_observations(encoded);
            parts = parts.histogram(&empty, zero, None);
        }
        parts = parts.histogram(encoded, time, start);
        for exemplar in &exemplars {
            let time = exemplar.time.unwrap_or(time);
            parts = parts.exemplar(&exemplar.labels, exemplar.value, time);
        }
        parts.finish();
        Ok(())
    }

    /// Adds a sample to the classic histogram being converted. Returns `false` if it is not part of
    /// one, or must also be written as a classic series.
    pub(super) fn gather(&mut self, slot: u32, sample: &Sample<'_>) -> Result<bool, ScrapeError> {
        let kind = self.known.kind();
        let is_histogram = kind == MetricKind::Histogram
            || kind == MetricKind::GaugeHistogram && self.converts_gauge_histograms;
        let part = match (is_histogram, self.classic.part(slot)) {
            (true, Some(part)) => part,
            (true, None) => {
                let part = self.part_of(sample.series)?;
                self.classic.set(slot, part);
                part
            }
            _ => None,
        };
        let part = part.filter(|(histogram, _)| !self.is_native(*histogram));
        let Some(part) = part else {
            self.end_classic()?;
            return Ok(false);
        };

        let time = self.time;
        let exemplar = sample
            .exemplar
            .and_then(|exemplar| self.encode(exemplar, time));
        let keeps = self.settings.keeps_classic;
        if !keeps {
            let entry = &mut self.cache[slot];
            entry.seen = self.scrape;
            // Only the converted histogram gets a staleness marker.
            entry.stamped = true;
        }

        let ended = self
            .classic
            .add(part, sample.value, sample.timestamp, exemplar);
        self.classic.set_start(sample.start);
        if let Some(ended) = ended {
            self.write_gathered(ended)?;
        }
        Ok(!keeps)
    }

    /// Returns the histogram that a series belongs to, and its role in it.
    fn part_of(&mut self, series: Series<'_>) -> Result<Option<(u32, HistogramRole)>, ScrapeError> {
        self.read_labels(series)?;
        let family = self.known.name();
        let Some(part) = HistogramRole::from_series(self.set.get(NAME), family, self.set.get("le"))
        else {
            return Ok(None);
        };
        self.set.set(NAME, family);
        self.set.remove("le");
        self.encode_labels()?;
        let mut key = Vec::with_capacity(1 + self.scratch.len());
        key.push(GATHERED);
        key.extend_from_slice(&self.scratch);
        let slot = match self.cache.look_up(&key) {
            Some(slot) => slot,
            None => self.cache.insert(&key, &self.scratch),
        };
        Ok(Some((slot, part)))
    }

    /// Whether the target has just exposed the same histogram in native form.
    fn is_native(&self, slot: u32) -> bool {
        self.native
            .is_some_and(|native| self.cache[native].labels_hash == self.cache[slot].labels_hash)
    }

    /// Writes the histogram that is being converted.
    pub(super) fn end_classic(&mut self) -> Result<(), ScrapeError> {
        match self.classic.end() {
            Some(gathered) => self.write_gathered(gathered),
            None => Ok(()),
        }
    }

    fn write_gathered(&mut self, mut gathered: PendingHistogram) -> Result<(), ScrapeError> {
        let mut encoded = Vec::new();
        if !gathered.encode(&mut encoded) {
            // Drop a histogram with inconsistent series.
            return Ok(());
        }
        self.counts.scraped += 1;
        let slot = gathered.slot;
        match self.admit(slot, gathered.timestamp)? {
            Some(time) => {
                self.write_histogram(slot, &encoded, time, gathered.start, gathered.exemplars)
            }
            None => Ok(()),
        }
    }
}
