//! Checks out a commit into a directory.
//!
//! Symlinks and submodules are skipped, because a symlink could point anywhere on the host.

use std::{
    fs,
    path::{Component, Path, PathBuf},
};

use engine::graph::ComponentError;
use engine::net::dial::format_error_chain;
use gix::objs::tree::EntryKind;

/// Maximum number of files in a commit, about 100 times that of a typical module repository.
const FILES_MAX: usize = 10_000;

/// Maximum total size of a commit's files, in bytes.
pub(super) const BYTES_MAX: usize = 64 << 20;

/// Maximum directory depth.
const DEPTH_MAX: usize = 32;

/// Normalizes a path relative to the repository root.
///
/// # Errors
/// Fails if the path is absolute or contains `..`.
pub(super) fn relative_path(path: &str) -> Result<PathBuf, ComponentError> {
    let mut inside = PathBuf::new();
    for component in Path::new(path).components() {
        match component {
            Component::Normal(part) => inside.push(part),
            Component::CurDir => {}
            _ => return Err("must be a path inside of the repository".into()),
        }
    }
    Ok(inside)
}

/// A checkout in progress.
struct Checkout<'r> {
    repository: &'r gix::Repository,
    files: usize,
    bytes: u64,
}

/// Writes the files of a tree to a new directory.
///
/// # Errors
/// Fails on a write error, an invalid file name or an exceeded limit. A partial checkout may
/// remain.
pub(super) fn write_tree(
    repository: &gix::Repository,
    tree: gix::ObjectId,
    directory: &Path,
) -> Result<(), ComponentError> {
    let mut checkout = Checkout {
        repository,
        files: 0,
        bytes: 0,
    };
    checkout.tree(tree, directory, 0)
}

impl Checkout<'_> {
    fn tree(
        &mut self,
        id: gix::ObjectId,
        directory: &Path,
        depth: usize,
    ) -> Result<(), ComponentError> {
        if depth > DEPTH_MAX {
            return Err(format!(
                "the repository has directories nested more than {DEPTH_MAX} deep"
            )
            .into());
        }

        create_folder(directory)?;
        let tree = self.repository.find_tree(id).map_err(format_error_chain)?;
        for entry in tree.iter() {
            let entry = entry.map_err(format_error_chain)?;
            let Ok(name) = std::str::from_utf8(entry.filename()) else {
                continue;
            };
            if matches!(name, "" | "." | "..") || name.contains(['/', '\0']) {
                return Err(format!(
                    "the repository has a file named {name:?}, which is not a safe file name"
                )
                .into());
            }

            let path = directory.join(name);
            let id = entry.object_id();
            match entry.mode().kind() {
                EntryKind::Tree => self.tree(id, &path, depth + 1)?,
                EntryKind::Blob | EntryKind::BlobExecutable => self.file(id, &path)?,
                EntryKind::Link | EntryKind::Commit => {}
            }
        }
        Ok(())
    }

    fn file(&mut self, id: gix::ObjectId, path: &Path) -> Result<(), ComponentError> {
        let size = self
            .repository
            .find_header(id)
            .map_err(format_error_chain)?
            .size();
        self.files += 1;
        self.bytes = self.bytes.saturating_add(size);
        if self.files > FILES_MAX {
            return Err(format!("the commit has more than {FILES_MAX} files").into());
        }
        if self.bytes > BYTES_MAX as u64 {
            return Err(format!("the commit has more than {BYTES_MAX} bytes").into());
        }
        let blob = self.repository.find_blob(id).map_err(format_error_chain)?;
        fs::write(path, &blob.data).map_err(|error| write_error(path, &error).into())
    }
}

/// Creates a directory that must not exist yet.
fn create_folder(directory: &Path) -> Result<(), ComponentError> {
    fs::create_dir(directory).map_err(|error| write_error(directory, &error).into())
}

/// Formats a write error.
pub(super) fn write_error(path: &Path, error: &std::io::Error) -> String {
    format!("cannot write to {}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_cannot_escape_the_repository() {
        for (path, expected) in [
            ("a/b.alloy", Some("a/b.alloy")),
            (".", Some("")),
            ("./a", Some("a")),
            ("../a", None),
            ("a/../../b", None),
            ("/etc", None),
        ] {
            assert_eq!(
                relative_path(path).ok(),
                expected.map(PathBuf::from),
                "{path}"
            );
        }
    }
}
