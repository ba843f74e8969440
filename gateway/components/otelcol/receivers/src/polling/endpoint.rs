//! The addresses of scraped servers.

use std::time::Duration;

use bytes::Bytes;
use engine::graph::{ComponentError, ErrorContext};
use http::{HeaderMap, StatusCode, Uri};
use support::{
    blocks::http_client::{HttpClient, HttpClientArguments},
    response_memory,
};

/// Maximum size of a response. The pod list of a full node takes a few MiB.
pub(crate) const RESPONSE_BYTES_MAX: usize = 32 << 20;

#[derive(Debug, thiserror::Error)]
pub(crate) enum EndpointError {
    #[error("GET {0} returned {1}")]
    Status(String, StatusCode),
    #[error("invalid endpoint: expected host:port")]
    NotHostAndPort,
    #[error("parsing it needs more memory than is available ({0} bytes): raise --memory.limit")]
    TooManyValues(usize),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Parses a response, and charges its values until the scrape ends.
pub(crate) fn parse_json(body: &[u8]) -> Result<serde_json::Value, EndpointError> {
    let bytes = protos::json_tree_size(body);
    response_memory::retain_bytes(bytes).map_err(|_| EndpointError::TooManyValues(bytes))?;
    Ok(serde_json::from_slice(body)?)
}

/// How to connect to a database.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SocketTransport {
    /// A TCP connection.
    Tcp,
    /// A Unix socket.
    Unix,
}

/// Splits `host:port`, and removes the brackets of an IPv6 address.
pub(crate) fn host_and_port(endpoint: &str) -> Result<(&str, &str), EndpointError> {
    match endpoint.rsplit_once(':') {
        Some((host, port))
            if !host.is_empty() && !host.contains("://") && port.parse::<u16>().is_ok() =>
        {
            Ok((host.trim_matches(['[', ']']), port))
        }
        _ => Err(EndpointError::NotHostAndPort),
    }
}

/// A URL and the client for it.
#[derive(Clone)]
pub(crate) struct HttpEndpoint {
    /// The URL without credentials.
    pub(crate) url: Uri,
    pub(crate) client: HttpClient,
}

impl HttpEndpoint {
    pub(crate) fn new(url: &str, arguments: &HttpClientArguments) -> Result<Self, ComponentError> {
        let (url, arguments) = arguments.at(url).context("endpoint")?;
        Ok(Self {
            url,
            client: HttpClient::new(&arguments)?,
        })
    }

    pub(crate) async fn get(&self, timeout: Duration) -> Result<Bytes, ComponentError> {
        let headers = HeaderMap::new();
        let response = self
            .client
            .get_whole(&self.url, &headers, timeout, RESPONSE_BYTES_MAX)
            .await?;
        if !response.status().is_success() {
            return Err(
                EndpointError::Status(self.url.path().to_owned(), response.status()).into(),
            );
        }
        Ok(response.into_body())
    }
}
