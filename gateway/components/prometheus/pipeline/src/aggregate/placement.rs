//! Decides which node aggregates a group, and when this node must wait.

use std::{collections::BTreeMap, sync::Arc};

use aggregate::GroupKey;
use engine::cluster::{ClusterNode, OwnershipLease, OwnershipSnapshot, Ring, RingKey};

use super::Aggregator;

pub(super) fn ring_key(group: GroupKey) -> RingKey {
    RingKey::from_identity(&group.to_le_bytes())
}

pub(super) fn is_in_ring(owners: &OwnershipSnapshot) -> bool {
    match owners.shared() {
        Some((me, ring)) => ring.members().iter().any(|member| member == me),
        None => owners.has(ring_key(0)),
    }
}

/// The ring under which one step of a worker runs.
#[derive(Clone, Default)]
pub(super) struct Placement {
    owners: Option<Arc<OwnershipSnapshot>>,
}

impl Placement {
    /// This node's name and the ring, or `None` if all input stays here.
    pub(super) fn shared_ring(&self) -> Option<(&str, &Ring)> {
        self.owners.as_ref()?.shared()
    }

    pub(super) fn fingerprint(&self) -> u64 {
        self.owners
            .as_ref()
            .map_or(0, |owners| owners.fingerprint())
    }

    /// Selects this node's groups, by their [`ClusterNode::owned_since`].
    pub(super) fn batch_owned(
        &self,
        cluster: &ClusterNode,
        groups: Vec<GroupKey>,
    ) -> BTreeMap<u64, Vec<GroupKey>> {
        let Some(owners) = &self.owners else {
            return BTreeMap::from([(0, groups)]);
        };

        let mut batches = BTreeMap::<_, Vec<_>>::new();
        for group in groups {
            let key = ring_key(group);
            if owners.has(key) {
                batches
                    .entry(cluster.owned_since(key))
                    .or_default()
                    .push(group);
            }
        }
        batches
    }
}

impl Aggregator {
    /// Returns `None` while input must stay in the WAL: state is moving, or this node has no quorum
    /// or is paused. The lease makes the next owners deliver their outputs after those of this step.
    pub(super) fn placement(&self) -> Option<(Placement, OwnershipLease)> {
        let Some(transfer) = &self.component.transfer else {
            return Some(Default::default());
        };
        let services = self.component.ctx.services();
        let updates = services.cluster().owners();
        let (owners, lease) = {
            let current = updates.borrow();
            (current.clone(), current.lease())
        };

        let status = services.cluster().status()?;
        let has_members = owners.shared().is_some() || owners.has(ring_key(0));
        let is_ready = if has_members {
            status.admitted && services.cluster().has_majority() && transfer.is_settled()
        } else {
            // The last node to stop saves its input. It owns no group, so it emits nothing.
            services.shutdown().is_draining()
        };
        let is_current = Arc::ptr_eq(&owners, &updates.borrow());
        let owners = Some(owners);
        (is_ready && is_current && !self.is_paused()).then_some((Placement { owners }, lease))
    }

    /// Must precede emitting outputs, which supersedes the groups of all nodes outside the ring.
    pub(super) fn record_aggregation(&self, placement: &Placement) {
        if placement.owners.as_deref().is_some_and(is_in_ring) {
            let members = placement.shared_ring().map(|(_, ring)| ring.members());
            self.presence
                .record_aggregation(members.unwrap_or_default(), self.presence.now());
        }
    }

    /// Since when no other node can have counted the series of a group that this node lacks.
    pub(super) fn sole_owner_since(&self) -> i64 {
        if self.component.transfer.is_none() {
            return 0;
        }
        let takeover = self.component.ctx.services().cluster().last_takeover();
        (takeover.time / 1_000_000)
            .cast_signed()
            .max(self.presence.superseded_at())
    }
}
