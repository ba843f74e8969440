use super::*;

/// Returns the labels of the passed series and of the entries.
fn split(rules: Vec<Rule>, tenant: &str, series: &[&str]) -> [Vec<String>; 2] {
    let body: Vec<u8> = series
        .iter()
        .flat_map(|series| request(series, 1, 1.0, None))
        .collect();
    let rules = RuleSet::new(rules, "replica".into()).unwrap();
    let bodies = match rules.split(tenant, &body, EPOCH, &SplitHistory::default()) {
        Some(split) => [split.passed, split.entries.body],
        None => [body, Vec::new()],
    };
    bodies.map(|body| {
        WriteRequest::decode(&*body)
            .unwrap()
            .timeseries
            .iter()
            .map(format_labels)
            .collect()
    })
}

#[test]
fn first_rule_without_keep_input_consumes_a_series() {
    let with_suffix = |suffix: &str, keep_input, matcher| Rule {
        suffix: suffix.into(),
        keep_input,
        matchers: vec![matcher],
        ..rule(Aggregation::Sum)
    };
    let rules = vec![
        with_suffix(":a", true, LabelMatcher::equal("pod", "").negated()),
        with_suffix(":b", false, LabelMatcher::regex("pod", "x|y").unwrap()),
        with_suffix(":c", false, LabelMatcher::equal("__name__", "m")),
    ];
    let [passed, entries] = split(
        rules,
        "",
        &["up", "m pod=x", "up pod=xy", "m Zone=1", "up replica=a"],
    );

    assert_eq!(passed, ["up", "up pod=xy", "up replica=a"]);
    assert_eq!(entries, ["m:a", "m:b", "up:a", "Zone=1 m:c"]);
}

#[test]
fn histogram_rule_keeps_bounds_and_passes_quantiles() {
    let rule = Rule {
        grouping: Grouping::By(vec!["job".into()]),
        suffix: ":job".into(),
        ..rule(Aggregation::Histogram)
    };
    let long = format!("m_sum a={} job=j", "x".repeat(300));
    let [passed, entries] = split(
        vec![rule],
        "",
        &[
            "m_bucket job=j le=+Inf pod=a",
            &long,
            "m_created pod=a",
            "m quantile=0.5",
            "m_max",
        ],
    );

    assert_eq!(passed, ["m quantile=0.5", "m_max"]);
    assert_eq!(
        entries,
        [
            "m:job_bucket job=j le=+Inf",
            "m:job_sum job=j",
            "m:job_created"
        ]
    );
}

#[test]
fn rule_applies_only_to_its_tenants() {
    let rule = Rule {
        tenants: vec!["shop-*".into(), "bank".into()],
        ..rule(Aggregation::Sum)
    };
    for (tenant, expected) in [("shop-eu", 1), ("bank", 1), ("bank-2", 0), ("", 0)] {
        let [_, entries] = split(vec![rule.clone()], tenant, &["m"]);
        assert_eq!(entries.len(), expected, "{tenant}");
    }
}

#[test]
fn staleness_marker_of_a_skipped_series_passes() {
    let rules = RuleSet::new(vec![rule(Aggregation::Histogram)], String::new()).unwrap();
    let marker = request("m_max", 1, STALE, None);
    assert_eq!(
        rules
            .split("", &marker, EPOCH, &SplitHistory::default())
            .unwrap()
            .passed,
        marker
    );
}

#[test]
fn entries_do_not_depend_on_the_preceding_series() {
    let by_job = Rule {
        matchers: vec![LabelMatcher::regex("zone", "east.*").unwrap()],
        grouping: Grouping::By(vec!["job".into()]),
        keep_input: true,
        ..rule(Aggregation::Sum)
    };
    let rules = RuleSet::new(vec![by_job, rule(Aggregation::Histogram)], "replica".into()).unwrap();
    let entries_of = |body: &[u8]| {
        let split = rules.split("", body, EPOCH, &SplitHistory::default());
        split.unwrap_or_default().entries.body
    };
    let requests = [
        "m_bucket job=j le=1 pod=a replica=a zone=west",
        "m_bucket job=j le=1 pod=a replica=a zone=east",
        "m_bucket job=j le=1 pod=a replica=a zone=north",
        "m_bucket job=j le=1 pod=a",
        "m_bucket job=j le=2 pod=b quantile=1",
        "m_bucket job=j le=2 pod=b",
        "m_count Area=1 pod=a",
        "m_created Area=1 pod=a",
        "up job=j",
    ]
    .map(|series| request(series, 1, 1.0, None));

    for first in &requests {
        for second in &requests {
            for third in &requests {
                let parts = [first, second, third].map(Vec::as_slice);
                assert_eq!(entries_of(&parts.concat()), parts.map(entries_of).concat());
            }
        }
    }
}
