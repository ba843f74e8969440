//! Sends telemetry to a backend with OTLP over HTTP.
//!
//! If the incoming and outgoing compression match, a request is forwarded without recompression,
//! unless `compression_params` sets a level.
//! Requests to another Corten are merged and recompressed; see the `link` block.
//!
//! ```alloy
//! otelcol.exporter.otlphttp "loki" {
//!     client {
//!         endpoint = "http://loki:3100/otlp"
//!     }
//! }
//! ```

use std::{collections::BTreeMap, path::PathBuf, pin::pin, sync::Arc, time::Duration};

use engine::{
    batch::{Codec, Consumer, OtlpFrame, Signal, offload},
    delivery::{
        BackendAddress, DeliverySettings, DeliveryVerdict, Destination, ExportRequest, QueueSender,
        RetryCause, SendFuture, Uplink, UplinkResponse, admit, classify,
    },
    graph::{
        self, ComponentContext, ComponentError, ConsumerHandle, ErrorContext, InputSignals,
        TenantRole, UnsupportedSignal,
    },
    net::{
        client::{self, NoResponseError, USER_AGENT},
        dial,
        forwarding::ReceiverFeatures,
        proxy::ProxyConfig,
        tls::ClientTls,
    },
    telemetry::RequestDurations,
};
use http::{
    HeaderMap, HeaderValue, Method, Uri,
    header::{self, AUTHORIZATION},
};
use http_body_util::Full;
use otelcol_shared::{
    AuthHandler, ClientAuth, DebugMetrics,
    blocks::{
        ClientTlsBlock, Compression, LinkBlock, RetryOnFailure, SendingQueue, buffer, header_map,
        limit, ready,
    },
    storage::queue_import::QueueImporter,
};
use support::blocks::{http_client, user};
use syntax::{ByteSize, OptionalSecret};
use tokio_util::sync::CancellationToken;

use crate::http_client::with_account;

/// The arguments of `otelcol.exporter.otlphttp`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Encoding of requests: `proto` or `json`.
    #[attr(default = "proto")]
    pub encoding: RequestEncoding,
    /// The URL for logs. Defaults to `client.endpoint` followed by `/v1/logs`.
    #[attr(default)]
    pub logs_endpoint: String,
    /// The URL for metrics. Defaults to `client.endpoint` followed by `/v1/metrics`.
    #[attr(default)]
    pub metrics_endpoint: String,
    /// The URL for profiles. Defaults to `client.endpoint` followed by `/v1development/profiles`.
    /// Specific to Corten.
    #[attr(default)]
    pub profiles_endpoint: String,
    /// The URL for traces. Defaults to `client.endpoint` followed by `/v1/traces`.
    #[attr(default)]
    pub traces_endpoint: String,
    /// The connection to the backend.
    #[block]
    pub client: HttpClientBlock,
    /// Retries of failed requests.
    #[block(default)]
    pub retry_on_failure: RetryOnFailure,
    /// The queue in the WAL.
    #[block(default)]
    pub sending_queue: SendingQueue,
    /// The bandwidth limit, priorities, and forwarding to another Corten.
    #[block(default)]
    pub link: LinkBlock,
    /// The exporter's own metrics.
    #[block(default)]
    pub debug_metrics: DebugMetrics,
}

/// The encoding of requests.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestEncoding {
    /// Protobuf.
    #[keyword("proto")]
    Proto,
    /// JSON, converted from the queued protobuf for each attempt.
    #[keyword("json")]
    Json,
}

/// The HTTP connection to the backend. Redirects are never followed.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct HttpClientBlock {
    /// The backend's URL. `otelcol.exporter.otlphttp` appends `/v1/logs`, `/v1/metrics` or
    /// `/v1/traces`, and allows an empty or invalid URL if a signal has its own; the other signals
    /// then stay queued until they get one.
    #[attr]
    pub endpoint: String,
    /// The handler of an `otelcol.auth` component that authenticates requests.
    #[attr]
    pub auth: Option<AuthHandler>,
    /// Compression of requests: `gzip`, `zlib`, `deflate`, `snappy`, `zstd` or `none`.
    #[attr(default = "gzip")]
    pub compression: Compression,
    /// Whether each request uses a new connection.
    #[attr(default = false)]
    pub disable_keep_alives: bool,
    /// Whether HTTP/2 is offered on TLS connections.
    #[attr(default = true)]
    pub force_attempt_http2: bool,
    /// Headers to send with every request. Setting `Host` forces HTTP/1.1.
    #[attr(default)]
    pub headers: BTreeMap<String, OptionalSecret>,
    /// How long to wait for the response to an HTTP/2 ping before closing the connection.
    #[attr(default = "15s")]
    pub http2_ping_timeout: Duration,
    /// Idle time after which an HTTP/2 connection is pinged; `"0s"` disables pings.
    #[attr(default = "0s")]
    pub http2_read_idle_timeout: Duration,
    /// How long an idle connection is kept; `"0s"` is unlimited.
    #[attr(default = "90s")]
    pub idle_conn_timeout: Duration,
    /// Maximum number of connections to each host, including those being opened and idle ones; 0 is
    /// unlimited.
    #[attr(default = 0)]
    pub max_conns_per_host: u64,
    /// Maximum number of idle connections, shared equally between the hosts; 0 is unlimited.
    #[attr(default = 100)]
    pub max_idle_conns: u64,
    /// Maximum number of idle connections to each host; with 0, only `max_idle_conns` applies.
    /// (Alloy's default of 2 makes ten concurrent requests reconnect constantly.)
    #[attr(default = 0)]
    pub max_idle_conns_per_host: u64,
    /// The HTTP proxy for all requests. By default, the `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`
    /// environment variables are honoured.
    #[attr(default)]
    pub proxy_url: String,
    /// Size of the read buffer of a connection. If it is 0 or not set, the HTTP library chooses it.
    #[attr]
    pub read_buffer_size: Option<ByteSize>,
    /// Timeout of each attempt; `"0s"` disables it. The amount of data in flight adapts so that
    /// requests finish within it.
    #[attr(default = "30s")]
    pub timeout: Duration,
    /// Size of the write buffer of a connection. By default, requests are written directly, which
    /// avoids the copy into Alloy's 512 KiB buffer.
    #[attr]
    pub write_buffer_size: Option<ByteSize>,
    /// The compression level.
    #[block]
    pub compression_params: Option<CompressionParams>,
    /// Cookies, for load balancers with sticky sessions.
    #[block]
    pub cookies: Option<CookiesBlock>,
    /// TLS settings for `https` URLs.
    #[block(default)]
    pub tls: ClientTlsBlock,
}

/// The compression level.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct CompressionParams {
    /// The level: 0 to 9, or 1 to 22 for `zstd`. Setting it recompresses the request for each
    /// attempt.
    #[attr]
    pub level: i64,
}

/// Cookie settings.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct CookiesBlock {
    /// Whether cookies from the backend are stored and sent back.
    #[attr(default = false)]
    pub enabled: bool,
}

/// The exports of `otelcol.exporter.otlphttp`.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs, metrics, traces and profiles.
    #[attr]
    pub input: ConsumerHandle,
}

/// The `otelcol.exporter.otlphttp` component.
pub struct Component {
    ctx: ComponentContext,
    sender: Arc<QueueSender>,
    /// The directory in which a Collector may have left a persistent queue.
    left_in: Option<PathBuf>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let left_in = arguments.sending_queue.left_in();
        let mut backend = OtlpHttpBackend::new(&arguments)?;
        backend.durations = Some(RequestDurations::new(
            ctx.services().metrics(),
            ctx.id(),
            "http_client_duration_milliseconds",
        ));
        admit(&ctx, &backend)?;
        let settings = DeliverySettings {
            queue: arguments.sending_queue.settings(),
            retry: arguments.retry_on_failure.settings(),
            codec: backend.format.input_codec(),
            context_keys: arguments.sending_queue.context_keys(
                backend
                    .auth
                    .as_ref()
                    .map_or_else(Vec::new, |auth| auth.context_keys()),
            ),
        };
        let sender = Arc::new(QueueSender::new(ctx.clone(), settings, Arc::new(backend)));
        Ok(Self {
            ctx,
            sender,
            left_in,
        })
    }

    fn tenant_role(arguments: &Arguments) -> TenantRole {
        TenantRole::of_exporter(arguments.client.headers.keys())
    }

    fn input_signals(arguments: &Arguments) -> InputSignals {
        InputSignals::matching(|signal| build_url(arguments, signal.into()).is_ok())
            .limited_by("endpoints")
            .otherwise(UnsupportedSignal::Queued)
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.sender.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let unsent = QueueImporter {
            ctx: &self.ctx,
            to: &*self.sender,
            folder: self.left_in.as_deref(),
            kinds: &["otlphttp", "otlp_http"],
        };
        Ok(unsent.run_alongside(self.sender.run(stop)).await?)
    }
}

/// Alloy's default ping timeout.
const PING_TIMEOUT: Duration = Duration::from_secs(15);

/// Sends requests to an OTLP/HTTP backend.
pub struct OtlpHttpBackend {
    client: client::PooledClient,
    tls: Option<Arc<ClientTls>>,
    /// The URL of each signal, or why it has none.
    urls: [Result<Uri, String>; Signal::ALL.len()],
    /// The `Authorization` header from the credentials in each URL.
    users: [Option<HeaderValue>; Signal::ALL.len()],
    format: BodyFormat,
    headers: HeaderMap,
    auth: Option<Arc<dyn ClientAuth>>,
    timeout: Duration,
    uplink: Uplink,
    durations: Option<RequestDurations>,
}

/// The encoding and compression of request bodies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BodyFormat {
    encoding: RequestEncoding,
    codec: Codec,
    level: Option<i32>,
}

impl OtlpHttpBackend {
    /// Creates the client without connecting.
    ///
    /// # Errors
    /// Returns a message that names the invalid argument.
    pub fn new(arguments: &Arguments) -> Result<Self, ComponentError> {
        let block = &arguments.client;
        let urls = signal_urls(arguments)?;
        let known: Vec<&Uri> = urls.iter().flatten().collect();
        let level = |params: &CompressionParams| block.compression.check_level(params.level);
        let headers = header_map(&block.headers)?;
        let mut settings = block.settings(&known, &headers)?;
        let format = BodyFormat {
            encoding: arguments.encoding,
            codec: block.compression.for_http(),
            level: block.compression_params.as_ref().map(level).transpose()?,
        };
        let uplink = Uplink::new(
            arguments.link.settings(),
            format.input_codec(),
            limit(block.timeout),
        );
        settings.dial.progress = Some(uplink.progress());
        Ok(Self {
            durations: None,
            tls: settings.dial.tls.clone(),
            client: client::PooledClient::new(settings),
            urls,
            users: Signal::ALL.map(|signal| user::authorization(url_argument(arguments, signal).1)),
            format,
            uplink,
            headers,
            auth: block.auth.as_ref().map(AuthHandler::client).transpose()?,
            timeout: limit(block.timeout),
        })
    }

    async fn attempt(&self, mut request: ExportRequest) -> DeliveryVerdict {
        let _timer = self.durations.as_ref().map(RequestDurations::start);
        let signal = request.signal;
        let url = match &self.urls[signal as usize] {
            Ok(url) => url.clone(),
            Err(message) => return DeliveryVerdict::denied(message),
        };

        let mut headers = self.headers.clone();
        if let Some(auth) = &self.auth
            && let Err(error) = auth.apply(&request.metadata, &mut headers)
        {
            return DeliveryVerdict::unready(error.to_string());
        }
        if let Some(user) = &self.users[signal as usize]
            && !headers.contains_key(AUTHORIZATION)
        {
            headers.insert(AUTHORIZATION, user.clone());
        }

        let profiles = (signal == Signal::Profiles).then(|| request.frame.clone());
        let encoding = self.uplink.prepare(&mut request, &mut headers).await;
        request.frame = match self.format.convert(signal, request.frame).await {
            Ok(frame) => frame,
            Err(verdict) => return verdict,
        };
        self.format.describe(request.frame.codec, &mut headers);
        if let Some(signer) = self.auth.as_ref().and_then(|auth| auth.signer()) {
            match signer.sign(&url, &headers, &request.frame.bytes).await {
                Ok(signature) => headers.extend(signature),
                Err(error) => {
                    return DeliveryVerdict::unready(error.to_string());
                }
            }
        }

        let mut post = http::Request::new(Full::new(request.frame.bytes.clone()));
        *post.method_mut() = Method::POST;
        *post.uri_mut() = url.clone();
        *post.headers_mut() = headers;
        let exchange = pin!(async move {
            // The uplink enforces the timeout.
            let result = self.client.send(post, Duration::MAX).await;
            if let (Some(auth), Ok(response)) = (&self.auth, &result)
                && response.status == http::StatusCode::UNAUTHORIZED
            {
                auth.report_rejection();
            }

            match result {
                Ok(response) => {
                    let (status, body) = (response.status, &response.body);
                    let mut verdict = classify::http(signal, status, &response.headers, body);
                    if let Some(sent) = &profiles {
                        verdict = classify::pyroscope::itemize_http(verdict, status, body, sent);
                    }
                    let features = ReceiverFeatures::parse(&response.headers);
                    UplinkResponse { verdict, features }
                }
                Err(error) => UplinkResponse {
                    verdict: DeliveryVerdict::no_response(&error),
                    features: None,
                },
            }
        });

        let verdict = self.uplink.send(&request, encoding, exchange).await;
        verdict.unwrap_or_else(|| {
            DeliveryVerdict::no_response(&NoResponseError::timeout(&url, self.timeout))
        })
    }
}

impl Destination for OtlpHttpBackend {
    fn address(&self) -> BackendAddress {
        let address = BackendAddress::from_urls(self.urls.iter().flatten().cloned());
        with_account(address, &self.users, &self.headers, self.auth.as_deref())
    }

    fn url(&self, signal: Signal) -> Option<&Uri> {
        self.urls[signal as usize].as_ref().ok()
    }

    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(self.attempt(request))
    }

    fn may_be_loki(&self) -> bool {
        true
    }

    fn uplink(&self) -> Option<&Uplink> {
        Some(&self.uplink)
    }

    fn timeout(&self) -> Option<Duration> {
        Some(self.timeout)
    }

    fn ready(&self) -> Result<(), ComponentError> {
        ready(self.tls.as_ref())
    }
}

impl BodyFormat {
    /// The codec in which the sender should supply bodies: none, if they are converted here anyway.
    fn input_codec(self) -> Codec {
        if self.is_passthrough() {
            self.codec
        } else {
            Codec::Identity
        }
    }

    /// Whether queued bodies are sent unchanged.
    fn is_passthrough(self) -> bool {
        self.encoding == RequestEncoding::Proto && self.level.is_none()
    }

    /// Converts a body to this format.
    async fn convert(self, signal: Signal, frame: OtlpFrame) -> Result<OtlpFrame, DeliveryVerdict> {
        if self.is_passthrough() {
            return Ok(frame);
        }
        let bytes = frame.bytes.len();
        match offload(bytes, move || self.encode(signal, &frame)).await {
            Ok(Ok(frame)) => Ok(frame),
            Ok(Err(message)) => Err(DeliveryVerdict::rejected("unreadable", message)),
            // The process is shutting down; the next run sends the request.
            Err(error) => Err(DeliveryVerdict::retry(
                RetryCause::Busy,
                None,
                error.to_string(),
            )),
        }
    }

    fn encode(self, signal: Signal, frame: &OtlpFrame) -> Result<OtlpFrame, String> {
        let plain = frame.codec.decompress(&frame.bytes, frame.plain_length);
        let plain = plain.map_err(|error| error.to_string())?;
        let message = match self.encoding {
            RequestEncoding::Proto => plain,
            RequestEncoding::Json => {
                let json = match signal.otlp() {
                    Some(signal) => protos::json::from_protobuf(signal, &plain),
                    None => protos::json::profiles_from_protobuf(&plain),
                };
                json.map_err(|error| format!("cannot encode the request as JSON: {error}"))?
                    .into()
            }
        };
        let bytes = match (self.codec, self.level) {
            (codec, None) => codec.compress(&message),
            (codec, Some(level)) => codec.compress_at(&message, level),
        };
        Ok(OtlpFrame {
            codec: self.codec,
            bytes,
            plain_length: message.len() as u64,
        })
    }

    /// Sets the headers that describe the body, overriding configured ones.
    fn describe(self, codec: Codec, headers: &mut HeaderMap) {
        let content_type = match self.encoding {
            RequestEncoding::Proto => "application/x-protobuf",
            RequestEncoding::Json => "application/json",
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

impl HttpClientBlock {
    /// The settings of a client for these URLs, of which there is at least one.
    ///
    /// # Errors
    /// Returns a message that names the invalid argument.
    pub fn settings(
        &self,
        urls: &[&Uri],
        headers: &HeaderMap,
    ) -> Result<client::ClientSettings, ComponentError> {
        let is_encrypted = urls.iter().any(|url| url.scheme_str() == Some("https"));
        let wants_http2 = self.force_attempt_http2 && !headers.contains_key(header::HOST);
        let protocols: &[&str] = if wants_http2 {
            &["h2", "http/1.1"]
        } else {
            &["http/1.1"]
        };

        let proxy = match self.proxy_url.as_str() {
            "" => ProxyConfig::from_environment(),
            url => ProxyConfig::explicit(url).context("client")?,
        };
        // The proxy may use TLS even if no backend does.
        let needs_tls = is_encrypted || self.proxy_url.starts_with("https:");
        let duration = |time: Duration| Some(time).filter(|time| !time.is_zero());
        let buffer = |argument, size: Option<ByteSize>| buffer(argument, size.unwrap_or_default());

        Ok(client::ClientSettings {
            dial: dial::DialSettings {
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
                ..dial::DialSettings::default()
            },
            idle_per_host: self.idle_per_host(urls),
            idle_timeout: duration(self.idle_conn_timeout),
            ping_interval: duration(self.http2_read_idle_timeout),
            ping_timeout: duration(self.http2_ping_timeout).unwrap_or(PING_TIMEOUT),
            cookies: self.cookies.as_ref().is_some_and(|cookies| cookies.enabled),
        })
    }

    /// Divides the limit of idle connections between the hosts.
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

/// The URL of each signal. As in Alloy, an empty or invalid `client.endpoint` is allowed if a
/// signal has its own URL. Unlike in Alloy, the data of the other signals stays queued.
fn signal_urls(arguments: &Arguments) -> Result<[Result<Uri, String>; Signal::ALL.len()], String> {
    let has_own = |signal: &Signal| !signal_url(arguments, *signal).is_empty();
    let may_lack = Signal::ALL.iter().any(has_own);
    let urls = Signal::ALL.map(|signal| build_url(arguments, signal));
    for (signal, url) in Signal::ALL.iter().zip(&urls) {
        if let Err(fault) = url
            && (has_own(signal) || !may_lack)
        {
            return Err(fault.clone());
        }
    }
    Ok(urls)
}

/// The signal's own URL; empty if it has none.
fn signal_url(arguments: &Arguments, signal: Signal) -> &str {
    match signal {
        Signal::Logs => &arguments.logs_endpoint,
        Signal::Metrics => &arguments.metrics_endpoint,
        Signal::Profiles => &arguments.profiles_endpoint,
        Signal::Traces => &arguments.traces_endpoint,
    }
}

/// The name and value of the argument that determines a signal's URL.
fn url_argument(arguments: &Arguments, signal: Signal) -> (String, &str) {
    match signal_url(arguments, signal) {
        "" => ("client.endpoint".to_owned(), &arguments.client.endpoint),
        signal_url => (format!("{signal}_endpoint"), signal_url),
    }
}

/// Builds a signal's URL, without credentials, because it appears in logs.
fn build_url(arguments: &Arguments, signal: Signal) -> Result<Uri, String> {
    let (argument, text) = url_argument(arguments, signal);
    let (mut text, _) = user::split(text);
    if text.is_empty() {
        return Err(format!("set client.endpoint or {signal}_endpoint"));
    }
    if signal_url(arguments, signal).is_empty() {
        let path = signal
            .otlp()
            .map_or(protos::profiles::HTTP_PATH, protos::Signal::http_path);
        text = format!("{}{path}", text.strip_suffix('/').unwrap_or(&text));
    }
    http_client::url(&text).map_err(|error| format!("{argument} {error}"))
}
