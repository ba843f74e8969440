//! The `ecs` role: one target per task.

use std::collections::{BTreeSet, HashMap};

use engine::{discovery::Target, graph::ComponentError};
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::{Arguments, AwsService, AwsSession, labels::set_tags};
use crate::json::{PrefixedLabels, as_list, to_text};

pub(super) const SERVICE: AwsService = AwsService {
    name: "ECS",
    host: "ecs",
    version: "AmazonEC2ContainerServiceV20141113",
};

/// The API's limits on the number of resources, and of services, in one request.
const BATCH_MAX: usize = 100;
const SERVICE_BATCH_MAX: usize = 10;

#[derive(Debug, thiserror::Error)]
#[error("none of the ECS clusters {0:?} exists; check clusters and region")]
struct MissingClustersError(Vec<String>);

/// Resources by one of their fields.
struct ResourceIndex<'a>(HashMap<&'a str, &'a Value>);

impl<'a> ResourceIndex<'a> {
    fn new(resources: impl IntoIterator<Item = &'a Value>, key: &str) -> Self {
        Self(
            resources
                .into_iter()
                .filter_map(|resource| Some((resource[key].as_str()?, resource)))
                .collect(),
        )
    }

    fn get(&self, key: Option<&str>) -> &'a Value {
        key.and_then(|key| self.0.get(key).copied())
            .unwrap_or(&Value::Null)
    }
}

/// The resources that the tasks of a cluster refer to.
struct ClusterResources<'a> {
    region: &'a str,
    cluster: &'a Value,
    services: ResourceIndex<'a>,
    container_instances: ResourceIndex<'a>,
    instances: ResourceIndex<'a>,
    interfaces: ResourceIndex<'a>,
}

pub(super) async fn list_targets(
    ecs: &AwsSession,
    ec2: &AwsSession,
    arguments: &Arguments,
) -> Result<Vec<Target>, ComponentError> {
    let mut names = arguments.clusters.clone();
    if names.is_empty() {
        let arns = ecs
            .call_all("ListClusters", json!({}), "clusterArns")
            .await?;
        names = distinct_ids(&arns, Value::as_str);
    }
    let clusters =
        describe_resources(ecs, ("DescribeClusters", "clusters"), &json!({}), names).await?;
    if clusters.is_empty() && !arguments.clusters.is_empty() {
        return Err(MissingClustersError(arguments.clusters.clone()).into());
    }
    let found = try_join_all(
        clusters
            .iter()
            .map(|cluster| cluster_targets(ecs, ec2, cluster, arguments.account.port)),
    );
    Ok(found.await?.concat())
}

async fn cluster_targets(
    ecs: &AwsSession,
    ec2: &AwsSession,
    cluster: &Value,
    port: u16,
) -> Result<Vec<Target>, ComponentError> {
    let scope = json!({"cluster": cluster["clusterArn"]});
    let arns = ecs.call_all("ListTasks", scope.clone(), "taskArns").await?;
    let ids = distinct_ids(&arns, Value::as_str);
    let tasks = describe_resources(ecs, ("DescribeTasks", "tasks"), &scope, ids).await?;
    let ids = distinct_ids(&tasks, service_name);
    let services = describe_resources(ecs, ("DescribeServices", "services"), &scope, ids).await?;
    let ids = distinct_ids(&tasks, |task| task["containerInstanceArn"].as_str());
    let hosts = describe_resources(
        ecs,
        ("DescribeContainerInstances", "containerInstances"),
        &scope,
        ids,
    )
    .await?;

    let ids = distinct_ids(&hosts, |host| host["ec2InstanceId"].as_str());
    let reservations = find_in_ec2(
        ec2,
        ("DescribeInstances", "reservationSet"),
        "instance-id",
        ids,
    )
    .await?;
    let ids = distinct_ids(&tasks, |task| {
        attachment_detail(network_attachment(task)?, "networkInterfaceId").as_str()
    });
    let interfaces = find_in_ec2(
        ec2,
        ("DescribeNetworkInterfaces", "networkInterfaceSet"),
        "network-interface-id",
        ids,
    )
    .await?;

    let instances = reservations
        .iter()
        .flat_map(|reservation| as_list(&reservation["instancesSet"]));
    let resources = ClusterResources {
        region: ecs.region(),
        cluster,
        services: ResourceIndex::new(&services, "serviceName"),
        container_instances: ResourceIndex::new(&hosts, "containerInstanceArn"),
        instances: ResourceIndex::new(instances, "instanceId"),
        interfaces: ResourceIndex::new(&interfaces, "networkInterfaceId"),
    };
    Ok(tasks
        .iter()
        .filter_map(|task| resources.target(task, port))
        .collect())
}

fn distinct_ids(resources: &[Value], id: fn(&Value) -> Option<&str>) -> Vec<String> {
    let ids: BTreeSet<&str> = resources.iter().filter_map(id).collect();
    ids.into_iter().map(str::to_owned).collect()
}

/// Describes resources with their tags. `field` has the IDs in a request and the results in a response.
async fn describe_resources(
    ecs: &AwsSession,
    (action, field): (&'static str, &str),
    scope: &Value,
    ids: Vec<String>,
) -> Result<Vec<Value>, ComponentError> {
    let size = if field == "services" {
        SERVICE_BATCH_MAX
    } else {
        BATCH_MAX
    };
    let mut requests = Vec::new();
    for batch in ids.chunks(size) {
        let mut request = scope.clone();
        request[field] = json!(batch);
        request["include"] = json!(["TAGS"]);
        requests.push(ecs.call_all(action, request, field));
    }
    Ok(try_join_all(requests)
        .await?
        .into_iter()
        .flatten()
        .collect())
}

/// Uses a filter, because a request by ID fails if one of the resources was just deleted.
async fn find_in_ec2(
    ec2: &AwsSession,
    (action, field): (&'static str, &str),
    filter: &str,
    ids: Vec<String>,
) -> Result<Vec<Value>, ComponentError> {
    let mut found = Vec::new();
    for batch in ids.chunks(BATCH_MAX) {
        let mut parameters = vec![("Filter.1.Name".to_owned(), filter)];
        for (index, id) in batch.iter().enumerate() {
            parameters.push((format!("Filter.1.Value.{}", index + 1), id.as_str()));
        }
        // Without `MaxResults`, EC2 returns a single page.
        let page = ec2.query(action, &parameters).await?;
        found.extend_from_slice(as_list(&page[field]));
    }
    Ok(found)
}

fn service_name(task: &Value) -> Option<&str> {
    task["group"].as_str()?.strip_prefix("service:")
}

/// The task's own network interface, which it has in the `awsvpc` network mode.
fn network_attachment(task: &Value) -> Option<&Value> {
    as_list(&task["attachments"])
        .iter()
        .find(|attachment| attachment["type"] == "ElasticNetworkInterface")
}

fn attachment_detail<'a>(attachment: &'a Value, name: &str) -> &'a Value {
    let found = as_list(&attachment["details"])
        .iter()
        .find(|detail| detail["name"] == name);
    found.map_or(&Value::Null, |detail| &detail["value"])
}

impl ClusterResources<'_> {
    /// Returns `None` for a task that has no address yet.
    fn target(&self, task: &Value, port: u16) -> Option<Target> {
        let service = self.services.get(service_name(task));
        let host = self
            .container_instances
            .get(task["containerInstanceArn"].as_str());
        let instance = self.instances.get(host["ec2InstanceId"].as_str());
        let (mode, address, subnet, public_ip) = match network_attachment(task) {
            Some(attachment) => {
                let interface = self
                    .interfaces
                    .get(attachment_detail(attachment, "networkInterfaceId").as_str());
                (
                    "awsvpc",
                    attachment_detail(attachment, "privateIPv4Address"),
                    attachment_detail(attachment, "subnetId"),
                    &interface["association"]["publicIp"],
                )
            }
            None => (
                "bridge",
                &instance["privateIpAddress"],
                &instance["subnetId"],
                &instance["ipAddress"],
            ),
        };

        let mut labels = PrefixedLabels::new("__meta_ecs_");
        labels.set_text("network_mode", mode);
        labels.set_text("region", self.region);
        for (name, value) in [
            ("availability_zone", &task["availabilityZone"]),
            ("cluster", &self.cluster["clusterName"]),
            ("cluster_arn", &self.cluster["clusterArn"]),
            ("container_instance_arn", &task["containerInstanceArn"]),
            ("desired_status", &task["desiredStatus"]),
            ("ec2_instance_id", &host["ec2InstanceId"]),
            ("ec2_instance_private_ip", &instance["privateIpAddress"]),
            ("ec2_instance_public_ip", &instance["ipAddress"]),
            ("ec2_instance_type", &instance["instanceType"]),
            ("health_status", &task["healthStatus"]),
            ("ip_address", address),
            ("last_status", &task["lastStatus"]),
            ("launch_type", &task["launchType"]),
            ("platform_family", &task["platformFamily"]),
            ("platform_version", &task["platformVersion"]),
            ("public_ip", public_ip),
            ("service", &service["serviceName"]),
            ("service_arn", &service["serviceArn"]),
            ("service_status", &service["status"]),
            ("subnet_id", subnet),
            ("task_arn", &task["taskArn"]),
            ("task_definition", &task["taskDefinitionArn"]),
            ("task_group", &task["group"]),
        ] {
            labels.set_some(name, value);
        }

        set_tags(&mut labels, "tag_cluster_", &self.cluster["tags"]);
        set_tags(&mut labels, "tag_ec2_", &instance["tagSet"]);
        set_tags(&mut labels, "tag_service_", &service["tags"]);
        set_tags(&mut labels, "tag_task_", &task["tags"]);
        let address = to_text(address);
        (!address.is_empty()).then(|| labels.at(&address, port))
    }
}
