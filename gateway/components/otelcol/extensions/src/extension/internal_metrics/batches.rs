//! The Collector's metrics for the batch processor.

use protos::prometheus::{MetricKind, exposition::Exposition};

use super::{Arguments, samples::InternalSample};

/// The sum of one series over all instances of a processor.
struct ProcessorSeries<'a> {
    labels: Vec<(&'a str, &'a str)>,
    value: f64,
}

impl Arguments {
    /// Copies the counters and the gauge in Corten's `exposition` to the Collector's names.
    pub(super) fn add_batch_counts<'a>(
        &'a self,
        exposition: &'a str,
        samples: &mut Vec<InternalSample<'a>>,
    ) {
        for (prefix, name, kind, help) in [
            (
                "corten_batch_size_triggers_total{",
                "processor_batch_batch_size_trigger_send",
                MetricKind::Counter,
                "Batches that reached their size.",
            ),
            (
                "corten_batch_timeout_triggers_total{",
                "processor_batch_timeout_trigger_send",
                MetricKind::Counter,
                "Batches that reached their timeout.",
            ),
            (
                "corten_batch_metadata_combinations{",
                "processor_batch_metadata_cardinality",
                MetricKind::Gauge,
                "Distinct combinations of metadata values.",
            ),
        ] {
            for ProcessorSeries { labels, value } in self.sum_batch_series(exposition, prefix) {
                samples.push(InternalSample {
                    name: self.name(name, "", kind),
                    help,
                    kind,
                    labels,
                    value,
                });
            }
        }
    }

    pub(super) fn write_batch_sizes(&self, exposition: &str, page: &mut Exposition) {
        for suffix in ["_bucket", "_sum", "_count"] {
            for series in
                self.sum_batch_series(exposition, &format!("corten_batch_size_items{suffix}{{"))
            {
                page.family(
                    "otelcol_processor_batch_batch_send_size",
                    "Items per batch.",
                    MetricKind::Histogram,
                )
                .sample(suffix, &series.labels, series.value);
            }
        }
    }

    /// Keeps the order of the series, because buckets must ascend.
    fn sum_batch_series<'a>(
        &'a self,
        exposition: &'a str,
        prefix: &str,
    ) -> Vec<ProcessorSeries<'a>> {
        let mut totals: Vec<ProcessorSeries<'a>> = Vec::new();
        let lines = exposition
            .lines()
            .filter_map(|line| line.strip_prefix(prefix));
        for series in lines.filter_map(|line| self.parse_batch_series(line)) {
            match totals
                .iter_mut()
                .find(|total| total.labels == series.labels)
            {
                Some(total) => total.value += series.value,
                None => totals.push(series),
            }
        }
        totals
    }

    fn parse_batch_series<'a>(&'a self, line: &'a str) -> Option<ProcessorSeries<'a>> {
        let (labels, value) = line.rsplit_once("} ")?;
        let find_label = |prefix: &str| {
            labels
                .split(',')
                .find_map(|label| label.strip_prefix(prefix)?.strip_suffix('"'))
        };

        let id = find_label("component_id=\"")?;
        let processor = self.processor_names.get(id).map_or(id, String::as_str);
        let bound = find_label("le=\"").map(|bound| ("le", bound.trim_end_matches(".0")));
        Some(ProcessorSeries {
            labels: [("processor", processor)]
                .into_iter()
                .chain(bound)
                .collect(),
            value: value.parse().ok()?,
        })
    }
}
