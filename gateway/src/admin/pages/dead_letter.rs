//! The page with the payload of a dead letter.

use std::num::NonZeroU64;

use axum::{
    extract::Query,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use protos::prometheus::Written;
use serde::Deserialize;

use super::{PageRequest, component_id};
use crate::{
    admin::{auth::refuse_payloads, redact},
    app::App,
    batch::{
        Batch, BatchContext, OtlpPayload, OtlpProfilesPayload, Payload, PrometheusPayload, Signal,
    },
    delivery::{DeadLetter, DeadLetterError, DeadLetterSelection, DeadLetters},
};

/// Maximum number of items shown, as in the live view.
const SHOWN: u64 = 100;

const NOT_DECODED: &str =
    "This payload cannot be shown here. Export it with: corten dead-letters show";

#[derive(Deserialize)]
pub(super) struct LetterQuery {
    component: String,
    id: String,
}

pub(super) async fn page(request: PageRequest, Query(query): Query<LetterQuery>) -> Response {
    if let Some(refusal) = refuse_payloads(&request.app, &request.headers) {
        return refusal;
    }
    let store = DeadLetters::new(request.app.services().wal().clone());
    let found = match find_letter(&store, &query).await {
        Ok(found) => found,
        Err(error) => {
            return (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")).into_response();
        }
    };
    let Some(letter) = &found else {
        return request.missing("This dead letter was replayed or deleted.");
    };
    let text = match describe_items(&query.component, letter) {
        Some(text) if letter.body_items() > SHOWN => {
            format!("{text}\nShowing {SHOWN} of {} items.", letter.body_items())
        }
        Some(text) => text,
        None => NOT_DECODED.to_owned(),
    };
    request.respond(request.frame.dead_letter(
        &query.component,
        &redact::text(&letter.message),
        &text,
    ))
}

/// Searches the newest letters first. The Queues page links to those, and reading all can take long.
async fn find_letter(
    store: &DeadLetters,
    query: &LetterQuery,
) -> Result<Option<DeadLetter>, DeadLetterError> {
    let mut selection = DeadLetterSelection {
        component: Some(query.component.clone()),
        ..DeadLetterSelection::default()
    };
    let lists = store.list(&selection).await?;
    let newest = lists
        .into_iter()
        .flat_map(|list| list.letters)
        .find(|letter| letter.id() == query.id);
    if newest.is_some() {
        return Ok(newest);
    }

    selection.ids.insert(query.id.clone());
    let older = store.scan(&selection).next_letter().await?;
    Ok(older.map(|(_, letter)| letter))
}

/// Formats the first items. A letter is in the wire format of its destination's family.
fn describe_items(destination: &str, letter: &DeadLetter) -> Option<String> {
    let body = letter.plain().ok()?;
    let (family, _) = component_id(destination)
        .rsplit('/')
        .next()?
        .split_once('.')?;
    let payload = match family {
        // These processors queue their input in formats of their own.
        "loki" | "prometheus" if crate::batch::exporter_type(destination).is_none() => return None,
        "loki" => return Some(log_lines(&body)),
        "otelcol" if letter.key.signal == Signal::Profiles => {
            let first = protos::profiles::select(&body, |item| item < SHOWN);
            Payload::from(OtlpProfilesPayload::plain(
                letter.body_items().min(SHOWN),
                first.into(),
            ))
        }
        "otelcol" => {
            let signal = letter.key.signal.otlp()?;
            let first = protos::split_items(signal, &body, NonZeroU64::new(SHOWN)?)
                .into_iter()
                .next()?;
            Payload::Otlp(OtlpPayload::plain(signal, first.items, first.body))
        }
        "prometheus" => {
            let first = protos::prometheus::select(&body, |item| item < SHOWN);
            Payload::Prometheus(PrometheusPayload::new(first.into(), Written::default()))
        }
        _ => return None,
    };
    Some(App::describe(&Batch {
        context: BatchContext::default(),
        payload,
    }))
}

fn log_lines(body: &[u8]) -> String {
    let entries = protos::loki::streams(body)
        .flat_map(|stream| stream.entries().map(move |entry| (stream, entry)));
    let lines = entries.take(SHOWN as usize).map(|(stream, entry)| {
        let time = jiff::Timestamp::from_nanosecond(entry.timestamp_nanoseconds().into())
            .unwrap_or_default();
        let [labels, line] = [stream.labels(), entry.line()].map(String::from_utf8_lossy);
        format!("{time} {labels} {line}")
    });
    lines.collect::<Vec<_>>().join("\n")
}
