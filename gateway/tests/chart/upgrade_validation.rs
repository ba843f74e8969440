//! The pre-upgrade hook. The tests run its command with only what its pod would have.

use std::process::ExitStatus;

use serde_json::{Value, json};
use test_support::{capture, corten};

use super::{CHART, HelmRelease, find_named, has_helm};

const CONFIG_PATH: &str = "/etc/corten/config.alloy";

const IN_PREVIEW: &str = r#"otelcol.processor.cumulativetodelta "deltas" {
  output { }
}"#;

const COLLECTOR: &str = "
receivers:
  otlp: {protocols: {http: {endpoint: '${env:POD_IP}:4318'}}}
exporters:
  otlphttp:
    endpoint: ${env:URL}
    headers: {authorization: '${file:/mnt/missing/token}'}
service:
  pipelines:
    logs: {receivers: [otlp], exporters: [otlphttp]}
";

const FROM_VARIABLE: &str = r#"loki.write "out" {
  endpoint {
    url            = sys.env("URL")
    remote_timeout = sys.env("TIMEOUT")
  }
}"#;

const LONG_TIMEOUT: &str = r#"prometheus.scrape "node" {
  targets         = [{__address__ = sys.env("POD_IP") + ":9100"}]
  scrape_interval = "5s"
  scrape_timeout  = "10s"
  forward_to      = []
}"#;

const FROM_FILES: &str = r#"import.file "library" { filename = "/mnt/missing/modules" }
library.pipeline "logs" { token = local.file.token.content }
local.file "token" {
  filename  = "/mnt/missing/token"
  is_secret = true
}
discovery.kubernetes "pods" { role = "pod" }
remote.kubernetes.secret "login" {
  namespace = "telemetry"
  name      = "login"
}
loki.write "out" {
  endpoint {
    url          = "https://loki/loki/api/v1/push"
    bearer_token = remote.kubernetes.secret.login.data.token
    tls_config { ca_file = "/mnt/missing/ca.crt" }
  }
}"#;

fn render(values: &Value) -> HelmRelease {
    HelmRelease::parse(CHART, values)
}

fn hook_pod(release: &HelmRelease) -> &Value {
    &release.get("Job")["spec"]["template"]
}

fn hooks(release: &HelmRelease) -> impl Iterator<Item = &Value> {
    let is_hook = |it: &&Value| it["metadata"]["annotations"]["helm.sh/hook"] == "pre-upgrade";
    release.0.iter().filter(is_hook)
}

fn run_hook(values: &Value) -> (ExitStatus, String) {
    let release = render(values);
    let pod = &hook_pod(&release)["spec"];
    let mounted = &pod["volumes"][0]["configMap"]["name"];
    let copy = hooks(&release).find(|it| it["metadata"]["name"] == *mounted);
    let config = copy.unwrap()["data"]["config.alloy"].as_str().unwrap();
    assert_eq!(config, release.config());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config).unwrap();

    let container = &pod["containers"][0];
    let mut command = corten();
    command.env_clear();
    for argument in container["args"].as_array().unwrap() {
        match argument.as_str().unwrap() {
            CONFIG_PATH => command.arg(file.path()),
            other => command.arg(other),
        };
    }
    for variable in container["env"].as_array().unwrap() {
        // An address is also a valid node name.
        let value = variable["value"].as_str().unwrap_or("127.0.0.1");
        command.env(variable["name"].as_str().unwrap(), value);
    }
    capture(&mut command)
}

fn from_secret(name: &str) -> Value {
    json!({"name": name, "valueFrom": {"secretKeyRef": {"name": "backend", "key": name}}})
}

#[test]
fn hook_passes_configurations_that_need_the_pods_environment() {
    if !has_helm() {
        return;
    }
    let secrets = json!([from_secret("URL"), from_secret("TIMEOUT")]);
    let indirect = json!([
        from_secret("BASE"),
        {"name": "URL", "value": "$(BASE)/push"},
        {"name": "TIMEOUT", "value": "vault:secret/data/loki#timeout"},
    ]);
    let listed = COLLECTOR.replace("[otlphttp]", "'${env:EXPORTERS}'");
    let run_flags = ["--storage.budget", "1GiB", "--cluster.zone=$(ZONE)"];
    for values in [
        json!({}),
        json!({"ipv6": true, "image": {"tag": "pinned"}}),
        json!({"config": FROM_VARIABLE, "env": secrets}),
        json!({"config": FROM_VARIABLE, "env": indirect}),
        json!({"config": FROM_VARIABLE, "envFrom": [{"secretRef": {"name": "backend"}}]}),
        json!({"config": FROM_FILES, "extraArgs": run_flags}),
        json!({"config": IN_PREVIEW, "extraArgs": ["--stability.level=public-preview"]}),
        json!({"config": IN_PREVIEW, "extraArgs": ["--stability.level", "public-preview"]}),
        json!({"config": COLLECTOR, "env": secrets, "extraArgs": ["--config.format", "otelcol"]}),
        json!({"config": listed, "extraArgs": ["--config.format=otelcol"]}),
    ] {
        let (status, output) = run_hook(&values);
        assert!(status.success(), "{values}\n{output}");
    }
}

#[test]
fn hook_fails_for_an_invalid_configuration() {
    if !has_helm() {
        return;
    }
    let typo = |config: &str| config.replace("endpoint", "endpont");
    let otelcol = "--config.format=otelcol";
    let timeout = json!([{"name": "TIMEOUT", "value": "soon"}]);
    let set = [otelcol, "--set", "exporters.otlphttp.timeout=soon"];
    for (values, cause) in [
        (json!({"config": typo(FROM_VARIABLE)}), "endpont"),
        (json!({"config": typo(FROM_FILES)}), "endpont"),
        (json!({"config": FROM_VARIABLE, "env": timeout}), "soon"),
        (json!({"config": IN_PREVIEW}), "public-preview"),
        (json!({"config": LONG_TIMEOUT}), "scrape_timeout"),
        (
            json!({"config": typo(COLLECTOR), "extraArgs": [otelcol]}),
            "endpont",
        ),
        (json!({"config": COLLECTOR, "extraArgs": set}), "timeout"),
    ] {
        let (status, output) = run_hook(&values);
        assert_eq!(status.code(), Some(1), "{values}\n{output}");
        assert!(output.contains(cause), "{values}\n{output}");
    }
}

#[test]
fn hook_has_the_literal_and_downward_api_variables_of_the_pods() {
    if !has_helm() {
        return;
    }
    let field = |name: &str, path: &str| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    let memory =
        json!({"resourceFieldRef": {"containerName": "corten", "resource": "limits.memory"}});
    let release = render(&json!({
        "config": "http { }",
        "env": [
            field("HOST_IP", "status.hostIP"),
            field("TEAM", "metadata.labels['team']"),
            {"name": "MEMORY", "valueFrom": memory},
            {"name": "ADDRESS", "value": "$(POD_IP):$(HOST_IP)"},
            {"name": "BASE", "value": "replaced"},
            from_secret("BASE"),
            {"name": "URL", "value": "$(BASE)/push"},
        ],
        "podLabels": {"team": "a"},
        "zoneAwareScraping": true,
    }));

    let hook = &hook_pod(&release)["spec"]["containers"][0]["env"];
    for variable in release.pod()["containers"][0]["env"].as_array().unwrap() {
        let name = variable["name"].as_str().unwrap();
        let literal = |value: &str| json!({"name": name, "value": value});
        let expected = match name {
            "BASE" | "URL" => Value::Null,
            "CORTEN_ADMIN_PASSWORD" | "CORTEN_ADMIN_TOKEN" => literal("not-the-real-token"),
            "MEMORY" => {
                json!({"name": name, "valueFrom": {"resourceFieldRef": {"resource": "limits.memory"}}})
            }
            "POD_NAME" => literal("corten-0"),
            "TEAM" => literal("a"),
            _ => variable.clone(),
        };
        assert_eq!(find_named(hook, name), &expected);
    }
}

#[test]
fn hook_is_omitted_if_it_is_off_or_lacks_an_input() {
    if !has_helm() {
        return;
    }
    let mounts = json!([{"name": "more", "mountPath": "/etc/more"}]);
    for values in [
        json!({"preUpgradeValidation": {"enabled": false}}),
        json!({"extraArgs": ["--config", "/etc/more/config.yaml"]}),
        json!({"extraArgs": ["--config=env:MORE"]}),
        json!({"extraArgs": ["--stability.level=$(LEVEL)"]}),
        json!({"extraArgs": ["$(FLAG)"]}),
        json!({"extraArgs": ["--config.format=prometheus"], "config": "scrape_config_files: [a]"}),
        json!({"extraArgs": ["--config.format=fluentd"], "extraVolumeMounts": mounts}),
        json!({"extraArgs": ["--config.format=filebeat"], "config": "name: ${NAME}"}),
    ] {
        assert_eq!(hooks(&render(&values)).count(), 0, "{values}");
    }
}

#[test]
fn hook_shares_only_the_image_and_the_placement_with_the_release() {
    if !has_helm() {
        return;
    }
    let term = json!({"matchExpressions": [{"key": "pool", "operator": "Exists"}]});
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let node_affinity = json!({required: {"nodeSelectorTerms": [term]}});
    let apart = json!({required: [{"topologyKey": "kubernetes.io/hostname"}]});
    let release = render(&json!({
        "affinity": {"nodeAffinity": node_affinity, "podAntiAffinity": apart},
        "daemonSet": {"hostNetwork": true, "mountHost": true},
        "env": [from_secret("URL")],
        "envFrom": [{"secretRef": {"name": "backend"}}],
        "extraVolumes": [{"name": "tls", "secret": {"secretName": "tls"}}],
        "extraVolumeMounts": [{"name": "tls", "mountPath": "/etc/tls"}],
        "image": {"digest": format!("sha256:{}", "0".repeat(64)), "pullSecrets": [{"name": "pull"}]},
        "mode": "daemonset",
        "nodeSelector": {"disk": "local"},
        "podAnnotations": {"vault.hashicorp.com/agent-inject": "true"},
        "podLabels": {"team": "a", "sidecar.istio.io/inject": "true"},
        "preUpgradeValidation": {"podLabels": {"owner": "b"}},
        "securityContext": {"privileged": true, "capabilities": {"add": ["SYS_ADMIN"]}},
        "tolerations": [{"operator": "Exists"}],
    }));

    let (metadata, pod) = (&hook_pod(&release)["metadata"], &hook_pod(&release)["spec"]);
    let container = &pod["containers"][0];
    assert_eq!(container["image"], release.pod()["containers"][0]["image"]);
    for field in ["imagePullSecrets", "nodeSelector", "tolerations"] {
        assert_eq!(pod[field], release.pod()[field], "{field}");
    }
    assert_eq!(pod["affinity"], json!({"nodeAffinity": node_affinity}));

    let text = hook_pod(&release).to_string();
    for shared in [
        "app.kubernetes.io/instance",
        "hostNetwork",
        "hostPath",
        "privileged",
        "secret",
        "serviceAccount",
        "SYS_ADMIN",
        "team",
        "vault",
    ] {
        assert!(!text.contains(shared), "{shared} in {text}");
    }
    assert_eq!(pod["automountServiceAccountToken"], false);
    assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
    assert_ne!(metadata["labels"]["app.kubernetes.io/name"], "corten");
    assert_eq!(metadata["labels"]["owner"], "b");
    assert_eq!(metadata["labels"]["sidecar.istio.io/inject"], "false");
    assert_eq!(metadata["annotations"]["linkerd.io/inject"], "disabled");
    assert_eq!(release.get("Job")["spec"]["activeDeadlineSeconds"], 240);
}

#[test]
fn hook_may_run_as_root_if_the_values_choose_it() {
    if !has_helm() {
        return;
    }
    for context in ["podSecurityContext", "securityContext"] {
        let release = render(&json!({"mode": "daemonset", context: {"runAsUser": 0}}));
        let pod = &hook_pod(&release)["spec"];
        assert_eq!(pod["securityContext"]["runAsNonRoot"], false, "{context}");
    }
}

#[test]
fn job_name_fits_in_a_label_and_changes_with_the_job() {
    if !has_helm() {
        return;
    }
    let names = [("", "a"), ("// changed", "a"), ("", "b")].map(|(config, tag)| {
        let long = "n".repeat(70);
        let values = json!({"fullnameOverride": long, "config": config, "image": {"tag": tag}});
        let release = render(&values);
        let name = release.get("Job")["metadata"]["name"].as_str().unwrap();
        assert!(name.len() <= 63, "{name}");
        name.to_owned()
    });
    assert!(names[0] != names[1] && names[0] != names[2], "{names:?}");
}
