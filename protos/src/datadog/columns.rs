//! The columnar series format that agents send since version 7.81.
//!
//! Repeated values are stored in dictionaries and referenced by 1-based index; 0 means none.
//! Indexes and timestamps are delta-encoded. The point columns concatenate the points of all
//! series.

use std::borrow::Cow;

use super::tree::ValueTree;
use crate::{
    field::{Fields, Value, all, bytes, varints},
    translate::{ElementCounter, FormatError},
    varint,
};

type Result<T> = std::result::Result<T, FormatError>;

/// Fields of `Payload`.
const METADATA: u32 = 2;
const DATA: u32 = 3;

/// Dictionaries of `MetricData`.
const NAMES: u32 = 1;
const TAGS: u32 = 2;
const TAG_SETS: u32 = 3;
const RESOURCES: u32 = 4;
const RESOURCE_SET_LENGTHS: u32 = 5;
const RESOURCE_TYPES: u32 = 6;
const RESOURCE_NAMES: u32 = 7;
const SOURCES: u32 = 8;

/// Columns with one value per series.
const TYPES: u32 = 10;
const NAME_REFS: u32 = 11;
const TAG_SET_REFS: u32 = 12;
const RESOURCE_SET_REFS: u32 = 13;
const INTERVALS: u32 = 14;
const POINT_COUNTS: u32 = 15;
const SOURCE_REFS: u32 = 23;

/// Columns with one value per point.
const TIMES: u32 = 16;
const INTEGERS: u32 = 17;
const FLOATS: u32 = 18;
const DOUBLES: u32 = 19;

/// Bits of the series type that select the value column.
const VALUES: u64 = 0xf0;

/// Converts the columns to the structure of `/api/v2/series`.
///
/// # Errors
/// Fails if a column is too short, an index is out of range, or the expanded series exceed the
/// budget.
pub(super) fn decode_series<'a>(
    payload: &'a [u8],
    elements: &mut ElementCounter,
) -> Result<ValueTree<'a>> {
    let mut fields = Fields::new(payload);
    fields.by_ref().for_each(drop);
    fields.finish()?;
    let data = bytes(payload, DATA).unwrap_or_default();
    let common = bytes(payload, METADATA).unwrap_or_default();
    let dictionaries = Dictionaries::new(data, common, elements)?;

    let number = |column| varints(data, column).map(Ok);
    let index = |column| {
        let differences = varints(data, column).map(decode_zigzag);
        differences.scan(0_i64, |index, difference| {
            *index = index.wrapping_add(difference);
            Some(Ok(*index))
        })
    };
    let mut names = index(NAME_REFS);
    let mut tag_sets = index(TAG_SET_REFS);
    let mut resource_sets = index(RESOURCE_SET_REFS);
    let mut sources = index(SOURCE_REFS);
    let mut intervals = number(INTERVALS);
    let mut counts = number(POINT_COUNTS);
    let mut times = index(TIMES);
    let mut integers = varints(data, INTEGERS).map(|value| Ok(decode_zigzag(value) as f64));
    let mut floats = read_floats(data, FLOATS);
    let mut doubles = read_floats(data, DOUBLES);

    let mut all = Vec::new();
    for kind in varints(data, TYPES) {
        let name = look_up(&dictionaries.names, next_value(&mut names)?)?;
        let tags = look_up(&dictionaries.tag_sets, next_value(&mut tag_sets)?)?;
        let resources = look_up(&dictionaries.resource_sets, next_value(&mut resource_sets)?)?;
        let source = look_up(&dictionaries.sources, next_value(&mut sources)?)?;
        for text in [name, tags, resources, source] {
            elements.take(element_count(text))?;
        }
        let interval = next_value(&mut intervals)?;
        let mut points = Vec::new();
        for _ in 0..next_value(&mut counts)? {
            elements.count()?;
            let time = next_value(&mut times)?;
            let value = match kind & VALUES {
                0x00 => 0.0,
                0x10 => next_value(&mut integers)?,
                0x20 => next_value(&mut floats)?,
                0x30 => next_value(&mut doubles)?,
                _ => return Err(FormatError::new("unknown value type")),
            };
            points.push(build_map([
                ("timestamp", ValueTree::Int(time.into())),
                ("value", ValueTree::Double(value)),
            ]));
        }
        all.push(build_map([
            ("metric", name.clone()),
            ("tags", tags.clone()),
            ("resources", resources.clone()),
            ("source_type_name", source.clone()),
            ("type", ValueTree::Int((kind & 0xf).into())),
            ("interval", ValueTree::Int(interval.into())),
            ("points", ValueTree::List(points)),
        ]));
    }
    Ok(build_map([("series", ValueTree::List(all))]))
}

/// Returns the next value of a column.
fn next_value<T>(column: &mut impl Iterator<Item = Result<T>>) -> Result<T> {
    let next = column.next();
    next.unwrap_or_else(|| {
        Err(FormatError::new(
            "a column of the Datadog payload is too short",
        ))
    })
}

fn build_map<'a, const N: usize>(members: [(&'static str, ValueTree<'a>); N]) -> ValueTree<'a> {
    let members = members.into_iter();
    ValueTree::Map(
        members
            .map(|(name, value)| (ValueTree::Text(name.into()), value))
            .collect(),
    )
}

fn decode_zigzag(zigzag: u64) -> i64 {
    (zigzag >> 1).cast_signed() ^ -((zigzag & 1).cast_signed())
}

/// Looks up a dictionary entry.
fn look_up<'t, 'a>(dictionary: &'t [ValueTree<'a>], index: i64) -> Result<&'t ValueTree<'a>> {
    let found = usize::try_from(index).ok();
    let found = found.and_then(|index| dictionary.get(index));
    found.ok_or_else(|| FormatError::new("dictionary index is out of range"))
}

/// Number of elements that a copy counts as.
fn element_count(tree: &ValueTree<'_>) -> u64 {
    match tree {
        ValueTree::List(list) => 1 + list.iter().map(element_count).sum::<u64>(),
        ValueTree::Map(members) => {
            1 + members
                .iter()
                .map(|(_, value)| element_count(value))
                .sum::<u64>()
        }
        text => 1 + text.text().len() as u64 / 32,
    }
}

/// Reads a `float` or `double` column.
fn read_floats(data: &[u8], column: u32) -> impl Iterator<Item = Result<f64>> {
    let fields = Fields::new(data).filter(move |field| field.number == column);
    fields.flat_map(move |field| {
        let (packed, single) = match field.value {
            Value::Bytes(packed) => (packed, None),
            Value::Fixed32(bits) => (&[][..], Some(f32::from_bits(bits).into())),
            Value::Fixed64(bits) => (&[][..], Some(f64::from_bits(bits))),
            _ => (&[][..], None),
        };
        let width = if column == FLOATS { 4 } else { 8 };
        let packed = packed.chunks_exact(width).map(|number| {
            let double = number.first_chunk().copied().map(f64::from_le_bytes);
            let float = || number.first_chunk().copied().map(f32::from_le_bytes);
            double
                .or_else(|| float().map(f64::from))
                .unwrap_or_default()
        });
        single.into_iter().chain(packed).map(Ok)
    })
}

/// The dictionaries that series refer to. Entry 0 of each is empty.
struct Dictionaries<'a> {
    names: Vec<ValueTree<'a>>,
    tag_sets: Vec<ValueTree<'a>>,
    resource_sets: Vec<ValueTree<'a>>,
    sources: Vec<ValueTree<'a>>,
}

impl<'a> Dictionaries<'a> {
    /// Reads the dictionaries of `data` and adds the `common` tags and resources to every set.
    fn new(data: &'a [u8], common: &'a [u8], elements: &mut ElementCounter) -> Result<Self> {
        let mut read =
            |dictionary| read_strings(bytes(data, dictionary).unwrap_or_default(), elements);
        let names = read(NAMES)?;
        let tags = read(TAGS)?;
        let resources = read(RESOURCES)?;
        let sources = read(SOURCES)?;
        let lossy = |text: &'a [u8]| ValueTree::Text(String::from_utf8_lossy(text));
        let common_tags: Vec<ValueTree<'a>> = all(common, 1).map(lossy).collect();
        let common_resources: Vec<ValueTree<'a>> = all(common, 2).map(lossy).collect();
        Ok(Self {
            names,
            tag_sets: tag_sets(data, &tags, &common_tags, elements)?,
            resource_sets: resource_sets(data, &resources, &common_resources, elements)?,
            sources,
        })
    }
}

/// Reads a dictionary of length-prefixed strings.
fn read_strings<'a>(
    mut rest: &'a [u8],
    elements: &mut ElementCounter,
) -> Result<Vec<ValueTree<'a>>> {
    let mut texts = vec![ValueTree::Text(Cow::Borrowed(""))];
    while !rest.is_empty() {
        elements.count()?;
        let text = varint::read(rest, 0).and_then(|(length, at)| {
            let (text, after) = rest[at..].split_at_checked(usize::try_from(length).ok()?)?;
            rest = after;
            Some(text)
        });
        let text = text.ok_or_else(|| FormatError::new("truncated string in dictionary"))?;
        texts.push(ValueTree::Text(String::from_utf8_lossy(text)));
    }
    Ok(texts)
}

/// Reads length-prefixed tag sets. A negative index includes all tags of an earlier set.
fn tag_sets<'a>(
    data: &[u8],
    tags: &[ValueTree<'a>],
    common: &[ValueTree<'a>],
    elements: &mut ElementCounter,
) -> Result<Vec<ValueTree<'a>>> {
    let mut numbers = varints(data, TAG_SETS).map(|number| Ok(decode_zigzag(number)));
    let mut sets = vec![ValueTree::List(Vec::new())];
    while let Some(length) = numbers.next().transpose()? {
        let mut set = Vec::new();
        let mut index = 0_i64;
        for _ in 0..length {
            index = index.wrapping_add(next_value(&mut numbers)?);
            let added = match index {
                ..0 => look_up(&sets, index.wrapping_neg())?.elements(),
                index => std::slice::from_ref(look_up(tags, index)?),
            };
            for tag in added {
                elements.take(element_count(tag))?;
                set.push(tag.clone());
            }
        }
        sets.push(ValueTree::List(set));
    }

    for set in &mut sets {
        let ValueTree::List(set) = set else { continue };
        for tag in common {
            elements.take(element_count(tag))?;
            set.push(tag.clone());
        }
    }
    Ok(sets)
}

/// Reads resource sets, such as a host and a device.
fn resource_sets<'a>(
    data: &[u8],
    texts: &[ValueTree<'a>],
    common: &[ValueTree<'a>],
    elements: &mut ElementCounter,
) -> Result<Vec<ValueTree<'a>>> {
    let resource = |kind: &ValueTree<'a>, name: &ValueTree<'a>| {
        build_map([("type", kind.clone()), ("name", name.clone())])
    };

    let mut kinds = varints(data, RESOURCE_TYPES).map(|number| Ok(decode_zigzag(number)));
    let mut names = varints(data, RESOURCE_NAMES).map(|number| Ok(decode_zigzag(number)));
    let mut sets = vec![Vec::new()];
    for length in varints(data, RESOURCE_SET_LENGTHS) {
        let mut set = Vec::new();
        let mut kind = 0_i64;
        let mut name = 0_i64;
        for _ in 0..length {
            kind = kind.wrapping_add(next_value(&mut kinds)?);
            name = name.wrapping_add(next_value(&mut names)?);
            let resource = resource(look_up(texts, kind)?, look_up(texts, name)?);
            elements.take(element_count(&resource))?;
            set.push(resource);
        }
        sets.push(set);
    }

    let sets = sets.into_iter().map(|mut set| {
        for pair in common.chunks_exact(2) {
            let resource = resource(&pair[0], &pair[1]);
            elements.take(element_count(&resource))?;
            set.push(resource);
        }
        Ok(ValueTree::List(set))
    });
    sets.collect()
}
