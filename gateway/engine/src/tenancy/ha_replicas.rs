//! The series of Prometheus HA replicas, of which the backend keeps one replica per cluster.
//!
//! A cluster counts as much as its largest replica. Removing the replica label from the identity of
//! a series would not be enough, because the ring assigns the two copies to different nodes.

use std::collections::HashMap;

use super::{
    series_moves::RingChange,
    series_set::{SeriesPlacement, SeriesSet},
};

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
    series: SeriesSet,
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
    pub(super) fn mark_live(&mut self, id: ReplicaId, now: u64) -> Option<&mut SeriesSet> {
        if self.clusters.len() >= CLUSTERS_MAX && !self.clusters.contains_key(&id.cluster) {
            return None;
        }
        let replicas = self.clusters.entry(id.cluster).or_default();
        if replicas.len() >= REPLICAS_PER_CLUSTER_MAX && !replicas.contains_key(&id.replica) {
            return None;
        }

        let replica = replicas.entry(id.replica).or_default();
        replica.last_seen = replica.last_seen.max(now);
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
                .is_some_and(|replica| replica.series.counted() < count_largest(replicas))
        })
    }

    /// Marks a replica as live, and records a sample of a series. Returns false if that is unknown.
    pub(super) fn refresh(
        &mut self,
        id: ReplicaId,
        hash: u64,
        find_placement: impl Fn() -> SeriesPlacement,
        now: u64,
    ) -> bool {
        let Some(series) = self.mark_live(id, now) else {
            return false;
        };
        let before = series.counted();
        let is_known = series.refresh(hash, find_placement, now);
        let after = series.counted();
        if after > before {
            let replicas = self.clusters[&id.cluster].iter();
            let mut others = replicas.filter(|(replica, _)| **replica != id.replica);
            self.counted += u64::from(others.all(|(_, other)| other.series.counted() < after));
        }
        is_known
    }

    /// Adds a new series. Returns false if there are too many replicas.
    pub(super) fn insert(
        &mut self,
        id: ReplicaId,
        hash: u64,
        placement: SeriesPlacement,
        now: u64,
    ) -> bool {
        let is_trailing = self.is_trailing(id);
        let Some(series) = self.mark_live(id, now) else {
            return false;
        };

        series.insert(hash, placement, now);
        self.counted += u64::from(!is_trailing);
        self.tracked += 1;
        true
    }

    /// The series of each replica.
    pub(super) fn sets(&self) -> impl Iterator<Item = (ReplicaId, &SeriesSet)> {
        self.clusters.iter().flat_map(|(&cluster, replicas)| {
            let replicas = replicas.iter();
            replicas.map(move |(&replica, it)| (ReplicaId { cluster, replica }, &it.series))
        })
    }

    /// See [`SeriesSet::reassign`].
    pub(super) fn reassign(&mut self, change: &RingChange) {
        for replica in self.clusters.values_mut().flat_map(HashMap::values_mut) {
            replica.series.reassign(change);
        }
        self.recount();
    }

    /// Removes the replicas and series whose last sample was before `cutoff`.
    pub(super) fn expire(&mut self, cutoff: u64) {
        self.clusters.retain(|_, replicas| {
            replicas.retain(|_, replica| replica.last_seen >= cutoff);
            for ReplicaSeries { series, .. } in replicas.values_mut() {
                series.expire(cutoff);
            }
            !replicas.is_empty()
        });
        self.recount();
    }

    pub(super) fn recount(&mut self) {
        self.tracked = self.sets().map(|(_, series)| series.tracked()).sum();
        self.counted = self.clusters.values().map(count_largest).sum::<usize>() as u64;
    }
}

fn count_largest(replicas: &ClusterReplicas) -> usize {
    replicas
        .values()
        .map(|replica| replica.series.counted())
        .max()
        .unwrap_or(0)
}
