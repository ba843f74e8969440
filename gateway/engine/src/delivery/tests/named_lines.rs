//! Only the OTLP log records that Loki names become dead letters, if all of them are found.

use http::{HeaderMap, StatusCode};

use super::*;
use crate::delivery::classify;

#[test]
fn request_is_kept_whole_unless_every_rejected_line_is_found() {
    let old = "entry for stream '{service_name=\"unknown_service\"}' has timestamp too old: \
               1970-01-01T00:00:01Z, oldest acceptable timestamp is: 1970-01-01T00:00:03Z";
    let other_stream = old.replace("service_name", "pod");
    for (message, delivered) in [
        (format!("2 errors like: {old}"), 3),
        (format!("3 errors like: {old}"), 0),
        (format!("1 errors like: {old}; 1 errors like: unknown"), 0),
        (
            format!("1 errors like: {old}; 1 errors like: {other_stream}"),
            0,
        ),
    ] {
        clock::run(async {
            let verdict = classify::http(
                Signal::Logs,
                StatusCode::BAD_REQUEST,
                &HeaderMap::new(),
                message.as_bytes(),
            );
            let backend = ScriptedBackend::with_verdicts([verdict]);
            let mut rig = DeliveryFixture::new(&backend, settings());
            rig.run();
            let times = (1..=5).map(|second| second * 1_000_000_000);
            rig.submit("", logs(times), 5).await.unwrap();
            assert_eq!(rig.drained("").await.delivered, delivered, "{message}");
            assert_eq!(backend.attempts().len(), 1);
            rig.end().await;
        });
    }
}
