//! What statements read and change, by its name.

mod keys;
mod read;
mod resolve;
mod table;
mod tracestate;
mod write;

use std::borrow::Cow;

use crate::context::{Context, Frame};
use crate::eval::{Expr, Scope};
use crate::value::Map;
use crate::{Failure, Value, coerce};

pub(crate) use keys::pick;
pub(crate) use read::hex;
pub(crate) use resolve::{Names, level_of, reach, resolve};

/// A path of a statement, found in the tables.
#[derive(Clone, Debug)]
pub(crate) struct Path {
    pub(crate) place: Place,
    pub(crate) keys: Vec<Key>,
}

/// A field, and what it is to statements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    frame: Frame,
    /// The field's number. For data points, whose kinds have their own numbers, see [`Form::Point`].
    number: u32,
    form: Form,
}

/// What stands in brackets.
#[derive(Clone, Debug)]
pub(crate) enum Key {
    Text(String),
    Index(i64),
    Value(Expr),
}

/// How a field is read and changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Text,
    /// A number that is 32 bits wide and has no sign.
    Count,
    /// The number of an enum.
    Enum,
    /// Flags that take four bytes.
    Flags,
    /// A moment, as nanoseconds since 1970.
    Nanoseconds,
    /// A moment.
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
    /// The kind of a span, as `Server`.
    KindText,
    /// The kind of a span, as `SPAN_KIND_SERVER`.
    KindSymbol,
    Status,
    StatusCode,
    StatusMessage,
    /// Messages that are counted and handed on: Go's name for them.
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

/// What data points of one kind or another have.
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

impl Place {
    /// Whether statements can only read it.
    pub(crate) const fn is_fixed(self) -> bool {
        matches!(
            self.form,
            Form::ClientAddress | Form::ClientMetadata | Form::ClientAuth | Form::EventIndex
        )
    }
}

impl Form {
    /// Whether something may stand in brackets behind the path.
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

impl Path {
    /// The field of attributes that the whole path stands for, if it is one.
    fn attributes(&self, context: &Context<'_>) -> Option<(Frame, u32)> {
        match self.place.form {
            _ if !self.keys.is_empty() => None,
            Form::Attributes => Some((self.place.frame, self.place.number)),
            Form::Point(PointField::Attributes) => {
                Some((self.place.frame, context.kind?.attributes()))
            }
            _ => None,
        }
    }

    /// The map that it leads to.
    pub(crate) fn map(&self, context: &Context<'_>) -> Result<Map<'static>, Failure> {
        coerce::map(self.get(Scope::of(context))?).map(Map::into_owned)
    }

    /// Removes an entry of the map that it leads to.
    pub(crate) fn remove(&self, context: &mut Context<'_>, key: &str) -> Result<(), Failure> {
        if let Some((frame, number)) = self.attributes(context) {
            context.frame_mut(frame).remove_attribute(number, key);
            return Ok(());
        }
        let mut is_first = true;
        self.retain(context, |found| {
            found != key || !std::mem::take(&mut is_first)
        })
    }

    /// Removes what `keep` refuses from the map that it leads to.
    pub(crate) fn retain(
        &self,
        context: &mut Context<'_>,
        mut keep: impl FnMut(&str) -> bool,
    ) -> Result<(), Failure> {
        if let Some((frame, number)) = self.attributes(context) {
            context.frame_mut(frame).retain(number, keep);
            return Ok(());
        }
        let mut map = self.map(context)?;
        map.0.retain(|(key, _)| keep(key));
        self.set(context, &Value::Map(map))
    }

    /// Sets entries of the map that it leads to, if `is_wanted` says so of one that is there or not.
    pub(crate) fn merge(
        &self,
        context: &mut Context<'_>,
        entries: Vec<(Cow<'static, str>, Value<'static>)>,
        is_wanted: impl Fn(bool) -> bool,
    ) -> Result<(), Failure> {
        if let Some((frame, number)) = self.attributes(context) {
            return context
                .frame_mut(frame)
                .merge_attributes(number, &entries, is_wanted);
        }
        let mut map = crate::value::MapBuilder::from(self.map(context)?);
        for (key, value) in entries {
            if is_wanted(map.get(&key).is_some()) {
                map.set(key, value);
            }
        }
        self.set(context, &map.into())
    }

    /// Gives those values of the map that it leads to another value for which `change` has one.
    pub(crate) fn update(
        &self,
        context: &mut Context<'_>,
        mut change: impl FnMut(&str, &Value<'_>) -> Option<Value<'static>>,
    ) -> Result<(), Failure> {
        if let Some((frame, number)) = self.attributes(context) {
            let attributes = context.frame(frame).attributes(number);
            let changed = attributes.filter_map(|(key, value)| {
                let value = change(key, &Value::decode(value))?;
                Some((key.to_owned().into(), value))
            });
            let changed: Vec<_> = changed.collect();
            return context
                .frame_mut(frame)
                .merge_attributes(number, &changed, |_| true);
        }
        let mut map = self.map(context)?;
        for (key, value) in &mut map.0 {
            if let Some(changed) = change(key, value) {
                *value = changed;
            }
        }
        self.set(context, &Value::Map(map))
    }
}
