//! Logs a collection failure once, and again only when its cause changes.

use std::{collections::BTreeMap, fmt::Display};

use parking_lot::Mutex;

/// The last logged error of each failing part of a collector.
#[derive(Debug, Default)]
pub(crate) struct LogOnce(Mutex<BTreeMap<String, String>>);

impl LogOnce {
    /// Records the result of `part` and returns whether its error needs to be logged. `None` means
    /// success.
    pub(crate) fn should_log(&self, part: &str, error: Option<&str>) -> bool {
        let mut logged = self.0.lock();
        let Some(error) = error else {
            logged.remove(part);
            return false;
        };
        crate::partial_errors::record(format_args!("{part}: {error}"));
        let should_log = logged.get(part).is_none_or(|logged| logged != error);
        if should_log {
            logged.insert(part.to_owned(), error.to_owned());
        }
        should_log
    }

    /// Logs the error of `part` unless it is a repeat. `None` means success.
    pub(crate) fn failed(&self, part: &str, error: Option<&impl Display>) {
        let error = error.map(ToString::to_string);
        if self.should_log(part, error.as_deref()) {
            let error = error.unwrap_or_default();
            tracing::warn!("failed to collect metrics from {part}: {error}");
        }
    }
}
