"""Compares mysqld_exporter with Corten on the same MariaDB server.

Usage: PYTHONPATH=gateway/tests/e2e mysql.py CORTEN EXPORTER [SERVER INSTALL]

The arguments are the paths of corten and mysqld_exporter, and of mariadbd and mariadb-install-db if they are not in
PATH. The script starts a server in a temporary directory, as the user mysql if run as root. Exits with 0 if all
differences are known.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from expositions import free_port, tell
from program import compare, corten, original, started

COLLECTORS = (
    "auto_increment.columns",
    "binlog_size",
    "engine_innodb_status",
    "heartbeat",
    "info_schema.clientstats",
    "info_schema.innodb_metrics",
    "info_schema.innodb_tablespaces",
    "info_schema.processlist",
    "info_schema.schemastats",
    "info_schema.tables",
    "info_schema.tablestats",
    "info_schema.userstats",
    "mysql.user",
    "perf_schema.eventsstatements",
    "perf_schema.eventsstatementssum",
    "perf_schema.eventswaits",
    "perf_schema.file_events",
    "perf_schema.file_instances",
    "perf_schema.indexiowaits",
    "perf_schema.memory_events",
    "perf_schema.tableiowaits",
    "perf_schema.tablelocks",
    "slave_hosts",
    "sys.user_summary",
)

PRIVILEGES = """
	mysql.user {
		privileges = true
	}
"""

SETUP = """
CREATE USER monitor@'%' IDENTIFIED BY 'p@ss:/word';
GRANT PROCESS, REPLICATION CLIENT, REPLICATION SLAVE, SLAVE MONITOR, SELECT, EXECUTE ON *.* TO monitor@'%';
CREATE DATABASE heartbeat;
CREATE TABLE heartbeat.heartbeat (ts varchar(26) NOT NULL, server_id int unsigned NOT NULL PRIMARY KEY);
INSERT INTO heartbeat.heartbeat VALUES (now(6), 1);
CREATE DATABASE app;
CREATE TABLE app.things (id int unsigned PRIMARY KEY AUTO_INCREMENT, name text);
INSERT INTO app.things (name) SELECT table_name FROM information_schema.tables;
SELECT count(*) FROM app.things WHERE name LIKE 'i%';
CHANGE MASTER 'main' TO MASTER_HOST='127.0.0.1', MASTER_PORT=1, MASTER_USER='nobody';
"""

# Known differences and their reasons.
KNOWN = (
    # The upstream exporter's own process and self-metrics.
    r": (go|process|promhttp|mysqld_exporter)_|mysql_exporter_scrapes_total|mysql_exporter_last_scrape_error",
    r"value of mysql_exporter_collector_duration_seconds",
    # Upstream uses two connections, and each exporter sees the other's activity.
    r"value of mysql_\w+_(threads_(running|connected|cached)|open_files|not_flushed|(current|concurrent)_connections)",
    r"mysql_info_schema_processlist_|mysql_perf_schema_events_statements_\w+\{|#sql-temptable",
    # Older releases query columns that MariaDB lacks, and report zero.
    r"missing: mysql_perf_schema_events_statements_cpu_time_seconds_total|mysql_perf_schema_events_statements_latency",
    # Releases before 0.20 fail if MariaDB reports negative memory.
    r"only here: mysql_sys_|collect.sys.user_summary",
)


def main(program: str, exporter: str, server: str = "mariadbd", install: str = "mariadb-install-db") -> int:
    """Runs the comparison and prints the differences."""
    user = "mysql" if os.getuid() == 0 else None
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        folder, port = Path(name), free_port()
        place = folder / "socket"
        if user:
            shutil.chown(folder, user)
        settings = {
            "datadir": folder / "data",
            "socket": place,
            "port": port,
            "bind-address": "127.0.0.1",
            "pid-file": folder / "pid",
            "log-bin": "binlog",
            "server-id": 1,
            "performance-schema": 1,
            "userstat": 1,
        }
        options = [f"--{name}={value}" for name, value in settings.items()]
        first = [
            install,
            "--no-defaults",
            f"--datadir={folder}/data",
            "--auth-root-authentication-method=normal",
            "--skip-test-db",
        ]
        subprocess.run(first, check=True, stdout=subprocess.DEVNULL, user=user, cwd=folder)
        stack.enter_context(started(server, "--no-defaults", *options, user=user, folder=folder))
        client = ["mariadb", "--no-defaults", f"--socket={place}", "--user=root"]
        while subprocess.run([*client, "-e", "SELECT 1"], capture_output=True, check=False).returncode:
            time.sleep(0.1)
        subprocess.run(client, input=SETUP.encode(), check=True, stdout=subprocess.DEVNULL)
        arguments = {"data_source_name": f"monitor:p@ss:/word@tcp(127.0.0.1:{port})/", "enable_collectors": COLLECTORS}
        ours = stack.enter_context(corten(program, "mysql", arguments, PRIVILEGES))
        credentials = folder / "client.cnf"
        credentials.write_text(f"[client]\nuser=monitor\npassword=p@ss:/word\nhost=127.0.0.1\nport={port}\n")
        flags = [f"--collect.{name}" for name in (*COLLECTORS, "mysql.user.privileges")]
        theirs = stack.enter_context(original(exporter, f"--config.my-cnf={credentials}", *flags))
        found, there = compare(ours, theirs)
    assert there.values["mysql_up", frozenset()] == 1, "the server did not let the original in"
    return tell(found, KNOWN, there)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
