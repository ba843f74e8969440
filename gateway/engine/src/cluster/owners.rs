//! Key ownership from this node's point of view.

use ring::{Feature, Ring, RingKey, RingLayout, ZoneId};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};
use xxhash_rust::xxh64::xxh64;

/// A snapshot of key ownership.
#[derive(Clone, Debug)]
pub struct OwnershipSnapshot {
    /// `None` without a cluster, where this node owns everything.
    membership: Option<Membership>,
}

#[derive(Clone, Debug)]
struct Membership {
    me: String,
    ring: Ring,
    /// Whether this node works on the targets that it owns: the cluster is large enough, and no
    /// newer process has its name.
    is_working: bool,
    fingerprint: u64,
    leases: TaskTracker,
    /// Cancelled once the members have agreed on this ring.
    agreed: CancellationToken,
}

/// Held while metrics are accepted according to a snapshot. The next owners of their series start
/// only when it has been dropped, or after a timeout.
#[derive(Clone, Debug, Default)]
pub struct OwnershipLease {
    _token: Option<TaskTrackerToken>,
}

impl OwnershipSnapshot {
    /// A node without a cluster.
    pub(super) fn alone() -> Self {
        Self { membership: None }
    }

    /// The member `me` of a ring.
    pub(super) fn member(me: String, ring: Ring, is_working: bool) -> Self {
        let pins = xxh64(ring.pins().to_string().as_bytes(), 0);
        let members = ring.members().iter();
        let fingerprint = members.fold(pins, |hash, name| xxh64(name.as_bytes(), hash));
        let zones = ring.layout().zones().iter();
        let fingerprint = zones.fold(fingerprint, |hash, zone| xxh64(&zone.to_bytes(), hash));
        let features = ring.layout().features().iter();
        let fingerprint = features.fold(fingerprint, |hash, feature| {
            xxh64(feature.name().as_bytes(), hash)
        });
        let keys = ring.layout().routing_keys();
        let fingerprint = keys.fold(fingerprint, |hash, (component, names)| {
            let hash = xxh64(component.as_bytes(), hash ^ names.len() as u64);
            names
                .iter()
                .fold(hash, |hash, name| xxh64(name.as_bytes(), hash))
        });
        let routes = ring.layout().default_routes().iter();
        let fingerprint = routes.fold(fingerprint, |hash, (component, signals)| {
            let hash = xxh64(component.as_bytes(), hash);
            signals.iter().fold(hash, |hash, (signal, is_routed)| {
                xxh64(signal.as_bytes(), hash ^ u64::from(*is_routed))
            })
        });
        let membership = Some(Membership {
            me,
            ring,
            is_working,
            fingerprint,
            leases: TaskTracker::new(),
            agreed: CancellationToken::new(),
        });
        Self { membership }
    }

    /// The ring, if there is a cluster.
    pub fn ring(&self) -> Option<&Ring> {
        self.membership.as_ref().map(|membership| &membership.ring)
    }

    /// See [`RingLayout::routing_key`].
    pub fn routing_key(&self, component: &str) -> Option<&[String]> {
        self.ring()?.layout().routing_key(component)
    }

    /// Whether every member announces a feature. A node without a cluster has them all.
    pub fn supports(&self, feature: Feature) -> bool {
        self.ring()
            .is_none_or(|ring| ring.layout().supports(feature))
    }

    /// See [`Ring::key_in_zone`].
    pub fn key_in_zone(&self, key: RingKey, zone: Option<ZoneId>) -> RingKey {
        self.ring().map_or(key, |ring| ring.key_in_zone(key, zone))
    }

    /// Whether this node should work on `key`. False while the cluster has no active member.
    pub fn has(&self, key: RingKey) -> bool {
        let Some(membership) = &self.membership else {
            return true;
        };
        membership.is_working && membership.ring.owner(key) == Some(&membership.me)
    }

    /// This node's name and the ring, or `None` if no other node owns any key.
    pub fn shared(&self) -> Option<(&str, &Ring)> {
        let membership = self.membership.as_ref()?;
        let members = membership.ring.members();
        let is_shared =
            members.len() > 1 || members.first().is_some_and(|name| *name != membership.me);
        is_shared.then_some((&*membership.me, &membership.ring))
    }

    /// Leases this snapshot. Call it while the snapshot is borrowed from its channel, so that it
    /// cannot have been replaced already.
    pub fn lease(&self) -> OwnershipLease {
        let _token = self
            .membership
            .as_ref()
            .map(|membership| membership.leases.token());
        OwnershipLease { _token }
    }

    pub(super) fn is_leased(&self) -> bool {
        let membership = self.membership.as_ref();
        membership.is_some_and(|membership| !membership.leases.is_empty())
    }

    /// Whether the members have agreed on this ring.
    pub(super) fn is_agreed(&self) -> bool {
        let membership = self.membership.as_ref();
        membership.is_none_or(|membership| membership.agreed.is_cancelled())
    }

    /// Waits until they have. This never happens if the snapshot is replaced first.
    pub(super) async fn agreed(&self) {
        if let Some(membership) = &self.membership {
            membership.agreed.cancelled().await;
        }
    }

    pub(super) fn set_agreed(&self) {
        if let Some(membership) = &self.membership {
            membership.agreed.cancel();
        }
    }

    /// A hash that is equal on nodes that compute the same owners.
    pub fn fingerprint(&self) -> u64 {
        self.membership
            .as_ref()
            .map_or(0, |membership| membership.fingerprint)
    }

    /// Whether this snapshot is still valid for the given layout and admission.
    pub(super) fn is_current(&self, layout: &RingLayout, is_working: bool) -> bool {
        self.membership.as_ref().is_some_and(|membership| {
            membership.is_working == is_working && membership.ring.layout() == layout
        })
    }
}

#[cfg(test)]
mod tests {
    use ring::Pins;

    use super::*;

    fn member_snapshot(me: &str, members: &[&str], is_working: bool) -> OwnershipSnapshot {
        let ring = Ring::new(members.iter().map(|name| (*name).to_owned()));
        OwnershipSnapshot::member(me.to_owned(), ring, is_working)
    }

    #[test]
    fn each_key_has_exactly_one_owner() {
        let names = ["a", "b", "c"];
        let members: Vec<OwnershipSnapshot> = names
            .iter()
            .map(|me| member_snapshot(me, &names, true))
            .collect();
        for number in 0..1000_u32 {
            let key = RingKey::from_identity(&number.to_be_bytes());
            let owners = members.iter().filter(|owners| owners.has(key));
            assert_eq!(owners.count(), 1, "{number}");
        }
        let key = RingKey::from_identity(b"x");
        assert!(OwnershipSnapshot::alone().has(key));
        assert!(!member_snapshot("a", &["a"], false).has(key));
        assert!(!member_snapshot("a", &[], true).has(key));
        assert!(!member_snapshot("a", &["b"], true).has(key));
    }

    #[test]
    fn snapshot_is_stale_only_if_ownership_changes() {
        let owners = member_snapshot("a", &["b", "a"], true);
        let same = layout("ab", None, "0");
        assert!(owners.is_current(&same, true));
        assert!(!owners.is_current(&same, false));
        assert!(!OwnershipSnapshot::alone().is_current(&layout("", None, "0"), true));
        for other in [
            layout("a", None, "0"),
            layout("ab", None, "1\n0000000000000001, b"),
            layout("ab", Some("east"), "0"),
            same.clone().with_features([Feature::DefaultRouting].into()),
            same.with_routing_keys([("receiver".to_owned(), Vec::new())].into()),
        ] {
            assert!(!owners.is_current(&other, true));
            let other = OwnershipSnapshot::member("a".to_owned(), Ring::from_layout(other), true);
            assert_ne!(owners.fingerprint(), other.fingerprint());
        }
    }

    #[test]
    fn fingerprint_is_the_same_in_every_version() {
        let expected = xxh64(b"b", xxh64(b"a", xxh64(b"0", 0)));
        assert_eq!(
            member_snapshot("a", &["a", "b"], true).fingerprint(),
            expected
        );
    }

    fn layout(members: &str, zone: Option<&str>, pins: &str) -> RingLayout {
        let members = members
            .chars()
            .map(|name| (name.to_string(), zone.map(ZoneId::from_name)));
        RingLayout::new(members, pins.parse::<Pins>().unwrap())
    }
}
