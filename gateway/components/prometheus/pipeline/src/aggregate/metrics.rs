//! The component's own metrics. The ledger has the outcomes of its samples.

use engine::graph::ComponentContext;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use support::component_metrics::{counter, gauge};

pub(super) struct AggregateMetrics {
    pub(super) input_series: Gauge,
    pub(super) output_series: Gauge,
    pub(super) late_samples: Counter,
}

impl AggregateMetrics {
    pub(super) fn new(ctx: &ComponentContext) -> Self {
        Self {
            input_series: gauge(
                ctx,
                "corten_aggregate_input_series",
                "Number of input series that this node aggregates",
            ),
            output_series: gauge(
                ctx,
                "corten_aggregate_output_series",
                "Number of aggregated series that this node owns",
            ),
            late_samples: counter(
                ctx,
                "corten_aggregate_late_samples",
                "Number of samples that arrived after their window was emitted",
            ),
        }
    }
}

/// One tenant's part of a gauge. Dropping it subtracts that part.
pub(super) struct GaugeShare {
    gauge: Gauge,
    value: i64,
}

impl GaugeShare {
    pub(super) fn new(gauge: &Gauge) -> Self {
        Self {
            gauge: gauge.clone(),
            value: 0,
        }
    }

    pub(super) fn set(&mut self, value: usize) {
        self.gauge.inc_by(value as i64 - self.value);
        self.value = value as i64;
    }
}

impl Drop for GaugeShare {
    fn drop(&mut self) {
        self.set(0);
    }
}
