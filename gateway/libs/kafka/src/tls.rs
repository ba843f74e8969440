//! TLS settings for librdkafka's OpenSSL.

use std::{fmt, fs::File, os::fd::AsRawFd, sync::Arc};

use rdkafka::ClientConfig;

use crate::{BoxError, tunnel::BrokerTunnel};

/// Provides the current TLS settings. It is called often, and clients reconnect when the settings
/// change.
pub trait TlsProvider: fmt::Debug + Send + Sync {
    /// Returns the current settings.
    ///
    /// # Errors
    /// If a certificate or key is missing or invalid.
    fn current(&self) -> Result<Arc<TlsOptions>, BoxError>;

    /// The tunnel that encrypts the connections, if librdkafka cannot apply the settings.
    fn tunnel(&self) -> Option<Arc<BrokerTunnel>>;
}

/// An open file of `TRUSTED CERTIFICATE` blocks. OpenSSL ends a chain at such a certificate even if
/// it is not a root, but librdkafka reads them only from a file.
#[derive(Debug)]
pub struct TrustAnchorFile(pub File);

impl TrustAnchorFile {
    /// The path under which this process can open the file again.
    pub fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.0.as_raw_fd())
    }
}

/// The content is derived from [`TlsOptions::ca_pem`], so it need not be compared.
impl PartialEq for TrustAnchorFile {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for TrustAnchorFile {}

/// TLS settings. An empty string is unset.
#[derive(Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// The trusted CA certificates.
    pub ca_pem: String,
    /// The configured CAs among `ca_pem`, which may be intermediate ones.
    pub anchors: Option<TrustAnchorFile>,
    /// The client certificate and its chain.
    pub certificate_pem: String,
    /// The key of the client certificate.
    pub key_pem: String,
    /// The TLS 1.2 cipher suites, in OpenSSL's syntax.
    pub cipher_suites: String,
    /// The key exchange groups, in OpenSSL's syntax.
    pub curves: String,
    /// Whether a broker's certificate must be signed by a trusted CA, and name the broker's host.
    pub verifies_chain: bool,
}

impl TlsOptions {
    pub(crate) fn apply(&self, config: &mut ClientConfig) {
        for (name, value) in [
            ("ssl.ca.pem", &self.ca_pem),
            ("ssl.certificate.pem", &self.certificate_pem),
            ("ssl.key.pem", &self.key_pem),
            ("ssl.cipher.suites", &self.cipher_suites),
            ("ssl.curves.list", &self.curves),
        ] {
            if !value.is_empty() {
                config.set(name, value);
            }
        }
        if let Some(anchors) = &self.anchors {
            config.set("ssl.ca.location", anchors.path());
        }
        let identification = if self.verifies_chain { "https" } else { "none" };
        config
            .set(
                "enable.ssl.certificate.verification",
                self.verifies_chain.to_string(),
            )
            .set("ssl.endpoint.identification.algorithm", identification);
    }
}

impl fmt::Debug for TlsOptions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TlsOptions").finish_non_exhaustive()
    }
}
