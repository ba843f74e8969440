//! Reads encoded labels as bytes. They were validated on ingestion.

use protos::{Fields, write};

pub(crate) const NAME: &[u8] = protos::prometheus::NAME.as_bytes();

/// The label of an output that would otherwise have the same labels as one of its inputs.
pub(crate) const OUTPUT_LABEL: &[u8] = b"corten_aggregated";

/// The tag of a label in a series, and of the name in a label.
const FIRST_FIELD: u8 = 0x0a;

#[derive(Clone, Copy, Debug)]
pub(crate) struct RawLabel<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) value: &'a [u8],
    /// The whole field, with its tag.
    pub(crate) encoded: &'a [u8],
}

/// Iterates over the labels at the start of a series, and holds the rest of the series.
pub(crate) struct RawLabels<'a>(pub(crate) &'a [u8]);

impl<'a> Iterator for RawLabels<'a> {
    type Item = RawLabel<'a>;

    #[inline]
    fn next(&mut self) -> Option<RawLabel<'a>> {
        let label = read_short_label(self.0).or_else(|| read_label(self.0))?;
        self.0 = &self.0[label.encoded.len()..];
        Some(label)
    }
}

/// Reads the usual encoding, in which each length takes one byte.
#[inline]
fn read_short_label(series: &[u8]) -> Option<RawLabel<'_>> {
    let &[FIRST_FIELD, length @ ..0x80, FIRST_FIELD, name_length, ..] = series else {
        return None;
    };
    let encoded = series.get(..usize::from(length) + 2)?;
    let (name, rest) = encoded.get(4..)?.split_at_checked(name_length.into())?;
    let value = rest.get(2..)?;
    Some(RawLabel {
        name,
        value,
        encoded,
    })
}

fn read_label(series: &[u8]) -> Option<RawLabel<'_>> {
    let field = Fields::new(series)
        .next()
        .filter(|field| field.number == 1)?;
    let label = field.value.bytes()?;
    let part = |number| {
        Fields::new(label)
            .find(|part| part.number == number)?
            .value
            .bytes()
    };
    Some(RawLabel {
        name: part(1).unwrap_or_default(),
        value: part(2).unwrap_or_default(),
        encoded: field.raw,
    })
}

/// Replaces the labels that were read from `previous` with those in `current`. Returns how many leading
/// labels they share.
#[inline]
pub(crate) fn update_labels<'a>(
    labels: &mut Vec<RawLabel<'a>>,
    previous: &[u8],
    current: &'a [u8],
) -> usize {
    let words = previous
        .as_chunks::<8>()
        .0
        .iter()
        .zip(current.as_chunks::<8>().0);
    let equal_bytes = 8 * words.take_while(|(left, right)| left == right).count();

    let mut shared = 0;
    let mut offset = 0;
    while let Some(label) = labels.get(shared)
        && offset + label.encoded.len() <= equal_bytes
    {
        offset += label.encoded.len();
        shared += 1;
    }

    labels.truncate(shared);
    labels.extend(RawLabels(&current[offset..]));
    shared
}

/// The value of a label, or empty if it is absent.
pub(crate) fn value_of<'a>(labels: &[RawLabel<'a>], name: &[u8]) -> &'a [u8] {
    labels
        .iter()
        .find(|label| label.name == name)
        .map_or(&[], |label| label.value)
}

pub(crate) fn has_output_label(labels: &[u8]) -> bool {
    RawLabels(labels).any(|label| label.name == OUTPUT_LABEL)
}

/// Appends sorted labels, with [`OUTPUT_LABEL`] among them.
pub(crate) fn write_with_output_label(out: &mut Vec<u8>, labels: &[u8]) {
    let before = RawLabels(labels).take_while(|label| label.name < OUTPUT_LABEL);
    let (before, after) = labels.split_at(before.map(|label| label.encoded.len()).sum());
    out.extend_from_slice(before);
    write_label(out, OUTPUT_LABEL, b"true");
    out.extend_from_slice(after);
}

pub(crate) fn write_label(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    let size = |text: &[u8]| 1 + write::number_len(text.len() as u64) + text.len();
    out.push(FIRST_FIELD);
    write::number(out, (size(name) + size(value)) as u64);
    write::bytes(out, 1, name);
    write::bytes(out, 2, value);
}
