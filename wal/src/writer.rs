//! The one thread that writes: it gathers what callers submit, writes and syncs it as one group, and
//! answers them all.
//!
//! An idle log commits at once; while a sync is under way the next group gathers by itself. Only
//! when the last group had several callers does a group wait a moment for them to come back, since
//! their answers have just been sent. A failed write is never tried again: what the kernel did with
//! the pages is unknown, so the group fails and the store is opened anew.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, mpsc};
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::appender::Appender;
use crate::disk::Space;
use crate::error::{CommitError, Error};
use crate::group::{Group, Submission};
use crate::linger::Linger;
use crate::mark::Mark;
use crate::meters::Meters;
use crate::notes::{Key, encode_tally};
use crate::once::{self, Committed, Once};
use crate::options::{FULL_DELAY, PROGRESS_DELAY, QueueLimits};
use crate::record::{Stored, to_millis};
use crate::revive::Revival;
use crate::shared::Shared;
use crate::spare;
use crate::stats::QueueStats;
use crate::store::{Changes, StoreError};
use crate::trim::Trimmer;

/// What the writer is asked to do.
pub(crate) enum Job {
    Commit(Submission),
    /// A queue that does not exist yet.
    Create {
        name: String,
        limits: QueueLimits,
        reply: SyncSender<Result<u32, Error>>,
    },
    Remove {
        id: u32,
        /// Whether a queue that owes something or has a reader stays, for which there is no account.
        if_unused: bool,
        reply: SyncSender<Result<Option<QueueStats>, Error>>,
    },
    /// Drop what a queue has that is older than that and was not handed out.
    Expire {
        id: u32,
        before_ms: u64,
    },
    /// There is progress to write when no group comes, so long after the last was.
    Progress {
        delay: Duration,
    },
    /// Move everything to RocksDB.
    #[cfg(test)]
    Checkpoint {
        reply: SyncSender<()>,
    },
    /// Write everything there is, and end.
    Close {
        reply: SyncSender<()>,
    },
}

pub(crate) struct Writer {
    pub(crate) shared: Arc<Shared>,
    inbox: Receiver<Job>,
    /// A job that ended the gathering of a group.
    held: Option<Job>,
    /// When progress has to be written.
    progress_due: Option<Instant>,
    /// When that was done last.
    progress_written: Option<Instant>,
    /// Whom the next group waits for.
    linger: Option<Linger>,
    /// An upper bound of the pending bytes after the last group.
    live_bytes_max: Option<u64>,
    /// When the eviction of an orphaned queue was last logged.
    pub(crate) eviction_logged: Option<Instant>,
    pub(crate) appender: Appender,
    pub(crate) once: Once,
    pub(crate) space: Space,
    is_closing: bool,
    pub(crate) mark: Mark,
    pub(crate) trimmer: Trimmer,
    pub(crate) revival: Option<Revival>,
}

impl Writer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        inbox: Receiver<Job>,
        appender: Appender,
        mark: Mark,
        once: Once,
    ) -> Self {
        let space = Space::new(&shared.options);
        let trimmer = Trimmer::new(shared.options.memtable_bytes);
        Self {
            shared,
            inbox,
            held: None,
            progress_due: None,
            progress_written: None,
            linger: None,
            live_bytes_max: None,
            eviction_logged: None,
            appender,
            once,
            space,
            is_closing: false,
            mark,
            trimmer,
            revival: None,
        }
    }

    pub(crate) fn run(mut self) {
        loop {
            // A storm of commits that are all refused must not keep progress from the disk.
            if self.progress_due.is_some_and(|due| due <= Instant::now()) {
                self.write_progress(false);
            }
            match self.next_job() {
                Ok(Job::Commit(first)) => self.write_group(first),
                Ok(Job::Progress { delay }) => self.expect_progress(delay),
                Ok(Job::Create {
                    name,
                    limits,
                    reply,
                }) => {
                    let _ = reply.send(self.create(&name, limits));
                }
                Ok(Job::Remove {
                    id,
                    if_unused,
                    reply,
                }) => {
                    let _ = reply.send(self.remove(id, if_unused));
                }
                Ok(Job::Expire { id, before_ms }) => self.expire(id, before_ms),
                #[cfg(test)]
                Ok(Job::Checkpoint { reply }) => {
                    self.appender.checkpoint_all(&self.shared);
                    let _ = reply.send(());
                }
                Err(RecvTimeoutError::Timeout) => self.on_timer(),
                Ok(Job::Close { reply }) => {
                    self.close();
                    let _ = reply.send(());
                    return;
                }
                Err(RecvTimeoutError::Disconnected) => return self.close(),
            }
        }
    }

    fn next_job(&mut self) -> Result<Job, RecvTimeoutError> {
        if let Some(job) = self.held.take() {
            return Ok(job);
        }
        if let Ok(job) = self.inbox.try_recv() {
            return Ok(job);
        }
        // Before the first of them is back, who would wake the writer for nothing.
        if let Some(linger) = self.linger.take() {
            self.shared.arrivals.wait(&linger, 0);
        }
        let due = match &self.revival {
            Some(revival) => [Some(revival.due()), None],
            None => [self.progress_due, self.trimmer.due_at(&self.shared.book())],
        };
        match due.into_iter().flatten().min() {
            Some(due) => self
                .inbox
                .recv_timeout(due.saturating_duration_since(Instant::now())),
            None => self
                .inbox
                .recv()
                .map_err(|mpsc::RecvError| RecvTimeoutError::Disconnected),
        }
    }

    /// What comes after a pause is written at once: after a kill less is delivered twice.
    fn expect_progress(&mut self, delay: Duration) {
        let delay = if self.space.is_full() {
            FULL_DELAY
        } else {
            delay
        };
        let now = Instant::now();
        let due = self
            .progress_written
            .map_or(now, |last| now.max(last + delay));
        self.progress_due = Some(self.progress_due.map_or(due, |other| other.min(due)));
    }

    fn on_timer(&mut self) {
        if self.revival.is_some() {
            self.revive();
        }
        self.write_progress(false);
    }

    /// Gathers a group behind `first` and commits it.
    fn write_group(&mut self, first: Submission) {
        let limit = self.shared.options.group_bytes_max;
        let mut bytes = first.waiting.bytes();
        let mut submissions = vec![first];
        while bytes < limit {
            let Ok(job) = self.inbox.try_recv() else {
                let Some(linger) = self.linger.take() else {
                    break;
                };
                self.shared.arrivals.wait(&linger, bytes);
                continue;
            };
            match job {
                Job::Commit(submission) => {
                    bytes += submission.waiting.bytes();
                    submissions.push(submission);
                }
                // The group takes the progress with it, if it is not refused.
                Job::Progress { delay } => self.expect_progress(delay),
                other => {
                    self.held = Some(other);
                    break;
                }
            }
        }
        self.commit(submissions);
    }

    fn commit(&mut self, submissions: Vec<Submission>) {
        if let Err(error) = self.ready() {
            if error == CommitError::DiskFull {
                self.evict_orphan(0);
            }
            for submission in submissions {
                let _ = submission.reply.send(Err(error.clone()));
            }
            return;
        }
        let (options, disk_bytes) = (&self.shared.options, self.space.available());
        let mut group = Group::new(
            &self.shared.book(),
            options,
            disk_bytes,
            self.live_bytes_max,
        );
        self.once.forget(to_millis(SystemTime::now()));
        for submission in submissions {
            if submission.key.is_some_and(|key| self.once.knows(key)) {
                // The first one may be in this very group, so it hears with that.
                Meters::add(&self.shared.meters.duplicates, 1);
                group.replies.push((submission.reply, Committed::Duplicate));
                continue;
            }
            match self.admit(&mut group, &submission) {
                Ok(()) => {
                    self.once.enter(submission.key);
                    self.shared.book().enter(&mut group, submission);
                }
                Err(error) => drop(submission.reply.send(Err(error))),
            }
        }
        self.live_bytes_max = Some(group.live_bytes_max());
        let replies = std::mem::take(&mut group.replies);
        let result = if group.records.is_empty() {
            self.once.take_back(&group.keys);
            self.expect_progress(PROGRESS_DELAY);
            Ok(())
        } else {
            self.write(group)
        };
        let longest = self.shared.options.linger;
        self.linger = self.shared.arrivals.expect(replies.len(), longest);
        for (reply, committed) in replies {
            // A caller that went away has its data in the log all the same.
            let _ = reply.send(result.clone().map(|()| committed));
        }
    }

    /// Writes a group, with all progress there is, and shows it to the readers.
    fn write(&mut self, mut group: Group) -> Result<(), CommitError> {
        let mut changes = self.changes(Some(&group));
        let keys = std::mem::take(&mut group.keys);
        let first = group
            .records
            .first()
            .map_or(0, |stored| stored.place.sequence);
        let now_ms = to_millis(SystemTime::now());
        if !keys.is_empty() {
            let note = once::encode(now_ms, &keys);
            changes.notes.push((Key::Keys(first), note));
        }
        let began = Instant::now();
        let (small, large) = group.split(&self.shared.book(), &self.shared.options);
        changes.records = small;
        // The notes are what makes the files count, so they come last.
        let written = large.values().try_for_each(|records| self.ingest(records));
        let sequences = first..first + group.records.len() as u64;
        let append = |()| {
            self.appender
                .append(&self.shared, &changes, sequences, true)
        };
        if let Err(error) = written.and_then(append) {
            for (tally, count) in &group.tallies {
                tally.cell.take_back(*count);
            }
            self.once.take_back(&keys);
            return Err(self.broken(&error));
        }
        self.shared.meters.synced(began.elapsed());
        self.once.publish(first, now_ms, keys);
        self.once.forget(now_ms);
        self.shared.meters.remember(&self.once);
        let mut book = self.shared.book();
        let wake = book.publish(&group, &self.shared.options);
        let durable = book.clock.sequence - 1;
        self.trimmer.done(&mut book, &changes.trims);
        drop(book);
        for reader in wake {
            reader.notify_one();
        }
        let meters = &self.shared.meters;
        Meters::add(&meters.groups, 1);
        Meters::add(&meters.commits, group.commits);
        Meters::add(&meters.records, group.records.len() as u64);
        Meters::add(&meters.bytes, group.bytes);
        self.mark.set(durable, group.records.len() as u64);
        self.space.wrote(group.bytes);
        Ok(())
    }

    /// The notes and trims to write now, with those of a group.
    fn changes(&mut self, group: Option<&Group>) -> Changes {
        self.progress_due = None;
        self.progress_written = Some(Instant::now());
        self.shared.take_nudge();
        let mut book = self.shared.book();
        let mut moved = std::mem::take(&mut book.dirty);
        let mut changes = Changes::default();
        if let Some(group) = group {
            moved.extend(group.added.keys());
            for (id, head) in &group.heads {
                book.stream_notes(*id, *head, &mut changes.notes);
            }
            changes.notes.push((Key::Clock, book.clock.encode()));
        }
        let nothing = BTreeMap::new();
        let added = group.map_or(&nothing, |group| &group.added);
        book.progress_notes(&moved, added, &mut changes.notes);
        for (number, name, count) in book.tallies.changed() {
            changes
                .notes
                .push((Key::Tally(number), encode_tally(name, count)));
        }
        changes.trims = self.trimmer.due(&book);
        changes.keys_below = self.once.due();
        changes
    }

    fn ingest(&self, records: &[Stored]) -> Result<(), StoreError> {
        let store = self
            .shared
            .store()
            .map_err(|error| StoreError::other(&error.to_string()))?;
        let bytes = records.iter().map(|stored| stored.counts.bytes).sum();
        Meters::add(&self.shared.meters.bulk_bytes, bytes);
        store.ingest(records)
    }

    /// Writes changes that are of no group.
    pub(crate) fn put(&mut self, changes: &Changes, sync: bool) -> Result<(), StoreError> {
        self.appender.append(&self.shared, changes, 0..0, sync)
    }

    /// Writes all progress there is.
    pub(crate) fn write_progress(&mut self, sync: bool) {
        if self.revival.is_some() {
            // The book remembers; everything is written once the store is back.
            self.progress_due = None;
            self.shared.take_nudge();
            return;
        }
        let mut changes = self.changes(None);
        if self.is_closing {
            self.shared.book().closing_notes(&mut changes.notes);
        }
        let nothing = changes.notes.is_empty() && changes.trims.is_empty();
        if nothing && changes.keys_below.is_none() && !sync {
            return;
        }
        // Cursors and the mark pass the sequences of a group that has failed, so the next life must not give them out.
        let clock = self.shared.book().clock;
        changes.notes.push((Key::Clock, clock.encode()));
        match self.put(&changes, sync) {
            Ok(()) => self.trimmer.done(&mut self.shared.book(), &changes.trims),
            Err(error) => drop(self.broken(&error)),
        }
    }

    fn close(&mut self) {
        if self.revival.is_some() {
            self.revive();
        }
        self.trimmer.hurry();
        self.is_closing = true;
        self.write_progress(true);
        // One that has failed is made by the next life.
        let _ = self.appender.await_checkpoint();
        if self.revival.is_none() {
            let book = self.shared.book();
            let (durable, notes) = (book.visible - 1, book.all_notes());
            drop(book);
            if let Err(error) = spare::write(&self.shared.options.path, &notes) {
                tracing::warn!(%error, "cannot copy the notes of the WAL");
            }
            self.mark.close(durable);
        }
    }
}
