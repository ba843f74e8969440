//! The connection interface. The caller supplies the dialer, including TLS.

use std::{fmt, pin::Pin, sync::Arc};

use tokio::io::{AsyncRead, AsyncWrite};

use crate::BoxError;

/// A bidirectional byte stream.
pub trait ReadWrite: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ReadWrite for T {}

/// A plain or TLS connection.
pub type Stream = Box<dyn ReadWrite>;

/// A pending connection, or the error that prevented it.
pub type DialFuture = Pin<Box<dyn Future<Output = Result<Stream, BoxError>> + Send>>;

/// Opens connections to a `host:port`.
#[derive(Clone)]
pub struct Dialer(Arc<dyn Fn(String) -> DialFuture + Send + Sync>);

impl Dialer {
    /// Wraps a function that opens a connection.
    pub fn new(dial: impl Fn(String) -> DialFuture + Send + Sync + 'static) -> Self {
        Self(Arc::new(dial))
    }

    pub(crate) async fn dial(&self, place: &str) -> Result<Stream, BoxError> {
        (self.0)(place.to_owned()).await
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Dialer")
    }
}
