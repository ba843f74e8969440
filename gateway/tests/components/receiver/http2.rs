//! HTTP/2 behaviour of the gRPC server: streams, flow control, frames and pings.

use std::time::Duration;

use bytes::Bytes;
use corten::net::{
    grpc::{self, GrpcMessage},
    server::HEADER_TIMEOUT,
};
use futures::future::join_all;
use h2::{
    SendStream,
    client::{ResponseFuture, SendRequest},
};
use http::Request;
use protos::Signal;
use test_support::eventually;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

use crate::receiver::{
    bodies::request,
    clients::method,
    gateway::{Gateway, GatewaySetup},
};

const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

const PINGS: &str = "keepalive { server_parameters {\ntime = \"50ms\"\ntimeout = \"1s\"\n} }";

async fn connect(gateway: &Gateway) -> SendRequest<Bytes> {
    let stream = TcpStream::connect(gateway.grpc).await.unwrap();
    let (client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    client
}

async fn begin(client: &SendRequest<Bytes>, bytes: Bytes) -> (ResponseFuture, SendStream<Bytes>) {
    let head = Request::post(format!("http://localhost{}", method(Signal::Logs)));
    let head = head.header("content-type", "application/grpc").body(());
    let mut client = client.clone().ready().await.unwrap();
    let (response, mut stream) = client.send_request(head.unwrap(), false).unwrap();
    let compressed = false;
    let message = grpc::frame(&GrpcMessage { compressed, bytes });
    stream.send_data(message, true).unwrap();
    (response, stream)
}

async fn export(client: &SendRequest<Bytes>, message: Bytes) {
    let response = begin(client, message).await.0;
    let mut body = timeout(WAIT_TIMEOUT, response)
        .await
        .unwrap()
        .unwrap()
        .into_body();
    assert_eq!(body.data().await.unwrap().unwrap(), grpc::EMPTY);
    assert_eq!(body.trailers().await.unwrap().unwrap()["grpc-status"], "0");
}

/// Opens a connection that sends the HTTP/2 preface and then nothing.
async fn mute(gateway: &Gateway) -> TcpStream {
    let mut stream = TcpStream::connect(gateway.grpc).await.unwrap();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    stream.write_all(preface).await.unwrap();
    stream
}

#[tokio::test]
async fn messages_of_all_sizes_survive_flow_control() {
    let gateway = Gateway::start("http2_sizes", GatewaySetup::default()).await;
    let client = connect(&gateway).await;
    // Concatenated requests are a valid request.
    let one = request(Signal::Logs, 10);
    let sizes = [1, 60, 70, 400, 1000, 1100, 2500];
    let messages = sizes.map(|size| Bytes::from(one.repeat(size * 1024 / one.len() + 1)));
    for _ in 0..5 {
        join_all(
            messages
                .iter()
                .map(|message| export(&client, message.clone())),
        )
        .await;
        let arrived = gateway.arrived();
        let arrived = arrived
            .iter()
            .map(|batch| batch.payload.otlp().unwrap().bytes());
        let mut arrived: Vec<_> = arrived.map(Result::unwrap).collect();
        arrived.sort_by_key(Bytes::len);
        assert!(arrived == messages);
    }
}

#[tokio::test]
async fn cancelled_call_releases_its_memory() {
    let setup = GatewaySetup {
        outcome: "never",
        ..GatewaySetup::default()
    };
    let gateway = Gateway::start("http2_reset", setup).await;
    let client = connect(&gateway).await;
    // The first call runs in its own task, and the second does not.
    for _ in 0..2 {
        let (_response, mut stream) = begin(&client, request(Signal::Logs, 10).into()).await;
        eventually(async || gateway.memory.used() > 0).await;
        stream.send_reset(h2::Reason::CANCEL);
        eventually(async || gateway.memory.used() == 0).await;
    }
}

#[tokio::test]
async fn idle_clients_stay_connected_only_if_they_answer_pings() {
    let setup = GatewaySetup {
        grpc: PINGS,
        ..GatewaySetup::default()
    };
    let gateway = Gateway::start("http2_pings", setup).await;
    let client = connect(&gateway).await;
    for _ in 0..2 {
        let mut stream = mute(&gateway).await;
        let mut received = Vec::new();
        let closed = timeout(WAIT_TIMEOUT, stream.read_to_end(&mut received)).await;
        closed.unwrap().unwrap();
        let is_ping = |header: &&[u8]| *header == b"\0\0\x08\x06\0\0\0\0\0";
        assert_eq!(received.windows(9).filter(is_ping).count(), 1);
        let go_away = b"\0\0\x08\x07\0\0\0\0\0\0\0\0\0\0\0\0\0";
        assert!(received.ends_with(go_away), "{received:?}");
    }
    export(&client, request(Signal::Logs, 1).into()).await;
}

#[tokio::test]
async fn slow_frame_does_not_cause_a_ping_timeout() {
    let setup = GatewaySetup {
        grpc: PINGS,
        ..GatewaySetup::default()
    };
    let gateway = Gateway::start("http2_slow_frame", setup).await;
    let mut stream = mute(&gateway).await;
    stream.set_nodelay(true).unwrap();
    // A frame of an unknown type.
    stream.write_all(b"\0\0\x0c\x42\0\0\0\0\0").await.unwrap();
    for _ in 0..12 {
        sleep(Duration::from_millis(200)).await;
        stream.write_all(&[0]).await.unwrap();
    }
    stream
        .write_all(b"\0\0\x08\x06\0\0\0\0\0is alive")
        .await
        .unwrap();
    let mut received = Vec::new();
    while !received.windows(8).any(|bytes| bytes == b"is alive") {
        let read = timeout(WAIT_TIMEOUT, stream.read_buf(&mut received)).await;
        assert_ne!(read.unwrap().unwrap(), 0);
    }
}

#[tokio::test]
async fn idle_timeout_applies_to_new_connections() {
    let setup = GatewaySetup {
        grpc: "keepalive { server_parameters { max_connection_idle = \"100ms\" } }",
        ..GatewaySetup::default()
    };
    let gateway = Gateway::start("http2_idle", setup).await;
    let stream = TcpStream::connect(gateway.grpc).await.unwrap();
    // Let the server see the connection while it is silent.
    sleep(Duration::from_millis(50)).await;
    let (_client, connection) = h2::client::handshake(stream).await.unwrap();
    let ended = timeout(HEADER_TIMEOUT * 3 / 4, connection).await;
    assert!(ended.is_ok());
}
