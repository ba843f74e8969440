//! The count of streams, and their limit, while members join and leave.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
};

use ring::Ring;

use super::{
    super::{
        ha_replicas::{HaLabels, HaReplicas, ReplicaId},
        limiter::SeriesKind,
        series::{ActiveSeries, SeriesCapacity},
        series_moves::{OwnedKeys, RingChange, SeriesMoves},
        series_set::{MovedSeries, SeriesPlacement},
    },
    *,
};

struct Member {
    tenants: TenantRegistry,
    moves: SeriesMoves,
    report: String,
}

/// Members with one-character names, which see each other's reports one round late.
struct ModelCluster {
    policy: Arc<TenantPolicy>,
    members: BTreeMap<String, Member>,
    /// The members that have left the ring, until they have sent their hashes.
    leaving: BTreeMap<String, Member>,
    /// Whether the next round ends the state transfer.
    is_transfer_due: bool,
    ring: Ring,
    fingerprint: u64,
}

impl ModelCluster {
    async fn new(names: &str, limit: u64) -> Self {
        let mut cluster = Self {
            policy: policy_with(stream_limit(limit)),
            members: BTreeMap::new(),
            leaving: BTreeMap::new(),
            is_transfer_due: false,
            ring: Ring::new([]),
            fingerprint: 0,
        };
        cluster.set_members(names);
        cluster.run(130).await;
        cluster
    }

    /// Like [`ModelCluster::set_members`], but a member that is removed sends its hashes.
    fn set_members_cleanly(&mut self, names: &str) {
        let members = std::mem::take(&mut self.members).into_iter();
        (self.members, self.leaving) = members.partition(|(name, _)| names.contains(name.as_str()));
        self.set_members(names);
    }

    /// A member that is removed loses its state. The others see the change in their next round.
    fn set_members(&mut self, names: &str) {
        static CHANGES: AtomicU64 = AtomicU64::new(0);
        self.members.retain(|name, _| names.contains(name.as_str()));
        for name in names.chars().map(String::from) {
            self.members.entry(name).or_insert_with(|| Member {
                tenants: new_registry(&self.policy),
                moves: SeriesMoves::default(),
                report: String::new(),
            });
        }
        self.ring = Ring::new(self.members.keys().cloned());
        self.fingerprint = CHANGES.fetch_add(1, Ordering::Relaxed);
        self.is_transfer_due = true;
    }

    async fn run(&mut self, seconds: u32) {
        for _ in 0..seconds {
            advance(SECOND).await;
            let members = self.members.values().chain(self.leaving.values());
            let reports: Vec<_> = members.map(|member| member.report.clone()).collect();
            let members = self.members.iter_mut().chain(&mut self.leaving);
            for (index, (name, member)) in members.enumerate() {
                let mut others = reports.clone();
                others.remove(index);
                let peers = DemandReport::sum(&others);
                let is_shared = self.ring.members().iter().any(|other| other != name);
                let shared = is_shared.then_some((name.as_str(), &self.ring));
                let owned = || OwnedKeys::new(shared);
                let Member { tenants, moves, .. } = member;
                let must_reassign = moves.observe(self.fingerprint, owned, &peers, tenants.now());
                tenants.follow_moves(moves, must_reassign).await;
                member.report = tenants
                    .rebalance(SECOND, &peers)
                    .encode(reports.len(), Vec::new());
            }
            if std::mem::take(&mut self.is_transfer_due) {
                self.transfer().await;
            }
        }
    }

    async fn transfer(&mut self) {
        let mut exports = Vec::new();
        for (name, sender) in self.members.iter().chain(&self.leaving) {
            let now = sender.tenants.now();
            for (tenant, state) in sender.tenants.states() {
                let chunks = state.lock().export_series(&sender.moves.change.owned, now);
                for (member, chunk) in chunks {
                    self.members[member].tenants.import_series(&tenant, &chunk);
                }
            }
            exports.push((name.clone(), sender.moves.relaxed_seconds(now)));
        }
        self.leaving.clear();

        for Member { tenants, moves, .. } in self.members.values_mut() {
            for (sender, relaxed_seconds) in &exports {
                moves.record_export(sender, *relaxed_seconds, tenants.now());
            }
            moves.end_transfer(tenants.now());
            tenants.follow_moves(moves, false).await;
        }
    }

    /// Sends each stream to its owner, and returns the number of rejected ones.
    async fn push(&self, pods: Range<u32>) -> u64 {
        let mut rejected = 0;
        for pod in pods {
            let batch = loki_batch("a", pod..pod + 1);
            let key = stream_key(&batch.payload.loki().unwrap().streams()[0].labels);
            let owner = &self.members[self.ring.owner(key).unwrap()];
            rejected += run_guard(&owner.tenants, batch).await.rejected;
        }
        rejected
    }

    fn count(&self) -> u64 {
        let usage = self.members.values().map(|member| member.tenants.usage());
        usage
            .filter_map(|usage| Some(usage.get("a")?.active_streams))
            .sum()
    }
}

#[tokio::test(start_paused = true)]
async fn moved_streams_count_once_and_stay_accepted_at_the_limit() {
    let rolling_restart = ["bc", "abc", "ac", "abc", "ab", "abc"];
    let scale_out = ["abcd", "abcde"];
    let scale_in = ["ab", "a"];
    let replacement = ["def"];
    for steps in [&rolling_restart[..], &scale_out, &scale_in, &replacement] {
        for seconds_until_write in [0, 1, 3, 60] {
            let mut cluster = ModelCluster::new("abc", 300).await;
            assert_eq!(cluster.push(0..300).await, 0);
            cluster.run(3).await;

            for names in steps {
                cluster.set_members(names);
                cluster.run(seconds_until_write).await;
                assert_eq!(cluster.push(0..300).await, 0, "{names}");
                cluster.run(2).await;
                assert_eq!(cluster.count(), 300, "{names}");
            }

            cluster.run(130).await;
            assert_eq!(cluster.push(0..350).await, 50, "{steps:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn tenant_below_its_limit_can_add_streams_after_a_rollout() {
    let mut cluster = ModelCluster::new("abc", 400).await;
    for names in ["abc", "bc", "abc", "ac", "abc", "ab", "abc"] {
        cluster.set_members(names);
        cluster.run(3).await;
        assert_eq!(cluster.push(0..300).await, 0);
    }
    cluster.run(130).await;
    assert_eq!(cluster.push(300..400).await, 0);
    cluster.run(2).await;
    assert_eq!(cluster.push(400..410).await, 10);
}

#[tokio::test(start_paused = true)]
async fn tenant_above_its_limit_keeps_its_streams() {
    let mut cluster = ModelCluster::new("ab", 200).await;
    assert_eq!(cluster.push(0..300).await, 0);
    cluster.run(3).await;
    cluster.set_members("a");
    cluster.run(1).await;
    assert_eq!(cluster.push(0..300).await, 0);
    assert_eq!(cluster.push(300..310).await, 10);
}

#[tokio::test(start_paused = true)]
async fn streams_count_without_another_write() {
    let mut cluster = ModelCluster::new("a", 300).await;
    cluster.push(0..200).await;
    let local = unsharded_guard(&cluster.members["a"].tenants);
    local.consume(loki_batch("a", 200..300)).await.unwrap();

    cluster.set_members("ab");
    cluster.run(20).await;
    assert_eq!(cluster.count(), 300);
    cluster.set_members("a");
    cluster.run(1).await;
    assert_eq!(cluster.count(), 300);
}

#[tokio::test(start_paused = true)]
async fn write_by_the_previous_ring_counts_only_briefly() {
    let mut cluster = ModelCluster::new("a", 300).await;
    cluster.push(0..300).await;
    cluster.set_members("ab");
    cluster.run(2).await;
    let stale = run_guard(&cluster.members["a"].tenants, loki_batch("a", 0..300)).await;
    assert_eq!(stale.rejected + cluster.push(0..300).await, 0);
    cluster.run(10).await;
    assert_eq!(cluster.count(), 300);
}

#[tokio::test(start_paused = true)]
async fn streams_of_an_assigned_tenant_count_where_they_are_written_next() {
    let mut cluster = ModelCluster::new("a", 300).await;
    let guard = unsharded_guard(&cluster.members["a"].tenants);
    let write = async |pods| {
        let mut batch = loki_batch("a", pods);
        batch.context.is_sharded = true;
        guard.consume(batch).await.unwrap().rejected
    };
    assert_eq!(write(0..300).await, 0);
    cluster.set_members("ab");
    cluster.run(2).await;
    assert_eq!(write(0..100).await, 0);
    cluster.run(10).await;
    assert_eq!(cluster.count(), 100);
}

#[tokio::test(start_paused = true)]
async fn new_streams_do_not_displace_moved_ones() {
    let rolling_restart = ["bc", "abc", "ac", "abc", "ab", "abc"];
    let scale_out = ["abcd", "abcde"];
    let scale_in = ["ab", "a"];
    for steps in [&rolling_restart[..], &scale_out, &scale_in] {
        for seconds_until_write in [1, 2, 5, 20] {
            let mut cluster = ModelCluster::new("abc", 300).await;
            assert_eq!(cluster.push(0..300).await, 0);
            cluster.run(3).await;

            for names in steps {
                cluster.set_members_cleanly(names);
                cluster.run(seconds_until_write).await;
                assert_eq!(cluster.push(300..400).await, 100, "{names}");
                assert_eq!(cluster.count(), 300, "{names}");
                assert_eq!(cluster.push(0..300).await, 0, "{names}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn new_streams_do_not_displace_those_whose_keys_change() {
    let mut cluster = ModelCluster::new("ab", 300).await;
    assert_eq!(cluster.push(0..300).await, 0);
    cluster.run(3).await;

    cluster.set_members("abc");
    let layout = cluster.ring.layout().clone();
    cluster.ring = Ring::from_layout(layout.with_features(ring::Feature::ALL.into()));
    cluster.run(60).await;
    assert_eq!(cluster.push(300..400).await, 100);
    assert_eq!(cluster.push(0..300).await, 0);
    assert_eq!(cluster.count(), 300);
}

#[tokio::test(start_paused = true)]
async fn tenant_below_its_limit_can_add_streams_during_a_transfer() {
    let mut cluster = ModelCluster::new("ab", 320).await;
    assert_eq!(cluster.push(0..300).await, 0);
    cluster.run(3).await;
    cluster.set_members("abc");
    for pod in 300..320 {
        cluster.run(1).await;
        assert_eq!(cluster.push(pod..pod + 1).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_stream_at_the_limit_is_retried_until_the_transfer_ends() {
    let mut cluster = ModelCluster::new("ab", 300).await;
    assert_eq!(cluster.push(0..300).await, 0);
    cluster.run(3).await;
    cluster.set_members_cleanly("a");
    cluster.is_transfer_due = false;
    cluster.run(1).await;

    let guard = unsharded_guard(&cluster.members["a"].tenants)
        .sharded(|_, _| Some(RingKey::from_identity(b"any")));
    let refusal = guard.consume(loki_batch("a", 0..300)).await.err().unwrap();
    assert_eq!(refusal.reason, "state_moving");

    cluster.transfer().await;
    assert_eq!(cluster.push(0..310).await, 10);
}

#[tokio::test(start_paused = true)]
async fn member_that_returns_after_a_crash_accepts_its_lost_streams() {
    let mut cluster = ModelCluster::new("abc", 300).await;
    assert_eq!(cluster.push(0..300).await, 0);
    cluster.run(3).await;
    cluster.set_members("ab");
    cluster.run(3).await;
    assert_eq!(cluster.push(300..450).await, 0);
    cluster.run(3).await;

    cluster.set_members("abc");
    cluster.run(20).await;
    assert_eq!(cluster.push(0..300).await, 0);
}

#[tokio::test(start_paused = true)]
async fn moved_streams_expire_on_time() {
    let mut cluster = ModelCluster::new("a", 300).await;
    assert_eq!(cluster.push(0..300).await, 0);
    cluster.run(50).await;
    cluster.set_members_cleanly("b");
    for (seconds, count) in [(5, 300), (10, 0)] {
        cluster.run(seconds).await;
        cluster.members["b"].tenants.evict();
        assert_eq!(cluster.count(), count);
    }
}

#[test]
fn series_of_ha_replicas_count_only_on_their_owner() {
    let mut replicas = HaReplicas::new(HaLabels {
        cluster: "cluster".to_owned(),
        replica: "__replica__".to_owned(),
    });
    let ids = [0, 1].map(|replica| ReplicaId {
        cluster: 0,
        replica,
    });
    for id in ids {
        for hash in 0..10_u64 {
            let key = RingKey::from_identity(&hash.to_be_bytes());
            replicas.insert(id, hash, SeriesPlacement::Key(key), 0);
        }
    }

    let ring = Ring::new(["b".to_owned()]);
    let owned = Arc::new(OwnedKeys::new(Some(("a", &ring))));
    replicas.reassign(&RingChange {
        owned,
        time: 1,
        ..RingChange::default()
    });
    assert_eq!((replicas.counted, replicas.tracked), (0, 20));
    assert!(
        ids.iter()
            .all(|id| replicas.refresh(*id, 7, || SeriesPlacement::UnknownKey, 2))
    );
    assert_eq!(replicas.counted, 1);
}

#[test]
fn imported_series_of_ha_replicas_count_once() {
    let tenant = Tenant::default();
    let mut active = ActiveSeries::new(&tenant, SeriesKind::Series, SeriesCapacity::new(1 << 20));
    active.set_ha_labels(Some(HaLabels {
        cluster: "cluster".to_owned(),
        replica: "__replica__".to_owned(),
    }));
    for replica in [0, 1, 1] {
        let series = (0..10).map(|number| MovedSeries {
            hash: 10 * replica + number,
            position: 7,
            last_seen: 0,
        });
        let id = ReplicaId {
            cluster: 0,
            replica,
        };
        active.import(Some(id), series);
    }
    assert_eq!((active.count(), active.tracked()), (10, 20));
}
