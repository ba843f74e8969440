//! Detects changes to a file or directory.
//!
//! The parent directory is watched too, because editors and Kubernetes replace files instead of
//! rewriting them. Only events for names that lead to the file count, since the directory may be
//! busy.

use std::{
    collections::HashSet,
    ffi::OsString,
    path::{Component as Step, Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use notify::{
    Event, EventKind, RecommendedWatcher, RecursiveMode, Watcher,
    event::{AccessKind, AccessMode},
};
use tokio::{
    sync::mpsc,
    time::{Interval, MissedTickBehavior},
};

/// Debounce delay, so that a file being written is read once and in full.
const SETTLE: Duration = Duration::from_millis(30);

/// Maximum number of symlinks to follow, the same as the kernel's limit.
const LINKS_MAX: usize = 40;

/// How to detect changes.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeDetector {
    /// File system notifications.
    #[keyword("fsnotify")]
    FileSystem,
    /// Polling.
    #[keyword("poll")]
    Poll,
}

/// Watches or polls a file or directory.
#[derive(Debug)]
pub struct PathWatcher {
    id: Arc<str>,
    path: PathBuf,
    detector: ChangeDetector,
    poll: Interval,
    sender: mpsc::Sender<()>,
    events: mpsc::Receiver<()>,
    watcher: Option<RecommendedWatcher>,
}

impl PathWatcher {
    /// Creates a watch for the component `id`. The first call to `changed` returns immediately.
    pub fn new(id: &Arc<str>, path: &Path, detector: ChangeDetector, every: Duration) -> Self {
        let (sender, events) = mpsc::channel(1);
        let mut poll = tokio::time::interval(every);
        poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            id: id.clone(),
            path: path.to_owned(),
            detector,
            poll,
            sender,
            events,
            watcher: None,
        }
    }

    /// Waits for a notification or the next poll.
    pub async fn changed(&mut self) {
        tokio::select! {
            _ = self.poll.tick() => {}
            _ = self.events.recv() => tokio::time::sleep(SETTLE).await,
        }
        // The watched inode may have been replaced. Recreate the watch before the caller reads, so
        // that no change is missed.
        if self.detector == ChangeDetector::FileSystem {
            match start_watcher(&self.path, self.sender.clone()) {
                Ok(watcher) => self.watcher = Some(watcher),
                Err(error) => {
                    let component = &*self.id;
                    let path = self.path.display();
                    tracing::warn!(component, %path, %error, "failed to watch the path; falling back to polling");
                }
            }
        }
    }
}

/// Returns the parent directory.
fn folder_of(path: &Path) -> &Path {
    path.parent()
        .filter(|directory| !directory.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

/// Returns the names in the parent directory that lead to the file: its own and any symlinks on the
/// way, such as `..data` in a Kubernetes volume.
fn watched_names(path: &Path) -> HashSet<OsString> {
    let directory = folder_of(path);
    let mut names = HashSet::new();
    let mut next = path.file_name().map(OsString::from);
    while let Some(name) = next.take()
        && names.len() < LINKS_MAX
    {
        let target = std::fs::read_link(directory.join(&name)).unwrap_or_default();
        let target = target.strip_prefix(directory).unwrap_or(&target);
        let mut steps = target.components().filter(|step| *step != Step::CurDir);
        if let Some(Step::Normal(step)) = steps.next()
            && !names.contains(step)
        {
            next = Some(step.to_owned());
        }
        names.insert(name);
    }
    names
}

/// Notifies `sender` when the file, or a name that leads to it, changes.
fn start_watcher(path: &Path, sender: mpsc::Sender<()>) -> notify::Result<RecommendedWatcher> {
    // For a directory, every event counts, since symlinks to its files can have any name.
    let is_directory = path.is_dir();
    let directory = if is_directory {
        path.to_owned()
    } else {
        folder_of(path).to_owned()
    };
    let names = watched_names(path);
    let watched = directory.clone();
    let is_relevant = move |event: &Event| {
        // An event without a path means that events were lost.
        let known = |path: &PathBuf| {
            *path == directory || path.file_name().is_some_and(|name| names.contains(name))
        };
        is_directory || event.paths.is_empty() || event.paths.iter().any(known)
    };

    let mut watcher = notify::recommended_watcher(move |event: notify::Result<Event>| {
        // Ignore read events, or each read would trigger another.
        let written = AccessKind::Close(AccessMode::Write);
        let changed = |kind: EventKind| !kind.is_access() || kind == EventKind::Access(written);
        if event.is_ok_and(|event| changed(event.kind) && is_relevant(&event)) {
            // A pending notification covers this event too.
            let _ = sender.try_send(());
        }
    })?;

    watcher.watch(&watched, RecursiveMode::NonRecursive)?;
    // Watch the target too, in case the path is a symlink.
    let _ = watcher.watch(path, RecursiveMode::NonRecursive);
    Ok(watcher)
}

#[cfg(test)]
mod tests {
    use std::fs::read_to_string;

    use super::*;

    #[tokio::test]
    async fn detects_volume_symlink_swap_and_ignores_siblings() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        for (version, text) in [("..1", "one"), ("..2", "two")] {
            std::fs::create_dir(at(version)).unwrap();
            std::fs::write(at(version).join("file"), text).unwrap();
        }
        std::os::unix::fs::symlink("..1", at("..data")).unwrap();
        std::os::unix::fs::symlink("..data/file", at("file")).unwrap();
        let expected = ["file", "..data", "..1"].map(OsString::from);
        assert_eq!(watched_names(&at("file")), HashSet::from(expected));
        let (sender, mut events) = mpsc::channel(1);
        let _watcher = start_watcher(&at("file"), sender).unwrap();
        std::fs::write(at("neighbour"), "x").unwrap();
        std::fs::rename(at("neighbour"), at("other")).unwrap();
        std::fs::remove_file(at("other")).unwrap();
        let quiet = tokio::time::timeout(Duration::from_millis(50), events.recv()).await;
        assert!(quiet.is_err(), "a sibling file triggered the watch");
        std::os::unix::fs::symlink("..2", at("..data_tmp")).unwrap();
        std::fs::rename(at("..data_tmp"), at("..data")).unwrap();
        let event = tokio::time::timeout(Duration::from_secs(60), events.recv()).await;
        assert_eq!(event, Ok(Some(())));
        assert_eq!(read_to_string(at("file")).unwrap(), "two");
    }

    #[test]
    fn symlink_cycle_terminates() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        std::os::unix::fs::symlink("b", at("a")).unwrap();
        std::os::unix::fs::symlink(at("a"), at("b")).unwrap();
        assert_eq!(watched_names(&at("a")).len(), 2);
        assert_eq!(watched_names(&at("absent")).len(), 1);
    }

    #[tokio::test]
    async fn detects_writes_and_replacements_but_not_reads() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let other = directory.path().join("other");
        std::fs::write(&path, "one").unwrap();
        let (sender, mut events) = mpsc::channel(1);
        let _watcher = start_watcher(&path, sender).unwrap();
        read_to_string(&path).unwrap();
        let quiet = tokio::time::timeout(Duration::from_millis(50), events.recv()).await;
        assert!(quiet.is_err(), "a read triggered the watch");
        let mut noticed = async || {
            let event = tokio::time::timeout(Duration::from_secs(60), events.recv()).await;
            assert_eq!(event, Ok(Some(())));
            // One change produces several events.
            tokio::time::sleep(SETTLE).await;
            while events.try_recv().is_ok() {}
        };
        std::fs::write(&path, "two").unwrap();
        noticed().await;
        std::fs::write(&other, "three").unwrap();
        std::fs::rename(&other, &path).unwrap();
        noticed().await;
        std::fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink("/dev/null", &path).unwrap();
        noticed().await;
    }

    #[tokio::test]
    async fn detects_any_file_in_directory() {
        let directory = tempfile::tempdir().unwrap();
        let (sender, mut events) = mpsc::channel(1);
        let _watcher = start_watcher(directory.path(), sender).unwrap();
        std::fs::write(directory.path().join("any"), "x").unwrap();
        let event = tokio::time::timeout(Duration::from_secs(60), events.recv()).await;
        assert_eq!(event, Ok(Some(())));
    }
}
