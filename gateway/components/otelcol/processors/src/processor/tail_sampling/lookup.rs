//! Looks up the decisions for a batch of trace IDs: in this node's worker, and then on their owners.
//! A lookup changes no decision.

use std::{fmt::Display, sync::Arc, time::Duration};

use engine::{
    batch::{QueueKey, QueueLocation, Signal, Tenant},
    cluster::{
        OwnershipSnapshot, PeerRequest, PeerService, RequestMemory, RingKey, ServiceRequest,
        ServiceResult,
    },
    graph::ComponentContext,
    stateful::SpanTransfer,
    trace_tracker::TraceId,
};
use futures::future::join_all;
use hashbrown::HashMap;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::routing::SpanRouting;

/// How long to wait for a worker of this node, which can be starting, stopping or writing.
const WORKER_TIMEOUT: Duration = Duration::from_secs(1);

/// The most IDs in one call, which bounds the time that the owner's worker spends on it.
const CALL_IDS: usize = 1 << 14;

/// What is known about a trace. If nodes disagree, the greatest applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TraceVerdict {
    /// It is not sampled, or unknown.
    NotSampled,
    /// Its owner has not responded, or may not have its spans or its decision yet.
    Unconfirmed,
    /// It waits for its decision.
    Open,
    Sampled,
}

impl TraceVerdict {
    pub(super) fn is_final(self) -> bool {
        matches!(self, Self::NotSampled | Self::Sampled)
    }

    /// Its form in a response. Other versions depend on it.
    fn to_code(self) -> char {
        match self {
            Self::NotSampled => 'n',
            Self::Unconfirmed => 'u',
            Self::Open => 'o',
            Self::Sampled => 's',
        }
    }

    fn from_code(code: u8) -> Self {
        match code {
            b'n' => Self::NotSampled,
            b'o' => Self::Open,
            b's' => Self::Sampled,
            _ => Self::Unconfirmed,
        }
    }
}

/// A request to a tenant's worker, which responds with one verdict for each trace.
pub(super) struct WorkerLookup {
    pub(super) traces: Arc<[TraceId]>,
    pub(super) reply: oneshot::Sender<Vec<TraceVerdict>>,
}

/// A request to another node.
pub(super) struct PeerLookup {
    tenant: Tenant,
    traces: Arc<[TraceId]>,
}

impl ServiceRequest for PeerLookup {
    fn write(self, wire: &mut PeerRequest) {
        wire.tenant = self.tenant;
        wire.body = self.traces.as_flattened().to_vec().into();
    }

    fn read(wire: PeerRequest) -> Result<Self, impl Display> {
        let (traces, rest) = wire.body.as_chunks::<16>();
        if !rest.is_empty() {
            return Err("a lookup must consist of 16-byte trace IDs");
        }
        let (tenant, traces) = (wire.tenant, Arc::from(traces));
        Ok(Self { tenant, traces })
    }
}

pub(super) struct LookupResponse {
    /// One for each requested ID.
    pub(super) verdicts: Vec<TraceVerdict>,
    pub(super) has_silent_member: bool,
}

pub(super) struct DecisionLookup {
    ctx: ComponentContext,
    routing: Option<Arc<SpanRouting>>,
    transfer: Option<Arc<SpanTransfer>>,
    workers: Mutex<HashMap<Tenant, mpsc::Sender<WorkerLookup>>>,
    failures: Counter,
}

impl DecisionLookup {
    pub(super) fn new(
        ctx: &ComponentContext,
        routing: Option<Arc<SpanRouting>>,
        transfer: Option<Arc<SpanTransfer>>,
        failures: Counter,
    ) -> Self {
        Self {
            ctx: ctx.clone(),
            routing,
            transfer,
            workers: Mutex::default(),
            failures,
        }
    }

    /// Returns the requests for a tenant's new worker.
    pub(super) fn subscribe(&self, tenant: &Tenant) -> mpsc::Receiver<WorkerLookup> {
        let (sender, receiver) = mpsc::channel(1);
        let mut workers = self.workers.lock();
        // Pruning only before the map grows keeps the cost per tenant constant.
        if workers.len() == workers.capacity() {
            workers.retain(|_, worker| !worker.is_closed());
        }
        workers.insert(tenant.clone(), sender);
        receiver
    }

    /// Looks up IDs, which may repeat. Each member has `call_timeout` to respond.
    pub(super) async fn look_up(
        &self,
        tenant: &Tenant,
        ids: &[TraceId],
        call_timeout: Duration,
    ) -> LookupResponse {
        let (traces, indexes) = deduplicate(ids);
        let mut verdicts = self.look_up_locally(tenant, &traces).await;

        let owners = self.owners();
        let requests = self.select_members(&owners, &traces, &mut verdicts);
        let (mut chunks, mut calls) = (Vec::new(), Vec::new());
        for (member, selected) in &requests {
            for chunk in selected.chunks(CALL_IDS) {
                let request = PeerLookup {
                    tenant: tenant.clone(),
                    traces: chunk.iter().map(|index| traces[*index]).collect(),
                };
                chunks.push(chunk);
                calls.push(self.call(member, request, call_timeout));
            }
        }
        let responses = join_all(calls).await;

        let has_silent_member = responses.iter().any(Option::is_none);
        for (chunk, codes) in chunks.into_iter().zip(responses) {
            let codes = codes.unwrap_or_default();
            let mut remote = codes.bytes().map(TraceVerdict::from_code);
            for index in chunk {
                let verdict = remote.next().unwrap_or(TraceVerdict::Unconfirmed);
                verdicts[*index] = verdicts[*index].max(verdict);
            }
        }
        LookupResponse {
            verdicts: indexes.into_iter().map(|index| verdicts[index]).collect(),
            has_silent_member,
        }
    }

    /// Returns the indexes of the traces to request from each member. Where default routing is off,
    /// any member may have decided a trace.
    fn select_members<'a>(
        &self,
        owners: &'a OwnershipSnapshot,
        traces: &[TraceId],
        verdicts: &mut [TraceVerdict],
    ) -> Vec<(&'a str, Vec<usize>)> {
        let (Some(routing), Some((me, ring))) = (&self.routing, owners.shared()) else {
            return Vec::new();
        };
        let is_routed = routing.is_active_in(owners);
        let members = ring.members().iter();
        let mut requests: Vec<(&str, Vec<usize>)> =
            members.map(|member| (&**member, Vec::new())).collect();

        for (index, (id, verdict)) in traces.iter().zip(verdicts).enumerate() {
            if *verdict == TraceVerdict::Sampled {
                continue;
            }
            if !is_routed {
                for (_, selected) in &mut requests {
                    selected.push(index);
                }
            } else if let Some(owner) = ring.owner_index(RingKey::from_identity(id))
                && requests[owner].0 != me
            {
                requests[owner].1.push(index);
                // Only the owner can confirm that a trace is not sampled.
                if *verdict == TraceVerdict::Unconfirmed {
                    *verdict = TraceVerdict::NotSampled;
                }
            }
        }
        requests.retain(|(member, _)| *member != me);
        requests
    }

    async fn call(&self, member: &str, request: PeerLookup, limit: Duration) -> Option<String> {
        let cluster = self.ctx.services().cluster();
        let call = Box::pin(cluster.call::<Self>(member, self.ctx.id(), request));
        let codes = timeout(limit, call).await.ok().and_then(Result::ok);
        self.failures.inc_by(u64::from(codes.is_none()));
        codes
    }

    async fn look_up_locally(&self, tenant: &Tenant, traces: &Arc<[TraceId]>) -> Vec<TraceVerdict> {
        let response = timeout(WORKER_TIMEOUT, self.query_worker(tenant, traces)).await;
        let mut verdicts = response.ok().flatten().unwrap_or_else(|| {
            let verdict = if self.has_span_queue(tenant) {
                TraceVerdict::Unconfirmed
            } else {
                TraceVerdict::NotSampled
            };
            vec![verdict; traces.len()]
        });

        let owners = self.owners();
        let routing = self.routing.as_ref();
        if routing.is_some_and(|routing| routing.is_active_in(&owners)) {
            let is_rebalancing = self.transfer.as_ref().is_some_and(|it| it.is_rebalancing());
            for (id, verdict) in traces.iter().zip(&mut verdicts) {
                if *verdict == TraceVerdict::NotSampled
                    && (is_rebalancing || !owners.has(RingKey::from_identity(id)))
                {
                    *verdict = TraceVerdict::Unconfirmed;
                }
            }
        }
        verdicts
    }

    async fn query_worker(
        &self,
        tenant: &Tenant,
        traces: &Arc<[TraceId]>,
    ) -> Option<Vec<TraceVerdict>> {
        let worker = self.workers.lock().get(tenant).cloned()?;
        let (reply, response) = oneshot::channel();
        let traces = traces.clone();
        worker.send(WorkerLookup { traces, reply }).await.ok()?;
        response.await.ok()
    }

    /// Whether the tenant has a worker, or is about to get one.
    fn has_span_queue(&self, tenant: &Tenant) -> bool {
        let key = QueueKey {
            signal: Signal::Traces,
            tenant: tenant.clone(),
        };
        let name = key.queue_name(self.ctx.id(), QueueLocation::First);
        self.ctx.services().wal().find_queue(&name).is_some()
    }

    fn owners(&self) -> Arc<OwnershipSnapshot> {
        self.ctx.services().cluster().owners().borrow().clone()
    }
}

impl PeerService for DecisionLookup {
    const NAME: &'static str = "decisions of ";
    type Request = PeerLookup;
    /// One character for each trace.
    type Response = String;

    async fn respond(&self, request: PeerLookup, _memory: RequestMemory) -> ServiceResult<Self> {
        let verdicts = self.look_up_locally(&request.tenant, &request.traces).await;
        Ok(verdicts.into_iter().map(TraceVerdict::to_code).collect())
    }
}

/// Returns the distinct IDs, and the index of each ID among them.
fn deduplicate(ids: &[TraceId]) -> (Arc<[TraceId]>, Vec<usize>) {
    let mut known: HashMap<TraceId, usize> = HashMap::with_capacity(ids.len());
    let mut distinct = Vec::new();
    let mut indexes = Vec::with_capacity(ids.len());
    for id in ids {
        indexes.push(*known.entry(*id).or_insert_with(|| {
            distinct.push(*id);
            distinct.len() - 1
        }));
    }
    (distinct.into(), indexes)
}
