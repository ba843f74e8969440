//! Routes pushed data to the cluster nodes that own it.
//!
//! Each shard of a request travels at most one hop, and the client is acknowledged once every shard
//! is in its owner's WAL.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use tokio::{task::yield_now, time::timeout};

use super::{
    AcceptedBatch, Intake, RoutingCounters, SplitContext,
    minority::{MinorityGuard, minority_refusal},
};
use crate::{
    batch::{
        Batch, BatchContext, Codec, Consumer, MemoryReservation, OtlpPayload, Payload, Refusal,
        RefusalCause, Signal, offload,
    },
    cluster::{
        ClusterNode, DefaultRoute, HandlerGuard, KeyAnnouncement, KeyTenure, OwnershipLease,
        OwnershipSnapshot, PeerAck, PeerError, PeerFuture, PeerHandler, PeerRequest, Ring, RingKey,
        WantedKey,
    },
    graph::{ComponentContext, ComponentError},
    tenancy::{SeriesIdentity, TenantGuard},
};

/// How long a shard whose owner is unreachable waits for the ring to change. The client waits too.
const RING_CHANGE_WAIT: Duration = Duration::from_secs(2);

/// How long the first requests of a new receiver wait for the members to agree on its routing.
const AGREEMENT_WAIT: Duration = Duration::from_secs(4);

/// Splits one kind of payload by owner and serialises it for peers.
pub trait ShardFormat: Send + Sync + 'static {
    /// Whether the backend rejects data of this signal that arrives out of order.
    ///
    /// If so, no other node stores a shard while its owner is unavailable: that node would deliver
    /// it ahead of the owner's backlog. The client is told to retry instead.
    fn is_ordered(&self, signal: Signal) -> bool;

    /// Whether data of this signal has an owner. If not, it stays on the node that received it.
    fn is_routed(&self, _signal: Signal) -> bool {
        true
    }

    /// The configured key for metrics. It takes effect once the members have agreed on it, and
    /// arrives in [`SplitContext::routing_key`].
    fn wanted_key(&self) -> Option<WantedKey> {
        None
    }

    /// Splits a payload into one shard per owner, given as an index into [`Ring::members`].
    ///
    /// # Errors
    /// If the payload is of another kind or is corrupt.
    fn split(
        &self,
        payload: &Payload,
        context: SplitContext<'_>,
    ) -> Result<Vec<(usize, Payload)>, Refusal>;

    /// The key by which [`ShardFormat::split`] assigns a series or stream, or `None` if it is not
    /// routed.
    fn series_key(&self, series: SeriesIdentity<'_>, context: SplitContext<'_>) -> Option<RingKey>;

    /// The uncompressed size of a payload, as a measure of load.
    fn size(&self, payload: &Payload) -> u64;

    /// Serialises a shard for its owner.
    ///
    /// # Errors
    /// As for [`ShardFormat::split`].
    fn encode(&self, payload: &Payload) -> Result<(Signal, Bytes), Refusal>;

    /// Parses a shard from a peer.
    ///
    /// # Errors
    /// If it is malformed.
    fn decode(&self, signal: Signal, body: Bytes) -> Result<Payload, ComponentError>;
}

/// Connects a component to its instances on the other nodes.
#[derive(Clone)]
pub struct ShardRouter {
    cluster: ClusterNode,
    format: Arc<dyn ShardFormat>,
    component: Arc<str>,
    intake: Intake,
    /// Receives the data that stays on this node.
    consumer: TenantGuard,
    /// Replaces it for data that is not routed by default.
    unrouted_consumer: TenantGuard,
    /// Replaces it for metrics while this node is cut off.
    minority_guard: Arc<MinorityGuard>,
    signals: Arc<[Signal]>,
    /// `None` unless metrics are routed.
    wanted_key: Option<Arc<WantedKey>>,
    /// Whether the component has no `clustering` block, so that the members decide what it routes.
    is_default: bool,
    counters: RoutingCounters,
}

/// Keeps a router reachable for peers, and its routing key announced.
#[must_use = "the router is unregistered when this is dropped"]
pub struct RouterRegistration {
    _handler: HandlerGuard,
    _announcement: Option<KeyAnnouncement>,
}

impl ShardRouter {
    /// Creates a router that passes local data through `intake` to `consumer`, which accepts
    /// `signals`. Returns `None` if this node is not in a cluster.
    pub fn new(
        format: impl ShardFormat,
        ctx: &ComponentContext,
        intake: Intake,
        consumer: Arc<dyn Consumer>,
        signals: impl IntoIterator<Item = Signal>,
    ) -> Option<Self> {
        let cluster = ctx.services().cluster();
        if !cluster.is_clustered() {
            return None;
        }

        let format = Arc::new(format);
        let signals: Arc<[Signal]> = signals.into_iter().collect();
        let wanted_key = format.wanted_key();
        let wanted_key = wanted_key.filter(|_| signals.contains(&Signal::Metrics));

        let (keys, owners, component) = (format.clone(), cluster.owners(), ctx.id().clone());
        let unrouted_consumer = TenantGuard::new(ctx.services().tenants(), ctx.id(), consumer);
        let consumer = unrouted_consumer.clone().sharded(move |tenant, series| {
            let owners = owners.borrow();
            let context = SplitContext::of_receiver(owners.ring()?, tenant, &component);
            keys.series_key(series, context)
        });
        Some(Self {
            cluster: cluster.clone(),
            format,
            component: ctx.id().clone(),
            intake,
            minority_guard: Arc::new(MinorityGuard {
                services: ctx.services().clone(),
                consumer: consumer.clone(),
            }),
            consumer,
            unrouted_consumer,
            signals,
            wanted_key: wanted_key.map(Arc::new),
            is_default: false,
            counters: RoutingCounters::new(ctx),
        })
    }

    /// If `is_default`, the router splits only the signals whose [`DefaultRoute`] is on.
    #[must_use]
    pub fn by_default(self, is_default: bool) -> Self {
        Self { is_default, ..self }
    }

    /// Whether requests with this signal must pass [`ShardRouter::submit`]. Metrics always do, because
    /// they must follow the handover that starts or ends their routing.
    pub fn handles(&self, signal: Signal) -> bool {
        signal == Signal::Metrics || {
            let owners = self.cluster.owners().borrow().clone();
            self.is_routing(&owners, signal)
        }
    }

    fn route_state(&self, owners: &OwnershipSnapshot, signal: Signal) -> DefaultRoute {
        if self.is_default {
            self.cluster.default_route(owners, &self.component, signal)
        } else {
            DefaultRoute::On
        }
    }

    /// Whether the signal is routed, or will be once this node is no longer alone.
    fn is_routing(&self, owners: &OwnershipSnapshot, signal: Signal) -> bool {
        let state = self.route_state(owners, signal);
        matches!(state, DefaultRoute::On | DefaultRoute::Undecided)
    }

    /// Accepts shards from peers until the returned guard is dropped.
    pub fn register(&self) -> RouterRegistration {
        let handler = Arc::new(ShardHandler(self.clone()));
        let announce = |key: &WantedKey| self.cluster.announce_key(&self.component, key.clone());
        RouterRegistration {
            _handler: self.cluster.register_handler(&self.component, handler),
            _announcement: self.wanted_key.as_deref().and_then(announce),
        }
    }

    /// Routes a request to the owners of its shards, and returns once all of them are durable.
    ///
    /// # Errors
    /// If any shard is refused. Other shards may have been stored.
    pub async fn submit(&self, batch: Batch) -> Result<AcceptedBatch, Refusal> {
        let signal = batch.signal();
        let result = self.route(batch).await;
        if signal == Signal::Metrics {
            // If this node stalled during the request, the client's next one could reach a member
            // that still stores these series itself.
            self.cluster.wait_for_rejoin().await;
        }
        result
    }

    async fn route(&self, batch: Batch) -> Result<AcceptedBatch, Refusal> {
        let (owners, lease) = self.owners_for(&batch).await?;
        if !self.is_routing(&owners, batch.signal()) {
            return self.store_unrouted(batch, &owners).await;
        }
        let is_routed = self.format.is_routed(batch.signal());
        let Some((me, ring)) = owners.shared().filter(|_| is_routed) else {
            return self.store(batch).await;
        };
        let shards = self.split(&batch, ring, me)?;
        if shards.iter().all(|(owner, _)| *owner == me) {
            // The original keeps its compressed form.
            return self.store(batch).await;
        }
        // The next request can then reuse its memory, instead of faulting in new pages.
        drop(batch);

        let fingerprint = owners.fingerprint();
        let leases = std::iter::repeat_n(lease, shards.len());
        let shards = shards.into_iter().zip(leases);
        let tasks = shards.map(|((owner, shard), lease)| async move {
            if owner == me {
                self.store(shard).await
            } else {
                self.forward(owner, shard, fingerprint, lease).await
            }
        });
        AcceptedBatch::combine(join_all(tasks).await)
    }

    /// The owners by which to route a batch. Metrics wait until all members use the same ring, so
    /// that the samples of a series do not alternate between two nodes.
    async fn owners_for(
        &self,
        batch: &Batch,
    ) -> Result<(Arc<OwnershipSnapshot>, OwnershipLease), Refusal> {
        loop {
            let (owners, lease) = if batch.signal() == Signal::Metrics {
                self.cluster.agreed_owners().await
            } else {
                let owners = self.cluster.owners().borrow().clone();
                (owners, OwnershipLease::default())
            };
            if !self.awaits_agreement(&owners, batch.signal()) {
                return Ok((owners, lease));
            }
            drop(lease);
            Box::pin(self.wait_for_agreement(batch)).await?;
        }
    }

    fn awaits_agreement(&self, owners: &OwnershipSnapshot, signal: Signal) -> bool {
        let Some((_, ring)) = owners.shared() else {
            return false;
        };
        match self.route_state(owners, signal) {
            DefaultRoute::On => {
                signal == Signal::Metrics
                    && self.lacks_routing_key(ring)
                    && !self.cluster.omits_routing_key(&self.component)
            }
            DefaultRoute::Undecided => true,
            DefaultRoute::Off | DefaultRoute::Unsupported => false,
        }
    }

    /// Whether this receiver's series had owners in an earlier ring, by a known key.
    fn routed_metrics_in(&self, ring: &Ring) -> bool {
        !self.lacks_routing_key(ring)
            && (!self.is_default || self.metrics_decision(ring) == Some(true))
    }

    fn metrics_decision(&self, ring: &Ring) -> Option<bool> {
        DefaultRoute::decision(ring.layout(), &self.component, Signal::Metrics)
    }

    fn lacks_routing_key(&self, ring: &Ring) -> bool {
        self.wanted_key.is_some() && ring.layout().routing_key(&self.component).is_none()
    }

    async fn wait_for_agreement(&self, batch: &Batch) -> Result<(), Refusal> {
        let mut owners = self.cluster.owners();
        let agreed = owners.wait_for(|owners| !self.awaits_agreement(owners, batch.signal()));
        if let Ok(Ok(_)) = timeout(AGREEMENT_WAIT, agreed).await {
            return Ok(());
        }

        let message = "the cluster has not yet agreed on this receiver's routing";
        let refusal = Refusal::unavailable("owner", message);
        let tenant = &batch.context.tenant;
        self.intake
            .refuse(batch.signal(), tenant, &refusal, batch.items());
        Err(refusal)
    }

    fn split<'r>(
        &self,
        batch: &Batch,
        ring: &'r Ring,
        me: &'r str,
    ) -> Result<Vec<(&'r str, Batch)>, Refusal> {
        let context = SplitContext {
            local: ring
                .members()
                .binary_search_by(|name| name.as_str().cmp(me))
                .unwrap_or(ring.members().len()),
            workload: self.cluster.workload(),
            ..SplitContext::of_receiver(ring, &batch.context.tenant, &self.component)
        };
        let shards = self.format.split(&batch.payload, context)?;
        let shards = shards.into_iter().map(|(index, payload)| {
            if let (Payload::Otlp(shard), Payload::Otlp(request)) = (&payload, &batch.payload) {
                shard.reuse_frame_of(request);
            }
            let owner = ring.members().get(index).map_or(me, String::as_str);
            let context = batch.context.clone();
            (owner, Batch { context, payload })
        });
        Ok(shards.collect())
    }

    async fn store(&self, mut batch: Batch) -> Result<AcceptedBatch, Refusal> {
        batch.context.takeover = self.cluster.receiver_takeover(&self.component);
        batch.context.is_sharded = self.format.is_routed(batch.signal());
        self.cluster
            .workload()
            .add(self.format.size(&batch.payload));

        let is_ordered = self.format.is_ordered(batch.signal());
        let tenure = (batch.signal() == Signal::Metrics).then(|| self.cluster.tenure());
        let consumer: &dyn Consumer = if self.is_cut_off(&batch) {
            &*self.minority_guard
        } else {
            &self.consumer
        };
        let result = match tenure.filter(|tenure| !tenure.moves().is_empty()) {
            Some(tenure) => Box::pin(self.store_by_tenure(consumer, batch, &tenure)).await,
            None => self.intake.submit(consumer, batch).await,
        };

        if is_ordered {
            self.cluster.report_wal_full(
                result
                    .as_ref()
                    .is_err_and(|refusal| refusal.has_cause(RefusalCause::WalFull)),
            );
        }
        result
    }

    /// Stores data that has no owner. Metrics wait for the backlogs of their previous owners, if they
    /// had any.
    async fn store_unrouted(
        &self,
        mut batch: Batch,
        owners: &OwnershipSnapshot,
    ) -> Result<AcceptedBatch, Refusal> {
        if batch.signal() == Signal::Metrics {
            let tenure = self.cluster.tenure();
            let last_routed = tenure.moves().iter().find(|it| match &it.previous {
                Some((ring, _)) => self.metrics_decision(ring) == Some(true),
                // This node's own arrival may have ended the routing.
                None => self.has_unmet_need(owners),
            });
            batch.context.owned_since = last_routed.map_or(0, |key_move| key_move.epoch);
        }
        self.intake.submit(&self.unrouted_consumer, batch).await
    }

    /// Whether some member's configuration needs the routing of metrics, although it is off.
    fn has_unmet_need(&self, owners: &OwnershipSnapshot) -> bool {
        owners.ring().and_then(|ring| self.metrics_decision(ring)) == Some(false)
            || self.route_state(owners, Signal::Metrics) == DefaultRoute::Unsupported
    }

    fn is_cut_off(&self, batch: &Batch) -> bool {
        batch.signal() == Signal::Metrics && self.cluster.is_cut_off()
    }

    /// Stores series that have moved here separately, so that the others need not wait with them.
    async fn store_by_tenure(
        &self,
        consumer: &dyn Consumer,
        batch: Batch,
        tenure: &KeyTenure,
    ) -> Result<AcceptedBatch, Refusal> {
        let mut parts = Vec::new();
        let mut unmoved = vec![batch.payload];
        for key_move in tenure.moves() {
            for payload in std::mem::take(&mut unmoved) {
                // A receiver that was renamed or added again may have had any key before.
                let previous = key_move.previous.as_ref();
                let Some((ring, me)) = previous.filter(|(ring, _)| self.routed_metrics_in(ring))
                else {
                    parts.push((key_move.epoch, payload));
                    continue;
                };
                let context = SplitContext {
                    local: *me,
                    ..SplitContext::of_receiver(ring, &batch.context.tenant, &self.component)
                };
                for (owner, part) in self.format.split(&payload, context)? {
                    if owner == *me {
                        unmoved.push(part);
                    } else {
                        parts.push((key_move.epoch, part));
                    }
                }
            }
        }
        parts.extend(unmoved.into_iter().map(|payload| (0, payload)));

        let commits = parts.into_iter().map(|(owned_since, payload)| {
            let context = BatchContext {
                owned_since,
                ..batch.context.clone()
            };
            self.intake.submit(consumer, Batch { context, payload })
        });
        AcceptedBatch::combine(join_all(commits).await)
    }

    /// Forwards a shard to its owner or, if that is unreachable or the ring is changing, to its owners
    /// in the next ring.
    async fn forward(
        &self,
        owner: &str,
        shard: Batch,
        fingerprint: u64,
        lease: OwnershipLease,
    ) -> Result<AcceptedBatch, Refusal> {
        let mut owners = self.cluster.owners();
        owners.mark_unchanged();
        let failure = match self.send(owner, &shard, fingerprint).await {
            Ok(accepted) => return Ok(accepted),
            Err(failure) => failure,
        };
        let is_outdated = |refusal: &Refusal| {
            refusal.has_cause(RefusalCause::RingChanged)
                || refusal.has_cause(RefusalCause::NoPeerHandler)
                    && owners.has_changed().unwrap_or_default()
        };

        let reason: &str = match &failure {
            PeerError::Unreachable(reason) => reason,
            PeerError::Refused(refusal) if is_outdated(refusal) => &refusal.message,
            PeerError::Refused(_) => return self.handle_failure(owner, shard, failure).await,
        };

        drop(lease);
        let _ = timeout(RING_CHANGE_WAIT, owners.changed()).await;
        tracing::debug!(component = %self.component, owner, "rerouting a shard: {reason}");
        let (current, _lease) = self.owners_for(&shard).await?;
        if !self.is_routing(&current, shard.signal()) {
            return self.store_unrouted(shard, &current).await;
        }
        let Some((me, ring)) = current.shared() else {
            return self.store(shard).await;
        };

        // The keys of a failed member are spread over all others.
        let failure = &failure;
        let fingerprint = current.fingerprint();
        let shards = self.split(&shard, ring, me)?.into_iter();
        let tasks = shards.map(|(successor, shard)| async move {
            if successor == me {
                return self.store(shard).await;
            }
            if successor == owner && matches!(failure, PeerError::Unreachable(_)) {
                return self.handle_failure(owner, shard, failure.clone()).await;
            }
            match self.send(successor, &shard, fingerprint).await {
                Ok(accepted) => Ok(accepted),
                Err(failure) => self.handle_failure(successor, shard, failure).await,
            }
        });
        AcceptedBatch::combine(join_all(tasks).await)
    }

    /// Stores a shard that `owner` did not accept on this node, or refuses the client.
    ///
    /// Storing it keeps one full disk from blocking every request. Ordered data is stored only if
    /// the owner runs another configuration, in which the component is missing or not clustered.
    async fn handle_failure(
        &self,
        owner: &str,
        shard: Batch,
        failure: PeerError,
    ) -> Result<AcceptedBatch, Refusal> {
        let refusal = match failure {
            PeerError::Refused(refusal) if !refusal.is_retryable() => refusal,
            _ if self.is_cut_off(&shard) => minority_refusal(),
            PeerError::Refused(refusal) => refusal,
            PeerError::Unreachable(reason) => {
                let message = format!("cluster node {owner} is unreachable: {reason}");
                Refusal::unavailable("owner", message)
            }
        };

        let items = shard.items();
        let lacks_component = refusal.has_cause(RefusalCause::NoPeerHandler)
            || refusal.has_cause(RefusalCause::OtherConfiguration);
        let may_fail_over = !self.format.is_ordered(shard.signal())
            || (lacks_component && self.cluster.runs_other_configuration(owner));
        if refusal.is_retryable() && may_fail_over {
            let accepted = self.store(shard).await?;
            self.counters.failovers.inc_by(items);
            return Ok(accepted);
        }

        // Counted here because this node responds to the client.
        let tenant = &shard.context.tenant;
        self.intake.refuse(shard.signal(), tenant, &refusal, items);
        Err(refusal)
    }

    async fn send(
        &self,
        member: &str,
        batch: &Batch,
        ring: u64,
    ) -> Result<AcceptedBatch, PeerError> {
        let (signal, body) = self
            .format
            .encode(&batch.payload)
            .map_err(PeerError::Refused)?;
        let otlp = match &batch.payload {
            Payload::Otlp(otlp) if otlp.frame().codec == Codec::Identity => Some(otlp.clone()),
            _ => None,
        };
        let request = PeerRequest {
            component: self.component.to_string(),
            signal,
            tenant: batch.context.tenant.clone(),
            metadata: batch.context.metadata.clone(),
            client: batch.context.client,
            ring: (signal == Signal::Metrics).then_some(ring),
            otlp,
            revision: None,
            body,
        };
        let PeerAck { rejected, message } = self.cluster.send(member, request).await?;
        self.counters.forwarded.inc_by(batch.items());
        Ok(AcceptedBatch::new(rejected, message))
    }

    /// Validates a shard from a peer.
    async fn read_peer_shard(
        &self,
        request: PeerRequest,
        reservation: Option<Arc<MemoryReservation>>,
    ) -> Result<Batch, Refusal> {
        let signal = request.signal;
        if !self.signals.contains(&signal) {
            let message = format!(
                "this node does not accept {signal}; the cluster nodes run different configurations"
            );
            return Err(Refusal::caused_by(
                RefusalCause::OtherConfiguration,
                message,
            ));
        }

        if let Some(ring) = request.ring
            && !self.cluster.wait_for_handover_to(ring).await
        {
            let message = "the ring has changed since the request was routed";
            return Err(Refusal::caused_by(RefusalCause::RingChanged, message));
        }

        // The peer has validated the request, so a failure here is not the client's fault.
        let payload = match request.otlp {
            Some(otlp) => {
                // The WAL copies a buffer that has another user.
                drop(request.body);
                validate_shard(otlp, |body| self.format.decode(signal, body)).await
            }
            None => self.format.decode(signal, request.body),
        };
        let payload = payload.map_err(|error| Refusal::unavailable("peer", error.to_string()))?;

        let context = BatchContext {
            tenant: request.tenant,
            metadata: request.metadata,
            client: request.client,
            reservation,
            ..BatchContext::default()
        };
        Ok(Batch { context, payload })
    }

    /// Stores a shard from a peer. It is never forwarded again, even if this node's ring differs.
    async fn store_peer_shard(&self, shard: Batch) -> Result<PeerAck, Refusal> {
        let AcceptedBatch {
            rejected, message, ..
        } = self.store(shard).await?;
        Ok(PeerAck { rejected, message })
    }
}

/// Private, so that a router cannot be registered without announcing its routing key.
struct ShardHandler(ShardRouter);

impl PeerHandler for ShardHandler {
    fn handle(
        &self,
        request: PeerRequest,
        reservation: Option<Arc<MemoryReservation>>,
    ) -> PeerFuture<'_> {
        Box::pin(async move {
            let shard = self.0.read_peer_shard(request, reservation).await?;
            self.0.store_peer_shard(shard).await
        })
    }

    fn handle_batched(
        &self,
        request: PeerRequest,
        reservation: Option<Arc<MemoryReservation>>,
    ) -> PeerFuture<'_> {
        Box::pin(async move {
            let shard = self.0.read_peer_shard(request, reservation).await?;
            // Lets the other shards be validated first, so that the commits follow each other closely
            // enough to share an fsync. It costs a system call and wakes another thread.
            yield_now().await;
            self.0.store_peer_shard(shard).await
        })
    }
}

impl fmt::Debug for ShardRouter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ShardRouter({})", self.component)
    }
}

/// Decompresses and checks a shard from a peer. It keeps the frame in which it arrived.
async fn validate_shard(
    shard: OtlpPayload,
    decode: impl FnOnce(Bytes) -> Result<Payload, ComponentError>,
) -> Result<Payload, ComponentError> {
    let frame = shard.frame();
    let body = if frame.codec == Codec::Identity {
        frame.bytes.clone()
    } else {
        let compressed = shard.clone();
        offload(frame.bytes.len(), move || compressed.bytes()).await??
    };

    let length = body.len() as u64;
    let items = decode(body)?.items();
    if (items, length) != (shard.items(), frame.plain_length) {
        let message = format!(
            "shard has {items} items in {length} bytes, but its sender declared {} in {}",
            shard.items(),
            frame.plain_length
        );
        return Err(message.into());
    }
    Ok(Payload::Otlp(shard))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::OtlpFrame;

    #[tokio::test]
    async fn compressed_shard_is_validated_and_keeps_its_frame() {
        let signal = protos::Signal::Logs;
        let decode = |body: Bytes| -> Result<Payload, ComponentError> {
            let counts = protos::check(signal, &body, &protos::Budget::for_bodies(1 << 20))?;
            Ok(OtlpPayload::shard(signal, counts.items, body).into())
        };
        let one_record = Codec::Gzip.compress(b"\x0a\x04\x12\x02\x12\x00");

        for (bytes, items, plain_length, is_valid) in [
            (one_record.clone(), 1, 6, true),
            (one_record.clone(), 2, 6, false),
            (one_record.clone(), 1, 5, false),
            (one_record.clone(), 1, 7, false),
            (one_record.slice(..12), 1, 6, false),
            (
                Codec::Gzip.compress(b"\x0a\x04\x12\x02\x12\x09"),
                1,
                6,
                false,
            ),
        ] {
            let frame = OtlpFrame {
                codec: Codec::Gzip,
                bytes,
                plain_length,
            };
            let shard = OtlpPayload::shard_from_frame(signal, items, frame.clone());
            let payload = validate_shard(shard, decode).await.ok();
            let kept = payload
                .as_ref()
                .map(|payload| payload.otlp().unwrap().frame());
            assert_eq!(kept, is_valid.then_some(&frame));
        }
    }

    #[test]
    fn retryable_refusal_takes_precedence() {
        let partial = |rejected| {
            let message = Some("invalid".to_owned());
            Ok(AcceptedBatch::new(rejected, message))
        };
        let permanent = || Err(Refusal::invalid("permanent", ""));
        let retryable = || Err(Refusal::unavailable("retryable", ""));
        let reason = |results| AcceptedBatch::combine(results).unwrap_err().reason;
        assert_eq!(
            AcceptedBatch::combine(vec![partial(1), partial(2)])
                .unwrap()
                .rejected,
            3
        );
        assert_eq!(reason(vec![partial(1), permanent()]), "permanent");
        assert_eq!(reason(vec![permanent(), retryable()]), "retryable");
    }
}
