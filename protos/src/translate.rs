//! Shared building blocks of the translators: errors, limits, and a builder that groups items by
//! resource and scope.

use std::borrow::Cow;

use indexmap::IndexMap;
use opentelemetry_proto::tonic::{
    common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value::Value},
    resource::v1::Resource,
};
use prost::Message;

use crate::{AttributeValue, Budget, WireError, WireErrorKind, field, json::JsonError, varint};

/// The arrays and maps that may enclose a value. A map is three nested messages, and protobuf decoders
/// accept 100.
const VALUE_DEPTH_MAX: u32 = 30;

/// Returns a value that `depth` arrays and maps enclose, as JSON text if it would nest too deeply.
#[inline]
pub(crate) fn limit_nesting(value: Value, depth: u32) -> Value {
    if depth != VALUE_DEPTH_MAX || !matches!(value, Value::ArrayValue(_) | Value::KvlistValue(_)) {
        return value;
    }

    let message = AnyValue { value: Some(value) };
    let json = AttributeValue::new(&message.encode_to_vec()).to_string();
    // JSON cannot represent NaN and infinity.
    Value::StringValue(if json.is_empty() {
        format!("{message:?}")
    } else {
        json
    })
}

/// A payload cannot be translated to OTLP.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct FormatError {
    message: String,
    kind: ErrorKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ErrorKind {
    Malformed,
    ElementLimit,
    MemoryLimit,
}

impl FormatError {
    /// Creates an error for malformed input.
    #[cold]
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            kind: ErrorKind::Malformed,
        }
    }

    /// Creates the error for a translation that needs more than `limit` bytes of memory.
    #[cold]
    pub fn memory_limit(limit: u64) -> Self {
        Self {
            message: format!(
                "translating the request needs more than {limit} bytes of memory; send smaller requests"
            ),
            kind: ErrorKind::MemoryLimit,
        }
    }

    /// Whether translation stopped at [`Budget::heap`]. It may succeed with a larger budget.
    pub fn is_memory_limit(&self) -> bool {
        self.kind == ErrorKind::MemoryLimit
    }

    /// Whether the input exceeded a limit, in which case it may be valid.
    pub fn is_limit(&self) -> bool {
        self.kind != ErrorKind::Malformed
    }

    pub(crate) fn memory_limit_if(mut self, is_memory_limit: bool) -> Self {
        if is_memory_limit {
            self.kind = ErrorKind::MemoryLimit;
        }
        self
    }
}

impl From<JsonError> for FormatError {
    fn from(error: JsonError) -> Self {
        Self::new(error.to_string()).memory_limit_if(error.is_memory_limit())
    }
}

impl From<WireError> for FormatError {
    fn from(error: WireError) -> Self {
        Self::new(error.to_string())
            .memory_limit_if(matches!(error.reason(), WireErrorKind::Heap(_)))
    }
}

/// The result of a translation that skips invalid items.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Translated {
    /// The encoded OTLP request.
    pub body: Vec<u8>,
    /// Number of invalid items that were skipped.
    pub dropped: u64,
    /// Why the first of them is invalid.
    pub reason: Option<FormatError>,
}

/// Estimated memory of one parsed value, in bytes.
const ELEMENT_BYTES: u64 = 32;

/// Enforces a [`Budget`] on the intermediate structures of a translator.
#[derive(Clone, Debug)]
pub(crate) struct ElementCounter {
    budget: Budget,
    count: u64,
    bytes: u64,
}

impl ElementCounter {
    pub(crate) fn new(budget: &Budget) -> Self {
        Self {
            budget: *budget,
            count: 0,
            bytes: 0,
        }
    }

    /// Counts one parsed value, such as a span or an attribute.
    pub(crate) fn count(&mut self) -> Result<(), FormatError> {
        self.take(1)
    }

    /// Counts one value that allocates `bytes` bytes.
    pub(crate) fn count_copy(&mut self, bytes: usize) -> Result<(), FormatError> {
        self.bytes = self.bytes.saturating_add(bytes as u64);
        self.take(1)
    }

    /// Counts `count` parsed values.
    pub(crate) fn take(&mut self, count: u64) -> Result<(), FormatError> {
        self.count = self.count.saturating_add(count);
        self.bytes = self
            .bytes
            .saturating_add(count.saturating_mul(ELEMENT_BYTES));
        if self.count > self.budget.elements {
            return Err(FormatError {
                message: format!("more than {} elements", self.budget.elements),
                kind: ErrorKind::ElementLimit,
            });
        }
        if self.bytes > self.budget.heap / 2 {
            return Err(FormatError::memory_limit(self.budget.heap));
        }
        Ok(())
    }

    /// Resets the memory estimate after the parsed values were freed.
    pub(crate) fn release(&mut self) {
        self.bytes = 0;
    }
}

/// Builds an encoded OTLP request from single spans, log records or metrics, grouped by resource and scope.
#[derive(Debug)]
pub(crate) struct RequestBuilder {
    /// Encoded items by encoded scope, by encoded resource.
    resources: IndexMap<Vec<u8>, IndexMap<Vec<u8>, Vec<u8>>>,
    bytes: u64,
    heap: u64,
    dropped: u64,
    reason: Option<FormatError>,
}

/// A resource in a request under construction. Reusing it avoids encoding a large resource for each item.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResourceId(usize);

/// A scope in a request under construction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScopeId(usize, usize);

/// Estimated memory of an empty resource or scope, in bytes.
const GROUP_BYTES: usize = 128;

impl RequestBuilder {
    pub(crate) fn new(budget: &Budget) -> Self {
        Self {
            resources: IndexMap::new(),
            bytes: 0,
            heap: budget.heap,
            dropped: 0,
            reason: None,
        }
    }

    /// Fails if `bytes` more bytes of output would exceed the budget.
    pub(crate) fn ensure_capacity(&self, bytes: usize) -> Result<(), FormatError> {
        if self.bytes.saturating_add(bytes as u64) > self.heap / 2 {
            return Err(FormatError::memory_limit(self.heap));
        }
        Ok(())
    }

    fn charge(&mut self, bytes: usize) -> Result<(), FormatError> {
        self.ensure_capacity(bytes)?;
        self.bytes += bytes as u64;
        Ok(())
    }

    pub(crate) fn resource(&mut self, resource: &Resource) -> Result<ResourceId, FormatError> {
        self.encoded_resource(resource.encode_to_vec().into())
    }

    fn encoded_resource(&mut self, encoded: Cow<'_, [u8]>) -> Result<ResourceId, FormatError> {
        if let Some(index) = self.resources.get_index_of(&*encoded) {
            return Ok(ResourceId(index));
        }
        self.charge(GROUP_BYTES + encoded.len())?;
        Ok(ResourceId(
            self.resources
                .insert_full(encoded.into_owned(), IndexMap::new())
                .0,
        ))
    }

    pub(crate) fn scope(
        &mut self,
        resource: ResourceId,
        scope: &InstrumentationScope,
    ) -> Result<ScopeId, FormatError> {
        self.encoded_scope(resource, scope.encode_to_vec().into())
    }

    fn encoded_scope(
        &mut self,
        ResourceId(resource): ResourceId,
        encoded: Cow<'_, [u8]>,
    ) -> Result<ScopeId, FormatError> {
        if let Some(index) = self.resources[resource].get_index_of(&*encoded) {
            return Ok(ScopeId(resource, index));
        }
        self.charge(GROUP_BYTES + encoded.len())?;
        let (index, _) = self.resources[resource].insert_full(encoded.into_owned(), Vec::new());
        Ok(ScopeId(resource, index))
    }

    pub(crate) fn group(
        &mut self,
        resource: &Resource,
        scope: &InstrumentationScope,
    ) -> Result<ScopeId, FormatError> {
        let resource = self.resource(resource)?;
        self.scope(resource, scope)
    }

    /// Like [`Self::group`], for a resource and scope that are already encoded.
    pub(crate) fn encoded_group(
        &mut self,
        resource: &[u8],
        scope: &[u8],
    ) -> Result<ScopeId, FormatError> {
        let resource = self.encoded_resource(resource.into())?;
        self.encoded_scope(resource, scope.into())
    }

    pub(crate) fn push(&mut self, scope: ScopeId, item: &impl Message) -> Result<(), FormatError> {
        self.charge(prost::encoding::message::encoded_len(2, item))?;
        prost::encoding::message::encode(2, item, &mut self.resources[scope.0][scope.1]);
        Ok(())
    }

    pub(crate) fn push_encoded(&mut self, scope: ScopeId, item: &[u8]) -> Result<(), FormatError> {
        self.charge(field_len(item.len()))?;
        field::write_bytes(&mut self.resources[scope.0][scope.1], 2, item);
        Ok(())
    }

    /// Adds the item whose fields `write_item` appends. It is charged afterwards, so its size must be
    /// proportional to the input.
    pub(crate) fn push_with(
        &mut self,
        scope: ScopeId,
        write_item: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), FormatError> {
        let items = &mut self.resources[scope.0][scope.1];
        let start = items.len();
        field::write_nested(items, 2, write_item);
        let bytes = items.len() - start;
        self.charge(bytes)
    }

    pub(crate) fn add(
        &mut self,
        resource: &Resource,
        scope: &InstrumentationScope,
        item: &impl Message,
    ) -> Result<(), FormatError> {
        let scope = self.group(resource, scope)?;
        self.push(scope, item)
    }

    /// Counts an invalid item as dropped. An exceeded limit is returned instead, because it fails the whole request.
    pub(crate) fn drop_item(&mut self, error: FormatError) -> Result<(), FormatError> {
        if error.is_limit() {
            return Err(error);
        }
        self.dropped += 1;
        self.reason.get_or_insert(error);
        Ok(())
    }

    /// Returns the request, and the items that were dropped from it.
    pub(crate) fn into_translated(mut self) -> Translated {
        Translated {
            dropped: self.dropped,
            reason: self.reason.take(),
            body: self.finish(),
        }
    }

    /// Returns the encoded request.
    pub(crate) fn finish(self) -> Vec<u8> {
        let header = |out: &mut Vec<u8>, number: u8, len: usize| {
            out.push(number << 3 | 2);
            varint::write(out, len as u64);
        };
        let scope_len = |scope: &[u8], items: &[u8]| field_len(scope.len()) + items.len();
        let mut request = Vec::with_capacity(self.bytes as usize);
        for (resource, scopes) in self.resources {
            if scopes.values().all(Vec::is_empty) {
                continue;
            }
            let lens = scopes
                .iter()
                .map(|(scope, items)| field_len(scope_len(scope, items)));
            header(
                &mut request,
                1,
                field_len(resource.len()) + lens.sum::<usize>(),
            );
            field::write_bytes(&mut request, 1, &resource);
            for (scope, items) in scopes {
                header(&mut request, 2, scope_len(&scope, &items));
                field::write_bytes(&mut request, 1, &scope);
                request.extend_from_slice(&items);
            }
        }
        request
    }
}

/// Encoded length of a length-delimited field with a one-byte tag.
fn field_len(content: usize) -> usize {
    1 + varint::len(content as u64) + content
}

/// Attributes with unique keys, in insertion order.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AttributeMap(IndexMap<String, Value>);

impl AttributeMap {
    /// The last value of a duplicate key wins.
    pub(crate) fn new(pairs: Vec<(String, Value)>) -> Self {
        Self(pairs.into_iter().collect())
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Value> {
        self.0.get(key)
    }

    /// Returns a string attribute, or an empty string if the attribute has another type.
    pub(crate) fn text(&self, key: &str) -> Option<String> {
        Some(match self.get(key)? {
            Value::StringValue(text) => text.clone(),
            _ => String::new(),
        })
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Value> {
        self.0.shift_remove(key)
    }

    pub(crate) fn remove_text(&mut self, key: &str) -> Option<String> {
        let text = self.text(key);
        self.remove(key);
        text
    }

    pub(crate) fn put(&mut self, key: &str, value: Value) {
        self.0.insert(key.to_owned(), value);
    }

    pub(crate) fn put_text(&mut self, key: &str, value: impl Into<String>) {
        self.put(key, Value::StringValue(value.into()));
    }

    /// Removes and returns the attributes whose keys match.
    pub(crate) fn take(&mut self, matches: impl Fn(&str) -> bool) -> Self {
        Self(self.0.extract_if(.., |key, _| matches(key)).collect())
    }

    pub(crate) fn into_inner(self) -> Vec<KeyValue> {
        let pairs = self.0.into_iter();
        pairs.map(|(key, value)| attribute(key, value)).collect()
    }
}

pub(crate) fn attribute(key: String, value: Value) -> KeyValue {
    KeyValue {
        key,
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

/// Maps an HTTP status code to a span status code.
pub(crate) fn status_of_http(code: i64) -> i32 {
    match code {
        100..400 => UNSET,
        _ => ERROR,
    }
}

/// Span status codes.
pub(crate) const UNSET: i32 = 0;
pub(crate) const OK: i32 = 1;
pub(crate) const ERROR: i32 = 2;
