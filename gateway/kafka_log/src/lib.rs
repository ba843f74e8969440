//! Keeps the queues of a tier's destinations in Kafka, with one topic and consumer group each.
//!
//! ```text
//! source -> staged records -> writer -> topic -> reader -> local queue -> backend
//!                                         ^--- commit offsets <-- window <--'
//! ```
//!
//! A reader copies a bounded window of its partitions to the destination's ordinary queues, so
//! retries, ordering and dead letters work as they do without Kafka. It commits an offset only when
//! the queues have finished all earlier records, and their parked items and dead letters are in
//! Kafka too. Losing the copy therefore loses no data.

mod assembly;
mod compacted;
mod copies;
mod cursor;
mod endpoints;
mod envelope;
mod held;
mod lag;
mod log;
mod metrics;
mod order;
mod outbox;
mod progress;
mod reader;
mod revisions;
mod settings;
mod topic;
mod window;
mod writer;

pub use log::KafkaLog;
pub use settings::{
    KafkaLogSettings, LocalFallback, MESSAGE_BYTES_MIN, WRITE_TIMEOUT_MAX, is_topic_name,
};
