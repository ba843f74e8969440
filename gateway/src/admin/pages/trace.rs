//! Searches all nodes for a trace: in their tracked spans, sampling decisions and queues.

use std::time::{Duration, UNIX_EPOCH};

use ui::{DisplayState, TraceFinding, TraceReport};

use super::cluster::trace_owner;
use crate::{
    admin::{
        findings::{self, FindingKind},
        peer_queries::{self, PeerQuery, PeerResponses},
    },
    app::App,
    trace_tracker::TraceId,
};

pub(super) async fn find_trace(app: &App, id: &TraceId) -> TraceReport {
    let text = format!("{:032x}", u128::from_be_bytes(*id));
    let PeerResponses { given, silent } =
        peer_queries::query_all::<Vec<findings::TraceFinding>>(app, &PeerQuery::Trace(text)).await;
    let me = app.services().cluster().member().unwrap_or_default();
    let findings = given.into_iter().flat_map(|(node, findings)| {
        let node = if node == me { String::new() } else { node };
        findings
            .into_iter()
            .map(move |finding| display_finding(finding, node.clone()))
    });
    TraceReport {
        findings: findings.collect(),
        owner: trace_owner(app, id),
        silent,
    }
}

fn display_finding(finding: findings::TraceFinding, node: String) -> TraceFinding {
    TraceFinding {
        node,
        component: finding.component,
        state: match finding.what {
            FindingKind::Remark => DisplayState::Unknown,
            FindingKind::Passed => DisplayState::Good,
            FindingKind::Waits => DisplayState::Waiting,
            FindingKind::Lost => DisplayState::Bad,
        },
        text: finding.text,
        at: finding
            .at
            .map(|seconds| UNIX_EPOCH + Duration::from_secs(seconds)),
    }
}
