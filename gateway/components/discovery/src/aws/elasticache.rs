//! The `elasticache` role: one target per serverless cache and per cache node.

use cloud::sigv4::AwsStatusError;
use engine::{discovery::Target, graph::ComponentError};
use futures::future::try_join_all;
use serde_json::Value;

use super::{
    AwsService, AwsSession,
    labels::{set_fields, set_tags},
};
use crate::json::{PrefixedLabels, as_list, to_text};

pub(super) const SERVICE: AwsService = AwsService {
    name: "ElastiCache",
    host: "elasticache",
    version: "2015-02-02",
};

pub(super) async fn list_targets(
    api: &AwsSession,
    clusters: &[String],
) -> Result<Vec<Target>, ComponentError> {
    let with_nodes = vec![("ShowCacheNodeInfo".to_owned(), "true")];
    let mut caches = api
        .query_all(
            "DescribeCacheClusters",
            with_nodes,
            "CacheClusters",
            "Marker",
        )
        .await?;

    let only_nodes = !clusters.is_empty()
        && clusters
            .iter()
            .all(|arn| arn.contains(":cluster:") || arn.contains(":replicationgroup:"));
    if !only_nodes {
        caches.extend(
            api.query_all(
                "DescribeServerlessCaches",
                Vec::new(),
                "ServerlessCaches",
                "NextToken",
            )
            .await?,
        );
    }

    caches.retain(|cache| {
        clusters.is_empty() || clusters.iter().any(|name| selects_cache(name, cache))
    });
    let found = try_join_all(caches.iter().map(|cache| cache_targets(api, cache)));
    Ok(found.await?.concat())
}

/// Whether a name or ARN is that of the cache or its replication group.
fn selects_cache(name: &str, cache: &Value) -> bool {
    let id = name.rsplit(':').next().unwrap_or(name);
    [
        "CacheClusterId",
        "ReplicationGroupId",
        "ServerlessCacheName",
    ]
    .into_iter()
    .any(|field| cache[field] == id)
}

/// ElastiCache does not list the tags of a cache that is being created, modified or deleted.
fn is_in_transition(error: &ComponentError) -> bool {
    error
        .downcast_ref::<AwsStatusError>()
        .is_some_and(|error| error.code.contains("NotFound") || error.code.contains("State"))
}

async fn cache_targets(api: &AwsSession, cache: &Value) -> Result<Vec<Target>, ComponentError> {
    let arn = to_text(&cache["ARN"]);
    let parameters = [("ResourceName".to_owned(), arn.as_str())];
    let tags = match api.query("ListTagsForResource", &parameters).await {
        Err(error) if is_in_transition(&error) => {
            tracing::warn!("targets of {arn} have no tag labels: {error}");
            Value::Null
        }
        result => result?,
    };

    let mut labels = PrefixedLabels::new("__meta_elasticache_");
    if cache.get("ServerlessCacheName").is_some() {
        labels.set_text("deployment_option", "serverless");
        set_tags(&mut labels, "serverless_cache_tag_", &tags["TagList"]);
        return Ok(Vec::from_iter(endpoint_target(
            labels,
            include_str!("labels/elasticache_serverless.txt"),
            cache,
        )));
    }

    labels.set_text("deployment_option", "node");
    set_tags(&mut labels, "cache_cluster_tag_", &tags["TagList"]);
    set_fields(
        &mut labels,
        include_str!("labels/elasticache_cluster.txt"),
        cache,
    );
    let table = include_str!("labels/elasticache_node.txt");
    Ok(as_list(&cache["CacheNodes"])
        .iter()
        .filter_map(|node| endpoint_target(labels.clone(), table, node))
        .collect())
}

fn endpoint_target(mut labels: PrefixedLabels, table: &str, resource: &Value) -> Option<Target> {
    set_fields(&mut labels, table, resource);
    let endpoint = &resource["Endpoint"];
    Some(labels.at(endpoint["Address"].as_str()?, endpoint["Port"].as_str()?))
}
