//! OTTL values, with the Collector's types and rules.

mod builder;
mod compare;
mod json;
mod wire;

use std::borrow::Cow;

use jiff::{Timestamp, tz::TimeZone};

pub(crate) use builder::{LINEAR_SEARCH_MAX, MapBuilder};
pub(crate) use compare::compare;
pub(crate) use wire::{EncodedEntries, KEY, VALUE, write_attribute, write_key};

/// The value of a path or function, borrowed where possible.
#[derive(Clone, Debug)]
pub(crate) enum Value<'v> {
    Nil,
    Bool(bool),
    Int(i64),
    Double(f64),
    Text(Cow<'v, str>),
    Bytes(Cow<'v, [u8]>),
    List(Vec<Self>),
    Map(OrderedMap<'v>),
    Time(Time),
    /// A duration in nanoseconds.
    Duration(i64),
    /// A trace, span or profile ID.
    Id(IdKind),
    /// Opaque encoded messages that can only be counted and assigned.
    Messages(&'static str, Vec<Cow<'v, [u8]>>),
}

/// A map in insertion order. Lookups are linear; use [`MapBuilder`] for many of them.
#[derive(Clone, Debug, Default)]
pub(crate) struct OrderedMap<'v>(pub(crate) Vec<(Cow<'v, str>, Value<'v>)>);

/// A point in time and its time zone.
#[derive(Clone, Debug)]
pub(crate) struct Time {
    pub(crate) at: Timestamp,
    pub(crate) zone: TimeZone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IdKind {
    Trace([u8; 16]),
    Span([u8; 8]),
    Profile([u8; 16]),
}

impl IdKind {
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Self::Trace(bytes) | Self::Profile(bytes) => bytes,
            Self::Span(bytes) => bytes,
        }
    }
}

impl Time {
    /// Converts a Unix time in nanoseconds, in UTC.
    pub(crate) fn utc(nanoseconds: i128) -> Option<Self> {
        let at = Timestamp::from_nanosecond(nanoseconds).ok()?;
        let zone = TimeZone::UTC;
        Some(Self { at, zone })
    }

    /// As in Go, the result wraps after the year 2262.
    pub(crate) fn unix_nanoseconds(&self) -> i64 {
        self.at.as_nanosecond() as i64
    }
}

impl<'v> OrderedMap<'v> {
    pub(crate) fn get(&self, key: &str) -> Option<&Value<'v>> {
        self.0
            .iter()
            .find(|(found, _)| found == key)
            .map(|(_, value)| value)
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Value<'v>> {
        let mut entries = self.0.iter_mut();
        entries
            .find(|(found, _)| found == key)
            .map(|(_, value)| value)
    }

    /// Inserts or replaces an entry.
    pub(crate) fn set(&mut self, key: impl Into<Cow<'v, str>>, value: Value<'v>) {
        let key = key.into();
        match self.get_mut(&key) {
            Some(old) => *old = value,
            None => self.0.push((key, value)),
        }
    }

    pub(crate) fn into_owned(self) -> OrderedMap<'static> {
        let entries = self.0.into_iter();
        OrderedMap(
            entries
                .map(|(key, value)| (Cow::Owned(key.into_owned()), value.into_owned()))
                .collect(),
        )
    }

    pub(crate) fn borrowed(&self) -> OrderedMap<'_> {
        let entries = self.0.iter();
        OrderedMap(
            entries
                .map(|(key, value)| (Cow::Borrowed(&**key), value.borrowed()))
                .collect(),
        )
    }
}

impl<'v, K: Into<Cow<'v, str>>, V: Into<Value<'v>>> FromIterator<(K, V)> for OrderedMap<'v> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = MapBuilder::default();
        for (key, value) in entries {
            map.set(key, value.into());
        }
        map.finish()
    }
}

impl<'v> Value<'v> {
    /// The name of the type in Go.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int64",
            Self::Double(_) => "float64",
            Self::Text(_) => "string",
            Self::Bytes(_) => "[]uint8",
            Self::List(_) => "pcommon.Slice",
            Self::Map(_) => "pcommon.Map",
            Self::Time(_) => "time.Time",
            Self::Duration(_) => "time.Duration",
            Self::Id(IdKind::Trace(_)) => "pcommon.TraceID",
            Self::Id(IdKind::Span(_)) => "pcommon.SpanID",
            Self::Id(IdKind::Profile(_)) => "pprofile.ProfileID",
            Self::Messages(name, _) => name,
        }
    }

    pub(crate) fn into_owned(self) -> Value<'static> {
        match self {
            Self::Nil => Value::Nil,
            Self::Bool(value) => Value::Bool(value),
            Self::Int(number) => Value::Int(number),
            Self::Double(number) => Value::Double(number),
            Self::Text(text) => Value::Text(Cow::Owned(text.into_owned())),
            Self::Bytes(bytes) => Value::Bytes(Cow::Owned(bytes.into_owned())),
            Self::List(values) => Value::List(values.into_iter().map(Value::into_owned).collect()),
            Self::Map(map) => Value::Map(map.into_owned()),
            Self::Time(time) => Value::Time(time),
            Self::Duration(nanoseconds) => Value::Duration(nanoseconds),
            Self::Id(id) => Value::Id(id),
            Self::Messages(name, messages) => {
                let messages = messages.into_iter();
                let messages = messages.map(|message| Cow::Owned(message.into_owned()));
                Value::Messages(name, messages.collect())
            }
        }
    }

    /// Clones the value, borrowing its strings.
    pub(crate) fn borrowed(&self) -> Value<'_> {
        match self {
            Self::Nil => Value::Nil,
            Self::Bool(value) => Value::Bool(*value),
            Self::Int(number) => Value::Int(*number),
            Self::Double(number) => Value::Double(*number),
            Self::Text(text) => Value::Text(Cow::Borrowed(text)),
            Self::Bytes(bytes) => Value::Bytes(Cow::Borrowed(bytes)),
            Self::List(values) => Value::List(values.iter().map(Value::borrowed).collect()),
            Self::Map(map) => Value::Map(map.borrowed()),
            Self::Time(time) => Value::Time(time.clone()),
            Self::Duration(nanoseconds) => Value::Duration(*nanoseconds),
            Self::Id(id) => Value::Id(*id),
            Self::Messages(name, messages) => {
                let messages = messages.iter().map(|message| Cow::Borrowed(&**message));
                Value::Messages(name, messages.collect())
            }
        }
    }
}

impl From<bool> for Value<'_> {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i64> for Value<'_> {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}

impl From<f64> for Value<'_> {
    fn from(number: f64) -> Self {
        Self::Double(number)
    }
}

impl<'v> From<&'v str> for Value<'v> {
    fn from(text: &'v str) -> Self {
        Self::Text(text.into())
    }
}

impl From<String> for Value<'_> {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

impl<'v> From<Cow<'v, str>> for Value<'v> {
    fn from(text: Cow<'v, str>) -> Self {
        Self::Text(text)
    }
}

impl<'v> From<OrderedMap<'v>> for Value<'v> {
    fn from(map: OrderedMap<'v>) -> Self {
        Self::Map(map)
    }
}

impl<'v, T: Into<Self>> From<Vec<T>> for Value<'v> {
    fn from(values: Vec<T>) -> Self {
        Self::List(values.into_iter().map(Into::into).collect())
    }
}

impl<'v, T: Into<Self>> From<Option<T>> for Value<'v> {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Nil, Into::into)
    }
}
