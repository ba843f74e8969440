//! Notifies the engine when a running component's exports change.
//!
//! Each instance has a numbered publisher, so that a replaced instance cannot overwrite its
//! successor's exports.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use syntax::Value;
use tokio::{sync::mpsc, time::Instant};

/// A component's new exports.
#[derive(Debug)]
pub(super) struct PublishedExports {
    pub(super) id: Arc<str>,
    /// The instance that published them.
    pub(super) instance: u64,
    pub(super) exports: Value,
    /// Whether they may lack targets that are not discovered yet.
    pub(super) is_pending: bool,
    /// When they were published.
    pub(super) at: Instant,
    /// The instance's number of withdrawals at that time, and its current one.
    withdrawals: (u64, Arc<AtomicU64>),
}

impl PublishedExports {
    pub(super) fn is_withdrawn(&self) -> bool {
        self.withdrawals.0 != self.withdrawals.1.load(Ordering::Relaxed)
    }
}

/// The sending half of the channel to the engine.
#[derive(Clone, Debug)]
pub(super) struct ExportPublisher {
    sender: mpsc::UnboundedSender<PublishedExports>,
    instance: u64,
    last: Arc<AtomicU64>,
    waiting: Arc<AtomicU64>,
    withdrawals: Arc<AtomicU64>,
}

impl ExportPublisher {
    /// Creates a publisher that counts unprocessed updates in `waiting`.
    pub(super) fn new(
        waiting: Arc<AtomicU64>,
    ) -> (Self, mpsc::UnboundedReceiver<PublishedExports>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let instance = 0;
        let last = Arc::default();
        let publisher = Self {
            sender,
            instance,
            last,
            waiting,
            withdrawals: Arc::default(),
        };
        (publisher, receiver)
    }

    /// Creates the publisher for a new instance.
    pub(super) fn of_next_instance(&self) -> Self {
        let instance = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        Self {
            instance,
            withdrawals: Arc::default(),
            ..self.clone()
        }
    }

    /// The instance number.
    pub(super) fn instance(&self) -> u64 {
        self.instance
    }

    /// Makes the engine ignore the exports of this instance that it has not applied yet.
    pub(super) fn withdraw(&self) {
        self.withdrawals.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn publish(&self, id: &Arc<str>, exports: Value, is_pending: bool) {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        // If the engine is gone, so are the dependents.
        let _ = self.sender.send(PublishedExports {
            id: id.clone(),
            instance: self.instance,
            exports,
            is_pending,
            at: Instant::now(),
            withdrawals: (
                self.withdrawals.load(Ordering::Relaxed),
                self.withdrawals.clone(),
            ),
        });
    }
}
