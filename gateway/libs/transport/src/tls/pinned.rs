//! Mutual TLS with pinned certificates, for processes that already know each other's fingerprints.
//! No CA is involved.

use std::{fmt, sync::Arc};

use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
    version::TLS13,
};
use sha2::{Digest, Sha256};

use super::{ClientTls, ServerTls, TlsError, signatures::SignatureAlgorithms};

/// The subject of the certificates. It is not verified.
const SUBJECT: &str = "corten";

/// Only HTTP/2 is offered.
const PROTOCOL: &[u8] = b"h2";

/// The SHA-256 of a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct CertificateFingerprint(pub [u8; 32]);

/// This process's certificate and private key. They are generated at startup, and the key is never
/// stored or sent.
pub struct NodeIdentity {
    certificate: CertificateDer<'static>,
    key: PrivatePkcs8KeyDer<'static>,
}

/// Decides whether a fingerprint is currently trusted.
pub type TrustedFingerprints = Arc<dyn Fn(CertificateFingerprint) -> bool + Send + Sync>;

impl NodeIdentity {
    /// Generates a self-signed certificate.
    ///
    /// # Errors
    /// If the system provides no randomness.
    pub fn generate() -> Result<Self, TlsError> {
        let generated = rcgen::generate_simple_self_signed(vec![SUBJECT.to_owned()]);
        let generated = generated.map_err(TlsError::Generate)?;
        Ok(Self {
            certificate: generated.cert.der().clone(),
            key: PrivatePkcs8KeyDer::from(generated.signing_key.serialize_der()),
        })
    }

    /// The fingerprint that peers pin.
    pub fn fingerprint(&self) -> CertificateFingerprint {
        CertificateFingerprint::from_der(&self.certificate)
    }

    /// Returns a server configuration that only accepts trusted clients.
    ///
    /// # Errors
    /// If rustls rejects the certificate.
    pub fn server(&self, trusted: TrustedFingerprints) -> Result<ServerTls, TlsError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let mut config = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(TlsError::Rustls)?
            .with_client_cert_verifier(PinnedVerifier::new(provider, trusted))
            .with_single_cert(vec![self.certificate.clone()], self.key())
            .map_err(TlsError::Rustls)?;
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(ServerTls::fixed(config))
    }

    /// Returns a client configuration that only accepts trusted servers.
    ///
    /// # Errors
    /// If rustls rejects the certificate.
    pub fn client(&self, trusted: TrustedFingerprints) -> Result<ClientTls, TlsError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let mut config = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(TlsError::Rustls)?
            .dangerous()
            .with_custom_certificate_verifier(PinnedVerifier::new(provider, trusted))
            .with_client_auth_cert(vec![self.certificate.clone()], self.key())
            .map_err(TlsError::Rustls)?;
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(ClientTls::fixed(config))
    }

    fn key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.key.clone_key())
    }
}

impl fmt::Debug for NodeIdentity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "NodeIdentity({})", self.fingerprint())
    }
}

impl CertificateFingerprint {
    fn from_der(certificate: &CertificateDer<'_>) -> Self {
        Self(Sha256::digest(certificate).into())
    }
}

impl fmt::Display for CertificateFingerprint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .try_for_each(|byte| write!(formatter, "{byte:02x}"))
    }
}

impl fmt::Debug for CertificateFingerprint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{self}")
    }
}

/// Verifies client and server certificates by fingerprint.
struct PinnedVerifier {
    signatures: SignatureAlgorithms,
    trusted: TrustedFingerprints,
}

impl PinnedVerifier {
    fn new(provider: Arc<CryptoProvider>, trusted: TrustedFingerprints) -> Arc<Self> {
        let signatures = SignatureAlgorithms(provider);
        Arc::new(Self {
            signatures,
            trusted,
        })
    }

    fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let fingerprint = CertificateFingerprint::from_der(certificate);
        if (self.trusted)(fingerprint) {
            Ok(())
        } else {
            Err(Error::General(format!(
                "the certificate {fingerprint} does not belong to a cluster member"
            )))
        }
    }
}

impl fmt::Debug for PinnedVerifier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Pinned")
    }
}

impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(end_entity)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.tls12(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.tls13(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures.schemes()
    }
}

impl ClientCertVerifier for PinnedVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(end_entity)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.tls12(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.tls13(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures.schemes()
    }
}
