//! Rebuilds a TLS configuration when its files change.
//!
//! The files are checked when the configuration is used, so no watcher is needed.

use std::{
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    expiry::{self, CertificateExpiries, CertificateRole, ExpirySource},
    pem::{FileStamp, PemSource},
    system_roots::system_paths,
};

/// The minimum time between two checks of the files.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The sources from which a configuration is built.
#[derive(Debug, Default)]
pub struct WatchedSources {
    /// The certificates, whose expiry is reported.
    pub(super) certificates: Vec<(CertificateRole, PemSource)>,
    /// Keys, revocation lists and the system's CAs.
    pub(super) others: Vec<PemSource>,
}

impl WatchedSources {
    /// Adds the files and directories of the system's CAs.
    #[must_use]
    pub fn with_system_cas(mut self) -> Self {
        self.others
            .extend(system_paths().into_iter().map(PemSource::File));
        self
    }

    fn stamps(&self) -> Vec<Option<FileStamp>> {
        let certificates = self.certificates.iter().map(|(_, source)| source);
        certificates
            .chain(&self.others)
            .map(PemSource::stamp)
            .collect()
    }
}

type ConfigFactory<T> = dyn Fn() -> Result<T, String> + Send + Sync;

/// A value that follows its files. While they are invalid, the previous value stays in use.
pub struct ReloadingConfig<T> {
    current: ArcSwap<T>,
    /// `None` if the value is never reloaded.
    reloader: Option<Mutex<ConfigReloader<T>>>,
}

struct ConfigReloader<T> {
    build: Box<ConfigFactory<T>>,
    sources: WatchedSources,
    checked_at: Instant,
    /// The files as of the last successful load, so that a failed one is retried.
    stamps: Vec<Option<FileStamp>>,
    expiries: CertificateExpiries,
    /// The last error, which is logged only once.
    error: Option<String>,
}

impl<T: Send + Sync + 'static> ReloadingConfig<T> {
    /// Calls `build` now, and again after each change of `sources`.
    ///
    /// # Errors
    /// If the first call fails.
    pub fn new<E: fmt::Display>(
        sources: WatchedSources,
        build: impl Fn() -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, E> {
        // The metadata is taken first, so that a file that changes while it is read is read again.
        let stamps = sources.stamps();
        let has_certificates = !sources.certificates.is_empty();
        let config = Arc::new(Self {
            current: ArcSwap::from_pointee(build()?),
            reloader: Some(Mutex::new(ConfigReloader {
                build: Box::new(move || build().map_err(|error| error.to_string())),
                expiries: expiry::read_expiries(&sources.certificates),
                sources,
                checked_at: Instant::now(),
                stamps,
                error: None,
            })),
        });
        if has_certificates {
            let weak: Weak<Self> = Arc::downgrade(&config);
            expiry::register(weak);
        }
        Ok(config)
    }

    /// Wraps a value that is never reloaded.
    pub(super) fn fixed(value: T) -> Arc<Self> {
        Arc::new(Self {
            current: ArcSwap::from_pointee(value),
            reloader: None,
        })
    }

    /// Returns the current value, without waiting for another caller's reload.
    pub fn get(&self) -> Arc<T> {
        if let Some(mut reloader) = self.reloader.as_ref().and_then(Mutex::try_lock) {
            reloader.refresh(&self.current);
        }
        self.current.load_full()
    }
}

impl<T> ConfigReloader<T> {
    fn refresh(&mut self, current: &ArcSwap<T>) {
        if self.checked_at.elapsed() < CHECK_INTERVAL {
            return;
        }
        self.checked_at = Instant::now();
        let stamps = self.sources.stamps();
        if stamps == self.stamps {
            return;
        }

        match (self.build)() {
            Ok(value) => {
                current.store(Arc::new(value));
                self.stamps = stamps;
                self.expiries = expiry::read_expiries(&self.sources.certificates);
                self.error = None;
            }
            Err(error) => {
                if self.error.as_ref() != Some(&error) {
                    tracing::warn!(%error, "failed to reload TLS files; keeping the previous ones");
                }
                self.error = Some(error);
            }
        }
    }
}

impl<T: Send + Sync> ExpirySource for ReloadingConfig<T> {
    fn expiries(&self) -> CertificateExpiries {
        let Some(reloader) = &self.reloader else {
            return CertificateExpiries::new();
        };
        // An idle server must not report a certificate that its next connection would replace.
        let mut reloader = reloader.lock();
        reloader.refresh(&self.current);
        reloader.expiries.clone()
    }
}

impl<T> fmt::Debug for ReloadingConfig<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ReloadingConfig")
    }
}
