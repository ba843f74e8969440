//! A log: the text that is written to a path, in however many files it lies.

use std::{
    collections::VecDeque,
    fmt,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE};

use crate::{
    Disk, Format, Known, Place, Stat,
    archive::Text,
    part::{Part, Progress},
};

/// Files through which one call goes: others have their turn, too.
const FILES_AT_ONCE: usize = 16;

/// Files of one log that are held open because they follow the one that is read.
const HELD_MAX: usize = 16;

/// Files of one log that are looked at although it has gone on from them.
const LATE_MAX: usize = 2;

/// How logs are read.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The encoding of text that has no mark.
    pub encoding: &'static Encoding,
    /// How the files at the paths of logs are packed, if they are archives.
    pub format: Option<Format>,
    /// How long to wait before a new file is read.
    pub initial_delay: Duration,
    /// How long after the last change a line without an end is one; nothing if it has to have one.
    pub rest_after: Option<Duration>,
    /// Bytes of a line above which it is cut in two: a file without line ends must not fill the memory.
    pub line_bytes_max: usize,
}

/// Where a log begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Where it was read up to.
    At(Place),
    /// At an offset that some other program has left, if the file was made before a time; at its first line otherwise.
    /// Of an archive it may be a number of lines.
    Offset { offset: u64, before: u64 },
    /// At its first line.
    Beginning,
    /// At its first line, which may be in an older file by now: it was not there at a time.
    New { since: u64 },
    /// Behind its last whole line, if the file was made before a time; at its first line otherwise.
    End { before: u64 },
}

/// A line of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    pub text: String,
    /// The place behind it.
    pub end: Place,
    /// Whether its file begins with it.
    pub is_first: bool,
    /// Whether a trailing carriage return was removed from `text`.
    pub has_carriage_return: bool,
}

/// What an operator should know of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A file cannot be opened or read; said once until it can.
    Unreadable { path: PathBuf, why: String },
    /// A file was cut off before all of it was read, and there is no copy.
    CutOff { path: PathBuf, offset: u64 },
    /// The file that was read last is gone, and with it what was written behind the offset.
    Gone { path: PathBuf, offset: u64 },
}

/// What there is at a path: the id of a file, and when it was written to last.
type Sight = Option<(u64, u64)>;

/// What a log goes on with at the end of a file.
pub(crate) enum Next<D: Disk> {
    /// Another file.
    Part {
        part: Box<Part<D>>,
        /// Whether the path leads to it.
        is_current: bool,
        /// Whether it has the text of the one before.
        goes_on: bool,
    },
    /// It is not to be read yet.
    Wait,
    Nothing,
}

/// The text that is written to a path.
pub struct Log<D: Disk> {
    pub(crate) disk: Arc<D>,
    pub(crate) known: Arc<Known>,
    pub(crate) options: Options,
    pub(crate) path: Arc<Path>,
    /// The folder and the name of the path without links.
    pub(crate) real: PathBuf,
    pub(crate) start: Start,
    /// The file that is being read.
    pub(crate) part: Option<Part<D>>,
    /// Files to which the path led meanwhile, the oldest first.
    pub(crate) held: VecDeque<(Text<D>, Stat)>,
    /// Files that it has gone on from and to which somebody may still write, the oldest first.
    late: VecDeque<Part<D>>,
    /// What was at the path when there was nothing to go on with.
    pub(crate) looked_for: Option<Sight>,
    /// What is at the path, if that is an archive which is not to be read.
    pub(crate) archive: Sight,
    /// When names in its folder were last seen to change.
    folder: Option<u64>,
    /// Whether nobody will read it any more.
    is_over: bool,
    /// When it was last looked at.
    looked: u64,
    left: Vec<Place>,
    trouble: Option<ErrorKind>,
    pub(crate) notices: Vec<Notice>,
}

impl<D: Disk> Log<D> {
    /// The log at a path.
    #[must_use]
    pub fn new(
        disk: Arc<D>,
        known: Arc<Known>,
        options: Options,
        path: &Path,
        start: Start,
    ) -> Self {
        let mut log = Self {
            disk,
            known,
            options,
            path: Arc::from(path),
            real: path.to_owned(),
            start,
            part: None,
            held: VecDeque::new(),
            late: VecDeque::new(),
            looked_for: None,
            archive: None,
            folder: None,
            is_over: false,
            looked: 0,
            left: Vec::new(),
            trouble: None,
            notices: Vec::new(),
        };
        log.known.add_log(&log.real);
        log.resolve();
        log
    }

    /// Finds out where the path leads now.
    pub(crate) fn resolve(&mut self) {
        let real = self.disk.resolve(&self.path).or_else(|_| {
            let (folder, name) = (self.path.parent(), self.path.file_name());
            let (folder, name) = folder.zip(name).ok_or(ErrorKind::NotFound)?;
            Ok::<_, io::Error>(self.disk.resolve(folder)?.join(name))
        });
        if let Ok(real) = real
            && real != self.real
        {
            self.known.add_log(&real);
            self.known.remove_log(&self.real);
            self.real = real;
        }
    }

    /// What an operator should know since this was last asked.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    /// How far files were read that it has gone on from since this was last asked. It is to be remembered when
    /// all lines have arrived that were read until now.
    pub fn take_left(&mut self) -> Vec<Place> {
        std::mem::take(&mut self.left)
    }

    /// Where the next line begins; nothing if no file was opened yet.
    #[must_use]
    pub fn place(&self) -> Option<Place> {
        self.part.as_ref().map(Part::place)
    }

    /// How many bytes the file has that is being read.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.part.as_ref().map_or(0, |part| part.stat.size)
    }

    /// Whether there may be something to read. For a quiet log it asks the disk once.
    pub fn look(&mut self, now: u64) -> bool {
        let has_late = self.look_at_late(now);
        self.look_at_path(now) || has_late
    }

    /// Whether something was written to a file that the log has gone on from, or it can be let go.
    fn look_at_late(&mut self, now: u64) -> bool {
        let mut late = self.late.iter_mut();
        late.any(|part| {
            let found = self.disk.stat_open(part.text.file());
            let is_there = found.is_ok();
            found.into_iter().for_each(|stat| part.see(stat, now));
            !is_there || !part.is_done() || !part.may_be_late(now)
        })
    }

    fn look_at_path(&mut self, now: u64) -> bool {
        self.looked = now;
        if self.part.is_none() {
            let is_open = self.open(now);
            if !is_open {
                self.known.settle(&self.real, now);
            }
            return is_open;
        }
        let found = self.disk.stat(&self.path).ok();
        let Some(part) = &mut self.part else {
            return false;
        };
        let current = found.filter(|stat| stat.id == part.stat.id);
        part.set_current(current.is_some(), now);
        if let Some(stat) = current {
            part.see(stat, now);
            let is_done = part.is_done();
            if is_done {
                self.known.settle(&self.real, now);
            }
            return !is_done || part.has_late_rest(self.options.rest_after, now);
        }
        if let Some(stat) = found {
            self.hold(stat);
        }
        let Some(part) = &mut self.part else {
            return true;
        };
        if let Ok(stat) = self.disk.stat_open(part.text.file()) {
            part.see(stat, now);
        }
        // One that was removed is let go: until then it takes room on the disk.
        let has_more = !part.is_done() || !part.is_quiet(now) || part.stat.links == 0;
        if has_more || self.looked_for != Some(sight(found)) {
            return true;
        }
        self.known.settle(&self.real, now);
        false
    }

    /// Opens the file at the path while the one before is being read: it may be gone when its turn comes.
    fn hold(&mut self, found: Stat) {
        let is_held = self
            .held
            .back()
            .is_some_and(|(_, stat)| stat.id == found.id);
        if is_held || self.held.len() >= HELD_MAX || self.newer().next().is_some() {
            return;
        }
        self.held
            .extend(self.open_file(&self.path, self.options.format).ok());
    }

    pub(crate) fn open_file(
        &self,
        path: &Path,
        format: Option<Format>,
    ) -> io::Result<(Text<D>, Stat)> {
        let file = self.disk.open(path)?;
        let stat = self.disk.stat_open(&file)?;
        Ok((Text::new(self.disk.clone(), file, format), stat))
    }

    /// The next lines; none if there are none at the moment.
    pub fn read(&mut self, now: u64) -> Vec<Line> {
        let lines = self.read_next(now);
        match lines.is_empty() {
            true => self.read_late(now),
            false => lines,
        }
    }

    /// Lines that were written to a file after the log had gone on from it. They leave the log where it is.
    fn read_late(&mut self, now: u64) -> Vec<Line> {
        for _ in 0..self.late.len() {
            let Some(mut part) = self.late.pop_front() else {
                break;
            };
            // If it has the log's name again, or that of another log, it is read there.
            if self.known.reader(part.stat.id).is_some() {
                continue;
            }
            let mut lines = match part.read(&self.disk, now) {
                Ok(Progress::Lines(lines)) => lines,
                Ok(Progress::End) if part.may_be_late(now) => Vec::new(),
                Ok(Progress::End) => part.rest(),
                Ok(Progress::CutOff) | Err(_) => continue,
            };
            if !lines.is_empty() && part.stat.links > 0 {
                let place = part.place();
                self.known.remember(place);
                self.left.push(place);
            }
            if part.may_be_late(now) {
                self.late.push_back(part);
            }
            if !lines.is_empty() {
                let end = self.place().into_iter();
                end.for_each(|end| lines.iter_mut().for_each(|line| line.end = end));
                return lines;
            }
        }
        Vec::new()
    }

    fn read_next(&mut self, now: u64) -> Vec<Line> {
        for _ in 0..FILES_AT_ONCE {
            if self.part.is_none() && !self.open(now) {
                break;
            }
            self.look_for_copy(now);
            let Some(part) = &mut self.part else {
                break;
            };
            let read = part.read(&self.disk, now);
            if matches!(read, Ok(Progress::Lines(_))) {
                self.known.read(part.end());
            }
            if part.is_current() && matches!(read, Ok(Progress::Lines(_) | Progress::End)) {
                self.known.settle(&self.real, self.looked);
            }
            let (lines, goes_on) = match read {
                Ok(Progress::Lines(lines)) => (lines, false),
                Ok(Progress::CutOff) => (self.begin_anew(now), true),
                Ok(Progress::End) => self.go_on(now),
                Err(error) => {
                    // If it cannot be opened anew, that is said.
                    if !self.reopen(&error) {
                        self.complain(&error);
                    }
                    (Vec::new(), false)
                }
            };
            if !lines.is_empty() || !goes_on {
                return lines;
            }
        }
        Vec::new()
    }

    /// Lets go of a file that is not known by its handle any more, as on a network file system. It is opened anew with the
    /// next look, and read on. Whether that is so.
    fn reopen(&mut self, error: &io::Error) -> bool {
        let is_lost = matches!(
            error.kind(),
            ErrorKind::StaleNetworkFileHandle | ErrorKind::NotConnected
        );
        let place = self.place().filter(|_| is_lost);
        if let Some(place) = place {
            self.leave_part();
            self.start = Start::At(place);
        }
        place.is_some()
    }

    /// Goes on in a copy if the log was cut off since little of it was read, and has grown again: the beginning does
    /// not tell then.
    fn look_for_copy(&mut self, now: u64) {
        let is_due = |part: &Part<D>| part.is_weak() && !part.is_done();
        if !self.part.as_ref().is_some_and(is_due) {
            return;
        }
        let folder = self.folder_time();
        if std::mem::replace(&mut self.folder, folder) == folder {
            return;
        }
        let Some(mut part) = self.part.take() else {
            return;
        };
        let place = part.place();
        let times = place.time + 1..=part.stat.modified;
        let mut copy = self.copy_of_old(&place, times, &mut part.text, now);
        // A file that was renamed had its turn, and an older one that begins like it is no copy of it.
        if !part.is_current() {
            copy = copy.filter(|copy| copy.stat.size > place.offset || copy.text.is_packed());
        }
        self.part = Some(part);
        if let Some(copy) = copy {
            self.enter_copy(copy);
        }
    }

    /// When names in the folder changed last.
    fn folder_time(&self) -> Option<u64> {
        self.disk.renamed(self.real.parent()?).ok()
    }

    /// Goes on in a copy of what the file had that was read.
    fn enter_copy(&mut self, mut copy: Part<D>) {
        copy.is_finished = true;
        // The file is there, and its old text is not.
        if let Some(part) = self.part.take() {
            self.known.leave(part.place(), &self.path, false);
        }
        self.enter(copy, false);
    }

    /// Takes all that is there for all that there will be, for nobody will read the log any more.
    pub fn finish(&mut self) {
        self.is_over = true;
        if let Some(part) = &mut self.part {
            part.is_finished = true;
        }
    }

    /// Leaves the log. What was a line without an end, if nobody goes on with it.
    pub fn leave(&mut self, is_over: bool) -> Vec<Line> {
        self.known.remove_log(&self.real);
        let rest = match &mut self.part {
            Some(part) if is_over => part.rest(),
            _ => Vec::new(),
        };
        self.leave_part();
        rest
    }

    fn leave_part(&mut self) -> Option<Part<D>> {
        let part = self.part.take()?;
        let (place, is_there) = (part.place(), part.stat.links > 0);
        if self.known.leave(place, &self.path, is_there) {
            self.left.push(place);
        }
        Some(part)
    }

    /// Goes on with another file.
    pub(crate) fn enter(&mut self, mut part: Part<D>, is_current: bool) {
        self.leave_part();
        part.set_current(is_current, self.looked);
        part.lines.cut_at(self.options.line_bytes_max);
        part.is_finished |= self.is_over;
        self.held.retain(|(_, stat)| stat.id != part.stat.id);
        self.known.enter(part.stat.id, &self.path);
        self.part = Some(part);
        self.looked_for = None;
        self.trouble = None;
        if is_current {
            self.resolve();
            self.folder = self.folder_time();
        }
    }

    /// The encoding that a further file of the log has if it does not say another.
    pub(crate) fn usual_encoding(&self) -> &'static Encoding {
        let encoding = self.part.as_ref().and_then(|part| part.lines.encoding());
        let is_wide = |encoding: &&Encoding| *encoding == UTF_16LE || *encoding == UTF_16BE;
        encoding.filter(is_wide).unwrap_or(self.options.encoding)
    }

    /// What to do at the end of a file: the lines that are left of it, and whether there is more to read.
    fn go_on(&mut self, now: u64) -> (Vec<Line>, bool) {
        let found = self.disk.stat(&self.path).ok();
        let Some(part) = &mut self.part else {
            return (Vec::new(), false);
        };
        part.set_current(found.is_some_and(|stat| stat.id == part.stat.id), now);
        if part.is_current() {
            // The last line of an archive needs no end.
            let is_whole = part.text.is_whole() || part.has_late_rest(self.options.rest_after, now);
            return (if is_whole { part.rest() } else { Vec::new() }, false);
        }
        if self.is_rewritten(now) {
            return (Vec::new(), true);
        }
        let Some(part) = self.part.as_ref().filter(|part| part.is_quiet(now)) else {
            return (Vec::new(), false);
        };
        let is_removed = part.stat.links == 0;
        let (next, goes_on) = match self.next(found, now) {
            Next::Part {
                part,
                is_current,
                goes_on,
            } => (Some((part, is_current)), goes_on),
            Next::Wait => return (Vec::new(), false),
            Next::Nothing if is_removed => (None, false),
            // Whoever writes to it does not know of its new name yet.
            Next::Nothing => {
                self.looked_for = Some(sight(found));
                return (Vec::new(), false);
            }
        };
        let rest = self.part.as_mut().filter(|_| !goes_on).map(Part::rest);
        match next {
            Some((next, is_current)) => {
                let last = self.leave_part();
                let last = last.filter(|last| !goes_on && last.may_be_late(now));
                self.late.extend(last);
                let surplus = self.late.len().saturating_sub(LATE_MAX);
                self.late.drain(..surplus);
                self.enter(*next, is_current);
            }
            None => {
                self.leave_part();
                self.start = Start::Beginning;
                // That it was removed is no trouble.
                self.trouble = Some(ErrorKind::NotFound);
            }
        }
        (rest.unwrap_or_default(), self.part.is_some())
    }

    /// Goes on in the file at the path if that has what was read, but for its end: `rsync`, `sed -i` and editors write a log
    /// anew as a whole.
    fn is_rewritten(&mut self, now: u64) -> bool {
        if self.part.as_ref().is_none_or(|part| part.end().is_weak()) {
            return false;
        }
        let Ok((mut text, stat)) = self.open_file(&self.path, self.options.format) else {
            return false;
        };
        let other = self.part.as_mut().filter(|part| part.stat.id != stat.id);
        let Some(start) = other.and_then(|part| part.kept(Some((&mut text, &stat)))) else {
            return false;
        };
        let part = Part::new(text, stat, self.usual_encoding(), Some(start), now);
        self.enter(part, true);
        true
    }

    /// Reads a file from its beginning that was cut off; before that what a copy has of its old text. If only its end was
    /// written anew, as that of a list in JSON, it goes on from there. The lines that are left of the old text.
    fn begin_anew(&mut self, now: u64) -> Vec<Line> {
        let Some(place) = self.place() else {
            return Vec::new();
        };
        // One from the same moment may be another text, if little was read.
        let times = place.time + u64::from(place.is_weak())..=u64::MAX;
        if let Some(copy) = self.copy(&place, times, now) {
            self.enter_copy(copy);
            return Vec::new();
        }
        let usual = self.usual_encoding();
        let Some(part) = &mut self.part else {
            return Vec::new();
        };
        if let Some(kept) = part.kept(None) {
            part.begin_anew(usual, Some(kept));
            return Vec::new();
        }
        if part.has_lost() {
            let (path, offset) = (self.path.to_path_buf(), part.end().offset);
            self.notices.push(Notice::CutOff { path, offset });
        }
        let rest = part.rest();
        part.begin_anew(usual, None);
        self.folder = self.folder_time();
        rest
    }

    /// Says what is wrong with a file, once.
    pub(crate) fn complain(&mut self, error: &io::Error) {
        if self.trouble.replace(error.kind()) != Some(error.kind()) {
            let (path, why) = (self.path.to_path_buf(), error.to_string());
            self.notices.push(Notice::Unreadable { path, why });
        }
    }
}

/// What is of interest to who waits for a new file at a path.
pub(crate) fn sight(found: Option<Stat>) -> Sight {
    found.map(|stat| (stat.id, stat.modified))
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable { path, why } => write!(f, "cannot read {}: {why}", path.display()),
            Self::CutOff { path, offset } => {
                let path = path.display();
                write!(
                    f,
                    "{path} was truncated before it was read to its end; what was written behind byte {offset} is lost"
                )
            }
            Self::Gone { path, offset } => {
                let path = path.display();
                write!(
                    f,
                    "the file that was read last as {path} is gone; if more was written to it behind byte {offset}, it is lost"
                )
            }
        }
    }
}
