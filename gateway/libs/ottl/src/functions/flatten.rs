//! The `flatten` editor, which flattens nested maps.

use std::collections::HashMap;

use super::editors::{inputs, target};
use super::{OttlFunction, ParameterKind, editor, literal_argument, optional, required};
use crate::error::CheckError;
use crate::item_memory::{ELEMENT_BYTES, ItemMemory};
use crate::value::{MapBuilder, OrderedMap};
use crate::{EvalError, Value};

pub(super) const TABLE: &[OttlFunction] = &[editor(
    "flatten",
    &[
        required("target", ParameterKind::Path),
        optional("prefix", ParameterKind::WrittenText),
        optional("depth", ParameterKind::WrittenInt),
        optional("resolve_conflicts", ParameterKind::WrittenBool),
    ],
    |arguments, context| {
        let target = target(arguments)?;
        let OrderedMap(entries) = target.map(context)?;
        let inputs = inputs(arguments, context);
        let prefix = inputs.text_or(1, "")?.into_owned();
        let mut flat = Flattener {
            memory: inputs.memory(),
            map: MapBuilder::default(),
            seen: HashMap::new(),
            depth_max: inputs.int_or(2, i64::MAX)?,
            keeps_all: inputs.bool_or(3, false)?,
        };
        for (key, value) in entries {
            let key = join_keys(&prefix, &key);
            flat.add(key, value, 0)?;
        }
        let map = flat.map;
        target.set(context, &map.into())
    },
)
.checked(|arguments, _| match literal_argument(arguments, 2) {
    Some(Value::Int(depth)) if *depth < 1 => Err(CheckError::invalid(format!(
        "invalid depth '{depth}' for flatten function, must be greater than 0"
    ))),
    _ => Ok(()),
})];

fn join_keys(prefix: &str, key: &str) -> String {
    match prefix {
        "" => key.to_owned(),
        prefix => format!("{prefix}.{key}"),
    }
}

struct Flattener<'m> {
    memory: &'m ItemMemory,
    map: MapBuilder<'static>,
    /// Number of conflicts per key.
    seen: HashMap<String, usize>,
    depth_max: i64,
    /// Whether a conflicting key gets a numeric suffix instead of overwriting the earlier value.
    keeps_all: bool,
}

impl Flattener<'_> {
    fn add(&mut self, key: String, value: Value<'static>, depth: i64) -> Result<(), EvalError> {
        // Each child copies the key, which the map then indexes and encodes.
        let children = match &value {
            Value::Map(OrderedMap(entries)) if depth < self.depth_max => entries.len(),
            Value::List(values) if depth < self.depth_max => values.len(),
            _ => 0,
        };
        self.memory
            .charge(children * (ELEMENT_BYTES + 6 * key.len()))?;

        match value {
            Value::Map(OrderedMap(entries)) if depth < self.depth_max => {
                for (inner, value) in entries {
                    self.add(join_keys(&key, &inner), value, depth + 1)?;
                }
            }
            Value::List(values) if depth < self.depth_max => {
                for (index, value) in values.into_iter().enumerate() {
                    let has_parts = matches!(value, Value::Map(_) | Value::List(_));
                    let numbered = format!("{key}.{index}");
                    if has_parts && depth + 1 < self.depth_max {
                        self.add(numbered, value, depth + 1)?;
                    } else if self.keeps_all {
                        self.insert(key.clone(), value);
                    } else {
                        self.insert(numbered, value);
                    }
                }
            }
            value => self.insert(key, value),
        }
        Ok(())
    }

    fn insert(&mut self, key: String, value: Value<'static>) {
        if !self.keeps_all || self.map.get(&key).is_none() {
            if self.keeps_all {
                self.seen.insert(key.clone(), 0);
            }
            return self.map.set(key, value);
        }
        let count = self.seen.entry(key.clone()).or_default();
        let numbered = format!("{key}.{count}");
        *count += 1;
        self.map.set(numbered, value);
    }
}
