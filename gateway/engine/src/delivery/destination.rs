//! The interface of an exporter: one attempt to send a request, and the meaning of the response.

use std::{
    future::Future,
    pin::Pin,
    time::{Duration, SystemTime},
};

use bytes::Bytes;

use super::{
    Uplink,
    classify::rejections::{KnownRejection, RejectionCause, ValidItemsOutcome},
};
use crate::{
    batch::{OtlpFrame, RequestMetadata, Signal, Tenant},
    graph::{ComponentContext, ComponentError},
    net::client::NoResponseError,
};

/// An attempt in progress.
pub type SendFuture<'a> = Pin<Box<dyn Future<Output = DeliveryVerdict> + Send + 'a>>;

/// A backend.
pub trait Destination: Send + Sync + 'static {
    /// Makes one attempt to deliver the request. The sender decides about retries and splitting.
    fn send(&self, request: ExportRequest) -> SendFuture<'_>;

    /// Checks that everything needed for sending is available. Until then, data stays queued.
    ///
    /// # Errors
    /// Returns what is missing.
    fn ready(&self) -> Result<(), ComponentError> {
        Ok(())
    }

    /// Whether it can send a body in parts, which saves a copy. See [`ExportRequest::preceding`].
    fn takes_parts(&self) -> bool {
        false
    }

    /// The timeout of an attempt. With one, the bytes in flight adapt to the link's throughput.
    fn timeout(&self) -> Option<Duration> {
        None
    }

    /// The link that all its requests share, if it sends them through one.
    fn uplink(&self) -> Option<&Uplink> {
        None
    }

    /// Reports items of a tenant that will not be delivered, with their approximate size.
    fn lost(&self, _tenant: &Tenant, _reason: &str, _items: u64, _bytes: u64) {}
}

/// Checks that a destination may replace the component's current one. A healthy component is not
/// replaced by one that is not ready.
///
/// # Errors
/// Returns what the destination is missing.
pub fn admit(ctx: &ComponentContext, destination: &impl Destination) -> Result<(), ComponentError> {
    if ctx.works() {
        destination.ready()
    } else {
        Ok(())
    }
}

/// A request that is ready to be sent.
#[derive(Clone, Debug)]
pub struct ExportRequest {
    /// The signal of its data.
    pub signal: Signal,
    /// The body, in the destination's codec.
    pub frame: OtlpFrame,
    /// Parts of the body that precede the frame's bytes. Empty unless [`Destination::takes_parts`].
    pub preceding: Vec<Bytes>,
    /// The number of log records, data points or spans.
    pub items: u64,
    /// The tenant of its data.
    pub tenant: Tenant,
    /// The client headers that the destination forwards.
    pub metadata: RequestMetadata,
    /// When its first record was accepted.
    pub accepted_at: SystemTime,
    /// Whether an earlier attempt with an unknown outcome may have stored some of it.
    pub again: bool,
    /// The number of consecutive failed attempts before this one.
    pub attempt: u32,
}

impl ExportRequest {
    /// The OTLP signal of the request.
    ///
    /// # Errors
    /// Returns a rejection for profiles.
    pub fn otlp(&self) -> Result<protos::Signal, DeliveryVerdict> {
        self.signal.otlp().ok_or_else(|| {
            let message = format!("this exporter cannot send {}", self.signal);
            DeliveryVerdict::refused("unsupported", message)
        })
    }
}

/// The meaning of a backend's response for the data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryVerdict {
    /// The backend stored it.
    Delivered,
    /// The backend stored it, except for some items that it rejected permanently.
    Partial {
        /// The number of rejected items.
        rejected: u64,
        /// The backend's error message.
        message: String,
    },
    /// The backend stored it, except for items that a configured rule drops.
    Dropped {
        /// The number of dropped items.
        items: u64,
        /// The reason in the ledger, such as `too_old`.
        reason: &'static str,
        /// A message to log; empty if none is needed.
        message: String,
    },
    /// The items have different outcomes, and the exporter knows each one's.
    Itemized(Box<ItemOutcomes>),
    /// A retryable failure. Nothing was stored.
    Retry {
        /// What kind of failure it is.
        cause: RetryCause,
        /// The delay that the backend requested.
        after: Option<Duration>,
        /// The error message.
        message: String,
    },
    /// Some streams exceed their rate limit. The backend stored the others, and other requests need
    /// not wait.
    Throttled {
        /// The delay that the backend requested.
        after: Option<Duration>,
        /// The backend's error message.
        message: String,
    },
    /// There was no response, or one that leaves open whether the data was stored. It is retried.
    Unanswered {
        /// The delay that the backend requested.
        after: Option<Duration>,
        /// The error message.
        message: String,
    },
    /// An internal error of the backend (`INTERNAL`, `UNKNOWN`, 500). The protocol allows dropping
    /// the data, but it is retried, because the error is usually transient.
    Failed {
        /// The delay that the backend requested.
        after: Option<Duration>,
        /// The backend's error message.
        message: String,
    },
    /// The request is too large.
    TooLarge {
        /// The backend's error message.
        message: String,
    },
    /// The backend rejected at least one item permanently.
    Refused(Rejection),
    /// The backend accepts nothing until an operator fixes the credentials or the URL.
    Pause {
        /// The error message.
        message: String,
    },
    /// The request was not sent, because something such as a password file or a token is missing.
    Unready {
        /// What is missing.
        message: String,
    },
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

impl ItemOutcomes {
    /// The verdict for a caller that can only retry the whole request.
    pub fn into_summary(self) -> DeliveryVerdict {
        if !self.remaining.is_empty() {
            return self.verdict;
        }
        let counts = self.rejected.iter().map(|items| items.indexes.len() as u64);
        let rejected = counts.sum();
        let message = self.rejected.into_iter().find_map(|items| items.message);
        let message = message.unwrap_or_default();
        DeliveryVerdict::Partial { rejected, message }
    }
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

/// The kind of a retryable failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryCause {
    /// No connection could be established.
    Unreachable,
    /// 503 or `UNAVAILABLE`, which is also what a proxy returns when a request crashes the backend.
    Unavailable,
    /// A rate limit or another condition that does not depend on the data.
    Busy,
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
    /// What happened to the valid items.
    pub valid_items: ValidItemsOutcome,
    /// The cause.
    pub cause: RejectionCause,
    /// The number of stored items, if the backend reported it.
    pub stored: Option<u64>,
    /// Whether the exporter left some items out of the request, for example because of their age.
    pub has_omitted_items: bool,
}

impl Rejection {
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
    /// A rejection about which nothing more is known.
    pub fn refused(reason: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self::Refused(Rejection {
            reason,
            message,
            ..Rejection::default()
        })
    }

    /// Whether the backend processed the request.
    pub(super) fn has_response(&self) -> bool {
        !matches!(
            self,
            Self::Retry { .. }
                | Self::Unanswered { .. }
                | Self::Failed { .. }
                | Self::Pause { .. }
                | Self::Unready { .. }
        )
    }

    /// Whether the request reached the backend's storage, which is the only part that can reject a
    /// sample as out of order.
    pub(super) fn reached_storage(&self) -> bool {
        match self {
            Self::Refused(rejection) => rejection.cause.is_timestamp(),
            verdict => matches!(verdict, Self::Delivered | Self::Partial { .. }),
        }
    }

    /// Whether the backend may have stored any of the request.
    pub(super) fn may_have_stored(&self) -> bool {
        match self {
            Self::Retry { .. }
            | Self::TooLarge { .. }
            | Self::Pause { .. }
            | Self::Unready { .. } => false,
            Self::Refused(rejection) => rejection.valid_items != ValidItemsOutcome::Refused,
            _ => true,
        }
    }

    /// Whether this is a failure that other data might not have. Rate limits and connection failures
    /// are not.
    pub(super) fn may_depend_on_data(&self) -> bool {
        match self {
            Self::Retry { cause, .. } => *cause == RetryCause::Unavailable,
            Self::Unanswered { .. } | Self::Failed { .. } | Self::Pause { .. } => true,
            _ => false,
        }
    }

    /// Whether the backend is over a rate limit or otherwise busy.
    pub(super) fn is_busy(&self) -> bool {
        matches!(
            self,
            Self::Retry {
                cause: RetryCause::Busy,
                ..
            }
        )
    }

    /// Whether no connection could be established.
    pub(super) fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Retry {
                cause: RetryCause::Unreachable,
                ..
            }
        )
    }

    /// The delay that the backend requested.
    pub(super) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Retry { after, .. }
            | Self::Throttled { after, .. }
            | Self::Unanswered { after, .. }
            | Self::Failed { after, .. } => *after,
            _ => None,
        }
    }

    /// The error message; empty for a success.
    pub fn message(&self) -> &str {
        match self {
            Self::Delivered => "",
            Self::Itemized(outcomes) => outcomes.verdict.message(),
            Self::Partial { message, .. }
            | Self::Dropped { message, .. }
            | Self::Retry { message, .. }
            | Self::Throttled { message, .. }
            | Self::Unanswered { message, .. }
            | Self::Failed { message, .. }
            | Self::TooLarge { message }
            | Self::Refused(Rejection { message, .. })
            | Self::Pause { message }
            | Self::Unready { message } => message,
        }
    }

    /// The verdict for an attempt without a response. Without a connection, nothing can have been
    /// stored.
    pub fn no_response(error: &NoResponseError) -> Self {
        let after = None;
        let message = error.to_string();
        match error {
            NoResponseError::Resolve { .. } | NoResponseError::Dial(_) => {
                Self::retry(RetryCause::Unreachable, after, message)
            }
            _ => Self::Unanswered { after, message },
        }
    }

    /// A retryable failure after which nothing is stored.
    pub fn retry(cause: RetryCause, after: Option<Duration>, message: impl Into<String>) -> Self {
        Self::Retry {
            cause,
            after,
            message: message.into(),
        }
    }

    /// An attempt that may have stored the data, but got no response.
    pub fn unanswered(message: impl Into<String>) -> Self {
        let after = None;
        let message = message.into();
        Self::Unanswered { after, message }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refused_connection_stores_nothing() {
        use crate::net::{client, dial};
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = free.local_addr().unwrap();
        drop(free);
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
        assert!(verdict.is_unreachable(), "{verdict:?}");
        let unresolved = NoResponseError::Resolve {
            host: "backend".to_owned(),
            source: std::io::Error::other("no such host").into(),
        };
        assert!(DeliveryVerdict::no_response(&unresolved).is_unreachable());
        let verdict = DeliveryVerdict::no_response(&NoResponseError::ShuttingDown);
        assert!(matches!(verdict, DeliveryVerdict::Unanswered { .. }));
    }
}
