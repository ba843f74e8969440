//! The SQL queries. Columns named `resource:NAME` and `point:NAME` become attributes.

pub(super) struct StatisticsQuery {
    /// The catalog group of the rows.
    pub(super) group: &'static str,
    pub(super) sql: &'static str,
}

pub(super) const DATABASE_NAMES: &str =
    "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate";

/// `pg_relation_size` waits for exclusive locks, so locked relations have no size. The timeouts
/// cover locks that are requested while a query runs.
pub(super) const FOR_DATABASE: [StatisticsQuery; 6] = [
    StatisticsQuery {
        group: "database",
        sql: "SELECT * FROM pg_stat_database WHERE datname = current_database()",
    },
    StatisticsQuery {
        group: "size",
        sql: "SELECT pg_database_size(current_database()) AS size, count(*) AS tables
            FROM pg_stat_user_tables",
    },
    StatisticsQuery {
        group: "table",
        sql: r#"SET LOCAL lock_timeout = '1s';
            SELECT schemaname || '.' || relname AS "resource:postgresql.table.name",
                CASE WHEN relid NOT IN (
                    SELECT relation FROM pg_locks JOIN pg_database d ON d.oid = database
                    WHERE locktype = 'relation' AND mode = 'AccessExclusiveLock'
                        AND datname = current_database()
                ) THEN pg_relation_size(relid) END AS size, *
            FROM pg_stat_user_tables
                JOIN pg_statio_user_tables USING (relid, schemaname, relname)"#,
    },
    // The resource has no schema, so equal names in several schemas are added up.
    StatisticsQuery {
        group: "index",
        sql: r#"SET LOCAL lock_timeout = '1s';
            SELECT relname AS "resource:postgresql.table.name",
                indexrelname AS "resource:postgresql.index.name",
                sum(CASE WHEN indexrelid NOT IN (
                    SELECT relation FROM pg_locks JOIN pg_database d ON d.oid = database
                    WHERE locktype = 'relation' AND mode = 'AccessExclusiveLock'
                        AND datname = current_database()
                ) THEN pg_relation_size(indexrelid) END) AS size, sum(idx_scan) AS idx_scan
            FROM pg_stat_user_indexes GROUP BY 1, 2"#,
    },
    StatisticsQuery {
        group: "function",
        sql: r#"SELECT funcname AS "point:function", sum(calls) AS calls
            FROM pg_stat_user_functions GROUP BY 1"#,
    },
    // Each database has its own `pg_class`. The server's query covers the shared relations.
    StatisticsQuery {
        group: "lock",
        sql: r#"SELECT relname AS "point:relation", mode AS "point:mode",
                locktype AS "point:lock_type", count(*) AS locks
            FROM pg_locks JOIN pg_class ON pg_class.oid = relation
                JOIN pg_database ON pg_database.oid = database
            WHERE datname = current_database() GROUP BY 1, 2, 3"#,
    },
];

pub(super) fn for_server(major_version: u32) -> [StatisticsQuery; 4] {
    let writer = if major_version < 17 {
        "SELECT * FROM pg_stat_bgwriter"
    } else {
        "SELECT buffers_alloc, buffers_clean, maxwritten_clean,
            buffers_written AS buffers_checkpoint,
            num_requested AS checkpoints_req, num_timed AS checkpoints_timed,
            sync_time AS checkpoint_sync_time, write_time AS checkpoint_write_time
        FROM pg_stat_bgwriter, pg_stat_checkpointer"
    };

    [
        StatisticsQuery {
            group: "writer",
            sql: writer,
        },
        StatisticsQuery {
            group: "server",
            sql: "SELECT current_setting('max_connections') AS max_connections,
                    extract(epoch FROM now() - last_archived_time) AS wal_age
                FROM pg_stat_archiver",
        },
        StatisticsQuery {
            group: "replication",
            sql: r#"SELECT coalesce(client_addr::text, 'unix') AS "point:replication_client",
                    max(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn()
                        ELSE pg_current_wal_lsn() END - replay_lsn) AS pending,
                    extract(epoch FROM max(write_lag)) AS write_lag,
                    extract(epoch FROM max(flush_lag)) AS flush_lag,
                    extract(epoch FROM max(replay_lag)) AS replay_lag
                FROM pg_stat_replication GROUP BY 1"#,
        },
        StatisticsQuery {
            group: "lock",
            sql: r#"SELECT relname AS "point:relation", mode AS "point:mode",
                    locktype AS "point:lock_type", count(*) AS locks
                FROM pg_locks JOIN pg_class ON pg_class.oid = relation
                WHERE database = 0 GROUP BY 1, 2, 3"#,
        },
    ]
}
