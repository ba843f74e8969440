//! A consumer group member.
//!
//! A thread polls librdkafka and passes one batch at a time to a [`RecordHandler`] on the runtime.
//! Records count as consumed only once [`RecordHandler::handle_records`] has returned. A consumer
//! that stops or is killed before then receives them again. A [`DeliveryWindow`] delays commits
//! further. Partitions with different tenants are processed independently, and pause while they wait.

mod initial_offsets;
mod member;
mod offset_reader;
mod options;
mod pending;
mod rebalance;
mod records;
mod unassigned;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use member::{GroupMember, MemberEvent};
pub use offset_reader::OffsetReader;
pub use options::{AssignmentStrategy, ConsumerOptions, FetchLimits, Matches, TopicSubscription};
use pending::{PendingBatch, split_by_tenants};
use rebalance::RebalanceSlot;
pub use records::{ConsumedRecord, FetchedRecords};
use tokio::{sync::mpsc, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{ClusterSettings, KafkaError, PartitionId, context::CallbackContext, detached};

/// How long a stopping member may take to finish its batch, commit and leave the group.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A group's progress in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetCommit {
    /// All records before this offset are processed.
    pub offset: i64,
    /// A string that Kafka stores with the offset. It is omitted if the brokers reject its size.
    pub metadata: String,
}

impl OffsetCommit {
    fn at(offset: i64) -> Self {
        Self {
            offset,
            metadata: String::new(),
        }
    }
}

/// The records that a handler has accepted but not delivered. It is called on the polling thread.
pub trait DeliveryWindow: Send + Sync {
    /// Whether fetching must pause. The member stays in its group meanwhile.
    fn is_full(&self) -> bool;

    /// Starts tracking an assigned partition from a commit, and returns the offset to fetch.
    fn open(&self, partition: &PartitionId, commit: &OffsetCommit) -> i64;

    /// Prepares for the revocation of partitions, and returns whether their records are delivered.
    fn drain(&self, partitions: &[PartitionId]) -> bool;

    /// The progress that is safe to commit for each partition.
    fn commits(&self) -> BTreeMap<PartitionId, OffsetCommit>;
}

/// Processes consumed records.
pub trait RecordHandler: Send + Sync {
    /// Called with the member ID and all its partitions after each assignment, and after recovery
    /// from a failure.
    fn assigned(&self, member: &str, partitions: &[PartitionId]);

    /// Called when consuming fails. The error is already logged, and the member keeps retrying.
    fn failed(&self, error: &KafkaError);

    /// Called with a message while a configured topic does not exist, and with `None` once all do.
    fn missing_topics(&self, _message: Option<String>) {}

    /// Chooses a partition's start offset, given its committed offset.
    fn start(&self, _partition: &PartitionId, committed: Option<i64>) -> Option<i64> {
        committed
    }

    /// The window of a handler that delivers records after `handle_records` has returned.
    fn window(&self) -> Option<Arc<dyn DeliveryWindow>> {
        None
    }

    /// The record header that names a tenant, or an empty string. It must be empty if there is a window.
    fn tenant_header(&self) -> &str {
        ""
    }

    /// Processes fetched records and returns once their offsets may be committed. With a tenant header,
    /// calls for different partitions can overlap.
    fn handle_records(
        &self,
        read: Vec<(PartitionId, FetchedRecords)>,
    ) -> impl Future<Output = ()> + Send;

    /// Called with partitions that this member no longer commits. Their next owner reads the
    /// records that are still in the window again.
    fn revoked(&self, _partitions: Vec<PartitionId>) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Called when an assigned partition restarts at offset 0, because its topic was recreated.
    fn rewound(&self, _partition: &PartitionId) {}

    /// Called after an offset was committed.
    fn committed(&self, _partition: &PartitionId, _next: i64) {}
}

/// Consumes as a group member until `stop` is cancelled.
///
/// # Errors
/// If consuming cannot continue. It is safe to call this again.
pub async fn run(
    settings: &ClusterSettings,
    options: &ConsumerOptions,
    handler: &impl RecordHandler,
    stop: &CancellationToken,
) -> Result<(), KafkaError> {
    // A member also ends when its certificates change, or to start a rebalance.
    while !stop.is_cancelled() {
        // The member's thread has no runtime on which to open the tunnel.
        settings.current_tls()?;

        let (sender, events) = mpsc::unbounded_channel();
        let member = detached::run({
            let context = CallbackContext::new(settings, RebalanceSlot::default());
            let settings = settings.clone();
            let options = options.clone();
            let stop = stop.clone();
            let window = handler.window();
            move || GroupMember::new(settings, options, window, context, sender, stop)?.run()
        });
        let overdue = async {
            stop.cancelled().await;
            sleep(STOP_TIMEOUT).await;
        };
        tokio::select! {
            (result, ()) = async { tokio::join!(member, dispatch_events(events, handler)) } => result?,
            () = overdue => tracing::warn!(
                group = options.group,
                "failed to leave the consumer group within {STOP_TIMEOUT:?}; uncommitted records \
                 will be read again"
            ),
        }
    }
    Ok(())
}

async fn dispatch_events(
    mut events: mpsc::UnboundedReceiver<MemberEvent>,
    handler: &impl RecordHandler,
) {
    let mut running = FuturesUnordered::new();
    loop {
        let event = tokio::select! {
            Some(()) = running.next() => continue,
            event = events.recv() => event,
        };
        let Some(event) = event else { return };
        match event {
            MemberEvent::Assigned(member, partitions) => handler.assigned(&member, &partitions),
            MemberEvent::Failed(error) => handler.failed(&error),
            MemberEvent::MissingTopics(message) => handler.missing_topics(message),
            MemberEvent::Start(partition, committed, reply) => {
                let _ = reply.send(handler.start(&partition, committed));
            }
            MemberEvent::Records(batch, reply) => {
                let mut pending = Vec::new();
                for (has_tenant, records) in split_by_tenants(batch, handler.tenant_header()) {
                    let (done, part) = PendingBatch::new(&records, has_tenant);
                    pending.push(part);
                    running.push(async move {
                        handler.handle_records(records).await;
                        let _ = done.send(());
                    });
                }
                let _ = reply.send(pending);
            }
            MemberEvent::Revoked(partitions) => handler.revoked(partitions).await,
            MemberEvent::Rewound(partition) => handler.rewound(&partition),
            MemberEvent::Committed(partition, next) => handler.committed(&partition, next),
        }
    }
}
