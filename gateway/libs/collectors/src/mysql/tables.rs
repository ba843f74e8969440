//! Declarative metric definitions for MySQL and MariaDB tables.

use super::connection::MARIADB;
use crate::sql::{ColumnMetric, MetricQuery, TABLE, counter, gauge};

/// Condition that excludes the system databases.
pub(super) const USERS: &str =
    "table_schema NOT IN ('mysql', 'performance_schema', 'information_schema', 'sys')";

const OF_A_USER: &[(&str, &str)] = &[("mysql_user", "user"), ("hostmask", "host")];

/// The optional privileges part of the `mysql.user` collector.
pub(super) const PRIVILEGES: &str = "mysql.user.privileges";

const fn privilege(name: &'static str, sql: &'static str) -> ColumnMetric {
    gauge(name, "Whether the user has this global privilege.").with_sql(sql)
}

const TABLESPACES: MetricQuery = MetricQuery {
    prefixes: &["mysql_info_schema_innodb_tablespace_"],
    metrics: &[gauge("space_info", "ID of the tablespace.").with_sql("space")],
    ..TABLE
};

const TABLESPACE_SIZES: MetricQuery = MetricQuery {
    prefixes: &["mysql_info_schema_innodb_tablespace_"],
    labels: &[("tablespace_name", "name")],
    metrics: &[
        gauge(
            "file_size_bytes",
            "Apparent size of the tablespace file, in bytes.",
        )
        .with_sql("file_size"),
        gauge(
            "allocated_size_bytes",
            "Disk space allocated to the tablespace file, in bytes.",
        )
        .with_sql("allocated_size"),
    ],
    ..TABLE
};

/// Ordered by collector.
pub(super) const TABLES: &[MetricQuery] = &[
    MetricQuery {
        collector: "auto_increment.columns",
        prefixes: &["mysql_info_schema_"],
        labels: &[
            ("schema", "t.table_schema"),
            ("table", "t.table_name"),
            ("column", "c.column_name"),
        ],
        metrics: &[
            gauge(
                "auto_increment_column",
                "Next auto-increment value of the column.",
            )
            .with_sql("t.auto_increment"),
            gauge(
                "auto_increment_column_max",
                "Maximum value of the auto-increment column.",
            )
            .with_sql(
                "pow(2, CASE c.data_type WHEN 'tinyint' THEN 7 WHEN 'smallint' THEN 15
                    WHEN 'mediumint' THEN 23 WHEN 'int' THEN 31 ELSE 63 END
                    + (c.column_type LIKE '%unsigned%')) - 1",
            ),
        ],
        from: "information_schema.tables t
            JOIN information_schema.columns c
                ON c.table_schema = t.table_schema AND c.table_name = t.table_name
            WHERE t.auto_increment IS NOT NULL AND c.extra = 'auto_increment'",
        ..TABLE
    },
    MetricQuery {
        collector: "heartbeat",
        prefixes: &["mysql_heartbeat_"],
        labels: &[("server_id", "server_id")],
        metrics: &[
            gauge("now_timestamp_seconds", "Current Unix time on the server.")
                .with_sql("unix_timestamp({now})"),
            gauge(
                "stored_timestamp_seconds",
                "Unix time stored in the heartbeat table.",
            )
            .with_sql("unix_timestamp(ts)"),
        ],
        from: "{heartbeat}",
        ..TABLE
    },
    MetricQuery {
        collector: "info_schema.innodb_cmp",
        prefixes: &["mysql_info_schema_innodb_cmp_"],
        labels: &[("page_size", "page_size")],
        metrics: &[
            counter("compress_ops_total", "Page compression attempts.").with_sql("compress_ops"),
            counter("compress_ops_ok_total", "Successful page compressions.")
                .with_sql("compress_ops_ok"),
            counter(
                "compress_time_seconds_total",
                "Time spent compressing pages, in seconds.",
            )
            .with_sql("compress_time"),
            counter("uncompress_ops_total", "Page decompressions.").with_sql("uncompress_ops"),
            counter(
                "uncompress_time_seconds_total",
                "Time spent decompressing pages, in seconds.",
            )
            .with_sql("uncompress_time"),
        ],
        from: "information_schema.innodb_cmp",
        ..TABLE
    },
    MetricQuery {
        collector: "info_schema.innodb_cmpmem",
        prefixes: &["mysql_info_schema_innodb_cmpmem_"],
        labels: &[
            ("page_size", "page_size"),
            ("buffer_pool", "buffer_pool_instance"),
        ],
        metrics: &[
            counter("pages_used_total", "Blocks in use.").with_sql("pages_used"),
            counter("pages_free_total", "Free blocks.").with_sql("pages_free"),
            counter("relocation_ops_total", "Block relocations.").with_sql("relocation_ops"),
            counter(
                "relocation_time_seconds_total",
                "Time spent relocating blocks, in seconds.",
            )
            .with_sql("relocation_time / 1000"),
        ],
        from: "information_schema.innodb_cmpmem",
        ..TABLE
    },
    MetricQuery {
        collector: "info_schema.innodb_tablespaces",
        labels: &[
            ("tablespace_name", "name"),
            ("file_format", "'NONE'"),
            ("row_format", "ifnull(row_format, 'NONE')"),
            ("space_type", "ifnull(space_type, 'NONE')"),
        ],
        from: "information_schema.innodb_tablespaces",
        since: [8, 0, 0],
        until: [MARIADB, 0, 0],
        ..TABLESPACES
    },
    MetricQuery {
        collector: "info_schema.innodb_tablespaces",
        labels: &[
            ("tablespace_name", "name"),
            ("file_format", "'NONE'"),
            ("row_format", "ifnull(row_format, 'NONE')"),
            ("space_type", "''"),
        ],
        from: "information_schema.innodb_sys_tablespaces",
        since: [MARIADB, 0, 0],
        ..TABLESPACES
    },
    MetricQuery {
        collector: "info_schema.innodb_tablespaces",
        from: "information_schema.innodb_tablespaces",
        since: [8, 0, 0],
        until: [MARIADB, 0, 0],
        ..TABLESPACE_SIZES
    },
    MetricQuery {
        collector: "info_schema.innodb_tablespaces",
        from: "information_schema.innodb_sys_tablespaces",
        since: [MARIADB, 0, 0],
        ..TABLESPACE_SIZES
    },
    MetricQuery {
        collector: "info_schema.replica_host",
        prefixes: &["mysql_info_schema_replica_host_"],
        labels: &[
            ("server_id", "server_id"),
            (
                "role",
                "if(session_id = 'MASTER_SESSION_ID', 'writer', 'reader')",
            ),
        ],
        metrics: &[
            gauge("cpu_percent", "CPU usage, in percent.").with_sql("cpu"),
            gauge(
                "replica_latency_seconds",
                "Latency between the source and the replica, in seconds.",
            )
            .with_sql("master_slave_latency_in_microseconds / 1e6"),
            gauge("lag_seconds", "Replica lag, in seconds.")
                .with_sql("replica_lag_in_milliseconds / 1e3"),
            gauge("log_stream_speed", "Log stream speed, in KiB per second.")
                .with_sql("log_stream_speed_in_kib_per_second"),
            gauge("replay_latency_seconds", "Replay latency, in seconds.")
                .with_sql("current_replay_latency_in_microseconds / 1e6"),
        ],
        from: "information_schema.replica_host_status",
        ..TABLE
    },
    MetricQuery {
        collector: "info_schema.schemastats",
        prefixes: &["mysql_info_schema_schema_statistics_"],
        labels: &[("schema", "table_schema")],
        metrics: &[
            counter("rows_read_total", "Rows read.").with_sql("sum(rows_read)"),
            counter("rows_changed_total", "Rows changed.").with_sql("sum(rows_changed)"),
            counter(
                "rows_changed_x_indexes_total",
                "Rows changed, multiplied by the number of indexes changed.",
            )
            .with_sql("sum(rows_changed_x_indexes)"),
        ],
        from: "information_schema.table_statistics GROUP BY table_schema",
        ..TABLE
    },
    MetricQuery {
        collector: "info_schema.tables",
        prefixes: &["mysql_info_schema_"],
        labels: &[
            ("schema", "table_schema"),
            ("table", "table_name"),
            ("type", "table_type"),
            ("engine", "ifnull(engine, 'NONE')"),
            ("row_format", "ifnull(row_format, 'NONE')"),
            ("create_options", "ifnull(create_options, 'NONE')"),
        ],
        metrics: &[gauge("table_version", "The version of the table's file.").with_sql("version")],
        from: "information_schema.tables WHERE {tables}",
        ..TABLE
    },
    MetricQuery {
        collector: "info_schema.tables",
        prefixes: &["mysql_info_schema_"],
        labels: &[("schema", "table_schema"), ("table", "table_name")],
        metrics: &[
            gauge("table_rows", "Estimated number of rows."),
            gauge("table_size", "Size of a table component, in bytes.")
                .with_sql("data_length")
                .with("component", "data_length"),
            gauge("table_size", "Size of a table component, in bytes.")
                .with_sql("index_length")
                .with("component", "index_length"),
            gauge("table_size", "Size of a table component, in bytes.")
                .with_sql("data_free")
                .with("component", "data_free"),
        ],
        from: "information_schema.tables WHERE {tables}",
        ..TABLE
    },
    MetricQuery {
        collector: "info_schema.tablestats",
        prefixes: &["mysql_info_schema_table_statistics_"],
        labels: &[("schema", "table_schema"), ("table", "table_name")],
        metrics: &[
            counter("rows_read_total", "Rows read.").with_sql("rows_read"),
            counter("rows_changed_total", "Rows changed.").with_sql("rows_changed"),
            counter(
                "rows_changed_x_indexes_total",
                "Rows changed, multiplied by the number of indexes changed.",
            )
            .with_sql("rows_changed_x_indexes"),
        ],
        from: "information_schema.table_statistics",
        ..TABLE
    },
    MetricQuery {
        collector: "mysql.user",
        prefixes: &["mysql_mysql_"],
        labels: OF_A_USER,
        metrics: &[
            gauge(
                "max_questions",
                "The user's limit on queries per hour, or 0 if unlimited.",
            ),
            gauge(
                "max_updates",
                "The user's limit on updates per hour, or 0 if unlimited.",
            ),
            gauge(
                "max_connections",
                "The user's limit on connections per hour, or 0 if unlimited.",
            ),
            gauge(
                "max_user_connections",
                "The user's limit on concurrent connections, or 0 if unlimited.",
            ),
        ],
        from: "mysql.user",
        ..TABLE
    },
    MetricQuery {
        collector: PRIVILEGES,
        prefixes: &["mysql_mysql_"],
        labels: OF_A_USER,
        metrics: &[
            privilege("select_priv", "select_priv = 'Y'"),
            privilege("insert_priv", "insert_priv = 'Y'"),
            privilege("update_priv", "update_priv = 'Y'"),
            privilege("delete_priv", "delete_priv = 'Y'"),
            privilege("create_priv", "create_priv = 'Y'"),
            privilege("drop_priv", "drop_priv = 'Y'"),
            privilege("reload_priv", "reload_priv = 'Y'"),
            privilege("shutdown_priv", "shutdown_priv = 'Y'"),
            privilege("process_priv", "process_priv = 'Y'"),
            privilege("file_priv", "file_priv = 'Y'"),
            privilege("grant_priv", "grant_priv = 'Y'"),
            privilege("references_priv", "references_priv = 'Y'"),
            privilege("index_priv", "index_priv = 'Y'"),
            privilege("alter_priv", "alter_priv = 'Y'"),
            privilege("show_db_priv", "show_db_priv = 'Y'"),
            privilege("super_priv", "super_priv = 'Y'"),
            privilege("create_tmp_table_priv", "create_tmp_table_priv = 'Y'"),
            privilege("lock_tables_priv", "lock_tables_priv = 'Y'"),
            privilege("execute_priv", "execute_priv = 'Y'"),
            privilege("repl_slave_priv", "repl_slave_priv = 'Y'"),
            privilege("repl_client_priv", "repl_client_priv = 'Y'"),
            privilege("create_view_priv", "create_view_priv = 'Y'"),
            privilege("show_view_priv", "show_view_priv = 'Y'"),
            privilege("create_routine_priv", "create_routine_priv = 'Y'"),
            privilege("alter_routine_priv", "alter_routine_priv = 'Y'"),
            privilege("create_user_priv", "create_user_priv = 'Y'"),
            privilege("event_priv", "event_priv = 'Y'"),
            privilege("trigger_priv", "trigger_priv = 'Y'"),
            privilege("create_tablespace_priv", "create_tablespace_priv = 'Y'"),
        ],
        from: "mysql.user",
        ..TABLE
    },
    MetricQuery {
        collector: "sys.user_summary",
        prefixes: &["mysql_sys_"],
        labels: &[("user", "user")],
        metrics: &[
            counter("statements_total", "Statements.").with_sql("statements"),
            counter(
                "statement_latency",
                "Total statement execution time, in seconds.",
            )
            .with_sql("statement_latency / 1e12"),
            counter("table_scans_total", "Full table scans.").with_sql("table_scans"),
            counter("file_ios_total", "File I/O operations.").with_sql("file_ios"),
            counter(
                "file_io_seconds_total",
                "Time spent on file I/O, in seconds.",
            )
            .with_sql("file_io_latency / 1e12"),
            gauge("current_connections", "Connections."),
            counter("connections_total", "Connections opened.").with_sql("total_connections"),
            counter(
                "unique_hosts_total",
                "Distinct hosts that the user connected from.",
            )
            .with_sql("unique_hosts"),
            gauge("current_memory_bytes", "Bytes in use.").with_sql("current_memory"),
            counter("memory_allocated_bytes_total", "Bytes allocated.")
                .with_sql("total_memory_allocated"),
        ],
        from: "sys.x$user_summary",
        ..TABLE
    },
];

#[cfg(test)]
mod tests {
    use super::{super::performance::PERFORMANCE, *};
    use crate::sql::missing;

    /// The metrics of mysqld_exporter 0.20 for MariaDB 10.11, except those from `SHOW` statements
    /// and tables with variable columns.
    const ORIGINAL: &str = include_str!("original.txt");

    #[test]
    fn covers_all_mysqld_exporter_metrics() {
        let missing = missing(ORIGINAL, &[TABLES, PERFORMANCE], [MARIADB + 10, 11, 0]);
        // MariaDB lacks this column, and mysqld_exporter reports zero.
        assert_eq!(
            missing,
            ["mysql_perf_schema_events_statements_cpu_time_seconds_total counter"]
        );
    }
}
