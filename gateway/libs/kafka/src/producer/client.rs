//! One librdkafka producer.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rdkafka::{
    message::{Header, OwnedHeaders},
    producer::{
        self, BaseRecord, DeliveryResult, Producer as _, ProducerContext, ThreadedProducer,
    },
};
use tokio::{sync::oneshot, time::sleep};

use super::{Partitioner, ProducerMessage, ProducerOptions, unfinished::RecordDelivery};
use crate::{
    ClusterSettings, ErrorCode, KafkaError, context::CallbackContext, detached::DetachedDrop,
    tls::TlsOptions,
};

/// The backoff while librdkafka's buffer is full.
const BUFFER_BACKOFF: Duration = Duration::from_millis(10);

/// librdkafka requests the metadata of each unusable topic every second, indefinitely. Topic names
/// can come from clients, so the producer is replaced when it has this many.
const UNUSABLE_TOPICS_MAX: usize = 1000;

/// Kafka's limit for the length of a topic name.
const TOPIC_BYTES_MAX: usize = 249;

/// The properties that change at run time. A change requires a new client.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct ClientProperties {
    pub(super) tls: Option<Arc<TlsOptions>>,
    pub(super) is_idempotent: bool,
    pub(super) batch_bytes: usize,
}

type DeliveryContext = CallbackContext<Option<RoundRobin>>;

pub(super) struct ProducerClient {
    producer: DetachedDrop<ThreadedProducer<DeliveryContext, RoundRobin>>,
    pub(super) properties: ClientProperties,
    unusable_topics: Mutex<HashSet<String>>,
}

impl ProducerClient {
    pub(super) fn start(
        settings: &ClusterSettings,
        options: &ProducerOptions,
        properties: ClientProperties,
    ) -> Result<Self, KafkaError> {
        let mut config = settings.config(properties.tls.as_deref());
        options.apply(&mut config);
        config
            .set("enable.idempotence", properties.is_idempotent.to_string())
            .set("batch.size", properties.batch_bytes.to_string());
        let partitioner =
            (options.partitioner == Partitioner::RoundRobin).then(RoundRobin::default);
        let producer = config.create_with_context(CallbackContext::new(settings, partitioner))?;
        Ok(Self {
            producer: DetachedDrop::new(producer),
            properties,
            unusable_topics: Mutex::default(),
        })
    }

    pub(super) fn context(&self) -> &DeliveryContext {
        self.producer.context()
    }

    pub(super) fn fatal_error(&self) -> Option<ErrorCode> {
        self.producer.client().fatal_error().map(|(code, _)| code)
    }

    pub(super) fn add_unusable_topic(&self, topic: &str, code: ErrorCode) {
        if topic.len() <= TOPIC_BYTES_MAX {
            self.unusable_topics.lock().insert(topic.to_owned());
            self.context().warn(
                "topics",
                &format!("cannot write to topic {topic:?}: {code}"),
            );
        }
    }

    pub(super) fn is_usable(&self) -> bool {
        self.fatal_error().is_none() && self.unusable_topics.lock().len() < UNUSABLE_TOPICS_MAX
    }

    /// Copies a record to librdkafka's buffer, waiting for space.
    pub(super) async fn enqueue(
        &self,
        topic: &str,
        message: &ProducerMessage,
        writes_tombstones: bool,
    ) -> RecordDelivery {
        if topic.len() > TOPIC_BYTES_MAX || topic.contains('\0') {
            return RecordDelivery::Done(Err(ErrorCode::InvalidTopic));
        }
        loop {
            let (sender, report) = oneshot::channel();
            let mut record = BaseRecord::<[u8], [u8], _>::with_opaque_to(topic, Box::new(sender));
            record.key = message.key.as_deref().filter(|key| !key.is_empty());
            record.partition = message.partition;
            let is_tombstone =
                writes_tombstones && message.value.is_empty() && message.headers.is_empty();
            record.payload = (!is_tombstone).then_some(&message.value[..]);
            for (key, value) in &message.headers {
                let headers: OwnedHeaders = record.headers.take().unwrap_or_default();
                record.headers = Some(headers.insert(Header {
                    key,
                    value: Some(&value[..]),
                }));
            }

            match self
                .producer
                .send(record)
                .map_err(|(error, _)| KafkaError::from(error).code)
            {
                Ok(()) => return RecordDelivery::Pending(report),
                Err(ErrorCode::QueueFull) => sleep(BUFFER_BACKOFF).await,
                Err(code) => return RecordDelivery::Done(Err(code)),
            }
        }
    }
}

impl ProducerContext<RoundRobin> for DeliveryContext {
    type DeliveryOpaque = Box<oneshot::Sender<Result<(), ErrorCode>>>;

    fn delivery(&self, result: &DeliveryResult<'_>, report: Self::DeliveryOpaque) {
        let _ = report.send(match result {
            Ok(_) => Ok(()),
            Err((error, _)) => Err(error.rdkafka_error_code().unwrap_or(ErrorCode::Fail)),
        });
    }

    fn get_custom_partitioner(&self) -> Option<&RoundRobin> {
        self.role.as_ref()
    }
}

/// Cycles through the available partitions. Holds the last partition of each topic.
#[derive(Default)]
pub(super) struct RoundRobin(Mutex<HashMap<String, i32>>);

impl producer::Partitioner for RoundRobin {
    fn partition(
        &self,
        topic: &str,
        _: Option<&[u8]>,
        count: i32,
        is_available: impl Fn(i32) -> bool,
    ) -> i32 {
        let mut topics = self.0.lock();
        let last = topics.entry(topic.to_owned()).or_default();
        let mut following = (1..=count).map(|step| (*last + step) % count);
        *last = following
            .find(|number| is_available(*number))
            .unwrap_or((*last + 1) % count.max(1));
        *last
    }
}

#[cfg(test)]
mod tests {
    use rdkafka::producer::Partitioner;

    use super::RoundRobin;

    #[test]
    fn round_robin_prefers_available_partitions() {
        let partitioner = RoundRobin::default();
        let next = |available: &[i32]| {
            partitioner.partition("a", None, 3, |number| available.contains(&number))
        };
        assert_eq!(
            [next(&[0, 2]), next(&[0, 2]), next(&[]), next(&[])],
            [2, 0, 1, 2]
        );
    }
}
