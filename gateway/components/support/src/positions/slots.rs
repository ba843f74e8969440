//! The WAL counters of one component's positions.
//!
//! Each position occupies a numbered slot, whose counters are named `position:COMPONENT:SLOT:FIELD`:
//!
//! | Field | Value |
//! |---|---|
//! | `key` | the key of the target, or 0 if the slot is unused |
//! | the name of a number | that number |
//! | `@KEY-missing` | the running time at which the target was last present |
//! | `@KEY-path-INDEX-TEXT` | the number of parts of the file's path, of which this name holds one |
//!
//! Annotations start with `@`. A stored slot may have passed to another target without them, so an
//! annotation applies only to the key in its name.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use tokio::time::Instant;
use wal::PersistentCounter;

/// The start of the names of all counters.
pub(super) const PREFIX: &str = "position:";

/// The characters that separate the parts of counter names, here and in the ledger.
const SEPARATORS: &AsciiSet = &CONTROLS.add(b'%').add(b'/').add(b':').add(b'|');

/// The bytes of a name that are reserved for the index of a path's part.
const INDEX_BYTES: usize = 6;

/// The counters of one slot by field, as they were found in the WAL.
pub(super) type StoredFields = BTreeMap<String, PersistentCounter>;

/// The slots of one component.
pub(super) struct SlotTable {
    wal: wal::Wal,
    prefix: String,
    /// The names of the numbers of each slot.
    names: Vec<String>,
    pub(super) slots: BTreeMap<u64, PositionSlot>,
    /// The unused slot numbers below `end`. The lowest is reused first, which keeps `end` small.
    free: BTreeSet<usize>,
    end: usize,
    /// The names of counters to remove. The WAL refuses that while a counter has a handle.
    unused_counters: BTreeSet<String>,
    /// The keys of the running component's targets, if it has reported them.
    pub(super) targets: Weak<HashSet<u64>>,
    /// Whether the component has used the table in this process.
    pub(super) has_run: bool,
}

pub(super) struct PositionSlot {
    number: usize,
    /// 0 until a position is saved.
    pub(super) key: PersistentCounter,
    pub(super) numbers: Vec<PersistentCounter>,
    missing_since: Option<PersistentCounter>,
    path: Vec<PersistentCounter>,
    pub(super) usage: SlotUsage,
}

/// Records when a slot was last used. The slot is in use while this has a clone.
#[derive(Clone, Debug, Default)]
pub(super) struct SlotUsage(Arc<Mutex<Option<Instant>>>);

impl SlotUsage {
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    pub(super) fn last_used(&self) -> Option<Instant> {
        *self.0.lock()
    }

    fn touch(&self) {
        *self.0.lock() = Some(Instant::now());
    }
}

impl Drop for SlotUsage {
    fn drop(&mut self) {
        self.touch();
    }
}

impl PositionSlot {
    pub(super) fn is_saved(&self) -> bool {
        self.key.get() != 0
    }

    pub(super) fn missing_since(&self) -> Option<u64> {
        self.missing_since.as_ref().map(PersistentCounter::get)
    }

    /// The path of the position's file. Positions from earlier releases have none.
    pub(super) fn path(&self) -> Option<String> {
        let parts = self.path.iter().filter_map(path_part);
        let encoded: String = parts.map(|(_, text)| text).collect();
        let path = percent_decode_str(&encoded).decode_utf8().ok()?;
        (!path.is_empty()).then(|| path.into_owned())
    }
}

/// The index and the text of the part of a path that a counter holds.
fn path_part(counter: &PersistentCounter) -> Option<(usize, &str)> {
    let (_, field) = counter.name().rsplit_once(':')?;
    let (index, text) = field.split_once("-path-")?.1.split_once('-')?;
    Some((index.parse().ok()?, text))
}

/// WAL counters can only be incremented, but they wrap around.
fn set_counter(counter: &PersistentCounter, value: u64) {
    let change = value.wrapping_sub(counter.get());
    if change != 0 {
        counter.add(change);
    }
}

impl SlotTable {
    /// Builds the table from the counters in the WAL, by slot number.
    pub(super) fn load(
        wal: &wal::Wal,
        component: &str,
        stored: BTreeMap<usize, StoredFields>,
    ) -> Result<Self, wal::Error> {
        let fields = stored.values().flat_map(BTreeMap::keys);
        let names: BTreeSet<&String> = fields
            .filter(|field| *field != "key" && !field.starts_with('@'))
            .collect();
        let end = stored.keys().next_back().map_or(0, |last| last + 1);
        let mut table = Self {
            wal: wal.clone(),
            prefix: format!("{PREFIX}{component}:"),
            names: names.into_iter().cloned().collect(),
            slots: BTreeMap::new(),
            free: (0..end).collect(),
            end,
            unused_counters: BTreeSet::new(),
            targets: Weak::new(),
            has_run: false,
        };
        for (number, fields) in stored {
            table.restore(number, fields)?;
        }
        Ok(table)
    }

    fn restore(&mut self, number: usize, mut fields: StoredFields) -> Result<(), wal::Error> {
        let key = fields.get("key").map_or(0, PersistentCounter::get);
        if key != 0 {
            // Of two slots with one key, the later one counts.
            self.release(key);
            let mut slot = self.open_slot(number)?;
            fields.retain(|field, _| field.starts_with('@'));

            let missing = format!("@{key:x}-missing");
            if fields.get(&missing).is_some_and(|since| since.get() != 0) {
                slot.missing_since = fields.remove(&missing);
            }

            // A crash can leave a path incomplete.
            let path = format!("@{key:x}-path-");
            let is_part = |field: &String, part: &PersistentCounter| {
                field.starts_with(&path) && part.get() != 0
            };
            let parts = fields.iter().filter(|(field, part)| is_part(field, part));
            let mut parts: Vec<PersistentCounter> = parts.map(|(_, part)| part.clone()).collect();
            parts.sort_by_key(|part| path_part(part).map(|(index, _)| index));
            if parts.iter().all(|part| part.get() == parts.len() as u64) {
                fields.retain(|field, part| !is_part(field, part));
                slot.path = parts;
            }
            self.free.remove(&number);
            self.slots.insert(key, slot);
        }
        self.discard(fields.into_values());
        Ok(())
    }

    fn counter_name(&self, number: usize, field: &str) -> String {
        format!("{}{number}:{field}", self.prefix)
    }

    fn open_counter(
        &mut self,
        number: usize,
        field: &str,
    ) -> Result<PersistentCounter, wal::Error> {
        let name = self.counter_name(number, field);
        self.unused_counters.remove(&name);
        self.wal.open_counter(&name)
    }

    fn open_slot(&mut self, number: usize) -> Result<PositionSlot, wal::Error> {
        let key = self.open_counter(number, "key")?;
        let names = self.names.clone();
        let numbers = names.iter().map(|name| self.open_counter(number, name));
        Ok(PositionSlot {
            number,
            key,
            numbers: numbers.collect::<Result<_, _>>()?,
            missing_since: None,
            path: Vec::new(),
            usage: SlotUsage::default(),
        })
    }

    /// Returns the index of a number in each slot, and adds the number if necessary.
    pub(super) fn column(&mut self, name: &str) -> Result<usize, wal::Error> {
        if let Some(column) = self.names.iter().position(|known| known == name) {
            return Ok(column);
        }
        let counters = self.slots.values();
        let counters =
            counters.map(|slot| self.wal.open_counter(&self.counter_name(slot.number, name)));
        let counters: Vec<_> = counters.collect::<Result<_, _>>()?;
        for (slot, counter) in self.slots.values_mut().zip(counters) {
            slot.numbers.push(counter);
        }
        self.names.push(name.to_owned());
        Ok(self.names.len() - 1)
    }

    /// Returns the slot of a target that is present, and assigns one if necessary.
    pub(super) fn assign(&mut self, key: u64) -> Result<&PositionSlot, wal::Error> {
        self.has_run = true;
        if !self.slots.contains_key(&key) {
            let number = self.free.first().copied().unwrap_or(self.end);
            let slot = self.open_slot(number)?;
            self.free.remove(&number);
            self.end = self.end.max(number + 1);
            self.slots.insert(key, slot);
        }
        self.mark_used(key);
        Ok(&self.slots[&key])
    }

    /// Records that a target is present now.
    pub(super) fn mark_used(&mut self, key: u64) {
        if let Some(slot) = self.slots.get(&key) {
            slot.usage.touch();
        }
        self.clear_missing(key);
    }

    pub(super) fn clear_missing(&mut self, key: u64) {
        let slot = self.slots.get_mut(&key);
        let since = slot.and_then(|slot| slot.missing_since.take());
        self.discard(since);
    }

    /// Records the running time at which a target was last present.
    pub(super) fn mark_missing(&mut self, key: u64, since: u64) -> Result<(), wal::Error> {
        let Some(number) = self.slots.get(&key).map(|slot| slot.number) else {
            return Ok(());
        };
        let counter = self.open_counter(number, &format!("@{key:x}-missing"))?;
        // The WAL does not write a new counter that is 0.
        set_counter(&counter, since.max(1));
        self.slots
            .entry(key)
            .and_modify(|slot| slot.missing_since = Some(counter));
        Ok(())
    }

    pub(super) fn set_path(&mut self, key: u64, path: &str) -> Result<(), wal::Error> {
        let slot = self.slots.get_mut(&key);
        let Some(slot) = slot.filter(|slot| slot.path().as_deref() != Some(path)) else {
            return Ok(());
        };
        let (number, previous) = (slot.number, std::mem::take(&mut slot.path));
        self.discard(previous);

        let field = format!("@{key:x}-path-");
        let used_bytes = self.counter_name(number, &field).len() + INDEX_BYTES;
        let part_bytes = wal::NAME_BYTES_MAX.saturating_sub(used_bytes).max(1);
        let encoded = utf8_percent_encode(path, SEPARATORS).to_string();
        let parts = encoded.as_bytes().chunks(part_bytes).enumerate();
        let parts = parts.map(|(index, text)| {
            let text = String::from_utf8_lossy(text);
            self.open_counter(number, &format!("{field}{index}-{text}"))
        });
        let parts: Vec<PersistentCounter> = parts.collect::<Result<_, _>>()?;
        for part in &parts {
            set_counter(part, parts.len() as u64);
        }
        self.slots.entry(key).and_modify(|slot| slot.path = parts);
        Ok(())
    }

    /// Removes a position. Its counters are 0 until [`Self::remove_unused_counters`] removes them.
    pub(super) fn release(&mut self, key: u64) {
        let Some(slot) = self.slots.remove(&key) else {
            return;
        };
        self.free.insert(slot.number);
        // The key comes first, so that a crash leaves no part of a position.
        let counters = [slot.key].into_iter().chain(slot.numbers);
        self.discard(counters.chain(slot.missing_since).chain(slot.path));
    }

    fn discard(&mut self, counters: impl IntoIterator<Item = PersistentCounter>) {
        for counter in counters {
            set_counter(&counter, 0);
            self.unused_counters.insert(counter.name().to_owned());
        }
    }

    /// Removes the counters of released positions from the WAL, apart from those that have a handle.
    pub(super) fn remove_unused_counters(&mut self) {
        let wal = &self.wal;
        self.unused_counters
            .retain(|name| !wal.remove_counter(name, None));
    }

    /// Whether the table has no counter in the WAL.
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty() && self.unused_counters.is_empty()
    }
}
