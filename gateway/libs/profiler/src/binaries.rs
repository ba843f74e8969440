//! Caches the unwind tables and function names of executables and shared libraries. A binary used
//! by several processes is loaded once.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fs::File,
    io,
    os::unix::fs::MetadataExt,
    sync::Arc,
};

use framehop::{ExplicitModuleSectionInfo, Module, Unwinder as _};

use crate::{
    elf::{ElfFile, ElfSection, ElfSegment, ElfSource},
    go, process,
    process::{MappingSource, MemoryMapping},
    symbols,
    unwind::Unwinder,
};

/// The name of the vDSO mapping.
const VDSO: &str = "[vdso]";

/// Memory budget for the unwind tables of all binaries. A typical host needs a few megabytes.
/// Binaries beyond the budget are unwound by frame pointers.
const UNWINDING_BYTES_MAX: u64 = 64 << 20;

/// Maximum number of cached function names per binary. The cache is cleared when it is exceeded.
const FUNCTIONS_MAX: usize = 16 << 10;

/// Maximum number of binaries held open between sampling an address and symbolizing it.
const OPEN_MAX: usize = 256;

/// An executable or shared library.
#[derive(Debug)]
pub struct BinaryImage {
    /// The path as the process sees it.
    pub path: Arc<str>,
    /// The GNU build ID, or empty if there is none.
    pub build_id: Arc<str>,
    /// The virtual address at which its code starts.
    pub start: u64,
    /// The virtual address at which its code ends.
    pub end: u64,
    /// The file offset of its code.
    pub offset: u64,
}

/// The cached data of one binary.
struct CachedBinary {
    about: Arc<BinaryImage>,
    segments: Vec<ElfSegment>,
    unwinder: Option<Unwinder>,
    unwinding_bytes: u64,
    /// The end address and optional name of each function, by start address.
    functions: BTreeMap<u64, (u64, Option<Arc<str>>)>,
    /// The open file and a process that maps it, held while addresses await symbolization.
    open: Option<(ElfFile, u32)>,
}

/// Identifies a binary by build ID, falling back to inode and modification time, and then to its
/// path.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum BinaryKey {
    Build(Arc<str>, u64),
    File(u64, u64, i64, i64),
    Path(Arc<str>),
}

/// The cache of all binaries.
#[derive(Default)]
pub(crate) struct BinaryCache {
    numbers: HashMap<BinaryKey, u32>,
    known: HashMap<u32, CachedBinary>,
    next: u32,
    unwinding_bytes: u64,
    open: usize,
}

impl BinaryCache {
    /// Identifies the binary behind a mapping, loading it if necessary.
    pub(crate) fn identify(&mut self, pid: u32, mapping: &MemoryMapping) -> MappingSource {
        let path: Arc<str> = match &mapping.code {
            MappingSource::File(path) => path.clone(),
            MappingSource::Vdso => VDSO.into(),
            known => return known.clone(),
        };
        let Ok(source) = open_mapping(pid, mapping, &path) else {
            let key = BinaryKey::Path(path.clone());
            return MappingSource::Binary(self.number(key, |_| CachedBinary::unreadable(path)));
        };
        let image = source.metadata();
        let Some(elf) = ElfFile::open(source) else {
            // A file-backed mapping that is not ELF holds JIT-compiled code.
            return MappingSource::Generated;
        };
        let build_id: Arc<str> = elf.build_id().unwrap_or_default().into();

        let key = match image {
            _ if mapping.code == MappingSource::Vdso => BinaryKey::Path(path.clone()),
            Ok(image) if build_id.is_empty() => {
                let time = image.mtime();
                let rest = image.mtime_nsec();
                BinaryKey::File(image.dev(), image.ino(), time, rest)
            }
            Ok(image) => BinaryKey::Build(build_id.clone(), image.len()),
            Err(_) => BinaryKey::Path(path.clone()),
        };
        let number = self.number(key, |budget| {
            CachedBinary::read(path, build_id, &elf, budget)
        });
        self.keep_open(number, elf, pid);
        MappingSource::Binary(number)
    }

    fn number(&mut self, key: BinaryKey, make: impl FnOnce(u64) -> CachedBinary) -> u32 {
        if let Some(number) = self.numbers.get(&key) {
            return *number;
        }
        let known = make(UNWINDING_BYTES_MAX.saturating_sub(self.unwinding_bytes));
        let number = self.next;
        self.next = self.next.wrapping_add(1);
        self.unwinding_bytes += known.unwinding_bytes;
        self.known.insert(number, known);
        self.numbers.insert(key, number);
        number
    }

    fn keep_open(&mut self, number: u32, elf: ElfFile, pid: u32) {
        if let Some(known) = self.known.get_mut(&number)
            && known.open.is_none()
            && self.open < OPEN_MAX
        {
            known.open = Some((elf, pid));
            self.open += 1;
        }
    }

    /// Returns the unwinder of a binary.
    pub(crate) fn unwinder(&self, number: u32) -> Option<&Unwinder> {
        self.known.get(&number)?.unwinder.as_ref()
    }

    /// Converts a file offset to the binary's virtual address.
    pub(crate) fn address(&self, number: u32, offset: u64) -> u64 {
        let segments = self.known.get(&number).map(|known| &known.segments[..]);
        let segment = segments
            .unwrap_or_default()
            .iter()
            .find(|segment| offset >= segment.offset && offset - segment.offset < segment.bytes);
        match segment {
            Some(segment) => segment.address.saturating_add(offset - segment.offset),
            None => offset,
        }
    }

    /// Holds the file open for symbolizing `address` later, because the process may exit before
    /// then.
    pub(crate) fn pin_for_symbolization(
        &mut self,
        number: u32,
        address: u64,
        pid: u32,
        mapping: &MemoryMapping,
    ) {
        let Some(known) = self.known.get(&number) else {
            return;
        };
        let is_resolvable = known.open.is_some() || known.function(address).is_some();
        if is_resolvable || self.open >= OPEN_MAX || known.segments.is_empty() {
            return;
        }
        let source = open_mapping(pid, mapping, &known.about.path);
        if let Some(elf) = source.ok().and_then(ElfFile::open) {
            self.keep_open(number, elf, pid);
        }
    }

    /// Symbolizes these `(binary, address)` pairs and closes all files.
    pub(crate) fn name(&mut self, mut addresses: Vec<(u32, u64)>) {
        addresses.sort_unstable();
        addresses.dedup();
        for wanted in addresses.chunk_by(|one, next| one.0 == next.0) {
            if let Some(known) = self.known.get_mut(&wanted[0].0) {
                known.symbolize(wanted.iter().map(|(_, address)| *address));
            }
        }
        for known in self.known.values_mut() {
            known.open = None;
        }
        self.open = 0;
    }

    /// Returns the binary and the name of the function at `address`.
    pub(crate) fn get(
        &self,
        number: u32,
        address: u64,
    ) -> Option<(Arc<BinaryImage>, Option<Arc<str>>)> {
        let known = self.known.get(&number)?;
        let name = known.function(address).cloned().flatten();
        Some((known.about.clone(), name))
    }

    /// Evicts all binaries that are not in `used`.
    pub(crate) fn retain(&mut self, used: &HashSet<u32>) {
        self.numbers.retain(|_, number| used.contains(number));
        self.known.retain(|number, _| used.contains(number));
        let known = self.known.values();
        self.unwinding_bytes = known.map(|known| known.unwinding_bytes).sum();
    }
}

impl CachedBinary {
    fn unreadable(path: Arc<str>) -> Self {
        let image = BinaryImage {
            path,
            build_id: "".into(),
            start: 0,
            end: 0,
            offset: 0,
        };
        Self {
            about: Arc::new(image),
            segments: Vec::new(),
            unwinder: None,
            unwinding_bytes: 0,
            functions: BTreeMap::new(),
            open: None,
        }
    }

    fn read(path: Arc<str>, build_id: Arc<str>, elf: &ElfFile, budget: u64) -> Self {
        let code = elf.segments.first();
        let image = BinaryImage {
            path,
            build_id,
            start: code.map_or(0, |code| code.address),
            end: code.map_or(0, |code| code.address.saturating_add(code.bytes)),
            offset: code.map_or(0, |code| code.offset),
        };
        let (unwinder, unwinding_bytes) = load_unwinder(elf, budget).unzip();
        Self {
            about: Arc::new(image),
            segments: elf.segments.clone(),
            unwinder,
            unwinding_bytes: unwinding_bytes.unwrap_or_default(),
            functions: BTreeMap::new(),
            open: None,
        }
    }

    /// Looks up `address` in the cache. `Some(None)` means that it is known to have no name.
    fn function(&self, address: u64) -> Option<&Option<Arc<str>>> {
        let (_, (end, name)) = self.functions.range(..=address).next_back()?;
        (address < *end).then_some(name)
    }

    fn symbolize(&mut self, addresses: impl Iterator<Item = u64>) {
        if self.functions.len() > FUNCTIONS_MAX {
            self.functions.clear();
        }
        let missing = self.without_name(addresses);
        let Some((elf, pid)) = self.open.take().filter(|_| !missing.is_empty()) else {
            return;
        };
        self.add(symbols::find_functions(&elf, &missing));
        let mut missing = self.without_name(missing);
        if !missing.is_empty()
            && let Some(debug) = debug_file(&elf, &self.about, pid)
        {
            self.add(symbols::find_functions(&debug, &missing));
            missing = self.without_name(missing);
        }
        for address in missing {
            self.functions
                .insert(address, (address.saturating_add(1), None));
        }
    }

    /// Returns the addresses that are not cached yet.
    fn without_name(&self, addresses: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let addresses = addresses.into_iter();
        addresses
            .filter(|address| self.function(*address).is_none())
            .collect()
    }

    fn add(&mut self, functions: Vec<symbols::FunctionSymbol>) {
        for function in functions {
            let name = (!function.name.is_empty()).then(|| function.name.into());
            self.functions.insert(function.start, (function.end, name));
        }
    }
}

/// Opens the file behind a mapping.
fn open_mapping(pid: u32, mapping: &MemoryMapping, path: &str) -> io::Result<ElfSource> {
    if path != VDSO {
        let file = process::open_code(pid, mapping, path)?;
        return Ok(ElfSource::new(file, 0));
    }
    // The vDSO is the same in every process, so read our own.
    let own = process::read_mappings(std::process::id());
    let vdso = own
        .iter()
        .find(|mapping| mapping.code == MappingSource::Vdso);
    let vdso = vdso.ok_or(io::ErrorKind::NotFound)?;
    Ok(ElfSource::new(File::open("/proc/self/mem")?, vdso.start))
}

/// Loads a binary's unwind tables and returns their size, unless that exceeds `budget`.
fn load_unwinder(elf: &ElfFile, budget: u64) -> Option<(Unwinder, u64)> {
    // Go code always has frame pointers, and its `.eh_frame` covers only C code.
    if go::find_table(elf).is_some() {
        return None;
    }

    let frames = elf.section(b".eh_frame")?;
    let index = elf.section(b".eh_frame_hdr");
    let bytes = frames
        .bytes
        .saturating_add(index.map_or(0, |index| index.bytes));
    if bytes > budget {
        return None;
    }

    let range =
        |section: &ElfSection| section.address..section.address.saturating_add(section.bytes);
    let read = |section: &ElfSection| {
        elf.source()
            .read(section.offset, section.bytes as usize)
            .ok()
    };
    let sections = ExplicitModuleSectionInfo {
        eh_frame_svma: Some(range(frames)),
        eh_frame: Some(read(frames)?),
        eh_frame_hdr_svma: index.map(range),
        eh_frame_hdr: index.and_then(read),
        text_svma: elf.section(b".text").map(range),
        got_svma: elf.section(b".got").map(range),
        ..ExplicitModuleSectionInfo::default()
    };

    // Use the binary's own virtual addresses, so that cached rules apply to every process that maps
    // it.
    let mut unwinder = Unwinder::new();
    unwinder.add_module(Module::new(
        String::new(),
        0..u64::from(u32::MAX),
        0,
        sections,
    ));
    Some((unwinder, bytes))
}

/// Finds the separate debug file of a stripped binary in the standard locations.
fn debug_file(elf: &ElfFile, image: &BinaryImage, pid: u32) -> Option<ElfFile> {
    const DEBUG_DIRECTORY: &str = "/usr/lib/debug";
    let by_id = image.build_id.split_at_checked(2);
    let by_id =
        by_id.map(|(first, rest)| format!("{DEBUG_DIRECTORY}/.build-id/{first}/{rest}.debug"));
    let by_name = elf.debug_link().map(|name| {
        let directory = image
            .path
            .rsplit_once('/')
            .map_or("", |(directory, _)| directory);
        [
            format!("{directory}/{name}"),
            format!("{directory}/.debug/{name}"),
            format!("{DEBUG_DIRECTORY}{directory}/{name}"),
        ]
    });
    let candidates = by_id.into_iter().chain(by_name.into_iter().flatten());
    candidates
        .filter(|path| **path != *image.path)
        .filter_map(|path| process::open_in_root(pid, &path).ok())
        .find_map(|file| ElfFile::open(ElfSource::new(file, 0)))
}
