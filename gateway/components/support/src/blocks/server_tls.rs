//! The `tls` block of the admin server. Receivers convert their own `tls` block to it.

use std::{path::PathBuf, time::Duration};

use engine::net::{
    client_certificates::ClientCertificates,
    server::HttpVersions,
    tls::{PemSource, ServerTls, TlsError, TlsSettings, list_ignored_settings},
};
use syntax::Secret;

use crate::ArgumentError;

/// TLS settings of a server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct AdminTlsBlock {
    /// PEM-encoded server certificate chain.
    #[attr]
    pub cert_pem: Option<String>,
    /// File with the server certificate. It is reloaded when it changes.
    #[attr(file)]
    pub cert_file: Option<String>,
    /// PEM-encoded private key of the server certificate.
    #[attr]
    pub key_pem: Option<Secret>,
    /// File with the private key of the server certificate. It is reloaded when it changes.
    #[attr(file)]
    pub key_file: Option<String>,
    /// PEM-encoded CA certificates used to verify clients.
    #[attr]
    pub client_ca_pem: Option<String>,
    /// File with the CA certificates used to verify clients.
    #[attr(file)]
    pub client_ca_file: Option<String>,
    /// File with certificate revocation lists, in PEM or DER format. The listed client certificates
    /// are refused, also on open connections. It is reloaded when it changes.
    #[attr(file)]
    pub client_crl_file: Option<String>,
    /// Whether client certificates are requested, required and verified.
    #[attr(default = "NoClientCert")]
    pub client_auth_type: ClientAuthType,
    /// TLS 1.2 cipher suites to offer. If empty, all secure suites are offered. TLS 1.3 suites are
    /// always offered.
    #[attr(default)]
    pub cipher_suites: Vec<String>,
    /// Key exchange groups in order of preference: `X25519`, `CurveP256` or `CurveP384`. If empty,
    /// all are offered.
    #[attr(default)]
    pub curve_preferences: Vec<String>,
    /// Minimum TLS version: `TLS12` or `TLS13`. Older versions are treated as `TLS12`.
    #[attr(default = "TLS12")]
    pub min_version: String,
    /// Maximum TLS version: `TLS12` or `TLS13`.
    #[attr(default = "TLS13")]
    pub max_version: String,
    /// Selects certificates from the Windows certificate store. Rejected, because Corten does not
    /// run on Windows.
    #[block]
    pub windows_certificate_filter: Option<WindowsCertificateFilter>,
}

/// The policy for client certificates (mTLS).
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuthType {
    /// No certificate is requested.
    #[keyword("NoClientCert", "")]
    NoClientCert,
    /// A certificate is requested, but neither required nor verified.
    #[keyword("RequestClientCert")]
    RequestClientCert,
    /// A certificate is required, but not verified.
    #[keyword("RequireAnyClientCert", "RequireClientCert")]
    RequireAnyClientCert,
    /// A certificate is optional, and verified if presented.
    #[keyword("VerifyClientCertIfGiven")]
    VerifyClientCertIfGiven,
    /// A certificate is required and verified.
    #[keyword("RequireAndVerifyClientCert")]
    RequireAndVerifyClientCert,
}

/// Selects certificates from the Windows certificate store.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct WindowsCertificateFilter {
    /// Selects the server certificate.
    #[block]
    pub server: Option<WindowsServerFilter>,
    /// Selects the accepted client certificates.
    #[block]
    pub client: Option<WindowsClientFilter>,
}

/// Selects the server certificate from the Windows certificate store.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct WindowsServerFilter {
    /// Name of the store.
    #[attr(default)]
    pub store: String,
    /// Name of the system store.
    #[attr(default)]
    pub system_store: String,
    /// Common names of the issuer.
    #[attr(default)]
    pub issuer_common_names: Vec<String>,
    /// ID of the certificate template.
    #[attr(default)]
    pub template_id: String,
    /// How often to check for a new certificate.
    #[attr(default = "5m")]
    pub refresh_interval: Duration,
}

/// Selects the accepted client certificates on Windows.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct WindowsClientFilter {
    /// Common names of the issuer.
    #[attr(default)]
    pub issuer_common_names: Vec<String>,
    /// Regular expression that the subject must match.
    #[attr(default)]
    pub subject_regex: String,
    /// ID of the certificate template.
    #[attr(default)]
    pub template_id: String,
}

/// An invalid `tls` block of a server.
#[derive(Debug, thiserror::Error)]
pub enum ServerTlsError {
    /// `min_version` or `max_version` is unknown.
    #[error("invalid TLS version {0:?}: expected \"TLS12\" or \"TLS13\"")]
    Version(String),
    /// An entry of `curve_preferences` is unknown.
    #[error("invalid curve {0:?}: expected \"X25519\", \"CurveP256\" or \"CurveP384\"")]
    Curve(String),
    /// The files cannot be loaded, or the settings are incompatible.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl AdminTlsBlock {
    /// Validates the arguments.
    ///
    /// # Errors
    /// Fails if arguments are missing or conflict.
    pub fn check(&self) -> Result<(), ArgumentError> {
        if self.windows_certificate_filter.is_some() {
            let reason =
                "is not supported: Corten does not run on Windows; use cert_file and key_file";
            return Err(ArgumentError::new("windows_certificate_filter", reason));
        }

        let has = |text: &Option<String>| text.as_ref().is_some_and(|text| !text.is_empty());
        let has_key = self
            .key_pem
            .as_ref()
            .is_some_and(|key| !key.expose().is_empty());
        let has_client_ca = has(&self.client_ca_pem);
        let has_client_ca_file = has(&self.client_ca_file);
        for (name, text, file) in [
            ("client_ca_pem", has_client_ca, has_client_ca_file),
            ("cert_pem", has(&self.cert_pem), has(&self.cert_file)),
            ("key_pem", has_key, has(&self.key_file)),
        ] {
            let other = name.replace("_pem", "_file");
            match (text, file) {
                (true, true) => {
                    return Err(ArgumentError::new(
                        name,
                        format!("and {other} are mutually exclusive; set only one"),
                    ));
                }
                (false, false) if name != "client_ca_pem" => {
                    return Err(ArgumentError::new(name, format!("or {other} must be set")));
                }
                _ => {}
            }
        }

        if (has_client_ca || has_client_ca_file)
            && self.client_auth_type == ClientAuthType::NoClientCert
        {
            let reason = "must not be \"NoClientCert\" when client_ca_pem or client_ca_file is set";
            return Err(ArgumentError::new("client_auth_type", reason));
        }

        normalize_version(&self.min_version)
            .map_err(|error| ArgumentError::new("min_version", error))?;
        normalize_version(&self.max_version)
            .map_err(|error| ArgumentError::new("max_version", error))?;
        let curves = self
            .curve_preferences
            .iter()
            .map(|name| normalize_curve(name));
        curves
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| ArgumentError::new("curve_preferences", error))?;
        Ok(())
    }

    /// Returns warnings for the values that have no effect.
    pub fn warnings(&self) -> Vec<(&'static str, String)> {
        let curves = self.curve_preferences.iter();
        let curves: Vec<String> = curves
            .filter_map(|name| normalize_curve(name).ok())
            .collect();
        list_ignored_settings(&self.min_version, &self.cipher_suites, &curves)
    }

    /// Loads the certificates.
    ///
    /// # Errors
    /// The message names the invalid argument or file.
    pub fn server(&self) -> Result<ServerTls, ServerTlsError> {
        self.server_with_alpn(HttpVersions::All.alpn())
    }

    pub(super) fn server_with_alpn(
        &self,
        alpn: &'static [&'static str],
    ) -> Result<ServerTls, ServerTlsError> {
        let key_pem = self.key_pem.as_ref().map(Secret::expose);
        let curves = self
            .curve_preferences
            .iter()
            .map(|name| normalize_curve(name));
        let settings = TlsSettings {
            certificate: pem_source(self.cert_pem.as_deref(), &self.cert_file),
            key: pem_source(key_pem, &self.key_file),
            min_version: normalize_version(&self.min_version)?.to_owned(),
            max_version: normalize_version(&self.max_version)?.to_owned(),
            cipher_suites: self.cipher_suites.clone(),
            curves: curves.collect::<Result<_, _>>()?,
            ..TlsSettings::default()
        };
        Ok(ServerTls::with_revocations(
            settings,
            self.clients(),
            self.client_crl_file.as_deref(),
            alpn,
        )?)
    }

    fn clients(&self) -> ClientCertificates {
        let authorities = pem_source(self.client_ca_pem.as_deref(), &self.client_ca_file);
        let unchecked = |required, hints| ClientCertificates::Unchecked { required, hints };
        let checked = |required, authorities| ClientCertificates::Checked {
            required,
            authorities,
        };
        match self.client_auth_type {
            ClientAuthType::NoClientCert => ClientCertificates::Unasked,
            ClientAuthType::RequestClientCert => unchecked(false, authorities),
            ClientAuthType::RequireAnyClientCert => unchecked(true, authorities),
            ClientAuthType::VerifyClientCertIfGiven => checked(false, authorities),
            ClientAuthType::RequireAndVerifyClientCert => checked(true, authorities),
        }
    }
}

fn pem_source(text: Option<&str>, file: &Option<String>) -> Option<PemSource> {
    match (
        text.unwrap_or_default(),
        file.as_deref().unwrap_or_default(),
    ) {
        ("", "") => None,
        ("", file) => Some(PemSource::File(PathBuf::from(file))),
        (text, _) => Some(PemSource::Text(text.to_owned())),
    }
}

/// Converts this block's TLS version name to the common form.
fn normalize_version(name: &str) -> Result<&'static str, ServerTlsError> {
    match name {
        "TLS12" => Ok("1.2"),
        "TLS13" => Ok("1.3"),
        "TLS10" => Ok("1.0"),
        "TLS11" => Ok("1.1"),
        _ => Err(ServerTlsError::Version(name.to_owned())),
    }
}

/// Converts this block's key exchange group name to the common form.
fn normalize_curve(name: &str) -> Result<String, ServerTlsError> {
    match name {
        "X25519" | "CurveP256" | "CurveP384" | "CurveP521" => Ok(name.replace("Curve", "")),
        _ => Err(ServerTlsError::Curve(name.to_owned())),
    }
}
