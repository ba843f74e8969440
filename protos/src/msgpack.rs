//! A streaming MessagePack reader.

use std::borrow::Cow;

use crate::translate::{ElementCounter, FormatError};

/// The header of a value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum ValueHeader {
    Nil,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    /// A string or binary, which some clients use interchangeably.
    Bytes(usize),
    Extension(u8, usize),
    List(u64),
    Map(u64),
}

impl ValueHeader {
    /// Payload bytes that follow the header.
    pub(crate) fn length(self) -> usize {
        match self {
            Self::Bytes(length) | Self::Extension(_, length) => length,
            _ => 0,
        }
    }

    /// Number of nested values.
    pub(crate) fn elements(self) -> u64 {
        match self {
            Self::List(length) => length,
            Self::Map(length) => 2 * length,
            _ => 0,
        }
    }
}

/// Returns the next header and its length, or `None` if it is incomplete.
pub(crate) fn head(bytes: &[u8]) -> Result<Option<(ValueHeader, usize)>, FormatError> {
    let Some((first, rest)) = bytes.split_first() else {
        return Ok(None);
    };
    let number = |length: usize| {
        let digits = rest.get(..length)?.iter();
        Some(digits.fold(0_u64, |number, digit| number << 8 | u64::from(*digit)))
    };
    let sized = |length: usize| Some((number(length)?, 1 + length));

    let header = match *first {
        0..0x80 => Some((ValueHeader::Int(i64::from(*first)), 1)),
        0x80..0x90 => Some((ValueHeader::Map(u64::from(first & 0xf)), 1)),
        0x90..0xa0 => Some((ValueHeader::List(u64::from(first & 0xf)), 1)),
        0xa0..0xc0 => Some((ValueHeader::Bytes(usize::from(first & 0x1f)), 1)),
        0xc0 => Some((ValueHeader::Nil, 1)),
        0xc1 => return Err(FormatError::new("invalid MessagePack marker 0xc1")),
        0xc2 | 0xc3 => Some((ValueHeader::Bool(*first == 0xc3), 1)),
        0xc4..=0xc6 => sized(1 << (first - 0xc4))
            .map(|(length, head)| (ValueHeader::Bytes(length as usize), head)),
        0xc7..=0xc9 => sized(1 << (first - 0xc7)).and_then(|(length, head)| {
            let kind = rest.get(head - 1)?;
            Some((ValueHeader::Extension(*kind, length as usize), head + 1))
        }),
        0xca => sized(4).map(|(bits, head)| {
            (
                ValueHeader::Double(f32::from_bits(bits as u32).into()),
                head,
            )
        }),
        0xcb => sized(8).map(|(bits, head)| (ValueHeader::Double(f64::from_bits(bits)), head)),
        0xcc..=0xcf => {
            sized(1 << (first - 0xcc)).map(|(number, head)| (ValueHeader::Uint(number), head))
        }
        0xd0..=0xd3 => {
            let length = 1 << (first - 0xd0);
            sized(length).map(|(number, head)| {
                let spare = 64 - 8 * length as u32;
                (ValueHeader::Int((number << spare) as i64 >> spare), head)
            })
        }
        0xd4..=0xd8 => rest
            .first()
            .map(|kind| (ValueHeader::Extension(*kind, 1 << (first - 0xd4)), 2)),
        0xd9..=0xdb => sized(1 << (first - 0xd9))
            .map(|(length, head)| (ValueHeader::Bytes(length as usize), head)),
        0xdc | 0xdd => {
            sized(2 << (first - 0xdc)).map(|(length, head)| (ValueHeader::List(length), head))
        }
        0xde | 0xdf => {
            sized(2 << (first - 0xde)).map(|(length, head)| (ValueHeader::Map(length), head))
        }
        0xe0.. => Some((ValueHeader::Int(i64::from(first.cast_signed())), 1)),
    };
    Ok(header)
}

/// Reads values in sequence.
pub(crate) struct MsgpackReader<'a> {
    pub(crate) rest: &'a [u8],
    pub(crate) elements: ElementCounter,
}

impl<'a> MsgpackReader<'a> {
    pub(crate) fn peek(&self) -> Result<ValueHeader, FormatError> {
        let found = head(self.rest)?.ok_or_else(unexpected_end)?;
        Ok(found.0)
    }

    pub(crate) fn head(&mut self) -> Result<ValueHeader, FormatError> {
        self.elements.count()?;
        let (head, length) = head(self.rest)?.ok_or_else(unexpected_end)?;
        self.rest = &self.rest[length..];
        Ok(head)
    }

    pub(crate) fn take(&mut self, length: usize) -> Result<&'a [u8], FormatError> {
        let (taken, rest) = self
            .rest
            .split_at_checked(length)
            .ok_or_else(unexpected_end)?;
        self.rest = rest;
        Ok(taken)
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], FormatError> {
        match self.head()? {
            ValueHeader::Bytes(length) => self.take(length),
            _ => Err(FormatError::new("expected a string")),
        }
    }

    pub(crate) fn text(&mut self) -> Result<Cow<'a, str>, FormatError> {
        self.bytes().map(String::from_utf8_lossy)
    }
}

fn unexpected_end() -> FormatError {
    FormatError::new("unexpected end of MessagePack data")
}
