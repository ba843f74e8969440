//! `corten_utilization_ratio`, the metric for autoscaling.
//!
//! It ignores the size of queues: a backlog means that a backend is slow or down, and more nodes
//! would not help.

use std::{num::NonZeroUsize, sync::atomic::AtomicU64, time::Duration};

use prometheus_client::metrics::gauge::Gauge;
use tokio::time::{Instant, sleep};

use super::{App, process::cpu_seconds};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// The time constant of the moving average, in seconds.
const SMOOTHING_SECONDS: f64 = 30.0;

impl App {
    /// Keeps the metric up to date. Never returns.
    pub async fn measure_utilization(&self) {
        let gauge = self.services.metrics().single(
            "corten_utilization_ratio",
            "Used fraction of the available CPUs or of the memory budget, whichever is larger, averaged over about 30 seconds",
            Gauge::<f64, AtomicU64>::default,
        );
        let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get) as f64;
        let budget = self.services.memory();
        loop {
            let start = Instant::now();
            let used = cpu_seconds();
            sleep(SAMPLE_INTERVAL).await;
            let seconds = start.elapsed().as_secs_f64();
            let cpu = (cpu_seconds() - used) / seconds / cpus;
            let memory = budget.used() as f64 / budget.limit().max(1) as f64;
            gauge.set(moving_average(gauge.get(), cpu.max(memory), seconds));
        }
    }
}

/// The moving average after `sample` has applied for `seconds`.
fn moving_average(average: f64, sample: f64, seconds: f64) -> f64 {
    let weight = 1.0 - (-seconds / SMOOTHING_SECONDS).exp();
    average + weight * (sample.min(1.0) - average)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn average_follows_sustained_load_but_not_a_spike() {
        assert!(moving_average(0.2, 5.0, 2.0) < 0.26);
        let sustained = (0..30).fold(0.2, |average, _| moving_average(average, 0.9, 2.0));
        assert!((0.8..0.9).contains(&sustained), "{sustained}");
    }
}
