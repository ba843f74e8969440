//! Aggregates StatsD events into metrics like `statsd_exporter`. The caller owns the sockets and
//! passes in the received lines.

mod counts;
mod file;
mod mapping;
mod quantiles;
mod relay;
mod store;

pub use counts::StatsdCounts;
pub use decoders::statsd::exporter::TagFormats;
pub use mapping::{MappingError, MetricMapper, RuleError};
pub use relay::RelayBuffer;

use std::collections::HashMap;

use decoders::statsd::exporter::{EventKind, StatsdEvent, parse_line};
use parking_lot::{Mutex, MutexGuard};
use protos::{StateCharge, prometheus::exposition::Exposition};
use tokio::time::Instant;

use crate::page::ExpositionWriter;
use mapping::MappingOutcome;
use store::{MetricStore, StoreError};

/// The aggregated state of all events received so far.
#[derive(Debug)]
pub struct StatsdAggregator {
    tags: TagFormats,
    /// Maximum number of entries in the mapping cache.
    remembered_max: usize,
    state: Mutex<AggregatorState>,
}

#[derive(Debug, Default)]
struct AggregatorState {
    mappings: MetricMapper,
    counts: StatsdCounts,
    store: MetricStore,
    remembered: HashMap<(String, EventKind), MappingOutcome>,
}

impl StatsdAggregator {
    /// Creates the collector with the given tag formats, mappings and mapping cache size.
    pub fn new(tags: TagFormats, mappings: MetricMapper, remembered_max: usize) -> Self {
        Self {
            tags,
            remembered_max,
            state: Mutex::new(AggregatorState {
                mappings,
                ..AggregatorState::default()
            }),
        }
    }

    /// Limits the memory of the series. Events for further series are counted as errors.
    #[must_use]
    pub fn within(self, charge: StateCharge) -> Self {
        self.state().store.charge = charge;
        self
    }

    /// Replaces the mappings. Existing series are kept unless their type changes.
    pub fn map(&self, mappings: MetricMapper) {
        let mut state = self.state();
        state.mappings = mappings;
        state.remembered.clear();
        state.store.next_generation();
    }

    /// Processes newline-separated lines. The final newline is optional.
    /// Returns whether any line was valid.
    pub fn ingest(&self, lines: &[u8]) -> bool {
        let mut has_events = false;
        let now = Instant::now();
        let mut state = self.state();
        state.counts.flushes += 1.0;
        for line in lines.split(|byte| *byte == b'\n') {
            state.counts.lines += 1.0;
            let line = line.strip_suffix(b"\r").unwrap_or(line);
            for event in parse_line(line, self.tags, &mut state.counts.parser) {
                has_events = true;
                self.count(event, now, &mut state);
            }
        }
        has_events
    }

    /// Updates the transport counters, such as datagrams and connections.
    pub fn update_counts(&self, change: impl FnOnce(&mut StatsdCounts)) {
        change(&mut self.state().counts);
    }

    /// Writes the current metrics.
    pub fn collect(&self, exposition: &mut Exposition) {
        let mut page = ExpositionWriter::new(exposition);
        let mut state = self.state();
        state.store.write(Instant::now(), &mut page);
        state.counts.write(state.mappings.len(), &mut page);
        let help = "Number of entries in the mapping cache.";
        let remembered = state.remembered.len() as f64;
        page.gauge("statsd_metric_mapper_cache_length", help, &[], remembered);
    }

    fn state(&self) -> MutexGuard<'_, AggregatorState> {
        self.state.lock()
    }

    fn count(&self, event: StatsdEvent, now: Instant, state: &mut AggregatorState) {
        let times = event.times as f64;
        let (mapped, is_mapped) = match self.outcome(&event, state) {
            MappingOutcome::Dropped => {
                *state.counts.actions.entry("drop").or_default() += times;
                return;
            }
            MappingOutcome::Mapped(mapped) => (mapped, true),
            MappingOutcome::Unmapped => (state.mappings.unmapped(&event.name), false),
        };

        // A line such as `#tag=value:1|c` also leaves an empty name.
        if mapped.name.is_empty() {
            *state.counts.errors.entry("empty_metric_name").or_default() += times;
            return;
        }
        if is_mapped {
            *state.counts.actions.entry("map").or_default() += times
        } else {
            state.counts.unmapped += times
        }
        if event.kind == EventKind::Counter && event.value * mapped.scale < 0.0 {
            *state
                .counts
                .errors
                .entry("illegal_negative_counter")
                .or_default() += 1.0;
            return;
        }

        let (kind, metric) = match (event.kind, &mapped.shape) {
            (EventKind::Counter, _) => ("counter", "counter"),
            (EventKind::Gauge | EventKind::Change, _) => ("gauge", "gauge"),
            (EventKind::Observer, mapping::ObserverAggregation::Histogram(_)) => {
                ("observer", "histogram")
            }
            (EventKind::Observer, mapping::ObserverAggregation::Summary { .. }) => {
                ("observer", "summary")
            }
        };
        match state.store.add(event, mapped, now) {
            Ok(is_new) => {
                *state.counts.events.entry(kind).or_default() += times;
                if is_new {
                    *state.counts.metrics.entry(metric).or_default() += 1.0;
                }
            }
            Err(StoreError::Conflict) => *state.counts.conflicts.entry(kind).or_default() += times,
            Err(StoreError::Full) => {
                *state.counts.errors.entry("too_many_series").or_default() += times;
            }
        }
    }

    fn outcome(&self, event: &StatsdEvent, state: &mut AggregatorState) -> MappingOutcome {
        if state.mappings.len() == 0 {
            return MappingOutcome::Unmapped;
        }
        state.counts.lookups += 1.0;
        let key = (event.name.clone(), event.kind);
        if let Some(known) = state.remembered.get(&key) {
            state.counts.remembered += 1.0;
            return known.clone();
        }
        let outcome = state.mappings.find(&event.name, event.kind);
        if state.remembered.len() >= self.remembered_max {
            state.remembered.clear();
        }
        if self.remembered_max > 0 {
            state.remembered.insert(key, outcome.clone());
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn build_aggregator(file: &str) -> StatsdAggregator {
        let tags = TagFormats {
            dogstatsd: true,
            influxdb: true,
            librato: true,
            signalfx: true,
        };
        StatsdAggregator::new(tags, MetricMapper::parse(file).unwrap(), 2)
    }

    fn render_page(statsd: &StatsdAggregator) -> String {
        let mut page = Exposition::new();
        statsd.collect(&mut page);
        page.finish()
    }

    fn assert_has_lines(text: &str, lines: &[&str]) {
        for line in lines {
            assert!(
                text.contains(&format!("{line}\n")),
                "{line} is missing in {text}"
            );
        }
    }

    /// The expected values come from `statsd_exporter` 0.28.
    #[test]
    fn events_become_metrics() {
        let statsd = build_aggregator(
            "mappings:\n- {match: 'http.*', name: http_seconds, observer_type: histogram, \
                             histogram_options: {buckets: [0.1, 1]}, labels: {path: $1}}",
        );
        statsd
            .ingest(b"hits:1|c|#a:b\nhits:2|c|#a:b\nhits:1|c\nload:5|g\nload:-2|g\nwait:320|ms\n");
        statsd.ingest(b"http.x:50|ms\nhttp.x:200|ms|@0.5\nhttp.x:7000|ms\nhits:1|g\nbad");

        let text = render_page(&statsd);
        assert_has_lines(
            &text,
            &[
                "# TYPE hits counter",
                "hits{a=\"b\"} 3",
                "hits 1",
                "load 3",
                "# TYPE wait summary",
                "wait{quantile=\"0.5\"} 0.32",
                "wait_sum 0.32",
                "wait_count 1",
                "http_seconds_bucket{path=\"x\",le=\"0.1\"} 1",
                "http_seconds_bucket{path=\"x\",le=\"1\"} 3",
                "http_seconds_bucket{path=\"x\",le=\"+Inf\"} 4",
                "http_seconds_count{path=\"x\"} 4",
                "statsd_exporter_events_total{type=\"counter\"} 3",
                "statsd_exporter_events_total{type=\"observer\"} 5",
                "statsd_exporter_events_conflict_total{type=\"gauge\"} 1",
                "statsd_exporter_events_actions_total{action=\"map\"} 4",
                "statsd_exporter_events_unmapped_total 7",
                "statsd_exporter_sample_errors_total{reason=\"malformed_line\"} 1",
                "statsd_exporter_metrics_total{type=\"counter\"} 2",
                "statsd_exporter_lines_total 12",
                "statsd_exporter_loaded_mappings 1",
            ],
        );
    }

    #[tokio::test(start_paused = true)]
    async fn series_expire_after_ttl() {
        let statsd = build_aggregator(
            "defaults: {ttl: 1m}\nmappings:\n- {match: 'kept', name: kept, ttl: 1h}",
        );
        statsd.ingest(b"kept:1|c\ngone:1|c\nback:1|c");
        tokio::time::advance(Duration::from_secs(61)).await;
        statsd.ingest(b"back:1|c");
        let text = render_page(&statsd);
        assert_has_lines(&text, &["kept 1", "back 1"]);
        assert!(!text.contains("gone"), "{text}");
        // The expired name can be reused with another type.
        statsd.ingest(b"gone:7|g");
        assert_has_lines(&render_page(&statsd), &["# TYPE gone gauge", "gone 7"]);
    }

    #[test]
    fn new_mappings_apply_to_later_events() {
        let one = "mappings: [{match: 'a.*', name: a, observer_type: histogram, buckets: [1]}]";
        let statsd = build_aggregator(one);
        statsd.ingest(b"a.b:1|h\nkept:1|c");
        statsd.map(MetricMapper::parse(&one.replace("[1]", "[2]")).unwrap());
        statsd.ingest(b"a.b:1|h\nkept:1|c");
        let text = render_page(&statsd);
        assert_has_lines(&text, &["a_bucket{le=\"2\"} 1", "a_count 1", "kept 2"]);
        // Without an observer type, the metric becomes a summary.
        statsd.map(MetricMapper::parse("mappings: [{match: 'a.*', name: a}]").unwrap());
        statsd.ingest(b"a.b:1|h\na.b:3|c");
        assert_has_lines(&render_page(&statsd), &["# TYPE a summary", "a_count 1"]);
    }

    #[test]
    fn empty_metric_name_is_an_error() {
        let statsd = build_aggregator("mappings: [{match: 'a.*', name: '${2}'}]");
        statsd.ingest(b"#x=y:1|c\n,x=y:1|c\na.b:1|c");
        let text = render_page(&statsd);
        let line = "statsd_exporter_events_error_total{reason=\"empty_metric_name\"} 3";
        assert_has_lines(&text, &[line]);
        assert!(!text.lines().any(|line| line.starts_with('_')), "{text}");
    }

    #[test]
    fn colliding_series_names_are_conflicts() {
        let statsd = build_aggregator("");
        statsd.ingest(b"a:1|ms\na_sum:1|c\nb_count:1|c\nb:1|ms\nc:1|ms|#quantile:x");
        assert_has_lines(
            &render_page(&statsd),
            &[
                "statsd_exporter_events_conflict_total{type=\"counter\"} 1",
                "statsd_exporter_events_conflict_total{type=\"observer\"} 2",
            ],
        );
    }
}
