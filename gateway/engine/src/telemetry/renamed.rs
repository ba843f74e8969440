//! Exposes renamed metrics under their old names too, so that existing dashboards and alerts keep
//! working.

use std::{collections::HashMap, sync::LazyLock};

/// Pairs of current and old family names.
const NAMES: &[(&str, &str)] = &[
    (
        "corten_cluster_config_mismatch",
        "corten_cluster_disagreeing_configurations",
    ),
    (
        "corten_cluster_failover_items",
        "corten_cluster_taken_for_others_items",
    ),
    ("corten_cluster_no_quorum", "corten_cluster_minority"),
    (
        "corten_cluster_node_name_conflict",
        "corten_cluster_superseded",
    ),
    (
        "corten_dead_letter_evicted_items",
        "corten_dead_letter_pushed_out_items",
    ),
    ("corten_logging_lines_dropped", "corten_logging_lines_lost"),
    (
        "corten_queue_time_to_full_seconds",
        "corten_queue_survives_seconds",
    ),
    ("corten_redelivered_items", "corten_replayed_after_crash"),
    (
        "corten_scrape_dropped_profiles",
        "corten_scrape_lost_profiles",
    ),
    (
        "corten_scrape_dropped_samples",
        "corten_scrape_lost_samples",
    ),
    ("corten_tracing_spans_dropped", "corten_tracing_spans_lost"),
    (
        "corten_wal_bulk_written_bytes",
        "corten_log_bulk_written_bytes",
    ),
    ("corten_wal_commits", "corten_log_commits"),
    ("corten_wal_corruptions", "corten_log_damaged_places"),
    (
        "corten_wal_deduplication_requests",
        "corten_log_requests_remembered",
    ),
    ("corten_wal_disk_bytes", "corten_log_disk_bytes"),
    ("corten_wal_disk_reads", "corten_log_disk_reads"),
    (
        "corten_wal_duplicate_requests",
        "corten_log_repeated_requests",
    ),
    ("corten_wal_groups", "corten_log_groups"),
    ("corten_wal_memory_bytes", "corten_log_memory_bytes"),
    (
        "corten_wal_memory_limit_bytes",
        "corten_log_memory_limit_bytes",
    ),
    ("corten_wal_pending_bytes", "corten_log_owed_bytes"),
    ("corten_wal_records", "corten_log_records"),
    ("corten_wal_reopened", "corten_log_reopened"),
    ("corten_wal_sync_seconds", "corten_log_sync_seconds"),
    ("corten_wal_written_bytes", "corten_log_written_bytes"),
    (
        "loki_source_cloudflare_target_entries",
        "cloudflare_target_entries",
    ),
    (
        "loki_source_cloudflare_target_last_requested_end_timestamp",
        "cloudflare_target_last_requested_end_timestamp",
    ),
    ("loki_source_gelf_target_entries", "gelf_target_entries"),
    (
        "loki_source_gelf_target_parsing_errors",
        "gelf_target_parsing_errors",
    ),
];

static OLD: LazyLock<HashMap<&str, &str>> = LazyLock::new(|| NAMES.iter().copied().collect());

/// Appends a copy of each renamed family under its old name.
pub(super) fn with_old_names(page: &str) -> String {
    let mut old = String::new();
    let mut renamed = None;
    for line in page.lines() {
        if let Some(rest) = line.strip_prefix("# ") {
            let family = rest.split(' ').nth(1).unwrap_or_default();
            renamed = OLD.get_key_value(family);
        }
        let Some((name, old_name)) = renamed else {
            continue;
        };

        let offset = line.find(name).unwrap_or(line.len());
        let (head, tail) = line.split_at(offset);
        let tail = tail.strip_prefix(name).unwrap_or(tail);
        old.extend([head, old_name, tail, "\n"]);
    }

    let body = page.strip_suffix("# EOF\n").unwrap_or(page);
    [body, &old, "# EOF\n"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renamed_families_are_exposed_under_both_names() {
        let page = "# HELP corten_wal_commits Commits.\n# TYPE corten_wal_commits counter\n\
                    corten_wal_commits_total{a=\"corten_wal_commits\"} 5\n# HELP up Up.\nup 1\n# EOF\n";
        let with = with_old_names(page);
        let old = "# HELP corten_log_commits Commits.\n# TYPE corten_log_commits counter\n\
                   corten_log_commits_total{a=\"corten_wal_commits\"} 5\n# EOF\n";
        assert_eq!(with, page.replace("# EOF\n", old));
    }
}
