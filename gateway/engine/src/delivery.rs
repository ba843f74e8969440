//! Delivery: stages records for the queues of destinations, and sends them from the WAL to the
//! backends.
//!
//! ```text
//! QueueSender::consume -> staged record, which `ingest` commits
//! WAL -> QueueConsumer (per destination, signal and tenant) -> merge -> Destination::send -> ack
//! ```

mod accounts;
mod arrivals;
mod batch_record;
mod bisect;
mod blocked_queues;
mod capacity;
pub mod classify;
mod consumer;
mod dead_letter;
pub(crate) mod dedup;
mod destination;
mod endpoints;
mod ha_labels;
mod handoff;
mod loop_guard;
mod operations;
mod order;
mod origin_name;
mod orphan;
mod pair;
mod parking;
mod partitioning;
mod payload_format;
mod peer_outboxes;
mod permits;
mod record;
mod record_compression;
pub mod search;
mod sender;
mod sent_usage;
mod settings;
mod tenant_header;
#[cfg(test)]
mod tests;
mod uplink;
mod verdict;

pub(crate) use accounts::earlier_account_owner;
pub use accounts::{QueuedAccounts, prepare_adoption};
pub(crate) use batch_record::record_of_frame;
pub use batch_record::{batch_of, body_of, record_of, remainder_of};
pub use bisect::error_parser::{RejectionRules, split_by_reason};
pub use dead_letter::{
    DeadLetter,
    scan::DeadLetterScan,
    store::{DeadLetterError, DeadLetterSelection, DeadLetterStats, DeadLetters, MovedTotals},
};
pub use destination::{Destination, ExportRequest, SendFuture, admit};
pub(crate) use endpoints::endpoint_history_owner;
pub use endpoints::{DuplicateEndpointError, EndpointIdentity, EndpointSet, QueueName};
pub use ha_labels::{HA_REPLICA, HaLabels};
pub use handoff::{
    APPLIED_RULES, HandoffInbox, HandoffPurpose, HandoffSource, HandoffSummary, HandoffTarget,
    InboxError, OfferResponse, RELABELLED, RULES_ENDPOINT, hand_off_to_peers,
};
pub use operations::{
    PlannedRecords, QueueAdmin, QueueContents, QueueOperation, QueueOperationError, QueueSelector,
};
pub use orphan::{OTLP_ORPHAN, OrphanedQueues};
pub use partitioning::{first_log_time, first_sample_time, partition_record};
pub use payload_format::{PayloadFamily, PayloadFormat};
pub use peer_outboxes::PeerOutboxes;
pub use record::{RecordError, describe, plain_length_of};
pub use record_compression::compress_records;
pub(crate) use record_compression::is_compressible;
pub use sender::QueueSender;
pub(crate) use sender::{NEARLY_FULL_QUEUES, QUEUES_MAX, RESCAN_INTERVAL};
pub use settings::{CatchUp, DeliverySettings, QueueBudget, QueueSettings, QueueSize, RetryPolicy};
pub use uplink::{Uplink, UplinkEncoding, UplinkPermit, UplinkResponse, UplinkSettings};
pub use verdict::{DeliveryVerdict, ItemOutcomes, RejectedItems, Rejection, RetryCause};

pub use crate::{
    batch::{OnFull, exporter_type},
    services::{AddressScope, BackendAddress, RecordRules, basic_user},
};
