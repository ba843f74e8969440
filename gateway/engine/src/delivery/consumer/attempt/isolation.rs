//! Separates the data that fails from the rest of its request, and marks it for parking.
//!
//! Parking valid data only delays it, so the search may stop early and needs no proof.

use std::collections::HashSet;

use protos::Signal;

use super::{
    halving::SecondHalf,
    histograms::RequestHistograms,
    progress::{ParkScope, RequestProgress},
    request_sender::RequestSender,
    sub_request::SubRequest,
};
use crate::delivery::{
    RetryCause,
    bisect::budget::HalvingKind,
    consumer::{failure::retryable::RetryableFailure, window::merged_request::MergedRequest},
    parking::LIMITED_PARKED,
};

/// The consecutive failures after which the search for the streams that Loki refuses ends.
const LIMITED_FAILURES_MAX: u32 = 8;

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

        // Loki has stored the valid streams already, so a longer search would only delay newer lines.
        let is_settled = matches!(failure.cause, RetryCause::Limited(_))
            && format.signal() == Signal::Logs
            && self.health.failures() > LIMITED_FAILURES_MAX;
        if !is_itemized && !is_settled && self.health.may_continue_search() {
            let by_item = || {
                let may_pass = was_passed && !format.has_series();
                SecondHalf::by_key(items, |item| item).filter(|_| may_pass)
            };
            // The search in a parked queue delays no other data, so it needs no budget.
            let has_budget = |_: &SecondHalf| {
                self.slot.location.is_parked() || self.halving_budget.try_spend(HalvingKind::Items)
            };
            let by_type = || RequestHistograms::new(request).second_half(items);
            let half = SecondHalf::by_record(request, items).or_else(by_type);
            let half = half.or_else(|| {
                let half = SecondHalf::by_key(items, key_of).or_else(by_item);
                half.filter(has_budget)
            });
            if let Some(half) = half {
                return half.split(progress, sub);
            }
        }

        // Newer data need not wait if it has passed already, or if it can be stored at all times.
        let is_about_items = if format.has_series() {
            was_passed && self.health.was_probed_after(request.record_of(items[0]))
        } else {
            is_itemized || was_passed && origins.len() == 1
        };
        let scope = match failure.cause {
            RetryCause::Limited(_) => ParkScope::OverLimit,
            _ if is_about_items => ParkScope::Items,
            _ => ParkScope::Origins,
        };
        if scope == ParkScope::OverLimit && format.signal() == Signal::Logs {
            self.slot.pair.parked.marks.suspect(origins.iter().copied());
        }
        self.health.record_parked();
        progress.park_cause = Some(failure);
        progress.park(sub, scope);
        if scope == ParkScope::Origins {
            progress.park_origins(|origin| {
                format.needs_order() && origins.contains(&format.order_key(origin))
            });
        }
    }

    /// Whether this failure shows that the backend accepts other data, and its data belongs in a
    /// deeper queue.
    pub(crate) fn parks_without_probe(&self, cause: RetryCause) -> bool {
        match cause {
            RetryCause::Limited(_) => self.slot.location.depth() < LIMITED_PARKED.depth(),
            RetryCause::Throttled => !self.slot.location.is_parked(),
            _ => false,
        }
    }
}
