//! The `corten` binary's commands, signals and admin server.

use std::{
    io::{Read, Write},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use flate2::read::GzDecoder;
use http::Method;
use loadtest::{
    fetch,
    process::{self, ChildProcess, ReadinessCheck},
};
use rustix::process::{Pid, Signal, kill_process};
use test_support::{TIMEOUT, free_address, git::BareRepository, program};

fn corten(arguments: &[&str], input: &str) -> Output {
    let mut child = Command::new(program())
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // A command that rejects its arguments may exit without reading its input.
    if let Err(error) = child.stdin.take().unwrap().write_all(input.as_bytes()) {
        assert_eq!(error.kind(), std::io::ErrorKind::BrokenPipe);
    }
    child.wait_with_output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[test]
fn validate_reports_error_positions() {
    let good = corten(&["validate", "-"], "otelcol.exporter.debug \"x\" { }\n");
    assert!(good.status.success(), "{}", text(&good.stderr));
    assert!(good.stdout.is_empty());
    let bad =
        "otelcol.exporter.debug \"x\" {\n\tverbos = \"basic\"\n}\nprometheus.scrap \"y\" { }\n";
    let found = corten(&["validate", "-"], bad);
    assert_eq!(found.status.code(), Some(1));
    let found = text(&found.stdout);
    for expected in [
        "standard input:2:2",
        "verbos",
        "verbosity",
        ":4:1",
        "prometheus.scrap",
    ] {
        assert!(found.contains(expected), "{expected:?} is not in\n{found}");
    }
    let json = corten(&["validate", "--output=json", "-"], bad);
    assert_eq!(json.status.code(), Some(1));
    let found: serde_json::Value = serde_json::from_slice(&json.stdout).unwrap();
    assert_eq!(found.as_array().unwrap().len(), 2, "{found}");
}

#[test]
fn configuration_errors_hide_secrets_in_every_command() {
    let url = r#"otelcol.exporter.otlp "x" { client { endpoint = "ftp://me:hunter/2@host" } }"#;
    let argument = r#"otelcol.auth.bearer "x" { token = "hunter2" ) }"#;
    for (command, config) in [
        ("validate -", url),
        ("validate --output=json -", url),
        ("validate --report -", url),
        ("validate -", argument),
        ("fmt -", argument),
    ] {
        let output = corten(&command.split(' ').collect::<Vec<_>>(), config);
        let printed = text(&output.stdout) + &text(&output.stderr);
        assert!(printed.contains("(secret)"), "{command}: {printed}");
        assert!(!printed.contains("hunter"), "{command}: {printed}");
    }
}

#[test]
fn convert_output_is_valid() {
    let source = "clients: [{url: http://loki:3100/loki/api/v1/push}]\nwall: 1\n";
    let refused = corten(&["convert", "-f", "promtail"], source);
    assert_eq!(refused.status.code(), Some(1));
    assert!(refused.stdout.is_empty());
    let output = text(&refused.stderr);
    assert!(
        output.contains("(Error) line 2: unknown key `wall`"),
        "{output}"
    );
    let converted = corten(&["convert", "-f", "promtail", "-b"], source);
    assert!(converted.status.success(), "{}", text(&converted.stderr));
    assert!(text(&converted.stdout).contains("// (Error) line 2: unknown key `wall`"));
    let found = corten(&["validate", "-"], &text(&converted.stdout));
    assert!(found.status.success(), "{}", text(&found.stdout));
}

#[test]
fn validate_prints_inexact_conversions() {
    let source = "[INPUT]\nName tail\nPath /a.log\nParser json\n[OUTPUT]\nName loki\nMatch *\n";
    let found = corten(&["validate", "--config.format=fluentbit", "-"], source);
    let warnings = text(&found.stderr);
    assert!(found.status.success(), "{warnings}");
    assert!(warnings.contains("(Inexact) line "), "{warnings}");
}

#[test]
fn docs_prints_pages_and_suggests_names() {
    let page = corten(&["docs", "otelcol.exporter.otlp"], "");
    assert!(text(&page.stdout).starts_with("# otelcol.exporter.otlp\n"));
    // In `docs/reference`, this argument is on the page of shared blocks.
    assert!(text(&page.stdout).contains("`max_elapsed_time`"));
    let block = corten(&["docs", "stage.json"], "");
    assert!(text(&block.stdout).starts_with("# loki.process\n\n### stage.json\n"));
    assert!(text(&corten(&["docs"], "").stdout).contains("otelcol.receiver.otlp  "));
    for (name, expected) in [
        ("otelcol.exporter.otpl", "did you mean"),
        ("otelcol.exporter.datadog", "Corten does not have it yet"),
        ("declare", "part of the language"),
    ] {
        let refused = corten(&["docs", name], "");
        assert_eq!(refused.status.code(), Some(1));
        assert!(text(&refused.stderr).contains(expected), "{name}");
    }
}

#[test]
fn language_server_uses_stdio() {
    let message = |text: &str| format!("Content-Length: {}\r\n\r\n{text}", text.len());
    let messages = [
        r#"{"jsonrpc":"2.0","id":1,"method":"initialize","params":{"capabilities":{}}}"#,
        r#"{"jsonrpc":"2.0","method":"initialized","params":{}}"#,
        r#"{"jsonrpc":"2.0","id":2,"method":"shutdown"}"#,
        r#"{"jsonrpc":"2.0","method":"exit"}"#,
    ];
    let input: String = messages.iter().map(|text| message(text)).collect();
    let served = corten(&["lsp", "--stdio"], &input);
    assert!(served.status.success(), "{}", text(&served.stderr));
    let output = text(&served.stdout);
    assert!(
        output.contains("completionProvider") && output.contains("\"id\":2"),
        "{output}"
    );
}

#[test]
fn validating_one_of_several_files_suggests_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let one = write(
        "a.alloy",
        "loki.process \"p\" {\n\tforward_to = [loki.echo.e.receiver]\n}\n",
    );
    let alone = corten(&["validate", &one], "");
    assert!(!alone.status.success() && alone.stderr.is_empty());
    write("b.alloy", "loki.echo \"e\" { }\n");
    let output = text(&corten(&["validate", &one], "").stderr);
    assert!(output.contains("validate the directory"), "{output}");
    // `validate` accepts the flags of `run`.
    let all = directory.path().to_str().unwrap();
    let checked = corten(&["validate", "--storage.path", all, all], "");
    assert!(checked.status.success(), "{}", text(&checked.stdout));
}

#[test]
fn fmt_prints_writes_and_tests() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.alloy");
    let name = path.to_str().unwrap();
    let loose = "a \"b\" {\nx=1\n  long_name = 2\n}";
    let tight = "a \"b\" {\n\tx         = 1\n\tlong_name = 2\n}\n";
    std::fs::write(&path, loose).unwrap();
    assert_eq!(text(&corten(&["fmt", name], "").stdout), tight);
    assert_eq!(text(&corten(&["fmt", "-"], loose).stdout), tight);
    assert_eq!(corten(&["fmt", "-t", name], "").status.code(), Some(1));
    assert!(corten(&["fmt", "-w", name], "").status.success());
    assert_eq!(std::fs::read_to_string(&path).unwrap(), tight);
    assert!(corten(&["fmt", "-t", name], "").status.success());
    let broken = corten(&["fmt", "-w", "-"], loose);
    assert!(!broken.status.success());

    let second = directory.path().join("b.alloy");
    std::fs::write(&second, loose).unwrap();
    let second = second.to_str().unwrap();
    let tested = corten(&["fmt", "-t", name, second], "");
    assert_eq!(tested.status.code(), Some(1));
    assert_eq!(text(&tested.stderr), format!("{second}\n"));
    let all = directory.path().to_str().unwrap();
    assert!(corten(&["fmt", "-w", all], "").status.success());
    assert!(corten(&["fmt", "-t", all], "").status.success());
}

#[test]
fn fmt_keeps_a_file_that_it_cannot_write_completely() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.alloy");
    let loose = "a \"b\" {\nx=1\n}\n".repeat(500);
    std::fs::write(&path, &loose).unwrap();

    // A limit on the size of files stops a write partway, as a full disk does.
    let script = r#"trap '' XFSZ; ulimit -f 1; exec "$0" fmt --write "$1""#;
    let output = Command::new("sh")
        .args(["-c", script, program()])
        .arg(&path)
        .output()
        .unwrap();

    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("cannot write"), "{output:?}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), loose);
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
}

#[test]
fn examples_are_valid_and_formatted() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples");
    let mut files = Vec::new();
    find_files(&examples, &mut files);
    assert!(files.len() >= 4, "{files:?}");
    for file in files {
        let name = file.to_str().unwrap();
        // A reader passes a stability level only if the example names it.
        let source = std::fs::read_to_string(&file).unwrap();
        let mut arguments = vec!["validate", name];
        arguments.extend(
            source
                .split_whitespace()
                .find(|word| word.starts_with("--stability.level=")),
        );
        let found = corten(&arguments, "");
        assert!(found.status.success(), "{name}: {}", text(&found.stdout));
        let warnings = text(&found.stdout);
        assert!(!warnings.contains(" sends "), "{name}: {warnings}");
        assert!(
            corten(&["fmt", "-t", name], "").status.success(),
            "{name} is not formatted"
        );
    }
}

fn find_files(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            find_files(&path, files);
        } else if path
            .extension()
            .is_some_and(|extension| extension == "alloy")
        {
            files.push(path);
        }
    }
}

#[tokio::test]
async fn a_configuration_from_standard_input_survives_a_reload() {
    let directory = tempfile::tempdir().unwrap();
    let notify = directory.path().join("notify");
    let systemd = tokio::net::UnixDatagram::bind(&notify).unwrap();
    let admin = free_address().to_string();
    let mut child = tokio::process::Command::new(program())
        .args(["run", "-"])
        .arg(format!("--server.http.listen-addr={admin}"))
        .arg(format!("--storage.path={}", directory.path().display()))
        // Flags as Helm charts pass them, including one that has no effect.
        .args(["--server.http.ui-path-prefix=/x/", "--disable-reporting"])
        .env("NOTIFY_SOCKET", &notify)
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();

    let mut input = child.stdin.take().unwrap();
    let text = b"otelcol.exporter.debug \"d\" { }";
    tokio::io::AsyncWriteExt::write_all(&mut input, text)
        .await
        .unwrap();
    drop(input);

    // systemd is notified when startup has succeeded.
    let mut state = [0; 16];
    let notification = tokio::time::timeout(TIMEOUT, systemd.recv(&mut state));
    let length = notification.await.unwrap().unwrap();
    assert_eq!(&state[..length], b"READY=1");

    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while !fetch::get(&admin, "/-/ready")
        .await
        .is_ok_and(|(status, _)| status == 200)
    {
        assert!(tokio::time::Instant::now() < deadline, "it is not ready");
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    let reloaded = fetch::get(&admin, "/-/reload").await.unwrap();
    assert_eq!(reloaded, (200, "config reloaded\n".to_owned()));

    let path = "/x/api/v0/web/components";
    let (_, components) = fetch::get(&admin, path).await.unwrap();
    assert!(
        components.contains("otelcol.exporter.debug.d"),
        "{components}"
    );
    for path in ["/x", "/x/"] {
        let (status, page) = fetch::get(&admin, path).await.unwrap();
        assert!(
            status == 200 && page.contains("href=\"/x/graph\""),
            "{path}: {page}"
        );
    }
    let (status, _) = fetch::get(&admin, "/").await.unwrap();
    assert_eq!(status, 307, "the root must redirect to the UI");
}

/// A fake `ssh` that records its arguments, admits only the user `git`, and runs the remote command
/// locally.
const SSH: &str = r#"#!/bin/sh
for last; do :; done
printf '%s\n' "$*" > "$(dirname "$0")/told"
case "$*" in
*" -l git "*) exec sh -c "$last" ;;
*) echo "git@host: Permission denied (publickey)." >&2; exit 255 ;;
esac
"#;

#[tokio::test]
async fn imports_module_over_ssh() {
    use std::os::unix::fs::PermissionsExt;

    let directory = tempfile::tempdir().unwrap();
    let repository = BareRepository::new(&directory.path().join("it's a repository"));
    let module = "declare \"pipe\" { otelcol.exporter.debug \"d\" { } }";
    let commit = repository.commit("main", &[("lib.alloy", module)]);
    repository.tag("v1", commit);
    let programs = directory.path().join("programs");
    std::fs::create_dir(&programs).unwrap();
    std::fs::write(programs.join("ssh"), SSH).unwrap();
    let executable = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(programs.join("ssh"), executable).unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    let admin = free_address().to_string();
    let storage = directory.path().join("data");
    let configuration = directory.path().join("config.alloy");
    let command = || {
        let mut command = tokio::process::Command::new(program());
        command
            .arg("run")
            .arg(&configuration)
            .arg(format!("--server.http.listen-addr={admin}"))
            .arg(format!("--storage.path={}", storage.display()))
            .env("PATH", &path)
            .kill_on_drop(true);
        command
    };
    let text = |user: &str, more: &str| {
        let location = repository.path.display();
        let text = format!(
            "import.git \"lib\" {{
                repository = \"{user}@host:{location}\"
                revision   = \"v1\"
                path       = \"lib.alloy\"
                {more}
            }}
            lib.pipe \"x\" {{ }}"
        );
        std::fs::write(&configuration, text).unwrap();
    };
    text("nobody", "");
    let refused = command().output().await.unwrap();
    assert_eq!(refused.status.code(), Some(1));
    let output = self::text(&refused.stderr);
    assert!(
        output.contains("ssh reported \"git@host: Permission denied"),
        "{output}"
    );
    text(
        "nobody",
        "ssh_key {
            username   = \"git\"
            key        = \"PEM\"
            passphrase = \"open sesame\"
        }",
    );
    let _gateway = command().stderr(Stdio::null()).spawn().unwrap();
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let module = "/api/v0/web/modules/lib.pipe.x/components";
    while !fetch::get(&admin, module)
        .await
        .is_ok_and(|(_, text)| text.contains("otelcol.exporter.debug.d"))
    {
        assert!(
            tokio::time::Instant::now() < deadline,
            "the module was not loaded"
        );
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    let ssh_arguments = std::fs::read_to_string(programs.join("told")).unwrap();
    assert!(
        ssh_arguments.contains("-o IdentitiesOnly=yes -i ") && !ssh_arguments.contains("sesame"),
        "{ssh_arguments}"
    );
    // The temporary files for ssh have been removed.
    let cache = std::fs::read_dir(storage.join("import.git")).unwrap();
    let cache = cache.map(|entry| entry.unwrap().path()).next().unwrap();
    let mut names: Vec<_> = std::fs::read_dir(cache)
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    names.sort();
    assert_eq!(names, [format!("commit-{commit}").as_str(), "repo"]);
}

/// A running gateway with its files.
struct Gateway {
    directory: tempfile::TempDir,
    admin: SocketAddr,
    grpc: SocketAddr,
    process: ChildProcess,
}

impl Gateway {
    async fn start() -> Self {
        Self::start_at(&free_address().to_string()).await
    }

    /// Starts a gateway on the files of an earlier one.
    async fn start_in(directory: tempfile::TempDir) -> Self {
        Self::start_with(directory, &free_address().to_string()).await
    }

    /// Starts a gateway whose admin server listens on this address, which must be reachable over
    /// loopback.
    async fn start_at(listen: &str) -> Self {
        Self::start_with(tempfile::tempdir().unwrap(), listen).await
    }

    async fn start_with(directory: tempfile::TempDir, listen: &str) -> Self {
        let grpc = free_address();
        let port = listen.rsplit_once(':').unwrap().1.parse().unwrap();
        let admin = SocketAddr::from(([127, 0, 0, 1], port));
        let path = directory.path().join("config.alloy");
        std::fs::write(&path, configuration(grpc, "basic")).unwrap();

        let arguments = [
            "run".to_owned(),
            path.display().to_string(),
            format!("--server.http.listen-addr={listen}"),
            format!("--storage.path={}", directory.path().join("data").display()),
        ];
        let command = process::ProcessCommand {
            program: program().into(),
            arguments: arguments.into_iter().map(Into::into).collect(),
            environment: Vec::new(),
            log: directory.path().join("log"),
        };

        let mut process = ChildProcess::start(command).unwrap();
        let ready = ReadinessCheck::Http {
            address: admin.to_string(),
            path: "/-/ready".to_owned(),
        };
        process.wait_ready(&ready, TIMEOUT).await.unwrap();
        Self {
            directory,
            admin,
            grpc,
            process,
        }
    }

    fn configure(&self, text: &str) {
        std::fs::write(self.directory.path().join("config.alloy"), text).unwrap();
    }

    async fn get(&self, path: &str) -> (u16, String) {
        let admin = self.admin.to_string();
        fetch::get_within(&admin, path, TIMEOUT).await.unwrap()
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("log")).unwrap()
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.process.id()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    async fn until_ready_is(&self, status: u16, text: &str) {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            let admin = self.admin.to_string();
            let found = fetch::get(&admin, "/-/ready").await;
            if matches!(&found, Ok((code, body)) if *code == status && body.contains(text)) {
                return;
            }
            assert!(tokio::time::Instant::now() < deadline, "{found:?}");
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    }

    /// Waits until `/metrics` has this line.
    async fn metric(&self, line: &str) {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        while tokio::time::Instant::now() < deadline {
            if self
                .get("/metrics")
                .await
                .1
                .lines()
                .any(|found| found == line)
            {
                return;
            }
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
        panic!("no {line:?} in\n{}", self.get("/metrics").await.1);
    }
}

fn configuration(grpc: SocketAddr, verbosity: &str) -> String {
    format!(
        "otelcol.receiver.otlp \"r\" {{
            grpc {{
                endpoint = \"{grpc}\"
            }}
            output {{
                logs = [otelcol.exporter.debug.d.input]
            }}
        }}
        otelcol.exporter.debug \"d\" {{
            verbosity = \"{verbosity}\"
        }}"
    )
}

#[tokio::test]
async fn a_gateway_reloads_reports_and_drains() {
    let mut gateway = Gateway::start().await;
    assert_eq!(gateway.get("/-/healthy").await.0, 200);
    let (status, components) = gateway.get("/api/v0/web/components").await;
    let components: serde_json::Value = serde_json::from_str(&components).unwrap();
    assert_eq!((status, components.as_array().unwrap().len()), (200, 2));
    assert_eq!(components[1]["localID"], "otelcol.receiver.otlp.r");
    assert_eq!(components[1]["referencesTo"][0], "otelcol.exporter.debug.d");
    assert_eq!(components[1]["health"]["state"], "healthy");
    assert_eq!(
        components[1]["dataFlowEdgesTo"][0],
        "otelcol.exporter.debug.d"
    );
    assert_eq!(components[1]["arguments"], serde_json::json!([]));
    let (status, detail) = gateway
        .get("/api/v0/web/components/otelcol.exporter.debug.d")
        .await;
    let detail: serde_json::Value = serde_json::from_str(&detail).unwrap();
    assert_eq!(status, 200);
    assert_eq!(detail["dataFlowEdgesTo"], serde_json::json!([]));
    assert_eq!(detail["liveDebuggingEnabled"], true);
    assert_eq!(detail["debugInfo"], serde_json::json!([]));
    assert_eq!(detail["arguments"][0]["name"], "verbosity");
    assert_eq!(detail["exports"][0]["name"], "input");
    assert_eq!(
        detail["exports"][0]["value"],
        serde_json::json!({ "type": "capsule", "value": "capsule(\"otelcol.Consumer\")" })
    );
    assert_eq!(gateway.get("/api/v0/web/components/absent").await.0, 404);

    gateway.configure("otelcol.exporter.debug \"d\" { verbosity = ");
    let (status, reason) = gateway.get("/-/reload").await;
    assert_eq!(status, 400);
    assert!(reason.contains("config.alloy:1"), "{reason}");
    gateway.metric("corten_config_load_failures_total 1").await;
    gateway
        .metric("corten_config_last_load_successful 0.0")
        .await;
    assert_eq!(gateway.get("/-/healthy").await.0, 200);

    gateway.configure(&configuration(gateway.grpc, "normal"));
    assert_eq!(
        gateway.get("/-/reload").await,
        (200, "config reloaded\n".to_owned())
    );
    gateway
        .metric("corten_config_last_load_successful 1.0")
        .await;

    gateway.configure("nonsense");
    gateway.signal(Signal::HUP);
    gateway.metric("corten_config_load_failures_total 2").await;

    let ended = gateway.process.terminate(TIMEOUT).await.unwrap();
    assert!(ended.success(), "{ended}");
}

/// A target label with an HTML injection, and an unreachable destination with credentials.
const HOSTILE: &str = r#"
discovery.relabel "r" {
    targets = [{ __address__ = "10.0.4.3:1", app = "<script>alert(1)</script>" }]
    rule {
        source_labels = ["app"]
        regex         = "shop"
        action        = "keep"
    }
}
prometheus.scrape "s" {
    targets    = discovery.relabel.r.output
    forward_to = [prometheus.remote_write.w.receiver]
}
prometheus.remote_write "w" {
    endpoint {
        url     = "http://me:CANARY@127.0.0.1:1/push"
        headers = { "X-Api-Key" = "CANARY" }
        basic_auth {
            username = "me"
            password = "CANARY"
        }
    }
}
declare "m" { otelcol.exporter.debug "inner" { } }
m "x" { }
"#;

#[tokio::test]
async fn all_pages_render_without_secrets() {
    let gateway = Gateway::start().await;
    gateway.configure(&(configuration(gateway.grpc, "basic") + HOSTILE));
    assert_eq!(gateway.get("/-/reload").await.0, 200);

    for (path, expected) in [
        ("/", "7 components are running"),
        ("/graph", "/component/otelcol.receiver.otlp.r"),
        ("/graph/m.x", "/component/m.x/otelcol.exporter.debug.inner"),
        (
            "/component/otelcol.receiver.otlp.r",
            "otelcol.exporter.debug.d",
        ),
        ("/component/prometheus.remote_write.w", "X-Api-Key"),
        ("/component/discovery.relabel.r", "&lt;script&gt;alert"),
        ("/queues", "No dead letters are stored"),
        ("/live", "livedebugging {"),
        ("/live/otelcol.receiver.otlp.r", "livedebugging {"),
        (
            "/missing?q=10.0.4.3",
            "Rule 1 of discovery.relabel.r drops it.",
        ),
        ("/missing?q=10.9.9.9", "No matching target"),
        (
            "/missing?q=4bf92f3577b34da6a3ce929d0e0e4736",
            "No node has a record of this trace.",
        ),
        ("/debug/pprof/", "profile?seconds=30"),
        ("/clustering", "Clustering is disabled."),
        ("/remotecfg", "No components are running."),
        ("/assets/style.css", "prefers-color-scheme"),
        (
            "/api/v0/web/components/prometheus.remote_write.w",
            "X-Api-Key",
        ),
    ] {
        let (status, page) = gateway.get(path).await;
        assert_eq!(status, 200, "{path}");
        assert!(
            page.contains(expected),
            "{path} has no {expected:?}: {page}"
        );
        let is_page = !path.starts_with("/api/");
        assert!(!(is_page && page.contains("<script>")), "{path}: {page}");
        assert!(!page.contains("CANARY"), "{path}: {page}");
    }

    for path in [
        "/component/absent",
        "/graph/absent",
        "/live/absent",
        "/assets/absent",
    ] {
        assert_eq!(gateway.get(path).await.0, 404, "{path}");
    }

    let address = gateway.admin.to_string();
    let host = format!("Host: {address}");
    let page = send_request(&address, &["GET / HTTP/1.1", &host]);
    let head = page.split("\r\n\r\n").next().unwrap();
    assert!(
        head.contains("content-security-policy: default-src 'none'"),
        "{head}"
    );

    // State-changing requests are accepted only from the UI's own origin.
    let post = "POST /queues/remove?all=true HTTP/1.1";
    for (origin, expected) in [
        ("http://evil.example", " 403 "),
        (&*format!("http://{address}"), " 303 "),
    ] {
        let origin = format!("Origin: {origin}");
        let response = send_request(&address, &[post, &host, &origin, "Content-Length: 0"]);
        assert!(
            response.lines().next().unwrap().contains(expected),
            "{origin}: {response}"
        );
    }
}

#[tokio::test]
async fn second_signal_does_not_wait_for_requests_in_flight() {
    let mut gateway = Gateway::start().await;
    let text = configuration(gateway.grpc, "basic").replace("grpc {", "http {");
    gateway.configure(&text);
    assert_eq!(gateway.get("/-/reload").await.0, 200);
    // The request body is incomplete, so a draining server waits for it.
    let mut client = std::net::TcpStream::connect(gateway.grpc).unwrap();
    let head = "POST /v1/logs HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n\
                Expect: 100-continue\r\nContent-Length: 100\r\n\r\n";
    client.write_all(head.as_bytes()).unwrap();
    // The interim response shows that the receiver has started to read the body.
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut interim = [0; 12];
    client.read_exact(&mut interim).unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100");
    gateway.signal(Signal::TERM);
    gateway.until_ready_is(503, "").await;
    assert!(
        gateway.process.exited().unwrap().is_none(),
        "the first signal must wait for the request"
    );
    let ended = gateway.process.terminate(TIMEOUT).await.unwrap();
    assert_eq!(ended.code(), Some(1));
    assert!(
        gateway
            .log()
            .contains("level=error msg=\"received a second signal")
    );
}

/// Sends a request made of these lines, and returns the raw response.
fn send_request(address: &str, lines: &[&str]) -> String {
    let mut stream = std::net::TcpStream::connect(address).unwrap();
    let request = format!("{}\r\nConnection: close\r\n\r\n", lines.join("\r\n"));
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[tokio::test]
async fn pprof_endpoints_are_go_compatible() {
    let gateway = Gateway::start().await;
    let (status, text) = gateway.get("/debug/pprof/heap").await;
    assert!(
        status == 501 && text.contains("PPROF_ALLOC_SAMPLE_RATE=524288"),
        "{status} {text}"
    );
    let (status, _) = gateway.get("/debug/pprof/profile?seconds=86400").await;
    assert_eq!(status, 400);
    let (status, text) = gateway.get("/debug/pprof/profile?seconds=1").await;
    match status {
        200 => assert!(
            text.starts_with('\u{1f}'),
            "the profile must be gzip: {text}"
        ),
        // If sampling is not permitted, the error names the setting to change.
        _ => assert!(
            text.contains("kernel.perf_event_paranoid"),
            "{status} {text}"
        ),
    }
}

#[tokio::test]
async fn heap_profiling_is_enabled_by_environment_variable() {
    let directory = tempfile::tempdir().unwrap();
    // Any other rate samples at random.
    let rate = [("PPROF_ALLOC_SAMPLE_RATE", "1")];
    let gateway = test_support::Gateway::start_in(directory.path(), "", &[], &rate);
    let gateway = gateway.await.unwrap();
    let mut stream = std::net::TcpStream::connect(&gateway.admin).unwrap();
    let request = "GET /debug/pprof/heap HTTP/1.0\r\nHost: localhost\r\n\r\n";
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    let head = response
        .windows(4)
        .position(|end| end == b"\r\n\r\n")
        .unwrap();
    let mut decoder = GzDecoder::new(&response[head + 4..]);
    let mut profile = Vec::new();
    decoder.read_to_end(&mut profile).unwrap();
    let profile = String::from_utf8_lossy(&profile);
    for word in ["inuse_space", "alloc_objects", "wal::log::Wal"] {
        assert!(profile.contains(word), "{word}");
    }
}

#[tokio::test]
async fn down_targets_are_reported_but_not_unhealthy() {
    let directory = tempfile::tempdir().unwrap();
    let away = free_address();
    let configuration = format!(
        "prometheus.exporter.self \"s\" {{ }}
        prometheus.scrape \"s\" {{
            targets         = array.concat(prometheus.exporter.self.s.targets, [{{ __address__ = \"{away}\" }}])
            forward_to      = []
            scrape_interval = \"1s\"
            scrape_timeout  = \"1s\"
        }}"
    );
    let gateway = test_support::Gateway::start(directory.path(), &configuration, &[]);
    let gateway = gateway.await.unwrap();
    let named = format!("1 of 2 targets is down: http://{away}/metrics");
    gateway.until("/api/v0/status", &named).await.unwrap();
    gateway
        .until("/", "some targets cannot be scraped")
        .await
        .unwrap();
    assert_eq!(gateway.get("/-/healthy").await.unwrap().0, 200);
}

#[tokio::test]
async fn shutdown_does_not_wait_for_a_reload_fetch() {
    let directory = tempfile::tempdir().unwrap();
    let gateway = test_support::Gateway::start(directory.path(), "", &[])
        .await
        .unwrap();
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let configuration = format!(
        "remote.http \"a\" {{\nurl = \"http://{}\"\npoll_frequency = \"20m\"\npoll_timeout = \"10m\"\n}}",
        silent.local_addr().unwrap()
    );
    std::fs::write(directory.path().join("config.alloy"), configuration).unwrap();
    let admin = gateway.admin.clone();
    let reload = tokio::spawn(async move {
        test_support::http_request(&admin, Method::POST, "/-/reload", &[], "").await
    });
    let _connection = silent.accept().await.unwrap();
    gateway.end().await.unwrap();
    assert_eq!(reload.await.unwrap().unwrap().0, 503);
}

#[tokio::test]
async fn url_tokens_are_absent_from_metrics_status_and_logs() {
    let directory = tempfile::tempdir().unwrap();
    let away = free_address();
    let configuration = format!(
        "prometheus.scrape \"s\" {{
            targets         = [{{ __address__ = \"{away}\" }}]
            params          = {{ api_key = [\"CANARY\"] }}
            forward_to      = [prometheus.remote_write.w.receiver]
            scrape_interval = \"1s\"
            scrape_timeout  = \"1s\"
        }}
        prometheus.remote_write \"w\" {{
            endpoint {{ url = \"http://{away}/p?token=CANARY1\" }}
            endpoint {{ url = \"http://{away}/p?token=CANARY2\" }}
        }}"
    );
    let gateway = test_support::Gateway::start(directory.path(), &configuration, &[])
        .await
        .unwrap();

    gateway
        .until("/api/v0/status", "retryInSeconds")
        .await
        .unwrap();
    let mut exposed = gateway.log();
    assert!(exposed.contains("failed to scrape"), "{exposed}");
    for page in [
        "/metrics",
        "/api/v0/status",
        "/queues",
        "/api/v0/web/components/prometheus.scrape.s",
    ] {
        exposed += &gateway.get(page).await.unwrap().1;
    }

    let leaks: Vec<&str> = exposed
        .lines()
        .filter(|line| line.contains("CANARY"))
        .collect();
    assert!(leaks.is_empty(), "{leaks:#?}");
}

#[tokio::test]
async fn a_reload_of_a_receiver_refuses_no_connection() {
    let gateway = Gateway::start().await;
    let address = gateway.grpc;
    let stop = Arc::new(AtomicBool::new(false));
    let connected = Arc::new(AtomicU64::new(0));

    let client = std::thread::spawn({
        let stop = stop.clone();
        let connected = connected.clone();
        move || {
            let mut refused = Vec::new();
            while !stop.load(Ordering::Relaxed) {
                match std::net::TcpStream::connect(address) {
                    Ok(_) => {
                        connected.fetch_add(1, Ordering::Relaxed);
                    }
                    Err(error) => refused.push(error),
                }
                std::thread::sleep(Duration::from_millis(1));
            }
            refused
        }
    });

    for reload in 1..=3 {
        let size = format!("grpc {{\nmax_recv_msg_size = \"{reload}MiB\"");
        let text = configuration(address, "basic").replace("grpc {", &size);
        gateway.configure(&text);
        let reloaded = gateway.get("/-/reload").await;
        assert_eq!(reloaded, (200, "config reloaded\n".to_owned()));
        // The client keeps connecting before, during and after each reload.
        let before = connected.load(Ordering::Relaxed);
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        while connected.load(Ordering::Relaxed) < before + 20 {
            assert!(
                tokio::time::Instant::now() < deadline,
                "the client stopped connecting"
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    stop.store(true, Ordering::Relaxed);
    let refused = client.join().unwrap();
    assert!(refused.is_empty(), "{refused:?}");
    let replaced = gateway.log().matches("started=0 replaced=1").count();
    assert_eq!(replaced, 3, "{}", gateway.log());
}

#[tokio::test]
async fn cross_site_request_cannot_reload() {
    let gateway = Gateway::start().await;
    let admin = gateway.admin.to_string();
    let host = format!("Host: {admin}");
    for site in ["cross-site", "same-site"] {
        let site = format!("Sec-Fetch-Site: {site}");
        let response = send_request(&admin, &["GET /-/reload HTTP/1.1", &host, &site]);
        assert!(response.starts_with("HTTP/1.1 403"), "{response}");
    }
    assert_eq!(gateway.get("/-/reload").await.0, 200);

    // Off loopback, a reload requires POST.
    let port = free_address().port();
    let gateway = Gateway::start_at(&format!(":{port}")).await;
    let admin = gateway.admin.to_string();
    let response = send_request(&admin, &["GET /-/reload HTTP/1.1", "Host: gateway"]);
    assert!(response.starts_with("HTTP/1.1 405"), "{response}");
    assert!(response.contains("allow: POST"), "{response}");
    assert!(response.contains("reload with POST"), "{response}");
    let post = [
        "POST /-/reload HTTP/1.1",
        "Host: gateway",
        "Content-Length: 0",
    ];
    let response = send_request(&admin, &post);
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    let origin = "Origin: http://evil.example";
    let response = send_request(&admin, &[post[0], post[1], post[2], origin]);
    assert!(response.starts_with("HTTP/1.1 403"), "{response}");
}

#[tokio::test]
async fn port_in_use_fails_a_reload_and_delays_readiness_at_startup() {
    let mut gateway = Gateway::start().await;
    let taken = std::net::TcpListener::bind(free_address()).unwrap();
    let text = configuration(taken.local_addr().unwrap(), "basic");
    gateway.configure(&text);
    let (status, reason) = gateway.get("/-/reload").await;
    let missing = "otelcol.receiver.otlp.r: cannot listen on";
    assert_eq!(status, 400);
    assert!(reason.contains(missing), "{reason}");
    gateway
        .metric("corten_config_last_load_successful 0.0")
        .await;
    assert_eq!(gateway.get("/-/ready").await.0, 200);

    gateway.process.terminate(TIMEOUT).await.unwrap();
    gateway.process.restart().unwrap();
    gateway.until_ready_is(503, missing).await;
    // The log line follows shortly after the admin server reports it.
    let logged = async {
        while !gateway.log().contains("corten is not ready") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, logged).await.unwrap();
    drop(taken);
    gateway.until_ready_is(200, "Corten is ready.").await;
}

#[test]
fn first_log_line_names_version_and_config_and_obeys_logging_block() {
    let directory = tempfile::tempdir().unwrap();
    let storage = format!("--storage.path={}", directory.path().display());
    let admin = "--server.http.listen-addr=127.0.0.1:0";
    // The unknown component ends the run after startup has been logged.
    let config = "logging { format = \"json\" }\nno.such \"a\" { }";
    let log = corten(&["run", "-", &storage, admin], config).stderr;
    let first = text(&log).lines().next().unwrap().to_owned();
    let first: serde_json::Value = serde_json::from_str(&first).unwrap();
    assert_eq!(first["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(first["config"], "-");
}

#[test]
fn validate_warns_about_carriage_return_line_ends() {
    let warnings = |config| corten(&["validate", "-"], config).stderr;
    assert!(text(&warnings("// a\rlogging { }\r")).contains("carriage returns"));
    assert!(warnings("// a\r\nlogging { }\r\n").is_empty());
}

#[test]
fn yaml_read_as_alloy_syntax_suggests_config_format() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("prometheus.yml");
    std::fs::write(&path, "global:\n  a: 1\n  b: 2\n").unwrap();
    let output = corten(&["validate", path.to_str().unwrap()], "");
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("set --config.format"));
    assert_eq!(text(&output.stdout).matches("prometheus.yml:").count(), 1);
}

#[tokio::test]
async fn invalid_initial_configuration_exits() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.alloy");
    std::fs::write(&path, "otelcol.exporter.otlp \"x\" { }").unwrap();
    let storage = format!("--storage.path={}", directory.path().join("data").display());
    let admin = format!("--server.http.listen-addr={}", free_address());
    let ended = corten(&["run", path.to_str().unwrap(), &storage, &admin], "");
    assert_eq!(ended.status.code(), Some(1));
    let output = text(&ended.stderr);
    assert!(
        output.contains("config.alloy:1") && output.contains("client"),
        "{output}"
    );
}

#[tokio::test]
async fn backlog_of_removed_component_is_logged() {
    let directory = tempfile::tempdir().unwrap();
    let log = wal::Wal::open(wal::Options::new(directory.path().join("data"))).unwrap();
    let gone = "otelcol.exporter.otlp.gone/logs/";
    let queue = log.queue(gone, wal::QueueLimits::default()).unwrap();
    let record = wal::Record {
        payload: "x".into(),
        attributes: Default::default(),
        items: 7,
        accepted_at: std::time::SystemTime::now(),
    };
    let append = wal::Append {
        queues: (&queue).into(),
        record,
    };
    log.commit(vec![append]).await.unwrap();
    log.close();
    let gateway = Gateway::start_in(directory).await;
    let logged = gateway.log();
    let line = logged
        .lines()
        .find(|line| line.contains("not in the configuration"))
        .unwrap();
    assert!(
        line.contains("component=otelcol.exporter.otlp.gone items=7"),
        "{line}"
    );
}

#[tokio::test]
async fn status_and_tap_show_the_running_gateway() {
    let directory = tempfile::tempdir().unwrap();
    let port = free_address();
    let configuration = format!(
        "livedebugging {{
            enabled = true
        }}

        loki.source.api \"in\" {{
            http {{
                listen_address = \"127.0.0.1\"
                listen_port    = {}
            }}

            forward_to = [loki.echo.out.receiver]
        }}

        loki.echo \"out\" {{ }}",
        port.port()
    );
    let flags = ["--server.http.ui-path-prefix=/ui"];
    let gateway = test_support::Gateway::start(directory.path(), &configuration, &flags);
    let gateway = gateway.await.unwrap();
    // Without a scheme, the server URL defaults to HTTP.
    let server = format!("--server={}/ui", gateway.admin);
    let tap = |flags: &[&str]| {
        let mut tap = Command::new(program());
        tap.args(["tap", "loki.echo.out", &server]).args(flags);
        tap.stdout(Stdio::piped()).spawn().unwrap()
    };
    let mut taps = [tap(&["--count=1"]), tap(&["--count=1", "--json"]), tap(&[])];
    // Close the pipe early, as `head` does.
    drop(taps[2].stdout.take());
    let body = r#"{"streams":[{"stream":{"job":"shop"},"values":[["1790000000000000000","sold \u001b[2J"]]}]}"#;
    let receiver = port.to_string();
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while taps.iter_mut().any(|tap| tap.try_wait().unwrap().is_none()) {
        assert!(tokio::time::Instant::now() < deadline, "{}", gateway.log());
        let sent = test_support::http_request(
            &receiver,
            Method::POST,
            "/loki/api/v1/push",
            &[("Content-Type", "application/json")],
            body,
        );
        assert_eq!(sent.await.unwrap().0, 204);
    }
    let [one, json, unread] = taps;
    assert!(unread.wait_with_output().unwrap().status.success());
    for tap in [one, json] {
        let seen = tap.wait_with_output().unwrap();
        let seen = text(&seen.stdout);
        assert!(seen.contains("sold") && !seen.contains('\u{1b}'), "{seen}");
    }
    let status = corten(&["status", &server], "");
    let output = text(&status.stdout);
    assert!(
        output.starts_with("Healthy. No data was lost in the last hour.\n"),
        "{output}"
    );
    assert!(
        status.status.success() && output.contains("logs"),
        "{output}"
    );
    let refused = corten(&["tap", "loki.echo.other", &server], "");
    assert_eq!(refused.status.code(), Some(1));
    assert!(text(&refused.stderr).contains("no component has the ID"));
    let outside = format!("--server=http://{}", gateway.admin);
    assert!(corten(&["status", &outside], "").status.success());
    let refused = corten(&["tap", "loki.echo.out", &outside], "");
    assert!(text(&refused.stderr).contains("ui-path-prefix"));
    gateway.end().await.unwrap();
    let refused = corten(&["status", &server], "");
    assert_eq!(refused.status.code(), Some(1));
    assert!(text(&refused.stderr).contains("request to http://127.0.0.1"));
}
