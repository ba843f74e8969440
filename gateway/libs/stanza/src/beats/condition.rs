//! The conditions in `when` and `if`.

use ottl::Compile;

use super::{Event, elements, fields};
use crate::{SettingError, Value};

pub(super) type Condition = Box<dyn Fn(&Event) -> bool + Send + Sync>;

/// Compiles a condition. A missing one is always true.
pub(super) fn build(config: Option<&Value>, compile: Compile) -> Result<Condition, SettingError> {
    let Some(config) = config else {
        return Ok(Box::new(|_| true));
    };
    let only = config
        .as_object()
        .filter(|map| map.len() == 1)
        .and_then(|map| map.iter().next());
    let (operator, operand) =
        only.ok_or_else(|| SettingError::invalid("a condition must have exactly one operator"))?;

    let mut parts: Vec<Condition> = Vec::new();
    match (operator.as_str(), operand) {
        ("and" | "or" | "not", _) => {
            for part in elements(Some(operand)) {
                parts.push(build(Some(part), compile)?);
            }
        }
        ("has_fields", _) => {
            for path in elements(Some(operand)) {
                parts.push(test_field(
                    path.as_str().ok_or_else(|| invalid_condition(operator))?,
                    |_| true,
                ));
            }
        }
        (_, Value::Object(operands)) => {
            for (path, expected) in fields::flatten(operands) {
                parts.push(build_comparison(
                    operator,
                    &path,
                    expected.clone(),
                    compile,
                )?);
            }
        }
        _ => {}
    }
    match operator.as_str() {
        _ if parts.is_empty() => Err(invalid_condition(operator)),
        "or" => Ok(Box::new(move |event| parts.iter().any(|part| part(event)))),
        "not" => Ok(Box::new(move |event| !parts.iter().all(|part| part(event)))),
        _ => Ok(Box::new(move |event| parts.iter().all(|part| part(event)))),
    }
}

fn build_comparison(
    operator: &str,
    path: &str,
    expected: Value,
    compile: Compile,
) -> Result<Condition, SettingError> {
    Ok(match (operator, expected) {
        ("equals", expected @ (Value::String(_) | Value::Number(_) | Value::Bool(_))) => {
            test_field(path, move |value| *value == expected)
        }
        ("contains", Value::String(part)) => test_field(path, move |value| {
            strings(value).any(|text| text.contains(&part))
        }),
        ("regexp", Value::String(pattern)) => {
            let regex = compile(&pattern)?;
            test_field(path, move |value| {
                strings(value).any(|text| regex.is_match(text))
            })
        }
        ("range", Value::Number(limit)) => {
            let (path, bound) = path.rsplit_once('.').unwrap_or_default();
            let compare: fn(&f64, &f64) -> bool = match bound {
                "gt" => f64::gt,
                "gte" => f64::ge,
                "lt" => f64::lt,
                "lte" => f64::le,
                _ => return Err(invalid_condition(operator)),
            };
            let limit = limit.as_f64().unwrap_or_default();
            test_field(path, move |value| {
                value
                    .as_f64()
                    .is_some_and(|number| compare(&number, &limit))
            })
        }
        _ => return Err(invalid_condition(operator)),
    })
}

fn test_field(path: &str, test: impl Fn(&Value) -> bool + Send + Sync + 'static) -> Condition {
    let path = path.to_owned();
    Box::new(move |event| fields::get(event, &path).is_some_and(&test))
}

fn strings(value: &Value) -> impl Iterator<Item = &str> {
    elements(Some(value)).iter().filter_map(Value::as_str)
}

fn invalid_condition(operator: &str) -> SettingError {
    SettingError::invalid(format!(
        "the condition '{operator}' is unsupported or has an invalid operand"
    ))
}
