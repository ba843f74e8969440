//! Collects the outcome of each item of one attempt.

use std::collections::HashSet;

use engine::{
    batch::{Refusal, RefusalKind},
    delivery::{DeliveryVerdict, ItemOutcomes, RejectedItems, RetryCause},
};

/// Further rejections reuse the last message of their reason. Backends quote the document in each
/// message, and each group costs a pass over the request.
const MESSAGES_MAX: usize = 16;

/// The items that were not delivered.
#[derive(Default)]
pub(crate) struct AttemptOutcomes {
    rejected: Vec<RejectedItems>,
    remaining: Vec<u64>,
    verdict: Option<DeliveryVerdict>,
}

impl AttemptOutcomes {
    /// Makes an item a dead letter, or drops it if there is no message.
    pub(crate) fn reject(&mut self, item: u64, reason: &'static str, message: Option<&str>) {
        let is_full = self.rejected.len() >= MESSAGES_MAX;
        let fits = |group: &&mut RejectedItems| {
            group.reason == reason && (is_full || group.message.as_deref() == message)
        };
        match self.rejected.iter_mut().rfind(fits) {
            Some(group) => group.indexes.push(item),
            None => self.rejected.push(RejectedItems {
                indexes: vec![item],
                reason,
                message: message.map(str::to_owned),
            }),
        }
    }

    /// Records that items failed. One verdict applies to all failed items: the first that concerns the
    /// whole backend, or else the first.
    pub(crate) fn fail(&mut self, items: impl IntoIterator<Item = u64>, verdict: DeliveryVerdict) {
        self.remaining.extend(items);
        self.verdict = Some(match (self.verdict.take(), verdict) {
            (None, verdict) => verdict,
            // A permanent verdict must not extend to items that only failed temporarily.
            (Some(DeliveryVerdict::Rejected(_)), verdict)
            | (Some(verdict), DeliveryVerdict::Rejected(_)) => verdict,
            (Some(first), verdict) if is_deferred(&first) && !is_deferred(&verdict) => verdict,
            (Some(first), _) => first,
        });
    }

    /// The verdict for a request of this many items.
    pub(crate) fn into_verdict(mut self, items: u64) -> DeliveryVerdict {
        self.remaining.sort();
        self.remaining.dedup();

        // An item can have several records, but only one outcome. Its dead letter has all of them.
        let mut rejected = HashSet::new();
        for group in &mut self.rejected {
            group.indexes.retain(|item| rejected.insert(*item));
        }
        self.rejected.retain(|group| !group.indexes.is_empty());
        self.remaining.retain(|item| !rejected.contains(item));

        let verdict = self
            .verdict
            .filter(|_| !self.remaining.is_empty())
            .unwrap_or(DeliveryVerdict::Delivered);
        let is_uniform =
            self.rejected.is_empty() && [0, items].contains(&(self.remaining.len() as u64));
        if is_uniform && !is_deferred(&verdict) {
            return verdict;
        }
        DeliveryVerdict::Itemized(Box::new(ItemOutcomes {
            rejected: self.rejected,
            remaining: self.remaining,
            verdict,
        }))
    }
}

/// The verdict for a request that could not be translated.
pub(crate) fn not_translated(refusal: Refusal) -> DeliveryVerdict {
    let message = refusal.to_string();
    match refusal.kind {
        RefusalKind::TooLarge => DeliveryVerdict::too_large(message),
        _ if refusal.is_retryable() => busy(message),
        _ => DeliveryVerdict::rejected(refusal.reason, message),
    }
}

/// The verdict for a transient failure that does not depend on the data.
pub(crate) fn busy(error: impl ToString) -> DeliveryVerdict {
    DeliveryVerdict::retry(RetryCause::Busy, None, error.to_string())
}

/// The verdict for items that must wait for their index, table, bucket or file while others pass.
pub(crate) fn deferred(message: impl Into<String>) -> DeliveryVerdict {
    DeliveryVerdict::retry(RetryCause::Throttled, None, message)
}

pub(crate) fn is_deferred(verdict: &DeliveryVerdict) -> bool {
    verdict.retry_cause() == Some(RetryCause::Throttled)
}
