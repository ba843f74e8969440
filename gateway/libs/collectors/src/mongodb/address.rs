//! Parses MongoDB connection strings such as `mongodb://name:password@host:27017/?tls=true`.

use hickory_resolver::{TokioResolver, proto::rr::RData};
use syntax::Secret;

use super::{auth::UserCredentials, error::MongoError};
use crate::dial::decoded;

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

/// TLS options of a connection string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// Path of the CA certificate file.
    pub ca_file: String,
    /// Path of the file with the client certificate and key.
    pub certificate_file: String,
    /// Whether to skip verification of the server certificate.
    pub is_insecure: bool,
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
            .map(|host| place(host, is_service))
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
                name: decoded(name),
                password: Secret::new(decoded(password)),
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
                (_, database) => decoded(database),
            };
        }
        Ok(address)
    }

    /// Returns the hosts as written, for the `instance` label.
    pub fn place(text: &str) -> String {
        let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
        let rest = rest.split('?').next().unwrap_or_default();
        let rest = rest.rsplit_once('@').map_or(rest, |(_, rest)| rest);
        rest.split('/').next().unwrap_or_default().to_owned()
    }

    /// Applies options such as `authSource=admin&tls=true`. Write concern and pool options are
    /// irrelevant and ignored.
    fn parse_options(&mut self, options: &str) {
        for option in options.split('&') {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            let (value, is_set) = (decoded(value), value == "true");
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
                    account.mechanism = Some(value);
                }
                "directconnection" => self.is_direct = is_set,
                "tls" | "ssl" => {
                    self.tls = is_set.then(|| self.tls.take().unwrap_or_default());
                }
                "tlscafile" => self.tls.get_or_insert_default().ca_file = value,
                "tlscertificatekeyfile" => {
                    self.tls.get_or_insert_default().certificate_file = value;
                }
                "tlsinsecure" | "tlsallowinvalidcertificates" | "tlsallowinvalidhostnames"
                    if is_set =>
                {
                    self.tls.get_or_insert_default().is_insecure = true;
                }
                _ => {}
            }
        }
    }

    /// Returns the servers and credentials, resolving `mongodb+srv://` through DNS.
    ///
    /// # Errors
    /// If the lookup fails or finds no servers.
    pub(super) async fn servers(
        &self,
    ) -> Result<(Vec<String>, Option<UserCredentials>), MongoError> {
        let mut account = self.account.clone();
        let (true, [host]) = (self.is_service, &self.hosts[..]) else {
            return Ok((self.hosts.clone(), account));
        };
        let resolver = TokioResolver::builder_tokio().and_then(|builder| builder.build());
        let resolver = resolver.map_err(|error| MongoError::Resolver(error.into()))?;
        let found = resolver.srv_lookup(format!("_mongodb._tcp.{host}.")).await;
        let found = found.map_err(|error| MongoError::SrvLookup {
            host: host.to_owned(),
            source: error.into(),
        })?;
        let servers = found
            .answers()
            .iter()
            .filter_map(|record| match &record.data {
                RData::SRV(server) => within(host, &server.target.to_utf8(), server.port),
                _ => None,
            });
        let servers: Vec<String> = servers.collect();
        if servers.is_empty() {
            return Err(MongoError::SrvEmpty(host.to_owned()));
        }
        // The TXT record holds options, of which only `authSource` is relevant.
        if let (Some(account), false) = (&mut account, self.has_source)
            && let Ok(found) = resolver.txt_lookup(format!("{host}.")).await
        {
            let texts = found.answers().iter().map(|record| record.data.to_string());
            for text in texts {
                let mut options = text.trim_matches('"').split('&');
                let source = options.find_map(|option| option.strip_prefix("authSource="));
                account.source = source.map_or_else(|| account.source.clone(), decoded);
            }
        }
        Ok((servers, account))
    }
}

/// Accepts an SRV target only within the host's domain, so that a DNS response cannot direct the
/// password elsewhere.
fn within(host: &str, server: &str, port: u16) -> Option<String> {
    let (_, domain) = host.split_once('.')?;
    let server = server.trim_end_matches('.');
    let rest = server.strip_suffix(domain)?;
    rest.ends_with('.').then(|| format!("{server}:{port}"))
}

/// Adds the default port to a host, leaving socket paths unchanged.
fn place(host: &str, is_service: bool) -> String {
    let host = decoded(host);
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
    fn parses_connection_strings() {
        let text = "mongodb://me:p%40ss@a,b:1/shop?replicaSet=rs&tlsCAFile=/ca.pem&unknown=1";
        let address = ConnectionString::parse(text).unwrap();
        assert_eq!(address.hosts, ["a:27017", "b:1"]);
        let account = address.account.unwrap();
        assert_eq!((&*account.name, account.password.expose()), ("me", "p@ss"));
        assert_eq!((&*account.source, account.mechanism), ("shop", None));
        assert_eq!(address.tls.unwrap().ca_file, "/ca.pem");
        assert_eq!(ConnectionString::place(text), "a,b:1");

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
        assert_eq!(
            within("c.x.example", "a.x.example.", 1).unwrap(),
            "a.x.example:1"
        );
        assert!(within("c.x.example", "a.y.example.", 1).is_none());
        for wrong in ["localhost", "mongodb://", "http://a", "mongodb+srv://a,b"] {
            assert!(ConnectionString::parse(wrong).is_err(), "{wrong}");
        }
    }
}
