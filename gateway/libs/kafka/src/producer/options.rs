//! Producer options, and their translation to librdkafka properties.

use std::time::Duration;

use rdkafka::ClientConfig;

use crate::settings::format_millis;

/// The highest compression level that librdkafka accepts.
pub const COMPRESSION_LEVEL_MAX: i32 = 12;

/// Maximum bytes of record values that librdkafka holds, unless one record may be larger.
const BUFFER_BYTES: usize = 32 << 20;

/// Maximum number of records that librdkafka holds.
pub(super) const BUFFER_RECORDS: usize = 100_000;

/// How long librdkafka retries a record.
pub(super) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(300);

/// The allowance for a record's key and headers.
const RECORD_OVERHEAD: usize = 1 << 20;

/// Producer options.
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    /// The acknowledgements required for a write.
    pub acks: RequiredAcks,
    /// The compression of batches.
    pub compression: CompressionMethod,
    /// How records are assigned to partitions.
    pub partitioner: Partitioner,
    /// How long a write waits for acknowledgements.
    pub timeout: Duration,
    /// Whether to create missing topics, if the cluster allows it.
    pub creates_topics: bool,
    /// How often metadata is refreshed while there are no errors.
    pub refresh_interval: Duration,
    /// Maximum number of records in a batch.
    pub records_max: usize,
    /// Maximum size of a record's value and of a batch, before compression.
    pub bytes_max: usize,
}

/// The acknowledgements required for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredAcks {
    /// None, so delivery is unconfirmed.
    None = 0,
    /// The partition leader.
    Leader = 1,
    /// All in-sync replicas. The producer is then idempotent.
    All = -1,
}

/// The compression of batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompressionMethod {
    /// `none`, `gzip`, `snappy`, `lz4` or `zstd`.
    pub codec: String,
    /// The level, or `None` for the codec's default.
    pub level: Option<i32>,
}

/// Assigns records to partitions. With a hash, records without a key go to a random partition that
/// changes every 10 ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Partitioner {
    /// By the key's FNV-1a hash, as in Sarama.
    Fnv,
    /// By the key's MurmurHash2, as in the Java client.
    Murmur2,
    /// Each partition in rotation.
    RoundRobin,
}

impl ProducerOptions {
    pub(super) fn apply(&self, config: &mut ClientConfig) {
        let record_bytes = self
            .bytes_max
            .saturating_add(RECORD_OVERHEAD)
            .min(1_000_000_000);
        let level = self
            .compression
            .level
            .unwrap_or(-1)
            .min(COMPRESSION_LEVEL_MAX);
        let (partitioner, sticky_millis) = match self.partitioner {
            Partitioner::Fnv => ("fnv1a_random", "10"),
            Partitioner::Murmur2 => ("murmur2_random", "10"),
            // The client replaces this partitioner with its own.
            Partitioner::RoundRobin => ("random", "0"),
        };

        config
            .set("acks", (self.acks as i32).to_string())
            .set("compression.codec", &self.compression.codec)
            .set("compression.level", level.to_string())
            .set("partitioner", partitioner)
            .set("sticky.partitioning.linger.ms", sticky_millis)
            // Long enough to batch the records of one write.
            .set("linger.ms", "1")
            // Keeps a connection to every broker. If the only connected broker stops responding,
            // finding its successor takes twice as long.
            .set("enable.sparse.connections", "false")
            .set("max.in.flight", "5")
            .set(
                "batch.num.messages",
                self.records_max.clamp(1, BUFFER_RECORDS).to_string(),
            )
            .set("message.max.bytes", record_bytes.to_string())
            .set("queue.buffering.max.messages", BUFFER_RECORDS.to_string())
            .set(
                "queue.buffering.max.kbytes",
                BUFFER_BYTES.max(record_bytes).div_ceil(1024).to_string(),
            )
            .set(
                "message.timeout.ms",
                DELIVERY_TIMEOUT.as_millis().to_string(),
            )
            .set("allow.auto.create.topics", self.creates_topics.to_string())
            .set(
                "topic.metadata.refresh.interval.ms",
                format_millis(self.refresh_interval, 1000..=3_600_000),
            )
            // A missing topic is reported after this time, which allows for its automatic creation.
            .set("topic.metadata.propagation.max.ms", "2000");
    }
}
