//! The `link` block of the OTLP exporters.

use engine::{batch::Signal, delivery::UplinkSettings};
use support::blocks::link::LinkLimits;

/// Configures how the exporter uses a slow or metered network link.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct LinkBlock {
    #[squash]
    pub limits: LinkLimits,
    /// The order in which `metrics`, `traces`, `logs` and `profiles` are sent while the link is
    /// full. Omitted signals go last. With `max_bandwidth` or a Corten receiver, the default is that
    /// order.
    #[attr]
    pub priorities: Option<Vec<PrioritySignal>>,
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
    /// Profiles.
    #[keyword("profiles")]
    Profiles,
    /// Spans.
    #[keyword("traces")]
    Traces,
}

impl LinkBlock {
    /// No limit, priorities or negotiation.
    pub const DISABLED: Self = Self {
        limits: LinkLimits {
            max_bandwidth: None,
            priority_tenants: Vec::new(),
        },
        priorities: None,
        negotiate: false,
    };

    /// Returns the settings of the link.
    pub fn settings(&self) -> UplinkSettings {
        let signal = |signal: &PrioritySignal| match signal {
            PrioritySignal::Logs => Signal::Logs,
            PrioritySignal::Metrics => Signal::Metrics,
            PrioritySignal::Profiles => Signal::Profiles,
            PrioritySignal::Traces => Signal::Traces,
        };
        UplinkSettings {
            negotiate: self.negotiate,
            priorities: self
                .priorities
                .as_ref()
                .map(|signals| signals.iter().map(signal).collect()),
            ..self.limits.settings()
        }
    }
}
