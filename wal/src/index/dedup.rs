//! The requests of the last minutes, by which one that a client repeats is recognised.
//!
//! A client that did not hear the answer sends its request again. The key of a request is written
//! in the same batch as its records, so that either both are on the disk or neither is, and the
//! window stands after a crash where it stood before. All keys of a group are one note, named by
//! the group's first sequence: notes are in the order of time, and the old end goes in one piece.
//!
//! Whoever commits without keys pays nothing: no note, no look-up.

use std::collections::{HashSet, VecDeque};
use std::time::SystemTime;

use crate::format::record::to_millis;
use crate::options::Options;
use crate::store::Store;

/// Names a request: equal for a request and its repetition, different for any two others. A hash of
/// 128 bits over what makes a request one, its tenant and its body, is as good as different: among
/// a million keys the chance of two that are equal is below 10^-26.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestKey(pub u128);

/// What became of a commit with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Committed {
    /// It was appended, and is on the disk.
    Appended,
    /// A commit with this key is on the disk already; nothing was appended.
    Duplicate,
}

/// Part of the window that may be out of date on the disk before it is deleted there.
const STALE_PART: usize = 8;

/// Keys deleted at least at once: a deletion is looked at by whoever reads the notes.
const STALE_KEYS_MIN: usize = 1024;

/// The keys of one group, which were written together.
#[derive(Debug)]
struct Written {
    /// The first sequence of the group.
    sequence: u64,
    at_ms: u64,
    keys: Box<[u128]>,
}

/// The window. The writer alone has it.
#[derive(Debug, Default)]
pub(crate) struct Once {
    keys: HashSet<u128>,
    written: VecDeque<Written>,
    keys_max: usize,
    age_ms: u64,
    /// Keys that are forgotten here and still on the disk.
    stale: usize,
    /// The first group that is not forgotten.
    from: u64,
}

impl Once {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            keys_max: options.request_keys_max,
            age_ms: options.request_age.as_millis() as u64,
            ..Self::default()
        }
    }

    /// The window that a store has. Without it a few repeated requests are taken for new ones, which is
    /// no reason to do without the log.
    pub(crate) fn of(store: &Store, options: &Options) -> Self {
        let mut once = Self::new(options);
        match store.request_keys() {
            Ok(keys) => once.restore(&keys, to_millis(SystemTime::now())),
            Err(error) => tracing::warn!(
                reason = error.message,
                "requests that are repeated from before are not recognised"
            ),
        }
        once
    }

    /// The window as it was written: notes by their groups' first sequences, in order. The newest
    /// come first here, so that a key which was forgotten and entered anew counts where it is new.
    pub(crate) fn restore(&mut self, notes: &[(u64, Vec<u8>)], now_ms: u64) {
        for (sequence, note) in notes.iter().rev() {
            let Some((at_ms, mut keys)) = decode(note) else {
                // It only costs the recognition of a few repeated requests.
                tracing::warn!(sequence, "the keys of a group of requests cannot be read");
                continue;
            };
            let old = now_ms.saturating_sub(at_ms) > self.age_ms;
            if old || self.keys.len() + keys.len() > self.keys_max {
                (self.stale, self.from) = (STALE_KEYS_MIN.max(self.keys_max), sequence + 1);
                return;
            }
            keys.retain(|key| self.keys.insert(*key));
            self.written.push_front(Written {
                sequence: *sequence,
                at_ms,
                keys: keys.into(),
            });
        }
    }

    /// Whether a request is in the window, or in the group that is being gathered.
    pub(crate) fn knows(&self, key: RequestKey) -> bool {
        self.keys.contains(&key.0)
    }

    /// Takes a key in, for the group that is being gathered.
    pub(crate) fn enter(&mut self, key: Option<RequestKey>) {
        self.keys.extend(key.map(|key| key.0));
    }

    /// Takes keys out again, of a group that was not written.
    pub(crate) fn take_back(&mut self, keys: &[u128]) {
        for key in keys {
            self.keys.remove(key);
        }
    }

    /// A group is on the disk with these keys, which were entered.
    pub(crate) fn publish(&mut self, sequence: u64, at_ms: u64, keys: Vec<u128>) {
        if keys.is_empty() {
            return;
        }
        self.written.push_back(Written {
            sequence,
            at_ms,
            keys: keys.into(),
        });
    }

    /// Forgets what is too old or too much.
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

    /// The groups to delete from the disk now, if they are worth it: all below.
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

    /// Memory, about: a key is in the table and in its group's list.
    pub(crate) fn memory(&self) -> usize {
        self.keys.capacity() * 17 + self.keys.len() * 16 + self.written.len() * 32
    }
}

/// The note of a group's keys: when, and the keys, little endian.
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

    fn window(keys_max: usize, age_ms: u64) -> Once {
        Once {
            keys_max,
            age_ms,
            ..Once::default()
        }
    }

    fn add(once: &mut Once, sequence: u64, at_ms: u64, keys: &[u128]) {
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
        assert_eq!(once.len(), 3, "the oldest group makes room");
        assert!(!once.knows(RequestKey(1)), "it was forgotten");
        once.enter(Some(RequestKey(1)));
        once.take_back(&[1]);
        assert!(!once.knows(RequestKey(1)));
        once.forget(130);
        assert!(!once.knows(RequestKey(3)), "older than 100 ms");
        assert!(once.knows(RequestKey(5)), "exactly 100 ms old");
    }

    #[test]
    fn what_is_forgotten_leaves_the_disk_when_it_is_worth_it() {
        let mut once = window(20_000, 100);
        add(&mut once, 1, 0, &(0..2000).collect::<Vec<_>>());
        add(&mut once, 7, 50, &(2000..4000).collect::<Vec<_>>());
        assert_eq!(once.due(), None);
        once.forget(101);
        assert_eq!(once.due(), None, "2000 of 20000 keys are not worth it");
        once.forget(500);
        assert_eq!(once.due(), Some(8));
        assert_eq!(once.due(), None);
        assert_eq!((once.len(), once.written.len()), (0, 0));
    }

    #[test]
    fn a_note_comes_back_and_a_torn_one_does_not() {
        let keys = vec![1, u128::MAX, 1 << 100];
        let note = encode(77, &keys);
        assert_eq!(decode(&note), Some((77, keys)));
        for length in (0..note.len()).filter(|length| length % 16 != 8) {
            assert_eq!(decode(&note[..length]), None, "cut at {length}");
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
    fn a_key_that_came_again_is_as_new_as_it_was_then() {
        let mut once = window(3, 100);
        once.restore(&[(1, encode(0, &[7, 8])), (5, encode(90, &[7]))], 95);
        add(&mut once, 9, 150, &[1]);
        assert!(once.knows(RequestKey(7)), "from 90 on");
        assert!(!once.knows(RequestKey(8)), "it was too old");
    }
}
