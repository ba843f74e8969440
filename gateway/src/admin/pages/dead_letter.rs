//! The lists of dead letters, and the page with the payload of one. Both open for any member.

use std::{collections::BTreeMap, num::NonZeroU64};

use axum::{
    extract::Query,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use protos::prometheus::Written;
use serde::{Deserialize, Serialize};
use ui::{DeadLetterList, DeadLetterRow};

use super::{PageRequest, component_id};
use crate::{
    admin::{
        action::ActionError,
        auth::refuse_payloads,
        dead_letters::open_store,
        peer_queries::{PeerQuery, query_member},
        redact,
    },
    app::App,
    batch::{
        Batch, BatchContext, OtlpPayload, OtlpProfilesPayload, Payload, PrometheusPayload, Signal,
        exact_name,
    },
    delivery::{DeadLetter, DeadLetterSelection},
};

/// The number of dead letters per destination on one page.
const PAGE_LETTERS: usize = 50;

/// Maximum number of items shown, as in the live view.
const SHOWN: u64 = 100;

const NOT_DECODED: &str =
    "This payload cannot be shown here. Export it with: corten dead-letters show";

/// Identifies a dead letter.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::admin) struct LetterQuery {
    component: String,
    id: String,
    checksum: Option<u64>,
    /// Saves searching the letters of other tenants.
    tenant: Option<String>,
    /// The member that stores it, or `None` for this node.
    node: Option<String>,
}

/// The result of reading a dead letter.
#[derive(Serialize, Deserialize)]
pub(in crate::admin) enum LetterContent {
    Found {
        error: String,
        payload: String,
    },
    Gone,
    /// The node does not allow the operator to see payloads.
    Refused,
    Unreadable(String),
}

pub(super) async fn page(request: PageRequest, Query(letter): Query<LetterQuery>) -> Response {
    if let Some(refusal) = refuse_payloads(&request.app, &request.headers) {
        return refusal;
    }
    let app = &request.app;
    let is_logged_in = app.services().admin_auth().is_logged_in(&request.headers);
    let node = letter.node.as_deref().unwrap_or(&request.frame.node);
    let content = if node == request.frame.node {
        Some(node_dead_letter(app, &letter, is_logged_in).await)
    } else {
        let query = PeerQuery::DeadLetter {
            letter: letter.clone(),
            is_logged_in,
        };
        let response = query_member(app, node, &query).await;
        response.and_then(|text| serde_json::from_str(&text).ok())
    };

    let (status, message) = match content {
        Some(LetterContent::Found { error, payload }) => {
            return request.respond(
                request
                    .frame
                    .dead_letter(&letter.component, &error, &payload),
            );
        }
        Some(LetterContent::Gone) => (
            StatusCode::NOT_FOUND,
            "This dead letter was replayed or deleted.".to_owned(),
        ),
        Some(LetterContent::Refused) => (
            StatusCode::FORBIDDEN,
            format!(
                "The node {node} shows payloads only with livedebugging enabled, or after a login."
            ),
        ),
        Some(LetterContent::Unreadable(error)) => (StatusCode::SERVICE_UNAVAILABLE, error),
        None => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("The node {node} did not respond."),
        ),
    };
    ActionError(status, message).into_response()
}

/// Reads one of this node's dead letters.
pub(in crate::admin) async fn node_dead_letter(
    app: &App,
    query: &LetterQuery,
    is_logged_in: bool,
) -> LetterContent {
    if !is_logged_in && !app.services().live_debugging().is_allowed() {
        return LetterContent::Refused;
    }
    let selection = DeadLetterSelection {
        component: Some(exact_name(&query.component)),
        tenant: query.tenant.clone(),
        ids: [query.id.clone()].into(),
        checksum: query.checksum,
        ..DeadLetterSelection::default()
    };
    let found = match open_store(app)
        .newest(&selection, 1, std::convert::identity)
        .await
    {
        Ok(found) => found,
        Err(error) => return LetterContent::Unreadable(error.to_string()),
    };
    let Some((_, letter)) = found.first() else {
        return LetterContent::Gone;
    };
    let payload = match describe_items(&query.component, letter) {
        Some(text) if letter.body_items() > SHOWN => {
            format!("{text}\nShowing {SHOWN} of {} items.", letter.body_items())
        }
        Some(text) => text,
        None => NOT_DECODED.to_owned(),
    };
    let error = redact::text(&letter.message).into_owned();
    LetterContent::Found { error, payload }
}

/// Returns a page of this node's dead letters for each destination, or only for `wanted`. The page
/// ends before the position `before`, or with the newest letter.
pub(in crate::admin) async fn node_dead_letters(
    app: &App,
    wanted: Option<&str>,
    before: Option<u64>,
) -> Vec<DeadLetterList> {
    let store = open_store(app);
    let mut lists = Vec::new();
    for (destination, _) in store.items() {
        if wanted.is_some_and(|wanted| wanted != destination) {
            continue;
        }
        let selection = DeadLetterSelection {
            component: Some(exact_name(&destination)),
            before: before.map(wal::Position::from_sequence),
            ..DeadLetterSelection::default()
        };
        let mut list = DeadLetterList {
            destination,
            ..DeadLetterList::default()
        };
        match store.newest(&selection, PAGE_LETTERS + 1, letter_row).await {
            Ok(rows) => {
                let end_at =
                    |index: usize| rows.get(index).map(|(position, _)| position.sequence() + 1);
                list.end = end_at(0);
                list.next_end = end_at(PAGE_LETTERS);
                list.letters = rows
                    .into_iter()
                    .take(PAGE_LETTERS)
                    .map(|(_, row)| row)
                    .collect();
            }
            Err(error) => list.error = Some(error.to_string()),
        }
        lists.push(list);
    }

    // The items are counted last, so that they include every letter that a button affects.
    let items: BTreeMap<String, u64> = store.items().into_iter().collect();
    for list in &mut lists {
        list.items = items.get(&list.destination).copied().unwrap_or_default();
    }
    lists
}

fn letter_row(letter: DeadLetter) -> DeadLetterRow {
    DeadLetterRow {
        id: letter.id(),
        checksum: letter.checksum(),
        signal: letter.key.signal.to_string(),
        tenant: letter.key.tenant.to_string(),
        items: letter.items,
        request_items: letter.request_items,
        bytes: letter.frame.bytes.len() as u64,
        words: redact::text(&letter.message).into_owned(),
        reason: letter.reason,
        refused: letter.refused_at,
    }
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
