//! Logs a collection failure once, and again only when its cause changes.

use std::{collections::BTreeMap, fmt::Display};

use parking_lot::Mutex;

/// The last logged error of each failing part of a collector.
#[derive(Debug, Default)]
pub(crate) struct LogOnce(Mutex<BTreeMap<String, String>>);

impl LogOnce {
    /// Records the result of `part` and returns whether its error needs to be logged. `None` means
    /// success.
    pub(crate) fn should_log(&self, part: &str, why: Option<&str>) -> bool {
        let mut said = self.0.lock();
        let Some(why) = why else {
            said.remove(part);
            return false;
        };
        let should_log = said.get(part).is_none_or(|said| said != why);
        if should_log {
            said.insert(part.to_owned(), why.to_owned());
        }
        should_log
    }

    /// Logs the error of `part` unless it is a repeat. `None` means success.
    pub(crate) fn failed(&self, part: &str, why: Option<&impl Display>) {
        let why = why.map(ToString::to_string);
        if self.should_log(part, why.as_deref()) {
            let why = why.unwrap_or_default();
            tracing::warn!("failed to collect metrics from {part}: {why}");
        }
    }
}
