//! Records that an attribute assigns to a file, an object or a tag.

use engine::batch::Codec;
use indexmap::IndexMap;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use protos::otlp::{common::v1::any_value::Value, logs::v1::LogRecord};
use support::ArgumentError;

use crate::{
    item::ItemContext,
    queued::DeliveryBlocks,
    records::{EncodeError, RecordChunk, RecordWriter},
    value::{to_json, to_text},
};

/// The slash keeps a client from extending its tenant's name with `path_attribute`.
const TENANT: &str = "%{tenant}/";

const TENANT_ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

/// The records of a chunk that have the same key.
#[derive(Default)]
pub(crate) struct KeyedGroup {
    pub(crate) body: Vec<u8>,
    pub(crate) items: Vec<u64>,
}

/// How log records become the lines of a file or an object.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct LineArguments {
    /// The path, or its start if `path_attribute` is set. With `tenant_attribute`, it must contain
    /// `%{tenant}/`, which becomes the percent-encoded tenant, or `@none` for data without one.
    #[attr]
    pub(crate) path: String,
    /// An attribute of the log record whose value is appended to `path`. A record becomes a dead
    /// letter if the value is missing or too long, or adds `..` as a path segment.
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
    /// The arguments other than `path` that select the key or the form of a line.
    pub(crate) fn storage_settings(&self) -> [(&'static str, String); 3] {
        [
            ("path_attribute", self.path_attribute.clone()),
            ("line_ending", self.line_ending.clone()),
            ("gzip", self.gzip.to_string()),
        ]
    }

    /// Lines have no attributes, so only the path can separate tenants.
    pub(crate) fn check(&self, delivery: &DeliveryBlocks) -> Result<(), ArgumentError> {
        let why = match delivery.tenant_attribute.as_str() {
            "" if self.path.contains("%{tenant}") => {
                "contains %{tenant}, which requires tenant_attribute"
            }
            key if !key.is_empty() && !self.path.contains(TENANT) => {
                "must contain %{tenant}/ if tenant_attribute is set"
            }
            _ if self.path.is_empty() && self.path_attribute.is_empty() => "must not be empty",
            _ => return Ok(()),
        };
        Err(ArgumentError::new("path", why))
    }

    /// The start that all paths share, or `None` if the data does not select the path.
    pub(crate) fn shared_prefix(&self) -> Option<&str> {
        match self.path.split_once(TENANT) {
            Some((prefix, _)) => Some(prefix),
            None => (!self.path_attribute.is_empty()).then_some(self.path.as_str()),
        }
    }

    pub(crate) fn path_of(
        &self,
        context: &ItemContext<'_>,
        record: &LogRecord,
        delivery: &DeliveryBlocks,
    ) -> Result<String, EncodeError> {
        let start = match tenant(context, delivery) {
            Some(tenant) => self.path.replace(
                TENANT,
                &format!("{}/", utf8_percent_encode(tenant, TENANT_ENCODED)),
            ),
            None => self.path.replace(TENANT, "@none/"),
        };
        let suffix = match self.path_attribute.as_str() {
            "" => "",
            key => string_attribute(record, key).ok_or(EncodeError::Invalid(
                "the record has no string in path_attribute",
            ))?,
        };
        let path = format!("{start}{suffix}");
        let variable = &path[start.rfind('/').unwrap_or(0)..];
        if variable.split('/').any(|segment| segment == "..") {
            return Err(EncodeError::Invalid("path_attribute adds .. to the path"));
        }
        Ok(path)
    }

    pub(crate) fn encode(
        &self,
        path: &str,
        record: &LogRecord,
        out: &mut RecordWriter<'_>,
    ) -> Result<(), EncodeError> {
        let body = to_json(record.body.as_ref());
        push(
            out,
            path,
            &[to_text(&body).as_bytes(), self.line_ending.as_bytes()],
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

/// The value of `tenant_attribute`.
pub(crate) fn tenant<'a>(
    context: &'a ItemContext<'_>,
    delivery: &DeliveryBlocks,
) -> Option<&'a str> {
    context.resource.get(&delivery.tenant_attribute)?.as_str()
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
    let mut groups = IndexMap::<String, KeyedGroup>::new();
    let mut rest = chunk.body.clone();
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
