//! Moves the failing items of a request to the [parked queues](crate::delivery::parking).

use std::{
    collections::{BTreeMap, HashMap},
    ops::Range,
};

use super::{
    QueueConsumer,
    merged_request::{MergedRequest, items_within},
    retry::RetryableFailure,
};
use crate::{
    batch::{CodecError, QueueLocation},
    delivery::{
        bisect::{
            item_order::ItemOrder,
            progress::{ParkScope, RequestProgress},
        },
        parking::ITEM_LEVEL,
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
    pub(super) async fn load_parked(&self) -> Result<(), wal::Error> {
        let wal = self.ctx.services().wal();
        if !self.slot.pair.has_parked_queues(wal) {
            return Ok(());
        }

        let wal = wal.clone();
        let pair = self.slot.pair.clone();
        let loaded = wal::spawn_blocking(move || pair.load_parked(&wal)).await;
        loaded.unwrap_or(Err(wal::Error::Closed))
    }

    /// Marks the items for parking whose origins have older data in a parked queue or on another
    /// node.
    pub(super) fn divert_held_origins(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        includes_suspects: bool,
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
        holders.extend(waiting_levels(request, &order, waiting));
        if !holders.is_empty() {
            request.ensure_order(progress, None);
            progress.park_origins(includes_suspects, |origin| {
                holders.contains_key(&format.order_key(origin))
            });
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
        if self.order.is_none() || self.slot.location != QueueLocation::First {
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
    pub(super) async fn commit_parked(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
    ) -> Result<(), RetryableFailure> {
        let result = self.append_parked(request, progress).await;
        let cause = progress.end_parking(result.is_ok());

        if let Err(error) = result {
            return Err(RetryableFailure {
                may_depend_on_data: cause.is_some(),
                message: format!(
                    "failed to park data that the backend keeps failing on: {error}; \
                     `corten queue drop --parked` frees the space of parked data"
                ),
                ..RetryableFailure::default()
            });
        }

        if let Some(cause) = cause {
            let key = &self.sender.key;
            tracing::warn!(
                component = %self.ctx.id(), signal = %key.signal, tenant = %key.tenant,
                "parked data that keeps failing, so that other data can pass it: {}", cause.message
            );
        }
        Ok(())
    }

    async fn append_parked(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
    ) -> Result<(), ParkError> {
        let parked = &self.slot.pair.parked;
        let order = request.ensure_order(progress, None);
        let origin_of = |item: &u64| request.payload_format.order_key(order.origin_of(*item));

        // The wait may have ended since the items were marked.
        let moved = match progress.park_cause {
            Some(_) => self.waiting_items(request),
            None => self.moved_items(request),
        };
        let waiting = waiting_levels(request, &order, moved);

        let mut items_by_level: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for (sub, scope) in progress.parking() {
            let next_level = match scope {
                ParkScope::Origins => self.sender.level + 1,
                ParkScope::Items => ITEM_LEVEL.max(self.sender.level + 1),
            };
            let items = order.items(&sub.range);
            let origins: Vec<u64> = items.iter().map(origin_of).collect();
            let holders = parked.holders(self.slot.location, &origins);
            for (item, origin) in items.into_iter().zip(origins) {
                let level = match holders.get(&origin) {
                    Some(level) if QueueLocation::Parked(*level).is_waiting() => *level,
                    holder => waiting
                        .get(&origin)
                        .or(holder)
                        .copied()
                        .unwrap_or(next_level),
                };
                items_by_level.entry(level).or_default().push(item);
            }
        }

        let mut appends = Vec::new();
        for (level, items) in &mut items_by_level {
            if !parked.can_hold(*level, items.iter().map(origin_of)) {
                return Err(ParkError::TooManyOrigins);
            }

            let queue = self.open_parked(*level).await?.for_transfer();
            if let Some(delay) = progress.park_cause.as_ref().and_then(|cause| cause.after) {
                parked.delay(*level, delay);
            }

            items.sort();
            for (record, span) in request.spans() {
                let items = items_within(items, &span);
                if !items.is_empty() {
                    let frame = request.frame_with(items, record.frame.codec).await?;
                    appends.push(wal::Append {
                        queues: (&queue).into(),
                        record: record.encode_part(&frame, items.len() as u64),
                    });
                }
            }
        }
        self.ctx.services().wal().commit(appends).await?;

        for (level, items) in items_by_level {
            parked.hold(level, items.iter().map(origin_of));
        }
        Ok(())
    }

    async fn open_parked(&self, level: u64) -> Result<wal::Queue, wal::Error> {
        if let Some(queue) = self.slot.pair.parked.queue(level) {
            return Ok(queue);
        }

        let wal = self.ctx.services().wal().clone();
        let pair = self.slot.pair.clone();
        let opened = wal::spawn_blocking(move || pair.open_parked(&wal, level)).await;
        opened.unwrap_or(Err(wal::Error::Closed))
    }
}

/// The level in which each origin of these items waits.
fn waiting_levels(
    request: &MergedRequest,
    order: &ItemOrder,
    items: Vec<(Range<u64>, u64)>,
) -> HashMap<u64, u64> {
    let mut levels = HashMap::new();
    for (range, epoch) in items {
        let level = QueueLocation::waiting(epoch).level();
        levels.extend(range.map(|item| {
            (
                request.payload_format.order_key(order.origin_of(item)),
                level,
            )
        }));
    }
    levels
}
