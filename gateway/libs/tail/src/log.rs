//! Tails one log: the data written to a path, across all of its rotated files.

use std::{
    collections::VecDeque,
    fmt,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use encoding_rs::Encoding;

use crate::{
    ArchiveFormat, FileRegistry, FileStat, FileSystem, ReadPosition,
    archive::DecompressingReader,
    find::has_old_contents,
    log_file::{LogFile, ReadProgress, ReadSize},
};

/// Maximum number of files that one call advances through, so that other logs get their turn.
const FILES_AT_ONCE: usize = 16;

/// Maximum number of files held open per log while they wait to be read.
const HELD_MAX: usize = 16;

/// Maximum number of finished files per log that are still watched for late writes.
const LATE_MAX: usize = 2;

/// How long a line may be incomplete before that is reported.
const INCOMPLETE_LINE_GRACE: Duration = Duration::from_secs(2);

/// Options for reading logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TailOptions {
    /// The encoding of files without a byte order mark.
    pub encoding: &'static Encoding,
    /// The compression format of the tailed files, if any.
    pub format: Option<ArchiveFormat>,
    /// How long to wait before reading a new file.
    pub initial_delay: Duration,
    /// How long after the last write to emit an unterminated line. `None` waits for the newline.
    pub rest_after: Option<Duration>,
    /// The length in bytes above which a line is split, so that a file without newlines cannot
    /// exhaust memory.
    pub line_bytes_max: usize,
}

/// Where to start reading a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailStart {
    /// At a saved position.
    At(ReadPosition),
    /// At another agent's offset if the file was created before `before`, otherwise at the
    /// beginning. For a compressed file the offset may be a line count.
    Offset { offset: u64, before: u64 },
    /// At the beginning.
    Beginning,
    /// At the beginning of a log that did not exist at `since`, even if that is in a rotated file
    /// by now.
    New { since: u64 },
    /// After the last complete line if the file was created before `before`, otherwise as for
    /// [`Self::New`].
    End { before: u64 },
}

/// A line of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TailedLine {
    pub text: String,
    /// The position after the line.
    pub end: ReadPosition,
    /// Whether it is the first line of its file.
    pub is_first: bool,
    /// Whether a trailing carriage return was removed from `text`.
    pub has_carriage_return: bool,
    /// Whether the line was split at the maximum size, and continues in the next one.
    pub is_partial: bool,
}

/// A problem to report to the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TailNotice {
    /// A file cannot be opened or read. Reported once until it becomes readable.
    Unreadable { path: PathBuf, why: String },
    /// A file was truncated before it was fully read, and there is no copy.
    CutOff { path: PathBuf, offset: u64 },
    /// The file that was last read is gone, along with anything written after the offset.
    Gone { path: PathBuf, offset: u64 },
}

/// The ID and modification time of the file at a path, if there is one.
type FileVersion = Option<(u64, u64)>;

/// What follows the end of a file.
pub(crate) enum EofAction<D: FileSystem> {
    /// Another file.
    Part {
        part: Box<LogFile<D>>,
        /// Whether it is the file at the path.
        is_current: bool,
        /// Whether it continues the contents of the previous file.
        is_continuation: bool,
    },
    /// There is a file, but it should not be read yet.
    Wait,
    Nothing,
}

/// Tails the log at one path.
pub struct Tailer<D: FileSystem> {
    pub(crate) disk: Arc<D>,
    pub(crate) known: Arc<FileRegistry>,
    pub(crate) options: TailOptions,
    pub(crate) path: Arc<Path>,
    /// The path with symlinks resolved.
    pub(crate) real: PathBuf,
    pub(crate) start: TailStart,
    /// The file being read.
    pub(crate) part: Option<LogFile<D>>,
    /// Files that have appeared at the path in the meantime, oldest first.
    pub(crate) held: VecDeque<(DecompressingReader<D>, FileStat)>,
    /// Finished files that may still receive late writes, oldest first.
    late: VecDeque<LogFile<D>>,
    /// The file at the path when the last search for a successor found nothing.
    pub(crate) searched_version: Option<FileVersion>,
    /// The file at the path, if it is compressed and must be skipped.
    pub(crate) archive: FileVersion,
    /// The last seen modification time of the directory.
    directory: Option<u64>,
    /// Whether tailing is ending permanently.
    is_over: bool,
    /// Whether the file that was closed last has been deleted.
    left_deleted_file: bool,
    /// Whether the file that was closed last had more data.
    pub(crate) left_unread_bytes: bool,
    /// The time of the last poll.
    polled_at: u64,
    left: Vec<ReadPosition>,
    last_error: Option<ErrorKind>,
    pub(crate) notices: Vec<TailNotice>,
}

impl<D: FileSystem> Tailer<D> {
    /// Creates a tailer for `path`.
    #[must_use]
    pub fn new(
        disk: Arc<D>,
        known: Arc<FileRegistry>,
        options: TailOptions,
        path: &Path,
        start: TailStart,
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
            searched_version: None,
            archive: None,
            directory: None,
            is_over: false,
            left_deleted_file: false,
            left_unread_bytes: false,
            polled_at: 0,
            left: Vec::new(),
            last_error: None,
            notices: Vec::new(),
        };
        log.known.add_log(&log.real);
        log.resolve();
        log
    }

    /// Resolves the path's symlinks again.
    pub(crate) fn resolve(&mut self) {
        let real = self.disk.resolve(&self.path).or_else(|_| {
            let directory = self.path.parent();
            let name = self.path.file_name();
            let (directory, name) = directory.zip(name).ok_or(ErrorKind::NotFound)?;
            Ok::<_, io::Error>(self.disk.resolve(directory)?.join(name))
        });
        if let Ok(real) = real
            && real != self.real
        {
            self.known.add_log(&real);
            self.known.remove_log(&self.real);
            self.real = real;
        }
    }

    /// The kind of error that currently prevents reading the file at the path.
    #[must_use]
    pub fn last_error(&self) -> Option<ErrorKind> {
        self.last_error
    }

    /// Whether the file ends in a line that is held back until its newline is written.
    #[must_use]
    pub fn waits_for_newline(&self) -> bool {
        self.options.rest_after.is_none()
            && self
                .part
                .as_ref()
                .is_some_and(|part| part.has_late_rest(Some(INCOMPLETE_LINE_GRACE), self.polled_at))
    }

    /// Returns the notices since the last call.
    pub fn take_notices(&mut self) -> Vec<TailNotice> {
        std::mem::take(&mut self.notices)
    }

    /// Returns the final positions of the files finished since the last call. Save them once all
    /// lines read so far have been delivered.
    pub fn take_left(&mut self) -> Vec<ReadPosition> {
        std::mem::take(&mut self.left)
    }

    /// Returns the start of the next line, or `None` if no file has been opened.
    #[must_use]
    pub fn position(&self) -> Option<ReadPosition> {
        self.part.as_ref().map(LogFile::position)
    }

    /// Whether the last file was deleted, and no other has taken its place.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.part.is_none() && self.left_deleted_file
    }

    /// Whether the file being read, or else the last one, was deleted as of the last poll or read.
    #[must_use]
    pub fn is_unlinked(&self) -> bool {
        self.part
            .as_ref()
            .map_or(self.left_deleted_file, |part| part.stat.links == 0)
    }

    /// Applies new options to the open files. Returns false and changes nothing if the encoding or
    /// the compression differs, which needs a new tailer.
    pub fn set_options(&mut self, options: TailOptions) -> bool {
        if options.encoding != self.options.encoding || options.format != self.options.format {
            return false;
        }
        self.options = options;
        for part in self.part.iter_mut().chain(&mut self.late) {
            part.lines.cut_at(options.line_bytes_max);
        }
        true
    }

    /// Returns the size of the file being read.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.part.as_ref().map_or(0, |part| part.stat.size)
    }

    /// Returns the bytes on disk that follow the read position, in all open files.
    #[must_use]
    pub fn unread_bytes(&self) -> u64 {
        let unread = |part: &LogFile<D>| {
            if part.text.is_compressed() {
                // The offset refers to the decompressed content.
                part.stat.size * u64::from(!part.is_done())
            } else {
                part.stat.size.saturating_sub(part.position().offset)
            }
        };
        let opened = self.part.iter().chain(&self.late).map(unread);
        let held = self.held.iter().map(|(text, stat)| {
            let current = self.disk.stat_open(text.file());
            current.map_or(stat.size, |current| current.size)
        });
        opened.chain(held).sum()
    }

    /// Moves the tailer to another group. It must not have left.
    pub fn set_registry(&mut self, known: &Arc<FileRegistry>) {
        if Arc::ptr_eq(&self.known, known) {
            return;
        }
        self.known.remove_log(&self.real);
        known.add_log(&self.real);
        if let Some(part) = &self.part {
            self.known.leave(part.position(), &self.path, false);
            known.enter(&part.stat, &self.path);
            known.read(part.end());
        }
        self.known = known.clone();
    }

    /// After [`Self::leave`], makes the group treat the lines after `delivered` as unread. They end at
    /// the positions in `undelivered`, one for each file.
    pub fn mark_unread(&self, undelivered: &[ReadPosition], delivered: Option<ReadPosition>) {
        for position in undelivered {
            self.known.forget(position);
        }
        if let Some(delivered) = delivered {
            self.known.remember(delivered);
        }
    }

    /// Returns whether there may be data to read. For an idle log this costs one `stat`.
    pub fn poll(&mut self, now: u64) -> bool {
        let has_late = self.poll_finished_files(now);
        self.poll_path(now) || has_late
    }

    /// Whether a finished file has new data or can be closed.
    fn poll_finished_files(&mut self, now: u64) -> bool {
        let mut late = self.late.iter_mut();
        late.any(|part| {
            let found = self.disk.stat_open(part.text.file());
            let exists = found.is_ok();
            found
                .into_iter()
                .for_each(|stat| part.update_stat(stat, now));
            !exists || !part.is_done() || !part.may_be_late(now)
        })
    }

    fn poll_path(&mut self, now: u64) -> bool {
        self.polled_at = now;
        if self.part.is_none() {
            let is_open = self.open(now);
            if !is_open {
                self.known.settle(&self.real, now);
            }
            // All logs are opened at once, but only a few may hold a decompressor.
            if let Some(part) = &mut self.part {
                part.text.rest();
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
            part.update_stat(stat, now);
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
        match self.disk.stat_open(part.text.file()) {
            Ok(stat) => part.update_stat(stat, now),
            // The next read reports any other error.
            Err(error) => return !self.reopen(&error) || self.poll_path(now),
        }
        // An editor that replaces a file does not leave the new one empty for this long.
        if part.is_quiet(now) && found.is_some_and(|stat| stat.size == 0) {
            part.path_cut_to = Some(0);
        }
        // Close a deleted file promptly, because it occupies disk space until then.
        let has_more = !part.is_done() || !part.is_quiet(now) || part.stat.links == 0;
        if has_more || self.searched_version != Some(file_version(found)) {
            return true;
        }

        self.known.settle(&self.real, now);
        false
    }

    /// Opens the new file at the path while the previous one is still being read, because it may be
    /// gone by its turn.
    fn hold(&mut self, found: FileStat) {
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
        format: Option<ArchiveFormat>,
    ) -> io::Result<(DecompressingReader<D>, FileStat)> {
        let file = self.disk.open(path)?;
        let stat = self.disk.stat_open(&file)?;
        Ok((
            DecompressingReader::new(self.disk.clone(), file, format),
            stat,
        ))
    }

    /// Returns the next lines, which may be none.
    pub fn read(&mut self, now: u64) -> Vec<TailedLine> {
        self.read_sized(ReadSize::Large, now)
    }

    /// Whether a [`ReadSize::Small`] read would leave the available lines unread.
    #[must_use]
    pub fn needs_large_read(&self) -> bool {
        self.part.as_ref().is_some_and(LogFile::needs_large_read)
    }

    /// Like [`Self::read`], with a choice of size.
    pub fn read_sized(&mut self, size: ReadSize, now: u64) -> Vec<TailedLine> {
        let lines = self.read_next(size, now);
        if lines.is_empty() {
            self.read_late(now)
        } else {
            lines
        }
    }

    /// Returns lines written to an already finished file. They do not advance the position.
    fn read_late(&mut self, now: u64) -> Vec<TailedLine> {
        for _ in 0..self.late.len() {
            let Some(mut part) = self.late.pop_front() else {
                break;
            };
            // If the file is back at this or another tailed path, it is read there.
            if self.known.reader(&part.stat).is_some() {
                continue;
            }

            let mut lines = match part.read(&self.disk, ReadSize::Large, now) {
                Ok(ReadProgress::Lines(lines)) => lines,
                Ok(ReadProgress::End) if part.may_be_late(now) => Vec::new(),
                Ok(ReadProgress::End) => part.rest(),
                Ok(ReadProgress::Deferred) => Vec::new(),
                Ok(ReadProgress::CutOff) | Err(_) => continue,
            };

            if !lines.is_empty() && part.stat.links > 0 {
                let position = part.position();
                self.known.remember(position);
                self.left.push(position);
            }
            if part.may_be_late(now) {
                self.late.push_back(part);
            }
            if !lines.is_empty() {
                let end = self.position().into_iter();
                end.for_each(|end| lines.iter_mut().for_each(|line| line.end = end));
                return lines;
            }
        }
        Vec::new()
    }

    fn read_next(&mut self, size: ReadSize, now: u64) -> Vec<TailedLine> {
        for _ in 0..FILES_AT_ONCE {
            if self.part.is_none() && !self.open(now) {
                break;
            }
            self.switch_to_copy(now);

            let Some(part) = &mut self.part else {
                break;
            };
            let read = part.read(&self.disk, size, now);
            if matches!(read, Ok(ReadProgress::Lines(_))) {
                self.known.read(part.end());
                if part.is_current() {
                    self.last_error = None;
                }
            }
            if part.is_current() && matches!(read, Ok(ReadProgress::Lines(_) | ReadProgress::End)) {
                self.known.settle(&self.real, self.polled_at);
            }

            let (lines, is_continuation) = match read {
                Ok(ReadProgress::Lines(lines)) => (lines, false),
                Ok(ReadProgress::CutOff) => (self.restart(now), true),
                Ok(ReadProgress::End) => self.advance(now),
                Ok(ReadProgress::Deferred) => break,
                Err(error) => {
                    // Report the error unless reopening may fix it.
                    let is_stale = self.reopen(&error);
                    if !is_stale {
                        self.report_error(&error);
                    }
                    (Vec::new(), is_stale)
                }
            };
            if !lines.is_empty() || !is_continuation {
                return lines;
            }
        }
        Vec::new()
    }

    /// Drops a stale handle, as on a network filesystem, so that the tailer reopens the file and
    /// resumes. Returns whether the handle was stale.
    fn reopen(&mut self, error: &io::Error) -> bool {
        let is_lost = matches!(
            error.kind(),
            ErrorKind::StaleNetworkFileHandle | ErrorKind::NotConnected
        );
        let position = self.position().filter(|_| is_lost);
        if let Some(position) = position {
            self.leave_part();
            self.start = TailStart::At(position);
        }
        position.is_some()
    }

    /// Switches to a copy if the log was truncated and has grown again while little had been read.
    /// The first bytes cannot reveal the truncation in that case.
    fn switch_to_copy(&mut self, now: u64) {
        let is_due = |part: &LogFile<D>| part.is_weak() && !part.is_done();
        if !self.part.as_ref().is_some_and(is_due) {
            return;
        }
        let directory = self.directory_mtime();
        if std::mem::replace(&mut self.directory, directory) == directory {
            return;
        }
        let Some(mut part) = self.part.take() else {
            return;
        };
        let position = part.position();
        let times = position.time + 1..=part.stat.modified;
        let is_current = part.is_current();
        let copy = self.copy_that(&position, times, now, |copy| {
            // For a renamed file, an older file with the same beginning is not its copy.
            let may_be_longer = copy.stat.size > position.offset || copy.text.is_compressed();
            (is_current || may_be_longer) && has_old_contents(copy, &mut part.text, position.offset)
        });
        self.part = Some(part);
        if let Some(copy) = copy {
            self.enter_copy(copy);
        }
    }

    /// Returns the modification time of the directory.
    fn directory_mtime(&self) -> Option<u64> {
        self.disk.renamed(self.real.parent()?).ok()
    }

    /// Continues in a copy of the old contents of the current file.
    fn enter_copy(&mut self, mut copy: LogFile<D>) {
        copy.is_finished = true;
        // The file still exists, but its old contents are gone.
        if let Some(part) = self.part.take() {
            copy.set_original(&part);
            self.known.leave(part.position(), &self.path, false);
        }
        self.enter(copy, false);
    }

    /// Treats the current contents as final, because the log will not be read again.
    pub fn finish(&mut self) {
        self.is_over = true;
        if let Some(part) = &mut self.part {
            part.is_finished = true;
        }
    }

    /// Stops tailing. If `is_over`, returns the unterminated last line.
    pub fn leave(&mut self, is_over: bool) -> Vec<TailedLine> {
        self.known.remove_log(&self.real);
        let rest = match &mut self.part {
            Some(part) if is_over => part.rest(),
            _ => Vec::new(),
        };
        self.leave_part();
        rest
    }

    fn leave_part(&mut self) -> Option<LogFile<D>> {
        let part = self.part.take()?;
        let position = part.position();
        let exists = part.stat.links > 0;
        self.left_deleted_file = !exists;
        self.left_unread_bytes =
            part.stat.size > position.offset || part.text.is_compressed() && !part.is_done();
        if self.known.leave(position, &self.path, exists) {
            self.left.push(position);
        }
        Some(part)
    }

    /// Records the archive of a deleted file as read. After a restart, it could otherwise pass for a
    /// copy of a successor that has the same header and modification time.
    fn leave_archive_of(&mut self, end: ReadPosition, now: u64) {
        let archive = self.copy(&end, end.time..=end.time, now);
        self.left.extend(archive.map(|archive| archive.position()));
    }

    /// Switches to another file.
    pub(crate) fn enter(&mut self, mut part: LogFile<D>, is_current: bool) {
        self.leave_part();
        part.set_current(is_current, self.polled_at);
        part.lines.cut_at(self.options.line_bytes_max);
        part.is_finished |= self.is_over;
        self.held.retain(|(_, stat)| stat.id != part.stat.id);
        self.known.enter(&part.stat, &self.path);
        self.part = Some(part);
        self.searched_version = None;
        self.last_error = None;
        if is_current {
            self.resolve();
            self.directory = self.directory_mtime();
        }
    }

    /// Handles the end of a file. Returns its remaining lines and whether there is more to read.
    fn advance(&mut self, now: u64) -> (Vec<TailedLine>, bool) {
        let found = self.disk.stat(&self.path).ok();
        let Some(part) = &mut self.part else {
            return (Vec::new(), false);
        };
        part.set_current(found.is_some_and(|stat| stat.id == part.stat.id), now);
        if part.is_current() {
            // The last line of a compressed file needs no newline.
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
        let (next, is_continuation) = match self.next(found, now) {
            EofAction::Part {
                part,
                is_current,
                is_continuation,
            } => (Some((part, is_current)), is_continuation),
            EofAction::Wait => return (Vec::new(), false),
            EofAction::Nothing if is_removed => (None, false),
            // The writer may not have noticed the rename yet.
            EofAction::Nothing => {
                self.searched_version = Some(file_version(found));
                return (Vec::new(), false);
            }
        };

        let rest = self
            .part
            .as_mut()
            .filter(|_| !is_continuation)
            .map(LogFile::rest);
        match next {
            Some((mut next, is_current)) => {
                let last = self.leave_part();
                if let Some(last) = last.as_ref().filter(|_| is_continuation) {
                    next.path_cut_to = last.path_cut_to;
                }
                if let Some(last) = last.as_ref().filter(|_| is_removed && !is_continuation) {
                    self.leave_archive_of(last.position(), now);
                }
                let last = last.filter(|last| !is_continuation && last.may_be_late(now));
                self.late.extend(last);
                let surplus = self.late.len().saturating_sub(LATE_MAX);
                self.late.drain(..surplus);
                self.enter(*next, is_current);
            }
            None => {
                self.leave_part();
                self.start = TailStart::Beginning;
                // Do not report the deleted file as an error.
                self.last_error = Some(ErrorKind::NotFound);
            }
        }
        (rest.unwrap_or_default(), self.part.is_some())
    }

    /// Continues in the file at the path if it contains what was read, except possibly the end.
    /// `rsync`, `sed -i` and editors replace whole files.
    fn is_rewritten(&mut self, now: u64) -> bool {
        if self.part.as_ref().is_none_or(|part| part.end().is_weak()) {
            return false;
        }
        let Ok((mut text, stat)) = self.open_file(&self.path, self.options.format) else {
            return false;
        };
        let other = self.part.as_mut().filter(|part| part.stat.id != stat.id);
        let Some(start) = other.and_then(|part| part.find_resume_point(Some((&mut text, &stat))))
        else {
            return false;
        };
        let part = LogFile::new(text, stat, self.options.encoding, Some(start), now);
        self.enter(part, true);
        true
    }

    /// Handles truncation: finishes a copy of the old contents if there is one, then restarts from
    /// the beginning. If only the end was rewritten, as with a JSON array, resumes there. Returns
    /// the remaining lines of the old contents.
    fn restart(&mut self, now: u64) -> Vec<TailedLine> {
        let Some(position) = self.position() else {
            return Vec::new();
        };
        // If little was read, a file with the same modification time may be unrelated.
        let times = position.time + u64::from(position.is_weak())..=u64::MAX;
        if let Some(copy) = self.copy(&position, times, now) {
            self.enter_copy(copy);
            return Vec::new();
        }
        let default_encoding = self.options.encoding;
        let Some(part) = &mut self.part else {
            return Vec::new();
        };
        if let Some(resume_point) = part.find_resume_point(None) {
            part.restart(default_encoding, Some(resume_point));
            return Vec::new();
        }
        if part.has_lost() {
            let path = self.path.to_path_buf();
            let offset = part.end().offset;
            self.notices.push(TailNotice::CutOff { path, offset });
        }
        let rest = part.rest();
        part.restart(default_encoding, None);
        self.directory = self.directory_mtime();
        rest
    }

    /// Reports an error, unless it repeats the previous one.
    pub(crate) fn report_error(&mut self, error: &io::Error) {
        if self.last_error.replace(error.kind()) != Some(error.kind()) {
            let path = self.path.to_path_buf();
            let reason = error.to_string();
            self.notices
                .push(TailNotice::Unreadable { path, why: reason });
        }
    }
}

/// Reduces metadata to the fields that reveal a new file at a path.
pub(crate) fn file_version(found: Option<FileStat>) -> FileVersion {
    found.map(|stat| (stat.id, stat.modified))
}

impl fmt::Display for TailNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable { path, why: reason } => {
                write!(f, "failed to read {}: {reason}", path.display())
            }
            Self::CutOff { path, offset } => {
                let path = path.display();
                write!(
                    f,
                    "{path} was truncated before it was fully read; data after byte {offset} \
                     is lost"
                )
            }
            Self::Gone { path, offset } => {
                let path = path.display();
                write!(
                    f,
                    "the file last read as {path} is gone; any data written to it after byte \
                     {offset} is lost"
                )
            }
        }
    }
}
