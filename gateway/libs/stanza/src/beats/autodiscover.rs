//! Autodiscover's conditions, and the hints with which a container configures its own input.

use ottl::Compile;
use serde_json::json;

use super::{Event, condition, fields};
use crate::{Map, SettingError, Value};

/// Hints are strings, but these settings are booleans or numbers.
const TYPED_SETTINGS: [&str; 15] = [
    "add_error_key",
    "expand_keys",
    "fail_on_error",
    "ignore_decoding_error",
    "ignore_failure",
    "ignore_missing",
    "keys_under_root",
    "max_depth",
    "max_lines",
    "negate",
    "overwrite",
    "overwrite_keys",
    "process_array",
    "skip_newline",
    "timeout",
];

/// Selects containers with a Filebeat condition.
pub struct ContainerCondition(condition::Condition);

impl ContainerCondition {
    /// Compiles a condition. A missing one selects all containers.
    ///
    /// # Errors
    /// If the condition is invalid.
    pub fn new(config: Option<&Value>, compile: Compile) -> Result<Self, SettingError> {
        condition::build(config, compile).map(Self)
    }

    /// Whether a container with these fields is selected.
    #[must_use]
    pub fn matches(&self, selectors: &Value) -> bool {
        selectors.as_object().is_some_and(|fields| self.0(fields))
    }
}

/// Changes the settings of `operators` as `hints` specify, and returns the unsupported hints.
///
/// # Errors
/// If the hints conflict, or `operators` lack one that they apply to.
pub fn apply_hints(
    operators: &mut Vec<Value>,
    hints: &Map<String, Value>,
) -> Result<Vec<String>, SettingError> {
    let event = operators.iter().position(|it| it["type"] == "beats_event");
    let mut event = event.ok_or_else(|| missing_setting("a beats_event operator"))?;

    let mut unsupported = Vec::new();
    for (name, hint) in nest_hints(hints)? {
        match (name.as_str(), hint) {
            ("enabled", _) => {}
            ("include_lines" | "exclude_lines", Value::String(list)) => {
                operators[event][&name] = list.split(',').map(str::trim).collect();
            }
            ("json", Value::Object(settings)) => set_json(&mut operators[event], settings),
            ("multiline", Value::Object(settings)) => {
                if event == 0 || operators[event - 1]["type"] != "beats_multiline" {
                    operators.insert(event, json!({ "type": "beats_multiline" }));
                    event += 1;
                }
                for (key, value) in settings {
                    operators[event - 1]["multiline"][key] = value;
                }
            }
            ("processors", Value::Object(processors)) => add_processors(operators, processors)?,
            _ => unsupported.push(name),
        }
    }

    if event > 0 && operators[event - 1]["type"] == "beats_multiline" {
        let key = operators[event].pointer("/json/message_key").cloned();
        operators[event - 1]["json_key"] = key.into();
    }
    Ok(unsupported)
}

fn missing_setting(setting: &str) -> SettingError {
    SettingError::invalid(format!("hints require {setting}"))
}

fn nest_hints(hints: &Event) -> Result<Event, SettingError> {
    let mut nested = Event::new();
    for (path, value) in hints {
        let name = path.rsplit('.').next().unwrap_or_default();
        let text = value.as_str().unwrap_or_default();
        let is_json = path.starts_with("processors.") && text.starts_with('{');
        let typed = (is_json || TYPED_SETTINGS.contains(&name)).then(|| text.parse::<Value>());
        let value = typed.and_then(Result::ok).unwrap_or_else(|| value.clone());
        if !fields::put(&mut nested, path, value) {
            return Err(SettingError::invalid(format!(
                "the hint '{path}' conflicts with another one, or is nested too deeply"
            )));
        }
    }
    Ok(nested)
}

fn set_json(operator: &mut Value, settings: Event) {
    if operator["json"].is_null() {
        let is_filestream = operator["filestream"] == true;
        let target = if is_filestream { "" } else { "json" };
        operator["json"] = json!({ "target": target, "set_message": is_filestream });
    }
    for (key, value) in settings {
        match key.as_str() {
            "keys_under_root" if value == true => operator["json"]["target"] = "".into(),
            "keys_under_root" | "ignore_decoding_error" => {}
            other => operator["json"][other] = value,
        }
    }
}

/// Inserts the processors before the global ones: first the numbered ones, then the others.
fn add_processors(operators: &mut [Value], processors: Event) -> Result<(), SettingError> {
    let mut added: Vec<_> = processors.into_iter().collect();
    added.sort_by_key(|(key, _)| key.parse().unwrap_or(usize::MAX));
    let added = added.into_iter().map(|(key, mut settings)| {
        numbered_maps_to_lists(&mut settings);
        match key.parse::<usize>() {
            Ok(_) => settings,
            Err(_) => json!({ key: settings }),
        }
    });
    let found = operators.iter_mut().find_map(|operator| {
        let list = operator.get_mut("processors")?.as_array_mut()?;
        let index = list
            .iter()
            .position(|it| it.get("add_agent_metadata").is_some())?;
        Some((list, index))
    });
    let (list, index) = found.ok_or_else(|| missing_setting("an add_agent_metadata processor"))?;
    list.splice(index..index, added);
    Ok(())
}

fn numbered_maps_to_lists(value: &mut Value) {
    let Value::Object(map) = value else { return };
    map.values_mut().for_each(numbered_maps_to_lists);
    let list: Option<Vec<_>> = (0..map.len())
        .map(|index| map.get(&index.to_string()).cloned())
        .collect();
    if let Some(list) = list.filter(|list| !list.is_empty()) {
        *value = list.into();
    }
}
