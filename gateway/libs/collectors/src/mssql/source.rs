//! Parses connection strings in the format of the Go driver:
//! `sqlserver://user:password@host:1433?database=master`.
//!
//! Errors never quote the string, because it contains a password.

use std::fmt;

use syntax::Secret;

use crate::dial::percent_decode;

/// The port of the default instance.
const PORT: u16 = 1433;

/// A connection string is invalid. The message follows the name of the argument, and never
/// quotes the value, which can contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    #[error("must begin with sqlserver://")]
    Scheme,
    #[error("has no host")]
    NoHost,
    #[error("has an invalid port")]
    Port,
    #[error(
        "has an invalid encrypt value: expected true, false, disable or \
                             strict"
    )]
    Encrypt,
    #[error(
        "sets authenticator, but only SQL Server authentication is supported, not \
                     Windows authentication"
    )]
    Authenticator,
    #[error(
        "sets fedauth, but only SQL Server authentication is supported, not \
                     Microsoft Entra"
    )]
    Fedauth,
}

/// A server's address and credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct DataSource {
    pub(super) host: String,
    /// `None` if the port must be looked up by instance name.
    pub(super) port: Option<u16>,
    pub(super) instance: String,
    pub(super) database: String,
    pub(super) user: String,
    pub(super) password: Secret,
    pub(super) application: String,
    pub(super) is_read_only: bool,
    /// The encryption mode.
    pub encryption: EncryptionMode,
    /// Whether to skip verification of the server certificate.
    pub trusts_all: bool,
    /// Path to the CA certificates to verify the server with.
    pub certificate_file: String,
    /// Name to verify the certificate against, if not the host.
    pub(super) server_name: String,
}

/// The encryption mode of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncryptionMode {
    /// Never use TLS.
    Never,
    /// Use TLS if the server supports it.
    Preferred,
    /// Require TLS.
    Required,
    /// Require TLS from the first byte, as supported since SQL Server 2022.
    Strict,
}

impl DataSource {
    /// Parses a connection string.
    ///
    /// # Errors
    /// Returns a message that continues after the argument's name.
    pub fn parse(text: &str) -> Result<Self, SourceError> {
        let rest = text
            .strip_prefix("sqlserver://")
            .ok_or(SourceError::Scheme)?;
        let (rest, parameters) = rest.split_once('?').unwrap_or((rest, ""));
        let (login, address) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (address, instance) = address.split_once('/').unwrap_or((address, ""));
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => {
                let port = port.parse().map_err(|_| SourceError::Port)?;
                (host, Some(port))
            }
            _ => (address, None),
        };

        let mut source = Self {
            host: host.to_owned(),
            port,
            instance: percent_decode(instance),
            database: String::new(),
            user: percent_decode(user),
            password: Secret::new(percent_decode(password)),
            application: "corten".to_owned(),
            is_read_only: false,
            encryption: EncryptionMode::Preferred,
            trusts_all: true,
            certificate_file: String::new(),
            server_name: String::new(),
        };

        // An explicit value overrides the default that `encrypt` implies, in either order.
        let mut trusts_all = None;
        for parameter in parameters.split('&').filter(|text| !text.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            let decode = |text: &str| percent_decode(&text.replace('+', " "));
            match &*decode(name).to_lowercase() {
                "trustservercertificate" => {
                    trusts_all = Some(matches!(&*decode(value).to_lowercase(), "true" | "1" | "t"));
                }
                name => source.set(name, decode(value))?,
            }
        }
        let is_optional = matches!(
            source.encryption,
            EncryptionMode::Never | EncryptionMode::Preferred
        );
        source.trusts_all = trusts_all.unwrap_or(is_optional);

        if source.host.is_empty() {
            return Err(SourceError::NoHost);
        }
        if source.port.is_none() && source.instance.is_empty() {
            source.port = Some(PORT);
        }
        Ok(source)
    }

    /// Returns the host and port as written, for the `instance` label.
    pub fn address(text: &str) -> String {
        let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
        let rest = rest.split('?').next().unwrap_or_default();
        let rest = rest.rsplit_once('@').map_or(rest, |(_, rest)| rest);
        rest.split('/').next().unwrap_or_default().to_owned()
    }

    /// Applies a parameter. Like the Go driver, this ignores unknown ones.
    fn set(&mut self, name: &str, value: String) -> Result<(), SourceError> {
        match name {
            "database" => self.database = value,
            "user id" => self.user = value,
            "password" => self.password = Secret::new(value),
            "port" => {
                let port = value.parse();
                self.port = Some(port.map_err(|_| SourceError::Port)?);
            }
            "app name" => self.application = value,
            "applicationintent" => self.is_read_only = value.eq_ignore_ascii_case("readonly"),
            "encrypt" => {
                self.encryption = match &*value.to_lowercase() {
                    "disable" => EncryptionMode::Never,
                    "false" | "0" | "f" | "optional" | "no" => EncryptionMode::Preferred,
                    "true" | "1" | "t" | "mandatory" | "yes" => EncryptionMode::Required,
                    "strict" => EncryptionMode::Strict,
                    _ => {
                        return Err(SourceError::Encrypt);
                    }
                };
            }
            "certificate" => self.certificate_file = value,
            "hostnameincertificate" => self.server_name = value,
            "authenticator" if !value.is_empty() => {
                return Err(SourceError::Authenticator);
            }
            "fedauth" if !value.is_empty() => {
                return Err(SourceError::Fedauth);
            }
            _ => {}
        }
        Ok(())
    }
}

impl fmt::Debug for DataSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "SQL Server at {}", self.host)?;
        match (&*self.instance, self.port) {
            ("", Some(port)) => write!(formatter, ":{port}"),
            (instance, _) => write!(formatter, "/{instance}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_connection_strings_like_go_driver() {
        let text = "sqlserver://me:p%40ss%2F@db:1500?database=shop&encrypt=true&App+Name=x";
        let source = DataSource::parse(text).unwrap();
        assert_eq!((&*source.host, source.port), ("db", Some(1500)));
        assert_eq!((&*source.user, source.password.expose()), ("me", "p@ss/"));
        assert_eq!((&*source.database, &*source.application), ("shop", "x"));
        assert_eq!(
            (source.encryption, source.trusts_all),
            (EncryptionMode::Required, false)
        );
        assert_eq!(DataSource::address(text), "db:1500");
        assert_eq!(format!("{source:?}"), "SQL Server at db:1500");

        let source = DataSource::parse("sqlserver://me@db").unwrap();
        assert_eq!((source.port, source.trusts_all), (Some(1433), true));
        let source = DataSource::parse("sqlserver://me@db/SECOND?encrypt=disable").unwrap();
        assert_eq!((source.port, &*source.instance), (None, "SECOND"));
        for invalid in [
            "server=db",
            "sqlserver://",
            "sqlserver://a:b",
            "sqlserver://a?authenticator=ntlm",
        ] {
            assert!(DataSource::parse(invalid).is_err(), "{invalid}");
        }
    }
}
