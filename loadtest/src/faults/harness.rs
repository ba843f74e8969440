//! The common setup for fault scenarios: all signals from two tenants over both protocols, two
//! backends, and a limit on duplicates.

use std::{collections::VecDeque, io::Write, path::PathBuf, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{FaultOptions, ScenarioOutcome, disk::TestDisk};
use crate::{
    BodyEncoding, CheckLevel, Error, Signal,
    backend::BackendFault,
    client::OtlpProtocol,
    cluster_outage::{
        self,
        config::{self, GRPC_EXPORTER, HTTP_EXPORTER},
    },
    error::ErrorContext,
    generate::{RequestGenerator, RequestProfile},
    process::{ProcessCommand, ReadinessCheck},
    report::TestReport,
    scenario::Scenario,
    sut::SutAddresses,
    test_bed::TestBed,
    traffic::{ClientProfile, TrafficMix},
};

/// Items per request.
const ITEMS: usize = 50;

/// Requests in flight for each sender and signal.
const IN_FLIGHT: usize = 2;

/// Items per request in a burst, typical for a collector.
const BURST_ITEMS: usize = 512;

/// The backends, in the order that the arrays in this module use.
pub(super) const DESTINATIONS: [OtlpProtocol; 2] = [OtlpProtocol::Grpc, OtlpProtocol::Http];

/// The startup timeout, including recovery.
pub(super) const READY_LIMIT: Duration = Duration::from_secs(60);

/// The final drain timeout, generous enough for a busy host.
const DRAIN: Duration = Duration::from_secs(600);

/// The timeout for the load to resume. Throttled clients wait for the retry delay, and then back
/// off for up to two seconds.
const TAKE_LIMIT: Duration = Duration::from_secs(60);

/// The polling interval for backend counters.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Items delivered this long before a crash may be redelivered. The gateway records a delivery
/// within 10 ms, but the fsync can be slow on a busy host.
const UNNOTED: Duration = Duration::from_secs(1);

/// The gateway with its load, backends and disk.
pub(super) struct FaultHarness {
    /// Dropped before the disk, which its process uses.
    pub(super) test_bed: TestBed,
    pub(super) scenario: Scenario,
    disk: Option<TestDisk>,
    storage: PathBuf,
    config: PathBuf,
    variant: u32,
    /// Stops the current burst.
    burst: Vec<watch::Sender<bool>>,
    /// The bodies of all bursts. Building them takes seconds in an unoptimised build.
    burst_generator: Option<Arc<RequestGenerator>>,
    /// Recent samples of the backends' item counts.
    samples: VecDeque<(Instant, [u64; 2])>,
    /// Duplicates that crashes may have caused at each backend.
    allowed: [u64; 2],
}

/// Optional settings of a rig.
#[derive(Default)]
pub(super) struct HarnessOptions {
    /// The disk for the gateway's storage. The default is a plain directory.
    pub(super) disk: Option<TestDisk>,
    /// More arguments for the gateway.
    pub(super) arguments: Vec<String>,
    /// Concurrent requests per client and signal, if not the default.
    pub(super) in_flight: Option<usize>,
}

impl FaultHarness {
    /// Starts the gateway, and does not wait for it.
    pub(super) async fn begin(
        options: &FaultOptions,
        parts: HarnessOptions,
    ) -> Result<Self, Error> {
        let mut config = PathBuf::new();
        let mut storage = PathBuf::new();
        let prepare = |wiring: &SutAddresses| {
            let directory = wiring.storage.parent().unwrap_or(&wiring.storage);
            config = directory.join("config.alloy");
            storage = match &parts.disk {
                Some(disk) => disk.path().join("data"),
                None => wiring.storage.clone(),
            };
            write_config(&config, wiring, 0)?;
            let mut arguments = vec![
                "run".into(),
                config.clone().into(),
                format!("--server.http.listen-addr={}", wiring.admin).into(),
                format!("--storage.path={}", storage.display()).into(),
            ];
            arguments.extend(parts.arguments.iter().map(Into::into));
            let command = ProcessCommand {
                program: options.gateway.clone(),
                arguments,
                environment: Vec::new(),
                log: directory.join("gateway.log"),
            };
            let address = wiring.admin.to_string();
            let path = "/-/ready".into();
            Ok((command, ReadinessCheck::Http { address, path }))
        };

        let run = options.seed as u32;
        let test_bed = TestBed::begin(run, &DESTINATIONS, CheckLevel::Store, prepare).await?;
        let in_flight = parts.in_flight.unwrap_or(IN_FLIGHT);

        Ok(Self {
            test_bed,
            scenario: build_scenario(options, in_flight),
            disk: parts.disk,
            storage,
            config,
            variant: 0,
            burst: Vec::new(),
            burst_generator: None,
            samples: VecDeque::new(),
            allowed: [0; 2],
        })
    }

    /// Starts the gateway, waits until it is ready, and starts the load.
    pub(super) async fn set(options: &FaultOptions, parts: HarnessOptions) -> Result<Self, Error> {
        let mut harness = Self::begin(options, parts).await?;
        harness.test_bed.wait_ready(READY_LIMIT).await?;
        harness.start_load();
        Ok(harness)
    }

    pub(super) fn start_load(&mut self) {
        // Take a first sample, because a crash can happen before the first wait.
        self.scan_files();
        self.test_bed.start_load(&self.scenario.traffic);
    }

    /// Sends logs at the maximum rate from this many tenants, each with `in_flight` concurrent
    /// requests.
    pub(super) fn burst(&mut self, tenants: usize, in_flight: usize) {
        let profile = RequestProfile {
            seed: self.scenario.traffic.seed,
            ..RequestProfile::new(Signal::Logs, BURST_ITEMS)
        };
        let build = || Arc::new(RequestGenerator::new(profile));
        let generator = self.burst_generator.get_or_insert_with(build);
        let others = (1..).map(|number| format!("red-{number}"));
        for tenant in std::iter::once("red".to_owned())
            .chain(others)
            .take(tenants)
        {
            let sender = ClientProfile {
                protocol: OtlpProtocol::Grpc,
                tenant: Some(tenant),
                encoding: BodyEncoding::Identity,
            };
            self.burst.push(
                self.test_bed
                    .start_burst(&sender, Arc::clone(generator), in_flight),
            );
        }
    }

    /// Stops the burst, and returns whether there was one. Its requests in flight still complete.
    pub(super) fn end_burst(&mut self) -> bool {
        let ended = self.burst.drain(..).filter(|stop| !stop.send_replace(true));
        ended.count() > 0
    }

    /// Returns the disk that holds the storage path, or an error if the scenario has none.
    pub(super) fn disk(&self) -> Result<&TestDisk, Error> {
        let disk = self.disk.as_ref();
        disk.ok_or_else(|| Error::new("the gateway has no dedicated disk"))
    }

    /// The gateway's storage path.
    pub(super) fn storage(&self) -> &PathBuf {
        &self.storage
    }

    /// Waits for `time`. Fails if the gateway exits.
    pub(super) async fn wait(&mut self, time: Duration) -> Result<(), Error> {
        let end = Instant::now() + time;
        loop {
            self.scan_files();
            self.test_bed.check_alive()?;
            let now = Instant::now();
            if now >= end {
                return Ok(());
            }
            sleep(POLL_INTERVAL.min(end - now)).await;
        }
    }

    /// Waits for a condition, and returns whether it held within `limit`.
    pub(super) async fn wait_until(
        &mut self,
        limit: Duration,
        is_so: impl Fn(&TestBed) -> bool,
    ) -> Result<bool, Error> {
        let end = Instant::now() + limit;
        while !is_so(&self.test_bed) {
            if Instant::now() >= end {
                return Ok(false);
            }
            self.wait(POLL_INTERVAL).await?;
        }
        Ok(true)
    }

    /// Waits until this many more items are acknowledged. Fails on timeout.
    pub(super) async fn wait_for_accepted(&mut self, items: u64) -> Result<(), Error> {
        let goal = self.acked() + items;
        let taken = move |test_bed: &TestBed| test_bed.sent().acked >= goal;
        if self.wait_until(TAKE_LIMIT, taken).await? {
            Ok(())
        } else {
            Err(Error::new(format!(
                "fewer than {items} items were accepted in {TAKE_LIMIT:?}"
            )))
        }
    }

    /// Samples the backends' item counts.
    fn scan_files(&mut self) {
        let now = Instant::now();
        let taken = DESTINATIONS.map(|one| {
            let backend = self.test_bed.backend(one);
            backend.map_or(0, |backend| backend.counts().items)
        });
        self.samples.push_back((now, taken));
        while self
            .samples
            .get(1)
            .is_some_and(|(at, _)| *at + UNNOTED < now)
        {
            self.samples.pop_front();
        }
    }

    /// Allows duplicates for a crash or a connection reset: the clients' unanswered requests, and
    /// recent deliveries that the gateway may not have recorded.
    pub(super) fn crashed(&mut self) {
        self.scan_files();
        let sent = self.test_bed.sent();
        let settled = sent.acked + sent.rejected + sent.refused + sent.abandoned;
        for allowed in &mut self.allowed {
            *allowed += sent.items - settled;
        }
        self.allow_recent_deliveries_again();
    }

    pub(super) fn allow_recent_deliveries_again(&mut self) {
        let (Some((_, before)), Some((_, now))) = (self.samples.front(), self.samples.back())
        else {
            return;
        };
        for index in 0..self.allowed.len() {
            self.allowed[index] += now[index] - before[index];
        }
    }

    /// Changes the configuration and triggers a reload.
    pub(super) fn reload(&mut self) -> Result<(), Error> {
        self.variant = 1 - self.variant;
        write_config(&self.config, self.test_bed.wiring(), self.variant)?;
        self.test_bed.system().hang_up()
    }

    /// Reloads, and waits until the new configuration is running.
    pub(super) async fn reload_and_wait(&mut self) -> Result<(), Error> {
        let before = self.configuration_hash().await?;
        self.reload()?;

        let deadline = Instant::now() + READY_LIMIT;
        while self.configuration_hash().await? == before {
            if Instant::now() >= deadline {
                return Err(Error::new(format!(
                    "a reload took more than {READY_LIMIT:?}"
                )));
            }
            self.wait(POLL_INTERVAL).await?;
        }
        Ok(())
    }

    async fn configuration_hash(&mut self) -> Result<String, Error> {
        let admin = self.test_bed.wiring().admin.to_string();
        let (_, metrics) = crate::fetch::get_within(&admin, "/metrics", READY_LIMIT).await?;
        Ok(metrics
            .lines()
            .filter(|line| line.starts_with("corten_config_hash"))
            .collect())
    }

    /// Injects a fault into the backend for a protocol.
    pub(super) async fn inject(
        &mut self,
        protocol: OtlpProtocol,
        fault: BackendFault,
    ) -> Result<(), Error> {
        self.test_bed.backend(protocol)?.inject(fault).await
    }

    /// Items acknowledged so far.
    pub(super) fn acked(&self) -> u64 {
        self.test_bed.sent().acked
    }

    /// Stops the load, waits for the drain, and adds the counts to the outcome.
    pub(super) async fn finish(
        mut self,
        outcome: &mut ScenarioOutcome,
        progress: &mut (dyn Write + Send),
    ) -> Result<TestReport, Error> {
        for protocol in DESTINATIONS {
            self.inject(protocol, BackendFault::Healthy).await?;
        }
        let report = match self.scenario.finish(&mut self.test_bed, progress).await {
            Ok(report) => report,
            Err(error) => return Err(self.keep(error)),
        };
        outcome.absorb(&report);
        for (index, verdict) in report.verdicts.iter().enumerate() {
            let duplicates = verdict.total().duplicates;
            outcome.duplicated(&verdict.destination, duplicates, self.allowed[index]);
        }
        if !outcome.failures.is_empty() {
            let directory = self.test_bed.keep_directory();
            outcome.figure(format!("its files are in {}", directory.display()));
        }
        Ok(report)
    }

    /// Keeps the gateway's files, and adds their location to the error.
    pub(super) fn keep(&mut self, error: Error) -> Error {
        let directory = self.test_bed.keep_directory();
        Error::new(format!("{error} (files are in {})", directory.display()))
    }
}

fn write_config(path: &PathBuf, wiring: &SutAddresses, variant: u32) -> Result<(), Error> {
    std::fs::write(path, config::render_config(wiring, variant))
        .context(|| format!("write {}", path.display()))
}

/// The traffic and final checks of every scenario.
pub(super) fn build_scenario(options: &FaultOptions, in_flight: usize) -> Scenario {
    let senders = cluster_outage::SENDERS.map(|(protocol, tenant, encoding)| ClientProfile {
        protocol,
        tenant: Some(tenant.into()),
        encoding,
    });
    Scenario {
        traffic: TrafficMix {
            signals: Signal::ALL.into(),
            senders: senders.into(),
            items: ITEMS,
            rate: options.rate,
            in_flight,
            seed: options.seed,
        },
        duration: Duration::ZERO,
        acked_min: crate::ACKED_MIN,
        script: Vec::new(),
        drain: DRAIN,
        ledger: vec![
            (OtlpProtocol::Grpc, GRPC_EXPORTER.into()),
            (OtlpProtocol::Http, HTTP_EXPORTER.into()),
        ],
        keep: false,
    }
}
