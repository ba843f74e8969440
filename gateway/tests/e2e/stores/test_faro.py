"""Kills the gateway after the Faro receiver has acknowledged payloads."""

from collections.abc import Iterable

from harness import StoreTest, block, call, numbers, output
from processes import free_port


class FaroTest(StoreTest):
    def send(self, signal: str, items: Iterable[object]) -> None:
        entries = list(items)
        logs = [{"message": f"item-logs-{number}", "level": "info", "timestamp": "2026-01-01T00:00:00Z"} for number in numbers("logs", str(entries))]
        traces = {"resourceSpans": [{"scopeSpans": [{"spans": entries}]}]}
        call("POST", f"http://{self.address}", {"meta": {"app": {"name": "shop"}}, signal: logs if signal == "logs" else traces})

    def test_kills(self) -> None:
        self.address, signals = f"127.0.0.1:{free_port()}", ("logs", "traces")
        receiver = block('otelcol.receiver.faro "test"', f'endpoint = "{self.address}"', output(signals, "exporter.file.test"))
        self.gateway(receiver + block('otelcol.exporter.file "test"', 'path = "out.json"'))
        self.send_with_kills(*signals)
        self.expect_all(lambda: self.files("out.json"), *signals)
