//! The ways in which an input reaches a receiver.

use std::{fs, io::Write, path::Path, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use http::{Method, Request};
use rdkafka::{
    message::{Header, OwnedHeaders},
    producer::{FutureProducer, FutureRecord},
};
use test_support::{Gateway, http_request};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::sleep,
};

use crate::{
    harness::POLL_INTERVAL,
    inputs::{long, sized},
};

/// How an input reaches the receiver.
#[derive(Clone, Copy)]
pub(crate) enum Transport<'a> {
    /// A path and a content type.
    Http(&'static str, &'static str),
    /// Like `Http`, for a body that is compressed with gzip.
    Gzip(&'static str, &'static str),
    /// A gRPC method, for a message that is compressed with gzip.
    Grpc(&'static str),
    /// A record in the topic `test`, with the long value in its header `long`.
    Kafka(&'a FutureProducer),
    /// Lines that are appended to a file.
    File(&'a Path),
    Tcp,
    /// This many concurrent connections for each tenant.
    ManyTcp(usize),
    /// A burst of identical packets.
    Udp,
}

impl Transport<'_> {
    pub(crate) fn is_slow(self) -> bool {
        matches!(self, Self::File(_) | Self::Kafka(_) | Self::ManyTcp(_))
    }

    pub(crate) async fn send(
        self,
        gateway: &Gateway,
        address: &str,
        tenant: &str,
        body: Bytes,
    ) -> Result<(), String> {
        match self {
            Self::Http(path, kind) | Self::Gzip(path, kind) => {
                let mut headers = vec![("content-type", kind), ("x-scope-orgid", tenant)];
                if matches!(self, Self::Gzip(..)) {
                    headers.push(("content-encoding", "gzip"));
                }
                match http_request(address, Method::POST, path, &headers, body).await {
                    Ok((200..300, _)) => Ok(()),
                    Ok((status, text)) => Err(format!("{status} {text:.100}")),
                    // The gateway may close the connection before it has read a refused body.
                    Err(error) => Err(error.to_string()),
                }
            }
            Self::Grpc(method) => send_grpc(address, method, tenant, &body)
                .await
                .map_err(|error| error.to_string()),
            Self::Kafka(producer) => {
                let before = items_read(gateway).await;
                let value = long();
                let headers = OwnedHeaders::new().insert(Header {
                    key: "long",
                    value: Some(&value),
                });
                let record = FutureRecord::<(), [u8]>::to("test")
                    .payload(&body[..])
                    .headers(headers);
                producer.send(record, Duration::ZERO).await.unwrap();
                until_read(gateway, before + 1).await;
                Ok(())
            }
            Self::File(path) => {
                let before = items_read(gateway).await;
                let mut file = fs::File::options().append(true).open(path).unwrap();
                file.write_all(&body).unwrap();
                let lines = body.iter().filter(|byte| **byte == b'\n').count();
                until_read(gateway, before + lines).await;
                Ok(())
            }
            Self::Tcp => send_tcp(address, &body).await,
            Self::ManyTcp(connections) => {
                let sends = (0..connections).map(|_| send_tcp(address, &body));
                join_all(sends).await.into_iter().collect()
            }
            Self::Udp => {
                let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
                for _ in 0..4 {
                    socket.send_to(&body, address).await.unwrap();
                }
                until_packets_are_read(address).await;
                Ok(())
            }
        }
    }
}

pub(crate) async fn until_packets_are_read(address: &str) {
    let port = address.rsplit_once(':').unwrap().1.parse().unwrap();
    while has_unread_packets(port) {
        sleep(Duration::from_millis(2)).await;
    }
}

fn has_unread_packets(port: u16) -> bool {
    let sockets = std::fs::read_to_string("/proc/net/udp").unwrap();
    sockets.lines().any(|line| {
        let columns: Vec<_> = line.split_whitespace().collect();
        columns[1].ends_with(&format!(":{port:04X}")) && !columns[4].ends_with(":00000000")
    })
}

async fn send_tcp(address: &str, body: &[u8]) -> Result<(), String> {
    let mut connection = TcpStream::connect(address).await.unwrap();
    let exchange = async {
        connection.write_all(body).await?;
        connection.shutdown().await?;
        connection.read_to_end(&mut Vec::new()).await
    };
    exchange.await.map(drop).map_err(|error| error.to_string())
}

async fn send_grpc(
    address: &str,
    method: &str,
    tenant: &str,
    body: &[u8],
) -> Result<(), Box<dyn std::error::Error>> {
    let (client, connection) = h2::client::handshake(TcpStream::connect(address).await?).await?;
    tokio::spawn(connection);
    let request = Request::post(format!("http://{address}/{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("grpc-encoding", "gzip")
        .header("x-scope-orgid", tenant)
        .body(())?;
    let mut client = client.ready().await?;
    let (response, mut stream) = client.send_request(request, false)?;
    stream.send_data([&sized(&[1], body.len())[..], body].concat().into(), true)?;
    let (head, mut reply) = response.await?.into_parts();
    while reply.data().await.transpose()?.is_some() {}
    let trailers = reply.trailers().await?.unwrap_or(head.headers);
    if trailers["grpc-status"] == "0" {
        Ok(())
    } else {
        Err(format!("{:?}", trailers.get("grpc-message")).into())
    }
}

/// The items that the receiver has accepted or refused.
async fn items_read(gateway: &Gateway) -> usize {
    let (_, page) = gateway.get("/metrics").await.unwrap();
    page.lines()
        .filter(|line| line.starts_with("corten_ledger_items_total{") && line.contains(".test\""))
        .map(|line| line.rsplit_once(' ').unwrap().1.parse::<usize>().unwrap())
        .sum()
}

async fn until_read(gateway: &Gateway, items: usize) {
    while items_read(gateway).await < items {
        sleep(POLL_INTERVAL).await;
    }
}
