//! Errors in the TLS configuration of a server or client.

use std::path::PathBuf;

use rustls::server::VerifierBuilderError;

use super::pem::PemError;
use crate::AnyError;

/// Why a TLS configuration cannot be built. The message names the invalid setting or file.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A certificate or key cannot be read.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// A server has no certificate.
    #[error("a TLS server needs a certificate and its key: set cert_file and key_file")]
    NoServerCertificate,
    /// A certificate is configured without a key.
    #[error("a certificate needs its key: set key_file or key_pem")]
    MissingKey,
    /// A key is configured without a certificate.
    #[error("a key needs its certificate: set cert_file or cert_pem")]
    MissingCertificate,
    /// The key is not supported, or does not belong to the certificate.
    #[error("cannot use the certificate in {certificate} with the key in {key}: {source}")]
    KeyPair {
        certificate: String,
        key: String,
        source: rustls::Error,
    },
    /// The system's certificate store is empty.
    #[error(
        "the system has no CA certificates: install the ca-certificates package, or configure a \
         CA file"
    )]
    NoSystemCa,
    /// None of the configured CA certificates is usable.
    #[error("cannot trust a certificate in {origin}: {source}")]
    InvalidCa {
        origin: String,
        source: rustls::Error,
    },
    /// The CAs cannot be used to verify clients.
    #[error("cannot verify client certificates with {origin}: {source}")]
    ClientVerifier {
        origin: String,
        source: VerifierBuilderError,
    },
    /// The file of revocation lists is unreadable or invalid.
    #[error("cannot read revocation lists from {}: {source}", path.display())]
    RevocationList { path: PathBuf, source: AnyError },
    /// A revocation list is configured, but would have no effect.
    #[error("client_crl_file requires that client certificates are verified: set a client CA")]
    RevocationWithoutVerification,
    /// `min_version` or `max_version` is not a TLS version.
    #[error("{argument} = {name:?} is not a TLS version, use \"1.2\" or \"1.3\"")]
    UnknownVersion {
        argument: &'static str,
        name: String,
    },
    /// `max_version` is below TLS 1.2.
    #[error(
        "max_version = {0:?} is not supported: TLS 1.0 and 1.1 are insecure, use \"1.2\" or \
         \"1.3\""
    )]
    InsecureMaxVersion(String),
    /// `min_version` is above `max_version`.
    #[error("min_version of TLS must not be above max_version")]
    VersionOrder,
    /// No cipher suite works with the allowed versions.
    #[error("TLS versions and cipher suites are incompatible: {0}")]
    IncompatibleSuites(#[source] rustls::Error),
    /// A cipher suite is unknown.
    #[error(
        "cipher suite {name:?} is not supported: suites without forward secrecy or authenticated \
         encryption are not offered; use one of {}",
        offered.join(", ")
    )]
    UnsupportedSuite { name: String, offered: Vec<String> },
    /// A key exchange group is unknown.
    #[error(
        "curve {0:?} is not supported, use \"X25519MLKEM768\", \"X25519\", \"P256\" or \"P384\""
    )]
    UnsupportedCurve(String),
    /// A self-signed certificate cannot be generated.
    #[error("failed to generate a certificate: {0}")]
    Generate(#[source] rcgen::Error),
    /// rustls rejects a generated certificate.
    #[error(transparent)]
    Rustls(rustls::Error),
}
