//! A SQL Server connection through `tiberius`, with instance lookup and login redirects.

use std::time::Duration;

use futures::{FutureExt, TryStreamExt};
use tiberius::{AuthMethod, Client, Config, EncryptionLevel, QueryItem, error::Error};
use tokio::{
    net::UdpSocket,
    time::{Instant, timeout_at},
};
use tokio_util::compat::{Compat, TokioAsyncWriteCompatExt};

use super::{
    source::{DataSource, EncryptionMode},
    values::format_value,
};
use crate::{
    BoxError,
    dial::{DialError, Dialer, LIMIT, Stream},
    sql::{self, ConnectError, PING, QueryError, ResultSet, SqlQuery},
};

/// The port of the SQL Server Browser, which resolves instance names to ports.
const BROWSER: u16 = 1434;

/// Maximum number of login redirects.
const REDIRECTS_MAX: usize = 3;

/// Maximum size of the values in a result set.
const RESULT_BYTES_MAX: usize = 64 << 20;

type TdsClient = Client<Compat<Stream>>;

/// A login or an exchange with the server failed.
#[derive(Debug, thiserror::Error)]
enum TdsError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Driver(Box<Error>),
    #[error(
        "failed to resolve the port of instance {instance} on {host}: {source}; set the port \
             in the connection string"
    )]
    Browser {
        instance: String,
        host: String,
        source: BoxError,
    },
    #[error("the server does not support encryption, but encrypt=true is set")]
    EncryptionUnsupported,
    #[error("TLS handshake failed: {0}")]
    Handshake(String),
    #[error("cannot read the certificate {path}: {source}")]
    Certificate {
        path: String,
        source: std::io::Error,
    },
    #[error("{0}")]
    Rejected(String),
    #[error("too many login redirects, the last one to {host}:{port}")]
    Redirected { host: String, port: u16 },
    #[error("the result is larger than {} MiB", RESULT_BYTES_MAX >> 20)]
    ResultTooLarge,
}

impl From<Error> for TdsError {
    fn from(error: Error) -> Self {
        match error {
            Error::Server(error) => Self::Rejected(error.message().to_owned()),
            Error::Routing { host, port } => Self::Redirected { host, port },
            Error::Protocol(message) if message.contains("requested encryption level") => {
                Self::EncryptionUnsupported
            }
            // The driver's advice refers to its Rust API.
            Error::Tls(message) => {
                Self::Handshake(match message.split_once(" To connect anyway") {
                    Some((cause, _)) => format!("{cause} Set certificate to the CA's file"),
                    None => message,
                })
            }
            error => Self::Driver(Box::new(error)),
        }
    }
}

/// Connection settings.
#[derive(Clone)]
pub(super) struct LoginSettings {
    pub(super) source: DataSource,
    pub(super) dialer: Dialer,
    /// Maximum connection lifetime, or 0 for unlimited.
    pub(super) lifetime: Duration,
}

impl std::fmt::Debug for LoginSettings {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.source.fmt(formatter)
    }
}

pub(super) struct TdsConnection {
    client: Box<TdsClient>,
    /// When the connection's lifetime ends.
    end: Option<Instant>,
}

impl sql::SqlConnection for TdsConnection {
    type Source = LoginSettings;

    async fn open(login: &LoginSettings, deadline: Instant) -> Result<Self, ConnectError> {
        let opened = timeout_at(deadline, Self::log_in(login).boxed()).await;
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
        let answer = timeout_at(deadline, self.execute(&query.sql).boxed()).await;
        let answer = answer.map_err(|_| QueryError::Timeout)?;
        answer.map_err(|error| match error {
            TdsError::Rejected(message) => QueryError::Rejected(message),
            error => QueryError::Connection(error.to_string()),
        })
    }
}

impl TdsConnection {
    async fn log_in(login: &LoginSettings) -> Result<Self, TdsError> {
        let source = &login.source;
        let mut connected = negotiate(login, &source.host, port(source).await?).await;
        for _ in 0..REDIRECTS_MAX {
            let Err(TdsError::Redirected { host, port }) = connected else {
                break;
            };
            // A redirect can name `host\instance`; the port already identifies the instance.
            let host = host.split('\\').next().unwrap_or_default();
            connected = negotiate(login, host, port).await;
        }
        let lifetime = Some(login.lifetime).filter(|time| !time.is_zero());
        Ok(Self {
            client: connected?,
            end: lifetime.map(|lifetime| Instant::now() + lifetime),
        })
    }

    /// Returns the first result set. Later ones are read and discarded.
    async fn execute(&mut self, sql: &str) -> Result<ResultSet, TdsError> {
        let mut items = self.client.simple_query(sql).await?;
        let (mut result, mut bytes) = (ResultSet::default(), 0);
        while let Some(item) = items.try_next().await? {
            match item {
                QueryItem::Metadata(metadata) if metadata.result_index() == 0 => {
                    let columns = metadata.columns().iter();
                    result.columns = columns.map(|column| column.name().to_owned()).collect();
                }
                QueryItem::Row(row) if row.result_index() == 0 => {
                    let values: Vec<_> = row
                        .cells()
                        .map(|(column, value)| format_value(column.column_type(), value))
                        .collect();
                    bytes += values.len() + values.iter().flatten().map(String::len).sum::<usize>();
                    if bytes > RESULT_BYTES_MAX {
                        return Err(TdsError::ResultTooLarge);
                    }
                    result.rows.push(values);
                }
                _ => {}
            }
        }
        Ok(result)
    }
}

/// Returns the configured port, or resolves the instance name to one.
async fn port(source: &DataSource) -> Result<u16, TdsError> {
    match source.port {
        Some(port) => Ok(port),
        None => ask_browser((&source.host, BROWSER), &source.instance).await,
    }
}

async fn ask_browser(place: (&str, u16), instance: &str) -> Result<u16, TdsError> {
    let (host, _) = place;
    let failed = |source: BoxError| TdsError::Browser {
        instance: instance.to_owned(),
        host: host.to_owned(),
        source,
    };
    let asked = async {
        let socket = UdpSocket::bind(("0.0.0.0", 0)).await?;
        socket.connect(place).await?;
        let question = [&[4], instance.as_bytes(), &[0]].concat();
        socket.send(&question).await?;
        let mut answer = [0; 1 << 10];
        let length = socket.recv(&mut answer).await?;
        std::io::Result::Ok(String::from_utf8_lossy(&answer[..length]).into_owned())
    };
    let answer = timeout_at(Instant::now() + LIMIT, asked).await;
    let answer = answer.map_err(|_| failed("timed out".into()))?;
    let answer = answer.map_err(|error| failed(error.into()))?;
    // Names and values, such as `...;tcp;49172;;`.
    let mut words = answer.split(';').skip_while(|word| *word != "tcp").skip(1);
    let port = words.next().and_then(|port| port.parse().ok());
    port.ok_or_else(|| failed("the instance has no TCP port".into()))
}

/// Negotiates encryption and logs in.
async fn negotiate(
    login: &LoginSettings,
    host: &str,
    port: u16,
) -> Result<Box<TdsClient>, TdsError> {
    let connect = |level| connect(login, host, port, level);
    match login.source.encryption {
        EncryptionMode::Never => connect(EncryptionLevel::NotSupported).await,
        EncryptionMode::Required => connect(EncryptionLevel::On).await,
        EncryptionMode::Strict => connect(EncryptionLevel::Strict).await,
        // The driver has no level that encrypts queries only if the server supports it.
        EncryptionMode::Preferred => match connect(EncryptionLevel::On).await {
            Err(TdsError::EncryptionUnsupported) => connect(EncryptionLevel::NotSupported).await,
            connected => connected,
        },
    }
}

async fn connect(
    login: &LoginSettings,
    host: &str,
    port: u16,
    encryption: EncryptionLevel,
) -> Result<Box<TdsClient>, TdsError> {
    let source = &login.source;
    let mut config = Config::new();
    config.host(host.trim_matches(['[', ']']));
    config.port(port);
    config.database(&source.database);
    config.application_name(&source.application);
    config.authentication(AuthMethod::sql_server(
        &source.user,
        source.password.expose(),
    ));
    config.readonly(source.is_read_only);
    config.encryption(encryption);
    config.lossy_utf16_decoding(true);
    // The scrape's deadline applies instead.
    config.handshake_timeout(None);
    config.command_timeout(None);
    if source.trusts_all {
        config.trust_cert();
    } else if !source.certificate_file.is_empty() {
        let path = &source.certificate_file;
        // The driver would choose the format by the file's extension.
        let bundle = tokio::fs::read(path).await;
        config.trust_cert_ca_bundle(bundle.map_err(|source| TdsError::Certificate {
            path: path.clone(),
            source,
        })?);
    }
    if !source.server_name.is_empty() {
        config.hostname_in_certificate(&source.server_name);
    }
    let stream = login.dialer.dial(&format!("{host}:{port}"), LIMIT).await?;
    Ok(Box::new(
        Client::connect(config, stream.compat_write())
            .boxed()
            .await?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn resolves_instance_port() {
        let browser = UdpSocket::bind(("127.0.0.1", 0)).await.unwrap();
        let port = browser.local_addr().unwrap().port();
        let asked = ask_browser(("127.0.0.1", port), "SECOND");
        let answered = async {
            let mut question = [0; 99];
            let (length, client) = browser.recv_from(&mut question).await.unwrap();
            assert_eq!(&question[..length], b"\x04SECOND\0");
            let answer = b"\x05\x40\0ServerName;DB;InstanceName;SECOND;tcp;49172;;";
            browser.send_to(answer, client).await.unwrap();
        };
        let (port, ()) = tokio::join!(asked, answered);
        assert_eq!(port.unwrap(), 49172);
    }
}
