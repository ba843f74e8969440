//! Estimates the memory of OTTL functions that read all data points of a metric.

use protos::{Budget, Resource, Scope, Signal, resources};

/// Metrics up to this encoded size are not charged, which saves a pass over ordinary requests.
const FREE_BYTES: usize = 64 << 10;

/// The memory of a request's largest metric once it is decoded. OTTL decodes one at a time.
pub(crate) fn decoded_metric_bytes(body: &[u8]) -> usize {
    let metrics = resources(body)
        .flat_map(Resource::scopes)
        .flat_map(Scope::entries);
    let largest = metrics.map(<[u8]>::len).max().unwrap_or_default();
    if largest <= FREE_BYTES {
        return 0;
    }

    // OTTL reports a malformed metric itself.
    let counts = protos::check(Signal::Metrics, body, &Budget::UNLIMITED).unwrap_or_default();
    (counts.heap_estimate.saturating_mul(largest as u64) / body.len() as u64) as usize
}
