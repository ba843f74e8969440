//! Destinations to which an operator lets nothing be sent. What comes for them stays in the log.
//!
//! They are written down beside the log: a restart must not send what somebody holds back, and who looks into the
//! folder of a gateway that does not run sees why its queues are long.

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

/// The file in the folder of the log: the destinations, each with when it was paused.
const FILE: &str = "paused.json";

/// What is paused, each with since when: components, with all endpoints that they have or will have, and single ones of
/// these, which have a `#` in their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Halted(BTreeMap<String, SystemTime>);

/// Why a destination gets nothing: an operator wants it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManualPause {
    /// What was paused: the destination, or its component.
    pub name: String,
    /// Since when.
    pub since: SystemTime,
}

impl Halted {
    /// What keeps a destination, by its name in the log, from getting anything.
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

    /// All that is paused.
    pub fn all(&self) -> impl Iterator<Item = ManualPause> {
        self.0.iter().map(|(name, since)| ManualPause {
            name: name.clone(),
            since: *since,
        })
    }
}

/// What is paused now.
#[derive(Debug, Default)]
pub(super) struct Halts {
    halted: watch::Sender<Halted>,
    /// Where it is written down; nowhere if nothing runs.
    file: OnceLock<PathBuf>,
    /// Held by whoever changes it.
    turn: Mutex<()>,
}

impl Halts {
    fn take_turn(&self) -> MutexGuard<'_, ()> {
        self.turn.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, halted: &Halted) -> Result<(), String> {
        let Some(file) = self.file.get() else {
            return Ok(());
        };
        write(file, halted).map_err(|error| format!("cannot write {}: {error}", file.display()))
    }
}

impl Ledger {
    /// Keeps what is paused in this folder, and goes on with what was paused before.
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
                        "delivery is paused by an operator; `corten queue resume` lets it go on"
                    );
                }
                halts.halted.send_replace(halted);
            }
            Err(error) => {
                let file = file.display();
                tracing::error!(
                    "cannot read which queues are paused, so all are delivered: {file}: {error}"
                );
            }
        }
    }

    /// Lets nothing be sent to a component's destinations any more, or to one of them. Blocks, for it is written down
    /// first.
    ///
    /// # Errors
    /// If it cannot be written down; nothing is paused then.
    pub fn halt(&self, name: &str) -> Result<(), String> {
        let halts = &self.shared.halts;
        let _turn = halts.take_turn();
        let (mut halted, now) = (halts.halted.borrow().clone(), SystemTime::now());
        halted.0.entry(name.to_owned()).or_insert(now);
        halts.write(&halted)?;
        halts.halted.send_replace(halted);
        Ok(())
    }

    /// Lets a component's destinations have what is theirs again, or one of them that was paused alone. Blocks.
    ///
    /// # Errors
    /// If it cannot be written down: it is so until the process ends, and paused again then.
    pub fn resume(&self, name: &str) -> Result<(), String> {
        let halts = &self.shared.halts;
        let _turn = halts.take_turn();
        let mut halted = halts.halted.borrow().clone();
        let is_meant = |paused: &str| paused == name || paused.split('#').next() == Some(name);
        halted.0.retain(|paused, _| !is_meant(paused));
        halts.halted.send_replace(halted.clone());
        halts.write(&halted).map_err(|error| {
            format!("delivery goes on, but would be paused again after a restart: {error}")
        })
    }

    /// What is paused now.
    pub fn halted(&self) -> Halted {
        self.shared.halts.halted.borrow().clone()
    }

    /// The same, for who has to know when it changes.
    pub fn watch_halted(&self) -> watch::Receiver<Halted> {
        self.shared.halts.halted.subscribe()
    }
}

fn read(file: &Path) -> io::Result<Halted> {
    let text = match fs::read_to_string(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Halted::default()),
        text => text?,
    };
    let written: BTreeMap<String, String> = serde_json::from_str(&text)?;
    let halted = written.into_iter().map(|(destination, since)| {
        let since = humantime::parse_rfc3339(&since).map_err(io::Error::other)?;
        Ok((destination, since))
    });
    halted.collect::<io::Result<_>>().map(Halted)
}

/// Puts a whole file in the place of the one before. Without anything paused there is none, which takes no room on a
/// disk that is full.
fn write(file: &Path, halted: &Halted) -> io::Result<()> {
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
    fn a_pause_survives_the_process_and_a_resumption_does_too() {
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
        assert_eq!(since(&ledger), begun, "it is paused since then");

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
    fn what_cannot_be_written_down_is_not_paused_and_what_cannot_be_read_is_delivered() {
        let folder = tempfile::tempdir().unwrap();
        let ledger = Ledger::default();
        ledger.keep_halts_in(&folder.path().join("gone"));
        let error = ledger.halt("a").unwrap_err();
        assert!(error.contains(FILE), "{error}");
        assert_eq!(ledger.halted(), Halted::default());

        fs::write(folder.path().join(FILE), "{").unwrap();
        let ledger = Ledger::default();
        ledger.keep_halts_in(folder.path());
        assert_eq!(ledger.halted(), Halted::default());
    }
}
