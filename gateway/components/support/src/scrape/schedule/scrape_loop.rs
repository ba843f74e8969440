//! Scrapes one target at its offset in the interval.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use engine::{
    cluster::{LoadMeter, RingKey},
    graph::{ComponentContext, ComponentError, StateKind, StatePublisher},
};
use tokio::{
    sync::watch,
    time::{Instant, Interval, MissedTickBehavior, interval_at, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{ScrapePool, Scraper};
use crate::{
    clock,
    scrape::{
        catch_up::CatchUp,
        status::{LastScrape, TargetStatuses},
        target::ResolvedTarget,
    },
};

/// A scrape within this distance of its scheduled time uses that time as its timestamp, because
/// evenly spaced timestamps compress better.
const TOLERANCE_MILLISECONDS: i64 = 2;

/// Results are forwarded together at the end of each time slice, so that many targets share one WAL
/// sync and one backend request. This is the longest slice, in milliseconds.
const SLICE_MILLISECONDS_MAX: i64 = 1000;

/// The fewest slices in an interval.
const SLICES_MIN: i64 = 10;

/// A target's timer and reported state. A loop with new settings continues them, so that it does not
/// skip a scrape that fell due while its predecessor was busy.
pub(super) struct TargetSchedule {
    timer: Interval,
    /// The time of the first scrape, in Unix milliseconds.
    base: i64,
    was_up: bool,
    states: StatePublisher,
}

/// The scrape loop of one target.
pub(super) struct ScrapeLoop<W: Scraper> {
    pub(super) ctx: ComponentContext,
    pub(super) work: Arc<W>,
    /// Forwards the results, because a reload during a scrape may remove the outputs of `work`.
    pub(super) latest_work: watch::Receiver<Arc<W>>,
    /// Cancelled when the target is removed or the component stops. It ends a scrape in progress.
    pub(super) aborted: CancellationToken,
    /// Measures the target's load.
    pub(super) load_meter: LoadMeter,
    pub(super) statuses: Arc<TargetStatuses>,
    pub(super) target: ResolvedTarget,
    pub(super) key: RingKey,
    pub(super) hash: u64,
    /// The hash that determines the offset in the interval.
    pub(super) offset_seed: u64,
    pub(super) pool: Arc<ScrapePool<W::Memory>>,
}

impl<W: Scraper> ScrapeLoop<W> {
    /// Continues the previous loop's schedule if it has the same interval, or else starts one that
    /// skips the scrapes within `delay`.
    pub(super) fn schedule(
        &self,
        previous: Option<TargetSchedule>,
        delay: Duration,
    ) -> TargetSchedule {
        let ResolvedTarget { interval, url, .. } = &self.target;
        if let Some(previous) = previous.filter(|previous| previous.timer.period() == *interval) {
            return previous;
        }

        let offset = self.offset(delay);
        let base = clock::milliseconds() + offset.as_millis() as i64;
        let mut timer = interval_at(Instant::now() + offset, *interval);
        timer.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let states = self.ctx.states().publisher();
        let message = format!("waiting for the first scrape of {url}");
        states.set(&url.to_string(), StateKind::Working, message);
        TargetSchedule {
            timer,
            base,
            was_up: true,
            states,
        }
    }

    /// Scrapes until stopped or until the target is released. On release, a scrape in progress
    /// completes first, because no other node repeats it. The first scrape is delayed until
    /// `keys_released`, so that its samples are newer than those of the previous owner.
    pub(super) async fn follow(
        &self,
        mut memory: W::Memory,
        schedule: &mut TargetSchedule,
        keys_released: impl Future<Output = ()>,
        stop: &CancellationToken,
        released: &CancellationToken,
    ) -> W::Memory {
        let TargetSchedule {
            timer,
            base,
            was_up,
            states,
        } = schedule;
        let interval = self.target.interval;
        let url = self.target.url.to_string();
        let mut keys_released = Some(Box::pin(keys_released));
        let mut has_moved_here = self.pool.catch_up_candidates.lock().contains(&self.hash);
        let mut catch_up =
            CatchUp::plan(interval, self.offset(Duration::ZERO)).filter(|_| has_moved_here);

        loop {
            let due = async {
                if catch_up.is_none() {
                    timer.tick().await;
                }
                if let Some(keys_released) = keys_released.take() {
                    keys_released.await;
                }
                if let Some(catch_up) = &catch_up {
                    catch_up.wait_for_turn().await;
                }
                self.ctx.services().cluster().wait_for_rejoin().await;
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = released.cancelled() => {
                    // Pass any pending handover state on to the next owner.
                    self.work.inherit(self.hash, &mut memory).await;
                    return memory;
                }
                () = due => {}
            }

            self.work.inherit(self.hash, &mut memory).await;
            if std::mem::take(&mut has_moved_here) {
                self.pool.catch_up_candidates.lock().remove(&self.hash);
            }
            if let Some(catch_up) = catch_up.take()
                && (catch_up.has_expired() || !self.work.needs_catch_up(&memory, catch_up.due))
            {
                continue;
            }

            let time = align_timestamp(clock::milliseconds(), *base, interval);
            let at = SystemTime::now();
            let started = Instant::now();
            // The large futures are boxed, so that they take no memory between scrapes.
            let work = Box::pin(self.work.scrape(&self.target, &mut memory, time));
            let mut result = tokio::select! {
                biased;
                () = self.aborted.cancelled() => break,
                result = work => result,
            };
            let took = started.elapsed();
            if result.is_ok() {
                let latest = self.latest_work.borrow().clone();
                result = Box::pin(latest.complete(&self.target, self.key, &mut memory, took, stop))
                    .await;
            }

            let id = self.ctx.id();
            match &result {
                Ok(()) if !*was_up => {
                    tracing::info!(component = %id, "{} is up again", self.target.url);
                }
                Err(message) if *was_up => {
                    tracing::warn!(component = %id, "failed to scrape {}: {message}", self.target.url);
                }
                _ => {}
            }
            match &result {
                Ok(()) => states.set(&url, StateKind::Working, format_args!("scraping {url}")),
                Err(error) => states.set(&url, StateKind::Down, format_args!("{url}: {error}")),
            };
            *was_up = result.is_ok();
            let error = result.err().map(|error| error.to_string());
            self.statuses
                .record(self.hash, LastScrape { at, took, error });

            // The wait must not delay the next scrape, or a slow target would drift until it skips one.
            let slice_end = Instant::now() + end_of_slice(clock::milliseconds(), interval);
            tokio::select! {
                () = stop.cancelled() => {}
                () = sleep_until(slice_end.min(started + interval)) => {}
            }
            let output = self.latest_work.borrow().clone();
            let bytes = Box::pin(output.forward(&self.target, self.key, &mut memory, stop)).await;
            self.load_meter.add(bytes);
        }

        let is_shutdown = stop.is_cancelled() && self.ctx.services().shutdown().limits().is_some();
        if is_shutdown && self.work.scrapes_on_shutdown() && !released.is_cancelled() {
            Box::pin(self.scrape_on_shutdown(&mut memory, stop)).await;
        }
        memory
    }

    async fn scrape_on_shutdown(&self, memory: &mut W::Memory, stop: &CancellationToken) {
        let Self {
            work, target, key, ..
        } = self;
        // The timestamp of the previous scrape can be ahead by the tolerance.
        sleep(Duration::from_millis(TOLERANCE_MILLISECONDS as u64 + 1)).await;

        let started = Instant::now();
        let mut result = work.scrape(target, memory, clock::milliseconds()).await;
        if result.is_ok() {
            let took = started.elapsed();
            result = work.complete(target, *key, memory, took, stop).await;
        }
        if let Err(error) = result {
            tracing::warn!(component = %self.ctx.id(), "failed to scrape {} at shutdown: {error}", target.url);
        }
        work.forward(target, *key, memory, stop).await;
    }

    /// Reports the target as down, and returns new state for the loop that replaces this one.
    pub(super) fn recover_from_panic(&self, error: &ComponentError) -> W::Memory {
        tracing::error!(component = %self.ctx.id(), "restarting the scrape loop of {}: {error}", self.target.url);
        self.ctx.states().bad_input(
            "panic",
            format_args!("failed to scrape {}: {error}", self.target.url),
        );
        let failure = LastScrape {
            at: SystemTime::now(),
            took: Duration::ZERO,
            error: Some(error.to_string()),
        };
        self.statuses.record(self.hash, failure);
        self.work.begin(&self.target, None).0
    }

    /// Time until the first scrape after `delay`. A target's offset in the interval is stable across
    /// restarts, and differs between nodes unless they form a cluster.
    fn offset(&self, delay: Duration) -> Duration {
        let interval = self.target.interval.as_nanos().max(1);
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let phase = u128::from(self.offset_seed) % interval;
        let wait = (interval - (now + delay).as_nanos() % interval + phase) % interval;
        delay + Duration::from_nanos(u64::try_from(wait).unwrap_or_default())
    }
}

/// Time from `now`, in Unix milliseconds, until the end of its slice.
fn end_of_slice(now: i64, interval: Duration) -> Duration {
    let slice = (interval.as_millis() as i64 / SLICES_MIN).clamp(1, SLICE_MILLISECONDS_MAX);
    Duration::from_millis((slice - now.rem_euclid(slice)) as u64)
}

/// Returns the timestamp for a scrape at `now`: the scheduled time if it is close enough.
fn align_timestamp(now: i64, base: i64, interval: Duration) -> i64 {
    let interval = (interval.as_millis() as i64).max(1);
    let steps = (now - base + interval / 2).div_euclid(interval);
    let due = base + steps * interval;
    if (now - due).abs() <= TOLERANCE_MILLISECONDS.min(interval / 100) {
        due
    } else {
        now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slice_is_a_tenth_of_the_interval_and_at_most_one_second() {
        for (interval, expected) in [
            (60_000, 877),
            (10_000, 877),
            (5000, 377),
            (1000, 77),
            (5, 1),
        ] {
            let remaining = end_of_slice(7123, Duration::from_millis(interval));
            assert_eq!(remaining, Duration::from_millis(expected), "{interval}");
        }
    }

    #[test]
    fn aligns_timestamps_within_tolerance() {
        let interval = Duration::from_secs(15);
        for (now, expected) in [
            (1000, 1000),
            (16_001, 16_000),
            (15_998, 16_000),
            (16_003, 16_003),
            (31_002, 31_000),
            (999, 1000),
        ] {
            assert_eq!(align_timestamp(now, 1000, interval), expected, "{now}");
        }
        assert_eq!(align_timestamp(1051, 1000, Duration::from_millis(50)), 1051);
    }
}
