//! List, map and default-value functions.

use super::{
    ANY, Args, CallResult, FunctionEntry, RESULT_BYTES_MAX, check_size, text_result, to_count,
};
use crate::template::TemplateError;
use crate::template::value::{TemplateMap, TemplateValue};

fn is_empty(value: &TemplateValue) -> bool {
    // Emptiness and falsiness only differ for dates and versions, which are never empty.
    !value.is_true()
}

fn first_true(args: Args<'_>) -> TemplateValue {
    let found = args.iter().find(|value| !is_empty(value));
    found.cloned().unwrap_or(TemplateValue::Missing)
}

fn bool_result(is_true: bool) -> CallResult {
    Ok(TemplateValue::Bool(is_true))
}

/// Converts a list, or a single value, to strings, skipping nil.
pub(super) fn string_list(value: &TemplateValue) -> Vec<String> {
    let is_present = |value: &&TemplateValue| !matches!(value, TemplateValue::Missing);
    match value.items() {
        Ok(items) => items
            .iter()
            .filter(is_present)
            .map(TemplateValue::shown)
            .collect(),
        Err(_) => Some(value)
            .filter(is_present)
            .map(TemplateValue::shown)
            .into_iter()
            .collect(),
    }
}

fn join(args: Args<'_>) -> CallResult {
    text_result(string_list(&args[1]).join(args[0].text()?))
}

fn sort_alpha(args: Args<'_>) -> CallResult {
    let mut texts = string_list(&args[0]);
    texts.sort();
    Ok(TemplateValue::string_list(texts))
}

/// Builds a list from the items of the first argument.
fn transform_list(
    args: Args<'_>,
    transform: impl FnOnce(&[TemplateValue]) -> Vec<TemplateValue>,
) -> CallResult {
    TemplateValue::list(transform(args[0].items()?))
}

fn unique_items(items: &[TemplateValue]) -> Vec<TemplateValue> {
    let mut distinct: Vec<TemplateValue> = Vec::new();
    for item in items {
        if !distinct.contains(item) {
            distinct.push(item.clone());
        }
    }
    distinct
}

fn slice(args: Args<'_>) -> CallResult {
    let items = args[0].items()?;
    if items.is_empty() {
        return Ok(TemplateValue::Missing);
    }
    let at = |bound: Option<&TemplateValue>, missing: usize| match bound {
        None => Some(missing),
        Some(bound) => usize::try_from(bound.to_int()).ok(),
    };
    let range = at(args.get(1), 0).zip(at(args.get(2), items.len()));
    let part = range.and_then(|(start, end)| items.get(start..end));
    TemplateValue::list(part.ok_or("slice bounds out of range")?.to_vec())
}

fn chunk(args: Args<'_>) -> CallResult {
    let size = to_count(&args[0])?;
    if size == 0 {
        return Err("the chunk size must be greater than 0".into());
    }
    let parts = args[1].items()?.chunks(size);
    let parts: Result<Vec<_>, _> = parts
        .map(|part| TemplateValue::list(part.to_vec()))
        .collect();
    TemplateValue::list(parts?)
}

fn concat(args: Args<'_>) -> CallResult {
    let mut all = Vec::new();
    for list in args {
        all.extend_from_slice(list.items()?);
    }
    TemplateValue::list(all)
}

fn dict(args: Args<'_>) -> CallResult {
    let pairs = args.chunks(2);
    TemplateValue::map(pairs.map(|pair| {
        let value = pair.get(1).cloned();
        (
            pair[0].shown(),
            value.unwrap_or(TemplateValue::Text(String::new())),
        )
    }))
}

fn get(args: Args<'_>) -> CallResult {
    let found = args[0].members()?.get(args[1].text()?);
    Ok(found.unwrap_or(TemplateValue::Text(String::new())))
}

fn set(args: Args<'_>) -> CallResult {
    args[0]
        .members()?
        .set(args[1].text()?.to_owned(), args[2].clone())?;
    Ok(args[0].clone())
}

fn unset(args: Args<'_>) -> CallResult {
    args[0].members()?.unset(args[1].text()?);
    Ok(args[0].clone())
}

fn pluck(args: Args<'_>) -> CallResult {
    let name = args[0].text()?;
    let mut found = Vec::new();
    for map in &args[1..] {
        found.extend(map.members()?.get(name));
    }
    TemplateValue::list(found)
}

fn keys(args: Args<'_>) -> CallResult {
    let mut names = Vec::new();
    for map in args {
        names.extend(map.members()?.all().into_iter().map(|(name, _)| name));
    }
    Ok(TemplateValue::string_list(names))
}

/// Implements `pick` (`named`) and `omit`.
fn select_members(args: Args<'_>, named: bool) -> CallResult {
    let names: Result<Vec<&str>, TemplateError> =
        args[1..].iter().map(TemplateValue::text).collect();
    let names = names?;
    let mut members = args[0].members()?.all();
    members.retain(|(name, _)| names.contains(&name.as_str()) == named);
    TemplateValue::map(members)
}

/// Recursively merges maps into the first. Existing non-empty values are kept unless `overwrites`
/// is set.
fn merge(args: Args<'_>, overwrites: bool) -> CallResult {
    fn into(map: &TemplateMap, other: &TemplateMap, overwrites: bool) -> Result<(), TemplateError> {
        for (name, value) in other.all() {
            let present = map.get(&name);
            if let (Some(TemplateValue::Map(present)), TemplateValue::Map(other)) =
                (&present, &value)
            {
                into(present, other, overwrites)?;
                map.set(name, TemplateValue::Map(present.clone()))?;
            } else if present
                .is_none_or(|present| is_empty(&present) || (overwrites && !is_empty(&value)))
            {
                map.set(name, value)?;
            }
        }
        Ok(())
    }
    let map = args[0].members()?;
    for other in &args[1..] {
        into(map, other.members()?, overwrites)?;
    }
    Ok(args[0].clone())
}

fn dig(args: Args<'_>) -> CallResult {
    let [names @ .., missing, map] = args else {
        return Err("needs at least three arguments".into());
    };
    let mut value = map.clone();
    for name in names {
        match value.members()?.get(name.text()?) {
            Some(found) => value = found,
            None => return Ok(missing.clone()),
        }
    }
    Ok(value)
}

/// Returns the integers from `from` up to, but excluding, `to`.
fn integer_range(from: i64, to: i64, step: i64) -> Result<Vec<i64>, TemplateError> {
    if step == 0 || (to < from) != (step < 0) {
        return Ok(Vec::new());
    }
    let numbers = from.abs_diff(to).div_ceil(step.unsigned_abs());
    check_size(
        usize::try_from(numbers)
            .unwrap_or(RESULT_BYTES_MAX)
            .saturating_mul(size_of::<TemplateValue>()),
    )?;
    Ok((0..)
        .map(|at| from + at * step)
        .take(usize::try_from(numbers).unwrap_or(0))
        .collect())
}

fn until(args: Args<'_>) -> CallResult {
    let end = args[0].int()?;
    integer_range(0, end, if end < 0 { -1 } else { 1 }).map(TemplateValue::ints)
}

fn seq(args: Args<'_>) -> CallResult {
    let numbers: Result<Vec<i64>, TemplateError> = args.iter().map(TemplateValue::int).collect();
    let (from, step, to) = match numbers?.as_slice() {
        [to] => (1, None, *to),
        [from, to] => (*from, None, *to),
        [from, step, to] => (*from, Some(*step), *to),
        _ => return text_result(""),
    };
    let one = if to < from { -1 } else { 1 };
    let numbers = integer_range(from, to.saturating_add(one), step.unwrap_or(one))?;
    let numbers: Vec<String> = numbers.iter().map(ToString::to_string).collect();
    text_result(numbers.join(" "))
}

/// The `must*` variants differ only in how they fail in Go, so they share an implementation.
#[rustfmt::skip]
pub(super) const TABLE: &[FunctionEntry] = &[
    ("list", 0, ANY, |args| TemplateValue::list(args.to_vec())),
    ("tuple", 0, ANY, |args| TemplateValue::list(args.to_vec())),
    ("first", 1, 1, |args| Ok(args[0].items()?.first().cloned().unwrap_or(TemplateValue::Missing))),
    ("mustFirst", 1, 1, |args| Ok(args[0].items()?.first().cloned().unwrap_or(TemplateValue::Missing))),
    ("last", 1, 1, |args| Ok(args[0].items()?.last().cloned().unwrap_or(TemplateValue::Missing))),
    ("mustLast", 1, 1, |args| Ok(args[0].items()?.last().cloned().unwrap_or(TemplateValue::Missing))),
    ("rest", 1, 1, |args| transform_list(args, |items| items.iter().skip(1).cloned().collect())),
    ("mustRest", 1, 1, |args| transform_list(args, |items| items.iter().skip(1).cloned().collect())),
    ("initial", 1, 1, |args| transform_list(args, |items| items[..items.len().saturating_sub(1)].to_vec())),
    ("mustInitial", 1, 1, |args| transform_list(args, |items| items[..items.len().saturating_sub(1)].to_vec())),
    ("append", 2, 2, |args| transform_list(args, |items| [items, &args[1..]].concat())),
    ("mustAppend", 2, 2, |args| transform_list(args, |items| [items, &args[1..]].concat())),
    ("push", 2, 2, |args| transform_list(args, |items| [items, &args[1..]].concat())),
    ("mustPush", 2, 2, |args| transform_list(args, |items| [items, &args[1..]].concat())),
    ("prepend", 2, 2, |args| transform_list(args, |items| [&args[1..], items].concat())),
    ("mustPrepend", 2, 2, |args| transform_list(args, |items| [&args[1..], items].concat())),
    ("reverse", 1, 1, |args| transform_list(args, |items| items.iter().rev().cloned().collect())),
    ("mustReverse", 1, 1, |args| transform_list(args, |items| items.iter().rev().cloned().collect())),
    ("uniq", 1, 1, |args| transform_list(args, unique_items)),
    ("mustUniq", 1, 1, |args| transform_list(args, unique_items)),
    ("compact", 1, 1, |args| transform_list(args, |items| items.iter().filter(|item| !is_empty(item)).cloned().collect())),
    ("mustCompact", 1, 1, |args| transform_list(args, |items| items.iter().filter(|item| !is_empty(item)).cloned().collect())),
    ("without", 1, ANY, |args| {
        transform_list(args, |items| items.iter().filter(|item| !args[1..].contains(item)).cloned().collect())
    }),
    ("mustWithout", 1, ANY, |args| {
        transform_list(args, |items| items.iter().filter(|item| !args[1..].contains(item)).cloned().collect())
    }),
    ("has", 2, 2, |args| match &args[1] {
        TemplateValue::Missing => bool_result(false),
        list => bool_result(list.items()?.contains(&args[0])),
    }),
    ("mustHas", 2, 2, |args| match &args[1] {
        TemplateValue::Missing => bool_result(false),
        list => bool_result(list.items()?.contains(&args[0])),
    }),
    ("slice", 1, 3, slice),
    ("mustSlice", 1, 3, slice),
    ("chunk", 2, 2, chunk),
    ("mustChunk", 2, 2, chunk),
    ("concat", 0, ANY, concat),
    ("join", 2, 2, join),
    ("sortAlpha", 1, 1, sort_alpha),
    ("toStrings", 1, 1, |args| Ok(TemplateValue::string_list(string_list(&args[0])))),
    ("until", 1, 1, until),
    ("untilStep", 3, 3, |args| {
        integer_range(args[0].int()?, args[1].int()?, args[2].int()?).map(TemplateValue::ints)
    }),
    ("seq", 0, ANY, seq),
    ("dict", 0, ANY, dict),
    ("get", 2, 2, get),
    ("set", 3, 3, set),
    ("unset", 2, 2, unset),
    ("hasKey", 2, 2, |args| bool_result(args[0].members()?.get(args[1].text()?).is_some())),
    ("pluck", 1, ANY, pluck),
    ("keys", 0, ANY, keys),
    ("values", 1, 1, |args| TemplateValue::list(args[0].members()?.all().into_iter().map(|(_, value)| value))),
    ("pick", 1, ANY, |args| select_members(args, true)),
    ("omit", 1, ANY, |args| select_members(args, false)),
    ("merge", 1, ANY, |args| merge(args, false)),
    ("mustMerge", 1, ANY, |args| merge(args, false)),
    ("mergeOverwrite", 1, ANY, |args| merge(args, true)),
    ("mustMergeOverwrite", 1, ANY, |args| merge(args, true)),
    ("dig", 3, ANY, dig),
    ("deepCopy", 1, 1, |args| Ok(deep_copy(&args[0]))),
    ("mustDeepCopy", 1, 1, |args| Ok(deep_copy(&args[0]))),
    ("default", 1, 2, |args| {
        let value = args.get(1).filter(|value| !is_empty(value));
        Ok(value.unwrap_or(&args[0]).clone())
    }),
    ("empty", 1, 1, |args| bool_result(is_empty(&args[0]))),
    ("coalesce", 0, ANY, |args| Ok(first_true(args))),
    ("all", 0, ANY, |args| bool_result(!args.iter().any(is_empty))),
    ("any", 0, ANY, |args| bool_result(!args.iter().all(is_empty))),
    ("ternary", 3, 3, |args| match &args[2] {
        TemplateValue::Bool(is_true) => Ok(args[usize::from(!is_true)].clone()),
        other => Err(format!("expected bool; got {}", other.type_name()).into()),
    }),
    ("typeOf", 1, 1, |args| text_result(args[0].type_name())),
    ("typeIs", 2, 2, |args| bool_result(args[0].text()? == args[1].type_name())),
    ("typeIsLike", 2, 2, |args| {
        let wanted = args[0].text()?;
        let found = args[1].type_name();
        bool_result(wanted == found || found.strip_prefix('*') == Some(wanted))
    }),
    ("kindOf", 1, 1, |args| text_result(args[0].kind())),
    ("kindIs", 2, 2, |args| bool_result(args[0].text()? == args[1].kind())),
    ("deepEqual", 2, 2, |args| bool_result(args[0] == args[1])),
];

/// Returns a deep copy that `set` can change independently.
fn deep_copy(value: &TemplateValue) -> TemplateValue {
    match value {
        TemplateValue::Map(map) => TemplateValue::Map(map.copied()),
        other => other.clone(),
    }
}
