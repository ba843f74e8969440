//! Translates and sorts label names once per list of attribute keys, instead of once per data
//! point. The points of a metric usually differ only in their attribute values.

use super::name::NameRules;
use super::point_labels::{LabelPosition, PointLabels};
use crate::attribute::write_value;
use crate::field::{self, Fields, Value};
use crate::prometheus::NAME;
use crate::{AttributeValue, varint};

/// Limits on the cache, which outlives requests.
const ORDERS_MAX: usize = 16;
pub(super) const KEYS_MAX: usize = 64;
const KEY_BYTES_MAX: usize = 128;

/// The key and the encoded `AnyValue` of an attribute.
pub(super) type EncodedAttribute<'a> = (&'a [u8], &'a [u8]);

/// The label orders of recent data points, most recently used first.
#[derive(Debug, Default)]
pub(super) struct LabelOrderCache {
    orders: Vec<LabelOrder>,
    text: String,
    pub(super) rules: NameRules,
}

#[derive(Debug)]
struct LabelOrder {
    keys: Vec<Vec<u8>>,
    shared_labels: usize,
    bound_name: &'static str,
    /// Sorted by name. `None` if names collide.
    labels: Option<Vec<OrderedLabel>>,
}

#[derive(Debug)]
struct OrderedLabel {
    name: String,
    position: LabelPosition,
    /// The index of its value, counting first the shared labels and then the attributes.
    source: usize,
}

impl LabelOrderCache {
    /// Encodes the labels of a point. `shared` has those of its resource and scope, whose names may
    /// depend only on their number.
    ///
    /// Returns false if label names collide or the keys exceed the limits.
    pub(super) fn encode(
        &mut self,
        shared: &[(String, String)],
        bound_name: &'static str,
        attributes: &[EncodedAttribute<'_>],
        out: &mut PointLabels,
    ) -> bool {
        if attributes.len() > KEYS_MAX
            || attributes.iter().any(|(key, _)| key.len() > KEY_BYTES_MAX)
        {
            return false;
        }

        let found = self.orders.iter().position(|order| {
            let mut keys = order.keys.iter().zip(attributes.iter());
            (order.keys.len(), order.shared_labels) == (attributes.len(), shared.len())
                && order.bound_name == bound_name
                && keys.all(|(key, attribute)| key.as_slice() == attribute.0)
        });
        match found {
            Some(0) => {}
            Some(index) => self.orders[..=index].rotate_right(1),
            None => {
                self.orders.truncate(ORDERS_MAX - 1);
                let order = LabelOrder::new(shared, attributes, bound_name, &self.rules);
                self.orders.insert(0, order);
            }
        }

        let Some(labels) = &self.orders[0].labels else {
            return false;
        };
        out.clear(bound_name);
        let mut digits = itoa::Buffer::new();
        for label in labels {
            let value = match shared.get(label.source) {
                Some((_, value)) => value.as_bytes(),
                None => value_text(
                    attributes[label.source - shared.len()].1,
                    &mut self.text,
                    &mut digits,
                ),
            };
            out.push(&label.name, label.position, value);
        }
        true
    }
}

impl LabelOrder {
    fn new(
        shared: &[(String, String)],
        attributes: &[EncodedAttribute<'_>],
        bound_name: &'static str,
        rules: &NameRules,
    ) -> Self {
        let keys: Vec<_> = attributes.iter().map(|(key, _)| key.to_vec()).collect();
        let own = keys
            .iter()
            .map(|key| rules.label_name(field::utf8(key)).into_owned());
        let names = shared.iter().map(|(name, _)| name.clone()).chain(own);
        let mut labels: Vec<_> = names
            .enumerate()
            .filter(|(_, name)| !name.is_empty() && name != NAME)
            .map(|(source, name)| OrderedLabel {
                position: LabelPosition::new(&name, bound_name),
                name,
                source,
            })
            .collect();

        labels.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        let is_unique = labels.is_sorted_by(|a, b| a.name < b.name);
        Self {
            keys,
            shared_labels: shared.len(),
            bound_name,
            labels: is_unique.then_some(labels),
        }
    }
}

#[inline]
pub(super) fn read_attribute(message: &[u8]) -> EncodedAttribute<'_> {
    // SDKs write the key and then the value, and most have one-byte lengths.
    if let [0x0a, key_length @ 0..=0x7f, rest @ ..] = message
        && let Some((key, [0x12, length @ 0..=0x7f, value @ ..])) =
            rest.split_at_checked(usize::from(*key_length))
        && usize::from(*length) == value.len()
    {
        return (key, value);
    }
    let mut attribute: EncodedAttribute<'_> = (&[], &[]);
    for field in Fields::new(message) {
        match (field.number, field.value) {
            (1, Value::Bytes(key)) => attribute.0 = key,
            (2, Value::Bytes(value)) => attribute.1 = value,
            _ => {}
        }
    }
    attribute
}

/// The label value for an encoded `AnyValue`.
fn value_text<'a>(
    value: &'a [u8],
    buffer: &'a mut String,
    digits: &'a mut itoa::Buffer,
) -> &'a [u8] {
    if let [0x0a, length, text @ ..] = value
        && usize::from(*length) == text.len()
        && value.is_ascii()
    {
        return text;
    }
    // Status codes and ports are frequent, and `fmt` is slow.
    if value.first() == Some(&0x18)
        && let Some((integer, end)) = varint::read(value, 1)
        && end == value.len()
    {
        return digits.format(integer as i64).as_bytes();
    }
    match AttributeValue::new(value) {
        AttributeValue::Text(text) => text.as_bytes(),
        value => {
            buffer.clear();
            write_value(buffer, &value);
            buffer.as_bytes()
        }
    }
}
