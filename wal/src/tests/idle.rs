//! Tests of the calls that keep unused queues and counters cheap.

use super::{append, drain, folder, open, queue};

#[tokio::test]
async fn backlogs_omit_empty_queues_and_state() {
    let directory = folder();
    let wal = open(directory.path());
    let [data, state, _empty] = ["data", "state", "empty"].map(|name| queue(&wal, name));
    state.mark_as_state();

    let mut revision = wal.idle_revision();
    for number in 0..2 {
        wal.shared().index().prune_backlogged();
        wal.commit(vec![append(&[&data, &state], number, 8)])
            .await
            .unwrap();
        assert!(wal.backlogs().iter().map(|stats| &*stats.name).eq(["data"]));
        assert_eq!(wal.idle_revision(), None);

        drain(&data).await;
        assert!(wal.idle_revision() > revision);
        revision = wal.idle_revision();
    }
    wal.remove_queue("empty").unwrap();
    assert!(wal.idle_revision() > revision);

    wal.close();
    assert_eq!(open(directory.path()).backlogs()[0].name, "state");
}

#[test]
fn removed_counters_stay_removed_and_their_total_is_kept() {
    let directory = folder();
    let wal = open(directory.path());
    let total = wal.open_counter("total").unwrap();
    for name in ["a", "b"] {
        wal.open_counter(name).unwrap().add(5);
    }
    wal.sync_progress().unwrap();

    assert!(!wal.remove_counter("total", None), "it has a handle");
    for name in ["a", "b"] {
        assert!(wal.remove_counter(name, Some(&total)));
    }
    // It reuses a slot whose stored value is the same.
    wal.open_counter("c").unwrap().add(5);
    wal.sync_progress().unwrap();
    wal.abort();

    let counters = open(directory.path()).counters();
    let values: Vec<_> = counters
        .iter()
        .map(|counter| (counter.name(), counter.get()))
        .collect();
    assert_eq!(values, [("total", 10), ("c", 5)]);
}
