"""Kills the gateway after the Faro receiver has acknowledged payloads."""


from e2e.harness import free_port
from e2e.stores.blocks import block, output
from e2e.stores.items import numbers
from e2e.stores.store_bed import StoreBed, call


class FaroBed(StoreBed):
    def send(self, signal, items):
        entries = list(items)
        logs = [{"message": f"item-logs-{number}", "level": "info", "timestamp": "2026-01-01T00:00:00Z"} for number in numbers("logs", str(entries))]
        traces = {"resourceSpans": [{"scopeSpans": [{"spans": entries}]}]}
        call("POST", f"http://{self.address}", {"meta": {"app": {"name": "shop"}}, signal: logs if signal == "logs" else traces})


def test_kills(testbed):
    bed = FaroBed(testbed)
    bed.address, signals = f"127.0.0.1:{free_port()}", ("logs", "traces")
    receiver = block('otelcol.receiver.faro "test"', f'endpoint = "{bed.address}"', output(signals, "exporter.file.test"))
    bed.gateway(receiver + block('otelcol.exporter.file "test"', 'path = "out.json"'))
    bed.send_with_kills(*signals)
    bed.expect_all(lambda: bed.files("out.json"), *signals)
