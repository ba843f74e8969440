//! The `msk` role: one target per endpoint of a broker or controller.

use cloud::cloud_api::escape;
use engine::{discovery::Target, graph::ComponentError};
use futures::future::try_join_all;
use serde_json::Value;

use super::{Arguments, AwsService, AwsSession};
use crate::json::{PrefixedLabels, as_list, to_text};

pub(super) const SERVICE: AwsService = AwsService {
    name: "MSK",
    host: "kafka",
    version: "",
};

pub(super) async fn list_targets(
    msk: &AwsSession,
    arguments: &Arguments,
) -> Result<Vec<Target>, ComponentError> {
    let mut clusters = if arguments.clusters.is_empty() {
        msk.get_all("ListClustersV2", "/api/v2/clusters", "clusterInfoList")
            .await?
    } else {
        let described = try_join_all(
            arguments
                .clusters
                .iter()
                .map(|arn| describe_cluster(msk, arn)),
        );
        described.await?
    };
    // Serverless clusters have no nodes.
    clusters.retain(|cluster| cluster["clusterType"] == "PROVISIONED");
    let found = try_join_all(
        clusters
            .iter()
            .map(|cluster| node_targets(msk, cluster, arguments.account.port)),
    );
    Ok(found.await?.concat())
}

async fn describe_cluster(msk: &AwsSession, arn: &str) -> Result<Value, ComponentError> {
    let path = format!("/api/v2/clusters/{}", escape(arn));
    Ok(msk.get("DescribeClusterV2", &path, &[]).await?["clusterInfo"].clone())
}

async fn node_targets(
    msk: &AwsSession,
    cluster: &Value,
    port: u16,
) -> Result<Vec<Target>, ComponentError> {
    let arn = to_text(&cluster["clusterArn"]);
    let path = format!("/v1/clusters/{}/nodes", escape(&arn));
    let mut targets = Vec::new();
    for node in msk.get_all("ListNodes", &path, "nodeInfoList").await? {
        for kind in ["broker", "controller"] {
            for (index, host) in as_list(&node[format!("{kind}NodeInfo")]["endpoints"])
                .iter()
                .enumerate()
            {
                let mut labels = node_labels(cluster, &node);
                labels.set_text("node_type", kind.to_uppercase());
                labels.set_text(&format!("{kind}_endpoint_index"), index.to_string());
                targets.push(labels.at(&to_text(host), port));
            }
        }
    }
    Ok(targets)
}

fn node_labels(cluster: &Value, node: &Value) -> PrefixedLabels {
    let software = &cluster["provisioned"]["currentBrokerSoftwareInfo"];
    let exporters = &cluster["provisioned"]["openMonitoring"]["prometheus"];
    let broker = &node["brokerNodeInfo"];

    let mut labels = PrefixedLabels::new("__meta_msk_");
    for (name, value) in [
        ("broker_client_subnet", &broker["clientSubnet"]),
        ("broker_client_vpc_ip", &broker["clientVpcIpAddress"]),
        ("cluster_arn", &cluster["clusterArn"]),
        ("cluster_configuration_arn", &software["configurationArn"]),
        (
            "cluster_configuration_revision",
            &software["configurationRevision"],
        ),
        (
            "cluster_jmx_exporter_enabled",
            &exporters["jmxExporter"]["enabledInBroker"],
        ),
        ("cluster_kafka_version", &software["kafkaVersion"]),
        ("cluster_name", &cluster["clusterName"]),
        ("cluster_state", &cluster["state"]),
        ("cluster_type", &cluster["clusterType"]),
        ("cluster_version", &cluster["currentVersion"]),
        ("node_added_time", &node["addedToClusterTime"]),
        ("node_arn", &node["nodeARN"]),
        ("node_attached_eni", &broker["attachedENIId"]),
        ("node_instance_type", &node["instanceType"]),
    ] {
        labels.set_some(name, value);
    }

    labels.set_each("cluster_tag_", &cluster["tags"]);
    if let Some(id) = broker["brokerId"].as_f64() {
        labels.set_text("broker_id", format!("{id:.0}"));
        labels.set_some(
            "broker_node_exporter_enabled",
            &exporters["nodeExporter"]["enabledInBroker"],
        );
    }
    labels
}
