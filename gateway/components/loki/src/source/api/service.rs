//! The HTTP routes of `loki.source.api`.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use engine::{
    batch::{
        Batch, BatchContext, Codec, CommitEffects, CommitEffectsConsumer, Labels, LokiEntry,
        LokiPayload, LokiStream, MemoryBudget, Payload, Refusal, Tenant,
    },
    graph::ComponentError,
    ingest::{AcceptedBatch, Intake},
    net::{
        body::{self, PacedBodyReader},
        reservation::RequestReservation,
        response::{self, HttpResponse, plain},
    },
    relabel::{RelabelRules, RelabelScratch},
    tenancy::TenantGuard,
};
use http::{
    HeaderMap, HeaderValue, Method, Response, StatusCode,
    header::{CONTENT_ENCODING, CONTENT_TYPE},
    request::Parts,
};
use http_body::Body;
use http_body_util::Full;
use hyper::body::Incoming;
use prometheus_client::metrics::counter::Counter;
use protos::{Signal, prometheus::LabelSet, status::Status};
use support::{
    blocks::http_server::HttpRequestHandler,
    clock,
    identity::ClientIdentifier,
    loki_push::{self, DecodedPush},
    sharding::ShardRouter,
    tenant_admission,
    time::log_time,
};

use super::{otlp, sharding};
use crate::{
    labels::{INTERNAL, TENANT},
    relabel::relabel,
};

/// The error for a stream without labels, which could never be queried.
const NO_LABELS: &str = "a stream has no labels, and needs at least one";

/// Handles requests.
pub(super) struct PushService {
    pub(super) identification: ClientIdentifier,
    pub(super) router: Option<ShardRouter>,
    pub(super) intake: Intake,
    pub(super) outputs: TenantGuard,
    pub(super) memory: MemoryBudget,
    pub(super) labels: Labels,
    pub(super) rules: RelabelRules,
    /// Whether the timestamps in requests are kept.
    pub(super) keeps_time: bool,
    pub(super) body_max: u64,
    pub(super) read_timeout: Option<Duration>,
    pub(super) write_timeout: Option<Duration>,
    pub(super) written: Counter,
}

/// The request format of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PushFormat {
    /// Push requests.
    Push,
    /// Plain text lines.
    Raw,
    /// OTLP logs.
    Otlp,
}

impl HttpRequestHandler for PushService {
    async fn respond(&self, head: &Parts, body: Incoming) -> HttpResponse {
        let format = match head.uri.path() {
            "/ready" => return plain(StatusCode::OK, "ready"),
            "/loki/api/v1/push" | "/api/v1/push" | "/api/prom/push" => PushFormat::Push,
            "/loki/api/v1/raw" | "/api/v1/raw" => PushFormat::Raw,
            "/otlp/v1/logs" => PushFormat::Otlp,
            _ => return plain(StatusCode::NOT_FOUND, "404 page not found\n"),
        };
        if head.method != Method::POST {
            return response::only_post();
        }
        match Box::pin(self.ingest(format, head, body)).await {
            Ok(AcceptedBatch { message: None, .. }) => {
                let mut response = Response::new(Full::default());
                *response.status_mut() = StatusCode::NO_CONTENT;
                response
            }
            // As in Loki, the valid streams are accepted even though the response is an error.
            Ok(AcceptedBatch {
                message: Some(message),
                ..
            }) => refusal_response(format, &Refusal::invalid("rejected", message)),
            Err(refusal) => refusal_response(format, &refusal),
        }
    }
}

impl PushService {
    async fn ingest<B: Body<Data = Bytes> + Unpin>(
        &self,
        format: PushFormat,
        head: &Parts,
        body: B,
    ) -> Result<AcceptedBatch, Refusal> {
        let sender = self
            .identification
            .identify(head, &self.intake, Signal::Logs.into());
        let sender = sender.await?;
        let tenant = sender.tenant.clone();
        let headers = &head.headers;
        let read = self.read(format, &tenant, headers, body).await;
        let (push, reservation) = read.map_err(|refusal| self.refuse(&tenant, refusal))?;

        let DecodedPush {
            streams,
            fault,
            refused,
            malformed,
            dropped,
        } = push;
        let reason = match format {
            PushFormat::Otlp => "invalid",
            _ => "invalid_labels",
        };
        self.intake.refused(Signal::Logs, &tenant, reason, refused);
        self.intake
            .refused(Signal::Logs, &tenant, "malformed", malformed);
        if let Some(fault) = &fault {
            let reason = if refused > 0 { reason } else { "malformed" };
            self.intake
                .explain_refusal(Signal::Logs, &tenant, reason, fault);
        }

        let loki = LokiPayload::new(streams);
        let entries = loki.entries();
        let mut accepted = AcceptedBatch::default();
        if entries + dropped > 0 {
            let mut effects = CommitEffects::default();
            effects.dropped(
                self.intake.component(),
                Signal::Logs,
                &tenant,
                "relabel",
                dropped,
            );
            let context = BatchContext {
                tenant,
                reservation: reservation.keep(),
                ..BatchContext::default()
            };
            let payload = Payload::Loki(loki);
            let store = move |batch| {
                // If the batch is split by tenant, the first part counts the dropped entries.
                let consumer = CommitEffectsConsumer {
                    consumer: self.outputs.clone(),
                    appends: Vec::new(),
                    effects: std::mem::take(&mut effects),
                };
                let router = self.router.as_ref();
                let has_dropped = !consumer.effects.is_empty();
                async move {
                    sharding::submit_batch(router, &self.intake, &consumer, batch, has_dropped)
                        .await
                }
            };
            let batch = Batch { context, payload };
            // Pinned here, because `within` would hold two copies of this large future.
            let submitted = pin!(tenant_admission::admit(&self.intake, batch, &sender, store));
            accepted = response::within(self.write_timeout, submitted).await?;
            self.written
                .inc_by(entries - accepted.rejected.min(entries));
        }

        accepted.message = fault.or(accepted.message);
        Ok(accepted)
    }

    /// Counts a request that was refused before it was parsed.
    fn refuse(&self, tenant: &Tenant, refusal: Refusal) -> Refusal {
        self.intake.refuse(Signal::Logs, tenant, &refusal, 1);
        refusal
    }

    async fn read<B: Body<Data = Bytes> + Unpin>(
        &self,
        format: PushFormat,
        tenant: &Tenant,
        headers: &HeaderMap,
        body: B,
    ) -> Result<(DecodedPush, RequestReservation), Refusal> {
        let codec = content_encoding(format, headers)?;
        let mut reservation = RequestReservation::for_tenant(self.memory.clone(), tenant);
        let mut reader = PacedBodyReader::new(body, self.read_timeout);
        let body = reservation.read_body(&mut reader, self.body_max).await?;

        let kind = body::media_type(headers);
        let is_json = format != PushFormat::Raw && kind.eq_ignore_ascii_case("application/json");
        let codecs: &[Codec] = match (format, is_json, codec) {
            (PushFormat::Otlp, _, Codec::Identity) => &[],
            (PushFormat::Otlp, ..) => &[codec],
            // Protobuf is always Snappy-compressed, inside any other content encoding.
            (PushFormat::Push, false, Codec::Identity | Codec::Snappy) => &[Codec::Snappy],
            (PushFormat::Push, false, Codec::Gzip) => &[Codec::Gzip, Codec::Snappy],
            (PushFormat::Push, false, _) => &[Codec::Deflate, Codec::Snappy],
            (_, _, Codec::Gzip) => &[Codec::Gzip],
            (_, _, Codec::Deflate) => &[Codec::Deflate],
            // As in Alloy, a declared Snappy encoding is ignored for JSON and text.
            _ => &[],
        };
        let mut plain = body;
        for codec in codecs {
            let inflated = codec.inflate(&plain, self.body_max, &mut |bytes| {
                reservation.try_grow(bytes)
            });
            plain = inflated
                .map_err(|error| reservation.decompression_refusal(&error))?
                .bytes;
        }

        let malformed = |error: ComponentError| Refusal::malformed(error.to_string());
        let mut invalid = None;
        if (format, is_json) == (PushFormat::Otlp, true) {
            let held = reservation.bytes();
            let translated =
                reservation.translate(plain.len(), |budget| otlp::read_json(&plain, budget))?;
            reservation.shrink_to(held + translated.body.capacity() as u64);
            plain = translated.body.into();
            invalid = translated
                .reason
                .map(|reason| (translated.dropped, reason.to_string()));
        }
        if format == PushFormat::Otlp {
            let accepted = otlp::validate_request(&plain).map_err(malformed)?;
            plain = accepted.body.map_or(plain, Bytes::from);
            if let Some(reason) = accepted.reason {
                invalid.get_or_insert_with(|| (0, reason.to_string())).0 += accepted.rejected;
            }
        }

        let weight = match (format, is_json) {
            (PushFormat::Otlp, _) => otlp::estimate_memory(&plain),
            (PushFormat::Push, false) => loki_push::weigh_protobuf(&plain).map_err(malformed)?,
            (PushFormat::Push, true) => loki_push::weigh_json(&plain),
            (PushFormat::Raw, _) => loki_push::weigh_raw(&plain),
        };
        reservation.reserve(weight)?;

        let mut push = match (format, is_json) {
            (PushFormat::Raw, _) => return Ok((self.raw(&plain), reservation)),
            (PushFormat::Otlp, _) => otlp::read_request(&plain, log_time),
            (PushFormat::Push, true) => {
                loki_push::read_json(&plain).map_err(|error| malformed(error.into()))?
            }
            (PushFormat::Push, false) => loki_push::read_protobuf(&plain),
        };

        // Each stream gets a copy of the configured labels and of the tenant.
        let added = self.labels.iter().chain([(TENANT, tenant.as_str())]);
        let added =
            added.map(|(name, value)| (name.len() + value.len()) as u64 + loki_push::PAIR_BYTES);
        reservation.reserve(added.sum::<u64>() * push.streams.len() as u64)?;
        push = self.finish(push, tenant);
        if let Some((records, reason)) = invalid {
            push.refused += records;
            push.fault = Some(reason);
        }
        Ok((push, reservation))
    }

    /// Adds the configured labels, applies relabeling, and sets timestamps.
    fn finish(&self, mut push: DecodedPush, tenant: &Tenant) -> DecodedPush {
        let mut set = LabelSet::new();
        let mut scratch = RelabelScratch::default();
        let streams = std::mem::take(&mut push.streams);
        for LokiStream { labels, entries } in streams {
            let mut all = labels;
            for (name, value) in self.labels.iter() {
                all.set(name, value);
            }
            let has_no_labels = all.is_empty();
            let relabeled = if self.rules.is_empty() {
                all.retain(|_, value| !value.is_empty());
                (!all.is_empty()).then_some(all)
            } else {
                relabel(&self.rules, &all, &mut set, &mut scratch)
            };
            let Some(mut labels) = relabeled else {
                if has_no_labels {
                    push.refuse(entries.len(), NO_LABELS)
                } else {
                    push.dropped += entries.len() as u64
                }
                continue;
            };

            labels.retain(|name, _| !name.starts_with(INTERNAL));
            if let Some(name) = tenant.header_value() {
                labels.set(TENANT, name);
            }
            let mut stream = LokiStream { labels, entries };
            if !self.keeps_time {
                assign_timestamps(&mut stream.entries);
            }
            push.streams.push(stream);
        }
        push
    }

    /// Converts plain text to entries with the time of arrival.
    fn raw(&self, text: &[u8]) -> DecodedPush {
        let text = String::from_utf8_lossy(text);
        let lines = text.split('\n').map(|line| line.trim_end_matches('\r'));
        let lines = lines.filter(|line| !line.is_empty());
        let mut entries: Vec<LokiEntry> = lines
            .map(|line| LokiEntry {
                line: line.to_owned(),
                ..LokiEntry::default()
            })
            .collect();
        assign_timestamps(&mut entries);
        let stream = LokiStream {
            labels: self.labels.clone(),
            entries,
        };
        DecodedPush {
            streams: vec![stream],
            ..DecodedPush::default()
        }
    }
}

/// Gives each entry a distinct timestamp.
fn assign_timestamps(entries: &mut [LokiEntry]) {
    for (time, entry) in clock::log_times(entries.len()).zip(entries) {
        entry.timestamp_nanoseconds = time.cast_signed();
    }
}

fn content_encoding(format: PushFormat, headers: &HeaderMap) -> Result<Codec, Refusal> {
    let name = headers.get(CONTENT_ENCODING);
    let name = name.map_or(Ok(""), |value| value.to_str()).unwrap_or("?");
    let (codecs, others) = match format {
        PushFormat::Otlp => (&[Codec::Gzip, Codec::Zstd, Codec::Lz4], "gzip, zstd or lz4"),
        _ => (
            &[Codec::Snappy, Codec::Gzip, Codec::Deflate],
            "snappy, gzip or deflate",
        ),
    };
    match Codec::from_content_encoding(name) {
        Some(codec) if codec == Codec::Identity || codecs.contains(&codec) => Ok(codec),
        _ => {
            let message = format!("Content-Encoding {name:?} not supported, use {others}");
            Err(Refusal::invalid("unsupported", message))
        }
    }
}

/// Builds the error response for a request format.
fn refusal_response(format: PushFormat, refusal: &Refusal) -> HttpResponse {
    let mut response = response::refuse(refusal);
    if format == PushFormat::Otlp {
        // The HTTP status carries the code.
        let status = Status::new(0, refusal.message.as_ref());
        *response.body_mut() = Full::new(status.encode());
        let kind = HeaderValue::from_static("application/x-protobuf");
        response.headers_mut().insert(CONTENT_TYPE, kind);
    }
    response
}
