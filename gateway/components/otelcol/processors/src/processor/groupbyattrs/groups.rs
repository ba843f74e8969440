//! Regroups a request so that items with equal resource and scope are together.
//!
//! Items are copied in encoded form. Only those that lose attributes are re-encoded.

use hashbrown::HashMap;
use protos::{Fields, MemoryMeter, Metric, MetricKind, Signal, resources, write};

/// Field numbers common to all signals: the resource or scope, its children, and its schema URL.
const IDENTITY: u32 = 1;
const INNER: u32 = 2;
const SCHEMA_URL: u32 = 3;
/// Field numbers of a request's resources, a `Resource`'s attributes, and a metric's data points.
const RESOURCES: u32 = 1;
const ATTRIBUTES: u32 = 1;
const POINTS: u32 = 1;

/// Data is held in its group, and three times while the request is encoded.
const COPIES: usize = 4;

/// The approximate memory of a group's tables.
const GROUP_BYTES: usize = 512;

/// Moves the attributes `keys` from items to their resources. Returns `None` if nothing changes.
pub(crate) fn regroup_request(
    signal: Signal,
    body: &[u8],
    keys: &[String],
    meter: &mut dyn MemoryMeter,
) -> Option<Vec<u8>> {
    meter.charge(COPIES * body.len()).then_some(())?;
    let mut groups = ResourceGroups::default();
    let mut splitter = ItemSplitter {
        keys,
        ..ItemSplitter::default()
    };

    for resource in resources(body) {
        groups.recent.clear();
        let scopes = resource.scopes();
        let resource = ParentFields {
            identity: resource.identity(),
            schema_url: resource.schema_url(),
        };
        for scope in scopes {
            let entries = scope.entries();
            let scope = ParentFields {
                identity: scope.identity(),
                schema_url: scope.schema_url(),
            };
            for entry in entries {
                let attributes = match signal {
                    Signal::Logs => 6,
                    Signal::Traces => 9,
                    Signal::Metrics => {
                        groups.add_metric(resource, scope, entry, &mut splitter, meter)?;
                        continue;
                    }
                };
                let (moved, rest) = splitter.split(entry, attributes);
                let group = groups.group_for(resource, moved, meter)?;
                write::bytes(&mut group.scope(scope, meter)?.entries, INNER, rest);
            }
        }
    }

    Some(groups.encode()).filter(|regrouped| regrouped != body)
}

/// Charges a new group that repeats `bytes` of its resource, scope or metric.
fn charge_group(meter: &mut dyn MemoryMeter, bytes: usize) -> Option<()> {
    meter.charge(GROUP_BYTES + COPIES * bytes).then_some(())
}

/// Separates the grouping attributes from items, reusing its buffers.
#[derive(Default)]
struct ItemSplitter<'a> {
    keys: &'a [String],
    /// The attributes that have one of the keys, in wire order.
    matching: Vec<&'a [u8]>,
    moved: Vec<&'a [u8]>,
    rest: Vec<u8>,
}

impl<'a> ItemSplitter<'a> {
    /// Returns the attributes in field `number` that `keys` name, in that order, and the rest of the item.
    fn split(&mut self, item: &'a [u8], number: u32) -> (&[&'a [u8]], &[u8]) {
        let keys = self.keys.iter().map(String::as_bytes);
        self.matching.clear();
        self.moved.clear();
        self.rest.clear();

        let mut copied = 0;
        let mut offset = 0;
        for field in Fields::new(item) {
            if field.number == number
                && let Some(attribute) = field.value.bytes()
            {
                let key = key_of(attribute);
                if keys.clone().any(|wanted| wanted == key) {
                    self.matching.push(attribute);
                    self.rest.extend_from_slice(&item[copied..offset]);
                    copied = offset + field.raw.len();
                }
            }
            offset += field.raw.len();
        }
        self.rest.extend_from_slice(&item[copied..]);

        for key in keys {
            let first = self
                .matching
                .iter()
                .find(|attribute| key_of(attribute) == key);
            self.moved.extend(first.copied());
        }
        (&self.moved, &self.rest)
    }
}

fn nested_messages(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    let fields = Fields::new(message).filter(move |field| field.number == number);
    fields.filter_map(|field| field.value.bytes())
}

/// The key of an encoded attribute.
fn key_of(attribute: &[u8]) -> &[u8] {
    nested_messages(attribute, 1).last().unwrap_or_default()
}

fn has_key(attributes: &[&[u8]], key: &[u8]) -> bool {
    attributes.iter().any(|attribute| key_of(attribute) == key)
}

/// The fields of a resource or scope. They are read once, because finding them scans all children.
#[derive(Clone, Copy)]
struct ParentFields<'a> {
    identity: &'a [u8],
    schema_url: &'a str,
}

#[derive(Default)]
struct ResourceGroups<'a> {
    list: Vec<ResourceGroup<'a>>,
    /// Group index by attributes and schema URL.
    indices: HashMap<Vec<u8>, usize>,
    /// Group index by moved attributes, cached for the current resource.
    recent: HashMap<Vec<&'a [u8]>, usize>,
}

/// A resource and its scopes.
struct ResourceGroup<'a> {
    identity: Vec<u8>,
    schema_url: &'a str,
    scopes: Vec<ScopeGroup<'a>>,
    indices: HashMap<(&'a [u8], &'a str), usize>,
}

/// A scope and its items.
struct ScopeGroup<'a> {
    scope: ParentFields<'a>,
    /// Encoded items, including their field tags.
    entries: Vec<u8>,
    metrics: Vec<MetricGroup>,
    indices: HashMap<(u32, Vec<u8>, Vec<u8>), usize>,
}

/// A metric and its data points.
struct MetricGroup {
    head: Vec<u8>,
    field: u32,
    data: Vec<u8>,
}

impl<'a> ResourceGroups<'a> {
    /// Returns the group for an item of `resource` from which the attributes `moved` were taken.
    fn group_for(
        &mut self,
        resource: ParentFields<'a>,
        moved: &[&'a [u8]],
        meter: &mut dyn MemoryMeter,
    ) -> Option<&mut ResourceGroup<'a>> {
        let index = match self.recent.get(moved) {
            Some(index) => *index,
            None => {
                let groups = self.list.len();
                let index = self.find(resource, moved);
                if index == groups {
                    charge_group(meter, resource.identity.len() + resource.schema_url.len())?;
                }
                self.recent.insert(moved.to_vec(), index);
                index
            }
        };
        Some(&mut self.list[index])
    }

    fn find(&mut self, resource: ParentFields<'a>, moved: &[&'a [u8]]) -> usize {
        let remaining = nested_messages(resource.identity, ATTRIBUTES);
        let remaining = remaining.filter(|attribute| !has_key(moved, key_of(attribute)));
        let attributes: Vec<&[u8]> = remaining.chain(moved.iter().copied()).collect();
        let mut sorted = attributes.clone();
        sorted.sort_unstable();
        let mut key = Vec::new();
        write::bytes(&mut key, SCHEMA_URL, resource.schema_url.as_bytes());
        for attribute in sorted {
            write::bytes(&mut key, ATTRIBUTES, attribute);
        }

        *self.indices.entry(key).or_insert_with(|| {
            let mut identity = Vec::new();
            for attribute in attributes {
                write::bytes(&mut identity, ATTRIBUTES, attribute);
            }
            for field in Fields::new(resource.identity) {
                if field.number != ATTRIBUTES {
                    identity.extend_from_slice(field.raw);
                }
            }
            self.list.push(ResourceGroup {
                identity,
                schema_url: resource.schema_url,
                scopes: Vec::new(),
                indices: HashMap::new(),
            });
            self.list.len() - 1
        })
    }

    /// Distributes a metric's data points to their groups.
    fn add_metric(
        &mut self,
        resource: ParentFields<'a>,
        scope: ParentFields<'a>,
        metric: &'a [u8],
        splitter: &mut ItemSplitter<'a>,
        meter: &mut dyn MemoryMeter,
    ) -> Option<()> {
        let mut head = Vec::new();
        let mut found = None;
        for field in Fields::new(metric) {
            match (MetricKind::from_field(field.number), field.value.bytes()) {
                (Some(kind), Some(data)) => found = Some((kind, field.number, data)),
                _ => head.extend_from_slice(field.raw),
            }
        }
        let Some((kind, field, data)) = found.filter(|_| Metric::new(metric).count_points() > 0)
        else {
            let scope = self.group_for(resource, &[], meter)?.scope(scope, meter)?;
            write::bytes(&mut scope.entries, INNER, metric);
            return Some(());
        };

        let mut rest = Vec::new();
        for field in Fields::new(data).filter(|field| field.number != POINTS) {
            rest.extend_from_slice(field.raw);
        }
        let key = (field, head, rest);

        for point in nested_messages(data, POINTS) {
            let (moved, point) = splitter.split(point, kind.attributes());
            let scope = self
                .group_for(resource, moved, meter)?
                .scope(scope, meter)?;
            let index = match scope.indices.get(&key) {
                Some(index) => *index,
                None => {
                    charge_group(meter, key.1.len() + key.2.len())?;
                    scope.metrics.push(MetricGroup {
                        head: key.1.clone(),
                        field,
                        data: key.2.clone(),
                    });
                    let index = scope.metrics.len() - 1;
                    scope.indices.insert(key.clone(), index);
                    index
                }
            };
            write::bytes(&mut scope.metrics[index].data, POINTS, point);
        }
        Some(())
    }

    fn encode(self) -> Vec<u8> {
        let mut request = Vec::new();
        let mut resource = Vec::new();
        let mut inner = Vec::new();
        for group in self.list {
            resource.clear();
            if !group.identity.is_empty() {
                write::bytes(&mut resource, IDENTITY, &group.identity);
            }
            for scope in group.scopes {
                inner.clear();
                scope.encode(&mut inner);
                write::bytes(&mut resource, INNER, &inner);
            }
            write_schema(&mut resource, group.schema_url);
            write::bytes(&mut request, RESOURCES, &resource);
        }
        request
    }
}

impl<'a> ResourceGroup<'a> {
    fn scope(
        &mut self,
        scope: ParentFields<'a>,
        meter: &mut dyn MemoryMeter,
    ) -> Option<&mut ScopeGroup<'a>> {
        let scopes = self.scopes.len();
        let index = self.indices.entry((scope.identity, scope.schema_url));
        let index = *index.or_insert_with(|| {
            self.scopes.push(ScopeGroup {
                scope,
                entries: Vec::new(),
                metrics: Vec::new(),
                indices: HashMap::new(),
            });
            self.scopes.len() - 1
        });
        if index == scopes {
            charge_group(meter, scope.identity.len() + scope.schema_url.len())?;
        }
        Some(&mut self.scopes[index])
    }
}

impl ScopeGroup<'_> {
    fn encode(self, out: &mut Vec<u8>) {
        if !self.scope.identity.is_empty() {
            write::bytes(out, IDENTITY, self.scope.identity);
        }
        out.extend_from_slice(&self.entries);
        for MetricGroup { head, field, data } in self.metrics {
            let mut metric = head;
            write::bytes(&mut metric, field, &data);
            write::bytes(out, INNER, &metric);
        }
        write_schema(out, self.scope.schema_url);
    }
}

fn write_schema(out: &mut Vec<u8>, url: &str) {
    if !url.is_empty() {
        write::bytes(out, SCHEMA_URL, url.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use protos::{Budget, json};
    use serde_json::{Value, json};

    use super::*;

    fn regroup_json(signal: Signal, request: &Value, keys: &[&str]) -> Value {
        let keys: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
        let request = request.to_string();
        let body = json::to_protobuf(signal, request.as_bytes(), &Budget::default()).unwrap();
        let regrouped =
            regroup_request(signal, &body, &keys, &mut protos::Unmetered).unwrap_or(body);
        serde_json::from_str(&json::from_protobuf(signal, &regrouped).unwrap()).unwrap()
    }

    fn json_attributes(pairs: &[(&str, &str)]) -> Value {
        let pair =
            |(key, value): &(&str, &str)| json!({"key": key, "value": {"stringValue": value}});
        pairs.iter().map(pair).collect()
    }

    /// Describes each resource by its attributes and item count, as in `host=a:2`.
    fn resources_of(request: &Value, lists: [&str; 3]) -> Vec<String> {
        let [resources, scopes, items] = lists;
        let describe = |resource: &Value| {
            let attributes = resource["resource"]["attributes"].as_array();
            let attributes = attributes.into_iter().flatten().map(|attribute| {
                let value = attribute["value"]["stringValue"].as_str().unwrap();
                format!("{}={value}", attribute["key"].as_str().unwrap())
            });
            let scopes = resource[scopes].as_array().unwrap();
            let counts = scopes
                .iter()
                .map(|scope| scope[items].as_array().unwrap().len());
            let counts: Vec<String> = counts.map(|count| count.to_string()).collect();
            format!(
                "{}:{}",
                attributes.collect::<Vec<_>>().join(","),
                counts.join("+")
            )
        };
        request[resources]
            .as_array()
            .unwrap()
            .iter()
            .map(describe)
            .collect()
    }

    const LOGS: [&str; 3] = ["resourceLogs", "scopeLogs", "logRecords"];

    fn log_group(resource: &[(&str, &str)], records: &[&[(&str, &str)]]) -> Value {
        let record = |pairs: &&[(&str, &str)]| json!({"attributes": json_attributes(pairs)});
        json!({
            "resource": {"attributes": json_attributes(resource)},
            "scopeLogs": [{"logRecords": records.iter().map(record).collect::<Value>()}]
        })
    }

    #[test]
    fn items_move_to_the_resource_with_their_attributes() {
        let request = json!({"resourceLogs": [
            log_group(&[("host", "a")], &[&[("host", "b"), ("n", "1")], &[("n", "2")]]),
            log_group(&[("host", "b")], &[&[("n", "3")], &[("host", "a")], &[("zone", "z")]])
        ]});
        let found = regroup_json(Signal::Logs, &request, &["host", "zone"]);
        assert_eq!(
            resources_of(&found, LOGS),
            ["host=b:2", "host=a:2", "host=b,zone=z:1"]
        );
        let first = &found["resourceLogs"][0]["scopeLogs"][0]["logRecords"][0];
        assert_eq!(first["attributes"], json_attributes(&[("n", "1")]));
    }

    #[test]
    fn without_keys_equal_resources_are_merged() {
        let same = || log_group(&[("a", "1"), ("b", "2")], &[&[]]);
        let turned = log_group(&[("b", "2"), ("a", "1")], &[&[], &[]]);
        let request = json!({"resourceLogs": [same(), log_group(&[], &[&[]]), turned, same()]});
        let found = regroup_json(Signal::Logs, &request, &[]);
        assert_eq!(resources_of(&found, LOGS), ["a=1,b=2:4", ":1"]);
    }

    #[test]
    fn data_points_keep_their_metric() {
        let point =
            |host: &str| json!({"asInt": "1", "attributes": json_attributes(&[("host", host)])});
        let metric = |name: &str, hosts: &[&str]| {
            let points: Value = hosts.iter().map(|host| point(host)).collect();
            json!({"name": name, "unit": "1", "sum": {
                "isMonotonic": true, "aggregationTemporality": 2, "dataPoints": points
            }})
        };
        let metrics = json!([metric("m", &["a", "b", "a"]), metric("n", &["b"])]);
        let request = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]});
        let found = regroup_json(Signal::Metrics, &request, &["host"]);
        let lists = ["resourceMetrics", "scopeMetrics", "metrics"];
        assert_eq!(resources_of(&found, lists), ["host=a:1", "host=b:2"]);
        let sum = &found["resourceMetrics"][0]["scopeMetrics"][0]["metrics"][0]["sum"];
        assert_eq!(sum["dataPoints"].as_array().unwrap().len(), 2);
        assert_eq!(sum["isMonotonic"], true);
        assert_eq!(sum["aggregationTemporality"], 2);
    }

    #[test]
    fn every_order_of_keys_is_split_by_first_occurrence() {
        const NAMES: [&str; 3] = ["a", "b", "other"];
        let keys = ["b".to_owned(), "a".to_owned()];

        for combination in 0..81usize {
            let names = [1, 3, 9, 27].map(|divisor: usize| NAMES[combination / divisor % 3]);
            let mut attributes = HashMap::new();
            let mut item = Vec::new();
            let mut expected_rest = Vec::new();
            for (value, name) in (0..).zip(names) {
                let mut attribute = Vec::new();
                write::bytes(&mut attribute, 1, name.as_bytes());
                write::nested(&mut attribute, 2, |out| write::varint(out, 3, value));
                write::bytes(&mut item, 6, &attribute);
                if name == "other" {
                    write::bytes(&mut expected_rest, 6, &attribute);
                }
                attributes.entry(name).or_insert(attribute);
            }

            let expected_moved: Vec<_> = keys
                .iter()
                .filter_map(|key| attributes.get(key.as_str()))
                .map(Vec::as_slice)
                .collect();
            let mut splitter = ItemSplitter {
                keys: &keys,
                ..ItemSplitter::default()
            };
            assert_eq!(
                splitter.split(&item, 6),
                (&*expected_moved, &*expected_rest)
            );
        }
    }

    #[test]
    fn grouped_request_is_unchanged() {
        let request = json!({"resourceLogs": [log_group(&[("a", "1")], &[&[("b", "2")]])]});
        let request = request.to_string();
        let body = json::to_protobuf(Signal::Logs, request.as_bytes(), &Budget::default());
        assert_eq!(
            regroup_request(
                Signal::Logs,
                &body.unwrap(),
                &["none".to_owned()],
                &mut protos::Unmetered
            ),
            None
        );
    }
}
