//! Converts the Docker API's description of a container to metrics.

use serde_json::Value;
use support::clock;

use super::Arguments;
use crate::polling::{
    json::JsonFields,
    scrape::{Scrape, ScrapedResource},
};

/// The kernel's default CFS period in microseconds.
const DEFAULT_CPU_PERIOD: f64 = 100_000.0;

pub(super) fn record_container(
    arguments: &Arguments,
    details: &Value,
    stats: &Value,
    scrape: &mut Scrape,
) {
    let command: Vec<_> = details
        .list("/Config/Cmd")
        .iter()
        .filter_map(Value::as_str)
        .collect();
    let resource = scrape.resource(&[
        ("container.runtime", "docker"),
        ("container.hostname", details.text("/Config/Hostname")),
        ("container.id", details.text("/Id")),
        ("container.image.name", details.text("/Config/Image")),
        ("container.image.id", details.text("/Image")),
        (
            "container.name",
            details.text("/Name").trim_start_matches('/'),
        ),
        ("container.command_line", command.join(" ").as_str()),
    ]);

    for variable in details.list("/Config/Env").iter().filter_map(Value::as_str) {
        if let Some((name, value)) = variable.split_once('=')
            && let Some(attribute) = arguments.env_vars_to_metric_labels.get(name)
        {
            resource.set(attribute, value);
        }
    }
    for (label, attribute) in &arguments.container_labels_to_metric_labels {
        resource.set(
            attribute,
            details["Config"]["Labels"][label]
                .as_str()
                .unwrap_or_default(),
        );
    }

    resource.start_time = clock::of_rfc3339(details.text("/State/StartedAt"));
    if let Some(start) = resource.start_time {
        resource.record(
            "container.uptime",
            clock::nanoseconds().saturating_sub(start) as f64 / 1e9,
            &[],
        );
    }
    if let Some(limit) = cpu_limit(&details["HostConfig"]) {
        resource.record("container.cpu.limit", limit, &[]);
    }

    resource.record_group("inspect", &[], |key| details.number(key));
    resource.record_group("stats", &[], |key| stats.number(key));
    record_cpu(stats, resource);
    record_memory(&stats["memory_stats"], resource);
    record_devices(stats, resource);
}

fn record_cpu(stats: &Value, resource: &mut ScrapedResource) {
    let now = &stats["cpu_stats"];
    let before = &stats["precpu_stats"];
    let cores = now.list("/cpu_usage/percpu_usage");
    for (index, time) in cores.iter().filter_map(Value::as_u64).enumerate() {
        resource.record(
            "container.cpu.usage.percpu",
            time,
            &[("core", format!("cpu{index}").as_str())],
        );
    }
    let increase = |key: &str| {
        (now.float(key).unwrap_or_default() - before.float(key).unwrap_or_default()).max(0.0)
    };
    let online = now.float("/online_cpus").unwrap_or(cores.len() as f64);
    let share = increase("/cpu_usage/total_usage") / increase("/system_cpu_usage");
    resource.record("container.cpu.utilization", share * online * 100.0, &[]);
}

fn record_memory(memory: &Value, resource: &mut ScrapedResource) {
    resource.record_group("memory", &[], |key| memory["stats"].number(key));
    let Some(usage) = memory.float("/usage") else {
        return;
    };
    // The field has different names in cgroups v1 and v2.
    let inactive = memory
        .float("/stats/total_inactive_file")
        .or_else(|| memory.float("/stats/inactive_file"));
    let used = usage
        - inactive
            .filter(|inactive| *inactive < usage)
            .unwrap_or_default();
    resource.record("container.memory.usage.total", used, &[]);
    resource.record(
        "container.memory.percent",
        used / memory.float("/limit").unwrap_or_default() * 100.0,
        &[],
    );
}

fn record_devices(stats: &Value, resource: &mut ScrapedResource) {
    for (name, interface) in stats["networks"].as_object().into_iter().flatten() {
        resource.record_group("network", &[("interface", name.as_str())], |key| {
            interface.number(key)
        });
    }
    for (group, entries) in stats["blkio_stats"].as_object().into_iter().flatten() {
        for entry in entries.as_array().into_iter().flatten() {
            let major = entry["major"].to_string();
            let minor = entry["minor"].to_string();
            let operation = entry.text("/op").to_lowercase();
            let attributes = [
                ("device_major", major.as_str()),
                ("device_minor", minor.as_str()),
                ("operation", operation.as_str()),
            ];
            resource.record_group(group, &attributes, |key| entry.number(key));
        }
    }
}

fn cpu_limit(config: &Value) -> Option<f64> {
    let positive = |key: &str| config.float(key).filter(|value| *value > 0.0);
    let range_size = |range: &str| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(last.parse::<f64>().ok()? - first.parse::<f64>().ok()? + 1.0)
    };
    positive("/NanoCpus")
        .map(|nanos| nanos / 1e9)
        .or_else(|| config.text("/CpusetCpus").split(',').map(range_size).sum())
        .or_else(|| {
            Some(positive("/CpuQuota")? / positive("/CpuPeriod").unwrap_or(DEFAULT_CPU_PERIOD))
        })
}
