//! From an accepted batch to a settled one: the way into the log, and the way out of it.
//!
//! ```text
//! source -> Intake -> ports -> Sender::consume -> staged record
//!             `-- commit: one synced group ----------'
//! log -> Lane (one for each destination, signal and tenant) -> merge -> Destination::send -> settle
//! ```

mod arrivals;
mod aside;
mod backlog;
pub mod classify;
mod course;
mod dead_letters;
mod destination;
mod endpoints;
mod form;
mod gathering;
mod intake;
mod job;
mod lane;
mod layout;
mod letter;
mod limit;
mod named;
mod order;
mod pace;
mod pair;
mod pauses;
mod progress;
mod record;
mod repeat;
mod request;
pub mod search;
mod sender;
mod settings;
mod suspects;
#[cfg(test)]
mod tests;

pub use backlog::{Backlog, batch_of, body_of, record_of};
pub use dead_letters::{DeadLetters, Kept, Moved, Selection};
pub use destination::{Destination, Refused, Request, SendFuture, Verdict, admit};
pub use endpoints::{Endpoint, Endpoints, QueueName};
pub use form::Family;
pub use intake::{Accepted, Intake, in_own_buffer};
pub use letter::Letter;
pub use pauses::Pauses;
pub use record::describe;
pub use sender::Sender;
pub use settings::{Budget, CatchUp, OnFull, QueueSettings, QueueSize, Retry, Settings};
