//! Matches resources to pods.

use std::net::IpAddr;

use protos::Resource;

use super::object::CachedPod;

/// Attributes that hold a pod's IP address.
const ADDRESSES: [&str; 2] = ["k8s.pod.ip", "host.name"];

/// The source of a value that identifies a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AssociationSource {
    /// The client's IP address.
    Connection,
    /// A resource attribute.
    Attribute(String),
}

impl AssociationSource {
    fn is_address(&self) -> bool {
        match self {
            Self::Connection => true,
            Self::Attribute(name) => ADDRESSES.contains(&name.as_str()),
        }
    }
}

/// The association rules. The first rule whose values are all present is used.
#[derive(Clone, Debug, Default)]
pub(super) struct PodAssociations(pub(super) Vec<Vec<AssociationSource>>);

/// The pod identity of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PodIdentity {
    /// The lookup key, as [`PodAssociations::of_pod`] computes it for the pod.
    pub(super) key: Box<str>,
    /// The IP address, if the match used the client's address.
    pub(super) address: Option<String>,
}

impl PodAssociations {
    /// Whether any rule uses this attribute.
    pub(super) fn name(&self, attribute: &str) -> bool {
        let is_it = |source: &AssociationSource| matches!(source, AssociationSource::Attribute(name) if name == attribute);
        self.0.iter().flatten().any(is_it)
    }

    /// Returns a resource's identity, or `None` if no rule has all of its values.
    pub(super) fn of_resource(
        &self,
        resource: Resource<'_>,
        client: Option<IpAddr>,
    ) -> Option<PodIdentity> {
        let text = |name: &str| {
            let value = resource.attribute(name)?.as_str()?;
            Some(value.to_owned()).filter(|value| !value.is_empty())
        };
        let client = || client.map(|client| client.to_string());

        if self.0.is_empty() {
            let host = || text("host.name").filter(|name| name.parse::<IpAddr>().is_ok());
            let address = text("k8s.pod.ip").or_else(|| text("ip")).or_else(client);
            let address = address.or_else(host)?;
            return Some(PodIdentity {
                key: association_key(0, [&*address]),
                address: Some(address),
            });
        }

        self.0.iter().enumerate().find_map(|(number, sources)| {
            let mut address = None;
            let values = sources.iter().map(|source| match source {
                AssociationSource::Connection => {
                    address = client();
                    address.clone()
                }
                AssociationSource::Attribute(name) => text(name),
            });
            let values: Vec<String> = values.collect::<Option<_>>()?;
            Some(PodIdentity {
                key: association_key(number, values.iter().map(String::as_str)),
                address,
            })
        })
    }

    /// Returns all lookup keys of a pod. `attribute` returns the extracted attributes.
    pub(super) fn of_pod(
        &self,
        pod: &CachedPod,
        attribute: impl Fn(&str) -> Option<String>,
    ) -> Vec<Box<str>> {
        let only_address = [vec![AssociationSource::Connection]];
        let associations = match self.0.as_slice() {
            [] => &only_address[..],
            associations => associations,
        };

        let mut keys = Vec::new();
        for (number, sources) in associations.iter().enumerate() {
            // All pods on the host network share the node's address.
            if pod.is_on_host_network && sources.iter().all(AssociationSource::is_address) {
                continue;
            }
            let mut combinations: Vec<Vec<String>> = vec![Vec::new()];
            for source in sources {
                let values = source_values(pod, source, &attribute);
                let longer = combinations.iter().flat_map(|before| {
                    let append =
                        |value: &String| [before.as_slice(), std::slice::from_ref(value)].concat();
                    values.iter().map(append).collect::<Vec<_>>()
                });
                combinations = longer.collect();
            }
            let combinations = combinations.iter().filter(|values| !values.is_empty());
            keys.extend(
                combinations
                    .map(|values| association_key(number, values.iter().map(String::as_str))),
            );
        }
        keys
    }
}

/// Returns the values that a source can have for a pod.
fn source_values(
    pod: &CachedPod,
    source: &AssociationSource,
    attribute: impl Fn(&str) -> Option<String>,
) -> Vec<String> {
    let object = &pod.object;
    let values: Vec<String> = match source {
        source if source.is_address() => pod.addresses.iter().map(ToString::to_string).collect(),
        AssociationSource::Connection => Vec::new(),
        AssociationSource::Attribute(name) => match name.as_str() {
            "k8s.namespace.name" => vec![object.namespace.to_string()],
            "k8s.pod.name" => vec![object.name.to_string()],
            "k8s.pod.uid" => {
                let uids = [Some(&object.uid), pod.static_uid.as_ref()];
                uids.into_iter()
                    .flatten()
                    .map(ToString::to_string)
                    .collect()
            }
            "container.id" => {
                let runs = pod
                    .containers
                    .iter()
                    .filter_map(|container| container.run.as_ref());
                runs.map(|run| run.id.to_string()).collect()
            }
            "k8s.container.name" => {
                let containers = pod.containers.iter();
                containers
                    .map(|container| container.name.to_string())
                    .collect()
            }
            name => attribute(name).into_iter().collect(),
        },
    };

    values
        .into_iter()
        .filter(|value| !value.is_empty())
        .collect()
}

fn association_key<'a>(number: usize, values: impl IntoIterator<Item = &'a str>) -> Box<str> {
    let mut key = number.to_string();
    for value in values {
        key.push('\0');
        key.push_str(value);
    }
    key.into()
}
