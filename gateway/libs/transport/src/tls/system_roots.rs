//! One copy of the system's CAs. Reading them takes milliseconds, and every HTTP client needs them.

use std::{env, io::ErrorKind, path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    pem::{FileStamp, PemSource},
    reload::CHECK_INTERVAL,
    trust::TrustedRoots,
};

type FileStamps = Vec<Option<FileStamp>>;

struct LoadedRoots {
    roots: Arc<TrustedRoots>,
    /// Of the files and directories of [`system_paths`].
    stamps: FileStamps,
    /// Of the hundreds of files in those directories, which are therefore checked less often.
    entry_stamps: FileStamps,
    entries_checked_at: Instant,
}

/// The files and directories of the system's CAs.
fn system_paths() -> Vec<PathBuf> {
    let mut paths = Vec::from_iter(env::var_os("SSL_CERT_FILE").map(PathBuf::from));
    if let Some(directories) = env::var_os("SSL_CERT_DIR").filter(|list| !list.is_empty()) {
        paths.extend(env::split_paths(&directories));
    }
    if paths.is_empty() {
        let found = openssl_probe::probe();
        paths.extend(found.cert_file.into_iter().chain(found.cert_dir));
    }
    paths
}

pub(super) fn system_roots() -> Arc<TrustedRoots> {
    static SHARED: Mutex<Option<LoadedRoots>> = Mutex::new(None);

    let load = rustls_native_certs::load_native_certs;
    follow_files(&mut SHARED.lock(), &system_paths(), load)
}

fn stamp_all(paths: impl Iterator<Item = PathBuf>) -> FileStamps {
    paths.map(|path| PemSource::File(path).stamp()).collect()
}

fn follow_files(
    loaded: &mut Option<LoadedRoots>,
    paths: &[PathBuf],
    load: impl FnOnce() -> rustls_native_certs::CertificateResult,
) -> Arc<TrustedRoots> {
    // The metadata is taken first, so that a file that changes while it is read is read again.
    let stamps = stamp_all(paths.iter().cloned());
    let current = loaded.as_ref().filter(|it| it.stamps == stamps);
    if let Some(recent) = current.filter(|it| it.entries_checked_at.elapsed() < CHECK_INTERVAL) {
        return recent.roots.clone();
    }

    let entries = paths
        .iter()
        .flat_map(|path| path.read_dir())
        .flatten()
        .flatten();
    let entry_stamps = stamp_all(entries.map(|entry| entry.path()));
    let roots = match current.filter(|it| it.entry_stamps == entry_stamps) {
        Some(unchanged) => unchanged.roots.clone(),
        None => {
            let found = load();
            let roots = Arc::new(TrustedRoots::new(found.certs));
            // A lack of file descriptors, for example, must not leave some CAs missing.
            let is_transient = |error: &rustls_native_certs::Error| {
                matches!(&error.kind, rustls_native_certs::ErrorKind::Io { inner, .. }
                    if ![ErrorKind::NotFound, ErrorKind::PermissionDenied].contains(&inner.kind()))
            };
            if found.errors.iter().any(is_transient) {
                return loaded.as_ref().map_or(roots, |it| it.roots.clone());
            }
            roots
        }
    };
    *loaded = Some(LoadedRoots {
        roots: roots.clone(),
        stamps,
        entry_stamps,
        entries_checked_at: Instant::now(),
    });
    roots
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn files_are_read_again_only_after_a_change() {
        let directory = tempfile::tempdir().unwrap();
        let [bundle, hashed] = ["bundle.pem", "certs"].map(|name| directory.path().join(name));
        fs::create_dir(&hashed).unwrap();
        fs::write(hashed.join("a.pem"), "").unwrap();

        let paths = [bundle.clone(), hashed.clone()];
        let is_read = |loaded: &mut Option<LoadedRoots>| {
            let mut is_read = false;
            follow_files(loaded, &paths, || {
                is_read = true;
                rustls_native_certs::CertificateResult::default()
            });
            is_read
        };
        let wait = |loaded: &mut Option<LoadedRoots>| {
            loaded.as_mut().unwrap().entries_checked_at -= CHECK_INTERVAL;
        };

        let loaded = &mut None;
        assert_eq!([is_read(loaded), is_read(loaded)], [true, false]);
        fs::write(&bundle, "").unwrap();
        assert_eq!([is_read(loaded), is_read(loaded)], [true, false]);
        wait(loaded);
        assert!(!is_read(loaded));
        fs::write(hashed.join("a.pem"), "changed").unwrap();
        wait(loaded);
        assert!(is_read(loaded));
    }

    #[test]
    fn transient_error_keeps_the_previous_cas() {
        let directory = tempfile::tempdir().unwrap();
        let paths = [directory.path().join("bundle.pem")];
        let loaded = &mut None;
        let first = follow_files(loaded, &paths, Default::default);

        fs::write(&paths[0], "changed").unwrap();
        let fail = || {
            let mut found = rustls_native_certs::CertificateResult::default();
            found.errors.push(rustls_native_certs::Error {
                context: "read",
                kind: rustls_native_certs::ErrorKind::Io {
                    inner: ErrorKind::OutOfMemory.into(),
                    path: paths[0].clone(),
                },
            });
            found
        };
        assert!(Arc::ptr_eq(&first, &follow_files(loaded, &paths, fail)));
        let second = follow_files(loaded, &paths, Default::default);
        assert!(!Arc::ptr_eq(&first, &second));
    }
}
