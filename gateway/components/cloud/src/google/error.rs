//! Errors in getting credentials and tokens from Google Cloud.

use std::{error::Error, io, path::PathBuf};

use http::StatusCode;
use support::blocks::http_client::RequestError;

/// Why credentials or a token from Google Cloud are unavailable.
#[derive(Debug, thiserror::Error)]
pub enum GoogleError {
    /// Renewing an access token failed for one of the other reasons.
    #[error("failed to get a token from Google: {0}")]
    Token(#[source] Box<Self>),
    /// There is no credentials file, and the request to the metadata server failed.
    #[error(
        "GOOGLE_APPLICATION_CREDENTIALS is not set, and the metadata server provides no service \
         account: {0}"
    )]
    Metadata(#[source] Box<Self>),
    /// A credentials or token file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    /// The credentials file cannot be parsed.
    #[error("{} is not valid JSON: {source}", path.display())]
    InvalidFile {
        path: PathBuf,
        source: serde_json::Error,
    },
    /// The credentials or a response lack a field.
    #[error("missing field {0}")]
    MissingField(String),
    /// The credentials have no `project_id`.
    #[error("the credentials specify no project; set project")]
    NoProject,
    /// The type of the credentials is unknown.
    #[error("credentials of type {0} are not supported")]
    UnsupportedType(String),
    /// Credentials of this type provide only access tokens.
    #[error("credentials of type {0} do not support id_tokens")]
    IdTokensUnsupported(String),
    /// An external account does not say where its token comes from.
    #[error("credential_source has neither a file nor a url")]
    NoCredentialSource,
    /// An external account gets its token from AWS or from an executable.
    #[error("{0} credential sources are not supported; use a file or url credential_source")]
    UnsupportedSource(&'static str),
    /// A service account's key cannot be parsed.
    #[error("invalid private_key: expected an RSA key in PEM format: {0}")]
    InvalidKey(#[source] Box<dyn Error + Send + Sync>),
    /// The assertion cannot be signed.
    #[error("failed to sign with private_key: {0}")]
    Sign(#[source] jsonwebtoken::errors::Error),
    /// The credentials name an invalid URL.
    #[error("{0} is not a valid URL")]
    InvalidUrl(String),
    /// The server is unreachable, or the connection failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The server returned an error code or description.
    #[error("{url} returned {status}: {reason}")]
    Rejected {
        url: String,
        status: StatusCode,
        reason: String,
    },
    /// The server returned only an error status.
    #[error("{url} returned {status}")]
    Status { url: String, status: StatusCode },
    /// A response cannot be parsed.
    #[error("response from {server} is not valid JSON")]
    InvalidResponse {
        server: String,
        source: serde_json::Error,
    },
    /// The expiry time of an access token cannot be parsed.
    #[error(transparent)]
    InvalidExpiry(jiff::Error),
    /// An ID token has no expiry time.
    #[error("the id_token has no exp claim")]
    NoExpiry,
    /// The token contains characters that a header cannot carry.
    #[error("token is not a valid HTTP header value")]
    InvalidToken,
}
