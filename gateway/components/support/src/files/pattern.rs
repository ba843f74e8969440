//! Expands the `__path__` glob patterns of targets into one target per file.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use engine::{
    discovery::Target,
    graph::{StateKind, TargetState},
};

use super::{DirectoryCache, Glob, GlobError, directory_cache::DirectoryListing};

/// The result of searching for one pattern.
pub(super) struct PatternMatches {
    /// A target for each matching file.
    pub(super) targets: Vec<Target>,
    pub(super) state: TargetState,
    /// The listings that determine the result. `None` if it depends on anything else.
    pub(super) listings: Option<Vec<Arc<DirectoryListing>>>,
}

/// A glob pattern with the labels for its matches.
#[derive(Clone, Debug)]
pub struct LabeledPattern {
    target: Target,
    path: String,
    glob: Glob,
    excludes: Vec<Glob>,
}

impl LabeledPattern {
    /// Returns the target's `__path__`, unless it is empty.
    pub fn path(target: &Target) -> Option<&str> {
        target.get("__path__").filter(|path| !path.is_empty())
    }

    /// Compiles the patterns of `targets`, skipping targets without a path.
    ///
    /// # Errors
    /// Fails if a pattern is invalid.
    pub fn all(targets: &[Target]) -> Result<Arc<[Self]>, GlobError> {
        targets
            .iter()
            .filter_map(|target| Self::new(target).transpose())
            .collect()
    }

    /// Compiles a target's patterns. Returns `None` if it has no path.
    pub(super) fn new(target: &Target) -> Result<Option<Self>, GlobError> {
        let Some(path) = Self::path(target) else {
            return Ok(None);
        };
        let exclude = target
            .get("__path_exclude__")
            .filter(|path| !path.is_empty());
        Ok(Some(Self {
            target: target.clone(),
            path: path.to_owned(),
            glob: Glob::new(path)?,
            excludes: Vec::from_iter(exclude.map(Glob::new).transpose()?),
        }))
    }

    pub(super) fn target(&self) -> &Target {
        &self.target
    }

    /// Returns a target for each matching file. This does blocking I/O.
    pub fn find(patterns: &[Self], ignore_older_than: Duration) -> Vec<Target> {
        let mut cache = DirectoryCache::default();
        patterns
            .iter()
            .flat_map(|pattern| pattern.search(ignore_older_than, &mut cache).targets)
            .collect()
    }

    /// Returns the targets that a search for `patterns` would find for these files if they existed.
    pub fn targets_of_paths(
        patterns: &[Target],
        excludes: &[Glob],
        paths: &[String],
    ) -> Vec<Target> {
        let mut targets = Vec::new();
        if paths.is_empty() {
            return targets;
        }
        // An invalid pattern fails the search, and so matches nothing.
        let valid = patterns.iter().filter_map(|it| Self::new(it).ok()?);
        for mut pattern in valid {
            pattern.exclude(excludes);
            let matching = paths.iter().filter(|path| pattern.is_match(path));
            targets.extend(matching.map(|path| pattern.target_for(path)));
        }
        targets
    }

    /// Whether the pattern selects an absolute path.
    fn is_match(&self, path: &str) -> bool {
        let matches_absolute = || {
            let absolute = std::path::absolute(&self.path).unwrap_or_default();
            let absolute = absolute.to_string_lossy();
            absolute == path || Glob::new(&absolute).is_ok_and(|glob| glob.is_match(path))
        };
        let is_normalized =
            self.path.starts_with('/') && !self.path.contains("/./") && !self.path.contains("//");
        (self.path == path || self.glob.is_match(path) || !is_normalized && matches_absolute())
            && !self.is_excluded(Path::new(path))
    }

    fn target_for(&self, path: &str) -> Target {
        Target::new(self.target.iter().chain([("__path__", path)]))
    }

    pub(super) fn exclude(&mut self, globs: &[Glob]) {
        self.excludes.extend_from_slice(globs);
    }

    fn is_excluded(&self, path: &Path) -> bool {
        if self.excludes.is_empty() {
            return false;
        }
        let path = std::path::absolute(path).unwrap_or_default();
        self.excludes
            .iter()
            .any(|glob| glob.is_match(&path.to_string_lossy()))
    }

    /// Whether the pattern also names one path, whatever special characters it has. Blocks.
    fn is_literal(&self) -> bool {
        self.glob.is_path() || Path::new(&self.path).is_file()
    }

    /// Whether a search would repeat the result that came with `listings`. Blocks.
    pub(super) fn is_unchanged(
        &self,
        listings: &[Arc<DirectoryListing>],
        cache: &mut DirectoryCache,
    ) -> bool {
        listings.iter().all(|listing| cache.is_current(listing)) && !self.is_literal()
    }

    /// Searches for the matching files. Blocks.
    pub(super) fn search(
        &self,
        ignore_older_than: Duration,
        cache: &mut DirectoryCache,
    ) -> PatternMatches {
        let pattern = &self.path;
        let mut found = self.glob.search_in(cache);
        if self.is_literal() {
            found.add_path(PathBuf::from(pattern));
        }

        let matched = found.files.len();
        found.files.retain(|file| !self.is_excluded(file));
        let targets = found.files.iter().filter_map(|file| {
            let path = std::path::absolute(file).ok()?;
            // Avoid a `stat` per file unless it is needed.
            if !ignore_older_than.is_zero() && file_age(&path)? > ignore_older_than {
                return None;
            }
            Some(self.target_for(path.to_str()?))
        });
        let targets: Vec<Target> = targets.collect();

        let error = found
            .errors
            .iter()
            .find(|(path, _)| !self.is_excluded(path) && !self.is_excluded(&path.join("*")));
        let (kind, message) = match (error, targets.len()) {
            (Some((path, error)), _) => (
                StateKind::Failed,
                format!("failed to search {} for {pattern}: {error}", path.display()),
            ),
            (None, 0) => {
                let cause = match &found.not_a_file {
                    _ if !found.files.is_empty() => format!(
                        ": files older than {} are ignored",
                        syntax::format_duration(ignore_older_than)
                    ),
                    _ if matched > 0 => ": all candidates are excluded".to_owned(),
                    Some(path) => format!(": {} is {}", path.display(), describe_non_file(path)),
                    None => String::new(),
                };
                (
                    StateKind::NoMatch,
                    format!("no file matches {pattern}{cause}"),
                )
            }
            (None, 1) => (StateKind::Working, format!("1 file matches {pattern}")),
            (None, count) => (StateKind::Working, format!("{count} files match {pattern}")),
        };
        PatternMatches {
            targets,
            state: TargetState::new(pattern, kind, message),
            // A file's age changes without a change to its directory.
            listings: found.listings.filter(|_| ignore_older_than.is_zero()),
        }
    }
}

fn describe_non_file(path: &Path) -> &'static str {
    if path.is_dir() {
        "a directory"
    } else if path.exists() {
        "not a regular file"
    } else {
        "a symbolic link whose target does not exist"
    }
}

/// Time since the file was last modified.
fn file_age(path: &Path) -> Option<Duration> {
    let modified = std::fs::metadata(path).ok()?.modified().ok()?;
    Some(
        SystemTime::now()
            .duration_since(modified)
            .unwrap_or_default(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_inherit_pattern_labels() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap().to_owned();
        for file in ["a.log", "b.log", "skip.log"] {
            std::fs::write(directory.path().join(file), "").unwrap();
        }
        let target = Target::new([
            ("__path__", format!("{root}/*.log")),
            ("__path_exclude__", format!("{root}/skip*")),
            ("job", "x".to_owned()),
        ]);
        let exact = Target::new([("__path__", format!("{root}/a.log"))]);
        let patterns = LabeledPattern::all(&[target, exact]).unwrap();
        let find = |age| -> Vec<String> {
            let found = LabeledPattern::find(&patterns, age);
            let shown = found.iter().map(|target| {
                let path = target.get("__path__").unwrap().strip_prefix(&root).unwrap();
                format!("{path} {}", target.get("job").unwrap_or_default())
            });
            shown.collect()
        };
        assert_eq!(find(Duration::ZERO), ["/a.log x", "/b.log x", "/a.log "]);
        std::thread::sleep(Duration::from_millis(20));
        assert!(find(Duration::from_millis(1)).is_empty());
        assert!(
            LabeledPattern::all(&[Target::new([("a", "b")])])
                .unwrap()
                .is_empty()
        );
    }

    #[test]
    fn state_names_why_no_file_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        std::fs::create_dir(root.join("logs")).unwrap();
        std::fs::write(root.join("skip.log"), "").unwrap();
        std::fs::File::create(root.join("old.log"))
            .unwrap()
            .set_modified(SystemTime::UNIX_EPOCH)
            .unwrap();
        // Unlike missing permissions, a cycle is an error for root too.
        for (link, target) in [("broken", "gone"), ("cycle", "cycle"), ("skip", "skip")] {
            std::os::unix::fs::symlink(target, root.join(link)).unwrap();
        }

        for (pattern, kind, cause) in [
            ("gone/*.log", StateKind::NoMatch, "no file matches"),
            ("logs", StateKind::NoMatch, "is a directory"),
            ("bro*", StateKind::NoMatch, "target does not exist"),
            ("s*.log", StateKind::NoMatch, "excluded"),
            ("old.log", StateKind::NoMatch, "older than 1h"),
            ("skip/*.log", StateKind::NoMatch, "no file matches"),
            ("cycle/*.log", StateKind::Failed, "symbolic links"),
            ("cycle/**", StateKind::Failed, "symbolic links"),
            ("cycle/a.log", StateKind::Failed, "symbolic links"),
        ] {
            let target = Target::new([
                ("__path__", format!("{}/{pattern}", root.display())),
                ("__path_exclude__", format!("{}/skip*", root.display())),
            ]);
            let PatternMatches { state, .. } = LabeledPattern::all(&[target]).unwrap()[0]
                .search(Duration::from_secs(3600), &mut DirectoryCache::default());
            assert!(
                state.kind == kind && state.message.contains(cause),
                "{state:?}"
            );
        }
    }
}
