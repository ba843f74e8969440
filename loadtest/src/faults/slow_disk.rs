//! A slow disk: every write and sync waits for stalls, and then for one long one.
//!
//! Acknowledgements take as long as the disk does and no longer; memory does not grow; what is too
//! much is put off and not dropped.

use std::{io::Write, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    Options, Outcome,
    disk::Disk,
    rig::{Parts, Rig},
};
use crate::{Error, fetch, scenario::say};

/// Bytes of the disk.
const DISK_BYTES: u64 = 2 << 30;

/// A stall, and the pause after it.
const STALL: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_millis(30);

/// The longest stall, shorter than what applications wait for an answer.
const LONG_STALL: Duration = Duration::from_secs(4);

/// What it may grow to where the applications are too slow to fill the gateway's memory in that time.
const STALL_MAX: Duration = Duration::from_secs(7);

/// How long an answer may be under way.
const SETTLED: Duration = Duration::from_secs(2);

/// What requests may hold in the gateway: little, so that it has to put some off.
const MEMORY_BUDGET: &str = "--memory.budget=2MiB";

/// By how much the gateway's memory may grow beyond that budget: RocksDB's write buffer, which fills
/// whatever the disk does, and records that wait for a reader.
const GROWTH_MAX: u64 = 192 << 20;

/// How long before the first stall.
const BEFORE: Duration = Duration::from_secs(2);

/// Requests in flight of each application and signal: several times what the budget holds.
const IN_FLIGHT: usize = 192;

/// Lets the disk stall for as long and as often as the options say.
pub(super) async fn run(
    options: &Options,
    outcome: &mut Outcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let parts = Parts {
        disk: Some(Disk::make(DISK_BYTES).await?),
        arguments: vec![MEMORY_BUDGET.into()],
        in_flight: Some(IN_FLIGHT),
    };
    let mut rig = Rig::set(options, parts).await?;
    let played = play(options, &mut rig, outcome, progress).await;
    if let Err(error) = played {
        return Err(rig.keep(error));
    }
    let refusals = rig.stage.sent().refusals;
    rig.finish(outcome, progress).await?;
    outcome.figure(format!("{refusals} requests were put off"));
    outcome.require(refusals > 0, || "vacuous: nothing was put off".into());
    Ok(())
}

async fn play(
    options: &Options,
    rig: &mut Rig,
    outcome: &mut Outcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    rig.wait(BEFORE).await?;
    let before = rig.stage.usage();
    let (mut stalls, mut stalled, mut longest) = (0u64, Duration::ZERO, Duration::ZERO);
    for number in 1..=options.count {
        let end = Instant::now() + options.duration;
        while Instant::now() < end {
            stalled += stall(rig, STALL).await?;
            stalls += 1;
            rig.wait(PAUSE).await?;
        }
        let (took, meanwhile) = long_stall(rig).await?;
        (stalls, stalled, longest) = (stalls + 1, stalled + took, longest.max(took));
        outcome.require(meanwhile == 0, || {
            format!("{meanwhile} items were acknowledged while nothing could be written")
        });
        say(progress, &format!("stall {number} of {took:.2?} is over"))?;
        rig.take(1).await?;
    }
    let after = rig.stage.usage();
    let growth = after.resident.saturating_sub(before.resident) >> 20;
    let latency = |share| {
        let gauges = rig.scenario.traffic.signals.iter();
        gauges
            .map(|signal| rig.stage.gauge(*signal).latency().quantile(share))
            .max()
            .unwrap_or_default()
    };
    outcome.figure(format!(
        "{stalls} stalls, {stalled:.1?} together, {longest:.2?} the longest; acknowledged after \
         {:.2?} in the middle, {:.2?} at 99 %",
        latency(0.5),
        latency(0.99)
    ));
    outcome.figure(format!(
        "memory {} MiB before, {} MiB after, {} MiB at most",
        before.resident >> 20,
        after.resident >> 20,
        after.resident_peak >> 20
    ));
    outcome.require(longest >= LONG_STALL, || {
        "vacuous: the disk did not stall".into()
    });
    outcome.require(after.resident_peak < before.resident + GROWTH_MAX, || {
        format!("memory grew by {growth} MiB with a slow disk")
    });
    Ok(())
}

/// The long stall; for how long, and items acknowledged while nothing could be written. An error if the gateway does not
/// even say how it is meanwhile.
async fn long_stall(rig: &Rig) -> Result<(Duration, u64), Error> {
    let meanwhile = async {
        let (start, refusals) = (Instant::now(), rig.stage.sent().refusals);
        // What was written before may be answered a moment later.
        sleep(SETTLED).await;
        let acked = rig.acked();
        sleep(LONG_STALL - SETTLED).await;
        fetch::get(&rig.stage.wiring().admin.to_string(), "/metrics").await?;
        while rig.stage.sent().refusals == refusals && start.elapsed() < STALL_MAX {
            sleep(PAUSE).await;
        }
        Ok((start.elapsed(), rig.acked() - acked))
    };
    rig.disk()?.stall(meanwhile).await?
}

/// Stalls the disk while time passes; for how long.
async fn stall(rig: &mut Rig, time: Duration) -> Result<Duration, Error> {
    let start = Instant::now();
    rig.disk()?.stall(sleep(time)).await?;
    rig.wait(Duration::ZERO).await?;
    Ok(start.elapsed())
}
