//! Finds the samples of a request that are too old for the backend.
//!
//! An age limit applies to every series, so a rejection proves that the oldest sample that was sent,
//! and everything that is no newer, has expired. The series with the newer half of the remaining
//! samples are sent next, which bisects on time. The search never skips ahead within a series: if the
//! backend accepted such a sample, it would reject the valid samples before it.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::merged_request::MergedRequest;
use crate::{
    cluster::unix_milliseconds,
    delivery::{
        Rejection,
        bisect::{progress::RequestProgress, sub_request::SubRequest},
        classify::rejections::ValidItemsOutcome,
    },
};

/// Prometheus's storage accepts younger samples whenever they are in order. With a short out-of-order
/// window it still reports them as too old, but that holds only for their own series.
const EXPIRED_AGE_MIN: Duration = Duration::from_secs(60 * 60);

/// Prometheus's error with an out-of-order window. It measures the hour from its newest sample, so
/// during a backlog this error can concern one series at any age.
const OUTSIDE_WINDOW: &str = "too old sample";

/// How long the evidence of one request applies to the following ones.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(10);

/// When a queue's backlog last proved to be expired throughout. Without a cutoff, that takes over a
/// hundred requests, which the rest of the backlog should not repeat.
#[derive(Debug, Default)]
pub(super) struct ExpiredBacklog(Mutex<Option<Instant>>);

impl ExpiredBacklog {
    /// Shares the evidence between requests, given that `sub` was rejected for its age.
    pub(super) fn share_evidence(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        sub: &SubRequest,
    ) {
        let mut proven_at = self.0.lock();
        if proven_at.is_none_or(|at| at.elapsed() >= EVIDENCE_LIFETIME) {
            *proven_at = progress.is_overtaken.then(Instant::now);
        } else if !progress.is_overtaken {
            let samples = request.samples();
            let latest_cutoff = unix_milliseconds(SystemTime::now() - EXPIRED_AGE_MIN) as i64;
            progress.is_overtaken = progress.items(&sub.range).into_iter().all(|item| {
                samples
                    .get(item as usize)
                    .is_some_and(|sample| sample.time <= latest_cutoff)
            });
        }
    }
}

/// The timestamp up to which samples have expired, given that this sub-request was rejected for its
/// age. Returns `None` if the rejection may concern single series.
pub(super) fn find_cutoff(
    rejection: &Rejection,
    request: &MergedRequest,
    progress: &mut RequestProgress,
    sub: &SubRequest,
) -> Option<i64> {
    if rejection.valid_items == ValidItemsOutcome::Refused
        && rejection.full_message.contains(OUTSIDE_WINDOW)
    {
        return None;
    }

    let samples = request.samples();
    if samples.len() as u64 != request.items() {
        return None;
    }

    let items = sub.items_to_send(&request.ensure_order(progress, Some(sub)));
    let oldest = items
        .iter()
        .map(|item| samples[*item as usize].time)
        .min()?;
    let latest_cutoff = unix_milliseconds(SystemTime::now() - EXPIRED_AGE_MIN);
    (oldest <= latest_cutoff as i64).then_some(oldest)
}

/// Makes dead letters of the samples up to the cutoff, and schedules the rest of the sub-request.
pub(super) fn apply_cutoff(
    cutoff: i64,
    rejection: &Arc<Rejection>,
    request: &MergedRequest,
    progress: &mut RequestProgress,
    mut sub: SubRequest,
) {
    let samples = request.samples();
    let is_expired = |item: u64, _| samples[item as usize].time <= cutoff;

    let mut expired = Vec::from_iter(progress.split_off(&mut sub, is_expired));
    // The shards of a backend that stores part of a request can have different cutoffs, so every
    // sample is sent to it once.
    let is_rolled_back = rejection.valid_items == ValidItemsOutcome::Refused;
    let is_affected = |other: &SubRequest| is_rolled_back || other.state.is_verifying();
    expired.extend(progress.extract_pending(is_affected, is_expired));
    for part in expired {
        progress.lose_range(
            part.range,
            rejection.reason,
            Some(rejection.message.clone()),
        );
    }

    if !is_rolled_back {
        progress.report_expired();
    }
    if sub.items() == 0 {
        return;
    }

    let format = request.payload_format;
    let mut oldest_by_origin: HashMap<u64, i64> = HashMap::new();
    for item in sub.items_to_send(&request.ensure_order(progress, None)) {
        let sample = samples[item as usize];
        let oldest = oldest_by_origin
            .entry(format.order_key(sample.series))
            .or_insert(sample.time);
        *oldest = sample.time.min(*oldest);
    }
    let mut times: Vec<i64> = oldest_by_origin.values().copied().collect();
    times.sort();
    times.dedup();

    let median = times.get(times.len() / 2);
    progress.split_by(sub, |_, series| {
        oldest_by_origin.get(&format.order_key(series)) < median
    });
}
