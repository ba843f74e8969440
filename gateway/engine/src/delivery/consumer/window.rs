//! The requests that a consumer has read and not completed, oldest first, and which of them may pass
//! the others. `docs/contributing/dispatch.md` has the rules.
//!
//! A request waits only for earlier ones, so the first can always be sent.

mod blockers;
mod lagging;
pub(super) mod limits;
mod loki_frames;
pub(crate) mod merged_request;
mod merging;
pub(in crate::delivery) mod order;
mod rebuild;
pub(super) mod request_builder;
pub(super) mod shards;
mod stream_bodies;
mod time_order;

use std::{cell::LazyCell, collections::VecDeque, sync::Arc};

use hashbrown::HashMap;
use protos::Signal;
use tokio::time::Instant;

pub(super) use self::merging::OpenBatch;
use self::{merged_request::MergedRequest, order::OrderKeys};
use super::{QueueConsumer, attempt::progress::RequestProgress, failure::retry::RetryState};
use crate::delivery::{PayloadFormat, order::RecordOrder};

pub(super) struct RequestWindow<'a> {
    consumer: &'a QueueConsumer,
    format: PayloadFormat,
    requests: VecDeque<WindowRequest>,
    /// For each series or stream, the last request that has it. That request may have completed.
    holders: HashMap<u64, wal::Position>,
    /// Whether `holders` covers all records.
    is_indexed: bool,
    read: wal::Counts,
    /// The requests in flight that the reader has not reached again since a [rebuild], oldest first.
    carried: VecDeque<WindowRequest>,
    /// The last record that was in flight at that rebuild.
    last_carried: Option<wal::Position>,
    /// Until then, only complete requests pass [lagging] streams.
    next_pass: Option<Instant>,
}

struct WindowRequest {
    /// Its first record, which identifies it.
    first: wal::Position,
    body: WindowBody,
    /// Set while more records may be merged into it.
    batch: Option<OpenBatch>,
    epoch: u64,
    /// Its size in the WAL.
    size: wal::Counts,
    read_before: wal::Counts,
    keys: OrderKeys,
    /// Its series or streams that are indexed, except those known to be delivered.
    hashes: Vec<u64>,
    /// The earlier requests that it directly follows in a series or stream, or would make too old.
    blockers: Vec<wal::Position>,
    has_failed: bool,
    /// Whether it must stay behind a failed request, directly or through others.
    is_held: bool,
    /// Whether only some of its streams are left.
    is_lagging: bool,
}

pub(super) enum WindowBody {
    Loaded(Box<MergedRequest>),
    /// These records must be read again.
    Unloaded(Arc<[wal::Position]>),
    InFlight(Arc<[wal::Position]>),
}

/// The request to send next, or why there is none.
#[derive(Debug, Default)]
pub(super) struct WindowScan {
    /// Its index.
    pub(super) next: Option<usize>,
    /// When the next batch or retry is due.
    pub(super) wake_at: Option<Instant>,
    /// Whether a complete request waits for an earlier one.
    pub(super) is_blocked: bool,
    /// Whether records that are yet to be read would have to wait too.
    pub(super) is_barred: bool,
}

impl WindowRequest {
    fn is_in_flight(&self) -> bool {
        matches!(self.body, WindowBody::InFlight(_))
    }
}

impl WindowScan {
    fn wake_by(&mut self, time: Instant) {
        self.wake_at = Some(self.wake_at.map_or(time, |other| other.min(time)));
    }
}

impl<'a> RequestWindow<'a> {
    pub(super) fn new(consumer: &'a QueueConsumer) -> Self {
        Self {
            consumer,
            format: consumer.sender.payload_format,
            requests: VecDeque::new(),
            holders: HashMap::new(),
            is_indexed: true,
            read: wal::Counts::default(),
            carried: VecDeque::new(),
            last_carried: None,
            next_pass: None,
        }
    }

    fn index_of(&self, first: wal::Position) -> Option<usize> {
        find_request(&self.requests, first)
    }

    /// Returns a record, unless it is in flight or entered the window with its failed request.
    pub(super) fn unless_restored(
        &self,
        entry: wal::Entry,
        state: &RetryState,
    ) -> Option<wal::Entry> {
        if self.is_carried(entry.position) {
            return None;
        }
        let first = state.request_start(entry.position);
        first
            .and_then(|first| self.index_of(first))
            .is_none()
            .then_some(entry)
    }

    /// Whether an earlier record than this one may be pending.
    pub(super) fn has_older(&self, record: wal::Position) -> bool {
        let oldest = self.requests.front();
        self.last_carried >= Some(record) || oldest.is_some_and(|oldest| oldest.first < record)
    }

    pub(super) fn has_failed(&self) -> bool {
        self.requests.iter().any(|request| request.has_failed)
    }

    /// Adds a request after all others. Without a `batch`, it is complete.
    pub(super) fn push(
        &mut self,
        request: MergedRequest,
        batch: Option<OpenBatch>,
        has_failed: bool,
    ) {
        self.readmit_before(request.first_position());
        let epoch = request.first().stamp.epoch;
        if self
            .requests
            .back()
            .is_some_and(|last| self.is_barrier(last, epoch))
        {
            self.close_batches(self.requests.len());
        }

        let mut keys = OrderKeys::new(self.format);
        let mut size = wal::Counts::default();
        for (record, _) in request.spans() {
            keys.push(&record.frame);
            size += limits::record_size(record);
        }
        self.requests.push_back(WindowRequest {
            first: request.first_position(),
            body: WindowBody::Loaded(Box::new(request)),
            batch,
            epoch,
            size,
            read_before: self.read,
            keys,
            hashes: Vec::new(),
            blockers: Vec::new(),
            has_failed,
            is_held: false,
            is_lagging: false,
        });
        self.read += size;
        self.is_indexed = false;
        self.close_if_full(self.requests.len() - 1);
    }

    /// Whether no data of this epoch may pass a request. Concurrent requests park their series in any
    /// order, and peers rely on the first record of a parked queue having its lowest epoch.
    fn is_barrier(&self, earlier: &WindowRequest, epoch: u64) -> bool {
        let order = self.consumer.order.as_ref();
        self.is_sequential() || earlier.epoch != epoch && order.is_some_and(RecordOrder::has_epochs)
    }

    fn is_sequential(&self) -> bool {
        self.consumer.settings.consumers <= 1
    }

    /// Finds the oldest request that may be sent. A batch that is not full qualifies only if the
    /// reader `is_caught_up`.
    pub(super) fn scan(&mut self, state: &RetryState, is_caught_up: bool) -> WindowScan {
        loop {
            let batches = self.open_batches();
            let scan = self.scan_once(state, is_caught_up);
            // A batch is closed when a later request turns out to wait for it.
            if scan.next.is_some() || self.open_batches() == batches {
                return scan;
            }
        }
    }

    fn scan_once(&mut self, state: &RetryState, is_caught_up: bool) -> WindowScan {
        let shutdown = self.consumer.ctx.services().shutdown();
        let is_draining = is_caught_up && shutdown.is_draining();
        let now = LazyCell::new(Instant::now);
        let is_future = |time: &Instant| *time > *now;
        let mut scan = WindowScan::default();

        for index in 0..self.requests.len() {
            let request = &self.requests[index];
            let is_complete = request.batch.is_none();
            if request.is_in_flight() || !is_complete && !is_caught_up {
                continue;
            }

            let due = match &request.batch {
                Some(batch) => Some(batch.deadline).filter(|_| !is_draining),
                None if request.has_failed => state.retry_at(request.first),
                None => None,
            };
            if let Some(due) = due.filter(is_future) {
                scan.wake_by(due);
                if is_complete {
                    scan.is_barred |= self.is_sequential();
                    self.unload(index);
                }
                continue;
            }

            if index > 0 {
                self.index_keys();
                let request = &self.requests[index];
                if request.blockers.is_empty() {
                    let mut earlier = self.requests.range(..index);
                    if earlier.any(|other| self.is_barrier(other, request.epoch)) {
                        scan.is_barred = true;
                        break;
                    }
                    self.block_if_far_ahead(index);
                }

                let request = &self.requests[index];
                if !request.blockers.is_empty() && !self.may_pass_lagging(index, state, &mut scan) {
                    scan.is_blocked |= is_complete;
                    if is_complete && request.is_held {
                        self.unload(index);
                    }
                    continue;
                }
            }
            scan.next = Some(index);
            break;
        }
        scan
    }

    pub(super) fn body_mut(&mut self, index: usize) -> &mut WindowBody {
        &mut self.requests[index].body
    }

    /// Frees the body of a complete request that has to wait for a backoff.
    fn unload(&mut self, index: usize) {
        if let WindowBody::Loaded(request) = &self.requests[index].body {
            self.set_unloaded(index, request.record_positions());
        }
    }

    fn set_unloaded(&mut self, index: usize, records: Arc<[wal::Position]>) {
        self.index_keys();
        let request = &mut self.requests[index];
        request.keys.release_frames();
        request.body = WindowBody::Unloaded(records);
    }

    /// Marks a request as in flight, and returns it. It must be loaded.
    pub(super) fn start(&mut self, index: usize) -> Option<MergedRequest> {
        // During a backlog the reader never catches up, so a rare kind of batch would stay open.
        for earlier in self.requests.range_mut(..index) {
            earlier
                .batch
                .take_if(|batch| earlier.blockers.is_empty() && batch.deadline <= Instant::now());
        }

        let request = &mut self.requests[index];
        request.batch = None;
        let WindowBody::Loaded(body) = &mut request.body else {
            return None;
        };
        // Concurrent requests need these timestamps anyway, so this saves a decompression.
        if self.format == PayloadFormat::Otlp(Signal::Logs) && self.consumer.separates_old_streams()
        {
            body.lines_from = request.keys.oldest_time();
        }
        let in_flight = WindowBody::InFlight(body.record_positions());
        match std::mem::replace(&mut request.body, in_flight) {
            WindowBody::Loaded(request) => Some(*request),
            WindowBody::Unloaded(_) | WindowBody::InFlight(_) => None,
        }
    }

    /// Keeps the place of a request that has failed or was deferred.
    pub(super) fn put_back(&mut self, request: &MergedRequest, progress: &RequestProgress) {
        if let Some(index) = self.index_of(request.first_position()) {
            self.requests[index].has_failed = !progress.is_deferred;
            self.set_unloaded(index, request.record_positions());
            self.keep_pending_streams(index, request, progress);
            self.update_held();
        }
    }

    /// Removes a request that has left the queue.
    pub(super) fn complete(&mut self, first: wal::Position) {
        let Some(completed) = self
            .index_of(first)
            .and_then(|index| self.requests.remove(index))
        else {
            return;
        };
        if !self.format.needs_order() {
            return;
        }

        for request in &mut self.requests {
            request.blockers.retain(|blocker| *blocker != first);
        }
        if !completed.blockers.is_empty() {
            // Its followers relied on it to stay behind those.
            self.reindex();
        } else if completed.has_failed {
            self.update_held();
        }
        if self
            .requests
            .iter()
            .all(|request| request.hashes.is_empty())
        {
            self.holders = HashMap::new();
        }
    }
}

fn find_request(requests: &VecDeque<WindowRequest>, first: wal::Position) -> Option<usize> {
    if first < requests.front()?.first {
        return None;
    }
    requests
        .binary_search_by_key(&first, |request| request.first)
        .ok()
}
