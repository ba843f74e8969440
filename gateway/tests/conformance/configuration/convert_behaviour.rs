//! Runs data through converted configurations and compares it with the source program's documented
//! behaviour.

use std::fs;

use test_support::{capture, corten};

/// Converts `source` on load and runs `corten test` with the given test body.
#[track_caller]
fn check(format: &str, source: &str, test: &str) {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("source"), source).unwrap();
    let path = directory.path().join("a.test");
    fs::write(
        &path,
        format!("test \"a\" {{\nconfig = \"source\"\n{test}\n}}\n"),
    )
    .unwrap();
    let arguments = [
        "test",
        "--stability.level=experimental",
        "--config.format",
        format,
    ];
    let (status, report) = capture(corten().args(arguments).arg(path));
    assert!(status.success(), "{report}");
}

#[test]
fn prometheus_relabel_rules_see_job_and_scrape_labels() {
    let source = r#"
scrape_configs:
- job_name: shop$1
  params: {module: [small]}
  static_configs:
  - targets: ["a:1"]
  - targets: ["b:1"]
    labels: {job: own, __scheme__: https}
  relabel_configs:
  - {source_labels: [job, __scheme__, __metrics_path__, __scrape_interval__], target_label: seen}
  - {action: labelmap, regex: "__param_(.+)"}
  - {action: labeldrop, regex: "__(scheme|metrics_path|scrape_interval)__|__param_.*"}
"#;
    let test = r#"outputs = {"discovery.relabel.shop_1" = [
        {__address__ = "a:1", job = "shop$1", module = "small", seen = "shop$1;http;/metrics;1m"},
        {__address__ = "b:1", job = "own", module = "small", seen = "own;https;/metrics;1m"},
    ]}"#;
    check("prometheus", source, test);
}

#[test]
fn vector_merge_filter_and_label_templates() {
    let source = r#"
sources:
  in: {type: file, include: [a.log]}
transforms:
  parse: {type: remap, inputs: [in], source: '. |= parse_json!(.message); del(.token)'}
  loud: {type: filter, inputs: [parse], condition: '."log.level" != "debug"'}
sinks:
  out:
    type: loki
    inputs: [loud]
    endpoint: http://127.0.0.1:1
    encoding: {codec: text}
    labels: {job: a, app: "shop-{{ app.name }}"}
"#;
    let test = r#"
    inputs = {"loki.source.file.in" = [
        `{"message":"sold","app":{"name":"web"},"log.level":"info"}`,
        `{"message":"hidden","log.level":"debug"}`,
        `{"token":"t"}`,
        "not JSON",
    ]}
    outputs = {"loki.write.out" = [
        `{app="shop-web", job="a"} sold`,
        `{job="a"} {"token":"t"}`,
        `{job="a"} not JSON`,
    ]}"#;
    check("vector", source, test);
}

#[test]
fn vector_assignments_are_visible_to_later_statements() {
    let source = r#"
sources:
  in: {type: file, include: [a.log]}
transforms:
  set: {type: remap, inputs: [in], source: '.env = "prod"; .tier = upcase(.env); .unused = 1'}
sinks:
  out:
    type: loki
    inputs: [set]
    endpoint: http://127.0.0.1:1
    encoding: {codec: text}
    labels: {tier: "{{ tier }}"}
"#;
    let test = r#"
    inputs = {"loki.source.file.in" = ["line"]}
    outputs = {"loki.write.out" = [`{tier="PROD"} line`]}"#;
    check("vector", source, test);
}

#[test]
fn vector_routes_and_labels_that_share_a_field() {
    let source = r#"
sources:
  in: {type: file, include: [a.log]}
transforms:
  parse: {type: remap, inputs: [in], source: '. |= parse_logfmt!(.message)'}
  split:
    type: exclusive_route
    inputs: [parse]
    routes:
      - {name: errors, condition: '.level == "error"'}
      - {name: web, condition: '.app == "web"'}
sinks:
  out:
    type: loki
    inputs: [split.web]
    endpoint: http://127.0.0.1:1
    encoding: {codec: text}
    labels: {app: "shop-{{ app }}", plain: "{{ app }}"}
"#;
    let test = r#"
inputs = {"loki.source.file.in" = ["app=web level=error", "app=web level=info", "app=db"]}
outputs = {"loki.write.out" = [`{app="shop-web", plain="web"} app=web level=info`]}"#;
    check("vector", source, test);
}

#[test]
fn promtail_stages_mask_label_and_drop() {
    let source = r#"
clients: [{url: "http://127.0.0.1:1/loki/api/v1/push"}]
scrape_configs:
  - job_name: a
    static_configs: [{labels: {__path__: /a.log}}]
    pipeline_stages:
      - logfmt: {mapping: {level: }}
      - drop: {source: level, value: debug}
      - labels: {level: }
      - replace: {expression: 'password=(\S+)', replace: masked}
"#;
    let test = r#"
inputs = {"loki.source.file.a" = ["level=debug", "level=info password=swordfish"]}
outputs = {"loki.write.default" = [`{level="info"} level=info password=masked`]}"#;
    check("promtail", source, test);
}

#[test]
fn fluentd_loki_output_moves_fields_to_labels() {
    let source = r#"
<source>
  @type tail
  path a.log
  tag a
  format json
</source>
<match a>
  @type loki
  url http://127.0.0.1:1
  extra_labels {"job": "a"}
  remove_keys token
  drop_single_key true
  <label>
    app
  </label>
</match>
"#;
    let test = r#"
    inputs = {"otelcol.receiver.filelog.tail" = [
        `{"app":"web","message":"sold","token":"t"}`,
        `{"app":7,"path":"C:\\a","message":"a \"b\"","n":1}`,
        "not JSON",
    ]}
    outputs = {"loki.write.loki" = [
        `{app="web", job="a"} sold`,
        `{job="a"} path=C:\\a message="a \"b\"" n=1`,
    ]}"#;
    check("fluentd", source, test);
}
