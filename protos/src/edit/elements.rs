//! Edits the elements of arrays and maps, which keep their shape.

use super::Encoded;
use crate::{Attribute, AttributeValue, field::write_bytes};

/// The outcome for one element of an array or map.
#[derive(Debug)]
pub enum ElementChange {
    /// The element is copied as it is.
    Keep,
    /// The element gets this value.
    Replace(Encoded<'static>),
    /// The element is omitted.
    Remove,
}

impl From<Option<Encoded<'static>>> for ElementChange {
    fn from(replacement: Option<Encoded<'static>>) -> Self {
        replacement.map_or(Self::Keep, Self::Replace)
    }
}

/// Calls `change` with each element of an array or map, and with its key in a map. Returns the
/// edited value, or `None` if nothing changes.
pub fn edit_elements(
    value: &AttributeValue<'_>,
    mut change: impl FnMut(Option<&str>, &AttributeValue<'_>) -> ElementChange,
) -> Option<Encoded<'static>> {
    const ARRAY: u32 = 5;
    const MAP: u32 = 6;
    let (number, fields) = match value {
        AttributeValue::Array(values) => (ARRAY, &values.0),
        AttributeValue::Map(entries) => (MAP, &entries.fields),
        _ => return None,
    };

    // Most values do not change, so the copy starts at the first change.
    let mut edited: Option<Vec<u8>> = None;
    for (index, field) in fields.clone().enumerate() {
        let (key, outcome) = match field.value.bytes().filter(|_| field.number == 1) {
            Some(pair) if number == MAP => {
                let Attribute { key, value } = Attribute::new(pair);
                (Some(key), change(Some(key), &value))
            }
            Some(element) => (None, change(None, &AttributeValue::new(element))),
            None => (None, ElementChange::Keep),
        };
        if edited.is_none() && matches!(outcome, ElementChange::Keep) {
            continue;
        }

        let out = edited.get_or_insert_with(|| {
            let before = fields.clone().take(index);
            before.flat_map(|field| field.raw).copied().collect()
        });
        match (outcome, key) {
            (ElementChange::Keep, _) => out.extend_from_slice(field.raw),
            (ElementChange::Replace(value), None) => write_bytes(out, 1, &value.0),
            (ElementChange::Replace(value), Some(key)) => {
                let mut pair = Vec::new();
                write_bytes(&mut pair, 1, key.as_bytes());
                write_bytes(&mut pair, 2, &value.0);
                write_bytes(out, 1, &pair);
            }
            (ElementChange::Remove, _) => {}
        }
    }
    edited.map(|list| Encoded::from_field(number, &list))
}

/// Replaces a scalar, or every scalar in an array or map at any depth. Returns `None` if there is
/// none.
pub fn replace_scalars(
    value: &AttributeValue<'_>,
    replace: &dyn Fn(&AttributeValue<'_>) -> Encoded<'static>,
) -> Option<Encoded<'static>> {
    if value.has_elements() {
        edit_elements(value, |_, element| replace_scalars(element, replace).into())
    } else {
        Some(replace(value))
    }
}
