//! Describes a backlog of logs to other nodes.
//!
//! Loki accepts a stream's lines in any order, unless they are far behind its newest one. Logs are
//! therefore compared by the timestamps of their lines, and need no epoch of their own.

use std::{
    collections::HashMap,
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use super::{QueueScopes, unix_milliseconds};

/// Loki accepts lines up to an hour (half of its default `max_chunk_age`) behind the newest of
/// their stream. Half of that hour is reserved for sending the backlog.
pub(crate) const LOGS_BEHIND_MAX: Duration = Duration::from_secs(30 * 60);

/// The first record of a log queue, or a lower bound for several queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogHead {
    /// The timestamp of the record's [oldest line](crate::batch::log_times::oldest_line), in Unix seconds.
    pub(crate) oldest_line: u32,
    /// Unix milliseconds on the writer's clock. It shows progress even if the lines' timestamps do not.
    pub(crate) accepted: u64,
    /// The node's open epoch if the record was queued in it, and otherwise [`LogHead::EARLIER_EPOCH`].
    pub(crate) epoch: u64,
    /// One of the queue's [`QueueScopes`].
    pub(crate) scope: u32,
    /// See [`QueueScopes::block_scope`].
    pub(crate) block_scope: u32,
}

impl LogHead {
    /// The epoch of a record that was inherited, or queued before the last change of the ring.
    pub(crate) const EARLIER_EPOCH: u64 = 0;

    /// Stands for the backlogs of a member that has not reported any.
    pub(crate) const UNKNOWN: Self = Self::of_all_queues(0);

    pub(crate) const fn of_all_queues(oldest_line: u32) -> Self {
        Self {
            oldest_line,
            accepted: 0,
            epoch: Self::EARLIER_EPOCH,
            scope: QueueScopes::ALL,
            block_scope: 0,
        }
    }

    /// Whether a line with this timestamp, in Unix seconds, must not be delivered first.
    pub(crate) fn is_far_behind(&self, line: u32) -> bool {
        u64::from(line.saturating_sub(self.oldest_line)) > LOGS_BEHIND_MAX.as_secs()
    }

    /// Whether current lines are far ahead of it, or soon will be. The margin covers clock skew and
    /// the wait for a member that can no longer update its report.
    pub(crate) fn is_old(&self, now: SystemTime) -> bool {
        let age = (unix_milliseconds(now) / 1000).saturating_sub(self.oldest_line.into());
        age > LOGS_BEHIND_MAX.as_secs() / 2
    }

    /// A lower bound of two heads of one epoch, for a scope that includes both.
    pub(super) fn widen(self, other: Self, scope: u32) -> Self {
        Self {
            oldest_line: self.oldest_line.min(other.oldest_line),
            accepted: self.accepted.min(other.accepted),
            epoch: self.epoch,
            scope,
            block_scope: 0,
        }
    }

    /// Reads the output of `to_string`.
    pub(in crate::cluster) fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(',');
        let mut next_field = || u64::from_str_radix(fields.next()?, 16).ok();
        Some(Self {
            oldest_line: next_field()?.try_into().ok()?,
            accepted: next_field()?,
            epoch: next_field()?,
            scope: next_field()?.try_into().ok()?,
            block_scope: next_field()?.try_into().ok()?,
        })
    }
}

impl fmt::Display for LogHead {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            oldest_line,
            accepted,
            epoch,
            scope,
            block_scope,
        } = *self;
        write!(
            formatter,
            "{oldest_line:x},{accepted:x},{epoch:x},{scope:x},{block_scope:x}"
        )
    }
}

/// The backlogs of other members that this node's logs wait for, each with its member's name.
#[derive(Debug, Default)]
pub(crate) struct PeerLogHeads(HashMap<u32, Vec<(LogHead, Arc<str>)>>);

impl PeerLogHeads {
    pub(crate) fn insert(&mut self, head: LogHead, member: &Arc<str>) {
        let block_scope = Some(head.block_scope).filter(|scope| *scope != 0);
        for scope in block_scope.into_iter().chain([head.scope]) {
            let heads = self.0.entry(scope).or_default();
            heads.push((head, member.clone()));
        }
    }

    /// The heads with this scope or block scope.
    pub(crate) fn in_scope(&self, scope: u32) -> &[(LogHead, Arc<str>)] {
        self.0.get(&scope).map_or(&[], Vec::as_slice)
    }
}
