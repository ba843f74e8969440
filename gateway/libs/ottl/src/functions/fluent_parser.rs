//! The parsers of Fluentd and Fluent Bit, for converted configurations.

mod casts;
mod formats;
mod quoted;
mod ruby_regex;

pub use self::ruby_regex::RubyRegex;
use self::{casts::cast_field, formats::RecordFormat};
use super::{
    CompiledArgument, FunctionInputs, OttlFunction,
    ParameterKind::{Any, Pattern, Texts, WrittenBool, WrittenText},
    converter, editor,
    fluent::TimeLayout,
    literal_text, optional, required,
};
use crate::{EvalError, Value, error::CheckError, value::OrderedMap};

pub(super) const TABLE: &[OttlFunction] = &[
    converter(
        "FluentParse",
        &[
            required("target", Any),
            required("agent", WrittenText),
            required("format", WrittenText),
            optional("pattern", Pattern),
            optional("keys", Texts),
            optional("delimiter", WrittenText),
            optional("label_delimiter", WrittenText),
            optional("skip_empty", WrittenBool),
            optional("decode", Texts),
            optional("types", Texts),
            optional("time_key", WrittenText),
            optional("time_format", WrittenText),
            optional("zone", WrittenText),
            optional("keep_time", WrittenBool),
            optional("null_pattern", Pattern),
            optional("ruby_pattern", WrittenText),
        ],
        parse_record,
    )
    .checked(|arguments, _| {
        arguments[FORMAT] = CompiledArgument::ready(RecordParser::new(arguments)?);
        if let Some(pattern) = literal_text(arguments, RUBY_PATTERN) {
            let regex = RubyRegex::new(pattern).ok_or_else(|| {
                CheckError::invalid("ruby_pattern is invalid or has unsupported syntax")
            })?;
            arguments[RUBY_PATTERN] = CompiledArgument::ready(regex);
        }
        Ok(())
    }),
    editor("report_unparsed", &[], |_, _| Err(EvalError::UNPARSED)),
];

// The positions of the parameters.
const TARGET: usize = 0;
const AGENT: usize = 1;
const FORMAT: usize = 2;
const PATTERN: usize = 3;
const KEYS: usize = 4;
const DELIMITER: usize = 5;
const LABEL_DELIMITER: usize = 6;
const SKIP_EMPTY: usize = 7;
const DECODE: usize = 8;
const TYPES: usize = 9;
const TIME_KEY: usize = 10;
const TIME_FORMAT: usize = 11;
const ZONE: usize = 12;
const KEEP_TIME: usize = 13;
const NULL_PATTERN: usize = 14;
const RUBY_PATTERN: usize = 15;

/// Selects the behaviour where the two agents differ.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FluentAgent {
    Fluentd,
    FluentBit,
}

enum TimeSyntax {
    Layout(TimeLayout),
    /// Ruby reads more formats than this, so a mismatch does not make the record invalid.
    Guessed(TimeLayout),
    Seconds,
    FractionalSeconds,
}

struct RecordParser {
    agent: FluentAgent,
    format: RecordFormat,
    time: Option<TimeSyntax>,
}

/// Returns a map with the `record`, if the target matches, and its `time`, if it has one. The time
/// is in Unix nanoseconds, or false if it is invalid.
fn parse_record(inputs: FunctionInputs<'_>) -> Result<Value<'_>, EvalError> {
    let parser = inputs.ready::<RecordParser>(FORMAT)?;
    let mut result = OrderedMap::default();
    let Some(mut record) = parser.format.split_fields(parser.agent, inputs)? else {
        return Ok(result.into());
    };

    decode_fields(&mut record, inputs)?;
    if let Some(time) = parser.take_time(&mut record, inputs)? {
        if parser.rejects_invalid_time() && matches!(time, Value::Bool(false)) {
            return Ok(result.into());
        }
        result.set("time", time);
    }
    if inputs.has(NULL_PATTERN) {
        let pattern = inputs.pattern(NULL_PATTERN)?;
        for (_, value) in &mut record.0 {
            if matches!(&*value, Value::Text(text) if pattern.is_match(text)) {
                *value = Value::Nil;
            }
        }
    }
    for rule in inputs.strings(TYPES)? {
        if let Some((key, kind)) = rule.rsplit_once(':')
            && let Some(field) = record.get_mut(key)
        {
            cast_field(field, kind, parser.agent, inputs)?;
        }
    }

    result.set("record", record.into());
    Ok(result.into())
}

impl RecordParser {
    fn new(arguments: &[CompiledArgument]) -> Result<Self, CheckError> {
        let read = |index| literal_text(arguments, index).unwrap_or_default();
        let agent = match read(AGENT) {
            "fluentd" => FluentAgent::Fluentd,
            "fluentbit" => FluentAgent::FluentBit,
            _ => {
                return Err(CheckError::invalid(
                    "the agent must be fluentd or fluentbit",
                ));
            }
        };
        let time = match read(TIME_FORMAT) {
            "" => None,
            "unixtime" => Some(TimeSyntax::Seconds),
            "float" => Some(TimeSyntax::FractionalSeconds),
            format @ "%guess" => Some(TimeSyntax::Guessed(TimeLayout::new(format, read(ZONE))?)),
            format => Some(TimeSyntax::Layout(TimeLayout::new(format, read(ZONE))?)),
        };
        Ok(Self {
            agent,
            format: RecordFormat::from_name(read(FORMAT))?,
            time,
        })
    }

    fn rejects_invalid_time(&self) -> bool {
        self.format == RecordFormat::Logfmt
    }

    fn take_time(
        &self,
        record: &mut OrderedMap<'_>,
        inputs: FunctionInputs<'_>,
    ) -> Result<Option<Value<'static>>, EvalError> {
        let key = inputs.text_or(TIME_KEY, "time")?;
        let index = record.0.iter().position(|(name, _)| *name == key);
        let (Some(syntax), Some(index)) = (&self.time, index) else {
            return Ok(None);
        };

        let time = match (syntax, &record.0[index].1) {
            (_, Value::Nil) => None,
            (TimeSyntax::Layout(layout), Value::Text(text)) => {
                Some(layout.parse(text).map_or(Value::Bool(false), Value::Int))
            }
            (TimeSyntax::Guessed(layout), Value::Text(text)) => match layout.parse(text) {
                Some(time) => Some(Value::Int(time)),
                None => return Ok(None),
            },
            (TimeSyntax::Layout(_) | TimeSyntax::Guessed(_), _) => Some(Value::Bool(false)),
            // Fluentd keeps an event whose time is out of range, such as one in milliseconds.
            (_, number) => parse_seconds(
                &number.stringify()?,
                matches!(syntax, TimeSyntax::FractionalSeconds),
            )
            .map(Value::Int),
        };

        let keeps_time =
            if self.agent == FluentAgent::Fluentd || matches!(time, Some(Value::Int(_))) {
                inputs.bool_or(KEEP_TIME, false)?
            } else {
                self.format == RecordFormat::Json
            };
        if !keeps_time {
            record.0.remove(index);
        } else if self.format == RecordFormat::Cri {
            record.0[index..].rotate_left(1);
        }
        Ok(time)
    }
}

/// Reads the digits as text, because a double cannot hold nanoseconds.
fn parse_seconds(text: &str, has_fraction: bool) -> Option<i64> {
    let fraction = text
        .split_once('.')
        .filter(|_| has_fraction)
        .map_or("", |(_, fraction)| fraction);
    let [whole, fraction] = [text, fraction].map(|part| {
        part.split(|character: char| !character.is_ascii_digit())
            .next()
            .unwrap_or_default()
    });
    format!("{whole}{fraction:0<9.9}").parse().ok()
}

/// Applies rules of the forms `KEY:merge` and `KEY:replace` to fields that hold a JSON object.
fn decode_fields(record: &mut OrderedMap<'_>, inputs: FunctionInputs<'_>) -> Result<(), EvalError> {
    for rule in inputs.strings(DECODE)? {
        if let Some((key, action)) = rule.rsplit_once(':')
            && let Some(Value::Text(text)) = record.get(key)
            && let Some(Value::Map(members)) = decode_json(text, inputs)?
        {
            if action == "merge" {
                for (name, member) in members.0 {
                    record.set(name, member);
                }
            } else {
                record.set(key.to_owned(), members.into());
            }
        }
    }
    Ok(())
}

/// Returns `None` for invalid JSON.
pub(super) fn decode_json(
    text: &str,
    inputs: FunctionInputs<'_>,
) -> Result<Option<Value<'static>>, EvalError> {
    inputs
        .memory()
        .charge(protos::json_tree_size(text.as_bytes()))?;
    Ok(Value::from_json(text, true).ok().map(Value::into_owned))
}
