//! Resolves the attributes of resources and scopes that refer to the string table, as the
//! Collector's do. Attribute readers and editors then need no dictionary.

use super::dictionary::{self, STRINGS};
use crate::field::{self, Field, Fields, Value, write_bytes};
use crate::schema::{FieldKind, MessageName};
use crate::{Budget, BufferCharge, FormatError};

/// `KeyValue.key` and `AnyValue.string_value`.
const INLINE_STRING: u32 = 1;
const KEY_STRINDEX: u32 = 3;
const STRING_VALUE_STRINDEX: u32 = 8;

/// Whether [`inline_strings`] would change the request.
pub fn has_string_references(body: &[u8]) -> bool {
    has_references(MessageName::ProfilesRequest, body)
}

/// Replaces the string indexes in the attributes of resources and scopes with their strings.
///
/// # Errors
/// Fails if that needs more memory than `budget` allows.
pub fn inline_strings(body: &[u8], budget: &Budget) -> Result<Vec<u8>, FormatError> {
    let strings = || dictionary::entries(body).filter(|(table, _)| *table == STRINGS);
    let mut inliner = StringInliner {
        strings: Vec::new(),
        used: 0,
        limit: budget.heap,
    };
    inliner.charge(body.len() + strings().count() * size_of::<&[u8]>())?;
    inliner.strings.extend(strings().map(|(_, string)| string));
    inliner.copy(MessageName::ProfilesRequest, body)
}

fn has_references(name: MessageName, message: &[u8]) -> bool {
    Fields::new(message).any(|field| match nested_message(name, field) {
        Some((inner, content)) => has_references(inner, content),
        None => string_index(name, field).is_some(),
    })
}

/// The message in a field, if it can contain attributes of a resource or scope.
fn nested_message(name: MessageName, field: Field<'_>) -> Option<(MessageName, &[u8])> {
    match name.field(field.number)?.kind {
        FieldKind::Message(MessageName::Profile | MessageName::ProfilesDictionary) => None,
        FieldKind::Message(inner) => Some((inner, field.value.bytes()?)),
        _ => None,
    }
}

fn string_index(name: MessageName, field: Field<'_>) -> Option<usize> {
    match (name, field.number, field.value) {
        (MessageName::KeyValue, KEY_STRINDEX, Value::Varint(index @ 1..))
        | (MessageName::AnyValue, STRING_VALUE_STRINDEX, Value::Varint(index)) => {
            Some(index as usize)
        }
        _ => None,
    }
}

struct StringInliner<'a> {
    strings: Vec<&'a [u8]>,
    used: u64,
    limit: u64,
}

impl StringInliner<'_> {
    fn charge(&mut self, bytes: usize) -> Result<(), FormatError> {
        self.used += (BufferCharge::FACTOR * bytes) as u64;
        if self.used > self.limit {
            return Err(FormatError::memory_limit(self.limit));
        }
        Ok(())
    }

    fn copy(&mut self, name: MessageName, message: &[u8]) -> Result<Vec<u8>, FormatError> {
        // The index wins over a key that is also set. Readers then see only one key.
        let replaces_key =
            name == MessageName::KeyValue && field::varint(message, KEY_STRINDEX) != 0;
        let mut out = Vec::new();
        for field in Fields::new(message) {
            if let Some((inner, content)) = nested_message(name, field) {
                write_bytes(&mut out, field.number, &self.copy(inner, content)?);
            } else if let Some(index) = string_index(name, field) {
                let string = self.strings.get(index).copied().unwrap_or_default();
                self.charge(string.len())?;
                write_bytes(&mut out, INLINE_STRING, string);
            } else if !(replaces_key && field.number == INLINE_STRING) {
                out.extend_from_slice(field.raw);
            }
        }
        Ok(out)
    }
}
