//! What is asked of each PostgreSQL server, and the metrics that the answers become.

use crate::sql::{TABLE, Table, counter, gauge, untyped};

/// What every data source shows, with the label `server`.
pub(super) const SERVER: &[Table] = &[
    Table {
        prefixes: &["pg_replication_slots_"],
        labels: &[("slot_name", "slot_name"), ("database", "database")],
        metrics: &[
            gauge("active", "Whether somebody uses the slot.").of("active::int"),
            gauge(
                "pg_wal_lsn_diff",
                "Bytes of WAL that are kept for the slot.",
            )
            .of("coalesce(pg_wal_lsn_diff(
                    CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn()
                        ELSE pg_current_wal_lsn() END,
                    restart_lsn), 'NaN')"),
        ],
        from: "pg_replication_slots",
        ..TABLE
    },
    Table {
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
            gauge("count", "Connections in this state.").of("a.connections"),
            gauge(
                "max_tx_duration",
                "Seconds since the oldest transaction began.",
            )
            .of("a.oldest"),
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
    Table {
        prefixes: &["pg_stat_archiver_"],
        metrics: &[
            counter("archived_count", "WAL files that were archived."),
            counter(
                "failed_count",
                "Attempts to archive a WAL file that failed.",
            ),
            gauge(
                "last_archive_age",
                "Seconds since a WAL file was archived last.",
            )
            .of("coalesce(extract(epoch FROM now() - last_archived_time), 'NaN')"),
        ],
        from: "pg_stat_archiver",
        ..TABLE
    },
    Table {
        prefixes: &["pg_stat_database_conflicts_"],
        labels: &[("datid", "datid"), ("datname", "datname")],
        metrics: &[
            counter(
                "confl_tablespace",
                "Queries that a dropped tablespace ended.",
            ),
            counter("confl_lock", "Queries that a lock's timeout ended."),
            counter("confl_snapshot", "Queries that an old snapshot ended."),
            counter("confl_bufferpin", "Queries that a pinned buffer ended."),
            counter("confl_deadlock", "Queries that a deadlock ended."),
            untyped(
                "confl_active_logicalslot",
                "Uses of logical slots that were ended.",
            )
            .since([16, 0, 0]),
        ],
        from: "pg_stat_database_conflicts",
        ..TABLE
    },
    Table {
        prefixes: &["pg_stat_replication_"],
        // One standby can have several connections, as pg_basebackup has.
        labels: &[
            ("application_name", "r.application_name"),
            ("client_addr", "host(r.client_addr)"),
            ("state", "r.state"),
            ("slot_name", "s.slot_name"),
        ],
        metrics: &[
            gauge("pg_current_wal_lsn_bytes", "Position in the WAL in bytes.")
                .of("max(w.lsn - '0/0')"),
            gauge("pg_wal_lsn_diff", "Bytes that the standby is behind.")
                .of("coalesce(max(w.lsn - r.replay_lsn), 'NaN')"),
            untyped("reply_time", "When the standby answered last.")
                .of("trunc(extract(epoch FROM max(r.reply_time)))")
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

    /// What postgres_exporter 0.19 and 0.20 show of a server of version 15.
    const ORIGINAL: &str = include_str!("original.txt");

    #[test]
    fn nothing_of_the_original_is_missing() {
        assert_eq!(
            missing(ORIGINAL, &[SERVER, COLLECTORS, RELATIONS], [15, 0, 0]),
            [""; 0]
        );
    }
}
