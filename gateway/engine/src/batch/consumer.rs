//! How one component passes a batch to the next.
//!
//! A consumer does not write to the WAL. It returns the records that destinations need
//! ([`StagedWrites`]), and the source commits them all atomically before it responds to its client. A
//! fan-out is therefore all or nothing, and a client that must retry leaves no partial batch
//! behind.

use std::{borrow::Cow, fmt, future::Future, ops::Range, pin::Pin, sync::Arc, time::Duration};

use super::{
    Batch, CommitEffects, CommitTurn, MemoryReservation, MetricUnit, QueueKey, ReceivedData,
    Signal, Tenant,
};

/// The policy of a full queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnFull {
    /// Like `DropNewest` if another destination stores the same items, and otherwise like `Block`.
    #[default]
    Refuse,
    /// New data is refused with a retryable error, for all of its destinations.
    Block,
    /// New data is dropped for this destination, and counted.
    DropNewest,
    /// The oldest data is dropped and counted.
    DropOldest,
}

/// The future that [`Consumer::consume`] returns.
pub type ConsumeFuture<'a> =
    Pin<Box<dyn Future<Output = Result<StagedWrites, Refusal>> + Send + 'a>>;

/// A processor, an exporter, or the input port of one.
pub trait Consumer: std::any::Any + Send + Sync {
    /// Passes the batch through all downstream components.
    ///
    /// # Errors
    /// If any destination refuses it. Nothing is written in that case.
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_>;

    /// The data points that this component itself must receive together.
    fn metric_unit(&self) -> MetricUnit {
        MetricUnit::Point
    }

    /// Whether it can move the data points of different resources into one.
    fn merges_resources(&self) -> bool {
        false
    }
}

/// The writes that must be durable before the client is acknowledged.
#[derive(Debug, Default)]
pub struct StagedWrites {
    /// Records, each with the queue of a destination.
    pub appends: Vec<(wal::Queue, wal::Record)>,
    /// Whether the client waits for space in a full queue instead of being refused.
    pub blocks_on_overflow: bool,
    /// Items that a component rejected permanently while accepting the rest.
    pub rejected: u64,
    /// The ledger reasons of `rejected`. The branches of a fan-out can count an item twice.
    pub rejected_by_reason: Vec<(&'static str, u64)>,
    /// The first reason for a rejection, as a message for the client.
    pub rejection: Option<String>,
    /// Whether `rejection` is about the tenant's limit on series or streams.
    pub is_over_limit: bool,
    /// Counters to update once the batch is durable.
    pub effects: CommitEffects,
    /// The roles of queues that are not destinations themselves. The last entry for a queue wins.
    pub roles: Vec<(wal::Queue, QueueRole)>,
    /// The queues whose policy is [`OnFull::Block`] or [`OnFull::DropNewest`].
    pub policies: Vec<(wal::Queue, OnFull)>,
    /// The ranges of `appends` that hold only part of the batch, or data derived from it.
    pub subsets: Vec<Range<usize>>,
    /// Guards by which components know that a commit for them is still in flight.
    pub under_way: Vec<Arc<()>>,
    /// The memory of the records, which stays reserved until they are committed.
    pub reservations: Vec<Arc<MemoryReservation>>,
    /// The request's positions among concurrent requests that changed the same running totals.
    pub turns: Vec<CommitTurn>,
}

/// The role of a queue that is not a destination itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueRole {
    /// One of the queues over which this component shards a batch. Together they are one
    /// destination.
    Share(Arc<str>),
    /// A queue in which a component stores a batch for later processing. The component may
    /// drop or aggregate the items, so this is not a copy of them.
    Backlog,
}

impl StagedWrites {
    /// Nothing to write: the batch was already delivered, or was dropped and counted.
    pub fn nothing() -> Self {
        Self::default()
    }

    /// One record for one queue.
    pub fn append(queue: wal::Queue, record: wal::Record) -> Self {
        Self {
            appends: vec![(queue, record)],
            ..Self::default()
        }
    }

    /// Records permanently rejected items, with a message for the client.
    pub fn reject(&mut self, reason: &'static str, items: u64, message: impl Into<String>) {
        if items > 0 {
            self.rejected += items;
            self.rejected_by_reason.push((reason, items));
            self.rejection.get_or_insert_with(|| message.into());
        }
    }

    /// Records the tenants of the batch from which these writes result. Assignments by later
    /// components take precedence.
    pub fn assign(&mut self, signal: Signal, parts: Vec<(Tenant, ReceivedData)>) {
        let assignments = &mut self.effects.assignments;
        assignments.complete(signal, parts, self.rejected);
    }

    /// Whether `batch`, from which these writes result, is queued for a destination with its own
    /// tenant, and without drops or assignments.
    pub(crate) fn queues_unassigned(&self, batch: &Batch) -> bool {
        let is_own =
            |key: QueueKey| key.signal == batch.signal() && key.tenant == batch.context.tenant;
        let mut queues = self.appends.iter().map(|(queue, _)| queue.name());
        self.effects.assignments.is_empty()
            && self.effects.drops().is_empty()
            && queues.any(|name| {
                self.destination(name).is_some()
                    && QueueKey::parse(name).is_some_and(|(_, key)| is_own(key))
            })
    }

    /// Adds the writes of another branch of a fan-out, which was given the same items.
    pub fn add_copy(&mut self, mut other: Self) {
        let assignments = std::mem::take(&mut other.effects.assignments);
        self.effects.assignments.add_copy(assignments);
        self.merge(other);
    }

    /// Adds further writes for the same batch.
    pub fn merge(&mut self, other: Self) {
        let offset = self.appends.len();
        let shift = |subset: Range<usize>| subset.start + offset..subset.end + offset;
        self.subsets.extend(other.subsets.into_iter().map(shift));
        self.policies.extend(other.policies);
        self.appends.extend(other.appends);
        self.blocks_on_overflow |= other.blocks_on_overflow;
        self.rejected = self.rejected.max(other.rejected);
        self.rejected_by_reason.extend(other.rejected_by_reason);
        if self.rejection.is_none() {
            self.rejection = other.rejection;
            self.is_over_limit = other.is_over_limit;
        }
        self.effects.merge(other.effects);
        self.roles.extend(other.roles);
        self.under_way.extend(other.under_way);
        self.reservations.extend(other.reservations);
        self.turns.extend(other.turns);
    }

    /// Adds the writes for other items of the same batch, so rejections add up.
    pub fn add_part(&mut self, mut other: Self) {
        other.mark_as_subset();
        let rejected = self.rejected + other.rejected;
        self.merge(other);
        self.rejected = rejected;
    }

    /// Assigns `role` to all queues.
    #[must_use]
    pub fn with_role(mut self, role: &QueueRole) -> Self {
        let queues = self.appends.iter().map(|(queue, _)| queue.clone());
        self.roles.extend(queues.map(|queue| (queue, role.clone())));
        self
    }

    /// Declares that these writes lack items of the batch, or hold derived data. They are still
    /// copies of each other, but not of the writes of other branches.
    pub fn mark_as_subset(&mut self) {
        if !self.appends.is_empty() {
            self.subsets.push(0..self.appends.len());
        }
    }

    /// Declares that no record is a copy of another. Call it after removing from `appends`.
    pub fn forget_copies(&mut self) {
        self.subsets = (0..self.appends.len())
            .map(|index| index..index + 1)
            .collect();
    }

    /// Whether the batch may be acknowledged without the queue `full`, in addition to the queues
    /// that are `skipped` already. Its policy must allow that, or other destinations must store all
    /// of its items.
    pub fn may_miss(&self, full: &str, skipped: &[String]) -> bool {
        if let Some(policy) = self.policy(full) {
            return policy == OnFull::DropNewest;
        }
        let Some(own) = self.destination(full) else {
            return false;
        };

        let names = self
            .appends
            .iter()
            .map(|(queue, _)| queue.name())
            .enumerate();
        let incomplete: Vec<_> = skipped
            .iter()
            .filter_map(|name| self.destination(name))
            .chain([own])
            .collect();
        let candidates = names.clone().filter(|(_, name)| {
            self.policy(name) != Some(OnFull::DropNewest)
                && self
                    .destination(name)
                    .is_some_and(|destination| !incomplete.contains(&destination))
        });
        let copied: Vec<_> = candidates
            .map(|(copy, _)| self.originals_of(copy))
            .collect();

        names
            .filter(|(_, name)| *name == full)
            .all(|(original, _)| copied.iter().any(|range| range.contains(&original)))
    }

    /// The appends that have passed every filter, route and connector that `copy` has.
    fn originals_of(&self, copy: usize) -> Range<usize> {
        let subsets = self.subsets.iter().filter(|subset| subset.contains(&copy));
        subsets.fold(0..self.appends.len(), |common, subset| {
            common.start.max(subset.start)..common.end.min(subset.end)
        })
    }

    /// The policy of a queue, if it is [`OnFull::Block`] or [`OnFull::DropNewest`].
    pub fn policy(&self, name: &str) -> Option<OnFull> {
        let entry = self.policies.iter().find(|(queue, _)| queue.name() == name);
        entry.map(|(_, policy)| *policy)
    }

    fn role(&self, name: &str) -> Option<&QueueRole> {
        let found = self.roles.iter().rfind(|(queue, _)| queue.name() == name);
        found.map(|(_, role)| role)
    }

    /// Returns the destination to which a queue belongs. Backlogs and journals have none.
    fn destination<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        match self.role(name) {
            Some(QueueRole::Share(component)) => Some(component),
            Some(QueueRole::Backlog) => None,
            None => QueueKey::parse(name).map(|(owner, _)| owner),
        }
    }
}

/// Why a batch was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Whether a retry can succeed.
    pub kind: RefusalKind,
    /// The value of the `reason` label: `memory`, `queue_full`, `malformed`, etc. Decisions depend
    /// on `kind` and `cause`, never on this or on the message.
    pub reason: &'static str,
    /// Set if a caller may handle this refusal differently from others of its kind.
    pub cause: Option<RefusalCause>,
    /// The error message.
    pub message: Cow<'static, str>,
}

/// The kind of refusal, which determines whether the client should retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// The node is temporarily unable to accept data: gRPC `UNAVAILABLE`, HTTP 503.
    Unavailable { retry_after: Duration },
    /// The client or its tenant sends too much: gRPC `RESOURCE_EXHAUSTED`, HTTP 429.
    Throttled { retry_after: Duration },
    /// The request is invalid and must not be retried: gRPC `INVALID_ARGUMENT`, HTTP 400.
    Invalid,
    /// The request must be split: gRPC `RESOURCE_EXHAUSTED` without a retry delay, HTTP 413.
    TooLarge,
    /// Credentials are missing or invalid: gRPC `UNAUTHENTICATED`, HTTP 401.
    Unauthenticated,
    /// The client lacks permission: gRPC `PERMISSION_DENIED`, HTTP 403.
    Denied,
}

/// The causes of a refusal that callers distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalCause {
    /// The data cannot be parsed.
    Malformed,
    /// A limit on series or streams rejected some items, and the others are stored.
    OverLimit,
    /// The memory budget is used up.
    Memory,
    /// The WAL, or a destination's share of it, is full.
    WalFull,
    /// The data reaches no destination.
    NoConsumer,
    /// An exporter without a queue cannot deliver the data at the moment.
    BackendUnavailable,
    /// The ring has changed since a peer routed the request.
    RingChanged,
    /// This node is cut off from the majority of its cluster, so the client should use another.
    NoQuorum,
    /// The component does not accept data from peers on the owning node.
    NoPeerHandler,
    /// The component on the owning node does not accept the signal.
    OtherConfiguration,
    /// The node needs the text of the data's revision.
    UnknownRevision,
}

impl Refusal {
    /// The default retry delay: long enough for a queue to drain a little, and short enough that
    /// the client's own queue does not overflow.
    pub const RETRY_AFTER: Duration = Duration::from_secs(1);

    /// Creates a refusal with the kind and the reason that belong to `cause`.
    pub fn caused_by(cause: RefusalCause, message: impl Into<Cow<'static, str>>) -> Self {
        let refusal = match cause {
            RefusalCause::Malformed => Self::invalid("malformed", message),
            RefusalCause::OverLimit => Self::invalid("over_limit", message),
            RefusalCause::Memory => Self::unavailable("memory", message),
            RefusalCause::WalFull => Self::unavailable("log_full", message),
            RefusalCause::NoConsumer | RefusalCause::OtherConfiguration => {
                Self::unavailable("no_consumer", message)
            }
            RefusalCause::BackendUnavailable => Self::unavailable("backend_unavailable", message),
            RefusalCause::RingChanged | RefusalCause::UnknownRevision => {
                Self::unavailable("peer", message)
            }
            RefusalCause::NoQuorum => Self::unavailable("no_quorum", message),
            RefusalCause::NoPeerHandler => Self::unavailable("no_peer_handler", message),
        };
        Self {
            cause: Some(cause),
            ..refusal
        }
    }

    /// Creates the permanent refusal of data that cannot be parsed.
    pub fn malformed(message: impl Into<Cow<'static, str>>) -> Self {
        Self::caused_by(RefusalCause::Malformed, message)
    }

    /// Creates the retryable refusal for a memory budget that is used up.
    pub fn out_of_memory(message: impl Into<Cow<'static, str>>) -> Self {
        Self::caused_by(RefusalCause::Memory, message)
    }

    /// Creates a retryable refusal.
    pub fn unavailable(reason: &'static str, message: impl Into<Cow<'static, str>>) -> Self {
        let kind = RefusalKind::Unavailable {
            retry_after: Self::RETRY_AFTER,
        };
        Self {
            kind,
            reason,
            cause: None,
            message: message.into(),
        }
    }

    /// Creates a permanent refusal.
    pub fn invalid(reason: &'static str, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            kind: RefusalKind::Invalid,
            reason,
            cause: None,
            message: message.into(),
        }
    }

    /// Whether the refusal has this cause.
    pub fn has_cause(&self, cause: RefusalCause) -> bool {
        self.cause == Some(cause)
    }

    /// Whether the client should retry.
    pub fn is_retryable(&self) -> bool {
        matches!(
            self.kind,
            RefusalKind::Unavailable { .. } | RefusalKind::Throttled { .. }
        )
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Refusal {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_have_their_documented_reasons() {
        for (cause, reason, is_retryable) in [
            (RefusalCause::Malformed, "malformed", false),
            (RefusalCause::OverLimit, "over_limit", false),
            (RefusalCause::Memory, "memory", true),
            (RefusalCause::WalFull, "log_full", true),
            (RefusalCause::NoConsumer, "no_consumer", true),
            (
                RefusalCause::BackendUnavailable,
                "backend_unavailable",
                true,
            ),
        ] {
            let refusal = Refusal::caused_by(cause, "");
            assert_eq!(
                (refusal.reason, refusal.is_retryable()),
                (reason, is_retryable)
            );
            assert!(refusal.has_cause(cause));
            assert_eq!(Refusal::unavailable(reason, "").cause, None);
        }
    }
}
