//! The test bed: the system under test, its mock backends and the clients that send to it.

use std::{path::PathBuf, process::ExitStatus, sync::Arc, time::Duration};

use futures::future::try_join_all;
use tempfile::TempDir;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{
    BodyEncoding, CheckLevel, DeliveryOracle, DeliveryVerdict, Error, ResourceUsage, Signal,
    action::{ActionCounts, ScenarioAction},
    backend::{self, BackendFault, Counts, MockBackend},
    client::{ClientTarget, OtlpClient, OtlpProtocol, PreparedBody, SendOutcome},
    error::ErrorContext,
    generate::{RequestGenerator, RequestProfile},
    load::{LoadConfig, LoadCounters, Sent, now},
    process::{ChildProcess, ProcessCommand, ReadinessCheck},
    sut::SutAddresses,
    traffic::{ClientProfile, TrafficMix},
};

/// Time limit for the system to become ready, whatever its backlog.
const READY_LIMIT: Duration = Duration::from_secs(30);

/// How long a killed system stays down, so that its clients notice.
const DEAD: Duration = Duration::from_millis(500);

/// How much longer it stays down if they have not noticed, as can happen on a busy host.
const NOTICE_LIMIT: Duration = Duration::from_secs(5);

/// Time limit for the system to exit after SIGTERM.
const END_LIMIT: Duration = Duration::from_secs(30);

/// Time limit for a probe to be delivered.
const PROBE_LIMIT: Duration = Duration::from_secs(10);

/// A running test.
pub struct TestBed {
    wiring: SutAddresses,
    system: ChildProcess,
    ready: ReadinessCheck,
    peers: Vec<PeerNode>,
    backends: Vec<(OtlpProtocol, MockBackend)>,
    check: CheckLevel,
    oracle: Arc<DeliveryOracle>,
    /// The senders' counters for each signal.
    gauges: [Arc<LoadCounters>; 3],
    stop: watch::Sender<bool>,
    loads: JoinSet<Result<(), Error>>,
    done: ActionCounts,
    outage: OutageTimer,
    /// Removed on drop, which must happen after the system has exited.
    directory: TempDir,
}

/// An additional node, if the system under test is a cluster.
struct PeerNode {
    wiring: SutAddresses,
    command: ProcessCommand,
    ready: ReadinessCheck,
    /// `None` until it is started.
    process: Option<ChildProcess>,
}

/// Tracks how long at least one backend is unhealthy.
#[derive(Default)]
struct OutageTimer {
    faulty: Vec<OtlpProtocol>,
    since: Option<Instant>,
    before: Duration,
}

impl TestBed {
    /// Starts a backend for each destination, verifying requests as `check` specifies. Then starts
    /// the command that `prepare` returns and waits until it is ready.
    pub async fn set(
        run: u32,
        destinations: &[OtlpProtocol],
        check: CheckLevel,
        prepare: impl FnOnce(&SutAddresses) -> Result<(ProcessCommand, ReadinessCheck), Error>,
    ) -> Result<Self, Error> {
        let mut test_bed = Self::begin(run, destinations, check, prepare).await?;
        match test_bed.wait_ready(READY_LIMIT).await {
            Ok(_) => Ok(test_bed),
            Err(error) => {
                test_bed.keep_directory();
                Err(error)
            }
        }
    }

    /// Starts the backends and the system without waiting for readiness.
    pub async fn begin(
        run: u32,
        destinations: &[OtlpProtocol],
        check: CheckLevel,
        prepare: impl FnOnce(&SutAddresses) -> Result<(ProcessCommand, ReadinessCheck), Error>,
    ) -> Result<Self, Error> {
        Self::begin_at(SutAddresses::new, run, destinations, check, prepare).await
    }

    /// Like `begin`, with the addresses that `assign_addresses` returns for a storage path.
    pub(crate) async fn begin_at(
        assign_addresses: impl FnOnce(PathBuf) -> Result<SutAddresses, Error>,
        run: u32,
        destinations: &[OtlpProtocol],
        check: CheckLevel,
        prepare: impl FnOnce(&SutAddresses) -> Result<(ProcessCommand, ReadinessCheck), Error>,
    ) -> Result<Self, Error> {
        let directory = tempfile::Builder::new()
            .prefix("loadtest-")
            .tempdir()
            .context(|| "create a temporary directory".into())?;
        let wiring = assign_addresses(directory.path().join("data"))?;

        let names: Vec<_> = destinations
            .iter()
            .map(|protocol| protocol.as_str())
            .collect();
        let oracle = DeliveryOracle::new(run, &names);
        let mut backends = Vec::new();
        for protocol in destinations {
            backends.push((
                *protocol,
                start_backend(&oracle, *protocol, check, &wiring).await?,
            ));
        }

        let (command, ready) = prepare(&wiring)?;
        let system = ChildProcess::start(command)?;
        Ok(Self {
            wiring,
            system,
            ready,
            peers: Vec::new(),
            backends,
            check,
            oracle,
            gauges: Default::default(),
            stop: watch::Sender::new(false),
            loads: JoinSet::new(),
            done: ActionCounts::default(),
            outage: OutageTimer::default(),
            directory,
        })
    }

    /// Adds a node. Clients send to all nodes that are running when the load starts. If `start` is
    /// false, [`ScenarioAction::Join`] starts the node later.
    pub async fn add_peer(
        &mut self,
        wiring: SutAddresses,
        (command, ready): (ProcessCommand, ReadinessCheck),
        start: bool,
    ) -> Result<(), Error> {
        let mut peer = PeerNode {
            wiring,
            command,
            ready,
            process: None,
        };
        let started = if start {
            peer.start().await.map(drop)
        } else {
            Ok(())
        };
        if started.is_err() {
            self.keep_directory();
        }
        self.peers.push(peer);
        started
    }

    /// Starts all additional nodes concurrently.
    pub(crate) async fn start_peers(&mut self) -> Result<(), Error> {
        let started = try_join_all(self.peers.iter_mut().map(PeerNode::start)).await;
        if started.is_err() {
            self.keep_directory();
        }
        started.map(drop)
    }

    /// Returns the addresses and storage path of the first node.
    pub fn wiring(&self) -> &SutAddresses {
        &self.wiring
    }

    /// Returns the oracle.
    pub fn oracle(&self) -> &Arc<DeliveryOracle> {
        &self.oracle
    }

    /// Formats the addresses for display.
    pub fn addresses(&self) -> String {
        let mut text = String::new();
        for wiring in self.wirings() {
            text.push_str(&format!(
                "system    UI http://{}/; OTLP/gRPC {}, OTLP/HTTP {}\n",
                wiring.admin, wiring.grpc, wiring.http
            ));
        }
        for (protocol, backend) in &self.backends {
            text.push_str(&format!("backend   {protocol} {}\n", backend.address()));
        }
        text.push_str(&format!("files     {}", self.directory.path().display()));
        text
    }

    /// Starts the clients.
    pub fn start_load(&mut self, traffic: &TrafficMix) {
        for signal in &traffic.signals {
            let profile = RequestProfile {
                seed: traffic.seed,
                continues_series: self.check == CheckLevel::Store,
                ..RequestProfile::new(*signal, traffic.items)
            };
            let generator = Arc::new(RequestGenerator::new(profile));
            for (index, sender) in traffic.senders.iter().enumerate() {
                let nodes: Vec<&SutAddresses> = self.wirings().collect();
                let load = LoadConfig {
                    encoding: sender.encoding,
                    in_flight: traffic.in_flight,
                    pace: Some(traffic.rate / traffic.senders.len() as f64),
                    ..LoadConfig::new(build_target(nodes[index % nodes.len()], sender))
                };
                let generator = Arc::clone(&generator);
                let oracle = Arc::clone(&self.oracle);
                let gauge = Arc::clone(&self.gauges[*signal as usize]);
                let stop = self.stop.subscribe();
                self.loads
                    .spawn(async move { load.run(&generator, &oracle, &gauge, &stop).await });
            }
        }
    }

    /// Starts an additional closed-loop client, which runs until the returned channel is set.
    pub fn start_burst(
        &mut self,
        sender: &ClientProfile,
        generator: Arc<RequestGenerator>,
        in_flight: usize,
    ) -> watch::Sender<bool> {
        let load = LoadConfig {
            encoding: sender.encoding,
            in_flight,
            ..LoadConfig::new(build_target(&self.wiring, sender))
        };
        let oracle = Arc::clone(&self.oracle);
        let gauge = Arc::clone(&self.gauges[generator.profile().signal as usize]);
        let stop = watch::Sender::new(false);
        let stopping = stop.subscribe();
        self.loads
            .spawn(async move { load.run(&generator, &oracle, &gauge, &stopping).await });
        stop
    }

    /// Returns the addresses of the started nodes.
    fn wirings(&self) -> impl Iterator<Item = &SutAddresses> {
        let started = self.peers.iter().filter(|peer| peer.process.is_some());
        std::iter::once(&self.wiring).chain(started.map(|peer| &peer.wiring))
    }

    /// The admin listeners of the nodes that have been started.
    pub fn admins(&self) -> impl Iterator<Item = String> {
        self.wirings().map(|wiring| wiring.admin.to_string())
    }

    /// Returns the OTLP/gRPC addresses of the started nodes.
    pub fn receivers(&self) -> impl Iterator<Item = String> {
        self.wirings().map(|wiring| wiring.grpc.to_string())
    }

    /// Stops the clients and waits for their last responses.
    pub async fn stop_load(&mut self) -> Result<(), Error> {
        self.stop.send_replace(true);
        while let Some(load) = self.loads.join_next().await {
            load.context(|| "join a load".into())??;
        }
        Ok(())
    }

    /// Fails if the system has exited unexpectedly.
    pub fn check_alive(&mut self) -> Result<(), Error> {
        let mut ended = self.system.exited()?;
        for process in self
            .peers
            .iter_mut()
            .filter_map(|peer| peer.process.as_mut())
        {
            ended = ended.or(process.exited()?);
        }
        match ended {
            Some(status) => Err(Error::new(format!(
                "the system under test exited unexpectedly: {status} (its output is in {})",
                self.keep_directory().display()
            ))),
            None => Ok(()),
        }
    }

    /// Applies a fault and returns a description of what happened.
    pub async fn perform(&mut self, act: &ScenarioAction) -> Result<String, Error> {
        Ok(match act {
            ScenarioAction::Kill => {
                self.system.kill().await?;
                self.done.kills += 1;
                sleep(DEAD).await;
                self.wait_for_failed_connections().await;
                let elapsed = self.start_again().await?;
                format!("killed (SIGKILL), and ready {elapsed:.1?} after the restart")
            }
            ScenarioAction::KillPeer => {
                let peer = self.peers.iter_mut().find(|peer| peer.process.is_some());
                let peer = peer.ok_or_else(|| Error::new("there is no other node to kill"))?;
                let elapsed = peer.kill().await?;
                self.done.kills += 1;
                format!("another node was killed (SIGKILL), and is ready again after {elapsed:.1?}")
            }
            ScenarioAction::Join => {
                let peer = self.peers.iter_mut().find(|peer| peer.process.is_none());
                let peer = peer.ok_or_else(|| Error::new("there is no other node to start"))?;
                let elapsed = peer.start().await?;
                self.done.joins += 1;
                format!("another node has joined, ready {elapsed:.1?} after its start")
            }
            ScenarioAction::Restart => {
                let status = self.system.terminate(END_LIMIT).await?;
                self.done.restarts += u64::from(status.success());
                let elapsed = self.start_again().await?;
                format!("exited on SIGTERM ({status}), and ready {elapsed:.1?} after the restart")
            }
            ScenarioAction::Pause(time) => {
                self.system.pause().await?;
                sleep(*time).await;
                self.system.resume()?;
                self.done.pauses += 1;
                format!("was stopped (SIGSTOP) for {time:?}")
            }
            ScenarioAction::Fault(protocol, fault) => {
                self.backend(*protocol)?.inject(fault.clone()).await?;
                self.outage.record(
                    *protocol,
                    matches!(fault, BackendFault::Healthy | BackendFault::RateLimit(_)),
                );
                format!("the {protocol} backend {fault}")
            }
        })
    }

    /// Waits until the running clients of each signal have failed to connect at least once.
    async fn wait_for_failed_connections(&self) {
        let deadline = Instant::now() + NOTICE_LIMIT;
        let is_unaffected = |signal: Signal| {
            let sent = self.gauge(signal).sent();
            sent.requests > 0 && sent.unreachable == 0
        };
        while !self.loads.is_empty()
            && Signal::ALL.into_iter().any(is_unaffected)
            && Instant::now() < deadline
        {
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn start_again(&mut self) -> Result<Duration, Error> {
        self.system.restart()?;
        self.wait_ready(READY_LIMIT).await
    }

    /// Waits until the system is ready and returns the time that took.
    pub async fn wait_ready(&mut self, limit: Duration) -> Result<Duration, Error> {
        let start = Instant::now();
        self.system.wait_ready(&self.ready, limit).await?;
        Ok(start.elapsed())
    }

    /// Returns the system's process, for faults that are not an [`ScenarioAction`].
    pub fn system(&mut self) -> &mut ChildProcess {
        &mut self.system
    }

    /// Returns the addresses of the node with this index in [`TestBed::nodes`].
    pub(crate) fn wiring_of(&self, node: usize) -> &SutAddresses {
        self.wirings().nth(node).unwrap_or(&self.wiring)
    }

    /// Returns the process and readiness check of each started node.
    pub(crate) fn nodes(&mut self) -> Vec<(&mut ChildProcess, &ReadinessCheck)> {
        let peers = self.peers.iter_mut();
        let peers = peers.filter_map(|peer| Some((peer.process.as_mut()?, &peer.ready)));
        std::iter::once((&mut self.system, &self.ready))
            .chain(peers)
            .collect()
    }

    /// The backend of a protocol.
    pub fn backend(&self, protocol: OtlpProtocol) -> Result<&MockBackend, Error> {
        let found = self.backends.iter().find(|(known, _)| *known == protocol);
        found
            .map(|(_, backend)| backend)
            .ok_or_else(|| Error::new(format!("there is no {protocol} backend")))
    }

    /// Returns the number of acknowledged items that have not arrived, summed over all backends.
    pub fn outstanding(&self) -> u64 {
        let pending = |protocol: &OtlpProtocol| self.oracle.outstanding(protocol.as_str());
        self.backends
            .iter()
            .map(|(protocol, _)| pending(protocol))
            .sum()
    }

    /// Returns the current verdict for each destination.
    pub fn verdicts(&self) -> Vec<DeliveryVerdict> {
        self.oracle.verdicts()
    }

    /// Returns the senders' counters for one signal.
    pub fn gauge(&self, signal: Signal) -> &LoadCounters {
        &self.gauges[signal as usize]
    }

    /// Returns the senders' counters summed over all signals.
    pub fn sent(&self) -> Sent {
        let mut sum = Sent::default();
        for gauge in &self.gauges {
            sum += gauge.sent();
        }
        sum
    }

    /// Sends one more item of each signal and waits until all backends have it, to check that
    /// delivery still works.
    pub async fn probe(&self, traffic: &TrafficMix) -> Result<bool, Error> {
        let Some(sender) = traffic.senders.first() else {
            return Ok(false);
        };
        for signal in &traffic.signals {
            if self.send_one(*signal, sender).await? != (SendOutcome::Acked { rejected: 0 }) {
                return Ok(false);
            }
        }
        let deadline = Instant::now() + PROBE_LIMIT;
        while self.outstanding() > 0 && Instant::now() < deadline {
            sleep(Duration::from_millis(20)).await;
        }
        Ok(self.outstanding() == 0)
    }

    /// Sends one item as `sender`, without retries, and returns the response.
    pub async fn send_one(
        &self,
        signal: Signal,
        sender: &ClientProfile,
    ) -> Result<SendOutcome, Error> {
        let generator = RequestGenerator::new(RequestProfile::new(signal, 1));
        let stream = self.oracle.open_stream(signal, sender.tenant.as_deref());
        let first = stream.claim(1);
        let body = generator.request(first, now());
        let request = PreparedBody::new(signal, BodyEncoding::Identity, body)?;
        let sending = stream.sending();
        let outcome = OtlpClient::new(build_target(&self.wiring, sender))
            .send(&request)
            .await;
        if outcome == (SendOutcome::Acked { rejected: 0 }) {
            stream.acknowledged(sending, first, 1);
        }
        Ok(outcome)
    }

    /// Terminates all nodes. Returns the first unsuccessful exit status, or else that of the first
    /// node.
    pub async fn end(&mut self) -> Result<ExitStatus, Error> {
        let mut ended = vec![self.system.terminate(END_LIMIT).await?];
        for process in self
            .peers
            .iter_mut()
            .filter_map(|peer| peer.process.as_mut())
        {
            ended.push(process.terminate(END_LIMIT).await?);
        }
        let failed = ended.iter().find(|status| !status.success());
        Ok(*failed.unwrap_or(&ended[0]))
    }

    /// Keeps the directory with data and logs for inspection.
    pub fn keep_directory(&mut self) -> PathBuf {
        self.directory.disable_cleanup(true);
        self.directory.path().into()
    }

    /// Returns the counts of applied faults.
    pub fn done(&self) -> ActionCounts {
        self.done
    }

    /// Returns the sum of the backends' counters.
    pub fn counts(&self) -> Counts {
        let mut sum = Counts::default();
        for (_, backend) in &self.backends {
            sum += backend.counts();
        }
        sum
    }

    /// Returns how long at least one backend was unhealthy.
    pub fn outage(&self) -> Duration {
        self.outage.before
            + self
                .outage
                .since
                .map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns the resource usage of all nodes.
    pub fn usage(&self) -> ResourceUsage {
        let mut sum = self.system.usage();
        for process in self.peers.iter().filter_map(|peer| peer.process.as_ref()) {
            sum = sum.and(&process.usage());
        }
        sum
    }
}

impl PeerNode {
    async fn start(&mut self) -> Result<Duration, Error> {
        let start = Instant::now();
        let mut process = ChildProcess::start(self.command.clone())?;
        process.wait_ready(&self.ready, READY_LIMIT).await?;
        self.process = Some(process);
        Ok(start.elapsed())
    }

    async fn kill(&mut self) -> Result<Duration, Error> {
        let Some(process) = &mut self.process else {
            return self.start().await;
        };
        process.kill().await?;
        sleep(DEAD).await;
        let start = Instant::now();
        process.restart()?;
        process.wait_ready(&self.ready, READY_LIMIT).await?;
        Ok(start.elapsed())
    }
}

impl OutageTimer {
    fn record(&mut self, protocol: OtlpProtocol, healthy: bool) {
        self.faulty.retain(|faulty| *faulty != protocol);
        if !healthy {
            self.faulty.push(protocol);
        }
        if self.faulty.is_empty() {
            self.before += self
                .since
                .take()
                .map_or(Duration::ZERO, |since| since.elapsed());
        } else {
            self.since = self.since.or_else(|| Some(Instant::now()));
        }
    }
}

fn build_target(wiring: &SutAddresses, sender: &ClientProfile) -> ClientTarget {
    let address = match sender.protocol {
        OtlpProtocol::Grpc => wiring.grpc,
        OtlpProtocol::Http => wiring.http,
    };
    ClientTarget::new(sender.protocol, address.to_string()).as_tenant(sender.tenant.as_deref())
}

async fn start_backend(
    oracle: &Arc<DeliveryOracle>,
    protocol: OtlpProtocol,
    check: CheckLevel,
    wiring: &SutAddresses,
) -> Result<MockBackend, Error> {
    let address = match protocol {
        OtlpProtocol::Grpc => wiring.backend_grpc,
        OtlpProtocol::Http => wiring.backend_http,
    };
    let destination = oracle.destination(protocol.as_str());
    MockBackend::start(backend::BackendOptions {
        protocol,
        address,
        check,
        destination,
    })
    .await
}
