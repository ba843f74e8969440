//! Expands the `__path__` glob patterns of targets into one target per file.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use engine::discovery::Target;

use super::{Glob, GlobError};

/// A glob pattern with the labels for its matches.
#[derive(Clone, Debug)]
pub struct LabeledPattern {
    target: Target,
    path: String,
    glob: Glob,
    exclude: Option<Glob>,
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
        let paths = targets
            .iter()
            .filter_map(|target| Some((target, Self::path(target)?)));
        let patterns = paths.map(|(target, path)| {
            let exclude = target
                .get("__path_exclude__")
                .filter(|path| !path.is_empty());
            Ok(Self {
                target: target.clone(),
                path: path.to_owned(),
                glob: Glob::new(path)?,
                exclude: exclude.map(Glob::new).transpose()?,
            })
        });
        patterns.collect()
    }

    /// Returns a target for each matching file. This does blocking I/O.
    pub fn find(patterns: &[Self], ignore_older_than: Duration) -> Vec<Target> {
        let patterns = patterns.iter();
        patterns
            .flat_map(|pattern| pattern.targets(ignore_older_than))
            .collect()
    }

    fn targets(&self, ignore_older_than: Duration) -> Vec<Target> {
        let mut files = self.glob.files();
        let path = PathBuf::from(&self.path);
        if path.is_file() {
            files.push(path);
        }
        let targets = files.into_iter().filter_map(|file| {
            let path = std::path::absolute(&file).ok()?;
            let name = path.to_str()?;
            if self
                .exclude
                .as_ref()
                .is_some_and(|exclude| exclude.is_match(name))
            {
                return None;
            }
            // Avoid a `stat` per file unless it is needed.
            if !ignore_older_than.is_zero() && file_age(&path)? > ignore_older_than {
                return None;
            }
            let labels = self.target.iter().chain([("__path__", name)]);
            Some(Target::new(labels))
        });
        targets.collect()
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
}
