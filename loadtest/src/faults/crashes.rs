//! Kills and power cuts at random times. After each, the gateway must restart by itself with all
//! its pending data.

use std::{io::Write, os::unix::process::ExitStatusExt, time::Duration};

use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, timeout};

use super::{
    FaultOptions, ScenarioOutcome,
    disk::TestDisk,
    files::{FileChanges, WalFileWatcher},
    harness::{DESTINATIONS, FaultHarness, HarnessOptions, READY_LIMIT},
    probe,
};
use crate::{
    Error,
    backend::{self, ErrorStatus, RetryHint},
    client::OtlpProtocol,
    scenario::print_progress,
    test_bed::TestBed,
};

/// How long the gateway runs under load before a crash, in milliseconds.
const LIFE: std::ops::RangeInclusive<u64> = 50..=2000;

/// The maximum delay from a reload, SIGTERM or start until the crash. The delay shrinks if the
/// operation had already finished and grows if not, so that crashes cover the whole operation on
/// any host.
const SHORT_MAX: Duration = Duration::from_millis(300);

/// The factor for each such adjustment.
const SOONER: f64 = 0.8;

/// One in this many crashes hits a first start on an empty disk.
const FIRST_STARTS: u64 = 20;

/// The maximum number of first starts in a short run whose earlier attempts were too late.
const FIRST_STARTS_MAX: u64 = 8;

/// The maximum number of extra crashes for phases that were missed on a busy host.
const RETRIES_MAX: u64 = 8;

/// The probability that a backend's fault changes between two crashes.
const MEDDLE: f64 = 0.2;

/// The size of the disk for power cuts. Its backlog is drained periodically.
const DISK_BYTES: u64 = 2 << 30;

/// With this many restarts, at least one must have had requests in flight.
const ASKED_MIN: u64 = 50;

/// Progress is reported after every this many crashes.
const TELL: u64 = 25;

/// Concurrent requests in the burst that fills WAL segments.
const SMALL_BURST: usize = 4;

/// Requests in flight of the burst whose groups are large enough for SST ingestion.
const LARGE_BURST: usize = 64;

/// Tenants of the burst that fills RocksDB's memtables. With this many, a checkpoint has too little
/// data per tenant for an SST file.
const TENANTS: usize = 8;

/// The timeout for a burst to trigger its target phase. A compaction needs eight flushes.
const BURST_LIMIT: Duration = Duration::from_secs(20);

/// Above this backlog, crashes pause until half of it is delivered, so that bursts do not fill the
/// disk.
const BACKLOG_MAX: u64 = 2_000_000;

/// The timeout for that delivery.
const RELIEF_LIMIT: Duration = Duration::from_secs(600);

/// The polling interval for the WAL's files, and the maximum delay from seeing a phase until the
/// crash.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const SEEN_MAX: Duration = Duration::from_millis(30);

/// Items of each signal that the gateway must accept after a crashed first start.
const FIRST_ITEMS: u64 = 1000;

/// The kind of crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CrashKind {
    Kill,
    PowerCut,
}

/// The phase in which the crash occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CrashPhase {
    Load,
    Reload,
    Shutdown,
    Start,
    FirstStart,
    /// The WAL switches to another segment.
    Rotation,
    /// A segment's pending data is written as an SST file.
    Checkpoint,
    /// A memtable is flushed to an SST file.
    Flush,
    /// SST files are compacted.
    Compaction,
    /// A large group is written as an SST file and ingested.
    HandOver,
}

impl CrashPhase {
    const ALL: [(Self, &'static str); 10] = [
        (Self::Load, "under load"),
        (Self::Reload, "in a reload"),
        (Self::Shutdown, "in a shutdown"),
        (Self::Start, "in a start"),
        (Self::FirstStart, "in a first start"),
        (Self::Rotation, "at a new segment"),
        (Self::Checkpoint, "in a checkpoint"),
        (Self::Flush, "in a flush"),
        (Self::Compaction, "in a compaction"),
        (Self::HandOver, "in an SST ingestion"),
    ];

    /// Selects each phase once, and then at random.
    fn draw(number: u64, rng: &mut StdRng) -> Self {
        match number {
            1 => return Self::Reload,
            2 => return Self::Shutdown,
            3 => return Self::Start,
            4 => return Self::Rotation,
            5 => return Self::Flush,
            6 => return Self::HandOver,
            7 => return Self::Compaction,
            8 => return Self::Checkpoint,
            _ => {}
        }
        match rng.random_range(0..20) {
            0..6 => Self::Load,
            6 => Self::Checkpoint,
            7..10 => Self::Reload,
            10..13 => Self::Shutdown,
            13..16 => Self::Start,
            16 => Self::Rotation,
            17 => Self::Flush,
            18 => Self::HandOver,
            _ => Self::Compaction,
        }
    }

    /// Whether the WAL's files show that this phase has started.
    fn is_in(self, seen: FileChanges) -> bool {
        match self {
            Self::Rotation => seen.segment,
            Self::Flush => seen.log,
            Self::Compaction => seen.rewrite,
            Self::Checkpoint | Self::HandOver => seen.outbox,
            _ => false,
        }
    }
}

/// Statistics of a run.
#[derive(Default)]
struct CrashStats {
    /// Crashes that hit a running process, by phase.
    hits: [u64; CrashPhase::ALL.len()],
    /// The number of steps by which the delay was reduced, by phase.
    sooner: [i32; CrashPhase::ALL.len()],
    /// Shutdowns that finished before the crash. These count as power cuts, but not as kills.
    ended: u64,
    /// Crashes during which an SST file was partly written.
    half_files: u64,
    /// Restarts after which the redelivery counter was read, and its total.
    asked: u64,
    replayed: u64,
    /// Unsynced bytes lost in power cuts.
    lost_bytes: u64,
    /// Items acknowledged for requests that were sent after the disk had failed.
    acked_without_storage: u64,
    /// The time to readiness after each crash.
    ready: Vec<Duration>,
    /// Backend faults injected.
    meddled: u64,
}

impl CrashStats {
    /// A random delay from the start of a phase until the crash.
    fn short(&self, moment: CrashPhase, rng: &mut StdRng) -> Duration {
        let most = SHORT_MAX.mul_f64(SOONER.powi(self.sooner[moment as usize]));
        most.mul_f64(rng.random())
    }

    /// Counts a crash for its target phase or, if it was late, for the phase that followed.
    fn record(&mut self, moment: CrashPhase, late: bool) {
        let sooner = &mut self.sooner[moment as usize];
        *sooner = if late {
            *sooner + 2
        } else {
            (*sooner - 1).max(0)
        };
        match moment {
            CrashPhase::Shutdown if late => self.ended += 1,
            _ if late => self.hits[CrashPhase::Load as usize] += 1,
            _ => self.hits[moment as usize] += 1,
        }
    }

    fn struck(&self, crash_kind: CrashKind) -> u64 {
        let ended = u64::from(crash_kind == CrashKind::PowerCut) * self.ended;
        self.hits.iter().sum::<u64>() + ended
    }
}

/// Runs the configured number of crashes.
pub(super) async fn run(
    options: &FaultOptions,
    crash_kind: CrashKind,
    outcome: &mut ScenarioOutcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let mut rng = StdRng::seed_from_u64(options.seed);
    let mut tally = CrashStats::default();
    let first_starts = options.count.div_ceil(FIRST_STARTS);
    let mut rig = FaultHarness::set(options, parts(crash_kind).await?).await?;
    let rest = options.count - first_starts;
    if let Err(error) = crash_repeatedly(&mut rig, rest, &mut rng, &mut tally, progress).await {
        return Err(rig.keep(error));
    }
    tally.acked_without_storage += rig.test_bed.oracle().power().acked_without_storage();
    rig.finish(outcome, progress).await?;
    for number in 1.. {
        let hit = tally.hits[CrashPhase::FirstStart as usize] > 0;
        if number > first_starts && (hit || number > FIRST_STARTS_MAX) {
            break;
        }
        let is_retry = number > first_starts;
        first_start(options, crash_kind, is_retry, &mut rng, &mut tally, outcome).await?;
    }
    evaluate(crash_kind, &tally, outcome);
    Ok(())
}

async fn parts(crash_kind: CrashKind) -> Result<HarnessOptions, Error> {
    let disk = match crash_kind {
        CrashKind::Kill => None,
        CrashKind::PowerCut => Some(TestDisk::make(DISK_BYTES).await?),
    };
    Ok(HarnessOptions {
        disk,
        ..HarnessOptions::default()
    })
}

async fn crash_repeatedly(
    rig: &mut FaultHarness,
    count: u64,
    rng: &mut StdRng,
    tally: &mut CrashStats,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let start = Instant::now();
    for number in 1..=count + RETRIES_MAX {
        let mut moments = CrashPhase::ALL.into_iter().map(|(moment, _)| moment);
        let missed =
            moments.find(|it| *it != CrashPhase::FirstStart && tally.hits[*it as usize] == 0);
        let moment = match missed {
            _ if number <= count => CrashPhase::draw(number, rng),
            Some(moment) => moment,
            None => break,
        };
        let life = Duration::from_millis(rng.random_range(LIFE));
        let short = tally.short(moment, rng);
        let mut is_late = false;
        relieve(rig).await?;
        meddle(rig, rng, tally).await?;
        if moment != CrashPhase::Start {
            let before = rig.acked();
            tally
                .ready
                .push(rig.test_bed.wait_ready(READY_LIMIT).await?);
            // A crash proves something only if there was data to lose.
            let taken = move |test_bed: &TestBed| test_bed.sent().acked > before;
            if !rig.wait_until(READY_LIMIT, taken).await? {
                return Err(Error::new("the gateway is ready but accepts no data"));
            }
        }
        match moment {
            CrashPhase::Load => {
                rig.wait(life).await?;
                tally.asked += 1;
                tally.replayed += probe::replayed(rig).await?;
            }
            CrashPhase::Reload => {
                rig.wait(life / 4).await?;
                rig.reload()?;
                rig.wait(short).await?;
            }
            CrashPhase::Shutdown => {
                rig.wait(life / 4).await?;
                rig.test_bed.system().ask_to_end()?;
                tokio::time::sleep(short).await;
            }
            CrashPhase::Start | CrashPhase::FirstStart => {
                is_late = is_ready_within(rig, short).await?;
            }
            CrashPhase::Rotation
            | CrashPhase::Checkpoint
            | CrashPhase::Flush
            | CrashPhase::Compaction
            | CrashPhase::HandOver => {
                is_late = !reach(rig, moment, rng).await?;
            }
        }
        strike(rig, moment, is_late, tally).await?;
        if rig.end_burst() {
            rig.inject(OtlpProtocol::Http, backend::BackendFault::Healthy)
                .await?;
        }
        rig.test_bed.system().restart()?;
        if number % TELL == 0 {
            let sent = rig.test_bed.sent();
            let queued = rig.test_bed.outstanding();
            print_progress(
                progress,
                &format!(
                    "{:>6.0}s  fault {number} of {count}, {} acknowledged, {queued} queued",
                    start.elapsed().as_secs_f64(),
                    sent.acked
                ),
            )?;
        }
    }
    tally
        .ready
        .push(rig.test_bed.wait_ready(READY_LIMIT).await?);
    Ok(())
}

/// Waits for the backlog to shrink if it is too large.
async fn relieve(rig: &mut FaultHarness) -> Result<(), Error> {
    if rig.test_bed.outstanding() < BACKLOG_MAX {
        return Ok(());
    }
    rig.test_bed.wait_ready(READY_LIMIT).await?;
    for protocol in DESTINATIONS {
        rig.inject(protocol, backend::BackendFault::Healthy).await?;
    }
    let less = |test_bed: &TestBed| test_bed.outstanding() < BACKLOG_MAX / 2;
    if rig.wait_until(RELIEF_LIMIT, less).await? {
        Ok(())
    } else {
        Err(Error::new(format!(
            "{} items are still queued after {RELIEF_LIMIT:?} without faults",
            rig.test_bed.outstanding()
        )))
    }
}

/// Sends at the maximum rate with one backend down, until the WAL's files show the phase and for a
/// short time after. Returns whether the phase was reached.
async fn reach(
    rig: &mut FaultHarness,
    moment: CrashPhase,
    rng: &mut StdRng,
) -> Result<bool, Error> {
    rig.inject(OtlpProtocol::Http, backend::BackendFault::Down)
        .await?;
    rig.crashed();
    let mut files = WalFileWatcher::of(rig.storage());
    match moment {
        CrashPhase::HandOver => rig.burst(1, LARGE_BURST),
        CrashPhase::Flush | CrashPhase::Compaction => rig.burst(TENANTS, 1),
        _ => rig.burst(1, SMALL_BURST),
    }
    let end = Instant::now() + BURST_LIMIT;
    while !moment.is_in(files.scan()) {
        if Instant::now() >= end {
            return Ok(false);
        }
        rig.wait(POLL_INTERVAL).await?;
    }
    rig.wait(SEEN_MAX.mul_f64(rng.random())).await?;
    Ok(true)
}

/// Crashes a gateway during its first start, and checks that data accepted afterwards arrives.
async fn first_start(
    options: &FaultOptions,
    crash_kind: CrashKind,
    is_retry: bool,
    rng: &mut StdRng,
    tally: &mut CrashStats,
    outcome: &mut ScenarioOutcome,
) -> Result<(), Error> {
    let mut rig = FaultHarness::begin(options, parts(crash_kind).await?).await?;
    // Preparing the load can take longer than the start, so a retry starts it after the crash.
    if !is_retry {
        rig.start_load();
    }
    let short = tally.short(CrashPhase::FirstStart, rng);
    let struck = async {
        let is_late = is_ready_within(&mut rig, short).await?;
        strike(&mut rig, CrashPhase::FirstStart, is_late, tally).await?;
        if is_retry {
            rig.start_load();
        }
        rig.test_bed.system().restart()?;
        tally
            .ready
            .push(rig.test_bed.wait_ready(READY_LIMIT).await?);
        let enough = |test_bed: &TestBed| {
            let signals = crate::Signal::ALL.iter();
            signals.map(|one| test_bed.gauge(*one).sent().acked).min() >= Some(FIRST_ITEMS)
        };
        if rig.wait_until(READY_LIMIT, enough).await? {
            Ok(())
        } else {
            Err(Error::new("no data is accepted after a first start"))
        }
    };
    if let Err(error) = struck.await {
        return Err(rig.keep(error));
    }
    tally.acked_without_storage += rig.test_bed.oracle().power().acked_without_storage();
    rig.finish(outcome, &mut std::io::sink()).await?;
    Ok(())
}

/// Waits for up to `time`, and returns whether the gateway became ready.
async fn is_ready_within(rig: &mut FaultHarness, time: Duration) -> Result<bool, Error> {
    match timeout(time, rig.test_bed.wait_ready(READY_LIMIT)).await {
        Ok(ready) => ready.map(|_| true),
        Err(_) => Ok(false),
    }
}

/// Crashes the gateway if it is still running, and restores its disk for the next start.
async fn strike(
    rig: &mut FaultHarness,
    moment: CrashPhase,
    is_late: bool,
    tally: &mut CrashStats,
) -> Result<(), Error> {
    tally.half_files += u64::from(WalFileWatcher::of(rig.storage()).has_half_a_file());
    let Ok(disk) = rig.disk() else {
        let ended = end(rig, moment).await?;
        tally.record(moment, is_late || ended);
        rig.crashed();
        return Ok(());
    };
    disk.write_unsynced()?;
    let power = rig.test_bed.oracle().power();
    power.fail();
    disk.cut().await?;
    power.failed();
    let system = rig.test_bed.system();
    match system.exited()? {
        Some(_) => tally.record(moment, is_late || moment == CrashPhase::Shutdown),
        None => {
            // Ignore its exit status, because it may be about to fail on the disk error.
            system.kill().await?;
            tally.record(moment, is_late);
        }
    }
    rig.crashed();
    rig.disk()?.remount().await?;
    let lost = rig.disk()?.unsynced_lost();
    rig.test_bed.oracle().power().back();
    if lost == 0 {
        return Err(Error::new("nothing was lost: the power was not cut"));
    }
    tally.lost_bytes += lost;
    Ok(())
}

/// Kills the gateway. Returns true if it had already finished a requested shutdown.
async fn end(rig: &mut FaultHarness, moment: CrashPhase) -> Result<bool, Error> {
    let system = rig.test_bed.system();
    let status = match system.exited()? {
        Some(status) => status,
        // It may exit by itself before the signal arrives.
        None => system.kill().await?,
    };
    let (killed, asked) = (status.signal() == Some(9), moment == CrashPhase::Shutdown);
    if killed || (asked && status.success()) {
        return Ok(!killed);
    }
    Err(Error::new(format!(
        "the gateway exited unexpectedly with {status}"
    )))
}

/// Randomly injects or clears backend faults, so that the gateway has a backlog when it crashes.
async fn meddle(
    rig: &mut FaultHarness,
    rng: &mut StdRng,
    tally: &mut CrashStats,
) -> Result<(), Error> {
    for protocol in DESTINATIONS {
        if !rng.random_bool(MEDDLE) {
            continue;
        }
        let fault = match rng.random_range(0..5) {
            0 => backend::BackendFault::Down,
            1 => backend::BackendFault::Refuse(ErrorStatus::unavailable(RetryHint::None)),
            2 => backend::BackendFault::Refuse(ErrorStatus::throttled(RetryHint::Seconds(0.5))),
            _ => backend::BackendFault::Healthy,
        };
        let cuts_off = fault == backend::BackendFault::Down;
        tally.meddled += u64::from(fault != backend::BackendFault::Healthy);
        rig.inject(protocol, fault).await?;
        if cuts_off {
            // Responses in flight are lost too.
            rig.crashed();
        }
    }
    Ok(())
}

fn evaluate(crash_kind: CrashKind, tally: &CrashStats, outcome: &mut ScenarioOutcome) {
    let (name, names) = match crash_kind {
        CrashKind::Kill => ("kill", "kills"),
        CrashKind::PowerCut => ("power cut", "power cuts"),
    };
    let struck = tally.struck(crash_kind);
    let mut parts = Vec::new();
    for (moment, name) in CrashPhase::ALL {
        let hits = tally.hits[moment as usize];
        parts.push(format!("{hits} {name}"));
        outcome.require(hits > 0, || format!("vacuous: none {name}"));
    }
    outcome.figure(format!(
        "{struck} {names}: {}; {} shutdowns finished first; {} backend faults",
        parts.join(", "),
        tally.ended,
        tally.meddled
    ));
    outcome.figure(format!(
        "an SST file was partly written in {} of them",
        tally.half_files
    ));
    let (asked, replayed) = (tally.asked, tally.replayed);
    outcome.figure(format!(
        "the gateway reported {replayed} redelivered items in the {asked} runs that were \
         checked"
    ));
    outcome.require(replayed > 0 || asked < ASKED_MIN, || {
        "vacuous: the gateway reported no redeliveries".into()
    });
    let mut ready = tally.ready.clone();
    ready.sort();
    let (middle, most) = (ready.get(ready.len() / 2), ready.last());
    outcome.figure(format!(
        "time to ready: median {:.2?}, maximum {:.2?}",
        middle.copied().unwrap_or_default(),
        most.copied().unwrap_or_default()
    ));
    if crash_kind == CrashKind::PowerCut {
        let lost = tally.lost_bytes;
        outcome.figure(format!("{lost} unsynced bytes were lost"));
    }
    outcome.require(tally.acked_without_storage == 0, || {
        format!(
            "{} items were acknowledged without a disk",
            tally.acked_without_storage
        )
    });
    if outcome.total.missing == 0 && struck > 0 {
        outcome.figure(format!(
            "no loss in {struck}: below {:.1e} for each {name} with 95 % confidence",
            3.0 / struck as f64
        ));
    }
}
