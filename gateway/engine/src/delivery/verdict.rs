//! The meaning of a backend's response: stored, retry, too large or rejected.

use std::time::Duration;

use super::{
    classify::rejections::{KnownRejection, RejectionCause, ValidItemsOutcome},
    dead_letter::sanitize_message,
};
use crate::net::client::NoResponseError;

/// How long data is retried after an error that OTLP does not retry, which is longer than a restart.
const FAILED_PATIENCE: Duration = Duration::from_secs(2 * 60);

/// A firewall's rules give the same answer every time, so a few retries are enough.
const FORBIDDEN_PATIENCE: Duration = Duration::from_secs(10);

/// The sum of Alloy's ten backoffs.
const LIMITED_PATIENCE: Duration = Duration::from_secs(512);

/// The meaning of a backend's response for the data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryVerdict {
    /// The backend stored it.
    Delivered,
    /// Another attempt may store it.
    Retry {
        /// The kind of failure.
        cause: RetryCause,
        /// The delay that the backend requested.
        after: Option<Duration>,
        /// The error message.
        message: String,
    },
    /// Only a smaller request can succeed.
    TooLarge {
        /// The delay that the backend requested, if the request exceeds the burst of a rate limit.
        after: Option<Duration>,
        /// The backend's error message.
        message: String,
    },
    /// The backend rejected at least one item permanently.
    Rejected(Rejection),
    /// The backend stored it, except for items that a configured rule drops.
    Dropped {
        /// The number of dropped items.
        items: u64,
        /// The reason in the ledger, such as `too_old`.
        reason: &'static str,
        /// A message to log; empty if none is needed.
        message: String,
    },
    /// The items have different verdicts, and the exporter knows each one's.
    Itemized(Box<ItemOutcomes>),
}

/// The kind of a retryable failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryCause {
    /// The request was not sent, because something such as a password file or a token is missing.
    Unready,
    /// No connection could be established.
    Unreachable,
    /// A rate limit or another condition that does not depend on the data.
    Busy,
    /// Some streams, indexes or topics must wait. The backend accepts the others.
    Throttled,
    /// A limit admits no new streams or series, and the backend stored the known ones. It holds the
    /// reason in the ledger.
    Limited(&'static str),
    /// 503 or `UNAVAILABLE`, which is also what a proxy returns when a request crashes the backend.
    Unavailable,
    /// There was no response, or a retryable one that leaves open whether the data was stored.
    Unanswered,
    /// An internal error (`INTERNAL`, `UNKNOWN`, 500) that the protocol does not retry.
    Failed,
    /// The credentials or the URL are wrong, and only an operator can fix them.
    Denied,
    /// As `Denied`, with a response that a firewall also gives for the contents of one request.
    Forbidden,
}

/// The outcomes of a request's items, by their index in it. Unlisted items are delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ItemOutcomes {
    /// Items that will never be delivered. Each group costs one pass over the request.
    pub rejected: Vec<RejectedItems>,
    /// The items to which `verdict` applies.
    pub remaining: Vec<u64>,
    /// The verdict for the remaining items; `Delivered` if there are none.
    pub verdict: DeliveryVerdict,
}

/// Items that were rejected for the same cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedItems {
    /// Their indexes in the request.
    pub indexes: Vec<u64>,
    /// The reason in the ledger.
    pub reason: &'static str,
    /// The error message of the dead letter. Without one, the items are only counted as dropped.
    pub message: Option<String>,
}

/// A permanent rejection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejection {
    /// The reason in the ledger, such as `invalid` or `unsupported`.
    pub reason: &'static str,
    /// The error message that is logged and stored.
    pub message: String,
    /// The untruncated error message, which may name the rejected items.
    pub full_message: String,
    /// The outcome for the valid items.
    pub valid_items: ValidItemsOutcome,
    /// The cause.
    pub cause: RejectionCause,
    /// The number of rejected items, if the backend stored the others and reported it.
    pub rejected: Option<u64>,
    /// Whether the backend may have rejected more items than `rejected`.
    pub is_lower_bound: bool,
}

impl RetryCause {
    /// How long data that fails this way is retried while the backend accepts other data. It then
    /// becomes a dead letter. `None` if a plain sender would retry it indefinitely.
    pub(super) fn patience(self) -> Option<Duration> {
        match self {
            Self::Failed | Self::Denied => Some(FAILED_PATIENCE),
            Self::Forbidden => Some(FORBIDDEN_PATIENCE),
            Self::Limited(_) => Some(LIMITED_PATIENCE),
            Self::Unready
            | Self::Unreachable
            | Self::Busy
            | Self::Throttled
            | Self::Unavailable
            | Self::Unanswered => None,
        }
    }

    /// Whether the backend may have stored any of the request.
    pub fn may_have_stored(self) -> bool {
        self.is_partial() || matches!(self, Self::Unanswered | Self::Failed)
    }

    /// Whether the response itself shows that the backend accepts other data.
    pub fn is_partial(self) -> bool {
        matches!(self, Self::Throttled | Self::Limited(_))
    }

    /// Whether only an operator can fix the cause.
    pub fn needs_operator(self) -> bool {
        matches!(self, Self::Unready | Self::Denied | Self::Forbidden)
    }
}

impl ItemOutcomes {
    /// The verdict for a caller that can only retry the whole request.
    pub fn into_summary(self) -> DeliveryVerdict {
        if !self.remaining.is_empty() {
            return self.verdict;
        }
        let counts = self.rejected.iter().map(|items| items.indexes.len() as u64);
        let rejected = counts.sum();
        let message = self.rejected.into_iter().find_map(|items| items.message);
        DeliveryVerdict::partial_success(rejected, message.unwrap_or_default())
    }
}

impl Rejection {
    pub(super) fn partial_success(rejected: u64, error: String) -> Self {
        Self {
            reason: "partial_success",
            message: sanitize_message(&error),
            full_message: error,
            valid_items: ValidItemsOutcome::Stored,
            rejected: Some(rejected),
            ..Self::default()
        }
    }

    /// Adds what the error message reveals.
    #[must_use]
    pub fn known(self, known: KnownRejection) -> Self {
        Self {
            reason: known.reason.unwrap_or(self.reason),
            valid_items: known.valid_items,
            cause: known.cause,
            ..self
        }
    }
}

impl DeliveryVerdict {
    /// The request exceeds a size limit, and its parts may be sent at once.
    pub fn too_large(message: impl Into<String>) -> Self {
        Self::TooLarge {
            after: None,
            message: message.into(),
        }
    }

    /// A rejection about which nothing more is known.
    pub fn rejected(reason: &'static str, message: impl Into<String>) -> Self {
        Self::Rejected(Rejection {
            reason,
            message: message.into(),
            ..Rejection::default()
        })
    }

    /// A successful response that reports this many rejected items without naming them.
    pub fn partial_success(rejected: u64, message: impl Into<String>) -> Self {
        Self::Rejected(Rejection::partial_success(rejected, message.into()))
    }

    /// A retryable failure.
    pub fn retry(cause: RetryCause, after: Option<Duration>, message: impl Into<String>) -> Self {
        Self::Retry {
            cause,
            after,
            message: message.into(),
        }
    }

    /// An attempt that may have stored the data, but got no response.
    pub fn unanswered(message: impl Into<String>) -> Self {
        Self::retry(RetryCause::Unanswered, None, message)
    }

    /// An attempt that was not made, because something is missing locally.
    pub fn unready(message: impl Into<String>) -> Self {
        Self::retry(RetryCause::Unready, None, message)
    }

    /// An attempt with the wrong credentials or URL.
    pub fn denied(message: impl Into<String>) -> Self {
        Self::retry(RetryCause::Denied, None, message)
    }

    /// The verdict for an attempt without a response. Without a connection, nothing can have been
    /// stored.
    pub fn no_response(error: &NoResponseError) -> Self {
        let cause = match error {
            NoResponseError::Resolve { .. } | NoResponseError::Dial(_) => RetryCause::Unreachable,
            _ => RetryCause::Unanswered,
        };
        Self::retry(cause, None, error.to_string())
    }

    /// The cause, if this is a retryable failure of the whole request.
    pub fn retry_cause(&self) -> Option<RetryCause> {
        match self {
            Self::Retry { cause, .. } => Some(*cause),
            _ => None,
        }
    }

    /// The error message; empty for a success.
    pub fn message(&self) -> &str {
        match self {
            Self::Delivered => "",
            Self::Itemized(outcomes) => outcomes.verdict.message(),
            Self::Dropped { message, .. }
            | Self::Retry { message, .. }
            | Self::TooLarge { message, .. }
            | Self::Rejected(Rejection { message, .. }) => message,
        }
    }

    /// Whether the backend processed the request.
    pub(super) fn has_response(&self) -> bool {
        self.retry_cause().is_none_or(RetryCause::is_partial)
    }

    /// Whether the request reached the backend's storage, which is the only part that can reject a
    /// sample as out of order.
    pub(super) fn reached_storage(&self) -> bool {
        match self {
            Self::Rejected(rejection) => {
                rejection.cause.is_timestamp() || rejection.valid_items == ValidItemsOutcome::Stored
            }
            verdict => *verdict == Self::Delivered,
        }
    }

    /// Whether the backend may have stored any of the request.
    pub(super) fn may_have_stored(&self) -> bool {
        match self {
            Self::Retry { cause, .. } => cause.may_have_stored(),
            Self::TooLarge { .. } => false,
            Self::Rejected(rejection) => rejection.valid_items != ValidItemsOutcome::RolledBack,
            Self::Delivered | Self::Dropped { .. } | Self::Itemized(_) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refused_connection_stores_nothing() {
        use crate::net::{client, dial, reserve_address};
        let (_reservation, address) = reserve_address();
        let client = client::PooledClient::new(client::ClientSettings {
            dial: dial::DialSettings::default(),
            idle_per_host: 1,
            idle_timeout: None,
            ping_interval: None,
            ping_timeout: Duration::from_secs(1),
            cookies: false,
        });
        let request = http::Request::post(format!("http://{address}/"));
        let request = request.body(http_body_util::Full::default()).unwrap();
        let fault = client.send(request, Duration::from_secs(5)).await;
        let verdict = DeliveryVerdict::no_response(&fault.unwrap_err());
        assert_eq!(verdict.retry_cause(), Some(RetryCause::Unreachable));
        let unresolved = NoResponseError::Resolve {
            host: "backend".to_owned(),
            source: std::io::Error::other("no such host").into(),
        };
        let verdict = DeliveryVerdict::no_response(&unresolved);
        assert_eq!(verdict.retry_cause(), Some(RetryCause::Unreachable));
        let verdict = DeliveryVerdict::no_response(&NoResponseError::ShuttingDown);
        assert_eq!(verdict.retry_cause(), Some(RetryCause::Unanswered));
    }
}
