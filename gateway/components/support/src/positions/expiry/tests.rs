use super::*;
use crate::positions::tests::{TestProcess, position_counters};

const DOCKER: &str = "loki.source.docker.a";

fn store(process: &TestProcess, id: &str) -> PositionStore<1> {
    PositionStore::load(&process.services, id, ["time"]).unwrap()
}

fn save(store: &PositionStore<1>, keys: impl IntoIterator<Item = u64>) {
    for key in keys {
        store.for_key(key).unwrap().set([key]);
    }
}

fn keys(store: &PositionStore<1>) -> Vec<u64> {
    store.entries().into_iter().map(|(key, _)| key).collect()
}

#[tokio::test(start_paused = true)]
async fn absence_is_summed_across_restarts_and_excludes_downtime() {
    let mut process = TestProcess::start(&[DOCKER]);
    save(&store(&process, DOCKER), [1, 2]);
    for (hours, expected) in [(96, vec![1, 2]), (95, vec![1, 2]), (2, vec![1])] {
        process = process.restart(&[DOCKER]).await;
        let positions = store(&process, DOCKER);
        positions.set_targets(Some([1].into()));
        process.run_for_hours(hours).await;
        assert_eq!(keys(&positions), expected);
    }
    let process = process.restart(&[DOCKER]).await;
    assert_eq!(position_counters(&process.services).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn target_that_returns_briefly_gets_another_eight_days() {
    let mut process = TestProcess::start(&[DOCKER]);
    let positions = store(&process, DOCKER);
    save(&positions, [1, 2]);
    positions.set_targets(Some([].into()));
    process.run_for_hours(190).await;
    positions.set_targets(Some([1].into()));
    drop(positions);

    let mut process = process.restart(&[DOCKER]).await;
    let positions = store(&process, DOCKER);
    positions.set_targets(Some([].into()));
    process.run_for_hours(190).await;
    assert_eq!(keys(&positions), [1]);
}

#[tokio::test(start_paused = true)]
async fn position_stays_while_it_is_read_or_its_target_may_exist() {
    let mut process = TestProcess::start(&[DOCKER]);
    let positions = store(&process, DOCKER);
    save(&positions, [1, 2]);
    process.run_for_hours(200).await;
    positions.set_targets(None);
    process.run_for_hours(200).await;
    assert_eq!(keys(&positions), [1, 2]);

    let _reader = positions.for_key(1).unwrap();
    positions.set_targets(Some([].into()));
    process.run_for_hours(200).await;
    assert_eq!(keys(&positions), [1]);
}

#[tokio::test(start_paused = true)]
async fn removed_components_keep_only_positions_that_outlive_them() {
    let kept = ["loki.source.journal.a", "otelcol.receiver.awss3.a"];
    let mut process = TestProcess::start(&["foreach.a"]);
    for kind in EXPIRING_TYPES {
        save(&store(&process, &format!("foreach.a/pod/{kind}a")), [1]);
    }
    for id in kept {
        save(&store(&process, id), [1]);
    }
    process.run_for_hours(191).await;
    let stored = registry::stored_components(&process.services).unwrap();
    assert_eq!(stored.len(), EXPIRING_TYPES.len() + kept.len());
    process.run_for_hours(2).await;
    let tables = registry::all_tables(&process.services).unwrap();
    let ids: HashSet<&str> = tables.iter().map(|(id, _)| id.as_str()).collect();
    assert_eq!(ids, kept.into());
    assert_eq!(position_counters(&process.services).len(), 4);
}

#[tokio::test(start_paused = true)]
async fn counter_with_a_handle_is_removed_later() {
    let mut process = TestProcess::start(&[]);
    save(&store(&process, DOCKER), [1]);
    let handles = process.services.wal().counters();
    process.run_for_hours(200).await;
    assert!(keys(&store(&process, DOCKER)).is_empty());
    drop(handles);
    process.run_for_hours(1).await;
    assert!(position_counters(&process.services).is_empty());
}

/// An earlier release keeps unused slots, and reuses a slot without regard to its annotations.
#[tokio::test(start_paused = true)]
async fn leftovers_of_an_earlier_release_are_removed() {
    let mut process = TestProcess::start(&[]);
    let positions = store(&process, DOCKER);
    positions.for_path(1, "/a.log").unwrap().set([5]);
    drop(positions);
    process.run_for_hours(190).await;
    for (name, change) in [("0:key", 1), ("3:time", 9)] {
        let name = format!("position:{DOCKER}:{name}");
        let counter = process.services.wal().open_counter(&name).unwrap();
        counter.add(change);
    }

    let mut process = process.restart(&[DOCKER]).await;
    let positions = store(&process, DOCKER);
    assert_eq!((positions.get(2), positions.path(2)), (Some([5]), None));
    process.run_for_hours(1).await;
    assert_eq!(
        position_counters(&process.services),
        ["0:key", "0:time"].map(|name| format!("position:{DOCKER}:{name}"))
    );
    positions.set_targets(Some([].into()));
    process.run_for_hours(190).await;
    assert_eq!(keys(&positions), [2]);
}

#[tokio::test(start_paused = true)]
async fn limit_evicts_only_the_longest_missing() {
    let mut process = TestProcess::start(&[DOCKER]);
    let positions = store(&process, DOCKER);
    save(&positions, 1..=4);
    for present in (1..=3).rev() {
        positions.set_targets(Some((1..=present).collect()));
        process.run_for_hours(1).await;
    }
    limit_missing(&mut positions.table.lock(), 1);
    assert_eq!(keys(&positions), [1, 2]);
}
