//! Where the machine's file systems are, and how their small files are read.

use std::{
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
};

/// Most files of the kernel are shorter, and none says how long it is.
const TEXT_BYTES: usize = 8192;

/// The machine's own file systems, which in a container are mounted somewhere else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paths {
    /// `/proc`.
    pub proc: PathBuf,
    /// `/sys`.
    pub sys: PathBuf,
    /// `/`.
    pub root: PathBuf,
    /// What udev knows of devices.
    pub udev: PathBuf,
}

impl Default for Paths {
    fn default() -> Self {
        Self {
            proc: "/proc".into(),
            sys: "/sys".into(),
            root: "/".into(),
            udev: "/run/udev/data".into(),
        }
    }
}

impl Paths {
    /// A file under `/proc`, as text.
    pub(crate) fn proc(&self, name: &str) -> io::Result<String> {
        text(&self.proc.join(name))
    }

    /// Folders under `/sys`, by name.
    pub(crate) fn sys(&self, name: &str) -> io::Result<Vec<Folder>> {
        folders(&self.sys.join(name))
    }
}

/// A folder of small files: an object of the kernel.
#[derive(Clone, Debug)]
pub(crate) struct Folder {
    /// Its last part.
    pub(crate) name: String,
    /// Where it is.
    pub(crate) path: PathBuf,
}

impl Folder {
    pub(crate) fn new(path: PathBuf) -> Self {
        let name = path.file_name().unwrap_or_default();
        Self {
            name: name.to_string_lossy().into_owned(),
            path,
        }
    }

    /// What a file in it says, without white space around it; none if it says nothing or cannot be read,
    /// which for many files of `/sys` depends on the hardware.
    pub(crate) fn text(&self, file: &str) -> Option<String> {
        let text = text(&self.path.join(file)).ok()?;
        Some(text.trim().to_owned())
    }

    /// The number in a file, decimal or hexadecimal.
    pub(crate) fn number(&self, file: &str) -> Option<f64> {
        number(&self.text(file)?)
    }

    /// The folders in a folder of it; none if there is no such folder.
    pub(crate) fn folders(&self, name: &str) -> Vec<Self> {
        folders(&self.path.join(name)).unwrap_or_default()
    }

    /// What follows a prefix in the folder's name.
    pub(crate) fn behind(&self, prefix: &str) -> Option<&str> {
        self.name.strip_prefix(prefix)
    }
}

/// A file as text, whatever bytes are in it.
pub(crate) fn text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::with_capacity(TEXT_BYTES);
    // A file by itself would first ask for its length, and then be read in small pieces.
    let read = |file: fs::File| file.take(u64::MAX).read_to_end(&mut bytes);
    fs::File::open(path).and_then(read).map_err(|error| {
        let why = format!("{}: {error}", path.display());
        io::Error::new(error.kind(), why)
    })?;
    Ok(match String::from_utf8(bytes) {
        Ok(text) => text,
        Err(error) => String::from_utf8_lossy(error.as_bytes()).into_owned(),
    })
}

/// The folders in a folder, also those that are links, sorted by name.
pub(crate) fn folders(path: &Path) -> io::Result<Vec<Folder>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let path = entry.path();
        if kind.is_dir() || kind.is_symlink() && path.is_dir() {
            found.push(Folder::new(path));
        }
    }
    found.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(found)
}

/// A number as the kernel writes it.
pub(crate) fn number(text: &str) -> Option<f64> {
    match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok().map(count),
        None => text.parse().ok(),
    }
}

/// A count as a sample's value, which is exact up to 2^53.
pub(crate) fn count(value: u64) -> f64 {
    value as f64
}

/// Bytes of a page of memory, as the kernel tells each process when it starts.
pub(crate) fn page_size() -> f64 {
    const PAGE_SIZE: usize = 6;
    let told = fs::read("/proc/self/auxv").unwrap_or_default();
    let words = told
        .chunks_exact(size_of::<usize>())
        .filter_map(|word| word.try_into().ok());
    let words: Vec<usize> = words.map(usize::from_ne_bytes).collect();
    let found = words.chunks_exact(2).find(|pair| pair[0] == PAGE_SIZE);
    found.map_or(4096.0, |pair| count(pair[1] as u64))
}
