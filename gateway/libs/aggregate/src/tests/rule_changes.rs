use std::sync::Arc;

use super::*;

impl TestNode {
    /// Replaces the rules at this time, and returns the previous ones.
    fn change_rules(&mut self, second: i64, rules: Vec<Rule>) -> Arc<RuleSet> {
        self.run_until(second);
        let rules = RuleSet::new(rules, "replica".into()).unwrap();
        let previous = std::mem::replace(&mut self.rules, rules);
        let ids = previous.ids().iter();
        let removed = ids.filter(|id| !self.rules.ids().contains(id));
        self.table.observe_rules(Arc::new(RuleChanges {
            removed_at: removed.map(|id| (*id, at(second))).collect(),
            ..RuleChanges::default()
        }));
        Arc::new(previous)
    }

    /// Sends a sample, and returns whether it is newly consumed.
    fn send_after_change(&mut self, previous: &Arc<RuleSet>, series: &str, second: i64) -> bool {
        self.run_until(second);
        let (body, earlier) = (request(series, second, 1.0, None), [previous.clone()]);
        let (split, consumed) =
            self.rules
                .split_after_change(&earlier, "", &body, at(second), &self.history);
        self.receive_entries(split.unwrap_or_default().entries.body);
        !consumed.is_empty()
    }
}

fn rule_for_pod(pod: &str) -> Rule {
    let mut rule = rule(Aggregation::Sum);
    rule.matchers.push(LabelMatcher::equal("pod", pod));
    rule
}

#[test]
fn gauge_ends_when_its_rule_is_removed() {
    for resumes_at in [85, 200] {
        let mut node = TestNode::new(Aggregation::Sum);
        node.send(&[("m pod=a", 10, 1.0), ("m pod=a", 70, 2.0)]);
        let previous = node.change_rules(80, Vec::new());
        node.send_after_change(&previous, "m pod=a", resumes_at);
        assert_eq!(node.output("m"), "1@60 stale@80");
    }
}

#[test]
fn output_that_is_older_than_the_lookback_gets_no_marker() {
    let mut node = TestNode::new(Aggregation::Sum);
    node.send(&[("m pod=a", 10, 1.0)]);
    node.change_rules(400, Vec::new());
    assert_eq!(node.output("m"), "1@60");
}

#[test]
fn counter_finishes_its_window_and_does_not_count_the_time_without_its_rule() {
    let mut node = TestNode::new(Aggregation::Counter);
    node.send(&[("m pod=a", 10, 1.0), ("m pod=a", 70, 3.0)]);
    let (_, accepted_at, counted) = node.queue.last().cloned().unwrap();
    node.change_rules(80, Vec::new());
    node.change_rules(200, vec![rule(Aggregation::Counter)]);
    node.ingest(2, accepted_at, counted);
    node.send(&[("m pod=a", 210, 100.0), ("m pod=a", 220, 105.0)]);
    assert_eq!(
        node.output("m"),
        "0@10 0@60 2@120 stale@120.001 0@210 5@240"
    );
}

#[test]
fn edited_rule_continues_its_output_without_the_inputs_that_it_releases() {
    let mut node = TestNode::new(Aggregation::Sum);
    node.send(&[("m pod=a", 50, 1.0), ("m pod=b", 50, 1.0)]);
    let previous = node.change_rules(70, vec![rule_for_pod("a")]);
    for series in ["m pod=a", "m pod=b"] {
        assert!(!node.send_after_change(&previous, series, 80));
    }
    assert_eq!(node.output("m"), "2@60 1@120");
}

#[test]
fn input_that_a_new_rule_takes_leaves_its_group() {
    let mut node = TestNode::new(Aggregation::Sum);
    node.send(&[("m pod=a", 50, 1.0), ("m pod=b", 50, 1.0)]);
    let first = Rule {
        suffix: ":b".into(),
        ..rule_for_pod("b")
    };
    let previous = node.change_rules(70, vec![first, rule(Aggregation::Sum)]);
    node.send_after_change(&previous, "m pod=b", 80);
    assert_eq!(node.output("m"), "2@60 1@120");
    assert_eq!(node.output("m:b"), "1@120");
}

#[test]
fn only_series_that_passed_before_are_newly_consumed() {
    let mut node = TestNode::new(Aggregation::Sum);
    node.change_rules(0, vec![rule_for_pod("a")]);
    let previous = node.change_rules(10, vec![rule(Aggregation::Sum)]);
    assert!(!node.send_after_change(&previous, "m pod=a", 20));
    assert!(node.send_after_change(&previous, "m pod=b", 20));
    assert!(!node.send_after_change(&previous, "other pod=b", 20));
}

#[test]
fn gauge_starts_only_after_all_nodes_have_its_rule() {
    let mut node = TestNode::new(Aggregation::Sum);
    let rule = node.rules.ids()[0];
    let partial_until = |time| {
        Arc::new(RuleChanges {
            partial_until: [(rule, time)].into(),
            ..RuleChanges::default()
        })
    };
    node.table.observe_rules(partial_until(i64::MAX));
    for second in (10..=720).step_by(20) {
        node.send(&[("m pod=a", second, 1.0)]);
        if second == 590 {
            node.table.observe_rules(partial_until(at(second)));
        } else if second > 600 {
            node.send(&[("m pod=b", second, 1.0)]);
        }
    }
    assert_eq!(node.output("m"), "2@660 2@720");
}

#[test]
fn gauge_soon_stops_counting_the_inputs_of_a_node_that_has_dropped_its_rule() {
    let mut node = TestNode::new(Aggregation::Sum);
    let rule = node.rules.ids()[0];
    node.send(&[
        ("m pod=a", 10, 1.0),
        ("m pod=b", 10, 1.0),
        ("m pod=a", 110, 1.0),
        ("m pod=a", 125, 1.0),
    ]);
    node.table.observe_rules(Arc::new(RuleChanges {
        partial_until: [(rule, i64::MAX)].into(),
        partial_since: [(rule, at(125))].into(),
        ..RuleChanges::default()
    }));
    node.send(&[("m pod=a", 230, 1.0)]);
    node.run_until(245);
    node.table.observe_rules(Arc::new(RuleChanges {
        partial_until: [(rule, at(245))].into(),
        partial_since: [(rule, at(125))].into(),
        removed_at: [(rule, at(245))].into(),
        ..RuleChanges::default()
    }));
    assert_eq!(node.output("m"), "2@60 2@120 1@180 1@240 stale@245");
}

#[test]
fn group_follows_the_revision_of_its_latest_value() {
    let revisions = |node: &TestNode| Vec::from_iter(node.table.keys_by_revision().into_keys());
    let mut node = TestNode::new(Aggregation::Sum);
    node.send(&[("m pod=a", 10, 1.0)]);
    node.revision = [1; 16];
    node.send(&[("m pod=a", 70, STALE)]);
    assert_eq!(revisions(&node), [REVISION]);

    let needed_until = |node: &TestNode| node.table.needs_revision_until(REVISION, &TIMING);
    assert_eq!(needed_until(&node), i64::MAX);
    node.run_until(200);
    assert_eq!(needed_until(&node), at(420));

    node.send(&[("m pod=a", 210, 1.0)]);
    assert_eq!(revisions(&node), [[1; 16]]);
    assert_eq!(needed_until(&node), 0);
}
