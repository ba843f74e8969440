//! Attributes that entries share until one of them is modified.

use std::{
    fmt,
    ops::{Deref, DerefMut},
    sync::{Arc, LazyLock, OnceLock},
};

use crate::{Map, Value, field::find_field};

static EMPTY: LazyLock<Value> = LazyLock::new(|| Map::new().into());

/// Added fields are searched linearly.
const ADDED_FIELDS_MAX: usize = 32;

/// A copy-on-write JSON object. The lines of a file usually have the same attributes and resource,
/// which are then built and encoded once.
#[derive(Clone, Default)]
pub struct SharedMap {
    base: Option<Arc<Value>>,
    added: Option<Box<AddedFields>>,
}

/// Parsed fields that follow those of the base. Most are only encoded, so they are not hashed and
/// the base is not copied. No key occurs twice, or also in the base.
#[derive(Clone)]
struct AddedFields {
    fields: Vec<(String, Value)>,
    /// The whole object, once it has been borrowed.
    merged: OnceLock<Value>,
}

impl SharedMap {
    /// Whether both are unmodified clones of one map, which implies that they are equal.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        self.added.is_none() && other.added.is_none() && std::ptr::eq(self.base(), other.base())
    }

    /// Whether a modification of the base has to allocate a new map.
    pub(crate) fn is_shared(&self) -> bool {
        self.base
            .as_ref()
            .is_none_or(|map| Arc::strong_count(map) > 1)
    }

    /// The object without [`Self::added_fields`].
    pub(crate) fn base(&self) -> &Value {
        self.base
            .as_deref()
            .unwrap_or_else(|| LazyLock::force(&EMPTY))
    }

    pub(crate) fn clone_base(&self) -> Self {
        Self {
            base: self.base.clone(),
            added: None,
        }
    }

    pub(crate) fn added_fields(&self) -> &[(String, Value)] {
        self.added
            .as_ref()
            .map(|added| added.fields.as_slice())
            .unwrap_or_default()
    }

    /// Looks up a field without merging the added ones.
    pub(crate) fn field(&self, key: &str) -> Option<&Value> {
        let added = self.added_fields().iter().find(|(name, _)| name == key);
        added
            .map(|(_, value)| value)
            .or_else(|| find_field(self.base(), key))
    }

    /// Removes a field if it is one of the added ones.
    pub(crate) fn take_added(&mut self, key: &str) -> Option<Value> {
        let added = self.added.as_mut()?;
        let index = added.fields.iter().position(|(name, _)| name == key)?;
        added.merged = OnceLock::new();
        Some(added.fields.remove(index).1)
    }

    /// Like [`Self::insert_all`], but keeps new fields beside the base.
    pub(crate) fn add_fields(&mut self, fields: Vec<(String, Value)>) {
        let is_new = |index: usize| {
            let key = &fields[index].0;
            self.field(key).is_none() && fields[..index].iter().all(|(name, _)| name != key)
        };
        if self.added_fields().len() + fields.len() > ADDED_FIELDS_MAX
            || !(0..fields.len()).all(is_new)
        {
            return self.insert_all(fields.into_iter());
        }

        let merged = OnceLock::new();
        if let Some(added) = &mut self.added {
            added.fields.extend(fields);
            added.merged = merged;
        } else {
            self.added = Some(Box::new(AddedFields { fields, merged }));
        }
    }

    /// Moves the added fields into the base. Borrowing the whole object would otherwise copy them.
    pub(crate) fn merge_added(&mut self) {
        if let Some(added) = self.added.take() {
            self.insert_all(added.fields.into_iter());
        }
    }

    /// Inserts or replaces fields.
    pub(crate) fn insert_all(&mut self, fields: impl ExactSizeIterator<Item = (String, Value)>) {
        self.merge_added();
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
        Self {
            base: Some(Arc::new(Value::Object(map))),
            added: None,
        }
    }
}

impl Deref for SharedMap {
    type Target = Value;

    fn deref(&self) -> &Value {
        let Some(added) = &self.added else {
            return self.base();
        };
        added.merged.get_or_init(|| {
            let mut map = self.base().as_object().cloned().unwrap_or_default();
            map.extend(added.fields.iter().cloned());
            map.into()
        })
    }
}

impl DerefMut for SharedMap {
    fn deref_mut(&mut self) -> &mut Value {
        self.merge_added();
        let map = self
            .base
            .get_or_insert_with(|| Arc::new(Value::Object(Map::new())));
        Arc::make_mut(map)
    }
}

impl PartialEq for SharedMap {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl fmt::Debug for SharedMap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, formatter)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::{EntryField, LogEntry, encode::encode_record};

    proptest! {
        #[test]
        fn added_fields_behave_like_inserted_ones(
            steps in vec((vec(("[a-h]", 0..9i64), 0..4), "[a-h]"), 1..5),
        ) {
            let mut actual = LogEntry::new("line", 0, (0, 0));
            actual.set_attribute("a", true);
            let mut expected = actual.clone();

            for (fields, key) in steps {
                let fields = fields.into_iter().map(|(name, value)| (name, Value::from(value)));
                actual.attributes.add_fields(fields.clone().collect());
                expected.attributes.insert_all(fields);
                prop_assert_eq!(encode_record(&actual), encode_record(&expected));
                prop_assert_eq!(&actual, &expected);

                let field = EntryField::attribute(&key);
                prop_assert_eq!(field.get(&actual), field.get(&expected));
                prop_assert_eq!(field.take(&mut actual), field.take(&mut expected));
                prop_assert_eq!(&actual, &expected);
            }
        }
    }
}
