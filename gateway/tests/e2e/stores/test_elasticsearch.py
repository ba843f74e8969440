"""Tests against Elasticsearch's minimal distribution, which lacks the built-in templates and the histogram types."""

import json
import shutil
import subprocess
from functools import partial
from pathlib import Path

from harness import (
    ITEMS,
    JVM,
    SIGNALS,
    TOOLS,
    StoreTest,
    attributes,
    call,
    exporter,
    item,
    numbers,
    output,
)
from processes import free_port, get

VERSION = "8.19.21"


def time_series_index() -> dict[str, object]:
    """An index with the dimensions and the numeric templates that `metrics-otel@mappings` has."""
    dimensions = {"type": "passthrough", "dynamic": True, "time_series_dimension": True}
    properties = {
        "attributes": dimensions | {"priority": 1},
        "resource": {"properties": {"attributes": dimensions | {"priority": 2}}},
        "metrics": {"type": "passthrough", "dynamic": True, "priority": 0},
        "_metric_names_hash": {"type": "keyword", "time_series_dimension": True},
    }
    templates = [{f"{kind}_{field}": {"mapping": {"type": field, "time_series_metric": kind}}} for kind in ("gauge", "counter") for field in ("long", "double")]
    strings = {"strings": {"match_mapping_type": "string", "mapping": {"type": "keyword"}}}
    return {
        "settings": {"mode": "time_series", "routing_path": ["resource.attributes.*"]},
        "mappings": {"properties": properties, "dynamic_templates": [*templates, strings]},
    }


class ElasticsearchTest(StoreTest):
    def test_all_signals(self) -> None:
        subprocess.run(["unzip", "-q", TOOLS / f"elasticsearch-{VERSION}.zip"], cwd=self.directory, check=True)
        port = free_port()
        settings = "network.host=127.0.0.1", f"http.port={port}", f"transport.port={free_port()}", "discovery.type=single-node"
        settings += "cluster.routing.allocation.disk.threshold_enabled=false", "xpack.security.enabled=false"
        # Elasticsearch does not run as root. The PID namespace ends the server together with its launcher.
        command = "unshare", "--map-user=1000", "--map-group=1000", "--pid", "--fork", "--mount-proc", "--kill-child", f"elasticsearch-{VERSION}/bin/elasticsearch"
        java = Path(shutil.which("java") or "java").resolve().parents[1]
        self.start(port, *command, *(f"-E{setting}" for setting in settings), ES_JAVA_HOME=str(java), ES_JAVA_OPTS=f"{JVM} -XX:+StartAttachListener")
        url = f"http://127.0.0.1:{port}"
        self.wait_until(lambda: call("PUT", f"{url}/metrics-generic.otel-default", time_series_index()))

        def read(signal: str) -> str:
            call("POST", f"{url}/_refresh")
            return get(f"{url}/{signal}-generic.otel-default/_search?size=10000&filter_path=hits.hits._source")

        self.gateway(exporter("elasticsearch", url), output(SIGNALS, "exporter.elasticsearch.test"))
        self.send_with_kills(*SIGNALS)
        for signal in SIGNALS:
            self.expect_all(partial(read, signal), signal)
        self.assertEqual(numbers("metrics", read("metrics")), list(range(ITEMS)))

        # Another metric of the same series and time is stored, but another value of the same metric is not.
        self.assertEqual(self.deliver("metrics", [item("metrics", 0) | {"name": "load.peak"}]), 0)
        nested = [{"key": "map", "value": {"kvlistValue": {"values": attributes({"a": "b"})}}}]
        points = [{"timeUnixNano": str(10**18 + value), "asInt": value, "attributes": nested} for value in (1, 2)]
        self.assertEqual(self.deliver("metrics", [{"name": "calls", "sum": {"aggregationTemporality": 2, "isMonotonic": True, "dataPoints": points}}]), 1)
        fields = json.loads(get(f"{url}/metrics-*/_field_caps?fields=metrics.*"))["fields"]
        self.assertEqual(fields["metrics.calls"]["long"]["time_series_metric"], "counter")
        self.assertEqual(fields["metrics.load.peak"]["double"]["time_series_metric"], "gauge")

        def count(index: str) -> int:
            call("POST", f"{url}/{index}/_refresh")
            return json.loads(get(f"{url}/{index}/_count"))["count"]

        def record_for(index: str) -> dict[str, object]:
            return item("logs", 0, **{"elasticsearch.index": index})

        self.gateway(exporter("elasticsearch", self.lose_responses(url)), output(["logs"], "exporter.elasticsearch.test"))
        with self.subTest("retries store each of two equal records once"):
            self.deliver("logs", [record_for("live")] * 2)
            self.assertEqual(count("live"), 2)
        with self.subTest("other indexes pass one that is closed or read-only"):
            call("PUT", f"{url}/frozen", {"settings": {"index.blocks.read_only": True}})
            call("PUT", f"{url}/closed")
            call("POST", f"{url}/closed/_close")
            for total in 3, 4:
                self.send("logs", map(record_for, ("frozen", "closed", "live")))
                self.wait_until(lambda total=total: count("live") == total, "the live index")
            call("PUT", f"{url}/frozen/_settings", {"index.blocks.read_only": False})
            call("POST", f"{url}/closed/_open")
            self.drain()
            self.assertEqual(count("frozen,closed"), 4)
        with self.subTest("an index that rejects IDs"):
            call("PUT", f"{url}/series", time_series_index())
            self.assertEqual(self.deliver("logs", [record_for("series")]), 0)
            self.assertEqual(count("series"), 1)
