//! Metric definitions for the tables and indexes of the first data source's database.

use crate::sql::{MetricQuery, TABLE, counter, gauge};

const OF_A_TABLE: &[(&str, &str)] = &[
    ("datname", "current_database()"),
    ("schemaname", "schemaname"),
    ("relname", "relname"),
];

/// A relation's name can be resolved only in the connected database.
const RELATION: &str = "CASE WHEN v.datname = current_database() THEN v.relid::regclass::text
    ELSE v.relid::text END";

/// Ordered by collector.
pub(super) const RELATIONS: &[MetricQuery] = &[
    MetricQuery {
        collector: "stat_progress_vacuum",
        prefixes: &["pg_stat_progress_vacuum_"],
        labels: &[
            ("datname", "v.datname"),
            ("relname", RELATION),
            ("phase", "p.phase"),
        ],
        metrics: &[gauge("phase", "Whether the vacuum is in the given phase.")
            .with_sql("(v.phase = p.phase)::int")],
        from: "pg_stat_progress_vacuum v
            CROSS JOIN (VALUES ('initializing'), ('scanning heap'), ('vacuuming indexes'),
                ('vacuuming heap'), ('cleaning up indexes'), ('truncating heap'),
                ('performing final cleanup')) p (phase)",
        ..TABLE
    },
    MetricQuery {
        collector: "stat_progress_vacuum",
        prefixes: &["pg_stat_progress_vacuum_"],
        labels: &[("datname", "v.datname"), ("relname", RELATION)],
        metrics: &[
            gauge("heap_blks", "Total heap blocks of the table.").with_sql("heap_blks_total"),
            gauge("heap_blks_scanned", "Heap blocks scanned."),
            gauge("heap_blks_vacuumed", "Heap blocks vacuumed."),
            gauge("index_vacuums", "Completed index vacuum cycles.").with_sql("index_vacuum_count"),
            gauge(
                "max_dead_tuples",
                "Dead tuples that can be stored before an index vacuum cycle.",
            )
            .until([17, 0, 0]),
            gauge(
                "max_dead_tuples",
                "Bytes of dead tuples that can be stored before an index vacuum cycle.",
            )
            .with_sql("max_dead_tuple_bytes")
            .since([17, 0, 0]),
            gauge(
                "num_dead_tuples",
                "Dead tuples collected since the last index vacuum cycle.",
            )
            .until([17, 0, 0]),
            gauge(
                "num_dead_tuples",
                "Bytes of dead tuples collected since the last index vacuum cycle.",
            )
            .with_sql("dead_tuple_bytes")
            .since([17, 0, 0]),
        ],
        from: "pg_stat_progress_vacuum v",
        ..TABLE
    },
    MetricQuery {
        collector: "stat_user_tables",
        prefixes: &["pg_stat_user_tables_"],
        labels: OF_A_TABLE,
        metrics: &[
            counter("seq_scan", "Sequential scans."),
            counter("seq_tup_read", "Rows read by sequential scans."),
            counter("idx_scan", "Index scans."),
            counter("idx_tup_fetch", "Rows fetched by index scans."),
            counter("n_tup_ins", "Rows inserted."),
            counter("n_tup_upd", "Rows updated."),
            counter("n_tup_del", "Rows deleted."),
            counter(
                "n_tup_hot_upd",
                "Rows updated without an index change (HOT updates).",
            ),
            gauge("n_live_tup", "Estimated number of live rows."),
            gauge("n_dead_tup", "Estimated number of dead rows."),
            gauge(
                "n_mod_since_analyze",
                "Estimated number of rows changed since the last analyze.",
            ),
            gauge("last_vacuum", "Unix time of the last manual vacuum.")
                .with_sql("trunc(extract(epoch FROM last_vacuum))"),
            gauge("last_autovacuum", "Unix time of the last autovacuum.")
                .with_sql("trunc(extract(epoch FROM last_autovacuum))"),
            gauge("last_analyze", "Unix time of the last manual analyze.")
                .with_sql("trunc(extract(epoch FROM last_analyze))"),
            gauge(
                "last_autoanalyze",
                "Unix time of the last automatic analyze.",
            )
            .with_sql("trunc(extract(epoch FROM last_autoanalyze))"),
            counter("vacuum_count", "Number of manual vacuums."),
            counter("autovacuum_count", "Number of autovacuums."),
            counter("analyze_count", "Number of manual analyzes."),
            counter("autoanalyze_count", "Number of automatic analyzes."),
            gauge(
                "index_size_bytes",
                "Disk space used by the table's indexes, in bytes.",
            )
            .with_sql("pg_indexes_size(relid)"),
            gauge(
                "table_size_bytes",
                "Disk space used by the table, in bytes.",
            )
            .with_sql("pg_table_size(relid)"),
        ],
        from: "pg_stat_user_tables",
        ..TABLE
    },
    MetricQuery {
        collector: "statio_user_indexes",
        prefixes: &["pg_statio_user_indexes_"],
        labels: &[
            ("schemaname", "schemaname"),
            ("relname", "relname"),
            ("indexrelname", "indexrelname"),
        ],
        metrics: &[
            counter("idx_blks_read_total", "Index blocks read from disk.")
                .with_sql("idx_blks_read"),
            counter(
                "idx_blks_hit_total",
                "Index blocks found in the buffer cache.",
            )
            .with_sql("idx_blks_hit"),
        ],
        from: "pg_statio_user_indexes",
        ..TABLE
    },
    MetricQuery {
        collector: "statio_user_tables",
        prefixes: &["pg_statio_user_tables_"],
        labels: OF_A_TABLE,
        metrics: &[
            counter("heap_blocks_read", "Heap blocks read from disk.").with_sql("heap_blks_read"),
            counter("heap_blocks_hit", "Heap blocks found in the buffer cache.")
                .with_sql("heap_blks_hit"),
            counter("idx_blocks_read", "Index blocks read from disk.").with_sql("idx_blks_read"),
            counter("idx_blocks_hit", "Index blocks found in the buffer cache.")
                .with_sql("idx_blks_hit"),
            counter("toast_blocks_read", "TOAST blocks read from disk.")
                .with_sql("toast_blks_read"),
            counter(
                "toast_blocks_hit",
                "TOAST blocks found in the buffer cache.",
            )
            .with_sql("toast_blks_hit"),
            counter("tidx_blocks_read", "TOAST index blocks read from disk.")
                .with_sql("tidx_blks_read"),
            counter(
                "tidx_blocks_hit",
                "TOAST index blocks found in the buffer cache.",
            )
            .with_sql("tidx_blks_hit"),
        ],
        from: "pg_statio_user_tables",
        ..TABLE
    },
];
