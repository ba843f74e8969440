//! A five-node cluster under load in its own network, with partitions, restarts, scaling, a full
//! disk, a slow link, mismatched configurations and a flood of invalid gossip.
//!
//! Membership must converge after each fault. At the end, all acknowledged data must be stored,
//! and no target may have gone unscraped for more than two intervals.

use std::{
    fmt,
    io::Write,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rand::{Rng, SeedableRng, rngs::StdRng, seq::SliceRandom};
use tokio::time::{Instant, sleep};

use super::{
    FaultOptions, ScenarioOutcome,
    disk::TestDisk,
    flooder::GossipFlooder,
    harness::{self, DESTINATIONS, READY_LIMIT},
    lan::VirtualNetwork,
};
use crate::{
    CheckLevel, Error,
    cluster::{self, cluster_status},
    cluster_outage::config,
    error::ErrorContext,
    fetch,
    process::{ProcessCommand, ReadinessCheck},
    scenario::{Scenario, print_progress},
    scrape::{self, samples, targets::MockTargets},
    sink::CountingSink,
    sut::SutAddresses,
    test_bed::TestBed,
};

/// The number of nodes. Hosts are numbered from 1.
const NODES: u8 = 5;

/// The port of the admin server and of gossip. Peer forwarding uses the next port.
const ADMIN: u16 = 12345;

/// The host whose disk fills up.
const SMALL: u8 = 2;

/// The size of that disk. The gateway reserves 256 MiB, and RocksDB needs some space too.
const DISK_BYTES: u64 = 768 << 20;

/// The ports of the scrape targets and of the remote write backend on this machine.
const SCRAPED: u16 = 9100;
const WRITTEN: u16 = 9101;

/// The number of scrape targets, and of series per target.
const TARGETS: usize = 20;
const SERIES: usize = 10;

/// The scrape interval, which is longer than failure detection takes.
const INTERVAL: Duration = Duration::from_secs(10);

/// Requests in flight per application and signal.
const IN_FLIGHT: usize = 2;

/// The longest allowed gap between scrapes, in intervals. A target keeps its offset when it moves
/// and may have no owner at that moment, which makes two intervals. One more second allows for a
/// busy machine.
const SCRAPE_GAP_MAX: f64 = 2.1;

/// Time limit for membership to converge. It is above the documented ten seconds to allow for a
/// busy machine.
const AGREE_MAX: Duration = Duration::from_secs(20);

/// How long a node that withdrew stays out of the ring. The delay doubles with each withdrawal.
const RETURN_DELAY: Duration = Duration::from_secs(10);

/// Time limit for nodes to detect a fault.
const NOTICE_LIMIT: Duration = Duration::from_secs(60);

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Time limit for a node to exit.
const END_LIMIT: Duration = Duration::from_secs(60);

/// A fault or operation applied to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClusterFault {
    /// A network partition.
    Split,
    /// One node's outgoing packets are dropped.
    Muted,
    /// The network goes down and up every second.
    Flapping,
    /// A node is killed and restarted.
    Kill,
    /// A rolling restart.
    Roll,
    /// Two nodes leave and rejoin later.
    Shrink,
    /// A node's link is slow.
    Slow,
    /// A node's disk is full.
    FullDisk,
    /// A node runs a different configuration.
    Differ,
    /// A sender without the key floods the gossip ports.
    Shouts,
}

impl ClusterFault {
    pub(super) const ALL: [Self; 10] = [
        Self::Split,
        Self::Muted,
        Self::Flapping,
        Self::Kill,
        Self::Roll,
        Self::Shrink,
        Self::Slow,
        Self::FullDisk,
        Self::Differ,
        Self::Shouts,
    ];
}

impl fmt::Display for ClusterFault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Split => "split",
            Self::Muted => "one-way partition",
            Self::Flapping => "flapping",
            Self::Kill => "node killed",
            Self::Roll => "rolling restart",
            Self::Shrink => "from 5 to 3 to 5",
            Self::Slow => "slow link",
            Self::FullDisk => "full disk",
            Self::Differ => "two configurations",
            Self::Shouts => "shouts",
        })
    }
}

/// Applies `options.count` faults to the cluster, in an order determined by the seed.
pub(super) async fn run(
    options: &FaultOptions,
    faults: &[ClusterFault],
    outcome: &mut ScenarioOutcome,
    progress: &mut (dyn Write + Send),
) -> Result<(), Error> {
    // The other nodes overtake the undelivered samples of one that has crashed or is cut off.
    let accepts_late_samples = faults != [ClusterFault::Roll];
    let mut cluster = TestCluster::set(options, accepts_late_samples).await?;
    if accepts_late_samples {
        for protocol in DESTINATIONS {
            cluster.test_bed.backend(protocol)?.accept_late_samples();
        }
    }
    match cluster.play(options, faults, outcome, progress).await {
        Ok(disturbed) => cluster.finish(disturbed, outcome, progress).await,
        Err(error) => Err(cluster.keep(&error)),
    }
}

struct TestCluster {
    /// Dropped first, because its processes use the fields below.
    test_bed: TestBed,
    scenario: Scenario,
    targets: Arc<MockTargets>,
    /// When the measurement of scrape gaps began.
    watched: Instant,
    sink: Arc<CountingSink>,
    /// Whether the backends have an out-of-order window.
    accepts_late_samples: bool,
    /// The scrape section of the nodes' configuration.
    scraping: String,
    flooder: GossipFlooder,
    disk: TestDisk,
    lan: VirtualNetwork,
}

impl TestCluster {
    /// Starts the nodes, and starts the load once membership has converged.
    async fn set(options: &FaultOptions, accepts_late_samples: bool) -> Result<Self, Error> {
        let lan = VirtualNetwork::make(NODES).await?;
        let disk = TestDisk::make(DISK_BYTES).await?;
        let targets = MockTargets::start((lan.here(), SCRAPED).into(), TARGETS, SERIES).await?;
        let storage = samples::SeriesStorage::new(accepts_late_samples);
        let append = move |body: &[u8]| storage.append(body);
        let sink = CountingSink::start((lan.here(), WRITTEN).into(), append).await?;
        let scraping = scrape::alloy(INTERVAL, &targets, sink.address(), true);
        let flooder = GossipFlooder::listen((lan.here(), ADMIN).into()).await?;

        let addresses_for = |host: u8, storage: PathBuf| SutAddresses {
            grpc: (lan.address(host), 4317).into(),
            http: (lan.address(host), 4318).into(),
            admin: (lan.address(host), ADMIN).into(),
            backend_grpc: (lan.here(), 14317).into(),
            backend_http: (lan.here(), 14318).into(),
            storage,
        };
        let prepare = |host: u8, directory: &Path, wiring: &SutAddresses| {
            write_config(directory, host, wiring, 0, &scraping)?;
            Ok(build_command(options, &lan, host, directory, wiring))
        };
        let first = |wiring: &SutAddresses| {
            cluster::make_key(&options.gateway, &wiring.directory().join("key"))?;
            prepare(1, wiring.directory(), wiring)
        };

        let run = options.seed as u32;
        let first_addresses = |storage| Ok(addresses_for(1, storage));
        let starting = TestBed::begin_at(
            first_addresses,
            run,
            &DESTINATIONS,
            CheckLevel::Store,
            first,
        );
        let mut test_bed = starting.await?;

        let directory = test_bed.wiring().directory().to_owned();
        for host in 2..=NODES {
            let storage = match host {
                SMALL => disk.path().join("data"),
                _ => directory.join(format!("data-{host}")),
            };
            let wiring = addresses_for(host, storage);
            let command = prepare(host, &directory, &wiring)?;
            test_bed.add_peer(wiring, command, false).await?;
        }
        test_bed.start_peers().await?;
        test_bed.wait_ready(READY_LIMIT).await?;

        let mut cluster = Self {
            test_bed,
            scenario: harness::build_scenario(options, IN_FLIGHT),
            targets,
            watched: Instant::now(),
            sink,
            accepts_late_samples,
            scraping,
            flooder,
            disk,
            lan,
        };
        cluster.agree(&cluster.hosts()).await?;
        cluster.test_bed.start_load(&cluster.scenario.traffic);
        // Gaps can be measured only after each target has been scraped once.
        sleep(INTERVAL).await;
        cluster.watched = Instant::now();
        Ok(cluster)
    }

    /// Applies the faults. Returns the number of items sent meanwhile, which may be duplicated.
    async fn play(
        &mut self,
        options: &FaultOptions,
        faults: &[ClusterFault],
        outcome: &mut ScenarioOutcome,
        progress: &mut (dyn Write + Send),
    ) -> Result<u64, Error> {
        let mut rng = StdRng::seed_from_u64(options.seed);
        let mut left = Vec::new();
        let mut disturbed = 0;
        let mut slowest = Duration::ZERO;
        // Assumes that every withdrawal since the last restart was of the same node.
        let mut return_delay = RETURN_DELAY;
        for _ in 0..options.count {
            if left.is_empty() {
                left = faults.to_vec();
                left.shuffle(&mut rng);
            }
            let Some(fault) = left.pop() else { break };

            let sent = self.test_bed.sent().items;
            let duplicates = self.duplicates();
            let summary = self
                .perform(fault, options.duration, &mut rng, outcome)
                .await?;

            let mut limit = AGREE_MAX;
            match fault {
                ClusterFault::Muted | ClusterFault::FullDisk => {
                    limit += return_delay - RETURN_DELAY;
                    return_delay = return_delay.saturating_mul(2);
                }
                ClusterFault::Roll => return_delay = RETURN_DELAY,
                _ => {}
            }

            let agreed = self.agree(&self.hosts()).await?;
            slowest = slowest.max(agreed);
            outcome.require(agreed <= limit, || {
                format!("membership took {agreed:.1?} to converge after: {fault}")
            });

            let sent = self.test_bed.sent().items - sent;
            let duplicates = self.duplicates() - duplicates;
            disturbed += sent;
            let line = format!(
                "{fault}: {summary}; converged after {agreed:.1?}; {duplicates} duplicates in \
                 {sent} items"
            );
            print_progress(progress, &line)?;
            outcome.figure(line);
        }
        outcome.figure(format!(
            "membership converged within {slowest:.1?} after each of {} faults",
            options.count
        ));
        Ok(disturbed)
    }

    async fn perform(
        &mut self,
        fault: ClusterFault,
        time: Duration,
        rng: &mut StdRng,
        outcome: &mut ScenarioOutcome,
    ) -> Result<String, Error> {
        let mut hosts = self.hosts();
        hosts.shuffle(rng);
        let (one, others) = hosts.split_at(1);

        match fault {
            ClusterFault::Split => {
                let (few, many) = hosts.split_at(rng.random_range(1..=2));
                self.lan.cut(few, many).await?;
                self.lan.cut(many, few).await?;
                let noticed = self.agree(few).await?.max(self.agree(many).await?);
                sleep(time).await;
                self.lan.heal().await?;
                let few = few.len();
                let many = many.len();
                Ok(format!(
                    "partitions of {few} and {many} nodes detected it after {noticed:.1?}"
                ))
            }
            ClusterFault::Muted => {
                self.lan.cut(one, others).await?;
                let noticed = self.agree(others).await?;
                sleep(time).await;
                self.lan.heal().await?;
                Ok(format!("the other nodes detected it after {noticed:.1?}"))
            }
            ClusterFault::Flapping => {
                let end = Instant::now() + time;
                let mut cuts = 0;
                while Instant::now() < end {
                    self.lan.cut(one, others).await?;
                    self.lan.cut(others, one).await?;
                    sleep(Duration::from_secs(1)).await;
                    self.lan.heal().await?;
                    sleep(Duration::from_secs(1)).await;
                    cuts += 1;
                }
                Ok(format!("cut off {cuts} times"))
            }
            ClusterFault::Kill => {
                self.test_bed.nodes()[node_index(one[0])].0.kill().await?;
                let noticed = self.agree(others).await?;
                self.start(one).await?;
                Ok(format!("the other nodes detected it after {noticed:.1?}"))
            }
            ClusterFault::Roll => self.roll(outcome).await,
            ClusterFault::Shrink => {
                let (go, stay) = hosts.split_at(2);
                self.end(go).await?;
                let agreed = self.agree(stay).await?;
                sleep(time).await;
                self.start(go).await?;
                Ok(format!("the remaining nodes converged after {agreed:.1?}"))
            }
            ClusterFault::Slow => {
                self.lan.slow_down(one[0]).await?;
                sleep(time).await;
                self.lan.speed_up(one[0]).await?;
                Ok(format!("for {time:?}"))
            }
            ClusterFault::FullDisk => self.fill_disk(time, outcome).await,
            ClusterFault::Differ => self.differ(one[0], others[0]).await,
            ClusterFault::Shouts => self.flood(time, rng, outcome).await,
        }
    }

    async fn roll(&mut self, outcome: &mut ScenarioOutcome) -> Result<String, Error> {
        let started_at = Instant::now();
        let ends = self.sink.ends();
        for host in self.hosts() {
            self.end(&[host]).await?;
            self.start(&[host]).await?;
        }
        let elapsed = started_at.elapsed();
        // After one interval, the last target that moved has been scraped and its samples
        // delivered.
        sleep(INTERVAL).await;
        let gaps = self.targets.measure_gaps(INTERVAL, started_at);
        outcome.require(gaps.moved > 0, || "vacuous: no target moved".into());
        let ends = self.sink.ends() - ends;
        Ok(format!(
            "took {elapsed:.1?}; {gaps}; {ends} live series were marked stale"
        ))
    }

    async fn fill_disk(
        &self,
        time: Duration,
        outcome: &mut ScenarioOutcome,
    ) -> Result<String, Error> {
        self.disk.fill()?;
        let started_at = Instant::now();
        let admin = self.admin(SMALL);
        // The node reports itself unhealthy once it has used its reserve.
        let mut is_reported = false;
        while started_at.elapsed() < time.max(NOTICE_LIMIT) && !is_reported {
            let (status, _) = fetch::get(&admin, "/-/healthy").await?;
            is_reported = status >= 500;
            sleep(POLL_INTERVAL).await;
        }
        let noticed = started_at.elapsed();
        outcome.require(is_reported, || "vacuous: no disk was full".into());
        sleep(time).await;
        self.disk.free()?;
        Ok(format!("reported unhealthy after {noticed:.1?}"))
    }

    async fn differ(&mut self, one: u8, other: u8) -> Result<String, Error> {
        let admin = self.admin(other);
        let mut elapsed = [Duration::ZERO; 2];
        for (variant, expected) in [(1, 2), (0, 0)] {
            self.configure(one, variant)?;
            let started_at = Instant::now();
            loop {
                let seen = cluster_status(&admin).await?;
                let configurations = seen["configurations"].as_array().map_or(0, Vec::len);
                if configurations == expected {
                    break;
                }
                if started_at.elapsed() > NOTICE_LIMIT {
                    return Err(Error::new(format!(
                        "{admin} sees {configurations} configurations instead of {expected}"
                    )));
                }
                sleep(POLL_INTERVAL).await;
            }
            elapsed[usize::from(expected == 0)] = started_at.elapsed();
        }
        let [named, over] = elapsed;
        Ok(format!(
            "mismatch reported after {named:.1?}, cleared after {over:.1?}"
        ))
    }

    async fn flood(
        &mut self,
        time: Duration,
        rng: &mut StdRng,
        outcome: &mut ScenarioOutcome,
    ) -> Result<String, Error> {
        let hosts = self.hosts();
        let ports: Vec<SocketAddr> = hosts
            .iter()
            .map(|host| (self.lan.address(*host), ADMIN).into())
            .collect();
        let dropped = self.dropped().await?;
        let before = self.test_bed.usage();
        let (sent, replayed) = self.flooder.flood(&ports, time, rng).await;
        let after = self.test_bed.usage();
        let dropped = self.dropped().await? - dropped;

        outcome.require(replayed > 0, || "vacuous: no datagram was captured".into());
        outcome.require(dropped > 0.0, || "vacuous: nothing was dropped".into());
        for host in &hosts {
            let seen = cluster_status(&self.admin(*host)).await?;
            let peers = seen["peers"].as_array().map_or(0, Vec::len);
            outcome.require(peers == hosts.len(), || {
                format!("node-{host} sees {peers} members after the flood")
            });
        }

        Ok(format!(
            "{sent} datagrams in {time:?}, {replayed} of them replayed; {dropped} were dropped; \
             all nodes took {:.2} cores with the load, and {} MiB more memory",
            (after.cpu - before.cpu).as_secs_f64() / time.as_secs_f64(),
            after.resident.saturating_sub(before.resident) >> 20
        ))
    }

    /// The number of datagrams dropped by all nodes.
    async fn dropped(&self) -> Result<f64, Error> {
        let mut dropped = 0.0;
        for host in self.hosts() {
            let name = "corten_cluster_dropped_datagrams_total";
            dropped += fetch::metric(&self.admin(host), name).await?;
        }
        Ok(dropped)
    }

    fn duplicates(&self) -> u64 {
        let verdicts = self.test_bed.verdicts();
        verdicts.iter().map(|one| one.total().duplicates).sum()
    }

    fn hosts(&self) -> Vec<u8> {
        (1..=NODES).collect()
    }

    fn admin(&self, host: u8) -> String {
        SocketAddr::from((self.lan.address(host), ADMIN)).to_string()
    }

    /// Waits until these nodes see exactly each other as participants.
    async fn agree(&self, hosts: &[u8]) -> Result<Duration, Error> {
        let admins: Vec<String> = hosts.iter().map(|host| self.admin(*host)).collect();
        cluster::agree(&admins).await
    }

    async fn end(&mut self, hosts: &[u8]) -> Result<(), Error> {
        for host in hosts {
            let mut nodes = self.test_bed.nodes();
            let (process, _) = &mut nodes[node_index(*host)];
            let status = process.terminate(END_LIMIT).await?;
            if !status.success() {
                return Err(Error::new(format!("node-{host} exited with {status}")));
            }
        }
        Ok(())
    }

    async fn start(&mut self, hosts: &[u8]) -> Result<(), Error> {
        for host in hosts {
            self.test_bed.nodes()[node_index(*host)].0.restart()?;
        }
        for host in hosts {
            let mut nodes = self.test_bed.nodes();
            let (process, ready) = &mut nodes[node_index(*host)];
            process.wait_ready(ready, READY_LIMIT).await?;
        }
        Ok(())
    }

    /// Reloads a node with a variant of the configuration.
    fn configure(&mut self, host: u8, variant: u32) -> Result<(), Error> {
        let directory = self.test_bed.wiring().directory().to_owned();
        let wiring = self.test_bed.wiring_of(node_index(host));
        write_config(&directory, host, wiring, variant, &self.scraping)?;
        self.test_bed.nodes()[node_index(host)].0.hang_up()
    }

    /// Drains the queues and checks the counts.
    async fn finish(
        mut self,
        disturbed: u64,
        outcome: &mut ScenarioOutcome,
        progress: &mut (dyn Write + Send),
    ) -> Result<(), Error> {
        let gaps = self.targets.measure_gaps(INTERVAL, self.watched);
        outcome.figure(format!("{TARGETS} {gaps}"));
        outcome.require(gaps.longest <= SCRAPE_GAP_MAX, || {
            format!("a target was not scraped for {:.2} intervals", gaps.longest)
        });

        let report = match self.scenario.finish(&mut self.test_bed, progress).await {
            Ok(report) => report,
            Err(error) => return Err(self.keep(&error)),
        };

        let samples = self.sink.items();
        let ends = self.sink.ends();
        outcome.require(samples > 0, || "vacuous: no sample arrived".into());
        outcome.require(ends == 0, || {
            format!("live series were marked stale {ends} times")
        });
        let rejected = self.sink.rejected();
        // Two nodes that are cut off from each other can scrape a target at the same timestamp.
        outcome.require(rejected == 0 || self.accepts_late_samples, || {
            format!("{rejected} scraped samples were rejected as out of order")
        });

        outcome.absorb(&report);
        for verdict in &report.verdicts {
            let duplicates = verdict.total().duplicates;
            outcome.duplicated(&verdict.destination, duplicates, disturbed);
        }
        if !outcome.failures.is_empty() {
            let directory = self.test_bed.keep_directory();
            outcome.figure(format!("its files are in {}", directory.display()));
        }
        Ok(())
    }

    fn keep(&mut self, error: &Error) -> Error {
        let directory = self.test_bed.keep_directory();
        Error::new(format!("{error} (files are in {})", directory.display()))
    }
}

/// The index of a host's node.
fn node_index(host: u8) -> usize {
    usize::from(host) - 1
}

fn config_file(directory: &Path, host: u8) -> PathBuf {
    directory.join(format!("config-{host}.alloy"))
}

/// Writes a node's configuration: the OTLP pipeline plus scrape targets.
fn write_config(
    directory: &Path,
    host: u8,
    wiring: &SutAddresses,
    variant: u32,
    scraping: &str,
) -> Result<(), Error> {
    // Each node has its own host, so all can use the same text with wildcard addresses.
    let everywhere = SutAddresses {
        grpc: (Ipv4Addr::UNSPECIFIED, wiring.grpc.port()).into(),
        http: (Ipv4Addr::UNSPECIFIED, wiring.http.port()).into(),
        ..wiring.clone()
    };
    let text = config::render_config(&everywhere, variant) + scraping;
    let file = config_file(directory, host);
    std::fs::write(&file, text).context(|| format!("write {}", file.display()))
}

fn build_command(
    options: &FaultOptions,
    lan: &VirtualNetwork,
    host: u8,
    directory: &Path,
    wiring: &SutAddresses,
) -> (ProcessCommand, ReadinessCheck) {
    let members = (1..=NODES).map(|host| lan.address(host).to_string());
    // Include the address of the unauthenticated sender.
    let members: Vec<String> = members.chain([lan.here().to_string()]).collect();

    let arguments = [
        "run".to_owned(),
        config_file(directory, host).display().to_string(),
        format!("--server.http.listen-addr={}", wiring.admin),
        format!("--storage.path={}", wiring.storage.display()),
        "--cluster.enabled".to_owned(),
        format!("--cluster.node-name=node-{host}"),
        format!("--cluster.advertise-address={}", wiring.admin),
        format!("--cluster.join-addresses={}", members.join(",")),
        format!("--cluster.key-file={}", directory.join("key").display()),
    ];

    let command = ProcessCommand {
        program: options.gateway.clone(),
        arguments: arguments.map(Into::into).into(),
        environment: Vec::new(),
        log: directory.join(format!("gateway-{host}.log")),
    };
    let ready = ReadinessCheck::Http {
        address: wiring.admin.to_string(),
        path: "/-/ready".into(),
    };
    (lan.on(host, command), ready)
}
