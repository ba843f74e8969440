//! Importing Alloy's read positions from the storage directory.

use std::{fs, path::Path};

use jiff::Timestamp;
use serde_json::json;
use test_support::{ReceiverGateway, free_port, kubernetes::MockApiServer, loki::Loki};

const POD: &str = "/api/v1/namespaces/shop/pods/web";

/// A time this many milliseconds after the start of 2026-01-02.
fn time_at(milliseconds: i64) -> Timestamp {
    Timestamp::from_millisecond(1_767_312_000_000 + milliseconds).unwrap()
}

fn write_positions(storage: &Path, component: &str, positions: &str) {
    let directory = storage.join(component);
    fs::create_dir_all(&directory).unwrap();
    fs::write(
        directory.join("positions.yml"),
        format!("positions:\n{positions}"),
    )
    .unwrap();
}

#[tokio::test]
async fn sources_resume_from_alloy_positions() {
    let directory = tempfile::tempdir().unwrap();
    let storage = directory.path().join("data");
    let (loki, address) = Loki::start().await;
    let api = MockApiServer::start().await;
    api.begin(POD);
    for (milliseconds, line) in [(1000, "pod old"), (1200, "pod last"), (1201, "pod new")] {
        api.write(POD, time_at(milliseconds), line);
    }
    for (name, second) in [("known", 5), ("fresh", 6)] {
        let event = json!({
            "metadata": { "name": name, "namespace": "shop" },
            "involvedObject": { "name": name, "namespace": "shop" },
            "lastTimestamp": time_at(1000 * second).to_string(), "message": name,
        });
        api.set("/api/v1/namespaces/shop/events", name, Some(event));
    }
    let old = directory.path().join("old.log");
    let late = directory.path().join("late.log");
    fs::write(&old, "file old\nfile new\n").unwrap();

    let position = |path: &Path| {
        format!(
            "  ? path: {}\n    labels: '{{job=\"a\"}}'\n  : \"9\"\n",
            path.display()
        )
    };
    let left = position(&old) + &position(&late);
    write_positions(&storage, "loki.source.file.in", &left);
    let last = time_at(1200).as_microsecond();
    let pod =
        format!("  ? path: cursor-shop/web:main:uid-web\n    labels: '{{}}'\n  : \"{last}\"\n");
    write_positions(&storage, "loki.source.kubernetes.in", &pod);
    let event = format!(
        "  ? path: cursor-events-shop\n    labels: \"\"\n  : \"{}\"\n",
        time_at(5000).as_microsecond()
    );
    write_positions(&storage, "loki.source.kubernetes_events.in", &event);

    let client = format!("client {{\n api_server = \"http://{}\"\n}}", api.address);
    let configuration = format!(
        r#"loki.source.file "in" {{
            targets = [{{ __path__ = "{}", job = "a" }}, {{ __path__ = "{}", job = "a" }}]
            forward_to = [loki.write.out.receiver]
        }}
        loki.source.kubernetes "in" {{
            {client}
            targets = [{{
                __meta_kubernetes_namespace = "shop",
                __meta_kubernetes_pod_name = "web",
                __meta_kubernetes_pod_container_name = "main",
                __meta_kubernetes_pod_uid = "uid-web",
            }}]
            forward_to = [loki.write.out.receiver]
        }}
        loki.source.kubernetes_events "in" {{
            {client}
            namespaces = ["shop"]
            forward_to = [loki.write.out.receiver]
        }}
        loki.write "out" {{
            endpoint {{
                url = "http://{address}/loki/api/v1/push"
                batch_wait = "20ms"
            }}
        }}"#,
        old.display(),
        late.display(),
    );
    let gateway = ReceiverGateway::start(directory.path(), &configuration, free_port()).await;
    loki.until_lines(3).await;
    // A file that Alloy never read is read in full, even if a position exists for its path.
    fs::write(&late, "file of later\n").unwrap();
    loki.until_lines(4).await;
    drop(gateway);

    let mut lines = Vec::new();
    for (tenant, labels) in loki.names() {
        for (_, line, _) in loki.stream(&tenant, &labels) {
            lines.push(line);
        }
    }
    lines.sort_unstable();
    assert_eq!(lines.len(), 4, "{lines:?}");
    assert_eq!(lines[..2], ["file new", "file of later"]);
    assert!(lines[2].contains("msg=\"fresh\""), "{lines:?}");
    assert_eq!(lines[3], "pod new");
}
