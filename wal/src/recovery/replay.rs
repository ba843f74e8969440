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
    pub(crate) segments: Vec<ValidSegment>,
    /// Whether all of them have been moved to RocksDB.
    pub(crate) is_stored: bool,
    /// A frame number that has never been used.
    unused_frame_number: u64,
    /// The number of sequences lost to corruption between intact frames.
    pub(crate) lost: u64,
    pub(crate) corruptions: Vec<Corruption>,
    /// The location of a torn last frame.
    pub(crate) torn: Option<Corruption>,
    /// Whether whole frames, and so their metadata, are missing.
    pub(crate) has_gaps: bool,
    /// The first and last sequence missing between the store and the start of the segments.
    pub(crate) missing_prefix: Option<(u64, u64)>,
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
        for _ in std::mem::take(&mut self.segments) {
            store.checkpoint(options, None)?;
        }
        // It is empty if there was no segment.
        store.buffer().remove_oldest();
        self.is_stored = true;
        self.next = self.unused_frame_number;
        Ok(())
    }

    /// Reports the end of the segments as the location of a truncation.
    pub(crate) fn describe_truncation(&self) -> Corruption {
        let last = self
            .segments
            .last()
            .map(|last| (last.name.path(), last.end));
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
    offset: u64,
    frame: DecodedFrame,
}

/// Loads the frames after the last checkpoint into the store's buffer, without changing the disk.
/// `acknowledged` is the high watermark.
pub(crate) fn replay(
    wal_path: &Path,
    store: &RocksStore,
    acknowledged: u64,
) -> Result<ReplayResult, StoreError> {
    let metadata = match store.read_metadata() {
        Err(error) if error.is_corruption => Vec::new(),
        metadata => metadata?,
    };

    let value = |wanted| Some(&metadata.iter().find(|(key, _)| *key == wanted)?.1[..]);
    let first = value(MetadataKey::Checkpoint).and_then(|value| value.try_into().ok());
    let next_ids = value(MetadataKey::Clock)
        .and_then(IdAllocator::decode)
        .unwrap_or_default();

    let mut replay = SegmentReplay {
        store,
        bulk_ranges: store.bulk_ranges()?.into_iter().collect(),
        sequence: next_ids.sequence,
        gap: None,
        replayed: ReplayResult {
            next: first.map_or(1, u64::from_le_bytes).max(1),
            ..ReplayResult::default()
        },
    };

    let io_failure = |error| StoreError::other(&format!("cannot read the segments: {error}"));
    replay.run(wal_path, acknowledged).map_err(io_failure)?;
    Ok(replay.replayed)
}

/// Like [`replay`], but also syncs the segments, because new writes will depend on data that a
/// killed process may not have synced.
pub(crate) fn recover(
    wal_path: &Path,
    store: &RocksStore,
    acknowledged: u64,
) -> Result<ReplayResult, StoreError> {
    let replayed = replay(wal_path, store, acknowledged)?;
    for file in replayed
        .segments
        .iter()
        .map(|segment| wal_path.join(segment.name.path()))
    {
        let io_failure =
            |error| StoreError::other(&format!("cannot sync {}: {error}", file.display()));
        File::open(&file)
            .and_then(|file| file.sync_data())
            .map_err(io_failure)?;
    }
    Ok(replayed)
}

struct SegmentReplay<'a> {
    store: &'a RocksStore,
    /// The first and last key of each bulk file.
    bulk_ranges: BTreeMap<RecordKey, RecordKey>,
    /// The expected first sequence of the next group.
    sequence: u64,
    /// The index of a corruption whose extent the next group will reveal, and whether it precedes
    /// all frames.
    gap: Option<(usize, bool)>,
    replayed: ReplayResult,
}

impl SegmentReplay<'_> {
    fn run(&mut self, wal_path: &Path, acknowledged: u64) -> io::Result<()> {
        let names = segment::list(wal_path)?.into_iter();
        let segments = names.map(|name| SegmentReader::open(wal_path, name));
        let segments = segments.collect::<io::Result<Vec<_>>>()?;

        let first = self.replayed.next;
        let mut frames = BTreeMap::new();
        let mut frame_starts = Vec::new();
        for segment in &segments {
            for (frame_offset, frame) in segment.frames()? {
                frame_starts.push((segment.name(), frame_offset));
                match frame {
                    Some(frame) if frame.header.number < first => {}
                    Some(frame) => {
                        self.replayed.torn = None;
                        frames.insert(
                            frame.header.number,
                            ReplayProgress {
                                segment,
                                offset: frame_offset,
                                frame,
                            },
                        );
                    }
                    None => self.replayed.torn = Some(corruption_at(segment, frame_offset, TORN)),
                }
            }
        }

        self.replayed.unused_frame_number = frames.keys().last().map_or(first, |last| last + 1);
        let synced = frames.values().map(|located| {
            let header = &located.frame.header;
            let sequences = &header.sequences;
            if !sequences.is_empty() && sequences.end - 1 <= acknowledged {
                header.number
            } else {
                header.synced
            }
        });
        let synced = synced.max().unwrap_or(0);

        let frames = self.select_valid_frames(frames, first, synced)?;
        self.close_gap(acknowledged.saturating_add(1));
        if let Some(last) = self.replayed.segments.last_mut() {
            frame_starts
                .retain(|(name, frame_offset)| *name == last.name && *frame_offset >= last.end);
            last.torn = frame_starts
                .into_iter()
                .map(|(_, frame_offset)| frame_offset)
                .collect();
            self.replayed.next = last.next;
        }
        self.apply(frames)
    }

    fn select_valid_frames<'s>(
        &mut self,
        frames: BTreeMap<u64, ReplayProgress<'s>>,
        mut expected: u64,
        synced: u64,
    ) -> io::Result<Vec<ReplayProgress<'s>>> {
        let mut valid_frames = Vec::new();
        for (number, located) in frames {
            if number > expected && expected <= synced {
                self.open_gap(&located);
                expected = number.min(synced + 1);
            }
            if number > expected || number > synced && !located.is_intact()? {
                self.replayed.torn = Some(corruption_at(located.segment, located.offset, TORN));
                break;
            }

            if !located.frame.header.sequences.is_empty() {
                self.replayed.lost += self.close_gap(located.frame.header.sequences.start);
                self.sequence = located.frame.header.sequences.end;
            }

            expected = number + 1;
            let name = located.segment.name();
            self.replayed
                .segments
                .pop_if(|segment| segment.name == name);
            self.replayed.segments.push(ValidSegment {
                name,
                end: located.offset + located.frame.length,
                next: expected,
                torn: Vec::new(),
            });
            valid_frames.push(located);
        }
        Ok(valid_frames)
    }

    /// Records that frames are missing before this one.
    fn open_gap(&mut self, next_frame: &ReplayProgress<'_>) {
        let file = next_frame.segment.name().path();
        let corruption = match self.replayed.segments.last() {
            Some(last) if last.name.path() == file => {
                corruption_at(next_frame.segment, last.end, UNREADABLE)
            }
            _ if next_frame.offset > 0 => corruption_at(next_frame.segment, 0, UNREADABLE),
            _ => Corruption::new(Some(file), "the data before this file is missing"),
        };

        let is_first = self.replayed.segments.is_empty();
        self.gap
            .get_or_insert((self.replayed.corruptions.len(), is_first));
        self.replayed.corruptions.push(corruption);
        self.replayed.has_gaps = true;
    }

    /// Closes a gap at the next group's first sequence. Returns the number of lost sequences that
    /// RocksDB's log cannot hold either.
    fn close_gap(&mut self, sequence: u64) -> u64 {
        let Some((index, is_first)) = self.gap.take().filter(|_| sequence > self.sequence) else {
            return 0;
        };

        let missing = Some((self.sequence, sequence - 1));
        self.replayed.corruptions[index].sequences = missing;
        if is_first {
            self.replayed.missing_prefix = missing;
            return 0;
        }
        sequence - self.sequence
    }

    /// Whether an interrupted checkpoint has already written the record to a bulk file. File bounds
    /// are not enough, because a range deletion extends them.
    fn is_in_bulk_file(&self, key: RecordKey) -> bool {
        let file = self.bulk_ranges.range(..=key).next_back();
        file.is_some_and(|(_, last)| key <= *last) && self.store.is_in_bulk(key)
    }

    /// Applies the frames, skipping records that a later frame trims.
    fn apply(&mut self, frames: Vec<ReplayProgress<'_>>) -> io::Result<()> {
        let mut trimmed: BTreeMap<u32, u64> = BTreeMap::new();
        for (stream, _, to) in frames
            .iter()
            .flat_map(|located| &located.frame.changes.trims)
        {
            let below = trimmed.entry(*stream).or_default();
            *below = (*below).max(*to);
        }

        let mut segment = None;
        for mut located in frames {
            let name = located.segment.name();
            if segment.replace(name).is_some_and(|before| before != name) {
                self.store.buffer().seal();
            }

            for &(key, offset, length) in &located.frame.records {
                let is_trimmed = trimmed.get(&key.stream) > Some(&key.sequence);
                if is_trimmed || self.is_in_bulk_file(key) {
                    continue;
                }
                let file_offset = located.offset + offset;
                match StoredRecord::open(key, located.segment.read(file_offset, length)?.into()) {
                    Ok(stored) => located.frame.changes.records.push(stored),
                    Err(error) => {
                        self.replayed.lost += 1;
                        self.replayed.corruptions.push(Corruption {
                            sequences: Some((key.sequence, key.sequence)),
                            ..corruption_at(located.segment, file_offset, &error.to_string())
                        });
                    }
                }
            }
            self.store.buffer().apply(&located.frame.changes);
        }
        Ok(())
    }
}

impl ReplayProgress<'_> {
    fn is_intact(&self) -> io::Result<bool> {
        let mut records = Vec::with_capacity(self.frame.records.len());
        for &(key, offset, length) in &self.frame.records {
            let value = self.segment.read(self.offset + offset, length)?;
            match StoredRecord::open(key, value.into()) {
                Ok(stored) => records.push(stored),
                Err(_) => return Ok(false),
            }
        }

        let actual = frame::digest(&records);
        Ok(self.frame.digest.is_none_or(|digest| digest == actual))
    }
}

const TORN: &str = "a frame is incomplete";
const UNREADABLE: &str = "a frame cannot be read";

fn corruption_at(segment: &SegmentReader, offset: u64, description: &str) -> Corruption {
    Corruption {
        offset: Some(offset),
        ..Corruption::new(Some(segment.name().path()), description)
    }
}
