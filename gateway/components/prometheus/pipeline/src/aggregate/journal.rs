//! A tenant's saved groups: a WAL queue with one record per flush.
//!
//! Every group of an active tenant is saved again within a few intervals, so removing the oldest
//! records is the only compaction.

use std::collections::VecDeque;

use aggregate::{GroupTable, RevisionTag};
use bytes::Bytes;
use engine::{
    batch::{BatchContext, QueueKey, RequestMetadata, RevisionId},
    delivery::{body_of, record_of},
    graph::{ComponentContext, ComponentError},
    stateful::{Journal, JournalReader},
};

use super::{
    Component,
    input::queue_key,
    revisions::{GroupRevision, HeldRevisions},
};

/// The metadata of a record that names the revision of its groups, in hexadecimal. 0.3.0 ignores it.
const REVISION_KEY: &str = ":revision";

pub(super) struct GroupJournal {
    journal: Journal,
    reader: JournalReader,
    /// The flush number and position of each record that has been read.
    records: VecDeque<(u64, wal::Position)>,
}

impl GroupJournal {
    /// Opens a tenant's journal, and restores its groups into `table`.
    pub(super) async fn open(
        component: &Component,
        key: &QueueKey,
        table: &mut GroupTable,
        revisions: &mut HeldRevisions,
    ) -> Result<Self, ComponentError> {
        let journal = Journal::open(&component.ctx, key).await?;
        let mut opened = Self {
            reader: journal.reader()?,
            journal,
            records: VecDeque::new(),
        };
        while let Some(entry) = opened.reader.next().await? {
            let (number, state) = opened.index_entry(&entry)?;
            let id = find_revision(&body_of(key, &entry.record)?.0);
            let revision = revisions.hold(GroupRevision::load(component, id).await?);
            table.restore(number, &state, revision)?;
        }
        table.update_charge();
        Ok(opened)
    }

    /// Returns the append that stores the state of a flush.
    pub(super) fn stage(
        &self,
        number: u64,
        mut state: Vec<u8>,
        revision: Option<RevisionTag>,
    ) -> (wal::Queue, wal::Record) {
        state.extend_from_slice(&number.to_le_bytes());
        let revision = revision.map(|tag| format!("{:x}", u128::from_be_bytes(tag)));
        let context = BatchContext {
            metadata: RequestMetadata::new(revision.map(|it| (REVISION_KEY.to_owned(), it))),
            ..BatchContext::default()
        };
        // The WAL buffers the record, which would keep the spare capacity allocated.
        let record = record_of(&context, Bytes::copy_from_slice(&state), 0);
        (self.journal.queue().clone(), record)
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

fn find_revision(context: &BatchContext) -> Option<RevisionId> {
    let mut metadata = context.metadata.iter();
    let (_, digits) = metadata.find(|(name, _)| *name == REVISION_KEY)?;
    RevisionId::from_bytes(&u128::from_str_radix(digits, 16).ok()?.to_be_bytes())
}

/// The queues of the tenants that have saved groups.
pub(super) fn list_queues(ctx: &ComponentContext) -> Vec<QueueKey> {
    let journals = Journal::list(ctx).into_iter();
    let saved = journals.filter(|(_, records)| *records > 0);
    saved.map(|(tenant, _)| queue_key(tenant)).collect()
}
