//! The variables and command lines that container deployments use.

use http::Method;
use test_support::{Gateway, capture, corten, free_address, http_request, until};

use crate::configuration::collector::TestCollector;

const PIPELINE: &str = "
receivers: {nop: }
exporters: {debug: }
service:
  pipelines: {logs: {receivers: [nop], exporters: [debug]}}
";

#[test]
fn variable_sets_the_storage_path_unless_the_default_directory_exists() {
    for variable in ["CORTEN_STORAGE_PATH", "CORTEN_COLLECTOR_STORAGE_PATH"] {
        let directory = tempfile::tempdir().unwrap();
        let assert_opens = |flags: &[&str], expected: &str| {
            let (_, output) = capture(
                corten()
                    .current_dir(&directory)
                    .env(variable, "from-variable")
                    .args(["wal", "list"])
                    .args(flags),
            );
            assert!(output.contains(expected), "{output}");
        };

        assert_opens(&[], "from-variable");
        assert_opens(&["--storage.path=from-flag"], "from-flag");
        std::fs::create_dir(directory.path().join("data-corten")).unwrap();
        assert_opens(&[], "data-corten");
    }
}

#[tokio::test]
async fn otel_command_runs_the_pipelines_and_the_alloy_engine() {
    let directory = tempfile::tempdir().unwrap();
    let admin = free_address().to_string();
    let config = format!(
        "--config=yaml:{PIPELINE}  extensions: [alloyengine]
extensions: {{alloyengine: {{config: {{file: a.alloy}}, flags: {{server.http.listen-addr: '{admin}'}}}}}}"
    );
    std::fs::write(directory.path().join("a.alloy"), "loki.echo \"a\" { }").unwrap();

    let (status, output) = capture(corten().args(["otel", "validate", &config]));
    assert!(
        status.success() && output.contains("cannot read a.alloy"),
        "{output}"
    );
    let (status, output) = capture(corten().arg("otel"));
    assert!(!status.success() && output.contains("--config"), "{output}");

    let _process = tokio::process::Command::from(corten())
        .args(["otel", &config, "--disable-reporting"])
        .current_dir(&directory)
        .env("CORTEN_STORAGE_PATH", "volume")
        .stderr(std::process::Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    until("both parts run", async || {
        let response = http_request(&admin, Method::GET, "/api/v0/web/components", &[], "").await;
        response.is_ok_and(|(_, body)| {
            body.contains("loki.echo.a") && body.contains("otelcol.exporter.debug")
        })
    })
    .await;
    assert!(directory.path().join("volume").is_dir());
}

#[tokio::test]
async fn collector_file_keeps_its_wal_in_file_storage() {
    let directory = tempfile::tempdir().unwrap();
    let start = async |name: &str, volume: &str, flags: &[&str]| {
        let config = format!(
            "--config=yaml:{PIPELINE}  extensions: [file_storage]
extensions: {{file_storage: {{directory: {volume}}}}}"
        );
        let log = directory.path().join(format!("{name}.log"));
        let process = tokio::process::Command::from(corten())
            .args(["--server.http.listen-addr=127.0.0.1:0", &config])
            .args(flags)
            .current_dir(&directory)
            .env("CORTEN_STORAGE_PATH", name)
            .stderr(std::fs::File::create(&log).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let read_log = || std::fs::read_to_string(&log).unwrap();
        until("it is ready", async || read_log().contains("is ready")).await;
        let warns = read_log().contains("cannot use the file_storage directory");
        (process, warns)
    };
    let has_wal = |path: &str| directory.path().join(path).join("store").is_dir();

    let (_first, warns) = start("first", "volume", &[]).await;
    assert!(!warns && has_wal("volume/corten") && !has_wal("first"));

    let (mut locked, warns) = start("locked", "volume", &[]).await;
    assert!(warns && has_wal("locked"));
    locked.kill().await.unwrap();
    let (_existing, warns) = start("locked", "unused", &[]).await;
    assert!(!warns && !has_wal("unused/corten"));

    let (_unwritable, warns) = start("unwritable", "first.log", &[]).await;
    assert!(warns && has_wal("unwritable"));

    let (_explicit, _) = start("explicit", "unused", &["--storage.path=explicit"]).await;
    assert!(has_wal("explicit") && !has_wal("unused/corten"));
}

#[test]
fn unusable_collector_file_creates_no_wal_at_the_default_path() {
    let directory = tempfile::tempdir().unwrap();
    let invalid = PIPELINE.replace("[debug]", "[unknown]");
    std::fs::write(directory.path().join("invalid.yaml"), invalid).unwrap();
    for name in ["invalid.yaml", "missing.yaml"] {
        let (status, output) = capture(
            corten()
                .current_dir(&directory)
                .env("CORTEN_STORAGE_PATH", "default")
                .arg("--server.http.listen-addr=127.0.0.1:0")
                .arg(format!("--config={name}")),
        );
        assert!(!status.success() && output.contains(name), "{output}");
        assert!(!directory.path().join("default").exists(), "{output}");
    }
}

#[tokio::test]
async fn pod_leaves_part_of_a_shared_disk_free() {
    let free_bytes = async |host: &str, flags: &[&str]| {
        let variables = [("KUBERNETES_SERVICE_HOST", host)];
        let collector = TestCollector::start_with("logging { }", flags, &variables).await;
        let (_, status) = collector.gateway.get("/api/v0/status").await.unwrap();
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        status["disk"]["freeBytes"].as_u64().unwrap()
    };
    let disk = rustix::fs::statvfs(std::env::temp_dir()).unwrap();
    // Other processes write to the disk meanwhile.
    let tolerance = disk.f_blocks * disk.f_frsize / 20;

    for (host, flags, equivalent) in [
        ("127.0.0.1", &[][..], "--storage.min-free=16%"),
        (
            "127.0.0.1",
            &["--storage.min-free=0%"],
            "--storage.min-free=0%",
        ),
        ("", &[], "--storage.min-free=0%"),
    ] {
        let found = free_bytes(host, flags).await;
        let expected = free_bytes("", &[equivalent]).await;
        assert!(found.abs_diff(expected) < tolerance, "{host} {flags:?}");
    }
}

/// `admin:sesame` and `ops:other`.
const ADMIN_LOGIN: &str = "Basic YWRtaW46c2VzYW1l";
const OPS_LOGIN: &str = "Basic b3BzOm90aGVy";

async fn status_of(gateway: &Gateway, path: &str, login: &str) -> u16 {
    let headers = [("authorization", login)];
    http_request(&gateway.admin, Method::GET, path, &headers, "")
        .await
        .unwrap()
        .0
}

#[tokio::test]
async fn admin_password_protects_a_collector_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "sesame\r\n").unwrap();

    for (variable, with_login) in [
        (("CORTEN_ADMIN_PASSWORD", "sesame"), 200),
        (
            ("CORTEN_ADMIN_PASSWORD_FILE", file.path().to_str().unwrap()),
            200,
        ),
        (("CORTEN_ADMIN_PASSWORD", ""), 401),
    ] {
        let collector =
            TestCollector::start_with(PIPELINE, &["--config.format=otelcol"], &[variable]).await;
        for (path, login, expected) in [
            ("/-/healthy", "", 200),
            ("/metrics", "", 200),
            ("/-/support", "", 401),
            ("/api/v0/status", OPS_LOGIN, 401),
            ("/api/v0/status", ADMIN_LOGIN, with_login),
        ] {
            assert_eq!(
                status_of(&collector.gateway, path, login).await,
                expected,
                "{variable:?} {path}"
            );
        }
    }
}

#[tokio::test]
async fn admin_password_applies_unless_the_http_block_has_a_user() {
    let with_user = r#"http {
        auth {
            basic {
                username = "ops"
                password = "other"
            }
            filter { paths = ["/api"] }
        }
    }"#;
    for (config, valid, invalid) in [
        (with_user, OPS_LOGIN, ADMIN_LOGIN),
        ("http { }", ADMIN_LOGIN, OPS_LOGIN),
    ] {
        let collector =
            TestCollector::start_with(config, &[], &[("CORTEN_ADMIN_PASSWORD", "sesame")]).await;
        for (login, expected) in [(valid, 200), (invalid, 401)] {
            assert_eq!(
                status_of(&collector.gateway, "/api/v0/status", login).await,
                expected
            );
        }
    }
}
