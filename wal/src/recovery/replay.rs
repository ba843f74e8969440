//! Reading the segments back into the write buffer, and telling a torn end from damage.
//!
//! A frame is known to have been synced if a later one says so, or if the high-water mark has its group. What is wrong
//! up to there is damage: it is named, costs the record or the frame that it hit, and the replay goes on behind it. What
//! is wrong further on is what a crash leaves, and ends the replay: nobody was answered for it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use crate::format::frame::{self, Frame};
use crate::format::metadata::{Clock, Key};
use crate::format::record::{Place, Stored};
use crate::format::segment::{self, Name, Written};
use crate::options::Options;
use crate::recovery::corruption::Damage;
use crate::store::{Store, StoreError};

/// What a replay has found.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    /// The number of the frame to go on with.
    pub(crate) next: u64,
    /// The segments with frames that count, in order.
    pub(crate) kept: Vec<Kept>,
    /// Whether RocksDB has all of them by now.
    pub(crate) is_stored: bool,
    /// A number that no frame has had.
    unused: u64,
    /// Sequences that damage between whole frames has cost.
    pub(crate) lost: u64,
    pub(crate) damage: Vec<Damage>,
    /// Where the last frame is not whole.
    pub(crate) torn: Option<Damage>,
    /// Whether whole frames are gone, and their notes with them.
    pub(crate) has_gaps: bool,
    /// The first and the last sequence that are neither in the store nor in the segments, which begin behind them.
    pub(crate) before: Option<(u64, u64)>,
}

/// A segment with frames that count.
#[derive(Debug)]
pub(crate) struct Kept {
    pub(crate) name: Name,
    /// Where the last of them ends, and the number behind its own.
    pub(crate) end: u64,
    pub(crate) next: u64,
    /// Where frames begin behind that.
    pub(crate) torn: Vec<u64>,
}

impl Replayed {
    /// Hands everything to RocksDB, so that notes can be mended there, and damage is not found again. The segments
    /// count until an `Appender` begins.
    pub(crate) fn store(&mut self, store: &Store, options: &Options) -> Result<(), StoreError> {
        store.buffer().seal();
        for _ in std::mem::take(&mut self.kept) {
            store.checkpoint(options, None)?;
        }
        // It has nothing, if there was no segment.
        store.buffer().forget_oldest();
        (self.is_stored, self.next) = (true, self.unused);
        Ok(())
    }

    /// Where the segments end, for a log that should have gone on.
    pub(crate) fn cut(&self) -> Damage {
        let last = self.kept.last().map(|last| (last.name.path(), last.end));
        let (file, offset) = last.unzip();
        self.torn.clone().unwrap_or_else(|| Damage {
            offset,
            ..Damage::new(file, "the end of the WAL is gone")
        })
    }
}

/// A frame, and where it is.
struct Found<'a> {
    segment: &'a Written,
    at: u64,
    frame: Frame,
}

/// Puts what the segments have beyond the last checkpoint into the store's buffer. Changes nothing on the disk.
/// `acknowledged` is what the mark says.
pub(crate) fn replay(log: &Path, store: &Store, acknowledged: u64) -> Result<Replayed, StoreError> {
    let notes = match store.notes() {
        Err(error) if error.damage => Vec::new(),
        notes => notes?,
    };
    let note = |wanted| Some(&notes.iter().find(|(key, _)| *key == wanted)?.1[..]);
    let first = note(Key::Checkpoint).and_then(|note| note.try_into().ok());
    let clock = note(Key::Clock).and_then(Clock::decode).unwrap_or_default();
    let mut replay = Replay {
        store,
        filed: store.bulk_ranges()?.into_iter().collect(),
        sequence: clock.sequence,
        gap: None,
        replayed: Replayed {
            next: first.map_or(1, u64::from_le_bytes).max(1),
            ..Replayed::default()
        },
    };
    let failed = |error| StoreError::other(&format!("cannot read the segments: {error}"));
    replay.run(log, acknowledged).map_err(failed)?;
    Ok(replay.replayed)
}

/// The same for a log that is to go on: what a killed process had not synced will be built on.
pub(crate) fn recover(
    log: &Path,
    store: &Store,
    acknowledged: u64,
) -> Result<Replayed, StoreError> {
    let replayed = replay(log, store, acknowledged)?;
    for file in replayed.kept.iter().map(|kept| log.join(kept.name.path())) {
        let failed = |error| StoreError::other(&format!("cannot sync {}: {error}", file.display()));
        File::open(&file)
            .and_then(|file| file.sync_data())
            .map_err(failed)?;
    }
    Ok(replayed)
}

struct Replay<'a> {
    store: &'a Store,
    /// The first and the last place in each bulk file.
    filed: BTreeMap<Place, Place>,
    /// The sequence with which the next group should begin.
    sequence: u64,
    /// Damage of which the next group will show what it cost, and whether it lies before all frames.
    gap: Option<(usize, bool)>,
    replayed: Replayed,
}

impl Replay<'_> {
    fn run(&mut self, log: &Path, acknowledged: u64) -> io::Result<()> {
        let names = segment::list(log)?.into_iter();
        let segments = names.map(|name| Written::open(log, name));
        let segments = segments.collect::<io::Result<Vec<_>>>()?;
        let (first, mut frames) = (self.replayed.next, BTreeMap::new());
        let mut begins = Vec::new();
        for segment in &segments {
            for (at, frame) in segment.frames()? {
                begins.push((segment.name(), at));
                match frame {
                    Some(frame) if frame.header.number < first => {}
                    Some(frame) => {
                        self.replayed.torn = None;
                        frames.insert(frame.header.number, Found { segment, at, frame });
                    }
                    None => self.replayed.torn = Some(located(segment, at, TORN)),
                }
            }
        }
        self.replayed.unused = frames.keys().last().map_or(first, |last| last + 1);
        let synced = frames.values().map(|found| {
            let header = &found.frame.header;
            let sequences = &header.sequences;
            match !sequences.is_empty() && sequences.end - 1 <= acknowledged {
                true => header.number,
                false => header.synced,
            }
        });
        let synced = synced.max().unwrap_or(0);
        let frames = self.those_that_count(frames, first, synced)?;
        self.close_gap(acknowledged.saturating_add(1));
        if let Some(last) = self.replayed.kept.last_mut() {
            begins.retain(|(name, at)| *name == last.name && *at >= last.end);
            last.torn = begins.into_iter().map(|(_, at)| at).collect();
            self.replayed.next = last.next;
        }
        self.apply(frames)
    }

    fn those_that_count<'s>(
        &mut self,
        frames: BTreeMap<u64, Found<'s>>,
        mut expected: u64,
        synced: u64,
    ) -> io::Result<Vec<Found<'s>>> {
        let mut counting = Vec::new();
        for (number, found) in frames {
            if number > expected && expected <= synced {
                self.note_gap(&found);
                expected = number.min(synced + 1);
            }
            if number > expected || number > synced && !found.is_whole()? {
                self.replayed.torn = Some(located(found.segment, found.at, TORN));
                break;
            }
            if !found.frame.header.sequences.is_empty() {
                self.replayed.lost += self.close_gap(found.frame.header.sequences.start);
                self.sequence = found.frame.header.sequences.end;
            }
            expected = number + 1;
            let name = found.segment.name();
            self.replayed.kept.pop_if(|kept| kept.name == name);
            self.replayed.kept.push(Kept {
                name,
                end: found.at + found.frame.length,
                next: expected,
                torn: Vec::new(),
            });
            counting.push(found);
        }
        Ok(counting)
    }

    /// Frames are gone before this one.
    fn note_gap(&mut self, behind: &Found<'_>) {
        let file = behind.segment.name().path();
        let damage = match self.replayed.kept.last() {
            Some(last) if last.name.path() == file => located(behind.segment, last.end, GONE),
            _ if behind.at > 0 => located(behind.segment, 0, GONE),
            _ => Damage::new(Some(file), "what was written before this file is gone"),
        };
        let is_first = self.replayed.kept.is_empty();
        self.gap
            .get_or_insert((self.replayed.damage.len(), is_first));
        self.replayed.damage.push(damage);
        self.replayed.has_gaps = true;
    }

    /// The next group begins with this sequence. Gives how many are gone that RocksDB's log cannot have either.
    fn close_gap(&mut self, sequence: u64) -> u64 {
        let Some((index, is_first)) = self.gap.take().filter(|_| sequence > self.sequence) else {
            return 0;
        };
        let gone = Some((self.sequence, sequence - 1));
        self.replayed.damage[index].sequences = gone;
        if is_first {
            self.replayed.before = gone;
            return 0;
        }
        sequence - self.sequence
    }

    /// Whether a checkpoint that was cut short has put a record into a file. The bounds of files alone do not tell: one
    /// with a deletion names a record behind it.
    fn is_filed(&self, place: Place) -> bool {
        let file = self.filed.range(..=place).next_back();
        file.is_some_and(|(_, last)| place <= *last) && self.store.is_in_bulk(place)
    }

    /// What is trimmed further on is not read.
    fn apply(&mut self, frames: Vec<Found<'_>>) -> io::Result<()> {
        let mut trimmed: BTreeMap<u32, u64> = BTreeMap::new();
        for (stream, _, to) in frames.iter().flat_map(|found| &found.frame.changes.trims) {
            let below = trimmed.entry(*stream).or_default();
            *below = (*below).max(*to);
        }
        let mut segment = None;
        for mut found in frames {
            let name = found.segment.name();
            if segment.replace(name).is_some_and(|before| before != name) {
                self.store.buffer().seal();
            }
            for &(place, offset, length) in &found.frame.records {
                let is_trimmed = trimmed.get(&place.stream) > Some(&place.sequence);
                if is_trimmed || self.is_filed(place) {
                    continue;
                }
                let at = found.at + offset;
                match Stored::open(place, found.segment.read(at, length)?.into()) {
                    Ok(stored) => found.frame.changes.records.push(stored),
                    Err(flaw) => {
                        self.replayed.lost += 1;
                        self.replayed.damage.push(Damage {
                            sequences: Some((place.sequence, place.sequence)),
                            ..located(found.segment, at, &flaw.to_string())
                        });
                    }
                }
            }
            self.store.buffer().apply(&found.frame.changes);
        }
        Ok(())
    }
}

impl Found<'_> {
    fn is_whole(&self) -> io::Result<bool> {
        let mut records = Vec::with_capacity(self.frame.records.len());
        for &(place, offset, length) in &self.frame.records {
            let value = self.segment.read(self.at + offset, length)?;
            match Stored::open(place, value.into()) {
                Ok(stored) => records.push(stored),
                Err(_) => return Ok(false),
            }
        }
        let found = frame::digest(&records);
        Ok(self.frame.digest.is_none_or(|digest| digest == found))
    }
}

const TORN: &str = "a frame is not whole";
const GONE: &str = "a frame cannot be read";

fn located(segment: &Written, at: u64, what: &str) -> Damage {
    Damage {
        offset: Some(at),
        ..Damage::new(Some(segment.name().path()), what)
    }
}
