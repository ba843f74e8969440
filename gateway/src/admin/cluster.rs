//! Cluster membership, in Alloy's API format and in Corten's more detailed one.

use std::sync::Arc;

use axum::{
    Json,
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};

use super::{
    pages::states::display_problem,
    status::{problem_json, warning_json},
};
use crate::{
    app::App,
    cluster::PeerStatus,
    services::{NodeProblem, ProblemSeverity},
};

/// `GET /api/v0/web/peers`: an array, empty if there is no cluster.
pub(super) async fn peers(State(app): State<Arc<App>>) -> Json<Vec<PeerStatus>> {
    let cluster_status = app.services().cluster().status();
    Json(
        cluster_status
            .map(|cluster_status| cluster_status.peers)
            .unwrap_or_default(),
    )
}

/// `GET /api/v0/cluster`
pub(super) async fn cluster_status(State(app): State<Arc<App>>) -> Response {
    match app.services().cluster().status() {
        Some(status) => {
            let mut response = json!(status);
            insert_problems(&mut response, app.cluster_problems(&status));
            Json(response).into_response()
        }
        None => not_clustered(),
    }
}

/// Sets the fields `problems` and `warnings`, in the format of the status API.
fn insert_problems(response: &mut Value, all: Vec<NodeProblem>) {
    let (mut problems, mut warnings) = (Vec::new(), Vec::new());
    for problem in all {
        if problem.severity == ProblemSeverity::Warning {
            warnings.push(warning_json(&display_problem(problem)));
        } else {
            problems.push(problem_json(&display_problem(problem)));
        }
    }
    response["problems"] = problems.into();
    response["warnings"] = warnings.into();
}

/// `POST /api/v0/cluster/forget`
pub(super) async fn forget_missing(State(app): State<Arc<App>>) -> Response {
    match app.services().cluster().forget_missing().await {
        Some(summary) => Json(summary).into_response(),
        None => not_clustered(),
    }
}

fn not_clustered() -> Response {
    let text = "this node is not part of a cluster (--cluster.enabled)\n";
    (StatusCode::NOT_FOUND, text).into_response()
}
