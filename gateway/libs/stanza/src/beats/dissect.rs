//! The `dissect` processor, which splits a field at fixed delimiters.

use super::{
    Event,
    convert::{TypeConversion, find_conversion},
    fields,
    processors::{Processor, edit},
    required_text,
};
use crate::{SettingError, Value, settings::OperatorSettings};

/// A `%{key}` and the delimiter after it.
struct DissectKey {
    /// Empty if the value is skipped.
    name: String,
    appends: bool,
    convert: TypeConversion,
    /// Whether the delimiter may be repeated.
    is_padded: bool,
    delimiter: String,
}

struct Tokenizer {
    prefix: String,
    keys: Vec<DissectKey>,
}

pub(super) fn build(settings: &OperatorSettings<'_>) -> Result<Processor, SettingError> {
    let tokenizer = Tokenizer::new(&required_text(settings, "tokenizer")?).ok_or_else(|| {
        SettingError::invalid("'tokenizer' supports only %{key}, %{+key}, %{?key}, %{key|type} and %{key->}, with delimiters between them")
    })?;
    let field = settings.text("field")?.unwrap_or("message").to_owned();
    let prefix = match settings.text("target_prefix")?.unwrap_or("dissect") {
        "" => String::new(),
        prefix => format!("{prefix}."),
    };
    let overwrites = settings.flag("overwrite_keys", false)?;
    let ignores_failure = settings.flag("ignore_failure", false)?;
    Ok(edit(move |event| {
        let Some(text) = fields::get(event, &field).and_then(Value::as_str) else {
            return false;
        };
        let Some(values) = tokenizer.split(text, &prefix) else {
            fields::append(event, "log.flags", &["dissect_parsing_error".into()]);
            return ignores_failure;
        };
        if !overwrites && values.keys().any(|path| fields::get(event, path).is_some()) {
            return false;
        }
        for (path, value) in values {
            fields::put(event, &path, value);
        }
        true
    }))
}

impl Tokenizer {
    fn new(pattern: &str) -> Option<Self> {
        let mut parts = pattern.split("%{");
        let prefix = parts.next()?.to_owned();
        let mut keys = Vec::<DissectKey>::new();
        for part in parts {
            let (key, delimiter) = part.split_once('}')?;
            let (key, kind) = key.split_once('|').unwrap_or((key, ""));
            if key.contains(['&', '*', '/', '#'])
                || keys.last().is_some_and(|key| key.delimiter.is_empty())
            {
                return None;
            }
            let name = if key.starts_with('?') { "" } else { key };
            keys.push(DissectKey {
                name: name
                    .trim_start_matches('+')
                    .trim_end_matches("->")
                    .to_owned(),
                appends: key.starts_with('+'),
                convert: find_conversion(kind)?,
                is_padded: key.ends_with("->") && !delimiter.is_empty(),
                delimiter: delimiter.to_owned(),
            });
        }
        (!keys.is_empty()).then_some(Self { prefix, keys })
    }

    /// Returns the values by their path, which starts with `target`.
    fn split(&self, text: &str, target: &str) -> Option<Event> {
        let mut rest = text
            .strip_prefix(&self.prefix)
            .filter(|_| !text.is_empty())?;
        let mut values = Event::new();
        let mut previous = self.prefix.as_str();
        for key in &self.keys {
            let delimiter = key.delimiter.as_str();
            let (value, after) = if delimiter.is_empty() {
                (rest, "")
            } else {
                rest.split_once(delimiter)?
            };
            rest = if key.is_padded {
                after.trim_start_matches(delimiter)
            } else {
                after
            };
            let path = format!("{target}{}", key.name);
            match values.get_mut(&path) {
                _ if key.name.is_empty() => {}
                Some(Value::String(start)) if key.appends => start.extend([previous, value]),
                _ => {
                    let value = Value::from(value);
                    values.insert(path, (key.convert)(&value).unwrap_or(value));
                }
            }
            previous = delimiter;
        }
        Some(values)
    }
}
