use aggregate::{Grouping, LabelMatcher, Rule};
use protos::prometheus::{LabelSet, SeriesWriter};
use syntax::SourceFile;

use super::*;
use crate::{
    app::check,
    batch::{Payload, PrometheusPayload},
    graph::Stability,
    usage::breakdown::measure_batch,
};

/// Measures metrics that have ten pods with two routes each.
fn measure_metrics(names: &[&str]) -> FamilySavings<'static> {
    measure_tenants(names, &[])
}

fn measure_tenants(names: &[&str], tenants: &[&str]) -> FamilySavings<'static> {
    let mut writer = SeriesWriter::new();
    for name in names {
        for series in 0..20 {
            let pod = (series / 2).to_string();
            let route = ["/a", "/b"][series % 2];
            let pairs = [
                (NAME, *name),
                ("env", "prod"),
                ("instance", &pod),
                ("pod", &pod),
                ("route", route),
            ];
            let mut labels = Vec::new();
            LabelSet::from_iter(pairs).encode(&mut labels).unwrap();
            writer.sample(&labels, 1.0, 1, None);
        }
    }

    let (body, written) = writer.take();
    let payload = Payload::Prometheus(PrometheusPayload::new(body.into(), written));
    let mut totals = measure_batch(&payload);
    for sum in totals.values_mut() {
        for tenant in tenants {
            sum.savings.attribute_to(tenant);
        }
    }
    FamilySavings::new(totals.iter().map(|(key, sum)| (&*key.name, &sum.savings)))
}

fn running_rule(name: &str, tenants: &[&str]) -> [Arc<RuleSet>; 1] {
    let rule = Rule {
        matchers: vec![LabelMatcher::equal(NAME, name)],
        tenants: tenants.iter().map(|&tenant| tenant.to_owned()).collect(),
        aggregation: Aggregation::Counter,
        grouping: Grouping::Without(vec!["pod".to_owned()]),
        keep_input: false,
        suffix: String::new(),
    };
    [Arc::new(RuleSet::new(vec![rule], String::new()).unwrap())]
}

#[test]
fn proposal_covers_a_whole_histogram_and_all_instance_labels() {
    let savings = measure_metrics(&["latency_bucket", "latency_count", "latency_sum"]);
    let proposal = savings.propose_for_metric("latency_count").unwrap();

    assert_eq!((proposal.inputs, proposal.outputs), (60, 6));
    for expected in [
        "latency(_bucket|_count|_sum)?",
        "\"histogram\"",
        r#"["instance", "pod"]"#,
    ] {
        assert!(proposal.rules.contains(expected), "{}", proposal.rules);
    }
    assert_eq!(savings.propose_for_label("env"), None);
}

#[test]
fn proposals_for_unusual_names_are_valid_configuration() {
    let savings = measure_metrics(&["requests_total", "thread_count", "a `b` \"c\" \\ (é_sum"]);
    let proposal = savings.propose_for_label("route").unwrap();
    assert_eq!((proposal.inputs, proposal.outputs), (60, 30));
    assert!(proposal.rules.contains("\"gauge\""));

    let config = format!(
        "prometheus.aggregate \"a\" {{\nforward_to = []\n{}\n}}\n",
        proposal.rules
    );
    let diagnostics = check(
        Stability::Experimental,
        &[SourceFile::new("test.alloy", config.as_str())],
    );
    assert!(!diagnostics.has_errors(), "{}", diagnostics.render());
}

#[test]
fn only_metrics_with_a_meaningful_sum_are_proposed() {
    for (name, is_proposed) in [
        ("target_info", false),
        ("kube_pod_labels", false),
        ("process_start_time_seconds", false),
        ("requests_created", false),
        ("http_server_requests_seconds_max", false),
        ("queue.depth.max", false),
        ("cache_hit_ratio", false),
        ("up", false),
        ("process_cpu_seconds_total", true),
        ("response_time_seconds_bucket", true),
        ("admin_sessions", true),
    ] {
        let savings = measure_metrics(&[name]);
        assert_eq!(
            savings.propose_for_metric(name).is_some(),
            is_proposed,
            "{name}"
        );
        assert_eq!(
            savings.propose_for_label("pod").is_some(),
            is_proposed,
            "{name}"
        );
    }
}

#[test]
fn proposals_spare_the_queries_and_the_metrics_that_have_a_rule() {
    let mut queries = QuerySet::default();
    let rules = "- expr: sum by (pod) (rate(a_total[5m])) + b_total + max(depth)";
    queries.read("rules.yaml", rules).unwrap();
    let savings = measure_metrics(&[
        "a_total",
        "b_total",
        "depth",
        "latency_sum",
        "latency_count",
    ]);
    let savings = savings.restricted(Some(&queries), &running_rule("latency_sum", &[]));

    let rule = |name| savings.propose_for_metric(name).map(|it| it.rules);
    assert!(rule("a_total").unwrap().contains(r#"without = ["route"]"#));
    assert!(rule("depth").unwrap().contains(r#"function = "max""#));
    assert_eq!([rule("b_total"), rule("latency_count")], [None, None]);
    assert_eq!(savings.propose_for_label("pod").unwrap().inputs, 20);
}

#[test]
fn rule_for_some_tenants_leaves_the_proposal_for_the_others() {
    let propose = |senders: &[&str], covered: &[&str]| {
        let savings = measure_tenants(&["a_total"], senders);
        let savings = savings.restricted(None, &running_rule("a_total", covered));
        savings.propose_for_metric("a_total").map(|it| it.rules)
    };
    let rule = propose(&["shop", "web"], &["shop"]).unwrap();
    assert!(rule.starts_with(SCOPED_RULE_COMMENT), "{rule}");
    assert_eq!(propose(&["shop", "web"], &[]), None);
    assert_eq!(propose(&["shop", "shop-eu"], &["shop*"]), None);

    let mut senders = Vec::from_iter((0..TENANTS_MAX).map(|number| format!("shop{number}")));
    senders.push("web".to_owned());
    let senders = Vec::from_iter(senders.iter().map(String::as_str));
    assert!(propose(&senders, &["shop*"]).is_some());
}
