//! Runs simulated clusters against floods, and checks what is kept.

mod cluster;
mod sampler;
mod spread;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::cluster::{BUDGET, SimulatedCluster, SimulatedSender, name};

fn retries(index: u64) -> String {
    format!(
        "ERROR connection to 10.0.0.{} refused, attempt {index}",
        index % 250
    )
}

fn requests(index: u64) -> String {
    format!("INFO served request {index}")
}

fn sender(service: &str, budgets: f64, line: fn(u64) -> String) -> SimulatedSender {
    SimulatedSender::new(service, budgets, line)
}

#[track_caller]
fn assert_near(actual: f64, expected: f64, tolerance: f64) {
    assert!(
        (actual / expected - 1.0).abs() <= tolerance,
        "{actual} instead of {expected}"
    );
}

/// Runs `senders` for a minute, and checks the last 40 seconds.
fn assert_budget_holds(nodes: usize, senders: Vec<SimulatedSender>) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::new(nodes, senders);
    cluster.run(20);
    let before = cluster.kept_bytes();
    cluster.run(40);
    assert_near(cluster.kept_bytes() - before, 40.0 * BUDGET, 0.08);
    for sender in &cluster.senders {
        assert_near(sender.restored_lines, sender.lines as f64, 0.08);
    }
    cluster
}

#[test]
fn everything_passes_under_the_budget_and_in_a_burst() {
    let steady = |node| sender("shop", 0.32, requests).on(node);
    let startup = sender("cart", 5.0, retries).during(30..31);
    let mut cluster = SimulatedCluster::new(3, vec![steady(0), steady(1), steady(2), startup]);
    cluster.run(90);
    assert!(cluster.senders.iter().all(SimulatedSender::is_untouched));
}

#[test]
fn flood_is_thinned_to_the_budget_and_spares_other_services() {
    for nodes in [1, 3] {
        let quiet =
            (0..3).map(|node| sender(&format!("quiet{node}"), 0.1, requests).on(node % nodes));
        let rare = sender("cart", 0.005, |index| {
            format!("ERROR order {index} is corrupt")
        });
        let senders = [sender("cart", 10.0, retries), rare]
            .into_iter()
            .chain(quiet);
        let cluster = assert_budget_holds(nodes, senders.collect());
        assert!(
            cluster.senders[1..]
                .iter()
                .all(SimulatedSender::is_untouched)
        );
        assert!(cluster.kept_bytes() < 70.0 * BUDGET);
    }
}

#[test]
fn slight_excess_is_thinned_once_the_burst_is_used() {
    let mut cluster = SimulatedCluster::new(1, vec![sender("cart", 1.06, retries)]);
    cluster.run(100);
    let before = cluster.kept_bytes();
    cluster.run(100);
    assert_near(cluster.kept_bytes() - before, 100.0 * BUDGET, 0.02);
}

#[test]
fn restarts_earn_a_flood_no_further_bursts() {
    for budgets in [2.0, 10.0] {
        let mut cluster = SimulatedCluster::new(1, vec![sender("cart", budgets, retries)]);
        for _ in 0..4 {
            cluster.run(25);
            cluster.restart(0);
        }
        assert_near(cluster.kept_budgets(0..100), 1.0, 0.05);
    }
}

#[test]
fn added_sample_rates_count_towards_the_budget() {
    for budgets in [1.5, 20.0] {
        assert_budget_holds(
            1,
            vec![sender("cart", budgets, requests).with_sample_rates()],
        );
    }
}

#[test]
fn services_share_equally_wherever_they_arrive() {
    let spread = (0..3).map(|node| sender("spread", 3.0, retries).on(node));
    let senders = [sender("local", 2.0, retries)].into_iter().chain(spread);
    let mut cluster = assert_budget_holds(3, senders.collect());
    let before = cluster.senders[0].kept_bytes;
    cluster.run(20);
    assert_near(
        cluster.senders[0].kept_bytes - before,
        20.0 * BUDGET / 2.0,
        0.08,
    );
}

/// Thirty busy services that reach all five nodes, and ten quiet ones that each reach one.
fn forty_services() -> SimulatedCluster {
    let quiet = (0..10).map(|index| sender(&format!("quiet{index}"), 0.02, requests).on(index % 5));
    let busy =
        (0..150).map(|index| sender(&format!("busy{}", index / 5), 0.009, requests).on(index % 5));
    SimulatedCluster::new(5, quiet.chain(busy).collect())
}

/// The bytes that are kept in `seconds` after `warm_up`, as a multiple of the budget.
fn measure(cluster: &mut SimulatedCluster, warm_up: i64, seconds: i64) -> f64 {
    cluster.run(warm_up);
    let before = cluster.kept_bytes();
    cluster.run(seconds);
    (cluster.kept_bytes() - before) / (seconds as f64 * BUDGET)
}

#[test]
fn small_services_on_all_nodes_get_one_share_each() {
    let mut cluster = forty_services();
    assert_near(measure(&mut cluster, 30, 40), 1.0, 0.08);
    assert!(
        cluster.senders[..10]
            .iter()
            .all(SimulatedSender::is_untouched)
    );
}

#[test]
fn more_is_kept_with_more_services_than_a_report_names() {
    let mut cluster = forty_services();
    cluster.report_entries = 16;
    assert!(measure(&mut cluster, 30, 40) > 0.95);
    assert!(
        cluster.senders[..10]
            .iter()
            .all(SimulatedSender::is_untouched)
    );

    let senders = (0..300).map(|index| sender(&format!("app{index}"), 0.02, retries).on(index % 3));
    let mut cluster = SimulatedCluster::new(3, senders.collect());
    assert_near(measure(&mut cluster, 20, 40), 1.0, 0.1);
    cluster.report_entries = 30;
    let kept = measure(&mut cluster, 10, 20);
    assert!((1.0..3.0).contains(&kept), "{kept}");
}

#[test]
fn senders_that_flush_in_turn_share_the_budget() {
    for (nodes, interval, is_one_service) in [
        (1, 10, false),
        (3, 10, false),
        (3, 30, false),
        (1, 10, true),
    ] {
        let senders = (0..5).map(|index| {
            let service = format!("app{}", if is_one_service { 0 } else { index });
            let sender = sender(&service, 0.4, retries).on(index % nodes);
            sender
                .every(interval)
                .with_phase(index as i64 * interval / 5)
        });
        let mut cluster = SimulatedCluster::new(nodes, senders.collect());
        assert_near(measure(&mut cluster, 3 * interval, 60), 1.0, 0.08);
    }
}

#[test]
fn senders_that_take_the_nodes_in_turn_count_once() {
    for (nodes, interval) in [(3, 1), (5, 1), (3, 10)] {
        let senders = (0..8).map(|index| {
            let budgets = if index < 2 { 0.06 } else { 0.3 };
            let sender = sender(&format!("app{index}"), budgets, retries).on(index % nodes);
            sender.every(interval).with_phase(index as i64).rotating()
        });
        let mut cluster = SimulatedCluster::new(nodes, senders.collect());
        assert_near(measure(&mut cluster, 60, 60), 1.0, 0.1);
        assert!(
            cluster.senders[..2]
                .iter()
                .all(SimulatedSender::is_untouched)
        );
    }
}

#[test]
fn senders_that_flush_to_random_nodes_share_the_budget() {
    // More is kept if a sender reaches each node less than once a minute.
    for (interval, tolerance) in [(10, 0.05), (30, 0.25)] {
        let senders = (0..6).map(|index| {
            let route = move |second: i64| {
                let hash = xxh3_64_with_seed(&second.to_le_bytes(), index);
                (hash as usize % 3, second)
            };
            let sender = sender(&format!("app{}", index / 2), 0.4, retries);
            let phase = index as i64 * interval / 6;
            sender.every(interval).with_phase(phase).routed(route)
        });
        let mut cluster = SimulatedCluster::new(3, senders.collect());
        cluster.run(450);
        assert_near(cluster.kept_budgets(120..420), 1.0, tolerance);
    }
}

#[test]
fn late_flood_is_thinned_like_one_on_time() {
    for lag in [70, 86_400] {
        for nodes in [1, 2] {
            let late = sender("cart", 4.0, retries).late(lag);
            assert_budget_holds(
                nodes,
                vec![late, sender("shop", 4.0, retries).on(nodes - 1)],
            );
        }
        let spread = (0..5).map(|node| sender("cart", 0.5, retries).late(lag).on(node));
        assert_budget_holds(5, spread.collect());
    }
}

#[test]
fn late_lines_add_to_the_lines_that_their_second_has() {
    for nodes in [1, 2] {
        let late = sender("cart", 0.8, retries).late(70);
        let senders = vec![late, sender("shop", 0.8, retries).on(nodes - 1)];
        let mut cluster = SimulatedCluster::new(nodes, senders);
        assert_near(measure(&mut cluster, 100, 40), 1.0, 0.08);
    }
}

#[test]
fn late_flood_that_pauses_on_all_nodes_is_still_thinned() {
    let senders = (0..3).map(|node| {
        sender("cart", 0.7, retries)
            .late(25)
            .on(node)
            .paused(40..57)
    });
    let mut cluster = SimulatedCluster::new(3, senders.collect());
    assert_near(measure(&mut cluster, 30, 40), 1.0, 0.1);
}

#[test]
fn budget_holds_if_all_patterns_of_many_services_are_rare() {
    // Lengths and words differ, so that the patterns are not grouped.
    let rare = |index: u64| {
        let words = (0..=index % 20).map(|word| name(index % 200 * 20 + word) + " ");
        words.collect()
    };
    let senders = (0..40).map(|index| sender(&format!("app{index}"), 0.04, rare));
    let mut cluster = SimulatedCluster::new(1, senders.collect());
    assert_near(measure(&mut cluster, 80, 60), 1.0, 0.1);
}

#[test]
fn ordinary_backlog_passes_at_any_speed_beside_live_pods() {
    for (nodes, speed) in [(1, 1), (2, 1), (1, 3), (2, 3), (1, 100), (2, 100)] {
        let backlog = sender("cart", 0.9, retries).backlog(600, speed);
        let live = sender("cart", 0.9, retries).on(nodes - 1);
        let mut cluster = SimulatedCluster::new(nodes, vec![backlog, live]);
        cluster.run(30);
        let is_whole = cluster.senders.iter().all(SimulatedSender::is_untouched);
        assert!(is_whole, "{nodes} nodes, speed {speed}");
    }
}

#[test]
fn flood_in_an_old_backlog_spares_its_other_seconds_and_live_lines() {
    let backlog = |budgets| {
        sender("cart", budgets, retries)
            .backlog(1800, 50)
            .rotating()
    };
    let senders = vec![
        backlog(5.0).during(0..1),
        backlog(0.5).during(2..12),
        sender("shop", 0.7, retries),
    ];
    let mut cluster = SimulatedCluster::new(3, senders);
    cluster.run(20);
    assert!(!cluster.senders[0].is_untouched());
    assert!(
        cluster.senders[1..]
            .iter()
            .all(SimulatedSender::is_untouched)
    );
}

#[test]
fn ordinary_backlog_passes_beside_a_live_flood_of_its_service() {
    let backlog = sender("cart", 0.9, retries).backlog(3600, 5);
    let mut cluster = SimulatedCluster::new(1, vec![backlog, sender("cart", 5.0, retries)]);
    cluster.run(30);
    assert!(cluster.senders[0].is_untouched());
    assert!(cluster.senders[1].kept_bytes < 40.0 * BUDGET);
}

#[test]
fn budget_holds_for_batching_and_late_senders() {
    for period in [1, 3, 5] {
        let flood = || sender("cart", 3.0, retries).every(period);
        assert_budget_holds(1, vec![flood(), flood()]);
        assert_budget_holds(1, vec![flood().without_times(), flood().without_times()]);
    }
    assert_budget_holds(
        2,
        vec![
            sender("cart", 4.0, retries).late(20),
            sender("shop", 4.0, retries).on(1),
        ],
    );
}

#[test]
fn punctual_stream_does_not_take_the_share_of_a_late_one() {
    for budgets in [0.01, 2.0] {
        assert_budget_holds(
            1,
            vec![
                sender("cart", 5.0, retries).late(15),
                sender("cart", budgets, requests),
            ],
        );
    }
}

#[test]
fn backlog_of_a_flood_gets_the_budget_of_its_seconds() {
    let mut cluster = SimulatedCluster::new(1, vec![sender("cart", 5.0, retries).every(50)]);
    cluster.run(50);
    assert_near(cluster.kept_bytes(), 50.0 * BUDGET, 0.05);
}

#[test]
fn backlog_is_not_a_flood() {
    let recent = sender("cart", 0.9, retries).every(50);
    let mut cluster = SimulatedCluster::new(2, vec![recent, sender("web", 0.05, requests).on(1)]);
    cluster.run(110);
    assert!(cluster.senders.iter().all(SimulatedSender::is_untouched));
}

#[test]
fn future_timestamps_do_not_escape() {
    assert_budget_holds(1, vec![sender("cart", 5.0, retries).late(-3600)]);
}

#[test]
fn refused_batches_are_not_a_flood() {
    let mut cluster = SimulatedCluster::new(1, vec![sender("cart", 0.8, retries)]);
    cluster.refusals = 4;
    cluster.run(30);
    assert!(cluster.senders[0].is_untouched());
}

#[test]
fn refused_batches_of_a_flood_earn_no_share() {
    let senders = (0..3).map(|node| sender("cart", 1.0, retries).on(node));
    let mut cluster = SimulatedCluster::new(3, senders.collect());
    cluster.refusals = 2;
    assert_near(measure(&mut cluster, 20, 30), 1.0, 0.08);
}

#[test]
fn names_do_not_displace_rare_errors_of_the_same_level() {
    let floods: [fn(u64) -> String; 4] = [
        |index| format!("ERROR payment failed for {} after a timeout", name(index)),
        |index| {
            format!(
                "ERROR {} could not send the file to {}",
                name(index),
                name(index + 1)
            )
        },
        |index| {
            format!(
                "ERROR 用户{}登录失败",
                char::from_u32(0x5000 + index as u32 % 3000).unwrap()
            )
        },
        |index| {
            format!(
                "ERROR {} {} {}",
                name(index),
                name(index * 3),
                name(index * 7)
            )
        },
    ];
    for flood in floods {
        let rare = |index| format!("ERROR the ledger is inconsistent in {}", name(index % 12));
        let senders = vec![
            sender("cart", 5.0, flood),
            sender("cart", 0.002, rare).during(10..60),
        ];
        assert!(assert_budget_holds(1, senders).senders[1].is_untouched());
    }
}

#[test]
fn rare_root_cause_survives_a_flood_with_the_same_message() {
    fn stack_trace(cause: &str) -> String {
        let frames: String = (0..40)
            .map(|index| format!("\n\tat {}.run(Task.java)", name(index)))
            .collect();
        format!("ERROR request failed\nServletException: failed{frames}\nCaused by: {cause}")
    }
    let senders = vec![
        sender("cart", 5.0, |_| stack_trace("SocketTimeoutException")),
        sender("cart", 0.02, |_| stack_trace("SQLException")).during(10..60),
    ];
    let mut cluster = SimulatedCluster::new(1, senders);
    cluster.run(60);
    assert!(!cluster.senders[0].is_untouched() && cluster.senders[1].is_untouched());
}

#[test]
fn lines_that_all_differ_share_bounded_patterns() {
    let distinct = |index| {
        (0..=index % 9)
            .map(|word| name(index * 9 + word) + " ")
            .collect()
    };
    let cluster = assert_budget_holds(1, vec![sender("cart", 5.0, distinct)]);
    let patterns = cluster.nodes[0].usage(cluster.now(), usize::MAX)[0]
        .patterns
        .len();
    assert!((100..=300).contains(&patterns), "{patterns}");
}

#[test]
fn exempt_lines_are_charged_only_to_their_service() {
    let audit = sender("bank", 3.0, requests).exempt();
    let senders = vec![
        audit,
        sender("shop", 0.4, requests),
        sender("bank", 1.0, retries),
    ];
    let mut cluster = SimulatedCluster::new(1, senders);
    cluster.run(60);
    assert!(
        cluster.senders[..2]
            .iter()
            .all(SimulatedSender::is_untouched)
    );
    assert!(cluster.senders[2].kept_bytes < 10.0 * BUDGET);
}

#[test]
fn lines_of_a_trace_stay_together() {
    let line = |index| format!("level=info msg=step trace_id={:x}", 1 + index / 4);
    let cluster = assert_budget_holds(1, vec![sender("cart", 5.0, line)]);
    let traces = cluster.senders[0].is_kept.chunks(4);
    let kept: Vec<_> = traces.filter(|lines| lines.contains(&true)).collect();
    let whole = kept.iter().filter(|lines| !lines.contains(&false));
    assert_near(whole.count() as f64, kept.len() as f64, 0.01);
}

#[test]
fn loop_within_one_trace_is_thinned() {
    assert_budget_holds(
        1,
        vec![sender("cart", 5.0, |_| {
            "msg=retry trace_id=4bf9".to_owned()
        })],
    );
}

#[test]
fn thinning_ends_with_the_flood_and_state_expires() {
    let senders = vec![
        sender("cart", 10.0, retries).during(0..20),
        sender("cart", 0.9, retries).during(27..40),
    ];
    let mut cluster = SimulatedCluster::new(1, senders);
    cluster.run(40);
    assert!(cluster.senders[1].is_untouched());

    let now = cluster.now();
    assert!(cluster.nodes[0].expire(now + 100));
    assert!(!cluster.nodes[0].expire(now + 130));
}

#[test]
fn partition_keeps_more() {
    let senders = (0..2).map(|node| sender("cart", 3.0, retries).on(node));
    let mut cluster = assert_budget_holds(2, senders.collect());
    cluster.is_partitioned = true;
    let before = cluster.kept_bytes();
    cluster.run(20);
    assert_near(cluster.kept_bytes() - before, 2.0 * 20.0 * BUDGET, 0.1);
}
