//! Streams the rate at which each component forwards data, in the format of Alloy's graph API.
//!
//! Alloy counts what its components publish for live debugging. Corten's ports always count items,
//! so this decodes nothing and does not slow the pipeline.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes},
    extract::{Path, Query, State},
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use futures::stream;
use serde::{Deserialize, Serialize};

use super::live::MARK;
use crate::{app::App, batch::Signal, graph::NodeView};

/// The default and maximum measurement window in seconds, as in Alloy.
const WINDOW: u64 = 5;
const WINDOW_MAX: u64 = 60;

#[derive(Deserialize)]
pub(super) struct FlowParameters {
    /// The measurement window, in seconds.
    window: Option<String>,
}

#[derive(Debug, PartialEq, Serialize)]
struct FlowRate {
    #[serde(rename = "componentID")]
    component: String,
    rate: f64,
    #[serde(rename = "type")]
    kind: &'static str,
    #[serde(rename = "targetComponentIDs")]
    targets: Vec<String>,
}

/// Streams the rates of the components that are not in a module.
pub(super) async fn stream_root(
    app: State<Arc<App>>,
    parameters: Query<FlowParameters>,
) -> Response {
    stream_rates(app, String::new(), parameters).await
}

/// Streams the rates of the components of one module.
pub(super) async fn stream_module(
    app: State<Arc<App>>,
    Path(module): Path<String>,
    parameters: Query<FlowParameters>,
) -> Response {
    stream_rates(app, module, parameters).await
}

async fn stream_rates(
    State(app): State<Arc<App>>,
    module: String,
    Query(parameters): Query<FlowParameters>,
) -> Response {
    let window = match parameters.window.as_deref() {
        None | Some("") => Some(WINDOW),
        Some(window) => window
            .parse()
            .ok()
            .filter(|seconds| (1..=WINDOW_MAX).contains(seconds)),
    };
    let Some(window) = window.map(Duration::from_secs) else {
        let reason = "Invalid window: must be an integer between 1 and 60\n";
        return (StatusCode::BAD_REQUEST, reason).into_response();
    };

    let before = app.components().await;
    let has_module = |view: &NodeView| view.modules.iter().any(|known| **known == *module);
    if !module.is_empty() && !before.iter().any(has_module) {
        return (StatusCode::INTERNAL_SERVER_ERROR, "module not found\n").into_response();
    }

    let texts = stream::unfold(before, move |before| {
        let app = app.clone();
        let module = module.clone();
        async move {
            tokio::time::sleep(window).await;
            let after = app.components().await;
            let flows = flow_rates(&before, &after, &module, window);
            let text = serde_json::to_string(&flows).unwrap_or_default() + MARK;
            Some((Ok::<Bytes, Infallible>(text.into()), after))
        }
    });

    let content_type = [(CONTENT_TYPE, "text/plain; charset=utf-8")];
    (content_type, Body::from_stream(texts)).into_response()
}

/// Computes the rates between two snapshots. Items are counted at the receiving component, so its
/// count is attributed to every component that sends to it.
fn flow_rates(
    before: &[NodeView],
    after: &[NodeView],
    module: &str,
    window: Duration,
) -> Vec<FlowRate> {
    let taken_before = |view: &NodeView| {
        let old = before.iter().find(|old| old.id == view.id);
        old.map_or(view.taken, |old| old.taken)
    };
    let within = after.iter().filter(|view| view.module_id() == module);
    let growths = within.map(|view| {
        let pairs = view.taken.into_iter().zip(taken_before(view));
        let growth: Vec<u64> = pairs.map(|(now, old)| now.saturating_sub(old)).collect();
        (view, growth)
    });
    let growths: Vec<(&NodeView, Vec<u64>)> = growths.collect();

    let mut flows = Vec::new();
    for (view, own) in &growths {
        let sends_to =
            |target: &NodeView| view.sends_to.iter().any(|name| name == target.local_id());
        for signal in Signal::ALL {
            let targets = growths.iter().filter(|(target, _)| sends_to(target));
            let targets =
                targets.map(|(target, growth)| (target.id.to_string(), growth[signal as usize]));
            let targets: Vec<(String, u64)> = targets.filter(|(_, items)| *items > 0).collect();
            let forwarded = targets.iter().map(|(_, items)| *items).max();
            // A component without outputs shows its input rate.
            let count = forwarded.unwrap_or(if view.sends_to.is_empty() {
                own[signal as usize]
            } else {
                0
            });
            if count > 0 {
                flows.push(FlowRate {
                    component: view.id.to_string(),
                    rate: count as f64 / window.as_secs_f64(),
                    kind: data_type_name(&view.name, signal),
                    targets: targets.into_iter().map(|(target, _)| target).collect(),
                });
            }
        }
    }
    flows
}

/// Returns Alloy's name for the type of data that a component emits.
fn data_type_name(name: &str, signal: Signal) -> &'static str {
    match (name.starts_with("otelcol."), signal) {
        (true, Signal::Logs) => "otel_log",
        (true, Signal::Metrics) => "otel_metric",
        (_, Signal::Traces) => "otel_trace",
        (false, Signal::Logs) => "loki_log",
        (false, Signal::Metrics) => "prometheus_metric",
        (_, Signal::Profiles) => "profile",
    }
}
