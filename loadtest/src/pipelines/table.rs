//! The results of the pipeline benchmark.

use std::collections::BTreeMap;

use super::Pipeline;
use crate::bench::median;

/// One measurement. Ratios are of output to input.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PipelineSample {
    /// CPU time per received item.
    pub(super) cpu_microseconds: f64,
    pub(super) bytes_ratio: f64,
    pub(super) items_ratio: f64,
    pub(super) peak_mebibytes: f64,
}

/// The samples by pipeline and system, one per repetition.
#[derive(Default)]
pub(super) struct PipelineTable(BTreeMap<(Pipeline, &'static str), Vec<PipelineSample>>);

impl PipelineTable {
    pub(super) fn add(&mut self, pipeline: Pipeline, system: &'static str, sample: PipelineSample) {
        self.0.entry((pipeline, system)).or_default().push(sample);
    }

    /// Multiples are medians of the ratios within each repetition, so that a slow period affects
    /// both sides.
    pub(super) fn to_markdown(&self) -> String {
        let mut lines = vec![
            "| pipeline | system | µs per item | × forwarding | × Corten | bytes out / in | items out / in | peak MiB |".to_owned(),
            "|---|---|--:|--:|--:|--:|--:|--:|".to_owned(),
        ];
        for (&(pipeline, system), samples) in &self.0 {
            let column = |value: fn(&PipelineSample) -> f64| median(samples.iter().map(value));
            let multiple = |baseline: (Pipeline, &'static str)| {
                let pairs = samples
                    .iter()
                    .zip(self.0.get(&baseline).into_iter().flatten());
                median(pairs.map(|(own, other)| own.cpu_microseconds / other.cpu_microseconds))
            };
            lines.push(format!(
                "| {pipeline} | {system} | {:.2} | {:.1} | {:.1} | {:.2} | {:.3} | {:.0} |",
                column(|sample| sample.cpu_microseconds),
                multiple((Pipeline::forwarding(pipeline.signal()), system)),
                multiple((pipeline, "corten")),
                column(|sample| sample.bytes_ratio),
                column(|sample| sample.items_ratio),
                column(|sample| sample.peak_mebibytes),
            ));
        }
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn costs_are_compared_with_forwarding_and_with_corten() {
        let mut table = PipelineTable::default();
        for (pipeline, system, cpu_microseconds) in [
            (Pipeline::LogsForward, "corten", 1.0),
            (Pipeline::LogsToLoki, "corten", 4.0),
            (Pipeline::LogsForward, "alloy", 10.0),
            (Pipeline::LogsToLoki, "alloy", 20.0),
        ] {
            table.add(
                pipeline,
                system,
                PipelineSample {
                    cpu_microseconds,
                    ..PipelineSample::default()
                },
            );
        }
        let text = table.to_markdown();
        assert!(
            text.contains("| logs-to-loki | corten | 4.00 | 4.0 | 1.0 |"),
            "{text}"
        );
        assert!(
            text.contains("| logs-to-loki | alloy | 20.00 | 2.0 | 5.0 |"),
            "{text}"
        );
    }
}
