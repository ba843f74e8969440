//! Sends a request, whole or as sub-requests, until it is done or must wait.

use std::{num::NonZeroU64, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{
    concurrency::AdaptiveConcurrency,
    health::BackendHealth,
    link::LinkWindow,
    merged_request::MergedRequest,
    request_limits::RequestLimits,
    response::{AttemptResponse, NextStep},
    retry::RetryableFailure,
};
use crate::{
    batch::{Codec, CodecError, OtlpFrame, QueueKey},
    delivery::{
        Destination, ExportRequest, Uplink,
        bisect::{
            item_order::{ItemOrder, SplitBoundary},
            progress::RequestProgress,
            rate_limiter::BisectionRateLimiter,
            recently_rejected::RecentlyRejected,
            sub_request::SubRequest,
        },
        dedup,
        payload_format::PayloadFormat,
        permits::QueuePermits,
        settings::RetryPolicy,
        tenant_header,
    },
    services::ShutdownState,
};

/// The most sub-requests that one bisection has in flight.
const BISECTION_CONCURRENCY: u64 = 8;

/// Pending items that justify one more concurrent sub-request.
const ITEMS_PER_SUB_REQUEST: u64 = 64;

/// Why a request has not completed.
#[derive(Debug)]
pub(super) enum UnfinishedReason {
    /// The consumer must back off.
    Failed(RetryableFailure),
    /// The rest is for a bisection.
    Bisect,
    /// Its verification was interrupted for newer samples.
    Deferred,
}

/// Sends the requests of one queue.
pub(crate) struct RequestSender {
    pub(crate) component: Arc<str>,
    pub(crate) key: QueueKey,
    pub(crate) payload_format: PayloadFormat,
    pub(crate) destination: Arc<dyn Destination>,
    pub(crate) codec: Codec,
    /// The client headers that the destination forwards.
    pub(crate) context_keys: Vec<String>,
    /// Limits the requests in flight over all queues of the destination.
    pub(crate) permits: QueuePermits,
    /// Limits the requests in flight of this signal and tenant.
    pub(crate) limit: Arc<AdaptiveConcurrency>,
    /// Limits the bytes in flight of this queue.
    pub(crate) link: LinkWindow,
    pub(crate) bisection_limiter: Arc<BisectionRateLimiter>,
    pub(crate) suspects: Mutex<RecentlyRejected>,
    pub(crate) health: BackendHealth,
    pub(crate) limits: RequestLimits,
    /// The queue's [level](crate::delivery::parking), which is 0 unless it is a parked queue.
    pub(crate) level: u64,
}

/// The parts of a request's progress that an attempt needs while the progress is being changed.
struct AttemptOptions {
    order: Option<Arc<ItemOrder>>,
    bytes_max: Option<NonZeroU64>,
}

/// The result of an attempt.
enum AttemptResult {
    Sent(AttemptResponse),
    /// It exceeds the size limit and can be split at these indexes.
    TooLarge(Vec<u64>),
    Unreadable(CodecError),
}

/// The body of a sub-request.
pub(super) struct RequestBody {
    /// Parts that precede the frame's bytes.
    pub(super) preceding: Vec<Bytes>,
    pub(super) frame: OtlpFrame,
    pub(super) items: u64,
    /// The ID by which a Corten receiver recognises a retry.
    pub(super) id: Option<u64>,
}

impl AttemptOptions {
    fn from_progress(progress: &RequestProgress) -> Self {
        Self {
            order: progress.order.clone(),
            bytes_max: progress.bytes_max,
        }
    }
}

impl RequestSender {
    pub(super) fn suspects(&self) -> MutexGuard<'_, RecentlyRejected> {
        self.suspects.lock()
    }

    /// Sends the sub-requests that are on the main path.
    pub(super) async fn send(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
    ) -> Result<(), UnfinishedReason> {
        while let Some(mut sub) = progress.next_main() {
            request.split_off_late_samples(progress, &mut sub);
            if progress.search_failures > 0 {
                drop(self.bisection_limiter.turn().await);
            }

            let attempt = self
                .attempt(request, &AttemptOptions::from_progress(progress), &sub)
                .await;
            if let AttemptResult::Sent(response) = &attempt
                && response.verdict.has_response()
            {
                // The wait for a turn on the uplink is no sign of an overloaded backend.
                let is_scheduled = self.uplink_is(Uplink::is_scheduled);
                self.limit.answered(if is_scheduled {
                    Duration::ZERO
                } else {
                    response.latency
                });
            }

            if let NextStep::Failed(failure) | NextStep::Escalate(failure) =
                self.apply(attempt, request, progress, sub)
            {
                return Err(UnfinishedReason::Failed(failure));
            }
        }

        if progress.is_done() {
            Ok(())
        } else {
            Err(UnfinishedReason::Bisect)
        }
    }

    /// Delivers the valid items and finds the rejected ones. It backs off
    /// by itself, unless a failure concerns the whole queue. Items may be left if `end` is cancelled.
    pub(super) async fn bisect(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        (retry, shutdown): (&RetryPolicy, &ShutdownState),
        end: &CancellationToken,
    ) -> Result<(), UnfinishedReason> {
        request.ensure_order(progress, None);
        let mut attempts = FuturesUnordered::new();
        let mut in_flight: Vec<SubRequest> = Vec::new();
        let mut failures = 0;
        let mut backoff: Option<Instant> = None;
        let mut unfinished = UnfinishedReason::Bisect;

        loop {
            let concurrency = 1 + progress.pending_items() / ITEMS_PER_SUB_REQUEST;
            while !end.is_cancelled()
                && !matches!(unfinished, UnfinishedReason::Failed(_))
                && backoff.is_none()
                && (attempts.len() as u64) < concurrency.min(BISECTION_CONCURRENCY)
                && let Some(sub) = progress.next_bisected(&in_flight)
            {
                in_flight.push(sub.clone());
                let options = AttemptOptions::from_progress(progress);
                attempts.push(async move {
                    let _turn = self.bisection_limiter.turn().await;
                    (self.attempt(request, &options, &sub).await, sub)
                });
            }

            let Some((attempt, sub)) = attempts.next().await else {
                let Some(until) = backoff.take().filter(|_| !end.is_cancelled()) else {
                    break;
                };
                tokio::select! {
                    biased;
                    () = sleep_until(until) => {}
                    () = end.cancelled() => {}
                    () = shutdown.draining(), if !shutdown.is_draining() => {}
                }
                continue;
            };

            in_flight.retain(|other| other.range != sub.range);
            match self.apply(attempt, request, progress, sub) {
                NextStep::Advanced => failures = 0,
                NextStep::Escalate(failure) => unfinished = UnfinishedReason::Failed(failure),
                NextStep::Failed(failure) => {
                    failures += 1;
                    if let Some(reason) = retry.gives_up(progress.since) {
                        progress.drop_pending(reason);
                    }
                    let delay = failure.backoff(retry, failures, shutdown.is_draining());
                    backoff = Some(Instant::now() + delay);
                }
            }
        }

        match unfinished {
            UnfinishedReason::Failed(_) => Err(unfinished),
            _ if progress.is_done() => Ok(()),
            _ => Err(unfinished),
        }
    }

    /// Sends a sub-request once.
    async fn attempt(
        &self,
        request: &MergedRequest,
        options: &AttemptOptions,
        sub: &SubRequest,
    ) -> AttemptResult {
        match self.body(request, options, sub).await {
            Ok(Ok(body)) => {
                let retry = (sub.state.is_retry(), sub.retries);
                AttemptResult::Sent(self.transmit(request, body, retry).await)
            }
            Ok(Err(boundaries)) => AttemptResult::TooLarge(boundaries),
            Err(error) => AttemptResult::Unreadable(error),
        }
    }

    /// Sends a body with the headers of its request. `again` and `attempt` are those of [`ExportRequest`].
    pub(super) async fn transmit(
        &self,
        request: &MergedRequest,
        body: RequestBody,
        (again, attempt): (bool, u32),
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

        let transfer = self.link.start(plain_bytes);
        let sent = self.destination.send(ExportRequest {
            signal: self.key.signal,
            frame: body.frame,
            preceding: body.preceding,
            items: body.items,
            tenant: self.key.tenant.clone(),
            metadata: dedup::with_request_id(metadata, body.id),
            accepted_at: first.accepted_at,
            again,
            attempt,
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
        options: &AttemptOptions,
        sub: &SubRequest,
    ) -> Result<Result<RequestBody, Vec<u64>>, CodecError> {
        if let Some(items_max) = self
            .limits
            .items_max(request)
            .filter(|max| sub.items() > *max)
        {
            if options.order.is_none() && sub.items() == request.items() {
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
        let id = self
            .uplink_is(Uplink::may_be_corten)
            .then(|| dedup::request_id(&self.component, request.first_position(), &sub.range));
        let body = |preceding, frame, items| {
            Ok(Ok(RequestBody {
                preceding,
                frame,
                items,
                id,
            }))
        };
        let Some(order) = &options.order else {
            let may_exceed = |bytes_max: &NonZeroU64| request.plain_bytes() > bytes_max.get();
            if let Some(bytes_max) = options.bytes_max.filter(may_exceed) {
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
                return body(preceding, last, sub.items());
            }
            let frame = request.frame_of(&sub.range, codec).await?;
            return body(Vec::new(), frame, sub.items());
        };
        let items = sub.items_to_send(order);
        let frame = request.frame_with(&items, codec).await?;
        let is_too_large = |bytes_max: NonZeroU64| frame.plain_length > bytes_max.get();
        if options.bytes_max.is_some_and(is_too_large)
            && let Some(middle) = order.middle(&sub.range, SplitBoundary::Item)
        {
            return Ok(Err(vec![middle]));
        }
        body(Vec::new(), frame, items.len() as u64)
    }

    fn apply(
        &self,
        attempt: AttemptResult,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        sub: SubRequest,
    ) -> NextStep {
        match attempt {
            AttemptResult::Sent(response) => {
                return self.handle_response(response, request, progress, sub);
            }
            AttemptResult::TooLarge(boundaries) => progress.split(&sub, &boundaries),
            AttemptResult::Unreadable(error) => {
                let order = request.ensure_order(progress, Some(&sub));
                if let Some(boundary) = order.middle(&sub.range, SplitBoundary::Record) {
                    progress.split(&sub, &[boundary]);
                } else {
                    let component = &self.component;
                    tracing::error!(%component, "dropping an unreadable record: {error}");
                    progress.lose(&sub, "unreadable", None);
                }
            }
        }
        NextStep::Advanced
    }
}
