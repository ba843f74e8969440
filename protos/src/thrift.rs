//! A zero-copy reader for Thrift's binary and compact protocols.

use crate::{translate::FormatError, varint};

/// Maximum nesting depth of skipped values.
const LEVELS: u32 = 64;

/// A Thrift protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The binary protocol, with fixed-width integers.
    Binary,
    /// The compact protocol, with varints.
    Compact,
}

/// A Thrift value type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ThriftType {
    Bool,
    Byte,
    I16,
    I32,
    I64,
    Double,
    Bytes,
    Struct,
    List,
    Map,
}

/// A cursor. Each method consumes the next value.
#[derive(Debug)]
pub(crate) struct ThriftReader<'a> {
    protocol: Protocol,
    rest: &'a [u8],
    /// The boolean that the compact protocol stores in a field header.
    flag: Option<bool>,
}

impl ThriftType {
    fn new(protocol: Protocol, code: u8) -> Result<Self, FormatError> {
        Ok(match (protocol, code) {
            (Protocol::Binary, 2) | (Protocol::Compact, 1 | 2) => Self::Bool,
            (_, 3) => Self::Byte,
            (Protocol::Binary, 6) | (Protocol::Compact, 4) => Self::I16,
            (Protocol::Binary, 8) | (Protocol::Compact, 5) => Self::I32,
            (Protocol::Binary, 10) | (Protocol::Compact, 6) => Self::I64,
            (Protocol::Binary, 4) | (Protocol::Compact, 7) => Self::Double,
            (Protocol::Binary, 11) | (Protocol::Compact, 8) => Self::Bytes,
            (Protocol::Binary, 12) | (Protocol::Compact, 12) => Self::Struct,
            (Protocol::Binary, 14 | 15) | (Protocol::Compact, 9 | 10) => Self::List,
            (Protocol::Binary, 13) | (Protocol::Compact, 11) => Self::Map,
            _ => {
                return Err(FormatError::new(format!(
                    "invalid thrift: unknown type {code}"
                )));
            }
        })
    }
}

impl<'a> ThriftReader<'a> {
    pub(crate) fn new(protocol: Protocol, bytes: &'a [u8]) -> Self {
        Self {
            protocol,
            rest: bytes,
            flag: None,
        }
    }

    /// Reads a message header and returns the method name.
    pub(crate) fn call(&mut self) -> Result<&'a [u8], FormatError> {
        if self.protocol == Protocol::Compact {
            if self.byte()? != 0x82 {
                return Err(FormatError::new(
                    "invalid thrift: not a compact protocol message",
                ));
            }
            self.byte()?;
            self.varint()?;
            return self.bytes();
        }
        let first = self.i32()?;
        let name = match u32::try_from(first) {
            // Old clients omit the version prefix.
            Ok(length) => {
                let name = self.take(length as usize)?;
                self.byte()?;
                name
            }
            Err(_) => self.bytes()?,
        };
        self.i32()?;
        Ok(name)
    }

    /// Reads a struct. `take` returns whether it consumed a field's value; other fields are
    /// skipped.
    pub(crate) fn fields(
        &mut self,
        mut take: impl FnMut(&mut Self, i16, ThriftType) -> Result<bool, FormatError>,
    ) -> Result<(), FormatError> {
        self.each_field(&mut take, LEVELS)
    }

    fn each_field(
        &mut self,
        take: &mut dyn FnMut(&mut Self, i16, ThriftType) -> Result<bool, FormatError>,
        levels: u32,
    ) -> Result<(), FormatError> {
        let mut number = 0;
        loop {
            let head = self.byte()?;
            if head == 0 {
                return Ok(());
            }

            let code = match self.protocol {
                Protocol::Binary => {
                    number = self.i16()?;
                    head
                }
                Protocol::Compact => {
                    number = match head >> 4 {
                        0 => self.i16()?,
                        step => i16::from(step).wrapping_add(number),
                    };
                    head & 15
                }
            };

            let kind = ThriftType::new(self.protocol, code)?;
            if self.protocol == Protocol::Compact && kind == ThriftType::Bool {
                self.flag = Some(code == 1);
            }
            if !take(self, number, kind)? {
                self.skip(kind, levels)?;
            }
            self.flag = None;
        }
    }

    /// Reads a list header: element type and length.
    pub(crate) fn list(&mut self) -> Result<(ThriftType, usize), FormatError> {
        let head = self.byte()?;
        let (code, length) = match self.protocol {
            Protocol::Binary => (head, self.i32()?),
            Protocol::Compact => match head >> 4 {
                15 => (head & 15, i32::try_from(self.varint()?).unwrap_or(-1)),
                length => (head & 15, length.into()),
            },
        };
        let length = usize::try_from(length)
            .ok()
            .filter(|length| *length <= self.rest.len());
        Ok((
            ThriftType::new(self.protocol, code)?,
            length.ok_or_else(unexpected_end)?,
        ))
    }

    /// Reads a list of structs.
    pub(crate) fn structs(
        &mut self,
        mut take: impl FnMut(&mut Self) -> Result<(), FormatError>,
    ) -> Result<(), FormatError> {
        match self.list()? {
            (_, 0) => Ok(()),
            (ThriftType::Struct, length) => (0..length).try_for_each(|_| take(self)),
            _ => Err(FormatError::new(
                "invalid thrift: expected a list of structs",
            )),
        }
    }

    pub(crate) fn bool(&mut self) -> Result<bool, FormatError> {
        match self.flag.take() {
            Some(flag) => Ok(flag),
            None => Ok(self.byte()? == 1),
        }
    }

    fn i16(&mut self) -> Result<i16, FormatError> {
        match self.protocol {
            Protocol::Binary => Ok(i16::from_be_bytes(self.array()?)),
            Protocol::Compact => i16::try_from(self.zigzag()?).map_err(|_| too_large()),
        }
    }

    fn i32(&mut self) -> Result<i32, FormatError> {
        match self.protocol {
            Protocol::Binary => Ok(i32::from_be_bytes(self.array()?)),
            Protocol::Compact => i32::try_from(self.zigzag()?).map_err(|_| too_large()),
        }
    }

    /// Reads an integer of any width.
    pub(crate) fn integer(&mut self, kind: ThriftType) -> Result<i64, FormatError> {
        match (kind, self.protocol) {
            (ThriftType::Byte, _) => Ok(i8::from_le_bytes(self.array()?).into()),
            (ThriftType::I16, _) => self.i16().map(i64::from),
            (ThriftType::I32, _) => self.i32().map(i64::from),
            (ThriftType::I64, Protocol::Binary) => Ok(i64::from_be_bytes(self.array()?)),
            (ThriftType::I64, Protocol::Compact) => self.zigzag(),
            _ => Err(FormatError::new("invalid thrift: expected an integer")),
        }
    }

    pub(crate) fn double(&mut self) -> Result<f64, FormatError> {
        let bytes = self.array()?;
        Ok(match self.protocol {
            Protocol::Binary => f64::from_be_bytes(bytes),
            Protocol::Compact => f64::from_le_bytes(bytes),
        })
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], FormatError> {
        let length = match self.protocol {
            Protocol::Binary => usize::try_from(self.i32()?).ok(),
            Protocol::Compact => usize::try_from(self.varint()?).ok(),
        };
        self.take(length.ok_or_else(unexpected_end)?)
    }

    pub(crate) fn text(&mut self) -> Result<String, FormatError> {
        Ok(String::from_utf8_lossy(self.bytes()?).into_owned())
    }

    fn skip(&mut self, kind: ThriftType, levels: u32) -> Result<(), FormatError> {
        let Some(inner) = levels.checked_sub(1) else {
            return Err(FormatError::new(format!(
                "more than {LEVELS} levels of nesting"
            )));
        };
        match kind {
            ThriftType::Bool => self.bool().map(drop),
            ThriftType::Byte | ThriftType::I16 | ThriftType::I32 | ThriftType::I64 => {
                self.integer(kind).map(drop)
            }
            ThriftType::Double => self.double().map(drop),
            ThriftType::Bytes => self.bytes().map(drop),
            ThriftType::Struct => self.each_field(&mut |_, _, _| Ok(false), inner),
            ThriftType::List => {
                let (kind, length) = self.list()?;
                (0..length).try_for_each(|_| self.skip(kind, inner))
            }
            ThriftType::Map => self.skip_map(inner),
        }
    }

    fn skip_map(&mut self, levels: u32) -> Result<(), FormatError> {
        let (keys, values, length) = match self.protocol {
            Protocol::Binary => (self.byte()?, self.byte()?, u64::try_from(self.i32()?).ok()),
            Protocol::Compact => match self.varint()? {
                0 => return Ok(()),
                length => {
                    let kinds = self.byte()?;
                    (kinds >> 4, kinds & 15, Some(length))
                }
            },
        };
        let length = length.filter(|length| *length <= self.rest.len() as u64);
        let [keys, values] = [keys, values].map(|code| ThriftType::new(self.protocol, code));
        let keys = keys?;
        let values = values?;
        (0..length.ok_or_else(unexpected_end)?).try_for_each(|_| {
            self.skip(keys, levels)?;
            self.skip(values, levels)
        })
    }

    fn byte(&mut self) -> Result<u8, FormatError> {
        Ok(u8::from_le_bytes(self.array()?))
    }

    fn zigzag(&mut self) -> Result<i64, FormatError> {
        let number = self.varint()?;
        Ok((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
    }

    fn varint(&mut self) -> Result<u64, FormatError> {
        let (number, end) = varint::read(self.rest, 0).ok_or_else(unexpected_end)?;
        self.rest = &self.rest[end..];
        Ok(number)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], FormatError> {
        let (array, rest) = self.rest.split_first_chunk().ok_or_else(unexpected_end)?;
        self.rest = rest;
        Ok(*array)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], FormatError> {
        let (taken, rest) = self
            .rest
            .split_at_checked(length)
            .ok_or_else(unexpected_end)?;
        self.rest = rest;
        Ok(taken)
    }
}

#[cold]
fn unexpected_end() -> FormatError {
    FormatError::new("invalid thrift: unexpected end of data")
}

#[cold]
fn too_large() -> FormatError {
    FormatError::new("invalid thrift: a number is too large")
}
