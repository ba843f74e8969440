//! The tables of a request's dictionary, and the fields that refer to them.

use super::ProfilesError;
use crate::field::{self, Fields};
use crate::schema::{FieldDescriptor, FieldKind, MessageName};

/// The field of a request that holds the dictionary.
pub(super) const DICTIONARY: u32 = 2;

/// The dictionary's fields. A table is identified by its position in this list.
pub(super) const TABLES: &[FieldDescriptor] = MessageName::ProfilesDictionary.fields();

const MAPPINGS: usize = 0;
const LOCATIONS: usize = 1;
const FUNCTIONS: usize = 2;
const LINKS: usize = 3;
pub(super) const STRINGS: usize = 4;
const ATTRIBUTES: usize = 5;
const STACKS: usize = 6;

/// One value for each table.
pub(super) type PerTable<T> = [T; TABLES.len()];

/// The table that a field refers to, if it holds indexes.
pub(super) fn table_of(field: &FieldDescriptor) -> Option<usize> {
    match field.name {
        "mapping_index" => Some(MAPPINGS),
        "location_indices" => Some(LOCATIONS),
        "function_index" => Some(FUNCTIONS),
        "link_index" => Some(LINKS),
        "attribute_indices" => Some(ATTRIBUTES),
        "stack_index" => Some(STACKS),
        name => name.ends_with("_strindex").then_some(STRINGS),
    }
}

/// The dictionary entries of a request, each with its table.
pub(super) fn entries(body: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    field::all(body, DICTIONARY)
        .flat_map(Fields::new)
        .filter_map(|entry| {
            let table = TABLES
                .iter()
                .position(|table| table.number == entry.number)?;
            Some((table, entry.value.bytes()?))
        })
}

/// Checks that all indexes of a well-formed request are within their tables.
pub(super) fn check_indexes(body: &[u8]) -> Result<(), ProfilesError> {
    let mut lengths = PerTable::<u64>::default();
    for (table, _) in entries(body) {
        lengths[table] += 1;
    }
    check_message(MessageName::ProfilesRequest, body, &lengths)
}

fn check_message(
    name: MessageName,
    message: &[u8],
    lengths: &PerTable<u64>,
) -> Result<(), ProfilesError> {
    for field in Fields::new(message) {
        let Some(descriptor) = name.field(field.number) else {
            continue;
        };
        if let FieldKind::Message(inner) = descriptor.kind {
            check_message(inner, field.value.bytes().unwrap_or_default(), lengths)?;
        } else if let Some(table) = table_of(descriptor) {
            // Index 0 means "not set", and some clients omit the tables that they do not use.
            let length = lengths[table];
            let mut indexes = field::varints(field.raw, field.number);
            if let Some(index) = indexes.find(|index| *index >= length.max(1)) {
                return Err(ProfilesError::Index {
                    field: descriptor.name,
                    index: index as i64,
                    table: TABLES[table].name,
                    length,
                });
            }
        }
    }
    Ok(())
}
