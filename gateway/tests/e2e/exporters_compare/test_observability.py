"""Checks database observability on PostgreSQL and MariaDB under load and across a restart.

Usage: PYTHONPATH=gateway/tests/e2e observability.py CORTEN [BINARIES]

BINARIES is the directory with initdb and postgres, /usr/lib/postgresql/15/bin by default. The script starts the
servers in temporary directories, as the users postgres and mysql if run as root. Exits with 0 if all log entries
appear with Alloy's field names and order, and contain no user data.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

from expositions import free_port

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
		enable_pre_classified_wait_events = {sorts}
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


class Server:
    """A server with its own directory, which can be stopped and restarted."""

    def __init__(self, user: str, command: Callable[[Path, int], list[str]], client: Callable[[Path, int], list[str]]) -> None:
        self.user = user if os.getuid() == 0 else None
        self.ends_by = signal.SIGINT if user == "postgres" else signal.SIGTERM
        self.folder = Path(tempfile.mkdtemp(prefix="observability-"))
        if self.user:
            shutil.chown(self.folder, self.user)
        self.port = free_port()
        self.command = command(self.folder, self.port)
        self.client = client(self.folder, self.port)
        self.log = self.folder / "log"

    def start(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command, stderr=log, user=self.user, cwd=self.folder)
        while subprocess.run([*self.client], input=b"SELECT 1;", capture_output=True, check=False).returncode:
            time.sleep(0.1)

    def stop(self) -> None:
        # On SIGTERM, PostgreSQL would wait for its clients.
        self.process.send_signal(self.ends_by)
        self.process.wait()

    def say(self, text: str) -> None:
        subprocess.run(self.client, input=text.encode(), check=True, stdout=subprocess.DEVNULL)

    def begin(self, text: str) -> subprocess.Popen[bytes]:
        """Starts a long-running statement."""
        client = subprocess.Popen(self.client, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
        assert client.stdin
        client.stdin.write(text.encode())
        client.stdin.close()
        return client


def postgres(binaries: str) -> Server:
    """Creates a PostgreSQL server with a monitoring user."""

    def command(folder: Path, port: int) -> list[str]:
        settings = {
            "port": port,
            "listen_addresses": "127.0.0.1",
            "unix_socket_directories": folder,
            "shared_preload_libraries": "pg_stat_statements",
            "log_line_prefix": LOG_PREFIX,
        }
        return [f"{binaries}/postgres", "-D", f"{folder}/data", *(f"--{name}={value}" for name, value in settings.items())]

    def client(folder: Path, port: int) -> list[str]:
        return [f"{binaries}/psql", "-q", "-h", str(folder), "-p", str(port), "-U", "admin", "postgres"]

    server = Server("postgres", command, client)
    first = [f"{binaries}/initdb", "-D", f"{server.folder}/data", "-U", "admin", "--auth=trust"]
    subprocess.run(first, check=True, stdout=subprocess.DEVNULL, user=server.user, cwd=server.folder)
    server.start()
    server.say("CREATE EXTENSION pg_stat_statements; CREATE ROLE monitor LOGIN; GRANT pg_monitor, pg_read_all_data TO monitor;")
    server.say(f"ALTER ROLE admin PASSWORD '{SECRET}';")
    server.say(SCHEMA)
    return server


def mariadb() -> Server:
    """Creates a MariaDB server with instrumentation enabled and a monitoring user."""
    consumers = ("statements-current", "statements-history", "waits-current", "waits-history")

    def command(folder: Path, port: int) -> list[str]:
        settings = {
            "datadir": folder / "data",
            "socket": folder / "socket",
            "port": port,
            "bind-address": "127.0.0.1",
            "pid-file": folder / "pid",
            "performance-schema": 1,
            **{f"performance-schema-consumer-events-{name}": 1 for name in consumers},
        }
        return ["mariadbd", "--no-defaults", *(f"--{name}={value}" for name, value in settings.items())]

    def client(folder: Path, port: int) -> list[str]:
        return ["mariadb", "--no-defaults", "--comments", f"--socket={folder}/socket", "--user=root"]

    server = Server("mysql", command, client)
    first = ["mariadb-install-db", "--no-defaults", f"--datadir={server.folder}/data", "--auth-root-authentication-method=normal", "--skip-test-db"]
    subprocess.run(first, check=True, stdout=subprocess.DEVNULL, user=server.user, cwd=server.folder)
    server.start()
    server.say("CREATE USER monitor@'127.0.0.1'; GRANT PROCESS, REPLICATION CLIENT, SELECT, SHOW VIEW ON *.* TO monitor@'127.0.0.1'")
    server.say(f"CREATE DATABASE shop; USE shop; {SCHEMA}")
    server.client.append("shop")
    return server


def watch(program: str, kind: str, source: str, server: Server, sleep: str) -> list[tuple[str, str]]:
    """Returns the `op` and text of the entries logged while two sessions block each other, before and after a
    server restart.
    """
    port = free_port()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        configuration = Path(folder, "config.alloy")
        sorts = json.dumps(kind == "mysql")
        more = LOG.format(path=json.dumps(str(server.log))) if kind == "postgres" else ""
        configuration.write_text(CONFIGURATION.format(kind=kind, source=json.dumps(source), sorts=sorts, more=more))
        log = Path(folder, "log")
        flags = [f"--storage.path={folder}/data", f"--server.http.listen-addr=127.0.0.1:{port}"]
        with log.open("w") as file:
            running = subprocess.Popen([program, "run", str(configuration), *flags], stdout=file, stderr=file)
        try:
            for _ in range(2):
                time.sleep(4)
                change = "UPDATE customers SET name = name WHERE id = 1 /*traceparent='00-ab-cd-01'*/;"
                if kind == "postgres":
                    server.begin(f"{FAILS.format(2)}; {FAILS.format(1)};").wait()
                holding = server.begin(f"BEGIN; {change} SELECT {sleep}(4); COMMIT;")
                time.sleep(0.5)
                waiting = server.begin(f"{SELECT}; {change} SELECT {sleep}(2);")
                assert holding.wait() == waiting.wait() == 0
                server.stop()
                server.start()
            time.sleep(4)
            url = f"http://127.0.0.1:{port}/api/v0/component/database_observability.{kind}.watched/metrics"
            with urllib.request.urlopen(url, timeout=20) as answer:
                metrics = answer.read().decode()
        finally:
            running.terminate()
            running.wait()
        lines = [json.loads(line) for line in log.read_text().splitlines() if line.startswith("{")]
    told = [("metric", line) for line in metrics.splitlines()]
    for line in lines:
        op = re.search(r'op="(\w+)"', str(line.get("labels", "")))
        told.append((op[1], line["entry"]) if op else ("log", json.dumps(line)))
    return told


def differences(told: list[tuple[str, str]], forms: dict[str, str]) -> list[str]:
    """Returns the entries that are missing, malformed or unexpected."""
    found = [f"missing: {op}" for op in sorted(forms.keys() - {op for op, _ in told})]
    for op, text in told:
        if SECRET in text:
            found.append(f"shown: {op} {text}")
        if op not in forms:
            continue
        pattern = r'level="info"'
        for name in forms[op].split():
            value = r"\S+" if name.startswith("*") else r'"(?:[^"\\]|\\.)*"'
            pair = f" {name.strip('()*')}={value}"
            pattern += f"(?:{pair})?" if name.startswith("(") else pair
        if not re.fullmatch(pattern, text):
            found.append(f"another form: {op} {text}")
    whole = "\n".join(text for _, text in told)
    failed = re.findall(r"severity=ERROR .*query_fingerprint=(\w+) .*sqlstate=22012", whole)
    for number in failed or ["a division by zero"] * ("error_message" in forms):
        if f'query_fingerprint="{number}" querytext="SELECT $1 / (price' not in whole:
            found.append(f"missing: the statement of {number}")
    for wanted in ('traceparent="00-ab-cd-01"', 'table="orders"', 'result="true"', "database_observability_connection_info{"):
        if wanted not in whole:
            found.append(f"missing: {wanted}")
    return found


def main(program: str, binaries: str = "/usr/lib/postgresql/15/bin") -> int:
    """Checks both servers and prints the problems."""
    found = []
    for server, kind, source, sleep, forms in (
        (postgres(binaries), "postgres", "postgresql://monitor@127.0.0.1:{}/postgres?sslmode=disable", "pg_sleep", POSTGRES),
        (mariadb(), "mysql", "monitor@tcp(127.0.0.1:{})/", "sleep", MYSQL),
    ):
        try:
            told = watch(program, kind, source.format(server.port), server, sleep)
        finally:
            server.stop()
            shutil.rmtree(server.folder)
        found += [f"{kind}: {line}" for line in differences(told, forms)]
        print(f"{kind}: {len(told)} lines")
    print("\n".join(found) or "all is told")
    return int(bool(found))


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
