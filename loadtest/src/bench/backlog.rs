//! The backlog benchmark: ingestion rate during an outage, startup time after a kill, and drain
//! rate from a cold cache.

use std::{
    fmt, fs,
    io::Write,
    os::fd::AsFd,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rustix::fs::Advice;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{BenchSystem, SystemKind};
use crate::{
    BodyEncoding, CheckLevel, Error, ResourceUsage, Signal,
    backend::BackendFault,
    client::{ClientTarget, OtlpProtocol},
    cluster::ClusterLauncher,
    generate::{RequestGenerator, RequestProfile},
    load::{LoadConfig, LoadCounters},
    scenario::print_progress,
    test_bed::TestBed,
};

/// Items per request, typical for a collector.
const ITEMS: usize = 512;

/// Connections, and requests in flight on each. Together they produce large commit groups.
const CONNECTIONS: usize = 4;
const IN_FLIGHT: usize = 8;

/// The startup timeout, far above the target of one second.
const READY_LIMIT: Duration = Duration::from_secs(120);

/// The drain timeout per gigabyte.
const DRAIN_LIMIT: Duration = Duration::from_secs(120);

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The results of the backlog benchmark.
#[derive(Clone, Copy, Debug, Default)]
pub struct BacklogResults {
    /// Body bytes acknowledged.
    pub bytes: u64,
    /// Items acknowledged.
    pub items: u64,
    /// The time to ingest them.
    pub filled: Duration,
    /// Resource usage during ingestion.
    pub filling: ResourceUsage,
    /// The size of the storage directory.
    pub on_disk: u64,
    /// The time from restart to readiness.
    pub ready: Duration,
    /// The time from readiness until the last item arrived.
    pub drained: Duration,
    /// CPU time from restart until the last item arrived.
    pub draining_cpu: Duration,
    /// Peak resident memory.
    pub resident_peak: u64,
    /// Items acknowledged that did not arrive.
    pub lost: u64,
}

/// Queues `bytes` of logs, kills the gateway, restarts it and measures the delivery.
pub async fn backlog(
    program: PathBuf,
    bytes: u64,
    progress: &mut (dyn Write + Send),
) -> Result<BacklogResults, Error> {
    let system = BenchSystem {
        name: "durable".into(),
        kind: SystemKind::Gateway {
            program,
            durable: true,
            clustered: false,
        },
        nodes: 1,
        visitor: None,
    };
    let mut storage = PathBuf::new();
    let prepare = |wiring: &crate::sut::SutAddresses| {
        storage.clone_from(&wiring.storage);
        system.prepare(
            &mut ClusterLauncher::default(),
            wiring,
            BodyEncoding::Identity,
        )
    };
    let mut test_bed = TestBed::set(1, &[OtlpProtocol::Grpc], CheckLevel::Skim, prepare).await?;
    test_bed
        .backend(OtlpProtocol::Grpc)?
        .inject(BackendFault::Down)
        .await?;

    let mut results = BacklogResults::default();
    fill_queue(&mut test_bed, bytes, &mut results).await?;
    print_progress(
        progress,
        &format!("{} MB are queued", results.bytes / 1_000_000),
    )?;

    test_bed.system().kill().await?;
    results.filling = test_bed.usage();
    evict_page_cache(&storage, &mut results.on_disk);

    test_bed
        .backend(OtlpProtocol::Grpc)?
        .inject(BackendFault::Healthy)
        .await?;
    test_bed.system().restart()?;
    results.ready = test_bed.wait_ready(READY_LIMIT).await?;

    let start = Instant::now();
    let gigabytes = bytes.div_ceil(1_000_000_000);
    let limit = DRAIN_LIMIT * u32::try_from(gigabytes).unwrap_or(u32::MAX);
    while test_bed.outstanding() > 0 && start.elapsed() < limit {
        test_bed.check_alive()?;
        sleep(POLL_INTERVAL).await;
    }
    results.drained = start.elapsed();

    let usage = test_bed.usage();
    results.draining_cpu = usage.cpu.saturating_sub(results.filling.cpu);
    results.resident_peak = usage.resident_peak;
    results.lost = test_bed.outstanding();
    Ok(results)
}

/// Sends at the maximum rate until `bytes` are queued.
async fn fill_queue(
    test_bed: &mut TestBed,
    bytes: u64,
    results: &mut BacklogResults,
) -> Result<(), Error> {
    let generator = Arc::new(RequestGenerator::new(RequestProfile::new(
        Signal::Logs,
        ITEMS,
    )));
    let gauge = Arc::new(LoadCounters::default());
    let stop = watch::Sender::new(false);
    let load = LoadConfig {
        connections: CONNECTIONS,
        in_flight: IN_FLIGHT,
        ..LoadConfig::new(ClientTarget::new(
            OtlpProtocol::Grpc,
            test_bed.wiring().grpc.to_string(),
        ))
    };
    let oracle = Arc::clone(test_bed.oracle());
    let stopping = stop.subscribe();

    let start = Instant::now();
    let enough = async {
        while gauge.sent().bytes < bytes {
            sleep(POLL_INTERVAL).await;
        }
        stop.send_replace(true);
    };
    let (loaded, ()) = tokio::join!(load.run(&generator, &oracle, &gauge, &stopping), enough);
    loaded?;

    let sent = gauge.sent();
    results.filled = start.elapsed();
    results.bytes = sent.bytes;
    results.items = sent.acked;
    test_bed.check_alive()
}

/// Sums the disk usage of all files, and evicts them from the page cache.
fn evict_page_cache(directory: &Path, on_disk: &mut u64) {
    use std::os::unix::fs::MetadataExt;
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            evict_page_cache(&path, on_disk);
        } else if let Ok(file) = fs::File::open(&path) {
            *on_disk += entry
                .metadata()
                .map_or(0, |metadata| metadata.blocks() * 512);
            // Best effort: pages that stay cached only make the delivery faster.
            drop(file.sync_all());
            let _ = rustix::fs::fadvise(file.as_fd(), 0, None, Advice::DontNeed);
        }
    }
}

impl fmt::Display for BacklogResults {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let megabytes = self.bytes as f64 / 1e6;
        let rate = |time: Duration| megabytes / time.as_secs_f64().max(1e-9);
        let cost = |cpu: Duration| cpu.as_secs_f64() / (megabytes / 1000.0);
        writeln!(
            out,
            "backlog of {megabytes:.0} MB in {} items: acknowledged at {:.0} MB/s, {:.2} bytes \
             written and {:.2} on disk per byte, {:.2} CPU-s/GB",
            self.items,
            rate(self.filled),
            self.filling.written as f64 / self.bytes as f64,
            self.on_disk as f64 / self.bytes as f64,
            cost(self.filling.cpu)
        )?;
        write!(
            out,
            "killed; ready after {:.2?}; delivered at {:.0} MB/s, {:.2} CPU-s/GB; {} MiB of memory \
             at most; lost {}",
            self.ready,
            rate(self.drained),
            cost(self.draining_cpu),
            self.resident_peak >> 20,
            self.lost
        )
    }
}
