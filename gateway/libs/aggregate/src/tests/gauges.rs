use super::*;

#[test]
fn functions_use_the_last_value_at_the_end_of_the_window() {
    for (function, expected) in [
        (Aggregation::Sum, "6@60 104@120"),
        (Aggregation::Min, "2@60 4@120"),
        (Aggregation::Max, "4@60 100@120"),
        (Aggregation::Avg, "3@60 52@120"),
        (Aggregation::Count, "2@60 2@120"),
    ] {
        let mut node = TestNode::new(function);
        node.send(&[
            ("m pod=a", 10, 9.0),
            ("m pod=b", 20, 4.0),
            ("m pod=a", 60, 2.0),
            ("m pod=a", 61, 100.0),
        ]);
        assert_eq!(node.output("m"), expected, "{function:?}");
    }
}

#[test]
fn input_ends_with_a_staleness_marker_or_after_five_minutes() {
    let mut node = TestNode::new(Aggregation::Sum);
    node.send(&[
        ("m pod=a", 10, 1.0),
        ("m pod=b", 290, 2.0),
        ("m pod=b", 350, 2.0),
        ("m pod=b", 370, STALE),
    ]);
    assert_eq!(node.output("m"), "1@60 3@300 2@360 stale@420");
}

#[test]
fn late_sample_is_dropped_and_counted() {
    let mut node = TestNode::new(Aggregation::Sum);
    node.send(&[
        ("m pod=a", 10, 1.0),
        ("m pod=a", 100, 1.0),
        ("m pod=b", 50, 7.0),
    ]);

    assert_eq!(node.output("m"), "1@60 1@120");
    assert_eq!(node.counts.late_gauges, 1);
}

#[test]
fn standby_replaces_a_replica_that_cannot_scrape() {
    let mut node = TestNode::new(Aggregation::Sum);
    node.send(&[
        ("m replica=a", 40, 1.0),
        ("m replica=b", 41, 1.0),
        ("m replica=a", 55, STALE),
        ("m replica=b", 56, 2.0),
    ]);
    assert_eq!(node.output("m"), "2@60");
}

#[test]
fn failed_scrape_of_one_replica_leaves_no_gap() {
    let mut node = TestNode::new(Aggregation::Sum);
    node.send(&[
        ("m replica=a", 40, 1.0),
        ("m replica=b", 50, 2.0),
        ("m replica=a", 55, STALE),
    ]);
    assert_eq!(node.output("m"), "2@60");
}

#[test]
fn silent_replica_does_not_keep_a_gauge_alive() {
    let mut node = TestNode::new(Aggregation::Sum);
    node.send(&[
        ("m replica=a", 40, 1.0),
        ("m replica=b", 50, 2.0),
        ("m replica=b", 80, STALE),
    ]);
    assert_eq!(node.output("m"), "1@60 stale@120");
}

/// The output of a node that takes over six pods, which report a 1 in turn, each once per `period`.
fn output_after_takeover(takeover: i64, period: i64, crashes: bool) -> String {
    let mut node = TestNode::new(Aggregation::Sum);
    node.run_until(takeover);
    node.table.record_takeover(at(takeover));
    // Another node had queued these for the previous owner.
    node.send(&[
        ("m pod=0", takeover - 24, 1.0),
        ("m pod=0", takeover - 12, 1.0),
    ]);

    let step = period / 6;
    for turn in takeover / step + 1..=420 / step {
        node.send(&[(&format!("m pod={}", turn % 6), turn * step, 1.0)]);
        if crashes {
            let flush = node
                .table
                .checkpoint(&mut node.table.keys(), at(node.second));
            node.commit(flush);
            node.crash();
        }
    }
    node.output("m")
}

#[test]
fn new_owner_emits_no_partial_gauge() {
    for takeover in (1..60).step_by(7) {
        for period in [12, 60, 120, 240] {
            for crashes in [false, true] {
                let output = output_after_takeover(takeover, period, crashes);
                assert!(
                    output.split(' ').all(|sample| sample.starts_with("6@")),
                    "takeover at {takeover}, period {period}: {output}"
                );
            }
        }
    }
}

#[test]
fn gauge_resumes_with_the_first_whole_window_after_a_takeover() {
    assert!(output_after_takeover(45, 12, false).starts_with("6@120 6@180"));
    assert!(output_after_takeover(45, 60, false).starts_with("6@120 6@180"));
}

#[test]
fn takeover_spares_existing_gauges_and_long_backlogs() {
    let mut node = TestNode::new(Aggregation::Count);
    node.send(&[("m job=existing", 590, 1.0)]);
    node.table.record_takeover(at(590));
    backlogs::send_minutes(&mut node, "m job=offline", 0..10);

    assert_eq!(node.output("m job=existing"), "1@600");
    assert_eq!(node.output("m job=offline").split(' ').count(), 10);
}
