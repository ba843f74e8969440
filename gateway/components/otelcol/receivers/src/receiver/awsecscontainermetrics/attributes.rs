//! The resource attributes of an ECS task and its containers.

use serde_json::Value;

use crate::polling::{json::JsonFields, otlp::int_attribute, scrape::ScrapedResource};

pub(super) fn set_task(resource: &mut ScrapedResource, task: &Value) {
    for (key, pointer) in [
        ("aws.ecs.service.name", "/ServiceName"),
        ("aws.ecs.task.arn", "/TaskARN"),
        ("aws.ecs.task.family", "/Family"),
        ("aws.ecs.task.known_status", "/KnownStatus"),
        ("aws.ecs.task.launch_type", "/LaunchType"),
        ("aws.ecs.task.pull_started_at", "/PullStartedAt"),
        ("aws.ecs.task.pull_stopped_at", "/PullStoppedAt"),
        ("aws.ecs.task.revision", "/Revision"),
        ("aws.ecs.task.version", "/Revision"),
        ("cloud.availability_zone", "/AvailabilityZone"),
    ] {
        resource.set(key, task.text(pointer));
    }
    if let kind @ ("ec2" | "fargate") = task.text("/LaunchType").to_lowercase().as_str() {
        resource.set("aws.ecs.launchtype", kind);
    }

    let arn = task.text("/TaskARN");
    for (key, value) in [
        (
            "aws.ecs.cluster.name",
            task.text("/Cluster").rsplit('/').next(),
        ),
        ("aws.ecs.task.id", arn.rsplit('/').next()),
        ("cloud.region", arn.split(':').nth(3)),
        ("cloud.account.id", arn.split(':').nth(4)),
    ] {
        resource.set(key, value.unwrap_or_default());
    }
}

pub(super) fn set_container(resource: &mut ScrapedResource, container: &Value) {
    for (key, pointer) in [
        ("aws.ecs.container.created_at", "/CreatedAt"),
        ("aws.ecs.container.finished_at", "/FinishedAt"),
        ("aws.ecs.container.image.id", "/ImageID"),
        // The misspelling is the Collector's.
        ("aws.ecs.container.know_status", "/KnownStatus"),
        ("aws.ecs.container.started_at", "/StartedAt"),
        ("aws.ecs.docker.name", "/DockerName"),
        ("container.id", "/DockerId"),
        ("container.name", "/Name"),
    ] {
        resource.set(key, container.text(pointer));
    }
    if let Some(code) = container["ExitCode"].as_i64() {
        resource.set_typed(int_attribute("aws.ecs.container.exit_code", code));
    }
    let image = container
        .text("/Image")
        .split('@')
        .next()
        .unwrap_or_default();
    // A colon can also precede the port of a registry.
    let (name, tag) = image
        .rsplit_once(':')
        .filter(|(_, tag)| !tag.contains('/'))
        .unwrap_or((image, "latest"));
    resource.set("container.image.name", name);
    resource.set("container.image.tag", tag);
}
