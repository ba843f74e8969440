//! Finds the types of pushed Prometheus series. Remote write 1.0 sends them in requests of their own,
//! and some clients never do.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use engine::batch::Tenant;
use parking_lot::Mutex;
use protos::prometheus::{Families, Family, MetricKind, NAME, SeriesView, metadata, series};
use xxhash_rust::xxh3::xxh3_128;

use super::generation_cache::GenerationCache;

/// Longer metadata is cached without its HELP text and unit, which every resource repeats.
const TEXT_BYTES_MAX: usize = 2 << 10;

/// The latest metadata of the families that were seen recently, by tenant and a hash of the name.
#[derive(Debug, Default)]
pub(super) struct MetadataCache(Mutex<GenerationCache<(Tenant, u128), Arc<Family>>>);

impl MetadataCache {
    /// Caches the metadata of a request, and returns that of the series for which it has no type.
    pub(super) fn resolve(&self, tenant: &Tenant, request: &[u8]) -> Families {
        let mut declared = HashMap::new();
        for entry in metadata(request) {
            declared.insert(entry.family, entry.kind);
            let is_short = entry.help.len() + entry.unit.len() <= TEXT_BYTES_MAX;
            let [help, unit] =
                [entry.help, entry.unit].map(|text| if is_short { text } else { "" });
            let family = Family {
                kind: entry.kind,
                help: help.into(),
                unit: unit.into(),
            };
            let key = (tenant.clone(), xxh3_128(entry.family.as_bytes()));
            let bytes = help.len() + unit.len();
            self.0.lock().insert(key, Arc::new(family), bytes);
        }

        let mut families = Families::new();
        let mut names = HashSet::new();
        for series in series(request) {
            let name = series.labels().get(NAME);
            let is_declared = || {
                declared
                    .get(name)
                    .is_some_and(|it| *it != MetricKind::Unknown)
            };
            if names.insert(name)
                && !is_declared()
                && let Some(family) = self.find(tenant, name, series)
            {
                families.set_kind(name, family.kind);
                families.set_help(name, &family.help);
                families.set_unit(name, &family.unit);
            }
        }
        families
    }

    /// Prefers the labels `__type__` and `__unit__` to the cache, and the cache to the name.
    fn find(&self, tenant: &Tenant, name: &str, series: SeriesView<'_>) -> Option<Family> {
        let get = |name: &str| {
            let key = (tenant.clone(), xxh3_128(name.as_bytes()));
            self.0.lock().get(key)
        };
        // OpenMetrics names the family of a counter without the suffix.
        let stem = name.strip_suffix("_total");
        let cached = get(name).or_else(|| get(stem?).filter(|it| it.kind == MetricKind::Counter));
        let mut family = cached.map(Arc::unwrap_or_clone).unwrap_or_default();

        let [kind, unit] = ["__type__", "__unit__"].map(|label| series.labels().get(label));
        let mut kinds = MetricKind::ALL.into_iter();
        match kinds.find(|it| *it != MetricKind::Unknown && it.as_str() == kind) {
            Some(kind) => family.kind = kind,
            None if family.kind == MetricKind::Unknown && stem.is_some() => {
                family.kind = MetricKind::Counter;
            }
            None => {}
        }
        if (1..=TEXT_BYTES_MAX).contains(&unit.len()) {
            family.unit = unit.into();
        }

        // The other series of a classic histogram or a summary can be in other requests.
        let is_whole = match family.kind {
            MetricKind::Histogram => series.histograms().next().is_some(),
            MetricKind::GaugeHistogram | MetricKind::Summary => false,
            _ => true,
        };
        (is_whole && family != Family::default()).then_some(family)
    }
}

#[cfg(test)]
mod tests {
    use protos::prometheus::{LabelSet, Metadata, SeriesWriter};

    use super::*;

    #[test]
    fn type_comes_from_the_label_or_the_cache_or_the_name() {
        use MetricKind::{Counter, Gauge, Histogram, Summary};

        let cache = MetadataCache::default();
        let mut writer = SeriesWriter::new();
        for (family, kind) in [
            ("sent_bytes", Counter),
            ("orders", Counter),
            ("slots_total", Gauge),
            ("memory", Gauge),
            ("wait", Summary),
            ("size", Histogram),
        ] {
            let (help, unit) = ("Help.", "");
            writer.metadata(&Metadata {
                family,
                kind,
                help,
                unit,
            });
        }
        cache.resolve(&Tenant::new("a").unwrap(), &writer.take().0);

        for (tenant, name, label, expected) in [
            ("a", "sent_bytes", "", Some((Counter, "Help."))),
            ("b", "sent_bytes", "", None),
            ("a", "orders_total", "", Some((Counter, "Help."))),
            ("a", "slots_total", "", Some((Gauge, "Help."))),
            ("b", "slots_total", "unknown", Some((Counter, ""))),
            ("a", "memory_total", "", Some((Counter, ""))),
            ("a", "memory", "counter", Some((Counter, "Help."))),
            ("b", "pages_total", "gauge", Some((Gauge, ""))),
            ("a", "wait", "", None),
            ("a", "size_count", "histogram", None),
        ] {
            let mut set: LabelSet = [(NAME, name), ("__type__", label)].into_iter().collect();
            let mut labels = Vec::new();
            set.encode(&mut labels).unwrap();
            writer.sample(&labels, 1.0, 1, None);

            let families = cache.resolve(&Tenant::new(tenant).unwrap(), &writer.take().0);
            let found = families.get(name).map(|it| (it.kind, &*it.help));
            assert_eq!(found, expected, "{name} of {tenant}");
        }
    }
}
