//! The `JMESPath` functions that Alloy supports, including those of the community edition.

use std::cmp::Ordering;

use gocompat::{go_json, go_text};
use serde_json::{Map, Value as Json};

use super::{JmesPathNode, is_equal};

/// Function names with their minimum and maximum number of arguments.
const FUNCTIONS: [(&str, usize, usize); 41] = [
    ("abs", 1, 1),
    ("avg", 1, 1),
    ("ceil", 1, 1),
    ("contains", 2, 2),
    ("ends_with", 2, 2),
    ("find_first", 2, 4),
    ("find_last", 2, 4),
    ("floor", 1, 1),
    ("from_items", 1, 1),
    ("group_by", 2, 2),
    ("items", 1, 1),
    ("join", 2, 2),
    ("keys", 1, 1),
    ("length", 1, 1),
    ("lower", 1, 1),
    ("map", 2, 2),
    ("max", 1, 1),
    ("max_by", 2, 2),
    ("merge", 1, usize::MAX),
    ("min", 1, 1),
    ("min_by", 2, 2),
    ("not_null", 1, usize::MAX),
    ("pad_left", 2, 3),
    ("pad_right", 2, 3),
    ("replace", 3, 4),
    ("reverse", 1, 1),
    ("sort", 1, 1),
    ("sort_by", 2, 2),
    ("split", 2, 3),
    ("starts_with", 2, 2),
    ("sum", 1, 1),
    ("to_array", 1, 1),
    ("to_number", 1, 1),
    ("to_string", 1, 1),
    ("trim", 1, 2),
    ("trim_left", 1, 2),
    ("trim_right", 1, 2),
    ("type", 1, 1),
    ("upper", 1, 1),
    ("values", 1, 1),
    ("zip", 1, usize::MAX),
];

/// Maximum size of a padded string, because the width may come from the log line.
const PADDED_BYTES_MAX: usize = 64 << 10;

/// A function call is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("unknown function {0}()")]
    Unknown(String),
    #[error("{name}() does not take {arguments} arguments")]
    Arity {
        name: &'static str,
        arguments: usize,
    },
}

/// A function argument.
#[derive(Clone, Debug)]
pub(super) enum FunctionArgument<'n> {
    Value(Json),
    /// An `&expression`, evaluated on each element.
    By(&'n JmesPathNode),
}

/// Looks up a function and checks the number of arguments.
///
/// # Errors
/// Fails if the function is unknown or the number is wrong.
pub(super) fn find_function(name: &str, arguments: usize) -> Result<&'static str, CallError> {
    let known = FUNCTIONS.iter().find(|(known, ..)| *known == name);
    let (name, least, most) = known.ok_or_else(|| CallError::Unknown(name.to_owned()))?;
    if (*least..=*most).contains(&arguments) {
        Ok(name)
    } else {
        Err(CallError::Arity { name, arguments })
    }
}

/// Calls a function. Returns `None` if an argument has the wrong type.
pub(super) fn call_function(name: &str, arguments: &[FunctionArgument<'_>]) -> Option<Json> {
    let arguments = match arguments {
        [FunctionArgument::Value(items), FunctionArgument::By(by)] => {
            return call_by(name, items, by);
        }
        [FunctionArgument::By(by), FunctionArgument::Value(items)] if name == "map" => {
            let found = items.as_array()?.iter().map(|item| by.eval(item));
            return found.collect::<Option<Vec<_>>>().map(Json::Array);
        }
        arguments => arguments.iter().map(|argument| match argument {
            FunctionArgument::Value(value) => Some(value),
            FunctionArgument::By(_) => None,
        }),
    };
    let arguments = arguments.collect::<Option<Vec<_>>>()?;

    match (name, &arguments[..]) {
        ("merge", objects) => {
            let objects = objects.iter().map(|object| object.as_object());
            let objects = objects.collect::<Option<Vec<_>>>()?;
            let members = objects.into_iter().flatten();
            let members = members.map(|(name, value)| (name.clone(), value.clone()));
            Some(Json::Object(members.collect()))
        }
        ("not_null", values) => {
            let found = values.iter().find(|value| !value.is_null());
            Some(found.copied().cloned().unwrap_or_default())
        }
        ("zip", lists) => {
            let lists = lists.iter().map(|list| list.as_array());
            let lists = lists.collect::<Option<Vec<_>>>()?;
            let count = lists.iter().map(|list| list.len()).min()?;
            let tuple = |at: usize| lists.iter().map(|list| list[at].clone()).collect::<Json>();
            Some((0..count).map(tuple).collect())
        }
        (_, [value]) => call_one(name, value),
        (_, [text, ..]) if text.is_array() && name == "contains" => {
            let mut items = text.as_array()?.iter();
            Some(items.any(|item| is_equal(item, arguments[1])).into())
        }
        ("join", [separator, texts]) => {
            let texts = convert_items(texts, Json::as_str)?;
            Some(texts.join(separator.as_str()?).into())
        }
        (_, [text, rest @ ..]) => call_text(name, text.as_str()?, rest),
        _ => None,
    }
}

/// Functions that evaluate an expression on each element of a list.
fn call_by(name: &str, items: &Json, by: &JmesPathNode) -> Option<Json> {
    let items = items.as_array()?;
    let keys = items.iter().map(|item| by.eval(item));
    let keys = keys.collect::<Option<Vec<_>>>()?;
    if name == "group_by" {
        let mut groups = Map::new();
        for (key, item) in keys.iter().zip(items) {
            let group = groups
                .entry(key.as_str()?)
                .or_insert_with(|| Json::Array(Vec::new()));
            group.as_array_mut()?.push(item.clone());
        }
        return Some(if groups.is_empty() {
            Json::Null
        } else {
            Json::Object(groups)
        });
    }

    if items.len() > 1 {
        // Keys must be all numbers or all strings.
        check_sortable(&keys)?;
    }

    let mut indices: Vec<usize> = (0..items.len()).collect();
    indices.sort_by(|one, other| compare_values(&keys[*one], &keys[*other]));
    let same = |first: &usize, at: &usize| compare_values(&keys[*first], &keys[*at]).is_eq();
    let chosen = match name {
        "sort_by" => return Some(indices.iter().map(|at| items[*at].clone()).collect()),
        "min_by" => indices.first(),
        // The first of the largest elements.
        "max_by" => {
            let last = indices.last();
            last.and_then(|last| indices.iter().find(|at| same(last, at)))
        }
        _ => return None,
    };
    Some(chosen.map_or(Json::Null, |at| items[*at].clone()))
}

/// Functions with one argument.
fn call_one(name: &str, value: &Json) -> Option<Json> {
    Some(match name {
        "abs" => value.as_f64()?.abs().into(),
        "ceil" => value.as_f64()?.ceil().into(),
        "floor" => value.as_f64()?.floor().into(),
        "sum" => convert_items(value, Json::as_f64)?
            .iter()
            .sum::<f64>()
            .into(),
        "avg" => {
            let numbers = convert_items(value, Json::as_f64)?;
            // The average of an empty list is NaN, which becomes null.
            (numbers.iter().sum::<f64>() / numbers.len() as f64).into()
        }
        "length" => match value {
            Json::String(text) => text.chars().count(),
            Json::Array(items) => items.len(),
            Json::Object(members) => members.len(),
            _ => return None,
        }
        .into(),
        "lower" => go_text::to_lower(value.as_str()?).into(),
        "upper" => go_text::to_upper(value.as_str()?).into(),
        "keys" => value.as_object()?.keys().cloned().collect(),
        "values" => value.as_object()?.values().cloned().collect(),
        "items" => {
            let pair = |(name, value): (&String, &Json)| {
                Json::from(vec![name.as_str().into(), value.clone()])
            };
            value.as_object()?.iter().map(pair).collect()
        }
        "from_items" => {
            let pairs = convert_items(value, Json::as_array)?.into_iter();
            let pairs = pairs.map(|pair| match &pair[..] {
                [Json::String(name), value] => Some((name.clone(), value.clone())),
                _ => None,
            });
            Json::Object(pairs.collect::<Option<_>>()?)
        }
        "max" | "min" | "sort" => {
            let mut items = value.as_array()?.clone();
            check_sortable(&items)?;
            items.sort_by(compare_values);
            match name {
                "max" => items.pop().unwrap_or_default(),
                "min" => items.into_iter().next().unwrap_or_default(),
                _ => Json::Array(items),
            }
        }
        "reverse" => match value {
            Json::String(text) => text.chars().rev().collect::<String>().into(),
            value => value.as_array()?.iter().rev().cloned().collect(),
        },
        "to_array" => match value {
            Json::Array(_) => value.clone(),
            value => vec![value.clone()].into(),
        },
        "to_number" => match value {
            Json::Number(_) => value.clone(),
            Json::String(text) => match text.parse::<i64>() {
                Ok(integer) if !protos::large_integers::fits_double(integer) => integer.into(),
                _ => text.parse::<f64>().ok().into(),
            },
            _ => Json::Null,
        },
        "to_string" => match value {
            Json::String(_) => value.clone(),
            value => go_json::write(value).into(),
        },
        "type" => match value {
            Json::Null => "null",
            Json::Bool(_) => "boolean",
            Json::Number(_) => "number",
            Json::String(_) => "string",
            Json::Array(_) => "array",
            Json::Object(_) => "object",
        }
        .into(),
        _ => return call_text(name, value.as_str()?, &[]),
    })
}

/// Functions whose first argument is a string.
fn call_text(name: &str, text: &str, rest: &[&Json]) -> Option<Json> {
    let word = |at: usize| rest.get(at).map_or(Some(""), |value| value.as_str());
    let number = |at: usize| rest.get(at).map(|value| to_integer(value));
    let first = word(0);

    Some(match name {
        "contains" => first.is_some_and(|part| text.contains(part)).into(),
        "starts_with" => text.starts_with(first?).into(),
        "ends_with" => text.ends_with(first?).into(),
        "find_first" | "find_last" => {
            let bound = |at, missing| match number(at) {
                None => Some(missing),
                Some(number) => Some(usize::try_from(number?.max(0)).ok()?.min(text.len())),
            };
            let start = bound(1, 0)?;
            let end = bound(2, text.len())?;
            // Matches start on character boundaries, so rounding misses none.
            let start = text.ceil_char_boundary(start);
            let end = text.floor_char_boundary(end);
            let part = first?;
            let within = text.get(start..end).filter(|_| !part.is_empty());
            let found = within.and_then(|within| match name {
                "find_first" => within.find(part),
                _ => within.rfind(part),
            });
            found.map(|at| start + at).into()
        }
        "pad_left" | "pad_right" => {
            let width = usize::try_from(to_integer(rest.first()?)?).ok()?;
            let pad = match rest.get(1) {
                None => " ",
                Some(pad) => pad.as_str().filter(|pad| pad.len() <= 1)?,
            };
            let more = width.min(PADDED_BYTES_MAX).saturating_sub(text.len());
            let pad = pad.repeat(more);
            match name {
                "pad_left" => pad + text,
                _ => text.to_owned() + &pad,
            }
            .into()
        }
        "replace" => match number(2) {
            None => text.replace(first?, word(1)?),
            Some(count) => text.replacen(first?, word(1)?, usize::try_from(count?).ok()?),
        }
        .into(),
        "split" => {
            let parts = match number(1) {
                None => usize::MAX,
                Some(count) => usize::try_from(count?).ok()?.saturating_add(1),
            };
            match first? {
                _ if text.is_empty() => Json::Array(Vec::new()),
                // Split into characters.
                "" => {
                    let boundaries = text.char_indices().map(|(at, _)| at).skip(1);
                    let boundaries: Vec<usize> = boundaries.take(parts - 1).collect();
                    let starts = [0].into_iter().chain(boundaries.iter().copied());
                    let ends = boundaries.iter().copied().chain([text.len()]);
                    starts
                        .zip(ends)
                        .map(|(start, end)| &text[start..end])
                        .collect()
                }
                separator => text.splitn(parts, separator).collect(),
            }
        }
        "trim" | "trim_left" | "trim_right" => {
            let cutset = first?;
            let is_trimmed = |character: char| match cutset {
                "" => character.is_whitespace(),
                cutset => cutset.contains(character),
            };
            match name {
                "trim" => text.trim_matches(is_trimmed),
                "trim_left" => text.trim_start_matches(is_trimmed),
                _ => text.trim_end_matches(is_trimmed),
            }
            .into()
        }
        _ => return None,
    })
}

/// Converts every element of a list, or returns `None` if one has the wrong type.
fn convert_items<'j, T>(
    value: &'j Json,
    convert: impl Fn(&'j Json) -> Option<T>,
) -> Option<Vec<T>> {
    value.as_array()?.iter().map(convert).collect()
}

/// Converts a number without a fractional part.
fn to_integer(value: &Json) -> Option<i64> {
    let number = value.as_f64().filter(|number| number.fract() == 0.0)?;
    Some(number as i64)
}

/// Checks that the values are sortable: all numbers or all strings.
fn check_sortable(values: &[Json]) -> Option<()> {
    let are = |is: fn(&Json) -> bool| values.iter().all(is);
    (are(Json::is_number) || are(Json::is_string)).then_some(())
}

fn compare_values(one: &Json, other: &Json) -> Ordering {
    super::compare_numbers(one, other).unwrap_or_else(|| one.as_str().cmp(&other.as_str()))
}
