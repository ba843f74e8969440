//! A WAL queue in which a component saves a tenant's state. The component defines the records.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

use crate::{
    batch::{BatchContext, QueueKey, QueueKind, Signal, Tenant},
    boxed,
    delivery::{RecordError, body_of, record_of},
    graph::{ComponentContext, ComponentError},
    task::run_blocking,
};

/// How long to wait for a record before checking the record count again, because a corrupt record
/// never arrives.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The saved state of one component and tenant. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Journal {
    wal: wal::Wal,
    queue: wal::Queue,
}

impl Journal {
    /// Opens or creates the journal that belongs to a queue of a component.
    ///
    /// # Errors
    /// If the WAL is unavailable.
    #[boxed]
    pub async fn open(ctx: &ComponentContext, key: &QueueKey) -> Result<Self, ComponentError> {
        let _permit = ctx.services().acquire_open_permit().await;
        Self::open_named(ctx.services().wal(), key.journal_name(ctx.id())).await
    }

    /// Opens or creates the journal with this queue name.
    ///
    /// # Errors
    /// If the WAL is unavailable.
    #[boxed]
    pub async fn open_named(wal: &wal::Wal, name: String) -> Result<Self, ComponentError> {
        let wal = wal.clone();
        // Creating a queue blocks on an fsync.
        let open = move || {
            let queue = wal.queue(&name, wal::QueueLimits::default())?;
            queue.mark_as_state();
            Ok::<_, wal::Error>(Self { wal, queue })
        };
        Ok(run_blocking(open).await??)
    }

    /// The tenants for which a component has a journal, each with its number of records.
    pub fn list(ctx: &ComponentContext) -> Vec<(Tenant, u64)> {
        let wal = ctx.services().wal();
        let names =
            wal.queue_names(|name| QueueKind::parse(name).journal_tenant(ctx.id()).is_some());
        let describe = |name: &String| {
            let tenant = Tenant::new(QueueKind::parse(name).journal_tenant(ctx.id())?).ok()?;
            Some((tenant, wal.find_queue(name)?.pending_records()))
        };
        names.iter().filter_map(describe).collect()
    }

    /// The journal's queue.
    pub fn queue(&self) -> &wal::Queue {
        &self.queue
    }

    /// Opens the counter whose name is the journal's, after `prefix`. The one without a prefix is
    /// removed with the journal.
    ///
    /// # Errors
    /// If the name is too long.
    pub fn open_counter(&self, prefix: &str) -> Result<wal::PersistentCounter, wal::Error> {
        let name = format!("{prefix}{}", self.queue.name());
        self.wal.open_counter(&name)
    }

    /// Returns the append that stores `body`. It has no items, because outputs count those.
    pub fn stage(&self, body: Bytes) -> (wal::Queue, wal::Record) {
        let record = record_of(&BatchContext::default(), body, 0);
        (self.queue.clone(), record)
    }

    /// The body of a record from [`Journal::stage`].
    ///
    /// # Errors
    /// If a newer version wrote the record.
    pub fn body_of(&self, record: &wal::Record) -> Result<Bytes, RecordError> {
        // The key affects only the context.
        let key = QueueKey {
            signal: Signal::Metrics,
            tenant: Tenant::default(),
        };
        body_of(&key, record).map(|(_, body)| body)
    }

    /// Commits records and counter increments that belong to no output.
    ///
    /// # Errors
    /// If the WAL is full or unavailable.
    #[boxed]
    pub async fn commit(
        &self,
        records: Vec<wal::Record>,
        increments: Vec<(wal::PersistentCounter, u64)>,
    ) -> Result<(), wal::CommitError> {
        let append = |record| wal::Append {
            queues: (&self.queue).into(),
            record,
        };
        let appends = records.into_iter().map(append).collect();
        self.wal.commit_counting(appends, increments).await
    }

    /// Returns a reader that starts at the oldest record.
    ///
    /// # Errors
    /// If another one exists.
    pub fn reader(&self) -> Result<JournalReader, wal::Error> {
        let reader = self.queue.reader()?;
        Ok(JournalReader { reader, read: 0 })
    }
}

/// Reads and deletes the records of a journal.
#[derive(Debug)]
pub struct JournalReader {
    reader: wal::Reader,
    /// The number of records that were read and not removed.
    read: u64,
}

impl JournalReader {
    /// Returns the next record, or `None` once all stored ones have been read.
    ///
    /// # Errors
    /// If the WAL cannot be read.
    pub async fn next(&mut self) -> Result<Option<wal::Entry>, wal::Error> {
        while self.read < self.reader.queue().pending_records() {
            if let Ok(entry) = timeout(READ_TIMEOUT, self.reader.next()).await {
                self.read += u64::from(entry.is_ok());
                return entry.map(Some);
            }
        }
        Ok(None)
    }

    /// Returns the next record if it is in memory.
    ///
    /// # Errors
    /// If the WAL cannot be read.
    pub fn try_next(&mut self) -> Result<Option<wal::Entry>, wal::Error> {
        let entry = self.reader.try_next()?;
        self.read += u64::from(entry.is_some());
        Ok(entry)
    }

    /// Deletes a record that this reader has returned.
    pub fn remove(&mut self, position: wal::Position) {
        self.reader.queue().ack(position, wal::Outcome::Delivered);
        self.read = self.read.saturating_sub(1);
    }
}
