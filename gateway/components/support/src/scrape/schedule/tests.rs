use std::time::Duration;

use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};
use tokio::time::sleep;

use super::*;

const INTERVAL: Duration = Duration::from_secs(5);

/// Each step of a scrape, with the path of its target and the version of its scraper.
type ScrapeEvents = watch::Sender<Vec<(&'static str, String, u32)>>;

/// Takes a whole interval for each scrape, as if the target hung.
struct SlowScraper {
    version: u32,
    initial_offset: Duration,
    events: ScrapeEvents,
}

impl SlowScraper {
    fn record(&self, step: &'static str, path: &str) {
        self.events
            .send_modify(|events| events.push((step, path.to_owned(), self.version)));
    }
}

impl Scraper for SlowScraper {
    type Memory = String;

    fn begin(&self, target: &ResolvedTarget, _: Option<String>) -> (String, Option<String>) {
        (target.url.path().to_owned(), None)
    }

    fn initial_offset(&self) -> Duration {
        self.initial_offset
    }

    async fn scrape(
        &self,
        _: &ResolvedTarget,
        path: &mut String,
        _: i64,
    ) -> Result<(), ComponentError> {
        self.record("scrape", path);
        assert_ne!(path, "/panics", "injected panic");
        sleep(INTERVAL).await;
        Ok(())
    }

    async fn forward(
        &self,
        _: &ResolvedTarget,
        _: RingKey,
        path: &mut String,
        _: &CancellationToken,
    ) -> u64 {
        self.record("forward", path);
        0
    }

    async fn end(&self, gone: Vec<String>, _: &CancellationToken) {
        gone.iter().for_each(|path| self.record("end", path));
    }

    fn count(&self, _: i64) {}
}

struct TestScheduler {
    scraper: Arc<SlowScraper>,
    plans: watch::Sender<Plan<SlowScraper>>,
}

impl TestScheduler {
    /// Returns once the first scrape of `path` has started.
    async fn start(path: &str) -> Self {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let ctx = ComponentContext::alone("prometheus.scrape.test", services);
        let (events, mut first_event) = watch::channel(Vec::new());
        let scraper = Arc::new(SlowScraper {
            version: 0,
            initial_offset: Duration::ZERO,
            events,
        });
        let (_, common) = watch::channel(scraper.clone());
        let (plans, planned) = watch::channel(Plan::new());
        tokio::spawn(async move {
            let stop = CancellationToken::new();
            follow(
                common,
                planned,
                &ctx,
                Arc::default(),
                Arc::default(),
                None,
                stop,
            )
            .await;
        });

        let scheduler = Self { scraper, plans };
        scheduler.set_targets(&[path]);
        first_event.changed().await.unwrap();
        scheduler
    }

    fn replace_scraper(&mut self, version: u32, initial_offset: Duration) {
        self.scraper = Arc::new(SlowScraper {
            version,
            initial_offset,
            events: self.scraper.events.clone(),
        });
    }

    fn set_targets(&self, paths: &[&str]) {
        let plan = paths.iter().map(|path| {
            let target = ResolvedTarget {
                job: None,
                zone: None,
                url: format!("http://127.0.0.1{path}").parse().unwrap(),
                interval: INTERVAL,
                timeout: INTERVAL,
                labels: Arc::default(),
                discovered: Arc::default(),
            };
            (target, self.scraper.clone())
        });
        self.plans.send_replace(plan.collect());
    }

    /// The versions of the scrapers that performed a step for a target.
    fn versions(&self, step: &str, path: &str) -> Vec<u32> {
        let events = self.scraper.events.borrow();
        let matching = events
            .iter()
            .filter(|event| event.0 == step && event.1 == path);
        matching.map(|event| event.2).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn target_is_scraped_again_after_a_panic() {
    let scheduler = TestScheduler::start("/panics").await;
    sleep(INTERVAL * 3 / 2).await;
    assert_eq!(scheduler.versions("scrape", "/panics").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn hung_target_loses_no_scrape_while_others_change() {
    let scheduler = TestScheduler::start("/hung").await;
    for other in 0..52 {
        scheduler.set_targets(&["/hung", &format!("/{other}")]);
        sleep(INTERVAL / 5).await;
    }
    assert_eq!(scheduler.versions("forward", "/hung").len(), 10);
}

#[tokio::test(start_paused = true)]
async fn new_settings_apply_from_the_next_step_and_skip_no_scrape() {
    let mut scheduler = TestScheduler::start("/hung").await;
    sleep(INTERVAL / 10).await;
    for version in 1..=4 {
        scheduler.replace_scraper(version, Duration::ZERO);
        scheduler.set_targets(&["/hung"]);
        sleep(INTERVAL).await;
    }
    assert_eq!(scheduler.versions("scrape", "/hung"), [0, 1, 2, 3, 4]);
    assert_eq!(scheduler.versions("forward", "/hung"), [1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn removed_target_ends_without_waiting_for_its_scrape() {
    let scheduler = TestScheduler::start("/hung").await;
    scheduler.set_targets(&[]);
    sleep(INTERVAL / 10).await;
    assert_eq!(scheduler.versions("end", "/hung").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn initial_offset_delays_only_new_targets() {
    let mut scheduler = TestScheduler::start("/old").await;
    scheduler.replace_scraper(1, 10 * INTERVAL);
    scheduler.set_targets(&["/old", "/new"]);

    sleep(INTERVAL * 99 / 10).await;
    assert_eq!(scheduler.versions("scrape", "/old").len(), 10);
    assert!(scheduler.versions("scrape", "/new").is_empty());
    sleep(INTERVAL * 12 / 10).await;
    assert!(!scheduler.versions("scrape", "/new").is_empty());
}
