//! The metrics of `pyroscope.write`, under Alloy's names.

use std::time::Duration;

use engine::{graph::ComponentContext, telemetry::MetricsRegistry};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, histogram::Histogram},
};

/// Metrics of one endpoint. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct WriteMetrics {
    /// The series are removed with the endpoint, which its component can outlive.
    _registry: MetricsRegistry,
    labels: EndpointLabels,
    pub(super) sent: ProfileTotals,
    pub(super) dropped: ProfileTotals,
    pub(super) retries: Counter,
    latency: Family<TypeLabels, Histogram>,
}

/// Counters of profiles and their bytes.
#[derive(Clone, Debug)]
pub(super) struct ProfileTotals {
    bytes: Counter,
    profiles: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EndpointLabels {
    component_id: String,
    endpoint: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TypeLabels {
    component_id: String,
    endpoint: String,
    r#type: String,
}

fn latency_histogram() -> Histogram {
    Histogram::new([
        0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
    ])
}

impl WriteMetrics {
    /// Registers the metrics of an endpoint.
    pub(super) fn new(ctx: &ComponentContext, endpoint: &str) -> Self {
        let metrics = ctx.services().metrics().for_component(&endpoint.into());
        let labels = EndpointLabels {
            component_id: ctx.id().to_string(),
            endpoint: endpoint.to_owned(),
        };
        let counter = |name, help| {
            let family: Family<EndpointLabels, Counter> = metrics.family(name, help);
            family.get_or_create(&labels).clone()
        };

        Self {
            _registry: metrics.clone(),
            sent: ProfileTotals {
                bytes: counter("pyroscope_write_sent_bytes", "Bytes sent to Pyroscope"),
                profiles: counter(
                    "pyroscope_write_sent_profiles",
                    "Number of profiles accepted by Pyroscope",
                ),
            },
            dropped: ProfileTotals {
                bytes: counter(
                    "pyroscope_write_dropped_bytes",
                    "Number of bytes of profiles that were dropped or dead-lettered",
                ),
                profiles: counter(
                    "pyroscope_write_dropped_profiles",
                    "Number of profiles that were dropped or dead-lettered",
                ),
            },
            retries: counter("pyroscope_write_retries", "Number of retried requests"),
            latency: metrics.histograms(
                "pyroscope_write_latency",
                "Duration of requests (push_downstream, ingest_downstream), and time from \
                 accepting a profile until Pyroscope accepted it (push_endpoint, \
                 ingest_endpoint)",
                latency_histogram,
            ),
            labels,
        }
    }

    /// Records a latency.
    pub(super) fn took(&self, kind: &str, time: Duration) {
        let labels = TypeLabels {
            component_id: self.labels.component_id.clone(),
            endpoint: self.labels.endpoint.clone(),
            r#type: kind.to_owned(),
        };
        let times = self.latency.get_or_create(&labels);
        times.observe(time.as_secs_f64());
    }
}

impl ProfileTotals {
    pub(super) fn add(&self, profiles: u64, bytes: u64) {
        self.profiles.inc_by(profiles);
        self.bytes.inc_by(bytes);
    }
}
