//! Rollouts on a simulated edge, with a simulated clock.

use std::sync::Arc;

use engine::services::QueueGuard;
use parking_lot::Mutex;
use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::{
    RevisionVerdict::{Failed, Inconclusive, Loaded, Pending, Verified},
    *,
};

const PERIOD: Duration = Duration::from_secs(300);
const EXPORTER: &str = "remotecfg/loki.write.default";

/// An edge whose configuration is a word that names its fault.
struct EdgeModel {
    totals: DeliverySnapshot,
    /// The items that arrive in each second, and how many of them the backend rejects.
    traffic: Box<dyn FnMut() -> (u64, u64) + Send>,
    is_backend_down: bool,
    /// The configuration that fails to load.
    unloadable: &'static str,
    loads: Vec<String>,
    /// The configuration that ran at each replay of dead letters.
    replays: Vec<String>,
    cache: (Option<Revision>, TrialRecord),
}

impl EdgeModel {
    fn advance(&mut self) {
        let config = self.loads.last().and_then(|text| text.lines().next());
        let totals = &mut self.totals;
        totals.unhealthy.clear();
        if config == Some("unhealthy") {
            totals
                .unhealthy
                .insert("remotecfg/loki.source.file.a".into(), "denied".into());
        }

        let queue = totals
            .queues
            .entry((EXPORTER.into(), Signal::Logs))
            .or_default();
        while totals.time < Instant::now() {
            totals.time += Duration::from_secs(1);
            let (items, rejected) = (self.traffic)();
            let (queued, lost) = match config {
                None | Some("filter") => (0, 0),
                Some("sampler") => (items / 4, 0),
                Some("verbose") => (items * 4, 0),
                Some("lossy") => (items - items / 10, items / 10),
                Some(_) => (items - rejected, rejected),
            };
            totals.lost[Signal::Logs as usize] += lost;
            queue.queued += queued;
            if !self.is_backend_down && config != Some("endpoint") {
                queue.delivered += std::mem::take(&mut queue.queued);
            }
        }
    }
}

impl RolloutHost for Arc<Mutex<EdgeModel>> {
    async fn load(&self, revision: &Revision, _: RemoteLoad) -> Result<(), String> {
        if &*revision.text == self.lock().unloadable {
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
        model.totals.clone()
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

    /// Starts an edge, and runs the configuration `good` until it has a baseline.
    async fn start(traffic: impl FnMut() -> (u64, u64) + Send + 'static) -> Self {
        let mut totals = DeliverySnapshot::new(&[], &[], &[]);
        totals.destinations.insert(EXPORTER.into());
        let mut edge = Self::run(Arc::new(Mutex::new(EdgeModel {
            totals,
            traffic: Box::new(traffic),
            is_backend_down: false,
            unloadable: "syntax",
            loads: Vec::new(),
            replays: Vec::new(),
            cache: Default::default(),
        })));
        assert_eq!(edge.apply("good").await, Loaded);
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
        ("unhealthy", 1, "is unhealthy: denied"),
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
async fn rollback_may_reduce_the_volume() {
    let mut edge = SimulatedEdge::steady().await;
    assert_eq!(edge.apply("verbose").await, Verified);
    assert_eq!(edge.apply("verbose\n// amended").await, Verified);
    let mut edge = edge.restart();
    assert_eq!(edge.apply("unknown").await, Failed);
    assert_eq!(edge.apply("good").await, Verified);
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

/// From 0.03 to 100 items a second on average. About every two minutes, the rate changes to between
/// a third of that and three times as much, or to a burst or a silence. Up to 1% are rejected.
fn noisy_traffic(seed: u64) -> impl FnMut() -> (u64, u64) + Send {
    let mut rng = StdRng::seed_from_u64(seed);
    let mean = 10_f64.powf(rng.random_range(-1.5..2.0));
    let rejected_share: f64 = rng.random_range(0.0..0.01);
    let mut factor = 1.0;
    move || {
        if rng.random_ratio(1, 120) {
            factor = match rng.random_range(0..20) {
                0 => 0.0,
                1 => 10.0,
                _ => 3_f64.powf(rng.random_range(-1.0..1.0)),
            };
        }
        let items = (mean * factor + rng.random::<f64>()).floor();
        (
            items as u64,
            (items * rejected_share + rng.random::<f64>()) as u64,
        )
    }
}

#[tokio::test(start_paused = true)]
async fn at_most_one_percent_of_good_changes_are_rejected() {
    let mut rejected = Vec::new();
    for seed in 0..1000 {
        let mut edge = SimulatedEdge::start(noisy_traffic(seed)).await;
        if edge.apply("better").await != Verified {
            rejected.push(edge.status.borrow().reason.clone());
        }
    }
    println!("{} of 1000 good changes were rejected", rejected.len());
    assert!(rejected.len() <= 10, "{rejected:#?}");
}

#[tokio::test(start_paused = true)]
async fn noise_does_not_hide_bad_changes() {
    for seed in 0..50 {
        for fault in ["filter", "endpoint"] {
            let mut noise = noisy_traffic(seed);
            let mut edge = SimulatedEdge::start(move || (noise().0 + 1, 0)).await;
            assert_eq!(edge.apply(fault).await, Failed, "{fault} {seed}");
        }
    }
}
