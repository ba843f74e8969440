//! Reads partitions at given offsets, without joining the group or committing.

use std::{collections::BTreeMap, time::Duration};

use rdkafka::{
    Offset,
    consumer::{BaseConsumer, Consumer},
};
use tokio::time::Instant;

use super::{ConsumerOptions, FetchedRecords, records::poll_batch};
use crate::{
    ClusterSettings, ErrorCode, KafkaError, PartitionId,
    context::CallbackContext,
    detached::{self, DetachedDrop},
    partition::to_list,
};

/// A consumer whose caller chooses the offsets of each read.
pub struct OffsetReader {
    consumer: DetachedDrop<BaseConsumer<CallbackContext<()>>>,
    timeout: Duration,
    /// A read that continues from these offsets uses the prefetched records.
    positions: BTreeMap<PartitionId, i64>,
}

impl OffsetReader {
    /// Creates a reader with the fetch limits of `options`.
    ///
    /// # Errors
    /// If the settings or certificates are invalid.
    pub fn start(
        settings: &ClusterSettings,
        options: &ConsumerOptions,
    ) -> Result<Self, KafkaError> {
        let mut config = settings.config(settings.current_tls()?.as_deref());
        options.apply(&mut config);
        let consumer = config.create_with_context(CallbackContext::new(settings, ()))?;
        Ok(Self {
            consumer: DetachedDrop::new(consumer),
            timeout: settings.timeout,
            positions: BTreeMap::new(),
        })
    }

    /// Returns the reader, and records of at least one of the partitions. A partition whose offset
    /// is out of range is read from its oldest record.
    ///
    /// # Errors
    /// If no record arrives within the cluster's timeout.
    pub async fn read(
        mut self,
        from: BTreeMap<PartitionId, i64>,
    ) -> Result<(Self, Vec<(PartitionId, FetchedRecords)>), KafkaError> {
        detached::run(move || {
            self.seek(from)?;
            let batch = self.poll()?;
            Ok((self, batch))
        })
        .await
    }

    /// Stops prefetching until the next read, and returns the reader.
    ///
    /// # Errors
    /// If the client has failed.
    pub async fn pause(mut self) -> Result<Self, KafkaError> {
        detached::run(move || self.seek(BTreeMap::new()).map(|()| self)).await
    }

    fn seek(&mut self, from: BTreeMap<PartitionId, i64>) -> Result<(), KafkaError> {
        let differs = |id: &&PartitionId| from.get(*id) != self.positions.get(*id);
        let removed = to_list(self.positions.keys().filter(differs), |_| Offset::Invalid);
        let added = to_list(from.keys().filter(differs), |id| Offset::Offset(from[id]));
        if removed.count() > 0 {
            self.consumer.incremental_unassign(&removed)?;
        }
        if added.count() > 0 {
            self.consumer.incremental_assign(&added)?;
        }
        self.positions = from;
        Ok(())
    }

    fn poll(&mut self) -> Result<Vec<(PartitionId, FetchedRecords)>, KafkaError> {
        let started = Instant::now();
        let mut failure = KafkaError::new(ErrorCode::OperationTimedOut, "fetching timed out");
        while started.elapsed() < self.timeout {
            let (batch, error) = poll_batch(&*self.consumer, |_| false);
            if !batch.is_empty() {
                let ends = batch.iter().map(|(id, fetched)| (id.clone(), fetched.next));
                self.positions.extend(ends);
                return Ok(batch.into_iter().collect());
            }
            // Other brokers can still respond.
            failure = error.unwrap_or(failure);
        }
        Err(failure)
    }
}
