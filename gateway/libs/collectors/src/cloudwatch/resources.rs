//! Discovers tagged resources and associates metrics with them.

use std::collections::{BTreeMap, HashMap};

use regex::Regex;
use serde_json::{Value, json};

use super::{
    aws::{AwsError, RegionClient},
    services::SupportedService,
};

/// The maximum page size that AWS allows.
const PER_PAGE: usize = 100;

/// An AWS resource and its tags.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct TaggedResource {
    pub(super) arn: String,
    pub(super) tags: BTreeMap<String, String>,
}

/// The resources of a service in one region and role.
#[derive(Debug, Default)]
pub(super) struct TaggedResources {
    pub(super) all: Vec<TaggedResource>,
    /// An index for each set of dimension names, with the largest sets first.
    by_dimensions: Vec<(Vec<String>, ByValues)>,
}

/// Resource indices by dimension values.
type ByValues = HashMap<Vec<String>, usize>;

impl TaggedResources {
    /// Fetches the resources that match `search_tags`.
    ///
    /// # Errors
    /// Fails if the request fails or no resource matches.
    pub(super) async fn find(
        client: &RegionClient,
        service: &SupportedService,
        search_tags: &[(String, Regex)],
    ) -> Result<Self, AwsError> {
        if service.resources.is_empty() {
            return Ok(Self::default());
        }

        let tags = search_tags.iter().map(|(name, _)| json!({"Key": name}));
        let request = json!({
            "ResourceTypeFilters": service.resources, "ResourcesPerPage": PER_PAGE,
            "TagFilters": tags.collect::<Value>(),
        });
        let found = client.resources(request).await?;

        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let found = found.iter().map(|found| {
            let tags = found["Tags"].as_array().into_iter().flatten();
            TaggedResource {
                arn: text(&found["ResourceARN"]),
                tags: tags
                    .map(|tag| (text(&tag["Key"]), text(&tag["Value"])))
                    .collect(),
            }
        });
        let is_wanted = |resource: &TaggedResource| {
            let mut tags = search_tags.iter();
            tags.all(|(name, pattern)| {
                let value = resource.tags.get(name);
                value.is_some_and(|value| pattern.is_match(value))
            })
        };

        let all: Vec<TaggedResource> = found.filter(is_wanted).collect();
        if all.is_empty() {
            return Err(AwsError::NoResources);
        }
        Ok(Self::new(all, service))
    }

    fn new(all: Vec<TaggedResource>, service: &SupportedService) -> Self {
        let mut by_dimensions: Vec<(Vec<String>, HashMap<_, _>)> = service
            .names
            .iter()
            .map(|name| (name.dimensions.clone(), HashMap::new()))
            .collect();
        for (index, resource) in all.iter().enumerate() {
            let names = service.names.iter().zip(&mut by_dimensions);
            // The first matching ARN pattern applies.
            for (name, (_, known)) in names {
                if let Some(values) = name.values(&resource.arn) {
                    known.insert(values, index);
                    break;
                }
            }
        }
        by_dimensions.retain(|(_, known)| !known.is_empty());
        by_dimensions.sort_by_key(|(names, _)| std::cmp::Reverse(names.len()));
        Self { all, by_dimensions }
    }

    /// Finds the resource with these dimensions. Returns `Some(None)` if they identify no resource,
    /// and `None` if they identify one that was filtered out.
    pub(super) fn find_by_dimensions(
        &self,
        namespace: &str,
        dimensions: &[(String, String)],
    ) -> Option<Option<&TaggedResource>> {
        let mut names_resource = false;
        for (names, known) in &self.by_dimensions {
            let value = |name: &String| {
                let mut dimensions = dimensions.iter();
                dimensions.find_map(|(found, value)| (found == name).then(|| value.clone()))
            };
            let Some(values) = names.iter().map(value).collect::<Option<Vec<_>>>() else {
                continue;
            };
            names_resource = true;
            let other = other_form(namespace, &values);
            let found = known.get(&values).or_else(|| known.get(&other));
            if let Some(index) = found {
                return Some(self.all.get(*index));
            }
        }
        (!names_resource).then_some(None)
    }
}

/// Converts dimension values to their form in ARNs: Amazon MQ brokers lose their numeric suffix,
/// and SageMaker names are lowercase.
fn other_form(namespace: &str, values: &[String]) -> Vec<String> {
    let values = values.iter();
    let values = values.map(|value| match namespace {
        "AWS/AmazonMQ" => match value.rsplit_once('-') {
            Some((name, number)) if number.parse::<u32>().is_ok() => name.to_owned(),
            _ => value.clone(),
        },
        "AWS/SageMaker" => value.to_lowercase(),
        _ => value.clone(),
    });
    values.collect()
}
