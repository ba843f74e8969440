//! Pulls messages, and acknowledges them once their entries are on disk.

use std::{env, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use common::{
    blocks::http_client::{HttpClient, HttpClientArguments},
    component_metrics::counter,
    google::AccessTokens,
};
use engine::{
    batch::LokiPayload,
    graph::{ComponentContext, ComponentError, Health},
    relabel::RelabelRules,
};
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header::CONTENT_TYPE};
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{
    super::source_output::{AttachedState, Drops, SourceOutput},
    PullBlock,
    entry::EntryConverter,
};
use crate::LogsReceiver;

/// The Pub/Sub API, unless the environment specifies an emulator.
const API: &str = "https://pubsub.googleapis.com";

/// The OAuth 2.0 scope for Pub/Sub.
const SCOPE: &str = "https://www.googleapis.com/auth/pubsub";

/// Request timeout. Pub/Sub holds a pull open until messages arrive.
const TIMEOUT: Duration = Duration::from_secs(100);

/// Maximum response size: 10 MiB of messages, base64-encoded.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Delay before a retry.
const RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PullResponse {
    received_messages: Vec<ReceivedMessage>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReceivedMessage {
    ack_id: String,
    #[serde(default)]
    message: PulledMessage,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PulledMessage {
    data: String,
}

/// A client for one subscription.
struct SubscriptionClient {
    client: HttpClient,
    /// The subscription's URL, without the method suffix.
    url: String,
    /// `None` for an emulator, which needs no authentication.
    tokens: Option<AccessTokens>,
}

pub(super) async fn run(
    ctx: &ComponentContext,
    pull: &PullBlock,
    rules: &RelabelRules,
    forward_to: &[LogsReceiver],
    stop: &CancellationToken,
) -> Result<(), ComponentError> {
    let subscription = SubscriptionClient::new(pull)?;
    let most = pull.limit.as_ref();
    let most = most.map_or(1000, |limit| limit.max_outstanding_messages.max(1));
    let (keeps_time, is_whole) = (pull.use_incoming_timestamp, pull.use_full_line);
    let mut lines = EntryConverter::new(ctx, &pull.labels, rules, keeps_time, is_whole);
    let outlet = SourceOutput::new(ctx, forward_to);
    let entries = counter(
        ctx,
        "loki_source_gcplog_pull_entries",
        "Messages pulled from Pub/Sub",
    );
    let errors = counter(
        ctx,
        "loki_source_gcplog_pull_parsing_errors",
        "Pulled messages that are not valid log entries",
    );
    while !stop.is_cancelled() {
        let body = json!({ "maxMessages": most });
        let asked = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            asked = subscription.call("pull", body) => asked,
        };
        let read = asked.and_then(|body| Ok(serde_json::from_slice::<PullResponse>(&body)?));
        let messages = match read {
            Ok(response) => response.received_messages,
            Err(why) => {
                tracing::warn!("failed to pull messages from Pub/Sub; will retry: {why}");
                ctx.report(Health::unhealthy(why));
                let _ = timeout(RETRY_DELAY, stop.cancelled()).await;
                continue;
            }
        };
        ctx.report(Health::healthy("pulling messages"));
        if messages.is_empty() {
            continue;
        }
        let (mut converted, mut drops) = (Vec::new(), Drops::new());
        for received in &messages {
            let data = STANDARD.decode(&received.message.data);
            let data = data.map_err(|_| "message data is not valid base64".into());
            match data.and_then(|data| lines.line(&data, &[])) {
                Ok(Some(line)) => converted.push(line),
                Ok(None) => *drops.entry("relabel").or_default() += 1,
                Err(why) => {
                    // Redelivery would not fix the message.
                    tracing::warn!("skipping message that is not a valid log entry: {why}");
                    errors.inc();
                    *drops.entry("malformed").or_default() += 1;
                }
            }
        }
        let attached = AttachedState {
            drops,
            ..AttachedState::default()
        };
        if outlet
            .forward(LokiPayload::gather(converted), attached)
            .await
            .is_err()
        {
            // Without an acknowledgement, Pub/Sub redelivers them or applies its dead-letter policy.
            continue;
        }
        entries.inc_by(messages.len() as u64);
        let ids = messages.iter().map(|received| &received.ack_id);
        let body = json!({ "ackIds": ids.collect::<Vec<_>>() });
        if let Err(why) = subscription.call("acknowledge", body).await {
            tracing::warn!(
                "failed to acknowledge Pub/Sub messages; they will be redelivered: {why}"
            );
        }
    }
    Ok(())
}

impl SubscriptionClient {
    fn new(pull: &PullBlock) -> Result<Self, ComponentError> {
        let emulator = env::var("PUBSUB_EMULATOR_HOST").ok();
        let emulator = emulator.filter(|host| !host.is_empty());
        let place = match &emulator {
            Some(host) => format!("http://{host}"),
            None => API.to_owned(),
        };
        let client = HttpClient::new(&HttpClientArguments {
            proxy_from_environment: emulator.is_none(),
            ..HttpClientArguments::default()
        });
        let (project, name) = (&pull.project_id, &pull.subscription);
        Ok(Self {
            client: client?,
            url: format!("{place}/v1/projects/{project}/subscriptions/{name}"),
            tokens: match emulator {
                Some(_) => None,
                None => Some(AccessTokens::new(SCOPE, |name| env::var(name).ok())?),
            },
        })
    }

    async fn call(&self, method: &str, body: serde_json::Value) -> Result<Bytes, ComponentError> {
        let address = format!("{}:{method}", self.url);
        let url: Uri = address
            .parse()
            .map_err(|_| format!("{address} is not a valid URL"))?;
        let json = HeaderValue::from_static("application/json");
        let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, json)]);
        if let Some(tokens) = &self.tokens {
            headers.extend(tokens.authorization().await?);
        }
        let body = Bytes::from(body.to_string());
        let response = self
            .client
            .post_whole(&url, &headers, body, TIMEOUT, RESPONSE_BYTES_MAX);
        let response = response.await?;
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            status => {
                let message = response.body();
                let message = String::from_utf8_lossy(&message[..message.len().min(500)]);
                let message = message.split_whitespace().collect::<Vec<_>>().join(" ");
                Err(format!("{url} returned {status}: {message}").into())
            }
        }
    }
}
