//! The HTTP prober, which sends a request, follows redirects and validates the final response.

mod body;
mod connection;
mod credentials;
mod proxy;
mod settings;

use std::{fs, io, net::SocketAddr, time::SystemTime};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version, header,
};
use http_body_util::Full;
use hyper::body::{Body as _, Incoming};
use tokio::time::Instant;
use transport::cookies::CookieJar;
use url::Url;

pub(super) use settings::HttpSettings;

use self::{
    connection::{ProbeConnection, ProbeDialer},
    settings::HeaderRule,
};
use super::{
    address,
    report::{ProbeGauge, ProbeReport, ProbeStep},
    settings::{FileError, IpProtocol, RegexPattern},
};

const DURATION: ProbeGauge = ProbeGauge::new(
    "probe_http_duration_seconds",
    "Time spent in each phase of the HTTP probe, including redirects, in seconds.",
);
const CONTENT_LENGTH: ProbeGauge = ProbeGauge::new(
    "probe_http_content_length",
    "Content-Length of the response, or -1 if it is unknown.",
);
const BODY_LENGTH: ProbeGauge = ProbeGauge::new(
    "probe_http_uncompressed_body_length",
    "Size of the response body after decompression, in bytes.",
);
const REDIRECTS: ProbeGauge =
    ProbeGauge::new("probe_http_redirects", "Number of redirects followed.");
const SSL: ProbeGauge = ProbeGauge::new("probe_http_ssl", "Whether the final request used TLS.");
const STATUS: ProbeGauge = ProbeGauge::new(
    "probe_http_status_code",
    "HTTP status code of the final response.",
);
const VERSION: ProbeGauge =
    ProbeGauge::new("probe_http_version", "HTTP version of the final response.");
const FAILED_BY_REGEX: ProbeGauge = ProbeGauge::new(
    "probe_failed_due_to_regex",
    "Whether a regular expression check failed the probe.",
);
const LAST_MODIFIED: ProbeGauge = ProbeGauge::new(
    "probe_http_last_modified_timestamp_seconds",
    "The response's Last-Modified header, as a Unix time.",
);

/// Maximum number of redirects to follow.
const REDIRECTS_MAX: usize = 10;

/// Servers recognize blackbox_exporter by this prefix.
const AGENT: &str = concat!("Blackbox Exporter/", env!("CARGO_PKG_VERSION"));

/// Headers that are removed on a redirect to another host, as Go's client does.
const SAME_HOST_HEADERS: [HeaderName; 3] = [
    header::AUTHORIZATION,
    header::COOKIE,
    header::WWW_AUTHENTICATE,
];

/// An HTTP probe failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    #[error("the target is not a valid URL: {0}")]
    Target(#[source] url::ParseError),
    #[error("invalid HTTP method {0:?}")]
    Method(String),
    #[error("invalid header {0:?}")]
    Header(String),
    #[error("invalid header {0:?} in http_headers")]
    HttpHeader(String),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("cannot read body_file {file}: {source}")]
    BodyFile { file: String, source: io::Error },
    #[error(transparent)]
    Lookup(#[from] address::LookupError),
    #[error(transparent)]
    Proxy(#[from] proxy::ProxyError),
    #[error(transparent)]
    Credentials(#[from] credentials::CredentialsError),
    #[error(transparent)]
    Connection(#[from] connection::ConnectionError),
    #[error("invalid redirect to {location:?}: {source}")]
    Redirect {
        location: String,
        source: url::ParseError,
    },
    #[error("redirect to {0:?} is not HTTP or HTTPS")]
    RedirectScheme(String),
    /// The response body cannot be read or decompressed, or is too large.
    #[error("{0}")]
    Body(String),
    #[error("unexpected HTTP status {0}")]
    Status(u16),
    #[error("{0} is not in valid_http_versions")]
    Version(String),
    #[error("the final request used TLS, and fail_if_ssl is set")]
    TlsUsed,
    #[error("the final request did not use TLS, and fail_if_not_ssl is set")]
    TlsNotUsed,
    #[error("the header {0} is missing")]
    HeaderMissing(String),
    #[error("the header {0} matches fail_if_header_matches")]
    HeaderMatches(String),
    #[error("the header {0} does not match fail_if_header_not_matches")]
    HeaderNotMatches(String),
    #[error("the body matches the forbidden pattern {0:?}")]
    BodyMatches(RegexPattern),
    #[error("the body does not match the required pattern {0:?}")]
    BodyNotMatches(RegexPattern),
}

/// The next request to send: the initial one or a redirect.
struct NextRequest {
    url: Url,
    /// Addresses of the host. Empty if it is not resolved yet, or if the proxy resolves it.
    addresses: Vec<SocketAddr>,
    /// Value of the `Host` header.
    host: String,
    /// Name to verify the certificate against.
    name: String,
    method: Method,
    headers: HeaderMap,
    body: Bytes,
}

/// The final response.
struct FinalResponse {
    response: Response<Incoming>,
    connection: ProbeConnection,
    began: Instant,
    /// Whether it is a redirect that was not followed.
    is_left: bool,
}

impl HttpSettings {
    pub(super) async fn probe(
        &self,
        target: &str,
        report: &mut ProbeReport,
    ) -> Result<(), HttpError> {
        for gauge in [
            &CONTENT_LENGTH,
            &BODY_LENGTH,
            &REDIRECTS,
            &SSL,
            &STATUS,
            &VERSION,
            &FAILED_BY_REGEX,
        ] {
            report.set(gauge, 0.0);
        }
        report.add(&DURATION, "resolve", 0.0);
        let first = self.first(target, report).await?;
        for phase in ["connect", "tls", "processing", "transfer"] {
            report.add(&DURATION, phase, 0.0);
        }
        let final_response = self.follow(first, report).await?;
        self.validate(final_response, report).await
    }

    async fn first(
        &self,
        target: &str,
        report: &mut ProbeReport,
    ) -> Result<NextRequest, HttpError> {
        let has_scheme = target.starts_with("http://") || target.starts_with("https://");
        let target = if has_scheme {
            target.to_owned()
        } else {
            format!("http://{target}")
        };
        let mut url: Url = target.parse().map_err(HttpError::Target)?;
        let host = bare_host(&url);

        let is_found_by_proxy =
            self.skip_resolve_phase_with_proxy && self.proxy().route(&url)?.is_some();
        let mut addresses = Vec::new();
        if !is_found_by_proxy {
            let protocol = self.protocol();
            let (address, elapsed) = address::resolve_target(&host, &protocol, report).await?;
            report.add(&DURATION, "resolve", elapsed.as_secs_f64());
            addresses.push(address);
        }

        let (mut headers, given_host) = self.headers()?;
        if !url.username().is_empty() && !headers.contains_key(header::AUTHORIZATION) {
            let decoded = |text| percent_encoding::percent_decode_str(text).decode_utf8_lossy();
            let password = decoded(url.password().unwrap_or_default());
            let configured = credentials::build_basic_auth(&decoded(url.username()), &password)?;
            headers.insert(header::AUTHORIZATION, configured);
        }
        // Keep the credentials out of error messages.
        let _ = url.set_username("").and_then(|()| url.set_password(None));
        let agent = HeaderValue::from_static(AGENT);
        if !headers.contains_key(header::AUTHORIZATION)
            && let Some(configured) = credentials::build_authorization(self, &agent).await?
        {
            headers.insert(header::AUTHORIZATION, configured);
        }
        headers.entry(header::USER_AGENT).or_insert(agent);

        let method = match &*self.method {
            "" => Method::GET,
            method => Method::from_bytes(method.as_bytes())
                .map_err(|_| HttpError::Method(method.to_owned()))?,
        };
        let body = match &*self.body_file {
            "" => Bytes::from(self.body.clone()),
            file => fs::read(file)
                .map_err(|source| HttpError::BodyFile {
                    file: file.to_owned(),
                    source,
                })?
                .into(),
        };
        let given_name = given_host.as_deref().map(host_without_port);
        Ok(NextRequest {
            name: given_name.map_or(host, str::to_owned),
            host: given_host.unwrap_or_else(|| format_authority(&url)),
            url,
            addresses,
            method,
            headers,
            body,
        })
    }

    /// Returns the module's headers, and its `Host` override if any.
    fn headers(&self) -> Result<(HeaderMap, Option<String>), HttpError> {
        let mut headers = HeaderMap::new();
        let mut host = None;
        for (name, value) in &self.headers {
            let invalid_header = || HttpError::Header(name.to_owned());
            if name.eq_ignore_ascii_case("host") {
                host = Some(value.clone());
                continue;
            }
            let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid_header())?;
            headers.insert(
                name,
                HeaderValue::from_str(value).map_err(|_| invalid_header())?,
            );
        }
        self.add_own_headers(&mut headers)?;
        Ok((headers, host))
    }

    /// Adds `http_headers`, whose values can come from files.
    fn add_own_headers(&self, headers: &mut HeaderMap) -> Result<(), HttpError> {
        for (name, configured) in &self.http_headers {
            let invalid_header = || HttpError::HttpHeader(name.to_owned());
            let header = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid_header())?;
            let mut values: Vec<String> = configured.values.clone();
            values.extend(
                configured
                    .secrets
                    .iter()
                    .map(|secret| secret.0.expose().to_owned()),
            );
            for file in &configured.files {
                let text = fs::read_to_string(file);
                let text = text.map_err(|source| FileError::new(file, source))?;
                values.push(text.trim().to_owned());
            }
            for value in values {
                let mut value = HeaderValue::from_str(&value).map_err(|_| invalid_header())?;
                value.set_sensitive(true);
                headers.append(header.clone(), value);
            }
        }
        Ok(())
    }

    fn protocol(&self) -> IpProtocol {
        IpProtocol::new(&self.preferred_ip_protocol, self.ip_protocol_fallback)
    }

    /// Sends the request and follows redirects.
    async fn follow(
        &self,
        mut next: NextRequest,
        report: &mut ProbeReport,
    ) -> Result<FinalResponse, HttpError> {
        let first_host = bare_host(&next.url);
        let jar = CookieJar::default();
        let mut tls = self.tls_config.clone();
        let mut redirects = 0;
        loop {
            let dialer = ProbeDialer {
                tls: &tls,
                proxy: self.proxy(),
                offers_http2: self.enable_http2,
            };
            let opened = dialer.open(&next.url, &next.addresses, &next.name, report);
            let mut connection = opened.await?;
            report.begin(ProbeStep::HttpResponse);
            report.add(&DURATION, "connect", connection.connect.as_secs_f64());
            report.add(&DURATION, "tls", connection.tls.as_secs_f64());

            let mut request = Request::new(Full::new(next.body.clone()));
            *request.method_mut() = next.method.clone();
            *request.headers_mut() = next.headers.clone();
            if let Some(cookies) = jar.header(&next.url) {
                request.headers_mut().append(header::COOKIE, cookies);
            }

            let started_at = Instant::now();
            let response = connection.send(request, &next.url, &next.host).await?;
            let elapsed = started_at.elapsed();
            report.add(&DURATION, "processing", elapsed.as_secs_f64());
            jar.keep(&next.url, response.headers());

            let location = response.headers().get(header::LOCATION);
            let location =
                location.filter(|location| is_redirect(response.status()) && !location.is_empty());
            redirects += usize::from(location.is_some());
            report.set(&REDIRECTS, redirects as f64);
            let is_left =
                location.is_some() && (redirects > REDIRECTS_MAX || !self.follows_redirects());
            let Some(location) = location.filter(|_| !is_left) else {
                return Ok(FinalResponse {
                    response,
                    connection,
                    began: Instant::now(),
                    is_left,
                });
            };
            let location = String::from_utf8_lossy(location.as_bytes()).into_owned();
            if next.redirect_to(&location, response.status(), &first_host)? {
                // The configured server name does not apply to another host.
                tls.server_name.clear();
                let started_at = Instant::now();
                next.addresses = self.find(&next.url).await?;
                report.add(&DURATION, "resolve", started_at.elapsed().as_secs_f64());
            }
        }
    }

    /// Resolves the host of a redirect, with the preferred IP version first.
    async fn find(&self, url: &Url) -> Result<Vec<SocketAddr>, HttpError> {
        if self.skip_resolve_phase_with_proxy && self.proxy().route(url)?.is_some() {
            return Ok(Vec::new());
        }
        let mut addresses = address::resolve_host(&bare_host(url)).await?;
        let prefers_ip4 = self.protocol().prefers_ip4;
        addresses.sort_by_key(|address| address.is_ipv4() != prefers_ip4);
        Ok(addresses)
    }

    /// Reports metrics for the final response and validates it. All checks run, and the first
    /// failure is returned.
    async fn validate(
        &self,
        final_response: FinalResponse,
        report: &mut ProbeReport,
    ) -> Result<(), HttpError> {
        let FinalResponse {
            response,
            connection,
            began: started_at,
            is_left,
        } = final_response;
        let (head, incoming) = response.into_parts();
        let status = head.status.as_u16();
        report.set(&STATUS, f64::from(status));
        report.set(&CONTENT_LENGTH, content_length(&head.headers, &incoming));
        let (version, number) = describe_version(head.version);
        report.set(&VERSION, number);

        let modified = head.headers.get(header::LAST_MODIFIED);
        let modified =
            modified.and_then(|value| httpdate::parse_http_date(value.to_str().ok()?).ok());
        if let Some(modified) = modified {
            let since = modified.duration_since(SystemTime::UNIX_EPOCH);
            report.set(&LAST_MODIFIED, since.unwrap_or_default().as_secs_f64());
        }

        let mut verdict = self.validate_status(status);
        if verdict.is_ok() {
            verdict = self.validate_headers(&head.headers);
            report.set(&FAILED_BY_REGEX, f64::from(u8::from(verdict.is_err())));
        }

        let has_patterns = !self.fail_if_body_matches_regexp.is_empty()
            || !self.fail_if_body_not_matches_regexp.is_empty();
        let needs_body = verdict.is_ok() && has_patterns;
        if !is_left || needs_body {
            let body = body::read_body(
                incoming,
                &self.compression,
                self.body_size_limit,
                needs_body,
            );
            let body = body.await;
            if !is_left {
                report.set(&BODY_LENGTH, body.length as f64);
            }
            if needs_body {
                verdict = match &body.error {
                    Some(error) => Err(HttpError::Body(error.clone())),
                    None => self.validate_body(&body.text),
                };
                report.set(&FAILED_BY_REGEX, f64::from(u8::from(verdict.is_err())));
            }
            verdict = verdict.and(body.error.map(HttpError::Body).map_or(Ok(()), Err));
        }
        report.add(&DURATION, "transfer", started_at.elapsed().as_secs_f64());

        let versions = &self.valid_http_versions;
        if !versions.is_empty() && !versions.iter().any(|valid| valid == version) {
            verdict = verdict.and(Err(HttpError::Version(version.to_owned())));
        }

        if let Some(handshake) = &connection.handshake {
            report.set(&SSL, 1.0);
            handshake.report(report);
            if self.fail_if_ssl {
                verdict = verdict.and(Err(HttpError::TlsUsed));
            }
        } else if self.fail_if_not_ssl {
            verdict = verdict.and(Err(HttpError::TlsNotUsed));
        }
        verdict
    }

    fn validate_status(&self, status: u16) -> Result<(), HttpError> {
        let is_valid = match &*self.valid_status_codes {
            [] => (200..300).contains(&status),
            valid => valid.contains(&status),
        };
        if is_valid {
            Ok(())
        } else {
            Err(HttpError::Status(status))
        }
    }

    fn validate_headers(&self, headers: &HeaderMap) -> Result<(), HttpError> {
        let validate = |rules: &[HeaderRule], must_match: bool| {
            for rule in rules {
                let name = &rule.header;
                let mut values = headers.get_all(name.as_str()).iter().peekable();
                if values.peek().is_none() {
                    if rule.allow_missing {
                        continue;
                    }
                    return Err(HttpError::HeaderMissing(name.to_owned()));
                }
                let fits = |value: &HeaderValue| {
                    let regexp = rule.regexp.as_ref();
                    regexp.is_some_and(|regexp| regexp.is_match(value.as_bytes()))
                };
                match (values.any(fits), must_match) {
                    (true, false) => {
                        return Err(HttpError::HeaderMatches(name.to_owned()));
                    }
                    (false, true) => {
                        return Err(HttpError::HeaderNotMatches(name.to_owned()));
                    }
                    _ => {}
                }
            }
            Ok(())
        };
        validate(&self.fail_if_header_matches, false)?;
        validate(&self.fail_if_header_not_matches, true)
    }

    fn validate_body(&self, body: &[u8]) -> Result<(), HttpError> {
        let mut unwanted = self.fail_if_body_matches_regexp.iter();
        if let Some(pattern) = unwanted.find(|pattern| pattern.is_match(body)) {
            return Err(HttpError::BodyMatches(pattern.clone()));
        }
        let mut wanted = self.fail_if_body_not_matches_regexp.iter();
        match wanted.find(|pattern| !pattern.is_match(body)) {
            Some(pattern) => Err(HttpError::BodyNotMatches(pattern.clone())),
            None => Ok(()),
        }
    }
}

impl NextRequest {
    /// Turns this into the request for a redirect. Returns whether the location has its own host.
    fn redirect_to(
        &mut self,
        location: &str,
        status: StatusCode,
        first_host: &str,
    ) -> Result<bool, HttpError> {
        let url = self.url.join(location);
        let url = url.map_err(|source| HttpError::Redirect {
            location: location.to_owned(),
            source,
        })?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(HttpError::RedirectScheme(location.to_owned()));
        }

        // A relative redirect keeps the server and its name, including a configured `Host`.
        let is_path = Url::parse(location).is_err() && !location.starts_with("//");
        if !is_path {
            self.host = format_authority(&url);
            self.name = bare_host(&url);
        }
        let host = bare_host(&url);
        if host != first_host && !host.ends_with(&format!(".{first_host}")) {
            for name in SAME_HOST_HEADERS {
                self.headers.remove(name);
            }
        }

        let keeps_method = matches!(
            status,
            StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT
        );
        if !keeps_method {
            if self.method != Method::HEAD {
                self.method = Method::GET;
            }
            self.body = Bytes::new();
            self.headers.remove(header::CONTENT_TYPE);
        }
        self.url = url;
        Ok(!is_path)
    }
}

/// Whether a status is a redirect.
fn is_redirect(status: StatusCode) -> bool {
    matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308)
}

/// The host of a URL, without IPv6 brackets.
fn bare_host(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    host.trim_matches(['[', ']']).to_owned()
}

/// The host of a URL, with its port unless that is the default.
fn format_authority(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    match url.port() {
        Some(port) => format!("{host}:{port}"),
        None => host.to_owned(),
    }
}

fn host_without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() && !name.contains(':') => name,
        _ => host,
    }
}

/// The declared content length, or -1 if it is unknown.
fn content_length(headers: &HeaderMap, body: &Incoming) -> f64 {
    let stated = headers.get(header::CONTENT_LENGTH);
    let stated = stated.and_then(|value| value.to_str().ok()?.trim().parse::<u64>().ok());
    let length = stated.or_else(|| body.size_hint().exact());
    length.map_or(-1.0, |length| length as f64)
}

fn describe_version(version: Version) -> (&'static str, f64) {
    match version {
        Version::HTTP_10 => ("HTTP/1.0", 1.0),
        Version::HTTP_2 => ("HTTP/2.0", 2.0),
        _ => ("HTTP/1.1", 1.1),
    }
}
