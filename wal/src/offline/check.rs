//! Reading all of a log to say whether it is whole.

use std::path::Path;

use super::{Contents, OfflineError, Opened, claim};
use crate::index::counts::Counts;
use crate::index::dispatch::Reading;
use crate::log::fetch;
use crate::options::READ_CHUNK_BYTES;
use crate::recovery;
use crate::recovery::corruption::Damage;
use crate::recovery::replay::Replayed;
use crate::recovery::salvage;

/// What [`check`] has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Check {
    /// What is in the log; `None` when it cannot be opened before it is repaired.
    pub contents: Option<Contents>,
    /// Every damaged place.
    pub damage: Vec<Damage>,
    /// Where segments or log files end in the middle of a write. That is what a crash leaves, and holds nothing
    /// that was acknowledged unless `damage` says so.
    pub torn: Vec<Damage>,
    /// What was read and is whole.
    pub whole: Counts,
    /// What should be there and is not.
    pub lost: Counts,
    /// Acknowledged sequences that are gone from the end of the log; not in `lost`, since nobody knows
    /// what they held.
    pub missing: u64,
}

impl Check {
    /// Whether everything that was acknowledged is there and whole.
    pub fn is_sound(&self) -> bool {
        self.damage.is_empty() && self.missing == 0 && self.lost == Counts::default()
    }
}

/// Reads everything that some queue owes, and the log files, and compares it with what should be
/// there. Takes as long as reading the backlog from the disk does.
///
/// # Errors
/// There is no log, a process has it open, or it is of a newer version. Damage is no error.
pub fn check(path: &Path) -> Result<Check, OfflineError> {
    let mut check = Check::default();
    let mut opened = match Opened::new(path) {
        Ok(opened) => opened,
        Err(OfflineError::Damaged { reason, .. }) => {
            let _lock = claim(path)?;
            check.damage.push(Damage::of_store(&reason));
            check.read_log_files(path, 1, u64::MAX, &Replayed::default());
            return Ok(check);
        }
        Err(error) => return Err(error),
    };
    check.contents = Some(opened.contents());
    check.missing = opened.missing;
    if opened.marked.is_none() && opened.book.clock.sequence > 1 {
        let what = "the high-water mark is gone or damaged; whether acknowledged records are \
                    missing from the end of the WAL cannot be told";
        let file = recovery::mark_path(Path::new(""));
        check.damage.push(Damage::new(Some(file), what));
    }
    let next = opened.book.clock.sequence;
    check.damage.extend(opened.replayed.damage.iter().cloned());
    check.read_log_files(path, next, next + check.missing, &opened.replayed);
    check.torn.extend(opened.replayed.torn.clone());
    for stream in opened.book.streams.keys() {
        check.read_stream(&opened, *stream);
    }
    Ok(check)
}

impl Check {
    /// Looks for damage in the log files. From `from` on up to before `to` acknowledged sequences are
    /// missing from the store.
    fn read_log_files(&mut self, path: &Path, from: u64, to: u64, replayed: &Replayed) {
        let found = match salvage::read(&recovery::store_path(path), |sequence| {
            (from..to).contains(&sequence)
        }) {
            Ok(found) => found,
            Err(error) => {
                let what = format!("the log files cannot be read: {error}");
                return self.damage.push(Damage::new(None, what));
            }
        };
        self.torn = found.torn;
        self.damage.extend(found.damage);
        if self.missing == 0 {
            return;
        }
        let place = match self.damage.is_empty() {
            true => self.torn.first().cloned().unwrap_or_else(|| replayed.cut()),
            false => Damage::new(None, "what lies behind the damage is not in the store"),
        };
        let whole = found.records.len() as u64;
        let what = match whole {
            0 => place.what.clone(),
            whole => format!(
                "{}; {whole} records can be put back by a repair",
                place.what
            ),
        };
        self.damage.push(Damage {
            what,
            sequences: Some((from, to - 1)),
            records: Some(self.missing - whole.min(self.missing)),
            ..place
        });
    }

    /// Reads what is owed of a stream.
    fn read_stream(&mut self, opened: &Opened, id: u32) {
        let Some(head) = opened.book.streams.get(&id).map(|stream| stream.head) else {
            return;
        };
        let (from, mut seen) = opened.settled(id);
        let mut last = from.saturating_sub(1);
        let mut reading = Reading {
            streams: vec![id],
            from,
            to: head.sequence + 1,
            bytes: READ_CHUNK_BYTES,
        };
        while reading.from < reading.to && seen != head.total {
            let chunk = match fetch::merge(&opened.store, &reading, &mut self.damage) {
                Ok(chunk) => chunk,
                Err(error) => {
                    self.damage.push(Damage::of_store(&error.message));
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

    /// Takes note of what is missing between two records.
    fn gap(&mut self, stream: u32, sequences: (u64, u64), lost: Counts) {
        if lost.records == 0 {
            return;
        }
        self.lost += lost;
        self.damage.push(Damage {
            sequences: Some(sequences),
            records: Some(lost.records),
            items: Some(lost.items),
            ..Damage::new(
                None,
                format!("records of stream {stream} were written and are gone"),
            )
        });
    }
}
