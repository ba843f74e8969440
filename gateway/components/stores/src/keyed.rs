//! Records that an attribute assigns to a file, an object or a tag.

use engine::batch::Codec;
use indexmap::IndexMap;
use protos::otlp::{common::v1::any_value::Value, logs::v1::LogRecord};

use crate::{
    records::{EncodeError, RecordChunk, RecordWriter},
    value::{text, to_json},
};

/// The records of a chunk that have the same key.
#[derive(Default)]
pub(crate) struct KeyedGroup {
    pub(crate) body: Vec<u8>,
    pub(crate) items: Vec<u64>,
}

/// How log records become the lines of a file or an object.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct LineArguments {
    /// The path, or its start if `path_attribute` is set.
    #[attr]
    pub(crate) path: String,
    /// An attribute of the log record whose value is appended to `path`. A record becomes a dead
    /// letter if the value is missing, or adds `..` as a path segment.
    #[attr(default)]
    path_attribute: String,
    /// The text after each body.
    #[attr(default = "\n")]
    line_ending: String,
    /// Whether to compress with gzip. No extension is added to the path.
    #[attr(default = false)]
    gzip: bool,
}

impl LineArguments {
    pub(crate) fn encode(
        &self,
        record: &LogRecord,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        let suffix = match self.path_attribute.as_str() {
            "" => "",
            key => string_attribute(record, key).ok_or(EncodeError::Invalid(
                "the record has no string in path_attribute",
            ))?,
        };
        let path = format!("{}{suffix}", self.path);
        let variable = &path[self.path.rfind('/').unwrap_or(0)..];
        if variable.split('/').any(|segment| segment == "..") {
            return Err(EncodeError::Invalid("path_attribute adds .. to the path"));
        }
        let body = to_json(record.body.as_ref());
        push(
            out,
            &path,
            &[text(&body).as_bytes(), self.line_ending.as_bytes()],
        )
    }

    pub(crate) fn codec(&self) -> Codec {
        if self.gzip {
            Codec::Gzip
        } else {
            Codec::Identity
        }
    }
}

pub(crate) fn string_attribute<'a>(record: &'a LogRecord, key: &str) -> Option<&'a str> {
    let pair = record.attributes.iter().find(|pair| pair.key == key)?;
    match pair.value.as_ref()?.value.as_ref()? {
        Value::StringValue(value) => Some(value),
        _ => None,
    }
}

/// Adds a record that consists of `parts`.
pub(crate) fn push(
    out: &mut RecordWriter<'_>,
    key: &str,
    parts: &[&[u8]],
) -> Result<(), EncodeError> {
    if key.contains('\0') {
        return Err(EncodeError::Invalid(
            "the path or tag contains a NUL character",
        ));
    }
    out.push([key.as_bytes(), b"\0".as_slice(), parts.concat().as_slice()].concat())
}

/// Groups the records that [`push`] added, in their order.
pub(crate) fn groups(chunk: &RecordChunk<'_>) -> IndexMap<String, KeyedGroup> {
    let (mut groups, mut rest) = (IndexMap::<String, KeyedGroup>::new(), chunk.body.clone());
    for record in chunk.records {
        let bytes = rest.split_to(record.bytes.len());
        let mut parts = bytes.splitn(2, |byte| *byte == 0);
        let key = String::from_utf8_lossy(parts.next().unwrap_or_default());
        let group = groups.entry(key.into_owned()).or_default();
        group
            .body
            .extend_from_slice(parts.next().unwrap_or_default());
        group.items.push(record.item);
    }
    groups
}
