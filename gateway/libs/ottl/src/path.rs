//! Paths: the telemetry fields that statements read and write.

mod assign;
mod keys;
mod read;
mod resolve;
mod table;
mod tracestate;
mod write;

use crate::context::{ContextFrame, EvalContext};
use crate::eval::{EvalScope, Expr};
use crate::value::OrderedMap;
use crate::{EvalError, Value, coerce};

pub(crate) use keys::pick;
pub(crate) use read::hex;
pub(crate) use resolve::{PathSyntax, level_of, reach, resolve};

/// A resolved path.
#[derive(Clone, Debug)]
pub(crate) struct ResolvedPath {
    pub(crate) field: FieldRef,
    pub(crate) keys: Vec<PathKey>,
}

/// The location and type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FieldRef {
    frame: ContextFrame,
    /// The protobuf field number. For data points it depends on the metric type; see
    /// [`FieldType::Point`].
    number: u32,
    form: FieldType,
}

/// An index in brackets.
#[derive(Clone, Debug)]
pub(crate) enum PathKey {
    Text(String),
    Index(i64),
    Value(Expr),
}

/// How a field is read and written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldType {
    Text,
    /// An unsigned 32-bit integer.
    Count,
    /// An enum value.
    Enum,
    /// Flags encoded as `fixed32`.
    Flags,
    /// A Unix time in nanoseconds, exposed as an integer.
    Nanoseconds,
    /// A Unix time in nanoseconds, exposed as a time.
    Time,
    TraceId,
    SpanId,
    TraceIdText,
    SpanIdText,
    Attributes,
    /// The body of a log record.
    Body,
    BodyText,
    TraceState,
    /// A span kind, such as `Server`.
    KindText,
    /// A span kind, such as `SPAN_KIND_SERVER`.
    KindSymbol,
    Status,
    StatusCode,
    StatusMessage,
    /// Opaque messages that can only be counted and assigned, with their Go type name.
    Messages(&'static str),
    MetricType,
    Temporality,
    IsMonotonic,
    DataPoints,
    Point(PointField),
    ExemplarDouble,
    ExemplarInt,
    EventIndex,
    Cache,
    ClientAddress,
    ClientMetadata,
    ClientAuth,
}

/// A field that exists in data points of some metric types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PointField {
    Attributes,
    ValueDouble,
    ValueInt,
    Exemplars,
    Flags,
    Count,
    Sum,
    BucketCounts,
    ExplicitBounds,
    Scale,
    ZeroCount,
    Positive,
    PositiveOffset,
    PositiveCounts,
    Negative,
    NegativeOffset,
    NegativeCounts,
    QuantileValues,
}

impl FieldRef {
    /// Whether the field is read-only.
    pub(crate) const fn is_fixed(self) -> bool {
        matches!(
            self.form,
            FieldType::ClientAddress
                | FieldType::ClientMetadata
                | FieldType::ClientAuth
                | FieldType::EventIndex
        )
    }
}

impl FieldType {
    /// Whether the path can be indexed.
    pub(crate) const fn takes_keys(self) -> bool {
        matches!(
            self,
            Self::Attributes
                | Self::Body
                | Self::TraceState
                | Self::Point(PointField::Attributes)
                | Self::Cache
                | Self::ClientMetadata
                | Self::ClientAuth
        )
    }
}

impl ResolvedPath {
    /// The location of the attributes, if the path refers to a whole attribute map.
    pub(crate) fn attributes(&self, context: &EvalContext<'_>) -> Option<(ContextFrame, u32)> {
        match self.field.form {
            _ if !self.keys.is_empty() => None,
            FieldType::Attributes => Some((self.field.frame, self.field.number)),
            FieldType::Point(PointField::Attributes) => {
                Some((self.field.frame, context.kind?.attributes()))
            }
            _ => None,
        }
    }

    /// Reads the path as a map.
    pub(crate) fn map(&self, context: &EvalContext<'_>) -> Result<OrderedMap<'static>, EvalError> {
        coerce::map(self.get(EvalScope::new(context))?).map(OrderedMap::into_owned)
    }

    /// The number of entries in the map at this path.
    pub(crate) fn count_entries(&self, context: &EvalContext<'_>) -> Result<usize, EvalError> {
        Ok(match self.attributes(context) {
            Some((frame, number)) => context.frame(frame).all(number).count(),
            None => coerce::map(self.get(EvalScope::new(context))?)?.0.len(),
        })
    }

    /// Returns false if the path is an attribute map with no entry larger than `bytes`.
    pub(crate) fn may_have_value_above(&self, context: &EvalContext<'_>, bytes: usize) -> bool {
        self.attributes(context).is_none_or(|(frame, number)| {
            context
                .frame(frame)
                .all(number)
                .any(|attribute| attribute.len() > bytes)
        })
    }

    /// Removes a key from the map at this path.
    pub(crate) fn remove(&self, context: &mut EvalContext<'_>, key: &str) -> Result<(), EvalError> {
        if let Some((frame, number)) = self.attributes(context) {
            context.frame_mut(frame).remove_attribute(number, key);
            return Ok(());
        }
        let mut is_first = true;
        self.retain(context, |found| {
            found != key || !std::mem::take(&mut is_first)
        })
    }

    /// Keeps only the keys of the map at this path for which `keep` returns true.
    pub(crate) fn retain(
        &self,
        context: &mut EvalContext<'_>,
        mut keep: impl FnMut(&str) -> bool,
    ) -> Result<(), EvalError> {
        if let Some((frame, number)) = self.attributes(context) {
            context.frame_mut(frame).retain(number, keep);
            return Ok(());
        }
        let mut map = self.map(context)?;
        map.0.retain(|(key, _)| keep(key));
        self.set(context, &Value::Map(map))
    }

    /// Edits each value of the map at this path. `change` returns whether it has changed the value.
    pub(crate) fn update(
        &self,
        context: &mut EvalContext<'_>,
        mut change: impl FnMut(&mut Value<'_>) -> bool,
    ) -> Result<(), EvalError> {
        if let Some((frame, number)) = self.attributes(context) {
            context
                .frame_mut(frame)
                .update_attributes(number, |encoded| {
                    let mut value = Value::decode(encoded);
                    // A decoded value can always be encoded again.
                    change(&mut value).then(|| value.encoded().ok()).flatten()
                });
            return Ok(());
        }
        let mut map = self.map(context)?;
        for (_, value) in &mut map.0 {
            change(value);
        }
        self.set(context, &Value::Map(map))
    }
}
