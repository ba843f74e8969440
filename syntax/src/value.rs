//! The values that expressions evaluate to.
//!
//! Values are cheap to clone, because a discovery component may export ten thousand targets to
//! several consumers. Secrets are a separate variant rather than flagged strings, so that no code
//! can reveal one by omitting a check.

mod capsule;
mod collection;
mod convert;
mod display;
mod number;
mod object;
mod operator;
mod scalar;
mod secret;
mod text;

use std::fmt;
use std::sync::Arc;

pub use capsule::{Capsule, CapsuleValue};
pub(crate) use convert::PathSegment;
pub use convert::{FromValue, ToValue, ValueError, from_capsule};
pub use number::Number;
pub use object::Object;
pub(crate) use operator::{binary, unary};
pub use secret::{OptionalSecret, Secret};

use crate::function::Function;

/// A value.
#[derive(Clone, Default)]
pub enum Value {
    /// `null`, which converts to the zero value of any type.
    #[default]
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number.
    Number(Number),
    /// A string.
    String(Arc<str>),
    /// A list of values of any types.
    Array(Arc<Vec<Self>>),
    /// A map from names to values.
    Object(Object),
    /// A function.
    Function(Function),
    /// An opaque handle that only components can use.
    Capsule(Capsule),
    /// A string that is never displayed.
    Secret(Secret),
    /// A string that may be a secret.
    OptionalSecret(OptionalSecret),
    /// A value that is not known during validation. It is accepted for every type, and any result
    /// derived from it is unknown too.
    Unknown,
}

impl Value {
    /// Creates an array.
    pub fn array(values: impl IntoIterator<Item = Self>) -> Self {
        Self::Array(Arc::new(values.into_iter().collect()))
    }

    /// Creates an object from names and values.
    pub fn object<K: Into<String>>(fields: impl IntoIterator<Item = (K, Self)>) -> Self {
        Self::Object(
            fields
                .into_iter()
                .map(|(key, value)| (key.into(), value))
                .collect(),
        )
    }

    /// Creates a capsule.
    pub fn capsule(value: impl CapsuleValue) -> Self {
        Self::Capsule(Capsule::new(Arc::new(value)))
    }

    /// Creates an unknown value for a [`FromValue::type_name`]. Capsules keep their type, so that
    /// mismatches are detected. All other types become [`Value::Unknown`].
    pub fn unknown_of(type_name: &'static str) -> Self {
        let handle = type_name.strip_prefix("capsule(");
        match handle.and_then(|name| name.strip_suffix(')')) {
            Some(name) => Self::Capsule(Capsule::unknown(name)),
            None => Self::Unknown,
        }
    }

    /// Returns the type name for messages.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "bool",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Array(_) => "array",
            Self::Object(_) => "object",
            Self::Function(_) => "function",
            Self::Capsule(_) | Self::Secret(_) | Self::OptionalSecret(_) => "capsule",
            Self::Unknown => "unknown",
        }
    }

    /// Returns the type name, including a capsule's inner type, such as
    /// `capsule(otelcol.Consumer)`.
    pub fn describe(&self) -> String {
        match self {
            Self::Capsule(capsule) => format!("capsule({})", capsule.type_name()),
            Self::Secret(_) => "a secret".to_owned(),
            Self::OptionalSecret(secret) if secret.is_secret => "a secret".to_owned(),
            Self::OptionalSecret(_) => "string".to_owned(),
            other => other.type_name().to_owned(),
        }
    }

    /// Whether this value or any nested value is unknown.
    pub fn has_unknown(&self) -> bool {
        match self {
            Self::Unknown => true,
            Self::Capsule(capsule) => capsule.is_unknown(),
            Self::Array(values) => values.iter().any(Self::has_unknown),
            Self::Object(object) => object.values().any(Self::has_unknown),
            _ => false,
        }
    }

    /// Returns the value as an object, converting a capsule that has an object form.
    pub fn as_object(&self) -> Option<Object> {
        match self {
            Self::Object(object) => Some(object.clone()),
            Self::Capsule(capsule) => capsule.to_object(),
            _ => None,
        }
    }

    /// Compares by the language's rules: numbers by value, while functions and values of different
    /// types are never equal.
    pub fn equals(&self, other: &Self) -> bool {
        operator::equal(self, other)
    }
}

impl PartialEq for Value {
    /// Like [`Value::equals`], except that unknown values are equal. Used to detect changed
    /// arguments and exports.
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Unknown, Self::Unknown) => true,
            _ => self.equals(other),
        }
    }
}

impl fmt::Display for Value {
    /// Formats the value in configuration syntax, with secrets redacted.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        display::write_value(f, self, 0)
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::String(text.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::String(text.into())
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Number(Number::Int(value))
    }
}

impl From<u64> for Value {
    fn from(value: u64) -> Self {
        Self::Number(Number::Uint(value))
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        Self::Number(Number::Float(value))
    }
}
