//! Verifies handshake signatures, which prove that a peer holds its certificate's key. All custom
//! certificate verifiers share this.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{
        CryptoProvider, verify_tls12_signature, verify_tls13_signature,
        verify_tls13_signature_with_raw_key,
    },
    pki_types::CertificateDer,
    server::ParsedCertificate,
};

use super::x509::CertificateParts;

/// The algorithms of a provider.
#[derive(Clone, Debug)]
pub(super) struct SignatureAlgorithms(pub(super) Arc<CryptoProvider>);

impl SignatureAlgorithms {
    pub(super) fn tls12(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        let Some(legacy) = parse_unsupported(certificate) else {
            return verify_tls12_signature(message, certificate, signature, algorithms);
        };

        let mut schemes = algorithms.mapping.iter();
        let scheme = schemes.find(|(scheme, _)| *scheme == signature.scheme);
        let candidates = scheme.map_or(&[][..], |(_, candidates)| candidates);
        if legacy.has_signed(message, signature.signature(), candidates) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    pub(super) fn tls13(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        match parse_unsupported(certificate) {
            Some(legacy) => {
                verify_tls13_signature_with_raw_key(message, &legacy.key(), signature, algorithms)
            }
            None => verify_tls13_signature(message, certificate, signature, algorithms),
        }
    }

    pub(super) fn schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

/// Parses a certificate that webpki cannot parse, such as X.509 v1.
fn parse_unsupported<'a>(certificate: &'a CertificateDer<'_>) -> Option<CertificateParts<'a>> {
    match ParsedCertificate::try_from(certificate) {
        Ok(_) => None,
        Err(_) => CertificateParts::parse(certificate),
    }
}
