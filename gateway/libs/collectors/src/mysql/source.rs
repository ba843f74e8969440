//! Parses data source names in the format of the Go driver:
//! `user:password@tcp(host:3306)/database?tls=true`.
//!
//! Errors never quote the name, because it contains a password.

use std::fmt;

use mysql_async::{Opts, OptsBuilder, SslOpts};
use percent_encoding::percent_decode_str;

/// Parameters that only configure the Go driver. They are ignored.
const DRIVER_OPTIONS: [&str; 22] = [
    "allowAllFiles",
    "allowFallbackToPlaintext",
    "allowNativePasswords",
    "allowOldPasswords",
    "charset",
    "checkConnLiveness",
    "clientFoundRows",
    "collation",
    "columnsWithAlias",
    "compress",
    "connectionAttributes",
    "interpolateParams",
    "loc",
    "maxAllowedPacket",
    "multiStatements",
    "parseTime",
    "readTimeout",
    "rejectReadOnly",
    "serverPubKey",
    "timeTruncate",
    "timeout",
    "writeTimeout",
];

/// A data source name is invalid. The message follows the name of the argument, and never
/// quotes the value, which can contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    #[error("has no slash before the database: write user:password@tcp(host:3306)/")]
    NoSlash,
    #[error("has an invalid address: expected tcp(host:3306) or unix(/path/to/socket)")]
    Address,
    #[error(
        "has an invalid tls value: expected true, false, skip-verify or \
                         preferred"
    )]
    Tls,
    #[error("has a percent-encoded sequence that is not valid UTF-8")]
    Encoding,
}

/// A server's address and credentials.
#[derive(Clone, Default, PartialEq)]
pub struct DataSource {
    user: String,
    password: String,
    endpoint: ServerEndpoint,
    database: String,
    pub(super) encryption: EncryptionMode,
    sends_plain_password: bool,
    /// Session variables, with their values as SQL.
    settings: Vec<(String, String)>,
}

#[derive(Clone, Debug, PartialEq)]
enum ServerEndpoint {
    Tcp { host: String, port: u16 },
    Unix(String),
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum EncryptionMode {
    #[default]
    Never,
    /// Use TLS if the server supports it, without verification.
    Preferred,
    /// Require TLS, without verification.
    Unverified,
    Verified,
}

impl Default for ServerEndpoint {
    fn default() -> Self {
        Self::Tcp {
            host: "127.0.0.1".to_owned(),
            port: 3306,
        }
    }
}

impl DataSource {
    /// Parses a data source name. An empty one means the local server.
    ///
    /// # Errors
    /// Returns a message that continues after the argument's name.
    pub fn parse(name: &str) -> Result<Self, SourceError> {
        if name.is_empty() {
            return Ok(Self::default());
        }
        // Passwords and socket paths can contain slashes.
        let (before, after) = name.rsplit_once('/').ok_or(SourceError::NoSlash)?;
        let (login, endpoint) = before.rsplit_once('@').unwrap_or(("", before));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (database, parameters) = after.split_once('?').unwrap_or((after, ""));
        let mut source = Self {
            user: user.to_owned(),
            password: password.to_owned(),
            endpoint: ServerEndpoint::parse(endpoint)?,
            database: percent_decode(database)?,
            ..Self::default()
        };
        for parameter in parameters.split('&') {
            if let Some((name, value)) = parameter.split_once('=') {
                source.set(name, value)?;
            }
        }
        Ok(source)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), SourceError> {
        match name {
            "tls" => {
                self.encryption = match value.to_lowercase().as_str() {
                    "1" | "true" => EncryptionMode::Verified,
                    "0" | "false" | "" => EncryptionMode::Never,
                    "skip-verify" => EncryptionMode::Unverified,
                    "preferred" => EncryptionMode::Preferred,
                    _ => {
                        return Err(SourceError::Tls);
                    }
                };
            }
            "allowCleartextPasswords" => {
                self.sends_plain_password = matches!(value, "1" | "true" | "TRUE" | "True")
            }
            name if DRIVER_OPTIONS.contains(&name) => {}
            name => self
                .settings
                .push((name.to_owned(), percent_decode(&value.replace('+', " "))?)),
        }
        Ok(())
    }

    /// Value of the `instance` label, as in Alloy.
    pub fn instance(&self) -> String {
        format!("{}/{}", self.endpoint, self.database)
    }

    /// The server's host, or `None` for a Unix socket.
    pub(crate) fn host(&self) -> Option<&str> {
        match &self.endpoint {
            ServerEndpoint::Tcp { host, .. } => Some(host),
            ServerEndpoint::Unix(_) => None,
        }
    }

    /// Builds the driver's options.
    pub(super) fn options(&self, is_encrypted: bool) -> Opts {
        let non_empty = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        let settings = self.settings.iter();
        let mut options = OptsBuilder::default()
            .user(non_empty(&self.user))
            .pass(non_empty(&self.password))
            .db_name(non_empty(&self.database))
            .enable_cleartext_plugin(self.sends_plain_password)
            .prefer_socket(false)
            .setup(
                settings
                    .map(|(name, value)| format!("SET {name} = {value}"))
                    .collect(),
            );

        match &self.endpoint {
            ServerEndpoint::Unix(path) => return options.socket(Some(path)).into(),
            ServerEndpoint::Tcp { host, port } => {
                options = options.ip_or_hostname(host).tcp_port(*port)
            }
        }

        // The driver accepts neither a stream nor a verifier, so it cannot use `transport`'s.
        if is_encrypted {
            crate::dial::install_tls_provider();
            let tls = match self.encryption {
                EncryptionMode::Verified => {
                    let roots = rustls_native_certs::load_native_certs().certs;
                    let roots = roots
                        .into_iter()
                        .map(|certificate| certificate.to_vec().into());
                    SslOpts::default().with_root_certs(roots.collect())
                }
                _ => SslOpts::default().with_danger_accept_invalid_certs(true),
            };
            options = options.ssl_opts(tls);
        }
        options.into()
    }
}

impl ServerEndpoint {
    /// Parses `tcp(host:port)` or `unix(path)`. Omitted parts get their defaults.
    fn parse(text: &str) -> Result<Self, SourceError> {
        let (protocol, address) = match text.split_once('(') {
            Some((protocol, rest)) => (
                protocol,
                rest.strip_suffix(')').ok_or(SourceError::Address)?,
            ),
            None => (text, ""),
        };
        match protocol {
            "unix" if address.is_empty() => Ok(Self::Unix("/tmp/mysql.sock".to_owned())),
            "unix" => Ok(Self::Unix(address.to_owned())),
            // The Go driver would treat this path as a host.
            "" if address.starts_with('/') => Ok(Self::Unix(address.to_owned())),
            "" | "tcp" if address.is_empty() => Ok(Self::default()),
            "" | "tcp" => {
                let (host, port) = match address
                    .rsplit_once(':')
                    .filter(|(_, port)| !port.contains(']'))
                {
                    Some((host, port)) => (host, port.parse().map_err(|_| SourceError::Address)?),
                    None => (address, 3306),
                };
                let host = host
                    .trim_start_matches('[')
                    .trim_end_matches(']')
                    .to_owned();
                Ok(Self::Tcp { host, port })
            }
            _ => Err(SourceError::Address),
        }
    }
}

impl fmt::Display for ServerEndpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { host, port } if host.contains(':') => {
                write!(formatter, "tcp([{host}]:{port})")
            }
            Self::Tcp { host, port } => write!(formatter, "tcp({host}:{port})"),
            Self::Unix(path) => write!(formatter, "unix({path})"),
        }
    }
}

impl fmt::Debug for DataSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.instance())
    }
}

fn percent_decode(text: &str) -> Result<String, SourceError> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded
        .map(|text| text.into_owned())
        .map_err(|_| SourceError::Encoding)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_data_source_names_like_go_driver() {
        for (name, instance) in [
            (
                "user:pass@tcp(host01:3306)/dbname?timeout=5s",
                "tcp(host01:3306)/dbname",
            ),
            ("", "tcp(127.0.0.1:3306)/"),
            ("/", "tcp(127.0.0.1:3306)/"),
            ("root@/app", "tcp(127.0.0.1:3306)/app"),
            ("u:p/a:s@s@tcp(db)/", "tcp(db:3306)/"),
            ("u:aM?t|l.p&R)fZ/@tcp(db)/", "tcp(db:3306)/"),
            (
                "u:p@(/run/mysqld/mysqld.sock)/?tls=false",
                "unix(/run/mysqld/mysqld.sock)/",
            ),
            ("u@tcp([::1]:3307)/a%2Fb", "tcp([::1]:3307)/a/b"),
            (
                "u@unix(/run/mysqld/mysqld.sock)/",
                "unix(/run/mysqld/mysqld.sock)/",
            ),
        ] {
            assert_eq!(
                DataSource::parse(name).unwrap().instance(),
                instance,
                "{name}"
            );
        }

        let source = DataSource::parse(
            "u:p/a:s@s@tcp(db)/?tls=skip-verify&time_zone=%27UTC%27&parseTime=true",
        )
        .unwrap();
        let options = source.options(true);
        assert_eq!(
            (options.user(), options.pass()),
            (Some("u"), Some("p/a:s@s"))
        );
        assert_eq!(options.setup(), ["SET time_zone = 'UTC'"]);
        assert!(options.ssl_opts().unwrap().accept_invalid_certs());
    }

    #[test]
    fn errors_do_not_reveal_secrets() {
        for name in [
            "user:secret@tcp(db)",
            "user:secret@db:3306/",
            "user:secret@tcp(db:secret)/",
            "user:pass@tcp(db)/?tls=secret",
        ] {
            let error = DataSource::parse(name).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
