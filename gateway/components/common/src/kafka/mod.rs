//! Kafka connection settings and helpers shared by components.

use std::{sync::Arc, time::Duration};

use engine::{
    graph::{ComponentContext, ComponentError, Health},
    net::{dial, listener::has_port, tls::ClientTls},
    relabel::{PatternError, search},
};
use http::Uri;
use kafka::{
    ClusterClient, ClusterSettings,
    consumer::TopicSubscription,
    dial::{Dialer, Stream},
    sasl::{SaslMechanism, ScramHash},
};
use regex::Regex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// An invalid argument of a Kafka component. The message reads on from the argument's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KafkaArgumentError {
    /// The list of brokers is empty.
    #[error("must list at least one broker, such as [\"localhost:9092\"]")]
    NoBrokers,
    /// A broker has no port.
    #[error("{0:?} is not host:port, such as \"localhost:9092\"")]
    Broker(String),
    /// The SASL mechanism is unknown, or does not use a password.
    #[error("{0:?} is not supported: use \"PLAIN\", \"SCRAM-SHA-256\" or \"SCRAM-SHA-512\"")]
    Mechanism(String),
    /// A topic name is empty.
    #[error("contains an empty name")]
    EmptyTopic,
    /// A topic pattern is not a valid regular expression.
    #[error("{pattern:?}: {source}")]
    TopicPattern {
        pattern: String,
        source: PatternError,
    },
}

/// Timeout for connecting to a broker and for each response. Matches Alloy's clients.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Idle connections older than this are not reused, because brokers close them after ten minutes.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(540);

/// Minimum and maximum backoff after a failure.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// A reader that runs this long without failing is healthy. Longer than the timeout for an
/// unreachable broker.
const STEADY: Duration = Duration::from_secs(35);

/// Runs `read` until cancelled, restarting it after each failure. An unreachable cluster makes the
/// component unhealthy but does not affect the gateway's readiness.
pub async fn keep_reading<R>(ctx: &ComponentContext, stop: &CancellationToken, read: impl Fn() -> R)
where
    R: Future<Output = Result<(), ComponentError>>,
{
    let mut pause = PAUSES.0;
    loop {
        let ended = {
            let mut reading = std::pin::pin!(read());
            tokio::select! {
                ended = &mut reading => ended,
                () = sleep(STEADY) => {
                    ctx.report(Health::healthy("consuming records"));
                    pause = PAUSES.0;
                    reading.await
                }
            }
        };
        let Err(why) = ended else {
            return;
        };
        tracing::warn!(component = %ctx.id(), retry_in = ?pause, "failed to read from Kafka: {why}");
        ctx.report(Health::unhealthy(why));
        if stop.run_until_cancelled(sleep(pause)).await.is_none() {
            return;
        }
        pause = (pause * 2).min(PAUSES.1);
    }
}

/// The connection settings for a cluster.
#[derive(Debug)]
pub struct KafkaConnectionConfig {
    pub brokers: Vec<String>,
    pub client_id: String,
    /// The TLS settings, and the server name to verify if it differs from the broker's host.
    pub tls: Option<(Arc<ClientTls>, Option<String>)>,
    pub sasl: Option<SaslMechanism>,
    pub idle_timeout: Duration,
    /// Timeout for connecting and for each response.
    pub timeout: Duration,
}

impl KafkaConnectionConfig {
    /// Creates settings without TLS or SASL.
    pub fn new(brokers: &[String], client_id: &str) -> Self {
        Self {
            brokers: brokers.to_vec(),
            client_id: client_id.to_owned(),
            tls: None,
            sasl: None,
            idle_timeout: IDLE_TIMEOUT,
            timeout: TIMEOUT,
        }
    }

    /// Creates a client without connecting.
    pub fn cluster(self) -> ClusterClient {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let (tls, server_name) = self.tls.unzip();
        let dialer = Arc::new(dial::Dialer::new(dial::DialSettings {
            tls,
            server_name: server_name.flatten(),
            ..dial::DialSettings::default()
        }));
        ClusterClient::new(ClusterSettings {
            brokers: self.brokers,
            client_id: self.client_id,
            dialer: Dialer::new(move |place| {
                let dialer = dialer.clone();
                Box::pin(async move {
                    let uri: Uri = format!("{scheme}://{place}/")
                        .parse()
                        .map_err(|_| format!("{place:?} is not a valid host:port"))?;
                    Ok(Box::new(dialer.dial(&uri, None).await?) as Stream)
                })
            }),
            sasl: self.sasl,
            timeout: self.timeout,
            idle_timeout: self.idle_timeout,
        })
    }
}

/// Validates a list of brokers.
///
/// # Errors
/// Fails if it is empty or a broker has no port.
pub fn check_brokers(brokers: &[String]) -> Result<(), KafkaArgumentError> {
    if brokers.is_empty() {
        return Err(KafkaArgumentError::NoBrokers);
    }
    match brokers.iter().find(|broker| !has_port(broker)) {
        Some(broker) => Err(KafkaArgumentError::Broker(broker.clone())),
        None => Ok(()),
    }
}

/// Builds password-based SASL credentials.
///
/// # Errors
/// Fails if the mechanism is not supported.
pub fn with_password(
    mechanism: &str,
    user: &str,
    password: &str,
) -> Result<SaslMechanism, KafkaArgumentError> {
    let (user, password) = (user.to_owned(), password.to_owned());
    let hash = match mechanism {
        "PLAIN" => return Ok(SaslMechanism::Plain { user, password }),
        "SCRAM-SHA-256" => ScramHash::Sha256,
        "SCRAM-SHA-512" => ScramHash::Sha512,
        _ => return Err(KafkaArgumentError::Mechanism(mechanism.to_owned())),
    };
    Ok(SaslMechanism::Scram {
        hash,
        user,
        password,
    })
}

/// Compiles a topic list. Names that start with `^` are regular expressions.
pub fn wanted(topics: &[String]) -> Result<TopicSubscription, KafkaArgumentError> {
    let mut names = Vec::new();
    let mut patterns: Vec<Regex> = Vec::new();
    for topic in topics {
        match topic.as_str() {
            "" => return Err(KafkaArgumentError::EmptyTopic),
            pattern if pattern.starts_with('^') => {
                let compiled = search(pattern);
                patterns.push(compiled.map_err(|source| KafkaArgumentError::TopicPattern {
                    pattern: pattern.to_owned(),
                    source,
                })?);
            }
            name => names.push(name.to_owned()),
        }
    }
    let only_names = patterns.is_empty().then(|| names.clone());
    Ok(TopicSubscription {
        names: only_names,
        matches: Arc::new(move |name| {
            names.iter().any(|known| known == name)
                || patterns.iter().any(|pattern| pattern.is_match(name))
        }),
    })
}
