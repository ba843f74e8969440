//! TLS for probes: verifies the server and records its certificates.
//!
//! Unlike in blackbox_exporter, a rejected certificate is still reported, so that an expiry alert
//! keeps firing after the certificate has expired.

use std::{
    fmt::Debug,
    fs, io,
    sync::{Arc, LazyLock, Mutex, PoisonError},
};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, ProtocolVersion, RootCertStore,
    SignatureScheme, SupportedProtocolVersion,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature},
    pki_types::{
        CertificateDer, PrivateKeyDer, ServerName, UnixTime,
        pem::{Error as PemError, PemObject},
    },
    server::ParsedCertificate,
    version::{TLS12, TLS13},
};
use serde::Deserialize;
use syntax::Secret;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsConnector, client::TlsStream};
use transport::tls::eof::EofStream;
use webpki::EndEntityCert;

use super::{
    certificate,
    report::{ProbeReport, ProbeStep},
    settings::{FileError, SettingsError, secret},
};
use crate::x509;

/// The system's CAs, loaded once as in blackbox_exporter.
static SYSTEM_ROOTS: LazyLock<Arc<TrustedRoots>> = LazyLock::new(|| {
    Arc::new(TrustedRoots::of(
        rustls_native_certs::load_native_certs().certs,
    ))
});

/// The oldest supported TLS version.
const OLDEST: &str = "TLS12";

/// The TLS settings cannot be used, or the handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{0} contains no PEM certificate")]
    NoCertificate(String),
    #[error("cannot read the certificates in {origin}: {source}")]
    Certificates { origin: String, source: PemError },
    #[error("ca_file contains no valid CA certificate")]
    NoAuthority,
    #[error("invalid client key: {0}")]
    ClientKey(#[source] PemError),
    #[error("invalid client certificate or key: {0}")]
    ClientIdentity(#[source] rustls::Error),
    #[error("{0} is not supported: the oldest supported version is {OLDEST}")]
    VersionTooOld(String),
    #[error(transparent)]
    Versions(rustls::Error),
    #[error("invalid TLS server name {0:?}")]
    ServerName(String),
    #[error("TLS handshake: {0}{hint}", hint = unsupported_hint(.0))]
    Handshake(#[source] io::Error),
}

/// The `tls_config` section of a module.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TlsSettings {
    ca: String,
    cert: String,
    #[serde(deserialize_with = "secret")]
    key: Secret,
    ca_file: String,
    cert_file: String,
    key_file: String,
    pub(super) server_name: String,
    insecure_skip_verify: bool,
    min_version: String,
    max_version: String,
}

impl TlsSettings {
    /// Rejects conflicting settings.
    pub(super) fn check(&self) -> Result<(), SettingsError> {
        let pairs = [
            ("ca", !self.ca.is_empty(), !self.ca_file.is_empty()),
            ("cert", !self.cert.is_empty(), !self.cert_file.is_empty()),
            (
                "key",
                !self.key.expose().is_empty(),
                !self.key_file.is_empty(),
            ),
        ];
        if let Some((name, ..)) = pairs.iter().find(|(_, text, file)| *text && *file) {
            return Err(SettingsError::InlineAndFile(name));
        }
        let has = |index: usize| pairs[index].1 || pairs[index].2;
        match (has(1), has(2)) {
            (true, false) => {
                return Err(SettingsError::Constraint(
                    "a client certificate needs key or key_file",
                ));
            }
            (false, true) => {
                return Err(SettingsError::Constraint(
                    "a client key needs cert or cert_file",
                ));
            }
            _ => {}
        }
        for version in [&self.min_version, &self.max_version] {
            if !matches!(&**version, "" | "TLS10" | "TLS11" | "TLS12" | "TLS13") {
                return Err(SettingsError::TlsVersion(version.clone()));
            }
        }
        Ok(())
    }

    fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let is_within = |name: &str| {
            name >= &*self.min_version
                && (self.max_version.is_empty() || name <= &*self.max_version)
        };
        let known = [(OLDEST, &TLS12), ("TLS13", &TLS13)];
        let within = known.into_iter().filter(|(name, _)| is_within(name));
        within.map(|(_, version)| version).collect()
    }

    fn trusted_roots(&self) -> Result<Arc<TrustedRoots>, TlsError> {
        if self.ca.is_empty() && self.ca_file.is_empty() {
            return Ok(SYSTEM_ROOTS.clone());
        }
        let found = TrustedRoots::of(certificates(&self.ca, &self.ca_file)?);
        if found.store.is_empty() {
            Err(TlsError::NoAuthority)
        } else {
            Ok(Arc::new(found))
        }
    }

    fn config(
        &self,
        watcher: Arc<RecordingVerifier>,
        protocols: &[&str],
    ) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(watcher.provider.clone());
        let versions = self.versions();
        if versions.is_empty() {
            let newest = &self.max_version;
            return Err(TlsError::VersionTooOld(newest.to_owned()));
        }
        let builder = builder.with_protocol_versions(&versions);
        let builder = builder.map_err(TlsError::Versions)?;
        let builder = builder
            .dangerous()
            .with_custom_certificate_verifier(watcher);
        let mut config = if self.cert.is_empty() && self.cert_file.is_empty() {
            builder.with_no_client_auth()
        } else {
            let chain = certificates(&self.cert, &self.cert_file)?;
            let key = read(self.key.expose(), &self.key_file)?;
            let key = PrivateKeyDer::from_pem_slice(&key).map_err(TlsError::ClientKey)?;
            let identity =
                x509::client_identity(chain, key, &PROVIDER).map_err(TlsError::ClientIdentity)?;
            builder.with_client_cert_resolver(identity)
        };
        config.alpn_protocols = protocols.iter().map(|name| (*name).into()).collect();
        Ok(config)
    }
}

/// Names the unsupported features that can make a server abort the handshake.
fn unsupported_hint(error: &io::Error) -> &'static str {
    use rustls::AlertDescription::{HandshakeFailure, InsufficientSecurity, ProtocolVersion};
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(
            Error::AlertReceived(HandshakeFailure | InsufficientSecurity | ProtocolVersion)
            | Error::PeerIncompatible(_),
        ) => " (CBC cipher suites, RSA key exchange and TLS before 1.2 are not supported)",
        _ => "",
    }
}

/// Performs the TLS handshake with `host`. If it fails, the server's certificates are still
/// reported.
///
/// # Errors
/// Fails if the handshake or the verification fails.
pub(super) async fn encrypt<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    settings: &TlsSettings,
    host: &str,
    protocols: &[&str],
    report: &mut ProbeReport,
) -> Result<(EofStream<TlsStream<EofStream<S>>>, HandshakeResult), TlsError> {
    let name = match &*settings.server_name {
        "" => host,
        name => name,
    };
    let name = name.trim_start_matches('[').trim_end_matches(']');
    let name =
        ServerName::try_from(name.to_owned()).map_err(|_| TlsError::ServerName(name.to_owned()))?;
    let watcher = Arc::new(RecordingVerifier {
        provider: PROVIDER.clone(),
        authorities: settings.trusted_roots()?,
        trusts_all: settings.insecure_skip_verify,
        shown: Mutex::default(),
    });
    let config = settings.config(watcher.clone(), protocols)?;
    let connector = TlsConnector::from(Arc::new(config));
    report.begin(ProbeStep::Tls);
    let stream = connector.connect(name, EofStream::below_tls(stream)).await;
    let shown = watcher.shown.lock();
    let shown = std::mem::take(&mut *shown.unwrap_or_else(PoisonError::into_inner));
    let mut handshake = HandshakeResult {
        shown,
        version: None,
        is_http2: false,
    };
    match stream {
        Ok(stream) => {
            report.begin(ProbeStep::HttpResponse);
            let connection = stream.get_ref().1;
            handshake.version = connection.protocol_version();
            handshake.is_http2 = connection.alpn_protocol() == Some(b"h2");
            Ok((EofStream::above_tls(stream), handshake))
        }
        Err(error) => {
            handshake.report_rejected(report);
            Err(TlsError::Handshake(error))
        }
    }
}

static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(aws_lc_rs::default_provider()));

/// The result of a TLS handshake.
#[derive(Debug)]
pub(super) struct HandshakeResult {
    shown: PeerCertificates,
    version: Option<ProtocolVersion>,
    pub(super) is_http2: bool,
}

impl HandshakeResult {
    /// Reports all TLS metrics.
    pub(super) fn report(&self, report: &mut ProbeReport) {
        self.report_rejected(report);
        let version = match self.version {
            Some(ProtocolVersion::TLSv1_2) => "TLS 1.2",
            Some(ProtocolVersion::TLSv1_3) => "TLS 1.3",
            _ => "unknown",
        };
        report.set_with(&certificate::VERSION, &[("version", version)], 1.0);
        certificate::report_last_expiry(report, &self.shown.chains);
    }

    /// Reports the metrics that do not depend on successful verification.
    fn report_rejected(&self, report: &mut ProbeReport) {
        certificate::report_certificates(report, &self.shown.certificates);
    }
}

/// Trusted CAs. The full certificates are kept for their expiry times.
#[derive(Debug)]
struct TrustedRoots {
    store: Arc<RootCertStore>,
    certificates: Vec<CertificateDer<'static>>,
}

impl TrustedRoots {
    /// Skips certificates that cannot be parsed, which system stores often contain.
    fn of(found: Vec<CertificateDer<'static>>) -> Self {
        let mut store = RootCertStore::empty();
        let added = |certificate: &CertificateDer<'static>| store.add(certificate.clone()).is_ok();
        let certificates = found.into_iter().filter(added).collect();
        Self {
            store: Arc::new(store),
            certificates,
        }
    }
}

/// The certificates that a server presented.
#[derive(Debug, Default)]
struct PeerCertificates {
    /// Leaf first.
    certificates: Vec<CertificateDer<'static>>,
    /// The earliest expiry in each verified chain.
    chains: Vec<i64>,
}

/// Verifies certificates and records them.
#[derive(Debug)]
struct RecordingVerifier {
    provider: Arc<CryptoProvider>,
    authorities: Arc<TrustedRoots>,
    trusts_all: bool,
    shown: Mutex<PeerCertificates>,
}

impl RecordingVerifier {
    fn check(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<Vec<i64>, Error> {
        // The server certificate itself can be trusted, as with a self-signed one from
        // `openssl req -x509`.
        if self.authorities.certificates.contains(certificate) {
            let named = verify_server_name(&ParsedCertificate::try_from(certificate)?, name);
            allow_short_wildcard(named, certificate, name)?;
            let (from, until) = certificate::validity(certificate)
                .ok_or(Error::InvalidCertificate(CertificateError::BadEncoding))?;
            let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
            return match now {
                now if now < from => Err(CertificateError::NotValidYet.into()),
                now if now > until => Err(CertificateError::Expired.into()),
                _ => Ok(vec![until]),
            };
        }
        if x509::is_rejected_by_webpki(certificate) {
            let roots = &self.authorities.certificates;
            let root = x509::verify_issued_by_root(certificate, roots, &self.provider, now)?;
            let named = verify_server_name(&ParsedCertificate::try_from(certificate)?, name);
            allow_short_wildcard(named, certificate, name)?;
            let validities = [
                certificate::validity(certificate),
                certificate::validity(root),
            ];
            let expiry = validities
                .into_iter()
                .flatten()
                .map(|(_, until)| until)
                .min();
            return Ok(expiry.into_iter().collect());
        }
        let verifier = WebPkiServerVerifier::builder_with_provider(
            self.authorities.store.clone(),
            self.provider.clone(),
        );
        let verifier = verifier.build().map_err(|_| {
            let why = "no trusted CAs: install the ca-certificates package, or set ca_file";
            Error::General(why.to_owned())
        })?;
        let checked = verifier.verify_server_cert(certificate, others, name, &[], now);
        // The chain is verified before the name, so a name error implies a valid chain.
        allow_short_wildcard(checked.map(drop), certificate, name)?;
        Ok(self.chains(certificate, others, now))
    }

    /// Returns the expiry of each chain to a trusted CA. Cross-signed CAs give several chains.
    fn chains(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Vec<i64> {
        let Ok(parsed) = EndEntityCert::try_from(certificate) else {
            return Vec::new();
        };
        let until = |certificate: &CertificateDer<'_>| {
            certificate::validity(certificate).map(|(_, until)| until)
        };
        let found = Mutex::new(Vec::new());
        let roots = &self.authorities.store.roots;
        // Rejecting each chain makes webpki continue with the next one.
        let take = |path: &webpki::VerifiedPath<'_>| {
            let root = roots.iter().position(|root| root == path.anchor());
            let root = root.map(|index| &self.authorities.certificates[index]);
            let between = path.intermediate_certificates();
            let between = between.filter_map(|found| until(&found.der()));
            let chain = between
                .chain(root.and_then(until))
                .chain(until(certificate));
            let mut found = found.lock().unwrap_or_else(PoisonError::into_inner);
            found.extend(chain.min());
            Err(webpki::Error::UnknownIssuer)
        };
        let _ = parsed.verify_for_usage(
            PROVIDER.signature_verification_algorithms.all,
            roots,
            others,
            now,
            webpki::KeyUsage::server_auth(),
            None,
            Some(&take),
        );
        found.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Accepts single-label wildcards such as `*.lan`, which Go allows and rustls does not.
fn allow_short_wildcard(
    checked: Result<(), Error>,
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
) -> Result<(), Error> {
    use CertificateError::{NotValidForName, NotValidForNameContext};
    match checked {
        Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
            if certificate::covers(certificate, &name.to_str()) =>
        {
            Ok(())
        }
        checked => checked,
    }
}

impl ServerCertVerifier for RecordingVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let checked = if self.trusts_all {
            Ok(Vec::new())
        } else {
            self.check(certificate, others, name, now)
        };
        let all = std::iter::once(certificate).chain(others);
        let mut shown = self.shown.lock().unwrap_or_else(PoisonError::into_inner);
        *shown = PeerCertificates {
            certificates: all.map(|found| found.clone().into_owned()).collect(),
            chains: checked.as_ref().cloned().unwrap_or_default(),
        };
        checked.map(|_| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // webpki cannot parse X.509 version 1 certificates.
        if self.trusts_all {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.trusts_all {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

/// Returns `text`, or the contents of `file` if it is empty.
fn read(text: &str, file: &str) -> Result<Vec<u8>, TlsError> {
    match text {
        "" => Ok(fs::read(file).map_err(|source| FileError::new(file, source))?),
        text => Ok(text.into()),
    }
}

fn certificates(text: &str, file: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let pem = read(text, file)?;
    let found: Result<Vec<_>, PemError> = CertificateDer::pem_slice_iter(&pem).collect();
    let from = if text.is_empty() {
        file
    } else {
        "the inline value"
    };
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(TlsError::NoCertificate(from.to_owned())),
        Err(error) => Err(TlsError::Certificates {
            origin: from.to_owned(),
            source: error,
        }),
    }
}
