//! Compares what each tenant sent to Corten with what each destination accepted.

use std::sync::Arc;

use axum::{Json, extract::State};
use serde::{Deserialize, Serialize};

use super::tenants::ClusterUsage;
use crate::{
    app::App,
    batch::Signal,
    tenancy::{DestinationUsage, TenantUsage},
};

/// The response of `/api/v0/cost/report`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CostReport {
    /// Sorted by tenant, signal and destination.
    pub(crate) rows: Vec<CostRow>,
    /// The members that are omitted because they did not respond.
    pub(crate) unreachable_nodes: Vec<String>,
    /// The members that are omitted because their version does not count sent data.
    pub(crate) outdated_nodes: Vec<String>,
}

/// One signal of one tenant at one destination.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CostRow {
    pub(crate) tenant: String,
    pub(crate) signal: String,
    /// `None` if no destination has accepted any of the signal.
    pub(crate) destination: Option<String>,
    /// `None`, like the other received amounts, if the destination's input is unknown.
    pub(crate) received_items: Option<u64>,
    pub(crate) sent_items: u64,
    pub(crate) received_bytes: Option<u64>,
    pub(crate) sent_bytes: u64,
    /// `None` for other signals than metrics, and unless series are counted.
    pub(crate) received_series: Option<u64>,
    pub(crate) sent_series: Option<u64>,
}

/// The rows of a tenant.
pub(super) fn rows_of(tenant: &str, usage: &TenantUsage, cluster: &ClusterUsage) -> Vec<CostRow> {
    let mut rows = Vec::new();
    for signal in Signal::ALL {
        let received = usage.net_received(signal);
        let has_reassigned = usage.reassigned_out.get(signal).items > 0;
        let has_series = cluster.counts_series && signal == Signal::Metrics;
        let series = has_series
            .then(|| cluster.received_series(tenant))
            .flatten();
        let row = |sent: Option<&DestinationUsage>| {
            let totals = sent.map(|sent| sent.totals.get(signal)).unwrap_or_default();
            // Data is subtracted twice if copies of it are assigned on both sides of a queue. The margin
            // is for requests that a crash repeats.
            let is_known = !has_reassigned || totals.items <= received.items + received.items / 50;
            CostRow {
                tenant: tenant.to_owned(),
                signal: signal.to_string(),
                destination: sent.map(|sent| sent.destination.to_string()),
                received_items: is_known.then_some(received.items),
                sent_items: totals.items,
                received_bytes: is_known.then_some(received.bytes),
                sent_bytes: totals.bytes,
                received_series: series.filter(|_| is_known),
                sent_series: has_series.then(|| sent.map_or(0, |sent| sent.series)),
            }
        };

        let before = rows.len();
        let destinations = usage.sent.iter();
        let destinations = destinations.filter(|sent| sent.totals.get(signal).items > 0);
        rows.extend(destinations.map(|sent| row(Some(sent))));
        if rows.len() == before && received.items > 0 {
            rows.push(row(None));
        }
    }
    rows
}

pub(super) async fn serve_json(State(app): State<Arc<App>>) -> Json<CostReport> {
    let usage = ClusterUsage::collect(&app).await;
    let tenants = usage.tenants.iter();
    let rows = tenants.flat_map(|(name, of)| rows_of(name, of, &usage));
    let rows = rows.collect();
    Json(CostReport {
        rows,
        unreachable_nodes: usage.unreachable_nodes,
        outdated_nodes: usage.outdated_nodes,
    })
}
