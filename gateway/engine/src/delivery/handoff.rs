//! Moves queued data from one node's WAL into that of a running node.
//!
//! ```text
//! source queue -> chunk -> HandoffTarget -> HandoffInbox -> commit -> the source acknowledges
//! ```
//!
//! Each exporter queue of the source becomes an *inherited* queue on the receiver, with its own
//! consumer. Records are not split by owner: [`order`](super::order) makes newer data wait for
//! them, whichever node holds them.

mod eligibility;
mod identity;
mod inbox;
mod peers;
mod placement;
mod rules;
mod source;
#[cfg(test)]
mod tests;
mod wire;

pub use inbox::{HandoffInbox, InboxError};
pub use peers::hand_off_to_peers;
pub(super) use rules::clear_rules_endpoint;
pub use rules::{APPLIED_RULES, RELABELLED, RULES_ENDPOINT};
pub use source::{HandoffPurpose, HandoffSource, HandoffSummary, HandoffTarget};
pub(super) use wire::EndpointReference;
pub use wire::OfferResponse;
