//! The commands work on a node that is secured as the security guide describes.

use std::{fs, path::Path};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use test_support::{Gateway, capture, corten, free_address};

const GUIDE: &str = include_str!("../../../docs/operate/security.md");
const RUNBOOKS: &str = include_str!("../../../docs/troubleshoot/runbooks.md");
const PASSWORD: (&str, &str) = ("CORTEN_ADMIN_PASSWORD", "sesame/#@sesame");
const EXPORTER: &str = "loki.write.default";

/// Writes a CA, and a certificate for `node.example` that servers and clients can use.
fn write_certificates(directory: &Path) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "ca");
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["node.example".to_owned()]).unwrap();
    fs::write(directory.join("ca.crt"), ca.pem()).unwrap();
    fs::write(
        directory.join("tls.crt"),
        params.signed_by(&key, &ca).unwrap().pem(),
    )
    .unwrap();
    fs::write(directory.join("tls.key"), key.serialize_pem()).unwrap();
}

struct TestNode {
    gateway: Gateway,
    pipeline: String,
    directory: tempfile::TempDir,
}

impl TestNode {
    async fn start(flags: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        write_certificates(directory.path());
        let backend = free_address();
        let pipeline =
            format!("loki.write \"default\" {{\n endpoint {{ url = \"http://{backend}\" }}\n}}\n");
        let gateway = Gateway::start_in(directory.path(), &pipeline, flags, &[PASSWORD])
            .await
            .unwrap();
        Self {
            gateway,
            pipeline,
            directory,
        }
    }

    fn write_config(&self, addition: &str) {
        let directory = self.directory.path();
        let addition = addition.replace("/etc/corten", directory.to_str().unwrap());
        fs::write(
            directory.join("config.alloy"),
            self.pipeline.clone() + &addition,
        )
        .unwrap();
    }

    /// Loads the guide's `http` block.
    fn secure(&self, tls_arguments: &str) {
        let mut blocks = GUIDE
            .split("```")
            .filter_map(|text| text.strip_prefix("alloy\n"));
        let block = blocks.find(|text| text.starts_with("http {")).unwrap();
        self.write_config(&block.replace("tls {", &format!("tls {{\n{tls_arguments}")));
        assert_eq!(
            self.run("reload", &[PASSWORD]),
            (0, "config reloaded\n".to_owned())
        );
    }

    fn run(&self, arguments: &str, variables: &[(&str, &str)]) -> (i32, String) {
        let (status, output) = capture(
            corten()
                .args(
                    arguments
                        .replace("INSTANCE", &self.gateway.admin)
                        .split_whitespace(),
                )
                .current_dir(self.directory.path())
                .env("CORTEN_CLI_SERVER", &self.gateway.admin)
                .envs(variables.iter().copied()),
        );
        assert!(!output.contains("sesame"), "{arguments}: {output}");
        (status.code().unwrap(), output)
    }
}

/// Returns the arguments of the runbooks' commands that connect to a node.
fn runbook_commands() -> Vec<String> {
    let code = RUNBOOKS.split('`').skip(1).step_by(2);
    code.filter_map(|code| code.strip_prefix("corten "))
        .filter(|command| *command != "queue")
        .filter(|command| {
            !["run", "validate", "wal"]
                .iter()
                .any(|name| command.starts_with(name))
        })
        .map(|command| match command.trim_end_matches(" --parked") {
            "queue drop" | "queue skip" => format!("{command} ID --yes"),
            "queue move" => format!("{command} loki.write.removed --to=ID --yes"),
            _ => command.to_owned(),
        })
        .map(|command| command.replace("ID", EXPORTER))
        .collect()
}

#[tokio::test]
async fn runbook_commands_have_the_same_result_with_tls() {
    let node = TestNode::start(&[]).await;
    let commands = runbook_commands();
    assert!(commands.len() > 10, "{commands:?}");
    let plain: Vec<_> = commands
        .iter()
        .map(|command| node.run(command, &[PASSWORD]))
        .collect();
    assert_eq!(plain[0].0, 0, "{}", plain[0].1);

    node.secure("");
    let proxy = format!("http://{}", free_address());
    let variables = [
        PASSWORD,
        ("CORTEN_CLI_CA_FILE", "ca.crt"),
        ("CORTEN_CLI_SERVER_NAME", "node.example"),
        ("HTTPS_PROXY", &proxy),
    ];
    for (command, (expected_code, expected)) in commands.iter().zip(plain) {
        let (code, output) = node.run(command, &variables);
        assert!(code == expected_code && code < 2, "{command}: {output}");
        // This node has no cluster, fleet or backlog, so the server refuses some commands.
        if code != 0 {
            assert_eq!(output.replace("https:", "http:"), expected);
        }
    }
    node.gateway.end().await.unwrap();
}

#[tokio::test]
async fn each_missing_setting_is_named() {
    let node = TestNode::start(&[]).await;
    node.secure("client_auth_type = \"RequireAndVerifyClientCert\"\nclient_ca_file = \"/etc/corten/ca.crt\"");
    let saved = format!("\u{feff}{}\r\n", PASSWORD.1);
    fs::write(node.directory.path().join("password"), saved).unwrap();

    let mut command = "status".to_owned();
    for flags in [
        "--server=https://INSTANCE",
        "--ca-file=ca.crt",
        "--server-name=node.example",
        "--cert-file=tls.crt",
        "--key-file=tls.key",
        "--password-file=password",
    ] {
        let (code, output) = node.run(&command, &[]);
        let (flag, _) = flags.split_once('=').unwrap();
        assert!(code == 1 && output.contains(flag), "{command}: {output}");
        assert!(!output.contains("gRPC"), "{command}: {output}");
        command = format!("{command} {flags}");
    }
    assert_eq!(node.run(&command, &[]).0, 0);

    let command = command.replace("--password-file=password", "--password-env=SECRET");
    assert_eq!(node.run(&command, &[("SECRET", PASSWORD.1)]).0, 0);
    let (_, output) = node.run(&command, &[("SECRET", "wrong-sesame")]);
    assert!(output.contains("the login was refused"), "{output}");
    node.gateway.end().await.unwrap();
}

#[tokio::test]
async fn no_message_contains_the_password() {
    let node = TestNode::start(&[]).await;
    let url = format!("http://admin:{}@INSTANCE", PASSWORD.1);
    for (command, code) in [
        ("status --server=URL", 0),
        ("status --server=URL/missing", 1),
        ("status --server=xURL", 1),
        ("status --server=http://admin:sesame", 1),
        ("status --password-env=sesame", 1),
        ("status --password=sesame", 2),
        ("status URL", 2),
        ("compare metrics URL URL", 1),
        ("replay . xURL", 1),
        ("wal adopt --from=missing --password-env=sesame", 2),
    ] {
        let result = node.run(&command.replace("URL", &url), &[]);
        assert_eq!(result.0, code, "{command}: {}", result.1);
    }
    node.gateway.end().await.unwrap();
}

#[tokio::test]
async fn reload_works_under_a_prefix_and_reports_errors() {
    let node = TestNode::start(&["--server.http.ui-path-prefix=/ui"]).await;
    let reload = "reload --server=INSTANCE/ui";
    node.write_config(
        r#"http {
            auth {
                basic {
                    username = "admin"
                    password = sys.env("CORTEN_ADMIN_PASSWORD")
                }
                filter { paths = ["/-/reload"] }
            }
        }"#,
    );
    assert_eq!(node.run(reload, &[PASSWORD]).0, 0);
    assert!(node.run(reload, &[]).1.contains("401"));

    node.write_config("loki.writ \"other\" { }");
    let (code, output) = node.run(reload, &[PASSWORD]);
    assert!(code == 1 && output.contains("loki.writ"), "{output}");
    node.gateway.end().await.unwrap();
}
