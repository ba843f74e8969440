//! The log itself: opening it, committing to it, closing it.

use std::fmt;
use std::future::Future;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::delivery::Reading;
use crate::disk;
use crate::error::{CommitError, Error, OpenError};
use crate::group::Submission;
use crate::keeper::Keeper;
use crate::lock::Lock;
use crate::once::{Committed, RequestKey};
use crate::options::{COMMIT_BYTES_MAX, Options, QueueLimits};
use crate::queue::{Admission, Queue, QueueSet};
use crate::record::{Draft, HEADER, LARGE, Record};
use crate::recovery::{self, Opened, Recovery};
use crate::segment;
use crate::share::Share;
use crate::shared::Shared;
use crate::stats::{self, LogStats, QueueStats};
use crate::store::Store;
use crate::tally::Tally;
use crate::writer::{Job, Writer};

/// The longest name of a queue, in bytes. It is a key of a metric as well.
pub const NAME_BYTES_MAX: usize = 512;

/// Bytes of the smallest payload that [`Log::commit_sharing`] does not copy.
pub const SHARED_BYTES_MIN: usize = LARGE;

/// One record for a set of queues.
#[derive(Clone, Debug)]
pub struct Append {
    /// Who is to have it. With no queue at all there is nothing to write.
    pub queues: QueueSet,
    /// What they are to have.
    pub record: Record,
}

/// A durable log with a cursor for each of its queues. Cheap to clone; closed when the last clone
/// is dropped.
#[derive(Clone)]
pub struct Log {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    recovery: Recovery,
    running: Mutex<Option<Running>>,
}

/// What works for an open log.
struct Running {
    writer: JoinHandle<()>,
    keeper: Keeper,
    lock: Lock,
}

impl Log {
    /// Opens the log, or makes a new one. Blocks; how long does not depend on what it holds.
    pub fn open(options: Options) -> Result<Self, OpenError> {
        let Opened {
            store,
            appender,
            book,
            mark,
            once,
            handed,
            recovery,
            lock,
        } = recovery::open(&options)?;
        let path = options.path.clone();
        recovery::restrict_access(&path);
        let (inbox, jobs) = mpsc::channel();
        let shared = Arc::new(Shared::new(options, book, store, handed, inbox));
        let failed = |error: std::io::Error| OpenError::Failed {
            path: path.clone(),
            reason: format!("cannot start a thread: {error}"),
        };
        for damage in &recovery.damage {
            shared.meters.note(damage.clone());
        }
        shared.meters.remember(&once);
        let writer = Writer::new(shared.clone(), jobs, appender, mark, once);
        let writer = std::thread::Builder::new()
            .name("wal-write".to_owned())
            .spawn(move || writer.run())
            .map_err(failed)?;
        let keeper = Keeper::start(&shared).map_err(failed)?;
        let running = Mutex::new(Some(Running {
            writer,
            keeper,
            lock,
        }));
        Ok(Self {
            inner: Arc::new(Inner {
                shared,
                recovery,
                running,
            }),
        })
    }

    /// Whether commits with a key are recognised when they come again.
    pub fn remembers_requests(&self) -> bool {
        self.inner.shared.options.request_age > Duration::ZERO
    }

    /// The most memory that the log takes up, about.
    pub fn memory_bytes_max(&self) -> u64 {
        self.inner.shared.options.memory_bytes_max()
    }

    /// What was found when the log was opened.
    pub fn recovery(&self) -> &Recovery {
        &self.inner.recovery
    }

    /// Opens a queue, or makes a new one that begins at the present end of the log; sets its budget
    /// in either case. A new queue is a synced write.
    pub fn queue(&self, name: &str, limits: QueueLimits) -> Result<Queue, Error> {
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(Error::BadName {
                limit: NAME_BYTES_MAX,
            });
        }
        let shared = &self.inner.shared;
        let existing = shared.book().queue_id(name);
        let id = match existing {
            Some(id) => id,
            None => {
                let name = name.to_owned();
                self.ask(|reply| Job::Create {
                    name,
                    limits,
                    reply,
                })??
            }
        };
        let mut book = shared.book();
        let Some(queue) = book.queues.get_mut(&id) else {
            return Err(no_queue(name));
        };
        queue.limits = limits;
        queue.opened = true;
        queue.is_orphaned = false;
        let (name, wake) = (queue.name.clone(), queue.wake.clone());
        Ok(Queue {
            shared: shared.clone(),
            id,
            name,
            wake,
            admission: Admission::Normal,
        })
    }

    /// The queue of this name, if there is one; its budget stays as it is.
    pub fn find_queue(&self, name: &str) -> Option<Queue> {
        let shared = &self.inner.shared;
        let book = shared.book();
        let id = book.queue_id(name)?;
        let queue = book.queues.get(&id)?;
        Some(Queue {
            shared: shared.clone(),
            id,
            name: queue.name.clone(),
            wake: queue.wake.clone(),
            admission: Admission::Normal,
        })
    }

    /// The accounts of all queues, also of those nobody opened this time.
    pub fn queues(&self) -> Vec<QueueStats> {
        let book = self.inner.shared.book();
        book.queues
            .values()
            .map(|queue| stats::of_queue(&book, queue))
            .collect()
    }

    /// Removes a queue and gives its space back. What it still owed counts as dropped; the final
    /// account is returned, and is nowhere else.
    pub fn remove_queue(&self, name: &str) -> Result<QueueStats, Error> {
        self.remove(name, false)?.ok_or_else(|| no_queue(name))
    }

    /// The same unless it owes something or has a reader. Only the writer can tell: a commit may be on its way while the
    /// queue looks empty. Such a commit keeps the queue or is refused.
    pub fn remove_unused_queue(&self, name: &str) -> Result<Option<QueueStats>, Error> {
        self.remove(name, true)
    }

    fn remove(&self, name: &str, if_unused: bool) -> Result<Option<QueueStats>, Error> {
        let id = self.inner.shared.book().queue_id(name);
        let id = id.ok_or_else(|| no_queue(name))?;
        self.ask(|reply| Job::Remove {
            id,
            if_unused,
            reply,
        })?
    }

    /// The counter of this name, which goes on where it ended when the log was closed.
    pub fn tally(&self, name: &str) -> Result<Tally, Error> {
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(Error::BadName {
                limit: NAME_BYTES_MAX,
            });
        }
        let shared = &self.inner.shared;
        let cell = shared.book().tallies.open(name);
        let shared = shared.clone();
        Ok(Tally { cell, shared })
    }

    /// All counters there are.
    pub fn tallies(&self) -> Vec<Tally> {
        let shared = &self.inner.shared;
        let cells: Vec<_> = shared.book().tallies.cells().cloned().collect();
        let tally = |cell| Tally {
            cell,
            shared: shared.clone(),
        };
        cells.into_iter().map(tally).collect()
    }

    /// Commits all appends or none. The future is ready when they are synced to disk, or refused. The
    /// commit goes on when the future is dropped.
    pub fn commit(
        &self,
        appends: Vec<Append>,
    ) -> impl Future<Output = Result<(), CommitError>> + Send + use<> {
        self.commit_counting(appends, Vec::new())
    }

    /// The same, and counts with it: the tallies are on the disk exactly when the records are.
    pub fn commit_counting(
        &self,
        appends: Vec<Append>,
        tallies: Vec<(Tally, u64)>,
    ) -> impl Future<Output = Result<(), CommitError>> + Send + use<> {
        let submitted = self.submit(None, appends, tallies);
        async move { answer(submitted).await.map(|_| ()) }
    }

    /// The same, unless a commit with this key is in the log already: one of the last
    /// [`Options::request_age`] and [`Options::request_keys_max`], also of the log's lives before. Then
    /// nothing is appended or counted, and the answer is a success that says so.
    pub fn commit_once(
        &self,
        key: RequestKey,
        appends: Vec<Append>,
        tallies: Vec<(Tally, u64)>,
    ) -> impl Future<Output = Result<Committed, CommitError>> + Send + use<> {
        let key = self.remembers_requests().then_some(key);
        answer(self.submit(key, appends, tallies))
    }

    /// One of these two, by whether there is a key, and without a copy of large payloads: the log keeps them
    /// as they are, and counts their lengths. So none must hold on to much more memory than that.
    pub fn commit_sharing(
        &self,
        key: Option<RequestKey>,
        appends: Vec<Append>,
        tallies: Vec<(Tally, u64)>,
    ) -> impl Future<Output = Result<Committed, CommitError>> + Send + use<> {
        let key = key.filter(|_| self.remembers_requests());
        answer(self.submit_drafts(Draft::sharing, key, appends, tallies))
    }

    pub(crate) fn submit(
        &self,
        key: Option<RequestKey>,
        appends: Vec<Append>,
        tallies: Vec<(Tally, u64)>,
    ) -> Result<oneshot::Receiver<Result<Committed, CommitError>>, CommitError> {
        self.submit_drafts(Draft::new, key, appends, tallies)
    }

    fn submit_drafts(
        &self,
        draft: fn(&Record) -> Draft,
        key: Option<RequestKey>,
        appends: Vec<Append>,
        tallies: Vec<(Tally, u64)>,
    ) -> Result<oneshot::Receiver<Result<Committed, CommitError>>, CommitError> {
        let shared = &self.inner.shared;
        let mut bytes: usize = 0;
        for append in &appends {
            let record = &append.record;
            bytes = bytes
                .saturating_add(HEADER)
                .saturating_add(record.payload.len())
                .saturating_add(record.attributes.len());
            if let Some(queue) = append
                .queues
                .queues()
                .iter()
                .find(|queue| !Arc::ptr_eq(&queue.shared, shared))
            {
                let reason = format!("the queue {:?} belongs to another log", queue.name);
                return Err(CommitError::Unavailable(reason));
            }
        }
        if bytes > COMMIT_BYTES_MAX {
            return Err(CommitError::TooLarge {
                limit: COMMIT_BYTES_MAX as u64,
            });
        }
        let limit = shared.options.waiting_bytes_max;
        let Some(waiting) = Share::take(&shared.waiting, bytes, limit) else {
            let reason = format!("{limit} bytes wait to be written already; the disk is too slow");
            return Err(CommitError::Unavailable(reason));
        };
        let appends = appends
            .into_iter()
            .map(|append| (append.queues, draft(&append.record)))
            .collect();
        let (reply, receiver) = oneshot::channel();
        // When the writer is gone the reply is dropped with the job, and the caller sees that.
        let _ = shared.inbox.send(Job::Commit(Submission {
            appends,
            tallies,
            key,
            waiting,
            reply,
        }));
        shared.arrivals.add();
        Ok(receiver)
    }

    /// Bytes that some queue owes, and how many more there is room for; none if nothing bounds them.
    pub fn room(&self) -> (u64, Option<u64>) {
        let owed = self.inner.shared.book().live_bytes();
        (owed, self.room_bytes(owed))
    }

    /// Bytes of commits that wait for the writer.
    pub fn waiting_bytes(&self) -> u64 {
        self.inner.shared.waiting.load(Ordering::Relaxed) as u64
    }

    /// Bytes that were written since it was opened.
    pub fn written_bytes(&self) -> u64 {
        let meters = &self.inner.shared.meters;
        meters.bytes.load(Ordering::Relaxed)
    }

    /// What is wrong: why the log takes nothing now, and damage that was found since it was opened.
    pub fn problems(&self) -> Vec<String> {
        let meters = &self.inner.shared.meters;
        let damage = meters.damage().into_iter();
        let damage = damage.map(|damage| format!("the WAL was damaged: {damage}"));
        meters.health().into_iter().chain(damage).collect()
    }

    /// The figures of the whole log. They cost a look at every file that it has.
    pub fn stats(&self) -> LogStats {
        let shared = &self.inner.shared;
        let meters = &shared.meters;
        let book = shared.book();
        let (owed_bytes, tail_bytes) = (book.live_bytes(), book.tails_bytes as u64);
        drop(book);
        let (store, path) = (shared.store(), &shared.options.path);
        let memory = |of: fn(&Store) -> u64| store.as_deref().map_or(0, of);
        LogStats {
            disk_bytes: directory_bytes(&recovery::store_path(path))
                + directory_bytes(&path.join(segment::FOLDER)),
            owed_bytes,
            room_bytes: self.room_bytes(owed_bytes),
            memtable_bytes: memory(Store::memtable_bytes) + memory(|store| store.buffer().bytes()),
            table_bytes: memory(Store::table_bytes),
            tail_bytes,
            chunk_bytes: shared.chunks.load(Ordering::Relaxed) as u64,
            waiting_bytes: shared.waiting.load(Ordering::Relaxed) as u64,
            request_bytes: meters.request_bytes.load(Ordering::Relaxed),
            request_keys: meters.request_keys.load(Ordering::Relaxed),
            duplicates: meters.duplicates.load(Ordering::Relaxed),
            groups: meters.groups.load(Ordering::Relaxed),
            commits: meters.commits.load(Ordering::Relaxed),
            records: meters.records.load(Ordering::Relaxed),
            bytes: meters.bytes.load(Ordering::Relaxed),
            bulk_bytes: meters.bulk_bytes.load(Ordering::Relaxed),
            sync: meters.latency(),
            reopened: meters.reopened.load(Ordering::Relaxed),
            damaged: meters.damaged.load(Ordering::Relaxed),
            damage: meters.damage(),
            disk_reads: meters.disk_reads.load(Ordering::Relaxed),
            health: meters.health(),
        }
    }

    /// The smaller of what the budget and the disk have room for.
    fn room_bytes(&self, owed_bytes: u64) -> Option<u64> {
        let options = &self.inner.shared.options;
        let budget = options.budget_bytes;
        let budget = budget.map(|budget| budget.saturating_sub(owed_bytes));
        budget.into_iter().chain(disk::room(options)).min()
    }

    /// What everybody who works for the log shares.
    pub(crate) fn shared(&self) -> &Shared {
        &self.inner.shared
    }

    /// Everything that some queue owes, to be read so many bytes at a time.
    pub(crate) fn owed_reading(&self, bytes: usize) -> Reading {
        let book = self.inner.shared.book();
        let next = book.queues.values().map(|queue| queue.next);
        Reading {
            streams: book.streams.keys().copied().collect(),
            from: next.min().unwrap_or(book.visible),
            to: book.visible,
            bytes,
        }
    }

    /// The queues of a stream.
    pub(crate) fn stream_members(&self, stream: u32) -> Option<Vec<u32>> {
        let book = self.inner.shared.book();
        book.streams
            .get(&stream)
            .map(|stream| stream.members.clone())
    }

    /// The name of a queue, by its number.
    pub(crate) fn queue_name(&self, id: u32) -> Option<String> {
        let book = self.inner.shared.book();
        book.queues.get(&id).map(|queue| queue.name.to_string())
    }

    /// How many keys of requests are on the disk.
    #[cfg(test)]
    pub(crate) fn written_request_keys(&self) -> usize {
        let keys = self.inner.shared.store().unwrap().request_keys().unwrap();
        keys.iter().map(|(_, note)| note.len() / 16).sum()
    }

    /// Moves everything to RocksDB's data files.
    #[cfg(test)]
    pub(crate) fn flush(&self) {
        self.checkpoint();
        self.inner.shared.store().unwrap().flush().unwrap();
    }

    /// Moves everything to RocksDB's log file.
    #[cfg(test)]
    pub(crate) fn checkpoint(&self) {
        self.ask(|reply| Job::Checkpoint { reply }).unwrap();
    }

    /// Writes all progress, syncs, and closes the log. Blocks; handles that are left are answered
    /// that it is closed.
    pub fn close(self) {
        self.inner.close();
    }

    fn ask<T>(&self, job: impl FnOnce(mpsc::SyncSender<T>) -> Job) -> Result<T, Error> {
        let (reply, answer) = mpsc::sync_channel(1);
        self.inner
            .shared
            .inbox
            .send(job(reply))
            .map_err(|_| Error::Closed)?;
        answer.recv().map_err(|_| Error::Closed)
    }
}

impl Inner {
    fn close(&self) {
        let running = self
            .running
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let Some(Running {
            writer,
            keeper,
            lock,
        }) = running
        else {
            return;
        };
        drop(keeper);
        let (reply, done) = mpsc::sync_channel(1);
        if self.shared.inbox.send(Job::Close { reply }).is_ok() {
            // Without an answer the writer is gone already.
            let _ = done.recv();
        }
        if writer.join().is_err() {
            tracing::error!("the writer of the WAL ended by a panic");
        }
        self.shared.let_go();
        drop(lock);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.close();
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Log")
            .field(&self.inner.shared.options.path)
            .finish()
    }
}

fn no_queue(name: &str) -> Error {
    let queue = name.to_owned();
    Error::NoQueue { queue }
}

/// Waits for what becomes of a commit.
async fn answer(
    submitted: Result<oneshot::Receiver<Result<Committed, CommitError>>, CommitError>,
) -> Result<Committed, CommitError> {
    let stopped = || CommitError::Unavailable(Error::Closed.to_string());
    submitted?.await.unwrap_or_else(|_| Err(stopped()))
}

/// The size of the files in a directory; files that vanish meanwhile count as nothing.
fn directory_bytes(path: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(path) else {
        return 0;
    };
    let sizes = entries.flatten().filter_map(|entry| entry.metadata().ok());
    sizes.map(|metadata| metadata.len()).sum()
}
