//! The hop: how one component hands a batch to the next.
//!
//! A hop does not write. It returns what the destinations want written (`Staged`), and the source
//! at the head of the pipeline commits all of it in one atomic group before it answers its client.
//! So a fan-out is all or nothing: a client that must retry leaves no half-delivered batch behind.

use std::{borrow::Cow, fmt, future::Future, pin::Pin, sync::Arc, time::Duration};

use super::{Batch, Effects, QueueKey};

/// What a hop returns while it works.
pub type ConsumeFuture<'a> = Pin<Box<dyn Future<Output = Result<Staged, Refusal>> + Send + 'a>>;

/// Something that takes batches: a processor, an exporter, a port in front of one.
pub trait Consumer: Send + Sync + 'static {
    /// Takes the batch through everything downstream.
    ///
    /// # Errors
    /// If any destination cannot take it; nothing is written then.
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_>;
}

/// What must be durable before the client may be answered.
#[derive(Debug, Default)]
pub struct Staged {
    /// Records, each with the queue of a destination that the batch reached.
    pub appends: Vec<(wal::Queue, wal::Record)>,
    /// Whether the client waits for room where a queue is full, instead of being sent away.
    pub waits_for_room: bool,
    /// Items that a component on the way refused for good while taking the others.
    pub rejected: u64,
    /// Why, in words for the client; of several reasons, the first.
    pub rejection: Option<String>,
    /// What components on the way count when it is durable.
    pub effects: Effects,
    /// Those of the queues that are no destination of their own; of several words for one the last counts.
    pub roles: Vec<(wal::Queue, QueueRole)>,
    /// By these the components on the way know that a commit for them may still come.
    pub under_way: Vec<Arc<()>>,
}

/// What a queue is that is no destination of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueRole {
    /// One of those among which this component divides a batch: together they are one destination.
    Share(Arc<str>),
    /// Where a component keeps a batch for later. No operator has given it its bound, so it misses nothing.
    Backlog,
    /// The same for a part of a batch, whose other parts it does not stand for.
    Rest,
}

impl Staged {
    /// Nothing to write: the batch has already arrived, or was dropped and counted.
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

    /// Notes items that a component refused for good, and why, in words for the client.
    pub fn reject(&mut self, items: u64, why: impl Into<String>) {
        if items > 0 {
            self.rejected += items;
            self.rejection.get_or_insert_with(|| why.into());
        }
    }

    /// Adds what another branch of a fan-out wants written.
    pub fn merge(&mut self, other: Self) {
        self.appends.extend(other.appends);
        self.waits_for_room |= other.waits_for_room;
        self.rejected = self.rejected.max(other.rejected);
        self.rejection = self.rejection.take().or(other.rejection);
        self.effects.merge(other.effects);
        self.roles.extend(other.roles);
        self.under_way.extend(other.under_way);
    }

    /// Says what all of its queues are.
    #[must_use]
    pub fn with_role(mut self, role: &QueueRole) -> Self {
        let queues = self.appends.iter().map(|(queue, _)| queue.clone());
        self.roles.extend(queues.map(|queue| (queue, role.clone())));
        self
    }

    /// Whether the queue of this name may be left out when it is full: another destination gets the batch.
    pub fn may_miss(&self, full: &str) -> bool {
        let is_backlog = self.role(full) == Some(&QueueRole::Backlog);
        let names = self.appends.iter().map(|(queue, _)| queue.name());
        let mut others = names.filter_map(|name| self.destination(name));
        let own = self.destination(full).filter(|_| !is_backlog);
        own.is_some_and(|own| others.any(|other| other != own))
    }

    fn role(&self, name: &str) -> Option<&QueueRole> {
        let found = self.roles.iter().rfind(|(queue, _)| queue.name() == name);
        found.map(|(_, role)| role)
    }

    /// Who gets the batch by a queue. A journal is nobody's.
    fn destination<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        match self.role(name) {
            Some(QueueRole::Share(component)) => Some(component),
            Some(QueueRole::Rest) => None,
            Some(QueueRole::Backlog) | None => QueueKey::parse(name).map(|(owner, _)| owner),
        }
    }
}

/// Why a batch was not taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Whether a later attempt can succeed.
    pub kind: RefusalKind,
    /// A name for counting: `memory`, `queue_full`, `malformed`, ...
    pub reason: &'static str,
    /// A sentence for a person.
    pub message: Cow<'static, str>,
}

/// What the client should do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalKind {
    /// The node cannot take it now: gRPC `UNAVAILABLE`, HTTP 503.
    Unavailable { retry_after: Duration },
    /// The client or its tenant sends too much: gRPC `RESOURCE_EXHAUSTED`, HTTP 429.
    Throttled { retry_after: Duration },
    /// It can never succeed: gRPC `INVALID_ARGUMENT`, HTTP 400.
    Invalid,
    /// It is too large and must be cut: gRPC `RESOURCE_EXHAUSTED` without delay, HTTP 413.
    TooLarge,
    /// The sender is not who it must be: gRPC `UNAUTHENTICATED`, HTTP 401.
    Unauthenticated,
    /// The sender may not do this: gRPC `PERMISSION_DENIED`, HTTP 403.
    Denied,
}

impl Refusal {
    /// How long a client is told to wait when nothing better is known: long enough for a queue to
    /// move, short enough that the client's own queue does not overflow.
    pub const RETRY_AFTER: Duration = Duration::from_secs(1);

    /// A refusal that a later attempt can overcome.
    pub fn unavailable(reason: &'static str, message: impl Into<Cow<'static, str>>) -> Self {
        let kind = RefusalKind::Unavailable {
            retry_after: Self::RETRY_AFTER,
        };
        Self {
            kind,
            reason,
            message: message.into(),
        }
    }

    /// A refusal of what can never be taken.
    pub fn invalid(reason: &'static str, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            kind: RefusalKind::Invalid,
            reason,
            message: message.into(),
        }
    }

    /// Whether the client should try again.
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
