//! Delivery: writes accepted batches to the WAL, and sends them from there to the backends.
//!
//! ```text
//! source -> Intake -> ports -> Sender::consume -> staged record
//!             `-- commit: one fsynced group ---------'
//! WAL -> QueueConsumer (per destination, signal and tenant) -> merge -> Destination::send -> ack
//! ```

mod arrivals;
mod backlog;
mod bisect;
pub mod classify;
mod consumer;
mod dead_letter;
mod dedup;
mod destination;
mod endpoints;
mod ha_labels;
mod handoff;
mod intake;
mod operations;
mod order;
mod pair;
mod parking;
mod partitioning;
mod pauses;
mod payload_format;
mod permits;
mod record;
mod router;
pub mod search;
mod sender;
mod settings;
mod tenant_header;
#[cfg(test)]
mod tests;
mod uplink;

pub use backlog::{InputBacklog, batch_of, body_of, record_of};
pub use bisect::error_parser::{RejectionRules, split_by_reason};
pub use dead_letter::{
    DeadLetter,
    scan::DeadLetterScan,
    store::{DeadLetterError, DeadLetterSelection, DeadLetterStats, DeadLetters, MovedTotals},
};
pub use dedup::REQUEST_ID_WINDOW;
pub use destination::{
    DeliveryVerdict, Destination, ExportRequest, ItemOutcomes, RejectedItems, Rejection,
    RetryCause, SendFuture, admit,
};
pub use endpoints::{DuplicateEndpointError, EndpointIdentity, EndpointSet, QueueName};
pub use ha_labels::{HA_REPLICA, HaLabels};
pub use handoff::{
    HandoffInbox, HandoffSource, HandoffSummary, HandoffTarget, InboxError, hand_off_to_peers,
};
pub use intake::{AcceptedBatch, Intake, in_own_buffer};
pub use operations::{
    QueueAdmin, QueueContents, QueueOperation, QueueOperationError, QueueSelector,
};
pub use partitioning::{first_sample_time, partition_record};
pub use pauses::BlockedQueues;
pub use payload_format::{PayloadFamily, PayloadFormat};
pub use record::{RecordError, describe};
pub use router::{ShardFormat, ShardRouter};
pub use sender::QueueSender;
pub use settings::{CatchUp, DeliverySettings, QueueBudget, QueueSettings, QueueSize, RetryPolicy};
pub use uplink::{Uplink, UplinkEncoding, UplinkPermit, UplinkResponse, UplinkSettings};

pub use crate::batch::{OnFull, exporter_type};
