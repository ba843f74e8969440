//! A read-only reader for bbolt key-value files.
//!
//! A file consists of pages. Of its two meta pages, the newest valid one points to the root of the
//! last committed tree.

use std::{fs::File, hash::Hasher, io, os::unix::fs::FileExt};

use fnv::FnvHasher;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// Sizes of a page header and of an entry in its index.
const HEADER_BYTES: usize = 16;
const ENTRY_BYTES: usize = 16;

const IS_BRANCH: u16 = 1;
const IS_LEAF: u16 = 2;

/// The leaf entry flag for a nested bucket.
const IS_BUCKET: u32 = 1;

/// Page sizes to try, since the first meta page may be corrupt.
const PAGE_BYTES: [u64; 7] = [4096, 1024, 2048, 8192, 16_384, 32_768, 65_536];

/// Maximum tree depth. A deeper tree must contain a cycle.
const DEPTH_MAX: usize = 64;

/// A top-level bucket.
#[derive(Debug)]
pub(super) struct BoltBucket {
    pages: PageReader,
    root: BoltPage,
}

#[derive(Debug)]
struct PageReader {
    file: File,
    page_bytes: u64,
}

/// A branch or leaf page.
#[derive(Clone, Debug)]
struct BoltPage(Vec<u8>);

/// The contents of a meta page.
struct BoltMeta {
    page_bytes: u64,
    root: u64,
    transaction: u64,
}

impl BoltBucket {
    /// Opens the bucket `name`, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the file is unreadable or corrupt.
    pub(super) fn open(file: File, name: &str) -> io::Result<Option<Self>> {
        let metas = PAGE_BYTES.into_iter().flat_map(|bytes| [0, bytes]);
        let metas = metas.filter_map(|at| BoltMeta::read(&file, at));
        let Some(meta) = metas.max_by_key(|meta| meta.transaction) else {
            return Err(corruption_error("no valid bbolt meta page"));
        };
        let pages = PageReader {
            file,
            page_bytes: meta.page_bytes,
        };
        let top = pages.read(meta.root)?;
        let Some((kind, bucket)) = pages.find(top, name.as_bytes())? else {
            return Ok(None);
        };
        if kind & IS_BUCKET == 0 {
            return Ok(None);
        }
        let root = match (read_u64(&bucket, 0)?, bucket.get(HEADER_BYTES..)) {
            // Small buckets are stored inline, with root page 0.
            (0, Some(page)) => BoltPage(page.to_vec()),
            (root, _) => pages.read(root)?,
        };
        Ok(Some(Self { pages, root }))
    }

    /// Returns the value for `key`.
    ///
    /// # Errors
    /// Fails if the file is unreadable or corrupt.
    pub(super) fn get(&self, key: &str) -> io::Result<Option<Vec<u8>>> {
        let found = self.pages.find(self.root.clone(), key.as_bytes())?;
        Ok(found.map(|(_, value)| value))
    }
}

impl PageReader {
    fn read(&self, number: u64) -> io::Result<BoltPage> {
        let at = number.saturating_mul(self.page_bytes);
        let mut header = [0; HEADER_BYTES];
        self.file.read_exact_at(&mut header, at)?;
        let more = u64::from(read_u32(&header, 12)?);
        let bytes = (more + 1).saturating_mul(self.page_bytes);
        if bytes > self.file.metadata()?.len().saturating_sub(at) {
            return Err(corruption_error("a page extends past the end of the file"));
        }
        let mut page = vec![0; usize::try_from(bytes).map_err(io::Error::other)?];
        self.file.read_exact_at(&mut page, at)?;
        Ok(BoltPage(page))
    }

    /// Searches the subtree at `page` and returns the entry's flags and value.
    fn find(&self, mut page: BoltPage, key: &[u8]) -> io::Result<Option<(u32, Vec<u8>)>> {
        for _ in 0..DEPTH_MAX {
            let kind = page.kind()?;
            let index = page.partition_point(key, kind)?;
            match kind {
                IS_LEAF => return page.value(index, key),
                // The first child also covers keys before its own.
                _ => {
                    page = self.read(read_u64(
                        &page.0,
                        entry_offset(index.saturating_sub(1)) + 8,
                    )?)?
                }
            }
        }
        Err(corruption_error("the bbolt B+tree is too deep"))
    }
}

impl BoltPage {
    fn kind(&self) -> io::Result<u16> {
        let bytes = self.0.get(8..10).and_then(|bytes| bytes.try_into().ok());
        match bytes.map(u16::from_le_bytes) {
            Some(kind @ (IS_BRANCH | IS_LEAF)) => Ok(kind),
            _ => Err(corruption_error("unexpected bbolt page type")),
        }
    }

    fn entries(&self) -> usize {
        let bytes = self.0.get(10..12).and_then(|bytes| bytes.try_into().ok());
        usize::from(bytes.map_or(0, u16::from_le_bytes))
    }

    /// Returns an entry's key and the bytes that follow it.
    fn key(&self, index: usize, kind: u16) -> io::Result<(&[u8], &[u8])> {
        let at = entry_offset(index);
        // Leaf entries start with flags.
        let numbers = if kind == IS_LEAF { at + 4 } else { at };
        let begins = read_u32(&self.0, numbers)?;
        let length = read_u32(&self.0, numbers + 4)?;
        let rest = self.0.get(at + begins as usize..);
        let found = rest.and_then(|rest| rest.split_at_checked(length as usize));
        found.ok_or_else(|| corruption_error("a key extends past the end of its page"))
    }

    /// Returns the number of entries with a key less than or equal to `key`.
    fn partition_point(&self, key: &[u8], kind: u16) -> io::Result<usize> {
        let mut from = 0;
        let mut to = self.entries();
        while from < to {
            let middle = from + (to - from) / 2;
            if self.key(middle, kind)?.0 <= key {
                from = middle + 1
            } else {
                to = middle
            }
        }
        Ok(from)
    }

    fn value(&self, index: usize, key: &[u8]) -> io::Result<Option<(u32, Vec<u8>)>> {
        let Some(index) = index.checked_sub(1) else {
            return Ok(None);
        };
        let (found, rest) = self.key(index, IS_LEAF)?;
        if found != key {
            return Ok(None);
        }
        let at = entry_offset(index);
        let value = rest.get(..read_u32(&self.0, at + 12)? as usize);
        let value =
            value.ok_or_else(|| corruption_error("a value extends past the end of its page"))?;
        Ok(Some((read_u32(&self.0, at)?, value.to_vec())))
    }
}

impl BoltMeta {
    /// Reads the meta page at offset `at`, if it is valid.
    fn read(file: &File, at: u64) -> Option<Self> {
        let mut page = [0; HEADER_BYTES + 64];
        file.read_exact_at(&mut page, at).ok()?;
        let page = &page[HEADER_BYTES..];
        let is_one = (read_u32(page, 0).ok()?, read_u32(page, 4).ok()?) == (MAGIC, VERSION);
        let mut sum = FnvHasher::default();
        sum.write(&page[..56]);
        (is_one && sum.finish() == read_u64(page, 56).ok()?).then_some(Self {
            page_bytes: u64::from(read_u32(page, 8).ok()?),
            root: read_u64(page, 16).ok()?,
            transaction: read_u64(page, 48).ok()?,
        })
    }
}

/// The offset of an entry in a page.
fn entry_offset(index: usize) -> usize {
    HEADER_BYTES + index * ENTRY_BYTES
}

fn read_u32(bytes: &[u8], at: usize) -> io::Result<u32> {
    let found = bytes
        .get(at..at + 4)
        .and_then(|bytes| bytes.try_into().ok());
    let found = found.map(u32::from_le_bytes);
    found.ok_or_else(|| corruption_error("a page is too short"))
}

fn read_u64(bytes: &[u8], at: usize) -> io::Result<u64> {
    let found = bytes
        .get(at..at + 8)
        .and_then(|bytes| bytes.try_into().ok());
    let found = found.map(u64::from_le_bytes);
    found.ok_or_else(|| corruption_error("a page is too short"))
}

fn corruption_error(how: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the storage file is corrupt: {how}"),
    )
}
