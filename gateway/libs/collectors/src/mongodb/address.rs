//! Parses MongoDB connection strings such as `mongodb://name:password@host:27017/?tls=true`.
//!
//! The driver's parser rejects strings that the Go driver accepts, such as those with unknown or
//! repeated options, `socketTimeoutMS` or `tlsAllowInvalidHostnames`.

use mongodb::options::{AuthMechanism, Credential};
use syntax::Secret;

use super::{error::MongoError, seed_list};
use crate::dial::percent_decode;

/// The default port.
const PORT: u16 = 27017;

/// A MongoDB URI is invalid. The message follows the name of the argument, and never
/// quotes the value, which can contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("must begin with mongodb:// or mongodb+srv://")]
    Scheme,
    #[error("has no host")]
    NoHost,
    #[error("may have only one host after mongodb+srv://")]
    SeveralSrvHosts,
}

/// A parsed connection string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionString {
    /// `host:port` pairs or socket paths.
    pub(super) hosts: Vec<String>,
    pub(super) account: Option<UserCredentials>,
    /// Whether the hosts are resolved through SRV records.
    pub(super) is_service: bool,
    /// Whether the string sets `authSource`, which overrides the DNS TXT record.
    pub(super) has_source: bool,
    /// Whether to use only this server, regardless of its role in a replica set.
    pub(super) is_direct: bool,
    /// The TLS options, if TLS is enabled.
    pub tls: Option<TlsOptions>,
}

/// The credentials of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UserCredentials {
    name: String,
    password: Secret,
    /// The authentication database.
    source: String,
    /// The mechanism, or `None` to negotiate one.
    mechanism: Option<String>,
}

impl UserCredentials {
    fn for_driver(&self) -> Result<Credential, MongoError> {
        let mut credential = Credential::default();
        credential.mechanism = match self.mechanism.as_deref() {
            None => None,
            Some("SCRAM-SHA-256") => Some(AuthMechanism::ScramSha256),
            Some("SCRAM-SHA-1") => Some(AuthMechanism::ScramSha1),
            Some("MONGODB-X509") => Some(AuthMechanism::MongoDbX509),
            Some("PLAIN") => Some(AuthMechanism::Plain),
            Some(other) => return Err(MongoError::UnsupportedMechanism(other.to_owned())),
        };
        credential.username = Some(self.name.clone()).filter(|name| !name.is_empty());
        credential.source = Some(self.source.clone());
        if credential.mechanism != Some(AuthMechanism::MongoDbX509) {
            credential.password = Some(self.password.expose().to_owned());
        }
        Ok(credential)
    }
}

/// TLS options of a connection string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// Path of the CA certificate file.
    pub ca_file: String,
    /// Path of the file with the client certificate.
    pub certificate_file: String,
    /// Path of the file with the client key, which may be the same file.
    pub key_file: String,
    /// Whether to skip verification of the server certificate.
    pub is_insecure: bool,
    /// Whether a trusted certificate is accepted for any host name.
    pub allows_any_name: bool,
    /// The password of an encrypted client key.
    pub key_password: Option<Secret>,
}

impl ConnectionString {
    /// Parses a connection string.
    ///
    /// # Errors
    /// A message meant to follow the argument's name. It never quotes the string.
    pub fn parse(text: &str) -> Result<Self, AddressError> {
        let (rest, is_service) = match text.split_once("://") {
            Some(("mongodb", rest)) => (rest, false),
            Some(("mongodb+srv", rest)) => (rest, true),
            _ => return Err(AddressError::Scheme),
        };
        let (rest, options) = rest.split_once('?').unwrap_or((rest, ""));
        // Passwords may contain unescaped slashes.
        let (account, rest) = match rest.rsplit_once('@') {
            Some((account, rest)) => (Some(account), rest),
            None => (None, rest),
        };
        let (hosts, database) = rest.split_once('/').unwrap_or((rest, ""));

        let hosts: Vec<String> = hosts
            .split(',')
            .filter(|host| !host.is_empty())
            .map(|host| add_default_port(host, is_service))
            .collect();
        if hosts.is_empty() {
            return Err(AddressError::NoHost);
        }
        if is_service && hosts.len() > 1 {
            return Err(AddressError::SeveralSrvHosts);
        }

        let account = account.map(|account| {
            let (name, password) = account.split_once(':').unwrap_or((account, ""));
            UserCredentials {
                name: percent_decode(name),
                password: Secret::new(percent_decode(password)),
                source: String::new(),
                mechanism: None,
            }
        });

        let mut address = Self {
            hosts,
            account,
            is_service,
            has_source: false,
            is_direct: false,
            tls: is_service.then(TlsOptions::default),
        };

        address.parse_options(options);
        if let Some(account) = &mut address.account
            && account.source.is_empty()
        {
            account.source = match (account.mechanism.as_deref(), database) {
                (Some("PLAIN" | "MONGODB-X509"), _) => "$external".to_owned(),
                (_, "") => "admin".to_owned(),
                (_, database) => percent_decode(database),
            };
        }
        Ok(address)
    }

    /// Returns the hosts as written, for the `instance` label.
    pub fn host_list(text: &str) -> String {
        let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
        let rest = rest.split('?').next().unwrap_or_default();
        let rest = rest.rsplit_once('@').map_or(rest, |(_, rest)| rest);
        rest.split('/').next().unwrap_or_default().to_owned()
    }

    /// Applies options such as `authSource=admin&tls=true`. Write concern and pool options are
    /// irrelevant and ignored.
    fn parse_options(&mut self, options: &str) {
        let mut key_password = None;
        let mut is_tls_off = false;

        for option in options.split(['&', ';']) {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            let is_set = value == "true";
            let value = percent_decode(value);
            let account = self.account.as_mut();

            match &*name.to_ascii_lowercase() {
                "authsource" => {
                    self.has_source = true;
                    account
                        .into_iter()
                        .for_each(|it| it.source.clone_from(&value));
                }
                "authmechanism" => {
                    let account = self.account.get_or_insert_with(|| UserCredentials {
                        name: String::new(),
                        password: Secret::default(),
                        source: String::new(),
                        mechanism: None,
                    });
                    account.mechanism = Some(value.to_ascii_uppercase());
                }
                "directconnection" => self.is_direct = is_set,
                "tls" | "ssl" => {
                    // A misspelled value must not send the password in clear text.
                    is_tls_off = matches!(
                        &*value.to_ascii_lowercase(),
                        "" | "0" | "false" | "no" | "off"
                    );
                    self.tls = (!is_tls_off).then(|| self.tls.take().unwrap_or_default());
                }
                "connect" => self.is_direct = value == "direct",
                "tlscafile" | "sslcertificateauthorityfile" => {
                    self.tls.get_or_insert_default().ca_file = value
                }
                "tlscertificatekeyfile" | "sslclientcertificatekeyfile" => {
                    let tls = self.tls.get_or_insert_default();
                    tls.key_file.clone_from(&value);
                    tls.certificate_file = value;
                }
                "tlscertificatefile" => self.tls.get_or_insert_default().certificate_file = value,
                "tlsprivatekeyfile" => self.tls.get_or_insert_default().key_file = value,
                "tlscertificatekeyfilepassword" | "sslclientcertificatekeypassword" => {
                    key_password = Some(Secret::new(value));
                }
                "tlsinsecure" | "sslinsecure" | "tlsallowinvalidcertificates"
                    if is_set && !is_tls_off =>
                {
                    self.tls.get_or_insert_default().is_insecure = true;
                }
                "tlsallowinvalidhostnames" if is_set && !is_tls_off => {
                    self.tls.get_or_insert_default().allows_any_name = true;
                }
                _ => {}
            }
        }

        if let Some(tls) = &mut self.tls {
            tls.key_password = key_password;
        }
    }

    /// Returns the servers and credentials, resolving `mongodb+srv://` through DNS.
    ///
    /// # Errors
    /// If the lookup fails or finds no servers.
    pub(super) async fn servers(&self) -> Result<(Vec<String>, Option<Credential>), MongoError> {
        let mut credential = self
            .account
            .as_ref()
            .map(UserCredentials::for_driver)
            .transpose()?;
        let (true, [host]) = (self.is_service, &self.hosts[..]) else {
            return Ok((self.hosts.clone(), credential));
        };
        let source = credential.as_mut().and_then(|it| it.source.as_mut());
        let source = source.filter(|source| !self.has_source && source.as_str() != "$external");
        let servers = seed_list::find_servers(host).await?;
        if let Some(source) = source
            && let Some(published) = seed_list::find_auth_source(host).await?
        {
            *source = published;
        }
        Ok((servers, credential))
    }
}

/// Adds the default port to a host, leaving socket paths unchanged.
fn add_default_port(host: &str, is_service: bool) -> String {
    let host = percent_decode(host);
    let has_port = host
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if has_port || is_service || host.starts_with('/') {
        host
    } else {
        format!("{host}:{PORT}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_is_disabled_only_explicitly() {
        for (value, is_enabled) in [("True", true), ("1", true), ("False", false)] {
            let address = ConnectionString::parse(&format!("mongodb://a/?tls={value}")).unwrap();
            assert_eq!(address.tls.is_some(), is_enabled, "{value}");
        }
    }

    #[test]
    fn parses_connection_strings() {
        let text = "mongodb://me:p%40ss@a,b:1/shop?replicaSet=rs&tlsCAFile=/ca.pem&unknown=1";
        let address = ConnectionString::parse(text).unwrap();
        assert_eq!(address.hosts, ["a:27017", "b:1"]);
        let account = address.account.unwrap();
        assert_eq!((&*account.name, account.password.expose()), ("me", "p@ss"));
        assert_eq!((&*account.source, account.mechanism), ("shop", None));
        assert_eq!(address.tls.unwrap().ca_file, "/ca.pem");
        assert_eq!(ConnectionString::host_list(text), "a,b:1");

        let address =
            ConnectionString::parse("mongodb+srv://me:p@c.example/?authSource=users").unwrap();
        assert!(address.is_service && address.tls.is_some());
        assert_eq!(address.account.unwrap().source, "users");
        let address = ConnectionString::parse(
            "mongodb://%2Frun%2Fm.sock/?authMechanism=MONGODB-X509&tls=true",
        );
        let address = address.unwrap();
        assert_eq!(address.hosts, ["/run/m.sock"]);
        assert_eq!(address.account.unwrap().source, "$external");
        let address =
            ConnectionString::parse("mongodb://a/?connect=direct&sslInsecure=true").unwrap();
        assert!(address.is_direct && address.tls.unwrap().is_insecure);
        for invalid in ["localhost", "mongodb://", "http://a", "mongodb+srv://a,b"] {
            assert!(ConnectionString::parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn certificate_and_key_may_be_separate_files() {
        let uri = "mongodb://a/?tlsCertificateFile=/cert;tlsPrivateKeyFile=/key";
        let tls = ConnectionString::parse(uri).unwrap().tls.unwrap();
        assert_eq!([tls.certificate_file, tls.key_file], ["/cert", "/key"]);
    }

    #[test]
    fn relaxed_verification_changes_nothing_else() {
        let parse_tls = |options: &str| {
            ConnectionString::parse(&format!("mongodb://a/?{options}"))
                .unwrap()
                .tls
        };

        assert_eq!(parse_tls("tls=false&tlsInsecure=true"), None);
        let tls = parse_tls("tls=true&tlsAllowInvalidHostnames=true").unwrap();
        assert!(tls.allows_any_name && !tls.is_insecure);
    }
}
