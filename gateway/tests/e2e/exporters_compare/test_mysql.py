"""The `mysql` exporter matches mysqld_exporter on the same MariaDB server."""

from e2e.exporters_compare.databases import MariaDb
from e2e.exporters_compare.exporters import (
    assert_same,
    start_builtin,
    start_upstream,
    upstream_suite,
)
from e2e.harness import Tool

UPSTREAM = Tool.go("go/mysqld_exporter", "github.com/prometheus/mysqld_exporter@v0.18.0")
pytestmark = upstream_suite(UPSTREAM, "mariadbd")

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


def test_mysql_matches_upstream(testbed):
    server = testbed.adopt(MariaDb(testbed, {"log-bin": "binlog", "server-id": 1, "userstat": 1}))
    server.sql(SETUP)
    source = f"monitor:p@ss:/word@tcp(127.0.0.1:{server.port})/"
    ours = start_builtin(testbed, "mysql", {"data_source_name": source, "enable_collectors": COLLECTORS}, PRIVILEGES)
    credentials = testbed.directory / "client.cnf"
    credentials.write_text(f"[client]\nuser=monitor\npassword=p@ss:/word\nhost=127.0.0.1\nport={server.port}\n")
    flags = [f"--collect.{name}" for name in (*COLLECTORS, "mysql.user.privileges")]
    theirs = start_upstream(testbed, UPSTREAM.path, f"--config.my-cnf={credentials}", *flags)
    assert assert_same(ours, theirs, KNOWN).value("mysql_up") == 1
