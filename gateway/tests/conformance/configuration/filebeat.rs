//! Runs Filebeat configurations on files, and compares the indexed documents with Filebeat's
//! documented behaviour.

mod metadata;

use std::{fs, os::unix::fs::MetadataExt, path::Path, process::Command, sync::Arc};

use axum::{Json, Router};
use bytes::Bytes;
use convert::Format;
use corten::batch::Codec;
use parking_lot::Mutex;
use serde_json::{Value, json};
use test_support::{Gateway, wait_until};
use tokio::net::TcpListener;

/// Runs a configuration until it has indexed `count` documents, and returns them by file and
/// offset, each with its `_index`. `DIR` stands for the directory.
async fn run(directory: &Path, source: &str, count: usize) -> Vec<Value> {
    let documents = Arc::new(Mutex::new(Vec::<Value>::new()));
    let stored = documents.clone();
    let routes = Router::new().fallback(move |body: Bytes| async move {
        let body = Codec::Gzip.decompress(&body, 1 << 20).unwrap();
        let lines = serde_json::Deserializer::from_slice(&body).into_iter::<Value>();
        let mut lines: Vec<Value> = lines.map(Result::unwrap).collect();
        for pair in lines.chunks_mut(2) {
            pair[1]["_index"] = pair[0]["create"]["_index"].take();
            stored.lock().push(pair[1].take());
        }
        let items = vec![json!({ "create": { "status": 201 } }); lines.len() / 2];
        Json(json!({ "items": items }))
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async { axum::serve(listener, routes).await });

    let source = format!("{source}\npath.data: DIR\noutput.elasticsearch.hosts: ['{address}']");
    let source = source.replace("DIR", directory.to_str().unwrap());
    let variables = [("FILEBEAT_VERSION", "8.17.2"), ("CLOUD", "")];
    let flags = [
        "--config.format=filebeat",
        "--stability.level=public-preview",
    ];
    let gateway = Gateway::start_in(directory, &source, &flags, &variables)
        .await
        .unwrap();

    let arrived = wait_until(async || documents.lock().len() >= count).await;
    assert!(arrived, "{documents:?}\n{}", gateway.log());
    gateway.end().await.unwrap();

    let mut sorted = documents.lock().clone();
    sorted.sort_by_key(|it| {
        (
            it["log"]["file"]["path"].to_string(),
            it["log"]["offset"].as_u64(),
        )
    });
    sorted
}

async fn run_on(files: &[(&str, &str)], source: &str, count: usize) -> Vec<Value> {
    let directory = tempfile::tempdir().unwrap();
    for (name, content) in files {
        fs::write(directory.path().join(name), content).unwrap();
    }
    run(directory.path(), source, count).await
}

/// Runs a subcommand on a configuration, and returns whether it succeeded and all its output.
fn command(arguments: &[&str], version: &str, source: &str) -> (bool, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), source).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_corten"))
        .args(arguments)
        .arg(file.path())
        .env("FILEBEAT_VERSION", version)
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), text)
}

/// The value at a JSON pointer in each document.
fn column(documents: &[Value], pointer: &str) -> Value {
    documents
        .iter()
        .map(|document| document.pointer(pointer).cloned())
        .collect()
}

#[tokio::test]
async fn lines_are_joined_filtered_and_annotated() {
    let source = r"
name: web-1
tags: [global]
fields: {env: prod, team: all}
filebeat.inputs:
- paths: [DIR/a.*]
  exclude_files: ['\.gz$', 'a\.(old|bak)']
  exclude_lines: [DEBUG]
  multiline: {pattern: '^\[\d', negate: true, match: after, timeout: 1h}
  tags: [own]
  fields.team: shop
- type: filestream
  paths: [DIR/b.txt]
  parsers: [multiline: {pattern: '\\$', match: before}]
- type: container
  paths: [DIR/c.txt]
  stream: stdout
";
    let container = r#"{"log":"dock","stream":"stdout","time":"2026-01-02T03:04:05.678901Z"}
{"log":"er\n","stream":"stdout","time":"2026-01-02T03:04:06Z"}
2026-01-02T03:04:07Z stderr F hidden
2026-01-02T03:04:08Z stdout P c
2026-01-02T03:04:08Z stdout F ri
"#;
    let files = [
        (
            "a.txt",
            "[1] DEBUG\r\n x\r\n[2] failed \r\n\r\n  at main\r\n[3] held\r\n",
        ),
        ("meta.json", r#"{"uuid":"stored-id"}"#),
        ("a.gz", "[4]\n[5]\n"),
        ("a.old", "[6]\n[7]\n"),
        ("b.txt", "\none \\\ntwo\n  \nunterminated"),
        ("c.txt", container),
    ];

    let mut found = run_on(&files, source, 5).await;

    // The shutdown flushes the last record.
    assert_eq!(found.remove(1)["message"], "[3] held");
    let first = "[2] failed \n\n  at main";
    assert_eq!(
        column(&found, "/message"),
        json!([first, "one \\\ntwo", "  ", "docker", "cri"])
    );
    assert_eq!(found[3]["@timestamp"], "2026-01-02T03:04:05.678Z");
    assert_eq!(found[4]["stream"], "stdout");
    assert!(found[0]["@timestamp"].take().is_string());
    assert!(
        found[0]["log"]["file"].take()["path"]
            .as_str()
            .unwrap()
            .ends_with("/a.txt")
    );
    assert!(found[0]["agent"]["ephemeral_id"].take().is_string());
    let expected = json!({
        "_index": "filebeat-8.17.2",
        "@timestamp": null,
        "message": first,
        "log": { "file": null, "offset": 15, "flags": ["multiline"] },
        "input": { "type": "log" },
        "tags": ["global", "own"],
        "fields": { "env": "prod", "team": "shop" },
        "agent": { "name": "web-1", "type": "filebeat", "version": "8.17.2", "id": "stored-id", "ephemeral_id": null },
        "ecs": { "version": "8.0.0" },
        "host": { "name": "web-1" },
    });
    assert_eq!(found[0], expected);
}

#[tokio::test]
async fn json_fields_select_the_time_and_the_index() {
    let source = "
filebeat.inputs:
- type: filestream
  paths: [DIR/a.txt]
  parsers: [ndjson: {overwrite_keys: true, expand_keys: true, add_error_key: true, message_key: msg}]
- paths: [DIR/b.txt]
  json.add_error_key: true
  index: own
processors:
- drop_event.when.equals.log.level: debug
output.elasticsearch:
  index: 'rest-%{[app]:none}'
  indices: [{index: '%{[app]}-%{+yyyy.MM.dd}', when.range.http.status.gte: 500}]
";
    let lines = r#"{"log.level":"debug","msg":"a"}
{"@timestamp":"2026-01-02T01:00:00+02:00","app":"Shop","http.status":503,"msg":"b"}
not JSON
"#;

    let found = run_on(
        &[("a.txt", lines), ("b.txt", "{\"a.b\":1,\"c\":null}\n")],
        source,
        3,
    )
    .await;
    assert_eq!(
        column(&found, "/_index"),
        json!(["shop-2026.01.01", "rest-none", "own"])
    );
    assert_eq!(column(&found, "/message"), json!(["b", "not JSON", null]));
    assert_eq!(column(&found, "/error/type"), json!([null, "json", null]));
    assert_eq!(found[0]["@timestamp"], "2026-01-01T23:00:00.000Z");
    assert_eq!(found[2]["json"], json!({ "a.b": 1 }));
}

#[tokio::test]
async fn processors_run_in_order_and_undo_failed_changes() {
    let source = r"
filebeat.inputs:
- paths: [DIR/a.txt]
  processors:
  - dissect: {tokenizer: '[%{day} %{+day}] %{level->} %{?pid} %{rest}', target_prefix: app}
  - decode_json_fields: {fields: [app.rest], target: app.data, max_depth: 2}
processors:
- replace: {fields: [{field: app.data.card, pattern: '\d+(\d\d)', replacement: '*$1'}], ignore_missing: true}
- rename.fields: [{from: message, to: original}, {from: app.level, to: app.severity}]
- if.or: [has_fields: [missing], regexp.app.severity: ^ERR]
  then: [add_labels.labels.page.team: 7, copy_fields.fields: [{from: app.day, to: app.copy}]]
  else: [add_tags: {tags: [quiet], when.not.contains.message: secret}]
- drop_fields.fields: [app.rest, /token$/, '@timestamp']
- include_fields.fields: [app, labels, log, message, tags, error]
";
    let lines = r#"[Jan 2] ERROR   17 {"card":"123456","api_token":"t","inner":"{\"a\":1}"}
plain
"#;

    let found = run_on(&[("a.txt", lines)], source, 2).await;
    let data = json!({ "card": "*56", "inner": { "a": 1 } });
    let app = json!({ "day": "Jan 2", "copy": "Jan 2", "severity": "ERROR", "data": data });

    assert_eq!(column(&found, "/app"), json!([app, null]));
    assert_eq!(
        column(&found, "/labels"),
        json!([{ "page.team": "7" }, null])
    );
    assert_eq!(column(&found, "/message"), json!([null, "plain"]));
    assert_eq!(column(&found, "/tags"), json!([null, ["quiet"]]));
    assert_eq!(column(&found, "/original"), json!([null, null]));
    assert_eq!(found[1]["log"]["flags"], json!(["dissect_parsing_error"]));
    assert!(found[1]["error"]["message"].is_string() && found[1]["@timestamp"].is_string());
}

#[tokio::test]
async fn timestamps_use_the_first_matching_layout() {
    let source = "
filebeat.inputs: [paths: [DIR/a.txt]]
processors:
- timestamp:
    field: message
    layouts: ['2006-01-02 15:04:05', '2006-01-02T15:04:05.999Z07:00', UNIX_MS]
    timezone: '+0200'
";
    let lines = "2026-01-02 05:04:05.123\n2026-01-02T03:04:05.123Z\n1767323045123\n";
    let found = run_on(&[("a.txt", lines)], source, 3).await;
    assert_eq!(
        column(&found, "/@timestamp"),
        Value::from(vec!["2026-01-02T03:04:05.123Z"; 3])
    );
}

#[tokio::test]
async fn files_resume_at_the_offsets_in_the_registry() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let create = |name: &str, content: &str| {
        fs::write(path(name), content).unwrap();
        let metadata = path(name).metadata().unwrap();
        format!("native::{}-{}", metadata.ino(), metadata.dev())
    };
    let renamed = create("a.txt", "a1\na2\na3\n");
    let removed = create("b.txt", "b1\nb2\n");
    let truncated = create("c.txt", "c-longer\n");
    create("d.txt", &format!("{}\nd2\n", "d".repeat(1024)));
    create("e.old", "e1\ne2\n");
    let set = |id: u32, input: &str, identity: &str, offset: u32| {
        let meta = json!({ "source": "/earlier", "identifier_name": identity.split("::").next() });
        let state = json!({ "ttl": -1, "cursor": { "offset": offset }, "meta": meta });
        let data = json!({ "k": format!("filestream::{input}::{identity}"), "v": state });
        format!("{}\n{data}\n", json!({ "op": "set", "id": id }))
    };
    let log = [
        set(11, "app", &renamed, 3),
        set(12, "app", &renamed, 6),
        set(13, "other", &renamed, 0),
        set(14, "app", &removed, 3),
        format!("{{\"op\":\"remove\",\"id\":15}}\n{{\"k\":\"filestream::app::{removed}\"}}\n"),
        set(16, "app", &truncated, 3),
        set(
            17,
            "app",
            "fingerprint::e454f02c4b94e9e54b30e9c88b1236f30d7fdd63f0545540d597835904a6d84c",
            1025,
        ),
        set(18, "app", &renamed, 9)[..50].to_owned(),
    ];
    let other_device = json!({ "inode": path("e.old").metadata().unwrap().ino(), "device": 0 });
    let checkpoint = json!([{ "_key": "filebeat::logs::e", "source": path("e.old"), "offset": 3, "FileStateOS": other_device }]);
    fs::create_dir_all(path("registry/filebeat")).unwrap();
    create("registry/filebeat/9.json", "[]");
    create("registry/filebeat/10.json", &checkpoint.to_string());
    create("registry/filebeat/log.json", &log.concat());

    let source =
        "filebeat.inputs: [{type: filestream, id: app, paths: [DIR/?.txt]}, paths: [DIR/e.old]]";
    let found = run(directory.path(), source, 6).await;
    assert_eq!(
        column(&found, "/message"),
        json!(["a3", "b1", "b2", "c-longer", "d2", "e2"])
    );
    assert_eq!(column(&found, "/log/offset"), json!([6, 0, 3, 0, 1025, 3]));
}

#[test]
fn settings_without_an_exact_translation_are_errors() {
    for (setting, expected) in [
        ("processors: [add_id: ~]", "add_id: unsupported processor"),
        (
            "processors: [drop_event.when.network.ip: SECRET]",
            "'network'",
        ),
        ("processors: [drop_fields: {fields: [a], wen: 1}]", "'wen'"),
        ("processors: [drop_fields: SECRET]", "expected an object"),
        ("processors: [dissect.tokenizer: '%{&a}']", "'tokenizer'"),
        ("fields.a: ${path.home}", "substitute"),
        (
            "filebeat.modules: [{module: redis, slowlog: ~}]",
            "`redis.slowlog`",
        ),
        (
            "filebeat.autodiscover.providers: [{type: docker, templates: [config.paths: /a]}]",
            "container's ID",
        ),
        (
            "processors: [add_kubernetes_metadata.matchers: [fields: ~]]",
            "`logs_path`",
        ),
        ("output.elasticsearch.index: 'a-%{+MMM}'", "format string"),
        (
            "output.elasticsearch.ssl.verification_mode: certificate",
            "`server_name`",
        ),
        ("output.console.pretty: true", "exactly one output"),
        (
            "output: {elasticsearch.hosts: [b]}",
            "duplicate key `hosts`",
        ),
    ] {
        let source =
            format!("filebeat.inputs: [paths: [/a]]\noutput.elasticsearch.hosts: [a]\n{setting}");
        let result = convert::convert(Format::Filebeat, &source, &[], |_| true);
        let report = result.report(false);
        assert_eq!(result.runnable(false), None, "{setting}");
        assert!(
            report.contains(expected) && !report.contains("SECRET"),
            "{report}"
        );
    }
}

#[tokio::test]
async fn an_empty_index_means_the_default() {
    let source =
        "filebeat.inputs: [{paths: [DIR/a.txt], index: ''}]\noutput.elasticsearch.index: ''";
    let found = run_on(&[("a.txt", "line\n")], source, 1).await;
    assert_eq!(found[0]["_index"], "filebeat-8.17.2");
}

#[test]
fn each_input_keeps_its_pipeline() {
    let source = "
filebeat.inputs:
- {paths: [/a], pipeline: a-b}
- {paths: [/b], pipeline: a_b}
- {paths: [/c], pipeline: a-b}
- {paths: [/d], pipeline: ''}
output.elasticsearch: {hosts: [a], pipeline: rest}
";
    let result = convert::convert(Format::Filebeat, source, &[], |_| true);
    let config = result.runnable(false).unwrap();
    for (label, inputs) in [("a_b", 2), ("a_b_", 1), ("rest", 1)] {
        let consumer = format!(".pipeline_{label}.input");
        assert_eq!(config.matches(&consumer).count(), inputs, "{config}");
    }
}

#[tokio::test]
async fn long_events_are_truncated() {
    let source = "
filebeat.inputs:
- {paths: [DIR/a.txt], multiline: {pattern: '^ ', match: after, max_lines: 2, flush_pattern: END}}
- {paths: [DIR/b.txt], max_bytes: 3, not_a_setting: 1}
- paths: [DIR/c.txt]
  json: {message_key: message, keys_under_root: true}
  multiline: {pattern: '^ ', match: after, timeout: 10ms}
";
    let files = [
        ("a.txt", "a\n 1\n 2\nb\nEND\n"),
        ("b.txt", "far above the limit\nabcd\n"),
        ("c.txt", "{\"message\":\"c\\n\"}\n{\"message\":\" 1\\n\"}\n"),
    ];
    let found = run_on(&files, source, 4).await;
    assert_eq!(
        column(&found, "/message"),
        json!(["a\n 1", "b\nEND", "abc", "c\n 1"])
    );
    let flags = json!([
        ["truncated", "multiline"],
        ["multiline"],
        ["truncated"],
        ["multiline"]
    ]);
    assert_eq!(column(&found, "/log/flags"), flags);
}

#[tokio::test]
async fn links_and_old_files_are_skipped() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    for name in ["a.txt", "target", "c.txt"] {
        fs::write(path(name), format!("{name}\n")).unwrap();
    }
    let old = fs::File::open(path("a.txt")).unwrap();
    old.set_modified(std::time::UNIX_EPOCH).unwrap();
    std::os::unix::fs::symlink(path("target"), path("b.txt")).unwrap();
    let source = "filebeat.inputs: [{type: filestream, paths: [DIR/?.txt], ignore_older: 24h}]";
    let found = run(directory.path(), source, 1).await;
    assert_eq!(column(&found, "/message"), json!(["c.txt"]));
    let inode = path("c.txt").metadata().unwrap().ino();
    assert_eq!(found[0]["log"]["file"]["inode"], inode.to_string());
}

#[tokio::test]
async fn external_files_add_modules_and_inputs() {
    let directory = tempfile::tempdir().unwrap();
    let input = "
- paths: [DIR/b.txt]
  processors:
  - dissect.tokenizer: '%{status|integer} %{time}'
  - convert: {fields: [{from: dissect.time, to: dissect.seconds, type: float}], mode: rename}
";
    for (name, content) in [
        (
            "a.module",
            "- {module: nginx, access.var.paths: [DIR/a.txt], error.enabled: false}",
        ),
        ("b.module.disabled", "- module: mysql"),
        ("b.input", input),
        ("a.txt", "GET /\n"),
        ("b.txt", "200 0.1\n"),
    ] {
        let content = content.replace("DIR", directory.path().to_str().unwrap());
        fs::write(directory.path().join(name), content).unwrap();
    }
    let source = "filebeat.config: {modules.path: 'DIR/*.module', inputs.path: DIR/b.input}";
    let found = run(directory.path(), source, 2).await;
    assert_eq!(found[0]["event"]["dataset"], "nginx.access");
    assert!(found[0]["event"]["timezone"].is_string());
    assert_eq!(
        found[1]["dissect"],
        json!({ "status": 200, "seconds": 0.1 })
    );
}

#[tokio::test]
async fn prospectors_have_the_fields_of_version_6() {
    let source = "name: web\nfilebeat.prospectors: [{type: log, paths: [DIR/a.txt]}]";
    let event = run_on(&[("a.txt", "line\n")], source, 1).await.remove(0);
    assert_eq!(event["source"], event["log"]["file"]["path"]);
    let fields = json!([
        event["offset"],
        event["beat"]["name"],
        event["prospector"],
        event["agent"]
    ]);
    assert_eq!(fields, json!([0, "web", { "type": "log" }, null]));
}

#[tokio::test]
async fn old_and_empty_registries_are_read() {
    let duplicates = r#"[{FILE,"offset":2,"meta":{},"timestamp":"2018-07-02T00:00:00Z"},
        {FILE,"offset":0,"meta":null,"timestamp":"2018-07-01T00:00:00Z"}]"#;
    for (registry, lines) in [
        (duplicates, vec!["b"]),
        (r#"{"/a":{FILE,"offset":2}}"#, vec!["b"]),
        ("", vec!["a", "b"]),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.txt");
        fs::write(&path, "a\nb\n").unwrap();
        let metadata = path.metadata().unwrap();
        let identity = json!({ "inode": metadata.ino(), "device": metadata.dev() });
        let registry = registry.replace(
            "FILE",
            &format!(r#""source":"/a","FileStateOS":{identity}"#),
        );
        fs::write(directory.path().join("registry"), registry).unwrap();
        let found = run(
            directory.path(),
            "filebeat.inputs: [paths: [DIR/a.txt]]",
            lines.len(),
        )
        .await;
        assert_eq!(column(&found, "/message"), json!(lines));
    }
}

#[test]
fn differences_in_ordinary_events_fail_the_conversion() {
    let system = "filebeat.modules: [{module: system, auth: ~}]";
    let journal = "filebeat.modules: [{module: system, auth.var.use_journald: true}]";
    let hints = "filebeat.autodiscover.providers: [{type: docker, host: 'unix:///none', hints.enabled: true}]";
    let cloud = "processors: [add_cloud_metadata.host: 'localhost:0']";
    let index = "output.elasticsearch.index: own";
    for (version, setting, is_exact, expected) in [
        ("8.15.0", system, true, "-system-auth-pipeline"),
        ("8.17.0", system, true, "-system-auth-entrypoint"),
        ("", system, false, "was renamed"),
        ("8.17.0", journal, false, "`use_journald`"),
        ("8.17.0", hints, false, "the hints `module`"),
        ("8.17.0", cloud, false, "`orchestrator.cluster`"),
        ("8.17.0", index, true, "\"own\""),
        ("7.17.0", index, false, "Filebeat 7"),
        ("9.0.0", "", false, "`log.file.fingerprint`"),
    ] {
        let source = format!(
            "filebeat.inputs: [{{type: filestream, paths: [/var/log/pods/a]}}]\noutput.elasticsearch.hosts: ['localhost:0']\n{setting}"
        );
        let (succeeded, output) = command(&["convert", "-f", "filebeat"], version, &source);
        assert!(
            succeeded == is_exact && output.contains(expected),
            "{version} {setting}: {output}"
        );
    }
}

#[tokio::test]
async fn the_system_module_joins_indented_lines() {
    let source = "filebeat.modules: [{module: system, syslog.var.paths: [DIR/a.txt]}]";
    let found = run_on(&[("a.txt", "a\n\tb\nc\n")], source, 1).await;
    assert_eq!(found[0]["message"], "a\n\tb");
    assert_eq!(found[0]["event"]["dataset"], "system.syslog");
}

#[tokio::test]
async fn modules_join_lines_and_add_their_fields() {
    for (module, fileset, entry, has_timezone) in [
        ("auditd", "log", "type=SYSCALL", false),
        (
            "kafka",
            "log",
            "[2009-02-13] ERROR\njava.io.IOException",
            true,
        ),
        ("postgresql", "log", "2009-02-13 LOG: SELECT\n1", false),
        ("mysql", "error", "090213 23:31:30 [ERROR] a\nb", true),
        ("mysql", "slowlog", "# User@Host: root\nSELECT 1", false),
        ("rabbitmq", "log", "2009-02-13 [error] a\nb", true),
        ("redis", "log", "1:M 13 Feb 2009 * Ready", false),
        ("wazuh", "alerts", "{}", false),
    ] {
        let source =
            format!("filebeat.modules: [{{module: {module}, {fileset}.var.paths: [DIR/a.txt]}}]");
        let lines = format!("{entry}\n{entry}\n");
        let events = run_on(&[("a.txt", lines.as_str())], &source, 1).await;

        assert_eq!(events[0]["message"], entry);
        assert_eq!(events[0]["event"]["dataset"], format!("{module}.{fileset}"));
        assert_eq!(events[0]["event"]["timezone"].is_string(), has_timezone);
        assert_eq!(
            events[0]["fields"]["index_prefix"].as_str(),
            (module == "wazuh").then_some("wazuh-alerts-4.x-")
        );
    }
}
