//! Access to an event's fields by dotted path. A key that contains the dots takes precedence.

use super::{DEPTH_MAX, Event};
use crate::Value;

pub(super) fn get<'e>(event: &'e Event, path: &str) -> Option<&'e Value> {
    event.get(path).or_else(|| {
        let (first, rest) = path.split_once('.')?;
        get(event.get(first)?.as_object()?, rest)
    })
}

pub(super) fn remove(event: &mut Event, path: &str) -> Option<Value> {
    event.shift_remove(path).or_else(|| {
        let (first, rest) = path.split_once('.')?;
        remove(event.get_mut(first)?.as_object_mut()?, rest)
    })
}

/// Sets a field. Returns `false` if one of its parents is not a map, or the path is too deep.
pub(super) fn put(event: &mut Event, path: &str, value: Value) -> bool {
    // A container's hints can supply the path, and deep nesting overflows the stack.
    if path.split('.').nth(DEPTH_MAX).is_some() {
        return false;
    }
    match path.split_once('.').filter(|_| !event.contains_key(path)) {
        Some((first, rest)) => {
            let parent = event.entry(first).or_insert_with(|| Event::new().into());
            parent
                .as_object_mut()
                .is_some_and(|parent| put(parent, rest, value))
        }
        None => {
            event.insert(path.to_owned(), value);
            true
        }
    }
}

/// Merges maps at all levels. As in Filebeat, a map replaces a scalar even without `overwrites`.
pub(super) fn merge(event: &mut Event, fields: Event, overwrites: bool) {
    for (key, value) in fields {
        match (event.get_mut(&key), value) {
            (Some(Value::Object(old)), Value::Object(new)) => merge(old, new, overwrites),
            (Some(_), value) if !overwrites && !value.is_object() => {}
            (_, value) => drop(event.insert(key, value)),
        }
    }
}

/// Appends to the list at `path`, unless the field has another type.
pub(super) fn append(event: &mut Event, path: &str, values: &[Value]) {
    let list = match get(event, path) {
        None => values.to_vec(),
        Some(Value::Array(list)) => [list.as_slice(), values].concat(),
        Some(_) => return,
    };
    put(event, path, list.into());
}

/// Adds `fields` to `expanded`, with dotted keys as nested maps. Returns `None` on a conflict.
pub(super) fn expand(fields: &Event, expanded: &mut Event, depth: usize) -> Option<()> {
    for (key, value) in fields {
        let depth = depth + key.split('.').count();
        if depth > DEPTH_MAX {
            return None;
        }
        let mut parent = &mut *expanded;
        let mut names = key.split('.');
        let leaf = if value.is_object() {
            None
        } else {
            names.next_back()
        };
        for name in names {
            parent = parent
                .entry(name)
                .or_insert_with(|| Event::new().into())
                .as_object_mut()?;
        }
        match leaf {
            Some(name) if parent.contains_key(name) => return None,
            Some(name) => drop(parent.insert(name.to_owned(), value.clone())),
            None => expand(value.as_object()?, parent, depth)?,
        }
    }
    Some(())
}

/// Returns the values that are not maps, with their paths.
pub(super) fn flatten(map: &Event) -> Vec<(String, &Value)> {
    let mut leaves = Vec::new();
    for (key, value) in map {
        match value {
            Value::Object(inner) => {
                let inner = flatten(inner).into_iter();
                leaves.extend(inner.map(|(path, leaf)| (format!("{key}.{path}"), leaf)));
            }
            leaf => leaves.push((key.clone(), leaf)),
        }
    }
    leaves
}
