//! The inputs that determine a ring.

use std::collections::BTreeMap;

use crate::{Feature, Features, Pins, ZoneId};

/// The names from which each receiver computes its keys, by component ID. Their meaning is the
/// receiver's.
pub type RoutingKeys = BTreeMap<String, Vec<String>>;

/// Whether each component without a `clustering` block routes a signal, by component ID and signal.
pub type DefaultRoutes = BTreeMap<String, BTreeMap<String, bool>>;

/// The members, zones, pins, features and routing keys of a [`Ring`](crate::Ring). It is much
/// smaller than the ring, and cheaper to build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingLayout {
    /// Sorted and deduplicated.
    pub(crate) members: Vec<String>,
    pub(crate) zones: Vec<ZoneId>,
    pub(crate) pins: Pins,
    features: Features,
    routing_keys: RoutingKeys,
    default_routes: DefaultRoutes,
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
            features: Features::new(),
            routing_keys: RoutingKeys::new(),
            default_routes: DefaultRoutes::new(),
        }
    }

    /// Sets the features that every member announces.
    #[must_use]
    pub fn with_features(mut self, features: Features) -> Self {
        self.features = features;
        self
    }

    /// The features that every member announces.
    pub fn features(&self) -> &Features {
        &self.features
    }

    /// Whether every member announces a feature.
    pub fn supports(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Sets the agreed routing keys.
    #[must_use]
    pub fn with_routing_keys(mut self, keys: RoutingKeys) -> Self {
        self.routing_keys = keys;
        self
    }

    /// The agreed routing keys with their component IDs, in order.
    pub fn routing_keys(&self) -> impl Iterator<Item = (&String, &Vec<String>)> {
        self.routing_keys.iter()
    }

    /// The agreed routing key of a receiver.
    pub fn routing_key(&self, component: &str) -> Option<&[String]> {
        self.routing_keys.get(component).map(Vec::as_slice)
    }

    /// Sets the default routes, if every member announces [`Feature::DefaultRouting`].
    #[must_use]
    pub fn with_default_routes(mut self, routes: DefaultRoutes) -> Self {
        if self.supports(Feature::DefaultRouting) {
            self.default_routes = routes;
        }
        self
    }

    /// The decisions on default routing.
    pub fn default_routes(&self) -> &DefaultRoutes {
        &self.default_routes
    }

    /// Whether a component routes a signal by default, or `None` if there is no decision.
    pub fn default_route(&self, component: &str, signal: &str) -> Option<bool> {
        self.default_routes.get(component)?.get(signal).copied()
    }

    /// Whether an item can have another key in the other layout, because a feature, a routing key, a
    /// default route or the set of spread keys differs.
    pub fn has_other_keys(&self, other: &Self) -> bool {
        self.features != other.features
            || self.routing_keys != other.routing_keys
            || self.default_routes != other.default_routes
            || self.pins.spread_keys().ne(other.pins.spread_keys())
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
