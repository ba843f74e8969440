//! Reads the files and directories of `--queries`.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use query_needs::QuerySet;
use tokio::{sync::Mutex, time::Instant};
use walkdir::{DirEntry, WalkDir};

use crate::error::CommandError;

/// A rotated query log has a number or a date after its extension.
const EXTENSIONS: [&str; 6] = ["json", "jsonl", "log", "rules", "yaml", "yml"];

/// The largest file for a command, and for a node, whose memory budget does not cover it.
const COMMAND_FILE_BYTES_MAX: u64 = 1 << 30;
const NODE_FILE_BYTES_MAX: u64 = 16 << 20;

/// How long a node uses the files that it has read.
const NODE_CACHE_AGE_MAX: Duration = Duration::from_mins(1);

/// The queries of some files.
#[derive(Debug, Default)]
pub(crate) struct QueryFiles {
    pub(crate) queries: QuerySet,
    /// The queries and files that could not be read as written.
    pub(crate) doubts: Vec<String>,
}

impl QueryFiles {
    /// Fails if a file cannot be read, or if there is no query at all.
    pub(crate) fn read(paths: &[PathBuf]) -> Result<Self, CommandError> {
        Self::read_within(paths, COMMAND_FILE_BYTES_MAX)
    }

    fn read_within(paths: &[PathBuf], bytes_max: u64) -> Result<Self, CommandError> {
        let mut files = Self::default();
        for root in paths {
            let mut found = 0;
            // A mounted ConfigMap has each file a second time, in a hidden directory.
            let entries = WalkDir::new(root).follow_links(true).sort_by_file_name();
            for entry in entries.into_iter().filter_entry(|entry| !is_hidden(entry)) {
                let entry = entry.map_err(|error| format!("cannot read the queries: {error}"))?;
                if !entry.file_type().is_dir() && (entry.depth() == 0 || has_extension(&entry)) {
                    found += files.read_file(entry.path(), bytes_max)?;
                }
            }
            if found == 0 {
                files
                    .doubts
                    .push(format!("{} has no PromQL query", root.display()));
            }
        }

        if files.queries.queries().is_empty() {
            let message = format!(
                "found no query: {}; --queries takes rule files, PrometheusRule objects, Grafana \
                 dashboards and query logs, and reads the files in a directory that end in .{}",
                files.doubts.join(", and "),
                EXTENSIONS.join(", .")
            );
            return Err(message.into());
        }
        files.doubts.extend(files.queries.doubts());
        Ok(files)
    }

    fn read_file(&mut self, path: &Path, bytes_max: u64) -> Result<usize, CommandError> {
        let name = path.display().to_string();
        let mut bytes = Vec::new();
        let file = File::open(path).and_then(|file| {
            let size = file.metadata()?.len();
            if size > bytes_max {
                return Ok(size);
            }
            Ok(file.take(bytes_max + 1).read_to_end(&mut bytes)? as u64)
        });
        if file.map_err(|error| format!("cannot read {name}: {error}"))? > bytes_max {
            let limit = bytes_max >> 20;
            return Err(format!("{name} is larger than the limit of {limit} MiB; split it").into());
        }
        let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
        Ok(self.queries.read(&name, &text)?)
    }
}

fn is_hidden(entry: &DirEntry) -> bool {
    entry.depth() > 0 && entry.file_name().as_encoded_bytes().starts_with(b".")
}

fn has_extension(entry: &DirEntry) -> bool {
    let name = entry.file_name().to_string_lossy().to_lowercase();
    let name = name.trim_end_matches(|it: char| it.is_ascii_digit() || ".-_".contains(it));
    name.rsplit_once('.')
        .is_some_and(|(_, extension)| EXTENSIONS.contains(&extension))
}

/// The outcome of reading a node's queries.
type ReadQueries = Result<Arc<QueryFiles>, String>;

/// The queries of a running node. Only the cost page reads them, so a broken dashboard cannot stop
/// a start or a reload.
#[derive(Debug, Default)]
pub(crate) struct NodeQueries {
    paths: Vec<PathBuf>,
    cached: Mutex<Option<(Instant, ReadQueries)>>,
}

impl NodeQueries {
    pub(crate) fn new(paths: Vec<PathBuf>) -> Self {
        Self {
            paths,
            cached: Mutex::default(),
        }
    }

    /// Returns `None` if the node was given no queries.
    pub(crate) async fn get(&self) -> Option<ReadQueries> {
        if self.paths.is_empty() {
            return None;
        }
        let mut cached = self.cached.lock().await;
        cached.take_if(|(read_at, _)| read_at.elapsed() > NODE_CACHE_AGE_MAX);
        if cached.is_none() {
            let paths = self.paths.clone();
            let read = move || QueryFiles::read_within(&paths, NODE_FILE_BYTES_MAX);
            let files = tokio::task::spawn_blocking(read).await;
            let files = files.unwrap_or_else(|error| Err(error.into()));
            *cached = Some((
                Instant::now(),
                files.map(Arc::new).map_err(|it| it.to_string()),
            ));
        }
        cached.as_ref().map(|(_, files)| files.clone())
    }
}
