//! Formats a record in InfluxDB's line protocol, as Fluentd's `influxdb` output does.

use super::{
    FunctionInputs, OttlFunction,
    ParameterKind::{Map, Text, Texts, WrittenBool},
    converter, optional, required,
    ruby::ValueSyntax,
};
use crate::{EvalError, Value};

pub(super) const TABLE: &[OttlFunction] = &[converter(
    "FluentInfluxPoint",
    &[
        required("target", Map),
        required("measurement", Text),
        optional("tag_keys", Texts),
        optional("auto_tags", WrittenBool),
        optional("integers_as_floats", WrittenBool),
    ],
    format_point,
)];

/// Returns the line without its time, or nil if the record has only tags.
fn format_point(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let record = inputs.map(0)?;
    let mut series = escape_name(&inputs.text(1)?, " ,");
    let tag_keys = inputs.strings(2)?;
    let strings_are_tags = inputs.bool_or(3, false)?;
    let integer_suffix = if inputs.bool_or(4, false)? { ".0" } else { "i" };

    let mut fields = Vec::new();
    for (key, value) in &record.0 {
        let text = match value {
            Value::Text(text) => text.to_string(),
            other => ValueSyntax::Ruby.format(other, inputs)?,
        };
        if tag_keys.contains(key) || strings_are_tags && matches!(value, Value::Text(_)) {
            if !key.is_empty() && !text.trim_ascii().is_empty() {
                series += &format!(",{}={}", escape_name(key, " ,="), escape_name(&text, " ,="));
            }
            continue;
        }

        let name = escape_name(key, " ,=\"");
        fields.push(match value {
            Value::Text(_) => format!("{name}=\"{}\"", escape_characters(&text, "\\\"")),
            Value::Int(_) => format!("{name}={text}{integer_suffix}"),
            _ => format!("{name}={text}"),
        });
    }
    if fields.is_empty() {
        return Ok(Value::Nil);
    }

    // A final backslash would escape the separator.
    if series.ends_with('\\') {
        series.push(' ');
    }
    Ok(format!("{series} {}", fields.join(",")).into())
}

/// A line break in a name would start another point.
fn escape_name(name: &str, special: &str) -> String {
    escape_characters(name, special).replace('\n', r"\n")
}

fn escape_characters(text: &str, special: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if special.contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
