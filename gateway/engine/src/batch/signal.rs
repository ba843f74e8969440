//! The telemetry signals.

use std::{fmt, str::FromStr};

/// A type of telemetry. Queues, the ledger and metrics are partitioned by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Signal {
    /// Log records or lines.
    Logs,
    /// Metrics, counted by their data points or samples.
    Metrics,
    /// Profiles.
    Profiles,
    /// Spans.
    Traces,
}

impl Signal {
    /// All signals, in alphabetical order.
    pub const ALL: [Self; 4] = [Self::Logs, Self::Metrics, Self::Profiles, Self::Traces];

    /// The name in configuration, metrics, queues and paths.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Logs => "logs",
            Self::Metrics => "metrics",
            Self::Profiles => "profiles",
            Self::Traces => "traces",
        }
    }

    /// The corresponding stable OTLP signal, or `None` for profiles.
    pub const fn otlp(self) -> Option<protos::Signal> {
        match self {
            Self::Logs => Some(protos::Signal::Logs),
            Self::Metrics => Some(protos::Signal::Metrics),
            Self::Profiles => None,
            Self::Traces => Some(protos::Signal::Traces),
        }
    }
}

impl From<protos::Signal> for Signal {
    fn from(signal: protos::Signal) -> Self {
        match signal {
            protos::Signal::Logs => Self::Logs,
            protos::Signal::Metrics => Self::Metrics,
            protos::Signal::Traces => Self::Traces,
        }
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

impl FromStr for Signal {
    type Err = UnknownSignal;

    fn from_str(name: &str) -> Result<Self, UnknownSignal> {
        Self::ALL
            .into_iter()
            .find(|signal| signal.as_str() == name)
            .ok_or(UnknownSignal)
    }
}

/// The error for an unknown signal name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownSignal;

impl fmt::Display for UnknownSignal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("unknown signal, expected logs, metrics, profiles or traces")
    }
}

impl std::error::Error for UnknownSignal {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_match_otlp() {
        for signal in Signal::ALL {
            assert_eq!(signal.to_string().parse(), Ok(signal));
            if let Some(otlp) = signal.otlp() {
                assert_eq!(
                    (Signal::from(otlp), otlp.as_str()),
                    (signal, signal.as_str())
                );
            }
        }
        assert_eq!("Traces".parse::<Signal>(), Err(UnknownSignal));
    }
}
