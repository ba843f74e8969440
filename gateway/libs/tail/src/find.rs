//! Finding the files of a log: where it was read last, what came after that, and what is at its path.

use std::{
    ffi::OsStr,
    io::{self, ErrorKind},
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

use encoding_rs::Encoding;

use crate::{
    Disk, Format, Log, Notice, Place, Start, Stat,
    archive::{Around, Text},
    lines::{encoding_of, last_end},
    log::{Next, sight},
    names::{self, Rotated},
    part::{Part, begins_with, recognise},
    place::{HEAD_BYTES, head_sum, lengths},
};

/// Names in a folder among which files of a log are looked for.
const NAMES_MAX: usize = 10_000;

/// How long a new file is left alone that has the text of a log so far, and a name that an older file of it gets:
/// it may be a copy for which the log is cut off in a moment.
const COPY_NANOSECONDS: u64 = 5_000_000_000;

/// Bytes that tell whether two texts go on alike.
const COMPARED_BYTES: usize = 4096;

/// Bytes among which the last line end is looked for at once.
const CHUNK_BYTES: u64 = 64 << 10;

/// Bytes among which lines are counted at once.
const COUNTED_BYTES: usize = 256 << 10;

/// An older file of a log, found by its name.
struct Older {
    /// Its name, seen from the log's folder: it may be in one beside the log.
    name: PathBuf,
    stat: Stat,
    rotated: Rotated,
}

/// An older file that was not read to its end.
struct Unread<D: Disk> {
    part: Part<D>,
    /// Whether it has the text that was read last.
    goes_on: bool,
}

impl Older {
    /// Grows with the age at which files were finished.
    fn order(&self) -> (u64, i64) {
        (self.stat.modified, self.rotated.rank)
    }
}

impl<D: Disk> Log<D> {
    /// Opens what is to be read first. Whether there was something.
    pub(crate) fn open(&mut self, now: u64) -> bool {
        let is_archive = self.archive.is_some();
        if is_archive && self.archive == sight(self.disk.stat(&self.path).ok()) {
            return false;
        }
        let (text, stat) = match self.open_file(&self.path, self.options.format) {
            Ok(opened) => opened,
            Err(error) => {
                // It is there under another name, perhaps, which does not change while nobody looks.
                let is_known = self.looked_for.replace(None) == Some(None);
                let part = match self.start {
                    Start::At(place) if !is_known => self.renamed(&place, now),
                    _ => None,
                };
                let Some(part) = part else {
                    if self.start == Start::Beginning && error.kind() == ErrorKind::NotFound {
                        self.start = Start::New { since: now };
                    }
                    self.complain(&error);
                    return false;
                };
                self.enter(part, false);
                return true;
            }
        };
        if let Some(older) = self.begun_before(&stat, now) {
            self.start = Start::Beginning;
            self.enter(older, false);
            return true;
        }
        match self.start {
            Start::At(place) => self.open_at(place, text, stat, now),
            _ => match self.first(text, stat, now) {
                Some(part) => {
                    self.enter(part, true);
                    true
                }
                None => false,
            },
        }
    }

    /// The first file of a new log that has been rotated since it is there.
    fn begun_before(&self, current: &Stat, now: u64) -> Option<Part<D>> {
        let Start::New { since } = self.start else {
            return None;
        };
        let older = self.between((since, i64::MAX), None, current.id, now)?;
        let is_new = older.part.stat.born.is_none_or(|born| born > since);
        is_new.then_some(older.part)
    }

    /// Goes on where the log was read last.
    fn open_at(&mut self, place: Place, mut text: Text<D>, stat: Stat, now: u64) -> bool {
        let around = recognise(&mut text, &stat, &place);
        let is_same = around.is_some() && is_file_of(&stat, &place);
        let old = match is_same {
            // Its old text may be in a copy.
            true if place.is_weak() && stat.modified != place.time => {
                let times = place.time + 1..=stat.modified;
                self.copy_of_old(&place, times, &mut text, now)
            }
            true => None,
            false => {
                let renamed = self.renamed(&place, now).map(|mut part| {
                    // It may have been cut off before, and its old text is in a copy then, too.
                    let times = place.time + 1..=part.stat.modified;
                    let copy = match place.is_weak() {
                        true => self.copy_of_old(&place, times, &mut part.text, now),
                        false => None,
                    };
                    copy.unwrap_or(part)
                });
                let times = place.time..=u64::MAX;
                renamed.or_else(|| match &around {
                    Some(_) if !place.is_weak() => None,
                    Some(_) => self.copy_of_old(&place, times, &mut text, now),
                    None => self.copy(&place, times, now),
                })
            }
        };
        if let Some(old) = old {
            self.enter(old, false);
            return true;
        }
        let usual = self.usual_encoding();
        let is_older = self.newer().next().is_some();
        // If the file is another one, it was written anew as a whole, or its disk has another number. Where older files
        // move from name to name, a short text does not tell that.
        let may_be_same = is_same || !is_older || !place.is_weak();
        if let Some(around) = around.filter(|_| may_be_same) {
            let start = Some((place.offset, around));
            self.enter(Part::new(text, stat, usual, start, now), true);
            return true;
        }
        // Its last line was written anew, as that of a list in JSON is.
        if let Some(mark) = place.before_line().filter(|_| !is_older)
            && let Some(around) = recognise(&mut text, &stat, &mark)
        {
            let start = Some((mark.offset, around));
            self.enter(Part::new(text, stat, usual, start, now), true);
            return true;
        }
        if place.offset > 0 && !is_older {
            let (path, offset) = (self.path.to_path_buf(), place.offset);
            self.notices.push(Notice::Gone { path, offset });
        }
        // What was finished since then has not been read.
        let after = (place.time, i64::MAX);
        let unread = self.between(after, None, stat.id, now);
        if let Some(unread) = unread.filter(|_| place.time > 0) {
            self.enter(unread.part, false);
            return true;
        }
        self.start = Start::Beginning;
        let first = self.first(text, stat, now);
        first.map(|part| self.enter(part, true)).is_some()
    }

    /// A file at the path that was not read under it before; nothing if it is to be left alone for now.
    fn first(&mut self, mut text: Text<D>, stat: Stat, now: u64) -> Option<Part<D>> {
        if self.is_anothers(&stat) || self.is_early(&stat, now) {
            return None;
        }
        if self.is_archive(&mut text, stat) {
            return None;
        }
        let usual = self.usual_encoding();
        let read = match self.newer().next() {
            Some(_) => self.read_in_any_file(&mut text, &stat, true),
            None => self.read_before(&mut text, &stat),
        };
        let start = read.or_else(|| {
            let born = stat.born.unwrap_or(stat.modified);
            let offset = match self.start {
                Start::Offset { offset, before } if born < before => match text.is_packed() {
                    true => unpacked_offset(&mut text, offset),
                    false if offset <= stat.size => offset,
                    false => 0,
                },
                Start::End { before } if born < before => last_line(&mut text, &stat, usual),
                _ => 0,
            };
            let around = text.around(offset).ok()??;
            Some((offset, around))
        });
        // The next file is a new one.
        self.start = Start::Beginning;
        Some(Part::new(text, stat, usual, start, now))
    }

    /// How far a file was read under another name. Its id alone does not tell: a new file may have it.
    fn read_before(&self, text: &mut Text<D>, stat: &Stat) -> Option<(u64, Around)> {
        let place = self.known.place(stat.id)?;
        Some((place.offset, recognise(text, stat, &place)?))
    }

    /// How far the text of an older file of a log was read: in the file itself, or in one of which it is a copy or an
    /// archive. A file that is none may have the text of another, and is read for itself. Short texts may be alike by
    /// chance: they tell something only if the whole is, and unless copies are expected, if it is as old.
    fn read_in_any_file(
        &self,
        text: &mut Text<D>,
        stat: &Stat,
        may_be_copied: bool,
    ) -> Option<(u64, Around)> {
        let itself = self.read_before(text, stat);
        let head = text.read(0, HEAD_BYTES).unwrap_or_default();
        let mut places = self.known.texts(head.len() as u64);
        places.retain(|place| may_be_copied || place.time == stat.modified);
        if head.len() == HEAD_BYTES {
            places = self.known.texts(head_sum(&head));
        }
        let elsewhere = places
            .into_iter()
            .filter_map(|place| Some((place.offset, recognise(text, stat, &place)?)));
        itself
            .into_iter()
            .chain(elsewhere)
            .max_by_key(|(offset, _)| *offset)
    }

    /// Whether another log reads the file, because it had that log's name before. Two paths may lead to one
    /// file at the same time, too, and then each of them is read.
    fn is_anothers(&self, stat: &Stat) -> bool {
        let reader = self.known.reader(stat.id);
        reader.is_some_and(|path| {
            let leads_there =
                |path: &Path| self.disk.stat(path).is_ok_and(|found| found.id == stat.id);
            path != self.path && !leads_there(&path)
        })
    }

    /// Whether a file is an archive, as its name and its first bytes say, and is not to be unpacked. Its bytes are no
    /// text, and its lines were read before it was packed if it is of a log that is followed.
    fn is_archive(&mut self, text: &mut Text<D>, stat: Stat) -> bool {
        let name = self.real.file_name().unwrap_or_default().to_string_lossy();
        let (_, format) = names::unpacked(&name);
        let head = text.read(0, 4).unwrap_or_default();
        let is_archive = !text.is_packed() && format.is_some_and(|format| format.may_begin(&head));
        if is_archive && !head.is_empty() {
            self.archive = sight(Some(stat));
            if self.newer().next().is_none() {
                let why = match format {
                    Some(Format::Other) => "it is an archive of a kind that cannot be unpacked",
                    _ => "it is an archive, which is read only where decompression is enabled",
                };
                self.complain(&io::Error::new(ErrorKind::InvalidData, why));
            }
        }
        is_archive
    }

    /// The logs of which the file at the path can be an older one.
    pub(crate) fn newer(&self) -> impl Iterator<Item = PathBuf> {
        let name = self.real.file_name().unwrap_or_default().to_string_lossy();
        let logs = names::logs(&name).into_iter();
        let logs = logs.filter(move |log| names::rotated(log, &name).is_some());
        let folder = self.real.parent();
        let above = folder.filter(|folder| keeps_older(folder));
        let folders = [folder, above.and_then(Path::parent)];
        let logs = logs.flat_map(move |log| {
            let folders = folders.into_iter().flatten();
            folders.map(move |folder| folder.join(&log))
        });
        logs.filter(|log| *log != self.real && self.known.is_log(log))
    }

    /// Whether a new file is to be left alone for now: it may be a copy of a log that is cut off in a moment, or what a
    /// log goes on with that was rotated more than once since it was looked at.
    fn is_early(&self, stat: &Stat, now: u64) -> bool {
        let since = self.known.seen(stat.id, now);
        let delay = u64::try_from(self.options.initial_delay.as_nanos()).unwrap_or(u64::MAX);
        if now.saturating_sub(since) < delay {
            return true;
        }
        let until = since.saturating_add(COPY_NANOSECONDS);
        let is_young = now.saturating_sub(stat.modified) < COPY_NANOSECONDS;
        self.newer().any(|log| self.known.settled(&log) < until) || is_young && self.is_copy(stat)
    }

    /// Whether a file has the text of a log so far of which it can be an older file.
    fn is_copy(&self, stat: &Stat) -> bool {
        let mut logs = self.newer();
        logs.any(|log| self.has_text_of(&log, stat) || self.begins_alike(&log, stat))
    }

    /// Whether the file has what was read of another log, which may have been cut off since.
    fn has_text_of(&self, log: &Path, stat: &Stat) -> bool {
        let progress = self.disk.stat(log).ok();
        let progress = progress.and_then(|about| self.known.progress(about.id));
        let opened = self.open_file(&self.real, self.options.format);
        progress
            .zip(opened.ok())
            .is_some_and(|(place, (mut text, _))| {
                place.offset > 0 && recognise(&mut text, stat, &place).is_some()
            })
    }

    fn begins_alike(&self, log: &Path, stat: &Stat) -> bool {
        let opened = [log, &self.real].map(|path| self.open_file(path, None));
        match opened {
            [Ok((mut log, about)), Ok((mut own, _))] => {
                begins_with(&mut log, &mut own, stat.size.min(about.size))
            }
            _ => false,
        }
    }

    /// The names in the log's folder, and in those beside the log that are there for older files.
    fn names(&self) -> Vec<PathBuf> {
        let Some(folder) = self.real.parent() else {
            return Vec::new();
        };
        let names = |folder: &Path| self.disk.names(folder).unwrap_or_default();
        let mut found: Vec<PathBuf> = names(folder).into_iter().map(PathBuf::from).collect();
        let inner = found.iter().filter(|name| keeps_older(name));
        let inner = inner.flat_map(|inner| {
            let names = names(&folder.join(inner)).into_iter();
            names.map(|name| inner.join(name))
        });
        let inner: Vec<PathBuf> = inner.collect();
        found.extend(inner);
        found
    }

    /// The older files of the log. A path may be a link to the file of the day, which has a date behind the link's name.
    fn older(&self) -> Vec<Older> {
        let (Some(folder), Some(log)) = (self.real.parent(), self.real.file_name()) else {
            return Vec::new();
        };
        let link = self.path.file_name().unwrap_or(log).to_string_lossy();
        let is_beside = self.path.parent() == Some(folder);
        let by_link = |name: &str| is_beside.then(|| names::rotated(&link, name)).flatten();
        let log = log.to_string_lossy();
        let found = self.names().into_iter().filter_map(|name| {
            let last = name.file_name()?.to_str()?;
            let rotated = names::rotated(&log, last).or_else(|| by_link(last))?;
            let stat = self.disk.stat(&folder.join(&name)).ok()?;
            Some(Older {
                name,
                stat,
                rotated,
            })
        });
        found.collect()
    }

    fn open_older(&self, name: &Path, format: Option<Format>) -> Option<(Text<D>, Stat)> {
        let path = self.real.with_file_name(name);
        self.open_file(&path, format).ok()
    }

    /// The file that a place is in, under the name that it has now.
    fn renamed(&self, place: &Place, now: u64) -> Option<Part<D>> {
        let mut older = self.older().into_iter();
        let (name, format) = match older.find(|older| is_file_of(&older.stat, place)) {
            Some(older) => (older.name, older.rotated.format),
            // What was read of an empty text tells nothing about a file with any name.
            None if place.offset == 0 => return None,
            None => {
                let folder = self.real.parent()?;
                let stat = |name: &Path| self.disk.stat(&folder.join(name));
                let is_it = |name: &PathBuf| stat(name).is_ok_and(|stat| is_file_of(&stat, place));
                let mut names = self.names().into_iter().take(NAMES_MAX);
                (names.find(is_it)?, None)
            }
        };
        let (mut text, stat) = self.open_older(&name, format.or(self.options.format))?;
        let around = recognise(&mut text, &stat, place)?;
        let start = Some((place.offset, around));
        Some(Part::new(text, stat, self.usual_encoding(), start, now))
    }

    /// A copy of the text that a place is in, packed or not, that was written to last at one of these times.
    pub(crate) fn copy(
        &self,
        place: &Place,
        times: RangeInclusive<u64>,
        now: u64,
    ) -> Option<Part<D>> {
        self.copy_that(place, times, now, |_| true)
    }

    fn copy_that(
        &self,
        place: &Place,
        times: RangeInclusive<u64>,
        now: u64,
        mut is_it: impl FnMut(&mut Part<D>) -> bool,
    ) -> Option<Part<D>> {
        if place.text == 0 {
            return None;
        }
        let mut older = self.older();
        older.retain(|older| {
            let is_free = self.known.reader(older.stat.id).is_none();
            is_free && times.contains(&older.stat.modified)
        });
        older.sort_by_key(Older::order);
        let read = Some((*place, *place));
        let mut found = older
            .iter()
            .filter_map(|older| self.unread(older, read, now));
        found.find_map(|mut unread| {
            let is_it = unread.goes_on && is_it(&mut unread.part);
            is_it.then_some(unread.part)
        })
    }

    /// A copy of what a file had that has another text behind the place now: it was cut off, and both begin alike.
    pub(crate) fn copy_of_old(
        &self,
        place: &Place,
        times: RangeInclusive<u64>,
        text: &mut Text<D>,
        now: u64,
    ) -> Option<Part<D>> {
        self.copy_that(place, times, now, |copy| {
            let Ok(old) = copy.text.read(place.offset, COMPARED_BYTES) else {
                return false;
            };
            let new = text.read(place.offset, old.len());
            old.is_empty() || new.is_ok_and(|new| old != new)
        })
    }

    /// The file that follows the one that was read.
    pub(crate) fn next(&mut self, found: Option<Stat>, now: u64) -> Next<D> {
        let Some(part) = &self.part else {
            return Next::Nothing;
        };
        let (end, place) = (part.end(), part.place());
        let is_removed = part.stat.links == 0;
        let older = self.older();
        let itself = older.iter().find(|older| older.stat.id == end.file);
        let rank = itself.map_or(i64::MIN, |older| older.rotated.rank);
        // Files may begin with equal headers; so one with a name of its own is taken for another.
        let may_be_copied = itself.is_none() || !end.is_weak();
        let read = Some((end, place)).filter(|_| may_be_copied && end.offset > 0);
        let after = (part.stat.modified, rank);
        let current = found.map_or(0, |stat| stat.id);
        let mut between = self.between(after, read, current, now);
        // Those that have names are found by them.
        self.held
            .retain(|(_, stat)| older.iter().all(|older| older.stat.id != stat.id));
        let held = self.next_held(current, read, &mut between, now);
        if let Some(Unread { part, goes_on }) = held.or(between) {
            return Next::Part {
                part: Box::new(part),
                is_current: false,
                goes_on,
            };
        }
        let held = self.held.pop_front();
        let opened = held.filter(|(_, stat)| stat.id == current);
        let opened = match opened {
            Some((text, _)) => self.disk.stat_open(text.file()).map(|stat| (text, stat)),
            None => self.open_file(&self.path, self.options.format),
        };
        let (mut text, stat) = match opened {
            Ok((_, stat)) if stat.size == 0 => return Next::Nothing,
            Ok(opened) => opened,
            Err(error) if error.kind() == ErrorKind::NotFound => return Next::Nothing,
            Err(error) => {
                self.complain(&error);
                return Next::Wait;
            }
        };
        // A short log was written anew as a whole.
        if is_removed
            && end.offset > 0
            && recognise(&mut text, &stat, &end).is_some()
            && let Ok(Some(around)) = text.around(place.offset)
        {
            let start = Some((place.offset, around));
            return Next::Part {
                part: Box::new(Part::new(text, stat, self.usual_encoding(), start, now)),
                is_current: true,
                goes_on: true,
            };
        }
        match self.first(text, stat, now) {
            Some(part) => Next::Part {
                part: Box::new(part),
                is_current: true,
                goes_on: false,
            },
            None => Next::Wait,
        }
    }

    /// The next file that was seen at the path and is not there any more, if it is older than one that is.
    fn next_held(
        &mut self,
        current: u64,
        read: Option<(Place, Place)>,
        between: &mut Option<Unread<D>>,
        now: u64,
    ) -> Option<Unread<D>> {
        let usual = self.usual_encoding();
        while let Some((_, stat)) = self.held.front()
            && stat.id != current
        {
            let (mut text, stat) = self.held.pop_front()?;
            let stat = self.disk.stat_open(text.file()).unwrap_or(stat);
            // Another log may have read it, or does: the path has led to its older files, too.
            let is_anothers = self.known.reader(stat.id).is_some();
            if stat.size == 0 || is_anothers || self.read_before(&mut text, &stat).is_some() {
                continue;
            }
            // It was written anew as a whole, and that was read or will be.
            let last = self.part.as_mut().map(|part| &mut part.text);
            let next = between.as_mut().map(|unread| &mut unread.part.text);
            let mut others = last.into_iter().chain(next);
            if others.any(|other| begins_with(other, &mut text, stat.size)) {
                continue;
            }
            if between
                .as_ref()
                .is_some_and(|unread| unread.part.stat.modified < stat.modified)
            {
                self.held.push_front((text, stat));
                return None;
            }
            let start = read.and_then(|(end, place)| after(&mut text, &stat, &end, &place));
            return Some(Unread {
                goes_on: start.is_some(),
                part: Part::new(text, stat, usual, start, now),
            });
        }
        None
    }

    /// The oldest file of the log that was finished after another one and was not read yet.
    fn between(
        &self,
        after: (u64, i64),
        read: Option<(Place, Place)>,
        current: u64,
        now: u64,
    ) -> Option<Unread<D>> {
        // An older file has none: those with such names belong to the log that it is of.
        if self.newer().next().is_some() {
            return None;
        }
        let mut older = self.older();
        older.retain(|older| {
            let id = older.stat.id;
            older.order() > after && id != current && self.known.reader(id).is_none()
        });
        older.sort_by_key(Older::order);
        let mut found = older
            .iter()
            .filter_map(|older| self.unread(older, read, now));
        found.find_map(|mut unread| {
            let offset = unread.part.place().offset;
            let next = unread.part.text.read(offset, 1);
            next.is_ok_and(|bytes| !bytes.is_empty()).then_some(unread)
        })
    }

    /// An older file from where on it was not read. If it has the text that was read up to an end, it goes on with the
    /// line behind that at the place.
    fn unread(&self, older: &Older, read: Option<(Place, Place)>, now: u64) -> Option<Unread<D>> {
        let format = older.rotated.format.or(self.options.format);
        let (mut text, stat) = self.open_older(&older.name, format)?;
        let known = self.read_in_any_file(&mut text, &stat, false);
        let same = read.and_then(|(end, place)| after(&mut text, &stat, &end, &place));
        let goes_on = same.is_some();
        let starts = known.into_iter().chain(same);
        let start = starts.max_by_key(|(offset, _)| *offset);
        let part = Part::new(text, stat, self.usual_encoding(), start, now);
        Some(Unread { part, goes_on })
    }
}

/// Where the line behind a place begins in a text that has all that was read up to an end.
fn after<D: Disk>(
    text: &mut Text<D>,
    stat: &Stat,
    end: &Place,
    place: &Place,
) -> Option<(u64, Around)> {
    recognise(text, stat, end)?;
    Some((place.offset, text.around(place.offset).ok()??))
}

/// Whether a folder may be there for older files of the logs beside it.
fn keeps_older(folder: &Path) -> bool {
    let name = folder.file_name().and_then(OsStr::to_str);
    name.is_some_and(names::keeps_older)
}

/// Whether a file can be the one that a place is in. An inode that was used again belongs to a younger one.
fn is_file_of(stat: &Stat, place: &Place) -> bool {
    let is_younger = stat.born.is_some_and(|born| born > place.time);
    stat.id == place.file && (place.time == 0 || !is_younger)
}

/// The place in an archive that another program has left. Most count lines there: a place that is not behind one is
/// how many were read.
fn unpacked_offset<D: Disk>(text: &mut Text<D>, number: u64) -> u64 {
    let before = number.checked_sub(1).map(|at| text.read(at, 1));
    if before.is_none_or(|byte| byte.is_ok_and(|byte| byte == b"\n")) {
        return number;
    }
    let (mut offset, mut lines) = (0, number);
    while let Ok(bytes) = text.read(offset, COUNTED_BYTES)
        && !bytes.is_empty()
    {
        for end in memchr::memchr_iter(b'\n', &bytes) {
            lines -= 1;
            if lines == 0 {
                return offset + end as u64 + 1;
            }
        }
        offset += bytes.len() as u64;
    }
    offset
}

/// Where the last line ends that has an end: reading does not begin in the middle of one.
fn last_line<D: Disk>(text: &mut Text<D>, stat: &Stat, usual: &'static Encoding) -> u64 {
    let Ok(head) = text.read(0, lengths(stat.size).0.min(HEAD_BYTES)) else {
        return stat.size;
    };
    let (encoding, mark) = encoding_of(usual, &head);
    let mut end = stat.size;
    while end > 0 {
        // Letters of two bytes begin at even places.
        let start = end
            .saturating_sub(CHUNK_BYTES)
            .next_multiple_of(2)
            .min(end & !1);
        let most = usize::try_from(end - start).unwrap_or(0);
        let Ok(bytes) = text.read(start, most) else {
            return stat.size;
        };
        if let Some(at) = last_end(encoding, &bytes) {
            return start + at as u64;
        }
        end = start;
    }
    mark as u64
}
