//! Writes records and waits for their acknowledgements.
//!
//! Kafka only deduplicates librdkafka's own retries. A write that times out therefore leaves its
//! records with librdkafka, and the caller's retry waits for them instead of sending them again.

mod client;
mod options;
mod unfinished;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use client::{ClientProperties, ProducerClient};
pub use options::{
    COMPRESSION_LEVEL_MAX, CompressionMethod, Partitioner, ProducerOptions, RequiredAcks,
};
use parking_lot::Mutex;
use unfinished::{RecordDelivery, UnfinishedRecords};

use crate::{ClusterSettings, ErrorCode, KafkaError};

/// The size limit for a batch of several records. It fits the brokers' default limit.
const BATCH_BYTES_MAX: usize = 1_000_000;

/// A broker that does not respond for this long is disconnected, even if writes have no timeout.
const RESPONSE_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// A record to produce.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ProducerMessage {
    /// The record key.
    pub key: Option<Bytes>,
    /// The partition, or `None` to let the partitioner choose.
    pub partition: Option<i32>,
    /// The record value.
    pub value: Bytes,
    /// The record headers.
    pub headers: Vec<(String, Bytes)>,
}

impl ProducerMessage {
    fn bytes(&self) -> usize {
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len());
        self.value.len()
            + headers
                .chain(self.key.iter().map(Bytes::len))
                .sum::<usize>()
    }
}

/// A Kafka producer that connects on its first write.
pub struct Producer {
    settings: ClusterSettings,
    options: ProducerOptions,
    properties: Mutex<ClientProperties>,
    client: Mutex<Option<Arc<ProducerClient>>>,
    unfinished: Mutex<UnfinishedRecords>,
    writes_tombstones: bool,
}

impl Producer {
    /// Creates a producer without connecting.
    pub fn new(mut settings: ClusterSettings, options: ProducerOptions) -> Self {
        settings.timeout = settings
            .timeout
            .max(options.timeout.min(RESPONSE_TIMEOUT_MAX));
        Self {
            properties: Mutex::new(ClientProperties {
                tls: None,
                is_idempotent: options.acks == RequiredAcks::All,
                batch_bytes: options.bytes_max.clamp(1, BATCH_BYTES_MAX),
            }),
            settings,
            options,
            client: Mutex::default(),
            unfinished: Mutex::new(UnfinishedRecords::new()),
            writes_tombstones: false,
        }
    }

    /// Makes a record without a value and headers delete its key from a compacted topic.
    #[must_use]
    pub fn with_tombstones(mut self) -> Self {
        self.writes_tombstones = true;
        self
    }

    /// Checks that the certificates can be loaded.
    ///
    /// # Errors
    /// Names the missing or invalid file.
    pub fn ready(&self) -> Result<(), KafkaError> {
        self.settings.load_tls().map(drop)
    }

    /// Writes records, grouped by topic, and waits for the required acknowledgements.
    ///
    /// # Errors
    /// If any record fails or is not acknowledged in time. The others may be written, and are then
    /// skipped if the write is retried.
    pub async fn write(&self, topics: &[(String, Vec<ProducerMessage>)]) -> Result<(), KafkaError> {
        self.write_within(topics, self.options.timeout).await
    }

    /// Like [`Producer::write`], with another timeout.
    ///
    /// # Errors
    /// As [`Producer::write`].
    pub async fn write_within(
        &self,
        topics: &[(String, Vec<ProducerMessage>)],
        timeout: Duration,
    ) -> Result<(), KafkaError> {
        let mut records = Vec::new();
        for (topic, messages) in topics {
            records.extend(messages.iter().map(|message| (topic.as_str(), message)));
        }
        loop {
            let client = self.client()?;
            let result = self.attempt(&client, &records, timeout).await;
            // A failure that changed the properties says nothing about the records.
            if result.is_ok() || *self.properties.lock() == client.properties {
                return result;
            }
        }
    }

    /// Returns the client, replacing one that is broken or outdated.
    fn client(&self) -> Result<Arc<ProducerClient>, KafkaError> {
        let tls = self.settings.current_tls()?;
        let mut properties = self.properties.lock();
        properties.tls = tls;
        let mut current = self.client.lock();
        if let Some(client) = &*current
            && client.properties == *properties
            && client.is_usable()
        {
            return Ok(client.clone());
        }
        let client = ProducerClient::start(&self.settings, &self.options, properties.clone())?;
        Ok(current.insert(Arc::new(client)).clone())
    }

    async fn attempt(
        &self,
        client: &ProducerClient,
        records: &[(&str, &ProducerMessage)],
        timeout: Duration,
    ) -> Result<(), KafkaError> {
        let mut deliveries = Vec::with_capacity(records.len());
        let waited = tokio::time::timeout(timeout, async {
            for (topic, message) in records {
                let earlier = self.unfinished.lock().claim(topic, message);
                deliveries.push(match earlier {
                    Some(delivery) => delivery,
                    None => client.enqueue(topic, message, self.writes_tombstones).await,
                });
            }
            for delivery in &mut deliveries {
                delivery.wait().await;
            }
        })
        .await;

        if waited.is_ok()
            && deliveries
                .iter()
                .all(|delivery| matches!(delivery, RecordDelivery::Done(Ok(()))))
        {
            client.context().clear_error();
            return Ok(());
        }

        let mut failure = None;
        for ((topic, message), delivery) in records.iter().zip(deliveries) {
            if let RecordDelivery::Done(Err(code)) = delivery {
                let code = client.fatal_error().unwrap_or(code);
                self.adapt(client, code, topic, message);
                failure.get_or_insert((code, topic));
            } else {
                self.unfinished.lock().insert(topic, message, delivery);
            }
        }
        Err(client.context().with_cause(match failure {
            Some((code, topic)) => {
                KafkaError::new(code, format!("failed to write to topic {topic:?}: {code}"))
            }
            None => KafkaError::new(
                ErrorCode::OperationTimedOut,
                format!("request timed out after {timeout:?}"),
            ),
        }))
    }

    /// Adapts to what a record's failure reveals about the cluster.
    fn adapt(
        &self,
        client: &ProducerClient,
        code: ErrorCode,
        topic: &str,
        message: &ProducerMessage,
    ) {
        let mut properties = self.properties.lock();
        match code {
            ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::UnsupportedFeature
            | ErrorCode::UnsupportedForMessageFormat
                if properties.is_idempotent =>
            {
                tracing::warn!(
                    "the cluster rejects idempotent writes, so retries can duplicate records: {code}"
                );
                properties.is_idempotent = false;
            }
            // The topic's limit applies to a batch, which can mix writes. A record is only known to
            // be too large if it filled a batch alone.
            ErrorCode::MessageSizeTooLarge | ErrorCode::MessageBatchTooLarge
                if message.bytes() < client.properties.batch_bytes =>
            {
                properties.batch_bytes = properties
                    .batch_bytes
                    .min(client.properties.batch_bytes.div_ceil(2));
            }
            ErrorCode::InvalidTopic
            | ErrorCode::TopicAuthorizationFailed
            | ErrorCode::UnknownTopic
            | ErrorCode::UnknownTopicOrPartition => {
                client.add_unusable_topic(topic, code);
            }
            _ => {}
        }
    }
}
