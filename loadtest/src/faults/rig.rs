//! The gateway on its stage, for faults: traffic of all signals from two tenants over both
//! protocols, to two backends, and a bound on duplicates.

use std::{collections::VecDeque, io::Write, path::PathBuf, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{Options, Outcome, disk::Disk};
use crate::{
    Check, Encoding, Error, Signal,
    backend::Fault,
    client::Protocol,
    demo::{
        self,
        config::{self, GRPC_EXPORTER, HTTP_EXPORTER},
    },
    error::Context,
    generate::Profile,
    process::{Command, Ready},
    report::Report,
    scenario::Scenario,
    stage::Stage,
    sut::Wiring,
    traffic::{Sender, Traffic},
};

/// Items in a request.
const ITEMS: usize = 50;

/// Requests that each lane of an application has in flight.
const IN_FLIGHT: usize = 2;

/// Items in a request of a burst: what a collector merges.
const BURST_ITEMS: usize = 512;

/// The backends, in the order in which everything here lists them.
pub(super) const DESTINATIONS: [Protocol; 2] = [Protocol::Grpc, Protocol::Http];

/// How long a start may take, with whatever the fault has left behind.
pub(super) const READY_LIMIT: Duration = Duration::from_secs(60);

/// How long what was acknowledged may take to arrive in the end, on a machine that is busy with other
/// things.
const DRAIN: Duration = Duration::from_secs(600);

/// How long the load may take to go on: applications that were put off wait for as long as they were
/// told to, and then for turns of up to two seconds.
const TAKE_LIMIT: Duration = Duration::from_secs(60);

/// How often the backends' counts are looked at.
const LOOK: Duration = Duration::from_millis(20);

/// What a backend took this long before a crash may come again: the gateway's note of it is written
/// within 10 ms, and then the note has to be synced, on a disk and a machine that may be busy.
const UNNOTED: Duration = Duration::from_secs(1);

/// The gateway and all around it.
pub(super) struct Rig {
    /// Dropped before the disk, which its process uses.
    pub(super) stage: Stage,
    pub(super) scenario: Scenario,
    disk: Option<Disk>,
    storage: PathBuf,
    config: PathBuf,
    variant: u32,
    /// Ends the burst that is under way.
    burst: Vec<watch::Sender<bool>>,
    /// What the backends had taken, lately.
    looks: VecDeque<(Instant, [u64; 2])>,
    /// Duplicates that crashes may have caused at each backend.
    allowed: [u64; 2],
}

/// What a rig is made of, beyond the options.
#[derive(Default)]
pub(super) struct Parts {
    /// The disk for the gateway's storage; none is a directory.
    pub(super) disk: Option<Disk>,
    /// More arguments for the gateway.
    pub(super) arguments: Vec<String>,
    /// Requests in flight of each application and signal, if not the default.
    pub(super) in_flight: Option<usize>,
}

impl Rig {
    /// Starts the gateway, and does not wait for it.
    pub(super) async fn begin(options: &Options, parts: Parts) -> Result<Self, Error> {
        let (mut config, mut storage) = (PathBuf::new(), PathBuf::new());
        let prepare = |wiring: &Wiring| {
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
            let command = Command {
                program: options.gateway.clone(),
                arguments,
                environment: Vec::new(),
                log: directory.join("gateway.log"),
            };
            let address = wiring.admin.to_string();
            let path = "/-/ready".into();
            Ok((command, Ready::Http { address, path }))
        };
        let run = options.seed as u32;
        let stage = Stage::begin(run, &DESTINATIONS, Check::Verify, prepare).await?;
        let in_flight = parts.in_flight.unwrap_or(IN_FLIGHT);
        Ok(Self {
            stage,
            scenario: scenario(options, in_flight),
            disk: parts.disk,
            storage,
            config,
            variant: 0,
            burst: Vec::new(),
            looks: VecDeque::new(),
            allowed: [0; 2],
        })
    }

    /// Starts the gateway, waits until it is ready and lets the applications send.
    pub(super) async fn set(options: &Options, parts: Parts) -> Result<Self, Error> {
        let mut rig = Self::begin(options, parts).await?;
        rig.stage.wait_ready(READY_LIMIT).await?;
        rig.start_load();
        Ok(rig)
    }

    pub(super) fn start_load(&mut self) {
        // A crash may come before anybody waits for anything.
        self.look();
        self.stage.start_load(&self.scenario.traffic);
    }

    /// Has an application of each of so many tenants send logs as fast as they are taken, with so many requests in flight.
    pub(super) fn burst(&mut self, tenants: usize, in_flight: usize) {
        let others = (1..).map(|number| format!("red-{number}"));
        for tenant in std::iter::once("red".to_owned())
            .chain(others)
            .take(tenants)
        {
            let sender = Sender {
                protocol: Protocol::Grpc,
                tenant: Some(tenant),
                encoding: Encoding::Identity,
            };
            let profile = Profile {
                seed: self.scenario.traffic.seed,
                ..Profile::new(Signal::Logs, BURST_ITEMS)
            };
            self.burst
                .push(self.stage.start_burst(&sender, profile, in_flight));
        }
    }

    /// Ends that, if there is one; what it has sent is still to be answered.
    pub(super) fn end_burst(&mut self) -> bool {
        let ended = self.burst.drain(..).filter(|stop| !stop.send_replace(true));
        ended.count() > 0
    }

    /// The disk that the storage is on; an error if there is none.
    pub(super) fn disk(&self) -> Result<&Disk, Error> {
        let disk = self.disk.as_ref();
        disk.ok_or_else(|| Error::new("the gateway stores on no disk of its own"))
    }

    /// The gateway's storage path.
    pub(super) fn storage(&self) -> &PathBuf {
        &self.storage
    }

    /// Lets time pass; an error if the gateway ends meanwhile.
    pub(super) async fn wait(&mut self, time: Duration) -> Result<(), Error> {
        let end = Instant::now() + time;
        loop {
            self.look();
            self.stage.check_alive()?;
            let now = Instant::now();
            if now >= end {
                return Ok(());
            }
            sleep(LOOK.min(end - now)).await;
        }
    }

    /// Waits until something is so; whether it was within the limit.
    pub(super) async fn wait_until(
        &mut self,
        limit: Duration,
        is_so: impl Fn(&Stage) -> bool,
    ) -> Result<bool, Error> {
        let end = Instant::now() + limit;
        while !is_so(&self.stage) {
            if Instant::now() >= end {
                return Ok(false);
            }
            self.wait(LOOK).await?;
        }
        Ok(true)
    }

    /// Waits until so many more items were acknowledged to the load; an error if that takes too long.
    pub(super) async fn take(&mut self, items: u64) -> Result<(), Error> {
        let goal = self.acked() + items;
        let taken = move |stage: &Stage| stage.sent().acked >= goal;
        match self.wait_until(TAKE_LIMIT, taken).await? {
            true => Ok(()),
            false => Err(Error::new(format!(
                "no {items} items are taken in {TAKE_LIMIT:?}"
            ))),
        }
    }

    /// Notes what the backends have taken so far.
    fn look(&mut self) {
        let now = Instant::now();
        let taken = DESTINATIONS.map(|one| {
            let backend = self.stage.backend(one);
            backend.map_or(0, |backend| backend.counts().items)
        });
        self.looks.push_back((now, taken));
        while self.looks.get(1).is_some_and(|(at, _)| *at + UNNOTED < now) {
            self.looks.pop_front();
        }
    }

    /// The gateway has crashed, or a backend's connections have: what was in flight may come twice.
    /// That is what applications had sent and not been answered, and what backends have taken and
    /// the gateway has not noted yet.
    pub(super) fn crashed(&mut self) {
        self.look();
        let sent = self.stage.sent();
        let settled = sent.acked + sent.rejected + sent.refused + sent.abandoned;
        let sending = sent.items - settled;
        let (Some((_, before)), Some((_, now))) = (self.looks.front(), self.looks.back()) else {
            return;
        };
        for index in 0..self.allowed.len() {
            self.allowed[index] += sending + now[index] - before[index];
        }
    }

    /// Changes the configuration and has it loaded.
    pub(super) fn reload(&mut self) -> Result<(), Error> {
        self.variant = 1 - self.variant;
        write_config(&self.config, self.stage.wiring(), self.variant)?;
        self.stage.system().hang_up()
    }

    /// Changes what the backend of a protocol does.
    pub(super) async fn inject(&mut self, protocol: Protocol, fault: Fault) -> Result<(), Error> {
        self.stage.backend(protocol)?.inject(fault).await
    }

    /// Items acknowledged so far.
    pub(super) fn acked(&self) -> u64 {
        self.stage.sent().acked
    }

    /// Ends the load, lets everything arrive, and puts the count into the outcome.
    pub(super) async fn finish(
        mut self,
        outcome: &mut Outcome,
        progress: &mut (dyn Write + Send),
    ) -> Result<Report, Error> {
        for protocol in DESTINATIONS {
            self.inject(protocol, Fault::Healthy).await?;
        }
        let report = match self.scenario.finish(&mut self.stage, progress).await {
            Ok(report) => report,
            Err(error) => return Err(self.keep(error)),
        };
        outcome.absorb(&report);
        for (index, verdict) in report.verdicts.iter().enumerate() {
            let duplicates = verdict.total().duplicates;
            outcome.duplicated(&verdict.destination, duplicates, self.allowed[index]);
        }
        if !outcome.failures.is_empty() {
            let directory = self.stage.keep_directory();
            outcome.figure(format!("its files are in {}", directory.display()));
        }
        Ok(report)
    }

    /// Keeps the gateway's files, and says where.
    pub(super) fn keep(&mut self, error: Error) -> Error {
        let directory = self.stage.keep_directory();
        Error::new(format!("{error} (files are in {})", directory.display()))
    }
}

fn write_config(path: &PathBuf, wiring: &Wiring, variant: u32) -> Result<(), Error> {
    std::fs::write(path, config::text(wiring, variant))
        .context(|| format!("write {}", path.display()))
}

/// The traffic of every scenario, and how it ends.
pub(super) fn scenario(options: &Options, in_flight: usize) -> Scenario {
    let senders = demo::SENDERS.map(|(protocol, tenant, encoding)| Sender {
        protocol,
        tenant: Some(tenant.into()),
        encoding,
    });
    Scenario {
        traffic: Traffic {
            signals: Signal::ALL.into(),
            senders: senders.into(),
            items: ITEMS,
            rate: options.rate,
            in_flight,
            seed: options.seed,
        },
        duration: Duration::ZERO,
        script: Vec::new(),
        drain: DRAIN,
        ledger: vec![
            (Protocol::Grpc, GRPC_EXPORTER.into()),
            (Protocol::Http, HTTP_EXPORTER.into()),
        ],
        keep: false,
    }
}
