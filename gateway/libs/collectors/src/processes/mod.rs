//! What groups of processes use, with the names of ncabatoff's process exporter.
//!
//! The kernel tells what a process has used since it began, and forgets it when the process ends. So that the
//! counters of a group never go back, they are made of what was added from one look to the next.

mod group;
mod matcher;
mod read;
mod track;

use std::{
    path::PathBuf,
    sync::{Mutex, PoisonError},
};

use protos::prometheus::exposition::Exposition;

pub use self::matcher::{About, Matcher, Name};
use self::{
    group::Groups,
    track::{Look, Tracker},
};
use crate::{files::count, page::Page};

/// What can be set.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Where the machine's `/proc` is.
    pub proc: PathBuf,
    /// Which processes are shown, and in which group; the first that matches counts.
    pub matchers: Vec<Matcher>,
    /// Whether processes that nothing matches are in the group of the process that started them.
    pub children: bool,
    /// Whether threads are shown by their names.
    pub threads: bool,
    /// Whether to show the memory that is shared in proportion, which costs the kernel time.
    pub shared_memory: bool,
    /// Whether processes that nothing has matched are looked at again each time.
    pub recheck: bool,
    /// Whether a group is forgotten when its last process ends.
    pub forget_empty: bool,
}

/// Looks at processes.
#[derive(Debug)]
pub struct Processes {
    options: Options,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    tracker: Tracker,
    groups: Groups,
    faults: Faults,
}

/// What went wrong since the beginning.
#[derive(Clone, Copy, Debug, Default)]
struct Faults {
    /// Looks of which nothing came.
    looks: u64,
    /// Processes of which nothing could be read, though they were there.
    processes: u64,
    /// Processes of which a part could not be read.
    parts: u64,
}

impl Processes {
    /// For these settings. What processes use from now on counts.
    pub fn new(options: Options) -> Self {
        let state = Mutex::new(State {
            tracker: Tracker::new(),
            groups: Groups::default(),
            faults: Faults::default(),
        });
        Self { options, state }
    }

    /// Writes what is to be seen now. Blocks while the kernel answers.
    ///
    /// # Errors
    /// If another look has not ended yet: it waits for the kernel, and this one would as well.
    pub fn collect(&self, exposition: &mut Exposition) -> Result<(), String> {
        let mut state = match self.state.try_lock() {
            Ok(state) => state,
            Err(std::sync::TryLockError::Poisoned(state)) => PoisonError::into_inner(state),
            Err(std::sync::TryLockError::WouldBlock) => {
                return Err("the kernel has not answered the last look at processes yet".to_owned());
            }
        };
        let State {
            tracker,
            groups,
            faults,
        } = &mut *state;
        let mut page = Page::new(exposition);
        match tracker.look(&self.options) {
            Ok(Look {
                processes,
                unreadable,
                partial,
            }) => {
                faults.processes += unreadable;
                faults.parts += partial;
                groups.update(&processes, self.options.forget_empty);
                groups.show(&mut page, &self.options);
            }
            Err(error) => {
                faults.looks += 1;
                tracing::warn!("processes cannot be looked at: {error}");
            }
        }
        faults.show(&mut page);
        Ok(())
    }
}

impl Faults {
    fn show(self, page: &mut Page) {
        for (name, help, value) in [
            (
                "namedprocess_scrape_errors",
                "Scrapes that found no processes.",
                self.looks,
            ),
            (
                "namedprocess_scrape_procread_errors",
                "Processes that could not be read.",
                self.processes,
            ),
            (
                "namedprocess_scrape_partial_errors",
                "Processes of which a part could not be read.",
                self.parts,
            ),
        ] {
            page.counter(name, help, &[], count(value));
        }
    }
}

#[cfg(test)]
mod tests;
