//! Model backends with the rules of Mimir, Prometheus, Loki and Tempo on order, duplicates and
//! limits.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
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

/// A sample, line or span. Its ID is unique and is the only thing that a backend decodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct SimulatedItem {
    pub(super) id: u32,
    pub(super) tenant: usize,
    pub(super) series: u32,
    pub(super) time: i64,
    pub(super) is_poison: bool,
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
                    let (mut labels, mut encoded) = (LabelSet::new(), Vec::new());
                    labels.push("__name__", &format!("s{}", item.series));
                    labels.encode(&mut encoded).unwrap();
                    writer.sample(&encoded, f64::from(item.id), item.time, None);
                }
                writer.take().0.into()
            }
            Self::OtlpMetrics => {
                let point = |item: &SimulatedItem| {
                    let (series, time) = (item.series.to_string(), item.time as u64 * 1_000_000);
                    otlp_series::tests::gauge(&[], &[("s", &series)], time, f64::from(item.id))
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
        // The requests are printed after a failure, which may have poisoned the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The status and message with which a limit rejects this item, if one does.
    pub(super) fn limit(&self, item: &SimulatedItem) -> Option<(u16, &'static str)> {
        let series_max = self.behaviour.series_max?;
        match self.protocol {
            _ if item.series < series_max => None,
            BackendProtocol::OtlpTraces => Some((400, "trace ids must be 128 bit")),
            BackendProtocol::Loki => Some((429, "Maximum active stream limit exceeded")),
            _ if self.behaviour.rolls_back => None,
            _ => Some((400, "limit exceeded (err-mimir-max-series-per-user)")),
        }
    }

    fn receive(&self, ids: &[u32]) -> DeliveryVerdict {
        let mut state = self.state();
        let items: Vec<SimulatedItem> = ids.iter().map(|id| state.items[*id as usize]).collect();
        let has_poison = items.iter().any(|item| item.is_poison);
        match state
            .outage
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
            None => {}
        }
        if self
            .behaviour
            .items_max
            .is_some_and(|max| items.len() > max)
        {
            return self.respond(413, "request body too large", items.len());
        }
        // How far an item may be behind its series. A repeat of the newest one is always accepted.
        let (window, too_old, rolls_back) = match self.protocol {
            BackendProtocol::OtlpTraces => (i64::MAX, "", true),
            BackendProtocol::Loki => (3_600_000, "entry too far behind", false),
            _ if self.behaviour.rolls_back => (0, "out of order sample", true),
            _ => (0, "rejected (err-mimir-sample-out-of-order)", false),
        };
        // Only the first error is reported.
        let (mut newest, mut valid, mut error) = (state.newest.clone(), Vec::new(), None);
        for item in &items {
            let newest = newest
                .entry((item.tenant, item.series))
                .or_insert(item.time);
            let order_error = (*newest - item.time > window).then_some((400, too_old));
            if let Some(rejection) = self.limit(item).or(order_error) {
                // Prometheus silently discards samples that are out of order within the request.
                let stored = state.newest.get(&(item.tenant, item.series));
                if !(rolls_back && window == 0) || stored.is_some_and(|stored| item.time < *stored)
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
        let (status, headers) = (StatusCode::from_u16(status).unwrap(), HeaderMap::new());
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
