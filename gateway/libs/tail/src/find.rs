//! Locates a log's files: the one last read, the rotated files after it, and the current one.

use std::{
    ffi::OsStr,
    io::{self, ErrorKind},
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

use encoding_rs::Encoding;

use crate::{
    ArchiveFormat, FileStat, FileSystem, ReadPosition, TailNotice, TailStart, Tailer,
    archive::{DecompressingReader, FileFingerprint},
    lines::{encoding_of, last_end},
    log::{EofAction, file_version},
    log_file::{LogFile, begins_with, match_fingerprint},
    names,
    position::{HEAD_BYTES, hashed_lengths, head_sum},
    rotated::{RotatedFile, RotationOrder, gzip_name, in_rotation_order},
};

/// Maximum number of directory entries searched for a renamed file.
const NAMES_MAX: usize = 10_000;

/// How long to ignore a new file that has a rotated name and the same contents as its log. It may
/// be the copy made by a copy-and-truncate rotation in progress.
const COPY_NANOSECONDS: u64 = 5_000_000_000;

/// Number of bytes compared to decide whether two files continue identically.
const COMPARED_BYTES: usize = 4096;

/// Chunk size for searching the last line ending.
const CHUNK_BYTES: u64 = 64 << 10;

/// Chunk size for counting lines.
const COUNTED_BYTES: usize = 256 << 10;

/// A rotated file that was not read to its end.
struct UnreadFile<D: FileSystem> {
    part: LogFile<D>,
    /// Whether it continues the contents that were read last.
    is_continuation: bool,
}

impl<D: FileSystem> Tailer<D> {
    /// Opens the first file to read and returns whether there is one.
    pub(crate) fn open(&mut self, now: u64) -> bool {
        let is_archive = self.archive.is_some();
        if is_archive && self.archive == file_version(self.disk.stat(&self.path).ok()) {
            return false;
        }

        let (text, stat) = match self.open_file(&self.path, self.options.format) {
            Ok(opened) => opened,
            Err(error) => {
                // The file may have been renamed. Searching once is enough while the path stays
                // missing.
                let is_known = self.searched_version.replace(None) == Some(None);
                let part = match self.start {
                    TailStart::At(position) if !is_known => self.renamed(&position, now),
                    _ => None,
                };
                let Some(part) = part else {
                    if self.start == TailStart::Beginning && error.kind() == ErrorKind::NotFound {
                        self.start = TailStart::New { since: now };
                    }
                    if error.kind() == ErrorKind::NotFound {
                        self.report_unread_bytes(now);
                    }
                    self.report_error(&error);
                    return false;
                };
                self.enter(part, false);
                return true;
            }
        };

        // A symlink cannot be resolved while its target is missing, as it is during a rotation.
        if self.searched_version == Some(None) {
            self.resolve();
        }

        if let Some(older) = self.begun_before(&stat, now) {
            self.start = TailStart::Beginning;
            self.enter(older, false);
            return true;
        }
        match self.start {
            TailStart::At(position) => self.open_at(position, text, stat, now),
            _ => match self.first(text, stat, now) {
                Some(part) => {
                    self.enter(part, true);
                    true
                }
                None => false,
            },
        }
    }

    /// Reports the loss if a file that was not held open has disappeared before it was fully read.
    fn report_unread_bytes(&mut self, now: u64) {
        if let TailStart::At(position) = self.start
            && std::mem::take(&mut self.left_unread_bytes)
            && self
                .copy(&position, position.time..=u64::MAX, now)
                .is_none()
        {
            let path = self.path.to_path_buf();
            let offset = position.offset;
            self.notices.push(TailNotice::Gone { path, offset });
        }
    }

    /// Returns the first file of a new log that was rotated after it appeared.
    fn begun_before(&self, current: &FileStat, now: u64) -> Option<LogFile<D>> {
        let (TailStart::New { since } | TailStart::End { before: since }) = self.start else {
            return None;
        };
        let is_new = |stat: &FileStat| stat.born.is_none_or(|born| born > since);
        if !is_new(current) {
            return None;
        }

        // A new archive may have old contents, so the log's other files must be new too. Only
        // outside pods can earlier files be left from a previous log at this path.
        let rotated = self.older();
        let skips_history = matches!(self.start, TailStart::End { .. });
        // logrotate may compress an old file at once, which leaves no trace of its age.
        let may_be_history = |file: &RotatedFile| {
            skips_history
                && file.rotated.format.is_some()
                && (!file.has_kubelet_name
                    || self.first_cri_time(file).is_some_and(|time| time <= since))
        };
        let is_new_log = rotated
            .iter()
            .filter(|file| file.has_kubelet_name || file.order.0 > since)
            .all(|file| file.stat.modified > since && is_new(&file.stat) && !may_be_history(file));
        if !is_new_log {
            return None;
        }
        let first = self.between(&rotated, (since, i64::MAX), None, current.id, now)?;
        Some(first.part)
    }

    /// Returns the timestamp that the container runtime gave to a file's first line.
    fn first_cri_time(&self, file: &RotatedFile) -> Option<u64> {
        let (mut text, _) = self.open_older(&file.name, file.rotated.format)?;
        let head = text.read(0, HEAD_BYTES).ok()?;
        let field = head.split(|byte| *byte == b' ').next()?;
        let time: jiff::Timestamp = std::str::from_utf8(field).ok()?.parse().ok()?;
        u64::try_from(time.as_nanosecond()).ok()
    }

    /// Resumes at a saved position.
    fn open_at(
        &mut self,
        position: ReadPosition,
        mut text: DecompressingReader<D>,
        stat: FileStat,
        now: u64,
    ) -> bool {
        let fingerprint = match_fingerprint(&mut text, &stat, &position);
        let is_same = fingerprint.is_some() && is_file_of(&stat, &position);
        let old = if !is_same {
            let renamed = self.renamed(&position, now).map(|mut part| {
                // It may also have been truncated before the rename, with its old contents in a
                // copy.
                let times = position.time + 1..=part.stat.modified;
                let copy = if position.is_weak() {
                    self.copy_of_old(&position, times, &mut part.text, now)
                } else {
                    None
                };
                copy.unwrap_or(part)
            });
            let times = position.time..=u64::MAX;
            renamed.or_else(|| match &fingerprint {
                Some(_) if !position.is_weak() => None,
                Some(_) => self.copy_of_old(&position, times, &mut text, now),
                None => self.copy(&position, times, now),
            })
        } else if position.is_weak() && stat.modified != position.time {
            // The file may have been truncated, with its old contents in a copy.
            let times = position.time + 1..=stat.modified;
            self.copy_of_old(&position, times, &mut text, now)
        } else {
            None
        };
        if let Some(old) = old {
            self.enter(old, false);
            return true;
        }

        let default_encoding = self.options.encoding;
        let is_older = self.newer().next().is_some();
        // Matching contents under another ID mean that the file was rewritten or its device number
        // changed. For rotated files, which move from name to name, a short match is not enough
        // evidence.
        let may_be_same = is_same || !is_older || !position.is_weak();
        if let Some(fingerprint) = fingerprint.filter(|_| may_be_same) {
            let start = Some((position.offset, fingerprint));
            self.enter(LogFile::new(text, stat, default_encoding, start, now), true);
            return true;
        }

        // The last line was rewritten, as happens to the end of a JSON array.
        if let Some(mark) = position.before_line().filter(|_| !is_older)
            && let Some(fingerprint) = match_fingerprint(&mut text, &stat, &mark)
        {
            let start = Some((mark.offset, fingerprint));
            self.enter(LogFile::new(text, stat, default_encoding, start, now), true);
            return true;
        }

        if position.offset > 0 && !is_older {
            let path = self.path.to_path_buf();
            let offset = position.offset;
            self.notices.push(TailNotice::Gone { path, offset });
        }

        // Files rotated since then have not been read.
        let after = (position.time, i64::MAX);
        let unread = self.between(&self.older(), after, None, stat.id, now);
        if let Some(unread) = unread.filter(|_| position.time > 0) {
            self.enter(unread.part, false);
            return true;
        }

        self.start = TailStart::Beginning;
        let first = self.first(text, stat, now);
        first.map(|part| self.enter(part, true)).is_some()
    }

    /// Starts on a file that was not read under this path before. Returns `None` if it should be
    /// ignored for now.
    fn first(
        &mut self,
        mut text: DecompressingReader<D>,
        stat: FileStat,
        now: u64,
    ) -> Option<LogFile<D>> {
        if self.is_read_by_other(&stat) || self.is_early(&stat, now) {
            return None;
        }
        if self.is_archive(&mut text, stat) {
            return None;
        }

        let default_encoding = self.options.encoding;
        let read = match self.newer().next() {
            Some(_) => self.read_in_any_file(&mut text, &stat, true, 0),
            None => self.read_before(&mut text, &stat),
        };
        let start = read.or_else(|| {
            let born = stat.born.unwrap_or(stat.modified);
            let offset = match self.start {
                TailStart::Offset { offset, before } if born < before => {
                    if text.is_compressed() {
                        decompressed_offset(&mut text, offset)
                    } else if offset <= stat.size {
                        offset
                    } else {
                        0
                    }
                }
                TailStart::End { before } if born < before => {
                    last_line(&mut text, &stat, default_encoding)
                }
                _ => 0,
            };
            let fingerprint = text.around(offset).ok()??;
            Some((offset, fingerprint))
        });
        // Later files are new and are read from the start.
        self.start = TailStart::Beginning;
        Some(LogFile::new(text, stat, default_encoding, start, now))
    }

    /// Returns how far the file was read under another name. The contents must match too, because
    /// IDs are reused.
    fn read_before(
        &self,
        text: &mut DecompressingReader<D>,
        stat: &FileStat,
    ) -> Option<(u64, FileFingerprint)> {
        let position = self.known.position(stat.id)?;
        Some((position.offset, match_fingerprint(text, stat, &position)?))
    }

    /// Returns how far a rotated file's contents were read, either in the file itself or in the one
    /// it is a copy or compressed version of. Other files are read in full even if their contents
    /// match. Short contents can match by chance, so they must match entirely and, unless
    /// `may_be_copied`, have the same modification time. Positions from before `since` are ignored.
    fn read_in_any_file(
        &self,
        text: &mut DecompressingReader<D>,
        stat: &FileStat,
        may_be_copied: bool,
        since: u64,
    ) -> Option<(u64, FileFingerprint)> {
        let head = text.read(0, HEAD_BYTES).unwrap_or_default();
        let mut positions = self.known.read_positions(head.len() as u64);
        positions.retain(|position| may_be_copied || position.time == stat.modified);
        if head.len() == HEAD_BYTES {
            positions = self.known.read_positions(head_sum(&head));
        }
        let itself = self.known.position(stat.id);
        itself
            .into_iter()
            .chain(positions)
            .filter(|position| position.time >= since)
            .filter_map(|position| {
                Some((position.offset, match_fingerprint(text, stat, &position)?))
            })
            .max_by_key(|(offset, _)| *offset)
    }

    /// Whether another tailer reads the file because it was renamed from that tailer's path. If two
    /// paths name the same file at once, both are read.
    fn is_read_by_other(&self, stat: &FileStat) -> bool {
        let reader = self.known.reader(stat);
        reader.is_some_and(|path| {
            let is_same_file =
                |path: &Path| self.disk.stat(path).is_ok_and(|found| found.id == stat.id);
            path != self.path && !is_same_file(&path)
        })
    }

    /// Whether the file is compressed, by name and magic bytes, while decompression is disabled.
    /// Its bytes are not text, and if it belongs to a tailed log, its lines were read before
    /// compression.
    fn is_archive(&mut self, text: &mut DecompressingReader<D>, stat: FileStat) -> bool {
        let name = self.real.file_name().unwrap_or_default().to_string_lossy();
        if names::is_unfinished_archive(&name) {
            return true;
        }
        let (_, format) = names::split_compression(&name);
        let head = text.read(0, 4).unwrap_or_default();
        let is_archive =
            !text.is_compressed() && format.is_some_and(|format| format.may_begin(&head));
        if is_archive && !head.is_empty() {
            self.archive = file_version(Some(stat));
            if self.newer().next().is_none() {
                let reason = match format {
                    Some(ArchiveFormat::Other) => "the file is compressed in an unsupported format",
                    _ => "the file is compressed, but decompression is not enabled",
                };
                self.report_error(&io::Error::new(ErrorKind::InvalidData, reason));
            }
        }
        is_archive
    }

    /// Returns the tailed logs of which this path could be a rotated file.
    pub(crate) fn newer(&self) -> impl Iterator<Item = PathBuf> {
        let name = self.real.file_name().unwrap_or_default().to_string_lossy();
        let logs = names::candidate_logs(&name).into_iter();
        let logs = logs.filter(move |log| names::parse_rotated(log, &name).is_some());
        let directory = self.real.parent();
        let above = directory.filter(|directory| holds_rotated_files(directory));
        let directories = [directory, above.and_then(Path::parent)];
        let logs = logs.flat_map(move |log| {
            let directories = directories.into_iter().flatten();
            directories.map(move |directory| directory.join(&log))
        });
        logs.filter(|log| *log != self.real && self.known.is_log(log))
    }

    /// Whether to ignore a new file for now. It may be the copy of a log that is about to be
    /// truncated, or the next file of a log that was rotated several times since its last poll.
    fn is_early(&self, stat: &FileStat, now: u64) -> bool {
        let since = self.known.seen(stat.id, now);
        let delay = u64::try_from(self.options.initial_delay.as_nanos()).unwrap_or(u64::MAX);
        if now.saturating_sub(since) < delay {
            return true;
        }
        let until = since.saturating_add(COPY_NANOSECONDS);
        let is_young = now.saturating_sub(stat.modified) < COPY_NANOSECONDS;
        self.newer().any(|log| self.known.settled(&log) < until) || is_young && self.is_copy(stat)
    }

    /// Whether the file has the current contents of a log of which it could be a rotated file.
    fn is_copy(&self, stat: &FileStat) -> bool {
        let mut logs = self.newer();
        logs.any(|log| self.has_text_of(&log, stat) || self.has_same_prefix(&log, stat))
    }

    /// Whether the file contains what was read from `log`, which may have been truncated since.
    fn has_text_of(&self, log: &Path, stat: &FileStat) -> bool {
        let progress = self.disk.stat(log).ok();
        let progress = progress.and_then(|log_stat| self.known.progress(log_stat.id));
        let opened = self.open_file(&self.real, self.options.format);
        progress
            .zip(opened.ok())
            .is_some_and(|(position, (mut text, _))| {
                position.offset > 0 && match_fingerprint(&mut text, stat, &position).is_some()
            })
    }

    fn has_same_prefix(&self, log: &Path, stat: &FileStat) -> bool {
        let opened = [log, &self.real].map(|path| self.open_file(path, None));
        match opened {
            [Ok((mut log, log_stat)), Ok((mut own, _))] => {
                begins_with(&mut log, &mut own, stat.size.min(log_stat.size))
            }
            _ => false,
        }
    }

    /// Lists the entries of the log's directory and of its subdirectories for rotated files.
    fn names(&self) -> Vec<PathBuf> {
        let Some(directory) = self.real.parent() else {
            return Vec::new();
        };
        let names = |directory: &Path| self.disk.names(directory).unwrap_or_default();
        let mut found: Vec<PathBuf> = names(directory).into_iter().map(PathBuf::from).collect();
        let inner = found.iter().filter(|name| holds_rotated_files(name));
        let inner = inner.flat_map(|inner| {
            let names = names(&directory.join(inner)).into_iter();
            names.map(|name| inner.join(name))
        });
        let inner: Vec<PathBuf> = inner.collect();
        found.extend(inner);
        found
    }

    /// Lists the log's rotated files, oldest first. The path may be a symlink to today's file, named
    /// after the link plus a date.
    fn older(&self) -> Vec<RotatedFile> {
        let (Some(directory), Some(log)) = (self.real.parent(), self.real.file_name()) else {
            return Vec::new();
        };
        let link = self.path.file_name().unwrap_or(log).to_string_lossy();
        let is_same_directory = self.path.parent() == Some(directory);
        let by_link = |name: &str| {
            is_same_directory
                .then(|| names::parse_rotated(&link, name))
                .flatten()
        };
        let log = log.to_string_lossy();
        let inspect = |name: &Path| {
            let last = name.file_name()?.to_str()?;
            let rotated = names::parse_rotated(&log, last).or_else(|| by_link(last))?;
            let stat = self.disk.stat(&directory.join(name));
            Some(stat.map(|stat| RotatedFile::new(name.to_owned(), stat, rotated)))
        };
        let found = self.names().into_iter().filter_map(|name| {
            // It may have been compressed since the listing.
            inspect(&name)?
                .ok()
                .or_else(|| inspect(&gzip_name(&name))?.ok())
        });
        in_rotation_order(found.collect())
    }

    /// Finds the archive that has replaced a deleted file, among those that cannot be placed by
    /// their modification time.
    fn find_archive(
        &self,
        older: &[RotatedFile],
        text: &mut DecompressingReader<D>,
        stat: &FileStat,
    ) -> Option<RotationOrder> {
        let mut archives = older
            .iter()
            .filter(|file| file.has_compression_time() && file.stat.modified >= stat.modified);
        // Comparing the first bytes first avoids decompressing the other archives.
        let sizes = [stat.size.min(HEAD_BYTES as u64), stat.size];
        let archive = archives.find(|file| {
            self.open_older(&file.name, file.rotated.format)
                .is_some_and(|(mut archive, _)| {
                    sizes
                        .iter()
                        .all(|size| begins_with(&mut archive, text, *size))
                })
        });
        archive.map(|file| file.order)
    }

    /// Returns the order after which the successors of `part` are found.
    fn order_of(&self, part: &mut LogFile<D>, older: &[RotatedFile]) -> RotationOrder {
        let modified = part.stat.modified;
        if let Some(itself) = older.iter().find(|file| file.stat.id == part.stat.id) {
            return itself.order;
        }
        if part.text.is_compressed() {
            // The kubelet compresses every older file first.
            let successors = older
                .iter()
                .filter(|file| file.has_kubelet_name && file.rotated.format.is_none());
            let time = successors.map(|file| file.order.0).fold(modified, u64::min);
            return (time, i64::MIN);
        }
        // The archive itself counts as a successor, because it may have more lines.
        self.find_archive(older, &mut part.text, &part.stat)
            .map_or((modified, i64::MIN), |(time, rank)| (time, rank - 1))
    }

    fn open_older(
        &self,
        name: &Path,
        format: Option<ArchiveFormat>,
    ) -> Option<(DecompressingReader<D>, FileStat)> {
        let path = self.real.with_file_name(name);
        self.open_file(&path, format).ok()
    }

    /// Finds the file of a position under its current name.
    fn renamed(&self, position: &ReadPosition, now: u64) -> Option<LogFile<D>> {
        let mut older = self.older().into_iter();
        let (name, format) = match older.find(|older| is_file_of(&older.stat, position)) {
            Some(older) => (older.name, older.rotated.format),
            // With nothing read, the contents cannot identify a file of arbitrary name.
            None if position.offset == 0 => return None,
            None => {
                let directory = self.real.parent()?;
                let stat = |name: &Path| self.disk.stat(&directory.join(name));
                let is_match =
                    |name: &PathBuf| stat(name).is_ok_and(|stat| is_file_of(&stat, position));
                let mut names = self.names().into_iter().take(NAMES_MAX);
                (names.find(is_match)?, None)
            }
        };
        let (mut text, stat) = self.open_older(&name, format.or(self.options.format))?;
        let fingerprint = match_fingerprint(&mut text, &stat, position)?;
        let start = Some((position.offset, fingerprint));
        Some(LogFile::new(text, stat, self.options.encoding, start, now))
    }

    /// Finds a plain or compressed copy of the position's contents that was last modified within
    /// `times`.
    pub(crate) fn copy(
        &self,
        position: &ReadPosition,
        times: RangeInclusive<u64>,
        now: u64,
    ) -> Option<LogFile<D>> {
        self.copy_that(position, times, now, |_| true)
    }

    /// Like [`Self::copy`], for the oldest copy that `is_match` accepts.
    pub(crate) fn copy_that(
        &self,
        position: &ReadPosition,
        times: RangeInclusive<u64>,
        now: u64,
        mut is_match: impl FnMut(&mut LogFile<D>) -> bool,
    ) -> Option<LogFile<D>> {
        if position.text == 0 {
            return None;
        }
        // A bounded range asks for a copy made before the file was truncated. The kubelet makes none,
        // and a successor with the same header and modification time is not one.
        let is_bounded = *times.end() != u64::MAX;
        let mut older = self.older();
        let is_itself = |older: &RotatedFile| older.stat.id == position.file;
        if is_bounded && let Some(index) = older.iter().position(is_itself) {
            older.truncate(index + 1);
        }
        older.retain(|older| {
            let is_free = self.known.reader(&older.stat).is_none();
            let may_be_copy = !is_bounded || !older.is_kubelet_archive();
            is_free && may_be_copy && times.contains(&older.stat.modified)
        });
        let read = Some((*position, *position));
        let mut found = older
            .iter()
            .filter_map(|older| self.unread(older, read, now));
        found.find_map(|mut unread| {
            let is_match = unread.is_continuation && is_match(&mut unread.part);
            is_match.then_some(unread.part)
        })
    }

    /// Finds a copy of the old contents of a file that was truncated and rewritten with the same
    /// beginning.
    fn copy_of_old(
        &self,
        position: &ReadPosition,
        times: RangeInclusive<u64>,
        text: &mut DecompressingReader<D>,
        now: u64,
    ) -> Option<LogFile<D>> {
        self.copy_that(position, times, now, |copy| {
            has_old_contents(copy, text, position.offset)
        })
    }

    /// Returns the file to read after the current one.
    pub(crate) fn next(&mut self, found: Option<FileStat>, now: u64) -> EofAction<D> {
        let Some(mut part) = self.part.take() else {
            return EofAction::Nothing;
        };
        let end = part.end();
        let position = part.position();
        let is_removed = part.stat.links == 0;
        let original = part.original;
        let may_be_rewritten = part.path_cut_to.is_none_or(|size| end.offset <= size);

        let older = self.older();
        let after = self.order_of(&mut part, &older);
        self.part = Some(part);

        let itself = older.iter().find(|older| older.stat.id == end.file);
        // Files can start with identical headers, so a short match with a separately named file
        // counts as a different file.
        let may_be_copied = itself.is_none() || !end.is_weak();
        let read = Some((end, position)).filter(|_| may_be_copied && end.offset > 0);
        let current = found.map_or(0, |stat| stat.id);
        let mut between = self.between(&older, after, read, current, now);

        // Held files that have rotated names are found by name, but the kubelet may delete its
        // files before their turn.
        self.held.retain(|(_, stat)| {
            older
                .iter()
                .all(|older| older.has_kubelet_name || older.stat.id != stat.id)
        });
        let held = self.next_held(&older, current, read, &mut between, now);
        if let Some(UnreadFile {
            part,
            is_continuation,
        }) = held.or(between)
        {
            return EofAction::Part {
                part: Box::new(part),
                is_current: false,
                is_continuation,
            };
        }

        let held = self.held.pop_front();
        let opened = held.filter(|(_, stat)| stat.id == current);
        let opened = match opened {
            Some((text, _)) => self.disk.stat_open(text.file()).map(|stat| (text, stat)),
            None => self.open_file(&self.path, self.options.format),
        };
        let (mut text, stat) = match opened {
            // A writer may still use a renamed file. A copy or a deleted file is left at once, so that
            // the position reveals the next rotation.
            Ok((_, stat)) if stat.size == 0 && !is_removed && original != Some(stat.id) => {
                return EofAction::Nothing;
            }
            Ok(opened) => opened,
            Err(error) if error.kind() == ErrorKind::NotFound => return EofAction::Nothing,
            Err(error) => {
                self.report_error(&error);
                return EofAction::Wait;
            }
        };

        // A short log was rewritten entirely.
        if is_removed
            && may_be_rewritten
            && end.offset > 0
            && match_fingerprint(&mut text, &stat, &end).is_some()
            && let Ok(Some(fingerprint)) = text.around(position.offset)
        {
            let start = Some((position.offset, fingerprint));
            return EofAction::Part {
                part: Box::new(LogFile::new(text, stat, self.options.encoding, start, now)),
                is_current: true,
                is_continuation: true,
            };
        }

        match self.first(text, stat, now) {
            Some(part) => EofAction::Part {
                part: Box::new(part),
                is_current: true,
                is_continuation: false,
            },
            None => EofAction::Wait,
        }
    }

    /// Returns the next held file that is no longer at the path, unless the rotated file in
    /// `between` is older.
    fn next_held(
        &mut self,
        older: &[RotatedFile],
        current: u64,
        read: Option<(ReadPosition, ReadPosition)>,
        between: &mut Option<UnreadFile<D>>,
        now: u64,
    ) -> Option<UnreadFile<D>> {
        let default_encoding = self.options.encoding;
        while let Some((_, stat)) = self.held.front()
            && stat.id != current
        {
            let (mut text, _) = self.held.pop_front()?;
            // A stale handle is useless, but the file may be found by its name.
            let Ok(stat) = self.disk.stat_open(text.file()) else {
                continue;
            };
            // Another tailer may have read it or be reading it, since the path can also have named
            // that log's rotated files.
            let is_read_by_other = self.known.reader(&stat).is_some();
            if stat.size == 0 || is_read_by_other || self.read_before(&mut text, &stat).is_some() {
                continue;
            }

            // Skip a file whose contents were rewritten into one that was or will be read.
            let last = self.part.as_mut().map(|part| &mut part.text);
            let next = between.as_mut().map(|unread| &mut unread.part.text);
            let mut others = last.into_iter().chain(next);
            if others.any(|other| begins_with(other, &mut text, stat.size)) {
                continue;
            }

            if between.as_ref().is_some_and(|unread| {
                unread.part.stat.modified < stat.modified
                    || older.iter().any(|older| older.stat.id == stat.id)
                    || self.find_archive(older, &mut text, &stat).is_some()
            }) {
                self.held.push_front((text, stat));
                return None;
            }

            let start =
                read.and_then(|(end, position)| resume_after(&mut text, &stat, &end, &position));
            return Some(UnreadFile {
                is_continuation: start.is_some(),
                part: LogFile::new(text, stat, default_encoding, start, now),
            });
        }
        None
    }

    /// Returns the oldest rotated file that is newer than `after` and has unread data.
    fn between(
        &self,
        older: &[RotatedFile],
        after: RotationOrder,
        read: Option<(ReadPosition, ReadPosition)>,
        current: u64,
        now: u64,
    ) -> Option<UnreadFile<D>> {
        // A rotated file has no rotated files of its own. Such names belong to its log.
        if self.newer().next().is_some() {
            return None;
        }
        let mut found = older
            .iter()
            .filter(|older| {
                let id = older.stat.id;
                older.order > after && id != current && self.known.reader(&older.stat).is_none()
            })
            .filter_map(|older| self.unread(older, read, now));
        found.find_map(|mut unread| {
            let offset = unread.part.position().offset;
            let next = unread.part.text.read(offset, 1);
            next.is_ok_and(|bytes| !bytes.is_empty()).then_some(unread)
        })
    }

    /// Opens a rotated file at its first unread line. `read` holds the end of the data read last
    /// and the start of the next line; if the file contains that data, reading resumes at that
    /// line.
    fn unread(
        &self,
        older: &RotatedFile,
        read: Option<(ReadPosition, ReadPosition)>,
        now: u64,
    ) -> Option<UnreadFile<D>> {
        let format = older.rotated.format.or(self.options.format);
        let (mut text, stat) = self.open_older(&older.name, format).or_else(|| {
            // It may have been compressed since the listing.
            self.open_older(&gzip_name(&older.name), Some(ArchiveFormat::Gzip))
        })?;
        let same = read.and_then(|(end, position)| resume_after(&mut text, &stat, &end, &position));
        let is_continuation = same.is_some();
        // If all lines are equal, the positions in the log's earlier files match too.
        let continued = read.filter(|(end, _)| is_continuation && !end.is_weak());
        let since = continued.map_or(0, |(end, _)| end.time);
        let known = self.read_in_any_file(&mut text, &stat, false, since);
        let starts = known.into_iter().chain(same);
        let start = starts.max_by_key(|(offset, _)| *offset);
        let part = LogFile::new(text, stat, self.options.encoding, start, now);
        Some(UnreadFile {
            part,
            is_continuation,
        })
    }
}

/// Whether `copy` ends at `offset`, or continues differently from the file that now has `text`.
pub(crate) fn has_old_contents<D: FileSystem>(
    copy: &mut LogFile<D>,
    text: &mut DecompressingReader<D>,
    offset: u64,
) -> bool {
    let Ok(old) = copy.text.read(offset, COMPARED_BYTES) else {
        return false;
    };
    let new = text.read(offset, old.len());
    old.is_empty() || new.is_ok_and(|new| old != new)
}

/// Returns the offset of `position` if the file contains everything that was read up to `end`.
fn resume_after<D: FileSystem>(
    text: &mut DecompressingReader<D>,
    stat: &FileStat,
    end: &ReadPosition,
    position: &ReadPosition,
) -> Option<(u64, FileFingerprint)> {
    match_fingerprint(text, stat, end)?;
    Some((position.offset, text.around(position.offset).ok()??))
}

/// Whether a directory's name suggests that it holds rotated files.
pub(crate) fn holds_rotated_files(directory: &Path) -> bool {
    let name = directory.file_name().and_then(OsStr::to_str);
    name.is_some_and(names::holds_rotated_files)
}

/// Whether the file can be that of the position. A file created later only reuses the inode.
pub(crate) fn is_file_of(stat: &FileStat, position: &ReadPosition) -> bool {
    let is_younger = stat.born.is_some_and(|born| born > position.time);
    stat.id == position.file && (position.time == 0 || !is_younger)
}

/// Converts another agent's position in a compressed file to an offset. Most agents count lines
/// there, so a number that does not fall after a newline is taken as a line count.
fn decompressed_offset<D: FileSystem>(text: &mut DecompressingReader<D>, number: u64) -> u64 {
    let before = number.checked_sub(1).map(|at| text.read(at, 1));
    if before.is_none_or(|byte| byte.is_ok_and(|byte| byte == b"\n")) {
        return number;
    }
    let mut offset = 0;
    let mut lines = number;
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

/// Returns the end of the last complete line, so that reading does not start mid-line.
fn last_line<D: FileSystem>(
    text: &mut DecompressingReader<D>,
    stat: &FileStat,
    default_encoding: &'static Encoding,
) -> u64 {
    let Ok(head) = text.read(0, hashed_lengths(stat.size).0.min(HEAD_BYTES)) else {
        return stat.size;
    };
    let (encoding, mark) = encoding_of(default_encoding, &head);
    let mut end = stat.size;
    while end > 0 {
        // UTF-16 code units start at even offsets.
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
