//! What a lane remembers between attempts: which requests to send again, and how fast.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;

use super::{concurrency::AdaptiveConcurrency, request_sender::RetryableFailure};
use crate::delivery::{bisect::progress::Progress, settings::Retry};

/// How often a destination that refuses our credentials or our path is asked again: an operator
/// who mends them should see it work within a minute, and the backend should not mind.
const PAUSED_RETRY: Duration = Duration::from_secs(30);

/// How often it is looked whether what was missing on our side is there: nobody is bothered by that.
const UNREADY_RETRY_MAX: Duration = Duration::from_secs(5);

/// The shortest pause, whatever a backend or an operator asks for.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// Requests that have to go past one over which the backend fails, to be a proof that it takes data:
/// few enough to come twice after a crash.
const PASSES: u32 = 3;

/// Requests that may stand aside at once; when a backend fails over more, the fault is its own.
const SUSPECTS_MAX: usize = 4;

/// By how much of itself a pause that a backend has asked for may be longer: it has told all nodes
/// the same, and must not meet them all at once.
const ASKED_JITTER: f64 = 0.1;

/// The state of a lane's way.
#[derive(Debug)]
pub(crate) struct RetryState {
    /// Requests to send again with the bounds that they had, by their first record.
    pub(crate) again: BTreeMap<wal::Position, Progress>,
    /// Requests over which the backend fails again and again, by their first record, while it is
    /// asked whether it takes others.
    suspects: BTreeSet<wal::Position>,
    /// Requests that went past them.
    passed: u32,
    /// What stands before this may have been under way when the lane before this one ended.
    pub(crate) handed_out: wal::Position,
    limit: Arc<AdaptiveConcurrency>,
    /// Failures in a row.
    failures: u32,
    /// Since when nothing has gone through.
    failing_since: Option<Instant>,
}

impl RetryState {
    /// A way without troubles so far.
    pub(crate) fn new(limit: Arc<AdaptiveConcurrency>, handed_out: wal::Position) -> Self {
        Self {
            again: BTreeMap::new(),
            suspects: BTreeSet::new(),
            passed: 0,
            handed_out,
            limit,
            failures: 0,
            failing_since: None,
        }
    }

    /// How far the request that begins with this record had come. What began before it is gone
    /// from the queue, and forgotten.
    pub(crate) fn resume(&mut self, first: wal::Position) -> Option<Progress> {
        let later = self.again.split_off(&first);
        self.again.retain(|first, _| self.suspects.contains(first));
        self.again.extend(later);
        self.again.get(&first).cloned()
    }

    /// Notes that the backend has failed over a request once more. When there are too many of those,
    /// it is not theirs.
    pub(crate) fn suspect(&mut self, first: wal::Position) {
        self.suspects.insert(first);
        if self.suspects.len() > SUSPECTS_MAX {
            self.suspects.clear();
        }
    }

    /// Whether a request stands aside while others are tried.
    pub(crate) fn stands_aside(&self, first: wal::Position) -> bool {
        self.suspects.contains(&first)
    }

    /// A request went past those that stand aside. Gives whether enough did: then it is proved that
    /// the backend takes data, and they are tried once more.
    pub(crate) fn went_past(&mut self) -> bool {
        if self.suspects.is_empty() {
            return false;
        }
        self.passed += 1;
        if self.passed < PASSES {
            return false;
        }
        self.passed = 0;
        for first in std::mem::take(&mut self.suspects) {
            if let Some(progress) = self.again.get_mut(&first) {
                progress.prove();
            }
        }
        true
    }

    /// Nothing came that could go past those that stand aside: they are tried once more without a
    /// proof.
    pub(crate) fn clear_poison_candidates(&mut self) {
        self.passed = 0;
        self.suspects.clear();
    }

    /// Whether any request stands aside.
    pub(crate) fn has_aside(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// A request went through. Returns for how long nothing had.
    pub(crate) fn succeeded(&mut self) -> Option<Duration> {
        self.failures = 0;
        let outage = self.failing_since.take().map(|since| since.elapsed());
        self.limit.succeeded(outage);
        outage
    }

    /// Requests came back. Returns how long to wait, and for how long nothing has gone through.
    pub(crate) fn failed(
        &mut self,
        setback: &RetryableFailure,
        retry: &Retry,
    ) -> (Duration, Duration) {
        let is_load = self.failures == 0 && setback.fault.is_none() && !setback.suspect;
        self.limit.set_back(is_load);
        self.failures = self.failures.saturating_add(1);
        let since = *self.failing_since.get_or_insert_with(Instant::now);
        if setback.fault.is_some() {
            // Time in which only an operator can help is nobody's failure to deliver.
            self.again
                .values_mut()
                .for_each(|progress| progress.since = None);
        }
        (pause(setback, retry, self.failures), since.elapsed())
    }

    /// Nobody tried to deliver for a while, which is no failure to.
    pub(crate) fn rested(&mut self) {
        self.failing_since = None;
        self.again
            .values_mut()
            .for_each(|progress| progress.since = None);
    }

    /// Takes out, with their first records and why, the requests that have failed for longer than the operator
    /// allows.
    pub(crate) fn expired(
        &mut self,
        retry: &Retry,
    ) -> Vec<(wal::Position, Progress, &'static str)> {
        let reason = |(first, progress): (&wal::Position, &Progress)| {
            Some((*first, retry.gives_up(progress.since)?))
        };
        let over: Vec<_> = self.again.iter().filter_map(reason).collect();
        over.into_iter()
            .filter_map(|(first, reason)| Some((first, self.again.remove(&first)?, reason)))
            .collect()
    }
}

/// How long to wait after so many failures in a row.
pub(crate) fn pause(setback: &RetryableFailure, retry: &Retry, failures: u32) -> Duration {
    let usual = || retry.pause(failures, rand::random());
    let pause = match setback {
        // "At once" is no pause: who says so to everybody is stormed.
        RetryableFailure {
            after: Some(after), ..
        } if !after.is_zero() => after.mul_f64(1.0 + ASKED_JITTER * rand::random::<f64>()),
        RetryableFailure { unready: true, .. } => usual().min(UNREADY_RETRY_MAX),
        RetryableFailure { fault: Some(_), .. } => PAUSED_RETRY,
        RetryableFailure { .. } => usual(),
    };
    pause.max(PAUSE_MIN)
}
