"""The `oracledb` exporter reports the tables of a mock Oracle Database, and isolates failing databases.

ORACLEDB_EXPORTER adds a comparison. It is the absolute path of oracle-db-appdev-monitoring, built with the tag goora.
"""

import json
import os
import time

import pytest

from e2e.exporters_compare.exporters import (
    assert_same,
    exporters_suite,
    serve,
    start_builtin,
    start_upstream,
)
from e2e.exporters_compare.expositions import scrape
from e2e.exporters_compare.tns import Server
from e2e.harness import wait_until

pytestmark = exporters_suite("openssl")

USER, PASSWORD, SERVICE = "c##corten", "p@ss/w#rd%", "shop-1.example"

TABLES = """
CREATE TABLE gv$session (inst_id, status, type);
INSERT INTO gv$session VALUES (1, 'ACTIVE', 'USER'), (1, 'ACTIVE', 'USER'), (1, 'INACTIVE', 'USER'), (2, 'ACTIVE', 'BACKGROUND');
CREATE TABLE gv$process AS SELECT inst_id FROM gv$session;
CREATE TABLE gv$instance AS SELECT DISTINCT inst_id FROM gv$session;
CREATE TABLE gv$resource_limit (inst_id, resource_name, current_utilization, limit_value);
INSERT INTO gv$resource_limit VALUES (1, 'processes', 71, '       300'), (1, 'branches', 0, ' UNLIMITED');
CREATE TABLE gv$sysstat (inst_id, name, value);
INSERT INTO gv$sysstat VALUES (1, 'parse count (total)', 123456789012), (1, 'user commits', 40), (1, 'user rollbacks', 1),
    (1, 'execute count', 900), (1, 'other', 5);
CREATE TABLE gv$system_wait_class (inst_id, con_id, wait_class, time_waited REAL);
INSERT INTO gv$system_wait_class VALUES (1, 3, 'User I/O', 1234), (1, 3, 'Commit', 5), (1, 3, 'Idle', 99);
CREATE TABLE gv$parameter (inst_id, name, value);
INSERT INTO gv$parameter VALUES (1, 'cpu_count', '2'), (1, 'sga_max_size', '1610612736'), (1, 'db_name', 'SHOP');
CREATE TABLE gv$database AS SELECT inst_id, 'Linux x86 64-bit' AS platform_name FROM gv$instance;
CREATE TABLE gv$con_sysmetric (inst_id, metric_name, value);
INSERT INTO gv$con_sysmetric VALUES (1, 'Buffer Cache Hit Ratio', 99.875), (1, 'Logons Per Sec', 1);
CREATE TABLE gv$datafile AS SELECT '+DATA/users.dbf' AS name;
CREATE TABLE gv$asm_diskgroup_stat AS SELECT inst_id, 'DATA' AS name, 4096 AS total_mb, 1024 AS free_mb FROM gv$instance;
CREATE TABLE dba_tablespaces (tablespace_name, contents, block_size);
INSERT INTO dba_tablespaces VALUES ('USERS', 'PERMANENT', 8192), ('UNDO', 'UNDO', 8192), ('TEMP', 'TEMPORARY', 8192);
CREATE TABLE dba_tablespace_usage_metrics AS
    SELECT tablespace_name, 250 AS used_space, 1000 AS tablespace_size, 25 AS used_percent FROM dba_tablespaces;
CREATE TABLE dba_temp_free_space AS SELECT 'TEMP' AS tablespace_name, 4096.0 AS tablespace_size, 1024 AS free_space;
CREATE TABLE numbers AS WITH RECURSIVE c(n) AS (SELECT 1 UNION SELECT n + 1 FROM c WHERE n < 500) SELECT n FROM c;
CREATE TABLE gv$sqlstats AS SELECT 1 AS inst_id, 'id' || n AS sql_id, n * 250000.0 AS elapsed_time,
    'SELECT "a\\b" FROM orders_of_many_years_and_countries WHERE sent IS NULL AND n = ' || n AS sql_text FROM numbers;
"""

CUSTOM = """
[[metric]]
context = "many"
request = "SELECT 'größe ' || n || printf('%300s', '.') AS name, -n / 8.0 AS value, NULL AS absent FROM numbers"
labels = ["name"]
metricsdesc = { value = "V", absent = "A" }
metricstype = { value = "counter" }
scrapeinterval = "1h"

[[metric]]
context = "sizes"
request = "SELECT 7.5 AS bytes, 9 AS count, 1 AS small, 8 AS large FROM dual"
metricsdesc = { bytes = "B" }
metricstype = { bytes = "histogram" }
metricsbuckets = { bytes = { small = "0.5", large = "20" } }

[[metric]]
context = "forbidden"
request = "SELECT n FROM nowhere"
metricsdesc = { n = "N" }
"""

HANGS = '[[metric]]\ncontext = "hangs"\nrequest = "SELECT pause FROM dual"\nmetricsdesc.pause = "P"\nquerytimeout = "300ms"\n'

# The upstream exporter's own process, and scrape counts and durations.
KNOWN = (r"missing: (go|process|promhttp)_", "build_info", r"value of oracledb_exporter_(\w+_seconds|\w+_total)")

EXPECTED = [
    ("up", {}, 1),
    ("dbtype", {}, 3),
    ("sessions_value", {"inst_id": "1", "status": "ACTIVE", "type": "USER"}, 2),
    ("process_count", {"inst_id": "1"}, 3),
    ("resource_limit_value", {"inst_id": "1", "resource_name": "branches"}, -1),
    ("activity_parse_count_total", {"inst_id": "1"}, 123456789012),
    ("wait_time_user_io", {"inst_id": "1", "con_id": "3"}, 12.34),
    ("db_system_value", {"inst_id": "1", "name": "cpu_count"}, 2),
    ("db_platform_value", {"inst_id": "2", "platform_name": "Linux x86 64-bit"}, 1),
    ("cache_hit_ratio_value", {"inst_id": "1", "cache_hit_type": "Buffer Cache Hit Ratio"}, 99.875),
    ("asm_diskgroup_free", {"inst_id": "2", "name": "DATA"}, 2**30),
    ("tablespace_free", {"tablespace": "USERS", "type": "PERMANENT"}, 750 * 8192),
    ("tablespace_used_percent", {"tablespace": "TEMP", "type": "TEMPORARY"}, 0.75),
    ("many_value", {"name": "größe 500" + ".".rjust(300)}, -62.5),
    ("sizes_bytes_bucket", {"le": "20"}, 8),
]


def value(exposition, metric, /, database="default", **labels):
    return exposition.value(f"oracledb_{metric}", database=database, **labels)


@pytest.fixture
def server(testbed):
    server = Server(SERVICE, USER, PASSWORD, TABLES)
    server.address = f"127.0.0.1:{serve(testbed, server)}/{SERVICE}"
    return server


def start_oracle_exporter(testbed, program, server, custom):
    settings = {
        "databases": {"default": {"url": server.address, "username": USER, "password": PASSWORD, "maxOpenConns": 2}},
        "metrics": {"custom": [str(custom)]},
        "web": {"listenAddresses": ["${ADDRESS}"]},
        "log": {"disable": 1},
    }
    config, environment = testbed.directory / "exporter.yaml", {"ADDRESS": "127.0.0.1:{port}"}
    config.write_text(json.dumps(settings))
    theirs = start_upstream(testbed, program, f"--config.file={config}", listen="", environment=environment)
    wait_until(lambda: value(scrape(theirs.url), "dbtype") is not None, "the exporter logs in", 10, interval=0.2)
    return theirs


def test_oracledb_reports_the_tables(testbed, server):
    custom = testbed.directory / "custom.toml"
    custom.write_text(CUSTOM)
    connection = f"oracle://{USER}:{PASSWORD}@{server.address}"
    ours = start_builtin(testbed, "oracledb", {"connection_string": connection, "custom_metrics": [str(custom)]})
    exposition = scrape(ours.url)
    for metric, labels, expected in EXPECTED:
        assert value(exposition, metric, **labels) == expected, metric
    assert len(exposition.metrics["oracledb_top_sql_elapsed"]) == 15
    assert len(exposition.metrics["oracledb_many_value"]) == 500
    assert exposition.value("oracledb_exporter_last_scrape_error") == 1
    assert server.logins == 1, "the session was not reused"
    assert sum("printf" in sql for sql in server.asked) == 1, "scrapeinterval was ignored"
    if program := os.environ.get("ORACLEDB_EXPORTER"):
        assert_same(ours, start_oracle_exporter(testbed, program, server, custom), KNOWN, slack=0)


def test_oracledb_isolates_a_hanging_query_and_failed_logins(testbed, server):
    custom = testbed.directory / "custom.toml"
    custom.write_text(HANGS)
    # Longer than the login timeout.
    server.denial_seconds = 5
    address = server.address
    logins = [("good", address, PASSWORD), ("denied", address, "wrong"), ("unknown", f"{address}x", PASSWORD)]
    blocks = "".join(
        f'database {{\nname = "{name}"\nconnection_string = "{text}"\n'
        f'username = "{USER}"\npassword = "{password}"\n}}\n'
        for name, text, password in logins
    )
    ours = start_builtin(testbed, "oracledb", {"custom_metrics": [str(custom)]}, blocks)
    time.sleep(2)
    exposition = [scrape(ours.url) for _ in range(3)][-1]
    ours.process.stop()
    assert [value(exposition, "up", name) for name, _, _ in logins] == [1, 0, 0]
    assert value(exposition, "dbtype", "good") == 3
    assert value(exposition, "exporter_scrape_errors_total", "good", collector="hangs") == 4
    assert server.denied == 1, "retrying a wrong password would lock the account"
    assert server.cancelled >= 3, "hanging queries were not cancelled in the server"
