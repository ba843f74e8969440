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
    Check, Encoding, Error, Oracle, Signal, Usage, Verdict,
    act::{Act, Done},
    backend::{self, Backend, Counts, Fault},
    client::{Answer, Client, Prepared, Protocol, Target},
    error::Context,
    generate::{Generator, Profile},
    load::{Gauge, Load, Sent, now},
    process::{Command, Process, Ready},
    sut::Wiring,
    traffic::{Sender, Traffic},
};

/// Time limit for the system to become ready, whatever its backlog.
const READY_LIMIT: Duration = Duration::from_secs(30);

/// How long a killed system stays down, so that its clients notice.
const DEAD: Duration = Duration::from_millis(500);

/// Time limit for the system to exit after SIGTERM.
const END_LIMIT: Duration = Duration::from_secs(30);

/// Time limit for a probe to be delivered.
const PROBE_LIMIT: Duration = Duration::from_secs(10);

/// A running test.
pub struct TestBed {
    wiring: Wiring,
    system: Process,
    ready: Ready,
    peers: Vec<Peer>,
    backends: Vec<(Protocol, Backend)>,
    check: Check,
    oracle: Arc<Oracle>,
    /// The senders' counters for each signal.
    gauges: [Arc<Gauge>; 3],
    stop: watch::Sender<bool>,
    loads: JoinSet<Result<(), Error>>,
    done: Done,
    outage: Outage,
    /// Removed on drop, which must happen after the system has exited.
    directory: TempDir,
}

/// An additional node, if the system under test is a cluster.
struct Peer {
    wiring: Wiring,
    command: Command,
    ready: Ready,
    /// `None` until it is started.
    process: Option<Process>,
}

/// Tracks how long at least one backend is unhealthy.
#[derive(Default)]
struct Outage {
    faulty: Vec<Protocol>,
    since: Option<Instant>,
    before: Duration,
}

impl TestBed {
    /// Starts a backend for each destination, verifying requests as `check` specifies. Then starts
    /// the command that `prepare` returns and waits until it is ready.
    pub async fn set(
        run: u32,
        destinations: &[Protocol],
        check: Check,
        prepare: impl FnOnce(&Wiring) -> Result<(Command, Ready), Error>,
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
        destinations: &[Protocol],
        check: Check,
        prepare: impl FnOnce(&Wiring) -> Result<(Command, Ready), Error>,
    ) -> Result<Self, Error> {
        Self::begin_at(Wiring::new, run, destinations, check, prepare).await
    }

    /// Like `begin`, with the addresses that `place` returns for a storage path.
    pub(crate) async fn begin_at(
        place: impl FnOnce(PathBuf) -> Result<Wiring, Error>,
        run: u32,
        destinations: &[Protocol],
        check: Check,
        prepare: impl FnOnce(&Wiring) -> Result<(Command, Ready), Error>,
    ) -> Result<Self, Error> {
        let directory = tempfile::Builder::new()
            .prefix("loadtest-")
            .tempdir()
            .context(|| "create a temporary directory".into())?;
        let wiring = place(directory.path().join("data"))?;
        let names: Vec<_> = destinations
            .iter()
            .map(|protocol| protocol.as_str())
            .collect();
        let oracle = Oracle::new(run, &names);
        let mut backends = Vec::new();
        for protocol in destinations {
            backends.push((
                *protocol,
                start_backend(&oracle, *protocol, check, &wiring).await?,
            ));
        }
        let (command, ready) = prepare(&wiring)?;
        let system = Process::start(command)?;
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
            done: Done::default(),
            outage: Outage::default(),
            directory,
        })
    }

    /// Adds a node. Clients send to all nodes that are running when the load starts. If `start` is
    /// false, [`Act::Join`] starts the node later.
    pub async fn add_peer(
        &mut self,
        wiring: Wiring,
        (command, ready): (Command, Ready),
        start: bool,
    ) -> Result<(), Error> {
        let mut peer = Peer {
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
        let started = try_join_all(self.peers.iter_mut().map(Peer::start)).await;
        if started.is_err() {
            self.keep_directory();
        }
        started.map(drop)
    }

    /// Returns the addresses and storage path of the first node.
    pub fn wiring(&self) -> &Wiring {
        &self.wiring
    }

    /// Returns the oracle.
    pub fn oracle(&self) -> &Arc<Oracle> {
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
    pub fn start_load(&mut self, traffic: &Traffic) {
        for signal in &traffic.signals {
            let profile = Profile {
                seed: traffic.seed,
                continues_series: self.check == Check::Store,
                ..Profile::new(*signal, traffic.items)
            };
            let generator = Arc::new(Generator::new(profile));
            for (index, sender) in traffic.senders.iter().enumerate() {
                let nodes: Vec<&Wiring> = self.wirings().collect();
                let load = Load {
                    encoding: sender.encoding,
                    in_flight: traffic.in_flight,
                    pace: Some(traffic.rate / traffic.senders.len() as f64),
                    ..Load::new(target(nodes[index % nodes.len()], sender))
                };
                let (generator, oracle) = (Arc::clone(&generator), Arc::clone(&self.oracle));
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
        sender: &Sender,
        generator: Arc<Generator>,
        in_flight: usize,
    ) -> watch::Sender<bool> {
        let load = Load {
            encoding: sender.encoding,
            in_flight,
            ..Load::new(target(&self.wiring, sender))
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
    fn wirings(&self) -> impl Iterator<Item = &Wiring> {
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
    pub async fn perform(&mut self, act: &Act) -> Result<String, Error> {
        Ok(match act {
            Act::Kill => {
                self.system.kill().await?;
                self.done.kills += 1;
                sleep(DEAD).await;
                let took = self.start_again().await?;
                format!("killed (SIGKILL), and ready {took:.1?} after the restart")
            }
            Act::KillPeer => {
                let peer = self.peers.iter_mut().find(|peer| peer.process.is_some());
                let peer = peer.ok_or_else(|| Error::new("there is no other node to kill"))?;
                let took = peer.kill().await?;
                self.done.kills += 1;
                format!("another node was killed (SIGKILL), and is ready again after {took:.1?}")
            }
            Act::Join => {
                let peer = self.peers.iter_mut().find(|peer| peer.process.is_none());
                let peer = peer.ok_or_else(|| Error::new("there is no other node to start"))?;
                let took = peer.start().await?;
                self.done.joins += 1;
                format!("another node has joined, ready {took:.1?} after its start")
            }
            Act::Restart => {
                let status = self.system.terminate(END_LIMIT).await?;
                self.done.restarts += u64::from(status.success());
                let took = self.start_again().await?;
                format!("exited on SIGTERM ({status}), and ready {took:.1?} after the restart")
            }
            Act::Pause(time) => {
                self.system.pause().await?;
                sleep(*time).await;
                self.system.resume()?;
                self.done.pauses += 1;
                format!("was stopped (SIGSTOP) for {time:?}")
            }
            Act::Fault(protocol, fault) => {
                self.backend(*protocol)?.inject(fault.clone()).await?;
                self.outage.note(*protocol, *fault == Fault::Healthy);
                format!("the {protocol} backend {fault}")
            }
        })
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

    /// Returns the system's process, for faults that are not an [`Act`].
    pub fn system(&mut self) -> &mut Process {
        &mut self.system
    }

    /// Returns the addresses of the node with this index in [`TestBed::nodes`].
    pub(crate) fn wiring_of(&self, node: usize) -> &Wiring {
        self.wirings().nth(node).unwrap_or(&self.wiring)
    }

    /// Returns the process and readiness check of each started node.
    pub(crate) fn nodes(&mut self) -> Vec<(&mut Process, &Ready)> {
        let peers = self.peers.iter_mut();
        let peers = peers.filter_map(|peer| Some((peer.process.as_mut()?, &peer.ready)));
        std::iter::once((&mut self.system, &self.ready))
            .chain(peers)
            .collect()
    }

    /// The backend of a protocol.
    pub fn backend(&self, protocol: Protocol) -> Result<&Backend, Error> {
        let found = self.backends.iter().find(|(known, _)| *known == protocol);
        found
            .map(|(_, backend)| backend)
            .ok_or_else(|| Error::new(format!("there is no {protocol} backend")))
    }

    /// Returns the number of acknowledged items that have not arrived, summed over all backends.
    pub fn outstanding(&self) -> u64 {
        let owed = |protocol: &Protocol| self.oracle.outstanding(protocol.as_str());
        self.backends
            .iter()
            .map(|(protocol, _)| owed(protocol))
            .sum()
    }

    /// Returns the current verdict for each destination.
    pub fn verdicts(&self) -> Vec<Verdict> {
        self.oracle.verdicts()
    }

    /// Returns the senders' counters for one signal.
    pub fn gauge(&self, signal: Signal) -> &Gauge {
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
    pub async fn probe(&self, traffic: &Traffic) -> Result<bool, Error> {
        let Some(sender) = traffic.senders.first() else {
            return Ok(false);
        };
        for signal in &traffic.signals {
            if self.send_one(*signal, sender).await? != (Answer::Acked { rejected: 0 }) {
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
    pub async fn send_one(&self, signal: Signal, sender: &Sender) -> Result<Answer, Error> {
        let generator = Generator::new(Profile::new(signal, 1));
        let stream = self.oracle.open_stream(signal, sender.tenant.as_deref());
        let first = stream.claim(1);
        let body = generator.request(first, now());
        let request = Prepared::new(signal, Encoding::Identity, body)?;
        let sending = stream.sending();
        let answer = Client::new(target(&self.wiring, sender))
            .send(&request)
            .await;
        if answer == (Answer::Acked { rejected: 0 }) {
            stream.acknowledged(sending, first, 1);
        }
        Ok(answer)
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
    pub fn done(&self) -> Done {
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
    pub fn usage(&self) -> Usage {
        let mut sum = self.system.usage();
        for process in self.peers.iter().filter_map(|peer| peer.process.as_ref()) {
            sum = sum.and(&process.usage());
        }
        sum
    }
}

impl Peer {
    async fn start(&mut self) -> Result<Duration, Error> {
        let start = Instant::now();
        let mut process = Process::start(self.command.clone())?;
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

impl Outage {
    fn note(&mut self, protocol: Protocol, healthy: bool) {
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

fn target(wiring: &Wiring, sender: &Sender) -> Target {
    let address = match sender.protocol {
        Protocol::Grpc => wiring.grpc,
        Protocol::Http => wiring.http,
    };
    Target::new(sender.protocol, address.to_string()).as_tenant(sender.tenant.as_deref())
}

async fn start_backend(
    oracle: &Arc<Oracle>,
    protocol: Protocol,
    check: Check,
    wiring: &Wiring,
) -> Result<Backend, Error> {
    let address = match protocol {
        Protocol::Grpc => wiring.backend_grpc,
        Protocol::Http => wiring.backend_http,
    };
    let destination = oracle.destination(protocol.as_str());
    Backend::start(backend::Options {
        protocol,
        address,
        check,
        destination,
    })
    .await
}
