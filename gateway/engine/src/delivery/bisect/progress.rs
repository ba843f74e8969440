//! The progress of one request: which sub-requests are left, and which items were lost.
//!
//! Sub-requests are index ranges into the request's [`ItemOrder`], so the progress survives while
//! the bodies are dropped from memory, and a retry resumes where the last attempt ended.
//!
//! A rejected range is halved until only items remain that the backend rejects individually or
//! names in its response. Where rejected items are dense, large ranges are split without being sent.

mod parking;
mod partition;
mod verification;

use std::{
    borrow::Cow,
    collections::{HashSet, VecDeque},
    num::NonZeroU64,
    ops::Range,
    sync::Arc,
};

use tokio::time::Instant;

pub(crate) use self::parking::{ParkScope, REQUEUED};
use self::verification::VerificationState;
use super::{
    item_order::ItemOrder,
    sub_request::{SendRoute, SendState, SubRequest},
};
use crate::{
    delivery::{Rejection, consumer::retry::RetryableFailure},
    ledger::DEAD_LETTERED,
};

/// The dead letter reason of items that the backend rejected as duplicates or out of order after an
/// earlier attempt may have stored them.
pub(crate) const REPLAYED: &str = "replayed";

/// The dead letter reason of items that a partly rejected request may or may not have stored.
pub(crate) const UNCONFIRMED: &str = "unconfirmed";

/// The dead letter reason of a request of which the backend rejected a number of unnamed items.
const PARTIAL_SUCCESS: &str = "partial_success";

/// The error message of replayed items.
pub(crate) const REPLAY_REJECTED: &str = "the backend rejected a retry as out of order";

/// The density of rejected items is estimated from the last this many, because they come in runs.
const DENSITY_SAMPLE: u64 = 8;

/// Until the density is known, one item in this many is assumed to be rejected.
const DEFAULT_SPACING: u64 = 64;

/// Sub-requests that are compared with each other to pick the next one, which takes quadratic time.
const LOOKAHEAD: usize = 64;

/// What a retry needs in order to resume a request.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestProgress {
    /// The request's last record, once its bounds are fixed.
    pub(crate) last: Option<wal::Position>,
    /// When the first attempt was made.
    pub(crate) since: Option<Instant>,
    /// Whether any attempt may have stored something.
    pub(crate) reached_backend: bool,
    /// The size limit of sub-requests, after a request was too large or timed out.
    pub(crate) bytes_max: Option<NonZeroU64>,
    /// The order of the items, once the request is bisected.
    pub(crate) order: Option<Arc<ItemOrder>>,
    /// A rejection of the whole request that cited a rule.
    pub(crate) cited: Option<Arc<Rejection>>,
    /// The backend's count of accepted requests when it first rejected this one.
    pub(crate) accepted_before_rejection: Option<u64>,
    /// Whether the backend has throttled any of it.
    pub(crate) was_throttled: bool,
    /// The failures in the search for failing origins.
    pub(crate) search_failures: u32,
    /// The failure for which items are marked for parking.
    pub(crate) park_cause: Option<RetryableFailure>,
    /// How many more items the backend has recently rejected than accepted.
    pub(crate) rejection_surplus: u64,
    /// Whether another writer has overtaken it, so that it is split only between records.
    pub(crate) is_overtaken: bool,
    parking: Vec<(SubRequest, ParkScope)>,
    /// Items that count as delivered, but are kept because the rejected ones may be among them.
    copies: Vec<UndeliveredItems>,
    items: u64,
    /// The state of the request before its first attempt.
    initial: SendState,
    /// The sub-requests to send, by index.
    pending: VecDeque<SubRequest>,
    losses: Vec<UndeliveredItems>,
    verification: VerificationState,
    /// Items that bisection has recently resolved, and how many of them were rejected.
    resolved: u64,
    rejected: u64,
}

/// Items that are not counted as delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UndeliveredItems {
    pub(crate) range: Range<u64>,
    /// The reason in the ledger.
    pub(crate) reason: &'static str,
    /// The backend's error message. Only losses that have one become dead letters.
    pub(crate) message: Option<String>,
}

impl RequestProgress {
    /// The progress of a request that is yet to be sent.
    pub(crate) fn new(items: u64, initial: SendState) -> Self {
        Self {
            items,
            initial,
            pending: [SubRequest::new(0..items, initial)].into(),
            ..Self::default()
        }
    }

    /// The number of items in the whole request.
    pub(crate) fn request_items(&self) -> u64 {
        self.items
    }

    /// Removes the next sub-request, unless it is for a bisection.
    pub(crate) fn next_main(&mut self) -> Option<SubRequest> {
        self.pending
            .pop_front_if(|sub| sub.route == SendRoute::Main)
    }

    /// Removes the next sub-request that a bisection may send while these are in flight.
    pub(crate) fn next_bisected(&mut self, in_flight: &[SubRequest]) -> Option<SubRequest> {
        let order = self.order.clone()?;
        loop {
            // Suspects that have not been sent yet go first, because they may be valid by now.
            let is_suspect = |sub: &SubRequest| sub.route == SendRoute::Suspect;
            let new_suspect = self.pending.iter().position(is_suspect);
            let new_suspect = new_suspect
                .filter(|index| in_flight.is_empty() && self.pending[*index].rejection.is_none());
            let index = new_suspect.or_else(|| self.next_unblocked(&order, in_flight))?;
            let mut sub = self.pending.remove(index)?;
            if sub.route == SendRoute::Main {
                sub.route = SendRoute::Bisect;
            }

            let resolved = match self.rejected {
                0 => self.resolved.max(DEFAULT_SPACING),
                _ => self.resolved,
            };
            let is_likely_rejected = sub.rejection.is_some()
                && !self.is_overtaken
                && !sub.is_likely_accepted
                && (sub.is_likely_rejected()
                    || sub.items() * self.rejected.max(1) * 3 > resolved * 2);
            if (sub.has_rejected || is_likely_rejected)
                && let Some(at) = order.middle(&sub.range, sub.finest_split())
            {
                self.halve(&sub, at);
                continue;
            }

            return Some(sub);
        }
    }

    /// The first pending sub-request that overtakes no earlier sample of its series.
    fn next_unblocked(&self, order: &ItemOrder, in_flight: &[SubRequest]) -> Option<usize> {
        let mut earlier: Vec<&SubRequest> = in_flight.iter().collect();
        for (index, sub) in self.pending.iter().enumerate().take(LOOKAHEAD) {
            let conflicts = |other: &&SubRequest| {
                let is_unrelated = other.group != sub.group || other.is_late || sub.is_late;
                is_unrelated || order.share_series(&sub.range, &other.range)
            };
            if !order.is_by_series() || !earlier.iter().any(conflicts) {
                return Some(index);
            }
            earlier.push(sub);
        }
        None
    }

    /// The sub-requests that are left.
    pub(crate) fn pending(&self) -> impl Iterator<Item = &SubRequest> + Clone {
        self.pending.iter()
    }

    pub(crate) fn is_done(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether something is left, and none of it is for the main path.
    pub(crate) fn is_bisecting(&self) -> bool {
        !self.is_done() && self.pending().all(|sub| sub.route != SendRoute::Main)
    }

    /// The numbers of the items in this range, ascending.
    pub(crate) fn items(&self, range: &Range<u64>) -> Vec<u64> {
        match &self.order {
            Some(order) => order.items(range),
            None => range.clone().collect(),
        }
    }

    /// The pending ranges of either the suspects or the other items.
    pub(crate) fn pending_ranges(&self, suspects: bool) -> impl Iterator<Item = &Range<u64>> {
        self.pending()
            .filter(move |sub| (sub.route == SendRoute::Suspect) == suspects)
            .map(|sub| &sub.range)
    }

    /// Whether the backend has stored all valid pending items, apart from suspects.
    pub(crate) fn is_verifying(&self) -> bool {
        let mut others = self.pending().filter(|sub| sub.route != SendRoute::Suspect);
        others.clone().next().is_some() && others.all(|sub| sub.state.is_verifying())
    }

    pub(crate) fn pending_items(&self) -> u64 {
        self.pending().map(SubRequest::items).sum()
    }

    /// Undoes [`RequestProgress::split_off_suspects`] for a request that has not been sent.
    pub(crate) fn reset(&mut self) {
        self.pending = [SubRequest::new(0..self.items, self.initial)].into();
        self.order = None;
    }

    /// Sends the items from index `start` of this order on separately.
    pub(crate) fn split_off_suspects(&mut self, order: ItemOrder, start: u64) {
        let suspects = SubRequest {
            route: SendRoute::Suspect,
            ..SubRequest::new(start..self.items, self.initial)
        };
        let both = [SubRequest::new(0..start, self.initial), suspects];
        self.pending = both.into_iter().filter(|sub| sub.items() > 0).collect();
        self.order = Some(Arc::new(order));
    }

    /// Moves the samples of a sub-request that have these item numbers into a pending sub-request of
    /// their own, unless that is all or none of them. The request must have an order.
    pub(crate) fn split_off_late(&mut self, sub: &mut SubRequest, late: &HashSet<u64>) {
        let Some(order) = self.order.as_mut().map(Arc::make_mut) else {
            return;
        };
        let start = order.arrange(&sub.range, |item, _| late.contains(&item));
        if start > sub.range.start && start < sub.range.end {
            let mut late = sub.clone();
            late.range.start = start;
            late.is_late = true;
            sub.range.end = start;
            self.put_back(late);
        }
    }

    /// Removes one item for a probe, and returns whether it was pending. The request must have an
    /// order.
    pub(crate) fn remove_item(&mut self, item: u64) -> bool {
        let Some(order) = self.order.as_mut().map(Arc::make_mut) else {
            return false;
        };
        let is_item = |other, _| other == item;
        let Some(sub) = self
            .pending
            .iter_mut()
            .find(|sub| order.contains(&sub.range, is_item))
        else {
            return false;
        };

        sub.range.end = order.arrange(&sub.range, is_item);
        self.pending.retain(|sub| sub.items() > 0);
        true
    }

    /// Records that the backend accepted a sub-request.
    pub(crate) fn delivered(&mut self, sub: &SubRequest) {
        self.update_density(sub, 0);
        self.rejection_surplus = self.rejection_surplus.saturating_sub(sub.items());
        let Some(end) = sub.sibling_end else { return };
        let sibling = sub.range.end..end;
        for next in self.pending.iter_mut().filter(|next| next.range == sibling) {
            next.has_rejected = true;
        }
    }

    /// Records that a number of a sub-request's items were dropped. The backend does not name them,
    /// so they are booked at its end.
    pub(crate) fn drop_some(&mut self, sub: &SubRequest, items: u64, reason: &'static str) {
        let Range { start, end } = sub.range;
        self.lose_range(end - items.min(end - start)..end, reason, None);
    }

    /// Records that the backend rejected a number of a sub-request's items without naming them. The
    /// ledger counts that number, and the dead letters hold all items.
    pub(crate) fn reject_some(&mut self, sub: &SubRequest, items: u64, message: String) {
        let boundary = sub.range.end - items.min(sub.items());
        self.lose_range(
            boundary..sub.range.end,
            PARTIAL_SUCCESS,
            Some(message.clone()),
        );
        self.copies.push(UndeliveredItems {
            range: sub.range.start..boundary,
            reason: PARTIAL_SUCCESS,
            message: Some(message),
        });
    }

    /// Records that a whole sub-request is lost.
    pub(crate) fn lose(&mut self, sub: &SubRequest, reason: &'static str, message: Option<String>) {
        self.update_density(sub, sub.items());
        self.rejection_surplus += sub.items();
        self.lose_range(sub.range.clone(), reason, message);
    }

    fn update_density(&mut self, sub: &SubRequest, rejected: u64) {
        if sub.rejection.is_some() && !sub.is_likely_rejected() && !sub.is_likely_accepted {
            self.resolved += sub.items();
            self.rejected += rejected;
            while self.rejected > DENSITY_SAMPLE {
                self.resolved = self.resolved.div_ceil(2);
                self.rejected /= 2;
            }
        }
    }

    /// Returns a sub-request to the pending ones.
    pub(crate) fn put_back(&mut self, sub: SubRequest) {
        let is_before = |other: &SubRequest| other.range.start < sub.range.start;
        let index = self.pending.partition_point(is_before);
        self.pending.insert(index, sub);
    }

    /// Starts the search for the rejected items of a sub-request.
    pub(crate) fn bisect(&mut self, sub: SubRequest, rejection: &Arc<Rejection>) {
        let group = match sub.rejection {
            Some(_) => sub.group,
            None => sub.range.start,
        };
        self.put_back(SubRequest {
            has_rejected: true,
            group,
            rejection: Some(rejection.clone()),
            ..sub
        });
        self.leave_main_path();
    }

    /// Moves all pending sub-requests to a bisection, so that none overtakes an earlier one.
    pub(crate) fn leave_main_path(&mut self) {
        for sub in self
            .pending
            .iter_mut()
            .filter(|sub| sub.route == SendRoute::Main)
        {
            sub.route = SendRoute::Bisect;
        }
    }

    /// Makes the items that were rejected with this reason pending again, because the backend
    /// turned out to reject everything.
    pub(crate) fn revoke_rejections(&mut self, reason: &str) {
        let is_revoked =
            |loss: &mut UndeliveredItems| loss.reason == reason && loss.message.is_some();
        let revoked: Vec<UndeliveredItems> = self.losses.extract_if(.., is_revoked).collect();
        for loss in revoked {
            self.put_back(SubRequest {
                route: SendRoute::Bisect,
                ..SubRequest::new(loss.range, self.initial)
            });
        }
        for sub in self
            .pending
            .iter_mut()
            .filter(|sub| !sub.state.is_verifying())
        {
            sub.rejection = None;
            sub.has_rejected = false;
            sub.sibling_end = None;
        }
        self.resolved = 0;
        self.rejected = 0;
    }

    /// Drops everything that is pending.
    pub(crate) fn drop_pending(&mut self, reason: &'static str) {
        for sub in std::mem::take(&mut self.pending) {
            self.lose_range(sub.range, reason, None);
        }
    }

    /// Splits a sub-request in two at this index, to find out which half the backend objects to.
    pub(crate) fn halve(&mut self, sub: &SubRequest, at: u64) {
        let Range { start, end } = sub.range;
        self.put_back(sub.part(at..end));
        self.put_back(SubRequest {
            sibling_end: sub.has_rejected.then_some(end),
            ..sub.part(start..at)
        });
    }

    /// Splits a sub-request at these indexes.
    pub(crate) fn split(&mut self, sub: &SubRequest, at: &[u64]) {
        let mut start = sub.range.start;
        for end in at.iter().copied().chain([sub.range.end]) {
            let group = if self.order.is_some() {
                sub.group
            } else {
                start
            };
            self.put_back(SubRequest {
                group,
                retries: 0,
                ..sub.part(start..end)
            });
            start = end;
        }
    }

    pub(crate) fn losses(&self) -> &[UndeliveredItems] {
        &self.losses
    }

    /// The items to store as dead letters, each range with its error message.
    pub(crate) fn dead_letters(&self) -> impl Iterator<Item = (&UndeliveredItems, &str)> {
        let ranges = self.losses.iter().chain(&self.copies);
        ranges.filter_map(|items| Some((items, items.message.as_deref()?)))
    }

    /// Makes the replayed items unconfirmed, because another writer may have overtaken them.
    pub(crate) fn doubt_replayed(&mut self) {
        for loss in self
            .losses
            .iter_mut()
            .filter(|loss| loss.reason == REPLAYED)
        {
            loss.reason = UNCONFIRMED;
        }
    }

    /// Counts the would-be dead letters as dropped, because they cannot be stored.
    pub(crate) fn discard_dead_letters(&mut self) {
        for loss in &mut self.losses {
            loss.message = None;
        }
    }

    /// Records that the items in a range are lost.
    pub(crate) fn lose_range(
        &mut self,
        range: Range<u64>,
        reason: &'static str,
        message: Option<String>,
    ) {
        if range.is_empty() {
            return;
        }
        match self.losses.last_mut() {
            Some(last)
                if last.range.end == range.start
                    && last.reason == reason
                    && last.message == message =>
            {
                last.range.end = range.end;
            }
            _ => self.losses.push(UndeliveredItems {
                range,
                reason,
                message,
            }),
        }
    }
}

impl UndeliveredItems {
    pub(crate) fn items(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// Whether the backend is known to have rejected exactly these items.
    pub(crate) fn is_rejected(&self) -> bool {
        self.message.is_some() && ![UNCONFIRMED, REPLAYED, PARTIAL_SUCCESS].contains(&self.reason)
    }

    /// The reason under which the queue counts these items.
    pub(crate) fn outcome(&self) -> Cow<'static, str> {
        match self.message {
            Some(_) => format!("{DEAD_LETTERED}{}", self.reason).into(),
            None => self.reason.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::item_order::{ItemRun, SplitBoundary},
        *,
    };

    /// Bisects a request with these invalid items. Returns the ranges sent and the ranges lost.
    fn run_bisection(items: u64, invalid: &[u64]) -> (Vec<Range<u64>>, Vec<Range<u64>>) {
        let run = ItemRun {
            identity: 1,
            items,
            boundary: SplitBoundary::Origin,
        };
        let rejection = Arc::new(Rejection::default());
        let mut progress = RequestProgress::new(items, SendState::Unsent);
        let mut sent = Vec::new();
        let whole = progress.next_main().unwrap();
        progress.order = Some(Arc::new(ItemOrder::new([vec![run]], false)));
        let mut send = |progress: &mut RequestProgress, sub: SubRequest| {
            sent.push(sub.range.clone());
            if !invalid.iter().any(|item| sub.range.contains(item)) {
                progress.delivered(&sub);
            } else if sub.items() > 1 {
                progress.bisect(sub, &rejection);
            } else {
                progress.lose(&sub, "invalid", Some("bad".to_owned()));
            }
        };
        send(&mut progress, whole);
        while let Some(sub) = progress.next_bisected(&[]) {
            send(&mut progress, sub);
        }
        assert!(progress.is_done());
        let mut lost: Vec<_> = progress.losses().iter().map(|l| l.range.clone()).collect();
        lost.sort_by_key(|range| range.start);
        (sent, lost)
    }

    #[test]
    fn finds_one_invalid_item_in_logarithmic_requests() {
        for items in 1..=64 {
            for invalid in 0..items {
                let (sent, lost) = run_bisection(items, &[invalid]);
                let only = invalid..invalid + 1;
                assert!(lost.iter().eq([&only]), "{items} {invalid}: {lost:?}");
                let most = 2 * (items.ilog2() as usize + 1) + 4;
                assert!(sent.len() <= most, "{items} {invalid}: {sent:?}");
            }
        }
    }

    #[test]
    fn finds_exactly_the_invalid_items_at_any_density() {
        for (every, requests, times) in
            [(1000, 140, 3), (100, 1000, 3), (10, 5500, 4), (2, 9000, 3)]
        {
            let invalid: Vec<u64> = (0..8192).filter(|item| item % every == 7 % every).collect();
            let (sent, lost) = run_bisection(8192, &invalid);
            let lost: Vec<u64> = lost.into_iter().flatten().collect();
            assert_eq!(lost, invalid, "one in {every}");
            let items: u64 = sent.iter().map(|range| range.end - range.start).sum();
            let found = (sent.len(), items / 8192);
            assert!(
                found.0 <= requests && found.1 <= times,
                "one in {every}: {found:?}"
            );
        }
    }

    #[test]
    fn size_splits_keep_their_order() {
        let mut progress = RequestProgress::new(10, SendState::Unsent);
        let whole = progress.next_main().unwrap();
        progress.split(&whole, &[3, 7]);
        let mut sent = Vec::new();
        while let Some(sub) = progress.next_main() {
            progress.delivered(&sub);
            sent.push(sub.range);
        }
        assert_eq!(sent, [0..3, 3..7, 7..10]);
        assert!(progress.losses().is_empty() && progress.is_done());
    }
}
