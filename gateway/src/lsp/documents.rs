//! Tracks the editor's open documents and the other files of the same configuration.

use std::{
    collections::BTreeMap,
    fs,
    io::Read,
    path::{Path, PathBuf},
};

use lsp_types::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use syntax::{FILE_BYTES_MAX, SourceFile};

use crate::error::CommandError;

/// Characters to percent-encode in a file URI.
const URI_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Maximum number of files read from a directory, as for a configuration.
const FILES_MAX: usize = 256;

/// The open documents by URI.
#[derive(Debug, Default)]
pub(super) struct DocumentStore {
    open: BTreeMap<Uri, SourceFile>,
}

/// A file of a configuration.
#[derive(Clone, Debug)]
pub(super) struct ConfigFile {
    pub(super) uri: Uri,
    pub(super) source: SourceFile,
}

/// The files of one configuration. The requested document comes first.
#[derive(Clone, Debug)]
pub(super) struct ConfigurationFiles {
    pub(super) files: Vec<ConfigFile>,
}

impl DocumentStore {
    pub(super) fn set(&mut self, uri: &Uri, text: String) {
        let name =
            file_path(uri).map_or_else(|| uri.to_string(), |path| path.display().to_string());
        self.open.insert(uri.clone(), SourceFile::new(name, text));
    }

    pub(super) fn remove(&mut self, uri: &Uri) {
        self.open.remove(uri);
    }

    pub(super) fn has(&self, uri: &Uri) -> bool {
        self.open.contains_key(uri)
    }

    pub(super) fn get(&self, uri: &Uri) -> Result<&SourceFile, CommandError> {
        let found = self.open.get(uri);
        found.ok_or_else(|| format!("{} is not open", uri.as_str()).into())
    }

    /// The configuration that an open document belongs to.
    pub(super) fn unit(&self, uri: &Uri, includes_siblings: bool) -> ConfigurationFiles {
        let mut files: Vec<ConfigFile> = Vec::new();
        if let Some(source) = self.open.get(uri) {
            let uri = uri.clone();
            let source = source.clone();
            files.push(ConfigFile { uri, source });
        }
        if includes_siblings && let Some(own_path) = file_path(uri) {
            let others = list_siblings(&own_path)
                .into_iter()
                .filter(|path| *path != own_path);
            files.extend(others.filter_map(|path| self.file(&path)));
        }
        ConfigurationFiles { files }
    }

    /// Returns the editor's version of a file if it is open, or else reads it from disk.
    fn file(&self, at: &Path) -> Option<ConfigFile> {
        let open = self
            .open
            .iter()
            .find(|(uri, _)| file_path(uri).as_deref() == Some(at));
        if let Some((uri, source)) = open {
            let uri = uri.clone();
            let source = source.clone();
            return Some(ConfigFile { uri, source });
        }
        let mut bytes = Vec::new();
        let file = fs::File::open(at).ok()?;
        // Read one byte past the limit, so that the parser rejects an oversized file.
        file.take(FILE_BYTES_MAX as u64 + 1)
            .read_to_end(&mut bytes)
            .ok()?;
        let source = SourceFile::from_bytes(at.display().to_string(), &bytes);
        let uri = format!("file://{}", utf8_percent_encode(at.to_str()?, URI_ESCAPED));
        Some(ConfigFile {
            uri: uri.parse().ok()?,
            source,
        })
    }
}

/// Returns the path of a `file://` URI.
fn file_path(uri: &Uri) -> Option<PathBuf> {
    let path = uri.as_str().strip_prefix("file://")?;
    let path = percent_decode_str(path).decode_utf8().ok()?;
    Some(PathBuf::from(&*path))
}

/// Lists the *.alloy files in a file's directory, sorted by name.
fn list_siblings(file: &Path) -> Vec<PathBuf> {
    let directory = file.parent().unwrap_or(Path::new("/"));
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let alloy = |path: &PathBuf| {
        path.extension()
            .is_some_and(|extension| extension == "alloy")
    };
    let mut found: Vec<_> = entries.map(|entry| entry.path()).filter(alloy).collect();
    found.sort();
    found.truncate(FILES_MAX);
    found
}

impl ConfigurationFiles {
    /// Returns the requested document.
    pub(super) fn document(&self) -> Option<&SourceFile> {
        self.files.first().map(|file| &file.source)
    }
}
