//! Tests that `otelcol.receiver.awss3` forwards an object in pieces, each of them once.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use axum::{Router, body::Body, routing::get};
use bytes::Bytes;
use corten::batch::Codec;
use futures::{StreamExt, stream};
use http::StatusCode;
use protos::{Budget, Signal};
use tokio::net::TcpListener;

use super::cloudwatch::{start_gateway, until_queued};

const CONFIG: &str = r#"
otelcol.encoding.text "test" { }
otelcol.encoding.jsonlog "test" { }
otelcol.receiver.awss3 "test" {
    start_time = "2026-01-01 10:00"
    end_time   = "2026-01-01 10:01"
    s3downloader {
        s3_bucket           = "logs"
        s3_partition_format = "all"
        endpoint            = sys.env("AWS_ENDPOINT_URL")
        s3_force_path_style = true
    }
    encoding {
        extension = otelcol.encoding.text.test.handler
        suffix    = ".txt"
    }
    encoding {
        extension = otelcol.encoding.jsonlog.test.handler
        suffix    = ".array"
    }
    output { logs = [otelcol.exporter.otlphttp.test.input] }
}
otelcol.exporter.otlphttp "test" {
    client { endpoint = sys.env("AWS_ENDPOINT_URL") }
}
"#;

const PAGE: &str = "/api/v0/web/components/otelcol.receiver.awss3.test";

/// The records of an object, each of about a kilobyte.
const RECORDS: usize = 5000;

/// Serves one object, whose first download stalls after three quarters. The backend is down, so its
/// queue holds every committed record.
async fn serve(extension: &str, object: Bytes) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let listing = format!(
        "<R><IsTruncated>false</IsTruncated><Contents><Key>all/logs_1.{extension}</Key></Contents></R>"
    );
    let list = get(move || std::future::ready(listing.clone()));
    let is_first = Arc::new(AtomicBool::new(true));
    let download = move || {
        std::future::ready(if is_first.swap(false, Ordering::SeqCst) {
            let start = Ok::<_, Infallible>(object.slice(..object.len() / 4 * 3));
            Body::from_stream(stream::iter([start]).chain(stream::pending()))
        } else {
            Body::from(object.clone())
        })
    };
    let routes = Router::new()
        .route("/logs", list.clone())
        .route("/logs/", list)
        .route("/logs/{*key}", get(download))
        .fallback(|| async { StatusCode::SERVICE_UNAVAILABLE });
    tokio::spawn(async { axum::serve(listener, routes).await });
    url
}

/// Kills the gateway within the object, and checks that the next run forwards exactly the rest.
async fn assert_resumes(extension: &str, object: Bytes) {
    let url = serve(extension, object).await;
    let directory = tempfile::tempdir().unwrap();
    let gateway = start_gateway(directory.path(), CONFIG, &url).await;
    until_queued(&gateway, |queued| queued > 0).await;
    gateway.kill().await.unwrap();

    let gateway = start_gateway(directory.path(), CONFIG, &url).await;
    gateway.until(PAGE, "replay is complete\"").await.unwrap();
    until_queued(&gateway, |queued| queued == RECORDS).await;
}

fn join_records(record: impl Fn(String) -> String, separator: &str) -> String {
    let records = (0..RECORDS).map(|number| record(format!("{number:x<1000}")));
    records.collect::<Vec<_>>().join(separator)
}

fn otlp_json() -> String {
    let resource = |text| {
        format!(r#"{{"scopeLogs":[{{"logRecords":[{{"body":{{"stringValue":"{text}"}}}}]}}]}}"#)
    };
    format!(
        r#"{{"unknown":1,"resourceLogs":[{}]}}"#,
        join_records(resource, ",")
    )
}

#[tokio::test]
async fn s3_resumes_within_a_text_object() {
    let text = join_records(|text| text, "\n");
    assert_resumes("txt.gz", Codec::Gzip.compress(text.as_bytes())).await;
}

#[tokio::test]
async fn s3_resumes_within_a_json_array() {
    let objects = join_records(|text| format!(r#"{{"a":"{text}"}}"#), ",\n");
    assert_resumes("array", format!("[{objects}]").into()).await;
}

#[tokio::test]
async fn s3_resumes_within_an_otlp_json_object() {
    assert_resumes("json", otlp_json().into()).await;
}

#[tokio::test]
async fn s3_resumes_within_an_otlp_protobuf_object() {
    let request =
        protos::json::to_protobuf(Signal::Logs, otlp_json().as_bytes(), &Budget::UNLIMITED);
    assert_resumes("binpb.zst", Codec::Zstd.compress(&request.unwrap())).await;
}
