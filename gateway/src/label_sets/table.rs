//! The label sets of one component, within a fixed amount of memory.

use std::{collections::HashMap, sync::Arc, time::Duration};

use protos::prometheus::{SeriesView, is_stale};
use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::DataSearch;
use crate::{
    batch::{Batch, Payload, Signal, Tenant},
    batch_items::{BatchItem, ItemDepth, visit_items},
};

/// The memory for the samples of all components.
const SAMPLE_BYTES: usize = 2 << 20;

/// The memory for the matches of one search in all components, and its minimum per component.
const SEARCH_BYTES: usize = 512 << 10;
const SEARCH_BYTES_MIN: usize = 8 << 10;

/// How long a label set is kept after it was last seen.
const RETENTION: Duration = Duration::from_hours(1);

/// A label set that a component has received.
#[derive(Clone, Debug)]
pub(crate) struct SeenLabelSet {
    pub(crate) tenant: Tenant,
    pub(crate) signal: Signal,
    /// The labels, encoded like those of a series.
    pub(crate) labels: Arc<[u8]>,
    pub(crate) is_native_histogram: bool,
    pub(crate) last_seen: Instant,
}

fn entry_bytes(labels: &[u8]) -> usize {
    // The map has spare capacity.
    2 * size_of::<SeenLabelSet>() + labels.len()
}

#[derive(Default)]
struct LabelSetTable {
    by_hash: HashMap<u64, SeenLabelSet>,
    bytes: usize,
}

impl LabelSetTable {
    /// Adds or refreshes the labels of an item. Returns false if there is no space for them.
    fn insert(&mut self, batch: &Batch, item: &BatchItem<'_>, now: Instant, limit: usize) -> bool {
        let (tenant, labels) = (&batch.context.tenant, item.labels.encoded());
        let seed = xxh3_64(tenant.as_str().as_bytes()) ^ batch.signal() as u64;
        let hash = xxh3_64_with_seed(labels, seed);
        if let Some(known) = self.by_hash.get_mut(&hash) {
            known.last_seen = now;
            return true;
        }
        if self.bytes + entry_bytes(labels) > limit {
            return false;
        }

        self.bytes += entry_bytes(labels);
        let set = SeenLabelSet {
            tenant: tenant.clone(),
            signal: batch.signal(),
            labels: labels.into(),
            is_native_histogram: item
                .series
                .is_some_and(|it| it.histograms().next().is_some()),
            last_seen: now,
        };
        self.by_hash.insert(hash, set);
        true
    }

    fn expire(&mut self) {
        let now = Instant::now();
        self.by_hash
            .retain(|_, set| now - set.last_seen < RETENTION);
        self.bytes = self
            .by_hash
            .values()
            .map(|it| entry_bytes(&it.labels))
            .sum();
    }
}

pub(super) struct ComponentLabelSets {
    /// The number of components that share the memory.
    component_count: usize,
    sample: LabelSetTable,
    /// The matches that are not in the sample, by the text of their search.
    by_search: HashMap<String, LabelSetTable>,
}

impl ComponentLabelSets {
    pub(super) fn new(component_count: usize) -> Self {
        Self {
            component_count,
            sample: LabelSetTable::default(),
            by_search: HashMap::new(),
        }
    }

    /// Records the label sets of a batch, and returns the number of bytes that it inspected.
    pub(super) fn record(&mut self, batch: &Batch, searches: &[Arc<DataSearch>]) -> usize {
        let now = Instant::now();
        let sample_limit = SAMPLE_BYTES / self.component_count;
        let mut inspected = 0;
        visit_items(&batch.payload, ItemDepth::Streams, &mut |item| {
            inspected += item.labels.encoded().len();
            if item.series.is_none_or(has_values)
                && !self.sample.insert(batch, &item, now, sample_limit)
            {
                self.record_matches(batch, &item, now, searches);
            }
        });

        let Payload::Otlp(otlp) = &batch.payload else {
            return inspected;
        };
        // The attributes of log records and spans would fill the sample with unique values.
        if !searches.is_empty() && batch.signal() != Signal::Metrics {
            visit_items(&batch.payload, ItemDepth::Entries, &mut |item| {
                inspected += item.labels.encoded().len();
                self.record_matches(batch, &item, now, searches);
            });
        }
        inspected.max(otlp.frame().plain_length as usize)
    }

    fn record_matches(
        &mut self,
        batch: &Batch,
        item: &BatchItem<'_>,
        now: Instant,
        searches: &[Arc<DataSearch>],
    ) {
        let limit = (SEARCH_BYTES / self.component_count).max(SEARCH_BYTES_MIN);
        for search in searches.iter().filter(|it| it.matches(item.labels.iter())) {
            let table = self.by_search.entry(search.text.clone()).or_default();
            table.insert(batch, item, now, limit);
        }
    }

    pub(super) fn expire(&mut self, searches: &[Arc<DataSearch>]) {
        self.by_search
            .retain(|text, _| searches.iter().any(|search| search.text == *text));
        for table in self.by_search.values_mut().chain([&mut self.sample]) {
            table.expire();
        }
    }

    pub(super) fn to_vec(&self) -> Vec<SeenLabelSet> {
        let tables = self.by_search.values().chain([&self.sample]);
        tables.flat_map(|it| it.by_hash.values().cloned()).collect()
    }
}

/// A staleness marker is no evidence that a series arrives: a new aggregation rule sends one for
/// each series that it removes.
fn has_values(series: SeriesView<'_>) -> bool {
    series.samples().any(|sample| !is_stale(sample.value))
        || series.histograms().any(|it| !is_stale(it.sum()))
}

#[cfg(test)]
mod tests {
    use protos::prometheus::{LabelSet, Labels, STALE_NAN, SeriesWriter, Written};

    use super::*;
    use crate::{
        batch::{BatchContext, PrometheusPayload},
        selector::DataSelector,
    };

    fn batch_of_pods(count: usize, value: f64) -> Batch {
        let mut writer = SeriesWriter::new();
        for pod in 0..count {
            let mut labels = Vec::new();
            let mut set = LabelSet::from_iter([("pod", pod.to_string())]);
            set.encode(&mut labels).unwrap();
            writer.sample(&labels, value, 1, None);
        }
        let payload = PrometheusPayload::new(writer.bytes().to_vec().into(), Written::default());
        Batch {
            context: BatchContext::default(),
            payload: Payload::Prometheus(payload),
        }
    }

    fn has_pod(sets: &ComponentLabelSets, pod: &str) -> bool {
        let all = sets.to_vec();
        all.iter()
            .any(|it| Labels::new(&it.labels).get("pod") == pod)
    }

    #[tokio::test(start_paused = true)]
    async fn search_finds_a_series_that_the_full_sample_lacks() {
        let mut sets = ComponentLabelSets::new(1000);
        let batch = batch_of_pods(100, 1.0);
        sets.record(&batch, &[]);
        assert!(has_pod(&sets, "0") && !has_pod(&sets, "99"));

        let searches = [Arc::new(DataSearch {
            text: "pod=99".to_owned(),
            selectors: vec![DataSelector::parse("pod=99").unwrap()],
        })];
        sets.record(&batch, &searches);
        sets.expire(&searches);
        assert!(has_pod(&sets, "99") && !has_pod(&sets, "98"));

        sets.expire(&[]);
        assert!(has_pod(&sets, "0") && !has_pod(&sets, "99"));
        tokio::time::advance(RETENTION).await;
        sets.expire(&[]);
        assert!(sets.to_vec().is_empty());
    }

    #[test]
    fn staleness_markers_are_not_recorded() {
        let mut sets = ComponentLabelSets::new(1);
        sets.record(&batch_of_pods(1, f64::from_bits(STALE_NAN)), &[]);
        assert!(sets.to_vec().is_empty());
    }
}
