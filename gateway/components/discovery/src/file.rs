//! Reads targets from files and reloads them when they change.
//!
//! The parent directories are watched, because files are usually replaced rather than rewritten.
//! All files are also reread at every refresh interval. An unreadable file keeps its previous
//! targets; a deleted file loses them.
//!
//! ```alloy
//! discovery.file "hosts" {
//!     files = ["/etc/corten/targets/*.json"]
//! }
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    io::Read,
    path::{Path, PathBuf, absolute},
    sync::Arc,
    time::Duration,
};

use engine::{
    discovery::{SOURCE_BYTES_MAX, SourceLabel, Target, parse_json, parse_yaml},
    graph::{self, ComponentContext, ComponentError},
};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use support::{
    ArgumentError,
    component_metrics::counter,
    files::Glob,
    watch::{ChangeDetector, PathWatcher},
};
use tokio_util::sync::CancellationToken;

use super::{
    Exports,
    finder::{DiscoveryState, TargetSink},
};

/// Maximum number of files per component.
const FILES_MAX: usize = 10_000;

/// Arguments of `discovery.file`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Files with target groups, in JSON, or in YAML if they end with `.yml` or `.yaml`. Paths may
    /// contain the globs `*`, `?` and `[ab]`, which never match a slash.
    #[attr]
    files: Vec<String>,
    /// How often to reread the files even if no change was detected.
    #[attr(default = "5m")]
    refresh_interval: Duration,
}

impl Arguments {
    /// Creates validated arguments.
    ///
    /// # Errors
    /// Fails if a path or the interval is invalid.
    pub fn new(files: Vec<String>, refresh_interval: Duration) -> Result<Self, ArgumentError> {
        let arguments = Self {
            files,
            refresh_interval,
        };
        arguments.check()?;
        Ok(arguments)
    }

    fn check(&self) -> Result<(), ArgumentError> {
        if self.refresh_interval.is_zero() {
            return Err(ArgumentError::new(
                "refresh_interval",
                "must be greater than 0",
            ));
        }
        for file in &self.files {
            PathPattern::new(file)
                .map_err(|why| ArgumentError::new("files", format!("contains {file:?}, {why}")))?;
        }
        Ok(())
    }
}

/// A path or glob.
#[derive(Clone, Debug)]
struct PathPattern {
    path: PathBuf,
    glob: Glob,
    /// The directory that contains all matches.
    folder: PathBuf,
}

impl PathPattern {
    fn new(text: &str) -> Result<Self, ComponentError> {
        if !is_json(text) && !is_yaml(text) {
            return Err("which does not end with .json, .yml or .yaml".into());
        }
        let known = text.split(['*', '?', '[', '{', '\\']).next();
        let directory = match known.and_then(|known| known.rsplit_once('/')) {
            None => ".",
            Some(("", _)) => "/",
            Some((directory, _)) => directory,
        };
        Ok(Self {
            path: PathBuf::from(text),
            glob: Glob::new(text)?,
            folder: PathBuf::from(directory),
        })
    }

    /// Adds the matching files to `paths`.
    fn expand(&self, paths: &mut BTreeSet<PathBuf>) -> Result<(), String> {
        if self.path.exists() {
            paths.insert(self.path.clone());
            return Ok(());
        }
        if let Err(error) = std::fs::read_dir(&self.folder)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(format!("failed to list {}: {error}", self.folder.display()));
        }
        let found = self.glob.search();
        paths.extend(found.files);
        if let Some((path, error)) = found.errors.first() {
            return Err(format!("failed to list {}: {error}", path.display()));
        }
        if paths.len() > FILES_MAX {
            Err(format!("more than {FILES_MAX} files match"))
        } else {
            Ok(())
        }
    }
}

/// Reads the files and keeps each one's last valid targets.
#[derive(Debug)]
pub struct FileDiscovery {
    arguments: Arguments,
    patterns: Vec<PathPattern>,
    found: Mutex<BTreeMap<PathBuf, Vec<Target>>>,
    errors: Counter,
    /// The ID of the owning component.
    id: Arc<str>,
    /// The memory that a refresh of all files may use.
    bytes_max: u64,
}

/// The `discovery.file` component.
#[derive(Debug)]
pub struct Component {
    search: Arc<FileDiscovery>,
    finder: DiscoveryState,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let errors = counter(
            &ctx,
            "prometheus_sd_file_read_errors",
            "Target files that could not be read",
        );
        Ok(Self {
            search: Arc::new(FileDiscovery::new(
                arguments,
                ctx.id().clone(),
                errors,
                ctx.services().api_memory().request_max(),
            )?),
            finder: DiscoveryState::for_local_files(ctx),
        })
    }

    fn exports(&self) -> Exports {
        self.finder.exports()
    }

    fn has_pending_exports(&self) -> bool {
        true
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        tokio::select! {
            () = stop.cancelled() => Ok(()),
            never = self.search.follow(&self.finder) => match never {},
        }
    }
}

/// Waits for a change in any directory, or for the refresh interval.
async fn any_changed(watches: &mut [PathWatcher]) {
    if watches.is_empty() {
        return std::future::pending().await;
    }
    let all = watches.iter_mut().map(|watch| Box::pin(watch.changed()));
    futures::future::select_all(all).await;
}

impl FileDiscovery {
    /// Creates a discoverer without reading.
    ///
    /// # Errors
    /// Fails if a path is invalid.
    pub fn new(
        arguments: Arguments,
        id: Arc<str>,
        errors: Counter,
        bytes_max: u64,
    ) -> Result<Self, ComponentError> {
        let patterns = arguments.files.iter().map(|file| PathPattern::new(file));
        let patterns: Result<Vec<PathPattern>, _> = patterns.collect();
        Ok(Self {
            patterns: patterns.map_err(|why| format!("files contains an invalid path, {why}"))?,
            found: Mutex::default(),
            errors,
            arguments,
            id,
            bytes_max,
        })
    }

    /// Reports all targets now and after every change.
    pub async fn follow(self: &Arc<Self>, event_sink: &impl TargetSink) -> Infallible {
        let interval = self.arguments.refresh_interval;
        let folders: BTreeSet<&Path> = self.patterns.iter().map(|one| &*one.folder).collect();
        let watch = |directory: &Path| {
            PathWatcher::new(&self.id, directory, ChangeDetector::FileSystem, interval)
        };
        let mut watches: Vec<PathWatcher> = folders.into_iter().map(watch).collect();
        loop {
            let this = self.clone();
            let read = engine::task::run_blocking(move || this.read()).await;
            let problems =
                read.unwrap_or_else(|error| vec![format!("failed to read target files: {error}")]);
            let targets = self.found.lock().values().flatten().cloned().collect();
            event_sink.unmatched(if problems.is_empty() {
                self.unmatched_patterns()
            } else {
                Vec::new()
            });
            if !self.found.lock().is_empty() {
                event_sink.mark_listed();
            }
            let mut problems = problems.into_iter();
            event_sink.update(targets, problems.next());
            event_sink.further_errors(problems.collect());
            any_changed(&mut watches).await;
        }
    }

    fn unmatched_patterns(&self) -> Vec<String> {
        let found = self.found.lock();
        let is_unmatched = |pattern: &&PathPattern| {
            !found.keys().any(|path| {
                let text = path.to_string_lossy();
                // The search prefixes the matches of a relative pattern.
                *path == pattern.path
                    || pattern
                        .glob
                        .is_match(text.strip_prefix("./").unwrap_or(&text))
            })
        };
        let unmatched = self.patterns.iter().filter(is_unmatched);
        unmatched
            .map(|pattern| format!("no file matches {}", pattern.path.display()))
            .collect()
    }

    /// Reads all files and returns the errors.
    fn read(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let mut paths = BTreeSet::new();
        for pattern in &self.patterns {
            problems.extend(pattern.expand(&mut paths).err());
        }
        // Without a complete listing, deleted files cannot be detected.
        let is_complete = problems.is_empty();
        let mut bytes_left = self.bytes_max;
        for path in &paths {
            match read_targets(path, bytes_left) {
                // Other components share the previous targets, so equal ones would be a second copy.
                Ok(targets) if self.found.lock().get(path) == Some(&targets) => {}
                Ok(targets) => {
                    self.found.lock().insert(path.clone(), targets);
                }
                Err(message) => problems.push(message),
            }
            let found = self.found.lock();
            let bytes: usize = found
                .get(path)
                .into_iter()
                .flatten()
                .map(Target::refresh_bytes)
                .sum();
            bytes_left = bytes_left.saturating_sub(bytes as u64);
        }
        self.errors.inc_by(problems.len() as u64);
        let mut found = self.found.lock();
        if is_complete {
            found.retain(|path, _| paths.contains(path));
        }
        problems
    }
}

/// Reads the targets in one file.
fn read_targets(path: &Path, bytes_max: u64) -> Result<Vec<Target>, String> {
    let failed = |why: String| format!("failed to read targets from {}: {why}", path.display());
    let file = std::fs::File::open(path).map_err(|error| failed(error.to_string()))?;
    let limit = bytes_max.min(SOURCE_BYTES_MAX as u64) + 1;
    let size = file.metadata().map_or(0, |metadata| metadata.len());
    let mut text = Vec::with_capacity(size.min(limit) as usize);
    file.take(limit)
        .read_to_end(&mut text)
        .map_err(|error| failed(error.to_string()))?;
    if text.len() > SOURCE_BYTES_MAX {
        return Err(failed(format!(
            "file is larger than {SOURCE_BYTES_MAX} bytes"
        )));
    }

    let absolute_path = absolute(path).unwrap_or_else(|_| path.to_owned());
    let source = SourceLabel {
        label: "__meta_filepath",
        value: &absolute_path.to_string_lossy(),
    };
    let targets = if is_yaml(&path.to_string_lossy()) {
        parse_yaml(&text, source, bytes_max)
    } else {
        parse_json(&text, source, bytes_max)
    };
    targets.map_err(|error| failed(error.to_string()))
}

fn is_json(name: &str) -> bool {
    name.to_ascii_lowercase().ends_with(".json")
}

fn is_yaml(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name.ends_with(".yml") || name.ends_with(".yaml")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn globs_match_like_go() {
        let directory = tempfile::tempdir().unwrap();
        let files = ["a_1.json", "a_2.json", "b.YAML", "team/a_1.yml", "x[1].yml"];
        std::fs::create_dir(directory.path().join("team")).unwrap();
        for file in files {
            std::fs::write(directory.path().join(file), "").unwrap();
        }
        let root = directory.path().to_str().unwrap();
        for (pattern, expected) in [
            ("a_*.json", &["a_1.json", "a_2.json"][..]),
            ("*_*.json", &["a_1.json", "a_2.json"]),
            ("a_[2-9].json", &["a_2.json"]),
            ("*.YAML", &["b.YAML"]),
            ("*/a_?.yml", &["team/a_1.yml"]),
            ("x[1].yml", &["x[1].yml"]),
            ("none/*.json", &[]),
        ] {
            let mut found = BTreeSet::new();
            let pattern = PathPattern::new(&format!("{root}/{pattern}")).unwrap();
            pattern.expand(&mut found).unwrap();
            let expected = expected.iter().map(|name| directory.path().join(name));
            assert_eq!(found, expected.collect(), "{pattern:?}");
        }
        for (text, directory) in [("/*/x.json", "/"), ("x.json", "."), ("/a/b*/c.yml", "/a")] {
            assert_eq!(PathPattern::new(text).unwrap().folder, Path::new(directory));
        }
        for bad in ["a.txt", "a", "yml", "[a.json"] {
            assert!(PathPattern::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn read_returns_targets_or_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("t.json");
        assert!(
            read_targets(&path, u64::MAX)
                .unwrap_err()
                .contains("t.json")
        );
        std::fs::write(&path, r#"[{"targets": ["a:1"], "labels": {"x": "y"}}]"#).unwrap();
        let targets = read_targets(&path, u64::MAX).unwrap();
        assert_eq!(targets.len(), 1);
        assert_eq!(targets[0].get("__meta_filepath"), path.to_str());
        std::fs::write(&path, "{").unwrap();
        assert!(
            read_targets(&path, u64::MAX)
                .unwrap_err()
                .contains("invalid list of target groups")
        );
        let path = directory.path().join("t.yml");
        std::fs::write(&path, "- targets: [a:1]\n").unwrap();
        assert_eq!(
            read_targets(&path, u64::MAX).unwrap()[0].get("__address__"),
            Some("a:1")
        );
    }
}
