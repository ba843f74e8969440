//! Model backends with the rules of Mimir, Prometheus, Loki and Tempo on order, duplicates and
//! limits.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Range,
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use parking_lot::{Mutex, MutexGuard};
use protos::{
    Signal, Span, loki,
    otlp::{ExportTraceServiceRequest, Message, trace::v1 as trace},
    prometheus::{self, LabelSet, SeriesWriter, Version},
};
use tokio::time::Instant;

use super::clock;
use crate::batch::otlp_series;
use crate::delivery::{
    DeliveryVerdict, Destination, ExportRequest, PayloadFamily, SendFuture,
    classify::{
        self,
        remote_write::{ResponseClass, WriteResponse},
    },
};

const MIMIR_RATE_LIMIT: &str = "the request has been rejected because the tenant exceeded the \
                                ingestion rate limit (err-mimir-tenant-max-ingestion-rate)";
const NO_QUORUM: &str = "at least 2 live replicas required, could only find 1";

/// The series of the elected and the standby replica of an HA pair.
pub(super) const HA_REPLICAS: [Range<u32>; 2] = [400_000..400_002, 400_002..400_004];

/// A sample, line or span. Its ID is unique and is the only thing that a backend decodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct SimulatedItem {
    pub(super) id: u32,
    pub(super) tenant: usize,
    pub(super) series: u32,
    pub(super) time: i64,
    pub(super) is_poison: bool,
}

impl SimulatedItem {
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
    OtlpMetrics,
    Loki,
    OtlpTraces,
}

/// How a backend fails a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureMode {
    ConnectionRefused,
    ConnectionReset,
    Status(u16),
    /// Requests with any of a quarter of the series get 500.
    ShardDown,
    /// The per-stream rate limit of Loki.
    StreamThrottled,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct BackendBehaviour {
    /// Whether an out-of-order sample fails the whole request, as in Prometheus. Mimir stores the
    /// other samples.
    pub(super) rolls_back: bool,
    pub(super) on_poison: FailureMode,
    /// The share of responses that are lost after the request was stored.
    pub(super) lost_responses: f64,
    pub(super) latency: Duration,
    /// A request with more items gets 413.
    pub(super) items_max: Option<usize>,
    /// The first series that is rejected permanently: by the series limit of Mimir, the stream limit
    /// of Loki or the ID check of Tempo. Prometheus has no such limit.
    pub(super) series_max: Option<u32>,
    /// Samples with an earlier timestamp are too old.
    pub(super) expired_before: i64,
    /// Items per second, and the burst.
    pub(super) rate_limit: Option<(f64, f64)>,
}

pub(super) struct ModelBackend {
    protocol: BackendProtocol,
    behaviour: BackendBehaviour,
    seed: u64,
    state: Mutex<BackendState>,
}

pub(super) struct BackendState {
    /// Every item that was generated, by ID.
    pub(super) items: Vec<SimulatedItem>,
    pub(super) outage: Option<FailureMode>,
    /// The newest timestamp of each tenant's series.
    pub(super) newest: HashMap<(usize, u32), i64>,
    /// When each item was first stored.
    pub(super) stored: BTreeMap<u32, Instant>,
    /// Items that met an outage with a permanent status, or that another writer overtook.
    pub(super) rejected_by_timing: BTreeSet<u32>,
    /// The used part of the rate limit's burst, and when it was computed.
    burst_used: (f64, Instant),
    /// The time, items and result of every request.
    pub(super) requests: Vec<(Instant, Vec<u32>, DeliveryVerdict)>,
}

impl BackendProtocol {
    pub(super) const ALL: [Self; 4] = [
        Self::RemoteWrite,
        Self::OtlpMetrics,
        Self::Loki,
        Self::OtlpTraces,
    ];

    pub(super) fn family(self) -> PayloadFamily {
        match self {
            Self::RemoteWrite => PayloadFamily::Prometheus,
            Self::Loki => PayloadFamily::Loki,
            Self::OtlpMetrics | Self::OtlpTraces => PayloadFamily::Otlp,
        }
    }

    pub(super) fn signal(self) -> Signal {
        match self {
            Self::RemoteWrite | Self::OtlpMetrics => Signal::Metrics,
            Self::Loki => Signal::Logs,
            Self::OtlpTraces => Signal::Traces,
        }
    }

    pub(super) fn encode(self, items: &[SimulatedItem]) -> Bytes {
        match self {
            Self::RemoteWrite => {
                let mut writer = SeriesWriter::new();
                for item in items {
                    let mut labels = LabelSet::new();
                    let mut encoded = Vec::new();
                    labels.push("__name__", &format!("s{}", item.series));
                    for (name, value) in item.ha_labels() {
                        labels.push(name, value);
                    }
                    labels.encode(&mut encoded).unwrap();
                    writer.sample(&encoded, f64::from(item.id), item.time, None);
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
                        &item.id.to_string(),
                        std::iter::empty(),
                    );
                    writer.end_stream(&format!("{{job=\"{}\"}}", item.series));
                }
                writer.finish().0.into()
            }
            Self::OtlpTraces => {
                let span = |item: &SimulatedItem| trace::Span {
                    trace_id: vec![1; 16],
                    span_id: u64::from(item.id).to_le_bytes().to_vec(),
                    ..Default::default()
                };
                let resource_spans = vec![trace::ResourceSpans {
                    scope_spans: vec![trace::ScopeSpans {
                        spans: items.iter().map(span).collect(),
                        ..Default::default()
                    }],
                    ..Default::default()
                }];
                ExportTraceServiceRequest { resource_spans }
                    .encode_to_vec()
                    .into()
            }
        }
    }

    /// The IDs of the items in a request.
    pub(super) fn decode(self, body: &Bytes) -> Vec<u32> {
        match self {
            Self::RemoteWrite => {
                let samples = prometheus::series(body).flat_map(|series| series.samples());
                samples.map(|sample| sample.value as u32).collect()
            }
            Self::OtlpMetrics => otlp_series::points(body)
                .map(|(_, point)| point.number().unwrap() as u32)
                .collect(),
            Self::Loki => loki::streams(body)
                .flat_map(|stream| stream.entries())
                .map(|entry| std::str::from_utf8(entry.line()).unwrap().parse().unwrap())
                .collect(),
            Self::OtlpTraces => protos::resources(body)
                .flat_map(|resource| resource.scopes())
                .flat_map(|scope| scope.entries())
                .map(|span| {
                    u64::from_le_bytes(Span::new(span).span_id().try_into().unwrap()) as u32
                })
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
            stored: BTreeMap::new(),
            rejected_by_timing: BTreeSet::new(),
            burst_used: (0.0, Instant::now()),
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

    /// A backend with the same permanent rules and no data.
    pub(super) fn empty_copy(&self) -> Self {
        let behaviour = BackendBehaviour {
            lost_responses: 0.0,
            rate_limit: None,
            ..self.behaviour
        };
        let copy = Self::new(self.protocol, behaviour, self.seed);
        copy.state().items.clone_from(&self.state().items);
        copy
    }

    /// Ends the outage, and accepts the poison items from now on.
    pub(super) fn repair(&self) {
        let mut state = self.state();
        state.outage = None;
        for item in &mut state.items {
            item.is_poison = false;
        }
    }

    /// Charges a request to the rate limit, and returns the response if it exceeds that.
    fn limit_rate(&self, state: &mut BackendState, items: usize) -> Option<DeliveryVerdict> {
        let (rate, burst) = self.behaviour.rate_limit?;
        let (used, since) = state.burst_used;
        let used = (used - rate * since.elapsed().as_secs_f64()).max(0.0) + items as f64;
        if used <= burst {
            state.burst_used = (used, Instant::now());
            return None;
        }

        let message = match self.protocol.signal() {
            _ if items as f64 > burst => {
                return Some(self.respond(413, "request body too large", items));
            }
            Signal::Metrics => MIMIR_RATE_LIMIT,
            Signal::Logs => "ingestion rate limit exceeded for user a (limit: 4194304 bytes/sec)",
            Signal::Traces => "RATE_LIMITED: ingestion rate limit exceeded while adding 42 bytes",
        };
        Some(self.respond(429, message, items))
    }

    /// The status and message with which a limit rejects this item, if one does.
    pub(super) fn limit(&self, item: &SimulatedItem) -> Option<(u16, &'static str)> {
        if item.time < self.behaviour.expired_before {
            return Some(if self.behaviour.rolls_back {
                (400, "out of bounds")
            } else {
                (400, "rejected (err-mimir-sample-timestamp-too-old)")
            });
        }

        let series_max = self.behaviour.series_max?;
        match self.protocol {
            _ if item.series < series_max => None,
            BackendProtocol::OtlpTraces => Some((400, "trace ids must be 128 bit")),
            BackendProtocol::Loki => Some((429, "Maximum active stream limit exceeded")),
            _ if self.behaviour.rolls_back => None,
            _ => Some((400, "limit exceeded (err-mimir-max-series-per-user)")),
        }
    }

    pub(super) fn receive(&self, ids: &[u32]) -> DeliveryVerdict {
        let mut state = self.state();
        let items: Vec<SimulatedItem> = ids.iter().map(|id| state.items[*id as usize]).collect();
        let has_poison = items.iter().any(|item| item.is_poison);
        let has_first_shard = items.iter().any(|item| item.series % 4 == 0);
        if state.outage == Some(FailureMode::Status(400)) {
            state.rejected_by_timing.extend(ids);
        }

        match state
            .outage
            .filter(|outage| *outage != FailureMode::ShardDown || has_first_shard)
            .or(has_poison.then_some(self.behaviour.on_poison))
        {
            Some(FailureMode::ConnectionRefused) => {
                return DeliveryVerdict::retry(
                    crate::delivery::RetryCause::Unreachable,
                    None,
                    "connection refused",
                );
            }
            Some(FailureMode::ConnectionReset) => {
                return DeliveryVerdict::unanswered("connection reset");
            }
            Some(FailureMode::Status(status)) => return self.respond(status, "no", items.len()),
            Some(FailureMode::ShardDown) => return self.respond(500, NO_QUORUM, items.len()),
            Some(FailureMode::StreamThrottled) => {
                return self.respond(429, "Per stream rate limit exceeded", items.len());
            }
            None => {}
        }
        if let Some(verdict) = self.limit_rate(&mut state, items.len()) {
            return verdict;
        }
        if self
            .behaviour
            .items_max
            .is_some_and(|max| items.len() > max)
        {
            return self.respond(413, "request body too large", items.len());
        }
        // Mimir discards a request that starts with the standby. That replica's own samples count as
        // stored, because the elected one has the same.
        let is_standby = |item: &&SimulatedItem| HA_REPLICAS[1].contains(&item.series);
        if !self.behaviour.rolls_back && items.first().as_ref().is_some_and(is_standby) {
            for item in items.iter().filter(is_standby) {
                state.stored.entry(item.id).or_insert_with(Instant::now);
            }
            return self.respond(202, "", items.len());
        }

        // How far an item may be behind its series. A repeat of the newest one is always accepted.
        let (window, too_old, rolls_back) = match self.protocol {
            BackendProtocol::OtlpTraces => (i64::MAX, "", true),
            BackendProtocol::Loki => (3_600_000, "entry too far behind", false),
            _ if self.behaviour.rolls_back => (0, "out of order sample", true),
            _ => (0, "rejected (err-mimir-sample-out-of-order)", false),
        };
        // Only the first error is reported.
        let mut newest = state.newest.clone();
        let mut valid = Vec::new();
        let mut error = None;
        for item in &items {
            let newest = newest
                .entry((item.tenant, item.series))
                .or_insert(item.time);
            let order_error = (*newest - item.time > window).then_some((400, too_old));
            if let Some(rejection) = self.limit(item).or(order_error) {
                // Prometheus silently discards samples that are out of order within the request.
                let stored = state.newest.get(&(item.tenant, item.series));
                if !(rolls_back && window == 0)
                    || self.limit(item).is_some()
                    || stored.is_some_and(|stored| item.time < *stored)
                {
                    error.get_or_insert(rejection);
                }
            } else {
                *newest = item.time.max(*newest);
                valid.push(item.id);
            }
        }
        if error.is_none() || !rolls_back {
            state.newest = newest;
            for id in valid {
                state.stored.entry(id).or_insert_with(Instant::now);
            }
        }
        if clock::random((self.seed, "loss", ids)) < self.behaviour.lost_responses {
            return DeliveryVerdict::unanswered("connection reset");
        }
        let (status, message) = error.unwrap_or((200, ""));
        self.respond(status, message, items.len())
    }

    /// Classifies a response as the protocol's exporter does.
    fn respond(&self, status: u16, body: &'static str, items: usize) -> DeliveryVerdict {
        let status = StatusCode::from_u16(status).unwrap();
        let mut headers = HeaderMap::new();
        let is_mimir = self.protocol.signal() == Signal::Metrics && !self.behaviour.rolls_back;
        if is_mimir && [MIMIR_RATE_LIMIT, NO_QUORUM].contains(&body) {
            headers.insert(http::header::RETRY_AFTER, 2.into());
        }

        if self.protocol != BackendProtocol::RemoteWrite {
            return classify::http(self.protocol.signal(), status, &headers, body.as_bytes());
        }
        let response = WriteResponse {
            sent: Version::V1,
            items: items as u64,
            status,
            headers,
            body: body.into(),
            retries_429: true,
        };
        match response.classify() {
            ResponseClass::Known(verdict) => verdict,
            other => panic!("{other:?} for remote write 1.0"),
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
            // The delay varies, so that concurrent requests overtake each other.
            let delay = self
                .behaviour
                .latency
                .mul_f64(clock::random((self.seed, "delay", &ids)));
            tokio::time::sleep(delay).await;
            let verdict = self.receive(&ids);
            let request = (Instant::now(), ids, verdict.clone());
            self.state().requests.push(request);
            tokio::time::sleep(self.behaviour.latency - delay).await;
            verdict
        })
    }
}
