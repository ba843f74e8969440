"""Kills the gateway while scrapes of mock endpoints are queued."""

import json
import sys

from harness import RETRY, StoreTest, block, output
from processes import free_port


class PollingTest(StoreTest):
    def setUp(self) -> None:
        super().setUp()
        port = free_port()
        self.start(port, sys.executable, "-m", "http.server", "--bind=127.0.0.1", str(port))
        self.url = f"http://127.0.0.1:{port}"

    def publish(self, path: str, text: str) -> None:
        (self.directory / path).parent.mkdir(exist_ok=True)
        (self.directory / path).write_text(text)

    def check_kills(self, kind: str, path: str, response: str, *arguments: str) -> None:
        """Gives each process its own `VALUE` to scrape. Nothing can be delivered until the last one."""
        values, obstacle = ("1111", "2222", "3333", "4444"), self.directory / "out"
        obstacle.touch()
        receiver = block(f'otelcol.receiver.{kind} "test"', 'collection_interval = "1s"', *arguments, output(["metrics"], "exporter.file.test"))
        self.gateway(receiver + block('otelcol.exporter.file "test"', 'path = "out/data.json"', RETRY))
        for value in values:
            queued = self.metric("corten_queue_items")
            self.publish(path, response.replace("VALUE", value))
            self.wait_until(lambda queued=queued: self.metric("corten_queue_items") > queued, "a scrape")
            (self.directory / path).unlink()
            self.kill_and_restart()
            self.wait_until(lambda queued=queued: self.metric("corten_queue_items") > queued, "the recovered queue")
        obstacle.unlink()
        self.wait_until(lambda: all(f'"{value}"' in self.files("out/*.json") for value in values), "every value")

    def test_ecs(self) -> None:
        self.environment["ECS_CONTAINER_METADATA_URI_V4"] = self.url
        self.publish("task/index.html", json.dumps({"TaskARN": "arn:aws:ecs:eu-west-1:1:task/shop/a", "Containers": [{"DockerId": "a"}]}))
        self.check_kills("awsecscontainermetrics", "task/stats", '{"a": {"id": "a", "memory_stats": {"usage": VALUE}}}')

    def test_kubelet(self) -> None:
        summary = '{"node": {"nodeName": "a", "memory": {"usageBytes": VALUE}}, "pods": []}'
        self.check_kills("kubeletstats", "stats/summary", summary, f'endpoint = "{self.url}"', 'auth_type = "none"')
