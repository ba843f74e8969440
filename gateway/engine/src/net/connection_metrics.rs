//! Metrics about the connections of each listener.

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
};

use super::ListenAddress;
use crate::telemetry::MetricsRegistry;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ListenerLabels {
    listener: String,
}

/// The metric families for all listeners. The default is not registered anywhere.
#[derive(Clone, Debug, Default)]
pub(super) struct ConnectionFamilies {
    open: Family<ListenerLabels, Gauge>,
    limit: Family<ListenerLabels, Gauge>,
    evicted: Family<ListenerLabels, Counter>,
    refused: Family<ListenerLabels, Counter>,
}

/// The metrics of one listener.
#[derive(Debug)]
pub(super) struct ConnectionMetrics {
    pub(super) open: Gauge,
    pub(super) limit: Gauge,
    pub(super) evicted: Counter,
    pub(super) refused: Counter,
}

impl ConnectionFamilies {
    pub(super) fn new(metrics: &MetricsRegistry) -> Self {
        Self {
            open: metrics.family("corten_listener_connections", "Number of open connections"),
            limit: metrics.family(
                "corten_listener_connections_limit",
                "Maximum number of open connections",
            ),
            evicted: metrics.family(
                "corten_listener_connections_evicted",
                "Idle connections closed to admit a new one at the connection limit",
            ),
            refused: metrics.family(
                "corten_listener_connections_refused",
                "Connections refused because the limit was reached and no connection was idle",
            ),
        }
    }

    pub(super) fn for_listener(&self, address: &ListenAddress) -> ConnectionMetrics {
        let labels = ListenerLabels {
            listener: address.to_string(),
        };
        ConnectionMetrics {
            open: self.open.get_or_create(&labels).clone(),
            limit: self.limit.get_or_create(&labels).clone(),
            evicted: self.evicted.get_or_create(&labels).clone(),
            refused: self.refused.get_or_create(&labels).clone(),
        }
    }
}
