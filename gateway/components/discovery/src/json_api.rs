//! A client for JSON APIs that paginate lists and throttle requests.

use std::time::Duration;

use bytes::Bytes;
use cloud::api_request;
use engine::graph::ComponentError;
use http::{HeaderMap, HeaderValue, Request, Response, Uri, header};
use serde_json::Value;
use support::{blocks::http_client::HttpClient, response_memory};

use super::json::{join_url, parse_response, require_array};

/// Maximum pages in a list. At 100 items a page, they hold the maximum number of targets.
const PAGES_MAX: usize = 1000;

/// How an API paginates its lists.
pub(super) struct Pagination {
    /// Returns the parameter that selects a page, given its number, the item count before it and
    /// the previous response. An empty value is not sent.
    pub(super) position: fn(usize, usize, &Value) -> (&'static str, String),
    /// Whether another page follows, given a response and the item count so far.
    pub(super) has_next: fn(&HeaderMap, &Value, usize) -> bool,
}

/// The base URL of an API, and a client for it.
#[derive(Clone, Debug)]
pub(super) struct JsonApi {
    pub(super) url: Uri,
    client: HttpClient,
    headers: HeaderMap,
}

impl JsonApi {
    pub(super) fn new(url: Uri, client: HttpClient) -> Self {
        let headers = HeaderMap::new();
        Self {
            url,
            client,
            headers,
        }
    }

    /// Adds a header that is never logged or sent to another host.
    ///
    /// # Errors
    /// Fails if the value is invalid.
    pub(super) fn with_header(
        mut self,
        name: &'static str,
        value: &str,
    ) -> Result<Self, ComponentError> {
        let mut value = HeaderValue::from_str(value)
            .map_err(|_| format!("the value for the HTTP header {name} has a control character"))?;
        value.set_sensitive(true);
        self.headers.insert(name, value);
        Ok(self)
    }

    /// Sends a GET request with retries. The caller applies the timeout.
    ///
    /// # Errors
    /// Fails if there is no response.
    pub(super) async fn send(&self, url: &Uri) -> Result<Response<Bytes>, ComponentError> {
        let request = Request::get(url)
            .header(header::ACCEPT, "application/json")
            .body(Bytes::new())?;
        self.send_request(request).await
    }

    /// Like [`Self::send`], for any request.
    pub(super) async fn send_request(
        &self,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, ComponentError> {
        let authorize = || std::future::ready(Ok(self.headers.clone()));
        Box::pin(api_request::send(
            &self.client,
            request,
            Duration::MAX,
            authorize,
        ))
        .await
    }

    /// Returns the items in `field` of every page.
    ///
    /// # Errors
    /// Fails if any page fails, so that a partial list never replaces a complete one.
    pub(super) async fn list(
        &self,
        path: &str,
        parameters: &[(&str, &str)],
        field: &str,
        pagination: &Pagination,
    ) -> Result<Vec<Value>, ComponentError> {
        let mut items = Vec::new();
        let mut page = Value::Null;
        for number in 1..=PAGES_MAX {
            let (name, position) = (pagination.position)(number, items.len(), &page);
            let mut parameters = parameters.to_vec();
            if !position.is_empty() {
                parameters.push((name, &position));
            }

            let url = join_url(&self.url, path, &parameters)?;
            let response = self.send(&url).await?;
            page = parse_response(&url, &response)?;
            // For an empty list, DigitalOcean returns null, and IONOS can omit the field.
            if page
                .get(field)
                .map_or(page["type"] == "collection", Value::is_null)
            {
                return Ok(items);
            }

            let page_items = require_array(&page[field], field)?;
            response_memory::retain(page_items)?;
            items.extend_from_slice(page_items);
            if page_items.is_empty()
                || !(pagination.has_next)(response.headers(), &page, items.len())
            {
                return Ok(items);
            }
        }
        Err(format!("{path} has more than {PAGES_MAX} pages").into())
    }
}
