//! Kills and power cuts: the gateway is struck again and again at random moments, and must come back
//! each time by itself with all that it owed.

use std::{io::Write, os::unix::process::ExitStatusExt, time::Duration};

use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, timeout};

use super::{
    Options, Outcome, ask,
    disk::Disk,
    files::{Files, Seen},
    rig::{DESTINATIONS, Parts, READY_LIMIT, Rig},
};
use crate::{
    Error,
    backend::{self, Hint, Refusal},
    client::Protocol,
    scenario::say,
    stage::Stage,
};

/// How long a life under load lasts before it is struck, in milliseconds.
const LIFE: std::ops::RangeInclusive<u64> = 50..=2000;

/// The longest after a reload, an order to end or a start until it is struck. What is over by then
/// makes the next such blow come sooner, and what is not makes it come later again: so that blows hit
/// the whole of it on a machine of any speed.
const SHORT_MAX: Duration = Duration::from_millis(300);

/// By how much sooner or later.
const SOONER: f64 = 0.8;

/// One in so many blows has a first start of its own: an empty disk.
const FIRST_STARTS: u64 = 20;

/// A short run has this many if those before came too late to hit one.
const FIRST_STARTS_MAX: u64 = 8;

/// A run goes on for so many faults at most, to hit the moments that it came too late for on a busy machine.
const RETRIES_MAX: u64 = 8;

/// How often a backend begins to misbehave or is mended between two blows.
const MEDDLE: f64 = 0.2;

/// Bytes of the disk whose power is cut; it is drained again and again.
const DISK_BYTES: u64 = 2 << 30;

/// So many lives cannot all have begun with nothing under way.
const ASKED_MIN: u64 = 50;

/// Progress is told at every so many blows.
const TELL: u64 = 25;

/// Requests in flight of the burst that fills segments.
const SMALL_BURST: usize = 4;

/// The same of one whose groups are large enough to be handed over as files.
const LARGE_BURST: usize = 64;

/// Tenants of the burst that fills RocksDB's memtables: so many that a checkpoint has too little of each for a file.
const TENANTS: usize = 8;

/// How long a burst may take to bring about what it is for. A compaction needs eight flushes.
const BURST_LIMIT: Duration = Duration::from_secs(20);

/// Items owed above which the gateway is left alone until half of them have arrived: bursts must not
/// add up until the disk is full.
const OWED_MAX: u64 = 2_000_000;

/// How long that may take.
const RELIEF_LIMIT: Duration = Duration::from_secs(600);

/// How often the log's files are looked at, and the longest after something was seen until it is
/// struck.
const LOOK: Duration = Duration::from_millis(1);
const SEEN_MAX: Duration = Duration::from_millis(30);

/// Items of each signal that a first start must take afterwards before it is counted.
const FIRST_ITEMS: u64 = 1000;

/// With what it is struck.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Weapon {
    Kill,
    PowerCut,
}

/// What it is doing when it is struck.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moment {
    Load,
    Reload,
    Shutdown,
    Start,
    FirstStart,
    /// The log goes on in another segment.
    Rotation,
    /// What is owed of a segment is written as a data file.
    Checkpoint,
    /// A memtable is written to a data file.
    Flush,
    /// Data files are written anew without what is not owed any more.
    Compaction,
    /// A large group is written as a data file and handed over.
    HandOver,
}

impl Moment {
    const ALL: [(Self, &'static str); 10] = [
        (Self::Load, "under load"),
        (Self::Reload, "in a reload"),
        (Self::Shutdown, "while ending"),
        (Self::Start, "in a start"),
        (Self::FirstStart, "in a first start"),
        (Self::Rotation, "at a new segment"),
        (Self::Checkpoint, "in a checkpoint"),
        (Self::Flush, "in a flush"),
        (Self::Compaction, "in a compaction"),
        (Self::HandOver, "in a handing over of a file"),
    ];

    /// Each of them once, and then at random.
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

    /// Whether the log's files show that it has come.
    fn is_in(self, seen: Seen) -> bool {
        match self {
            Self::Rotation => seen.segment,
            Self::Flush => seen.log,
            Self::Compaction => seen.rewrite,
            Self::Checkpoint | Self::HandOver => seen.outbox,
            _ => false,
        }
    }
}

/// What was done, counted.
#[derive(Default)]
struct Tally {
    /// Blows that hit a living process, by moment.
    hits: [u64; Moment::ALL.len()],
    /// How many steps sooner than at most it is struck, by moment.
    sooner: [i32; Moment::ALL.len()],
    /// Orders to end that were obeyed before the blow came: no kill then, but still a power cut.
    ended: u64,
    /// Blows when a data file was half written, whatever they were meant for.
    half_files: u64,
    /// Lives in which the gateway was asked what it had sent again, and how many items it said.
    asked: u64,
    replayed: u64,
    /// Bytes that were written before a cut, not synced, and are gone.
    lost_bytes: u64,
    /// Items acknowledged to requests that were sent when the disk was gone.
    baseless: u64,
    /// How long it took to be ready after each blow.
    ready: Vec<Duration>,
    /// Faults of backends that were begun.
    meddled: u64,
}

impl Tally {
    /// How long after the beginning of something it is struck.
    fn short(&self, moment: Moment, rng: &mut StdRng) -> Duration {
        let most = SHORT_MAX.mul_f64(SOONER.powi(self.sooner[moment as usize]));
        most.mul_f64(rng.random())
    }

    /// Counts a blow that was meant for a moment and came in time for it, or too late: then it hit
    /// whatever came after.
    fn note(&mut self, moment: Moment, late: bool) {
        let sooner = &mut self.sooner[moment as usize];
        *sooner = if late {
            *sooner + 2
        } else {
            (*sooner - 1).max(0)
        };
        match moment {
            Moment::Shutdown if late => self.ended += 1,
            _ if late => self.hits[Moment::Load as usize] += 1,
            _ => self.hits[moment as usize] += 1,
        }
    }

    fn struck(&self, weapon: Weapon) -> u64 {
        let ended = u64::from(weapon == Weapon::PowerCut) * self.ended;
        self.hits.iter().sum::<u64>() + ended
    }
}

/// Strikes as often as the options say.
pub(super) async fn run(
    options: &Options,
    weapon: Weapon,
    outcome: &mut Outcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let mut rng = StdRng::seed_from_u64(options.seed);
    let mut tally = Tally::default();
    let first_starts = options.count.div_ceil(FIRST_STARTS);
    let mut rig = Rig::set(options, parts(weapon).await?).await?;
    let rest = options.count - first_starts;
    if let Err(error) = strike_again_and_again(&mut rig, rest, &mut rng, &mut tally, progress).await
    {
        return Err(rig.keep(error));
    }
    tally.baseless += rig.stage.oracle().power().baseless();
    rig.finish(outcome, progress).await?;
    for number in 1.. {
        let hit = tally.hits[Moment::FirstStart as usize] > 0;
        if number > first_starts && (hit || number > FIRST_STARTS_MAX) {
            break;
        }
        let is_retry = number > first_starts;
        first_start(options, weapon, is_retry, &mut rng, &mut tally, outcome).await?;
    }
    judge(weapon, &tally, outcome);
    Ok(())
}

async fn parts(weapon: Weapon) -> Result<Parts, Error> {
    let disk = match weapon {
        Weapon::Kill => None,
        Weapon::PowerCut => Some(Disk::make(DISK_BYTES).await?),
    };
    Ok(Parts {
        disk,
        ..Parts::default()
    })
}

async fn strike_again_and_again(
    rig: &mut Rig,
    count: u64,
    rng: &mut StdRng,
    tally: &mut Tally,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    let start = Instant::now();
    for number in 1..=count + RETRIES_MAX {
        let mut moments = Moment::ALL.into_iter().map(|(moment, _)| moment);
        let missed = moments.find(|it| *it != Moment::FirstStart && tally.hits[*it as usize] == 0);
        let moment = match missed {
            _ if number <= count => Moment::draw(number, rng),
            Some(moment) => moment,
            None => break,
        };
        let life = Duration::from_millis(rng.random_range(LIFE));
        let short = tally.short(moment, rng);
        let mut is_late = false;
        relieve(rig).await?;
        meddle(rig, rng, tally).await?;
        if moment != Moment::Start {
            let before = rig.acked();
            tally.ready.push(rig.stage.wait_ready(READY_LIMIT).await?);
            // A blow proves something only if there was something to lose.
            let taken = move |stage: &Stage| stage.sent().acked > before;
            if !rig.wait_until(READY_LIMIT, taken).await? {
                return Err(Error::new("it is ready and takes nothing"));
            }
        }
        match moment {
            Moment::Load => {
                rig.wait(life).await?;
                tally.asked += 1;
                tally.replayed += ask::replayed(rig).await?;
            }
            Moment::Reload => {
                rig.wait(life / 4).await?;
                rig.reload()?;
                rig.wait(short).await?;
            }
            Moment::Shutdown => {
                rig.wait(life / 4).await?;
                rig.stage.system().ask_to_end()?;
                tokio::time::sleep(short).await;
            }
            Moment::Start | Moment::FirstStart => {
                is_late = is_ready_within(rig, short).await?;
            }
            Moment::Rotation
            | Moment::Checkpoint
            | Moment::Flush
            | Moment::Compaction
            | Moment::HandOver => {
                is_late = !reach(rig, moment, rng).await?;
            }
        }
        strike(rig, moment, is_late, tally).await?;
        if rig.end_burst() {
            rig.inject(Protocol::Http, backend::Fault::Healthy).await?;
        }
        rig.stage.system().restart()?;
        if number % TELL == 0 {
            let sent = rig.stage.sent();
            let owed = rig.stage.outstanding();
            say(
                progress,
                &format!(
                    "{:>6.0}s  fault {number} of {count}, {} acknowledged, {owed} queued",
                    start.elapsed().as_secs_f64(),
                    sent.acked
                ),
            )?;
        }
    }
    tally.ready.push(rig.stage.wait_ready(READY_LIMIT).await?);
    Ok(())
}

/// Lets the gateway deliver, if it owes too much.
async fn relieve(rig: &mut Rig) -> Result<(), Error> {
    if rig.stage.outstanding() < OWED_MAX {
        return Ok(());
    }
    rig.stage.wait_ready(READY_LIMIT).await?;
    for protocol in DESTINATIONS {
        rig.inject(protocol, backend::Fault::Healthy).await?;
    }
    let less = |stage: &Stage| stage.outstanding() < OWED_MAX / 2;
    match rig.wait_until(RELIEF_LIMIT, less).await? {
        true => Ok(()),
        false => Err(Error::new(format!(
            "{} items are queued after {RELIEF_LIMIT:?} in peace",
            rig.stage.outstanding()
        ))),
    }
}

/// Sends as much as is taken, with a backend away so that it is kept, until the log's files show that
/// the moment has come, and a little longer; whether it came.
async fn reach(rig: &mut Rig, moment: Moment, rng: &mut StdRng) -> Result<bool, Error> {
    rig.inject(Protocol::Http, backend::Fault::Down).await?;
    rig.crashed();
    let mut files = Files::of(rig.storage());
    match moment {
        Moment::HandOver => rig.burst(1, LARGE_BURST),
        Moment::Flush | Moment::Compaction => rig.burst(TENANTS, 1),
        _ => rig.burst(1, SMALL_BURST),
    }
    let end = Instant::now() + BURST_LIMIT;
    while !moment.is_in(files.look()) {
        if Instant::now() >= end {
            return Ok(false);
        }
        rig.wait(LOOK).await?;
    }
    rig.wait(SEEN_MAX.mul_f64(rng.random())).await?;
    Ok(true)
}

/// Strikes a gateway that starts for the first time ever; what it takes afterwards arrives.
async fn first_start(
    options: &Options,
    weapon: Weapon,
    is_retry: bool,
    rng: &mut StdRng,
    tally: &mut Tally,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let mut rig = Rig::begin(options, parts(weapon).await?).await?;
    // Making the load may take longer than the start, so that no blow is soon enough.
    if !is_retry {
        rig.start_load();
    }
    let short = tally.short(Moment::FirstStart, rng);
    let struck = async {
        let is_late = is_ready_within(&mut rig, short).await?;
        strike(&mut rig, Moment::FirstStart, is_late, tally).await?;
        if is_retry {
            rig.start_load();
        }
        rig.stage.system().restart()?;
        tally.ready.push(rig.stage.wait_ready(READY_LIMIT).await?);
        let enough = |stage: &Stage| {
            let signals = crate::Signal::ALL.iter();
            signals.map(|one| stage.gauge(*one).sent().acked).min() >= Some(FIRST_ITEMS)
        };
        match rig.wait_until(READY_LIMIT, enough).await? {
            true => Ok(()),
            false => Err(Error::new("nothing is taken after a first start")),
        }
    };
    if let Err(error) = struck.await {
        return Err(rig.keep(error));
    }
    tally.baseless += rig.stage.oracle().power().baseless();
    rig.finish(outcome, &mut std::io::sink()).await?;
    Ok(())
}

/// Waits for that long; whether it was ready by then.
async fn is_ready_within(rig: &mut Rig, time: Duration) -> Result<bool, Error> {
    match timeout(time, rig.stage.wait_ready(READY_LIMIT)).await {
        Ok(ready) => ready.map(|_| true),
        Err(_) => Ok(false),
    }
}

/// Strikes, if it still lives, and puts everything back so that it can be started again.
async fn strike(
    rig: &mut Rig,
    moment: Moment,
    is_late: bool,
    tally: &mut Tally,
) -> Result<(), Error> {
    tally.half_files += u64::from(Files::of(rig.storage()).has_half_a_file());
    let Ok(disk) = rig.disk() else {
        let ended = end(rig, moment).await?;
        tally.note(moment, is_late || ended);
        rig.crashed();
        return Ok(());
    };
    disk.write_unsynced()?;
    let power = rig.stage.oracle().power();
    power.fail();
    disk.cut().await?;
    power.failed();
    let system = rig.stage.system();
    match system.exited()? {
        Some(_) => tally.note(moment, is_late || moment == Moment::Shutdown),
        None => {
            // However it ends now: it may be about to complain about its disk.
            system.kill().await?;
            tally.note(moment, is_late);
        }
    }
    rig.crashed();
    rig.disk()?.remount().await?;
    let lost = rig.disk()?.unsynced_lost();
    rig.stage.oracle().power().back();
    if lost == 0 {
        return Err(Error::new("nothing was lost: the power was not cut"));
    }
    tally.lost_bytes += lost;
    Ok(())
}

/// Kills it, unless it has just ended because it was asked to; whether it has.
async fn end(rig: &mut Rig, moment: Moment) -> Result<bool, Error> {
    let system = rig.stage.system();
    let status = match system.exited()? {
        Some(status) => status,
        // It may be about to end by itself, and be quicker.
        None => system.kill().await?,
    };
    let (killed, asked) = (status.signal() == Some(9), moment == Moment::Shutdown);
    if killed || (asked && status.success()) {
        return Ok(!killed);
    }
    Err(Error::new(format!("it ended by itself with {status}")))
}

/// Lets a backend misbehave for a while, or mends it: without that the gateway owes little when it is
/// struck.
async fn meddle(rig: &mut Rig, rng: &mut StdRng, tally: &mut Tally) -> Result<(), Error> {
    for protocol in DESTINATIONS {
        if !rng.random_bool(MEDDLE) {
            continue;
        }
        let fault = match rng.random_range(0..5) {
            0 => backend::Fault::Down,
            1 => backend::Fault::Refuse(Refusal::unavailable(Hint::None)),
            2 => backend::Fault::Refuse(Refusal::throttled(Hint::Seconds(0.5))),
            _ => backend::Fault::Healthy,
        };
        let cuts_off = fault == backend::Fault::Down;
        tally.meddled += u64::from(fault != backend::Fault::Healthy);
        rig.inject(protocol, fault).await?;
        if cuts_off {
            // Answers on their way, too.
            rig.crashed();
        }
    }
    Ok(())
}

fn judge(weapon: Weapon, tally: &Tally, outcome: &mut Outcome) {
    let (name, names) = match weapon {
        Weapon::Kill => ("kill", "kills"),
        Weapon::PowerCut => ("power cut", "power cuts"),
    };
    let struck = tally.struck(weapon);
    let mut parts = Vec::new();
    for (moment, name) in Moment::ALL {
        let hits = tally.hits[moment as usize];
        parts.push(format!("{hits} {name}"));
        outcome.require(hits > 0, || format!("vacuous: none {name}"));
    }
    outcome.figure(format!(
        "{struck} {names}: {}; {} orders to end were obeyed first; {} faults of backends",
        parts.join(", "),
        tally.ended,
        tally.meddled
    ));
    outcome.figure(format!(
        "a data file was half written at {} of them",
        tally.half_files
    ));
    let (asked, replayed) = (tally.asked, tally.replayed);
    outcome.figure(format!(
        "the gateway counted {replayed} items as sent again after a crash, in the {asked} lives in \
         which it was asked"
    ));
    outcome.require(replayed > 0 || asked < ASKED_MIN, || {
        "vacuous: the gateway says that it never sent anything again".into()
    });
    let mut ready = tally.ready.clone();
    ready.sort();
    let (middle, most) = (ready.get(ready.len() / 2), ready.last());
    outcome.figure(format!(
        "ready again after {:.2?} in the middle, {:.2?} at most",
        middle.copied().unwrap_or_default(),
        most.copied().unwrap_or_default()
    ));
    if weapon == Weapon::PowerCut {
        let lost = tally.lost_bytes;
        outcome.figure(format!("{lost} bytes that were not synced were lost"));
    }
    outcome.require(tally.baseless == 0, || {
        format!("{} items were acknowledged without a disk", tally.baseless)
    });
    if outcome.total.missing == 0 && struck > 0 {
        outcome.figure(format!(
            "no loss in {struck}: below {:.1e} for each {name} with 95 % confidence",
            3.0 / struck as f64
        ));
    }
}
