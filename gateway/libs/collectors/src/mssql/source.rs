//! Connection strings, as Go's driver has them: `sqlserver://user:password@host:1433?database=master`.
//!
//! A string has a password in it, so no error repeats any part of it.

use std::fmt;

use syntax::Secret;

use crate::dial::decoded;

/// The port of a server's first instance.
const PORT: u16 = 1433;

/// A server and how to log in there.
#[derive(Clone, PartialEq, Eq)]
pub struct Source {
    pub(super) host: String,
    /// None where an instance's port has to be asked for.
    pub(super) port: Option<u16>,
    pub(super) instance: String,
    pub(super) database: String,
    pub(super) user: String,
    pub(super) password: Secret,
    pub(super) application: String,
    pub(super) is_read_only: bool,
    /// How connections are encrypted.
    pub encryption: Encryption,
    /// Whether any server is believed to be the right one.
    pub trusts_all: bool,
    /// Path of a file with the authorities that may vouch for the server.
    pub certificate_file: String,
    /// The name that the server's certificate must carry, if not the host.
    pub(super) server_name: String,
}

/// How connections are encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// Not at all.
    Never,
    /// If the server can.
    Preferred,
    /// Always.
    Required,
    /// From the first byte on, as servers since 2022 can.
    Strict,
}

impl Source {
    /// Reads a connection string.
    ///
    /// # Errors
    /// A sentence, to be read behind the argument's name.
    pub fn parse(text: &str) -> Result<Self, String> {
        let rest = text
            .strip_prefix("sqlserver://")
            .ok_or("must begin with sqlserver://")?;
        let (rest, parameters) = rest.split_once('?').unwrap_or((rest, ""));
        let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (place, instance) = place.split_once('/').unwrap_or((place, ""));
        let (host, port) = match place.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => {
                let port = port.parse().map_err(|_| "has a port that is no number")?;
                (host, Some(port))
            }
            _ => (place, None),
        };
        let mut source = Self {
            host: host.to_owned(),
            port,
            instance: decoded(instance),
            database: String::new(),
            user: decoded(user),
            password: Secret::new(decoded(password)),
            application: "corten".to_owned(),
            is_read_only: false,
            encryption: Encryption::Preferred,
            trusts_all: true,
            certificate_file: String::new(),
            server_name: String::new(),
        };
        for parameter in parameters.split('&').filter(|text| !text.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            let plain = |text: &str| decoded(&text.replace('+', " "));
            source.set(&plain(name).to_lowercase(), plain(value))?;
        }
        if source.host.is_empty() {
            return Err("lacks the host".to_owned());
        }
        if source.port.is_none() && source.instance.is_empty() {
            source.port = Some(PORT);
        }
        Ok(source)
    }

    /// The host as it stands in the string, for the label `instance`.
    pub fn place(text: &str) -> String {
        let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
        let rest = rest.split('?').next().unwrap_or_default();
        let rest = rest.rsplit_once('@').map_or(rest, |(_, rest)| rest);
        rest.split('/').next().unwrap_or_default().to_owned()
    }

    /// What this driver has no use for is passed by, as Go's does.
    fn set(&mut self, name: &str, value: String) -> Result<(), String> {
        match name {
            "database" => self.database = value,
            "user id" => self.user = value,
            "password" => self.password = Secret::new(value),
            "port" => {
                let port = value.parse();
                self.port = Some(port.map_err(|_| "has a port that is no number")?);
            }
            "app name" => self.application = value,
            "applicationintent" => self.is_read_only = value.eq_ignore_ascii_case("readonly"),
            "encrypt" => {
                self.encryption = match &*value.to_lowercase() {
                    "disable" => Encryption::Never,
                    "false" | "0" | "f" | "optional" | "no" => Encryption::Preferred,
                    "true" | "1" | "t" | "mandatory" | "yes" => Encryption::Required,
                    "strict" => Encryption::Strict,
                    _ => {
                        let why =
                            "has an encrypt that there is not: use true, false, disable or strict";
                        return Err(why.to_owned());
                    }
                };
                self.trusts_all &= self.encryption == Encryption::Preferred;
            }
            "trustservercertificate" => {
                self.trusts_all = matches!(&*value.to_lowercase(), "true" | "1" | "t");
            }
            "certificate" => self.certificate_file = value,
            "hostnameincertificate" => self.server_name = value,
            "authenticator" if !value.is_empty() => {
                let why = "has an authenticator: only logins of the server itself are there, and not \
                           those of Windows";
                return Err(why.to_owned());
            }
            "fedauth" if !value.is_empty() => {
                let why = "has a fedauth: only logins of the server itself are there, and not those of \
                           Entra";
                return Err(why.to_owned());
            }
            _ => {}
        }
        Ok(())
    }
}

impl fmt::Debug for Source {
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
    fn connection_strings_are_read_as_go_s_driver_reads_them() {
        let text = "sqlserver://me:p%40ss%2F@db:1500?database=shop&encrypt=true&App+Name=x";
        let source = Source::parse(text).unwrap();
        assert_eq!((&*source.host, source.port), ("db", Some(1500)));
        assert_eq!((&*source.user, source.password.expose()), ("me", "p@ss/"));
        assert_eq!((&*source.database, &*source.application), ("shop", "x"));
        assert_eq!(
            (source.encryption, source.trusts_all),
            (Encryption::Required, false)
        );
        assert_eq!(Source::place(text), "db:1500");
        assert_eq!(format!("{source:?}"), "SQL Server at db:1500");

        let source = Source::parse("sqlserver://me@db").unwrap();
        assert_eq!((source.port, source.trusts_all), (Some(1433), true));
        let source = Source::parse("sqlserver://me@db/SECOND?encrypt=disable").unwrap();
        assert_eq!((source.port, &*source.instance), (None, "SECOND"));
        for wrong in [
            "server=db",
            "sqlserver://",
            "sqlserver://a:b",
            "sqlserver://a?authenticator=ntlm",
        ] {
            assert!(Source::parse(wrong).is_err(), "{wrong}");
        }
    }
}
