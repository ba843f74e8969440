use super::*;

fn read(text: &str) -> QuerySet {
    let mut queries = QuerySet::default();
    queries.read("f", text).unwrap();
    queries
}

fn list(queries: &QuerySet) -> Vec<String> {
    let queries = queries.queries().iter();
    queries
        .map(|it| format!("{}: {}", it.origin, it.text))
        .collect()
}

#[test]
fn rules_are_read_from_files_and_objects() {
    let text = r#"
namespace: mimir
groups:
  - name: g
    rules:
      - {record: on, expr: a}
      - alert: Down
        expr: b == 0
        annotations:
          summary: '{{ with printf "c{job=''%s''}" $labels.job | query }}{{ . }}{{ end }}'
          other: 'A query of {{ $labels.job }} is {{ printf "%.2f" $value }}'
---
---
kind: PrometheusRule
spec: {groups: [{name: g, rules: [{alert: Up, expr: d}]}]}
"#;
    let expected = [
        r#"f, rule "on": a"#,
        r#"f, rule "Down": b == 0"#,
        r#"f, rule "Down", template of summary: c{job='${argument}'}"#,
        r#"f, rule "Up": d"#,
    ];
    assert_eq!(list(&read(&text.replace('\n', "\r\n"))), expected);
}

#[test]
fn dashboard_is_read_with_rows_variables_and_annotations() {
    let panel = |title: &str, source: Value| json!({"title": title, "datasource": source, "targets": [{"expr": title}]});
    let dashboard = json!({
        "title": "D",
        "__inputs": [{"name": "DS_LOGS", "type": "datasource", "pluginId": "loki"}],
        "annotations": {"list": [{"name": "Deploys", "expr": "deploys"}]},
        "templating": {"list": [
            {"name": "logs", "type": "datasource", "query": "loki"},
            {"name": "step", "type": "interval", "query": "1m"},
            {"name": "job", "type": "query", "query": "label_values(job)"},
            {"name": "app", "type": "query", "query": "label_values(app)", "datasource": "$logs"},
        ]},
        "rows": [{"title": "Old", "collapse": false, "panels": [panel("a", json!("Prometheus"))]}],
        "panels": [
            {"type": "row", "title": "Row", "panels": [panel("b", json!({"type": "new-plugin"}))]},
            panel("skipped", json!({"type": "loki"})),
            panel("skipped", json!({"uid": "${logs}"})),
            panel("skipped", json!("${DS_LOGS}")),
            {"title": "Mixed", "datasource": {"type": "loki"}, "targets": [
                {"expr": "c", "datasource": {"type": "prometheus"}}, {"expr": "skipped"},
            ]},
        ],
    });
    let config_map = json!({"items": [{
        "kind": "ConfigMap",
        "metadata": {"name": "m"},
        "data": {"d.json": dashboard.to_string(), "grafana.ini": "[a]\nb = c"},
    }]});
    let expected = [
        r#"annotation "Deploys": deploys"#,
        r#"variable "job": label_values(job)"#,
        r#"panel "a": a"#,
        r#"panel "b": b"#,
        r#"panel "Mixed": c"#,
    ];
    let expected =
        expected.map(|it| format!(r#"f, ConfigMap m, entry d.json, dashboard "D", {it}"#));
    assert_eq!(list(&read(&config_map.to_string())), expected);
}

#[test]
fn newer_dashboard_schema_is_read() {
    let query =
        |group: &str, spec: Value| json!({"kind": "DataQuery", "group": group, "spec": spec});
    let queries = [
        query("prometheus", json!({"expr": "$m"})),
        query("loki", json!({"expr": "b"})),
    ];
    let job = query("prometheus", json!({"query": "label_values(job)"}));
    let dashboard = json!({"kind": "Dashboard", "spec": {
        "title": "D",
        "elements": {"p": {"kind": "Panel", "spec": {"title": "P", "data": {"queries": queries}}}},
        "variables": [
            {"kind": "CustomVariable", "spec": {"name": "m", "query": "a"}},
            {"kind": "QueryVariable", "spec": {"name": "job", "query": job}},
        ],
    }});
    let queries = of_file(&dashboard);
    let expected = [r#"panel "P": $m"#, r#"variable "job": label_values(job)"#];
    assert_eq!(
        list(&queries),
        expected.map(|it| format!(r#"f.json, dashboard "D", {it}"#))
    );
    assert!(!may_drop(&queries, "a") && may_drop(&queries, "b"));
}

#[test]
fn no_row_or_stale_target_hides_a_query_or_a_variable() {
    let (loki, prometheus) = (json!({"type": "loki"}), json!({"type": "prometheus"}));
    let queries = of_file(&json!({
        "templating": {"list": [{"name": "filters", "type": "adhoc"}]},
        "panels": [
            {"type": "row", "datasource": loki, "panels": [{"datasource": null, "targets": [{"expr": "a"}]}]},
            {"datasource": prometheus, "targets": [{"datasource": loki, "expr": "b"}]},
            {"panels": [], "targets": [{"expr": "sum(rate(x[5m]))"}]},
        ],
    }));
    assert!(!may_drop(&queries, "a") && !may_drop(&queries, "b"));
    assert!(!queries.allows(&without_pod(Aggregation::Counter)));
}

#[test]
fn queries_are_found_in_other_programs_files() {
    for text in [
        "triggers: [{type: prometheus, metadata: {query: sum(x)}}]",
        "items: [{metadata: {name: a}, data: {c.yaml: 'nodeQuery: sum by (<<.GroupBy>>) (x)'}}]",
        r#"dashboards: {default: {a: {json: '{"panels": [{"targets": [{"expr": "x"}]}]}'}}}"#,
        r#"{alert: A, expr: y, annotations: {a: '{{ $q := printf "x{a=%s}" 1 }}{{ query $q }}'}}"#,
    ] {
        let queries = read(&format!("---\n{text}"));
        assert!(
            !may_drop(&queries, "x") && may_drop(&queries, "z"),
            "{text}"
        );
    }
}

#[test]
fn library_panel_is_listed_until_it_is_read() {
    let mut queries = of_file(&json!({"panels": [{"libraryPanel": {"uid": "u", "name": "CPU"}}]}));
    assert!(queries.doubts()[0].contains(r#"library panel "CPU""#));
    let panel = json!({"uid": "u", "model": {"targets": [{"expr": "a"}]}});
    assert_eq!(queries.read("cpu.json", &panel.to_string()).unwrap(), 1);
    assert_eq!(queries.doubts(), [""; 0]);
}

#[test]
fn query_log_has_each_query_once_and_may_have_incomplete_lines() {
    let entry = |query: &str| json!({"params": {"query": query, "step": 0}}).to_string();
    let log = [
        entry("a"),
        r#"{"params": {"qu"#.to_owned(),
        entry("b"),
        entry("a"),
    ]
    .join("\n");
    let queries = read(&log);
    assert_eq!(list(&queries), ["f: a", "f: b"]);
    assert!(queries.doubts()[0].contains("from line 2 (1 in all)"));

    let error = QuerySet::with_limit(1).read("f", &log).unwrap_err();
    assert!(
        error.to_string().contains("above the limit of 1"),
        "{error}"
    );
}

#[test]
fn invalid_file_is_an_error_that_names_it() {
    let config_map = "kind: ConfigMap\ndata: {d.json: '{\"expr\": \"a\",'}";
    for (text, expected) in [
        (r#"{"panels": [{"expr": "a"}"#, "f is not valid JSON"),
        ("groups:\n  - a\n b: [", "f is not valid YAML"),
        (config_map, "entry d.json is not valid JSON"),
    ] {
        let error = QuerySet::default().read("f", text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
