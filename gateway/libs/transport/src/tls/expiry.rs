//! The expiry times of the configured certificates that are in use.

use std::{collections::BTreeMap, sync::Weak};

use parking_lot::Mutex;

use super::{pem::PemSource, x509::CertificateParts};

static SOURCES: Mutex<Vec<Weak<dyn ExpirySource>>> = Mutex::new(Vec::new());

/// What a certificate is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CertificateRole {
    /// A server presents it.
    Server,
    /// A client presents it.
    Client,
    /// It verifies peers.
    Ca,
}

impl CertificateRole {
    /// The name in metric labels.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Client => "client",
            Self::Ca => "ca",
        }
    }
}

/// Identifies a certificate across renewals.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CertificateLabels {
    /// Empty for PEM text in the configuration.
    pub file: String,
    pub role: CertificateRole,
    pub subject: String,
}

/// The end of each certificate's validity, as a Unix time.
pub type CertificateExpiries = BTreeMap<CertificateLabels, i64>;

pub(super) trait ExpirySource: Send + Sync {
    fn expiries(&self) -> CertificateExpiries;
}

/// Reports the certificates of `source` until it is dropped.
pub(super) fn register(source: Weak<dyn ExpirySource>) {
    let mut sources = SOURCES.lock();
    sources.retain(|known| known.strong_count() > 0);
    sources.push(source);
}

/// Returns the expiry times for all servers and clients. Of equal labels, the earliest is kept.
pub fn certificate_expiries() -> CertificateExpiries {
    let sources: Vec<_> = SOURCES.lock().iter().filter_map(Weak::upgrade).collect();
    let mut all = CertificateExpiries::new();
    for (labels, expiry) in sources.iter().flat_map(|source| source.expiries()) {
        let earliest = all.entry(labels).or_insert(expiry);
        *earliest = expiry.min(*earliest);
    }
    all
}

pub(super) fn read_expiries(sources: &[(CertificateRole, PemSource)]) -> CertificateExpiries {
    let mut expiries = CertificateExpiries::new();
    for (role, source) in sources {
        let file = match source {
            PemSource::File(path) => path.display().to_string(),
            PemSource::Text(_) => String::new(),
        };
        // The source has just been loaded. If it has become invalid since, the next reload says why.
        let certificates = source.certificates().unwrap_or_default();
        for certificate in certificates.iter().filter_map(CertificateParts::parse) {
            let labels = CertificateLabels {
                file: file.clone(),
                role: *role,
                subject: certificate.subject(),
            };
            let expiry = certificate.not_after();
            let known = expiries.entry(labels).or_insert(expiry);
            *known = match role {
                // During a rotation, a bundle has both the old and the renewed CA.
                CertificateRole::Ca => expiry.max(*known),
                _ => expiry.min(*known),
            };
        }
    }
    expiries
}
