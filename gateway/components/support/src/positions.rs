//! Read positions of log sources.
//!
//! A position is a set of WAL counters: a key that identifies the target, and its offsets. They are
//! updated in the same commit as the entries, so a position is never ahead of or behind the data.

mod expiry;
mod registry;
mod slots;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use engine::{boxed, services::Services};
use parking_lot::Mutex;

pub use expiry::expire_positions;
pub(crate) use registry::{may_be_configured, stored_components};

use self::{
    registry::SharedTable,
    slots::{PositionSlot, SlotUsage},
};

/// A component's positions, each consisting of `N` numbers.
pub struct PositionStore<const N: usize> {
    table: SharedTable,
    /// The index of each number in a slot.
    columns: [usize; N],
    /// The reported targets. The table refers to them only while this store exists.
    targets: Mutex<Option<Arc<HashSet<u64>>>>,
}

/// The read position of one target. It does not expire while this handle exists.
#[derive(Clone, Debug)]
pub struct TargetPosition<const N: usize> {
    key: u64,
    /// Equals `key` once a position is saved.
    saved_key: wal::PersistentCounter,
    numbers: [wal::PersistentCounter; N],
    _usage: SlotUsage,
}

impl<const N: usize> PositionStore<N> {
    /// Returns the earliest position that any of these stopped components has for each key. The first
    /// number of a position must be a timestamp.
    ///
    /// # Errors
    /// Fails if the WAL cannot provide the counters.
    pub fn load_earliest(
        services: &Services,
        components: &[Arc<str>],
        names: [&'static str; N],
    ) -> Result<HashMap<u64, [u64; N]>, wal::Error> {
        let mut earliest: HashMap<u64, [u64; N]> = HashMap::new();
        for component in components {
            for (key, numbers) in Self::load(services, component, names)?.entries() {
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
        services: &Services,
        component: &str,
        names: [&'static str; N],
    ) -> Result<Self, wal::Error> {
        // Earlier commits have finished even if this one fails.
        let _ = services.wal().commit(Vec::new()).await;
        Self::load(services, component, names)
    }

    /// Loads a component's positions without waiting for commits.
    pub(crate) fn load(
        services: &Services,
        component: &str,
        names: [&'static str; N],
    ) -> Result<Self, wal::Error> {
        let table = registry::open_table(services, component)?;
        let mut columns = [0; N];
        for (column, name) in columns.iter_mut().zip(names) {
            *column = table.lock().column(name)?;
        }
        Ok(Self {
            table,
            columns,
            targets: Mutex::default(),
        })
    }

    fn numbers(&self, slot: &PositionSlot) -> [u64; N] {
        self.columns.map(|column| slot.numbers[column].get())
    }

    /// Returns the position for `key`, which must not be 0.
    ///
    /// # Errors
    /// Fails if the WAL cannot provide the counters.
    pub fn for_key(&self, key: u64) -> Result<TargetPosition<N>, wal::Error> {
        let mut table = self.table.lock();
        let slot = table.assign(key)?;
        Ok(TargetPosition {
            key,
            saved_key: slot.key.clone(),
            numbers: self.columns.map(|column| slot.numbers[column].clone()),
            _usage: slot.usage.clone(),
        })
    }

    /// Returns the position for `key`, and records the path at which to check that its file exists.
    pub(crate) fn for_path(&self, key: u64, path: &str) -> Result<TargetPosition<N>, wal::Error> {
        let position = self.for_key(key)?;
        // The next run may have another working directory.
        let absolute = std::path::absolute(path).ok();
        let path = absolute
            .as_deref()
            .and_then(|path| path.to_str())
            .unwrap_or(path);
        if let Err(error) = self.table.lock().set_path(key, path) {
            tracing::warn!(
                path,
                "failed to save a file's path, so its position will not expire: {error}"
            );
        }
        Ok(position)
    }

    /// Returns the path that [`Self::for_path`] has recorded.
    pub(crate) fn path(&self, key: u64) -> Option<String> {
        self.table.lock().slots.get(&key)?.path()
    }

    /// Whether a [`TargetPosition`] for `key` exists.
    pub(crate) fn is_in_use(&self, key: u64) -> bool {
        let table = self.table.lock();
        table
            .slots
            .get(&key)
            .is_some_and(|slot| slot.usage.is_shared())
    }

    /// Returns the saved position for `key`, without assigning a slot.
    pub(crate) fn get(&self, key: u64) -> Option<[u64; N]> {
        let table = self.table.lock();
        let slot = table.slots.get(&key)?;
        (slot.key.get() == key).then(|| self.numbers(slot))
    }

    /// Returns all saved positions with their keys.
    pub(crate) fn entries(&self) -> Vec<(u64, [u64; N])> {
        let table = self.table.lock();
        let saved = table.slots.iter().filter(|(_, slot)| slot.is_saved());
        saved
            .map(|(key, slot)| (*key, self.numbers(slot)))
            .collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table.lock().slots.is_empty()
    }

    /// Reports the keys of the component's targets, or `None` while some may be undiscovered. The
    /// positions of other keys expire. Until the first report, none does.
    pub fn set_targets(&self, keys: Option<HashSet<u64>>) {
        let keys = keys.map(Arc::new);
        let mut table = self.table.lock();
        table.has_run = true;
        table.targets = keys.as_ref().map(Arc::downgrade).unwrap_or_default();
        let previous = std::mem::replace(&mut *self.targets.lock(), keys.clone());
        for key in previous.iter().chain(&keys).flat_map(|keys| keys.iter()) {
            table.mark_used(*key);
        }
    }

    /// Removes the positions for which `keep` returns false.
    pub fn retain(&self, mut keep: impl FnMut(u64, [u64; N]) -> bool) {
        let mut table = self.table.lock();
        let slots = table.slots.iter();
        let removed = slots.filter(|(key, slot)| !keep(**key, self.numbers(slot)));
        let removed: Vec<u64> = removed.map(|(key, _)| *key).collect();
        for key in removed {
            table.release(key);
        }
    }

    /// Removes the position for `key`, which must no longer be in use.
    pub fn remove(&self, key: u64) {
        self.table.lock().release(key);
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

impl<const N: usize> TargetPosition<N> {
    /// Returns the position, or `None` if none was saved.
    pub fn get(&self) -> Option<[u64; N]> {
        (self.saved_key.get() == self.key)
            .then(|| self.numbers.each_ref().map(wal::PersistentCounter::get))
    }

    /// Returns the counter increments that move the position to `wanted` when committed.
    pub fn to(&self, wanted: [u64; N]) -> Vec<(wal::PersistentCounter, u64)> {
        let numbers = self.numbers.iter().zip(wanted);
        let changes = [(&self.saved_key, self.key)].into_iter().chain(numbers);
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
pub(crate) mod tests {
    use engine::{batch::MemoryBudget, telemetry::LogHandle};

    use tokio::time::{Duration, advance};

    use super::{expiry::PositionExpiry, *};

    fn start_process(directory: &std::path::Path) -> Services {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        services.open(wal::Wal::open(wal::Options::new(directory)).unwrap());
        services
    }

    /// A run of Corten, for tests with a paused clock.
    pub(crate) struct TestProcess {
        pub(crate) services: Services,
        expiry: PositionExpiry,
        directory: tempfile::TempDir,
    }

    impl TestProcess {
        pub(crate) fn start(configured: &[&str]) -> Self {
            Self::start_in(tempfile::tempdir().unwrap(), configured)
        }

        fn start_in(directory: tempfile::TempDir, configured: &[&str]) -> Self {
            let services = start_process(directory.path());
            let ids = configured.iter().map(|id| Arc::from(*id));
            services
                .configured()
                .replace(&Arc::default(), ids.collect());
            Self {
                expiry: PositionExpiry::new(services.clone()),
                services,
                directory,
            }
        }

        /// Starts again after a month.
        pub(crate) async fn restart(self, configured: &[&str]) -> Self {
            self.services.wal().clone().close();
            advance(Duration::from_secs(30 * 24 * 3600)).await;
            Self::start_in(self.directory, configured)
        }

        pub(crate) async fn run_for_hours(&mut self, hours: u64) {
            advance(Duration::from_secs(hours * 3600)).await;
            self.expiry.check().unwrap();
        }
    }

    /// The sorted names of the WAL's counters that belong to positions.
    pub(crate) fn position_counters(services: &Services) -> Vec<String> {
        let counters = services.wal().counters();
        let names = counters.iter().map(|counter| counter.name().to_owned());
        let mut names: Vec<String> = names
            .filter(|name| name.starts_with(slots::PREFIX))
            .collect();
        names.sort();
        names
    }

    #[tokio::test]
    async fn positions_persist_and_slots_are_reused() {
        let directory = tempfile::tempdir().unwrap();
        let open = async |services: &Services, component: &str| {
            let opened = PositionStore::open(services, component, ["file", "offset"]);
            opened.await.unwrap()
        };

        let services = start_process(directory.path());
        let positions = open(&services, "a/b.c").await;
        let one = positions.for_key(7).unwrap();
        let two = positions.for_key(8).unwrap();
        assert_eq!((one.get(), two.get()), (None, None));
        for (position, to) in [(&one, [1, 100]), (&two, [2, 5]), (&one, [3, 4])] {
            position.set(to);
            assert_eq!(position.get(), Some(to));
            assert!(position.to(to).is_empty());
        }
        services.wal().clone().close();

        let services = start_process(directory.path());
        let positions = open(&services, "a/b.c").await;
        assert_eq!(positions.for_key(7).unwrap().get(), Some([3, 4]));
        positions.retain(|key, _| key == 7);
        let new = positions.for_key(9).unwrap();
        assert_eq!(new.get(), None);
        assert_eq!(
            new.saved_key.name(),
            "position:a|b.c:1:key",
            "reuses the slot of key 8"
        );
        assert_eq!(
            open(&services, "other").await.for_key(7).unwrap().get(),
            None
        );
        // A slot stays assigned even before a position is saved in it.
        assert_eq!(
            positions.for_key(9).unwrap().saved_key.name(),
            new.saved_key.name()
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
        let services = start_process(directory.path());
        let wal = services.wal();
        let queue = wal.queue("lines", wal::QueueLimits::default()).unwrap();
        for offset in 1..=100 {
            let positions = PositionStore::open(&services, "a", ["offset"])
                .await
                .unwrap();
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
