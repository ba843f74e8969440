//! Frees the disk space of acknowledged records: by deleting whole files if possible, and otherwise
//! by rewriting, one bounded step at a time, the files that free the most for their size.

use std::ops::Range;
use std::sync::atomic::Ordering;

use crate::error::Error;
use crate::format::record::RecordKey;
use crate::index::WalIndex;
use crate::log::shared::SharedState;
use crate::options::Options;
use crate::space::store_space::StoreUsage;
use crate::store::files::FileKind;
use crate::store::{RocksStore, StoreError};

/// The compactions in one rewrite of shared files. One of them merges level 0 and frees little.
const COMPACTIONS_PER_REWRITE: u64 = 4;

/// Does one step. Returns whether there may be another.
pub(crate) fn reclaim_disk_space(shared: &SharedState) -> Result<bool, Error> {
    let store = shared.store()?;
    let store_error = |error: StoreError| Error::Store(error.message);
    if !StoreUsage::measure(shared, &store).has_garbage(&shared.options) {
        return Ok(false);
    }

    let trim_points = shared.index().take_new_trim_points();
    for to in trim_points {
        store
            .drop_files(to.stream, to.sequence)
            .map_err(store_error)?;
    }

    let usage = StoreUsage::measure(shared, &store);
    if !usage.needs_rewrite(
        &shared.options,
        shared.disk_headroom.load(Ordering::Relaxed),
    ) {
        return Ok(false);
    }

    let has_freed = rewrite_files(shared, &store).map_err(store_error)?;
    if !has_freed {
        // For example, a checkpoint that was repeated after a crash leaves records in two files.
        let unexplained = &shared.unexplained_bytes;
        unexplained.store(usage.garbage_bytes, Ordering::Relaxed);
    }
    Ok(has_freed)
}

/// The keys between the pending records of two streams.
#[derive(Clone, Copy)]
struct GarbageRange {
    /// Lies in an earlier stream than `to` if the streams in between were removed.
    from: RecordKey,
    /// The stream's trim point.
    to: RecordKey,
    /// The pending bytes that follow.
    live_bytes: u64,
}

/// Files that can be rewritten in one step.
#[derive(Debug, PartialEq, Eq)]
struct RewriteStep {
    kind: FileKind,
    /// Indexes of garbage ranges.
    ranges: Range<usize>,
    freed_bytes: u64,
    written_bytes: u64,
}

impl WalIndex {
    /// The trim points that have moved since the last call.
    fn take_new_trim_points(&mut self) -> Vec<RecordKey> {
        let removed = self.discarded.drain(..);
        let mut points: Vec<_> = removed.map(|id| RecordKey::new(id, u64::MAX)).collect();
        if std::mem::replace(&mut self.trims_reclaimed, self.trims_done) != self.trims_done {
            for (id, stream) in &mut self.streams {
                if stream.trimmed > std::mem::replace(&mut stream.reclaimed, stream.trimmed) {
                    points.push(RecordKey::new(*id, stream.trimmed));
                }
            }
        }
        points
    }

    fn garbage_ranges(&self) -> Vec<GarbageRange> {
        let streams = self.streams.iter();
        let streams = streams.map(|(id, it)| (*id, it.trimmed, self.stream_live(*id, it).bytes));
        // The last streams may have been removed too.
        let end = (self.next_ids.stream, 0, 0);

        let mut next = 0;
        let to_range = |(id, trimmed, live_bytes): (u32, u64, u64)| GarbageRange {
            from: RecordKey::new(std::mem::replace(&mut next, id.saturating_add(1)), 0),
            to: RecordKey::new(id, trimmed),
            live_bytes,
        };
        streams.chain([end]).map(to_range).collect()
    }
}

/// Does the most profitable step. Returns whether it freed space.
fn rewrite_files(shared: &SharedState, store: &RocksStore) -> Result<bool, StoreError> {
    let ranges = shared.index().garbage_ranges();
    let measure = |kind, ranges: &[GarbageRange]| {
        store.range_bytes(kind, ranges.iter().map(|range| (range.from, range.to)))
    };

    let live: Vec<u64> = ranges.iter().map(|range| range.live_bytes).collect();
    let Some(step) = choose_step(
        &shared.options,
        &live,
        &measure(FileKind::Shared, &ranges),
        &measure(FileKind::Bulk, &ranges),
    ) else {
        return Ok(false);
    };

    // The trims of removed streams may still be in the segments.
    store.trim()?;
    let ranges = &ranges[step.ranges];
    let trim_points: Vec<_> = ranges.iter().map(|range| range.to).collect();
    store.rewrite(step.kind, ranges[0].from, &trim_points)?;
    Ok(measure(step.kind, ranges).into_iter().sum::<u64>() < step.freed_bytes)
}

/// The step that frees the most for what it writes, given the pending bytes of each stream and the
/// garbage before them in each kind of file.
fn choose_step(
    options: &Options,
    live: &[u64],
    shared_garbage: &[u64],
    bulk_garbage: &[u64],
) -> Option<RewriteStep> {
    let bulk_steps = bulk_garbage.iter().enumerate();
    let mut steps: Vec<_> = bulk_steps
        .map(|(index, freed_bytes)| RewriteStep {
            kind: FileKind::Bulk,
            ranges: index..index + 1,
            freed_bytes: *freed_bytes,
            written_bytes: options.segment_bytes(),
        })
        .collect();

    // A step starts and ends with garbage, and also writes the pending records in between.
    let step_bytes = COMPACTIONS_PER_REWRITE * options.compaction_bytes();
    let has_garbage = |index: &usize| shared_garbage[*index] > 0;
    let mut next = 0;
    while let Some(first) = (next..live.len()).find(has_garbage) {
        let mut step = RewriteStep {
            kind: FileKind::Shared,
            ranges: first..first,
            freed_bytes: 0,
            written_bytes: 0,
        };
        let mut written_bytes = options.compaction_bytes();
        next = first;
        while next < live.len() && written_bytes <= step_bytes {
            if has_garbage(&next) {
                step.ranges.end = next + 1;
                step.freed_bytes += shared_garbage[next];
                step.written_bytes = written_bytes;
            }
            written_bytes += live[next];
            next += 1;
        }
        steps.push(step);
    }

    let profit = |step: &RewriteStep| step.freed_bytes as f64 / step.written_bytes as f64;
    let steps = steps.into_iter().filter(|step| step.freed_bytes > 0);
    steps.max_by(|a, b| profit(a).total_cmp(&profit(b)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(live: &[u64], shared: &[u64], bulk: &[u64]) -> Option<(FileKind, Range<usize>)> {
        let [live, shared, bulk] =
            [live, shared, bulk].map(|sizes| sizes.iter().map(|it| it << 20).collect::<Vec<_>>());
        choose_step(&Options::new("x"), &live, &shared, &bulk).map(|step| (step.kind, step.ranges))
    }

    #[test]
    fn step_skips_large_backlogs_and_takes_the_most_garbage() {
        let live = [10, 10, 5000, 10, 10, 10];
        let none = [0; 6];
        assert_eq!(choose(&live, &none, &none), None);
        assert_eq!(
            choose(&live, &[0, 20, 20, 5, 5, 0], &none),
            Some((FileKind::Shared, 1..3))
        );
        assert_eq!(
            choose(&live, &[0, 5, 5, 20, 20, 0], &none),
            Some((FileKind::Shared, 3..5))
        );
        assert_eq!(
            choose(&live, &[0, 5, 5, 20, 20, 0], &[0, 1, 0, 0, 0, 12]),
            Some((FileKind::Bulk, 5..6))
        );
    }
}
