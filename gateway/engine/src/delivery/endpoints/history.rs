//! Persists the endpoint list of a component, and which endpoint replaced which.
//!
//! The entries are persistent counters of the WAL, which only grow. Each change of the list is a new
//! generation.
//!
//! | name | value |
//! |---|---|
//! | `endpoint/COMPONENT/KEY` | highest for the endpoint that has the component's own name |
//! | `endpoint-list/FINGERPRINT/QUEUE` | the last generation that listed it, and its position |
//! | `endpoint-successor/HASH_OF_OLD_QUEUE/NEW_QUEUE` | the generation of the replacement |

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use xxhash_rust::xxh3::xxh3_64;

use crate::batch::{QueueKey, component_of, set_aside_from};

const DEFAULT: &str = "endpoint";
const LIST: &str = "endpoint-list";
const SUCCESSOR: &str = "endpoint-successor";

/// The low bits of a list entry, which hold the position.
const POSITION_BITS: u32 = 16;

/// An endpoint in a recorded list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RecordedEndpoint {
    /// The name of its queues.
    pub(super) name: String,
    pub(super) fingerprint: u64,
}

/// What the WAL knows about the endpoints of one component.
#[derive(Debug, Default)]
pub(super) struct EndpointHistory {
    component: Arc<str>,
    /// The names that have queues, and those that have pending data.
    pub(super) present: BTreeSet<String>,
    pub(super) pending: BTreeSet<String>,
    /// The key of the endpoint that has the component's own name, and the value of that entry.
    pub(super) default_key: Option<String>,
    default_value: u64,
    /// The latest list, if one was recorded.
    pub(super) list: Option<Vec<RecordedEndpoint>>,
    generation: u64,
    /// The last generation that listed each queue name.
    last_listed: HashMap<String, u64>,
    /// The new queue name, by the hash of the old one and the generation.
    replacements: HashMap<(u64, u64), String>,
}

impl EndpointHistory {
    pub(super) fn load(wal: &wal::Wal, component: &Arc<str>) -> Self {
        let is_ours =
            |name: &str| component_of(name) == &**component && set_aside_from(name).is_none();
        let mut history = Self {
            component: component.clone(),
            ..Self::default()
        };

        for queue in wal.queues() {
            if let Some((owner, _)) =
                QueueKey::parse(&queue.name).filter(|(owner, _)| is_ours(owner))
            {
                history.present.insert(owner.to_owned());
                history
                    .pending
                    .extend((queue.items > 0).then(|| owner.to_owned()));
            }
        }

        let default_prefix = format!("{DEFAULT}/{component}/");
        let mut listed = Vec::new();
        for counter in wal.counters() {
            let value = counter.get();
            if let Some(key) = counter.name().strip_prefix(&default_prefix)
                && value > history.default_value
            {
                history.default_key = Some(key.to_owned());
                history.default_value = value;
            }
            match parse_counter_name(counter.name()).filter(|(.., name)| is_ours(name)) {
                Some((LIST, fingerprint, name)) => {
                    let last = history.last_listed.entry(name.to_owned()).or_default();
                    *last = (*last).max(value >> POSITION_BITS);
                    let name = name.to_owned();
                    listed.push((value, RecordedEndpoint { name, fingerprint }));
                }
                Some((SUCCESSOR, old, new)) => {
                    history.replacements.insert((old, value), new.to_owned());
                }
                _ => {}
            }
        }

        if let Some(generation) = history.last_listed.values().copied().max() {
            listed.retain(|(value, _)| value >> POSITION_BITS == generation);
            listed.sort_by_key(|(value, _)| *value);
            history.list = Some(listed.into_iter().map(|(_, listed)| listed).collect());
            history.generation = generation;
        }
        history
    }

    /// Whether the previous configuration had no endpoint with this queue name.
    pub(super) fn is_new(&self, name: &str) -> bool {
        match &self.list {
            Some(list) => list.iter().all(|listed| listed.name != name),
            None => !self.present.contains(name),
        }
    }

    /// Records the current list, and the removed endpoints with the positions of their replacements.
    pub(super) fn record(
        &mut self,
        wal: &wal::Wal,
        list: Vec<RecordedEndpoint>,
        replaced: &[(String, usize)],
        default_key: Option<String>,
    ) {
        let set_counter = |name: String, value: u64| match wal.open_counter(&name) {
            Ok(counter) => counter.add(value.saturating_sub(counter.get())),
            Err(error) => {
                tracing::warn!(component = %self.component, "failed to record the endpoint list: {error}");
            }
        };

        if let Some(key) = default_key.filter(|key| Some(key) != self.default_key.as_ref()) {
            set_counter(
                format!("{DEFAULT}/{}/{key}", self.component),
                self.default_value + 1,
            );
        }

        if self.list.as_ref() == Some(&list) {
            return;
        }
        self.generation += 1;
        for (old, new) in replaced {
            let old = xxh3_64(old.as_bytes());
            let new = &list[*new].name;
            set_counter(format!("{SUCCESSOR}/{old:016x}/{new}"), self.generation);
            self.replacements
                .insert((old, self.generation), new.clone());
        }

        for (position, RecordedEndpoint { name, fingerprint }) in (0..).zip(&list) {
            let value = self.generation << POSITION_BITS | position;
            set_counter(format!("{LIST}/{fingerprint:016x}/{name}"), value);
            self.last_listed.insert(name.clone(), self.generation);
        }
        self.list = Some(list);
    }

    /// The position of the current endpoint that has replaced each removed one, directly or through
    /// a chain of replacements.
    pub(super) fn successors(&self) -> HashMap<String, usize> {
        let list = self.list.as_deref().unwrap_or_default();
        // Only the replacement at an endpoint's last removal counts, so a chain cannot loop.
        let next = |name: &&String| {
            let removed = self.last_listed.get(*name).map_or(1, |last| last + 1);
            self.replacements.get(&(xxh3_64(name.as_bytes()), removed))
        };
        let successor = |name: &String| {
            let last = std::iter::successors(next(&name), next)
                .take(self.replacements.len())
                .last()?;
            Some((
                name.clone(),
                list.iter().position(|listed| listed.name == *last)?,
            ))
        };
        let names = self.present.iter().chain(self.last_listed.keys());
        names.filter_map(successor).collect()
    }
}

/// The component whose endpoints this persistent counter describes, if it is such a counter.
pub(crate) fn endpoint_history_owner(counter: &str) -> Option<&str> {
    match counter.split_once('/')? {
        (DEFAULT, rest) => rest.rsplit_once('/').map(|(component, _)| component),
        (LIST | SUCCESSOR, _) => parse_counter_name(counter).map(|(.., queue)| component_of(queue)),
        _ => None,
    }
}

/// Splits `KIND/HEX/QUEUE`.
fn parse_counter_name(name: &str) -> Option<(&str, u64, &str)> {
    let (kind, rest) = name.split_once('/')?;
    let (number, queue) = rest.split_once('/')?;
    Some((kind, u64::from_str_radix(number, 16).ok()?, queue))
}
