//! Publishes the mistakes of clients that never reach a pipeline: the wrong protocol, TLS settings,
//! origin or path.

use std::{
    fmt, io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::future::BoxFuture;
use http::{
    Request, Response, StatusCode,
    header::{ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN},
};
use hyper::body::Incoming;
use tokio::io::{AsyncRead, ReadBuf};

use super::{
    ListenAddress, grpc,
    reading::ReadFilter,
    service::{AnyBody, AnyService},
};
use crate::states::StateList;

/// The first bytes of a TLS handshake.
const TLS_HANDSHAKE: &[u8] = &[0x16, 0x03];

/// Publishes the client errors of one listener. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ClientErrors {
    states: StateList,
    address: Arc<str>,
}

impl ClientErrors {
    pub(super) fn new(states: StateList, address: &ListenAddress) -> Self {
        Self {
            states,
            address: address.to_string().into(),
        }
    }

    /// Publishes an error. `action` completes a sentence whose subject is the client.
    pub(super) fn report(&self, name: &str, action: impl fmt::Display) {
        let address = &self.address;
        self.states
            .bad_input(name, format_args!("a client of {address} {action}"));
    }

    /// Publishes a failed TLS handshake, unless the client only disconnected, as TCP probes do.
    pub fn handshake_failed(&self, error: &io::Error) {
        tracing::debug!(%error, "TLS handshake failed");
        if error.kind() == io::ErrorKind::InvalidData {
            let advice = "check that it uses TLS, and the certificates and CAs of both sides";
            self.report(
                "TLS handshake",
                format_args!("failed the TLS handshake: {error}; {advice}"),
            );
        }
    }

    /// Checks that the first bytes of a connection are not a TLS handshake.
    pub fn check_plaintext(&self, first_bytes: &[u8]) {
        if first_bytes.starts_with(TLS_HANDSHAKE) {
            self.report(
                "unexpected TLS",
                "uses TLS, but the listener does not; configure TLS on both sides or neither",
            );
        }
    }
}

/// Recognises the wrong protocol by the first bytes of a connection.
pub(super) struct ProtocolCheck {
    /// `None` after the first read.
    pub(super) errors: Option<ClientErrors>,
    pub(super) is_grpc: bool,
}

impl ReadFilter for ProtocolCheck {
    fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        ready!(Pin::new(stream).poll_read(context, buffer))?;
        if let Some(errors) = self.errors.take() {
            let first_bytes = &buffer.filled()[start..];
            errors.check_plaintext(first_bytes);
            if self.is_grpc && first_bytes.starts_with(b"POST ") {
                errors.report(
                    "HTTP/1",
                    "sent HTTP/1 to this gRPC port; use the HTTP port, which is 4318 for OTLP",
                );
            } else if is_other_protocol(first_bytes) {
                errors.report(
                    "not HTTP",
                    "sent data that is neither HTTP nor gRPC; check its port and protocol",
                );
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// HTTP/1 and the preface of HTTP/2 both start with a method in capital letters.
fn is_other_protocol(first_bytes: &[u8]) -> bool {
    let mut method = first_bytes.trim_ascii_start().iter().take(3);
    !first_bytes.starts_with(TLS_HANDSHAKE) && !method.all(u8::is_ascii_uppercase)
}

/// Publishes the requests that match none of a receiver's routes, formats or CORS origins.
pub(super) struct UnroutedRequests {
    pub(super) inner: Arc<dyn AnyService>,
    pub(super) errors: ClientErrors,
}

impl UnroutedRequests {
    /// After a refused preflight, a browser never sends its data.
    fn preflight(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<AnyBody>> {
        let origin = request.headers().get(ORIGIN);
        let origin = origin.and_then(|origin| origin.to_str().ok());
        let origin = grpc::shorten(origin.unwrap_or_default()).to_owned();
        let errors = self.errors.clone();
        let responding = self.inner.respond(request);
        Box::pin(async move {
            let response = responding.await;
            if !response.headers().contains_key(ACCESS_CONTROL_ALLOW_ORIGIN) {
                errors.report(
                    "CORS",
                    format_args!("is a browser at {origin:?}, which is not an allowed CORS origin"),
                );
            }
            response
        })
    }
}

impl AnyService for UnroutedRequests {
    fn respond(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<AnyBody>> {
        if request
            .headers()
            .contains_key(ACCESS_CONTROL_REQUEST_METHOD)
        {
            return self.preflight(request);
        }
        // Probes and page views send no data.
        if request.method().is_safe() {
            return self.inner.respond(request);
        }

        let method = request.method().clone();
        let path = grpc::shorten(request.uri().path()).to_owned();
        let is_grpc = grpc::is_grpc(request.headers());
        let errors = self.errors.clone();
        let responding = self.inner.respond(request);
        Box::pin(async move {
            let response = responding.await;
            let status = response.status();
            let advice = match status {
                StatusCode::NOT_FOUND if is_grpc => "it uses gRPC, but this is an HTTP port",
                StatusCode::NOT_FOUND => "check the path",
                StatusCode::METHOD_NOT_ALLOWED => "check the method",
                StatusCode::UNSUPPORTED_MEDIA_TYPE => "check Content-Type and Content-Encoding",
                StatusCode::BAD_REQUEST => "see the error in the response",
                _ => return response,
            };
            // A path can hold a token, and only URLs are redacted.
            let url = format!("http://host{path}");
            let url = crate::telemetry::redact::text(&url);
            let path = url.strip_prefix("http://host").unwrap_or(&url);
            errors.report(
                status.as_str(),
                format_args!("received {status} for {method} {path}; {advice}"),
            );
            response
        })
    }
}
