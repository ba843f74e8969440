//! Destinations that an operator has paused. Their data stays queued in the WAL.
//!
//! Pauses are stored in a file in the storage directory, so they survive a restart and can be seen
//! while the gateway is stopped.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    time::SystemTime,
};

use tokio::sync::watch;

use super::Ledger;

/// The file that maps each paused destination to the time at which it was paused.
const FILE: &str = "paused.json";

/// The paused names, with the time of each pause. A component ID covers all present and future
/// endpoints, and `ID#NAME` covers one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PausedQueues(BTreeMap<String, SystemTime>);

/// An operator's pause of a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManualPause {
    /// The paused name: the destination or its component.
    pub name: String,
    /// When it was paused.
    pub since: SystemTime,
}

impl PausedQueues {
    /// The pause that applies to a destination, if any.
    pub fn halt(&self, destination: &str) -> Option<ManualPause> {
        let component = destination.split('#').next();
        let names = component.into_iter().chain([destination]);
        let mut halts = names.filter_map(|name| Some((name, *self.0.get(name)?)));
        let (name, since) = halts.next()?;
        Some(ManualPause {
            name: name.to_owned(),
            since,
        })
    }

    /// All pauses.
    pub fn all(&self) -> impl Iterator<Item = ManualPause> {
        self.0.iter().map(|(name, since)| ManualPause {
            name: name.clone(),
            since: *since,
        })
    }
}

/// A failure to store the pauses.
#[derive(Debug, thiserror::Error)]
pub enum PauseError {
    /// The file cannot be written, and nothing has changed.
    #[error("failed to write {}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
    /// Delivery has resumed, but the file still lists the pause.
    #[error("delivery has resumed, but will be paused again after a restart: {0}")]
    ResumedUntilRestart(#[source] Box<Self>),
}

/// The current pauses and their file.
#[derive(Debug, Default)]
pub(super) struct PauseStore {
    halted: watch::Sender<PausedQueues>,
    /// Unset when the configuration is only validated.
    file: OnceLock<PathBuf>,
    /// Serialises changes.
    turn: Mutex<()>,
}

impl PauseStore {
    fn take_turn(&self) -> MutexGuard<'_, ()> {
        self.turn.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, halted: &PausedQueues) -> Result<(), PauseError> {
        let Some(file) = self.file.get() else {
            return Ok(());
        };
        write(file, halted).map_err(|source| PauseError::Write {
            path: file.clone(),
            source,
        })
    }
}

impl Ledger {
    /// Stores pauses in this directory, and restores those of the previous run.
    pub fn keep_halts_in(&self, folder: &Path) {
        let halts = &self.shared.halts;
        let file = halts.file.get_or_init(|| folder.join(FILE));
        match read(file) {
            Ok(halted) => {
                for (destination, since) in &halted.0 {
                    let since = humantime::format_rfc3339_seconds(*since);
                    tracing::warn!(
                        destination,
                        %since,
                        "delivery is paused by an operator; resume it with `corten queue \
                         resume`"
                    );
                }
                halts.halted.send_replace(halted);
            }
            Err(error) => {
                let file = file.display();
                tracing::error!(
                    "failed to read the list of paused queues, so none is paused: {file}: \
                     {error}"
                );
            }
        }
    }

    /// Pauses delivery to a component or one of its endpoints. Blocks until the pause is stored.
    ///
    /// # Errors
    /// If the file cannot be written. Nothing is paused then.
    pub fn halt(&self, name: &str) -> Result<(), PauseError> {
        let halts = &self.shared.halts;
        let _turn = halts.take_turn();
        let (mut halted, now) = (halts.halted.borrow().clone(), SystemTime::now());
        halted.0.entry(name.to_owned()).or_insert(now);
        halts.write(&halted)?;
        halts.halted.send_replace(halted);
        Ok(())
    }

    /// Resumes delivery to a component, or to an endpoint that was paused on its own. Blocks.
    ///
    /// # Errors
    /// If the file cannot be written. Delivery resumes, but is paused again after a restart.
    pub fn resume(&self, name: &str) -> Result<(), PauseError> {
        let halts = &self.shared.halts;
        let _turn = halts.take_turn();
        let mut halted = halts.halted.borrow().clone();
        let is_meant = |paused: &str| paused == name || paused.split('#').next() == Some(name);
        halted.0.retain(|paused, _| !is_meant(paused));
        halts.halted.send_replace(halted.clone());
        halts
            .write(&halted)
            .map_err(|error| PauseError::ResumedUntilRestart(Box::new(error)))
    }

    /// The current pauses.
    pub fn halted(&self) -> PausedQueues {
        self.shared.halts.halted.borrow().clone()
    }

    /// Watches the pauses for changes.
    pub fn watch_halted(&self) -> watch::Receiver<PausedQueues> {
        self.shared.halts.halted.subscribe()
    }
}

fn read(file: &Path) -> io::Result<PausedQueues> {
    let text = match fs::read_to_string(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(PausedQueues::default()),
        text => text?,
    };
    let written: BTreeMap<String, String> = serde_json::from_str(&text)?;
    let halted = written.into_iter().map(|(destination, since)| {
        let since = humantime::parse_rfc3339(&since).map_err(io::Error::other)?;
        Ok((destination, since))
    });
    halted.collect::<io::Result<_>>().map(PausedQueues)
}

/// Replaces the file atomically. With no pauses the file is removed, which also works on a full
/// disk.
fn write(file: &Path, halted: &PausedQueues) -> io::Result<()> {
    if halted.0.is_empty() {
        return match fs::remove_file(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        };
    }
    let text = |since: &SystemTime| humantime::format_rfc3339_seconds(*since).to_string();
    let written = halted.0.iter().map(|(name, since)| (name, text(since)));
    let written = written.collect::<BTreeMap<_, _>>();
    let new = file.with_extension("json.new");
    let mut out = File::create(&new)?;
    out.write_all(&serde_json::to_vec_pretty(&written)?)?;
    out.sync_all()?;
    fs::rename(&new, file)?;
    file.parent()
        .map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn pause_and_resume_survive_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let anew = || {
            let ledger = Ledger::default();
            ledger.keep_halts_in(folder.path());
            ledger
        };
        let names = |ledger: &Ledger| {
            let halted = ledger.halted();
            halted.all().map(|halt| halt.name).collect::<Vec<_>>()
        };
        let since = |ledger: &Ledger| ledger.halted().halt("a.b.c").unwrap().since;
        let ledger = anew();
        ledger.halt("a.b.c").unwrap();
        let begun = since(&ledger);
        ledger.halt("a.b.c").unwrap();
        ledger.halt("x.y.z#one").unwrap();
        assert_eq!(since(&ledger), begun, "pausing again keeps the first time");

        let ledger = anew();
        assert_eq!(names(&ledger), ["a.b.c", "x.y.z#one"]);
        let apart = begun.duration_since(since(&ledger)).unwrap();
        assert!(apart < Duration::from_secs(1), "{apart:?}");
        let is_halted = |name| ledger.halted().halt(name).is_some();
        assert!(is_halted("a.b.c#any") && is_halted("x.y.z#one"));
        assert!(!is_halted("x.y.z") && !is_halted("x.y.z#two") && !is_halted("a.b.cd"));
        ledger.resume("x.y.z").unwrap();
        assert_eq!(names(&anew()), ["a.b.c"]);
        ledger.resume("a.b.c").unwrap();
        assert!(names(&anew()).is_empty());
        assert!(!folder.path().join(FILE).exists());
    }

    #[test]
    fn write_failure_pauses_nothing_and_unreadable_file_is_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let ledger = Ledger::default();
        ledger.keep_halts_in(&folder.path().join("gone"));
        let error = ledger.halt("a").unwrap_err().to_string();
        assert!(error.contains(FILE), "{error}");
        assert_eq!(ledger.halted(), PausedQueues::default());

        fs::write(folder.path().join(FILE), "{").unwrap();
        let ledger = Ledger::default();
        ledger.keep_halts_in(folder.path());
        assert_eq!(ledger.halted(), PausedQueues::default());
    }
}
