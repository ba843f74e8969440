//! Git's HTTP transport on Corten's HTTP client, so that the usual TLS, proxy and limit settings
//! apply.
//!
//! Git writes a request and then streams the response. Here a POST is sent when its response is
//! first read, and responses are fully buffered.

use std::{
    any::Any,
    io::{self, BufRead, Cursor, Read, Write},
    sync::Arc,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::{Bytes, BytesMut};
use engine::graph::ComponentError;
use engine::net::{
    client::{ClientSettings, PooledClient},
    dial,
    proxy::ProxyConfig,
    tls::{self, ClientTls},
};
use gix_transport::client::blocking_io::http::{GetResponse, Http, PostBodyDataKind, PostResponse};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Uri, header, response::Parts,
};
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use support::blocks::http_client::resolve;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::url::GitCredentials;

/// Maximum response size, equal to the size limit of a commit.
const RESPONSE_BYTES_MAX: usize = super::checkout::BYTES_MAX;

/// Idle connection timeout. It is short because a pull's requests are consecutive.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of redirects for the first request: enough for an HTTPS upgrade, a rename and a
/// few more.
const REDIRECTS_MAX: usize = 5;

/// The user agent. Some servers require it to start with `git/`.
const AGENT: HeaderValue =
    HeaderValue::from_static(concat!("git/corten-", env!("CARGO_PKG_VERSION")));

/// Sends Git's HTTP requests.
pub(super) struct GitHttpTransport {
    sender: BlockingSender,
    /// The repository's base URL after redirects.
    redirected: Option<String>,
}

/// Sends requests from a blocking thread.
#[derive(Clone)]
struct BlockingSender {
    client: PooledClient,
    runtime: Handle,
    authorization: Option<HeaderValue>,
    stop: CancellationToken,
}

/// A fully buffered response.
type HttpResponse = (Parts, Bytes);

impl GitHttpTransport {
    /// Creates a client for one pull. It stops sending when the pull is cancelled.
    ///
    /// # Errors
    /// Fails if the credentials are not a valid header value.
    pub(super) fn new(
        account: Option<&GitCredentials>,
        stop: &CancellationToken,
    ) -> Result<Self, ComponentError> {
        // A host without CA certificates can still pull over plain HTTP.
        let tls = ClientTls::new(tls::TlsSettings::default(), false, &["http/1.1"]);
        let settings = ClientSettings {
            dial: dial::DialSettings {
                tls: tls.ok().map(Arc::new),
                proxy: Some(ProxyConfig::from_environment()),
                ..dial::DialSettings::default()
            },
            idle_per_host: 1,
            idle_timeout: Some(IDLE_TIMEOUT),
            ping_interval: None,
            ping_timeout: IDLE_TIMEOUT,
            cookies: false,
        };
        let sender = BlockingSender {
            client: PooledClient::new(settings),
            runtime: Handle::current(),
            authorization: account.map(basic_authorization).transpose()?,
            stop: stop.clone(),
        };
        Ok(Self {
            sender,
            redirected: None,
        })
    }

    /// Sends a GET for `base` followed by `rest`, following redirects.
    fn follow_redirects(
        &mut self,
        base: &str,
        rest: &str,
        headers: &HeaderMap,
    ) -> Result<HttpResponse, String> {
        let mut base = base.to_owned();
        for _ in 0..=REDIRECTS_MAX {
            let address = format!("{base}{rest}");
            let url: Uri = address
                .parse()
                .map_err(|error| format!("{base} is not a valid URL: {error}"))?;
            let mut request = Request::new(Full::default());
            *request.uri_mut() = url.clone();
            *request.headers_mut() = headers.clone();

            let (head, body) = self.sender.send(request)?;
            if !head.status.is_redirection() {
                check_status(&head)?;
                self.redirected = Some(base);
                return Ok((head, body));
            }

            let location = head.headers.get(header::LOCATION);
            let location = location.and_then(|location| location.to_str().ok());
            let next = location.and_then(|location| resolve(&url, location));
            let next = next.ok_or_else(|| format!("{base} redirects to an invalid URL"))?;
            let is_trusted = next.host() == url.host()
                && (next.scheme() == url.scheme() || next.scheme_str() == Some("https"));
            let next = next.to_string();
            let Some(next) = next.strip_suffix(rest) else {
                return Err(format!(
                    "{base} redirects to {next}, which is not a Git repository"
                ));
            };
            if self.sender.authorization.is_some() && !is_trusted {
                return Err(format!(
                    "{base} redirects to {next}, which is not trusted with the password: set \
                     repository to that address if it is correct"
                ));
            }
            base = next.to_owned();
        }
        Err(format!("{base} redirects more than {REDIRECTS_MAX} times"))
    }
}

fn basic_authorization(account: &GitCredentials) -> Result<HeaderValue, String> {
    let name = &account.username;
    let password = account.password.expose();
    let text = format!("Basic {}", STANDARD.encode(format!("{name}:{password}")));
    let mut value = HeaderValue::from_str(&text).map_err(|error| error.to_string())?;
    value.set_sensitive(true);
    Ok(value)
}

fn parse_headers(lines: impl IntoIterator<Item = impl AsRef<str>>) -> io::Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for line in lines {
        let Some((name, value)) = line.as_ref().split_once(':') else {
            continue;
        };
        let name = HeaderName::from_bytes(name.trim().as_bytes()).map_err(io::Error::other)?;
        let value = HeaderValue::from_str(value.trim()).map_err(io::Error::other)?;
        headers.append(name, value);
    }
    headers.insert(header::USER_AGENT, AGENT);
    Ok(headers)
}

/// Converts a status other than 200 into an error.
fn check_status(head: &Parts) -> Result<(), String> {
    match head.status {
        StatusCode::OK => Ok(()),
        status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
            Err(format!("the server returned {status}: check basic_auth"))
        }
        status => Err(format!("the server returned {status}")),
    }
}

impl BlockingSender {
    fn send(&self, mut request: Request<Full<Bytes>>) -> Result<HttpResponse, String> {
        if let Some(value) = &self.authorization {
            let headers = request.headers_mut();
            headers.insert(header::AUTHORIZATION, value.clone());
        }
        self.runtime.block_on(async {
            tokio::select! {
                () = self.stop.cancelled() => Err("the Git pull was cancelled before the server responded".to_owned()),
                response = send_request(&self.client, request) => response,
            }
        })
    }
}

async fn send_request(
    client: &PooledClient,
    request: Request<Full<Bytes>>,
) -> Result<HttpResponse, String> {
    let response = client.open(request).await;
    let (head, mut body) = response.map_err(|error| error.to_string())?.into_parts();
    let mut bytes = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| format!("failed to read the response: {error}"))?;
        let Ok(data) = frame.into_data() else {
            continue;
        };
        if bytes.len() + data.len() > RESPONSE_BYTES_MAX {
            return Err(format!(
                "the response has more than {RESPONSE_BYTES_MAX} bytes: keep modules in a \
                 separate repository"
            ));
        }
        bytes.extend_from_slice(&data);
    }
    Ok((head, bytes.freeze()))
}

/// Serializes response headers, one per line.
fn header_lines(head: &Parts) -> Bytes {
    let mut lines = Vec::new();
    for (name, value) in &head.headers {
        lines.extend_from_slice(name.as_str().as_bytes());
        lines.extend_from_slice(b": ");
        lines.extend_from_slice(value.as_bytes());
        lines.push(b'\n');
    }
    lines.into()
}

impl Http for GitHttpTransport {
    type Headers = ResponseReader;
    type ResponseBody = ResponseReader;
    type PostBody = HttpExchange;

    fn get(
        &mut self,
        url: &str,
        base: &str,
        headers: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> gix::Result<GetResponse<ResponseReader, ResponseReader>> {
        let headers = parse_headers(headers).map_err(gix::Error::from_error)?;
        let (base, rest) = url.split_at(base.trim_end_matches('/').len());
        let result = self.follow_redirects(base, rest, &headers);
        let failed = |why| gix::Error::from_error(io::Error::other(why));
        let (head, body) = result.map_err(failed)?;
        Ok(GetResponse {
            headers: ResponseReader::Here(Cursor::new(header_lines(&head))),
            body: ResponseReader::Here(Cursor::new(body)),
        })
    }

    fn post(
        &mut self,
        url: &str,
        _: &str,
        headers: impl IntoIterator<Item = impl AsRef<str>>,
        _: PostBodyDataKind,
    ) -> gix::Result<PostResponse<ResponseReader, ResponseReader, HttpExchange>> {
        let mut request = Request::new(());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = url.parse().map_err(gix::Error::from_error)?;
        *request.headers_mut() = parse_headers(headers).map_err(gix::Error::from_error)?;
        let exchange = HttpExchange(Arc::new(Mutex::new(SharedExchange {
            sender: self.sender.clone(),
            request,
            body: Vec::new(),
            response: None,
        })));
        Ok(PostResponse {
            headers: ResponseReader::ToCome(exchange.clone(), ResponseSection::Head),
            body: ResponseReader::ToCome(exchange.clone(), ResponseSection::Body),
            post_body: exchange,
        })
    }

    fn configure(&mut self, _: &dyn Any) -> gix::Result {
        // The repository is opened without Git configuration, so there is nothing to apply.
        Ok(())
    }

    fn redirected_base_url(&self) -> Option<String> {
        self.redirected.clone()
    }
}

/// A request whose body is being written, and its response.
#[derive(Clone)]
pub(super) struct HttpExchange(Arc<Mutex<SharedExchange>>);

struct SharedExchange {
    sender: BlockingSender,
    request: Request<()>,
    body: Vec<u8>,
    response: Option<Result<(Bytes, Bytes), String>>,
}

impl HttpExchange {
    /// Returns the response headers and body. The first call sends the request.
    fn respond(&self) -> io::Result<(Bytes, Bytes)> {
        let shared = &mut *self.0.lock();
        let response = shared.response.get_or_insert_with(|| {
            let body = Bytes::from(std::mem::take(&mut shared.body));
            let (head, ()) = std::mem::take(&mut shared.request).into_parts();
            let (head, body) = shared
                .sender
                .send(Request::from_parts(head, Full::new(body)))?;
            check_status(&head)?;
            Ok((header_lines(&head), body))
        });
        response.clone().map_err(io::Error::other)
    }
}

impl Write for HttpExchange {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().body.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Selects a part of a response.
#[derive(Clone, Copy)]
pub(super) enum ResponseSection {
    Head,
    Body,
}

/// The headers or the body of a response.
pub(super) enum ResponseReader {
    Here(Cursor<Bytes>),
    ToCome(HttpExchange, ResponseSection),
}

impl ResponseReader {
    fn cursor(&mut self) -> io::Result<&mut Cursor<Bytes>> {
        if let Self::ToCome(exchange, which) = self {
            let (head, body) = exchange.respond()?;
            *self = Self::Here(Cursor::new(match which {
                ResponseSection::Head => head,
                ResponseSection::Body => body,
            }));
        }
        match self {
            Self::Here(cursor) => Ok(cursor),
            Self::ToCome(..) => Err(io::Error::other("the response has not been received yet")),
        }
    }
}

impl Read for ResponseReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.cursor()?.read(buffer)
    }
}

impl BufRead for ResponseReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.cursor()?.fill_buf()
    }

    fn consume(&mut self, amount: usize) {
        if let Self::Here(cursor) = self {
            cursor.consume(amount);
        }
    }
}
