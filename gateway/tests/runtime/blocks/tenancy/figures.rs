//! The figures of the web UI, compared with what was sent and refused.

use test_support::eventually;

use super::{PushProtocol::*, *};

const AS_A: [(&str, &str); 1] = [("x-scope-orgid", "a")];
const AS_B: [(&str, &str); 1] = [("x-scope-orgid", "b")];

impl TenantGateway {
    async fn page(&self, path: &str) -> String {
        self.gateway.get(path).await.unwrap().1
    }

    /// The shortest time until a queue of this tenant is full, according to the metric.
    async fn seconds_to_full(&self, tenant: &str) -> f64 {
        let label = format!("tenant=\"{tenant}\"");
        let text = self.page("/metrics").await;
        text.lines()
            .filter(|line| line.starts_with("corten_queue_time_to_full_seconds{"))
            .filter(|line| line.contains(&label))
            .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .reduce(f64::min)
            .unwrap()
    }

    async fn disk_status(&self) -> Value {
        serde_json::from_str::<Value>(&self.page("/api/v0/status").await).unwrap()["disk"].take()
    }
}

/// The *Items* of the first row of the cost page that has this name and signal.
fn cost_items(page: &str, name: &str, signal: &str) -> Option<u64> {
    let (_, row) = page.split_once(&format!(">{name}</td><td>{signal}</td>"))?;
    let (_, cell) = row.split_once("data-label=\"Items\">")?;
    cell.split_once('<')?.0.parse().ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn time_left_is_zero_only_while_a_tenant_is_refused() {
    let gateway = TenantGateway::start("tenancy { limits { queue_bytes = \"20KiB\" } }").await;
    gateway.backend.set(ResponseMode::Down);
    assert_accepted(gateway.send(Loki, &AS_B, &[("x", "1")]).await);
    let send = async || {
        let text = test_support::incompressible_text(5000);
        gateway.send(Otlp, &AS_A, &[("x", &text)]).await.0
    };

    assert_eq!(send().await, 200);
    for _ in 0..20 {
        let expected = if gateway.seconds_to_full("a").await > 0.0 {
            200
        } else {
            429
        };
        assert_eq!(send().await, expected);
    }
    assert_eq!(gateway.seconds_to_full("a").await, 0.0);
    assert!(gateway.seconds_to_full("b").await > 0.0);
    let disk = gateway.disk_status().await;
    assert_eq!(disk["lastsSeconds"], 0);
    assert_eq!(disk["limitedBy"], "the queue_bytes of tenant \"a\"");
    assert!(gateway.page("/queues").await.contains(">full<"));

    gateway.backend.set(ResponseMode::default());
    eventually(async || gateway.seconds_to_full("a").await > 0.0).await;
    assert_ne!(gateway.disk_status().await["lastsSeconds"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn cost_page_counts_what_each_destination_is_sent() {
    let endpoints = r#"endpoint {
		name = "filtered"
		url  = "http://BACKEND/v1/write?filtered"
		write_relabel_config {
			source_labels = ["pod"]
			regex         = "1"
			action        = "keep"
		}
	}
	endpoint {
		name = "archive"
		url  = "http://BACKEND/v1/write""#;
    let pipelines = PIPELINES
        .replace(
            "endpoint {\n\t\turl = \"http://BACKEND/v1/write\"",
            endpoints,
        )
        .replace("batch_wait = \"100ms\"", "tenant_id = \"logs\"");
    let gateway = TenantGateway::start_with("", &pipelines).await;
    let series = [("a", "1"), ("a", "2"), ("a", "3"), ("b", "1")];
    assert_accepted(gateway.send(RemoteWrite, &[], &series).await);
    assert_accepted(gateway.send(Loki, &[], &series).await);
    eventually(async || cost_items(&gateway.page("/cost").await, "logs", "logs") == Some(4)).await;

    let archive = "prometheus.remote_write.out#archive";
    let filtered = "prometheus.remote_write.out#filtered";
    for (destination, tenant_items) in [("", 3), (archive, 3), (filtered, 1), ("all", 4)] {
        let path = format!("/cost?destination={}", destination.replace('#', "%23"));
        let page = gateway.page(&path).await;
        assert_eq!(
            cost_items(&page, "a", "metrics"),
            Some(tenant_items),
            "{page}"
        );
        assert_eq!(cost_items(&page, archive, "metrics"), Some(4));
        assert_eq!(cost_items(&page, filtered, "metrics"), Some(2));
    }
}
