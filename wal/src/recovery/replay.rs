//! Replays the segments into the write buffer, and distinguishes a torn tail from corruption.
//!
//! A frame is known to be synced if a later frame says so or the high watermark covers its group.
//! An error up to that point is corruption: it is reported, loses the affected record or frame, and
//! the replay continues. An error after that point is a torn write that was never acknowledged, and
//! ends the replay.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use crate::format::frame::{self, DecodedFrame};
use crate::format::metadata::{IdAllocator, MetadataKey};
use crate::format::record::{RecordKey, StoredRecord};
use crate::format::segment::{self, SegmentName, SegmentReader};
use crate::options::Options;
use crate::recovery::corruption::Corruption;
use crate::store::{RocksStore, StoreError};

/// The result of a replay.
#[derive(Debug, Default)]
pub(crate) struct ReplayResult {
    /// The next frame number.
    pub(crate) next: u64,
    /// The segments with valid frames, in order.
    pub(crate) kept: Vec<ValidSegment>,
    /// Whether all of them have been moved to RocksDB.
    pub(crate) is_stored: bool,
    /// A frame number that has never been used.
    unused: u64,
    /// The number of sequences lost to corruption between intact frames.
    pub(crate) lost: u64,
    pub(crate) damage: Vec<Corruption>,
    /// The location of a torn last frame.
    pub(crate) torn: Option<Corruption>,
    /// Whether whole frames, and so their metadata, are missing.
    pub(crate) has_gaps: bool,
    /// The first and last sequence missing between the store and the start of the segments.
    pub(crate) before: Option<(u64, u64)>,
}

/// A segment with valid frames.
#[derive(Debug)]
pub(crate) struct ValidSegment {
    pub(crate) name: SegmentName,
    /// The end offset of the last valid frame, and the next frame number.
    pub(crate) end: u64,
    pub(crate) next: u64,
    /// The offsets of frames after that.
    pub(crate) torn: Vec<u64>,
}

impl ReplayResult {
    /// Moves everything to RocksDB, so that the metadata can be repaired there and the corruption
    /// is not reported again. The segments stay valid until an `Appender` starts.
    pub(crate) fn store(
        &mut self,
        store: &RocksStore,
        options: &Options,
    ) -> Result<(), StoreError> {
        store.buffer().seal();
        for _ in std::mem::take(&mut self.kept) {
            store.checkpoint(options, None)?;
        }
        // It is empty if there was no segment.
        store.buffer().forget_oldest();
        (self.is_stored, self.next) = (true, self.unused);
        Ok(())
    }

    /// Reports the end of the segments as the location of a truncation.
    pub(crate) fn cut(&self) -> Corruption {
        let last = self.kept.last().map(|last| (last.name.path(), last.end));
        let (file, offset) = last.unzip();
        self.torn.clone().unwrap_or_else(|| Corruption {
            offset,
            ..Corruption::new(file, "the end of the WAL is missing")
        })
    }
}

/// A frame and its location.
struct ReplayProgress<'a> {
    segment: &'a SegmentReader,
    at: u64,
    frame: DecodedFrame,
}

/// Loads the frames after the last checkpoint into the store's buffer, without changing the disk.
/// `acknowledged` is the high watermark.
pub(crate) fn replay(
    log: &Path,
    store: &RocksStore,
    acknowledged: u64,
) -> Result<ReplayResult, StoreError> {
    let notes = match store.notes() {
        Err(error) if error.damage => Vec::new(),
        notes => notes?,
    };
    let note = |wanted| Some(&notes.iter().find(|(key, _)| *key == wanted)?.1[..]);
    let first = note(MetadataKey::Checkpoint).and_then(|note| note.try_into().ok());
    let clock = note(MetadataKey::Clock)
        .and_then(IdAllocator::decode)
        .unwrap_or_default();
    let mut replay = SegmentReplay {
        store,
        filed: store.bulk_ranges()?.into_iter().collect(),
        sequence: clock.sequence,
        gap: None,
        replayed: ReplayResult {
            next: first.map_or(1, u64::from_le_bytes).max(1),
            ..ReplayResult::default()
        },
    };
    let failed = |error| StoreError::other(&format!("cannot read the segments: {error}"));
    replay.run(log, acknowledged).map_err(failed)?;
    Ok(replay.replayed)
}

/// Like [`replay`], but also syncs the segments, because new writes will depend on data that a
/// killed process may not have synced.
pub(crate) fn recover(
    log: &Path,
    store: &RocksStore,
    acknowledged: u64,
) -> Result<ReplayResult, StoreError> {
    let replayed = replay(log, store, acknowledged)?;
    for file in replayed.kept.iter().map(|kept| log.join(kept.name.path())) {
        let failed = |error| StoreError::other(&format!("cannot sync {}: {error}", file.display()));
        File::open(&file)
            .and_then(|file| file.sync_data())
            .map_err(failed)?;
    }
    Ok(replayed)
}

struct SegmentReplay<'a> {
    store: &'a RocksStore,
    /// The first and last key of each bulk file.
    filed: BTreeMap<RecordKey, RecordKey>,
    /// The expected first sequence of the next group.
    sequence: u64,
    /// The index of a corruption whose extent the next group will reveal, and whether it precedes
    /// all frames.
    gap: Option<(usize, bool)>,
    replayed: ReplayResult,
}

impl SegmentReplay<'_> {
    fn run(&mut self, log: &Path, acknowledged: u64) -> io::Result<()> {
        let names = segment::list(log)?.into_iter();
        let segments = names.map(|name| SegmentReader::open(log, name));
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
                        frames.insert(frame.header.number, ReplayProgress { segment, at, frame });
                    }
                    None => self.replayed.torn = Some(located(segment, at, TORN)),
                }
            }
        }
        self.replayed.unused = frames.keys().last().map_or(first, |last| last + 1);
        let synced = frames.values().map(|found| {
            let header = &found.frame.header;
            let sequences = &header.sequences;
            if !sequences.is_empty() && sequences.end - 1 <= acknowledged {
                header.number
            } else {
                header.synced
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
        frames: BTreeMap<u64, ReplayProgress<'s>>,
        mut expected: u64,
        synced: u64,
    ) -> io::Result<Vec<ReplayProgress<'s>>> {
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
            self.replayed.kept.push(ValidSegment {
                name,
                end: found.at + found.frame.length,
                next: expected,
                torn: Vec::new(),
            });
            counting.push(found);
        }
        Ok(counting)
    }

    /// Records that frames are missing before this one.
    fn note_gap(&mut self, behind: &ReplayProgress<'_>) {
        let file = behind.segment.name().path();
        let damage = match self.replayed.kept.last() {
            Some(last) if last.name.path() == file => located(behind.segment, last.end, GONE),
            _ if behind.at > 0 => located(behind.segment, 0, GONE),
            _ => Corruption::new(Some(file), "the data before this file is missing"),
        };
        let is_first = self.replayed.kept.is_empty();
        self.gap
            .get_or_insert((self.replayed.damage.len(), is_first));
        self.replayed.damage.push(damage);
        self.replayed.has_gaps = true;
    }

    /// Closes a gap at the next group's first sequence. Returns the number of lost sequences that
    /// RocksDB's log cannot hold either.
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

    /// Whether an interrupted checkpoint has already written the record to a bulk file. File bounds
    /// are not enough, because a range deletion extends them.
    fn is_filed(&self, place: RecordKey) -> bool {
        let file = self.filed.range(..=place).next_back();
        file.is_some_and(|(_, last)| place <= *last) && self.store.is_in_bulk(place)
    }

    /// Applies the frames, skipping records that a later frame trims.
    fn apply(&mut self, frames: Vec<ReplayProgress<'_>>) -> io::Result<()> {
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
                match StoredRecord::open(place, found.segment.read(at, length)?.into()) {
                    Ok(stored) => found.frame.changes.records.push(stored),
                    Err(flaw) => {
                        self.replayed.lost += 1;
                        self.replayed.damage.push(Corruption {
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

impl ReplayProgress<'_> {
    fn is_whole(&self) -> io::Result<bool> {
        let mut records = Vec::with_capacity(self.frame.records.len());
        for &(place, offset, length) in &self.frame.records {
            let value = self.segment.read(self.at + offset, length)?;
            match StoredRecord::open(place, value.into()) {
                Ok(stored) => records.push(stored),
                Err(_) => return Ok(false),
            }
        }
        let found = frame::digest(&records);
        Ok(self.frame.digest.is_none_or(|digest| digest == found))
    }
}

const TORN: &str = "a frame is incomplete";
const GONE: &str = "a frame cannot be read";

fn located(segment: &SegmentReader, at: u64, what: &str) -> Corruption {
    Corruption {
        offset: Some(at),
        ..Corruption::new(Some(segment.name().path()), what)
    }
}
