//! Moves a component's keyed state to the new owners of its keys.
//!
//! Once the members have agreed on a ring, each node does two things independently:
//!
//! - It [exports](export) the state of the keys that it does not own.
//! - It polls the other members until they have finished their exports. Until then, input for the
//!   keys that moved to this node [waits](arrival).
//!
//! All waits are bounded, so state can arrive late or not at all.

mod arrival;
mod export;
mod import;
mod message;

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use prometheus_client::metrics::{counter::Counter, family::Family};
use ring::RingKey;

pub use self::export::{StateExport, TransferError};
use self::{arrival::ArrivalGate, export::ExportProgress, import::ChunkImporter};
pub(super) use self::{import::TransferHandler, message::TransferRequest};
use super::{ClusterNode, HandlerGuard, OwnershipSnapshot};
use crate::{
    batch::{Refusal, RequestMetadata, Tenant},
    boxed,
    telemetry::MetricsRegistry,
};

/// The delay before a request to another member is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Component state that belongs to ring keys.
pub trait KeyedState: Send + Sync + 'static {
    /// Processes queued input, then sends and deletes the state of keys that have a new owner. The
    /// new owners wait until this returns. Calls never overlap.
    fn export(&self, export: StateExport) -> BoxFuture<'_, ()>;

    /// Merges a chunk, and returns once it is as durable as the component's own state.
    ///
    /// Retries of one chunk are imported once. After a crash or a partition, another chunk can hold
    /// a second version of a key, and the newer version must win.
    ///
    /// # Errors
    /// If the chunk was not stored. The sender retries it.
    fn import(&self, chunk: StateChunk) -> BoxFuture<'_, Result<(), Refusal>>;
}

/// Part of one tenant's state.
#[derive(Clone, Debug)]
pub struct StateChunk {
    /// The tenant that the state belongs to.
    pub tenant: Tenant,
    /// The client headers, if the state is data that has yet to be forwarded.
    pub metadata: RequestMetadata,
    /// The revision of that data, or of the input that the state was learned from.
    pub revision: Option<crate::batch::PeerRevision>,
    /// The state, in a format defined by the component.
    pub body: Bytes,
}

impl StateChunk {
    /// The size at which a component should start a new chunk.
    pub const BYTES: usize = 1 << 20;

    /// Creates a chunk without client headers.
    pub fn new(tenant: Tenant, body: Bytes) -> Self {
        Self {
            tenant,
            metadata: RequestMetadata::default(),
            revision: None,
            body,
        }
    }
}

/// Connects a component's state to its instances on the other nodes. Cheap to clone.
#[derive(Clone)]
pub struct StateTransfer(Option<Arc<ComponentTransfer>>);

struct ComponentTransfer {
    cluster: ClusterNode,
    component: String,
    arrivals: ArrivalGate,
    exports: ExportProgress,
    importer: ChunkImporter,
    handler: OnceLock<HandlerGuard>,
    needs_batch_keys: AtomicBool,
    sent_bytes: Counter,
    failures: Counter,
}

/// The transfers of a node, by component ID.
#[derive(Clone, Debug, Default)]
pub(super) struct TransferRegistry(Arc<Mutex<HashMap<String, Weak<ComponentTransfer>>>>);

impl StateTransfer {
    /// Returns a component's transfer, which its instances share during a reload.
    pub fn new(cluster: &ClusterNode, metrics: &MetricsRegistry, component: &str) -> Self {
        if !cluster.is_clustered() {
            return Self(None);
        }

        let mut transfers = cluster.transfers.0.lock();
        transfers.retain(|_, transfer| transfer.strong_count() > 0);
        if let Some(transfer) = transfers.get(component).and_then(Weak::upgrade) {
            return Self(Some(transfer));
        }

        let labels = [("component_id", component.to_owned())];
        let counter = |name, help| {
            let family: Family<[(&'static str, String); 1], Counter> = metrics.family(name, help);
            family.get_or_create(&labels).clone()
        };
        let transfer = Arc::new(ComponentTransfer {
            cluster: cluster.clone(),
            component: component.to_owned(),
            arrivals: ArrivalGate::default(),
            exports: ExportProgress::default(),
            importer: ChunkImporter::default(),
            handler: OnceLock::new(),
            needs_batch_keys: AtomicBool::new(false),
            sent_bytes: counter(
                "corten_cluster_state_sent_bytes",
                "Bytes of component state sent to the new owners of its keys",
            ),
            failures: counter(
                "corten_cluster_state_transfer_failures",
                "Number of times component state could not be sent to a member, or did not arrive \
                 from one in time",
            ),
        });
        transfers.insert(component.to_owned(), Arc::downgrade(&transfer));
        Self(Some(transfer))
    }

    /// Makes sources pass on metrics in batches of [one key](crate::batch::BatchRouting::Key). A
    /// processor cannot compute the keys, because earlier ones may have changed the attributes.
    #[must_use]
    pub fn with_batch_keys(self) -> Self {
        if let Some(transfer) = &self.0 {
            transfer.needs_batch_keys.store(true, Ordering::Relaxed);
        }
        self
    }

    /// Exports and imports `state` until this future is dropped.
    #[boxed]
    pub async fn run(&self, state: Arc<dyn KeyedState>) {
        let Some(transfer) = &self.0 else {
            return std::future::pending().await;
        };

        transfer.importer.set_state(&state);
        transfer.handler.get_or_init(|| {
            let handler = Arc::new(TransferHandler(Arc::downgrade(transfer)));
            transfer.cluster.serve(&transfer.component, handler)
        });

        tokio::join!(transfer.run_exports(&*state), transfer.track_arrivals());
    }

    /// Whether input for a key can be processed: the key did not move, or the wait for its state is
    /// over.
    pub fn has_arrived(&self, key: RingKey) -> bool {
        let transfer = self.0.as_ref();
        transfer.is_none_or(|transfer| transfer.has_arrived(key))
    }

    /// Waits briefly until a key's state has arrived. The caller may hold an ownership lease.
    ///
    /// # Errors
    /// A retryable refusal, if the state is still moving.
    pub async fn admit(&self, key: RingKey) -> Result<(), Refusal> {
        match &self.0 {
            // Boxed, because this rare wait would enlarge the future of every request.
            Some(transfer) if !transfer.has_arrived(key) => Box::pin(transfer.admit(key)).await,
            _ => Ok(()),
        }
    }

    /// Whether no more state is expected under the current ring.
    pub fn is_settled(&self) -> bool {
        self.0.as_ref().is_none_or(|transfer| transfer.is_settled())
    }

    /// Waits until [`StateTransfer::is_settled`]. The caller must not hold an ownership lease.
    pub async fn settled(&self) {
        if let Some(transfer) = &self.0 {
            transfer.settled().await;
        }
    }

    /// Requests another export, because this node may have stored state for other members' keys.
    pub fn export_again(&self) {
        if let Some(transfer) = &self.0 {
            transfer.exports.request();
        }
    }
}

impl fmt::Debug for StateTransfer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("StateTransfer")
    }
}

impl ComponentTransfer {
    fn current_owners(&self) -> Arc<OwnershipSnapshot> {
        self.cluster.owners().borrow().clone()
    }

    async fn wait_for_ring_change(&self, known: &Arc<OwnershipSnapshot>) {
        let mut owners = self.cluster.owners();
        // The channel's sender lives as long as the node.
        let _ = owners.wait_for(|latest| !Arc::ptr_eq(latest, known)).await;
    }
}

impl ClusterNode {
    /// Whether a component has called [`StateTransfer::with_batch_keys`].
    pub fn needs_batch_keys(&self) -> bool {
        self.transfers
            .0
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .any(|transfer| transfer.needs_batch_keys.load(Ordering::Relaxed))
    }
}

impl TransferRegistry {
    /// Exports the state of all components, after this node has left the ring.
    pub(super) async fn export_all(&self) {
        let transfers: Vec<_> = self.0.lock().values().filter_map(Weak::upgrade).collect();
        join_all(transfers.iter().map(|transfer| transfer.finish_exports())).await;
    }
}

fn owner_of(owners: &OwnershipSnapshot, key: RingKey) -> Option<&str> {
    owners.ring()?.owner(key)
}

/// The owner of a key, unless that is this node.
fn other_owner_of(owners: &OwnershipSnapshot, key: RingKey) -> Option<&str> {
    let (me, _) = owners.shared()?;
    owner_of(owners, key).filter(|owner| *owner != me)
}

fn is_in_ring(owners: &OwnershipSnapshot, member: &str) -> bool {
    let ring = owners.ring();
    ring.is_some_and(|ring| ring.members().iter().any(|name| name == member))
}
