//! Caches the results of regular expressions by input value.
//!
//! Each thread has one cache for all rules. It needs no lock, and its size does not depend on the
//! number of components, targets or series.

use std::{
    cell::RefCell,
    hash::BuildHasher,
    ops::Range,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
};

use hashbrown::{DefaultHashBuilder, HashTable};

use super::pattern::GroupSpan;

/// A cache is cleared when its contents exceed this size. With spare capacity, it allocates about
/// twice as much.
const CONTENT_BYTES_MAX: usize = 512 << 10;

/// Longer values are not cached, because each would displace many others.
const VALUE_BYTES_MAX: usize = 4 << 10;

static NEXT_ID: AtomicU64 = AtomicU64::new(0);
static ENTRIES: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static CACHE: RefCell<MatchCache> = RefCell::default();
}

/// The number of regular expression results that the process has cached.
pub fn cached_results() -> usize {
    ENTRIES.load(Ordering::Relaxed)
}

/// Identifies one search function in the cache.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct SearchId(u64);

impl SearchId {
    pub(super) fn unique() -> Self {
        Self(NEXT_ID.fetch_add(1, Ordering::Relaxed))
    }
}

/// Returns whether `value` matches, and sets `groups`. Calls `search` only on a cache miss.
#[inline]
pub(super) fn cached_search(
    id: SearchId,
    value: &[u8],
    groups: &mut Vec<GroupSpan>,
    search: impl FnOnce(&mut Vec<GroupSpan>) -> bool,
) -> bool {
    groups.clear();
    if value.len() > VALUE_BYTES_MAX {
        return search(groups);
    }
    CACHE.with_borrow_mut(|cache| {
        if let Some(entry) = cache.find(id, value) {
            groups.extend_from_slice(slice(&cache.groups, &entry.groups));
            return entry.is_match;
        }
        let is_match = search(groups);
        cache.insert(id, value, is_match, groups);
        is_match
    })
}

/// Entries refer to shared buffers, so that a label whose values never repeat causes few allocations.
#[derive(Default)]
struct MatchCache {
    hasher: DefaultHashBuilder,
    entries: HashTable<CachedMatch>,
    values: Vec<u8>,
    groups: Vec<GroupSpan>,
}

struct CachedMatch {
    id: SearchId,
    value: Range<u32>,
    groups: Range<u32>,
    is_match: bool,
}

impl MatchCache {
    #[inline]
    fn find(&self, id: SearchId, value: &[u8]) -> Option<&CachedMatch> {
        self.entries
            .find(self.hasher.hash_one((id, value)), |entry| {
                entry.id == id && slice(&self.values, &entry.value) == value
            })
    }

    fn insert(&mut self, id: SearchId, value: &[u8], is_match: bool, groups: &[GroupSpan]) {
        if self.content_bytes() > CONTENT_BYTES_MAX {
            *self = Self::default();
        }
        let entry = CachedMatch {
            id,
            value: append(&mut self.values, value),
            groups: append(&mut self.groups, groups),
            is_match,
        };
        let (hasher, values) = (&self.hasher, &self.values);
        let hash = |entry: &CachedMatch| hasher.hash_one((entry.id, slice(values, &entry.value)));
        self.entries.insert_unique(hash(&entry), entry, hash);
        ENTRIES.fetch_add(1, Ordering::Relaxed);
    }

    fn content_bytes(&self) -> usize {
        self.entries.len() * size_of::<CachedMatch>()
            + self.values.len()
            + size_of_val(self.groups.as_slice())
    }
}

impl Drop for MatchCache {
    fn drop(&mut self) {
        ENTRIES.fetch_sub(self.entries.len(), Ordering::Relaxed);
    }
}

fn append<T: Copy>(buffer: &mut Vec<T>, items: &[T]) -> Range<u32> {
    let start = buffer.len() as u32;
    buffer.extend_from_slice(items);
    start..buffer.len() as u32
}

fn slice<'a, T>(buffer: &'a [T], range: &Range<u32>) -> &'a [T] {
    &buffer[range.start as usize..range.end as usize]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_stay_correct_and_bounded_with_unique_values() {
        let ids = [(SearchId::unique(), true), (SearchId::unique(), false)];
        let mut groups = Vec::new();
        for number in 0..20_000_u32 {
            let value = number.to_string().repeat(1 + number as usize / 2000);
            for (id, is_match) in ids {
                cached_search(id, value.as_bytes(), &mut groups, |groups| {
                    groups.push(Some((0, number)));
                    is_match
                });
                let cached = cached_search(id, value.as_bytes(), &mut groups, |_| panic!("miss"));
                assert_eq!(cached, is_match);
                assert_eq!(groups, [Some((0, number))]);
            }
            let allocated = CACHE.with_borrow(|cache| {
                cache.entries.allocation_size()
                    + cache.values.capacity()
                    + cache.groups.capacity() * size_of::<GroupSpan>()
            });
            assert!(allocated < 3 * CONTENT_BYTES_MAX, "{allocated}");
        }
    }
}
