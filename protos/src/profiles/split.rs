//! Splits a request into parts whose dictionaries hold only the entries that they use, so that one
//! tenant never receives the symbols or attributes of another.
//!
//! The parts omit unknown fields, which could hold indexes that are no longer valid.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use hashbrown::HashMap;

use super::dictionary::{self, DICTIONARY, PerTable, TABLES, table_of};
use crate::field::{self, Fields, Value, write_bytes, write_varint};
use crate::resource::{ENTRIES, RESOURCES, SCOPES};
use crate::schema::{FieldKind, MessageName};
use crate::{BufferCharge, MemoryMeter, Resource, SplitPart, Unmetered, resources, varint};

/// The memory that indexing or renumbering one dictionary entry takes.
const ENTRY_BYTES: usize = 48;

/// Groups the resources that have profiles by bucket. A request with one bucket is returned
/// unchanged, unless it has empty resources. The result is empty if `meter` denies memory.
pub fn split(
    body: &Bytes,
    meter: &mut dyn MemoryMeter,
    mut bucket_of: impl FnMut(Resource<'_>) -> u64,
) -> Vec<SplitPart> {
    let mut buckets = BTreeMap::<u64, (u64, Vec<&[u8]>)>::new();
    let mut has_empty = false;
    for resource in resources(body) {
        let count = super::of_resource(resource).count() as u64;
        has_empty |= count == 0;
        if count > 0 {
            let (items, members) = buckets.entry(bucket_of(resource)).or_default();
            *items += count;
            members.push(resource.bytes());
        }
    }

    if buckets.len() == 1
        && !has_empty
        && let Some((bucket, (items, _))) = buckets.pop_first()
    {
        return vec![SplitPart {
            bucket,
            items,
            body: body.clone(),
        }];
    }

    if !meter.charge(2 * ENTRY_BYTES * dictionary::entries(body).count()) {
        return Vec::new();
    }
    let tables = read_tables(body);
    let parts = buckets.into_iter().map(|(bucket, (items, members))| {
        let body = PartBuilder::new(&tables).build(&members, meter)?.into();
        Some(SplitPart {
            bucket,
            items,
            body,
        })
    });
    parts.collect::<Option<Vec<_>>>().unwrap_or_default()
}

/// Copies the wanted profiles, which are numbered from 0, with their resources and scopes.
pub fn select(body: &[u8], wanted: impl Fn(u64) -> bool) -> Vec<u8> {
    let mut next = 0;
    let mut selected = Vec::new();
    for resource in resources(body) {
        selected.extend(retain_children(resource.bytes(), SCOPES, |scope| {
            retain_children(scope, ENTRIES, |profile| {
                next += 1;
                wanted(next - 1).then(|| profile.to_vec())
            })
        }));
    }
    let selected: Vec<&[u8]> = selected.iter().map(Vec::as_slice).collect();
    let tables = read_tables(body);
    PartBuilder::new(&tables)
        .build(&selected, &mut Unmetered)
        .unwrap_or_default()
}

/// Replaces or removes the children in field `number`. Returns `None` if none remains.
fn retain_children(
    message: &[u8],
    number: u32,
    mut keep: impl FnMut(&[u8]) -> Option<Vec<u8>>,
) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let mut has_children = false;
    for field in Fields::new(message) {
        if field.number != number {
            out.extend_from_slice(field.raw);
        } else if let Some(child) = field.value.bytes().and_then(&mut keep) {
            write_bytes(&mut out, number, &child);
            has_children = true;
        }
    }
    has_children.then_some(out)
}

fn read_tables(body: &[u8]) -> PerTable<Vec<&[u8]>> {
    let mut tables = PerTable::<Vec<&[u8]>>::default();
    for (table, entry) in dictionary::entries(body) {
        tables[table].push(entry);
    }
    tables
}

/// Builds one part, and numbers its dictionary entries in the order of their first use.
struct PartBuilder<'a> {
    source: &'a PerTable<Vec<&'a [u8]>>,
    new_indexes: PerTable<HashMap<u64, u64>>,
    /// The entries that have a new index but are not copied yet, each with its table.
    pending: VecDeque<(usize, &'a [u8])>,
}

impl<'a> PartBuilder<'a> {
    fn new(source: &'a PerTable<Vec<&'a [u8]>>) -> Self {
        let mut builder = Self {
            source,
            new_indexes: Default::default(),
            pending: VecDeque::new(),
        };
        // An omitted index refers to the first entry, which must therefore stay first.
        for table in 0..TABLES.len() {
            builder.renumber(table, 0);
        }
        builder
    }

    fn build(mut self, resources: &[&[u8]], meter: &mut dyn MemoryMeter) -> Option<Vec<u8>> {
        // The 2 bytes are for the tag and the length.
        let mut charge = |message: &[u8]| {
            meter
                .charge(BufferCharge::FACTOR * (message.len() + 2))
                .then_some(())
        };

        let mut out = Vec::new();
        for &resource in resources {
            charge(resource)?;
            write_bytes(
                &mut out,
                RESOURCES,
                &self.copy(MessageName::ResourceProfiles, resource),
            );
        }

        let mut tables = PerTable::<Vec<u8>>::default();
        while let Some((table, entry)) = self.pending.pop_front() {
            charge(entry)?;
            let encoded = &mut tables[table];
            let number = TABLES[table].number;
            match TABLES[table].kind {
                FieldKind::Message(name) => write_bytes(encoded, number, &self.copy(name, entry)),
                _ => write_bytes(encoded, number, entry),
            }
        }
        write_bytes(&mut out, DICTIONARY, &tables.concat());
        Some(out)
    }

    fn renumber(&mut self, table: usize, index: u64) -> u64 {
        let next = self.new_indexes[table].len() as u64;
        let new = *self.new_indexes[table].entry(index).or_insert(next);
        if new == next {
            let entry = self.source[table].get(index as usize).copied();
            self.pending.push_back((table, entry.unwrap_or_default()));
        }
        new
    }

    /// Copies a message with its indexes renumbered.
    fn copy(&mut self, name: MessageName, message: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        for field in Fields::new(message) {
            let Some(descriptor) = name.field(field.number) else {
                continue;
            };
            match (descriptor.kind, table_of(descriptor), field.value) {
                (FieldKind::Message(inner), _, Value::Bytes(content)) => {
                    write_bytes(&mut out, field.number, &self.copy(inner, content));
                }
                (_, Some(table), Value::Varint(index)) => {
                    write_varint(&mut out, field.number, self.renumber(table, index));
                }
                (_, Some(table), _) => {
                    let mut packed = Vec::new();
                    for index in field::varints(field.raw, field.number) {
                        varint::write(&mut packed, self.renumber(table, index));
                    }
                    write_bytes(&mut out, field.number, &packed);
                }
                _ => out.extend_from_slice(field.raw),
            }
        }
        out
    }
}
