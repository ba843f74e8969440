//! The bandwidth limit and priority tenants of a destination.

use std::{num::NonZeroU64, time::Duration};

use engine::{
    batch::{Codec, Tenant},
    delivery::{Uplink, UplinkSettings},
};
use syntax::ByteSize;

use crate::ArgumentError;

/// The lowest `max_bandwidth`. Below it, one request would delay the next by minutes.
const BANDWIDTH_MIN: u64 = 1000;

/// Configures how the endpoint uses a slow or metered network link.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct LinkLimits {
    /// Maximum average size of compressed request bodies per second, for all data to this
    /// destination. For example, `"125KiB"` is about 1 Mbit/s. By default, there is no limit.
    #[attr]
    pub max_bandwidth: Option<ByteSize>,
    /// Tenants whose data is sent before that of all others while the link is full.
    #[attr(default)]
    pub priority_tenants: Vec<String>,
}

impl LinkLimits {
    /// Returns the settings of a link that does not negotiate.
    pub fn settings(&self) -> UplinkSettings {
        let tenants = self.priority_tenants.iter();
        UplinkSettings {
            bytes_per_second: self
                .max_bandwidth
                .and_then(|size| NonZeroU64::new(size.bytes())),
            priority_tenants: tenants.filter_map(|name| Tenant::new(name).ok()).collect(),
            ..UplinkSettings::default()
        }
    }

    /// Creates the link of an exporter that compresses its own bodies and enforces its own timeout.
    pub fn uplink(&self) -> Uplink {
        Uplink::new(self.settings(), Codec::Identity, Duration::MAX)
    }

    fn check(&self) -> Result<(), ArgumentError> {
        if self
            .max_bandwidth
            .is_some_and(|size| size.bytes() < BANDWIDTH_MIN)
        {
            let reason = "must be at least 1000 bytes per second; omit it for no limit";
            return Err(ArgumentError::new("max_bandwidth", reason));
        }
        for name in &self.priority_tenants {
            Tenant::new(name).map_err(|error| {
                ArgumentError::new(
                    "priority_tenants",
                    format!("has the invalid name {name:?}: {error}"),
                )
            })?;
        }
        Ok(())
    }
}
