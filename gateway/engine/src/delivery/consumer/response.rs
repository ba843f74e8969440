//! Applies the [decision](super::decision) about a response to the progress of a request.

use std::{collections::HashSet, num::NonZeroU64, sync::Arc, time::Duration};

use super::{
    decision::{DecisionInput, SubRequestAction, decide},
    expiry, itemized, link,
    merged_request::MergedRequest,
    request_sender::RequestSender,
    retry::RetryableFailure,
};
use crate::delivery::{
    DeliveryVerdict, Rejection, Uplink,
    bisect::{
        error_parser::{names_every_line, split_by_reason},
        item_order::SplitBoundary,
        progress::{REPLAY_REJECTED, REPLAYED, RequestProgress},
        sub_request::{SendRoute, SubRequest},
    },
    classify::rejections::{RejectionCause, ValidItemsOutcome},
    dead_letter::sanitize_message,
    parking::ITEM_LEVEL,
    payload_format::{PayloadFormat, late_samples},
};

/// A sub-request is made smaller after this many retries, because one that exceeds the burst of a
/// rate limit never succeeds whole.
const RETRIES_BEFORE_SHRINKING: u32 = 4;

/// Failures of a sub-request after which a bisection lets the consumer back off and probe.
const FAILURES_BEFORE_PROBING: u32 = 2;

/// Errors after which a request to a Corten may be split although it may have been stored. With the
/// default backoff, they take about as long as the receiver keeps the request's ID.
const UNCHANGED_RETRIES_MAX: u32 = 20;

/// A backlog request counts as overtaken once this many more samples are rejected than accepted.
const OVERTAKEN_SAMPLES: u64 = 64;

/// The outcome of one attempt.
pub(super) struct AttemptResponse {
    pub(super) verdict: DeliveryVerdict,
    pub(super) plain_bytes: u64,
    pub(super) latency: Duration,
    pub(super) timed_out: bool,
}

/// How sending continues after a response.
pub(super) enum NextStep {
    Advanced,
    /// The request backs off.
    Failed(RetryableFailure),
    /// The whole consumer backs off, even if the request is in a bisection.
    Escalate(RetryableFailure),
}

impl RequestSender {
    pub(super) fn handle_response(
        &self,
        mut response: AttemptResponse,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        mut sub: SubRequest,
    ) -> NextStep {
        let is_itemized = matches!(response.verdict, DeliveryVerdict::Itemized(_));
        if let DeliveryVerdict::Itemized(outcomes) = response.verdict {
            if itemized::apply_outcomes(&outcomes, request, progress, &mut sub) > 0 {
                self.health.record_accepted(false);
            }
            if sub.items() == 0 {
                return NextStep::Advanced;
            }
            response.verdict = outcomes.verdict;
        }
        let component = &self.component;
        let verdict = &response.verdict;
        let is_oversized =
            response.timed_out && response.plain_bytes > link::BYTES_MIN && sub.items() > 1;
        let stays_whole = self.must_stay_whole(&response, &mut sub);
        let may_depend_on_data =
            !is_oversized && !stays_whole && self.may_depend_on_data(&response, &sub);
        let accepted = self.health.accepted();
        progress.reached_backend |= verdict.may_have_stored();
        if may_depend_on_data {
            sub.failures = sub.failures.saturating_add(1);
        } else if verdict.reached_storage() {
            self.health.record_accepted(sub.failures > 0);
            if self.level > 0 {
                progress.search_failures = progress.search_failures.min(1);
            }
        }

        let is_partial_failure = match verdict {
            DeliveryVerdict::Throttled { .. } => self.parks_throttled(progress, is_itemized),
            _ => may_depend_on_data && self.health.is_partly_failing(request.first_position()),
        };
        let situation = self.situation(verdict, is_partial_failure, request, progress, &sub);
        let (action, state) = decide(verdict, &situation);
        sub.state = state;
        let message = verdict.message();
        let mut failure = RetryableFailure {
            after: verdict.retry_after(),
            may_depend_on_data,
            is_rate_limit: verdict.is_busy() && accepted > 0,
            message: message.to_owned(),
            ..RetryableFailure::default()
        };
        match action {
            SubRequestAction::Deliver => progress.delivered(&sub),
            SubRequestAction::ConfirmNewest => progress.verified(sub),
            SubRequestAction::Drop(items, reason) => {
                let items = items.min(sub.items());
                if !message.is_empty() {
                    tracing::error!(%component, items, reason, "data dropped: {message}");
                }
                progress.drop_some(&sub, items, reason);
            }
            SubRequestAction::RejectSome(items) => {
                progress.reject_some(&sub, items, failure.message)
            }
            SubRequestAction::DeadLetter(reason) => {
                if situation.adds_duplicates {
                    self.limits.limit_to_single_items();
                }
                if matches!(verdict, DeliveryVerdict::Refused(rejection) if rejection.valid_items == ValidItemsOutcome::Unknown)
                    && progress.accepted_before_rejection == Some(accepted)
                    && let Some(item) = progress.items(&sub.range).first()
                {
                    self.health
                        .record_rejected(request.record_of(*item), sub.items());
                }
                progress.lose(&sub, reason, Some(failure.message));
            }
            SubRequestAction::Replayed => {
                tracing::debug!(%component, "backend rejected a possible duplicate: {message}");
                progress.lose(&sub, REPLAYED, Some(REPLAY_REJECTED.to_owned()));
            }
            SubRequestAction::Shrink => {
                let limit = progress.bytes_max.map_or(u64::MAX, NonZeroU64::get);
                let limit = reduced_size(limit.min(response.plain_bytes));
                progress.bytes_max = NonZeroU64::new(limit);
                self.limits.limit_bytes(limit);
                progress.put_back(sub);
            }
            SubRequestAction::VerifyNewest => {
                progress.put_back(sub);
                progress.leave_main_path();
            }
            SubRequestAction::Bisect
            | SubRequestAction::Narrow
            | SubRequestAction::Expire(_)
            | SubRequestAction::SplitRecords => {
                if let DeliveryVerdict::Refused(rejection) = response.verdict {
                    if let Some(stored) =
                        rejection.stored.filter(|_| !situation.state.is_verifying())
                    {
                        progress.report_rejected(sub.items().saturating_sub(stored));
                    }
                    self.search_rejected(action, &Arc::new(rejection), request, progress, sub);
                }
            }
            SubRequestAction::Isolate => {
                self.health.record_failure(message);
                self.isolate(failure, is_itemized, request, progress, sub);
            }
            SubRequestAction::Throttle => {
                self.health.record_failure(message);
                // A smaller request fits into the stream's rate limit sooner.
                shrink_sub_requests(progress, response.plain_bytes);
                progress.was_throttled = true;
                let route = sub.route;
                put_back_for_retry(progress, sub);
                // A parked queue backs off as a whole, so that its later lines wait without a permit.
                if self.level > 0 && self.payload_format == PayloadFormat::Loki {
                    return NextStep::Escalate(failure);
                }

                progress.leave_main_path();
                if route != SendRoute::Main {
                    return NextStep::Failed(failure);
                }
            }
            SubRequestAction::Backoff => {
                self.health.record_failure(message);
                let is_stuck = (sub.retries + 1).is_multiple_of(RETRIES_BEFORE_SHRINKING);
                if (is_oversized || is_stuck)
                    && !stays_whole
                    && response.plain_bytes > link::BYTES_MIN
                {
                    shrink_sub_requests(progress, response.plain_bytes);
                }
                let needs_probe = may_depend_on_data && sub.failures >= FAILURES_BEFORE_PROBING;
                put_back_for_retry(progress, sub);
                return if needs_probe {
                    NextStep::Escalate(failure)
                } else {
                    NextStep::Failed(failure)
                };
            }
            SubRequestAction::Pause => {
                self.health.record_failure(message);
                progress.put_back(sub);
                failure.is_unready = matches!(verdict, DeliveryVerdict::Unready { .. });
                failure.fault = Some(if let DeliveryVerdict::Refused(rejection) = verdict {
                    progress.revoke_rejections(rejection.reason);
                    failure.may_depend_on_data = true;
                    format!(
                        "backend rejects all data: {message}; delivery pauses until it accepts some"
                    )
                } else if failure.is_unready {
                    format!("cannot send: {message}; data stays queued until this is fixed")
                } else {
                    format!(
                        "backend rejects all requests: {message}; delivery pauses until the \
                         credentials or the endpoint are fixed"
                    )
                });
                return NextStep::Escalate(failure);
            }
        }
        NextStep::Advanced
    }

    /// Whether other data might succeed where this sub-request failed.
    fn may_depend_on_data(&self, response: &AttemptResponse, sub: &SubRequest) -> bool {
        match &response.verdict {
            // A Corten receiver could not recognise a probe that it has stored when its record follows.
            DeliveryVerdict::Unanswered { .. } if self.uplink_is(Uplink::is_corten) => false,
            // One large item may exceed the burst of the rate limit.
            verdict if verdict.is_busy() => {
                sub.items() == 1
                    && response.plain_bytes > link::BYTES_MIN
                    && sub.retries >= FAILURES_BEFORE_PROBING
            }
            verdict => verdict.may_depend_on_data(),
        }
    }

    /// Whether throttled items are parked. They are retried once before, and stay in a queue that is
    /// already meant for them.
    fn parks_throttled(&self, progress: &RequestProgress, is_itemized: bool) -> bool {
        progress.was_throttled && (self.level == 0 || is_itemized && self.level < ITEM_LEVEL)
    }

    /// Continues the search for the rejected items of a sub-request.
    fn search_rejected(
        &self,
        action: SubRequestAction,
        rejection: &Arc<Rejection>,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        sub: SubRequest,
    ) {
        if rejection.has_omitted_items {
            progress.report_omitted();
        }

        match action {
            SubRequestAction::Bisect => progress.bisect(sub, rejection),
            SubRequestAction::Expire(cutoff) => {
                expiry::apply_cutoff(cutoff, rejection, request, progress, sub)
            }
            SubRequestAction::SplitRecords => {
                match request.record_boundary(&progress.items(&sub.range)) {
                    Some(boundary) => progress.split_by(sub, |item, _| item >= boundary),
                    None => progress.lose(&sub, rejection.reason, Some(rejection.message.clone())),
                }
            }
            _ => self.narrow(rejection, request, progress, sub),
        }
    }

    /// Whether a failed sub-request must be retried unchanged. A Corten receiver that has stored it
    /// recognises the whole, but not its parts.
    fn must_stay_whole(&self, response: &AttemptResponse, sub: &mut SubRequest) -> bool {
        let verdict = &response.verdict;
        let may_be_stored = sub.state.is_retry() || verdict.may_have_stored();
        if verdict.has_response() || !may_be_stored || !self.uplink_is(Uplink::is_corten) {
            return false;
        }
        if !response.timed_out && !verdict.is_unreachable() {
            sub.unchanged_retries = sub.unchanged_retries.saturating_add(1);
        }
        sub.unchanged_retries <= UNCHANGED_RETRIES_MAX
    }

    fn situation(
        &self,
        verdict: &DeliveryVerdict,
        is_partial_failure: bool,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        sub: &SubRequest,
    ) -> DecisionInput {
        let mut rejects_everything = false;
        let mut cutoff = None;
        let mut has_several_origins = false;
        if let DeliveryVerdict::Refused(rejection) = verdict {
            let accepted = self.health.accepted();
            // Rejections are about the data if the backend has accepted something since the first.
            let before = *progress.accepted_before_rejection.get_or_insert(accepted);
            rejects_everything = before == accepted && self.health.rejects_everything();

            if rejection.cause == RejectionCause::Expired {
                cutoff = expiry::find_cutoff(rejection, request, progress, sub);
            }
            if rejection.cause.is_timestamp()
                && rejection.valid_items == ValidItemsOutcome::Refused
                && !sub.state.is_retry()
                && self.level == 0
            {
                let is_expired = rejection.cause == RejectionCause::Expired;
                progress.is_overtaken |= progress.rejection_surplus >= OVERTAKEN_SAMPLES
                    && (is_expired || self.health.was_delayed(request.first_position()));
                if is_expired && cutoff.is_none() {
                    self.limits
                        .expired_backlog
                        .share_evidence(request, progress, sub);
                }
            }

            has_several_origins = sub.items() > 1 && {
                let order = request.ensure_order(progress, Some(sub));
                order.middle(&sub.range, SplitBoundary::Origin).is_some()
            };
        }
        DecisionInput {
            state: sub.state,
            route: sub.route,
            items: sub.items(),
            is_late: sub.is_late,
            has_series: self.payload_format.has_series(),
            has_several_origins,
            finest_split: sub.finest_split(),
            is_partial_failure,
            rejects_everything,
            adds_duplicates: self.payload_format == PayloadFormat::OtlpProfiles,
            cutoff,
            is_overtaken: progress.is_overtaken,
        }
    }

    /// Dead-letters the items that a rejection names, separates the samples that are out of order
    /// within the request, and bisects if neither explains the rejection.
    fn narrow(
        &self,
        rejection: &Arc<Rejection>,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        mut sub: SubRequest,
    ) {
        let mut order = request.ensure_order(progress, Some(&sub));
        let split_by_reason =
            split_by_reason(self.payload_format.signal(), &rejection.full_message);
        let is_single = split_by_reason.len() == 1;
        let mut has_named = false;
        let mut is_explained = self.payload_format == PayloadFormat::Loki
            && rejection.valid_items == ValidItemsOutcome::Stored
            && names_every_line(&rejection.full_message);

        for (reason, text) in split_by_reason {
            let named = request.named(&text);
            let start =
                Arc::make_mut(&mut order).arrange(&sub.range, |item, _| named.contains(&item));
            has_named |= start < sub.range.end;
            is_explained &= start < sub.range.end;
            let message = if is_single {
                rejection.message.clone()
            } else {
                sanitize_message(&text)
            };
            let reason = reason.unwrap_or(rejection.reason);
            progress.lose_range(start..sub.range.end, reason, Some(message));
            sub.range.end = start;
        }

        if has_named && rejection.valid_items == ValidItemsOutcome::Refused {
            progress.cited = Some(rejection.clone());
        }
        progress.order = Some(order);
        // Loki would reject a repeat of stored lines that are over an hour behind their stream.
        if sub.items() == 0 || is_explained {
            return;
        }

        let is_first_rejection = sub.rejection.is_none();
        let late = if is_first_rejection {
            late_samples(&request.samples())
        } else {
            HashSet::new()
        };
        let items = progress.items(&sub.range);
        let has_late = items.iter().any(|item| late.contains(item))
            && !items.iter().all(|item| late.contains(item));

        let is_verifying = sub.state.is_verifying();
        if !has_named && !has_late {
            let is_limit =
                rejection.cause == RejectionCause::Origin && self.payload_format.has_series();
            if is_limit && is_verifying && is_first_rejection {
                return progress.bisect_new_series(sub, rejection, &self.suspects());
            }
            return progress.bisect(sub, rejection);
        }

        sub.has_rejected = false;
        if is_verifying || has_late {
            sub.rejection.get_or_insert_with(|| rejection.clone());
        }
        progress.split_off_late(&mut sub, &late);
        let is_bisected = sub.rejection.is_some();
        progress.put_back(sub);
        if is_bisected {
            progress.leave_main_path();
        }
    }
}

fn put_back_for_retry(progress: &mut RequestProgress, mut sub: SubRequest) {
    sub.retries = sub.retries.saturating_add(1);
    progress.put_back(sub);
}

/// Limits the following sub-requests to about half the size of one that failed.
fn shrink_sub_requests(progress: &mut RequestProgress, plain_bytes: u64) {
    progress.bytes_max = NonZeroU64::new(reduced_size(plain_bytes).max(link::BYTES_MIN));
}

/// The size limit for the halves of a request. It is more than half, because both halves repeat the
/// resources and scopes.
fn reduced_size(bytes: u64) -> u64 {
    (bytes / 2 + bytes / 8).max(1)
}
