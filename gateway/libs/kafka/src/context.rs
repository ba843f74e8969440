//! The callbacks that all clients share: logs, errors and OAuth tokens.

use std::{
    collections::{BTreeSet, HashMap},
    error::Error,
    sync::{Arc, mpsc},
    time::{Duration, UNIX_EPOCH},
};

use parking_lot::Mutex;
use rdkafka::{
    ClientContext, client::OAuthToken, config::RDKafkaLogLevel, consumer::ConsumerContext,
};
use tokio::{runtime::Handle, time::Instant};

use crate::{
    ClusterSettings, ErrorCode, KafkaError,
    sasl::{SaslMechanism, TokenProvider},
    tunnel::BrokerTunnel,
};

/// How long an error counts as current. librdkafka repeats a lasting error every 30 to 40 seconds.
const ERROR_LIFETIME: Duration = Duration::from_secs(45);

/// The minimum interval between warnings of one kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

const TOKEN_TIMEOUT: Duration = Duration::from_secs(30);

/// The ID of a topic before its first metadata, and with brokers older than Kafka 2.8.
const UNKNOWN_TOPIC_ID: &str = "AAAAAAAAAAAAAAAAAAAAAA";

/// The state of a client's callbacks. `R` holds what is specific to producers or consumers.
pub(crate) struct CallbackContext<R> {
    pub(crate) role: R,
    /// It must outlive the client, or another process could take over its ports.
    tunnel: Option<Arc<BrokerTunnel>>,
    tokens: Option<TokenProvider>,
    runtime: Handle,
    /// The bootstrap brokers, which identify the cluster in warnings.
    brokers: String,
    last_error: Mutex<Option<(Instant, KafkaError)>>,
    last_warnings: Mutex<HashMap<String, Instant>>,
    member_id: Mutex<String>,
    recreated_topics: Mutex<BTreeSet<String>>,
}

impl<R> CallbackContext<R> {
    /// Must be called on the runtime, which fetches the tokens.
    pub(crate) fn new(settings: &ClusterSettings, role: R) -> Self {
        Self {
            role,
            tunnel: settings.tunnel(),
            tokens: match &settings.sasl {
                Some(SaslMechanism::Token(tokens)) => Some(tokens.clone()),
                _ => None,
            },
            runtime: Handle::current(),
            brokers: settings.brokers.join(","),
            last_error: Mutex::default(),
            last_warnings: Mutex::default(),
            member_id: Mutex::default(),
            recreated_topics: Mutex::default(),
        }
    }

    /// Returns the last error that librdkafka reported in the background, if it is recent.
    pub(crate) fn recent_error(&self) -> Option<KafkaError> {
        let (at, error) = self.last_error.lock().clone()?;
        (at.elapsed() < ERROR_LIFETIME).then_some(error)
    }

    pub(crate) fn clear_error(&self) {
        *self.last_error.lock() = None;
    }

    /// Adds the likely cause to a timeout, such as a refused connection or an invalid password.
    pub(crate) fn with_cause(&self, error: impl Into<KafkaError>) -> KafkaError {
        let error = error.into();
        match self.recent_error() {
            Some(cause) if error.is_unreachable() => {
                KafkaError::new(cause.code, format!("{error}: {cause}"))
            }
            _ => error,
        }
    }

    /// Returns the group member ID. It requires the property `debug=cgrp`.
    pub(crate) fn member_id(&self) -> String {
        self.member_id.lock().clone()
    }

    /// Returns the topics whose ID has changed since the last call. It requires `debug=topic`.
    pub(crate) fn take_recreated_topics(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.recreated_topics.lock())
    }

    /// Whether [`Self::take_recreated_topics`] would return this topic.
    pub(crate) fn is_recreated(&self, topic: &str) -> bool {
        self.recreated_topics.lock().contains(topic)
    }

    /// Logs a warning, unless one of the same kind was logged recently.
    pub(crate) fn warn(&self, kind: &str, message: &str) {
        let mut last = self.last_warnings.lock();
        if last
            .get(kind)
            .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            last.insert(kind.to_owned(), Instant::now());
            tracing::warn!(brokers = self.brokers, "Kafka client: {message}");
        }
    }
}

impl<R: Send + Sync> ClientContext for CallbackContext<R> {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        match (level, facility) {
            // `rdkafka` has no safe accessor for the member ID. This line ends with it, in quotes.
            (_, "MEMBERID") => {
                *self.member_id.lock() = message.rsplit('"').nth(1).unwrap_or_default().to_owned();
            }
            (RDKafkaLogLevel::Debug, "METADATA") => {
                self.recreated_topics
                    .lock()
                    .extend(parse_recreated_topic(message).map(str::to_owned));
            }
            (RDKafkaLogLevel::Debug, _) => tracing::trace!(facility, "{message}"),
            // Failures are also passed to `error`.
            (RDKafkaLogLevel::Info | RDKafkaLogLevel::Notice, _) | (_, "FAIL" | "FATAL") => {
                tracing::debug!(facility, "{message}");
            }
            // Each offset reset can mean lost records.
            (_, "OFFSET") => tracing::warn!(brokers = self.brokers, "Kafka client: {message}"),
            _ => self.warn(facility, message),
        }
    }

    fn error(&self, error: rdkafka::error::KafkaError, reason: &str) {
        let code = error.rdkafka_error_code().unwrap_or(ErrorCode::Fail);
        // This summary would hide the error that caused it.
        if code == ErrorCode::AllBrokersDown && self.recent_error().is_some() {
            return;
        }

        let explained = self
            .tunnel
            .as_ref()
            .map(|tunnel| tunnel.explain_error(reason));
        let explained = match code {
            ErrorCode::AllBrokersDown => Some(format!(
                "{}; check that Kafka listens on {}, and the TLS and SASL settings",
                explained.as_deref().unwrap_or(reason),
                self.brokers
            )),
            _ => explained,
        };
        let reason = explained.as_deref().unwrap_or(reason);
        self.warn(&format!("{code:?}"), reason);
        *self.last_error.lock() = Some((Instant::now(), KafkaError::new(code, reason)));
    }

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        let fetch = (self
            .tokens
            .as_ref()
            .ok_or("no token provider is configured")?
            .0)();
        let (sender, result) = mpsc::channel();
        let task = self
            .runtime
            .spawn(async move { drop(sender.send(fetch.await)) });
        let result = result.recv_timeout(TOKEN_TIMEOUT);
        task.abort();
        let result = result.map_err(|_| "the token request timed out")?;
        let (token, expiry) = result.map_err(|error| error as Box<dyn Error>)?;
        Ok(OAuthToken {
            token,
            principal_name: String::new(),
            lifetime_ms: expiry.duration_since(UNIX_EPOCH)?.as_millis().try_into()?,
        })
    }
}

impl ConsumerContext for CallbackContext<()> {}

/// librdkafka keeps its offsets when a topic is recreated, and reports the new ID only in its log.
fn parse_recreated_topic(message: &str) -> Option<&str> {
    let (topic, ids) = message
        .strip_prefix("Topic ")?
        .split_once(" changed id from ")?;

    (!ids.contains(UNKNOWN_TOPIC_ID)).then_some(topic)
}
