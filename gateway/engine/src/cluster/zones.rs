//! Reports the members' availability zones, and how many targets are scraped across them.

use std::collections::BTreeMap;

use ring::{Ring, RingKey, View, ZoneId};
use serde::Serialize;

/// Counts the scrape targets of the whole cluster by the zone of their owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TargetLocality {
    /// Targets whose owner is in their zone.
    pub same_zone: u64,
    /// Targets whose owner is in another zone.
    pub cross_zone: u64,
    /// Targets that have no zone.
    pub without_zone: u64,
}

/// The zones of a cluster in which at least one member has one.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ZoneStatus {
    /// The number of active members in each zone.
    pub members: BTreeMap<String, usize>,
    /// The members that keep zones from applying.
    pub members_without_zone: Vec<String>,
    /// `None` unless zones apply.
    pub targets: Option<TargetLocality>,
    /// The target counts as a sentence.
    pub summary: Option<String>,
    /// They do not make the cluster unhealthy, because a rollout or a region with two zones causes
    /// them too.
    pub warnings: Vec<String>,
}

impl TargetLocality {
    /// Counts nothing unless zones apply.
    pub(super) fn count(
        ring: &Ring,
        targets: impl Iterator<Item = (RingKey, Option<ZoneId>)>,
    ) -> Self {
        let mut counts = Self::default();
        let zones = ring.layout().zones();
        if zones.is_empty() {
            return counts;
        }
        for (key, zone) in targets {
            if zone.is_none() {
                counts.without_zone += 1;
            } else if zone == ring.owner_index(key).map(|owner| zones[owner]) {
                counts.same_zone += 1;
            } else {
                counts.cross_zone += 1;
            }
        }
        counts
    }

    fn merge(self, other: &Self) -> Self {
        Self {
            same_zone: self.same_zone + other.same_zone,
            cross_zone: self.cross_zone + other.cross_zone,
            without_zone: self.without_zone + other.without_zone,
        }
    }
}

impl ZoneStatus {
    /// Returns `None` if no active member has a zone.
    pub(super) fn from_view(
        view: &View,
        components: &BTreeMap<String, TargetLocality>,
    ) -> Option<Self> {
        let zones = view.active().filter_map(|member| view.zone(&member.name));
        let without_zone = view.members_without_zone().map(str::to_owned).collect();
        let targets = components
            .values()
            .fold(TargetLocality::default(), TargetLocality::merge);
        Self::new(zones, without_zone, targets)
    }

    fn new<'a>(
        zones: impl Iterator<Item = &'a str>,
        members_without_zone: Vec<String>,
        targets: TargetLocality,
    ) -> Option<Self> {
        let mut members = BTreeMap::<String, usize>::new();
        for zone in zones {
            *members.entry(zone.to_owned()).or_default() += 1;
        }
        if members.is_empty() {
            return None;
        }

        let targets = members_without_zone.is_empty().then_some(targets);
        let summary = targets.map(|targets| {
            format!(
                "Targets scraped across zones: {}; within their zone: {}; without a zone: {}.",
                targets.cross_zone, targets.same_zone, targets.without_zone
            )
        });
        let mut warnings = Vec::new();
        if !members_without_zone.is_empty() {
            warnings.push(format!(
                "zone-aware scraping is off until these members have --cluster.zone: {}",
                members_without_zone.join(", ")
            ));
        }
        let total = members.values().sum::<usize>() + members_without_zone.len();
        let large = members.iter().filter(|(_, count)| **count * 2 >= total);
        warnings.extend(large.map(|(zone, count)| {
            format!(
                "zone {zone} has half of the members or more ({count} of {total}), so \
                 the cluster loses quorum if it fails; spread the members over three zones"
            )
        }));
        Some(Self {
            members,
            members_without_zone,
            targets,
            summary,
            warnings,
        })
    }
}

#[cfg(test)]
mod tests {
    use ring::{Pins, RingLayout};

    use super::*;

    fn status(zones: &str, without_zone: &[&str]) -> Option<ZoneStatus> {
        let names = without_zone.iter().map(|name| (*name).to_owned()).collect();
        ZoneStatus::new(zones.split_whitespace(), names, TargetLocality::default())
    }

    #[test]
    fn warns_about_each_zone_with_half_of_the_members() {
        for (zones, warnings) in [("a b c", 0), ("a a b b c", 0), ("a a b c", 1), ("a b", 2)] {
            assert_eq!(
                status(zones, &[]).unwrap().warnings.len(),
                warnings,
                "{zones}"
            );
        }
    }

    #[test]
    fn names_members_without_a_zone_only_if_others_have_one() {
        assert!(status("", &["n1", "n2"]).is_none());
        let mixed = status("a", &["n1", "n2"]).unwrap();
        assert_eq!((mixed.targets, mixed.warnings.len()), (None, 1));
        assert!(mixed.warnings[0].ends_with("n1, n2"));
    }

    #[test]
    fn targets_of_a_zone_without_members_cross_zones() {
        let members = ["a", "b"].map(|name| (name.to_owned(), Some(ZoneId::from_name(name))));
        let ring = Ring::from_layout(RingLayout::new(members, Pins::default()));
        let targets = [Some("a"), Some("b"), Some("c"), None].map(|zone| {
            let zone = zone.map(ZoneId::from_name);
            (ring.key_in_zone(RingKey::from_identity(b"x"), zone), zone)
        });
        let expected = TargetLocality {
            same_zone: 2,
            cross_zone: 1,
            without_zone: 1,
        };
        assert_eq!(TargetLocality::count(&ring, targets.into_iter()), expected);
    }
}
