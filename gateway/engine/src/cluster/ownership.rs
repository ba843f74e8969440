//! Looks up the current and previous owner of a key, for troubleshooting.

use std::time::SystemTime;

use ring::{Ring, RingKey, RingLayout};

/// The current and previous owner of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyOwnership {
    /// The current owner, or `None` if no member is active.
    pub now: Option<String>,
    /// The owner before the last membership change and the time of that change, if this node saw
    /// one.
    pub before: Option<(String, SystemTime)>,
}

/// The members before the last change. Their ring is large, so it is rebuilt on demand.
#[derive(Clone, Debug)]
pub(super) struct PreviousRing {
    layout: RingLayout,
    until: SystemTime,
}

impl PreviousRing {
    /// Records a ring that `next` replaces. Returns `None` if it was empty or has the same members.
    pub(super) fn if_changed(ring: &Ring, next: &Ring) -> Option<Self> {
        let is_change = !ring.members().is_empty() && ring.members() != next.members();
        is_change.then(|| Self {
            layout: ring.layout().clone(),
            until: SystemTime::now(),
        })
    }

    /// The previous owner of a key, and when the ring was replaced.
    pub(super) fn owner(&self, key: RingKey) -> Option<(String, SystemTime)> {
        let ring = Ring::from_layout(self.layout.clone());
        Some((ring.owner(key)?.to_owned(), self.until))
    }
}

#[cfg(test)]
mod tests {
    use ring::Pins;

    use super::*;

    #[test]
    fn previous_owner_is_retained() {
        let ring = |names: &[&str]| Ring::new(names.iter().map(|name| (*name).to_owned()));
        let none = ring(&[]);
        let two = ring(&["a", "b"]);
        let three = ring(&["a", "b", "c"]);
        assert!(PreviousRing::if_changed(&none, &two).is_none());
        assert!(PreviousRing::if_changed(&two, &two.clone()).is_none());
        let pins: Pins = "1\n0000000000000001, b".parse().unwrap();
        let pinned = two.clone().pinning(&pins);
        assert!(
            PreviousRing::if_changed(&two, &pinned).is_none(),
            "the members are unchanged"
        );
        let previous = PreviousRing::if_changed(&pinned, &three).unwrap();
        for number in 0..100_u32 {
            let key = RingKey::from_identity(&number.to_be_bytes());
            let (owner, _) = previous.owner(key).unwrap();
            assert_eq!(Some(&*owner), pinned.owner(key));
        }
    }
}
