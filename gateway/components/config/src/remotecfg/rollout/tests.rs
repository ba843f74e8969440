//! Rollouts on a simulated edge, with a simulated clock.

mod components;
mod noise;

use std::sync::Arc;

use engine::{
    batch::Signal,
    services::{NodeProblem, ProblemKind, ProblemSeverity, QueueGuard},
};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::{
    RevisionVerdict::{Failed, Inconclusive, Loaded, Pending, Verified},
    *,
};
use crate::remotecfg::snapshot::PipelineEnd;

const PERIOD: Duration = Duration::from_secs(300);
const EXPORTER: &str = "remotecfg/loki.write.default";
const SECOND_EXPORTER: &str = "remotecfg/loki.write.second";

/// The items that arrive in each second, and how many of them the backend rejects.
type Traffic = Box<dyn FnMut() -> (u64, u64) + Send>;

/// An edge whose configuration is a few words that name its faults. Those of a source apply to the
/// first one.
struct EdgeModel {
    totals: DeliverySnapshot,
    sources: Vec<Traffic>,
    /// The problems of the host, with the index of their source.
    faults: Vec<(usize, ProblemKind)>,
    last_refusal: Option<Instant>,
    is_backend_down: bool,
    /// The configuration that fails to load.
    unloadable: &'static str,
    loads: Vec<String>,
    /// The configuration that ran at each replay of dead letters.
    replays: Vec<String>,
    cache: (Option<Revision>, TrialRecord),
}

impl EdgeModel {
    fn has(&self, word: &str) -> bool {
        self.loads
            .last()
            .is_some_and(|text| text.split_whitespace().any(|own| own == word))
    }

    fn source_id(&self, index: usize) -> String {
        let module = if self.has("moved") { "logs.all/" } else { "" };
        format!("remotecfg/{module}loki.source.file.s{index}")
    }

    fn advance(&mut self) {
        let seconds = self.totals.time.elapsed().as_secs();
        self.totals.time += Duration::from_secs(seconds);
        self.totals.ends.clear();
        for index in 0..self.sources.len() {
            let (mut items, mut rejected) = (0, 0);
            for _ in 0..seconds {
                let next = self.sources[index]();
                items += next.0;
                rejected += next.1;
            }
            let accepted = self.receive(index, items);
            self.export(index, accepted, rejected.min(accepted));
        }
        self.totals.components = self.totals.ends.keys().cloned().collect();
    }

    fn receive(&mut self, index: usize, items: u64) -> u64 {
        let id = self.source_id(index);
        let accepted = match index {
            0 if self.has("removed") => return 0,
            0 if self.has("port") || self.has("path") => 0,
            0 if self.has("fewer") => items / 4,
            0 if self.has("output") && items > 0 => {
                *self.totals.refused.entry(id.clone()).or_default() += items;
                self.last_refusal = Some(Instant::now());
                0
            }
            _ => items,
        };
        self.totals.ends.insert(id.clone(), PipelineEnd::Source);
        *self.totals.received.entry((id, Signal::Logs)).or_default() += accepted;
        accepted
    }

    fn export(&mut self, index: usize, items: u64, rejected: u64) {
        let (queued, lost) = match index {
            _ if self.loads.is_empty() || self.has("filter") => (0, 0),
            0 if self.has("unrouted") => (0, 0),
            _ if self.has("sampler") => (items / 4, 0),
            _ if self.has("verbose") => (items * 4, 0),
            _ if self.has("lossy") => (items - items / 10, items / 10),
            _ => (items - rejected, rejected),
        };
        let exporters: &[&str] = match index {
            0 if self.has("renamed") => &["remotecfg/loki.write.renamed"],
            0 if self.has("split") => &[SECOND_EXPORTER],
            _ if self.has("mirrored") => &[EXPORTER, SECOND_EXPORTER],
            _ => &[EXPORTER],
        };
        let delivers = !self.is_backend_down && !self.has("endpoint");
        self.totals.lost[Signal::Logs as usize] += lost;
        for &name in exporters {
            self.totals
                .ends
                .insert(name.into(), PipelineEnd::Destination);
            let queue = self
                .totals
                .queues
                .entry((name.into(), Signal::Logs))
                .or_default();
            queue.queued += queued;
            if delivers {
                queue.delivered += std::mem::take(&mut queue.queued);
            }
        }
    }

    fn problems(&self) -> Vec<NodeProblem> {
        // As in a short trial, a refusal stays listed throughout the control period.
        let has_refused = self
            .last_refusal
            .is_some_and(|time| time.elapsed() < PERIOD * 5);
        let own = [
            (self.has("unhealthy"), ProblemKind::ComponentFailed),
            (self.has("path"), ProblemKind::NoMatch),
            (self.has("target"), ProblemKind::TargetDown),
            (has_refused, ProblemKind::Refusing),
        ];
        own.into_iter()
            .filter_map(|(is_listed, kind)| is_listed.then_some((0, kind)))
            .chain(self.faults.iter().copied())
            .map(|(index, kind)| {
                NodeProblem::new(kind, ProblemSeverity::Warning, &format!("{kind:?}"))
                    .with_component(&self.source_id(index))
            })
            .collect()
    }
}

impl RolloutHost for Arc<Mutex<EdgeModel>> {
    async fn load(&self, revision: &Revision, _: RemoteLoad) -> Result<(), String> {
        if revision.text.starts_with(self.lock().unloadable) {
            return Err("expected a block".into());
        }
        let mut model = self.lock();
        model.advance();
        model.loads.push(revision.text.to_string());
        Ok(())
    }

    async fn snapshot(&self) -> DeliverySnapshot {
        let mut model = self.lock();
        model.advance();
        model.totals.clone().with_problems(model.problems())
    }

    async fn hold_target(&self, backlog: &BacklogMove) -> Vec<QueueGuard> {
        panic!("no exporter was renamed: {backlog:?}");
    }

    async fn move_backlog(&self, backlog: &BacklogMove) {
        panic!("no exporter was renamed: {backlog:?}");
    }

    async fn replay_dead_letters(&self, _: SystemTime) {
        let mut model = self.lock();
        let running = model.loads.last().unwrap().clone();
        model.replays.push(running);
    }

    async fn read_cache(&self) -> (Option<Revision>, TrialRecord) {
        self.lock().cache.clone()
    }

    async fn save_config(&self, revision: &Revision) {
        self.lock().cache.0 = Some(revision.clone());
    }

    async fn save_record(&self, record: &TrialRecord) {
        self.lock().cache.1 = record.clone();
    }
}

struct SimulatedEdge {
    model: Arc<Mutex<EdgeModel>>,
    offers: watch::Sender<Option<Revision>>,
    status: watch::Receiver<RolloutStatus>,
    _task: AbortOnDropHandle<()>,
}

impl SimulatedEdge {
    async fn steady() -> Self {
        Self::start(|| (20, 0)).await
    }

    async fn start(traffic: impl FnMut() -> (u64, u64) + Send + 'static) -> Self {
        Self::with_sources("good", vec![Box::new(traffic)]).await
    }

    /// Starts an edge, and runs its first configuration until it has a baseline.
    async fn with_sources(config: &str, sources: Vec<Traffic>) -> Self {
        let mut totals = DeliverySnapshot::new(&[], &[], &[]);
        totals.destinations.insert(EXPORTER.into());
        let mut edge = Self::run(Arc::new(Mutex::new(EdgeModel {
            totals,
            sources,
            faults: Vec::new(),
            last_refusal: None,
            is_backend_down: false,
            unloadable: "syntax",
            loads: Vec::new(),
            replays: Vec::new(),
            cache: Default::default(),
        })));
        assert_eq!(edge.apply(config).await, Loaded);
        sleep(PERIOD * 3).await;
        edge
    }

    fn run(model: Arc<Mutex<EdgeModel>>) -> Self {
        let (offers, offer_receiver) = watch::channel(None);
        let (status_sender, status) = watch::channel(RolloutStatus::default());
        let verify = Some(support::testing::decode("").unwrap());
        let rollout = Rollout::new(
            model.clone(),
            verify,
            PERIOD / 5,
            offer_receiver,
            status_sender,
        );
        Self {
            model,
            offers,
            status,
            _task: AbortOnDropHandle::new(tokio::spawn(rollout.run())),
        }
    }

    fn restart(self) -> Self {
        self.model.lock().loads.clear();
        Self::run(self.model)
    }

    fn offer(&self, text: &str) {
        self.offers.send_replace(Some(Revision::new(text)));
    }

    async fn apply(&mut self, text: &str) -> RevisionVerdict {
        self.offer(text);
        self.final_verdict().await
    }

    async fn final_verdict(&mut self) -> RevisionVerdict {
        let hash = self.offers.borrow().clone().unwrap().hash;
        let decided = self.status.wait_for(|status| {
            status.offered == hash && !matches!(status.verdict, Pending | Inconclusive)
        });
        timeout(PERIOD * 100, decided)
            .await
            .unwrap()
            .unwrap()
            .verdict
    }

    fn reason(&self) -> String {
        self.status.borrow().reason.clone()
    }

    fn loads(&self) -> Vec<String> {
        self.model.lock().loads.clone()
    }

    fn cached(&self) -> String {
        self.model.lock().cache.0.as_ref().unwrap().text.to_string()
    }
}

#[tokio::test(start_paused = true)]
async fn bad_revisions_are_reverted_within_a_period_and_stay_rejected() {
    for (fault, trials, expected) in [
        ("syntax", 0, "expected a block"),
        ("unhealthy", 1, "s0: ComponentFailed"),
        ("filter", 1, "logs arrive at 0%"),
        ("lossy", 1, "dropped or rejected"),
        ("sampler", 2, "logs arrive at 25%"),
        ("endpoint", 2, "queues logs without delivering"),
    ] {
        let mut edge = SimulatedEdge::steady().await;
        edge.offer(fault);
        sleep(PERIOD + Duration::from_secs(1)).await;
        assert_eq!(edge.loads().last().unwrap(), "good", "{fault}");
        assert_eq!(edge.final_verdict().await, Failed, "{fault}");
        let reason = edge.status.borrow().reason.clone();
        assert!(reason.contains(expected), "{reason}");
        sleep(PERIOD * 20).await;
        assert_eq!(edge.loads().len(), 1 + 2 * trials, "{fault}");

        let mut edge = edge.restart();
        assert_eq!(edge.apply(fault).await, Failed);
        sleep(PERIOD * 3).await;
        assert_eq!(edge.loads(), ["good"]);
        assert_eq!(edge.apply("fixed").await, Verified);
        assert_eq!(edge.cached(), "fixed");
    }
}

#[tokio::test(start_paused = true)]
async fn good_revision_is_applied_whenever_an_outage_ends() {
    for tenths in (1..40).chain([200]) {
        let mut edge = SimulatedEdge::steady().await;
        edge.model.lock().is_backend_down = true;
        edge.offer("better");
        sleep(PERIOD * tenths / 10).await;
        if tenths == 39 {
            assert_eq!(edge.status.borrow().verdict, Inconclusive);
        }
        edge.model.lock().is_backend_down = false;
        assert_eq!(edge.final_verdict().await, Verified, "{tenths}");
    }
}

#[tokio::test(start_paused = true)]
async fn lasting_outage_does_not_hide_a_filter() {
    let mut edge = SimulatedEdge::steady().await;
    edge.model.lock().is_backend_down = true;
    sleep(PERIOD).await;
    assert_eq!(edge.apply("filter").await, Failed);
    assert!(edge.status.borrow().reason.contains("logs arrive at 0%"));
    assert_eq!(edge.loads(), ["good", "filter", "good", "filter", "good"]);
}

#[tokio::test(start_paused = true)]
async fn draining_backlog_does_not_hide_a_filter() {
    let mut edge = SimulatedEdge::steady().await;
    edge.model.lock().is_backend_down = true;
    sleep(PERIOD * 5).await;
    edge.offer("filter");
    sleep(PERIOD / 10).await;
    edge.model.lock().is_backend_down = false;
    assert_eq!(edge.final_verdict().await, Failed);
}

#[tokio::test(start_paused = true)]
async fn restart_during_a_trial_starts_from_the_good_configuration() {
    let edge = SimulatedEdge::steady().await;
    edge.offer("filter");
    sleep(PERIOD / 2).await;
    let mut edge = edge.restart();
    assert_eq!(edge.apply("filter").await, Failed);
    assert_eq!(edge.loads(), ["good", "filter", "good"]);

    assert_eq!(edge.apply("better").await, Verified);
    let mut edge = edge.restart();
    assert_eq!(edge.apply("better").await, Verified);
    assert_eq!(edge.loads(), ["better"]);
}

#[tokio::test(start_paused = true)]
async fn superseded_trial_never_becomes_the_fallback() {
    for (next, verdict) in [
        ("good", Loaded),
        ("", Loaded),
        ("syntax", Failed),
        ("filter\n", Failed),
    ] {
        let mut edge = SimulatedEdge::steady().await;
        edge.offer("filter");
        sleep(PERIOD / 2).await;
        assert_eq!(edge.apply(next).await, verdict, "{next:?}");
        assert_eq!(edge.loads().last().unwrap(), "good");
        assert_eq!(edge.cached(), "good");
    }
}

#[tokio::test(start_paused = true)]
async fn revision_that_cannot_be_reverted_never_passes() {
    let mut edge = SimulatedEdge::steady().await;
    edge.model.lock().unloadable = "good";
    edge.offer("filter");
    sleep(PERIOD * 30).await;
    assert_eq!(edge.cached(), "good");
    edge.model.lock().unloadable = "syntax";
    assert_eq!(edge.final_verdict().await, Failed);
}

#[tokio::test(start_paused = true)]
async fn declared_reduction_and_idle_signal_pass() {
    let mut edge = SimulatedEdge::steady().await;
    assert_eq!(
        edge.apply("sampler\n// corten:min_volume = 0.2").await,
        Verified
    );

    let mut idle = SimulatedEdge::start(|| (0, 0)).await;
    assert_eq!(idle.apply("filter").await, Verified);
    assert!(idle.status.borrow().reason.contains("too little traffic"));
}

#[tokio::test(start_paused = true)]
async fn dead_letters_are_replayed_once_after_a_revert() {
    for (wait, restarts) in [
        (PERIOD * 3, false),
        (PERIOD / 2, false),
        (PERIOD / 40, true),
    ] {
        let mut edge = SimulatedEdge::steady().await;
        edge.offer("lossy");
        sleep(wait).await;
        if restarts {
            edge = edge.restart();
        }
        assert_eq!(edge.apply("better").await, Verified);
        sleep(PERIOD).await;
        assert_eq!(edge.model.lock().replays, ["good"], "{wait:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn revision_fails_after_three_interrupted_trials() {
    for (restarts, verdict, running) in [(2, Verified, "next"), (3, Failed, "good")] {
        let mut edge = SimulatedEdge::steady().await;
        for _ in 0..restarts {
            edge.offer("next");
            let on_trial = edge.status.wait_for(|status| status.reason == "on trial");
            assert!(timeout(PERIOD * 3, on_trial).await.unwrap().is_ok());
            edge = edge.restart();
        }
        assert_eq!(edge.apply("next").await, verdict);
        sleep(PERIOD * 3).await;
        assert_eq!(edge.loads().last().unwrap(), running);
    }
}

#[tokio::test(start_paused = true)]
async fn rollback_loads_at_once_and_stays_during_an_outage() {
    let mut edge = SimulatedEdge::steady().await;
    assert_eq!(edge.apply("verbose").await, Verified);
    assert_eq!(edge.apply("verbose\n// amended").await, Verified);
    let mut edge = edge.restart();
    assert_eq!(edge.apply("unknown").await, Failed);

    edge.model.lock().is_backend_down = true;
    let start = Instant::now();
    assert_eq!(edge.apply("good").await, Loaded);
    assert_eq!(start.elapsed(), Duration::ZERO);
    sleep(PERIOD * 20).await;
    assert_eq!(edge.loads().last().unwrap(), "good");
    let mut edge = edge.restart();
    assert_eq!(edge.apply("good").await, Loaded);
    assert!(edge.reason().starts_with(TRIAL_SKIPPED));
}

#[tokio::test(start_paused = true)]
async fn quoted_line_skips_only_one_trial() {
    let mut edge = SimulatedEdge::steady().await;
    assert_eq!(edge.apply("sampler").await, Failed);
    let reason = edge.reason();
    let (_, line) = reason.split_once("add this line: ").unwrap();
    assert_eq!(edge.apply(&format!("syntax\n{line}")).await, Failed);
    assert_eq!(edge.cached(), "good");

    let repair = format!("sampler\n{line}");
    let start = Instant::now();
    assert_eq!(edge.apply(&repair).await, Loaded);
    assert_eq!(start.elapsed(), Duration::ZERO);
    for forgotten in [line, "// corten:skip_trial"] {
        assert_eq!(edge.apply(&format!("filter\n{forgotten}")).await, Failed);
        assert_eq!(edge.cached(), repair);
    }
}

#[tokio::test(start_paused = true)]
async fn skipped_trial_replays_the_dead_letters_of_the_interrupted_one() {
    for replaced in ["good", "lossy"] {
        let mut edge = SimulatedEdge::steady().await;
        edge.offer("lossy");
        sleep(PERIOD / 40).await;
        let repair = skip_trial_line(&Revision::new(replaced).hash);
        assert_eq!(edge.apply(&repair).await, Loaded);
        sleep(PERIOD).await;
        assert_eq!(edge.model.lock().replays, [repair]);
    }
}

#[tokio::test(start_paused = true)]
async fn dead_destination_blocks_only_a_revision_that_changes_its_error() {
    let fail_archive = |edge: &SimulatedEdge, error: &str| {
        let name = "remotecfg/loki.write.archive";
        let mut model = edge.model.lock();
        model.totals.destinations.insert(name.into());
        let key = (name.to_owned(), Signal::Logs);
        let queue = model.totals.queues.entry(key).or_default();
        queue.queued = 1;
        queue.failure = Some(error.into());
    };
    let mut edge = SimulatedEdge::steady().await;
    fail_archive(&edge, "connection refused");
    sleep(PERIOD * 4).await;
    assert_eq!(edge.apply("better").await, Verified);
    assert!(edge.status.borrow().reason.contains("archive queues logs"));
    assert_eq!(edge.apply("endpoint").await, Failed);

    edge.offer("password");
    sleep(PERIOD / 4).await;
    fail_archive(&edge, "401");
    sleep(PERIOD).await;
    assert_eq!(edge.cached(), "better");
}
