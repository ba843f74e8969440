//! What this node knows about a trace: which components received, dropped or queued it, and how
//! destinations responded.

use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::redact;
use crate::{
    app::App,
    delivery::search::{self, DeadLettered, PendingSpans, QueueSearchResult},
    graph::NodeView,
    ledger::DEAD_LETTERED,
    trace_tracker::{SamplingDecision, SpanObservation, TraceHistory, TraceId},
};

/// One fact about a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TraceFinding {
    /// The component concerned, or empty.
    pub(super) component: String,
    pub(super) what: FindingKind,
    /// The rest of a sentence whose subject is the component.
    pub(super) text: String,
    /// When it happened, in Unix seconds.
    pub(super) at: Option<u64>,
}

/// The outcome for the trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum FindingKind {
    /// No outcome: a remark on how complete the findings are.
    Remark,
    /// The spans were forwarded.
    Passed,
    /// The spans are queued, or await a decision.
    Waits,
    /// The spans were dropped or rejected.
    Lost,
}

/// Returns all findings, in chronological order where that is known.
pub(super) async fn collect_findings(app: &App, id: &TraceId) -> Vec<TraceFinding> {
    let services = app.services();
    let wal = services.wal().clone();
    let (trace, dead_lettered, views) = tokio::join!(
        services.trace_tracker().search(id),
        search::dead_lettered(&wal, id),
        app.components()
    );
    let id = *id;
    let queued = engine::task::run_blocking(move || search::search_queues(&wal, &id)).await;
    let queued = queued.unwrap_or_else(|_| Err(wal::Error::Closed.into()));
    let failures = services.ledger().accounts().into_iter();
    let failures = failures.filter_map(|account| {
        let backlog = account.backlog?;
        let parked = backlog.parked.and_then(|parked| parked.failure);
        let failure = backlog.last_failure.or(parked)?;
        Some((account.component, failure.message))
    });
    let failures: Vec<(String, String)> = failures.collect();
    let mut findings = describe_trace(trace, queued, dead_lettered, &views, &failures);
    for finding in &mut findings {
        finding.text = redact::text(&finding.text).into_owned();
    }
    findings
}

fn describe_trace(
    trace: TraceHistory,
    queued: Result<QueueSearchResult, search::SearchError>,
    dead_lettered: Result<Vec<DeadLettered>, crate::delivery::DeadLetterError>,
    views: &[NodeView],
    failures: &[(String, String)],
) -> Vec<TraceFinding> {
    let remark = |text: String| TraceFinding {
        component: String::new(),
        what: FindingKind::Remark,
        text,
        at: None,
    };
    let mut findings = vec![remark(format!(
        "Spans have been tracked since {} UTC. Tracking stops after an hour without a search.",
        humantime::format_rfc3339_seconds(trace.since)
            .to_string()
            .trim_end_matches('Z')
            .replace('T', " ")
    ))];
    if trace.missed > 0 {
        let text = format!("{} batches arrived too fast to be tracked.", trace.missed);
        findings.push(remark(text));
    }

    let queued = queued.unwrap_or_else(|error| {
        findings.push(remark(format!("Failed to search the queues: {error}.")));
        QueueSearchResult::default()
    });
    let dead_lettered = dead_lettered.unwrap_or_else(|error| {
        findings.push(remark(format!(
            "Failed to search the dead letters: {error}."
        )));
        Vec::new()
    });
    if !queued.is_whole {
        findings.push(remark(
            "Only part of the queued data was searched.".to_owned(),
        ));
    }

    let decides = |id: &str| {
        trace.decisions.iter().any(|(known, decision)| {
            **known == *id && !matches!(decision, Some(SamplingDecision::Logs { .. }))
        })
    };
    let is_in_wal = |id: &str| {
        let is_same = |component: &str| component.split('#').next() == Some(id);
        let is_queued = queued
            .pending
            .iter()
            .any(|pending| is_same(&pending.component));
        let refused = dead_lettered
            .iter()
            .any(|letter| is_same(&letter.component));
        is_queued || refused
    };
    for observation in &trace.observations {
        let forwards = views
            .iter()
            .any(|view| *view.id == *observation.component && view.forwards_data);
        // A backlog from before tracking started has only an outcome.
        if observation.taken > 0 || observation.forwarded > 0 || observation.refused > 0 {
            findings.push(observation_finding(
                observation,
                forwards,
                decides(&observation.component),
            ));
        }
        if !forwards {
            findings.extend(outcome_findings(
                observation,
                is_in_wal(&observation.component),
            ));
        }
    }

    findings.extend(queued.waiting_logs.into_iter().map(waiting_logs_finding));
    findings.extend(trace.decisions.iter().map(decision_finding));
    let pending = queued.pending.into_iter();
    let pending = pending.filter(|pending| !decides(&pending.component));
    findings.extend(pending.map(|pending| queued_finding(pending, failures)));
    findings.extend(dead_lettered.into_iter().map(dead_letter_finding));
    findings
}

fn observation_finding(
    observation: &SpanObservation,
    forwards: bool,
    decides: bool,
) -> TraceFinding {
    let SpanObservation {
        component,
        at,
        taken: received,
        forwarded,
        refused,
        refusal,
        ..
    } = observation;
    // A connector turns spans into metrics, and a sampler reports its own decision.
    let is_filter = component.contains("otelcol.processor.") && forwards && !decides;
    let (kind, text) = match (refusal, *received, *forwarded) {
        (Some(reason), ..) => (
            FindingKind::Lost,
            format!("refused {}: {reason}", format_spans(*refused)),
        ),
        (None, 0, forwarded) => (
            FindingKind::Passed,
            format!("received {}", format_spans(forwarded)),
        ),
        (None, received, 0) if is_filter => (
            FindingKind::Lost,
            format!("received {} and forwarded none", format_spans(received)),
        ),
        (None, received, forwarded) if is_filter && forwarded < received => (
            FindingKind::Lost,
            format!(
                "received {} and forwarded {forwarded}",
                format_spans(received)
            ),
        ),
        (None, received, _) => (
            FindingKind::Passed,
            format!("received {}", format_spans(received)),
        ),
    };

    TraceFinding {
        component: component.to_string(),
        what: kind,
        text,
        at: unix_seconds(*at),
    }
}

/// The outcomes that a destination recorded. Spans that have none, and are neither queued nor dead
/// letters, are reported as unknown.
fn outcome_findings(observation: &SpanObservation, is_in_wal: bool) -> Vec<TraceFinding> {
    let mut outcomes = Vec::new();
    if observation.delivered > 0 {
        outcomes.push((
            FindingKind::Passed,
            format!("delivered {}", format_spans(observation.delivered)),
        ));
    }

    // A dead letter has a finding of its own, with the backend's error.
    let reason = observation
        .drop_reason
        .as_ref()
        .filter(|reason| !(is_in_wal && reason.starts_with(DEAD_LETTERED)));
    if let Some(reason) = reason.filter(|_| observation.dropped > 0) {
        outcomes.push((
            FindingKind::Lost,
            format!(
                "dropped {} (reason {reason})",
                format_spans(observation.dropped)
            ),
        ));
    }

    let unknown = observation
        .taken
        .saturating_sub(observation.delivered.saturating_add(observation.dropped));
    if unknown > 0 && !is_in_wal {
        let cause = match reason {
            Some(reason) => format!("part of the same request was dropped (reason {reason})"),
            None => "the Delivery table on the overview shows whether it evicted or moved data"
                .to_owned(),
        };
        outcomes.push((
            FindingKind::Remark,
            format!(
                "has no recorded outcome for {}; {cause}",
                format_spans(unknown)
            ),
        ));
    }

    let finding = |(kind, text)| TraceFinding {
        component: observation.component.to_string(),
        what: kind,
        text,
        at: unix_seconds(observation.at),
    };
    outcomes.into_iter().map(finding).collect()
}

fn decision_finding(
    (component, decision): &(std::sync::Arc<str>, Option<SamplingDecision>),
) -> TraceFinding {
    let (kind, text) = match decision {
        Some(SamplingDecision::Waits(text)) => (FindingKind::Waits, text.clone()),
        Some(SamplingDecision::Kept(text)) => (FindingKind::Passed, text.clone()),
        Some(SamplingDecision::Dropped(text)) => (FindingKind::Lost, text.clone()),
        Some(SamplingDecision::Logs { text, are_kept }) if *are_kept => {
            (FindingKind::Passed, text.clone())
        }
        // The owner's reason for dropping the trace remains the headline.
        Some(SamplingDecision::Logs { text, .. }) => (FindingKind::Remark, text.clone()),
        None => (
            FindingKind::Remark,
            "did not report its decision: it is blocked by its outputs".to_owned(),
        ),
    };
    TraceFinding {
        component: component.to_string(),
        what: kind,
        text,
        at: None,
    }
}

fn queued_finding(pending: PendingSpans, failures: &[(String, String)]) -> TraceFinding {
    let reason = failures
        .iter()
        .find(|(component, _)| *component == pending.component);
    let text = match reason {
        Some((_, message)) => format!(
            "has {} queued: {message}",
            format_spans(pending.spans as u32)
        ),
        None => format!("has {} queued", format_spans(pending.spans as u32)),
    };
    TraceFinding {
        component: pending.component,
        what: FindingKind::Waits,
        text,
        at: unix_seconds(pending.since),
    }
}

fn waiting_logs_finding(waiting: PendingSpans) -> TraceFinding {
    let records = match waiting.spans {
        1 => "1 log record".to_owned(),
        many => format!("{many} log records"),
    };
    TraceFinding {
        component: waiting.component,
        what: FindingKind::Waits,
        text: format!("has {records} waiting for the trace's decision"),
        at: unix_seconds(waiting.since),
    }
}

fn dead_letter_finding(letter: DeadLettered) -> TraceFinding {
    let DeadLettered {
        component,
        spans: count,
        message,
        at,
    } = letter;
    TraceFinding {
        component,
        what: FindingKind::Lost,
        text: format!(
            "stored {} as a dead letter after the destination rejected it: {message}",
            format_spans(count as u32)
        ),
        at: unix_seconds(at),
    }
}

fn format_spans(count: u32) -> String {
    match count {
        1 => "1 span".to_owned(),
        many => format!("{many} spans"),
    }
}

fn unix_seconds(time: SystemTime) -> Option<u64> {
    let since = time.duration_since(UNIX_EPOCH).ok()?;
    Some(since.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span_observation(
        component: &str,
        received: u32,
        forwarded: u32,
        refusal: Option<&str>,
    ) -> SpanObservation {
        SpanObservation {
            component: component.into(),
            at: UNIX_EPOCH,
            taken: received,
            forwarded,
            refused: u32::from(refusal.is_some()),
            refusal: refusal.map(str::to_owned),
            delivered: 0,
            dropped: 0,
            drop_reason: None,
        }
    }

    #[test]
    fn describes_what_each_component_did() {
        let filter = "otelcol.processor.filter.a";
        for (observation, forwards, decides, kind, text) in [
            (
                span_observation("otelcol.receiver.otlp.a", 0, 3, None),
                true,
                false,
                FindingKind::Passed,
                "received 3 spans",
            ),
            (
                span_observation(filter, 1, 0, None),
                true,
                false,
                FindingKind::Lost,
                "received 1 span and forwarded none",
            ),
            (
                span_observation(filter, 3, 2, None),
                true,
                false,
                FindingKind::Lost,
                "received 3 spans and forwarded 2",
            ),
            (
                span_observation(filter, 3, 0, None),
                true,
                true,
                FindingKind::Passed,
                "received 3 spans",
            ),
            (
                span_observation("otelcol.connector.spanmetrics.a", 3, 0, None),
                true,
                false,
                FindingKind::Passed,
                "received 3 spans",
            ),
            (
                span_observation("b", 0, 0, Some("full")),
                false,
                false,
                FindingKind::Lost,
                "refused 1 span: full",
            ),
        ] {
            let finding = observation_finding(&observation, forwards, decides);
            assert_eq!((finding.what, &*finding.text), (kind, text));
        }
    }

    #[test]
    fn spans_that_left_the_queue_without_an_outcome_are_unknown() {
        let findings = outcome_findings(&span_observation("b", 3, 0, None), false);
        assert!(
            findings[0]
                .text
                .starts_with("has no recorded outcome for 3 spans"),
            "{findings:?}"
        );
    }

    #[test]
    fn queued_and_rejected_spans_include_the_reason() {
        let trace = TraceHistory {
            since: UNIX_EPOCH,
            missed: 2,
            observations: vec![span_observation("b", 3, 0, None)],
            decisions: vec![(
                "s".into(),
                Some(SamplingDecision::Waits("waits".to_owned())),
            )],
        };
        let pending = |component: &str| PendingSpans {
            component: component.to_owned(),
            spans: 3,
            since: UNIX_EPOCH,
        };
        let queued = QueueSearchResult {
            pending: vec![pending("b#x"), pending("s")],
            waiting_logs: vec![pending("s")],
            is_whole: true,
        };
        let dead_lettered = DeadLettered {
            component: "c".to_owned(),
            spans: 1,
            message: "too old".to_owned(),
            at: UNIX_EPOCH,
        };
        let failures = [("b#x".to_owned(), "503".to_owned())];

        let findings = describe_trace(trace, Ok(queued), Ok(vec![dead_lettered]), &[], &failures);
        let actual: Vec<_> = findings
            .iter()
            .map(|finding| (finding.what, &*finding.text))
            .collect();

        let expected = [
            (
                FindingKind::Remark,
                "Spans have been tracked since 1970-01-01 00:00:00 UTC. Tracking stops after \
                 an hour without a search.",
            ),
            (
                FindingKind::Remark,
                "2 batches arrived too fast to be tracked.",
            ),
            (FindingKind::Passed, "received 3 spans"),
            (
                FindingKind::Waits,
                "has 3 log records waiting for the trace's decision",
            ),
            (FindingKind::Waits, "waits"),
            (FindingKind::Waits, "has 3 spans queued: 503"),
            (
                FindingKind::Lost,
                "stored 1 span as a dead letter after the destination rejected it: too old",
            ),
        ];
        assert_eq!(actual, expected);
    }
}
