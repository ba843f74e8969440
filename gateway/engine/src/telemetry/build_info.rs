//! The version and commit of the running binary.

use std::sync::OnceLock;

/// The Corten version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Sets the commit, unless it is already set. Only `main` embeds it, so that a new commit
/// recompiles no library.
pub fn init_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The commit that the binary was built from, or an empty string if it is unknown.
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or_default()
}

/// This binary's version, with its commit if that is known.
pub fn full_version() -> String {
    join_version(VERSION, commit())
}

/// Appends a known commit to a version, as the build metadata of semantic versioning.
pub fn join_version(version: &str, commit: &str) -> String {
    if commit.is_empty() {
        version.to_owned()
    } else {
        format!("{version}+{commit}")
    }
}

/// Splits the result of [`join_version`] into the version and the commit.
pub(crate) fn split_version(full_version: &str) -> (&str, &str) {
    full_version.split_once('+').unwrap_or((full_version, ""))
}
