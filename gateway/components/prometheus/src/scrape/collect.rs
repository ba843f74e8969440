//! What becomes of an answer: samples of series that are known, labels for those that are new, the end
//! of those that are gone, and the report on the target.
//!
//! Nothing here asks anybody or looks at a clock.

use std::{collections::HashMap, sync::Arc};

use engine::relabel::{Rules, Scratch};
use protos::prometheus::{
    LabelSet, MetricKind, NAME, STALE_HISTOGRAM, STALE_NAN, SeriesWriter, Written,
    exposition::{Entry, Exemplar, Sample, Series},
    to_otlp::Origin,
};
use xxhash_rust::xxh64::xxh64;

use super::{
    super::AHEAD_MILLISECONDS,
    cache::{Cache, NEVER},
    classic::Classic,
    families::{Interner, Known},
    legacy::Live,
    limits::{Exceeded, Failure, Limits},
    starts::{Starts, Waiting},
};

/// Samples that wait at most for the line that says since when they count. A metric has as many as it
/// has buckets.
const WAITING_MAX: usize = 10_000;

/// The part by which an answer may be longer than the last one without a larger buffer: an eighth.
const GROWTH: usize = 8;

/// How series of a target are read.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    /// Labels that each of its series gets.
    pub(super) target: Arc<[(String, String)]>,
    /// All labels of the target, also those that begin with two underscores, sorted.
    pub(super) discovered: Arc<[(String, String)]>,
    pub(super) honor_labels: bool,
    /// What is done to its series, beside those of the report.
    pub(super) rules: Rules,
    /// Whether descriptions of families are handed on.
    pub(super) honor_metadata: bool,
    /// Whether types and units become labels.
    pub(super) type_labels: bool,
    /// Whether classic histograms become native ones.
    pub(super) to_native: bool,
    /// Whether their classic series stay too.
    pub(super) keeps_classic: bool,
    /// Since when this component asks, in milliseconds since 1970, if zeros are written where counting
    /// began.
    pub(super) zeros_since: Option<i64>,
    pub(super) honor_timestamps: bool,
    /// Whether the end of series with times of their own is said.
    pub(super) track_timestamps: bool,
    pub(super) limits: Limits,
    pub(super) families: Arc<Interner>,
}

/// Collects what a target says, scrape after scrape.
#[derive(Debug)]
pub(crate) struct Collector {
    settings: Settings,
    cache: Cache,
    writer: SeriesWriter,
    /// Bytes that were handed on last: the next time it will be about as many.
    written_bytes: usize,
    /// The number of the scrape, from 1.
    scrape: u32,
    /// The number of the last one that went well and showed anything.
    good: u32,
    /// When it was, in milliseconds since 1970.
    time: i64,
    counts: Counts,
    set: LabelSet,
    scratch: Vec<u8>,
    relabelling: Scratch,
    /// Time and hash of the last exemplar of each series that has one: targets show them again and
    /// again.
    exemplars: HashMap<u32, (i64, u64)>,
    /// The encoded labels of the report's series, by their names.
    reports: HashMap<&'static str, Vec<u8>>,
    known: Known,
    /// The target and its families, for those who are told; made anew when either changes.
    origin: Option<Arc<Origin>>,
    classic: Classic,
    /// The place of the native histogram that came last.
    native: Option<u32>,
    starts: Starts,
    /// Series of the node that asked the target before, until the next answer shows which are left.
    inherited: Vec<Live>,
}

/// How much was in an answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    /// Bytes of the answer, as far as it was read.
    pub(super) bytes: u64,
    /// Samples that the target exposed.
    pub(super) scraped: u64,
    /// Samples that are left after relabelling, handed on or not.
    pub(super) relabelled: u64,
    /// Series that were not there in the last scrape that went well.
    pub(super) added: u64,
    /// Samples that are not handed on because they are there twice.
    pub(super) duplicate: u64,
    /// Samples that are not handed on because they are too far ahead.
    pub(super) ahead: u64,
    /// Exemplars that are older than the last of their series.
    pub(super) old_exemplars: u64,
}

/// What is known of a scrape beside its samples.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Report {
    pub(super) is_up: bool,
    pub(super) seconds: f64,
    /// Only where more is wanted than the five usual series.
    pub(super) extra: Option<Extra>,
}

/// What more is wanted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Extra {
    pub(super) timeout_seconds: f64,
    pub(super) sample_limit: u64,
    /// Bytes of the answer; -1 if they were too many.
    pub(super) body_bytes: f64,
}

impl Collector {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            cache: Cache::default(),
            writer: SeriesWriter::new(),
            written_bytes: 0,
            scrape: 0,
            good: 0,
            time: 0,
            counts: Counts::default(),
            set: LabelSet::new(),
            scratch: Vec::new(),
            relabelling: Scratch::default(),
            exemplars: HashMap::new(),
            reports: HashMap::new(),
            known: Known::default(),
            origin: None,
            classic: Classic::default(),
            native: None,
            starts: Starts::default(),
            inherited: Vec::new(),
        }
    }

    /// Takes the series over that another node saw last.
    pub(super) fn inherit(&mut self, series: Vec<Live>) {
        self.inherited.extend(series);
    }

    /// The series whose end will have to be said, for the node that asks the target from now on.
    pub(super) fn hand_off(&mut self) -> Vec<Live> {
        self.cache.wake();
        // What it was left and has seen itself is one series.
        let mut left = self.cache.revive(std::mem::take(&mut self.inherited));
        left.extend(self.cache.live());
        left
    }

    /// Whether series have the same labels with other settings.
    pub(super) fn writes_as(&self, settings: &Settings) -> bool {
        let key = |settings: &Settings| {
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

    /// Goes on with other settings.
    pub(super) fn resume(mut self, settings: Settings) -> Self {
        if !settings.limits.bound_labels_as(&self.settings.limits) {
            // The labels that are known have to be looked at anew; their series still end if they are gone.
            let mut collector = Self::new(settings);
            collector.inherit(self.hand_off());
            return collector;
        }
        self.settings = settings;
        self.origin = None;
        self
    }

    /// The target and what it says of its families.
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
        self.counts = Counts::default();
        self.cache.rewind();
        self.known.rewind();
        self.classic.end();
        self.native = None;
        self.starts.waiting.clear();
        self.writer.take();
        self.writer
            .reserve(self.written_bytes + self.written_bytes / GROWTH);
    }

    /// Counts bytes of the answer. How many there are so far.
    pub(super) fn count_bytes(&mut self, bytes: usize) -> u64 {
        self.counts.bytes += bytes as u64;
        self.counts.bytes
    }

    /// The series that is likely to come next.
    pub(super) fn expected(&self) -> &[u8] {
        self.cache.expected()
    }

    /// Takes an entry of the answer.
    ///
    /// # Errors
    /// If the answer cannot be taken: a limit, or two labels of one name.
    pub(super) fn take(&mut self, entry: &Entry<'_>) -> Result<(), Failure> {
        match entry {
            Entry::Sample(sample) => self.sample(sample),
            Entry::Histogram(histogram) => self.histogram(histogram),
            Entry::Help { .. } | Entry::Kind { .. } | Entry::Unit { .. } => {
                if self.known.take(entry) {
                    self.origin = None;
                }
                self.end_classic()?;
                self.release(None);
                Ok(())
            }
        }
    }

    fn sample(&mut self, sample: &Sample<'_>) -> Result<(), Failure> {
        if sample.is_created && self.settings.zeros_since.is_some() {
            self.release(Some((sample.value * 1000.0) as i64));
            return Ok(());
        }
        self.counts.scraped += 1;
        let place = self.locate(sample.series)?;
        if self.settings.to_native && self.gather(place, sample)? {
            // It is counted with its histogram.
            self.counts.scraped -= 1;
            return Ok(());
        }
        let Some(time) = self.admit(place, sample.timestamp)? else {
            return Ok(());
        };
        let exemplar = sample
            .exemplar
            .and_then(|exemplar| self.encode(exemplar, time));
        let exemplar = exemplar.filter(|exemplar| self.is_new(place, exemplar));
        let waits = self.settings.zeros_since.is_some() && sample.start.is_none();
        if waits && self.known.kind().has_start() {
            // The line that says since when it counts comes behind it. A counter is one line.
            let is_alone = self.known.kind() == MetricKind::Counter;
            if is_alone || self.starts.waiting.len() >= WAITING_MAX {
                self.release(None);
            }
            self.starts.waiting.push(Waiting {
                place,
                value: sample.value,
                time,
                exemplar,
            });
            return Ok(());
        }
        self.write(place, sample.value, time, sample.start, exemplar.as_ref());
        Ok(())
    }

    /// Writes the samples that wait, which count since `start`, in milliseconds since 1970.
    fn release(&mut self, start: Option<i64>) {
        for waiting in std::mem::take(&mut self.starts.waiting) {
            let Waiting {
                place,
                value,
                time,
                exemplar,
            } = waiting;
            self.write(place, value, time, start, exemplar.as_ref());
        }
    }

    fn write(
        &mut self,
        place: u32,
        value: f64,
        time: i64,
        start: Option<i64>,
        exemplar: Option<&Encoded>,
    ) {
        let zero = self.zero(place, start, time);
        let entry = *self.cache.entry(place);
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

    /// Where a zero is to be written before a sample, if it is.
    fn zero(&mut self, place: u32, start: Option<i64>, time: i64) -> Option<i64> {
        let (start, since) = (start?, self.settings.zeros_since?);
        self.starts
            .begins(place, start, time, since)
            .then_some(start)
    }

    /// The place of a series.
    fn locate(&mut self, series: Series<'_>) -> Result<u32, Failure> {
        match self.cache.find(series.raw()) {
            Some(place) => Ok(place),
            None => self.add(series),
        }
    }

    /// The time of a sample; none if it is left out.
    fn admit(&mut self, place: u32, timestamp: Option<i64>) -> Result<Option<i64>, Failure> {
        let entry = self.cache.entry(place);
        if entry.is_dropped() {
            entry.seen = self.scrape;
            // It has no end that could be said.
            entry.stamped = true;
            return Ok(None);
        }
        self.counts.relabelled += 1;
        let timestamp = timestamp.filter(|_| self.settings.honor_timestamps);
        let time = timestamp.unwrap_or(self.time);
        let entry = self.cache.entry(place);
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
        let Counts {
            relabelled,
            duplicate,
            ahead,
            ..
        } = self.counts;
        let limit = self.settings.limits.samples;
        if limit > 0 && relabelled - duplicate - ahead > limit {
            return Err(Failure::over(
                Exceeded::Samples,
                format!("there are more samples than sample_limit = {limit}"),
            ));
        }
        Ok(Some(time))
    }

    /// Makes labels for a series that is new.
    fn add(&mut self, series: Series<'_>) -> Result<u32, Failure> {
        self.read_labels(series)?;
        self.encode_labels()?;
        Ok(self.cache.insert(series.raw(), &self.scratch)?)
    }

    /// Puts the labels of a series into the set.
    fn read_labels(&mut self, series: Series<'_>) -> Result<(), Failure> {
        series.labels(&mut self.set).map_err(|problem| {
            let raw = String::from_utf8_lossy(series.raw());
            Failure::from(format!("{problem} in {:.100}", raw))
        })
    }

    /// Encodes the labels in the set with those of the target and of the family, as the rules want them:
    /// there are none if they drop the series.
    fn encode_labels(&mut self) -> Result<(), Failure> {
        if self.settings.type_labels {
            self.known.label(&mut self.set);
        }
        merge(
            &mut self.set,
            &self.settings.target,
            self.settings.honor_labels,
        );
        self.scratch.clear();
        let rules = &self.settings.rules;
        let is_kept = rules.apply(&mut self.set, &mut self.relabelling);
        if !is_kept || self.set.iter().all(|(_, value)| value.is_empty()) {
            return Ok(());
        }
        self.settings.limits.check(&self.set)?;
        let encoded = self.set.encode(&mut self.scratch);
        encoded.map_err(|duplicate| Failure::from(duplicate.to_string()))
    }

    fn encode(&mut self, exemplar: Exemplar<'_>, time: i64) -> Option<Encoded> {
        exemplar.labels(&mut self.set).ok()?;
        let mut labels = Vec::new();
        self.set.encode(&mut labels).ok()?;
        let is_late = exemplar
            .timestamp
            .is_some_and(|at| at > time + AHEAD_MILLISECONDS);
        (!is_late).then_some(Encoded {
            labels,
            value: exemplar.value,
            time: exemplar.timestamp,
        })
    }

    /// Whether an exemplar is later than the last one of its series; if it has no time, whether it is
    /// another.
    fn is_new(&mut self, place: u32, exemplar: &Encoded) -> bool {
        let hash = xxh64(&exemplar.labels, exemplar.value.to_bits());
        let last = self.exemplars.get(&place).copied();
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
                .insert(place, (time.unwrap_or(i64::MIN), hash));
        }
        is_new
    }

    /// Ends a scrape that went well: says the end of the series that are gone.
    ///
    /// # Errors
    /// If what came last is over a limit; the scrape has failed then.
    pub(super) fn succeed(&mut self) -> Result<Counts, Failure> {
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
            // An exemplar that is written once more does no harm.
            self.exemplars.clear();
            self.classic.relocate(&moved);
            self.starts.relocate(&moved);
        }
        if self.settings.honor_metadata {
            self.known.write(&mut self.writer);
        }
        Ok(self.counts)
    }

    /// Ends a scrape that failed: nothing of it is handed on, and every series has ended.
    pub(super) fn fail(&mut self) -> Counts {
        self.writer.take();
        self.end(|_| true);
        self.counts
    }

    /// Counts inherited series among its own. The end of those that have not been seen here is written.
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

    /// Writes the end of the live series of which `is_gone` says so.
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

    /// Writes the report on a scrape.
    pub(super) fn report(&mut self, report: &Report, counts: &Counts) {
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

    /// Ends everything: the target is gone.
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

    /// Bytes of what is to be handed on so far.
    pub(super) fn written_bytes(&self) -> usize {
        self.writer.len()
    }

    /// What is to be handed on, as a request. It is the last that is asked of a scrape.
    pub(super) fn written(&mut self) -> (Vec<u8>, Written) {
        self.cache.rest();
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
            // The labels of a target are there once each.
            let _ = self.set.encode(&mut labels);
            self.reports.insert(name, labels);
        }
        if let Some(labels) = self.reports.get(name) {
            self.writer.sample(labels, value, self.time, None);
        }
    }
}

/// Says that a series has ended.
fn write_end(writer: &mut SeriesWriter, labels: &[u8], is_histogram: bool, time: i64) {
    match is_histogram {
        false => writer.sample(labels, f64::from_bits(STALE_NAN), time, None),
        true => writer
            .begin(labels)
            .histogram(&STALE_HISTOGRAM, time, None)
            .finish(),
    }
}

/// An exemplar with encoded labels.
#[derive(Clone, Debug)]
pub(super) struct Encoded {
    labels: Vec<u8>,
    value: f64,
    time: Option<i64>,
}

/// Adds the labels of a target to those of a series. Where both have one, the series' wins, or is
/// called `exported_...` from now on.
fn merge(set: &mut LabelSet, target: &[(String, String)], honor_labels: bool) {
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
