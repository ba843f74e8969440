//! Low-level clients that send exactly the bytes a test gives them.

use std::net::SocketAddr;

use bytes::Bytes;
use corten::net::grpc::{self, GrpcMessage};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use protos::Signal;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tonic::{Code, Status};

/// An HTTP response.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl HttpResponse {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }
}

/// Header names and values.
pub(crate) type Headers<'a> = &'a [(&'a str, &'a str)];

/// Posts a body, as protobuf unless `headers` sets a content type.
pub(crate) async fn post(
    address: SocketAddr,
    path: &str,
    headers: Headers<'_>,
    body: impl Into<Bytes>,
) -> HttpResponse {
    let mut all = vec![("content-type", "application/x-protobuf")];
    all.retain(|(name, _)| !headers.iter().any(|(other, _)| other == name));
    all.extend_from_slice(headers);
    send(address, Method::POST, path, &all, body).await
}

/// Sends one HTTP/1.1 request on a new connection.
pub(crate) async fn send(
    address: SocketAddr,
    method: Method,
    path: &str,
    headers: Headers<'_>,
    body: impl Into<Bytes>,
) -> HttpResponse {
    let stream = TcpStream::connect(address).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .unwrap();
    tokio::spawn(connection);
    let request = request(method, path, headers, body.into());
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    HttpResponse {
        status: head.status,
        headers: head.headers,
        body,
    }
}

fn request(method: Method, path: &str, headers: Headers<'_>, body: Bytes) -> Request<Full<Bytes>> {
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header("host", "localhost");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(Full::new(body)).unwrap()
}

/// Calls a method with one message.
pub(crate) async fn call(
    address: SocketAddr,
    signal: Signal,
    headers: Headers<'_>,
    compressed: bool,
    message: impl Into<Bytes>,
) -> Result<Bytes, Status> {
    let framed = grpc::frame(&GrpcMessage {
        compressed,
        bytes: message.into(),
    });
    call_raw(address, method(signal), headers, framed).await
}

/// Returns the gRPC method path for a signal.
pub(crate) fn method(signal: Signal) -> &'static str {
    match signal {
        Signal::Logs => "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
        Signal::Metrics => "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
        Signal::Traces => "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
    }
}

/// Calls a method with raw bytes, which need not be a valid message.
pub(crate) async fn call_raw(
    address: SocketAddr,
    path: &str,
    headers: Headers<'_>,
    body: impl Into<Bytes>,
) -> Result<Bytes, Status> {
    let stream = TcpStream::connect(address).await.unwrap();
    call_over(stream, path, headers, body).await
}

/// Like [`call_raw`], but over an existing connection.
pub(crate) async fn call_over(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    path: &str,
    headers: Headers<'_>,
    body: impl Into<Bytes>,
) -> Result<Bytes, Status> {
    let response = exchange(stream, path, headers, body).await;
    let response = response.map_err(|error| Status::unavailable(error.to_string()))?;
    grpc::read_response(response, 1 << 20, None)
        .await
        .map(|message| message.bytes)
}

/// Sends one HTTP/2 request with the headers of a gRPC client.
pub(crate) async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    path: &str,
    headers: Headers<'_>,
    body: impl Into<Bytes>,
) -> hyper::Result<Response<hyper::body::Incoming>> {
    let io = TokioIo::new(stream);
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await?;
    tokio::spawn(connection);
    let mut all = vec![("content-type", "application/grpc"), ("te", "trailers")];
    all.retain(|(name, _)| !headers.iter().any(|(other, _)| other == name));
    all.extend_from_slice(headers);
    let mut request = Request::post(format!("http://localhost{path}"));
    for (name, value) in all {
        request = request.header(name, value);
    }
    sender
        .send_request(request.body(Full::new(body.into())).unwrap())
        .await
}

/// Returns the gRPC status code of a result.
pub(crate) fn code(result: &Result<Bytes, Status>) -> Code {
    result.as_ref().err().map_or(Code::Ok, Status::code)
}
