//! Sharing out a component's data in the cluster: each part of a batch goes to the node that owns it, in
//! one hop, and who sent it is answered when all parts are on disks.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use common::meters::counter;
use engine::{
    batch::{Batch, Consumer, Context, Otlp, Payload, Refusal, Reservation},
    cluster::{ClusterNode, NotTaken, Owners, PeerHandler, PeerRequest, TakeFuture, Taken},
    delivery::{Accepted, Intake},
    graph::ComponentContext,
};
use futures::future::join_all;
use prometheus_client::metrics::counter::Counter;
use protos::{Grain, Part, Resource, Signal, Span};
use ring::{Ring, RingKey};
use tokio::{sync::watch, time::timeout};
use xxhash_rust::xxh3::xxh3_64;

/// How long a part whose owner is not reached waits for the cluster to notice, before it is taken here:
/// the client waits meanwhile.
const NEW_VIEW_WAIT: Duration = Duration::from_secs(2);

/// What keeps data together, for each signal.
#[derive(Clone, Copy, Debug)]
pub struct Keys {
    /// Of log records.
    pub logs: Key,
    /// Of data points.
    pub metrics: Key,
    /// Of spans.
    pub traces: Key,
}

/// What is owned as one.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    /// All attributes of the resource.
    #[keyword("resource")]
    Resource,
    /// The attributes `service.name` and `service.namespace` of the resource.
    #[keyword("service")]
    Service,
    /// The trace.
    #[keyword("trace_id")]
    TraceId,
}

impl Keys {
    fn of(self, signal: Signal) -> Key {
        match signal {
            Signal::Logs => self.logs,
            Signal::Metrics => self.metrics,
            Signal::Traces => self.traces,
        }
    }
}

impl Key {
    fn grain(self) -> Grain {
        match self {
            Self::Resource | Self::Service => Grain::Resource,
            Self::TraceId => Grain::Entry,
        }
    }

    /// The key of an encoded resource, or of a span.
    fn of(self, piece: &[u8]) -> RingKey {
        match self {
            Self::Resource => RingKey::from_hash(resource(piece)),
            Self::Service => service(piece),
            Self::TraceId => RingKey::of(Span::new(piece).trace_id()),
        }
    }
}

/// What identifies an encoded resource: the same for the same attributes in any order, for SDKs keep them
/// in maps.
pub fn resource(piece: &[u8]) -> u64 {
    let identity = Resource::new(piece).identity();
    let attributes = protos::Fields::new(identity).filter(|field| field.number == 1);
    let sum = attributes
        .filter_map(|field| field.value.bytes())
        .fold(0_u64, |sum, attribute| sum.wrapping_add(xxh3_64(attribute)));
    xxh3_64(&sum.to_be_bytes())
}

fn service(piece: &[u8]) -> RingKey {
    let resource = Resource::new(piece);
    let text = |key| {
        let value = resource.attribute(key);
        value.and_then(|value| value.as_str()).unwrap_or_default()
    };
    let (namespace, name) = (text("service.namespace"), text("service.name"));
    RingKey::of(format!("{namespace}\0{name}").as_bytes())
}

/// A component's way to itself on all nodes.
#[derive(Clone)]
pub struct Sharing {
    tier: ClusterNode,
    keys: Keys,
    component: Arc<str>,
    intake: Intake,
    /// Who takes what stays on this node.
    to: Arc<dyn Consumer>,
    /// What is taken here.
    signals: Arc<[Signal]>,
    forwarded: Counter,
    taken_for_others: Counter,
}

impl fmt::Debug for Sharing {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Sharing({})", self.component)
    }
}

impl Sharing {
    /// Of the component that stands here: what is its own goes through `intake` to a consumer that takes
    /// these signals. None without a cluster, where everything stays where it comes.
    pub fn new(
        keys: Keys,
        ctx: &ComponentContext,
        intake: Intake,
        to: Arc<dyn Consumer>,
        signals: impl IntoIterator<Item = Signal>,
    ) -> Option<Self> {
        let tier = ctx.services().tier();
        if !tier.is_clustered() {
            return None;
        }
        Some(Self {
            tier: tier.clone(),
            keys,
            component: ctx.id().clone(),
            intake,
            to,
            signals: signals.into_iter().collect(),
            forwarded: counter(
                ctx,
                "corten_cluster_forwarded_items",
                "Items that were handed to the nodes that own them",
            ),
            taken_for_others: counter(
                ctx,
                "corten_cluster_failover_items",
                "Items that were taken here because the node that owns them could not take them",
            ),
        })
    }

    /// Who owns what, now and later.
    pub fn owners(&self) -> watch::Receiver<Arc<Owners>> {
        self.tier.owners()
    }

    /// Items that were taken here because the node that owns them was not reached.
    pub fn taken_for_others(&self) -> u64 {
        self.taken_for_others.get()
    }

    /// Hands what had been taken here to the member that owns it now.
    ///
    /// # Errors
    /// If it is not known to be on that node's disk.
    pub async fn give(&self, member: &str, batch: &Batch) -> Result<(), NotTaken> {
        let whole = Piece::of(batch).map_err(NotTaken::Refused)?;
        let taken = self.tier.send(member, self.parcel(&whole)).await?;
        self.forwarded(&whole, taken);
        Ok(())
    }

    /// Takes a request to the owners of its parts, and returns when all of them are durable.
    pub async fn submit(&self, batch: Batch) -> Result<Accepted, Refusal> {
        let owners = self.tier.owners().borrow().clone();
        let Some((me, ring)) = owners.shared() else {
            return self.take(batch).await;
        };
        let whole = Piece::of(&batch)?;
        let parts = self.split(whole.signal, &whole.body, ring);
        if let [part] = &parts[..]
            && owner_of(part, ring, me) == me
        {
            // In the very frame in which it came.
            return self.take(batch).await;
        }
        let tasks = parts.into_iter().map(|part| {
            let owner = owner_of(&part, ring, me);
            let piece = whole.with(part);
            async move {
                match owner == me {
                    true => self.take(piece.into_batch()).await,
                    false => self.hand_over(owner, piece).await,
                }
            }
        });
        sum(join_all(tasks).await)
    }

    fn split(&self, signal: Signal, body: &Bytes, ring: &Ring) -> Vec<Part> {
        let key = self.keys.of(signal);
        let mut costs = Vec::new();
        let parts = protos::split(signal, body, key.grain(), |piece| {
            let place = key.of(piece);
            // There are many traces, and none is heavy.
            if key != Key::TraceId {
                costs.push((place, piece.len() as u64));
            }
            ring.owner_index(place).unwrap_or_default() as u64
        });
        self.tier.workload().weigh(costs);
        parts
    }

    async fn take(&self, batch: Batch) -> Result<Accepted, Refusal> {
        let bytes = batch.payload.otlp()?.frame().plain_length;
        self.tier.workload().add(bytes);
        self.intake.submit(&*self.to, batch).await
    }

    /// Hands a part to its owner. If that is not reached, it goes to who owns it under the next view
    /// of the cluster, and is taken here if nobody does: what is asked for is that it is durable.
    async fn hand_over(&self, owner: &str, piece: Piece) -> Result<Accepted, Refusal> {
        let mut owners = self.tier.owners();
        owners.mark_unchanged();
        let first = self.tier.send(owner, self.parcel(&piece)).await;
        let why = match first {
            Ok(taken) => return Ok(self.forwarded(&piece, taken)),
            Err(NotTaken::Refused(refusal)) if refusal.is_retryable() => {
                return self.stand_in(piece).await;
            }
            Err(NotTaken::Refused(refusal)) => return Err(self.refused(&piece, refusal)),
            Err(NotTaken::Unreachable(why)) => why,
        };
        let _ = timeout(NEW_VIEW_WAIT, owners.changed()).await;
        tracing::debug!(component = %self.component, owner, "{why}; its part is shared out anew");
        let present = owners.borrow_and_update().clone();
        let Some((me, ring)) = present.shared() else {
            return self.take(piece.into_batch()).await;
        };
        // What a member leaves behind goes to many.
        let parts = self.split(piece.signal, &piece.body, ring).into_iter();
        let tasks = parts.map(|part| {
            let heir = owner_of(&part, ring, me);
            self.pass_on(owner, heir, me, piece.with(part))
        });
        sum(join_all(tasks).await)
    }

    /// Hands a part of what was to go to `owner` to who has it now, once.
    async fn pass_on(
        &self,
        owner: &str,
        heir: &str,
        me: &str,
        piece: Piece,
    ) -> Result<Accepted, Refusal> {
        if heir == me {
            return self.take(piece.into_batch()).await;
        }
        if heir != owner {
            match self.tier.send(heir, self.parcel(&piece)).await {
                Ok(taken) => return Ok(self.forwarded(&piece, taken)),
                Err(NotTaken::Refused(refusal)) if !refusal.is_retryable() => {
                    return Err(self.refused(&piece, refusal));
                }
                Err(_) => {}
            }
        }
        self.stand_in(piece).await
    }

    /// Takes what its owner cannot take now. A client that was sent away instead would come again with
    /// the parts that others have taken, as long as one node has a full disk.
    async fn stand_in(&self, piece: Piece) -> Result<Accepted, Refusal> {
        let items = piece.items;
        let accepted = self.take(piece.into_batch()).await?;
        self.taken_for_others.inc_by(items);
        Ok(accepted)
    }

    /// Counts what an owner has refused, for it is this node that tells the client.
    fn refused(&self, piece: &Piece, refusal: Refusal) -> Refusal {
        let tenant = &piece.context.tenant;
        self.intake
            .refused(piece.signal, tenant, refusal.reason, piece.items);
        refusal
    }

    fn parcel(&self, piece: &Piece) -> PeerRequest {
        PeerRequest {
            component: self.component.to_string(),
            signal: piece.signal,
            tenant: piece.context.tenant.clone(),
            metadata: piece.context.metadata.clone(),
            client: piece.context.client,
            body: piece.body.clone(),
        }
    }

    fn forwarded(&self, piece: &Piece, taken: Taken) -> Accepted {
        self.forwarded.inc_by(piece.items);
        Accepted {
            rejected: taken.rejected,
            message: taken.message,
        }
    }

    /// Takes what a peer hands over. It goes no further: who sent it saw another view, and that ends
    /// with the next request.
    async fn receive(
        &self,
        parcel: PeerRequest,
        reservation: Option<Arc<Reservation>>,
    ) -> Result<Taken, Refusal> {
        let signal = parcel.signal;
        if !self.signals.contains(&signal) {
            let message = format!("{signal} are not taken here: the nodes' configurations differ");
            return Err(Refusal::unavailable("no_consumer", message));
        }
        // Its sender has checked it: what does not pass here is a fault between nodes and no client's.
        let budget = protos::Budget::for_bodies(parcel.body.len() as u64);
        let counts = protos::check(signal, &parcel.body, &budget);
        let counts = counts.map_err(|error| Refusal::unavailable("peer", error.to_string()))?;
        let piece = Piece {
            context: Context {
                tenant: parcel.tenant,
                metadata: parcel.metadata,
                client: parcel.client,
                reservation,
                ..Context::default()
            },
            signal,
            items: counts.items,
            body: parcel.body,
        };
        let accepted = self.take(piece.into_batch()).await?;
        Ok(Taken {
            rejected: accepted.rejected,
            message: accepted.message,
        })
    }
}

impl PeerHandler for Sharing {
    fn take(&self, parcel: PeerRequest, reservation: Option<Arc<Reservation>>) -> TakeFuture<'_> {
        Box::pin(self.receive(parcel, reservation))
    }
}

/// The member that owns a part of a request split by a ring; this node, where there is none.
fn owner_of<'r>(part: &Part, ring: &'r Ring, me: &'r str) -> &'r str {
    let owner = ring.members().get(part.bucket as usize);
    owner.map_or(me, String::as_str)
}

/// What a client hears of a request, of what is heard of its parts.
fn sum(parts: Vec<Result<Accepted, Refusal>>) -> Result<Accepted, Refusal> {
    parts
        .into_iter()
        .try_fold(Accepted::default(), |sum, part| {
            let part = part?;
            Ok(Accepted {
                rejected: sum.rejected + part.rejected,
                message: sum.message.or(part.message),
            })
        })
}

/// A part of a request.
#[derive(Clone, Debug)]
struct Piece {
    context: Context,
    signal: Signal,
    items: u64,
    body: Bytes,
}

impl Piece {
    /// All of a batch.
    fn of(batch: &Batch) -> Result<Self, Refusal> {
        let otlp = batch.payload.otlp()?;
        let body = otlp.bytes();
        Ok(Self {
            context: batch.context.clone(),
            signal: otlp.signal(),
            items: otlp.items(),
            body: body.map_err(|error| Refusal::invalid("malformed", error.to_string()))?,
        })
    }

    /// A part of it.
    fn with(&self, part: Part) -> Self {
        Self {
            context: self.context.clone(),
            signal: self.signal,
            items: part.items,
            body: part.body,
        }
    }

    fn into_batch(self) -> Batch {
        Batch {
            context: self.context,
            payload: Payload::Otlp(Otlp::plain(self.signal, self.items, self.body)),
        }
    }
}

#[cfg(test)]
mod tests {
    use protos::otlp::{
        ExportTraceServiceRequest, Message,
        common::v1::{AnyValue, KeyValue, any_value},
        resource,
        trace::v1::{ResourceSpans, ScopeSpans, Span},
    };

    use super::*;

    fn attribute(key: &str, value: &str) -> KeyValue {
        KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue {
                value: Some(any_value::Value::StringValue(value.to_owned())),
            }),
            ..KeyValue::default()
        }
    }

    fn spans(attributes: &[(&str, &str)], traces: &[u8]) -> ResourceSpans {
        let attributes = attributes.iter().map(|(key, value)| attribute(key, value));
        let span = |trace: &u8| Span {
            trace_id: vec![*trace; 16],
            span_id: vec![1; 8],
            ..Span::default()
        };
        ResourceSpans {
            resource: Some(resource::v1::Resource {
                attributes: attributes.collect(),
                ..resource::v1::Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans: traces.iter().map(span).collect(),
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }
    }

    #[test]
    fn a_resource_is_the_same_in_any_order_of_its_attributes() {
        let one = spans(&[("a", "1"), ("b", "2")], &[]).encode_to_vec();
        let turned = spans(&[("b", "2"), ("a", "1")], &[]).encode_to_vec();
        let other = spans(&[("a", "2"), ("b", "1")], &[]).encode_to_vec();
        let key = |piece: &[u8]| Key::Resource.of(piece);
        assert_eq!(key(&one), key(&turned));
        assert_ne!(key(&one), key(&other));
        let pod = |name| spans(&[("service.name", "s"), ("pod", name)], &[]).encode_to_vec();
        assert_eq!(Key::Service.of(&pod("a")), Key::Service.of(&pod("b")));
        assert_ne!(Key::Service.of(&pod("a")), Key::Service.of(&one));
    }

    #[test]
    fn a_trace_is_not_split_between_owners() {
        let request = ExportTraceServiceRequest {
            resource_spans: vec![
                spans(&[("a", "1")], &[1, 2, 3, 4, 1]),
                spans(&[("b", "2")], &[3, 1]),
            ],
        };
        let body = Bytes::from(request.encode_to_vec());
        let ring = Ring::new(["a", "b", "c"].map(str::to_owned));
        let key = Key::TraceId;
        let parts = protos::split(Signal::Traces, &body, key.grain(), |piece| {
            ring.owner_index(key.of(piece)).unwrap() as u64
        });
        assert_eq!(parts.iter().map(|part| part.items).sum::<u64>(), 7);
        let mut owners = std::collections::BTreeMap::new();
        for part in parts {
            let request = ExportTraceServiceRequest::decode(part.body).unwrap();
            let resources = request.resource_spans.into_iter();
            for span in resources
                .flat_map(|resource| resource.scope_spans)
                .flat_map(|scope| scope.spans)
            {
                let owner = *owners.entry(span.trace_id).or_insert(part.bucket);
                assert_eq!(owner, part.bucket);
            }
        }
    }
}
