//! Separates the data that fails from the rest of its request, and marks it for parking.
//!
//! Parking valid data only delays it, so the search may stop early and needs no proof.

use std::collections::HashSet;

use super::{
    halving::SecondHalf, merged_request::MergedRequest, request_sender::RequestSender,
    retry::RetryableFailure,
};
use crate::delivery::{
    RetryCause,
    bisect::{
        progress::{ParkScope, RequestProgress},
        sub_request::SubRequest,
    },
};

impl RequestSender {
    /// Halves a failed sub-request, or else marks it for parking. It `is_itemized` if the backend
    /// named exactly these items.
    pub(super) fn isolate(
        &self,
        failure: RetryableFailure,
        is_itemized: bool,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        sub: SubRequest,
    ) {
        let format = self.payload_format;
        let order = request.ensure_order(progress);
        let items = order.items(&sub.range);
        let key_of = |item| format.order_key(order.origin_of(item));
        let origins: HashSet<u64> = items.iter().map(|item| key_of(*item)).collect();
        // Lines of a throttled stream may succeed one by one, but must stay in order.
        let was_passed = failure.cause != RetryCause::Throttled && self.health.was_passed(&origins);

        if !is_itemized && self.health.may_continue_search() {
            let by_item = || {
                let may_pass = was_passed && !format.has_series();
                SecondHalf::by_key(items, |item| item).filter(|_| may_pass)
            };
            // The search in a parked queue delays no other data, so it needs no budget.
            let has_budget =
                |_: &SecondHalf| self.slot.location.is_parked() || self.halving_budget.try_spend();
            let half = SecondHalf::by_record(request, items).or_else(|| {
                let half = SecondHalf::by_key(items, key_of).or_else(by_item);
                half.filter(has_budget)
            });
            if let Some(half) = half {
                return half.split(progress, sub);
            }
        }

        // Newer data need not wait if it has passed already, or if it can be stored at all times.
        let is_about_items = match failure.cause {
            RetryCause::Limited(_) => true,
            _ if format.has_series() => {
                was_passed && self.health.was_probed_after(request.record_of(items[0]))
            }
            _ => is_itemized || was_passed && origins.len() == 1,
        };
        self.health.record_parked();
        progress.park_cause = Some(failure);
        if is_about_items {
            progress.park(sub, ParkScope::Items);
        } else {
            progress.park(sub, ParkScope::Origins);
            progress.park_origins(|origin| {
                format.needs_order() && origins.contains(&format.order_key(origin))
            });
        }
    }
}
