//! The situations in the manual's table of quorum.

use engine::cluster::Quorum;

use super::*;

#[test]
fn minority_refuses_samples_and_loses_none() {
    let cases: [(&str, &[(&str, &str)]); 4] = [
        ("abc", &[("a", "bc"), ("bc", "a")]),
        ("abc", &[("a", "bc")]),
        ("abc", &[("bc", "a")]),
        ("abcde", &[("ab", "cde"), ("cde", "ab")]),
    ];
    for (nodes, links) in cases {
        simulate(nodes, false, async |simulation| {
            simulation.cut(links);
            wait(30).await;
            assert_eq!(simulation.status('a').quorum, Quorum::Minority, "{links:?}");
            assert_eq!(simulation.status('c').quorum, Quorum::Majority);
            assert!(simulation.refused_by().contains(&'a'), "{links:?}");
            assert!(!simulation.refused_by().contains(&'c'), "{links:?}");

            simulation.heal();
            wait(15).await;
            simulation.assert_all_stored(15).await;
            simulation.assert_gauges_are_complete();
        });
    }
}

#[test]
fn partition_that_moves_to_another_node_loses_no_sample() {
    simulate("abc", false, async |simulation| {
        for (few, many) in [("a", "bc"), ("b", "ac"), ("c", "ab")] {
            simulation.cut(&[(few, many), (many, few)]);
            wait(15).await;
            simulation.heal();
            wait(1).await;
        }
        wait(10).await;
        simulation.assert_all_stored(20).await;
    });
}

#[test]
fn survivor_accepts_after_the_timeout_and_aggregates_after_the_command() {
    simulate("abc", false, async |simulation| {
        simulation.kill("bc").await;
        let killed_at = clock::milliseconds();
        let acknowledged = simulation.acknowledged();
        // The simulated network gives no evidence that the others are gone.
        wait(engine::cluster::OrderTimeout::DEFAULT.partition.as_secs()).await;
        assert_eq!(simulation.acknowledged(), acknowledged);
        wait(15).await;
        assert!(simulation.acknowledged() > acknowledged);

        assert_eq!(simulation.totals_after(killed_at), 0);
        let problem = simulation.status('a').quorum_problem.unwrap();
        assert!(problem.contains("`corten cluster forget`"), "{problem}");
        let summary = simulation.cluster('a').forget_missing().await.unwrap();
        assert_eq!(summary.forgotten, ["b", "c"]);
    });
}

#[test]
fn command_reaches_all_survivors_and_outlasts_a_restart() {
    simulate("abcde", false, async |simulation| {
        simulation.kill("cde").await;
        wait(15).await;
        simulation.cluster('a').forget_missing().await.unwrap();
        assert!(simulation.status('b').missing.is_empty());
        simulation.until_aggregating(RECOVERY).await;

        simulation.kill("ab").await;
        simulation.start("ab").await;
    });
}

#[test]
fn new_nodes_that_cannot_find_the_cluster_emit_nothing() {
    for (new, resolves, cause) in [
        ("d", false, "resolves to no other node"),
        ("d", true, "cannot reach the nodes"),
        ("de", true, "cannot reach the nodes"),
    ] {
        simulate("abc", true, async |simulation| {
            simulation.cut(&[(new, "abc"), ("abc", new)]);
            *simulation.network.stale_dns.lock() = (!resolves).then(Vec::new);
            simulation.start(new).await;
            wait(RECOVERY).await;
            let problem = simulation.status('d').quorum_problem.unwrap();
            assert!(problem.contains(cause), "{problem}");

            simulation.heal();
            wait(15).await;
            assert_eq!(simulation.status('d').quorum, Quorum::Majority);
        });
    }
}

#[test]
fn node_that_finds_only_itself_is_a_cluster_of_one() {
    simulate("a", false, async |simulation| {
        assert_eq!(simulation.status('a').quorum_problem, None);
    });
}

/// The replacements follow each other within the order timeout.
#[test]
fn aggregation_continues_through_replacements_under_new_names() {
    simulate("abc", false, async |simulation| {
        for (old, new, pause) in [
            ("c", "d", 0),
            ("d", "e", 10),
            ("b", "f", 0),
            ("e", "g", 10),
            ("f", "h", 0),
        ] {
            simulation.kill(old).await;
            wait(pause).await;
            assert_eq!(simulation.status('a').quorum, Quorum::Majority, "{old}");
            simulation.start(new).await;
            wait(8).await;
            assert_eq!(simulation.status('a').quorum, Quorum::Majority, "{new}");
        }
        assert!(simulation.refused_by().is_empty());
        simulation.until_aggregating(ORDER_TIMEOUT + RECOVERY).await;
    });
}

#[test]
fn aggregation_resumes_after_clean_stops() {
    simulate("abcde", false, async |simulation| {
        simulation.stop("cde").await;
        simulation.until_aggregating(RECOVERY).await;
        simulation.stop("ab").await;
        simulation.start("a").await;
        simulation.until_aggregating(ORDER_TIMEOUT + RECOVERY).await;
        assert!(simulation.refused_by().is_empty());
    });
}

#[test]
fn node_that_was_down_while_the_cluster_shrank_follows_the_majority() {
    simulate("abcde", false, async |simulation| {
        simulation.stop("a").await;
        simulation.stop("cde").await;
        simulation.start("a").await;
    });
}

#[test]
fn one_of_two_nodes_crashes_and_is_replaced() {
    simulate("ab", false, async |simulation| {
        for (old, new) in [("b", "c"), ("c", "d")] {
            simulation.kill(old).await;
            let acknowledged = simulation.acknowledged();
            wait(20).await;
            assert_eq!(simulation.status('a').quorum, Quorum::Tie);
            assert!(simulation.acknowledged() > acknowledged);
            simulation.start(new).await;
            wait(8).await;
        }
        assert!(simulation.refused_by().is_empty());
        simulation.until_aggregating(ORDER_TIMEOUT + RECOVERY).await;
    });
}

#[test]
fn crashed_node_stops_counting_after_the_timeout() {
    simulate("abc", false, async |simulation| {
        simulation.kill("c").await;
        wait(ORDER_TIMEOUT + 15).await;
        simulation.stop("b").await;
        assert_eq!(simulation.status('a').missing, ["c"]);
    });
}

#[test]
fn restart_of_all_nodes_with_stale_dns_loses_no_sample() {
    for is_clean in [true, false] {
        simulate("abc", false, async |simulation| {
            let addresses = simulation.network.resolve();
            *simulation.network.stale_dns.lock() = Some(addresses);
            if is_clean {
                simulation.stop("abc").await;
            } else {
                simulation.kill("abc").await;
            }

            simulation.start("abc").await;
            wait(30).await;
            assert_eq!(simulation.status('a').quorum, Quorum::Minority);
            simulation.heal();
            wait(15).await;
            simulation.assert_all_stored(15).await;
        });
    }
}

#[test]
fn destination_that_accepts_out_of_order_samples_needs_a_majority_only_for_aggregates() {
    simulate("abc", true, async |simulation| {
        simulation.cut(&[("a", "bc"), ("b", "ac"), ("c", "ab")]);
        let cut_at = clock::milliseconds();
        wait(15).await;
        let refused_by = simulation.refused_by();
        let acknowledged = simulation.acknowledged();
        wait(20).await;

        assert_eq!(simulation.refused_by(), refused_by);
        assert!(simulation.acknowledged() > acknowledged);
        simulation.assert_all_stored(2).await;
        assert_eq!(simulation.totals_after(cut_at), 0);
        simulation.heal();
    });
}
