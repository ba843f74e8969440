//! The AWS detectors.

use std::time::Duration;

use cloud::ec2_metadata::{Ec2MetadataClient, Ec2MetadataSettings};
use engine::graph::ComponentError;
use otelcol_shared::host_env::HostEnvironment;
use protos::edit::Encoded;
use regex::Regex;
use serde_json::Value as Json;
use transport::backoff::Backoff;

use super::{
    detected::{DetectedAttributes, DetectionError, text_at},
    kubernetes,
    toggles::attribute_catalog,
};

attribute_catalog! {
    Ec2: ["cloud.account.id", "cloud.availability_zone", "cloud.platform", "cloud.provider",
        "cloud.region", "host.id", "host.image.id", "host.name", "host.type"] or [];
    Ecs: ["aws.ecs.cluster.arn", "aws.ecs.launchtype", "aws.ecs.task.arn", "aws.ecs.task.family",
        "aws.ecs.task.id", "aws.ecs.task.revision", "aws.log.group.arns", "aws.log.group.names",
        "aws.log.stream.arns", "aws.log.stream.names", "cloud.account.id",
        "cloud.availability_zone", "cloud.platform", "cloud.provider", "cloud.region"] or [];
    Eks: ["cloud.platform", "cloud.provider"] or ["cloud.account.id", "k8s.cluster.name"];
    Elasticbeanstalk: ["cloud.platform", "cloud.provider", "deployment.environment",
        "service.instance.id", "service.version"] or [];
    Lambda: ["aws.log.group.names", "aws.log.stream.names", "cloud.platform", "cloud.provider",
        "cloud.region", "faas.instance", "faas.max_memory", "faas.name", "faas.version"] or [];
}

/// Initial backoff between attempts. It doubles each time.
const BACKOFF: Duration = Duration::from_millis(100);

type Detected = Result<DetectedAttributes, DetectionError>;

/// The retry policy for IMDS requests.
#[derive(Clone, Copy)]
pub(super) struct RetryPolicy {
    /// Maximum number of attempts.
    pub(super) attempts: u32,
    /// Maximum backoff.
    pub(super) backoff_max: Duration,
}

/// Reads instance metadata with a detector's retry policy.
struct InstanceReader {
    client: Ec2MetadataClient,
    retry: RetryPolicy,
}

impl InstanceReader {
    async fn open(host_env: &HostEnvironment, retry: RetryPolicy) -> Result<Self, ComponentError> {
        let settings = Ec2MetadataSettings::from_variables(|name| host_env.variable(name));
        let client = host_env.open_ec2_metadata(settings).await?;
        Ok(Self { client, retry })
    }

    async fn get(&self, path: &str) -> Result<String, ComponentError> {
        let mut backoff = Backoff::new(BACKOFF, self.retry.backoff_max);
        let mut attempt = 1;
        loop {
            match self.client.get(path).await {
                Err(_) if attempt < self.retry.attempts => {
                    tokio::time::sleep(backoff.next_delay()).await;
                    attempt += 1;
                }
                result => return Ok(result?),
            }
        }
    }

    async fn document(&self) -> Result<Json, DetectionError> {
        let document = self.get("dynamic/instance-identity/document").await;
        let document = document.map_err(|error| DetectionError::Failed(error.to_string()))?;
        let invalid = |error| {
            DetectionError::Failed(format!(
                "instance identity document is not valid JSON: {error}"
            ))
        };
        serde_json::from_str(&document).map_err(invalid)
    }
}

pub(super) async fn ec2(
    host_env: &HostEnvironment,
    retry: RetryPolicy,
    tags: &[Regex],
) -> Detected {
    let instance = InstanceReader::open(host_env, retry).await?;
    instance.get("meta-data/instance-id").await?;
    let document = instance.document().await?;
    let name = instance
        .get("meta-data/hostname")
        .await
        .map_err(|error| DetectionError::Failed(error.to_string()))?;

    let fixed = [
        ("cloud.provider", "aws"),
        ("cloud.platform", "aws_ec2"),
        ("host.name", &*name),
    ];
    let mut attributes = DetectedAttributes::conventional(fixed).pick(
        &document,
        &[
            ("cloud.region", "/region"),
            ("cloud.account.id", "/accountId"),
            ("cloud.availability_zone", "/availabilityZone"),
            ("host.id", "/instanceId"),
            ("host.image.id", "/imageId"),
            ("host.type", "/instanceType"),
        ],
    );

    if !tags.is_empty() {
        // Tags are optional, so errors are ignored.
        let names = instance
            .get("meta-data/tags/instance")
            .await
            .unwrap_or_default();
        for name in names.lines() {
            if let Ok(value) = instance
                .get(&format!("meta-data/tags/instance/{name}"))
                .await
            {
                attributes.add_tags("ec2.tag.", tags, [(name, value)]);
            }
        }
    }
    Ok(attributes)
}

pub(super) async fn ecs(host_env: &HostEnvironment) -> Detected {
    let endpoint = host_env.variable("ECS_CONTAINER_METADATA_URI_V4");
    let endpoint = endpoint.or_else(|| host_env.variable("ECS_CONTAINER_METADATA_URI"));
    let endpoint = endpoint.ok_or_else(|| {
        "ECS_CONTAINER_METADATA_URI_V4 and ECS_CONTAINER_METADATA_URI are not set".to_owned()
    })?;
    let task = host_env
        .json(&format!("{endpoint}/task"), &[])
        .await
        .map_err(|error| DetectionError::Failed(error.to_string()))?;

    let fixed = [("cloud.provider", "aws"), ("cloud.platform", "aws_ecs")];
    let mut attributes = DetectedAttributes::conventional(fixed).pick(
        &task,
        &[
            ("aws.ecs.task.arn", "/TaskARN"),
            ("aws.ecs.task.family", "/Family"),
            ("aws.ecs.task.revision", "/Revision"),
        ],
    );

    let name = text_at(&task, "/TaskARN");
    // arn:aws:ecs:<region>:<account>:task/<cluster>/<id>
    let parts: Vec<&str> = name.split(':').collect();
    let part = |index: usize| parts.get(index).copied().filter(|part| !part.is_empty());
    let region = part(3);
    let account = part(4);
    attributes.add_known("cloud.region", region);
    attributes.add_known("cloud.account.id", account);
    attributes.add_known(
        "aws.ecs.task.id",
        part(5).and_then(|task| task.rsplit('/').next()),
    );

    let region = region.unwrap_or_default();
    let account = account.unwrap_or_default();
    let cluster = match text_at(&task, "/Cluster") {
        cluster if cluster.contains(':') => cluster,
        cluster => format!("arn:aws:ecs:{region}:{account}:cluster/{cluster}"),
    };
    attributes.add("aws.ecs.cluster.arn", &*cluster);
    let zone = text_at(&task, "/AvailabilityZone");
    attributes.add_known(
        "cloud.availability_zone",
        Some(zone).filter(|zone| !zone.is_empty()),
    );
    let launch = text_at(&task, "/LaunchType").to_lowercase();
    let launch = Some(launch).filter(|launch| matches!(&**launch, "ec2" | "fargate"));
    attributes.add_known("aws.ecs.launchtype", launch);

    let own = host_env.json(&endpoint, &[]).await?;
    add_logs(&mut attributes, &task, &text_at(&own, "/DockerId"), account);
    Ok(attributes)
}

/// Adds the log groups and streams of the task's other containers.
fn add_logs(attributes: &mut DetectedAttributes, task: &Json, own: &str, account: &str) {
    let containers = task["Containers"].as_array().into_iter().flatten();
    let others = containers.filter(|container| {
        let is = |pointer, wanted: &str| text_at(container, pointer) == wanted;
        is("/Type", "NORMAL")
            && is("/KnownStatus", "RUNNING")
            && is("/LogDriver", "awslogs")
            && !is("/DockerId", own)
    });

    let mut groups = Vec::new();
    let mut streams = Vec::new();
    let mut group_names = Vec::new();
    let mut stream_names = Vec::new();
    for container in others {
        let option = |name| text_at(container, &format!("/LogOptions/awslogs-{name}"));
        let region = option("region");
        let group = option("group");
        let stream = option("stream");
        let name = format!("arn:aws:logs:{region}:{account}:log-group:{group}");
        stream_names.push(format!("{name}:log-stream:{stream}"));
        group_names.push(name);
        groups.push(group);
        streams.push(stream);
    }

    if !groups.is_empty() {
        for (attribute, texts) in [
            ("aws.log.group.names", groups),
            ("aws.log.group.arns", group_names),
            ("aws.log.stream.names", streams),
            ("aws.log.stream.arns", stream_names),
        ] {
            attributes.add(attribute, Encoded::texts(texts.iter().map(String::as_str)));
        }
    }
}

pub(super) async fn eks(host_env: &HostEnvironment) -> Detected {
    if !kubernetes::is_eks(host_env).await? {
        return Err(DetectionError::Missing("not running on EKS".to_owned()));
    }
    let mut attributes = DetectedAttributes::conventional([
        ("cloud.provider", "aws"),
        ("cloud.platform", "aws_eks"),
    ]);
    let once = RetryPolicy {
        attempts: 1,
        backoff_max: BACKOFF,
    };
    // Nodes may block IMDS access from pods.
    if let Ok(instance) = InstanceReader::open(host_env, once).await
        && let Ok(document) = instance.document().await
    {
        attributes = attributes.pick(&document, &[("cloud.account.id", "/accountId")]);
    }
    Ok(attributes)
}

pub(super) fn elasticbeanstalk(host_env: &HostEnvironment) -> Detected {
    let file = host_env.file("/var/elasticbeanstalk/xray/environment.conf");
    let file = file.map_err(|error| format!("failed to read the X-Ray configuration: {error}"))?;
    let invalid =
        |error| DetectionError::Failed(format!("X-Ray configuration is not valid JSON: {error}"));
    let document: Json = serde_json::from_str(&file).map_err(invalid)?;
    let fixed = [
        ("cloud.provider", "aws"),
        ("cloud.platform", "aws_elastic_beanstalk"),
    ];
    Ok(DetectedAttributes::conventional(fixed).pick(
        &document,
        &[
            ("service.instance.id", "/deployment_id"),
            ("deployment.environment", "/environment_name"),
            ("service.version", "/version_label"),
        ],
    ))
}

pub(super) fn lambda(host_env: &HostEnvironment) -> Detected {
    let name = host_env.variable("AWS_LAMBDA_FUNCTION_NAME");
    let name = name.ok_or_else(|| "AWS_LAMBDA_FUNCTION_NAME is not set".to_owned())?;
    let fixed = [
        ("cloud.provider", "aws"),
        ("cloud.platform", "aws_lambda"),
        ("faas.name", &*name),
    ];
    let mut attributes = DetectedAttributes::conventional(fixed);
    let group = "AWS_LAMBDA_LOG_GROUP_NAME";
    let stream = "AWS_LAMBDA_LOG_STREAM_NAME";
    for (attribute, variable) in [
        ("cloud.region", "AWS_REGION"),
        ("faas.version", "AWS_LAMBDA_FUNCTION_VERSION"),
        ("faas.instance", stream),
        ("faas.max_memory", "AWS_LAMBDA_FUNCTION_MEMORY_SIZE"),
    ] {
        attributes.add_known(attribute, host_env.variable(variable));
    }
    for (attribute, variable) in [
        ("aws.log.group.names", group),
        ("aws.log.stream.names", stream),
    ] {
        if let Some(value) = host_env.variable(variable) {
            attributes.add(attribute, Encoded::texts([&*value]));
        }
    }
    Ok(attributes)
}
