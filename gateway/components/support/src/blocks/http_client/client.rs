//! An HTTP client that applies the configured credentials, headers and redirect policy.

use std::{fmt, net::IpAddr, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use engine::{
    boxed,
    net::client::{ClientSettings, PooledBody, PooledClient, USER_AGENT},
};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header, uri,
};
use http_body_util::{BodyExt, Full};
use tokio::{sync::Semaphore, time::timeout};
use url::Url;

use super::{
    CredentialsError, HttpClientArguments, HttpClientError, RequestError,
    authorization::AuthorizationSource, client_settings, credential::CredentialSource,
    parse_headers,
};
use crate::response_memory::ResponseCharge;

/// Maximum number of redirects. Matches Prometheus.
pub(super) const REDIRECTS_MAX: usize = 10;

/// An HTTP client for scraping, discovery and pushing. Cheap to clone.
#[derive(Clone)]
pub struct HttpClient {
    shared: Arc<HttpClientInner>,
}

struct HttpClientInner {
    client: PooledClient,
    scheme: AuthorizationSource,
    headers: HeaderMap,
    header_files: Vec<(HeaderName, CredentialSource)>,
    follow_redirects: bool,
}

/// Per-request options.
#[derive(Clone, Copy)]
struct RequestOptions<'a> {
    headers: &'a HeaderMap,
    /// Headers that are sent only to the original host and its subdomains.
    private: Option<&'a HeaderMap>,
    /// If true, a redirect that would drop the body is returned instead of followed.
    keeps_body: bool,
}

impl<'a> RequestOptions<'a> {
    fn with(headers: &'a HeaderMap) -> Self {
        Self {
            headers,
            private: None,
            keeps_body: false,
        }
    }
}

impl fmt::Debug for HttpClient {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("HttpClient")
    }
}

impl HttpClient {
    /// Creates a client without connecting.
    ///
    /// # Errors
    /// Fails if a configured file is unreadable or invalid.
    pub fn new(arguments: &HttpClientArguments) -> Result<Self, HttpClientError> {
        Self::with_address_filter(arguments, None)
    }

    /// Creates a client that connects only to the resolved addresses that pass `filter`.
    ///
    /// # Errors
    /// See [`HttpClient::new`].
    pub fn with_address_filter(
        arguments: &HttpClientArguments,
        filter: Option<fn(IpAddr) -> bool>,
    ) -> Result<Self, HttpClientError> {
        let mut settings = Self::settings(arguments)?;
        settings.dial.address_filter = filter;
        Self::with_client(arguments, PooledClient::new(settings))
    }

    /// Creates a client with small receive buffers, for hundreds of endless responses.
    ///
    /// # Errors
    /// See [`HttpClient::new`].
    pub fn for_log_streams(arguments: &HttpClientArguments) -> Result<Self, HttpClientError> {
        Self::with_client(
            arguments,
            PooledClient::for_log_streams(Self::settings(arguments)?),
        )
    }

    fn settings(arguments: &HttpClientArguments) -> Result<ClientSettings, HttpClientError> {
        client_settings(
            arguments.proxy(),
            arguments.tls_config.as_ref(),
            arguments.enable_http2.unwrap_or(true),
        )
    }

    fn with_client(
        arguments: &HttpClientArguments,
        client: PooledClient,
    ) -> Result<Self, HttpClientError> {
        let shared = HttpClientInner {
            client,
            scheme: AuthorizationSource::new(arguments)?,
            headers: parse_headers("http_headers", &arguments.http_headers)?,
            header_files: arguments.parse_header_files()?,
            follow_redirects: arguments.follow_redirects,
        };
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// See [`PooledClient::limit_kept_connections`].
    pub fn limit_kept_connections(&self, permits: Arc<Semaphore>) {
        self.shared.client.limit_kept_connections(permits);
    }

    /// Checks that credentials are available, so that callers can distinguish missing credentials
    /// from an unreachable server.
    ///
    /// # Errors
    /// Fails if the credentials are missing or invalid.
    #[boxed]
    pub async fn check_credentials(&self) -> Result<(), CredentialsError> {
        self.append_file_headers(&mut HeaderMap::new()).await?;
        self.shared.scheme.header().await.map(drop)
    }

    async fn append_file_headers(&self, headers: &mut HeaderMap) -> Result<(), CredentialsError> {
        for (name, file) in &self.shared.header_files {
            let content = file.read().await?;
            let mut value = HeaderValue::from_str(content.expose())
                .map_err(|_| CredentialsError::InvalidHeaderValue)?;
            value.set_sensitive(true);
            headers.append(name.clone(), value);
        }
        Ok(())
    }

    /// Sends a GET request and returns the response with a streaming body. The caller applies the
    /// timeout.
    ///
    /// # Errors
    /// Fails if the request fails or credentials are unavailable.
    #[boxed]
    pub async fn get(
        &self,
        url: &Uri,
        headers: &HeaderMap,
    ) -> Result<Response<PooledBody>, RequestError> {
        let options = RequestOptions::with(headers);
        self.send_with_redirects(Method::GET, url, &options, Bytes::new())
            .await
    }

    /// Sends a request and returns the response with a streaming body. Only redirects that preserve
    /// the method and body (307, 308) are followed. The `private` headers are sent only to the
    /// original host and its subdomains. The caller applies the timeout.
    ///
    /// # Errors
    /// See [`HttpClient::get`].
    #[boxed]
    pub async fn send(
        &self,
        request: Request<Bytes>,
        private: &HeaderMap,
    ) -> Result<Response<PooledBody>, RequestError> {
        let (head, body) = request.into_parts();
        let options = RequestOptions {
            headers: &head.headers,
            private: Some(private),
            keeps_body: true,
        };
        self.send_with_redirects(head.method, &head.uri, &options, body)
            .await
    }

    /// Like [`HttpClient::send`], but reads the whole response within `limit` and `bytes_max`.
    ///
    /// # Errors
    /// See [`HttpClient::get_whole`].
    #[boxed]
    pub async fn deliver(
        &self,
        request: Request<Bytes>,
        private: &HeaderMap,
        limit: Duration,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, RequestError> {
        let url = request.uri().clone();
        read_whole(self.send(request, private), &url, limit, bytes_max).await
    }

    /// Like [`HttpClient::deliver`], but a GET request follows every kind of redirect.
    #[boxed]
    pub async fn call_api(
        &self,
        request: Request<Bytes>,
        private: &HeaderMap,
        limit: Duration,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, RequestError> {
        let (head, body) = request.into_parts();
        let options = RequestOptions {
            headers: &head.headers,
            private: Some(private),
            keeps_body: head.method != Method::GET,
        };
        let response = self.send_with_redirects(head.method, &head.uri, &options, body);
        read_whole(response, &head.uri, limit, bytes_max).await
    }

    async fn send_with_redirects(
        &self,
        mut method: Method,
        url: &Uri,
        options: &RequestOptions<'_>,
        mut body: Bytes,
    ) -> Result<Response<PooledBody>, RequestError> {
        let mut url = url.clone();
        let first = url.clone();
        // Once a redirect leaves the original host, no later hop receives credentials.
        let mut is_trusted = true;
        for _ in 0..=REDIRECTS_MAX {
            is_trusted &= may_receive_credentials(&first, &url);
            let mut response = self
                .send_once((&method, &body), &url, options, is_trusted)
                .await?;
            if response.status() == StatusCode::UNAUTHORIZED
                && is_trusted
                && self.shared.scheme.refused()
            {
                response = self
                    .send_once((&method, &body), &url, options, is_trusted)
                    .await?;
            }

            let is_same = matches!(response.status().as_u16(), 307 | 308);
            let may_follow = self.shared.follow_redirects && (is_same || !options.keeps_body);
            match redirect_target(&url, &response) {
                Some(next) if may_follow => {
                    url = next?;
                    if !is_same {
                        body = Bytes::new();
                        if method != Method::HEAD {
                            method = Method::GET;
                        }
                    }
                }
                _ => return Ok(response),
            }
        }

        Err(RequestError::TooManyRedirects {
            url: first.to_string(),
        })
    }

    /// Sends one request without following redirects.
    async fn send_once(
        &self,
        (method, body): (&Method, &Bytes),
        url: &Uri,
        options: &RequestOptions<'_>,
        is_trusted: bool,
    ) -> Result<Response<PooledBody>, RequestError> {
        let parts = (method.clone(), body.clone());
        let request = self.request(parts, url, options, is_trusted).await?;
        Ok(self.shared.client.open(request).await?)
    }

    /// Sends a GET request and reads the whole response within `limit` and `bytes_max`.
    ///
    /// # Errors
    /// Fails if the request fails or times out, or the response is too large.
    #[boxed]
    pub async fn get_whole(
        &self,
        url: &Uri,
        headers: &HeaderMap,
        limit: Duration,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, RequestError> {
        let options = self.get(url, headers);
        read_whole(options, url, limit, bytes_max).await
    }

    /// Sends a POST request and reads the whole response within `limit` and `bytes_max`.
    ///
    /// # Errors
    /// See [`HttpClient::get_whole`].
    #[boxed]
    pub async fn post_whole(
        &self,
        url: &Uri,
        headers: &HeaderMap,
        body: Bytes,
        limit: Duration,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, RequestError> {
        let options = RequestOptions::with(headers);
        let response = self.send_with_redirects(Method::POST, url, &options, body);
        read_whole(response, url, limit, bytes_max).await
    }

    /// Sends a request with any method and reads the whole response within `limit` and `bytes_max`.
    ///
    /// # Errors
    /// See [`HttpClient::get_whole`].
    #[boxed]
    pub async fn send_whole(
        &self,
        request: Request<Bytes>,
        limit: Duration,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, RequestError> {
        let (head, body) = request.into_parts();
        let options = RequestOptions::with(&head.headers);
        let response = self.send_with_redirects(head.method, &head.uri, &options, body);
        read_whole(response, &head.uri, limit, bytes_max).await
    }

    async fn request(
        &self,
        (method, body): (Method, Bytes),
        url: &Uri,
        options: &RequestOptions<'_>,
        is_trusted: bool,
    ) -> Result<Request<Full<Bytes>>, RequestError> {
        let mut request = Request::builder()
            .method(method)
            .uri(url.clone())
            .body(Full::new(body))?;
        let all = request.headers_mut();
        all.insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
        all.extend(options.headers.clone());
        if !is_trusted {
            all.remove(header::AUTHORIZATION);
        }
        if is_trusted {
            all.extend(options.private.cloned().unwrap_or_default());
            for (name, value) in &self.shared.headers {
                all.append(name.clone(), value.clone());
            }
            self.append_file_headers(all).await?;
            if let Some(value) = self.shared.scheme.header().await? {
                all.insert(header::AUTHORIZATION, value);
            }
        }
        Ok(request)
    }
}

/// Awaits a response and reads its body within `limit` and `bytes_max`.
async fn read_whole(
    request: impl Future<Output = Result<Response<PooledBody>, RequestError>>,
    url: &Uri,
    limit: Duration,
    bytes_max: usize,
) -> Result<Response<Bytes>, RequestError> {
    let work = async {
        let response = request.await?;
        let (head, mut body) = response.into_parts();
        let mut bytes = BytesMut::new();
        let mut charge = ResponseCharge::start();

        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|source| RequestError::Body {
                url: url.to_string(),
                source,
            })?;
            let Ok(data) = frame.into_data() else {
                continue;
            };
            if bytes.len() + data.len() > bytes_max {
                return Err(RequestError::TooLarge {
                    url: url.to_string(),
                    bytes_max,
                });
            }
            charge
                .grow(data.len() as u64)
                .map_err(|source| RequestError::Memory {
                    url: url.to_string(),
                    source,
                })?;
            bytes.extend_from_slice(&data);
        }
        Ok(Response::from_parts(head, charge.attach(bytes.freeze())))
    };

    match timeout(limit, work).await {
        Ok(result) => result,
        Err(_) => Err(RequestError::Timeout {
            url: url.to_string(),
            limit,
        }),
    }
}

/// Whether credentials for `first` may be sent to `other`. As in Go, the same host and its
/// subdomains qualify on any port, but a downgrade from HTTPS to HTTP does not.
fn may_receive_credentials(first: &Uri, other: &Uri) -> bool {
    let host = |uri: &Uri| uri.host().unwrap_or_default().to_ascii_lowercase();
    let is_safe = |uri: &Uri| uri.scheme() == Some(&uri::Scheme::HTTPS);
    let parent = host(first);
    let child = host(other);
    let is_below = child.strip_suffix(&parent).is_some_and(|rest| {
        // IP addresses have no subdomains.
        rest.is_empty() || (rest.ends_with('.') && parent.parse::<IpAddr>().is_err())
    });
    is_below && (is_safe(other) || !is_safe(first))
}

/// Returns the target of a redirect response.
fn redirect_target(
    url: &Uri,
    response: &Response<PooledBody>,
) -> Option<Result<Uri, RequestError>> {
    let is_redirect = matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308);
    let location_value = response
        .headers()
        .get(header::LOCATION)
        .filter(|_| is_redirect)?;
    let location_value = String::from_utf8_lossy(location_value.as_bytes());
    Some(
        resolve(url, &location_value).ok_or_else(|| RequestError::InvalidRedirect {
            url: url.to_string(),
        }),
    )
}

/// Resolves `location_value` relative to `url`. Returns `None` unless the result is an HTTP or HTTPS URL.
pub fn resolve(url: &Uri, location_value: &str) -> Option<Uri> {
    let base = Url::parse(&url.to_string()).ok()?;
    let mut absolute = base.join(location_value).ok()?;
    // Fragments are never sent to the server.
    absolute.set_fragment(None);

    let next: Uri = absolute.as_str().parse().ok()?;
    let is_web = matches!(next.scheme_str(), Some("http" | "https"));
    (is_web && next.host().is_some()).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_relative_redirects() {
        let url: Uri = "http://a:1/b/c?d".parse().unwrap();
        let table = [
            ("https://x/y", Some("https://x/y")),
            ("//x/y", Some("http://x/y")),
            ("/y?z#f", Some("http://a:1/y?z")),
            ("y", Some("http://a:1/b/y")),
            ("?q", Some("http://a:1/b/c?q")),
            ("../y", Some("http://a:1/y")),
            ("./y", Some("http://a:1/b/y")),
            ("/y?next=http://x/", Some("http://a:1/y?next=http://x/")),
            ("/y ö", Some("http://a:1/y%20%C3%B6")),
            ("ftp://x/", None),
            ("http://", None),
        ];
        for (location_value, expected) in table {
            let found = resolve(&url, location_value).map(|uri| uri.to_string());
            assert_eq!(found.as_deref(), expected, "{location_value}");
        }
    }

    #[test]
    fn credentials_go_only_to_same_host_or_subdomain() {
        for (first, other, expected) in [
            ("https://a/x", "https://A:443/y", true),
            ("https://a/x", "https://a:8443/y", true),
            ("https://a/x", "https://sub.a/y", true),
            ("http://a:80", "https://a", true),
            ("http://a", "http://a:81", true),
            ("https://a/x", "http://a/y", false),
            ("https://a", "https://ba", false),
            ("https://sub.a", "https://a", false),
            ("http://1.2.3.4", "http://9.1.2.3.4", false),
        ] {
            let found = may_receive_credentials(&first.parse().unwrap(), &other.parse().unwrap());
            assert_eq!(found, expected, "{first} {other}");
        }
    }
}
