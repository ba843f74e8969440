//! A read-only ZooKeeper session that sets a watch on everything it reads.
//!
//! Unlike the client crates, it limits the response size and has no background task, so a wrong
//! port cannot exhaust memory and dropping the session closes its connection.

use std::{io, time::Duration};

use bytes::{BufMut, Bytes, TryGetError};
use decoders::zookeeper::{read_buffer, read_error_code, read_strings};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::{error::Elapsed, timeout},
};

use super::NODES_MAX;

const DEFAULT_PORT: u16 = 2181;

/// Fits a list with the maximum number of nodes. ZooKeeper limits a node's data to 1 MiB.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

const OP_EXISTS: i32 = 3;
const OP_GET_DATA: i32 = 4;
const OP_GET_CHILDREN: i32 = 8;
const OP_PING: i32 = 11;

/// Responses arrive in request order, so all reads share one transaction ID.
const XID_READ: i32 = 1;
const XID_PING: i32 = -2;

const ERROR_NO_NODE: i32 = -101;
const ERROR_NO_AUTH: i32 = -102;

/// A failure that ends the session.
#[derive(Debug, thiserror::Error)]
pub(super) enum ZooKeeperError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("request timed out")]
    Timeout(#[from] Elapsed),
    #[error("truncated response")]
    Truncated(#[from] TryGetError),
    #[error("invalid response length {0}; check that this is ZooKeeper's plaintext client port")]
    Length(usize),
    #[error("the ACL of {0} does not allow anonymous reads")]
    Denied(String),
    #[error("error code {code} for {path}")]
    Rejected { path: String, code: i32 },
    #[error("more than {NODES_MAX} nodes; use more specific paths")]
    TooManyNodes,
}

#[derive(Debug)]
pub(super) struct ZooKeeperSession {
    stream: BufReader<TcpStream>,
    limit: Duration,
    has_changed: bool,
}

impl ZooKeeperSession {
    pub(super) async fn connect(server: &str, limit: Duration) -> Result<Self, ZooKeeperError> {
        let address = if server.contains(':') && !server.ends_with(']') {
            server.to_owned()
        } else {
            format!("{server}:{DEFAULT_PORT}")
        };
        let stream = timeout(limit, TcpStream::connect(address)).await??;
        stream.set_nodelay(true)?;
        let mut session = Self {
            stream: BufReader::new(stream),
            limit,
            has_changed: true,
        };
        let mut request: Vec<u8> = Vec::new();
        request.put_i32(0); // Protocol version.
        request.put_i64(0); // Last transaction seen.
        request.put_i32(limit.as_millis().try_into().unwrap_or(i32::MAX));
        request.put_i64(0); // Session ID.
        put_buffer(&mut request, &[0; 16]); // Session password.
        request.put_u8(0); // Rejects servers without a quorum, whose data can be stale.
        session.send(&[request]).await?;
        timeout(limit, session.read_frame()).await??;
        Ok(session)
    }

    /// Pings the server. Returns whether the session is new or a watch fired since the last call.
    pub(super) async fn take_changed(&mut self) -> Result<bool, ZooKeeperError> {
        self.send(&[request_header(XID_PING, OP_PING)]).await?;
        self.receive("a ping").await?;
        Ok(std::mem::take(&mut self.has_changed))
    }

    /// Watches a path that may not exist yet. Reading such a path sets no watch.
    pub(super) async fn watch_creation(&mut self, path: &str) -> Result<(), ZooKeeperError> {
        self.send(&[read_request(OP_EXISTS, path)]).await?;
        self.receive(path).await.map(drop)
    }

    /// Requests nodes. The caller must then call `receive_node` for each, in the same order.
    pub(super) async fn request_nodes(&mut self, paths: &[String]) -> Result<(), ZooKeeperError> {
        let mut requests = Vec::new();
        for path in paths {
            requests.push(read_request(OP_GET_DATA, path));
            requests.push(read_request(OP_GET_CHILDREN, path));
        }
        self.send(&requests).await
    }

    /// Returns a node's data and the names of its children. Both are empty if it does not exist.
    pub(super) async fn receive_node(
        &mut self,
        path: &str,
    ) -> Result<(Bytes, Vec<String>), ZooKeeperError> {
        let data = match self.receive(path).await? {
            Some(mut body) => read_buffer(&mut body)?,
            None => Bytes::new(),
        };
        let children = match self.receive(path).await? {
            Some(mut body) => read_strings(&mut body)?,
            None => Vec::new(),
        };
        Ok((data, children))
    }

    async fn send(&mut self, requests: &[Vec<u8>]) -> Result<(), ZooKeeperError> {
        let mut frames = Vec::new();
        for request in requests {
            put_buffer(&mut frames, request);
        }
        Ok(timeout(self.limit, self.stream.write_all(&frames)).await??)
    }

    /// Returns the body of the next response, or `None` if its node does not exist.
    async fn receive(&mut self, path: &str) -> Result<Option<Bytes>, ZooKeeperError> {
        loop {
            let mut frame = timeout(self.limit, self.read_frame()).await??;
            let Some(code) = read_error_code(&mut frame)? else {
                self.has_changed = true;
                continue;
            };
            return match code {
                0 => Ok(Some(frame)),
                ERROR_NO_NODE => Ok(None),
                ERROR_NO_AUTH => Err(ZooKeeperError::Denied(path.to_owned())),
                code => Err(ZooKeeperError::Rejected {
                    path: path.to_owned(),
                    code,
                }),
            };
        }
    }

    async fn read_frame(&mut self) -> Result<Bytes, ZooKeeperError> {
        let length = self.stream.read_u32().await? as usize;
        if length > RESPONSE_BYTES_MAX {
            return Err(ZooKeeperError::Length(length));
        }
        let mut frame = vec![0_u8; length];
        self.stream.read_exact(&mut frame).await?;
        Ok(frame.into())
    }
}

fn request_header(xid: i32, operation: i32) -> Vec<u8> {
    [xid.to_be_bytes(), operation.to_be_bytes()].concat()
}

fn read_request(operation: i32, path: &str) -> Vec<u8> {
    let mut request = request_header(XID_READ, operation);
    put_buffer(&mut request, path.as_bytes());
    request.put_u8(1); // Sets a watch.
    request
}

fn put_buffer(output: &mut Vec<u8>, content: &[u8]) {
    output.put_u32(content.len() as u32);
    output.put_slice(content);
}
