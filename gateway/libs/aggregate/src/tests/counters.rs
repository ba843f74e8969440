use super::*;

fn aggregate(samples: &[(&str, i64, f64)]) -> String {
    let mut node = TestNode::new(Aggregation::Counter);
    node.send(samples);
    node.output("m")
}

#[test]
fn first_sample_is_a_baseline_and_a_decrease_is_a_reset() {
    let samples = [
        ("m pod=a", 10, 100.0),
        ("m pod=b", 20, 500.0),
        ("m pod=a", 60, 107.0),
        ("m pod=b", 61, 3.0),
    ];
    assert_eq!(aggregate(&samples), "0@10 7@60 10@120");
}

#[test]
fn reordered_and_repeated_samples_count_once() {
    let samples = [
        ("m", 10, 5.0),
        ("m", 40, 4.0),
        ("m", 25, 9.0),
        ("m", 25, 9.0),
        ("m", 100, 7.0),
        ("m", 10, 5.0),
    ];
    assert_eq!(aggregate(&samples), "0@10 8@60 11@120");
}

#[test]
fn sample_that_is_overtaken_in_the_cluster_reveals_a_reset() {
    let mut node = TestNode::new(Aggregation::Counter);
    node.send(&[("m", 10, 5.0)]);
    node.run_until(25);
    let overtaken = node.split(&request("m", 25, 9.0, None)).entries.body;

    node.send(&[("m", 40, 6.0)]);
    node.receive_entries(overtaken);
    node.send(&[("m", 25, 9.0), ("m", 100, 7.0), ("m", 10, 5.0)]);
    assert_eq!(node.output("m"), "0@10 10@60 11@120");
}

#[test]
fn clock_step_is_no_reset() {
    // The clock's error in seconds, before and after the step.
    for (before, after) in [(0, -20), (0, -200), (100, 0), (0, 100)] {
        for aggregation in [Aggregation::Counter, Aggregation::Histogram] {
            let mut node = TestNode::new(aggregation);
            for scrape in 0..=40 {
                node.run_until(scrape * 15);
                let time = node.second + if scrape < 10 { before } else { after };
                node.receive(&request("m_count", time, (1000 + scrape) as f64, None));
                node.receive(&request("m_bucket le=1", time, (scrape / 10) as f64, None));
                node.crash();
            }
            node.run_until(900);

            assert_eq!(node.total("m_count"), 40.0, "{before} {after}");
            assert_eq!(node.total("m_bucket le=1"), 4.0, "{before} {after}");
        }
    }
}

#[test]
fn restart_with_an_earlier_clock_counts_the_old_value_once() {
    let mut node = TestNode::new(Aggregation::Counter);
    node.send(&[("m", 10, 1000.0), ("m", 40, 1001.0)]);
    node.receive(&request("m", 30, 2.0, Some(25)));
    node.receive(&request("m", 45, 3.0, Some(25)));

    assert_eq!(node.total("m"), 4.0);
}

/// The total of series that all started at second 5.
fn total_of_young(samples: &[(&str, i64, f64)]) -> f64 {
    let mut node = TestNode::new(Aggregation::Counter);
    for &(series, second, value) in samples {
        node.run_until(second);
        node.receive(&request(series, second, value, Some(5)));
        node.crash();
    }
    node.total("m")
}

#[test]
fn relabelled_young_series_count_once() {
    for second in [25, 70, 280] {
        let samples = [
            ("m pod=a", 10, 1000.0),
            ("m pod=b", 10, 20.0),
            ("m pod=new_b", second, 21.0),
            ("m pod=new_a", second, 1002.0),
            ("m pod=new_a", second, 1002.0),
            ("m pod=newer_a", second + 200, 1002.0),
        ];
        assert_eq!(total_of_young(&samples), 1023.0, "{second}");
    }
}

#[test]
fn series_that_only_share_a_start_time_all_count() {
    assert_eq!(
        total_of_young(&[("m pod=a", 60, 3.0), ("m pod=b", 62, 4.0)]),
        7.0
    );
    assert_eq!(
        total_of_young(&[("m pod=a", 10, 9.0), ("m pod=b", 70, 4.0)]),
        13.0
    );
    for second in [70, 80, 200] {
        let samples = [
            ("m pod=a", 10, 3.0),
            ("m pod=b", 70, 4.0),
            ("m pod=a", second, 5.0),
        ];
        assert_eq!(total_of_young(&samples), 9.0, "{second}");
    }
}

#[test]
fn staleness_ends_the_output_and_keeps_the_baseline() {
    let samples = [
        ("m", 10, 5.0),
        ("m", 20, 6.0),
        ("m", 30, STALE),
        ("m", 590, 9.0),
    ];
    assert_eq!(aggregate(&samples), "0@10 1@60 stale@60.001 4@600");
}

#[test]
fn late_increase_moves_to_the_next_window() {
    let mut node = TestNode::new(Aggregation::Counter);
    node.send(&[("m", 10, 5.0)]);
    node.run_until(100);
    node.send(&[("m", 50, 8.0)]);

    assert_eq!(node.output("m"), "0@10 0@60 3@120");
    assert_eq!(node.counts.late_counters, 1);
}

#[test]
fn impossible_samples_are_counted_and_leave_the_total_intact() {
    let mut node = TestNode::new(Aggregation::Counter);
    node.receive(&request("m", 86_400, 1.0, None));
    node.send(&[
        ("m", 10, 5.0),
        ("m", 11, f64::NAN),
        ("m", 12, f64::INFINITY),
        ("m", 13, -1.0),
        ("m", 14, 6.0),
    ]);

    assert_eq!(node.output("m"), "0@10 1@60");
    assert_eq!(node.counts.invalid, 4);
}

#[test]
fn start_times_count_new_and_restarted_series_from_zero() {
    let mut node = TestNode::new(Aggregation::Counter);
    node.run_until(30);
    node.receive(&request("m pod=older", 10, 1000.0, Some(-5)));
    node.receive(&request("m pod=new", 10, 3.0, Some(5)));
    node.receive(&request("m pod=new", 20, 4.0, Some(5)));
    node.receive(&request("m pod=new", 30, 50.0, Some(25)));

    assert_eq!(node.output("m"), "0@10 54@60");
}

#[test]
fn target_clock_that_is_ahead_counts_nothing_twice() {
    let mut node = TestNode::new(Aggregation::Counter);
    for (second, value) in [(10, 1.0), (20, 5.0), (30, 7.0)] {
        node.receive(&request("m", second, value, Some(25)));
    }
    assert_eq!(node.output("m"), "0@30 7@60");
}

#[test]
fn inserted_zero_does_not_count_an_older_series() {
    let mut writer = SeriesWriter::new();
    writer
        .begin(&encode_labels("m"))
        .sample(0.0, at(-500), None)
        .sample(900.0, at(10), Some(at(-500)))
        .finish();
    let mut node = TestNode::new(Aggregation::Counter);
    node.receive(writer.bytes());

    assert_eq!(node.output("m"), "0@10 0@60");
}

#[test]
fn expired_series_is_not_counted_again() {
    let mut node = TestNode::new(Aggregation::Counter);
    node.receive(&request("m pod=idle", 10, 3.0, Some(5)));
    for minute in 1..=65 {
        node.send(&[("m pod=busy", minute * 60, 1.0)]);
    }
    assert_eq!(node.table.input_count(), 1);

    node.receive(&request("m pod=idle", 3900, 3.0, Some(5)));
    assert!(node.output("m").ends_with(" 3@3900"));

    node.run_until(12_000);
    assert!(node.table.is_empty() && node.journal.is_empty() && node.queue.is_empty());
}

#[test]
fn ha_pair_counts_once_through_a_failover() {
    let samples = [
        ("m replica=a", 10, 100.0),
        ("m replica=b", 11, 99.0),
        ("m replica=a", 25, 110.0),
        ("m replica=b", 26, 109.0),
        ("m replica=b", 41, 120.0),
        ("m replica=b", 56, 130.0),
        ("m replica=a", 57, 129.0),
    ];
    assert_eq!(aggregate(&samples), "0@10 30@60");
}

#[test]
fn backlog_fills_the_same_windows_as_live_delivery() {
    let samples: Vec<_> = (1..300)
        .flat_map(|scrape| {
            [
                ("m pod=a", scrape * 15, (scrape % 70) as f64),
                ("m pod=b", scrape * 15, (scrape * 3) as f64),
            ]
        })
        .collect();
    let (before_outage, backlog) = samples.split_at(16);

    let mut node = TestNode::new(Aggregation::Counter);
    node.send(before_outage);
    node.run_until(4500);
    for requests in backlog.chunks(41) {
        let mut sharded = requests.to_vec();
        sharded.sort_by_key(|(series, ..)| *series);
        node.send(&sharded);
        node.run_until(node.second + 1);
    }

    assert_eq!(node.output("m"), aggregate(&samples));
    assert_eq!(node.counts.late_counters, 0);
}

#[test]
fn newest_exemplar_is_emitted_once() {
    let mut node = TestNode::new(Aggregation::Counter);
    for second in [20, 10] {
        let mut writer = SeriesWriter::new();
        writer
            .begin(&encode_labels("m"))
            .exemplar(&encode_labels("trace_id=1"), 1.0, at(second))
            .finish();
        node.receive(writer.bytes());
    }
    node.send(&[("m", 20, 1.0), ("m", 80, 2.0)]);
    node.run_until(200);

    let times: Vec<_> = node
        .emitted
        .iter()
        .flat_map(|series| &series.exemplars)
        .map(|exemplar| exemplar.timestamp)
        .collect();
    assert_eq!(times, [at(20)]);
}

#[test]
fn series_that_changes_a_removed_label_is_not_counted_again() {
    let mut node = TestNode::new(Aggregation::Counter);
    node.receive(&request("m pod=a", 10, 1000.0, Some(5)));
    node.run_until(600);
    node.receive(&request("m pod=renamed", 600, 1000.0, Some(5)));

    assert_eq!(node.output("m"), "0@10 1000@60 1000@600");
}

#[test]
fn sample_at_its_own_start_time_is_a_baseline() {
    let mut node = TestNode::new(Aggregation::Counter);
    node.receive(&request("m replica=a", 10, 1000.0, Some(10)));
    node.receive(&request("m replica=a", 25, 1001.0, Some(10)));

    assert_eq!(node.output("m"), "0@10 1@60");
}

#[test]
fn total_restarts_before_it_rounds_increases_away() {
    let samples = [
        ("m pod=a", 10, 0.0),
        ("m pod=b", 10, 0.0),
        ("m pod=a", 20, 1e19),
        ("m pod=b", 70, 5.0),
    ];
    assert!(aggregate(&samples).ends_with("@60 0@70 5@120"));
}

#[test]
fn inputs_with_only_invalid_samples_are_removed() {
    let mut node = TestNode::new(Aggregation::Counter);
    node.send(&[("m", 10, f64::NAN)]);
    node.run_until(200);

    assert_eq!(node.table.input_count(), 0);
}
