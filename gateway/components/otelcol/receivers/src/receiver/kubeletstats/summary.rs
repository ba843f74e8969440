//! Converts a response of the kubelet's Summary API to metrics.

use std::{collections::HashMap, slice};

use serde_json::Value;
use support::clock;

use super::{Arguments, MetadataLabel, MetricGroup};
use crate::polling::{
    json::JsonFields,
    kubernetes::{container_id, quantity::parse_quantity},
    scrape::{Scrape, ScrapedResource},
};

pub(super) fn record_summary(
    arguments: &Arguments,
    summary: &Value,
    pods: &Value,
    scrape: &mut Scrape,
) {
    if arguments.metric_groups.contains(&MetricGroup::Node) {
        let stats = &summary["node"];
        let resource = scrape.resource(&[("k8s.node.name", stats.text("/nodeName"))]);
        record_usage("k8s.node", stats, resource);
        record_network(
            "k8s.node.network",
            stats,
            arguments.collect_all_network_interfaces.node,
            resource,
        );
    }
    let pods: HashMap<_, _> = pods
        .list("/items")
        .iter()
        .map(|pod| (pod.text("/metadata/uid"), pod))
        .collect();
    for stats in summary.list("/pods") {
        let pod = pods
            .get(stats.text("/podRef/uid"))
            .copied()
            .unwrap_or(&Value::Null);
        record_pod(arguments, stats, pod, scrape);
    }
}

fn record_pod(arguments: &Arguments, stats: &Value, pod: &Value, scrape: &mut Scrape) {
    let groups = &arguments.metric_groups;
    let labels = &arguments.extra_metadata_labels;
    let identity = [
        ("k8s.pod.uid", stats.text("/podRef/uid")),
        ("k8s.pod.name", stats.text("/podRef/name")),
        ("k8s.namespace.name", stats.text("/podRef/namespace")),
    ];

    if groups.contains(&MetricGroup::Pod) {
        let resource = scrape.resource(&identity);
        record_usage("k8s.pod", stats, resource);
        record_network(
            "k8s.pod.network",
            stats,
            arguments.collect_all_network_interfaces.pod,
            resource,
        );
        record_utilization("k8s.pod", stats, pod.list("/spec/containers"), resource);
    }

    if groups.contains(&MetricGroup::Container) {
        for stats in stats.list("/containers") {
            let name = stats.text("/name");
            let resource = scrape.resource(&identity);
            resource.set("k8s.container.name", name);
            record_usage("container", stats, resource);
            for (specs, statuses) in [
                ("/spec/containers", "/status/containerStatuses"),
                ("/spec/initContainers", "/status/initContainerStatuses"),
            ] {
                record_utilization(
                    "k8s.container",
                    stats,
                    slice::from_ref(pod.named(specs, name)),
                    resource,
                );
                if labels.contains(&MetadataLabel::ContainerId) {
                    resource.set(
                        "container.id",
                        container_id(pod.named(statuses, name).text("/containerID")),
                    );
                }
            }
        }
    }

    if groups.contains(&MetricGroup::Volume) {
        for stats in stats.list("/volume") {
            let name = stats.text("/name");
            let resource = scrape.resource(&identity);
            resource.set("k8s.volume.name", name);
            resource.record_group("volume", &[], |key| stats.number(key));
            if labels.contains(&MetadataLabel::VolumeType) {
                let volume = pod.named("/spec/volumes", name);
                let source = volume
                    .as_object()
                    .and_then(|fields| fields.keys().find(|key| *key != "name"));
                resource.set("k8s.volume.type", source.map_or("", String::as_str));
                resource.set(
                    "k8s.persistentvolumeclaim.name",
                    volume.text("/persistentVolumeClaim/claimName"),
                );
            }
        }
    }
}

fn record_usage(prefix: &str, stats: &Value, resource: &mut ScrapedResource) {
    resource.record_group(prefix, &[], |key| stats.number(key));
    for (name, key) in [
        ("time", "/cpu/usageCoreNanoSeconds"),
        ("usage", "/cpu/usageNanoCores"),
    ] {
        if let Some(nanos) = stats.float(key) {
            resource.record(&format!("{prefix}.cpu.{name}"), nanos / 1e9, &[]);
        }
    }
    resource.start_time = clock::of_rfc3339(stats.text("/startTime"));
    if let Some(start) = resource.start_time {
        resource.record(
            &format!("{prefix}.uptime"),
            clock::nanoseconds().saturating_sub(start) / 1_000_000_000,
            &[],
        );
    }
}

fn record_network(group: &str, stats: &Value, includes_all: bool, resource: &mut ScrapedResource) {
    let interfaces = if includes_all {
        stats.list("/network/interfaces")
    } else {
        slice::from_ref(&stats["network"])
    };
    for interface in interfaces {
        resource.record_group(group, &[("interface", interface.text("/name"))], |key| {
            interface.number(key)
        });
    }
}

/// Records usage relative to the total limits and requests, if every container has them.
fn record_utilization(
    prefix: &str,
    stats: &Value,
    containers: &[Value],
    resource: &mut ScrapedResource,
) {
    let cores = stats.float("/cpu/usageNanoCores").map(|nanos| nanos / 1e9);
    for (name, usage) in [
        ("cpu", cores),
        ("memory", stats.float("/memory/usageBytes")),
    ] {
        for kind in ["limit", "request"] {
            let pointer = format!("/resources/{kind}s/{name}");
            let total: Option<f64> = containers
                .iter()
                .map(|container| parse_quantity(container.text(&pointer)))
                .sum();
            if let Some((usage, total)) = usage.zip(total) {
                resource.record(
                    &format!("{prefix}.{name}_{kind}_utilization"),
                    usage / total,
                    &[],
                );
            }
        }
    }
}
