//! The Tenants page.

use std::cmp::Reverse;

use axum::{extract::Query, response::Response};
use serde::Deserialize;
use ui::{LimitValue, Pagination, SentRow, TenantRow, TenantsPage};

use super::PageRequest;
use crate::{
    admin::{
        cost_report::{self, CostRow},
        tenants::ClusterUsage,
    },
    batch::Tenant,
    tenancy::{RateUnit, TenantLimits},
};

/// Maximum number of rows on a page.
const ROWS_MAX: usize = 200;

#[derive(Debug, Deserialize)]
pub(super) struct TenantFilter {
    #[serde(default)]
    name: String,
    page: Option<usize>,
}

pub(super) async fn page(request: PageRequest, Query(filter): Query<TenantFilter>) -> Response {
    let mut usage = ClusterUsage::collect(&request.app).await;
    let wanted = filter.name.trim().to_lowercase();
    let mut tenants: Vec<_> = std::mem::take(&mut usage.tenants).into_iter().collect();
    tenants.retain(|(name, _)| name.to_lowercase().contains(&wanted));
    tenants.sort_by_key(|(_, usage)| Reverse(usage.bytes()));
    let pages = Pagination::new(filter.page, ROWS_MAX, tenants.len());

    let tenants = Vec::from_iter(pages.select(tenants));
    let sent = tenants
        .iter()
        .flat_map(|(name, of)| cost_report::rows_of(name, of, &usage));
    let sent = sent.map(to_sent_row).collect();

    let registry = request.app.services().tenants();
    let rates = usage.rates;
    let rows = tenants.into_iter().map(|(name, usage)| TenantRow {
        bytes_rate: rates.get(&name).map_or(0.0, |rates| rates.bytes),
        refused_rate: rates.get(&name).map_or(0.0, |rates| rates.refused_items),
        limits: Tenant::new(&name)
            .map(|tenant| list_limits(&registry.limits(&tenant)))
            .unwrap_or_default(),
        name,
        bytes: usage.bytes(),
        items: usage
            .by_signal()
            .map(|(_, signal_usage)| signal_usage.items),
        active_series: usage.active_series,
        active_streams: usage.active_streams,
        refused: usage.refused,
        over_limit: usage.over_limit,
        growing_label: usage.growing_label,
    });

    let page = TenantsPage {
        filter: filter.name,
        rows: rows.collect(),
        sent,
        pages,
        only_observes: registry.only_observes(),
        unreachable_nodes: usage.unreachable_nodes,
        outdated_nodes: usage.outdated_nodes,
    };
    request.respond(page.render(&request.frame))
}

fn to_sent_row(row: CostRow) -> SentRow {
    SentRow {
        tenant: row.tenant,
        signal: row.signal,
        destination: row.destination,
        items: (row.received_items, row.sent_items),
        bytes: (row.received_bytes, row.sent_bytes),
        series: row.sent_series.map(|sent| (row.received_series, sent)),
    }
}

/// Lists the limits that are set, under the names of their arguments.
fn list_limits(limits: &TenantLimits) -> Vec<(String, LimitValue)> {
    let mut listed = Vec::new();
    for (key, rate) in &limits.rates {
        let Some(per_second) = rate.per_second.filter(|rate| rate.is_finite()) else {
            continue;
        };
        let to_value = |amount: f64| match key.unit {
            RateUnit::Bytes => LimitValue::Bytes(amount.ceil() as u64),
            RateUnit::Items => LimitValue::Count(amount.ceil() as u64),
        };

        let mut name = key.to_string();
        for signal in limits.exempt_signals(*key) {
            name += &format!(" (except {signal})");
        }
        listed.push((name, to_value(per_second)));
        listed.extend(
            rate.burst
                .map(|burst| (format!("{key} (burst)"), to_value(burst))),
        );
    }

    let nonzero = |limit: Option<u64>| limit.filter(|limit| *limit > 0);
    for (name, value) in [
        (
            "queue_bytes",
            nonzero(limits.queue_bytes).map(LimitValue::Bytes),
        ),
        (
            "active_series",
            nonzero(limits.active_series).map(LimitValue::Count),
        ),
        (
            "active_streams",
            nonzero(limits.active_streams).map(LimitValue::Count),
        ),
        (
            "log_budget_bytes_per_second",
            nonzero(limits.log_budget_bytes_per_second).map(LimitValue::Bytes),
        ),
        (
            "sampled_spans_per_second",
            nonzero(limits.sampled_spans_per_second).map(LimitValue::Count),
        ),
        (
            "weight",
            limits.weight.map(u64::from).map(LimitValue::Count),
        ),
    ] {
        listed.extend(value.map(|value| (name.to_owned(), value)));
    }
    listed
}
