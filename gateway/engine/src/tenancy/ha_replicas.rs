//! The series of Prometheus HA replicas, of which the backend keeps one replica per cluster.
//!
//! A cluster counts as much as its largest replica. Removing the replica label from the identity of
//! a series would not be enough, because the ring assigns the two copies to different nodes.

use std::collections::HashMap;

/// Further replicas count in full, so that inventing names does not lift a limit. This allows for
/// a pair whose pods are renamed by a few restarts.
const REPLICAS_PER_CLUSTER_MAX: usize = 8;

/// Further clusters count in full, which bounds memory.
const CLUSTERS_MAX: usize = 1000;

/// A replica shares the rate of its cluster for this long after its last sample: two scrapes at
/// the default interval.
const LIVE_SECONDS: u64 = 120;

/// The names of the labels that identify a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HaLabels {
    pub(super) cluster: String,
    pub(super) replica: String,
}

/// The hashes of the values of [`HaLabels`].
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplicaId {
    pub(super) cluster: u64,
    pub(super) replica: u64,
}

#[derive(Debug, Default)]
struct ReplicaSeries {
    /// The time of the last sample of each series.
    series: HashMap<u64, u64>,
    last_seen: u64,
}

type ClusterReplicas = HashMap<u64, ReplicaSeries>;

#[derive(Debug)]
pub(super) struct HaReplicas {
    pub(super) labels: HaLabels,
    clusters: HashMap<u64, ClusterReplicas>,
    /// The series of the largest replica of each cluster.
    pub(super) counted: u64,
    /// The series of all replicas.
    pub(super) tracked: usize,
}

impl HaReplicas {
    pub(super) fn new(labels: HaLabels) -> Self {
        Self {
            labels,
            clusters: HashMap::new(),
            counted: 0,
            tracked: 0,
        }
    }

    /// Marks a replica as live, and returns its series. Returns `None` if there are too many.
    pub(super) fn mark_live(&mut self, id: ReplicaId, now: u64) -> Option<&mut HashMap<u64, u64>> {
        if self.clusters.len() >= CLUSTERS_MAX && !self.clusters.contains_key(&id.cluster) {
            return None;
        }
        let replicas = self.clusters.entry(id.cluster).or_default();
        if replicas.len() >= REPLICAS_PER_CLUSTER_MAX && !replicas.contains_key(&id.replica) {
            return None;
        }

        let replica = replicas.entry(id.replica).or_default();
        replica.last_seen = now;
        Some(&mut replica.series)
    }

    /// Marks a replica as live, and returns the number of live replicas in its cluster.
    pub(super) fn count_live(&mut self, id: ReplicaId, now: u64) -> u64 {
        if self.mark_live(id, now).is_none() {
            return 1;
        }
        let replicas = self.clusters[&id.cluster].values();
        replicas
            .filter(|replica| replica.last_seen + LIVE_SECONDS > now)
            .count() as u64
    }

    /// Whether another replica has more series, so that a new one does not change the count.
    pub(super) fn is_trailing(&self, id: ReplicaId) -> bool {
        self.clusters.get(&id.cluster).is_some_and(|replicas| {
            replicas
                .get(&id.replica)
                .is_some_and(|replica| replica.series.len() < count_largest(replicas))
        })
    }

    /// Adds a new series. Returns false if there are too many replicas.
    pub(super) fn insert(&mut self, id: ReplicaId, hash: u64, now: u64) -> bool {
        let is_trailing = self.is_trailing(id);
        let Some(series) = self.mark_live(id, now) else {
            return false;
        };

        series.insert(hash, now);
        self.counted += u64::from(!is_trailing);
        self.tracked += 1;
        true
    }

    /// Removes the replicas and series whose last sample was before `cutoff`.
    pub(super) fn expire(&mut self, cutoff: u64) {
        self.counted = 0;
        self.tracked = 0;
        self.clusters.retain(|_, replicas| {
            replicas.retain(|_, replica| replica.last_seen >= cutoff);
            for ReplicaSeries { series, .. } in replicas.values_mut() {
                series.retain(|_, last_seen| *last_seen >= cutoff);
                series.shrink_to(2 * series.len());
                self.tracked += series.len();
            }
            self.counted += count_largest(replicas) as u64;
            !replicas.is_empty()
        });
    }
}

fn count_largest(replicas: &ClusterReplicas) -> usize {
    replicas
        .values()
        .map(|replica| replica.series.len())
        .max()
        .unwrap_or(0)
}
