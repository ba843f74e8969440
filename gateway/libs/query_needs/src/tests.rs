//! Checks which rules the queries allow, and which files they are read from.

mod documents;
mod savings;

use aggregate::{Aggregation, Grouping, LabelMatcher};
use serde_json::{Value, json};

use super::*;

fn of_rules(queries: &[&str]) -> QuerySet {
    let rules = queries
        .iter()
        .map(|expr| json!({"alert": "A", "expr": expr}));
    let group = json!({"name": "g", "query_offset": "2m", "rules": Vec::from_iter(rules)});
    of_file(&json!({"groups": [group]}))
}

fn of_panel(query: &str, variables: Value) -> QuerySet {
    let panel = json!({"title": "P", "targets": [{"expr": query}]});
    of_file(&json!({"title": "D", "templating": {"list": variables}, "panels": [panel]}))
}

fn of_variable(query: &str) -> QuerySet {
    let variable = json!({"name": "v", "type": "query", "query": {"query": query}});
    of_file(&json!({"templating": {"list": [variable]}}))
}

fn of_file(document: &Value) -> QuerySet {
    let mut queries = QuerySet::default();
    queries.read("f.json", &document.to_string()).unwrap();
    queries
}

fn without(aggregation: Aggregation, labels: &[&str]) -> AggregationChange {
    let labels = Vec::from_iter(labels.iter().map(|label| label.to_string()));
    AggregationChange::with_defaults(&ValueSet::of(["x"]), aggregation, &labels)
}

fn without_pod(aggregation: Aggregation) -> SeriesChange {
    SeriesChange::Aggregate(without(aggregation, &["instance", "pod"]))
}

fn may_drop(queries: &QuerySet, name: &str) -> bool {
    queries.allows(&SeriesChange::Drop(ValueSet::of([name])))
}

#[track_caller]
fn assert_verdicts(change: &SeriesChange, allowed: &[&str], refused: &[&str]) {
    for (queries, expected) in [(allowed, true), (refused, false)] {
        for query in queries {
            let queries = of_rules(&[query]);
            assert_eq!(queries.queries()[0].parse_error, None, "{query}");
            assert_eq!(queries.allows(change), expected, "{query}");
        }
    }
}

#[test]
fn label_of_a_counter_may_go_only_under_a_summed_rate() {
    let allowed = [
        "sum(rate(x[5m]))",
        "sum by (job) ((increase((x{code=\"500\"}[4m] offset 1d))))",
        "sum without (pod, instance, code) (rate(x[5m]))",
        "topk(3, max_over_time(sum by (job) (rate(x[5m]))[1h:10s])) / on (job) other",
        "histogram_quantile(0.9, sum by (le) (rate({\"x\"}[5m])))",
        "rate(other[1m])",
        "x{quantile=\"0.5\"}",
    ];
    let refused = [
        "x",
        "sum(x)",
        "rate(x[5m])",
        "sum(irate(x[5m]))",
        "max(rate(x[5m]))",
        "sum(rate(x[5m]) > 1)",
        "sum(rate(x[5m:1m]))",
        "sum(rate(x[3m59s]))",
        "sum by (pod) (rate(x[5m]))",
        "sum without (pod) (rate(x[5m]))",
        "sum(rate(x{pod=~\".*\"}[5m]))",
        "sum(rate({__name__=~\"x|y\"}[5m]))",
        "sum(rate({job=\"a\"}[5m]))",
        "sum(rate(x[5m])) unless absent(x)",
        "topk(scalar(x), y)",
    ];
    for aggregation in [Aggregation::Counter, Aggregation::Histogram] {
        assert_verdicts(&without_pod(aggregation), &allowed, &refused);
    }
}

#[test]
fn gauge_needs_the_function_of_its_rule() {
    let others = [
        "x",
        "count(x)",
        "sum(rate(x[5m]))",
        "sum(max_over_time(x[5m]))",
    ];
    let sum = without_pod(Aggregation::Sum);
    assert_verdicts(&sum, &["sum by (job) (x) > 3"], &others);
    assert_verdicts(&sum, &[], &["max(x)", "sum by (pod) (x)"]);
    assert_verdicts(&without_pod(Aggregation::Max), &["max(x)"], &["sum(x)"]);
    assert_verdicts(
        &without_pod(Aggregation::Count),
        &[],
        &["count(x)", "sum(x)"],
    );
    assert_verdicts(
        &without_pod(Aggregation::Avg),
        &["avg without (pod, instance) (x)"],
        &["avg(x)", "avg without (pod, instance, code) (x)"],
    );
}

fn with_matcher(mut change: AggregationChange, matcher: LabelMatcher) -> SeriesChange {
    change.selector = SeriesSelector::from_iter([LabelMatcher::equal(NAME, "x"), matcher]);
    SeriesChange::Aggregate(change)
}

#[test]
fn average_needs_all_series_of_a_group_in_one_output() {
    let query = "avg without (instance) (x)";
    let average = || without(Aggregation::Avg, &["instance"]);
    let by_job = with_matcher(average(), LabelMatcher::equal("job", "a"));
    let two_metrics = r#"avg without (instance) ({__name__=~"x|y"})"#;
    assert_verdicts(&by_job, &[query], &[two_metrics]);
    let by_instance = with_matcher(average(), LabelMatcher::equal("instance", "a"));
    assert_verdicts(&by_instance, &[], &[query]);
}

#[test]
fn query_with_without_needs_a_rule_that_removes_instance() {
    let query = "sum without (instance, pod) (rate(x[5m]))";
    assert_verdicts(&without_pod(Aggregation::Counter), &[query], &[]);
    let change = SeriesChange::Aggregate(without(Aggregation::Counter, &["pod"]));
    assert_verdicts(&change, &["sum(rate(x[5m]))"], &[query]);
}

#[test]
fn output_must_not_collide_with_a_series_that_the_rule_skips() {
    let query = "sum(rate(x[5m]))";
    let rule =
        |labels: &[&str], matcher| with_matcher(without(Aggregation::Counter, labels), matcher);
    let of_pod = || LabelMatcher::equal("pod", "a");
    assert_verdicts(&rule(&["pod"], of_pod()), &[], &[query]);
    assert_verdicts(&rule(&["pod"], of_pod().negated()), &[query], &[]);
    assert_verdicts(&rule(&["instance", "pod"], of_pod()), &[query], &[]);
}

#[test]
fn queries_that_name_a_removed_label_are_listed_first() {
    let queries = of_rules(&["x", r#"y{pod="a"}"#]);
    let conflicts = queries.find_conflicts(&SeriesChange::RemoveLabels {
        metrics: ValueSet::default(),
        labels: ValueSet::of(["pod"]),
    });
    let texts = Vec::from_iter(conflicts.iter().map(|it| &it.query.text));
    assert_eq!(texts, [r#"y{pod="a"}"#, "x"]);
}

#[test]
fn rule_with_by_keeps_only_its_labels() {
    let mut change = without(Aggregation::Counter, &[]);
    change.rule.grouping = Grouping::By(vec!["job".to_owned()]);
    assert_verdicts(
        &SeriesChange::Aggregate(change),
        &["sum by (job, le) (rate(x{job=\"a\"}[5m]))"],
        &[
            "sum by (code) (rate(x[5m]))",
            "sum without (pod) (rate(x[5m]))",
        ],
    );
}

#[test]
fn only_a_kept_label_separates_a_rule_from_a_query() {
    let mut change = without(Aggregation::Counter, &["env"]);
    let matchers = [("__name__", "x"), ("job", "a"), ("env", "prod")];
    change.selector = matchers
        .map(|(label, value)| LabelMatcher::equal(label, value))
        .into_iter()
        .collect();
    assert_verdicts(
        &SeriesChange::Aggregate(change),
        &["x{job=~\"b|c\"}", "x{job!=\"a\"}"],
        &["x{job=~\"a.*\"}", "x{env!=\"prod\"}"],
    );
}

#[test]
fn suffix_renames_unless_the_input_is_kept() {
    let mut change = without(Aggregation::Counter, &["pod"]);
    change.rule.suffix = ":sum".to_owned();
    let renames = SeriesChange::Aggregate(change.clone());
    assert_verdicts(&renames, &["sum(rate(x:sum[5m]))"], &["sum(rate(x[5m]))"]);
    change.rule.keep_input = true;
    assert_verdicts(
        &SeriesChange::Aggregate(change),
        &["x"],
        &["{__name__=~\"x.*\"}"],
    );
}

#[test]
fn name_index_finds_every_pattern_that_shares_a_name() {
    let patterns = [
        "go_heap",
        "go_heap|up",
        "go_.*",
        "go_heap.*",
        "go_heap_.+",
        "(go|node)_.*",
        ".*heap",
        ".*_bytes",
        ".*hea.*",
        ".*",
        "(go_.*)?",
        "(?i)GO_.*",
        "(?i)go_heap_bytes.*",
        "é.*",
        "n.*s",
    ];
    let mut sets = Vec::new();
    for is_negated in [false, true] {
        sets.extend(patterns.map(|it| ValueSet::of_regex(it, is_negated).unwrap()));
    }
    let mut index = MetricNameIndex::default();
    for (position, set) in sets.iter().enumerate() {
        index.insert(set, position);
    }

    for name in [
        "",
        "go_",
        "go_heap",
        "go_heap_bytes",
        "heap",
        "node_bytes",
        "up",
        "été",
    ] {
        let matching = Vec::from_iter((0..sets.len()).filter(|at| sets[*at].contains(name)));
        let exact = ValueSet::of([name]);
        for searched in matching.iter().map(|at| &sets[*at]).chain([&exact]) {
            let found = index.find_candidates(searched);
            assert!(
                matching.iter().all(|at| found.contains(at)),
                "{name}: {searched:?}"
            );
        }
    }
}

#[test]
fn name_index_skips_other_names_prefixes_and_suffixes() {
    let set = |pattern: &str| ValueSet::of_regex(pattern, false).unwrap();
    let mut index = MetricNameIndex::default();
    for pattern in ["go_heap", "go_.*", "node_load", "node_.*", ".*_total"] {
        index.insert(&set(pattern), pattern);
    }
    let find = |pattern: &str| Vec::from_iter(index.find_candidates(&set(pattern)));
    assert_eq!(find("go_heap"), ["go_.*", "go_heap"]);
    assert_eq!(find("go_h.*"), [".*_total", "go_.*", "go_heap"]);
}

#[test]
fn each_dashboard_that_lists_a_removed_label_has_a_conflict() {
    let mut queries = QuerySet::default();
    for (file, label) in [("a", "job"), ("b", "pod"), ("c", "job"), ("d", "pod")] {
        let query = format!("label_values({label})");
        let variable = json!({"name": "v", "type": "query", "query": query});
        let dashboard = json!({"templating": {"list": [variable]}}).to_string();
        queries.read(&format!("{file}.json"), &dashboard).unwrap();
    }
    let change = without_pod(Aggregation::Counter);
    let conflicts = queries.find_conflicts(&change);
    let files = Vec::from_iter(conflicts.iter().map(|it| &it.query.origin[..6]));
    assert_eq!(files, ["b.json", "d.json"]);
    assert!(!queries.allows(&change));
}

#[test]
fn patterns_of_names_overlap_unless_their_ends_differ() {
    let drop = |pattern| SeriesChange::Drop(ValueSet::of_regex(pattern, false).unwrap());
    assert_verdicts(
        &drop("go_.*_bytes"),
        &[
            "go_threads",
            "{__name__=~\"node_.*\"}",
            "{__name__=~\".*_total\"}",
        ],
        &[
            "go_heap_bytes",
            "{__name__=~\".*heap.*\"}",
            "{__name__!=\"a\", job=\"b\"}",
        ],
    );
    assert_verdicts(
        &drop("(?i)a|target_info"),
        &["b", "info"],
        &["A", "info(b, {k=\"v\"})"],
    );
}

#[test]
fn relabelling_may_remove_only_labels_that_a_query_sums_over() {
    let remove = |label| SeriesChange::RemoveLabels {
        metrics: ValueSet::default(),
        labels: ValueSet::of([label]),
    };
    assert_verdicts(
        &remove("uid"),
        &["sum by (job) (x)", "sum without (uid) (rate(x[1m]))"],
        &[
            "x",
            "sum(x{uid!=\"\"})",
            "sum by (uid) (x)",
            "sum without (a) (x)",
        ],
    );
    assert_verdicts(&remove("instance"), &[], &["sum(x)"]);
}

#[test]
fn variables_are_substituted_by_their_place() {
    let variables = json!([
        {"name": "long", "type": "interval", "query": "5m,1h"},
        {"name": "short", "type": "interval", "query": "5m,1m"},
        {"name": "auto", "type": "interval", "query": "5m", "auto": true},
        {"name": "sum", "type": "constant", "query": "sum"},
        {"name": "function", "type": "custom", "query": "Total : sum, max"},
        {"name": "label", "type": "custom", "query": "job"},
        {"name": "limit", "type": "textbox", "query": "10"},
    ]);
    for (query, expected) in [
        (
            r#"sum(rate(x{job=~"$job|a", code="${code:regex}"}[$long]))"#,
            true,
        ),
        (
            "topk($n, $sum(rate(x[[[long]]] offset $shift))) > $limit",
            true,
        ),
        (
            "sum(increase(x[${__range_s}s])) / $__range_s # $comment",
            true,
        ),
        ("avg_over_time(sum(rate(x[5m]))[$short:$__interval])", true),
        ("sum(rate(x[$short]))", false),
        ("sum(rate(x[$auto]))", false),
        ("sum(rate(x[$__interval]))", false),
        ("$function(rate(x[5m]))", false),
        ("sum by ($label) (rate(x[5m]))", false),
        (r#"sum(rate(x{$other="a"}[5m]))"#, false),
        (r#"sum(rate(x{pod="$pod"}[5m]))"#, false),
    ] {
        let queries = of_panel(query, variables.clone());
        assert_eq!(queries.doubts(), [""; 0], "{query}");
        assert_eq!(
            queries.allows(&without_pod(Aggregation::Counter)),
            expected,
            "{query}"
        );
    }
    let ad_hoc = of_panel("sum(rate(x[5m]))", json!([{"name": "f", "type": "adhoc"}]));
    assert!(!ad_hoc.allows(&without_pod(Aggregation::Counter)));
}

#[test]
fn variable_in_a_name_needs_every_metric_that_it_can_complete() {
    let variables = json!([{"name": "kind", "type": "custom", "query": "read,write"}]);
    for (query, needed, unneeded) in [
        (
            "rate(disk_${kind}_total[5m])",
            "disk_write_total",
            "disk_seek_total",
        ),
        (r#"{__name__=~"disk_$kind"}"#, "disk_read", "disk_seek"),
        ("vault_${mount}_sum", "vault_a_sum", "vault_a_count"),
        (r#"{__name__="a.$other"}"#, "a.b", "a_b"),
    ] {
        let queries = of_panel(query, variables.clone());
        assert!(
            !may_drop(&queries, needed) && may_drop(&queries, unneeded),
            "{query}"
        );
    }
    let any = of_panel("rate($metric[5m])", json!([]));
    assert!(!may_drop(&any, "y") && any.doubts()[0].contains("none can be dropped"));
    assert_eq!(any.queries()[0].runnable, [""; 0]);
}

#[test]
fn current_number_of_a_variable_is_no_part_of_a_name() {
    let variables = json!([{"name": "n", "type": "query", "current": {"value": "1"}}]);
    for query in ["load$n", r#"{__name__="load$n"}"#, "load$1m"] {
        let queries = of_panel(query, variables.clone());
        assert!(
            !may_drop(&queries, "load5") && may_drop(&queries, "x"),
            "{query}"
        );
    }
    assert!(!may_drop(
        &of_variable(r#"label_values({job="a"}, mountpoint)"#),
        "x"
    ));
    assert!(!may_drop(&of_rules(&["# pod's\nrollup(x) # it's"]), "x"));
}

#[test]
fn runnable_query_selects_all_values_of_its_variables() {
    let queries = of_panel(
        r#"rate(x{a="$a", b!~"$b", c="c"}[$__rate_interval])"#,
        json!([]),
    );
    assert_eq!(
        queries.queries()[0].runnable,
        [r#"rate(x{a=~".*", b=~".*", c="c"}[5m])"#]
    );
    let queries = of_variable(r#"label_values(x{a="$a", b="b"}, pod)"#);
    assert_eq!(
        queries.queries()[0].runnable,
        [r#"group by (pod) (x{a=~".*", b="b"})"#]
    );
}

#[test]
fn label_values_needs_its_label_and_its_selector() {
    for (query, may_aggregate, is_droppable) in [
        (r#"label_values(x{job="$job"}, code)"#, true, false),
        ("label_values(x, pod)", false, false),
        (r#"label_values(x{pod="a"}, code)"#, false, false),
        ("label_values(job)", true, true),
        (r#"label_values({job="a"}, instance)"#, false, true),
        ("label_values(pod)", false, true),
        ("label_names()", true, true),
        ("metrics(^x)", true, false),
        ("metrics(^y)", true, true),
        ("query_result(topk(5, x))", false, false),
    ] {
        let queries = of_variable(query);
        assert_eq!(queries.doubts(), [""; 0], "{query}");
        let allows = queries.allows(&without_pod(Aggregation::Counter));
        assert_eq!(
            (allows, may_drop(&queries, "x")),
            (may_aggregate, is_droppable),
            "{query}"
        );
    }
}

#[test]
fn unparsed_query_needs_every_metric_that_it_may_name() {
    let queries = of_panel("sum(rollup_rate(x{$filter}[5m])) default y_$a", json!([]));
    assert!(queries.doubts()[0].contains("cannot be parsed"));
    assert!(!queries.allows(&without_pod(Aggregation::Counter)));
    assert!(!may_drop(&queries, "y_1") && may_drop(&queries, "z"));

    for query in [
        r#"rollup({job="a"})"#,
        r#"x or {job="a"} |"#,
        &"x+".repeat(50_000),
    ] {
        let queries = of_rules(&[query]);
        assert_eq!(
            may_drop(&queries, "z"),
            query.starts_with("x+"),
            "{query:.20}"
        );
    }
}

#[test]
fn settings_that_can_be_corrected_are_warnings() {
    let rule = |offset: &str, expr: &str| {
        of_file(
            &json!({"groups": [{"query_offset": offset, "rules": [{"record": "r", "expr": expr}]}]}),
        )
    };
    for (queries, expected) in [
        (
            of_panel("sum(rate(x[$__rate_interval]))", json!([])),
            Some("$__rate_interval"),
        ),
        (
            rule("0s", "sum(rate(x[5m]))"),
            Some("query_offset of 1m40s"),
        ),
        (rule("100s", "sum(rate(x[5m]))"), None),
        (rule("0s", "sum(rate(x[5m] offset 2m))"), None),
    ] {
        let conflicts = queries.find_conflicts(&without_pod(Aggregation::Counter));
        assert_eq!(conflicts.len(), usize::from(expected.is_some()));
        for (conflict, expected) in conflicts.iter().zip(expected) {
            assert!(
                conflict.severity == ConflictSeverity::Warning
                    && conflict.reason.contains(expected),
                "{conflict:?}"
            );
        }
    }
}
