//! Splits a request by resource and serialises the parts, for files and objects.

use std::hash::Hash;

use bytes::Bytes;
use engine::{batch::WorkingMemory, delivery::DeliveryVerdict};
use indexmap::IndexMap;
use protos::{Resource, Signal, count_items, write};

use crate::outcomes::not_translated;

/// The memory that is reserved for each byte of a request: its parts, their JSON while it grows, and
/// the compressed result.
const EXPANSION: usize = 12;

/// Some resources of a request.
#[derive(Default)]
pub(crate) struct ResourceGroup {
    /// An OTLP request with these resources.
    pub(crate) body: Vec<u8>,
    /// The indexes of their items in the whole request.
    pub(crate) items: Vec<u64>,
}

/// Groups the resources that have items by `key`, and reserves the memory to serialise them.
pub(crate) fn by_resource<K: Eq + Hash>(
    signal: Signal,
    body: &Bytes,
    memory: &mut WorkingMemory,
    key: impl Fn(Resource<'_>) -> K,
) -> Result<IndexMap<K, ResourceGroup>, DeliveryVerdict> {
    memory
        .reserve(EXPANSION * body.len())
        .map_err(not_translated)?;
    let mut groups = IndexMap::<K, ResourceGroup>::new();
    let mut next = 0;
    for resource in protos::resources(body) {
        let group = groups.entry(key(resource)).or_default();
        let start = group.body.len();
        write::bytes(&mut group.body, 1, resource.bytes());
        let items = count_items(signal, &group.body[start..]);
        group.items.extend(next..next + items);
        next += items;
    }
    groups.retain(|_, group| !group.items.is_empty());
    Ok(groups)
}

/// The value of a resource attribute, if it is a string that is not empty.
pub(crate) fn string_attribute(resource: Resource<'_>, key: &str) -> Option<String> {
    let value = resource.attribute(key)?.as_str()?;
    (!key.is_empty() && !value.is_empty()).then(|| value.to_owned())
}

pub(crate) fn otlp_json(signal: Signal, body: &[u8]) -> Result<Vec<u8>, DeliveryVerdict> {
    let json = protos::json::from_protobuf(signal, body);
    json.map(String::into_bytes).map_err(|error| {
        DeliveryVerdict::rejected(
            "unreadable",
            format!("cannot encode the request as JSON: {error}"),
        )
    })
}
