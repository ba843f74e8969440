//! A SQL Server connection: pre-login, encryption, login and queries.

use std::{sync::Arc, time::Duration};

use decoders::tds::{
    TdsResponse,
    packets::{self, PacketKind, TdsTlsStream, parse_encryption},
};
use rustls::pki_types::ServerName;
use tokio::{
    net::UdpSocket,
    time::{Instant, timeout_at},
};
use tokio_rustls::TlsConnector;
use transport::tls::{ClientTls, TlsError};

use super::source::{DataSource, EncryptionMode};
use crate::{
    BoxError,
    dial::{DialError, Dialer, LIMIT, Stream},
    sql::{self, ConnectError, PING, QueryError, ResultSet, SqlQuery},
};

/// The port of the SQL Server Browser, which resolves instance names to ports.
const BROWSER: u16 = 1434;

/// Maximum number of login redirects.
const REDIRECTS_MAX: usize = 3;

/// Pre-login encryption values.
const ENCRYPTED: u8 = 1;
const NOT_ENCRYPTED: u8 = 2;

/// A login or an exchange with the server failed.
#[derive(Debug, thiserror::Error)]
enum TdsError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error("connection failed: {0}")]
    Io(#[from] std::io::Error),
    #[error(
        "failed to resolve the port of instance {instance} on {host}: {source}; set the port \
             in the connection string"
    )]
    Browser {
        instance: String,
        host: String,
        source: BoxError,
    },
    #[error("invalid pre-login response")]
    PreLogin,
    #[error("the server requires encryption, but encrypt=disable is set")]
    EncryptionRequired,
    #[error("the server does not support encryption, but encrypt=true is set")]
    EncryptionUnsupported,
    #[error("TLS is not configured")]
    NoTls,
    #[error(transparent)]
    TlsFiles(#[from] Box<TlsError>),
    #[error("invalid TLS server name {0:?}")]
    ServerName(String),
    #[error("TLS handshake failed: {0}")]
    Handshake(#[source] std::io::Error),
    #[error("{0}")]
    Rejected(String),
    #[error("the server did not acknowledge the login")]
    NotAcknowledged,
    #[error("too many login redirects")]
    TooManyRedirects,
    #[error("failed to decode the response")]
    Decode,
}

/// Connection settings.
#[derive(Clone)]
pub(super) struct LoginSettings {
    pub(super) source: DataSource,
    pub(super) dialer: Dialer,
    pub(super) tls: Option<Arc<ClientTls>>,
    /// Maximum connection lifetime, or 0 for unlimited.
    pub(super) lifetime: Duration,
}

impl std::fmt::Debug for LoginSettings {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.source.fmt(formatter)
    }
}

pub(super) struct TdsConnection {
    stream: Stream,
    /// When the connection's lifetime ends.
    end: Option<Instant>,
}

impl sql::SqlConnection for TdsConnection {
    type Source = LoginSettings;

    async fn open(login: &LoginSettings, deadline: Instant) -> Result<Self, ConnectError> {
        let opened = timeout_at(deadline, Self::log_in(login)).await;
        opened
            .map_err(|_| ConnectError::LoginTimeout)?
            .map_err(ConnectError::failed)
    }

    async fn query(
        &mut self,
        query: &SqlQuery,
        deadline: Instant,
    ) -> Result<ResultSet, QueryError> {
        let is_old = self.end.is_some_and(|end| end <= Instant::now());
        if query.sql == PING && is_old {
            return Err(QueryError::Connection(
                "the connection exceeded its maximum lifetime".to_owned(),
            ));
        }
        let response = timeout_at(deadline, self.execute(&query.sql)).await;
        let response = response.map_err(|_| QueryError::Timeout)?;
        let response = response.map_err(|error| QueryError::Connection(error.to_string()))?;
        match response.error {
            Some(reason) => Err(QueryError::Rejected(reason)),
            None => Ok(ResultSet {
                columns: response.columns,
                rows: response.rows,
            }),
        }
    }
}

impl TdsConnection {
    async fn log_in(login: &LoginSettings) -> Result<Self, TdsError> {
        let source = &login.source;
        let mut address = (source.host.clone(), resolve_port(source).await?);
        for _ in 0..REDIRECTS_MAX {
            let (host, port) = &address;
            let stream = login.dialer.dial(&format!("{host}:{port}"), LIMIT).await?;
            let (stream, response) = negotiate_login(login, host, stream).await?;
            match response.redirect {
                // A redirect can name `host\instance`; the port already identifies the instance.
                Some((server, port)) => {
                    let host = server.split('\\').next().unwrap_or_default();
                    address = (host.to_owned(), port);
                }
                None => {
                    let lifetime = Some(login.lifetime).filter(|time| !time.is_zero());
                    let end = lifetime.map(|lifetime| Instant::now() + lifetime);
                    return Ok(Self { stream, end });
                }
            }
        }
        Err(TdsError::TooManyRedirects)
    }

    async fn execute(&mut self, sql: &str) -> Result<TdsResponse, TdsError> {
        // The header of a batch outside a transaction.
        let mut batch = Vec::from([22, 0, 0, 0, 18, 0, 0, 0, 2, 0]);
        batch.extend([0; 8]);
        batch.extend([1, 0, 0, 0]);
        batch.extend(encode_utf16(sql));
        exchange_message(&mut self.stream, PacketKind::Batch, &batch).await
    }
}

/// Encodes `text` as UTF-16LE.
fn encode_utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

async fn exchange_message(
    stream: &mut Stream,
    kind: PacketKind,
    message: &[u8],
) -> Result<TdsResponse, TdsError> {
    packets::send_message(stream, kind, message).await?;
    let response = packets::receive_message(stream).await?;
    TdsResponse::read(&response).ok_or(TdsError::Decode)
}

/// Returns the configured port, or resolves the instance name to one.
async fn resolve_port(source: &DataSource) -> Result<u16, TdsError> {
    match source.port {
        Some(port) => Ok(port),
        None => query_browser((&source.host, BROWSER), &source.instance).await,
    }
}

async fn query_browser(address: (&str, u16), instance: &str) -> Result<u16, TdsError> {
    let (host, _) = address;
    let failed = |source: BoxError| TdsError::Browser {
        instance: instance.to_owned(),
        host: host.to_owned(),
        source,
    };
    let lookup = async {
        let socket = UdpSocket::bind(("0.0.0.0", 0)).await?;
        socket.connect(address).await?;
        let request = [&[4], instance.as_bytes(), &[0]].concat();
        socket.send(&request).await?;
        let mut response = [0; 1 << 10];
        let length = socket.recv(&mut response).await?;
        std::io::Result::Ok(String::from_utf8_lossy(&response[..length]).into_owned())
    };
    let response = timeout_at(Instant::now() + LIMIT, lookup).await;
    let response = response.map_err(|_| failed("timed out".into()))?;
    let response = response.map_err(|error| failed(error.into()))?;
    // Names and values, such as `...;tcp;49172;;`.
    let mut words = response
        .split(';')
        .skip_while(|word| *word != "tcp")
        .skip(1);
    let port = words.next().and_then(|port| port.parse().ok());
    port.ok_or_else(|| failed("the instance has no TCP port".into()))
}

/// Negotiates encryption and logs in.
async fn negotiate_login(
    login: &LoginSettings,
    host: &str,
    stream: Stream,
) -> Result<(Stream, TdsResponse), TdsError> {
    let source = &login.source;
    let mut stream = match source.encryption {
        EncryptionMode::Strict => encrypt_stream(login, host, stream).await?,
        _ => stream,
    };
    let wanted = match source.encryption {
        EncryptionMode::Never | EncryptionMode::Strict => NOT_ENCRYPTED,
        EncryptionMode::Preferred | EncryptionMode::Required => ENCRYPTED,
    };

    // Two options, each with an offset and a length: the version, which is ignored, and encryption.
    let greeting = [
        0, 0, 11, 0, 6, 1, 0, 17, 0, 1, 0xff, 16, 0, 0, 0, 0, 0, wanted,
    ];
    packets::send_message(&mut stream, PacketKind::Greeting, &greeting).await?;
    let response = packets::receive_message(&mut stream).await?;
    let supported = parse_encryption(&response).ok_or(TdsError::PreLogin)?;
    match (source.encryption, supported) {
        (EncryptionMode::Strict, _)
        | (EncryptionMode::Never | EncryptionMode::Preferred, NOT_ENCRYPTED) => {}
        (EncryptionMode::Never, _) => {
            return Err(TdsError::EncryptionRequired);
        }
        (EncryptionMode::Required, NOT_ENCRYPTED) => {
            return Err(TdsError::EncryptionUnsupported);
        }
        _ => {
            let mut wrapped = connect_tls(login, host, TdsTlsStream::new(stream)).await?;
            wrapped.get_mut().0.open();
            stream = Box::new(wrapped);
        }
    }
    let response =
        exchange_message(&mut stream, PacketKind::Login, &encode_login(source, host)).await?;
    match (response.error, response.is_logged_in) {
        (Some(message), _) => Err(TdsError::Rejected(message)),
        (None, false) => Err(TdsError::NotAcknowledged),
        (None, true) => Ok((
            stream,
            TdsResponse {
                error: None,
                ..response
            },
        )),
    }
}

async fn encrypt_stream(
    login: &LoginSettings,
    host: &str,
    stream: Stream,
) -> Result<Stream, TdsError> {
    Ok(Box::new(connect_tls(login, host, stream).await?))
}

async fn connect_tls<S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin>(
    login: &LoginSettings,
    host: &str,
    stream: S,
) -> Result<tokio_rustls::client::TlsStream<S>, TdsError> {
    let tls = login.tls.as_ref().ok_or(TdsError::NoTls)?;
    let config = tls.config().map_err(Box::new)?;
    let name = match &*login.source.server_name {
        "" => host,
        name => name,
    };
    let name =
        ServerName::try_from(name.to_owned()).map_err(|_| TdsError::ServerName(name.to_owned()))?;
    let connected = TlsConnector::from(config).connect(name, stream).await;
    connected.map_err(TdsError::Handshake)
}

/// Builds the LOGIN7 message.
fn encode_login(source: &DataSource, host: &str) -> Vec<u8> {
    /// The size of the fixed part before the strings.
    const HEAD: u16 = 94;
    // The protocol obfuscates the password; this is not encryption.
    let password = encode_utf16(source.password.expose()).into_iter();
    let password = password.map(|byte| byte.rotate_left(4) ^ 0xa5).collect();
    let texts = [
        Vec::new(),
        encode_utf16(&source.user),
        password,
        encode_utf16(&source.application),
        encode_utf16(host),
        Vec::new(),
        encode_utf16("corten"),
        Vec::new(),
        encode_utf16(&source.database),
    ];

    let mut packet = Vec::new();
    // TDS 7.4, 4096-byte packets, and zeroed client identifiers.
    for number in [0, 0x7400_0004, 4096, 0, 0, 0_u32] {
        packet.extend(number.to_le_bytes());
    }
    // Flags: fail if the database is unavailable, ODBC defaults, and read-only intent.
    packet.extend([0xe0, 0x03, if source.is_read_only { 0x20 } else { 0 }, 0]);
    packet.extend([0; 8]);

    let mut offset = HEAD;
    let mut data = Vec::new();
    for text in texts {
        let characters = u16::try_from(text.len() / 2).unwrap_or_default();
        packet.extend(offset.to_le_bytes());
        packet.extend(characters.to_le_bytes());
        offset = offset.saturating_add(characters * 2);
        data.extend(text);
    }

    // The client's MAC address and three empty strings.
    packet.extend([0; 6]);
    for _ in 0..3 {
        packet.extend(offset.to_le_bytes());
        packet.extend([0; 2]);
    }
    packet.extend([0; 4]);
    packet.extend(data);

    let length = u32::try_from(packet.len()).unwrap_or_default();
    packet[..4].copy_from_slice(&length.to_le_bytes());
    packet
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn resolves_instance_port() {
        let browser = UdpSocket::bind(("127.0.0.1", 0)).await.unwrap();
        let port = browser.local_addr().unwrap().port();
        let lookup = query_browser(("127.0.0.1", port), "SECOND");
        let server = async {
            let mut request = [0; 99];
            let (length, client) = browser.recv_from(&mut request).await.unwrap();
            assert_eq!(&request[..length], b"\x04SECOND\0");
            let response = b"\x05\x40\0ServerName;DB;InstanceName;SECOND;tcp;49172;;";
            browser.send_to(response, client).await.unwrap();
        };
        let (port, ()) = tokio::join!(lookup, server);
        assert_eq!(port.unwrap(), 49172);
    }
}
