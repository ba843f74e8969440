//! The last sample of each input series of a group.

use std::{hash::BuildHasher, num::NonZeroU32};

use hashbrown::{DefaultHashBuilder, HashTable};
use serde::{Deserialize, Serialize, Serializer};

use super::reserve_in_steps;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Input {
    pub(super) source: u64,
    /// The timestamp of `value`, or 0 before the first sample.
    pub(super) time: i64,
    pub(super) value: f64,
    /// An index into the group's outputs.
    pub(super) output: u16,
    /// The replica that it follows while it is live.
    pub(super) replica: u16,
    /// Set while it is not live: the time from `time` to the first timestamp that it accepts. That
    /// keeps out a replayed sample from before its staleness marker.
    pub(super) resumes_after: Option<NonZeroU32>,
}

impl Input {
    pub(super) fn has_baseline(&self) -> bool {
        self.time > 0
    }

    pub(super) fn is_live(&self) -> bool {
        self.resumes_after.is_none()
    }

    /// The time of its last sample or staleness marker.
    pub(super) fn last_update(&self) -> i64 {
        self.time + self.resumes_after.map_or(0, |gap| i64::from(gap.get()) - 1)
    }

    pub(super) fn marked_stale(self, time: i64) -> Self {
        let age = u32::try_from(time - self.time).unwrap_or(u32::MAX);
        Self {
            resumes_after: Some(NonZeroU32::MIN.saturating_add(age)),
            ..self
        }
    }

    /// Sets the baseline to zero at a counter's start time.
    pub(super) fn restarted(self, time: i64) -> Self {
        Self {
            time,
            value: 0.0,
            resumes_after: Some(NonZeroU32::MIN),
            ..self
        }
    }
}

/// The fields that every [`Input`] needs.
#[derive(Clone, Copy, Debug)]
struct PackedInput {
    source: u64,
    value: f64,
    /// The time in the upper 47 bits, [`Self::NOT_LIVE`], and the output in the lower 16.
    bits: u64,
}

impl PackedInput {
    const NOT_LIVE: u64 = 1 << 16;
    const TIME_SHIFT: u32 = 17;

    fn new(input: &Input) -> Self {
        let flag = if input.is_live() { 0 } else { Self::NOT_LIVE };
        Self {
            source: input.source,
            value: input.value,
            bits: (input.time.cast_unsigned() << Self::TIME_SHIFT) | flag | u64::from(input.output),
        }
    }

    fn key(&self) -> (u64, u16) {
        (self.source, self.bits as u16)
    }
}

/// A field of all inputs that is zero in most groups. It ends at the last input that has needed it.
#[derive(Debug, Default)]
struct OptionalColumn<T>(Vec<T>);

impl<T: Copy + Default + PartialEq> OptionalColumn<T> {
    #[inline]
    fn get(&self, position: usize) -> T {
        self.0.get(position).copied().unwrap_or_default()
    }

    #[inline]
    fn set(&mut self, position: usize, value: T) {
        if let Some(slot) = self.0.get_mut(position) {
            *slot = value;
        } else if value != T::default() {
            let missing = position + 1 - self.0.len();
            reserve_in_steps(&mut self.0, missing);
            self.0.resize(position, T::default());
            self.0.push(value);
        }
    }

    fn allocated_bytes(&self) -> usize {
        self.0.capacity() * size_of::<T>()
    }
}

/// The stored format of [`Inputs`].
#[derive(Serialize, Deserialize)]
struct StoredInputs {
    list: Vec<Input>,
}

/// A list of inputs, with an index that is built on demand.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "StoredInputs")]
pub(super) struct Inputs {
    list: Vec<PackedInput>,
    replicas: OptionalColumn<u16>,
    /// The time from each input's last sample to its staleness marker.
    stale_ages: OptionalColumn<u32>,
    index: HashTable<u32>,
    hasher: DefaultHashBuilder,
    /// Scrapes recur in the same order, so trying this position first saves two cache misses.
    expected: usize,
    /// The number of lookups since the index was last needed.
    predicted_lookups: usize,
}

impl Inputs {
    pub(super) fn new(list: Vec<Input>) -> Self {
        let mut inputs = Self {
            list: list.iter().map(PackedInput::new).collect(),
            ..Self::default()
        };
        for (position, input) in list.into_iter().enumerate() {
            inputs.set(position, input);
        }
        inputs
    }

    pub(super) fn len(&self) -> usize {
        self.list.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Input> {
        (0..self.len()).map(move |position| self.get(position))
    }

    #[inline]
    pub(super) fn get(&self, position: usize) -> Input {
        let packed = self.list[position];
        let (source, output) = packed.key();
        Input {
            source,
            time: (packed.bits >> PackedInput::TIME_SHIFT).cast_signed(),
            value: packed.value,
            output,
            replica: self.replicas.get(position),
            resumes_after: (packed.bits & PackedInput::NOT_LIVE != 0)
                .then(|| NonZeroU32::MIN.saturating_add(self.stale_ages.get(position))),
        }
    }

    /// The source and the output must not change.
    #[inline]
    pub(super) fn set(&mut self, position: usize, input: Input) {
        self.list[position] = PackedInput::new(&input);
        self.replicas.set(position, input.replica);
        if let Some(gap) = input.resumes_after {
            self.stale_ages.set(position, gap.get() - 1);
        }
    }

    /// Gives the value of one input to another, and leaves a zero.
    pub(super) fn move_value(&mut self, from: usize, to: usize) {
        self.list[to].value = std::mem::take(&mut self.list[from].value);
    }

    /// See [`Group::prefetch`](super::Group::prefetch).
    #[inline]
    pub(super) fn prefetch(&self) -> u64 {
        self.list
            .get(self.expected)
            .map_or(0, |input| input.source ^ input.bits)
    }

    #[inline]
    pub(super) fn find(&mut self, source: u64, output: u16) -> Option<usize> {
        self.predicted_lookups += 1;
        let position = match self.list.get(self.expected) {
            Some(input) if input.key() == (source, output) => self.expected,
            _ => self.find_in_index(source, output)?,
        };
        self.expected = if position + 1 < self.len() {
            position + 1
        } else {
            0
        };
        Some(position)
    }

    fn find_in_index(&mut self, source: u64, output: u16) -> Option<usize> {
        self.predicted_lookups = 0;

        let key_at = |position: &u32| self.list[*position as usize].key();
        let hash_at = |position: &u32| self.hasher.hash_one(key_at(position));
        let missing = self.index.len() as u32..self.list.len() as u32;
        self.index.reserve(missing.len(), hash_at);
        for position in missing {
            self.index
                .insert_unique(hash_at(&position), position, hash_at);
        }

        let key = (source, output);
        let position = self.index.find(self.hasher.hash_one(key), |position| {
            key_at(position) == key
        })?;
        Some(*position as usize)
    }

    /// Frees the index once enough lookups have done without it to pay for building it again.
    pub(super) fn release_unused_index(&mut self) {
        if self.predicted_lookups > 2 * self.len() {
            self.index = HashTable::new();
        }
    }

    /// Adds an input, and returns its position.
    pub(super) fn add(&mut self, source: u64, output: u16) -> usize {
        reserve_in_steps(&mut self.list, 1);
        self.list.push(PackedInput {
            source,
            value: 0.0,
            bits: PackedInput::NOT_LIVE | u64::from(output),
        });
        self.list.len() - 1
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.list.capacity() * size_of::<PackedInput>()
            + self.replicas.allocated_bytes()
            + self.stale_ages.allocated_bytes()
            + self.index.allocation_size()
    }
}

impl From<StoredInputs> for Inputs {
    fn from(stored: StoredInputs) -> Self {
        Self::new(stored.list)
    }
}

impl Serialize for Inputs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let list = self.iter().collect();
        StoredInputs { list }.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_in_a_steady_order_take_under_26_bytes_and_are_still_found() {
        let mut inputs = Inputs::default();
        for source in (0..100).cycle().take(400) {
            if inputs.find(source, 0).is_none() {
                inputs.add(source, 0);
            }
            inputs.release_unused_index();
        }

        assert!(inputs.allocated_bytes() < 2600);
        assert_eq!(inputs.find(57, 0), Some(57));
        assert_eq!(inputs.find(58, 1), None);
    }
}
