//! Sends HTTP requests on behalf of the `collectors` crate.

use std::time::Duration;

use collectors::web::HttpTransport;
use engine::graph::ComponentError;
use http::{Request, Uri};
use support::blocks::http_client::{HttpClient, HttpClientArguments};

/// Creates a client for the server at `url`. Each request has the timeout `limit` and a maximum
/// response size of `bytes_max`.
///
/// # Errors
/// As [`HttpClient::new`].
pub(super) fn http_transport(
    url: &Uri,
    client: &HttpClientArguments,
    limit: Duration,
    bytes_max: usize,
) -> Result<HttpTransport, ComponentError> {
    let client = HttpClient::new(client)?;
    let scheme = url.scheme_str().unwrap_or("http");
    let authority = instance_label(url);
    let path = url.path().trim_end_matches('/');
    let base = format!("{scheme}://{authority}{path}");
    Ok(HttpTransport::new(move |mut request: Request<_>| {
        let client = client.clone();
        let url = format!("{base}{}", request.uri());
        Box::pin(async move {
            let uri = url.parse().map_err(|_| format!("invalid URL {url:?}"))?;
            *request.uri_mut() = uri;
            Ok(client.send_whole(request, limit, bytes_max).await?)
        })
    }))
}

/// Value of the `instance` label for a server URL.
pub(super) fn instance_label(url: &Uri) -> String {
    let authority = url.authority();
    authority.map_or_else(String::new, |authority| authority.as_str().to_owned())
}
