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
    system_roots::system_roots,
    trust::TrustedRoots,
};

/// The minimum time between two checks of the files.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The sources from which a configuration is built.
#[derive(Debug, Default)]
pub struct WatchedSources {
    /// The certificates, whose expiry is reported.
    pub(super) certificates: Vec<(CertificateRole, PemSource)>,
    /// Keys and revocation lists.
    pub(super) others: Vec<PemSource>,
    pub(super) has_system_cas: bool,
}

/// The state of [`WatchedSources`] at one time.
struct SourceStamps {
    files: Vec<Option<FileStamp>>,
    /// The shared copy, which is replaced when any of its files changes.
    system_cas: Option<Arc<TrustedRoots>>,
}

impl PartialEq for SourceStamps {
    fn eq(&self, other: &Self) -> bool {
        let address = |stamps: &Self| stamps.system_cas.as_ref().map(Arc::as_ptr);
        self.files == other.files && address(self) == address(other)
    }
}

impl WatchedSources {
    /// Adds the system's CAs.
    #[must_use]
    pub fn with_system_cas(mut self) -> Self {
        self.has_system_cas = true;
        self
    }

    fn stamps(&self) -> SourceStamps {
        let certificates = self.certificates.iter().map(|(_, source)| source);
        let files = certificates.chain(&self.others);
        SourceStamps {
            files: files.map(PemSource::stamp).collect(),
            system_cas: self.has_system_cas.then(system_roots),
        }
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
    stamps: SourceStamps,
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

#[cfg(test)]
mod tests {
    use std::{convert::Infallible, env, fs, path::Path, process::Command};

    use super::*;

    /// Runs itself in a child process, because the system's CAs depend on the environment.
    #[tokio::test(start_paused = true)]
    async fn edit_inside_the_ca_directory_rebuilds_the_configuration() {
        const NAME: &str = "edit_inside_the_ca_directory_rebuilds_the_configuration";
        let Some(directory) = env::var_os(NAME) else {
            let directory = tempfile::tempdir().unwrap();
            let mut child = Command::new(env::current_exe().unwrap());
            child.arg(NAME).env_remove("SSL_CERT_FILE");
            child.envs([NAME, "SSL_CERT_DIR"].map(|name| (name, directory.path())));
            let output = String::from_utf8(child.output().unwrap().stdout).unwrap();
            assert!(output.contains("1 passed"), "{output}");
            return;
        };

        let file = Path::new(&directory).join("1234abcd.0");
        fs::write(&file, "").unwrap();
        let sources = WatchedSources::default().with_system_cas();
        let config = ReloadingConfig::new(sources, || Ok::<_, Infallible>(())).unwrap();
        let first = config.get();
        tokio::time::advance(CHECK_INTERVAL).await;
        assert!(Arc::ptr_eq(&first, &config.get()));

        fs::write(&file, "changed").unwrap();
        tokio::time::advance(CHECK_INTERVAL).await;
        assert!(!Arc::ptr_eq(&first, &config.get()));
    }
}
