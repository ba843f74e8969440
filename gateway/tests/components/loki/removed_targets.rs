//! Discovery may remove a file that is then read to its end. The configuration stops its reader.

use std::{fs, io::Write, path::PathBuf};

use http::Method;
use serde_json::json;
use test_support::{
    Gateway, eventually, free_port, http_request, kubernetes::MockApiServer, loki::Loki,
};

use super::file_changes::{ledger_count, reload_with};

/// The first word of a line is its tenant, and each tenant has a tiny queue.
const PIPELINE: &str = r#"
    otelcol.exporter.loki "all" { forward_to = [loki.process.all.receiver] }
    loki.process "all" {
        stage.regex { expression = "^(?P<word>\\w+)" }
        stage.tenant { source = "word" }
        forward_to = [loki.write.out.receiver]
    }
    loki.write "out" {
        endpoint {
            url = "http://LOKI/loki/api/v1/push"
            batch_wait = "20ms"
            min_backoff_period = "50ms"
            max_backoff_period = "100ms"
            batch_size = "350B"
            queue_config {
                capacity = "350B"
                block_on_overflow = false
            }
        }
    }"#;

const STATIC: &str = r#"loki.source.file "a" {
    targets = [{__path__ = "DIR/job.txt"}, {__path__ = "DIR/web.txt"}]
    forward_to = [loki.process.all.receiver]
}"#;

const MATCHED: &str = r#"local.file_match "all" {
    path_targets = [{__path__ = "DIR/*.txt"}]
    sync_period = "50ms"
}
loki.source.file "a" {
    targets = local.file_match.all.targets
    forward_to = [loki.process.all.receiver]
}"#;

const GLOB: &str = r#"loki.source.file "a" {
    targets = [{__path__ = "DIR/*.txt"}]
    forward_to = [loki.process.all.receiver]
    file_match {
        enabled = true
        sync_period = "50ms"
    }
}"#;

const DISCOVERED: &str = r#"DISCOVERY
loki.source.file "a" {
    targets = discovery.relabel.all.output
    forward_to = [loki.process.all.receiver]
}"#;

const FOREACH: &str = r#"DISCOVERY
foreach "a" {
    collection = discovery.relabel.all.output
    var = "each"
    template {
        loki.source.file "item" {
            targets = [each]
            forward_to = [loki.process.own.receiver]
        }
        loki.process "own" { forward_to = [loki.process.all.receiver] }
    }
}"#;

const DISCOVERY: &str = r#"discovery.file "all" {
    files = ["DIR/targets.json"]
    refresh_interval = "50ms"
}
discovery.relabel "all" {
    targets = discovery.file.all.targets
    rule {
        source_labels = ["__path__"]
        regex = "nothing"
        action = "drop"
    }
}"#;

const FILELOG: &str = r#"otelcol.receiver.filelog "a" {
    include = ["DIR/*.txt"]
    start_at = "beginning"
    attributes = {"loki.format" = "raw"}
    output { logs = [otelcol.exporter.loki.all.input] }
}"#;

const CREATOR: &str = r#"otelcol.receiver.receiver_creator "a" {
    client { api_server = "http://API" }
    use_annotations = false
    template {
        receiver = "filelog"
        rule = "type == \"pod.container\""
        config = encoding.to_json({
            include = ["DIR/`pod.name`.txt"],
            start_at = "beginning",
            attributes = {"loki.format" = "raw"},
        })
    }
    output { logs = [otelcol.exporter.loki.all.input] }
}"#;

/// Edits of a configuration.
type Edit = (&'static str, &'static str);
const RENAME: Edit = (r#" "a" {"#, r#" "b" {"#);
const EXCLUDE: Edit = (r#"*.txt"}"#, r#"*.txt", __path_exclude__ = "DIR/job.txt"}"#);
const EXCLUDE_IN_FILELOG: Edit = ("start_at", "exclude = [\"DIR/job.txt\"]\nstart_at");
const ADD_PATTERN: Edit = (r#"*.txt"}"#, r#"*.txt"}, {__path__ = "DIR/*.log"}"#);
const DROP_TARGET: Edit = ("nothing", ".*job.txt");
const CHANGE_SOURCE: Edit = (
    "forward_to = [loki.process.all.receiver]\n}",
    "forward_to = [loki.process.all.receiver]\ntail_from_end = true\n}",
);
const CHANGE_FILELOG: Edit = ("start_at", "poll_interval = \"30ms\"\nstart_at");
const CHANGE_CREATOR: Edit = ("use_annotations = false", "use_annotations = true");
const CHANGE_RULE: Edit = (
    "pod.container\\\"",
    "pod.container\\\" && pod.name != \\\"job\\\"",
);
const CHANGE_STAGES: Edit = ("stage.tenant", "stage.decolorize { }\nstage.tenant");

/// A gateway whose reader of `job.txt` is blocked by a full queue, and has unread lines.
struct BlockedAgent {
    directory: tempfile::TempDir,
    loki: Loki,
    loki_address: String,
    api: MockApiServer,
    /// The text of `job.txt`.
    written: String,
}

impl BlockedAgent {
    /// `config` can refer to `module`, which is stored in `DIR/module.alloy`.
    async fn start(config: &str, module: &str) -> (Self, Gateway) {
        let (loki, loki_address) = Loki::start().await;
        loki.lock().blocked_tenant = Some("job".to_owned());
        let mut agent = Self {
            directory: tempfile::tempdir().unwrap(),
            loki,
            loki_address,
            api: MockApiServer::start().await,
            written: String::new(),
        };
        agent.discover("job");
        agent.replace_file("module.alloy", &agent.expand(module));
        let flags = [
            "--stability.level=experimental",
            "--storage.drain-timeout=1m",
        ];
        let config = agent.expand(config);
        let gateway = Gateway::start(agent.directory.path(), &config, &flags);
        let gateway = gateway.await.unwrap();

        let is_full = async || {
            let text: String = (0..40).map(|_| rand::random::<u64>().to_string()).collect();
            agent.log(&format!("job {text}\n"));
            ledger_count(&gateway, "outcome=\"refused\",reason=\"queue_full\"").await > 0
        };
        assert!(test_support::wait_until(is_full).await, "{}", gateway.log());
        agent.log("job unread\n");
        (agent, gateway)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn expand(&self, config: &str) -> String {
        config
            .replace("DIR", self.directory.path().to_str().unwrap())
            .replace("LOKI", &self.loki_address)
            .replace("http://API", &format!("http://{}", self.api.address))
    }

    fn log(&mut self, text: &str) {
        let mut options = fs::File::options();
        let file = options.create(true).append(true).open(self.path("job.txt"));
        file.unwrap().write_all(text.as_bytes()).unwrap();
        self.written += text;
    }

    fn replace_file(&self, name: &str, text: &str) {
        fs::write(self.path("new"), text).unwrap();
        fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    /// Makes `name` the only discovered file, and adds a pod for it.
    fn discover(&self, name: &str) {
        let path = self.path(&format!("{name}.txt"));
        let groups = json!([{"targets": ["host"], "labels": {"__path__": path}}]);
        self.replace_file("targets.json", &groups.to_string());
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": "shop", "uid": name},
            "spec": {"containers": [{"name": "main"}]},
            "status": {"containerStatuses": [{"name": "main", "containerID": "c://1"}]},
        });
        self.api.set("/api/v1/pods", name, Some(pod));
    }

    /// Deletes `job.txt` and its target, and waits until the reader has the new targets.
    async fn delete_target(&self) {
        fs::remove_file(self.path("job.txt")).unwrap();
        self.api.set("/api/v1/pods", "job", None);
        self.replace_file("web.txt", "web\n");
        self.discover("web");
        self.loki.until_lines(1).await;
    }

    async fn reload(&self, gateway: &Gateway, config: &str) {
        reload_with(gateway, self.directory.path(), &self.expand(config)).await;
    }

    /// The lines of `job.txt` that have arrived.
    fn received(&self) -> Vec<String> {
        let names = self.loki.names().into_iter();
        let names = names.filter(|(tenant, _)| tenant == "job");
        let entries = names.flat_map(|(tenant, labels)| self.loki.stream(&tenant, &labels));
        let mut lines: Vec<String> = entries.map(|(_, line, _)| line).collect();
        lines.sort();
        lines
    }

    async fn assert_each_line_arrives_once(&self, gateway: Gateway, config: &str) {
        self.loki.lock().blocked_tenant = None;
        let mut expected: Vec<&str> = self.written.lines().collect();
        expected.sort_unstable();
        let has_all = test_support::wait_until(async || self.received().len() >= expected.len());
        assert!(has_all.await, "{config}\n{}", gateway.log());
        gateway.end().await.unwrap();
        assert_eq!(self.received(), expected, "{config}");
    }

    /// Checks that only the committed lines arrive, and that the others are counted.
    async fn assert_reader_stops(&self, gateway: &Gateway, config: &str) {
        let has_stopped = test_support::wait_until(async || unread_bytes(gateway).await > 0);
        assert!(has_stopped.await, "{config}\n{}", gateway.log());
        self.loki.lock().blocked_tenant = None;
        let committed = self.written.len() - unread_bytes(gateway).await;
        let received = || {
            self.received()
                .iter()
                .map(|line| line.len() + 1)
                .sum::<usize>()
        };
        eventually(async || received() >= committed).await;
        assert_eq!(received(), committed, "{config}");
    }
}

pub(super) async fn unread_bytes(gateway: &Gateway) -> usize {
    let (_, metrics) = gateway.get("/metrics").await.unwrap();
    let mut rows = metrics.lines();
    let value = rows.find_map(|row| row.strip_prefix("corten_unread_log_bytes_total "));
    value.unwrap().parse().unwrap()
}

/// The configurations before and after an edit.
fn edited(source: &str, (from, to): Edit) -> (String, String) {
    let before = source.replace("DISCOVERY", DISCOVERY) + PIPELINE;
    assert!(before.contains(from), "{from}");
    let after = before.replacen(from, to, 1);
    (before, after)
}

#[tokio::test]
async fn removed_target_stops_at_its_committed_position_and_keeps_it() {
    for (source, edit) in [
        (STATIC, (r#"{__path__ = "DIR/job.txt"}, "#, "")),
        (STATIC, (STATIC, "")),
        (MATCHED, EXCLUDE),
        (GLOB, EXCLUDE),
        (DISCOVERED, DROP_TARGET),
        (DISCOVERED, ("targets.json", "none.json")),
        (FOREACH, DROP_TARGET),
        (FILELOG, EXCLUDE_IN_FILELOG),
        (FILELOG, (FILELOG, "")),
        (CREATOR, CHANGE_RULE),
        (CREATOR, (CREATOR, "")),
    ] {
        let (before, after) = edited(source, edit);
        let (agent, gateway) = BlockedAgent::start(&before, "").await;
        agent.reload(&gateway, &after).await;
        agent.assert_reader_stops(&gateway, &after).await;
        agent.reload(&gateway, &before).await;
        agent.assert_each_line_arrives_once(gateway, &after).await;
    }
}

#[tokio::test]
async fn changed_module_stops_a_removed_target() {
    let config = r#"import.file "m" {
        filename = "DIR/module.alloy"
        detector = "poll"
        poll_frequency = "50ms"
    }
    m.logs "all" { }"#;
    let (before, after) = edited(MATCHED, EXCLUDE);
    let [before, after] = [before, after].map(|body| format!("declare \"logs\" {{\n{body}\n}}"));
    let (agent, gateway) = BlockedAgent::start(config, &before).await;
    agent.replace_file("module.alloy", &agent.expand(&after));
    agent.assert_reader_stops(&gateway, &after).await;
    agent.replace_file("module.alloy", &agent.expand(&before));
    agent.assert_each_line_arrives_once(gateway, &after).await;
}

/// Configurations that take their targets and an argument of a stage from `DIR/module.alloy`.
fn data_file_configs() -> [String; 3] {
    let file = r#"local.file "apps" {
        filename = "DIR/module.alloy"
        detector = "poll"
        poll_frequency = "50ms"
    }
    "#;
    let value = |key: &str| format!("encoding.from_json(local.file.apps.content)[{key:?}]");
    let stage = format!(
        "stage.drop {{ expression = {} }}\nstage.tenant",
        value("drop")
    );
    let pipeline = PIPELINE.replace("stage.tenant", &stage);
    let sources = [
        (
            STATIC,
            r#"[{__path__ = "DIR/job.txt"}, {__path__ = "DIR/web.txt"}]"#,
        ),
        (MATCHED, r#"[{__path__ = "DIR/*.txt"}]"#),
        (FOREACH, "discovery.relabel.all.output"),
    ];
    sources.map(|(source, targets)| {
        assert!(source.contains(targets), "{targets}");
        let source = source.replace(targets, &value("targets"));
        format!("{file}{}{pipeline}", source.replace("DISCOVERY", ""))
    })
}

fn data_file(app: &str, drop: &str) -> String {
    json!({"targets": [{"__path__": format!("DIR/{app}.txt")}], "drop": drop}).to_string()
}

#[tokio::test]
async fn data_file_that_also_changes_a_stage_stops_a_removed_target() {
    let (before, after) = (data_file("job", "one"), data_file("web", "two"));
    for config in data_file_configs() {
        let (agent, gateway) = BlockedAgent::start(&config, &before).await;
        agent.replace_file("module.alloy", &agent.expand(&after));
        agent.assert_reader_stops(&gateway, &config).await;
        agent.replace_file("module.alloy", &agent.expand(&before));
        agent.assert_each_line_arrives_once(gateway, &config).await;
    }
}

#[tokio::test]
async fn data_file_that_changes_only_targets_acts_as_discovery() {
    for config in data_file_configs() {
        let (agent, gateway) = BlockedAgent::start(&config, &data_file("job", "one")).await;
        agent.replace_file("module.alloy", &agent.expand(&data_file("web", "one")));
        agent.delete_target().await;
        agent.assert_each_line_arrives_once(gateway, &config).await;
    }
}

#[tokio::test]
async fn reload_applies_the_content_of_a_data_file_that_was_rejected() {
    let [config, ..] = data_file_configs();
    let (agent, gateway) = BlockedAgent::start(&config, &data_file("job", "one")).await;
    let nested = json!({"targets": {"logs": [{"__path__": "DIR/web.txt"}]}, "drop": "two"});
    agent.replace_file("module.alloy", &agent.expand(&nested.to_string()));
    eventually(async || gateway.log().contains("failed to apply a change")).await;

    let config = config.replace(r#"["targets"]"#, r#"["targets"]["logs"]"#);
    agent.reload(&gateway, &config).await;
    agent.assert_reader_stops(&gateway, &config).await;
    gateway.end().await.unwrap();
}

#[tokio::test]
async fn discovery_that_also_changes_a_stage_is_no_reload() {
    let stage = "stage.static_labels { values = {all = encoding.to_json({targets = discovery.relabel.all.output})} }
        stage.label_drop { values = [\"all\"] }
        stage.tenant";
    let (_, config) = edited(DISCOVERED, ("stage.tenant", stage));
    let (agent, gateway) = BlockedAgent::start(&config, "").await;
    agent.delete_target().await;
    agent.assert_each_line_arrives_once(gateway, &config).await;
}

#[tokio::test]
async fn target_that_stays_loses_and_repeats_no_line() {
    for (source, edit) in [
        (STATIC, RENAME),
        (DISCOVERED, RENAME),
        (DISCOVERED, ("50ms", "60ms")),
        (FOREACH, RENAME),
        (FOREACH, ("50ms", "60ms")),
        (CREATOR, RENAME),
    ] {
        let (before, after) = edited(source, edit);
        let (agent, gateway) = BlockedAgent::start(&before, "").await;
        agent.reload(&gateway, &after).await;
        agent.assert_each_line_arrives_once(gateway, &after).await;
    }
}

#[tokio::test]
async fn deleted_file_is_read_to_its_end_while_its_selection_stays() {
    for (source, edit) in [
        (STATIC, RENAME),
        (MATCHED, RENAME),
        (MATCHED, ADD_PATTERN),
        (GLOB, RENAME),
        (GLOB, ADD_PATTERN),
        (DISCOVERED, CHANGE_SOURCE),
        (DISCOVERED, CHANGE_STAGES),
        (FOREACH, CHANGE_STAGES),
        (FILELOG, RENAME),
        (FILELOG, CHANGE_FILELOG),
        (CREATOR, RENAME),
        (CREATOR, CHANGE_CREATOR),
    ] {
        let (before, after) = edited(source, edit);
        let (agent, gateway) = BlockedAgent::start(&before, "").await;
        agent.delete_target().await;
        agent.reload(&gateway, &after).await;
        agent.assert_each_line_arrives_once(gateway, &after).await;
    }
}

#[tokio::test]
async fn deleted_file_stops_when_its_source_supplier_or_pattern_is_gone() {
    for (source, edit) in [
        (MATCHED, EXCLUDE),
        (MATCHED, (MATCHED, "")),
        (GLOB, EXCLUDE),
        (DISCOVERED, DROP_TARGET),
        (FOREACH, DROP_TARGET),
        (
            &FOREACH.replace("var =", "id = \"__address__\"\nvar ="),
            DROP_TARGET,
        ),
        (FOREACH, ("[each]", "[]")),
        (FILELOG, EXCLUDE_IN_FILELOG),
        (CREATOR, CHANGE_RULE),
    ] {
        let (before, after) = edited(source, edit);
        let (agent, gateway) = BlockedAgent::start(&before, "").await;
        agent.delete_target().await;
        agent.reload(&gateway, &after).await;
        agent.assert_reader_stops(&gateway, &after).await;
        gateway.end().await.unwrap();
        assert!(
            !agent.received().contains(&"job unread".to_owned()),
            "{after}"
        );
    }
}

#[tokio::test]
async fn removed_item_is_read_through_its_own_stages() {
    let stage = "\"own\" {\nstage.static_labels { values = {item = each.__path__} }\n";
    let (_, config) = edited(FOREACH, ("\"own\" {", stage));
    let (agent, gateway) = BlockedAgent::start(&config, "").await;
    agent.delete_target().await;
    agent.assert_each_line_arrives_once(gateway, &config).await;
    for (tenant, labels) in agent.loki.names() {
        let item = format!("item={:?}", agent.path(&format!("{tenant}.txt")));
        assert!(labels.contains(&item), "{labels}");
    }
}

/// Release 0.2.0 numbered all targets, as a template that reads no logs still does.
#[tokio::test]
async fn numbered_targets_keep_their_queues_when_labels_identify_them() {
    let (loki, address) = Loki::start().await;
    let directory = tempfile::tempdir().unwrap();
    let config = |names: &[&str], source: &str, address: &str| {
        let target = |name: &&str| {
            let path = directory.path().join(name);
            format!("{{__path__ = {path:?}, tenant = {name:?}}}")
        };
        let targets = Vec::from_iter(names.iter().map(target)).join(", ");
        format!(
            r#"discovery.relabel "all" {{ targets = [{targets}] }}
            foreach "a" {{
                collection = discovery.relabel.all.output
                var = "each"
                template {{
                    {source}
                    loki.write "out" {{
                        endpoint {{
                            url = "http://{address}/loki/api/v1/push"
                            tenant_id = each.tenant
                        }}
                    }}
                }}
            }}"#
        )
    };
    let ports = [("job", free_port()), ("web", free_port())];
    let api = format!(
        r#"loki.source.api "in" {{
            http {{
                listen_address = "127.0.0.1"
                listen_port = {{job = {}, web = {}}}[each.tenant]
            }}
            forward_to = [loki.write.out.receiver]
        }}"#,
        ports[0].1, ports[1].1
    );
    let file = r#"loki.source.file "in" {
        targets = [each]
        forward_to = [loki.write.out.receiver]
    }"#;
    let flags = [
        "--stability.level=experimental",
        "--storage.drain-timeout=100ms",
    ];
    let start = async |config: String| {
        let gateway = Gateway::start(directory.path(), &config, &flags);
        gateway.await.unwrap()
    };

    let down = format!("127.0.0.1:{}", free_port());
    let gateway = start(config(&["job", "web"], &api, &down)).await;
    for (name, port) in ports {
        let body = json!({"streams": [{"stream": {"a": "b"}, "values": [["1", name]]}]});
        let api = format!("127.0.0.1:{port}");
        let json = [("content-type", "application/json")];
        let response = http_request(
            &api,
            Method::POST,
            "/loki/api/v1/push",
            &json,
            body.to_string(),
        );
        assert_eq!(response.await.unwrap().0, 204);
    }
    gateway.end().await.unwrap();
    let gateway = start(config(&["job", "web"], file, &down)).await;
    gateway.end().await.unwrap();

    let gateway = start(config(&["new", "web", "job"], file, &address)).await;
    loki.until_lines(2).await;
    gateway.end().await.unwrap();
    for (name, _) in ports {
        let lines = loki.stream(name, "{a=\"b\"}").into_iter();
        assert_eq!(Vec::from_iter(lines.map(|(_, line, _)| line)), [name]);
    }
}

#[tokio::test]
async fn lines_never_skip_the_stages_that_come_and_go_with_their_target() {
    assert_lines_are_masked_across_reloads("").await;
}

#[tokio::test]
async fn queued_lines_never_skip_the_stages_that_come_and_go_with_their_target() {
    let join = "stage.multiline {\n firstline = \"^secret\"\n max_wait_time = \"200ms\"\n}";
    assert_lines_are_masked_across_reloads(join).await;
}

/// Adds and removes a target together with its mask, which follows `first_stage`.
async fn assert_lines_are_masked_across_reloads(first_stage: &str) {
    let (loki, address) = Loki::start().await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("pay.txt");
    let config = |has_target: bool| {
        let stage = "stage.replace {\n expression = \"(secret)\"\n replace = \"masked\"\n}";
        let (target, stage) = if has_target {
            (format!("{{__path__ = {path:?}}}"), stage)
        } else {
            (String::new(), "")
        };
        format!(
            r#"loki.source.file "a" {{
                targets = [{target}]
                forward_to = [loki.process.all.receiver]
                file_watch {{ min_poll_frequency = "1ms" }}
            }}
            loki.process "all" {{
                {first_stage}
                {stage}
                forward_to = [loki.write.out.receiver]
            }}
            loki.write "out" {{
                endpoint {{ url = "http://{address}/loki/api/v1/push" }}
            }}"#
        )
    };
    let mut file = fs::File::create(&path).unwrap();
    let gateway = Gateway::start(directory.path(), &config(true), &[])
        .await
        .unwrap();

    let mut written = 0;
    let write = async {
        loop {
            file.write_all(b"secret\n").unwrap();
            written += 1;
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
    };
    let reload = async {
        for round in 0..20 {
            reload_with(&gateway, directory.path(), &config(round % 2 == 1)).await;
        }
    };
    tokio::select! {
        () = write => {}
        () = reload => {}
    }
    loki.until_lines(written).await;
    gateway.end().await.unwrap();
    let names = loki.names().into_iter();
    let entries = names.flat_map(|(tenant, labels)| loki.stream(&tenant, &labels));
    let lines: Vec<String> = entries.map(|(_, line, _)| line).collect();
    assert_eq!(lines, vec!["masked"; written]);
}
