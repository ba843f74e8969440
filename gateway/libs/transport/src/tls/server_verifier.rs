//! The verifier of server certificates that all clients share.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, Error, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use super::{
    signatures::SignatureAlgorithms,
    trust::TrustedRoots,
    x509::{CertificateParts, PeerRole},
};

/// How much of a server's identity is verified.
#[derive(Clone, Debug)]
pub enum VerifyMode {
    /// The chain and the host name.
    Full(Arc<TrustedRoots>),
    /// The chain, for any host name.
    ChainOnly(Arc<TrustedRoots>),
    /// Only that the server holds its certificate's key, which channel binding depends on.
    KeyOnly,
    /// Not even the handshake signature: an attacker could present any certificate anyway, and old
    /// devices use keys that rustls cannot verify.
    Skip,
}

/// Verifies server certificates.
#[derive(Debug)]
pub struct ServerVerifier {
    mode: VerifyMode,
    signatures: SignatureAlgorithms,
}

impl ServerVerifier {
    /// Creates a verifier.
    pub fn new(mode: VerifyMode) -> Self {
        Self {
            mode,
            signatures: SignatureAlgorithms(Arc::new(aws_lc_rs::default_provider())),
        }
    }

    /// Returns when each chain from `leaf` to a trusted CA expires, as Unix times. Cross-signed CAs
    /// give several chains.
    pub fn chain_expiries(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Vec<i64> {
        let (VerifyMode::Full(roots) | VerifyMode::ChainOnly(roots)) = &self.mode else {
            return Vec::new();
        };

        let algorithms = &self.signatures.0.signature_verification_algorithms;
        roots.chain_expiries(leaf, intermediates, algorithms, now)
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (VerifyMode::Full(roots) | VerifyMode::ChainOnly(roots)) = &self.mode else {
            return Ok(ServerCertVerified::assertion());
        };

        let algorithms = &self.signatures.0.signature_verification_algorithms;
        let direct_root = roots.find_direct_root(leaf, PeerRole::Server, algorithms, now)?;
        if direct_root.is_none() {
            let parsed = ParsedCertificate::try_from(leaf)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots.store(),
                intermediates,
                now,
                algorithms.all,
            )?;
        }

        if matches!(self.mode, VerifyMode::Full(_)) {
            verify_host_name(leaf, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.mode {
            VerifyMode::Skip => Ok(HandshakeSignatureValid::assertion()),
            _ => self.signatures.tls12(message, certificate, signature),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.mode {
            VerifyMode::Skip => Ok(HandshakeSignatureValid::assertion()),
            _ => self.signatures.tls13(message, certificate, signature),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.signatures.schemes();
        if matches!(self.mode, VerifyMode::Skip) {
            schemes.extend([
                SignatureScheme::ECDSA_SHA1_Legacy,
                SignatureScheme::RSA_PKCS1_SHA1,
            ]);
        }
        schemes
    }
}

/// Also accepts wildcards over a single label, such as `*.lan`, which Go allows and webpki does not.
fn verify_host_name(leaf: &CertificateDer<'_>, server_name: &ServerName<'_>) -> Result<(), Error> {
    let Err(error) = verify_server_name(&ParsedCertificate::try_from(leaf)?, server_name) else {
        return Ok(());
    };

    let parts = CertificateParts::parse(leaf).ok_or(CertificateError::BadEncoding)?;
    match server_name {
        ServerName::DnsName(host) if parts.has_wildcard_for(host.as_ref()) => Ok(()),
        _ => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;
    use crate::tls::x509::tests::{issuer, to_v1};

    #[test]
    fn wildcard_matches_one_label_of_a_dns_name() {
        for (pattern, host, is_accepted) in [
            ("*.lan", "nas.LAN", true),
            ("*.lan", "lan", false),
            ("*.lan", "a.nas.lan", false),
            ("*.lan", "nas.wlan", false),
            ("*.0.0.1", "127.0.0.1", false),
        ] {
            let result = verify_host_name(issuer(pattern).der(), &host.try_into().unwrap());
            assert_eq!(result.is_ok(), is_accepted, "{pattern}, {host}: {result:?}");
        }
    }

    #[test]
    fn chain_only_mode_needs_the_issuer_but_not_the_name() {
        let ca = issuer("ca");
        let impostor = issuer("ca");
        let params = CertificateParams::new(["database".to_owned()]).unwrap();
        let leaf = params
            .signed_by(&KeyPair::generate().unwrap(), &ca)
            .unwrap();
        let host = ServerName::try_from("other").unwrap();

        for certificate in [leaf.der().clone(), to_v1(leaf.der(), ca.key())] {
            for (trusted, is_accepted) in [(&ca, true), (&impostor, false)] {
                let roots = Arc::new(TrustedRoots::new(vec![trusted.der().clone()]));
                let verifier = ServerVerifier::new(VerifyMode::ChainOnly(roots));
                let result =
                    verifier.verify_server_cert(&certificate, &[], &host, &[], UnixTime::now());
                assert_eq!(result.is_ok(), is_accepted, "{result:?}");
            }
        }
    }
}
