//! The expiry times of the configured certificates that are in use.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use super::{
    pem::PemSource,
    reload::{ReloadingConfig, WatchedSources},
    x509::CertificateParts,
};

/// A certificate is overdue in this last part of its lifetime. Issuers renew earlier: SPIRE and Istio
/// after half of it, cert-manager after two thirds, and the kubelet after at most nine tenths.
const OVERDUE_DIVISOR: i64 = 10;

/// A long-lived certificate is overdue only in its last two weeks.
const OVERDUE_SECONDS_MAX: i64 = 14 * 86_400;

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

/// When a certificate expires, in Unix times. Earlier ones are ordered first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CertificateExpiry {
    /// The end of its validity.
    pub not_after: i64,
    /// When it should have been renewed. It is `i64::MAX` for a CA that another one in its file
    /// outlasts, because bundles keep old and unused CAs.
    pub overdue_from: i64,
}

impl CertificateExpiry {
    fn new(not_before: i64, not_after: i64) -> Self {
        let margin = (not_after - not_before) / OVERDUE_DIVISOR;
        Self {
            not_after,
            overdue_from: not_after - margin.clamp(0, OVERDUE_SECONDS_MAX),
        }
    }
}

/// The expiry of each certificate.
pub type CertificateExpiries = BTreeMap<CertificateLabels, CertificateExpiry>;

/// Reports the certificates of a client that reads them for each connection, until all of its clones
/// are dropped. All values are equal, so that it does not affect the comparison of settings.
#[derive(Clone, Debug, Default)]
pub struct CertificateWatch(Arc<Mutex<Option<WatchedCertificates>>>);

#[derive(Debug)]
struct WatchedCertificates {
    certificates: Vec<(CertificateRole, PemSource)>,
    _registration: Arc<ReloadingConfig<()>>,
}

impl CertificateWatch {
    /// Reports these certificates in place of the previous ones.
    pub fn set(&self, client: Option<PemSource>, ca: Option<PemSource>) {
        let roles = [(CertificateRole::Client, client), (CertificateRole::Ca, ca)];
        let certificates: Vec<_> = roles
            .into_iter()
            .filter_map(|(role, source)| Some((role, source?)))
            .collect();
        let mut watched = self.0.lock();
        if watched
            .as_ref()
            .is_none_or(|watched| watched.certificates != certificates)
        {
            let sources = WatchedSources {
                certificates: certificates.clone(),
                ..WatchedSources::default()
            };
            let Ok(registration) = ReloadingConfig::new(sources, || Ok::<(), Infallible>(()));
            *watched = Some(WatchedCertificates {
                certificates,
                _registration: registration,
            });
        }
    }
}

impl PartialEq for CertificateWatch {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for CertificateWatch {}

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
        let parsed = Vec::from_iter(certificates.iter().filter_map(CertificateParts::parse));
        let latest = parsed.iter().map(CertificateParts::not_after).max();
        for certificate in &parsed {
            let labels = CertificateLabels {
                file: file.clone(),
                role: *role,
                subject: certificate.subject(),
            };
            let mut expiry =
                CertificateExpiry::new(certificate.not_before(), certificate.not_after());
            if *role == CertificateRole::Ca && Some(expiry.not_after) != latest {
                expiry.overdue_from = i64::MAX;
            }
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

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3600;
    const DAY: i64 = 24 * HOUR;

    fn create_pem(name: &str, year: i32) -> String {
        let mut params = rcgen::CertificateParams::default();
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, name);
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let key = rcgen::KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().pem()
    }

    #[test]
    fn certificate_is_overdue_in_the_last_tenth_of_its_lifetime() {
        for (lifetime, margin) in [
            (HOUR, 360),
            (30 * DAY, 3 * DAY),
            (365 * DAY, 14 * DAY),
            (-1, 0),
        ] {
            let expiry = CertificateExpiry::new(0, lifetime);
            assert_eq!(expiry.not_after - expiry.overdue_from, margin);
        }
    }

    #[test]
    fn whole_chain_can_be_overdue_but_only_the_last_ca() {
        let source = PemSource::Text(create_pem("a", 2001) + &create_pem("b", 2002));
        for (role, expected) in [
            (CertificateRole::Server, [true, true]),
            (CertificateRole::Ca, [false, true]),
        ] {
            let expiries = read_expiries(&[(role, source.clone())]).into_values();
            let overdue = expiries.map(|expiry| expiry.overdue_from < expiry.not_after);
            assert_eq!(Vec::from_iter(overdue), expected);
        }
    }

    #[test]
    fn watch_reports_its_latest_certificate() {
        let watch = CertificateWatch::default();
        for name in ["watched 1", "watched 2"] {
            watch.set(Some(PemSource::Text(create_pem(name, 2100))), None);
            let mut all = certificate_expiries().into_keys();
            assert!(all.any(|labels| labels.subject == format!("CN={name}")));
        }
    }
}
