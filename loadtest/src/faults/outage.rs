//! A backend that is away for long while the load goes on, and the gateway is killed in the middle.
//!
//! Its data waits on the disk and not in memory, in hardly more space than it takes on the wire; the
//! other backend gets everything as if nothing were; and when it is back, it catches up.

use std::{io::Write, time::Duration};

use tokio::time::Instant;

use super::{
    Options, Outcome, disk,
    rig::{Parts, READY_LIMIT, Rig},
};
use crate::{Error, backend::Fault, client::Protocol, scenario::say, stage::Stage};

/// How long the load runs before the outage, so that memory is what it is under load.
const BEFORE: Duration = Duration::from_secs(3);

/// How much more memory the gateway may take in an outage than before: RocksDB's write buffer and
/// records on their way to readers, which are full soon and stay so.
const GROWTH_MAX: u64 = 192 << 20;

/// Disk bytes for each byte owed, at most.
const AMPLIFICATION_MAX: f64 = 1.15;

/// Bytes owed from which on that means something: log files are of 64 MiB, however full.
const OWED_MIN: u64 = 512 << 20;

/// How long the other backend may be behind, by what comes in.
const LAG_MAX: Duration = Duration::from_secs(5);

/// How much faster than it grows a backlog must shrink, from the size on that is measured.
const DRAIN_MIN: f64 = 3.0;

/// How long catching up may take, by how long the outage was.
const CATCH_UP: u32 = 4;

/// How often memory and lag are looked at.
const SAMPLE: Duration = Duration::from_millis(250);

struct Seen {
    resident: u64,
    lag: u64,
    disk: u64,
}

/// Takes the HTTP backend away for as long as the options say, and kills the gateway as often.
pub(super) async fn run(
    options: &Options,
    outcome: &mut Outcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let mut rig = Rig::set(options, Parts::default()).await?;
    let played = play(options, &mut rig, outcome, progress).await;
    if let Err(error) = played {
        return Err(rig.keep(error));
    }
    rig.finish(outcome, progress).await?;
    Ok(())
}

async fn play(
    options: &Options,
    rig: &mut Rig,
    outcome: &mut Outcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    rig.wait(BEFORE).await?;
    let resident = rig.stage.usage().resident;
    let (acked, sent, disk_before) = (
        rig.acked(),
        rig.stage.sent(),
        disk::allocated_bytes(rig.storage()),
    );
    rig.inject(Protocol::Http, Fault::Down).await?;
    rig.crashed();
    let parts = options.count + 1;
    let part = options.duration / u32::try_from(parts).unwrap_or(u32::MAX);
    let mut seen = watch(rig, part).await?;
    for _ in 1..parts {
        rig.stage.system().kill().await?;
        rig.crashed();
        rig.stage.system().restart()?;
        let ready = rig.stage.wait_ready(READY_LIMIT).await?;
        let owed = rig.stage.oracle().outstanding(Protocol::Http.as_str());
        say(
            progress,
            &format!("killed, and ready after {ready:.2?} with {owed} items queued"),
        )?;
        // What was asked for while it was away comes at once: that is no lag.
        rig.wait(BEFORE.min(part / 2)).await?;
        let later = watch(rig, part).await?;
        seen = Seen {
            resident: seen.resident.max(later.resident),
            lag: seen.lag.max(later.lag),
            disk: later.disk,
        };
    }
    let now = rig.stage.sent();
    let (owed, bytes) = (rig.acked() - acked, now.bytes - sent.bytes);
    judge(
        options,
        outcome,
        &seen,
        resident,
        (owed, bytes, disk_before),
    );
    catch_up(options, rig, outcome).await
}

/// Looks on for a part of the outage.
async fn watch(rig: &mut Rig, time: Duration) -> Result<Seen, Error> {
    let end = Instant::now() + time;
    let (mut resident, mut lag) = (0, 0);
    while Instant::now() < end {
        rig.wait(SAMPLE).await?;
        resident = rig.stage.usage().resident.max(resident);
        let behind = rig.stage.oracle().outstanding(Protocol::Grpc.as_str());
        lag = behind.max(lag);
    }
    let disk = disk::allocated_bytes(rig.storage());
    Ok(Seen {
        resident,
        lag,
        disk,
    })
}

fn judge(
    options: &Options,
    outcome: &mut Outcome,
    seen: &Seen,
    resident: u64,
    (owed, bytes, disk_before): (u64, u64, u64),
) {
    outcome.require(owed > 0, || "vacuous: nothing was queued".into());
    let grown = seen.disk.saturating_sub(disk_before);
    let amplification = grown as f64 / bytes as f64;
    outcome.figure(format!(
        "away for {:?}: {owed} items of {} MB queued, {} MB more on disk ({amplification:.2})",
        options.duration,
        bytes / 1_000_000,
        grown / 1_000_000
    ));
    outcome.figure(format!(
        "memory {} MiB before, {} MiB at most meanwhile; the other backend was {} items behind at \
         most",
        resident >> 20,
        seen.resident >> 20,
        seen.lag
    ));
    outcome.require(seen.resident < resident + GROWTH_MAX, || {
        format!("memory grew from {resident} to {} bytes", seen.resident)
    });
    let lag_max = options.rate * 3.0 * LAG_MAX.as_secs_f64();
    outcome.require((seen.lag as f64) < lag_max, || {
        format!("the other backend was {} items behind", seen.lag)
    });
    if bytes >= OWED_MIN {
        outcome.require(amplification <= AMPLIFICATION_MAX, || {
            format!("{amplification:.2} bytes on disk for each byte queued")
        });
    }
}

/// The backend is back: it must get all that it missed, while the load goes on.
async fn catch_up(options: &Options, rig: &mut Rig, outcome: &mut Outcome) -> Result<(), Error> {
    let name = Protocol::Http.as_str();
    let backlog = rig.stage.oracle().outstanding(name);
    let before = rig.stage.backend(Protocol::Http)?.counts().items;
    let (start, acked) = (Instant::now(), rig.acked());
    rig.inject(Protocol::Http, Fault::Healthy).await?;
    // As little as is always on its way.
    let little = (options.rate * 3.0 / 2.0) as u64;
    let caught_up = move |stage: &Stage| stage.oracle().outstanding(name) <= little;
    let limit = options.duration * CATCH_UP + READY_LIMIT;
    let caught_up = rig.wait_until(limit, caught_up).await?;
    let took = start.elapsed().as_secs_f64();
    let delivered = rig.stage.backend(Protocol::Http)?.counts().items - before;
    let ingested = rig.acked() - acked;
    let ratio = delivered as f64 / (ingested as f64).max(1.0);
    outcome.figure(format!(
        "caught up {backlog} items in {took:.1} s: delivered {:.0} items/s while {:.0} came in \
         ({ratio:.1} times)",
        delivered as f64 / took,
        ingested as f64 / took
    ));
    outcome.require(caught_up, || {
        format!("it did not catch up within {limit:?}")
    });
    if backlog as f64 > options.rate * 3.0 * 60.0 {
        outcome.require(ratio >= DRAIN_MIN, || {
            format!("the backlog shrinks at only {ratio:.1} times the rate of the load")
        });
    }
    Ok(())
}
