use super::*;

const LABELLED: &str = "m corten_aggregated=true job=a";

impl TestNode {
    fn exact_output(&mut self, labels: &str) -> String {
        self.output_where(|series| format_all_labels(series) == labels)
    }
}

#[test]
fn output_never_has_the_labels_of_an_input() {
    for (aggregation, expected) in [
        (Aggregation::Counter, "0@10 5@60"),
        (Aggregation::Sum, "111@60"),
    ] {
        let mut node = TestNode::new(aggregation);
        node.send(&[
            ("m job=a pod=1", 10, 6.0),
            ("m job=a", 20, 100.0),
            ("m job=a", 30, 105.0),
            ("m job=b pod=1", 40, 1.0),
        ]);
        assert_eq!(node.exact_output(LABELLED), expected);
        assert_eq!(node.exact_output("m job=a"), "");
        assert_ne!(node.exact_output("m job=b"), "");
    }
}

#[test]
fn label_is_not_part_of_the_group_key() {
    let node = TestNode::new(Aggregation::Counter);
    let key = |series| {
        let entries = node.split(&request(series, 0, 1.0, None)).entries.body;
        let owners = partition(&entries, &|key| key as usize);
        Vec::from_iter(owners.into_keys())
    };
    assert_eq!(key("m job=a"), key("m job=a pod=1"));
    assert_eq!(key("m job=a"), key(LABELLED));
}

#[test]
fn running_output_ends_and_continues_with_the_label() {
    for (aggregation, unlabelled, labelled) in [
        (
            Aggregation::Counter,
            "0@10 0@60 2@120 stale@120.001",
            "0@130 3@180",
        ),
        (Aggregation::Sum, "1@60 stale@120", "103@120 106@180"),
    ] {
        let mut node = TestNode::new(aggregation);
        node.send(&[
            ("m job=a pod=1", 10, 1.0),
            ("m job=a pod=1", 100, 3.0),
            ("m job=a", 110, 100.0),
            ("m job=a", 130, 103.0),
        ]);
        assert_eq!(node.exact_output("m job=a"), unlabelled);
        assert_eq!(node.exact_output(LABELLED), labelled);
    }
}

#[test]
fn all_series_of_a_histogram_get_the_label() {
    let mut node = TestNode::new(Aggregation::Histogram);
    node.send(&[
        ("m_bucket le=1 pod=1", 10, 1.0),
        ("m_count", 20, 1.0),
        ("m_bucket le=2 pod=1", 30, 1.0),
    ]);
    for series in [
        "m_bucket corten_aggregated=true le=1",
        "m_bucket corten_aggregated=true le=2",
        "m_count corten_aggregated=true",
    ] {
        assert_ne!(node.exact_output(series), "", "{series}");
    }
}

#[test]
fn output_with_a_suffix_or_a_labelled_input_needs_no_label() {
    let mut node = TestNode::new(Aggregation::Sum);
    node.send(&[(LABELLED, 10, 1.0)]);
    assert_eq!(node.exact_output("m job=a"), "1@60");

    let renaming = Rule {
        suffix: ":sum".into(),
        ..rule(Aggregation::Sum)
    };
    node = TestNode::new(Aggregation::Sum);
    node.rules = RuleSet::new(vec![renaming], String::new()).unwrap();
    node.send(&[("m job=a", 10, 1.0)]);
    assert_eq!(node.exact_output("m:sum job=a"), "1@60");
}
