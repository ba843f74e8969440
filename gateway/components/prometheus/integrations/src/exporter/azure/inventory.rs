//! Finds the resources of a scrape, and computes their labels.

use std::collections::{BTreeMap, HashMap};

use cloud::azure::{ResourceId, ResourceManager};
use engine::graph::ComponentError;
use serde_json::Value;

use super::{Arguments, tags::TagSelector};

/// The resources of a scrape, with their groups and subscriptions.
#[derive(Debug, Default)]
pub(super) struct ResourceInventory {
    pub(super) resource_ids: Vec<String>,
    /// Resources, groups and subscriptions by their lowercase ID.
    objects: HashMap<String, Value>,
    tags: Vec<TagSelector>,
}

impl ResourceInventory {
    /// Fails if any request fails, because missing labels would change the identity of series.
    pub(super) async fn fetch(
        client: &ResourceManager,
        arguments: &Arguments,
    ) -> Result<Self, ComponentError> {
        let tags = arguments.tag_selectors()?;
        let mut objects = Vec::new();
        if arguments.regions.is_empty() || !tags.is_empty() {
            let mut query = format!("Resources | where type =~ {:?}", arguments.resource_type);
            if !arguments.resource_graph_query_filter.is_empty() {
                query.extend([" | ", arguments.resource_graph_query_filter.as_str()]);
            }
            // Pages of an unordered result can overlap and omit rows.
            query.push_str(" | project id, tags | order by id asc");
            objects = client.query_graph(&arguments.subscriptions, &query).await?;
        }

        let resource_ids = objects.iter().filter_map(id_of).collect();
        objects.extend(client.list("/subscriptions", "2022-12-01").await?);
        if tags.iter().any(TagSelector::reads_groups) {
            for subscription in &arguments.subscriptions {
                let path = format!("/subscriptions/{subscription}/resourcegroups");
                objects.extend(client.list(&path, "2021-04-01").await?);
            }
        }

        let objects = objects
            .into_iter()
            .filter_map(|object| Some((id_of(&object)?.to_lowercase(), object)));
        Ok(Self {
            resource_ids,
            objects: objects.collect(),
            tags,
        })
    }

    /// Returns the labels that identify a resource, and its tags.
    pub(super) fn labels(&self, id: &str) -> BTreeMap<String, String> {
        let id = id.to_lowercase();
        let parts = ResourceId::parse(&id);
        let subscription = format!("/subscriptions/{}", parts.subscription);
        let group = format!("{subscription}/resourcegroups/{}", parts.group);
        let owners =
            [&id, &group, &subscription].map(|id| self.objects.get(id).unwrap_or(&Value::Null));
        let [.., subscription] = owners;
        let labels = [
            ("resourceID", id.as_str()),
            ("resourceGroup", parts.group),
            ("resourceName", parts.name),
            ("subscriptionID", parts.subscription),
            (
                "subscriptionName",
                subscription["displayName"].as_str().unwrap_or_default(),
            ),
        ];
        let mut labels =
            BTreeMap::from(labels.map(|(name, value)| (name.to_owned(), value.to_owned())));
        labels.extend(
            self.tags
                .iter()
                .map(|tag| (tag.label.clone(), tag.value(owners))),
        );
        labels
    }
}

fn id_of(object: &Value) -> Option<String> {
    object["id"].as_str().map(str::to_owned)
}
