//! Ends the tailing of a component's files.
//!
//! | Cause | The files are |
//! |---|---|
//! | new arguments | passed to the next instance, open and with their uncommitted lines |
//! | removal from the configuration | offered to successors, and else closed at their committed positions |
//! | removal of its `foreach` item | read to their end, unless a successor takes them over |
//! | shutdown | read to their end within the drain timeout |

use std::time::Duration;

use engine::{
    boxed,
    graph::{ADOPTION_TIMEOUT, ComponentContext, ComponentError, ReaderEnd},
    services::Services,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{TailedFiles, poll_all};
use crate::files::{
    TailSource,
    file_positions::TailerKey,
    open_file::FileStage,
    reader::CloseCause,
    retained::SuspendedFiles,
    succession::{FileClaim, SourceLease},
};

/// How long the source of a removed item waits for its pipeline. The engine's default deadline is twice that.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(300);

/// How long a file system may take to finish a read after an interrupt.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a stopping source checks its deadlines and the claims of successors.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Has one receiver for each running file source.
#[derive(Default)]
pub(super) struct RunningSources(pub(super) watch::Sender<()>);

/// Completes when no file source is running. At shutdown, no more lines are read after that.
pub async fn sources_stopped(services: &Services) {
    services.shared_state::<RunningSources>().0.closed().await;
}

impl<S: TailSource> TailedFiles<S> {
    /// Reads every open file to its end, even if it has been deleted, and closes it. Cancel-safe.
    #[boxed]
    pub async fn drain(&mut self) {
        self.wanted.clear();
        self.apply_changes();
        while let Some(result) = self.reading.join_next().await {
            for file in self.collect(result) {
                self.schedule(file);
            }
        }
    }

    /// Stops tailing. Uncommitted lines are read again later, or else counted as dropped.
    #[boxed]
    pub async fn end(mut self) {
        let source = self.source.clone();
        let work = source.work();
        let lease = work.positions.lease();
        self.save_search_time();

        let is_complete = self.interrupt_all().await;
        let gate = work.ctx.reload_gate();
        let is_shutdown = || work.ctx.services().shutdown().limits().is_some();
        let is_removed = lease.is_some_and(SourceLease::is_removed);
        let cause = if is_shutdown() {
            Some(CloseCause::Shutdown)
        } else {
            (gate.end() == Some(ReaderEnd::ItemRemoved)).then_some(CloseCause::ItemRemoved)
        };
        if let Some(cause) = cause.filter(|_| is_complete) {
            if let Err(error) = self.read_on(cause).await {
                tracing::error!(component = %work.ctx.id(), "failed to read files to their end: {error}");
            }
            self.interrupt_all().await;
        }

        source.count(0);
        self.running.keys().for_each(|key| source.forget(&key.path));
        for file in self.take_waiting() {
            self.detach(file);
        }
        self.suspend_detached();
        let mut files = std::mem::take(&mut self.suspended);
        if is_complete && !is_shutdown() && gate.end() != Some(ReaderEnd::ItemRemoved) {
            if let Some(lease) = lease
                && (is_removed || gate.end() == Some(ReaderEnd::Removed))
            {
                files = offer(&work.ctx, lease, files).await;
            } else if let Some(retained) = &work.retained {
                retained.put(files, std::mem::take(&mut self.known), work.closer.clone());
                return;
            }
        }

        let component = work.ctx.id();
        let closer = work.closer.clone();
        let abandoned = engine::task::run_blocking(move || closer.stop(files));
        if !matches!(timeout(READ_TIMEOUT, abandoned).await, Ok(Ok(()))) {
            tracing::error!(%component, "failed to count the unread lines of deleted files");
        }
    }

    /// Ends all tasks, and makes their files idle. Returns false if a read hangs.
    pub(super) async fn interrupt_all(&mut self) -> bool {
        std::mem::take(&mut self.interrupt).cancel();
        loop {
            match timeout(READ_TIMEOUT, self.reading.join_next()).await {
                Ok(Some(result)) => {
                    let files = self.collect(result);
                    self.idle.extend(files);
                }
                Ok(None) => return true,
                Err(_) => {
                    let component = self.source.work().ctx.id();
                    tracing::error!(%component, "a file read or commit timed out while stopping");
                    self.reading.shutdown().await;
                    return false;
                }
            }
        }
    }

    /// Reads the files to their end and flushes them, until the time is up.
    async fn read_on(&mut self, cause: CloseCause) -> Result<(), ComponentError> {
        let started_at = Instant::now();
        if self.is_out_of_time(started_at) {
            return Ok(());
        }
        if let Some(lease) = self.source.work().positions.lease() {
            lease.begin_finishing();
        }
        // A reader that has had no list yet continues the files of its own configuration.
        for (key, file) in std::mem::take(&mut self.suspended) {
            if file.revision == self.version.revision {
                self.resume(key, file)?;
            } else {
                self.suspended.insert(key, file);
            }
        }
        let (mut files, _) = poll_all(self.take_waiting()).await?;
        files.extend(self.open(Vec::new()).await?);
        for file in files {
            if file.is_due || !file.open.lines.is_empty() || file.unread_bytes() > 0 {
                self.close(file, cause);
            } else {
                self.idle.push(file);
            }
        }

        let source = self.source.clone();
        let lease = source.work().positions.lease();
        while !self.is_out_of_time(started_at) {
            let is_offering =
                lease.is_some_and(|lease| lease.release_claimed(|key| self.release(key)));
            if self.reading.is_empty() {
                if !is_offering {
                    break;
                }
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            let next_check = Instant::now() + CHECK_INTERVAL;
            while let Ok(Some(result)) =
                tokio::time::timeout_at(next_check, self.reading.join_next()).await
            {
                let files = self.collect(result);
                self.idle.extend(files);
            }
        }
        self.suspended
            .extend(lease.into_iter().flat_map(SourceLease::withdraw_offers));
        Ok(())
    }

    /// Stops reading a file that a successor has claimed.
    fn release(&mut self, key: &TailerKey) -> FileClaim {
        if let Some(task) = self.tasks.get(key) {
            task.cancel();
            return FileClaim::Requested;
        }
        let index = self.idle.iter().position(|file| {
            file.open.stage != FileStage::Tailing && file.key == *key && file.may_be_irreplaceable()
        });
        if let Some(index) = index {
            let file = self.idle.swap_remove(index);
            self.detach(file);
            self.suspend_detached();
        }
        FileClaim::Released(self.suspended.remove(key).map(Box::new))
    }

    fn is_out_of_time(&self, started_at: Instant) -> bool {
        let work = self.source.work();
        if work.pass.is_revoked() {
            return true;
        }
        let Some(limits) = work.ctx.services().shutdown().limits() else {
            return started_at.elapsed() >= REMOVAL_TIMEOUT
                || work.positions.lease().is_some_and(SourceLease::is_awaited);
        };
        let progressed_at = work
            .last_commit()
            .unwrap_or(started_at)
            .max(limits.started_at);
        // Processors and exporters need the rest of the timeout.
        limits.started_at.elapsed() >= limits.timeout / 4 * 3
            || limits
                .stall_timeout
                .is_some_and(|limit| progressed_at.elapsed() >= limit)
    }
}

/// Keeps the files open while a renamed source may take them over. Returns the others.
async fn offer(
    ctx: &ComponentContext,
    lease: &SourceLease,
    files: SuspendedFiles,
) -> SuspendedFiles {
    let started_at = Instant::now();
    lease.offer_all(files);
    while lease.has_offers()
        && started_at.elapsed() < ADOPTION_TIMEOUT
        && ctx.services().shutdown().limits().is_none()
    {
        if lease.is_awaited() || !lease.is_removed() {
            // The next holder of the lease takes the offers.
            return SuspendedFiles::new();
        }
        let adopted = ctx.reload_gate().adoptions_ended();
        if timeout(CHECK_INTERVAL, adopted).await.is_ok() {
            break;
        }
    }
    lease.withdraw_offers()
}
