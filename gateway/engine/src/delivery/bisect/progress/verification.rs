//! Accounts for a request of samples that the backend stored only in part.
//!
//! Such a backend accepts a repeat of a series' newest sample and rejects any older one, so only the
//! newest samples can be verified by resending them. The older ones count as delivered only if
//! nothing suggests that they were among the rejected.

use std::{collections::HashSet, ops::Range, sync::Arc};

use super::{REPLAY_REJECTED, REPLAYED, REQUEUED, RequestProgress, UNCONFIRMED, UndeliveredItems};
use crate::delivery::{
    Rejection,
    bisect::{
        recently_rejected::RecentlyRejected,
        sub_request::{SendState, SubRequest},
    },
    classify::rejections::{OUT_OF_ORDER, RejectionCause},
    payload_format::{Sample, late_samples},
};

/// The error message of unconfirmed items when the backend's own is not known.
const PARTLY_REJECTED: &str = "the backend rejected an unknown part of the request";

#[derive(Clone, Debug, Default)]
pub(super) struct VerificationState {
    /// Sub-requests whose newest samples the backend accepted.
    verified: Vec<SubRequest>,
    /// The number of rejected items, if the backend reports it.
    reported: Option<u64>,
    /// Whether the exporter left items out, so that an older sample may never have been sent.
    has_omitted_items: bool,
    /// Whether the backend rejected samples for their age, with a cutoff that is not known exactly.
    has_expired_items: bool,
}

impl RequestProgress {
    /// Records that the backend reported this many rejected items.
    pub(crate) fn report_rejected(&mut self, items: u64) {
        *self.verification.reported.get_or_insert(0) += items;
    }

    /// Records that the exporter left some items out of a rejected request.
    pub(crate) fn report_omitted(&mut self) {
        self.verification.has_omitted_items = true;
    }

    /// Records that the backend rejected some samples for their age, and stored the others.
    pub(crate) fn report_expired(&mut self) {
        self.verification.has_expired_items = true;
    }

    /// Starts the search for the series that exceed a limit. Series that the backend accepted
    /// recently go first, in one request: they are within the limit, but the backend reports only one
    /// error, which may hide a rejected timestamp of theirs.
    pub(crate) fn bisect_new_series(
        &mut self,
        sub: SubRequest,
        rejection: &Arc<Rejection>,
        known: &RecentlyRejected,
    ) {
        let Range { start, end } = sub.range;
        let order = self.order.as_mut().map(Arc::make_mut);
        let is_new = |_, series| !known.was_accepted(series);
        let first_new = order.map_or(start, |order| order.arrange(&sub.range, is_new));
        if first_new == start || first_new == end {
            return self.bisect(sub, rejection);
        }

        let sub = SubRequest {
            group: start,
            rejection: Some(rejection.clone()),
            ..sub
        };
        self.put_back(sub.part(first_new..end));
        self.put_back(SubRequest {
            is_likely_accepted: true,
            sibling_end: Some(end),
            ..sub.part(start..first_new)
        });
        self.leave_main_path();
    }

    /// Records that the backend accepted the newest sample of each series in a sub-request.
    pub(crate) fn verified(&mut self, sub: SubRequest) {
        self.delivered(&sub);
        self.verification.verified.push(sub);
    }

    /// Ends the verification early, because newer samples are waiting. Items whose outcome is not
    /// known from other requests become unconfirmed.
    pub(crate) fn abandon_verification(&mut self, known: &RecentlyRejected, was_delayed: bool) {
        let Some(order) = self.order.clone() else {
            return;
        };
        for sub in std::mem::take(&mut self.pending) {
            if !sub.state.is_verifying() {
                self.put_back(sub);
                continue;
            }
            let Some(rejection) = &sub.rejection else {
                self.lose_unconfirmed(&sub, sub.range.clone());
                continue;
            };
            for (index, series) in sub.range.clone().zip(order.origins(&sub.range)) {
                if sub.is_late || known.is_refused(series) {
                    let message = Some(rejection.message.clone());
                    self.lose_range(index..index + 1, rejection.reason, message);
                } else if rejection.cause != RejectionCause::Origin
                    || was_delayed
                    || self.verification.has_expired_items
                    || self.verification.has_omitted_items
                    || !known.was_accepted(series)
                {
                    self.lose_unconfirmed(&sub, index..index + 1);
                }
            }
        }
    }

    /// Books the items of a finished request that the backend may have rejected without that being
    /// verifiable. `samples` returns the samples of the request by item number. A request
    /// `was_delayed` if it waited in the queue through a failure or a restart.
    pub(crate) fn finish_verification(
        &mut self,
        samples: impl FnOnce() -> Vec<Sample>,
        was_delayed: bool,
    ) {
        let verified = std::mem::take(&mut self.verification.verified);
        if let Some(order) = self.order.clone() {
            let older: Vec<(&SubRequest, u64)> = verified
                .iter()
                .flat_map(|sub| {
                    order
                        .older(sub.range.clone())
                        .map(move |index| (sub, index))
                })
                .collect();
            if !older.is_empty() {
                let is_doubtful = self.may_have_rejected_older(&verified, &samples(), was_delayed);
                for (sub, index) in older {
                    if is_replay(sub) || is_doubtful {
                        self.lose_unconfirmed(sub, index..index + 1);
                    }
                }
            }
        }
        self.book_reported_rejections();
    }

    /// Whether the older samples of the verified series may be among the rejected.
    fn may_have_rejected_older(
        &self,
        verified: &[SubRequest],
        samples: &[Sample],
        was_delayed: bool,
    ) -> bool {
        if self.verification.has_omitted_items {
            return true;
        }
        if let Some(reported) = self.verification.reported {
            return reported > self.lost_items();
        }

        let is_incomplete = self.losses.iter().any(|loss| loss.reason == UNCONFIRMED);
        let is_unexplained =
            |sub: &SubRequest| sub.has_rejected || is_incomplete && sub.is_rejected_for_timestamp();
        // The backend reports one error, which can hide that another writer overtook a delayed request.
        if was_delayed
            || self.verification.has_expired_items
            || !self.has_dead_letters()
            || verified.iter().any(is_unexplained)
        {
            return true;
        }

        let sample = |item: u64| samples.get(item as usize);
        // The request may have been split before the rejection, so all its parts count.
        let lost: HashSet<u64> = self
            .losses
            .iter()
            .flat_map(|loss| self.items(&loss.range))
            .collect();
        let accepted = (0..samples.len() as u64).filter(|item| !lost.contains(item));
        let accepted: HashSet<u64> = accepted
            .filter_map(|item| Some(sample(item)?.series))
            .collect();

        // Samples that are out of order within the request say nothing about other writers.
        let late = late_samples(samples);
        let rejected = self
            .losses
            .iter()
            .filter(|loss| loss.reason == OUT_OF_ORDER);
        let rejected = rejected.flat_map(|loss| self.items(&loss.range));
        let mut rejected = rejected
            .filter(|item| !late.contains(item))
            .filter_map(sample);

        let oldest = verified.iter().flat_map(|sub| self.items(&sub.range));
        let oldest = oldest.filter_map(|item| Some(sample(item)?.time)).min();
        // Another writer was ahead of these samples, and may have been for the other series too.
        // Only a fresh sample that is no newer than any accepted one points to its client instead.
        rejected.any(|rejected| accepted.contains(&rejected.series) || oldest < Some(rejected.time))
    }

    fn lose_unconfirmed(&mut self, sub: &SubRequest, range: Range<u64>) {
        if is_replay(sub) {
            return self.lose_range(range, REPLAYED, Some(REPLAY_REJECTED.to_owned()));
        }
        let rejection = sub.rejection.as_ref();
        let message = rejection.map_or(PARTLY_REJECTED, |rejection| &rejection.message);
        self.lose_range(range, UNCONFIRMED, Some(message.to_owned()));
    }

    /// Counts as dropped the rejections that the backend reported and bisection did not find.
    fn book_reported_rejections(&mut self) {
        let reported = self.verification.reported.take().unwrap_or(0);
        let mut missing = reported.saturating_sub(self.lost_items());
        let reason = self
            .losses
            .iter()
            .rfind(|loss| loss.is_rejected())
            .map_or("refused", |loss| loss.reason);
        let mut indexes = (0..self.items).rev();
        while missing > 0
            && let Some(index) = indexes.next()
        {
            if !self.losses.iter().any(|loss| loss.range.contains(&index)) {
                self.lose_range(index..index + 1, reason, None);
                missing -= 1;
            }
        }
    }

    /// Whether bisection has found anything that explains the rejection.
    fn has_dead_letters(&self) -> bool {
        self.losses
            .iter()
            .any(|loss| loss.message.is_some() && loss.reason != REPLAYED)
    }

    fn lost_items(&self) -> u64 {
        let lost = self.losses.iter().filter(|loss| loss.reason != REQUEUED);
        lost.map(UndeliveredItems::items).sum()
    }
}

/// Whether the rejection is explained by an earlier attempt having stored the samples.
fn is_replay(sub: &SubRequest) -> bool {
    sub.state == SendState::VerifyingRetry
        && (sub.rejection.is_none() || sub.is_rejected_for_timestamp())
}
