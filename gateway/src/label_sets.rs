//! Remembers which label sets each component has received since the last reload, as evidence for the
//! *Why missing?* page.
//!
//! Memory and CPU time are fixed, so a busy node has only a sample. A search therefore also reserves
//! space for the label sets that match it, and raises the sampling rate for a few minutes.

mod recorder;
mod table;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use syntax::Value;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::{CancellationToken, DropGuard};

pub(crate) use self::table::SeenLabelSet;
use self::{recorder::InputRecorder, table::ComponentLabelSets};
use crate::{graph::ComponentPort, selector::DataSelector};

/// How long matching label sets are collected after a search.
const SEARCH_DURATION: Duration = Duration::from_mins(5);

/// Maximum number of searches for which label sets are collected. The oldest one gives way.
const SEARCHES_MAX: usize = 8;

/// A search for data that matches any of several selectors.
pub(crate) struct DataSearch {
    /// The query, which identifies the search.
    pub(crate) text: String,
    pub(crate) selectors: Vec<DataSelector>,
}

impl DataSearch {
    pub(crate) fn matches<'a>(&self, labels: impl Iterator<Item = (&'a str, &'a str)>) -> bool {
        let labels = Vec::from_iter(labels);
        self.selectors.iter().any(|it| it.matches(&labels))
    }
}

#[derive(Default)]
struct RecentSearches {
    /// Each with the time at which it was last made, oldest first.
    list: Mutex<Vec<(Arc<DataSearch>, Instant)>>,
    added: Notify,
}

impl RecentSearches {
    fn active(&self) -> Vec<Arc<DataSearch>> {
        let mut list = self.list.lock();
        list.retain(|(_, time)| time.elapsed() < SEARCH_DURATION);
        list.iter().map(|(search, _)| search.clone()).collect()
    }
}

/// The label sets that the components of the running configuration have received.
#[derive(Default)]
pub(crate) struct LabelSetTracker {
    recording: Mutex<GraphRecording>,
    searches: Arc<RecentSearches>,
}

/// Identifies the configuration under which label sets were seen.
#[derive(Default, PartialEq)]
pub(crate) struct ConfigVersion {
    /// The number of loads so far.
    pub(crate) generation: u64,
    /// The rules of the relabel components, which a referenced value can change without a load.
    pub(crate) rules: Vec<Value>,
}

impl ConfigVersion {
    fn covers(&self, other: &Self) -> bool {
        self.generation > other.generation || self == other
    }
}

#[derive(Default)]
struct GraphRecording {
    version: ConfigVersion,
    components: Vec<(Arc<str>, Arc<Mutex<ComponentLabelSets>>)>,
    _stop: Option<DropGuard>,
}

impl LabelSetTracker {
    /// Whether the label sets belong to this version of the configuration, or a later one.
    pub(crate) fn covers(&self, version: &ConfigVersion) -> bool {
        self.recording.lock().version.covers(version)
    }

    /// Discards the label sets of earlier versions, and records the input of these components.
    pub(crate) fn restart(&self, version: ConfigVersion, ports: &[Arc<ComponentPort>]) {
        let mut recording = self.recording.lock();
        if recording.version.covers(&version) {
            return;
        }

        let stop = CancellationToken::new();
        let mut components = Vec::new();
        for port in ports {
            let sets = Arc::new(Mutex::new(ComponentLabelSets::new(ports.len())));
            components.push((port.id().clone(), sets.clone()));
            let recorder = InputRecorder::new(port, ports.len(), sets, self.searches.clone());
            let stop = stop.clone();
            engine::task::spawn(async move {
                stop.run_until_cancelled(recorder.run()).await;
            });
        }
        *recording = GraphRecording {
            version,
            components,
            _stop: Some(stop.drop_guard()),
        };
    }

    /// Evicts old label sets, and those of searches that have ended.
    pub(crate) fn expire(&self) {
        let searches = self.searches.active();
        for (_, sets) in &self.recording.lock().components {
            sets.lock().expire(&searches);
        }
    }

    /// Collects the label sets that match a search from now on.
    pub(crate) fn watch(&self, search: Arc<DataSearch>) {
        let mut list = self.searches.list.lock();
        match list.iter().position(|(it, _)| it.text == search.text) {
            Some(position) => drop(list.remove(position)),
            None => self.searches.added.notify_waiters(),
        }
        list.push((search, Instant::now()));
        if list.len() > SEARCHES_MAX {
            list.remove(0);
        }
    }

    /// Returns the label sets by component ID.
    pub(crate) fn snapshot(&self) -> Vec<(Arc<str>, Vec<SeenLabelSet>)> {
        let recording = self.recording.lock();
        let components = recording.components.iter();
        components
            .map(|(id, sets)| (id.clone(), sets.lock().to_vec()))
            .collect()
    }
}
