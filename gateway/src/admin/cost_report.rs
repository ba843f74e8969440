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
    pub(crate) received_items: u64,
    pub(crate) sent_items: u64,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
    /// `None` for other signals than metrics, and unless series are counted.
    pub(crate) received_series: Option<u64>,
    pub(crate) sent_series: Option<u64>,
}

/// The rows of a tenant. `series` is the number of its received series, if they are counted.
pub(super) fn rows_of(tenant: &str, usage: &TenantUsage, series: Option<u64>) -> Vec<CostRow> {
    let mut rows = Vec::new();
    for signal in Signal::ALL {
        let received = usage.received.get(signal);
        let series = series.filter(|_| signal == Signal::Metrics);
        let row = |sent: Option<&DestinationUsage>| {
            let totals = sent.map(|sent| sent.totals.get(signal)).unwrap_or_default();
            CostRow {
                tenant: tenant.to_owned(),
                signal: signal.to_string(),
                destination: sent.map(|sent| sent.destination.to_string()),
                received_items: received.items,
                sent_items: totals.items,
                received_bytes: received.bytes,
                sent_bytes: totals.bytes,
                received_series: series,
                sent_series: series.map(|_| sent.map_or(0, |sent| sent.series)),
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
    let rows = tenants.flat_map(|(name, of)| rows_of(name, of, usage.received_series(name)));
    let rows = rows.collect();
    Json(CostReport {
        rows,
        unreachable_nodes: usage.unreachable_nodes,
        outdated_nodes: usage.outdated_nodes,
    })
}
