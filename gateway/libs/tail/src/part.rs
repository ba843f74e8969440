//! One of the files that a log consists of, while it is read.

use std::{io, sync::Arc, time::Duration};

use encoding_rs::Encoding;

use crate::{
    Disk, Line, Place, Stat,
    archive::{Around, Text},
    lines::{Found, Lines, Spot},
    place,
};

/// Bytes that are read at once.
const CHUNK_BYTES: u64 = 256 << 10;

/// How long after the last change a file is taken for finished: a program may go on writing to one that was
/// renamed, and half an archive cannot be unpacked.
const QUIET_NANOSECONDS: u64 = 1_000_000_000;

/// How long after the last change a file is still looked at that its log has gone on from: processes of a web server
/// that end gracefully write to it until their clients have gone.
const LATE_NANOSECONDS: u64 = 300_000_000_000;

/// Bytes among which the end of a run of zero bytes is looked for at once.
const SCANNED_BYTES: usize = 1 << 20;

/// How long after the last change a file with room behind its text is read again all the same: what is written through
/// a mapping changes the time of the last change only when it goes to the disk.
const MAPPED_NANOSECONDS: u64 = 60_000_000_000;

/// Ends of lines that are remembered of a file.
const MARKS_MAX: usize = 32;

/// Those of them that are taken from lines that were read at once.
const MARKS_AT_ONCE: usize = 8;

/// A file, and how far it was read.
pub(crate) struct Part<D: Disk> {
    pub(crate) text: Text<D>,
    pub(crate) lines: Lines,
    /// What it was when it was last looked at.
    pub(crate) stat: Stat,
    /// When it was first seen to be so.
    changed: u64,
    /// The time of its last change when its text was last known to be the same.
    modified: u64,
    /// The size that it had before that.
    before: u64,
    /// Whether it was seen to get shorter.
    is_cut: bool,
    /// Size and time of the last change when its end was reached.
    done: Option<(u64, u64)>,
    /// Where a hole ends behind which the text goes on.
    hole_end: u64,
    /// The size that it had when there was room up to its end.
    roomy: Option<u64>,
    /// Whether the text ended before such room when it was last read.
    has_room: bool,
    /// Ends of some of its lines, the last ones and fewer of those before: its end may be written anew.
    marks: Vec<Place>,
    /// Whether its first line was read.
    has_begun: bool,
    /// Whether the log's path leads to it, as far as is known.
    is_current: bool,
    /// When it was first seen that the path does not lead to it any more.
    moved: u64,
    /// Whether nobody writes to it any more.
    pub(crate) is_finished: bool,
}

/// What reading came upon.
pub(crate) enum Progress {
    Lines(Vec<Line>),
    End,
    /// The text up to the place is not there any more.
    CutOff,
}

impl<D: Disk> Part<D> {
    /// A file that is to be read from an offset on.
    pub(crate) fn new(
        text: Text<D>,
        stat: Stat,
        usual: &'static Encoding,
        start: Option<(u64, Around)>,
        now: u64,
    ) -> Self {
        Self {
            text,
            has_begun: start.as_ref().is_some_and(|(offset, _)| *offset > 0),
            marks: Vec::new(),
            lines: match start {
                Some((offset, around)) => Lines::from(usual, offset, around),
                None => Lines::new(usual),
            },
            stat,
            changed: now,
            modified: stat.modified,
            before: 0,
            is_cut: false,
            done: None,
            hole_end: 0,
            roomy: None,
            has_room: false,
            is_current: false,
            moved: 0,
            is_finished: false,
        }
    }

    /// Takes notice of what the file is now.
    pub(crate) fn see(&mut self, stat: Stat, now: u64) {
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
            self.before = match self.has_room {
                true => self.lines.end().0,
                false => self.stat.size,
            };
            self.is_cut |= stat.size < self.before;
        }
        self.stat = stat;
    }

    /// Whether the log's path leads to it, as far as is known.
    pub(crate) fn is_current(&self) -> bool {
        self.is_current
    }

    /// Takes notice of whether the log's path leads to it.
    pub(crate) fn set_current(&mut self, is_current: bool, now: u64) {
        if self.is_current && !is_current {
            self.moved = now;
        }
        self.is_current = is_current;
    }

    /// Whether there was more in it than was read, before it was cut off.
    pub(crate) fn has_lost(&self) -> bool {
        !self.text.is_packed() && self.before > self.lines.end().0
    }

    /// Whether so little was read that another text may begin like it.
    pub(crate) fn is_weak(&self) -> bool {
        !self.text.is_packed() && self.end().is_weak()
    }

    /// Whether all was read that there was when it was last looked at.
    pub(crate) fn is_done(&self) -> bool {
        self.done == Some((self.stat.size, self.stat.modified))
    }

    /// Whether it ends with a line without an end, and was not changed for so long.
    pub(crate) fn has_late_rest(&self, after: Option<Duration>, now: u64) -> bool {
        let after = after.and_then(|after| u64::try_from(after.as_nanos()).ok());
        let is_late = after.is_some_and(|after| self.changed.saturating_add(after) <= now);
        is_late && self.is_done() && self.lines.waiting() > 0
    }

    /// Whether nothing was written to it for a while, and whoever writes to it has had time to hear of its new name. The
    /// clock of the disk may be another one.
    pub(crate) fn is_quiet(&self, now: u64) -> bool {
        let is_past = |time: u64| time.saturating_add(QUIET_NANOSECONDS) <= now;
        let is_quiet = is_past(self.stat.modified) || is_past(self.changed);
        self.is_finished || is_quiet && is_past(self.moved)
    }

    /// Whether somebody may still write to it although its log has gone on with another file.
    pub(crate) fn may_be_late(&self, now: u64) -> bool {
        let is_there = self.stat.links > 0 && !self.is_finished && !self.text.is_packed();
        is_there && self.changed.saturating_add(LATE_NANOSECONDS) > now
    }

    /// Where the next line begins.
    pub(crate) fn place(&self) -> Place {
        self.place_at(self.lines.place())
    }

    /// How far it was read.
    pub(crate) fn end(&self) -> Place {
        self.place_at(self.lines.end())
    }

    fn place_at(&self, (offset, text, line): Spot) -> Place {
        Place {
            file: self.stat.id,
            offset,
            text,
            time: self.modified,
            line,
        }
    }

    /// Makes lines of what was found.
    fn take(&mut self, found: Vec<Found>) -> Vec<Line> {
        let mut is_first = !found.is_empty() && !std::mem::replace(&mut self.has_begun, true);
        let lines = found.into_iter().map(|(mut text, end)| {
            let has_carriage_return = text.ends_with('\r');
            text.truncate(text.len() - usize::from(has_carriage_return));
            Line {
                text,
                end: self.place_at(end),
                is_first: std::mem::take(&mut is_first),
                has_carriage_return,
            }
        });
        let lines: Vec<Line> = lines.collect();
        let last = lines.len().saturating_sub(MARKS_AT_ONCE);
        self.marks.extend(lines[last..].iter().map(|line| line.end));
        if self.marks.len() > MARKS_MAX {
            let (mut place, young) = (0, self.marks.len() - MARKS_MAX / 2);
            self.marks.retain(|_| {
                place += 1;
                place > young || place % 2 == 0
            });
        }
        lines
    }

    /// Where to go on in a text that has all but the end of this one. A short text may begin alike by chance: then no more
    /// than a line without an end may be another, or the text has to end there.
    pub(crate) fn kept(&mut self, other: Option<(&mut Text<D>, &Stat)>) -> Option<(u64, Around)> {
        let (end, place, is_cut) = (self.end(), self.place(), self.is_cut);
        let (text, stat) = other.unwrap_or((&mut self.text, &self.stat));
        let places = self
            .marks
            .iter()
            .rev()
            .filter(|mark| mark.offset < place.offset);
        let mut places = [&place].into_iter().chain(places);
        places.find_map(|mark| {
            let may_be = !mark.is_weak()
                || mark.offset == stat.size
                || mark.offset == place.offset && place.offset < end.offset && !is_cut;
            let is_most = mark.offset > 0 && mark.offset >= end.offset / 2;
            let around = (may_be && is_most).then(|| recognise(text, stat, mark))??;
            Some((mark.offset, around))
        })
    }

    /// Reads the file, which has another text now, from its beginning or from an offset on.
    pub(crate) fn begin_anew(&mut self, usual: &'static Encoding, start: Option<(u64, Around)>) {
        self.text.rest();
        let bytes_max = self.lines.bytes_max();
        let offset = start.as_ref().map_or(0, |(offset, _)| *offset);
        self.marks.retain(|mark| mark.offset <= offset);
        self.has_begun = offset > 0;
        self.lines = match start {
            Some((offset, around)) => Lines::from(usual, offset, around),
            None => Lines::new(usual),
        };
        self.lines.cut_at(bytes_max);
        self.done = None;
        self.modified = self.stat.modified;
        self.before = 0;
        self.is_cut = false;
        self.hole_end = 0;
        self.roomy = None;
        self.has_room = false;
    }

    /// What is left when no more will come.
    pub(crate) fn rest(&mut self) -> Vec<Line> {
        let found = self.lines.rest().into_iter().collect();
        self.take(found)
    }

    /// How many of the bytes at an offset are text. Some programs make a file as large as it is to be, and write to it
    /// from its beginning on: zero bytes up to its end are room for what comes. Others are a hole, behind which the
    /// text goes on.
    fn written(&mut self, offset: u64, bytes: &[u8]) -> io::Result<usize> {
        self.has_room = false;
        let zeros = bytes.iter().rev().take_while(|byte| **byte == 0).count();
        let end = offset + bytes.len() as u64;
        if zeros == 0 || self.text.is_packed() || end <= self.hole_end {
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
        // The last letter may end with a zero byte.
        let unit = self.lines.unit_of(bytes) as u64;
        let text = (end - zeros as u64).next_multiple_of(unit).min(end);
        self.has_room = text < end;
        Ok(usize::try_from(text - offset).unwrap_or(bytes.len()))
    }

    /// Reads on to the next lines.
    pub(crate) fn read(&mut self, disk: &Arc<D>, now: u64) -> io::Result<Progress> {
        self.see(disk.stat_open(self.text.file())?, now);
        let is_packed = self.text.is_packed();
        if self.is_done() || is_packed && !self.is_quiet(now) {
            return Ok(Progress::End);
        }
        if self.is_weak() && self.is_cut {
            return Ok(Progress::CutOff);
        }
        loop {
            self.lines.pass_zeros(self.hole_end);
            let (end, ..) = self.lines.end();
            // What was read last is read again: so it shows at once if it is another text by now.
            let tail = self.lines.tail();
            let again = match self.text.is_under_way(end) {
                true => &[],
                false => tail,
            };
            let more = match is_packed {
                true => CHUNK_BYTES,
                false => self.stat.size.saturating_sub(end).min(CHUNK_BYTES),
            };
            let most = again.len() + usize::try_from(more).unwrap_or(0);
            let read = self.text.read(end - again.len() as u64, most);
            let bytes =
                read.inspect_err(|_| self.done = Some((self.stat.size, self.stat.modified)))?;
            let Some(new) = bytes.strip_prefix(again) else {
                return Ok(Progress::CutOff);
            };
            let new = &new[..self.written(end, new)?];
            self.modified = self.stat.modified;
            if new.is_empty() {
                self.done = Some((self.stat.size, self.stat.modified));
                self.lines.shrink();
                self.text.rest();
                return Ok(Progress::End);
            }
            self.lines.push(new);
            let found = std::iter::from_fn(|| self.lines.next());
            let found: Vec<Found> = found.collect();
            if !found.is_empty() {
                return Ok(Progress::Lines(self.take(found)));
            }
        }
    }
}

/// Where a run of zero bytes ends that goes on at an offset, and whether that is the end of the text.
fn zeros_end<D: Disk>(text: &mut Text<D>, mut offset: u64) -> io::Result<(u64, bool)> {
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

/// Whether a text begins with all of another one.
pub(crate) fn begins_with<D: Disk>(text: &mut Text<D>, other: &mut Text<D>, size: u64) -> bool {
    let around = [text.around(size), other.around(size)];
    match around {
        [Ok(Some(one)), Ok(Some(other))] => one.head == other.head && one.tail == other.tail,
        _ => false,
    }
}

/// What a text is known by at a place, if it is the text that the place is in.
pub(crate) fn recognise<D: Disk>(text: &mut Text<D>, stat: &Stat, place: &Place) -> Option<Around> {
    let is_too_short = !text.is_packed() && stat.size < place.offset;
    if is_too_short || place.text == 0 && place.file != stat.id {
        return None;
    }
    let mut around = text.around(place.offset).ok()??;
    around.line = place.line;
    let sum = place::sum(place::head_sum(&around.head), &around.tail);
    (place.text == 0 || sum == place.text).then_some(around)
}
