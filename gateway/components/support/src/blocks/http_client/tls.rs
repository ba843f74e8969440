//! The `tls_config` block of Prometheus-style clients.

use std::sync::Arc;

use engine::net::{
    client_certificates::ClientCertificates,
    tls::{ClientTls, ServerTls, TlsError, TlsSettings, list_ignored_settings},
};
use syntax::Secret;

use crate::{
    ArgumentError,
    tls::{check, pem},
};

/// An invalid `tls_config` block.
#[derive(Debug, thiserror::Error)]
#[error("tls_config: {0}")]
pub struct TlsConfigError(#[source] Box<TlsError>);

impl TlsConfigError {
    fn new(source: TlsError) -> Self {
        Self(Box::new(source))
    }
}

/// TLS settings: trusted CAs and the certificate to present.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct TlsConfig {
    /// File with the CA certificates used to verify the server. Defaults to the system CAs.
    #[attr(file, default)]
    pub ca_file: String,
    /// PEM-encoded CA certificates used to verify the server.
    #[attr(default)]
    pub ca_pem: String,
    /// File with the client certificate.
    #[attr(file, default)]
    pub cert_file: String,
    /// PEM-encoded client certificate.
    #[attr(default)]
    pub cert_pem: String,
    /// TLS 1.2 cipher suites to offer. If empty, all secure suites are offered.
    #[attr(default)]
    pub cipher_suites: Vec<String>,
    /// Key exchange groups in order of preference: `X25519MLKEM768`, `X25519`, `P256` or `P384`.
    #[attr(default)]
    pub curve_preferences: Vec<String>,
    /// Whether to trust the system's CA certificates in addition to `ca_file` or `ca_pem`.
    #[attr(default = false)]
    pub include_system_ca_certs_pool: bool,
    /// Disables verification of the server certificate. This allows man-in-the-middle attacks.
    #[attr(default = false)]
    pub insecure_skip_verify: bool,
    /// File with the private key of the client certificate.
    #[attr(file, default)]
    pub key_file: String,
    /// PEM-encoded private key of the client certificate.
    #[attr]
    pub key_pem: Option<Secret>,
    /// Maximum TLS version: `TLS12` or `TLS13`.
    #[attr(default)]
    pub max_version: String,
    /// Minimum TLS version: `TLS12` or `TLS13`. Older versions are treated as `TLS12`.
    #[attr(default)]
    pub min_version: String,
    /// Name to verify the server certificate against. Defaults to the host in the URL.
    #[attr(default)]
    pub server_name: String,
}

impl TlsConfig {
    /// Loads the certificates for a client that offers the given ALPN protocols.
    ///
    /// # Errors
    /// The message names the invalid argument or file.
    pub fn client(
        &self,
        protocols: &'static [&'static str],
    ) -> Result<Arc<ClientTls>, TlsConfigError> {
        ClientTls::new(self.settings(), self.insecure_skip_verify, protocols)
            .map(Arc::new)
            .map_err(TlsConfigError::new)
    }

    /// Loads the certificates for a server. If CAs are configured, clients must present a
    /// certificate signed by one of them.
    ///
    /// # Errors
    /// The message names the invalid argument or file.
    pub fn server(&self, crl_file: Option<&str>) -> Result<ServerTls, TlsConfigError> {
        let clients = match pem((&self.ca_file, &self.ca_pem)) {
            None => ClientCertificates::Unasked,
            authorities => ClientCertificates::Checked {
                required: true,
                authorities,
            },
        };
        ServerTls::with_revocations(self.settings(), clients, crl_file, &[])
            .map_err(TlsConfigError::new)
    }

    /// Returns the arguments that are set but apply only to clients.
    pub fn unused_by_servers(&self) -> impl Iterator<Item = &'static str> {
        let of_clients = [
            (
                "include_system_ca_certs_pool",
                self.include_system_ca_certs_pool,
            ),
            ("insecure_skip_verify", self.insecure_skip_verify),
            ("server_name", !self.server_name.is_empty()),
        ];
        let given = of_clients.into_iter();
        given.filter_map(|(argument, is_given)| is_given.then_some(argument))
    }

    fn warnings(&self) -> Vec<(&'static str, String)> {
        list_ignored_settings(
            &self.min_version,
            &self.cipher_suites,
            &self.curve_preferences,
        )
    }

    fn settings(&self) -> TlsSettings {
        TlsSettings {
            ca: pem((&self.ca_file, &self.ca_pem)),
            certificate: pem((&self.cert_file, &self.cert_pem)),
            key: pem((&self.key_file, self.key())),
            system_ca: self.include_system_ca_certs_pool,
            min_version: self.min_version.clone(),
            max_version: self.max_version.clone(),
            cipher_suites: self.cipher_suites.clone(),
            curves: self.curve_preferences.clone(),
        }
    }

    /// Returns `server_name` if it is set.
    pub fn server_name(&self) -> Option<String> {
        Some(self.server_name.clone()).filter(|name| !name.is_empty())
    }

    fn key(&self) -> &str {
        self.key_pem.as_ref().map_or("", Secret::expose)
    }

    fn check(&self) -> Result<(), ArgumentError> {
        let pairs = [
            ("ca_pem", (self.ca_file.as_str(), self.ca_pem.as_str())),
            (
                "cert_pem",
                (self.cert_file.as_str(), self.cert_pem.as_str()),
            ),
            ("key_pem", (self.key_file.as_str(), self.key())),
        ];
        check(pairs)?;

        let has = |index: usize| {
            let (_, (file, text)) = pairs[index];
            !file.is_empty() || !text.is_empty()
        };
        let certificate = argument_in_use("cert_file", &self.cert_file, "cert_pem");
        let key = argument_in_use("key_file", &self.key_file, "key_pem");
        match (has(1), has(2)) {
            (true, false) => {
                return Err(ArgumentError::new(
                    certificate,
                    "requires key_file or key_pem",
                ));
            }
            (false, true) => return Err(ArgumentError::new(key, "requires cert_file or cert_pem")),
            _ => {}
        }

        check_version("min_version", &self.min_version)?;
        check_version("max_version", &self.max_version)
    }
}

/// Accepts the Collector's spellings too, because its exporters are converted to this block.
fn check_version(argument: &'static str, version: &str) -> Result<(), ArgumentError> {
    match version {
        "" | "TLS10" | "TLS11" | "TLS12" | "TLS13" | "1.0" | "1.1" | "1.2" | "1.3" => Ok(()),
        _ => Err(ArgumentError::new(argument, "must be TLS12 or TLS13")),
    }
}

/// Returns the name of whichever argument is set: the file or the inline variant.
fn argument_in_use(file: &'static str, path: &str, text: &'static str) -> &'static str {
    if path.is_empty() { text } else { file }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::decode;

    #[test]
    fn incomplete_key_pair_error_names_the_argument() {
        for name in ["cert_file", "cert_pem", "key_file", "key_pem"] {
            let why = decode::<TlsConfig>(&format!("{name} = \"x\"")).unwrap_err();
            assert!(why.contains(&format!("{name} requires ")), "{why}");
        }
    }

    #[test]
    fn versions_and_curves_reach_the_client() {
        let build_client = |text: &str| {
            let text = format!("insecure_skip_verify = true\n{text}");
            decode::<TlsConfig>(&text).unwrap().client(&[])
        };

        let client = build_client("max_version = \"TLS12\"\ncurve_preferences = [\"P384\"]");
        let config = client.unwrap().config().unwrap();
        assert_eq!(config.crypto_provider().kx_groups.len(), 1);

        let error = build_client("min_version = \"1.3\"\nmax_version = \"TLS12\"").unwrap_err();
        assert!(error.to_string().contains("above max_version"), "{error}");
    }
}
