//! Rules of ownership that apply only while every member announces them.

use std::collections::BTreeSet;

/// A rule of ownership that all members must follow together. It is part of the
/// [`RingLayout`](crate::RingLayout), so it starts and ends with a change of the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// Receivers and tail samplers without a `clustering` block route their data.
    DefaultRouting,
    /// The key of a scrape target does not depend on its component's name.
    UrlKeys,
}

/// A set of features.
pub type Features = BTreeSet<Feature>;

impl Feature {
    /// The features of this version.
    pub const ALL: [Self; 2] = [Self::DefaultRouting, Self::UrlKeys];

    /// The name in gossip and in the ring's fingerprint.
    pub fn name(self) -> &'static str {
        match self {
            Self::DefaultRouting => "default-routing",
            Self::UrlKeys => "url-keys",
        }
    }
}

pub(crate) fn format_features(features: &Features) -> String {
    let names: Vec<_> = features.iter().map(|feature| feature.name()).collect();
    names.join(" ")
}

/// Ignores unknown names, because they may come from a newer version.
pub(crate) fn parse_features(text: &str) -> Features {
    let is_listed = |feature: &Feature| text.split(' ').any(|name| name == feature.name());
    Feature::ALL.into_iter().filter(is_listed).collect()
}
