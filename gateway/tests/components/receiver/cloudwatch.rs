//! Tests the checkpoints and the discovery of `otelcol.receiver.awscloudwatch`.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use axum::Router;
use http::StatusCode;
use serde_json::{Value, json};
use test_support::Gateway;
use tokio::net::TcpListener;

const CONFIG: &str = r#"
otelcol.receiver.awscloudwatch "test" {
    region = "eu-west-1"
    output { logs = [otelcol.exporter.otlphttp.test.input] }
}
otelcol.exporter.otlphttp "test" {
    client { endpoint = sys.env("AWS_ENDPOINT_URL") }
}
"#;

const PAGE: &str = "/api/v0/web/components/otelcol.receiver.awscloudwatch.test";

const IDENTITY: &str =
    "<R><GetCallerIdentityResult><Account>1</Account></GetCallerIdentityResult></R>";

/// Serves three events of one millisecond, with an empty page before the last.
fn respond(body: &str, denies_last_page: bool) -> (StatusCode, String) {
    let Ok(request) = serde_json::from_str::<Value>(body) else {
        return (StatusCode::OK, IDENTITY.to_owned());
    };
    let event =
        |id: &str| json!({"eventId": id, "logStreamName": "a", "message": "text", "timestamp": 5});
    let page = match (request["startTime"].as_u64(), request["nextToken"].as_str()) {
        (None, _) => json!({"logGroups": [{"logGroupName": "group"}]}),
        (Some(6..), _) => json!({"events": []}),
        (_, None) => json!({"events": [event("1"), event("2")], "nextToken": "empty"}),
        (_, Some("empty")) => json!({"events": [], "nextToken": "last"}),
        _ if denies_last_page => {
            return (
                StatusCode::BAD_REQUEST,
                json!({"__type": "AccessDenied"}).to_string(),
            );
        }
        _ => json!({"events": [event("3")]}),
    };
    (StatusCode::OK, page.to_string())
}

/// Serves `respond` as CloudWatch. The backend is down, so its queue holds every committed event.
async fn serve(
    respond: impl Fn(&str) -> (StatusCode, String) + Clone + Send + Sync + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let api = move |body: String| std::future::ready(respond(&body));
    let routes = Router::new()
        .route("/", axum::routing::post(api))
        .fallback(|| async { StatusCode::SERVICE_UNAVAILABLE });
    tokio::spawn(async { axum::serve(listener, routes).await });
    url
}

/// Starts a gateway whose AWS services are all at `url`.
pub(super) async fn start_gateway(directory: &Path, config: &str, url: &str) -> Gateway {
    let environment = [
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_ENDPOINT_URL", url),
        ("NO_PROXY", "*"),
    ];
    let flags = ["--stability.level=experimental"];
    Gateway::start_in(directory, config, &flags, &environment)
        .await
        .unwrap()
}

/// Waits until the number of queued items meets a condition.
pub(super) async fn until_queued(gateway: &Gateway, is_expected: impl Fn(usize) -> bool) {
    let mut queued = 0;
    let is_reached = test_support::wait_until(async || {
        let (_, page) = gateway.get("/metrics").await.unwrap();
        let queues = page
            .lines()
            .filter(|line| line.starts_with("corten_queue_items{"));
        queued = queues
            .map(|line| line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap() as usize)
            .sum();
        is_expected(queued)
    })
    .await;
    assert!(is_reached, "{queued} items: {}", gateway.log());
}

#[tokio::test]
async fn cloudwatch_resumes_within_a_millisecond_after_a_kill() {
    let denies = Arc::new(AtomicBool::new(true));
    let shared = denies.clone();
    let url = serve(move |body| respond(body, shared.load(Ordering::SeqCst))).await;
    let directory = tempfile::tempdir().unwrap();

    for (health, events) in [("AccessDenied", 2), ("the last poll succeeded", 3)] {
        let gateway = start_gateway(directory.path(), CONFIG, &url).await;
        gateway.until(PAGE, health).await.unwrap();
        until_queued(&gateway, |queued| queued == events).await;
        gateway.kill().await.unwrap();
        denies.store(false, Ordering::SeqCst);
    }
}

#[tokio::test]
async fn cloudwatch_reads_all_groups_unless_a_limit_is_set() {
    let url = serve(|body| {
        if body != "{}" {
            return respond(body, false);
        }
        let groups = Vec::from_iter((0..60).map(|name| json!({"logGroupName": name.to_string()})));
        (StatusCode::OK, json!({"logGroups": groups}).to_string())
    })
    .await;

    for (limit, groups) in [("", 60), ("limit = 50", 50)] {
        let directory = tempfile::tempdir().unwrap();
        let logs = format!("logs {{\ngroups {{\nautodiscover {{ {limit} }}\n}}\n}}\noutput {{");
        let config = CONFIG.replace("output {", &logs);
        let gateway = start_gateway(directory.path(), &config, &url).await;
        gateway
            .until(PAGE, "the last poll succeeded")
            .await
            .unwrap();
        until_queued(&gateway, |queued| queued == 3 * groups).await;
        if !limit.is_empty() {
            gateway
                .until("/api/v0/status", "only the first 50")
                .await
                .unwrap();
        }
    }
}
