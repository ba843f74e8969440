//! The limits on a queue's requests: as configured, and as learned from the backend.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::link::BYTES_MIN;
use crate::{
    batch::MergeSettings,
    delivery::{
        QueueSettings, consumer::window::merged_request::MergedRequest,
        payload_format::PayloadFormat,
    },
};

/// How long a learned limit applies. The operator may have raised the backend's limit by then.
const LEARNED_LIFETIME: Duration = Duration::from_secs(5 * 60);

#[derive(Debug)]
pub(crate) struct RequestLimits {
    merging: Option<MergeSettings>,
    configured_bytes: Option<u64>,
    learned_bytes: Mutex<Option<(u64, Instant)>>,
}

impl RequestLimits {
    pub(crate) fn new(settings: Option<&QueueSettings>) -> Self {
        Self {
            merging: settings.and_then(|settings| settings.merging),
            configured_bytes: settings.and_then(|settings| settings.request_bytes_max),
            learned_bytes: Mutex::default(),
        }
    }

    /// The maximum uncompressed size.
    pub(crate) fn bytes_max(&self) -> Option<u64> {
        let learned = self
            .learned_bytes
            .lock()
            .filter(|(_, since)| since.elapsed() < LEARNED_LIFETIME);
        learned
            .map(|(bytes, _)| bytes)
            .into_iter()
            .chain(self.configured_bytes)
            .min()
    }

    /// The maximum number of items in each part of this request.
    pub(crate) fn items_max(&self, request: &MergedRequest) -> Option<u64> {
        // Remote write splits its requests when it queues them.
        if request.payload_format == PayloadFormat::Prometheus {
            return None;
        }

        let settings = request.first().merging.into_iter().chain(self.merging);
        settings
            .map(|merging| merging.items_max)
            .filter(|max| *max > 0)
            .min()
    }

    /// Limits the size after the backend found a request too large.
    pub(crate) fn limit_bytes(&self, bytes: u64) {
        *self.learned_bytes.lock() = Some((bytes.max(BYTES_MIN), Instant::now()));
    }
}
