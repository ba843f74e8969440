use std::net::SocketAddr;

use chitchat::transport::ChannelTransport;

use super::*;
use crate::cluster::{JoinListing, QueueScopes, roster::SavedRoster};

fn new_roster(cluster: &Cluster) -> Arc<Mutex<Roster>> {
    let view = cluster.views().borrow().clone();
    let roster = Roster::new(
        SavedRoster::default(),
        JoinListing::ONLY_SELF,
        OrderTimeout::DEFAULT,
        &view,
    );
    Arc::new(Mutex::new(roster))
}

#[test]
fn members_in_the_file_of_an_older_version_are_voters() {
    let saved: SavedEpoch = serde_json::from_str(r#"{"epoch":7,"members":["b"]}"#).unwrap();
    assert!(saved.to_roster().has_joined);
    assert_eq!(saved.to_roster().voters, ["b"]);
    assert!(!SavedEpoch::default().to_roster().has_joined);
}

async fn join_cluster(name: &str, port: u16, transport: &ChannelTransport) -> Arc<Cluster> {
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let options = ring::Options {
        cluster: "test".to_owned(),
        name: name.to_owned(),
        listen: address(port),
        advertise: Some(address(port)),
        join: vec![address(1)],
        peer: None,
        certificate: None,
        version: String::new(),
        features: ring::Feature::ALL.into(),
    };
    Arc::new(Cluster::join(options, transport).await.unwrap())
}

/// How long a starting node waits before it uses a ring that contains only itself, beside a member
/// that is in this state and never reports.
async fn first_handover_duration(peer_state: State) -> Duration {
    let transport = ChannelTransport::default();
    let (cluster, peer) = tokio::join!(
        join_cluster("a", 1, &transport),
        join_cluster("b", 2, &transport)
    );
    peer.set_state(peer_state).await;
    let is_visible = |view: &Arc<View>| view.member("b").is_some_and(|b| b.state == peer_state);
    cluster.views().wait_for(is_visible).await.unwrap();

    let directory = tempfile::tempdir().unwrap();
    let alone = OwnershipSnapshot::member("a".to_owned(), Ring::new(["a".to_owned()]), true);
    let handovers = Handovers {
        roster: new_roster(&cluster),
        cluster,
        wal: wal::Wal::open(wal::Options::new(directory.path().join("wal"))).unwrap(),
        storage: directory.path().to_owned(),
        clock: Arc::new(std::time::SystemTime::now),
        order_timeout: OrderTimeout::DEFAULT,
        owners: watch::channel(Arc::new(alone.clone())).1,
        schedule: watch::Sender::default(),
        stopped: CancellationToken::new(),
        is_handing_off: watch::channel(false).1,
        target_moves: watch::channel(()).1,
    };
    let (stalls, _gate) = StallDetector::with_gate();
    let task = handovers.restore(SavedEpoch::default(), stalls).await;
    let started = Instant::now();
    tokio::select! {
        () = task => unreachable!(),
        () = alone.agreed() => started.elapsed(),
    }
}

#[tokio::test(start_paused = true)]
async fn starting_node_waits_for_the_report_of_a_joining_member() {
    let waited = first_handover_duration(State::Joining).await;
    assert!(
        (FIRST_REPORT_TIMEOUT..AGREEMENT_TIMEOUT).contains(&waited),
        "{waited:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn starting_node_does_not_wait_for_an_active_member_without_a_report() {
    let waited = first_handover_duration(State::Active).await;
    assert_eq!(waited, Duration::ZERO);
}

fn snapshot(members: &str) -> Arc<OwnershipSnapshot> {
    let ring = Ring::new(members.chars().map(String::from));
    Arc::new(OwnershipSnapshot::member("a".to_owned(), ring, true))
}

/// The handovers of the node `a`, beside a member `b` whose reports the test writes.
struct HandoverFixture {
    transport: ChannelTransport,
    peer: Arc<Cluster>,
    roster: Arc<Mutex<Roster>>,
    owners: watch::Sender<Arc<OwnershipSnapshot>>,
    schedule: watch::Sender<DeliverySchedule>,
    target_moves: watch::Sender<()>,
    _directory: tempfile::TempDir,
}

impl HandoverFixture {
    /// Returns once both use the ring `ab`.
    async fn start() -> Self {
        Self::restart(SavedEpoch::default()).await
    }

    async fn restart(saved: SavedEpoch) -> Self {
        let transport = ChannelTransport::default();
        let (cluster, peer) = tokio::join!(
            join_cluster("a", 1, &transport),
            join_cluster("b", 2, &transport)
        );
        peer.set_state(State::Active).await;
        publish_report(&peer, "ab", "epoch=1 next=1").await;

        let directory = tempfile::tempdir().unwrap();
        let roster = new_roster(&cluster);
        let owners = watch::Sender::new(snapshot("ab"));
        let schedule = watch::Sender::default();
        let target_moves = watch::Sender::new(());
        let handovers = Handovers {
            roster: roster.clone(),
            cluster,
            wal: wal::Wal::open(wal::Options::new(directory.path().join("wal"))).unwrap(),
            storage: directory.path().to_owned(),
            clock: Arc::new(std::time::SystemTime::now),
            order_timeout: OrderTimeout::DEFAULT,
            owners: owners.subscribe(),
            schedule: schedule.clone(),
            stopped: CancellationToken::new(),
            is_handing_off: watch::channel(false).1,
            target_moves: target_moves.subscribe(),
        };
        let (stalls, _) = StallDetector::with_gate();
        tokio::spawn(handovers.restore(saved, stalls).await);
        sleep(AGREEMENT_TIMEOUT).await;
        assert_eq!(schedule.borrow().ring, Some(snapshot("ab").fingerprint()));
        Self {
            transport,
            peer,
            roster,
            owners,
            schedule,
            target_moves,
            _directory: directory,
        }
    }

    /// The oldest line and the member of each backlog that logs of this scope wait for.
    fn awaited_logs(&self, scope: u32) -> Vec<(u32, String)> {
        let schedule = self.schedule.borrow();
        let heads = schedule.peer_log_heads.in_scope(scope).iter();
        heads
            .map(|(head, member)| (head.oldest_line, member.to_string()))
            .collect()
    }

    fn owned_since(&self) -> u64 {
        let key = ring::RingKey::from_identity(b"key");
        self.schedule.borrow().tenure.owned_since(key)
    }
}

/// Gossips a report, and waits for longer than a handover can take.
async fn publish_report(member: &Cluster, ring: &str, words: &str) {
    let ring = snapshot(ring).fingerprint();
    member.set_handover(&format!("{ring:x} - {words}")).await;
    sleep(2 * AGREEMENT_TIMEOUT).await;
}

#[tokio::test(start_paused = true)]
async fn keys_count_as_moved_after_a_ring_that_only_a_peer_has_used() {
    let node = HandoverFixture::start().await;
    for members in ["b", "ab"] {
        node.owners.send_replace(snapshot(members));
        sleep(GOSSIP_INTERVAL).await;
    }
    let current = node.owners.borrow().clone();
    assert!(!current.is_agreed(), "the peer's report is outdated");
    assert_eq!(node.schedule.borrow().ring, None);

    publish_report(&node.peer, "ab", "stalls=1 epoch=2 next=3").await;
    assert!(current.is_agreed());
    assert_eq!(node.owned_since(), node.schedule.borrow().epoch);
}

#[tokio::test(start_paused = true)]
async fn keys_count_as_moved_as_soon_as_a_target_changes_its_zone() {
    let node = HandoverFixture::start().await;
    publish_report(&node.peer, "ab", "epoch=1 next=1").await;
    let before = node.schedule.borrow().epoch;
    node.target_moves.send_replace(());
    sleep(LEASE_INTERVAL).await;
    assert!(node.owned_since() > before);
}

#[tokio::test(start_paused = true)]
async fn node_stays_cut_off_until_a_majority_uses_its_ring() {
    let node = HandoverFixture::start().await;
    let third = join_cluster("c", 3, &node.transport).await;
    third.set_state(State::Active).await;
    sleep(AGREEMENT_TIMEOUT).await;
    let [own, other] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    tokio::join!(node.transport.remove_link(own, other), third.stop());
    sleep(4 * ring::SILENCE_MAX).await;
    assert_eq!(node.roster.lock().quorum(), Quorum::Minority);

    publish_report(&node.peer, "bc", "epoch=2 next=2").await;
    node.transport.add_link(own, other).await;
    sleep(4 * AGREEMENT_TIMEOUT).await;
    assert_eq!(node.roster.lock().quorum(), Quorum::Majority);
    assert!(node.roster.lock().is_cut_off());

    let scrape_started = Instant::now();
    publish_report(&node.peer, "ab", "epoch=3 next=3").await;
    assert!(!node.roster.lock().is_cut_off());
    assert!(node.roster.lock().was_in_minority_since(scrape_started));
    assert!(!node.roster.lock().was_in_minority_since(Instant::now()));
}

#[tokio::test(start_paused = true)]
async fn keys_count_as_moved_once_a_peer_reports_having_replaced_this_node() {
    let node = HandoverFixture::start().await;
    let replaced_in = node.schedule.borrow().epoch + 1;
    let next = replaced_in + 1;
    let writer = OrderStamp::writer_id("a");
    let words = format!("epoch={next:x} next={next:x} back={writer:x},{replaced_in:x}");
    publish_report(&node.peer, "ab", &words).await;
    let owned_since = node.owned_since();
    assert!(owned_since > replaced_in);

    sleep(2 * AGREEMENT_TIMEOUT).await;
    assert_eq!(node.owned_since(), owned_since, "it rejoins only once");
}

#[tokio::test(start_paused = true)]
async fn wait_and_refusal_are_short_only_if_the_members_were_caught_up_and_are_gone() {
    const BEHIND: &str = "epoch=1 next=1 head=1,1,0,0,0,0,0";
    const CAUGHT_UP: &str = "epoch=1 next=1 head=1,1,0,0,0,0,0 caught_up=1";

    let others = [2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    for (words, outage, still_listed, expected, expected_refusal) in [
        (CAUGHT_UP, 0..0, 0, 30, 30),
        (CAUGHT_UP, 15..17, 0, 30, 30),
        (CAUGHT_UP, 50..70, 0, 30, 30),
        (CAUGHT_UP, 15..25, 0, 120, 120),
        (BEHIND, 0..0, 0, 120, 120),
        (CAUGHT_UP, 0..0, 1, 30, 300),
        (BEHIND, 0..0, 2, 120, 300),
    ] {
        let node = HandoverFixture::start().await;
        let list = |addresses: &[SocketAddr]| {
            let mut roster = node.roster.lock();
            roster.record_listing(JoinListing::ONLY_SELF, addresses);
        };
        list(&others);
        let third = join_cluster("c", 3, &node.transport).await;
        third.set_state(State::Active).await;
        publish_report(&third, "ab", words).await;
        publish_report(&node.peer, "ab", words).await;
        tokio::join!(node.peer.stop(), third.stop());
        list(&others[..still_listed]);

        let failing = node.schedule.borrow().failing_queues.clone();
        let (mut waited, mut refused, mut discarded) = (0, 0, 0);
        for second in 0..320 {
            if outage.contains(&second) {
                failing.insert("queue");
            } else {
                failing.remove("queue");
            }
            sleep(Duration::from_secs(1)).await;
            let roster = node.roster.lock();
            waited += u64::from(!node.schedule.borrow().peer_heads.is_empty());
            refused += u64::from(roster.is_cut_off());
            discarded += u64::from(roster.was_in_minority_since(Instant::now()));
        }
        assert!(
            (expected..expected + 15).contains(&waited),
            "{words}, {outage:?}: {waited}"
        );
        assert!(
            refused.abs_diff(expected_refusal) <= 1,
            "{words}, {outage:?}: {refused}"
        );
        assert!(discarded.abs_diff(120) <= 1, "{discarded}");
    }
}

/// A member that has detected no stall depends on this word to rejoin.
#[tokio::test(start_paused = true)]
async fn report_names_the_epoch_in_which_a_member_was_replaced() {
    let node = HandoverFixture::start().await;
    node.peer.stop().await;
    sleep(4 * ring::SILENCE_MAX).await;
    node.owners.send_replace(snapshot("a"));

    let observer = join_cluster("c", 3, &node.transport).await;
    sleep(AGREEMENT_TIMEOUT).await;
    let view = observer.views().borrow().clone();
    let (_, report, _) = view.handovers().find(|(name, ..)| *name == "a").unwrap();
    let writer = OrderStamp::writer_id("b");
    let epoch = node.schedule.borrow().epoch;
    assert!(
        report.contains(&format!(" back={writer:x},{epoch:x}")),
        "{report}"
    );
}

/// The member is outside the ring, as a withdrawn one is.
#[tokio::test(start_paused = true)]
async fn member_keeps_its_vote_while_a_peer_reaches_it() {
    let node = HandoverFixture::start().await;
    let report_members = async |names: &[&str]| {
        let checksum: u64 = names
            .iter()
            .map(|name| u64::from(OrderStamp::writer_id(name)))
            .sum();
        let words = format!("epoch=1 next=1 quorum=3,0,{checksum:x}");
        publish_report(&node.peer, "ab", &words).await;
    };
    let third = join_cluster("c", 3, &node.transport).await;
    third.set_state(State::Active).await;
    report_members(&["a", "b", "c"]).await;
    third.stop().await;
    sleep(4 * ring::SILENCE_MAX).await;
    assert_eq!(node.roster.lock().to_saved().voters, ["b", "c"]);

    report_members(&["a", "b"]).await;
    assert_eq!(node.roster.lock().to_saved().voters, ["b"]);
}

#[tokio::test(start_paused = true)]
async fn logs_of_the_open_epoch_are_awaited_from_the_start_of_a_handover() {
    let node = HandoverFixture::start().await;
    let epoch = node.schedule.borrow().epoch;
    let words = format!("epoch={epoch:x} next={epoch:x} logs=1,0,0,7,0 logs=2,0,{epoch:x},7,0");
    publish_report(&node.peer, "ab", &words).await;
    assert_eq!(node.awaited_logs(7), [(1, "b".to_owned())]);

    node.owners.send_replace(snapshot("abc"));
    sleep(LEASE_INTERVAL).await;
    assert_eq!(node.awaited_logs(7).len(), 2);
    assert_eq!(node.awaited_logs(8), []);
}

#[tokio::test(start_paused = true)]
async fn logs_of_a_crashed_member_do_not_extend_the_wait_for_its_metrics() {
    let node = HandoverFixture::start().await;
    let words = "epoch=1 next=1 head=1,1,0,0,0,0,0 caught_up=1 logs=2,0,fffffffffff,7,0";
    publish_report(&node.peer, "ab", words).await;
    assert_eq!(node.awaited_logs(7), []);
    node.peer.stop().await;

    let (mut metrics, mut logs) = (0, 0);
    for _ in 0..140 {
        sleep(Duration::from_secs(1)).await;
        metrics += u64::from(!node.schedule.borrow().peer_heads.is_empty());
        logs += node.awaited_logs(7).len() as u64;
    }
    assert!((30..45).contains(&metrics), "{metrics}");
    assert!(logs.abs_diff(120) <= 1, "{logs}");
}

#[tokio::test(start_paused = true)]
async fn restarted_node_awaits_the_unknown_logs_of_an_absent_member_until_the_timeout() {
    let saved = SavedEpoch {
        members: vec!["c".to_owned()],
        ..SavedEpoch::default()
    };
    let node = HandoverFixture::restart(saved).await;
    sleep(OrderTimeout::DEFAULT.long - 2 * AGREEMENT_TIMEOUT).await;
    assert_eq!(node.awaited_logs(QueueScopes::ALL), [(0, "c".to_owned())]);
    sleep(2 * AGREEMENT_TIMEOUT).await;
    assert_eq!(node.awaited_logs(QueueScopes::ALL), []);
}

#[tokio::test(start_paused = true)]
async fn node_learns_from_a_peer_whether_an_absent_member_has_left_logs() {
    let node = HandoverFixture::start().await;
    let writer = OrderStamp::writer_id("c");
    let words = format!("epoch=1 next=1 await={writer:x},1 absent=c");
    publish_report(&node.peer, "ab", &words).await;
    assert_eq!(node.awaited_logs(QueueScopes::ALL), []);

    publish_report(&node.peer, "ab", &format!("{words} await_logs=9")).await;
    assert_eq!(node.awaited_logs(QueueScopes::ALL), [(9, "c".to_owned())]);

    let words = format!("{words} await_logs=9 absent_logs={writer:x};9,7,0;a,8,0");
    publish_report(&node.peer, "ab", &words).await;
    assert_eq!(node.awaited_logs(QueueScopes::ALL), []);
    assert_eq!(node.awaited_logs(7), [(9, "c".to_owned())]);
    assert_eq!(node.awaited_logs(8), [(10, "c".to_owned())]);
}

/// A 0.3.0 member reads only `await_logs`.
#[tokio::test(start_paused = true)]
async fn report_relays_the_logs_of_a_crashed_member_with_their_scopes() {
    let node = HandoverFixture::start().await;
    let words = "epoch=1 next=1 logs=2,5,0,7,0 logs=3,0,1,8,9";
    publish_report(&node.peer, "ab", words).await;
    node.peer.stop().await;
    sleep(4 * ring::SILENCE_MAX).await;

    let observer = join_cluster("c", 3, &node.transport).await;
    sleep(AGREEMENT_TIMEOUT).await;
    let view = observer.views().borrow().clone();
    let (_, report, _) = view.handovers().find(|(name, ..)| *name == "a").unwrap();
    let writer = OrderStamp::writer_id("b");
    let expected = format!(" await_logs=2 absent_logs={writer:x};2,7,0;3,8,9 ");
    assert!(report.contains(&expected), "{report}");
}
