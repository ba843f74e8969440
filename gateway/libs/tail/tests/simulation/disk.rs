//! An in-memory filesystem with a simulated clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use tail::{FileStat, FileSystem};

/// The resolution of file times, which kernels take from their tick.
const TICK: u64 = 4_000_000;

#[derive(Default)]
pub(crate) struct MemoryFileSystem(Mutex<MemoryState>);

#[derive(Default)]
struct MemoryState {
    now: u64,
    /// When a directory entry last changed.
    renamed: u64,
    names: BTreeMap<PathBuf, File>,
    /// The number of inodes allocated, and the freed ones.
    inodes: u64,
    free: BTreeSet<u64>,
    all: Vec<(u64, std::sync::Weak<Mutex<Inode>>)>,
    /// The device number.
    device: u64,
    /// Number of remounts, as when a network share reconnects.
    mounts: u64,
    /// Whether files are reopened for each read.
    holds_none: bool,
}

/// A file opened for reading.
pub(crate) struct MemoryHandle {
    file: File,
    path: PathBuf,
    mount: u64,
}

pub(crate) type File = Arc<Mutex<Inode>>;

pub(crate) struct Inode {
    inode: u64,
    links: u64,
    text: Vec<u8>,
    born: u64,
    modified: u64,
}

impl MemoryFileSystem {
    pub(crate) fn now(&self) -> u64 {
        self.0.lock().now
    }

    pub(crate) fn wait(&self, nanoseconds: u64) {
        self.0.lock().now += nanoseconds;
    }

    /// Sets the clock back.
    pub(crate) fn set_back(&self, nanoseconds: u64) {
        self.0.lock().now -= nanoseconds;
    }

    /// Simulates a reboot that renumbers the devices.
    pub(crate) fn change_device(&self) {
        self.0.lock().device += 1;
    }

    /// Makes all open handles stale.
    pub(crate) fn mount_again(&self) {
        self.0.lock().mounts += 1;
    }

    /// Simulates running out of file descriptors.
    pub(crate) fn hold_none(&self) {
        self.0.lock().holds_none = true;
    }

    /// Returns the file of a handle that is not stale.
    fn file<'h>(&self, handle: &'h MemoryHandle) -> io::Result<&'h File> {
        let state = self.0.lock();
        let found = state.names.get(&handle.path);
        let is_present = found.is_some_and(|file| Arc::ptr_eq(file, &handle.file));
        if handle.mount == state.mounts && (is_present || !state.holds_none) {
            Ok(&handle.file)
        } else {
            Err(ErrorKind::StaleNetworkFileHandle.into())
        }
    }

    /// Creates or replaces a file. Like most filesystems, this uses the lowest free inode.
    pub(crate) fn create(&self, path: &str) -> File {
        let mut state = self.0.lock();
        let state = &mut *state;
        let gone = state
            .all
            .extract_if(.., |(_, node)| node.strong_count() == 0);
        state.free.extend(gone.map(|(inode, _)| inode));
        let inode = state.free.pop_first().unwrap_or_else(|| {
            state.inodes += 1;
            state.inodes
        });
        let time = state.now / TICK * TICK;
        let file = Arc::new(Mutex::new(Inode {
            inode,
            links: 1,
            text: Vec::new(),
            born: time,
            modified: time,
        }));
        state.all.push((inode, Arc::downgrade(&file)));
        unlink(state.names.insert(path.into(), file.clone()));
        state.renamed = time;
        file
    }

    pub(crate) fn get(&self, path: &str) -> Option<File> {
        self.0.lock().names.get(Path::new(path)).cloned()
    }

    pub(crate) fn append(&self, file: &File, text: &[u8]) {
        let now = self.now();
        let mut node = file.lock();
        node.text.extend_from_slice(text);
        node.modified = now / TICK * TICK;
    }

    /// Preallocates a file.
    pub(crate) fn allocate(&self, file: &File, bytes: usize) {
        self.append(file, &vec![0; bytes]);
    }

    /// Overwrites existing bytes.
    pub(crate) fn write_at(&self, file: &File, offset: usize, text: &[u8]) {
        file.lock().text[offset..offset + text.len()].copy_from_slice(text);
        self.append(file, b"");
    }

    pub(crate) fn text(&self, file: &File) -> Vec<u8> {
        file.lock().text.clone()
    }

    pub(crate) fn truncate(&self, file: &File) {
        self.shorten(file, 0);
    }

    pub(crate) fn shorten(&self, file: &File, bytes: usize) {
        file.lock().text.truncate(bytes);
        self.append(file, b"");
    }

    /// Copies the modification time, as `gzip` does.
    pub(crate) fn copy_time(&self, from: &File, to: &File) {
        let modified = from.lock().modified;
        to.lock().modified = modified;
    }

    pub(crate) fn rename(&self, from: &str, to: &str) {
        let mut state = self.0.lock();
        if let Some(file) = state.names.remove(Path::new(from)) {
            unlink(state.names.insert(to.into(), file));
            state.renamed = state.now / TICK * TICK;
        }
    }

    pub(crate) fn remove(&self, path: &str) {
        let mut state = self.0.lock();
        unlink(state.names.remove(Path::new(path)));
        state.renamed = state.now / TICK * TICK;
    }

    pub(crate) fn paths(&self) -> Vec<String> {
        let names = &self.0.lock().names;
        names
            .keys()
            .map(|path| path.to_str().unwrap().to_owned())
            .collect()
    }

    /// Describes all files in one line: name, ID, size and modification time.
    pub(crate) fn describe(&self) -> String {
        let paths = self.paths().into_iter().map(|path| {
            let about = self.about(&self.get(&path).unwrap());
            let time = about.modified / 1_000_000;
            let name = path.rsplit('/').next().unwrap();
            format!("{name}#{} {}b {time}ms", about.id, about.size)
        });
        format!(
            "at {}ms: {}",
            self.now() / 1_000_000,
            paths.collect::<Vec<_>>().join(", ")
        )
    }

    fn about(&self, file: &File) -> FileStat {
        let device = self.0.lock().device;
        let node = file.lock();
        FileStat {
            id: node.inode + 1_000_000 * device,
            size: node.text.len() as u64,
            modified: node.modified,
            born: Some(node.born),
            links: node.links,
        }
    }
}

fn unlink(file: Option<File>) {
    if let Some(file) = file {
        file.lock().links -= 1;
    }
}

impl FileSystem for MemoryFileSystem {
    type File = MemoryHandle;

    fn stat(&self, path: &Path) -> io::Result<FileStat> {
        let handle = self.open(path)?;
        Ok(self.about(&handle.file))
    }

    fn open(&self, path: &Path) -> io::Result<MemoryHandle> {
        let state = self.0.lock();
        let file = state.names.get(path).cloned();
        let file = file.ok_or(ErrorKind::NotFound)?;
        let mount = state.mounts;
        let path = path.to_owned();
        Ok(MemoryHandle { file, path, mount })
    }

    fn stat_open(&self, handle: &MemoryHandle) -> io::Result<FileStat> {
        Ok(self.about(self.file(handle)?))
    }

    fn read(&self, handle: &MemoryHandle, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let node = self.file(handle)?.lock();
        let rest = node.text.get(offset as usize..).unwrap_or_default();
        let count = rest.len().min(into.len());
        into[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        let state = self.0.lock();
        // A directory exists as long as it contains a file.
        let inside = state.names.keys().flat_map(|path| path.ancestors());
        let inside = inside.filter(|path| path.parent() == Some(directory));
        let names = inside.filter_map(|path| Some(path.file_name()?.to_owned()));
        Ok(names.collect::<BTreeSet<OsString>>().into_iter().collect())
    }

    fn renamed(&self, _: &Path) -> io::Result<u64> {
        Ok(self.0.lock().renamed)
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(path.to_owned())
    }
}
