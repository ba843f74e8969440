//! Metric definitions of the optional collectors, which run on the first data source.

use super::relations::RELATIONS;
use crate::sql::{MetricQuery, TABLE, counter, gauge, histogram};

/// The default collectors, sorted by name.
pub(super) const DEFAULT: &[&str] = &[
    "database",
    "locks",
    "replication",
    "replication_slot",
    "roles",
    "stat_bgwriter",
    "stat_database",
    "stat_progress_vacuum",
    "stat_user_tables",
    "statio_user_tables",
    "wal",
];

/// The definitions of all collectors.
pub(super) fn all_tables() -> impl Iterator<Item = &'static MetricQuery> {
    COLLECTORS.iter().chain(RELATIONS)
}

/// Definitions that are not about individual tables, ordered by collector.
pub(super) const COLLECTORS: &[MetricQuery] = &[
    MetricQuery {
        collector: "buffercache_summary",
        prefixes: &["pg_buffercache_summary_"],
        metrics: &[
            gauge("buffers_used", "Shared buffers in use."),
            gauge("buffers_unused", "Unused shared buffers."),
            gauge("buffers_dirty", "Dirty shared buffers."),
            gauge("buffers_pinned", "Pinned shared buffers."),
            gauge(
                "usagecount_avg",
                "Average usage count of the shared buffers in use.",
            ),
        ],
        from: "pg_buffercache_summary()",
        since: [16, 0, 0],
        ..TABLE
    },
    MetricQuery {
        collector: "database",
        prefixes: &["pg_database_"],
        labels: &[("datname", "datname")],
        metrics: &[
            gauge(
                "connection_limit",
                "Connection limit of the database, or -1 if unlimited.",
            )
            .with_sql("datconnlimit"),
            // Without the CONNECT privilege, `pg_database_size` would fail the whole query.
            gauge("size_bytes", "Disk space used by the database, in bytes.")
                .with_sql(
                    "CASE WHEN has_database_privilege(oid, 'CONNECT')
                        OR pg_has_role('pg_read_all_stats', 'USAGE')
                    THEN pg_database_size(oid) END",
                )
                .if_known(),
        ],
        from: "pg_database WHERE datname <> ALL (ARRAY[{excluded_databases}]::text[])",
        ..TABLE
    },
    MetricQuery {
        collector: "database_wraparound",
        prefixes: &["pg_database_wraparound_"],
        labels: &[("datname", "datname")],
        metrics: &[
            gauge(
                "age_datfrozenxid_seconds",
                "Age of the oldest unfrozen transaction ID, in transactions.",
            )
            .with_sql("age(datfrozenxid)"),
            gauge(
                "age_datminmxid_seconds",
                "Age of the oldest multixact ID, in multixacts.",
            )
            .with_sql("mxid_age(datminmxid)"),
        ],
        from: "pg_database WHERE datallowconn",
        ..TABLE
    },
    MetricQuery {
        collector: "locks",
        prefixes: &["pg_locks_"],
        labels: &[("datname", "d.datname"), ("mode", "m.mode")],
        metrics: &[gauge("count", "Locks.").with_sql("l.locks")],
        from: "pg_database d
            CROSS JOIN (VALUES ('accesssharelock'), ('rowsharelock'), ('rowexclusivelock'),
                ('shareupdateexclusivelock'), ('sharelock'), ('sharerowexclusivelock'),
                ('exclusivelock'), ('accessexclusivelock'), ('sireadlock')) m (mode)
            LEFT JOIN (
                SELECT database, lower(mode) AS mode, count(*) AS locks FROM pg_locks GROUP BY 1, 2
            ) l ON l.database = d.oid AND l.mode = m.mode",
        ..TABLE
    },
    MetricQuery {
        collector: "long_running_transactions",
        prefixes: &["pg_long_running_transactions"],
        metrics: &[
            gauge("", "Number of running transactions.").with_sql("count(*)"),
            gauge(
                "_oldest_timestamp_seconds",
                "Seconds since the oldest transaction began.",
            )
            .with_sql("max(extract(epoch FROM clock_timestamp() - xact_start))"),
        ],
        from: "pg_stat_activity
            WHERE state IS DISTINCT FROM 'idle' AND xact_start IS NOT NULL
                AND pid <> pg_backend_pid() AND query NOT LIKE 'autovacuum:%'",
        ..TABLE
    },
    MetricQuery {
        collector: "postmaster",
        prefixes: &["pg_postmaster_"],
        metrics: &[gauge(
            "start_time_seconds",
            "Unix time at which the server started.",
        )
        .with_sql("extract(epoch FROM pg_postmaster_start_time())")],
        ..TABLE
    },
    MetricQuery {
        collector: "process_idle",
        prefixes: &["pg_process_idle_"],
        labels: &[
            ("state", "state"),
            ("application_name", "application_name"),
            (
                "le",
                "CASE WHEN le = 'infinity' THEN '+Inf' ELSE le::text END",
            ),
        ],
        metrics: &[histogram(
            "seconds",
            "_bucket",
            "Idle time of connections, in seconds.",
        )
        .with_sql("count(*) FILTER (WHERE extract(epoch FROM now() - state_change) <= le)")],
        from: "pg_stat_activity
            CROSS JOIN unnest(ARRAY[1, 2, 5, 15, 30, 60, 90, 120, 300, 'infinity']::float8[]) le
            WHERE state LIKE 'idle%' AND pid <> pg_backend_pid()
            GROUP BY state, application_name, le ORDER BY state, application_name, le",
        ..TABLE
    },
    MetricQuery {
        collector: "process_idle",
        prefixes: &["pg_process_idle_"],
        labels: &[("state", "state"), ("application_name", "application_name")],
        metrics: &[
            histogram("seconds", "_sum", "Idle time of connections, in seconds.")
                .with_sql("sum(extract(epoch FROM now() - state_change))"),
            histogram("seconds", "_count", "Idle time of connections, in seconds.")
                .with_sql("count(*)"),
        ],
        from: "pg_stat_activity WHERE state LIKE 'idle%' AND pid <> pg_backend_pid() GROUP BY 1, 2",
        ..TABLE
    },
    MetricQuery {
        collector: "replication",
        prefixes: &["pg_replication_"],
        metrics: &[
            gauge(
                "lag_seconds",
                "Replication lag of this standby, in seconds.",
            )
            .with_sql(
                "CASE
                    WHEN NOT pg_is_in_recovery()
                        OR pg_last_wal_receive_lsn() = pg_last_wal_replay_lsn() THEN 0
                    ELSE greatest(0, extract(epoch FROM now() - pg_last_xact_replay_timestamp()))
                    END",
            ),
            gauge("is_replica", "Whether the server is a standby.")
                .with_sql("pg_is_in_recovery()::int"),
            gauge(
                "last_replay_seconds",
                "Seconds since the last replayed transaction.",
            )
            .with_sql("greatest(0, extract(epoch FROM now() - pg_last_xact_replay_timestamp()))"),
        ],
        ..TABLE
    },
    MetricQuery {
        collector: "replication_slot",
        prefixes: &["pg_replication_slot_", "pg_replication_slots_"],
        labels: &[("slot_name", "slot_name"), ("slot_type", "slot_type")],
        metrics: &[
            gauge("slot_current_wal_lsn", "Current WAL position, in bytes.")
                .with_sql(
                    "CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn()
                    ELSE pg_current_wal_lsn() END - '0/0'",
                )
                .if_known(),
            gauge(
                "slot_confirmed_flush_lsn",
                "WAL position that the slot's consumer has confirmed, in bytes.",
            )
            .with_sql("CASE WHEN active THEN coalesce(confirmed_flush_lsn, '0/0') - '0/0' END")
            .if_known(),
            gauge("slot_is_active", "Whether the slot is in use.").with_sql("active::int"),
            gauge(
                "safe_wal_size_bytes",
                "Bytes that can be written before the slot may be lost.",
            )
            .with_sql("safe_wal_size")
            .since([13, 0, 0])
            .if_known(),
        ],
        from: "pg_replication_slots",
        ..TABLE
    },
    MetricQuery {
        collector: "replication_slot",
        prefixes: &["pg_replication_slot_", "pg_replication_slots_"],
        labels: &[
            ("slot_name", "slot_name"),
            ("slot_type", "slot_type"),
            ("wal_status", "wal_status"),
        ],
        metrics: &[
            gauge("wal_status", "Availability of the WAL that the slot needs.").with_sql("1"),
        ],
        from: "pg_replication_slots WHERE wal_status IS NOT NULL",
        since: [13, 0, 0],
        ..TABLE
    },
    MetricQuery {
        collector: "roles",
        prefixes: &["pg_roles_"],
        labels: &[("rolname", "rolname")],
        metrics: &[gauge(
            "connection_limit",
            "Connection limit of the role, or -1 if unlimited.",
        )
        .with_sql("rolconnlimit")],
        from: "pg_roles",
        ..TABLE
    },
    MetricQuery {
        collector: "stat_activity_autovacuum",
        prefixes: &["pg_stat_activity_autovacuum_"],
        labels: &[("relname", "split_part(query, '.', 2)")],
        // A vacuum that has just finished its transaction has no start time.
        metrics: &[gauge(
            "timestamp_seconds",
            "Unix time at which the autovacuum started.",
        )
        .with_sql("max(extract(epoch FROM xact_start))")
        .if_known()],
        from: "pg_stat_activity WHERE query LIKE 'autovacuum:%' GROUP BY 1",
        ..TABLE
    },
    MetricQuery {
        collector: "stat_bgwriter",
        prefixes: &["pg_stat_bgwriter_"],
        metrics: &[
            counter("checkpoints_timed_total", "Scheduled checkpoints.")
                .with_sql("checkpoints_timed")
                .until([17, 0, 0]),
            counter("checkpoints_req_total", "Requested checkpoints.")
                .with_sql("checkpoints_req")
                .until([17, 0, 0]),
            counter(
                "checkpoint_write_time_total",
                "Time that checkpoints spent writing files, in milliseconds.",
            )
            .with_sql("checkpoint_write_time")
            .until([17, 0, 0]),
            counter(
                "checkpoint_sync_time_total",
                "Time that checkpoints spent syncing files, in milliseconds.",
            )
            .with_sql("checkpoint_sync_time")
            .until([17, 0, 0]),
            counter(
                "buffers_checkpoint_total",
                "Buffers written by checkpoints.",
            )
            .with_sql("buffers_checkpoint")
            .until([17, 0, 0]),
            counter(
                "buffers_clean_total",
                "Buffers written by the background writer.",
            )
            .with_sql("buffers_clean"),
            counter(
                "maxwritten_clean_total",
                "Times the background writer stopped at its buffer limit.",
            )
            .with_sql("maxwritten_clean"),
            counter("buffers_backend_total", "Buffers written by backends.")
                .with_sql("buffers_backend")
                .until([17, 0, 0]),
            counter(
                "buffers_backend_fsync_total",
                "Times a backend had to call fsync itself.",
            )
            .with_sql("buffers_backend_fsync")
            .until([17, 0, 0]),
            counter("buffers_alloc_total", "Buffers allocated.").with_sql("buffers_alloc"),
            counter(
                "stats_reset_total",
                "Unix time of the last statistics reset.",
            )
            .with_sql("trunc(extract(epoch FROM stats_reset))"),
        ],
        from: "pg_stat_bgwriter",
        ..TABLE
    },
    MetricQuery {
        collector: "stat_checkpointer",
        prefixes: &["pg_stat_checkpointer_"],
        metrics: &[
            counter("num_timed_total", "Scheduled checkpoints.").with_sql("num_timed"),
            counter("num_requested_total", "Requested checkpoints.").with_sql("num_requested"),
            counter("restartpoints_timed_total", "Scheduled restartpoints.")
                .with_sql("restartpoints_timed"),
            counter("restartpoints_req_total", "Requested restartpoints.")
                .with_sql("restartpoints_req"),
            counter("restartpoints_done_total", "Completed restartpoints.")
                .with_sql("restartpoints_done"),
            counter(
                "write_time_total",
                "Time spent writing files, in milliseconds.",
            )
            .with_sql("write_time"),
            counter(
                "sync_time_total",
                "Time spent syncing files, in milliseconds.",
            )
            .with_sql("sync_time"),
            counter("buffers_written_total", "Buffers written.").with_sql("buffers_written"),
            counter(
                "stats_reset_total",
                "Unix time of the last statistics reset.",
            )
            .with_sql("trunc(extract(epoch FROM stats_reset))"),
        ],
        from: "pg_stat_checkpointer",
        since: [17, 0, 0],
        ..TABLE
    },
    MetricQuery {
        collector: "stat_database",
        prefixes: &["pg_stat_database_"],
        labels: &[("datid", "datid"), ("datname", "datname")],
        metrics: &[
            gauge("numbackends", "Connections to the database."),
            counter("xact_commit", "Transactions committed."),
            counter("xact_rollback", "Transactions rolled back."),
            counter("blks_read", "Blocks read from disk."),
            counter("blks_hit", "Blocks found in the buffer cache."),
            counter("tup_returned", "Rows returned by scans."),
            counter("tup_fetched", "Rows fetched by queries."),
            counter("tup_inserted", "Rows inserted."),
            counter("tup_updated", "Rows updated."),
            counter("tup_deleted", "Rows deleted."),
            counter("conflicts", "Queries cancelled by recovery conflicts."),
            counter("temp_files", "Temporary files created by queries."),
            counter("temp_bytes", "Bytes written to temporary files."),
            counter("deadlocks", "Deadlocks."),
            counter(
                "blk_read_time",
                "Time spent reading blocks, in milliseconds.",
            ),
            counter(
                "blk_write_time",
                "Time spent writing blocks, in milliseconds.",
            ),
            counter("stats_reset", "Unix time of the last statistics reset.")
                .with_sql("trunc(extract(epoch FROM stats_reset))"),
            counter(
                "active_time_seconds_total",
                "Time spent executing statements, in seconds.",
            )
            .with_sql("active_time / 1000")
            .since([14, 0, 0]),
        ],
        from: "pg_stat_database WHERE datname IS NOT NULL",
        ..TABLE
    },
    MetricQuery {
        collector: "stat_statements",
        prefixes: &["pg_stat_statements_"],
        labels: &[
            ("user", "pg_get_userbyid(s.userid)"),
            ("datname", "d.datname"),
            ("queryid", "s.queryid"),
        ],
        metrics: &[
            counter("calls_total", "Number of executions.").with_sql("sum(s.calls)"),
            counter("seconds_total", "Total execution time, in seconds.")
                .with_sql("sum(s.{time}) / 1000"),
            counter("rows_total", "Rows returned or affected.").with_sql("sum(s.rows)"),
            counter(
                "block_read_seconds_total",
                "Time spent reading blocks, in seconds.",
            )
            .with_sql("sum(s.{read_time}) / 1000"),
            counter(
                "block_write_seconds_total",
                "Time spent writing blocks, in seconds.",
            )
            .with_sql("sum(s.{write_time}) / 1000"),
        ],
        from: "pg_stat_statements(false) s JOIN pg_database d ON d.oid = s.dbid
            WHERE {statements} GROUP BY 1, 2, 3 ORDER BY sum(s.{time}) DESC LIMIT {limit}",
        ..TABLE
    },
    MetricQuery {
        collector: STATEMENT_QUERIES,
        prefixes: &["pg_stat_statements_"],
        labels: &[
            ("queryid", "s.queryid"),
            ("query", "min(left(s.query, {length}))"),
        ],
        metrics: &[counter("query_id", "Text of the statement with this query ID.").with_sql("1")],
        from: "pg_stat_statements(true) s JOIN pg_database d ON d.oid = s.dbid
            WHERE {statements} GROUP BY 1 ORDER BY sum(s.{time}) DESC LIMIT {limit}",
        ..TABLE
    },
    MetricQuery {
        collector: "stat_wal_receiver",
        prefixes: &["pg_stat_wal_receiver_"],
        labels: &[
            (
                "upstream_host",
                "trim('''' FROM substring(conninfo FROM 'host=([^ ]*)'))",
            ),
            ("slot_name", "slot_name"),
            ("status", "status"),
        ],
        metrics: &[
            counter(
                "receive_start_lsn",
                "WAL position at which the receiver started, in bytes.",
            )
            .with_sql("(receive_start_lsn - '0/0') % (2 ^ 52)::bigint"),
            counter("flushed_lsn", "WAL position flushed to disk, in bytes.")
                .with_sql("(flushed_lsn - '0/0') % (2 ^ 52)::bigint")
                .since([13, 0, 0]),
            gauge(
                "receive_start_tli",
                "Timeline on which the receiver started.",
            ),
            gauge("received_tli", "Timeline of the last WAL received."),
            counter(
                "last_msg_send_time",
                "Unix time at which the sender sent the last message.",
            )
            .with_sql("extract(epoch FROM last_msg_send_time)"),
            counter(
                "last_msg_receipt_time",
                "Unix time at which the last message was received.",
            )
            .with_sql("extract(epoch FROM last_msg_receipt_time)"),
            counter(
                "latest_end_lsn",
                "Last WAL position reported to the sender, in bytes.",
            )
            .with_sql("(latest_end_lsn - '0/0') % (2 ^ 52)::bigint"),
            counter(
                "latest_end_time",
                "Unix time of the last position report to the sender.",
            )
            .with_sql("extract(epoch FROM latest_end_time)"),
            gauge(
                "upstream_node",
                "ID of the upstream node, if repmgr named the slot.",
            )
            .with_sql("substring(slot_name FROM 'repmgr_slot_([0-9]*)')")
            .if_known(),
        ],
        from: "pg_stat_wal_receiver WHERE slot_name IS NOT NULL AND conninfo LIKE '%host=%'",
        ..TABLE
    },
    MetricQuery {
        collector: "wal",
        prefixes: &["pg_wal_"],
        metrics: &[
            gauge("segments", "Number of WAL segments.").with_sql("count(*)"),
            gauge("size_bytes", "Total size of the WAL segments, in bytes.")
                .with_sql("sum(size)")
                .if_known(),
        ],
        from: "pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'",
        ..TABLE
    },
    MetricQuery {
        collector: "xlog_location",
        prefixes: &["pg_xlog_location_"],
        metrics: &[gauge("bytes", "Current WAL position, in bytes.").with_sql(
            "(CASE WHEN pg_is_in_recovery()
                    THEN pg_last_xlog_replay_location() ELSE pg_current_xlog_location() END - '0/0')
                    % (2 ^ 52)::bigint",
        )],
        until: [10, 0, 0],
        ..TABLE
    },
];

/// The optional statement text part of `stat_statements`.
pub(super) const STATEMENT_QUERIES: &str = "stat_statements.include_query";

#[cfg(test)]
mod tests {
    use protos::prometheus::exposition::Exposition;

    use super::*;
    use crate::sql::ResultSet;

    #[test]
    fn vacuum_without_start_time_is_skipped() {
        let vacuums = all_tables().find(|table| table.collector == "stat_activity_autovacuum");
        let mut page = Exposition::new();
        let rows = ResultSet::from_table(&[], &[&["orders", "-"], &["customers", "5"]]);
        vacuums.unwrap().write([15, 0, 0], &rows, &[], &mut page);
        let text = page.finish();
        let sample = "pg_stat_activity_autovacuum_timestamp_seconds{relname=\"customers\"} 5\n";
        assert!(text.ends_with(sample) && !text.contains("orders"), "{text}");
    }

    #[test]
    fn default_collectors_exist() {
        assert!(DEFAULT.is_sorted());
        for name in DEFAULT {
            assert!(all_tables().any(|table| table.collector == *name), "{name}");
        }
    }
}
