//! Applies the [decision](super::decision) about a response to the progress of a request.

use std::{num::NonZeroU64, time::Duration};

use super::{
    decision::{DecisionInput, SubRequestAction, decide},
    halving::SecondHalf,
    itemized,
    progress::RequestProgress,
    request_sender::RequestSender,
    separation::park_suspected,
    sub_request::{SendState, SubRequest},
};
use crate::delivery::{
    DeliveryVerdict, Rejection, RetryCause, Uplink,
    classify::rejections::ValidItemsOutcome,
    consumer::{
        failure::retryable::{FailureScope, RetryableFailure},
        pacing::link,
        window::merged_request::MergedRequest,
    },
    origin_name::describe_origin,
};

/// A sub-request is made smaller after this many retries, because one that exceeds the burst of a
/// rate limit never succeeds whole.
const RETRIES_BEFORE_SHRINKING: u32 = 4;

/// Errors after which a request to a Corten may be split although it may have been stored. With the
/// default backoff, they take about as long as the receiver keeps the request's ID.
const UNCHANGED_RETRIES_MAX: u32 = 20;

/// The outcome of one attempt.
pub(crate) struct AttemptResponse {
    pub(crate) verdict: DeliveryVerdict,
    pub(crate) plain_bytes: u64,
    pub(crate) latency: Duration,
    pub(super) timed_out: bool,
}

impl RequestSender {
    /// Updates the progress of a request.
    ///
    /// # Errors
    /// Returns the failure if the consumer must back off.
    pub(crate) fn handle_response(
        &self,
        response: AttemptResponse,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        sub: SubRequest,
    ) -> Result<(), RetryableFailure> {
        let delay = delay_of_parts(&response.verdict);
        let range = sub.range.clone();
        self.apply_response(response, request, progress, sub)?;

        let is_part = |part: &SubRequest| range.contains(&part.range.start);
        let delay = delay.filter(|_| progress.pending().any(is_part));
        delay.map_or(Ok(()), Err)
    }

    fn apply_response(
        &self,
        mut response: AttemptResponse,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        mut sub: SubRequest,
    ) -> Result<(), RetryableFailure> {
        let is_itemized = matches!(response.verdict, DeliveryVerdict::Itemized(_));
        if let DeliveryVerdict::Itemized(outcomes) = response.verdict {
            if itemized::apply_outcomes(&outcomes, request, progress, &mut sub) > 0 {
                self.record_accepted(progress, false);
            }
            if sub.items() == 0 {
                return Ok(());
            }
            response.verdict = outcomes.verdict;
        }

        progress.reached_backend |= response.verdict.may_have_stored();
        if response.verdict.reached_storage() {
            self.record_accepted(progress, sub.has_failed);
        }
        let is_named = self.update_marks(&response.verdict, request, progress, &sub);
        if park_suspected(&response.verdict, progress, &mut sub) {
            if sub.items() == 0 {
                return Ok(());
            }
            // The error may have concerned one of those streams.
            if response.verdict.retry_cause().is_some() {
                progress.put_back(sub);
                return Ok(());
            }
        }
        self.reinterpret(&mut response.verdict, request, progress, &sub);
        let failure = self.describe_failure(&response, is_itemized, &mut sub);
        if is_named && !self.slot.location.is_parked() {
            // The stream is parked before the next wave, wherever halving has put its lines.
            progress.park_cause = Some(failure.clone());
        }

        let verdict = &response.verdict;
        let input = DecisionInput {
            items: sub.items(),
            adds_duplicates: self.payload_format.adds_duplicates(),
            may_park: self.may_park(&failure, request, &sub),
        };
        match decide(verdict, input) {
            SubRequestAction::Deliver if sub.is_half => progress.accepted_halves.push(sub.range),
            SubRequestAction::Deliver => {}
            SubRequestAction::Drop(items, reason) => {
                let items = items.min(sub.items());
                let (component, message) = (&self.component, verdict.message());
                if !message.is_empty() {
                    tracing::error!(%component, items, reason, "data dropped: {message}");
                }
                progress.drop_some(&sub, items, reason);
            }
            SubRequestAction::Shrink if sub.items() <= 1 => {
                progress.lose(sub.range, "too_large", Some(failure.message));
            }
            // The limit is probably on one item, so the other parts keep their size.
            SubRequestAction::Shrink
                if response.plain_bytes <= link::BYTES_MIN && delay_of_parts(verdict).is_none() =>
            {
                self.limits.limit_bytes(link::BYTES_MIN);
                progress.split(&sub, &[sub.range.start + sub.items() / 2]);
            }
            SubRequestAction::Shrink => {
                let limit = progress.bytes_max.map_or(u64::MAX, NonZeroU64::get);
                let limit = reduced_size(limit.min(response.plain_bytes));
                progress.bytes_max = NonZeroU64::new(limit);
                self.limits.limit_bytes(limit);
                progress.put_back(sub);
            }
            SubRequestAction::KeepPartlyStored(rejection) => {
                self.keep_partly_stored(rejection, request, progress, sub);
            }
            SubRequestAction::Halve(rejection) => {
                if verdict.may_have_stored() {
                    sub.state = SendState::MaybeStored;
                }
                self.halve_rejected(rejection, request, progress, sub);
            }
            SubRequestAction::Isolate => self.isolate(failure, is_itemized, request, progress, sub),
            SubRequestAction::Backoff => {
                return Err(self.prepare_retry(failure, &response, request, progress, sub));
            }
        }
        Ok(())
    }

    /// Records that the backend accepted data. If the same items had failed, they were not the cause.
    pub(crate) fn record_accepted(&self, progress: &mut RequestProgress, had_failed: bool) {
        progress.has_accepted_part = true;
        self.health.record_accepted(had_failed);
        let parked = &self.slot.pair.parked;
        parked.record_accepted();
        if self.slot.location.is_parked() {
            parked.record_delivery();
        }
        if had_failed {
            parked.restart_patience(self.slot.location);
        }
    }

    /// The two cases in which earlier responses change what one means: a rejection by a backend that
    /// rejects everything is retried, and a failure that has outlasted its patience is a rejection.
    fn reinterpret(
        &self,
        verdict: &mut DeliveryVerdict,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        sub: &SubRequest,
    ) {
        if *verdict == DeliveryVerdict::Delivered {
            return;
        }
        let first = progress.items(&sub.range).first().copied();
        let record = request.record_of(first.unwrap_or_default());

        if let DeliveryVerdict::Rejected(rejection) = verdict
            && rejection.valid_items == ValidItemsOutcome::Unknown
            && !progress.has_accepted_part
            && self.health.rejects_everything(record)
        {
            progress.revoke_rejections(rejection.reason);
            *verdict = DeliveryVerdict::retry(RetryCause::Forbidden, None, &rejection.message);
        }

        if let DeliveryVerdict::Retry { cause, message, .. } = verdict
            && self.slot.location.is_parked()
        {
            let parked = &self.slot.pair.parked;
            if cause.is_partial() {
                parked.record_accepted();
            }
            if parked.runs_out_of_patience(self.slot.location, *cause, record) {
                *verdict = to_rejection(*cause, message);
            }
        }
    }

    /// Describes a response as a failure, and records it if it is one.
    fn describe_failure(
        &self,
        response: &AttemptResponse,
        is_itemized: bool,
        sub: &mut SubRequest,
    ) -> RetryableFailure {
        let DeliveryVerdict::Retry {
            cause,
            after,
            message,
        } = &response.verdict
        else {
            return RetryableFailure::local(response.verdict.message());
        };

        let is_large = response.plain_bytes > link::BYTES_MIN;
        let is_oversized = response.timed_out && is_large && sub.items() > 1;
        let stays_whole = self.must_stay_whole(*cause, response.timed_out, sub);
        let scope = match cause {
            _ if is_oversized || stays_whole => FailureScope::Backend,
            RetryCause::Unready | RetryCause::Unreachable => FailureScope::Backend,
            // One large item may exceed the burst of the rate limit.
            RetryCause::Busy if is_large && sub.items() == 1 && sub.retries > 1 => {
                FailureScope::Items
            }
            RetryCause::Busy | RetryCause::Limited(_) => FailureScope::Backend,
            RetryCause::Throttled if !is_itemized => FailureScope::Origins,
            // A Corten receiver could not recognise a probe that it has stored when its record follows.
            RetryCause::Unanswered if self.uplink_is(Uplink::is_corten) => FailureScope::Backend,
            _ => FailureScope::Items,
        };

        self.health.record_failure(message);
        sub.has_failed |= scope != FailureScope::Backend;
        if cause.may_have_stored() {
            sub.state = SendState::MaybeStored;
        }
        // A smaller request fits into a rate limit, or into the timeout, sooner.
        let is_stuck = (sub.retries + 1).is_multiple_of(RETRIES_BEFORE_SHRINKING);
        let is_throttled = *cause == RetryCause::Throttled;
        RetryableFailure {
            cause: *cause,
            scope,
            after: *after,
            is_rate_limit: *cause == RetryCause::Busy && self.health.accepted() > 0,
            needs_smaller_request: !stays_whole && (is_oversized || is_stuck || is_throttled),
            message: message.clone(),
            origin: None,
        }
    }

    /// Whether data with this failure is worth separating from the rest of its queue.
    fn may_park(
        &self,
        failure: &RetryableFailure,
        request: &MergedRequest,
        sub: &SubRequest,
    ) -> bool {
        let is_parked = self.slot.location.is_parked();
        let is_first_delay = failure.binding_delay().is_some() && sub.retries == 0 && !sub.is_half;
        match failure.cause {
            cause if self.parks_without_probe(cause) => true,
            // It leaves the queue when its patience runs out.
            cause if cause.patience().is_some() && is_parked => false,
            // Halves are sent at once, which the failures of other data do not justify.
            _ if is_first_delay
                && !is_parked
                && !self.health.was_probed_after(request.first_position()) =>
            {
                false
            }
            _ => {
                failure.scope != FailureScope::Backend
                    && self.health.is_partly_failing(request.first_position())
            }
        }
    }

    /// Makes a failed sub-request pending again, and returns the failure to report.
    fn prepare_retry(
        &self,
        mut failure: RetryableFailure,
        response: &AttemptResponse,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        mut sub: SubRequest,
    ) -> RetryableFailure {
        let is_large = response.plain_bytes > link::BYTES_MIN;
        if failure.needs_smaller_request && is_large {
            let limit = reduced_size(response.plain_bytes).max(link::BYTES_MIN);
            progress.bytes_max = NonZeroU64::new(limit);
        }
        if self.slot.location.is_parked() {
            let items = progress.items(&sub.range);
            let first = request.select(&items[..items.len().min(1)]).ok();
            failure.origin = first.and_then(|body| {
                describe_origin(self.payload_format, &request.first().metadata, &body)
            });
        }
        sub.retries = sub.retries.saturating_add(1);

        // However small it is, a merged request may exceed a burst that each of its records fits.
        let may_exceed_burst = failure.needs_smaller_request && failure.cause == RetryCause::Busy;
        let items = (may_exceed_burst && !is_large).then(|| progress.items(&sub.range));
        match items.and_then(|items| SecondHalf::by_record(request, &items)) {
            Some(half) => {
                request.ensure_order(progress);
                half.split(progress, sub);
            }
            None => progress.put_back(sub),
        }
        failure
    }

    /// Whether a failed sub-request must be retried unchanged. A Corten receiver that has stored it
    /// recognises the whole, but not its parts.
    fn must_stay_whole(&self, cause: RetryCause, timed_out: bool, sub: &mut SubRequest) -> bool {
        let may_be_stored = sub.state == SendState::MaybeStored || cause.may_have_stored();
        if cause.is_partial() || !may_be_stored || !self.uplink_is(Uplink::is_corten) {
            return false;
        }
        if !timed_out && cause != RetryCause::Unreachable {
            sub.unchanged_retries = sub.unchanged_retries.saturating_add(1);
        }
        sub.unchanged_retries <= UNCHANGED_RETRIES_MAX
    }
}

/// The wait before the parts of a request are sent, if a rate limit both splits it and requests a delay.
fn delay_of_parts(verdict: &DeliveryVerdict) -> Option<RetryableFailure> {
    let (after, exceeds_burst) = match verdict {
        DeliveryVerdict::TooLarge { after, .. } => (after, true),
        DeliveryVerdict::Retry { cause, after, .. } if cause.is_partial() => (after, false),
        _ => return None,
    };
    Some(RetryableFailure {
        after: Some(after.filter(|after| !after.is_zero())?),
        needs_smaller_request: exceeds_burst,
        ..RetryableFailure::local(verdict.message())
    })
}

fn to_rejection(cause: RetryCause, message: &str) -> DeliveryVerdict {
    let (reason, valid_items) = match cause {
        RetryCause::Limited(reason) => (reason, ValidItemsOutcome::Stored),
        RetryCause::Failed => ("failed", ValidItemsOutcome::Unknown),
        _ => ("refused", ValidItemsOutcome::RolledBack),
    };
    DeliveryVerdict::Rejected(Rejection {
        reason,
        message: message.to_owned(),
        valid_items,
        ..Rejection::default()
    })
}

/// The size limit for the halves of a request. It is more than half, because both halves repeat the
/// resources and scopes.
fn reduced_size(bytes: u64) -> u64 {
    (bytes / 2 + bytes / 8).max(1)
}
