//! Moves ordered data as a handoff does: into an inherited queue, for which newer data waits.

use xxhash_rust::xxh3::xxh3_64;

use super::{QueueAdmin, QueueOperationError};
use crate::{
    batch::{QueueKey, QueueKind, QueueLocation, Signal, exporter_type},
    delivery::record,
};

impl QueueAdmin {
    /// Commits records from `source` to the destination and tenant of `target`. `barrier` is the time
    /// of the first record of the move, in Unix milliseconds.
    pub(super) async fn commit_moved(
        &self,
        source: &wal::Queue,
        target: &wal::Queue,
        mut records: Vec<wal::Record>,
        barrier: u64,
    ) -> Result<(), QueueOperationError> {
        let ordered = QueueKey::parse(target.name()).filter(|(destination, key)| {
            !records.is_empty()
                && (key.signal == Signal::Metrics
                    || exporter_type(destination) == Some("loki.write."))
        });

        let mut target = target.clone();
        if let Some((destination, key)) = ordered {
            // It is opened for each commit, because its destination removes it when it is empty.
            let location = QueueLocation::Inherited(xxh3_64(source.name().as_bytes()));
            target = self.open(destination, &key, location).await?.for_move();
            for record in &mut records {
                record.attributes = record::attributes_for_transfer(
                    record,
                    QueueKind::parse(source.name()).location(),
                    barrier,
                );
            }
        }

        let appends = records.into_iter().map(|record| wal::Append {
            queues: (&target).into(),
            record,
        });
        self.commit(appends.collect()).await?;
        self.services.cluster().refresh_backlog_report();
        Ok(())
    }
}
