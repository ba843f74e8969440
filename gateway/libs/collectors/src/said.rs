//! What is said in the log of parts that fail: once, and again when the reason changes.

use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::{Mutex, PoisonError},
};

/// The last reason of each part that fails.
#[derive(Debug, Default)]
pub(crate) struct Said(Mutex<BTreeMap<String, String>>);

impl Said {
    /// Whether it is still to be said why a part fails. None if it does not.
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

    /// Says why a part has no metrics; none if it has.
    pub(crate) fn failed(&self, part: &str, why: Option<&impl Display>) {
        let why = why.map(ToString::to_string);
        if self.is_news(part, why.as_deref()) {
            let why = why.unwrap_or_default();
            tracing::warn!("metrics are missing of {part}: {why}");
        }
    }
}
