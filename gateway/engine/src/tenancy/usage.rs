//! The usage counters of a tenant, in the form in which they are stored and served.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::batch::Signal;

/// The accepted data of one signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SignalUsage {
    /// Uncompressed bytes.
    pub bytes: u64,
    /// Log records, samples, spans or profiles.
    pub items: u64,
}

/// The usage of one tenant since the storage directory was created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TenantUsage {
    /// Accepted logs.
    pub logs: SignalUsage,
    /// Accepted metrics.
    pub metrics: SignalUsage,
    /// Accepted profiles.
    pub profiles: SignalUsage,
    /// Accepted spans.
    pub traces: SignalUsage,
    /// Refused items by reason. The items of a request that was refused unread are estimated.
    pub refused: BTreeMap<String, u64>,
    /// Items over a limit by the limit's name, whether or not the limit is enforced.
    pub over_limit: BTreeMap<String, u64>,
    /// The metric series that are active now.
    pub active_series: u64,
    /// The log streams that are active now.
    pub active_streams: u64,
    /// The highest number of active series so far.
    pub peak_series: u64,
    /// The label with the most new values, if the tenant is near its limit on series or streams.
    pub growing_label: Option<String>,
}

impl TenantUsage {
    /// The accepted data of each signal.
    pub fn by_signal(&self) -> [(Signal, SignalUsage); 4] {
        [
            (Signal::Logs, self.logs),
            (Signal::Metrics, self.metrics),
            (Signal::Profiles, self.profiles),
            (Signal::Traces, self.traces),
        ]
    }

    /// The accepted bytes of all signals.
    pub fn bytes(&self) -> u64 {
        self.by_signal().iter().map(|(_, usage)| usage.bytes).sum()
    }

    /// Adds the usage of another node or tenant.
    pub fn merge(&mut self, other: &Self) {
        for (signal, usage) in other.by_signal() {
            self.accept(signal, usage);
        }
        for (reason, items) in &other.refused {
            increase_count(&mut self.refused, reason, *items);
        }
        for (limit, items) in &other.over_limit {
            increase_count(&mut self.over_limit, limit, *items);
        }
        self.active_series += other.active_series;
        self.active_streams += other.active_streams;
        self.peak_series += other.peak_series;
        if self.growing_label.is_none() {
            self.growing_label.clone_from(&other.growing_label);
        }
    }

    pub(super) fn accept(&mut self, signal: Signal, usage: SignalUsage) {
        let own = match signal {
            Signal::Logs => &mut self.logs,
            Signal::Metrics => &mut self.metrics,
            Signal::Profiles => &mut self.profiles,
            Signal::Traces => &mut self.traces,
        };
        own.bytes += usage.bytes;
        own.items += usage.items;
    }
}

/// Increases a named count, and allocates the name only the first time.
pub(super) fn increase_count(counts: &mut BTreeMap<String, u64>, name: &str, items: u64) {
    if let Some(count) = counts.get_mut(name) {
        *count += items;
    } else {
        counts.insert(name.to_owned(), items);
    }
}
