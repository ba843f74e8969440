//! What the first data source shows of its database's tables and indexes.

use crate::sql::{TABLE, Table, counter, gauge};

const OF_A_TABLE: &[(&str, &str)] = &[
    ("datname", "current_database()"),
    ("schemaname", "schemaname"),
    ("relname", "relname"),
];

/// A name is known only in the database that one is connected to.
const RELATION: &str = "CASE WHEN v.datname = current_database() THEN v.relid::regclass::text
    ELSE v.relid::text END";

/// By collectors.
pub(super) const RELATIONS: &[Table] = &[
    Table {
        collector: "stat_progress_vacuum",
        prefixes: &["pg_stat_progress_vacuum_"],
        labels: &[
            ("datname", "v.datname"),
            ("relname", RELATION),
            ("phase", "p.phase"),
        ],
        metrics: &[gauge("phase", "Whether the vacuum is there.").of("(v.phase = p.phase)::int")],
        from: "pg_stat_progress_vacuum v
            CROSS JOIN (VALUES ('initializing'), ('scanning heap'), ('vacuuming indexes'),
                ('vacuuming heap'), ('cleaning up indexes'), ('truncating heap'),
                ('performing final cleanup')) p (phase)",
        ..TABLE
    },
    Table {
        collector: "stat_progress_vacuum",
        prefixes: &["pg_stat_progress_vacuum_"],
        labels: &[("datname", "v.datname"), ("relname", RELATION)],
        metrics: &[
            gauge("heap_blks", "Blocks of the table.").of("heap_blks_total"),
            gauge("heap_blks_scanned", "Blocks that were scanned."),
            gauge("heap_blks_vacuumed", "Blocks that were vacuumed."),
            gauge("index_vacuums", "Rounds through the indexes.").of("index_vacuum_count"),
            gauge(
                "max_dead_tuples",
                "Dead rows that fit before a round through the indexes.",
            )
            .until([17, 0, 0]),
            gauge(
                "max_dead_tuples",
                "Bytes of dead rows that fit before such a round.",
            )
            .of("max_dead_tuple_bytes")
            .since([17, 0, 0]),
            gauge("num_dead_tuples", "Dead rows since the last round.").until([17, 0, 0]),
            gauge(
                "num_dead_tuples",
                "Bytes of dead rows since the last round.",
            )
            .of("dead_tuple_bytes")
            .since([17, 0, 0]),
        ],
        from: "pg_stat_progress_vacuum v",
        ..TABLE
    },
    Table {
        collector: "stat_user_tables",
        prefixes: &["pg_stat_user_tables_"],
        labels: OF_A_TABLE,
        metrics: &[
            counter("seq_scan", "Scans of the whole table."),
            counter("seq_tup_read", "Rows that scans of the whole table read."),
            counter("idx_scan", "Scans of indexes."),
            counter("idx_tup_fetch", "Rows that were fetched by an index."),
            counter("n_tup_ins", "Rows that were inserted."),
            counter("n_tup_upd", "Rows that were updated."),
            counter("n_tup_del", "Rows that were deleted."),
            counter(
                "n_tup_hot_upd",
                "Rows that were updated without the indexes.",
            ),
            gauge("n_live_tup", "Live rows, as estimated."),
            gauge("n_dead_tup", "Dead rows, as estimated."),
            gauge(
                "n_mod_since_analyze",
                "Rows that changed since the last analysis.",
            ),
            gauge("last_vacuum", "When somebody vacuumed the table last.")
                .of("trunc(extract(epoch FROM last_vacuum))"),
            gauge(
                "last_autovacuum",
                "When the server vacuumed the table last.",
            )
            .of("trunc(extract(epoch FROM last_autovacuum))"),
            gauge("last_analyze", "When somebody analysed the table last.")
                .of("trunc(extract(epoch FROM last_analyze))"),
            gauge(
                "last_autoanalyze",
                "When the server analysed the table last.",
            )
            .of("trunc(extract(epoch FROM last_autoanalyze))"),
            counter("vacuum_count", "How often somebody vacuumed the table."),
            counter(
                "autovacuum_count",
                "How often the server vacuumed the table.",
            ),
            counter("analyze_count", "How often somebody analysed the table."),
            counter(
                "autoanalyze_count",
                "How often the server analysed the table.",
            ),
            gauge("index_size_bytes", "What the indexes have on the disk.")
                .of("pg_indexes_size(relid)"),
            gauge("table_size_bytes", "What the table has on the disk.").of("pg_table_size(relid)"),
        ],
        from: "pg_stat_user_tables",
        ..TABLE
    },
    Table {
        collector: "statio_user_indexes",
        prefixes: &["pg_statio_user_indexes_"],
        labels: &[
            ("schemaname", "schemaname"),
            ("relname", "relname"),
            ("indexrelname", "indexrelname"),
        ],
        metrics: &[
            counter("idx_blks_read_total", "Blocks of the index that were read.")
                .of("idx_blks_read"),
            counter(
                "idx_blks_hit_total",
                "Blocks of the index that were in the cache.",
            )
            .of("idx_blks_hit"),
        ],
        from: "pg_statio_user_indexes",
        ..TABLE
    },
    Table {
        collector: "statio_user_tables",
        prefixes: &["pg_statio_user_tables_"],
        labels: OF_A_TABLE,
        metrics: &[
            counter("heap_blocks_read", "Blocks of the table that were read.").of("heap_blks_read"),
            counter(
                "heap_blocks_hit",
                "Blocks of the table that were in the cache.",
            )
            .of("heap_blks_hit"),
            counter("idx_blocks_read", "Blocks of its indexes that were read.").of("idx_blks_read"),
            counter(
                "idx_blocks_hit",
                "Blocks of its indexes that were in the cache.",
            )
            .of("idx_blks_hit"),
            counter(
                "toast_blocks_read",
                "Blocks of its TOAST table that were read.",
            )
            .of("toast_blks_read"),
            counter(
                "toast_blocks_hit",
                "Blocks of its TOAST table that were in the cache.",
            )
            .of("toast_blks_hit"),
            counter(
                "tidx_blocks_read",
                "Blocks of its TOAST table's index that were read.",
            )
            .of("tidx_blks_read"),
            counter(
                "tidx_blocks_hit",
                "Blocks of its TOAST table's index that were in the cache.",
            )
            .of("tidx_blks_hit"),
        ],
        from: "pg_statio_user_tables",
        ..TABLE
    },
];
