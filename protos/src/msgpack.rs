//! A streaming MessagePack reader.

use std::borrow::Cow;

use rmp::{Marker, decode};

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
    let Some(first) = bytes.first() else {
        return Ok(None);
    };
    let string = |length: u32| ValueHeader::Bytes(length as usize);
    let rest = &mut &*bytes;

    // The marker selects the decoder, which can therefore only fail on missing bytes.
    let header = match Marker::from_u8(*first) {
        Marker::Reserved => return Err(FormatError::new("invalid MessagePack marker 0xc1")),
        Marker::Null => decode::read_nil(rest).ok().map(|()| ValueHeader::Nil),
        Marker::False | Marker::True => decode::read_bool(rest).ok().map(ValueHeader::Bool),
        Marker::FixPos(_)
        | Marker::FixNeg(_)
        | Marker::I8
        | Marker::I16
        | Marker::I32
        | Marker::I64 => decode::read_int(rest).ok().map(ValueHeader::Int),
        Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 => {
            decode::read_int(rest).ok().map(ValueHeader::Uint)
        }
        Marker::F32 => decode::read_f32(rest)
            .ok()
            .map(f64::from)
            .map(ValueHeader::Double),
        Marker::F64 => decode::read_f64(rest).ok().map(ValueHeader::Double),
        Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
            decode::read_str_len(rest).ok().map(string)
        }
        Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => decode::read_bin_len(rest).ok().map(string),
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            let length = decode::read_array_len(rest).ok();
            length.map(|length| ValueHeader::List(length.into()))
        }
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            let length = decode::read_map_len(rest).ok();
            length.map(|length| ValueHeader::Map(length.into()))
        }
        Marker::FixExt1
        | Marker::FixExt2
        | Marker::FixExt4
        | Marker::FixExt8
        | Marker::FixExt16
        | Marker::Ext8
        | Marker::Ext16
        | Marker::Ext32 => {
            let meta = decode::read_ext_meta(rest).ok();
            meta.map(|meta| ValueHeader::Extension(meta.typeid.cast_unsigned(), meta.size as usize))
        }
    };
    Ok(header.map(|header| (header, bytes.len() - rest.len())))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_complete_headers_and_waits_for_incomplete_ones() {
        for (bytes, expected) in [
            (&b"\xc0"[..], ValueHeader::Nil),
            (b"\xc3", ValueHeader::Bool(true)),
            (b"\x7f", ValueHeader::Int(127)),
            (b"\xe0", ValueHeader::Int(-32)),
            (b"\xd1\xff\x00", ValueHeader::Int(-256)),
            (b"\xd3\x80\0\0\0\0\0\0\0", ValueHeader::Int(i64::MIN)),
            (b"\xcc\x01", ValueHeader::Uint(1)),
            (b"\xcf\x80\0\0\0\0\0\0\0", ValueHeader::Uint(1 << 63)),
            (b"\xca\x3f\xc0\0\0", ValueHeader::Double(1.5)),
            (b"\xcb\x3f\xf8\0\0\0\0\0\0", ValueHeader::Double(1.5)),
            (b"\xa3", ValueHeader::Bytes(3)),
            (b"\xda\x01\0", ValueHeader::Bytes(256)),
            (b"\xc6\0\x01\0\0", ValueHeader::Bytes(65_536)),
            (b"\xd7\0", ValueHeader::Extension(0, 8)),
            (b"\xc7\x0c\xff", ValueHeader::Extension(255, 12)),
            (b"\x92", ValueHeader::List(2)),
            (b"\xdd\x80\0\0\0", ValueHeader::List(1 << 31)),
            (b"\xde\x01\0", ValueHeader::Map(256)),
        ] {
            let followed = [bytes, b"next"].concat();
            assert_eq!(head(&followed).unwrap(), Some((expected, bytes.len())));
            for length in 0..bytes.len() {
                assert_eq!(head(&bytes[..length]).unwrap(), None, "{expected:?}");
            }
        }
        assert!(head(b"\xc1").is_err());
    }
}
