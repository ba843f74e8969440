//! Sanitises client requests so that every backend accepts them.
//!
//! Requests are merged before export, and a backend rejects a whole request because of one invalid
//! span. Invalid data is therefore handled at the receiver, where it affects only its own client:
//!
//! - Items with an ID of the wrong length, spans without IDs and metrics without a name are dropped
//!   and reported as OTLP partial success.
//! - Invalid UTF-8 bytes become question marks. The Collector accepts such strings and C clients
//!   send them, but a strict protobuf decoder would reject the whole request.

mod invalid;
mod utf8;

use crate::error::WireErrorKind;
use crate::schema::MessageName;
use crate::{Budget, Counts, Signal, WireError, check};

pub use invalid::InvalidReason;
pub(crate) use utf8::replace_invalid_utf8;

/// The accepted part of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accepted {
    /// Counts of the accepted items. Element and memory counts refer to the original request.
    pub counts: Counts,
    /// The modified request, or `None` if it is unchanged.
    pub body: Option<Vec<u8>>,
    /// Number of dropped log records, data points or spans.
    pub rejected: u64,
    /// Why the first item was dropped.
    pub reason: Option<InvalidReason>,
}

/// Validates a client request with [`check`] and drops the items that backends would reject.
///
/// # Errors
/// Same as [`check`], except that invalid UTF-8 is repaired.
pub fn accept(signal: Signal, body: &[u8], budget: &Budget) -> Result<Accepted, WireError> {
    let mut valid = None;
    let counts = match check(signal, body, budget) {
        Err(error) if error.reason() == WireErrorKind::Utf8 => {
            let valid = valid.insert(body.to_vec());
            replace_invalid_utf8(MessageName::request(signal), valid);
            check(signal, valid, budget)?
        }
        checked => checked?,
    };

    let mut accepted = Accepted {
        counts,
        body: valid,
        ..Accepted::default()
    };
    if accepted.counts.invalid == 0 {
        return Ok(accepted);
    }

    let removed = invalid::remove(signal, accepted.body.as_deref().unwrap_or(body));
    if let Some(removed) = removed {
        accepted.body = Some(removed.body);
        accepted.counts.items -= removed.items;
        accepted.rejected = removed.items;
        accepted.reason = removed.reason;
    }
    Ok(accepted)
}

#[cfg(test)]
mod tests;
