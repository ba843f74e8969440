//! Resources with their tags, and which one a metric is of.

use std::collections::{BTreeMap, HashMap};

use regex::Regex;
use serde_json::{Value, json};

use super::{aws::Place, services::Service};

/// Resources of a page, as many as AWS gives.
const PER_PAGE: usize = 100;

/// A resource.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Resource {
    pub(super) arn: String,
    pub(super) tags: BTreeMap<String, String>,
}

/// All resources of a service in one place.
#[derive(Debug, Default)]
pub(super) struct Resources {
    pub(super) all: Vec<Resource>,
    /// Names of dimensions, and for their values the resource. Those with more names come first.
    by_dimensions: Vec<(Vec<String>, ByValues)>,
}

/// Resources by the values of some dimensions.
type ByValues = HashMap<Vec<String>, usize>;

impl Resources {
    /// Asks for them.
    ///
    /// # Errors
    /// If nobody answers, or there are none, so that no metric could be of one.
    pub(super) async fn find(
        place: &Place,
        service: &Service,
        search_tags: &[(String, Regex)],
    ) -> Result<Self, String> {
        if service.resources.is_empty() {
            return Ok(Self::default());
        }
        let tags = search_tags.iter().map(|(name, _)| json!({"Key": name}));
        let question = json!({
            "ResourceTypeFilters": service.resources, "ResourcesPerPage": PER_PAGE,
            "TagFilters": tags.collect::<Value>(),
        });
        let found = place.resources(question).await?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let found = found.iter().map(|found| {
            let tags = found["Tags"].as_array().into_iter().flatten();
            Resource {
                arn: text(&found["ResourceARN"]),
                tags: tags
                    .map(|tag| (text(&tag["Key"]), text(&tag["Value"])))
                    .collect(),
            }
        });
        let is_wanted = |resource: &Resource| {
            let mut tags = search_tags.iter();
            tags.all(|(name, pattern)| {
                let value = resource.tags.get(name);
                value.is_some_and(|value| pattern.is_match(value))
            })
        };
        let all: Vec<Resource> = found.filter(is_wanted).collect();
        if all.is_empty() {
            return Err("there are no resources with tags, or with these".to_owned());
        }
        Ok(Self::new(all, service))
    }

    fn new(all: Vec<Resource>, service: &Service) -> Self {
        let mut by_dimensions: Vec<(Vec<String>, HashMap<_, _>)> = service
            .names
            .iter()
            .map(|name| (name.dimensions.clone(), HashMap::new()))
            .collect();
        for (index, resource) in all.iter().enumerate() {
            let names = service.names.iter().zip(&mut by_dimensions);
            // The first name that fits is the resource's.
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

    /// The resource with these dimensions: none within if they are of no resource, and none at all if they are of one
    /// that is not wanted.
    pub(super) fn of(
        &self,
        namespace: &str,
        dimensions: &[(String, String)],
    ) -> Option<Option<&Resource>> {
        let mut is_of_one = false;
        for (names, known) in &self.by_dimensions {
            let value = |name: &String| {
                let mut dimensions = dimensions.iter();
                dimensions.find_map(|(found, value)| (found == name).then(|| value.clone()))
            };
            let Some(values) = names.iter().map(value).collect::<Option<Vec<_>>>() else {
                continue;
            };
            is_of_one = true;
            let other = other_form(namespace, &values);
            let found = known.get(&values).or_else(|| known.get(&other));
            if let Some(index) = found {
                return Some(self.all.get(*index));
            }
        }
        (!is_of_one).then_some(None)
    }
}

/// Values as they stand in ARNs where metrics have them in another form: brokers with a number behind their name, and
/// components with large letters.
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
