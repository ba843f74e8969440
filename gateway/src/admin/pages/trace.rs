//! Looks for a trace: on all nodes, in what they noted, decided and owe.

use std::time::{Duration, UNIX_EPOCH};

use ui::{Finding, State, Traced};

use super::cluster::owned;
use crate::{
    admin::{
        findings::{self, What},
        peer_queries::{self, Answers, Question},
    },
    app::App,
    trail::TraceId,
};

pub(super) async fn find(app: &App, id: &TraceId) -> Traced {
    let text = format!("{:032x}", u128::from_be_bytes(*id));
    let Answers { given, silent } =
        peer_queries::ask::<Vec<findings::Finding>>(app, &Question::Trace(text)).await;
    let me = app.services().tier().member().unwrap_or_default();
    let findings = given.into_iter().flat_map(|(node, findings)| {
        let node = match node == me {
            true => String::new(),
            false => node,
        };
        findings
            .into_iter()
            .map(move |finding| shown(finding, node.clone()))
    });
    Traced {
        findings: findings.collect(),
        owner: owned(app, id),
        silent,
    }
}

fn shown(finding: findings::Finding, node: String) -> Finding {
    Finding {
        node,
        component: finding.component,
        state: match finding.what {
            What::Remark => State::Unknown,
            What::Passed => State::Good,
            What::Waits => State::Waiting,
            What::Lost => State::Bad,
        },
        text: finding.text,
        at: finding
            .at
            .map(|seconds| UNIX_EPOCH + Duration::from_secs(seconds)),
    }
}
