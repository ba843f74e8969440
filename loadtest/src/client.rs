//! An OTLP client for gRPC and HTTP/1.1 that classifies each response.
//!
//! It writes raw frames with hyper instead of using a gRPC library, so that prepared bodies are
//! sent unchanged and the client uses little CPU.

mod grpc;
mod http1;
mod outcome;

use std::{fmt, str::FromStr, time::Duration};

use bytes::Bytes;
use http_body_util::Full;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{net::TcpStream, sync::Mutex, time::timeout};

pub use outcome::SendOutcome;

use crate::{BodyEncoding, Error, Signal, error::ErrorContext, generate::HEADROOM};

/// The maximum response size, as OTLP recommends for clients.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The HTTP/2 window size. It is large enough that typical requests never wait for flow control.
const WINDOW_BYTES: u32 = 4 << 20;

/// The connection timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The header that carries the tenant, also as gRPC metadata.
pub const TENANT_HEADER: &str = "x-scope-orgid";

/// A transport of OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OtlpProtocol {
    /// gRPC over HTTP/2, without TLS.
    Grpc,
    /// Protobuf bodies over HTTP/1.1.
    Http,
}

impl OtlpProtocol {
    /// Its name on command lines.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::Http => "http",
        }
    }
}

impl fmt::Display for OtlpProtocol {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.as_str())
    }
}

impl FromStr for OtlpProtocol {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match text {
            "grpc" => Ok(Self::Grpc),
            "http" => Ok(Self::Http),
            _ => Err(Error::new(format!(
                "unknown protocol {text:?}, expected grpc or http"
            ))),
        }
    }
}

/// The address, tenant and timeout for requests.
#[derive(Clone, Debug)]
pub struct ClientTarget {
    /// The transport.
    pub protocol: OtlpProtocol,
    /// Host and port.
    pub address: String,
    /// The tenant, if any.
    pub tenant: Option<String>,
    /// The value of the `Authorization` header, if any.
    pub authorization: Option<String>,
    /// The time after which a response counts as lost.
    pub timeout: Duration,
}

impl ClientTarget {
    /// Creates a target without a tenant, with the SDKs' default timeout of ten seconds.
    pub fn new(protocol: OtlpProtocol, address: impl Into<String>) -> Self {
        Self {
            protocol,
            address: address.into(),
            tenant: None,
            authorization: None,
            timeout: Duration::from_secs(10),
        }
    }

    /// Sets the tenant to send as.
    pub fn as_tenant(self, tenant: Option<&str>) -> Self {
        Self {
            tenant: tenant.map(Into::into),
            ..self
        }
    }
}

/// A body that is ready for either transport; cloning it copies nothing.
#[derive(Clone, Debug)]
pub struct PreparedBody {
    signal: Signal,
    encoding: BodyEncoding,
    /// The gRPC frame: a flag and four bytes of length, then the body.
    frame: Bytes,
}

impl PreparedBody {
    /// Encodes a body that is preceded by [`HEADROOM`] bytes of scratch space.
    pub fn new(
        signal: Signal,
        encoding: BodyEncoding,
        mut request: Vec<u8>,
    ) -> Result<Self, Error> {
        if encoding != BodyEncoding::Identity {
            let compressed = encoding.compress(&request[HEADROOM..])?;
            request.truncate(HEADROOM);
            request.extend_from_slice(&compressed);
        }
        Self::frame(signal, encoding, request)
    }

    /// Wraps a body that is already encoded.
    pub fn encoded(signal: Signal, encoding: BodyEncoding, body: &[u8]) -> Result<Self, Error> {
        let mut request = Vec::with_capacity(HEADROOM + body.len());
        request.resize(HEADROOM, 0);
        request.extend_from_slice(body);
        Self::frame(signal, encoding, request)
    }

    fn frame(signal: Signal, encoding: BodyEncoding, mut request: Vec<u8>) -> Result<Self, Error> {
        let length = u32::try_from(request.len() - HEADROOM)
            .context(|| "frame a body of over 4 GiB".into())?;
        request[0] = u8::from(encoding != BodyEncoding::Identity);
        request[1..HEADROOM].copy_from_slice(&length.to_be_bytes());
        Ok(Self {
            signal,
            encoding,
            frame: request.into(),
        })
    }

    /// Bytes of the body, as encoded.
    pub fn len(&self) -> usize {
        self.frame.len() - HEADROOM
    }

    /// Whether the body is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn body(&self) -> Bytes {
        self.frame.slice(HEADROOM..)
    }
}

enum HttpConnection {
    Http1(hyper::client::conn::http1::SendRequest<Full<Bytes>>),
    Http2(hyper::client::conn::http2::SendRequest<Full<Bytes>>),
}

/// One connection to a target, opened on first use and reopened after a failure.
///
/// gRPC requests are concurrent, and HTTP/1.1 requests are sequential.
pub struct OtlpClient {
    target: ClientTarget,
    link: Mutex<Option<HttpConnection>>,
}

impl OtlpClient {
    /// A client that has not connected yet.
    pub fn new(target: ClientTarget) -> Self {
        Self {
            target,
            link: Mutex::new(None),
        }
    }

    /// Sends a request once and waits for the response.
    pub async fn send(&self, request: &PreparedBody) -> SendOutcome {
        self.send_to(&self.target, request).await
    }

    /// Like [`OtlpClient::send`], for another tenant on the same connection.
    pub async fn send_as(&self, tenant: &str, request: &PreparedBody) -> SendOutcome {
        let target = self.target.clone().as_tenant(Some(tenant));
        self.send_to(&target, request).await
    }

    async fn send_to(&self, target: &ClientTarget, request: &PreparedBody) -> SendOutcome {
        match timeout(target.timeout, self.exchange(target, request)).await {
            Ok(outcome) => outcome,
            Err(_) => SendOutcome::Lost {
                reason: format!("no response within {:?}", self.target.timeout),
            },
        }
    }

    async fn exchange(&self, target: &ClientTarget, request: &PreparedBody) -> SendOutcome {
        let mut guard = self.link.lock().await;
        if !guard.as_ref().is_some_and(HttpConnection::usable) {
            *guard = None;
            match open_connection(&self.target).await {
                Ok(link) => *guard = Some(link),
                Err(error) => {
                    return SendOutcome::Retryable {
                        delay: None,
                        reason: error.to_string(),
                        sent: false,
                    };
                }
            }
        }
        match guard.take() {
            // Close the connection after a lost response, so that a late response is not matched to
            // another request.
            Some(HttpConnection::Http1(mut sender)) => {
                let outcome = http1::send_request(&mut sender, target, request).await;
                if !matches!(outcome, SendOutcome::Lost { .. }) {
                    *guard = Some(HttpConnection::Http1(sender));
                }
                outcome
            }
            Some(HttpConnection::Http2(mut sender)) => {
                *guard = Some(HttpConnection::Http2(sender.clone()));
                drop(guard);
                grpc::send_request(&mut sender, target, request).await
            }
            None => SendOutcome::Lost {
                reason: "the connection was closed".into(),
            },
        }
    }
}

impl HttpConnection {
    fn usable(&self) -> bool {
        match self {
            Self::Http1(sender) => !sender.is_closed(),
            Self::Http2(sender) => !sender.is_closed(),
        }
    }
}

async fn open_connection(target: &ClientTarget) -> Result<HttpConnection, Error> {
    let operation = || format!("connect to {}", target.address);
    let opening = TcpStream::connect(&target.address);
    let stream = timeout(CONNECT_TIMEOUT, opening)
        .await
        .context(operation)?
        .context(operation)?;
    stream.set_nodelay(true).context(operation)?;
    let io = TokioIo::new(stream);
    match target.protocol {
        OtlpProtocol::Http => {
            let (sender, connection) = hyper::client::conn::http1::handshake(io)
                .await
                .context(operation)?;
            // Connection errors surface in the affected request.
            tokio::spawn(async move { drop(connection.await) });
            Ok(HttpConnection::Http1(sender))
        }
        OtlpProtocol::Grpc => {
            let handshake = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
                .initial_stream_window_size(WINDOW_BYTES)
                .initial_connection_window_size(WINDOW_BYTES)
                .max_send_buf_size(WINDOW_BYTES as usize)
                .handshake(io);
            let (sender, connection) = handshake.await.context(operation)?;
            tokio::spawn(async move { drop(connection.await) });
            Ok(HttpConnection::Http2(sender))
        }
    }
}
