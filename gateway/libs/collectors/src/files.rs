//! Helpers for reading the small files of procfs and sysfs.

use std::{
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
};

/// Initial buffer size. Most kernel files are smaller, and none reports its length.
const TEXT_BYTES: usize = 8192;

/// Mount points of the host's file systems, which differ inside a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPaths {
    /// `/proc`.
    pub proc: PathBuf,
    /// `/sys`.
    pub sys: PathBuf,
    /// `/`.
    pub root: PathBuf,
    /// The udev database.
    pub udev: PathBuf,
}

impl Default for HostPaths {
    fn default() -> Self {
        Self {
            proc: "/proc".into(),
            sys: "/sys".into(),
            root: "/".into(),
            udev: "/run/udev/data".into(),
        }
    }
}

impl HostPaths {
    /// Reads a file under `/proc`.
    pub(crate) fn proc(&self, name: &str) -> io::Result<String> {
        read_text(&self.proc.join(name))
    }

    /// Lists the subdirectories of a directory under `/sys`.
    pub(crate) fn sys(&self, name: &str) -> io::Result<Vec<SysfsDirectory>> {
        list_subdirectories(&self.sys.join(name))
    }
}

/// A directory of attribute files that describes one kernel object.
#[derive(Clone, Debug)]
pub(crate) struct SysfsDirectory {
    /// The last component of the path.
    pub(crate) name: String,
    /// The full path.
    pub(crate) path: PathBuf,
}

impl SysfsDirectory {
    pub(crate) fn new(path: PathBuf) -> Self {
        let name = path.file_name().unwrap_or_default();
        Self {
            name: name.to_string_lossy().into_owned(),
            path,
        }
    }

    /// Reads and trims a file. Returns `None` if it cannot be read, which for many sysfs files
    /// depends on the hardware.
    pub(crate) fn text(&self, file: &str) -> Option<String> {
        let text = read_text(&self.path.join(file)).ok()?;
        Some(text.trim().to_owned())
    }

    /// Reads a decimal or hexadecimal number from a file.
    pub(crate) fn number(&self, file: &str) -> Option<f64> {
        parse_number(&self.text(file)?)
    }

    /// Lists the subdirectories of `name`. Empty if it does not exist.
    pub(crate) fn subdirectories(&self, name: &str) -> Vec<Self> {
        list_subdirectories(&self.path.join(name)).unwrap_or_default()
    }

    /// Returns the directory name without `prefix`.
    pub(crate) fn strip_name_prefix(&self, prefix: &str) -> Option<&str> {
        self.name.strip_prefix(prefix)
    }
}

/// Reads a file, replacing invalid UTF-8.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::with_capacity(TEXT_BYTES);
    // `take` hides the file's size hint, which would cost a `stat` and cause small reads.
    let read = |file: fs::File| file.take(u64::MAX).read_to_end(&mut bytes);
    fs::File::open(path).and_then(read).map_err(|error| {
        let message = format!("{}: {error}", path.display());
        io::Error::new(error.kind(), message)
    })?;
    Ok(match String::from_utf8(bytes) {
        Ok(text) => text,
        Err(error) => String::from_utf8_lossy(error.as_bytes()).into_owned(),
    })
}

/// Lists subdirectories, including symlinks to directories, sorted by name.
pub(crate) fn list_subdirectories(path: &Path) -> io::Result<Vec<SysfsDirectory>> {
    let mut directories = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let path = entry.path();
        if kind.is_dir() || kind.is_symlink() && path.is_dir() {
            directories.push(SysfsDirectory::new(path));
        }
    }
    directories.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(directories)
}

/// Parses a decimal or `0x`-prefixed hexadecimal number.
pub(crate) fn parse_number(text: &str) -> Option<f64> {
    match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok().map(count),
        None => text.parse().ok(),
    }
}

/// Converts a count to a sample value, which is exact up to 2^53.
pub(crate) fn count(value: u64) -> f64 {
    value as f64
}

/// The memory page size in bytes, from the auxiliary vector.
pub(crate) fn page_size() -> f64 {
    const PAGE_SIZE: usize = 6;
    let auxv = fs::read("/proc/self/auxv").unwrap_or_default();
    let words = auxv
        .chunks_exact(size_of::<usize>())
        .filter_map(|word| word.try_into().ok());
    let words: Vec<usize> = words.map(usize::from_ne_bytes).collect();
    let entry = words.chunks_exact(2).find(|pair| pair[0] == PAGE_SIZE);
    entry.map_or(4096.0, |pair| count(pair[1] as u64))
}
