//! The error of an HTTP request or gRPC call that got no response.

use std::{error::Error, io, sync::Arc, time::Duration};

use http::Uri;

use super::dial::{DialError, format_error_chain};

/// Why a request got no response. Unless it is [`Resolve`](Self::Resolve) or
/// [`Dial`](Self::Dial), the backend may have processed the request.
///
/// Cheap to clone, because all requests that wait for one connection get its error.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NoResponseError {
    /// The request cannot be encoded.
    #[error(transparent)]
    InvalidRequest(Arc<dyn Error + Send + Sync>),
    /// The backend's name cannot be resolved.
    #[error("cannot connect to {host:?}: failed to resolve the name: {source}")]
    Resolve {
        host: String,
        source: Arc<io::Error>,
    },
    /// No connection can be opened.
    #[error(transparent)]
    Dial(Arc<DialError>),
    /// The HTTP handshake failed.
    #[error("{authority}: {}", format_error_chain(source))]
    Handshake {
        authority: String,
        source: Arc<hyper::Error>,
    },
    /// The HTTP/2 handshake with a gRPC backend failed.
    #[error("{destination} does not support HTTP/2: {source}")]
    NoHttp2 {
        destination: String,
        source: Arc<hyper::Error>,
    },
    /// The connection failed before the response arrived. `advice` is empty or starts with a colon.
    #[error("{}{advice}", format_error_chain(source))]
    Connection {
        source: Arc<hyper::Error>,
        advice: &'static str,
    },
    /// The connection failed during the response body.
    #[error("failed to read the response body: {}", format_error_chain(.0))]
    Body(#[source] Arc<hyper::Error>),
    /// The backend did not respond in time.
    #[error("{authority} did not respond within {limit:?}")]
    Timeout { authority: String, limit: Duration },
    /// The runtime stopped while a connection was being opened.
    #[error("the process is shutting down")]
    ShuttingDown,
}

impl NoResponseError {
    pub fn invalid_request(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::InvalidRequest(Arc::from(error.into()))
    }

    /// The error for a request to `destination` that exceeded `limit`.
    pub fn timeout(destination: &Uri, limit: Duration) -> Self {
        let authority = destination.authority().map(ToString::to_string);
        Self::Timeout {
            authority: authority.unwrap_or_default(),
            limit,
        }
    }
}

impl From<DialError> for NoResponseError {
    fn from(error: DialError) -> Self {
        Self::Dial(Arc::new(error))
    }
}
