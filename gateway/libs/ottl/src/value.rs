//! Values, with the kinds and the rules that they have in the Collector.

mod builder;
mod compare;
mod wire;

use std::borrow::Cow;

use jiff::{Timestamp, tz::TimeZone};

pub(crate) use builder::{LINEAR_SEARCH_MAX, MapBuilder};
pub(crate) use compare::compare;
pub(crate) use wire::{KEY, VALUE, write_attribute, write_key};

/// What a path or function gives, borrowed where it can be.
#[derive(Clone, Debug)]
pub(crate) enum Value<'v> {
    /// Nothing.
    Nil,
    /// Yes or no.
    Bool(bool),
    /// A whole number.
    Int(i64),
    /// A number.
    Double(f64),
    /// A text.
    Text(Cow<'v, str>),
    /// Bytes.
    Bytes(Cow<'v, [u8]>),
    /// Values in their order.
    List(Vec<Self>),
    /// Values by their keys.
    Map(Map<'v>),
    /// A moment.
    Time(Time),
    /// Nanoseconds between two moments.
    Duration(i64),
    /// The id of a trace, span or profile.
    Id(Id),
    /// Encoded messages of a kind that can only be counted and handed on.
    Messages(&'static str, Vec<Cow<'v, [u8]>>),
}

/// Values by their keys, in the order in which they came.
#[derive(Clone, Debug, Default)]
pub(crate) struct Map<'v>(pub(crate) Vec<(Cow<'v, str>, Value<'v>)>);

/// A moment, and where it is told.
#[derive(Clone, Debug)]
pub(crate) struct Time {
    pub(crate) at: Timestamp,
    pub(crate) zone: TimeZone,
}

/// An id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Id {
    /// Of a trace.
    Trace([u8; 16]),
    /// Of a span.
    Span([u8; 8]),
    /// Of a profile.
    Profile([u8; 16]),
}

impl Id {
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Self::Trace(bytes) | Self::Profile(bytes) => bytes,
            Self::Span(bytes) => bytes,
        }
    }
}

impl Time {
    /// The moment so many nanoseconds after the beginning of 1970, told in UTC.
    pub(crate) fn utc(nanoseconds: i128) -> Option<Self> {
        let at = Timestamp::from_nanosecond(nanoseconds).ok()?;
        let zone = TimeZone::UTC;
        Some(Self { at, zone })
    }

    /// As Go counts them: beyond the year 2262 they begin anew.
    pub(crate) fn unix_nanoseconds(&self) -> i64 {
        self.at.as_nanosecond() as i64
    }
}

impl<'v> Map<'v> {
    /// The value of a key.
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

    /// Gives a key a value, whether it was there or not.
    pub(crate) fn set(&mut self, key: impl Into<Cow<'v, str>>, value: Value<'v>) {
        let key = key.into();
        match self.get_mut(&key) {
            Some(old) => *old = value,
            None => self.0.push((key, value)),
        }
    }

    pub(crate) fn into_owned(self) -> Map<'static> {
        let entries = self.0.into_iter();
        Map(entries
            .map(|(key, value)| (Cow::Owned(key.into_owned()), value.into_owned()))
            .collect())
    }

    pub(crate) fn lend(&self) -> Map<'_> {
        let entries = self.0.iter();
        Map(entries
            .map(|(key, value)| (Cow::Borrowed(&**key), value.lend()))
            .collect())
    }
}

impl<'v, K: Into<Cow<'v, str>>, V: Into<Value<'v>>> FromIterator<(K, V)> for Map<'v> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = MapBuilder::default();
        for (key, value) in entries {
            map.set(key, value.into());
        }
        map.finish()
    }
}

impl<'v> Value<'v> {
    /// The name that Go has for its type.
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
            Self::Id(Id::Trace(_)) => "pcommon.TraceID",
            Self::Id(Id::Span(_)) => "pcommon.SpanID",
            Self::Id(Id::Profile(_)) => "pprofile.ProfileID",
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

    /// The same value, without a copy of its texts.
    pub(crate) fn lend(&self) -> Value<'_> {
        match self {
            Self::Nil => Value::Nil,
            Self::Bool(value) => Value::Bool(*value),
            Self::Int(number) => Value::Int(*number),
            Self::Double(number) => Value::Double(*number),
            Self::Text(text) => Value::Text(Cow::Borrowed(text)),
            Self::Bytes(bytes) => Value::Bytes(Cow::Borrowed(bytes)),
            Self::List(values) => Value::List(values.iter().map(Value::lend).collect()),
            Self::Map(map) => Value::Map(map.lend()),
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

impl<'v> From<Map<'v>> for Value<'v> {
    fn from(map: Map<'v>) -> Self {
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
