//! Samples the input of one component, at a limited rate.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::broadcast::error::RecvError,
    time::{Instant, sleep},
};

use super::{RecentSearches, table::ComponentLabelSets};
use crate::{
    batch::offload,
    graph::{ComponentPort, Tap},
};

/// The bytes that all components together may inspect per second.
const BYTES_PER_SECOND: f64 = 256.0 * 1024.0;

/// How many seconds of that rate an idle component can save up.
const BURST_SECONDS: f64 = 30.0;

/// The factor by which a recent search raises the rate.
const SEARCH_FACTOR: f64 = 16.0;

/// The fixed cost of a batch, in bytes.
const BATCH_BYTES: usize = 1024;

/// Larger batches are skipped, because they are decompressed outside the memory budget.
const BATCH_BYTES_MAX: usize = 8 << 20;

pub(super) struct InputRecorder {
    /// A removed component's metrics exist for as long as its port does.
    port: Weak<ComponentPort>,
    /// `None` during a pause, so that the component does not copy its batches.
    tap: Option<Tap>,
    bytes_per_second: f64,
    sets: Arc<Mutex<ComponentLabelSets>>,
    searches: Arc<RecentSearches>,
}

impl InputRecorder {
    /// Subscribes to one of `component_count` components.
    pub(super) fn new(
        port: &Arc<ComponentPort>,
        component_count: usize,
        sets: Arc<Mutex<ComponentLabelSets>>,
        searches: Arc<RecentSearches>,
    ) -> Self {
        Self {
            port: Arc::downgrade(port),
            tap: Some(port.tap()),
            bytes_per_second: BYTES_PER_SECOND / component_count as f64,
            sets,
            searches,
        }
    }

    /// Records batches until the component is removed.
    pub(super) async fn run(mut self) {
        let mut credit = self.bytes_per_second * BURST_SECONDS;
        let mut credited_at = Instant::now();
        while let Some(mut tap) = self.tap.take().or_else(|| Some(self.port.upgrade()?.tap())) {
            let batch = loop {
                match tap.recv().await {
                    Ok(batch) => break batch,
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return,
                }
            };

            let searches = self.searches.active();
            let factor = if searches.is_empty() {
                1.0
            } else {
                SEARCH_FACTOR
            };
            let rate = self.bytes_per_second * factor;
            let idle = std::mem::replace(&mut credited_at, Instant::now()).elapsed();
            credit = (credit + idle.as_secs_f64() * rate).min(rate * BURST_SECONDS);

            // Batches that wait in the tap are outside the memory budget.
            let bytes = batch.payload.uncompressed_bytes() as usize;
            self.tap = ((bytes as f64) < credit).then_some(tap);
            let sets = self.sets.clone();
            let record = move || match bytes {
                ..=BATCH_BYTES_MAX => sets.lock().record(&batch, &searches),
                _ => 0,
            };
            let inspected = offload(bytes.min(BATCH_BYTES_MAX), record).await;
            credit -= (BATCH_BYTES + inspected.unwrap_or(bytes)) as f64;

            if credit < 0.0 {
                self.tap = None;
                // The jitter keeps the samples from following the intervals of the senders.
                let seconds = -credit / rate + rand::random::<f64>();
                tokio::select! {
                    () = sleep(Duration::from_secs_f64(seconds)) => {}
                    () = self.searches.added.notified() => credit = 0.0,
                }
            }
        }
    }
}
