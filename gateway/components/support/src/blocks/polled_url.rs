//! Arguments of components that poll a URL.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use engine::{boxed, graph::ComponentError};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::http_client::{HttpClient, HttpClientArguments, url};
use crate::ArgumentError;

/// The URL to poll and the request to send.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct PolledUrl {
    /// Request body.
    #[attr(default)]
    body: String,
    /// Request headers.
    #[attr(default)]
    headers: BTreeMap<String, String>,
    /// HTTP method of the request.
    #[attr(default = "GET")]
    method: String,
    /// How often to poll the URL.
    #[attr(default = "1m")]
    poll_frequency: Duration,
    /// Timeout for each request.
    #[attr(default = "10s")]
    poll_timeout: Duration,
    /// URL to poll.
    #[attr]
    url: String,
    /// Configures the HTTP client: authentication, proxy and TLS.
    #[block(default)]
    pub client: HttpClientArguments,
}

impl PolledUrl {
    fn check(&self) -> Result<(), ArgumentError> {
        for (name, value) in [
            ("poll_frequency", self.poll_frequency),
            ("poll_timeout", self.poll_timeout),
        ] {
            if value.is_zero() {
                return Err(ArgumentError::new(name, "must be greater than 0"));
            }
        }
        if self.poll_timeout >= self.poll_frequency {
            let why = "must be less than poll_frequency";
            return Err(ArgumentError::new("poll_timeout", why));
        }
        self.request().map(drop)
    }

    fn request(&self) -> Result<Request<Bytes>, ArgumentError> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let invalid =
                |why: &str| ArgumentError::new("headers", format!("contains {name:?}, {why}"));
            let value = HeaderValue::from_str(value);
            let value =
                value.map_err(|_| invalid("whose value is not a valid HTTP header value"))?;
            let name = HeaderName::from_bytes(name.as_bytes());
            headers.insert(
                name.map_err(|_| invalid("which is not a valid HTTP header name"))?,
                value,
            );
        }
        let method = Method::from_bytes(self.method.as_bytes());
        let method =
            method.map_err(|_| ArgumentError::new("method", "is not a valid HTTP method"))?;
        let mut request = Request::new(Bytes::from(self.body.clone()));
        *request.uri_mut() = url(&self.url).map_err(|why| ArgumentError::new("url", why))?;
        *request.method_mut() = method;
        *request.headers_mut() = headers;
        Ok(request)
    }

    /// The URL to poll.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The parts of the request that select the response. It may contain credentials.
    pub fn cache_key(&self) -> String {
        let headers = self.headers.iter().flat_map(|(name, value)| [name, value]);
        let parts = [&self.method, &self.url, &self.body]
            .into_iter()
            .chain(headers);
        parts.map(String::as_str).collect::<Vec<_>>().join("\0")
    }

    /// Returns the polling timer. Its first tick is one period from now.
    pub fn polls(&self) -> Interval {
        poll_timer(self.poll_frequency)
    }

    /// Sends one request and returns the response body.
    ///
    /// # Errors
    /// Fails on a timeout, an oversized response or any status other than 200.
    #[boxed]
    pub async fn fetch(
        &self,
        client: &HttpClient,
        bytes_max: usize,
    ) -> Result<Bytes, ComponentError> {
        let request = self.request()?;
        let pending = client.send_whole(request, self.poll_timeout, bytes_max);
        let response = pending.await?;
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            status => Err(format!("{} returned {status}", self.url).into()),
        }
    }
}

/// Returns a timer whose first tick is one period from now.
pub fn poll_timer(frequency: Duration) -> Interval {
    let mut polls = tokio::time::interval_at(Instant::now() + frequency, frequency);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    polls
}
