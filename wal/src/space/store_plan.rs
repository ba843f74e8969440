//! How much disk space the store may use in addition to the pending records.
//!
//! A stream with little data in a checkpoint shares its files with other streams, because a file
//! for each would make their number grow with the tenants. Shared files are compacted, which needs
//! space for a second copy, and they keep acknowledged records until then. Every size that RocksDB
//! uses for this follows from the space that is set aside for it.

use crate::options::{Options, SEGMENTS};

/// The WAL's directory may exceed its budget by one part in this many, plus `FIXED_BYTES`.
const BUDGET_PART: u64 = 10;

/// Space for the segments, a flush and small compactions. The documented limit is 96 MiB; the rest
/// is for the manifest, the metadata and the info log.
const FIXED_BYTES: u64 = 90 << 20;

/// The segments take at most one part in this many of a budget.
const SEGMENTS_PART: u64 = 16;

/// A budget does not make the segments smaller than this.
const SEGMENTS_BYTES_MIN: u64 = 8 * SEGMENTS as u64 * (1 << 20);

/// A compaction reads one file, and about ten of the next level.
const FILES_PER_COMPACTION: u64 = 16;

/// Smaller files would cost more in fsyncs than they save in space.
const FILE_BYTES_MIN: u64 = 512 << 10;

impl Options {
    /// Shrinks the segments for a small budget, which leaves their space to compactions.
    pub(crate) fn fit_segments_to_budget(&mut self) {
        if let Some(budget) = self.budget_bytes {
            let bytes = (budget / SEGMENTS_PART).max(SEGMENTS_BYTES_MIN);
            let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
            self.memtable_bytes = self.memtable_bytes.min(bytes);
        }
    }

    /// The space beyond a budget for acknowledged records and for the output of a compaction.
    pub(crate) fn maintenance_bytes(&self, budget: u64) -> u64 {
        let segments_and_flush = self.memtable_bytes as u64 * 3 / 2;
        let fixed = FIXED_BYTES.saturating_sub(segments_and_flush);
        budget / BUDGET_PART + fixed.min(segments_and_flush)
    }

    /// The part of the file system's reserve that a compaction may use.
    pub(crate) fn compaction_reserve_bytes(&self) -> u64 {
        let segments = self.memtable_bytes as u64;
        (self.disk_reserve_bytes.saturating_sub(segments) / 2).max(segments)
    }

    /// The most that one compaction writes, unless compactions lag behind.
    pub(crate) fn compaction_bytes(&self) -> u64 {
        let in_budget = self
            .budget_bytes
            .map_or(u64::MAX, |budget| self.maintenance_bytes(budget) / 2);
        self.compaction_reserve_bytes().min(in_budget)
    }

    /// The size of level 0 and of the base level. One compaction rewrites both, and each may exceed
    /// this size by a flush.
    pub(crate) fn base_level_bytes(&self) -> u64 {
        (self.compaction_bytes() / 3).max(FILE_BYTES_MIN)
    }

    /// The size of the files that compactions write.
    pub(crate) fn shared_file_bytes(&self) -> u64 {
        (self.compaction_bytes() / FILES_PER_COMPACTION).max(FILE_BYTES_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_and_maintenance_fit_in_a_tenth_of_the_budget_plus_96_mib() {
        for budget in (20..44).map(|power| 1u64 << power) {
            let mut options = Options::new("x");
            options.budget_bytes = Some(budget);
            options.fit_segments_to_budget();
            let segments = options.memtable_bytes as u64;
            let flush = options.rocksdb_bytes() as u64;
            let maintenance = options.maintenance_bytes(budget);
            assert!(segments + flush + maintenance <= budget / 10 + (96 << 20));
            assert!(options.compaction_bytes() * 2 <= maintenance);
            assert!(options.shared_file_bytes() >= 1 << 20, "{budget}");
        }
    }
}
