//! Connections to servers. Who uses this crate opens them, as it is the one who knows of TLS.

use std::{fmt, pin::Pin, sync::Arc, time::Duration};

use percent_encoding::percent_decode_str;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};

/// How long a connection, and each question, may take at most. Two of them are less than a scrape usually has, so
/// that a server which hangs is shown as down.
pub(crate) const LIMIT: Duration = Duration::from_secs(4);

/// How long they may take where somebody wants `limit`, or nothing, which is 0.
pub(crate) fn limited(limit: Duration) -> Duration {
    match limit {
        Duration::ZERO => LIMIT,
        limit => limit.min(LIMIT),
    }
}

/// A part of a server's address, with what its percent signs stand for.
pub(crate) fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Says which cryptography libraries are to use that ask rustls for the process's: Oracle's driver compiles a second one
/// in, and between two rustls does not choose but panics.
#[cfg(any(feature = "mysql", feature = "oracledb"))]
pub(crate) fn install_tls_provider() {
    // An error means that there is one already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

/// Bytes that come and go.
pub trait ReadWrite: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ReadWrite for T {}

/// A connection, encrypted or not.
pub type Stream = Box<dyn ReadWrite>;

/// A connection that is being made, or a sentence that says why there is none.
pub type Dialling = Pin<Box<dyn Future<Output = Result<Stream, String>> + Send>>;

/// Makes connections to a host and port, `localhost:6379`, or to the path of a socket, `/run/redis.sock`.
#[derive(Clone)]
pub struct Dialer(Arc<dyn Fn(&str) -> Dialling + Send + Sync>);

impl Dialer {
    /// One that makes them in this way.
    pub fn new(dial: impl Fn(&str) -> Dialling + Send + Sync + 'static) -> Self {
        Self(Arc::new(dial))
    }

    /// A connection, if there is one in time.
    pub(crate) async fn dial(&self, place: &str, limit: Duration) -> Result<Stream, String> {
        let dialled = timeout(limit, (self.0)(place)).await;
        dialled.unwrap_or_else(|_| {
            let why = format!("cannot connect to {place}: no connection within {limit:?}");
            Err(why)
        })
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Dialer")
    }
}
