//! Shards a component's work across the cluster, and hands state off when an item changes owner.

mod handoff;

use std::{sync::Arc, time::Duration};

pub use engine::ingest::{ShardFormat, ShardRouter, SplitContext};
use engine::{
    cluster::{
        ClusterNode, Feature, KeyChecksum, OwnershipLease, OwnershipSnapshot, RingKey, Workload,
        ZoneId,
    },
    graph::{ComponentContext, ComponentError, Health},
};
pub use handoff::{Handoff, Handoffs, ItemHandoff};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// How long a handoff is retried. A node that has just started may not run the component yet. This
/// is shorter than a graceful shutdown.
const HANDOFF_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay between handoff attempts.
const HANDOFF_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Distributes the component's work across the nodes of the cluster. Has no effect without
/// `--cluster.enabled`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct ClusteringBlock {
    /// Whether to distribute the work across the cluster.
    #[attr]
    pub enabled: bool,
}

/// This node's shard of a component's work. Without clustering it covers everything and never
/// changes.
pub struct LocalShard {
    component: Arc<str>,
    clustered: Option<(ClusterNode, watch::Receiver<Arc<OwnershipSnapshot>>)>,
}

/// What determines an item's place on a ring.
#[derive(Clone, Copy, Debug)]
pub struct ItemKeys {
    pub key: RingKey,
    /// Applies while a member lacks [`Feature::UrlKeys`].
    pub fallback: RingKey,
    pub zone: Option<ZoneId>,
}

/// An item's place on the current ring.
#[derive(Clone, Copy, Debug)]
pub struct AssignedKey {
    /// Includes the item's zone while zones apply.
    pub key: RingKey,
    /// Whether this node owns the item.
    pub is_owned: bool,
}

/// The outcome of a handoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoffOutcome {
    /// There was no state to hand off, or no other owner.
    Nothing,
    /// The new owner accepted the state.
    Taken,
    /// The new owner did not accept the state in time.
    Lost,
}

impl LocalShard {
    pub fn new(ctx: &ComponentContext, clustering: Option<&ClusteringBlock>) -> Self {
        let cluster = ctx.services().cluster();
        let component = ctx.id().clone();
        let is_clustered = clustering.is_some_and(|clustering| clustering.enabled);
        Self {
            component,
            clustered: is_clustered.then(|| (cluster.clone(), cluster.owners())),
        }
    }

    /// Records the cost of items, so that heavy ones can be pinned to less loaded nodes.
    pub fn workload(&self) -> Workload {
        let cluster = self.clustered.as_ref().map(|(cluster, _)| cluster);
        cluster.map_or_else(Workload::default, |cluster| cluster.workload().clone())
    }

    /// Hands an item's state off to its new owner.
    pub fn hand_off<L>(
        &self,
        key: RingKey,
        state: L,
    ) -> impl Future<Output = HandoffOutcome> + use<L>
    where
        L: Future<Output = Option<ItemHandoff>>,
    {
        let cluster = self.clustered.as_ref().map(|(cluster, _)| cluster.clone());
        let successor = cluster.zip(self.other_owner(key));
        let component = self.component.clone();
        async move {
            let Some((cluster, successor)) = successor else {
                return HandoffOutcome::Nothing;
            };
            let Some(state) = state.await else {
                return HandoffOutcome::Nothing;
            };
            let offer = async {
                while cluster
                    .call::<Handoffs>(&successor, &component, state.clone())
                    .await
                    .is_err()
                {
                    sleep(HANDOFF_RETRY_INTERVAL).await;
                }
            };
            match timeout(HANDOFF_TIMEOUT, offer).await {
                Ok(()) => HandoffOutcome::Taken,
                Err(_) => HandoffOutcome::Lost,
            }
        }
    }

    /// The seed for the offsets of targets within the scrape interval. It is the same on all nodes
    /// of a cluster, so a target keeps its schedule when it moves.
    pub fn seed(&self) -> Vec<u8> {
        match &self.clustered {
            Some((cluster, _)) if cluster.is_clustered() => {
                cluster.cluster_name().as_bytes().to_vec()
            }
            _ => hostname::get().unwrap_or_default().into_encoded_bytes(),
        }
    }

    /// Whether other nodes may own some of the items.
    pub fn has_others(&self) -> bool {
        let owners = self.clustered.as_ref().map(|(_, owners)| owners.borrow());
        owners.is_some_and(|owners| owners.shared().is_some())
    }

    /// The owner of an item, unless it is this node.
    pub fn other_owner(&self, key: RingKey) -> Option<String> {
        let (_, owners) = self.clustered.as_ref()?;
        let owners = owners.borrow();
        let (me, ring) = owners.shared()?;
        ring.owner(key)
            .filter(|owner| *owner != me)
            .map(str::to_owned)
    }

    /// Whether another node owns the item and runs this component.
    pub fn is_active_elsewhere(&self, key: RingKey) -> bool {
        let other = self.other_owner(key);
        let works = |other: String| {
            let (cluster, _) = self.clustered.as_ref()?;
            Some(cluster.works_on(&other, &self.component))
        };
        other.and_then(works).unwrap_or_default()
    }

    /// Returns for each key whether this node owns it, and publishes the claim to the cluster.
    pub async fn acquire(&mut self, keys: &[RingKey]) -> Vec<bool> {
        let items: Vec<_> = keys
            .iter()
            .map(|&key| ItemKeys {
                key,
                fallback: key,
                zone: None,
            })
            .collect();
        let (assigned, _) = self.acquire_with_lease(&items).await;
        assigned.into_iter().map(|item| item.is_owned).collect()
    }

    /// Like [`LocalShard::acquire`], for keys that may have a zone. Keys that move to another node are
    /// not worked on there until the lease is dropped, if that node waits for
    /// [`LocalShard::keys_released`].
    pub async fn acquire_with_lease(
        &mut self,
        items: &[ItemKeys],
    ) -> (Vec<AssignedKey>, OwnershipLease) {
        let Some((cluster, owners)) = &mut self.clustered else {
            let assigned = items.iter().map(|item| AssignedKey {
                key: item.key,
                is_owned: true,
            });
            return (assigned.collect(), OwnershipLease::default());
        };
        let (owners, lease) = {
            let owners = owners.borrow_and_update();
            (owners.clone(), owners.lease())
        };
        let is_supported = owners.supports(Feature::UrlKeys);
        let stand_in_keys = cluster.stand_in_keys();
        let stand_in_keys = stand_in_keys.borrow().get(&*self.component).cloned();
        let stand_in_keys = stand_in_keys.unwrap_or_default();
        let assign = |item: &ItemKeys| {
            let key = if is_supported {
                item.key
            } else {
                item.fallback
            };
            let key = owners.key_in_zone(key, item.zone);
            AssignedKey {
                key,
                is_owned: owners.has(key) || stand_in_keys.contains(&key),
            }
        };
        let assigned: Vec<AssignedKey> = items.iter().map(assign).collect();
        let mine = assigned.iter().filter(|item| item.is_owned);
        let mine = KeyChecksum::from_keys(mine.map(|item| item.key));
        let all = KeyChecksum::from_keys(assigned.iter().map(|item| item.key));
        cluster.claim(&self.component, mine, all).await;
        (assigned, lease)
    }

    /// Reports the assigned keys and the zones of all targets, for stand-ins and the status.
    pub fn record_targets(
        &self,
        sharded: impl Iterator<Item = (RingKey, Option<ZoneId>)>,
        host_local: impl Iterator<Item = RingKey>,
    ) {
        if let Some((cluster, _)) = &self.clustered {
            let (sharded, host_local) = (Vec::from_iter(sharded), Vec::from_iter(host_local));
            cluster.record_targets(&self.component, &sharded, &host_local);
        }
    }

    /// Completes when the previous owners of this node's keys have released them, or after a few
    /// seconds.
    pub fn keys_released(&self) -> impl Future<Output = ()> + Send + use<> {
        let cluster = self.clustered.as_ref().map(|(cluster, _)| cluster.clone());
        async move {
            if let Some(cluster) = cluster {
                cluster.agreed_owners().await;
            }
        }
    }

    /// Waits until ownership may have changed.
    pub async fn changed(&mut self) {
        if let Some((_, owners)) = &mut self.clustered
            && owners.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    /// Waits until this node no longer owns `key`.
    async fn wait_until_lost(&mut self, key: RingKey) {
        loop {
            self.changed().await;
            if !self.acquire(&[key]).await.contains(&true) {
                return;
            }
        }
    }

    /// Runs `work` on exactly one node of the cluster, for as long as that node owns it. The
    /// other nodes report `elsewhere` as their health message.
    ///
    /// # Errors
    ///
    /// If `work` fails.
    pub async fn run_on_one_node<W>(
        ctx: &ComponentContext,
        elsewhere: &str,
        stop: &CancellationToken,
        work: impl Fn() -> W,
    ) -> Result<(), ComponentError>
    where
        W: Future<Output = Result<(), ComponentError>>,
    {
        let mut shard = Self::new(ctx, Some(&ClusteringBlock { enabled: true }));
        let key = RingKey::from_identity(ctx.id().as_bytes());
        let result = loop {
            if !shard.acquire(&[key]).await.contains(&true) {
                ctx.report(Health::healthy(elsewhere));
                tokio::select! {
                    () = stop.cancelled() => break Ok(()),
                    () = shard.changed() => continue,
                }
            }
            tokio::select! {
                () = stop.cancelled() => break Ok(()),
                () = shard.wait_until_lost(key) => {}
                ended = work() => break ended,
            }
        };
        shard.release_claim().await;
        result
    }

    /// Withdraws this node's claim on the component's items.
    pub async fn release_claim(&self) {
        if let Some((cluster, _)) = &self.clustered {
            cluster.withdraw(&self.component).await;
        }
    }
}
