//! Logs a collection failure once, and again only when its cause changes.

use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::{Mutex, PoisonError},
};

/// The last logged error of each failing part of a collector.
#[derive(Debug, Default)]
pub(crate) struct Said(Mutex<BTreeMap<String, String>>);

impl Said {
    /// Records the result of `part` and returns whether its error needs to be logged. `None` means
    /// success.
    pub(crate) fn is_news(&self, part: &str, why: Option<&str>) -> bool {
        let mut said = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(why) = why else {
            said.remove(part);
            return false;
        };
        let is_news = said.get(part).is_none_or(|said| said != why);
        if is_news {
            said.insert(part.to_owned(), why.to_owned());
        }
        is_news
    }

    /// Logs the error of `part` unless it is a repeat. `None` means success.
    pub(crate) fn failed(&self, part: &str, why: Option<&impl Display>) {
        let why = why.map(ToString::to_string);
        if self.is_news(part, why.as_deref()) {
            let why = why.unwrap_or_default();
            tracing::warn!("failed to collect metrics from {part}: {why}");
        }
    }
}
