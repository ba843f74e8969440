//! Routes the driver's connections through a [`Dialer`].
//!
//! The driver accepts neither a stream nor a TLS configuration. Its own TLS ignores the system's
//! CAs, and rejects X.509 version 1 certificates and self-signed ones marked `CA:TRUE`. It therefore
//! connects to an abstract Unix socket that only serves this process.

use std::{io, path::PathBuf, process};

use mongodb::{
    bson::{Binary, spec::BinarySubtype},
    options::ServerAddress,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, split},
    net::{UnixListener, UnixStream},
    sync::{Mutex, mpsc},
    task::JoinSet,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    error::MongoError,
    wire::{copy_login_result, needs_empty_exchange, raise_wire_version, read_message, with_field},
};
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
                let dialer = dialer.clone();
                let server = server.clone();
                let failures = failures.clone();
                connections.spawn(async move {
                    if let Err(error) = dial_and_relay(&mut driver, &dialer, &server).await {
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

async fn dial_and_relay(
    driver: &mut UnixStream,
    dialer: &Dialer,
    server: &str,
) -> Result<(), MongoError> {
    let stream = dialer.dial(server, LIMIT).await?;
    relay_messages(driver, stream).await
}

/// Forwards messages until either side closes the connection.
async fn relay_messages(
    driver: impl AsyncRead + AsyncWrite,
    server: impl AsyncRead + AsyncWrite,
) -> Result<(), MongoError> {
    let (mut from_driver, mut to_driver) = split(driver);
    let (mut from_server, to_server) = split(server);
    let outgoing = Mutex::new((to_server, Vec::new()));

    let requests = async {
        while let Some(request) = read_message(&mut from_driver).await? {
            let (server, last_request) = &mut *outgoing.lock().await;
            server.write_all(&request).await?;
            server.flush().await?;
            *last_request = request;
        }
        Ok::<_, MongoError>(())
    };

    let responses = async {
        while let Some(mut response) = read_message(&mut from_server).await? {
            raise_wire_version(&mut response);
            if needs_empty_exchange(&response) {
                let (server, last_request) = &mut *outgoing.lock().await;
                let empty = Binary {
                    subtype: BinarySubtype::Generic,
                    bytes: Vec::new(),
                };
                server
                    .write_all(&with_field(last_request, "payload", empty.into())?)
                    .await?;
                server.flush().await?;
                let last = read_message(&mut from_server).await?.unwrap_or_default();
                copy_login_result(&last, &mut response);
            }
            to_driver.write_all(&response).await?;
        }
        Ok::<_, MongoError>(())
    };

    tokio::select! {
        result = requests => result,
        result = responses => result,
    }
}

#[cfg(test)]
mod tests {
    use mongodb::bson::doc;

    use super::*;
    use crate::mongodb::wire::BODY_OFFSET;

    fn build_sasl_message(payload: &[u8], done: bool) -> Vec<u8> {
        let payload = Binary {
            subtype: BinarySubtype::Generic,
            bytes: payload.to_vec(),
        };
        let message = [
            vec![0; BODY_OFFSET],
            doc! {"payload": payload}.to_vec().unwrap(),
        ]
        .concat();
        with_field(&message, "done", done.into()).unwrap()
    }

    #[tokio::test]
    async fn completes_the_scram_login_of_an_old_server() {
        let [(mut driver, near), (mut server, far)] = [1024; 2].map(tokio::io::duplex);
        tokio::spawn(relay_messages(near, far));
        driver
            .write_all(&build_sasl_message(b"p=proof", false))
            .await
            .unwrap();
        for (request, response) in [
            (
                build_sasl_message(b"p=proof", false),
                build_sasl_message(b"v=signature", false),
            ),
            (
                build_sasl_message(b"", false),
                build_sasl_message(b"", true),
            ),
        ] {
            assert_eq!(read_message(&mut server).await.unwrap(), Some(request));
            server.write_all(&response).await.unwrap();
        }
        assert_eq!(
            read_message(&mut driver).await.unwrap(),
            Some(build_sasl_message(b"v=signature", true))
        );
    }
}
