//! The WAL's metrics: size, memory, latency and corruption. The ledger exposes the per-queue
//! metrics.

use std::fmt;

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric, NoLabelSet},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use crate::telemetry::MetricsRegistry;

/// Registers the metrics of a WAL.
pub(crate) fn register_metrics(wal: &wal::Wal, metrics: &MetricsRegistry) {
    metrics.collect(Box::new(WalCollector(wal.clone())));
}

#[derive(Debug)]
struct WalCollector(wal::Wal);

impl Collector for WalCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let stats = self.0.stats();
        encode_memory(&mut encoder, &self.0, &stats)?;
        encode_gauges(&mut encoder, &stats)?;
        encode_counters(&mut encoder, &stats)?;
        encode_latency(&mut encoder, &stats.sync)
    }
}

fn encode_memory(
    encoder: &mut DescriptorEncoder<'_>,
    wal: &wal::Wal,
    stats: &wal::WalStats,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(
        "corten_wal_memory_bytes",
        "Memory used by the WAL, by purpose",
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
        "Approximate upper limit on the WAL's memory usage",
        None,
        MetricType::Gauge,
    )?;
    ConstGauge::new(wal.memory_bytes_max() as f64).encode(limit)
}

fn encode_gauges(encoder: &mut DescriptorEncoder<'_>, stats: &wal::WalStats) -> fmt::Result {
    for (name, help, value) in [
        (
            "corten_wal_disk_bytes",
            "Size of the WAL's files on disk",
            stats.disk_bytes,
        ),
        (
            "corten_wal_pending_bytes",
            "Bytes in the WAL that are pending for at least one destination, each counted once",
            stats.owed_bytes,
        ),
        (
            "corten_wal_deduplication_requests",
            "Number of request keys held for deduplication",
            stats.request_keys,
        ),
    ] {
        let row = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(value as f64).encode(row)?;
    }
    Ok(())
}

fn encode_counters(encoder: &mut DescriptorEncoder<'_>, stats: &wal::WalStats) -> fmt::Result {
    for (name, help, value) in [
        (
            "corten_wal_groups",
            "Number of group commits, each written with one fsync",
            stats.groups,
        ),
        (
            "corten_wal_commits",
            "Number of requests committed to the WAL",
            stats.commits,
        ),
        (
            "corten_wal_records",
            "Number of records written to the WAL",
            stats.records,
        ),
        (
            "corten_wal_written_bytes",
            "Bytes of records written to the WAL",
            stats.bytes,
        ),
        (
            "corten_wal_bulk_written_bytes",
            "WAL bytes written directly as RocksDB SST files",
            stats.bulk_bytes,
        ),
        (
            "corten_wal_disk_reads",
            "Number of chunks read from disk for queues with a backlog",
            stats.disk_reads,
        ),
        (
            "corten_wal_reopened",
            "Number of times the WAL was reopened after a failed write",
            stats.reopened,
        ),
        (
            "corten_wal_corruptions",
            "Number of corrupt regions found in the WAL",
            stats.damaged,
        ),
        (
            "corten_wal_duplicate_requests",
            "Number of requests recognised as duplicates of an accepted request",
            stats.duplicates,
        ),
    ] {
        let row = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(value).encode(row)?;
    }
    Ok(())
}

/// Exposes the group commit latency as a histogram.
fn encode_latency(encoder: &mut DescriptorEncoder<'_>, sync: &wal::Latency) -> fmt::Result {
    let mut row = encoder.encode_descriptor(
        "corten_wal_sync_seconds",
        "Time to write and fsync a group commit",
        None,
        MetricType::Histogram,
    )?;
    let last = sync.buckets.len() - 1;
    let bound = |index| {
        if index == last {
            f64::INFINITY
        } else {
            wal::Latency::bound(index).as_secs_f64()
        }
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
    fn exposes_all_wal_metrics() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let metrics = MetricsRegistry::default();
        register_metrics(&wal, &metrics);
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
