//! The `tls` block of clients.

use std::{sync::Arc, time::Duration};

use engine::{
    graph::ComponentError,
    net::tls::{ClientTls, TlsSettings, list_ignored_settings},
};
use support::{
    ArgumentError,
    tls::{self, TpmBlock, pem},
};
use syntax::Secret;

/// TLS settings for the connection to the server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct ClientTlsBlock {
    /// Path of the CA certificates that verify the server.
    #[attr(default, file)]
    pub ca_file: String,
    /// PEM-encoded CA certificates, instead of `ca_file`.
    #[attr(default)]
    pub ca_pem: String,
    /// Path of the client certificate.
    #[attr(default, file)]
    pub cert_file: String,
    /// PEM-encoded client certificate, instead of `cert_file`.
    #[attr(default)]
    pub cert_pem: String,
    /// TLS 1.2 cipher suites to offer. If empty, all secure suites are offered.
    #[attr(default)]
    pub cipher_suites: Vec<String>,
    /// Key exchange groups in order of preference: `X25519MLKEM768`, `X25519`, `P256` or
    /// `P384`.
    #[attr(default)]
    pub curve_preferences: Vec<String>,
    /// Whether `cipher_suites` may include insecure suites.
    #[attr(default = false, unused = "insecure cipher suites are never offered")]
    pub include_insecure_cipher_suites: bool,
    /// Whether to trust the system's CA certificates in addition to `ca_file` or `ca_pem`.
    #[attr(default = false)]
    pub include_system_ca_certs_pool: bool,
    /// Disables TLS. For HTTP, the URL scheme decides instead.
    #[attr(default = false)]
    pub insecure: bool,
    /// Disables verification of the server certificate. Anyone on the network path can then read
    /// and modify the traffic.
    #[attr(default = false)]
    pub insecure_skip_verify: bool,
    /// Path of the client certificate's private key.
    #[attr(default, file)]
    pub key_file: String,
    /// PEM-encoded private key, instead of `key_file`.
    #[attr]
    pub key_pem: Option<Secret>,
    /// Maximum TLS version.
    #[attr(default = "TLS 1.3")]
    pub max_version: String,
    /// Minimum TLS version. 1.0 and 1.1 are treated as 1.2.
    #[attr(default = "TLS 1.2")]
    pub min_version: String,
    /// How often to reload the certificate files.
    #[attr(
        default = "0s",
        unused = "changed files are always reloaded within a second"
    )]
    pub reload_interval: Duration,
    /// The name to verify the server certificate against. Defaults to the endpoint's host.
    #[attr(default)]
    pub server_name: String,
    /// Loads the private key from a Trusted Platform Module (TPM). Not supported: `enabled` must be
    /// false.
    #[block]
    pub tpm: Option<TpmBlock>,
}

/// Checks that the certificate files exist.
///
/// # Errors
/// Names the missing file.
pub fn ready(tls: Option<&Arc<ClientTls>>) -> Result<(), ComponentError> {
    tls.map_or(Ok(()), |tls| tls.config().map(drop))
        .map_err(ComponentError::from)
}

impl ClientTlsBlock {
    /// Builds the client's TLS configuration with these ALPN protocols. Missing files may appear
    /// later.
    ///
    /// # Errors
    /// Fails with a message that names the invalid argument or file.
    pub fn client(
        &self,
        protocols: &'static [&'static str],
    ) -> Result<Arc<ClientTls>, ComponentError> {
        let key_pem = self.key_pem.as_ref().map_or("", Secret::expose);
        let settings = TlsSettings {
            ca: pem((&self.ca_file, &self.ca_pem)),
            system_ca: self.include_system_ca_certs_pool,
            certificate: pem((&self.cert_file, &self.cert_pem)),
            key: pem((&self.key_file, key_pem)),
            min_version: self.min_version.clone(),
            max_version: self.max_version.clone(),
            cipher_suites: self.cipher_suites.clone(),
            curves: self.curve_preferences.clone(),
        };
        Ok(
            ClientTls::awaiting_files(settings, self.insecure_skip_verify, protocols)
                .map(Arc::new)?,
        )
    }

    /// Whether `ca_file` or `ca_pem` is set.
    pub fn has_ca(&self) -> bool {
        !self.ca_file.is_empty() || !self.ca_pem.is_empty()
    }

    /// The warning for a CA that `insecure` leaves without effect.
    pub fn unused_ca_warning(&self) -> Option<&'static str> {
        (self.insecure && self.has_ca()).then_some(
            "has a CA, which is ignored because insecure = true disables TLS. The Collector would \
             use TLS here; to do the same, remove insecure",
        )
    }

    /// Returns `server_name`, if it is set.
    pub fn server_name(&self) -> Option<String> {
        Some(self.server_name.clone()).filter(|name| !name.is_empty())
    }

    fn check(&self) -> Result<(), ArgumentError> {
        let key_pem = self.key_pem.as_ref().map_or("", Secret::expose);
        tls::check([
            ("ca_pem", (&self.ca_file, &self.ca_pem)),
            ("cert_pem", (&self.cert_file, &self.cert_pem)),
            ("key_pem", (&self.key_file, key_pem)),
        ])
    }

    fn warnings(&self) -> Vec<(&'static str, String)> {
        list_ignored_settings(
            &self.min_version,
            &self.cipher_suites,
            &self.curve_preferences,
        )
    }
}
