//! Finds the items that a backend rejects, by splitting a rejected request and resending the parts.

pub(super) mod error_parser;
pub(super) mod item_order;
pub(super) mod progress;
pub(super) mod queue;
pub(super) mod rate_limiter;
pub(super) mod recently_rejected;
pub(super) mod sub_request;
