//! Three nodes after a tail sampler, which delays the lines that have a trace ID.

use std::ops::Range;

use super::{assert_near, cluster::SimulatedCluster, sender};

const LAG_SECONDS: i64 = 25;
const END_SECOND: i64 = 137;

/// Returns the node to which the request of a second is sent.
type LoadBalancer = fn(i64) -> usize;

/// To one node, to all in turn, and to all unevenly.
const BALANCERS: [LoadBalancer; 3] = [
    |_| 1,
    |second| second as usize % 3,
    |second| second as usize % 5 % 3,
];

struct NodeOutage {
    node: usize,
    seconds: Range<i64>,
    /// Whether the next node takes over its waiting lines.
    hands_off: bool,
}

struct SamplerFaults {
    outages: &'static [NodeOutage],
    /// The seconds in which all nodes hold their lines, because the owner of a trace is unknown.
    pauses: &'static [Range<i64>],
}

impl SamplerFaults {
    fn receiver(&self, node: usize, second: i64) -> usize {
        let mut outages = self.outages.iter();
        let is_down = outages.any(|outage| outage.node == node && outage.seconds.contains(&second));
        (node + usize::from(is_down)) % 3
    }

    /// The node and the second at which the lines that `node` has received in `second` leave.
    fn release(&self, mut node: usize, second: i64) -> (usize, i64) {
        let mut due = second + LAG_SECONDS;
        for outage in self.outages {
            if outage.node != node || !(second..=due).contains(&outage.seconds.start) {
                continue;
            }
            (node, due) = if outage.hands_off {
                ((node + 1) % 3, outage.seconds.start + LAG_SECONDS)
            } else {
                (node, outage.seconds.end + LAG_SECONDS)
            };
        }
        let pause = self.pauses.iter().find(|pause| pause.contains(&due));
        (node, pause.map_or(due, |pause| pause.end))
    }
}

fn traced(index: u64) -> String {
    match index % 2 {
        0 => format!("INFO received order {index} {}", "Mozilla/5.0 ".repeat(25)),
        _ => format!("DEBUG loaded cart {index} db.query=1"),
    }
}

/// Runs a noisy service with late and punctual lines, and checks that a quiet one is untouched.
fn run(balancer: LoadBalancer, faults: &'static SamplerFaults) -> SimulatedCluster {
    let receiver = move |second, offset| faults.receiver((balancer(second) + offset) % 3, second);
    let late = |offset: usize| move |second| faults.release(receiver(second, offset), second);
    let senders = [
        sender("payments", 0.17, |index| {
            format!("INFO charging order {index} card")
        })
        .routed(late(1)),
        sender("checkout", 2.03, traced).routed(late(0)),
        sender("checkout", 0.04, |index| {
            format!("refreshed price list {index}")
        })
        .routed(move |second| (receiver(second, 0), second)),
    ];
    let senders = senders.map(|sender| sender.every(1).with_phase_ticks(4).during(0..END_SECOND));
    let mut cluster = SimulatedCluster::new(3, senders.into());
    cluster.budget = 6_000.0;
    for second in 0..END_SECOND + 2 * LAG_SECONDS {
        for outage in faults.outages {
            if outage.seconds.contains(&second) {
                cluster.restart(outage.node);
            }
        }
        cluster.run(1);
    }
    assert!(cluster.senders[0].is_untouched());
    cluster
}

#[test]
fn punctual_lines_leave_the_share_of_their_second_to_late_ones() {
    for balancer in BALANCERS {
        let cluster = run(
            balancer,
            &SamplerFaults {
                outages: &[],
                pauses: &[],
            },
        );
        // In the first and the last of these, only one of the streams is thinned or arrives. The
        // seconds before them have the burst and its repayment.
        for seconds in [20..35, 35..112, 112..END_SECOND] {
            assert_near(cluster.kept_budgets(seconds), 1.0, 0.08);
        }
    }
}

#[test]
fn late_flood_is_thinned_from_its_first_batch_after_a_pause() {
    let cluster = run(
        BALANCERS[0],
        &SamplerFaults {
            outages: &[],
            pauses: &[60..70, 92..109],
        },
    );
    // The quiet service reports no demand during a pause, so its lines add to the budget.
    for seconds in [35..40, 40..45, 67..72, 72..84] {
        assert_near(cluster.kept_budgets(seconds), 1.17, 0.15);
    }
}

const RESTARTS_AND_KILL: SamplerFaults = SamplerFaults {
    outages: &[
        NodeOutage {
            node: 0,
            seconds: 29..37,
            hands_off: true,
        },
        NodeOutage {
            node: 1,
            seconds: 39..47,
            hands_off: true,
        },
        NodeOutage {
            node: 2,
            seconds: 49..57,
            hands_off: true,
        },
        NodeOutage {
            node: 0,
            seconds: 92..127,
            hands_off: false,
        },
    ],
    pauses: &[29..39, 39..49, 49..67, 92..109, 127..137],
};

#[test]
fn budget_holds_through_a_rolling_restart_and_a_kill() {
    let owners: [LoadBalancer; 3] = [|_| 0, |_| 1, |_| 2];
    for owner in owners {
        let cluster = run(owner, &RESTARTS_AND_KILL);
        let kept = cluster.kept_budgets(10..END_SECOND);
        assert!((0.95..1.1).contains(&kept), "{kept}");
    }
}

/// The first two releases reach all nodes at once, before any of them knows of the flood.
#[test]
fn budget_holds_through_those_faults_for_a_service_on_several_nodes() {
    for balancer in &BALANCERS[1..] {
        let cluster = run(*balancer, &RESTARTS_AND_KILL);
        assert_near(cluster.kept_budgets(24..END_SECOND), 1.0, 0.1);
    }
}

#[test]
fn excess_that_no_node_could_see_is_repaid() {
    // Each node releases its third of the first seconds alone, after its restart.
    const RESTARTS: SamplerFaults = SamplerFaults {
        outages: &[
            NodeOutage {
                node: 0,
                seconds: 27..36,
                hands_off: false,
            },
            NodeOutage {
                node: 1,
                seconds: 37..46,
                hands_off: false,
            },
            NodeOutage {
                node: 2,
                seconds: 47..56,
                hands_off: false,
            },
        ],
        pauses: &[],
    };
    let cluster = run(BALANCERS[1], &RESTARTS);
    let kept = [0..45, 45..END_SECOND].map(|seconds| cluster.kept_budgets(seconds));
    assert!(kept[0] > 1.5 && (0.6..0.95).contains(&kept[1]), "{kept:?}");
}
