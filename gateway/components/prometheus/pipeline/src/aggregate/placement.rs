//! Decides which node aggregates a group, and when this node must wait.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use aggregate::GroupKey;
use engine::{
    cluster::{ClusterNode, OwnershipLease, OwnershipSnapshot, Ring, RingKey},
    graph::Health,
};

use super::Aggregator;

pub(super) fn ring_key(group: GroupKey) -> RingKey {
    RingKey::of(&group.to_le_bytes())
}

/// The ring under which one step of a worker runs.
#[derive(Default)]
pub(super) struct Placement {
    owners: Option<Arc<OwnershipSnapshot>>,
    /// Makes the next owners deliver their outputs after those of this step.
    _lease: OwnershipLease,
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

    /// Selects this node's groups, by their [`ClusterNode::owned_since`]. There is always a batch,
    /// so that a node without groups still commits their removal.
    pub(super) fn batch_owned(
        &self,
        cluster: &ClusterNode,
        groups: Vec<GroupKey>,
    ) -> BTreeMap<u64, Vec<GroupKey>> {
        let Some(owners) = &self.owners else {
            return BTreeMap::from([(0, groups)]);
        };

        let mut batches = BTreeMap::from([(0, Vec::new())]);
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
    /// Returns `None` while input must stay in the WAL: state is moving, or this node has no quorum.
    pub(super) fn placement(&self) -> Option<Placement> {
        let Some(transfer) = &self.component.transfer else {
            return Some(Placement::default());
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
            status.admitted && !status.minority && transfer.is_settled()
        } else {
            // The last node to stop saves its input. It owns no group, so it emits nothing.
            services.shutdown().is_draining()
        };
        let is_current = Arc::ptr_eq(&owners, &updates.borrow());
        (is_ready && is_current).then_some(Placement {
            owners: Some(owners),
            _lease: lease,
        })
    }

    /// Writes the heartbeat, unless other nodes may be emitting this node's groups.
    pub(super) fn record_presence(&self) {
        let ctx = &self.component.ctx;
        let cluster = ctx.services().cluster();
        let Some(status) = cluster.status() else {
            return;
        };
        ctx.report(if status.minority {
            Health::unhealthy("this node has no quorum; matched series wait in the WAL")
        } else {
            Health::healthy("aggregating across the cluster")
        });

        let owners = cluster.owners().borrow().clone();
        let is_member = match owners.shared() {
            Some((me, ring)) => ring.members().iter().any(|member| member == me),
            None => owners.has(ring_key(0)),
        };
        // In an even split, neither half has a quorum.
        if is_member && status.missing.len() <= status.peers.len() {
            self.continuity
                .record_heartbeat(owners.shared().is_some() || !status.missing.is_empty());
        }

        // After a complete handoff, the remaining input is valid however late it is forwarded.
        let has_handed_off =
            !is_member && self.was_member.load(Ordering::Relaxed) && self.stores.are_empty();
        self.was_member.fetch_or(is_member, Ordering::Relaxed);
        if has_handed_off {
            self.continuity.record_heartbeat(false);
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
            .max(self.continuity.superseded_at())
    }
}
