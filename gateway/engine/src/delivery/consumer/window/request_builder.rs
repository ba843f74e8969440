//! Reads records from the WAL into the [window](super), until a request can be sent. A
//! retried request keeps its records.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::FutureExt;
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    OpenBatch, RequestWindow, WindowBody, limits::WindowLimits, merged_request::MergedRequest,
};
use crate::{
    batch::Codec,
    delivery::{
        consumer::{
            QueueConsumer,
            attempt::{progress::RequestProgress, sub_request::SendState},
            dispatcher::{DispatchEnd, sleep_until_some},
            failure::retry::RetryState,
        },
        payload_format::PayloadFormat,
        permits::RequestPermit,
        record_compression::load_body,
    },
};

/// The number of pending records from which a queue counts as behind.
const BEHIND_RECORDS: u64 = 32;

/// A pessimistic rate of decompressing, merging and compressing, in bytes per second.
const RECOMPRESSION_RATE: f64 = 20e6;

/// From this latency on, it is worth the CPU time to find data that can be sent concurrently.
const SLOW_RESPONSE: Duration = Duration::from_millis(25);

/// How long to wait for a record that is read from disk again. It may have been evicted.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a consumer cannot read its queue.
pub(crate) enum ReadError {
    Wal(wal::Error),
    /// A newer version wrote the record.
    NewerVersion(crate::delivery::RecordError),
}

impl From<wal::Error> for ReadError {
    fn from(error: wal::Error) -> Self {
        Self::Wal(error)
    }
}

/// What the requests in flight leave for the next one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SendCapacity {
    pub(crate) plain_bytes: u64,
    pub(crate) memory_bytes: u64,
}

/// A queue's reader, and the records that were read but not completed.
pub(crate) struct RequestBuilder<'a> {
    consumer: &'a QueueConsumer,
    reader: wal::Reader,
    pub(crate) window: RequestWindow<'a>,
    limits: WindowLimits,
    /// A record that is not in the window yet, for example because it waits for another node.
    next: Option<wal::Entry>,
    /// A request that failed before this reader started, and all its records, while they are read.
    restoring: Option<(Box<MergedRequest>, Arc<[wal::Position]>)>,
    /// When the next request may be sent if it is not full.
    due: Instant,
    /// Whether the next request was complete before it was dropped from memory.
    is_rereading: bool,
    /// Whether a complete request waits for an earlier one.
    pub(crate) is_blocked: bool,
    /// How long the last response took, and how many requests started in that time, including its own.
    pub(crate) latency: Duration,
    pub(crate) overlap: u64,
}

impl<'a> RequestBuilder<'a> {
    pub(crate) fn new(consumer: &'a QueueConsumer, reader: wal::Reader) -> Self {
        Self {
            consumer,
            reader,
            window: RequestWindow::new(consumer),
            limits: WindowLimits::new(consumer),
            next: None,
            restoring: None,
            due: Instant::now(),
            is_rereading: false,
            is_blocked: false,
            latency: Duration::ZERO,
            overlap: 1,
        }
    }

    /// Continues at the oldest pending record, and keeps only the requests in flight.
    pub(crate) fn rewind(&mut self) {
        self.window.keep_in_flight();
        self.next = None;
        self.restoring = None;
        self.reader.rewind();
    }

    /// Waits for a request that may be sent, and for its permit. `capacity` is `None` if the queue
    /// has no request in flight. Cancel safe.
    pub(crate) async fn next_request(
        &mut self,
        state: &RetryState,
        capacity: Option<SendCapacity>,
    ) -> Result<(MergedRequest, RequestProgress, RequestPermit), DispatchEnd> {
        let consumer = self.consumer;
        let permits = &consumer.sender.permits;
        let (index, permit) = loop {
            let (index, bytes) = self.prepare(state, capacity).await?;

            let tenants = consumer.ctx.services().tenants();
            let weight = tenants.weight(&consumer.sender.key.tenant);
            let rank = consumer.sender.uplink_rank();
            let mut turn = pin!(async {
                tokio::select! {
                    biased;
                    permit = permits.acquire_weighted(bytes, weight, rank) => permit,
                    permit = permits.acquire_extension(bytes), if consumer.sender.limit.is_extended() => permit,
                }
            });
            // The permits already limit the number of queues that have a request in flight.
            if capacity.is_some() {
                break (index, turn.await);
            }
            if let Some(permit) = turn.as_mut().now_or_never() {
                break (index, permit);
            }
            if let Some(_memory) = permits.try_reserve_waiting(bytes) {
                break (index, turn.await);
            }

            // Any number of tenants can wait for a slow backend, so the rest wait without their data.
            self.window = RequestWindow::new(consumer);
            self.limits = WindowLimits::new(consumer);
            self.next = None;
            self.is_rereading = true;
            self.reader.rewind();
            let permit = turn.await;
            if let Ok(prepared) = timeout(READ_TIMEOUT, self.prepare(state, None).boxed()).await {
                break (prepared?.0, permit);
            }
        };

        self.is_rereading = false;
        self.due = Instant::now() + consumer.merge_interval();
        let request = self.window.start(index).ok_or(DispatchEnd::Outdated)?;
        let mut progress = match state.saved(request.first_position()) {
            Some(saved) if saved.request_items() == request.items() => saved.clone(),
            // Records were evicted from it, so the saved ranges no longer apply.
            Some(saved) if saved.reached_backend => {
                consumer.sender.plan(&request, SendState::MaybeStored)
            }
            _ => {
                let initial = state.initial_state(request.first_position());
                consumer.sender.plan(&request, initial)
            }
        };
        progress.held_streams = self.window.held_streams(index);
        Ok((request, progress, permit))
    }

    /// Loads the next request, and returns its index in the window and its size in memory.
    async fn prepare(
        &mut self,
        state: &RetryState,
        capacity: Option<SendCapacity>,
    ) -> Result<(usize, u64), DispatchEnd> {
        let consumer = self.consumer;
        let index = self.read_until_ready(state).await?;
        self.reader.persist_watermark().await;

        let body = self.window.body_mut(index);
        if let WindowBody::Unloaded(records) = body {
            let entries = consumer.read_again(records).boxed().await?;
            // Another queue may have received older data during the wait.
            let has_turn = |first| consumer.until_ordered(first).now_or_never().is_some();
            if entries.len() == records.len()
                && entries.first().is_some_and(has_turn)
                && let Some(mut request) = consumer.assemble(&entries)
            {
                if state.saved(request.first_position()).is_none() {
                    request.check_time_order();
                }
                *body = WindowBody::Loaded(Box::new(request));
            }
        }
        let WindowBody::Loaded(request) = body else {
            return Err(DispatchEnd::Outdated);
        };

        let bytes = consumer.sender.memory_bytes(request);
        let exceeds = |free: SendCapacity| {
            bytes > free.memory_bytes || request.plain_bytes() > free.plain_bytes
        };
        if capacity.is_some_and(exceeds) {
            // The dispatcher calls again after the next response.
            std::future::pending::<()>().await;
        }
        Ok((index, bytes))
    }

    /// Reads until the window has a request that may be sent, and returns its index.
    async fn read_until_ready(&mut self, state: &RetryState) -> Result<usize, ReadError> {
        loop {
            if self.restoring.is_some() {
                self.restore(state).boxed().await?;
            }
            let mut scan = self.window.scan(state, false);
            if let Some(index) = scan.next {
                return Ok(index);
            }

            self.is_blocked = scan.is_blocked;
            let mut may_read = !scan.is_barred
                && (!scan.is_blocked
                    || self.latency >= SLOW_RESPONSE
                    || self.window.has_failed()
                    || self.window.has_lagging());
            if may_read && !self.limits.has_space(&self.window) {
                if self.window.close_oldest_batch() {
                    continue;
                }
                may_read = false;
            }

            if may_read {
                self.fetch(state)?;
                if let Some(entry) = self.next.as_ref().filter(|_| self.inspects_bodies()) {
                    let cache_bytes = self.consumer.ctx.services().memory().plan().plain_bodies;
                    load_body(&entry.record, cache_bytes).await;
                }
                if self.try_add(state)? {
                    tokio::task::coop::consume_budget().await;
                    continue;
                }
                scan = self.window.scan(state, true);
                if let Some(index) = scan.next {
                    return Ok(index);
                }
            } else {
                self.reader.persist_watermark().await;
            }

            tokio::select! {
                biased;
                read = self.wait_for_record(state), if may_read => read?,
                () = sleep_until_some(scan.wake_at) => {}
            }
        }
    }

    /// Whether the window reads the series or streams of most records.
    fn inspects_bodies(&self) -> bool {
        match self.consumer.sender.payload_format {
            PayloadFormat::Otlp(signal) => signal == protos::Signal::Metrics,
            PayloadFormat::Loki => self.consumer.settings.consumers > 1,
            // Write requests have a cache of their indexes.
            PayloadFormat::Prometheus | PayloadFormat::OtlpProfiles | PayloadFormat::Profile => {
                false
            }
        }
    }

    /// Reads the next record if that needs no waiting.
    fn fetch(&mut self, state: &RetryState) -> Result<(), ReadError> {
        while self.next.is_none()
            && let Some(entry) = self.reader.try_next()?
        {
            self.next = self.window.unless_restored(entry, state);
        }
        Ok(())
    }

    /// Adds the record that was read to the window if that needs no waiting, and returns whether it did.
    fn try_add(&mut self, state: &RetryState) -> Result<bool, ReadError> {
        let Some(entry) = self.next.take() else {
            return Ok(false);
        };

        if state.saved(entry.position).is_none() && self.window.merge(&entry, state) {
            return Ok(true);
        }
        if self.consumer.until_turn(&entry).now_or_never().is_some() {
            self.begin_request(&entry, state)?;
            return Ok(true);
        }

        self.next = Some(entry);
        self.window.close_batches(usize::MAX);
        Ok(false)
    }

    /// Waits for a new record, or for the turn of the one that was read. Cancel safe.
    async fn wait_for_record(&mut self, state: &RetryState) -> Result<(), ReadError> {
        let Some(entry) = self.next.clone() else {
            let entry = self.reader.next().await?;
            self.next = self.window.unless_restored(entry, state);
            return Ok(());
        };
        self.consumer.until_turn(&entry).boxed().await;
        self.next = None;
        self.begin_request(&entry, state)
    }

    fn begin_request(&mut self, first: &wal::Entry, state: &RetryState) -> Result<(), ReadError> {
        let consumer = self.consumer;
        let mut request = consumer.start_request(first)?;
        if let Some(saved) = state.saved(first.position) {
            self.restoring = Some((Box::new(request), saved.records.clone()));
            return Ok(());
        }

        let shared_log = consumer.ctx.services().shared_log();
        let deadline = match request.first().merging.or(consumer.settings.merging) {
            _ if self.is_rereading => Instant::now(),
            // A shared log copies more of its backlog only after these records are delivered.
            Some(_) if shared_log.unread(consumer.queue.name()).is_some() => self.due,
            // Parked records have already waited for a batch.
            Some(merging) if !consumer.slot.location.is_bypassed() => {
                Instant::now() + Duration::from_millis(merging.wait_milliseconds)
            }
            _ => self.due,
        };
        let codec = if self.is_limited_by_latency(&request) {
            Codec::Identity
        } else {
            consumer.sender.body_codec()
        };

        let due_bytes = request.bytes_max;
        if self.latency >= SLOW_RESPONSE {
            request.bytes_max = due_bytes.max(consumer.sharded_bytes_max());
        }
        request.bytes_max = request.bytes_max.max(consumer.separated_bytes_max());
        let batch = OpenBatch {
            deadline,
            due_bytes,
            codec,
        };
        self.window.push(request, Some(batch), false);
        Ok(())
    }

    /// Whether the queue is behind, and gets a response less often than it could recompress a record.
    /// Without merging, each request would then deliver only one record per round trip.
    fn is_limited_by_latency(&self, request: &MergedRequest) -> bool {
        // Ordered requests overlap only if they share no series or stream.
        let concurrent = if request.payload_format.is_ordered() {
            self.overlap
        } else {
            self.consumer.concurrency() as u64
        };
        let is_behind =
            || self.consumer.queue.pending_records() >= BEHIND_RECORDS.max(2 * concurrent);
        self.latency.as_secs_f64() * RECOMPRESSION_RATE
            > (concurrent * request.plain_bytes()) as f64
            && (self.is_blocked || is_behind())
    }

    /// Reads the rest of a failed request, and adds it to the window. Consecutive records come from
    /// the reader, which protects them from eviction. Cancel safe.
    async fn restore(&mut self, state: &RetryState) -> Result<(), ReadError> {
        while let Some((request, records)) = &mut self.restoring {
            let rest = &records[records.partition_point(|record| *record <= request.last())..];
            let Some(expected) = rest.first() else { break };
            if self.next.is_none() && self.consumer.queue.is_pending(*expected) {
                let entry = timeout(READ_TIMEOUT, self.reader.next())
                    .await
                    .ok()
                    .transpose()?;
                self.next = entry.and_then(|entry| self.window.unless_restored(entry, state));
            }

            if let Some(entry) = self.next.take_if(|entry| entry.position == *expected) {
                request.append(&entry).map_err(ReadError::NewerVersion)?;
                continue;
            }
            for entry in self.consumer.read_again(rest).await? {
                request.append(&entry).map_err(ReadError::NewerVersion)?;
            }
            self.next.take_if(|entry| rest.contains(&entry.position));
            break;
        }

        if let Some((request, _)) = self.restoring.take() {
            self.window.push(*request, None, true);
        }
        Ok(())
    }
}

impl QueueConsumer {
    /// Waits until no other queue or node has older samples to deliver. The wait holds no permit,
    /// because that node may in turn be waiting for another queue. Cancel safe.
    async fn until_ordered(&self, first: &wal::Entry) {
        if let Some(order) = &self.order {
            order.wait_for_turn(self.queue.name(), &first.record).await;
        }
    }

    /// Waits until a request may begin with this record. Cancel safe.
    async fn until_turn(&self, first: &wal::Entry) {
        self.until_ordered(first).await;
        let slot = &self.slot;
        if slot.location.is_parked()
            && let Some(deadline) = slot.pair.parked.not_before(slot.location)
            && deadline > Instant::now()
        {
            sleep_until(deadline).await;
        }
    }

    /// Starts a request with its first record.
    pub(crate) fn start_request(&self, first: &wal::Entry) -> Result<MergedRequest, ReadError> {
        let bytes_max = self.request_bytes_max().min(self.merge_bytes_available());
        MergedRequest::new(self.sender.payload_format, bytes_max, first)
            .map_err(ReadError::NewerVersion)
    }

    /// Reads those of these records that a reader has returned and that are still pending.
    async fn read_again(&self, records: &[wal::Position]) -> Result<Vec<wal::Entry>, ReadError> {
        let (queue, records) = (self.queue.clone(), records.to_vec());
        let read = wal::spawn_blocking(move || queue.read_again(&records)).await;
        let entry = |(position, record)| wal::Entry {
            position,
            record,
            replayed: false,
        };
        Ok(read
            .unwrap_or(Err(wal::Error::Closed))?
            .into_iter()
            .map(entry)
            .collect())
    }

    fn assemble(&self, entries: &[wal::Entry]) -> Option<MergedRequest> {
        let (first, rest) = entries.split_first()?;
        let mut request = self.start_request(first).ok()?;
        for entry in rest {
            request.append(entry).ok()?;
        }
        Some(request)
    }

    /// Rebuilds a failed request. Returns `None` if it cannot be read in full; its retry reports why.
    pub(crate) async fn reread(&self, progress: &RequestProgress) -> Option<MergedRequest> {
        let request = self.assemble(&self.read_again(&progress.records).await.ok()?)?;
        (request.items() == progress.request_items()).then_some(request)
    }
}
