//! Saves the valid series of a record that Prometheus rolls back because other series are out of
//! order, as they are in every scrape if two series collide.
//!
//! The halving budget exists for data that is rejected entirely. It does not apply once the backend
//! has accepted comparable samples, because every part that is not halved may then hold valid ones.

use std::collections::HashSet;

use super::{halving::SecondHalf, progress::RequestProgress, sub_request::SubRequest};
use crate::delivery::consumer::window::merged_request::MergedRequest;

/// Makes a rolled-back sub-request pending in smaller parts, without using the halving budget.
/// Returns false if the general rules apply to it instead.
pub(super) fn split_without_budget(
    request: &MergedRequest,
    progress: &mut RequestProgress,
    sub: &SubRequest,
) -> bool {
    let order = request.ensure_order(progress);
    let items = order.items(&sub.range);
    let in_one_record = request.spans().find_map(|(_, span)| {
        let has_all = items.iter().all(|item| span.contains(item));
        has_all.then_some(span)
    });
    let by_series = SecondHalf::by_key(items, |item| order.origin_of(item));
    let (Some(record), Some(by_series)) = (in_one_record, by_series) else {
        return false;
    };

    let samples = request.samples();
    let late = request.late_items();
    if samples.is_empty() || items.iter().all(|item| late.contains(item)) {
        return false;
    }

    // A second writer makes whole scrapes stale, so one scrape is no evidence about another.
    let by_time = SecondHalf::by_time(request, items);
    let time = |item: u64| samples.get(item as usize).map(|sample| sample.time);
    let is_comparable = |item: u64, _: u64| {
        record.contains(&item) && (by_time.is_some() || time(item) == time(items[0]))
    };
    let mut accepted = progress.accepted_halves.iter();
    if accepted.any(|half| order.contains(half, is_comparable)) {
        let sub = SubRequest {
            is_tested: false,
            ..sub.clone()
        };
        by_time.unwrap_or(by_series).split(progress, sub);
        return true;
    }
    if sub.is_tested {
        return false;
    }

    let mut seen = HashSet::new();
    let origins = order.origins(&sub.range);
    let series: Vec<u64> = origins.filter(|series| seen.insert(*series)).collect();
    split_off_test_series(progress, sub, &series);
    true
}

/// Makes the first, the middle and the last of at least two series pending on their own, ahead of
/// the rest. Halves could all be rejected for many levels although most series are valid.
fn split_off_test_series(progress: &mut RequestProgress, sub: &SubRequest, series: &[u64]) {
    let mut rest = SubRequest {
        is_half: true,
        is_tested: true,
        ..sub.clone()
    };
    let mut indexes = vec![0, series.len() / 2, series.len() - 1];
    indexes.dedup();
    for index in indexes {
        if let Some(others) = progress.split_off(&mut rest, |_, origin| origin != series[index]) {
            progress.put_back(std::mem::replace(&mut rest, others));
        }
    }
    progress.put_back(rest);
}
