//! The `rds` role: one target per instance of a DB cluster.

use engine::{discovery::Target, graph::ComponentError};
use futures::future::try_join_all;
use serde_json::Value;

use super::{
    Arguments, AwsService, AwsSession,
    labels::{set_fields, set_tags},
};
use crate::json::{PrefixedLabels, as_list, to_text};

pub(super) const SERVICE: AwsService = AwsService {
    name: "RDS",
    host: "rds",
    version: "2014-10-31",
};

pub(super) async fn list_targets(
    rds: &AwsSession,
    arguments: &Arguments,
) -> Result<Vec<Target>, ComponentError> {
    let describe =
        |parameters| rds.query_all("DescribeDBClusters", parameters, "DBClusters", "Marker");
    let mut requests = Vec::new();
    for cluster in &arguments.clusters {
        requests.push(describe(vec![(
            "DBClusterIdentifier".to_owned(),
            cluster.as_str(),
        )]));
    }
    if requests.is_empty() {
        requests.push(describe(Vec::new()));
    }
    let clusters = try_join_all(requests).await?.concat();
    let found = try_join_all(
        clusters
            .iter()
            .map(|cluster| cluster_targets(rds, cluster, arguments)),
    );
    Ok(found.await?.concat())
}

async fn cluster_targets(
    rds: &AwsSession,
    cluster: &Value,
    arguments: &Arguments,
) -> Result<Vec<Target>, ComponentError> {
    let id = to_text(&cluster["DBClusterIdentifier"]);
    let mut parameters = vec![
        ("Filters.Filter.1.Name".to_owned(), "db-cluster-id"),
        ("Filters.Filter.1.Values.Value.1".to_owned(), id.as_str()),
    ];
    for (index, filter) in arguments.filter.iter().enumerate() {
        let prefix = format!("Filters.Filter.{}", index + 2);
        parameters.push((format!("{prefix}.Name"), filter.name.as_str()));
        for (index, value) in filter.values.iter().enumerate() {
            parameters.push((
                format!("{prefix}.Values.Value.{}", index + 1),
                value.as_str(),
            ));
        }
    }
    let instances = rds
        .query_all("DescribeDBInstances", parameters, "DBInstances", "Marker")
        .await?;
    Ok(instances
        .iter()
        .filter_map(|instance| instance_target(cluster, instance, arguments.account.port))
        .collect())
}

/// Returns `None` for an instance that is being created, which has no address yet.
fn instance_target(cluster: &Value, instance: &Value, port: u16) -> Option<Target> {
    let host = instance["Endpoint"]["Address"].as_str()?;
    let mut labels = PrefixedLabels::new("__meta_rds_");
    set_fields(&mut labels, include_str!("labels/rds_cluster.txt"), cluster);
    set_fields(
        &mut labels,
        include_str!("labels/rds_instance.txt"),
        instance,
    );
    set_tags(&mut labels, "cluster_tag_", &cluster["TagList"]);
    set_tags(&mut labels, "instance_tag_", &instance["TagList"]);
    for member in as_list(&cluster["DBClusterMembers"]) {
        if member["DBInstanceIdentifier"] == instance["DBInstanceIdentifier"] {
            labels.set_some("instance_is_cluster_writer", &member["IsClusterWriter"]);
        }
    }
    Some(labels.at(host, port))
}
