//! The live view and `corten tap` filter a batch before they truncate it, and agree.

use std::process::Stdio;

use test_support::{Gateway, TIMEOUT, corten, free_address, until};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::blocks::missing_data::{encode_query, http_block, write_series};

const SELECTOR: &str = r#"orders_total{app="shop"}"#;

/// Reads a response until it contains `text`, and returns what it has read.
async fn read_until(stream: &mut TcpStream, text: &str) -> String {
    let mut received = Vec::new();
    while !received.ends_with(text.as_bytes()) {
        received.push(timeout(TIMEOUT, stream.read_u8()).await.unwrap().unwrap());
    }
    String::from_utf8(received).unwrap()
}

#[tokio::test]
async fn last_series_of_a_large_batch_is_found_by_selector_and_tenant() {
    let (directory, source) = (tempfile::tempdir().unwrap(), free_address());
    let configuration = format!(
        r#"livedebugging {{ enabled = true }}
        prometheus.receive_http "in" {{
            {}
            tenant {{ }}
            forward_to = [prometheus.echo.out.receiver]
        }}
        prometheus.echo "out" {{ }}"#,
        http_block(source),
    );
    let gateway = Gateway::start(directory.path(), &configuration, &[])
        .await
        .unwrap();
    let series = |name: &str, app: String| vec![("__name__", name.to_owned()), ("app", app)];
    let mut batch = Vec::from_iter((0..343).map(|number| series("up", number.to_string())));
    batch.extend(["shopping-cart", "shop"].map(|app| series("orders_total", app.to_owned())));

    let path = "/watch/prometheus.echo.out";
    let (status, error) = gateway.get(&format!("{path}?selector=%7B")).await.unwrap();
    assert!(
        status == 400 && error.contains("invalid selector"),
        "{error}"
    );

    let mut page = TcpStream::connect(&gateway.admin).await.unwrap();
    let query = format!("tenant=team-1&selector={}", encode_query(SELECTOR));
    let request = format!("GET {path}?{query} HTTP/1.0\r\nHost: localhost\r\n\r\n");
    page.write_all(request.as_bytes()).await.unwrap();
    read_until(&mut page, "\r\n\r\n").await;

    write_series(source, "team-10", &batch).await;
    assert_eq!(read_until(&mut page, "\n").await, "\"\"\n");
    write_series(source, "team-1", &batch).await;
    let shown = read_until(&mut page, "\n").await;
    assert!(
        shown.contains("app=shop<") && shown.contains("345"),
        "{shown}"
    );
    assert_eq!(shown.matches("app=").count(), 1, "{shown}");

    let mut tap = corten();
    tap.args(["tap", "prometheus.echo.out", "--count=1", "--tenant=team-1"])
        .args(["--selector", SELECTOR, "--server", &gateway.admin]);
    let mut tap = tap.stdout(Stdio::piped()).spawn().unwrap();
    until("corten tap prints a batch", async || {
        write_series(source, "team-10", &batch).await;
        write_series(source, "team-1", &batch).await;
        tap.try_wait().unwrap().is_some()
    })
    .await;
    let printed = String::from_utf8(tap.wait_with_output().unwrap().stdout).unwrap();
    assert!(printed.contains(r#"app="shop""#), "{printed}");
    assert_eq!(printed.matches("app=").count(), 1, "{printed}");
}
