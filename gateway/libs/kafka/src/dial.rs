//! Connections to brokers. Who uses this crate opens them, as it is the one who knows of TLS.

use std::{fmt, pin::Pin, sync::Arc};

use tokio::io::{AsyncRead, AsyncWrite};

/// Bytes that come and go.
pub trait ReadWrite: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ReadWrite for T {}

/// A connection, encrypted or not.
pub type Stream = Box<dyn ReadWrite>;

/// A connection that is being made, or a sentence that says why there is none.
pub type Dialling = Pin<Box<dyn Future<Output = Result<Stream, String>> + Send>>;

/// Makes connections to a host and port, `localhost:9092`.
#[derive(Clone)]
pub struct Dialer(Arc<dyn Fn(String) -> Dialling + Send + Sync>);

impl Dialer {
    /// One that makes them in this way.
    pub fn new(dial: impl Fn(String) -> Dialling + Send + Sync + 'static) -> Self {
        Self(Arc::new(dial))
    }

    pub(crate) async fn dial(&self, place: &str) -> Result<Stream, String> {
        (self.0)(place.to_owned()).await
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Dialer")
    }
}
