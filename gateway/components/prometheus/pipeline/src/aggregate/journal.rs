//! A tenant's saved groups: a WAL queue with one record per flush.
//!
//! Every group of an active tenant is saved again within a few intervals, so removing the oldest
//! records is the only compaction.

use std::collections::VecDeque;

use aggregate::GroupTable;
use bytes::Bytes;
use engine::{
    batch::QueueKey,
    graph::{ComponentContext, ComponentError},
    stateful::{Journal, JournalReader},
};

use super::input::queue_key;

pub(super) struct GroupJournal {
    journal: Journal,
    reader: JournalReader,
    /// The flush number and position of each record that has been read.
    records: VecDeque<(u64, wal::Position)>,
}

impl GroupJournal {
    /// Opens a tenant's journal, and restores its groups into `table`.
    pub(super) async fn open(
        ctx: &ComponentContext,
        key: &QueueKey,
        table: &mut GroupTable,
    ) -> Result<Self, ComponentError> {
        let journal = Journal::open(ctx, key).await?;
        let mut opened = Self {
            reader: journal.reader()?,
            journal,
            records: VecDeque::new(),
        };
        while let Some(entry) = opened.reader.next().await? {
            let (number, state) = opened.index_entry(&entry)?;
            table.restore(number, &state)?;
        }
        table.update_charge();
        Ok(opened)
    }

    /// Returns the append that stores the state of a flush.
    pub(super) fn stage(&self, number: u64, mut state: Vec<u8>) -> (wal::Queue, wal::Record) {
        state.extend_from_slice(&number.to_le_bytes());
        // The WAL buffers the record, which would keep the spare capacity allocated.
        self.journal.stage(Bytes::copy_from_slice(&state))
    }

    /// Removes the flushes with a lower number than `oldest_needed`.
    pub(super) fn truncate(&mut self, oldest_needed: u64) {
        while let Some((_, position)) = self
            .records
            .pop_front_if(|(number, _)| *number < oldest_needed)
        {
            self.reader.remove(position);
        }
    }

    /// Reads the records that were just committed, which the WAL would otherwise cache or load again.
    pub(super) fn index_committed(&mut self) -> Result<(), ComponentError> {
        while let Some(entry) = self.reader.try_next()? {
            self.index_entry(&entry)?;
        }
        Ok(())
    }

    fn index_entry(&mut self, entry: &wal::Entry) -> Result<(u64, Bytes), ComponentError> {
        let body = self.journal.body_of(&entry.record)?;
        let (state, number) = body
            .split_last_chunk()
            .ok_or("a record of aggregation state is truncated")?;

        let number = u64::from_le_bytes(*number);
        self.records.push_back((number, entry.position));
        Ok((number, body.slice_ref(state)))
    }
}

/// The queues of the tenants that have saved groups.
pub(super) fn list_queues(ctx: &ComponentContext) -> Vec<QueueKey> {
    let journals = Journal::list(ctx).into_iter();
    let saved = journals.filter(|(_, records)| *records > 0);
    saved.map(|(tenant, _)| queue_key(tenant)).collect()
}
