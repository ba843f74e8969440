//! Ends a TLS connection when its client certificate is revoked or its CA is removed.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use rustls::{ServerConnection, pki_types::UnixTime};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use super::{LoadedServerTls, ServerTls, ServerTlsHandle};

/// A server's TLS stream. After the TLS files have changed, it verifies the client's certificate
/// again before it reads more data.
#[derive(Debug)]
pub struct RevocableStream<S> {
    stream: TlsStream<S>,
    tls: ServerTlsHandle,
    verified_with: Arc<LoadedServerTls>,
    /// Validity is checked as of the handshake, so that an unrelated change closes no connection.
    connected_at: UnixTime,
}

impl ServerTls {
    /// Performs the handshake with a client.
    ///
    /// # Errors
    /// If the handshake fails.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<RevocableStream<S>> {
        let loaded = self.loaded();
        let stream = TlsAcceptor::from(loaded.config.clone())
            .accept(stream)
            .await?;
        Ok(RevocableStream {
            stream,
            tls: Some(self.clone()).into(),
            verified_with: loaded,
            connected_at: UnixTime::now(),
        })
    }
}

impl<S> RevocableStream<S> {
    /// The underlying stream and the TLS session.
    pub fn get_ref(&self) -> (&S, &ServerConnection) {
        self.stream.get_ref()
    }

    /// Also verifies the certificate again when the configuration in `tls` is replaced.
    #[must_use]
    pub fn following(self, tls: ServerTlsHandle) -> Self {
        Self { tls, ..self }
    }

    fn verify_client(&mut self) -> io::Result<()> {
        let Some([leaf, intermediates @ ..]) = self.stream.get_ref().1.peer_certificates() else {
            return Ok(());
        };
        let loaded = self.tls.current().map(|tls| tls.loaded());
        let Some(loaded) = loaded.filter(|loaded| !Arc::ptr_eq(loaded, &self.verified_with)) else {
            return Ok(());
        };

        if let Some(verifier) = &loaded.verifier
            && let Err(error) = verifier.verify_client_cert(leaf, intermediates, self.connected_at)
        {
            tracing::warn!(%error, "closing a connection whose certificate is no longer trusted");
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, error));
        }
        self.verified_with = loaded;
        Ok(())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for RevocableStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.verify_client()?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for RevocableStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
