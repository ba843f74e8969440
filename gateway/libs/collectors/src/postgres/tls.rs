//! Implements `sslmode`, from encryption without verification to full host name verification.

use std::{path::PathBuf, sync::Arc};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, PeerMisbehaved, RootCertStore,
    SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature_with_raw_key},
    pki_types::{
        CertificateDer, PrivateKeyDer, ServerName, UnixTime,
        pem::{self, PemObject},
    },
    server::ParsedCertificate,
};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::source::TlsParameters;
use crate::x509;

/// The TLS settings of a data source cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsError {
    #[error(transparent)]
    Versions(#[from] Error),
    #[error("cannot read the {setting} {path}: {source}")]
    Read {
        setting: String,
        path: String,
        source: std::io::Error,
    },
    #[error("sslrootcert is not valid PEM: {0}")]
    RootPem(#[source] pem::Error),
    #[error("sslrootcert has an invalid certificate: {0}")]
    RootCertificate(#[source] Error),
    #[error("sslrootcert has no CA certificate: {0}")]
    NoRoot(#[source] rustls::client::VerifierBuilderError),
    #[error("sslcert needs an sslkey")]
    NoKey,
    #[error("sslcert is not valid PEM: {0}")]
    CertificatePem(#[source] pem::Error),
    #[error("sslkey is not valid PEM: {0}")]
    KeyPem(#[source] pem::Error),
    #[error("sslcert and sslkey are not a valid key pair: {0}")]
    KeyPair(#[source] Error),
}

/// Builds the TLS connector. This reads the certificate files.
pub(super) fn connector(tls: &TlsParameters<'_>) -> Result<MakeRustlsConnect, TlsError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(SslModeVerifier {
            trusted: trusted(tls, &provider)?,
            checks_name: tls.mode == "verify-full",
            provider: provider.clone(),
        }));
    let config = match identity(tls)? {
        None => builder.with_no_client_auth(),
        Some((certificates, key)) => builder.with_client_cert_resolver(
            x509::client_identity(certificates, key, &provider).map_err(TlsError::KeyPair)?,
        ),
    };
    Ok(MakeRustlsConnect::new(config))
}

/// The trusted CAs.
#[derive(Debug)]
struct TrustedRoots {
    webpki: Arc<WebPkiServerVerifier>,
    /// The certificates in `sslrootcert`. They can include the server's self-signed certificate,
    /// which webpki would reject.
    named: Vec<CertificateDer<'static>>,
}

/// Loads the trusted CAs, or returns `None` if the mode needs no verification. As in libpq, a root
/// certificate that exists is used in every mode.
fn trusted(
    tls: &TlsParameters<'_>,
    provider: &Arc<CryptoProvider>,
) -> Result<Option<TrustedRoots>, TlsError> {
    let mut roots = RootCertStore::empty();
    let mut named = Vec::new();
    match pem(tls, "sslrootcert", tls.authorities, "root.crt")? {
        Some(text) => {
            for certificate in CertificateDer::pem_slice_iter(&text) {
                let certificate = certificate.map_err(TlsError::RootPem)?;
                roots
                    .add(certificate.clone())
                    .map_err(TlsError::RootCertificate)?;
                named.push(certificate);
            }
        }
        None if tls.mode.starts_with("verify-") => {
            let found = rustls_native_certs::load_native_certs().certs;
            roots.add_parsable_certificates(found);
        }
        None => return Ok(None),
    }
    let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let webpki = webpki.build().map_err(TlsError::NoRoot)?;
    Ok(Some(TrustedRoots { webpki, named }))
}

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn identity(tls: &TlsParameters<'_>) -> Result<Option<Identity>, TlsError> {
    let Some(certificates) = pem(tls, "sslcert", tls.certificate, "postgresql.crt")? else {
        return Ok(None);
    };
    let key = pem(tls, "sslkey", tls.key, "postgresql.key")?.ok_or(TlsError::NoKey)?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&certificates).collect();
    Ok(Some((
        certificates.map_err(TlsError::CertificatePem)?,
        PrivateKeyDer::from_pem_slice(&key).map_err(TlsError::KeyPem)?,
    )))
}

/// Reads the PEM data of a parameter, or libpq's default file if it is not set.
fn pem(
    tls: &TlsParameters<'_>,
    name: &str,
    given: Option<&str>,
    usual: &str,
) -> Result<Option<Vec<u8>>, TlsError> {
    let path = match given {
        Some("system") => return Ok(None),
        Some(text) if tls.is_inline => return Ok(Some(text.as_bytes().to_vec())),
        Some(path) => PathBuf::from(path),
        None => {
            let home = tls
                .home
                .as_ref()
                .map(|home| home.join(".postgresql").join(usual));
            return Ok(home.and_then(|path| std::fs::read(path).ok()));
        }
    };
    let read = std::fs::read(&path);
    read.map(Some).map_err(|source| TlsError::Read {
        setting: name.to_owned(),
        path: path.display().to_string(),
        source,
    })
}

/// Verifies the server as far as `sslmode` requires.
#[derive(Debug)]
struct SslModeVerifier {
    trusted: Option<TrustedRoots>,
    checks_name: bool,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for SslModeVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trusted) = &self.trusted else {
            return Ok(ServerCertVerified::assertion());
        };
        if trusted.named.contains(certificate) {
            if self.checks_name {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
            }
            return Ok(ServerCertVerified::assertion());
        }
        if x509::is_rejected_by_webpki(certificate) {
            x509::verify_issued_by_root(certificate, &trusted.named, &self.provider, now)?;
            if self.checks_name {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
            }
            return Ok(ServerCertVerified::assertion());
        }
        let result = trusted
            .webpki
            .verify_server_cert(certificate, others, name, ocsp, now);
        match result {
            // The name is checked last, so this error implies a valid chain.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if !self.checks_name => Ok(ServerCertVerified::assertion()),
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // Checked even if the certificate is not, because SCRAM channel binding depends on it.
        let mut schemes = self
            .provider
            .signature_verification_algorithms
            .mapping
            .iter();
        let (_, algorithms) = schemes
            .find(|(scheme, _)| *scheme == signed.scheme)
            .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        x509::verify_signature(certificate, algorithms, message, signed.signature())?;
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        let key = x509::public_key(certificate)?;
        verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
