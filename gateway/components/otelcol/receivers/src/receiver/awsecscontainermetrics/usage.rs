//! Computes the Collector's ECS metrics from Docker statistics.

use std::collections::BTreeMap;

use serde_json::Value;
use support::clock;

use crate::polling::{json::JsonFields, scrape::ScrapedResource};

const CPU_UNITS_PER_VCPU: f64 = 1024.0;
const MIB: f64 = 1024.0 * 1024.0;

/// The metrics that are copies of a statistic.
const COPIED: &[(&str, &str)] = &[
    ("cpu.onlines", "/cpu_stats/online_cpus"),
    (
        "cpu.usage.kernelmode",
        "/cpu_stats/cpu_usage/usage_in_kernelmode",
    ),
    ("cpu.usage.system", "/cpu_stats/system_cpu_usage"),
    ("cpu.usage.total", "/cpu_stats/cpu_usage/total_usage"),
    (
        "cpu.usage.usermode",
        "/cpu_stats/cpu_usage/usage_in_usermode",
    ),
    ("memory.usage", "/memory_stats/usage"),
    ("memory.usage.limit", "/memory_stats/limit"),
    ("memory.usage.max", "/memory_stats/max_usage"),
    ("network.rate.rx", "/network_rate_stats/rx_bytes_per_sec"),
    ("network.rate.tx", "/network_rate_stats/tx_bytes_per_sec"),
];

/// Values by metric name, without the prefix.
#[derive(Default)]
pub(super) struct ResourceUsage(BTreeMap<String, f64>);

impl ResourceUsage {
    pub(super) fn of_container(container: &Value, stats: &Value) -> Self {
        let mut usage = Self::default();
        let stat = |pointer: &str| stats.float(pointer).unwrap_or(0.0);
        for (name, pointer) in COPIED {
            usage.set(name, stat(pointer));
        }
        let memory = stat("/memory_stats/usage") - stat("/memory_stats/stats/cache");
        usage.set("memory.utilized", (memory.max(0.0) / MIB).floor());
        usage.set(
            "memory.reserved",
            container.float("/Limits/Memory").unwrap_or(0.0),
        );

        let busy =
            stat("/cpu_stats/cpu_usage/total_usage") - stat("/precpu_stats/cpu_usage/total_usage");
        let elapsed =
            nanoseconds_between(stats, "/preread", "/read").filter(|elapsed| *elapsed > 0.0);
        let vcpus = elapsed.map_or(0.0, |elapsed| busy.max(0.0) / elapsed);
        let reserved = container.float("/Limits/CPU").unwrap_or(0.0);
        usage.set(
            "cpu.cores",
            stats.list("/cpu_stats/cpu_usage/percpu_usage").len() as f64,
        );
        usage.set("cpu.reserved", reserved);
        usage.set("cpu.usage.vcpu", vcpus);
        usage.set(
            "cpu.utilized",
            100.0 * vcpus / if reserved > 0.0 { reserved } else { 1.0 },
        );

        for direction in ["rx", "tx"] {
            for counter in ["bytes", "dropped", "errors", "packets"] {
                let field = format!("{direction}_{counter}");
                let interfaces = stats["networks"].as_object().into_iter().flatten();
                let sum = interfaces
                    .filter_map(|(_, interface)| interface[&field].as_f64())
                    .sum();
                usage.set(&format!("network.io.usage.{field}"), sum);
            }
        }
        // Like the Collector, reports the last device. Operations are in lower case with cgroup v2.
        for operation in ["read", "write"] {
            let mut devices = stats.list("/blkio_stats/io_service_bytes_recursive").iter();
            let device = devices.rfind(|device| device.text("/op").eq_ignore_ascii_case(operation));
            usage.set(
                &format!("storage.{operation}_bytes"),
                device
                    .and_then(|device| device.float("/value"))
                    .unwrap_or(0.0),
            );
        }
        usage
    }

    pub(super) fn include(&mut self, container: Self) {
        for (name, value) in container.0 {
            *self.0.entry(name).or_default() += value;
        }
    }

    /// Sets the values of a task that are not the sums of its containers.
    pub(super) fn apply_task(&mut self, task: &Value) {
        let to_units = |vcpus: f64| vcpus * CPU_UNITS_PER_VCPU;
        let vcpus = self.0.get("cpu.usage.vcpu").copied();
        for (name, value) in [
            ("cpu.reserved", task.float("/Limits/CPU").map(to_units)),
            ("cpu.utilized", vcpus.map(to_units)),
            (
                "ephemeral_storage.reserved",
                task.float("/EphemeralStorageMetrics/Reserved"),
            ),
            (
                "ephemeral_storage.utilized",
                task.float("/EphemeralStorageMetrics/Utilized"),
            ),
            ("memory.reserved", task.float("/Limits/Memory")),
        ] {
            if let Some(value) = value {
                self.set(name, value);
            }
        }
    }

    pub(super) fn record(&self, resource: &mut ScrapedResource, prefix: &str) {
        for (name, value) in &self.0 {
            resource.record(&format!("{prefix}.{name}"), *value, &[]);
        }
    }

    fn set(&mut self, name: &str, value: f64) {
        self.0.insert(name.to_owned(), value);
    }
}

pub(super) fn nanoseconds_between(object: &Value, start: &str, end: &str) -> Option<f64> {
    let time = |pointer: &str| clock::of_rfc3339(object.text(pointer));
    Some(time(end)?.checked_sub(time(start)?)? as f64)
}
