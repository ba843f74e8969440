//! The latest data point of each series.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use engine::{batch::Tenant, graph::ComponentContext};
use protos::{DataPoint, MetricKind, StateCharge, add_delta, follows_clock_error};
use support::clock;
use tokio::time::Instant;

use super::translate::{SeriesUpdate, TranslatedRequest, TranslationSettings};

/// The data point flag that marks a series as stale.
pub(super) const NO_RECORDED_VALUE: u32 = 1;

/// The approximate size of a series' map entry, allocation headers and entry in a snapshot.
const SERIES_OVERHEAD: usize = 304;

/// How many deltas of a series are remembered, to recognise retries.
const RECENT_DELTAS: usize = 4;

/// The field number of `time_unix_nano` in all data points.
const TIME_FIELD: u32 = 3;

/// The approximate size of a family's map entry and first tree node.
const FAMILY_OVERHEAD: usize = 1024;

/// One eviction frees at most this fraction (1/n) of the largest tenant's series.
const EVICTION_DIVISOR: u64 = 16;

/// The `reason` label of dropped data points.
pub(super) type DropReason = &'static str;
pub(super) type DropCounts = BTreeMap<DropReason, u64>;

/// A metric type, numbered as in the protobuf exposition format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FamilyType {
    Counter = 0,
    Gauge = 1,
    Summary = 2,
    Untyped = 3,
    Histogram = 4,
}

/// The metadata of a metric family.
#[derive(Debug)]
pub(super) struct FamilyInfo {
    pub(super) name: String,
    pub(super) help: String,
    pub(super) kind: FamilyType,
}

impl FamilyInfo {
    fn size(&self) -> u64 {
        (FAMILY_OVERHEAD + 2 * self.name.len() + self.help.len()) as u64
    }
}

/// A series with one data point. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct SeriesPoint {
    /// An encoded `client::Metric` that has only labels.
    pub(super) labels: Arc<[u8]>,
    pub(super) kind: MetricKind,
    /// The OTLP data point without its attributes.
    pub(super) encoded: Arc<[u8]>,
}

impl SeriesPoint {
    pub(super) fn size(&self) -> u64 {
        (SERIES_OVERHEAD + self.labels.len() + self.encoded.len()) as u64
    }

    pub(super) fn view(&self) -> DataPoint<'_> {
        DataPoint::new(self.kind, &self.encoded)
    }

    /// Returns the total after `delta`. It restarts if the buckets have changed.
    fn plus(&self, mut delta: Self) -> Result<Self, DropReason> {
        let last = self.view().time_unix_nano();
        let is_late = delta.view().time_unix_nano() < last;
        match add_delta(self.view(), delta.view()) {
            // Prometheus rejects a timestamp that decreases.
            Some(total) if is_late => {
                let total = DataPoint::new(delta.kind, &total);
                let fields = total.fields().filter(|field| field.number != TIME_FIELD);
                let mut encoded: Vec<u8> = fields.flat_map(|field| field.raw).copied().collect();
                protos::write::fixed64(&mut encoded, TIME_FIELD, last);
                delta.encoded = encoded.into();
            }
            Some(total) => delta.encoded = total.into(),
            None if is_late => return Err("out_of_order"),
            None => {}
        }
        Ok(delta)
    }
}

#[derive(Debug)]
struct StoredSeries {
    point: SeriesPoint,
    tenant: Tenant,
    updated: Instant,
    /// The hashes of the latest deltas, newest first.
    deltas: [u64; RECENT_DELTAS],
}

impl StoredSeries {
    /// Returns the state after `next`, or `None` if `next` is superseded or was already applied.
    fn followed_by(
        &self,
        next: SeriesPoint,
        delta: Option<u64>,
    ) -> Result<Option<SeriesPoint>, DropReason> {
        let time = next.view().time_unix_nano();
        // Counts of events with the same timestamp are equal without being retries.
        let is_interval = next.view().start_time_unix_nano() != time;
        match delta {
            None => {
                let previous = self.point.view().time_unix_nano();
                let is_newer =
                    time >= previous || follows_clock_error(previous, time, clock::nanoseconds());
                Ok(is_newer.then_some(next))
            }
            Some(hash) if is_interval && self.deltas.contains(&hash) => Ok(None),
            Some(_) => self.point.plus(next).map(Some),
        }
    }
}

/// A family and its series at one time.
pub(super) type FamilySnapshot = (Arc<FamilyInfo>, Vec<SeriesPoint>);

#[derive(Debug)]
struct StoredFamily {
    /// The first metadata received, which stays until the family expires.
    info: Arc<FamilyInfo>,
    series: BTreeMap<Arc<[u8]>, StoredSeries>,
}

/// All series of an exporter.
#[derive(Debug, Default)]
pub(super) struct SeriesStore {
    families: BTreeMap<String, StoredFamily>,
    /// The size of each tenant's series.
    tenant_bytes: HashMap<Tenant, u64>,
    /// The size of all series and families.
    bytes: u64,
    charge: StateCharge,
    settings: Option<TranslationSettings>,
}

impl SeriesStore {
    /// Discards the series if they were named with other settings, so that a reload does not expose
    /// each of them twice.
    pub(super) fn use_settings(&mut self, settings: &TranslationSettings, ctx: &ComponentContext) {
        if self.settings.as_ref() != Some(settings) {
            *self = Self {
                settings: Some(settings.clone()),
                charge: ctx.services().state_budget().exact_charge(ctx.id()),
                ..Self::default()
            };
        }
    }

    /// Applies a request within `limit` bytes, and returns all of its dropped points.
    pub(super) fn apply(&mut self, request: TranslatedRequest, limit: u64) -> DropCounts {
        let TranslatedRequest {
            tenant,
            updates,
            targets,
            mut dropped,
            reservation,
        } = request;
        drop(reservation);
        let mut may_evict = true;
        for update in updates {
            may_evict = may_evict && self.make_room(&update, &tenant, limit);
            if let Err(reason) = self.update(update, &tenant, limit) {
                *dropped.entry(reason).or_default() += 1;
            }
        }
        for update in targets {
            may_evict = may_evict && self.make_room(&update, &tenant, limit);
            if let Err(reason) = self.update(update, &tenant, limit) {
                tracing::debug!(reason, "failed to expose target_info");
            }
        }
        dropped
    }

    /// Evicts series of much larger tenants until a new series fits. Returns false if it does not.
    fn make_room(&mut self, update: &SeriesUpdate, tenant: &Tenant, limit: u64) -> bool {
        let needed = update.family.size() + update.point.size();
        while self.bytes + needed > limit_for_new_series(limit) {
            let family = self.families.get(&update.family.name);
            let is_new = family.is_none_or(|family| {
                family.info.kind == update.family.kind && !family.series.contains_key(&update.key)
            });
            if !is_new || update.point.view().flags() & NO_RECORDED_VALUE != 0 {
                break;
            }

            let own_bytes = self.tenant_bytes.get(tenant).unwrap_or(&0) + update.point.size();
            let largest = self.tenant_bytes.iter().max_by_key(|(_, bytes)| **bytes);
            let Some((largest, bytes)) = largest.filter(|(_, bytes)| **bytes > 2 * own_bytes)
            else {
                return false;
            };

            let largest = largest.clone();
            let mut excess = bytes.div_ceil(EVICTION_DIVISOR);
            self.retain_series(|series| {
                let is_evicted = excess > 0 && series.tenant == largest;
                if is_evicted {
                    excess = excess.saturating_sub(series.point.size());
                }
                !is_evicted
            });
        }
        true
    }

    fn update(
        &mut self,
        update: SeriesUpdate,
        tenant: &Tenant,
        limit: u64,
    ) -> Result<(), DropReason> {
        let SeriesUpdate {
            family: info,
            key,
            mut point,
            delta,
        } = update;

        let stored = self.families.get(&info.name);
        let old = stored.and_then(|family| family.series.get(&key));
        if old.is_some_and(|old| old.tenant != *tenant) {
            return Err("tenant_conflict");
        }

        if point.view().flags() & NO_RECORDED_VALUE != 0 {
            let family = self.families.get_mut(&info.name);
            if let Some(old) = family.and_then(|family| family.series.remove(&key)) {
                self.bytes -= old.point.size();
                *self.tenant_bytes.entry(old.tenant).or_default() -= old.point.size();
            }
            return Ok(());
        }

        let mut size = self.bytes;
        match stored {
            None => size += info.size(),
            Some(family) if family.info.kind != info.kind => return Err("type_conflict"),
            Some(_) => {}
        }

        let is_new = old.is_none();
        let mut deltas = [delta.unwrap_or_default(); RECENT_DELTAS];
        if let Some(old) = old {
            let Some(next) = old.followed_by(point, delta)? else {
                return Ok(());
            };
            point = next;
            deltas[1..].copy_from_slice(&old.deltas[..RECENT_DELTAS - 1]);
            size -= old.point.size();
            if point.labels == old.point.labels {
                // The map's key shares this allocation.
                point.labels = old.point.labels.clone();
            }
        }
        size += point.size();

        let limit = if is_new {
            limit_for_new_series(limit)
        } else {
            limit
        };
        if size > self.bytes && (size > limit || !self.charge.resize(size as usize)) {
            return Err("too_many_series");
        }
        self.bytes = size;
        let tenant_bytes = self.tenant_bytes.entry(tenant.clone()).or_default();
        *tenant_bytes = *tenant_bytes + point.size() - old.map_or(0, |old| old.point.size());

        let family = self.families.entry(info.name.clone());
        let family = family.or_insert_with(|| StoredFamily {
            info,
            series: BTreeMap::new(),
        });
        let series = StoredSeries {
            point,
            tenant: tenant.clone(),
            updated: Instant::now(),
            deltas,
        };
        family.series.insert(key, series);
        Ok(())
    }

    /// Removes the series that were not updated within `expiration`.
    pub(super) fn expire(&mut self, expiration: Duration) {
        let now = Instant::now();
        self.retain_series(|series| now - series.updated <= expiration);
    }

    fn retain_series(&mut self, mut keep: impl FnMut(&StoredSeries) -> bool) {
        self.families.retain(|_, family| {
            for (_, removed) in family.series.extract_if(.., |_, series| !keep(series)) {
                *self.tenant_bytes.entry(removed.tenant).or_default() -= removed.point.size();
            }
            !family.series.is_empty()
        });
        self.tenant_bytes.retain(|_, bytes| *bytes > 0);

        let family_sizes = self.families.values().map(|family| family.info.size());
        self.bytes = family_sizes
            .chain(self.tenant_bytes.values().copied())
            .sum();
        self.charge.set(self.bytes as usize);
    }

    /// Returns all series, so that a scrape can encode them without blocking updates.
    pub(super) fn snapshot(&self) -> Vec<FamilySnapshot> {
        let copy = |family: &StoredFamily| {
            let series = family.series.values().map(|series| series.point.clone());
            (family.info.clone(), series.collect())
        };
        self.families.values().map(copy).collect()
    }
}

/// Existing series get some headroom, because their size varies with exemplars and buckets.
fn limit_for_new_series(limit: u64) -> u64 {
    limit - limit / 8
}
