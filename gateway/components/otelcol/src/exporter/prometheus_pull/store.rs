//! The latest data point of each series.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use engine::batch::{MemoryBudget, MemoryReservation};
use protos::{DataPoint, MetricKind, add_delta};
use tokio::time::Instant;

use super::translate::{SeriesUpdate, TranslatedRequest, TranslationSettings};

/// The data point flag that marks a series as stale.
pub(super) const NO_RECORDED_VALUE: u32 = 1;

/// The approximate size of a series' map entry, allocation headers and entry in a snapshot.
const SERIES_OVERHEAD: usize = 224;

/// The approximate size of a family's map entry and first tree node.
const FAMILY_OVERHEAD: usize = 1024;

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

    /// Returns the state after `next`, or `None` if `next` is superseded or was already applied.
    fn followed_by(&self, mut next: Self, is_delta: bool) -> Result<Option<Self>, DropReason> {
        let last = self.view().time_unix_nano();
        let (start, time) = (
            next.view().start_time_unix_nano(),
            next.view().time_unix_nano(),
        );
        if !is_delta {
            return Ok((time >= last).then_some(next));
        }
        if time == last && start != last {
            return Ok(None);
        }
        if time < last || (start < last && next.kind != MetricKind::Sum) {
            return Err("out_of_order");
        }
        if start == last
            && let Some(total) = add_delta(self.view(), next.view())
        {
            next.encoded = total.into();
        }
        Ok(Some(next))
    }
}

/// A family and its series at one time.
pub(super) type FamilySnapshot = (Arc<FamilyInfo>, Vec<SeriesPoint>);

#[derive(Debug)]
struct StoredFamily {
    /// The first metadata received, which stays until the family expires.
    info: Arc<FamilyInfo>,
    /// Each series with the time of its last update.
    series: BTreeMap<Arc<[u8]>, (SeriesPoint, Instant)>,
}

/// All series of an exporter.
#[derive(Debug, Default)]
pub(super) struct SeriesStore {
    families: BTreeMap<String, StoredFamily>,
    reservation: Option<MemoryReservation>,
    settings: Option<TranslationSettings>,
}

impl SeriesStore {
    /// Discards the series if they were named with other settings, so that a reload does not expose
    /// each of them twice.
    pub(super) fn use_settings(&mut self, settings: &TranslationSettings) {
        if self.settings.as_ref() != Some(settings) {
            *self = Self {
                settings: Some(settings.clone()),
                ..Self::default()
            };
        }
    }

    /// Applies a request within `limit` bytes, and returns all of its dropped points.
    pub(super) fn apply(
        &mut self,
        request: TranslatedRequest,
        memory: &MemoryBudget,
        limit: u64,
    ) -> DropCounts {
        let TranslatedRequest {
            updates,
            targets,
            mut dropped,
            reservation,
        } = request;
        drop(reservation);
        for update in updates {
            if let Err(reason) = self.update(update, memory, limit) {
                *dropped.entry(reason).or_default() += 1;
            }
        }
        for update in targets {
            if let Err(reason) = self.update(update, memory, limit) {
                tracing::debug!(reason, "failed to expose target_info");
            }
        }
        dropped
    }

    fn update(
        &mut self,
        update: SeriesUpdate,
        memory: &MemoryBudget,
        limit: u64,
    ) -> Result<(), DropReason> {
        let SeriesUpdate {
            family: info,
            key,
            mut point,
            is_delta,
        } = update;
        let reservation = self
            .reservation
            .get_or_insert_with(|| memory.empty_reservation(None));
        if point.view().flags() & NO_RECORDED_VALUE != 0 {
            let family = self.families.get_mut(&info.name);
            if let Some((old, _)) = family.and_then(|family| family.series.remove(&key)) {
                reservation.shrink_to(reservation.bytes() - old.size());
            }
            return Ok(());
        }
        let mut size = reservation.bytes();
        let mut is_new = true;
        match self.families.get(&info.name) {
            None => size += info.size(),
            Some(family) if family.info.kind != info.kind => return Err("type_conflict"),
            Some(family) => {
                if let Some((old, _)) = family.series.get(&key) {
                    let Some(next) = old.followed_by(point, is_delta)? else {
                        return Ok(());
                    };
                    (point, is_new) = (next, false);
                    size -= old.size();
                    if point.labels == old.labels {
                        // The map's key shares this allocation.
                        point.labels = old.labels.clone();
                    }
                }
            }
        }
        size += point.size();
        // Existing series get some headroom, because their size varies with exemplars and buckets.
        let limit = if is_new { limit - limit / 8 } else { limit };
        let growth = size.saturating_sub(reservation.bytes());
        if growth > 0 && (size > limit || reservation.grow(growth).is_err()) {
            return Err("too_many_series");
        }
        reservation.shrink_to(size);
        let family = self.families.entry(info.name.clone());
        let family = family.or_insert_with(|| StoredFamily {
            info,
            series: BTreeMap::new(),
        });
        family.series.insert(key, (point, Instant::now()));
        Ok(())
    }

    /// Removes the series that were not updated within `expiration`.
    pub(super) fn expire(&mut self, expiration: Duration) {
        let (now, mut size) = (Instant::now(), 0);
        self.families.retain(|_, family| {
            family
                .series
                .retain(|_, (_, updated)| now - *updated <= expiration);
            !family.series.is_empty()
        });
        for family in self.families.values() {
            size += family.info.size()
                + family
                    .series
                    .values()
                    .map(|(point, _)| point.size())
                    .sum::<u64>();
        }
        if let Some(reservation) = &mut self.reservation {
            reservation.shrink_to(size);
        }
    }

    /// Returns all series, so that a scrape can encode them without blocking updates.
    pub(super) fn snapshot(&self) -> Vec<FamilySnapshot> {
        let copy = |family: &StoredFamily| {
            let series = family.series.values().map(|(point, _)| point.clone());
            (family.info.clone(), series.collect())
        };
        self.families.values().map(copy).collect()
    }
}
