//! Accesses files in the root of a process, which may be in a container.
//!
//! These files are untrusted. Paths are resolved inside that root, so symlinks cannot reach host
//! files.

use std::{
    fs::{self, File},
    io::{Read, Write},
    os::{fd::OwnedFd, unix::fs::MetadataExt},
    path::Path,
};

use data_encoding::HEXLOWER;
use engine::graph::{ComponentError, ErrorContext};
use rustix::{
    fs::{AtFlags, CWD, FileType, Mode, OFlags, ResolveFlags, fstat, openat2, renameat, unlinkat},
    io::Errno,
};
use sha2::{Digest, Sha256};

/// Maximum recording size. One minute takes a few megabytes at most.
const RECORDING_BYTES_MAX: u64 = 256 << 20;

/// Whether a process with this ID exists.
pub(super) fn process_exists(pid: u32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

/// Makes a library available to a process. Returns its path if it had to be copied.
pub(super) fn copy_library(pid: u32, library: &Path) -> Result<Option<String>, ComponentError> {
    if has_our_root(pid)? {
        return Ok(None);
    }

    let failed = |error: std::io::Error| {
        format!("failed to copy the profiler library for process {pid}: {error}")
    };
    let content = fs::read(library).map_err(failed)?;
    let digest = HEXLOWER.encode(&Sha256::digest(&content)[..8]);
    let name = format!("corten-asprof-{digest}.so");
    let path = format!("/tmp/{name}");

    let write = || -> Result<(), Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        let directory = open_in_root(pid, "/tmp", flags, Mode::empty())?;
        let is_whole = |file: OwnedFd| {
            let metadata = fstat(&file);
            metadata.is_ok_and(|metadata| metadata.st_size as u64 == content.len() as u64)
        };
        let present = rustix::fs::openat(
            &directory,
            &name,
            OFlags::RDONLY | OFlags::NOFOLLOW,
            Mode::empty(),
        );
        if present.is_ok_and(is_whole) {
            return Ok(());
        }

        // Write to a temporary file and rename it, so that a partial library is never loaded.
        let part = format!("{name}.{}", std::process::id());
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW;
        let _ = unlinkat(&directory, &part, AtFlags::empty());
        let file = rustix::fs::openat(&directory, &part, flags, Mode::from_raw_mode(0o755))?;
        let written = File::from(file).write_all(&content);
        written.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
        renameat(&directory, &part, &directory, &name)
    };

    write().map_err(|error| failed(error.into()))?;
    Ok(Some(path))
}

/// Reads a file that a process has written, and removes it.
pub(super) fn take_recording(pid: u32, path: &str) -> Result<Vec<u8>, ComponentError> {
    let failed = |error: std::io::Error| format!("cannot read the recording {path}: {error}");
    let (directory, name) = path.rsplit_once('/').unwrap_or(("/", path));
    let flags = OFlags::RDONLY | OFlags::DIRECTORY;
    let directory =
        open_in_root(pid, directory, flags, Mode::empty()).map_err(|error| failed(error.into()))?;
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = rustix::fs::openat(&directory, name, flags, Mode::empty());
    let file = file.map_err(|error| failed(error.into()))?;
    let metadata = fstat(&file).map_err(|error| failed(error.into()))?;
    if FileType::from_raw_mode(metadata.st_mode) != FileType::RegularFile {
        return Err(format!("the recording {path} is not a regular file").into());
    }
    let mut recorded = Vec::new();
    let read = File::from(file)
        .take(RECORDING_BYTES_MAX + 1)
        .read_to_end(&mut recorded);
    let _ = unlinkat(&directory, name, AtFlags::empty());
    read.map_err(failed)?;
    if recorded.len() as u64 > RECORDING_BYTES_MAX {
        Err(format!("the recording {path} is too large").into())
    } else {
        Ok(recorded)
    }
}

/// Whether a process has the same root directory as Corten.
fn has_our_root(pid: u32) -> Result<bool, ComponentError> {
    let file_id = |path: &str| {
        let metadata = fs::metadata(path).with_context(|| format!("failed to stat {path}"));
        metadata.map(|metadata| (metadata.dev(), metadata.ino()))
    };
    Ok(file_id(&format!("/proc/{pid}/root/"))? == file_id("/")?)
}

/// Opens a path inside the root of a process.
fn open_in_root(pid: u32, path: &str, flags: OFlags, mode: Mode) -> Result<OwnedFd, Errno> {
    let root = rustix::fs::openat(
        CWD,
        format!("/proc/{pid}/root"),
        OFlags::RDONLY | OFlags::DIRECTORY,
        Mode::empty(),
    )?;
    openat2(&root, path, flags, mode, ResolveFlags::IN_ROOT)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn recordings_must_be_regular_files() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
        let own = std::process::id();
        fs::write(at("good"), "FLR").unwrap();
        assert_eq!(take_recording(own, &at("good")).unwrap(), b"FLR");
        assert!(!Path::new(&at("good")).exists());
        fs::write(at("secret"), "secret").unwrap();
        symlink(at("secret"), at("link")).unwrap();
        assert!(take_recording(own, &at("link")).is_err());
        fs::create_dir(at("folder")).unwrap();
        assert!(
            take_recording(own, &at("folder"))
                .unwrap_err()
                .to_string()
                .contains("not a regular file")
        );
        assert!(take_recording(own, &at("missing")).is_err());
    }

    #[test]
    fn library_is_not_copied_for_same_root() {
        let own = std::process::id();
        assert_eq!(copy_library(own, Path::new("/nonexistent")).unwrap(), None);
        assert!(process_exists(own) && !process_exists(u32::MAX));
        assert!(copy_library(u32::MAX, Path::new("/nonexistent")).is_err());
    }
}
