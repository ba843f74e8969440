//! Pulls and acknowledges the messages of a Pub/Sub subscription through the REST API.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use engine::graph::{ComponentContext, Health};
use http::HeaderValue;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};
use support::{
    blocks::http_client::{HttpClientArguments, HttpClientError},
    response_memory,
};
use tokio::time::sleep;

use crate::cloud_api::{CloudApiClient, CloudApiError, CloudCredentials, escape};

/// The OAuth 2.0 scope for Pub/Sub.
const SCOPE: &str = "https://www.googleapis.com/auth/pubsub";

/// Timeout for a pull. Pub/Sub holds it open until messages arrive.
const PULL_TIMEOUT: Duration = Duration::from_secs(100);

/// Delay after a failed pull.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Delay after an empty pull, in case the server responds immediately.
const IDLE_DELAY: Duration = Duration::from_millis(100);

/// Delay before the first deadline extension. The shortest deadline of a subscription is 10 s.
const FIRST_EXTENSION: Duration = Duration::from_secs(3);

/// Maximum number of messages in a pull. Their IDs fit in one acknowledgement of 512 KB.
pub const MESSAGES_MAX: u32 = 1000;

/// A pulled message with the ID that acknowledges it.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReceivedMessage {
    pub ack_id: String,
    #[serde(default)]
    pub message: PubsubMessage,
}

/// A published message.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PubsubMessage {
    /// The payload in base64.
    pub data: String,
    pub attributes: BTreeMap<String, String>,
    pub message_id: String,
    pub ordering_key: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PullResponse {
    received_messages: Vec<ReceivedMessage>,
}

/// The server to pull from, as a host with an optional port.
#[derive(Debug)]
pub enum PubsubEndpoint {
    /// Uses TLS and Application Default Credentials.
    Service(String),
    /// Uses neither TLS nor credentials.
    Emulator(String),
}

impl PubsubEndpoint {
    /// The emulator in `PUBSUB_EMULATOR_HOST`, or else the service in `domain`.
    pub fn from_environment(domain: &str) -> Self {
        match std::env::var("PUBSUB_EMULATOR_HOST") {
            Ok(host) if !host.is_empty() => Self::Emulator(host),
            _ => Self::Service(format!("pubsub.{domain}")),
        }
    }
}

/// Options of a [`SubscriptionClient`].
#[derive(Debug)]
pub struct SubscriptionOptions {
    pub endpoint: PubsubEndpoint,
    /// Maximum number of messages per pull.
    pub messages_max: u32,
    /// The acknowledgement deadline to request for messages that are being processed.
    pub ack_deadline: Duration,
    /// Timeout for requests other than pulls.
    pub timeout: Duration,
    pub user_agent: Option<HeaderValue>,
}

/// A client for one subscription.
#[derive(Debug)]
pub struct SubscriptionClient {
    client: CloudApiClient,
    /// The subscription's URL, without the method suffix.
    url: String,
    options: SubscriptionOptions,
}

impl SubscriptionClient {
    /// Creates a client without connecting.
    ///
    /// # Errors
    /// Fails if the HTTP client cannot be created.
    pub fn new(
        project: &str,
        subscription: &str,
        options: SubscriptionOptions,
    ) -> Result<Self, HttpClientError> {
        let (server, mut client) = match &options.endpoint {
            PubsubEndpoint::Service(host) => {
                (format!("https://{host}"), CloudApiClient::google(SCOPE)?)
            }
            PubsubEndpoint::Emulator(host) => (
                format!("http://{host}"),
                CloudApiClient::new(&HttpClientArguments::default(), CloudCredentials::None)?,
            ),
        };
        if let Some(user_agent) = &options.user_agent {
            client.set_user_agent(user_agent.clone());
        }
        let project = escape(project);
        let subscription = escape(subscription);
        let url = format!("{server}/v1/projects/{project}/subscriptions/{subscription}");
        Ok(Self {
            client,
            url,
            options,
        })
    }

    /// Waits for at least one message. Failures are retried, and reported as the component's
    /// health.
    pub async fn pull(&self, ctx: &ComponentContext) -> Vec<ReceivedMessage> {
        let url = format!("{}:pull", self.url);
        let body = json!({"maxMessages": self.options.messages_max.clamp(1, MESSAGES_MAX)});
        loop {
            let pulled = self
                .client
                .call::<PullResponse>(&url, Some(&body), PULL_TIMEOUT);
            let pulled = response_memory::scope(ctx.services().memory().clone(), pulled);
            let delay = match pulled.await {
                Ok(response) => {
                    ctx.report(Health::healthy("pulling messages"));
                    if !response.received_messages.is_empty() {
                        return response.received_messages;
                    }
                    IDLE_DELAY
                }
                Err(error) => {
                    tracing::warn!("failed to pull messages from Pub/Sub; will retry: {error}");
                    ctx.report(Health::unhealthy(error.to_string()));
                    RETRY_DELAY
                }
            };
            sleep(delay).await;
        }
    }

    /// Extends the messages' deadlines until the future is dropped, so that backpressure does not
    /// cause redelivery.
    pub async fn extend_deadlines(&self, messages: &[ReceivedMessage]) -> Infallible {
        sleep(FIRST_EXTENSION).await;
        let deadline = self.options.ack_deadline;
        let ack_ids: Vec<_> = messages.iter().map(|message| &message.ack_id).collect();
        let body = json!({"ackIds": ack_ids, "ackDeadlineSeconds": deadline.as_secs()});
        loop {
            if let Err(error) = self.post("modifyAckDeadline", &body).await {
                tracing::warn!("failed to extend the deadline of Pub/Sub messages: {error}");
            }
            sleep(deadline / 3).await;
        }
    }

    /// Acknowledges messages of one pull. A failure is logged, and causes redelivery.
    pub async fn acknowledge(&self, ack_ids: &[&str]) {
        if ack_ids.is_empty() {
            return;
        }
        let body = json!({"ackIds": ack_ids});
        if let Err(error) = self.post("acknowledge", &body).await {
            tracing::warn!(
                "failed to acknowledge Pub/Sub messages; they will be redelivered: {error}"
            );
        }
    }

    async fn post(&self, method: &str, body: &Value) -> Result<IgnoredAny, CloudApiError> {
        let url = format!("{}:{method}", self.url);
        self.client
            .call(&url, Some(body), self.options.timeout)
            .await
    }
}
