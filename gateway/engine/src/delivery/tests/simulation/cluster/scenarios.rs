//! Faults that last longer than the order timeout, or that affect all nodes.

use super::*;

pub(super) fn simulate(plan: ClusterPlan, check: impl FnOnce(&ClusterSimulation)) {
    clock::run(async { check(&Box::pin(ClusterSimulation::run(plan)).await) });
}

fn with_outage(faults: Vec<(usize, Fault, Range<u64>)>, outage: Range<u64>) -> ClusterPlan {
    ClusterPlan {
        outage: Some((FailureMode::Status(503), outage)),
        ..ClusterPlan::with_faults(faults)
    }
}

#[test]
fn backlog_of_a_node_that_returns_late_is_kept_whole() {
    for fault in [Fault::Crash, Fault::Stop] {
        simulate(
            with_outage(vec![(0, fault, 10_000..100_000)], 0..20_000),
            |simulation| {
                let missing = simulation.missing(0);
                assert!(!missing.is_empty() && missing.is_subset(&simulation.dead_letters[0]));
                assert!(simulation.longest_lag(|_| true) < ORDER_TIMEOUT + RECOVERY_MAX);
                simulation.assert_unmoved_series_are_current();
            },
        );
    }
}

#[test]
fn stuck_node_delays_moved_series_only_for_the_timeout() {
    let faults = vec![
        (0, Fault::BrokenEgress, 2000..120_000),
        (1, Fault::Stop, 10_000..20_000),
    ];
    simulate(ClusterPlan::with_faults(faults), |simulation| {
        let state = simulation.backends[1].state();
        let owners = simulation.owners();
        let during_fault = state
            .stored
            .iter()
            .filter(|(_, time)| **time < simulation.instant(115_000));
        let moved = during_fault
            .map(|(id, _)| state.items[*id as usize])
            .filter(|item| owners[item.series as usize] == 1);
        assert!(moved.map(|item| item.time).max() > Some(110_000));
        drop(state);

        simulation.assert_unmoved_series_are_current();
        assert!(simulation.missing(1).is_subset(&simulation.dead_letters[1]));
    });
}

#[test]
fn order_survives_an_outage_that_is_longer_than_the_timeout() {
    let faults = vec![
        (0, Fault::Join, 5000..6000),
        (1, Fault::Decommission, 15_000..16_000),
    ];
    simulate(
        with_outage(faults, 0..200_000),
        ClusterSimulation::assert_all_stored,
    );
}

#[test]
fn staggered_restart_of_all_nodes_keeps_their_backlogs() {
    for fault in [Fault::Crash, Fault::Stop] {
        let faults = (0..3).map(|node| (node, fault, 5000..15_000 + 12_000 * node as u64));
        simulate(
            with_outage(faults.collect(), 0..14_000),
            ClusterSimulation::assert_all_stored,
        );
    }
}

#[test]
fn fault_of_all_nodes_does_not_empty_the_ring() {
    let faults = (0..3).map(|node| (node, Fault::FullDisk, 2000 + 5000 * node as u64..30_000));
    simulate(ClusterPlan::with_faults(faults.collect()), |simulation| {
        let requests = simulation.requests.borrow();
        let during_fault = requests
            .iter()
            .filter(|(_, period, _)| (18..30).contains(&period.start.as_secs()));
        assert_eq!(
            during_fault
                .map(|(node, ..)| *node)
                .collect::<BTreeSet<_>>()
                .len(),
            3
        );
        simulation.assert_all_stored();
    });
}

#[test]
fn backend_that_accepts_out_of_order_samples_is_not_kept_waiting() {
    let plan = ClusterPlan {
        accepts_out_of_order: true,
        ..ClusterPlan::with_faults(vec![(0, Fault::Crash, 5000..40_000)])
    };
    simulate(plan, |simulation| {
        assert!(simulation.longest_lag(|_| true) <= LAG_MAX)
    });
}

/// The second node crashes while the first rejoins, so some nodes skip a ring that others use.
#[test]
fn order_survives_a_crash_during_a_handover() {
    for second_crash in (8000..9400).step_by(200) {
        let faults = vec![
            (0, Fault::Crash, 5000..5500),
            (1, Fault::Crash, second_crash..second_crash + 500),
        ];
        simulate(
            with_outage(faults, 0..20_000),
            ClusterSimulation::assert_all_stored,
        );
    }
}

#[test]
fn second_partition_leaves_minorities_and_no_tie() {
    let faults = vec![
        (0, Fault::NoPacketsOut, 5000..40_000),
        (1, Fault::NoPacketsIn, 19_000..36_000),
    ];
    simulate(with_outage(faults, 2000..47_000), |simulation| {
        assert_eq!(*simulation.tie.borrow(), None);
        simulation.assert_all_stored();
    });
}

#[test]
fn samples_that_a_tie_reorders_are_dead_letters() {
    for fault in [Fault::NoPacketsIn, Fault::NoPacketsOut] {
        let plan = ClusterPlan {
            skews: vec![Duration::ZERO; 2],
            ..with_outage(vec![(0, fault, 5000..30_000)], 2000..35_000)
        };
        simulate(plan, |simulation| {
            assert!(simulation.tie.borrow().is_some());
            simulation.assert_all_stored();
        });
    }
}
