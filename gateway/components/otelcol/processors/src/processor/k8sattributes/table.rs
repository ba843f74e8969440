//! Indexes pods by their association keys.

use std::{
    cell::LazyCell,
    collections::{HashMap, HashSet, VecDeque},
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use regex::Regex;
use tokio::{sync::watch, time::Instant};

use super::{
    association::PodAssociations,
    object::CachedPod,
    rules::{Attribute, ExtractionRules},
};

/// A pod and its attributes.
#[derive(Debug)]
pub(super) struct PodEntry {
    pub(super) pod: Arc<CachedPod>,
    /// Whether the pod is excluded from enrichment.
    is_excluded: bool,
    /// Computed when the pod's first telemetry arrives.
    attributes: OnceLock<Vec<Attribute>>,
}

impl PodEntry {
    /// The attributes that depend only on the pod.
    pub(super) fn attributes(&self, rules: &ExtractionRules) -> &[Attribute] {
        let make = || rules.of_pod(&self.pod).encode();
        self.attributes.get_or_init(make)
    }

    /// Returns the string value of an extracted attribute.
    pub(super) fn text(&self, rules: &ExtractionRules, name: &str) -> Option<&str> {
        let mut all = self.attributes(rules).iter();
        all.find_map(|(found, value)| value.view().as_str().filter(|_| found == name))
    }
}

/// Maps association keys to pods.
#[derive(Debug)]
pub(super) struct PodTable {
    associations: PodAssociations,
    rules: Arc<ExtractionRules>,
    /// Matches the names of excluded pods.
    excluded: Vec<Regex>,
    /// How long a deleted pod stays in the table.
    grace: Duration,
    known: RwLock<PodIndex>,
    /// Signals every change.
    changed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct PodIndex {
    pods: HashMap<Box<str>, Arc<PodEntry>>,
    /// Obsolete entries, with the time at which they became obsolete.
    leaving: VecDeque<(Instant, Box<str>, Arc<PodEntry>)>,
}

impl PodIndex {
    /// Evicts the entries that have been obsolete for longer than `grace`.
    fn forget(&mut self, grace: Duration) {
        while let Some((since, key, entry)) = self.leaving.front() {
            if since.elapsed() < grace {
                break;
            }
            // The key, such as an IP address, may belong to another pod by now.
            if self
                .pods
                .get(key)
                .is_some_and(|known| Arc::ptr_eq(known, entry))
            {
                self.pods.remove(key);
            }
            self.leaving.pop_front();
        }
    }
}

impl PodTable {
    pub(super) fn new(
        associations: PodAssociations,
        rules: Arc<ExtractionRules>,
        excluded: Vec<Regex>,
        grace: Duration,
    ) -> Self {
        Self {
            associations,
            rules,
            excluded,
            grace,
            known: RwLock::default(),
            changed: watch::Sender::default(),
        }
    }

    /// Applies the creation, update or deletion of a pod.
    pub(super) fn replace(&self, old: Option<&Arc<CachedPod>>, new: Option<&Arc<CachedPod>>) {
        let keys = new.map(|pod| self.keys(pod)).unwrap_or_default();
        let mut known = self.write();
        if let Some(old) = old {
            let before = self.keys(old).into_iter().filter(|key| !keys.contains(key));
            for key in before {
                let entry = known
                    .pods
                    .get(&key)
                    .filter(|entry| Arc::ptr_eq(&entry.pod, old));
                if let Some(entry) = entry.cloned() {
                    known.leaving.push_back((Instant::now(), key, entry));
                }
            }
        }

        if let Some(pod) = new {
            let name = &pod.object.name;
            let is_excluded = self.excluded.iter().any(|pattern| pattern.is_match(name));
            let entry = Arc::new(PodEntry {
                pod: pod.clone(),
                is_excluded: is_excluded || pod.is_ignored,
                attributes: OnceLock::new(),
            });
            for key in keys {
                // A completed pod keeps its address, which a newer pod may have reused.
                let is_older = |known: &Arc<PodEntry>| pod.started < known.pod.started;
                if !known.pods.get(&key).is_some_and(is_older) {
                    known.pods.insert(key, entry.clone());
                }
            }
        }

        known.forget(self.grace);
        drop(known);
        self.changed.send_replace(());
    }

    /// Evicts expired entries and returns the number of remaining keys.
    pub(super) fn evict_expired(&self) -> usize {
        let mut known = self.write();
        known.forget(self.grace);
        known.pods.len()
    }

    /// Looks up a pod. Returns `None` if it is unknown or excluded.
    pub(super) fn get(&self, key: &str) -> Option<Arc<PodEntry>> {
        let entry = self.read().pods.get(key).cloned()?;
        (!entry.is_excluded).then_some(entry)
    }

    /// Returns the keys that match no pod.
    pub(super) fn unknown<'k>(&self, keys: impl IntoIterator<Item = &'k str>) -> HashSet<&'k str> {
        let known = self.read();
        let unknown = keys
            .into_iter()
            .filter(|key| !known.pods.contains_key(*key));
        unknown.collect()
    }

    /// Subscribes to changes.
    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    fn keys(&self, pod: &CachedPod) -> Vec<Box<str>> {
        // Extract lazily, because few associations use extracted attributes.
        let extracted = LazyCell::new(|| self.rules.of_pod(pod));
        let attribute = |name: &str| extracted.get(name).map(str::to_owned);
        self.associations.of_pod(pod, attribute)
    }

    fn read(&self) -> RwLockReadGuard<'_, PodIndex> {
        self.known.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, PodIndex> {
        self.known.write()
    }
}
