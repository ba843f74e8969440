//! Read positions of log sources.
//!
//! A position is a set of WAL counters: a key that identifies the target, and its offsets. They are
//! updated in the same commit as the entries, so a position is never ahead of or behind the data.

use std::{collections::HashMap, sync::Arc};

use engine::boxed;
use parking_lot::Mutex;

/// A component's positions, each consisting of `N` numbers.
pub struct PositionStore<const N: usize> {
    wal: wal::Wal,
    /// Prefix of the counter names.
    prefix: String,
    names: [&'static str; N],
    slots: Mutex<PositionSlots<N>>,
}

/// All slots, indexed by target key.
#[derive(Debug)]
struct PositionSlots<const N: usize> {
    all: Vec<PositionSlot<N>>,
    by_key: HashMap<u64, usize>,
    /// Unused slots, reused from the end.
    free: Vec<usize>,
}

/// A reusable set of counters.
#[derive(Clone, Debug)]
struct PositionSlot<const N: usize> {
    /// The persisted key of the owning target, or 0.
    key: wal::PersistentCounter,
    numbers: [wal::PersistentCounter; N],
    /// The key that the slot was assigned to since the WAL was opened, or 0.
    given_to: u64,
}

/// The read position of one target.
#[derive(Clone, Debug)]
pub struct TargetPosition<const N: usize> {
    slot: PositionSlot<N>,
    key: u64,
}

/// Returns the number of slots of each component that has positions.
pub(crate) fn stored_components(wal: &wal::Wal) -> HashMap<String, usize> {
    let counters = wal.counters();
    let slots = counters.iter().filter_map(|counter| {
        let name = counter
            .name()
            .strip_prefix("position:")?
            .strip_suffix(":key")?;
        let (component, slot) = name.rsplit_once(':')?;
        Some((component, slot.parse::<usize>().ok()?))
    });
    let mut counts: HashMap<&str, usize> = HashMap::new();
    for (component, slot) in slots {
        let count = counts.entry(component).or_default();
        *count = (slot + 1).max(*count);
    }
    counts
        .into_iter()
        .map(|(name, count)| (name.replace('|', "/"), count))
        .collect()
}

impl<const N: usize> PositionStore<N> {
    /// Returns the earliest position that any of these stopped components has for each key. The first
    /// number of a position must be a timestamp.
    ///
    /// # Errors
    /// Fails if the WAL cannot provide the counters.
    pub fn load_earliest(
        wal: &wal::Wal,
        components: &[Arc<str>],
        names: [&'static str; N],
    ) -> Result<HashMap<u64, [u64; N]>, wal::Error> {
        let stored = stored_components(wal);
        let mut earliest: HashMap<u64, [u64; N]> = HashMap::new();
        for component in components {
            let slots = stored.get(&component.replace('|', "/"));
            let store = Self::load(wal, component, names, slots.copied().unwrap_or_default())?;
            for (key, numbers) in store.entries() {
                let known = earliest.entry(key).or_insert(numbers);
                *known = numbers.min(*known);
            }
        }
        Ok(earliest)
    }

    /// Loads a component's positions. First waits for commits in flight from the component's
    /// previous instance, since they can still move positions.
    ///
    /// # Errors
    /// Fails if the WAL cannot provide the counters.
    #[boxed]
    pub async fn open(
        wal: &wal::Wal,
        component: &str,
        names: [&'static str; N],
    ) -> Result<Self, wal::Error> {
        // Earlier commits have finished even if this one fails.
        let _ = wal.commit(Vec::new()).await;
        let slots = stored_components(wal).remove(&component.replace('|', "/"));
        Self::load(wal, component, names, slots.unwrap_or_default())
    }

    /// Loads the `count` slots that [`stored_components`] has found.
    pub(crate) fn load(
        wal: &wal::Wal,
        component: &str,
        names: [&'static str; N],
        count: usize,
    ) -> Result<Self, wal::Error> {
        let prefix = format!("position:{}:", component.replace('/', "|"));
        let positions = Self {
            wal: wal.clone(),
            prefix,
            names,
            slots: Mutex::new(PositionSlots::new(Vec::new())),
        };
        let slots = (0..count).map(|number| positions.slot(number));
        let slots = slots.collect::<Result<Vec<_>, _>>()?;
        *positions.slots.lock() = PositionSlots::new(slots);
        Ok(positions)
    }

    fn slot(&self, number: usize) -> Result<PositionSlot<N>, wal::Error> {
        let open_counter = |what: &str| {
            let name = format!("{}{number}:{what}", self.prefix);
            self.wal.open_counter(&name)
        };
        let numbers: Result<Vec<wal::PersistentCounter>, _> =
            self.names.into_iter().map(open_counter).collect();
        Ok(PositionSlot {
            key: open_counter("key")?,
            numbers: numbers?
                .try_into()
                .unwrap_or_else(|_| unreachable!("there is one counter per name")),
            given_to: 0,
        })
    }

    /// Returns the position for `key`, which must not be 0.
    ///
    /// # Errors
    /// Fails if the WAL cannot provide the counters.
    pub fn for_key(&self, key: u64) -> Result<TargetPosition<N>, wal::Error> {
        let mut slots = self.slots.lock();
        let slots = &mut *slots;
        let at = match slots.by_key.get(&key) {
            Some(at) => *at,
            None => {
                if slots.free.is_empty() {
                    slots.free.push(slots.all.len());
                    slots.all.push(self.slot(slots.all.len())?);
                }
                slots.free.pop().unwrap_or_default()
            }
        };
        slots.by_key.insert(key, at);
        slots.all[at].given_to = key;
        Ok(TargetPosition {
            slot: slots.all[at].clone(),
            key,
        })
    }

    /// Returns the saved position for `key`, without assigning a slot.
    pub(crate) fn get(&self, key: u64) -> Option<[u64; N]> {
        let slots = self.slots.lock();
        let slot = &slots.all[*slots.by_key.get(&key)?];
        (slot.key.get() == key).then(|| slot.get())
    }

    /// Returns all saved positions with their keys.
    pub(crate) fn entries(&self) -> Vec<(u64, [u64; N])> {
        let slots = self.slots.lock();
        let entries = slots.all.iter().map(|slot| (slot.key.get(), slot.get()));
        entries.filter(|(key, _)| *key != 0).collect()
    }

    /// Removes the store from the WAL. None of its positions may be in use.
    pub(crate) fn delete_counters(&self) {
        let count = std::mem::replace(&mut *self.slots.lock(), PositionSlots::new(Vec::new()))
            .all
            .len();
        for slot in 0..count {
            for name in ["key"].into_iter().chain(self.names) {
                self.wal
                    .remove_counter(&format!("{}{slot}:{name}", self.prefix), None);
            }
        }
    }

    /// Removes the positions for which `keep` returns false.
    pub fn retain(&self, mut keep: impl FnMut(u64, [u64; N]) -> bool) {
        let mut slots = self.slots.lock();
        for at in 0..slots.all.len() {
            let slot = &slots.all[at];
            let key = slot.thing();
            if key != 0 && !keep(key, slot.get()) {
                slots.release(at);
            }
        }
    }

    /// Removes the position for `key`, which must no longer be in use.
    pub fn remove(&self, key: u64) {
        let mut slots = self.slots.lock();
        if let Some(&at) = slots.by_key.get(&key) {
            slots.release(at);
        }
    }

    /// Keeps only the `count` most recent positions of targets that no longer exist. The first
    /// number of a position must be a timestamp.
    pub fn retain_latest(&self, count: usize, is_present: impl Fn(u64) -> bool) {
        let mut gone = Vec::new();
        self.retain(|key, numbers| {
            if !is_present(key) {
                gone.push(numbers[0]);
            }
            true
        });
        if gone.len() > count {
            gone.sort_by(|one, other| other.cmp(one));
            let oldest = gone[count];
            self.retain(|key, numbers| is_present(key) || numbers[0] > oldest);
        }
    }
}

impl<const N: usize> PositionSlots<N> {
    fn new(all: Vec<PositionSlot<N>>) -> Self {
        let keys = all.iter().map(PositionSlot::thing).enumerate();
        let (free, taken): (Vec<_>, Vec<_>) = keys.partition(|(_, key)| *key == 0);
        Self {
            by_key: taken.into_iter().map(|(at, key)| (key, at)).collect(),
            free: free.into_iter().map(|(at, _)| at).rev().collect(),
            all,
        }
    }

    fn release(&mut self, at: usize) {
        let slot = &mut self.all[at];
        self.by_key.remove(&slot.thing());
        for counter in slot.numbers.iter().chain([&slot.key]) {
            counter.add(0_u64.wrapping_sub(counter.get()));
        }
        slot.given_to = 0;
        self.free.push(at);
    }
}

impl<const N: usize> PositionSlot<N> {
    /// The key of the owning target, or 0.
    fn thing(&self) -> u64 {
        match self.given_to {
            0 => self.key.get(),
            key => key,
        }
    }

    fn get(&self) -> [u64; N] {
        self.numbers.each_ref().map(wal::PersistentCounter::get)
    }
}

impl<const N: usize> TargetPosition<N> {
    /// Returns the position, or `None` if none was saved.
    pub fn get(&self) -> Option<[u64; N]> {
        (self.slot.key.get() == self.key).then(|| self.slot.get())
    }

    /// Returns the counter increments that move the position to `wanted` when committed.
    pub fn to(&self, wanted: [u64; N]) -> Vec<(wal::PersistentCounter, u64)> {
        let numbers = self.slot.numbers.iter().zip(wanted);
        let changes = [(&self.slot.key, self.key)].into_iter().chain(numbers);
        let changes = changes.filter_map(|(counter, wanted)| {
            // WAL counters can only be incremented, but they wrap around.
            let change = wanted.wrapping_sub(counter.get());
            (change != 0).then(|| (counter.clone(), change))
        });
        changes.collect()
    }

    /// Moves the position without a commit.
    pub fn set(&self, wanted: [u64; N]) {
        for (counter, change) in self.to(wanted) {
            counter.add(change);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn positions_persist_and_slots_are_reused() {
        let directory = tempfile::tempdir().unwrap();
        let open = async |wal: &wal::Wal, component: &str| {
            let opened = PositionStore::open(wal, component, ["file", "offset"]);
            opened.await.unwrap()
        };

        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let positions = open(&wal, "a/b.c").await;
        let one = positions.for_key(7).unwrap();
        let two = positions.for_key(8).unwrap();
        assert_eq!((one.get(), two.get()), (None, None));
        for (position, to) in [(&one, [1, 100]), (&two, [2, 5]), (&one, [3, 4])] {
            position.set(to);
            assert_eq!(position.get(), Some(to));
            assert!(position.to(to).is_empty());
        }
        wal.commit(Vec::new()).await.unwrap();
        wal.close();

        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let positions = open(&wal, "a/b.c").await;
        assert_eq!(positions.for_key(7).unwrap().get(), Some([3, 4]));
        positions.retain(|key, _| key == 7);
        let new = positions.for_key(9).unwrap();
        assert_eq!(new.get(), None);
        assert_eq!(
            new.slot.key.name(),
            "position:a|b.c:1:key",
            "reuses the slot of key 8"
        );
        assert_eq!(open(&wal, "other").await.for_key(7).unwrap().get(), None);
        // A slot stays assigned even before a position is saved in it.
        assert_eq!(
            positions.for_key(9).unwrap().slot.key.name(),
            new.slot.key.name()
        );

        for (key, time) in [(7, 70), (9, 90), (10, 100)] {
            positions.for_key(key).unwrap().set([time, 0]);
        }
        positions.retain_latest(1, |key| key == 7);
        let known = |key| positions.for_key(key).unwrap().get().is_some();
        assert_eq!([7, 9, 10].map(known), [true, false, true]);
    }

    #[tokio::test]
    async fn open_waits_for_commits_in_flight() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let queue = wal.queue("lines", wal::QueueLimits::default()).unwrap();
        for offset in 1..=100 {
            let positions = PositionStore::open(&wal, "a", ["offset"]).await.unwrap();
            let position = positions.for_key(7).unwrap();
            let expected = (offset > 1).then_some([offset - 1]);
            assert_eq!(position.get(), expected);
            // The caller is cancelled before the commit finishes.
            let record = wal::Record {
                payload: "line".into(),
                attributes: "".into(),
                items: 1,
                accepted_at: std::time::SystemTime::now(),
            };
            let lines = wal::Append {
                queues: (&queue).into(),
                record,
            };
            drop(wal.commit_counting(vec![lines], position.to([offset])));
        }
    }
}
