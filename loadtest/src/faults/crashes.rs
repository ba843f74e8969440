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
const UPTIME: std::ops::RangeInclusive<u64> = 50..=2000;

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
const BACKEND_FAULT_PROBABILITY: f64 = 0.2;

/// The size of the disk for power cuts. Its backlog is drained periodically.
const DISK_BYTES: u64 = 2 << 30;

/// With this many restarts, at least one must have had requests in flight.
const REPLAY_CHECKS_MIN: u64 = 50;

/// Progress is reported after every this many crashes.
const PROGRESS_EVERY: u64 = 25;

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
    replay_checks: u64,
    replayed: u64,
    /// Unsynced bytes lost in power cuts.
    lost_bytes: u64,
    /// Items acknowledged for requests that were sent after the disk had failed.
    acked_without_storage: u64,
    /// The time to readiness after each crash.
    ready: Vec<Duration>,
    /// Backend faults injected.
    backend_faults: u64,
}

impl CrashStats {
    /// A random delay from the start of a phase until the crash.
    fn draw_delay(&self, phase: CrashPhase, rng: &mut StdRng) -> Duration {
        let most = SHORT_MAX.mul_f64(SOONER.powi(self.sooner[phase as usize]));
        most.mul_f64(rng.random())
    }

    /// Counts a crash for its target phase or, if it was late, for the phase that followed.
    fn record(&mut self, phase: CrashPhase, late: bool) {
        let sooner = &mut self.sooner[phase as usize];
        *sooner = if late {
            *sooner + 2
        } else {
            (*sooner - 1).max(0)
        };
        match phase {
            CrashPhase::Shutdown if late => self.ended += 1,
            _ if late => self.hits[CrashPhase::Load as usize] += 1,
            _ => self.hits[phase as usize] += 1,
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
    let mut stats = CrashStats::default();
    let first_starts = options.count.div_ceil(FIRST_STARTS);
    let mut harness = FaultHarness::set(options, build_options(crash_kind).await?).await?;
    let rest = options.count - first_starts;
    if let Err(error) = crash_repeatedly(&mut harness, rest, &mut rng, &mut stats, progress).await {
        return Err(harness.keep(error));
    }
    stats.acked_without_storage += harness.test_bed.oracle().power().acked_without_storage();
    harness.finish(outcome, progress).await?;
    for number in 1.. {
        let hit = stats.hits[CrashPhase::FirstStart as usize] > 0;
        if number > first_starts && (hit || number > FIRST_STARTS_MAX) {
            break;
        }
        let is_retry = number > first_starts;
        first_start(options, crash_kind, is_retry, &mut rng, &mut stats, outcome).await?;
    }
    evaluate_crashes(crash_kind, &stats, outcome);
    Ok(())
}

async fn build_options(crash_kind: CrashKind) -> Result<HarnessOptions, Error> {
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
    harness: &mut FaultHarness,
    count: u64,
    rng: &mut StdRng,
    stats: &mut CrashStats,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let start = Instant::now();
    for number in 1..=count + RETRIES_MAX {
        let mut phases = CrashPhase::ALL.into_iter().map(|(phase, _)| phase);
        let missed =
            phases.find(|it| *it != CrashPhase::FirstStart && stats.hits[*it as usize] == 0);
        let phase = match missed {
            _ if number <= count => CrashPhase::draw(number, rng),
            Some(phase) => phase,
            None => break,
        };
        let uptime = Duration::from_millis(rng.random_range(UPTIME));
        let delay = stats.draw_delay(phase, rng);
        let mut is_late = false;

        wait_for_small_backlog(harness).await?;
        inject_backend_faults(harness, rng, stats).await?;
        if phase != CrashPhase::Start {
            let before = harness.acked();
            stats
                .ready
                .push(harness.test_bed.wait_ready(READY_LIMIT).await?);
            // A crash proves something only if there was data to lose.
            let has_accepted = move |test_bed: &TestBed| test_bed.sent().acked > before;
            if !harness.wait_until(READY_LIMIT, has_accepted).await? {
                return Err(Error::new("the gateway is ready but accepts no data"));
            }
        }

        match phase {
            CrashPhase::Load => {
                harness.wait(uptime).await?;
                stats.replay_checks += 1;
                stats.replayed += probe::fetch_replayed(harness).await?;
            }
            CrashPhase::Reload => {
                harness.wait(uptime / 4).await?;
                harness.reload()?;
                harness.wait(delay).await?;
            }
            CrashPhase::Shutdown => {
                harness.wait(uptime / 4).await?;
                harness.test_bed.system().ask_to_end()?;
                tokio::time::sleep(delay).await;
            }
            CrashPhase::Start | CrashPhase::FirstStart => {
                is_late = is_ready_within(harness, delay).await?;
            }
            CrashPhase::Rotation
            | CrashPhase::Checkpoint
            | CrashPhase::Flush
            | CrashPhase::Compaction
            | CrashPhase::HandOver => {
                is_late = !reach_phase(harness, phase, rng).await?;
            }
        }

        crash_gateway(harness, phase, is_late, stats).await?;
        if harness.end_burst() {
            harness
                .inject(OtlpProtocol::Http, backend::BackendFault::Healthy)
                .await?;
        }
        harness.test_bed.system().restart()?;

        if number % PROGRESS_EVERY == 0 {
            let sent = harness.test_bed.sent();
            let queued = harness.test_bed.outstanding();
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
    stats
        .ready
        .push(harness.test_bed.wait_ready(READY_LIMIT).await?);
    Ok(())
}

/// Waits for the backlog to shrink if it is too large.
async fn wait_for_small_backlog(harness: &mut FaultHarness) -> Result<(), Error> {
    if harness.test_bed.outstanding() < BACKLOG_MAX {
        return Ok(());
    }
    harness.test_bed.wait_ready(READY_LIMIT).await?;
    for protocol in DESTINATIONS {
        harness
            .inject(protocol, backend::BackendFault::Healthy)
            .await?;
    }
    let less = |test_bed: &TestBed| test_bed.outstanding() < BACKLOG_MAX / 2;
    if harness.wait_until(RELIEF_LIMIT, less).await? {
        Ok(())
    } else {
        Err(Error::new(format!(
            "{} items are still queued after {RELIEF_LIMIT:?} without faults",
            harness.test_bed.outstanding()
        )))
    }
}

/// Sends at the maximum rate with one backend down, until the WAL's files show the phase and for a
/// short time after. Returns whether the phase was reached.
async fn reach_phase(
    harness: &mut FaultHarness,
    phase: CrashPhase,
    rng: &mut StdRng,
) -> Result<bool, Error> {
    harness
        .inject(OtlpProtocol::Http, backend::BackendFault::Down)
        .await?;
    harness.crashed();
    let mut files = WalFileWatcher::new(harness.storage());
    match phase {
        CrashPhase::HandOver => harness.burst(1, LARGE_BURST),
        CrashPhase::Flush | CrashPhase::Compaction => harness.burst(TENANTS, 1),
        _ => harness.burst(1, SMALL_BURST),
    }
    let end = Instant::now() + BURST_LIMIT;
    while !phase.is_in(files.scan()) {
        if Instant::now() >= end {
            return Ok(false);
        }
        harness.wait(POLL_INTERVAL).await?;
    }
    harness.wait(SEEN_MAX.mul_f64(rng.random())).await?;
    Ok(true)
}

/// Crashes a gateway during its first start, and checks that data accepted afterwards arrives.
async fn first_start(
    options: &FaultOptions,
    crash_kind: CrashKind,
    is_retry: bool,
    rng: &mut StdRng,
    stats: &mut CrashStats,
    outcome: &mut ScenarioOutcome,
) -> Result<(), Error> {
    let mut harness = FaultHarness::begin(options, build_options(crash_kind).await?).await?;
    // Preparing the load can take longer than the start, so a retry starts it after the crash.
    if !is_retry {
        harness.start_load();
    }
    let delay = stats.draw_delay(CrashPhase::FirstStart, rng);

    let crash_and_recover = async {
        let is_late = is_ready_within(&mut harness, delay).await?;
        crash_gateway(&mut harness, CrashPhase::FirstStart, is_late, stats).await?;
        if is_retry {
            harness.start_load();
        }
        harness.test_bed.system().restart()?;
        stats
            .ready
            .push(harness.test_bed.wait_ready(READY_LIMIT).await?);
        let enough = |test_bed: &TestBed| {
            let signals = crate::Signal::ALL.iter();
            signals.map(|one| test_bed.gauge(*one).sent().acked).min() >= Some(FIRST_ITEMS)
        };
        if harness.wait_until(READY_LIMIT, enough).await? {
            Ok(())
        } else {
            Err(Error::new("no data is accepted after a first start"))
        }
    };

    if let Err(error) = crash_and_recover.await {
        return Err(harness.keep(error));
    }
    stats.acked_without_storage += harness.test_bed.oracle().power().acked_without_storage();
    harness.finish(outcome, &mut std::io::sink()).await?;
    Ok(())
}

/// Waits for up to `time`, and returns whether the gateway became ready.
async fn is_ready_within(harness: &mut FaultHarness, time: Duration) -> Result<bool, Error> {
    match timeout(time, harness.test_bed.wait_ready(READY_LIMIT)).await {
        Ok(ready) => ready.map(|_| true),
        Err(_) => Ok(false),
    }
}

/// Crashes the gateway if it is still running, and restores its disk for the next start.
async fn crash_gateway(
    harness: &mut FaultHarness,
    phase: CrashPhase,
    is_late: bool,
    stats: &mut CrashStats,
) -> Result<(), Error> {
    stats.half_files += u64::from(WalFileWatcher::new(harness.storage()).has_half_a_file());
    let Ok(disk) = harness.disk() else {
        let ended = kill_gateway(harness, phase).await?;
        stats.record(phase, is_late || ended);
        harness.crashed();
        return Ok(());
    };

    disk.write_unsynced()?;
    let power = harness.test_bed.oracle().power();
    power.fail();
    disk.cut().await?;
    power.failed();

    let system = harness.test_bed.system();
    match system.exited()? {
        Some(_) => stats.record(phase, is_late || phase == CrashPhase::Shutdown),
        None => {
            // Ignore its exit status, because it may be about to fail on the disk error.
            system.kill().await?;
            stats.record(phase, is_late);
        }
    }
    harness.crashed();

    harness.disk()?.remount().await?;
    let lost = harness.disk()?.unsynced_lost();
    harness.test_bed.oracle().power().back();
    if lost == 0 {
        return Err(Error::new("nothing was lost: the power was not cut"));
    }
    stats.lost_bytes += lost;
    Ok(())
}

/// Kills the gateway. Returns true if it had already finished a requested shutdown.
async fn kill_gateway(harness: &mut FaultHarness, phase: CrashPhase) -> Result<bool, Error> {
    let system = harness.test_bed.system();
    let status = match system.exited()? {
        Some(status) => status,
        // It may exit by itself before the signal arrives.
        None => system.kill().await?,
    };
    let killed = status.signal() == Some(9);
    let is_requested = phase == CrashPhase::Shutdown;
    if killed || (is_requested && status.success()) {
        return Ok(!killed);
    }
    Err(Error::new(format!(
        "the gateway exited unexpectedly with {status}"
    )))
}

/// Randomly injects or clears backend faults, so that the gateway has a backlog when it crashes.
async fn inject_backend_faults(
    harness: &mut FaultHarness,
    rng: &mut StdRng,
    stats: &mut CrashStats,
) -> Result<(), Error> {
    for protocol in DESTINATIONS {
        if !rng.random_bool(BACKEND_FAULT_PROBABILITY) {
            continue;
        }
        let fault = match rng.random_range(0..5) {
            0 => backend::BackendFault::Down,
            1 => backend::BackendFault::Refuse(ErrorStatus::unavailable(RetryHint::None)),
            2 => backend::BackendFault::Refuse(ErrorStatus::throttled(RetryHint::Seconds(0.5))),
            _ => backend::BackendFault::Healthy,
        };
        let cuts_off = fault == backend::BackendFault::Down;
        stats.backend_faults += u64::from(fault != backend::BackendFault::Healthy);
        harness.inject(protocol, fault).await?;
        if cuts_off {
            // Responses in flight are lost too.
            harness.crashed();
        }
    }
    Ok(())
}

fn evaluate_crashes(crash_kind: CrashKind, stats: &CrashStats, outcome: &mut ScenarioOutcome) {
    let (name, names) = match crash_kind {
        CrashKind::Kill => ("kill", "kills"),
        CrashKind::PowerCut => ("power cut", "power cuts"),
    };
    let crashes = stats.struck(crash_kind);

    let mut parts = Vec::new();
    for (phase, name) in CrashPhase::ALL {
        let hits = stats.hits[phase as usize];
        parts.push(format!("{hits} {name}"));
        outcome.require(hits > 0, || format!("vacuous: none {name}"));
    }
    outcome.figure(format!(
        "{crashes} {names}: {}; {} shutdowns finished first; {} backend faults",
        parts.join(", "),
        stats.ended,
        stats.backend_faults
    ));
    outcome.figure(format!(
        "an SST file was partly written in {} of them",
        stats.half_files
    ));

    let replay_checks = stats.replay_checks;
    let replayed = stats.replayed;
    outcome.figure(format!(
        "the gateway reported {replayed} redelivered items in the {replay_checks} runs that were \
         checked"
    ));
    outcome.require(replayed > 0 || replay_checks < REPLAY_CHECKS_MIN, || {
        "vacuous: the gateway reported no redeliveries".into()
    });

    let mut ready = stats.ready.clone();
    ready.sort();
    let middle = ready.get(ready.len() / 2);
    let most = ready.last();
    outcome.figure(format!(
        "time to ready: median {:.2?}, maximum {:.2?}",
        middle.copied().unwrap_or_default(),
        most.copied().unwrap_or_default()
    ));

    if crash_kind == CrashKind::PowerCut {
        let lost = stats.lost_bytes;
        outcome.figure(format!("{lost} unsynced bytes were lost"));
    }
    outcome.require(stats.acked_without_storage == 0, || {
        format!(
            "{} items were acknowledged without a disk",
            stats.acked_without_storage
        )
    });
    if outcome.total.missing == 0 && crashes > 0 {
        outcome.figure(format!(
            "no loss in {crashes}: below {:.1e} for each {name} with 95 % confidence",
            3.0 / crashes as f64
        ));
    }
}
