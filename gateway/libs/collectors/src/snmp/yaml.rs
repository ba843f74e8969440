//! Reads values from YAML and reports the path of invalid ones. Errors never include values,
//! because a misplaced password would leak.

use std::{collections::BTreeMap, fmt::Display, str::FromStr, time::Duration};

use syntax::{parse_duration, value::Value};

use super::ConfigError;

/// A value and its path, such as `modules.if_mib.walk[0]`.
pub(super) struct YamlNode<'a> {
    value: &'a Value,
    path: String,
}

static NULL: Value = Value::Null;

impl<'a> YamlNode<'a> {
    pub(super) fn new(value: &'a Value) -> Self {
        let path = String::new();
        Self { value, path }
    }

    fn inner(&self, value: &'a Value, path: &str) -> Self {
        let path = if self.path.is_empty() {
            path.to_owned()
        } else if path.starts_with('[') {
            format!("{}{path}", self.path)
        } else {
            format!("{}.{path}", self.path)
        };
        Self { value, path }
    }

    /// Returns an error that names the path of this node.
    pub(super) fn invalid(&self, reason: impl Display) -> ConfigError {
        ConfigError::Invalid {
            path: self.path.clone(),
            reason: reason.to_string(),
        }
    }

    /// Whether the value is null or missing.
    pub(super) fn is_absent(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    /// Returns the fields of a map, rejecting any that are not in `known`.
    pub(super) fn fields(&self, known: &[&str]) -> Result<YamlFields<'_, 'a>, ConfigError> {
        let all = self.entries()?;
        if let Some((name, _)) = all.iter().find(|(name, _)| !known.contains(&&**name)) {
            return Err(self.invalid(format!(
                "has the unknown field {name:?}: expected one of {}",
                known.join(", ")
            )));
        }
        Ok(YamlFields { of: self })
    }

    /// Returns the entries of a map with arbitrary keys.
    pub(super) fn entries(&self) -> Result<Vec<(String, Self)>, ConfigError> {
        match self.value {
            Value::Null => Ok(Vec::new()),
            Value::Object(object) => Ok(object
                .iter()
                .map(|(name, value)| (name.clone(), self.inner(value, name)))
                .collect()),
            _ => Err(self.invalid("must be a map")),
        }
    }

    pub(super) fn list(&self) -> Result<Vec<Self>, ConfigError> {
        match self.value {
            Value::Null => Ok(Vec::new()),
            Value::Array(values) => {
                let values = values.iter().enumerate();
                Ok(values
                    .map(|(index, value)| self.inner(value, &format!("[{index}]")))
                    .collect())
            }
            _ => Err(self.invalid("must be a list")),
        }
    }

    /// Returns a scalar as written, or an empty string for null.
    pub(super) fn text(&self) -> Result<String, ConfigError> {
        match self.value {
            Value::Null => Ok(String::new()),
            Value::String(text) => Ok(text.to_string()),
            _ => Err(self.invalid("must be a string")),
        }
    }

    pub(super) fn strings(&self) -> Result<Vec<String>, ConfigError> {
        self.list()?.iter().map(Self::text).collect()
    }

    /// Parses a scalar, or returns `usual` if it is absent.
    pub(super) fn parse<T: FromStr>(&self, expected: &str, default: T) -> Result<T, ConfigError> {
        if self.is_absent() {
            return Ok(default);
        }
        let parsed = self.text()?.parse();
        parsed.map_err(|_| self.invalid(format!("must be {expected}")))
    }

    pub(super) fn duration(&self, default: Duration) -> Result<Duration, ConfigError> {
        if self.is_absent() {
            return Ok(default);
        }
        let parsed = parse_duration(&self.text()?);
        parsed.map_err(|_| self.invalid("must be a duration, such as 5s"))
    }

    /// Parses a map from integers to names.
    pub(super) fn enumeration(&self) -> Result<BTreeMap<i64, String>, ConfigError> {
        let entries = self.entries()?.into_iter();
        let named = entries.map(|(number, name)| {
            let number = number.parse();
            let number = number.map_err(|_| self.invalid("must have numbers as keys"))?;
            Ok((number, name.text()?))
        });
        named.collect()
    }
}

/// The fields of a map.
pub(super) struct YamlFields<'n, 'a> {
    of: &'n YamlNode<'a>,
}

impl<'a> YamlFields<'_, 'a> {
    /// A field, which may be absent.
    pub(super) fn get(&self, name: &str) -> YamlNode<'a> {
        let value = match self.of.value {
            Value::Object(object) => object.get(name).unwrap_or(&NULL),
            _ => &NULL,
        };
        self.of.inner(value, name)
    }
}
