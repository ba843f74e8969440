//! The `link` block of the OTLP exporters.

use std::num::NonZeroU64;

use common::ArgumentError;
use engine::{
    batch::{Signal, Tenant},
    delivery::UplinkSettings,
};
use syntax::ByteSize;

/// The lowest `max_bandwidth`. Below it, one request would delay the next by minutes.
const BANDWIDTH_MIN: u64 = 1000;

/// Configures how the exporter uses a slow or metered network link.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct LinkBlock {
    /// Maximum average size of compressed request bodies per second, for all signals and tenants
    /// together. For example, `"125KiB"` is about 1 Mbit/s. By default, there is no limit.
    #[attr]
    pub max_bandwidth: Option<ByteSize>,
    /// The order in which `metrics`, `traces` and `logs` are sent while the link is full. Omitted
    /// signals go last. With `max_bandwidth` or a Corten receiver, the default is that order.
    #[attr]
    pub priorities: Option<Vec<PrioritySignal>>,
    /// Tenants whose data is sent before that of all others while the link is full.
    #[attr(default)]
    pub priority_tenants: Vec<String>,
    /// Whether to detect that the receiver is another Corten. Requests are then merged for up to a
    /// second, compressed with zstd instead of gzip, and deduplicated by the receiver.
    #[attr(default = true)]
    pub negotiate: bool,
}

/// A signal in `priorities`.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrioritySignal {
    /// Log records.
    #[keyword("logs")]
    Logs,
    /// Data points.
    #[keyword("metrics")]
    Metrics,
    /// Spans.
    #[keyword("traces")]
    Traces,
}

impl LinkBlock {
    /// No limit, priorities or negotiation.
    pub const DISABLED: Self = Self {
        max_bandwidth: None,
        priorities: None,
        priority_tenants: Vec::new(),
        negotiate: false,
    };

    /// Returns the settings of the link.
    pub fn settings(&self) -> UplinkSettings {
        let signal = |signal: &PrioritySignal| match signal {
            PrioritySignal::Logs => Signal::Logs,
            PrioritySignal::Metrics => Signal::Metrics,
            PrioritySignal::Traces => Signal::Traces,
        };
        let tenants = self.priority_tenants.iter();
        UplinkSettings {
            negotiate: self.negotiate,
            bytes_per_second: self
                .max_bandwidth
                .and_then(|size| NonZeroU64::new(size.bytes())),
            priorities: self
                .priorities
                .as_ref()
                .map(|signals| signals.iter().map(signal).collect()),
            priority_tenants: tenants.filter_map(|name| Tenant::new(name).ok()).collect(),
        }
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
