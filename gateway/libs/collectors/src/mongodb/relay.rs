//! Routes the driver's connections through a [`Dialer`].
//!
//! The driver accepts neither a stream nor a TLS configuration. Its own TLS ignores the system's
//! CAs, and rejects X.509 version 1 certificates and self-signed ones marked `CA:TRUE`. It therefore
//! connects to an abstract Unix socket that only serves this process.

use std::{io, path::PathBuf, process};

use mongodb::options::ServerAddress;
use tokio::{
    io::copy_bidirectional,
    net::{UnixListener, UnixStream},
    sync::mpsc,
    task::JoinSet,
};
use tokio_util::task::AbortOnDropHandle;

use super::error::MongoError;
use crate::dial::{Dialer, LIMIT};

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
    let mut stream = dialer.dial(server, LIMIT).await?;
    copy_bidirectional(driver, &mut stream).await?;
    Ok(())
}
