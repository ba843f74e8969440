//! Connections to monitored servers. The caller supplies the dialer, because it owns the TLS
//! settings.

use std::{fmt, pin::Pin, sync::Arc, time::Duration};

use percent_encoding::percent_decode_str;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};

use crate::BoxError;

/// Maximum timeout for connecting and for each request. Two of them fit in the default scrape
/// timeout, so a hung server is reported as down.
pub(crate) const LIMIT: Duration = Duration::from_secs(4);

/// Caps a configured timeout at [`LIMIT`]. 0 selects the maximum.
pub(crate) fn cap_timeout(limit: Duration) -> Duration {
    match limit {
        Duration::ZERO => LIMIT,
        limit => limit.min(LIMIT),
    }
}

/// Percent-decodes part of an address.
pub(crate) fn percent_decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Installs the default rustls provider for drivers that rely on it. Oracle's driver compiles in a
/// second provider, and rustls panics if it has to choose.
#[cfg(any(feature = "mysql", feature = "oracledb"))]
pub(crate) fn install_tls_provider() {
    // This fails only if a provider is already installed.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

/// A bidirectional byte stream.
pub trait ReadWrite: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ReadWrite for T {}

/// A connection, with or without TLS.
pub type Stream = Box<dyn ReadWrite>;

/// A pending connection attempt.
pub type DialFuture = Pin<Box<dyn Future<Output = Result<Stream, BoxError>> + Send>>;

/// A connection could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("cannot connect to {address}: timed out after {limit:?}")]
    Timeout { address: String, limit: Duration },
    #[error(transparent)]
    Failed(BoxError),
}

/// Connects to `host:port` or to the path of a Unix socket.
#[derive(Clone)]
pub struct Dialer(Arc<dyn Fn(&str) -> DialFuture + Send + Sync>);

impl Dialer {
    /// Wraps a function that opens a connection.
    pub fn new(dial: impl Fn(&str) -> DialFuture + Send + Sync + 'static) -> Self {
        Self(Arc::new(dial))
    }

    /// Connects with a timeout.
    pub(crate) async fn dial(&self, address: &str, limit: Duration) -> Result<Stream, DialError> {
        let dialled = timeout(limit, (self.0)(address)).await;
        let dialled = dialled.map_err(|_| DialError::Timeout {
            address: address.to_owned(),
            limit,
        })?;
        dialled.map_err(DialError::Failed)
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Dialer")
    }
}
