//! Receives telemetry from the Grafana Faro Web SDK and responds once it is on disk.
//!
//! Logs, exceptions, measurements and events become log entries. Spans go to `otelcol` components.
//!
//! ```alloy
//! faro.receiver "browsers" {
//!     server {
//!         listen_port          = 12347
//!         cors_allowed_origins = ["https://shop.example"]
//!     }
//!
//!     output {
//!         logs   = [loki.write.default.receiver]
//!         traces = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod payload;
mod source_maps;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use engine::{
    batch::{
        self, Batch, BatchContext, Labels, LokiEntry, LokiPayload, OtlpPayload, Refusal,
        RefusalCause, Signal,
    },
    graph::{self, ComponentContext, ComponentError, Fanout, TenantRole},
    ingest::AcceptedBatch,
    net::{
        ListenAddress,
        cors::CorsPolicy,
        credential::is_right,
        reservation::RequestReservation,
        response::{HttpResponse, only_post, plain, refuse},
    },
};
use http::{HeaderMap, Method, Response, StatusCode, request::Parts};
use http_body_util::Full;
use hyper::body::Incoming;
use otelcol_shared::{ConsumerHandle, logfmt};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use protos::Budget;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use support::{
    ArgumentError,
    blocks::http_server::{HttpRequestHandler, HttpServer},
    bucket::TokenBucket,
    component_metrics::counter,
    json_size::parsed_size,
    push_ingest::PushIngest,
    rate_limited_log::RateLimitedLog,
    receivers::loki::{self, LogsReceiver},
    time::log_time,
};
use syntax::{ByteSize, Secret};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::{
    payload::{FaroEvent, FaroException, FaroLog, FaroMeasurement, FaroPayload, OrderedPairs},
    source_maps::{SourceMapStore, SourceMaps, is_missing},
};
use crate::receiver::otlp;

/// Request headers allowed by CORS.
const HEADERS: [&str; 8] = [
    "authorization",
    "content-encoding",
    "content-type",
    "idempotency-key",
    "traceparent",
    "x-api-key",
    "x-faro-session-id",
    "x-scope-orgid",
];

/// Maximum total size of one request's log lines. Each line repeats the page metadata.
const LINES_BYTES_MAX: usize = 64 << 20;

/// Maximum number of applications with a rate limiter. Idle ones are evicted first.
const APPS_MAX: usize = 10_000;

/// Arguments of `faro.receiver`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Labels to add to log entries. An empty value is replaced by the entry's field of that name,
    /// such as `kind` or `app_name`.
    #[attr(default)]
    extra_log_labels: BTreeMap<String, String>,
    /// Format of the log lines.
    #[attr(default = LogFormat::Logfmt)]
    log_format: LogFormat,
    /// Configures the HTTP server.
    #[block(default)]
    server: ServerBlock,
    /// Configures how source maps are retrieved.
    #[block(default)]
    sourcemaps: SourceMaps,
    /// The components to forward data to.
    #[block]
    output: OutputBlock,
}

/// Format of the log lines.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// `key=value`.
    #[keyword("logfmt", "")]
    Logfmt,
    /// A JSON object.
    #[keyword("json")]
    Json,
}

/// Configures the HTTP server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct ServerBlock {
    /// Required value of the `X-API-Key` header. If empty, no key is required.
    #[attr(default)]
    api_key: Secret,
    /// Origins allowed by CORS. Each may contain one `*` wildcard.
    #[attr(default)]
    cors_allowed_origins: Vec<String>,
    /// Reads the tenant from the `X-Scope-OrgID` header.
    #[attr(default = false)]
    include_metadata: bool,
    /// Address to listen on.
    #[attr(default = "127.0.0.1")]
    listen_address: String,
    /// Port to listen on.
    #[attr(default = 12347)]
    listen_port: u16,
    /// Maximum request size.
    #[attr(default = "5MiB")]
    max_allowed_payload_size: ByteSize,
    /// Configures rate limiting.
    #[block(default)]
    rate_limiting: RateLimiting,
}

/// Configures rate limiting.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct RateLimiting {
    /// Maximum burst of requests.
    #[attr(default = 100.0)]
    burst_size: f64,
    /// Enables rate limiting.
    #[attr(default = true)]
    enabled: bool,
    /// Allowed requests per second.
    #[attr(default = 50.0)]
    rate: f64,
    /// Scope of the rate limit.
    #[attr(default = RateLimitStrategy::Global)]
    strategy: RateLimitStrategy,
}

/// Scope of the rate limit.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum RateLimitStrategy {
    /// One limit for all requests.
    #[keyword("global", "")]
    Global,
    /// A separate limit for each application and environment.
    #[keyword("per_app")]
    PerApp,
}

/// The components to forward data to.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct OutputBlock {
    /// Receivers to forward log entries to.
    #[attr(default)]
    logs: Vec<LogsReceiver>,
    /// Consumers to forward spans to.
    #[attr(default)]
    traces: Vec<ConsumerHandle>,
}

impl ServerBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        let cors = self.cors().map(drop);
        cors.map_err(|error| ArgumentError::new("cors_allowed_origins", error))
    }

    fn cors(&self) -> Result<CorsPolicy, ComponentError> {
        let headers = HEADERS.map(str::to_owned);
        // The SDK honours Retry-After only if CORS exposes the header.
        let exposed = ["retry-after".to_owned()];
        Ok(CorsPolicy::new(
            &self.cors_allowed_origins,
            &headers,
            &exposed,
            0,
        )?)
    }

    fn http(&self) -> HttpServer {
        HttpServer {
            auth: None,
            conn_limit: 0,
            max_connection_age: Duration::ZERO,
            listen_address: self.listen_address.clone(),
            listen_port: self.listen_port,
            server_idle_timeout: Duration::from_secs(120),
            server_read_timeout: Duration::from_secs(30),
            server_write_timeout: Duration::from_secs(30),
            tls: None,
            http2: None,
        }
    }
}

/// The `faro.receiver` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        arguments.server.http().address()?;
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(arguments: &Arguments) -> TenantRole {
        TenantRole::of_receiver(arguments.server.include_metadata)
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        self.arguments.server.http().address().into_iter().collect()
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        for path in self
            .arguments
            .sourcemaps
            .locations()
            .iter()
            .filter_map(is_missing)
        {
            tracing::warn!(path, "source map directory does not exist");
        }
        let http = self.arguments.server.http();
        let service = FaroService::new(&self.arguments, &http, &self.ctx)?;
        http.serve(&self.ctx, service, stop).await
    }
}

/// The request handler.
struct FaroService {
    arguments: Arguments,
    cors: CorsPolicy,
    logs: PushIngest,
    traces: Option<PushIngest>,
    has_logs: bool,
    maps: SourceMapStore,
    limit: Option<Mutex<TokenBucket>>,
    limits: RateLimitedLog,
    apps: Mutex<HashMap<String, TokenBucket>>,
    counters: IngestCounters,
}

struct IngestCounters {
    logs: Counter,
    exceptions: Counter,
    measurements: Counter,
    events: Counter,
}

impl FaroService {
    fn new(
        arguments: &Arguments,
        http: &HttpServer,
        ctx: &ComponentContext,
    ) -> Result<Self, ComponentError> {
        let OutputBlock { logs, traces } = &arguments.output;
        let tenant = otlp::TenantBlock {
            header: "X-Scope-OrgID".to_owned(),
        };
        let tenant = arguments.server.include_metadata.then_some(&tenant);
        let push_ingest = |signal, outputs| PushIngest::new(ctx, signal, http, tenant, outputs);
        let spans = Fanout::new(traces.iter().map(|handle| handle.0.clone())).for_component(ctx);
        let RateLimiting {
            burst_size,
            enabled,
            rate,
            strategy,
        } = arguments.server.rate_limiting;

        Ok(Self {
            cors: arguments.server.cors()?,
            logs: push_ingest(Signal::Logs, loki::fanout(logs).for_component(ctx))?,
            traces: if traces.is_empty() {
                None
            } else {
                Some(push_ingest(Signal::Traces, spans)?)
            },
            has_logs: !logs.is_empty(),
            maps: SourceMapStore::new(&arguments.sourcemaps)?,
            limits: RateLimitedLog::for_component(ctx),
            limit: (enabled && strategy == RateLimitStrategy::Global)
                .then(|| Mutex::new(TokenBucket::new(rate, burst_size))),
            apps: Mutex::default(),
            counters: IngestCounters {
                logs: counter(ctx, "faro_receiver_logs", "Total number of ingested logs"),
                exceptions: counter(
                    ctx,
                    "faro_receiver_exceptions",
                    "Total number of ingested exceptions",
                ),
                measurements: counter(
                    ctx,
                    "faro_receiver_measurements",
                    "Total number of ingested measurements",
                ),
                events: counter(
                    ctx,
                    "faro_receiver_events",
                    "Total number of ingested events",
                ),
            },
            arguments: arguments.clone(),
        })
    }
}

impl HttpRequestHandler for FaroService {
    async fn respond(&self, head: &Parts, body: Incoming) -> Response<Full<Bytes>> {
        self.route(head, body).await
    }

    fn cors(&self) -> CorsPolicy {
        self.cors.clone()
    }
}

impl FaroService {
    async fn route(&self, head: &Parts, body: Incoming) -> HttpResponse {
        match head.uri.path() {
            "/collect" if head.method != Method::POST => only_post(),
            "/collect" => {
                if self
                    .limit
                    .as_ref()
                    .is_some_and(|limit| !limit.lock().take())
                {
                    return self.too_many();
                }
                if !self.is_known(&head.headers) {
                    let text = "API key not provided or incorrect\n";
                    return plain(StatusCode::UNAUTHORIZED, text);
                }
                match self.ingest(head, body).await {
                    Ok(true) => plain(StatusCode::ACCEPTED, "ok"),
                    Ok(false) => self.too_many(),
                    Err(refusal) => refuse(&refusal),
                }
            }
            _ => plain(
                StatusCode::NOT_FOUND,
                "no such path; send data to /collect\n",
            ),
        }
    }

    fn is_known(&self, headers: &HeaderMap) -> bool {
        let sent = headers.get("x-api-key").map(http::HeaderValue::as_bytes);
        is_right(&self.arguments.server.api_key, sent.unwrap_or_default())
    }

    /// Ingests a request. Returns false if its application is rate limited.
    async fn ingest(&self, head: &Parts, body: Incoming) -> Result<bool, Refusal> {
        let mut sender = self.logs.identify(head).await?;
        let tenant = sender.tenant.clone();
        let headers = &head.headers;
        let refused = |refusal| self.logs.refused(&tenant, refusal);

        let bytes_max = match self.arguments.server.max_allowed_payload_size.bytes() {
            0 => u64::MAX,
            bytes => bytes,
        };
        let read = self.logs.read_gzip(&tenant, headers, body, bytes_max).await;
        let (body, mut reservation) = read.map_err(refused)?;
        reservation.reserve(parsed_size(&body)).map_err(refused)?;
        let body = protos::lenient::repair_json(&body);
        if let std::borrow::Cow::Owned(copy) = &body {
            reservation
                .reserve(2 * copy.len() as u64)
                .map_err(refused)?;
        }
        let payload: FaroPayload<'_> = parse_payload(&body).map_err(refused)?;
        if !self.allows(&payload) {
            return Ok(false);
        }

        let (lines, invalid_lines) = self
            .lines(&payload, &mut reservation)
            .await
            .map_err(refused)?;
        let spans = payload.traces.filter(|_| self.traces.is_some());
        let spans = spans.map(|spans| spans_of(spans, &mut reservation));
        let (spans, invalid_spans) = match spans.transpose() {
            Ok(spans) => spans.unwrap_or_default(),
            Err(refusal) if refusal.has_cause(RefusalCause::Malformed) && lines.entries() > 0 => {
                (None, 1)
            }
            Err(refusal) => return Err(refused(refusal)),
        };

        let reservation = reservation.keep();
        let context = BatchContext {
            tenant: tenant.clone(),
            reservation,
            ..BatchContext::default()
        };
        if let (Some(traces), Some(spans)) = (&self.traces, spans) {
            let context = context.clone();
            let payload = batch::Payload::Otlp(spans);
            traces.submit(&sender, Batch { context, payload }).await?;
            sender.continues_request = true;
        }
        let mut accepted = AcceptedBatch::default();
        if lines.entries() > 0 && self.has_logs {
            let payload = batch::Payload::Loki(lines);
            accepted = self
                .logs
                .submit(&sender, Batch { context, payload })
                .await?;
        }

        self.logs.rejected(&tenant, MALFORMED, invalid_lines);
        if let Some(traces) = &self.traces {
            traces.rejected(&tenant, MALFORMED, invalid_spans);
        }

        self.counters.logs.inc_by(payload.logs.len() as u64);
        self.counters
            .exceptions
            .inc_by(payload.exceptions.len() as u64);
        self.counters
            .measurements
            .inc_by(payload.measurements.len() as u64);
        self.counters.events.inc_by(payload.events.len() as u64);
        accepted.within_limits().map(|()| true)
    }

    fn too_many(&self) -> HttpResponse {
        let message =
            "refusing requests above the rate limit; see rate_limiting in the server block";
        self.limits.limit_reached("rate_limiting", message);
        plain(StatusCode::TOO_MANY_REQUESTS, "Too Many Requests\n")
    }

    /// Applies the per-application rate limit, if configured.
    fn allows(&self, payload: &FaroPayload<'_>) -> bool {
        let RateLimiting {
            burst_size,
            enabled,
            rate,
            strategy,
        } = self.arguments.server.rate_limiting;
        if !enabled || strategy == RateLimitStrategy::Global {
            return true;
        }
        let app = &payload.meta.app;
        let key = format!("{}:{}", app.name, app.environment);
        let mut apps = self.apps.lock();
        if apps.len() >= APPS_MAX && !apps.contains_key(&key) {
            apps.retain(|_, bucket| !bucket.is_full());
            if apps.len() >= APPS_MAX {
                return false;
            }
        }
        let bucket = apps
            .entry(key)
            .or_insert_with(|| TokenBucket::new(rate, burst_size));
        bucket.take()
    }

    /// Converts a request to log lines, and charges them to `reservation`. Also returns the number of
    /// invalid items.
    async fn lines(
        &self,
        payload: &FaroPayload<'_>,
        reservation: &mut RequestReservation,
    ) -> Result<(LokiPayload, u64), Refusal> {
        let meta = payload.meta.pairs();
        let since = Instant::now();
        let mut lines = LabeledLines::new(&self.arguments, &meta, reservation);

        for item in &payload.logs {
            if let Some(log) = lines.parse::<FaroLog>(item) {
                lines.add(log.pairs())?;
            }
        }
        for item in &payload.exceptions {
            let Some(mut exception) = lines.parse::<FaroException>(item) else {
                continue;
            };
            if let Some(trace) = &mut exception.stacktrace {
                let release = &payload.meta.app.release;
                self.maps.map(&mut trace.frames, release, since).await;
            }
            lines.add(exception.pairs())?;
        }
        for item in &payload.measurements {
            if let Some(measurement) = lines.parse::<FaroMeasurement>(item) {
                lines.add(measurement.pairs())?;
            }
        }
        for item in &payload.events {
            if let Some(event) = lines.parse::<FaroEvent>(item) {
                lines.add(event.pairs())?;
            }
        }

        match lines.first_error {
            Some(error) if lines.entries.is_empty() && payload.traces.is_none() => Err(error),
            _ => Ok((LokiPayload::gather(lines.entries), lines.invalid)),
        }
    }
}

/// The ledger reason for data that cannot be parsed.
const MALFORMED: &str = "malformed";

fn malformed_refusal(error: &serde_json::Error) -> Refusal {
    Refusal::malformed(error.to_string())
}

fn parse_payload(body: &str) -> Result<FaroPayload<'_>, Refusal> {
    serde_json::from_str(body).map_err(|error| malformed_refusal(&error))
}

fn item_of<T: DeserializeOwned>(item: &RawValue) -> Result<T, Refusal> {
    let read = payload::without_nulls(&mut serde_json::Deserializer::from_str(item.get()));
    read.map_err(|error| malformed_refusal(&error))
}

/// Returns the valid spans of a request, if there are any, and the number of invalid ones.
fn spans_of(
    traces: &RawValue,
    reservation: &mut RequestReservation,
) -> Result<(Option<OtlpPayload>, u64), Refusal> {
    let signal = protos::Signal::Traces;
    let budget = Budget::default();
    let invalid = |why: String| Refusal::malformed(why);
    let json = traces.get().as_bytes();
    let protos::Translated { body, dropped, .. } = reservation.translate(json.len(), |budget| {
        Ok(protos::json::translate(signal, json, budget)?)
    })?;
    let accepted = protos::accept(signal, &body, &budget);
    let accepted = accepted.map_err(|error| invalid(error.to_string()))?;
    let items = accepted.counts.items;
    let body = accepted.body.unwrap_or(body);
    let spans = (items > 0).then(|| OtlpPayload::plain(signal, items, body.into()));
    Ok((spans, dropped + accepted.rejected))
}

/// Lines with their labels.
struct LabeledLines<'a> {
    arguments: &'a Arguments,
    meta: &'a OrderedPairs,
    reservation: &'a mut RequestReservation,
    entries: Vec<(Arc<Labels>, LokiEntry)>,
    bytes: usize,
    invalid: u64,
    first_error: Option<Refusal>,
}

impl<'a> LabeledLines<'a> {
    fn new(
        arguments: &'a Arguments,
        meta: &'a OrderedPairs,
        reservation: &'a mut RequestReservation,
    ) -> Self {
        Self {
            arguments,
            meta,
            reservation,
            entries: Vec::new(),
            bytes: 0,
            invalid: 0,
            first_error: None,
        }
    }

    /// Parses an item, or counts it as invalid.
    fn parse<T: DeserializeOwned>(&mut self, item: &RawValue) -> Option<T> {
        match item_of(item) {
            Ok(item) => Some(item),
            Err(error) => {
                self.invalid += 1;
                self.first_error.get_or_insert(error);
                None
            }
        }
    }

    fn add(&mut self, mut pairs: OrderedPairs) -> Result<(), Refusal> {
        pairs.add(self.meta);
        let line = match self.arguments.log_format {
            LogFormat::Json => pairs.json(),
            LogFormat::Logfmt => {
                let texts: Vec<(&str, String)> = pairs.string_pairs().collect();
                logfmt::line(texts.iter().map(|(name, text)| (*name, text.as_str())))
            }
        };

        self.bytes += line.len();
        if self.bytes > LINES_BYTES_MAX {
            let why = format!("the request's log lines would exceed {LINES_BYTES_MAX} bytes");
            return Err(Refusal::invalid("too_large", why));
        }

        let labels = self
            .arguments
            .extra_log_labels
            .iter()
            .filter_map(|(name, value)| {
                let value = if value.is_empty() {
                    pairs.get(name)?
                } else {
                    value.clone()
                };
                Some((name.clone(), value))
            });

        let entry = LokiEntry {
            timestamp_nanoseconds: log_time(),
            line,
            metadata: Vec::new(),
        };
        let labels: Labels = labels.collect();
        // Grouping by stream copies the labels, and the next component encodes the entry.
        let bytes = 2 * (labels.memory_size() + entry.memory_size());
        self.reservation.reserve(bytes as u64)?;
        self.entries.push((Arc::new(labels), entry));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
