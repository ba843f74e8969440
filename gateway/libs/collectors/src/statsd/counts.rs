//! The StatsD collector's own metrics.

use std::collections::BTreeMap;

use decoders::statsd::exporter::ParseCounts;

use crate::page::ExpositionWriter;

/// Counts by label value, such as an event type or an error reason.
type CountsByLabel = BTreeMap<&'static str, f64>;

/// Counters since startup.
#[derive(Clone, Debug, Default)]
pub struct StatsdCounts {
    /// UDP datagrams received.
    pub udp_packets: f64,
    /// Unix socket datagrams received.
    pub unixgram_packets: f64,
    /// TCP connections accepted.
    pub tcp_connections: f64,
    /// TCP connections that failed.
    pub tcp_errors: f64,
    /// Lines received over TCP that exceeded the length limit.
    pub tcp_long_lines: f64,
    pub(super) lines: f64,
    pub(super) parser: ParseCounts,
    pub(super) unmapped: f64,
    pub(super) flushes: f64,
    /// Mapping cache lookups and hits.
    pub(super) lookups: f64,
    pub(super) remembered: f64,
    pub(super) events: CountsByLabel,
    pub(super) actions: CountsByLabel,
    pub(super) conflicts: CountsByLabel,
    pub(super) errors: CountsByLabel,
    /// Metrics by type.
    pub(super) metrics: CountsByLabel,
}

impl StatsdCounts {
    pub(super) fn write(&self, mappings: usize, page: &mut ExpositionWriter) {
        for (name, help, value) in [
            (
                "event_queue_flushed_total",
                "Number of event batches processed.",
                self.flushes,
            ),
            (
                "events_unmapped_total",
                "Number of events that matched no mapping.",
                self.unmapped,
            ),
            (
                "udp_packets_total",
                "Number of UDP datagrams received.",
                self.udp_packets,
            ),
            (
                "unixgram_packets_total",
                "Number of Unix socket datagrams received.",
                self.unixgram_packets,
            ),
            (
                "tcp_connections_total",
                "Number of TCP connections accepted.",
                self.tcp_connections,
            ),
            (
                "tcp_connection_errors_total",
                "Number of TCP connections that failed.",
                self.tcp_errors,
            ),
            (
                "tcp_too_long_lines_total",
                "Number of lines that exceeded the length limit.",
                self.tcp_long_lines,
            ),
            ("lines_total", "Number of lines received.", self.lines),
            (
                "samples_total",
                "Number of samples received.",
                self.parser.samples,
            ),
            (
                "tags_total",
                "Number of samples with tags.",
                self.parser.tags,
            ),
            (
                "tag_errors_total",
                "Number of tags that failed to parse.",
                self.parser.tag_errors,
            ),
        ] {
            page.counter(&format!("statsd_exporter_{name}"), help, &[], value);
        }

        for (name, label, help, counts) in [
            (
                "events_total",
                "type",
                "Number of events processed, by type.",
                &self.events,
            ),
            (
                "events_actions_total",
                "action",
                "Number of events by mapping action.",
                &self.actions,
            ),
            (
                "events_conflict_total",
                "type",
                "Number of events that conflict with an existing metric.",
                &self.conflicts,
            ),
            (
                "events_error_total",
                "reason",
                "Number of events dropped because of an error.",
                &self.errors,
            ),
            (
                "sample_errors_total",
                "reason",
                "Number of samples that failed to parse.",
                &self.parser.invalid,
            ),
        ] {
            for (word, count) in counts {
                page.counter(
                    &format!("statsd_exporter_{name}"),
                    help,
                    &[(label, *word)],
                    *count,
                );
            }
        }

        for (kind, count) in &self.metrics {
            let help = "Number of metrics created, by type.";
            page.gauge(
                "statsd_exporter_metrics_total",
                help,
                &[("type", *kind)],
                *count,
            );
        }

        for (name, help, value) in [
            ("gets", "Number of mapping cache lookups.", self.lookups),
            ("hits", "Number of mapping cache hits.", self.remembered),
        ] {
            let name = format!("statsd_metric_mapper_cache_{name}_total");
            page.counter(&name, help, &[], value);
        }

        let help = "Number of loaded mappings.";
        page.gauge(
            "statsd_exporter_loaded_mappings",
            help,
            &[],
            mappings as f64,
        );
    }
}
