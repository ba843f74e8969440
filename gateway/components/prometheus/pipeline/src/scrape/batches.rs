//! Divides the series of a scrape into batches.

use std::collections::HashMap;

use protos::prometheus::{Labels, NAME};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::cache::LabelReader;

/// The series that become attributes of resources and scopes in OTLP.
const INFO_NAMES: [&str; 2] = ["target_info", "otel_scope_info"];

/// The suffixes of series that can be one part of an OTLP data point.
const PART_SUFFIXES: [&str; 5] = ["_bucket", "_count", "_sum", "_total", "_created"];

/// The contents of one batch.
#[derive(Debug, Default)]
pub(super) struct BatchPlan {
    pub(super) slots: Vec<u32>,
    /// An upper bound on the encoded size.
    pub(super) bytes: usize,
    pub(super) has_reports: bool,
}

impl BatchPlan {
    fn add(&mut self, slot: u32, bytes: usize) {
        self.slots.push(slot);
        self.bytes += bytes;
    }

    fn append(&mut self, other: &Self) {
        self.slots.extend(&other.slots);
        self.bytes += other.bytes;
    }
}

/// Returns the number of the last batch, after starting a new one if it is full.
fn open_batch(plans: &mut Vec<BatchPlan>, bytes_max: usize) -> usize {
    if plans.last().is_none_or(|last| last.bytes >= bytes_max) {
        plans.push(BatchPlan::default());
    }
    plans.len() - 1
}

/// Divides slots, each given with its encoded size, into batches of about `bytes_max`.
pub(super) fn split(
    series: impl Iterator<Item = (u32, usize)>,
    bytes_max: usize,
) -> Vec<BatchPlan> {
    let mut plans = Vec::new();
    series.for_each(|(slot, bytes)| {
        let number = open_batch(&mut plans, bytes_max);
        plans[number].add(slot, bytes);
    });
    plans
}

/// Like [`split`], for batches that are converted to OTLP one by one. The parts of a data point
/// stay together, and every batch has the info series.
pub(super) fn split_for_otlp(
    series: impl Iterator<Item = (u32, usize)>,
    mut reader: LabelReader<'_>,
    bytes_max: usize,
) -> Vec<BatchPlan> {
    let mut plans = vec![BatchPlan::default()];
    let mut info = BatchPlan::default();
    let mut batch_of_point = HashMap::<u32, u32>::new();
    for (slot, bytes) in series {
        let labels = Labels::new(reader.read(slot));
        if INFO_NAMES.contains(&labels.get(NAME)) {
            info.add(slot, bytes);
            continue;
        }
        let mut open = || open_batch(&mut plans, bytes_max) as u32;
        let number = match point_hash(labels) {
            Some(hash) => *batch_of_point.entry(hash).or_insert_with(open),
            None => open(),
        };
        plans[number as usize].add(slot, bytes);
    }

    // Batches are at least as large as the info series, so repeating those at most doubles the data.
    let mut merged = Vec::new();
    for plan in &plans {
        let number = open_batch(&mut merged, info.bytes);
        merged[number].append(plan);
    }
    merged.iter_mut().for_each(|plan| plan.append(&info));
    merged
}

/// Identifies the data point of a series that may be one of several parts. A collision only puts two
/// points in the same batch.
fn point_hash(labels: Labels<'_>) -> Option<u32> {
    let name = labels.get(NAME);
    let stem = PART_SUFFIXES
        .iter()
        .find_map(|suffix| name.strip_suffix(suffix));
    let family = if labels.get("quantile").is_empty() {
        stem?
    } else {
        name
    };
    let attributes = labels
        .iter_bytes()
        .filter(|(name, _)| !matches!(*name, b"__name__" | b"le" | b"quantile"));
    let hash = attributes.fold(xxh3_64(family.as_bytes()), |hash, (_, value)| {
        xxh3_64_with_seed(value, hash)
    });
    Some(hash as u32)
}
