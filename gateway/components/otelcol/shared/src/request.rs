//! Builds HTTP requests and their URLs.

use bytes::Bytes;
use http::{HeaderMap, Method, Uri};
use http_body_util::Full;
use support::ArgumentError;
use url::Url;

pub fn http_request(
    method: Method,
    url: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> http::Request<Full<Bytes>> {
    let mut request = http::Request::new(Full::new(body));
    *request.method_mut() = method;
    *request.uri_mut() = url;
    *request.headers_mut() = headers;
    request
}

/// Parses a URL, which gets `default_path` if it has no path.
pub fn parse_url(
    argument: &'static str,
    text: &str,
    default_path: &str,
) -> Result<Url, ArgumentError> {
    let url = Url::parse(text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"));
    let message = "is not a valid URL: expected http://host:port or https://host";
    let mut url = url.ok_or_else(|| ArgumentError::new(argument, message))?;
    if url.path() == "/" {
        url.set_path(default_path);
    }
    Ok(url)
}
