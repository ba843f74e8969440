//! The last sample of each input series of a group.

use std::{
    hash::BuildHasher,
    num::NonZeroU32,
    ops::{Deref, DerefMut},
};

use hashbrown::{DefaultHashBuilder, HashTable};
use serde::{Deserialize, Serialize};

use super::growth_step;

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

    pub(super) fn mark_stale(&mut self, time: i64) {
        let age = u32::try_from(time - self.time).unwrap_or(u32::MAX);
        self.resumes_after = Some(NonZeroU32::MIN.saturating_add(age));
    }

    /// Sets the baseline to zero at a counter's start time.
    pub(super) fn restart(&mut self, time: i64) {
        self.time = time;
        self.value = 0.0;
        self.mark_stale(time);
    }

    fn key(&self) -> (u64, u16) {
        (self.source, self.output)
    }
}

/// A list of inputs, with an index that is rebuilt on demand.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Inputs {
    list: Vec<Input>,
    #[serde(skip)]
    index: HashTable<u32>,
    #[serde(skip)]
    hasher: DefaultHashBuilder,
    /// Scrapes recur in the same order, so trying this position first saves two cache misses.
    #[serde(skip)]
    expected: usize,
}

impl Inputs {
    pub(super) fn new(mut list: Vec<Input>) -> Self {
        list.shrink_to_fit();
        Self {
            list,
            ..Self::default()
        }
    }

    #[inline]
    pub(super) fn find(&mut self, source: u64, output: u16) -> Option<usize> {
        let position = match self.list.get(self.expected) {
            Some(input) if input.key() == (source, output) => self.expected,
            _ => self.find_in_index(source, output)?,
        };
        self.expected = position + 1;
        Some(position)
    }

    fn find_in_index(&mut self, source: u64, output: u16) -> Option<usize> {
        let key_at = |position: &u32| self.list[*position as usize].key();
        let hash_at = |position: &u32| self.hasher.hash_one(key_at(position));
        for position in self.index.len() as u32..self.list.len() as u32 {
            self.index
                .insert_unique(hash_at(&position), position, hash_at);
        }

        let key = (source, output);
        let position = self.index.find(self.hasher.hash_one(key), |position| {
            key_at(position) == key
        })?;
        Some(*position as usize)
    }

    /// Adds an input, and returns its position.
    pub(super) fn add(&mut self, source: u64, output: u16) -> usize {
        if self.list.len() == self.list.capacity() {
            self.list.reserve_exact(growth_step(self.list.len()));
        }
        self.list.push(Input {
            source,
            time: 0,
            value: 0.0,
            output,
            replica: 0,
            resumes_after: Some(NonZeroU32::MIN),
        });
        self.list.len() - 1
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.list.capacity() * size_of::<Input>() + self.index.allocation_size()
    }
}

impl Deref for Inputs {
    type Target = [Input];

    fn deref(&self) -> &[Input] {
        &self.list
    }
}

impl DerefMut for Inputs {
    fn deref_mut(&mut self) -> &mut [Input] {
        &mut self.list
    }
}
