//! Merges a record into one of the window's open batches.

use protos::Signal;
use tokio::time::Instant;

use super::{
    RequestWindow, WindowBody, WindowRequest,
    limits::record_size,
    merged_request::{MergeCandidate, MergeFit},
    order::OrderKeys,
};
use crate::{
    batch::Codec,
    delivery::{
        PayloadFormat, Uplink,
        consumer::{QueueConsumer, failure::retry::RetryState},
    },
};

/// How a request accepts more records.
#[derive(Clone, Copy, Debug)]
pub(in crate::delivery::consumer) struct OpenBatch {
    /// When it stops waiting for them. It still accepts them until it is sent.
    pub(in crate::delivery::consumer) deadline: Instant,
    /// The uncompressed size at which it stops waiting.
    pub(in crate::delivery::consumer) due_bytes: u64,
    /// The codec of the records that are forwarded without merging.
    pub(in crate::delivery::consumer) codec: Codec,
}

impl WindowRequest {
    /// Requests that are held will be sent one by one, so merging them is worth a recompression.
    fn forwarded_codec(&self, batch: OpenBatch) -> Codec {
        if self.is_held {
            Codec::Identity
        } else {
            batch.codec
        }
    }
}

impl QueueConsumer {
    /// Whether only records of the same resources may be merged. Loki reports only the last stream
    /// that it rejects, so one resource could hide the retryable error of another.
    fn keeps_resources_apart(&self, candidate: &MergeCandidate) -> bool {
        let Self {
            sender, settings, ..
        } = self;
        sender.payload_format == PayloadFormat::Otlp(Signal::Logs)
            && candidate.record.merging.or(settings.merging).is_none()
            && !settings.accepts_out_of_order
            && sender.destination.may_be_loki()
            && !sender.uplink_is(Uplink::is_corten)
    }
}

impl RequestWindow<'_> {
    pub(super) fn open_batches(&self) -> usize {
        self.requests
            .iter()
            .filter(|request| request.batch.is_some())
            .count()
    }

    /// Completes this many of the oldest requests.
    pub(in crate::delivery::consumer) fn close_batches(&mut self, requests: usize) {
        for request in self.requests.iter_mut().take(requests) {
            request.batch = None;
        }
    }

    /// Completes the oldest open batch that could then be sent, and returns whether there was one.
    pub(in crate::delivery::consumer) fn close_oldest_batch(&mut self) -> bool {
        self.requests
            .iter_mut()
            .any(|request| request.blockers.is_empty() && request.batch.take().is_some())
    }

    pub(super) fn close_if_full(&mut self, index: usize) {
        if self.has_failed() {
            self.index_keys();
        }
        let request = &mut self.requests[index];
        let (Some(batch), WindowBody::Loaded(body)) = (request.batch, &request.body) else {
            return;
        };
        if body.is_full(
            request.forwarded_codec(batch),
            self.consumer.settings.merging,
        ) {
            request.batch = None;
        } else if body.plain_bytes() >= batch.due_bytes {
            request.batch = Some(OpenBatch {
                deadline: Instant::now(),
                ..batch
            });
        }
    }

    /// Adds a record to an open batch if it fits and may pass the requests after that batch. Returns
    /// whether it did.
    pub(in crate::delivery::consumer) fn merge(
        &mut self,
        entry: &wal::Entry,
        state: &RetryState,
    ) -> bool {
        self.readmit_before(entry.position);
        if self.open_batches() == 0 {
            return false;
        }
        let Ok(candidate) = MergeCandidate::new(self.format, entry) else {
            return false;
        };
        let is_adjacent = self.open_batches() == 1
            && self
                .requests
                .back()
                .is_some_and(|last| last.batch.is_some());
        let may_pass = !is_adjacent || self.has_failed();

        let mut keys = OrderKeys::new(self.format);
        if may_pass {
            keys.push(&candidate.record.frame);
        }
        let hashes = (may_pass && self.format.is_ordered()).then(|| keys.take_hashes());
        let holders = hashes
            .as_ref()
            .map(|hashes| self.find_holders(hashes))
            .unwrap_or_default();
        let Some(index) = self.find_batch(&candidate, entry, &holders, state) else {
            return false;
        };

        let mut passed = self.requests.range_mut(index + 1..);
        if holders.last() > Some(&index)
            || passed.any(|other| other.is_outdated_by(&mut keys, self.consumer))
        {
            self.requests[index].batch = None;
            return false;
        }

        let request = &mut self.requests[index];
        let WindowBody::Loaded(body) = &mut request.body else {
            return false;
        };
        let size = record_size(&candidate.record);
        request.size += size;
        if let Some(hashes) = hashes {
            request.keys.push_hashed(&candidate.record.frame);
            body.add(candidate);
            self.add_hashes(index, &hashes);
        } else {
            request.keys.push(&candidate.record.frame);
            body.add(candidate);
            self.is_indexed = false;
        }
        self.read += size;
        self.close_if_full(index);
        true
    }

    /// The index of the batch that a record belongs in. If the record does not fit, it is closed.
    fn find_batch(
        &mut self,
        candidate: &MergeCandidate,
        entry: &wal::Entry,
        holders: &[usize],
        state: &RetryState,
    ) -> Option<usize> {
        let QueueConsumer {
            settings, order, ..
        } = self.consumer;
        let keeps_resources_apart = self.consumer.keeps_resources_apart(candidate);
        let mut holders = holders.iter().map(|index| &self.requests[*index]);
        let held_by = holders
            .rfind(|holder| holder.holds_followers())
            .map(|holder| holder.first);

        for (index, request) in self.requests.iter_mut().enumerate().rev() {
            let Some(batch) = request.batch else { continue };
            // Otherwise a failure would spread to all series through their batches.
            let waits_alike = held_by.map_or(!request.is_held, |holder| {
                holder == request.first || request.blockers.contains(&holder)
            });
            let codec = request.forwarded_codec(batch);
            let (true, WindowBody::Loaded(body)) = (waits_alike, &mut request.body) else {
                continue;
            };

            let fit = body.fit(candidate, codec, settings.merging);
            if fit == MergeFit::Different
                || keeps_resources_apart && !body.has_same_resources(candidate)
            {
                continue;
            }
            let fits = fit == MergeFit::Fits
                && state.initial_state(request.first) == state.initial_state(entry.position)
                && (!state.small_burst.is_assumed()
                    || body.is_within_timeout(&candidate.record, settings.merging))
                && order
                    .as_ref()
                    .is_none_or(|order| order.may_merge(body.first(), &entry.record));
            if !fits {
                request.batch = None;
            }
            return fits.then_some(index);
        }
        None
    }
}
