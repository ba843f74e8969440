//! The Collector's metrics for processors.

use std::collections::BTreeMap;

use engine::{batch::Signal, ledger::LedgerAccount};
use protos::prometheus::MetricKind;

use super::{Arguments, group_accounts, samples::InternalSample};

/// Corten's counter, the Collector's name for it, and its help text.
const ITEM_COUNTERS: [(&str, &str, &str); 2] = [
    (
        "corten_component_items_total{",
        "processor_incoming_items",
        "Items passed to the processor.",
    ),
    (
        "corten_component_forwarded_items_total{",
        "processor_outgoing_items",
        "Items forwarded by the processor.",
    ),
];

impl Arguments {
    /// Copies the item counters in the exposition `own` to the Collector's names.
    pub(super) fn add_processor_items<'a>(
        &'a self,
        own: &'a str,
        samples: &mut Vec<InternalSample<'a>>,
    ) {
        for (prefix, name, help) in ITEM_COUNTERS {
            for ((processor, signal), value) in self.sum_by_processor(own, prefix) {
                samples.push(InternalSample {
                    name: self.name(name, "", MetricKind::Counter),
                    help,
                    kind: MetricKind::Counter,
                    labels: vec![("otel_signal", signal), ("processor", processor)],
                    value,
                });
            }
        }
    }

    pub(super) fn add_memory_limiter_items<'a>(
        &'a self,
        own: &'a str,
        samples: &mut Vec<InternalSample<'a>>,
    ) {
        for (outcome, help) in [
            ("accepted", "Items accepted by the memory limiter."),
            ("refused", "Items refused by the memory limiter."),
        ] {
            let prefix = format!("corten_memory_limiter_{outcome}_items_total{{");
            for ((processor, signal), value) in self.sum_by_processor(own, &prefix) {
                let items = match signal {
                    "logs" => "log_records",
                    "metrics" => "metric_points",
                    _ => "spans",
                };
                samples.push(InternalSample {
                    name: self.name(
                        &format!("processor_memory_limiter_{outcome}_{items}"),
                        "",
                        MetricKind::Counter,
                    ),
                    help,
                    kind: MetricKind::Counter,
                    labels: vec![("processor", processor)],
                    value,
                });
            }
        }
    }

    /// Sums the counters that start with `prefix` by the Collector's processor ID and by signal.
    fn sum_by_processor<'a>(
        &'a self,
        own: &'a str,
        prefix: &str,
    ) -> BTreeMap<(&'a str, &'a str), f64> {
        let mut totals: BTreeMap<_, f64> = BTreeMap::new();
        let counters = own
            .lines()
            .filter_map(|line| parse_counter(line.strip_prefix(prefix)?));
        for (id, signal, items) in counters {
            if items > 0.0 && id.contains("otelcol.processor.") {
                let processor = self.processor_names.get(id).map_or(id, String::as_str);
                *totals.entry((processor, signal)).or_default() += items;
            }
        }
        totals
    }

    pub(super) fn add_filtered_items<'a>(
        &'a self,
        accounts: &'a [LedgerAccount],
        samples: &mut Vec<InternalSample<'a>>,
    ) {
        for ((filter, signal), accounts) in
            group_accounts(accounts, "processor", &self.processor_names)
        {
            let name = match signal {
                Signal::Logs => "processor_filter_logs_filtered",
                Signal::Metrics => "processor_filter_datapoints_filtered",
                Signal::Traces => "processor_filter_spans_filtered",
                Signal::Profiles => continue,
            };
            let filtered: u64 = accounts
                .iter()
                .filter_map(|account| account.dropped.get("filtered"))
                .sum();
            if filtered > 0 {
                samples.push(InternalSample {
                    name: self.name(name, "", MetricKind::Counter),
                    help: "Items dropped by the filter.",
                    kind: MetricKind::Counter,
                    labels: vec![("filter", filter)],
                    value: filtered as f64,
                });
            }
        }
    }
}

/// Returns the component ID, signal and value of a line. Neither label can have commas or quotes.
fn parse_counter(line: &str) -> Option<(&str, &str, f64)> {
    let (labels, value) = line.rsplit_once("} ")?;
    let find_label = |prefix: &str| {
        labels
            .split(',')
            .find_map(|label| label.strip_prefix(prefix)?.strip_suffix('"'))
    };
    Some((
        find_label("component_id=\"")?,
        find_label("signal=\"")?,
        value.parse().ok()?,
    ))
}
