//! Decides which configuration runs: the one that the server offers, or the last good one.
//!
//! ```text
//! baseline --> trial --passes--> cache
//!    ^           `--fails--> revert --> control period --> rejected
//!    `------------ outage, or a first uncertain failure ---'
//! ```
//!
//! This runs independently of the polls, so that an unreachable server cannot delay a revert.

#[cfg(test)]
mod tests;

use std::time::{Duration, SystemTime};

use engine::{batch::Signal, services::RemoteLoad, telemetry::redact};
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
    messages::RevisionVerdict,
    period::PeriodSummary,
    snapshot::DeliverySnapshot,
    verify::VerifyBlock,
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
        match self.record.rejected.clone() {
            Some((hash, reason)) if hash == revision.hash && self.verify.is_some() => {
                self.publish(revision, RevisionVerdict::Failed, &reason);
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
                let mut verify = verify
                    .for_revision(&revision.text)
                    .map_err(RolloutError::NotLoaded)?;
                // A rollback is meant to remove the volume that later revisions added.
                if self.record.replaced.contains(&revision.hash) {
                    verify.min_volume = 0.0;
                }
                return Box::pin(self.run_trials(revision, verify)).await;
            }
            None => {
                self.load(revision, RemoteLoad::Change).await?;
                self.keep(revision, None).await;
            }
        }
        let verdict = if self.record.verified.as_ref() == Some(&revision.hash) {
            RevisionVerdict::Verified
        } else {
            RevisionVerdict::Loaded
        };
        self.publish(revision, verdict, "");
        Ok(())
    }

    async fn run_trials(
        &mut self,
        revision: &Revision,
        verify: VerifyBlock,
    ) -> Result<(), RolloutError> {
        let mut is_second_trial = false;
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
                let note = match trial.first_stall() {
                    Some(stall) => format!("as before, {stall}"),
                    None if baseline.has_traffic(&trial) => String::new(),
                    None => "too little traffic to compare the volume".to_owned(),
                };
                self.keep(revision, Some(trial)).await;
                self.publish(revision, RevisionVerdict::Verified, &note);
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
                    is_second_trial = false;
                    let reason = format!("the last good configuration fails too: {reason}");
                    self.publish(revision, RevisionVerdict::Inconclusive, &reason);
                }
                FailureCause::Uncertain(reason) if !is_second_trial => {
                    is_second_trial = true;
                    let reason = format!("reverted; a second trial follows: {reason}");
                    self.publish(revision, RevisionVerdict::Pending, &reason);
                }
                FailureCause::Uncertain(reason) | FailureCause::Revision(reason) => {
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
        self.publish(revision, RevisionVerdict::Failed, reason);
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
            let is_losing = Signal::ALL
                .into_iter()
                .any(|signal| baseline.loses_more(&trial, signal));
            if is_losing || Instant::now() >= end {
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

    /// Makes the running revision the good one. `trial` is the trial that it has passed.
    async fn keep(&mut self, revision: &Revision, trial: Option<PeriodSummary>) {
        let verified = trial.is_some().then(|| revision.hash.clone());
        let mut replaced = Vec::from_iter(self.good.as_ref().map(|good| good.hash.clone()));
        replaced.extend_from_slice(&self.record.replaced);
        replaced.truncate(REPLACED_REVISIONS_MAX);
        self.update_record(|record| {
            *record = TrialRecord {
                verified,
                replaced,
                ..TrialRecord::default()
            }
        })
        .await;
        self.host.save_config(revision).await;
        self.good = Some(revision.clone());
        self.periods = Vec::from_iter(trial);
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
