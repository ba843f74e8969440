//! The Fleet page.

use std::time::Duration;

use axum::{extract::Query, response::Response};
use config::fleet::EdgeStatus;
use serde::Deserialize;
use ui::{DisplayState, EdgeRow, FleetPage, Pagination, RevisionRow};

use super::PageRequest;
use crate::admin::fleet;

/// Maximum number of rows on a page.
const ROWS_MAX: usize = 200;

#[derive(Debug, Deserialize)]
pub(super) struct EdgeFilter {
    #[serde(default)]
    search: String,
    page: Option<usize>,
    revision_page: Option<usize>,
}

pub(super) async fn page(request: PageRequest, Query(filter): Query<EdgeFilter>) -> Response {
    let listings = fleet::collect(&request.app).await;
    let wanted = filter.search.trim().to_lowercase();
    let mut page = FleetPage {
        has_server: !listings.is_empty(),
        filter: filter.search,
        ..FleetPage::default()
    };

    let mut edges = Vec::new();
    for listing in listings {
        page.warnings.extend(listing.warning());
        page.revisions.extend(
            listing
                .count_revisions()
                .into_iter()
                .map(|count| RevisionRow {
                    group: count.group,
                    revision: count.revision,
                    edges: count.edges,
                    states: count.states,
                }),
        );
        edges.extend(listing.edges);
    }
    page.revision_pages = Pagination::new(filter.revision_page, ROWS_MAX, page.revisions.len());
    page.revisions = page.revision_pages.select(page.revisions).collect();
    for edge in &edges {
        *page.counts.entry(edge.state()).or_default() += 1;
    }
    edges.retain(|edge| {
        let version = edge.full_version();
        let fields: [&str; 7] = [
            &edge.id,
            &edge.name,
            &edge.login,
            &edge.group,
            &version,
            &edge.running_revision,
            edge.state(),
        ];
        fields
            .iter()
            .any(|field| field.to_lowercase().contains(&wanted))
    });
    edges.sort_by_cached_key(EdgeStatus::display_order);
    page.pages = Pagination::new(filter.page, ROWS_MAX, edges.len());
    page.rows = page.pages.select(edges).map(to_row).collect();
    request.respond(page.render(&request.frame))
}

fn edge_state(edge: &EdgeStatus) -> DisplayState {
    match edge.state() {
        "verified" => DisplayState::Good,
        "pending" | "inconclusive" => DisplayState::Waiting,
        _ if edge.needs_attention() => DisplayState::Bad,
        _ => DisplayState::Unknown,
    }
}

fn to_row(edge: EdgeStatus) -> EdgeRow {
    EdgeRow {
        state: edge_state(&edge),
        verdict: edge.describe(),
        version: edge.full_version(),
        id: edge.id,
        name: edge.name,
        login: edge.login,
        group: edge.group,
        is_canary: edge.is_canary,
        revision: edge.running_revision,
        last_contact: Duration::from_secs(edge.last_contact_seconds),
        queued_items: edge.queued_items,
    }
}
