//! Trusted CAs, and the certificates that Go accepts under them although webpki does not.
//!
//! These are a peer certificate that is itself in the CA file, one marked `CA:TRUE`, as
//! `openssl req -x509` creates, and X.509 v1, which `openssl x509 -req` long created by default.

use std::{cell::RefCell, sync::Arc};

use rustls::{
    CertificateError, Error, RootCertStore,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, UnixTime},
    server::ParsedCertificate,
};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use super::{
    TlsError,
    pem::PemSource,
    system_roots::system_roots,
    x509::{CertificateParts, PeerRole},
};

/// A set of trusted CAs.
#[derive(Debug)]
pub struct TrustedRoots {
    store: RootCertStore,
    /// The certificate of each trust anchor in `store`, in the same order.
    certificates: Vec<CertificateDer<'static>>,
}

impl TrustedRoots {
    /// Skips certificates that cannot be parsed, which system stores often contain.
    pub fn new(mut certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut store = RootCertStore::empty();
        certificates.retain(|certificate| store.add(certificate.clone()).is_ok());
        Self {
            store,
            certificates,
        }
    }

    /// Returns the system's CAs. All clients share one copy while its files are unchanged.
    ///
    /// # Errors
    /// If the system has none.
    pub fn system() -> Result<Arc<Self>, TlsError> {
        Some(system_roots())
            .filter(|roots| !roots.store.is_empty())
            .ok_or(TlsError::NoSystemCa)
    }

    /// Loads the certificates in `ca`.
    ///
    /// # Errors
    /// If none is usable.
    pub fn from_pem(ca: &PemSource) -> Result<Arc<Self>, TlsError> {
        let mut roots = Self::new(Vec::new());
        let mut last_error = None;
        for certificate in ca.certificates()? {
            match roots.store.add(certificate.clone()) {
                Ok(()) => roots.certificates.push(certificate),
                Err(error) => last_error = Some(error),
            }
        }

        if let Some(source) = last_error {
            let origin = ca.origin();
            if roots.store.is_empty() {
                return Err(TlsError::InvalidCa { origin, source });
            }
            tracing::warn!("ignoring a certificate in {origin}: {source}");
        }
        Ok(Arc::new(roots))
    }

    /// Returns these CAs together with the system's.
    pub(super) fn with_system(&self) -> Arc<Self> {
        let mut certificates = self.certificates.clone();
        certificates.extend(system_roots().certificates.iter().cloned());
        Arc::new(Self::new(certificates))
    }

    pub(super) fn store(&self) -> &RootCertStore {
        &self.store
    }

    /// Verifies a certificate that webpki cannot, and returns the trusted certificate that equals
    /// or signed it. `None` leaves the decision to webpki.
    ///
    /// Intermediate CAs and name constraints need full path validation, so such chains are rejected.
    pub(super) fn find_direct_root(
        &self,
        leaf: &CertificateDer<'_>,
        role: PeerRole,
        algorithms: &WebPkiSupportedAlgorithms,
        now: UnixTime,
    ) -> Result<Option<&CertificateDer<'static>>, Error> {
        let Some(parts) = CertificateParts::parse(leaf) else {
            return Ok(None);
        };
        if let Some(root) = self.certificates.iter().find(|root| root[..] == leaf[..]) {
            parts.check_time(now)?;
            return Ok(Some(root));
        }

        if parts.is_ca() {
            // This rejects unknown critical extensions.
            ParsedCertificate::try_from(leaf)?;
        } else if !parts.is_v1 {
            return Ok(None);
        }
        parts.check_time(now)?;
        parts.check_purpose(role)?;

        let index = self.store.roots.iter().position(|anchor| {
            // A v1 certificate has no alternative names to constrain.
            (parts.is_v1 || anchor.name_constraints.is_none())
                && parts.is_signed_by(anchor, algorithms)
        });
        let index = index.ok_or(CertificateError::UnknownIssuer)?;
        Ok(Some(&self.certificates[index]))
    }

    /// Returns the earliest expiry in each valid chain of a server certificate.
    pub(super) fn chain_expiries(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        algorithms: &WebPkiSupportedAlgorithms,
        now: UnixTime,
    ) -> Vec<i64> {
        if let Ok(Some(root)) = self.find_direct_root(leaf, PeerRole::Server, algorithms, now) {
            return vec![read_expiry(leaf).min(read_expiry(root))];
        }
        let Ok(parsed) = EndEntityCert::try_from(leaf) else {
            return Vec::new();
        };

        let anchors = &self.store.roots;
        let expiries = RefCell::new(Vec::new());
        let record_chain = |path: &VerifiedPath<'_>| {
            let root_index = anchors.iter().position(|anchor| anchor == path.anchor());
            let expiry = path
                .intermediate_certificates()
                .map(|intermediate| read_expiry(&intermediate.der()))
                .chain(root_index.map(|index| read_expiry(&self.certificates[index])))
                .fold(read_expiry(leaf), i64::min);
            expiries.borrow_mut().push(expiry);

            // Rejecting each chain makes webpki continue with the next one.
            Err(webpki::Error::UnknownIssuer)
        };

        let _ = parsed.verify_for_usage(
            algorithms.all,
            anchors,
            intermediates,
            now,
            KeyUsage::server_auth(),
            None,
            Some(&record_chain),
        );
        expiries.into_inner()
    }
}

fn read_expiry(certificate: &CertificateDer<'_>) -> i64 {
    CertificateParts::parse(certificate).map_or(i64::MAX, |parts| parts.not_after())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{CertificateParams, KeyPair};
    use rustls::pki_types::ServerName;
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

    fn identity_of(issuer: &Issuer) -> (PemSource, PemSource) {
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
            ca: ca.map(|ca| identity_of(ca).0),
            certificate,
            key,
            max_version: version.to_owned(),
            ..TlsSettings::default()
        }
    }

    /// Performs a handshake and exchanges one byte.
    async fn handshake(server: &ServerTls, client: &ClientTls) -> Result<(), String> {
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
        let connecting = async {
            let name = ServerName::try_from("localhost").unwrap();
            let stream = connector.connect(name, near).await;
            let mut stream = stream.map_err(|error| error.to_string())?;
            let read = stream.read_u8().await;
            read.map(drop).map_err(|error| error.to_string())
        };
        let both = async { tokio::join!(serving, connecting) };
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
            let server = settings(None, Some(identity_of(presented)), "");
            let server = ServerTls::new(server, ClientCertificates::Unasked, &[]).unwrap();
            let client = ClientTls::new(settings(Some(trusted), None, ""), false, &[]).unwrap();
            let error_message = handshake(&server, &client).await.err().unwrap_or_default();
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
                authorities: Some(identity_of(&ours).0),
            };
            let server = settings(None, Some(identity_of(&ours)), version);
            let server = ServerTls::new(server, clients, &[]).unwrap();
            for (signer, is_accepted) in [(&ours, true), (&other, false)] {
                let client = settings(Some(&ours), Some(issue_v1(signer)), version);
                let client = ClientTls::new(client, false, &[]).unwrap();
                let result = handshake(&server, &client).await;
                assert_eq!(result.is_ok(), is_accepted, "{version}: {result:?}");
            }
            // A v1 server certificate is only accepted without verification.
            let server = settings(None, Some(issue_v1(&ours)), version);
            let server = ServerTls::new(server, ClientCertificates::Unasked, &[]).unwrap();
            for skips in [true, false] {
                let client = ClientTls::new(settings(Some(&ours), None, version), skips, &[]);
                let result = handshake(&server, &client.unwrap()).await;
                assert_eq!(result.is_ok(), skips, "{version}: {result:?}");
            }
        }
    }

    #[tokio::test]
    async fn client_certificate_marked_as_ca_needs_a_trusted_issuer_and_client_usage() {
        use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

        let trusted = issuer("localhost");
        let untrusted = issuer("localhost");
        let clients = ClientCertificates::Checked {
            required: true,
            authorities: Some(identity_of(&trusted).0),
        };
        let server = settings(None, Some(identity_of(&trusted)), "");
        let server = ServerTls::new(server, clients, &[]).unwrap();

        for (signer, usage, is_accepted) in [
            (&trusted, ClientAuth, true),
            (&trusted, ServerAuth, false),
            (&untrusted, ClientAuth, false),
        ] {
            let mut params = CertificateParams::new(vec!["agent".to_owned()]).unwrap();
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            params.extended_key_usages = vec![usage];
            let key = KeyPair::generate().unwrap();
            let leaf = params.signed_by(&key, signer).unwrap();
            let identity = (
                PemSource::Text(leaf.pem()),
                PemSource::Text(key.serialize_pem()),
            );

            let client = settings(Some(&trusted), Some(identity), "");
            let client = ClientTls::new(client, false, &[]).unwrap();
            let result = handshake(&server, &client).await;
            assert_eq!(result.is_ok(), is_accepted, "{result:?}");
        }
    }

    #[test]
    fn v1_certificate_needs_the_matching_key() {
        let ca = issuer("ca");
        let (certificate, key) = issue_v1(&ca);
        let (_, other_key) = issue_v1(&ca);

        crate::tls::load_identity(&certificate, &key).unwrap();
        let error = crate::tls::load_identity(&certificate, &other_key).unwrap_err();
        assert!(error.to_string().contains("KeyMismatch"), "{error}");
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
            assert_eq!(handshake(&server, &client).await, Ok(()), "{version}");
        }
    }
}
