//! A member of a group that reads topics.
//!
//! ```text
//!  join ── the group says what we read ──► read ◄── heartbeats, and commits of what is safe
//!   ▲                                        │
//!   └── others came or went, topics changed ─┘   what is under way is finished first
//! ```
//!
//! What was read counts as such when [`Reader::take`] has returned, and not before: who stops within it, or is killed,
//! gets the same again.

mod fetch;
mod member;
mod session;

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    Cluster, Error,
    balance::Strategy,
    cluster::{End, Partition, Topics},
    records::Read,
};
use member::Member;
pub(crate) use member::assignment;
use session::{Ended, Session};

/// How often it is looked for topics while there is none to read.
const FIRST_LOOK_INTERVAL: Duration = Duration::from_secs(5);

/// Who reads what, and how.
#[derive(Clone, Debug)]
pub struct Options {
    /// The group's name.
    pub group: String,
    /// A name that stays over restarts, so that the group waits for us instead of sharing out anew.
    pub instance: Option<String>,
    /// Which topics.
    pub wanted: Wanted,
    /// Ways to share partitions out, the best first; all members must know one of them.
    pub strategies: Vec<Strategy>,
    /// After which silence the group takes us for gone.
    pub session_timeout: Duration,
    /// How often we say that we are there.
    pub heartbeat_interval: Duration,
    /// How long the group waits for members to finish what they have under way.
    pub rebalance_timeout: Duration,
    /// How often the group is told how far we are.
    pub commit_interval: Duration,
    /// Where to begin in a partition of which the group knows nothing.
    pub initial: End,
    /// How much is asked for at once.
    pub fetch: Fetch,
}

/// How much is asked for at once.
#[derive(Clone, Debug)]
pub struct Fetch {
    /// Bytes that a broker waits for.
    pub bytes_min: i32,
    /// For how long.
    pub wait_max: Duration,
    /// The most bytes of all partitions together, but for a batch that is larger.
    pub bytes_max: i32,
    /// The most bytes of one.
    pub partition_bytes_max: i32,
    /// Where we stand: a broker nearby may have the same.
    pub rack: String,
}

/// Whether a topic is wanted, by its name.
pub type Matches = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// Which topics are read.
#[derive(Clone)]
pub struct Wanted {
    /// Their names, if there is nothing but names.
    pub names: Option<Vec<String>>,
    /// Whether one is.
    pub matches: Matches,
}

impl fmt::Debug for Wanted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Wanted({:?})", self.names)
    }
}

/// Who takes what is read.
pub trait Reader: Send + Sync {
    /// The group has said what we read, and calls us so.
    fn assigned(&self, _member: &str, _partitions: &[Partition]) {}

    /// Where to begin in a partition, if the group has noted this.
    fn start(&self, _partition: &Partition, committed: Option<i64>) -> Option<i64> {
        committed
    }

    /// Takes what came, and returns when it is safe.
    fn take(&self, read: Vec<(Partition, Read)>) -> impl Future<Output = ()> + Send;

    /// The group has noted how far we are.
    fn committed(&self, _partition: &Partition, _next: i64) {}
}

/// Topics with their partitions.
type Layout = BTreeMap<Arc<str>, Vec<i32>>;

/// Reads as a member of a group, until told to stop.
///
/// # Errors
/// Why it cannot go on. It can be begun again at any time.
pub async fn run(
    cluster: &Cluster,
    options: &Options,
    reader: &impl Reader,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let mut member = Member::new(cluster, options);
    let ended = read(&mut member, reader, stop).await;
    // The others need not wait until it is noticed.
    member.leave().await;
    ended
}

async fn read(
    member: &mut Member<'_>,
    reader: &impl Reader,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let (cluster, wanted) = (member.cluster, &member.options.wanted);
    let mut was_said = false;
    while !stop.is_cancelled() {
        let layout = layout(cluster, wanted).await?;
        if layout.is_empty() {
            if !was_said {
                let (group, topics) = (&*member.options.group, &wanted.names);
                tracing::warn!(
                    group,
                    ?topics,
                    "there is no topic to read yet: looking again every 5 s"
                );
                was_said = true;
            }
            tokio::select! {
                () = stop.cancelled() => {}
                () = sleep(FIRST_LOOK_INTERVAL) => {}
            }
            continue;
        }
        let partitions = tokio::select! {
            () = stop.cancelled() => break,
            joined = member.join(&layout) => joined?,
        };
        reader.assigned(&member.id, &partitions);
        let session = Session::new(member, reader, layout, partitions).await?;
        match session.run(stop).await? {
            Ended::Stopped => break,
            Ended::Changed => {}
            Ended::Forgotten => member.forget(),
        }
    }
    Ok(())
}

/// The topics that are there and wanted.
async fn layout(cluster: &Cluster, wanted: &Wanted) -> Result<Layout, Error> {
    let topics = match &wanted.names {
        Some(names) => Topics::Named(names),
        None => Topics::All,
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
