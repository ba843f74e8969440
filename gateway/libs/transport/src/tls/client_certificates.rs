//! How a TLS server requests and verifies client certificates.

use std::{path::Path, sync::Arc};

use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, UnixTime},
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use super::{
    TlsError, pem::PemSource, revocation::RevokedCertificates, signatures::SignatureAlgorithms,
    trust::TrustedRoots, x509::PeerRole,
};

/// The client certificate policy of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientCertificates {
    /// No certificate is requested.
    Unasked,
    /// A certificate is requested, but not verified.
    Unchecked {
        /// Whether clients without a certificate are refused.
        required: bool,
        /// The CAs that are advertised to help clients choose a certificate.
        hints: Option<PemSource>,
    },
    /// A certificate is requested and verified.
    Checked {
        /// Whether clients without a certificate are refused.
        required: bool,
        /// The trusted CAs. The default is the system's.
        authorities: Option<PemSource>,
    },
}

impl ClientCertificates {
    /// Returns the rustls verifier, or `None` if no certificate is requested.
    pub(super) fn verifier(
        &self,
        provider: &Arc<CryptoProvider>,
        crl_file: Option<&Path>,
    ) -> Result<Option<Arc<dyn ClientCertVerifier>>, TlsError> {
        if crl_file.is_some() && !matches!(self, Self::Checked { .. }) {
            return Err(TlsError::RevocationWithoutVerification);
        }

        match self {
            Self::Unasked => Ok(None),
            Self::Unchecked { required, hints } => {
                let roots = hints.as_ref().map(TrustedRoots::from_pem).transpose()?;
                Ok(Some(Arc::new(AcceptAnyClientVerifier {
                    signatures: SignatureAlgorithms(provider.clone()),
                    required: *required,
                    hints: roots
                        .map(|roots| roots.store().subjects())
                        .unwrap_or_default(),
                })))
            }
            Self::Checked {
                required,
                authorities,
            } => {
                let roots = match authorities {
                    Some(authorities) => TrustedRoots::from_pem(authorities)?,
                    None => TrustedRoots::system()?,
                };
                let revoked = crl_file.map(RevokedCertificates::load).transpose()?;

                let store = Arc::new(roots.store().clone());
                let mut builder =
                    WebPkiClientVerifier::builder_with_provider(store, provider.clone());
                if !required {
                    builder = builder.allow_unauthenticated();
                }
                let webpki = builder.build().map_err(|source| {
                    let origin = authorities.as_ref().map(PemSource::origin);
                    let origin = origin.unwrap_or_else(|| "the system's CAs".to_owned());
                    TlsError::ClientVerifier { origin, source }
                })?;

                Ok(Some(Arc::new(ClientVerifier {
                    webpki,
                    roots,
                    revoked: revoked.unwrap_or_default(),
                    signatures: SignatureAlgorithms(provider.clone()),
                })))
            }
        }
    }

    /// The configured CAs, whether they are trusted or only advertised.
    pub(super) fn ca_certificates(&self) -> Option<&PemSource> {
        match self {
            Self::Unasked => None,
            Self::Unchecked { hints, .. } => hints.as_ref(),
            Self::Checked { authorities, .. } => authorities.as_ref(),
        }
    }
}

#[derive(Debug)]
struct ClientVerifier {
    webpki: Arc<dyn ClientCertVerifier>,
    roots: Arc<TrustedRoots>,
    revoked: RevokedCertificates,
    signatures: SignatureAlgorithms,
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.webpki.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.webpki.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if intermediates
            .iter()
            .chain([end_entity])
            .any(|certificate| self.revoked.contains(certificate))
        {
            return Err(rustls::CertificateError::Revoked.into());
        }

        let algorithms = &self.signatures.0.signature_verification_algorithms;
        let direct_root =
            self.roots
                .find_direct_root(end_entity, PeerRole::Client, algorithms, now)?;
        if direct_root.is_some() {
            return Ok(ClientCertVerified::assertion());
        }
        self.webpki
            .verify_client_cert(end_entity, intermediates, now)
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

/// Accepts any certificate, but still verifies that the client holds its private key.
#[derive(Debug)]
struct AcceptAnyClientVerifier {
    signatures: SignatureAlgorithms,
    required: bool,
    hints: Vec<DistinguishedName>,
}

impl ClientCertVerifier for AcceptAnyClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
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
