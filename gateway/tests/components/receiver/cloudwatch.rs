//! Tests the checkpoints of `otelcol.receiver.awscloudwatch`.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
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

#[tokio::test]
async fn cloudwatch_resumes_within_a_millisecond_after_a_kill() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let denies = Arc::new(AtomicBool::new(true));
    let shared = denies.clone();
    let api = move |body: String| std::future::ready(respond(&body, shared.load(Ordering::SeqCst)));
    // The backend is down, so the queue holds every committed event.
    let routes = Router::new()
        .route("/", axum::routing::post(api))
        .fallback(|| async { StatusCode::SERVICE_UNAVAILABLE });
    tokio::spawn(async { axum::serve(listener, routes).await });

    let environment = [
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_ENDPOINT_URL", url.as_str()),
        ("NO_PROXY", "*"),
    ];
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--stability.level=experimental"];

    for (health, events) in [("AccessDenied", 2), ("the last poll succeeded", 3)] {
        let gateway = Gateway::start_in(directory.path(), CONFIG, &flags, &environment)
            .await
            .unwrap();
        gateway
            .until(
                "/api/v0/web/components/otelcol.receiver.awscloudwatch.test",
                health,
            )
            .await
            .unwrap();
        let has_events = test_support::wait_until(async || {
            let (_, page) = gateway.get("/metrics").await.unwrap();
            let queues = page
                .lines()
                .filter(|line| line.starts_with("corten_queue_items{"));
            queues
                .map(|line| line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap())
                .sum::<f64>()
                == f64::from(events)
        });
        assert!(has_events.await, "{}", gateway.log());
        gateway.kill().await.unwrap();
        denies.store(false, Ordering::SeqCst);
    }
}
