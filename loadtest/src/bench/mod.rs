//! Benchmarks several systems with the same generator and sink.
//!
//! The main result is the system's CPU time per item, from the first request until the last item
//! arrives. Wall-clock throughput also depends on the harness, which shares the CPUs. Repeats are
//! interleaved, so that host noise affects all systems. A result with lost items is void.

mod backlog;
mod peer;
mod plain_file;
mod system;
mod table;
mod visitor;

use std::{
    io::Write,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::future::try_join_all;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

pub use backlog::{Backlog, backlog};
pub use peer::Peer;
pub use plain_file::{PlainFile, plain_file};
pub use system::{Kind, System};
pub(crate) use table::median;
pub use table::{Cell, Table};
pub use visitor::Visitor;

use crate::{
    Check, Encoding, Error, Number, Signal, Usage,
    client::{Prepared, Protocol, Target},
    generate::{BODIES, Generator, Profile},
    load::{Gauge, Load, Sent, now},
    scenario::print_progress,
    sut::Wiring,
    test_bed::TestBed,
    tier::{self, Tier},
};

/// The number of precompressed requests that are sent repeatedly.
const REPLAY: u64 = BODIES as u64;

/// The timeout for acknowledged items to arrive after the load ends.
const DRAIN: Duration = Duration::from_secs(60);

/// Benchmark settings.
pub struct Options {
    /// The systems to compare.
    pub systems: Vec<System>,
    /// Signals.
    pub signals: Vec<Signal>,
    /// Items per request.
    pub items: Vec<usize>,
    /// Encodings.
    pub encodings: Vec<Encoding>,
    /// Repeats of each measurement. The table shows medians.
    pub repeats: usize,
    /// How long each load lasts, after a warm-up of a fifth of that.
    pub duration: Duration,
    /// Connections.
    pub connections: usize,
    /// Requests in flight per connection.
    pub in_flight: usize,
    /// Items per second, or `None` for the maximum rate.
    pub rate: Option<f64>,
}

/// One measurement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// Items acknowledged during `wall`.
    pub items: u64,
    /// Bytes of their bodies, as encoded.
    pub bytes: u64,
    /// How long the load lasted.
    pub wall: Duration,
    /// The system's CPU time, until the last item had arrived.
    pub cpu: Duration,
    /// The CPU time of the generator and sink in the same period.
    pub harness_cpu: Duration,
    /// The system's resident memory before any load.
    pub resident_idle: u64,
    /// The system's peak resident memory.
    pub resident_peak: u64,
    /// Bytes that the system wrote to storage.
    pub written: u64,
    /// Median acknowledgement latency.
    pub p50: Duration,
    /// 99th percentile acknowledgement latency.
    pub p99: Duration,
    /// Acknowledged items that did not arrive, plus permanently refused items.
    pub lost: u64,
}

impl Sample {
    /// Items per second of wall-clock time.
    pub fn rate(&self) -> f64 {
        self.items as f64 / self.wall.as_secs_f64()
    }

    /// CPU seconds per gigabyte of bodies.
    pub fn cpu_per_gigabyte(&self) -> f64 {
        self.cpu.as_secs_f64() / (self.bytes.max(1) as f64 / 1e9)
    }

    /// Items per second of the system's CPU time.
    pub fn rate_per_core(&self) -> f64 {
        self.items as f64 / self.cpu.as_secs_f64().max(0.001)
    }
}

/// Runs all measurements, and writes each result to `progress`.
pub async fn run(options: &Options, progress: &mut (dyn Write + Send)) -> Result<Table, Error> {
    let mut table = Table::default();
    for signal in &options.signals {
        for items in &options.items {
            let generator = Arc::new(Generator::new(Profile::new(*signal, *items)));
            for encoding in &options.encodings {
                let replay = match encoding {
                    Encoding::Identity => None,
                    other => Some(compress(&generator, *other)?),
                };
                let load = Load {
                    encoding: *encoding,
                    connections: options.connections,
                    in_flight: options.in_flight,
                    pace: options.rate,
                    replay,
                    ..Load::new(Target::new(Protocol::Grpc, ""))
                };
                for repeat in 1..=options.repeats {
                    for system in options.systems.iter().filter(|one| one.accepts(*encoding)) {
                        let sample = measure(options, system, &generator, &load).await?;
                        let cell = Cell {
                            signal: *signal,
                            items: *items,
                            encoding: *encoding,
                            system: system.name.clone(),
                        };
                        print_progress(
                            progress,
                            &format!("{cell} {repeat}/{}: {sample}", options.repeats),
                        )?;
                        table.add(cell, sample);
                    }
                }
            }
        }
    }
    Ok(table)
}

/// Precompresses distinct requests that no oracle tracks.
fn compress(generator: &Generator, encoding: Encoding) -> Result<Arc<Vec<Prepared>>, Error> {
    let profile = generator.profile();
    let requests = (0..REPLAY).map(|turn| {
        let first = Number {
            run: 1,
            stream: 0,
            sequence: turn * profile.items as u64,
        };
        Prepared::new(profile.signal, encoding, generator.request(first, now()))
    });
    Ok(Arc::new(requests.collect::<Result<_, _>>()?))
}

/// Measures one system once, in a new process.
async fn measure(
    options: &Options,
    system: &System,
    generator: &Arc<Generator>,
    load: &Load,
) -> Result<Sample, Error> {
    let destinations: &[Protocol] = if system.delivers() {
        &[Protocol::Grpc]
    } else {
        &[]
    };
    let run = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_nanos() as u32;
    let mut tier = Tier::default();
    let mut prepare = |wiring: &Wiring| system.prepare(&mut tier, wiring, load.encoding);
    let mut test_bed = TestBed::set(run, destinations, Check::Skim, &mut prepare).await?;
    for number in 1..system.nodes {
        let wiring = test_bed.wiring().another(&format!("data-{number}"))?;
        let command = prepare(&wiring)?;
        test_bed.add_peer(wiring, command, true).await?;
    }
    if system.is_clustered() {
        let admins: Vec<String> = test_bed.admins().collect();
        tier::agree(&admins).await?;
    }
    let admin = test_bed.wiring().admin.to_string();
    let sampling = sample(options, system, &mut test_bed, generator, load);
    let Some(visitor) = system.visitor else {
        return sampling.await;
    };
    tokio::select! {
        sample = sampling => sample,
        Err(error) = visitor.look(&admin) => Err(error),
    }
}

/// Measures a running system under load.
async fn sample(
    options: &Options,
    system: &System,
    test_bed: &mut TestBed,
    generator: &Arc<Generator>,
    load: &Load,
) -> Result<Sample, Error> {
    let idle = test_bed.usage();
    let warm_up = drive(test_bed, load, generator, options.duration / 5).await?;
    drain(test_bed, &[warm_up.sent()]).await?;
    let (before, own_before) = (test_bed.usage(), own_usage());
    let start = Instant::now();
    let gauge = drive(test_bed, load, generator, options.duration).await?;
    let wall = start.elapsed();
    drain(test_bed, &[warm_up.sent(), gauge.sent()]).await?;
    let (after, own_after) = (test_bed.usage(), own_usage());

    let (sent, latency) = (gauge.sent(), gauge.latency());
    let arrived = test_bed.counts().items;
    let owed = if system.delivers() {
        sent.acked + warm_up.sent().acked
    } else {
        0
    };
    Ok(Sample {
        items: sent.acked,
        bytes: sent.bytes,
        wall,
        cpu: after.cpu - before.cpu,
        harness_cpu: own_after.cpu - own_before.cpu,
        resident_idle: idle.resident,
        resident_peak: after.resident_peak,
        written: after.written - before.written,
        p50: latency.quantile(0.5),
        p99: latency.quantile(0.99),
        lost: owed.saturating_sub(arrived).max(test_bed.outstanding())
            + sent.refused
            + sent.abandoned,
    })
}

async fn drive(
    test_bed: &mut TestBed,
    load: &Load,
    generator: &Arc<Generator>,
    duration: Duration,
) -> Result<Arc<Gauge>, Error> {
    let addresses: Vec<String> = test_bed.receivers().collect();
    let shared = |address: &String| Load {
        target: Target {
            address: address.clone(),
            ..load.target.clone()
        },
        connections: load.connections.div_ceil(addresses.len()),
        pace: load.pace.map(|pace| pace / addresses.len() as f64),
        ..load.clone()
    };
    let loads: Vec<Load> = addresses.iter().map(shared).collect();
    let gauge = Arc::new(Gauge::default());
    let stop = watch::Sender::new(false);
    let stopping = stop.subscribe();
    let timer = tokio::spawn(async move {
        sleep(duration).await;
        stop.send_replace(true);
    });
    let running = loads
        .iter()
        .map(|load| load.run(generator, test_bed.oracle(), &gauge, &stopping));
    try_join_all(running).await?;
    timer.abort();
    test_bed.check_alive()?;
    Ok(gauge)
}

/// Waits until all acknowledged items have arrived. Items still missing at the timeout count as
/// lost.
async fn drain(test_bed: &mut TestBed, sent: &[Sent]) -> Result<(), Error> {
    let acked: u64 = sent.iter().map(|sent| sent.acked).sum();
    let deadline = Instant::now() + DRAIN;
    while !test_bed.verdicts().is_empty()
        && (test_bed.outstanding() > 0 || test_bed.counts().items < acked)
        && Instant::now() < deadline
    {
        test_bed.check_alive()?;
        sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

fn own_usage() -> Usage {
    let mut usage = Usage::default();
    usage.update(std::process::id());
    usage
}
