//! Crashes, partitions and shutdowns with the default order timeout and handoff.

use super::{scenarios::simulate, *};
use crate::cluster::OrderTimeout;

fn default_plan(
    faults: Vec<(usize, Fault, Range<u64>)>,
    outage: Option<Range<u64>>,
) -> ClusterPlan {
    let nodes = faults.iter().map(|(node, ..)| node + 1).fold(3, usize::max);
    ClusterPlan {
        skews: vec![Duration::ZERO; nodes],
        order_timeout: OrderTimeout::DEFAULT,
        outage: outage.map(|period| (FailureMode::Status(503), period)),
        ..ClusterPlan::with_faults(faults)
    }
}

/// As in a Deployment, each new node has another name and an empty disk.
#[test]
fn replacements_after_a_crash_lose_only_the_last_batch_of_the_crashed_node() {
    const CRASH: u64 = 10_000;

    for interval in [9000, 17_000, 28_000] {
        let at = |time| time..time;
        let mut faults = vec![
            (0, Fault::LostDisk, at(CRASH)),
            (3, Fault::Join, at(CRASH + 7000)),
        ];
        for node in 1..=3 {
            let time = CRASH + 5000 + node as u64 * interval;
            faults.extend([
                (node, Fault::Removal, at(time)),
                (node + 3, Fault::Join, at(time)),
            ]);
        }
        simulate(default_plan(faults, None), |simulation| {
            let last_batch = simulation.instant(CRASH) - LAG_MAX..simulation.instant(CRASH + 100);
            for id in (0..2).flat_map(|destination| simulation.missing(destination)) {
                let time = simulation.acknowledged.borrow()[&id];
                assert!(
                    last_batch.contains(&time),
                    "{interval}: {:?}",
                    time - simulation.start
                );
            }
            let lag = simulation.longest_lag(|_| true);
            assert!(
                lag < OrderTimeout::DEFAULT.short + RECOVERY_MAX,
                "{interval}: {lag:?}"
            );

            let waits = simulation.waits.borrow();
            let seconds = &waits[&(3, "0".to_owned())];
            assert!(seconds.contains(&35) && !seconds.contains(&55), "{waits:?}");
        });
    }
}

#[test]
fn node_that_leaves_a_backlog_is_awaited_for_the_long_timeout() {
    for fault in [Fault::Crash, Fault::Stop, Fault::NoPacketsOut] {
        let plan = default_plan(vec![(0, fault, 10_000..80_000)], Some(0..14_000));
        simulate(plan, ClusterSimulation::assert_all_stored);
    }
}

#[test]
fn samples_of_a_node_that_returns_after_the_short_timeout_are_stored_or_dead_letters() {
    for fault in [Fault::Crash, Fault::NoPacketsOut] {
        simulate(
            default_plan(vec![(0, fault, 10_000..70_000)], None),
            |simulation| {
                assert!(simulation.missing(1).is_subset(&simulation.dead_letters[1]));
            },
        );
    }
}

#[test]
fn rolling_restart_during_an_outage_keeps_the_order() {
    let faults = (0..3).map(|node| {
        let start = 5000 + 16_000 * node as u64;
        (node, Fault::Restart, start..start + 9000)
    });
    simulate(
        default_plan(faults.collect(), Some(0..60_000)),
        ClusterSimulation::assert_all_stored,
    );
}

#[test]
fn whole_cluster_stops_promptly_and_loses_nothing() {
    for (stagger, stop_max) in [(0, 5500), (2000, 9000), (3500, 9000)] {
        let faults =
            (0..3).map(|node| (node, Fault::Restart, 5000 + stagger * node as u64..30_000));
        simulate(
            default_plan(faults.collect(), Some(0..25_000)),
            |simulation| {
                simulation.assert_all_stored();
                let stop = simulation.longest_stop.get();
                assert!(
                    stop < Duration::from_millis(stop_max),
                    "{stagger}: {stop:?}"
                );
            },
        );
    }
}
