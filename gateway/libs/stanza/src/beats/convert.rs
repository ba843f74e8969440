//! The `convert` processor, which changes the types of fields.

use std::net::IpAddr;

use super::{
    deny_unknown, elements, fields,
    processors::{Processor, edit},
    required_text,
};
use crate::{SettingError, Value, settings::OperatorSettings};

pub(super) type TypeConversion = fn(&Value) -> Option<Value>;

pub(super) fn build(settings: &OperatorSettings<'_>) -> Result<Processor, SettingError> {
    let mut steps = Vec::new();
    for step in elements(settings.value("fields")) {
        let step = OperatorSettings::new(step)?;
        let from = required_text(&step, "from")?;
        let to = step.text("to")?.unwrap_or(&from).to_owned();
        let convert = find_conversion(step.text("type")?.unwrap_or_default()).ok_or_else(|| {
            SettingError::invalid(
                "'type' must be integer, long, float, double, boolean, string or ip",
            )
        })?;
        deny_unknown(&step)?;
        steps.push((from, to, convert));
    }

    let renames = settings.text("mode")? == Some("rename");
    let ignores_missing = settings.flag("ignore_missing", false)?;
    let fails = settings.flag("fail_on_error", true)?;

    Ok(edit(move |event| {
        let mut converted = Vec::new();
        for (from, to, convert) in &steps {
            match fields::get(event, from).map(convert) {
                Some(Some(value)) => converted.push((from, to, value)),
                None if ignores_missing => {}
                _ if fails => return false,
                _ => {}
            }
        }
        for (from, to, value) in converted {
            if renames {
                fields::remove(event, from);
            }
            fields::put(event, to, value);
        }
        true
    }))
}

/// Returns the conversion to a type. An empty name keeps the type.
pub(super) fn find_conversion(name: &str) -> Option<TypeConversion> {
    let convert: TypeConversion = match name {
        "" => |value| Some(value.clone()),
        "string" => |value| to_text(value).map(Value::from),
        "long" => |value| to_integer(value).map(Value::from),
        "integer" => |value| i32::try_from(to_integer(value)?).ok().map(Value::from),
        "double" => |value| parse_float(&to_text(value)?),
        "float" => |value| parse_float(&to_text(value)?.parse::<f32>().ok()?.to_string()),
        "boolean" => |value| match to_text(value)?.as_str() {
            "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true.into()),
            "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false.into()),
            _ => None,
        },
        "ip" => |value| {
            value
                .as_str()?
                .parse::<IpAddr>()
                .ok()
                .map(|_| value.clone())
        },
        _ => return None,
    };
    Some(convert)
}

fn to_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Null => None,
        other => Some(other.to_string()),
    }
}

fn to_integer(value: &Value) -> Option<i64> {
    match value.as_str() {
        Some(text) => match text.strip_prefix("0x") {
            Some(digits) => i64::from_str_radix(digits, 16).ok(),
            None => text.parse().ok(),
        },
        None => value
            .as_i64()
            .or(value.as_f64().map(|number| number as i64)),
    }
}

fn parse_float(text: &str) -> Option<Value> {
    serde_json::Number::from_f64(text.parse().ok()?).map(Value::Number)
}
