//! A consumer group member.
//!
//! It joins the group, then fetches its assigned partitions while sending heartbeats and committing
//! offsets. When membership or topics change, it finishes the records in flight and joins again.
//!
//! Records count as consumed only once [`RecordHandler::handle_records`] has returned. A consumer that stops or is
//! killed before then receives them again.

mod fetch;
mod member;
mod session;

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    ClusterClient, KafkaError,
    balance::AssignmentStrategy,
    cluster::{PartitionEnd, PartitionId, TopicSelection},
    records::FetchedRecords,
};
use member::ConsumerMember;
pub(crate) use member::assignment;
use session::{ConsumerSession, SessionEnd};

/// How often to look for topics while none exists.
const TOPIC_WAIT_INTERVAL: Duration = Duration::from_secs(5);

/// Consumer options.
#[derive(Clone, Debug)]
pub struct ConsumerOptions {
    /// The group ID.
    pub group: String,
    /// The static member ID. It survives restarts, so the group waits for this member instead of
    /// rebalancing.
    pub instance: Option<String>,
    /// The topics to consume.
    pub wanted: TopicSubscription,
    /// Assignment strategies in order of preference. All members must have one in common.
    pub strategies: Vec<AssignmentStrategy>,
    /// How long without a heartbeat before the group evicts this member.
    pub session_timeout: Duration,
    /// The interval between heartbeats.
    pub heartbeat_interval: Duration,
    /// How long the group waits for members to finish their records during a rebalance.
    pub rebalance_timeout: Duration,
    /// The interval between offset commits.
    pub commit_interval: Duration,
    /// Where to start in a partition without a committed offset.
    pub initial: PartitionEnd,
    /// Fetch limits.
    pub fetch: FetchLimits,
}

/// The limits of a fetch request.
#[derive(Clone, Debug)]
pub struct FetchLimits {
    /// The number of bytes that a broker waits for before responding.
    pub bytes_min: i32,
    /// How long a broker waits for `bytes_min`.
    pub wait_max: Duration,
    /// Maximum bytes across all partitions. A single larger batch is still returned.
    pub bytes_max: i32,
    /// Maximum bytes per partition.
    pub partition_bytes_max: i32,
    /// The client's rack, which allows fetching from a nearby replica.
    pub rack: String,
}

/// A predicate on topic names.
pub type Matches = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// Selects the topics to consume.
#[derive(Clone)]
pub struct TopicSubscription {
    /// The topic names, if no patterns are used.
    pub names: Option<Vec<String>>,
    /// Whether a topic is selected.
    pub matches: Matches,
}

impl fmt::Debug for TopicSubscription {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "TopicSubscription({:?})", self.names)
    }
}

/// Processes consumed records.
pub trait RecordHandler: Send + Sync {
    /// Called with the member ID and partitions after each assignment.
    fn assigned(&self, _member: &str, _partitions: &[PartitionId]) {}

    /// Chooses a partition's start offset, given its committed offset.
    fn start(&self, _partition: &PartitionId, committed: Option<i64>) -> Option<i64> {
        committed
    }

    /// Processes fetched records and returns once their offsets may be committed.
    fn handle_records(
        &self,
        read: Vec<(PartitionId, FetchedRecords)>,
    ) -> impl Future<Output = ()> + Send;

    /// Called after an offset was committed.
    fn committed(&self, _partition: &PartitionId, _next: i64) {}
}

/// The partition numbers of each topic.
type Layout = BTreeMap<Arc<str>, Vec<i32>>;

/// Consumes as a group member until `stop` is cancelled.
///
/// # Errors
/// If consuming cannot continue. It is safe to call this again.
pub async fn run(
    cluster: &ClusterClient,
    options: &ConsumerOptions,
    reader: &impl RecordHandler,
    stop: &CancellationToken,
) -> Result<(), KafkaError> {
    let mut member = ConsumerMember::new(cluster, options);
    let ended = read(&mut member, reader, stop).await;
    // Leaving spares the other members the session timeout.
    member.leave().await;
    ended
}

async fn read(
    member: &mut ConsumerMember<'_>,
    reader: &impl RecordHandler,
    stop: &CancellationToken,
) -> Result<(), KafkaError> {
    let (cluster, wanted) = (member.cluster, &member.options.wanted);
    let mut was_logged = false;
    while !stop.is_cancelled() {
        let layout = layout(cluster, wanted).await?;
        if layout.is_empty() {
            if !was_logged {
                let (group, topics) = (&*member.options.group, &wanted.names);
                tracing::warn!(
                    group,
                    ?topics,
                    "no matching topic exists yet; retrying every 5s"
                );
                was_logged = true;
            }
            tokio::select! {
                () = stop.cancelled() => {}
                () = sleep(TOPIC_WAIT_INTERVAL) => {}
            }
            continue;
        }
        let partitions = tokio::select! {
            () = stop.cancelled() => break,
            joined = member.join(&layout) => joined?,
        };
        reader.assigned(&member.id, &partitions);
        let session = ConsumerSession::new(member, reader, layout, partitions).await?;
        match session.run(stop).await? {
            SessionEnd::Stopped => break,
            SessionEnd::Changed => {}
            SessionEnd::Forgotten => member.forget(),
        }
    }
    Ok(())
}

/// Returns the selected topics that exist.
async fn layout(cluster: &ClusterClient, wanted: &TopicSubscription) -> Result<Layout, KafkaError> {
    let topics = match &wanted.names {
        Some(names) => TopicSelection::Named(names),
        None => TopicSelection::All,
    };
    let metadata = cluster.metadata(topics, false).await?;
    let wanted = metadata
        .topics
        .into_iter()
        .filter_map(|(name, partitions)| {
            let numbers = partitions.iter().map(|partition| partition.number);
            (wanted.matches)(&name).then(|| (name, numbers.collect()))
        });
    Ok(wanted.collect())
}
