//! Verifies the integrity of a whole WAL.

use std::path::Path;

use super::{Contents, OfflineError, ReadOnlyWal, claim};
use crate::index::counts::Counts;
use crate::index::dispatch::ReadRange;
use crate::log::fetch;
use crate::options::READ_CHUNK_BYTES;
use crate::recovery;
use crate::recovery::corruption::Corruption;
use crate::recovery::replay::ReplayResult;
use crate::recovery::salvage;

/// The result of [`check`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Check {
    /// The contents, or `None` if the WAL must be repaired before it can be opened.
    pub contents: Option<Contents>,
    /// All corruptions found.
    pub damage: Vec<Corruption>,
    /// Torn writes at the end of segments or log files. Crashes leave these; they hold no
    /// acknowledged data unless `damage` says so.
    pub torn: Vec<Corruption>,
    /// The amount that is intact.
    pub whole: Counts,
    /// The amount that is missing.
    pub lost: Counts,
    /// Acknowledged sequences missing from the end of the WAL. They are not in `lost`, because
    /// their contents are unknown.
    pub missing: u64,
}

impl Check {
    /// Whether all acknowledged data is present and intact.
    pub fn is_sound(&self) -> bool {
        self.damage.is_empty() && self.missing == 0 && self.lost == Counts::default()
    }
}

/// Reads all pending records and the log files, and compares them with the metadata. Takes as long
/// as reading the backlog from disk.
///
/// # Errors
/// The WAL does not exist, is in use, or has a newer format. Corruption is not an error.
pub fn check(path: &Path) -> Result<Check, OfflineError> {
    let mut check = Check::default();
    let mut opened = match ReadOnlyWal::new(path) {
        Ok(opened) => opened,
        Err(OfflineError::Damaged { reason, .. }) => {
            let _lock = claim(path)?;
            check.damage.push(Corruption::of_store(&reason));
            check.read_log_files(path, 1, u64::MAX, &ReplayResult::default());
            return Ok(check);
        }
        Err(error) => return Err(error),
    };
    check.contents = Some(opened.contents());
    check.missing = opened.missing;
    if opened.marked.is_none() && opened.index.clock.sequence > 1 {
        let what = "the high watermark is missing or corrupt, so records lost from the end of \
                    the WAL cannot be detected";
        let file = recovery::mark_path(Path::new(""));
        check.damage.push(Corruption::new(Some(file), what));
    }
    let next = opened.index.clock.sequence;
    check.damage.extend(opened.replayed.damage.iter().cloned());
    check.read_log_files(path, next, next + check.missing, &opened.replayed);
    check.torn.extend(opened.replayed.torn.clone());
    for stream in opened.index.streams.keys() {
        check.read_stream(&opened, *stream);
    }
    Ok(check)
}

impl Check {
    /// Scans the log files for corruption. The acknowledged sequences `from..to` are missing from
    /// the store.
    fn read_log_files(&mut self, path: &Path, from: u64, to: u64, replayed: &ReplayResult) {
        let found = match salvage::read(&recovery::store_path(path), |sequence| {
            (from..to).contains(&sequence)
        }) {
            Ok(found) => found,
            Err(error) => {
                let what = format!("RocksDB's log files cannot be read: {error}");
                return self.damage.push(Corruption::new(None, what));
            }
        };
        self.torn = found.torn;
        self.damage.extend(found.damage);
        if self.missing == 0 {
            return;
        }
        let place = if self.damage.is_empty() {
            self.torn.first().cloned().unwrap_or_else(|| replayed.cut())
        } else {
            Corruption::new(
                None,
                "the records after the corruption are missing from the store",
            )
        };
        let whole = found.records.len() as u64;
        let what = match whole {
            0 => place.what.clone(),
            whole => format!(
                "{}; {whole} records can be restored by a repair",
                place.what
            ),
        };
        self.damage.push(Corruption {
            what,
            sequences: Some((from, to - 1)),
            records: Some(self.missing - whole.min(self.missing)),
            ..place
        });
    }

    /// Reads the pending records of a stream.
    fn read_stream(&mut self, opened: &ReadOnlyWal, id: u32) {
        let Some(head) = opened.index.streams.get(&id).map(|stream| stream.head) else {
            return;
        };
        let (from, mut seen) = opened.settled(id);
        let mut last = from.saturating_sub(1);
        let mut reading = ReadRange {
            streams: vec![id],
            from,
            to: head.sequence + 1,
            bytes: READ_CHUNK_BYTES,
        };
        while reading.from < reading.to && seen != head.total {
            let chunk = match fetch::merge(&opened.store, &reading, &mut self.damage) {
                Ok(chunk) => chunk,
                Err(error) => {
                    self.damage.push(Corruption::of_store(&error.message));
                    break;
                }
            };
            for stored in &chunk.records {
                self.gap(
                    id,
                    (last + 1, stored.place.sequence - 1),
                    stored.before() - seen,
                );
                (seen, last) = (stored.total, stored.place.sequence);
                self.whole += stored.counts;
            }
            reading.from = chunk.end;
        }
        self.gap(id, (last + 1, head.sequence), head.total - seen);
    }

    /// Reports a gap between two records.
    fn gap(&mut self, stream: u32, sequences: (u64, u64), lost: Counts) {
        if lost.records == 0 {
            return;
        }
        self.lost += lost;
        self.damage.push(Corruption {
            sequences: Some(sequences),
            records: Some(lost.records),
            items: Some(lost.items),
            ..Corruption::new(None, format!("records of stream {stream} are missing"))
        });
    }
}
