//! Separates the origins that fail from the others in their request.
//!
//! Parking valid data only delays it, so the search may stop early and needs no proof.

use std::collections::HashSet;

use super::{
    merged_request::MergedRequest, request_sender::RequestSender, retry::RetryableFailure,
};
use crate::delivery::bisect::{
    progress::{ParkScope, RequestProgress},
    sub_request::{SendRoute, SubRequest},
};

/// The failures after which the failing parts of a request are parked whole. The consumer of the
/// parked queue continues the search, where it delays no other data.
const SEARCH_FAILURES_MAX: u32 = 64;

impl RequestSender {
    /// Halves a failed sub-request between its origins, or within an origin that partly works, or
    /// else marks it for parking. It `is_itemized` if the backend named exactly these items.
    pub(super) fn isolate(
        &self,
        failure: RetryableFailure,
        is_itemized: bool,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        sub: SubRequest,
    ) {
        let format = self.payload_format;
        let order = request.ensure_order(progress, Some(&sub));
        let mut distinct = HashSet::new();
        let origins = order
            .origins(&sub.range)
            .map(|origin| format.order_key(origin));
        let origins: Vec<u64> = origins.filter(|origin| distinct.insert(*origin)).collect();

        let probed_origin = self.health.probed_origin();
        let has_probed_origin = probed_origin.is_some_and(|origin| distinct.contains(&origin));
        // The backend accepts other items of this origin, and they may pass the failing ones.
        let is_about_items =
            !format.has_series() && (is_itemized || has_probed_origin && origins.len() == 1);

        progress.search_failures += 1;
        let has_budget = progress.search_failures < SEARCH_FAILURES_MAX;
        if !is_itemized && (has_budget || self.level > 0 && has_probed_origin) {
            if origins.len() > 1 {
                let later: HashSet<&u64> = origins[origins.len() / 2..].iter().collect();
                let is_later = |_, origin| later.contains(&format.order_key(origin));
                return progress.split_by(sub, is_later);
            }
            if has_probed_origin && sub.items() > 1 {
                let items = order.items(&sub.range);
                return progress.split_by(sub, |item, _| item >= items[items.len() / 2]);
            }
        }

        self.health.record_parked();
        progress.park_cause = Some(failure);
        if is_about_items {
            progress.park(sub, ParkScope::Items);
        } else {
            let is_bisecting = sub.route != SendRoute::Main;
            progress.park(sub, ParkScope::Origins);
            progress.park_origins(is_bisecting, |origin| {
                distinct.contains(&format.order_key(origin))
            });
        }
    }
}
