//! A single node with a simulated clock and journal, and the tests that use it.

mod backlogs;
mod clock_errors;
mod counters;
mod gauges;
mod histograms;
mod matching;
mod output_label;
mod rule_changes;
mod silence;
mod storage;

use prost::Message;
use protos::prometheus::{
    LabelSet, STALE_NAN, SeriesWriter, is_stale,
    messages::v1::{TimeSeries, WriteRequest},
};

use crate::*;

/// The time that the tests call second 0. It is the start of a window.
const EPOCH: i64 = 1_800_000_000_000;
const STALE: f64 = f64::from_bits(STALE_NAN);
const REVISION: RevisionTag = [0; 16];
const TIMING: Timing = Timing {
    interval: 60_000,
    delay: 30_000,
    baseline_expiry: 3_600_000,
};

fn at(second: i64) -> i64 {
    EPOCH + second * 1000
}

/// Encodes labels that are written as `name label=value ...`.
fn encode_labels(series: &str) -> Vec<u8> {
    let pairs = series
        .split(' ')
        .map(|word| word.split_once('=').unwrap_or(("__name__", word)));
    let mut encoded = Vec::new();
    pairs.collect::<LabelSet>().encode(&mut encoded).unwrap();
    encoded
}

/// Omits the label of outputs, which many tests cause by sending a series without `pod`.
fn format_labels(series: &TimeSeries) -> String {
    format_all_labels(series).replace(" corten_aggregated=true", "")
}

fn format_all_labels(series: &TimeSeries) -> String {
    let pairs: Vec<_> = series
        .labels
        .iter()
        .map(|label| format!("{}={}", label.name, label.value))
        .collect();
    pairs.join(" ").replace("__name__=", "")
}

fn request(series: &str, second: i64, value: f64, start: Option<i64>) -> Vec<u8> {
    let mut writer = SeriesWriter::new();
    writer.sample(&encode_labels(series), value, at(second), start.map(at));
    writer.take().0
}

/// Removes `pod` from all metrics that start with `m`.
fn rule(aggregation: Aggregation) -> Rule {
    Rule {
        matchers: vec![LabelMatcher::regex("__name__", "m.*").unwrap()],
        tenants: Vec::new(),
        aggregation,
        grouping: Grouping::Without(vec!["pod".into()]),
        keep_input: false,
        suffix: String::new(),
    }
}

struct TestNode {
    rules: RuleSet,
    history: SplitHistory,
    table: GroupTable,
    second: i64,
    receiving_since: i64,
    /// How far the clock has been set forward.
    advance: i64,
    /// The revision under which input is accepted.
    revision: RevisionTag,
    /// Unacknowledged entries, with their sequence and arrival time.
    queue: Vec<(u64, i64, Vec<u8>)>,
    sequence: u64,
    journal: Vec<Flush>,
    emitted: Vec<TimeSeries>,
    counts: SampleCounts,
    has_warned: bool,
}

impl TestNode {
    fn new(aggregation: Aggregation) -> Self {
        Self {
            rules: RuleSet::new(vec![rule(aggregation)], "replica".into()).unwrap(),
            history: SplitHistory::default(),
            table: GroupTable::default(),
            second: 0,
            receiving_since: EPOCH,
            advance: 0,
            revision: REVISION,
            queue: Vec::new(),
            sequence: 0,
            journal: Vec::new(),
            emitted: Vec::new(),
            counts: SampleCounts::default(),
            has_warned: false,
        }
    }

    /// Sends samples, each no earlier than its timestamp.
    fn send(&mut self, samples: &[(&str, i64, f64)]) {
        for &(series, second, value) in samples {
            self.run_until(second);
            self.receive(&request(series, second, value, None));
        }
    }

    fn receive(&mut self, request: &[u8]) {
        self.receive_entries(self.split(request).entries.body);
    }

    fn split(&self, request: &[u8]) -> SplitRequest {
        self.rules
            .split("", request, at(self.second), &self.history)
            .unwrap_or_default()
    }

    fn receive_entries(&mut self, entries: Vec<u8>) {
        self.sequence += 1;
        self.ingest(self.sequence, at(self.second), entries);
    }

    fn ingest(&mut self, sequence: u64, time: i64, entries: Vec<u8>) {
        self.table.observe_clock(at(self.second));
        let arrival = Arrival {
            time: time.min(at(self.second)),
            sequence,
            revision: self.revision,
            current_revision: self.revision,
            tracked_since: &|_| EPOCH,
        };
        self.counts += self.table.ingest(&entries, &arrival, &TIMING);
        self.queue.push((sequence, time, entries));
    }

    fn run_until(&mut self, second: i64) {
        while self.second < second {
            self.second += 1;
            let clock = Clock {
                now: at(self.second),
                receiving_since: self.receiving_since,
            };
            self.table.observe_clock(clock.now);
            let mut keys = self.table.keys();
            while !keys.is_empty() {
                let flush = self
                    .table
                    .flush(&mut keys, clock, &TIMING.after_step(self.advance));
                self.commit(flush);
            }
        }
    }

    fn commit(&mut self, flush: Flush) {
        self.emitted.extend(
            WriteRequest::decode(flush.output.bytes())
                .unwrap()
                .timeseries,
        );
        self.has_warned |= flush.mixed_layouts.is_some();
        self.journal.push(flush);

        let needed = self.table.oldest_needed_flush().unwrap_or(u64::MAX);
        self.journal
            .retain(|flush| flush.number >= needed && !flush.state.is_empty());
        let unsaved = self.table.oldest_unsaved().unwrap_or(u64::MAX);
        self.queue.retain(|(sequence, ..)| *sequence >= unsaved);
    }

    fn crash(&mut self) {
        self.table = GroupTable::default();
        for flush in &self.journal {
            self.table
                .restore(flush.number, &flush.state, REVISION)
                .unwrap();
        }
        for (sequence, time, entries) in std::mem::take(&mut self.queue) {
            self.ingest(sequence, time, entries);
        }
    }

    /// Closes all windows, and returns the last value of an output.
    fn total(&mut self, labels: &str) -> f64 {
        let output = self.output(labels);
        output.rsplit([' ', '@']).nth(1).unwrap().parse().unwrap()
    }

    /// Closes all windows, and formats the samples of an output as `value@second`.
    fn output(&mut self, labels: &str) -> String {
        self.output_where(|series| format_labels(series) == labels)
    }

    fn output_where(&mut self, is_selected: impl Fn(&TimeSeries) -> bool) -> String {
        self.run_until(self.second + 120);
        let matching = self.emitted.iter().filter(|series| is_selected(series));
        let samples = matching.flat_map(|series| &series.samples).map(|sample| {
            let second = (sample.timestamp - EPOCH) as f64 / 1000.0;
            if is_stale(sample.value) {
                format!("stale@{second}")
            } else {
                format!("{}@{second}", sample.value)
            }
        });
        samples.collect::<Vec<_>>().join(" ")
    }
}
