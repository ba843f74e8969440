"""The `postgres` exporter matches postgres_exporter on the same PostgreSQL server."""

from e2e.exporters_compare.databases import Postgres
from e2e.exporters_compare.exporters import (
    assert_same,
    start_builtin,
    start_upstream,
    upstream_suite,
)
from e2e.harness import Tool

MODULE = "github.com/prometheus-community/postgres_exporter@v0.19.0"
UPSTREAM = Tool.go("go/postgres_exporter", MODULE, "./cmd/postgres_exporter")
pytestmark = upstream_suite(UPSTREAM, "postgresql")

# The default collectors of both programs.
DEFAULT = (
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
)

COLLECTORS = (
    "database_wraparound",
    "long_running_transactions",
    "postmaster",
    "process_idle",
    "stat_activity_autovacuum",
    "stat_statements",
    "stat_wal_receiver",
    "statio_user_indexes",
)

SETUP = """
CREATE EXTENSION pg_stat_statements;
CREATE ROLE monitor LOGIN PASSWORD 'p@ssword';
GRANT pg_monitor TO monitor;
SELECT pg_create_physical_replication_slot('physical');
SELECT pg_create_logical_replication_slot('logical', 'pgoutput');
CREATE TABLE things (id int PRIMARY KEY, name text);
INSERT INTO things SELECT id, 'thing ' || id FROM generate_series(1, 10000) id;
SELECT count(*) FROM things;
DELETE FROM things WHERE id < 100;
VACUUM ANALYZE things;
"""

KNOWN = (
    # The upstream exporter's own process and self-metrics.
    r": (go|process|promhttp)_|postgres_exporter_build_info|postgres_exporter_config|pg_exporter_",
    r"value of pg_scrape_collector_duration_seconds",
    # Each exporter sees the other's sessions.
    r"pg_stat_activity_|pg_process_idle|pg_long_running|pg_locks_count|numbackends",
    # The name changed in release 0.20. Corten exposes both names.
    r"only here: pg_replication_slots?_(slot_|safe_|wal_status)",
    # Since 0.20, these are separate collectors upstream, without the label `server`.
    r"pg_scrape_collector_\w+\{'collector': '(settings|stat_activity|stat_archiver|stat_replication|replication_slots?)'\}",
    # Session settings differ between clients.
    r"value of pg_settings_extra_float_digits",
    # Unknown values are NaN before 0.20 and omitted since.
    r"only here: pg_(stat_archiver_last_archive_age|replication_slots_pg_wal_lsn_diff)",
    # The exporters' own statements change these counts.
    r"pg_stat_statements_",
)


def test_postgres_matches_upstream(testbed):
    server = testbed.adopt(Postgres(testbed, {"wal_level": "logical"}))
    server.sql(SETUP)
    source = f"postgresql://monitor:p%40ssword@127.0.0.1:{server.port}/postgres?sslmode=disable"
    arguments = {"data_source_names": [source], "enabled_collectors": DEFAULT + COLLECTORS}
    ours = start_builtin(testbed, "postgres", arguments)
    flags = (f"--collector.{name}" for name in COLLECTORS)
    theirs = start_upstream(testbed, UPSTREAM.path, *flags, environment={"DATA_SOURCE_NAME": source})
    # Since release 0.20, only some metrics have this label.
    assert assert_same(ours, theirs, KNOWN, ignored_label="server").value("pg_up") == 1
