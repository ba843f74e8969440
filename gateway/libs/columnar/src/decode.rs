//! Restores a message from its columns. The input is untrusted.

use prost::encoding::{encode_varint, encoded_len_varint};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    COLUMNS_MAX, ColumnKind, DEPTH_MAX, DICTIONARY_MAX, MARKER, TIME_LENGTH, TIME_MICROSECONDS,
    TIME_NEGATIVE, read_bytes, read_prefixed, read_value, read_varint,
};

/// The reason that a message was not restored.
#[derive(Debug, PartialEq, Eq)]
pub enum RestoreError<E> {
    Corrupt,
    TooLarge,
    /// The caller refused an allocation.
    Refused(E),
}

struct ColumnReader<'a> {
    tag: u64,
    kind: ColumnKind,
    codes: &'a [u8],
    data: &'a [u8],
    dictionary: Vec<&'a [u8]>,
    last_string: &'a [u8],
    last_time: u64,
}

/// A buffer that never grows beyond the declared length of the message.
struct BoundedOutput(Vec<u8>);

/// Restores a message of at most `limit` bytes, and calls `admit` before allocating.
///
/// # Errors
/// If the body is corrupt or exceeds the limit, or if `admit` fails.
pub fn restore<E>(
    body: &[u8],
    limit: u64,
    admit: &mut dyn FnMut(u64) -> Result<(), E>,
) -> Result<Vec<u8>, RestoreError<E>> {
    let mut input = body.strip_prefix(&[MARKER]).ok_or(RestoreError::Corrupt)?;
    let mut next_varint = || read_varint(&mut input).ok_or(RestoreError::<E>::Corrupt);
    let length = next_varint()?;
    let checksum = next_varint()?;
    let count = next_varint()?;
    if length > limit {
        return Err(RestoreError::TooLarge);
    }
    if count > COLUMNS_MAX as u64 {
        return Err(RestoreError::Corrupt);
    }

    let mut shape = read_prefixed(&mut input).ok_or(RestoreError::Corrupt)?;
    admit(length.saturating_add(count * size_of::<ColumnReader<'_>>() as u64))
        .map_err(RestoreError::Refused)?;
    let mut columns = Vec::with_capacity(count as usize);
    for _ in 0..count {
        let mut column = ColumnReader::parse(&mut input).ok_or(RestoreError::Corrupt)?;
        let entries = column.codes.len().min(DICTIONARY_MAX);
        admit((entries * size_of::<&[u8]>()) as u64).map_err(RestoreError::Refused)?;
        column.dictionary.reserve_exact(entries);
        columns.push(column);
    }

    let mut out = BoundedOutput(Vec::with_capacity(length as usize));
    write_message(&mut shape, &mut columns, &mut out, 0).ok_or(RestoreError::Corrupt)?;
    if out.0.len() as u64 != length || xxh3_64(&out.0) != checksum {
        return Err(RestoreError::Corrupt);
    }
    Ok(out.0)
}

fn write_message(
    shape: &mut &[u8],
    columns: &mut [ColumnReader<'_>],
    out: &mut BoundedOutput,
    depth: usize,
) -> Option<()> {
    let mut last_time = None;
    while let Some(index) = read_varint(shape)?.checked_sub(1) {
        let column = columns.get_mut(usize::try_from(index).ok()?)?;
        out.push_varint(column.tag)?;

        match column.kind {
            ColumnKind::Message if depth >= DEPTH_MAX => return None,
            ColumnKind::Message => {
                let start = out.0.len();
                write_message(shape, columns, out, depth + 1)?;
                let length = (out.0.len() - start) as u64;
                out.push_varint(length)?;
                out.0[start..].rotate_right(encoded_len_varint(length));
            }
            ColumnKind::String => {
                let value = column.next_string()?;
                out.push_varint(value.len() as u64)?;
                out.push(value)?;
            }
            ColumnKind::Number => out.push(read_value(&mut column.data, column.tag)?)?,
            ColumnKind::FirstTime | ColumnKind::LaterTime => {
                let time = column.next_time(last_time)?;
                last_time = Some(time);
                out.push(&time.to_le_bytes())?;
            }
        }
    }

    Some(())
}

impl BoundedOutput {
    fn free_bytes(&self) -> usize {
        self.0.capacity() - self.0.len()
    }

    fn push(&mut self, bytes: &[u8]) -> Option<()> {
        (bytes.len() <= self.free_bytes()).then(|| self.0.extend_from_slice(bytes))
    }

    fn push_varint(&mut self, value: u64) -> Option<()> {
        (encoded_len_varint(value) <= self.free_bytes()).then(|| encode_varint(value, &mut self.0))
    }
}

impl<'a> ColumnReader<'a> {
    fn parse(input: &mut &'a [u8]) -> Option<Self> {
        Some(Self {
            tag: read_varint(input)?,
            kind: *ColumnKind::ALL.get(usize::try_from(read_varint(input)?).ok()?)?,
            codes: read_prefixed(input)?,
            data: read_prefixed(input)?,
            dictionary: Vec::new(),
            last_string: &[],
            last_time: 0,
        })
    }

    fn next_string(&mut self) -> Option<&'a [u8]> {
        let code = read_varint(&mut self.codes)?;
        if code & 1 == 1 {
            self.last_string = read_bytes(&mut self.data, code / 2)?;
            if self.dictionary.len() < DICTIONARY_MAX {
                self.dictionary.push(self.last_string);
            }
        } else if code > 0 {
            self.last_string = self
                .dictionary
                .get(usize::try_from(code / 2 - 1).ok()?)
                .copied()?;
        }
        Some(self.last_string)
    }

    fn next_time(&mut self, in_message: Option<u64>) -> Option<u64> {
        let code = *read_bytes(&mut self.codes, 1)?.first()?;
        let digits = read_bytes(&mut self.data, u64::from(code & TIME_LENGTH))?;
        let mut bytes = [0; 8];
        bytes.get_mut(..digits.len())?.copy_from_slice(digits);
        let unit = if code & TIME_MICROSECONDS == 0 {
            1
        } else {
            1000
        };
        let difference = u64::from_le_bytes(bytes).checked_mul(unit)?;

        let base = in_message.unwrap_or(self.last_time);
        self.last_time = if code & TIME_NEGATIVE == 0 {
            base.checked_add(difference)?
        } else {
            base.checked_sub(difference)?
        };
        Some(self.last_time)
    }
}
