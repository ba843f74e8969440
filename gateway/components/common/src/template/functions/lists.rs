//! List, map and default-value functions.

use super::{ANY, Given, MADE_BYTES_MAX, Made, Row, count, text, within};
use crate::template::value::{Datum, Map};

fn is_empty(value: &Datum) -> bool {
    // Emptiness and falsiness only differ for dates and versions, which are never empty.
    !value.is_true()
}

fn first_true(given: Given<'_>) -> Datum {
    let found = given.iter().find(|value| !is_empty(value));
    found.cloned().unwrap_or(Datum::Missing)
}

fn boolean(is_true: bool) -> Made {
    Ok(Datum::Bool(is_true))
}

/// Converts a list, or a single value, to strings, skipping nil.
pub(super) fn texts(value: &Datum) -> Vec<String> {
    let is_there = |value: &&Datum| !matches!(value, Datum::Missing);
    match value.items() {
        Ok(items) => items.iter().filter(is_there).map(Datum::shown).collect(),
        Err(_) => Some(value)
            .filter(is_there)
            .map(Datum::shown)
            .into_iter()
            .collect(),
    }
}

fn join(given: Given<'_>) -> Made {
    text(texts(&given[1]).join(given[0].text()?))
}

fn sorted(given: Given<'_>) -> Made {
    let mut texts = texts(&given[0]);
    texts.sort();
    Ok(Datum::texts(texts))
}

/// Builds a list from the items of the first argument.
fn made(given: Given<'_>, of: impl FnOnce(&[Datum]) -> Vec<Datum>) -> Made {
    Datum::list(of(given[0].items()?))
}

fn unique(items: &[Datum]) -> Vec<Datum> {
    let mut kept: Vec<Datum> = Vec::new();
    for item in items {
        if !kept.contains(item) {
            kept.push(item.clone());
        }
    }
    kept
}

fn slice(given: Given<'_>) -> Made {
    let items = given[0].items()?;
    if items.is_empty() {
        return Ok(Datum::Missing);
    }
    let at = |place: Option<&Datum>, missing: usize| match place {
        None => Some(missing),
        Some(place) => usize::try_from(place.to_int()).ok(),
    };
    let range = at(given.get(1), 0).zip(at(given.get(2), items.len()));
    let part = range.and_then(|(start, end)| items.get(start..end));
    Datum::list(part.ok_or("slice bounds out of range")?.to_vec())
}

fn chunk(given: Given<'_>) -> Made {
    let size = count(&given[0])?;
    if size == 0 {
        return Err("the size must be greater than 0".to_owned());
    }
    let parts = given[1].items()?.chunks(size);
    let parts: Result<Vec<_>, _> = parts.map(|part| Datum::list(part.to_vec())).collect();
    Datum::list(parts?)
}

fn concat(given: Given<'_>) -> Made {
    let mut all = Vec::new();
    for list in given {
        all.extend_from_slice(list.items()?);
    }
    Datum::list(all)
}

fn dict(given: Given<'_>) -> Made {
    let pairs = given.chunks(2);
    Datum::map(pairs.map(|pair| {
        let value = pair.get(1).cloned();
        (pair[0].shown(), value.unwrap_or(Datum::Text(String::new())))
    }))
}

fn get(given: Given<'_>) -> Made {
    let found = given[0].members()?.get(given[1].text()?);
    Ok(found.unwrap_or(Datum::Text(String::new())))
}

fn set(given: Given<'_>) -> Made {
    given[0]
        .members()?
        .set(given[1].text()?.to_owned(), given[2].clone())?;
    Ok(given[0].clone())
}

fn unset(given: Given<'_>) -> Made {
    given[0].members()?.unset(given[1].text()?);
    Ok(given[0].clone())
}

fn pluck(given: Given<'_>) -> Made {
    let name = given[0].text()?;
    let mut found = Vec::new();
    for map in &given[1..] {
        found.extend(map.members()?.get(name));
    }
    Datum::list(found)
}

fn keys(given: Given<'_>) -> Made {
    let mut names = Vec::new();
    for map in given {
        names.extend(map.members()?.all().into_iter().map(|(name, _)| name));
    }
    Ok(Datum::texts(names))
}

/// Implements `pick` (`named`) and `omit`.
fn chosen(given: Given<'_>, named: bool) -> Made {
    let names: Result<Vec<&str>, String> = given[1..].iter().map(Datum::text).collect();
    let names = names?;
    let mut members = given[0].members()?.all();
    members.retain(|(name, _)| names.contains(&name.as_str()) == named);
    Datum::map(members)
}

/// Recursively merges maps into the first. Existing non-empty values are kept unless `overwrites`
/// is set.
fn merge(given: Given<'_>, overwrites: bool) -> Made {
    fn into(map: &Map, other: &Map, overwrites: bool) -> Result<(), String> {
        for (name, value) in other.all() {
            let present = map.get(&name);
            if let (Some(Datum::Map(present)), Datum::Map(other)) = (&present, &value) {
                into(present, other, overwrites)?;
                map.set(name, Datum::Map(present.clone()))?;
            } else if present
                .is_none_or(|present| is_empty(&present) || (overwrites && !is_empty(&value)))
            {
                map.set(name, value)?;
            }
        }
        Ok(())
    }
    let map = given[0].members()?;
    for other in &given[1..] {
        into(map, other.members()?, overwrites)?;
    }
    Ok(given[0].clone())
}

fn dig(given: Given<'_>) -> Made {
    let [names @ .., missing, map] = given else {
        return Err("needs at least three arguments".to_owned());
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
fn steps(from: i64, to: i64, step: i64) -> Result<Vec<i64>, String> {
    if step == 0 || (to < from) != (step < 0) {
        return Ok(Vec::new());
    }
    let numbers = from.abs_diff(to).div_ceil(step.unsigned_abs());
    within(
        usize::try_from(numbers)
            .unwrap_or(MADE_BYTES_MAX)
            .saturating_mul(size_of::<Datum>()),
    )?;
    Ok((0..)
        .map(|at| from + at * step)
        .take(usize::try_from(numbers).unwrap_or(0))
        .collect())
}

fn until(given: Given<'_>) -> Made {
    let end = given[0].int()?;
    steps(0, end, if end < 0 { -1 } else { 1 }).map(Datum::ints)
}

fn seq(given: Given<'_>) -> Made {
    let numbers: Result<Vec<i64>, String> = given.iter().map(Datum::int).collect();
    let (from, step, to) = match numbers?.as_slice() {
        [to] => (1, None, *to),
        [from, to] => (*from, None, *to),
        [from, step, to] => (*from, Some(*step), *to),
        _ => return text(""),
    };
    let one = if to < from { -1 } else { 1 };
    let numbers = steps(from, to.saturating_add(one), step.unwrap_or(one))?;
    let numbers: Vec<String> = numbers.iter().map(ToString::to_string).collect();
    text(numbers.join(" "))
}

/// The `must*` variants differ only in how they fail in Go, so they share an implementation.
#[rustfmt::skip]
pub(super) const TABLE: &[Row] = &[
    ("list", 0, ANY, |given| Datum::list(given.to_vec())),
    ("tuple", 0, ANY, |given| Datum::list(given.to_vec())),
    ("first", 1, 1, |given| Ok(given[0].items()?.first().cloned().unwrap_or(Datum::Missing))),
    ("mustFirst", 1, 1, |given| Ok(given[0].items()?.first().cloned().unwrap_or(Datum::Missing))),
    ("last", 1, 1, |given| Ok(given[0].items()?.last().cloned().unwrap_or(Datum::Missing))),
    ("mustLast", 1, 1, |given| Ok(given[0].items()?.last().cloned().unwrap_or(Datum::Missing))),
    ("rest", 1, 1, |given| made(given, |items| items.iter().skip(1).cloned().collect())),
    ("mustRest", 1, 1, |given| made(given, |items| items.iter().skip(1).cloned().collect())),
    ("initial", 1, 1, |given| made(given, |items| items[..items.len().saturating_sub(1)].to_vec())),
    ("mustInitial", 1, 1, |given| made(given, |items| items[..items.len().saturating_sub(1)].to_vec())),
    ("append", 2, 2, |given| made(given, |items| [items, &given[1..]].concat())),
    ("mustAppend", 2, 2, |given| made(given, |items| [items, &given[1..]].concat())),
    ("push", 2, 2, |given| made(given, |items| [items, &given[1..]].concat())),
    ("mustPush", 2, 2, |given| made(given, |items| [items, &given[1..]].concat())),
    ("prepend", 2, 2, |given| made(given, |items| [&given[1..], items].concat())),
    ("mustPrepend", 2, 2, |given| made(given, |items| [&given[1..], items].concat())),
    ("reverse", 1, 1, |given| made(given, |items| items.iter().rev().cloned().collect())),
    ("mustReverse", 1, 1, |given| made(given, |items| items.iter().rev().cloned().collect())),
    ("uniq", 1, 1, |given| made(given, unique)),
    ("mustUniq", 1, 1, |given| made(given, unique)),
    ("compact", 1, 1, |given| made(given, |items| items.iter().filter(|item| !is_empty(item)).cloned().collect())),
    ("mustCompact", 1, 1, |given| made(given, |items| items.iter().filter(|item| !is_empty(item)).cloned().collect())),
    ("without", 1, ANY, |given| {
        made(given, |items| items.iter().filter(|item| !given[1..].contains(item)).cloned().collect())
    }),
    ("mustWithout", 1, ANY, |given| {
        made(given, |items| items.iter().filter(|item| !given[1..].contains(item)).cloned().collect())
    }),
    ("has", 2, 2, |given| match &given[1] {
        Datum::Missing => boolean(false),
        list => boolean(list.items()?.contains(&given[0])),
    }),
    ("mustHas", 2, 2, |given| match &given[1] {
        Datum::Missing => boolean(false),
        list => boolean(list.items()?.contains(&given[0])),
    }),
    ("slice", 1, 3, slice),
    ("mustSlice", 1, 3, slice),
    ("chunk", 2, 2, chunk),
    ("mustChunk", 2, 2, chunk),
    ("concat", 0, ANY, concat),
    ("join", 2, 2, join),
    ("sortAlpha", 1, 1, sorted),
    ("toStrings", 1, 1, |given| Ok(Datum::texts(texts(&given[0])))),
    ("until", 1, 1, until),
    ("untilStep", 3, 3, |given| {
        steps(given[0].int()?, given[1].int()?, given[2].int()?).map(Datum::ints)
    }),
    ("seq", 0, ANY, seq),
    ("dict", 0, ANY, dict),
    ("get", 2, 2, get),
    ("set", 3, 3, set),
    ("unset", 2, 2, unset),
    ("hasKey", 2, 2, |given| boolean(given[0].members()?.get(given[1].text()?).is_some())),
    ("pluck", 1, ANY, pluck),
    ("keys", 0, ANY, keys),
    ("values", 1, 1, |given| Datum::list(given[0].members()?.all().into_iter().map(|(_, value)| value))),
    ("pick", 1, ANY, |given| chosen(given, true)),
    ("omit", 1, ANY, |given| chosen(given, false)),
    ("merge", 1, ANY, |given| merge(given, false)),
    ("mustMerge", 1, ANY, |given| merge(given, false)),
    ("mergeOverwrite", 1, ANY, |given| merge(given, true)),
    ("mustMergeOverwrite", 1, ANY, |given| merge(given, true)),
    ("dig", 3, ANY, dig),
    ("deepCopy", 1, 1, |given| Ok(copied(&given[0]))),
    ("mustDeepCopy", 1, 1, |given| Ok(copied(&given[0]))),
    ("default", 1, 2, |given| {
        let value = given.get(1).filter(|value| !is_empty(value));
        Ok(value.unwrap_or(&given[0]).clone())
    }),
    ("empty", 1, 1, |given| boolean(is_empty(&given[0]))),
    ("coalesce", 0, ANY, |given| Ok(first_true(given))),
    ("all", 0, ANY, |given| boolean(!given.iter().any(is_empty))),
    ("any", 0, ANY, |given| boolean(!given.iter().all(is_empty))),
    ("ternary", 3, 3, |given| match &given[2] {
        Datum::Bool(is_true) => Ok(given[usize::from(!is_true)].clone()),
        other => Err(format!("expected bool; got {}", other.type_name())),
    }),
    ("typeOf", 1, 1, |given| text(given[0].type_name())),
    ("typeIs", 2, 2, |given| boolean(given[0].text()? == given[1].type_name())),
    ("typeIsLike", 2, 2, |given| {
        let (wanted, found) = (given[0].text()?, given[1].type_name());
        boolean(wanted == found || found.strip_prefix('*') == Some(wanted))
    }),
    ("kindOf", 1, 1, |given| text(given[0].kind())),
    ("kindIs", 2, 2, |given| boolean(given[0].text()? == given[1].kind())),
    ("deepEqual", 2, 2, |given| boolean(given[0] == given[1])),
];

/// Returns a deep copy that `set` can change independently.
fn copied(value: &Datum) -> Datum {
    match value {
        Datum::Map(map) => Datum::Map(map.copied()),
        other => other.clone(),
    }
}
