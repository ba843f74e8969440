//! Tracks start timestamps, so that a zero sample is inserted once for each.

use std::collections::HashMap;

/// The start timestamps of a target's series, by cache index.
#[derive(Debug, Default)]
pub(super) struct StartTimestamps {
    known: HashMap<u32, i64>,
    /// Samples of the current metric, buffered until its `_created` line.
    pub(super) waiting: Vec<PendingSample>,
}

/// A sample waiting for its start timestamp.
#[derive(Debug)]
pub(super) struct PendingSample {
    pub(super) slot: u32,
    pub(super) value: f64,
    pub(super) time: i64,
    pub(super) exemplar: Option<super::collect::EncodedExemplar>,
}

impl StartTimestamps {
    pub(super) fn memory_size(&self) -> usize {
        super::collect::table_size(&self.known)
    }

    /// Whether to insert a zero at `start` before a sample at `time`, all in Unix milliseconds.
    /// That is the case if the series was reset, or started after `watched`, the start of this
    /// component. For an earlier start, a previous scraper has already written the zero, and a
    /// backend would reject it as out of order.
    pub(super) fn begins(&mut self, slot: u32, start: i64, time: i64, watched: i64) -> bool {
        if start <= 0 || start >= time {
            return false;
        }
        match self.known.insert(slot, start) {
            Some(before) => start > before,
            None => start >= watched,
        }
    }

    /// Updates indices after the series cache was compacted.
    pub(super) fn relocate(&mut self, moved: &[u32]) {
        let known = std::mem::take(&mut self.known);
        self.known = known
            .into_iter()
            .filter_map(|(slot, start)| {
                let to = moved.get(slot as usize).copied()?;
                (to != u32::MAX).then_some((to, start))
            })
            .collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_is_inserted_once_per_start() {
        let mut starts = StartTimestamps::default();
        assert!(
            !starts.begins(0, 50, 200, 100),
            "started before the component"
        );
        assert!(!starts.begins(0, 50, 300, 100));
        assert!(starts.begins(0, 250, 300, 100), "it was reset");
        assert!(!starts.begins(0, 250, 400, 100));
        assert!(starts.begins(1, 150, 200, 100));
        assert!(
            !starts.begins(2, 300, 300, 100),
            "the start must precede the sample"
        );
        starts.relocate(&[u32::MAX, 0]);
        assert!(
            !starts.begins(0, 150, 500, 100),
            "index 0 is now the second series"
        );
    }
}
