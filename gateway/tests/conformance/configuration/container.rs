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
