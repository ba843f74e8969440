//! Model backends with the rules of Mimir, Prometheus, Loki, Tempo and Pyroscope on order, age,
//! duplicates and limits.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Range,
    time::Duration,
};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use parking_lot::{Mutex, MutexGuard};
use protos::{
    Span, loki,
    otlp::{
        ExportLogsServiceRequest, ExportTraceServiceRequest, Message,
        common::v1::{AnyValue, KeyValue, any_value},
        logs::v1 as logs,
        resource::v1::Resource,
        trace::v1 as trace,
    },
    prometheus::{self, LabelSet, SeriesWriter},
    pyroscope,
    response::PartialSuccess,
};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    clock,
    loki::{BULKY_BYTES, BULKY_SERIES, IngesterState},
    response::{ModelResponse, NO_QUORUM, PROXY_PAGE, UNKNOWN_ERROR},
};
use crate::{
    batch::{Signal, otlp_series},
    delivery::{DeliveryVerdict, Destination, ExportRequest, PayloadFamily, SendFuture},
};

const MIMIR_RATE_LIMIT: &str = "the request has been rejected because the tenant exceeded the \
                                ingestion rate limit (err-mimir-tenant-max-ingestion-rate)";
const DELTAS: &str = "invalid temporality and type combination for metric \"load\"";
const INVALID_SCALE: &str =
    "cannot convert exponential to native histogram. Scale must be >= -4, was -5";
const EMPTY_PROFILE: &str =
    "push series with index 0 and id x failed: invalid_argument: empty profile";
const PROFILE_SERIES_LIMIT: &str = "push series with index 0 and id x failed: resource_exhausted: \
                                    Maximum active series limit exceeded (9/9)";

/// How far a sample may be behind the newest one of its tenant, in milliseconds.
pub(super) const AGE_MAX: i64 = 3_600_000;

/// The series of the elected and the standby replica of an HA pair.
pub(super) const HA_REPLICAS: [Range<u32>; 2] = [400_000..400_002, 400_002..400_004];

/// The series whose remote write samples are native histograms.
pub(super) const HISTOGRAM_SERIES: Range<u32> = 900_000..901_000;

/// The tag of a native histogram's sum, which holds the ID.
const SUM_TAG: u8 = 0x19;

/// A sample, line, span or profile. Its ID is unique and is the only thing that a backend decodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct SimulatedItem {
    pub(super) id: u32,
    pub(super) tenant: usize,
    pub(super) series: u32,
    pub(super) time: i64,
    pub(super) is_poison: bool,
}

impl SimulatedItem {
    /// The text that makes a line bulky.
    fn padding(&self) -> String {
        " ".repeat(BULKY_BYTES * usize::from(BULKY_SERIES.contains(&self.series)))
    }

    fn ha_labels(&self) -> Vec<(&'static str, &'static str)> {
        let replica = HA_REPLICAS
            .iter()
            .position(|series| series.contains(&self.series));
        replica.map_or_else(Vec::new, |index| {
            vec![("__replica__", ["a", "b"][index]), ("cluster", "c")]
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BackendProtocol {
    RemoteWrite,
    RemoteWrite2,
    OtlpMetrics,
    Loki,
    OtlpLogs,
    OtlpTraces,
    Pyroscope,
}

/// How a backend fails a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureMode {
    ConnectionRefused,
    ConnectionReset,
    Status(u16),
    /// One request in three gets this status.
    Flaky(u16),
    /// One in this many requests gets 503.
    Rare(usize),
    /// 503 with `Retry-After`.
    RetryAfter,
    /// A proxy's error page with status 400.
    ProxyPage,
    /// Prometheus's 500 for delta temporality.
    Deltas,
    /// The 500 of Prometheus 2 for a native histogram.
    HistogramsDisabled,
    /// Another permanent error with status 500: Prometheus's for a histogram, or Pyroscope's for an
    /// empty profile.
    KnownError,
    /// Requests with any of a quarter of the series get 500.
    ShardDown,
    /// Requests that pass validation get 500.
    StorageDown,
    /// The per-stream rate limit of Loki.
    StreamThrottled,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct BackendBehaviour {
    /// Whether an out-of-order sample fails the whole request, as in Prometheus before remote write
    /// 2.0. Mimir stores the other samples.
    pub(super) rolls_back: bool,
    /// Whether Mimir reports rejected OTLP data points with status 200 and their number.
    pub(super) has_partial_success: bool,
    pub(super) on_poison: FailureMode,
    /// The share of responses that are lost after the request was stored.
    pub(super) lost_responses: f64,
    pub(super) latency: Duration,
    /// A request with more items gets 413.
    pub(super) items_max: Option<usize>,
    /// The first series that is rejected: by the series limit of Mimir or Pyroscope, the stream limit
    /// of Loki or the ID check of Tempo. Prometheus has no such limit.
    pub(super) series_max: Option<u32>,
    /// Items per second, and the burst.
    pub(super) rate_limit: Option<(f64, f64)>,
}

pub(super) struct ModelBackend {
    pub(super) protocol: BackendProtocol,
    pub(super) behaviour: BackendBehaviour,
    seed: u64,
    state: Mutex<BackendState>,
}

pub(super) struct BackendState {
    /// Every item that was generated, by ID.
    pub(super) items: Vec<SimulatedItem>,
    pub(super) outage: Option<FailureMode>,
    /// The newest timestamp of each tenant's series.
    pub(super) newest: HashMap<(usize, u32), i64>,
    /// The newest timestamp of each tenant, which determines its age cutoff.
    pub(super) heads: HashMap<usize, i64>,
    /// The current value of [`BackendBehaviour::series_max`].
    pub(super) series_max: Option<u32>,
    /// When each item was first stored.
    pub(super) stored: BTreeMap<u32, Instant>,
    /// Items that met an outage with a permanent status, that another writer overtook, or that were
    /// too old when they were generated.
    pub(super) rejected_by_timing: BTreeSet<u32>,
    /// The seconds that a rate-limited request must wait, in place of the backend's default.
    pub(super) rate_limit_delay: Option<u64>,
    /// As in Pyroscope 2, requests wait for the end of a segment of this length, counted from this time.
    pub(super) segments: Option<(Duration, Instant)>,
    pub(super) ingester: IngesterState,
    /// The used part of the rate limit's burst, and when it was computed.
    burst_used: (f64, Instant),
    /// Whether a request has failed with an error that is not known to be permanent.
    pub(super) has_failed: bool,
    /// The number of requests, apart from those during a shutdown.
    pub(super) received: usize,
    /// The time, items and result of every request from Corten.
    pub(super) requests: Vec<(Instant, Vec<u32>, DeliveryVerdict)>,
}

impl BackendProtocol {
    /// The protocols whose backends have models of their limits and errors.
    pub(super) const ALL: [Self; 6] = [
        Self::RemoteWrite,
        Self::RemoteWrite2,
        Self::OtlpMetrics,
        Self::Loki,
        Self::OtlpTraces,
        Self::Pyroscope,
    ];

    pub(super) fn family(self) -> PayloadFamily {
        match self {
            Self::RemoteWrite | Self::RemoteWrite2 => PayloadFamily::Prometheus,
            Self::Loki => PayloadFamily::Loki,
            Self::OtlpMetrics | Self::OtlpLogs | Self::OtlpTraces => PayloadFamily::Otlp,
            Self::Pyroscope => PayloadFamily::Pyroscope,
        }
    }

    pub(super) fn signal(self) -> Signal {
        match self {
            Self::RemoteWrite | Self::RemoteWrite2 | Self::OtlpMetrics => Signal::Metrics,
            Self::Loki | Self::OtlpLogs => Signal::Logs,
            Self::OtlpTraces => Signal::Traces,
            Self::Pyroscope => Signal::Profiles,
        }
    }

    pub(super) fn has_series(self) -> bool {
        self.signal() == Signal::Metrics
    }

    /// The series, stream or resource of an item. Ten series of spans or OTLP logs share a resource.
    pub(super) fn origin(self, item: &SimulatedItem) -> (usize, u32) {
        match self {
            Self::OtlpLogs | Self::OtlpTraces => (item.tenant, item.series / 10),
            _ => (item.tenant, item.series),
        }
    }

    fn resource(self, item: &SimulatedItem) -> Resource {
        let name = any_value::Value::StringValue(self.origin(item).1.to_string());
        let mut attribute = KeyValue::default();
        "service.name".clone_into(&mut attribute.key);
        attribute.value = Some(AnyValue { value: Some(name) });
        Resource {
            attributes: vec![attribute],
            ..Default::default()
        }
    }

    pub(super) fn encode(self, items: &[SimulatedItem]) -> Bytes {
        match self {
            Self::RemoteWrite | Self::RemoteWrite2 => {
                let mut writer = SeriesWriter::new();
                for item in items {
                    let mut labels = LabelSet::new();
                    let mut encoded = Vec::new();
                    labels.push("__name__", &format!("s{}", item.series));
                    for (name, value) in item.ha_labels() {
                        labels.push(name, value);
                    }
                    labels.encode(&mut encoded).unwrap();
                    let value = f64::from(item.id);
                    if HISTOGRAM_SERIES.contains(&item.series) {
                        let sum = [&[SUM_TAG][..], &value.to_le_bytes()].concat();
                        let series = writer.begin(&encoded);
                        series.histogram(&sum, item.time, None).finish();
                    } else {
                        writer.sample(&encoded, value, item.time, None);
                    }
                }
                writer.take().0.into()
            }
            Self::OtlpMetrics => {
                let point = |item: &SimulatedItem| {
                    let series = item.series.to_string();
                    let time = item.time as u64 * 1_000_000;
                    otlp_series::tests::gauge(
                        &item.ha_labels(),
                        &[("s", &series)],
                        time,
                        f64::from(item.id),
                    )
                };
                items.iter().flat_map(point).collect::<Vec<u8>>().into()
            }
            Self::Loki => {
                let mut writer = loki::Writer::default();
                for item in items {
                    writer.entry(
                        item.time * 1_000_000,
                        &format!("{}{}", item.id, item.padding()),
                        std::iter::empty(),
                    );
                    writer.end_stream(&format!("{{job=\"{}\"}}", item.series));
                }
                writer.finish().0.into()
            }
            Self::OtlpLogs => {
                let resource = |item: &SimulatedItem| logs::ResourceLogs {
                    resource: Some(self.resource(item)),
                    scope_logs: vec![logs::ScopeLogs {
                        log_records: vec![logs::LogRecord {
                            time_unix_nano: item.time as u64 * 1_000_000,
                            flags: item.id,
                            severity_text: item.padding(),
                            ..Default::default()
                        }],
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                let resource_logs = items.iter().map(resource).collect();
                ExportLogsServiceRequest { resource_logs }
                    .encode_to_vec()
                    .into()
            }
            Self::OtlpTraces => {
                let span = |item: &SimulatedItem| trace::Span {
                    trace_id: vec![1; 16],
                    span_id: u64::from(item.id).to_le_bytes().to_vec(),
                    ..Default::default()
                };
                let resource = |items: &[SimulatedItem]| trace::ResourceSpans {
                    resource: Some(self.resource(&items[0])),
                    scope_spans: vec![trace::ScopeSpans {
                        spans: items.iter().map(span).collect(),
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                let resources = items.chunk_by(|one, other| self.origin(one) == self.origin(other));
                let resource_spans = resources.map(resource).collect();
                ExportTraceServiceRequest { resource_spans }
                    .encode_to_vec()
                    .into()
            }
            Self::Pyroscope => {
                let push = |item: &SimulatedItem| {
                    let series = item.series.to_string();
                    let profile = pyroscope::Profile {
                        id: "",
                        bytes: &item.id.to_le_bytes(),
                    };
                    let service = (item.series / 10).to_string();
                    let labels = [("pod", &*series), ("service_name", &*service)];
                    pyroscope::write(labels.into_iter(), &profile)
                };
                items.iter().flat_map(push).collect::<Vec<u8>>().into()
            }
        }
    }

    /// The IDs of the items in a request.
    pub(super) fn decode(self, body: &Bytes) -> Vec<u32> {
        match self {
            Self::RemoteWrite | Self::RemoteWrite2 => {
                let values = prometheus::series(body).flat_map(|series| {
                    let sums = series.histograms().map(|histogram| {
                        f64::from_le_bytes(histogram.encoded()[1..9].try_into().unwrap())
                    });
                    series.samples().map(|sample| sample.value).chain(sums)
                });
                values.map(|value| value as u32).collect()
            }
            Self::OtlpMetrics => otlp_series::points(body)
                .map(|(_, point)| point.number().unwrap() as u32)
                .collect(),
            Self::Loki => loki::streams(body)
                .flat_map(|stream| stream.entries())
                .map(|entry| entry.line().split(|byte| *byte == b' ').next().unwrap())
                .map(|id| std::str::from_utf8(id).unwrap().parse().unwrap())
                .collect(),
            Self::OtlpLogs => protos::resources(body)
                .flat_map(|resource| resource.scopes())
                .flat_map(|scope| scope.entries())
                .map(|record| logs::LogRecord::decode(record).unwrap().flags)
                .collect(),
            Self::OtlpTraces => protos::resources(body)
                .flat_map(|resource| resource.scopes())
                .flat_map(|scope| scope.entries())
                .map(|span| {
                    u64::from_le_bytes(Span::new(span).span_id().try_into().unwrap()) as u32
                })
                .collect(),
            Self::Pyroscope => pyroscope::series(body)
                .flat_map(pyroscope::Series::profiles)
                .map(|profile| u32::from_le_bytes(profile.bytes.try_into().unwrap()))
                .collect(),
        }
    }
}

impl ModelBackend {
    pub(super) fn new(protocol: BackendProtocol, behaviour: BackendBehaviour, seed: u64) -> Self {
        let state = BackendState {
            items: Vec::new(),
            outage: None,
            newest: HashMap::new(),
            heads: HashMap::new(),
            series_max: behaviour.series_max,
            stored: BTreeMap::new(),
            rejected_by_timing: BTreeSet::new(),
            rate_limit_delay: None,
            segments: None,
            ingester: IngesterState::default(),
            burst_used: (0.0, Instant::now()),
            has_failed: false,
            received: 0,
            requests: Vec::new(),
        };
        Self {
            protocol,
            behaviour,
            seed,
            state: Mutex::new(state),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, BackendState> {
        self.state.lock()
    }

    /// A backend with the same rules and no data.
    pub(super) fn empty_copy(&self) -> Self {
        Self::new(self.protocol, self.behaviour, self.seed)
    }

    /// Registers items that a client has generated.
    pub(super) fn add_items(&self, items: &[SimulatedItem]) {
        let mut state = self.state();
        state.items.extend(items);
        for item in items {
            if self.is_expired(&state, item) {
                state.rejected_by_timing.insert(item.id);
            }
        }
    }

    /// Ends the outage, and accepts the poison items from now on.
    pub(super) fn repair(&self) {
        let mut state = self.state();
        state.outage = None;
        for item in &mut state.items {
            item.is_poison = false;
        }
    }

    /// The response of a failure.
    pub(super) fn failure(&self, failure: FailureMode) -> ModelResponse {
        match failure {
            FailureMode::ConnectionRefused => ModelResponse::ConnectionRefused,
            FailureMode::ConnectionReset => ModelResponse::ConnectionReset,
            FailureMode::Status(status) | FailureMode::Flaky(status) => {
                ModelResponse::new(status, UNKNOWN_ERROR)
            }
            FailureMode::Rare(_) => ModelResponse::new(503, UNKNOWN_ERROR),
            FailureMode::RetryAfter => {
                ModelResponse::new(503, UNKNOWN_ERROR).with_header(RETRY_AFTER, 5)
            }
            FailureMode::ProxyPage => {
                ModelResponse::new(400, PROXY_PAGE).with_header(CONTENT_TYPE, "text/html")
            }
            FailureMode::Deltas => ModelResponse::new(500, DELTAS),
            FailureMode::HistogramsDisabled => {
                ModelResponse::new(500, "native histograms are disabled")
            }
            FailureMode::KnownError if self.protocol.has_series() => {
                ModelResponse::new(500, INVALID_SCALE)
            }
            FailureMode::KnownError => ModelResponse::new(500, EMPTY_PROFILE),
            FailureMode::StorageDown => ModelResponse::new(500, UNKNOWN_ERROR),
            FailureMode::ShardDown => self.retryable(500, NO_QUORUM),
            FailureMode::StreamThrottled => {
                ModelResponse::new(429, "Per stream rate limit exceeded")
            }
        }
    }

    /// An error to which Mimir adds `Retry-After`.
    fn retryable(&self, status: u16, message: &'static str) -> ModelResponse {
        let response = ModelResponse::new(status, message);
        if self.protocol.has_series() && !self.behaviour.rolls_back {
            response.with_header(RETRY_AFTER, 2)
        } else {
            response
        }
    }

    /// Charges a request to the rate limit, and returns the response if it exceeds that.
    fn limit_rate(&self, state: &mut BackendState, items: usize) -> Option<ModelResponse> {
        let (rate, burst) = self.behaviour.rate_limit?;
        let (used, since) = state.burst_used;
        let used = (used - rate * since.elapsed().as_secs_f64()).max(0.0) + items as f64;
        if used <= burst {
            state.burst_used = (used, Instant::now());
            return None;
        }

        let message = match self.protocol.signal() {
            _ if items as f64 > burst => {
                return Some(ModelResponse::new(413, "request body too large"));
            }
            Signal::Metrics => MIMIR_RATE_LIMIT,
            Signal::Logs => "ingestion rate limit exceeded for user a (limit: 4194304 bytes/sec)",
            Signal::Traces => "RATE_LIMITED: ingestion rate limit exceeded while adding 42 bytes",
            Signal::Profiles => "resource_exhausted: push rate limit (4.0 MiB) exceeded",
        };
        state.has_failed = true;
        Some(match state.rate_limit_delay {
            Some(seconds) => ModelResponse::new(429, message).with_header(RETRY_AFTER, seconds),
            None => self.retryable(429, message),
        })
    }

    fn is_expired(&self, state: &BackendState, item: &SimulatedItem) -> bool {
        let head = state.heads.get(&item.tenant);
        self.protocol.has_series() && head.is_some_and(|head| item.time < head - AGE_MAX)
    }

    /// The status and message with which a limit on series rejects this item, if one does.
    pub(super) fn limit(
        &self,
        state: &BackendState,
        item: &SimulatedItem,
    ) -> Option<(u16, &'static str)> {
        match self.protocol {
            _ if item.series < state.series_max? => None,
            BackendProtocol::OtlpTraces => Some((400, "trace ids must be 128 bit")),
            BackendProtocol::Loki | BackendProtocol::OtlpLogs => {
                Some((429, "Maximum active stream limit exceeded"))
            }
            BackendProtocol::Pyroscope => Some((429, PROFILE_SERIES_LIMIT)),
            _ if self.behaviour.rolls_back || HA_REPLICAS[1].contains(&item.series) => None,
            _ if HISTOGRAM_SERIES.contains(&item.series) => Some((
                400,
                "too many buckets (err-mimir-max-native-histogram-buckets)",
            )),
            _ => Some((400, "limit exceeded (err-mimir-max-series-per-user)")),
        }
    }

    /// Processes a request after a varying delay, so that concurrent requests overtake each other.
    /// `convert` runs at that time, even if the sender is killed before the response arrives.
    pub(super) async fn exchange<T>(
        &self,
        ids: &[u32],
        convert: impl FnOnce(ModelResponse) -> T,
    ) -> T {
        let latency = self.behaviour.latency;
        let delay = latency.mul_f64(clock::random((self.seed, "delay", ids)));
        sleep(delay).await;
        let response = self.receive(ids);
        let segments = self.state().segments;
        let segments = segments.filter(|_| matches!(response, ModelResponse::Http(200, ..)));
        let response = convert(response);
        if let Some((length, start)) = segments {
            let number = start.elapsed().div_duration_f64(length) as u32;
            sleep_until(start + (number + 1) * length).await;
        }
        sleep(latency - delay).await;
        response
    }

    fn receive(&self, ids: &[u32]) -> ModelResponse {
        let mut state = self.state();
        state.received += 1;
        let items: Vec<SimulatedItem> = ids.iter().map(|id| state.items[*id as usize]).collect();
        if state.outage == Some(FailureMode::Status(400)) {
            state.rejected_by_timing.extend(ids);
        }

        let has_poison = items.iter().any(|item| item.is_poison);
        let outage = state.outage.filter(|outage| match outage {
            FailureMode::StorageDown => !has_poison,
            FailureMode::ShardDown => items.iter().any(|item| item.series % 4 == 0),
            FailureMode::Flaky(_) => clock::random((self.seed, "flaky", ids)) < 1.0 / 3.0,
            FailureMode::Rare(one_in) => state.received.is_multiple_of(*one_in),
            _ => true,
        });
        if let Some(failure) = outage.or(has_poison.then_some(self.behaviour.on_poison)) {
            state.has_failed |= !matches!(failure, FailureMode::Deltas | FailureMode::KnownError);
            return self.failure(failure);
        }
        if let Some(response) = self.limit_rate(&mut state, items.len()) {
            return response;
        }
        if self
            .behaviour
            .items_max
            .is_some_and(|max| items.len() > max)
        {
            return ModelResponse::new(413, "request body too large");
        }
        // Mimir discards a request that starts with the standby. That replica's own samples count as
        // stored, because the elected one has the same.
        let is_standby = |item: &&SimulatedItem| HA_REPLICAS[1].contains(&item.series);
        if !self.behaviour.rolls_back && items.first().as_ref().is_some_and(is_standby) {
            for item in items.iter().filter(is_standby) {
                state.stored.entry(item.id).or_insert_with(Instant::now);
            }
            return self.with_written(ModelResponse::new(202, ""), items.len());
        }

        let is_lost = clock::random((self.seed, "loss", ids)) < self.behaviour.lost_responses;
        state.has_failed |= is_lost;
        if self.protocol.signal() == Signal::Logs {
            return self.push_streams(&mut state, &items, is_lost);
        }
        let errors = self.store(&mut state, &items);
        if is_lost {
            return ModelResponse::ConnectionReset;
        }

        // Only the first error is reported.
        let (status, message) = errors.first().copied().unwrap_or((200, ""));
        state.has_failed |= status == 429;
        if self.protocol == BackendProtocol::OtlpMetrics
            && self.behaviour.has_partial_success
            && !self.behaviour.rolls_back
        {
            let partial = PartialSuccess {
                rejected: errors.len() as i64,
                message: message.to_owned(),
            };
            return ModelResponse::new(200, partial.encode())
                .with_header(CONTENT_TYPE, "application/x-protobuf");
        }
        self.with_written(
            ModelResponse::new(status, message),
            items.len() - errors.len(),
        )
    }

    /// Stores the valid items unless the request is rolled back, and returns the others' errors.
    pub(super) fn store(
        &self,
        state: &mut BackendState,
        items: &[SimulatedItem],
    ) -> Vec<(u16, &'static str)> {
        let is_prometheus = self.protocol.has_series() && self.behaviour.rolls_back;
        let rolls_back = match self.protocol {
            BackendProtocol::OtlpTraces => true,
            BackendProtocol::RemoteWrite2 => false,
            _ => is_prometheus,
        };
        // How far an item may be behind its series. A repeat of the newest one is always accepted.
        let (window, out_of_order) = match self.protocol {
            BackendProtocol::OtlpTraces | BackendProtocol::Pyroscope => (i64::MAX, ""),
            BackendProtocol::Loki | BackendProtocol::OtlpLogs => {
                (3_600_000, "entry too far behind")
            }
            _ if is_prometheus => (0, "out of order sample"),
            _ => (0, "rejected (err-mimir-sample-out-of-order)"),
        };
        let too_old = if is_prometheus {
            "out of bounds"
        } else {
            "rejected (err-mimir-sample-timestamp-too-old)"
        };

        let mut newest = HashMap::new();
        let mut valid = Vec::new();
        let mut errors = Vec::new();
        for item in items {
            let series = (item.tenant, item.series);
            let stored = state.newest.get(&series).copied().unwrap_or(item.time);
            let newest = newest.entry(series).or_insert(stored);
            if self.is_expired(state, item) {
                errors.push((400, too_old));
            } else if let Some(error) = self.limit(state, item) {
                errors.push(error);
            } else if *newest - item.time <= window {
                *newest = item.time.max(*newest);
                valid.push(item);
            } else if !is_prometheus || item.time < stored {
                // Prometheus silently discards samples that are out of order within the request.
                errors.push((400, out_of_order));
            }
        }

        if errors.is_empty() || !rolls_back {
            for item in valid {
                let series = (item.tenant, item.series);
                state.newest.insert(series, newest[&series]);
                let head = state.heads.entry(item.tenant).or_insert(item.time);
                *head = item.time.max(*head);
                state.stored.entry(item.id).or_insert_with(Instant::now);
            }
        }
        errors
    }

    /// Adds the header with which remote write 2.0 counts the stored samples.
    fn with_written(&self, response: ModelResponse, samples: usize) -> ModelResponse {
        if self.protocol == BackendProtocol::RemoteWrite2 {
            response.with_header("x-prometheus-remote-write-samples-written", samples)
        } else {
            response
        }
    }
}

impl Destination for ModelBackend {
    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(async move {
            let frame = request.frame;
            let plain = frame.codec.decompress(&frame.bytes, frame.plain_length);
            let ids = self.protocol.decode(&plain.unwrap());
            assert_eq!(ids.len() as u64, request.items);

            let classify = |response: ModelResponse| {
                let verdict = response.into_verdict(self.protocol, request.items);
                let logged = (Instant::now(), ids.clone(), verdict.clone());
                self.state().requests.push(logged);
                verdict
            };
            self.exchange(&ids, classify).await
        })
    }
}
