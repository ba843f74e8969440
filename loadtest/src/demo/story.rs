//! The steps of the demo, each of which waits for its effect.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    DemoOptions,
    backends::Backends,
    clients::Clients,
    console::Console,
    nodes::{Node, NodeState},
};
use crate::{
    ACKED_MIN, DeliveryVerdict, Error,
    action::{ActionCounts, ScenarioAction},
    cluster::ClusterLauncher,
    error::ErrorContext,
    ledger::LedgerSnapshot,
    load::now,
    oracle::OutcomeCounts,
    ports,
    report::{ReportRow, TestReport},
    scrape::targets::MockTargets,
};

const NODES: usize = 3;
const TARGETS: usize = 30;
const SERIES_PER_TARGET: usize = 20;

/// The earliest time of each fault and recovery, as a fraction of the load's duration.
const OUTAGE_AT: f64 = 0.15;
const KILL_AT: f64 = 0.35;
const RESTART_AT: f64 = 0.6;
const RECOVERY_AT: f64 = 0.85;

/// The delay between polls of the nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Time limit for a step. It only ends a demo that is stuck.
const STEP_LIMIT: Duration = Duration::from_secs(300);

/// The running demo.
pub(super) struct Story<'a> {
    options: &'a DemoOptions,
    pub(super) console: Console<'a>,
    clients: Clients,
    nodes: Vec<Node>,
    backends: Backends,
    targets: Arc<MockTargets>,
    targets_file: PathBuf,
    load_start: Instant,
    done: ActionCounts,
}

impl<'a> Story<'a> {
    /// Starts the stand-ins, the scrape targets and the nodes, with their files in `directory`.
    pub(super) async fn start(
        options: &'a DemoOptions,
        directory: &Path,
        console: Console<'a>,
    ) -> Result<Self, Error> {
        let mut story = Self {
            options,
            console,
            clients: Clients::default(),
            nodes: Vec::new(),
            backends: Backends::start(options.seed as u32).await?,
            targets: MockTargets::start(ports::free(1)?[0], TARGETS, SERIES_PER_TARGET).await?,
            targets_file: directory.join("targets.json"),
            load_start: Instant::now(),
            done: ActionCounts::default(),
        };
        story.publish_targets(TARGETS)?;
        let mut launcher = ClusterLauncher::default();
        for number in 1..=NODES {
            story.nodes.push(Node::start(
                &mut launcher,
                &options.gateway,
                format!("node-{number}"),
                &story.targets_file,
                &story.backends,
            )?);
        }
        Ok(story)
    }

    /// Runs all steps, and prints and returns the report.
    pub(super) async fn play(&mut self) -> Result<TestReport, Error> {
        self.console.print(
            "Three Corten nodes deliver to stand-ins for Mimir, Loki, Tempo and Pyroscope.\n",
        )?;
        self.console.detail(&self.format_addresses())?;
        self.form_cluster().await?;
        self.start_load().await?;
        self.stop_loki().await?;
        let killed = self.kill_node().await?;
        self.restart_node(killed).await?;
        let alive = self.recover_loki().await?;
        self.drain().await?;

        let mut report = TestReport {
            alive,
            ..self.build_report()
        };
        if !self.options.keep {
            let nodes = self.nodes.iter_mut();
            let ended = try_join_all(nodes.map(|node| node.process.terminate(STEP_LIMIT))).await?;
            let worst = ended.iter().min_by_key(|status| status.success());
            report.ended = worst.map(|status| (status.success(), status.to_string()));
        }
        self.console.report(&self.backends.all, &report)?;
        Ok(report)
    }

    /// Resumes the scrapes, and prints where to inspect the nodes.
    pub(super) fn keep_running(&mut self) -> Result<(), Error> {
        self.publish_targets(TARGETS)?;
        let addresses = self.format_addresses();
        self.console
            .print(&format!("\n{addresses}\nRunning until you press Ctrl-C."))
    }

    async fn form_cluster(&mut self) -> Result<(), Error> {
        self.wait("the nodes to find each other", Self::members_agree)
            .await?;
        self.console
            .step("gossip", "node-1, node-2 and node-3 found each other")?;
        let shares = self.wait_for_targets().await?;
        self.console
            .step("ring", &format!("{TARGETS} scrape targets: {shares}"))
    }

    async fn start_load(&mut self) -> Result<(), Error> {
        self.clients
            .start(self.options, &self.nodes, &self.backends);
        self.load_start = Instant::now();
        self.console.step(
            "clients",
            "send metrics, logs, traces and profiles to every node",
        )?;
        self.wait("data at every backend", |story| {
            story.outcomes().iter().all(|counts| counts.delivered > 0)
                && story.all_nodes(|state| state.forwarded > 0)
        })
        .await?;
        let forwarded = self.sum(|state| state.forwarded);
        self.console.step(
            "ring",
            &format!("OTLP streams: {forwarded} items forwarded to their owners so far"),
        )
    }

    async fn stop_loki(&mut self) -> Result<(), Error> {
        self.run_until(OUTAGE_AT).await?;
        self.backends.loki.refuse(true);
        self.console
            .step("outage", "Loki stops; the other backends keep receiving")?;
        self.run_until(KILL_AT).await?;
        self.wait("a backlog for Loki", |story| {
            story.all_nodes(|_| true) && story.sum(NodeState::queued_lines) > 0
        })
        .await?;
        let queued = self.sum(NodeState::queued_lines);
        self.console.step(
            "WAL",
            &format!("grows: {queued} log lines are queued on disk for Loki"),
        )
    }

    /// Kills a node that has both targets and a backlog, and returns its index.
    async fn kill_node(&mut self) -> Result<usize, Error> {
        let choose = |story: &Self| {
            let states = story.nodes.iter().enumerate();
            let states = states.filter_map(|(index, node)| Some((index, node.state.as_ref()?)));
            states
                .map(|(index, state)| (state.targets, state.queued_lines(), index))
                .filter(|(targets, queued, _)| *targets > 0 && *queued > 0)
                .max()
        };
        let (targets, queued, index) = self
            .wait_for("a node with targets and a backlog", choose)
            .await?;
        let node = &mut self.nodes[index];
        node.process.kill().await?;
        node.is_running = false;
        self.done.kills += 1;
        let name = node.name.clone();
        self.console.step(
            "crash",
            &format!("{name} is killed (SIGKILL) with {queued} lines in its WAL"),
        )?;

        self.wait("the other nodes to detect the crash", Self::members_agree)
            .await?;
        self.console
            .step("gossip", &format!("the others take {name} off the ring"))?;
        let shares = self.wait_for_targets().await?;
        self.console
            .step("ring", &format!("its {targets} targets moved: {shares}"))?;
        Ok(index)
    }

    async fn restart_node(&mut self, index: usize) -> Result<(), Error> {
        self.run_until(RESTART_AT).await?;
        let node = &mut self.nodes[index];
        node.process.restart()?;
        node.is_running = true;
        let name = node.name.clone();
        let queued = self
            .wait_for("the killed node to restart", |story| {
                Some(story.nodes[index].state.as_ref()?.queued_lines())
            })
            .await?;
        self.console.step(
            "restart",
            &format!("{name} is back, with {queued} lines in its WAL"),
        )?;
        self.wait("the killed node to rejoin", |story| {
            let state = story.nodes[index].state.as_ref();
            state.is_some_and(|state| state.targets > 0)
        })
        .await?;
        let shares = self.wait_for_targets().await?;
        self.console
            .step("ring", &format!("targets moved back: {shares}"))
    }

    /// Ends the outage and then the load. Returns whether every backend received new items after
    /// the faults.
    async fn recover_loki(&mut self) -> Result<bool, Error> {
        self.run_until(RECOVERY_AT).await?;
        self.wait("the nodes to respond", |story| story.all_nodes(|_| true))
            .await?;
        let queued = self.sum(NodeState::queued_lines);
        self.backends.loki.refuse(false);
        self.console.step(
            "recovery",
            &format!("Loki is back, and {queued} lines are queued for it"),
        )?;

        let before = self.outcomes();
        let has_new_items = |story: &Self, count: fn(&OutcomeCounts) -> u64| {
            let mut pairs = before.iter().zip(story.outcomes());
            pairs.all(|(before, now)| count(&now) > before.issued.max(ACKED_MIN))
        };
        self.run_until(1.0).await?;
        self.wait("new items to be acknowledged", |story| {
            has_new_items(story, |counts| counts.acked)
        })
        .await?;
        self.clients.stop();
        self.wait("the clients to stop", |story| story.clients.have_stopped())
            .await?;

        // The report lists the items that do not arrive in time.
        self.poll_until(Instant::now() + STEP_LIMIT, |story| {
            let mut outcomes = story.outcomes().into_iter();
            outcomes.all(|counts| counts.missing == 0).then_some(())
        })
        .await?;
        Ok(has_new_items(self, |counts| counts.delivered))
    }

    /// Removes the targets, and waits until the queues are empty and the ledgers balance.
    async fn drain(&mut self) -> Result<(), Error> {
        self.publish_targets(0)?;
        let is_drained = |story: &Self| {
            story.all_nodes(|state| {
                let mut all = story.backends.all.iter();
                state.targets == 0
                    && state.ledger.imbalances().is_empty()
                    && all.all(|to| state.ledger.of_component(to.exporter).queued == 0)
            })
        };
        let deadline = Instant::now() + STEP_LIMIT;
        let drained = self
            .poll_until(deadline, |story| is_drained(story).then_some(()))
            .await?;
        let text = match drained {
            Some(()) => "drained: the load has ended, and every queue is empty",
            None => "did not drain",
        };
        self.console.step("WAL", text)
    }

    fn build_report(&self) -> TestReport {
        let mut ledger = LedgerSnapshot::default();
        for state in self.states() {
            ledger.add(&state.ledger);
        }
        let verdicts = self.backends.verdicts();
        let rows = self.backends.all.iter().zip(&verdicts);
        let rows = rows.map(|(stand_in, verdict)| {
            let counters = self.clients.counters(stand_in.kind);
            ReportRow {
                signal: stand_in.kind,
                destination: stand_in.name.into(),
                sent: counters.sent(),
                refusal: counters.refusal().map(String::from),
                outcomes: verdict.total(),
                account: Some(ledger.of_component(stand_in.exporter)),
            }
        });
        TestReport {
            rows: rows.collect(),
            verdicts,
            imbalances: ledger.imbalances(),
            planned: vec![ScenarioAction::Kill],
            done: self.done,
            ..TestReport::default()
        }
    }

    /// Waits until the running nodes share all targets and Mimir has a new sample of each. Returns
    /// the number of targets of each node, formatted.
    async fn wait_for_targets(&mut self) -> Result<String, Error> {
        let since = (now() / 1_000_000) as i64;
        self.wait("a scrape of every target", |story| {
            story.members_agree()
                && story.sum(|state| state.targets as u64) == TARGETS as u64
                && story.backends.targets_scraped_since(since) == TARGETS
        })
        .await?;
        let shares = self.nodes.iter().filter_map(|node| {
            let targets = node.state.as_ref()?.targets;
            Some(format!("{} has {targets}", node.name))
        });
        Ok(shares.collect::<Vec<_>>().join(", "))
    }

    /// Writes the first `count` targets to the file that the nodes watch.
    fn publish_targets(&self, count: usize) -> Result<(), Error> {
        let address = self.targets.address().to_string();
        let groups = self.targets.paths().take(count).map(|(path, instance)| {
            json!({
                "targets": [address],
                "labels": {"__metrics_path__": path, "instance": instance},
            })
        });
        let draft = self.targets_file.with_extension("new");
        std::fs::write(&draft, groups.collect::<Value>().to_string())
            .and_then(|()| std::fs::rename(&draft, &self.targets_file))
            .context(|| format!("write {}", self.targets_file.display()))
    }

    /// Lets the load run until this fraction of its duration has passed.
    async fn run_until(&mut self, fraction: f64) -> Result<(), Error> {
        let end = self.load_start + self.options.duration.mul_f64(fraction);
        self.poll_until(end, |_| None::<()>).await.map(drop)
    }

    async fn wait(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) -> Result<(), Error> {
        self.wait_for(what, |story| is_done(story).then_some(()))
            .await
    }

    async fn wait_for<T>(
        &mut self,
        what: &str,
        check: impl Fn(&Self) -> Option<T>,
    ) -> Result<T, Error> {
        let found = self.poll_until(Instant::now() + STEP_LIMIT, check).await?;
        found
            .ok_or_else(|| Error::new(format!("timed out after {STEP_LIMIT:?} waiting for {what}")))
    }

    /// Polls the nodes and updates the progress line until `check` returns a value or the deadline
    /// has passed.
    async fn poll_until<T>(
        &mut self,
        deadline: Instant,
        check: impl Fn(&Self) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        loop {
            self.clients.check()?;
            try_join_all(self.nodes.iter_mut().map(Node::poll)).await?;
            let outcomes = self.outcomes();
            let total = |count: fn(&OutcomeCounts) -> u64| outcomes.iter().map(count).sum::<u64>();
            self.console.progress(&format!(
                "{} acknowledged, {} delivered, {} queued",
                total(|counts| counts.acked),
                total(|counts| counts.delivered),
                total(|counts| counts.missing)
            ))?;
            let found = check(self);
            if found.is_some() || Instant::now() >= deadline {
                return Ok(found);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether each running node sees as many members as there are running nodes.
    fn members_agree(&self) -> bool {
        let running = self.nodes.iter().filter(|node| node.is_running).count();
        self.all_nodes(|state| state.members == running)
    }

    /// Whether each running node responded to the last poll with a state that meets `condition`.
    fn all_nodes(&self, condition: impl Fn(&NodeState) -> bool) -> bool {
        let mut running = self.nodes.iter().filter(|node| node.is_running);
        running.all(|node| node.state.as_ref().is_some_and(&condition))
    }

    fn sum(&self, count: impl Fn(&NodeState) -> u64) -> u64 {
        self.states().map(count).sum()
    }

    fn states(&self) -> impl Iterator<Item = &NodeState> {
        self.nodes.iter().filter_map(|node| node.state.as_ref())
    }

    fn outcomes(&self) -> Vec<OutcomeCounts> {
        let verdicts = self.backends.verdicts();
        verdicts.iter().map(DeliveryVerdict::total).collect()
    }

    fn format_addresses(&self) -> String {
        let nodes = self.nodes.iter().map(|node| {
            let addresses = &node.addresses;
            format!(
                "{:<10} UI http://{}/, OTLP/gRPC {}, OTLP/HTTP {}\n",
                node.name, addresses.admin, addresses.grpc, addresses.http
            )
        });
        let stand_ins = self.backends.all.iter();
        let stand_ins = stand_ins.map(|to| format!("{:<10} stand-in at {}\n", to.name, to.address));
        let directory = self.targets_file.with_file_name("");
        let files = format!("{:<10} {}\n", "files", directory.display());
        nodes.chain(stand_ins).chain([files]).collect()
    }
}
