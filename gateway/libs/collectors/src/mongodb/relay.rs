//! Routes the driver's connections through a [`Dialer`].
//!
//! The driver accepts neither a stream nor a TLS configuration. Its own TLS ignores the system's
//! CAs, and rejects X.509 version 1 certificates and self-signed ones marked `CA:TRUE`. It therefore
//! connects to an abstract Unix socket that only serves this process.

use std::{io, path::PathBuf, process};

use mongodb::{
    bson::{Document, RawDocument},
    options::ServerAddress,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, split},
    net::{UnixListener, UnixStream},
    sync::mpsc,
    task::JoinSet,
};
use tokio_util::task::AbortOnDropHandle;

use super::error::MongoError;
use crate::dial::{Dialer, LIMIT};

/// The wire version of MongoDB 3.6, which introduced `OP_MSG`.
const SERVER_WIRE_VERSION_MIN: i32 = 6;

/// The wire version of MongoDB 4.4, the oldest that the driver accepts.
const DRIVER_WIRE_VERSION_MIN: i32 = 9;

/// The offset of the document in an `OP_MSG`, after the header, the flags and the section kind.
const BODY_OFFSET: usize = 21;

/// MongoDB's `maxMessageSizeBytes`.
const MESSAGE_BYTES_MAX: usize = 48_000_000;

/// Forwards connections to one server. Dropping it closes them.
#[derive(Debug)]
pub(super) struct DriverRelay {
    path: PathBuf,
    _task: AbortOnDropHandle<()>,
}

impl DriverRelay {
    /// Starts the relay. Connection errors are sent to `failures`, unless it is full.
    pub(super) fn start(
        dialer: Dialer,
        server: String,
        failures: mpsc::Sender<MongoError>,
    ) -> io::Result<Self> {
        let path = PathBuf::from(format!("\0corten-mongodb-{:x}", rand::random::<u128>()));
        let listener = UnixListener::bind(&path)?;
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut driver, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                if !is_own_process(&driver) {
                    continue;
                }
                let (dialer, server, failures) = (dialer.clone(), server.clone(), failures.clone());
                connections.spawn(async move {
                    if let Err(error) = forward(&mut driver, &dialer, &server).await {
                        let _ = failures.try_send(error);
                    }
                });
            }
        });
        Ok(Self {
            path,
            _task: AbortOnDropHandle::new(task),
        })
    }

    /// The address for the driver.
    pub(super) fn address(&self) -> ServerAddress {
        ServerAddress::Unix {
            path: self.path.clone(),
        }
    }
}

/// Abstract sockets have no permissions, and other processes must not use the client certificate.
fn is_own_process(stream: &UnixStream) -> bool {
    let pid = stream.peer_cred().ok().and_then(|peer| peer.pid());
    pid.is_some_and(|pid| u32::try_from(pid) == Ok(process::id()))
}

async fn forward(driver: &mut UnixStream, dialer: &Dialer, server: &str) -> Result<(), MongoError> {
    let stream = dialer.dial(server, LIMIT).await?;
    let (from_server, mut to_server) = split(stream);
    let (mut from_driver, to_driver) = UnixStream::split(driver);
    tokio::select! {
        result = copy(&mut from_driver, &mut to_server) => { result?; }
        result = forward_responses(from_server, to_driver) => result?,
    }
    Ok(())
}

/// Forwards messages until the server closes the connection.
async fn forward_responses(
    mut server: impl AsyncRead + Unpin,
    mut driver: impl AsyncWrite + Unpin,
) -> Result<(), MongoError> {
    loop {
        let prefix = match server.read_u32_le().await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            prefix => prefix?,
        };
        let length = usize::try_from(prefix).unwrap_or(usize::MAX);
        if !(BODY_OFFSET..=MESSAGE_BYTES_MAX).contains(&length) {
            return Err(MongoError::MessageLength(prefix));
        }
        let mut message = vec![0_u8; length];
        message[..4].copy_from_slice(&prefix.to_le_bytes());
        server.read_exact(&mut message[4..]).await?;
        if let Some(body) = raise_wire_version(&message[BODY_OFFSET..]) {
            message[BODY_OFFSET..].copy_from_slice(&body);
        }
        driver.write_all(&message).await?;
    }
}

/// Rewrites a `hello` response of MongoDB 3.6 to 4.2, keeping its length. The driver rejects these
/// versions, although the exporter only runs plain commands, which they support.
fn raise_wire_version(body: &[u8]) -> Option<Vec<u8>> {
    let raw = RawDocument::from_bytes(body).ok()?;
    let version = raw.get_i32("maxWireVersion").ok()?;
    if !(SERVER_WIRE_VERSION_MIN..DRIVER_WIRE_VERSION_MIN).contains(&version) {
        return None;
    }
    let mut hello = Document::from_reader(body).ok()?;
    hello.insert("maxWireVersion", DRIVER_WIRE_VERSION_MIN);
    hello.to_vec().ok().filter(|new| new.len() == body.len())
}
