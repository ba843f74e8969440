//! Copies the batches that pass a component to live debugging subscribers.

use std::sync::OnceLock;

use tokio::sync::broadcast;

use crate::batch::Batch;

/// How many batches a live debugging subscriber may lag before it misses some. They are outside the
/// memory budget, so that a subscriber never blocks a request.
const TAP_CAPACITY: usize = 16;

/// A live debugging subscription.
pub type Tap = broadcast::Receiver<Batch>;

/// The channel is created for the first subscriber, because its buffer is most of a port's memory.
#[derive(Default)]
pub(super) struct TapSender(OnceLock<broadcast::Sender<Batch>>);

impl TapSender {
    pub(super) fn subscribe(&self) -> Tap {
        let create = || broadcast::Sender::new(TAP_CAPACITY);
        self.0.get_or_init(create).subscribe()
    }

    pub(super) fn publish(&self, batch: &Batch) {
        if let Some(subscribers) = self.0.get().filter(|sender| sender.receiver_count() > 0) {
            let mut copy = batch.clone();
            copy.context.reservation = None;
            copy.context.revision = None;
            copy.context.generation = None;
            // An error means that the last subscriber has just left.
            let _ = subscribers.send(copy);
        }
    }
}
