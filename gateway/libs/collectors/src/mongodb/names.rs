//! Derives metric names from field paths in MongoDB documents.

/// Path prefixes and their abbreviations. The first match wins.
const SHORT: &[(&str, &str)] = &[
    ("serverStatus.wiredTiger.transaction", "ss_wt_txn"),
    ("serverStatus.wiredTiger", "ss_wt"),
    (
        "serverStatus.queues.execution",
        "ss_wt_concurrentTransactions",
    ),
    ("serverStatus", "ss"),
    ("replSetGetStatus", "rs"),
    ("systemMetrics", "sys"),
    ("local.oplog.rs.stats.wiredTiger", "oplog_stats_wt"),
    (
        "local.oplog.rs.stats.storageStats.wiredTiger",
        "oplog_stats_wt",
    ),
    ("local.oplog.rs.stats", "oplog_stats"),
];

/// Paths whose numeric fields form one metric, with the field name as a label.
const COUNTED_BY: &[(&str, &str)] = &[
    ("collStats.storageStats.indexDetails.", "index_name"),
    ("globalLock.activeQueue.", "count_type"),
    ("globalLock.locks.", "lock_type"),
    ("serverStatus.asserts.", "assert_type"),
    ("serverStatus.connections.", "conn_type"),
    ("serverStatus.globalLock.currentQueue.", "count_type"),
    ("serverStatus.metrics.commands.", "cmd_name"),
    ("serverStatus.metrics.cursor.open.", "csr_type"),
    ("serverStatus.metrics.document.", "doc_op_type"),
    ("serverStatus.opLatencies.", "op_type"),
    ("serverStatus.opReadConcernCounters.", "concern_type"),
    ("serverStatus.opcounters.", "legacy_op_type"),
    ("serverStatus.opcountersRepl.", "legacy_op_type"),
    ("serverStatus.transactions.commitTypes.", "commit_type"),
    (
        "serverStatus.wiredTiger.concurrentTransactions.",
        "txn_rw_type",
    ),
    ("serverStatus.queues.execution.", "txn_rw_type"),
    ("serverStatus.wiredTiger.perf.", "perf_bucket"),
    ("systemMetrics.disks.", "device_name"),
    ("collstats.storageStats.indexSizes.", "index_name"),
    (
        "config.transactions.stats.storageStats.indexSizes.",
        "index_name",
    ),
    (
        "config.image_collection.stats.storageStats.indexSizes.",
        "index_name",
    ),
];

/// Paths whose subdocuments share metrics, with the field name as a label.
const GROUPED_BY: &[(&str, &str)] = &[
    ("storageStats.indexDetails.", "index_name"),
    (
        "config.image_collection.stats.storageStats.indexDetails.",
        "index_name",
    ),
    (
        "config.transactions.stats.storageStats.indexDetails.",
        "index_name",
    ),
    ("collstats.storageStats.indexDetails.", "index_name"),
];

/// Returns the label for the numeric fields under a path, which ends with a dot.
pub(super) fn counted_by(path: &str) -> Option<&'static str> {
    find_label(COUNTED_BY, path)
}

/// Returns the label for the subdocuments under a path.
pub(super) fn grouped_by(path: &str) -> Option<&'static str> {
    find_label(GROUPED_BY, path)
}

fn find_label(table: &[(&str, &'static str)], path: &str) -> Option<&'static str> {
    let mut rows = table.iter();
    rows.find_map(|(known, label)| (*known == path).then_some(*label))
}

/// Builds the metric name for a path such as `serverStatus.wiredTiger.cache.bytes read into cache`.
pub(super) fn build_metric_name(path: &str) -> String {
    let short = SHORT.iter().find_map(|(long, short)| {
        let rest = path.strip_prefix(long)?;
        rest.starts_with('.').then(|| format!("{short}{rest}"))
    });
    let mut name = String::from("mongodb_");
    for character in short.as_deref().unwrap_or(path).chars() {
        match character {
            character if character.is_ascii_alphanumeric() => name.push(character),
            _ if name.ends_with('_') => {}
            _ => name.push('_'),
        }
    }
    if name.ends_with('_') {
        name.trim_end_matches('_').to_owned()
    } else {
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abbreviates_paths_like_mongodb_exporter() {
        for (path, expected) in [
            ("serverStatus.uptime", "mongodb_ss_uptime"),
            ("serverStatus.opcounters.", "mongodb_ss_opcounters"),
            (
                "serverStatus.wiredTiger.cache.bytes read into cache",
                "mongodb_ss_wt_cache_bytes_read_into_cache",
            ),
            (
                "serverStatus.wiredTiger.transaction.transactions begins",
                "mongodb_ss_wt_txn_transactions_begins",
            ),
            (
                "serverStatus.wiredTiger.log.log sync time (usecs)",
                "mongodb_ss_wt_log_log_sync_time_usecs",
            ),
            ("dbstats.dataSize", "mongodb_dbstats_dataSize"),
            ("start", "mongodb_start"),
        ] {
            assert_eq!(build_metric_name(path), expected);
        }
    }
}
