"""Compares postgres_exporter with Corten on the same PostgreSQL server.

Usage: PYTHONPATH=gateway/tests/e2e postgres.py CORTEN EXPORTER [BINARIES]

BINARIES is the directory with initdb and postgres, /usr/lib/postgresql/15/bin by default. The script starts a
server in a temporary directory, as the user postgres if run as root. Exits with 0 if all differences are known.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from expositions import Exposition, differences, free_port, scrape, tell
from program import corten, original, started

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

# Known differences and their reasons.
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


def without_server(found: Exposition) -> Exposition:
    """Removes the label `server`, which only some metrics have since release 0.20."""
    values = {
        (name, frozenset(label for label in labels if label[0] != "server")): value
        for (name, labels), value in found.values.items()
    }
    return Exposition(found.types, values)


def main(program: str, exporter: str, binaries: str = "/usr/lib/postgresql/15/bin") -> int:
    """Runs the comparison and prints the differences."""
    user = "postgres" if os.getuid() == 0 else None
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        folder, port = Path(name), free_port()
        data = str(folder / "data")
        if user:
            shutil.chown(folder, user)
        first = [f"{binaries}/initdb", "-D", data, "-U", "admin", "--auth=trust"]
        subprocess.run(first, check=True, stdout=subprocess.DEVNULL, user=user, cwd=folder)
        settings = {
            "port": port,
            "listen_addresses": "127.0.0.1",
            "unix_socket_directories": folder,
            "shared_preload_libraries": "pg_stat_statements",
            "wal_level": "logical",
        }
        options = [f"--{name}={value}" for name, value in settings.items()]
        stack.enter_context(started(f"{binaries}/postgres", "-D", data, *options, user=user, folder=folder))
        psql = [f"{binaries}/psql", "-q", "-h", str(folder), "-p", str(port), "-U", "admin", "postgres"]
        while subprocess.run([*psql, "-c", "SELECT 1"], capture_output=True, check=False).returncode:
            time.sleep(0.1)
        subprocess.run(psql, input=SETUP.encode(), check=True, stdout=subprocess.DEVNULL)
        source = f"postgresql://monitor:p%40ssword@127.0.0.1:{port}/postgres?sslmode=disable"
        arguments = {"data_source_names": [source], "enabled_collectors": DEFAULT + COLLECTORS}
        ours = stack.enter_context(corten(program, "postgres", arguments))
        flags = (f"--collector.{name}" for name in COLLECTORS)
        theirs = stack.enter_context(original(exporter, *flags, environment={"DATA_SOURCE_NAME": source}))
        before, there, after = scrape(ours.url), scrape(theirs.url), scrape(ours.url)
    assert there.values["pg_up", frozenset()] == 1, "the server did not let the original in"
    found = differences(without_server(there), without_server(before), without_server(after))
    return tell(found, KNOWN, there)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
