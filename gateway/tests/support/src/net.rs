//! Loopback ports and an HTTP client.

use std::net::SocketAddr;

use anyhow::{Context, Error};
use bytes::Bytes;
use http::{Method, Request, header};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

/// Returns a loopback address that nothing listens on.
pub fn free_address() -> SocketAddr {
    loadtest::ports::free(1).unwrap()[0]
}

/// Returns a loopback port that nothing listens on.
pub fn free_port() -> u16 {
    free_address().port()
}

/// Sends a request and returns the response's status and body.
pub async fn http_request(
    address: &str,
    method: Method,
    path: &str,
    headers: &[(&str, &str)],
    body: impl Into<Bytes>,
) -> Result<(u16, String), Error> {
    let operation = || format!("{method} http://{address}{path}");
    let stream = TcpStream::connect(address).await.with_context(operation)?;
    let connected = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = connected.with_context(operation)?;

    let mut request = Request::builder().method(method.clone()).uri(path);
    if headers
        .iter()
        .all(|(name, _)| !name.eq_ignore_ascii_case("host"))
    {
        request = request.header(header::HOST, address);
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request
        .body(Full::new(body.into()))
        .with_context(operation)?;

    let task = tokio::spawn(connection);
    let response = sender.send_request(request).await.with_context(operation)?;
    let status = response.status().as_u16();
    let body = response
        .into_body()
        .collect()
        .await
        .with_context(operation)?;
    task.abort();
    let text = String::from_utf8_lossy(&body.to_bytes()).into_owned();
    Ok((status, text))
}
