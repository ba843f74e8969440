//! The HTTP server for push subscriptions.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use engine::{
    batch::{Batch, BatchContext, LokiPayload, Payload, Refusal, Signal},
    graph::{ComponentContext, ComponentError},
    net::response::{HttpResponse, only_post, plain, refuse},
    relabel::RelabelRules,
};
use http::{Method, StatusCode, request::Parts};
use hyper::body::Incoming;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use serde::Deserialize;
use support::{
    blocks::http_server::HttpRequestHandler, component_metrics::counter, json_size::parsed_size,
    push_ingest::PushIngest, tenant::TenantBlock,
};
use tokio_util::sync::CancellationToken;

use super::{
    PushBlock,
    entry::{EntryConverter, or_default, snake_case},
};
use crate::{LogsReceiver, fanout};

/// Maximum request size. A message has at most 10 MiB.
const BODY_BYTES_MAX: u64 = 32 << 20;

struct PushService {
    push_ingest: PushIngest,
    lines: Mutex<EntryConverter>,
    entries: Counter,
    errors: Counter,
}

#[derive(Deserialize)]
struct PushRequest {
    message: PushedMessage,
    #[serde(default)]
    subscription: String,
}

#[derive(Deserialize)]
struct PushedMessage {
    #[serde(default, deserialize_with = "or_default")]
    attributes: BTreeMap<String, String>,
    #[serde(default)]
    data: String,
    #[serde(default, rename = "messageId")]
    id: String,
    /// Older subscriptions send only this spelling.
    #[serde(default, rename = "message_id")]
    old_id: String,
}

pub(super) async fn run_server(
    ctx: &ComponentContext,
    push: &PushBlock,
    rules: &RelabelRules,
    forward_to: &[LogsReceiver],
    stop: CancellationToken,
) -> Result<(), ComponentError> {
    let outputs = fanout(forward_to).for_component(ctx);
    let tenant = TenantBlock {
        header: "X-Scope-OrgID".to_owned(),
    };

    let keeps_time = push.use_incoming_timestamp;
    let is_whole = push.use_full_line;
    let service = PushService {
        push_ingest: PushIngest::new(ctx, Signal::Logs, &push.http, Some(&tenant), outputs)?,
        lines: Mutex::new(EntryConverter::new(
            ctx,
            &push.labels,
            rules,
            keeps_time,
            is_whole,
        )),
        entries: counter(
            ctx,
            "loki_source_gcplog_push_entries",
            "Messages received from Pub/Sub",
        ),
        errors: counter(
            ctx,
            "loki_source_gcplog_push_parsing_errors",
            "Push requests without a valid log entry",
        ),
    };
    push.http.serve(ctx, service, stop).await
}

impl HttpRequestHandler for PushService {
    async fn respond(&self, head: &Parts, body: Incoming) -> HttpResponse {
        match (head.uri.path(), &head.method) {
            ("/gcp/api/v1/push", &Method::POST) => {}
            ("/gcp/api/v1/push", _) => return only_post(),
            _ => return plain(StatusCode::NOT_FOUND, "404 page not found\n"),
        }
        match self.ingest(head, body).await {
            Ok(()) => plain(StatusCode::NO_CONTENT, ""),
            Err(refusal) => refuse(&refusal),
        }
    }
}

impl PushService {
    async fn ingest(&self, head: &Parts, body: Incoming) -> Result<(), Refusal> {
        let sender = self.push_ingest.identify(head).await?;
        let tenant = sender.tenant.clone();
        let refused = |refusal| self.push_ingest.refused(&tenant, refusal);
        let read = self.push_ingest.read(&tenant, body, BODY_BYTES_MAX).await;
        let (body, mut reservation) = read.map_err(refused)?;
        // Attributes and labels are copied again as label pairs.
        reservation
            .reserve(2 * parsed_size(&body))
            .map_err(refused)?;

        let malformed = |why: String| {
            self.errors.inc();
            refused(Refusal::malformed(why))
        };
        let request = serde_json::from_slice::<PushRequest>(&body);
        let request = request.map_err(|error| malformed(error.to_string()))?;
        let (data, labels) = request.read().map_err(malformed)?;
        reservation
            .reserve(2 * parsed_size(&data))
            .map_err(refused)?;
        let line = {
            let mut lines = self.lines.lock();
            lines
                .line(&data, &labels)
                .map_err(|error| malformed(error.to_string()))?
        };

        if let Some(line) = line {
            let context = BatchContext {
                tenant,
                reservation: reservation.keep(),
                ..BatchContext::default()
            };
            let payload = Payload::Loki(LokiPayload::gather([line]));
            // A message over the stream limit is acknowledged. Pub/Sub retries every error, and
            // slows down the whole subscription while it does.
            self.push_ingest
                .submit(&sender, Batch { context, payload })
                .await?;
        }
        self.entries.inc();
        Ok(())
    }
}

/// A log entry and the labels from its Pub/Sub message.
type Read = (Vec<u8>, Vec<(String, String)>);

impl PushRequest {
    fn read(&self) -> Result<Read, String> {
        let PushedMessage {
            attributes,
            data,
            id,
            old_id,
        } = &self.message;
        let id = if id.is_empty() { old_id } else { id };
        for (name, value) in [
            ("data", data),
            ("messageId", id),
            ("subscription", &self.subscription),
        ] {
            if value.is_empty() {
                return Err(format!("the Pub/Sub message has no {name}"));
            }
        }

        let data = STANDARD.decode(data);
        let data = data.map_err(|_| "message data is not valid base64".to_owned())?;
        let attributes = attributes.iter();
        let attributes = attributes.map(|(name, value)| {
            (
                format!("__gcp_attributes_{}", snake_case(name)),
                value.clone(),
            )
        });
        let mut labels: Vec<(String, String)> = attributes.collect();
        labels.push(("__gcp_message_id".to_owned(), id.clone()));
        labels.push((
            "__gcp_subscription_name".to_owned(),
            self.subscription.clone(),
        ));
        Ok((data, labels))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn push_request_requires_data_id_and_subscription() {
        let read = |text: &str| {
            let request = serde_json::from_str::<PushRequest>(text);
            request.map_err(|error| error.to_string())?.read()
        };
        let good = r#"{"message": {"data": "YQ==", "messageId": "7", "attributes": {"a-b": "c"}},
                       "subscription": "projects/p/subscriptions/s"}"#;
        let (data, labels) = read(good).unwrap();
        assert_eq!((&data[..], labels.len()), (&b"a"[..], 3));
        assert_eq!(labels[0].0, "__gcp_attributes_a_b");
        let old = good.replace("messageId", "message_id");
        assert_eq!(read(&old).unwrap().1, labels);
        for bad in [
            "{}",
            r#"{"message": {"data": "YQ==", "messageId": "7"}}"#,
            r#"{"message": {"data": "?", "messageId": "7"}, "subscription": "s"}"#,
        ] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
