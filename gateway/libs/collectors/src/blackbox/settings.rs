//! Deserializers and value types for module settings.

use std::{fmt, io, time::Duration};

use regex::bytes::{Regex, RegexBuilder};
use serde::{Deserialize, Deserializer, de::Error};
use syntax::{ByteSize, Secret, parse_duration};

use crate::BoxError;

/// Size limit for a compiled regular expression, which nested repetitions can make arbitrarily
/// large.
const COMPILED_BYTES: usize = 16 << 20;

/// A regular expression is invalid.
#[derive(Debug, thiserror::Error)]
#[error("\"Could not compile regular expression\" regexp={pattern:?}: {}", source.to_string().lines().last().unwrap_or_default())]
pub(crate) struct PatternError {
    pattern: String,
    source: BoxError,
}

/// A file that a module refers to cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {file}: {source}")]
pub(crate) struct FileError {
    file: String,
    source: io::Error,
}

impl FileError {
    pub(super) fn new(file: &str, source: io::Error) -> Self {
        Self {
            file: file.to_owned(),
            source,
        }
    }
}

/// An unanchored regular expression in Go's syntax.
#[derive(Clone)]
pub(crate) struct RegexPattern(Regex);

impl RegexPattern {
    /// Compiles a regular expression.
    pub(super) fn new(source: &str) -> Result<Self, PatternError> {
        let invalid = |error: BoxError| PatternError {
            pattern: source.to_owned(),
            source: error,
        };
        let translated =
            syntax::pattern::translate(source).map_err(|error| invalid(error.into()))?;
        let compiled = RegexBuilder::new(&translated)
            .size_limit(COMPILED_BYTES)
            .build();
        compiled.map(Self).map_err(|error| invalid(error.into()))
    }

    pub(super) fn regex(&self) -> &Regex {
        &self.0
    }

    /// As in Go, each byte that is not valid UTF-8 counts as one U+FFFD, so `.` matches it.
    pub(super) fn is_match(&self, text: &[u8]) -> bool {
        if str::from_utf8(text).is_ok() {
            return self.0.is_match(text);
        }
        let mut repaired = String::with_capacity(text.len());
        for chunk in text.utf8_chunks() {
            repaired.push_str(chunk.valid());
            repaired.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
        }
        self.0.is_match(repaired.as_bytes())
    }
}

impl fmt::Debug for RegexPattern {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}", self.0.as_str())
    }
}

impl<'de> Deserialize<'de> for RegexPattern {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let source = String::deserialize(deserializer)?;
        Self::new(&source).map_err(D::Error::custom)
    }
}

/// A duration such as `5s` or `1m30s`.
pub(super) fn deserialize_duration<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Duration, D::Error> {
    let text = String::deserialize(deserializer)?;
    parse_duration(&text).map_err(|error| D::Error::custom(format!("{text:?} {error}")))
}

/// A size such as `10MB`, in bytes.
pub(super) fn deserialize_size<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<u64, D::Error> {
    let text = String::deserialize(deserializer)?;
    let size: Result<ByteSize, _> = text.parse();
    size.map(ByteSize::bytes)
        .map_err(|error| D::Error::custom(format!("size {error}")))
}

/// The settings of a prober are invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    /// A setting is missing, out of range or excluded by another one.
    #[error("{0}")]
    Constraint(&'static str),
    #[error("at most one of {0} and {0}_file can be set")]
    InlineAndFile(&'static str),
    #[error("unknown TLS version: {0}")]
    TlsVersion(String),
    #[error("\"payload_size\" cannot exceed {0}")]
    PayloadSize(usize),
    #[error("query class '{0}' is not valid")]
    QueryClass(String),
    #[error("query type '{0}' is not valid")]
    QueryType(String),
    #[error("invalid configuration \"{name}: {value}\", \"compression: {compression}\"")]
    AcceptEncoding {
        name: String,
        value: String,
        compression: String,
    },
}

/// Settings that need validation after parsing.
pub(super) trait ValidateSettings {
    /// Rejects conflicting settings, with the messages of blackbox_exporter.
    fn check(&self) -> Result<(), SettingsError>;
}

/// Deserializes and validates a prober's section. An empty section gives the defaults.
pub(super) fn deserialize_checked<
    'de,
    D: Deserializer<'de>,
    T: Deserialize<'de> + ValidateSettings + Default,
>(
    deserializer: D,
) -> Result<T, D::Error> {
    let Some(settings) = Option::<T>::deserialize(deserializer)? else {
        return Ok(T::default());
    };
    settings.check().map_err(D::Error::custom)?;
    Ok(settings)
}

/// Deserializes `null` as the default, which happens when everything under a key is commented out.
pub(super) fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Deserializes a string as a secret.
pub(super) fn secret<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Secret, D::Error> {
    String::deserialize(deserializer).map(Secret::new)
}

/// Returns the secret, or the current contents of `file` if that is set.
///
/// # Errors
/// Fails if the file cannot be read.
pub(super) fn secret_or_file(secret: &Secret, file: &str) -> Result<Secret, FileError> {
    if file.is_empty() {
        return Ok(secret.clone());
    }
    let text = std::fs::read_to_string(file);
    let text = text.map_err(|source| FileError::new(file, source))?;
    Ok(Secret::new(text.trim()))
}

/// The IP version preference of a module.
#[derive(Clone, Debug)]
pub(super) struct IpProtocol {
    /// Whether IPv4 is preferred over IPv6.
    pub(super) prefers_ip4: bool,
    /// Whether to use the other version if the host has no address of the preferred one.
    pub(super) falls_back: bool,
}

impl IpProtocol {
    /// Any value other than empty or `ip6` selects IPv4.
    pub(super) fn new(preferred: &str, falls_back: bool) -> Self {
        let prefers_ip4 = !matches!(preferred, "" | "ip6");
        Self {
            prefers_ip4,
            falls_back,
        }
    }
}
