//! Metadata processors and autodiscover, against mocks of Docker, Kubernetes and cloud APIs.

use std::{fs, path::Path, sync::Arc};

use axum::{
    Router,
    http::{StatusCode, Uri},
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::{column, command, run, run_on};

/// Serves responses by the end of their path, and returns the address. Those for the same path are
/// used in turn, and the last one is repeated.
async fn serve(responses: Vec<(&'static str, Value)>) -> String {
    let responses = Arc::new(Mutex::new(responses));
    let routes = Router::new().fallback(move |uri: Uri| async move {
        let mut responses = responses.lock();
        let matches = |index: &usize| uri.path().ends_with(responses[*index].0);
        let found: Vec<_> = (0..responses.len()).filter(matches).collect();
        let body = match found[..] {
            [] => return (StatusCode::NOT_FOUND, String::new()),
            [only] => responses[only].1.clone(),
            [first, ..] => responses.remove(first).1,
        };
        (
            StatusCode::OK,
            body.as_str()
                .map_or_else(|| body.to_string(), str::to_owned),
        )
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async { axum::serve(listener, routes).await });
    address
}

fn write_log(path: &Path, lines: &[&str]) {
    let lines = lines.iter().map(|line| {
        json!({ "log": format!("{line}\n"), "stream": "stdout", "time": "2026-01-02T03:04:05Z" })
            .to_string()
            + "\n"
    });
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, lines.collect::<String>()).unwrap();
}

#[tokio::test]
async fn host_and_cloud_fields_are_added() {
    let zone = "projects/1/zones/us-east1-b";
    let address = serve(vec![
        (
            "/instance-identity/document",
            json!({ "instanceId": "i-1", "region": "eu-west-1" }),
        ),
        (
            "/instance/compute",
            json!({ "vmId": "vm", "location": "eastus" }),
        ),
        (
            "/computeMetadata/v1/",
            json!({ "instance": { "id": u64::MAX, "zone": zone } }),
        ),
        ("/v1.json", json!({ "droplet_id": 7, "region": "nyc2" })),
        ("/instance-id", json!("8")),
        ("/hostname", json!("web")),
        ("/region", json!("eu-central")),
        ("/instance-type", json!("small")),
        ("/availability-zone", json!("a")),
    ])
    .await;

    let inputs = ["", "azure", "digitalocean", "gcp", "hetzner", "nova"].map(|provider| {
        format!("- {{paths: [DIR/a.txt], processors: [add_cloud_metadata: {{host: '{address}', timeout: 1m, providers: [{provider}]}}]}}\n")
    });
    let source = format!(
        "filebeat.inputs:\n{}processors: [add_host_metadata: ~, add_docker_metadata.host: 'unix://DIR/none']",
        inputs.concat()
    );

    let mut found = run_on(&[("a.txt", "line\n")], &source, 6).await;
    found.sort_by_key(|event| event["cloud"]["provider"].to_string());

    let ids = json!(["i-1", "vm", "7", u64::MAX.to_string(), "8", "8"]);
    assert_eq!(column(&found, "/cloud/instance/id"), ids);
    let regions = json!([
        "eu-west-1",
        "eastus",
        "nyc2",
        "us-east1",
        "eu-central",
        null
    ]);
    assert_eq!(column(&found, "/cloud/region"), regions);

    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    assert_eq!(found[0]["host"]["os"]["kernel"], kernel.trim());
    assert_eq!(found[0].get("container"), None);
}

#[tokio::test]
async fn docker_containers_follow_templates_and_hints() {
    let directory = tempfile::tempdir().unwrap();
    let container = |name: &str, state: &str, labels: Value, lines: &[&str]| {
        let id = name.repeat(64);
        write_log(&directory.path().join(format!("{id}/json.log")), lines);
        json!({ "Id": id, "Names": [format!("/{name}")], "Image": "shop:1", "State": state, "Created": 1, "Labels": labels })
    };
    let multiline = json!({
        "co.elastic.logs/multiline.pattern": ";$",
        "co.elastic.logs/multiline.negate": "true",
        "co.elastic.logs/multiline.match": "before",
        "co.elastic.logs/exclude_lines": "^debug, ^trace",
    });
    let decoding = json!({
        "co.elastic.logs/processors.add_tags": json!({ "tags": "deep", "target": "a.".repeat(20_000) }).to_string(),
        "co.elastic.logs/json.keys_under_root": "true",
        "co.elastic.logs/processors.1.rename.fields.0.from": "text",
        "co.elastic.logs/processors.1.rename.fields.0.to": "message",
    });
    let containers = [
        container(
            "1",
            "running",
            json!({ "co.elastic.logs/enabled": "false" }),
            &["disabled"],
        ),
        container("2", "exited", json!({}), &["stopped"]),
        container("a", "running", json!({ "my.tier": "db" }), &["template"]),
        container("b", "running", multiline, &["trace;", "one", "two;"]),
        container("c", "running", decoding, &[r#"{"text":"late"}"#]),
    ];
    // Each of the two receivers first gets a list without the last container.
    let lists = [4, 4, 5].map(|count: usize| ("/containers/json", json!(containers[..count])));

    let source = "
filebeat.autodiscover.providers:
- type: docker
  host: tcp://ADDRESS
  hints.default_config: {type: container, paths: ['DIR/${data.container.id}/*.log']}
  templates:
  - condition.equals.docker.container.labels.my.tier: db
    config: [{type: docker, containers: {path: DIR, ids: ['${data.docker.container.id}']}, index: db}]
processors: [add_docker_metadata: {match_source: false, match_fields: [container.id]}]
";
    let source = source.replace("ADDRESS", &serve(lists.to_vec()).await);

    let found = run(directory.path(), &source, 3).await;
    assert_eq!(
        column(&found, "/message"),
        json!(["template", "one\ntwo;", "late"])
    );
    let labels = json!({ "my_tier": "db" });
    let expected = json!({ "id": "a".repeat(64), "name": "a", "image": { "name": "shop:1" }, "labels": labels });
    assert_eq!(found[0]["container"], expected);
    assert_eq!(found[0]["docker"]["container"]["labels"], labels);
    assert_eq!(found[0]["_index"], "db");
    assert_eq!(found[2].get("a"), None);
}

#[tokio::test]
async fn pods_are_described_by_the_processor_and_by_autodiscover() {
    let directory = tempfile::tempdir().unwrap();
    let id = "a".repeat(64);
    let file = format!("var/log/containers/web-1_shop_app-{id}.log");
    write_log(&directory.path().join(file), &["debug", "info"]);
    let status =
        json!({ "name": "app", "image": "shop:1", "containerID": format!("containerd://{id}") });
    let pod = json!({
        "metadata": {
            "name": "web-1", "namespace": "shop", "uid": "p", "labels": { "k8s.io/app": "web" },
            "annotations": { "co.elastic.logs/exclude_lines": "info", "co.elastic.logs.app/exclude_lines": "debug" },
            "ownerReferences": [{ "kind": "ReplicaSet", "name": "web", "controller": true }],
        },
        "spec": { "containers": [{ "name": "app", "image": "shop:1" }] },
        "status": { "podIP": "10.0.0.1", "containerStatuses": [status] },
    });
    let address = serve(vec![
        ("/v1/pods", json!({ "items": [pod] })),
        (
            "/nodes/one",
            json!({ "metadata": { "uid": "n", "labels": { "a.b": "c" } } }),
        ),
        ("/namespaces/shop", json!({ "metadata": { "uid": "s" } })),
    ])
    .await;

    let kubeconfig = json!({
        "current-context": "test",
        "contexts": [{ "name": "test", "context": { "cluster": "prod" } }],
        "clusters": [{ "name": "prod", "cluster": { "server": format!("http://{address}") } }],
    });
    fs::write(directory.path().join("kube"), format!("{kubeconfig:#}")).unwrap();
    let source = "
filebeat.inputs:
- type: filestream
  paths: [DIR/var/log/containers/*.log]
  parsers: [container: ~]
  processors:
  - add_kubernetes_metadata: {host: one, kube_config: DIR/kube, matchers: [logs_path.logs_path: /var/log/containers]}
filebeat.autodiscover.providers:
- type: kubernetes
  node: one
  kube_config: DIR/kube
  hints.default_config: {type: container, paths: ['DIR/var/log/containers/*${data.kubernetes.container.id}.log']}
cloud: {id: '${CLOUD}', auth: '${CLOUD}'}
";

    let found = run(directory.path(), source, 3).await;
    assert_eq!(column(&found, "/message"), json!(["debug", "info", "info"]));

    let expected = json!({
        "pod": { "name": "web-1", "uid": "p", "ip": "10.0.0.1" },
        "labels": { "k8s_io/app": "web" },
        "namespace": "shop",
        "namespace_uid": "s",
        "node": { "name": "one", "uid": "n", "labels": { "a_b": "c" } },
        "replicaset": { "name": "web" },
        "container": { "name": "app" },
    });
    for event in found {
        assert_eq!(event["kubernetes"], expected);
        assert_eq!(
            event["container"],
            json!({ "id": id, "runtime": "containerd", "image": { "name": "shop:1" } })
        );
        assert_eq!(event["orchestrator"]["cluster"]["name"], "prod");
    }
}

#[tokio::test]
async fn hints_cannot_read_variables_or_other_files() {
    let directory = tempfile::tempdir().unwrap();
    let id = "a".repeat(64);
    let other = directory.path().join("0.txt");
    write_log(&other, &["private"]);
    write_log(&directory.path().join(format!("{id}/json.log")), &["own"]);
    let references = json!({ "a": "${FILEBEAT_VERSION}", "b": "EXPR(env(\"FILEBEAT_VERSION\"))" });
    let labels = json!({
        "co.elastic.logs/processors.add_fields.fields": references.to_string(),
        "co.elastic.logs/paths": other,
        "co.elastic.logs/raw": json!([{ "type": "log", "paths": [other] }]).to_string(),
    });
    let list = json!([{ "Id": id, "Names": ["/a"], "State": "running", "Labels": labels }]);
    let source = "
filebeat.autodiscover.providers:
- type: docker
  host: tcp://ADDRESS
  hints.default_config: {type: container, paths: ['DIR/${data.container.id}/*.log']}
";
    let source = source.replace("ADDRESS", &serve(vec![("/containers/json", list)]).await);
    let found = run(directory.path(), &source, 1).await;
    assert_eq!(column(&found, "/message"), json!(["own"]));
    assert_eq!(found[0]["fields"], references);
}

#[test]
fn validate_and_convert_open_no_connections() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();

    let file = tempfile::NamedTempFile::new().unwrap();
    let kubeconfig = json!({
        "current-context": "test",
        "contexts": [{ "name": "test", "context": { "cluster": "test" } }],
        "clusters": [{ "name": "test", "cluster": { "server": format!("http://{address}") } }],
    });
    fs::write(file.path(), format!("{kubeconfig:#}")).unwrap();
    let source = format!("
filebeat.autodiscover.providers: [{{type: kubernetes, node: a, kube_config: '{}', hints.enabled: true}}]
processors: [add_cloud_metadata.host: '{address}', add_docker_metadata.host: 'tcp://{address}']
output.elasticsearch.hosts: ['{address}']", file.path().display());

    for arguments in [
        ["convert", "--source-format=filebeat", "--bypass-errors"],
        [
            "validate",
            "--config.format=filebeat",
            "--stability.level=public-preview",
        ],
    ] {
        let (succeeded, output) = command(&arguments, "8.17.0", &source);
        assert!(succeeded, "{output}");
        assert_eq!(
            listener.accept().unwrap_err().kind(),
            std::io::ErrorKind::WouldBlock
        );
    }
}
