//! Converts a parsed scrape response to samples, staleness markers and the report series such as
//! `up`.
//!
//! This module does no I/O and does not read the clock.

use std::{collections::HashMap, sync::Arc};

use engine::relabel::{RelabelRules, RelabelScratch};
use protos::StateCharge;
use protos::prometheus::{
    LabelSet, MetricKind, NAME, STALE_HISTOGRAM, STALE_NAN, SeriesWriter, Written,
    exposition::{Entry, Exemplar, Sample, Series},
    to_otlp::Origin,
};
use xxhash_rust::xxh64::xxh64;

use super::{
    super::AHEAD_MILLISECONDS,
    cache::{NEVER, SeriesCache},
    classic::ClassicHistograms,
    families::{MetadataInterner, TargetMetadata},
    limits::{ExceededLimit, ScrapeError, ScrapeLimits},
    memory::FREE_GROWTH_BYTES,
    staleness_handoff::ActiveSeries,
    starts::{PendingSample, StartTimestamps},
};

/// Maximum number of samples buffered until their `_created` line arrives. A histogram needs one
/// per bucket.
const WAITING_MAX: usize = 10_000;

/// The output buffer is reserved 1/8 larger than in the previous scrape.
const GROWTH: usize = 8;

/// Settings for processing the series of a target.
#[derive(Clone, Debug)]
pub(super) struct CollectorSettings {
    /// Target labels added to each series.
    pub(super) target: Arc<[(String, String)]>,
    /// All labels of the target, including those that start with `__`, sorted.
    pub(super) discovered: Arc<[(String, String)]>,
    pub(super) honor_labels: bool,
    /// Relabel rules for scraped series. They do not apply to the report series.
    pub(super) rules: RelabelRules,
    /// Whether to forward metric metadata.
    pub(super) honor_metadata: bool,
    /// Whether to add type and unit labels.
    pub(super) type_labels: bool,
    /// Whether to convert classic histograms to native ones.
    pub(super) to_native: bool,
    /// Whether to keep the classic series after conversion.
    pub(super) keeps_classic: bool,
    /// Start time of the component in Unix milliseconds, if start timestamp zero ingestion is
    /// enabled.
    pub(super) zeros_since: Option<i64>,
    pub(super) honor_timestamps: bool,
    /// Whether series with explicit timestamps get staleness markers.
    pub(super) track_timestamps: bool,
    pub(super) limits: ScrapeLimits,
    pub(super) families: Arc<MetadataInterner>,
}

/// Processes the successive scrapes of one target.
#[derive(Debug)]
pub struct ScrapeCollector {
    settings: CollectorSettings,
    cache: SeriesCache,
    writer: SeriesWriter,
    /// Output size of the previous scrape, used to size the next buffer.
    written_bytes: usize,
    /// The memory that the last successful scrape used.
    good_memory_size: usize,
    /// The cache and, during a scrape, the output.
    pub(super) charge: StateCharge,
    /// Number of the current scrape, starting at 1.
    scrape: u32,
    /// Number of the last successful, non-empty scrape.
    good: u32,
    /// Time of the current scrape, in Unix milliseconds.
    time: i64,
    /// Time of the latest known scrape by any node, in Unix milliseconds, or zero.
    pub(super) last_scraped: i64,
    counts: ScrapeCounts,
    set: LabelSet,
    scratch: Vec<u8>,
    relabelling: RelabelScratch,
    /// Timestamp and hash of each series' last exemplar. Targets repeat exemplars in every scrape.
    exemplars: HashMap<u32, (i64, u64)>,
    /// Encoded labels of the report series, by metric name.
    reports: HashMap<&'static str, Vec<u8>>,
    known: TargetMetadata,
    /// Target labels and metadata attached to batches. Rebuilt when either changes.
    origin: Option<Arc<Origin>>,
    classic: ClassicHistograms,
    /// Prometheus converts classic gauge histograms only in the protobuf format.
    pub(super) converts_gauge_histograms: bool,
    /// Cache index of the most recent native histogram.
    native: Option<u32>,
    starts: StartTimestamps,
    /// Series handed off by the target's previous owner, kept until the next scrape shows which
    /// still exist.
    inherited: Vec<ActiveSeries>,
}

/// Statistics of one scrape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ScrapeCounts {
    /// Bytes of the response that were read.
    pub(super) bytes: u64,
    /// Samples that the target exposed.
    pub(super) scraped: u64,
    /// Samples left after relabeling, whether or not they are forwarded.
    pub(super) relabelled: u64,
    /// Series that were not in the last successful scrape.
    pub(super) added: u64,
    /// Samples dropped as duplicates.
    pub(super) duplicate: u64,
    /// Samples dropped because their timestamp is too far in the future.
    pub(super) ahead: u64,
    /// Exemplars dropped as out of order.
    pub(super) old_exemplars: u64,
}

/// Values for the report series.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ScrapeReport {
    pub(super) is_up: bool,
    pub(super) seconds: f64,
    /// Set if `extra_metrics` is enabled.
    pub(super) extra: Option<ExtraMetrics>,
}

/// Values for the `extra_metrics` series.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ExtraMetrics {
    pub(super) timeout_seconds: f64,
    pub(super) sample_limit: u64,
    /// Size of the response, or -1 if it exceeded the limit.
    pub(super) body_bytes: f64,
}

impl ScrapeCollector {
    pub(super) fn new(settings: CollectorSettings) -> Self {
        Self {
            settings,
            cache: SeriesCache::default(),
            writer: SeriesWriter::new(),
            written_bytes: 0,
            good_memory_size: 0,
            charge: StateCharge::default(),
            scrape: 0,
            good: 0,
            time: 0,
            last_scraped: 0,
            counts: ScrapeCounts::default(),
            set: LabelSet::new(),
            scratch: Vec::new(),
            relabelling: RelabelScratch::default(),
            exemplars: HashMap::new(),
            reports: HashMap::new(),
            known: TargetMetadata::default(),
            origin: None,
            classic: ClassicHistograms::default(),
            converts_gauge_histograms: false,
            native: None,
            starts: StartTimestamps::default(),
            inherited: Vec::new(),
        }
    }

    /// Takes over the active series from the target's previous owner.
    pub(super) fn inherit(&mut self, series: Vec<ActiveSeries>) {
        self.inherited.extend(series);
    }

    /// Returns the active series, for the target's next owner.
    pub(super) fn hand_off(&mut self) -> Vec<ActiveSeries> {
        self.cache.wake();
        // Deduplicate inherited series against those scraped here.
        let mut left = self.cache.revive(std::mem::take(&mut self.inherited));
        left.extend(self.cache.live());
        left
    }

    /// Whether `settings` produce the same series labels as the current ones.
    pub(super) fn writes_as(&self, settings: &CollectorSettings) -> bool {
        let key = |settings: &CollectorSettings| {
            (
                settings.honor_labels,
                settings.type_labels,
                settings.to_native,
                settings.target.clone(),
                settings.rules.clone(),
            )
        };
        key(&self.settings) == key(settings)
    }

    /// Continues with new settings.
    pub(super) fn resume(mut self, settings: CollectorSettings) -> Self {
        if !settings.limits.bound_labels_as(&self.settings.limits) {
            // Cached labels must be validated again, but their series still need staleness markers.
            let mut collector = Self::new(settings);
            collector.inherit(self.hand_off());
            collector.last_scraped = self.last_scraped;
            return collector;
        }
        self.settings = settings;
        self.origin = None;
        self
    }

    /// The target's labels and metric metadata.
    pub(super) fn origin(&mut self) -> Arc<Origin> {
        let origin = self.origin.get_or_insert_with(|| {
            Arc::new(Origin {
                labels: self.settings.discovered.clone(),
                families: self.known.share(&self.settings.families),
            })
        });
        origin.clone()
    }

    /// Begins a scrape.
    pub(super) fn begin(&mut self, time: i64) {
        self.scrape += 1;
        self.time = time;
        self.last_scraped = time;
        self.counts = ScrapeCounts::default();
        self.cache.rewind();
        self.known.rewind();
        self.classic.end();
        self.native = None;
        self.starts.waiting.clear();
        self.writer.take();
        self.writer
            .reserve(self.written_bytes + self.written_bytes / GROWTH);
    }

    /// Counts response bytes, and returns the total so far.
    pub(super) fn count_bytes(&mut self, bytes: usize) -> u64 {
        self.counts.bytes += bytes as u64;
        self.counts.bytes
    }

    /// The series that is likely to come next.
    pub(super) fn expected(&self) -> &[u8] {
        self.cache.expected()
    }

    /// Processes one parsed entry of the response.
    ///
    /// # Errors
    /// Fails if a limit is exceeded or a series has duplicate label names.
    pub(super) fn add_entry(&mut self, entry: &Entry<'_>) -> Result<(), ScrapeError> {
        match entry {
            Entry::Sample(sample) => self.sample(sample),
            Entry::Histogram(histogram) => self.histogram(histogram),
            Entry::Help { .. } | Entry::Kind { .. } | Entry::Unit { .. } => {
                if self.known.add_entry(entry) {
                    self.origin = None;
                }
                self.end_classic()?;
                self.release(None);
                Ok(())
            }
        }
    }

    fn sample(&mut self, sample: &Sample<'_>) -> Result<(), ScrapeError> {
        if sample.is_created && self.settings.zeros_since.is_some() {
            let start = Some((sample.value * 1000.0) as i64);
            self.classic.set_start(start);
            self.release(start);
            return Ok(());
        }

        self.counts.scraped += 1;
        let slot = self.locate(sample.series)?;
        if self.settings.to_native && self.gather(slot, sample)? {
            // The histogram is counted once, as a whole.
            self.counts.scraped -= 1;
            return Ok(());
        }
        let Some(time) = self.admit(slot, sample.timestamp)? else {
            return Ok(());
        };

        let exemplar = sample
            .exemplar
            .and_then(|exemplar| self.encode(exemplar, time));
        let exemplar = exemplar.filter(|exemplar| self.is_new(slot, exemplar));

        let waits = self.settings.zeros_since.is_some() && sample.start.is_none();
        if waits && self.known.kind().has_start() {
            // The `_created` line follows the samples it applies to. A counter has only one sample.
            let is_alone = self.known.kind() == MetricKind::Counter;
            if is_alone || self.starts.waiting.len() >= WAITING_MAX {
                self.release(None);
            }
            self.starts.waiting.push(PendingSample {
                slot,
                value: sample.value,
                time,
                exemplar,
            });
            return Ok(());
        }
        self.write(slot, sample.value, time, sample.start, exemplar.as_ref());
        Ok(())
    }

    /// Writes the buffered samples with the start timestamp `start`, in Unix milliseconds.
    fn release(&mut self, start: Option<i64>) {
        for waiting in std::mem::take(&mut self.starts.waiting) {
            let PendingSample {
                slot,
                value,
                time,
                exemplar,
            } = waiting;
            self.write(slot, value, time, start, exemplar.as_ref());
        }
    }

    fn write(
        &mut self,
        slot: u32,
        value: f64,
        time: i64,
        start: Option<i64>,
        exemplar: Option<&EncodedExemplar>,
    ) {
        let zero = self.zero(slot, start, time);
        let entry = *self.cache.entry(slot);
        let labels = self.cache.labels(&entry);
        if zero.is_none() && exemplar.is_none() {
            return self.writer.sample(labels, value, time, start);
        }
        let mut parts = self.writer.begin(labels);
        if let Some(zero) = zero {
            parts = parts.sample(0.0, zero, None);
        }
        parts = parts.sample(value, time, start);
        if let Some(exemplar) = exemplar {
            let at = exemplar.time.unwrap_or(time);
            parts = parts.exemplar(&exemplar.labels, exemplar.value, at);
        }
        parts.finish();
    }

    /// Returns the timestamp of the zero sample to insert before a sample, if any.
    fn zero(&mut self, slot: u32, start: Option<i64>, time: i64) -> Option<i64> {
        let start = start?;
        let since = self.settings.zeros_since?;
        self.starts
            .begins(slot, start, time, since)
            .then_some(start)
    }

    /// Returns the cache index of a series, inserting it if it is new.
    fn locate(&mut self, series: Series<'_>) -> Result<u32, ScrapeError> {
        match self.cache.find(series.raw()) {
            Some(slot) => Ok(slot),
            None => self.add(series),
        }
    }

    /// Returns the timestamp to write a sample with, or `None` to drop it.
    fn admit(&mut self, slot: u32, timestamp: Option<i64>) -> Result<Option<i64>, ScrapeError> {
        let entry = self.cache.entry(slot);
        if entry.is_dropped() {
            entry.seen = self.scrape;
            // A dropped series needs no staleness marker.
            entry.stamped = true;
            return Ok(None);
        }

        self.counts.relabelled += 1;
        let timestamp = timestamp.filter(|_| self.settings.honor_timestamps);
        let time = timestamp.unwrap_or(self.time);
        let entry = self.cache.entry(slot);
        let is_again = entry.seen == self.scrape && !entry.stamped && timestamp.is_none();
        if is_again {
            self.counts.duplicate += 1;
            return Ok(None);
        }
        if time > self.time + AHEAD_MILLISECONDS {
            self.counts.ahead += 1;
            return Ok(None);
        }

        if entry.seen == NEVER || entry.seen < self.good {
            self.counts.added += 1;
        }
        entry.seen = self.scrape;
        entry.stamped = timestamp.is_some() && !self.settings.track_timestamps;

        let ScrapeCounts {
            relabelled,
            duplicate,
            ahead,
            ..
        } = self.counts;
        let limit = self.settings.limits.samples;
        if limit > 0 && relabelled - duplicate - ahead > limit {
            return Err(ScrapeError::over(
                ExceededLimit::Samples,
                format!("sample limit exceeded: sample_limit = {limit}"),
            ));
        }
        Ok(Some(time))
    }

    /// Encodes the labels of a new series and caches them.
    fn add(&mut self, series: Series<'_>) -> Result<u32, ScrapeError> {
        self.read_labels(series)?;
        self.encode_labels()?;
        Ok(self.cache.insert(series.raw(), &self.scratch)?)
    }

    /// Parses the labels of a series into `self.set`.
    fn read_labels(&mut self, series: Series<'_>) -> Result<(), ScrapeError> {
        series.labels(&mut self.set).map_err(|problem| {
            let raw = String::from_utf8_lossy(series.raw());
            ScrapeError::from(format!("{problem} in {:.100}", raw))
        })
    }

    /// Adds target and metadata labels to `self.set`, relabels it, and encodes it to
    /// `self.scratch`, which stays empty if the series is dropped.
    fn encode_labels(&mut self) -> Result<(), ScrapeError> {
        if self.settings.type_labels {
            self.known.label(&mut self.set);
        }
        merge_target_labels(
            &mut self.set,
            &self.settings.target,
            self.settings.honor_labels,
        );
        self.scratch.clear();
        let rules = &self.settings.rules;
        let survives = rules.apply(&mut self.set, &mut self.relabelling);
        if !survives || self.set.iter().all(|(_, value)| value.is_empty()) {
            return Ok(());
        }
        self.settings.limits.check(&self.set)?;
        let encoded = self.set.encode(&mut self.scratch);
        encoded.map_err(|duplicate| ScrapeError::from(duplicate.to_string()))
    }

    fn encode(&mut self, exemplar: Exemplar<'_>, time: i64) -> Option<EncodedExemplar> {
        exemplar.labels(&mut self.set).ok()?;
        let mut labels = Vec::new();
        self.set.encode(&mut labels).ok()?;
        let is_late = exemplar
            .timestamp
            .is_some_and(|at| at > time + AHEAD_MILLISECONDS);
        (!is_late).then_some(EncodedExemplar {
            labels,
            value: exemplar.value,
            time: exemplar.timestamp,
        })
    }

    /// Whether an exemplar is newer than the series' last one or, if it has no timestamp, differs
    /// from it.
    fn is_new(&mut self, slot: u32, exemplar: &EncodedExemplar) -> bool {
        let hash = xxh64(&exemplar.labels, exemplar.value.to_bits());
        let last = self.exemplars.get(&slot).copied();
        let is_old = matches!((last, exemplar.time), (Some((last, _)), Some(time)) if time < last);
        self.counts.old_exemplars += u64::from(is_old);
        let is_new = match (last, exemplar.time) {
            (None, _) => true,
            (Some((last, _)), Some(time)) => time > last,
            (Some((_, last)), None) => hash != last,
        };
        if is_new {
            let time = exemplar.time.or(last.map(|(time, _)| time));
            self.exemplars
                .insert(slot, (time.unwrap_or(i64::MIN), hash));
        }
        is_new
    }

    /// Finishes a successful scrape, and writes staleness markers for the series that disappeared.
    ///
    /// # Errors
    /// Fails if the final entries exceed a limit, which fails the scrape.
    pub(super) fn succeed(&mut self) -> Result<ScrapeCounts, ScrapeError> {
        self.end_classic()?;
        self.release(None);
        let scrape = self.scrape;
        self.end(|seen| seen != scrape);
        for entry in self.cache.entries() {
            if entry.seen == scrape {
                entry.live = !entry.stamped;
            }
        }
        if self.counts.scraped > 0 {
            self.good = scrape;
        }
        if let Some(moved) = self.cache.forget(scrape) {
            // Forgetting exemplars at worst sends one twice.
            self.exemplars.clear();
            self.classic.relocate(&moved);
            self.starts.relocate(&moved);
        }
        if self.settings.honor_metadata {
            self.known.write(&mut self.writer);
        }
        self.good_memory_size = self.memory_size();
        Ok(self.counts)
    }

    /// Finishes a failed scrape: discards its samples and marks all series stale.
    pub(super) fn fail(&mut self) -> ScrapeCounts {
        self.writer.take();
        self.end(|_| true);
        // Only a successful scrape compacts the cache, so failing ones would grow it indefinitely.
        if self.memory_size() > self.good_memory_size + FREE_GROWTH_BYTES / 2 {
            self.cache = SeriesCache::default();
            self.exemplars = HashMap::new();
            self.classic = ClassicHistograms::default();
            self.starts = StartTimestamps::default();
        }
        self.counts
    }

    /// Merges inherited series into the cache, and marks those that were never scraped here as
    /// stale.
    fn settle_inheritance(&mut self) {
        let inherited = std::mem::take(&mut self.inherited);
        if inherited.is_empty() {
            return;
        }
        for series in self.cache.revive(inherited) {
            write_end(
                &mut self.writer,
                &series.labels,
                series.histogram,
                self.time,
            );
        }
    }

    /// Writes staleness markers for the active series that `is_gone` selects by their last scrape
    /// number.
    fn end(&mut self, is_gone: impl Fn(u32) -> bool) {
        self.settle_inheritance();
        let mut ended = Vec::new();
        for entry in self.cache.entries() {
            if entry.live && is_gone(entry.seen) {
                entry.live = false;
                ended.push(*entry);
            }
        }
        for entry in ended {
            let labels = self.cache.labels(&entry);
            write_end(&mut self.writer, labels, entry.histogram, self.time);
        }
    }

    /// Writes the report series, such as `up`.
    pub(super) fn report(&mut self, report: &ScrapeReport, counts: &ScrapeCounts) {
        let mut series = vec![
            ("up", f64::from(u8::from(report.is_up))),
            ("scrape_duration_seconds", report.seconds),
            ("scrape_samples_scraped", counts.scraped as f64),
            (
                "scrape_samples_post_metric_relabeling",
                counts.relabelled as f64,
            ),
            ("scrape_series_added", counts.added as f64),
        ];
        if let Some(extra) = &report.extra {
            series.push(("scrape_timeout_seconds", extra.timeout_seconds));
            series.push(("scrape_sample_limit", extra.sample_limit as f64));
            series.push(("scrape_body_size_bytes", extra.body_bytes));
        }
        for (name, value) in series {
            self.write_report(name, value);
        }
    }

    /// Marks all series stale because the target was removed.
    pub(super) fn leave(&mut self, time: i64) -> (Vec<u8>, Written) {
        self.begin(time);
        self.end(|_| true);
        let mut names: Vec<&'static str> = self.reports.keys().copied().collect();
        names.sort_unstable();
        for name in names {
            self.write_report(name, f64::from_bits(STALE_NAN));
        }
        self.writer.take()
    }

    /// Size of the output so far, in bytes.
    pub(super) fn written_bytes(&self) -> usize {
        self.writer.len()
    }

    /// The memory of the cached series and the output so far.
    pub(super) fn memory_size(&self) -> usize {
        self.cache.memory_size() + self.writer.len()
    }

    pub(super) fn good_memory_size(&self) -> usize {
        self.good_memory_size
    }

    /// Takes the output as a remote write request. This is the last call of a scrape.
    pub(super) fn written(&mut self) -> (Vec<u8>, Written) {
        self.cache.rest();
        self.charge.set(self.cache.resting_size());
        self.written_bytes = self.writer.len();
        self.writer.take()
    }

    fn write_report(&mut self, name: &'static str, value: f64) {
        if !self.reports.contains_key(name) {
            self.set.clear();
            for (label, value) in self.settings.target.iter() {
                self.set.push(label, value);
            }
            self.set.set(NAME, name);
            let mut labels = Vec::new();
            // Target labels have no duplicates, so this cannot fail.
            let _ = self.set.encode(&mut labels);
            self.reports.insert(name, labels);
        }
        if let Some(labels) = self.reports.get(name) {
            self.writer.sample(labels, value, self.time, None);
        }
    }
}

/// Writes a staleness marker.
fn write_end(writer: &mut SeriesWriter, labels: &[u8], is_histogram: bool, time: i64) {
    if !is_histogram {
        writer.sample(labels, f64::from_bits(STALE_NAN), time, None)
    } else {
        writer
            .begin(labels)
            .histogram(&STALE_HISTOGRAM, time, None)
            .finish()
    }
}

/// An exemplar with encoded labels.
#[derive(Clone, Debug)]
pub(super) struct EncodedExemplar {
    labels: Vec<u8>,
    value: f64,
    time: Option<i64>,
}

/// Adds target labels to a series. On a conflict, the series' label wins if `honor_labels` is set,
/// and is otherwise renamed to `exported_<name>`.
fn merge_target_labels(set: &mut LabelSet, target: &[(String, String)], honor_labels: bool) {
    let mut exported: Vec<(String, String)> = Vec::new();
    for (name, value) in target {
        if honor_labels {
            if !set.contains(name) {
                set.push(name, value);
            }
            continue;
        }
        let own = set.get(name);
        if !own.is_empty() {
            exported.push((name.clone(), own.to_owned()));
        }
        set.set(name, value);
    }
    exported.sort_by_key(|(name, _)| name.len());
    for (name, value) in exported {
        let mut name = format!("exported_{name}");
        while !set.get(&name).is_empty() {
            name.insert_str(0, "exported_");
        }
        set.set(&name, &value);
    }
}

mod histogram;
#[cfg(test)]
mod tests;
