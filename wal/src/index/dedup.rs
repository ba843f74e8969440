//! A window of recent request keys, which detects requests that a client retries.
//!
//! A client that missed the response sends its request again. A request's key is written in the
//! same batch as its records, so both or neither are durable, and the window survives a crash. The
//! keys of a group are one metadata entry, keyed by the group's first sequence, so entries are in
//! time order and old ones are deleted as one range.
//!
//! Commits without a key need no entry and no lookup.

use std::collections::{HashSet, VecDeque};

use crate::clock::{AgeClock, RecordTime};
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
    /// The steady time of the write.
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
    stale_keys: usize,
    /// The first group that has not expired.
    first_live_sequence: u64,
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
    pub(crate) fn load(store: &RocksStore, options: &Options, clock: &AgeClock) -> Self {
        let mut deduplicator = Self::new(options);
        match store.request_keys() {
            Ok(keys) => deduplicator.restore(&keys, clock.now_ms(), |time| clock.steady_ms(time)),
            Err(error) => tracing::warn!(
                reason = error.message,
                "failed to load request keys; retries of requests from before the restart are \
                 not deduplicated"
            ),
        }
        deduplicator
    }

    /// Restores the window from entries sorted by first sequence. They are read newest first, so
    /// that a key that expired and was added again has its newer time.
    pub(crate) fn restore(
        &mut self,
        metadata: &[(u64, Vec<u8>)],
        now_ms: u64,
        steady_ms: impl Fn(RecordTime) -> u64,
    ) {
        for (sequence, value) in metadata.iter().rev() {
            let Some((wall_ms, mut keys)) = decode(value) else {
                // This only causes a few duplicates.
                tracing::warn!(sequence, "failed to decode the request keys of a group");
                continue;
            };

            let at_ms = steady_ms(RecordTime {
                sequence: *sequence,
                wall_ms,
            });
            let is_expired = now_ms.saturating_sub(at_ms) > self.age_ms;
            if is_expired || self.keys.len() + keys.len() > self.keys_max {
                self.stale_keys = STALE_KEYS_MIN.max(self.keys_max);
                self.first_live_sequence = sequence + 1;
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
    pub(crate) fn contains(&self, key: RequestKey) -> bool {
        self.keys.contains(&key.0)
    }

    /// Adds a key for the group being built.
    pub(crate) fn insert(&mut self, key: Option<RequestKey>) {
        self.keys.extend(key.map(|key| key.0));
    }

    /// Removes the keys of a group that was not written.
    pub(crate) fn roll_back(&mut self, keys: &[u128]) {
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
    pub(crate) fn evict_expired(&mut self, now_ms: u64) {
        while let Some(first) = self.written.front() {
            let is_expired = now_ms.saturating_sub(first.at_ms) > self.age_ms;
            if !is_expired && self.keys.len() <= self.keys_max {
                return;
            }

            self.stale_keys += first.keys.len();
            self.first_live_sequence = first.sequence + 1;
            for key in &first.keys {
                self.keys.remove(key);
            }
            self.written.pop_front();
        }
    }

    /// The sequence below which entries should be deleted from disk, once there are enough of them.
    pub(crate) fn take_trim_point(&mut self) -> Option<u64> {
        let threshold = (self.keys_max / STALE_PART).max(STALE_KEYS_MIN);
        if self.stale_keys < threshold && !(self.stale_keys > 0 && self.written.is_empty()) {
            return None;
        }

        self.stale_keys = 0;
        Some(self.first_live_sequence)
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Approximate memory use. Each key is in the set and in its group's list.
    pub(crate) fn memory(&self) -> usize {
        self.keys.capacity() * 17 + self.keys.len() * 16 + self.written.len() * 32
    }
}

/// Encodes a group's wall-clock time and keys, little endian.
pub(crate) fn encode(at_ms: u64, keys: &[u128]) -> Vec<u8> {
    let mut value = Vec::with_capacity(8 + keys.len() * 16);
    value.extend_from_slice(&at_ms.to_le_bytes());
    for key in keys {
        value.extend_from_slice(&key.to_le_bytes());
    }
    value
}

fn decode(value: &[u8]) -> Option<(u64, Vec<u128>)> {
    let (at_ms, keys) = value.split_first_chunk::<8>()?;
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

    fn add(deduplicator: &mut Deduplicator, sequence: u64, at_ms: u64, keys: &[u128]) {
        for key in keys {
            assert!(!deduplicator.contains(RequestKey(*key)));
            deduplicator.insert(Some(RequestKey(*key)));
        }
        deduplicator.publish(sequence, at_ms, keys.to_vec());
        deduplicator.evict_expired(at_ms);
    }

    #[test]
    fn the_window_is_bounded_by_age_and_by_count() {
        let mut deduplicator = window(4, 100);
        add(&mut deduplicator, 1, 10, &[1, 2]);
        add(&mut deduplicator, 5, 20, &[3, 4]);
        assert!(deduplicator.contains(RequestKey(1)));
        add(&mut deduplicator, 9, 30, &[5]);
        assert_eq!(deduplicator.len(), 3, "the oldest group is evicted");
        assert!(!deduplicator.contains(RequestKey(1)), "it has expired");
        deduplicator.insert(Some(RequestKey(1)));
        deduplicator.roll_back(&[1]);
        assert!(!deduplicator.contains(RequestKey(1)));
        deduplicator.evict_expired(130);
        assert!(!deduplicator.contains(RequestKey(3)), "older than 100 ms");
        assert!(deduplicator.contains(RequestKey(5)), "exactly 100 ms old");
    }

    #[test]
    fn expired_keys_are_deleted_in_batches() {
        let mut deduplicator = window(20_000, 100);
        add(&mut deduplicator, 1, 0, &(0..2000).collect::<Vec<_>>());
        add(&mut deduplicator, 7, 50, &(2000..4000).collect::<Vec<_>>());
        assert_eq!(deduplicator.take_trim_point(), None);
        deduplicator.evict_expired(101);
        assert_eq!(
            deduplicator.take_trim_point(),
            None,
            "2000 of 20000 keys are too few"
        );
        deduplicator.evict_expired(500);
        assert_eq!(deduplicator.take_trim_point(), Some(8));
        assert_eq!(deduplicator.take_trim_point(), None);
        assert_eq!((deduplicator.len(), deduplicator.written.len()), (0, 0));
    }

    #[test]
    fn entry_round_trips_and_truncation_is_detected() {
        let keys = vec![1, u128::MAX, 1 << 100];
        let value = encode(77, &keys);
        assert_eq!(decode(&value), Some((77, keys)));
        for length in (0..value.len()).filter(|length| length % 16 != 8) {
            assert_eq!(decode(&value[..length]), None, "truncated at {length}");
        }
        let torn = (9, value[..20].to_vec());
        let mut deduplicator = window(10, 100);
        deduplicator.restore(&[(3, value.clone()), torn.clone()], 80, |time| time.wall_ms);
        assert!(deduplicator.contains(RequestKey(u128::MAX)));
        assert_eq!(deduplicator.take_trim_point(), None);
        let mut late = window(10, 100);
        late.restore(&[(3, value), torn], 500, |time| time.wall_ms);
        assert_eq!((late.len(), late.take_trim_point()), (0, Some(4)));
    }

    #[test]
    fn readded_key_has_its_newer_time() {
        let mut deduplicator = window(3, 100);
        deduplicator.restore(
            &[(1, encode(0, &[7, 8])), (5, encode(90, &[7]))],
            95,
            |time| time.wall_ms,
        );
        add(&mut deduplicator, 9, 150, &[1]);
        assert!(deduplicator.contains(RequestKey(7)), "from 90 on");
        assert!(!deduplicator.contains(RequestKey(8)), "it was too old");
    }
}
