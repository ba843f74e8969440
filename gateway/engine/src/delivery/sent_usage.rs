//! Measures delivered data for the usage of its tenant, in the units in which it was accepted.

use std::sync::Arc;

use protos::{loki, prometheus::SeriesIndex};

use super::{
    consumer::{attempt::progress::RequestProgress, window::merged_request::MergedRequest},
    payload_format::PayloadFormat,
    record::StoredRecord,
};
use crate::{
    batch::{OtlpFrame, QueueKey, SignalUsage, index_cache, otlp_series},
    tenancy::TenantRegistry,
};

/// Counts the data of one signal and tenant that one destination has accepted.
#[derive(Debug)]
pub(super) struct SentUsageMeter {
    pub(super) tenants: TenantRegistry,
    pub(super) destination: Arc<str>,
    pub(super) key: QueueKey,
    pub(super) format: PayloadFormat,
}

impl SentUsageMeter {
    /// Counts the acknowledged records of a request, each by its index and its undelivered items.
    pub(super) fn count_records(
        &self,
        request: &MergedRequest,
        progress: &RequestProgress,
        acknowledged: &[(usize, u64)],
    ) {
        let records = Vec::from_iter(request.spans());
        let counts_series = self.counts_series();
        let mut lost: Vec<u64> = Vec::new();
        if counts_series {
            let losses = progress.losses().iter();
            lost.extend(losses.flat_map(|loss| progress.items(&loss.range)));
            lost.sort_unstable();
        }

        let mut total = SignalUsage::default();
        for (index, undelivered) in acknowledged {
            let (record, span) = &records[*index];
            // A replayed dead letter includes the items that were counted the first time.
            let items = record
                .items
                .saturating_sub(undelivered + record.stored_before);
            if items == 0 {
                continue;
            }
            total += SignalUsage::share(self.size_of(record), record.items, items);

            if counts_series && *undelivered == 0 {
                self.record_series(&record.frame);
            } else if counts_series && let Ok(body) = record.plain() {
                let is_delivered = |item: u64| lost.binary_search(&(span.start + item)).is_err();
                self.record_series_in(&self.format.select(&body, is_delivered));
            }
        }
        self.count(total);
    }

    /// Counts a request that was sent without a queue. Its backend does not name rejected series.
    pub(super) fn count_request(&self, frame: &OtlpFrame, items: u64, delivered: u64) {
        if delivered > 0 && self.counts_series() {
            self.record_series(frame);
        }
        self.count(SignalUsage::share(frame.plain_length, items, delivered));
    }

    fn count(&self, sent: SignalUsage) {
        let QueueKey { signal, tenant } = &self.key;
        if sent.items > 0 {
            self.tenants
                .count_sent(tenant, &self.destination, *signal, sent);
        }
    }

    /// See [`crate::batch::Payload::uncompressed_bytes`].
    fn size_of(&self, record: &StoredRecord) -> u64 {
        match (self.format, record.line_bytes) {
            (PayloadFormat::Loki, 0) => record.plain().map_or(0, |body| line_bytes(&body)),
            (PayloadFormat::Loki, bytes) => bytes,
            _ => record.frame.plain_length,
        }
    }

    fn counts_series(&self) -> bool {
        self.format.has_series() && self.tenants.counts_series()
    }

    fn record_series(&self, frame: &OtlpFrame) {
        if self.format == PayloadFormat::Prometheus {
            if let Some(index) = index_cache::get_or_read(frame) {
                self.record_hashes(&index.hashes);
            }
        } else if let Ok(body) = frame.plain() {
            self.record_series_in(&body);
        }
    }

    fn record_series_in(&self, body: &[u8]) {
        self.record_hashes(&if self.format == PayloadFormat::Prometheus {
            SeriesIndex::new(body).hashes
        } else {
            otlp_series::uniform_hashes(body)
        });
    }

    fn record_hashes(&self, hashes: &[u64]) {
        self.tenants
            .record_sent_series(&self.key.tenant, &self.destination, hashes);
    }
}

/// The size of the lines and the structured metadata in a Loki push request.
fn line_bytes(body: &[u8]) -> u64 {
    let mut bytes = 0_usize;
    for entry in loki::streams(body).flat_map(loki::Stream::entries) {
        let (_, line) = entry.read(|name, value| bytes += name.len() + value.len());
        bytes += line.len();
    }
    bytes as u64
}
