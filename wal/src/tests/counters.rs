//! Persistent counters that are updated atomically with commits.

use super::*;

#[tokio::test]
async fn counters_are_committed_and_survive_a_restart() {
    let folder = folder();
    let log = open(folder.path());
    let taken = log.open_counter("taken").unwrap();
    let refused = log.open_counter("refused").unwrap();
    let a = queue(&log, "a");
    let counts = vec![(taken.clone(), 3)];
    log.commit_counting(vec![append(&[&a], 1, 100)], counts)
        .await
        .unwrap();
    refused.add(2);
    assert_eq!(
        (taken.get(), log.open_counter("taken").unwrap().get()),
        (3, 3)
    );
    log.close();
    let log = open(folder.path());
    let mut counts: Vec<_> = log
        .counters()
        .iter()
        .map(|counter| (counter.name().to_owned(), counter.get()))
        .collect();
    counts.sort();
    assert_eq!(counts, [("refused".to_owned(), 2), ("taken".to_owned(), 3)]);
    let taken = log.open_counter("taken").unwrap();
    taken.add(1);
    assert_eq!(taken.get(), 4);
}

#[tokio::test]
async fn counter_matches_committed_records_after_a_kill() {
    let folder = folder();
    let log = open(folder.path());
    let taken = log.open_counter("taken").unwrap();
    let a = queue(&log, "a");
    for number in 0..20 {
        log.commit_counting(vec![append(&[&a], number, 10)], vec![(taken.clone(), 1)])
            .await
            .unwrap();
        let copied = super::folder();
        super::copy(folder.path(), copied.path());
        let found = open(copied.path());
        let queued = found.queues()[0].records;
        assert_eq!(
            found.open_counter("taken").unwrap().get(),
            queued,
            "after {number}"
        );
    }
}

#[tokio::test]
async fn refused_commit_counts_nothing() {
    let folder = folder();
    let log = open(folder.path());
    let limits = QueueLimits {
        records: Some(1),
        ..QueueLimits::default()
    };
    let a = log.queue("a", limits).unwrap();
    let taken = log.open_counter("taken").unwrap();
    for number in 0..3 {
        let _ = log
            .commit_counting(vec![append(&[&a], number, 10)], vec![(taken.clone(), 1)])
            .await;
    }
    assert_eq!(taken.get(), 1);
}

#[tokio::test]
async fn increment_without_a_commit_is_persisted() {
    let folder = folder();
    let log = open(folder.path());
    let refused = log.open_counter("refused").unwrap();
    for count in 1..=2 {
        refused.add(1);
        wait_for_stored_count(folder.path(), "refused", count).await;
    }
}

#[tokio::test]
async fn increment_after_each_commit_is_persisted() {
    let folder = folder();
    let log = open(folder.path());
    let accepted = log.open_counter("accepted").unwrap();
    let a = queue(&log, "a");
    for count in [5, 10] {
        for number in 0..5 {
            log.commit(vec![append(&[&a], number, 10)]).await.unwrap();
            accepted.add(1);
        }
        wait_for_stored_count(folder.path(), "accepted", count).await;
    }
}

async fn wait_for_stored_count(directory: &std::path::Path, counter: &str, count: u64) {
    let is_written = || {
        let copied = folder();
        copy(directory, copied.path());
        open(copied.path()).open_counter(counter).unwrap().get() == count
    };
    let written = async {
        while !is_written() {
            tokio::time::sleep(crate::PROGRESS_DELAY).await;
        }
    };
    let limit = std::time::Duration::from_secs(60);
    tokio::time::timeout(limit, written).await.unwrap();
}
