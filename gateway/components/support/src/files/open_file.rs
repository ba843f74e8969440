//! The state of a tailed file that does not depend on its labels or on the component's arguments.
//!
//! It outlives a change of either, because a file that has been deleted cannot be opened again.

use std::{collections::VecDeque, io, path::Path, sync::Arc};

use tail::{FileRegistry, FileSystem, HostFileSystem, ReadPosition, ReadSize, TailedLine, Tailer};

use super::{
    file_positions::TailerKey,
    held_lines::{BackupFile, HeldLineStore, HeldLines},
};
use crate::clock;

/// The most text in a backup, which is rewritten as a whole while its record grows.
const BACKUP_BYTES_MAX: usize = 2 << 20;

/// How far a file has been closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileStage {
    Tailing,
    /// It is being read for the last time.
    Finishing,
    /// Only its buffered lines remain.
    Closed,
}

/// A tailer, and the lines that it has returned but that are not committed.
pub(super) struct OpenFile {
    /// `None` during a blocking call, and after a panic in one.
    pub(super) tailer: Option<Box<Tailer<HostFileSystem>>>,
    pub(super) stage: FileStage,
    pub(super) lines: UncommittedLines,
}

impl OpenFile {
    pub(super) fn new(tailer: Tailer<HostFileSystem>, lines: UncommittedLines) -> Self {
        Self {
            tailer: Some(Box::new(tailer)),
            stage: FileStage::Tailing,
            lines,
        }
    }

    /// Whether the file being read has been deleted.
    pub(super) fn is_unlinked(&self) -> bool {
        self.tailer.as_deref().is_some_and(Tailer::is_unlinked)
    }

    /// Whether the file being read, if any, is the one at `path`. Blocks.
    pub(super) fn is_at(&self, path: &str) -> bool {
        let position = self.tailer.as_deref().and_then(Tailer::position);
        let found = HostFileSystem.stat(Path::new(path));
        found.is_ok_and(|stat| position.is_none_or(|position| position.file == stat.id))
    }

    /// Moves the file to the registry of the source that has taken it over.
    pub(super) fn set_registry(&mut self, known: &Arc<FileRegistry>) {
        if let Some(tailer) = &mut self.tailer
            && self.stage != FileStage::Closed
        {
            tailer.set_registry(known);
        }
        for (_, position) in &self.lines.finished {
            known.remember(*position);
        }
    }

    /// Returns the bytes that follow the committed position. Blocks.
    pub(super) fn poll_unread_bytes(&mut self) -> u64 {
        let tailer = self.tailer.as_mut();
        let on_disk = tailer
            .filter(|_| self.stage != FileStage::Closed)
            .map(|tailer| {
                tailer.poll(clock::nanoseconds());
                tailer.unread_bytes()
            });
        on_disk.unwrap_or_default() + self.lines.bytes()
    }

    /// Closes the file, so that a later tailer resumes at `committed`. Returns the number of lines
    /// that cannot be read again. Blocks.
    pub(super) fn abandon(self, path: &str, committed: Option<ReadPosition>) -> u64 {
        let Some(mut tailer) = self.tailer else {
            return 0;
        };
        let is_open = self.stage != FileStage::Closed;
        if is_open {
            tailer.poll(clock::nanoseconds());
        }
        // While the log exists, an archive may have the lines.
        let is_lost = tailer.is_unlinked() && !Path::new(path).exists();
        let mut lost = self.lines.len();
        if is_open {
            tailer.finish();
            if is_lost {
                let read = || {
                    tailer
                        .read_sized(ReadSize::Large, clock::nanoseconds())
                        .len()
                };
                let counts = std::iter::repeat_with(read).take_while(|count| *count > 0);
                lost += counts.sum::<usize>();
            }
            lost += tailer.leave(is_lost).len();
        }
        if !self.lines.is_empty() {
            let mut undelivered = tailer.take_left();
            undelivered.extend(self.lines.finished.iter().map(|(_, position)| *position));
            tailer.mark_unread(&undelivered, committed);
        }
        if is_lost { lost as u64 } else { 0 }
    }
}

/// The lines between a file's committed position and its read position.
#[derive(Default)]
pub(super) struct UncommittedLines {
    /// The text of `processed`, in one buffer to save an allocation per line.
    text: String,
    /// The lines that the component has received, without their text but with its length.
    processed: Vec<(TailedLine, usize)>,
    unprocessed: VecDeque<TailedLine>,
    /// The final positions of rotated files, each with the number of lines that precede it.
    finished: Vec<(usize, ReadPosition)>,
    backup: Option<BackupFile>,
    /// The number of leading lines for which a backup was written or has failed.
    backed_up: usize,
}

impl UncommittedLines {
    /// Continues with the lines of a backup.
    pub(super) fn restored(held: HeldLines, backup: BackupFile) -> Self {
        Self {
            backed_up: held.lines.len(),
            unprocessed: held.lines.into(),
            finished: held.finished,
            backup: Some(backup),
            ..Self::default()
        }
    }

    /// Whether the component holds lines after the first `batched` that are not in the backup.
    pub(super) fn needs_backup(&self, batched: usize) -> bool {
        self.processed.len() > batched.max(self.backed_up)
            && !self.has_unprocessed()
            && self.text.len() <= BACKUP_BYTES_MAX
    }

    /// Saves the processed lines, which follow the position `start`. Blocks.
    pub(super) fn back_up(
        &mut self,
        store: &HeldLineStore,
        key: &TailerKey,
        start: [u64; 5],
    ) -> io::Result<()> {
        let mut lines = Vec::new();
        let mut offset: usize = 0;
        for (line, bytes) in &self.processed {
            let text = self.text[offset..offset + *bytes].to_owned();
            lines.push(TailedLine { text, ..*line });
            offset += *bytes;
        }
        self.backed_up = lines.len();
        let held = HeldLines {
            start,
            lines,
            finished: self.finished.clone(),
        };
        store.save(key, held, &mut self.backup)
    }

    pub(super) fn take_backup(&mut self) -> Option<BackupFile> {
        self.backed_up = 0;
        self.backup.take()
    }

    pub(super) fn len(&self) -> usize {
        self.processed.len() + self.unprocessed.len()
    }

    /// The size of the lines in UTF-8, including their line endings.
    fn bytes(&self) -> u64 {
        let processed = self.processed.iter().map(|(line, bytes)| (line, *bytes));
        let unprocessed = self.unprocessed.iter().map(|line| (line, line.text.len()));
        let sizes = processed.chain(unprocessed).map(|(line, bytes)| {
            bytes as u64 + u64::from(line.has_carriage_return) + u64::from(!line.is_partial)
        });
        sizes.sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn has_unprocessed(&self) -> bool {
        !self.unprocessed.is_empty()
    }

    /// Adds the lines of one read, and the files that it finished.
    pub(super) fn push(&mut self, lines: Vec<TailedLine>, finished: Vec<ReadPosition>) {
        for position in finished {
            let starts_next = |line: &TailedLine| line.is_first && line.end.file != position.file;
            let own = lines.iter().position(starts_next).unwrap_or(lines.len());
            self.finished.push((self.len() + own, position));
        }
        if self.unprocessed.is_empty() {
            self.unprocessed = lines.into();
        } else {
            self.unprocessed.extend(lines);
        }
    }

    /// Returns up to `count` unprocessed lines, and keeps a copy.
    pub(super) fn process(&mut self, count: usize) -> Vec<TailedLine> {
        let lines: Vec<TailedLine> = if self.unprocessed.len() <= count {
            std::mem::take(&mut self.unprocessed).into()
        } else {
            self.unprocessed.drain(..count).collect()
        };
        self.text
            .reserve(lines.iter().map(|line| line.text.len()).sum());
        self.processed.extend(lines.iter().map(|line| {
            self.text.push_str(&line.text);
            let text = String::new();
            (TailedLine { text, ..*line }, line.text.len())
        }));
        lines
    }

    /// Removes the first `count` processed lines.
    pub(super) fn commit(&mut self, count: usize) {
        let bytes: usize = self.processed.drain(..count).map(|(_, bytes)| bytes).sum();
        // The file may now be idle for a long time.
        self.text = self.text[bytes..].to_owned();
        self.processed.shrink_to_fit();
        self.backed_up = self.backed_up.saturating_sub(count);
        if self.backed_up == 0 {
            self.backup = None;
        }
        for (preceding, _) in &mut self.finished {
            *preceding = preceding.saturating_sub(count);
        }
    }

    /// Removes the finished files whose lines are all committed.
    pub(super) fn take_finished(&mut self) -> Vec<ReadPosition> {
        let passed = self
            .finished
            .extract_if(.., |(preceding, _)| *preceding == 0);
        passed.map(|(_, position)| position).collect()
    }

    /// Makes all lines unprocessed again.
    pub(super) fn rewind(&mut self) {
        let mut all = std::mem::take(&mut self.text);
        for (line, bytes) in std::mem::take(&mut self.processed).into_iter().rev() {
            let text = all.split_off(all.len() - bytes);
            self.unprocessed.push_front(TailedLine { text, ..line });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(file: u64, offset: u64, text: &str) -> TailedLine {
        TailedLine {
            text: text.to_owned(),
            end: ReadPosition {
                file,
                offset,
                ..ReadPosition::default()
            },
            is_first: offset == 1,
            has_carriage_return: false,
            is_partial: false,
        }
    }

    #[test]
    fn rewind_returns_exactly_the_uncommitted_lines() {
        let read = vec![
            line(1, 1, "ä"),
            line(1, 2, "öö"),
            line(1, 3, ""),
            line(1, 4, "d"),
        ];
        let mut lines = UncommittedLines::default();
        lines.push(read.clone(), Vec::new());
        assert_eq!(lines.process(3), read[..3]);
        lines.commit(1);
        lines.rewind();
        assert_eq!(lines.process(9), read[1..]);
    }

    #[test]
    fn file_is_finished_while_a_line_of_the_next_is_held() {
        let last = line(1, 1, "old");
        let mut lines = UncommittedLines::default();
        lines.push(vec![last.clone()], Vec::new());
        lines.push(vec![line(2, 1, "new")], vec![last.end]);
        lines.process(2);
        assert_eq!(lines.take_finished(), []);
        lines.commit(1);
        assert_eq!(lines.take_finished(), [last.end]);
    }
}
