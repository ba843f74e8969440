//! Which part of a component's work is this node's: all of it, or in a cluster its share; and what it
//! leaves to the node whose a part is from now on.

mod handoff;
mod router;

use std::{sync::Arc, time::Duration};

use engine::{
    cluster::{Claim, ClusterNode, Owners, PeerRequest, RingKey, Workload},
    graph::{ComponentContext, Health},
};
pub use handoff::{HandoffInbox, Handoffs, Letter, parcel};
pub use router::{ShardFormat, ShardRouter};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// How long a legacy is offered to a node that does not take it yet: a node that has just started may
/// not have the component for a moment. It is less than a node takes to leave the cluster and end.
const OFFER_LIMIT: Duration = Duration::from_secs(5);

/// How often it is offered.
const OFFER_INTERVAL: Duration = Duration::from_millis(500);

/// Whether the work is shared out in the cluster. A node that is in none does all of it.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Clustering {
    /// Whether it is.
    #[attr]
    pub enabled: bool,
}

/// A component's share of its work. Without clustering it is all of it, and never changes.
pub struct Share {
    component: Arc<str>,
    clustered: Option<(ClusterNode, watch::Receiver<Arc<Owners>>)>,
}

/// What became of a legacy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Left {
    /// There is nothing to leave, or nobody to leave it to.
    Nothing,
    /// The heir has it.
    Taken,
    /// The heir did not take it in time.
    Lost,
}

impl Share {
    pub fn new(ctx: &ComponentContext, clustering: Option<&Clustering>) -> Self {
        let (tier, component) = (ctx.services().tier(), ctx.id().clone());
        let is_clustered = clustering.is_some_and(|clustering| clustering.enabled);
        Self {
            component,
            clustered: is_clustered.then(|| (tier.clone(), tier.owners())),
        }
    }

    /// Where what the parts cost is counted, so that heavy ones can be given to nodes that do less.
    pub fn workload(&self) -> Workload {
        let tier = self.clustered.as_ref().map(|(tier, _)| tier);
        tier.map_or_else(Workload::default, |tier| tier.workload().clone())
    }

    /// Leaves what is known of a part to the node whose it is now.
    pub fn leave<L>(&self, key: RingKey, legacy: L) -> impl Future<Output = Left> + use<L>
    where
        L: Future<Output = Option<PeerRequest>>,
    {
        let tier = self.clustered.as_ref().map(|(tier, _)| tier.clone());
        let heir = tier.zip(self.other(key));
        async move {
            let Some((tier, heir)) = heir else {
                return Left::Nothing;
            };
            let Some(parcel) = legacy.await else {
                return Left::Nothing;
            };
            let offer = async {
                while tier.send(&heir, parcel.clone()).await.is_err() {
                    sleep(OFFER_INTERVAL).await;
                }
            };
            match timeout(OFFER_LIMIT, offer).await {
                Ok(()) => Left::Taken,
                Err(_) => Left::Lost,
            }
        }
    }

    /// What the places of targets in their interval depend on beside the targets: in a cluster they
    /// are the same on each node, so that a target that moves is asked when it would have been.
    pub fn seed(&self) -> Vec<u8> {
        match &self.clustered {
            Some((tier, _)) if tier.is_clustered() => tier.cluster().as_bytes().to_vec(),
            _ => hostname::get().unwrap_or_default().into_encoded_bytes(),
        }
    }

    /// Whether there are other nodes that may have had a part of it.
    pub fn has_others(&self) -> bool {
        let owners = self.clustered.as_ref().map(|(_, owners)| owners.borrow());
        owners.is_some_and(|owners| owners.shared().is_some())
    }

    /// The other node whose a part is; none if it is this one's.
    pub fn other(&self, key: RingKey) -> Option<String> {
        let (_, owners) = self.clustered.as_ref()?;
        let owners = owners.borrow();
        let (me, ring) = owners.shared()?;
        ring.owner(key)
            .filter(|owner| *owner != me)
            .map(str::to_owned)
    }

    /// Whether another node works on a part.
    pub fn is_with_others(&self, key: RingKey) -> bool {
        let other = self.other(key);
        let works = |other: String| {
            let (tier, _) = self.clustered.as_ref()?;
            Some(tier.works_on(&other, &self.component))
        };
        other.and_then(works).unwrap_or_default()
    }

    /// Says for each part whether it is in the share, and tells the others.
    pub async fn take(&mut self, keys: &[RingKey]) -> Vec<bool> {
        let Some((tier, owners)) = &mut self.clustered else {
            return vec![true; keys.len()];
        };
        let owners = owners.borrow_and_update().clone();
        let owned: Vec<bool> = keys.iter().map(|key| owners.has(*key)).collect();
        let mine = keys.iter().zip(&owned).filter(|(_, is_mine)| **is_mine);
        let mine = Claim::of(mine.map(|(key, _)| *key));
        let all = Claim::of(keys.iter().copied());
        tier.claim(&self.component, mine, all).await;
        owned
    }

    /// Waits until the share may be another one.
    pub async fn changed(&mut self) {
        if let Some((_, owners)) = &mut self.clustered
            && owners.changed().await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    /// Does work that only one node of a cluster may do, over and over, if it is this one's. Meanwhile the others
    /// report that another one does it.
    ///
    /// # Errors
    /// If the work ends with one.
    pub async fn alone<W>(
        ctx: &ComponentContext,
        elsewhere: &str,
        stop: &CancellationToken,
        work: impl Fn() -> W,
    ) -> Result<(), String>
    where
        W: Future<Output = Result<(), String>>,
    {
        let mut share = Self::new(ctx, Some(&Clustering { enabled: true }));
        let key = RingKey::of(ctx.id().as_bytes());
        let result = loop {
            if !share.take(&[key]).await.contains(&true) {
                ctx.report(Health::healthy(elsewhere));
                tokio::select! {
                    () = stop.cancelled() => break Ok(()),
                    () = share.changed() => continue,
                }
            }
            tokio::select! {
                () = stop.cancelled() => break Ok(()),
                () = share.changed() => {}
                ended = work() => break ended,
            }
        };
        share.give_back().await;
        result
    }

    /// Tells the others that nothing is in it any more.
    pub async fn give_back(&self) {
        if let Some((tier, _)) = &self.clustered {
            tier.withdraw(&self.component).await;
        }
    }
}
