//! Decodes TDS values to strings.

use data_encoding::HEXUPPER;
use jiff::{
    SignedDuration, Span,
    civil::{Date, DateTime, date},
};
use uuid::Uuid;

use super::TokenReader;

/// The type and length encoding of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ColumnType {
    kind: u8,
    /// The size of a fixed-length value.
    length: usize,
    scale: u8,
    form: LengthPrefix,
}

/// The length prefix of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LengthPrefix {
    /// No prefix.
    Fixed,
    /// One byte, where 0 means `NULL`.
    Byte,
    /// Two bytes, where the maximum means `NULL`.
    Short,
    /// Four bytes, after a text pointer that is absent for `NULL`.
    Long,
    /// Chunks, each with its own length.
    Parts,
    /// An embedded type, with a four-byte length.
    Variant,
}

impl ColumnType {
    /// Reads a column's type information.
    pub(super) fn read(reader: &mut TokenReader<'_>) -> Option<Self> {
        let kind = reader.byte()?;
        let mut column_type = Self {
            kind,
            length: 0,
            scale: 0,
            form: LengthPrefix::Byte,
        };

        match kind {
            0x1f | 0x30 | 0x32 | 0x34 | 0x38 | 0x3a..=0x3e | 0x7a | 0x7f => {
                column_type.form = LengthPrefix::Fixed;
                column_type.length = match kind {
                    0x1f => 0,
                    0x30 | 0x32 => 1,
                    0x34 => 2,
                    0x38 | 0x3a | 0x3b | 0x7a => 4,
                    _ => 8,
                };
            }
            0x24 | 0x25 | 0x26 | 0x27 | 0x2d | 0x2f | 0x68 | 0x6d | 0x6e | 0x6f => {
                reader.byte()?;
            }
            0x37 | 0x3f | 0x6a | 0x6c => {
                let [_, _, scale] = reader.array()?;
                column_type.scale = scale;
            }
            0x28 => {}
            0x29..=0x2b => column_type.scale = reader.byte()?,
            0xa5 | 0xa7 | 0xad | 0xaf | 0xe7 | 0xef => {
                let length = reader.short()?;
                let is_long = length == u16::MAX;
                column_type.form = if is_long {
                    LengthPrefix::Parts
                } else {
                    LengthPrefix::Short
                };
                if !matches!(kind, 0xa5 | 0xad) {
                    reader.take(COLLATION)?;
                }
            }
            0x22 | 0x23 | 0x63 => {
                reader.long()?;
                if kind != 0x22 {
                    reader.take(COLLATION)?;
                }
                column_type.form = LengthPrefix::Long;
                // The name of the source table.
                for _ in 0..reader.byte()? {
                    reader.short_text()?;
                }
            }
            0xf1 => {
                if reader.byte()? != 0 {
                    reader.byte_text()?;
                    reader.byte_text()?;
                    reader.short_text()?;
                }
                column_type.form = LengthPrefix::Parts;
            }
            0xf0 => {
                reader.short()?;
                for _ in 0..3 {
                    reader.byte_text()?;
                }
                reader.short_text()?;
                column_type.form = LengthPrefix::Parts;
            }
            0x62 => {
                reader.long()?;
                column_type.form = LengthPrefix::Variant;
            }
            _ => return None,
        }
        Some(column_type)
    }

    /// Reads a value. The inner `None` means `NULL`.
    pub(super) fn value(self, reader: &mut TokenReader<'_>) -> Option<Option<String>> {
        let bytes = match self.form {
            LengthPrefix::Fixed if self.length == 0 => None,
            LengthPrefix::Fixed => Some(reader.take(self.length)?),
            LengthPrefix::Byte => match reader.byte()? {
                0 => None,
                length => Some(reader.take(length.into())?),
            },
            LengthPrefix::Short => match reader.short()? {
                u16::MAX => None,
                length => Some(reader.take(length.into())?),
            },
            LengthPrefix::Long => match reader.byte()? {
                0 => None,
                length => {
                    reader.take(usize::from(length) + 8)?;
                    let length = reader.long()?;
                    Some(reader.take(usize::try_from(length).ok()?)?)
                }
            },
            LengthPrefix::Parts => {
                if u64::from_le_bytes(reader.array()?) == u64::MAX {
                    return Some(None);
                }
                let mut all = Vec::new();
                loop {
                    match usize::try_from(reader.long()?).ok()? {
                        0 => break,
                        length => all.extend_from_slice(reader.take(length)?),
                    }
                }
                return Some(Some(self.text(&all)));
            }
            LengthPrefix::Variant => {
                let length = usize::try_from(reader.long()?).ok()?;
                return match length {
                    0 => Some(None),
                    length => decode_variant(reader.take(length)?).map(Some),
                };
            }
        };
        Some(bytes.map(|bytes| self.text(bytes)))
    }

    fn text(self, bytes: &[u8]) -> String {
        let whole = || {
            // Little-endian and signed, except for single bytes.
            let mut all = match bytes.last() {
                Some(last) if bytes.len() > 1 && *last >= 0x80 => [0xff; 8],
                _ => [0; 8],
            };
            all.iter_mut()
                .zip(bytes)
                .for_each(|(all, byte)| *all = *byte);
            i64::from_le_bytes(all)
        };
        match (self.kind, bytes.len()) {
            (0x30 | 0x32 | 0x34 | 0x38 | 0x7f | 0x26 | 0x68, _) => whole().to_string(),
            (0x3b | 0x6d, 4) => f32::from_le_bytes(first_bytes(bytes)).to_string(),
            (0x3e | 0x6d, 8) => f64::from_le_bytes(first_bytes(bytes)).to_string(),
            (0x7a | 0x6e, 4) => format_decimal(whole().into(), 4),
            // The high half comes first.
            (0x3c | 0x6e, 8) => {
                let (high, low) = bytes.split_at(4);
                let high = i64::from(i32::from_le_bytes(first_bytes(high)));
                let low = i64::from(u32::from_le_bytes(first_bytes(low)));
                format_decimal(((high << 32) | low).into(), 4)
            }
            (0x37 | 0x3f | 0x6a | 0x6c, 5..=17) => {
                let mut all = [0; 16];
                all.iter_mut()
                    .zip(&bytes[1..])
                    .for_each(|(all, byte)| *all = *byte);
                let value = i128::from_le_bytes(all);
                // A valid magnitude has at most 38 digits, so it never reaches the sign bit.
                if value < 0 {
                    return String::new();
                }
                format_decimal(if bytes[0] == 0 { -value } else { value }, self.scale)
            }
            (0x24, 16) => format!("{:X}", Uuid::from_bytes_le(first_bytes(bytes))),
            (0x3a | 0x3d | 0x6f | 0x28..=0x2b, _) => self.time(bytes).unwrap_or_default(),
            (0xe7 | 0xef | 0x63 | 0xf1, _) => decode_utf16(bytes),
            // One byte per character, unless the collation is UTF-8.
            (0x23 | 0x27 | 0x2f | 0xa7 | 0xaf, _) => match std::str::from_utf8(bytes) {
                Ok(text) => text.to_owned(),
                Err(_) => bytes.iter().copied().map(char::from).collect(),
            },
            _ => format!("0x{}", HEXUPPER.encode(bytes)),
        }
    }

    /// Formats a date or time, with a zone only if the type has one.
    fn time(self, bytes: &[u8]) -> Option<String> {
        let days =
            |first: Date, days: u32| first.checked_add(Span::new().try_days(i64::from(days))?);
        let number = |bytes: &[u8]| {
            let bytes = bytes.iter().rev();
            bytes.fold(0_i64, |value, byte| value << 8 | i64::from(*byte))
        };
        // The scale determines the fraction of a second.
        let since_midnight = |bytes: &[u8]| {
            let parts = 10_i64.checked_pow(9_u32.checked_sub(self.scale.into())?)?;
            Some(SignedDuration::from_nanos(
                number(bytes).checked_mul(parts)?,
            ))
        };
        let old = date(1900, 1, 1);
        let new = date(1, 1, 1);
        let at = |date: Date, time: SignedDuration| -> Option<DateTime> {
            date.to_datetime(jiff::civil::Time::midnight())
                .checked_add(time)
                .ok()
        };
        let split = |bytes: usize| bytes.checked_sub(3);

        match (self.kind, bytes.len()) {
            (0x3a | 0x6f, 4) => {
                let [a, b, c, d] = first_bytes(bytes);
                let minutes = i64::from(u16::from_le_bytes([c, d]));
                let day = days(old, u16::from_le_bytes([a, b]).into()).ok()?;
                Some(at(day, SignedDuration::from_mins(minutes))?.to_string())
            }
            (0x3d | 0x6f, 8) => {
                let (day, ticks) = bytes.split_at(4);
                let day = Span::new()
                    .try_days(i32::from_le_bytes(first_bytes(day)))
                    .ok()?;
                let ticks = i64::from(u32::from_le_bytes(first_bytes(ticks)));
                let time = SignedDuration::from_millis((ticks * 1000 + 150) / 300);
                Some(at(old.checked_add(day).ok()?, time)?.to_string())
            }
            (0x28, 3) => {
                let day = u32::try_from(number(bytes)).ok()?;
                Some(days(new, day).ok()?.to_string())
            }
            (0x29, _) => Some(at(new, since_midnight(bytes)?)?.time().to_string()),
            (0x2a, length) => {
                let (time, day) = bytes.split_at_checked(split(length)?)?;
                let day = days(new, u32::try_from(number(day)).ok()?).ok()?;
                Some(at(day, since_midnight(time)?)?.to_string())
            }
            (0x2b, length) => {
                // The time is in UTC, followed by an offset in minutes that is ignored.
                let (time, rest) = bytes.split_at_checked(split(length)?.checked_sub(2)?)?;
                let day = days(new, u32::try_from(number(&rest[..3])).ok()?).ok()?;
                Some(format!("{}Z", at(day, since_midnight(time)?)?))
            }
            _ => None,
        }
    }
}

/// The size of a collation descriptor.
const COLLATION: usize = 5;

/// Decodes a `sql_variant`, which carries its own type.
fn decode_variant(bytes: &[u8]) -> Option<String> {
    let mut reader = TokenReader::new(bytes);
    let kind = reader.byte()?;
    let count = reader.byte()?;
    let properties = reader.take(count.into())?;
    let scale = match kind {
        0x6a | 0x6c => *properties.get(1)?,
        0x29..=0x2b => *properties.first()?,
        _ => 0,
    };
    let column_type = ColumnType {
        kind,
        length: 0,
        scale,
        form: LengthPrefix::Fixed,
    };
    Some(column_type.text(reader.rest()))
}

/// Returns the first `N` bytes.
fn first_bytes<const N: usize>(bytes: &[u8]) -> [u8; N] {
    bytes.first_chunk().copied().unwrap_or([0; N])
}

pub(super) fn decode_utf16(bytes: &[u8]) -> String {
    let units = bytes.chunks_exact(2);
    let units: Vec<u16> = units
        .map(|pair| u16::from_le_bytes(first_bytes(pair)))
        .collect();
    String::from_utf16_lossy(&units)
}

/// Formats `value` with `scale` decimal places.
fn format_decimal(value: i128, scale: u8) -> String {
    let scale = usize::from(scale);
    let sign = if value < 0 { "-" } else { "" };
    let digits = format!("{:0>width$}", value.unsigned_abs(), width = scale + 1);
    let (whole, part) = digits.split_at(digits.len() - scale);
    match part {
        "" => format!("{sign}{whole}"),
        part => format!("{sign}{whole}.{part}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_all_types() {
        // The type, the encoded value and the expected string.
        let table: &[(&[u8], &[u8], &str)] = &[
            (&[0x38], &[0xfe, 0xff, 0xff, 0xff], "-2"),
            (&[0x30], &[0xff], "255"),
            (&[0x26, 8], &[8, 0, 0, 0, 0, 1, 0, 0, 0], "4294967296"),
            (&[0x68, 1], &[1, 1], "1"),
            (&[0x6d, 8], &[8, 0, 0, 0, 0, 0, 0, 0xf8, 0x3f], "1.5"),
            (&[0x6a, 17, 38, 3], &[5, 0, 0x39, 0x30, 0, 0], "-12.345"),
            (&[0x6c, 5, 9, 4], &[5, 1, 5, 0, 0, 0], "0.0005"),
            (&[0x3c], &[0, 0, 0, 0, 0x10, 0x27, 0, 0], "1.0000"),
            (
                &[0xe7, 8, 0, 0, 0, 0, 0, 0],
                &[4, 0, b'a', 0, 0xe9, 0],
                "a\u{e9}",
            ),
            (&[0xa7, 8, 0, 0, 0, 0, 0, 0], &[2, 0, b'a', 0xe9], "a\u{e9}"),
            (
                &[0xe7, 0xff, 0xff, 0, 0, 0, 0, 0],
                &[
                    4, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, b'a', 0, 2, 0, 0, 0, b'b', 0, 0, 0, 0, 0,
                ],
                "ab",
            ),
            (
                &[0x6f, 8],
                &[8, 1, 0, 0, 0, 0x2c, 1, 0, 0],
                "1900-01-02T00:00:01",
            ),
            (
                &[0x2a, 0],
                &[6, 5, 0, 0, 0x21, 0x49, 0x0b],
                "2026-01-02T00:00:05",
            ),
            (&[0x62, 0, 0, 0, 0], &[6, 0, 0, 0, 0x38, 0, 7, 0, 0, 0], "7"),
            (&[0xa5, 8, 0], &[2, 0, 1, 0xab], "0x01AB"),
        ];

        for (kind, value, expected) in table {
            let kind = ColumnType::read(&mut TokenReader::new(kind)).unwrap();
            let mut reader = TokenReader::new(value);
            let text = kind.value(&mut reader).unwrap().unwrap();
            assert_eq!((&*text, reader.rest()), (*expected, &[][..]));
        }

        let kind = ColumnType::read(&mut TokenReader::new(&[0x26, 8])).unwrap();
        assert_eq!(kind.value(&mut TokenReader::new(&[0])), Some(None));
    }

    #[test]
    fn out_of_range_values_do_not_overflow() {
        let decode = |kind: &[u8], value: &[u8]| {
            let kind = ColumnType::read(&mut TokenReader::new(kind)).unwrap();
            kind.text(value)
        };
        assert_eq!(decode(&[0x28], &[0xff; 3]), "");
        assert_eq!(decode(&[0x29, 0], &[0xff; 5]), "");
        assert_eq!(decode(&[0x3d], &[0x7f; 8]), "");

        let decimal = [&[0][..], &i128::MIN.to_le_bytes()].concat();
        assert_eq!(decode(&[0x6a, 17, 38, 0], &decimal), "");
    }
}
