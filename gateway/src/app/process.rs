//! The standard `process_*` metrics of Prometheus client libraries, and Alloy's network totals.

use std::{fmt, fs, time::SystemTime};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};
use rustix::{
    process::{Resource, getrlimit},
    time::{ClockId, clock_gettime},
};
use tokio::time::Instant;

const RECEIVED_BYTES_COLUMN: usize = 0;
const SENT_BYTES_COLUMN: usize = 8;

/// Collects the process metrics.
#[derive(Debug)]
pub(super) struct ProcessCollector {
    started_at: Instant,
    start_unix_seconds: f64,
}

impl ProcessCollector {
    pub(super) fn new() -> Self {
        let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self {
            started_at: Instant::now(),
            start_unix_seconds: since_epoch.as_secs_f64(),
        }
    }
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let interfaces = fs::read_to_string("/proc/net/dev").unwrap_or_default();
        for (name, help, value) in [
            (
                "process_cpu_seconds",
                "User and system CPU time used by the process",
                Some(cpu_seconds()),
            ),
            (
                "corten_uptime_seconds",
                "Time since the process started",
                Some(self.started_at.elapsed().as_secs_f64()),
            ),
            (
                "alloy_resources_machine_rx_bytes",
                "Bytes received on all network interfaces",
                sum_interfaces(&interfaces, RECEIVED_BYTES_COLUMN),
            ),
            (
                "alloy_resources_machine_tx_bytes",
                "Bytes sent on all network interfaces",
                sum_interfaces(&interfaces, SENT_BYTES_COLUMN),
            ),
        ] {
            if let Some(value) = value {
                let row = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
                ConstCounter::new(value).encode(row)?;
            }
        }

        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let files = fs::read_dir("/proc/self/fd").ok().map(Iterator::count);
        let limit = getrlimit(Resource::Nofile).current;
        for (name, help, value) in [
            (
                "process_resident_memory_bytes",
                "Resident memory of the process",
                status_bytes(&status, "VmRSS:"),
            ),
            (
                "process_virtual_memory_bytes",
                "Virtual memory of the process",
                status_bytes(&status, "VmSize:"),
            ),
            (
                "process_open_fds",
                "Number of open file descriptors",
                files.map(|files| files as f64),
            ),
            (
                "process_max_fds",
                "Limit on the number of open file descriptors",
                limit.map(|limit| limit as f64),
            ),
            (
                "process_start_time_seconds",
                "Start time of the process, in seconds since the Unix epoch",
                Some(self.start_unix_seconds),
            ),
        ] {
            if let Some(value) = value {
                let row = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
                ConstGauge::new(value).encode(row)?;
            }
        }
        Ok(())
    }
}

/// The user and system CPU time of the process.
pub(super) fn cpu_seconds() -> f64 {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    used.tv_sec as f64 + used.tv_nsec as f64 / 1e9
}

/// Sums a column of `/proc/net/dev`.
fn sum_interfaces(table: &str, column: usize) -> Option<f64> {
    let values = table.lines().filter_map(|line| {
        let (_, counters) = line.rsplit_once(':')?;
        counters.split_whitespace().nth(column)?.parse::<f64>().ok()
    });
    values.reduce(|sum, value| sum + value)
}

fn status_bytes(status: &str, field: &str) -> Option<f64> {
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kibibytes: f64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes * 1024.0)
}
