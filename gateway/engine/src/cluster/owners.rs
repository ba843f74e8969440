//! Key ownership from this node's point of view.

use ring::{Pins, Ring, RingKey};

/// A snapshot of key ownership.
#[derive(Clone, Debug)]
pub struct Owners {
    /// `None` without a cluster, where this node owns everything.
    place: Option<Place>,
}

#[derive(Clone, Debug)]
struct Place {
    me: String,
    ring: Ring,
    /// Whether this node works on the targets that it owns: the cluster is large enough, and no
    /// newer process has its name.
    takes: bool,
}

impl Owners {
    /// A node without a cluster.
    pub(super) fn alone() -> Self {
        Self { place: None }
    }

    /// The member `me` of a ring.
    pub(super) fn member(me: String, ring: Ring, takes: bool) -> Self {
        let place = Some(Place { me, ring, takes });
        Self { place }
    }

    /// The ring, if there is a cluster.
    pub(super) fn ring(&self) -> Option<&Ring> {
        self.place.as_ref().map(|place| &place.ring)
    }

    /// Whether this node should work on `key`. False while the cluster has no active member.
    pub fn has(&self, key: RingKey) -> bool {
        let Some(place) = &self.place else {
            return true;
        };
        place.takes && place.ring.owner(key) == Some(&place.me)
    }

    /// This node's name and the ring, or `None` if no other node owns any key.
    pub fn shared(&self) -> Option<(&str, &Ring)> {
        let place = self.place.as_ref()?;
        let members = place.ring.members();
        let is_shared = members.len() > 1 || members.first().is_some_and(|name| *name != place.me);
        is_shared.then_some((&*place.me, &place.ring))
    }

    /// Whether this snapshot is still valid for the given active members (sorted by name), pins and
    /// admission.
    pub(super) fn holds<'a>(
        &self,
        active: impl Iterator<Item = &'a str>,
        pins: &Pins,
        takes: bool,
    ) -> bool {
        self.place.as_ref().is_some_and(|place| {
            let ring = &place.ring;
            place.takes == takes && ring.pins() == pins && ring.members().iter().eq(active)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(me: &str, members: &[&str], takes: bool) -> Owners {
        let ring = Ring::new(members.iter().map(|name| (*name).to_owned()));
        Owners::member(me.to_owned(), ring, takes)
    }

    #[test]
    fn each_key_has_exactly_one_owner() {
        let names = ["a", "b", "c"];
        let members: Vec<Owners> = names.iter().map(|me| member(me, &names, true)).collect();
        for number in 0..1000_u32 {
            let key = RingKey::of(&number.to_be_bytes());
            let owners = members.iter().filter(|owners| owners.has(key));
            assert_eq!(owners.count(), 1, "{number}");
        }
        let key = RingKey::of(b"x");
        assert!(Owners::alone().has(key));
        assert!(!member("a", &["a"], false).has(key));
        assert!(!member("a", &[], true).has(key));
        assert!(!member("a", &["b"], true).has(key));
    }

    #[test]
    fn snapshot_is_stale_only_if_ownership_changes() {
        let owners = member("a", &["b", "a"], true);
        let (none, some) = (Pins::default(), "1\n0000000000000001, b".parse().unwrap());
        assert!(owners.holds(["a", "b"].into_iter(), &none, true));
        assert!(!owners.holds(["a"].into_iter(), &none, true));
        assert!(!owners.holds(["a", "b"].into_iter(), &some, true));
        assert!(!owners.holds(["a", "b"].into_iter(), &none, false));
        assert!(!Owners::alone().holds([].into_iter(), &none, true));
    }
}
