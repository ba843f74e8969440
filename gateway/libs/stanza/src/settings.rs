//! Typed access to an operator's settings.

use std::{cell::RefCell, time::Duration};

use crate::{EntryField, Map, SettingError, Value, duration};

/// An operator's settings. Tracks which of them were read.
pub(crate) struct OperatorSettings<'s> {
    values: &'s Map<String, Value>,
    used: RefCell<Vec<&'s str>>,
}

impl<'s> OperatorSettings<'s> {
    /// # Errors
    /// Fails if `value` is not an object.
    pub(crate) fn new(value: &'s Value) -> Result<Self, SettingError> {
        let values = value
            .as_object()
            .ok_or_else(|| SettingError::invalid(format!("expected an object, got {value}")))?;
        Ok(Self {
            values,
            used: RefCell::default(),
        })
    }

    /// The names of settings that were never read.
    pub(crate) fn unknown(&self) -> impl Iterator<Item = &'s str> {
        let used = self.used.borrow().clone();
        let names = self.values.keys().map(String::as_str);
        names.filter(move |name| !used.contains(name))
    }

    pub(crate) fn value(&self, name: &str) -> Option<&'s Value> {
        let (name, value) = self.values.get_key_value(name)?;
        self.used.borrow_mut().push(name);
        (!value.is_null()).then_some(value)
    }

    fn read<T>(
        &self,
        name: &str,
        expected: &'static str,
        read: impl FnOnce(&'s Value) -> Option<T>,
    ) -> Result<Option<T>, SettingError> {
        let Some(value) = self.value(name) else {
            return Ok(None);
        };
        match read(value) {
            Some(read) => Ok(Some(read)),
            None => Err(SettingError::Type {
                name: name.to_owned(),
                expected,
                value: value.to_string(),
            }),
        }
    }

    pub(crate) fn text(&self, name: &str) -> Result<Option<&'s str>, SettingError> {
        self.read(name, "a string", Value::as_str)
    }

    pub(crate) fn flag(&self, name: &str, default: bool) -> Result<bool, SettingError> {
        let flag = self.read(name, "a bool", Value::as_bool)?;
        Ok(flag.unwrap_or(default))
    }

    /// Reads a non-negative integer.
    pub(crate) fn count(&self, name: &str, default: usize) -> Result<usize, SettingError> {
        let count = self.read(name, "a non-negative integer", |value| {
            let whole = value.as_u64().or_else(|| {
                let number = value.as_f64().filter(|number| number.fract() == 0.0)?;
                (number >= 0.0).then_some(number as u64)
            });
            usize::try_from(whole?).ok()
        })?;
        Ok(count.unwrap_or(default))
    }

    /// Reads a ratio between 0 and 1.
    pub(crate) fn share(&self, name: &str) -> Result<Option<f64>, SettingError> {
        self.read(name, "a number between 0 and 1", |value| {
            value.as_f64().filter(|number| (0.0..=1.0).contains(number))
        })
    }

    pub(crate) fn duration(&self, name: &str, default: Duration) -> Result<Duration, SettingError> {
        let read = |value: &Value| duration::duration(value.as_str()?);
        let found = self.read(name, "a duration such as \"5s\"", read)?;
        Ok(found.unwrap_or(default))
    }

    pub(crate) fn bytes(&self, name: &str, default: usize) -> Result<usize, SettingError> {
        let found = self.read(name, "a size such as \"1MiB\"", |value| match value {
            Value::String(text) => usize::try_from(duration::bytes(text)?).ok(),
            value => usize::try_from(value.as_u64()?).ok(),
        })?;
        Ok(found.unwrap_or(default))
    }

    /// Reads a field reference.
    pub(crate) fn field(
        &self,
        name: &str,
        may_be_root: bool,
    ) -> Result<Option<EntryField>, SettingError> {
        let text = self.text(name)?;
        let field = text.map(|text| EntryField::new(text, may_be_root));
        field
            .transpose()
            .map_err(|error| SettingError::field(name, error))
    }

    pub(crate) fn required<T>(name: &str, found: Option<T>) -> Result<T, SettingError> {
        found.ok_or_else(|| SettingError::Missing(name.to_owned()))
    }

    /// Reads a nested object.
    pub(crate) fn inside(&self, name: &str) -> Result<Option<Self>, SettingError> {
        let inside = self.value(name).map(Self::new).transpose();
        inside.map_err(|error| error.within(format!("'{name}'")))
    }

    /// Reads a list of strings, or a single string.
    pub(crate) fn strings(&self, name: &str) -> Result<Vec<&'s str>, SettingError> {
        let found = self.read(name, "a list of strings", |value| match value {
            Value::Array(values) => values.iter().map(Value::as_str).collect(),
            value => Some(vec![value.as_str()?]),
        })?;
        Ok(found.unwrap_or_default())
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (&'s str, &'s Value)> {
        let names = self.values.keys().map(String::as_str);
        self.used.borrow_mut().extend(names);
        self.values
            .iter()
            .map(|(name, value)| (name.as_str(), value))
    }
}
