//! The HTTP client interface of the collectors. The caller supplies the transport, including TLS,
//! proxies and authentication.

use std::{fmt, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Request, Response, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS};
use serde::de::DeserializeOwned;

use crate::BoxError;

/// The characters to percent-encode in a path. Slashes are kept.
pub(crate) const PATH: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'<')
    .add(b'>')
    .add(b'?');

/// A pending response, or the message of the error that prevented it.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<Bytes>, BoxError>> + Send>>;

/// An HTTP client for one server. Request URIs consist of a path and query, such as
/// `/_cluster/health?level=indices`.
#[derive(Clone)]
pub struct HttpTransport(Arc<dyn Fn(Request<Bytes>) -> ResponseFuture + Send + Sync>);

/// Runs at most `at_once` futures concurrently and returns their results in order.
pub(crate) async fn run_concurrently<F: Future>(
    at_once: usize,
    questions: Vec<F>,
) -> Vec<F::Output> {
    stream::iter(questions).buffered(at_once).collect().await
}

/// The reason a request yielded no data.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("{path}: {source}")]
    Invalid { path: String, source: http::Error },
    #[error(transparent)]
    Transport(BoxError),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("{path} returned HTTP status {status}")]
    Status { path: String, status: StatusCode },
    #[error("failed to decode the response to {path}: {source}")]
    Decode {
        path: String,
        source: serde_json::Error,
    },
}

impl HttpTransport {
    /// Wraps a function that sends a request. The function must apply its own timeout.
    pub fn new(send: impl Fn(Request<Bytes>) -> ResponseFuture + Send + Sync + 'static) -> Self {
        Self(Arc::new(send))
    }

    /// Returns the response regardless of its status.
    pub(crate) async fn send(
        &self,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, RequestError> {
        (self.0)(request).await.map_err(RequestError::Transport)
    }

    /// Returns the body of a 200 response.
    pub(crate) async fn get(&self, path: &str) -> Result<Bytes, RequestError> {
        let request = Request::get(path).body(Bytes::new());
        let request = request.map_err(|source| RequestError::Invalid {
            path: path.to_owned(),
            source,
        })?;
        let response = self.send(request).await?;
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            status => Err(RequestError::Status {
                path: path.to_owned(),
                status,
            }),
        }
    }

    /// Decodes the JSON body of a 200 response.
    pub(crate) async fn json<T: DeserializeOwned>(&self, path: &str) -> Result<T, RequestError> {
        let body = self.get(path).await?;
        serde_json::from_str(&protos::lenient::repair_json(&body)).map_err(|source| {
            RequestError::Decode {
                path: path.to_owned(),
                source,
            }
        })
    }
}

impl fmt::Debug for HttpTransport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Web")
    }
}

#[cfg(test)]
pub(crate) mod testing {
    //! A mock server with canned responses.

    use http::HeaderValue;

    use super::*;

    /// Serves each `(path, status, body)`, and 404 for other paths.
    pub(crate) fn mock_transport(responses: &[(&str, u16, &str)]) -> HttpTransport {
        let responses: Vec<_> = responses
            .iter()
            .map(|(path, status, body)| ((*path).to_owned(), *status, (*body).to_owned()))
            .collect();
        HttpTransport::new(move |request| {
            let path = request.uri().to_string();
            let found = responses.iter().find(|(known, ..)| *known == path);
            let (status, body) = match found {
                Some((_, status, body)) => (*status, body.clone()),
                None => (404, String::new()),
            };
            let mut response = Response::new(Bytes::from(body));
            *response.status_mut() = StatusCode::from_u16(status).unwrap();
            let json = HeaderValue::from_static("application/json");
            response
                .headers_mut()
                .insert(http::header::CONTENT_TYPE, json);
            Box::pin(async { Ok(response) })
        })
    }
}
