//! Converts values to and from Rust types.
//!
//! Implicit conversion happens only here, on assignment: numbers and strings convert to each other,
//! and null converts to any type's zero value. Operators never convert.

use std::fmt;

use super::{CapsuleValue, Value};
use crate::suggest;

/// A type that an argument can have.
pub trait FromValue: Sized {
    /// Converts a value to this type.
    ///
    /// # Errors
    /// Fails if the value is invalid or unknown.
    fn from_value(value: &Value) -> Result<Self, ValueError>;

    /// The name of the type in the reference: `string`, `list(number)`.
    fn type_name() -> String;

    /// Returns the allowed values, if the type is an enumeration.
    fn keywords() -> &'static [&'static str] {
        &[]
    }

    /// Returns the value for display, redacting the parts that this type treats as secret.
    fn shown(value: &Value) -> Value {
        value.clone()
    }
}

/// A type that can be converted to a value.
pub trait ToValue {
    /// Converts `self` to a value.
    fn to_value(&self) -> Value;
}

/// An error from converting a value.
#[derive(Clone, Debug, PartialEq)]
pub struct ValueError {
    /// The path to the invalid part of the value, such as `[0].name`.
    path: Vec<PathSegment>,
    reason: ValueErrorKind,
}

/// One segment of a path into a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PathSegment {
    Element(usize),
    Field(String),
}

#[derive(Clone, Debug, PartialEq)]
enum ValueErrorKind {
    Unknown,
    Message(String),
}

impl ValueError {
    /// Creates an error. The message follows the expression's text, as in "should be number, got
    /// string".
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            path: Vec::new(),
            reason: ValueErrorKind::Message(message.into()),
        }
    }

    /// Creates a type mismatch error.
    pub fn expected(wanted: &str, value: &Value) -> Self {
        match value {
            Value::Unknown => Self::unknown(),
            value => Self::new(format!("should be {wanted}, got {}", value.describe())),
        }
    }

    /// Creates the marker for an unknown value, which is not reported.
    pub(crate) fn unknown() -> Self {
        Self {
            path: Vec::new(),
            reason: ValueErrorKind::Unknown,
        }
    }

    /// Creates an error for a string that is not one of the allowed values.
    pub fn not_one_of(word: &str, words: &[&str]) -> Self {
        let listed: Vec<String> = words.iter().map(|word| format!("{word:?}")).collect();
        let help = suggest::nearest(word, words.iter().copied());
        let help = help
            .map(|word| format!("; did you mean {word:?}?"))
            .unwrap_or_default();
        Self::new(format!(
            "should be one of {}, got {word:?}{help}",
            listed.join(", ")
        ))
    }

    /// Whether the value is merely unknown rather than invalid.
    pub fn is_unknown(&self) -> bool {
        self.reason == ValueErrorKind::Unknown
    }

    /// Whether the error concerns a nested part of the value, whose path starts the message.
    pub fn is_nested(&self) -> bool {
        !self.path.is_empty()
    }

    /// Returns the message without the path.
    pub fn message(&self) -> &str {
        match &self.reason {
            ValueErrorKind::Unknown => "is not known",
            ValueErrorKind::Message(message) => message,
        }
    }

    /// Prepends a list index to the error's path.
    #[must_use]
    pub fn in_element(mut self, index: usize) -> Self {
        self.path.insert(0, PathSegment::Element(index));
        self
    }

    /// Prepends a field name to the error's path.
    #[must_use]
    pub fn in_field(mut self, name: &str) -> Self {
        self.path.insert(0, PathSegment::Field(name.to_owned()));
        self
    }

    pub(crate) fn path(&self) -> &[PathSegment] {
        &self.path
    }
}

impl fmt::Display for ValueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for step in &self.path {
            match step {
                PathSegment::Element(index) => write!(f, "[{index}]")?,
                PathSegment::Field(name) => write!(f, ".{name}")?,
            }
        }
        if !self.path.is_empty() {
            f.write_str(" ")?;
        }
        f.write_str(self.message())
    }
}

impl std::error::Error for ValueError {}

/// Extracts a handle of type `T` from a capsule. Use it to implement `FromValue` for handles.
///
/// # Errors
/// Fails if the value is not a capsule of that type.
pub fn from_capsule<'a, T: CapsuleValue>(
    value: &'a Value,
    wanted: &str,
) -> Result<&'a T, ValueError> {
    let handle = match value {
        Value::Capsule(capsule) => capsule.downcast_ref::<T>(),
        _ => None,
    };
    handle.ok_or_else(|| match value {
        Value::Capsule(capsule) if capsule.is_unknown() && capsule.type_name() == wanted => {
            ValueError::unknown()
        }
        _ => match export_of_type(value, wanted) {
            Some(name) => ValueError::new(format!(
                "should be capsule({wanted}), got object; did you mean to add `.{name}`?"
            )),
            None => ValueError::expected(&format!("capsule({wanted})"), value),
        },
    })
}

/// Finds a capsule field in an object, for a reference to a component that lacks the export's name.
fn export_of_type<'a>(value: &'a Value, wanted: &str) -> Option<&'a str> {
    let Value::Object(exports) = value else {
        return None;
    };
    exports.iter().find_map(|(name, export)| {
        matches!(export, Value::Capsule(capsule) if capsule.type_name() == wanted)
            .then_some(&**name)
    })
}

#[cfg(test)]
mod tests {
    use std::any::Any;

    use super::*;

    #[derive(Debug)]
    struct Consumer;

    impl CapsuleValue for Consumer {
        fn type_name(&self) -> &'static str {
            "otelcol.Consumer"
        }

        fn equals(&self, _: &dyn CapsuleValue) -> bool {
            true
        }

        fn as_any(&self) -> &dyn Any {
            self
        }
    }

    #[test]
    fn reference_without_export_name_suggests_it() {
        let exports = Value::object([("input", Value::capsule(Consumer))]);
        let error = |wanted| from_capsule::<Consumer>(&exports, wanted).unwrap_err();
        assert!(
            error("otelcol.Consumer")
                .message()
                .ends_with("add `.input`?")
        );
        assert!(error("loki.Receiver").message().ends_with("got object"));
    }
}
