//! Makes dead letters of rejected items, and saves the valid items of their request.

use std::sync::atomic::Ordering;

use protos::Signal;

use super::{
    halving::SecondHalf,
    histograms::{RequestHistograms, is_about_histograms},
    progress::RequestProgress,
    request_sender::RequestSender,
    stale_samples,
    sub_request::{SendState, SubRequest},
};
use crate::delivery::{
    PayloadFormat, Rejection,
    bisect::{
        budget::HalvingKind,
        error_parser::{RejectionRules, count_named_lines, split_by_reason},
    },
    classify::{
        capping::is_capped,
        rejections::{RejectionCause, ValidItemsOutcome},
    },
    consumer::window::merged_request::MergedRequest,
    dead_letter::sanitize_message,
};

/// The dead letter reason of items that the backend rejected as duplicates or out of order because
/// an earlier attempt has stored them.
const REPLAYED: &str = "replayed";

impl RequestSender {
    /// Keeps a sub-request whose valid items are, or may be, stored as a dead letter.
    pub(super) fn keep_partly_stored(
        &self,
        rejection: &Rejection,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        sub: SubRequest,
    ) {
        if self.payload_format.signal() == Signal::Logs
            && rejection.rejected.is_none()
            && let Some(lines) = count_named_lines(&rejection.full_message, sub.items())
            && self.finds_named_streams(rejection, request, &progress.items(&sub.range))
        {
            let mut named = progress.clone();
            let mut stored = sub.clone();
            // A rejected line that is not found must not count as delivered.
            if self.remove_named(rejection, request, &mut named, &mut stored)
                && sub.items() - stored.items() >= lines
            {
                *progress = named;
                return;
            }
        }

        let reason = self.dead_letter_reason(rejection, request, &sub);
        let message = rejection.message.clone();
        let items = sub.items();
        // In a replay, the backend also rejects the items that it stored the first time.
        let stored_before = request.stored_before(&progress.items(&sub.range));
        let is_all_rejected = items == 1 || rejection.rejected == Some(items);
        if is_all_rejected && stored_before == 0 {
            return progress.lose(sub.range, reason, Some(message));
        }
        let rejected = rejection.rejected.unwrap_or(items);
        let rejected = rejected.min(items.saturating_sub(stored_before)).max(1);
        let body = || request.select(&progress.items(&sub.range)).ok();
        let kind = (self.key.signal, self.payload_format);
        let is_capped = is_capped(kind, rejection, items, body);
        if RequestHistograms::new(request).explain(rejection, &progress.items(&sub.range)) {
            let rejects_histograms = &self.slot.pair.rejects_histograms;
            rejects_histograms.store(true, Ordering::Relaxed);
        }
        progress.reject_some(&sub, rejected, reason, message, is_capped);
    }

    fn finds_named_streams(
        &self,
        rejection: &Rejection,
        request: &MergedRequest,
        sent: &[u64],
    ) -> bool {
        let rules = RejectionRules::read(self.payload_format, &rejection.full_message);
        if self.payload_format == PayloadFormat::Loki || rules.is_empty() {
            return true;
        }
        let records = request.spans_with(sent);
        let bodies: Result<Vec<_>, _> = records.map(|(record, _)| record.plain()).collect();
        bodies.is_ok_and(|bodies| rules.finds_every_stream(&bodies))
    }

    /// Makes the rest of a sub-request pending without the items that the error names, or else in two
    /// halves. One that cannot be halved becomes a dead letter.
    pub(super) fn halve_rejected(
        &self,
        rejection: &Rejection,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        mut sub: SubRequest,
    ) {
        if rejection.cause == RejectionCause::EmptyMetric && !sub.omits_empty_metrics {
            sub.omits_empty_metrics = true;
            request.ensure_order(progress);
            return progress.put_back(sub);
        }

        let before = sub.items();
        let histograms = RequestHistograms::new(request);
        if rejection.cause == RejectionCause::NativeHistogram {
            request.ensure_order(progress);
            if let Some(part) = progress.split_off(&mut sub, |item, _| histograms.contains(item)) {
                let message = rejection.message.clone();
                progress.lose(part.range, rejection.reason, Some(message));
            }
        } else {
            self.remove_named(rejection, request, progress, &mut sub);
        }
        if sub.items() < before {
            if sub.items() > 0 {
                progress.put_back(sub);
            }
            return;
        }
        if rejection.cause == RejectionCause::Stale
            && rejection.valid_items == ValidItemsOutcome::RolledBack
            && stale_samples::split_without_budget(request, progress, &sub)
        {
            return;
        }

        let order = request.ensure_order(progress);
        let items = order.items(&sub.range);
        let has_only_histograms = histograms.contains_all(items);
        let item_kind = if has_only_histograms {
            HalvingKind::Histograms
        } else {
            HalvingKind::Items
        };
        let budgeted =
            |half: Option<SecondHalf>, kind| half.filter(|_| self.halving_budget.try_spend(kind));
        let by_origin = || SecondHalf::by_key(items, |item| order.origin_of(item));
        let within_record = || match rejection.cause {
            RejectionCause::Expired | RejectionCause::Premature => {
                budgeted(SecondHalf::by_time(request, items), HalvingKind::Timestamps)
            }
            RejectionCause::Stale => match SecondHalf::by_time(request, items) {
                None => budgeted(by_origin(), item_kind),
                half => budgeted(half, HalvingKind::Timestamps),
            },
            RejectionCause::Origin
            | RejectionCause::EmptyMetric
            | RejectionCause::NativeHistogram => budgeted(by_origin(), item_kind),
            // A record has only a few metric types, so separating them needs no budget.
            RejectionCause::MetricType => SecondHalf::by_metric_type(request, items),
            RejectionCause::Item => {
                let half = by_origin().or_else(|| SecondHalf::by_key(items, |item| item));
                budgeted(half, item_kind)
            }
        };
        let may_be_about_type = matches!(
            rejection.cause,
            RejectionCause::Item | RejectionCause::Origin
        );
        let half = SecondHalf::by_record(request, items)
            .or_else(|| histograms.second_half(items).filter(|_| may_be_about_type))
            .or_else(within_record);
        if let Some(half) = half {
            return half.split(progress, sub);
        }

        // A backend that rejects only histograms is not misconfigured.
        let is_about_type = has_only_histograms
            && (progress.has_accepted_part || is_about_histograms(&rejection.full_message));
        if rejection.valid_items == ValidItemsOutcome::Unknown
            && !is_about_type
            && let Some(item) = items.first()
        {
            self.health
                .record_rejected(request.record_of(*item), sub.items());
        }
        let reason = self.dead_letter_reason(rejection, request, &sub);
        progress.lose(sub.range, reason, Some(rejection.message.clone()));
    }

    /// Makes dead letters of the items that an error names, and removes them from the sub-request.
    /// Returns whether each of the error's reasons applies to some item.
    fn remove_named(
        &self,
        rejection: &Rejection,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        sub: &mut SubRequest,
    ) -> bool {
        let errors = split_by_reason(self.payload_format.signal(), &rejection.full_message);
        let is_single = errors.len() == 1;
        let sent = progress.items(&sub.range);
        let mut is_explained = true;

        for (reason, text) in errors {
            let named = request.named(&text, &sent);
            if !named.is_empty() {
                request.ensure_order(progress);
            }
            let Some(part) = progress.split_off(sub, |item, _| named.contains(&item)) else {
                is_explained = false;
                continue;
            };
            let message = if is_single {
                rejection.message.clone()
            } else {
                sanitize_message(&text)
            };
            progress.lose(
                part.range,
                reason.unwrap_or(rejection.reason),
                Some(message),
            );
        }
        is_explained
    }

    /// A retry that is rejected for its timestamps is a duplicate, unless another writer may have
    /// overtaken it.
    fn dead_letter_reason(
        &self,
        rejection: &Rejection,
        request: &MergedRequest,
        sub: &SubRequest,
    ) -> &'static str {
        let is_duplicate = rejection.cause.is_timestamp()
            && sub.state == SendState::MaybeStored
            && !self.may_be_overtaken(request);
        if is_duplicate {
            REPLAYED
        } else {
            rejection.reason
        }
    }

    fn may_be_overtaken(&self, request: &MergedRequest) -> bool {
        let record = request.first_position();
        let location = self.slot.location;
        let pair = &self.slot.pair;
        // A clean stop waits for responses, so the requests that it leaves behind did not succeed.
        let was_in_flight = self.wal.predates_crash(record) && request.last() < pair.sent_at_open;
        let was_left = record < pair.end_at_open && !was_in_flight;
        // Other members take over a node's series as soon as it crashes, stalls or is cut off.
        let is_clustered = request.first().stamp.writer != 0;
        was_left
            || is_clustered
            || location.is_inherited()
            || location.is_bypassed()
            || self.health.waited_through_outage(record)
    }
}
