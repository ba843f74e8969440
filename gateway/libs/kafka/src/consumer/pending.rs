//! The parts of a polled batch that a handler processes independently.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::mpsc,
};

use bytes::Bytes;
use rdkafka::{Offset, TopicPartitionList};
use tokio::time::Instant;

use super::{ConsumedRecord, FetchedRecords};
use crate::{PartitionId, partition::to_list};

type PartitionRecords = Vec<(PartitionId, FetchedRecords)>;

/// Records that the handler is processing.
pub(super) struct PendingBatch {
    /// The offset after the last record of each partition.
    pub(super) ends: BTreeMap<PartitionId, i64>,
    pub(super) bytes: usize,
    /// Whether a record names a tenant.
    pub(super) has_tenant: bool,
    pub(super) started: Instant,
    /// Disconnected without a message if the handler was dropped.
    pub(super) processed: mpsc::Receiver<()>,
}

impl PendingBatch {
    /// Also returns the sender that reports the records as processed.
    pub(super) fn new(
        records: &[(PartitionId, FetchedRecords)],
        has_tenant: bool,
    ) -> (mpsc::Sender<()>, Self) {
        let (done, processed) = mpsc::channel();
        let ends = records
            .iter()
            .map(|(id, fetched)| (id.clone(), fetched.next));
        let all = records.iter().flat_map(|(_, fetched)| &fetched.records);
        let batch = Self {
            ends: ends.collect(),
            bytes: all.map(ConsumedRecord::bytes).sum(),
            has_tenant,
            started: Instant::now(),
            processed,
        };
        (done, batch)
    }

    pub(super) fn end_offsets(&self) -> TopicPartitionList {
        to_list(self.ends.keys(), |id| Offset::Offset(self.ends[id]))
    }
}

/// Groups the partitions that have records of the same tenants. Returns each group with whether it
/// has any tenant.
pub(super) fn split_by_tenants(
    batch: BTreeMap<PartitionId, FetchedRecords>,
    header: &str,
) -> Vec<(bool, PartitionRecords)> {
    let mut groups = BTreeMap::<BTreeSet<Bytes>, PartitionRecords>::new();
    for (partition, fetched) in batch {
        let tenants = fetched
            .records
            .iter()
            .filter_map(|record| record.header(header))
            .cloned()
            .collect();
        groups
            .entry(tenants)
            .or_default()
            .push((partition, fetched));
    }
    groups
        .into_iter()
        .map(|(tenants, records)| (!tenants.is_empty(), records))
        .collect()
}
