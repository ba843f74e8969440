//! The Tenants page.

use std::cmp::Reverse;

use axum::{extract::Query, response::Response};
use serde::Deserialize;
use ui::{TenantRow, TenantsPage};

use super::PageRequest;
use crate::admin::tenants::ClusterUsage;

/// Maximum number of rows.
const ROWS_MAX: usize = 200;

#[derive(Debug, Deserialize)]
pub(super) struct TenantFilter {
    #[serde(default)]
    name: String,
}

pub(super) async fn page(request: PageRequest, Query(filter): Query<TenantFilter>) -> Response {
    let usage = ClusterUsage::collect(&request.app).await;
    let wanted = filter.name.trim().to_lowercase();
    let mut tenants: Vec<_> = usage.tenants.into_iter().collect();
    tenants.retain(|(name, _)| name.to_lowercase().contains(&wanted));
    tenants.sort_by_key(|(_, usage)| Reverse(usage.bytes()));
    let more = tenants.len().saturating_sub(ROWS_MAX);
    let rows = tenants
        .into_iter()
        .take(ROWS_MAX)
        .map(|(name, usage)| TenantRow {
            name,
            bytes: usage.bytes(),
            items: usage.by_signal().map(|(_, of)| of.items),
            active_series: usage.active_series,
            active_streams: usage.active_streams,
            refused: usage.refused,
            over_limit: usage.over_limit,
            growing_label: usage.growing_label,
        });
    let page = TenantsPage {
        filter: filter.name,
        rows: rows.collect(),
        more,
        unreachable_nodes: usage.unreachable_nodes,
    };
    request.respond(page.render(&request.frame))
}
