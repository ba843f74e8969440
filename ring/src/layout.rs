//! The inputs that determine a ring.

use std::collections::BTreeMap;

use crate::{Pins, ZoneId};

/// The members, zones and pins of a [`Ring`](crate::Ring). It is much smaller than the ring, and
/// cheaper to build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingLayout {
    /// Sorted and deduplicated.
    pub(crate) members: Vec<String>,
    pub(crate) zones: Vec<ZoneId>,
    pub(crate) pins: Pins,
}

impl RingLayout {
    /// Duplicate names are ignored. Zones apply only if every member has one.
    pub fn new(members: impl IntoIterator<Item = (String, Option<ZoneId>)>, pins: Pins) -> Self {
        let members: BTreeMap<_, _> = members.into_iter().collect();
        let zones: Option<Vec<ZoneId>> = members.values().copied().collect();
        Self {
            members: members.into_keys().collect(),
            zones: zones.unwrap_or_default(),
            pins,
        }
    }

    /// The members' zones in the order of their names. Empty unless zones apply.
    pub fn zones(&self) -> &[ZoneId] {
        &self.zones
    }

    /// Whether zones apply in only one of the layouts, or a member has changed its zone. Any key can
    /// then move between two members that are in both.
    pub fn has_other_zones(&self, other: &Self) -> bool {
        self.members.iter().enumerate().any(|(index, name)| {
            let found = other.members.binary_search(name);
            found.is_ok_and(|found| self.zones.get(index) != other.zones.get(found))
        })
    }
}
