//! The outcome of samples for each endpoint response.

use std::time::Duration;

use protos::prometheus::messages::v1::Exemplar;
use test_support::wait_until;

use crate::remote_write::{
    endpoint::{ItemValue, MockEndpoint, ScriptedResponse},
    gateway::{Gateway, THEN, request, scrape, series},
};

fn endpoint(url: &str, more: &str) -> String {
    format!(
        "endpoint {{
            url = \"{url}\"
            queue_config {{
                batch_send_deadline = \"10ms\"
                {more}
            }}
        }}"
    )
}

const QUEUE: &str = "prometheus.remote_write.out";
const LETTERS: &str = "dead-letters/";

#[tokio::test]
async fn transient_errors_are_retried() {
    for status in [408, 425, 429, 500, 501, 502, 503, 504, 507, 599] {
        let directory = tempfile::tempdir().unwrap();
        let backend = MockEndpoint::start().await;
        backend.respond([status, status].map(ScriptedResponse::status));
        let gateway = Gateway::start(directory.path(), &endpoint(&backend.url(), "")).await;
        gateway.send(&scrape(3, 1)).await;
        backend.until(3).await;
        assert_eq!(backend.seen().len(), 3, "{status}");
        assert!(gateway.drained().await.is_empty(), "{status}");
        gateway.stop().await;
    }
}

#[tokio::test]
async fn configuration_errors_keep_samples_queued() {
    for status in [301, 302, 401, 403, 404, 405, 410, 415] {
        let directory = tempfile::tempdir().unwrap();
        let backend = MockEndpoint::start().await;
        backend.respond_with(move |_| ScriptedResponse::status(status));
        let gateway = Gateway::start(directory.path(), &endpoint(&backend.url(), "")).await;
        gateway.send(&scrape(3, 1)).await;
        wait_until(async || !backend.seen().is_empty()).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert_eq!(
            backend.seen().len(),
            1,
            "{status}: the next attempt is due only after 30 seconds"
        );
        let (pending, dropped) = gateway.queue(QUEUE);
        assert_eq!((pending, dropped.len()), (3, 0), "{status}");
        gateway.stop().await;
    }
}

#[tokio::test]
async fn component_health_follows_worst_endpoint() {
    let directory = tempfile::tempdir().unwrap();
    let one = MockEndpoint::start().await;
    let other = MockEndpoint::start().await;
    one.respond_with(|_| ScriptedResponse::status(401));
    let text = endpoint(&one.url(), "") + "\n" + &endpoint(&other.url(), "");
    let gateway = Gateway::start(directory.path(), &text).await;
    gateway.send(&scrape(3, 1)).await;
    other.until(3).await;
    wait_until(async || gateway.health().await.starts_with("Unhealthy")).await;
    gateway.send(&scrape(3, 2)).await;
    other.until(6).await;
    let health = gateway.health().await;
    assert!(
        health.starts_with("Unhealthy") && health.contains("401"),
        "{health}"
    );
    gateway.stop().await;
}

#[tokio::test]
async fn rejected_series_does_not_affect_others() {
    for (status, body, reason) in [
        (400, "label value too long", "dead_lettered:invalid"),
        (400, "out of order sample", "dead_lettered:out_of_order"),
        (422, "nonsense", "dead_lettered:refused"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let backend = MockEndpoint::start().await;
        backend.respond_with(move |taken| {
            let is_bad = taken
                .arrived
                .iter()
                .any(|one| one.labels["instance"] == "host-7");
            if is_bad {
                ScriptedResponse {
                    body,
                    ..ScriptedResponse::status(status)
                }
            } else {
                ScriptedResponse {
                    keeps: true,
                    ..ScriptedResponse::status(204)
                }
            }
        });

        let gateway = Gateway::start(directory.path(), &endpoint(&backend.url(), "")).await;
        gateway.send(&scrape(40, 1)).await;
        backend.until(39).await;

        let dropped = gateway.drained().await;
        assert_eq!(dropped, [(reason.to_owned(), 1)].into(), "{status} {body}");
        assert_eq!(gateway.queue(LETTERS).0, 1);
        gateway.stop().await;
    }
}

#[tokio::test]
async fn exemplar_error_does_not_hide_rejected_series() {
    // Mimir reports no count, so the dead letter has the whole request.
    for (series, dead_letters) in [(7, 0), (10, 10)] {
        let directory = tempfile::tempdir().unwrap();
        let backend = MockEndpoint::start().await;
        // Mimir stores what is valid, and reports only the first error.
        backend.respond_with(|request| {
            let errors = request.arrived.iter().filter_map(|one| match one.value {
                ItemValue::Exemplar { .. } => Some("(err-mimir-exemplar-labels-missing)"),
                _ if one.labels["instance"] == "host-7" => Some("(err-mimir-label-value-too-long)"),
                _ => None,
            });
            let (status, body) = errors.min().map_or((204, ""), |error| (400, error));
            ScriptedResponse {
                body,
                keeps: true,
                ..ScriptedResponse::status(status)
            }
        });

        let gateway = Gateway::start(directory.path(), &endpoint(&backend.url(), "")).await;
        let mut samples = scrape(series, 1);
        samples.timeseries[0].exemplars = vec![Exemplar {
            labels: samples.timeseries[0].labels[1..].to_vec(),
            value: 1.0,
            timestamp: THEN + 1,
        }];
        gateway.send(&samples).await;

        let dropped = gateway.drained().await;
        assert_eq!(dropped.values().sum::<u64>(), dead_letters, "{dropped:?}");
        assert_eq!(gateway.queue(LETTERS).0, dead_letters);
        gateway.stop().await;
    }
}

#[tokio::test]
async fn duplicate_rejected_after_retry_counts_as_replayed() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    // The endpoint stores the samples but returns an error.
    backend.respond([ScriptedResponse {
        keeps: true,
        ..ScriptedResponse::status(500)
    }]);
    backend.respond_with(|taken| {
        let is_known = taken.arrived.iter().any(|one| one.timestamp == THEN + 1);
        if is_known {
            ScriptedResponse {
                body: "out of order sample",
                ..ScriptedResponse::status(400)
            }
        } else {
            ScriptedResponse {
                keeps: true,
                ..ScriptedResponse::status(204)
            }
        }
    });

    let gateway = Gateway::start(directory.path(), &endpoint(&backend.url(), "")).await;
    gateway.send(&scrape(3, 1)).await;
    assert_eq!(
        gateway.drained().await,
        [("dead_lettered:replayed".to_owned(), 3)].into()
    );

    gateway.send(&scrape(3, 2)).await;
    backend.until(6).await;
    assert_eq!(gateway.queue(LETTERS).0, 3);
    gateway.stop().await;
}

#[tokio::test]
async fn rate_limit_drops_samples_if_retries_are_disabled() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    backend.respond([ScriptedResponse::status(429)]);
    let text = endpoint(&backend.url(), "retry_on_http_429 = false");
    let gateway = Gateway::start(directory.path(), &text).await;
    gateway.send(&scrape(3, 1)).await;
    assert_eq!(
        gateway.drained().await,
        [("rate_limited".to_owned(), 3)].into()
    );
    gateway.send(&scrape(3, 2)).await;
    backend.until(3).await;
    gateway.stop().await;
}

#[tokio::test]
async fn oversized_request_is_split() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    backend.respond_with(|taken| match taken.arrived.len() {
        0..=10 => ScriptedResponse {
            keeps: true,
            ..ScriptedResponse::status(204)
        },
        _ => ScriptedResponse::status(413),
    });
    let gateway = Gateway::start(directory.path(), &endpoint(&backend.url(), "")).await;
    gateway.send(&scrape(100, 1)).await;
    backend.until(100).await;
    assert!(gateway.drained().await.is_empty());
    gateway.stop().await;
}

#[tokio::test]
async fn samples_above_age_limit_are_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    let text = endpoint(&backend.url(), "sample_age_limit = \"1h\"");
    let gateway = Gateway::start(directory.path(), &text).await;
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap()
        .as_millis() as i64;
    let old = series(&[("__name__", "old")], &[(1.0, THEN)]);
    let new = series(
        &[("__name__", "new")],
        &[(1.0, now - 7_200_000), (2.0, now)],
    );
    gateway.send(&request(vec![old, new])).await;
    let arrived = backend.until(1).await;
    assert_eq!(
        (&*arrived[0].labels["__name__"], arrived[0].timestamp),
        ("new", now)
    );
    let metrics = gateway.metrics();
    assert!(metrics.contains("reason=\"too_old\"} 2\n"), "{metrics}");
    gateway.stop().await;
}

#[tokio::test]
async fn success_status_counts_with_any_content_type() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    backend.respond_with(|_| ScriptedResponse {
        keeps: true,
        headers: vec![("content-type", "text/html; charset=utf-8".to_owned())],
        ..ScriptedResponse::status(200)
    });
    let gateway = Gateway::start(directory.path(), &endpoint(&backend.url(), "")).await;
    gateway.send(&scrape(3, 1)).await;
    backend.until(3).await;
    assert!(gateway.drained().await.is_empty());
    gateway.stop().await;
}

#[tokio::test]
async fn too_old_after_rate_limit_is_dead_lettered() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    backend.respond([ScriptedResponse::status(429)]);
    backend.respond_with(|_| ScriptedResponse {
        body: "its timestamp is too old (err-mimir-sample-timestamp-too-old)",
        ..ScriptedResponse::status(400)
    });
    let gateway = Gateway::start(directory.path(), &endpoint(&backend.url(), "")).await;
    gateway.send(&scrape(1, 1)).await;
    let expected = [("dead_lettered:out_of_order".to_owned(), 1)].into();
    assert_eq!(gateway.drained().await, expected);
    assert_eq!(gateway.queue(LETTERS).0, 1);
    gateway.stop().await;
}

#[tokio::test]
async fn missing_password_file_is_reported_and_data_waits() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    let file = directory.path().join("password");
    let text = format!(
        "endpoint {{
            url = \"{}\"
            basic_auth {{
                username      = \"a\"
                password_file = \"{}\"
            }}
        }}",
        backend.url(),
        file.display()
    );
    let gateway = Gateway::start(&directory.path().join("data"), &text).await;
    gateway.send(&scrape(3, 1)).await;
    wait_until(async || gateway.health().await.starts_with("Unhealthy")).await;
    let health = gateway.health().await;
    assert!(
        health.contains("cannot send") && health.contains("password"),
        "{health}"
    );
    assert!(backend.seen().is_empty());
    std::fs::write(&file, "secret").unwrap();
    backend.until(3).await;
    gateway.stop().await;
}
