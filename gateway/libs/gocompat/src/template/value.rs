//! The subset of Go values that templates can hold.

use std::{cell::RefCell, cmp::Ordering, collections::BTreeMap, fmt, rc::Rc};

use data_encoding::HEXLOWER;
use jiff::{Zoned, tz::TimeZone};
use syntax::go::{self, Argument};

use super::TemplateError;
use super::semver::SemanticVersion;
use crate::time::TimeLayout;

/// Maximum nesting of lists and maps, which bounds recursion over values.
const DEPTH_MAX: u8 = 200;

/// A value.
#[derive(Clone, Debug, PartialEq)]
pub enum TemplateValue {
    /// Go's `nil`.
    Missing,
    Bool(bool),
    /// Go's `int`, the type of integer literals.
    Int(i64),
    /// Go's `int64`, the result type of Sprig's arithmetic.
    Long(i64),
    Float(f64),
    Text(String),
    List(TemplateList),
    Map(TemplateMap),
    Time(Box<Zoned>),
    Version(Rc<SemanticVersion>),
}

/// An immutable list.
#[derive(Clone, Debug, PartialEq)]
pub struct TemplateList {
    items: Rc<[TemplateValue]>,
    /// The Go type name.
    kind: &'static str,
    depth: u8,
}

/// A shared, mutable map. It is copied when stored inside another value, so that cycles are
/// impossible.
#[derive(Clone, Debug, PartialEq)]
pub struct TemplateMap(Rc<RefCell<MapEntries>>);

#[derive(Clone, Debug, Default, PartialEq)]
struct MapEntries {
    all: BTreeMap<String, TemplateValue>,
    depth: u8,
}

const ANY_LIST: &str = "[]interface {}";

impl TemplateValue {
    /// Creates a `[]interface {}`.
    ///
    /// # Errors
    /// Fails if the nesting is too deep.
    pub(super) fn list(items: impl IntoIterator<Item = Self>) -> Result<Self, TemplateError> {
        let items: Rc<[Self]> = items.into_iter().map(Self::into_inner).collect();
        let depth = items.iter().map(Self::depth).max().unwrap_or(0) + 1;
        let kind = ANY_LIST;
        if depth > DEPTH_MAX {
            Err(too_deep())
        } else {
            Ok(Self::List(TemplateList { items, kind, depth }))
        }
    }

    /// Creates a `[]string`.
    pub fn string_list(texts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let items = texts.into_iter().map(|text| Self::Text(text.into()));
        Self::List(TemplateList {
            items: items.collect(),
            kind: "[]string",
            depth: 1,
        })
    }

    /// Creates an `[]int`.
    pub(super) fn ints(numbers: impl IntoIterator<Item = i64>) -> Self {
        Self::List(TemplateList {
            items: numbers.into_iter().map(Self::Int).collect(),
            kind: "[]int",
            depth: 1,
        })
    }

    /// Creates a map.
    ///
    /// # Errors
    /// Fails if the nesting is too deep.
    pub fn map(members: impl IntoIterator<Item = (String, Self)>) -> Result<Self, TemplateError> {
        let map = TemplateMap(Rc::default());
        for (name, value) in members {
            map.set(name, value)?;
        }
        Ok(Self::Map(map))
    }

    fn depth(&self) -> u8 {
        match self {
            Self::List(list) => list.depth,
            Self::Map(map) => map.0.borrow().depth,
            _ => 0,
        }
    }

    /// Prepares the value for storage in another value by copying maps.
    fn into_inner(self) -> Self {
        match self {
            Self::Map(map) => Self::Map(map.copied()),
            other => other,
        }
    }

    /// Whether the value is truthy.
    pub(super) fn is_true(&self) -> bool {
        match self {
            Self::Missing => false,
            Self::Bool(is_true) => *is_true,
            Self::Int(number) | Self::Long(number) => *number != 0,
            Self::Float(number) => *number != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::List(list) => !list.items.is_empty(),
            Self::Map(map) => !map.is_empty(),
            Self::Time(_) | Self::Version(_) => true,
        }
    }

    /// Formats like `%v`.
    pub(super) fn shown(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Int(number) | Self::Long(number) => number.to_string(),
            Self::Bool(is_true) => is_true.to_string(),
            other => go::sprint(&other.argument()),
        }
    }

    /// Converts to an argument for Go-style formatting.
    pub(super) fn argument(&self) -> Argument {
        let named =
            |text: String| Argument::Named(self.type_name(), Box::new(Argument::Text(text)));
        match self {
            Self::Missing => Argument::Nil,
            Self::Bool(is_true) => Argument::Bool(*is_true),
            Self::Int(number) => Argument::Int(*number),
            Self::Long(number) => Argument::Long(*number),
            Self::Float(number) => Argument::Float(*number),
            Self::Text(text) => Argument::Text(text.clone()),
            Self::List(list) => {
                let items = list.items.iter().map(Self::argument).collect();
                Argument::Named(list.kind, Box::new(Argument::List(items)))
            }
            Self::Map(map) => {
                let members = map.0.borrow();
                let members = members.all.iter();
                Argument::Map(
                    members
                        .map(|(name, value)| (name.clone(), value.argument()))
                        .collect(),
                )
            }
            Self::Time(time) => named(shown_time(time)),
            Self::Version(version) => named(version.to_string()),
        }
    }

    /// The Go type name, as printed by `%T`.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Missing => "<nil>",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Long(_) => "int64",
            Self::Float(_) => "float64",
            Self::Text(_) => "string",
            Self::List(list) => list.kind,
            Self::Map(_) => "map[string]interface {}",
            Self::Time(_) => "time.Time",
            Self::Version(_) => "*semver.Version",
        }
    }

    /// The name of the `reflect.Kind`.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Missing => "invalid",
            Self::List(_) => "slice",
            Self::Map(_) => "map",
            Self::Time(_) => "struct",
            Self::Version(_) => "ptr",
            other => other.type_name(),
        }
    }

    fn expected<T>(&self, what: &str) -> Result<T, TemplateError> {
        Err(format!("expected {what}; got {}", self.type_name()).into())
    }

    /// Returns the string.
    ///
    /// # Errors
    /// Fails for other types.
    pub(super) fn text(&self) -> Result<&str, TemplateError> {
        match self {
            Self::Text(text) => Ok(text),
            other => other.expected("string"),
        }
    }

    /// Returns the integer.
    ///
    /// # Errors
    /// Fails for other types.
    pub(super) fn int(&self) -> Result<i64, TemplateError> {
        match self {
            Self::Int(number) | Self::Long(number) => Ok(*number),
            #[expect(clippy::cast_possible_truncation, reason = "the value is integral")]
            Self::Float(number) if number.fract() == 0.0 => Ok(*number as i64),
            other => other.expected("int"),
        }
    }

    /// Returns the list's items.
    ///
    /// # Errors
    /// Fails for other types.
    pub(super) fn items(&self) -> Result<&[Self], TemplateError> {
        match self {
            Self::List(list) => Ok(&list.items),
            other => other.expected("a list"),
        }
    }

    /// Returns the map.
    ///
    /// # Errors
    /// Fails for other types.
    pub(super) fn members(&self) -> Result<&TemplateMap, TemplateError> {
        match self {
            Self::Map(map) => Ok(map),
            other => other.expected("map[string]interface {}"),
        }
    }

    /// Coerces to an integer, or 0 if that is impossible.
    pub(super) fn to_int(&self) -> i64 {
        match self {
            Self::Int(number) | Self::Long(number) => *number,
            #[expect(clippy::cast_possible_truncation, reason = "matches Go's conversion")]
            Self::Float(number) => *number as i64,
            Self::Bool(is_true) => i64::from(*is_true),
            Self::Text(text) => {
                // A fractional part is truncated.
                let (whole, rest) = text.split_once('.').unwrap_or((text, ""));
                let is_number = rest.bytes().all(|byte| byte.is_ascii_digit());
                let whole = if whole.is_empty() { "0" } else { whole };
                is_number
                    .then(|| whole_number(whole))
                    .flatten()
                    .unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// Coerces to a float, or 0 if that is impossible.
    pub(super) fn to_float(&self) -> f64 {
        match self {
            Self::Float(number) => *number,
            Self::Text(text) => text.parse().unwrap_or(0.0),
            #[expect(clippy::cast_precision_loss, reason = "matches Go's conversion")]
            other => other.to_int() as f64,
        }
    }

    /// Compares two basic values of the same kind.
    ///
    /// # Errors
    /// Fails if the kinds differ.
    pub(super) fn compare(&self, other: &Self) -> Result<Ordering, TemplateError> {
        match (self, other) {
            (Self::Int(one) | Self::Long(one), Self::Int(two) | Self::Long(two)) => {
                Ok(one.cmp(two))
            }
            (Self::Float(one), Self::Float(two)) => {
                Ok(one.partial_cmp(two).unwrap_or(Ordering::Greater))
            }
            (Self::Text(one), Self::Text(two)) => Ok(one.cmp(two)),
            (Self::Bool(one), Self::Bool(two)) => Ok(one.cmp(two)),
            (one, two) => Err(format!(
                "incompatible types for comparison: {} and {}",
                one.type_name(),
                two.type_name()
            )
            .into()),
        }
    }

    /// Reads a field or calls a method.
    ///
    /// # Errors
    /// Fails if the type has neither.
    pub(super) fn field(&self, name: &str, args: &[Self]) -> Result<Self, TemplateError> {
        let found = match (self, args) {
            (Self::Missing, []) => Some(Self::Missing),
            (Self::Map(map), []) => Some(map.get(name).unwrap_or(Self::Missing)),
            (Self::Time(time), args) => of_time(time, name, args)?,
            (Self::Version(version), []) => version.field(name),
            _ => None,
        };
        found.ok_or_else(|| {
            format!("can't evaluate field {name} in type {}", self.type_name()).into()
        })
    }
}

fn too_deep() -> TemplateError {
    format!("lists and maps are nested more than {DEPTH_MAX} levels deep").into()
}

impl TemplateMap {
    /// Returns the value for `name`.
    pub(super) fn get(&self, name: &str) -> Option<TemplateValue> {
        self.0
            .borrow()
            .all
            .get(name)
            .cloned()
            .map(TemplateValue::into_inner)
    }

    /// Sets a value, visible through every handle to this map.
    ///
    /// # Errors
    /// Fails if the nesting is too deep.
    pub(super) fn set(&self, name: String, value: TemplateValue) -> Result<(), TemplateError> {
        let value = value.into_inner();
        let depth = value.depth() + 1;
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        let mut members = self.0.borrow_mut();
        members.depth = members.depth.max(depth);
        members.all.insert(name, value);
        Ok(())
    }

    /// Removes a value, visible through every handle to this map.
    pub(super) fn unset(&self, name: &str) {
        self.0.borrow_mut().all.remove(name);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.borrow().all.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.0.borrow().all.len()
    }

    /// Returns all entries, sorted by name.
    pub(super) fn all(&self) -> Vec<(String, TemplateValue)> {
        let members = self.0.borrow();
        let members = members.all.iter();
        members
            .map(|(name, value)| (name.clone(), value.clone().into_inner()))
            .collect()
    }

    /// Returns an independent copy.
    pub(super) fn copied(&self) -> Self {
        Self(Rc::new(RefCell::new(self.0.borrow().clone())))
    }
}

/// Parses a Go integer literal: `10`, `0x1f`, `0b1`, `0o7`, `017`, `1_000`.
pub(super) fn whole_number(text: &str) -> Option<i64> {
    let (is_negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let lower = digits.to_ascii_lowercase();
    let bases = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8)];
    let found = bases
        .iter()
        .find_map(|(prefix, base)| Some((lower.strip_prefix(prefix)?, *base)));
    let (digits, base) = match found {
        Some((digits, base)) if !digits.is_empty() => (digits, base),
        _ => (lower.as_str(), 10),
    };
    if !digits.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_') {
        return None;
    }
    let sign = if is_negative { "-" } else { "" };
    i64::from_str_radix(&format!("{sign}{}", digits.replace('_', "")), base).ok()
}

/// Formats a time like Go's `Time.String`.
fn shown_time(time: &Zoned) -> String {
    TimeLayout::new("2006-01-02 15:04:05.999999999 -0700 MST").format(time)
}

/// Calls a `time.Time` method. Returns `None` for an unknown method.
fn of_time(
    time: &Zoned,
    name: &str,
    args: &[TemplateValue],
) -> Result<Option<TemplateValue>, TemplateError> {
    let in_zone = |zone| TemplateValue::Time(Box::new(time.with_time_zone(zone)));
    Ok(Some(match (name, args) {
        ("Format", [layout]) => TemplateValue::Text(TimeLayout::new(layout.text()?).format(time)),
        ("Unix", []) => TemplateValue::Long(time.timestamp().as_second()),
        ("UnixMilli", []) => TemplateValue::Long(time.timestamp().as_millisecond()),
        ("UnixMicro", []) => TemplateValue::Long(time.timestamp().as_microsecond()),
        ("UnixNano", []) => {
            TemplateValue::Long(i64::try_from(time.timestamp().as_nanosecond()).unwrap_or(i64::MAX))
        }
        ("Year", []) => TemplateValue::Int(time.year().into()),
        ("Month", []) => TemplateValue::Text(TimeLayout::new("January").format(time)),
        ("Weekday", []) => TemplateValue::Text(TimeLayout::new("Monday").format(time)),
        ("Day", []) => TemplateValue::Int(time.day().into()),
        ("YearDay", []) => TemplateValue::Int(time.day_of_year().into()),
        ("Hour", []) => TemplateValue::Int(time.hour().into()),
        ("Minute", []) => TemplateValue::Int(time.minute().into()),
        ("Second", []) => TemplateValue::Int(time.second().into()),
        ("Nanosecond", []) => TemplateValue::Int(time.subsec_nanosecond().into()),
        ("UTC", []) => in_zone(TimeZone::UTC),
        ("Local", []) => in_zone(TimeZone::system()),
        ("String", []) => TemplateValue::Text(shown_time(time)),
        _ => return Ok(None),
    }))
}

/// Formats values for error messages.
impl fmt::Display for TemplateValue {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.shown())
    }
}

/// Encodes bytes as hexadecimal.
pub(super) fn encode_hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}
