//! Metric definitions that are collected from every PostgreSQL server.

use crate::sql::{MetricQuery, TABLE, counter, gauge, untyped};

/// These metrics have the `server` label.
pub(super) const SERVER: &[MetricQuery] = &[
    MetricQuery {
        prefixes: &["pg_replication_slots_"],
        labels: &[("slot_name", "slot_name"), ("database", "database")],
        metrics: &[
            gauge("active", "Whether the slot is in use.").with_sql("active::int"),
            gauge("pg_wal_lsn_diff", "Bytes of WAL retained for the slot.").with_sql(
                "coalesce(pg_wal_lsn_diff(
                    CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn()
                        ELSE pg_current_wal_lsn() END,
                    restart_lsn), 'NaN')",
            ),
        ],
        from: "pg_replication_slots",
        ..TABLE
    },
    MetricQuery {
        prefixes: &["pg_stat_activity_"],
        labels: &[
            ("datname", "d.datname"),
            ("state", "s.state"),
            ("usename", "a.usename"),
            ("application_name", "a.application_name"),
            ("backend_type", "a.backend_type"),
            ("wait_event_type", "a.wait_event_type"),
            ("wait_event", "a.wait_event"),
        ],
        metrics: &[
            gauge("count", "Connections in this state.").with_sql("a.connections"),
            gauge(
                "max_tx_duration",
                "Seconds since the oldest transaction began.",
            )
            .with_sql("a.oldest"),
        ],
        from: "pg_database d
            CROSS JOIN (VALUES ('active'), ('idle'), ('idle in transaction'),
                ('idle in transaction (aborted)'), ('fastpath function call'),
                ('disabled')) s (state)
            LEFT JOIN (
                SELECT datname, state, usename, application_name, backend_type, wait_event_type,
                    wait_event, count(*) AS connections,
                    max(extract(epoch FROM now() - xact_start)) AS oldest
                FROM pg_stat_activity WHERE pid <> pg_backend_pid() GROUP BY 1, 2, 3, 4, 5, 6, 7
            ) a ON a.datname = d.datname AND a.state = s.state",
        ..TABLE
    },
    MetricQuery {
        prefixes: &["pg_stat_archiver_"],
        metrics: &[
            counter("archived_count", "WAL files archived."),
            counter("failed_count", "Failed attempts to archive a WAL file."),
            gauge(
                "last_archive_age",
                "Seconds since a WAL file was last archived.",
            )
            .with_sql("coalesce(extract(epoch FROM now() - last_archived_time), 'NaN')"),
        ],
        from: "pg_stat_archiver",
        ..TABLE
    },
    MetricQuery {
        prefixes: &["pg_stat_database_conflicts_"],
        labels: &[("datid", "datid"), ("datname", "datname")],
        metrics: &[
            counter(
                "confl_tablespace",
                "Queries cancelled because of dropped tablespaces.",
            ),
            counter("confl_lock", "Queries cancelled because of lock timeouts."),
            counter(
                "confl_snapshot",
                "Queries cancelled because of old snapshots.",
            ),
            counter(
                "confl_bufferpin",
                "Queries cancelled because of pinned buffers.",
            ),
            counter("confl_deadlock", "Queries cancelled because of deadlocks."),
            untyped(
                "confl_active_logicalslot",
                "Uses of logical slots that were cancelled.",
            )
            .since([16, 0, 0]),
        ],
        from: "pg_stat_database_conflicts",
        ..TABLE
    },
    MetricQuery {
        prefixes: &["pg_stat_replication_"],
        // A standby can have several connections, as pg_basebackup does.
        labels: &[
            ("application_name", "r.application_name"),
            ("client_addr", "host(r.client_addr)"),
            ("state", "r.state"),
            ("slot_name", "s.slot_name"),
        ],
        metrics: &[
            gauge(
                "pg_current_wal_lsn_bytes",
                "Current WAL position, in bytes.",
            )
            .with_sql("max(w.lsn - '0/0')"),
            gauge("pg_wal_lsn_diff", "Replay lag of the standby, in bytes.")
                .with_sql("coalesce(max(w.lsn - r.replay_lsn), 'NaN')"),
            untyped("reply_time", "Unix time of the standby's last reply.")
                .with_sql("trunc(extract(epoch FROM max(r.reply_time)))")
                .since([12, 0, 0])
                .if_known(),
        ],
        from: "pg_stat_replication r
            LEFT JOIN pg_replication_slots s ON s.active_pid = r.pid
            CROSS JOIN (SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn()
                ELSE pg_current_wal_lsn() END AS lsn) w
            GROUP BY 1, 2, 3, 4",
        ..TABLE
    },
];

#[cfg(test)]
mod tests {
    use super::{
        super::{collectors::COLLECTORS, relations::RELATIONS},
        *,
    };
    use crate::sql::missing;

    /// The metrics of postgres_exporter 0.19 and 0.20 for PostgreSQL 15.
    const ORIGINAL: &str = include_str!("original.txt");

    #[test]
    fn covers_all_postgres_exporter_metrics() {
        assert_eq!(
            missing(ORIGINAL, &[SERVER, COLLECTORS, RELATIONS], [15, 0, 0]),
            [""; 0]
        );
    }
}
