//! Encodes and decodes BSON documents.

use super::error::MongoError;

/// Maximum nesting depth, the same as the server's.
const DEPTH: usize = 100;

/// An ordered list of named values.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct BsonDocument(Vec<(String, BsonValue)>);

#[derive(Clone, Debug, PartialEq)]
pub(super) enum BsonValue {
    Double(f64),
    Text(String),
    Document(BsonDocument),
    Array(Vec<Self>),
    Binary(Vec<u8>),
    Id([u8; 12]),
    Bool(bool),
    /// Unix milliseconds.
    Date(i64),
    /// Unix seconds. The ordinal within the second is not needed and is dropped.
    Timestamp(u32),
    Int(i32),
    Long(i64),
    /// Any type that does not yield a metric.
    Other,
}

macro_rules! from {
    ($($from:ty => $kind:ident),* $(,)?) => {
        $(impl From<$from> for BsonValue {
            fn from(value: $from) -> Self {
                Self::$kind(value.into())
            }
        })*
    };
}

from! {
    f64 => Double, &str => Text, String => Text, BsonDocument => Document, Vec<BsonValue> => Array,
    [u8; 12] => Id, bool => Bool, i32 => Int, i64 => Long,
}

impl BsonValue {
    /// Returns the sample value, or `None` for strings and other non-numeric types.
    pub(super) fn number(&self) -> Option<f64> {
        match self {
            Self::Double(value) => Some(*value),
            Self::Bool(is_so) => Some(f64::from(u8::from(*is_so))),
            Self::Int(value) => Some(f64::from(*value)),
            Self::Long(value) | Self::Date(value) => Some(*value as f64),
            Self::Timestamp(seconds) => Some(f64::from(*seconds)),
            _ => None,
        }
    }

    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn document(&self) -> Option<&BsonDocument> {
        match self {
            Self::Document(document) => Some(document),
            _ => None,
        }
    }
}

impl BsonDocument {
    /// Appends a field.
    #[must_use]
    pub(super) fn with(mut self, name: &str, value: impl Into<BsonValue>) -> Self {
        self.0.push((name.to_owned(), value.into()));
        self
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &BsonValue)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value))
    }

    pub(super) fn get(&self, name: &str) -> Option<&BsonValue> {
        let mut values = self.0.iter();
        values.find_map(|(found, value)| (found == name).then_some(value))
    }

    /// Returns the value at a path of field names.
    pub(super) fn at(&self, path: &[&str]) -> Option<&BsonValue> {
        let (last, folders) = path.split_last()?;
        let folder = folders
            .iter()
            .try_fold(self, |folder, name| folder.get(name)?.document());
        folder?.get(last)
    }

    /// Returns the number at `path`, or zero.
    pub(super) fn number(&self, path: &[&str]) -> f64 {
        self.at(path)
            .and_then(BsonValue::number)
            .unwrap_or_default()
    }

    /// Returns the string at `path`, or an empty string.
    pub(super) fn text(&self, path: &[&str]) -> &str {
        self.at(path).and_then(BsonValue::text).unwrap_or_default()
    }

    /// Returns the documents in the array at `path`, or none if it is not an array.
    pub(super) fn documents(&self, path: &[&str]) -> impl Iterator<Item = &Self> {
        let values = match self.at(path) {
            Some(BsonValue::Array(values)) => &values[..],
            _ => &[],
        };
        values.iter().filter_map(BsonValue::document)
    }

    /// Merges the nested documents into one. MongoDB 8 groups its diagnostic data that way.
    pub(super) fn flattened(self) -> Self {
        let inner = self.0.into_iter().filter_map(|(_, value)| match value {
            BsonValue::Document(document) => Some(document.0),
            _ => None,
        });
        Self(inner.flatten().collect())
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut text = vec![0; 4];
        for (name, value) in &self.0 {
            value.encode(name, &mut text);
        }
        text.push(0);
        let length = length(text.len());
        text[..4].copy_from_slice(&length);
        text
    }

    /// Decodes a document that spans all of `text`.
    ///
    /// # Errors
    /// If the input is not valid BSON.
    pub(super) fn decode(text: &[u8]) -> Result<Self, MongoError> {
        let mut reader = BsonReader(text);
        let document = reader.document(DEPTH);
        let document = document.filter(|_| reader.0.is_empty());
        document.ok_or(MongoError::Bson)
    }
}

/// Encodes a length. The documents written here are only a few hundred bytes long.
fn length(length: usize) -> [u8; 4] {
    u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes()
}

impl BsonValue {
    fn encode(&self, name: &str, text: &mut Vec<u8>) {
        let kind = match self {
            Self::Double(_) => 0x01,
            Self::Text(_) => 0x02,
            Self::Document(_) => 0x03,
            Self::Array(_) => 0x04,
            Self::Binary(_) => 0x05,
            Self::Id(_) => 0x07,
            Self::Bool(_) => 0x08,
            Self::Date(_) => 0x09,
            Self::Other => 0x0a,
            Self::Int(_) => 0x10,
            Self::Timestamp(_) => 0x11,
            Self::Long(_) => 0x12,
        };
        text.push(kind);
        text.extend_from_slice(name.as_bytes());
        text.push(0);
        match self {
            Self::Double(value) => text.extend(value.to_le_bytes()),
            Self::Text(value) => {
                text.extend(length(value.len() + 1));
                text.extend_from_slice(value.as_bytes());
                text.push(0);
            }
            Self::Document(value) => text.extend(value.encode()),
            Self::Array(values) => {
                let values = values.iter().enumerate();
                let values = values.map(|(index, value)| (index.to_string(), value.clone()));
                text.extend(BsonDocument(values.collect()).encode());
            }
            Self::Binary(value) => {
                text.extend(length(value.len()));
                text.push(0);
                text.extend_from_slice(value);
            }
            Self::Id(value) => text.extend(value),
            Self::Bool(value) => text.push(u8::from(*value)),
            Self::Date(value) | Self::Long(value) => text.extend(value.to_le_bytes()),
            Self::Timestamp(seconds) => text.extend((u64::from(*seconds) << 32).to_le_bytes()),
            Self::Int(value) => text.extend(value.to_le_bytes()),
            Self::Other => {}
        }
    }
}

/// The unread input.
struct BsonReader<'a>(&'a [u8]);

impl<'a> BsonReader<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn length(&mut self) -> Option<usize> {
        i32::from_le_bytes(self.array()?).try_into().ok()
    }

    /// Reads a NUL-terminated string.
    fn name(&mut self) -> Option<String> {
        let end = self.0.iter().position(|byte| *byte == 0)?;
        let name = self.take(end)?;
        self.take(1)?;
        Some(String::from_utf8_lossy(name).into_owned())
    }

    /// Reads a length-prefixed string.
    fn text(&mut self) -> Option<String> {
        let length = self.length()?;
        let text = self.take(length)?.strip_suffix(&[0])?;
        Some(String::from_utf8_lossy(text).into_owned())
    }

    fn document(&mut self, depth: usize) -> Option<BsonDocument> {
        let depth = depth.checked_sub(1)?;
        let length = self.length()?;
        let mut inner = Self(self.take(length.checked_sub(4)?)?);
        let mut values = Vec::new();
        loop {
            let [kind] = inner.array()?;
            if kind == 0 {
                return inner.0.is_empty().then_some(BsonDocument(values));
            }
            let name = inner.name()?;
            values.push((name, inner.value(kind, depth)?));
        }
    }

    fn value(&mut self, kind: u8, depth: usize) -> Option<BsonValue> {
        let value = match kind {
            0x01 => BsonValue::Double(f64::from_le_bytes(self.array()?)),
            0x02 | 0x0e => BsonValue::Text(self.text()?),
            0x03 => BsonValue::Document(self.document(depth)?),
            0x04 => {
                let values = self.document(depth)?.0.into_iter();
                BsonValue::Array(values.map(|(_, value)| value).collect())
            }
            0x05 => {
                let length = self.length()?;
                self.take(1)?;
                BsonValue::Binary(self.take(length)?.to_vec())
            }
            0x07 => BsonValue::Id(self.array()?),
            0x08 => BsonValue::Bool(self.array::<1>()? != [0]),
            0x09 => BsonValue::Date(i64::from_le_bytes(self.array()?)),
            0x10 => BsonValue::Int(i32::from_le_bytes(self.array()?)),
            0x11 => {
                let [_, seconds] = [self.array()?, self.array()?].map(u32::from_le_bytes);
                BsonValue::Timestamp(seconds)
            }
            0x12 => BsonValue::Long(i64::from_le_bytes(self.array()?)),
            // Undefined, null, max key and min key.
            0x06 | 0x0a | 0x7f | 0xff => BsonValue::Other,
            // A regular expression and its flags.
            0x0b => {
                self.name()?;
                self.name()?;
                BsonValue::Other
            }
            // A DBPointer.
            0x0c => {
                self.text()?;
                self.take(12)?;
                BsonValue::Other
            }
            // JavaScript code.
            0x0d => {
                self.text()?;
                BsonValue::Other
            }
            // JavaScript code with scope.
            0x0f => {
                let length = self.length()?;
                self.take(length.checked_sub(4)?)?;
                BsonValue::Other
            }
            // Decimal128.
            0x13 => {
                self.take(16)?;
                BsonValue::Other
            }
            _ => return None,
        };
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn matches_specification_examples() {
        // The examples of bsonspec.org.
        let hello = b"\x16\0\0\0\x02hello\0\x06\0\0\0world\0\0";
        let document = BsonDocument::default().with("hello", "world");
        assert_eq!(document.encode(), hello);
        assert_eq!(BsonDocument::decode(hello).unwrap(), document);
        let array = b"\x31\0\0\0\x04BSON\0\x26\0\0\0\x02\x30\0\x08\0\0\0awesome\0\x01\x31\0\x33\x33\x33\x33\x33\x33\
                      \x14\x40\x10\x32\0\xc2\x07\0\0\0\0";
        let values = vec!["awesome".into(), 5.05.into(), 1986.into()];
        assert_eq!(
            BsonDocument::decode(array).unwrap(),
            BsonDocument::default().with("BSON", values)
        );
    }

    #[test]
    fn round_trips_all_types() {
        let document = BsonDocument::default()
            .with(
                "a",
                BsonDocument::default().with("b", BsonValue::Binary(vec![1, 2])),
            )
            .with("c", [7; 12])
            .with("d", true)
            .with("e", BsonValue::Date(-5))
            .with("f", BsonValue::Timestamp(9))
            .with("g", 1_i64 << 40)
            .with("h", BsonValue::Other);
        assert_eq!(BsonDocument::decode(&document.encode()).unwrap(), document);
        assert_eq!(
            document.at(&["a", "b"]),
            Some(&BsonValue::Binary(vec![1, 2]))
        );
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(mut text: Vec<u8>) {
            let _ = BsonDocument::decode(&text);
            let length = length(text.len() + 4);
            text.splice(0..0, length);
            let _ = BsonDocument::decode(&text);
        }
    }
}
