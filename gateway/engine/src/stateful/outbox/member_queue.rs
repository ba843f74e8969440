//! The shards for one member, and when to call it. At most one call is in flight.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::Instant;

use super::{CALL_INTERVAL, Shard};
use crate::batch::{RequestMetadata, Revision};

/// The size at which a call is full.
pub(super) const CALL_BYTES: usize = 1 << 20;

/// The most requests in a call. The peer client sends up to this many together.
pub(super) const CALL_REQUESTS_MAX: usize = 64;

pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The metadata, the revision and the body of a request.
pub(super) type ShardRequest = (RequestMetadata, Option<Arc<Revision>>, Bytes);

pub(super) struct MemberQueue {
    waiting: VecDeque<Shard>,
    waiting_bytes: usize,
    /// Each with the index of its request.
    in_flight: Vec<(usize, Shard)>,
    next_call: Instant,
    /// The number of consecutive calls that failed.
    failures: u32,
}

impl MemberQueue {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            in_flight: Vec::new(),
            next_call: now,
            failures: 0,
        }
    }

    pub(super) fn push(&mut self, shard: Shard) {
        self.waiting_bytes += shard.body.len();
        self.waiting.push_back(shard);
    }

    /// The first shard that is not in flight.
    pub(super) fn oldest(&self) -> Option<&Shard> {
        self.waiting.front()
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    pub(super) fn failures(&self) -> u32 {
        self.failures
    }

    pub(super) fn is_calling(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Whether a new queue would behave the same.
    pub(super) fn is_unused(&self, now: Instant) -> bool {
        self.waiting.is_empty() && !self.is_calling() && now >= self.next_call
    }

    /// Removes the oldest waiting shards that meet a condition.
    pub(super) fn take_while(&mut self, condition: impl Fn(&Shard) -> bool) -> Vec<Shard> {
        let mut shards = Vec::new();
        while self.oldest().is_some_and(&condition) {
            shards.extend(self.pop());
        }
        shards
    }

    pub(super) fn into_shards(self) -> impl Iterator<Item = Shard> {
        let in_flight = self.in_flight.into_iter().map(|(_, shard)| shard);
        in_flight.chain(self.waiting)
    }

    fn pop(&mut self) -> Option<Shard> {
        let shard = self.waiting.pop_front()?;
        self.waiting_bytes -= shard.body.len();
        Some(shard)
    }

    /// The latest time for the next call, if one can start.
    pub(super) fn due_at(&self) -> Option<Instant> {
        (!self.is_calling() && !self.waiting.is_empty()).then_some(self.next_call)
    }

    /// A retry is never early.
    pub(super) fn is_due(&self, now: Instant, is_urgent: bool) -> bool {
        let is_early = self.failures == 0 && (is_urgent || self.waiting_bytes >= CALL_BYTES);
        self.due_at().is_some_and(|time| is_early || now >= time)
    }

    /// Returns the requests of a call. They have one revision, because a request whose revision the
    /// member lacks is repeated after the others.
    pub(super) fn start_call(
        &mut self,
        now: Instant,
        metadata_of: impl Fn(&Shard) -> RequestMetadata,
    ) -> Vec<ShardRequest> {
        let revision = self.oldest().and_then(|shard| shard.revision.clone());
        let mut requests: Vec<(RequestMetadata, Vec<Bytes>)> = Vec::new();
        let mut bytes = 0;
        while bytes < CALL_BYTES
            && requests.len() < CALL_REQUESTS_MAX
            && self
                .oldest()
                .is_some_and(|shard| shard.revision == revision)
            && let Some(shard) = self.pop()
        {
            let metadata = metadata_of(&shard);
            let known = requests.iter().position(|(other, _)| *other == metadata);
            let request = known.unwrap_or_else(|| {
                requests.push((metadata, Vec::new()));
                requests.len() - 1
            });
            bytes += shard.body.len();
            requests[request].1.push(shard.body.clone());
            self.in_flight.push((request, shard));
        }

        // Shards that did not fit have waited long enough already.
        self.next_call = if self.waiting.is_empty() {
            now + CALL_INTERVAL
        } else {
            now
        };
        requests
            .into_iter()
            .map(|(metadata, bodies)| (metadata, revision.clone(), protos::merge(&bodies)))
            .collect()
    }

    /// Returns the shards of the requests that the member has stored. The others wait again.
    pub(super) fn end_call(
        &mut self,
        now: Instant,
        is_stored: impl Fn(usize) -> bool,
    ) -> Vec<Shard> {
        let (stored, failed): (Vec<_>, Vec<_>) = std::mem::take(&mut self.in_flight)
            .into_iter()
            .partition(|(request, _)| is_stored(*request));

        if failed.is_empty() {
            self.failures = 0;
        } else {
            self.failures += 1;
            self.next_call = now + RETRY_INTERVAL;
        }
        for (_, shard) in failed.into_iter().rev() {
            self.waiting_bytes += shard.body.len();
            self.waiting.push_front(shard);
        }
        stored.into_iter().map(|(_, shard)| shard).collect()
    }
}
