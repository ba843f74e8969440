//! Lints and renders the Helm chart, parses the manifests with the Kubernetes API types, and checks the pod's
//! command line and configuration against the binary.
//!
//! These tests need Helm, which `make chart` provides. Without it, they print `SKIPPED`.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod upgrade_validation;

use std::{
    ffi::OsString,
    process::{Command, Output},
};

use corten::cli::Cli;
use k8s_openapi::api::{
    apps::v1::{DaemonSet, StatefulSet},
    autoscaling::v2::HorizontalPodAutoscaler,
    batch::v1::Job,
    core::v1::{ConfigMap, Secret, Service, ServiceAccount},
    networking::v1::NetworkPolicy,
    policy::v1::PodDisruptionBudget,
    rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use test_support::corten;

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/kubernetes/corten");

fn helm() -> Command {
    Command::new(std::env::var_os("HELM").unwrap_or_else(|| "helm".into()))
}

/// Whether Helm is available. If `HELM` is set, it must be.
fn has_helm() -> bool {
    let Err(error) = helm().arg("version").output() else {
        return true;
    };
    assert!(std::env::var_os("HELM").is_none(), "HELM: {error}");
    test_skip::skip("helm is not installed; run `make chart`");
    false
}

fn render_chart(chart: &str, values: &Value) -> Output {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, values.to_string()).unwrap();
    let arguments = ["template", "corten", chart, "--namespace=telemetry", "-f"];
    helm().args(arguments).arg(file.path()).output().unwrap()
}

/// The manifests of a rendered chart.
struct HelmRelease(Vec<Value>);

impl HelmRelease {
    /// Renders the chart, and checks that Kubernetes and Corten would accept the result.
    fn render(values: &Value) -> Self {
        Self::render_chart(CHART, values)
    }

    /// Renders the chart, and checks only that Kubernetes would accept the result.
    fn parse(chart: &str, values: &Value) -> Self {
        let output = render_chart(chart, values);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{error}");
        let text = String::from_utf8(output.stdout).unwrap();
        let manifests = text
            .split("\n---\n")
            .map(|text| serde_saphyr::from_str(text).unwrap())
            .filter(|manifest: &Value| !manifest.is_null());
        let release = Self(manifests.collect());
        release.0.iter().for_each(check_fields);
        release
    }

    fn render_chart(chart: &str, values: &Value) -> Self {
        let release = Self::parse(chart, values);
        let command_line = std::iter::once("corten").chain(release.arguments());
        Cli::read(command_line.map(OsString::from)).unwrap();

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, release.config()).unwrap();
        let arguments = release.arguments();
        let output = corten()
            .arg("validate")
            .args(arguments.iter().filter(|it| it.starts_with("--config.")))
            .arg(file.path())
            .env(
                "LISTEN_HOST",
                release.variable("LISTEN_HOST")["value"].as_str().unwrap(),
            )
            .env("CORTEN_ADMIN_TOKEN", "token")
            .output()
            .unwrap();
        let diagnostics = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{diagnostics}");
        release
    }

    /// The first manifest of a kind, or null.
    fn get(&self, kind: &str) -> &Value {
        let found = self.0.iter().find(|manifest| manifest["kind"] == kind);
        found.unwrap_or(&Value::Null)
    }

    fn pod(&self) -> &Value {
        let workloads = [self.get("StatefulSet"), self.get("DaemonSet")];
        let workload = workloads.into_iter().find(|it| !it.is_null()).unwrap();
        &workload["spec"]["template"]["spec"]
    }

    fn arguments(&self) -> Vec<&str> {
        let arguments = self.pod()["containers"][0]["args"].as_array().unwrap();
        arguments.iter().map(|it| it.as_str().unwrap()).collect()
    }

    fn variable(&self, name: &str) -> &Value {
        find_named(&self.pod()["containers"][0]["env"], name)
    }

    fn config(&self) -> &str {
        let data = &self.get("ConfigMap")["data"];
        data["config.alloy"].as_str().unwrap()
    }

    fn cluster_role_covers(&self, resource: &str) -> bool {
        let rules = self.get("ClusterRole")["rules"].as_array().unwrap().iter();
        let mut lists = rules.filter_map(|rule| rule["resources"].as_array());
        lists.any(|resources| resources.contains(&json!(resource)))
    }
}

/// The list element with this name, or null.
fn find_named<'a>(list: &'a Value, name: &str) -> &'a Value {
    let found = list
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["name"] == name);
    found.unwrap_or(&Value::Null)
}

/// Checks that every field survives a round trip through its API type, because Kubernetes ignores unknown fields.
fn check_fields(manifest: &Value) {
    fn as_type<T: Serialize + DeserializeOwned>(manifest: &Value) {
        let parsed: T = serde_json::from_value(manifest.clone()).unwrap();
        let parsed = serde_json::to_value(parsed).unwrap();
        assert!(
            is_subset(manifest, &parsed),
            "{manifest}\nwas parsed as\n{parsed}"
        );
    }
    match manifest["kind"].as_str().unwrap() {
        "ClusterRole" => as_type::<ClusterRole>(manifest),
        "ClusterRoleBinding" => as_type::<ClusterRoleBinding>(manifest),
        "ConfigMap" => as_type::<ConfigMap>(manifest),
        "DaemonSet" => as_type::<DaemonSet>(manifest),
        "HorizontalPodAutoscaler" => as_type::<HorizontalPodAutoscaler>(manifest),
        "Job" => as_type::<Job>(manifest),
        "NetworkPolicy" => as_type::<NetworkPolicy>(manifest),
        "PodDisruptionBudget" => as_type::<PodDisruptionBudget>(manifest),
        "Role" => as_type::<Role>(manifest),
        "RoleBinding" => as_type::<RoleBinding>(manifest),
        "Secret" => as_type::<Secret>(manifest),
        "Service" => as_type::<Service>(manifest),
        "ServiceAccount" => as_type::<ServiceAccount>(manifest),
        "StatefulSet" => as_type::<StatefulSet>(manifest),
        // A custom resource, for which there is no type here.
        "ServiceMonitor" => {}
        other => panic!("unexpected kind {other}: {manifest}"),
    }
}

/// Whether `whole` contains all non-empty fields of `part`.
fn is_subset(part: &Value, whole: &Value) -> bool {
    match (part, whole) {
        (Value::Object(part), Value::Object(whole)) => part.iter().all(|(name, value)| {
            let is_empty = value.is_null() || value.as_object().is_some_and(|all| all.is_empty());
            is_empty || whole.get(name).is_some_and(|found| is_subset(value, found))
        }),
        (Value::Array(part), Value::Array(whole)) => {
            part.len() == whole.len() && part.iter().zip(whole).all(|(a, b)| is_subset(a, b))
        }
        _ => part == whole,
    }
}

#[test]
fn zone_aware_scraping_passes_the_zone_label_of_clustered_pods() {
    if !has_helm() {
        return;
    }
    for (values, is_enabled) in [
        (json!({}), false),
        (json!({"zoneAwareScraping": true}), true),
        (
            json!({"zoneAwareScraping": true, "mode": "daemonset"}),
            false,
        ),
    ] {
        let release = HelmRelease::render(&values);
        let has_flag = release.arguments().contains(&"--cluster.zone=$(POD_ZONE)");
        assert_eq!(has_flag, is_enabled, "{values}");
        assert_eq!(
            release.variable("POD_ZONE")["valueFrom"]["fieldRef"]["fieldPath"].as_str(),
            is_enabled.then_some("metadata.labels['topology.kubernetes.io/zone']")
        );
    }
}

#[test]
fn defaults_create_an_authenticated_cluster() {
    if !has_helm() {
        return;
    }
    let lint = helm().args(["lint", "--strict", CHART]).output().unwrap();
    assert!(
        lint.status.success(),
        "{}",
        String::from_utf8_lossy(&lint.stdout)
    );

    let release = HelmRelease::render(&json!({}));
    // Volumes are named after the StatefulSet, so a different name would orphan them on upgrade.
    assert_eq!(release.get("StatefulSet")["metadata"]["name"], "corten");
    assert_eq!(release.get("StatefulSet")["spec"]["replicas"], 3);
    assert!(release.arguments().contains(&"--cluster.enabled"));
    assert!(release.config().contains("sys.env(\"CORTEN_ADMIN_TOKEN\")"));
    let token = &release.variable("CORTEN_ADMIN_TOKEN")["valueFrom"]["secretKeyRef"];
    assert_eq!(token["name"], release.get("Secret")["metadata"]["name"]);
    assert!(release.get("Secret")["data"][token["key"].as_str().unwrap()].is_string());
    for resource in [
        "cronjobs",
        "horizontalpodautoscalers",
        "nodes/metrics",
        "replicationcontrollers",
        "resourcequotas",
    ] {
        assert!(release.cluster_role_covers(resource), "{resource}");
    }
    assert_eq!(release.get("Role")["rules"][0]["resources"][0], "leases");
    assert!(release.config().contains("/api/v0/component/"));
    assert!(!release.cluster_role_covers("secrets"));
    let selector = &release.get("StatefulSet")["spec"]["selector"];
    assert_eq!(
        &release.pod()["topologySpreadConstraints"][0]["labelSelector"],
        selector
    );
}

#[test]
fn optional_features_render() {
    if !has_helm() {
        return;
    }

    let release = HelmRelease::render(&json!({
        "admin": {"auth": {"existingSecret": "mine"}},
        "autoscaling": {"enabled": true},
        "extraArgs": ["--memory.budget=512MiB"],
        "extraVolumes": [{"name": "tls", "secret": {"secretName": "tls"}}],
        "extraVolumeMounts": [{"name": "tls", "mountPath": "/etc/corten/tls"}],
        "ipv6": true,
        "networkPolicy": {"enabled": true},
        "nodeSelector": {"disk": "local"},
        "podSecurityContext": {"runAsUser": null, "fsGroup": null},
        "rbac": {
            "extraRules": [{"apiGroups": [""], "resources": ["nodes/proxy"], "verbs": ["get"]}],
            "leaderElection": false,
            "namespaces": ["apps"],
            "podLogs": false,
            "secretNamespaces": ["monitoring"],
        },
        "serviceMonitor": {"enabled": true},
        "storage": {"className": "fast", "budget": "40GiB"},
        "waitForSize": 3,
    }));

    for kind in [
        "HorizontalPodAutoscaler",
        "NetworkPolicy",
        "Role",
        "RoleBinding",
        "ServiceMonitor",
    ] {
        assert!(!release.get(kind).is_null(), "no {kind}");
    }
    for kind in ["ClusterRoleBinding", "Secret"] {
        assert!(release.get(kind).is_null(), "unexpected {kind}");
    }
    assert!(release.get("StatefulSet")["spec"]["replicas"].is_null());
    assert!(
        release
            .arguments()
            .contains(&"--server.http.listen-addr=[::]:12345")
    );
    assert!(release.pod()["securityContext"]["runAsUser"].is_null());
    assert!(!find_named(&release.pod()["volumes"], "tls").is_null());
    assert!(!find_named(&release.pod()["containers"][0]["volumeMounts"], "tls").is_null());
    assert!(release.cluster_role_covers("nodes/proxy"));
    assert!(!release.cluster_role_covers("pods/log"));
}

#[test]
fn daemonset_keeps_a_limited_wal_on_the_host() {
    if !has_helm() {
        return;
    }
    let release = HelmRelease::render(&json!({
        "mode": "daemonset",
        "clusterKeySecret": "",
        "daemonSet": {"mountHost": true, "hostNetwork": true, "hostPID": true},
        "ports": null,
    }));
    assert!(release.get("StatefulSet").is_null());
    let storage = find_named(&release.pod()["volumes"], "storage");
    assert_eq!(
        storage["hostPath"]["path"],
        "/var/lib/corten/telemetry/corten"
    );
    assert!(release.arguments().contains(&"--storage.budget=5GiB"));
    assert!(!release.arguments().contains(&"--cluster.enabled"));
    // The API server rejects a Service without ports, so only the headless one is left.
    let services = release.0.iter().filter(|it| it["kind"] == "Service");
    assert_eq!(services.count(), 1);
}

#[test]
fn daemonset_reads_system_logs_through_a_group_and_has_no_capability() {
    if !has_helm() {
        return;
    }
    let own = json!({"supplementalGroups": [1_000_680_000, 4]});
    for (mut values, expected) in [
        (json!({}), json!([4])),
        (
            json!({"podSecurityContext": own}),
            json!([1_000_680_000, 4]),
        ),
        (json!({"daemonSet": {"logGroups": [7]}}), json!([7])),
        (json!({"daemonSet": {"logGroups": []}}), Value::Null),
        (json!({"daemonSet": {"mountLogs": false}}), Value::Null),
    ] {
        values["mode"] = json!("daemonset");
        let release = HelmRelease::render(&values);
        let groups = &release.pod()["securityContext"]["supplementalGroups"];
        assert_eq!(groups, &expected, "{values}");
        assert_eq!(
            release.pod()["containers"][0]["securityContext"]["capabilities"],
            json!({"drop": ["ALL"]})
        );
    }
    let tier = HelmRelease::render(&json!({}));
    assert!(tier.pod()["securityContext"]["supplementalGroups"].is_null());
}

#[test]
fn limits_for_a_shared_file_system_are_passed_as_variables() {
    if !has_helm() {
        return;
    }
    let own = json!({"name": "CORTEN_STORAGE_MIN_FREE", "value": "5%"});
    for (values, min_free, budget) in [
        (json!({}), "16%", Some(50_u64 << 30)),
        (json!({"mode": "daemonset"}), "16%", None),
        (json!({"mode": "daemonset", "env": [own]}), "5%", None),
        (
            json!({"storage": {"size": "1.5Ti", "minFree": "20GiB"}}),
            "20GiB",
            Some(3 << 39),
        ),
        (
            json!({"storage": {"size": "50G", "minFree": ""}}),
            "0%",
            Some(50_000_000_000),
        ),
        (
            json!({"storage": {"size": "5000M", "minFree": null}}),
            "16%",
            Some(5_000_000_000),
        ),
        (
            json!({"storage": {"size": "10Gi", "minFree": 0}}),
            "0%",
            Some(10 << 30),
        ),
    ] {
        let release = HelmRelease::render(&values);
        let value = |name| release.variable(name)["value"].as_str();
        assert_eq!(value("CORTEN_STORAGE_MIN_FREE"), Some(min_free), "{values}");
        let found = value("CORTEN_STORAGE_DEFAULT_BUDGET").map(|bytes| bytes.parse().unwrap());
        assert_eq!(found, budget, "{values}");
    }

    // The API server accepts a number as a quantity, but the Rust types turn it into a string.
    for size in [json!(5_000_000_000_u64), json!("5e9")] {
        let output = render_chart(CHART, &json!({"storage": {"size": size}}));
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains("value: \"5000000000\""), "{size}: {text}");
    }
}

#[test]
fn grace_period_covers_the_drain_and_the_handoff() {
    if !has_helm() {
        return;
    }
    for (values, seconds) in [
        (json!({}), 305),
        (json!({"handoffTimeout": "0s"}), 60),
        (json!({"mode": "daemonset"}), 60),
        (json!({"terminationGracePeriodSeconds": 900}), 900),
        (json!({"drainTimeout": "1h2m30s"}), 4035),
        (json!({"drainTimeout": "1.5m500ms"}), 376),
    ] {
        let release = HelmRelease::render(&values);
        assert_eq!(
            release.pod()["terminationGracePeriodSeconds"],
            seconds,
            "{values}"
        );
    }
}

#[test]
fn handoff_uses_either_the_hook_or_the_flag() {
    if !has_helm() {
        return;
    }
    for (values, expected) in [
        (json!({}), (true, false)),
        (json!({"config": "http { }"}), (false, true)),
        (json!({"handoffTimeout": "0s"}), (false, false)),
        (json!({"handoffTimeout": ""}), (false, false)),
        (json!({"mode": "daemonset"}), (false, false)),
    ] {
        let release = HelmRelease::render(&values);
        let hook = release.pod()["containers"][0]["lifecycle"].to_string();
        let has_flag = release
            .arguments()
            .contains(&"--cluster.handoff-timeout=4m");
        assert_eq!(
            release.variable("CORTEN_CLUSTER_HANDOFF_TIMEOUT")["value"] == "0s",
            values["handoffTimeout"].is_string(),
            "{values}"
        );
        assert_eq!(
            (hook.contains("decommission"), has_flag),
            expected,
            "{values}"
        );
    }
}

#[test]
fn only_a_pod_with_its_wal_on_a_volume_claim_tells_a_restart_from_a_removal() {
    if !has_helm() {
        return;
    }
    let subdirectory = ["--storage.path=/var/lib/corten/a"];
    for (values, expected) in [
        (json!({}), true),
        (json!({"config": "http { }"}), true),
        (json!({"extraArgs": subdirectory}), true),
        (json!({"extraArgs": ["--storage.path=/tmp/wal"]}), false),
        (json!({"handoffTimeout": "0s"}), false),
        (json!({"mode": "daemonset"}), false),
    ] {
        let release = HelmRelease::render(&values);
        let variable = &release.variable("CORTEN_CLUSTER_STATEFULSET")["value"];
        assert_eq!(variable == "telemetry/corten", expected, "{values}");
    }
}

#[test]
fn pod_may_read_its_statefulset_if_rbac_excludes_its_namespace() {
    if !has_helm() {
        return;
    }
    for (namespaces, expected) in [
        (json!([]), Value::Null),
        (json!(["shop", "telemetry"]), Value::Null),
        (json!(["shop"]), json!(["corten-0", "corten-1", "corten-2"])),
    ] {
        let release = HelmRelease::render(&json!({"rbac": {"namespaces": namespaces}}));
        let role = release.0.iter().find(|manifest| {
            manifest["kind"] == "Role"
                && manifest["metadata"]["name"] == "telemetry-corten-termination"
        });
        let rules = &role.unwrap_or(&Value::Null)["rules"];
        assert_eq!(rules[1]["resourceNames"], expected, "{namespaces}");
    }
}

#[test]
fn http_block_is_not_added_where_it_would_break_the_configuration() {
    if !has_helm() {
        return;
    }
    for values in [
        json!({"config": "  // indented\nhttp { }\n"}),
        json!({"config": "scrape_configs: []\n", "extraArgs": ["--config.format=prometheus"]}),
    ] {
        let release = HelmRelease::render(&values);
        assert_eq!(
            release.config().trim_end(),
            values["config"].as_str().unwrap().trim_end()
        );
        for name in ["TOKEN", "PASSWORD", "PUBLIC_PATHS"] {
            let is_unset = release.variable(&format!("CORTEN_ADMIN_{name}")).is_null();
            assert!(!is_unset, "{name}");
        }
    }
}

#[test]
fn own_http_block_gets_the_token_unless_the_values_provide_the_password() {
    if !has_helm() {
        return;
    }
    let name = "CORTEN_ADMIN_PASSWORD";
    let user = format!("auth {{ basic {{\nusername = \"ops\"\npassword = sys.env({name:?})\n}} }}");
    let with_user = format!("http {{ {user} }}");
    let commented = format!("http {{ /* {user} */ }}");
    let from = json!([{"secretRef": {"name": "mine"}}]);
    let own = json!({"name": name, "value": "mine"});
    let source = json!({"secretKeyRef": {"name": "corten-admin", "key": "token"}});
    let token = json!({"name": name, "valueFrom": source});
    let disabled = json!({"auth": {"enabled": false}});
    for (values, expected) in [
        (json!({"config": "http { }"}), &token),
        (json!({"config": commented, "envFrom": from}), &token),
        (json!({"config": with_user}), &token),
        (json!({"config": with_user, "envFrom": from}), &Value::Null),
        (json!({"config": with_user, "env": [own]}), &own),
        (
            json!({"config": "http { }", "admin": disabled}),
            &Value::Null,
        ),
    ] {
        let release = HelmRelease::parse(CHART, &values);
        assert_eq!(release.variable(name), expected, "{values}");
    }
}

#[test]
fn no_command_line_contains_the_token() {
    if !has_helm() {
        return;
    }
    let release = HelmRelease::render(&json!({}));
    let hook = release.pod()["containers"][0]["lifecycle"].to_string();
    assert!(hook.contains("--password-env=CORTEN_ADMIN_TOKEN"), "{hook}");
    assert!(!hook.contains('$'), "{hook}");
    assert!(!release.arguments().concat().contains("ADMIN"));
}

#[test]
fn invalid_values_are_rejected_by_name() {
    if !has_helm() {
        return;
    }
    for (values, name) in [
        (json!({"clusterKeySecret": ""}), "clusterKeySecret"),
        (json!({"drainTimeout": "soon"}), "drainTimeout"),
        (json!({"mode": "deployment"}), "mode"),
        (json!({"replicas": "three"}), "replicas"),
        (json!({"storage": {"minFree": 16}}), "minFree"),
        (json!({"admin": {"auth": {"enable": true}}}), "enable"),
        (
            json!({"mode": "daemonset", "autoscaling": {"enabled": true}}),
            "autoscaling",
        ),
    ] {
        let output = render_chart(CHART, &values);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains(name),
            "{values}: {error}"
        );
    }
}

#[test]
fn manifests_suit_parent_charts_and_argo_cd() {
    if !has_helm() {
        return;
    }
    let on = json!({"enabled": true});
    let values = json!({"enabled": true, "autoscaling": on, "networkPolicy": on});
    let release = HelmRelease::render(&values);
    for manifest in &release.0 {
        let kind = manifest["kind"].as_str().unwrap();
        let has_namespace = manifest["metadata"]["namespace"] == "telemetry";
        assert_ne!(has_namespace, kind.starts_with("Cluster"), "{kind}");
    }
    let claim = &release.get("StatefulSet")["spec"]["volumeClaimTemplates"][0];
    assert_eq!(claim["kind"], "PersistentVolumeClaim");
}

#[test]
fn admin_authentication_does_not_depend_on_indentation() {
    if !has_helm() {
        return;
    }
    for (config, is_added) in [
        (
            "otelcol.receiver.otlp \"a\" {\nhttp { }\noutput { }\n}",
            true,
        ),
        ("/*\nhttp { }\n*/", true),
        ("// {\n  http { }", false),
    ] {
        let release = HelmRelease::render(&json!({"config": config}));
        let has_token = release.config().contains("CORTEN_ADMIN_TOKEN");
        assert_eq!(has_token, is_added, "{config}");
    }
}

#[test]
fn configuration_does_not_depend_on_the_image() {
    if !has_helm() {
        return;
    }
    let default = HelmRelease::render(&json!({}));
    assert!(default.config().contains("traces_by = \"none\""));
    let digest = format!("sha256:{}", "0".repeat(64));
    for image in [json!({"tag": "pinned"}), json!({"digest": digest})] {
        let release = HelmRelease::render(&json!({"image": image}));
        assert_eq!(release.config(), default.config());
    }
}

#[test]
fn null_selects_the_default_of_optional_values() {
    if !has_helm() {
        return;
    }
    let values =
        json!({"mode": null, "ipv6": null, "daemonSet": null, "preUpgradeValidation": null});
    let release = HelmRelease::render(&values);
    assert_eq!(release.pod(), HelmRelease::render(&json!({})).pod());

    let agents = HelmRelease::render(&json!({"mode": "daemonset"}));
    let release = HelmRelease::render(&json!({"mode": "daemonset", "daemonSet": null}));
    assert_eq!(release.pod(), agents.pod());
}

/// `helm upgrade --reuse-values` renders the new templates with the installed chart's defaults.
#[test]
fn defaults_of_released_charts_render() {
    if !has_helm() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let chart = format!("{}/corten", directory.path().display());
    assert!(
        Command::new("cp")
            .args(["-r", CHART, &chart])
            .status()
            .unwrap()
            .success()
    );
    let current = HelmRelease::render(&json!({}));

    let released = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/conformance/consistency/compatibility/baseline/values"
    );
    for entry in std::fs::read_dir(released).unwrap() {
        std::fs::copy(entry.unwrap().path(), format!("{chart}/values.yaml")).unwrap();
        let values = json!({"admin": {"auth": {"enabled": false}}});
        let release = HelmRelease::render_chart(&chart, &values);

        assert_eq!(release.get("StatefulSet")["spec"]["replicas"], 3);
        assert_eq!(
            release.pod()["securityContext"],
            current.pod()["securityContext"]
        );
        assert_eq!(release.get("ClusterRole"), current.get("ClusterRole"));
        assert!(release.get("Secret").is_null());
        assert_eq!(release.variable("CORTEN_STORAGE_MIN_FREE")["value"], "16%");
        assert_eq!(release.get("Job")["spec"]["activeDeadlineSeconds"], 240);

        let agents = HelmRelease::render_chart(&chart, &json!({"mode": "daemonset"}));
        let groups = &agents.pod()["securityContext"]["supplementalGroups"];
        assert_eq!(groups, &json!([4]));
    }
}

#[test]
fn quoted_numbers_and_extra_keys_are_accepted() {
    if !has_helm() {
        return;
    }
    let release = HelmRelease::render(&json!({
        "drainTimeout": 0,
        "image": {"registry": "unused"},
        "ports": [{"name": "otlp", "port": "4317", "targetPort": 4317}],
        "replicas": "5",
        "terminationGracePeriodSeconds": "900",
        "x-team": {"team": "platform"},
    }));
    assert_eq!(release.get("StatefulSet")["spec"]["replicas"], 5);
    assert_eq!(release.pod()["terminationGracePeriodSeconds"], 900);
    assert!(release.arguments().contains(&"--storage.drain-timeout=0"));
}
