//! Pages, the component API and the support bundle of a node with many targets.

use serde_json::{Map, Value, json};

use crate::{
    harness::{peak_mib, start_gateway},
    pipelines::{PROMETHEUS, forwarding},
};

const TARGETS: usize = 2000;

#[tokio::test]
async fn diagnostics_do_not_copy_all_targets() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("targets.json");
    let address = test_support::free_address().to_string();
    let group = |id| {
        let label = |number| (format!("__meta_{number}"), json!(format!("value-{id}")));
        let labels: Map<String, Value> = (0..30).map(label).collect();
        json!({ "targets": [address], "labels": labels })
    };
    std::fs::write(
        &file,
        (0..TARGETS).map(group).collect::<Value>().to_string(),
    )
    .unwrap();

    let discovery = format!(
        r#"discovery.file "test" {{ files = [{file:?}] }}
        discovery.relabel "test" {{
            targets = discovery.file.test.targets
            rule {{
                source_labels = ["__meta_0"]
                target_label  = "instance"
            }}
        }}
        "#
    );
    let arguments = "targets = discovery.relabel.test.output\nscrape_interval = \"1h\"";
    let pipeline = discovery + &forwarding("prometheus.scrape", arguments, PROMETHEUS);
    let gateway = start_gateway(directory.path(), &pipeline, &[]).await;
    let has_targets = async || {
        let count = loadtest::fetch::metric(&gateway.admin, "prometheus_scrape_targets_gauge");
        count.await.is_ok_and(|count| count == TARGETS as f64)
    };
    assert!(
        test_support::wait_until(has_targets).await,
        "{}",
        gateway.log()
    );
    let before = peak_mib(&gateway);

    // `value-999` is the last target in sort order.
    for (path, expected) in [
        (
            "/component/discovery.relabel.test",
            "first 200 of 2,000 items",
        ),
        (
            "/component/prometheus.scrape.test",
            "1 to 200 of 2,000 rows",
        ),
        (
            "/component/prometheus.scrape.test?page=10",
            "1,801 to 2,000 of 2,000 rows",
        ),
        ("/live/discovery.relabel.test?page=2", "1,001 to 2,000 of"),
        (
            "/component/prometheus.scrape.test?q=value-999",
            "instance=value-999",
        ),
        ("/live/discovery.relabel.test", "2,000 targets"),
        (
            "/live/discovery.relabel.test?q=value-999",
            "instance=value-999",
        ),
        ("/missing?q=value", "value-0"),
        ("/api/v0/web/components/discovery.file.test", "value-999"),
        ("/api/v0/web/components/prometheus.scrape.test", "value-999"),
        ("/-/support?duration=1", "components.json"),
    ] {
        let (status, body) = gateway.get(path).await.unwrap();
        assert!(
            status == 200 && body.contains(expected),
            "{path}: {status} {body:.2000}"
        );
        let added = peak_mib(&gateway).saturating_sub(before);
        assert!(added < 30, "{path} added {added} MiB");
    }
}
