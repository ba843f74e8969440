//! A full disk: something else takes all its space while the gateway works, and gives it back.
//!
//! Meanwhile applications are told at once to come back later, what is owed goes on to the backends,
//! and `/-/healthy` says it. When there is space, data is taken again without a restart.

use std::{io::Write, time::Duration};

use tokio::time::Instant;

use super::{
    Options, Outcome, ask,
    disk::Disk,
    rig::{Parts, Rig},
};
use crate::{
    Error,
    backend::Fault,
    client::{Answer, Protocol},
    scenario::say,
};

/// The gateway keeps a reserve of 256 MiB. This is that and as much again, and what RocksDB holds.
const DISK_BYTES: u64 = 768 << 20;

/// Items that are acknowledged before the disk is full, so that something is owed.
const BACKLOG_ITEMS: u64 = 1000;

/// How long the gateway may take data on when nothing is free: what it had reserved.
const FULL_LIMIT: Duration = Duration::from_secs(20);

/// Bytes that may be free when the disk is full: the gateway gives some back meanwhile.
const FREE_MAX: u64 = 64 << 20;

/// How long a refusal may take.
const REFUSAL_LIMIT: Duration = Duration::from_secs(1);

/// How many refusals are looked at in each cycle.
const REFUSALS: usize = 12;

/// How long what is owed may take to arrive while the disk is full.
const DRAIN_LIMIT: Duration = Duration::from_secs(30);

/// How long after space was freed data may be refused.
const RESUME_LIMIT: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Tally {
    cycles: u64,
    refusals: u64,
    drained: u64,
    resumed: Vec<Duration>,
    slowest_refusal: Duration,
}

/// Fills and frees the disk as often as the options say.
pub(super) async fn run(
    options: &Options,
    outcome: &mut Outcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let parts = Parts {
        disk: Some(Disk::make(DISK_BYTES).await?),
        ..Parts::default()
    };
    let mut rig = Rig::set(options, parts).await?;
    let mut tally = Tally::default();
    for number in 1..=options.count {
        if let Err(error) = cycle(&mut rig, &mut tally, outcome).await {
            return Err(rig.keep(error));
        }
        if number % 10 == 0 {
            let acked = rig.acked();
            say(
                progress,
                &format!("full {number} times, {acked} acknowledged"),
            )?;
        }
    }
    let refused = rig.stage.sent().refusals;
    rig.finish(outcome, progress).await?;
    tally.resumed.sort();
    outcome.figure(format!(
        "the disk was full {} times; {refused} requests of the load and {} single ones were put \
         off, the slowest refusal took {:.2?}",
        tally.cycles, tally.refusals, tally.slowest_refusal
    ));
    outcome.figure(format!(
        "{} owed items were delivered while it was full; data was taken again {:.2?} after there \
         was space, {:.2?} at most",
        tally.drained,
        tally
            .resumed
            .get(tally.resumed.len() / 2)
            .copied()
            .unwrap_or_default(),
        tally.resumed.last().copied().unwrap_or_default()
    ));
    outcome.require(refused > 0, || "vacuous: the load was never put off".into());
    outcome.require(tally.drained > 0, || "vacuous: nothing was queued".into());
    Ok(())
}

async fn cycle(rig: &mut Rig, tally: &mut Tally, outcome: &mut Outcome) -> Result<(), Error> {
    rig.inject(Protocol::Http, Fault::Down).await?;
    rig.crashed();
    rig.take(BACKLOG_ITEMS).await?;
    rig.disk()?.fill()?;
    let free = rig.disk()?.free_bytes()?;
    outcome.require(free < FREE_MAX, || {
        format!("vacuous: {free} bytes are free")
    });
    if ask::until_taken(rig, false, FULL_LIMIT).await?.is_none() {
        outcome.fail(format!(
            "data is taken {FULL_LIMIT:?} after the disk is full"
        ));
    }
    for turn in 0..REFUSALS {
        let (answer, took) = ask::answer(rig, turn).await?;
        tally.refusals += 1;
        tally.slowest_refusal = tally.slowest_refusal.max(took);
        // Room comes back when what is owed is delivered, but nobody delivers it now.
        if let Some(fault) = ask::fault_of_refusal(&answer) {
            outcome.fail(format!("with the disk full, {fault}"));
        }
        outcome.require(took <= REFUSAL_LIMIT, || {
            format!("a refusal took {took:.2?} when the disk was full")
        });
    }
    let (status, words) = ask::health(rig).await?;
    // The words are the log's, or the system's if a write was what found out.
    let says_why = words.contains("full") || words.contains("No space left");
    outcome.require(status >= 500 && says_why, || {
        format!("/-/healthy says {status} {words:?} when the disk is full")
    });
    drain(rig, tally, outcome).await?;

    rig.disk()?.free()?;
    match ask::until_taken(rig, true, RESUME_LIMIT).await? {
        Some(took) => tally.resumed.push(took),
        None => outcome.fail(format!(
            "no data is taken {RESUME_LIMIT:?} after there is space"
        )),
    }
    tally.cycles += 1;
    Ok(())
}

/// The backend is back and the disk still full: what is owed arrives.
async fn drain(rig: &mut Rig, tally: &mut Tally, outcome: &mut Outcome) -> Result<(), Error> {
    let owed = rig.stage.outstanding();
    rig.inject(Protocol::Http, Fault::Healthy).await?;
    let start = Instant::now();
    let drained = rig
        .wait_until(DRAIN_LIMIT, |stage| stage.outstanding() == 0)
        .await?;
    // What is still on its way to being taken is owed a moment later.
    tally.drained += owed;
    outcome.require(drained, || {
        let left = rig.stage.outstanding();
        format!("of {owed} queued items {left} did not arrive with the disk full")
    });
    let (answer, _) = ask::answer(rig, 0).await?;
    outcome.require(!matches!(answer, Answer::Acked { .. }), || {
        format!("vacuous: data is taken {:?} later", start.elapsed())
    });
    Ok(())
}
