//! Clients get their turn when memory is short.

use std::path::Path;

use futures::future::join_all;
use test_support::{Gateway, TIMEOUT, free_address};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::{
    harness::start_with_flags,
    inputs::{PROTOBUF, field, gzip, otlp},
    pipelines::{OTLP, otlp_receiver},
    transport::Transport,
};

async fn start_receiver(directory: &Path, flags: &[&str]) -> (Gateway, String) {
    let address = free_address();
    let pipeline = otlp_receiver("logs", OTLP).replace("PORT", &address.port().to_string());
    let gateway = start_with_flags(directory, &pipeline, &[], flags).await;
    (gateway, address.to_string())
}

#[tokio::test]
async fn only_the_memory_limit_makes_a_request_too_large() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--memory.limit=256MiB", "--memory.budget=4MiB"];
    let (gateway, address) = start_receiver(directory.path(), &flags).await;
    let send = async |megabytes: usize| {
        let record = field(2, field(5, field(1, "x".repeat(1_000_000))));
        let body = gzip(&otlp("shop", record.repeat(megabytes)));
        let transport = Transport::Gzip("/v1/logs", PROTOBUF);
        transport.send(&gateway, &address, "a", body.into()).await
    };
    assert_eq!(send(24).await, Ok(()));
    let refusal = send(51).await.unwrap_err();
    assert!(refusal.starts_with("413"), "{refusal}");
}

#[tokio::test]
async fn more_clients_than_fit_in_memory_all_get_a_response() {
    let directory = tempfile::tempdir().unwrap();
    // Without spare memory, the listener serves 128 connections at a time.
    let flags = ["--memory.limit=1MiB", "--memory.budget=8MiB"];
    let (_gateway, address) = start_receiver(directory.path(), &flags).await;
    let request = format!(
        "POST /v1/logs HTTP/1.1\r\nhost: a\r\ncontent-type: {PROTOBUF}\r\ncontent-length: 0\r\n\r\n"
    );
    let clients = (0..300).map(|_| async {
        let mut connection = TcpStream::connect(&address).await.unwrap();
        connection.write_all(request.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        connection.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        // It stays open, so the gateway has to close it for the next client.
        connection
    });
    timeout(TIMEOUT, join_all(clients)).await.unwrap();
}
