//! Tracks the metric metadata (type, HELP and unit) that a target exposes.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use protos::prometheus::{
    Families, LabelSet, Metadata, MetricKind, SeriesWriter,
    exposition::{Entry, Text},
};
use xxhash_rust::xxh64::xxh64;

/// Deduplicates metadata across targets, because replicas of a service expose the same.
#[derive(Debug, Default)]
pub(super) struct MetadataInterner(Mutex<HashMap<u64, Weak<Families>>>);

impl MetadataInterner {
    /// Returns a shared instance equal to `families`.
    fn intern(&self, families: &Arc<Families>) -> Arc<Families> {
        let hashes = families
            .iter()
            .map(|(name, family)| xxh64(family.help.as_bytes(), xxh64(name.as_bytes(), 0)));
        let hash = hashes.fold(0, u64::wrapping_add);
        let mut held = self.0.lock();
        let same = held.get(&hash).and_then(Weak::upgrade);
        same.filter(|same| same == families).unwrap_or_else(|| {
            if held.len() == held.capacity() {
                held.retain(|_, families| families.strong_count() > 0);
                // Reserve headroom to amortize the cleanup.
                let live = held.len();
                held.reserve(live);
            }
            held.insert(hash, Arc::downgrade(families));
            families.clone()
        })
    }
}

/// The metric metadata of one target.
#[derive(Debug, Default)]
pub(super) struct TargetMetadata {
    all: Arc<Families>,
    /// The metric family that is currently being parsed.
    name: String,
    kind: MetricKind,
    unit: String,
}

impl TargetMetadata {
    /// The memory of all metadata, which is also an upper bound on its encoded size.
    pub(super) fn memory_size(&self) -> usize {
        self.all.memory_size()
    }

    /// Interns and returns all metadata.
    pub(super) fn share(&mut self, interner: &MetadataInterner) -> Arc<Families> {
        self.all = interner.intern(&self.all);
        self.all.clone()
    }

    /// Type of the current family.
    pub(super) fn kind(&self) -> MetricKind {
        self.kind
    }

    /// Name of the current family.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Prepares for a new scrape.
    pub(super) fn rewind(&mut self) {
        self.name.clear();
        self.unit.clear();
        self.kind = MetricKind::Unknown;
    }

    /// Records a metadata entry. Returns whether the metadata changed.
    pub(super) fn add_entry(&mut self, entry: &Entry<'_>) -> bool {
        match entry {
            Entry::Kind { family, kind } => {
                self.switch_family(*family);
                self.kind = *kind;
                let known = self.all.get(&self.name);
                known.is_none_or(|known| known.kind != *kind)
                    && Arc::make_mut(&mut self.all).set_kind(&self.name, *kind)
            }
            Entry::Help { family, help } => {
                self.switch_family(*family);
                let help = help.plain();
                let known = self.all.get(&self.name);
                known.is_none_or(|known| *known.help != *help)
                    && Arc::make_mut(&mut self.all).set_help(&self.name, &help)
            }
            Entry::Unit { family, unit } => {
                self.switch_family(*family);
                self.unit.clear();
                self.unit.push_str(&unit.plain());
                let known = self.all.get(&self.name);
                known.is_none_or(|known| *known.unit != *self.unit)
                    && Arc::make_mut(&mut self.all).set_unit(&self.name, &self.unit)
            }
            Entry::Sample(_) | Entry::Histogram(_) => false,
        }
    }

    /// Makes `family` the current family.
    fn switch_family(&mut self, family: Text<'_>) {
        let family = family.plain();
        if *self.name != *family {
            self.name.clear();
            self.name.push_str(&family);
            self.unit.clear();
            self.kind = MetricKind::Unknown;
        }
    }

    /// Sets the type and unit labels, overwriting those of the series.
    pub(super) fn label(&self, set: &mut LabelSet) {
        if self.kind != MetricKind::Unknown {
            set.set("__type__", self.kind.as_str());
        }
        if !self.unit.is_empty() {
            set.set("__unit__", &self.unit);
        }
    }

    /// Writes the metadata of all families.
    pub(super) fn write(&self, writer: &mut SeriesWriter) {
        for (name, family) in self.all.iter() {
            writer.metadata(&Metadata {
                family: name,
                kind: family.kind,
                help: &family.help,
                unit: &family.unit,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metadata_with(name: &str, kind: MetricKind) -> TargetMetadata {
        let mut known = TargetMetadata::default();
        Arc::make_mut(&mut known.all).set_kind(name, kind);
        known
    }

    #[test]
    fn equal_metadata_is_shared_until_it_changes() {
        let interner = MetadataInterner::default();
        let mut targets = [MetricKind::Counter, MetricKind::Counter, MetricKind::Gauge]
            .map(|kind| metadata_with("a", kind));
        let [one, same, other] = targets.each_mut().map(|known| known.share(&interner));
        assert!(Arc::ptr_eq(&one, &same));
        assert_eq!(other.get("a").unwrap().kind, MetricKind::Gauge);
        Arc::make_mut(&mut targets[0].all).set_unit("a", "bytes");
        assert_eq!(&*targets[1].all.get("a").unwrap().unit, "");
    }

    #[test]
    fn unused_metadata_is_evicted() {
        let interner = MetadataInterner::default();
        for number in 0..1000 {
            metadata_with(&format!("a{number}"), MetricKind::Gauge).share(&interner);
        }
        assert!(interner.0.lock().len() < 10);
    }
}
