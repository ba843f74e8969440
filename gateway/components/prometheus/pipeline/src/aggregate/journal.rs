//! A tenant's saved groups: a WAL queue with one record per flush.
//!
//! Every group of an active tenant is saved again within a few intervals, so removing the oldest
//! records is the only compaction.

use std::{collections::VecDeque, time::Duration};

use aggregate::GroupTable;
use bytes::Bytes;
use engine::{
    batch::{QueueKey, Signal, Tenant},
    delivery::{body_of, record_of},
    graph::{ComponentContext, ComponentError},
};
use tokio::{task::spawn_blocking, time::timeout};

use super::input::context_of;

/// How long to wait for a record before checking the record count again, because a corrupt record
/// never arrives.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct GroupJournal {
    key: QueueKey,
    reader: wal::Reader,
    /// The flush number and position of each record that has been read.
    records: VecDeque<(u64, wal::Position)>,
}

impl GroupJournal {
    /// Opens a tenant's journal, and restores its groups into `table`.
    pub(super) async fn open(
        ctx: &ComponentContext,
        tenant: &Tenant,
        table: &mut GroupTable,
    ) -> Result<Self, ComponentError> {
        let key = QueueKey {
            signal: Signal::Metrics,
            tenant: tenant.clone(),
        };
        let wal = ctx.services().wal().clone();
        let name = key.journal_name(ctx.id());
        let permit = ctx.services().acquire_open_permit().await;
        let queue = spawn_blocking(move || wal.queue(&name, wal::QueueLimits::default())).await??;
        drop(permit);
        queue.mark_as_state();

        let mut journal = Self {
            key,
            reader: queue.reader()?,
            records: VecDeque::new(),
        };
        while let Some((number, state)) = journal.read_next().await? {
            table.restore(number, &state)?;
        }
        table.update_charge();
        Ok(journal)
    }

    /// Returns the append that stores the state of a flush.
    pub(super) fn stage(&self, number: u64, mut state: Vec<u8>) -> (wal::Queue, wal::Record) {
        state.extend_from_slice(&number.to_le_bytes());
        // The WAL buffers the record, which would keep the spare capacity allocated.
        let record = record_of(
            &context_of(&self.key.tenant),
            Bytes::copy_from_slice(&state),
            0,
        );
        (self.reader.queue().clone(), record)
    }

    /// Removes the flushes with a lower number than `oldest_needed`.
    pub(super) async fn truncate(&mut self, oldest_needed: u64) -> Result<(), ComponentError> {
        loop {
            while let Some((_, position)) = self
                .records
                .pop_front_if(|(number, _)| *number < oldest_needed)
            {
                self.reader.queue().ack(position, wal::Outcome::Delivered);
            }
            if !self.records.is_empty() || self.read_next().await?.is_none() {
                return Ok(());
            }
        }
    }

    async fn read_next(&mut self) -> Result<Option<(u64, Bytes)>, ComponentError> {
        while (self.records.len() as u64) < self.reader.queue().pending_records() {
            let Ok(entry) = timeout(READ_TIMEOUT, self.reader.next()).await else {
                continue;
            };
            return self.index_entry(&entry?).map(Some);
        }
        Ok(None)
    }

    /// Reads the records that were just committed, which the WAL would otherwise cache or load again.
    pub(super) fn index_committed(&mut self) -> Result<(), ComponentError> {
        while let Some(entry) = self.reader.try_next()? {
            self.index_entry(&entry)?;
        }
        Ok(())
    }

    fn index_entry(&mut self, entry: &wal::Entry) -> Result<(u64, Bytes), ComponentError> {
        let (_, body) = body_of(&self.key, &entry.record)?;
        let (state, number) = body
            .split_last_chunk()
            .ok_or("a record of aggregation state is truncated")?;

        let number = u64::from_le_bytes(*number);
        self.records.push_back((number, entry.position));
        Ok((number, body.slice_ref(state)))
    }
}

/// The tenants that have saved groups.
pub(super) fn list_tenants(ctx: &ComponentContext) -> Vec<Tenant> {
    let queues = ctx
        .services()
        .wal()
        .iter_queues()
        .filter(|queue| queue.records > 0);
    queues
        .filter_map(|queue| Tenant::new(QueueKey::journal_tenant(&queue.name, ctx.id())?).ok())
        .collect()
}
