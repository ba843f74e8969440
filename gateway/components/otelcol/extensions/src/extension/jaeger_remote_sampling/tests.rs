use std::{fs, time::Duration};

use bytes::Bytes;
use engine::{
    batch::MemoryBudget, graph::Component as _, services::Services, telemetry::LogHandle,
};
use http_body_util::BodyExt;
use serde_json::{Value as Json, json};
use support::testing::decode;
use tokio::net::TcpSocket;

use super::*;

const SHOP: &str =
    r#"{"service_strategies": [{"service": "shop", "type": "ratelimiting", "param": 7}]}"#;

async fn send_request(
    http: &HttpServerBlock,
    provider: &StrategyProvider,
    request: http::request::Builder,
) -> (StatusCode, Bytes) {
    let (head, ()) = request.body(()).unwrap().into_parts();
    let response = http.handler().unwrap().respond(&head, provider).await;
    let (head, body) = response.into_parts();
    (head.status, body.collect().await.unwrap().to_bytes())
}

fn decode_arguments(text: &str) -> Arguments {
    decode(text).unwrap()
}

#[tokio::test]
async fn proxies_remote_strategies() {
    // While this socket is open, the kernel does not assign its port to another test.
    let reservation = TcpSocket::new_v4().unwrap();
    reservation.set_reuseaddr(true).unwrap();
    reservation.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = reservation.local_addr().unwrap();
    let text = format!("grpc {{ endpoint = \"{address}\" }}\nsource {{ content = `{SHOP}` }}");
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    let ctx = ComponentContext::alone("otelcol.extension.jaeger_remote_sampling.first", services);
    let first = Arc::new(Component::build(decode_arguments(&text), ctx).unwrap());
    let stop = CancellationToken::new();
    let running = tokio::spawn(first.run(stop.clone()));

    let second = decode_arguments(&format!(
        "http {{ }}\n\
         source {{\n\
         reload_interval = \"1m\"\n\
         remote {{\nendpoint = \"{address}\"\nwait_for_ready = true\ntls {{ insecure = true }}\n}}\n\
         }}"
    ));
    let provider = StrategyProvider::Remote(Box::new(second.source.remote().unwrap().unwrap()));
    let http = second.http.unwrap();
    let request = || Request::get("/sampling?service=shop");
    let (status, body) = send_request(&http, &provider, request()).await;
    let expected = json!({
        "strategyType": "RATE_LIMITING",
        "rateLimitingSampling": {"maxTracesPerSecond": 7},
    });
    assert_eq!(status, StatusCode::OK, "{body:?}");
    assert_eq!(serde_json::from_slice::<Json>(&body).unwrap(), expected);

    // The response is cached.
    stop.cancel();
    running.await.unwrap().unwrap();
    assert_eq!(
        send_request(&http, &provider, request()).await,
        (status, body)
    );
}

#[tokio::test]
async fn rejects_invalid_requests() {
    let Arguments { http, source, .. } = decode_arguments(&format!(
        "http {{ cors {{ allowed_origins = [\"http://shop\"] }} }}\nsource {{ content = `{SHOP}` }}"
    ));
    let http = http.unwrap();
    let provider =
        StrategyProvider::Document(ArcSwap::from_pointee(source.document().await.unwrap()));
    for (request, expected) in [
        (Request::get("/sampling?service=a"), StatusCode::OK),
        (Request::get("/sampling"), StatusCode::BAD_REQUEST),
        (Request::get("/sampling?service="), StatusCode::BAD_REQUEST),
        (Request::get("/?service=a"), StatusCode::NOT_FOUND),
        (
            Request::post("/sampling?service=a"),
            StatusCode::METHOD_NOT_ALLOWED,
        ),
    ] {
        let description = format!("{request:?}");
        assert_eq!(
            send_request(&http, &provider, request).await.0,
            expected,
            "{description}"
        );
    }
}

#[tokio::test]
async fn reloads_file_and_ignores_invalid_content() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("strategies.json");
    let source: StrategySource = decode(&format!(
        "file = \"{}\"\nreload_interval = \"1ms\"",
        file.display()
    ))
    .unwrap();
    assert!(
        source
            .document()
            .await
            .unwrap_err()
            .to_string()
            .contains("failed to read")
    );

    fs::write(&file, "{}").unwrap();
    let current = ArcSwap::from_pointee(source.document().await.unwrap());
    let before = current.load().strategy("shop");

    fs::write(&file, "no document").unwrap();
    let changed = async {
        tokio::time::sleep(Duration::from_millis(5)).await;
        assert_eq!(current.load().strategy("shop"), before);
        fs::write(&file, SHOP).unwrap();
        while current.load().strategy("shop") == before {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        () = changed => {}
        () = source.follow(&current) => {}
    }
}

#[test]
fn requires_one_source_and_a_server() {
    for (text, why) in [
        ("source { content = \"{}\" }", "http or grpc"),
        ("http { }\nsource { }", "one of content, file and remote"),
        (
            "http { }\nsource {\ncontent = \"{}\"\nfile = \"a\"\n}",
            "only one of content",
        ),
    ] {
        let error = decode::<Arguments>(text).unwrap_err();
        assert!(error.contains(why), "{text}: {error}");
    }
}
