//! Reads one file of a log.

use std::{io, sync::Arc, time::Duration};

use encoding_rs::Encoding;
use memchr::memchr_iter;

use crate::{
    FileStat, FileSystem, ReadPosition, TailedLine,
    archive::{DecompressingReader, FileFingerprint},
    lines::{ContentPosition, LineSplitter, SplitLine},
    position,
};

/// The approximate memory of a line apart from its text. It limits the lines of one read.
const LINE_OVERHEAD_BYTES: usize = 64;

/// The longest incomplete line that a small read extends. Container runtimes split lines at 16 KiB.
const SMALL_LINE_BYTES_MAX: usize = 24 << 10;

/// How long after the last write a file counts as finished. A writer may continue after a rename,
/// and a partly written compressed file cannot be decompressed.
const QUIET_NANOSECONDS: u64 = 1_000_000_000;

/// How long after the last write a finished file is still watched. Web server workers that shut
/// down gracefully write to it until their clients disconnect.
const LATE_NANOSECONDS: u64 = 300_000_000_000;

/// Chunk size for finding the end of a run of NUL bytes.
const SCANNED_BYTES: usize = 1 << 20;

/// How long after the last change a preallocated file is reread anyway. Writes through `mmap`
/// update the modification time only on writeback.
const MAPPED_NANOSECONDS: u64 = 60_000_000_000;

/// Maximum number of line ends remembered per file.
const MARKS_MAX: usize = 32;

/// Number of line ends remembered from each batch of lines.
const MARKS_AT_ONCE: usize = 8;

/// A file and its read progress.
pub(crate) struct LogFile<D: FileSystem> {
    pub(crate) text: DecompressingReader<D>,
    pub(crate) lines: LineSplitter,
    /// The metadata at the last poll.
    pub(crate) stat: FileStat,
    /// When that metadata was first seen.
    changed: u64,
    /// The modification time at which the contents were last verified.
    modified: u64,
    /// The size before the last change, or before the file shrank.
    before: u64,
    /// The smallest size to which the file was seen to shrink. Later bytes are new, even if they equal
    /// those that were read.
    cut_to: Option<u64>,
    /// The same for the file at the log's path, if these contents have been copied or moved from there.
    pub(crate) path_cut_to: Option<u64>,
    /// The ID of the truncated file of which this is a copy.
    pub(crate) original: Option<u64>,
    /// The size and modification time when the end was reached.
    done: Option<(u64, u64)>,
    /// The end of a hole that is followed by more data.
    hole_end: u64,
    /// The file size at which the rest was found to be preallocated space.
    roomy: Option<u64>,
    /// Whether the last read ended at preallocated space.
    has_room: bool,
    /// Remembered line ends, densest near the end, for resuming after the end is rewritten.
    marks: Vec<ReadPosition>,
    /// Whether the first line was read.
    has_begun: bool,
    /// Whether it was the file at the log's path when last checked.
    is_current: bool,
    /// When it was first seen to have left the path.
    moved: u64,
    /// Whether no more writes are expected.
    pub(crate) is_finished: bool,
}

/// The amount of memory that a read may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadSize {
    /// Reads 16 KiB, and stops at a long line or a compressed file.
    Small,
    /// Reads 256 KiB, or to the end of a longer line.
    Large,
}

impl ReadSize {
    fn bytes(self) -> usize {
        match self {
            Self::Small => 16 << 10,
            Self::Large => 256 << 10,
        }
    }
}

/// The result of a read.
pub(crate) enum ReadProgress {
    Lines(Vec<TailedLine>),
    End,
    /// The contents up to the position are gone.
    CutOff,
    /// Only a [`ReadSize::Large`] read can continue.
    Deferred,
}

impl<D: FileSystem> LogFile<D> {
    /// Starts reading at `start`, or at the beginning.
    pub(crate) fn new(
        text: DecompressingReader<D>,
        stat: FileStat,
        default_encoding: &'static Encoding,
        start: Option<(u64, FileFingerprint)>,
        now: u64,
    ) -> Self {
        Self {
            text,
            has_begun: start.as_ref().is_some_and(|(offset, _)| *offset > 0),
            marks: Vec::new(),
            lines: match start {
                Some((offset, fingerprint)) => {
                    LineSplitter::from(default_encoding, offset, fingerprint)
                }
                None => LineSplitter::new(default_encoding),
            },
            stat,
            changed: now,
            modified: stat.modified,
            before: 0,
            cut_to: None,
            path_cut_to: None,
            original: None,
            done: None,
            hole_end: 0,
            roomy: None,
            has_room: false,
            is_current: false,
            moved: 0,
            is_finished: false,
        }
    }

    /// Updates the file's metadata.
    pub(crate) fn update_stat(&mut self, stat: FileStat, now: u64) {
        if (stat.size, stat.modified) != (self.stat.size, self.stat.modified) {
            self.changed = now;
        }
        // The clock may have been set back.
        self.changed = self.changed.min(now);
        self.moved = self.moved.min(now);
        if self.has_room && now - self.changed < MAPPED_NANOSECONDS {
            self.done = None;
        }
        if stat.size != self.stat.size {
            let before = if self.has_room {
                self.lines.end().0
            } else {
                self.stat.size
            };
            if self.cut_to.is_none() {
                self.before = before;
            }
            if stat.size < before && !self.text.is_compressed() {
                self.cut_to = Some(self.cut_to.map_or(stat.size, |size| size.min(stat.size)));
                self.done = None;
            }
        }
        self.stat = stat;
    }

    /// Whether it was the file at the log's path when last checked.
    pub(crate) fn is_current(&self) -> bool {
        self.is_current
    }

    /// Records whether it is the file at the log's path.
    pub(crate) fn set_current(&mut self, is_current: bool, now: u64) {
        if self.is_current && !is_current {
            self.moved = now;
        }
        if is_current {
            self.path_cut_to = None;
        }
        self.is_current = is_current;
    }

    /// Makes this the copy of a file that has been truncated.
    pub(crate) fn set_original(&mut self, original: &Self) {
        self.original = Some(original.stat.id);
        self.path_cut_to = original.cut_to;
    }

    /// Whether the file had unread data when it was truncated.
    pub(crate) fn has_lost(&self) -> bool {
        !self.text.is_compressed() && self.before > self.lines.end().0
    }

    /// Whether so little was read that another file may have the same beginning.
    pub(crate) fn is_weak(&self) -> bool {
        !self.text.is_compressed() && self.end().is_weak()
    }

    /// Whether everything present at the last poll was read.
    pub(crate) fn is_done(&self) -> bool {
        self.done == Some((self.stat.size, self.stat.modified))
    }

    /// Whether the file ends with an unterminated line and has been unchanged for `after`.
    pub(crate) fn has_late_rest(&self, after: Option<Duration>, now: u64) -> bool {
        let after = after.and_then(|after| u64::try_from(after.as_nanos()).ok());
        let is_late = after.is_some_and(|after| self.changed.saturating_add(after) <= now);
        is_late && self.is_done() && self.lines.waiting() > 0
    }

    /// Whether the file has been idle for a while and its writer has had time to notice a rename.
    /// The filesystem's clock may differ from ours.
    pub(crate) fn is_quiet(&self, now: u64) -> bool {
        let is_past = |time: u64| time.saturating_add(QUIET_NANOSECONDS) <= now;
        let is_quiet = is_past(self.stat.modified) || is_past(self.changed);
        self.is_finished || is_quiet && is_past(self.moved)
    }

    /// Whether the file may still receive writes after the tailer has moved on.
    pub(crate) fn may_be_late(&self, now: u64) -> bool {
        let can_grow = self.stat.links > 0 && !self.is_finished && !self.text.is_compressed();
        can_grow && self.changed.saturating_add(LATE_NANOSECONDS) > now
    }

    /// Returns the start of the next line.
    pub(crate) fn position(&self) -> ReadPosition {
        self.position_at(self.lines.position())
    }

    /// Returns the end of the data read so far.
    pub(crate) fn end(&self) -> ReadPosition {
        self.position_at(self.lines.end())
    }

    fn position_at(&self, (offset, text, line): ContentPosition) -> ReadPosition {
        ReadPosition {
            file: self.stat.id,
            offset,
            text,
            time: self.modified,
            line,
        }
    }

    /// Converts split lines to [`TailedLine`]s and remembers some of their ends.
    fn finish_lines(&mut self, found: Vec<SplitLine>) -> Vec<TailedLine> {
        let mut is_first = !found.is_empty() && !std::mem::replace(&mut self.has_begun, true);
        let split_offsets = self.lines.take_split_offsets();
        let lines = found.into_iter().map(|(mut text, end)| {
            let has_carriage_return = text.ends_with('\r');
            text.truncate(text.len() - usize::from(has_carriage_return));
            TailedLine {
                text,
                end: self.position_at(end),
                is_first: std::mem::take(&mut is_first),
                has_carriage_return,
                is_partial: split_offsets.contains(&end.0),
            }
        });
        let lines: Vec<TailedLine> = lines.collect();
        let last = lines.len().saturating_sub(MARKS_AT_ONCE);
        self.marks.extend(lines[last..].iter().map(|line| line.end));
        if self.marks.len() > MARKS_MAX {
            let mut index = 0;
            let young = self.marks.len() - MARKS_MAX / 2;
            self.marks.retain(|_| {
                index += 1;
                index > young || index % 2 == 0
            });
        }
        lines
    }

    /// Finds where to resume in contents that match this file except for the end. Short contents
    /// can match by chance, so then only an unterminated line may differ, or the contents must end
    /// at the match.
    pub(crate) fn find_resume_point(
        &mut self,
        other: Option<(&mut DecompressingReader<D>, &FileStat)>,
    ) -> Option<(u64, FileFingerprint)> {
        let end = self.end();
        let position = self.position();
        let is_cut = self.cut_to.is_some();
        let cut_to = if other.is_some() {
            self.path_cut_to
        } else {
            self.cut_to
        };
        let (text, stat) = other.unwrap_or((&mut self.text, &self.stat));
        let positions = self
            .marks
            .iter()
            .rev()
            .filter(|mark| mark.offset < position.offset);
        let positions = [&position].into_iter().chain(positions);
        let mut positions = positions.filter(|mark| cut_to.is_none_or(|size| mark.offset <= size));
        positions.find_map(|mark| {
            let may_be = !mark.is_weak()
                || mark.offset == stat.size
                || mark.offset == position.offset && position.offset < end.offset && !is_cut;
            let is_most = mark.offset > 0 && mark.offset >= end.offset / 2;
            let fingerprint =
                (may_be && is_most).then(|| match_fingerprint(text, stat, mark))??;
            Some((mark.offset, fingerprint))
        })
    }

    /// Restarts at `start`, or at the beginning, after the contents were replaced.
    pub(crate) fn restart(
        &mut self,
        default_encoding: &'static Encoding,
        start: Option<(u64, FileFingerprint)>,
    ) {
        self.text.rest();
        let bytes_max = self.lines.bytes_max();
        let offset = start.as_ref().map_or(0, |(offset, _)| *offset);
        self.marks.retain(|mark| mark.offset <= offset);
        self.has_begun = offset > 0;
        self.lines = match start {
            Some((offset, fingerprint)) => {
                LineSplitter::from(default_encoding, offset, fingerprint)
            }
            None => LineSplitter::new(default_encoding),
        };
        self.lines.cut_at(bytes_max);
        self.done = None;
        self.modified = self.stat.modified;
        self.before = 0;
        self.cut_to = None;
        self.hole_end = 0;
        self.roomy = None;
        self.has_room = false;
    }

    /// Returns the incomplete last line, once no more data will arrive.
    pub(crate) fn rest(&mut self) -> Vec<TailedLine> {
        let found = self.lines.rest().into_iter().collect();
        self.finish_lines(found)
    }

    /// Returns how many of `bytes` are data. Some programs preallocate a file and fill it from the
    /// start, so NUL bytes up to the end of the file are unwritten space. Other NUL runs are holes
    /// followed by more data.
    fn written(&mut self, offset: u64, bytes: &[u8]) -> io::Result<usize> {
        self.has_room = false;
        let zeros = bytes.iter().rev().take_while(|byte| **byte == 0).count();
        let end = offset + bytes.len() as u64;
        if zeros == 0 || self.text.is_compressed() || end <= self.hole_end {
            return Ok(bytes.len());
        }
        if self.roomy != Some(self.stat.size) {
            let (end, is_room) = zeros_end(&mut self.text, end)?;
            self.roomy = is_room.then_some(self.stat.size);
            if !is_room {
                self.hole_end = end;
                return Ok(bytes.len());
            }
        }
        // The last character may end with a NUL byte.
        let unit = self.lines.unit_of(bytes) as u64;
        let text = (end - zeros as u64).next_multiple_of(unit).min(end);
        self.has_room = text < end;
        Ok(usize::try_from(text - offset).unwrap_or(bytes.len()))
    }

    /// Whether reading more needs a decompressor or extends a long line.
    pub(crate) fn needs_large_read(&self) -> bool {
        !self.is_done()
            && (self.text.is_compressed() || self.lines.waiting() > SMALL_LINE_BYTES_MAX)
    }

    /// Reads the next lines.
    pub(crate) fn read(
        &mut self,
        disk: &Arc<D>,
        size: ReadSize,
        now: u64,
    ) -> io::Result<ReadProgress> {
        self.update_stat(disk.stat_open(self.text.file())?, now);
        let is_compressed = self.text.is_compressed();
        if self.is_done() || is_compressed && !self.is_quiet(now) {
            return Ok(ReadProgress::End);
        }
        if self.cut_to.is_some() {
            return Ok(ReadProgress::CutOff);
        }
        loop {
            if size == ReadSize::Small && self.needs_large_read() {
                return Ok(ReadProgress::Deferred);
            }
            self.lines.pass_zeros(self.hole_end);
            let (end, ..) = self.lines.end();
            // Reread the last bytes to detect replaced contents immediately.
            let tail = self.lines.tail();
            let again = if self.text.is_streaming_at(end) {
                &[]
            } else {
                tail
            };
            let more = if is_compressed {
                size.bytes() as u64
            } else {
                self.stat.size.saturating_sub(end).min(size.bytes() as u64)
            };
            let most = again.len() + usize::try_from(more).unwrap_or(0);

            let read = self.text.read(end - again.len() as u64, most);
            let bytes =
                read.inspect_err(|_| self.done = Some((self.stat.size, self.stat.modified)))?;
            let Some(mut new) = bytes.strip_prefix(again) else {
                return Ok(ReadProgress::CutOff);
            };
            // A decompressor cannot go back for the remaining lines.
            if !is_compressed {
                new = first_lines(new, size.bytes() / LINE_OVERHEAD_BYTES);
            }
            let new = &new[..self.written(end, new)?];

            self.modified = self.stat.modified;
            if new.is_empty() {
                self.done = Some((self.stat.size, self.stat.modified));
                self.lines.shrink();
                self.text.rest();
                return Ok(ReadProgress::End);
            }

            self.lines.push(new);
            let found = std::iter::from_fn(|| self.lines.next());
            let found: Vec<SplitLine> = found.collect();
            if !found.is_empty() {
                // The file may now wait for its pipeline.
                self.lines.shrink();
                return Ok(ReadProgress::Lines(self.finish_lines(found)));
            }
        }
    }
}

/// Truncates `bytes` after `count` newlines.
fn first_lines(bytes: &[u8], count: usize) -> &[u8] {
    // Counting is much faster than visiting each newline.
    if memchr_iter(b'\n', bytes).count() <= count {
        return bytes;
    }
    let last = memchr_iter(b'\n', bytes).nth(count - 1);
    last.map_or(bytes, |last| &bytes[..=last])
}

/// Returns the end of the NUL run at `offset` and whether it is the end of the file.
fn zeros_end<D: FileSystem>(
    text: &mut DecompressingReader<D>,
    mut offset: u64,
) -> io::Result<(u64, bool)> {
    loop {
        let bytes = text.read(offset, SCANNED_BYTES)?;
        let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        offset += zeros as u64;
        if zeros < bytes.len() || bytes.is_empty() {
            return Ok((offset, bytes.is_empty()));
        }
        offset = text.next_data(offset);
    }
}

/// Whether `text` starts with the first `size` bytes of `other`.
pub(crate) fn begins_with<D: FileSystem>(
    text: &mut DecompressingReader<D>,
    other: &mut DecompressingReader<D>,
    size: u64,
) -> bool {
    let fingerprint = [text.around(size), other.around(size)];
    match fingerprint {
        [Ok(Some(one)), Ok(Some(other))] => one.head == other.head && one.tail == other.tail,
        _ => false,
    }
}

/// Returns the bytes that identify `position` if the file's contents match it.
pub(crate) fn match_fingerprint<D: FileSystem>(
    text: &mut DecompressingReader<D>,
    stat: &FileStat,
    position: &ReadPosition,
) -> Option<FileFingerprint> {
    let is_too_short = !text.is_compressed() && stat.size < position.offset;
    if is_too_short || position.text == 0 && position.file != stat.id {
        return None;
    }
    let mut fingerprint = text.around(position.offset).ok()??;
    fingerprint.line = position.line;
    let sum = position::combine_sums(position::head_sum(&fingerprint.head), &fingerprint.tail);
    (position.text == 0 || sum == position.text).then_some(fingerprint)
}
