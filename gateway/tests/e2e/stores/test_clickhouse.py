"""Tests the ClickHouse exporter against chDB, ClickHouse's embedded engine, behind a minimal HTTP server."""

import urllib.parse
from email.message import Message

from chdb.session import Session
from harness import SIGNALS, START, StoreTest, exporter, item, numbers, output

TABLES = "otel_logs", "otel_traces", "otel_metrics_gauge"
DAY = 86400 * 10**9


class ClickhouseTest(StoreTest):
    def setUp(self) -> None:
        super().setUp()
        self.session, self.may_create = Session(str(self.directory / "tables")), True
        self.addCleanup(self.session.close)
        config = exporter("clickhouse", self.serve(self.respond), 'database = "otel"', 'ttl = "8760h"', "async_insert = false")
        self.gateway(config, output(SIGNALS, "exporter.clickhouse.test"))

    def respond(self, path: str, _: Message, statement: str) -> tuple[int, str]:
        if statement.startswith("CREATE") and not self.may_create:
            return 500, "Code: 497. DB::Exception: Not enough privileges. (ACCESS_DENIED)"
        settings = urllib.parse.parse_qsl(urllib.parse.urlsplit(path).query)
        self.session.query("SET " + ", ".join(f"{key} = '{value}'" for key, value in settings if key != "wait_end_of_query"))
        try:
            self.session.query(statement)
        except RuntimeError as error:
            return 500, str(error)
        return 200, ""

    def read(self, table: str, columns: str = "*") -> str:
        return str(self.session.query(f"SELECT {columns} FROM otel.{table}"))

    def test_kills(self) -> None:
        self.send_with_kills(*SIGNALS, **{"a'`": "');\n"})
        self.expect_all(lambda: "".join(map(self.read, TABLES)), *SIGNALS)

    def test_batch_that_spans_many_days(self) -> None:
        self.assertEqual(self.deliver("logs", (item("logs", day) | {"timeUnixNano": str(START - day * DAY)} for day in range(120))), 0)
        self.assertEqual(numbers("logs", self.read("otel_logs")), list(range(120)))

    def test_retries_store_each_row_once(self) -> None:
        self.deliver("logs", [item("logs", 0)])
        url = self.lose_responses(self.serve(self.respond))
        config = exporter("clickhouse", url, 'database = "otel"', "create_schema = false", "async_insert = false")
        self.gateway(config, output(["logs"], "exporter.clickhouse.test"))
        for _ in range(2):
            self.deliver("logs", [item("logs", 1)])
        self.assertEqual(numbers("logs", self.read("otel_logs")), [0, 1, 1])

    def test_user_who_may_only_insert(self) -> None:
        self.deliver("logs", [item("logs", 0)])
        self.may_create = False
        self.kill_and_restart()
        self.deliver("logs", [item("logs", 1)])
        self.assertIn(1, numbers("logs", self.read("otel_logs")))

    def test_table_with_other_columns(self) -> None:
        self.deliver("logs", [item("logs", 0)])
        self.session.query("ALTER TABLE otel.otel_logs ADD COLUMN Extra String FIRST, DROP COLUMN EventName")
        self.deliver("logs", [item("logs", 1)])
        self.assertEqual(numbers("logs", self.read("otel_logs", "Body")), [0, 1])

    def test_each_point_is_one_row_with_its_start_time(self) -> None:
        points = [{"startTimeUnixNano": "5", "timeUnixNano": str(START), "asDouble": value} for value in (1.5, "NaN", "Infinity")]
        self.deliver("metrics", [{"name": "a", "sum": {"aggregationTemporality": 2, "dataPoints": points}}])
        self.assertCountEqual(self.read("otel_metrics_sum", "toUnixTimestamp64Nano(StartTimeUnix), Value").split(), ["5,1.5", "5,nan", "5,inf"])
