//! Identifies the discovered targets of a `foreach` that has no `id`.
//!
//! Targets are numbered by default, and the names of stored queues and positions depend on that. If
//! the template reads logs, labels identify them, so that a log never moves to the stages of another
//! item. The targets of a `foreach` that has stored data under numbers keep those numbers.

use std::{collections::HashMap, sync::Arc};

use syntax::{Object, Value};
use xxhash_rust::xxh3::xxh3_64;

/// The name prefix of the WAL counters that hold the numbers of targets.
const NUMBER_PREFIX: &str = "foreach_target:";

/// A target with one of these labels is a container or a pod.
const CONTAINER_LABELS: [&str; 3] = [
    "__meta_docker_container_id",
    "__meta_kubernetes_pod_uid",
    "__pod_uid__",
];

/// The labels that distinguish the targets of one container or pod. Others, such as its readiness,
/// change while it runs.
const PART_LABELS: [&str; 6] = [
    "__meta_docker_network_name",
    "__meta_docker_port_private",
    "__meta_kubernetes_pod_container_name",
    "__meta_kubernetes_pod_container_port_number",
    "__path__",
    "__pod_container_name__",
];

/// How a `foreach` identifies its targets.
#[derive(Clone, Debug, Default)]
pub(in crate::graph) enum TargetIds {
    /// By their position in the collection.
    #[default]
    Numbered,
    /// By their labels. The map has the numbers that targets keep, by the hash of their identifier.
    Labelled(Arc<HashMap<u64, u64>>),
}

impl TargetIds {
    pub(super) fn labelled() -> Self {
        Self::Labelled(Arc::default())
    }

    /// The number that the target with this label-based identifier keeps.
    pub(super) fn number_of(&self, id: &str) -> Option<u64> {
        match self {
            Self::Numbered => None,
            Self::Labelled(numbers) => numbers.get(&xxh3_64(id.as_bytes())).copied(),
        }
    }

    /// Loads the numbers that the targets of a `foreach` keep, if it has saved any.
    pub(super) fn load(wal: &wal::Wal, foreach: &str) -> Option<Self> {
        let prefix = counter_prefix(foreach);
        let counters = wal.counters();
        let numbers = counters.iter().filter_map(|counter| {
            let hash = u64::from_str_radix(counter.name().strip_prefix(&prefix)?, 16).ok()?;
            Some((hash, counter.get()))
        });
        let numbers: HashMap<u64, u64> = numbers.filter(|(_, number)| *number > 0).collect();
        (!numbers.is_empty()).then(|| Self::Labelled(Arc::new(numbers)))
    }

    /// Numbers these label-based identifiers permanently, in their order.
    pub(super) fn save<'a>(
        wal: &wal::Wal,
        foreach: &str,
        ids: impl Iterator<Item = &'a str>,
    ) -> Result<Self, wal::Error> {
        let prefix = counter_prefix(foreach);
        let numbers: HashMap<u64, u64> = ids.map(|id| xxh3_64(id.as_bytes())).zip(1..).collect();
        for (hash, number) in &numbers {
            let counter = wal.open_counter(&format!("{prefix}{hash:x}"))?;
            counter.add(*number);
        }
        Ok(Self::Labelled(Arc::new(numbers)))
    }
}

fn counter_prefix(foreach: &str) -> String {
    format!("{NUMBER_PREFIX}{:x}:", xxh3_64(foreach.as_bytes()))
}

/// Whether a queue or counter belongs to a component whose ID starts with `prefix`.
pub(super) fn has_stored_data(wal: &wal::Wal, prefix: &str) -> bool {
    // The names of positions have no slashes.
    let escaped = prefix.replace('/', "|");
    let matches = |name: &str| name.contains(prefix) || name.contains(&escaped);
    wal.counters().iter().any(|counter| matches(counter.name()))
        || wal.iter_queues().any(|queue| matches(&queue.name))
}

/// The labels of an item, if it is a discovered target that lacks the field `id`.
pub(super) fn target_labels(item: &Value, id: &str) -> Option<Object> {
    let labels = matches!(item, Value::Capsule(_)).then(|| item.as_object())??;
    (id.is_empty() || labels.get(id).is_none()).then_some(labels)
}

/// For each item that is a target, the labels that identify it.
pub(super) fn identifying_labels(collection: &[Value], id: &str) -> Vec<Option<Object>> {
    let targets = collection.iter().map(|item| target_labels(item, id));
    let targets: Vec<Option<Object>> = targets.collect();
    let mut counts: HashMap<Vec<String>, usize> = HashMap::new();
    for labels in targets.iter().flatten() {
        *counts.entry(container_key(labels)).or_default() += 1;
    }

    let identify = |labels: Object| {
        let mut names = CONTAINER_LABELS.iter();
        if !names.any(|name| labels.get(name).is_some()) || counts[&container_key(&labels)] > 1 {
            return labels;
        }
        container_labels(&labels)
            .map(|(name, value)| (name.to_owned(), value.clone()))
            .collect()
    };
    let targets = targets.into_iter();
    targets.map(|labels| labels.map(identify)).collect()
}

fn container_labels(labels: &Object) -> impl Iterator<Item = (&'static str, &Value)> {
    let names = CONTAINER_LABELS.into_iter().chain(PART_LABELS);
    names.filter_map(|name| Some((name, labels.get(name)?)))
}

fn container_key(labels: &Object) -> Vec<String> {
    container_labels(labels)
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}
