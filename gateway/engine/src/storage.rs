//! What the log says of itself on `/metrics`: what it takes up, how fast it is, and whether it is whole.
//! What it owes to each destination is the ledger's.

use std::fmt;

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric, NoLabelSet},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use crate::telemetry::Metrics;

/// Shows the figures of a log in these metrics.
pub(crate) fn show(log: &wal::Log, metrics: &Metrics) {
    metrics.collect(Box::new(Figures(log.clone())));
}

/// The figures of a log.
#[derive(Debug)]
struct Figures(wal::Log);

impl Collector for Figures {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let stats = self.0.stats();
        memory(&mut encoder, &self.0, &stats)?;
        gauges(&mut encoder, &stats)?;
        counters(&mut encoder, &stats)?;
        latency(&mut encoder, &stats.sync)
    }
}

fn memory(
    encoder: &mut DescriptorEncoder<'_>,
    log: &wal::Log,
    stats: &wal::LogStats,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(
        "corten_wal_memory_bytes",
        "Memory that the WAL takes up, by what for",
        None,
        MetricType::Gauge,
    )?;
    for (part, bytes) in [
        ("memtables", stats.memtable_bytes),
        ("tables", stats.table_bytes),
        ("tails", stats.tail_bytes),
        ("chunks", stats.chunk_bytes),
        ("waiting", stats.waiting_bytes),
        ("requests", stats.request_bytes),
    ] {
        let labels = [("part", part)];
        let row = family.encode_family(&labels)?;
        ConstGauge::new(bytes as f64).encode(row)?;
    }
    let limit = encoder.encode_descriptor(
        "corten_wal_memory_limit_bytes",
        "The most memory that the WAL takes up",
        None,
        MetricType::Gauge,
    )?;
    ConstGauge::new(log.memory_bytes_max() as f64).encode(limit)
}

fn gauges(encoder: &mut DescriptorEncoder<'_>, stats: &wal::LogStats) -> fmt::Result {
    for (name, help, value) in [
        (
            "corten_wal_disk_bytes",
            "Bytes of the WAL's files",
            stats.disk_bytes,
        ),
        (
            "corten_wal_pending_bytes",
            "Bytes in the WAL that are pending for some destination, each counted once",
            stats.owed_bytes,
        ),
        (
            "corten_wal_deduplication_requests",
            "Requests that would be recognised if they came again",
            stats.request_keys,
        ),
    ] {
        let row = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(value as f64).encode(row)?;
    }
    Ok(())
}

fn counters(encoder: &mut DescriptorEncoder<'_>, stats: &wal::LogStats) -> fmt::Result {
    for (name, help, value) in [
        (
            "corten_wal_groups",
            "Groups of requests written and synced at once",
            stats.groups,
        ),
        (
            "corten_wal_commits",
            "Requests committed in these groups",
            stats.commits,
        ),
        (
            "corten_wal_records",
            "Records written in these groups",
            stats.records,
        ),
        (
            "corten_wal_written_bytes",
            "Bytes of these records",
            stats.bytes,
        ),
        (
            "corten_wal_bulk_written_bytes",
            "Of these, bytes that were written as files of their own",
            stats.bulk_bytes,
        ),
        (
            "corten_wal_disk_reads",
            "Chunks read back from the disk for destinations that are behind",
            stats.disk_reads,
        ),
        (
            "corten_wal_reopened",
            "How often the WAL was opened again after a failed write",
            stats.reopened,
        ),
        (
            "corten_wal_corruptions",
            "Places of the disk that were found damaged",
            stats.damaged,
        ),
        (
            "corten_wal_duplicate_requests",
            "Requests that were recognised as one that was taken before",
            stats.duplicates,
        ),
    ] {
        let row = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(value).encode(row)?;
    }
    Ok(())
}

/// How long writing and syncing a group took, as a histogram.
fn latency(encoder: &mut DescriptorEncoder<'_>, sync: &wal::Latency) -> fmt::Result {
    let mut row = encoder.encode_descriptor(
        "corten_wal_sync_seconds",
        "How long it took to write and sync a group",
        None,
        MetricType::Histogram,
    )?;
    let last = sync.buckets.len() - 1;
    let bound = |index| match index == last {
        true => f64::INFINITY,
        false => wal::Latency::bound(index).as_secs_f64(),
    };
    let buckets: Vec<(f64, u64)> = sync
        .buckets
        .iter()
        .enumerate()
        .map(|(index, count)| (bound(index), *count))
        .collect();
    row.encode_histogram::<NoLabelSet>(sync.sum.as_secs_f64(), sync.count, &buckets, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_figure_has_a_row() {
        let folder = tempfile::tempdir().unwrap();
        let log = wal::Log::open(wal::Options::new(folder.path())).unwrap();
        let metrics = Metrics::default();
        show(&log, &metrics);
        let text = metrics.encode().unwrap();
        for row in [
            "corten_wal_memory_bytes{part=\"memtables\"} ",
            "corten_wal_memory_bytes{part=\"tables\"} ",
            "corten_wal_memory_limit_bytes ",
            "corten_wal_disk_bytes ",
            "corten_wal_groups_total 0",
            "corten_wal_corruptions_total 0",
            "corten_wal_duplicate_requests_total 0",
            "corten_wal_sync_seconds_bucket{le=\"+Inf\"} 0",
        ] {
            assert!(text.contains(row), "{row} is missing in:\n{text}");
        }
    }
}
