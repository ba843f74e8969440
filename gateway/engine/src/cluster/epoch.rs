//! Ownership epochs, which order the samples of a series across nodes.
//!
//! Each [handover](super::handover) starts an *epoch*, whose number is higher than any that a member
//! has used. A queued record is [stamped](OrderStamp) with its epoch and, if its series have moved
//! recently, with the epoch since which this node has owned them. Members gossip the
//! [heads](QueueHead) of the queues that hold earlier epochs. Series that moved wait for the epochs
//! before their move, and other series never wait.
//!
//! A record waits only for lower epochs, so nodes cannot deadlock. Logs follow a
//! [looser order](log_head).
//!
//! Epoch numbers are at least the Unix time in milliseconds. Their order does not depend on that,
//! but it lets them be compared with unstamped records and with the WAL of another cluster.

mod head;
mod log_head;
mod log_scan;
mod scan;
mod stamp;
mod tenure;

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

pub(crate) use self::{
    head::{BLOCK_HASH, QueueHead, QueueScopes},
    log_head::{LOGS_BEHIND_MAX, LogHead, PeerLogHeads},
    stamp::OrderStamp,
    tenure::KeyTenure,
};
pub(super) use self::{
    log_scan::{LogBacklogs, LogScanner},
    scan::{BacklogScan, BacklogScanner},
};
use super::{FailingQueues, HandoverTimes};
use crate::batch::QueueLocation;

/// The inputs that decide which records may be sent.
#[derive(Debug, Default)]
pub(crate) struct DeliverySchedule {
    pub(crate) epoch: u64,
    /// The fingerprint of the epoch's ring, unless other members may have used another ring since.
    pub(super) ring: Option<u64>,
    pub(crate) tenure: KeyTenure,
    /// The backlogs of other members, including those that are absent and still awaited, each with
    /// the names of the members that report it.
    pub(crate) peer_heads: BTreeMap<QueueHead, Vec<String>>,
    /// This node's backlogs, by [`QueueScopes::tenant`].
    pub(crate) local_heads: HashMap<u32, Vec<(QueueLocation, QueueHead)>>,
    pub(crate) peer_log_heads: PeerLogHeads,
    /// This node's backlogs of logs, by [`QueueScopes::tenant`].
    pub(crate) local_log_heads: HashMap<u32, Vec<(QueueLocation, LogHead)>>,
    /// How long a backlog that makes no progress is awaited.
    pub(crate) order_timeout: Duration,
    /// Written by the consumers of the queues.
    pub(crate) failing_queues: FailingQueues,
    pub(crate) handover_times: HandoverTimes,
}

impl DeliverySchedule {
    /// The lowest epoch for which this node's own records may have to wait.
    pub(super) fn oldest_awaited_epoch(&self) -> Option<u64> {
        let local = self.local_heads.values().flatten();
        let inherited =
            local.filter_map(|(location, head)| location.is_inherited().then_some(head));
        inherited
            .chain(self.peer_heads.keys())
            .map(|head| head.epoch)
            .min()
    }
}

pub(crate) fn unix_milliseconds(time: SystemTime) -> u64 {
    let elapsed = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    elapsed.as_millis() as u64
}
