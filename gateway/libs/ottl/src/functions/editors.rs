//! Editors for values and maps.

use std::borrow::Cow;

use hashbrown::HashSet;
use regex::Regex;

use super::{
    CompiledArgument, FunctionInputs, OttlFunction, ParameterKind, editor, literal_argument,
    literal_text, optional, ready, required,
};
use crate::context::EvalContext;
use crate::error::CheckError;
use crate::eval::{EvalScope, Expr};
use crate::path::ResolvedPath;
use crate::record::EncodedAttribute;
use crate::value::{IdKind, OrderedMap, Time};
use crate::{EvalError, Value};

const TARGET: super::FunctionParameter = required("target", ParameterKind::Path);

pub(super) const TABLE: &[OttlFunction] = &[
    editor("set", &[TARGET, required("value", ParameterKind::Any)], set).checked(|arguments, _| {
        if let (Some(key), Some(value)) = (target_key(arguments), literal_argument(arguments, 1))
            && !matches!(value, Value::Nil)
            && let Ok(value) = value.encoded()
        {
            arguments[1] = CompiledArgument::ready(EncodedAttribute::new(key, &value));
        }
        Ok(())
    }),
    editor("clear", &[TARGET], clear),
    editor("delete_key", &[TARGET, required("key", ParameterKind::Text)], |arguments, context| {
        let target = target(arguments)?;
        match literal_text(arguments, 1) {
            Some(key) => target.remove(context, key),
            None => {
                let key = inputs(arguments, context).text(1)?.into_owned();
                target.remove(context, &key)
            }
        }
    }),
    editor("keep_keys", &[TARGET, required("keys", ParameterKind::Texts)], |arguments, context| {
        let target = target(arguments)?;
        if let Some(keys) = ready::<HashSet<String>>(arguments, 1) {
            return target.retain(context, |key| keys.contains(key));
        }
        let keys = inputs(arguments, context).strings(1)?;
        let keys: HashSet<String> = keys.into_iter().map(Into::into).collect();
        target.retain(context, |key| keys.contains(key))
    })
    .checked(|arguments, _| {
        let Some(CompiledArgument::List(keys)) = arguments.get(1) else {
            return Ok(());
        };
        let written = keys.iter().map(|key| match key.literal() {
            Some(Value::Text(key)) => Some(key.clone().into_owned()),
            _ => None,
        });
        if let Some(keys) = written.collect::<Option<HashSet<String>>>() {
            arguments[1] = CompiledArgument::ready(keys);
        }
        Ok(())
    }),
    editor("delete_matching_keys", MATCHING, |arguments, context| {
        let pattern = pattern(arguments, 1, context)?;
        target(arguments)?.retain(context, |key| !pattern.is_match(key))
    }),
    editor("keep_matching_keys", MATCHING, |arguments, context| {
        let pattern = pattern(arguments, 1, context)?;
        target(arguments)?.retain(context, |key| pattern.is_match(key))
    }),
    editor(
        "limit",
        &[
            TARGET,
            required("limit", ParameterKind::WrittenInt),
            required("priority_keys", ParameterKind::WrittenTexts),
        ],
        limit,
    )
    .checked(|arguments, _| {
        let Some(Value::Int(limit)) = literal_argument(arguments, 1) else {
            return Ok(());
        };
        let first = match arguments.get(2) {
            Some(CompiledArgument::List(keys)) => keys.len() as i64,
            _ => 0,
        };
        match *limit {
            limit if limit < 0 => Err(CheckError::invalid(format!(
                "invalid limit for limit function, {limit} cannot be negative"
            ))),
            limit if limit < first => Err(CheckError::invalid(format!(
                "invalid limit for limit function, {limit} cannot be less than number of priority attributes {first}"
            ))),
            _ => Ok(()),
        }
    }),
    editor(
        "merge_maps",
        &[TARGET, required("source", ParameterKind::Map), required("strategy", ParameterKind::WrittenText)],
        merge_maps,
    )
    .checked(|arguments, _| match literal_text(arguments, 2) {
        Some("insert" | "update" | "upsert") | None => Ok(()),
        Some(other) => Err(CheckError::invalid(format!(
            "invalid value for strategy, {other}, must be 'insert', 'update' or 'upsert'"
        ))),
    }),
    editor("stringify_all", &[TARGET], |arguments, context| {
        target(arguments)?.update(context, |value| {
            if matches!(value, Value::Text(_)) {
                return false;
            }
            let Ok(text) = value.stringify().map(Cow::into_owned) else {
                return false;
            };
            *value = text.into();
            true
        })
    }),
    editor(
        "truncate_all",
        &[
            TARGET,
            required("limit", ParameterKind::WrittenInt),
            optional("utf8_safe", ParameterKind::WrittenBool),
            optional("truncation_marker", ParameterKind::WrittenText),
        ],
        truncate_all,
    )
    .checked(|arguments, _| {
        let marker = literal_text(arguments, 3).unwrap_or_default().len() as i64;
        match literal_argument(arguments, 1) {
            Some(Value::Int(limit)) if *limit < 0 => Err(CheckError::invalid(format!(
                "invalid limit for truncate_all function, {limit} cannot be negative"
            ))),
            Some(Value::Int(limit)) if marker > *limit => Err(CheckError::invalid(format!(
                "invalid truncation marker for truncate_all function, length of marker {marker} cannot be greater than limit {limit}"
            ))),
            _ => Ok(()),
        }
    }),
];

const MATCHING: &[super::FunctionParameter] =
    &[TARGET, required("pattern", ParameterKind::Pattern)];

pub(super) fn inputs<'v>(
    arguments: &'v [CompiledArgument],
    context: &'v EvalContext<'_>,
) -> FunctionInputs<'v> {
    FunctionInputs::new(arguments, EvalScope::new(context))
}

/// The target of an editor, which is its first argument.
pub(super) fn target(arguments: &[CompiledArgument]) -> Result<&ResolvedPath, EvalError> {
    match arguments.first() {
        Some(CompiledArgument::Path(path)) => Ok(path),
        _ => Err(EvalError::new("the function's target argument is missing")),
    }
}

/// Returns a regular expression that does not borrow the telemetry. A literal one is not cloned,
/// because a clone starts with an empty match cache.
fn pattern<'a>(
    arguments: &'a [CompiledArgument],
    index: usize,
    context: &EvalContext<'_>,
) -> Result<Cow<'a, Regex>, EvalError> {
    match arguments.get(index) {
        Some(CompiledArgument::Pattern(pattern)) => Ok(Cow::Borrowed(pattern)),
        _ => {
            let pattern = inputs(arguments, context).pattern(index)?;
            Ok(Cow::Owned(pattern.into_owned()))
        }
    }
}

fn target_key(arguments: &[CompiledArgument]) -> Option<&str> {
    target(arguments).ok()?.attribute_key()
}

/// Replaces a value with the empty one of its type.
fn clear(arguments: &[CompiledArgument], context: &mut EvalContext<'_>) -> Result<(), EvalError> {
    let target = target(arguments)?;
    let empty: Value<'static> = match target.get(EvalScope::new(context))? {
        Value::Nil => return Ok(()),
        Value::Bool(_) => Value::Bool(false),
        Value::Int(_) => Value::Int(0),
        Value::Double(_) => Value::Double(0.0),
        Value::Text(_) => Value::Text(String::new().into()),
        Value::Bytes(_) => Value::Bytes(Vec::new().into()),
        Value::List(_) => Value::List(Vec::new()),
        Value::Map(_) => Value::Map(OrderedMap::default()),
        Value::Time(_) => Time::utc(0).map_or(Value::Nil, Value::Time),
        Value::Duration(_) => Value::Duration(0),
        Value::Id(IdKind::Trace(_)) => Value::Id(IdKind::Trace([0; 16])),
        Value::Id(IdKind::Span(_)) => Value::Id(IdKind::Span([0; 8])),
        Value::Id(IdKind::Profile(_)) => Value::Id(IdKind::Profile([0; 16])),
        Value::Messages(kind, _) => Value::Messages(kind, Vec::new()),
    };
    target.set(context, &empty)
}

fn set(arguments: &[CompiledArgument], context: &mut EvalContext<'_>) -> Result<(), EvalError> {
    if let Some(entry) = ready(arguments, 1) {
        return target(arguments)?.set_entry(context, entry);
    }
    if let Some(CompiledArgument::Value(Expr::Path(source))) = arguments.get(1)
        && target(arguments)?.copy(source, context)
    {
        return Ok(());
    }
    target(arguments)?.assign(context, arguments, |inputs| inputs.any(1))
}

fn limit(arguments: &[CompiledArgument], context: &mut EvalContext<'_>) -> Result<(), EvalError> {
    let inputs = inputs(arguments, context);
    let limit = usize::try_from(inputs.int(1)?).unwrap_or_default();
    let target = target(arguments)?;
    if target.count_entries(context)? <= limit {
        return Ok(());
    }

    let first = inputs.strings(2)?;
    let first: Vec<String> = first.into_iter().map(Into::into).collect();
    let OrderedMap(entries) = target.map(context)?;
    let is_first = |key: &str| first.iter().any(|first| first == key);
    let present = entries.iter().filter(|(key, _)| is_first(key)).count();
    let mut remaining = limit.saturating_sub(present);
    target.retain(context, |key| {
        if is_first(key) {
            return true;
        }
        let has_room = remaining > 0;
        remaining -= usize::from(has_room);
        has_room
    })
}

fn merge_maps(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
) -> Result<(), EvalError> {
    let inputs = inputs(arguments, context);
    let (adds, replaces) = match &*inputs.text(2)? {
        "insert" => (true, false),
        "update" => (false, true),
        _ => (true, true),
    };
    target(arguments)?.merge(
        context,
        arguments,
        |inputs| inputs.any(1),
        |is_present| if is_present { replaces } else { adds },
    )
}

fn truncate_all(
    arguments: &[CompiledArgument],
    context: &mut EvalContext<'_>,
) -> Result<(), EvalError> {
    let inputs = inputs(arguments, context);
    let limit = usize::try_from(inputs.int(1)?).unwrap_or_default();
    if !target(arguments)?.may_have_value_above(context, limit) {
        return Ok(());
    }

    let marker = inputs.text_or(3, "")?.into_owned();
    target(arguments)?.update(context, |value| {
        let Value::Text(text) = value else {
            return false;
        };
        if text.len() <= limit {
            return false;
        }
        // Truncate at a character boundary to keep the string valid UTF-8.
        let end = text.floor_char_boundary(limit.saturating_sub(marker.len()));
        *text = Cow::Owned([&text[..end], marker.as_str()].concat());
        true
    })
}
