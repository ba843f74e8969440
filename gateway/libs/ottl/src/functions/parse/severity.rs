//! `ParseSeverity`, which maps strings and numbers to severity levels.

use crate::error::CheckError;
use crate::functions::{Check, FunctionInputs, literal_argument};
use crate::value::OrderedMap;
use crate::{EvalError, Value};

/// Named ranges of HTTP status codes.
const RANGES: [(&str, i64); 4] = [("2xx", 200), ("3xx", 300), ("4xx", 400), ("5xx", 500)];

pub(super) const CHECK: Check = |arguments, _| match literal_argument(arguments, 1) {
    Some(Value::Map(mapping)) => check_mapping(mapping),
    _ => Err(CheckError::invalid(
        "severity mapping must be a literal PMap",
    )),
};

fn check_mapping(OrderedMap(mapping): &OrderedMap<'_>) -> Result<(), CheckError> {
    for (level, criteria) in mapping {
        let Value::List(criteria) = criteria else {
            return Err(CheckError::invalid(format!(
                "the criteria of severity {level} must be a list"
            )));
        };
        for criterion in criteria {
            let Value::Map(criterion) = criterion else {
                return Err(CheckError::invalid(format!(
                    "the criteria of severity {level} must be maps"
                )));
            };
            let has_texts = match criterion.get("equals") {
                None => true,
                Some(Value::List(texts)) => texts.iter().all(|text| matches!(text, Value::Text(_))),
                Some(_) => false,
            };
            if !has_texts {
                return Err(CheckError::invalid(
                    "the severity criterion equals must be a list of strings",
                ));
            }

            if let Some(given) = criterion.get("range")
                && parse_range(given).is_none()
            {
                return Err(CheckError::invalid(
                    "the severity criterion range must have an int64 min and max, or be 2xx, 3xx, \
                     4xx or 5xx",
                ));
            }
        }
    }
    Ok(())
}

fn parse_range(range: &Value<'_>) -> Option<(i64, i64)> {
    match range {
        Value::Text(name) => {
            let (_, min) = RANGES.iter().find(|(known, _)| known == name)?;
            Some((*min, min + 99))
        }
        Value::Map(range) => match (range.get("min")?, range.get("max")?) {
            (Value::Int(min), Value::Int(max)) => Some((*min, *max)),
            _ => None,
        },
        _ => None,
    }
}

pub(super) fn parse(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let value = inputs.any(0)?;
    if !matches!(value, Value::Text(_) | Value::Int(_)) {
        let kind = value.type_name();
        return Err(EvalError::new(format!(
            "could not map log level: unsupported value type: {kind}"
        )));
    }
    let Some(Value::Map(OrderedMap(mapping))) = inputs.written(1) else {
        return Err(EvalError::new("severity mapping must be a literal PMap"));
    };

    let fits = |criterion: &Value<'_>| {
        let Value::Map(criterion) = criterion else {
            return false;
        };
        match (&value, criterion.get("equals"), criterion.get("range")) {
            (Value::Text(text), Some(Value::List(texts)), _) => {
                let is_text =
                    |known: &Value<'_>| matches!(known, Value::Text(known) if known == text);
                texts.iter().any(is_text)
            }
            (Value::Int(number), _, Some(given)) => {
                parse_range(given).is_some_and(|(min, max)| (min..=max).contains(number))
            }
            _ => false,
        }
    };

    let has_level = |criteria: &Value<'_>| match criteria {
        Value::List(criteria) => criteria.iter().any(fits),
        _ => false,
    };
    match mapping.iter().find(|(_, criteria)| has_level(criteria)) {
        Some((level, _)) => Ok((&**level).into()),
        None => {
            let value = value.stringify()?;
            let message =
                format!("could not map log level: no matching log level found for value '{value}'");
            Err(EvalError::new(message))
        }
    }
}
