use std::ops::Range;

use super::*;

/// Sends the samples of these minutes. The value rises by one per second.
pub(super) fn send_minutes(node: &mut TestNode, series: &str, minutes: Range<i64>) {
    for second in (minutes.start * 60 + 15..=minutes.end * 60).step_by(15) {
        node.send(&[(series, second, second as f64)]);
    }
}

/// The output of two pods that send without delay.
fn live_output(aggregation: Aggregation, minutes: i64) -> String {
    let mut node = TestNode::new(aggregation);
    for second in (15..=minutes * 60).step_by(15) {
        node.send(&["m pod=a", "m pod=b"].map(|series| (series, second, second as f64)));
    }
    node.output("m")
}

#[test]
fn backlogs_within_the_delay_of_each_other_fill_their_own_windows() {
    for aggregation in [Aggregation::Counter, Aggregation::Sum] {
        for (lag, crashes) in [(4, false), (29, false), (4, true), (29, true)] {
            let mut node = TestNode::new(aggregation);
            for minutes in [0..3, 3..13] {
                node.run_until(minutes.end * 60);
                send_minutes(&mut node, "m pod=a", minutes.clone());
                node.run_until(node.second + lag / 2);
                if crashes {
                    let flush = node
                        .table
                        .checkpoint(&mut node.table.keys(), at(node.second));
                    node.commit(flush);
                    node.crash();
                }
                node.run_until(minutes.end * 60 + lag);
                send_minutes(&mut node, "m pod=b", minutes);
            }

            assert_eq!(
                node.output("m"),
                live_output(aggregation, 13),
                "{lag} {crashes}"
            );
        }
    }
}

#[test]
fn sample_that_another_node_held_during_a_pause_is_counted() {
    for lag in [0, 5, 29] {
        let mut node = TestNode::new(Aggregation::Counter);
        node.send(&[("m", 10, 100.0)]);
        node.run_until(20);
        let held = node.split(&request("m", 20, 150.0, None)).entries.body;
        // After this reset, no other sample includes the held increase.
        node.send(&[("m", 30, 5.0), ("m", 40, 6.0)]);
        node.run_until(42);

        node.second = 200;
        node.receiving_since = at(200);
        node.send(&[("m", 100, 7.0), ("m", 170, 8.0)]);
        node.run_until(200 + lag);
        node.receive_entries(held);

        assert_eq!(node.output("m"), "0@10 56@60 57@120 58@180", "{lag}");
    }
}

#[test]
fn long_backlogs_are_emitted_while_they_arrive() {
    let mut node = TestNode::new(Aggregation::Counter);
    for step in 0..125 {
        node.run_until(6000 + step);
        for (series, minute) in [("m pod=a", step), ("m pod=b", step - 25)] {
            if (0..100).contains(&minute) {
                send_minutes(&mut node, series, minute..minute + 1);
            }
        }
        assert!(node.emitted.len() as i64 >= step - 36, "{step}");
    }
    assert_eq!(node.output("m"), live_output(Aggregation::Counter, 100));
}

#[test]
fn live_window_is_emitted_exactly_at_the_delay() {
    let mut node = TestNode::new(Aggregation::Sum);
    node.send(&[("m", 59, 1.0), ("m", 74, 1.0), ("m", 89, 1.0)]);
    assert!(node.emitted.is_empty());

    node.run_until(90);
    assert_eq!(node.emitted.len(), 1);
}

#[test]
fn sender_that_always_lags_does_not_stop_the_output() {
    let mut node = TestNode::new(Aggregation::Sum);
    for second in (10..=640).step_by(10) {
        node.send(&[("m pod=live", second, 1.0)]);
        if second > 200 {
            node.send(&[("m pod=slow", second - 200, 1.0)]);
        }
    }
    assert_eq!(node.emitted.len(), 10);
}
