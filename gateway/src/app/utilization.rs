//! `corten_utilization_ratio`, the metric for autoscaling.
//!
//! It counts only CPU time. Queues, and the memory of requests in flight, also grow while a backend,
//! disk or peer is slow, and more nodes would not help.

use std::{num::NonZeroUsize, sync::atomic::AtomicU64, time::Duration};

use engine::task::WorkerClocks;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use tokio::time::{Instant, sleep};

use super::{App, process::cpu_seconds, writer_cpu::WriterClock};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// The time constant of the moving average, in seconds.
const SMOOTHING_SECONDS: f64 = 30.0;

impl App {
    /// Keeps the metric up to date. Never returns.
    pub async fn measure_utilization(&self) {
        let gauge = self.services.metrics().single(
            "corten_utilization_ratio",
            "Used fraction of the available CPUs, or of one CPU by the WAL writer or the busiest stateful worker, whichever is largest, averaged over about 30 seconds",
            Gauge::<f64, AtomicU64>::default,
        );
        let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get) as f64;
        let writer_total = self.services.metrics().single(
            "corten_wal_writer_cpu_seconds",
            "CPU time used by the thread that writes the WAL",
            Counter::<f64, AtomicU64>::default,
        );
        let mut writer_clock = WriterClock::default();
        let workers = self.services.shared_state::<WorkerClocks>();
        loop {
            let start = Instant::now();
            let used = cpu_seconds();
            sleep(SAMPLE_INTERVAL).await;
            let seconds = start.elapsed().as_secs_f64();
            let writer = writer_clock.take();
            writer_total.inc_by(writer.as_secs_f64());
            let per_cpu = (cpu_seconds() - used) / cpus;
            let serial = writer.max(workers.take_busiest()).as_secs_f64();
            let sample = per_cpu.max(serial) / seconds;
            gauge.set(moving_average(gauge.get(), sample, seconds));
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
