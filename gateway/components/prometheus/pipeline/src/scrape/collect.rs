//! Converts a parsed scrape response to samples, staleness markers and the report series such as
//! `up`.
//!
//! This module does no I/O and does not read the clock.

use std::{cell::Cell, collections::HashMap, sync::Arc};

use bytes::Bytes;
use engine::{
    batch::PrometheusPayload,
    relabel::{RelabelRules, RelabelScratch},
};
use protos::prometheus::{
    LabelSet, MetricKind, NAME, STALE_HISTOGRAM, STALE_NAN, SeriesWriter,
    exposition::{Entry, Exemplar, Parser, Sample, Series},
    to_otlp::Origin,
};
use support::scrape::memory::TargetMemory;
use xxhash_rust::xxh64::xxh64;

use super::{
    super::AHEAD_MILLISECONDS,
    batches::{self, BatchPlan},
    cache::{NEVER, SeriesCache},
    classic::ClassicHistograms,
    families::{MetadataInterner, TargetMetadata},
    limits::{ExceededLimit, ScrapeError, ScrapeLimits},
    samples::ScrapeSamples,
    staleness_handoff::{self, ActiveSeries},
    starts::{PendingSample, StartTimestamps},
};

/// Maximum number of samples buffered until their `_created` line arrives. A histogram needs one
/// per bucket.
const WAITING_MAX: usize = 10_000;

/// A failed scrape may leave this much more in the cache than the last successful one.
const FAILED_GROWTH_BYTES: usize = 8 << 10;

/// The report series. The last three are those of `extra_metrics`.
const REPORT_NAMES: [&str; 8] = [
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
    "scrape_timeout_seconds",
    "scrape_sample_limit",
    "scrape_body_size_bytes",
];

/// Settings for processing the series of a target.
#[derive(Clone, Debug)]
pub(super) struct CollectorSettings {
    /// Target labels added to each series.
    pub(super) target: Arc<[(String, String)]>,
    /// The sorted labels from which a conversion to OTLP derives the resource.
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
    samples: ScrapeSamples,
    /// The size of the cache after the last successful scrape.
    good_cache_size: usize,
    pub(super) memory: TargetMemory,
    /// Whether the current scrape has succeeded.
    pub(super) is_up: bool,
    /// Whether the current scrape was forwarded before its result was reported.
    pub(super) is_forwarded: bool,
    /// Whether the current scrape has failed, and neither `up` nor staleness markers are forwarded.
    pub(super) is_discarded: bool,
    pub(super) failure: Option<SharedFailure>,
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
    /// How many of [`REPORT_NAMES`] have been written.
    reported: usize,
    known: TargetMetadata,
    /// Target labels and metadata attached to batches. Rebuilt when either changes.
    origin: Option<Arc<Origin>>,
    classic: ClassicHistograms,
    /// Prometheus converts classic gauge histograms only in the protobuf format.
    pub(super) converts_gauge_histograms: bool,
    /// Cache index of the most recent native histogram.
    native: Option<u32>,
    starts: StartTimestamps,
}

/// A failed scrape of a target that other cluster members can take over.
#[derive(Clone, Copy, Debug)]
pub(super) struct SharedFailure {
    pub(super) started: tokio::time::Instant,
    /// Whether the scrape before it succeeded.
    pub(super) was_up: bool,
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
            cache: SeriesCache::new(),
            samples: ScrapeSamples::default(),
            good_cache_size: 0,
            memory: TargetMemory::default(),
            is_up: false,
            is_forwarded: false,
            is_discarded: false,
            failure: None,
            scrape: 0,
            good: 0,
            time: 0,
            last_scraped: 0,
            counts: ScrapeCounts::default(),
            set: LabelSet::new(),
            scratch: Vec::new(),
            relabelling: RelabelScratch::default(),
            exemplars: HashMap::new(),
            reported: 0,
            known: TargetMetadata::default(),
            origin: None,
            classic: ClassicHistograms::default(),
            converts_gauge_histograms: false,
            native: None,
            starts: StartTimestamps::default(),
        }
    }

    /// Takes over the active series from the target's previous owner.
    pub(super) fn inherit(&mut self, series: Vec<ActiveSeries>) {
        if series.is_empty() {
            return;
        }
        for series in series {
            let slot = self.cache.insert(&[], &series.labels);
            self.cache[slot].live = true;
            self.cache[slot].histogram = series.histogram;
        }
        self.cache.shrink();
    }

    /// Returns the active series for the target's next owner, or none if there are too many.
    pub(super) fn hand_off(&self) -> Vec<ActiveSeries> {
        let slots = self.cache.find_ended(None);
        let bytes: usize = slots
            .iter()
            .map(|slot| self.cache[*slot].labels_len as usize)
            .sum();
        if bytes > staleness_handoff::BYTES_MAX {
            return Vec::new();
        }
        let mut labels = self.cache.label_reader();
        let series = slots.into_iter().map(|slot| ActiveSeries {
            labels: Bytes::copy_from_slice(labels.read(slot)),
            histogram: self.cache[slot].histogram,
        });
        series.collect()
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
    pub(super) fn resume(&mut self, settings: CollectorSettings) {
        if !settings.limits.bound_labels_as(&self.settings.limits) {
            self.cache.invalidate();
        }
        self.settings = settings;
        // Without an origin, the metadata would be charged as new.
        self.origin = None;
        self.origin();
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
        self.is_forwarded = false;
        self.is_discarded = false;
        self.is_up = false;
        self.samples.reset(&mut self.cache, time);
    }

    /// Counts response bytes, and returns the total so far.
    pub(super) fn count_bytes(&mut self, bytes: usize) -> u64 {
        self.counts.bytes += bytes as u64;
        self.counts.bytes
    }

    /// Processes the parser's next entry. Returns `false` if it has none.
    ///
    /// # Errors
    /// Fails if the response is invalid or exceeds a limit.
    pub(super) fn add_next(&mut self, parser: &mut Parser) -> Result<bool, ScrapeError> {
        let length = self.cache.expected_len();
        let has_matched = Cell::new(false);
        let entry = parser.next_matching(length, |raw| {
            has_matched.set(self.cache.is_expected(raw));
            has_matched.get()
        });
        match entry {
            Ok(Some(Entry::Sample(sample))) => {
                // The match can be a prefix of the series, as `a` is of `a {b="c"}`.
                let is_expected = has_matched.get() && sample.series.raw().len() == length;
                self.sample(&sample, is_expected).map(|()| true)
            }
            Ok(Some(entry)) => self.add_entry(&entry).map(|()| true),
            Ok(None) => Ok(false),
            Err(error) => Err(error.to_string().into()),
        }
    }

    fn add_entry(&mut self, entry: &Entry<'_>) -> Result<(), ScrapeError> {
        match entry {
            Entry::Sample(sample) => self.sample(sample, false),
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

    /// `is_expected` is set if the series is known to be the one that the cache expects.
    fn sample(&mut self, sample: &Sample<'_>, is_expected: bool) -> Result<(), ScrapeError> {
        if sample.is_created && self.settings.zeros_since.is_some() {
            let start = Some((sample.value * 1000.0) as i64);
            self.classic.set_start(start);
            self.release(start);
            return Ok(());
        }

        self.counts.scraped += 1;
        let slot = if is_expected {
            self.cache.advance()
        } else {
            self.locate(sample.series)?
        };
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
        if time == self.time && start.is_none() && exemplar.is_none() {
            return self.samples.add_value(&mut self.cache, slot, value);
        }
        let zero = self.zero(slot, start, time);
        let mut parts = self.samples.add_parts(&mut self.cache, slot);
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
        let entry = &mut self.cache[slot];
        if entry.is_dropped() {
            entry.seen = self.scrape;
            // A dropped series needs no staleness marker.
            entry.stamped = true;
            return Ok(None);
        }

        self.counts.relabelled += 1;
        let timestamp = timestamp.filter(|_| self.settings.honor_timestamps);
        let time = timestamp.unwrap_or(self.time);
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
        let slot = self.cache.insert(series.raw(), &self.scratch);
        self.cache.follow(slot);
        Ok(slot)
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
        self.is_up = true;
        self.mark_stale();
        Ok(self.counts)
    }

    /// Finishes a failed scrape: discards its samples and marks all series stale.
    pub(super) fn fail(&mut self) -> ScrapeCounts {
        self.is_up = false;
        self.samples.reset(&mut self.cache, self.time);
        self.mark_stale();
        self.counts
    }

    /// Adds staleness markers, which are the last samples of a scrape.
    fn mark_stale(&mut self) {
        self.cache.shrink();
        for slot in self.cache.find_ended(self.is_up.then_some(self.scrape)) {
            if self.cache[slot].histogram {
                let parts = self.samples.add_parts(&mut self.cache, slot);
                parts.histogram(&STALE_HISTOGRAM, self.time, None).finish();
            } else {
                self.samples
                    .add_value(&mut self.cache, slot, f64::from_bits(STALE_NAN));
            }
        }
        self.samples.sort();
    }

    /// Adds the report series, such as `up`.
    pub(super) fn report(&mut self, report: &ScrapeReport, counts: &ScrapeCounts) {
        let mut values = vec![
            f64::from(u8::from(report.is_up)),
            report.seconds,
            counts.scraped as f64,
            counts.relabelled as f64,
            counts.added as f64,
        ];
        if let Some(extra) = &report.extra {
            values.extend([
                extra.timeout_seconds,
                extra.sample_limit as f64,
                extra.body_bytes,
            ]);
        }
        self.add_reports(&values);
    }

    /// Marks all series stale because the target was removed.
    pub(super) fn leave(&mut self, time: i64) {
        self.begin(time);
        self.mark_stale();
        let markers = REPORT_NAMES.map(|_| f64::from_bits(STALE_NAN));
        self.add_reports(&markers[..self.reported]);
    }

    fn add_reports(&mut self, values: &[f64]) {
        self.reported = self.reported.max(values.len());
        self.set.clear();
        for (label, value) in self.settings.target.iter() {
            self.set.push(label, value);
        }
        for (name, value) in REPORT_NAMES.into_iter().zip(values) {
            self.set.set(NAME, name);
            self.scratch.clear();
            // Target labels have no duplicates, so this cannot fail.
            let _ = self.set.encode(&mut self.scratch);
            self.samples.add_report(self.scratch.clone(), *value);
        }
    }

    pub(super) fn samples(&self) -> &ScrapeSamples {
        &self.samples
    }

    /// The memory of the cached series and the scrape so far.
    pub(super) fn memory_size(&self) -> usize {
        // Unchanged metadata is shared with other targets.
        let metadata = self.origin.as_ref().map_or(self.known.memory_size(), |_| 0);
        self.cache.memory_size()
            + self.samples.memory_size()
            + self.classic.memory_size()
            + self.starts.memory_size()
            + table_size(&self.exemplars)
            + metadata
    }

    fn forwarded_metadata(&self) -> Option<&TargetMetadata> {
        (self.is_up && self.settings.honor_metadata).then_some(&self.known)
    }

    /// Divides the scrape into batches with about `bytes_max` bytes of series.
    pub(super) fn plan_batches(&self, bytes_max: usize, is_converted: bool) -> Vec<BatchPlan> {
        let series = self.samples.sizes(&self.cache);
        let mut plans = if is_converted {
            batches::split_for_otlp(series, self.cache.label_reader(), bytes_max)
        } else {
            batches::split(series, bytes_max)
        };
        self.samples.plan_reports(&mut plans);
        let metadata = self
            .forwarded_metadata()
            .map_or(0, TargetMetadata::memory_size);
        plans.iter_mut().for_each(|plan| plan.bytes += metadata);
        plans
    }

    /// Encodes one batch.
    pub(super) fn build_batch(&self, plan: &BatchPlan) -> PrometheusPayload {
        let mut writer = SeriesWriter::new();
        writer.reserve(plan.bytes);
        let mut index = self.samples.write_batch(&self.cache, plan, &mut writer);
        // Remote write 2.0 needs the metadata in the same batch as the series.
        if let Some(metadata) = self.forwarded_metadata() {
            metadata.write(&mut writer);
        }
        let (body, written) = writer.take();
        index.summary.written.metadata = written.metadata;
        PrometheusPayload::indexed(body.into(), index)
    }

    /// Records which series are active, and frees the samples. This is the last call of a scrape.
    pub(super) fn finish(&mut self) {
        self.samples.reset(&mut self.cache, self.time);
        if !self.is_discarded {
            for entry in self.cache.entries_mut() {
                entry.live = self.is_up && entry.seen == self.scrape && !entry.stamped;
            }
        }

        if self.is_up {
            if self.counts.scraped > 0 {
                self.good = self.scrape;
            }
            if let Some(moved) = self.cache.compact(self.scrape) {
                // Forgetting exemplars at worst sends one twice.
                self.exemplars = HashMap::new();
                self.classic.relocate(&moved);
                self.starts.relocate(&moved);
            }
            self.good_cache_size = self.cache.memory_size();
        } else if self.cache.memory_size() > self.good_cache_size + FAILED_GROWTH_BYTES
            || !self.memory.try_grow_to(self.cache.memory_size())
        {
            // Only a successful scrape compacts the cache, so failing ones would grow it indefinitely.
            self.cache = SeriesCache::new();
            self.good_cache_size = 0;
            self.exemplars = HashMap::new();
            self.classic = ClassicHistograms::default();
            self.starts = StartTimestamps::default();
        }

        self.set = LabelSet::new();
        self.scratch = Vec::new();
        self.relabelling = RelabelScratch::default();
        let bytes = self.memory_size();
        self.memory.end_scrape(bytes);
    }
}

/// The memory of a table by slot, with the copy that it needs to grow.
pub(super) fn table_size<V>(table: &HashMap<u32, V>) -> usize {
    2 * table.capacity() * size_of::<(u32, V)>()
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
