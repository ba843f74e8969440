//! Benchmarks several systems with the same generator and sink.
//!
//! The main result is the system's CPU time per item, from the first request until the last item
//! arrives. Wall-clock throughput also depends on the harness, which shares the CPUs. Repeats are
//! interleaved, so that host noise affects all systems. A result with lost items is void.

mod backlog;
mod plain_file;
mod system;
mod table;
mod ui_client;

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

pub use backlog::{BacklogResults, backlog};
pub use plain_file::{PlainFile, plain_file};
pub use system::{BenchSystem, SystemKind};
pub(crate) use table::median;
pub use table::{MeasurementKey, ResultTable};
pub use ui_client::UiClient;

use crate::{
    BodyEncoding, CheckLevel, Error, ItemNumber, ResourceUsage, Signal,
    client::{ClientTarget, OtlpProtocol, PreparedBody},
    cluster::{self, ClusterLauncher},
    generate::{BODIES, RequestGenerator, RequestProfile},
    load::{LoadConfig, LoadCounters, Sent, now},
    scenario::print_progress,
    sut::SutAddresses,
    test_bed::TestBed,
};

/// The number of precompressed requests that are sent repeatedly.
const REPLAY: u64 = BODIES as u64;

/// The timeout for acknowledged items to arrive after the load ends.
const DRAIN: Duration = Duration::from_secs(60);

/// Benchmark settings.
pub struct BenchOptions {
    /// The systems to compare.
    pub systems: Vec<BenchSystem>,
    /// Signals.
    pub signals: Vec<Signal>,
    /// Items per request.
    pub items: Vec<usize>,
    /// Encodings.
    pub encodings: Vec<BodyEncoding>,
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
    /// Whether to replay realistic requests, whose items are counted instead of tracked.
    pub is_realistic: bool,
}

/// One measurement.
#[derive(Clone, Copy, Debug, Default)]
pub struct BenchSample {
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

impl BenchSample {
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
pub async fn run(
    options: &BenchOptions,
    progress: &mut (dyn Write + Send),
) -> Result<ResultTable, Error> {
    let mut table = ResultTable::default();
    for signal in &options.signals {
        for items in &options.items {
            let profile = RequestProfile::new(*signal, *items);
            let generator = Arc::new(if options.is_realistic {
                RequestGenerator::realistic(profile)
            } else {
                RequestGenerator::new(profile)
            });
            for encoding in &options.encodings {
                let replay = match encoding {
                    BodyEncoding::Identity if !options.is_realistic => None,
                    other => Some(precompress_requests(&generator, *other)?),
                };
                let load = LoadConfig {
                    encoding: *encoding,
                    connections: options.connections,
                    in_flight: options.in_flight,
                    pace: options.rate,
                    replay,
                    ..LoadConfig::new(ClientTarget::new(OtlpProtocol::Grpc, ""))
                };
                for repeat in 1..=options.repeats {
                    for system in options.systems.iter().filter(|one| one.accepts(*encoding)) {
                        let sample = measure_system(options, system, &generator, &load).await?;
                        let cell = MeasurementKey {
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
fn precompress_requests(
    generator: &RequestGenerator,
    encoding: BodyEncoding,
) -> Result<Arc<Vec<PreparedBody>>, Error> {
    let profile = generator.profile();
    let requests = (0..REPLAY).map(|turn| {
        let first = ItemNumber {
            run: 1,
            stream: 0,
            sequence: turn * profile.items as u64,
        };
        PreparedBody::new(profile.signal, encoding, generator.request(first, now()))
    });
    Ok(Arc::new(requests.collect::<Result<_, _>>()?))
}

/// Measures one system once, in a new process.
async fn measure_system(
    options: &BenchOptions,
    system: &BenchSystem,
    generator: &Arc<RequestGenerator>,
    load: &LoadConfig,
) -> Result<BenchSample, Error> {
    let destinations: &[OtlpProtocol] = if system.delivers() {
        &[OtlpProtocol::Grpc]
    } else {
        &[]
    };
    let run = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_nanos() as u32;
    let mut launcher = ClusterLauncher::default();
    let mut prepare = |wiring: &SutAddresses| system.prepare(&mut launcher, wiring, load.encoding);
    let mut test_bed = TestBed::set(run, destinations, CheckLevel::Skim, &mut prepare).await?;

    for number in 1..system.nodes {
        let wiring = test_bed.wiring().another(&format!("data-{number}"))?;
        let command = prepare(&wiring)?;
        test_bed.add_peer(wiring, command, true).await?;
    }
    if system.is_clustered() {
        let admins: Vec<String> = test_bed.admins().collect();
        cluster::agree(&admins).await?;
    }

    let admin = test_bed.wiring().admin.to_string();
    let sampling = sample_under_load(options, system, &mut test_bed, generator, load);
    let Some(visitor) = system.visitor else {
        return sampling.await;
    };
    tokio::select! {
        sample = sampling => sample,
        Err(error) = visitor.browse(&admin) => Err(error),
    }
}

/// Measures a running system under load.
async fn sample_under_load(
    options: &BenchOptions,
    system: &BenchSystem,
    test_bed: &mut TestBed,
    generator: &Arc<RequestGenerator>,
    load: &LoadConfig,
) -> Result<BenchSample, Error> {
    let idle = test_bed.usage();
    let warm_up = send_load(test_bed, load, generator, options.duration / 5).await?;
    wait_for_delivery(test_bed, &[warm_up.sent()]).await?;
    let before = test_bed.usage();
    let own_before = own_usage();
    let start = Instant::now();
    let gauge = send_load(test_bed, load, generator, options.duration).await?;
    let wall = start.elapsed();
    wait_for_delivery(test_bed, &[warm_up.sent(), gauge.sent()]).await?;
    let after = test_bed.usage();
    let own_after = own_usage();

    let sent = gauge.sent();
    let latency = gauge.latency();
    let arrived = test_bed.counts().items;
    let pending = if system.delivers() {
        sent.acked + warm_up.sent().acked
    } else {
        0
    };
    Ok(BenchSample {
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
        lost: pending.saturating_sub(arrived).max(test_bed.outstanding())
            + sent.refused
            + sent.abandoned,
    })
}

async fn send_load(
    test_bed: &mut TestBed,
    load: &LoadConfig,
    generator: &Arc<RequestGenerator>,
    duration: Duration,
) -> Result<Arc<LoadCounters>, Error> {
    let addresses: Vec<String> = test_bed.receivers().collect();
    let shared = |address: &String| LoadConfig {
        target: ClientTarget {
            address: address.clone(),
            ..load.target.clone()
        },
        connections: load.connections.div_ceil(addresses.len()),
        pace: load.pace.map(|pace| pace / addresses.len() as f64),
        ..load.clone()
    };
    let loads: Vec<LoadConfig> = addresses.iter().map(shared).collect();

    let gauge = Arc::new(LoadCounters::default());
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
async fn wait_for_delivery(test_bed: &mut TestBed, sent: &[Sent]) -> Result<(), Error> {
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

fn own_usage() -> ResourceUsage {
    let mut usage = ResourceUsage::default();
    usage.update(std::process::id());
    usage
}
