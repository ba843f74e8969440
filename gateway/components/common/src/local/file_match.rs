//! Discovers files by glob patterns and exports them as targets.
//!
//! ```alloy
//! local.file_match "logs" {
//!     path_targets = [{__path__ = "/var/log/shop/**/*.log", job = "shop"}]
//! }
//! ```

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime},
};

use engine::{
    discovery::Target,
    graph::{self, ComponentContext},
};
use tokio_util::sync::CancellationToken;

use super::glob::Glob;
use crate::ArgumentError;

/// Arguments of `local.file_match`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Ignores files that were last modified longer ago than this. `"0s"` disables the check.
    #[attr(default = "0s")]
    ignore_older_than: Duration,
    /// Targets to expand. `__path__` is a glob pattern of files to include, and `__path_exclude__`
    /// a pattern of files to skip. Other labels are copied to each file's target.
    #[attr]
    path_targets: Vec<Target>,
    /// How often to search for files.
    #[attr(default = "10s")]
    sync_period: Duration,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.sync_period.is_zero() {
            return Err(("sync_period", "must be greater than 0".to_owned()));
        }
        let patterns = Pattern::all(&self.path_targets);
        patterns.map(drop).map_err(|error| ("path_targets", error))
    }

    fn warnings(&self) -> Option<(&'static str, &'static str)> {
        let mut targets = self.path_targets.iter();
        let why = "has a target without __path__, which matches nothing; to exclude files, set \
             __path_exclude__ on the target that has the __path__";
        targets
            .any(|target| Pattern::path(target).is_none())
            .then_some(("path_targets", why))
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// One target for each matching file.
    #[attr]
    targets: Vec<Target>,
}

/// A glob pattern with the labels for its matches.
#[derive(Clone, Debug)]
pub struct Pattern {
    target: Target,
    path: String,
    glob: Glob,
    exclude: Option<Glob>,
}

impl Pattern {
    /// Returns the target's `__path__`, unless it is empty.
    fn path(target: &Target) -> Option<&str> {
        target.get("__path__").filter(|path| !path.is_empty())
    }

    /// Compiles the patterns of `targets`, skipping targets without a path.
    ///
    /// # Errors
    /// Fails if a pattern is invalid.
    pub fn all(targets: &[Target]) -> Result<Arc<[Self]>, String> {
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
        let kept = files.into_iter().filter_map(|file| {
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
            if !ignore_older_than.is_zero() && age(&path)? > ignore_older_than {
                return None;
            }
            let labels = self.target.iter().chain([("__path__", name)]);
            Some(Target::new(labels))
        });
        kept.collect()
    }
}

/// Time since the file was last modified.
fn age(path: &Path) -> Option<Duration> {
    let modified = std::fs::metadata(path).ok()?.modified().ok()?;
    Some(
        SystemTime::now()
            .duration_since(modified)
            .unwrap_or_default(),
    )
}

/// The `local.file_match` component.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    patterns: Arc<[Pattern]>,
    ctx: ComponentContext,
    targets: Mutex<Vec<Target>>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, graph::ComponentError> {
        let patterns = Pattern::all(&arguments.path_targets)?;
        let targets = Pattern::find(&patterns, arguments.ignore_older_than);
        Ok(Self {
            arguments,
            patterns,
            ctx,
            targets: Mutex::new(targets),
        })
    }

    fn exports(&self) -> Exports {
        let targets = self.targets.lock().unwrap_or_else(PoisonError::into_inner);
        Exports {
            targets: targets.clone(),
        }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), graph::ComponentError> {
        let mut interval = tokio::time::interval(self.arguments.sync_period);
        loop {
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                _ = interval.tick() => {}
            }
            let (patterns, age) = (self.patterns.clone(), self.arguments.ignore_older_than);
            let work = tokio::task::spawn_blocking(move || Pattern::find(&patterns, age));
            let found = work.await.map_err(|error| error.to_string())?;
            let changed = {
                let mut targets = self.targets.lock().unwrap_or_else(PoisonError::into_inner);
                let changed = *targets != found;
                *targets = found;
                changed
            };
            if changed {
                self.ctx.publish(&graph::Component::exports(&*self));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_inherit_pattern_labels() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().to_str().unwrap().to_owned();
        for file in ["a.log", "b.log", "skip.log"] {
            std::fs::write(folder.path().join(file), "").unwrap();
        }
        let target = Target::new([
            ("__path__", format!("{root}/*.log")),
            ("__path_exclude__", format!("{root}/skip*")),
            ("job", "x".to_owned()),
        ]);
        let exact = Target::new([("__path__", format!("{root}/a.log"))]);
        let patterns = Pattern::all(&[target, exact]).unwrap();
        let find = |age| -> Vec<String> {
            let found = Pattern::find(&patterns, age);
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
            Pattern::all(&[Target::new([("a", "b")])])
                .unwrap()
                .is_empty()
        );
    }
}
