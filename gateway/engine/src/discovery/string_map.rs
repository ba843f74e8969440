//! A compact string map. Maps with the same keys share one copy of them.

use std::{
    cmp::Ordering,
    collections::HashMap,
    fmt,
    hash::{Hash, Hasher},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use xxhash_rust::xxh64::xxh64;

/// Minimum size of the intern table before unused entries are removed.
const NAMES_MIN: usize = 1_024;

/// A string map sorted by key. Cheap to clone.
#[derive(Clone)]
pub struct StringMap(Arc<InternedMap>);

struct InternedMap {
    names: Arc<StringList>,
    values: StringList,
}

/// Concatenated strings and their end offsets.
#[derive(PartialEq, Eq, Hash)]
struct StringList {
    all: Box<str>,
    ends: Box<[u32]>,
}

/// The interned key lists, by hash.
static NAMES: Mutex<Option<NameInterner>> = Mutex::new(None);

#[derive(Default)]
struct NameInterner {
    lists: HashMap<u64, Weak<StringList>>,
    /// The size at which unused entries are next removed.
    limit: usize,
}

impl StringMap {
    /// Creates a map. If a key is repeated, the last value wins.
    pub fn new<N: AsRef<str>, V: AsRef<str>>(pairs: impl IntoIterator<Item = (N, V)>) -> Self {
        let pairs: Vec<(N, V)> = pairs.into_iter().collect();
        let borrowed = pairs
            .iter()
            .map(|(name, value)| (name.as_ref(), value.as_ref()));
        Self::from_unsorted(borrowed.collect())
    }

    fn from_unsorted(mut pairs: Vec<(&str, &str)>) -> Self {
        pairs.reverse();
        pairs.sort_by_key(|(name, _)| *name);
        pairs.dedup_by_key(|(name, _)| *name);
        let names = StringList::new(pairs.iter().map(|(name, _)| *name));
        let values = StringList::new(pairs.iter().map(|(_, value)| *value));
        Self(Arc::new(InternedMap {
            names: intern_keys(names),
            values,
        }))
    }

    /// The entries, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.names.iter().zip(self.0.values.iter())
    }

    /// The value of a key.
    pub fn get(&self, name: &str) -> Option<&str> {
        let names = &self.0.names;
        let mut from = 0;
        let mut to = names.ends.len();
        while from < to {
            let at = from.midpoint(to);
            match names.at(at).cmp(name) {
                Ordering::Less => from = at + 1,
                Ordering::Equal => return Some(self.0.values.at(at)),
                Ordering::Greater => to = at,
            }
        }
        None
    }

    /// The address of the shared allocation, which identifies the map while any clone exists.
    pub fn allocation_id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// The memory of the map, without the keys, which are usually shared.
    pub(super) fn memory_size(&self) -> usize {
        size_of::<InternedMap>() + self.0.values.all.len() + size_of_val(&*self.0.values.ends)
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.0.names.ends.len()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl StringList {
    fn new<'a>(texts: impl Iterator<Item = &'a str> + Clone) -> Self {
        let mut all = String::with_capacity(texts.clone().map(str::len).sum());
        let end = |text: &str| {
            all.push_str(text);
            // A map never reaches 4 GiB.
            u32::try_from(all.len()).unwrap_or(u32::MAX)
        };
        let ends = texts.map(end).collect();
        Self {
            all: all.into(),
            ends,
        }
    }

    fn at(&self, at: usize) -> &str {
        let begin = at.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.all[begin as usize..self.ends[at] as usize]
    }

    fn iter(&self) -> impl Iterator<Item = &str> {
        (0..self.ends.len()).map(|at| self.at(at))
    }
}

/// Interns a key list.
fn intern_keys(names: StringList) -> Arc<StringList> {
    let hash = xxh64(names.all.as_bytes(), names.ends.len() as u64);
    let mut known = NAMES.lock();
    let known = known.get_or_insert_default();
    if let Some(found) = known.lists.get(&hash).and_then(Weak::upgrade)
        && *found == names
    {
        return found;
    }
    if known.lists.len() >= known.limit {
        known.lists.retain(|_, list| list.strong_count() > 0);
        known.limit = NAMES_MIN.max(2 * known.lists.len());
    }
    let names = Arc::new(names);
    known.lists.insert(hash, Arc::downgrade(&names));
    names
}

impl PartialEq for StringMap {
    fn eq(&self, other: &Self) -> bool {
        let same_names =
            || Arc::ptr_eq(&self.0.names, &other.0.names) || self.0.names == other.0.names;
        Arc::ptr_eq(&self.0, &other.0) || (self.0.values == other.0.values && same_names())
    }
}

impl Eq for StringMap {}

impl Hash for StringMap {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.names.hash(state);
        self.0.values.hash(state);
    }
}

impl PartialOrd for StringMap {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for StringMap {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) {
            Ordering::Equal
        } else {
            self.iter().cmp(other.iter())
        }
    }
}

impl fmt::Debug for StringMap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_by_key() {
        let map = StringMap::new([("b", "2"), ("a", ""), ("ä", "3"), ("b", "last")]);
        let pairs: Vec<_> = map.iter().collect();
        assert_eq!(pairs, [("a", ""), ("b", "last"), ("ä", "3")]);
        for (name, value) in [
            ("a", Some("")),
            ("b", Some("last")),
            ("ä", Some("3")),
            ("", None),
            ("c", None),
        ] {
            assert_eq!(map.get(name), value, "{name}");
        }
        let none = StringMap::new::<&str, &str>([]);
        assert_eq!((none.len(), none.get("a")), (0, None));
        assert!(none < map && map == map.clone());
    }

    #[test]
    fn equal_keys_are_shared() {
        let [one, two] =
            ["1", "2"].map(|value| StringMap::new([("once a", value), ("once b", "")]));
        assert!(Arc::ptr_eq(&one.0.names, &two.0.names));
        assert!(one != two && one < two);
        // The same concatenation with different boundaries is a different key list.
        let other = StringMap::new([("once ", "1"), ("aonce b", "")]);
        assert_ne!(one, other);
    }
}
