use std::collections::BTreeMap;

use protos::{StateCharge, StateMeter};
use rand::{Rng, SeedableRng, rngs::StdRng};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::*;

fn export_all(table: &GroupTable) -> Vec<u8> {
    let mut state = Vec::new();
    for key in table.keys() {
        table.export(key, &mut state);
    }
    state
}

#[test]
fn crashes_moves_and_retries_change_no_output() {
    for (seed, aggregation) in (0..30).zip(
        [
            Aggregation::Counter,
            Aggregation::Histogram,
            Aggregation::Sum,
        ]
        .into_iter()
        .cycle(),
    ) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut steady = TestNode::new(aggregation);
        let mut troubled = TestNode::new(aggregation);
        let mut sent = Vec::new();

        for second in 1..900 {
            let series = format!(
                "m_count job={} pod={} replica={}",
                second % 2,
                random.random_range(0..4),
                random.random_range(0..2)
            );
            let value = if random.random_ratio(1, 20) {
                STALE
            } else {
                f64::from(random.random_range(0..100))
            };
            steady.send(&[(&series, second, value)]);
            troubled.send(&[(&series, second, value)]);
            sent.push(request(&series, second, value, None));

            match random.random_range(0..20) {
                0 => troubled.crash(),
                1 => {
                    let state = export_all(&troubled.table);
                    let removal = troubled.table.remove(&troubled.table.keys());
                    troubled.commit(removal);
                    let import = troubled.table.import(&state, REVISION, at(second)).unwrap();
                    troubled.commit(import);
                }
                2..8 => {
                    troubled.receive(&sent[sent.len().saturating_sub(random.random_range(1..90))])
                }
                _ => {}
            }
        }

        for output in ["m_count job=0", "m_count job=1"] {
            let expected = steady.output(output);
            assert!(expected.contains("@900"));
            assert_eq!(troubled.output(output), expected, "seed {seed}");
        }
    }
}

#[test]
fn import_keeps_the_version_that_emitted_last() {
    let mut node = TestNode::new(Aggregation::Counter);
    node.send(&[("m", 10, 1.0)]);
    let outdated = export_all(&node.table);
    node.send(&[("m", 20, 9.0), ("m", 100, 2.0)]);

    assert!(
        node.table
            .import(&outdated, REVISION, at(100))
            .unwrap()
            .state
            .is_empty()
    );
    assert_eq!(node.output("m"), "0@10 8@60 10@120");
}

/// Spells out the keys and the layout of format 1, which every later version must read.
#[test]
fn state_in_format_1_continues() {
    let source = xxh3_64(&encode_labels("pod=a"));
    let empty = BTreeMap::<u64, u64>::new();
    let histogram = (
        0,
        0.0,
        Vec::<f64>::new(),
        4.0,
        6.0,
        0.0,
        BTreeMap::from([(1, 4.0)]),
        &empty,
    );
    let outputs = (
        (
            u64::MAX - 2,
            encode_labels("m_count"),
            40.0,
            (),
            (),
            false,
            "Live",
            (),
            0,
        ),
        (
            u64::MAX - 3,
            encode_labels("m"),
            0.0,
            (histogram, EPOCH),
            (),
            false,
            "Live",
            (),
            0,
        ),
    );
    let inputs = ([
        (source, EPOCH, 100.0, 0, 0, ()),
        (source, EPOCH, 0.0, 1, 0, ()),
    ],);
    let mut sample = Vec::new();
    for number in [0, 2 * at(5) as u64, 0, 102] {
        protos::write::number(&mut sample, number);
    }
    let pending = (serde_bytes::Bytes::new(&sample), (at(5), 0), at(5));
    let group = (
        "Histogram",
        7,
        EPOCH,
        EPOCH,
        EPOCH,
        EPOCH,
        EPOCH,
        EPOCH,
        (),
        outputs,
        inputs,
        pending,
        &empty,
        &empty,
        BTreeMap::from([(source, (at(-20), at(-10)))]),
    );
    let key = xxh3_64_with_seed(b"\x01m", xxh3_64(b""));
    let mut state = vec![1];
    rmp_serde::encode::write(&mut state, &(key, group)).unwrap();

    let mut node = TestNode::new(Aggregation::Histogram);
    node.table.restore(1, &state, REVISION).unwrap();
    node.send(&[("m_count pod=a", 10, 5.0)]);

    assert_eq!(node.output("m_count"), "47@60");
    assert_eq!(node.emitted[1].histograms[0].positive_deltas, [4]);
}

#[test]
fn unreadable_state_is_an_error() {
    let mut node = TestNode::new(Aggregation::Counter);
    node.send(&[("m", 10, 1.0)]);
    let state = export_all(&node.table);

    for length in 1..state.len() {
        node.table
            .restore(1, &state[..length], REVISION)
            .unwrap_err();
    }
    assert!(matches!(
        node.table.restore(1, &[2], REVISION),
        Err(StateError::Version(2))
    ));
}

#[derive(Debug)]
struct FixedBudget(usize);

impl StateMeter for FixedBudget {
    fn reserve(&mut self, needed: usize, _: usize) -> Option<usize> {
        (needed <= self.0).then_some(needed)
    }

    fn set(&mut self, _: usize) {}
}

#[test]
fn limit_refuses_whole_new_histograms_and_existing_ones_continue() {
    let mut charge = StateCharge::default();
    charge.attach(|| Box::new(FixedBudget(3000)));
    let mut node = TestNode::new(Aggregation::Histogram);
    node.table = GroupTable::new(charge);

    for (second, value) in [(10, 1.0), (20, 2.0)] {
        for name in ["m_count", "m_sum"] {
            for pod in 0..100 {
                node.send(&[(&format!("{name} pod={pod}"), second, value)]);
            }
        }
    }

    let admitted = node.table.input_count() as u64 / 2;
    assert!((10..30).contains(&admitted), "{admitted}");
    assert_eq!(node.counts.over_limit, 4 * (100 - admitted));
    for name in ["m_count", "m_sum"] {
        assert_eq!(node.output(name), format!("0@10 {admitted}@60"));
    }
}

#[test]
fn backlog_stops_waiting_before_it_takes_the_memory_of_new_series() {
    for (budget, waits) in [(12_000, false), (120_000, true)] {
        let mut charge = StateCharge::default();
        charge.attach(|| Box::new(FixedBudget(budget)));
        let mut node = TestNode::new(Aggregation::Counter);
        node.table = GroupTable::new(charge);

        node.run_until(12_000);
        backlogs::send_minutes(&mut node, "m", 0..200);
        node.run_until(12_002);
        assert_eq!(node.emitted.is_empty(), waits);
    }
}
