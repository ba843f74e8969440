//! Moves the failing items of a request to the [parked queues](crate::delivery::parking).

use std::collections::BTreeMap;

use super::{
    QueueConsumer,
    merged_request::{MergedRequest, within},
    retry::RetryableFailure,
};
use crate::{
    batch::CodecError,
    delivery::{
        bisect::progress::{ParkScope, RequestProgress},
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
        let loaded = tokio::task::spawn_blocking(move || pair.load_parked(&wal)).await;
        loaded.unwrap_or(Err(wal::Error::Closed))
    }

    /// Marks the items for parking whose origins have older data in a parked queue.
    pub(super) fn divert_held_origins(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        includes_suspects: bool,
    ) {
        let parked = &self.slot.pair.parked;
        if !parked.holds_any(self.context.level) {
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

        let holders = parked.holders(self.context.level, &origins);
        if !holders.is_empty() {
            request.ensure_order(progress, None);
            progress.park_origins(includes_suspects, |origin| {
                holders.contains_key(&format.order_key(origin))
            });
        }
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
            let key = &self.context.key;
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

        let mut items_by_level: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for (sub, scope) in progress.parking() {
            let next_level = match scope {
                ParkScope::Origins => self.context.level + 1,
                ParkScope::Items => ITEM_LEVEL.max(self.context.level + 1),
            };
            let items = order.items(&sub.range);
            let origins: Vec<u64> = items.iter().map(origin_of).collect();
            let holders = parked.holders(self.context.level, &origins);
            for (item, origin) in items.into_iter().zip(origins) {
                let level = holders.get(&origin).copied().unwrap_or(next_level);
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

            items.sort_unstable();
            for (record, span) in request.spans() {
                let items = within(items, &span);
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
        let opened = tokio::task::spawn_blocking(move || pair.open_parked(&wal, level)).await;
        opened.unwrap_or(Err(wal::Error::Closed))
    }
}
