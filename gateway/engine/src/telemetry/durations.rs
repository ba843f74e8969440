//! The request duration histograms of OpenTelemetry's gRPC and HTTP instrumentation.

use prometheus_client::metrics::histogram::Histogram;
use tokio::time::Instant;

use super::MetricsRegistry;

/// The default buckets of the OpenTelemetry SDKs, in milliseconds.
const BOUNDS: [f64; 15] = [
    0.0, 5.0, 10.0, 25.0, 50.0, 75.0, 100.0, 250.0, 500.0, 750.0, 1000.0, 2500.0, 5000.0, 7500.0,
    10000.0,
];

/// The durations of a component's requests.
#[derive(Debug)]
pub struct RequestDurations(Histogram);

/// Records a request's duration when it is dropped, so cancelled requests count too.
#[derive(Debug)]
pub struct RequestTimer<'a> {
    histogram: &'a Histogram,
    started_at: Instant,
}

impl RequestDurations {
    /// Registers a component's series in the family `name`.
    pub fn new(metrics: &MetricsRegistry, component: &str, name: &'static str) -> Self {
        let family = metrics.histograms::<[(&'static str, String); 1]>(
            name,
            "Duration of requests in milliseconds",
            || Histogram::new(BOUNDS),
        );
        let labels = [("component_id", component.to_owned())];
        Self(family.get_or_create(&labels).clone())
    }

    /// Starts timing a request.
    pub fn start(&self) -> RequestTimer<'_> {
        RequestTimer {
            histogram: &self.0,
            started_at: Instant::now(),
        }
    }
}

impl Drop for RequestTimer<'_> {
    fn drop(&mut self) {
        self.histogram
            .observe(self.started_at.elapsed().as_secs_f64() * 1000.0);
    }
}
