use std::collections::BTreeMap;

use super::*;

/// Each metric has a series for each of ten pods and two codes.
fn plan<'a>(
    queries: &'a QuerySet,
    metrics: &[&str],
    types: &[(&str, MetricType)],
) -> SavingsPlan<'a> {
    let types = types.iter().map(|(name, kind)| (name.to_string(), *kind));
    let mut planner = SavingsPlanner::new(queries, types.collect());
    for name in metrics {
        let job = if name.contains("corten_") {
            "corten"
        } else {
            "app"
        };
        for number in 0..20 {
            let (pod, code) = ((number / 2).to_string(), (number % 2).to_string());
            let name = name.trim_start_matches("of_corten_");
            let labels = [
                (NAME, name),
                ("job", job),
                ("instance", &pod),
                ("code", &code),
            ];
            planner.add_series(&BTreeMap::from(
                labels.map(|(a, b)| (a.to_owned(), b.to_owned())),
            ));
        }
    }
    planner.finish()
}

fn summarise(plan: &SavingsPlan<'_>) -> Vec<String> {
    let summaries = plan.suggestions.iter().map(|it| {
        let rule = match &it.rule {
            SuggestedRule::Drop(metrics) => format!("{metrics:?}"),
            SuggestedRule::Aggregate {
                names,
                aggregation,
                labels,
            } => {
                let text = format_aggregation_rule(names, *aggregation, labels, &[]);
                Vec::from_iter(text.split_whitespace()).join(" ")
            }
        };
        format!("{rule}: {} to {}", it.series_before, it.series_after)
    });
    summaries.collect()
}

#[test]
fn unread_metrics_are_dropped_except_essential_and_own_ones() {
    let rule = json!({"record": "job:read", "expr": "read"});
    let queries = of_file(&json!({"groups": [{"rules": [rule]}]}));
    let metrics = [
        "b",
        "a",
        "read",
        "job:read",
        "up",
        "target_info",
        "ALERTS",
        "corten_build_info",
        "of_corten_loki_write_sent_bytes_total",
    ];
    let plan = plan(&queries, &metrics, &[]);
    assert_eq!(summarise(&plan), [r#"[("a", 20), ("b", 20)]: 40 to 0"#]);
    assert_eq!((plan.series, plan.untyped_metrics), (180, 1));
}

#[test]
fn query_with_without_allows_a_rule_only_if_it_removes_instance() {
    let queries = of_rules(&["sum without (code, instance) (a)", "sum without (code) (b)"]);
    let types = [("a", MetricType::Gauge), ("b", MetricType::Gauge)];
    let expected = r#"rule { match = `{__name__="a"}` type = "gauge" without = ["code", "instance"] }: 20 to 1"#;
    assert_eq!(summarise(&plan(&queries, &["a", "b"], &types)), [expected]);
}

#[test]
fn rules_follow_the_type_and_keep_the_needed_labels() {
    let queries = of_rules(&[
        "sum by (code) (rate(requests_total[5m]))",
        "sum(rate(latency_bucket[5m])) / sum(rate(latency_count[5m]))",
        "max(depth)",
        "sum(rate(untyped_total[5m]))",
        "sum(rate(mistyped[5m]))",
        "sum(rate(pause_sum[5m])) + pause_count",
    ]);
    let metrics = [
        "requests_total",
        "latency_bucket",
        "latency_count",
        "latency_sum",
        "depth",
        "untyped_total",
        "mistyped",
        "pause_sum",
        "pause_count",
    ];
    let types = [
        ("requests", MetricType::Counter),
        ("latency", MetricType::Histogram),
        ("depth", MetricType::Gauge),
        ("mistyped", MetricType::Gauge),
        ("pause", MetricType::Summary),
    ];
    let expected = [
        r#"rule { match = `{__name__=~"latency(_bucket|_count|_sum)?"}` type = "histogram" without = ["code", "instance"] }: 40 to 2"#,
        r#"[("latency_sum", 20)]: 20 to 0"#,
        r#"rule { match = `{__name__="depth"}` type = "gauge" function = "max" without = ["code", "instance"] }: 20 to 1"#,
        r#"rule { match = `{__name__="requests_total"}` type = "counter" without = ["instance"] }: 20 to 2"#,
    ];
    assert_eq!(summarise(&plan(&queries, &metrics, &types)), expected);
}

#[test]
fn long_list_of_names_is_divided_between_rules() {
    let names = Vec::from_iter((0..2000).map(|number| format!("a.{number:060}")));
    let queries = of_rules(&["up"]);
    let plan = plan(
        &queries,
        &Vec::from_iter(names.iter().map(String::as_str)),
        &[],
    );
    let series = Vec::from_iter(plan.suggestions.iter().map(|it| it.series_before));
    assert_eq!(series, [1024 * 20, 976 * 20]);
}
