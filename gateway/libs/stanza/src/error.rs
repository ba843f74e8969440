//! Errors of operators: invalid settings, and failures on an entry.

use std::borrow::Cow;

use ottl::{RegexError, TimeFormatError, TimeParseError};

use crate::{CompileError, EntryField, syslog::SyslogFormat};

/// An operator's configuration is invalid.
#[derive(Debug, thiserror::Error)]
#[error("operator {index}: {source}")]
pub struct ConfigError {
    /// Index of the operator in the configured list.
    pub index: usize,
    /// Why it is invalid.
    pub source: SettingError,
}

impl ConfigError {
    pub(crate) fn new(index: usize, source: SettingError) -> Self {
        Self { index, source }
    }
}

/// A setting of an operator is missing or invalid.
#[derive(Debug, thiserror::Error)]
pub enum SettingError {
    /// A required setting is missing.
    #[error("missing required field '{0}'")]
    Missing(String),
    /// A setting has the wrong type.
    #[error("'{name}' must be {expected}, got {value}")]
    Type {
        /// The setting.
        name: String,
        /// The expected type.
        expected: &'static str,
        /// The value, as JSON.
        value: String,
    },
    /// A setting is not a valid field reference.
    #[error("'{name}' {source}")]
    Field {
        /// The setting.
        name: String,
        /// Why the reference is invalid.
        source: FieldError,
    },
    /// An expression is invalid.
    #[error(transparent)]
    Expression(#[from] ExpressionError),
    /// An attribute of a route is invalid.
    #[error(transparent)]
    Label(#[from] LabelError),
    /// A regular expression is invalid.
    #[error(transparent)]
    Regex(#[from] RegexError),
    /// A time layout is invalid.
    #[error("invalid strptime layout: {0}")]
    Layout(#[from] TimeFormatError),
    /// A value, or a combination of settings, is not allowed.
    #[error("{0}")]
    Invalid(Cow<'static, str>),
    /// An error within an operator or a nested object.
    #[error("{name}: {source}")]
    Within {
        /// The operator's type or the object's name.
        name: String,
        /// The error.
        source: Box<Self>,
    },
}

impl SettingError {
    pub(crate) fn invalid(message: impl Into<Cow<'static, str>>) -> Self {
        Self::Invalid(message.into())
    }

    pub(crate) fn field(name: &str, source: FieldError) -> Self {
        Self::Field {
            name: name.to_owned(),
            source,
        }
    }

    pub(crate) fn within(self, name: impl Into<String>) -> Self {
        Self::Within {
            name: name.into(),
            source: Box::new(self),
        }
    }
}

/// A field reference is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// The dots, brackets or quotes are malformed.
    #[error("{0}")]
    Syntax(&'static str),
    /// The reference does not start with `body`, `attributes` or `resource`.
    #[error("unrecognized prefix")]
    UnknownRoot,
    /// The reference is a bare `attributes` or `resource`.
    #[error("{0} cannot be referenced without subfield")]
    BareRoot(String),
}

/// An expression is invalid, or failed on an entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpressionError {
    /// The expression does not compile.
    #[error("invalid expression {expression:?}: {reason}")]
    Invalid {
        /// The expression's source.
        expression: String,
        /// The parser's error.
        reason: Box<CompileError>,
    },
    /// Evaluation failed.
    #[error("failed to evaluate the expression {expression:?}: {reason}")]
    Failed {
        /// The expression's source.
        expression: String,
        /// The interpreter's error.
        #[source]
        reason: ottl::EvalError,
    },
    /// A condition did not return a boolean.
    #[error("the expression {expression:?} returned {value}, which is not a boolean")]
    NotBoolean {
        /// The expression's source.
        expression: String,
        /// The result, as JSON.
        value: String,
    },
    /// An expression within a string did not return a string. Holds the result, as JSON.
    #[error("an embedded expression returned {0}, which is not a string")]
    NotString(String),
}

/// The value of an attribute contains an invalid expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name}: {source}")]
pub struct LabelError {
    /// The attribute's name.
    pub name: String,
    /// Why the expression is invalid.
    pub source: ExpressionError,
}

/// An operator failed on an entry.
#[derive(Debug, thiserror::Error)]
#[error("operator {operator}: {source}")]
pub struct OperatorError {
    /// The operator's ID.
    pub operator: String,
    /// Why it failed.
    pub source: EntryError,
}

/// An entry cannot be parsed or transformed.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    /// The field to transform is missing.
    #[error("field {0} does not exist on the entry")]
    MissingField(EntryField),
    /// The field to parse is missing.
    #[error("the entry has no field {0} to parse")]
    MissingInput(EntryField),
    /// An expression failed.
    #[error(transparent)]
    Expression(#[from] ExpressionError),
    /// A time does not match its layout.
    #[error(transparent)]
    Time(#[from] TimeParseError),
    /// The input of `json_parser` is not JSON.
    #[error("invalid JSON: {0}")]
    Json(#[source] serde_json::Error),
    /// The input of `json_array_parser` is not a JSON array.
    #[error("failed to parse entry: {0}")]
    JsonArray(#[source] serde_json::Error),
    /// A Docker log line is not JSON.
    #[error(transparent)]
    DockerLine(serde_json::Error),
    /// A syslog message is not in the configured format.
    #[error("the message is not valid {0}; set protocol to \"auto\" to accept other formats")]
    SyslogFormat(SyslogFormat),
    /// A value has the wrong type or format.
    #[error("{0}")]
    Invalid(Cow<'static, str>),
    /// A parser that is embedded in another one failed.
    #[error("{parser} parser: {source}")]
    Embedded {
        /// The embedded parser, such as `time`.
        parser: &'static str,
        /// Why it failed.
        source: Box<Self>,
    },
}

impl EntryError {
    pub(crate) fn invalid(message: impl Into<Cow<'static, str>>) -> Self {
        Self::Invalid(message.into())
    }

    pub(crate) fn embedded(self, parser: &'static str) -> Self {
        Self::Embedded {
            parser,
            source: Box::new(self),
        }
    }
}
