use std::{
    ops::Range,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
};

use futures::future::BoxFuture;
use tokio::time::advance;

use super::{
    targets::{RELOAD_WINDOW, REMOVAL_RETENTION},
    *,
};
use crate::cluster::{PeerAck, PeerError, PeerHandler, PeerRequest, service::ServiceHandler};

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const ALL: Range<u32> = 0..60;

/// Connects the members, and counts their queries.
struct MockLink {
    targets: BTreeMap<&'static str, Arc<LocalTargets>>,
    queries: AtomicUsize,
    is_down: AtomicBool,
}

impl PeerLink for MockLink {
    fn send<'a>(
        &'a self,
        member: &'a str,
        request: PeerRequest,
    ) -> BoxFuture<'a, Result<PeerAck, PeerError>> {
        Box::pin(async move {
            self.queries.fetch_add(1, Ordering::Relaxed);
            if self.is_down.load(Ordering::Relaxed) {
                return Err(PeerError::Unreachable("the link is down".to_owned()));
            }
            let handler = ServiceHandler(self.targets[member].clone());
            let response = handler.handle(request, None).await;
            response.map_err(PeerError::Refused)
        })
    }
}

struct MockCluster {
    ring: Ring,
    link: MockLink,
    searches: [StandInSearch; 3],
    /// The member that runs 0.3.0.
    old_member: Option<&'static str>,
}

fn key(number: u32) -> RingKey {
    RingKey::from_identity(&number.to_be_bytes())
}

impl MockCluster {
    /// All members have these targets in the component `x`.
    fn new(targets: Range<u32>) -> Self {
        let cluster = Self {
            ring: Ring::new(MEMBERS.map(str::to_owned)),
            link: MockLink {
                targets: MEMBERS.map(|name| (name, Arc::default())).into(),
                queries: AtomicUsize::new(0),
                is_down: AtomicBool::new(false),
            },
            searches: Default::default(),
            old_member: None,
        };
        for member in MEMBERS {
            cluster.discover(member, "x", targets.clone());
        }
        cluster
    }

    fn discover(&self, member: &str, component: &str, targets: Range<u32>) {
        self.link.targets[member].record(component, targets.map(key).collect(), &[]);
    }

    fn reload(&self, member: &str, component: &str, targets: Range<u32>) {
        self.link.targets[member].record_reload();
        self.discover(member, component, targets);
    }

    async fn run_for(&mut self, duration: Duration) {
        for _ in 0..duration.as_secs() {
            advance(CHECK_INTERVAL).await;
            let old_claims = self
                .old_member
                .map(|name| self.link.targets[name].expected_claims(&self.ring, name));
            let reports = MEMBERS.map(|name| match &old_claims {
                Some(claims) if self.old_member == Some(name) => {
                    (name, TargetReport::Claims(claims))
                }
                _ => (name, TargetReport::Digest(self.link.targets[name].digest())),
            });
            for (me, search) in MEMBERS.into_iter().zip(&mut self.searches) {
                let round = SearchRound {
                    me,
                    ring: &self.ring,
                    fingerprint: 0,
                    reports: reports.into(),
                    targets: &self.link.targets[me],
                    link: &self.link,
                };
                if self.old_member != Some(me) {
                    search.advance(&round).await;
                }
            }
        }
    }

    async fn converge(&mut self) {
        self.run_for(3 * CHECK_INTERVAL).await;
    }

    /// The members that scrape a target in a component.
    fn scrapers(&self, component: &str, number: u32) -> Vec<&'static str> {
        let key = key(number);
        let scrapes = |member: &&str| {
            let targets = &self.link.targets[*member];
            let is_stand_in = contains_key(&targets.stand_in_keys().borrow(), component, key);
            contains_key(&targets.keys(), component, key)
                && (is_stand_in || self.ring.owner(key) == Some(*member))
        };
        MEMBERS.into_iter().filter(scrapes).collect()
    }

    #[track_caller]
    fn assert_scraped_once(&self, component: &str, targets: Range<u32>) {
        for number in targets {
            assert_eq!(self.scrapers(component, number).len(), 1, "{number}");
        }
    }

    fn count_stand_ins(&self, member: &str) -> usize {
        let keys = self.link.targets[member].stand_in_keys().borrow().clone();
        keys.values().map(HashSet::len).sum()
    }

    fn queries(&self) -> usize {
        self.link.queries.load(Ordering::Relaxed)
    }
}

#[tokio::test(start_paused = true)]
async fn members_with_the_same_targets_send_no_queries() {
    let mut cluster = MockCluster::new(0..50_000);
    cluster.run_for(3 * REPEAT_INTERVAL).await;
    for member in ["a", "b"] {
        cluster.discover(member, "x", 1..50_001);
    }
    cluster.run_for(CHECK_INTERVAL).await;
    cluster.discover("c", "x", 1..50_001);
    cluster.converge().await;
    assert_eq!(cluster.queries(), 0);
}

#[tokio::test(start_paused = true)]
async fn each_target_has_one_scraper_at_every_step_of_a_rollout() {
    let mut cluster = MockCluster::new(ALL);
    for (member, targets) in [("a", 40..100), ("b", 80..140), ("b", 40..100)] {
        cluster.reload(member, "x", targets.clone());
        cluster.converge().await;
        cluster.assert_scraped_once("x", 0..targets.end);
    }

    let queries = cluster.queries();
    cluster.converge().await;
    assert_eq!(cluster.queries(), queries, "the result is cached");

    cluster.reload("c", "x", 40..100);
    cluster.converge().await;
    cluster.assert_scraped_once("x", 40..100);
    assert_eq!(MEMBERS.map(|name| cluster.count_stand_ins(name)), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn stand_ins_share_the_targets_and_outlast_failed_queries() {
    let mut cluster = MockCluster::new(0..30_000);
    cluster.reload("a", "x", 0..0);
    cluster.converge().await;
    let counts = MEMBERS.map(|name| cluster.count_stand_ins(name));
    let owned = (0..30_000).filter(|number| cluster.ring.owner(key(*number)) == Some("a"));
    let owned: Vec<u32> = owned.collect();
    assert_eq!(counts[1] + counts[2], owned.len());
    assert!(counts[1].min(counts[2]) > owned.len() / 3, "{counts:?}");
    assert!(cluster.link.targets["a"].has_stand_in(key(owned[0])));
    assert!(!cluster.link.targets["a"].has_stand_in(key(30_000)));

    cluster.link.is_down.store(true, Ordering::Relaxed);
    cluster.run_for(REPEAT_INTERVAL + 2 * CHECK_INTERVAL).await;
    assert_eq!(MEMBERS.map(|name| cluster.count_stand_ins(name)), counts);
}

#[tokio::test(start_paused = true)]
async fn new_target_returns_to_an_owner_that_discovers_it_late() {
    let mut cluster = MockCluster::new(0..0);
    for member in ["c", "b", "a"] {
        cluster.discover(member, "x", ALL);
        cluster.converge().await;
        cluster.assert_scraped_once("x", ALL);
    }
    assert_eq!(MEMBERS.map(|name| cluster.count_stand_ins(name)), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn lagging_discovery_revives_no_removed_target() {
    let mut cluster = MockCluster::new(ALL);
    cluster.reload("a", "x", ALL);
    cluster.run_for(RELOAD_WINDOW).await;
    cluster.discover("a", "x", 0..0);
    cluster.run_for(REMOVAL_RETENTION - CHECK_INTERVAL).await;
    assert_eq!(MEMBERS.map(|name| cluster.count_stand_ins(name)), [0; 3]);

    // By now the members disagree, rather than lag.
    cluster.run_for(2 * REPEAT_INTERVAL).await;
    cluster.assert_scraped_once("x", ALL);
}

#[tokio::test(start_paused = true)]
async fn renamed_component_needs_no_stand_in() {
    let mut cluster = MockCluster::new(ALL);
    cluster.link.targets["a"].remove("x");
    cluster.reload("a", "y", ALL);
    cluster.converge().await;
    assert_eq!(MEMBERS.map(|name| cluster.count_stand_ins(name)), [0; 3]);

    // Only one component can be the renamed one.
    cluster.reload("a", "z", ALL);
    cluster.converge().await;
    cluster.assert_scraped_once("z", ALL);
    for number in ALL {
        let scrapers = [cluster.scrapers("x", number), cluster.scrapers("y", number)];
        assert_eq!(
            scrapers.concat(),
            [cluster.ring.owner(key(number)).unwrap()]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn url_in_another_component_does_not_count() {
    let mut cluster = MockCluster::new(ALL);
    cluster.reload("a", "y", ALL);
    cluster.reload("b", "y", 0..0);
    cluster.converge().await;
    cluster.assert_scraped_once("x", ALL);
    cluster.assert_scraped_once("y", ALL);
}

#[tokio::test(start_paused = true)]
async fn claims_show_what_an_old_member_lacks() {
    let mut cluster = MockCluster::new(ALL);
    cluster.old_member = Some("c");
    cluster.run_for(2 * CLAIM_MISMATCH_MIN).await;
    assert_eq!(MEMBERS.map(|name| cluster.count_stand_ins(name)), [0; 3]);
    assert_eq!(cluster.queries(), 0);

    for member in ["a", "b"] {
        cluster.reload(member, "x", 100..160);
        cluster.reload(member, "y", ALL);
    }
    cluster.converge().await;
    cluster.assert_scraped_once("y", ALL);
    assert!((100..160).any(|number| cluster.scrapers("x", number).is_empty()));

    cluster.run_for(CLAIM_MISMATCH_MIN).await;
    cluster.assert_scraped_once("x", 100..160);
}
