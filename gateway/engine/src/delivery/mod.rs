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
mod destination;
mod endpoints;
mod intake;
mod operations;
mod otlp_series;
mod pair;
mod pauses;
mod payload_format;
mod permits;
mod record;
mod repeat;
pub mod search;
mod sender;
mod settings;
mod tenant_header;
#[cfg(test)]
mod tests;

pub use backlog::{Backlog, batch_of, body_of, record_of};
pub use dead_letter::{
    DeadLetter,
    store::{DeadLetters, Kept, Moved, Selection},
};
pub use destination::{Destination, Refused, Request, SendFuture, Verdict, admit};
pub use endpoints::{Endpoint, Endpoints, QueueName};
pub use intake::{Accepted, Intake, in_own_buffer};
pub use operations::{
    QueueAdmin, QueueContents, QueueOperation, QueueOperationError, QueueSelector, exporter_type,
};
pub use pauses::Pauses;
pub use payload_format::Family;
pub use record::describe;
pub use sender::Sender;
pub use settings::{Budget, CatchUp, OnFull, QueueSettings, QueueSize, Retry, Settings};
