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
pub(super) async fn of(app: &App, id: &TraceId) -> Vec<TraceFinding> {
    let services = app.services();
    let log = services.wal().clone();
    let (trace, dead_lettered, views) = tokio::join!(
        services.trail().search(id),
        search::dead_lettered(&log, id),
        app.components()
    );
    let id = *id;
    let owed = tokio::task::spawn_blocking(move || search::search_queues(&log, &id)).await;
    let owed = owed.unwrap_or_else(|_| Err(wal::Error::Closed.into()));
    let setbacks = services.ledger().accounts().into_iter();
    let setbacks = setbacks.filter_map(|account| {
        let setback = account.owed?.setback?;
        Some((account.component, setback.message))
    });
    let setbacks: Vec<(String, String)> = setbacks.collect();
    let mut findings = describe(trace, owed, dead_lettered, &views, &setbacks);
    for finding in &mut findings {
        finding.text = redact::text(&finding.text).into_owned();
    }
    findings
}

fn describe(
    trace: TraceHistory,
    owed: Result<QueueSearchResult, search::SearchError>,
    dead_lettered: Result<Vec<DeadLettered>, crate::delivery::DeadLetterError>,
    views: &[NodeView],
    setbacks: &[(String, String)],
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
    let owed = owed.unwrap_or_else(|error| {
        findings.push(remark(format!("Failed to search the queues: {error}.")));
        QueueSearchResult::default()
    });
    let dead_lettered = dead_lettered.unwrap_or_else(|error| {
        findings.push(remark(format!(
            "Failed to search the dead letters: {error}."
        )));
        Vec::new()
    });
    if !owed.is_whole {
        findings.push(remark(
            "Only part of the queued data was searched.".to_owned(),
        ));
    }
    let decides = |id: &str| trace.decisions.iter().any(|(known, _)| **known == *id);
    let is_in_wal = |id: &str| {
        let is_it = |component: &str| component.split('#').next() == Some(id);
        let waits = owed.owing.iter().any(|owing| is_it(&owing.component));
        let refused = dead_lettered.iter().any(|letter| is_it(&letter.component));
        waits || refused
    };
    for seen in &trace.observations {
        let hands_on = views
            .iter()
            .any(|view| *view.id == *seen.component && view.hands_on);
        // A backlog from before tracking started has only an outcome.
        if seen.taken > 0 || seen.handed_on > 0 || seen.refused > 0 {
            findings.push(observation(seen, hands_on, decides(&seen.component)));
        }
        if !hands_on {
            findings.extend(outcomes(seen, is_in_wal(&seen.component)));
        }
    }
    findings.extend(trace.decisions.iter().map(decision));
    let owing = owed.owing.into_iter();
    let owing = owing.filter(|owing| !decides(&owing.component));
    findings.extend(owing.map(|owing| waiting(owing, setbacks)));
    findings.extend(dead_lettered.into_iter().map(letter));
    findings
}

fn observation(seen: &SpanObservation, hands_on: bool, decides: bool) -> TraceFinding {
    let SpanObservation {
        component,
        at,
        taken,
        handed_on,
        refused,
        refusal,
        ..
    } = seen;
    // A connector turns spans into metrics, and a sampler reports its own decision.
    let is_filter = component.contains("otelcol.processor.") && hands_on && !decides;
    let (what, text) = match (refusal, *taken, *handed_on) {
        (Some(why), ..) => (
            FindingKind::Lost,
            format!("refused {}: {why}", spans(*refused)),
        ),
        (None, 0, handed_on) => (
            FindingKind::Passed,
            format!("received {}", spans(handed_on)),
        ),
        (None, taken, 0) if is_filter => (
            FindingKind::Lost,
            format!("received {} and forwarded none", spans(taken)),
        ),
        (None, taken, handed_on) if is_filter && handed_on < taken => (
            FindingKind::Lost,
            format!("received {} and forwarded {handed_on}", spans(taken)),
        ),
        (None, taken, _) => (FindingKind::Passed, format!("received {}", spans(taken))),
    };
    TraceFinding {
        component: component.to_string(),
        what,
        text,
        at: seconds(*at),
    }
}

/// The outcomes that a destination recorded. Spans that have none, and are neither queued nor dead
/// letters, are reported as unknown.
fn outcomes(seen: &SpanObservation, is_in_wal: bool) -> Vec<TraceFinding> {
    let mut outcomes = Vec::new();
    if seen.delivered > 0 {
        outcomes.push((
            FindingKind::Passed,
            format!("delivered {}", spans(seen.delivered)),
        ));
    }

    // A dead letter has a finding of its own, with the backend's error.
    let reason = seen
        .drop_reason
        .as_ref()
        .filter(|reason| !(is_in_wal && reason.starts_with(DEAD_LETTERED)));
    if let Some(reason) = reason.filter(|_| seen.dropped > 0) {
        outcomes.push((
            FindingKind::Lost,
            format!("dropped {} (reason {reason})", spans(seen.dropped)),
        ));
    }

    let unknown = seen
        .taken
        .saturating_sub(seen.delivered.saturating_add(seen.dropped));
    if unknown > 0 && !is_in_wal {
        let cause = match reason {
            Some(reason) => format!("part of the same request was dropped (reason {reason})"),
            None => "the Delivery table on the overview shows whether it evicted or moved data"
                .to_owned(),
        };
        outcomes.push((
            FindingKind::Remark,
            format!("has no recorded outcome for {}; {cause}", spans(unknown)),
        ));
    }

    let finding = |(what, text)| TraceFinding {
        component: seen.component.to_string(),
        what,
        text,
        at: seconds(seen.at),
    };
    outcomes.into_iter().map(finding).collect()
}

fn decision((component, said): &(std::sync::Arc<str>, Option<SamplingDecision>)) -> TraceFinding {
    let (what, text) = match said {
        Some(SamplingDecision::Waits(text)) => (FindingKind::Waits, text.clone()),
        Some(SamplingDecision::Kept(text)) => (FindingKind::Passed, text.clone()),
        Some(SamplingDecision::Dropped(text)) => (FindingKind::Lost, text.clone()),
        None => (
            FindingKind::Remark,
            "did not report its decision: it is blocked by its outputs".to_owned(),
        ),
    };
    TraceFinding {
        component: component.to_string(),
        what,
        text,
        at: None,
    }
}

fn waiting(owing: PendingSpans, setbacks: &[(String, String)]) -> TraceFinding {
    let why = setbacks
        .iter()
        .find(|(component, _)| *component == owing.component);
    let text = match why {
        Some((_, message)) => format!("has {} queued: {message}", spans(owing.spans as u32)),
        None => format!("has {} queued", spans(owing.spans as u32)),
    };
    TraceFinding {
        component: owing.component,
        what: FindingKind::Waits,
        text,
        at: seconds(owing.since),
    }
}

fn letter(letter: DeadLettered) -> TraceFinding {
    let DeadLettered {
        component,
        spans: count,
        words,
        at,
    } = letter;
    TraceFinding {
        component,
        what: FindingKind::Lost,
        text: format!(
            "stored {} as a dead letter after the destination rejected it: {words}",
            spans(count as u32)
        ),
        at: seconds(at),
    }
}

fn spans(count: u32) -> String {
    match count {
        1 => "1 span".to_owned(),
        many => format!("{many} spans"),
    }
}

fn seconds(time: SystemTime) -> Option<u64> {
    let since = time.duration_since(UNIX_EPOCH).ok()?;
    Some(since.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(component: &str, taken: u32, handed_on: u32, refusal: Option<&str>) -> SpanObservation {
        SpanObservation {
            component: component.into(),
            at: UNIX_EPOCH,
            taken,
            handed_on,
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
        for (seen, hands_on, decides, what, text) in [
            (
                seen("otelcol.receiver.otlp.a", 0, 3, None),
                true,
                false,
                FindingKind::Passed,
                "received 3 spans",
            ),
            (
                seen(filter, 1, 0, None),
                true,
                false,
                FindingKind::Lost,
                "received 1 span and forwarded none",
            ),
            (
                seen(filter, 3, 2, None),
                true,
                false,
                FindingKind::Lost,
                "received 3 spans and forwarded 2",
            ),
            (
                seen(filter, 3, 0, None),
                true,
                true,
                FindingKind::Passed,
                "received 3 spans",
            ),
            (
                seen("otelcol.connector.spanmetrics.a", 3, 0, None),
                true,
                false,
                FindingKind::Passed,
                "received 3 spans",
            ),
            (
                seen("b", 0, 0, Some("full")),
                false,
                false,
                FindingKind::Lost,
                "refused 1 span: full",
            ),
        ] {
            let finding = observation(&seen, hands_on, decides);
            assert_eq!((finding.what, &*finding.text), (what, text));
        }
    }

    #[test]
    fn spans_that_left_the_queue_without_an_outcome_are_unknown() {
        let findings = outcomes(&seen("b", 3, 0, None), false);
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
            observations: vec![seen("b", 3, 0, None)],
            decisions: vec![(
                "s".into(),
                Some(SamplingDecision::Waits("waits".to_owned())),
            )],
        };
        let owing = |component: &str| PendingSpans {
            component: component.to_owned(),
            spans: 3,
            since: UNIX_EPOCH,
        };
        let owed = QueueSearchResult {
            owing: vec![owing("b#x"), owing("s")],
            is_whole: true,
        };
        let dead_lettered = DeadLettered {
            component: "c".to_owned(),
            spans: 1,
            words: "too old".to_owned(),
            at: UNIX_EPOCH,
        };
        let setbacks = [("b#x".to_owned(), "503".to_owned())];
        let findings = describe(trace, Ok(owed), Ok(vec![dead_lettered]), &[], &setbacks);
        let told: Vec<_> = findings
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
            (FindingKind::Waits, "waits"),
            (FindingKind::Waits, "has 3 spans queued: 503"),
            (
                FindingKind::Lost,
                "stored 1 span as a dead letter after the destination rejected it: too old",
            ),
        ];
        assert_eq!(told, expected);
    }
}
