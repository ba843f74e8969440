//! Reading the segments back into the write buffer, and telling a torn end from damage.
//!
//! A frame is known to have been synced if a later one says so, or if the high-water mark has its group. What is wrong
//! up to there is damage: it is named, costs the record or the frame that it hit, and the replay goes on behind it. What
//! is wrong further on is what a crash leaves, and ends the replay: nobody was answered for it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use crate::damage::Damage;
use crate::frame::Frame;
use crate::notes::{Clock, Key};
use crate::options::Options;
use crate::record::{Place, Stored};
use crate::segment::{self, Written};
use crate::store::{Store, StoreError};

/// What a replay has found.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    /// A number that no frame has had.
    pub(crate) next: u64,
    pub(crate) damage: Vec<Damage>,
    /// Where the last frame is not whole.
    pub(crate) torn: Option<Damage>,
    /// Whether whole frames are gone, and their notes with them.
    pub(crate) has_gaps: bool,
    /// The first and the last sequence that are neither in the store nor in the segments, which begin behind them.
    pub(crate) before: Option<(u64, u64)>,
    /// Where the last frame that counts ends.
    end: Option<(PathBuf, u64)>,
}

impl Replayed {
    /// Where the segments end, for a log that should have gone on.
    pub(crate) fn cut(&self) -> Damage {
        let (file, offset) = self.end.clone().unzip();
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
    replay.run(log, acknowledged).map_err(|error| {
        let folder = log.join(segment::FOLDER);
        StoreError::other(&format!("cannot read {}: {error}", folder.display()))
    })?;
    Ok(replay.replayed)
}

/// The same, and hands it to RocksDB. The segments count until an `Appender` begins.
pub(crate) fn recover(
    options: &Options,
    store: &Store,
    acknowledged: u64,
) -> Result<Replayed, StoreError> {
    let replayed = replay(&options.path, store, acknowledged)?;
    if replayed.end.is_some() {
        store.buffer().seal();
        store.checkpoint(options, None)?;
    }
    Ok(replayed)
}

struct Replay<'a> {
    store: &'a Store,
    /// The first and the last place in each bulk file: a checkpoint that was cut short has left some.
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
        for segment in &segments {
            for (at, frame) in segment.frames()? {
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
        self.replayed.next = frames.keys().last().map_or(first, |last| last + 1);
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
                self.close_gap(found.frame.header.sequences.start);
                self.sequence = found.frame.header.sequences.end;
            }
            let end = found.at + found.frame.length;
            self.replayed.end = Some((found.segment.name().path(), end));
            counting.push(found);
            expected = number + 1;
        }
        Ok(counting)
    }

    /// Frames are gone before this one.
    fn note_gap(&mut self, behind: &Found<'_>) {
        let file = behind.segment.name().path();
        let damage = match &self.replayed.end {
            Some((before, end)) if *before == file => located(behind.segment, *end, GONE),
            _ if behind.at > 0 => located(behind.segment, 0, GONE),
            _ => Damage::new(Some(file), "what was written before this file is gone"),
        };
        let is_first = self.replayed.end.is_none();
        self.gap
            .get_or_insert((self.replayed.damage.len(), is_first));
        self.replayed.damage.push(damage);
        self.replayed.has_gaps = true;
    }

    /// The next group begins with this sequence.
    fn close_gap(&mut self, sequence: u64) {
        let Some((index, is_first)) = self.gap.take().filter(|_| sequence > self.sequence) else {
            return;
        };
        let gone = Some((self.sequence, sequence - 1));
        self.replayed.damage[index].sequences = gone;
        if is_first {
            self.replayed.before = gone;
        }
    }

    /// What is trimmed further on is not read.
    fn apply(&mut self, frames: Vec<Found<'_>>) -> io::Result<()> {
        let mut trimmed: BTreeMap<u32, u64> = BTreeMap::new();
        for (stream, _, to) in frames.iter().flat_map(|found| &found.frame.changes.trims) {
            let below = trimmed.entry(*stream).or_default();
            *below = (*below).max(*to);
        }
        for mut found in frames {
            for &(place, offset, length) in &found.frame.records {
                let is_trimmed = trimmed.get(&place.stream) > Some(&place.sequence);
                let file = self.filed.range(..=place).next_back();
                if is_trimmed || file.is_some_and(|(_, last)| place <= *last) {
                    continue;
                }
                let at = found.at + offset;
                match Stored::open(place, found.segment.read(at, length)?.into()) {
                    Ok(stored) => found.frame.changes.records.push(stored),
                    Err(flaw) => self.replayed.damage.push(Damage {
                        sequences: Some((place.sequence, place.sequence)),
                        ..located(found.segment, at, &flaw.to_string())
                    }),
                }
            }
            self.store.buffer().apply(&found.frame.changes);
        }
        Ok(())
    }
}

impl Found<'_> {
    fn is_whole(&self) -> io::Result<bool> {
        for &(place, offset, length) in &self.frame.records {
            let value = self.segment.read(self.at + offset, length)?;
            if Stored::open(place, value.into()).is_err() {
                return Ok(false);
            }
        }
        Ok(true)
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
