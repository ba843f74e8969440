//! Splits a line into the fields of a record.

use super::{
    DELIMITER, FluentAgent, KEYS, LABEL_DELIMITER, PATTERN, RUBY_PATTERN, RubyRegex, SKIP_EMPTY,
    TARGET, TYPES,
    casts::parse_integer,
    decode_json,
    quoted::{split_csv, split_logfmt},
};
use crate::{EvalError, Value, error::CheckError, functions::FunctionInputs, value::OrderedMap};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordFormat {
    /// A regular expression, with numbers and with null for a missing value.
    Apache2,
    /// A regular expression, with the time as the last field.
    Cri,
    Csv,
    Json,
    Logfmt,
    Ltsv,
    /// The target is already a record.
    Map,
    Regex,
    Tsv,
    /// The target becomes the only field.
    Whole,
}

impl RecordFormat {
    pub(super) fn from_name(name: &str) -> Result<Self, CheckError> {
        Ok(match name {
            "apache2" => Self::Apache2,
            "cri" => Self::Cri,
            "csv" => Self::Csv,
            "json" => Self::Json,
            "logfmt" => Self::Logfmt,
            "ltsv" => Self::Ltsv,
            "map" => Self::Map,
            "none" => Self::Whole,
            "regex" => Self::Regex,
            "tsv" => Self::Tsv,
            _ => {
                return Err(CheckError::invalid(
                    "the format must be apache2, cri, csv, json, logfmt, ltsv, map, none, regex or tsv",
                ));
            }
        })
    }

    /// Returns `None` if the target is missing or does not match.
    pub(super) fn split_fields(
        self,
        agent: FluentAgent,
        inputs: FunctionInputs<'_>,
    ) -> Result<Option<OrderedMap<'_>>, EvalError> {
        Ok(match (self, inputs.any(TARGET).unwrap_or(Value::Nil)) {
            (_, Value::Nil) => None,
            (Self::Map, Value::Map(record)) => Some(record),
            (Self::Whole, value) => inputs
                .strings(KEYS)?
                .pop()
                .map(|key| OrderedMap(vec![(key, value)])),
            (Self::Json, Value::Text(text)) => match decode_json(&text, inputs)? {
                Some(Value::Map(record)) => Some(record),
                _ => None,
            },
            (Self::Csv, Value::Text(text)) => name_csv_columns(&text, inputs)?,
            (Self::Logfmt, Value::Text(text)) => {
                inputs
                    .memory()
                    .charge_split(&text, &[" ", "\t", "=", "\""])?;
                Some(split_logfmt(&text, inputs.has(TYPES))).filter(|record| !record.0.is_empty())
            }
            (Self::Ltsv, Value::Text(text)) => Some(split_ltsv(&text, inputs)?),
            (Self::Tsv, Value::Text(text)) => Some(split_tsv(&text, inputs)?),
            (Self::Regex | Self::Cri, Value::Text(text)) => capture_groups(&text, agent, inputs)?,
            (Self::Apache2, Value::Text(text)) => {
                capture_groups(&text, agent, inputs)?.map(convert_apache_fields)
            }
            _ => None,
        })
    }
}

fn capture_groups(
    text: &str,
    agent: FluentAgent,
    inputs: FunctionInputs<'_>,
) -> Result<Option<OrderedMap<'static>>, EvalError> {
    let skips_empty = inputs.bool_or(SKIP_EMPTY, false)?;
    if inputs.has(RUBY_PATTERN) {
        let regex = inputs.ready::<RubyRegex>(RUBY_PATTERN)?;
        return Ok(regex.capture_fields(text, agent, skips_empty));
    }

    let pattern = inputs.pattern(PATTERN)?;
    let Some(groups) = pattern.captures(text) else {
        return Ok(None);
    };

    let mut record = OrderedMap::default();
    for name in pattern.capture_names().flatten() {
        let value = match groups.name(name) {
            Some(group) => group.as_str(),
            None if agent == FluentAgent::Fluentd => continue,
            None => "",
        };
        if !(skips_empty && value.is_empty()) {
            record.set(
                syntax::pattern::group_name(name).to_owned(),
                value.to_owned().into(),
            );
        }
    }
    Ok(Some(record))
}

fn convert_apache_fields(mut record: OrderedMap<'_>) -> OrderedMap<'_> {
    for key in ["host", "user", "path", "code", "size", "referer", "agent"] {
        let value = match (key, record.get(key)) {
            ("path", Some(_)) => continue,
            (_, None) => Value::Nil,
            (_, Some(Value::Text(text)))
                if text == "-" || key == "code" && parse_integer(text) == 0 =>
            {
                Value::Nil
            }
            ("code" | "size", Some(Value::Text(text))) => Value::Int(parse_integer(text)),
            _ => continue,
        };
        record.set(key, value);
    }
    record
}

fn name_csv_columns<'v>(
    text: &str,
    inputs: FunctionInputs<'v>,
) -> Result<Option<OrderedMap<'v>>, EvalError> {
    let keys = inputs.strings(KEYS)?;
    let Some(columns) = split_csv(text, &inputs.text_or(DELIMITER, ",")?, keys.len()) else {
        return Ok(None);
    };

    let mut columns = columns.into_iter();
    let mut record = OrderedMap::default();
    for key in keys {
        record.set(key, columns.next().unwrap_or(Value::Nil));
    }
    Ok(Some(record))
}

/// The last key gets the rest of the line, and a missing column is null.
fn split_tsv<'v>(text: &str, inputs: FunctionInputs<'v>) -> Result<OrderedMap<'v>, EvalError> {
    let keys = inputs.strings(KEYS)?;
    let delimiter = inputs.text_or(DELIMITER, "\t")?;
    let mut columns = text
        .splitn(keys.len(), &*delimiter)
        .filter(|_| !text.is_empty());

    let mut record = OrderedMap::default();
    for key in keys {
        record.set(
            key,
            columns
                .next()
                .map_or(Value::Nil, |column| column.to_owned().into()),
        );
    }
    Ok(record)
}

fn split_ltsv(text: &str, inputs: FunctionInputs<'_>) -> Result<OrderedMap<'static>, EvalError> {
    let delimiter = inputs.text_or(DELIMITER, "\t")?;
    let label_delimiter = inputs.text_or(LABEL_DELIMITER, ":")?;
    inputs.memory().charge_split(text, &[&*delimiter])?;

    let mut record = OrderedMap::default();
    for (key, value) in text
        .split(&*delimiter)
        .filter_map(|pair| pair.split_once(&*label_delimiter))
    {
        record.set(key.to_owned(), value.to_owned().into());
    }
    Ok(record)
}
