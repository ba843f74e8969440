//! Sends a request, whole or as sub-requests, until it is done or must wait.

use std::{
    num::NonZeroU64,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;

use super::{
    halving::SecondHalf,
    progress::RequestProgress,
    response::AttemptResponse,
    sub_request::{SendState, SubRequest},
};
use crate::{
    batch::{Codec, CodecError, OtlpFrame, QueueKey},
    delivery::{
        DeliveryVerdict, Destination, ExportRequest, Uplink,
        bisect::budget::HalvingBudget,
        consumer::{
            failure::{health::BackendHealth, retryable::RetryableFailure},
            pacing::{
                concurrency::AdaptiveConcurrency, link::LinkWindow, request_limits::RequestLimits,
            },
            window::merged_request::MergedRequest,
        },
        dedup,
        pair::QueueSlot,
        payload_format::PayloadFormat,
        permits::QueuePermits,
        tenant_header,
    },
};

/// Sends the requests of one queue.
pub(crate) struct RequestSender {
    pub(crate) component: Arc<str>,
    pub(crate) key: QueueKey,
    pub(crate) payload_format: PayloadFormat,
    pub(crate) destination: Arc<dyn Destination>,
    /// Whether an error of the destination has shown that it is Loki.
    pub(crate) is_loki: Arc<AtomicBool>,
    pub(crate) codec: Codec,
    /// The client headers that the destination forwards.
    pub(crate) context_keys: Vec<String>,
    /// Limits the requests in flight over all queues of the destination.
    pub(crate) permits: QueuePermits,
    /// Limits the requests in flight of this signal and tenant.
    pub(crate) limit: Arc<AdaptiveConcurrency>,
    /// Limits the bytes in flight of this queue.
    pub(crate) link: LinkWindow,
    pub(crate) halving_budget: HalvingBudget,
    pub(crate) health: BackendHealth,
    pub(crate) limits: RequestLimits,
    pub(in crate::delivery) slot: QueueSlot,
    pub(crate) wal: wal::Wal,
}

/// The result of an attempt.
pub(crate) enum AttemptResult {
    Sent(AttemptResponse),
    /// It exceeds the size limit and can be split at these indexes.
    TooLarge(Vec<u64>),
    Unreadable(CodecError),
}

/// The body of a sub-request.
struct RequestBody {
    /// Parts that precede the frame's bytes.
    preceding: Vec<Bytes>,
    frame: OtlpFrame,
}

impl RequestSender {
    /// Sends the pending sub-requests.
    ///
    /// # Errors
    /// Returns the failure if the consumer must back off.
    pub(crate) async fn send(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
    ) -> Result<(), RetryableFailure> {
        self.mark_fast_streams(request);
        self.separate_histograms(request, progress);
        let mut separated_at = None;
        loop {
            let revision = Some(self.slot.pair.parked.marks.revision());
            if std::mem::replace(&mut separated_at, revision) != revision {
                self.separate_streams(request, progress);
            }
            let wave = progress.next_wave(self.payload_format, self.limit.window());
            if wave.is_empty() {
                return Ok(());
            }

            let attempts = wave.iter().map(|sub| self.attempt(request, progress, sub));
            let attempts = join_all(attempts).await;
            let failures = attempts
                .into_iter()
                .zip(wave)
                .filter_map(|(attempt, sub)| self.apply(attempt, request, progress, sub).err());
            if let Some(failure) = failures.reduce(RetryableFailure::merge) {
                return Err(failure);
            }
        }
    }

    /// Sends a sub-request once.
    pub(crate) async fn attempt(
        &self,
        request: &MergedRequest,
        progress: &RequestProgress,
        sub: &SubRequest,
    ) -> AttemptResult {
        match self.body(request, progress, sub).await {
            Ok(Ok(body)) => {
                let response = self.transmit(request, body, sub).await;
                if let Some(shards) = &progress.shards
                    && response.verdict == DeliveryVerdict::Delivered
                {
                    shards.record_delivered(progress, sub);
                }
                AttemptResult::Sent(response)
            }
            Ok(Err(boundaries)) => AttemptResult::TooLarge(boundaries),
            Err(error) => AttemptResult::Unreadable(error),
        }
    }

    /// Sends a body with the headers of its request.
    async fn transmit(
        &self,
        request: &MergedRequest,
        body: RequestBody,
        sub: &SubRequest,
    ) -> AttemptResponse {
        let first = request.first();
        let preceding_bytes = body.preceding.iter().map(Bytes::len).sum::<usize>();
        let plain_bytes = body.frame.plain_length + preceding_bytes as u64;
        let metadata = match self.payload_format {
            PayloadFormat::Otlp(_) | PayloadFormat::OtlpProfiles => {
                tenant_header::for_request(&first.metadata, &self.key.tenant, &self.context_keys)
            }
            _ => first.metadata.clone(),
        };

        // A Corten receiver recognises a retry by this ID.
        let id = self
            .uplink_is(Uplink::may_be_corten)
            .then(|| dedup::request_id(&self.component, request.first_position(), &sub.range));

        let transfer = self.link.start(plain_bytes);
        let sent = self.destination.send(ExportRequest {
            signal: self.key.signal,
            frame: body.frame,
            preceding: body.preceding,
            items: sub.items(),
            tenant: self.key.tenant.clone(),
            metadata: dedup::with_request_id(metadata, id),
            accepted_at: first.accepted_at,
            again: sub.state == SendState::MaybeStored,
            attempt: sub.retries,
        });
        let verdict = sent.await;

        let latency = transfer.elapsed();
        let timed_out = if verdict.has_response() {
            transfer.completed();
            false
        } else {
            transfer.failed()
        };
        AttemptResponse {
            verdict,
            plain_bytes,
            latency,
            timed_out,
        }
    }

    /// Builds the body of a sub-request, or returns where to split it if it is too large.
    async fn body(
        &self,
        request: &MergedRequest,
        progress: &RequestProgress,
        sub: &SubRequest,
    ) -> Result<Result<RequestBody, Vec<u64>>, CodecError> {
        if let Some(items_max) = self
            .limits
            .items_max(request)
            .filter(|max| sub.items() > *max)
        {
            if progress.order.is_none() && sub.items() == request.items() {
                request.prepare_chunks(items_max)?;
            }
            return Ok(Err(sub
                .range
                .clone()
                .step_by(items_max as usize)
                .skip(1)
                .collect()));
        }

        let codec = self.body_codec();
        let body = |preceding, frame| Ok(Ok(RequestBody { preceding, frame }));
        let Some(order) = &progress.order else {
            let may_exceed = |bytes_max: &NonZeroU64| request.plain_bytes() > bytes_max.get();
            if let Some(bytes_max) = progress.bytes_max.filter(may_exceed) {
                let plain = request.body(&sub.range)?;
                if plain.len() as u64 > bytes_max.get() {
                    let boundaries = request.split_points(&sub.range, &plain, bytes_max);
                    if !boundaries.is_empty() {
                        return Ok(Err(boundaries));
                    }
                }
            } else if sub.items() == request.items()
                && codec == Codec::Identity
                && self.destination.takes_parts()
                && let Some((preceding, last)) = request.parts()
            {
                return body(preceding, last);
            }
            let frame = request.frame_of(&sub.range, codec).await?;
            return body(Vec::new(), frame);
        };
        let items = order.items(&sub.range);
        let frame = if sub.omits_empty_metrics {
            request.frame_without_empty_metrics(items, codec).await?
        } else {
            request.frame_with(items, codec).await?
        };
        let is_too_large = |bytes_max: &NonZeroU64| frame.plain_length > bytes_max.get();
        if let Some(bytes_max) = progress.bytes_max.filter(is_too_large)
            && sub.items() > 1
        {
            // Items differ in size, so the parts get a margin of a sixteenth.
            let parts = (frame.plain_length + frame.plain_length / 16)
                .div_ceil(bytes_max.get())
                .min(sub.items());
            let boundaries = (1..parts).map(|part| sub.range.start + sub.items() * part / parts);
            return Ok(Err(boundaries.collect()));
        }
        body(Vec::new(), frame)
    }

    fn apply(
        &self,
        attempt: AttemptResult,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        sub: SubRequest,
    ) -> Result<(), RetryableFailure> {
        match attempt {
            AttemptResult::Sent(response) => {
                // Neither a small part nor the wait for a turn on the uplink shows the backend's load.
                if response.verdict.has_response() && !sub.is_half {
                    let is_scheduled = self.uplink_is(Uplink::is_scheduled);
                    self.limit.answered(if is_scheduled {
                        Duration::ZERO
                    } else {
                        response.latency
                    });
                }
                return self.handle_response(response, request, progress, sub);
            }
            AttemptResult::TooLarge(boundaries) => progress.split(&sub, &boundaries),
            AttemptResult::Unreadable(error) => {
                let order = request.ensure_order(progress);
                if let Some(half) = SecondHalf::by_record(request, order.items(&sub.range)) {
                    half.split(progress, sub);
                } else {
                    let component = &self.component;
                    tracing::error!(%component, "dropping an unreadable record: {error}");
                    progress.lose(sub.range, "unreadable", None);
                }
            }
        }
        Ok(())
    }
}
