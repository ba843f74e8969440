//! Reads the files and directories of `--queries`.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use flate2::read::MultiGzDecoder;
use query_needs::QuerySet;
use tokio::{sync::Mutex, time::Instant};
use walkdir::{DirEntry, WalkDir};

use crate::error::CommandError;

/// A rotated query log has a number or a date after its extension.
const EXTENSIONS: [&str; 6] = ["json", "jsonl", "log", "rules", "yaml", "yml"];

/// The largest file for a command, and for a node, whose memory budget does not cover its queries.
const COMMAND_FILE_BYTES_MAX: u64 = 1 << 30;
const NODE_FILE_BYTES_MAX: u64 = 16 << 20;
const NODE_QUERIES_MAX: usize = 10_000;

/// The most files without a query that a message names.
const NAMED_FILES_MAX: usize = 5;

/// How long a node uses the files that it has read.
const NODE_CACHE_AGE_MAX: Duration = Duration::from_mins(1);

/// The queries of some files.
#[derive(Debug)]
pub(crate) struct QueryFiles {
    pub(crate) queries: QuerySet,
    /// The queries and files that could not be read as written.
    pub(crate) doubts: Vec<String>,
}

impl QueryFiles {
    /// Fails if a file cannot be read, or if there is no query at all.
    pub(crate) fn read(paths: &[PathBuf]) -> Result<Self, CommandError> {
        Self::read_within(paths, QuerySet::default(), COMMAND_FILE_BYTES_MAX)
    }

    fn read_within(
        paths: &[PathBuf],
        mut queries: QuerySet,
        bytes_max: u64,
    ) -> Result<Self, CommandError> {
        let mut without_queries = Vec::new();
        for root in paths {
            // A mounted ConfigMap has each file a second time, in a hidden directory.
            let entries = WalkDir::new(root).follow_links(true).sort_by_file_name();
            for entry in entries.into_iter().filter_entry(|entry| !is_hidden(entry)) {
                let entry = entry.map_err(|error| format!("cannot read the queries: {error}"))?;
                if entry.file_type().is_dir() {
                    continue;
                }
                let name = entry.path().display().to_string();
                let is_read = entry.depth() == 0 || has_extension(&entry);
                if !is_read || queries.read(&name, &read_text(entry.path(), bytes_max)?)? == 0 {
                    without_queries.push(name);
                }
            }
        }

        let mut names = without_queries[..without_queries.len().min(NAMED_FILES_MAX)].join(", ");
        if let Some(more @ 1..) = without_queries.len().checked_sub(NAMED_FILES_MAX) {
            names += &format!(" and {more} more files");
        }
        if queries.queries().is_empty() {
            let place = if names.is_empty() {
                "an empty directory"
            } else {
                &names
            };
            let message = format!(
                "found no query in {place}; --queries takes rule files, PrometheusRule objects, \
                 Grafana dashboards and query logs, and reads the files in a directory that end in .{}",
                EXTENSIONS.join(", .")
            );
            return Err(message.into());
        }
        let mut doubts = queries.doubts();
        doubts.extend((!names.is_empty()).then(|| format!("found no query in {names}")));
        Ok(Self { queries, doubts })
    }
}

fn read_text(path: &Path, bytes_max: u64) -> Result<String, CommandError> {
    let name = path.display();
    let mut bytes = Vec::new();
    let size = File::open(path).and_then(|file| {
        let size = file.metadata()?.len();
        if size > bytes_max {
            return Ok(size);
        }
        let reader: Box<dyn Read> = match path.extension() {
            Some(extension) if extension == "gz" => Box::new(MultiGzDecoder::new(file)),
            _ => Box::new(file),
        };
        Ok(reader.take(bytes_max + 1).read_to_end(&mut bytes)? as u64)
    });
    if size.map_err(|error| format!("cannot read {name}: {error}"))? > bytes_max {
        let limit = bytes_max >> 20;
        return Err(format!("{name} is larger than the limit of {limit} MiB; split it").into());
    }
    Ok(encoding_rs::UTF_8.decode(&bytes).0.into_owned())
}

fn is_hidden(entry: &DirEntry) -> bool {
    entry.depth() > 0 && entry.file_name().as_encoded_bytes().starts_with(b".")
}

fn has_extension(entry: &DirEntry) -> bool {
    let name = entry.file_name().to_string_lossy().to_lowercase();
    let name = name
        .trim_end_matches(".gz")
        .trim_end_matches(|it: char| it.is_ascii_digit() || ".-_".contains(it));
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
            let read = move || {
                QueryFiles::read_within(
                    &paths,
                    QuerySet::with_limit(NODE_QUERIES_MAX),
                    NODE_FILE_BYTES_MAX,
                )
            };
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
