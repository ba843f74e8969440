//! Kafka connection settings and helpers shared by components.

pub mod blocks;
mod tls;

use std::{sync::Arc, time::Duration};

use engine::{
    batch::Tenant,
    graph::{ComponentContext, ComponentError, Health},
    net::listener::has_port,
    relabel::{PatternError, search},
};
use kafka::{
    consumer::{AssignmentStrategy, ConsumedRecord, TopicSubscription},
    sasl::SaslMechanism,
};
use regex::Regex;
use support::ArgumentWarning;
pub use tls::{tls_provider, tls_warnings};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use transport::backoff::Backoff;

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

/// Returns the tenant in a record's `header`. The producer cannot be told about an invalid name, so
/// such a name is sanitized instead of refused.
pub fn record_tenant(record: &ConsumedRecord, header: &str) -> Tenant {
    record.header(header).map_or_else(Tenant::default, |value| {
        Tenant::sanitize(&String::from_utf8_lossy(value))
    })
}

/// The backoff before a failed reader restarts.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// The backoff is reset if a reader has run this long without failing.
const STEADY: Duration = Duration::from_secs(35);

/// Runs `read` until cancelled, restarting it after each failure. An unreachable cluster makes the
/// component unhealthy but does not affect the gateway's readiness.
pub async fn keep_reading<R>(ctx: &ComponentContext, stop: &CancellationToken, read: impl Fn() -> R)
where
    R: Future<Output = Result<(), ComponentError>>,
{
    ctx.report(Health::healthy("joining the Kafka consumer group"));
    let mut backoff = BACKOFF;
    loop {
        let started = Instant::now();
        let Err(why) = read().await else {
            return;
        };
        if started.elapsed() >= STEADY {
            backoff.reset();
        }

        let delay = backoff.next_delay();
        tracing::warn!(component = %ctx.id(), retry_in = ?delay, "failed to read from Kafka: {why}");
        ctx.report(Health::unhealthy(why));
        if stop.run_until_cancelled(sleep(delay)).await.is_none() {
            return;
        }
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
    let known = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]
        .into_iter()
        .find(|name| *name == mechanism);
    Ok(SaslMechanism::Password {
        mechanism: known.ok_or_else(|| KafkaArgumentError::Mechanism(mechanism.to_owned()))?,
        user: user.to_owned(),
        password: password.to_owned(),
    })
}

/// Returns a warning on `argument` if the client cannot offer exactly these strategies.
pub fn strategy_warning(
    argument: &'static str,
    strategies: &[AssignmentStrategy],
) -> Option<ArgumentWarning> {
    let supported = AssignmentStrategy::supported(strategies);
    let names: Vec<_> = supported.iter().map(|strategy| strategy.name()).collect();
    let why = format!(
        "is treated as {names:?}: the Kafka client does not support \"sticky\", or \
         \"cooperative-sticky\" together with other strategies. All members of a group must have a \
         strategy in common"
    );
    (supported != strategies).then_some((argument, why))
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

#[cfg(test)]
mod tests {
    use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failed_reader_restarts_with_backoff() {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let ctx = ComponentContext::alone("otelcol.receiver.kafka.test", services);
        let delay_ranges_seconds = [1..=1, 1..=3, 2..=6, 4..=12, 8..=24, 15..=30, 15..=30];
        let starts = Mutex::new(Vec::new());

        keep_reading(&ctx, &CancellationToken::new(), || {
            let mut starts = starts.lock();
            starts.push(Instant::now());
            std::future::ready(if starts.len() > delay_ranges_seconds.len() {
                Ok(())
            } else {
                Err("no broker is reachable".into())
            })
        })
        .await;

        let starts = starts.into_inner();
        assert_eq!(starts.len(), delay_ranges_seconds.len() + 1);
        for (pair, range) in starts.windows(2).zip(delay_ranges_seconds) {
            let delay = pair[1] - pair[0];
            assert!(range.contains(&delay.as_secs()), "{delay:?} {range:?}");
        }
    }
}
