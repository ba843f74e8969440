//! Tests of a table that is flushed only when it is due.

use super::*;

#[test]
fn skipping_flushes_until_due_delays_no_output() {
    // Arrival and timestamp. Those at second 900 are a backlog.
    let samples = [
        (5, 5),
        (20, 19),
        (61, 60),
        (400, 410),
        (900, 500),
        (900, 700),
        (1200, 1200),
    ];
    for aggregation in [Aggregation::Max, Aggregation::Counter] {
        let [mut ticking, mut sleeping] = [aggregation; 2].map(TestNode::new);
        let mut due = None;
        let mut flushes = 0;
        for second in 1..9000 {
            sleeping.second = second - 1;
            for (_, time) in samples
                .into_iter()
                .filter(|(arrival, _)| *arrival == second - 1)
            {
                for node in [&mut ticking, &mut sleeping] {
                    node.receive(&request("m pod=a", time, time as f64, None));
                }
                due = Some(0);
            }

            ticking.run_until(second);
            if due.is_some_and(|due| due <= at(second)) {
                sleeping.run_until(second);
                due = sleeping
                    .table
                    .next_due(&TIMING)
                    .or(sleeping.table.expires_at(&TIMING));
                flushes += 1;
            }
            assert_eq!(sleeping.emitted, ticking.emitted, "at {second}");
            assert_eq!(
                sleeping.table.is_empty(),
                ticking.table.is_empty(),
                "at {second}"
            );
        }
        assert!(
            !sleeping.emitted.is_empty() && sleeping.queue.is_empty() && sleeping.table.is_empty()
        );
        assert!(flushes < 100, "{flushes}");
    }
}
