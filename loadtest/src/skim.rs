//! Locates the items in an encoded export request, and the number and checksum of each.
//!
//! An item's checksum is seeded with its resource, scope and metric, so an item that arrives under
//! another resource counts as corrupted.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    Signal,
    number::{ATTRIBUTE, ATTRIBUTE_LENGTH, ItemNumber, read_hex, write_hex},
    wire::{DecodeError, FieldCursor, Kind, WireField},
};

/// Field numbers that all three signals share.
const RESOURCES: u32 = 1;
const SCOPES: u32 = 2;
const ITEMS: u32 = 2;

/// The offsets of an item's number and checksum in the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ItemOffsets {
    /// In the trace ID and the span ID of the item or its exemplar.
    Ids { number: usize, checksum: usize },
    /// In hex, one after the other, in an attribute.
    Attribute(usize),
}

/// One item of a request.
#[derive(Clone, Debug)]
pub(crate) struct ScannedItem {
    /// The encoded item, without tag and length.
    pub(crate) record: Range<usize>,
    /// The position of its number, or `None` if the item did not come from the generator.
    pub(crate) offsets: Option<ItemOffsets>,
    /// The hash of its resource, scope and metric.
    pub(crate) context: u64,
    /// `None` unless it is a data point.
    pub(crate) point: Option<PointFields>,
}

/// The field numbers that differ between the kinds of data points.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PointFields {
    pub(crate) attributes: u32,
    pub(crate) exemplars: Option<u32>,
}

/// Calls `visit` for each item of `body`, an encoded export request of `signal`.
pub(crate) fn skim(
    signal: Signal,
    body: &[u8],
    mut visit: impl FnMut(ScannedItem) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    let mut request = FieldCursor::new(body, 0..body.len());
    while let Some(field) = request.next()? {
        if field.number == RESOURCES {
            skim_resource(signal, body, field.bytes()?, &mut visit)?;
        }
    }
    Ok(())
}

fn skim_resource(
    signal: Signal,
    body: &[u8],
    range: Range<usize>,
    visit: &mut impl FnMut(ScannedItem) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    let context = hash_fields(body, range.clone(), SCOPES, 0)?;
    let mut resource = FieldCursor::new(body, range);
    while let Some(scope) = resource.next()? {
        if scope.number != SCOPES {
            continue;
        }
        let range = scope.bytes()?;
        let context = hash_fields(body, range.clone(), ITEMS, context)?;
        let mut items = FieldCursor::new(body, range);
        while let Some(item) = items.next()? {
            if item.number != ITEMS {
                continue;
            }
            let record = item.bytes()?;
            match signal {
                Signal::Logs => visit(item_by_ids(body, record, 9, 10, context)?)?,
                Signal::Traces => visit(item_by_ids(body, record, 1, 2, context)?)?,
                Signal::Metrics => skim_metric(body, record, context, visit)?,
            }
        }
    }
    Ok(())
}

/// Hashes every field of a message except the repeated field `but`.
fn hash_fields(body: &[u8], range: Range<usize>, but: u32, seed: u64) -> Result<u64, DecodeError> {
    let mut hash = seed;
    let mut fields = FieldCursor::new(body, range);
    while let Some(field) = fields.next()? {
        if field.number != but {
            hash = xxh3_64_with_seed(&body[field.payload], hash ^ u64::from(field.number));
        }
    }
    Ok(hash)
}

fn item_by_ids(
    body: &[u8],
    record: Range<usize>,
    number_field: u32,
    checksum_field: u32,
    context: u64,
) -> Result<ScannedItem, DecodeError> {
    let mut number = None;
    let mut checksum = None;
    let mut fields = FieldCursor::new(body, record.clone());
    while let Some(field) = fields.next()? {
        if field.number == number_field && field.payload.len() == 16 {
            number = Some(field.payload.start);
        } else if field.number == checksum_field && field.payload.len() == 8 {
            checksum = Some(field.payload.start);
        }
    }
    let offsets = number
        .zip(checksum)
        .map(|(number, checksum)| ItemOffsets::Ids { number, checksum });
    Ok(ScannedItem {
        record,
        offsets,
        context,
        point: None,
    })
}

/// The kinds of metric data: their field in `Metric`, and the fields of a point's attributes and
/// exemplars.
const DATA_KINDS: [(u32, u32, Option<u32>); 5] = [
    (5, 7, Some(5)),
    (7, 7, Some(5)),
    (9, 9, Some(8)),
    (10, 1, Some(11)),
    (11, 7, None),
];

fn skim_metric(
    body: &[u8],
    range: Range<usize>,
    context: u64,
    visit: &mut impl FnMut(ScannedItem) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    let mut data = None;
    let mut hash = context;
    let mut fields = FieldCursor::new(body, range);
    while let Some(field) = fields.next()? {
        match DATA_KINDS.iter().find(|kind| kind.0 == field.number) {
            Some(&(_, attributes, exemplars)) => {
                data = Some((
                    field,
                    PointFields {
                        attributes,
                        exemplars,
                    },
                ))
            }
            None => hash = xxh3_64_with_seed(&body[field.payload], hash ^ u64::from(field.number)),
        }
    }

    let Some((data, layout)) = data else {
        return Ok(());
    };
    let range = data.bytes()?;
    let context = hash_fields(body, range.clone(), 1, hash ^ u64::from(data.number))?;
    let mut points = FieldCursor::new(body, range);
    while let Some(point) = points.next()? {
        if point.number == 1 {
            let record = point.bytes()?;
            let offsets = find_in_point(body, record.clone(), layout)?;
            visit(ScannedItem {
                record,
                offsets,
                context,
                point: Some(layout),
            })?;
        }
    }
    Ok(())
}

fn find_in_point(
    body: &[u8],
    record: Range<usize>,
    layout: PointFields,
) -> Result<Option<ItemOffsets>, DecodeError> {
    let mut fields = FieldCursor::new(body, record);
    while let Some(field) = fields.next()? {
        if Some(field.number) == layout.exemplars {
            return Ok(item_by_ids(body, field.bytes()?, 5, 4, 0)?.offsets);
        }
        if field.number == layout.attributes
            && let Some(at) = attribute_value(body, field)?
        {
            return Ok(Some(ItemOffsets::Attribute(at)));
        }
    }
    Ok(None)
}

/// Returns the position of the string value in `field`, if that is the number attribute.
fn attribute_value(body: &[u8], field: WireField) -> Result<Option<usize>, DecodeError> {
    let mut pair = FieldCursor::new(body, field.bytes()?);
    let mut ours = false;
    while let Some(part) = pair.next()? {
        match part.number {
            1 => ours = &body[part.bytes()?] == ATTRIBUTE.as_bytes(),
            2 if ours => {
                let mut value = FieldCursor::new(body, part.bytes()?);
                return Ok(value.next()?.and_then(|text| {
                    (text.kind == Kind::Bytes && text.payload.len() == ATTRIBUTE_LENGTH)
                        .then_some(text.payload.start)
                }));
            }
            _ => {}
        }
    }
    Ok(None)
}

/// Returns the number at `offsets`, or `None` if its digits are corrupted.
pub(crate) fn read_number(body: &[u8], offsets: ItemOffsets) -> Option<ItemNumber> {
    let mut bytes = [0; 16];
    match offsets {
        ItemOffsets::Ids { number, .. } => bytes.copy_from_slice(&body[number..number + 16]),
        ItemOffsets::Attribute(at) => {
            if !read_hex(&body[at..at + 32], &mut bytes) {
                return None;
            }
        }
    }
    Some(ItemNumber::from_bytes(bytes))
}

/// Writes the number into the item at `offsets`.
pub(crate) fn write_number(body: &mut [u8], offsets: ItemOffsets, number: ItemNumber) {
    match offsets {
        ItemOffsets::Ids { number: at, .. } => {
            body[at..at + 16].copy_from_slice(&number.to_bytes())
        }
        ItemOffsets::Attribute(at) => write_hex(&number.to_bytes(), &mut body[at..at + 32]),
    }
}

/// The checksum's position and length.
pub(crate) fn checksum_slot(offsets: ItemOffsets) -> Range<usize> {
    match offsets {
        ItemOffsets::Ids { checksum, .. } => checksum..checksum + 8,
        ItemOffsets::Attribute(at) => at + 32..at + ATTRIBUTE_LENGTH,
    }
}

/// Writes a checksum in the encoding that `offsets` uses.
pub(crate) fn write_checksum(body: &mut [u8], offsets: ItemOffsets, checksum: u64) {
    let slot = checksum_slot(offsets);
    match offsets {
        ItemOffsets::Ids { .. } => body[slot].copy_from_slice(&checksum.to_be_bytes()),
        ItemOffsets::Attribute(_) => write_hex(&checksum.to_be_bytes(), &mut body[slot]),
    }
}

/// Returns the checksum of a record whose checksum slot is zeroed. It is never 0, which is not a
/// valid span ID.
pub(crate) fn checksum(record: &[u8], context: u64) -> u64 {
    xxh3_64_with_seed(record, context).max(1)
}

/// Returns whether the item matches its checksum. `scratch` avoids an allocation.
pub(crate) fn is_intact(
    body: &[u8],
    item: &ScannedItem,
    offsets: ItemOffsets,
    scratch: &mut Vec<u8>,
) -> bool {
    let slot = checksum_slot(offsets);
    scratch.clear();
    scratch.extend_from_slice(&body[item.record.clone()]);
    let start = slot.start - item.record.start;
    let zeroed = start..start + slot.len();
    scratch[zeroed].fill(0);
    let sum = checksum(scratch, item.context).to_be_bytes();
    match offsets {
        ItemOffsets::Ids { .. } => body[slot] == sum,
        ItemOffsets::Attribute(_) => {
            let mut hex = [0; 16];
            write_hex(&sum, &mut hex);
            body[slot] == hex
        }
    }
}
