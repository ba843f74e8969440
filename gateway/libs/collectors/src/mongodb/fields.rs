//! Reads the fields of responses, whose presence and numeric types vary between server versions.

use mongodb::bson::{Bson, Document};

pub(super) trait BsonExt {
    /// Returns the sample value, or `None` for strings and other non-numeric types. Dates are Unix
    /// milliseconds, and timestamps Unix seconds.
    fn number(&self) -> Option<f64>;
}

impl BsonExt for Bson {
    fn number(&self) -> Option<f64> {
        match self {
            Self::Double(value) => Some(*value),
            Self::Boolean(value) => Some(f64::from(u8::from(*value))),
            Self::Int32(value) => Some(f64::from(*value)),
            Self::Int64(value) => Some(*value as f64),
            Self::DateTime(value) => Some(value.timestamp_millis() as f64),
            Self::Timestamp(value) => Some(f64::from(value.time)),
            _ => None,
        }
    }
}

pub(super) trait DocumentExt {
    /// Returns the value at a path of field names.
    fn at(&self, path: &[&str]) -> Option<&Bson>;

    /// Returns the number at `path`, or zero.
    fn number(&self, path: &[&str]) -> f64 {
        self.at(path).and_then(Bson::number).unwrap_or_default()
    }

    /// Returns the string at `path`, or an empty string.
    fn text(&self, path: &[&str]) -> &str {
        self.at(path).and_then(Bson::as_str).unwrap_or_default()
    }

    /// Returns the documents in the array at `path`, or none if it is not an array.
    fn documents(&self, path: &[&str]) -> Vec<&Document> {
        let values = self.at(path).and_then(Bson::as_array).into_iter().flatten();
        values.filter_map(Bson::as_document).collect()
    }
}

impl DocumentExt for Document {
    fn at(&self, path: &[&str]) -> Option<&Bson> {
        let (last, parents) = path.split_last()?;
        let parent = parents
            .iter()
            .try_fold(self, |parent, name| parent.get(name)?.as_document());
        parent?.get(last)
    }
}
