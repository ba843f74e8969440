//! The node's own clock is wrong for a while.

use super::*;

const DAY: i64 = 86_400;

/// Scrapes a series that grows by one every 15 seconds, while the node's clock is off by `error`
/// for `duration` seconds. The samples have the same error if `is_scraped`. Returns the node at
/// second 900.
fn run(
    aggregation: Aggregation,
    (error, duration): (i64, i64),
    is_scraped: bool,
    crashes: bool,
) -> TestNode {
    let mut node = TestNode::new(aggregation);
    node.advance = error.abs() * 1000;
    for scrape in 0..=60 {
        let second = scrape * 15;
        let is_wrong = (300..300 + duration).contains(&second);
        let clock = second + if is_wrong { error } else { 0 };
        node.second = clock - 15;
        node.run_until(clock);

        let time = if is_scraped { clock } else { second };
        node.receive(&request("m_count", time, (1000 + scrape) as f64, None));
        if crashes && !is_wrong {
            node.crash();
        }
    }
    node
}

#[test]
fn aggregates_resume_and_count_each_increase_once() {
    for error in [DAY, 365 * DAY, 1200, -1200] {
        for duration in [15, 150] {
            for (is_scraped, crashes) in
                [(true, false), (true, true), (false, false), (false, true)]
            {
                for (aggregation, total) in [
                    (Aggregation::Counter, 60),
                    (Aggregation::Histogram, 60),
                    (Aggregation::Sum, 1060),
                ] {
                    let mut node = run(aggregation, (error, duration), is_scraped, crashes);
                    let expected = (0..6)
                        .rev()
                        .map(|window| format!("{}@{}", total - 4 * window, 900 - 60 * window));
                    let expected = expected.collect::<Vec<_>>().join(" ");
                    let output = node.output("m_count");
                    assert!(
                        output.ends_with(&expected),
                        "{aggregation:?} {error} {duration} {is_scraped} {crashes}: {output}"
                    );
                }
            }
        }
    }
}

#[test]
fn group_from_a_node_whose_clock_is_ahead_continues() {
    let mut ahead = TestNode::new(Aggregation::Counter);
    ahead.second = DAY;
    ahead.send(&[("m", DAY + 10, 5.0), ("m", DAY + 20, 7.0)]);
    assert_eq!(ahead.total("m"), 2.0);
    let mut state = Vec::new();
    ahead.table.export(ahead.table.keys()[0], &mut state);

    let mut node = TestNode::new(Aggregation::Counter);
    let flush = node.table.import(&state, REVISION, at(0)).unwrap();
    node.commit(flush);
    node.send(&[("m", 10, 8.0), ("m", 70, 10.0)]);
    assert_eq!(node.output("m"), "3@60 5@120");
}

#[test]
fn idle_group_from_the_future_expires() {
    let mut node = TestNode::new(Aggregation::Counter);
    node.second = DAY;
    node.send(&[("m", DAY + 10, 5.0)]);
    node.second = 0;
    node.run_until(7300);
    assert!(node.table.is_empty());
}
