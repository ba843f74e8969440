//! Misbehaving connections, connection limits, and reloads under load.

use std::{io::ErrorKind, net::SocketAddr, time::Duration};

use protos::Signal;
use test_support::eventually;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

use crate::receiver::{
    bodies::request,
    clients::{call, code, method, post},
    gateway::{Gateway, GatewaySetup},
};

const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads until the server closes the connection.
async fn rest(stream: &mut TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    match timeout(WAIT_TIMEOUT, stream.read_to_end(&mut bytes))
        .await
        .expect("closed by the server")
    {
        Ok(_) => {}
        Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset),
    }
    bytes
}

async fn sends(gateway: &Gateway) -> bool {
    post(gateway.http, "/v1/logs", &[], request(Signal::Logs, 1))
        .await
        .status
        == 200
}

#[tokio::test]
async fn silent_and_slow_clients_are_closed_and_others_served() {
    let http = "read_header_timeout = \"1s\"\nread_timeout = \"1s\"\nidle_timeout = \"1s\"";
    let gateway = Gateway::start(
        "slow",
        GatewaySetup {
            http,
            ..GatewaySetup::default()
        },
    )
    .await;
    let connect = || async { TcpStream::connect(gateway.http).await.unwrap() };

    let mut silent = connect().await;
    let mut headers = connect().await;
    headers
        .write_all(b"POST /v1/logs HTTP/1.1\r\nhost: x\r\nx-")
        .await
        .unwrap();
    let mut body = connect().await;
    let head = "POST /v1/logs HTTP/1.1\r\nhost: x\r\ncontent-type: application/x-protobuf\r\n\
                content-length: 1000\r\n\r\nabc";
    body.write_all(head.as_bytes()).await.unwrap();
    let mut idle = connect().await;
    idle.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
        .await
        .unwrap();
    assert!(sends(&gateway).await);

    assert!(rest(&mut silent).await.is_empty());
    rest(&mut headers).await;
    let response = String::from_utf8(rest(&mut body).await).unwrap();
    assert!(
        response.starts_with("HTTP/1.1 503 ") && response.contains("retry-after: 1"),
        "{response}"
    );
    assert!(rest(&mut idle).await.starts_with(b"HTTP/1.1 404 "));
    assert!(sends(&gateway).await);
    assert_eq!(gateway.memory.used(), 0);
}

#[tokio::test]
async fn disconnect_during_a_request_releases_its_memory() {
    let setup = GatewaySetup {
        outcome: "never",
        ..GatewaySetup::default()
    };
    let gateway = Gateway::start("leaving", setup).await;
    let mut stream = TcpStream::connect(gateway.http).await.unwrap();
    let body = request(Signal::Logs, 10);
    let head = format!(
        "POST /v1/logs HTTP/1.1\r\nhost: x\r\ncontent-type: application/x-protobuf\r\n\
         content-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&body).await.unwrap();
    eventually(async || gateway.memory.used() > 0).await;
    drop(stream);
    eventually(async || gateway.memory.used() == 0).await;
}

#[tokio::test]
async fn connection_closes_after_one_request_without_keep_alive() {
    let http = "keep_alives_enabled = false";
    let gateway = Gateway::start(
        "keep_alive",
        GatewaySetup {
            http,
            ..GatewaySetup::default()
        },
    )
    .await;
    let mut stream = TcpStream::connect(gateway.http).await.unwrap();
    stream
        .write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
        .await
        .unwrap();
    assert!(rest(&mut stream).await.starts_with(b"HTTP/1.1 404 "));
}

#[tokio::test]
async fn old_grpc_connections_get_goaway() {
    let grpc = "keepalive { server_parameters {\nmax_connection_age = \"100ms\"\n\
                max_connection_age_grace = \"1s\"\n} }";
    let gateway = Gateway::start(
        "age",
        GatewaySetup {
            grpc,
            ..GatewaySetup::default()
        },
    )
    .await;

    let result = call(
        gateway.grpc,
        Signal::Logs,
        &[],
        false,
        request(Signal::Logs, 1),
    )
    .await;
    assert_eq!(code(&result), tonic::Code::Ok);

    let mut stream = TcpStream::connect(gateway.grpc).await.unwrap();
    // The preface, empty settings, and the headers of a call that stays open.
    stream
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
        .await
        .unwrap();
    let bytes = {
        let mut bytes = vec![0; 4096];
        let mut have = 0;
        loop {
            let read = timeout(WAIT_TIMEOUT, stream.read(&mut bytes[have..]))
                .await
                .unwrap()
                .unwrap();
            have += read;
            if read == 0 {
                bytes.truncate(have);
                break bytes;
            }
        }
    };
    assert!(frames(&bytes).contains(&GOAWAY), "{:?}", frames(&bytes));
}

const GOAWAY: u8 = 7;

/// The types of the HTTP/2 frames in these bytes.
fn frames(mut bytes: &[u8]) -> Vec<u8> {
    let mut types = Vec::new();
    while let [high, middle, low, kind, rest @ ..] = bytes {
        let length = u32::from_be_bytes([0, *high, *middle, *low]) as usize;
        types.push(*kind);
        bytes = rest.get(5 + length..).unwrap_or_default();
    }
    types
}

#[tokio::test]
async fn clients_that_ping_too_much_are_closed() {
    let grpc = "keepalive { enforcement_policy { min_time = \"1m\" } }";
    let gateway = Gateway::start(
        "pings",
        GatewaySetup {
            grpc,
            ..GatewaySetup::default()
        },
    )
    .await;
    for (pings, closed) in [(3, false), (4, true)] {
        let mut stream = TcpStream::connect(gateway.grpc).await.unwrap();
        stream
            .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
            .await
            .unwrap();
        for _ in 0..pings {
            stream
                .write_all(b"\0\0\x08\x06\0\0\0\0\0pingpong")
                .await
                .unwrap();
        }

        let mut bytes = Vec::new();
        // The server sends GOAWAY first, and keeps reading for another second.
        let limit = Duration::from_millis(if closed { 10_000 } else { 300 });
        let end = timeout(limit, stream.read_to_end(&mut bytes)).await;
        assert_eq!(end.is_ok(), closed, "{pings} pings");
        let reason = b"too_many_pings";
        let has_reason = bytes.windows(reason.len()).any(|part| part == reason);
        assert_eq!(has_reason, closed, "{pings} pings");
    }
}

#[tokio::test]
async fn reload_refuses_no_connections() {
    let gateway = Gateway::start("reload", GatewaySetup::default()).await;
    let http = gateway.http;
    let body = request(Signal::Logs, 1);

    let client = tokio::spawn(async move {
        let mut sent = 0;
        for _ in 0..200 {
            sent += u32::from(post_patiently(http, &body).await);
        }
        sent
    });

    for n in 0..20 {
        let changed = format!("max_request_body_size = \"{}MiB\"", 10 + n);
        gateway
            .load(GatewaySetup {
                http: &changed,
                ..GatewaySetup::default()
            })
            .await
            .unwrap();
        sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(client.await.unwrap(), 200);
    assert_eq!(gateway.arrived().len(), 200);

    // An invalid configuration changes nothing.
    let invalid = GatewaySetup {
        http: "max_request_body_size = \"lots\"",
        ..GatewaySetup::default()
    };
    assert!(gateway.load(invalid).await.is_err());
    assert!(sends(&gateway).await);
}

/// Returns whether a request succeeds. The connection must never be refused, even during a reload.
async fn post_patiently(address: SocketAddr, body: &[u8]) -> bool {
    let mut stream = TcpStream::connect(address).await.expect("never refused");
    let head = format!(
        "POST /v1/logs HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\
         content-type: application/x-protobuf\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    stream
        .write_all(&[head.as_bytes(), body].concat())
        .await
        .unwrap();
    rest(&mut stream).await.starts_with(b"HTTP/1.1 200 ")
}

#[tokio::test]
async fn other_protocols_do_not_disturb_the_server() {
    let gateway = Gateway::start("noise", GatewaySetup::default()).await;
    for address in [gateway.grpc, gateway.http] {
        for noise in [
            &b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03"[..],
            &[0; 300],
            b"GET / HTTP/0.9\n\n",
        ] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(noise).await.unwrap();
            stream.shutdown().await.unwrap();
            rest(&mut stream).await;
        }
    }
    let path = method(Signal::Logs);
    let stream = TcpStream::connect(gateway.http).await.unwrap();
    let response = crate::receiver::clients::exchange(stream, path, &[], "")
        .await
        .unwrap();
    assert_eq!(response.status(), 404, "gRPC on the HTTP port");
    assert!(sends(&gateway).await);
}

/// Sends a request for an unknown path, and returns the response. It is empty if the connection is
/// closed.
async fn probe(stream: &mut TcpStream) -> String {
    let _ = stream.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
    let mut response = Vec::new();
    while !response.ends_with(b"no such path\n")
        && let Ok(byte) = stream.read_u8().await
    {
        response.push(byte);
    }
    String::from_utf8(response).unwrap()
}

#[tokio::test]
async fn idle_connection_is_replaced_at_max_connections() {
    let setup = GatewaySetup {
        http: "max_connections = 1",
        ..GatewaySetup::default()
    };
    let gateway = Gateway::start("max_connections", setup).await;
    let connect = async || loop {
        let mut stream = TcpStream::connect(gateway.http).await.unwrap();
        if !probe(&mut stream).await.is_empty() {
            return stream;
        }
        sleep(Duration::from_millis(50)).await;
    };
    let mut first = connect().await;
    let _second = timeout(10 * WAIT_TIMEOUT, connect())
        .await
        .expect("the idle connection is evicted");
    assert!(rest(&mut first).await.is_empty());
}

#[tokio::test]
async fn old_http1_connection_ends_with_a_response() {
    let setup = GatewaySetup {
        http: "max_connection_age = \"500ms\"",
        ..GatewaySetup::default()
    };
    let gateway = Gateway::start("http_age", setup).await;
    let mut stream = TcpStream::connect(gateway.http).await.unwrap();
    let aged = async {
        loop {
            let response = probe(&mut stream).await;
            assert!(
                response.starts_with("HTTP/1.1 404"),
                "closed without notice"
            );
            if response.contains("connection: close") {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(10 * WAIT_TIMEOUT, aged)
        .await
        .expect("the connection reaches its age");
    assert!(rest(&mut stream).await.is_empty());
}
