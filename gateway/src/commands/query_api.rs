//! Calls the query API of a backend, for one tenant.

use std::time::Duration;

use http::{HeaderMap, HeaderValue, StatusCode, Uri, header::CONTENT_TYPE};
use serde::de::DeserializeOwned;
use support::blocks::http_client::{HttpClient, RequestError};

use super::{
    CommandError,
    admin::escape_control,
    connection::{backend_client, printable_url},
};
use crate::cli::ConnectionOptions;

const TIMEOUT: Duration = Duration::from_secs(120);

const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// A longer query string becomes the body of a POST request, because servers limit URLs.
const QUERY_STRING_BYTES_MAX: usize = 4000;

/// The longest part of an error response that is shown.
const MESSAGE_BYTES_MAX: usize = 500;

/// A failed call.
#[derive(Debug, thiserror::Error)]
#[error("query to {url} failed: {cause}")]
pub(super) struct QueryApiError {
    url: String,
    pub(super) cause: String,
    pub(super) kind: QueryFailure,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QueryFailure {
    /// The backend cannot evaluate this query, or its result is too large.
    Rejected,
    /// The backend does not have this API.
    NotFound,
    Other,
}

pub(super) struct QueryApi {
    client: HttpClient,
    url: Uri,
    headers: HeaderMap,
}

impl QueryApi {
    pub(super) fn new(
        url: &str,
        tenant: Option<&str>,
        options: &ConnectionOptions,
    ) -> Result<Self, CommandError> {
        let (url, client) = backend_client(url, options)?;
        if url.query().is_some() {
            // It is not quoted, because it may have a token.
            return Err("the backend's URL must not have a query string".into());
        }
        let mut headers = HeaderMap::new();
        if let Some(tenant) = tenant {
            let tenant = HeaderValue::from_str(tenant)
                .map_err(|_| "the tenant is not a valid HTTP header value")?;
            headers.insert("x-scope-orgid", tenant);
        }
        Ok(Self {
            client,
            url,
            headers,
        })
    }

    /// The URL without secrets.
    pub(super) fn printable_url(&self) -> String {
        printable_url(&self.url)
    }

    pub(super) fn error(&self, kind: QueryFailure, cause: &str) -> QueryApiError {
        QueryApiError {
            url: self.printable_url(),
            cause: escape_control(cause),
            kind,
        }
    }

    /// Returns the JSON response to a request with these parameters.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: &[(&str, &str)],
    ) -> Result<T, QueryApiError> {
        let form = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs(parameters)
            .finish();
        let base = self.url.to_string();
        let parse = |query: &str| {
            let url = format!("{}{path}{query}", base.trim_end_matches('/'));
            (url.parse::<Uri>()).map_err(|_| self.error(QueryFailure::Other, "invalid URL"))
        };

        let (client, mut headers) = (&self.client, self.headers.clone());
        let response = if form.len() <= QUERY_STRING_BYTES_MAX {
            let url = parse(&format!("?{form}"))?;
            (client.get_whole(&url, &headers, TIMEOUT, RESPONSE_BYTES_MAX)).await
        } else {
            let form_type = HeaderValue::from_static("application/x-www-form-urlencoded");
            headers.insert(CONTENT_TYPE, form_type);
            let url = parse("")?;
            (client.post_whole(&url, &headers, form.into(), TIMEOUT, RESPONSE_BYTES_MAX)).await
        };
        let response = response.map_err(|error| match error {
            RequestError::TooLarge { .. } => self.error(QueryFailure::Rejected, &error.to_string()),
            _ => self.error(QueryFailure::Other, &error.to_string()),
        })?;

        let kind = match response.status() {
            StatusCode::OK => {
                return serde_json::from_slice(response.body()).map_err(|_| {
                    let cause = "the response is not the expected JSON; check the backend URL";
                    self.error(QueryFailure::Other, cause)
                });
            }
            StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => QueryFailure::Rejected,
            StatusCode::NOT_FOUND => QueryFailure::NotFound,
            _ => QueryFailure::Other,
        };
        let message = String::from_utf8_lossy(response.body());
        let message = message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].trim();
        let cause = format!("the backend responded {}: {message}", response.status());
        Err(self.error(kind, &cause))
    }
}
