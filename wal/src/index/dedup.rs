//! A window of recent request keys, which detects requests that a client retries.
//!
//! A client that missed the response sends its request again. A request's key is written in the
//! same batch as its records, so both or neither are durable, and the window survives a crash. The
//! keys of a group are one metadata entry, keyed by the group's first sequence, so entries are in
//! time order and old ones are deleted as one range.
//!
//! Commits without a key need no entry and no lookup.

use std::collections::{HashSet, VecDeque};
use std::time::SystemTime;

use crate::format::record::to_millis;
use crate::options::Options;
use crate::store::RocksStore;

/// Identifies a request: equal for its retries, and different for any other request. A 128-bit hash
/// of the tenant and body is sufficient, because the chance of a collision among a million keys is
/// below 10^-26.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestKey(pub u128);

/// The outcome of a commit with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Committed {
    /// The records were appended and are durable.
    Appended,
    /// A commit with this key is already durable, so nothing was appended.
    Duplicate,
}

/// Expired keys are deleted from disk once they reach one part in this many of the window.
const STALE_PART: usize = 8;

/// Minimum keys per deletion, because every range tombstone slows down reading the metadata.
const STALE_KEYS_MIN: usize = 1024;

/// The keys of one group.
#[derive(Debug)]
struct GroupKeys {
    /// The first sequence of the group.
    sequence: u64,
    at_ms: u64,
    keys: Box<[u128]>,
}

/// The window of request keys, owned by the writer.
#[derive(Debug, Default)]
pub(crate) struct Deduplicator {
    keys: HashSet<u128>,
    written: VecDeque<GroupKeys>,
    keys_max: usize,
    age_ms: u64,
    /// The number of expired keys that are still on disk.
    stale: usize,
    /// The first group that has not expired.
    from: u64,
}

impl Deduplicator {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            keys_max: options.request_keys_max,
            age_ms: options.request_age.as_millis() as u64,
            ..Self::default()
        }
    }

    /// Loads the window from a store. A failure only causes a few duplicates, so it does not
    /// prevent opening the WAL.
    pub(crate) fn of(store: &RocksStore, options: &Options) -> Self {
        let mut once = Self::new(options);
        match store.request_keys() {
            Ok(keys) => once.restore(&keys, to_millis(SystemTime::now())),
            Err(error) => tracing::warn!(
                reason = error.message,
                "failed to load request keys; retries of requests from before the restart are \
                 not deduplicated"
            ),
        }
        once
    }

    /// Restores the window from entries sorted by first sequence. They are read newest first, so
    /// that a key that expired and was added again has its newer time.
    pub(crate) fn restore(&mut self, notes: &[(u64, Vec<u8>)], now_ms: u64) {
        for (sequence, note) in notes.iter().rev() {
            let Some((at_ms, mut keys)) = decode(note) else {
                // This only causes a few duplicates.
                tracing::warn!(sequence, "failed to decode the request keys of a group");
                continue;
            };
            let old = now_ms.saturating_sub(at_ms) > self.age_ms;
            if old || self.keys.len() + keys.len() > self.keys_max {
                (self.stale, self.from) = (STALE_KEYS_MIN.max(self.keys_max), sequence + 1);
                return;
            }
            keys.retain(|key| self.keys.insert(*key));
            self.written.push_front(GroupKeys {
                sequence: *sequence,
                at_ms,
                keys: keys.into(),
            });
        }
    }

    /// Whether a key is in the window or in the group being built.
    pub(crate) fn knows(&self, key: RequestKey) -> bool {
        self.keys.contains(&key.0)
    }

    /// Adds a key for the group being built.
    pub(crate) fn enter(&mut self, key: Option<RequestKey>) {
        self.keys.extend(key.map(|key| key.0));
    }

    /// Removes the keys of a group that was not written.
    pub(crate) fn take_back(&mut self, keys: &[u128]) {
        for key in keys {
            self.keys.remove(key);
        }
    }

    /// Records that a group with these keys is durable.
    pub(crate) fn publish(&mut self, sequence: u64, at_ms: u64, keys: Vec<u128>) {
        if keys.is_empty() {
            return;
        }
        self.written.push_back(GroupKeys {
            sequence,
            at_ms,
            keys: keys.into(),
        });
    }

    /// Expires keys beyond the age and count limits.
    pub(crate) fn forget(&mut self, now_ms: u64) {
        while let Some(first) = self.written.front() {
            let old = now_ms.saturating_sub(first.at_ms) > self.age_ms;
            if !old && self.keys.len() <= self.keys_max {
                return;
            }
            self.stale += first.keys.len();
            self.from = first.sequence + 1;
            for key in &first.keys {
                self.keys.remove(key);
            }
            self.written.pop_front();
        }
    }

    /// The sequence below which entries should be deleted from disk, once there are enough of them.
    pub(crate) fn due(&mut self) -> Option<u64> {
        let enough = (self.keys_max / STALE_PART).max(STALE_KEYS_MIN);
        if self.stale < enough && !(self.stale > 0 && self.written.is_empty()) {
            return None;
        }
        self.stale = 0;
        Some(self.from)
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Approximate memory use. Each key is in the set and in its group's list.
    pub(crate) fn memory(&self) -> usize {
        self.keys.capacity() * 17 + self.keys.len() * 16 + self.written.len() * 32
    }
}

/// Encodes a group's time and keys, little endian.
pub(crate) fn encode(at_ms: u64, keys: &[u128]) -> Vec<u8> {
    let mut note = Vec::with_capacity(8 + keys.len() * 16);
    note.extend_from_slice(&at_ms.to_le_bytes());
    for key in keys {
        note.extend_from_slice(&key.to_le_bytes());
    }
    note
}

fn decode(note: &[u8]) -> Option<(u64, Vec<u128>)> {
    let (at_ms, keys) = note.split_first_chunk::<8>()?;
    let (keys, rest) = keys.as_chunks::<16>();
    let keys = keys.iter().map(|key| u128::from_le_bytes(*key)).collect();
    rest.is_empty()
        .then_some((u64::from_le_bytes(*at_ms), keys))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(keys_max: usize, age_ms: u64) -> Deduplicator {
        Deduplicator {
            keys_max,
            age_ms,
            ..Deduplicator::default()
        }
    }

    fn add(once: &mut Deduplicator, sequence: u64, at_ms: u64, keys: &[u128]) {
        for key in keys {
            assert!(!once.knows(RequestKey(*key)));
            once.enter(Some(RequestKey(*key)));
        }
        once.publish(sequence, at_ms, keys.to_vec());
        once.forget(at_ms);
    }

    #[test]
    fn the_window_is_bounded_by_age_and_by_count() {
        let mut once = window(4, 100);
        add(&mut once, 1, 10, &[1, 2]);
        add(&mut once, 5, 20, &[3, 4]);
        assert!(once.knows(RequestKey(1)));
        add(&mut once, 9, 30, &[5]);
        assert_eq!(once.len(), 3, "the oldest group is evicted");
        assert!(!once.knows(RequestKey(1)), "it has expired");
        once.enter(Some(RequestKey(1)));
        once.take_back(&[1]);
        assert!(!once.knows(RequestKey(1)));
        once.forget(130);
        assert!(!once.knows(RequestKey(3)), "older than 100 ms");
        assert!(once.knows(RequestKey(5)), "exactly 100 ms old");
    }

    #[test]
    fn expired_keys_are_deleted_in_batches() {
        let mut once = window(20_000, 100);
        add(&mut once, 1, 0, &(0..2000).collect::<Vec<_>>());
        add(&mut once, 7, 50, &(2000..4000).collect::<Vec<_>>());
        assert_eq!(once.due(), None);
        once.forget(101);
        assert_eq!(once.due(), None, "2000 of 20000 keys are too few");
        once.forget(500);
        assert_eq!(once.due(), Some(8));
        assert_eq!(once.due(), None);
        assert_eq!((once.len(), once.written.len()), (0, 0));
    }

    #[test]
    fn entry_round_trips_and_truncation_is_detected() {
        let keys = vec![1, u128::MAX, 1 << 100];
        let note = encode(77, &keys);
        assert_eq!(decode(&note), Some((77, keys)));
        for length in (0..note.len()).filter(|length| length % 16 != 8) {
            assert_eq!(decode(&note[..length]), None, "truncated at {length}");
        }
        let torn = (9, note[..20].to_vec());
        let mut once = window(10, 100);
        once.restore(&[(3, note.clone()), torn.clone()], 80);
        assert!(once.knows(RequestKey(u128::MAX)));
        assert_eq!(once.due(), None);
        let mut late = window(10, 100);
        late.restore(&[(3, note), torn], 500);
        assert_eq!((late.len(), late.due()), (0, Some(4)));
    }

    #[test]
    fn readded_key_has_its_newer_time() {
        let mut once = window(3, 100);
        once.restore(&[(1, encode(0, &[7, 8])), (5, encode(90, &[7]))], 95);
        add(&mut once, 9, 150, &[1]);
        assert!(once.knows(RequestKey(7)), "from 90 on");
        assert!(!once.knows(RequestKey(8)), "it was too old");
    }
}
