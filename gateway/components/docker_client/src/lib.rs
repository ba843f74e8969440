//! Connections to a Docker daemon. The API's types are large, so this crate is optimised for size.

use std::{io, path::Path, time::Duration};

use bollard::{
    API_DEFAULT_VERSION, BollardRequest, Docker,
    errors::Error,
    models::{ContainerInspectResponse, ContainerSummary, Network, SystemInfo},
    query_parameters::ListContainersOptions,
};
use bytes::Bytes;
use engine::{boxed, net::client::PooledBody};
use http::{HeaderMap, Request, Response, Uri, header::HOST};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use support::blocks::http_client::{HttpClient, RequestError, UrlError, resolve, url};
use tokio::{
    net::{TcpStream, UnixStream},
    time::timeout,
};
use tokio_util::either::Either;

/// Returns warnings for HTTP client arguments that do not apply to `host`.
pub fn unused(
    host: &str,
    given: impl IntoIterator<Item = &'static str>,
) -> Vec<(&'static str, &'static str)> {
    if let Ok(DockerHost::Http(_)) = DockerHost::parse(host) {
        return Vec::new();
    }
    let why = "has no effect unless host starts with http:// or https://";
    given.into_iter().map(|name| (name, why)).collect()
}

/// The address of a Docker daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DockerHost {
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

/// Why a Docker daemon cannot be reached.
#[derive(Debug, thiserror::Error)]
pub enum DockerError {
    /// The Unix socket is missing or not accessible.
    #[error("cannot access the socket of the Docker daemon: {0}")]
    Socket(#[source] io::Error),
    /// The Docker client cannot be built.
    #[error(transparent)]
    Client(Box<Error>),
    /// The socket does not accept a connection.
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
    /// The response did not start in time.
    #[error("Docker API request timed out after {0:?}")]
    Timeout(Duration),
}

impl DockerHost {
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
                    "tcp" => Ok(Self::Tcp(rest.trim_end_matches('/').to_owned())),
                    _ => Ok(Self::Http(uri)),
                }
            }
            other => Err(HostError::UnsupportedScheme(other.to_owned())),
        }
    }

    /// Creates a client, which connects on first use.
    pub fn connect(
        &self,
        client: &HttpClient,
        limit: Duration,
    ) -> Result<DockerClient, DockerError> {
        let seconds = limit.as_secs().max(1);
        let docker = match self {
            Self::Unix(path) => {
                // The Docker client's own error would hide a permission problem.
                if let Err(error) = Path::new(path).metadata() {
                    return Err(DockerError::Socket(error));
                }
                Docker::connect_with_unix(path, seconds, API_DEFAULT_VERSION)
            }
            Self::Tcp(address) => {
                Docker::connect_with_http(&format!("tcp://{address}"), seconds, API_DEFAULT_VERSION)
            }
            Self::Http(uri) => {
                let client = client.clone();
                let transport = move |request: BollardRequest| {
                    let client = client.clone();
                    async move {
                        let (head, _) = request.into_parts();
                        let response = client.get(&head.uri, &head.headers).await;
                        let response =
                            response.map(|response| response.map(PooledBody::into_incoming));
                        response.map_err(|error| Error::from(io::Error::other(error.to_string())))
                    }
                };
                let address = Some(uri.to_string().trim_end_matches('/').to_owned());
                Docker::connect_with_custom_transport(
                    transport,
                    address,
                    seconds,
                    API_DEFAULT_VERSION,
                )
            }
        };

        docker
            .map(DockerClient)
            .map_err(|error| DockerError::Client(Box::new(error)))
    }

    /// Sends a GET request and returns a streaming response. The Docker client is bypassed because
    /// it buffers unterminated lines without limit.
    #[boxed]
    pub async fn open(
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
                        .map_err(DockerError::Connect)?;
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

/// A client of the Docker API. Each crate that awaits bollard directly compiles its whole HTTP stack again.
#[derive(Debug)]
pub struct DockerClient(Docker);

impl DockerClient {
    /// Creates a client for `DOCKER_HOST`, or for the default socket.
    pub fn from_environment() -> Result<Self, Error> {
        Docker::connect_with_defaults().map(Self)
    }

    #[boxed]
    pub async fn list_containers(
        &self,
        options: ListContainersOptions,
    ) -> Result<Vec<ContainerSummary>, Error> {
        self.0.list_containers(Some(options)).await
    }

    #[boxed]
    pub async fn inspect_container(&self, id: &str) -> Result<ContainerInspectResponse, Error> {
        self.0.inspect_container(id, None).await
    }

    #[boxed]
    pub async fn list_networks(&self) -> Result<Vec<Network>, Error> {
        self.0.list_networks(None).await
    }

    #[boxed]
    pub async fn system_info(&self) -> Result<SystemInfo, Error> {
        self.0.info().await
    }
}

/// Sends a GET request over a single-use connection.
async fn send_request(
    stream: Either<UnixStream, TcpStream>,
    host: &str,
    path: &str,
) -> Result<Response<PooledBody>, DockerError> {
    let request = Request::get(path)
        .header(HOST, host)
        .body(Empty::<Bytes>::new())?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The task ends when the response is complete or dropped.
    engine::task::spawn(connection);
    let response = sender.send_request(request).await?;
    Ok(response.map(PooledBody::from))
}
