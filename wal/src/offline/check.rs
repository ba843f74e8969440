//! Verifies the integrity of a whole WAL.

use std::path::Path;

use super::{Contents, OfflineError, ReadOnlyWal, lock_directory};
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
    let mut wal = match ReadOnlyWal::new(path) {
        Ok(wal) => wal,
        Err(OfflineError::Damaged { reason, .. }) => {
            let _lock = lock_directory(path)?;
            check.damage.push(Corruption::from_store_error(&reason));
            check.read_log_files(path, 1, u64::MAX, &ReplayResult::default());
            return Ok(check);
        }
        Err(error) => return Err(error),
    };

    check.contents = Some(wal.contents());
    check.missing = wal.missing;
    if wal.watermark.is_none() && wal.index.next_ids.sequence > 1 {
        let description = "the high watermark is missing or corrupt, so records lost from the end of \
                    the WAL cannot be detected";
        let file = recovery::high_watermark_path(Path::new(""));
        check.damage.push(Corruption::new(Some(file), description));
    }

    let next = wal.index.next_ids.sequence;
    check
        .damage
        .extend(wal.replayed.corruptions.iter().cloned());
    check.read_log_files(path, next, next + check.missing, &wal.replayed);
    check.torn.extend(wal.replayed.torn.clone());

    for stream in wal.index.streams.keys() {
        check.read_stream(&wal, *stream);
    }
    Ok(check)
}

impl Check {
    /// Scans the log files for corruption. The acknowledged sequences `from..to` are missing from
    /// the store.
    fn read_log_files(&mut self, path: &Path, from: u64, to: u64, replayed: &ReplayResult) {
        let salvaged = match salvage::read(&recovery::store_path(path), |sequence| {
            (from..to).contains(&sequence)
        }) {
            Ok(salvaged) => salvaged,
            Err(error) => {
                let description = format!("RocksDB's log files cannot be read: {error}");
                return self.damage.push(Corruption::new(None, description));
            }
        };

        self.torn = salvaged.torn;
        self.damage.extend(salvaged.corruptions);
        if self.missing == 0 {
            return;
        }

        let location = if self.damage.is_empty() {
            self.torn
                .first()
                .cloned()
                .unwrap_or_else(|| replayed.describe_truncation())
        } else {
            Corruption::new(
                None,
                "the records after the corruption are missing from the store",
            )
        };

        let intact_records = salvaged.records.len() as u64;
        let description = match intact_records {
            0 => location.what.clone(),
            intact_records => format!(
                "{}; {intact_records} records can be restored by a repair",
                location.what
            ),
        };
        self.damage.push(Corruption {
            what: description,
            sequences: Some((from, to - 1)),
            records: Some(self.missing - intact_records.min(self.missing)),
            ..location
        });
    }

    /// Reads the pending records of a stream.
    fn read_stream(&mut self, wal: &ReadOnlyWal, id: u32) {
        let Some(head) = wal.index.streams.get(&id).map(|stream| stream.head) else {
            return;
        };
        let (from, mut read_total) = wal.slowest_cursor(id);
        let mut last = from.saturating_sub(1);
        let mut range = ReadRange {
            streams: vec![id],
            from,
            to: head.sequence + 1,
            bytes: READ_CHUNK_BYTES,
        };

        while range.from < range.to && read_total != head.total {
            let chunk = match fetch::merge(&wal.store, &range, &mut self.damage) {
                Ok(chunk) => chunk,
                Err(error) => {
                    self.damage
                        .push(Corruption::from_store_error(&error.message));
                    break;
                }
            };
            for stored in &chunk.records {
                self.record_gap(
                    id,
                    (last + 1, stored.key.sequence - 1),
                    stored.before() - read_total,
                );
                read_total = stored.total;
                last = stored.key.sequence;
                self.whole += stored.counts;
            }
            range.from = chunk.end;
        }

        self.record_gap(id, (last + 1, head.sequence), head.total - read_total);
    }

    /// Reports a gap between two records.
    fn record_gap(&mut self, stream: u32, sequences: (u64, u64), lost: Counts) {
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
