//! The standard `process_*` metrics of Prometheus client libraries.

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

/// Collects the process metrics. Holds the start time in seconds since the Unix epoch.
#[derive(Debug)]
pub(super) struct ProcessCollector(f64);

impl ProcessCollector {
    pub(super) fn new() -> Self {
        Self(
            SystemTime::UNIX_EPOCH
                .elapsed()
                .unwrap_or_default()
                .as_secs_f64(),
        )
    }
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let row = encoder.encode_descriptor(
            "process_cpu_seconds",
            "User and system CPU time used by the process",
            None,
            MetricType::Counter,
        )?;
        ConstCounter::new(cpu_seconds()).encode(row)?;

        let files = fs::read_dir("/proc/self/fd").ok().map(Iterator::count);
        let limit = getrlimit(Resource::Nofile).current;
        for (name, help, value) in [
            (
                "process_resident_memory_bytes",
                "Resident memory of the process",
                resident_bytes(),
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
                Some(self.0),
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

fn resident_bytes() -> Option<f64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: f64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes * 1024.0)
}
