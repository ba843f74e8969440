//! Errors of the HTTP client.

use std::{io, path::PathBuf, time::Duration};

use engine::{
    batch::BudgetExhausted,
    net::{client::NoResponseError, proxy::ProxyUrlError},
};
use http::StatusCode;

use super::{TlsConfigError, UrlError, client::REDIRECTS_MAX, credential::FILE_BYTES_MAX};
use crate::ArgumentError;

/// Why a client cannot be built from its arguments.
#[derive(Debug, thiserror::Error)]
pub enum HttpClientError {
    /// The `tls_config` block is invalid.
    #[error(transparent)]
    Tls(#[from] TlsConfigError),
    /// `proxy_url` is invalid.
    #[error(transparent)]
    Proxy(#[from] ProxyUrlError),
    /// A configured header or claim is invalid.
    #[error(transparent)]
    Header(#[from] ArgumentError),
    /// The TLS or proxy settings of the `oauth2` block are invalid.
    #[error("oauth2: {0}")]
    OAuth2(#[source] Box<Self>),
    /// The URL of the token endpoint is invalid.
    #[error("oauth2: token_url {0}")]
    TokenUrl(#[source] UrlError),
}

/// Why a request got no usable response. An error status is a response.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The request cannot be built.
    #[error(transparent)]
    Invalid(#[from] http::Error),
    /// The request was not sent, because its credentials are unavailable.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The server is unreachable, or the connection failed.
    #[error(transparent)]
    NoResponse(#[from] NoResponseError),
    /// The redirects do not end.
    #[error("{url} redirected more than {} times", REDIRECTS_MAX)]
    TooManyRedirects { url: String },
    /// The `Location` of a redirect is not an HTTP or HTTPS URL.
    #[error("{url} redirected to an invalid URL")]
    InvalidRedirect { url: String },
    /// The connection failed during the response body.
    #[error("failed to read response from {url}: {source}")]
    Body { url: String, source: hyper::Error },
    /// The response body exceeds the caller's limit.
    #[error("response from {url} is larger than {bytes_max} bytes")]
    TooLarge { url: String, bytes_max: usize },
    /// The parsed response would exceed the caller's limit.
    #[error("response from {url} needs more than {bytes_max} bytes to parse")]
    TooManyValues { url: String, bytes_max: u64 },
    /// The response does not fit in the memory budget.
    #[error("failed to read response from {url}: {source}; raise --memory.limit")]
    Memory {
        url: String,
        source: BudgetExhausted,
    },
    /// The response was not complete in time.
    #[error("request to {url} timed out after {limit:?}")]
    Timeout { url: String, limit: Duration },
}

/// Why the value of the `Authorization` header is unavailable.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A password or token file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    /// A password or token file is implausibly large.
    #[error("cannot read {}: file is larger than {} bytes", path.display(), FILE_BYTES_MAX)]
    FileTooLarge { path: PathBuf },
    /// The credentials contain characters that a header cannot carry.
    #[error("credentials are not a valid HTTP header value")]
    InvalidHeaderValue,
    /// The OAuth 2.0 token request failed.
    #[error("failed to get a token from {url}: {source}")]
    Token {
        url: String,
        source: Box<TokenError>,
    },
}

/// Why an OAuth 2.0 token request failed.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The client secret cannot be read.
    #[error(transparent)]
    Secret(#[from] CredentialsError),
    /// The key of the JWT bearer grant is unusable.
    #[error("failed to sign the JWT assertion: {0}; expected an RSA private key in PEM format")]
    Assertion(#[from] jsonwebtoken::errors::Error),
    /// The client secret contains characters that a header cannot carry.
    #[error("client secret is not a valid HTTP header value")]
    InvalidSecret,
    /// The request cannot be built.
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    /// The token endpoint is unreachable, or the connection failed.
    #[error(transparent)]
    NoResponse(#[from] NoResponseError),
    /// The token endpoint returned an error code or description.
    #[error("server returned {status}: {reason}")]
    Rejected { status: StatusCode, reason: String },
    /// The token endpoint returned only an error status.
    #[error("server returned {0}")]
    Status(StatusCode),
    /// The token endpoint reported success, but returned no token.
    #[error("response has no access_token")]
    NoToken,
}

impl TokenError {
    /// Whether the token endpoint responded.
    pub(super) fn is_response(&self) -> bool {
        matches!(
            self,
            Self::Rejected { .. } | Self::Status(_) | Self::NoToken
        )
    }
}
