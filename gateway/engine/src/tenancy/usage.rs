//! The usage counters of a tenant, in the form in which they are stored and served.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::batch::{Signal, SignalUsage};

/// An amount of data of each signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageBySignal {
    #[serde(skip_serializing_if = "SignalUsage::is_zero")]
    logs: SignalUsage,
    #[serde(skip_serializing_if = "SignalUsage::is_zero")]
    metrics: SignalUsage,
    #[serde(skip_serializing_if = "SignalUsage::is_zero")]
    profiles: SignalUsage,
    #[serde(skip_serializing_if = "SignalUsage::is_zero")]
    traces: SignalUsage,
}

impl UsageBySignal {
    /// The amount of one signal.
    pub fn get(mut self, signal: Signal) -> SignalUsage {
        *self.get_mut(signal)
    }

    fn get_mut(&mut self, signal: Signal) -> &mut SignalUsage {
        match signal {
            Signal::Logs => &mut self.logs,
            Signal::Metrics => &mut self.metrics,
            Signal::Profiles => &mut self.profiles,
            Signal::Traces => &mut self.traces,
        }
    }

    pub(super) fn add(&mut self, signal: Signal, usage: SignalUsage) {
        *self.get_mut(signal) += usage;
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for signal in Signal::ALL {
            self.add(signal, other.get(signal));
        }
    }
}

/// The data of one tenant that one destination has accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DestinationUsage {
    /// The component ID, followed by `#NAME` if it has several endpoints.
    pub destination: Arc<str>,
    /// The items and their uncompressed size.
    pub totals: UsageBySignal,
    /// The estimated number of metric series that are active now.
    pub series: u64,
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
    /// The highest number of series that were active at once.
    pub peak_series: u64,
    /// The label with the most new values, if the tenant is near its limit on series or streams.
    pub growing_label: Option<String>,
    /// The accepted data without that of 0.3.0, because that version does not count sent data.
    pub received: UsageBySignal,
    /// The data that was accepted for another tenant, and then assigned to this one.
    pub reassigned_in: UsageBySignal,
    /// The data that was accepted for this tenant, and then assigned to another one.
    pub reassigned_out: UsageBySignal,
    /// The data that each destination has accepted, sorted by its name.
    pub sent: Vec<DestinationUsage>,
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

    /// The received data that belongs to this tenant, and that `sent` can be compared with.
    pub fn net_received(&self, signal: Signal) -> SignalUsage {
        let mut received = self.received.get(signal);
        received += self.reassigned_in.get(signal);
        received.saturating_sub(self.reassigned_out.get(signal))
    }

    /// Adds the usage of another node or tenant.
    pub fn merge(&mut self, other: &Self) {
        for (signal, usage) in other.by_signal() {
            self.accept(signal, usage);
        }
        self.received.merge(&other.received);
        self.reassigned_in.merge(&other.reassigned_in);
        self.reassigned_out.merge(&other.reassigned_out);
        for sent in &other.sent {
            let own = self.destination_mut(&sent.destination);
            own.totals.merge(&sent.totals);
            own.series += sent.series;
        }
        for (reason, items) in &other.refused {
            increase_count(&mut self.refused, reason, *items);
        }
        for (limit, items) in &other.over_limit {
            increase_count(&mut self.over_limit, limit, *items);
        }
        self.active_series += other.active_series;
        self.active_streams += other.active_streams;
        // Peaks are from different moments, and can contain the same series.
        self.peak_series = self.peak_series.max(other.peak_series);
        if self.growing_label.is_none() {
            self.growing_label.clone_from(&other.growing_label);
        }
    }

    /// An upper estimate of the length of the serialised form, including the tenant's name.
    pub fn encoded_bytes(&self) -> usize {
        let sent = self.sent.iter().map(|sent| sent.destination.len() + 400);
        2200 + sent.sum::<usize>()
    }

    /// Omits the numbers that only describe the present, which a later run or another node counts
    /// again.
    pub(super) fn into_totals(mut self) -> Self {
        self.sent.iter_mut().for_each(|sent| sent.series = 0);
        Self {
            active_series: 0,
            active_streams: 0,
            growing_label: None,
            ..self
        }
    }

    pub(super) fn accepted(&self) -> UsageBySignal {
        UsageBySignal {
            logs: self.logs,
            metrics: self.metrics,
            profiles: self.profiles,
            traces: self.traces,
        }
    }

    pub(super) fn sent_to(&mut self, destination: &Arc<str>) -> &mut UsageBySignal {
        &mut self.destination_mut(destination).totals
    }

    pub(super) fn destination_mut(&mut self, destination: &Arc<str>) -> &mut DestinationUsage {
        let found = self
            .sent
            .binary_search_by(|sent| sent.destination.cmp(destination));
        let index = found.unwrap_or_else(|index| {
            let new = DestinationUsage {
                destination: destination.clone(),
                ..DestinationUsage::default()
            };
            self.sent.reserve_exact(1);
            self.sent.insert(index, new);
            index
        });
        &mut self.sent[index]
    }

    /// Counts newly accepted data.
    pub(super) fn receive(&mut self, signal: Signal, usage: SignalUsage) {
        self.accept(signal, usage);
        self.received.add(signal, usage);
    }

    fn accept(&mut self, signal: Signal, usage: SignalUsage) {
        let own = match signal {
            Signal::Logs => &mut self.logs,
            Signal::Metrics => &mut self.metrics,
            Signal::Profiles => &mut self.profiles,
            Signal::Traces => &mut self.traces,
        };
        *own += usage;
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
