//! Connections to a Docker daemon.

mod client;
mod host;
pub mod models;

use std::{io, time::Duration};

use bytes::Bytes;
use engine::net::client::PooledBody;
use http::{HeaderMap, Request, Response, StatusCode, Uri, header::HOST};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use support::blocks::http_client::{HttpClient, RequestError, UrlError, resolve, url};
use tokio::{
    net::{TcpStream, UnixStream},
    time::timeout,
};
use tokio_util::either::Either;

pub use self::{
    client::{ContainerQuery, DockerClient},
    host::DockerHost,
};

/// Returns warnings for HTTP client arguments that do not apply to `host`.
pub fn unused(
    host: &str,
    given: impl IntoIterator<Item = &'static str>,
) -> Vec<(&'static str, &'static str)> {
    if let Ok(DockerAddress::Http(_)) = DockerAddress::parse(host) {
        return Vec::new();
    }
    let why = "has no effect unless host starts with http:// or https://";
    given.into_iter().map(|name| (name, why)).collect()
}

/// The address of a Docker daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DockerAddress {
    /// The path of a Unix socket.
    Unix(String),
    /// A `host:port` reached without credentials.
    Tcp(String),
    /// A URL reached with the HTTP client settings.
    Http(Uri),
}

/// An invalid address of a Docker daemon. The message reads on from the argument's name.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The scheme is missing.
    #[error("requires a scheme, as in unix:///var/run/docker.sock or tcp://host:2375")]
    NoScheme,
    /// The scheme is unknown.
    #[error("has the scheme {0:?}, which is not supported; use unix, tcp, http or https")]
    UnsupportedScheme(String),
    /// A `unix` address has no path.
    #[error("has no socket path")]
    NoSocketPath,
    /// A network address has a path or a query.
    #[error("has a path, which is not supported")]
    HasPath,
    /// A network address is not a valid URL.
    #[error(transparent)]
    Url(#[from] UrlError),
}

/// Why a request to a Docker daemon failed.
#[derive(Debug, thiserror::Error)]
pub enum DockerError {
    /// The daemon returned an error.
    #[error("the Docker daemon returned {status}: {message}")]
    Status { status: StatusCode, message: String },
    /// The response body is incomplete or too large.
    #[error("failed to read the response of the Docker daemon: {0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
    /// The response has an unexpected format.
    #[error("invalid response from the Docker daemon: {0}")]
    Decode(#[from] serde_json::Error),
    /// The Unix socket is missing or not accessible.
    #[error("cannot access the socket of the Docker daemon: {0}")]
    Socket(#[source] io::Error),
    /// The TCP address does not accept a connection.
    #[error("failed to connect to the Docker daemon: {0}")]
    Connect(#[source] io::Error),
    /// The path cannot be appended to the daemon's URL.
    #[error("invalid Docker API request path")]
    InvalidPath,
    /// The request cannot be built.
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    /// A request over a `unix` or `tcp` address failed.
    #[error(transparent)]
    Connection(#[from] hyper::Error),
    /// A request over an `http` or `https` address failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The response did not arrive in time.
    #[error("Docker API request timed out after {0:?}")]
    Timeout(Duration),
}

impl DockerAddress {
    /// Parses an address with a scheme.
    pub fn parse(text: &str) -> Result<Self, HostError> {
        let Some((protocol, rest)) = text.split_once("://") else {
            return Err(HostError::NoScheme);
        };
        match protocol {
            "unix" if rest.is_empty() => Err(HostError::NoSocketPath),
            "unix" => Ok(Self::Unix(rest.to_owned())),
            "tcp" | "http" | "https" => {
                let scheme = if protocol == "https" { "https" } else { "http" };
                let uri = url(&format!("{scheme}://{rest}"))?;
                if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
                    return Err(HostError::HasPath);
                }
                match protocol {
                    "tcp" => {
                        let host = uri.host().unwrap_or_default();
                        Ok(Self::Tcp(format!(
                            "{host}:{}",
                            uri.port_u16().unwrap_or(80)
                        )))
                    }
                    _ => Ok(Self::Http(uri)),
                }
            }
            other => Err(HostError::UnsupportedScheme(other.to_owned())),
        }
    }

    /// Sends a GET request and returns a streaming response.
    async fn open(
        &self,
        client: &HttpClient,
        path: &str,
        limit: Duration,
    ) -> Result<Response<PooledBody>, DockerError> {
        let request = async {
            match self {
                Self::Unix(socket) => {
                    let stream = UnixStream::connect(socket)
                        .await
                        .map_err(DockerError::Socket)?;
                    send_request(Either::Left(stream), "docker", path).await
                }
                Self::Tcp(address) => {
                    let stream = TcpStream::connect(address)
                        .await
                        .map_err(DockerError::Connect)?;
                    send_request(Either::Right(stream), address, path).await
                }
                Self::Http(uri) => {
                    let uri = resolve(uri, path).ok_or(DockerError::InvalidPath)?;
                    Ok(client.get(&uri, &HeaderMap::new()).await?)
                }
            }
        };
        let late = |_| Err(DockerError::Timeout(limit));
        timeout(limit, request).await.unwrap_or_else(late)
    }
}

/// Each followed container has a connection, which keeps its largest read buffer.
const READ_BUFFER_BYTES: usize = 16 << 10;

/// Sends a GET request over a single-use connection.
async fn send_request(
    stream: Either<UnixStream, TcpStream>,
    host: &str,
    path: &str,
) -> Result<Response<PooledBody>, DockerError> {
    let request = Request::get(path)
        .header(HOST, host)
        .body(Empty::<Bytes>::new())?;
    let (mut sender, connection) = http1::Builder::new()
        .max_buf_size(READ_BUFFER_BYTES)
        .handshake(TokioIo::new(stream))
        .await?;
    // The task ends when the response is complete or dropped.
    engine::task::spawn(connection);
    let response = sender.send_request(request).await?;
    Ok(response.map(PooledBody::from))
}
