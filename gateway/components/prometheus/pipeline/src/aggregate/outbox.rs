//! Sends entries to the nodes that own their groups: in order for each node, and without delaying
//! the others. The entries stay in the WAL until the owner has stored them.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use aggregate::Entries;
use engine::{
    batch::{QueueKey, RequestMetadata, Signal, Tenant},
    cluster::{PeerError, PeerRequest},
    graph::ComponentContext,
};
use protos::StateCharge;
use tokio::{
    task::{JoinError, JoinSet},
    time::sleep,
};

/// The size above which the worker stops reading its queue.
const BYTES_MAX: usize = 32 << 20;

/// The size up to which shards are merged into one request.
const REQUEST_BYTES: usize = 1 << 20;

const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A member's failures are logged at multiples of this. Fewer are normal during its reload.
const FAILURES_PER_WARNING: u32 = 40;

/// The entries of one record that belong to one member.
pub(super) struct Shard {
    pub(super) sequence: u64,
    /// The fingerprint of the ring that assigned them.
    pub(super) ring: u64,
    pub(super) entries: Entries,
}

#[derive(Default)]
struct MemberQueue {
    shards: VecDeque<Shard>,
    /// The number of shards at the front that are being sent.
    in_flight: usize,
    failures: u32,
}

pub(super) struct Outbox {
    ctx: ComponentContext,
    tenant: Tenant,
    members: HashMap<String, MemberQueue>,
    requests: JoinSet<(String, Option<PeerError>)>,
    bytes: usize,
    charge: StateCharge,
}

impl Outbox {
    pub(super) fn new(ctx: &ComponentContext, tenant: &Tenant) -> Self {
        Self {
            ctx: ctx.clone(),
            tenant: tenant.clone(),
            members: HashMap::new(),
            requests: JoinSet::new(),
            bytes: 0,
            charge: ctx.state_charge(tenant),
        }
    }

    pub(super) fn has_capacity(&mut self) -> bool {
        if self.bytes == 0 {
            self.charge.set(0);
        }
        self.bytes < BYTES_MAX && self.charge.resize(self.bytes)
    }

    pub(super) fn push(&mut self, member: &str, shard: Shard) {
        self.bytes += shard.entries.body.len();
        self.members
            .entry(member.to_owned())
            .or_default()
            .shards
            .push_back(shard);
    }

    /// Removes the shards that must be routed again, because the ring has changed.
    pub(super) fn take_outdated(&mut self, ring: u64) -> Vec<Shard> {
        let outdated = self.members.extract_if(|_, queue| {
            queue.in_flight == 0 && queue.shards.front().is_none_or(|shard| shard.ring != ring)
        });
        let shards: Vec<_> = outdated.flat_map(|(_, queue)| queue.shards).collect();
        self.release(&shards);
        shards
    }

    /// Starts a request to each member that has none in flight.
    pub(super) fn send(&mut self) {
        for (member, queue) in &mut self.members {
            if queue.in_flight > 0 || queue.shards.is_empty() {
                continue;
            }
            let mut body = Vec::new();
            while body.len() < REQUEST_BYTES
                && let Some(shard) = queue.shards.get(queue.in_flight)
            {
                body.extend_from_slice(&shard.entries.body);
                queue.in_flight += 1;
            }

            let request = PeerRequest {
                component: self.ctx.id().to_string(),
                signal: Signal::Metrics,
                tenant: self.tenant.clone(),
                metadata: RequestMetadata::default(),
                client: None,
                ring: None,
                otlp: None,
                body: body.into(),
            };
            let cluster = self.ctx.services().cluster().clone();
            let member = member.clone();
            self.requests.spawn(async move {
                let error = cluster.send(&member, request).await.err();
                if error.is_some() {
                    sleep(RETRY_INTERVAL).await;
                }
                (member, error)
            });
        }
    }

    /// Waits for a request to end, and returns the shards that it has delivered. Cancel-safe.
    pub(super) async fn next_delivered(&mut self) -> Result<Vec<Shard>, JoinError> {
        let Some(finished) = self.requests.join_next().await else {
            return std::future::pending().await;
        };
        let (member, error) = finished?;
        let queue = self.members.entry(member.clone()).or_default();
        let count = std::mem::take(&mut queue.in_flight);

        let cause: &str = match &error {
            Some(PeerError::Refused(refusal)) => &refusal.message,
            Some(PeerError::Unreachable(reason)) => reason,
            None => {
                queue.failures = 0;
                let shards: Vec<_> = queue.shards.drain(..count).collect();
                self.release(&shards);
                return Ok(shards);
            }
        };
        queue.failures += 1;
        let key = QueueKey {
            signal: Signal::Metrics,
            tenant: self.tenant.clone(),
        };
        if queue.failures.is_multiple_of(FAILURES_PER_WARNING)
            && self
                .ctx
                .services()
                .outage_log()
                .admits_key("forward", self.ctx.id(), &key)
        {
            tracing::warn!(component = %self.ctx.id(), tenant = %self.tenant, member, "failed to forward series to their owner; will retry: {cause}");
        }
        Ok(Vec::new())
    }

    fn release(&mut self, shards: &[Shard]) {
        self.bytes -= shards
            .iter()
            .map(|shard| shard.entries.body.len())
            .sum::<usize>();
    }
}
