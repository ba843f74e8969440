//! What became of all that came.

use std::collections::BTreeMap;

use crate::page::Page;

/// Counts by a word: a kind of event, or a reason.
type By = BTreeMap<&'static str, f64>;

/// Counts since the start.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// Datagrams that came by UDP.
    pub udp_packets: f64,
    /// Datagrams that came to a Unix socket.
    pub unixgram_packets: f64,
    /// Connections by TCP.
    pub tcp_connections: f64,
    /// Connections that broke.
    pub tcp_errors: f64,
    /// Lines by TCP that were too long.
    pub tcp_long_lines: f64,
    pub(super) lines: f64,
    pub(super) samples: f64,
    pub(super) tags: f64,
    pub(super) tag_errors: f64,
    pub(super) unmapped: f64,
    pub(super) flushes: f64,
    /// Names that were looked up, and those of which it was remembered what is done with them.
    pub(super) lookups: f64,
    pub(super) remembered: f64,
    /// Samples that make no event.
    pub(super) wrong: By,
    pub(super) events: By,
    pub(super) actions: By,
    pub(super) conflicts: By,
    pub(super) errors: By,
    /// Metrics by what they are.
    pub(super) metrics: By,
}

impl Counts {
    pub(super) fn wrong(&mut self, reason: &'static str) {
        *self.wrong.entry(reason).or_default() += 1.0;
    }

    pub(super) fn write(&self, mappings: usize, page: &mut Page) {
        for (name, help, value) in [
            (
                "event_queue_flushed_total",
                "Times that events were taken over.",
                self.flushes,
            ),
            (
                "events_unmapped_total",
                "Events that no mapping is for.",
                self.unmapped,
            ),
            (
                "udp_packets_total",
                "Datagrams that came by UDP.",
                self.udp_packets,
            ),
            (
                "unixgram_packets_total",
                "Datagrams that came to the socket.",
                self.unixgram_packets,
            ),
            (
                "tcp_connections_total",
                "Connections so far.",
                self.tcp_connections,
            ),
            (
                "tcp_connection_errors_total",
                "Connections that broke.",
                self.tcp_errors,
            ),
            (
                "tcp_too_long_lines_total",
                "Lines that were too long.",
                self.tcp_long_lines,
            ),
            ("lines_total", "Lines that came.", self.lines),
            ("samples_total", "Samples that came.", self.samples),
            ("tags_total", "Samples with tags.", self.tags),
            (
                "tag_errors_total",
                "Tags that could not be read.",
                self.tag_errors,
            ),
        ] {
            page.counter(&format!("statsd_exporter_{name}"), help, &[], value);
        }
        for (name, label, help, counts) in [
            (
                "events_total",
                "type",
                "Events that were counted.",
                &self.events,
            ),
            (
                "events_actions_total",
                "action",
                "Events by what their mapping does.",
                &self.actions,
            ),
            (
                "events_conflict_total",
                "type",
                "Events whose metric is of another type.",
                &self.conflicts,
            ),
            (
                "events_error_total",
                "reason",
                "Events that were dropped.",
                &self.errors,
            ),
            (
                "sample_errors_total",
                "reason",
                "Samples that could not be read.",
                &self.wrong,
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
            let help = "Metrics so far, by what they are.";
            page.gauge(
                "statsd_exporter_metrics_total",
                help,
                &[("type", *kind)],
                *count,
            );
        }
        for (name, help, value) in [
            ("gets", "Names that were looked up.", self.lookups),
            ("hits", "Names that were remembered.", self.remembered),
        ] {
            let name = format!("statsd_metric_mapper_cache_{name}_total");
            page.counter(&name, help, &[], value);
        }
        let help = "Mappings that are known.";
        page.gauge(
            "statsd_exporter_loaded_mappings",
            help,
            &[],
            mappings as f64,
        );
    }
}
