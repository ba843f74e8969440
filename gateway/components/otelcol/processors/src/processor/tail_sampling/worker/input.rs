//! Reads a tenant's queue, and indexes the spans that this node decides.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use engine::{
    batch::{Refusal, Revision, UNLOADABLE_REVISION},
    graph::{ComponentError, QueueRevisions, RevisionError},
};
use tokio::time::{Instant, sleep};

use super::{
    super::{
        arrival::SpanArrival,
        moved_decisions::decode_decisions,
        routing::{ROUTING_DELAY, is_outgoing},
        traces::{SpanOutcome, SpanRecord},
    },
    SamplingWorker,
    outgoing::OutgoingSpans,
};

/// The size at which a read of skipped records is full.
const SKIPPED_READ_BYTES: usize = 256 << 10;

/// The size at which unloadable records are written, although more may follow.
const DEAD_LETTER_BYTES: usize = 1 << 20;

/// Consecutive records whose processors cannot be loaded. They become dead letters in one commit.
pub(super) struct UnloadableRecords {
    entries: Vec<wal::Entry>,
    bytes: usize,
    message: String,
}

impl SamplingWorker {
    /// Sends, indexes or skips the spans of a record. Once the worker stops, it stays in the WAL.
    pub(super) async fn process_entry(
        &mut self,
        entry: wal::Entry,
        can_index: bool,
    ) -> Result<(), ComponentError> {
        self.unacked += 1;
        let is_outgoing = is_outgoing(&entry.record);
        if is_outgoing && !self.progress.register(entry.position) {
            let handed_off = (SpanOutcome::HandedOff, entry.record.items);
            self.acknowledge(entry.position, &[handed_off]);
            return Ok(());
        }

        let found = find_revision(&self.common.revisions, &entry);
        let revision = match self.stop.run_until_cancelled(found).await {
            None => return Ok(()),
            Some(Err(error)) => return self.add_unloadable(entry, error.to_string()).await,
            Some(Ok(revision)) => revision,
        };
        // A journal page must not cover records that are neither indexed nor dead letters.
        self.write_dead_letters().await?;

        if is_outgoing
            && self.sends_to_peers()
            && let Some(outgoing) = &mut self.outgoing
        {
            let (mut context, body) = self.common.backlog.read(&self.key, &entry.record)?;
            context.revision = revision;
            outgoing.add(&entry, context, body);
            if self.skipped.is_empty() {
                self.read = entry.position;
            }
            return Ok(());
        }

        let source = SpanRecord {
            position: entry.position,
            bytes: entry.record.payload.len(),
            revision,
        };
        if can_index && self.skipped.is_empty() {
            return self.index_record(source, &entry.record);
        }
        self.skipped.push_back(source);
        Ok(())
    }

    async fn add_unloadable(
        &mut self,
        entry: wal::Entry,
        message: String,
    ) -> Result<(), ComponentError> {
        let earlier = self.unloadable.as_ref();
        if earlier.is_some_and(|it| it.message != message || it.bytes >= DEAD_LETTER_BYTES) {
            self.write_dead_letters().await?;
        }

        let records = self.unloadable.get_or_insert_with(|| UnloadableRecords {
            entries: Vec::new(),
            bytes: 0,
            message,
        });
        records.bytes += entry.record.payload.len();
        records.entries.push(entry);
        Ok(())
    }

    pub(super) async fn write_dead_letters(&mut self) -> Result<(), ComponentError> {
        let Some(UnloadableRecords {
            entries, message, ..
        }) = self.unloadable.take()
        else {
            return Ok(());
        };
        let backlog = &self.common.backlog;
        let written = backlog.dead_letter(&self.key, &entries, UNLOADABLE_REVISION, &message);
        Box::pin(written).await?;
        for entry in entries {
            self.count_acknowledged(entry.position);
        }
        Ok(())
    }

    fn index_record(
        &mut self,
        mut source: SpanRecord,
        record: &wal::Record,
    ) -> Result<(), ComponentError> {
        let (context, body) = self.common.backlog.read(&self.key, record)?;
        self.read = source.position;
        if record.items == 0 {
            self.import(source.position, decode_decisions(&context.metadata, &body));
            return Ok(());
        }

        source.bytes = body.len();
        let arrival = SpanArrival::new(record.accepted_at, &context.metadata);
        self.index_spans(source, &body, arrival);
        Ok(())
    }

    fn index_spans(&mut self, source: SpanRecord, body: &[u8], arrival: SpanArrival) {
        self.traces.extra_wait = if self.is_routed() {
            ROUTING_DELAY
        } else {
            Duration::ZERO
        };
        let completed = self
            .traces
            .ingest_part(source, body, arrival, Instant::now());
        self.complete(completed);
        self.update_count();
    }

    /// Indexes a shard that stays on this node, or else some skipped records.
    pub(super) async fn index_next(&mut self) -> Result<(), ComponentError> {
        if let Some(shard) = self.outgoing.as_mut().and_then(OutgoingSpans::take_local) {
            self.index_spans(shard.source, &shard.body, shard.arrival);
            return Ok(());
        }

        let mut positions = Vec::new();
        let mut bytes = 0;
        while bytes < SKIPPED_READ_BYTES
            && let Some(source) = self.skipped.get(positions.len())
        {
            positions.push(source.position);
            bytes += source.bytes;
        }
        let count = positions.len();
        let queue = self.queue.clone();
        let records = engine::task::run_blocking(move || queue.read_again(&positions)).await?;
        let records = records.map_err(|error| error.to_string())?;
        let records: BTreeMap<_, _> = records.into_iter().collect();

        for _ in 0..count {
            let Some(source) = self.skipped.pop_front() else {
                break;
            };
            match records.get(&source.position) {
                Some(record) => self.index_record(source, record)?,
                None => self.acknowledge(source.position, &[(SpanOutcome::Damaged, u64::MAX)]),
            }
            if !self.can_index() {
                break;
            }
        }
        Ok(())
    }

    /// Processes the records that are in the queue now, as far as `num_traces` and the outbox allow.
    pub(super) async fn read_queued(
        &mut self,
        reader: &mut wal::Reader,
    ) -> Result<(), ComponentError> {
        let mut remaining = self.queue.pending_records();
        while remaining > 0 && self.common.open.load(Ordering::Relaxed) < self.common.open_max {
            if self.has_unindexed() {
                self.index_next().await?;
            } else if self.can_read(true)
                && let Some(entry) = reader.try_next().map_err(|error| error.to_string())?
            {
                self.process_entry(entry, true).await?;
                remaining -= 1;
            } else {
                break;
            }
        }
        Ok(())
    }
}

/// Waits until a record's revision is loaded. A record without spans needs none.
async fn find_revision(
    revisions: &QueueRevisions,
    entry: &wal::Entry,
) -> Result<Option<Arc<Revision>>, RevisionError> {
    if entry.record.items == 0 {
        return Ok(None);
    }
    loop {
        match revisions.of_entry(entry).await {
            Err(RevisionError::Unavailable(_)) => sleep(Refusal::RETRY_AFTER).await,
            result => return result.map(Some),
        }
    }
}
