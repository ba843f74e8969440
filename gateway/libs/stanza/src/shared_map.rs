//! Attributes that entries share until one of them is modified.

use std::{
    ops::{Deref, DerefMut},
    sync::{Arc, LazyLock},
};

use crate::{Map, Value};

static EMPTY: LazyLock<Value> = LazyLock::new(|| Map::new().into());

/// A copy-on-write JSON object. The lines of a file usually have the same attributes and resource,
/// which are then built and encoded once.
#[derive(Clone, Debug, Default)]
pub struct SharedMap(Option<Arc<Value>>);

impl SharedMap {
    /// Whether both are unmodified clones of one map, which implies that they are equal.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        self.0.as_ref().map(Arc::as_ptr) == other.0.as_ref().map(Arc::as_ptr)
    }

    /// Whether a modification has to allocate a new map.
    pub(crate) fn is_shared(&self) -> bool {
        self.0.as_ref().is_none_or(|map| Arc::strong_count(map) > 1)
    }

    /// Inserts or replaces fields.
    pub(crate) fn insert_all(&mut self, fields: impl ExactSizeIterator<Item = (String, Value)>) {
        if self.is_shared()
            && let Some(shared) = self.as_object()
        {
            let mut copy = Map::with_capacity(shared.len() + fields.len());
            copy.extend(
                shared
                    .iter()
                    .map(|(key, value)| (key.clone(), value.clone())),
            );
            *self = copy.into();
        }

        if let Some(map) = self.as_object_mut() {
            map.extend(fields);
        }
    }
}

impl From<Map<String, Value>> for SharedMap {
    fn from(map: Map<String, Value>) -> Self {
        Self(Some(Arc::new(Value::Object(map))))
    }
}

impl Deref for SharedMap {
    type Target = Value;

    #[inline]
    fn deref(&self) -> &Value {
        self.0.as_deref().unwrap_or_else(|| LazyLock::force(&EMPTY))
    }
}

impl DerefMut for SharedMap {
    fn deref_mut(&mut self) -> &mut Value {
        let map = self
            .0
            .get_or_insert_with(|| Arc::new(Value::Object(Map::new())));
        Arc::make_mut(map)
    }
}

impl PartialEq for SharedMap {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}
