//! Reads records from the WAL and merges them into requests. A retried request keeps its bounds.

use std::{pin::pin, time::Duration};

use futures::FutureExt;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::{QueueConsumer, merged_request::MergedRequest, retry::RetryState};
use crate::{
    batch::Codec,
    delivery::{
        bisect::{progress::RequestProgress, sub_request::SendState},
        permits::RequestPermit,
    },
};

/// The number of pending records from which an ordered queue counts as behind.
const BEHIND_RECORDS: u64 = 32;

/// A pessimistic rate of decompressing, merging and compressing, in bytes per second.
const RECOMPRESSION_RATE: f64 = 20e6;

/// How long to wait for a record that is read from disk again. It may have been evicted.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a consumer cannot read its queue.
pub(super) enum ReadError {
    Wal(wal::Error),
    /// A newer version wrote the record.
    NewerVersion(crate::delivery::RecordError),
}

impl From<wal::Error> for ReadError {
    fn from(error: wal::Error) -> Self {
        Self::Wal(error)
    }
}

/// A request that is being built.
struct PartialRequest {
    request: MergedRequest,
    /// Its progress, if it is a retry.
    saved: Option<RequestProgress>,
    /// When it stops waiting for more records.
    deadline: Instant,
    /// Whether records are merged even if they could be forwarded without recompression.
    recompresses: bool,
}

/// A queue's reader, and the records that were read but not sent.
pub(super) struct RequestBuilder {
    reader: wal::Reader,
    partial: Option<PartialRequest>,
    /// A record that did not fit into the previous request, or that waits for another node.
    next: Option<wal::Entry>,
    /// When the next request may be sent if it is not full.
    due: Instant,
    /// Whether the next request was complete before it was dropped from memory.
    is_rereading: bool,
    /// How long the last response took, counted from the start of the newest request.
    pub(super) response_time: Duration,
}

impl RequestBuilder {
    pub(super) fn new(reader: wal::Reader) -> Self {
        Self {
            reader,
            partial: None,
            next: None,
            due: Instant::now(),
            is_rereading: false,
            response_time: Duration::ZERO,
        }
    }

    /// Builds the next request and waits for a permit to send it. The queue `is_idle` if it has no
    /// request in flight. Cancel safe.
    pub(super) async fn next_request(
        &mut self,
        consumer: &QueueConsumer,
        state: &mut RetryState,
        is_idle: bool,
    ) -> Result<(MergedRequest, RequestProgress, RequestPermit), ReadError> {
        let permits = &consumer.sender.permits;
        let permit = loop {
            self.build(consumer, state).await?;

            let tenants = consumer.ctx.services().tenants();
            let weight = tenants.weight(&consumer.sender.key.tenant);
            let partial = self.partial.as_ref().ok_or(wal::Error::Closed)?;
            let bytes = partial.request.memory_bytes(consumer.sender.body_codec());
            let rank = consumer.sender.uplink_rank();
            let mut turn = pin!(permits.acquire_weighted(bytes, weight, rank));
            // The permits already limit the number of queues that have a request in flight.
            if !is_idle {
                break turn.await;
            }
            if let Some(permit) = turn.as_mut().now_or_never() {
                break permit;
            }
            if let Some(_memory) = permits.try_reserve_waiting(bytes) {
                break turn.await;
            }

            // Any number of tenants can wait for a slow backend, so the rest wait without their data.
            self.partial = None;
            self.next = None;
            self.is_rereading = true;
            self.reader.rewind();
            let permit = turn.await;
            if let Ok(built) = timeout(READ_TIMEOUT, self.build(consumer, state)).await {
                built?;
                break permit;
            }
        };

        self.is_rereading = false;
        self.due = Instant::now() + consumer.merge_interval();
        let PartialRequest { request, saved, .. } =
            self.partial.take().ok_or(wal::Error::Closed)?;
        let progress = match saved {
            Some(saved) if saved.request_items() == request.items() => saved,
            // Records were evicted from it, so the saved ranges no longer apply.
            Some(saved) if saved.reached_backend => {
                consumer.sender.plan(&request, SendState::MaybeStored)
            }
            _ => {
                let initial = state.initial_state(request.first_position());
                consumer.sender.plan(&request, initial)
            }
        };
        Ok((request, progress, permit))
    }

    /// Reads the records of the next request. Cancel safe.
    async fn build(
        &mut self,
        consumer: &QueueConsumer,
        state: &mut RetryState,
    ) -> Result<(), ReadError> {
        if self.partial.is_none() {
            let first = self.first_record(consumer).await?;
            let request = consumer.start_request(&first)?;
            let saved = state.resume(first.position);
            let merging = request.first().merging.or(consumer.settings.merging);
            let shared_log = consumer.ctx.services().shared_log();
            let deadline = match (&saved, merging) {
                (Some(_), _) => Instant::now() + READ_TIMEOUT,
                (None, _) if self.is_rereading => Instant::now(),
                // A shared log copies more of its backlog only after these records are delivered.
                (None, Some(_)) if shared_log.unread(consumer.queue.name()).is_some() => self.due,
                // Parked records have already waited for a batch.
                (None, Some(merging)) if !consumer.slot.location.is_bypassed() => {
                    Instant::now() + Duration::from_millis(merging.wait_milliseconds)
                }
                (None, _) => self.due,
            };
            self.partial = Some(PartialRequest {
                recompresses: self.is_limited_by_latency(consumer, &request),
                request,
                saved,
                deadline,
            });
        }

        self.fill(consumer, state).await?;
        self.reader.persist_watermark().await;
        Ok(())
    }

    /// Whether an ordered queue is behind, and waits longer for a response than recompressing a
    /// record takes. Without merging, it would deliver only one record per round trip.
    fn is_limited_by_latency(&self, consumer: &QueueConsumer, request: &MergedRequest) -> bool {
        request.payload_format.is_ordered()
            && self.response_time.as_secs_f64() * RECOMPRESSION_RATE > request.plain_bytes() as f64
            && consumer.queue.pending_records() >= BEHIND_RECORDS
    }

    /// Reads the first record of a request, once no other node has older samples to deliver. The wait
    /// holds no permit, because that node may in turn be waiting for another queue. Cancel safe.
    async fn first_record(&mut self, consumer: &QueueConsumer) -> Result<wal::Entry, wal::Error> {
        if self.next.is_none() {
            self.next = Some(self.reader.next().await?);
        }
        if let Some((order, first)) = consumer.order.as_ref().zip(self.next.as_ref()) {
            let queue = consumer.queue.name();
            order.wait_for_turn(queue, &first.record).await;
        }
        let slot = &consumer.slot;
        if slot.location.is_parked()
            && let Some(deadline) = slot.pair.parked.not_before(slot.location)
        {
            sleep_until(deadline).await;
        }
        self.next.take().ok_or(wal::Error::Closed)
    }

    /// Adds records to the partial request until it is complete or its deadline has passed.
    async fn fill(
        &mut self,
        consumer: &QueueConsumer,
        state: &RetryState,
    ) -> Result<(), ReadError> {
        let merging = consumer.settings.merging;
        let codec = consumer.sender.body_codec();
        let shutdown = consumer.ctx.services().shutdown();

        while let Some(partial) = &mut self.partial
            && self.next.is_none()
        {
            let codec = if partial.recompresses {
                Codec::Identity
            } else {
                codec
            };
            let request = &mut partial.request;
            let last = partial.saved.as_ref().and_then(|saved| saved.last);
            let is_complete = match last {
                Some(last) => request.last() >= last,
                None => request.is_full(codec, merging),
            };
            if is_complete {
                break;
            }

            let entry = match self.reader.try_next()? {
                Some(entry) => entry,
                None if Instant::now() >= partial.deadline => break,
                None => tokio::select! {
                    biased;
                    entry = timeout_at(partial.deadline, self.reader.next()) => match entry {
                        Ok(entry) => entry?,
                        Err(_) => break,
                    },
                    () = shutdown.draining(), if last.is_none() => break,
                },
            };

            let is_added = match last {
                Some(last) => entry.position <= last && request.append(&entry).is_ok(),
                None => {
                    consumer
                        .order
                        .as_ref()
                        .is_none_or(|order| order.may_merge(request.first(), &entry.record))
                        && state.may_merge(request.first_position(), entry.position)
                        && request.add(&entry, codec, merging)
                }
            };
            if !is_added {
                self.next = Some(entry);
            }
        }
        Ok(())
    }
}

impl QueueConsumer {
    /// Starts a request with its first record.
    pub(super) fn start_request(&self, first: &wal::Entry) -> Result<MergedRequest, ReadError> {
        let shared_bytes = self.ctx.services().memory().plan().merged_requests;
        let bytes_max = self
            .settings
            .merge_bytes_max
            .min(self.sender.permits.merge_bytes(shared_bytes))
            .min(self.sender.merge_bytes())
            .min(self.sender.limits.bytes_max().unwrap_or(u64::MAX));
        MergedRequest::new(self.sender.payload_format, bytes_max, first)
            .map_err(ReadError::NewerVersion)
    }

    /// Rebuilds the request that starts with `first` and has this progress. Returns `None` if it
    /// cannot be read in full.
    pub(super) async fn reread(
        &self,
        reader: &mut wal::Reader,
        first: &wal::Entry,
        progress: &RequestProgress,
    ) -> Option<MergedRequest> {
        let mut request = self.start_request(first).ok()?;
        while request.last() < progress.last.unwrap_or(first.position) {
            request.append(&read_pending(reader).await?).ok()?;
        }
        (request.items() == progress.request_items()).then_some(request)
    }
}

/// Reads a record that is known to be in the queue.
pub(super) async fn read_pending(reader: &mut wal::Reader) -> Option<wal::Entry> {
    timeout(READ_TIMEOUT, reader.next()).await.ok()?.ok()
}
