//! Routes the driver's connections through a [`Dialer`].
//!
//! The driver accepts neither a stream nor a TLS configuration. Its own TLS ignores the system's
//! CAs, and rejects X.509 version 1 certificates and self-signed ones marked `CA:TRUE`. It therefore
//! connects to an abstract Unix socket that only serves this process.

use std::{io, ops::Range, path::PathBuf, process};

use mongodb::{
    bson::{Binary, Bson, Document, RawDocument, spec::BinarySubtype},
    options::ServerAddress,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split},
    net::{UnixListener, UnixStream},
    sync::{Mutex, mpsc},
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
                let is_done =
                    parse_body(&last).is_some_and(|body| matches!(body.get_bool("done"), Ok(true)));
                overwrite_value(&mut response, "done", &[u8::from(is_done)]);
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

async fn read_message(
    stream: &mut (impl AsyncRead + Unpin),
) -> Result<Option<Vec<u8>>, MongoError> {
    let prefix = match stream.read_u32_le().await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        prefix => prefix?,
    };
    let length = usize::try_from(prefix).unwrap_or(usize::MAX);
    if !(BODY_OFFSET..=MESSAGE_BYTES_MAX).contains(&length) {
        return Err(MongoError::MessageLength(prefix));
    }
    let mut message = vec![0_u8; length];
    message[..4].copy_from_slice(&prefix.to_le_bytes());
    stream.read_exact(&mut message[4..]).await?;
    Ok(Some(message))
}

fn parse_body(message: &[u8]) -> Option<&RawDocument> {
    RawDocument::from_bytes(message.get(BODY_OFFSET..)?).ok()
}

/// Whether this is the last SCRAM message of a server before 4.4. Those complete the login only
/// after another, empty `saslContinue`, which the driver does not send.
fn needs_empty_exchange(response: &[u8]) -> bool {
    parse_body(response).is_some_and(|body| {
        matches!(body.get_bool("done"), Ok(false))
            && body
                .get_binary("payload")
                .is_ok_and(|payload| payload.bytes.starts_with(b"v="))
    })
}

/// Returns a copy of one of the driver's requests in which one field has another value.
fn with_field(message: &[u8], name: &str, value: Bson) -> io::Result<Vec<u8>> {
    let parts = message.split_at_checked(BODY_OFFSET);
    let (header, body) = parts.ok_or(io::ErrorKind::InvalidData)?;
    let mut document = Document::from_reader(body).map_err(io::Error::other)?;
    document.insert(name, value);
    let body = document.to_vec().map_err(io::Error::other)?;
    let length = u32::try_from(BODY_OFFSET + body.len()).map_err(io::Error::other)?;
    Ok([&length.to_le_bytes()[..], &header[4..], &body].concat())
}

/// Rewrites a `hello` response of MongoDB 3.6 to 4.2, keeping its length. The driver rejects these
/// versions, although the exporter only runs plain commands, which they support.
fn raise_wire_version(response: &mut [u8]) {
    const FIELD: &str = "maxWireVersion";

    let version = parse_body(response).and_then(|body| body.get_i32(FIELD).ok());
    if let Some(SERVER_WIRE_VERSION_MIN..DRIVER_WIRE_VERSION_MIN) = version {
        overwrite_value(response, FIELD, &DRIVER_WIRE_VERSION_MIN.to_le_bytes());
    }
}

/// Overwrites a top-level value with one of the same size. Decoding the whole response would recurse
/// once per nesting level, and the server controls the depth.
fn overwrite_value(response: &mut [u8], name: &str, value: &[u8]) {
    if let Some(range) = locate_value(response, name)
        && range.len() == value.len()
    {
        response[range].copy_from_slice(value);
    }
}

fn locate_value(message: &[u8], name: &str) -> Option<Range<usize>> {
    let mut end = BODY_OFFSET + size_of::<i32>();
    for element in parse_body(message)?.iter_elements() {
        let element = element.ok()?;
        let key = element.key().as_str();
        // A type byte precedes the key, and a null byte follows it.
        let start = end + key.len() + 2;
        end = start + element.size();
        if key == name {
            return Some(start..end);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use mongodb::bson::doc;

    use super::*;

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

    #[test]
    fn only_old_wire_versions_are_raised() {
        let encode_hello = |version: i32| {
            let hello =
                doc! {"ok": 1.0, "me": "db", "tags": {"a": [true]}, "maxWireVersion": version};
            [vec![0; BODY_OFFSET], hello.to_vec().unwrap()].concat()
        };

        for (version, expected) in [(5, 5), (6, 9), (8, 9), (9, 9), (21, 21)] {
            let mut hello = encode_hello(version);
            raise_wire_version(&mut hello);
            assert_eq!(hello, encode_hello(expected));
        }
    }

    #[test]
    fn deeply_nested_hello_does_not_overflow_the_stack() {
        const DEPTH: usize = 100_000;

        let mut elements = Vec::new();
        for level in (0..DEPTH as u32).rev() {
            elements.extend(b"\x03a\0");
            elements.extend((5 + 8 * level).to_le_bytes());
        }
        elements.extend(vec![0; DEPTH]);
        elements.extend(b"\x10maxWireVersion\0\x06\0\0\0");
        let length = (elements.len() as u32 + 5).to_le_bytes();
        let mut hello = [&[0; BODY_OFFSET][..], &length, &elements, &[0]].concat();

        raise_wire_version(&mut hello);
        assert!(hello.ends_with(&[9, 0, 0, 0, 0]));
    }
}
