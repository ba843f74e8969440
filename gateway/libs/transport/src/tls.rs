//! TLS configuration for servers and clients from PEM files or text, using rustls with aws-lc-rs.

pub mod client_certificates;
pub mod eof;
mod error;
pub mod expiry;
mod pem;
pub mod pinned;
pub mod record;
pub(crate) mod refusal;
pub mod reload;
pub mod revocable_stream;
mod revocation;
mod server_verifier;
mod signatures;
mod system_roots;
mod trust;
pub mod verified_client;
mod x509;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use arc_swap::ArcSwapOption;
use rustls::{
    ClientConfig, Error, InconsistentKeys, ServerConfig, SupportedCipherSuite,
    SupportedProtocolVersion,
    crypto::{CryptoProvider, SupportedKxGroup, aws_lc_rs},
    pki_types::{CertificateDer, PrivateKeyDer},
    server::danger::ClientCertVerifier,
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};

use self::{
    client_certificates::ClientCertificates,
    expiry::CertificateRole,
    reload::{ReloadingConfig, WatchedSources},
    verified_client::VerifiedClient,
    x509::CertificateParts,
};
pub use self::{
    error::TlsError,
    pem::{PemError, PemSource},
    server_verifier::{ServerVerifier, VerifyMode},
    trust::TrustedRoots,
};

/// Settings shared by servers and clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// The trusted CAs. A server only validates this file, and verifies clients with `client_ca`.
    pub ca: Option<PemSource>,
    /// Whether the system's CAs are trusted in addition to `ca`.
    pub system_ca: bool,
    /// The certificate to present, with its chain.
    pub certificate: Option<PemSource>,
    /// The key of the certificate.
    pub key: Option<PemSource>,
    /// Minimum TLS version; empty means 1.2.
    pub min_version: String,
    /// Maximum TLS version; empty means 1.3.
    pub max_version: String,
    /// Names of the TLS 1.2 cipher suites to offer; empty means all secure ones. TLS 1.3 suites are
    /// always offered.
    pub cipher_suites: Vec<String>,
    /// Names of the key exchange groups in order of preference; empty means all.
    pub curves: Vec<String>,
}

impl TlsSettings {
    /// The configured certificates and keys.
    fn files(&self) -> impl Iterator<Item = PemSource> {
        let named = [&self.ca, &self.certificate, &self.key];
        named.map(Clone::clone).into_iter().flatten()
    }

    fn identity_sources(&self, role: CertificateRole) -> WatchedSources {
        WatchedSources {
            certificates: Vec::from_iter(self.certificate.clone().map(|source| (role, source))),
            others: Vec::from_iter(self.key.clone()),
            has_system_cas: false,
        }
    }

    fn client_sources(&self, skip_verify: bool) -> WatchedSources {
        let mut sources = self.identity_sources(CertificateRole::Client);
        if skip_verify {
            return sources;
        }
        if let Some(ca) = &self.ca {
            sources.certificates.push((CertificateRole::Ca, ca.clone()));
        }
        if self.ca.is_none() || self.system_ca {
            sources = sources.with_system_cas();
        }
        sources
    }
}

/// A server's configuration for one version of its files.
#[derive(Debug)]
struct LoadedServerTls {
    config: Arc<ServerConfig>,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
}

/// The TLS configuration of a server. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ServerTls {
    config: Arc<ReloadingConfig<LoadedServerTls>>,
    /// Whether client certificates are verified against a configured CA. Anyone can get a
    /// certificate from the system's CAs, so those do not identify a client.
    identifies_clients: bool,
}

impl ServerTls {
    /// Loads the configured certificates and keys.
    ///
    /// # Errors
    /// A message that names the invalid setting or file.
    pub fn new(
        settings: TlsSettings,
        clients: ClientCertificates,
        protocols: &'static [&'static str],
    ) -> Result<Self, TlsError> {
        Self::with_revocations(settings, clients, None, protocols)
    }

    /// Like [`ServerTls::new`], and refuses the client certificates that `crl_file` lists.
    ///
    /// # Errors
    /// As [`ServerTls::new`].
    pub fn with_revocations(
        settings: TlsSettings,
        clients: ClientCertificates,
        crl_file: Option<&str>,
        protocols: &'static [&'static str],
    ) -> Result<Self, TlsError> {
        let crl_file = crl_file.filter(|path| !path.is_empty()).map(PathBuf::from);
        let mut sources = settings.identity_sources(CertificateRole::Server);
        sources.others.extend(crl_file.clone().map(PemSource::File));
        if let Some(ca) = clients.ca_certificates() {
            sources.certificates.push((CertificateRole::Ca, ca.clone()));
        } else if matches!(clients, ClientCertificates::Checked { .. }) {
            sources = sources.with_system_cas();
        }

        let identifies_clients = matches!(
            clients,
            ClientCertificates::Checked {
                authorities: Some(_),
                ..
            }
        );

        let build = move || server_config(&settings, &clients, crl_file.as_deref(), protocols);
        Ok(Self {
            config: ReloadingConfig::new(sources, build)?,
            identifies_clients,
        })
    }

    /// Wraps a configuration that is never reloaded.
    fn fixed(config: ServerConfig) -> Self {
        Self {
            config: ReloadingConfig::fixed(LoadedServerTls {
                config: Arc::new(config),
                verifier: None,
            }),
            identifies_clients: false,
        }
    }

    /// The names in the client's certificate, if it identifies the client.
    pub fn verified_client(
        &self,
        connection: &rustls::ServerConnection,
    ) -> Option<Arc<VerifiedClient>> {
        let leaf = connection.peer_certificates()?.first()?;
        self.identifies_clients.then(|| VerifiedClient::new(leaf))
    }

    /// The configuration for a new connection.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.loaded().config.clone()
    }

    fn loaded(&self) -> Arc<LoadedServerTls> {
        self.config.get()
    }
}

/// A server's current TLS configuration, if any. It can be replaced at runtime, and applies to new
/// connections.
#[derive(Clone, Debug, Default)]
pub struct ServerTlsHandle(Arc<ArcSwapOption<ServerTls>>);

impl ServerTlsHandle {
    /// Replaces the configuration. `None` disables TLS.
    pub fn set(&self, tls: Option<Arc<ServerTls>>) {
        self.0.store(tls);
    }

    /// The current configuration, or `None` without TLS.
    pub fn current(&self) -> Option<Arc<ServerTls>> {
        self.0.load_full()
    }

    /// The configuration for a new connection, or `None` without TLS.
    pub fn config(&self) -> Option<Arc<ServerConfig>> {
        self.0.load().as_ref().map(|tls| tls.config())
    }
}

impl From<Option<ServerTls>> for ServerTlsHandle {
    fn from(tls: Option<ServerTls>) -> Self {
        Self(Arc::new(ArcSwapOption::new(tls.map(Arc::new))))
    }
}

/// The TLS configuration of a client.
#[derive(Debug)]
pub struct ClientTls {
    loaded: OnceLock<Arc<ReloadingConfig<ClientConfig>>>,
    settings: TlsSettings,
    skip_verify: bool,
    protocols: &'static [&'static str],
    resumes_sessions: bool,
    verifies_name: bool,
}

impl ClientTls {
    /// Loads the configured certificates and keys. `skip_verify` disables verification of the
    /// server certificate, which allows man-in-the-middle attacks.
    ///
    /// # Errors
    /// A message that names the invalid setting or file.
    pub fn new(
        settings: TlsSettings,
        skip_verify: bool,
        protocols: &'static [&'static str],
    ) -> Result<Self, TlsError> {
        let tls = Self {
            loaded: OnceLock::new(),
            settings,
            skip_verify,
            protocols,
            resumes_sessions: true,
            verifies_name: true,
        };
        tls.config()?;
        Ok(tls)
    }

    /// Like [`ClientTls::new`], but files may appear later. Until they do, [`ClientTls::config`]
    /// fails.
    ///
    /// # Errors
    /// As [`ClientTls::new`], if all files exist.
    pub fn awaiting_files(
        settings: TlsSettings,
        skip_verify: bool,
        protocols: &'static [&'static str],
    ) -> Result<Self, TlsError> {
        if !settings.files().any(|file| file.is_missing()) {
            return Self::new(settings, skip_verify, protocols);
        }
        Ok(Self {
            loaded: OnceLock::new(),
            settings,
            skip_verify,
            protocols,
            resumes_sessions: true,
            verifies_name: true,
        })
    }

    /// Wraps a configuration that is never reloaded.
    pub fn fixed(config: ClientConfig) -> Self {
        Self {
            loaded: OnceLock::from(ReloadingConfig::fixed(config)),
            settings: TlsSettings::default(),
            skip_verify: false,
            protocols: &[],
            resumes_sessions: true,
            verifies_name: true,
        }
    }

    /// For a configuration that [`TlsSettings`] cannot describe. `build` is called again when a file
    /// in `watched` changes.
    ///
    /// # Errors
    /// If the first call of `build` fails.
    pub fn from_factory<E: fmt::Display>(
        watched: TlsSettings,
        build: impl Fn() -> Result<ClientConfig, E> + Send + Sync + 'static,
    ) -> Result<Self, E> {
        Ok(Self {
            loaded: OnceLock::from(ReloadingConfig::new(watched.client_sources(false), build)?),
            settings: watched,
            skip_verify: false,
            protocols: &[],
            resumes_sessions: true,
            verifies_name: true,
        })
    }

    /// The same settings, for servers that fail a handshake that resumes a session.
    #[must_use]
    pub fn without_resumption(&self) -> Self {
        Self {
            loaded: OnceLock::new(),
            settings: self.settings.clone(),
            resumes_sessions: false,
            ..*self
        }
    }

    /// The same settings, but a trusted certificate is accepted for any host name.
    #[must_use]
    pub fn without_name_verification(&self) -> Self {
        Self {
            loaded: OnceLock::new(),
            settings: self.settings.clone(),
            verifies_name: false,
            ..*self
        }
    }

    /// The settings, for a client that does not use rustls.
    pub fn settings(&self) -> &TlsSettings {
        &self.settings
    }

    /// Describes where the client's certificate is from, if it has one.
    pub(crate) fn certificate_origin(&self) -> Option<String> {
        self.settings.certificate.as_ref().map(PemSource::origin)
    }

    /// Whether verification of the server certificate is disabled.
    pub fn skips_verification(&self) -> bool {
        self.skip_verify
    }

    /// The configuration for a new connection.
    ///
    /// # Errors
    /// If a file is still missing or invalid.
    pub fn config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        if let Some(loaded) = self.loaded.get() {
            return Ok(loaded.get());
        }

        let settings = self.settings.clone();
        let skip_verify = self.skip_verify;
        let protocols = self.protocols;
        let sources = settings.client_sources(skip_verify);
        let resumes_sessions = self.resumes_sessions;
        let verifies_name = self.verifies_name;
        let build = move || {
            client_config(&settings, skip_verify, verifies_name, protocols).map(|mut config| {
                if !resumes_sessions {
                    config.resumption = rustls::client::Resumption::disabled();
                }
                config
            })
        };

        let loaded = ReloadingConfig::new(sources, build)?;
        Ok(self.loaded.get_or_init(|| loaded).get())
    }
}

fn server_config(
    settings: &TlsSettings,
    clients: &ClientCertificates,
    crl_file: Option<&Path>,
    protocols: &[&str],
) -> Result<LoadedServerTls, TlsError> {
    let provider = Arc::new(build_provider(settings)?);
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&select_versions(settings)?)
        .map_err(TlsError::IncompatibleSuites)?;

    if let Some(ca) = &settings.ca {
        ca.certificates()?;
    }
    let verifier = clients.verifier(&provider, crl_file)?;
    let builder = match verifier.clone() {
        None => builder.with_no_client_auth(),
        Some(verifier) => builder.with_client_cert_verifier(verifier),
    };

    let own_identity = load_configured_identity(settings)?.ok_or(TlsError::NoServerCertificate)?;
    let mut config = builder.with_cert_resolver(own_identity);
    config.alpn_protocols = encode_alpn(protocols);
    Ok(LoadedServerTls {
        config: Arc::new(config),
        verifier,
    })
}

fn client_config(
    settings: &TlsSettings,
    skip_verify: bool,
    verifies_name: bool,
    protocols: &[&str],
) -> Result<ClientConfig, TlsError> {
    let provider = Arc::new(build_provider(settings)?);
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&select_versions(settings)?)
        .map_err(TlsError::IncompatibleSuites)?;

    let own_identity = load_configured_identity(settings)?;
    let mode = match &settings.ca {
        _ if skip_verify => VerifyMode::Skip,
        Some(ca) if settings.system_ca => {
            VerifyMode::Full(TrustedRoots::from_pem(ca)?.with_system())
        }
        Some(ca) => VerifyMode::Full(TrustedRoots::from_pem(ca)?),
        None => VerifyMode::Full(TrustedRoots::system()?),
    };
    let mode = match mode {
        VerifyMode::Full(roots) if !verifies_name => VerifyMode::ChainOnly(roots),
        mode => mode,
    };
    let builder = builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier::new(mode)));

    let mut config = match own_identity {
        None => builder.with_no_client_auth(),
        Some(own_identity) => builder.with_client_cert_resolver(own_identity),
    };
    config.alpn_protocols = encode_alpn(protocols);
    Ok(config)
}

fn encode_alpn(protocols: &[&str]) -> Vec<Vec<u8>> {
    protocols
        .iter()
        .map(|name| name.as_bytes().to_vec())
        .collect()
}

/// Loads the certificate and its key, if they are configured.
fn load_configured_identity(
    settings: &TlsSettings,
) -> Result<Option<Arc<SingleCertAndKey>>, TlsError> {
    match (&settings.certificate, &settings.key) {
        (None, None) => Ok(None),
        (Some(_), None) => Err(TlsError::MissingKey),
        (None, Some(_)) => Err(TlsError::MissingCertificate),
        (Some(certificate), Some(key)) => load_identity(certificate, key).map(Some),
    }
}

/// Loads a certificate chain of any X.509 version and its key.
///
/// # Errors
/// If either cannot be read, or they do not match.
pub fn load_identity(
    certificate: &PemSource,
    key: &PemSource,
) -> Result<Arc<SingleCertAndKey>, TlsError> {
    let identity = pair_with_key(certificate.certificates()?, key.key()?).map_err(|source| {
        TlsError::KeyPair {
            certificate: certificate.origin(),
            key: key.origin(),
            source,
        }
    })?;
    Ok(Arc::new(identity.into()))
}

/// Compares the keys itself, because rustls cannot parse X.509 v1 certificates.
fn pair_with_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, Error> {
    let key = aws_lc_rs::default_provider()
        .key_provider
        .load_private_key(key)?;
    let is_matching = chain
        .first()
        .and_then(CertificateParts::parse)
        .map(|leaf| key.public_key().is_none_or(|public| public == leaf.key()));

    let certified = CertifiedKey::new(chain, key);
    match is_matching {
        Some(true) => Ok(certified),
        Some(false) => Err(InconsistentKeys::KeyMismatch.into()),
        None => certified.keys_match().map(|()| certified),
    }
}

fn select_versions(
    settings: &TlsSettings,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    // Versions before 1.2 are not supported, so a lower minimum is always satisfied.
    let min = parse_version("min_version", &settings.min_version, OLDEST)?.max(OLDEST);
    let max = parse_version("max_version", &settings.max_version, NEWEST)?;
    if max < OLDEST {
        return Err(TlsError::InsecureMaxVersion(settings.max_version.clone()));
    }
    if min > max {
        return Err(TlsError::VersionOrder);
    }

    let all: [(u8, &'static SupportedProtocolVersion); 2] = [(OLDEST, &TLS12), (NEWEST, &TLS13)];
    let within = all
        .into_iter()
        .filter(|(minor, _)| (min..=max).contains(minor));
    Ok(within.map(|(_, version)| version).collect())
}

/// The minor numbers of the oldest and newest supported TLS versions.
const OLDEST: u8 = 2;
const NEWEST: u8 = 3;

/// Returns the settings that are ignored because they are not supported, each as an argument name
/// and a reason.
pub fn list_ignored_settings(
    min_version: &str,
    cipher_suites: &[String],
    curves: &[String],
) -> Vec<(&'static str, String)> {
    let mut warnings = Vec::new();
    if is_insecure(min_version) {
        let message = format!(
            "is {min_version:?}, which is insecure: the oldest supported version is TLS 1.2"
        );
        warnings.push(("min_version", message));
    }

    let weak = cipher_suites.iter().filter(|name| is_weak(name));
    warnings.extend(weak.map(|name| {
        let message = format!(
            "has {name:?}, which is ignored: it lacks forward secrecy or authenticated \
                 encryption"
        );
        ("cipher_suites", message)
    }));

    if curves.iter().any(|name| name == UNKNOWN_CURVE) {
        let message = format!(
            "has {UNKNOWN_CURVE:?}, which is ignored: it is not supported for key exchange"
        );
        warnings.push(("curve_preferences", message));
    }
    warnings
}

/// Whether a version is insecure, in any of its spellings.
fn is_insecure(version: &str) -> bool {
    matches!(
        version,
        "1.0" | "1.1" | "TLS 1.0" | "TLS 1.1" | "TLS10" | "TLS11"
    )
}

/// Whether a cipher suite is one that Go supports and Corten does not offer.
fn is_weak(suite: &str) -> bool {
    let marks = ["TLS_RSA_WITH_", "_CBC_", "_RC4_"];
    suite.starts_with("TLS_") && marks.iter().any(|mark| suite.contains(mark))
}

/// A key exchange curve that Go supports and rustls does not. Certificates with P-521 keys are
/// supported.
const UNKNOWN_CURVE: &str = "P521";

/// The minor number of a TLS version.
fn parse_version(argument: &'static str, name: &str, default: u8) -> Result<u8, TlsError> {
    match name.strip_prefix("TLS ").unwrap_or(name) {
        "" => Ok(default),
        "1.0" | "TLS10" => Ok(0),
        "1.1" | "TLS11" => Ok(1),
        "1.2" | "TLS12" => Ok(2),
        "1.3" | "TLS13" => Ok(3),
        _ => Err(TlsError::UnknownVersion {
            argument,
            name: name.to_owned(),
        }),
    }
}

/// Installs the process-wide crypto provider. Call this before a library builds its own TLS client,
/// because rustls panics if it cannot choose a provider.
pub fn install_provider() {
    // An error means that a provider is already installed.
    let _ = aws_lc_rs::default_provider().install_default();
}

fn build_provider(settings: &TlsSettings) -> Result<CryptoProvider, TlsError> {
    let mut provider = aws_lc_rs::default_provider();
    if !settings.cipher_suites.is_empty() {
        let mut suites = provider.cipher_suites.clone();
        let named = settings
            .cipher_suites
            .iter()
            .filter(|name| !is_weak(name))
            .map(|name| find_cipher_suite(&suites, name));
        let named: Vec<_> = named.collect::<Result<_, _>>()?;
        // As in Go, only TLS 1.2 suites are configurable.
        suites.retain(|suite| suite.tls13().is_some() || named.contains(&suite.suite()));
        provider.cipher_suites = suites;
    }

    let curves = settings.curves.iter();
    let curves = curves.filter(|name| *name != UNKNOWN_CURVE);
    let groups: Vec<_> = curves
        .map(|name| find_curve(name))
        .collect::<Result<_, _>>()?;
    if !groups.is_empty() {
        provider.kx_groups = groups;
    }
    Ok(provider)
}

fn find_cipher_suite(
    offered: &[SupportedCipherSuite],
    name: &str,
) -> Result<rustls::CipherSuite, TlsError> {
    // rustls writes TLS13_AES_128_GCM_SHA256 where the standard and Go write TLS_AES_....
    let matches = |suite: &&SupportedCipherSuite| {
        let suite_name = format!("{:?}", suite.suite());
        suite_name == name || suite_name.replace("TLS13_", "TLS_") == name
    };

    offered
        .iter()
        .find(matches)
        .map(SupportedCipherSuite::suite)
        .ok_or_else(|| TlsError::UnsupportedSuite {
            name: name.to_owned(),
            offered: offered
                .iter()
                .map(|suite| format!("{:?}", suite.suite()).replace("TLS13_", "TLS_"))
                .collect(),
        })
}

fn find_curve(name: &str) -> Result<&'static dyn SupportedKxGroup, TlsError> {
    match name {
        "X25519" => Ok(aws_lc_rs::kx_group::X25519),
        "X25519MLKEM768" => Ok(aws_lc_rs::kx_group::X25519MLKEM768),
        "P256" => Ok(aws_lc_rs::kx_group::SECP256R1),
        "P384" => Ok(aws_lc_rs::kx_group::SECP384R1),
        _ => Err(TlsError::UnsupportedCurve(name.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> TlsSettings {
        let generated = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        TlsSettings {
            certificate: Some(PemSource::Text(generated.cert.pem())),
            key: Some(PemSource::Text(generated.signing_key.serialize_pem())),
            ..TlsSettings::default()
        }
    }

    fn refusal(change: impl FnOnce(&mut TlsSettings)) -> String {
        let mut settings = settings();
        change(&mut settings);
        ServerTls::new(settings, ClientCertificates::Unasked, &[])
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    }

    type Change = fn(&mut TlsSettings);

    #[test]
    fn invalid_settings_are_rejected() {
        let cases: [(Change, &str); 8] = [
            (
                |s| s.max_version = "1.1".into(),
                "max_version = \"1.1\" is not supported",
            ),
            (|s| s.min_version = "SSL3".into(), "is not a TLS version"),
            (
                |s| (s.min_version, s.max_version) = ("1.3".into(), "1.2".into()),
                "must not be above max_version",
            ),
            (
                |s| s.cipher_suites = vec!["TLS_NOTHING".into()],
                "TLS_NOTHING",
            ),
            (|s| s.curves = vec!["P5".into()], "\"P5\" is not supported"),
            (|s| s.key = None, "a certificate needs its key"),
            (|s| s.certificate = None, "a key needs its certificate"),
            (
                |s| s.ca = Some(PemSource::File("/nowhere/ca.pem".into())),
                "cannot read /nowhere/ca.pem",
            ),
        ];
        for (change, expected) in cases {
            let refusal = refusal(change);
            assert!(
                refusal.contains(expected),
                "{refusal:?} does not contain {expected:?}"
            );
        }
        assert_eq!(refusal(|_| {}), "");
        assert_eq!(refusal(|s| s.curves = vec!["X25519MLKEM768".into()]), "");
        assert_eq!(refusal(|s| s.min_version = "1.0".into()), "");
    }

    #[test]
    fn weak_settings_are_ignored_with_a_warning() {
        let weak = refusal(|s| {
            s.min_version = "1.0".into();
            s.cipher_suites = vec!["TLS_RSA_WITH_RC4_128_SHA".into()];
            s.curves = vec!["P521".into()];
        });
        assert_eq!(weak, "");
        let suites = [
            "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
            "TLS_AES_128_GCM_SHA256",
        ];
        let found =
            list_ignored_settings("TLS11", &suites.map(str::to_owned), &["P521".to_owned()]);
        let arguments: Vec<_> = found.iter().map(|(argument, _)| *argument).collect();
        assert_eq!(
            arguments,
            ["min_version", "cipher_suites", "curve_preferences"]
        );
        assert!(list_ignored_settings("TLS 1.2", &[], &[]).is_empty());
    }

    #[test]
    fn keys_do_not_appear_in_messages() {
        let own_identity = format!("{:?}", settings());
        assert!(!own_identity.contains("BEGIN"), "{own_identity}");
        let refusal = refusal(|s| s.key = Some(PemSource::Text("-----BEGIN SECRET".to_owned())));
        assert!(
            !refusal.contains("SECRET") && !refusal.is_empty(),
            "{refusal}"
        );
    }

    #[test]
    fn suites_and_curves_are_selected_by_name() {
        let mut chosen = settings();
        chosen.cipher_suites = vec!["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".into()];
        chosen.curves = vec!["P384".into(), "X25519".into()];
        let provider = build_provider(&chosen).unwrap();
        let of_12 = provider
            .cipher_suites
            .iter()
            .filter(|suite| suite.tls13().is_none());
        assert_eq!(of_12.count(), 1);
        let groups: Vec<_> = provider
            .kx_groups
            .iter()
            .map(|group| group.name())
            .collect();
        assert_eq!(
            groups,
            [rustls::NamedGroup::secp384r1, rustls::NamedGroup::X25519]
        );
        chosen.cipher_suites = vec!["TLS_AES_128_GCM_SHA256".into()];
        chosen.min_version = "TLS 1.3".into();
        assert!(ServerTls::new(chosen, ClientCertificates::Unasked, &["h2"]).is_ok());
    }

    #[test]
    fn client_files_may_appear_later() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ca");
        let settings = TlsSettings {
            ca: Some(PemSource::File(path.clone())),
            ..TlsSettings::default()
        };
        assert!(ClientTls::new(settings.clone(), false, &[]).is_err());
        let tls = ClientTls::awaiting_files(settings.clone(), false, &[]).unwrap();
        assert!(
            tls.config()
                .unwrap_err()
                .to_string()
                .contains("cannot read")
        );
        std::fs::write(&path, "no certificate").unwrap();
        assert!(ClientTls::awaiting_files(settings, false, &[]).is_err());
        let generated = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        std::fs::write(&path, generated.cert.pem()).unwrap();
        assert!(tls.config().is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn files_are_reloaded_and_the_last_valid_ones_kept() {
        const YEAR_2100: i64 = 4_102_444_800;
        const YEAR_2101: i64 = 4_133_980_800;

        let directory = tempfile::tempdir().unwrap();
        let certificate = directory.path().join("cert");
        let key = directory.path().join("key");
        let renew = |year| {
            let mut params = rcgen::CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            let pair = rcgen::KeyPair::generate().unwrap();
            let renewed = directory.path().join("renewed");
            std::fs::write(&renewed, params.self_signed(&pair).unwrap().pem()).unwrap();
            std::fs::rename(renewed, &certificate).unwrap();
            pair.serialize_pem()
        };
        let expiries = || {
            let all = expiry::certificate_expiries().into_iter();
            all.filter(|(labels, _)| Path::new(&labels.file) == certificate)
                .map(|(labels, expiry)| (labels.role.as_str(), expiry.not_after))
                .collect::<Vec<_>>()
        };
        let all_roles = |expiry| ["server", "client", "ca"].map(|role| (role, expiry));

        std::fs::write(&key, renew(2100)).unwrap();
        let settings = TlsSettings {
            ca: Some(PemSource::File(certificate.clone())),
            certificate: Some(PemSource::File(certificate.clone())),
            key: Some(PemSource::File(key.clone())),
            ..TlsSettings::default()
        };
        let server = ServerTls::new(settings.clone(), ClientCertificates::Unasked, &[]).unwrap();
        let client = ClientTls::new(settings, false, &[]).unwrap();
        let first = (server.config(), client.config().unwrap());

        // The new certificate does not match the old key.
        let new_key = renew(2101);
        tokio::time::advance(reload::CHECK_INTERVAL).await;
        assert!(Arc::ptr_eq(&first.0, &server.config()));
        assert_eq!(expiries(), all_roles(YEAR_2100));

        std::fs::write(&key, new_key).unwrap();
        tokio::time::advance(reload::CHECK_INTERVAL).await;
        assert_eq!(expiries(), all_roles(YEAR_2101));
        assert!(!Arc::ptr_eq(&first.0, &server.config()));
        assert!(!Arc::ptr_eq(&first.1, &client.config().unwrap()));

        drop((server, client));
        assert!(expiries().is_empty());
    }
}
