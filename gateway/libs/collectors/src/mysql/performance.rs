//! Metric definitions for the `performance_schema` tables.

use super::connection::MARIADB;
use crate::sql::{MetricQuery, TABLE, counter, gauge, summary};

const OF_A_STATEMENT: &[(&str, &str)] = &[
    ("schema", "schema_name"),
    ("digest", "digest"),
    ("digest_text", "left(digest_text, {text_limit})"),
];

const OF_AN_OBJECT: &[(&str, &str)] = &[("schema", "object_schema"), ("name", "object_name")];

const LATENCY: &str = "Statement latency, in seconds.";
const WAITS: &str = "Number of wait events.";
const WAIT_SECONDS: &str = "Time spent in wait events, in seconds.";

const LOCKS: &str = "performance_schema.table_lock_waits_summary_by_table
    WHERE object_schema NOT IN ('mysql', 'performance_schema', 'information_schema')";

/// Ordered by collector.
pub(super) const PERFORMANCE: &[MetricQuery] = &[
    MetricQuery {
        collector: "perf_schema.eventsstatements",
        prefixes: &["mysql_perf_schema_events_statements_"],
        labels: OF_A_STATEMENT,
        metrics: &[
            counter("total", "Number of executions.").with_sql("count_star"),
            counter("seconds_total", "Total execution time, in seconds.")
                .with_sql("sum_timer_wait / 1e12"),
            counter(
                "lock_time_seconds_total",
                "Time spent waiting for locks, in seconds.",
            )
            .with_sql("sum_lock_time / 1e12"),
            counter("cpu_time_seconds_total", "CPU time, in seconds.")
                .with_sql("sum_cpu_time / 1e12")
                .since([8, 0, 28])
                .until([MARIADB, 0, 0]),
            counter("errors_total", "Errors.").with_sql("sum_errors"),
            counter("warnings_total", "Warnings.").with_sql("sum_warnings"),
            counter("rows_affected_total", "Rows affected.").with_sql("sum_rows_affected"),
            counter("rows_sent_total", "Rows returned.").with_sql("sum_rows_sent"),
            counter("rows_examined_total", "Rows examined.").with_sql("sum_rows_examined"),
            counter("tmp_tables_total", "Temporary tables created.")
                .with_sql("sum_created_tmp_tables"),
            counter("tmp_disk_tables_total", "On-disk temporary tables created.")
                .with_sql("sum_created_tmp_disk_tables"),
            counter("sort_merge_passes_total", "Merge passes of sorts.")
                .with_sql("sum_sort_merge_passes"),
            counter("sort_rows_total", "Rows sorted.").with_sql("sum_sort_rows"),
            counter("no_index_used_total", "Executions that used no index.")
                .with_sql("sum_no_index_used"),
            summary("latency", "", LATENCY)
                .with_sql("quantile_95 / 1e12")
                .with("quantile", "95")
                .since([8, 0, 28])
                .until([MARIADB, 0, 0]),
            summary("latency", "", LATENCY)
                .with_sql("quantile_99 / 1e12")
                .with("quantile", "99")
                .since([8, 0, 28])
                .until([MARIADB, 0, 0]),
            summary("latency", "", LATENCY)
                .with_sql("quantile_999 / 1e12")
                .with("quantile", "999")
                .since([8, 0, 28])
                .until([MARIADB, 0, 0]),
            summary("latency", "_sum", LATENCY).with_sql("sum_timer_wait / 1e12"),
            summary("latency", "_count", LATENCY).with_sql("count_star"),
        ],
        from: "performance_schema.events_statements_summary_by_digest
            WHERE schema_name NOT IN ({excluded_schemas})
                AND last_seen > now() - INTERVAL {time_limit} SECOND
            ORDER BY sum_timer_wait DESC LIMIT {limit}",
        ..TABLE
    },
    MetricQuery {
        collector: "perf_schema.eventsstatementssum",
        prefixes: &["mysql_perf_schema_events_statements_sum_"],
        metrics: &[
            counter("total", "Statements.").with_sql("sum(count_star)"),
            counter(
                "created_tmp_disk_tables",
                "On-disk temporary tables created.",
            )
            .with_sql("sum(sum_created_tmp_disk_tables)"),
            counter("created_tmp_tables", "Temporary tables created.")
                .with_sql("sum(sum_created_tmp_tables)"),
            counter("errors", "Errors.").with_sql("sum(sum_errors)"),
            counter("lock_time", "Time spent waiting for locks, in picoseconds.")
                .with_sql("sum(sum_lock_time)"),
            counter("no_good_index_used", "Executions that found no good index.")
                .with_sql("sum(sum_no_good_index_used)"),
            counter("no_index_used", "Executions that used no index.")
                .with_sql("sum(sum_no_index_used)"),
            counter("rows_affected", "Rows affected.").with_sql("sum(sum_rows_affected)"),
            counter("rows_examined", "Rows examined.").with_sql("sum(sum_rows_examined)"),
            counter("rows_sent", "Rows returned.").with_sql("sum(sum_rows_sent)"),
            counter("select_full_join", "Joins without an index.")
                .with_sql("sum(sum_select_full_join)"),
            counter(
                "select_full_range_join",
                "Joins that used a range search on a reference table.",
            )
            .with_sql("sum(sum_select_full_range_join)"),
            counter(
                "select_range",
                "Joins that used a range on the first table.",
            )
            .with_sql("sum(sum_select_range)"),
            counter(
                "select_range_check",
                "Joins that checked for a usable index at each row.",
            )
            .with_sql("sum(sum_select_range_check)"),
            counter("select_scan", "Joins that scanned the first table.")
                .with_sql("sum(sum_select_scan)"),
            counter("sort_merge_passes", "Merge passes of sorts.")
                .with_sql("sum(sum_sort_merge_passes)"),
            counter("sort_range", "Sorts that used a range.").with_sql("sum(sum_sort_range)"),
            counter("sort_rows", "Rows sorted.").with_sql("sum(sum_sort_rows)"),
            counter("sort_scan", "Sorts that scanned the table.").with_sql("sum(sum_sort_scan)"),
            counter("timer_wait", "Total execution time, in seconds.")
                .with_sql("sum(sum_timer_wait) / 1e12"),
            counter("warnings", "Warnings.").with_sql("sum(sum_warnings)"),
        ],
        from: "performance_schema.events_statements_summary_by_digest",
        ..TABLE
    },
    MetricQuery {
        collector: "perf_schema.eventswaits",
        prefixes: &["mysql_perf_schema_events_waits_"],
        labels: &[("event_name", "event_name")],
        metrics: &[
            counter("total", "Number of wait events.").with_sql("count_star"),
            counter("seconds_total", "Time spent in wait events, in seconds.")
                .with_sql("sum_timer_wait / 1e12"),
        ],
        from: "performance_schema.events_waits_summary_global_by_event_name",
        ..TABLE
    },
    MetricQuery {
        collector: "perf_schema.file_events",
        prefixes: &["mysql_perf_schema_file_events_"],
        labels: &[("event_name", "event_name")],
        metrics: &[
            counter("total", WAITS)
                .with_sql("count_read")
                .with("mode", "read"),
            counter("total", WAITS)
                .with_sql("count_write")
                .with("mode", "write"),
            counter("total", WAITS)
                .with_sql("count_misc")
                .with("mode", "misc"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_read / 1e12")
                .with("mode", "read"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_write / 1e12")
                .with("mode", "write"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_misc / 1e12")
                .with("mode", "misc"),
            counter("bytes_total", "Bytes.")
                .with_sql("sum_number_of_bytes_read")
                .with("mode", "read"),
            counter("bytes_total", "Bytes.")
                .with_sql("sum_number_of_bytes_write")
                .with("mode", "write"),
        ],
        from: "performance_schema.file_summary_by_event_name",
        ..TABLE
    },
    MetricQuery {
        collector: "perf_schema.file_instances",
        prefixes: &["mysql_perf_schema_file_instances_"],
        labels: &[
            (
                "file_name",
                "substring(file_name,
                    1 + if(locate({file_prefix}, file_name) = 1, char_length({file_prefix}), 0))",
            ),
            ("event_name", "event_name"),
        ],
        metrics: &[
            counter("total", "Number of read or write operations on the file.")
                .with_sql("count_read")
                .with("mode", "read"),
            counter("total", "Number of read or write operations on the file.")
                .with_sql("count_write")
                .with("mode", "write"),
            counter("bytes", "Bytes read or written.")
                .with_sql("sum_number_of_bytes_read")
                .with("mode", "read"),
            counter("bytes", "Bytes read or written.")
                .with_sql("sum_number_of_bytes_write")
                .with("mode", "write"),
        ],
        from: "performance_schema.file_summary_by_instance WHERE file_name REGEXP {files}",
        ..TABLE
    },
    MetricQuery {
        collector: "perf_schema.indexiowaits",
        prefixes: &["mysql_perf_schema_index_io_waits_"],
        labels: &[
            ("schema", "object_schema"),
            ("name", "object_name"),
            ("index", "ifnull(index_name, 'NONE')"),
        ],
        metrics: &[
            counter("total", WAITS)
                .with_sql("count_fetch")
                .with("operation", "fetch"),
            // Inserts are counted for the table as a whole.
            counter("total", WAITS)
                .with_sql("if(index_name IS NULL, count_insert, NULL)")
                .with("operation", "insert")
                .if_known(),
            counter("total", WAITS)
                .with_sql("count_update")
                .with("operation", "update"),
            counter("total", WAITS)
                .with_sql("count_delete")
                .with("operation", "delete"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_fetch / 1e12")
                .with("operation", "fetch"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("if(index_name IS NULL, sum_timer_insert / 1e12, NULL)")
                .with("operation", "insert")
                .if_known(),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_update / 1e12")
                .with("operation", "update"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_delete / 1e12")
                .with("operation", "delete"),
        ],
        from: "performance_schema.table_io_waits_summary_by_index_usage
            WHERE object_schema NOT IN ('mysql', 'performance_schema')",
        ..TABLE
    },
    MetricQuery {
        collector: "perf_schema.memory_events",
        prefixes: &["mysql_perf_schema_memory_events_"],
        labels: &[(
            "event_name",
            "substring(event_name,
                1 + if(locate({memory_prefix}, event_name) = 1, char_length({memory_prefix}), 0))",
        )],
        metrics: &[
            counter("alloc_bytes_total", "Bytes allocated.").with_sql("sum_number_of_bytes_alloc"),
            counter("free_bytes_total", "Bytes freed.").with_sql("sum_number_of_bytes_free"),
            gauge("used_bytes", "Bytes in use.").with_sql("current_number_of_bytes_used"),
        ],
        from: "performance_schema.memory_summary_global_by_event_name WHERE count_alloc > 0",
        ..TABLE
    },
    MetricQuery {
        collector: "perf_schema.replication_applier_status_by_worker",
        prefixes: &["mysql_perf_schema_"],
        labels: &[("channel_name", "channel_name"), ("member_id", "worker_id")],
        metrics: &[
            gauge(
                "last_applied_transaction_original_commit_timestamp_seconds",
                "Unix time at which the last applied transaction committed on its original \
                 source.",
            )
            .with_sql("unix_timestamp(last_applied_transaction_original_commit_timestamp)"),
            gauge(
                "last_applied_transaction_immediate_commit_timestamp_seconds",
                "Unix time at which the last applied transaction committed on the immediate \
                 source.",
            )
            .with_sql("unix_timestamp(last_applied_transaction_immediate_commit_timestamp)"),
            gauge(
                "last_applied_transaction_start_apply_timestamp_seconds",
                "Unix time at which the worker started applying the last transaction.",
            )
            .with_sql("unix_timestamp(last_applied_transaction_start_apply_timestamp)"),
            gauge(
                "last_applied_transaction_end_apply_timestamp_seconds",
                "Unix time at which the worker finished applying the last transaction.",
            )
            .with_sql("unix_timestamp(last_applied_transaction_end_apply_timestamp)"),
            gauge(
                "applying_transaction_original_commit_timestamp_seconds",
                "Unix time at which the current transaction committed on its original source.",
            )
            .with_sql("unix_timestamp(applying_transaction_original_commit_timestamp)"),
            gauge(
                "applying_transaction_immediate_commit_timestamp_seconds",
                "Unix time at which the current transaction committed on the immediate source.",
            )
            .with_sql("unix_timestamp(applying_transaction_immediate_commit_timestamp)"),
            gauge(
                "applying_transaction_start_apply_timestamp_seconds",
                "Unix time at which the worker started applying the current transaction.",
            )
            .with_sql("unix_timestamp(applying_transaction_start_apply_timestamp)"),
        ],
        from: "performance_schema.replication_applier_status_by_worker",
        since: [8, 0, 0],
        until: [MARIADB, 0, 0],
    },
    MetricQuery {
        collector: "perf_schema.replication_group_member_stats",
        prefixes: &["mysql_perf_schema_"],
        metrics: &[
            gauge(
                "transactions_in_queue",
                "Transactions queued for conflict detection.",
            )
            .with_sql("count_transactions_in_queue"),
            counter(
                "transactions_checked_total",
                "Transactions checked for conflicts.",
            )
            .with_sql("count_transactions_checked"),
            counter(
                "conflicts_detected_total",
                "Transactions that had a conflict.",
            )
            .with_sql("count_conflicts_detected"),
            counter(
                "transactions_rows_validating_total",
                "Rows retained for conflict detection.",
            )
            .with_sql("count_transactions_rows_validating"),
            gauge(
                "transactions_remote_in_applier_queue",
                "Remote transactions waiting to be applied.",
            )
            .with_sql("count_transactions_remote_in_applier_queue")
            .since([8, 0, 0]),
            counter(
                "transactions_remote_applied_total",
                "Remote transactions applied.",
            )
            .with_sql("count_transactions_remote_applied")
            .since([8, 0, 0]),
            counter(
                "transactions_local_proposed_total",
                "Local transactions sent to the group.",
            )
            .with_sql("count_transactions_local_proposed")
            .since([8, 0, 0]),
            counter(
                "transactions_local_rollback_total",
                "Local transactions rolled back by the group.",
            )
            .with_sql("count_transactions_local_rollback")
            .since([8, 0, 0]),
        ],
        from: "performance_schema.replication_group_member_stats WHERE member_id = @@server_uuid",
        until: [MARIADB, 0, 0],
        ..TABLE
    },
    MetricQuery {
        collector: "perf_schema.tableiowaits",
        prefixes: &["mysql_perf_schema_table_io_waits_"],
        labels: OF_AN_OBJECT,
        metrics: &[
            counter("total", WAITS)
                .with_sql("count_fetch")
                .with("operation", "fetch"),
            counter("total", WAITS)
                .with_sql("count_insert")
                .with("operation", "insert"),
            counter("total", WAITS)
                .with_sql("count_update")
                .with("operation", "update"),
            counter("total", WAITS)
                .with_sql("count_delete")
                .with("operation", "delete"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_fetch / 1e12")
                .with("operation", "fetch"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_insert / 1e12")
                .with("operation", "insert"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_update / 1e12")
                .with("operation", "update"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_delete / 1e12")
                .with("operation", "delete"),
        ],
        from: "performance_schema.table_io_waits_summary_by_table
            WHERE object_schema NOT IN ('mysql', 'performance_schema')",
        ..TABLE
    },
    MetricQuery {
        collector: "perf_schema.tablelocks",
        prefixes: &["mysql_perf_schema_sql_lock_waits_"],
        labels: OF_AN_OBJECT,
        metrics: &[
            counter("total", WAITS)
                .with_sql("count_read_normal")
                .with("operation", "read_normal"),
            counter("total", WAITS)
                .with_sql("count_read_with_shared_locks")
                .with("operation", "read_with_shared_locks"),
            counter("total", WAITS)
                .with_sql("count_read_high_priority")
                .with("operation", "read_high_priority"),
            counter("total", WAITS)
                .with_sql("count_read_no_insert")
                .with("operation", "read_no_insert"),
            counter("total", WAITS)
                .with_sql("count_write_normal")
                .with("operation", "write_normal"),
            counter("total", WAITS)
                .with_sql("count_write_allow_write")
                .with("operation", "write_allow_write"),
            counter("total", WAITS)
                .with_sql("count_write_concurrent_insert")
                .with("operation", "write_concurrent_insert"),
            counter("total", WAITS)
                .with_sql("count_write_low_priority")
                .with("operation", "write_low_priority"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_read_normal / 1e12")
                .with("operation", "read_normal"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_read_with_shared_locks / 1e12")
                .with("operation", "read_with_shared_locks"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_read_high_priority / 1e12")
                .with("operation", "read_high_priority"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_read_no_insert / 1e12")
                .with("operation", "read_no_insert"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_write_normal / 1e12")
                .with("operation", "write_normal"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_write_allow_write / 1e12")
                .with("operation", "write_allow_write"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_write_concurrent_insert / 1e12")
                .with("operation", "write_concurrent_insert"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_write_low_priority / 1e12")
                .with("operation", "write_low_priority"),
        ],
        from: LOCKS,
        ..TABLE
    },
    MetricQuery {
        collector: "perf_schema.tablelocks",
        prefixes: &["mysql_perf_schema_external_lock_waits_"],
        labels: OF_AN_OBJECT,
        metrics: &[
            counter("total", WAITS)
                .with_sql("count_read_external")
                .with("operation", "read"),
            counter("total", WAITS)
                .with_sql("count_write_external")
                .with("operation", "write"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_read_external / 1e12")
                .with("operation", "read"),
            counter("seconds_total", WAIT_SECONDS)
                .with_sql("sum_timer_write_external / 1e12")
                .with("operation", "write"),
        ],
        from: LOCKS,
        ..TABLE
    },
];
