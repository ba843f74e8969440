//! Moves the failing items of a request to the [parked queues](crate::delivery::parking).

use std::{
    collections::{BTreeMap, HashMap},
    ops::Range,
};

use super::retryable::RetryableFailure;
use crate::{
    batch::{CodecError, QueueLocation},
    delivery::{
        bisect::item_order::ItemOrder,
        consumer::{
            QueueConsumer,
            attempt::progress::{ParkScope, RequestProgress},
            window::merged_request::{MergedRequest, items_within},
        },
        parking::{FIRST_PARKED, LIMITED_PARKED, stream_marks::StreamMark},
    },
};

/// Why items could not be parked. They stay in their queue.
#[derive(Debug, thiserror::Error)]
enum ParkError {
    #[error(transparent)]
    Open(#[from] wal::Error),
    #[error(transparent)]
    Commit(#[from] wal::CommitError),
    #[error(transparent)]
    Decode(#[from] CodecError),
    #[error("the parked queue has reached its maximum number of series or streams")]
    TooManyOrigins,
}

impl QueueConsumer {
    /// Opens and indexes the queues that an earlier run or configuration has parked data in.
    pub(crate) async fn load_parked(&self) -> Result<(), wal::Error> {
        let wal = self.ctx.services().wal();
        if !self.slot.pair.may_have_unindexed(wal) {
            return Ok(());
        }

        let wal = wal.clone();
        let pair = self.slot.pair.clone();
        let location = self.slot.location;
        let loaded = wal::spawn_blocking(move || pair.load_parked(&wal, location)).await;
        loaded.unwrap_or(Err(wal::Error::Closed))
    }

    /// Lets the marked streams share requests again that have succeeded, and have no backlog here or in
    /// a parked queue.
    pub(crate) fn unmark_recovered_streams(&self, request: &MergedRequest) {
        let parked = &self.slot.pair.parked;
        if self.slot.location.is_parked() || !parked.marks.has_delivered() {
            return;
        }
        // Requests of the same streams are sent one at a time, while the next one is being filled.
        let requests = if request.payload_format.is_ordered() {
            1
        } else {
            self.concurrency()
        };
        let in_progress = request.entries.len() * (requests + 1);
        if self.queue.pending_records() <= in_progress as u64 {
            parked.unmark_recovered(self.slot.location);
        }
    }

    /// Marks the items for parking whose origins have older data in a parked queue or on another
    /// node.
    pub(crate) fn divert_held_origins(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
    ) {
        let parked = &self.slot.pair.parked;
        let waiting = self.waiting_items(request);
        if !parked.holds_any(self.slot.location) && waiting.is_empty() {
            return;
        }

        let format = request.payload_format;
        // A request without an item order is sent without recompression, so it gets none yet.
        let order = progress
            .order
            .clone()
            .unwrap_or_else(|| request.item_order().into());
        let all_items = 0..request.items();
        let origins = order.origins(&all_items);
        let origins: Vec<u64> = origins.map(|origin| format.order_key(origin)).collect();

        let mut holders = parked.holders(self.slot.location, &origins);
        holders.extend(waiting_queues(request, &order, waiting));
        if !holders.is_empty() {
            request.ensure_order(progress);
            progress.park_origins(|origin| holders.contains_key(&format.order_key(origin)));
        }
    }

    /// The items that must wait for their previous owners, each range with the epoch of its move.
    fn waiting_items(&self, request: &MergedRequest) -> Vec<(Range<u64>, u64)> {
        let mut moved = self.moved_items(request);
        moved.retain(|(_, epoch)| {
            self.order
                .as_ref()
                .is_some_and(|order| order.has_backlog_before(*epoch))
        });
        moved
    }

    /// The items of this node's main queue whose series have moved here recently.
    fn moved_items(&self, request: &MergedRequest) -> Vec<(Range<u64>, u64)> {
        let is_ordered = self.order.is_some() && request.payload_format.is_ordered();
        if !is_ordered || self.slot.location != QueueLocation::First {
            return Vec::new();
        }
        let spans = request
            .spans()
            .map(|(record, span)| (span, record.stamp.owned_since));
        spans.filter(|(_, epoch)| *epoch > 0).collect()
    }

    /// Commits the items that are marked for parking.
    ///
    /// # Errors
    /// Returns a failure if the WAL does not accept them. They are then pending again.
    pub(crate) async fn commit_parked(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
    ) -> Result<(), RetryableFailure> {
        let result = self.append_parked(request, progress).await;
        let cause = progress.end_parking(result.is_ok());

        if let Err(error) = result {
            let message = format!("failed to park data that keeps failing or has to wait: {error}");
            return Err(RetryableFailure {
                message,
                ..cause.unwrap_or_else(|| RetryableFailure::local(""))
            });
        }

        if let Some(cause) = cause {
            // The backend has accepted data that was behind these items.
            if self
                .sender
                .health
                .was_probed_after(request.first_position())
            {
                self.slot.pair.parked.record_accepted();
            }
            let key = &self.sender.key;
            if self.may_log("parking") {
                tracing::warn!(
                    component = %self.ctx.id(), signal = %key.signal, tenant = %key.tenant,
                    "parked data that keeps failing, so that other data can pass it: {}", cause.message
                );
            }
        }
        Ok(())
    }

    async fn append_parked(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
    ) -> Result<(), ParkError> {
        let parked = &self.slot.pair.parked;
        let order = request.ensure_order(progress);
        let origin_of = |item: &u64| request.payload_format.order_key(order.origin_of(*item));

        // The wait may have ended since the items were marked.
        let moved = match progress.park_cause {
            Some(_) => self.waiting_items(request),
            None => self.moved_items(request),
        };
        let waiting = waiting_queues(request, &order, moved);

        let next_level = |scope: ParkScope| match (self.slot.location, scope) {
            (_, ParkScope::OverLimit) => LIMITED_PARKED,
            (QueueLocation::Parked(level), _) => QueueLocation::Parked(level + 1),
            _ => FIRST_PARKED,
        };
        let mut targets: BTreeMap<(u64, ParkScope), (QueueLocation, Vec<u64>)> = BTreeMap::new();
        for (sub, scope) in progress.parking() {
            let items = order.items(&sub.range);
            let origins: Vec<u64> = items.iter().map(origin_of).collect();
            let holders = parked.holders(self.slot.location, &origins);
            for (item, origin) in items.iter().zip(origins) {
                let holder = holders.get(&origin);
                let waits = holder.filter(|holder| holder.is_waiting());
                let (location, scope) = match waits.or(waiting.get(&origin)).or(holder) {
                    Some(location) => (*location, ParkScope::Origins),
                    None => (next_level(*scope), *scope),
                };
                let target = targets.entry((location.depth(), scope));
                target.or_insert((location, Vec::new())).1.push(*item);
            }
        }

        let mut appends = Vec::new();
        for ((_, scope), (location, items)) in &mut targets {
            let is_passable = *scope != ParkScope::Origins;
            if !is_passable && !parked.can_hold(*location, items.iter().map(origin_of)) {
                return Err(ParkError::TooManyOrigins);
            }

            let queue = self.open_parked(*location).await?;
            let queue = self.slot.pair.for_parking(queue);
            if let Some(delay) = progress.park_cause.as_ref().and_then(|cause| cause.after) {
                parked.delay(*location, delay);
            }

            let is_throttled = parked.marks.revision().is_some() && {
                let marks = parked.marks.find(items.iter().map(origin_of));
                marks.values().any(|mark| *mark == StreamMark::Throttled)
            };
            items.sort_unstable();
            for (record, span) in request.spans() {
                let items = items_within(items, &span);
                if !items.is_empty() {
                    let frame = request.frame_with(items, record.frame.codec).await?;
                    appends.push(wal::Append {
                        queues: (&queue).into(),
                        record: record.encode_part(
                            &frame,
                            items.len() as u64,
                            is_passable,
                            is_throttled,
                        ),
                    });
                }
            }
        }
        self.ctx.services().wal().commit(appends).await?;

        let samples = request.samples();
        for ((_, scope), (location, items)) in targets {
            if scope == ParkScope::Origins {
                parked.hold(location, items.iter().map(origin_of));
                let samples = items.iter().filter_map(|item| samples.get(*item as usize));
                parked.add_times(location, samples.map(|sample| sample.time));
            }
        }
        Ok(())
    }

    async fn open_parked(&self, location: QueueLocation) -> Result<wal::Queue, wal::Error> {
        if let Some(queue) = self.slot.pair.parked.queue(location) {
            return Ok(queue);
        }

        let wal = self.ctx.services().wal().clone();
        let pair = self.slot.pair.clone();
        let opened = wal::spawn_blocking(move || pair.open_parked(&wal, location)).await;
        opened.unwrap_or(Err(wal::Error::Closed))
    }
}

/// The queue in which each origin of these items waits.
fn waiting_queues(
    request: &MergedRequest,
    order: &ItemOrder,
    items: Vec<(Range<u64>, u64)>,
) -> HashMap<u64, QueueLocation> {
    let key_of = |item| request.payload_format.order_key(order.origin_of(item));
    let mut queues = HashMap::new();
    for (range, epoch) in items {
        queues.extend(range.map(|item| (key_of(item), QueueLocation::Waiting(epoch))));
    }
    queues
}
