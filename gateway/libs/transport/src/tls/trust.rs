//! Certificate verification: webpki's, plus two cases that Go also accepts.
//!
//! The first is a peer certificate that is itself in the CA file, as `openssl req -x509` creates
//! for a single server. The second is X.509 v1 client certificates, which `openssl x509 -req` long
//! created by default.

use std::sync::Arc;

use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use super::{
    TlsError, pem::PemSource, revocation::RevokedCertificates, signatures::SignatureAlgorithms,
    x509::CertificateParts,
};

/// A set of trusted CAs.
#[derive(Debug)]
pub(super) struct TrustedRoots {
    roots: RootCertStore,
    /// The explicitly configured certificates, which may include the peer's own.
    configured: Vec<CertificateDer<'static>>,
}

/// Adds the system's CAs.
pub(super) fn add_system(trusted: &mut TrustedRoots) -> Result<(), TlsError> {
    // Unparsable certificates are skipped, because system stores often contain some.
    let certificates = rustls_native_certs::load_native_certs().certs;
    trusted.roots.add_parsable_certificates(certificates);
    if trusted.roots.is_empty() {
        return Err(TlsError::NoSystemCa);
    }
    Ok(())
}

/// Adds the certificates in `ca`, of which at least one must be usable.
pub(super) fn add(trusted: &mut TrustedRoots, ca: &PemSource) -> Result<(), TlsError> {
    let mut added = 0;
    let mut last_error = None;
    for certificate in ca.certificates()? {
        match trusted.roots.add(certificate.clone()) {
            Ok(()) => {
                trusted.configured.push(certificate);
                added += 1;
            }
            Err(error) => last_error = Some(error),
        }
    }

    match last_error {
        Some(source) if added == 0 => Err(TlsError::InvalidCa {
            origin: ca.origin(),
            source,
        }),
        Some(error) => {
            tracing::warn!("ignoring a certificate in {}: {error}", ca.origin());
            Ok(())
        }
        None => Ok(()),
    }
}

impl TrustedRoots {
    /// Returns an empty set.
    pub(super) fn empty() -> Self {
        Self {
            roots: RootCertStore::empty(),
            configured: Vec::new(),
        }
    }

    /// The subject names of the CAs.
    pub(super) fn subjects(&self) -> Vec<DistinguishedName> {
        self.roots.subjects()
    }

    /// Returns a verifier for server certificates.
    ///
    /// # Errors
    /// If there is no CA.
    pub(super) fn of_servers(
        self,
        provider: Arc<CryptoProvider>,
    ) -> Result<Arc<dyn ServerCertVerifier>, VerifierBuilderError> {
        let builder =
            WebPkiServerVerifier::builder_with_provider(self.roots.into(), provider.clone());
        let webpki = builder.build()?;
        Ok(Arc::new(ServerVerifier {
            webpki,
            configured: self.configured,
            signatures: SignatureAlgorithms(provider),
        }))
    }

    /// Returns a verifier for client certificates.
    ///
    /// # Errors
    /// If there is no CA.
    pub(super) fn of_clients(
        self,
        provider: Arc<CryptoProvider>,
        required: bool,
        revoked: RevokedCertificates,
    ) -> Result<Arc<dyn ClientCertVerifier>, VerifierBuilderError> {
        let roots = Arc::new(self.roots);
        let builder = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        let builder = if required {
            builder
        } else {
            builder.allow_unauthenticated()
        };
        Ok(Arc::new(ClientVerifier {
            webpki: builder.build()?,
            roots,
            revoked,
            configured: self.configured,
            signatures: SignatureAlgorithms(provider),
        }))
    }
}

/// Whether a certificate is itself configured as a CA. Fails if it is expired or not yet valid.
fn is_configured(
    configured: &[CertificateDer<'static>],
    presented: &CertificateDer<'_>,
    now: UnixTime,
) -> Result<bool, Error> {
    if !configured.iter().any(|configured| configured == presented) {
        return Ok(false);
    }
    let certificate =
        CertificateParts::parse(presented).ok_or(rustls::CertificateError::BadEncoding)?;
    certificate.check_time(now)?;
    Ok(true)
}

#[derive(Debug)]
struct ServerVerifier {
    webpki: Arc<WebPkiServerVerifier>,
    configured: Vec<CertificateDer<'static>>,
    signatures: SignatureAlgorithms,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if is_configured(&self.configured, end_entity, now)? {
            verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
            return Ok(ServerCertVerified::assertion());
        }
        self.webpki
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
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

#[derive(Debug)]
struct ClientVerifier {
    webpki: Arc<dyn ClientCertVerifier>,
    roots: Arc<RootCertStore>,
    revoked: RevokedCertificates,
    configured: Vec<CertificateDer<'static>>,
    signatures: SignatureAlgorithms,
}

impl ClientVerifier {
    /// Whether this is an X.509 v1 certificate that a trusted CA has signed.
    fn is_signed_v1(&self, presented: &CertificateDer<'_>, now: UnixTime) -> Result<bool, Error> {
        let Some(legacy) = CertificateParts::parse(presented).filter(|parts| parts.is_v1) else {
            return Ok(false);
        };

        let algorithms = &self.signatures.0.signature_verification_algorithms;
        let mut roots = self.roots.roots.iter();
        if !roots.any(|root| legacy.is_signed_by(root, algorithms)) {
            return Ok(false);
        }
        legacy.check_time(now)?;
        Ok(true)
    }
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

        if is_configured(&self.configured, end_entity, now)?
            || self.is_signed_v1(end_entity, now)?
        {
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{CertificateParams, KeyPair};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;
    use crate::tls::{
        ClientTls, ServerTls, TlsSettings,
        client_certificates::ClientCertificates,
        x509::tests::{Issuer, issuer, to_v1},
    };

    /// PEM with these certificates.
    fn pem(certificates: &[CertificateDer<'_>]) -> PemSource {
        let block = |certificate: &CertificateDer<'_>| {
            let text = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, certificate);
            format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
        };
        PemSource::Text(certificates.iter().map(block).collect())
    }

    /// Returns an X.509 v1 certificate and its key.
    fn issue_v1(issuer: &Issuer) -> (PemSource, PemSource) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        let new = params.signed_by(&key, issuer).unwrap();
        let legacy = to_v1(new.der(), issuer.key());
        (pem(&[legacy]), PemSource::Text(key.serialize_pem()))
    }

    fn own(issuer: &Issuer) -> (PemSource, PemSource) {
        (
            pem(&[issuer.der().clone()]),
            PemSource::Text(issuer.key().serialize_pem()),
        )
    }

    fn settings(
        ca: Option<&Issuer>,
        identity: Option<(PemSource, PemSource)>,
        version: &str,
    ) -> TlsSettings {
        let (certificate, key) = identity.unzip();
        TlsSettings {
            ca: ca.map(|ca| own(ca).0),
            certificate,
            key,
            max_version: version.to_owned(),
            ..TlsSettings::default()
        }
    }

    /// Performs a handshake and exchanges one byte.
    async fn meet(server: &ServerTls, client: &ClientTls) -> Result<(), String> {
        let (near, far) = tokio::io::duplex(1 << 16);
        let acceptor = TlsAcceptor::from(server.config());
        let serving = async {
            let mut stream = acceptor
                .accept(far)
                .await
                .map_err(|error| error.to_string())?;
            let sent = stream.write_all(b"!").await;
            sent.map_err(|error| error.to_string())
        };
        let connector = TlsConnector::from(client.config().map_err(|error| error.to_string())?);
        let asking = async {
            let name = ServerName::try_from("localhost").unwrap();
            let stream = connector.connect(name, near).await;
            let mut stream = stream.map_err(|error| error.to_string())?;
            let read = stream.read_u8().await;
            read.map(drop).map_err(|error| error.to_string())
        };
        let both = async { tokio::join!(serving, asking) };
        let both = tokio::time::timeout(Duration::from_secs(10), both).await;
        // The client's error has the cause; the server only sees a closed connection.
        let (served, connected) = both.unwrap();
        connected.and(served)
    }

    #[tokio::test]
    async fn self_signed_server_certificate_can_be_trusted() {
        let ours = issuer("localhost");
        let other = issuer("elsewhere");
        for (presented, trusted, expected) in [
            (&ours, &ours, ""),
            (&other, &other, "not valid for name"),
            (&ours, &other, "invalid peer certificate"),
        ] {
            let server = settings(None, Some(own(presented)), "");
            let server = ServerTls::new(server, ClientCertificates::Unasked, &[]).unwrap();
            let client = ClientTls::new(settings(Some(trusted), None, ""), false, &[]).unwrap();
            let error_message = meet(&server, &client).await.err().unwrap_or_default();
            assert_eq!(
                error_message.is_empty(),
                expected.is_empty(),
                "{error_message}"
            );
            assert!(
                error_message.contains(expected),
                "{error_message:?} does not contain {expected:?}"
            );
        }
    }

    #[tokio::test]
    async fn v1_certificates_are_accepted_as_in_go() {
        let ours = issuer("localhost");
        let other = issuer("localhost");
        for version in ["1.2", "1.3"] {
            let clients = ClientCertificates::Checked {
                required: true,
                authorities: Some(own(&ours).0),
            };
            let server = settings(None, Some(own(&ours)), version);
            let server = ServerTls::new(server, clients, &[]).unwrap();
            for (signer, is_let_in) in [(&ours, true), (&other, false)] {
                let client = settings(Some(&ours), Some(issue_v1(signer)), version);
                let client = ClientTls::new(client, false, &[]).unwrap();
                let met = meet(&server, &client).await;
                assert_eq!(met.is_ok(), is_let_in, "{version}: {met:?}");
            }
            // A v1 server certificate is only accepted without verification.
            let server = settings(None, Some(issue_v1(&ours)), version);
            let server = ServerTls::new(server, ClientCertificates::Unasked, &[]).unwrap();
            for skips in [true, false] {
                let client = ClientTls::new(settings(Some(&ours), None, version), skips, &[]);
                let met = meet(&server, &client.unwrap()).await;
                assert_eq!(met.is_ok(), skips, "{version}: {met:?}");
            }
        }
    }

    #[tokio::test]
    async fn p521_certificates_are_accepted() {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        let key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).unwrap();
        let leaf_params = params.clone();
        let leaf_key = key();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let ca = Issuer::self_signed(params, key()).unwrap();
        let leaf = leaf_params.signed_by(&leaf_key, &ca).unwrap();
        for version in ["1.2", "1.3"] {
            let identity = (
                pem(&[leaf.der().clone()]),
                PemSource::Text(leaf_key.serialize_pem()),
            );
            let server = settings(None, Some(identity), version);
            let server = ServerTls::new(server, ClientCertificates::Unasked, &[]).unwrap();
            let client = ClientTls::new(settings(Some(&ca), None, version), false, &[]).unwrap();
            assert_eq!(meet(&server, &client).await, Ok(()), "{version}");
        }
    }
}
