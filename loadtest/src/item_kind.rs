//! The kinds of items that the oracle counts.

use std::fmt;

use crate::Signal;

/// An OTLP [`Signal`], or profiles, which are sent in Pyroscope's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ItemKind {
    /// Log records or lines.
    Logs,
    /// Data points or samples.
    Metrics,
    /// Spans.
    Traces,
    /// Profiles.
    Profiles,
}

impl ItemKind {
    /// Every kind, in the order in which tables list them.
    pub const ALL: [Self; 4] = [Self::Logs, Self::Metrics, Self::Traces, Self::Profiles];

    /// Returns the value of the `signal` label in the gateway's metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Logs => "logs",
            Self::Metrics => "metrics",
            Self::Traces => "traces",
            Self::Profiles => "profiles",
        }
    }
}

impl From<Signal> for ItemKind {
    fn from(signal: Signal) -> Self {
        match signal {
            Signal::Logs => Self::Logs,
            Signal::Metrics => Self::Metrics,
            Signal::Traces => Self::Traces,
        }
    }
}

impl fmt::Display for ItemKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.as_str())
    }
}
