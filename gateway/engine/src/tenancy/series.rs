//! The active metric series or log streams of one tenant.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use protos::StateCharge;

use super::{
    demand::DemandReport,
    ha_replicas::{HaLabels, HaReplicas, ReplicaId},
    limiter::SeriesKind,
    series_keys::HashedLabels,
    series_moves::{PeerSeries, RingChange, SeriesMoves},
    series_set::{MovedSeries, SeriesPlacement, SeriesSet},
    series_sketch::SeriesSketch,
};
use crate::batch::Tenant;

/// The number of new series from which the growing label is determined.
const SAMPLE_SERIES: u64 = 64;

/// The most label names that are compared, and the longest such name in bytes.
const SAMPLE_LABELS: usize = 64;
const LABEL_NAME_MAX: usize = 128;

/// The typical memory of a tracked series, which uses 24 to 48 bytes.
const TYPICAL_SERIES_BYTES: u64 = 32;

/// The state memory that a series is charged.
const SERIES_BYTES: usize = 48;

/// The tenants' shares of the memory for state.
pub(crate) trait StateAccounts: fmt::Debug + Send + Sync {
    /// Makes a charge count towards a tenant's share, unless it already does.
    fn attach_charge(&self, charge: &mut StateCharge, tenant: &Tenant);
}

/// The series that all tenants together track free of charge. Further series under a limit are
/// charged to their tenant's state memory, so that no limit depends on another tenant.
#[derive(Debug)]
pub(super) struct SeriesCapacity {
    max: u64,
    used: AtomicU64,
    has_warned: AtomicBool,
    pub(super) accounts: OnceLock<Box<dyn StateAccounts>>,
}

impl SeriesCapacity {
    pub(super) fn new(bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            max: bytes / TYPICAL_SERIES_BYTES,
            used: AtomicU64::new(0),
            has_warned: AtomicBool::new(false),
            accounts: OnceLock::new(),
        })
    }

    /// Series that are only counted leave half of the capacity to those that a limit depends on.
    fn acquire(&self, has_limit: bool) -> bool {
        let max = if has_limit { self.max } else { self.max / 2 };
        let fits = self.used.load(Ordering::Relaxed) < max;
        if fits {
            self.used.fetch_add(1, Ordering::Relaxed);
        } else if !has_limit && !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                series = max,
                "too many active series to track; further ones are counted only for tenants with a \
                 limit on them. Raise --memory.budget"
            );
        }
        fits
    }

    fn release(&self, series: usize) {
        self.used.fetch_sub(series as u64, Ordering::Relaxed);
    }
}

/// The decision about one series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SeriesAdmission {
    Accepted,
    OverLimit,
    /// The series is within the limit, but the tenant has no memory left to track it.
    OutOfMemory,
    /// The tenant is at its limit, and another node may be about to send the series' hash.
    Moving,
}

#[derive(Debug)]
pub(super) struct ActiveSeries {
    tenant: Tenant,
    pub(super) kind: SeriesKind,
    admitted: SeriesSet,
    /// The series over the limit that were accepted because it is only observed.
    observed: SeriesSet,
    pub(super) only_observes: bool,
    capacity: Arc<SeriesCapacity>,
    /// The series that `capacity` covers. `charge` covers the others.
    free_series: usize,
    charge: StateCharge,
    /// The series of HA replicas, which are not in `admitted`.
    pub(super) replicas: Option<Box<HaReplicas>>,
    growth: LabelGrowth,
    pub(super) limit: Option<u64>,
    /// Whether the ring assigns the series, so that no other node counts the same ones.
    pub(super) is_sharded: bool,
    pub(super) on_peers: PeerSeries,
}

impl ActiveSeries {
    pub(super) fn new(tenant: &Tenant, kind: SeriesKind, capacity: Arc<SeriesCapacity>) -> Self {
        Self {
            tenant: tenant.clone(),
            kind,
            admitted: SeriesSet::default(),
            observed: SeriesSet::default(),
            only_observes: false,
            capacity,
            free_series: 0,
            charge: StateCharge::default(),
            replicas: None,
            growth: LabelGrowth::default(),
            limit: None,
            is_sharded: false,
            on_peers: PeerSeries::default(),
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.within_limit() + self.observed.counted() as u64
    }

    /// The number of series in memory, including those that have moved to another node.
    pub(super) fn tracked(&self) -> usize {
        let in_replicas = self.replicas.as_ref().map(|replicas| replicas.tracked);
        self.admitted.tracked() + self.observed.tracked() + in_replicas.unwrap_or(0)
    }

    pub(super) fn within_limit(&self) -> u64 {
        self.admitted.counted() as u64
            + self
                .replicas
                .as_ref()
                .map_or(0, |replicas| replicas.counted)
    }

    pub(super) fn ha_labels(&self) -> Option<&HaLabels> {
        self.replicas.as_ref().map(|replicas| &replicas.labels)
    }

    /// Counting restarts if the labels change, because each series would otherwise count twice.
    pub(super) fn set_ha_labels(&mut self, labels: Option<HaLabels>) {
        if self.ha_labels() != labels.as_ref() {
            self.expire(u64::MAX);
            self.replicas = labels.map(|labels| Box::new(HaReplicas::new(labels)));
        }
    }

    /// Marks a series as active, unless it is new and does not fit.
    pub(super) fn admit(
        &mut self,
        hash: u64,
        replica: Option<ReplicaId>,
        labels: HashedLabels<'_, '_>,
        find_placement: impl Fn() -> SeriesPlacement,
        may_wait: bool,
        now: u64,
    ) -> SeriesAdmission {
        let is_in_replica = self
            .replicas
            .as_mut()
            .zip(replica)
            .is_some_and(|(replicas, id)| replicas.refresh(id, hash, &find_placement, now));
        if is_in_replica || self.admitted.refresh(hash, &find_placement, now) {
            return SeriesAdmission::Accepted;
        }

        let placement = find_placement();
        let is_copy = self
            .replicas
            .as_ref()
            .zip(replica)
            .is_some_and(|(replicas, id)| replicas.is_trailing(id));
        if let Some(limit) = self.limit.filter(|_| !is_copy) {
            let own = self.within_limit();
            let total = self.on_peers.total(own);
            if total >= limit.saturating_sub(SAMPLE_SERIES / 2).max(limit / 2) {
                self.growth.record(hash, labels);
            }
            let admission = if total < limit {
                SeriesAdmission::Accepted
            } else {
                self.on_peers
                    .admit_at_limit(own, limit, placement, may_wait)
            };
            if admission == SeriesAdmission::OverLimit
                && self.only_observes
                && !self.observed.refresh(hash, || placement, now)
                && self.reserve_memory(false)
            {
                self.observed.insert(hash, placement, now);
            }
            if admission != SeriesAdmission::Accepted {
                return admission;
            }
        }

        if self.observed.remove(hash) || self.reserve_memory(self.limit.is_some()) {
            let is_inserted = self
                .replicas
                .as_mut()
                .zip(replica)
                .is_some_and(|(replicas, id)| replicas.insert(id, hash, placement, now));
            if !is_inserted {
                self.admitted.insert(hash, placement, now);
            }
            self.on_peers.estimate = self.on_peers.estimate.saturating_add(u64::from(!is_copy));
        } else if self.limit.is_some() && !self.only_observes {
            return SeriesAdmission::OutOfMemory;
        }
        SeriesAdmission::Accepted
    }

    fn reserve_memory(&mut self, has_limit: bool) -> bool {
        if self.capacity.acquire(has_limit) {
            self.free_series += 1;
            return true;
        }
        if !has_limit {
            return false;
        }

        if let Some(accounts) = self.capacity.accounts.get() {
            accounts.attach_charge(&mut self.charge, &self.tenant);
        }
        self.charge.grow(SERIES_BYTES)
    }

    /// The key of the count in the nodes' reports, if the limit covers the cluster.
    pub(super) fn report_key(&self) -> Option<u64> {
        let name = match self.kind {
            SeriesKind::Series => "series",
            SeriesKind::Streams => "streams",
        };
        self.is_sharded
            .then(|| DemandReport::key(&self.tenant, name))
    }

    /// Makes the limit cover the cluster.
    pub(super) fn mark_sharded(&mut self, moves: &SeriesMoves, now: u64) {
        self.is_sharded = true;
        self.on_peers = PeerSeries::default();
        self.count_peers(moves, now);
    }

    /// Updates the count of the series on other nodes.
    pub(super) fn count_peers(&mut self, moves: &SeriesMoves, now: u64) {
        if let Some(limit) = self.limit {
            let (key, own) = (self.report_key(), self.within_limit());
            self.on_peers.update(moves, key, limit, own, now);
        }
    }

    /// The series within the limit, by HA replica.
    pub(super) fn sets(&self) -> impl Iterator<Item = (Option<ReplicaId>, &SeriesSet)> {
        let replicas = self.replicas.iter().flat_map(|replicas| replicas.sets());
        let replicas = replicas.map(|(id, series)| (Some(id), series));
        replicas.chain([(None, &self.admitted)])
    }

    /// All series in memory. Those that have moved are still active, on another node.
    pub(super) fn to_sketch(&self) -> SeriesSketch {
        let mut sketch = SeriesSketch::default();
        for set in self.sets().map(|(_, set)| set).chain([&self.observed]) {
            set.iter().for_each(|series| sketch.insert(series.hash));
        }
        sketch
    }

    /// Adds series that another node has admitted.
    pub(super) fn import(
        &mut self,
        replica: Option<ReplicaId>,
        imported: impl Iterator<Item = MovedSeries>,
    ) {
        for series in imported {
            let has_key = series.placement() != SeriesPlacement::UnknownKey;
            self.on_peers.has_keyless |= !has_key;
            // Every member gets a copy of a series without a key, so the tenant is not charged.
            if self.set_of(replica, series).contains(series.hash)
                || self.observed.remove(series.hash)
                || self.reserve_memory(has_key)
            {
                self.set_of(replica, series).import(series);
            } else {
                self.on_peers.is_incomplete = true;
            }
        }
        if let Some(replicas) = &mut self.replicas {
            replicas.recount();
        }
    }

    fn set_of(&mut self, replica: Option<ReplicaId>, series: MovedSeries) -> &mut SeriesSet {
        let replica = self.replicas.as_mut().zip(replica);
        replica
            .and_then(|(replicas, id)| replicas.mark_live(id, series.last_seen))
            .unwrap_or(&mut self.admitted)
    }

    /// See [`SeriesSet::reassign`].
    pub(super) fn reassign(&mut self, change: &RingChange) {
        self.admitted.reassign(change);
        self.observed.reassign(change);
        if let Some(replicas) = &mut self.replicas {
            replicas.reassign(change);
        }
        let has_keyless = self.sets().any(|(_, series)| series.has_keyless());
        self.on_peers.has_keyless = has_keyless;
    }

    /// Removes the series whose last item was before `cutoff`.
    pub(super) fn expire(&mut self, cutoff: u64) {
        let before = self.within_limit();
        self.admitted.expire(cutoff);
        self.observed.expire(cutoff);
        if let Some(replicas) = &mut self.replicas {
            replicas.expire(cutoff);
        }

        let expired = before.saturating_sub(self.within_limit());
        self.on_peers.estimate = self.on_peers.estimate.saturating_sub(expired);

        let tracked = self.tracked();
        self.capacity
            .release(self.free_series.saturating_sub(tracked));
        self.free_series = self.free_series.min(tracked);
        self.charge.set((tracked - self.free_series) * SERIES_BYTES);

        if self.within_limit() == 0 {
            self.growth = LabelGrowth::default();
        }
    }

    /// The label with the most distinct values among the newest series, once the limit is near.
    pub(super) fn growing_label(&self) -> Option<&str> {
        self.growth.leader.as_deref().or(self.growth.most_varied())
    }
}

impl Drop for ActiveSeries {
    fn drop(&mut self) {
        self.capacity.release(self.free_series);
    }
}

/// Counts the distinct values of each label in a sample of new series.
#[derive(Debug, Default)]
struct LabelGrowth {
    series: HashSet<u64>,
    values: BTreeMap<String, HashSet<u64>>,
    /// The result of the last complete sample.
    leader: Option<String>,
}

impl LabelGrowth {
    fn record(&mut self, hash: u64, labels: HashedLabels<'_, '_>) {
        if !self.series.insert(hash) {
            return;
        }
        for (name, value) in labels.take(SAMPLE_LABELS) {
            if let Some(values) = self.values.get_mut(name) {
                values.insert(value);
            } else if self.values.len() < SAMPLE_LABELS && name.len() <= LABEL_NAME_MAX {
                self.values.insert(name.to_owned(), HashSet::from([value]));
            }
        }
        if self.series.len() as u64 >= SAMPLE_SERIES {
            *self = Self {
                leader: self.most_varied().map(str::to_owned),
                ..Self::default()
            };
        }
    }

    fn most_varied(&self) -> Option<&str> {
        // Every histogram has many values of `le`, whichever label multiplies it.
        let candidates = self.values.iter().filter(|(name, _)| *name != "le");
        let (name, values) = candidates.max_by_key(|(_, values)| values.len())?;
        (values.len() > 1).then_some(name.as_str())
    }
}
