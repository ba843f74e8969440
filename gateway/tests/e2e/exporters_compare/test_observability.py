"""Database observability on PostgreSQL and MariaDB, under load and across server restarts.

All log entries must appear, with Alloy's field names in Alloy's order, and contain no user data.
"""

import json
import re
import time

import pytest

from e2e.exporters_compare.databases import MariaDb, Postgres

pytestmark = pytest.mark.suite("databases", part="exporters")

CONFIGURATION = """
logging {{
	format = "json"
}}

loki.echo "all" {{ }}

database_observability.{kind} "watched" {{
	data_source_name = {source}
	forward_to       = [loki.echo.all.receiver]

	query_samples {{
		collect_interval                  = "1s"
		enable_pre_classified_wait_events = {classify}
	}}

	query_details {{
		collect_interval = "3s"
	}}

	schema_details {{
		collect_interval = "3s"
	}}

	explain_plans {{
		collect_interval = "3s"
	}}
	{more}
}}
"""

# The PostgreSQL log line prefix that Alloy requires.
LOG_PREFIX = "%m:%r:%u@%d:[%p]:%l:%e:%s:%v:%x:%c:%q%a"

LOG = """
	logs {{
		enable_error_logs_processing = true
	}}
}}

loki.source.file "log" {{
	targets    = [{{__path__ = {path}}}]
	forward_to = [database_observability.postgres.watched.logs_receiver]
"""

SECRET = "hunter2"

SCHEMA = f"""
CREATE TABLE customers (id int PRIMARY KEY, name varchar(40) NOT NULL);
CREATE TABLE orders (id int PRIMARY KEY, customer int REFERENCES customers (id), price int);
INSERT INTO customers VALUES (1, '{SECRET}'), (2, 'b');
INSERT INTO orders VALUES (1, 1, 5), (2, 1, 6);
"""

SELECT = f"SELECT count(*) FROM orders o JOIN customers c ON c.id = o.customer WHERE c.name = '{SECRET}' /*traceparent='00-ab-cd-01'*/"
UPDATE = "UPDATE customers SET name = name WHERE id = 1 /*traceparent='00-ab-cd-01'*/"

# This statement runs twice, and fails the second time.
FAILS = "SELECT 10 / (price - 5), 'hunter2' FROM orders WHERE id = {}"

# Alloy's fields, in order. Names in parentheses are optional, and a star marks an unquoted value.
POSTGRES = {
    "query_sample": "datname pid leader_pid user app client backend_type state xid xmin xact_time query_time queryid (cpu_time) (traceparent)",
    "wait_event": "datname pid leader_pid user backend_type state xid xmin wait_time wait_event_type wait_event wait_event_name blocked_by_pids queryid",
    "query_association": "queryid query_fingerprint querytext datname",
    "error_message": "*severity datname *query_fingerprint user *pid *sqlstate *sqlstate_class",
    "query_parsed_table_name": "queryid datname table validated",
    "table_detection": "datname schema table",
    "create_statement": "datname schema table table_spec",
    "explain_plan_output": "schema digest explain_plan_output",
    "health_status": "check result value",
}

MYSQL = {
    "query_sample": "schema user client_host thread_id event_id end_event_id digest rows_examined rows_sent rows_affected errors mysql_errno "
    "returned_sqlstate max_controlled_memory max_total_memory cpu_time elapsed_time elapsed_time_ms (traceparent)",
    "wait_event_v2": "schema user client_host thread_id digest event_id wait_event_id wait_end_event_id wait_event_name wait_event_type "
    "wait_object_name wait_object_type wait_time",
    "query_association": "schema parseable digest digest_text",
    "query_parsed_table_name": "schema digest table",
    "table_detection": "schema table",
    "create_statement": "schema table create_statement table_spec",
    "health_status": "check result value",
}


def observe(testbed, server, kind, config, sleep):
    """Returns the `op` and text of the output while two sessions block each other, before and after a restart."""

    def start_session(statements):
        script = testbed.directory / testbed.unique("session.sql")
        script.write_text(statements)
        with script.open() as file:
            return testbed.process(*server.client, stdin=file)

    node = testbed.node(config)
    for _ in range(2):
        time.sleep(4)
        if kind == "postgres":
            start_session(f"{FAILS.format(2)}; {FAILS.format(1)};").wait()
        holding = start_session(f"BEGIN; {UPDATE}; SELECT {sleep}(4); COMMIT;")
        time.sleep(0.5)
        waiting = start_session(f"{SELECT}; {UPDATE}; SELECT {sleep}(2);")
        assert holding.wait() == waiting.wait() == 0
        server.stop()
        server.start()
    time.sleep(4)
    metrics = node.request(f"/api/v0/component/database_observability.{kind}.watched/metrics", timeout=20).text
    node.stop()

    entries = [("metric", line) for line in metrics.splitlines()]
    for record in (json.loads(line) for line in node.output().splitlines() if line.startswith("{")):
        op = re.search(r'op="(\w+)"', str(record.get("labels", "")))
        entries.append((op[1], record["entry"]) if op else ("log", json.dumps(record)))
    return entries


def entry_pattern(fields):
    pattern = 'level="info"'
    for name in fields.split():
        value = r"\S+" if name.startswith("*") else r'"(?:[^"\\]|\\.)*"'
        pair = f" {name.strip('()*')}={value}"
        pattern += f"(?:{pair})?" if name.startswith("(") else pair
    return pattern


def check_entries(entries, fields_by_op):
    assert not fields_by_op.keys() - {op for op, _ in entries}
    for op, text in entries:
        assert SECRET not in text, op
        if op in fields_by_op:
            assert re.fullmatch(entry_pattern(fields_by_op[op]), text), f"wrong fields in {op}: {text}"
    output = "\n".join(text for _, text in entries)
    fingerprints = re.findall(r"severity=ERROR .*query_fingerprint=(\w+) .*sqlstate=22012", output)
    assert fingerprints or "error_message" not in fields_by_op, "the division by zero is missing"
    expected = [f'query_fingerprint="{fingerprint}" querytext="SELECT $1 / (price' for fingerprint in fingerprints]
    expected += ['traceparent="00-ab-cd-01"', 'table="orders"', 'result="true"']
    expected += ["database_observability_connection_info{"]
    assert not [text for text in expected if text not in output]


@pytest.mark.needs("postgresql")
def test_postgres_observability(testbed):
    server = testbed.adopt(Postgres(testbed, {"log_line_prefix": LOG_PREFIX}))
    server.sql("CREATE EXTENSION pg_stat_statements;")
    server.sql("CREATE ROLE monitor LOGIN; GRANT pg_monitor, pg_read_all_data TO monitor;")
    server.sql(f"ALTER ROLE admin PASSWORD '{SECRET}'; {SCHEMA}")
    source = f"postgresql://monitor@127.0.0.1:{server.port}/postgres?sslmode=disable"
    logs = LOG.format(path=json.dumps(str(server.log)))
    config = CONFIGURATION.format(kind="postgres", source=json.dumps(source), classify="false", more=logs)
    check_entries(observe(testbed, server, "postgres", config, "pg_sleep"), POSTGRES)


@pytest.mark.needs("mariadbd")
def test_mariadb_observability(testbed):
    consumers = ("statements-current", "statements-history", "waits-current", "waits-history")
    server = testbed.adopt(MariaDb(testbed, {f"performance-schema-consumer-events-{name}": 1 for name in consumers}))
    user = "monitor@'127.0.0.1'"
    server.sql(f"CREATE USER {user}; GRANT PROCESS, REPLICATION CLIENT, SELECT, SHOW VIEW ON *.* TO {user}")
    server.sql(f"CREATE DATABASE shop; USE shop; {SCHEMA}")
    server.client.append("shop")
    source = f"monitor@tcp(127.0.0.1:{server.port})/"
    config = CONFIGURATION.format(kind="mysql", source=json.dumps(source), classify="true", more="")
    check_entries(observe(testbed, server, "mysql", config, "sleep"), MYSQL)
