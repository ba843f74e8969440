//! How a TLS server requests and verifies client certificates.

use std::{path::Path, sync::Arc};

use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};

use super::{
    TlsError,
    pem::PemSource,
    revocation::RevokedCertificates,
    signatures::SignatureAlgorithms,
    trust::{TrustedRoots, add, add_system},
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

        let mut trusted = TrustedRoots::empty();
        match self {
            Self::Unasked => Ok(None),
            Self::Unchecked { required, hints } => {
                if let Some(hints) = hints {
                    add(&mut trusted, hints)?;
                }
                Ok(Some(Arc::new(AcceptAnyClientVerifier {
                    signatures: SignatureAlgorithms(provider.clone()),
                    required: *required,
                    hints: trusted.subjects(),
                })))
            }
            Self::Checked {
                required,
                authorities,
            } => {
                match authorities {
                    Some(authorities) => add(&mut trusted, authorities)?,
                    None => add_system(&mut trusted)?,
                }
                let revoked = crl_file.map(RevokedCertificates::load).transpose()?;
                let verifier =
                    trusted.of_clients(provider.clone(), *required, revoked.unwrap_or_default());
                let verifier = verifier.map_err(|source| {
                    let origin = authorities.as_ref().map(PemSource::origin);
                    let origin = origin.unwrap_or_else(|| "the system's CAs".to_owned());
                    TlsError::ClientVerifier { origin, source }
                })?;
                Ok(Some(verifier))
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
