//! What this node knows of a trace: who saw it, who dropped or holds it, and what destinations said.

use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::redact;
use crate::{
    app::App,
    delivery::search::{self, DeadLettered, Found, PendingSpans},
    graph::NodeView,
    trail::{Decision, Observation, Trace, TraceId},
};

/// Something that is known of a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Finding {
    /// The component that it is about, if it is about one.
    pub(super) component: String,
    pub(super) what: What,
    /// The rest of a sentence that begins with the component.
    pub(super) text: String,
    /// When it was so, in seconds since 1970.
    pub(super) at: Option<u64>,
}

/// What has happened to the trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum What {
    /// Nothing: it says how much is known.
    Remark,
    /// It went on.
    Passed,
    /// It waits.
    Waits,
    /// It got no further.
    Lost,
}

/// All that is known, in the order in which it happened as far as that can be told.
pub(super) async fn of(app: &App, id: &TraceId) -> Vec<Finding> {
    let services = app.services();
    let log = services.log().clone();
    let (trace, dead_lettered, views) = tokio::join!(
        services.trail().ask(id),
        search::dead_lettered(&log, id),
        app.components()
    );
    let id = *id;
    let owed = tokio::task::spawn_blocking(move || search::owed(&log, &id)).await;
    let owed = owed.unwrap_or_else(|error| Err(error.to_string()));
    let setbacks = services.ledger().accounts().into_iter();
    let setbacks = setbacks.filter_map(|account| {
        let setback = account.owed?.setback?;
        Some((account.component, setback.message))
    });
    let setbacks: Vec<(String, String)> = setbacks.collect();
    let mut findings = tell(trace, owed, dead_lettered, &views, &setbacks);
    for finding in &mut findings {
        finding.text = redact::text(&finding.text).into_owned();
    }
    findings
}

fn tell(
    trace: Trace,
    owed: Result<Found, String>,
    dead_lettered: Result<Vec<DeadLettered>, String>,
    views: &[NodeView],
    setbacks: &[(String, String)],
) -> Vec<Finding> {
    let remark = |text: String| Finding {
        component: String::new(),
        what: What::Remark,
        text,
        at: None,
    };
    let mut findings = vec![remark(format!(
        "Spans are noted since {} UTC, as long as somebody asks at least once an hour.",
        humantime::format_rfc3339_seconds(trace.since)
            .to_string()
            .trim_end_matches('Z')
            .replace('T', " ")
    ))];
    if trace.missed > 0 {
        let text = format!("{} batches came too fast to be noted.", trace.missed);
        findings.push(remark(text));
    }
    let owed = owed.unwrap_or_else(|error| {
        findings.push(remark(format!("Queues cannot be searched: {error}.")));
        Found::default()
    });
    let dead_lettered = dead_lettered.unwrap_or_else(|error| {
        findings.push(remark(format!("Dead letters cannot be searched: {error}.")));
        Vec::new()
    });
    if !owed.is_whole {
        findings.push(remark("More is queued than was searched.".to_owned()));
    }
    let decides = |id: &str| trace.decisions.iter().any(|(known, _)| **known == *id);
    let is_settled = |id: &str| {
        let is_it = |component: &str| component.split('#').next() == Some(id);
        let waits = owed.owing.iter().any(|owing| is_it(&owing.component));
        let refused = dead_lettered.iter().any(|letter| is_it(&letter.component));
        owed.is_whole && !waits && !refused
    };
    for seen in &trace.observations {
        let hands_on = views
            .iter()
            .any(|view| *view.id == *seen.component && view.hands_on);
        findings.push(observation(
            seen,
            hands_on,
            decides(&seen.component),
            is_settled(&seen.component),
        ));
    }
    findings.extend(trace.decisions.iter().map(decision));
    let owing = owed.owing.into_iter();
    let owing = owing.filter(|owing| !decides(&owing.component));
    findings.extend(owing.map(|owing| waiting(owing, setbacks)));
    findings.extend(dead_lettered.into_iter().map(letter));
    findings
}

fn observation(seen: &Observation, hands_on: bool, decides: bool, is_settled: bool) -> Finding {
    let Observation {
        component,
        at,
        taken,
        handed_on,
        refused,
        refusal,
    } = seen;
    // A connector makes metrics of spans, and a sampler speaks for itself.
    let is_filter = component.contains("otelcol.processor.") && hands_on && !decides;
    let (what, text) = match (refusal, *taken, *handed_on) {
        (Some(why), ..) => (
            What::Lost,
            format!("has refused {}: {why}", spans(*refused)),
        ),
        (None, 0, handed_on) => (What::Passed, format!("has brought {}", spans(handed_on))),
        (None, taken, 0) if is_filter => (
            What::Lost,
            format!("took {} and handed none on", spans(taken)),
        ),
        (None, taken, handed_on) if is_filter && handed_on < taken => (
            What::Passed,
            format!("took {} and handed {handed_on} on", spans(taken)),
        ),
        (None, taken, _) if !hands_on && is_settled => (
            What::Passed,
            format!(
                "took {} and has none queued: its destination has them",
                spans(taken)
            ),
        ),
        (None, taken, _) => (What::Passed, format!("took {}", spans(taken))),
    };
    Finding {
        component: component.to_string(),
        what,
        text,
        at: seconds(*at),
    }
}

fn decision((component, said): &(std::sync::Arc<str>, Option<Decision>)) -> Finding {
    let (what, text) = match said {
        Some(Decision::Waits(text)) => (What::Waits, text.clone()),
        Some(Decision::Kept(text)) => (What::Passed, text.clone()),
        Some(Decision::Dropped(text)) => (What::Lost, text.clone()),
        None => (
            What::Remark,
            "does not say what it has decided: it waits for its outputs".to_owned(),
        ),
    };
    Finding {
        component: component.to_string(),
        what,
        text,
        at: None,
    }
}

fn waiting(owing: PendingSpans, setbacks: &[(String, String)]) -> Finding {
    let why = setbacks
        .iter()
        .find(|(component, _)| *component == owing.component);
    let text = match why {
        Some((_, message)) => format!("has {} queued: {message}", spans(owing.spans as u32)),
        None => format!("has {} queued", spans(owing.spans as u32)),
    };
    Finding {
        component: owing.component,
        what: What::Waits,
        text,
        at: seconds(owing.since),
    }
}

fn letter(letter: DeadLettered) -> Finding {
    let DeadLettered {
        component,
        spans: count,
        words,
        at,
    } = letter;
    Finding {
        component,
        what: What::Lost,
        text: format!(
            "keeps {} as a dead letter, for its destination has refused it: {words}",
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

    fn seen(component: &str, taken: u32, handed_on: u32, refusal: Option<&str>) -> Observation {
        Observation {
            component: component.into(),
            at: UNIX_EPOCH,
            taken,
            handed_on,
            refused: u32::from(refusal.is_some()),
            refusal: refusal.map(str::to_owned),
        }
    }

    #[test]
    fn it_is_said_what_each_component_did() {
        let filter = "otelcol.processor.filter.a";
        for (seen, hands_on, decides, what, text) in [
            (
                seen("otelcol.receiver.otlp.a", 0, 3, None),
                true,
                false,
                What::Passed,
                "has brought 3 spans",
            ),
            (
                seen(filter, 1, 0, None),
                true,
                false,
                What::Lost,
                "took 1 span and handed none on",
            ),
            (
                seen(filter, 3, 2, None),
                true,
                false,
                What::Passed,
                "took 3 spans and handed 2 on",
            ),
            (
                seen(filter, 3, 0, None),
                true,
                true,
                What::Passed,
                "took 3 spans",
            ),
            (
                seen("otelcol.connector.spanmetrics.a", 3, 0, None),
                true,
                false,
                What::Passed,
                "took 3 spans",
            ),
            (
                seen("b", 0, 0, Some("full")),
                false,
                false,
                What::Lost,
                "has refused 1 span: full",
            ),
        ] {
            let finding = observation(&seen, hands_on, decides, false);
            assert_eq!((finding.what, &*finding.text), (what, text));
        }
        let finding = observation(&seen("b", 3, 0, None), false, false, true);
        assert!(
            finding.text.ends_with("its destination has them"),
            "{finding:?}"
        );
    }

    #[test]
    fn what_waits_and_what_was_refused_is_told_with_the_reason() {
        let trace = Trace {
            since: UNIX_EPOCH,
            missed: 2,
            observations: vec![seen("b", 3, 0, None)],
            decisions: vec![("s".into(), Some(Decision::Waits("waits".to_owned())))],
        };
        let owing = |component: &str| PendingSpans {
            component: component.to_owned(),
            spans: 3,
            since: UNIX_EPOCH,
        };
        let owed = Found {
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
        let findings = tell(trace, Ok(owed), Ok(vec![dead_lettered]), &[], &setbacks);
        let told: Vec<_> = findings
            .iter()
            .map(|finding| (finding.what, &*finding.text))
            .collect();
        let expected = [
            (
                What::Remark,
                "Spans are noted since 1970-01-01 00:00:00 UTC, as long as somebody asks at least once an hour.",
            ),
            (What::Remark, "2 batches came too fast to be noted."),
            (What::Passed, "took 3 spans"),
            (What::Waits, "waits"),
            (What::Waits, "has 3 spans queued: 503"),
            (
                What::Lost,
                "keeps 1 span as a dead letter, for its destination has refused it: too old",
            ),
        ];
        assert_eq!(told, expected);
    }
}
