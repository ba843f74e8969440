//! The `beats_event` operator, which turns a line into the event of a Filebeat input.

use ottl::Compile;
use regex::Regex;
use serde_json::json;

use super::{
    Event, METADATA, TIMESTAMP, deny_unknown, fields, finish_entry, metadata, multiline::FLAGS,
    parse_time, set_time,
};
use crate::{
    FILE_OFFSET, FILE_PATH, LogEntry, SettingError, Value, operators::container::STREAM,
    pipeline::OperatorKind, settings::OperatorSettings,
};

/// The attributes that become fields.
const SOURCE_FIELDS: [(&str, &str); 5] = [
    (FILE_PATH, "log.file.path"),
    (FILE_OFFSET, "log.offset"),
    (STREAM, "stream"),
    (FLAGS, FLAGS),
    ("attrs", "docker.attrs"),
];

/// How decoded JSON is added to an event.
pub(super) struct JsonMerge {
    overwrites: bool,
    expands: bool,
    adds_error: bool,
}

/// Decodes lines as JSON objects.
struct JsonLines {
    /// The field for the object, or empty for the root.
    target: String,
    message_key: String,
    /// Whether the value of `message_key` becomes `message`, as in a `filestream` input.
    sets_message: bool,
    merge: JsonMerge,
}

pub(crate) fn build(
    settings: &OperatorSettings<'_>,
    compile: Compile,
) -> Result<OperatorKind, SettingError> {
    let patterns = |name: &str| -> Result<Vec<Regex>, SettingError> {
        Ok(settings
            .strings(name)?
            .into_iter()
            .map(compile)
            .collect::<Result<_, _>>()?)
    };
    let included = patterns("include_lines")?;
    let excluded = patterns("exclude_lines")?;
    let json = settings
        .inside("json")?
        .as_ref()
        .map(JsonLines::new)
        .transpose()?;
    let is_filestream = settings.flag("filestream", false)?;
    let is_network = settings.flag("network", false)?;
    let bytes_max = settings.count("max_bytes", usize::MAX)?;
    let removes_nulls = !settings.flag("keep_null", false)? && json.is_some();
    Ok(OperatorKind::Retain(Box::new(move |entry| {
        let Value::String(line) = &mut entry.body else {
            return true;
        };
        let mut line = std::mem::take(line);
        let mut event = source_fields(entry);
        if is_network {
            super::network::add_fields(&entry.attributes, &mut line, &mut event);
            *entry.attributes = json!({});
        }
        if line.is_empty() && !is_network && !event.contains_key("stream") {
            return false;
        }
        if let Some(source) = entry.metadata.as_ref().filter(|_| is_filestream) {
            metadata::add(&mut event, &source.file, true);
        }
        if !is_network && line.contains('\n') && fields::get(&event, FLAGS).is_none() {
            fields::put(&mut event, FLAGS, json!(["multiline"]));
        }
        let text = match &json {
            Some(json) => json.decode(line, &mut event),
            None => {
                if line.len() > bytes_max {
                    line.truncate(line.floor_char_boundary(bytes_max));
                    fields::append(&mut event, FLAGS, &["truncated".into()]);
                }
                event.insert("message".to_owned(), line.as_str().into());
                line
            }
        };
        entry.body = event.into();
        if removes_nulls {
            remove_nulls(&mut entry.body);
        }
        finish_entry(entry);
        let matches = |patterns: &[Regex]| patterns.iter().any(|regex| regex.is_match(&text));
        (included.is_empty() || matches(&included)) && !matches(&excluded)
    })))
}

fn source_fields(entry: &mut LogEntry) -> Event {
    let mut event = Event::new();
    set_time(&mut event, entry.timestamp.unwrap_or(entry.observed));
    for (attribute, path) in SOURCE_FIELDS {
        if let Some(value) = entry
            .attributes
            .as_object_mut()
            .and_then(|map| map.shift_remove(attribute))
        {
            fields::put(&mut event, path, value);
        }
    }
    event
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Array(list) => list.iter_mut().for_each(remove_nulls),
        Value::Object(map) => {
            map.retain(|_, inner| !inner.is_null());
            map.values_mut().for_each(remove_nulls);
        }
        _ => {}
    }
}

impl JsonLines {
    fn new(settings: &OperatorSettings<'_>) -> Result<Self, SettingError> {
        let lines = Self {
            target: settings.text("target")?.unwrap_or_default().to_owned(),
            message_key: settings.text("message_key")?.unwrap_or_default().to_owned(),
            sets_message: settings.flag("set_message", false)?,
            merge: JsonMerge::new(settings)?,
        };
        deny_unknown(settings)?;
        Ok(lines)
    }

    /// Adds the fields of a line, and returns the text that line filters apply to.
    fn decode(&self, line: String, event: &mut Event) -> String {
        let key = &self.message_key;
        let mut object = Event::new();
        let text = match crate::parse_json(&line) {
            Ok(Value::Object(decoded)) => {
                object = decoded;
                let text = object
                    .get(key)
                    .map(|value| value.as_str().map(str::to_owned));
                match text {
                    _ if key.is_empty() => {}
                    Some(Some(_)) => {}
                    Some(None) => self.merge.fail(
                        &mut object,
                        &format!("Value of key '{key}' is not a string"),
                    ),
                    None => self
                        .merge
                        .fail(&mut object, &format!("Key '{key}' not found")),
                }
                let text = text.flatten().unwrap_or_default();
                // Only the `log` input removes the line ending after it has decoded the line.
                if self.sets_message {
                    text
                } else {
                    text.trim_end_matches(['\r', '\n']).to_owned()
                }
            }
            other => {
                let cause =
                    other.map_or_else(|error| error.to_string(), |_| "not an object".to_owned());
                self.merge
                    .fail(&mut object, &format!("Error decoding JSON: {cause}"));
                line
            }
        };

        let has_text = !(self.sets_message && text.is_empty());
        if has_text && !key.is_empty() && !object.is_empty() {
            object.insert(key.clone(), text.as_str().into());
        }

        if object.keys().all(|key| key == "error") {
            event.insert("message".to_owned(), text.as_str().into());
        }
        if self.target.is_empty() {
            self.merge.add_to_root(event, object);
        } else if !object.is_empty() {
            fields::put(event, &self.target, object.into());
        }
        if has_text && self.sets_message {
            event.insert("message".to_owned(), text.as_str().into());
        }
        text
    }
}

impl JsonMerge {
    pub(super) fn new(settings: &OperatorSettings<'_>) -> Result<Self, SettingError> {
        Ok(Self {
            overwrites: settings.flag("overwrite_keys", false)?,
            expands: settings.flag("expand_keys", false)?,
            adds_error: settings.flag("add_error_key", false)?,
        })
    }

    pub(super) fn set_error(&self, event: &mut Event, error: Value) {
        if self.adds_error {
            event.insert("error".to_owned(), error);
        }
    }

    fn fail(&self, event: &mut Event, message: &str) {
        self.set_error(event, json!({ "message": message, "type": "json" }));
    }

    /// Expands the dotted keys of `object` if that is configured. Returns `false` on a conflict.
    pub(super) fn expand(&self, event: &mut Event, object: &mut Event) -> bool {
        if self.expands {
            let mut expanded = Event::new();
            if fields::expand(object, &mut expanded, 0).is_none() {
                self.fail(
                    event,
                    "cannot expand keys: they conflict or are nested too deeply",
                );
                return false;
            }
            *object = expanded;
        }
        true
    }

    pub(super) fn add_to_root(&self, event: &mut Event, mut object: Event) {
        if !self.expand(event, &mut object) {
            return;
        }
        let time = object.shift_remove(TIMESTAMP);
        if !self.overwrites {
            object.shift_remove(METADATA);
            return fields::merge(event, object, false);
        }
        match time.as_ref().map(parse_time) {
            Some(Some(time)) => set_time(event, time),
            Some(None) => self.fail(event, "@timestamp not overwritten (invalid value)"),
            None => {}
        }
        let is_type = |value: &Value| {
            value
                .as_str()
                .is_some_and(|name| !name.is_empty() && !name.starts_with('_'))
        };
        for (key, is_valid) in [
            (METADATA, object.get(METADATA).is_none_or(Value::is_object)),
            ("type", object.get("type").is_none_or(is_type)),
        ] {
            if !is_valid {
                object.shift_remove(key);
                self.fail(event, &format!("{key} not overwritten (invalid value)"));
            }
        }
        fields::merge(event, object, true);
    }
}
