//! Decides which configuration runs: the one that the server offers, or the last good one.
//!
//! ```text
//! baseline --> trial --passes--> cache
//!    ^           `--fails--> revert --> control period --> rejected
//!    `------------ outage, or a first uncertain failure ---'
//! ```
//!
//! A rollback, and content that names the revision which it replaces, go straight to the cache.
//!
//! This runs independently of the polls, so that an unreachable server cannot delay a revert.

#[cfg(test)]
mod tests;

use std::time::{Duration, SystemTime};

use engine::{services::RemoteLoad, telemetry::redact};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{
    Revision,
    backlog::BacklogMove,
    cache::TrialRecord,
    decision::{Baseline, FailureCause, Regression, describe},
    host::RolloutHost,
    messages::{RevisionVerdict, TRIAL_SKIPPED},
    period::PeriodSummary,
    snapshot::DeliverySnapshot,
    verdict_note::describe_success,
    verify::{VerifyBlock, replaced_without_trial, skip_trial_line},
};

/// How long to wait for the first response before loading the cached configuration. The server
/// takes priority so that it can replace a configuration that crashes the gateway.
const FIRST_POLL_TIMEOUT: Duration = Duration::from_secs(3);

const SNAPSHOTS_PER_PERIOD: u32 = 20;

/// The fewest periods whose median ignores one burst or lull.
const BASELINE_PERIODS: usize = 3;

/// The longest wait for the end of an outage, after which the revision gets another trial anyway.
const OUTAGE_PERIODS_MAX: u32 = 12;

/// A revision fails after this many interrupted trials in a row. Fewer may be unrelated restarts.
const UNFINISHED_TRIALS_MAX: u32 = 3;

/// Several canaries may follow each other before the stable revision returns.
const REPLACED_REVISIONS_MAX: usize = 32;

/// The state of the rollout, for the server and the block's health.
#[derive(Clone, Debug, Default)]
pub(super) struct RolloutStatus {
    /// The hash of the revision to which the verdict applies.
    pub(super) offered: String,
    pub(super) verdict: RevisionVerdict,
    pub(super) reason: String,
    pub(super) running: Option<Revision>,
}

/// Why a revision has reached no verdict.
enum RolloutError {
    /// The server offers another revision.
    Superseded,
    NotLoaded(String),
}

/// Applies the revisions that the server offers.
pub(super) struct Rollout<H> {
    host: H,
    verify: Option<VerifyBlock>,
    /// How often a load that failed is retried.
    retry_interval: Duration,
    offers: watch::Receiver<Option<Revision>>,
    status: watch::Sender<RolloutStatus>,
    good: Option<Revision>,
    record: TrialRecord,
    /// The last complete periods of the good configuration, and the snapshots since.
    periods: Vec<PeriodSummary>,
    snapshots: Vec<DeliverySnapshot>,
}

impl<H: RolloutHost> Rollout<H> {
    pub(super) fn new(
        host: H,
        verify: Option<VerifyBlock>,
        retry_interval: Duration,
        offers: watch::Receiver<Option<Revision>>,
        status: watch::Sender<RolloutStatus>,
    ) -> Self {
        Self {
            host,
            verify,
            retry_interval,
            offers,
            status,
            good: None,
            record: TrialRecord::default(),
            periods: Vec::new(),
            snapshots: Vec::new(),
        }
    }

    /// Runs until the sender of the offers is dropped.
    pub(super) async fn run(mut self) {
        (self.good, self.record) = self.host.read_cache().await;
        // An offer ends the wait early, and the loop reads it.
        let _ = self.sleep(FIRST_POLL_TIMEOUT).await;
        while self.offers.has_changed().is_ok() {
            let offer = self.offers.borrow_and_update().clone();
            match offer {
                Some(revision) if self.apply(&revision).await.is_err() => continue,
                None if self.good.is_some() => tracing::warn!(
                    block = "remotecfg",
                    "the server is unavailable; running the cached remote configuration"
                ),
                _ => {}
            }
            while self.idle(self.retry_interval).await.is_ok() {}
        }
    }

    /// Takes a revision to its final verdict, unless it is superseded.
    async fn apply(&mut self, revision: &Revision) -> Result<(), RolloutError> {
        let needs_trial = self.verify.is_some() && self.reason_to_skip_trial(revision).is_none();
        match self.record.rejected.clone() {
            Some((hash, reason)) if hash == revision.hash && needs_trial => {
                self.publish_with_advice(revision, RevisionVerdict::Failed, &reason);
                return Ok(());
            }
            _ => self.update_record(|record| record.rejected = None).await,
        }

        self.publish(revision, RevisionVerdict::Pending, "");
        loop {
            match self.attempt(revision).await {
                // The cause may be transient, such as a port in use or an unreachable module.
                Err(RolloutError::NotLoaded(errors)) => {
                    self.publish(revision, RevisionVerdict::Failed, &errors);
                    self.idle(self.retry_interval).await?;
                }
                result => return result,
            }
        }
    }

    async fn attempt(&mut self, revision: &Revision) -> Result<(), RolloutError> {
        let has_fallback = self.good.as_ref().is_some_and(|good| !good.text.is_empty());
        match self.verify.filter(|_| has_fallback) {
            _ if self.good.as_ref() == Some(revision) => self.restore().await?,
            Some(_) if revision.text.is_empty() => self.restore().await?,
            Some(verify) => {
                let Some(reason) = self.reason_to_skip_trial(revision) else {
                    let verify = verify
                        .for_revision(&revision.text)
                        .map_err(RolloutError::NotLoaded)?;
                    return Box::pin(self.run_trials(revision, verify)).await;
                };
                Box::pin(self.load_without_trial(revision, reason)).await?;
            }
            None => {
                self.load(revision, RemoteLoad::Change).await?;
                self.keep(revision, TrialRecord::default()).await;
            }
        }
        self.publish_kept(revision);
        Ok(())
    }

    fn reason_to_skip_trial(&self, revision: &Revision) -> Option<String> {
        if self.record.replaced.contains(&revision.hash) {
            return Some(format!("{TRIAL_SKIPPED} for a rollback"));
        }
        // These differ during a trial, when the fleet's list shows the running one.
        let current = [self.good.clone(), self.status.borrow().running.clone()];
        replaced_without_trial(&revision.text)
            .find(|hash| {
                current
                    .iter()
                    .flatten()
                    .any(|current| current.hash == *hash)
            })
            .map(|hash| format!("{TRIAL_SKIPPED} on request, to replace {hash}"))
    }

    async fn load_without_trial(
        &mut self,
        revision: &Revision,
        reason: String,
    ) -> Result<(), RolloutError> {
        self.load(revision, RemoteLoad::Change).await?;
        // A trial that this revision interrupts may have left a backlog and dead letters.
        let running = self.host.snapshot().await;
        let mut moves = self.record.moves.clone();
        moves.retain(|backlog| backlog.applies_to(&running));
        let record = TrialRecord {
            note: Some((revision.hash.clone(), reason)),
            replay_from: self.record.replay_from,
            moves,
            ..TrialRecord::default()
        };
        self.keep(revision, record).await;
        Ok(())
    }

    /// Publishes the recorded verdict on a revision that has loaded.
    fn publish_kept(&self, revision: &Revision) {
        let verdict = if self.record.verified.as_ref() == Some(&revision.hash) {
            RevisionVerdict::Verified
        } else {
            RevisionVerdict::Loaded
        };
        let note = self
            .record
            .note
            .as_ref()
            .filter(|(hash, _)| *hash == revision.hash);
        self.publish(revision, verdict, note.map_or("", |(_, note)| note));
    }

    async fn run_trials(
        &mut self,
        revision: &Revision,
        verify: VerifyBlock,
    ) -> Result<(), RolloutError> {
        let mut unconfirmed = Vec::new();
        loop {
            let interruptions = match &self.record.unfinished {
                Some((hash, count)) if *hash == revision.hash => *count,
                _ => 0,
            };
            if interruptions >= UNFINISHED_TRIALS_MAX {
                let reason =
                    format!("the edge crashed or restarted in {interruptions} trials in a row");
                self.reject(revision, &reason).await;
                return Ok(());
            }

            let baseline = self.measure_baseline(revision, verify).await?;
            // Saved first, because the load itself may crash the process.
            let unfinished = Some((revision.hash.clone(), interruptions + 1));
            self.update_record(|record| record.unfinished = unfinished)
                .await;
            let trial = self.run_trial(revision, &baseline, verify.period).await;
            self.update_record(|record| record.unfinished = None).await;
            let trial = trial?;
            let regressions = baseline.compare(&trial);
            if regressions.is_empty() {
                let record = TrialRecord {
                    verified: Some(revision.hash.clone()),
                    note: Some((revision.hash.clone(), describe_success(&baseline, &trial))),
                    ..TrialRecord::default()
                };
                self.keep(revision, record).await;
                self.periods.push(trial);
                self.publish_kept(revision);
                return Ok(());
            }

            self.restore_or_log().await;
            let action = if self.is_good_running() {
                "reverted"
            } else {
                "cannot revert"
            };
            let reason = format!(
                "{action}; checking for an outage: {}",
                describe(&regressions)
            );
            self.publish(revision, RevisionVerdict::Pending, &reason);
            // A working destination delivers at once, and a longer wait lets more outages end.
            let length = if regressions.iter().all(Regression::concerns_delivery) {
                verify.period / 2
            } else {
                verify.period
            };
            let control = self.run_control(length).await?;

            match baseline.find_cause(&trial, &control) {
                FailureCause::Outage(reason) => {
                    unconfirmed.clear();
                    let reason = format!("the last good configuration fails too: {reason}");
                    self.publish_with_advice(revision, RevisionVerdict::Inconclusive, &reason);
                }
                FailureCause::Uncertain(found) => {
                    let reason = describe(&found);
                    if found
                        .iter()
                        .any(|regression| regression.repeats(&unconfirmed))
                    {
                        self.reject(revision, &reason).await;
                        return Ok(());
                    }
                    unconfirmed = found;
                    let reason = format!("reverted; a second trial follows: {reason}");
                    self.publish(revision, RevisionVerdict::Pending, &reason);
                }
                FailureCause::Revision(reason) => {
                    self.reject(revision, &reason).await;
                    return Ok(());
                }
            }
            for _ in 0..OUTAGE_PERIODS_MAX {
                self.idle(verify.period).await?;
                if !self
                    .periods
                    .last()
                    .is_some_and(|last| baseline.has_stall(last))
                {
                    break;
                }
            }
        }
    }

    async fn reject(&mut self, revision: &Revision, reason: &str) {
        self.update_record(|record| {
            record.rejected = Some((revision.hash.clone(), reason.to_owned()));
            record.unfinished = None;
        })
        .await;
        self.publish_with_advice(revision, RevisionVerdict::Failed, reason);
    }

    /// Returns at once, unless the good configuration has run for less than a period.
    async fn measure_baseline(
        &mut self,
        revision: &Revision,
        verify: VerifyBlock,
    ) -> Result<Baseline, RolloutError> {
        // After a superseded trial, the good configuration's exporters need time to start.
        if !self.is_good_running() || self.record.replay_from.is_some() {
            self.idle(self.snapshot_interval()).await?;
        }
        while self.periods.is_empty() {
            self.publish(
                revision,
                RevisionVerdict::Pending,
                "measuring the last good configuration",
            );
            self.idle(self.snapshot_interval()).await?;
        }
        self.close_period(verify.period / 2);
        Ok(Baseline {
            periods: self.periods.clone(),
            min_volume: verify.min_volume,
        })
    }

    /// Runs the revision for a period, or until it loses data.
    async fn run_trial(
        &mut self,
        revision: &Revision,
        baseline: &Baseline,
        period: Duration,
    ) -> Result<PeriodSummary, RolloutError> {
        let before = self.host.snapshot().await;
        let start = self.record.replay_from.unwrap_or_else(SystemTime::now);
        self.load(revision, RemoteLoad::Change).await?;
        self.update_record(|record| record.replay_from = Some(start))
            .await;
        self.publish(revision, RevisionVerdict::Pending, "on trial");

        let end = Instant::now() + period;
        let mut snapshots = vec![self.host.snapshot().await];
        loop {
            let slept = self.sleep_towards(end).await;
            let snapshot = self.host.snapshot().await;
            let moves = BacklogMove::plan(&before, &snapshot);
            self.update_record(|record| record.moves = moves).await;
            slept?;

            snapshots.push(snapshot);
            let trial = PeriodSummary::new(&snapshots);
            if baseline.is_losing(&trial) || Instant::now() >= end {
                return Ok(trial);
            }
        }
    }

    /// Observes the restored configuration. It catches up on files, so this is no baseline.
    async fn run_control(&mut self, length: Duration) -> Result<PeriodSummary, RolloutError> {
        let end = Instant::now() + length;
        let mut snapshots = vec![self.host.snapshot().await];
        while Instant::now() < end {
            self.sleep_towards(end).await?;
            self.restore_or_log().await;
            snapshots.push(self.host.snapshot().await);
        }
        Ok(PeriodSummary::new(&snapshots))
    }

    /// Runs the good configuration for a while, and records its baseline.
    async fn idle(&mut self, length: Duration) -> Result<(), RolloutError> {
        self.restore_or_log().await;
        // Not before the control period, in which data that is rejected again would imply an outage.
        if self.is_good_running()
            && let Some(start) = self.record.replay_from
        {
            self.host.replay_dead_letters(start).await;
            self.update_record(|record| record.replay_from = None).await;
            self.move_backlogs().await;
        }
        // If a revert cannot be loaded, the failed revision still runs, and must not set the standard.
        let is_reverted = self.is_good_running() || self.status.borrow().running.is_none();
        let Some(verify) = self.verify.filter(|_| is_reverted) else {
            return self.sleep(length).await;
        };
        if self.snapshots.is_empty() {
            self.snapshots = vec![self.host.snapshot().await];
        }
        let end = Instant::now() + length.max(self.snapshot_interval());
        while Instant::now() < end {
            self.sleep_towards(end).await?;
            let snapshot = self.host.snapshot().await;
            self.snapshots.push(snapshot);
            self.close_period(verify.period);
        }
        Ok(())
    }

    /// Turns the snapshots into a period of the baseline, if they span `length`.
    fn close_period(&mut self, length: Duration) {
        if let [first, .., last] = &self.snapshots[..]
            && last.time - first.time >= length
        {
            self.periods.push(PeriodSummary::new(&self.snapshots));
            self.snapshots = vec![last.clone()];
        }
        if self.periods.len() > BASELINE_PERIODS {
            self.periods.remove(0);
        }
    }

    fn snapshot_interval(&self) -> Duration {
        self.verify.map_or(self.retry_interval, |verify| {
            verify.period / SNAPSHOTS_PER_PERIOD
        })
    }

    /// Sleeps until the next snapshot is due.
    async fn sleep_towards(&mut self, end: Instant) -> Result<(), RolloutError> {
        let left = end.saturating_duration_since(Instant::now());
        self.sleep(left.min(self.snapshot_interval())).await
    }

    /// A new offer interrupts only this, so a load or a write is never left half done.
    async fn sleep(&mut self, length: Duration) -> Result<(), RolloutError> {
        match timeout(length, self.offers.changed()).await {
            Ok(_) => Err(RolloutError::Superseded),
            Err(_) => Ok(()),
        }
    }

    async fn load(&mut self, revision: &Revision, kind: RemoteLoad) -> Result<(), RolloutError> {
        self.host
            .load(revision, kind)
            .await
            .map_err(RolloutError::NotLoaded)?;
        self.snapshots.clear();
        self.status
            .send_modify(|status| status.running = Some(revision.clone()));
        Ok(())
    }

    /// Makes the running revision the good one, and replaces the record apart from its history.
    async fn keep(&mut self, revision: &Revision, mut next: TrialRecord) {
        let previous = self.good.as_ref().map(|good| &good.hash);
        let older = self
            .record
            .replaced
            .iter()
            .filter(|hash| Some(*hash) != previous);
        next.replaced = previous
            .into_iter()
            .chain(older)
            .take(REPLACED_REVISIONS_MAX)
            .cloned()
            .collect();
        self.update_record(|record| *record = next).await;
        self.host.save_config(revision).await;
        self.good = Some(revision.clone());
        self.periods.clear();
    }

    fn is_good_running(&self) -> bool {
        self.status.borrow().running == self.good
    }

    /// Ensures that the good configuration runs, and has the backlog of a reverted trial.
    async fn restore(&mut self) -> Result<(), RolloutError> {
        let mut held_queues = Vec::new();
        if !self.is_good_running()
            && let Some(good) = self.good.clone()
        {
            for backlog in &self.record.moves {
                held_queues.extend(self.host.hold_target(backlog).await);
            }
            self.load(&good, RemoteLoad::Restore).await?;
        }
        // Repeated, because removed processors still flush into the removed exporter.
        self.move_backlogs().await;
        drop(held_queues);
        Ok(())
    }

    async fn move_backlogs(&self) {
        for backlog in &self.record.moves {
            self.host.move_backlog(backlog).await;
        }
    }

    async fn restore_or_log(&mut self) {
        if let Err(RolloutError::NotLoaded(errors)) = self.restore().await {
            tracing::error!(
                block = "remotecfg",
                "failed to load the cached remote configuration: {errors}"
            );
        }
    }

    async fn update_record(&mut self, change: impl FnOnce(&mut TrialRecord)) {
        let before = self.record.clone();
        change(&mut self.record);
        if self.record != before {
            self.host.save_record(&self.record).await;
        }
    }

    /// Publishes the result of a trial that did not pass, with the line that overrides it.
    fn publish_with_advice(&self, revision: &Revision, verdict: RevisionVerdict, reason: &str) {
        let line = skip_trial_line(self.good.as_ref().map_or("", |good| &good.hash));
        let reason = format!("{reason}; to load it without a trial, add this line: {line}");
        self.publish(revision, verdict, &reason);
    }

    fn publish(&self, revision: &Revision, verdict: RevisionVerdict, reason: &str) {
        let reason = redact::text(reason).into_owned();
        self.status.send_if_modified(|status| {
            let is_new = status.offered != revision.hash
                || status.verdict != verdict
                || status.reason != reason;
            status.offered.clone_from(&revision.hash);
            status.verdict = verdict;
            status.reason = reason;
            is_new
        });
    }
}
