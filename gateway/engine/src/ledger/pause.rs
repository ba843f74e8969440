//! Destinations that an operator has paused. Their data stays queued in the WAL.
//!
//! Pauses are stored in a file in the storage directory, so they survive a restart and can be seen
//! while the gateway is stopped.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::OnceLock,
    time::SystemTime,
};

use parking_lot::{Mutex, MutexGuard};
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
    pub fn find_pause(&self, destination: &str) -> Option<ManualPause> {
        let component = destination.split('#').next();
        let names = component.into_iter().chain([destination]);
        let mut pauses = names.filter_map(|name| Some((name, *self.0.get(name)?)));
        let (name, since) = pauses.next()?;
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
    paused: watch::Sender<PausedQueues>,
    /// Unset when the configuration is only validated.
    file: OnceLock<PathBuf>,
    /// Serialises changes.
    turn: Mutex<()>,
}

impl PauseStore {
    fn take_turn(&self) -> MutexGuard<'_, ()> {
        self.turn.lock()
    }

    fn write(&self, paused: &PausedQueues) -> Result<(), PauseError> {
        let Some(file) = self.file.get() else {
            return Ok(());
        };
        write_paused(file, paused).map_err(|source| PauseError::Write {
            path: file.clone(),
            source,
        })
    }
}

impl Ledger {
    /// Stores pauses in this directory, and restores those of the previous run.
    pub fn restore_pauses(&self, directory: &Path) {
        let pauses = &self.shared.pauses;
        let file = pauses.file.get_or_init(|| directory.join(FILE));
        match read_paused(file) {
            Ok(paused) => {
                for (destination, since) in &paused.0 {
                    let since = humantime::format_rfc3339_seconds(*since);
                    tracing::warn!(
                        destination,
                        %since,
                        "delivery is paused by an operator; resume it with `corten queue \
                         resume`"
                    );
                }
                pauses.paused.send_replace(paused);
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
    pub fn pause(&self, name: &str) -> Result<(), PauseError> {
        let pauses = &self.shared.pauses;
        let _turn = pauses.take_turn();
        let mut paused = pauses.paused.borrow().clone();
        let now = SystemTime::now();
        paused.0.entry(name.to_owned()).or_insert(now);
        pauses.write(&paused)?;
        pauses.paused.send_replace(paused);
        Ok(())
    }

    /// Resumes delivery to a component, or to an endpoint that was paused on its own. Blocks.
    ///
    /// # Errors
    /// If the file cannot be written. Delivery resumes, but is paused again after a restart.
    pub fn resume(&self, name: &str) -> Result<(), PauseError> {
        let pauses = &self.shared.pauses;
        let _turn = pauses.take_turn();
        let mut paused = pauses.paused.borrow().clone();
        let is_selected =
            |destination: &str| destination == name || destination.split('#').next() == Some(name);
        paused.0.retain(|destination, _| !is_selected(destination));
        pauses.paused.send_replace(paused.clone());
        pauses
            .write(&paused)
            .map_err(|error| PauseError::ResumedUntilRestart(Box::new(error)))
    }

    /// The current pauses.
    pub fn paused_queues(&self) -> PausedQueues {
        self.shared.pauses.paused.borrow().clone()
    }

    /// Watches the pauses for changes.
    pub fn watch_pauses(&self) -> watch::Receiver<PausedQueues> {
        self.shared.pauses.paused.subscribe()
    }
}

fn read_paused(file: &Path) -> io::Result<PausedQueues> {
    let text = match fs::read_to_string(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(PausedQueues::default()),
        text => text?,
    };
    let written: BTreeMap<String, String> = serde_json::from_str(&text)?;
    let paused = written.into_iter().map(|(destination, since)| {
        let since = humantime::parse_rfc3339(&since).map_err(io::Error::other)?;
        Ok((destination, since))
    });
    paused.collect::<io::Result<_>>().map(PausedQueues)
}

/// Replaces the file atomically. With no pauses the file is removed, which also works on a full
/// disk.
fn write_paused(file: &Path, paused: &PausedQueues) -> io::Result<()> {
    if paused.0.is_empty() {
        return match fs::remove_file(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        };
    }
    let text = |since: &SystemTime| humantime::format_rfc3339_seconds(*since).to_string();
    let written = paused.0.iter().map(|(name, since)| (name, text(since)));
    let written = written.collect::<BTreeMap<_, _>>();
    let content = serde_json::to_vec_pretty(&written)?;
    wal::replace_file(file, 0o666, |new| new.write_all(&content))?;
    file.parent()
        .map_or(Ok(()), |directory| File::open(directory)?.sync_all())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn pause_and_resume_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let anew = || {
            let ledger = Ledger::default();
            ledger.restore_pauses(directory.path());
            ledger
        };
        let names = |ledger: &Ledger| {
            let paused = ledger.paused_queues();
            paused.all().map(|pause| pause.name).collect::<Vec<_>>()
        };
        let since = |ledger: &Ledger| ledger.paused_queues().find_pause("a.b.c").unwrap().since;
        let ledger = anew();
        ledger.pause("a.b.c").unwrap();
        let paused_at = since(&ledger);
        ledger.pause("a.b.c").unwrap();
        ledger.pause("x.y.z#one").unwrap();
        assert_eq!(
            since(&ledger),
            paused_at,
            "pausing again keeps the first time"
        );

        let ledger = anew();
        assert_eq!(names(&ledger), ["a.b.c", "x.y.z#one"]);
        let apart = paused_at.duration_since(since(&ledger)).unwrap();
        assert!(apart < Duration::from_secs(1), "{apart:?}");
        let is_paused = |name| ledger.paused_queues().find_pause(name).is_some();
        assert!(is_paused("a.b.c#any") && is_paused("x.y.z#one"));
        assert!(!is_paused("x.y.z") && !is_paused("x.y.z#two") && !is_paused("a.b.cd"));
        ledger.resume("x.y.z").unwrap();
        assert_eq!(names(&anew()), ["a.b.c"]);
        ledger.resume("a.b.c").unwrap();
        assert!(names(&anew()).is_empty());
        assert!(!directory.path().join(FILE).exists());
    }

    #[test]
    fn write_failure_pauses_nothing_and_unreadable_file_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let ledger = Ledger::default();
        ledger.restore_pauses(&directory.path().join("gone"));
        let error = ledger.pause("a").unwrap_err().to_string();
        assert!(error.contains(FILE), "{error}");
        assert_eq!(ledger.paused_queues(), PausedQueues::default());

        fs::write(directory.path().join(FILE), "{").unwrap();
        let ledger = Ledger::default();
        ledger.restore_pauses(directory.path());
        assert_eq!(ledger.paused_queues(), PausedQueues::default());
    }
}
