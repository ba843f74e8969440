//! The reference sender: one queue per client, no merging, and retries as the specifications say.
//!
//! It sends to a copy of the backend after the run. Retryable faults end, so they cost it nothing. A
//! permanent rejection that depends on timing hits the same items as it did for the gateway.

use std::collections::BTreeSet;

use super::backend::ModelBackend;

/// The items that a backend stores if each of these client requests is sent to it unchanged.
pub(super) fn stored_items(backend: &ModelBackend, requests: &[Vec<u32>]) -> BTreeSet<u32> {
    let copy = backend.empty_copy();
    let rejected = backend.state().rejected_by_timing.clone();

    for request in requests {
        let items: Vec<u32> = request
            .iter()
            .copied()
            .filter(|id| !rejected.contains(id))
            .collect();
        copy.receive(&items);
    }
    copy.state().stored.keys().copied().collect()
}
