//! What the numbers in MongoDB's documents are called as metrics.

/// Beginnings of paths, and what stands for them in names. The first that fits counts.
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

/// Places whose numbers are one metric each, told apart by a label.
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

/// Places whose documents are told apart by a label, and have the same metrics.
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

/// The label by which numbers at a place, which ends with a point, are told apart.
pub(super) fn counted_by(place: &str) -> Option<&'static str> {
    find(COUNTED_BY, place)
}

/// The label by which documents at a place are told apart.
pub(super) fn grouped_by(place: &str) -> Option<&'static str> {
    find(GROUPED_BY, place)
}

fn find(table: &[(&str, &'static str)], place: &str) -> Option<&'static str> {
    let mut rows = table.iter();
    rows.find_map(|(known, label)| (*known == place).then_some(*label))
}

/// The metric for a path such as `serverStatus.wiredTiger.cache.bytes read into cache`.
pub(super) fn metric(path: &str) -> String {
    let short = SHORT.iter().find_map(|(long, short)| {
        let rest = path.strip_prefix(long)?;
        rest.starts_with('.').then(|| format!("{short}{rest}"))
    });
    let mut name = String::from("mongodb_");
    for letter in short.as_deref().unwrap_or(path).chars() {
        match letter {
            letter if letter.is_ascii_alphanumeric() => name.push(letter),
            _ if name.ends_with('_') => {}
            _ => name.push('_'),
        }
    }
    match name.ends_with('_') {
        true => name.trim_end_matches('_').to_owned(),
        false => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_shortened_as_people_know_them() {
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
            assert_eq!(metric(path), expected);
        }
    }
}
