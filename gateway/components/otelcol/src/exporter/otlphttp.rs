//! Sends telemetry to a backend by OTLP over HTTP.
//!
//! A request that came in the codec that goes out leaves in the very frame in which it came, unless
//! `compression_params` asks for a level of its own.
//!
//! ```alloy
//! otelcol.exporter.otlphttp "loki" {
//!     client {
//!         endpoint = "http://loki:3100/otlp"
//!     }
//! }
//! ```

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use common::blocks::user;
use engine::{
    batch::{Codec, Consumer, Frame, offload},
    delivery::{Destination, Request, SendFuture, Sender, Settings, Verdict, admit, classify},
    graph::{self, ComponentContext, ConsumerHandle},
    net::{
        client::{self, USER_AGENT},
        dial,
        proxy::Proxy,
        tls::ClientTls,
    },
};
use http::{
    HeaderMap, HeaderValue, Method, Uri,
    header::{self, AUTHORIZATION},
};
use http_body_util::Full;
use protos::Signal;
use syntax::{ByteSize, OptionalSecret};
use tokio_util::sync::CancellationToken;

use super::{
    super::{ClientAuth, DebugMetrics, Handler, storage::unsent::Unsent},
    blocks::{
        ClientTlsBlock, Compression, RetryOnFailure, SendingQueue, buffer, header_map, limit, ready,
    },
};

/// Where and how to send.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// The form of messages: `proto` or `json`.
    #[attr(default = "proto")]
    pub encoding: Encoding,
    /// The URL for logs, if not `client.endpoint` and `/v1/logs`.
    #[attr(default)]
    pub logs_endpoint: String,
    /// The URL for metrics, if not `client.endpoint` and `/v1/metrics`.
    #[attr(default)]
    pub metrics_endpoint: String,
    /// The URL for traces, if not `client.endpoint` and `/v1/traces`.
    #[attr(default)]
    pub traces_endpoint: String,
    /// The backend.
    #[block]
    pub client: Client,
    /// What happens to requests that failed.
    #[block(default)]
    pub retry_on_failure: RetryOnFailure,
    /// How requests wait.
    #[block(default)]
    pub sending_queue: SendingQueue,
    /// Metrics of the exporter about itself.
    #[block(default)]
    pub debug_metrics: DebugMetrics,
}

/// The form of a message.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Protobuf.
    #[keyword("proto")]
    Proto,
    /// JSON, made for each attempt from the protobuf that is kept.
    #[keyword("json")]
    Json,
}

/// The connection to the backend. Redirects are never followed.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Client {
    /// The URL before `/v1/logs`, `/v1/metrics` and `/v1/traces`; may be empty when each signal has
    /// a URL of its own. When it is no URL and at least one signal has one of its own, the other
    /// signals wait in their queues until the configuration says where they go.
    #[attr]
    pub endpoint: String,
    /// A handler of an `otelcol.auth` component that says who we are.
    #[attr]
    pub auth: Option<Handler>,
    /// How requests are compressed: `gzip`, `zlib`, `deflate`, `snappy`, `zstd` or `none`.
    #[attr(default = "gzip")]
    pub compression: Compression,
    /// Whether each request has a connection of its own.
    #[attr(default = false)]
    pub disable_keep_alives: bool,
    /// Whether HTTP/2 is offered to servers that are reached by TLS.
    #[attr(default = true)]
    pub force_attempt_http2: bool,
    /// Headers that every request carries. `Host` may be set; it is sent by HTTP/1.1 then.
    #[attr(default)]
    pub headers: BTreeMap<String, OptionalSecret>,
    /// How long the answer to an HTTP/2 ping may take before the connection is closed.
    #[attr(default = "15s")]
    pub http2_ping_timeout: Duration,
    /// Silence on an HTTP/2 connection after which it is pinged; `"0s"` is never.
    #[attr(default = "0s")]
    pub http2_read_idle_timeout: Duration,
    /// How long an idle connection is kept; `"0s"` is for ever.
    #[attr(default = "90s")]
    pub idle_conn_timeout: Duration,
    /// Connections that may exist to each host, dialled, busy and idle ones; 0 is no bound.
    #[attr(default = 0)]
    pub max_conns_per_host: u64,
    /// Idle connections kept to all hosts; 0 is no bound. Each host has an equal share.
    #[attr(default = 100)]
    pub max_idle_conns: u64,
    /// Idle connections kept to each host; 0 is no bound but `max_idle_conns` (in Alloy: 2, which
    /// makes the ten consumers of a queue open connections all the time).
    #[attr(default = 0)]
    pub max_idle_conns_per_host: u64,
    /// The HTTP proxy for all requests. When it is not set, `HTTP_PROXY`, `HTTPS_PROXY` and
    /// `NO_PROXY` of the environment are honoured.
    #[attr(default)]
    pub proxy_url: String,
    /// Bytes read from a connection at once. When it is 0 or not set, the protocol decides.
    #[attr]
    pub read_buffer_size: Option<ByteSize>,
    /// How long one attempt may take; `"0s"` is for ever.
    #[attr(default = "30s")]
    pub timeout: Duration,
    /// Bytes gathered before they are written. When it is not set, a request is written at once,
    /// without the copy that the 512 KiB of Alloy cost.
    #[attr]
    pub write_buffer_size: Option<ByteSize>,
    /// The level of compression.
    #[block]
    pub compression_params: Option<CompressionParams>,
    /// Cookies, for load balancers that use them to keep a client on one instance.
    #[block]
    pub cookies: Option<Cookies>,
    /// Encryption of `https` URLs.
    #[block(default)]
    pub tls: ClientTlsBlock,
}

/// The level of compression.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct CompressionParams {
    /// On the codec's own scale: 0 to 9, or 1 to 22 for `zstd`. A request is then compressed anew
    /// for each attempt, even if it came compressed.
    #[attr]
    pub level: i64,
}

/// What becomes of the cookies that the backend sets.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Cookies {
    /// Whether they are kept and sent back.
    #[attr(default = false)]
    pub enabled: bool,
}

/// What others can refer to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes logs, metrics and traces.
    #[attr]
    pub input: ConsumerHandle,
}

/// A sender with an HTTP backend.
pub struct Component {
    ctx: ComponentContext,
    sender: Arc<Sender>,
    /// Where a Collector may have left what it has not sent.
    left_in: Option<PathBuf>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        let left_in = arguments.sending_queue.left_in();
        let backend = Backend::new(&arguments)?;
        admit(&ctx, &backend)?;
        let settings = Settings {
            queue: arguments.sending_queue.settings(),
            retry: arguments.retry_on_failure.settings(),
            codec: backend.asks_for(),
            context_keys: backend
                .auth
                .as_ref()
                .map_or_else(Vec::new, |auth| auth.context_keys()),
        };
        let sender = Arc::new(Sender::new(ctx.clone(), settings, Arc::new(backend)));
        Ok(Self {
            ctx,
            sender,
            left_in,
        })
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.sender.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let unsent = Unsent {
            ctx: &self.ctx,
            to: &*self.sender,
            folder: self.left_in.as_deref(),
            kinds: &["otlphttp", "otlp_http"],
        };
        unsent.beside(self.sender.run(stop)).await
    }
}

/// How long the answer to a ping may take when nothing is set, as in Alloy.
const PING_TIMEOUT: Duration = Duration::from_secs(15);

/// One attempt at an HTTP backend.
pub struct Backend {
    client: client::Client,
    tls: Option<Arc<ClientTls>>,
    /// For a signal without a place to go, why.
    urls: [Result<Uri, String>; 3],
    /// Of whom each URL says that we are.
    users: [Option<HeaderValue>; 3],
    form: Form,
    headers: HeaderMap,
    auth: Option<Arc<dyn ClientAuth>>,
    timeout: Duration,
}

/// How the body of a request is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Form {
    encoding: Encoding,
    codec: Codec,
    level: Option<i32>,
}

impl Backend {
    /// A backend that nothing has been sent to yet.
    ///
    /// # Errors
    /// A sentence that names the argument at fault.
    pub fn new(arguments: &Arguments) -> Result<Self, String> {
        let block = &arguments.client;
        let urls = urls(arguments)?;
        let known: Vec<&Uri> = urls.iter().flatten().collect();
        let level = |params: &CompressionParams| block.compression.check_level(params.level);
        let headers = header_map(&block.headers)?;
        let settings = block.settings(&known, &headers)?;
        Ok(Self {
            tls: settings.dial.tls.clone(),
            client: client::Client::new(settings),
            urls,
            users: SIGNALS.map(|signal| user::authorization(place(arguments, signal).1)),
            form: Form {
                encoding: arguments.encoding,
                codec: block.compression.for_http(),
                level: block.compression_params.as_ref().map(level).transpose()?,
            },
            headers,
            auth: block.auth.as_ref().map(Handler::client).transpose()?,
            timeout: limit(block.timeout),
        })
    }

    /// The codec in which this backend wants its requests: what goes out, where nothing is left to
    /// be done to it.
    fn asks_for(&self) -> Codec {
        if self.form.is_passed_on() {
            self.form.codec
        } else {
            Codec::Identity
        }
    }

    async fn attempt(&self, request: Request) -> Verdict {
        let signal = match request.otlp() {
            Ok(signal) => signal,
            Err(verdict) => return verdict,
        };
        let url = match &self.urls[index(signal)] {
            Ok(url) => url.clone(),
            Err(message) => {
                let message = message.clone();
                return Verdict::Pause { message };
            }
        };
        let mut headers = self.headers.clone();
        if let Some(auth) = &self.auth
            && let Err(message) = auth.apply(&request.metadata, &mut headers)
        {
            return Verdict::Unready { message };
        }
        if let Some(user) = &self.users[index(signal)]
            && !headers.contains_key(AUTHORIZATION)
        {
            headers.insert(AUTHORIZATION, user.clone());
        }
        let frame = match self.form.of(signal, request.frame).await {
            Ok(frame) => frame,
            Err(verdict) => return verdict,
        };
        self.form.describe(frame.codec, &mut headers);
        if let Some(signer) = self.auth.as_ref().and_then(|auth| auth.signer()) {
            match signer.sign(&url, &frame.bytes).await {
                Ok(signature) => headers.extend(signature),
                Err(message) => return Verdict::Unready { message },
            }
        }
        let mut request = http::Request::new(Full::new(frame.bytes));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = url;
        *request.headers_mut() = headers;
        match self.client.send(request, self.timeout).await {
            Ok(answer) => classify::http(signal, answer.status, &answer.headers, &answer.body),
            Err(fault) => Verdict::no_answer(fault.to_string()),
        }
    }
}

impl Destination for Backend {
    fn send(&self, request: Request) -> SendFuture<'_> {
        Box::pin(self.attempt(request))
    }

    fn timeout(&self) -> Option<Duration> {
        Some(self.timeout)
    }

    fn ready(&self) -> Result<(), String> {
        ready(self.tls.as_ref())
    }
}

impl Form {
    /// Whether the bytes in the log are those on the wire.
    fn is_passed_on(self) -> bool {
        self.encoding == Encoding::Proto && self.level.is_none()
    }

    /// The frame in this form.
    async fn of(self, signal: Signal, frame: Frame) -> Result<Frame, Verdict> {
        if self.is_passed_on() {
            return Ok(frame);
        }
        let bytes = frame.bytes.len();
        match offload(bytes, move || self.make(signal, &frame)).await {
            Ok(Ok(frame)) => Ok(frame),
            Ok(Err(message)) => Err(Verdict::refused("unreadable", message)),
            // The process ends, and the request is for its next run.
            Err(error) => Err(Verdict::Retry {
                after: None,
                message: error.to_string(),
            }),
        }
    }

    fn make(self, signal: Signal, frame: &Frame) -> Result<Frame, String> {
        let plain = frame.codec.decompress(&frame.bytes, frame.plain_length);
        let plain = plain.map_err(|error| error.to_string())?;
        let message = match self.encoding {
            Encoding::Proto => plain,
            Encoding::Json => protos::json::from_protobuf(signal, &plain)
                .map_err(|error| format!("cannot write the request as JSON: {error}"))?
                .into(),
        };
        let bytes = match (self.codec, self.level) {
            (codec, None) => codec.compress(&message),
            (codec, Some(level)) => codec.compress_at(&message, level),
        };
        Ok(Frame {
            codec: self.codec,
            bytes,
            plain_length: message.len() as u64,
        })
    }

    /// The headers that belong to the body, whatever the operator has set.
    fn describe(self, codec: Codec, headers: &mut HeaderMap) {
        let content_type = match self.encoding {
            Encoding::Proto => "application/x-protobuf",
            Encoding::Json => "application/json",
        };
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        headers.remove(header::CONTENT_LENGTH);
        headers.remove(header::CONTENT_ENCODING);
        if let Some(name) = codec.content_encoding() {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static(name));
        }
        let agent = HeaderValue::from_static(USER_AGENT);
        headers.entry(header::USER_AGENT).or_insert(agent);
    }
}

impl Client {
    fn settings(&self, urls: &[&Uri], headers: &HeaderMap) -> Result<client::Settings, String> {
        let is_encrypted = urls.iter().any(|url| url.scheme_str() == Some("https"));
        let wants_http2 = self.force_attempt_http2 && !headers.contains_key(header::HOST);
        let protocols: &[&str] = if wants_http2 {
            &["h2", "http/1.1"]
        } else {
            &["http/1.1"]
        };
        let proxy = match self.proxy_url.as_str() {
            "" => Proxy::from_environment(),
            url => Proxy::explicit(url).map_err(|error| format!("client: {error}"))?,
        };
        // A proxy may be reached by TLS although no backend is.
        let needs_tls = is_encrypted || self.proxy_url.starts_with("https:");
        let duration = |time: Duration| Some(time).filter(|time| !time.is_zero());
        let buffer = |argument, size: Option<ByteSize>| buffer(argument, size.unwrap_or_default());
        Ok(client::Settings {
            dial: dial::Settings {
                tls: if needs_tls {
                    Some(self.tls.client(protocols)?)
                } else {
                    None
                },
                proxy: Some(proxy),
                server_name: self.tls.server_name(),
                connections_per_host: usize::try_from(self.max_conns_per_host)
                    .unwrap_or(usize::MAX),
                read_buffer_bytes: buffer("read_buffer_size", self.read_buffer_size)?,
                write_buffer_bytes: buffer("write_buffer_size", self.write_buffer_size)?,
                ..dial::Settings::default()
            },
            idle_per_host: self.idle_per_host(urls),
            idle_timeout: duration(self.idle_conn_timeout),
            ping_interval: duration(self.http2_read_idle_timeout),
            ping_timeout: duration(self.http2_ping_timeout).unwrap_or(PING_TIMEOUT),
            cookies: self.cookies.as_ref().is_some_and(|cookies| cookies.enabled),
        })
    }

    /// The bound on all idle connections, shared out among the hosts that there are.
    fn idle_per_host(&self, urls: &[&Uri]) -> usize {
        if self.disable_keep_alives {
            return 0;
        }
        let mut hosts: Vec<_> = urls
            .iter()
            .map(|url| (url.scheme_str(), url.authority()))
            .collect();
        hosts.sort_by_key(|(scheme, host)| (*scheme, host.map(|host| host.as_str())));
        hosts.dedup();
        let bound = |limit: u64| if limit == 0 { u64::MAX } else { limit };
        let share = (bound(self.max_idle_conns) / hosts.len() as u64).max(1);
        usize::try_from(share.min(bound(self.max_idle_conns_per_host))).unwrap_or(usize::MAX)
    }
}

/// In the order of their indexes.
const SIGNALS: [Signal; 3] = [Signal::Logs, Signal::Metrics, Signal::Traces];

fn index(signal: Signal) -> usize {
    match signal {
        Signal::Logs => 0,
        Signal::Metrics => 1,
        Signal::Traces => 2,
    }
}

/// Where each signal goes. As in Alloy, a `client.endpoint` that is no URL, "ignore" say, or nothing, is no
/// mistake where a signal has a URL of its own; unlike there, what it would be needed for is kept.
fn urls(arguments: &Arguments) -> Result<[Result<Uri, String>; 3], String> {
    let has_own = |signal: &Signal| !own(arguments, *signal).is_empty();
    let may_lack = SIGNALS.iter().any(has_own);
    let urls = SIGNALS.map(|signal| url(arguments, signal));
    for (signal, url) in SIGNALS.iter().zip(&urls) {
        if let Err(fault) = url
            && (has_own(signal) || !may_lack)
        {
            return Err(fault.clone());
        }
    }
    Ok(urls)
}

/// The URL that is a signal's alone, or nothing.
fn own(arguments: &Arguments, signal: Signal) -> &str {
    match signal {
        Signal::Logs => &arguments.logs_endpoint,
        Signal::Metrics => &arguments.metrics_endpoint,
        Signal::Traces => &arguments.traces_endpoint,
    }
}

/// The argument that says where a signal goes, and what it says.
fn place(arguments: &Arguments, signal: Signal) -> (String, &str) {
    match own(arguments, signal) {
        "" => ("client.endpoint".to_owned(), &arguments.client.endpoint),
        own => (format!("{signal}_endpoint"), own),
    }
}

/// Where a signal goes: to its own URL as it stands, or to a path below the common one. A user in it is
/// left out, for the URL is shown.
fn url(arguments: &Arguments, signal: Signal) -> Result<Uri, String> {
    let (argument, text) = place(arguments, signal);
    let (mut text, _) = user::split(text);
    if text.is_empty() {
        return Err(format!("set client.endpoint or {signal}_endpoint"));
    }
    if own(arguments, signal).is_empty() {
        let slash = if text.ends_with('/') { "" } else { "/" };
        text = format!("{text}{slash}v1/{signal}");
    }
    let fault = |why: &str| format!("{argument} {why}: write http://host:port or https://host");
    let uri: Uri = text.parse().map_err(|_| fault("is not a URL"))?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return Err(fault("has no scheme that is supported"));
    }
    if uri.host().is_none_or(str::is_empty) {
        return Err(fault("lacks the host"));
    }
    Ok(uri)
}
