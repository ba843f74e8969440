"""Tests the ClickHouse exporter against chDB, ClickHouse's embedded engine, behind a minimal HTTP server."""

import json
import subprocess
import threading
from pathlib import Path

import pytest

from e2e.stores.blocks import exporter, output
from e2e.stores.items import SIGNALS, START, item, numbers
from e2e.stores.servers import CHDB
from e2e.stores.store_bed import StoreBed

pytestmark = pytest.mark.needs(CHDB)

TABLES = "otel_logs", "otel_traces", "otel_metrics_gauge"
DAY = 86400 * 10**9


@pytest.fixture
def bed(testbed):
    return ClickhouseBed(testbed)


class ClickhouseBed(StoreBed):
    def __init__(self, testbed):
        super().__init__(testbed)
        command = CHDB.path / "bin/python", Path(__file__).with_name("chdb_server.py"), self.directory / "tables"
        self.server = testbed.process(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True).popen
        self.lock, self.may_create = threading.Lock(), True
        config = exporter("clickhouse", self.serve(self.respond), 'database = "otel"', 'ttl = "8760h"', "async_insert = false")
        self.gateway(config, output(SIGNALS, "exporter.clickhouse.test"))

    def query(self, statement, check=True):
        with self.lock:
            print(json.dumps(statement), file=self.server.stdin, flush=True)
            is_success, text = json.loads(self.server.stdout.readline())
        assert is_success or not check, text
        return is_success, text

    def respond(self, request, statement):
        if statement.startswith("CREATE") and not self.may_create:
            return 500, "Code: 497. DB::Exception: Not enough privileges. (ACCESS_DENIED)"
        settings = request.query.items()
        self.query("SET " + ", ".join(f"{key} = '{value}'" for key, value in settings if key != "wait_end_of_query"))
        is_success, text = self.query(statement, check=False)
        return (200, "") if is_success else (500, text)

    def read(self, table, columns="*"):
        return self.query(f"SELECT {columns} FROM otel.{table}")[1]


def test_kills(bed):
    bed.send_with_kills(*SIGNALS, **{"a'`": "');\n"})
    bed.expect_all(lambda: "".join(map(bed.read, TABLES)), *SIGNALS)


def test_batch_that_spans_many_days(bed):
    assert bed.deliver("logs", (item("logs", day) | {"timeUnixNano": str(START - day * DAY)} for day in range(120))) == 0
    assert numbers("logs", bed.read("otel_logs")) == list(range(120))


def test_retries_store_each_row_once(bed):
    bed.deliver("logs", [item("logs", 0)])
    url = bed.lose_responses(bed.serve(bed.respond))
    config = exporter("clickhouse", url, 'database = "otel"', "create_schema = false", "async_insert = false")
    bed.gateway(config, output(["logs"], "exporter.clickhouse.test"))
    for _ in range(2):
        bed.deliver("logs", [item("logs", 1)])
    assert numbers("logs", bed.read("otel_logs")) == [0, 1, 1]


def test_user_who_may_only_insert(bed):
    bed.deliver("logs", [item("logs", 0)])
    bed.may_create = False
    bed.kill_and_restart()
    bed.deliver("logs", [item("logs", 1)])
    assert 1 in numbers("logs", bed.read("otel_logs"))


def test_table_with_other_columns(bed):
    bed.deliver("logs", [item("logs", 0)])
    bed.query("ALTER TABLE otel.otel_logs ADD COLUMN Extra String FIRST, DROP COLUMN EventName")
    bed.deliver("logs", [item("logs", 1)])
    assert numbers("logs", bed.read("otel_logs", "Body")) == [0, 1]


def test_each_point_is_one_row_with_its_start_time(bed):
    points = [{"startTimeUnixNano": "5", "timeUnixNano": str(START), "asDouble": value} for value in (1.5, "NaN", "Infinity")]
    bed.deliver("metrics", [{"name": "a", "sum": {"aggregationTemporality": 2, "dataPoints": points}}])
    assert sorted(bed.read("otel_metrics_sum", "toUnixTimestamp64Nano(StartTimeUnix), Value").split()) == sorted(["5,1.5", "5,nan", "5,inf"])
