//! What the first data source shows by collectors, which users choose.

use super::relations::RELATIONS;
use crate::sql::{TABLE, Table, counter, gauge, histogram};

/// What runs where nobody has chosen. In the order of their names.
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

/// All tables of collectors.
pub(super) fn tables() -> impl Iterator<Item = &'static Table> {
    COLLECTORS.iter().chain(RELATIONS)
}

/// What is no property of a table, by collectors.
pub(super) const COLLECTORS: &[Table] = &[
    Table {
        collector: "buffercache_summary",
        prefixes: &["pg_buffercache_summary_"],
        metrics: &[
            gauge("buffers_used", "Shared buffers in use."),
            gauge("buffers_unused", "Shared buffers that are free."),
            gauge("buffers_dirty", "Shared buffers that are not written yet."),
            gauge("buffers_pinned", "Shared buffers that are pinned."),
            gauge("usagecount_avg", "How often used buffers were used."),
        ],
        from: "pg_buffercache_summary()",
        since: [16, 0, 0],
        ..TABLE
    },
    Table {
        collector: "database",
        prefixes: &["pg_database_"],
        labels: &[("datname", "datname")],
        metrics: &[
            gauge(
                "connection_limit",
                "How many connections the database takes; -1 for any number.",
            )
            .of("datconnlimit"),
            // Without the right to connect there is an error, which would end the whole query.
            gauge("size_bytes", "What the database has on the disk.")
                .of("CASE WHEN has_database_privilege(oid, 'CONNECT')
                        OR pg_has_role('pg_read_all_stats', 'USAGE')
                    THEN pg_database_size(oid) END")
                .if_known(),
        ],
        from: "pg_database WHERE datname <> ALL (ARRAY[{excluded_databases}]::text[])",
        ..TABLE
    },
    Table {
        collector: "database_wraparound",
        prefixes: &["pg_database_wraparound_"],
        labels: &[("datname", "datname")],
        metrics: &[
            gauge(
                "age_datfrozenxid_seconds",
                "Transactions since the oldest one that is not frozen.",
            )
            .of("age(datfrozenxid)"),
            gauge(
                "age_datminmxid_seconds",
                "Multixacts since the oldest one that is not replaced.",
            )
            .of("mxid_age(datminmxid)"),
        ],
        from: "pg_database WHERE datallowconn",
        ..TABLE
    },
    Table {
        collector: "locks",
        prefixes: &["pg_locks_"],
        labels: &[("datname", "d.datname"), ("mode", "m.mode")],
        metrics: &[gauge("count", "Locks.").of("l.locks")],
        from: "pg_database d
            CROSS JOIN (VALUES ('accesssharelock'), ('rowsharelock'), ('rowexclusivelock'),
                ('shareupdateexclusivelock'), ('sharelock'), ('sharerowexclusivelock'),
                ('exclusivelock'), ('accessexclusivelock'), ('sireadlock')) m (mode)
            LEFT JOIN (
                SELECT database, lower(mode) AS mode, count(*) AS locks FROM pg_locks GROUP BY 1, 2
            ) l ON l.database = d.oid AND l.mode = m.mode",
        ..TABLE
    },
    Table {
        collector: "long_running_transactions",
        prefixes: &["pg_long_running_transactions"],
        metrics: &[
            gauge("", "Transactions that run.").of("count(*)"),
            gauge(
                "_oldest_timestamp_seconds",
                "Seconds since the oldest transaction began.",
            )
            .of("max(extract(epoch FROM clock_timestamp() - xact_start))"),
        ],
        from: "pg_stat_activity
            WHERE state IS DISTINCT FROM 'idle' AND xact_start IS NOT NULL
                AND pid <> pg_backend_pid() AND query NOT LIKE 'autovacuum:%'",
        ..TABLE
    },
    Table {
        collector: "postmaster",
        prefixes: &["pg_postmaster_"],
        metrics: &[gauge("start_time_seconds", "When the server was started.")
            .of("extract(epoch FROM pg_postmaster_start_time())")],
        ..TABLE
    },
    Table {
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
            "For how long connections have been idle.",
        )
        .of("count(*) FILTER (WHERE extract(epoch FROM now() - state_change) <= le)")],
        from: "pg_stat_activity
            CROSS JOIN unnest(ARRAY[1, 2, 5, 15, 30, 60, 90, 120, 300, 'infinity']::float8[]) le
            WHERE state LIKE 'idle%' AND pid <> pg_backend_pid()
            GROUP BY state, application_name, le ORDER BY state, application_name, le",
        ..TABLE
    },
    Table {
        collector: "process_idle",
        prefixes: &["pg_process_idle_"],
        labels: &[("state", "state"), ("application_name", "application_name")],
        metrics: &[
            histogram(
                "seconds",
                "_sum",
                "For how long connections have been idle.",
            )
            .of("sum(extract(epoch FROM now() - state_change))"),
            histogram(
                "seconds",
                "_count",
                "For how long connections have been idle.",
            )
            .of("count(*)"),
        ],
        from: "pg_stat_activity WHERE state LIKE 'idle%' AND pid <> pg_backend_pid() GROUP BY 1, 2",
        ..TABLE
    },
    Table {
        collector: "replication",
        prefixes: &["pg_replication_"],
        metrics: &[
            gauge("lag_seconds", "Seconds that this standby is behind.").of("CASE
                    WHEN NOT pg_is_in_recovery()
                        OR pg_last_wal_receive_lsn() = pg_last_wal_replay_lsn() THEN 0
                    ELSE greatest(0, extract(epoch FROM now() - pg_last_xact_replay_timestamp()))
                    END"),
            gauge("is_replica", "Whether the server is a standby.").of("pg_is_in_recovery()::int"),
            gauge(
                "last_replay_seconds",
                "Seconds since a transaction was replayed last.",
            )
            .of("greatest(0, extract(epoch FROM now() - pg_last_xact_replay_timestamp()))"),
        ],
        ..TABLE
    },
    Table {
        collector: "replication_slot",
        prefixes: &["pg_replication_slot_", "pg_replication_slots_"],
        labels: &[("slot_name", "slot_name"), ("slot_type", "slot_type")],
        metrics: &[
            gauge("slot_current_wal_lsn", "Position in the WAL in bytes.")
                .of(
                    "CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn()
                    ELSE pg_current_wal_lsn() END - '0/0'",
                )
                .if_known(),
            gauge(
                "slot_confirmed_flush_lsn",
                "Up to where the slot's user has everything, in bytes.",
            )
            .of("CASE WHEN active THEN coalesce(confirmed_flush_lsn, '0/0') - '0/0' END")
            .if_known(),
            gauge("slot_is_active", "Whether somebody uses the slot.").of("active::int"),
            gauge(
                "safe_wal_size_bytes",
                "Bytes that can be written before the slot may be lost.",
            )
            .of("safe_wal_size")
            .since([13, 0, 0])
            .if_known(),
        ],
        from: "pg_replication_slots",
        ..TABLE
    },
    Table {
        collector: "replication_slot",
        prefixes: &["pg_replication_slot_", "pg_replication_slots_"],
        labels: &[
            ("slot_name", "slot_name"),
            ("slot_type", "slot_type"),
            ("wal_status", "wal_status"),
        ],
        metrics: &[gauge("wal_status", "Whether the slot's WAL is there.").of("1")],
        from: "pg_replication_slots WHERE wal_status IS NOT NULL",
        since: [13, 0, 0],
        ..TABLE
    },
    Table {
        collector: "roles",
        prefixes: &["pg_roles_"],
        labels: &[("rolname", "rolname")],
        metrics: &[gauge(
            "connection_limit",
            "How many connections the role may have; -1 for any number.",
        )
        .of("rolconnlimit")],
        from: "pg_roles",
        ..TABLE
    },
    Table {
        collector: "stat_activity_autovacuum",
        prefixes: &["pg_stat_activity_autovacuum_"],
        labels: &[("relname", "split_part(query, '.', 2)")],
        // One that has just ended its transaction has no beginning.
        metrics: &[gauge("timestamp_seconds", "When the vacuum began.")
            .of("max(extract(epoch FROM xact_start))")
            .if_known()],
        from: "pg_stat_activity WHERE query LIKE 'autovacuum:%' GROUP BY 1",
        ..TABLE
    },
    Table {
        collector: "stat_bgwriter",
        prefixes: &["pg_stat_bgwriter_"],
        metrics: &[
            counter("checkpoints_timed_total", "Checkpoints that were due.")
                .of("checkpoints_timed")
                .until([17, 0, 0]),
            counter("checkpoints_req_total", "Checkpoints that were asked for.")
                .of("checkpoints_req")
                .until([17, 0, 0]),
            counter(
                "checkpoint_write_time_total",
                "Milliseconds of checkpoints for writing files.",
            )
            .of("checkpoint_write_time")
            .until([17, 0, 0]),
            counter(
                "checkpoint_sync_time_total",
                "Milliseconds of checkpoints for syncing files.",
            )
            .of("checkpoint_sync_time")
            .until([17, 0, 0]),
            counter(
                "buffers_checkpoint_total",
                "Buffers that checkpoints wrote.",
            )
            .of("buffers_checkpoint")
            .until([17, 0, 0]),
            counter(
                "buffers_clean_total",
                "Buffers that the background writer wrote.",
            )
            .of("buffers_clean"),
            counter(
                "maxwritten_clean_total",
                "How often the background writer stopped because it had written its share.",
            )
            .of("maxwritten_clean"),
            counter("buffers_backend_total", "Buffers that backends wrote.")
                .of("buffers_backend")
                .until([17, 0, 0]),
            counter(
                "buffers_backend_fsync_total",
                "Times that backends had to sync a file.",
            )
            .of("buffers_backend_fsync")
            .until([17, 0, 0]),
            counter("buffers_alloc_total", "Buffers that were allocated.").of("buffers_alloc"),
            counter("stats_reset_total", "Since when is counted.")
                .of("trunc(extract(epoch FROM stats_reset))"),
        ],
        from: "pg_stat_bgwriter",
        ..TABLE
    },
    Table {
        collector: "stat_checkpointer",
        prefixes: &["pg_stat_checkpointer_"],
        metrics: &[
            counter("num_timed_total", "Checkpoints that were due.").of("num_timed"),
            counter("num_requested_total", "Checkpoints that were asked for.").of("num_requested"),
            counter("restartpoints_timed_total", "Restartpoints that were due.")
                .of("restartpoints_timed"),
            counter(
                "restartpoints_req_total",
                "Restartpoints that were asked for.",
            )
            .of("restartpoints_req"),
            counter("restartpoints_done_total", "Restartpoints that were made.")
                .of("restartpoints_done"),
            counter("write_time_total", "Milliseconds for writing files.").of("write_time"),
            counter("sync_time_total", "Milliseconds for syncing files.").of("sync_time"),
            counter("buffers_written_total", "Buffers that were written.").of("buffers_written"),
            counter("stats_reset_total", "Since when is counted.")
                .of("trunc(extract(epoch FROM stats_reset))"),
        ],
        from: "pg_stat_checkpointer",
        since: [17, 0, 0],
        ..TABLE
    },
    Table {
        collector: "stat_database",
        prefixes: &["pg_stat_database_"],
        labels: &[("datid", "datid"), ("datname", "datname")],
        metrics: &[
            gauge("numbackends", "Connections to the database."),
            counter("xact_commit", "Transactions that were committed."),
            counter("xact_rollback", "Transactions that were rolled back."),
            counter("blks_read", "Blocks that were read."),
            counter("blks_hit", "Blocks that were in the cache."),
            counter("tup_returned", "Rows that scans went through."),
            counter("tup_fetched", "Rows that queries fetched."),
            counter("tup_inserted", "Rows that were inserted."),
            counter("tup_updated", "Rows that were updated."),
            counter("tup_deleted", "Rows that were deleted."),
            counter("conflicts", "Queries that recovery ended."),
            counter("temp_files", "Temporary files that queries made."),
            counter("temp_bytes", "Bytes that were written to temporary files."),
            counter("deadlocks", "Deadlocks."),
            counter("blk_read_time", "Milliseconds for reading blocks."),
            counter("blk_write_time", "Milliseconds for writing blocks."),
            counter("stats_reset", "Since when is counted.")
                .of("trunc(extract(epoch FROM stats_reset))"),
            counter(
                "active_time_seconds_total",
                "Seconds for running statements.",
            )
            .of("active_time / 1000")
            .since([14, 0, 0]),
        ],
        from: "pg_stat_database WHERE datname IS NOT NULL",
        ..TABLE
    },
    Table {
        collector: "stat_statements",
        prefixes: &["pg_stat_statements_"],
        labels: &[
            ("user", "pg_get_userbyid(s.userid)"),
            ("datname", "d.datname"),
            ("queryid", "s.queryid"),
        ],
        metrics: &[
            counter("calls_total", "How often the statement ran.").of("sum(s.calls)"),
            counter("seconds_total", "Seconds that the statement took.").of("sum(s.{time}) / 1000"),
            counter("rows_total", "Rows that the statement found or changed.").of("sum(s.rows)"),
            counter("block_read_seconds_total", "Seconds for reading blocks.")
                .of("sum(s.{read_time}) / 1000"),
            counter("block_write_seconds_total", "Seconds for writing blocks.")
                .of("sum(s.{write_time}) / 1000"),
        ],
        from: "pg_stat_statements(false) s JOIN pg_database d ON d.oid = s.dbid
            WHERE {statements} GROUP BY 1, 2, 3 ORDER BY sum(s.{time}) DESC LIMIT {limit}",
        ..TABLE
    },
    Table {
        collector: STATEMENT_TEXTS,
        prefixes: &["pg_stat_statements_"],
        labels: &[
            ("queryid", "s.queryid"),
            ("query", "min(left(s.query, {length}))"),
        ],
        metrics: &[counter("query_id", "The text of a statement.").of("1")],
        from: "pg_stat_statements(true) s JOIN pg_database d ON d.oid = s.dbid
            WHERE {statements} GROUP BY 1 ORDER BY sum(s.{time}) DESC LIMIT {limit}",
        ..TABLE
    },
    Table {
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
                "Where the WAL receiver began, in bytes.",
            )
            .of("(receive_start_lsn - '0/0') % (2 ^ 52)::bigint"),
            counter(
                "flushed_lsn",
                "Up to where the WAL is on the disk, in bytes.",
            )
            .of("(flushed_lsn - '0/0') % (2 ^ 52)::bigint")
            .since([13, 0, 0]),
            gauge(
                "receive_start_tli",
                "The timeline on which the WAL receiver began.",
            ),
            gauge("received_tli", "The timeline of what was received last."),
            counter("last_msg_send_time", "When the last message was sent.")
                .of("extract(epoch FROM last_msg_send_time)"),
            counter(
                "last_msg_receipt_time",
                "When the last message was received.",
            )
            .of("extract(epoch FROM last_msg_receipt_time)"),
            counter("latest_end_lsn", "What was confirmed last, in bytes.")
                .of("(latest_end_lsn - '0/0') % (2 ^ 52)::bigint"),
            counter("latest_end_time", "When something was confirmed last.")
                .of("extract(epoch FROM latest_end_time)"),
            gauge(
                "upstream_node",
                "The number of the upstream node, where repmgr named the slot.",
            )
            .of("substring(slot_name FROM 'repmgr_slot_([0-9]*)')")
            .if_known(),
        ],
        from: "pg_stat_wal_receiver WHERE slot_name IS NOT NULL AND conninfo LIKE '%host=%'",
        ..TABLE
    },
    Table {
        collector: "wal",
        prefixes: &["pg_wal_"],
        metrics: &[
            gauge("segments", "WAL files.").of("count(*)"),
            gauge("size_bytes", "What the WAL has on the disk.")
                .of("sum(size)")
                .if_known(),
        ],
        from: "pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'",
        ..TABLE
    },
    Table {
        collector: "xlog_location",
        prefixes: &["pg_xlog_location_"],
        metrics: &[gauge("bytes", "Position in the WAL in bytes.").of(
            "(CASE WHEN pg_is_in_recovery()
                    THEN pg_last_xlog_replay_location() ELSE pg_current_xlog_location() END - '0/0')
                    % (2 ^ 52)::bigint",
        )],
        until: [10, 0, 0],
        ..TABLE
    },
];

/// The texts of `stat_statements`, which are asked for by a switch.
pub(super) const STATEMENT_TEXTS: &str = "stat_statements.include_query";

#[cfg(test)]
mod tests {
    use protos::prometheus::exposition::Exposition;

    use super::*;
    use crate::sql::Rows;

    #[test]
    fn a_vacuum_without_a_beginning_is_left_out() {
        let vacuums = tables().find(|table| table.collector == "stat_activity_autovacuum");
        let mut page = Exposition::new();
        let rows = Rows::of(&[], &[&["orders", "-"], &["customers", "5"]]);
        vacuums.unwrap().write([15, 0, 0], &rows, &[], &mut page);
        let text = page.finish();
        let sample = "pg_stat_activity_autovacuum_timestamp_seconds{relname=\"customers\"} 5\n";
        assert!(text.ends_with(sample) && !text.contains("orders"), "{text}");
    }

    #[test]
    fn the_usual_collectors_are_there() {
        assert!(DEFAULT.is_sorted());
        for name in DEFAULT {
            assert!(tables().any(|table| table.collector == *name), "{name}");
        }
    }
}
