//! Fair shares: a backlog causes backpressure only for the commits that would add to it.

use tempfile::TempDir;

use super::{append, drain, folder, options};
use crate::{CommitError, Policy, Pool, Queue, QueueLimits, Wal};

const BUDGET: u64 = 1 << 20;
const RECORD: usize = 4000;

fn open() -> (TempDir, Wal) {
    let folder = folder();
    let mut options = options(folder.path());
    options.budget_bytes = Some(BUDGET);
    let log = Wal::open(options).unwrap();
    (folder, log)
}

fn pooled(log: &Wal, name: &str, pool: Pool, limits: QueueLimits) -> Queue {
    let queue = log.queue(name, limits).unwrap();
    queue.join_pool(pool).unwrap();
    queue
}

fn tenant(log: &Wal, destination: &str, tenant: &str) -> Queue {
    let name = format!("{destination}/{tenant}");
    let pool = Pool::Destination(destination.into());
    pooled(log, &name, pool, QueueLimits::default())
}

async fn offer(log: &Wal, queue: &Queue, size: usize) -> Result<(), CommitError> {
    log.commit(vec![append(&[queue], 0, size)]).await
}

/// Commits until the WAL refuses, and returns the percentage of the budget that the queue holds.
async fn saturate(log: &Wal, queue: &Queue) -> u64 {
    for _ in 0..1000 {
        if let Err(error) = offer(log, queue, RECORD).await {
            assert_eq!(error, CommitError::LogFull);
            return queue.stats().unwrap().bytes * 100 / BUDGET;
        }
    }
    panic!("{queue:?} was never refused");
}

#[tokio::test]
async fn only_queue_uses_nearly_the_whole_budget() {
    let (_folder, log) = open();
    assert_eq!(saturate(&log, &tenant(&log, "tempo", "a")).await, 93);
    assert_eq!(
        offer(&log, &tenant(&log, "tempo", "new"), RECORD).await,
        Ok(())
    );
}

#[tokio::test]
async fn competing_queues_hold_space_in_proportion_to_their_weights() {
    let (_folder, log) = open();
    let [heavy, light] = ["heavy", "light"].map(|name| tenant(&log, "tempo", name));
    heavy.set_weight(3);
    for _ in 0..100 {
        let _ = offer(&log, &heavy, 3 * RECORD).await;
        let _ = offer(&log, &light, RECORD).await;
    }
    let ratio = heavy.pending_bytes() as f64 / light.pending_bytes() as f64;
    assert!((2.7..3.3).contains(&ratio), "{ratio}");
}

#[tokio::test]
async fn dead_destination_with_many_tenants_leaves_space_for_another() {
    let (_folder, log) = open();
    let healthy = tenant(&log, "mimir", "a");
    for name in 0..40 {
        saturate(&log, &tenant(&log, "tempo", &name.to_string())).await;
    }
    let share = saturate(&log, &healthy).await;
    assert!(share >= 15, "{share} %");
    assert!(log.room().0 <= BUDGET);
}

#[tokio::test]
async fn quiet_tenant_is_admitted_after_its_destination_lost_space_to_another() {
    let (_folder, log) = open();
    let quiet = tenant(&log, "loki", "quiet");
    let other = tenant(&log, "tempo", "a");
    saturate(&log, &tenant(&log, "loki", "noisy")).await;
    saturate(&log, &other).await;
    assert_eq!(offer(&log, &quiet, 1000).await, Ok(()));
    assert_eq!(offer(&log, &quiet, 1000).await, Ok(()));
}

#[tokio::test]
async fn staging_queues_together_take_half_of_the_budget() {
    let (_folder, log) = open();
    for name in ["a", "b", "c"] {
        saturate(
            &log,
            &pooled(&log, name, Pool::Staging, QueueLimits::default()),
        )
        .await;
    }
    let percent = log.room().0 * 100 / BUDGET;
    assert!((45..=55).contains(&percent), "{percent} %");
}

#[tokio::test]
async fn transfer_to_an_empty_queue_is_admitted_when_the_wal_is_full() {
    let (_folder, log) = open();
    let busy = tenant(&log, "tempo", "a");
    let empty = tenant(&log, "tempo", "b");
    offer(&log, &busy, RECORD).await.unwrap();
    saturate(&log, &log.queue("no pool", QueueLimits::default()).unwrap()).await;
    assert_eq!(offer(&log, &empty, RECORD).await, Err(CommitError::LogFull));
    let transfer = empty.for_transfer();
    assert_eq!(offer(&log, &transfer, RECORD).await, Ok(()));
    assert_eq!(
        offer(&log, &transfer, RECORD).await,
        Err(CommitError::LogFull)
    );
}

#[tokio::test]
async fn commit_above_a_limit_or_the_budget_waits_instead_of_failing_permanently() {
    let (_folder, log) = open();
    let limits = QueueLimits {
        bytes: Some(5000),
        ..QueueLimits::default()
    };
    let queue = pooled(&log, "loki/a", Pool::Destination("loki".into()), limits);
    for size in [6000, 2 * BUDGET as usize] {
        assert_eq!(offer(&log, &queue, size).await, Ok(()));
        assert!(offer(&log, &queue, size).await.unwrap_err().is_retryable());
        assert_eq!(drain(&queue).await.len(), 1);
    }
}

#[tokio::test]
async fn drop_oldest_bounds_the_destination_and_drops_from_its_largest_queue() {
    let (_folder, log) = open();
    let limits = QueueLimits {
        bytes: Some(100_000),
        policy: Policy::DropOldest,
        ..QueueLimits::default()
    };
    let [quiet, a, b] = ["quiet", "a", "b"]
        .map(|name| pooled(&log, name, Pool::Destination("tempo".into()), limits));
    offer(&log, &quiet, RECORD).await.unwrap();
    for _ in 0..100 {
        offer(&log, &a, RECORD).await.unwrap();
        offer(&log, &b, RECORD).await.unwrap();
    }
    assert!(log.room().0 <= 100_000, "{:?}", log.room());
    assert_eq!(quiet.stats().unwrap().records, 1);
    assert!(log.queues().iter().all(crate::QueueStats::balances));
}

#[tokio::test]
async fn drop_oldest_also_applies_when_the_share_is_used_up() {
    let (_folder, log) = open();
    let limits = QueueLimits {
        policy: Policy::DropOldest,
        ..QueueLimits::default()
    };
    let queue = pooled(&log, "a", Pool::Destination("tempo".into()), limits);
    for _ in 0..600 {
        offer(&log, &queue, RECORD).await.unwrap();
    }
    let stats = queue.stats().unwrap();
    assert!(
        stats.bytes > BUDGET / 2 && stats.bytes <= BUDGET,
        "{stats:?}"
    );
    assert!(stats.dropped["budget_log"] > 0);
}

#[tokio::test]
async fn orphaned_queues_stay_for_commits_that_can_be_retried_and_leave_them_space() {
    for tenants in [1, 40] {
        let (_folder, log) = open();
        let orphans = Vec::from_iter((0..tenants).map(|it| tenant(&log, "gone", &it.to_string())));
        for orphan in &orphans {
            saturate(&log, orphan).await;
        }
        for orphan in &orphans {
            orphan.set_orphaned(true);
        }
        let orphaned = log.pending_bytes();
        assert!((BUDGET / 10 * 9..BUDGET / 50 * 49).contains(&orphaned));

        let [dead, healthy] = ["loki", "tempo"].map(|name| tenant(&log, name, "a"));
        assert!(saturate(&log, &dead).await >= 5);
        for _ in 0..20 {
            for _ in 0..5 {
                offer(&log, &healthy, RECORD).await.unwrap();
            }
            assert_eq!(drain(&healthy).await.len(), 5);
        }
        assert!(log.queues().iter().all(|queue| queue.dropped.is_empty()));
        assert!(log.pending_bytes() <= orphaned + BUDGET / 8);
    }
}

fn dead_letters(log: &Wal, destination: &str) -> Queue {
    let queue = log.queue("letters", QueueLimits::default()).unwrap();
    queue.make_expendable(Pool::Destination(destination.into()));
    queue
}

#[tokio::test]
async fn expendable_records_keep_half_of_the_share_unless_a_commit_cannot_be_retried() {
    for destination in ["tempo", "loki"] {
        let (_folder, log) = open();
        let _shares =
            ["tempo", "loki"].map(|name| log.reserve_share(Pool::Destination(name.into())));
        let letters = dead_letters(&log, "tempo");
        for _ in 0..300 {
            offer(&log, &letters, RECORD).await.unwrap();
        }
        assert!(letters.pending_bytes() > BUDGET / 10 * 6);

        let live = tenant(&log, destination, "a");
        assert!(saturate(&log, &live).await >= 40);
        let percent = letters.pending_bytes() * 100 / BUDGET;
        assert!((36..=38).contains(&percent), "{percent} %");
        assert!(log.room().1.unwrap() <= BUDGET - log.pending_bytes() + 2 * RECORD as u64);

        assert!(saturate(&log, &live.without_retry()).await >= 50);
        assert!(letters.pending_bytes() < BUDGET / 10 * 3);
    }
}

#[tokio::test]
async fn rejected_backlog_becomes_protected_records_while_clients_refill_the_share() {
    let (_folder, log) = open();
    let live = tenant(&log, "tempo", "a");
    let letters = dead_letters(&log, "tempo");
    let mut reader = live.reader().unwrap();
    for _ in 0..100 {
        saturate(&log, &live).await;
        let entry = super::next(&mut reader).await;
        offer(&log, &letters, RECORD).await.unwrap();
        live.ack(entry.position, crate::Outcome::Delivered);
    }
    assert_eq!(letters.pending_records(), 100);
}

#[tokio::test]
async fn capped_records_are_evicted_first_and_never_replace_protected_ones() {
    let (_folder, log) = open();
    let letters = dead_letters(&log, "tempo");
    let capped = log.queue("capped", QueueLimits::default()).unwrap();
    capped.make_capped(Pool::Destination("tempo".into()));
    for _ in 0..50 {
        offer(&log, &letters, RECORD).await.unwrap();
    }
    offer(&log, &capped, RECORD).await.unwrap();
    saturate(&log, &tenant(&log, "tempo", "a")).await;
    assert_eq!(capped.pending_records(), 0);
    for _ in 0..20 {
        offer(&log, &capped, RECORD).await.unwrap();
    }
    assert_eq!(letters.pending_records(), 50);
}

#[tokio::test]
async fn orphaned_queue_is_evicted_when_space_runs_out_for_commits_without_a_retry() {
    let (_folder, log) = open();
    let orphan = tenant(&log, "gone", "a");
    let live = tenant(&log, "tempo", "a").without_retry();
    saturate(&log, &orphan).await;
    orphan.set_orphaned(true);
    offer(&log, &live, RECORD).await.unwrap();
    assert!(orphan.stats().unwrap().dropped.is_empty());

    assert!(saturate(&log, &live).await >= 65);
    let stats = orphan.stats().unwrap();
    assert_eq!(
        (stats.items, stats.dropped["orphaned"]),
        (0, stats.accepted)
    );
}

#[tokio::test]
async fn orphaned_queue_survives_a_used_up_share_while_space_is_free() {
    let (_folder, log) = open();
    let orphan = tenant(&log, "gone", "a");
    for _ in 0..10 {
        offer(&log, &orphan, RECORD).await.unwrap();
    }
    orphan.set_orphaned(true);
    let staging = pooled(&log, "sampler", Pool::Staging, QueueLimits::default());
    assert!(saturate(&log, &staging.without_retry()).await >= 40);
    assert_eq!(orphan.stats().unwrap().records, 10);
}

#[tokio::test]
async fn destination_without_a_queue_keeps_its_share_while_it_is_reserved() {
    let (_folder, log) = open();
    let dead = tenant(&log, "loki", "a");
    let share = log.reserve_share(Pool::Destination("mimir".into()));
    assert!(saturate(&log, &dead).await <= 75);
    drop(share);
    assert_eq!(saturate(&log, &dead).await, 93);
}

/// The commits until the share of the first queue is used up, if each adds a record to every queue.
fn forecast_commits(log: &Wal, queues: &[&Queue], record_bytes: u64) -> f64 {
    let growth = queues.iter();
    let growth = growth.map(|queue| (queue.name().to_owned(), record_bytes as f64));
    log.forecast(&growth.collect::<Vec<_>>())[0].seconds_until_share
}

#[tokio::test]
async fn forecast_predicts_the_first_refusal() {
    for (names, is_shared) in [
        (&[("tempo", "a")][..], false),
        (&[("tempo", "a"), ("tempo", "b")][..], false),
        (&[("tempo", "a"), ("loki", "a")][..], false),
        (&[("tempo", "a"), ("archive", "a")][..], true),
    ] {
        let (_folder, log) = open();
        let queues: Vec<_> = names
            .iter()
            .map(|(to, name)| tenant(&log, to, name))
            .collect();
        let queues: Vec<_> = queues.iter().collect();
        let commit = || {
            let sets = queues.chunks(if is_shared { queues.len() } else { 1 });
            log.commit(
                sets.zip(0..)
                    .map(|(set, number)| append(set, number, RECORD))
                    .collect(),
            )
        };
        commit().await.unwrap();
        let record_bytes = queues[0].pending_bytes();
        let predicted = forecast_commits(&log, &queues, record_bytes);

        let mut admitted = 0.0;
        while commit().await.is_ok() {
            admitted += 1.0;
            assert!(forecast_commits(&log, &queues, record_bytes) > 0.0);
        }
        assert!(
            (predicted - admitted).abs() <= 2.0,
            "{names:?}: {predicted} instead of {admitted}"
        );
        // The rate of accepted data falls during refusals.
        assert_eq!(forecast_commits(&log, &queues, 0), 0.0, "{names:?}");

        drain(queues[0]).await;
        assert!(forecast_commits(&log, &queues, record_bytes) > 0.0);
    }
}

#[tokio::test]
async fn queue_is_at_its_limit_from_the_first_overflow_until_it_shrinks() {
    for policy in [Policy::Refuse, Policy::DropOldest] {
        let (_folder, log) = open();
        let limits = QueueLimits {
            bytes: Some(RECORD as u64 * 41 / 2),
            policy,
            ..QueueLimits::default()
        };
        let queue = pooled(&log, "tempo/a", Pool::Destination("tempo".into()), limits);
        let is_at_limit = || log.forecast(&[("tempo/a".to_owned(), 0.0)])[0].is_at_limit;

        for offered in 1..=30 {
            let _ = offer(&log, &queue, RECORD).await;
            let has_overflowed = queue.pending_records() < offered;
            assert_eq!(is_at_limit(), has_overflowed, "{policy:?} {offered}");
        }
        assert!(is_at_limit());
        drain(&queue).await;
        assert!(!is_at_limit());
    }
}
