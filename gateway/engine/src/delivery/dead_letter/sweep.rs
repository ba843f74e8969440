//! Replays or removes the selected letters of a queue, in bounded memory.
//!
//! A queue's cursor passes records in order. If a letter that stays precedes a selected one, all
//! letters that stay are therefore rewritten at the end of the queue, which keeps their order.

use std::{collections::HashSet, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use super::{
    DeadLetter,
    scan::{CopyFilter, read_chunk},
    store::{DeadLetterError, DeadLetterSelection, MovedTotals, open_queue},
};
use crate::{
    batch::{QueueKey, QueueLocation},
    delivery::orphan::pool_of,
    services::SharedLogSlot,
};

/// The bytes and letters that are sorted together. Concurrent requests are not always rejected in
/// the order in which their data was accepted.
const WINDOW_BYTES: u64 = 32 << 20;
const WINDOW_LETTERS: u64 = 20_000;

/// The backlog at which a replay waits for delivery. Live data queues behind replayed data, and
/// cannot evict it as it evicts letters.
const REPLAY_BACKLOG_BYTES: u64 = 64 << 20;

/// The bytes that are moved in one commit.
const COMMIT_BYTES: u64 = 1 << 20;

/// How long to wait for a letter before checking whether it still exists.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a replay waits for space in a queue or on the disk, and how often it checks.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The outcome of letters that an operator removed, and of copies.
const REMOVED: wal::Outcome<'static> = wal::Outcome::Dropped { reason: "removed" };

/// What to do with the selected letters.
#[derive(Clone, Copy)]
pub(super) enum DeadLetterAction<'a> {
    /// Requeues them. The function wakes their destination. Without one, nothing delivers them
    /// during the replay.
    Replay(Option<&'a (dyn Fn() + Sync)>),
    Remove,
}

/// One replay or removal.
pub(super) struct LetterSweep<'a> {
    pub(super) wal: &'a wal::Wal,
    pub(super) shared_log: Option<&'a SharedLogSlot>,
    pub(super) selection: &'a DeadLetterSelection,
    pub(super) action: DeadLetterAction<'a>,
    /// Later letters are left alone. They include replayed ones that were rejected again.
    pub(super) end: wal::Position,
    pub(super) moved: MovedTotals,
    /// Whether letters that need a confirmation are moved too.
    pub(super) is_confirmed: bool,
    /// The number of selected letters that stay for lack of it.
    pub(super) unconfirmed: u64,
}

type StoredLetter = (wal::Position, DeadLetter);

impl LetterSweep<'_> {
    pub(super) async fn sweep_queue(
        &mut self,
        destination: &str,
        queue: &wal::Queue,
    ) -> Result<(), DeadLetterError> {
        let Some(last_selected) = self.find_last_selected(queue).await? else {
            return Ok(());
        };
        let mut replayed_bytes = 0;
        let mut targets = HashSet::new();
        let mut copies = CopyFilter::default();
        let mut is_rewriting = false;
        let mut is_finished = false;

        while !is_finished {
            if replayed_bytes >= REPLAY_BACKLOG_BYTES && queue.first_pending() <= last_selected {
                for key in targets.drain() {
                    self.wait_for_delivery(&self.open_target(destination, &key).await?)
                        .await?;
                }
            }

            // The WAL cannot evict from a queue with a reader, and would evict other tenants' letters.
            let mut reader = queue.reader()?;
            let window = read_window(&mut reader).await?;
            is_finished = window.is_empty();

            let mut selected = Vec::new();
            let mut staying = Vec::new();
            for entry in window {
                if entry.position >= self.end || entry.position > last_selected && !is_rewriting {
                    is_finished = true;
                    break;
                }
                match self.selection.select(entry.position, &entry.record) {
                    Some(letter) if letter.needs_confirmation() && !self.is_confirmed => {
                        self.unconfirmed += 1;
                        is_rewriting = true;
                        staying.push(entry);
                    }
                    Some(letter) if copies.insert(&letter) => {
                        selected.push((entry.position, letter))
                    }
                    Some(_) => {
                        queue.ack(entry.position, REMOVED);
                    }
                    None => {
                        is_rewriting = true;
                        staying.push(entry);
                    }
                }
            }

            self.rewrite_letters(queue, &staying).await?;
            match self.action {
                DeadLetterAction::Remove => self.acknowledge_letters(queue, &selected, REMOVED),
                DeadLetterAction::Replay(wake) => {
                    selected.sort_by_key(|(_, letter)| {
                        (
                            letter.key.signal.as_str(),
                            letter.accepted_at,
                            letter.origin,
                            letter.first,
                        )
                    });
                    self.requeue_letters(destination, queue, &selected, wake.unwrap_or(&|| ()))
                        .await?;

                    if wake.is_some() {
                        for (_, letter) in selected {
                            replayed_bytes += letter.frame.bytes.len() as u64;
                            targets.insert(letter.key);
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Waits until the queue has space for another window, as long as it delivers.
    async fn wait_for_delivery(&self, target: &wal::Queue) -> Result<(), DeadLetterError> {
        let mut cursor = target.first_pending();
        let mut deadline = Instant::now() + STALL_TIMEOUT;

        while target.pending_bytes() + WINDOW_BYTES > REPLAY_BACKLOG_BYTES {
            if target.first_pending() != cursor {
                cursor = target.first_pending();
                deadline = Instant::now() + STALL_TIMEOUT;
            } else if Instant::now() >= deadline {
                let queue = target.name().to_owned();
                return Err(self.describe_failure(wal::CommitError::QueueFull { queue }));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn find_last_selected(
        &self,
        queue: &wal::Queue,
    ) -> Result<Option<wal::Position>, wal::Error> {
        let mut last = None;
        let mut next = Some(queue.first_pending());
        while let Some(start) = next {
            let chunk = read_chunk(queue, start, self.end, self.selection).await?;
            last = last.max(chunk.letters.last().map(|(position, _)| *position));
            next = chunk.next;
        }
        Ok(last)
    }

    async fn rewrite_letters(
        &self,
        queue: &wal::Queue,
        mut entries: &[wal::Entry],
    ) -> Result<(), DeadLetterError> {
        while !entries.is_empty() {
            let mut bytes = 0;
            let fitting = entries.iter().take_while(|entry| {
                bytes += stored_bytes(&entry.record);
                bytes <= COMMIT_BYTES
            });
            let records: Vec<_> = entries[..fitting.count().max(1)]
                .iter()
                .map(|entry| entry.record.clone())
                .collect();
            let (rewritten, rest) = entries.split_at(records.len());

            let committed = self.commit_records(queue, records).await;
            committed.map_err(|error| self.describe_failure(error))?;
            for entry in rewritten {
                queue.ack(entry.position, wal::Outcome::Delivered);
            }
            entries = rest;
        }
        Ok(())
    }

    async fn requeue_letters(
        &mut self,
        destination: &str,
        source: &wal::Queue,
        mut letters: &[StoredLetter],
        wake: &(dyn Fn() + Sync),
    ) -> Result<(), DeadLetterError> {
        let mut deadline = Instant::now() + STALL_TIMEOUT;
        while let Some((_, first)) = letters.first() {
            let target = self.open_target(destination, &first.key).await?;
            let was_empty = target.pending_records() == 0;
            let records = revive_fitting(letters, target.stats()?);
            let (requeued, rest) = letters.split_at(records.len());

            let committed = if records.is_empty() {
                Err(wal::CommitError::QueueFull {
                    queue: target.name().to_owned(),
                })
            } else {
                self.commit_records(&target, records).await
            };
            match committed {
                Ok(()) => {
                    self.acknowledge_letters(source, requeued, wal::Outcome::Delivered);
                    letters = rest;
                    deadline = Instant::now() + STALL_TIMEOUT;
                    if was_empty {
                        wake();
                    }
                }
                Err(
                    wal::CommitError::QueueFull { .. }
                    | wal::CommitError::QueueRemoved { .. }
                    | wal::CommitError::DiskFull,
                ) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Err(error) => return Err(self.describe_failure(error)),
            }
        }
        Ok(())
    }

    /// Opens the queue that a letter came from.
    async fn open_target(
        &self,
        destination: &str,
        key: &QueueKey,
    ) -> Result<wal::Queue, wal::Error> {
        let queue = open_queue(self.wal, key.queue_name(destination, QueueLocation::First)).await?;
        queue.join_pool(pool_of(destination))?;
        Ok(queue)
    }

    /// The records replace letters that are in the WAL already, so the share is not checked. A check
    /// would evict the letters that are still to be moved.
    async fn commit_records(
        &self,
        queue: &wal::Queue,
        records: Vec<wal::Record>,
    ) -> Result<(), wal::CommitError> {
        let records = match self.shared_log {
            Some(shared_log) => shared_log.store_moved(queue, records).await?,
            None => records,
        };

        let queue = queue.unlimited();
        let appends: Vec<_> = records
            .into_iter()
            .map(|record| wal::Append {
                queues: (&queue).into(),
                record,
            })
            .collect();
        self.wal.commit(appends).await
    }

    fn acknowledge_letters(
        &mut self,
        queue: &wal::Queue,
        letters: &[StoredLetter],
        outcome: wal::Outcome<'_>,
    ) {
        for (position, letter) in letters {
            queue.ack(*position, outcome);
            self.moved.letters += 1;
            self.moved.items += letter.items;
        }
    }

    fn describe_failure(&self, source: wal::CommitError) -> DeadLetterError {
        DeadLetterError::Commit {
            source,
            moved: self.moved.letters,
        }
    }
}

/// The records of the next commit to the first letter's queue. Half of each configured limit is left
/// to live data, which would otherwise be refused or evict the replayed data.
fn revive_fitting(letters: &[StoredLetter], mut target: wal::QueueStats) -> Vec<wal::Record> {
    let fits = |used: u64, limit: Option<u64>| limit.is_none_or(|limit| used <= limit / 2);
    let bytes_max = target.bytes + COMMIT_BYTES;

    let mut records = Vec::new();
    for (_, letter) in letters {
        if letter.key != letters[0].1.key || target.bytes >= bytes_max {
            break;
        }
        let record = letter.revive();
        target.records += 1;
        target.items += record.items;
        target.bytes += stored_bytes(&record);

        let has_space = fits(target.records, target.limits.records)
            && fits(target.items, target.limits.items)
            && fits(target.bytes, target.limits.bytes);
        if !has_space && target.records > 1 {
            break;
        }
        records.push(record);
    }
    records
}

/// Reads the next letters. All letters that were read before must have been acknowledged.
async fn read_window(reader: &mut wal::Reader) -> Result<Vec<wal::Entry>, wal::Error> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    while bytes < WINDOW_BYTES
        && (entries.len() as u64) < reader.queue().pending_records().min(WINDOW_LETTERS)
    {
        if let Ok(entry) = timeout(READ_TIMEOUT, reader.next()).await {
            let entry = entry?;
            bytes += stored_bytes(&entry.record);
            entries.push(entry);
        }
    }
    Ok(entries)
}

fn stored_bytes(record: &wal::Record) -> u64 {
    (record.payload.len() + record.attributes.len()) as u64
}
