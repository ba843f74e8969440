//! TLS and authentication settings of the admin server.
//!
//! Until the first configuration is loaded, its requirements are unknown, so only probes are
//! allowed. After that, the `http` block sets them through a [`AdminAuthHandle`], and they are cleared when
//! the last hold is dropped. A reload creates the new hold before it drops the old one, so
//! authentication stays enforced.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use arc_swap::ArcSwapOption;
use base64::{Engine, prelude::BASE64_STANDARD};
use http::{HeaderMap, header::AUTHORIZATION};
use parking_lot::{Mutex, MutexGuard};
use percent_encoding::percent_decode_str;
use sha2::{Digest, Sha256};

use super::tls::{ServerTls, ServerTlsHandle};

/// The paths that are allowed before the first configuration is loaded.
const PROBES: [&str; 2] = ["/-/ready", "/-/healthy"];

/// The admin server's current TLS and authentication settings. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct AdminAuth {
    shared: Arc<AdminAuthState>,
}

#[derive(Debug, Default)]
struct AdminAuthState {
    encryption: ServerTlsHandle,
    credentials: ArcSwapOption<AdminCredentials>,
    /// The login that applies while the `http` block has none.
    default_credentials: OnceLock<Arc<AdminCredentials>>,
    /// Whether a configuration has been loaded.
    configured: AtomicBool,
    holders: Mutex<HandleCount>,
}

#[derive(Debug, Default)]
struct HandleCount {
    count: usize,
    /// Set during shutdown, after which the settings no longer change.
    sealed: bool,
}

/// The result of checking a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthDecision {
    /// The request is allowed.
    Pass,
    /// No configuration has been loaded yet.
    NotConfigured,
    /// Credentials are missing or invalid.
    Unauthenticated,
}

impl AdminAuth {
    /// The TLS settings for the admin server.
    pub fn encryption(&self) -> ServerTlsHandle {
        self.shared.encryption.clone()
    }

    /// Returns a handle for changing the settings. They stay unchanged until [`AdminAuthHandle::apply`] is
    /// called.
    pub fn hold(&self) -> AdminAuthHandle {
        self.shared.holders().count += 1;
        AdminAuthHandle {
            shared: self.shared.clone(),
        }
    }

    /// Sets the login that applies while the `http` block has none. Call it once, before the first
    /// configuration is loaded.
    pub fn set_default(&self, credentials: AdminCredentials) {
        self.shared
            .default_credentials
            .get_or_init(|| Arc::new(credentials));
        self.shared.set(None, None);
    }

    /// Records that a configuration is loaded and has applied its settings.
    pub fn configured(&self) {
        self.shared.configured.store(true, Ordering::Relaxed);
    }

    /// Freezes the settings until the process exits, even if all holds are dropped.
    pub fn seal(&self) {
        self.shared.holders().sealed = true;
    }

    /// Checks a request. `path` is the raw, percent-encoded path.
    pub fn check(&self, path: &str, headers: &HeaderMap) -> AuthDecision {
        self.check_under("", path, headers)
    }

    /// Checks a request for a route that is served under `ui_prefix`. A path that needs a login
    /// without the prefix also needs one with it, unless the filter names it in full.
    pub fn check_under(&self, ui_prefix: &str, path: &str, headers: &HeaderMap) -> AuthDecision {
        if !self.shared.configured.load(Ordering::Relaxed) {
            return if PROBES.contains(&path) {
                AuthDecision::Pass
            } else {
                AuthDecision::NotConfigured
            };
        }

        match &*self.shared.credentials.load() {
            Some(credentials)
                if credentials.covers(ui_prefix, path) && !credentials.accepts(headers) =>
            {
                AuthDecision::Unauthenticated
            }
            _ => AuthDecision::Pass,
        }
    }

    /// Whether a user is configured.
    pub fn has_user(&self) -> bool {
        self.shared.credentials.load().is_some()
    }

    /// Whether the headers contain the configured user's credentials, even if the path does not
    /// require them.
    pub fn is_logged_in(&self, headers: &HeaderMap) -> bool {
        let credentials = self.shared.credentials.load();
        credentials
            .as_ref()
            .is_some_and(|credentials| credentials.accepts(headers))
    }
}

/// A handle for changing the settings.
#[derive(Debug)]
pub struct AdminAuthHandle {
    shared: Arc<AdminAuthState>,
}

impl AdminAuthHandle {
    /// Applies new TLS and authentication settings.
    pub fn apply(&self, tls: Option<Arc<ServerTls>>, credentials: Option<Arc<AdminCredentials>>) {
        let holders = self.shared.holders();
        if !holders.sealed {
            self.shared.set(tls, credentials);
        }
    }
}

impl Drop for AdminAuthHandle {
    fn drop(&mut self) {
        let mut holders = self.shared.holders();
        holders.count -= 1;
        if holders.count == 0 && !holders.sealed {
            self.shared.set(None, None);
        }
    }
}

impl AdminAuthState {
    fn set(&self, tls: Option<Arc<ServerTls>>, credentials: Option<Arc<AdminCredentials>>) {
        self.encryption.set(tls);
        self.credentials
            .store(credentials.or_else(|| self.default_credentials.get().cloned()));
    }

    fn holders(&self) -> MutexGuard<'_, HandleCount> {
        self.holders.lock()
    }
}

/// A user name and password, and the paths that require them.
#[derive(Debug)]
pub struct AdminCredentials {
    username: [u8; 32],
    password: [u8; 32],
    paths: Vec<String>,
    covers_paths: bool,
}

impl AdminCredentials {
    /// Requires the credentials for paths with one of the given prefixes, or for all other paths if
    /// `covers_paths` is false.
    pub fn new(username: &str, password: &str, paths: Vec<String>, covers_paths: bool) -> Self {
        // Digests are compared, so that timing does not reveal the length.
        Self {
            username: Sha256::digest(username).into(),
            password: Sha256::digest(password).into(),
            paths,
            covers_paths,
        }
    }

    fn covers(&self, ui_prefix: &str, path: &str) -> bool {
        // Routes match percent-decoded paths, so the filter must too.
        let path = percent_decode_str(path).decode_utf8_lossy();
        let unprefixed = path.strip_prefix(ui_prefix).unwrap_or(&path);
        let mut entries = self.paths.iter().map(String::as_str);
        if self.covers_paths {
            return entries.any(|entry| path.starts_with(entry) || unprefixed.starts_with(entry));
        }
        !entries.any(|entry| {
            // `/metrics` matches every path under `/metrics-gateway`, but names none of them.
            let extends_prefix = entry.len() > ui_prefix.len() + "/".len();
            path.starts_with(entry) && (extends_prefix || unprefixed.starts_with(entry))
        })
    }

    fn accepts(&self, headers: &HeaderMap) -> bool {
        let Some((username, password)) = parse_basic_auth(headers) else {
            return false;
        };
        // An unset environment variable configures an empty password.
        if password.is_empty() {
            return false;
        }

        let username = digests_match(&self.username, &Sha256::digest(username).into());
        let password = digests_match(&self.password, &Sha256::digest(password).into());
        username & password
    }
}

/// Extracts the basic auth user name and password.
fn parse_basic_auth(headers: &HeaderMap) -> Option<(String, String)> {
    let value = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = value.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }

    let decoded = BASE64_STANDARD.decode(encoded).ok()?;
    let text = String::from_utf8(decoded).ok()?;
    let (username, password) = text.split_once(':')?;
    Some((username.to_owned(), password.to_owned()))
}

/// Compares two digests in constant time.
fn digests_match(one: &[u8; 32], other: &[u8; 32]) -> bool {
    subtle::ConstantTimeEq::ct_eq(&one[..], &other[..]).into()
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn basic_auth_headers(user: &str) -> HeaderMap {
        let value = format!("Basic {}", BASE64_STANDARD.encode(user));
        let value = HeaderValue::from_str(&value).unwrap();
        HeaderMap::from_iter([(AUTHORIZATION, value)])
    }

    fn lock(paths: &[&str], covers_paths: bool) -> Option<Arc<AdminCredentials>> {
        let paths = paths.iter().map(|path| (*path).to_owned()).collect();
        Some(Arc::new(AdminCredentials::new(
            "ann",
            "secret",
            paths,
            covers_paths,
        )))
    }

    #[test]
    fn only_probes_pass_before_the_first_configuration() {
        let auth = AdminAuth::default();
        let anonymous = HeaderMap::new();
        assert_eq!(auth.check("/-/ready", &anonymous), AuthDecision::Pass);
        assert_eq!(auth.check("/-/healthy", &anonymous), AuthDecision::Pass);
        assert_eq!(
            auth.check("/metrics", &anonymous),
            AuthDecision::NotConfigured
        );
        assert_eq!(
            auth.check("/-/reload", &anonymous),
            AuthDecision::NotConfigured
        );
        auth.configured();
        assert_eq!(auth.check("/metrics", &anonymous), AuthDecision::Pass);
    }

    #[test]
    fn filter_selects_the_protected_paths() {
        let auth = AdminAuth::default();
        auth.configured();
        let hold = auth.hold();
        let cases: [(&[&str], bool, &str, bool); 8] = [
            (&["/metrics"], true, "/metrics", true),
            (&["/metrics"], true, "/-/ready", false),
            (&["/metrics"], true, "/%6Detrics", true),
            (
                &["/api/v0/web/components/a b"],
                true,
                "/api/v0/web/components/a%20b",
                true,
            ),
            (&["/metrics"], false, "/metrics", false),
            (&["/metrics"], false, "/-/reload", true),
            (&[], false, "/metrics", true),
            // As in Alloy, a filter without paths protects nothing.
            (&[], true, "/metrics", false),
        ];
        for (paths, covers, path, locked) in cases {
            hold.apply(None, lock(paths, covers));
            let expected = if locked {
                AuthDecision::Unauthenticated
            } else {
                AuthDecision::Pass
            };
            let found = auth.check(path, &HeaderMap::new());
            assert_eq!(found, expected, "{paths:?} {covers} {path}");
            assert_eq!(
                auth.check(path, &basic_auth_headers("ann:secret")),
                AuthDecision::Pass
            );
        }
    }

    #[test]
    fn ui_prefix_makes_no_path_public() {
        let auth = AdminAuth::default();
        auth.configured();
        let hold = auth.hold();
        for (entry, covers, prefix, page, locked) in [
            ("/metrics", false, "/metrics-gateway", "/queues", true),
            ("/metrics", false, "/metrics", "/", true),
            ("/metrics", false, "/metrics/ui", "", true),
            ("/ui/", false, "/ui", "/queues", true),
            ("/ui/graph", false, "/ui", "/queues", true),
            ("/ui/graph", false, "/ui", "/graph", false),
            ("/", false, "/ui", "/graph", false),
            ("/api", true, "/ui", "/api/v0/status", true),
            ("/ui", true, "/ui", "/graph", true),
            ("/api", true, "/ui", "/graph", false),
        ] {
            hold.apply(None, lock(&[entry], covers));
            let path = format!("{prefix}{page}");
            let found = auth.check_under(prefix, &path, &HeaderMap::new());
            assert_eq!(found != AuthDecision::Pass, locked, "{entry} {path}");
        }
    }

    #[test]
    fn invalid_credentials_are_refused() {
        let auth = AdminAuth::default();
        auth.configured();
        let hold = auth.hold();
        hold.apply(None, lock(&[], false));
        for user in ["ann:wrong", "bob:secret", "ann", "", ":", "ann:secret:more"] {
            let found = auth.check("/metrics", &basic_auth_headers(user));
            assert_eq!(found, AuthDecision::Unauthenticated, "{user:?}");
        }
        let mut bearer = HeaderMap::new();
        bearer.insert(AUTHORIZATION, HeaderValue::from_static("Bearer ann:secret"));
        assert_eq!(
            auth.check("/metrics", &bearer),
            AuthDecision::Unauthenticated
        );
    }

    #[test]
    fn authentication_stays_enforced_during_reloads() {
        let auth = AdminAuth::default();
        auth.configured();
        let is_locked =
            || auth.check("/metrics", &HeaderMap::new()) == AuthDecision::Unauthenticated;
        let first = auth.hold();
        first.apply(None, lock(&[], false));
        // A configuration that failed to load.
        drop(auth.hold());
        assert!(is_locked());
        let second = auth.hold();
        drop(first);
        assert!(is_locked());
        second.apply(None, lock(&["/metrics"], true));
        assert!(is_locked());
        drop(second);
        assert!(!is_locked());
        let last = auth.hold();
        last.apply(None, lock(&[], false));
        auth.seal();
        drop(last);
        assert!(is_locked());
    }
}
