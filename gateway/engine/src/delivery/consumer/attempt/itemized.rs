//! Applies a response that reports the outcome of each item, so that stored items are not resent.

use std::{collections::HashSet, sync::Arc};

use super::{progress::RequestProgress, sub_request::SubRequest};
use crate::delivery::{
    ItemOutcomes, consumer::window::merged_request::MergedRequest, dead_letter::sanitize_message,
};

/// Records the rejected items and narrows `sub` to the remaining ones. Returns the number of
/// delivered items.
pub(super) fn apply_outcomes(
    outcomes: &ItemOutcomes,
    request: &MergedRequest,
    progress: &mut RequestProgress,
    sub: &mut SubRequest,
) -> u64 {
    let mut order = request.ensure_order(progress);
    let sent = order.items(&sub.range).to_vec();
    let numbers = |indexes: &[u64]| -> HashSet<u64> {
        let numbers = indexes.iter().filter_map(|index| sent.get(*index as usize));
        numbers.copied().collect()
    };

    for rejected in &outcomes.rejected {
        let named = numbers(&rejected.indexes);
        let start = Arc::make_mut(&mut order).arrange(&sub.range, |item, _| named.contains(&item));
        let message = rejected.message.as_deref().map(sanitize_message);
        progress.lose(start..sub.range.end, rejected.reason, message);
        sub.range.end = start;
    }

    let remaining = numbers(&outcomes.remaining);
    let end = Arc::make_mut(&mut order).arrange(&sub.range, |item, _| !remaining.contains(&item));
    let delivered = sub.range.end - end;
    sub.range.end = end;
    progress.order = Some(order);
    progress.reached_backend |= delivered > 0;
    delivered
}
