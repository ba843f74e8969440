//! The edges of the `fleet.server` components, merged over the cluster.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Query, State},
};
use config::fleet::{FleetListing, FleetState};
use serde::Deserialize;

use crate::app::App;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FleetQuery {
    group: Option<String>,
}

/// One listing for each component.
pub(super) async fn collect(app: &App) -> Vec<FleetListing> {
    let mut listings = Vec::new();
    for view in app.components().await {
        let port = app.port(&view.id).await;
        if let Some(state) = port.and_then(|port| port.find_reload_state::<FleetState>()) {
            listings.push(state.list(app.services().cluster(), &view.id).await);
        }
    }
    listings
}

/// `GET /api/v0/fleet`
pub(super) async fn serve_json(
    State(app): State<Arc<App>>,
    Query(query): Query<FleetQuery>,
) -> Json<Vec<FleetListing>> {
    let mut listings = collect(&app).await;
    if let Some(group) = &query.group {
        listings.retain(|listing| listing.groups.contains(group));
        for listing in &mut listings {
            listing.edges.retain(|edge| edge.group == *group);
        }
    }
    Json(listings)
}
